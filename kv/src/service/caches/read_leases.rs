//! Read leases: a store's promise that it writes nothing to a table for a short time. The holder then answers
//! latest-version reads from its own follower (`client/read/leases.rs`).
//!
//! ```text
//!   first request ├── quiet period: no write of the table ──┤ each request gets a lease and the region's read index
//!   write         latches ─► restart the quiet period ─► wait for the last lease ─► commit timestamp ─► propose
//! ```
//!
//! A store *watches* only the tables that gateways ask for, so without them a write costs one atomic load. A write
//! looks for watches after it has its latches. One that looked too early still holds them, so a quiet period also lasts
//! until all commands from before it have ended. From then on the applied index covers a version or a lock of every
//! write of the table. It stays the read index for the whole term and epoch, whatever is written to other tables.
//! Commits and rollbacks of locks need not wait, because a follower leaves a locked key to the leader.
//!
//! The store does not learn which keys were read. So the end of a table's leases counts as a latest-version read of all
//! keys, and later writes commit above a timestamp from after it (`newest.rs`).
//!
//! Watches belong to the store, so they outlast splits, merges and terms. Any other store or process that comes to lead
//! the keys waits for its grace period (`lock_leases.rs`), and then renews `max_ts`. No lease is ever revoked.

use std::{collections::BTreeMap, sync::atomic::Ordering, time::Duration};

use bytes::Bytes;
use proto::{KeyRange, LogIndex, Timestamp, keyspace::user_table, wire::RegionError};
use raftstore::{RegionSnapshot, Target};

use super::lease_registry::{ReadLeaseGrant, WriteFreePeriod};
use crate::{
    Service,
    caches::row_cache::LARGEST_VALUE_BYTES,
    concurrency::row_locks::{LOCK_LEASE_WITH_DRIFT, MAX_DRIFT_PERCENT},
    planted::Planted,
    protocol::READ_LEASE_DURATION,
    service::{request::RequestContext, state::SharedServiceState},
    storage::mvcc::Reader,
    waits::WaitEvent,
};

/// How long a store honours a lease: [`READ_LEASE_DURATION`] and the allowance for drift.
const READ_LEASE_WITH_DRIFT: Duration =
    Duration::from_micros(READ_LEASE_DURATION.as_micros() as u64 * 100 / (100 - MAX_DRIFT_PERCENT));
const _: () = assert!(READ_LEASE_WITH_DRIFT.as_micros() <= LOCK_LEASE_WITH_DRIFT.as_micros());
/// Maximum number of tables that a store watches. Further ones get no leases.
const MAX_READ_LEASE_TABLES: usize = 1024;
/// A watch or a read index that nobody has asked for in this time is dropped.
const LEASE_TRACKING_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long after a grant a region is kept from hibernating, which would end its leader lease.
const KEEP_AWAKE_AFTER_GRANT: Duration = Duration::from_secs(1);

impl Service {
    /// Returns the newest value of `key` in this store's replica, for the holder of a read lease. Returns `None` if the
    /// leader must answer: the replica has not applied `read_index` in the target's epoch, or the key is locked.
    pub fn get_under_lease(&self, target: &Target, read_index: LogIndex, key: &[u8]) -> Option<Option<Bytes>> {
        let inner = &*self.inner;
        let is_readable = || {
            let replica = inner.store.applied(target);
            replica.is_some_and(|(view, applied)| applied >= read_index && view.region.range.contains(key))
        };
        if !is_readable() {
            return None;
        }

        // The row cache is no snapshot, so its value counts only if the replica is still readable afterwards.
        let cached_value = inner.caches.rows_if_enabled().and_then(|cache| cache.value_at(key, Timestamp::MAX));
        let value = match cached_value {
            Some(value) if is_readable() => value,
            _ => {
                let snapshot = inner.store.applied_snapshot(target, read_index)?;
                let reader = Reader::new(snapshot.engine.as_ref());
                let (Ok(None), Ok(value)) = (reader.lock(key), reader.get(key, Timestamp::MAX)) else { return None };
                if value.as_ref().map_or(0, Bytes::len) <= LARGEST_VALUE_BYTES {
                    let is_follower = true;
                    inner.queue_cache_fill(*target, key, key, Timestamp::ZERO, is_follower);
                }
                value
            }
        };

        inner.follower_read_counters.under_lease.fetch_add(1, Ordering::Relaxed);
        Some(value)
    }
}

impl SharedServiceState {
    /// Ends the quiet periods of `tables`, and drops the watches whose leases are over. Returns the remaining time of
    /// the other leases. A write must repeat the call until that is zero.
    fn stop_read_leases(&self, tables: &[u64]) -> Duration {
        if tables.is_empty() {
            return Duration::ZERO;
        }

        let leases = &self.caches.read_leases;
        let mut watches = leases.watched_tables.lock();
        let now = self.clock.now();
        let mut remaining = Duration::ZERO;
        let mut was_read = false;
        for table in tables {
            let Some(watch) = watches.get_mut(table) else { continue };
            watch.period_since_last_write = None;
            if let Some(end) = watch.leases_end.filter(|end| now < *end) {
                remaining = remaining.max(end.since(now));
            } else {
                was_read |= watch.leases_end.is_some();
                watches.remove(table);
            }
        }

        // This comes before any other write can see that the watch is gone.
        if was_read {
            self.concurrency.newest_read_tracker().record_read_of_all_keys();
        }
        leases.has_write_watched_tables.store(!watches.is_empty(), Ordering::SeqCst);
        if self.planted_bug.has(Planted::WriteUnderReadLease) { Duration::ZERO } else { remaining }
    }

    /// Drops idle watches, and keeps the regions with leases awake. Call it more often than every
    /// [`KEEP_AWAKE_AFTER_GRANT`].
    pub(in crate::service) fn maintain_read_leases(&self) {
        let now = self.clock.now();
        let mut idle_tables = Vec::new();
        let mut busy_regions = BTreeMap::new();
        for (table, watch) in self.caches.read_leases.watched_tables.lock().iter_mut() {
            if now.since(watch.last_request_at) > LEASE_TRACKING_IDLE_TIMEOUT {
                idle_tables.push(*table);
            } else if let Some(period) = &mut watch.period_since_last_write {
                period.grants_by_region.retain(|_, grant| now.since(grant.granted_at) < LEASE_TRACKING_IDLE_TIMEOUT);
                for grant in period
                    .grants_by_region
                    .values()
                    .filter(|grant| now.since(grant.granted_at) < KEEP_AWAKE_AFTER_GRANT)
                {
                    busy_regions.insert(grant.leader_region_and_term.region, grant.leader_region_and_term);
                }
            }
        }

        self.stop_read_leases(&idle_tables);
        for target in busy_regions.values() {
            self.store.keep_awake(target);
        }
    }
}

impl RequestContext<'_> {
    /// Grants a lease on the table of `key` in the request's region, and returns its read index. Returns `None` unless
    /// that is a quiet user table, and this store has the leader lease.
    pub(in crate::service) fn grant_read_lease(&self, key: &[u8]) -> Option<u64> {
        let inner = self.inner;
        let leases = &self.inner.caches.read_leases;
        let table = user_table(key)?;
        let limits = *leases.grant_conditions.lock();

        // In this order, the snapshot has the writes of all commands before `oldest_command`.
        let oldest_command = inner.latches.unfinished_command_ids().start;
        let snapshot = inner.store.try_snapshot(&self.addressed_region)?.ok()?;
        let leadership = Target { term: Some(snapshot.term), ..self.addressed_region };

        let mut watches = leases.watched_tables.lock();
        let now = inner.clock.now();
        if watches.len() >= MAX_READ_LEASE_TABLES && !watches.contains_key(&table) {
            return None;
        }

        // Watch the table, so that its writes restart the quiet period (the time without a write) and wait for leases.
        leases.has_write_watched_tables.store(true, Ordering::SeqCst);
        let watch = watches.entry(table).or_default();
        watch.last_request_at = now;
        let period = watch.period_since_last_write.get_or_insert_with(|| WriteFreePeriod {
            start: now,
            first_command_id_after_start: inner.latches.unfinished_command_ids().end,
            grants_by_region: BTreeMap::new(),
        });
        // The table must have been quiet for long enough, and every command from before that time must have ended.
        if now.since(period.start) < limits.quiet_period || oldest_command < period.first_command_id_after_start {
            return None;
        }

        // Check again under the mutex, so that the handover after a leader transfer cannot miss this lease.
        inner.store.leased(&leadership)?;
        let previous =
            period.grants_by_region.get(&leadership.region).filter(|grant| grant.leader_region_and_term == leadership);
        let read_index = previous.map_or(snapshot.applied, |grant| grant.read_index);
        period.grants_by_region.insert(
            leadership.region,
            ReadLeaseGrant { leader_region_and_term: leadership, read_index, granted_at: now },
        );
        watch.leases_end = Some(now + READ_LEASE_WITH_DRIFT);
        Some(read_index.0)
    }

    /// Waits until this store has no read lease on the tables of `keys`. The caller must hold a latch guard, and none
    /// is granted while it does.
    pub(in crate::service) async fn wait_for_read_leases(&self, keys: &[Bytes]) -> Result<(), RegionError> {
        self.wait_for_table_leases(self.inner.caches.read_leases.watched_tables_of_keys(keys)).await
    }

    /// Like [`Self::wait_for_read_leases`], for all tables in `range`.
    pub(in crate::service) async fn wait_for_range_read_leases(&self, range: &KeyRange) -> Result<(), RegionError> {
        self.wait_for_table_leases(self.inner.caches.read_leases.watched_tables_in_range(range)).await
    }

    /// Stops new read leases on `tables`, and waits until the granted ones have ended.
    async fn wait_for_table_leases(&self, tables: Vec<u64>) -> Result<(), RegionError> {
        loop {
            let remaining = self.inner.stop_read_leases(&tables);
            if remaining.is_zero() {
                return Ok(());
            }
            // A timer may round a very short pause down to none.
            let timer = self.inner.clock.sleep(remaining.max(Duration::from_millis(1)));
            self.await_with_deadline(WaitEvent::Lease, "waiting for read leases", timer).await?;
        }
    }

    /// Stops the leases in `range` for a write that must not wait, because it holds all latches. Fails with
    /// `ServerBusy` while a lease of this or an earlier leader may be in use.
    pub(in crate::service) fn refuse_if_read_leased(
        &self,
        snapshot: &RegionSnapshot,
        range: &KeyRange,
    ) -> Result<(), RegionError> {
        let remaining = self.inner.stop_read_leases(&self.inner.caches.read_leases.watched_tables_in_range(range));
        if remaining.is_zero() && !self.is_in_grace_period(snapshot) {
            return Ok(());
        }
        let busy = RegionError::server_busy("", READ_LEASE_WITH_DRIFT.as_millis() as u64 + 1);
        Err(RegionError { message: "the range may have read leases".into(), ..busy })
    }
}
