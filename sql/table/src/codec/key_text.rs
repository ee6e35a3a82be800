//! Formats keys as readable text, for EXPLAIN and for region boundaries. Pure logic, without I/O.

use catalog::{
    CatalogSnapshot, Table, TableDescriptor,
    descriptor::IndexDescriptor,
    role::acl,
    types::{Datum, FormatSettings, text},
};
use proto::{
    KeyRange,
    keyspace::{PREFIX_LEN, SQL_KEYSPACE, split_prefix, split_table_prefix},
};

use super::{KeyForm, key};

/// What a role sees in place of a key or a text that it may not read, as in `pg_stat_activity`.
pub const HIDDEN: &str = "<insufficient privilege>";

/// Returns whether the current user of `catalog` may see the values in a key of `table`. That takes SELECT on their
/// columns, or on the whole of a partitioned table above, and no row security.
pub fn is_readable(catalog: &CatalogSnapshot, table: &TableDescriptor, key: &[u8]) -> bool {
    let has_columns = |columns: &[usize]| {
        catalog.check_columns(table, columns, acl::SELECT).is_ok() && !catalog.has_row_security(table, catalog.user())
    };

    let has_key = match index_of(table, key) {
        // An index entry's key may end with the row's key.
        Some(index) => {
            has_columns(&Vec::from_iter(index.columns.iter().map(|column| column.at).chain(table.key.clone())))
        }
        None => KeyForm::primary(table).range().contains(key) && has_columns(&table.key),
    };
    has_key || catalog.upwards(table.id).any(|whole| catalog.has_whole(whole, acl::SELECT))
}

/// Returns the part of a key that the current user of `catalog` may see: all of it, or only the ids at its start.
/// `table` is the key's table, if it is one of the user's database.
pub fn visible_part<'a>(catalog: &CatalogSnapshot, table: Option<&TableDescriptor>, key: &'a [u8]) -> &'a [u8] {
    if catalog.is_superuser() || table.is_some_and(|table| is_readable(catalog, table, key)) {
        return key;
    }
    let keyspace = SQL_KEYSPACE.to_be_bytes();
    &key[..key.len().min(if key.starts_with(&keyspace) { PREFIX_LEN } else { keyspace.len() })]
}

/// Returns the table of `catalog` whose key range contains `key`.
pub fn table_of<'a>(catalog: &'a CatalogSnapshot, key: &[u8]) -> Option<&'a Table> {
    let (keyspace, storage_id, _) = split_table_prefix(key)?;
    catalog.table_with_storage(storage_id).filter(|_| keyspace == SQL_KEYSPACE)
}

/// Formats a key as its columns' values, if the current user may read them. `None` if it is in no table of `catalog`.
pub fn shown_to_user(catalog: &CatalogSnapshot, key: &[u8]) -> Option<String> {
    let table = table_of(catalog, key)?;
    Some(match index_name(table, key) {
        Some(index) if key.len() <= PREFIX_LEN => format!("start of {index}"),
        None if key.len() <= PREFIX_LEN => format!("start of {}", table.shown_name()),
        _ if is_readable(catalog, table, key) => shown_border(table, key),
        _ => HIDDEN.to_owned(),
    })
}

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

    let form = match index_of(table, key) {
        Some(index) => KeyForm::secondary(table, index),
        None => KeyForm::primary(table),
    };
    shown_key(table, &form, key)
}

fn hex(bytes: &[u8]) -> String {
    format!("0x{}", hex::encode(bytes))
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
            Ok(datum) => parts.push(format_datum(&datum, column_type)),
            Err(_) => {
                parts.push(hex(whole));
                break;
            }
        }
    }

    format!("({})", parts.join(", "))
}

fn format_datum(datum: &Datum, column_type: catalog::types::ColumnType) -> String {
    if datum.is_null() {
        return "NULL".to_owned();
    }
    let mut out = String::new();
    text::format(datum, column_type, &FormatSettings::default(), &mut out);
    if column_type.pg_type.is_text() { format!("'{}'", out.replace('\'', "''")) } else { out }
}
