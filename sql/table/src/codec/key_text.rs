//! Formats keys as readable text, for EXPLAIN and for region boundaries. Pure logic, without I/O.

use catalog::{
    TableDescriptor,
    descriptor::IndexDescriptor,
    types::{Datum, FormatSettings, text},
};
use proto::{KeyRange, keyspace::split_prefix};

use super::{KeyForm, key};

/// Formats a range of an index's keys.
pub fn shown_range(table: &TableDescriptor, form: &KeyForm, range: &KeyRange) -> String {
    if *range == form.range() {
        return "all rows".to_owned();
    }
    let end = if range.end.is_empty() { "end".to_owned() } else { shown_key(table, form, &range.end) };
    format!("[{}, {end})", shown_key(table, form, &range.start))
}

/// Formats the boundary key of a region for display, as the column values of the table's row key or index key.
pub fn shown_border(table: &TableDescriptor, key: &[u8]) -> String {
    // An expression or inverted index may store sort keys or search terms, which cannot be shown as values.
    if let Some((_, _, id, values)) = split_prefix(key)
        && table.expression_indexes.iter().any(|index| index.id == id)
    {
        return format!("({})", hex(values));
    }
    shown_key(
        table,
        &index_of(table, key).map_or_else(|| KeyForm::primary(table), |i| KeyForm::secondary(table, i)),
        key,
    )
}

fn hex(bytes: &[u8]) -> String {
    format!("0x{}", bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>())
}

/// Returns the name of the secondary index, plain or on expressions, that a key belongs to.
pub fn index_name<'a>(table: &'a TableDescriptor, key: &[u8]) -> Option<&'a str> {
    let (_, _, id, _) = split_prefix(key)?;
    let on_expressions =
        || table.expression_indexes.iter().find(|index| index.id == id).map(|index| index.name.as_str());
    index_of(table, key).map(|index| index.name.as_str()).or_else(on_expressions)
}

/// Returns the plain secondary index that a key belongs to.
pub fn index_of<'a>(table: &'a TableDescriptor, key: &[u8]) -> Option<&'a IndexDescriptor> {
    let (_, _, id, _) = split_prefix(key)?;
    table.indexes.iter().find(|index| index.id == id)
}

/// Formats the column values of a key or key prefix. Bytes that do not decode, as in an exclusive bound, are shown in
/// hex.
pub fn shown_key(table: &TableDescriptor, form: &KeyForm, key: &[u8]) -> String {
    if key == form.range().end {
        return "end".to_owned();
    }
    let mut rest = form.values_in(key);
    let mut parts = Vec::from_iter(form.shards().shard_of(key).map(|shard| format!("shard {shard}")));
    for (at, column) in form.columns() {
        if rest.is_empty() {
            break;
        }
        let column_type = table.columns[*at].column_type;
        let whole = rest;
        match key::decode(&mut rest, *column) {
            Ok(Datum::Bytea(sort_key)) if column.merges_texts() => parts.push(hex(&sort_key)),
            Ok(datum) => parts.push(shown_datum(&datum, column_type)),
            Err(_) => {
                parts.push(hex(whole));
                break;
            }
        }
    }
    format!("({})", parts.join(", "))
}

fn shown_datum(datum: &Datum, column_type: catalog::types::ColumnType) -> String {
    if datum.is_null() {
        return "NULL".to_owned();
    }
    let mut out = String::new();
    text::format(datum, column_type, &FormatSettings::default(), &mut out);
    if column_type.pg_type.is_text() { format!("'{}'", out.replace('\'', "''")) } else { out }
}
