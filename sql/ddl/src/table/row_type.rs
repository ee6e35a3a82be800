//! Columns whose type is, or contains, the row type of a table.
//!
//! Their values are stored with one field for each column of that table. So ADD COLUMN and DROP COLUMN rewrite them
//! ([`crate::object::stored_type`]). As in PostgreSQL, a change that would compute new values for them is refused.

use catalog::{
    CatalogSnapshot, Table, TableDescriptor,
    error::{SqlError, SqlResult, SqlState},
    relationships::OnCommit,
    types::{ColumnType, PgType},
    user_types,
};
use pg::ObjectKind;

use crate::{PendingDdl, object::domain};

/// If `oid` is a table's row type or its array, makes it known to the session and returns it. Fails with 0A000 if the
/// type contains the row type of a view.
pub(crate) fn load(oid: u32, catalog: &CatalogSnapshot) -> SqlResult<Option<PgType>> {
    let is_view = |id: &u32| catalog.object(*id).is_some_and(|object| object.kind == ObjectKind::View);
    for part in catalog.parts_of_type(oid) {
        if catalog.object(part).is_some_and(|object| object.objects.iter().any(is_view)) {
            return Err(SqlError::unsupported("a column whose type contains the row type of a view"));
        }
    }

    if catalog.table_of_type(oid).is_none() {
        return Ok(None);
    }
    user_types::learn(catalog);
    Ok(Some(PgType::Other(oid)))
}

/// Fails with 42P16 if a column of this type would make the table's row type contain itself.
pub(crate) fn check_not_recursive(table: &Table, column_type: ColumnType, catalog: &CatalogSnapshot) -> SqlResult<()> {
    if !catalog.parts_of_type(column_type.pg_type.oid()).contains(&table.id) {
        return Ok(());
    }
    let message = format!("composite type {} cannot be made a member of itself", pg::quoted(&table.name));
    Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message))
}

/// Fails with 0A000 if some column has the table's row type.
pub(crate) fn check_unused(table: &TableDescriptor, catalog: &CatalogSnapshot) -> SqlResult<()> {
    let Some((user, at)) = domain::columns(catalog, table.id).next() else { return Ok(()) };
    let column = format!("{}.{}", user.name, user.columns[at].name);
    let message = format!("cannot alter table \"{}\" because column \"{column}\" uses its row type", table.name);
    Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message))
}

/// Requires the types that the statement has given to columns, and all that they are built from. After a concurrent
/// change of one, the values that this transaction stores would have the old fields.
///
/// Fails with 0A000 if the column would outlive a temporary table whose row type it has, and for an index
/// expression of a row type that no column of its table has.
pub fn settle(before: &CatalogSnapshot, pending: &mut PendingDdl) -> SqlResult<()> {
    let mut parts = Vec::new();
    for table in pending.tables_since(before) {
        let mut keys = table.expression_indexes.iter().flat_map(|index| &index.keys);
        // Only the tables with such columns are rewritten when a row type changes.
        let is_unfollowed = |oid: u32| {
            let of_columns = |id: u32| domain::columns(&pending.catalog, id).any(|(user, _)| user.id == table.id);
            pending
                .catalog
                .parts_of_type(oid)
                .into_iter()
                .any(|id| pending.catalog.by_id(id).is_some() && !of_columns(id))
        };
        if keys.any(|key| is_unfollowed(key.column_type.pg_type.oid())) {
            return Err(SqlError::unsupported("an index expression of a row type that no column of the table has"));
        }

        let old = before.by_id(table.id).map_or(&[][..], |old| &old.columns[..]);
        let types = table.columns.iter().map(|column| column.column_type);
        let added = types.filter(|new| old.iter().all(|old| old.column_type != *new));
        for id in added.flat_map(|new| pending.catalog.parts_of_type(new.pg_type.oid())) {
            let is_short_lived = |part: &Table| {
                part.is_temporary() && (!table.is_temporary() || part.family.on_commit == OnCommit::Drop)
            };
            if pending.catalog.by_id(id).is_some_and(is_short_lived) {
                return Err(SqlError::unsupported("a column that outlives the temporary table whose row type it has"));
            }
            parts.push(id);
        }
    }

    pending.require(parts);
    Ok(())
}
