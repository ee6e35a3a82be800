//! Creates CHECK constraints: resolves the names in their conditions, and chooses the constraints' names.

use analyzer::{Place, ddl::CheckClause};
use catalog::{
    TableDescriptor,
    binding::Clause,
    descriptor::CheckDescriptor,
    error::{SqlError, SqlResult},
};
use pg::binding::columns_of;

use crate::{PendingDdl, expressions::TableBinder};

/// Like [`described`], for the checks of a new table. Their ids count up from `first_id`.
pub(crate) fn all_described(
    pending: &PendingDdl,
    table: &TableDescriptor,
    clauses: Vec<CheckClause>,
    first_id: u32,
    taken_names: &[String],
) -> SqlResult<Vec<CheckDescriptor>> {
    let mut taken_names = taken_names.to_vec();
    let mut binder = None;
    let mut checks = Vec::new();
    for (id, clause) in (first_id..).zip(clauses) {
        let binder = binder.get_or_insert_with(|| pending.binder(table));
        let check = described(pending, binder, table, clause, id, &taken_names)?;
        taken_names.push(check.name.clone());
        checks.push(check);
    }
    Ok(checks)
}

/// Builds the descriptor of a new CHECK constraint. `taken_names` are the names of the table's other constraints.
pub(crate) fn described(
    pending: &PendingDdl,
    binder: &TableBinder,
    table: &TableDescriptor,
    clause: CheckClause,
    id: u32,
    taken_names: &[String],
) -> SqlResult<CheckDescriptor> {
    let condition = Clause { at: clause.at, ..Clause::new(Place::Check) };
    let catalog = &pending.catalog;
    let expr = binder.bind(condition, &clause.expr)?;
    let columns = columns_of(&expr);
    if columns.iter().any(|name| table.position(name).is_none() && name != "tableoid") {
        return Err(SqlError::unsupported("a whole row in a check constraint"));
    }

    let name = match clause.name {
        Some(name) if taken_names.contains(&name) || table.not_null_named(&name).is_some() => {
            return Err(super::duplicate_constraint_error(table, &name));
        }
        Some(name) => name,
        None => {
            let mut names = columns.iter();
            let column = names.next().filter(|_| names.next().is_none()).map_or("", String::as_str);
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
