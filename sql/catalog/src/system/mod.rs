//! pg_catalog and information_schema: PostgreSQL's system tables as views of the catalog snapshot.
//!
//! Their columns are those of `pg::relations`; the rows are made when a statement that reads them runs, from its own snapshot. What FlareDB
//! lacks (publications, …) is an empty table, so that the questions of psql and drivers have an answer. Views are PostgreSQL's own
//! queries over these tables (the crate `pg`), except those over functions of a server: the crate `sql` has rows of some.

pub mod builtin;
pub mod cluster;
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
pub mod table;

use std::sync::Arc;

use self::table::SystemTable;
use crate::CatalogSnapshot;

/// The schema of PostgreSQL's system tables.
pub const PG_CATALOG: &str = "pg_catalog";
/// The standard's schema.
pub const INFORMATION_SCHEMA: &str = "information_schema";

/// A system table that is made of the snapshot alone; `None` for any other.
pub fn table(snapshot: &Arc<CatalogSnapshot>, schema: &str, name: &str) -> Option<Arc<SystemTable>> {
    kept::table(snapshot, name, || build(snapshot, schema, name))
}

fn build(snapshot: &CatalogSnapshot, schema: &str, name: &str) -> Option<SystemTable> {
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
