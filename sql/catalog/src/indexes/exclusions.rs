//! Exclusion constraints as the system tables and error messages show them. Pure logic, without I/O.

use crate::{
    CatalogSnapshot, TableDescriptor,
    descriptor::{Exclusion, ExpressionIndex, IndexExpression, TemporalKey},
    indexes::ShownIndex,
    name::quoted,
    oids,
    system_table::text,
    types::Datum,
};

/// Returns the table's exclusion constraint with this oid, and its index.
pub(crate) fn find_by_oid(table: &TableDescriptor, oid: u32) -> Option<(&ExpressionIndex, &Exclusion)> {
    table.exclusions().find(|(index, _)| oids::key_constraint(table, index.id) == oid)
}

/// Returns the constraint's definition, as `pg_get_constraintdef` shows it.
pub fn definition(snapshot: &CatalogSnapshot, table: &TableDescriptor, oid: u32, pretty: bool) -> Option<Datum> {
    let (index, exclusion) = find_by_oid(table, oid)?;
    if exclusion.key.is_some() {
        return Some(text(temporal_key_definition(table, index) + exclusion.deferral.words()));
    }

    // The operators of an extension's type are in the schema of that type.
    let operator = |(key, name): (&IndexExpression, &String)| {
        let base = Some(key.column_type.pg_type.below_domains().oid())
            .filter(|type_oid| pg::types::is_of_extension(*type_oid));
        match base.and_then(|oid| snapshot.object_with(oid)) {
            Some(operator) if snapshot.searched().schemas().all(|schema| schema != operator.schema) => {
                format!("OPERATOR({}.{name})", quoted(&operator.schema))
            }
            _ => name.clone(),
        }
    };
    let operators = Vec::from_iter(index.keys.iter().zip(&exclusion.operators).map(operator));

    let shown = ShownIndex::new(snapshot, table, index, pretty).ok()?;
    let keys = Vec::from_iter(
        shown.keys.iter().zip(operators).map(|(key, name)| format!("{}{} WITH {name}", key.value, key.clauses)),
    );
    let predicate = shown.predicate.map(|condition| format!(" WHERE ({condition})")).unwrap_or_default();
    let method = index.method();
    let deferral = exclusion.deferral.words();
    Some(text(format!("EXCLUDE USING {method} ({}){}{predicate}{deferral}", keys.join(", "), shown.options)))
}

fn temporal_key_definition(table: &TableDescriptor, index: &ExpressionIndex) -> String {
    let kind = match (index.temporal_key(), index.nulls_distinct) {
        (Some(TemporalKey::Primary), _) => "PRIMARY KEY",
        (_, true) => "UNIQUE",
        (_, false) => "UNIQUE NULLS NOT DISTINCT",
    };
    let included = Vec::from_iter(index.clauses().included.iter().map(|name| quoted(name))).join(", ");
    let included = if included.is_empty() { included } else { format!(" INCLUDE ({included})") };
    format!("{kind} ({} WITHOUT OVERLAPS){included}", crate::foreign_key::names(table, &table.key_columns(index)))
}

/// Returns `pg_constraint.conkey`: the `attnum` of each key that is a column, and 0 for an expression.
pub fn column_numbers(table: &TableDescriptor, index: &ExpressionIndex) -> Datum {
    array(index.keys.iter().map(|key| table.key_column(key).map_or(0, |at| table.columns[at].id)))
}

/// Returns `pg_constraint.conexclop` for the constraint with this oid: NULL unless it is an exclusion constraint.
pub fn operators(table: &TableDescriptor, oid: u32) -> Datum {
    let Some((index, exclusion)) = find_by_oid(table, oid) else { return Datum::Null };
    array(index.keys.iter().zip(&exclusion.operators).map(|(key, name)| {
        pg::exclusion::Operator::find(name, key.column_type.pg_type.oid()).map_or(0, pg::exclusion::Operator::oid)
    }))
}

fn array(numbers: impl Iterator<Item = u32>) -> Datum {
    text(format!("{{{}}}", Vec::from_iter(numbers.map(|number| number.to_string())).join(",")))
}

/// Returns the keys of the index with this id as the detail of a violation lists them, such as `room, tsrange(a, b)`.
pub fn key_list(snapshot: &CatalogSnapshot, table: &TableDescriptor, id: u32) -> String {
    let Some(index) = table.expression_indexes.iter().find(|index| index.id == id) else { return String::new() };
    match ShownIndex::new(snapshot, table, index, true) {
        Ok(shown) => Vec::from_iter(shown.keys.into_iter().map(|key| key.value)).join(", "),
        Err(_) => Vec::from_iter(index.keys.iter().map(|key| key.expr.as_str())).join(", "),
    }
}
