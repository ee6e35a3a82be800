//! Finds the source's rows whose keys or index entries are too long for the cluster.
//!
//! PostgreSQL compresses an index entry before it applies its limit of about 2,700 bytes, so it may hold far longer
//! values than the cluster, which does not compress keys. The length of an encoded key depends on sort keys that the
//! source cannot compute. So each key gets a lower bound, which proves a failure, and a generous estimate.

use std::collections::BTreeMap;

use super::{
    extensions::HAS_USER_ROWS,
    report::AssessmentReport,
    servers::SourceDatabase,
    tables::{IS_USER_RELATION, RelationName},
};

/// The cluster's longest key, in bytes: `table::codec::key::MAX_KEY_BYTES`.
const MAX_KEY_BYTES: usize = 8192;
/// The bytes that the estimate leaves for a key's prefix, its columns of fixed size, and the row's primary key.
const RESERVED_BYTES: usize = 512;

/// Selects the B-tree indexes that may have long entries: the table, the index's name and predicate, and expressions for
/// the lower bound and the estimate of an entry's bytes. Indexes that call a user's function are left out, because it
/// would run with the rights of the migration's role.
///
/// The cluster may cut a text short in an index that is not unique, unless that index is on plain columns of common
/// types. Such a text does not count for the lower bound.
const INDEXES: &str = "
    SELECT n.nspname::text, c.relname::text, i.indexrelid::regclass::text,
           coalesce(pg_get_expr(i.indpred, i.indrelid), 'true'), sizes.lower_bound, sizes.estimate
    FROM pg_index i JOIN pg_class c ON c.oid = i.indrelid JOIN pg_namespace n ON n.oid = c.relnamespace,
    LATERAL (
        SELECT i.indisunique OR i.indexprs IS NULL AND i.indpred IS NULL AND bool_and(opcname IN (
            'text_ops', 'bpchar_ops', 'bytea_ops', 'int2_ops', 'int4_ops', 'int8_ops', 'bool_ops', 'uuid_ops',
            'date_ops', 'timestamp_ops', 'timestamptz_ops')) AS keeps_whole_texts
        FROM pg_opclass WHERE oid = ANY (i.indclass)
    ) AS layout,
    LATERAL (
        SELECT coalesce(string_agg(bytes, ' + ') FILTER (WHERE is_verbatim), '0') AS lower_bound,
               string_agg(factor || ' * ' || bytes, ' + ') AS estimate, sum(factor * declared_bytes) AS declared_bytes
        FROM (
            SELECT format(CASE WHEN is_text THEN 'coalesce(octet_length((%s)::text), 0)::int8'
                               WHEN is_bytea THEN 'coalesce(octet_length(%s), 0)::int8'
                               ELSE 'octet_length(concat(%s))::int8' END,
                          pg_get_indexdef(i.indexrelid, a.attnum, false)) AS bytes,
                   is_bytea OR is_text AND o.collisdeterministic AND keeps_whole_texts AS is_verbatim,
                   CASE WHEN is_text AND o.collname IN ('C', 'POSIX') THEN 1 WHEN o.oid IS NULL THEN 2 ELSE 5 END
                       AS factor,
                   CASE WHEN a.atttypmod > 0 AND is_text THEN 4::int8 * a.atttypmod ELSE {LIMIT} END AS declared_bytes
            FROM pg_attribute a LEFT JOIN pg_collation o ON o.oid = a.attcollation,
            LATERAL (SELECT a.atttypid IN ('text'::regtype, 'varchar'::regtype, 'bpchar'::regtype) AS is_text,
                            a.atttypid = 'bytea'::regtype AS is_bytea) AS kinds
            WHERE a.attrelid = i.indexrelid AND a.attnum <= i.indnkeyatts AND a.attlen = -1
        ) AS key_columns
    ) AS sizes
    WHERE {USER} AND c.relkind IN ('r', 'm') AND c.relispopulated AND i.indisvalid AND sizes.declared_bytes >= {LIMIT}
      AND (SELECT amname FROM pg_class x JOIN pg_am m ON m.oid = x.relam WHERE x.oid = i.indexrelid) = 'btree'
      AND has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, 'SELECT')
      AND NOT row_security_active(c.oid)
      AND NOT EXISTS (SELECT FROM pg_depend d WHERE d.classid = 'pg_class'::regclass AND d.objid = i.indexrelid
                      AND d.refclassid IN ('pg_proc'::regclass, 'pg_operator'::regclass, 'pg_type'::regclass))
    ORDER BY 1, 2, 3";

/// A row of [`INDEXES`].
struct Index {
    name: String,
    predicate: String,
    lower_bound: String,
    estimate: String,
}

async fn indexes_by_table(source: &SourceDatabase) -> anyhow::Result<BTreeMap<RelationName, Vec<Index>>> {
    let query = INDEXES
        .replace("{USER}", &format!("{IS_USER_RELATION} AND {HAS_USER_ROWS}"))
        .replace("{LIMIT}", &(MAX_KEY_BYTES - RESERVED_BYTES).to_string());

    let mut tables: BTreeMap<RelationName, Vec<Index>> = BTreeMap::new();
    for row in source.client.query(&query, &[]).await? {
        tables.entry(RelationName::of(&row)?).or_default().push(Index {
            name: row.try_get(2)?,
            predicate: row.try_get(3)?,
            lower_bound: row.try_get(4)?,
            estimate: row.try_get(5)?,
        });
    }
    Ok(tables)
}

/// Returns the query for an array with two counts for each index: of the entries that are too long, and that may be.
fn count_query(table: &RelationName, indexes: &[Index]) -> String {
    let mut counts = Vec::new();
    for Index { predicate, lower_bound, estimate, .. } in indexes {
        for (bytes, limit) in [(lower_bound, MAX_KEY_BYTES), (estimate, MAX_KEY_BYTES - RESERVED_BYTES)] {
            // An index's expression may fail for rows outside its predicate, and only CASE fixes the order.
            counts.push(format!("count(*) FILTER (WHERE CASE WHEN {predicate} THEN {bytes} > {limit} END)"));
        }
    }
    format!("SELECT ARRAY[{}] FROM ONLY {}", counts.join(", "), table.quoted())
}

/// Reads each table once whose keys are not short by their types, and adds the count of the long ones to `report`.
pub(super) async fn find(source: &SourceDatabase, report: &mut AssessmentReport) -> anyhow::Result<()> {
    for (table, indexes) in indexes_by_table(source).await? {
        let counts: Vec<i64> = source.client.query_one(&count_query(&table, &indexes), &[]).await?.try_get(0)?;

        for (Index { name, .. }, [certain, possible]) in indexes.iter().zip(counts.as_chunks::<2>().0) {
            if *certain > 0 {
                report.blockers.push(format!(
                    "The index {name} of {table} has entries ({certain}) of more than {MAX_KEY_BYTES} bytes. \
                     Shorten the values, or index a hash of them."
                ));
            } else if *possible > 0 {
                report.remarks.push(format!(
                    "The index {name} of {table} has entries ({possible}) that may exceed {MAX_KEY_BYTES} bytes in \
                     the cluster. The migration would stop at such a row."
                ));
            }
        }
    }
    Ok(())
}
