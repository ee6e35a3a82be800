//! pg_catalog and information_schema: PostgreSQL's system tables as views of the catalog snapshot.
//!
//! Their columns are those of `pg::relations`; the rows are made when a statement that reads them runs, from its own snapshot. What FlareDB
//! lacks (publications, …) is an empty table, so that the questions of psql and drivers have an answer. Views are PostgreSQL's own
//! queries over these tables (the crate `pg`), except those over functions of a server: `cluster` and `session::tables` have rows of some.

pub mod builtin;
pub mod columns;
pub mod families;
pub mod functions;
pub mod inquiry;
pub mod kept;
pub mod made;
pub mod narrow;
pub mod objects;
pub mod oids;
pub mod opclasses;
pub mod privileges;
pub mod relations;
pub mod roles;
pub mod sequences;
pub mod statistics;
pub mod table;

use std::sync::Arc;

use pg::SystemColumns;
use table::SystemTable;

use crate::{
    catalog::CatalogSnapshot,
    error::{SqlError, SqlResult},
    query::cluster,
};

/// The schema of PostgreSQL's system tables.
pub const PG_CATALOG: &str = "pg_catalog";
/// The standard's schema.
pub const INFORMATION_SCHEMA: &str = "information_schema";

/// A system table with all its rows. 0A000 for one that FlareDB does not fill yet.
pub async fn table(
    wanted: &SystemColumns,
    snapshot: &Arc<CatalogSnapshot>,
    client: &kv::Client,
) -> SqlResult<Arc<SystemTable>> {
    let (schema, name) = (wanted.schema.as_str(), wanted.name.as_str());
    if let Some(view) = cluster::View::named(schema, name) {
        return Ok(Arc::new(cluster::fetch(view, client, snapshot).await?));
    }
    if (schema, name) == (PG_CATALOG, "pg_stats") {
        return statistics::pg_stats(snapshot, client).await.map(Arc::new);
    }
    let table = kept::table(snapshot, name, || system_table(snapshot, schema, name));
    let table = table.ok_or_else(|| SqlError::unsupported(format!("{schema}.{name}")))?;
    let reads_sizes =
        wanted.columns.iter().any(|(column, _, read)| *read && matches!(column.as_str(), "reltuples" | "relpages"));
    if name == "pg_class" && reads_sizes {
        statistics::with_sizes(&table, snapshot, client).await.map(Arc::new)
    } else {
        Ok(table)
    }
}

/// A system table that is made of the snapshot alone.
fn system_table(snapshot: &CatalogSnapshot, schema: &str, name: &str) -> Option<SystemTable> {
    if schema != PG_CATALOG {
        return None;
    }
    let mut table = relations::build(snapshot, name)
        .or_else(|| columns::build(snapshot, name))
        .or_else(|| objects::build(snapshot, name))
        .or_else(|| roles::build(snapshot, name))
        .or_else(|| sequences::build(snapshot, name))
        .or_else(|| families::build(snapshot, name))
        .or_else(|| privileges::build(snapshot, name))
        .or_else(|| builtin::build(snapshot, name))?;
    privileges::fill(snapshot, name, &mut table);
    Some(table)
}
