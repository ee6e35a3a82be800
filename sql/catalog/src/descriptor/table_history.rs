//! Tracks when a table changed, to decide which snapshots can read it with its current descriptor. Pure logic, without
//! I/O.

use std::{borrow::Cow, collections::BTreeMap, sync::Arc};

use proto::Timestamp;

use crate::descriptor::{Table, TableDescriptor};

/// The timestamps at which this SQL node learned of the schema changes of one table.
#[derive(Clone, Debug, Default)]
pub(crate) struct TableHistory {
    /// The timestamp at which the table's key range, columns, indexes or inheritance last changed.
    pub(crate) changed_at: Timestamp,
    /// The timestamp at which the table last got a new key range (storage id) or new primary key columns.
    pub(crate) replaced_at: Timestamp,
    /// The timestamp at which a column last became NOT NULL. An older snapshot may see NULLs in that column.
    pub(crate) not_null_at: Timestamp,
    /// For each index id, the earliest timestamp at which the index is known to be fully built.
    pub(crate) indexed_at: BTreeMap<u32, Timestamp>,
}

impl TableHistory {
    /// Records that the table descriptor `new` replaced `old` at `ts`. It notes whether the table's key range or
    /// primary key changed, and which indexes became readable.
    pub(crate) fn record(&mut self, old: &TableDescriptor, new: &TableDescriptor, ts: Timestamp) {
        let key = |table: &TableDescriptor| Vec::from_iter(table.key.iter().map(|at| table.columns[*at].id));
        if old.storage_id != new.storage_id || key(old) != key(new) {
            self.replaced_at = ts;
        }
        self.indexed_at.retain(|id, _| new.stored_indexes().any(|(index_id, _)| index_id == *id));
        let added =
            new.stored_indexes().filter(|index| index.1 && !old.stored_indexes().any(|index_id| index_id == *index));
        self.indexed_at.extend(added.map(|(id, _)| (id, ts)));
    }

    /// Adds the changes of `later`, none of which is older than those of this history.
    pub(crate) fn append(&mut self, later: &TableHistory) {
        self.changed_at = self.changed_at.max(later.changed_at);
        self.replaced_at = self.replaced_at.max(later.replaced_at);
        self.not_null_at = self.not_null_at.max(later.not_null_at);
        self.indexed_at.extend(&later.indexed_at);
    }

    /// Returns true if the index was completed after `ts`, so that a read at `ts` may miss entries.
    pub(crate) fn is_index_newer(&self, index: u32, ts: Timestamp) -> bool {
        self.indexed_at.get(&index).is_some_and(|complete_at| *complete_at > ts)
    }

    /// Returns the descriptor with which to read `table` at `ts`. Indexes that were completed later are marked as
    /// unreadable.
    pub(crate) fn readable_at<'a>(&self, table: &'a Table, ts: Timestamp) -> Cow<'a, Table> {
        if self.changed_at <= ts {
            return Cow::Borrowed(table);
        }
        let mut table = TableDescriptor::clone(table);
        table.indexes.iter_mut().for_each(|index| index.public &= !self.is_index_newer(index.id, ts));
        table.expression_indexes.iter_mut().for_each(|index| index.public &= !self.is_index_newer(index.id, ts));
        Cow::Owned(Arc::new(table))
    }
}
