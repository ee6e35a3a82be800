//! Turns a requested membership change into a sequence of Raft configuration changes.
//!
//! ```text
//!   request        AddLearner(p4)       Promote(p4), Remove(p1)
//!   steps          add p4               enter joint: p4 incoming, p1 demoting → leave → remove p1 (a learner by now)
//!   conf_ver       +1                   +2                                      +2      +1
//! ```
//!
//! Voter changes go through a joint state, which needs majorities of both the old and the new voters. The leader
//! proposes to leave that state as soon as it is applied. raft-rs's auto-leave is not used, because it does not survive
//! a leader change. A voter is demoted to learner before it is removed, so that the peers' roles alone describe the
//! joint state.
//!
//! At most one step is proposed at a time, because raft-rs silently turns a second one into an empty entry.

use std::collections::{BTreeSet, VecDeque};

use proto::{Epoch, Peer, PeerId, PeerRole, Region, StoreId};
use raft::eraftpb::{ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState};

use crate::api::PeerChange;

/// The maximum number of peers of a region: more than any placement needs, and few enough for one message.
const MAX_PEERS_PER_REGION: usize = 32;

/// One Raft configuration change. It adds or removes one learner, or promotes and demotes peers through a joint state.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ConfChangeStep(Vec<PeerChange>);

fn is_joint_role(role: PeerRole) -> bool {
    matches!(role, PeerRole::IncomingVoter | PeerRole::DemotingVoter)
}

/// Returns whether the region is in a joint configuration.
pub(crate) fn is_joint(region: &Region) -> bool {
    region.peers.iter().any(|p| is_joint_role(p.role))
}

/// Returns the peers that are voters once any joint state has ended.
pub(crate) fn incoming_voters(peers: &[Peer]) -> impl Iterator<Item = PeerId> {
    peers.iter().filter(|p| matches!(p.role, PeerRole::Voter | PeerRole::IncomingVoter)).map(|p| p.id)
}

/// Breaks a requested membership change into steps of one Raft configuration change each. Fails with the reason if the
/// request is invalid, for example if it demotes or removes the current `leader`.
pub(crate) fn plan_conf_change_steps(
    region: &Region,
    leader: PeerId,
    changes: &[PeerChange],
) -> Result<VecDeque<ConfChangeStep>, String> {
    let mut adds = VecDeque::new();
    let mut joint = Vec::new();
    let mut removals = Vec::new();
    let mut named_peers = BTreeSet::new();

    for &change in changes {
        let id = match change {
            PeerChange::AddLearner(peer) => peer.id,
            PeerChange::Promote(id) | PeerChange::Demote(id) | PeerChange::Remove(id) => id,
        };
        if !named_peers.insert(id) {
            return Err(format!("{id} is named twice"));
        }

        let existing_peer = region.peer(id);
        let is_voter = existing_peer.is_some_and(|p| p.role == PeerRole::Voter);
        match change {
            PeerChange::AddLearner(peer) => {
                check_can_add_peer(region, peer)?;
                adds.push_back(ConfChangeStep(vec![change]));
            }
            _ if existing_peer.is_none() => return Err(format!("{id} is no peer of {}", region.id)),
            PeerChange::Demote(_) | PeerChange::Remove(_) if id == leader => {
                return Err(format!("{id} leads {}: hand its leadership over first", region.id));
            }
            PeerChange::Promote(_) if is_voter => return Err(format!("{id} is a voter already")),
            PeerChange::Demote(_) if !is_voter => return Err(format!("{id} is a learner already")),
            PeerChange::Remove(_) => {
                // A voter is demoted first, and removed as a learner.
                if is_voter {
                    joint.push(PeerChange::Demote(id));
                }
                removals.push(ConfChangeStep(vec![change]));
            }
            PeerChange::Promote(_) | PeerChange::Demote(_) => joint.push(change),
        }
    }

    let stores: BTreeSet<StoreId> = changes.iter().filter_map(store_of_added_peer).collect();
    if stores.len() < adds.len() {
        return Err("two peers are to be added on one store".into());
    }
    if named_peers.is_empty() || region.peers.len() + adds.len() > MAX_PEERS_PER_REGION {
        return Err(format!("a change names 1 peer or more, and leaves {MAX_PEERS_PER_REGION} at most"));
    }

    // Learners are added first, then all voters change in one joint step, and removals come last.
    let mut steps = adds;
    if !joint.is_empty() {
        steps.push_back(ConfChangeStep(joint));
    }
    steps.extend(removals);
    Ok(steps)
}

fn store_of_added_peer(change: &PeerChange) -> Option<StoreId> {
    match change {
        PeerChange::AddLearner(peer) => Some(peer.store),
        _ => None,
    }
}

/// Checks that `peer` can join the region: it is a learner with nonzero ids, and its id and store are not in use.
fn check_can_add_peer(region: &Region, peer: Peer) -> Result<(), String> {
    if peer.role != PeerRole::Learner || peer.id.0 == 0 || peer.store.0 == 0 {
        return Err(format!("{} on {} is not a learner with ids: peers begin as learners", peer.id, peer.store));
    }
    if region.peer(peer.id).is_some() {
        return Err(format!("{} is a peer of {} already", peer.id, region.id));
    }
    match region.peer_on(peer.store) {
        Some(other) => Err(format!("{} has a peer on {} already: {}", region.id, peer.store, other.id)),
        None => Ok(()),
    }
}

impl ConfChangeStep {
    /// Returns whether the step changes voters, and so enters a joint state.
    pub(crate) fn is_joint(&self) -> bool {
        self.0.iter().any(|c| matches!(c, PeerChange::Promote(_) | PeerChange::Demote(_)))
    }

    /// Returns the learners that this membership change step promotes to voters.
    pub(crate) fn promoted_learners(&self) -> impl Iterator<Item = PeerId> {
        self.0.iter().filter_map(|c| match c {
            PeerChange::Promote(id) => Some(*id),
            _ => None,
        })
    }

    /// Returns the region's peers once this step is applied. Promoted and demoted peers have their joint-state roles.
    pub(crate) fn peers_after(&self, region: &Region) -> Vec<Peer> {
        let mut peers = region.peers.clone();
        for change in &self.0 {
            match *change {
                PeerChange::AddLearner(peer) => peers.push(peer),
                PeerChange::Remove(id) => peers.retain(|p| p.id != id),
                PeerChange::Promote(id) => set_role(&mut peers, id, PeerRole::IncomingVoter),
                PeerChange::Demote(id) => set_role(&mut peers, id, PeerRole::DemotingVoter),
            }
        }
        peers
    }

    /// Converts this membership change step to raft-rs's `ConfChangeV2`.
    pub(crate) fn to_conf_change(&self) -> ConfChangeV2 {
        let mut conf_change = ConfChangeV2::default();
        // `Explicit` keeps raft-rs from leaving the joint state by itself; the leader proposes that separately.
        if self.is_joint() {
            conf_change.set_transition(ConfChangeTransition::Explicit);
        }

        for change in &self.0 {
            let (kind, id) = match *change {
                PeerChange::AddLearner(peer) => (ConfChangeType::AddLearnerNode, peer.id),
                PeerChange::Demote(id) => (ConfChangeType::AddLearnerNode, id),
                PeerChange::Promote(id) => (ConfChangeType::AddNode, id),
                PeerChange::Remove(id) => (ConfChangeType::RemoveNode, id),
            };

            let mut single = ConfChangeSingle { node_id: id.0, ..ConfChangeSingle::default() };
            single.set_change_type(kind);
            conf_change.mut_changes().push(single);
        }
        conf_change
    }
}

fn set_role(peers: &mut [Peer], id: PeerId, role: PeerRole) {
    for peer in peers.iter_mut().filter(|peer| peer.id == id) {
        peer.role = role;
    }
}

/// Returns the region's peers after it leaves the joint state.
pub(crate) fn peers_after_leaving_joint(region: &Region) -> Vec<Peer> {
    let final_role = |role| match role {
        PeerRole::IncomingVoter => PeerRole::Voter,
        PeerRole::DemotingVoter => PeerRole::Learner,
        role => role,
    };
    region.peers.iter().map(|&peer| Peer { role: final_role(peer.role), ..peer }).collect()
}

/// Returns the region with new peers. Its conf_ver grows by the number of peers added, removed or changed.
pub(crate) fn region_with_peers(region: &Region, peers: Vec<Peer>) -> Region {
    let added_or_changed = peers.iter().filter(|p| region.peer(p.id) != Some(**p)).count();
    let removed = region.peers.iter().filter(|p| !peers.iter().any(|q| q.id == p.id)).count();
    let steps = (added_or_changed + removed).max(1) as u64;
    let epoch = Epoch { conf_ver: region.epoch.conf_ver + steps, ..region.epoch };
    Region { peers, epoch, ..region.clone() }
}

/// Converts the region's membership to raft-rs's type.
pub(crate) fn conf_state(region: &Region) -> ConfState {
    let peers_with =
        |roles: &[PeerRole]| region.peers.iter().filter(|p| roles.contains(&p.role)).map(|p| p.id.0).collect();
    ConfState {
        voters: peers_with(&[PeerRole::Voter, PeerRole::IncomingVoter]),
        learners: peers_with(&[PeerRole::Learner]),
        voters_outgoing: if is_joint(region) {
            peers_with(&[PeerRole::Voter, PeerRole::DemotingVoter])
        } else {
            Vec::new()
        },
        learners_next: peers_with(&[PeerRole::DemotingVoter]),
        ..ConfState::default()
    }
}

/// Returns whether two memberships are equal, ignoring the order of peers.
pub(crate) fn is_same_conf_state(a: &ConfState, b: &ConfState) -> bool {
    let sorted = |ids: &[u64]| ids.iter().copied().collect::<BTreeSet<u64>>();
    let peer_sets = |state: &ConfState| {
        [&state.voters, &state.learners, &state.voters_outgoing, &state.learners_next].map(|ids| sorted(ids))
    };
    peer_sets(a) == peer_sets(b) && a.auto_leave == b.auto_leave
}

#[cfg(test)]
mod tests {
    use proto::{KeyRange, RegionId};

    use super::*;

    fn peer(id: u64, role: PeerRole) -> Peer {
        Peer { id: PeerId(id), store: StoreId(id), role }
    }

    fn region(roles: &[PeerRole]) -> Region {
        Region {
            id: RegionId(2),
            range: KeyRange::default(),
            epoch: Epoch { conf_ver: 1, version: 1 },
            peers: (1..).zip(roles).map(|(id, &role)| peer(id, role)).collect(),
        }
    }

    const THREE: [PeerRole; 3] = [PeerRole::Voter; 3];

    #[test]
    fn a_swap_is_a_joint_state_and_then_a_removal() {
        let before = region(&[PeerRole::Voter, PeerRole::Voter, PeerRole::Voter, PeerRole::Learner]);
        let changes = [PeerChange::Promote(PeerId(4)), PeerChange::Remove(PeerId(3))];
        let mut steps = plan_conf_change_steps(&before, PeerId(1), &changes).unwrap();
        let joint = steps.pop_front().unwrap();
        assert!(joint.is_joint() && joint.promoted_learners().eq([PeerId(4)]));
        let during = region_with_peers(&before, joint.peers_after(&before));
        assert_eq!(during.epoch.conf_ver, 3);
        assert_eq!(incoming_voters(&during.peers).collect::<Vec<_>>(), [PeerId(1), PeerId(2), PeerId(4)]);
        let state = conf_state(&during);
        assert_eq!((state.voters, state.voters_outgoing, state.learners_next), (vec![1, 2, 4], vec![1, 2, 3], vec![3]));

        let left = region_with_peers(&during, peers_after_leaving_joint(&during));
        assert_eq!((left.epoch.conf_ver, left.peers[2].role), (5, PeerRole::Learner));

        let removal = steps.pop_front().unwrap();
        assert!(!removal.is_joint() && steps.is_empty());
        let after = region_with_peers(&left, removal.peers_after(&left));
        assert_eq!((after.epoch.conf_ver, after.peers.len()), (6, 3));
    }

    #[test]
    fn what_makes_no_sense_is_refused() {
        let refused = |changes: &[PeerChange]| plan_conf_change_steps(&region(&THREE), PeerId(1), changes).unwrap_err();
        let add = |id, store| PeerChange::AddLearner(Peer { store: StoreId(store), ..peer(id, PeerRole::Learner) });
        assert!(refused(&[]).contains("1 peer or more"));
        assert!(refused(&[PeerChange::Remove(PeerId(1))]).contains("hand its leadership over"));
        assert!(refused(&[PeerChange::Demote(PeerId(1))]).contains("hand its leadership over"));
        assert!(refused(&[PeerChange::Promote(PeerId(2))]).contains("a voter already"));
        assert!(refused(&[PeerChange::Remove(PeerId(9))]).contains("no peer"));
        assert!(refused(&[PeerChange::Demote(PeerId(2)), PeerChange::Remove(PeerId(2))]).contains("twice"));
        assert!(refused(&[add(4, 3)]).contains("has a peer on s3"));
        assert!(refused(&[add(4, 4), add(5, 4)]).contains("on one store"));
        assert!(refused(&[PeerChange::AddLearner(peer(4, PeerRole::Voter))]).contains("begin as learners"));
    }
}
