//! The rows of built-in objects in the system tables, and the empty system tables of features that FlareDB lacks.

use catalog::{CatalogSnapshot, error::SqlResult, name::PG_CATALOG, system_table::SystemTable};
use pg::{ObjectKind, Value};

/// The system tables that have only built-in rows.
const FIXED: [&str; 2] = ["pg_conversion", "pg_ts_parser"];

/// The tables that are always empty.
const EMPTY: &[&str] = &[
    "pg_aios",
    "pg_foreign_data_wrapper",
    "pg_foreign_server",
    "pg_foreign_table",
    "pg_parameter_acl",
    "pg_seclabel",
    "pg_shseclabel",
    "pg_stat_io",
    "pg_stat_progress_analyze",
    "pg_stat_progress_basebackup",
    "pg_stat_progress_cluster",
    "pg_stat_progress_vacuum",
    "pg_stat_wal_receiver",
    "pg_transform",
    "pg_user_mapping",
];

/// Builds the system table `name` if its rows are the same in every database.
pub fn fixed(name: &str) -> Option<SystemTable> {
    if FIXED.contains(&name) {
        return Some(table(name));
    }
    EMPTY.contains(&name).then(|| SystemTable::of(PG_CATALOG, name))
}

/// Returns the system table `name` with the rows of PostgreSQL's built-in objects.
pub(crate) fn table(name: &str) -> SystemTable {
    let mut table = SystemTable::of(PG_CATALOG, name);
    table.extend(pg::catalog::builtin::table_rows(name, table.columns()));
    table
}

/// Adds the rows of `pg_am`, with the access methods of the installed extensions.
pub(crate) fn access_methods(rows: &mut SystemTable, snapshot: &CatalogSnapshot) -> SqlResult<()> {
    rows.extend(table("pg_am").into_rows());
    let installed = snapshot.of_kind(ObjectKind::Extension).filter_map(|object| pg::extensions::named(&object.name));
    let row = |(name, oid): &(&str, u32)| vec![Value::Oid(*oid), Value::text(*name), Value::Oid(0), Value::Char(b'i')];
    rows.extend(installed.flat_map(|extension| extension.methods).map(row).collect());
    Ok(())
}
