//! Reports which of a store's hibernating regions have no locks below a GC safe point, without waking them.
//!
//! The store first waits for older prewrites, then reads the replicas' status, and then reads the engine.
//!
//! A hibernating leader has no lease and may have been replaced, so its report alone proves nothing. The client
//! therefore also checks that a majority of the voters is still in that leader's term.

use proto::{
    KeyRange, PeerRole, Timestamp,
    wire::{ClearRegion, RegionError, ReplicaTerm, SleepersRequest, SleepersResponse, kv_response::Body},
};
use raftstore::{ReplicaStatus, Role};

use crate::{
    Reply,
    planted::Planted,
    service::request::{RequestContext, reply_with_body},
    storage::mvcc::Reader,
    waits::WaitEvent,
};

/// Maximum number of lock records examined for one request. Regions that the scan does not reach are not reported as
/// free of old locks.
const MAX_LOCKS_VISITED: usize = 100_000;

impl RequestContext<'_> {
    /// Returns the hibernating regions led here that have no lock from before the GC safe point, and the terms of all
    /// replicas, with which the client confirms the leaders.
    pub(crate) async fn list_lock_free_hibernated_regions(
        &self,
        request: SleepersRequest,
    ) -> Result<Reply, RegionError> {
        let safe_point = Timestamp(request.started_before);
        let answer = |response| reply_with_body(Body::Sleepers(response));
        if let Err(refusal) = self.reject_future_ts(safe_point).await? {
            return Ok(answer(SleepersResponse { error: Some(refusal), ..Default::default() }));
        }

        // Raising the safe point first refuses new prewrites below it. After the wait, the engine has all old locks.
        self.inner.safe_point_lease.raise_min_accepted_ts(safe_point);
        self.await_with_deadline(
            WaitEvent::WriteInFlight,
            "waiting for older writes",
            self.inner.safe_point_lease.wait_for_prewrites(safe_point),
        )
        .await?;
        let (replicas, mut engine) =
            self.await_with_deadline(WaitEvent::Other, "looking at the replicas", self.inner.store.look()).await?;
        self.inner.planted_bug.hide_locks_if_bug_injected(Planted::GcSkipsRuns, &mut engine);

        let search = Reader::new(&*engine)
            .locks_where(&KeyRange::default(), MAX_LOCKS_VISITED, |lock| lock.start_ts < safe_point);
        let (locks, resume_key) = match search {
            Ok(page) => page,
            Err(fault) => return Ok(answer(SleepersResponse { error: Some(fault.into()), ..Default::default() })),
        };

        let was_searched = |range: &KeyRange| {
            resume_key.as_ref().is_none_or(|resume_key| !range.end.is_empty() && range.end <= *resume_key)
        };
        // `locks` is sorted by key.
        let has_old_lock = |range: &KeyRange| {
            let first = locks.partition_point(|lock| lock.key < range.start);
            locks.get(first).is_some_and(|lock| range.contains(&lock.key))
        };

        let is_hibernating_leader =
            |replica: &&ReplicaStatus| replica.view.asleep && replica.view.role == Role::Leader && replica.view.serves;
        let is_clear = |replica: &&ReplicaStatus| {
            was_searched(&replica.view.region.range) && !has_old_lock(&replica.view.region.range)
        };
        let clear =
            replicas.iter().filter(is_hibernating_leader).filter(is_clear).map(report_without_old_locks).collect();

        let term =
            |replica: &ReplicaStatus| ReplicaTerm { region_id: replica.view.region.id.0, term: replica.view.term.0 };
        Ok(answer(SleepersResponse { clear, terms: replicas.iter().map(term).collect(), error: None }))
    }
}

fn report_without_old_locks(replica: &ReplicaStatus) -> ClearRegion {
    let region = &replica.view.region;
    let voters = region.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
    ClearRegion {
        region_id: region.id.0,
        term: replica.view.term.0,
        range: Some((&region.range).into()),
        voters: voters.map(|peer| peer.store.0).collect(),
    }
}
