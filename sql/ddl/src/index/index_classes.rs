//! Checks the operator classes of the keys of new indexes, and of those whose type has changed.

use analyzer::ddl::{CreateIndex, IndexKey};
use catalog::{
    CatalogSnapshot, TableDescriptor,
    binding::Clause,
    error::{SqlError, SqlResult, unless_invalid},
    indexes,
    indexes::operator_class::KeyClass,
};
use table::expression::Expression;

use super::expression_index;
use crate::PendingDdl;

/// Returns `create` with its operator classes in their stored form: none for a default class without options, and the
/// qualified name for that of an extension. Fails as [`CatalogSnapshot::class_of_key`] does.
pub(crate) fn resolve_operator_classes(
    pending: &PendingDdl,
    table: &TableDescriptor,
    create: &CreateIndex,
) -> SqlResult<CreateIndex> {
    let catalog = &pending.catalog;
    let mut resolved = create.clone();
    let method = expression_index::access_method(catalog, create)?;
    if method != "btree" {
        crate::table::hint::check_method(create)?;
    }

    for key in &mut resolved.keys {
        if key.column().is_none() && pg::binding::is_untyped_literal(&key.expr.text) {
            catalog.class_of_key(&method, pg::oid::UNKNOWN, key.class.as_ref())?;
        }

        let column_type = match key.column() {
            Some(name) => table.position(name).map(|at| table.columns[at].column_type),
            // An invalid expression is reported later, when the index is described.
            None => {
                let bound = pending.bind(table, Clause::new(analyzer::Place::IndexExpression), &key.expr.text);
                let described = bound.and_then(|text| Expression::described(&text, table, catalog));
                unless_invalid(described)?.map(|(column_type, _)| column_type)
            }
        };
        let Some(type_oid) =
            column_type.map(|column_type| column_type.pg_type.oid()).filter(|type_oid| *type_oid != pg::oid::RECORD)
        else {
            continue;
        };

        let key_class = catalog.class_of_key(&method, type_oid, key.class.as_ref())?;
        check_equality(create.unique, key_class, type_oid)?;
        set_key_class(key, key_class);
    }
    Ok(resolved)
}

/// Writes the class of a key in its stored form.
pub(crate) fn set_key_class(key: &mut IndexKey, key_class: KeyClass<'_>) {
    key.class = (!key_class.is_default || !key.class_parameters.is_empty()).then(|| key_class.stored_name());
}

/// Fails with 0A000 for a unique index whose class has another equality than the key's type `type_oid`.
pub(crate) fn check_equality(is_unique: bool, found: KeyClass<'_>, type_oid: u32) -> SqlResult<()> {
    if is_unique && found.class.changes_equality(type_oid) {
        Err(SqlError::unsupported(format!("uniqueness by the equality of operator class {}", found.class.name)))
    } else {
        Ok(())
    }
}

/// Checks the classes of a table's index keys after its column at position `at` has got another type. Fails with 42804
/// if a class does not accept the new type, and with 42704 if that has no default class.
pub(crate) fn recheck_after_type_change(
    catalog: &CatalogSnapshot,
    table: &TableDescriptor,
    at: usize,
) -> SqlResult<()> {
    for index in indexes::of(table) {
        let method = index.on_expressions.map_or("btree", |expression_index| expression_index.method());
        for (place, column) in index.columns.iter().enumerate() {
            let computed = index.on_expressions.and_then(|expression_index| expression_index.keys.get(place));
            let is_affected = column.number == table.columns[at].id
                || computed.is_some_and(|key| pg::binding::columns_of(&key.expr).contains(&table.columns[at].name));
            if is_affected && let Some(key) = &column.key {
                let type_oid = column.column_type.pg_type.oid();
                let key_class = catalog.class_of_stored_key(method, type_oid, key.class.as_ref())?;
                check_equality(index.unique, key_class, type_oid)?;
            }
        }
    }
    Ok(())
}
