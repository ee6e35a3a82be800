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
//! So the next owner of the row takes a later timestamp than the commit, and sees it. A leader that knows when the
//! leases of its predecessors end needs no full grace period: after a split, or when the old leader tells it in a
//! transfer. Leases rely on the rate of monotonic clocks, as leader leases do. A pause that such a clock may have
//! hidden (`raftstore::clock`), at the client or at the store of the prewrite, ends them.
//!
//! Grace periods and handovers also cover read leases (`caches/read_leases.rs`).

use std::{pin::pin, time::Duration};

use futures::future::select;
use proto::{
    KeyRange, Region, RegionId, Term,
    wire::{LockLeaseHandover, RegionError, StoreTime},
};
use raftstore::{Instant, RegionSnapshot};

use super::inherited::LeaseHandover;
use crate::{
    Service,
    concurrency::row_locks::{LOCK_LEASE_WITH_DRIFT, LockScope},
    planted::Planted,
    service::{request::RequestContext, state::SharedServiceState},
};

impl Service {
    /// Returns when the lock leases end that other stores have granted in `region`, which this store leads in `term`.
    pub fn grace_period_end(&self, region: &Region, term: Term) -> Instant {
        self.inner.inherited_lock_leases_end(region, term, |_| true)
    }

    /// Records that `child` was split off `parent`, so that row locks and leases from before the split still count.
    /// This store must have led `parent` in `term` throughout the split.
    pub fn region_split(&self, parent: &Region, term: Term, child: &Region) {
        // The locks carry over to the new region's first leader, whose term is one above the initial term.
        let scope = LockScope { region: child.id, term: Term(raftstore::keys::INITIAL.term.0 + 1) };
        let locks = &self.inner.row_locks;
        let leases_end = self.grace_period_end(parent, term);
        locks.record_region_split(LockScope { region: parent.id, term }, scope);
        locks.lease_handovers.record(LeaseHandover { new_leadership: scope, range: child.range.clone(), leases_end });
    }

    /// Returns the message that shortens the next leader's grace period. This store must have led `region` in `term`,
    /// and must lead it no longer. `grace_period_end` is its own, taken before the transfer.
    pub fn lock_lease_handover(&self, region: &Region, term: Term, grace_period_end: Instant) -> LockLeaseHandover {
        // The next leader must honour this store's row lock leases and read leases, and those that it has inherited.
        let leases_end = self.inner.row_locks.latest_lease_expiry(&region.range).max(grace_period_end);
        let leases_end = leases_end.max(self.inner.caches.read_leases.latest_lease_expiry(&region.range));
        LockLeaseHandover {
            region_id: region.id.0,
            term: term.0 + 1,
            range: Some((&region.range).into()),
            remaining_us: leases_end.since(self.inner.clock.now()).as_micros() as u64,
        }
    }
}

impl SharedServiceState {
    /// Returns the end of the region's grace period, which may be in the past. That of a merge counts only if
    /// `is_affected` accepts the keys that the merge has added.
    fn inherited_lock_leases_end(
        &self,
        region: &Region,
        term: Term,
        is_affected: impl Fn(&KeyRange) -> bool,
    ) -> Instant {
        let tenure = self.store.tenure(region.id);
        let now = self.clock.now();

        // A handover tells when the predecessors' leases really end, which may shorten the wait after an election.
        let election_end =
            tenure.elected_at.map(|elected_at| elected_at + LOCK_LEASE_WITH_DRIFT).filter(|end| *end > now);
        let election_end = election_end
            .map(|end| end.min(self.row_locks.lease_handovers.inherited_leases_expiry(region, term).unwrap_or(end)));

        let merge =
            tenure.last_merge.filter(|(merged_at, keys)| *merged_at + LOCK_LEASE_WITH_DRIFT > now && is_affected(keys));
        let merge_end = merge.map(|(merged_at, _)| merged_at + LOCK_LEASE_WITH_DRIFT);
        election_end.max(merge_end).unwrap_or_default()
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
    /// Waits until no lease of an earlier leader can cover one of `keys`.
    pub(crate) async fn wait_for_inherited_lock_leases(
        &self,
        snapshot: &RegionSnapshot,
        keys: &[bytes::Bytes],
    ) -> Result<(), RegionError> {
        let inner = self.inner;
        let is_affected = |range: &KeyRange| keys.iter().any(|key| range.contains(key));
        loop {
            // Listen before the check, so that a handover that arrives in between is not missed.
            let handover = pin!(inner.row_locks.lease_handovers.handover_arrived.notified());
            let remaining =
                inner.inherited_lock_leases_end(&snapshot.region, snapshot.term, is_affected).since(inner.clock.now());
            if remaining.is_zero() || inner.planted_bug.has(Planted::SkipGracePeriod) {
                return Ok(());
            }

            // A timer may round a very short pause down to none.
            let timer = inner.clock.sleep(remaining.max(Duration::from_millis(1)));
            self.await_with_deadline("waiting for the lock leases of the previous leader", select(handover, timer))
                .await?;
        }
    }

    /// Returns whether some keys of the region are in their grace period.
    pub(crate) fn is_in_grace_period(&self, snapshot: &RegionSnapshot) -> bool {
        self.inner.inherited_lock_leases_end(&snapshot.region, snapshot.term, |_| true) > self.inner.clock.now()
    }

    /// Returns whether a prewrite's lock leases are certainly still valid.
    pub(crate) fn is_lock_lease_valid(&self, lease_end: Option<StoreTime>) -> bool {
        let is_before =
            |(now, end): (StoreTime, StoreTime)| now.process_id == end.process_id && now.micros < end.micros;
        self.inner.monotonic_store_time().zip(lease_end).is_some_and(is_before)
            || self.inner.planted_bug.has(Planted::CommitPastLockLease)
    }

    /// Records when the previous leader's leases end, which shortens this store's wait after a leader transfer.
    pub(super) fn record_lease_handover(
        &self,
        LockLeaseHandover { region_id, term, range, remaining_us }: LockLeaseHandover,
    ) {
        self.inner.row_locks.lease_handovers.record(LeaseHandover {
            new_leadership: LockScope { region: RegionId(region_id), term: Term(term) },
            range: range.unwrap_or_default().into(),
            leases_end: self.inner.clock.now() + Duration::from_micros(remaining_us).min(LOCK_LEASE_WITH_DRIFT),
        });
    }
}
