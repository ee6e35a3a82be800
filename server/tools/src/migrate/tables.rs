//! The source's tables and other relations, and which of them logical replication can follow.

use std::{collections::BTreeSet, fmt};

use anyhow::ensure;
use postgres_protocol::escape::escape_identifier;
use tokio_postgres::{Client, Row};

use super::{
    extensions::{self, HAS_USER_ROWS},
    servers::{SourceDatabase, TargetDatabase},
};

/// Selects the relations of users. `c` is the row of `pg_class`, and `n` that of its schema.
pub(super) const IS_USER_RELATION: &str = "n.nspname !~ '^pg_' AND n.nspname NOT IN ('information_schema', 'flaredb')";

/// Selects the roots of the partition trees in which a row may belong to another partition in the target. An enum is
/// hashed by the oid of its label, also within an array, a range or a row.
const REHASHED_ROOTS: &str = "
    SELECT pg_partition_root(partrelid)::oid FROM pg_partitioned_table JOIN pg_opclass o ON o.oid = ANY (partclass)
    JOIN pg_type t ON t.oid = opcintype WHERE partstrat = 'h' AND typtype = 'p'";

/// The name of a relation. It is displayed without quotes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RelationName {
    schema: String,
    name: String,
}

impl RelationName {
    /// Reads the first two columns of a row.
    pub fn of(row: &Row) -> Result<Self, tokio_postgres::Error> {
        Ok(RelationName { schema: row.try_get(0)?, name: row.try_get(1)? })
    }

    /// Returns the qualified name for a statement.
    pub fn quoted(&self) -> String {
        format!("{}.{}", escape_identifier(&self.schema), escape_identifier(&self.name))
    }
}

impl fmt::Display for RelationName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.schema, self.name)
    }
}

/// Returns the users' relations that meet an SQL `condition` on `c`, their row of `pg_class`.
pub(super) async fn relations(client: &Client, condition: &str) -> anyhow::Result<BTreeSet<RelationName>> {
    let query = format!(
        "SELECT n.nspname::text, c.relname::text FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
         WHERE {IS_USER_RELATION} AND {condition}"
    );
    Ok(client.query(&query, &[]).await?.iter().map(RelationName::of).collect::<Result<_, _>>()?)
}

/// Returns those of the source's relations that meet `condition`, and that the target has too.
pub(super) async fn common_relations(
    source: &SourceDatabase,
    target: &TargetDatabase,
    condition: &str,
) -> anyhow::Result<Vec<RelationName>> {
    let present = relations(&target.client, "true").await?;
    Ok(relations(&source.client, condition).await?.intersection(&present).cloned().collect())
}

/// A table of the source that stores rows, or one of the [`REHASHED_ROOTS`] in place of its partitions.
pub(super) struct Table {
    pub name: RelationName,
    is_partitioned: bool,
    /// The size of its rows on disk, in bytes.
    pub bytes: u64,
    /// The quoted names of all columns, separated by commas.
    pub columns: String,
    /// Like `columns`, without the generated ones.
    pub written_columns: String,
    /// Why the table cannot be published. Mostly, PostgreSQL would refuse that, or UPDATE and DELETE from then on.
    pub obstacle: Option<String>,
}

impl Table {
    /// Returns the table as an item of a FROM clause, which includes partitions but no inheritance children.
    pub fn reference(&self) -> String {
        format!("{}{}", if self.is_partitioned { "" } else { "ONLY " }, self.name.quoted())
    }
}

fn column_list(row: &Row, at: usize) -> Result<String, tokio_postgres::Error> {
    Ok(Vec::from_iter(row.try_get::<_, Vec<&str>>(at)?.into_iter().map(escape_identifier)).join(", "))
}

/// Returns the source's tables, ordered by name. Those that an extension fills are left out.
pub(super) async fn source_tables(source: &SourceDatabase) -> anyhow::Result<Vec<Table>> {
    let columns = "SELECT attname::text FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped";
    // Before version 18, the identity FULL leaves generated columns out. From 18 on, it must publish them.
    let is_generated_in_full = source.major_version >= 18;
    let query = format!(
        "SELECT n.nspname::text, c.relname::text,
                coalesce((SELECT sum(pg_table_size(relid))::int8 FROM pg_partition_tree(c.oid) WHERE c.relkind = 'p'),
                         pg_table_size(c.oid), 0),
                ARRAY({columns} ORDER BY attnum), ARRAY({columns} AND attgenerated = '' ORDER BY attnum),
                CASE WHEN c.relkind = 'p' THEN 'the hash of its partition key may differ in the cluster'
                     WHEN c.relpersistence = 'u' THEN 'it is unlogged'
                     WHEN c.relreplident <> 'f' AND i.indrelid IS NULL THEN 'it has no replica identity'
                     WHEN EXISTS ({columns} AND attgenerated <> ''
                                  AND (attnum = ANY (i.indkey) OR c.relreplident = 'f' AND {is_generated_in_full}))
                     THEN 'its replica identity has a generated column' END, c.relkind = 'p'
         FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
         LEFT JOIN pg_index i ON i.indrelid = c.oid AND i.indisvalid AND i.indimmediate
              AND (c.relreplident = 'd' AND i.indisprimary OR c.relreplident = 'i' AND i.indisreplident)
         WHERE {IS_USER_RELATION} AND {HAS_USER_ROWS} AND (c.oid IN ({REHASHED_ROOTS})
              OR c.relkind = 'r' AND NOT (c.relispartition AND pg_partition_root(c.oid)::oid IN ({REHASHED_ROOTS})))
         ORDER BY 1, 2"
    );

    let mut tables = Vec::new();
    for row in source.client.query(&query, &[]).await? {
        tables.push(Table {
            name: RelationName::of(&row)?,
            is_partitioned: row.try_get(6)?,
            bytes: row.try_get::<_, i64>(2)?.unsigned_abs(),
            columns: column_list(&row, 3)?,
            written_columns: column_list(&row, 4)?,
            obstacle: row.try_get(5)?,
        });
    }
    Ok(tables)
}

/// Returns the source's tables that the target has too. Fails if it lacks one, unless `may_skip` is set.
pub(super) async fn tables_to_migrate(
    source: &SourceDatabase,
    target: &TargetDatabase,
    may_skip: bool,
) -> anyhow::Result<Vec<Table>> {
    let present = relations(&target.client, "c.relkind IN ('r', 'p')").await?;
    let (tables, missing): (Vec<_>, Vec<_>) =
        source_tables(source).await?.into_iter().partition(|table| present.contains(&table.name));

    for table in missing {
        ensure!(may_skip, "the cluster lacks the table {}: create it, or leave it out with --skip-refused", table.name);
        println!("The table {} is left out, because the cluster lacks it.", table.name);
    }
    for rows in extensions::added_rows(source).await? {
        ensure!(may_skip, "the cluster cannot store the {rows}: leave them out with --skip-refused");
        println!("The {rows}, are left out.");
    }
    Ok(tables)
}

/// Fails if the target lacks a sequence of the source, unless `may_skip` is set. If it has that sequence under another
/// name, it would repeat values after the cut-over.
pub(super) async fn check_sequences(
    source: &SourceDatabase,
    target: &TargetDatabase,
    may_skip: bool,
) -> anyhow::Result<()> {
    let present = relations(&target.client, "c.relkind = 'S'").await?;
    for name in relations(&source.client, &format!("c.relkind = 'S' AND {HAS_USER_ROWS}")).await?.difference(&present) {
        ensure!(may_skip, "the cluster lacks the sequence {name}: create it, or leave it out with --skip-refused");
        println!("The sequence {name} is left out, because the cluster lacks it.");
    }
    Ok(())
}
