//! What a table must enforce by itself before it becomes a partition or an inheritance child (PostgreSQL's `MergeConstraintsIntoExisting`).
//!
//! Writes check only the constraints of the table that stores the row. So these must imply the parent's constraints.

use catalog::{
    CatalogSnapshot, Table, TableDescriptor,
    descriptor::CheckDescriptor,
    error::{SqlError, SqlResult, SqlState},
    names,
};
use pg::{
    binding::TextKind,
    ddl::{CheckClause, Constraint},
};

use super::Pending;

/// 42804 for a CHECK constraint or a generation expression of `parent` that `child` lacks or defines otherwise.
/// 42P17 for a constraint of `child` that is NO INHERIT, or NOT VALID where the parent's is valid.
pub fn check(catalog: &CatalogSnapshot, child: &TableDescriptor, parent: &TableDescriptor) -> SqlResult<()> {
    let mismatch = |message: String| Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message));
    let differs = |own: &str, inherited: &str| differ(catalog, (child, own), (parent, inherited));
    for column in &parent.columns {
        let own = child.position(&column.name).and_then(|at| child.columns[at].generated.as_ref());
        if let Some((own, inherited)) = own.zip(column.generated.as_ref())
            && differs(own, inherited)?
        {
            return mismatch(format!(
                "column \"{}\" in child table has a conflicting generation expression",
                column.name
            ));
        }
    }
    for inherited in parent.checks.iter().filter(|check| !check.no_inherit) {
        let (name, table) = (&inherited.name, &child.name);
        let Some(own) = child.checks.iter().find(|own| own.name == *name) else {
            return mismatch(format!("child table is missing constraint \"{name}\""));
        };
        if differs(&own.expr, &inherited.expr)? {
            return mismatch(format!(
                "child table \"{table}\" has different definition for check constraint \"{name}\""
            ));
        }
        check_attributes(own, inherited, &format!("child table \"{table}\""))?;
    }
    Ok(())
}

/// The same for a CHECK constraint that `parent` has just got, where `child` has one of that name. 42710 and 42P17.
pub fn check_added(
    catalog: &CatalogSnapshot,
    child: &TableDescriptor,
    (before, parent): (&TableDescriptor, &TableDescriptor),
) -> SqlResult<()> {
    let is_new = |check: &&CheckDescriptor| !check.no_inherit && before.checks.iter().all(|old| old.id != check.id);
    for inherited in parent.checks.iter().filter(is_new) {
        let Some(own) = child.checks.iter().find(|own| own.name == inherited.name) else { continue };
        if differ(catalog, (child, &own.expr), (parent, &inherited.expr))? {
            return Err(duplicate(child, &own.name));
        }
        check_attributes(own, inherited, &format!("relation \"{}\"", child.name))?;
    }
    Ok(())
}

/// 42710 for a CHECK clause of the new `table` that has the name of a different constraint of one of its `parents`.
pub fn check_declared(
    pending: &Pending,
    table: &TableDescriptor,
    parents: &[Table],
    clauses: &[Constraint],
) -> SqlResult<()> {
    for clause in clauses {
        let Constraint::Check(CheckClause { name: Some(name), expr, .. }) = clause else { continue };
        for parent in parents {
            let Some(inherited) = parent.checks.iter().find(|check| check.name == *name && !check.no_inherit) else {
                continue;
            };
            let own = pending.bind(table, TextKind::Expression, expr)?;
            if differ(&pending.catalog, (table, &own), (parent, &inherited.expr))? {
                return Err(duplicate(table, name));
            }
        }
    }
    Ok(())
}

/// Whether two expressions, each over its own table, differ by more than their spelling.
fn differ(
    catalog: &CatalogSnapshot,
    one: (&TableDescriptor, &str),
    other: (&TableDescriptor, &str),
) -> SqlResult<bool> {
    let deparse = |(table, text): (&TableDescriptor, &str)| -> SqlResult<String> {
        Ok(names::of_table(table, catalog)?.shown_value(table.id, text, &[])?.plain)
    };
    Ok(one.1 != other.1 && deparse(one)? != deparse(other)?)
}

fn duplicate(table: &TableDescriptor, name: &str) -> SqlError {
    let message = format!("constraint \"{name}\" for relation \"{}\" already exists", table.name);
    SqlError::new(SqlState::DUPLICATE_OBJECT, message)
}

fn check_attributes(own: &CheckDescriptor, inherited: &CheckDescriptor, child: &str) -> SqlResult<()> {
    if own.no_inherit || (own.not_valid && !inherited.not_valid) {
        let kind = if own.no_inherit { "non-inherited" } else { "NOT VALID" };
        let message = format!("constraint \"{}\" conflicts with {kind} constraint on {child}", own.name);
        return Err(SqlError::new(SqlState("42P17"), message));
    }
    Ok(())
}
