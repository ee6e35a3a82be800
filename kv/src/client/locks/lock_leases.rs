//! The client's side of lock leases (`service/locks/lock_leases.rs`): renewing them before a commit, and expressing
//! their end on the clock of each store that gets a prewrite.

use std::{collections::BTreeSet, time::Duration};

use futures::future::{join, join_all};
use proto::{
    StoreId, Timestamp,
    wire::{Mutation, RowLocksAction, RowLocksRequest, StoreTime},
};
use raftstore::Instant;

use super::held_locks::LockToVerify;
use crate::{
    Client, Error, client::routing::stores::MAX_CLOCK_READING_AGE, concurrency::row_locks::LOCK_LEASE_DURATION,
};

/// A commit with more unwritten row locks than this uses no leases, because it might have to check all of them twice.
const MAX_LEASED_LOCKS: usize = 256;

impl Client {
    /// Returns whether a commit can rely on leases of `locks`, instead of checking them after its prewrites.
    pub(crate) fn can_use_lock_leases(&self, locks: &[LockToVerify]) -> bool {
        (1..=MAX_LEASED_LOCKS).contains(&locks.len()) && locks.iter().all(|lock| lock.is_leasable)
    }

    /// Returns the start of the oldest lease of `locks`, if each has one that is younger than `max_age`.
    pub(crate) fn oldest_lock_lease_start(&self, locks: &[LockToVerify], max_age: Duration) -> Option<Instant> {
        // `None` is the least value, so one lock without a lease gives no start.
        let start = locks.iter().map(|lock| lock.lease_start.filter(|_| lock.is_leasable)).min()??;
        self.inner.clock.lease_time().is_within(start, start + max_age).then_some(start)
    }

    /// Returns the time on the clock of `store` that stands for `end`, the end of lock leases on this node's clock.
    /// Returns `None` without a reading of that clock, or if this node may have been paused during the leases.
    pub(crate) fn lock_lease_end_at_store(&self, store: StoreId, end: Instant) -> Option<StoreTime> {
        // The pause is looked for last, because a reading from after it would put the end too late.
        let store_end = self.inner.stores.clock_readings.lock().min_store_time_at(store, end)?;
        self.inner.clock.lease_time().is_unpaused_since(end.earlier_by(LOCK_LEASE_DURATION)).then_some(store_end)
    }

    /// Returns those leaders of the sorted `mutations` whose clocks have no recent reading.
    pub(crate) fn leaders_with_unknown_clock(&self, mutations: &[Mutation]) -> BTreeSet<StoreId> {
        let mut leaders = self.cached_leader_stores(mutations).unwrap_or_default();
        let now = self.inner.clock.now();
        let clocks = self.inner.stores.clock_readings.lock();
        leaders
            .retain(|store| clocks.0.get(store).is_none_or(|(_, arrival)| now.since(*arrival) > MAX_CLOCK_READING_AGE));
        leaders
    }

    /// Renews the leases of `locks`, and reads the clocks that the prewrites of `mutations` need. Returns the start of
    /// the new leases. Fails with [`Error::Conflict`] if a lock was lost.
    pub(crate) async fn renew_lock_leases(
        &self,
        start_ts: Timestamp,
        locks: &[LockToVerify],
        mutations: &[Mutation],
    ) -> Result<Instant, Error> {
        // A keep-alive for no transaction does nothing, but its reply carries the store's clock.
        let ping = RowLocksRequest { action: RowLocksAction::Keep as i32, ..RowLocksRequest::default() };
        let stores = self.leaders_with_unknown_clock(mutations);

        // The leases count from before the requests, so they end here no later than at the stores.
        let start = self.inner.clock.now();
        let pings =
            join_all(Vec::from_iter(stores.into_iter().map(|store| self.send_row_locks_request(store, ping.clone()))));
        let (lock_check, _) =
            join(self.verify_row_locks(start_ts, locks.to_vec(), self.new_operation_deadline()), pings).await;
        lock_check.map(|()| start)
    }
}
