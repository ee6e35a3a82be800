//! The rows of the PostgreSQL system tables that FlareDB takes from the rupg library.

use std::sync::Arc;

use rupg_common::Result;
use rupg_types::{ArrayDim, Value};

use crate::{
    AnalyzerCatalog, SessionSnapshot,
    catalog::types,
    compat::version::pg19::{later_function, later_type},
    extensions::base_type::{
        self,
        members::{self, TypeCast, TypeOperator},
    },
    parse::parsed::parse,
    query::statement::Rows,
    runtime::Runtime,
    values::index_classes::{GIST, is_builtin_default, is_undeclared_default},
};

/// The oids of the operator families of the type `oid8`, which PostgreSQL 18 lacks.
const LATER_FAMILIES: [u32; 2] = [6459, 6460];

impl AnalyzerCatalog {
    /// Returns the operators and the casts that come with the extension-defined types in this catalog.
    pub fn type_members(&self) -> (Vec<TypeOperator>, Vec<TypeCast>) {
        (members::operators(self.catalog()), members::casts(self.catalog()))
    }
}

/// Changes a value of a system table's column to that of PostgreSQL 18. `oid` is that of its row. Returns false if
/// PostgreSQL 18 has no such row.
fn adapt_value(names: &AnalyzerCatalog, column: &str, oid: u32, value: &mut Value) -> bool {
    let is_later = value.as_oid().is_some_and(later_function);
    match (column, &mut *value) {
        // An `oidvector` has one dimension even if it is empty.
        ("proargtypes", Value::Array(types)) if types.dims.is_empty() => types.dims.push(ArrayDim { len: 0, lower: 0 }),
        ("opcdefault", Value::Bool(is_default)) => {
            let mut classes = rupg_pgcatalog::builtin::opclasses().iter();
            *is_default = classes.find(|class| class.oid == oid).map_or(*is_default, is_builtin_default);
            let mut added = names.catalog().opclasses();
            *is_default |= added.any(|candidate| {
                (candidate.oid, candidate.method) == (oid, GIST) && is_undeclared_default(&candidate.name)
            });
        }
        ("aggtransspace", Value::Int4(bytes)) => *bytes = (*bytes).max(0),
        ("opfname", _) => return !LATER_FAMILIES.contains(&oid),
        ("aggfnoid" | "amproc", _) => return !is_later,
        ("prosupport" | "aggcombinefn" | "aggserialfn" | "aggdeserialfn", _) if is_later => *value = Value::Oid(0),
        _ => {}
    }
    true
}

/// Returns the given `columns` of the system table `table`, as the rupg library computes its rows for the catalog
/// `names`. Returns `None` if rupg has no such table.
///
/// If `of_users` is set, only the rows whose first column is the oid of a user-defined object are returned.
pub fn of(names: &Arc<AnalyzerCatalog>, table: &str, columns: &[(&str, u32)], of_users: bool) -> Result<Option<Rows>> {
    let Some(system_catalog) = rupg_pgcatalog::catalog(table) else { return Ok(None) };
    let column = |(name, oid): &(&str, u32)| match system_catalog.column(name) {
        // ACL columns are left NULL, because the rupg library does not know FlareDB's privileges.
        Some(_) if !name.ends_with("acl") => format!("{name}::{}", types::shown(*oid)),
        _ => format!("NULL::{}", types::shown(*oid)),
    };
    let list: Vec<String> = columns.iter().map(column).collect();
    let oid_column = if system_catalog.column("oid").is_some() { "oid" } else { "0" };
    let first = columns.first().filter(|_| of_users);
    let condition =
        first.map_or_else(String::new, |(name, _)| format!(" WHERE {name}::oid >= {}", crate::oids::oid_of(0)));
    let text = format!("SELECT {}, {oid_column} FROM pg_catalog.{table}{condition}", list.join(", "));
    let Some(parsed) = parse(&text)?.pop() else { return Ok(None) };
    let (session_snapshot, mut names) = (SessionSnapshot::default(), Arc::clone(names));
    // The rupg library prints the default of each domain, even if the column is not read.
    if table == "pg_type" && names.catalog().operators().next().is_some() {
        let mut printable = |stored: &str, _| Ok(crate::compat::operator_lists::to_printable(stored).ok());
        Arc::make_mut(&mut names).catalog_mut().change_stored_exprs(&mut printable)?;
    }
    let names = &names;
    let runtime = Runtime::for_analysis(&session_snapshot, names);
    let query = rupg_analyze::analyze(&parsed.node, &runtime, &rupg_analyze::Params::default())?;
    let mut rows = rupg_exec::prepare(query, &runtime)?.run(&[], &runtime)?;
    rows.retain_mut(|row| {
        let oid = row.pop().and_then(|oid| oid.as_oid()).unwrap_or(0);
        if !columns.iter().zip(row.iter_mut()).all(|((name, _), value)| adapt_value(names, name, oid, value)) {
            return false;
        }
        match table {
            "pg_proc" => !later_function(oid),
            "pg_type" => {
                for ((name, _), value) in columns.iter().zip(row) {
                    if let Some(shown_value) = base_type::catalog::pg_type_override(oid, name, names.catalog()) {
                        *value = shown_value;
                    }
                    if *name == "typcollation" && crate::oids::object_of(oid).is_some() && value.as_oid() != Some(0) {
                        *value = Value::Oid(names.domain_collation(oid).map_or(0, |collation| collation.oid));
                    }
                }
                !later_type(oid)
            }
            // Drop the casts that involve a type or a function newer than PostgreSQL 18.
            "pg_cast" => {
                !row.iter().any(|value| value.as_oid().is_some_and(|oid| later_type(oid) || later_function(oid)))
            }
            _ => !row.iter().any(|value| value.as_oid().is_some_and(later_type)),
        }
    });
    Ok(Some(rows))
}
