//! Provides the system tables whose rows come from the PostgreSQL emulation (crate `pg`), and the empty system tables
//! of features that FlareDB lacks.

use std::sync::Arc;

use catalog::{
    CatalogSnapshot,
    analyzer_catalog::{self, Group},
    descriptor::TEMPORARY,
    error::SqlResult,
    name::PG_CATALOG,
    oids,
    system_table::SystemTable,
};
use pg::{ObjectKind, Value};

use super::functions::{CONDITION_OF, expression_placeholder};

/// The system tables whose rows the PostgreSQL emulation (crate `pg`) supplies, both for built-in and for user-defined
/// objects.
const KNOWN: [&str; 17] = [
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
    "pg_ts_config",
    "pg_ts_config_map",
    "pg_ts_dict",
    "pg_ts_parser",
    "pg_ts_template",
];

/// The tables that are always empty.
const EMPTY: &[&str] = &[
    "pg_aios",
    "pg_foreign_data_wrapper",
    "pg_foreign_server",
    "pg_foreign_table",
    "pg_ident_file_mappings",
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

/// Builds the system table `name`. Returns `None` if it is in neither `KNOWN` nor `EMPTY`.
pub fn rows(snapshot: &CatalogSnapshot, name: &str) -> SqlResult<Option<SystemTable>> {
    if !EMPTY.contains(&name) && !KNOWN.contains(&name) {
        return Ok(None);
    }
    let mut table = SystemTable::of(PG_CATALOG, name);
    if KNOWN.contains(&name) {
        table.extend(all_rows(snapshot, &table, name)?);
    }
    if name == "pg_operator" {
        crate::objects::type_members::add_operators(snapshot, &mut table)?;
    }
    if name == "pg_am" {
        let installed =
            snapshot.of_kind(ObjectKind::Extension).filter_map(|object| pg::extensions::named(&object.name));
        let row =
            |(name, oid): &(&str, u32)| vec![Value::Oid(*oid), Value::text(*name), Value::Oid(0), Value::Char(b'i')];
        table.extend(installed.flat_map(|extension| extension.methods).map(row).collect());
    }
    Ok(Some(table))
}

/// The kinds of objects that have rows in the tables about functions, types and operators.
const ROUTINES_AND_TYPES: [ObjectKind; 5] = [
    ObjectKind::Function,
    ObjectKind::Type,
    ObjectKind::Operator,
    ObjectKind::OperatorClass,
    ObjectKind::OperatorFamily,
];

fn all_rows(snapshot: &CatalogSnapshot, table: &SystemTable, name: &str) -> SqlResult<pg::Rows> {
    let (mut groups, kinds) = (
        Vec::new(),
        if matches!(name, "pg_am" | "pg_language" | "pg_conversion") { &[][..] } else { &ROUTINES_AND_TYPES },
    );
    for kind in kinds.iter().chain(analyzer_catalog::TEXT_SEARCH.iter().filter(|_| name.starts_with("pg_ts_"))) {
        groups.extend(analyzer_catalog::groups(snapshot.of_kind(*kind).map(|object| object.id), snapshot)?);
    }
    let mut rows = own_rows(table, name)?;
    rows.extend(rows_of(&groups, table, name)?);
    Ok(rows)
}

/// Returns the rows for PostgreSQL's built-in objects in a system table.
pub fn own_rows(table: &SystemTable, name: &str) -> SqlResult<pg::Rows> {
    analyzer_rows(&Arc::new(pg::AnalyzerCatalog::new()), table, name, false)
}

/// Returns the rows of the system table `name` that describe the objects in `groups`, sorted by the oid in the first
/// column.
pub fn rows_of(groups: &[Group], table: &SystemTable, name: &str) -> SqlResult<pg::Rows> {
    let (mut all, oid) = (Vec::new(), |row: &Vec<Value>| row[0].as_oid().unwrap_or_default());
    for Group { ids, kept } in groups {
        let is_member = |oid| pg::oids::object_of(oid).or(pg::oids::table_of(oid)).is_some_and(|id| ids.contains(&id));
        let rows = kept.rows(name, || analyzer_rows(&kept.names, table, name, true))?;
        all.extend(rows.iter().filter(|row| is_member(oid(row))).cloned());
    }
    all.sort_by_key(oid);
    Ok(all)
}

/// Returns a system table's rows from the crate `pg`: for user-defined objects if `of_users`, else for built-in ones.
fn analyzer_rows(
    names: &Arc<pg::AnalyzerCatalog>,
    table: &SystemTable,
    name: &str,
    of_users: bool,
) -> SqlResult<pg::Rows> {
    let mut rows = pg::system_rows::of(names, name, table.columns(), of_users)?.unwrap_or_default();
    // The analyser numbers temporary schemas by itself.
    if let Some(at) = table.columns().iter().position(|(column, _)| of_users && column.ends_with("namespace")) {
        for row in &mut rows {
            let schema = row[at].as_oid().and_then(|oid| names.added_schema(oid));
            if let Some(schema) = schema.filter(|schema| schema.starts_with(TEMPORARY)) {
                row[at] = Value::Oid(oids::temporary(schema));
            }
        }
    }
    // PostgreSQL stores expression trees in these columns. Replace them with texts or placeholders that FlareDB's
    // `pg_get_expr` can show.
    if let Some(stored) = table.place("conbin").or(table.place("proargdefaults")) {
        for row in rows.iter_mut().filter(|row| row[stored] != Value::Null) {
            row[stored] = Value::Text(expression_placeholder(row[0].as_oid().unwrap_or_default()));
        }
    }
    if let Some(stored) = table.place("tgqual") {
        for row in rows.iter_mut().filter(|row| row[stored] != Value::Null) {
            row[stored] = Value::Text(format!("{CONDITION_OF}{}", row[0].as_oid().unwrap_or_default()));
        }
    }
    // The keys of tables come from their descriptors.
    if let Some(kind) = table.place("contype") {
        rows.retain(|row| matches!(row[kind], Value::Char(b'c' | b'n' | b't')));
    }
    Ok(rows)
}
