//! Creates CHECK constraints: resolves the names in their conditions, and chooses the constraints' names.

use catalog::{
    TableDescriptor,
    descriptor::CheckDescriptor,
    error::{SqlError, SqlResult, SqlState},
};
use pg::{
    binding::{TextKind, columns_of, has_subquery},
    ddl::CheckClause,
};
use table::expression::Expression;

use crate::PendingDdl;

/// Builds the descriptor of a new CHECK constraint. `taken_names` are the names of the table's other constraints.
pub fn described(
    pending: &PendingDdl,
    table: &TableDescriptor,
    clause: CheckClause,
    id: u32,
    taken_names: &[String],
) -> SqlResult<CheckDescriptor> {
    if has_subquery(&clause.expr) {
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, "cannot use subquery in check constraint"));
    }
    let (catalog, expr) = (&pending.catalog, pending.bind(table, TextKind::Expression, &clause.expr)?);
    let columns = columns_of(&expr);
    if let Some(name) = columns.iter().find(|name| table.position(name).is_none() && *name != "tableoid") {
        let message = format!("system column \"{name}\" reference in check constraint is invalid");
        return Err(match crate::table::column::is_system(name) {
            true => SqlError::new(SqlState("42P10"), message),
            false => SqlError::unsupported("a whole row in a check constraint"),
        });
    }
    Expression::check(&expr, &catalog.saying(table, &expr))?;
    let name = match clause.name {
        Some(name) if taken_names.contains(&name) || table.not_null_named(&name).is_some() => {
            return Err(super::duplicate_constraint_error(table, &name));
        }
        Some(name) => name,
        None => {
            let mut one = columns.iter();
            let column = one.next().filter(|_| one.next().is_none()).map_or("", String::as_str);
            catalog.free_name(&table.schema, [&table.name, column], "check", taken_names)
        }
    };
    Ok(CheckDescriptor {
        id,
        name,
        expr,
        not_valid: !clause.enforced,
        no_inherit: clause.no_inherit,
        enforced: clause.enforced,
    })
}
