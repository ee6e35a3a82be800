//! Handles a learner left behind by an unfinished replica move: promotes it if a voter is missing, else removes it.

use super::{replica_count::wanted, store_down::is_lost};
use crate::{
    cluster::RegionView,
    operator::{Kind, Plan, Step},
    placement::plan,
    scheduling_view::SchedulingView,
};

/// Plans the promotion or removal of the region's leftover learners.
pub fn check(scheduling_view: &SchedulingView<'_>, view: &RegionView) -> Option<Plan> {
    let learners: Vec<_> = view.learners().filter(|p| !is_lost(scheduling_view, p.store)).collect();
    let voters = view.voters().count();
    let missing = wanted(scheduling_view, view).saturating_sub(voters);
    let (useful, spare) = learners.split_at(missing.min(learners.len()));

    if let Some(peer) = spare.first() {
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
