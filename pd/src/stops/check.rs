//! Finds the regions that would lose their quorum if a store stopped.

use std::collections::{BTreeMap, BTreeSet};

use proto::{
    Peer, PeerRole, RegionId, StoreId,
    wire::{MayStopResponse, StopObstacle, UnfitVoter, VoterTrouble},
};

use super::{PATIENCE_MS, answer};
use crate::{
    ClockReading, Cluster,
    cluster::RegionView,
    operator::{Operators, Step},
    replacement,
};

/// The fewest voters of which one can be spared.
const VOTERS_MIN: usize = 3;

/// What PD knows when it is asked whether a store may stop.
pub struct StopCheck<'a> {
    /// The stores, the regions and the stop leases.
    pub cluster: &'a Cluster,
    /// The changes of regions that are under way.
    pub operators: &'a Operators,
    /// Returns the number of voters that a region is meant to have.
    pub replica_count: &'a dyn Fn(&RegionView) -> usize,
    /// The present time.
    pub now: ClockReading,
    /// The age of the question, in ms. Only a younger heartbeat shows that a store is there.
    pub asked_ms_ago: u64,
}

impl StopCheck<'_> {
    /// Returns whether `store` may stop, and if not, what is in the way.
    pub fn answer(&self, store: StoreId) -> MayStopResponse {
        if self.cluster.member_ids() == [store] {
            return answer::of_only_store();
        }
        if !self.cluster.has_settled(self.now) || !self.cluster.is_complete() {
            return answer::of_unknown_regions();
        }

        let mut sent_steps: BTreeMap<RegionId, Vec<&Step>> = BTreeMap::new();
        for (region, step) in self.operators.sent_steps(self.now) {
            sent_steps.entry(region).or_default().push(step);
        }

        let mut obstacles = Vec::new();
        let mut unreplicated_regions = 0;
        for view in self.cluster.views().filter(|view| view.is_on(store)) {
            if view.voter_stores().count() < VOTERS_MIN && (self.replica_count)(view) < VOTERS_MIN {
                unreplicated_regions += u64::from(view.has_voter_on(store));
                continue;
            }
            let steps = sent_steps.get(&view.id()).map(Vec::as_slice).unwrap_or_default();
            obstacles.extend(self.obstacle(store, view, steps));
        }
        answer::of_regions(obstacles, unreplicated_regions)
    }

    /// Returns why the region cannot do without `store`, if it cannot.
    fn obstacle(&self, store: StoreId, view: &RegionView, sent_steps: &[&Step]) -> Option<StopObstacle> {
        let is_reported = view.leader.is_some_and(|leader| self.has_reported_since_question(leader.store));
        let mut configurations = configurations(view, sent_steps);
        configurations.retain(|voters| voters.iter().any(|peer| peer.store == store));

        configurations.into_iter().find_map(|voters| {
            let others = Vec::from_iter(voters.iter().filter(|peer| peer.store != store));
            let unfit_voters = Vec::from_iter(others.iter().filter_map(|peer| {
                let trouble = self.trouble(view, peer)?;
                Some(UnfitVoter { store_id: peer.store.0, trouble: trouble.into() })
            }));

            let current_voters = others.len() - unfit_voters.len();
            let quorum = voters.len() / 2 + 1;
            (current_voters < quorum || !is_reported).then(|| StopObstacle {
                region_id: view.id().0,
                current_voters: current_voters as u32,
                quorum: quorum as u32,
                unfit_voters,
                lacks_leader: !is_reported,
            })
        })
    }

    /// Returns why a voter does not count, if it does not.
    fn trouble(&self, view: &RegionView, peer: &Peer) -> Option<VoterTrouble> {
        let cluster = self.cluster;
        let store = peer.store;
        let progress = view.progress_of(peer.id);

        if cluster.is_superseded(self.now, store) || replacement::is_given_up(cluster, store) {
            Some(VoterTrouble::Rebuilding)
        } else if cluster.silent_ms(self.now, store) > PATIENCE_MS {
            Some(VoterTrouble::Silent)
        } else if cluster.is_stopping(store) {
            Some(VoterTrouble::Stopping)
        } else if cluster.has_damage(store) {
            Some(VoterTrouble::Damaged)
        } else if !self.has_reported_since_question(store) {
            Some(VoterTrouble::Unconfirmed)
        } else if cluster.is_current(view, peer) {
            None
        } else if progress.is_some_and(|progress| !progress.active) {
            Some(VoterTrouble::Unreachable)
        } else {
            Some(VoterTrouble::Lagging)
        }
    }

    fn has_reported_since_question(&self, store: StoreId) -> bool {
        self.cluster.is_live(self.now, store)
            && self.cluster.silent_ms(self.now, store) < self.asked_ms_ago.min(PATIENCE_MS)
    }
}

/// Returns each set of voters of which the region needs a quorum, now or once one of `sent_steps` has taken effect.
fn configurations<'a>(view: &'a RegionView, sent_steps: &[&Step]) -> Vec<Vec<&'a Peer>> {
    let mut configurations = vec![view.voters_after(&[], &[])];
    if view.is_joint() {
        let was_voter = |peer: &&Peer| matches!(peer.role, PeerRole::Voter | PeerRole::DemotingVoter);
        configurations.push(view.region.peers.iter().filter(was_voter).collect());
    }
    for step in sent_steps {
        if let Step::Joint { promote, demote } = step {
            configurations.push(view.voters_after(promote, demote));
        }
    }
    configurations
}

/// Returns the stores that have a voter which is not current.
pub fn lagging_stores(cluster: &Cluster) -> BTreeSet<StoreId> {
    let mut stores = BTreeSet::new();
    for view in cluster.views() {
        let voters = view.region.peers.iter().filter(|peer| peer.role != PeerRole::Learner);
        stores.extend(voters.filter(|peer| !cluster.is_current(view, peer)).map(|peer| peer.store));
    }
    stores
}
