//! Resolves the names in DEFAULT and GENERATED expressions when they are defined.

use catalog::{
    ColumnDescriptor, ReferencedRoutines, TableDescriptor,
    error::{SqlError, SqlResult, SqlState},
};
use pg::binding::{columns_of, has_subquery};
use table::expression::Expression;

use crate::PendingDdl;

/// Resolves the names in a column's new DEFAULT or GENERATED expression, and rejects what PostgreSQL rejects there.
pub fn bind(pending: &PendingDdl, table: &mut TableDescriptor, at: usize) -> SqlResult<()> {
    let mut column = table.columns[at].clone();
    let refuse =
        |description: &str| Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, format!("cannot use {description}")));
    let kind = column.assignment();
    let text = match (&mut column.default, &mut column.generated) {
        (_, Some(text)) if has_subquery(text) => return refuse("subquery in column generation expression"),
        (Some(text), _) if has_subquery(text) => return refuse("subquery in DEFAULT expression"),
        (Some(text), _) if !columns_of(text).is_empty() => return refuse("column reference in DEFAULT expression"),
        (_, Some(text)) | (Some(text), _) if column.sequence.is_none() => text,
        _ => return Ok(()),
    };
    let is_copied = crate::expressions::is_copied(text);
    *text = pending.bind(table, kind, text)?;
    table.columns[at] = column;
    table.family.callable = ReferencedRoutines::of_table(table, &pending.catalog);
    let (column, callable) = (&table.columns[at], &table.family.callable);
    match (&column.default, &column.generated) {
        // A partition must be able to take the expression of a table from before casts were tested.
        (_, Some(text)) if is_copied => Expression::assigned(text, table, column).map(drop),
        (_, Some(text)) => generation(text, table, column).map(drop),
        // Validate the default by compiling it. If evaluating it needs a session, it is not validated until the end of
        // the statement.
        (Some(text), _) if !callable.needs_session(text) => Expression::default(text, column, callable).map(drop),
        _ => Ok(()),
    }
}

/// Compiles the expression of a generated column. Fails with 42P17 if it is volatile or if its cast to the column's
/// type is not immutable, and with 0A000 if a virtual column would depend on a user-defined object.
pub fn generation(text: &str, table: &TableDescriptor, column: &ColumnDescriptor) -> SqlResult<Expression> {
    if column.is_virtual {
        table::virtual_columns::analyze(table, column)?;
    }
    let computed = Expression::assigned(text, table, column)?;
    match computed.is_volatile() || computed.has_mutable_cast() || computed.has_mutable_json() {
        true => Err(SqlError::new(SqlState("42P17"), "generation expression is not immutable")),
        false => Ok(computed),
    }
}
