//! The KV transaction handles through which a SQL statement reads its tables.

use std::sync::Arc;

use catalog::TableDescriptor;
use proto::Timestamp;

use crate::{
    counters::{Counter, ScanCounter, SessionCounters},
    old_snapshot::OldSnapshot,
};

/// The tables that a transaction has created, truncated or rewritten, and that no other transaction knows yet.
#[derive(Clone)]
struct UnpublishedTables {
    storage_ids: Arc<[u64]>,
    /// The indexes that the transaction had built before `snapshot`, as (storage id, index id).
    built_indexes: Arc<[(u64, u32)]>,
    /// A snapshot after the last bulk load into these tables, which may be later than the transaction's own.
    snapshot: Arc<kv::SubstituteSnapshot>,
    txn: kv::Txn,
}

/// Selects the handle of the session's KV transaction through which a statement reads and writes each table, by the
/// table's storage id. Cheap to clone.
///
/// The handles differ in their snapshots. They share one write buffer, and so its savepoints.
#[derive(Clone)]
pub struct Reader {
    main_txn: kv::Txn,
    unpublished: Option<UnpublishedTables>,
    /// The tables that were rewritten after the transaction's snapshot. Each entry has the table's storage id, the rows
    /// to add and hide when reading it, and the transaction handle to read it through.
    old_snapshots: Vec<(u64, Arc<OldSnapshot>, kv::Txn)>,
    counters: Arc<SessionCounters>,
}

impl Reader {
    /// Creates a reader that reads all tables through the transaction `main`.
    pub fn new(main: kv::Txn, counters: Arc<SessionCounters>) -> Self {
        Reader { main_txn: main, unpublished: None, old_snapshots: Vec::new(), counters }
    }
    /// Adds `count` to the session's statistics counter for the object `oid`.
    pub fn count(&self, counter: Counter, oid: u32, count: usize) {
        if self.counters.tracks_counts() {
            self.counters.add(counter, oid, count as u64);
        }
    }
    /// Returns a counter for the rows of a full scan of the table with this oid, or `None` if `track_counts` is off.
    pub fn scan_counter(&self, oid: u32) -> Option<ScanCounter> {
        self.counters.scan_counter(oid)
    }
    /// Returns the counters of the statement's session.
    pub fn counters(&self) -> &Arc<SessionCounters> {
        &self.counters
    }
    /// Counts rows that were written to a table.
    pub fn wrote(&self, counter: Counter, table: &TableDescriptor, rows: usize) {
        self.counters.wrote(counter, table, rows as u64);
    }
    /// Returns a copy of this reader that counts its round trips to the stores in `trips`.
    pub fn counting(&self, trips: &kv::RoundTrips) -> Self {
        self.map(|txn| txn.counting(trips))
    }
    /// Registers the storage ids of the tables that other transactions cannot see yet. All bulk loads into them must
    /// have ended before `loaded_ts`. `built_indexes` are the indexes that the transaction has built so far, as (storage
    /// id, index id).
    pub fn with_unpublished(mut self, storage_ids: &[u64], built_indexes: &[(u64, u32)], loaded_ts: Timestamp) -> Self {
        let snapshot = kv::SubstituteSnapshot::for_private_keys(self.main_txn.client(), loaded_ts);
        self.unpublished = Some(UnpublishedTables {
            storage_ids: storage_ids.into(),
            built_indexes: built_indexes.into(),
            txn: self.main_txn.with_substitute(&snapshot),
            snapshot,
        });
        self
    }
    /// The handle through which a table's rows are read and written.
    pub fn txn(&self, storage_id: u64) -> &kv::Txn {
        match &self.unpublished {
            Some(unpublished) if unpublished.storage_ids.contains(&storage_id) => &unpublished.txn,
            _ => self.old_snapshots.iter().find(|(id, ..)| *id == storage_id).map_or(&self.main_txn, |(.., txn)| txn),
        }
    }
    /// Registers how to read a table that was rewritten or truncated after the transaction's snapshot.
    pub fn add_old_snapshot(&mut self, storage_id: u64, snapshot: &Arc<OldSnapshot>) {
        if self.old_snapshot(storage_id).is_none() {
            self.old_snapshots.push((
                storage_id,
                Arc::clone(snapshot),
                self.main_txn.with_substitute(&snapshot.substitute),
            ));
        }
    }
    /// For a table that was rewritten after the transaction's snapshot, returns the read instructions that
    /// [`Reader::add_old_snapshot`] has registered.
    pub fn old_snapshot(&self, storage_id: u64) -> Option<&OldSnapshot> {
        self.old_snapshots.iter().find(|(id, ..)| *id == storage_id).map(|(_, snapshot, _)| &**snapshot)
    }
    /// Returns true if a plain scan of some table might not match the transaction's snapshot, so that rows must be
    /// added or hidden (see `dead_rows`).
    pub fn needs_corrections(&self) -> bool {
        self.main_txn.has_reinserted() || self.old_snapshots.iter().any(|(_, snapshot, _)| snapshot.differs())
    }
    /// Whether the table's key range (storage) is unpublished: created by this transaction, and unknown to all others.
    pub fn is_unpublished(&self, storage_id: u64) -> bool {
        self.unpublished.as_ref().is_some_and(|unpublished| unpublished.storage_ids.contains(&storage_id))
    }
    /// Whether an index that the transaction has built, given as (storage id, index id), belongs to an unpublished
    /// table and is newer than this reader, which therefore does not see its entries.
    pub fn misses_index(&self, index: (u64, u32)) -> bool {
        let (storage_id, _) = index;
        self.is_unpublished(storage_id)
            && self.unpublished.as_ref().is_some_and(|unpublished| !unpublished.built_indexes.contains(&index))
    }
    /// Returns a copy of this reader that reads at a fresh snapshot, and so sees other transactions' latest commits.
    pub fn at_fresh_snapshot(&self) -> Self {
        let mut fresh = Reader { main_txn: self.main_txn.at_fresh_snapshot(), ..self.clone() };
        fresh.old_snapshots.iter_mut().for_each(|(.., txn)| *txn = txn.at_fresh_snapshot());
        fresh
    }
    /// Announces a statement's reads of ordinary tables; see [`kv::Txn::expect_reads`].
    pub fn expecting_reads(mut self, ranges: &Arc<[proto::KeyRange]>) -> Self {
        self.main_txn.expect_reads(ranges);
        self
    }
    /// Lets the statements of a function share a read barrier; see [`kv::Txn::share_barrier`].
    pub fn sharing_barrier(mut self, shared: &mut Option<kv::ReadBarrier>, catalog_version: u64) -> Self {
        self.main_txn.share_barrier(shared, catalog_version);
        self
    }
    /// Returns a reader that sees only the transaction's writes so far, so that a statement does not read the rows that
    /// it writes itself.
    pub fn as_statement(&self) -> Self {
        self.map(kv::Txn::as_statement)
    }
    /// Returns a reader for the same statement that sees all of the transaction's writes.
    pub fn reading_newest(&self) -> Self {
        self.map(kv::Txn::reading_newest)
    }
    fn map(&self, change: impl Fn(&kv::Txn) -> kv::Txn) -> Self {
        let main_txn = change(&self.main_txn);
        let unpublished = self.unpublished.as_ref().map(|tables| UnpublishedTables {
            storage_ids: Arc::clone(&tables.storage_ids),
            built_indexes: Arc::clone(&tables.built_indexes),
            snapshot: Arc::clone(&tables.snapshot),
            txn: main_txn.with_substitute(&tables.snapshot),
        });

        Reader {
            main_txn,
            unpublished,
            old_snapshots: self
                .old_snapshots
                .iter()
                .map(|(id, old, txn)| (*id, Arc::clone(old), change(txn)))
                .collect(),
            counters: Arc::clone(&self.counters),
        }
    }
    /// Returns the handle at the statement's own snapshot, through which ordinary tables are read.
    pub fn main(&self) -> &kv::Txn {
        &self.main_txn
    }
}
