//! Removes the learners that nothing needs: former read replicas, and those that an unfinished move has left behind.
//! While a region lacks voters, its learners stay, because [`super::replica_count`] may promote them.

use proto::Peer;

use super::replica_count::wanted;
use crate::{
    cluster::RegionView,
    operator::{Kind, Plan, Step},
    placement::plan,
    scheduling_view::SchedulingView,
};

/// Plans the removal of one of the region's learners.
pub fn check(scheduling_view: &SchedulingView<'_>, view: &RegionView) -> Option<Plan> {
    let voters = view.voters().count();
    let is_needed = |learner: &Peer| {
        scheduling_view.read_replicas.keeps(scheduling_view, view, learner.store)
            || (voters < wanted(scheduling_view, view) && scheduling_view.may_promote(view, learner))
    };
    let store = view.learners().find(|learner| !is_needed(learner))?.store;

    let reason = format!("a learner on {store} that nobody waits for: {voters} vote");
    Some(plan(view, Kind::Repair, "orphan-learner", vec![Step::Remove { store }], reason))
}
