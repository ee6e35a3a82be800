//! pg_catalog and information_schema: PostgreSQL's system tables as views of the catalog snapshot.
//!
//! The columns are defined in `pg::relations`. The rows are built at execution time from the statement's snapshot,
//! and only those that the scan's keys ask for.
//! Tables for features that FlareDB lacks, such as foreign tables, are empty, so that the queries of psql and drivers
//! still work. The system views are PostgreSQL's own queries over these tables (in the crate `pg`). The crate `session`
//! adds the tables about the reading session itself.
//!
//! | module | contents |
//! | --- | --- |
//! | `relations`, `objects`, `access` | one file for each table whose rows follow from the snapshot |
//! | `scan` | finds the descriptors that a key leads to, and builds their rows in batches |
//! | `reader` | the tables that also need stored data, such as statistics and large objects |
//! | `cluster` | the views of the cluster's state: regions, sessions, locks, jobs and replication |
//! | `own_schema` | the rows about the schema `flaredb`, which only some readers see |
//! | `functions`, `object_address` | the functions that read the catalog |
//!
//! To add a table, write a file with a function `add_rows` and list it in `KEYED_TABLES`, with its keys in
//! `catalog::system_table::keys`. A table that stays small goes in `SMALL_TABLES` instead.

pub mod access;
pub mod builtin;
pub mod cluster;
pub mod functions;
pub mod object_address;
pub mod objects;
mod own_schema;
pub mod reader;
pub mod relations;
mod row;
mod scan;

use std::{pin::Pin, sync::Arc};

use catalog::{
    CatalogSnapshot,
    error::{SqlError, SqlResult},
    name::PG_CATALOG,
    system_table::{FixedSource, Lookup, ScanHost, SystemSource, SystemTable},
};
use pg::{
    ObjectKind, Value,
    catalog::{
        PG_AGGREGATE, PG_AMOP, PG_AMPROC, PG_CAST, PG_COLLATION, PG_OPCLASS, PG_OPERATOR, PG_OPFAMILY, PG_PROC,
        PG_STATISTIC_EXT, PG_TYPE,
    },
};

use self::{
    objects::{pg_collation, pg_description, pg_operator, pg_proc, pg_type},
    relations::{pg_attribute, pg_class, pg_constraint, pg_index},
    scan::{
        BuildRows, BuiltinRows, KeyedSource, KeyedTable,
        Population::{self, Databases, Everything, Objects, OfKind, Roles, Tables},
    },
};

/// Defines a system table without built-in rows.
const fn keyed(name: &'static str, population: Population, build: BuildRows) -> KeyedTable {
    KeyedTable { name, population, build, builtin: None }
}

const fn with_builtin(
    name: &'static str,
    population: Population,
    build: BuildRows,
    builtin: fn() -> SystemTable,
) -> KeyedTable {
    KeyedTable { name, population, build, builtin: Some(BuiltinRows::new(builtin)) }
}

/// The system tables that grow with the catalog.
static KEYED_TABLES: [KeyedTable; 34] = [
    with_builtin("pg_aggregate", Objects(PG_AGGREGATE), pg_proc::aggregates, || builtin::table("pg_aggregate")),
    with_builtin("pg_amop", Objects(PG_AMOP), pg_operator::family_operators, || builtin::table("pg_amop")),
    with_builtin("pg_amproc", Objects(PG_AMPROC), pg_operator::family_functions, || builtin::table("pg_amproc")),
    keyed("pg_attrdef", Everything, relations::pg_attrdef::add_rows),
    with_builtin("pg_attribute", Everything, pg_attribute::add_rows, pg_attribute::builtin_rows),
    keyed("pg_authid", Roles, access::pg_authid::add_rows),
    with_builtin("pg_cast", Objects(PG_CAST), objects::pg_cast::add_rows, || builtin::table("pg_cast")),
    with_builtin("pg_class", Everything, pg_class::add_rows, pg_class::builtin_rows),
    with_builtin("pg_collation", Objects(PG_COLLATION), pg_collation::add_rows, pg_collation::builtin_rows),
    with_builtin("pg_constraint", Everything, pg_constraint::add_rows, relations::system_indexes::constraint_rows),
    keyed("pg_database", Databases, objects::pg_database::add_rows),
    keyed("pg_db_role_setting", Roles, access::pg_db_role_setting::add_rows),
    keyed("pg_depend", Everything, objects::pg_depend::add_rows),
    with_builtin("pg_description", Everything, pg_description::add_rows, pg_description::builtin_rows),
    keyed("pg_enum", Objects(PG_TYPE), objects::pg_enum::add_rows),
    with_builtin("pg_index", Tables, pg_index::add_rows, pg_index::builtin_rows),
    keyed("pg_inherits", Tables, relations::pg_inherits::add_rows),
    keyed("pg_namespace", Population::Schemas, objects::pg_namespace::add_rows),
    with_builtin("pg_opclass", Objects(PG_OPCLASS), pg_operator::classes, || builtin::table("pg_opclass")),
    with_builtin("pg_operator", Objects(PG_OPERATOR), pg_operator::add_rows, || builtin::table("pg_operator")),
    with_builtin("pg_opfamily", Objects(PG_OPFAMILY), pg_operator::families, || builtin::table("pg_opfamily")),
    keyed("pg_partitioned_table", Tables, relations::pg_partitioned_table::add_rows),
    keyed("pg_policy", Tables, access::pg_policy::add_rows),
    with_builtin("pg_proc", Objects(PG_PROC), pg_proc::add_rows, pg_proc::builtin_rows),
    keyed("pg_publication_namespace", OfKind(ObjectKind::PublishedSchema), objects::pg_publication::schemas),
    keyed("pg_publication_rel", OfKind(ObjectKind::PublishedTable), objects::pg_publication::relations),
    with_builtin("pg_range", Objects(PG_TYPE), pg_type::ranges, || builtin::table("pg_range")),
    keyed("pg_rewrite", Everything, relations::pg_rewrite::add_rows),
    keyed("pg_sequence", Everything, relations::pg_sequence::add_rows),
    // The rows of the two tables of statistics all come from `reader::StoredData`.
    keyed("pg_statistic", Tables, |_, _| Ok(())),
    keyed("pg_stats", Tables, |_, _| Ok(())),
    keyed("pg_statistic_ext", Objects(PG_STATISTIC_EXT), relations::pg_statistic_ext::add_rows),
    keyed("pg_trigger", Everything, relations::pg_trigger::add_rows),
    with_builtin("pg_type", Everything, pg_type::add_rows, pg_type::builtin_rows),
];

type AllRows = fn(&mut SystemTable, &CatalogSnapshot) -> SqlResult<()>;

/// The other system tables whose rows depend on the snapshot. For the rest see [`builtin::fixed`].
const SMALL_TABLES: &[(&str, AllRows)] = &[
    ("pg_am", builtin::access_methods),
    ("pg_auth_members", access::pg_auth_members::add_rows),
    ("pg_default_acl", access::pg_default_acl::add_rows),
    ("pg_event_trigger", objects::pg_event_trigger::add_rows),
    ("pg_extension", objects::pg_extension::add_rows),
    ("pg_init_privs", access::pg_init_privs::add_rows),
    ("pg_language", pg_proc::languages),
    ("pg_publication", objects::pg_publication::add_rows),
    ("pg_publication_tables", objects::pg_publication::tables),
    ("pg_shdescription", objects::pg_shdescription::add_rows),
    ("pg_subscription", objects::pg_subscription::add_rows),
    ("pg_tablespace", objects::pg_tablespace::add_rows),
    ("pg_ts_config", objects::text_search::configurations),
    ("pg_ts_config_map", objects::text_search::mappings),
    ("pg_ts_dict", objects::text_search::dictionaries),
    ("pg_ts_template", objects::text_search::templates),
];

/// Runs `work` with `snapshot` as the catalog in which types and functions are found by their oids.
fn with_catalog<T>(snapshot: &Arc<CatalogSnapshot>, work: impl FnOnce() -> T) -> T {
    pg::catalog::with_current(&(Arc::clone(snapshot) as _), work)
}

fn keyed_source(snapshot: &Arc<CatalogSnapshot>, name: &str) -> Option<KeyedSource> {
    KEYED_TABLES.iter().find(|table| table.name == name).map(|table| KeyedSource::new(table, snapshot))
}

/// Builds a system table without keys whose rows derive from the snapshot alone. Returns `None` for any other table.
fn small_table(snapshot: &Arc<CatalogSnapshot>, name: &str) -> SqlResult<Option<SystemTable>> {
    let Some((_, build)) = SMALL_TABLES.iter().find(|(candidate, _)| *candidate == name) else {
        return Ok(builtin::fixed(name));
    };

    let mut table = SystemTable::of(PG_CATALOG, name);
    with_catalog(snapshot, || build(&mut table, snapshot))?;
    access::privileges::fill(snapshot, name, &mut table);
    Ok(Some(table))
}

/// The host of a single lookup that reads only the catalog.
struct CatalogOnly;

impl ScanHost for CatalogOnly {
    fn block_on(&self, _: Pin<&mut (dyn Future<Output = ()> + '_)>) -> SqlResult<()> {
        Err(SqlError::internal("a lookup in the catalog has asked for stored data"))
    }

    fn try_reserve(&mut self, _: usize) -> bool {
        false
    }
}

/// Returns the rows of the table `name` of `pg_catalog` in which `column` equals `value`. They lack what is not in the
/// snapshot, such as statistics.
fn find_rows(snapshot: &Arc<CatalogSnapshot>, name: &str, column: &str, value: &Value) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, name);
    let mut source: Box<dyn SystemSource> = match keyed_source(snapshot, name) {
        Some(source) => Box::new(source),
        None => FixedSource::boxed(small_table(snapshot, name)?.unwrap_or_else(|| rows.clone())),
    };
    let Some(position) = rows.place(column) else { return Ok(rows) };

    source.start(Lookup { keys: vec![(column, vec![value.clone()])], is_visible_only: false });
    while let Some(batch) = source.next_batch(&mut CatalogOnly)? {
        rows.extend(batch.rows().filter(|row| row[position] == *value).cloned().collect());
    }
    Ok(rows)
}

/// If `oid` is a TOAST table, its index, or an index of a system table, returns the oid of its table.
pub fn table_of_internal_relation(catalog: &CatalogSnapshot, oid: u32) -> Option<u32> {
    let of_toast = catalog::toast::ToastTable::with_oid(catalog, oid).map(|toast| toast.owner);
    of_toast.or_else(|| Some(relations::system_indexes::find(oid)?.table.oid))
}
