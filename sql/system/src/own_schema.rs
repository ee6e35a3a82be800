//! The rows that describe the schema `flaredb` and its members in the system tables.
//!
//! They are kept apart from the other rows, because most readers must not see them. pg_dump, ORMs and migration tools
//! know system schemas only by PostgreSQL's names. They would take `flaredb` for a user's schema, and try to dump,
//! compare or empty it. The session decides for each scan whether it gets these rows.

use catalog::{
    cluster::FLAREDB,
    name::PG_CATALOG,
    oids,
    system_table::{SystemTable, oid, text},
};
use pg::catalog::{Relation, Type, builtin};

use crate::{
    access::privileges,
    objects::{pg_proc, pg_type},
    relations::{pg_attribute, pg_class},
    scan::BuiltinRows,
};

/// The privileges on each view of the schema. They cannot be changed.
const VIEW_PRIVILEGES: &str = "{postgres=r/postgres,pg_read_all_stats=r/postgres}";

/// Returns the rows about the schema `flaredb` in the system table `name`, if it has any.
pub(crate) fn rows(name: &str) -> Option<&'static BuiltinRows> {
    static TABLES: [(&str, BuiltinRows); 5] = [
        ("pg_namespace", BuiltinRows::new(|| table("pg_namespace", push_schema))),
        ("pg_class", BuiltinRows::new(|| table("pg_class", push_views))),
        ("pg_attribute", BuiltinRows::new(|| table("pg_attribute", push_columns))),
        ("pg_type", BuiltinRows::new(|| table("pg_type", push_row_types))),
        ("pg_proc", BuiltinRows::new(|| table("pg_proc", push_functions))),
    ];
    TABLES.iter().find(|(candidate, _)| *candidate == name).map(|(_, rows)| rows)
}

fn table(name: &str, push_rows: fn(&mut SystemTable)) -> SystemTable {
    let mut rows = SystemTable::of(PG_CATALOG, name);
    push_rows(&mut rows);
    rows
}

fn push_schema(rows: &mut SystemTable) {
    rows.push(&[
        ("oid", oid(pg::oids::FLAREDB)),
        ("nspname", text(FLAREDB)),
        ("nspowner", oid(oids::OWNER)),
        ("nspacl", text(privileges::OF_SYSTEM_SCHEMAS)),
    ]);
}

fn push_views(rows: &mut SystemTable) {
    for view in catalog::cluster_views().all::<Relation>() {
        pg_class::push_cluster_view(rows, view);
        rows.amend(&[("relacl", text(VIEW_PRIVILEGES))]);
    }
}

fn push_columns(rows: &mut SystemTable) {
    for view in catalog::cluster_views().all::<Relation>() {
        pg_attribute::push_columns_of(rows, view);
    }
}

fn push_row_types(rows: &mut SystemTable) {
    let views = catalog::cluster_views();
    rows.extend(views.all::<Type>().map(|row| pg_type::type_row(row, row.functions, None)).collect());
}

fn push_functions(rows: &mut SystemTable) {
    rows.extend(builtin::flaredb_functions().map(|function| pg_proc::function_row(&function)).collect());
}
