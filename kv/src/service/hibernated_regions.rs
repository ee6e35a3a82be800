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

use crate::{Reply, mvcc::Reader, planted::Planted};

use super::{RequestContext, read::reply};

/// Maximum number of lock records examined for one request. Regions that the scan does not reach are not reported as
/// free of old locks.
const MAX_LOCKS_VISITED: usize = 100_000;

impl RequestContext<'_> {
    pub(super) async fn report_hibernated_regions(&self, request: SleepersRequest) -> Result<Reply, RegionError> {
        let safe_point = Timestamp(request.started_before);
        let answer = |response| reply(Body::Sleepers(response));
        if let Err(refused) = self.check_timestamp(safe_point).await? {
            return Ok(answer(SleepersResponse { error: Some(refused), ..Default::default() }));
        }
        self.inner.safe_point.raise(safe_point);
        self.before_deadline("waiting for older writes", self.inner.safe_point.wait_for_prewrites(safe_point)).await?;
        let (replicas, mut engine) = self.before_deadline("looking at the replicas", self.inner.store.look()).await?;
        self.inner.planted_bug.hide_locks(Planted::GcSkipsRuns, &mut engine);
        let older = Reader::new(&*engine)
            .locks_where(&KeyRange::default(), MAX_LOCKS_VISITED, |lock| lock.start_ts < safe_point);
        let (locks, resume) = match older {
            Ok(found) => found,
            Err(fault) => return Ok(answer(SleepersResponse { error: Some(fault.into()), ..Default::default() })),
        };
        let seen =
            |range: &KeyRange| resume.as_ref().is_none_or(|resume| !range.end.is_empty() && range.end <= *resume);
        // `locks` is sorted by key.
        let holds_one = |range: &KeyRange| {
            let first = locks.partition_point(|lock| lock.key < range.start);
            locks.get(first).is_some_and(|lock| range.contains(&lock.key))
        };
        let sleeps = |r: &&ReplicaStatus| r.view.asleep && r.view.role == Role::Leader && r.view.serves;
        let is_clear = |r: &&ReplicaStatus| seen(&r.view.region.range) && !holds_one(&r.view.region.range);
        let clear = replicas.iter().filter(sleeps).filter(is_clear).map(lock_free_region_report).collect();
        let term = |r: &ReplicaStatus| ReplicaTerm { region_id: r.view.region.id.0, term: r.view.term.0 };
        Ok(answer(SleepersResponse { clear, terms: replicas.iter().map(term).collect(), error: None }))
    }
}

fn lock_free_region_report(replica: &ReplicaStatus) -> ClearRegion {
    let region = &replica.view.region;
    let voters = region.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
    ClearRegion {
        region_id: region.id.0,
        term: replica.view.term.0,
        range: Some((&region.range).into()),
        voters: voters.map(|peer| peer.store.0).collect(),
    }
}
