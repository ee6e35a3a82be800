//! Finds the tables that depend on an object. Pure logic, without I/O.

use pg::{
    ObjectKind,
    oids::{object_of, table_of},
    quoted,
};

use crate::{CatalogSnapshot, Table};

/// The tables whose columns or expressions may use the table, sequence or object with this id.
pub fn tables_using(catalog: &CatalogSnapshot, id: u32) -> impl Iterator<Item = &Table> {
    // Stored expressions refer to a type or an operator class by its schema-qualified name, not by id.
    let is_named = |kind| matches!(kind, ObjectKind::Type | ObjectKind::View | ObjectKind::OperatorClass);
    let object = catalog.object(id).filter(|object| is_named(object.kind));
    let names = object.into_iter().flat_map(|object| object.others.iter().chain([&object.name]));
    let names = names.chain(catalog.by_id(id).map(|table| &table.name));
    let names = Vec::from_iter(names.map(|name| format!(".{}", quoted(name))));

    // An index does not name the default operator class of a key.
    let class = object.filter(|object| object.kind == ObjectKind::OperatorClass && object.extension.is_some());
    let method = class.map(|class| class.access_method());

    catalog.tables().filter(move |table| {
        let is_typed = table.columns.iter().any(|column| {
            let oid = column.column_type.pg_type.oid();
            column.sequence == Some(id) || object_of(oid).or(table_of(oid)) == Some(id)
        });
        let mut texts =
            table.expressions().chain(table.expression_indexes.iter().map(|index| index.definition.as_str()));
        is_typed
            || method.is_some_and(|method| table.expression_indexes.iter().any(|index| index.method() == method))
            || table.family.of_type().and_then(object_of) == Some(id)
            || table.collation_ids().any(|collation_id| collation_id == id)
            || table.family.callable.named().contains(&id)
            || texts.any(|text| names.iter().any(|name| text.contains(name)))
    })
}
