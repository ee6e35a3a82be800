//! ALTER DOMAIN. A new constraint is validated against all table columns of the domain.

use std::sync::Arc;

use analyzer::{ddl::object::AlterDomain, define};
use catalog::{
    CatalogSnapshot, Object, Table,
    descriptor::CheckDescriptor,
    error::{SqlError, SqlResult, SqlState},
    name::quoted,
    table_locks::Mode,
};
use pg::{
    ObjectKind,
    catalog::{Catalog, Type},
    oids::is_user_defined,
};
use table::expression::Check;

use crate::{PendingDdl, constraint::validate, object, partition::DdlScope};

/// Returns the type that the statement names.
pub fn find<'a>(catalog: &'a CatalogSnapshot, alter: &AlterDomain) -> Option<&'a Object> {
    find_type(catalog, &alter.name)
}

/// Looks up a user-defined type by its schema, if given, and its name.
pub fn find_type<'a>(catalog: &'a CatalogSnapshot, type_name: &pg::TableName) -> Option<&'a Object> {
    let (schema, name) = type_name;
    let within = |schema: &str| catalog.named(ObjectKind::Type, catalog.searched().meant(schema), name);
    schema.as_deref().map_or_else(|| catalog.searched().schemas().find_map(within), within)
}

/// Returns the table and position of each column whose type is, or is built from, the type with this object id,
/// or the row type of the table with this id.
pub fn columns(catalog: &CatalogSnapshot, id: u32) -> impl Iterator<Item = (&Table, usize)> {
    let types = catalog::dependency::containing_types(catalog, id);
    let tables = types.into_iter().flat_map(|definer| catalog.tables_with_column_of(definer));
    let by_name = std::collections::BTreeMap::from_iter(tables.map(|table| ((&table.schema, &table.name), table)));
    by_name.into_values().flat_map(move |table| {
        let has_type = move |oid: u32| is_user_defined(oid) && catalog.parts_of_type(oid).contains(&id);
        table
            .visible()
            .filter(move |(_, column)| has_type(column.column_type.pg_type.oid()))
            .map(move |(at, _)| (table, at))
    })
}

/// Returns whether the column at position `at` has the domain `id` as its type, or a domain over it.
fn column_has_domain(catalog: &CatalogSnapshot, table: &Table, at: usize, id: u32) -> bool {
    let row = catalog.type_of(table.columns[at].column_type.pg_type.oid());
    let bases = std::iter::successors(row, |row| catalog.type_of(row.domain()?.base));
    bases.take_while(|row| row.domain().is_some()).any(|row| row.oid == id)
}

/// Returns the table locks of ALTER DOMAIN. Only the validation of a constraint blocks writers.
pub fn locks(alter: &AlterDomain, catalog: &CatalogSnapshot) -> Vec<(u32, Mode)> {
    let Some(domain) = find(catalog, alter).filter(|_| alter.validates) else { return Vec::new() };
    let checked = columns(catalog, domain.id).filter(|(table, at)| column_has_domain(catalog, table, *at, domain.id));
    checked.map(|(table, _)| (table.id, Mode::Share)).collect()
}

/// Runs ALTER DOMAIN, adding its changes to `pending`. Returns the notice for the client, if any.
pub async fn alter(scope: DdlScope<'_>, pending: &mut PendingDdl, alter: &AlterDomain) -> SqlResult<Option<SqlError>> {
    let before = Arc::clone(&pending.catalog);
    let notice = object::apply(scope.gateway, pending, &alter.parsed, 0, scope.session_snapshot).await?.pop();

    let Some(object) = find(&before, alter).filter(|_| alter.validates) else { return Ok(notice) };
    let old = before.definition_of(object.id)?;
    let new = pending.catalog.definition_of(object.id)?;
    let [Some(old), Some(new)] = [&old, &new].map(|definition| definition.first::<Type>()?.domain()) else {
        return Ok(notice);
    };

    let was_valid = |name: &str| old.constraints.iter().any(|other| other.name == name && other.is_validated);
    for constraint in
        new.constraints.iter().filter(|constraint| constraint.is_validated && !was_valid(&constraint.name))
    {
        for (table, at) in Vec::from_iter(columns(&before, object.id)) {
            let text = |check| define::condition_text(&before.shared(), new, check, &table.columns[at].name);
            let condition = constraint.check.as_ref().map(text).transpose()?;
            check_rows(scope, &before, table, at, object, condition).await?;
        }
    }
    Ok(notice)
}

/// Checks the values of a column against the condition of a constraint, or for NULL if there is none. Fails with 0A000
/// if the rows are those of another session's temporary table.
async fn check_rows(
    scope: DdlScope<'_>,
    catalog: &CatalogSnapshot,
    table: &Table,
    at: usize,
    domain: &Object,
    condition: Option<String>,
) -> SqlResult<()> {
    let column = &table.columns[at];
    let (condition, state, violation) = match condition {
        None => (format!("num_nulls({}) = 0", quoted(&column.name)), SqlState::NOT_NULL_VIOLATION, "null values"),
        Some(condition) => (condition, SqlState::CHECK_VIOLATION, "values that violate the new constraint"),
    };
    if !column_has_domain(catalog, table, at, domain.id) {
        let message =
            format!("cannot alter type \"{}\" because column \"{}.{}\" uses it", domain.name, table.name, column.name);
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    if table.family.partitioned_by.is_none() {
        catalog.check_not_other_temporary(table, "access")?;
    }

    let descriptor = CheckDescriptor::unnamed(condition);
    let check = Check::new(&catalog.saying(table, &descriptor.expr), &descriptor);
    validate::check(scope.gateway, scope.transaction, table, &check).await.map_err(|error| match error.sqlstate {
        SqlState::CHECK_VIOLATION => {
            SqlError::new(state, format!("column \"{}\" of table \"{}\" contains {violation}", column.name, table.name))
        }
        _ => error,
    })
}
