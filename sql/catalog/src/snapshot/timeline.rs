//! When the tables of a database have changed, which decides how a transaction with an older snapshot reads them. Pure
//! logic, without I/O.
//!
//! A gateway records the changes from the moment at which it loads the database. Only an imported snapshot can be older
//! than that. Its importer adds the differences from the catalog of that time.

use std::{borrow::Cow, collections::BTreeSet, sync::Arc};

use arc_swap::ArcSwapOption;
use proto::Timestamp;

use super::{CatalogSnapshot, Change};
use crate::{
    descriptor::{Table, TableDescriptor, table_history::TableHistory},
    shared_map::SharedMap,
    table_locks::Mode,
};

/// When this SQL node has learned of the changes to tables.
#[derive(Clone, Debug, Default)]
pub(super) struct SchemaTimeline {
    /// This SQL node has observed every change of the database since this timestamp.
    known_from: Timestamp,
    changes: TableChanges,
    /// Some of the changes before `known_from`, recorded at that timestamp. All versions of a loaded database share
    /// them, because a cached plan keeps the version that it was made from.
    earlier_changes: Arc<ArcSwapOption<TableChanges>>,
}

/// The times of changes, by table id.
#[derive(Clone, Debug, Default)]
struct TableChanges {
    /// When a table was created, or had a partition attached or detached.
    created_at: SharedMap<u32, Timestamp>,
    histories: SharedMap<u32, TableHistory>,
}

impl TableChanges {
    /// Records that the table `id` has changed from `old` to `new` at `ts`. `None` means that it does not exist.
    fn record(&mut self, id: u32, old: Option<&Table>, new: Option<&Table>, ts: Timestamp) {
        match (old, new) {
            (Some(old), Some(new)) if old.version != new.version => self.record_alteration(old, new, ts),
            (Some(_), None) => {
                self.created_at.remove(&id);
                self.histories.remove(&id);
            }
            (None, Some(_)) => _ = self.created_at.insert(id, ts),
            _ => {}
        }
    }

    fn record_alteration(&mut self, old: &Table, new: &Table, ts: Timestamp) {
        let id = new.id;
        if !old.family.has_same_children(&new.family) {
            self.created_at.insert(id, ts);
        }
        if has_new_not_null(old, new) {
            let history = self.histories.get(&id).cloned().unwrap_or_default();
            self.histories.insert(id, TableHistory { not_null_at: ts, ..history });
        }

        if Change::between(old, new) == Change::Rows || new.has_index_beyond(old) {
            let mut history = TableHistory { changed_at: ts, ..self.histories.get(&id).cloned().unwrap_or_default() };
            history.record(old, new, ts);
            self.histories.insert(id, history);
        }
    }
}

/// Returns whether a column that may have NULLs in the table version `old` has none in `new`.
fn has_new_not_null(old: &TableDescriptor, new: &TableDescriptor) -> bool {
    let not_null_ids =
        BTreeSet::from_iter(new.columns.iter().filter(|column| !column.nullable).map(|column| column.id));
    old.columns.iter().any(|column| column.nullable && not_null_ids.contains(&column.id))
}

impl SchemaTimeline {
    fn created_at(&self, table: u32) -> Option<Timestamp> {
        let recent = self.changes.created_at.get(&table).copied();
        recent.or_else(|| self.earlier_changes.load().as_deref()?.created_at.get(&table).copied())
    }

    fn history(&self, table: u32) -> Option<Cow<'_, TableHistory>> {
        let recent = self.changes.histories.get(&table);
        let earlier_changes = self.earlier_changes.load();
        let Some(earlier) = earlier_changes.as_deref().and_then(|changes| changes.histories.get(&table)) else {
            return recent.map(Cow::Borrowed);
        };

        let mut history = earlier.clone();
        if let Some(recent) = recent {
            history.append(recent);
        }
        Some(Cow::Owned(history))
    }
}

impl CatalogSnapshot {
    /// Starts the tables' change history: the database has not changed since `ts`.
    pub(crate) fn start_history(&mut self, ts: Timestamp) {
        self.timeline = SchemaTimeline { known_from: ts, ..SchemaTimeline::default() };
    }

    /// Makes this snapshot the successor of `older`. Copies the tables' change history from `older`, and records the
    /// differences between the two snapshots as changes at `ts`.
    ///
    /// `touched` lists the ids of all tables that may differ. The history determines the earliest timestamp at which a
    /// rewritten table or a new index can be read.
    pub(crate) fn record_changes_since(&mut self, older: &CatalogSnapshot, touched: Vec<u32>, ts: Timestamp) {
        self.timeline = older.timeline.clone();
        for id in BTreeSet::from_iter(touched) {
            self.timeline.changes.record(id, older.by_id.get(&id), self.by_id.get(&id), ts);
        }
    }

    /// Returns true if this SQL node has observed every change of the database since `ts`. A read at an older timestamp
    /// needs [`Self::record_earlier_changes`].
    pub fn has_history_since(&self, ts: Timestamp) -> bool {
        self.timeline.known_from <= ts
    }

    /// Adds the changes since `past`, a catalog of the database from before this SQL node has loaded it, to the history
    /// of all versions in memory.
    pub fn record_earlier_changes(&self, past: &CatalogSnapshot) {
        self.timeline.earlier_changes.rcu(|known_changes| {
            let mut changes = known_changes.as_deref().cloned().unwrap_or_default();
            for table in self.tables() {
                changes.record(table.id, past.by_id(table.id), Some(table), self.timeline.known_from);
            }
            Some(Arc::new(changes))
        });
    }

    /// Records that an index of a table is complete from `ts` on.
    pub fn index_from(&mut self, (table, index): (u32, u32), ts: Timestamp) {
        let histories = &mut self.timeline.changes.histories;
        let mut history = histories.get(&table).cloned().unwrap_or_default();
        history.changed_at = history.changed_at.max(ts);
        history.indexed_at.insert(index, ts);
        histories.insert(table, history);
    }

    /// Returns the earliest timestamp at which the table and all its indexes can be read with its current descriptor.
    pub fn usable_from(&self, table: u32) -> Timestamp {
        self.timeline.history(table).map_or(Timestamp::ZERO, |history| history.changed_at)
    }

    /// Returns true if the table was created after `ts`, or its set of partitions or children changed after `ts`.
    pub fn is_created_since(&self, table: u32, ts: Timestamp) -> bool {
        self.timeline.created_at(table).is_some_and(|created_ts| created_ts > ts)
    }

    /// Whether a table was truncated, loaded in bulk or rewritten after `ts`.
    pub fn is_replaced_since(&self, table: u32, ts: Timestamp) -> bool {
        self.timeline.history(table).is_some_and(|history| history.replaced_at > ts)
    }

    /// Whether a column of a table became NOT NULL after `ts`.
    pub fn has_not_null_since(&self, table: u32, ts: Timestamp) -> bool {
        self.timeline.history(table).is_some_and(|history| history.not_null_at > ts)
    }

    /// Returns true if the index may lack entries at `read_ts`, because its build finished later. `read_ts` is `None`
    /// if the transaction has not taken its snapshot yet.
    pub fn is_index_newer(&self, (table, index): (u32, u32), read_ts: Option<Timestamp>) -> bool {
        let Some(ts) = read_ts else { return false };
        self.timeline.history(table).is_some_and(|history| history.is_index_newer(index, ts))
    }

    /// Returns the table descriptor with which to plan a read at `read_ts`. Indexes whose build finished after that
    /// timestamp are marked as unreadable in it.
    pub fn readable_at<'a>(&self, table: &'a Table, read_ts: Option<Timestamp>) -> Cow<'a, Table> {
        match self.timeline.history(table.id).zip(read_ts) {
            Some((history, ts)) => history.readable_at(table, ts),
            None => Cow::Borrowed(table),
        }
    }

    /// Returns true if the rows of `tables` can be read at `ts` with their current descriptors. Always false if this
    /// SQL node has not followed the database's changes since `ts`.
    pub fn same_since(&self, tables: &[(u32, Mode)], ts: Timestamp) -> bool {
        // The changes of a temporary table may have no catalog version, and so are not recorded.
        let existed =
            |id: u32| self.by_id(id).is_none_or(|table| !table.is_temporary()) && !self.is_created_since(id, ts);
        self.has_history_since(ts) && tables.iter().all(|(id, _)| existed(*id) && self.usable_from(*id) <= ts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a table each of whose versions has a new storage id, and so counts as a rewrite.
    fn table(id: u32, version: u64) -> Table {
        let descriptor = TableDescriptor::new(id, format!("t{id}"), Vec::new(), Vec::new());
        Arc::new(TableDescriptor { storage_id: 10 * u64::from(id) + version, version, ..descriptor })
    }

    fn successor(older: &CatalogSnapshot, tables: Vec<Table>, at: u64) -> CatalogSnapshot {
        let mut catalog = CatalogSnapshot::new(older.version + 1, tables);
        catalog.record_changes_since(older, vec![1, 2, 3], Timestamp(at));
        catalog
    }

    #[test]
    fn a_table_is_the_same_since_this_gateway_heard_of_its_form() {
        let mut first = CatalogSnapshot::new(1, vec![table(1, 1), table(2, 1)]);
        first.start_history(Timestamp(100));
        let second = successor(&first, vec![table(1, 2), table(2, 1), table(3, 1)], 200);
        let third = successor(&second, vec![table(1, 2), table(2, 1), table(3, 1)], 300);

        let since = |table: u32| (0..400).find(|ts| third.same_since(&[(table, Mode::AccessShare)], Timestamp(*ts)));
        assert_eq!([1, 2, 3].map(since), [Some(200), Some(100), Some(200)]);

        let changes = successor(&third, Vec::new(), 400).timeline.changes;
        assert_eq!(changes.histories.len() + changes.created_at.len(), 0, "dropped tables leave nothing");
    }

    #[test]
    fn changes_before_the_load_reach_all_versions() {
        let past = CatalogSnapshot::new(1, vec![table(1, 1), table(2, 1)]);
        let mut loaded = CatalogSnapshot::new(2, vec![table(1, 2), table(2, 1), table(3, 1)]);
        loaded.start_history(Timestamp(100));
        let newest = successor(&loaded, vec![table(1, 3), table(2, 1), table(3, 1)], 200);
        newest.record_earlier_changes(&past);

        assert_eq!([1, 2].map(|id| loaded.is_replaced_since(id, Timestamp(50))), [true, false]);
        assert_eq!([2, 3].map(|id| loaded.is_created_since(id, Timestamp(50))), [false, true]);
        assert_eq!([&loaded, &newest].map(|catalog| catalog.usable_from(1)), [Timestamp(100), Timestamp(200)]);
    }
}
