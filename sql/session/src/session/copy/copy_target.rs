//! The rules for the target of COPY FROM that concern views and the option FREEZE.

use std::sync::Arc;

use catalog::{
    CatalogSnapshot, ColumnDescriptor, Object, Table, TableDescriptor,
    error::{SqlError, SqlResult, SqlState, sql_error},
    types::{ColumnType, PgType},
};
use copy_format::CopyStatement;
use pg::catalog::{Relation, Trigger};

use crate::session::TransactionAccess;

/// Describes a view as a table without a key, so that COPY can parse rows for it. Nothing is stored under its id.
pub(crate) fn view_as_table(view: &Object, snapshot: &CatalogSnapshot) -> SqlResult<Table> {
    let mut columns = Vec::new();
    let definition = snapshot.definition_of(view.id)?;
    for (id, column) in (1..).zip(definition.all::<Relation>().flat_map(|relation| &relation.columns)) {
        let pg_type = PgType::from_oid(column.ty)
            .ok_or_else(|| SqlError::unsupported("COPY into a view's column of this type"))?;
        columns.push(ColumnDescriptor::new(id, column.name.clone(), ColumnType { pg_type, type_mod: column.typmod }));
    }

    let table = TableDescriptor::new(view.id, view.name.as_str(), columns, Vec::new());
    Ok(Arc::new(TableDescriptor { schema: view.schema.clone(), ..table }))
}

/// Returns the error of a COPY FROM into a view without a trigger (42809), or of a FREEZE that is not allowed
/// (0A000, 55000). Clients expect these errors after CopyInResponse.
pub(crate) fn copy_from_target_error(
    access: &mut TransactionAccess<'_>,
    table: &Table,
    copy: &CopyStatement,
    snapshot: &CatalogSnapshot,
) -> SqlResult<Option<SqlError>> {
    // An id that is not a table's belongs to a view.
    if snapshot.by_id(table.id).is_none() {
        let triggers = snapshot.shared().triggers(table.id);
        if !triggers.iter().any(|trigger| trigger.has(Trigger::INSTEAD | Trigger::INSERT)) {
            let error = sql_error!(WRONG_OBJECT_TYPE, "cannot copy to view \"{}\"", table.name);
            return Ok(Some(error.with_hint("To enable copying to a view, provide an INSTEAD OF INSERT trigger.")));
        }
    }

    if !copy.layout.freezes {
        return Ok(None);
    }
    if table.family.partitioned_by.is_some() {
        let message = "cannot perform COPY FREEZE on a partitioned table";
        return Ok(Some(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)));
    }

    // FREEZE needs storage that the transaction has created since its last savepoint.
    if access.get_or_begin_transaction()?.is_storage_new_in_subtransaction(table.storage_id) {
        return Ok(None);
    }

    let message =
        "cannot perform COPY FREEZE because the table was not created or truncated in the current subtransaction";
    Ok(Some(SqlError::new(SqlState("55000"), message)))
}
