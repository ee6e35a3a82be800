//! Lock leases: a store's promise that nobody else gets a row lock for a short time, even if the lock is lost.
//!
//! A row that a transaction has locked but not written, such as the parent of a foreign key, must stay locked until the
//! commit timestamp is chosen. Without a lease that takes a two-phase commit, with a check between its phases.
//!
//! ```text
//!   client       sends a lock request or a check ├─────── LOCK_LEASE_DURATION ────────┤
//!   prewrite                                        chooses its timestamp in this time, or falls back to two phases
//!   new leader                       takes over ├───── grace period: no row lock, no prewrite ─────┤
//! ```
//!
//! So the next owner of the row takes a later timestamp than the commit, and sees it. A planned move hands the locks
//! over with their leases, which ends the grace period (`handover.rs`). Leases rely on the rate of monotonic clocks, as
//! leader leases do. A pause that such a clock may have hidden (`raftstore::clock`), at the client or at the store of
//! the prewrite, ends them.
//!
//! Grace periods and handovers also cover read leases (`caches/read_leases.rs`).

use std::{pin::pin, time::Duration};

use bytes::Bytes;
use futures::future::select;
use proto::{
    KeyRange, RegionId,
    wire::{RegionError, StoreTime},
};
use raftstore::RegionSnapshot;

use crate::{
    concurrency::row_locks::{Arrival, HandoverState, MAX_HANDOVER_WAIT},
    planted::Planted,
    service::{request::RequestContext, state::SharedServiceState},
    waits::WaitEvent,
};

impl SharedServiceState {
    /// Returns the time that the grace period of `keys` has left, or that of the whole region if there are none. Only
    /// grace periods count whose handover is at least in `state`.
    pub(super) fn remaining_grace(&self, region: RegionId, keys: &[Bytes], state: HandoverState) -> Duration {
        let tenure = self.store.tenure(region);
        let now = self.clock.now();
        let is_affected = |added: &KeyRange| keys.is_empty() || keys.iter().any(|key| added.contains(key));

        let election = tenure.elected_at.filter(|elected_at| now < *elected_at + MAX_HANDOVER_WAIT);
        let election = election.map(|elected_at| (Arrival::Election(region, tenure.previous_term), elected_at));
        let merges = tenure.merges.iter().rev().take_while(|merge| now < merge.at + MAX_HANDOVER_WAIT);
        let merges = merges
            .filter(|merge| is_affected(&merge.keys))
            .map(|merge| (Arrival::Merge(region, merge.version), merge.at));

        let period_after = |(arrival, at)| self.row_locks.handovers.grace_periods.lock().after(arrival, at);
        let periods = merges.chain(election).map(period_after).filter(|period| period.handover >= state);
        periods.map(|period| period.end.since(now)).max().unwrap_or_default()
    }

    /// Waits until [`Self::remaining_grace`] is zero.
    pub(super) async fn outwait_grace(&self, region: RegionId, keys: &[Bytes], state: HandoverState) {
        loop {
            // Listen before the check, so that a handover that arrives in between is not missed.
            let shortened = pin!(self.row_locks.handovers.grace_shortened.notified());
            let remaining = self.remaining_grace(region, keys, state);
            if remaining.is_zero() {
                return;
            }

            // A timer may round a very short pause down to none.
            _ = select(shortened, self.clock.sleep(remaining.max(Duration::from_millis(1)))).await;
        }
    }

    /// Returns this store's monotonic time, or `None` while its process has no id.
    pub(crate) fn monotonic_store_time(&self) -> Option<StoreTime> {
        let process_id = self.concurrency.newest_read_tracker().process_id_and_read_count()?.life;
        let time = self.clock.lease_time();
        // Each pause changes the id, because times that a client derives from an earlier reading are too late by its
        // length.
        let process_id = process_id.wrapping_add(time.resumed_at.0.as_nanos() as u64);
        Some(StoreTime { process_id, micros: time.now.0.as_micros() as u64 })
    }
}

impl RequestContext<'_> {
    /// Waits until no lease of an earlier leader can cover one of `keys`, and none of their locks can still arrive.
    pub(crate) async fn wait_for_inherited_lock_leases(
        &self,
        snapshot: &RegionSnapshot,
        keys: &[Bytes],
    ) -> Result<(), RegionError> {
        if self.inner.planted_bug.has(Planted::SkipGracePeriod) {
            return Ok(());
        }
        let grace = self.inner.outwait_grace(snapshot.region.id, keys, HandoverState::Received);
        self.await_with_deadline(WaitEvent::Lease, "waiting for the lock leases of the previous leader", grace).await
    }

    /// Waits for the row locks of `keys`, as long as their handover is at least in `state`.
    pub(crate) async fn wait_for_handover(&self, keys: &[Bytes], state: HandoverState) -> Result<(), RegionError> {
        let grace = self.inner.outwait_grace(self.addressed_region.region, keys, state);
        self.await_with_deadline(WaitEvent::Lease, "waiting for the row locks of the previous leader", grace).await
    }

    /// Returns whether some keys of the region are in their grace period.
    pub(crate) fn is_in_grace_period(&self, snapshot: &RegionSnapshot) -> bool {
        !self.inner.remaining_grace(snapshot.region.id, &[], HandoverState::Received).is_zero()
    }

    /// Returns whether a prewrite's lock leases are certainly still valid.
    pub(crate) fn is_lock_lease_valid(&self, lease_end: Option<StoreTime>) -> bool {
        let is_before =
            |(now, end): (StoreTime, StoreTime)| now.process_id == end.process_id && now.micros < end.micros;
        self.inner.monotonic_store_time().zip(lease_end).is_some_and(is_before)
            || self.inner.planted_bug.has(Planted::CommitPastLockLease)
    }
}
