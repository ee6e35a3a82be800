//! Reads the static system tables of `rupg-pgcatalog`, which are stored by columns.

use std::collections::BTreeMap;

use rupg_pgcatalog::{Batch, Values};
use rupg_types::{Array, ArrayDim, Value};

use super::{later_function, later_type};
use crate::catalog::{
    definition::Definition,
    row::{TextSearchConfiguration, TextSearchDictionary, TextSearchTemplate},
};

/// The operator families of the type `oid8`, which PostgreSQL 18 lacks.
pub(super) const LATER_FAMILIES: [u32; 2] = [6459, 6460];

/// One row of a static table. A column that the table lacks is NULL.
#[derive(Clone, Copy)]
pub(super) struct StaticRow {
    table: Option<&'static rupg_pgcatalog::Catalog>,
    at: usize,
}

impl StaticRow {
    pub(super) fn new(table: &str, at: usize) -> Self {
        StaticRow { table: rupg_pgcatalog::catalog(table), at }
    }

    pub(super) fn all(table: &str) -> impl Iterator<Item = StaticRow> + use<> {
        let table = rupg_pgcatalog::catalog(table);
        (0..table.map_or(0, |table| table.len)).map(move |at| StaticRow { table, at })
    }

    pub(super) fn value(self, column: &str) -> Value {
        let batch = self.table.and_then(|table| table.rows.get(table.column(column)?));
        batch.map_or(Value::Null, |batch| value_at(batch, self.at))
    }

    /// Returns an oid, or 0 for NULL and for a function that PostgreSQL 18 lacks.
    pub(super) fn function(self, column: &str) -> u32 {
        Some(self.oid(column)).filter(|oid| !later_function(*oid)).unwrap_or(0)
    }

    pub(super) fn oid(self, column: &str) -> u32 {
        self.value(column).as_oid().unwrap_or(0)
    }

    pub(super) fn number(self, column: &str) -> i32 {
        self.value(column).as_i64().unwrap_or(0) as i32
    }

    pub(super) fn letter(self, column: &str) -> u8 {
        if let Value::Char(letter) = self.value(column) { letter } else { 0 }
    }

    pub(super) fn is(self, column: &str) -> bool {
        matches!(self.value(column), Value::Bool(true))
    }

    pub(super) fn text(self, column: &str) -> Option<String> {
        self.value(column).as_str().map(str::to_owned)
    }

    /// Returns true if PostgreSQL 18 has this row of the table `table`.
    fn exists(self, table: &str) -> bool {
        let has_later_type = |columns: &[&str]| columns.iter().any(|column| later_type(self.oid(column)));
        match table {
            "pg_proc" => !later_function(self.oid("oid")),
            "pg_aggregate" => !later_function(self.oid("aggfnoid")),
            "pg_operator" => super::operator(self.oid("oid")).is_some(),
            "pg_cast" => super::cast(self.oid("castsource"), self.oid("casttarget")).is_some(),
            "pg_opclass" => !has_later_type(&["opcintype"]),
            "pg_opfamily" => !LATER_FAMILIES.contains(&self.oid("oid")),
            "pg_amop" => !has_later_type(&["amoplefttype", "amoprighttype"]),
            "pg_amproc" => !has_later_type(&["amproclefttype", "amprocrighttype"]) && self.function("amproc") != 0,
            "pg_description" => !has_later_type(&["objoid"]),
            _ => true,
        }
    }

    /// Returns the value of a column as PostgreSQL 18 has it. Privileges are left out.
    fn shown_value(self, column: &str) -> Value {
        match column {
            "opcdefault" => Value::Bool(super::operator_class(self.oid("oid")).is_some_and(|class| class.is_default)),
            "aggtransspace" => Value::Int4(self.number(column).max(0)),
            "prosupport" | "aggcombinefn" | "aggserialfn" | "aggdeserialfn" => Value::Oid(self.function(column)),
            _ if column.ends_with("acl") => Value::Null,
            _ => self.value(column),
        }
    }
}

fn value_at(batch: &Batch, at: usize) -> Value {
    fn array<T: Copy>(items: &[T], lower: i32, value: impl Fn(T) -> Value) -> Value {
        let dims = vec![ArrayDim { len: items.len() as i32, lower }];
        Value::Array(Box::new(Array { dims, values: items.iter().map(|item| Some(value(*item))).collect() }))
    }

    match batch.values {
        _ if batch.is_null(at) => Value::Null,
        Values::Null => Value::Null,
        Values::Bool(values) => Value::Bool(values[at]),
        Values::Char(values) => Value::Char(values[at]),
        Values::Int2(values) => Value::Int2(values[at]),
        Values::Int4(values) => Value::Int4(values[at]),
        Values::Float4(values) => Value::Float4(values[at]),
        Values::Oid(values) => Value::Oid(values[at]),
        Values::Text(values) => Value::text(values[at]),
        Values::Int2Vector(values) => array(values[at], 0, Value::Int2),
        Values::OidVector(values) => array(values[at], 0, Value::Oid),
        Values::OidArray(values) => array(values[at], 1, Value::Oid),
        Values::CharArray(values) => array(values[at], 1, Value::Char),
        Values::TextArray(values) => array(values[at], 1, Value::text),
    }
}

/// Returns these columns of the static rows of a system table, such as `pg_proc` or `pg_am`.
pub fn table_rows(table: &str, columns: &[(&str, u32)]) -> Vec<Vec<Value>> {
    let rows = StaticRow::all(table).filter(|row| row.exists(table));
    rows.map(|row| columns.iter().map(|(column, _)| row.shown_value(column)).collect()).collect()
}

/// Returns the text search templates, and the dictionary and the configuration `simple`.
pub(super) fn text_search() -> Definition {
    let mut definition = Definition::default();
    let namespace = crate::oids::PG_CATALOG;
    let identity = |row: StaticRow, name| (row.oid("oid"), row.text(name).unwrap_or_default());

    for row in StaticRow::all("pg_ts_template") {
        let (oid, name) = identity(row, "tmplname");
        let init = row.oid("tmplinit");
        let lexize = row.oid("tmpllexize");
        definition.push(TextSearchTemplate { oid, name, namespace, init, lexize });
    }

    for row in StaticRow::all("pg_ts_dict") {
        let (oid, name) = identity(row, "dictname");
        let template = row.oid("dicttemplate");
        definition.push(TextSearchDictionary { oid, name, namespace, template, options: row.text("dictinitoption") });
    }

    for row in StaticRow::all("pg_ts_config") {
        let (oid, name) = identity(row, "cfgname");
        let parser = row.oid("cfgparser");
        let entries = StaticRow::all("pg_ts_config_map").filter(|entry| entry.oid("mapcfg") == oid);
        let mappings =
            BTreeMap::from_iter(entries.map(|entry| (entry.number("maptokentype"), vec![entry.oid("mapdict")])));
        definition.push(TextSearchConfiguration { oid, name, namespace, parser, mappings });
    }

    definition
}
