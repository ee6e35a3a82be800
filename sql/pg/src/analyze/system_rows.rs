//! The rows of PostgreSQL's own tables that FlareDB takes from rupg.

use std::sync::Arc;

use rupg_common::Result;

use crate::{
    Facts, Names,
    catalog::types,
    compat::fifteen::{later_function, later_type},
    extensions::base_type,
    parse::parsed::parse,
    query::statement::Rows,
    runtime::Runtime,
};

/// The rows of one of PostgreSQL's own tables, with the objects of `names`, as columns of these names and types. `None` for a table that only
/// the server can fill. `of_users`: only the rows whose first column has the oid of a user's object.
pub fn of(names: &Arc<Names>, table: &str, columns: &[(&str, u32)], of_users: bool) -> Result<Option<Rows>> {
    let Some(known) = rupg_pgcatalog::catalog(table) else { return Ok(None) };
    let column = |(name, oid): &(&str, u32)| match known.column(name) {
        // Who may do what is not asked there.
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
    let facts = Facts::default();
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
                }
                !later_type(oid)
            }
            // Such as casts from one, or by one.
            "pg_cast" => {
                !row.iter().any(|value| value.as_oid().is_some_and(|oid| later_type(oid) || later_function(oid)))
            }
            _ => !row.iter().any(|value| value.as_oid().is_some_and(later_type)),
        }
    });
    Ok(Some(rows))
}
