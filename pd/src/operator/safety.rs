//! Checks that a step leaves a quorum of live voters, both when a plan is admitted and before each step is sent.

use proto::{Peer, PeerRole, StoreId};

use super::Step;
use crate::{ClockReading, Cluster, cluster::RegionView};

/// Returns why the step is unsafe now, or `None` if it is safe.
pub fn objection(step: &Step, view: &RegionView, cluster: &Cluster, now: ClockReading) -> Option<String> {
    let live = &|store: StoreId| cluster.is_live(now, store);
    match step {
        Step::AddLearner { store, .. } => (!live(*store)).then(|| format!("{store} is not there")),
        Step::Joint { promote, demote } => unsafe_joint_reason(promote, demote, view, live)
            .or_else(|| broken_promise_reason(promote, demote, view, cluster, now)),
        Step::Remove { store } => match view.region.peer_on(*store).map(|p| p.role) {
            Some(PeerRole::Learner) | None => None,
            Some(_) => Some(format!("the peer on {store} votes: it must be demoted first")),
        },
        Step::TransferLeader { to } => match view.region.peer_on(*to) {
            None => Some(format!("no peer on {to}")),
            Some(p) if !matches!(p.role, PeerRole::Voter | PeerRole::IncomingVoter) => {
                Some(format!("the peer on {to} does not vote"))
            }
            Some(p) if !is_live(view, &p, live) => Some(format!("the peer on {to} does not answer")),
            Some(_) => None,
        },
        Step::Split { .. } | Step::Merge { .. } => None,
    }
}

/// Returns whether the peer counts towards a quorum: its store is live, it responds to the leader, and it does not need
/// a snapshot (until then it acknowledges no entry).
pub fn is_live(view: &RegionView, peer: &Peer, live: &dyn Fn(StoreId) -> bool) -> bool {
    live(peer.store) && view.progress_of(peer.id).is_none_or(|p| p.active && !p.needs_snapshot)
}

fn unsafe_joint_reason(
    promote: &[StoreId],
    demote: &[StoreId],
    view: &RegionView,
    live: &dyn Fn(StoreId) -> bool,
) -> Option<String> {
    if let Some(leader) = view.leader.filter(|l| demote.contains(&l.store)) {
        return Some(format!("{} leads: the leadership must move first", leader.store));
    }
    for store in promote {
        match view.region.peer_on(*store) {
            None => return Some(format!("no peer on {store}")),
            Some(p) if p.role == PeerRole::Learner && !view.is_caught_up(&p) => {
                return Some(format!("the learner on {store} has not caught up"));
            }
            Some(_) => {}
        }
    }

    // A joint configuration needs a quorum of the old voters and one of the new voters.
    quorum_loss_reason("as it is", view.voters_after(&[], &[]).into_iter(), view, live)
        .or_else(|| quorum_loss_reason("as it would be", view.voters_after(promote, demote).into_iter(), view, live))
}

/// Returns an objection if the region's quorum would need a store that was promised a stop.
fn broken_promise_reason(
    promote: &[StoreId],
    demote: &[StoreId],
    view: &RegionView,
    cluster: &Cluster,
    now: ClockReading,
) -> Option<String> {
    // Leaving a joint state only drops one of its two quorums.
    if promote.is_empty() && demote.is_empty() {
        return None;
    }

    let voters = view.voters_after(promote, demote);
    let promised = voters.iter().find(|peer| cluster.stop_leases.is_promised(peer.store))?.store;
    let counts = |peer: &Peer| {
        !cluster.is_stopping(peer.store) && cluster.is_live(now, peer.store) && cluster.is_current(view, peer)
    };
    let current_voters = voters.iter().filter(|peer| counts(peer)).count();
    (current_voters * 2 <= voters.len())
        .then(|| format!("a quorum would need {promised}, which is reserved for a stop"))
}

fn quorum_loss_reason<'a>(
    when: &str,
    voters: impl Iterator<Item = &'a Peer>,
    view: &RegionView,
    live: &dyn Fn(StoreId) -> bool,
) -> Option<String> {
    let mut all = 0;
    let mut alive = 0;
    for peer in voters {
        all += 1;
        alive += usize::from(is_live(view, peer, live));
    }

    let quorum = all / 2 + 1;
    (alive < quorum).then(|| format!("{alive} of {all} voters {when} are alive, a quorum is {quorum}"))
}

/// Implements the test-only bug `Planted::RemovalBelowQuorum`: returns plans that remove a live voter from each region
/// that already has a dead one.
#[cfg(feature = "planted-bugs")]
pub(crate) fn removals_below_quorum(now: ClockReading, cluster: &Cluster) -> Vec<super::Plan> {
    let removal = |view: &RegionView| {
        let dead = view.voters().any(|p| !cluster.is_live(now, p.store));
        let alive = |p: &&Peer| cluster.is_live(now, p.store) && !view.is_led_by(p.store);
        let store = view.voters().find(alive).filter(|_| dead && view.leader.is_some() && !view.is_joint())?.store;
        let steps = vec![Step::Joint { promote: vec![], demote: vec![store] }, Step::Remove { store }];
        Some(crate::placement::plan(view, super::Kind::Repair, "planted", steps, "planted".into()))
    };
    cluster.views().filter_map(removal).collect()
}
