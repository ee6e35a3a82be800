//! Checks that PD never orders a membership change that would leave fewer live voters than a quorum.
//!
//! The check uses only what the PD leader can know: which stores have recently sent it heartbeats, and the region's
//! membership as the region's leader reported it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use parking_lot::Mutex;
use proto::{
    Epoch, Peer, PeerId, PeerRole, Region, RegionId, StoreId,
    wire::{HeartbeatRequest, HeartbeatResponse, RegionStep, peer_change_step::Kind as Change, region_step::Kind},
};

use crate::runtime::World;

/// How recently PD must have heard from a store for it to count as alive. PD itself uses 5 s; the extra 500 ms allow
/// for region changes that are already in flight.
const HEARD_WITHIN: Duration = Duration::from_millis(5_500);

#[derive(Default)]
struct Observations {
    /// When PD last received a store's heartbeat, in simulation time. The key is (the store that PD runs on, the
    /// sender).
    last_heartbeats: BTreeMap<(StoreId, StoreId), Duration>,
    /// The latest description of each region that a store has reported in a heartbeat, to any PD leader.
    regions: BTreeMap<RegionId, Region>,
}

/// Watches the heartbeats between stores and PD, and checks the membership changes that PD orders in its responses. It
/// cannot see the heartbeats of PD's own store, which do not cross the network.
#[derive(Default)]
pub struct PdInvariantChecker(Mutex<Observations>);

impl PdInvariantChecker {
    /// Records a store's heartbeat to PD, which runs on store `pd`. Fails if PD's response orders an unsafe membership
    /// change.
    pub fn exchange(
        &self,
        world: &World,
        pd: StoreId,
        request: &HeartbeatRequest,
        answer: &HeartbeatResponse,
    ) -> Result<(), String> {
        if answer.pd_term == 0 || !answer.refusal.is_empty() {
            return Ok(());
        }

        let mut state = self.0.lock();
        if request.listen_ms == 0 {
            let store = request.store.as_ref().and_then(|s| s.store.as_ref()).map_or(0, |s| s.id);
            state.last_heartbeats.insert((pd, StoreId(store)), world.now());
            let regions = request.regions.iter().filter_map(|r| Region::try_from(r.region.clone()?).ok());
            state.regions.extend(regions.map(|r| (r.id, r)));
        }

        for step in &answer.steps {
            match &step.kind {
                Some(Kind::ChangePeers(_)) => {
                    world.count("memberships changed by PD", 1);
                    state.check_step(world.now(), pd, step)?;
                }
                Some(Kind::TransferLeader(_)) => world.count("leaders moved by PD", 1),
                Some(Kind::Split(_)) => world.count("splits by PD", 1),
                Some(Kind::Merge(_)) => world.count("merges by PD", 1),
                None => {}
            }
        }
        Ok(())
    }
}

impl Observations {
    fn check_step(&self, now: Duration, pd: StoreId, step: &RegionStep) -> Result<(), String> {
        let Some(Kind::ChangePeers(change)) = &step.kind else { return Ok(()) };
        let Some(region) = self.regions.get(&RegionId(step.region_id)) else { return Ok(()) };
        if step.epoch.map(Epoch::from) != Some(region.epoch) {
            return Ok(());
        }

        let mut up = BTreeSet::new();
        let mut down = BTreeSet::new();
        for change in &change.changes {
            match change.kind {
                Some(Change::Promote(id)) => up.insert(PeerId(id)),
                Some(Change::Demote(id) | Change::Remove(id)) => down.insert(PeerId(id)),
                _ => false,
            };
        }
        if up.is_empty() && down.is_empty() {
            return Ok(());
        }

        let votes = |p: &&Peer| {
            let is_voter = matches!(p.role, PeerRole::Voter | PeerRole::IncomingVoter);
            (is_voter && !down.contains(&p.id)) || up.contains(&p.id)
        };
        let is_alive = |p: &&Peer| {
            let heartbeat = self.last_heartbeats.get(&(pd, p.store));
            p.store == pd || heartbeat.is_some_and(|at| now.saturating_sub(*at) <= HEARD_WITHIN)
        };

        let voters: Vec<_> = region.peers.iter().filter(votes).collect();
        let alive = voters.iter().filter(|p| is_alive(p)).count();
        let quorum = voters.len() / 2 + 1;
        if alive < quorum {
            return Err(format!(
                "PD on {pd} removes below quorum: {} would have {} voters, {alive} of them alive as far as it can know",
                region.id,
                voters.len()
            ));
        }
        Ok(())
    }
}
