//! Hands row locks and their queues over when a leader gives keys away on purpose: in a transfer, a split or a merge.
//!
//! ```text
//!   old leader   announces ─► Raft moves the keys ─► takes their locks out of its table ─► sends them
//!                    │                                (its waiting requests go on)            │
//!   successor        ▼                 leads ├─ grace period: no row lock, no prewrite ─────► installs them, and serves
//! ```
//!
//! # Why it is safe
//!
//! A handed lock counts as held without a break, so nobody else may have had its row in between:
//!
//! 1. The old leader takes the locks out only after it has stopped serving the keys. It answers no grant, check or
//!    write without confirming its leadership afterwards, so the message has all that it has promised.
//! 2. Only the *direct* successor accepts them. After a transfer or a split, that is the leader whose log has no entry
//!    of a later term before its own, so an election without a winner does no harm. After a merge, it is the target's
//!    leader in the term from before the merge. Its region must not have changed again.
//! 3. It accepts them once, and only during its grace period ([`crate::row_locks::GracePeriods`]).
//!
//! A handover that is lost, late, refused or repeated therefore changes nothing, and the locks are lost as in a crash.
//! Safety never needs the announcement. It lets the successor outwait a slow message, and hold back releases, which
//! would overtake their locks.
//!
//! The locks bring their leases along, so the grace period ends with the handover, except for read leases. A leader
//! that is itself waiting for a handover begins no move before it has arrived, and a merge's target stays where it is.
//!
//! # How clients follow
//!
//! They are not told. Checks and writes go to the current leader anyway. The heartbeats of all but short transactions
//! go to every store. A release goes to the store that was asked for the lock, and on to the leader if that store
//! cannot be reached or has given the lock away.
//!
//! # Why not through the log
//!
//! TiKV proposes its locks before a transfer. That would need a new format in the log, stop all grants for a Raft round
//! before each move, and leave records that a second write must remove. It would also carry no queues. A message costs
//! half a round trip, which passes while the successor commits its first entry. A store of cluster version 8 takes these
//! messages for empty heartbeats.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::future::join_all;
use proto::{
    KeyRange, PD_REGION, Region, RegionId, StoreId, Term,
    wire::{LockHandover, LockSuccessor, RegionError},
};
use raftstore::{AdminError, Instant, RegionSnapshot, ReplicaView, Role, Target};

use crate::{
    Client, Service,
    concurrency::row_locks::{Arrival, HandoverState, LOCK_LEASE_WITH_DRIFT, LockScope, LockTenure},
    planted::Planted,
    service::{request::BUSY_BACKOFF_MS, state::SharedServiceState},
};

/// The most bytes of one handover, which is one message. That is room for about 150,000 rows, or two million in packs.
const MAX_HANDOVER_BYTES: usize = 16 << 20;
/// How long a handover waits for the outcome of the writes in flight. They have it within a round trip of the move.
const MAX_WAIT_FOR_WRITES: Duration = Duration::from_millis(500);
/// The pause between two looks at those writes.
const WRITES_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// One planned change of a region that this store leads. A region has one at a time.
pub struct LeaderMove {
    service: Service,
    client: Client,
    region: Arc<Region>,
    tenure: LockTenure,
    /// When the leases end that this leader has inherited without their locks.
    grace_end: Instant,
}

impl Service {
    /// Prepares a transfer, split or merge of `target`, whose messages `client` will send. Fails if this store does not
    /// lead the region in that epoch, or is already moving it.
    pub async fn begin_move(&self, client: &Client, target: &Target) -> Result<LeaderMove, AdminError> {
        let inner = &self.inner;
        inner.outwait_grace(target.region, &[], HandoverState::Announced).await;

        let view =
            inner.store.replica_view(target.region).ok_or_else(|| RegionError::region_not_found(target.region))?;
        if view.role != Role::Leader {
            return Err(RegionError::not_leader(target.region, view.leader, view.term).into());
        }
        if view.region.epoch != target.epoch {
            return Err(view.epoch_mismatch().into());
        }

        let remaining_grace = inner.remaining_grace(target.region, &[], HandoverState::Received);
        let grace_end = inner.clock.now() + remaining_grace;
        let tenure = inner.lock_tenure(&view.region, view.term);
        if !inner.reserve_move(&view.region) {
            let message = format!("another change of {} is under way", target.region);
            return Err(RegionError { message, ..RegionError::server_busy("", BUSY_BACKOFF_MS) }.into());
        }
        Ok(LeaderMove { service: self.clone(), client: client.clone(), region: view.region.clone(), tenure, grace_end })
    }

    /// Returns the regions with a move whose row locks have not been delivered yet.
    pub fn moving_regions(&self) -> BTreeSet<RegionId> {
        self.inner.row_locks.handovers.moving_regions.lock().clone()
    }

    /// Takes the row locks of `range` out for `successor`. This store must have led these keys in `tenure`, and must
    /// serve them no longer.
    pub(crate) fn take_row_locks(
        &self,
        range: &KeyRange,
        tenure: &LockTenure,
        successor: LockSuccessor,
        grace_end: Instant,
    ) -> LockHandover {
        let inner = &self.inner;
        let handover = inner.row_locks.take_range(range, tenure, MAX_HANDOVER_BYTES);
        let leases_end = grace_end.max(inner.caches.read_leases.latest_lease_expiry(range));
        let grace_us = handover.grace_us.max(leases_end.since(inner.clock.now()).as_micros() as u64);
        LockHandover { successor: Some(successor), grace_us, ..handover }
    }
}

impl LeaderMove {
    /// Returns the region, epoch and term for which the change must be requested.
    pub fn target(&self) -> Target {
        Target { region: self.region.id, epoch: self.region.epoch, term: Some(self.tenure.scope.term) }
    }

    /// Runs `transfer`, which gives the leadership to the store `to`, and hands the row locks to whoever leads next.
    pub async fn transfer(
        self,
        to: StoreId,
        transfer: impl Future<Output = Result<(), AdminError>>,
    ) -> Result<(), AdminError> {
        if self.region.id == PD_REGION {
            return transfer.await;
        }
        let successor = successor_by_election(&self.region, self.tenure.scope.term);
        self.announce(to, successor).await?;

        // The term may have ended although the transfer has failed.
        let outcome = transfer.await;
        let view = self.service.inner.store.replica_view(self.region.id);
        if view.is_none_or(|view| view.term != self.tenure.scope.term) {
            self.hand_over(vec![(self.region.range.clone(), successor)]).await;
        } else {
            self.client.withdraw_handover(to, successor).await;
        }
        outcome
    }

    /// Runs `split`, which makes `new_regions` and returns all parts in key order, and hands the row locks of each new
    /// region to its first leader.
    pub async fn split(
        self,
        new_regions: &[RegionId],
        split: impl Future<Output = Result<Vec<Region>, AdminError>>,
    ) -> Result<(), AdminError> {
        // This store campaigns first. Any other winner waits for the usual grace period.
        let initial_term = raftstore::keys::INITIAL.term;
        for region in new_regions {
            self.service.inner.expect_arrival(Arrival::Election(*region, initial_term));
        }

        let parts = split.await.inspect_err(|_| {
            for region in new_regions {
                self.service.inner.give_up_arrival(Arrival::Election(*region, initial_term));
            }
        })?;
        let children = parts.iter().rev().filter(|part| part.id != self.region.id);
        let moves =
            Vec::from_iter(children.map(|child| (child.range.clone(), successor_by_election(child, initial_term))));
        self.hand_over(moves).await;
        Ok(())
    }

    /// Runs `merge`, which merges the region into its neighbour `into`, and hands the row locks to that one's leader.
    pub async fn merge(
        self,
        into: &Region,
        merge: impl Future<Output = Result<Region, AdminError>>,
    ) -> Result<(), AdminError> {
        let refusal = |reason: &str| AdminError::Refused(format!("{} {reason}", into.id));
        let version = raftstore::version_after_merge(&self.region, into).ok_or_else(|| refusal("is no neighbour"))?;
        let view = self.service.inner.store.replica_view(into.id).ok_or_else(|| refusal("has no replica here"))?;
        let leader = view.leader.ok_or_else(|| RegionError::not_leader(into.id, None, view.term))?;

        let successor = LockSuccessor { region_id: into.id.0, version, term: view.term.0, is_merge: true };
        self.announce(leader.store, successor).await?;
        if let Err(error) = merge.await {
            self.client.withdraw_handover(leader.store, successor).await;
            return Err(error);
        }
        self.hand_over(vec![(self.region.range.clone(), successor)]).await;
        Ok(())
    }

    /// Tells `store` to wait for the handover. A store that does not answer could not get it, so no keys move there.
    async fn announce(&self, store: StoreId, successor: LockSuccessor) -> Result<(), AdminError> {
        if self.client.announce_handover(store, successor).await {
            return Ok(());
        }
        Err(AdminError::Refused(format!(
            "{store} does not answer, or cannot take the row locks of {} now",
            self.region.id
        )))
    }

    /// Takes the locks of each range out, in the given order, and delivers them.
    async fn hand_over(&self, moves: Vec<(KeyRange, LockSuccessor)>) {
        // A commit that has entered the log releases its locks here, also after the move.
        let inner = &self.service.inner;
        let deadline = inner.clock.now() + MAX_WAIT_FOR_WRITES;
        while moves.iter().any(|(range, _)| inner.row_locks.has_pending_release(range)) && inner.clock.now() < deadline
        {
            inner.clock.sleep(WRITES_POLL_INTERVAL).await;
        }

        let mut deliveries = Vec::new();
        for (range, successor) in moves {
            let handover = self.service.take_row_locks(&range, &self.tenure, successor, self.grace_end);
            deliveries.push(self.client.deliver_handover(handover));
        }
        join_all(deliveries).await;
    }
}

impl Drop for LeaderMove {
    fn drop(&mut self) {
        self.service.inner.row_locks.handovers.moving_regions.lock().remove(&self.region.id);
    }
}

/// Names the first leader of `region` after that of `term`.
fn successor_by_election(region: &Region, term: Term) -> LockSuccessor {
    LockSuccessor { region_id: region.id.0, version: region.epoch.version, term: term.0, is_merge: false }
}

impl SharedServiceState {
    /// Notes that `region` is about to move. Returns `false` if another move involves it: a second handover would be
    /// empty and could overtake the first, and a merge's source would miss the leader that it has named.
    fn reserve_move(&self, region: &Region) -> bool {
        let handovers = &self.row_locks.handovers;
        let mut moving_regions = handovers.moving_regions.lock();
        let expects_merge =
            handovers.grace_periods.lock().expects_merge(region.id, region.epoch.version, self.clock.now());
        !expects_merge && moving_regions.insert(region.id)
    }

    /// Notes an announcement. Returns `false` for a merge into a region that this store will not go on leading.
    pub(super) fn accept_announcement(&self, successor: LockSuccessor) -> bool {
        let region = RegionId(successor.region_id);
        let moving_regions = self.row_locks.handovers.moving_regions.lock();
        let leads = |view: Arc<ReplicaView>| view.role == Role::Leader && view.term.0 == successor.term;
        if successor.is_merge
            && (moving_regions.contains(&region) || !self.store.replica_view(region).is_some_and(leads))
        {
            return false;
        }
        self.expect_arrival(successor.into());
        true
    }

    /// Makes the grace period after `arrival` wait for a handover.
    fn expect_arrival(&self, arrival: Arrival) {
        let mut grace_periods = self.row_locks.handovers.grace_periods.lock();
        grace_periods.announce(arrival, self.clock.now());
    }

    /// Undoes [`Self::expect_arrival`], unless the handover has been received.
    pub(super) fn give_up_arrival(&self, arrival: Arrival) {
        self.row_locks.handovers.grace_periods.lock().withdraw(arrival);
        self.row_locks.handovers.grace_shortened.notify_waiters();
    }

    /// Installs the locks of `handover`, if the leader of `snapshot` may. Returns whether it has.
    pub(super) fn receive_handover(&self, snapshot: &RegionSnapshot, handover: LockHandover) -> bool {
        let successor = handover.successor.unwrap_or_default();
        let arrival = Arrival::from(successor);
        let range = KeyRange::from(handover.range.clone().unwrap_or_default());
        let grace = Duration::from_micros(handover.grace_us).min(LOCK_LEASE_WITH_DRIFT);

        let mut is_installed = false;
        if let Some(arrived_at) = self.arrival_time(snapshot, successor, &range) {
            let scope = self.lock_tenure(&snapshot.region, snapshot.term).scope;
            is_installed = self.row_locks.install(handover, scope, |grace_periods, now| {
                let is_first = grace_periods.after(arrival, arrived_at).handover != HandoverState::Received;
                grace_periods.receive(arrival, arrived_at, now + grace, now)
                    || (is_first && self.planted_bug.has(Planted::InstallLateHandover))
            });
        }

        if is_installed {
            self.row_locks.handovers.grace_shortened.notify_waiters();
        } else {
            self.give_up_arrival(arrival);
        }
        is_installed
    }

    /// Returns when the leader of `snapshot` has got exactly the keys `range`, if it is `successor`.
    fn arrival_time(&self, snapshot: &RegionSnapshot, successor: LockSuccessor, range: &KeyRange) -> Option<Instant> {
        let region = &snapshot.region;
        let tenure = self.store.tenure(region.id);
        if (region.id.0, region.epoch.version, snapshot.term) != (successor.region_id, successor.version, tenure.term) {
            return None;
        }

        if successor.is_merge {
            let merge =
                tenure.merges.last().filter(|merge| merge.version == successor.version && merge.keys == *range)?;
            (tenure.term.0 == successor.term).then_some(merge.at)
        } else {
            tenure.elected_at.filter(|_| tenure.previous_term.0 == successor.term && region.range == *range)
        }
    }

    /// Returns whether a planted bug takes a lock from `grant` for held, because its handover was announced.
    pub(super) fn trusts_lost_handover(&self, grant: LockScope) -> bool {
        if !self.planted_bug.has(Planted::TrustLostHandover) {
            return false;
        }
        let arrival = Arrival::Election(grant.region, grant.term);
        let period_after = |elected_at| self.row_locks.handovers.grace_periods.lock().after(arrival, elected_at);
        let period = self.store.tenure(grant.region).elected_at.map(period_after);
        period.is_some_and(|period| period.handover == HandoverState::Announced)
    }
}
