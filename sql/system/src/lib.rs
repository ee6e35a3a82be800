//! pg_catalog and information_schema: PostgreSQL's system tables as views of the catalog snapshot.
//!
//! The columns are defined in `pg::relations`. The rows are built at execution time from the statement's snapshot.
//! Tables for features that FlareDB lacks, such as foreign tables, are empty, so that the queries of psql and drivers
//! still work. The system views are PostgreSQL's own queries over these tables (in the crate `pg`). The crate `session`
//! adds the tables about the reading session itself.
//!
//! | module | contents |
//! | --- | --- |
//! | `relations`, `objects`, `access` | one file for each table whose rows follow from the snapshot |
//! | `reader` | the tables that also need stored data, such as statistics and large objects |
//! | `cluster` | the views of the cluster's state: regions, sessions, locks, jobs and replication |
//! | `own_schema` | the rows about the schema `flaredb`, which only some readers see |
//! | `functions`, `object_address` | the functions that read the catalog |
//!
//! To add a table, write a file with a function `rows` and list it in `TABLES`.

pub mod access;
pub mod builtin;
pub mod cache;
pub mod cluster;
pub mod functions;
pub mod object_address;
pub mod objects;
mod own_schema;
pub mod reader;
pub mod relations;
mod row;

use std::sync::Arc;

use catalog::{CatalogSnapshot, error::SqlResult, system_table::SystemTable};

type Rows = fn(&CatalogSnapshot) -> SqlResult<SystemTable>;

/// The system tables whose rows depend on the snapshot. For the others see [`builtin::fixed`].
const TABLES: &[(&str, Rows)] = &[
    ("pg_aggregate", objects::pg_proc::aggregates),
    ("pg_am", builtin::access_methods),
    ("pg_amop", objects::pg_operator::family_operators),
    ("pg_amproc", objects::pg_operator::family_functions),
    ("pg_attrdef", relations::pg_attrdef::rows),
    ("pg_attribute", relations::pg_attribute::rows),
    ("pg_auth_members", access::pg_auth_members::rows),
    ("pg_authid", access::pg_authid::rows),
    ("pg_cast", objects::pg_cast::rows),
    ("pg_class", relations::pg_class::rows),
    ("pg_collation", objects::pg_collation::rows),
    ("pg_constraint", relations::pg_constraint::rows),
    ("pg_database", objects::pg_database::rows),
    ("pg_db_role_setting", access::pg_db_role_setting::rows),
    ("pg_default_acl", access::pg_default_acl::rows),
    ("pg_depend", objects::pg_depend::rows),
    ("pg_description", objects::pg_description::rows),
    ("pg_enum", objects::pg_enum::rows),
    ("pg_event_trigger", objects::pg_event_trigger::rows),
    ("pg_extension", objects::pg_extension::rows),
    ("pg_index", relations::pg_index::rows),
    ("pg_inherits", relations::pg_inherits::rows),
    ("pg_init_privs", access::pg_init_privs::rows),
    ("pg_language", objects::pg_proc::languages),
    ("pg_namespace", objects::pg_namespace::rows),
    ("pg_opclass", objects::pg_operator::classes),
    ("pg_operator", objects::pg_operator::rows),
    ("pg_opfamily", objects::pg_operator::families),
    ("pg_partitioned_table", relations::pg_partitioned_table::rows),
    ("pg_policy", access::pg_policy::rows),
    ("pg_proc", objects::pg_proc::rows),
    ("pg_publication", objects::pg_publication::rows),
    ("pg_publication_namespace", objects::pg_publication::schemas),
    ("pg_publication_rel", objects::pg_publication::relations),
    ("pg_publication_tables", objects::pg_publication::tables),
    ("pg_range", objects::pg_type::ranges),
    ("pg_rewrite", relations::pg_rewrite::rows),
    ("pg_sequence", relations::pg_sequence::rows),
    ("pg_shdescription", objects::pg_shdescription::rows),
    ("pg_statistic_ext", relations::pg_statistic_ext::rows),
    ("pg_subscription", objects::pg_subscription::rows),
    ("pg_tablespace", objects::pg_tablespace::rows),
    ("pg_trigger", relations::pg_trigger::rows),
    ("pg_ts_config", objects::text_search::configurations),
    ("pg_ts_config_map", objects::text_search::mappings),
    ("pg_ts_dict", objects::text_search::dictionaries),
    ("pg_ts_template", objects::text_search::templates),
    ("pg_type", objects::pg_type::rows),
];

/// Returns a system table whose rows derive from the snapshot alone, or `None` for any other table.
pub fn table(snapshot: &Arc<CatalogSnapshot>, schema: &str, name: &str) -> SqlResult<Option<Arc<SystemTable>>> {
    cache::table(snapshot, name, || {
        let mut table = match TABLES.iter().find(|(candidate, _)| *candidate == name) {
            _ if schema != catalog::name::PG_CATALOG => None,
            Some((_, rows)) => Some(pg::catalog::with_current(&(Arc::clone(snapshot) as _), || rows(snapshot))?),
            None => builtin::fixed(name),
        };

        match (&mut table, name) {
            (Some(table), "pg_index") => table.extend(relations::system_indexes::INDEXES.clone()),
            (Some(table), "pg_constraint") => table.extend(relations::system_indexes::CONSTRAINTS.clone()),
            _ => {}
        }
        if let Some(table) = &mut table {
            access::privileges::fill(snapshot, name, table);
        }
        Ok(table)
    })
}

/// If `oid` is a TOAST table, its index, or an index of a system table, returns the oid of its table.
pub fn table_of_internal_relation(catalog: &CatalogSnapshot, oid: u32) -> Option<u32> {
    let of_toast = catalog::toast::ToastTable::with_oid(catalog, oid).map(|toast| toast.owner);
    of_toast.or_else(|| Some(relations::system_indexes::find(oid)?.table.oid))
}
