//! Columns and types: pg_attribute, pg_attrdef, pg_type.

use std::sync::LazyLock;

use pg::{ObjectKind, Value};

use super::{
    PG_CATALOG, made, oids,
    table::{SystemTable, int2, int4, oid, text, truth},
};
use crate::{
    CatalogSnapshot, ColumnDescriptor, Identity, TableDescriptor, annotation::Topic, name::quoted, names, types::PgType,
};

/// One of the tables of this file.
pub fn build(snapshot: &CatalogSnapshot, name: &str) -> Option<SystemTable> {
    Some(match name {
        "pg_attribute" => pg_attribute(snapshot),
        "pg_attrdef" => pg_attrdef(snapshot),
        "pg_enum" => pg_enum(snapshot),
        _ => return None,
    })
}

/// The collation that columns of a type have.
pub fn collation_of(pg_type: PgType) -> u32 {
    match pg_type {
        PgType::Text | PgType::Varchar | PgType::Bpchar => oids::DEFAULT_COLLATION,
        PgType::Name => oids::C_COLLATION,
        _ => 0,
    }
}

fn push_attribute(rows: &mut SystemTable, relation: u32, number: u32, column: &ColumnDescriptor) {
    let row = column.column_type.pg_type.row();
    let known = pg::types::row(row.oid);
    let letter = |of: fn(&pg::types::TypeRow) -> u8| text(known.map_or('i', |known| char::from(of(known))).to_string());
    rows.push(&[
        ("attrelid", oid(relation)),
        ("attname", text(&column.name)),
        ("atttypid", oid(row.oid)),
        ("attstattarget", int4(-1)),
        ("attlen", int2(row.len)),
        ("attnum", int2(number as i16)),
        // The declared number of dimensions is not kept.
        ("attndims", int4((row.category == 'A').into())),
        ("attcacheoff", int4(-1)),
        ("atttypmod", int4(column.column_type.type_mod)),
        ("attbyval", truth(known.is_some_and(|known| known.by_val))),
        ("attalign", letter(|known| known.align)),
        ("attstorage", letter(|known| known.storage)),
        ("attcompression", text("")),
        ("attnotnull", truth(!column.nullable)),
        ("atthasdef", truth(column.default.is_some() || column.generated.is_some())),
        ("atthasmissing", truth(false)),
        ("attidentity", text(identity(column))),
        ("attgenerated", text(if column.generated.is_some() { "s" } else { "" })),
        ("attisdropped", truth(false)),
        ("attislocal", truth(true)),
        ("attinhcount", int4(0)),
        ("attcollation", oid(collation_of(row.pg_type))),
    ]);
}

/// A number that a dropped column has had, or that is a hidden one's: clients such as pg_dump want them without gaps.
fn push_dropped(rows: &mut SystemTable, relation: u32, number: u32) {
    rows.push(&[
        ("attrelid", oid(relation)),
        ("attname", text(format!("........pg.dropped.{number}........"))),
        ("atttypid", oid(0)),
        ("attstattarget", int4(0)),
        ("attlen", int2(4)),
        ("attnum", int2(number as i16)),
        ("attndims", int4(0)),
        ("attcacheoff", int4(-1)),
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
        ("attinhcount", int4(0)),
        ("attcollation", oid(0)),
    ]);
}

fn identity(column: &ColumnDescriptor) -> &'static str {
    match column.identity {
        None => "",
        Some(Identity::Always) => "a",
        Some(Identity::ByDefault) => "d",
    }
}

/// The columns of PostgreSQL's own relations.
static SYSTEM: LazyLock<Vec<Vec<Value>>> = LazyLock::new(|| {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_attribute");
    for relation in pg::relations::all() {
        for (number, (name, oid)) in (1..).zip(&relation.columns) {
            let column_type = PgType::from_oid(*oid).unwrap_or(PgType::Unknown).plain();
            let column = ColumnDescriptor::new(number, (*name).to_owned(), column_type);
            push_attribute(&mut rows, relation.oid, number, &column);
        }
    }
    rows.into_rows()
});

fn push_column(rows: &mut SystemTable, snapshot: &CatalogSnapshot, table: &TableDescriptor, column: &ColumnDescriptor) {
    push_attribute(rows, oids::of(table.id), column.id, column);
    let parents = snapshot.parents_with_column(table, &column.name);
    let is_local = parents == 0 || table.annotation(Topic::LocalColumn, column.id).is_some();
    rows.amend(&[("attinhcount", int4(parents as i32)), ("attislocal", truth(is_local))]);
    for (topic, name) in
        [(Topic::Statistics, "attstattarget"), (Topic::Storage, "attstorage"), (Topic::Collation, "attcollation")]
    {
        table.annotation(topic, column.id).into_iter().for_each(|said| rows.amend(&[(name, text(said))]));
    }
}

fn pg_attribute(snapshot: &CatalogSnapshot) -> SystemTable {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_attribute");
    for table in snapshot.tables() {
        let mut next = 1;
        for (_, column) in table.visible() {
            (next..column.id).for_each(|number| push_dropped(&mut rows, oids::of(table.id), number));
            push_column(&mut rows, snapshot, table, column);
            next = column.id + 1;
        }
        if table.primary_key.is_some() {
            for (number, column) in key_columns(table) {
                push_attribute(&mut rows, oids::primary_index(table), number, column);
            }
        }
        for index in &table.indexes {
            for (number, at) in (1..).zip(index.positions()) {
                push_attribute(&mut rows, oids::of(index.id), number, &table.columns[at]);
            }
        }
    }
    for view in made::views(snapshot) {
        let relation = oids::view(view.object.id);
        view.columns.iter().for_each(|column| push_attribute(&mut rows, relation, column.id, column));
    }
    rows.extend(made::of_types(snapshot, &rows, "pg_attribute"));
    rows.extend(SYSTEM.clone());
    rows
}

/// The columns of a primary key's index, numbered from 1.
fn key_columns(table: &TableDescriptor) -> impl Iterator<Item = (u32, &ColumnDescriptor)> {
    (1..).zip(table.key.iter().map(|at| &table.columns[*at]))
}

/// Between the two forms of an expression in `adbin`, which nobody but `pg_get_expr` reads: with all parentheses, and pretty.
pub const FORMS: char = '\u{1f}';

fn pg_attrdef(snapshot: &CatalogSnapshot) -> SystemTable {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_attrdef");
    for table in snapshot.tables() {
        let said = |column: &ColumnDescriptor| column.default.clone().or_else(|| column.generated.clone());
        let shown = match table
            .visible()
            .filter(|(_, column)| column.sequence.is_none())
            .filter_map(|(_, column)| said(column))
            .all(|said| is_shown_so(&said) && table.family.callable.is_empty())
        {
            true => Vec::new(),
            false => shown_defaults(snapshot, table),
        };
        for (place, (_, column)) in (1..).zip(table.visible()) {
            let Some(said) = said(column) else { continue };
            // Each INSERT reads 'now' anew, so it is no constant.
            let shown = shown.iter().find(|(known, _)| *known == place && !said.starts_with("'now'"));
            let sequence = column.sequence.and_then(|id| snapshot.sequence(id));
            let default = match (sequence, shown) {
                (Some(sequence), _) => {
                    let (schema, name) = (quoted(&sequence.schema), quoted(&sequence.name));
                    format!("nextval('{schema}.{name}'::regclass)")
                }
                (_, Some((_, shown))) => format!("{}{FORMS}{}", shown.plain, shown.pretty),
                _ => said,
            };
            rows.push(&[
                ("oid", oid(oids::default(table, column.id))),
                ("adrelid", oid(oids::of(table.id))),
                ("adnum", int2(column.id as i16)),
                ("adbin", text(default)),
            ]);
        }
    }
    rows
}

/// PostgreSQL shows the expression as it was said: a number, a function without arguments.
fn is_shown_so(said: &str) -> bool {
    let is_word = |word: &str| word.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
    said.bytes().all(|byte| byte.is_ascii_digit())
        || said.strip_suffix("()").is_some_and(is_word)
        || matches!(said, "true" | "false")
}

fn shown_defaults(snapshot: &CatalogSnapshot, table: &TableDescriptor) -> Vec<(i16, pg::ShownExpression)> {
    let schemas: Vec<String> = snapshot.searched().schemas().map(ToOwned::to_owned).collect();
    let shown = names::of_table(table, snapshot).and_then(|names| Ok(names.shown_defaults(table.id, &schemas)?));
    shown.unwrap_or_else(|error| {
        tracing::error!(table = table.name, %error, "the defaults could not be shown as PostgreSQL does");
        Vec::new()
    })
}

fn pg_enum(snapshot: &CatalogSnapshot) -> SystemTable {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_enum");
    let types = snapshot.of_kind(ObjectKind::Type);
    for (of, labels) in types.filter_map(|object| pg::types::labels(object.id)) {
        for (at, (label_oid, label)) in labels.into_iter().enumerate() {
            rows.push(&[
                ("oid", oid(label_oid)),
                ("enumtypid", oid(of)),
                ("enumsortorder", crate::types::Datum::Float4(at as f32 + 1.0)),
                ("enumlabel", text(label)),
            ]);
        }
    }
    rows
}
