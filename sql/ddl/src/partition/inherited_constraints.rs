//! Checks that a table has its parent's constraints before it becomes a partition or an inheritance child, like
//! PostgreSQL's `MergeConstraintsIntoExisting`.
//!
//! A write checks only the constraints of the table that stores the row, so those must imply the parent's constraints.

use analyzer::ddl::{CheckClause, ColumnDefinition, Constraint};
use catalog::{
    CatalogSnapshot, ColumnDescriptor, Table, TableDescriptor,
    binding::Clause,
    descriptor::CheckDescriptor,
    error::{SqlError, SqlResult, SqlState, sql_error},
};
use pg::binding::TextKind;

use crate::{PendingDdl, constraint::duplicate_constraint_error};

/// Returns the error for a column that is virtual while its parent's is stored, or the reverse.
pub(super) fn generation_kind_error(state: SqlState, column: &str, is_parent_virtual: bool) -> SqlError {
    let (parent, child) = if is_parent_virtual { ("VIRTUAL", "STORED") } else { ("STORED", "VIRTUAL") };
    SqlError::new(state, format!("column \"{column}\" inherits from generated column of different kind"))
        .with_detail(format!("Parent column is {parent}, child column is {child}."))
}

/// Fails with 42804 unless a child's column is generated in the same way as its parent's. The expressions may differ.
pub fn check_generation(child: &ColumnDescriptor, parent: &ColumnDescriptor) -> SqlResult<()> {
    let problem = match (child.generated.is_some(), parent.generated.is_some()) {
        (false, true) => "in child table must be a generated column",
        (true, false) => "in child table must not be a generated column",
        _ if child.is_virtual != parent.is_virtual => {
            return Err(generation_kind_error(SqlState::DATATYPE_MISMATCH, &child.name, parent.is_virtual));
        }
        _ => return Ok(()),
    };
    Err(sql_error!(DATATYPE_MISMATCH, "column \"{}\" {problem}", child.name))
}

/// Checks that `child` has the CHECK constraints of `parent`. Fails with 42804 if one is
/// missing or differs. Fails with 42P17 if the child's constraint is NO INHERIT, or is NOT VALID unlike the parent's.
pub fn check(catalog: &CatalogSnapshot, child: &TableDescriptor, parent: &TableDescriptor) -> SqlResult<()> {
    let mismatch = |message: String| Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message));
    let differs = |child_column: &str, inherited: &str| differ(catalog, (child, child_column), (parent, inherited));

    for inherited in parent.checks.iter().filter(|check| !check.no_inherit) {
        let name = &inherited.name;
        let table = &child.name;
        let Some(child_check) = child.checks.iter().find(|candidate| candidate.name == *name) else {
            return mismatch(format!("child table is missing constraint \"{name}\""));
        };
        if differs(&child_check.expr, &inherited.expr)? {
            return mismatch(format!(
                "child table \"{table}\" has different definition for check constraint \"{name}\""
            ));
        }
        check_attributes(child_check, inherited, &format!("child table \"{table}\""))?;
    }
    Ok(())
}

/// Checks that a new CHECK constraint of `parent` can be merged with the constraint of the same name in `child`. Fails
/// with 42710 or 42P17 if it cannot.
pub fn check_added(
    catalog: &CatalogSnapshot,
    child: &TableDescriptor,
    before: &TableDescriptor,
    parent: &TableDescriptor,
) -> SqlResult<()> {
    let is_new = |check: &&CheckDescriptor| !check.no_inherit && before.checks.iter().all(|old| old.id != check.id);
    for inherited in parent.checks.iter().filter(is_new) {
        let Some(child_check) = child.checks.iter().find(|candidate| candidate.name == inherited.name) else {
            continue;
        };
        if differ(catalog, (child, &child_check.expr), (parent, &inherited.expr))? {
            return Err(duplicate_constraint_error(child, &child_check.name));
        }
        check_attributes(child_check, inherited, &format!("relation \"{}\"", child.name))?;
    }
    Ok(())
}

/// Checks the CHECK clauses of the new `table` against its `parents`. Fails with 42710 if a clause has the same name as
/// an inherited constraint but a different expression.
pub fn check_declared(
    pending: &PendingDdl,
    table: &TableDescriptor,
    parents: &[Table],
    clauses: &[Constraint],
) -> SqlResult<()> {
    for clause in clauses {
        let Constraint::Check(CheckClause { name: Some(name), expr, no_inherit, enforced, at }) = clause else {
            continue;
        };
        for parent in parents {
            let Some(inherited) = parent.checks.iter().find(|check| check.name == *name && !check.no_inherit) else {
                continue;
            };

            let bound_expr = pending.bind(table, Clause { at: *at, ..Clause::new(analyzer::Place::Check) }, expr)?;
            if differ(&pending.catalog, (table, &bound_expr), (parent, &inherited.expr))? {
                return Err(duplicate_constraint_error(table, name));
            }
            if *no_inherit || (inherited.enforced && !enforced) {
                let kind = if *no_inherit { "inherited" } else { "NOT ENFORCED" };
                let message =
                    format!("constraint \"{name}\" conflicts with {kind} constraint on relation \"{}\"", table.name);
                return Err(SqlError::new(SqlState("42P17"), message));
            }
        }
    }
    Ok(())
}

/// Checks that the parents of a new table do not conflict. Fails with 42710 if two have different CHECK constraints of
/// the same name. Fails with 42611 if two give a column different defaults or generation expressions, unless the
/// table's `columns` definition of that column overrides them.
pub fn check_between_parents(
    catalog: &CatalogSnapshot,
    parents: &[Table],
    columns: &[ColumnDefinition],
) -> SqlResult<()> {
    let pairs =
        || parents.iter().enumerate().flat_map(|(at, later)| parents[..at].iter().map(move |earlier| (earlier, later)));
    for (earlier, later) in pairs() {
        for check in later.checks.iter().filter(|check| !check.no_inherit) {
            let name = &check.name;
            if let Some(earlier_check) =
                earlier.checks.iter().find(|candidate| candidate.name == *name && !candidate.no_inherit)
                && differ(catalog, (earlier, &earlier_check.expr), (later, &check.expr))?
            {
                let message =
                    format!("check constraint name \"{name}\" appears multiple times but with different expressions");
                return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
            }
        }
    }

    for (earlier, later) in pairs() {
        for (_, column) in later.visible() {
            let name = &column.name;
            let Some(earlier_column) = earlier.position(name).map(|at| &earlier.columns[at]) else { continue };
            let is_overridden = columns.iter().any(|candidate| candidate.name == *name && candidate.value.is_some());
            if !is_overridden && defaults_conflict(catalog, earlier, earlier_column, later, column)? {
                let conflict = |description: &str| {
                    SqlError::new(SqlState("42611"), format!("column \"{name}\" inherits conflicting {description}"))
                };
                let (values, value) = match column.generated {
                    Some(_) => ("generation expressions", "generation expression"),
                    None => ("default values", "default"),
                };
                return Err(
                    conflict(values).with_hint(format!("To resolve the conflict, specify a {value} explicitly."))
                );
            }
        }
    }
    Ok(())
}

/// Returns whether both columns have a default or a generation expression, and these differ.
fn defaults_conflict(
    catalog: &CatalogSnapshot,
    table: &TableDescriptor,
    column: &ColumnDescriptor,
    other_table: &TableDescriptor,
    other: &ColumnDescriptor,
) -> SqlResult<bool> {
    match [column, other].map(|column| column.generated.as_deref().or(column.default.as_deref())) {
        [Some(_), Some(_)] if column.sequence.or(other.sequence).is_some() => Ok(column.sequence != other.sequence),
        [Some(text), Some(other_text)] => {
            let kind = column.assignment();
            let session = pg::SessionSnapshot::without_path();
            Ok(catalog.bind(table, (kind, text), &session)?
                != catalog.bind(other_table, (kind, other_text), &session)?)
        }
        _ => Ok(false),
    }
}

/// Whether two expressions, each over its own table, differ by more than their spelling.
pub fn differ(
    catalog: &CatalogSnapshot,
    one: (&TableDescriptor, &str),
    other: (&TableDescriptor, &str),
) -> SqlResult<bool> {
    let session = pg::SessionSnapshot::without_path();
    let deparse = |(table, text): (&TableDescriptor, &str)| catalog.bind(table, (TextKind::Expression, text), &session);
    Ok(one.1 != other.1 && deparse(one)? != deparse(other)?)
}

fn check_attributes(check: &CheckDescriptor, inherited: &CheckDescriptor, child: &str) -> SqlResult<()> {
    let conflicts = [
        (check.no_inherit, "non-inherited"),
        (!check.enforced && inherited.enforced, "NOT ENFORCED"),
        (check.not_valid && !inherited.not_valid, "NOT VALID"),
    ];
    if let Some((_, kind)) = conflicts.into_iter().find(|(applies, _)| *applies) {
        let message = format!("constraint \"{}\" conflicts with {kind} constraint on {child}", check.name);
        return Err(SqlError::new(SqlState("42P17"), message));
    }
    Ok(())
}
