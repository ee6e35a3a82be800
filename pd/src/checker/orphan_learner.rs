//! Handles the learners that no operator waits for: promotes them if voters are missing, keeps the read replicas that
//! are in demand, and removes the others. Those are former read replicas, or left behind by an unfinished move.

use proto::Peer;

use super::replica_count::wanted;
use crate::{
    cluster::RegionView,
    operator::{Kind, Plan, Step},
    placement::plan,
    scheduling_view::SchedulingView,
};

/// Plans the promotion or removal of the region's learners.
pub fn check(scheduling_view: &SchedulingView<'_>, view: &RegionView) -> Option<Plan> {
    let voters = view.voters().count();
    let missing = wanted(scheduling_view, view).saturating_sub(voters);
    let mut useful = scheduling_view.promotable_learners(view);
    useful.truncate(missing);

    let is_spare = |peer: &&Peer| {
        !useful.contains(peer) && !scheduling_view.read_replicas.keeps(scheduling_view, view, peer.store)
    };
    if let Some(peer) = view.learners().find(is_spare) {
        let reason = format!("a learner on {} that nobody waits for: {voters} vote", peer.store);
        return Some(plan(view, Kind::Repair, "orphan-learner", vec![Step::Remove { store: peer.store }], reason));
    }

    // Wait until all needed learners have caught up and promote them together, to avoid an even number of voters.
    if useful.is_empty() || useful.len() < missing || !useful.iter().all(|p| view.is_caught_up(p)) {
        return None;
    }

    let promote = useful.iter().map(|p| p.store).collect();
    let reason = format!("{missing} voters are missing, and learners have caught up");
    Some(plan(view, Kind::Repair, "orphan-learner", vec![Step::Joint { promote, demote: vec![] }], reason))
}
