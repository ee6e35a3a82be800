//! Finds the source's values that are so long that a node may lack the memory for them.

use indicatif::HumanBytes;

use super::{
    extensions::HAS_USER_ROWS,
    servers::SourceDatabase,
    tables::{IS_USER_RELATION, RelationName},
};

/// The length, in bytes, above which a value is reported. The smallest nodes take shorter ones.
const REPORTED_BYTES: u64 = 32 << 20;
/// PostgreSQL's compression shrinks no value to less than this fraction.
const MAX_COMPRESSION_RATIO: u64 = 256;

/// Selects the tables whose TOAST table has `$1` bytes or more, each with an expression for its longest value. The
/// expression reads no TOAST table, so it gives the compressed size for types other than strings and `bytea`.
const TABLES: &str = "
    SELECT n.nspname::text, c.relname::text, (
        SELECT string_agg(format(CASE WHEN atttypid = ANY ('{text, varchar, bpchar, bytea}'::regtype[])
                                      THEN 'max(octet_length(%I))' ELSE 'max(pg_column_size(%I))' END, attname), ', ')
        FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND attlen = -1 AND NOT attisdropped
                                AND attgenerated <> 'v')
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE {USER} AND c.relkind = 'r' AND pg_relation_size(c.reltoastrelid) >= $1
      AND has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, 'SELECT')
      AND NOT row_security_active(c.oid)
    ORDER BY 1, 2";

/// Returns a remark for each table with a very long value.
pub(super) async fn remarks(source: &SourceDatabase) -> anyhow::Result<Vec<String>> {
    let tables = TABLES.replace("{USER}", &format!("{IS_USER_RELATION} AND {HAS_USER_ROWS}"));
    let least_toast_bytes = (REPORTED_BYTES / MAX_COMPRESSION_RATIO).cast_signed();

    let mut remarks = Vec::new();
    for row in source.client.query(&tables, &[&least_toast_bytes]).await? {
        let table = RelationName::of(&row)?;
        let Some(lengths) = row.try_get::<_, Option<&str>>(2)? else { continue };
        let query = format!("SELECT greatest({lengths}, 0)::int8 FROM ONLY {}", table.quoted());
        let longest: i64 = source.client.query_one(&query, &[]).await?.try_get(0)?;

        if longest.unsigned_abs() > REPORTED_BYTES {
            let size = HumanBytes(longest.unsigned_abs());
            remarks.push(format!(
                "The table {table} has a value of {size}. A node needs several times as much free memory to copy it, \
                 and answers 53200 otherwise."
            ));
        }
    }
    Ok(remarks)
}
