//! Where a store's engine has locks that may become changes. Searching the engine at each step would be too slow: it
//! steps over the tombstones of all recent locks, and over every lock of an open large transaction.
//!
//! ```text
//!   listed      key → transaction          exact: an entry goes when its lock is deleted
//!   extents     transaction → key ranges   for spilled locks; a range goes when a scan has found it free
//!               unknown     → key ranges   everything at first, and the range of a received Raft snapshot
//! ```
//!
//! A step ignores the extent of a transaction that it has pushed above its `until`. Otherwise it scans the extent up to
//! the first lock, and the index forgets the part before that lock.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use proto::{Cf, KeyRange, Timestamp, keyspace, wire::LockRecord};
use raftstore::engine::{
    Snapshot, WriteOp,
    run::{Run, lock_cursor},
};

use super::{query::FeedQuery, range_set::RangeSet};
use crate::storage::mvcc::{
    MvccError, Reader,
    lock::{self, PendingChange},
};

/// The owner of the ranges in which any transaction may have locks.
const UNKNOWN_OWNER: Timestamp = Timestamp::ZERO;
/// Maximum number of extents, since each step looks at all of them. Beyond it, the oldest becomes unknown.
const MAX_TRACKED_TXNS: usize = 64;
/// An extent that grows beyond this many ranges is replaced by one range that covers them.
const MAX_RANGES_PER_TXN: usize = 4096;

/// The key ranges in which one transaction may have locks.
#[derive(Clone, Default)]
struct TxnLockRanges {
    ranges: Arc<RangeSet>,
    /// Changes whenever a range is added. A scan proves nothing about a later revision.
    revision: u64,
}

/// Consecutive locks of one transaction in one table index.
struct ConsecutiveLocks {
    owner: Timestamp,
    first_key: Bytes,
    last_key: Vec<u8>,
}

/// Adds a lock to the last of `runs`, or begins a new run with it.
fn extend_consecutive_locks(runs: &mut Vec<ConsecutiveLocks>, owner: Timestamp, key: &[u8]) {
    let is_same_index = |other: &[u8]| other.get(..keyspace::PREFIX_LEN) == key.get(..keyspace::PREFIX_LEN);
    match runs.last_mut() {
        Some(run) if run.owner == owner && &run.last_key[..] <= key && is_same_index(&run.last_key) => {
            key.clone_into(&mut run.last_key);
        }
        _ => runs.push(ConsecutiveLocks { owner, first_key: Bytes::copy_from_slice(key), last_key: key.to_vec() }),
    }
}

/// The locks of a store's engine, as far as they can block a step of the feed.
pub(crate) struct LockIndex {
    individual_locks_by_key: BTreeMap<Bytes, PendingChange>,
    max_listed_locks: usize,
    lock_ranges_by_txn: BTreeMap<Timestamp, TxnLockRanges>,
    last_revision: u64,
}

impl LockIndex {
    /// Creates an index that knows nothing yet. Its revisions are above `last_revision`.
    pub(super) fn new(max_listed_locks: usize, last_revision: u64) -> Self {
        let mut index = LockIndex {
            individual_locks_by_key: BTreeMap::new(),
            max_listed_locks,
            lock_ranges_by_txn: BTreeMap::new(),
            last_revision,
        };
        index.mark_range_unknown(&KeyRange::default());
        index
    }

    pub(super) fn last_revision(&self) -> u64 {
        self.last_revision
    }

    /// Records that any transaction may have locks in `range`.
    pub(super) fn mark_range_unknown(&mut self, range: &KeyRange) {
        self.add_txn_range(UNKNOWN_OWNER, range.clone());
    }

    /// Follows a batch that the engine has written.
    pub(super) fn track_batch_locks(&mut self, ops: &[WriteOp]) {
        let mut runs = Vec::new();
        for op in ops {
            match op {
                // Many locks of one transaction that are packed into one record are tracked by their key range.
                _ if let Some(run) = Run::written_by(op) => {
                    runs.push(ConsecutiveLocks {
                        owner: crate::storage::txn::runs::run_owner_start_ts(&run.key),
                        first_key: run.first_key(),
                        last_key: run.last_key().into(),
                    });
                }
                WriteOp::Put(Cf::Lock, key, record) => match lock::pending_change(record) {
                    // Spilled locks, and any beyond the list's limit, are tracked by key range.
                    Some(lock) if lock.is_spilled || self.individual_locks_by_key.len() >= self.max_listed_locks => {
                        extend_consecutive_locks(&mut runs, lock.start_ts, key);
                    }
                    Some(lock) => _ = self.individual_locks_by_key.insert(Bytes::copy_from_slice(key), lock),
                    None => {}
                },
                WriteOp::Delete(Cf::Lock, key) => _ = self.individual_locks_by_key.remove(key),
                WriteOp::DeleteRange(Cf::Lock, start, end) => {
                    let range = KeyRange::new(start.clone(), end.clone());
                    self.individual_locks_by_key.retain(|key, _| !range.contains(key));
                }
                WriteOp::Put(..) | WriteOp::Delete(..) | WriteOp::DeleteRange(..) => {}
            }
        }

        for run in runs {
            self.add_consecutive_locks(run);
        }
    }

    /// Returns whether a listed lock in `ranges` blocks `query`.
    pub(crate) fn has_blocking_lock(&self, query: &FeedQuery, ranges: &RangeSet) -> bool {
        self.blocking_keys(query).any(|key| ranges.contains(key))
    }

    /// Returns where locks can block `query`.
    pub(crate) fn possible_lock_locations(&self, query: &FeedQuery) -> PossibleLockLocations {
        let extents = self
            .lock_ranges_by_txn
            .iter()
            .filter(|(owner, _)| **owner == UNKNOWN_OWNER || query.must_wait_for_txn(**owner, **owner));
        PossibleLockLocations {
            keys: self.blocking_keys(query).cloned().collect(),
            lock_ranges_by_txn: extents.map(|(owner, extent)| (*owner, extent.clone())).collect(),
        }
    }

    /// Narrows the extents by the scans of one request.
    pub(crate) fn narrow_lock_ranges(&mut self, mut scans: Vec<ScannedLockRange>) {
        // A scan proves nothing about an extent that has grown since.
        scans.retain(|scan| {
            self.lock_ranges_by_txn
                .get(&scan.owner)
                .is_some_and(|extent| extent.revision == scan.ranges_revision_at_scan)
        });
        for scan in &scans {
            if let Some(extent) = self.lock_ranges_by_txn.get_mut(&scan.owner) {
                Arc::make_mut(&mut extent.ranges).remove(&scan.range);
            }
        }
        self.lock_ranges_by_txn.retain(|_, extent| !extent.ranges.is_empty());

        // The locks that the scans have found are still there, so their ranges come back.
        for run in scans.into_iter().flat_map(|scan| scan.found_lock_groups) {
            self.add_consecutive_locks(run);
        }
    }

    fn blocking_keys(&self, query: &FeedQuery) -> impl Iterator<Item = &Bytes> {
        let locks = self.individual_locks_by_key.iter();
        locks
            .filter(move |(_, lock)| query.must_wait_for_txn(lock.start_ts, lock.earliest_commit_ts))
            .map(|(key, _)| key)
    }

    /// Adds the key range of consecutive locks to their transaction's extent (the ranges where it may have locks).
    /// Within one table index, the extent's ranges are joined into one.
    fn add_consecutive_locks(
        &mut self,
        ConsecutiveLocks { owner, first_key: first, last_key: mut last }: ConsecutiveLocks,
    ) {
        let index = keyspace::split_prefix(&first).map(|(space, table, id, _)| keyspace::index_range(space, table, id));
        // The zero byte makes the range's exclusive end the key just after `last`.
        last.push(0);
        self.add_txn_range(owner, KeyRange::new(first, last)).merge_ranges_within(&index.unwrap_or_default());

        // Too many transactions are tracked. Keep the oldest one's ranges, but no longer under its name.
        if self.lock_ranges_by_txn.len() > MAX_TRACKED_TXNS
            && let Some(oldest) = self.lock_ranges_by_txn.keys().copied().find(|owner| *owner != UNKNOWN_OWNER)
            && let Some(extent) = self.lock_ranges_by_txn.remove(&oldest)
        {
            for range in extent.ranges.iter() {
                self.mark_range_unknown(&range);
            }
        }
    }

    /// Adds `range` to the extent of `owner`, and returns the extent's ranges.
    fn add_txn_range(&mut self, owner: Timestamp, range: KeyRange) -> &mut RangeSet {
        self.last_revision += 1;
        let extent = self.lock_ranges_by_txn.entry(owner).or_default();
        extent.revision = self.last_revision;
        let ranges = Arc::make_mut(&mut extent.ranges);
        ranges.insert(range);
        if ranges.len() > MAX_RANGES_PER_TXN {
            ranges.merge_ranges_within(&KeyRange::default());
        }
        ranges
    }
}

/// Where locks can block one request.
#[derive(Default)]
pub(crate) struct PossibleLockLocations {
    /// Sorted.
    keys: Vec<Bytes>,
    lock_ranges_by_txn: Vec<(Timestamp, TxnLockRanges)>,
}

/// The result of scanning a part of an extent: the transaction has no locks in `range` except those in
/// `found_lock_groups`.
pub(crate) struct ScannedLockRange {
    owner: Timestamp,
    ranges_revision_at_scan: u64,
    range: KeyRange,
    found_lock_groups: Vec<ConsecutiveLocks>,
}

/// The key at which a page must end.
pub(super) struct PageEnd {
    pub(super) key: Bytes,
    /// The blocking lock; `None` if the search for locks has reached its limit.
    pub(super) blocking_lock: Option<LockRecord>,
}

/// Searches one engine snapshot for the locks that block a request.
pub(super) struct BlockingLockSearch<'a> {
    pub(super) snapshot: &'a dyn Snapshot,
    pub(super) query: &'a FeedQuery,
    pub(super) possible_lock_locations: &'a PossibleLockLocations,
    /// Maximum number of records that one scan examines.
    pub(super) max_records: usize,
    /// The number of records that scans have examined.
    pub(super) visited_records: usize,
    pub(super) scanned_ranges: Vec<ScannedLockRange>,
}

impl BlockingLockSearch<'_> {
    /// Returns the first key of `part` that is not known to be free of blocking locks.
    pub(super) fn first_possibly_blocked_key(&mut self, part: &KeyRange) -> Result<Option<PageEnd>, MvccError> {
        let hints = self.possible_lock_locations;
        let mut page_end = None;
        // First try the locks that are listed by key. They are sorted, so the first that blocks is the earliest.
        let listed_keys = &hints.keys[hints.keys.partition_point(|key| *key < part.start)..];
        for key in listed_keys.iter().take_while(|key| part.contains(key)) {
            page_end = self.page_end_if_key_blocked(key)?;
            if page_end.is_some() {
                break;
            }
        }

        // Scan the extents only below the earliest end that is known so far.
        for (owner, extent) in &hints.lock_ranges_by_txn {
            for mut range in extent.ranges.intersection_with(part) {
                match &page_end {
                    Some(page_end) if page_end.key <= range.start => break,
                    Some(page_end) if range.contains(&page_end.key) => range.end = page_end.key.clone(),
                    _ => {}
                }
                let scan = ScannedLockRange {
                    owner: *owner,
                    ranges_revision_at_scan: extent.revision,
                    range,
                    found_lock_groups: Vec::new(),
                };
                page_end = self.scan_lock_range(scan)?.or(page_end);
            }
        }
        Ok(page_end)
    }

    fn page_end_if_key_blocked(&self, key: &[u8]) -> Result<Option<PageEnd>, MvccError> {
        let Some(lock) = Reader::new(self.snapshot).lock(key)? else { return Ok(None) };
        if !lock.blocks_read_at(self.query.until_commit_ts) || self.query.bypassed_txns.contains(&lock.start_ts.0) {
            return Ok(None);
        }
        let lock = lock.to_wire(key);
        Ok(Some(PageEnd { key: lock.key.clone(), blocking_lock: Some(lock) }))
    }

    /// Scans the locks of `scan.range` up to the first that ends the page, and records what it has seen.
    fn scan_lock_range(&mut self, mut scan: ScannedLockRange) -> Result<Option<PageEnd>, MvccError> {
        let snapshot = self.snapshot;
        let limit = self.visited_records + self.max_records;

        let mut cursor = lock_cursor(snapshot, &scan.range.start, &scan.range.end);
        let mut is_valid = cursor.seek_to_first()?;
        let mut page_end = None;
        while is_valid {
            let key = cursor.key();
            let record = cursor.value();

            // The key of a rollback record lies among the versions of its user key, so a page cannot end there.
            if self.visited_records >= limit && !lock::is_rollback(record) {
                page_end = Some(PageEnd { key: Bytes::copy_from_slice(key), blocking_lock: None });
                break;
            }
            // A lock that may commit in the feed's interval ends the page. Others are noted, to keep them in the index.
            if let Some(lock) = lock::pending_change(record) {
                if self.query.must_wait_for_txn(lock.start_ts, lock.earliest_commit_ts) {
                    page_end = self.page_end_if_key_blocked(key)?;
                    break;
                }
                if scan.owner == UNKNOWN_OWNER || scan.owner == lock.start_ts {
                    extend_consecutive_locks(&mut scan.found_lock_groups, lock.start_ts, key);
                }
            }
            is_valid = cursor.next()?;
            self.visited_records += 1;
        }

        // The index replaces what it knows of the recorded range, so that range must not include unscanned keys.
        if let Some(page_end) = &page_end {
            scan.range.end = page_end.key.clone();
        }
        self.scanned_ranges.push(scan);
        Ok(page_end)
    }
}
