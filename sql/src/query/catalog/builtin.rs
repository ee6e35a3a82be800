//! System tables whose rows the crate `pg` knows, and those of things that FlareDB does not have.

use std::sync::Arc;

use pg::{ObjectKind, Value};

use super::{
    PG_CATALOG, made, oids,
    table::{SystemTable, oid, text, truth},
};
use crate::{
    catalog::{CatalogSnapshot, Object},
    error::SqlResult,
    row_engine::names,
};

/// Those with PostgreSQL's own rows, and rows of objects that users have made.
const KNOWN: [&str; 20] = [
    "pg_aggregate",
    "pg_am",
    "pg_amop",
    "pg_amproc",
    "pg_cast",
    "pg_conversion",
    "pg_language",
    "pg_opclass",
    "pg_operator",
    "pg_opfamily",
    "pg_proc",
    "pg_range",
    "pg_trigger",
    "pg_ts_config",
    "pg_ts_config_map",
    "pg_ts_dict",
    "pg_ts_parser",
    "pg_ts_template",
    "pg_type",
    "pg_shdescription",
];

/// There is nothing that would be a row of theirs.
const EMPTY: [&str; 37] = [
    "pg_event_trigger",
    "pg_foreign_data_wrapper",
    "pg_foreign_server",
    "pg_foreign_table",
    "pg_ident_file_mappings",
    "pg_largeobject",
    "pg_largeobject_metadata",
    "pg_parameter_acl",
    "pg_prepared_xacts",
    "pg_publication",
    "pg_publication_namespace",
    "pg_publication_rel",
    "pg_publication_tables",
    "pg_replication_origin",
    "pg_replication_origin_status",
    "pg_replication_slots",
    "pg_seclabel",
    "pg_shdepend",
    "pg_shseclabel",
    "pg_stat_progress_analyze",
    "pg_stat_progress_basebackup",
    "pg_stat_progress_cluster",
    "pg_stat_progress_vacuum",
    "pg_stat_replication",
    "pg_stat_replication_slots",
    "pg_stat_subscription",
    "pg_stat_subscription_stats",
    "pg_stat_wal_receiver",
    "pg_statistic",
    "pg_statistic_ext",
    "pg_statistic_ext_data",
    "pg_stats_ext",
    "pg_stats_ext_exprs",
    "pg_subscription",
    "pg_subscription_rel",
    "pg_transform",
    "pg_user_mapping",
];

/// The table of that name.
pub fn build(snapshot: &CatalogSnapshot, name: &str) -> Option<SystemTable> {
    if EMPTY.contains(&name) {
        return Some(SystemTable::of(PG_CATALOG, name));
    }
    match name {
        "pg_rewrite" => Some(rules(snapshot)),
        _ if KNOWN.contains(&name) => {
            let mut table = SystemTable::of(PG_CATALOG, name);
            let names = if name == "pg_type" { names::of_rows(snapshot) } else { names::all("", snapshot) };
            let rows = names.and_then(|names| rows(&Arc::new(names), &table, name));
            match rows {
                Ok(rows) => table.extend(rows),
                Err(error) => {
                    tracing::error!(table = name, %error, "the rows of a system table could not be made");
                    return None;
                }
            }
            Some(table)
        }
        _ => None,
    }
}

/// The rows that the crate `pg` has for one of PostgreSQL's own tables.
pub fn rows(names: &Arc<pg::Names>, table: &SystemTable, name: &str) -> SqlResult<Vec<Vec<Value>>> {
    let mut rows = pg::system_rows::of(names, name, table.columns())?.unwrap_or_default();
    // Expressions stand there as `pg_get_expr` shows them.
    if let ("pg_type", Some(stored), Some(shown)) = (name, table.place("typdefaultbin"), table.place("typdefault")) {
        for row in rows.iter_mut().filter(|row| row[stored] != Value::Null) {
            row[stored] = row[shown].clone();
        }
    }
    Ok(rows)
}

/// Those by which views are their queries, and those that change statements.
fn rules(snapshot: &CatalogSnapshot) -> SystemTable {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_rewrite");
    let has_query = |object: &&Object| matches!(object.kind, ObjectKind::View | ObjectKind::Query);
    for view in snapshot.objects().filter(has_query) {
        rows.push(&[
            ("oid", oid(oids::rule(view.id))),
            ("rulename", text("_RETURN")),
            ("ev_class", oid(view.rule_of.map_or_else(|| oids::view(view.id), oids::of))),
            ("ev_type", text("1")),
            ("ev_enabled", text("O")),
            ("is_instead", truth(true)),
            ("ev_qual", text("<>")),
        ]);
    }
    for rule in made::rules(snapshot) {
        rows.push(&[
            ("oid", oid(rule.oid)),
            ("rulename", text(&rule.name)),
            ("ev_class", oid(rule.relation)),
            ("ev_type", text(rule.event.to_string())),
            ("ev_enabled", text("O")),
            ("is_instead", truth(rule.instead)),
            ("ev_qual", text("<>")),
        ]);
    }
    rows
}
