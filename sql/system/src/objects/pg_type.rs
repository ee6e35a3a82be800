//! `pg_type`: PostgreSQL's types, users' types, and the row type of each relation.

use std::{collections::BTreeSet, sync::LazyLock};

use catalog::{
    CatalogSnapshot, analyzer_catalog,
    error::SqlResult,
    name::{INFORMATION_SCHEMA, PG_CATALOG},
    oids,
    system_table::SystemTable,
};
use pg::{ObjectKind, Value, relations::SystemRelation};

use crate::{builtin, functions::FORMS};

/// The base of the oids that FlareDB assigns to row types of system relations which the crate `pg` does not define.
/// Such a row type's oid is this number plus the relation's oid.
const FIRST_ROW_TYPE: u32 = 900_000;
/// The oid of the row type `pg_class`.
const CLASS_ROW: u32 = 83;
/// `pg_type.oid` of `pg_statistic[]`, the type of `pg_statistic_ext_data.stxdexpr`.
const STATISTIC_ROWS: u32 = 10_028;

/// The distance from the oid of a [`SystemType`] to that of its array type.
const ARRAY_OFFSET: u32 = 50_000;
/// The domains of the information schema, each with its base type and type modifier.
const STANDARD_DOMAINS: [(&str, u32, i32); 5] = [
    ("cardinal_number", pg::oid::INT4, -1),
    ("character_data", pg::oid::VARCHAR, -1),
    ("sql_identifier", pg::oid::NAME, -1),
    ("time_stamp", pg::oid::TIMESTAMPTZ, 2),
    ("yes_or_no", pg::oid::VARCHAR, 7),
];

/// A built-in type that the crate `pg` does not list: the row type of a system relation, or a standard domain.
struct SystemType {
    oid: u32,
    array_oid: u32,
    schema: &'static str,
    name: &'static str,
    /// The oid of the relation of a row type, otherwise 0.
    relation: u32,
    /// The base type and the type modifier of a domain.
    base: Option<(u32, i32)>,
}

static SYSTEM_TYPES: LazyLock<Vec<SystemType>> = LazyLock::new(|| {
    let new = |oid: u32, schema: &'static str, name: &'static str| {
        let array = if name == "pg_statistic" { STATISTIC_ROWS } else { oid + ARRAY_OFFSET };
        SystemType { oid, array_oid: array, schema, name, relation: 0, base: None }
    };
    let relations = pg::relations::all().iter().filter(|own| row_type(own) >= FIRST_ROW_TYPE);
    let rows = relations.map(|own| SystemType { relation: own.oid, ..new(row_type(own), own.schema, own.name) });
    // No relation has one of the first oids.
    let domains = (FIRST_ROW_TYPE..).zip(STANDARD_DOMAINS);
    let domains = domains.map(|(oid, (name, base, type_mod))| SystemType {
        base: Some((base, type_mod)),
        ..new(oid, INFORMATION_SCHEMA, name)
    });
    rows.chain(domains).collect()
});

/// Returns the name of the row type of a system relation, of a standard domain, or of an array of either.
pub fn system_type_name(oid: u32) -> Option<String> {
    let listed = SYSTEM_TYPES.iter().find(|system_type| system_type.oid == oid || system_type.array_oid == oid);
    let (schema, name, is_array) = listed
        .map(|system_type| (system_type.schema, system_type.name, system_type.array_oid == oid))
        .or_else(|| {
            pg::relations::all()
                .iter()
                .find(|relation| row_type(relation) == oid)
                .map(|relation| (relation.schema, relation.name, false))
        })?;
    let name = if schema == PG_CATALOG { name.to_owned() } else { format!("{schema}.{name}") };
    Some(if is_array { name + "[]" } else { name })
}

/// Returns `pg_class.reltype`, the oid of the row type, for one of PostgreSQL's system relations.
pub fn row_type(relation: &SystemRelation) -> u32 {
    pg::types::row_type_of(relation.oid, relation.name).unwrap_or(FIRST_ROW_TYPE + relation.oid)
}

pub fn rows(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_type");
    rows.extend(builtin_rows(&rows)?);
    let tables = BTreeSet::from_iter(snapshot.tables().map(|table| table.id));
    let mut groups = analyzer_catalog::groups(tables.into_iter(), snapshot)?;
    for kind in [ObjectKind::Type, ObjectKind::View] {
        groups.extend(analyzer_catalog::groups(snapshot.of_kind(kind).map(|object| object.id), snapshot)?);
    }
    let mut type_rows = builtin::rows_of(&groups, &rows, "pg_type")?;
    let [text_position, stored] = ["typdefault", "typdefaultbin"].map(|column| rows.place(column).unwrap_or(0));
    let schemas = snapshot.searched().lookup_order();
    // A domain's default depends on the search path, so the cached rows of its group cannot have it.
    for row in type_rows.iter_mut().filter(|row| row[stored] != Value::Null) {
        let oid = row[0].as_oid().unwrap_or(0);
        let group = groups.iter().find(|group| pg::oids::object_of(oid).is_some_and(|id| group.ids.contains(&id)));
        let default = group.map(|group| group.kept.names.shown_domain_default(oid, &schemas)).transpose()?;
        if let Some(pg::ShownExpression { plain, pretty }) = default.flatten() {
            (row[stored], row[text_position]) = (Value::Text(format!("{plain}{FORMS}{pretty}")), Value::Text(plain));
        }
    }
    rows.extend(type_rows);
    Ok(rows)
}

/// Returns the `pg_type` rows of the built-in types. The SQL analyser library supplies them for a newer PostgreSQL
/// version, so this function adds and removes row types to match the system relations of PostgreSQL 18.
fn builtin_rows(table: &SystemTable) -> SqlResult<pg::Rows> {
    let [name, namespace, relation, element, array] =
        ["typname", "typnamespace", "typrelid", "typelem", "typarray"].map(|column| table.place(column).unwrap_or(0));
    let (mut rows, number) = (builtin::own_rows(table, "pg_type")?, |value: &Value| value.as_oid().unwrap_or(0));
    let row_types = BTreeSet::from_iter(pg::relations::all().iter().map(row_type));
    let later = rows.iter().filter(|row| number(&row[relation]) != 0).map(|row| number(&row[0]));
    let later = BTreeSet::from_iter(later.filter(|oid| !row_types.contains(oid)));
    rows.retain(|row| !later.contains(&number(&row[0])) && !later.contains(&number(&row[element])));
    let model = |rows: &pg::Rows, oid: u32| rows.iter().find(|row| number(&row[0]) == oid).cloned();
    for system_type in SYSTEM_TYPES.iter() {
        let element_model = model(&rows, system_type.base.map_or(CLASS_ROW, |(base, _)| base));
        let array_model = element_model.as_ref().and_then(|row| model(&rows, number(&row[array])));
        let Some((mut row, mut of_rows)) = element_model.zip(array_model) else { continue };
        let schema = oids::namespace(system_type.schema).unwrap_or(0);
        (row[name], of_rows[name]) = (Value::text(system_type.name), Value::Text(format!("_{}", system_type.name)));
        for (at, oid) in [
            (0, system_type.oid),
            (namespace, schema),
            (relation, system_type.relation),
            (array, system_type.array_oid),
        ] {
            row[at] = Value::Oid(oid);
        }
        for (at, oid) in [(0, system_type.array_oid), (namespace, schema), (element, system_type.oid)] {
            of_rows[at] = Value::Oid(oid);
        }
        if let Some(base) = system_type.base {
            make_domain(table, [&mut row, &mut of_rows], base);
        }
        rows.extend([row, of_rows]);
    }
    Ok(rows)
}

/// Turns copies of the rows of a base type and of its array type into those of a domain and of its array type.
fn make_domain(table: &SystemTable, [row, of_rows]: [&mut Vec<Value>; 2], (base, type_mod): (u32, i32)) {
    const DOMAIN_IN: u32 = 2597;
    const DOMAIN_RECEIVE: u32 = 2598;
    let place = |column: &str| table.place(column).unwrap_or(0);
    let collation = if row[place("typcollation")] == Value::Oid(0) { 0 } else { pg::collation::C };
    for (column, oid) in [("typmodin", 0), ("typmodout", 0), ("typcollation", collation)] {
        (row[place(column)], of_rows[place(column)]) = (Value::Oid(oid), Value::Oid(oid));
    }
    let overrides = [
        ("typinput", DOMAIN_IN),
        ("typreceive", DOMAIN_RECEIVE),
        ("typbasetype", base),
        ("typelem", 0),
        ("typsubscript", 0),
    ];
    overrides.into_iter().for_each(|(column, oid)| row[place(column)] = Value::Oid(oid));
    row[place("typtype")] = Value::Char(b'd');
    row[place("typispreferred")] = Value::Bool(false);
    row[place("typtypmod")] = Value::Int4(type_mod);
}
