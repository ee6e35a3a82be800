//! Tells how the change of a table between two snapshots affects running transactions. Pure logic, without I/O.

use super::CatalogSnapshot;
use crate::{
    descriptor::{TableDescriptor, foreign_key::ForeignKeyDescriptor},
    table_locks::{Mode, Modes},
};

impl CatalogSnapshot {
    /// Returns how the table with this id has changed since `older`, if that may affect a running transaction.
    pub(crate) fn change_since(&self, older: &CatalogSnapshot, id: u32) -> Option<Change> {
        let old = older.by_id(id)?;
        let Some(new) = self.by_id(id) else { return Some(Change::Rows) };
        Some(Change::between(old, new)).filter(|change| old.version != new.version && *change != Change::Nothing)
    }
}

/// How a change of a table's descriptor affects the transactions that still use the old descriptor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Change {
    /// The schema change affects no running transaction. For example, an index that writers already maintained became
    /// readable, or a constraint was validated.
    Nothing,
    /// The schema change affects only writers: it adds indexes or constraints, which a writer with the old descriptor
    /// would not maintain or check.
    Writes,
    /// The schema change affects both readers and writers: the table's key range, columns or primary key changed, or a
    /// readable index was dropped.
    Rows,
}

impl Change {
    pub(super) fn between(old: &TableDescriptor, new: &TableDescriptor) -> Self {
        let same_place = old.storage_id == new.storage_id && old.family.has_same_rows(&new.family);
        let same_rows = same_place && has_same_columns(old, new) && old.key == new.key;
        if !same_rows || old.has_index_beyond(new) {
            return Change::Rows;
        }

        // Look for a readable index that the old descriptor lacks entirely. Indexes that are still being built or
        // dropped are ignored, because the DDL on them waits for older transactions to end.
        let indexes_kept = new
            .stored_indexes()
            .all(|(id, public)| !public || old.stored_indexes().any(|(index_id, _)| index_id == id));
        let keys = |table: &TableDescriptor| {
            let validated = |key: &ForeignKeyDescriptor| ForeignKeyDescriptor { validated: true, ..key.clone() };
            table.foreign_keys.iter().map(validated).collect::<Vec<_>>()
        };
        let is_unchanged = indexes_kept
            && old.checks.iter().map(|check| &check.expr).eq(new.checks.iter().map(|check| &check.expr))
            && new.not_valid_not_nulls().iter().all(|at| old.rejects_null(&old.columns[*at]))
            && old.family.referrers == new.family.referrers;
        if is_unchanged && keys(old) == keys(new) { Change::Nothing } else { Change::Writes }
    }

    /// Returns true if this schema change makes it impossible to continue a transaction that uses the table in the lock
    /// modes `used`.
    pub fn breaks(self, used: Modes) -> bool {
        match self {
            Change::Nothing => false,
            Change::Writes => used.iter().any(|mode| mode >= Mode::RowExclusive),
            Change::Rows => true,
        }
    }
}

/// Returns whether two versions of a table have the same columns, apart from validated NOT NULL constraints.
fn has_same_columns(old: &TableDescriptor, new: &TableDescriptor) -> bool {
    let mut columns = old.columns.clone();
    for (column, later) in columns.iter_mut().zip(&new.columns).filter(|(column, _)| old.rejects_null(column)) {
        column.nullable &= later.nullable;
    }
    columns == new.columns
}
