//! The KV transaction handles through which a SQL statement reads its tables.

use std::sync::Arc;

use catalog::TableDescriptor;

use crate::{
    counters::{Counter, ScanCounter, SessionCounters},
    old_snapshot::OldSnapshot,
};

/// The unpublished tables that running statements are writing or checking. A table is unpublished if this transaction
/// has created or rebuilt it, so that no other transaction sees it yet.
///
/// Each entry is a storage id, and the separate KV transaction that holds the statement's writes to that table.
/// Triggers and functions must use the same KV transaction, because it commits only when the statement ends.
#[derive(Clone, Default)]
pub struct OpenFills(Vec<(u32, kv::Txn)>);

impl OpenFills {
    /// Returns each table's storage id, with the KV transaction that holds the writes to it.
    pub fn tables(&self) -> &[(u32, kv::Txn)] {
        &self.0
    }
    /// Adds the table with this storage id, together with the KV transaction that `reader` uses for it. Does nothing
    /// unless the table is unpublished, that is, not yet visible to other transactions.
    pub fn include(&mut self, storage_id: u32, reader: &Reader) {
        if reader.is_unpublished(storage_id) && self.txn(storage_id).is_none() {
            self.0.push((storage_id, reader.txn(storage_id).reading_newest()));
        }
    }
    fn txn(&self, storage_id: u32) -> Option<&kv::Txn> {
        self.0.iter().find(|(id, _)| *id == storage_id).map(|(_, txn)| txn)
    }
}

impl std::fmt::Debug for OpenFills {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.0.iter().map(|(id, _)| id)).finish()
    }
}

/// Selects the KV transaction through which a statement reads each table, by the table's storage id. Cheap to clone.
///
/// Most tables are read through the session's transaction. The exception is an unpublished table: one that this
/// transaction has created, truncated or rebuilt, and that no other transaction knows yet. Its rows are written outside
/// the transaction's write buffer, so it is read at a later snapshot.
#[derive(Clone)]
pub struct Reader {
    main_txn: kv::Txn,
    unpublished_fill: Option<(Arc<[u32]>, kv::Txn)>,
    enclosing_fills: OpenFills,
    /// The tables that were rewritten after the transaction's snapshot. Each entry has the table's storage id, the rows
    /// to add and hide when reading it, and the transaction handle to read it through.
    old_snapshots: Vec<(u32, Arc<OldSnapshot>, kv::Txn)>,
    counters: Arc<SessionCounters>,
}

impl Reader {
    /// Creates a reader that reads all tables through the transaction `main`.
    pub fn new(main: kv::Txn, counters: Arc<SessionCounters>) -> Self {
        Reader {
            main_txn: main,
            unpublished_fill: None,
            enclosing_fills: OpenFills::default(),
            old_snapshots: Vec::new(),
            counters,
        }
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
    /// Counts rows that were written to a table.
    pub fn wrote(&self, counter: Counter, table: &TableDescriptor, rows: usize) {
        self.counters.wrote(counter, table, rows as u64);
    }
    /// Returns a copy of this reader that counts its round trips to the stores in `trips`.
    pub fn counting(&self, trips: &kv::RoundTrips) -> Self {
        self.map(|txn| txn.counting(trips))
    }
    /// Makes the reader use `txn` for the tables with these storage ids, which other transactions cannot see yet.
    pub fn with_unpublished(mut self, storage_ids: Arc<[u32]>, txn: kv::Txn) -> Self {
        self.unpublished_fill = Some((storage_ids, txn));
        self
    }
    /// Prepares this reader for a nested statement, such as one in a trigger. `enclosing` lists the new tables that the
    /// outer statements are still writing. Those tables are read through the outer statements' KV transactions.
    pub fn within(self, enclosing: &OpenFills) -> Self {
        Reader { enclosing_fills: enclosing.clone(), ..self }
    }
    /// The transaction through which a table's rows are read.
    pub fn txn(&self, storage_id: u32) -> &kv::Txn {
        match &self.unpublished_fill {
            Some((ids, txn)) if ids.contains(&storage_id) => self.enclosing_fills.txn(storage_id).unwrap_or(txn),
            _ => self.old_snapshots.iter().find(|(id, ..)| *id == storage_id).map_or(&self.main_txn, |(.., txn)| txn),
        }
    }
    /// Registers how to read a table that was rewritten or truncated after the transaction's snapshot.
    pub fn add_old_snapshot(&mut self, storage_id: u32, snapshot: &Arc<OldSnapshot>) {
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
    pub fn old_snapshot(&self, storage_id: u32) -> Option<&OldSnapshot> {
        self.old_snapshots.iter().find(|(id, ..)| *id == storage_id).map(|(_, snapshot, _)| &**snapshot)
    }
    /// Returns true if a plain scan of some table might not match the transaction's snapshot, so that rows must be
    /// added or hidden (see `dead_rows`).
    pub fn needs_corrections(&self) -> bool {
        self.main_txn.has_reinserted() || self.old_snapshots.iter().any(|(_, snapshot, _)| snapshot.differs())
    }
    /// Whether the table's key range (storage) is unpublished: created by this transaction, and unknown to all others.
    pub fn is_unpublished(&self, storage_id: u32) -> bool {
        self.unpublished_fill.as_ref().is_some_and(|(ids, _)| ids.contains(&storage_id))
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
        Reader {
            main_txn: change(&self.main_txn),
            unpublished_fill: self.unpublished_fill.as_ref().map(|(ids, txn)| (Arc::clone(ids), change(txn))),
            enclosing_fills: OpenFills(self.enclosing_fills.0.iter().map(|(id, txn)| (*id, change(txn))).collect()),
            old_snapshots: self
                .old_snapshots
                .iter()
                .map(|(id, old, txn)| (*id, Arc::clone(old), change(txn)))
                .collect(),
            counters: Arc::clone(&self.counters),
        }
    }
    /// Returns the session's main KV transaction, through which ordinary tables are read. A table that the session has
    /// created or rebuilt, but not yet committed, uses a separate one.
    pub fn main(&self) -> &kv::Txn {
        &self.main_txn
    }
}
