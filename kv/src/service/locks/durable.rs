//! Enforces the durable row locks of prepared transactions ([`crate::storage::mvcc::durable_row_lock`]).
//!
//! A request that has passed the row locks in memory also looks for durable ones in the engine. That costs a seek for
//! each key, so it is done only in regions that have had such a lock since the store started. A leader learns of them
//! when it writes one, and by one scan of the region's locks after each election, split or merge.
//!
//! A transaction gives up its lock in memory only after the durable one is applied. So a request that looks in this
//! order cannot miss both.

use bytes::Bytes;
use proto::{
    Timestamp,
    wire::{ResolveRequest, RowLockMode},
};
use raftstore::RegionSnapshot;

use crate::{
    concurrency::memory_locks::LeadershipPeriod,
    planted::Planted,
    service::request::RequestContext,
    storage::mvcc::{Lock, MvccError, Reader, durable_row_lock},
};

impl RequestContext<'_> {
    /// Finds out whether earlier leaders have left durable row locks in the region, unless that is known.
    pub(in crate::service) fn detect_durable_locks(&self, snapshot: &RegionSnapshot) {
        let durable = &self.inner.row_locks.durable_lock_regions;
        let region = &snapshot.region;
        let period = LeadershipPeriod { term: snapshot.term, version: region.epoch.version };
        if durable.scanned_leadership_by_region.read().get(&region.id) == Some(&period)
            || self.inner.planted_bug.has(Planted::ForgetDurableLocks)
        {
            return;
        }

        // If the scan fails, assume that there are locks. That only costs seeks.
        if self.mvcc_reader(snapshot).has_durable_locks(&region.range).unwrap_or(true) {
            durable.insert(region.id);
        }
        durable.scanned_leadership_by_region.write().insert(region.id, period);
    }

    /// Returns the first of `rows` that has a durable row lock in conflict with `mode`, and that lock.
    pub(in crate::service) fn first_durable_conflict(
        &self,
        rows: &[Bytes],
        mode: RowLockMode,
    ) -> Result<Option<(Bytes, Lock)>, MvccError> {
        if !self.inner.row_locks.durable_lock_regions.contains(self.addressed_region.region) {
            return Ok(None);
        }

        let snapshot = self.inner.store.engine_snapshot();
        let reader = Reader::new(&*snapshot);
        for row in rows {
            if let Some(lock) = reader.conflicting_durable_lock(row, mode)? {
                return Ok(Some((row.clone(), lock)));
            }
        }
        Ok(None)
    }

    /// Returns the owner of a durable row lock on `row` that conflicts with `mode`. If the engine fails the read,
    /// returns timestamp zero, an unknown transaction.
    pub(in crate::service) fn conflicting_durable_lock_owner(
        &self,
        row: &[u8],
        mode: RowLockMode,
    ) -> Option<Timestamp> {
        if !self.inner.row_locks.durable_lock_regions.contains(self.addressed_region.region) {
            return None;
        }
        let snapshot = self.inner.store.engine_snapshot();
        match Reader::new(&*snapshot).conflicting_durable_lock(row, mode) {
            Ok(lock) => lock.map(|lock| lock.start_ts),
            Err(_) => Some(Timestamp::ZERO),
        }
    }

    /// Adds the rows of the durable row locks among a request's keys to those keys, so that their waiters are woken.
    pub(in crate::service) fn add_durably_locked_row_keys(&self, request: &mut ResolveRequest) {
        let rows = request.keys.iter().filter_map(|key| durable_row_lock::row_of(key, Timestamp(request.start_ts)));
        let rows = Vec::from_iter(rows.map(Bytes::copy_from_slice));
        if rows.is_empty() {
            return;
        }

        // As after the release of a lock in memory, the next writer of a row must commit after its holder.
        for row in &rows {
            self.inner.concurrency.newest_read_tracker().record_read(row);
        }
        request.keys.extend(rows);
        request.keys.sort();
        request.keys.dedup();
    }
}
