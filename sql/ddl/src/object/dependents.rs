//! Keeps the definitions that refer to a table valid when the table changes.

use std::sync::Arc;

use catalog::{
    CatalogSnapshot, Table,
    error::{SqlResult, sql_error},
};
use pg::ObjectKind;
use table::write::expression_indexes;

use crate::{PendingDdl, expressions::Dependents};

/// Checks the tables that a DDL statement has changed, so that later statements can use them.
pub fn check_changed(before: &CatalogSnapshot, pending: &PendingDdl) -> SqlResult<()> {
    let catalog = &pending.catalog;
    pending.tables_since(before).try_for_each(|table| crate::table::collation::check(catalog, table))?;
    pending.tables_since(before).try_for_each(|table| crate::table::ttl::check(catalog, table))?;
    pending.tables_since(before).try_for_each(|table| check_type_name(before, catalog, table))?;
    let is_other =
        |new: &&Table| before.by_id(new.id).is_none_or(|old| (&old.name, &old.columns) != (&new.name, &new.columns));
    let mut changed = pending.tables_since(before).filter(is_other);
    changed.try_for_each(|table| expression_indexes::of(table).iter().try_for_each(|index| index.check()))
}

/// Fails with 42710 if a table has got the name of a type, which its row type would share.
fn check_type_name(before: &CatalogSnapshot, catalog: &CatalogSnapshot, table: &Table) -> SqlResult<()> {
    let name = &table.name;
    let old = before.by_id(table.id);
    if old.is_some_and(|old| (&old.schema, &old.name) == (&table.schema, name))
        || catalog.named(ObjectKind::Type, &table.schema, name).is_none()
    {
        return Ok(());
    }

    let error = |place: &str| sql_error!(DUPLICATE_OBJECT, "type \"{name}\" already exists{place}");
    Err(match old {
        Some(old) if old.schema != table.schema => error(&format!(" in schema \"{}\"", table.schema)),
        Some(_) => error(""),
        None => error("").with_hint(analyzer::table::ROW_TYPE_HINT),
    })
}

/// After a table or one of its keys was renamed or its columns changed, updates the definitions that refer to it: its own
/// expressions and its dependent objects. `SELECT *` in a view still means only the columns that existed before.
pub fn follow(pending: &mut PendingDdl, before: &Table) -> SqlResult<()> {
    let Some(now) = pending.catalog.by_id(before.id).cloned() else { return Ok(()) };
    let columns = |table: &Table| Vec::from_iter(table.visible().map(|(_, column)| column.name.clone()));
    let keeps_names = before.relation_names().all(|old| now.relation_names().any(|new| new == old));
    if (&now.schema, &now.name) == (&before.schema, &before.name) && columns(&now) == columns(before) && keeps_names {
        return Ok(());
    }

    // A new column leaves the expressions of tables as they are.
    let mut dependents = Dependents::objects_of(&pending.catalog, [before.id]);
    let has_new_column = now.columns.len() > before.columns.len();
    if has_new_column && dependents.objects.is_empty() {
        return Ok(());
    }

    let mut earlier = CatalogSnapshot::clone(&pending.catalog);
    earlier.put(Arc::clone(before));
    if !has_new_column {
        dependents = Dependents::of(&earlier, [before.id]);
        dependents.tables.extend(before.expressions().next().map(|_| before.id));
    }
    dependents.follow(pending, &earlier)
}
