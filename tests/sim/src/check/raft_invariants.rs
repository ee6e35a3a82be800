//! Checks invariants that must hold between replicas at every instant, whether or not a client could notice.
//!
//! - Election safety: a term of a region has one leader.
//! - Log matching: replicas apply the same entry at the same index.
//! - One lease: no two stores hold a lease on the same key at the same instant of true time, even for different
//!   regions. A region that was split off and its parent on another store must not both serve.
//!
//! - Live voters: no leader proposes a set of voters without a live quorum.
//!
//! Clients notice a violation only by chance and later. This checker reports it at the moment it happens.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use parking_lot::Mutex;
use proto::{KeyRange, LogIndex, Peer, PeerRole, Region, RegionId, StoreId, Term};
use tokio::sync::oneshot;

struct Lease {
    range: KeyRange,
    expires_at: Duration,
}

#[derive(Default)]
struct Observations {
    leaders: BTreeMap<(RegionId, Term), StoreId>,
    applied_entries: BTreeMap<(RegionId, LogIndex), (Term, u64)>,
    leases: BTreeMap<(RegionId, StoreId), Lease>,
    /// The time of each store's last activity.
    last_activity: BTreeMap<StoreId, Duration>,
    /// The membership changes that were already checked.
    checked_conf_changes: BTreeSet<(RegionId, LogIndex, Term)>,
    election_waiters: Vec<oneshot::Sender<StoreId>>,
    snapshot_waiters: Vec<oneshot::Sender<StoreId>>,
    merge_waiters: Vec<oneshot::Sender<StoreId>>,
}

/// Observes all stores at once, and checks the invariants between them.
#[derive(Default)]
pub struct RaftInvariantChecker(Mutex<Observations>);

impl RaftInvariantChecker {
    /// Records that `store` leads `region` in `term`. Fails if another store has led it in that term.
    pub fn leads(&self, region: RegionId, term: Term, store: StoreId) -> Result<(), String> {
        let mut seen = self.0.lock();
        if !seen.leaders.contains_key(&(region, term)) {
            // Ignore send errors: the receiver may have been dropped.
            seen.election_waiters.drain(..).for_each(|asker| asker.send(store).unwrap_or_default());
        }
        let first = *seen.leaders.entry((region, term)).or_insert(store);
        match first == store {
            true => Ok(()),
            false => Err(format!("{region}, {term}: two leaders, {first} and {store}")),
        }
    }

    /// Returns a channel that receives the id of the next store to win a Raft election, in any region.
    pub fn next_election(&self) -> oneshot::Receiver<StoreId> {
        let (asker, answer) = oneshot::channel();
        self.0.lock().election_waiters.push(asker);
        answer
    }

    /// Returns a channel that receives the id of the next store that starts to apply a Raft snapshot, in any region.
    pub fn next_snapshot(&self) -> oneshot::Receiver<StoreId> {
        let (asker, answer) = oneshot::channel();
        self.0.lock().snapshot_waiters.push(asker);
        answer
    }

    /// Returns a channel that receives the id of the next store to apply a region merge.
    pub fn next_merge(&self) -> oneshot::Receiver<StoreId> {
        let (asker, answer) = oneshot::channel();
        self.0.lock().merge_waiters.push(asker);
        answer
    }

    /// Records that `store` has applied a region merge.
    pub fn merged(&self, store: StoreId) {
        // Ignore send errors: the receiver may have been dropped.
        self.0.lock().merge_waiters.drain(..).for_each(|asker| asker.send(store).unwrap_or_default());
    }

    /// Records that `store` has started to apply a snapshot.
    pub fn takes_snapshot(&self, store: StoreId) {
        // Ignore send errors: the receiver may have been dropped.
        self.0.lock().snapshot_waiters.drain(..).for_each(|asker| asker.send(store).unwrap_or_default());
    }

    /// Records that `store` applies an entry whose bytes have this `hash`. Fails if another store applied a different
    /// one.
    pub fn applies(
        &self,
        region: RegionId,
        index: LogIndex,
        term: Term,
        hash: u64,
        store: StoreId,
    ) -> Result<(), String> {
        let first = *self.0.lock().applied_entries.entry((region, index)).or_insert((term, hash));
        match first == (term, hash) {
            true => Ok(()),
            false => Err(format!(
                "{region}, {index}: {store} applies an entry of {term}, others had another one of {}",
                first.0
            )),
        }
    }

    /// Records that `store` holds a region's leader lease until `until` (`None`: no lease). Both times are simulation
    /// time, not a node's clock. Fails if another store's lease overlaps.
    pub fn lease(&self, region: &Region, store: StoreId, now: Duration, until: Option<Duration>) -> Result<(), String> {
        let mut seen = self.0.lock();
        let key = (region.id, store);
        let Some(until) = until.filter(|until| *until > now) else {
            seen.leases.remove(&key);
            return Ok(());
        };
        seen.leases.retain(|_, lease| lease.expires_at > now);
        seen.leases.insert(key, Lease { range: region.range.clone(), expires_at: until });
        let covers = |lease: &Lease| lease.range.intersect(&region.range).is_some();
        match seen.leases.iter().find(|((_, other), lease)| *other != store && covers(lease)) {
            None => Ok(()),
            Some(((id, other), lease)) => Err(format!(
                "{}: {store} has the lease until {until:?}, and {other} that of {id} until {:?}",
                region.id, lease.expires_at
            )),
        }
    }

    /// Records that `store` is alive at `now`.
    pub fn stirs(&self, store: StoreId, now: Duration) {
        self.0.lock().last_activity.insert(store, now);
    }

    /// Checks a proposed membership change: a quorum of the new voters must be alive. A voter counts as dead once its
    /// store has been inactive for `silence`, which is long enough for the Raft leader to have noticed.
    pub fn proposes_voters(
        &self,
        (region, index, term): (RegionId, LogIndex, Term),
        peers: &[Peer],
        now: Duration,
        silence: Duration,
    ) -> Result<(), String> {
        let mut seen = self.0.lock();
        if !seen.checked_conf_changes.insert((region, index, term)) {
            return Ok(());
        }
        let voters: Vec<_> =
            peers.iter().filter(|p| matches!(p.role, PeerRole::Voter | PeerRole::IncomingVoter)).collect();
        let alive = |p: &&&Peer| seen.last_activity.get(&p.store).is_some_and(|at| now < *at + silence);
        let living = voters.iter().filter(alive).count();
        match living > voters.len() / 2 {
            true => Ok(()),
            false => Err(format!("{region}: of the voters-to-be {voters:?} only {living} live")),
        }
    }

    /// Records that `store` has crashed, which ends its leases.
    pub fn died(&self, store: StoreId) {
        self.0.lock().leases.retain(|(_, at), _| *at != store);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REGION: RegionId = RegionId(7);

    fn region(id: u64, start: &'static str, end: &'static str) -> Region {
        Region { id: RegionId(id), range: KeyRange::new(start, end), epoch: Default::default(), peers: Vec::new() }
    }

    fn ms(n: u64) -> Duration {
        Duration::from_millis(n)
    }

    #[test]
    fn a_term_has_one_leader() {
        let raft_checker = RaftInvariantChecker::default();
        raft_checker.leads(REGION, Term(3), StoreId(1)).unwrap();
        raft_checker.leads(REGION, Term(3), StoreId(1)).unwrap();
        raft_checker.leads(REGION, Term(4), StoreId(2)).unwrap();
        raft_checker.leads(REGION, Term(3), StoreId(2)).unwrap_err();
    }

    #[test]
    fn replicas_apply_the_same_entries() {
        let raft_checker = RaftInvariantChecker::default();
        raft_checker.applies(REGION, LogIndex(9), Term(3), 0xaa, StoreId(1)).unwrap();
        raft_checker.applies(REGION, LogIndex(9), Term(3), 0xaa, StoreId(2)).unwrap();
        raft_checker.applies(REGION, LogIndex(9), Term(3), 0xbb, StoreId(3)).unwrap_err();
        raft_checker.applies(REGION, LogIndex(9), Term(4), 0xaa, StoreId(3)).unwrap_err();
    }

    #[test]
    fn voters_to_be_are_alive() {
        let raft_checker = RaftInvariantChecker::default();
        let peer = |id, role| Peer { id: proto::PeerId(id), store: StoreId(id), role };
        let peers = [peer(1, PeerRole::Voter), peer(2, PeerRole::DemotingVoter), peer(3, PeerRole::IncomingVoter)];
        (1..=3).for_each(|store| raft_checker.stirs(StoreId(store), ms(100)));
        let propose =
            |index, now| raft_checker.proposes_voters((REGION, LogIndex(index), Term(3)), &peers, now, ms(500));
        propose(7, ms(200)).unwrap();
        raft_checker.stirs(StoreId(1), ms(700));
        raft_checker.stirs(StoreId(2), ms(700));
        propose(8, ms(800)).unwrap_err();
        propose(7, ms(800)).unwrap();
    }

    #[test]
    fn leases_do_not_overlap() {
        let raft_checker = RaftInvariantChecker::default();
        let whole = region(7, "a", "z");
        raft_checker.lease(&whole, StoreId(1), ms(10), Some(ms(100))).unwrap();
        raft_checker.lease(&whole, StoreId(2), ms(50), Some(ms(150))).unwrap_err();
        raft_checker.lease(&region(8, "m", "z"), StoreId(3), ms(50), Some(ms(150))).unwrap_err();
        raft_checker.died(StoreId(2));
        raft_checker.died(StoreId(3));
        raft_checker.lease(&region(8, "z", ""), StoreId(3), ms(50), Some(ms(150))).unwrap();
        raft_checker.lease(&whole, StoreId(2), ms(100), Some(ms(150))).unwrap();
        raft_checker.died(StoreId(2));
        raft_checker.lease(&whole, StoreId(3), ms(110), Some(ms(200))).unwrap();
        raft_checker.lease(&whole, StoreId(3), ms(120), None).unwrap();
        raft_checker.lease(&whole, StoreId(1), ms(130), Some(ms(300))).unwrap();
    }
}
