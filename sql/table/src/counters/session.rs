//! The counts of a session's open transaction. They join the gateway's counters when the transaction ends.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use catalog::{CatalogSnapshot, TableDescriptor};
use parking_lot::Mutex;
use proto::{placement::WRITE_ACCESSES, wire::CounterStatus};

use super::{Counter, Counters, NodeCounters, SessionCatalog};

/// The most wasteful scans that one statement reports, such as those of a function in a loop.
const MAX_WASTEFUL_SCANS: usize = 32;
/// The counters of written rows.
const WRITES: [Counter; 3] = [Counter::Inserted, Counter::Updated, Counter::Deleted];
/// The counters that a prepared transaction keeps in its record until it has an outcome.
const TRANSACTIONAL: [Counter; 6] = [
    Counter::Inserted,
    Counter::Updated,
    Counter::Deleted,
    Counter::LiveRows,
    Counter::ModifiedRows,
    Counter::DeadRows,
];

/// The counts of a transaction or a subtransaction, without those of its open subtransactions.
#[derive(Debug, Default)]
struct SubtransactionCounts {
    counts: BTreeMap<(Counter, u64), u64>,
    /// For each table that this level has truncated, by its oid: the counts of [`WRITES`] before the first TRUNCATE.
    pre_truncate_counts: BTreeMap<u64, [u64; 3]>,
}

impl SubtransactionCounts {
    fn add(&mut self, counter: Counter, oid: u64, count: u64) {
        let count_entry = self.counts.entry((counter, oid)).or_default();
        *count_entry = count_entry.wrapping_add(count);
    }

    /// As in PostgreSQL, TRUNCATE discards the counts of the rows that the transaction has written before.
    fn truncate(&mut self, oid: u64) {
        let before = WRITES.map(|counter| self.counts.remove(&(counter, oid)).unwrap_or(0));
        self.counts.remove(&(Counter::ModifiedRows, oid));
        self.counts.remove(&(Counter::DeadRows, oid));
        self.pre_truncate_counts.entry(oid).or_insert(before);
    }

    /// Undoes the effect of TRUNCATE on the counts, and that of written rows on the tables' sizes in `node`.
    fn roll_back(&mut self, node: &Counters) {
        for (oid, before) in std::mem::take(&mut self.pre_truncate_counts) {
            self.counts.extend(WRITES.into_iter().zip(before).map(|(counter, count)| ((counter, oid), count)));
        }

        self.counts.retain(|&(counter, id), count| {
            if counter == Counter::NetRows {
                node.add(counter, id, count.wrapping_neg());
            }
            !matches!(counter, Counter::NetRows | Counter::LiveRows | Counter::ModifiedRows | Counter::DeadRows)
        });

        let new_versions = self.counts.iter().filter(|(key, _)| matches!(key.0, Counter::Inserted | Counter::Updated));
        for (oid, count) in Vec::from_iter(new_versions.map(|(key, count)| (key.1, *count))) {
            self.add(Counter::DeadRows, oid, count);
        }
    }
}

/// Counts the rows that one full scan reads. They join the session's counts when it is dropped.
#[derive(Debug)]
pub struct ScanCounter {
    session: Arc<SessionCounters>,
    /// The oid of the table.
    table: u32,
    /// The number of rows read so far.
    pub rows: u64,
}

impl Drop for ScanCounter {
    fn drop(&mut self) {
        self.session.add(Counter::ScannedRows, self.table, self.rows);
        self.session.count_rows_read(self.rows);
    }
}

/// An index that a table lacks.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct IndexCandidate {
    /// The table's oid.
    pub table: u32,
    /// The [`TableDescriptor::version`] that lacks it.
    pub table_version: u64,
    /// Its keys, as CREATE INDEX takes them.
    pub keys: Vec<String>,
    /// Whether it is a GIN index.
    pub is_inverted: bool,
}

/// A scan that has read many rows for few, and the index that would find those.
#[derive(Clone, Debug)]
pub struct WastefulScan {
    /// The index.
    pub candidate: IndexCandidate,
    /// The rows that the scan's query has read.
    pub rows_read: u64,
    /// The rows that it has needed of this table.
    pub rows_kept: u64,
}

impl WastefulScan {
    /// No scan of fewer rows is wasteful.
    pub const MIN_ROWS: u64 = 5_000;
    /// A wasteful scan reads at least this many rows for each that it needs.
    const MIN_RATIO: u64 = 50;

    /// Returns whether reading `rows_read` rows for `rows_kept` is wasteful.
    pub fn is_wasteful(rows_read: u64, rows_kept: u64) -> bool {
        rows_read >= Self::MIN_ROWS && rows_read / Self::MIN_RATIO >= rows_kept
    }
}

/// Collects the counts of one session.
#[derive(Debug)]
pub struct SessionCounters {
    /// The gateway's counters of the objects in the session's database.
    node: Arc<Counters>,
    /// The gateway's counters of the databases themselves.
    shared: Arc<Counters>,
    /// The oid of the session's database.
    database: u32,
    /// The transaction, and then the subtransaction that each of its savepoints has begun. Never empty.
    levels: Mutex<Vec<SubtransactionCounts>>,
    /// The value of `track_counts`.
    tracks_counts: AtomicBool,
    catalog: OnceLock<Arc<SessionCatalog>>,
    /// The rows that the session's scans have read since it began.
    rows_read: AtomicU64,
    /// Those of them that a plan has claimed as its own.
    rows_claimed: AtomicU64,
    /// Whether `wasteful_scans` has any, which each statement asks.
    has_wasteful_scans: AtomicBool,
    wasteful_scans: Mutex<Vec<WastefulScan>>,
}

impl SessionCounters {
    /// Counts a new session in the database with this oid. `node` are the counters of its gateway.
    pub fn new(node: &NodeCounters, database: u32) -> Self {
        let shared = Arc::clone(node.shared());
        shared.add(Counter::Sessions, database, 1);
        let levels = Mutex::new(vec![SubtransactionCounts::default()]);
        let tracks_counts = AtomicBool::new(true);
        SessionCounters {
            node: node.of(database),
            shared,
            database,
            levels,
            tracks_counts,
            catalog: OnceLock::new(),
            rows_read: AtomicU64::new(0),
            rows_claimed: AtomicU64::new(0),
            has_wasteful_scans: AtomicBool::new(false),
            wasteful_scans: Mutex::default(),
        }
    }

    /// Counts rows that a scan without a [`ScanCounter`] has read.
    pub fn count_rows_read(&self, rows: u64) {
        self.rows_read.fetch_add(rows, Ordering::Relaxed);
    }

    /// Returns the rows that the session's scans have read since it began. Those of a full scan count at its end.
    pub fn rows_read(&self) -> u64 {
        self.rows_read.load(Ordering::Relaxed)
    }

    /// Returns the rows read that no plan has claimed. Its growth during a plan's run is what that plan has read itself,
    /// since the plans of its functions and triggers end first.
    pub fn unclaimed_rows(&self) -> u64 {
        self.rows_read().saturating_sub(self.rows_claimed.load(Ordering::Relaxed))
    }

    /// Says that a plan has read `rows` of [`SessionCounters::rows_read`].
    pub fn claim_rows(&self, rows: u64) {
        self.rows_claimed.fetch_add(rows, Ordering::Relaxed);
    }

    /// Notes a wasteful scan of the running statement. Only its first few are kept, and one for each index.
    pub fn record_wasteful_scan(&self, scan: WastefulScan) {
        let mut scans = self.wasteful_scans.lock();
        if scans.len() < MAX_WASTEFUL_SCANS && scans.iter().all(|other| other.candidate != scan.candidate) {
            scans.push(scan);
        }
        self.has_wasteful_scans.store(true, Ordering::Relaxed);
    }

    /// Returns the wasteful scans since the last call, if there are any.
    pub fn take_wasteful_scans(&self) -> Option<Vec<WastefulScan>> {
        self.has_wasteful_scans.load(Ordering::Relaxed).then(|| {
            self.has_wasteful_scans.store(false, Ordering::Relaxed);
            std::mem::take(&mut *self.wasteful_scans.lock())
        })
    }

    /// Keeps the gateway from pruning the counters of the temporary objects in `catalog`, the session's committed one.
    pub fn keep_temporary_objects(&self, catalog: &Arc<CatalogSnapshot>) {
        let slot = self.catalog.get_or_init(|| {
            let slot = Arc::default();
            let mut slots = self.node.session_catalogs.lock();
            slots.retain(|other| other.strong_count() > 0);
            slots.push(Arc::downgrade(&slot));
            slot
        });
        *slot.lock() = catalog.is_layered().then(|| Arc::clone(catalog));
    }

    /// Returns the gateway's counters of the objects in the session's database, for counts outside a transaction.
    pub fn of_database(&self) -> &Counters {
        &self.node
    }

    /// Turns the counting of scans and written rows on or off. The counters that the planner reads always count.
    pub fn set_track_counts(&self, is_on: bool) {
        self.tracks_counts.store(is_on, Ordering::Relaxed);
    }

    /// Returns whether scans and written rows are counted.
    pub fn tracks_counts(&self) -> bool {
        self.tracks_counts.load(Ordering::Relaxed)
    }

    /// Returns a counter for a full scan of the table with this oid, or `None` if `track_counts` is off.
    pub fn scan_counter(self: &Arc<Self>, table: u32) -> Option<ScanCounter> {
        self.tracks_counts().then(|| ScanCounter { session: Arc::clone(self), table, rows: 0 })
    }

    /// Adds to a counter of the object `oid`.
    pub fn add(&self, counter: Counter, oid: u32, count: u64) {
        if let Some(level) = self.levels.lock().last_mut() {
            level.add(counter, oid.into(), count);
        }
    }

    /// Counts rows that were inserted, updated or deleted. The counters that the planner reads change at once.
    pub fn wrote(&self, counter: Counter, table: &TableDescriptor, rows: u64) {
        let oid = u64::from(table.id);
        let mut levels = self.levels.lock();
        let Some(level) = levels.last_mut() else { return };

        let change = if counter == Counter::Inserted { rows } else { rows.wrapping_neg() };
        self.node.add(Counter::Unanalysed, oid, rows);
        if counter != Counter::Updated {
            self.add_net_rows(level, oid, change);
        }

        if !self.tracks_counts() {
            return;
        }
        level.add(counter, oid, rows);
        level.add(Counter::ModifiedRows, oid, rows);
        if counter != Counter::Updated {
            level.add(Counter::LiveRows, table.contents_id(), change);
        }
        if counter != Counter::Inserted {
            level.add(Counter::DeadRows, oid, rows);
        }
    }

    /// Adds `change` to a table's [`Counter::NetRows`] on the gateway, and notes it in `level` for a rollback.
    fn add_net_rows(&self, level: &mut SubtransactionCounts, oid: u64, change: u64) {
        level.add(Counter::NetRows, oid, change);
        self.node.add(Counter::NetRows, oid, change);
    }

    /// Counts an event of the session's database at once, whatever becomes of the transaction.
    pub fn count_event(&self, counter: Counter) {
        self.shared.add(counter, self.database, 1);
    }

    /// Notes the TRUNCATE of the table with this oid.
    pub fn truncated(&self, oid: u32) {
        let oid = u64::from(oid);
        if let Some(level) = self.levels.lock().last_mut() {
            self.add_net_rows(level, oid, self.node.get(Counter::NetRows, oid).wrapping_neg());
            level.truncate(oid);
        }
    }

    /// Notes that the table with this oid has got other rows, of an unknown number. So it is analysed soon.
    pub fn replaced_rows(&self, oid: u32) {
        self.node.add(Counter::Unanalysed, oid, u32::MAX.into());
    }

    /// Notes that the commit leaves out all rows that the transaction has written to `table`, which was empty before.
    pub fn discarded_rows(&self, table: &TableDescriptor) {
        self.truncated(table.id);
        for level in self.levels.lock().iter_mut() {
            level.counts.remove(&(Counter::LiveRows, table.contents_id()));
        }
    }

    /// Returns the open transaction's count, or `None` if it has counted nothing.
    pub fn get(&self, counter: Counter, oid: u32) -> Option<u64> {
        self.levels
            .lock()
            .iter()
            .filter_map(|level| level.counts.get(&(counter, oid.into())).copied())
            .reduce(u64::wrapping_add)
    }

    /// Begins a subtransaction. `savepoints` is the number of savepoints, including the new one.
    pub fn begin_subtransaction(&self, savepoints: usize) {
        let mut levels = self.levels.lock();
        let count = levels.len().max(savepoints + 1);
        levels.resize_with(count, SubtransactionCounts::default);
    }

    /// Ends the subtransactions of all but the first `depth` savepoints.
    pub fn end_subtransactions(&self, depth: usize, committed: bool) {
        self.merge(&mut self.levels.lock(), depth, committed);
    }

    /// Ends the innermost subtransaction as if it had never run.
    pub fn discard_subtransaction(&self) {
        let mut levels = self.levels.lock();
        let is_nested = levels.len() > 1;
        levels.pop_if(|_| is_nested).iter_mut().for_each(|level| level.roll_back(&self.node));
    }

    fn merge(&self, levels: &mut Vec<SubtransactionCounts>, depth: usize, committed: bool) {
        while levels.len() > depth + 1
            && let Some(mut inner) = levels.pop()
            && let Some(outer) = levels.last_mut()
        {
            if !committed {
                inner.roll_back(&self.node);
            }

            for oid in inner.pre_truncate_counts.into_keys() {
                outer.truncate(oid);
            }
            for ((counter, oid), count) in inner.counts {
                outer.add(counter, oid, count);
            }
        }
    }

    /// Adds the counts of the ended transaction to the gateway's counters.
    pub fn end_transaction(&self, committed: bool) {
        let mut levels = self.levels.lock();
        self.merge(&mut levels, 0, committed);
        if let Some(level) = levels.first_mut().map(std::mem::take) {
            self.flush(level, committed);
        }
    }

    /// Ends all subtransactions, and returns the counts that depend on the outcome, for PREPARE TRANSACTION.
    pub fn transactional_counts(&self) -> Vec<CounterStatus> {
        let mut levels = self.levels.lock();
        self.merge(&mut levels, 0, true);
        let counts = levels.iter().flat_map(|level| &level.counts).filter(|(key, _)| TRANSACTIONAL.contains(&key.0));
        counts.map(|(key, value)| CounterStatus { counter: key.0 as u32, object_id: key.1, value: *value }).collect()
    }

    /// Discards the [`Self::transactional_counts`], once the record of the prepared transaction has them.
    pub fn discard_transactional_counts(&self) {
        for level in self.levels.lock().iter_mut() {
            level.counts.retain(|key, _| !TRANSACTIONAL.contains(&key.0));
        }
    }

    /// Adds the [`Self::transactional_counts`] of a prepared transaction that has ended to the gateway's counters.
    pub fn end_prepared(&self, counts: &[CounterStatus], committed: bool) {
        let mut level = SubtransactionCounts::default();
        for status in counts {
            if let Some(counter) = TRANSACTIONAL.into_iter().find(|counter| *counter as u32 == status.counter) {
                level.add(counter, status.object_id, status.value);
            }
        }
        self.flush(level, committed);
    }

    #[inline]
    fn flush(&self, mut level: SubtransactionCounts, committed: bool) {
        if !committed {
            level.roll_back(&self.node);
        }

        for oid in level.pre_truncate_counts.keys() {
            self.node.clear(Counter::DeadRows, *oid);
        }
        for ((counter, oid), count) in level.counts.into_iter().filter(|((counter, _), _)| *counter != Counter::NetRows)
        {
            self.node.add(counter, oid, count);
            if WRITES.contains(&counter) {
                self.node.add_accesses(oid, count, WRITE_ACCESSES);
                self.shared.add(counter, self.database, count);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_follow_savepoints_and_truncation() {
        let all = NodeCounters::default();
        let node = all.of(5);
        let table = TableDescriptor::new(100, "t", Vec::new(), Vec::new());
        let session = SessionCounters::new(&all, 5);
        let oid = table.id;

        session.wrote(Counter::Inserted, &table, 2);
        session.begin_subtransaction(1);
        session.wrote(Counter::Inserted, &table, 3);
        session.truncated(oid);
        session.wrote(Counter::Inserted, &table, 1);
        session.end_subtransactions(0, false);
        assert_eq!((session.get(Counter::Inserted, oid), node.get(Counter::Inserted, oid)), (Some(5), 0));

        session.end_transaction(true);
        assert_eq!((session.get(Counter::Inserted, oid), node.get(Counter::Inserted, oid)), (None, 5));
        assert_eq!((node.get(Counter::NetRows, oid), all.shared().get(Counter::Inserted, 5u32)), (2, 5));
        assert_eq!((node.get(Counter::LiveRows, oid), node.get(Counter::ModifiedRows, oid)), (2, 2));
        assert_eq!(all.of(6).get(Counter::Inserted, oid), 0, "the same oid in another database");
    }

    #[test]
    fn accesses_are_taken_once_and_a_bulk_write_counts_little() {
        let all = NodeCounters::default();
        let table = TableDescriptor::new(100, "t", Vec::new(), Vec::new());
        let session = SessionCounters::new(&all, 5);

        for _ in 0..2 {
            session.wrote(Counter::Inserted, &table, 1_000_000);
            session.add(Counter::Scans, 101, 3);
            session.end_transaction(true);
            assert_eq!(all.of(5).take_accesses(), [(100, 64, 0), (101, 3, 3)]);
            assert!(all.of(5).take_accesses().is_empty());
        }
    }
}
