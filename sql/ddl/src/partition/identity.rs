//! Identity columns of partitioned tables (manual, 5.3). The column of each partition has the identity and the sequence
//! of the partitioned table, which alone owns that sequence.

use analyzer::ddl::{AlterAction, ColumnAction};
use catalog::{
    CatalogSnapshot, ColumnDescriptor, Table, TableDescriptor,
    error::{SqlError, SqlResult, SqlState, sql_error},
};

use super::partition_index::current_table;
use crate::PendingDdl;

/// Returns the id of the table that owns the sequence of an identity column.
fn sequence_owner(catalog: &CatalogSnapshot, column: &ColumnDescriptor) -> Option<u32> {
    Some(catalog.sequence(column.identity.and(column.sequence)?)?.owner?.table)
}

/// Returns the column whose identity a subcommand adds, changes or drops.
pub(crate) fn changed_column(action: &AlterAction) -> Option<&str> {
    use ColumnAction::{AddIdentity, DropIdentity, SetIdentity};
    match action {
        AlterAction::AlterColumn(name, AddIdentity(_) | SetIdentity(_) | DropIdentity { .. }) => Some(name),
        AlterAction::AddColumn { column, .. }
            if matches!(column.value, Some(analyzer::ddl::ColumnValue::Identity(_))) =>
        {
            Some(&column.name)
        }
        _ => None,
    }
}

/// Fails with 42P16 if a subcommand would make the identity of a partitioned table and of a partition differ.
pub(crate) fn check_alterable(table: &Table, action: &AlterAction, only: bool) -> SqlResult<()> {
    if changed_column(action).and_then(|name| table.position(name)).is_none() {
        return Ok(());
    }

    let change = match action {
        AlterAction::AlterColumn(_, ColumnAction::SetIdentity(_)) => "change identity column",
        AlterAction::AlterColumn(_, ColumnAction::DropIdentity { .. }) => "drop identity from a column",
        _ => "add identity to a column",
    };
    let refusal = |subject: &str| sql_error!(INVALID_TABLE_DEFINITION, "cannot {change} of {subject}");
    match &table.family {
        family if family.partition.is_some() => Err(refusal("a partition")),
        family if family.partitioned_by.is_some() && only => {
            Err(refusal("only the partitioned table").with_hint("Do not specify the ONLY keyword."))
        }
        _ => Ok(()),
    }
}

/// Fails with 55000 if a table that is to become a partition has an identity column.
pub(crate) fn check_attachable(table: &TableDescriptor) -> SqlResult<()> {
    let Some(column) = table.columns.iter().find(|column| column.identity.is_some()) else { return Ok(()) };
    let message = format!("table \"{}\" being attached contains an identity column \"{}\"", table.name, column.name);
    Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_detail("The new partition may not contain an identity column."))
}

/// Gives the table `first` and its partitions the identity columns of `parent`. Fails with 0A000 if such a column has
/// its own default.
pub(crate) fn inherit(pending: &mut PendingDdl, parent: &Table, first: u32) -> SqlResult<()> {
    for column in parent.columns.iter().filter(|column| column.identity.is_some()) {
        check_no_own_default(&pending.catalog, column, first)?;
        copy(pending, column, first)?;
    }
    Ok(())
}

/// Fails with 0A000 if the identity of `column` would replace a default of the table `first` or of its partitions.
fn check_no_own_default(catalog: &CatalogSnapshot, column: &ColumnDescriptor, first: u32) -> SqlResult<()> {
    for member in catalog.descendants(first) {
        let member_column = &member.columns[member.place_of(&column.name)?];
        if member_column.sequence.is_none()
            && member_column.default.is_some()
            && member_column.default != column.default
        {
            return Err(SqlError::unsupported("a partition with a default for an identity column of its table")
                .with_hint("Drop the partition's default."));
        }
    }
    Ok(())
}

/// Passes on to the partitions of a table what a subcommand has done to the identity of the column `name`.
pub(crate) fn follow(pending: &mut PendingDdl, table: u32, name: &str) -> SqlResult<()> {
    let table = current_table(pending, table)?;
    let column = &table.columns[table.place_of(name)?];
    table.family.children.iter().try_for_each(|child| copy(pending, column, *child))
}

/// Copies the identity of `column`, or the lack of one, to the table `first` and its partitions.
fn copy(pending: &mut PendingDdl, column: &ColumnDescriptor, first: u32) -> SqlResult<()> {
    let catalog = std::sync::Arc::clone(&pending.catalog);
    for member in catalog.descendants(first) {
        let at = member.place_of(&column.name)?;
        let member_column = &member.columns[at];
        if sequence_owner(&catalog, member_column) != Some(member.id)
            && member_column.identity.or(column.identity).is_some()
        {
            pending.update(member, |new| {
                let member_column = &mut new.columns[at];
                member_column.identity = column.identity;
                member_column.sequence = column.sequence;
                member_column.default = None;
            });
        }
    }
    Ok(())
}

/// Takes the inherited identity from the columns of a detached table and of its partitions.
pub(crate) fn leave(pending: &mut PendingDdl, id: u32) -> SqlResult<()> {
    let table = current_table(pending, id)?;
    for column in &table.columns {
        if sequence_owner(&pending.catalog, column).is_some_and(|owner| owner != id) {
            copy(pending, &ColumnDescriptor { identity: None, sequence: None, ..column.clone() }, id)?;
        }
    }
    Ok(())
}
