//! `pg_attribute`: the columns of all relations. `reader` adds `attmissingval`, which is stored as a row.

use std::sync::LazyLock;

use catalog::{
    CatalogSnapshot, ColumnDescriptor, Identity, TableDescriptor,
    descriptor::annotation::AnnotationKind,
    error::SqlResult,
    indexes,
    name::PG_CATALOG,
    oids,
    system_table::{SystemTable, int2, int4, oid, text, truth},
    toast::ToastTable,
    types::{ColumnType, PgType},
};
use pg::Value;

use crate::scan::Selection;

pub fn add_rows(rows: &mut SystemTable, selection: Selection<'_>) -> SqlResult<()> {
    let snapshot = selection.snapshot;
    for table in selection.tables() {
        let mut next = 1;
        for (_, column) in table.visible() {
            push_dropped(rows, table.id, next..column.id);
            push_column(rows, snapshot, table, column);
            next = column.id + 1;
        }
        push_dropped(rows, table.id, next..table.next_column_id);

        push_templates(rows, table.id, &SYSTEM_COLUMNS);
        for index in indexes::of(table) {
            push_index(rows, table, &index);
        }
        if let Some(toast) = ToastTable::of(table) {
            push_toast(rows, toast);
        }
    }

    for sequence in selection.sequences() {
        push_templates(rows, sequence.id, &OF_SEQUENCE);
        push_templates(rows, sequence.id, &SYSTEM_COLUMNS);
    }

    for relation in selection.relations()? {
        push_columns_of(rows, &relation);
    }

    Ok(())
}

/// Adds the columns of a view or a composite type.
pub(crate) fn push_columns_of(rows: &mut SystemTable, relation: &pg::catalog::Relation) {
    let mut next = 1;
    for attribute in &relation.columns {
        let number = attribute.number as u32;
        push_dropped(rows, relation.oid, next..number);

        let pg_type = PgType::from_oid(attribute.ty).unwrap_or(PgType::Other(attribute.ty));
        let column = ColumnDescriptor::new(number, &attribute.name, ColumnType { pg_type, type_mod: attribute.typmod });
        push_attribute(rows, relation.oid, number, &column);
        rows.amend(&[
            ("atttypid", oid(attribute.ty)),
            ("attcollation", oid(attribute.collation)),
            ("atthasdef", truth(attribute.default.is_some())),
        ]);
        next = number + 1;
    }

    push_dropped(rows, relation.oid, next..=relation.last_attribute as u32);
}

fn push_column(rows: &mut SystemTable, snapshot: &CatalogSnapshot, table: &TableDescriptor, column: &ColumnDescriptor) {
    push_attribute(rows, table.id, column.id, column);
    let parents = snapshot.parents_with_column(table, &column.name);
    let is_local = parents == 0 || table.annotation(AnnotationKind::LocalColumn, column.id).is_some();
    rows.amend(&[("attinhcount", int2(parents as i16)), ("attislocal", truth(is_local))]);
    rows.amend(&[("attnotnull", truth(table.rejects_null(column)))]);

    if let Some(options) = table.annotation(AnnotationKind::ColumnParameters, column.id) {
        rows.amend(&[("attoptions", text(format!("{{{options}}}")))]);
    }
    if table.shows_missing_value(column) {
        rows.amend(&[("atthasmissing", truth(true))]);
    }

    let target = table.annotation(AnnotationKind::Statistics, column.id).and_then(|target| target.parse().ok());
    set_statistics_target(rows, target.unwrap_or(-1));
    for (topic, name) in [
        (AnnotationKind::Storage, "attstorage"),
        (AnnotationKind::Compression, "attcompression"),
        (AnnotationKind::Collation, "attcollation"),
    ] {
        if let Some(annotation) = table.annotation(topic, column.id) {
            rows.amend(&[(name, text(annotation))]);
        }
    }
}

fn push_index(rows: &mut SystemTable, table: &TableDescriptor, index: &indexes::Index<'_>) {
    for ((number, column), name) in (1u32..).zip(&index.columns).zip(index.attribute_names(table)) {
        push_attribute(rows, index.oid, number, &ColumnDescriptor::new(number, name, column.column_type));
        set_statistics_target(rows, table.index_statistics_target(index.oid, number as usize - 1));
    }
}

/// Sets `attstattarget` of the last row. It stays NULL for -1, the default.
fn set_statistics_target(rows: &mut SystemTable, target: i32) {
    if target >= 0 {
        rows.amend(&[("attstattarget", int2(target as i16))]);
    }
}

/// The names and types of a TOAST table's columns. Its index has the first two.
pub(crate) const TOAST_COLUMNS: [(&str, u32); 3] =
    [("chunk_id", pg::oid::OID), ("chunk_seq", pg::oid::INT4), ("chunk_data", pg::oid::BYTEA)];

/// The rows of the system columns, which every table and sequence has.
static SYSTEM_COLUMNS: LazyLock<Vec<Vec<Value>>> = LazyLock::new(|| {
    use pg::oid::{CID, OID, TID, XID};
    let columns = [("ctid", TID), ("xmin", XID), ("cmin", CID), ("xmax", XID), ("cmax", CID), ("tableoid", OID)];
    template_rows(&columns, -1, &[("attnotnull", truth(true))])
});

static OF_SEQUENCE: LazyLock<Vec<Vec<Value>>> = LazyLock::new(|| {
    let columns = [("last_value", pg::oid::INT8), ("log_cnt", pg::oid::INT8), ("is_called", pg::oid::BOOL)];
    template_rows(&columns, 1, &[("attnotnull", truth(true))])
});

static OF_TOAST: LazyLock<Vec<Vec<Value>>> =
    LazyLock::new(|| template_rows(&TOAST_COLUMNS, 1, &[("attstorage", text("p"))]));

/// Returns the rows of columns that many relations have, without `attrelid`. `step` is the first `attnum`, and the
/// difference to the next. Each row gets the values in `common`.
fn template_rows(columns: &[(&str, u32)], step: i16, common: &[(&str, catalog::types::Datum)]) -> Vec<Vec<Value>> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_attribute");
    for (number, (name, type_oid)) in (1i16..).zip(columns) {
        let column_type = PgType::from_oid(*type_oid).unwrap_or(PgType::Unknown).plain();
        push_attribute(&mut rows, 0, 0, &ColumnDescriptor::new(0, *name, column_type));
        rows.amend(&[("attnum", int2(number * step))]);
        rows.amend(common);
    }
    rows.into_rows()
}

fn push_templates(rows: &mut SystemTable, relation: u32, models: &[Vec<Value>]) {
    for model in models {
        rows.push_like(model, &[("attrelid", oid(relation))]);
    }
}

fn push_toast(rows: &mut SystemTable, toast: ToastTable<'_>) {
    push_templates(rows, toast.oid, &OF_TOAST);
    push_templates(rows, toast.oid, &SYSTEM_COLUMNS);
    push_templates(rows, toast.index(), &OF_TOAST[..2]);
}

fn push_attribute(rows: &mut SystemTable, relation: u32, number: u32, column: &ColumnDescriptor) {
    let row = column.column_type.pg_type.row();
    let type_row = pg::catalog::type_of(column.column_type.pg_type.oid()).map(|row| row.layout);
    let letter =
        |field: fn(pg::catalog::TypeLayout) -> u8| text(type_row.map_or('i', |row| char::from(field(row))).to_string());

    rows.push(&[
        ("attrelid", oid(relation)),
        ("attname", text(&column.name)),
        ("atttypid", oid(row.oid)),
        ("attlen", int2(row.len)),
        ("attnum", int2(number as i16)),
        // FlareDB does not store an array column's declared number of dimensions, so report 1.
        ("attndims", int2((row.category == 'A').into())),
        ("atttypmod", int4(column.column_type.type_mod)),
        ("attbyval", truth(type_row.is_some_and(|row| row.by_value))),
        ("attalign", letter(|row| row.align)),
        ("attstorage", letter(|row| row.storage)),
        ("attcompression", text("")),
        ("attnotnull", truth(!column.nullable)),
        ("atthasdef", truth(column.default.is_some() || column.generated.is_some())),
        ("atthasmissing", truth(false)),
        ("attidentity", text(identity_code(column))),
        ("attgenerated", text(column.generated.as_ref().map_or("", |_| if column.is_virtual { "v" } else { "s" }))),
        ("attisdropped", truth(false)),
        ("attislocal", truth(true)),
        ("attinhcount", int2(0)),
        ("attcollation", oid(oids::collation_of(row.pg_type))),
    ]);
}

/// Adds the rows for dropped columns, because clients such as pg_dump expect `attnum` values without gaps.
fn push_dropped(rows: &mut SystemTable, relation: u32, numbers: impl Iterator<Item = u32>) {
    for number in numbers {
        rows.push(&[
            ("attrelid", oid(relation)),
            ("attname", text(format!("........pg.dropped.{number}........"))),
            ("atttypid", oid(0)),
            ("attlen", int2(4)),
            ("attnum", int2(number as i16)),
            ("attndims", int2(0)),
            ("atttypmod", int4(-1)),
            ("attbyval", truth(true)),
            ("attalign", text("i")),
            ("attstorage", text("p")),
            ("attcompression", text("")),
            ("attnotnull", truth(false)),
            ("atthasdef", truth(false)),
            ("atthasmissing", truth(false)),
            ("attidentity", text("")),
            ("attgenerated", text("")),
            ("attisdropped", truth(true)),
            ("attislocal", truth(true)),
            ("attinhcount", int2(0)),
            ("attcollation", oid(0)),
        ]);
    }
}

fn identity_code(column: &ColumnDescriptor) -> &'static str {
    match column.identity {
        None => "",
        Some(Identity::Always) => "a",
        Some(Identity::ByDefault) => "d",
    }
}

/// The `pg_attribute` rows for the columns of PostgreSQL's system relations.
pub fn builtin_rows() -> SystemTable {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_attribute");
    for relation in pg::relations::all() {
        for (number, (name, oid)) in (1..).zip(&relation.columns) {
            let column_type = PgType::from_oid(*oid).unwrap_or(PgType::Unknown).plain();
            let column = ColumnDescriptor::new(number, (*name).to_owned(), column_type);
            push_attribute(&mut rows, relation.oid, number, &column);
            if !relation.is_view && oids::collation_of(column_type.pg_type) != 0 {
                rows.amend(&[("attcollation", catalog::system_table::oid(pg::collation::C))]);
            }
        }
        if !relation.is_view {
            push_templates(&mut rows, relation.oid, &SYSTEM_COLUMNS);
        }
    }
    for index in super::system_indexes::ALL.iter() {
        for (number, (name, of)) in (1..).zip(index.columns()) {
            let column_type = PgType::from_oid(of).unwrap_or(PgType::Unknown).plain();
            push_attribute(&mut rows, index.oid, number, &ColumnDescriptor::new(number, name, column_type));
            if oids::collation_of(column_type.pg_type) != 0 {
                rows.amend(&[("attcollation", oid(pg::collation::C))]);
            }
        }
    }
    for toast in ToastTable::of_system_tables() {
        push_toast(&mut rows, toast);
    }
    rows
}
