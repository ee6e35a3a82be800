//! Rejects explicit values for GENERATED ALWAYS identity columns. Pure logic, without I/O.

use catalog::{
    Identity, TableDescriptor,
    error::{SqlResult, sql_error},
};
use sqlparser::ast::{Expr, Query, SetExpr};

use super::canonical::is_default;

/// Fails with 428C9 for an INSERT whose source has values for a column that is GENERATED ALWAYS.
pub fn check_source(query: &Query, table: &TableDescriptor, targets: &[usize]) -> SqlResult<()> {
    let is_generated_always = |at: &usize| table.columns[*at].identity == Some(Identity::Always);
    if !targets.iter().any(is_generated_always) {
        return Ok(());
    }

    // A row may have fewer values than there are target columns. The rest get their defaults.
    let has_value = |place: usize| match &*query.body {
        SetExpr::Values(values) => values.rows.iter().any(|row| row.get(place).is_some_and(|value| !is_default(value))),
        SetExpr::Select(select) => place < select.projection.len(),
        _ => true,
    };
    let offending = targets.iter().enumerate().find(|(place, at)| is_generated_always(at) && has_value(*place));
    let Some((_, at)) = offending else { return Ok(()) };

    let name = &table.columns[*at].name;
    Err(sql_error!(GENERATED_ALWAYS, "cannot insert a non-DEFAULT value into column \"{name}\"")
        .with_detail(format!("Column \"{name}\" is an identity column defined as GENERATED ALWAYS."))
        .with_hint("Use OVERRIDING SYSTEM VALUE to override."))
}

/// Fails with 428C9 for an UPDATE that assigns a value to a column that is GENERATED ALWAYS.
pub fn check_assigned(table: &TableDescriptor, at: usize, value: &Expr) -> SqlResult<()> {
    let column = &table.columns[at];
    if column.identity != Some(Identity::Always) || is_default(value) {
        return Ok(());
    }

    Err(sql_error!(GENERATED_ALWAYS, "column \"{}\" can only be updated to DEFAULT", column.name)
        .with_detail(format!("Column \"{}\" is an identity column defined as GENERATED ALWAYS.", column.name)))
}
