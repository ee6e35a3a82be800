//! pg_catalog and information_schema: PostgreSQL's system tables as views of the catalog snapshot.
//!
//! The columns are defined in `pg::relations`. The rows are built at execution time from the statement's snapshot.
//! Tables for features that FlareDB lacks, such as foreign tables, are empty, so that the queries of psql and drivers
//! still work. The system views are PostgreSQL's own queries over these tables (in the crate `pg`). For some views of
//! server state, the crate `session` supplies the rows instead.
//!
//! To add a table, write a file with a function `rows` and list it in `TABLES`.

pub mod builtin;
pub mod cache;
pub mod exclusions;
pub mod functions;
pub mod indexes;
mod internal_objects;
pub mod internal_triggers;
pub mod object_address;
mod opclasses;
mod pg_attrdef;
mod pg_attribute;
mod pg_auth_members;
mod pg_authid;
mod pg_cast;
mod pg_class;
mod pg_collation;
mod pg_constraint;
mod pg_database;
mod pg_db_role_setting;
mod pg_default_acl;
mod pg_depend;
mod pg_description;
mod pg_enum;
mod pg_event_trigger;
mod pg_extension;
mod pg_index;
mod pg_inherits;
mod pg_init_privs;
mod pg_namespace;
mod pg_partitioned_table;
mod pg_policy;
pub mod pg_publication;
mod pg_rewrite;
mod pg_sequence;
pub mod pg_shdepend;
mod pg_shdescription;
mod pg_statistic_ext;
mod pg_subscription;
mod pg_tablespace;
mod pg_trigger;
mod pg_type;
pub mod privilege_inquiry;
pub mod privileges;
mod system_indexes;
pub mod table;
mod type_members;
pub mod user_objects;

use std::sync::Arc;

use self::table::SystemTable;
use crate::{CatalogSnapshot, error::SqlResult};
pub use crate::{
    cluster,
    name::{INFORMATION_SCHEMA, PG_CATALOG},
    oids,
};

type Rows = fn(&CatalogSnapshot) -> SqlResult<SystemTable>;

/// The system tables whose rows this crate builds. The crate `pg` supplies the rows of the [others](builtin).
const TABLES: &[(&str, Rows)] = &[
    ("pg_attrdef", pg_attrdef::rows),
    ("pg_attribute", pg_attribute::rows),
    ("pg_auth_members", pg_auth_members::rows),
    ("pg_authid", pg_authid::rows),
    ("pg_cast", pg_cast::rows),
    ("pg_class", pg_class::rows),
    ("pg_collation", pg_collation::rows),
    ("pg_constraint", pg_constraint::rows),
    ("pg_database", pg_database::rows),
    ("pg_db_role_setting", pg_db_role_setting::rows),
    ("pg_default_acl", pg_default_acl::rows),
    ("pg_depend", pg_depend::rows),
    ("pg_description", pg_description::rows),
    ("pg_enum", pg_enum::rows),
    ("pg_event_trigger", pg_event_trigger::rows),
    ("pg_extension", pg_extension::rows),
    ("pg_index", pg_index::rows),
    ("pg_inherits", pg_inherits::rows),
    ("pg_init_privs", pg_init_privs::rows),
    ("pg_namespace", pg_namespace::rows),
    ("pg_partitioned_table", pg_partitioned_table::rows),
    ("pg_policy", pg_policy::rows),
    ("pg_publication", pg_publication::rows),
    ("pg_publication_namespace", pg_publication::schemas),
    ("pg_publication_rel", pg_publication::relations),
    ("pg_publication_tables", pg_publication::tables),
    ("pg_rewrite", pg_rewrite::rows),
    ("pg_sequence", pg_sequence::rows),
    ("pg_shdescription", pg_shdescription::rows),
    ("pg_statistic_ext", pg_statistic_ext::rows),
    ("pg_subscription", pg_subscription::rows),
    ("pg_tablespace", pg_tablespace::rows),
    ("pg_trigger", pg_trigger::rows),
    ("pg_type", pg_type::rows),
];

/// Returns a system table whose rows derive from the snapshot alone, or `None` for any other table.
pub fn table(snapshot: &Arc<CatalogSnapshot>, schema: &str, name: &str) -> SqlResult<Option<Arc<SystemTable>>> {
    cache::table(snapshot, name, || {
        let mut table = match TABLES.iter().find(|(known, _)| *known == name) {
            _ if schema != PG_CATALOG => None,
            Some((_, rows)) => Some(rows(snapshot)?),
            None => builtin::rows(snapshot, name)?,
        };
        match (&mut table, name) {
            (Some(table), "pg_index") => table.extend(system_indexes::INDEXES.clone()),
            (Some(table), "pg_constraint") => table.extend(system_indexes::CONSTRAINTS.clone()),
            _ => {}
        }
        table.iter_mut().for_each(|table| _ = privileges::fill(snapshot, name, table));
        Ok(table)
    })
}

/// If `oid` is a TOAST table, its index, or an index of a system table, returns the oid of its table.
pub fn table_of_internal_relation(catalog: &CatalogSnapshot, oid: u32) -> Option<u32> {
    let of_toast = crate::toast::ToastTable::with_oid(catalog, oid).map(|toast| toast.owner);
    of_toast.or_else(|| Some(system_indexes::find(oid)?.table.oid))
}
