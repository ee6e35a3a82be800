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
            for asker in seen.election_waiters.drain(..) {
                asker.send(store).unwrap_or_default();
            }
        }
        let first = *seen.leaders.entry((region, term)).or_insert(store);
        if first == store { Ok(()) } else { Err(format!("{region}, {term}: two leaders, {first} and {store}")) }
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
        if first == (term, hash) {
            Ok(())
        } else {
            Err(format!("{region}, {index}: {store} applies an entry of {term}, others had another one of {}", first.0))
        }
    }

    /// Records that `store` holds a region's leader lease until `until` (`None`: no lease). Both times are simulation
    /// time, not a node's clock. Fails if another store's lease overlaps.
    pub fn lease(&self, region: &Region, store: StoreId, now: Duration, until: Option<Duration>) -> Result<(), String> {
        let mut state = self.0.lock();
        let key = (region.id, store);
        let Some(until) = until.filter(|until| *until > now) else {
            state.leases.remove(&key);
            return Ok(());
        };

        state.leases.retain(|_, lease| lease.expires_at > now);
        state.leases.insert(key, Lease { range: region.range.clone(), expires_at: until });

        let covers = |lease: &Lease| lease.range.intersect(&region.range).is_some();
        match state.leases.iter().find(|((_, other), lease)| *other != store && covers(lease)) {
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
        let mut state = self.0.lock();
        if !state.checked_conf_changes.insert((region, index, term)) {
            return Ok(());
        }

        let voters: Vec<_> =
            peers.iter().filter(|p| matches!(p.role, PeerRole::Voter | PeerRole::IncomingVoter)).collect();
        let alive = |p: &&&Peer| state.last_activity.get(&p.store).is_some_and(|at| now < *at + silence);
        let living = voters.iter().filter(alive).count();
        if living <= voters.len() / 2 {
            return Err(format!("{region}: of the voters-to-be {voters:?} only {living} live"));
        }
        Ok(())
    }

    /// Records that `store` has crashed, which ends its leases.
    pub fn died(&self, store: StoreId) {
        self.0.lock().leases.retain(|(_, at), _| *at != store);
    }
}
