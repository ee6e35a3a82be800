//! The rows of the PostgreSQL system tables that FlareDB takes from the rupg library.

use std::sync::Arc;

use rupg_common::Result;

use rupg_types::Value;

use crate::{
    AnalyzerCatalog, SessionSnapshot,
    catalog::types,
    compat::pg15::{later_function, later_type},
    extensions::base_type,
    parse::parsed::parse,
    query::statement::Rows,
    runtime::Runtime,
};

/// Returns the given `columns` of the system table `table`, as the rupg library computes its rows for the catalog
/// `names`. Returns `None` if rupg has no such table.
///
/// If `of_users` is set, only the rows whose first column is the oid of a user-defined object are returned.
pub fn of(names: &Arc<AnalyzerCatalog>, table: &str, columns: &[(&str, u32)], of_users: bool) -> Result<Option<Rows>> {
    let Some(known) = rupg_pgcatalog::catalog(table) else { return Ok(None) };
    let column = |(name, oid): &(&str, u32)| match known.column(name) {
        // ACL columns are left NULL, because the rupg library does not know FlareDB's privileges.
        Some(_) if !name.ends_with("acl") => format!("{name}::{}", types::shown(*oid)),
        _ => format!("NULL::{}", types::shown(*oid)),
    };
    let list: Vec<String> = columns.iter().map(column).collect();
    let own = if known.column("oid").is_some() { "oid" } else { "0" };
    let first = columns.first().filter(|_| of_users);
    let condition =
        first.map_or_else(String::new, |(name, _)| format!(" WHERE {name}::oid >= {}", crate::oids::oid_of(0)));
    let text = format!("SELECT {}, {own} FROM pg_catalog.{table}{condition}", list.join(", "));
    let Some(parsed) = parse(&text)?.pop() else { return Ok(None) };
    let facts = SessionSnapshot::default();
    let runtime = Runtime::naming(&facts, names);
    let query = rupg_analyze::analyze(&parsed.node, &runtime, &rupg_analyze::Params::default())?;
    let mut rows = rupg_exec::prepare(query, &runtime)?.run(&[], &runtime)?;
    rows.retain_mut(|row| {
        let oid = row.pop().and_then(|oid| oid.as_oid()).unwrap_or(0);
        match table {
            "pg_proc" => !later_function(oid),
            "pg_type" => {
                for ((name, _), value) in columns.iter().zip(row) {
                    if let Some(shown) = base_type::catalog::shown(oid, name, names.catalog()) {
                        *value = shown;
                    }
                    if *name == "typcollation" && crate::oids::object_of(oid).is_some() && value.as_oid() != Some(0) {
                        *value = Value::Oid(names.domain_collation(oid).map_or(0, |own| own.oid));
                    }
                }
                !later_type(oid)
            }
            // Drop the casts that involve a type or a function newer than PostgreSQL 15.
            "pg_cast" => {
                !row.iter().any(|value| value.as_oid().is_some_and(|oid| later_type(oid) || later_function(oid)))
            }
            _ => !row.iter().any(|value| value.as_oid().is_some_and(later_type)),
        }
    });
    Ok(Some(rows))
}
