//! The stores' half of the read barrier (`client/read/barrier.rs`): Raft's ReadIndex for many regions and one snapshot.
//!
//! ```text
//!   leader    raise max_ts ─► list the keys in flight ─► still the leader? ─► read index := applied index
//!   follower  wait until the read index is applied ─► read any key that was not listed
//! ```
//!
//! These are the steps of a leader's read, in the same order. A write that is visible at the snapshot is either still
//! in flight, and listed, or has left a version or a lock at the read index. So the leader never waits for a write.
//!
//! A hibernating leader has no lease, and waking it would cost a round trip. But with three voters, the leader and the
//! caller are a quorum. If both were in the leader's term after PD issued the snapshot, any later leader is elected
//! after that, and commits above the snapshot. Any other region without a lease is left out of the answer.
//!
//! A follower normally learns the commit index late (`raftstore::store::deferred_append`). So the leader sends it at
//! once to a caller that is behind, and it arrives together with the answer.

use std::{sync::atomic::Ordering, time::Duration};

use futures::future::{Either, select};
use proto::{
    LogIndex, PD_REGION, PeerRole, Region, RegionId, StoreId, Timestamp,
    wire::{
        FollowerProgress, ReadBarrierRequest, ReadBarrierResponse, RegionError, RegionReadIndex, kv_response::Body,
    },
};
use raftstore::{RegionSnapshot, Role, Target};

use crate::{
    Reply, Service,
    planted::Planted,
    protocol::MAX_BARRIER_REGIONS,
    service::{
        request::{RequestContext, reply_with_body},
        state::SharedServiceState,
    },
};

/// A region whose keys in flight have more bytes than this gets no read index: a few hundred keys.
const MAX_IN_FLIGHT_KEY_BYTES: usize = 8 << 10;
/// How long a read waits for its replica to apply the read index: enough for a few log syncs.
const APPLY_TIMEOUT: Duration = Duration::from_millis(25);
/// How long a replica is not waited for after such a timeout.
const LAGGING_REPLICA_BACKOFF: Duration = Duration::from_millis(500);

impl Service {
    /// Starts to renew the lease of a hibernating region that this store leads, ahead of a read.
    pub fn wake(&self, target: &Target) {
        if self.inner.store.applied(target).is_some_and(|(view, _)| view.asleep) {
            self.inner.store.keep_awake(target);
        }
    }

    /// Describes this store's replica for a read barrier. Call it after the snapshot's timestamp was issued. Returns
    /// `None` unless the replica is readable, and is its region's leader or keeps up with it.
    pub fn follower_progress(&self, target: &Target) -> Option<FollowerProgress> {
        let (view, applied) = self.inner.store.applied(target)?;
        if !matches!(view.role, Role::Follower | Role::Leader) || self.inner.is_replica_lagging(target.region) {
            return None;
        }

        Some(FollowerProgress {
            region_id: target.region.0,
            epoch: Some(target.epoch.into()),
            term: view.term.0,
            applied_index: applied.0,
            reads: 0,
            max_commit_ts: self.inner.caches.max_written_commit_ts.load(Ordering::SeqCst),
        })
    }
}

impl SharedServiceState {
    fn is_replica_lagging(&self, region: RegionId) -> bool {
        self.follower_read_counters
            .lagging_until_by_region
            .lock()
            .get(&region)
            .is_some_and(|until| self.clock.now() < *until)
    }

    /// Returns the read index of one region for the follower on `caller`. `max_ts` must have been raised to `ts`.
    fn read_index_for_follower(
        &self,
        ts: Timestamp,
        caller: StoreId,
        follower: &FollowerProgress,
    ) -> Option<RegionReadIndex> {
        let target = Target { region: RegionId(follower.region_id), epoch: follower.epoch?.into(), term: None };
        let (view, _) = self.store.applied(&target).filter(|_| target.region != PD_REGION)?;

        let mut keys_in_flight = self.concurrency.keys_in_flight(&view.region.range, ts, MAX_IN_FLIGHT_KEY_BYTES)?;
        if self.planted_bug.has(Planted::BarrierOmitsKeysInFlight) {
            keys_in_flight.clear();
        }

        // The applied index is taken last. A write that had left the flight before the keys were listed is then at or
        // below it.
        let is_leader =
            self.store.leased(&target).is_some() || self.is_hibernated_leader_confirmed(caller, follower, &target);
        let (_, applied) = self.store.applied(&target).filter(|_| is_leader)?;
        Some(RegionReadIndex { region_id: follower.region_id, read_index: applied.0, keys_in_flight })
    }

    /// Returns whether this store is a hibernating leader, which still led when `caller` described its replica.
    pub(crate) fn is_hibernated_leader_confirmed(
        &self,
        caller: StoreId,
        follower: &FollowerProgress,
        target: &Target,
    ) -> bool {
        self.store.applied(target).is_some_and(|(view, _)| {
            view.asleep
                && view.serves
                && view.term.0 == follower.term
                && are_stores_a_quorum(&view.region, [view.peer.store, caller])
        })
    }
}

/// Returns whether `stores` have a majority of the region's voters, outside of a change of its members.
fn are_stores_a_quorum(region: &Region, stores: [StoreId; 2]) -> bool {
    let voters = || region.peers.iter().filter(|peer| peer.role != PeerRole::Learner);
    voters().all(|peer| peer.role == PeerRole::Voter)
        && voters().filter(|peer| stores.contains(&peer.store)).count() > voters().count() / 2
}

impl RequestContext<'_> {
    /// Returns, for each requested region that this store leads, the log index that the follower on `caller` must apply
    /// before it serves reads at the request's timestamp.
    pub(crate) async fn read_indexes_for_follower(
        &self,
        caller: StoreId,
        request: ReadBarrierRequest,
    ) -> Result<Reply, RegionError> {
        let ts = Timestamp(request.read_ts);
        let mut regions = Vec::new();
        let mut lagging_regions = Vec::new();
        // This only raises `max_ts`. Writes in flight are listed, and not waited for.
        if self.prepare_read(ts, |_, _| None).await?.is_ok() {
            for follower in request.followers.iter().take(MAX_BARRIER_REGIONS) {
                let Some(region) = self.inner.read_index_for_follower(ts, caller, follower) else { continue };
                if follower.applied_index < region.read_index {
                    lagging_regions.push(RegionId(region.region_id));
                }
                regions.push(region);
            }
        }

        // Followers normally learn the commit index late. Send it now, so that the caller's reads need not wait.
        if !lagging_regions.is_empty() {
            self.inner.store.send_commit_index(caller, lagging_regions);
        }
        Ok(reply_with_body(Body::ReadBarrier(ReadBarrierResponse { regions })))
    }

    /// Returns a snapshot of this store's replica once it has applied `index`, or `None` if that takes too long.
    pub(super) async fn snapshot_at_index(&self, index: LogIndex) -> Option<RegionSnapshot> {
        let inner = self.inner;
        let region = self.addressed_region.region;
        let index = if inner.planted_bug.has(Planted::ReadBelowReadIndex) { LogIndex(0) } else { index };

        if inner.store.applied(&self.addressed_region)?.1 < index
            && !inner.is_replica_lagging(region)
            && let Either::Right(_) =
                select(inner.store.wait_applied(region, index), inner.clock.sleep(APPLY_TIMEOUT)).await
        {
            // The wait has timed out. For a while, reads will not wait for this replica.
            let now = inner.clock.now();
            let mut lagging = inner.follower_read_counters.lagging_until_by_region.lock();
            lagging.retain(|_, until| now < *until);
            lagging.insert(region, now + LAGGING_REPLICA_BACKOFF);
        }

        inner.store.applied_snapshot(&self.addressed_region, index)
    }
}

#[cfg(test)]
mod tests {
    use proto::{Epoch, KeyRange, Peer, PeerId};

    use super::*;

    #[test]
    fn a_leader_and_its_caller_are_a_quorum_only_as_two_of_at_most_three_voters() {
        use PeerRole::{Learner, Voter};
        let confirms = |roles: &[PeerRole], caller| {
            let peers = (1..).zip(roles).map(|(id, &role)| Peer { id: PeerId(id), store: StoreId(id), role }).collect();
            let region = Region { id: RegionId(2), range: KeyRange::default(), epoch: Epoch::default(), peers };
            are_stores_a_quorum(&region, [StoreId(1), StoreId(caller)])
        };
        let with_learner = [Voter, Voter, Voter, Learner];
        assert_eq!([1, 2, 4, 5].map(|caller| confirms(&with_learner, caller)), [false, true, false, false]);
        assert!(!confirms(&[Voter; 4], 2));
    }
}
