//! Derives an operator's progress from its region's reports, and detects changes that the operator did not cause.

use proto::{PeerId, PeerRole, StoreId};

use super::{Operator, Plan, Step};
use crate::cluster::{Cluster, RegionView};

/// Returns a step's timeout in ms. The defaults follow the service-level targets: a minute for a split or merge, five
/// minutes for a replica move.
pub fn limit_ms(plan: &Plan, step: &Step) -> u64 {
    plan.step_limit_ms.unwrap_or(match step {
        Step::AddLearner { .. } => 300_000,
        Step::Joint { .. } | Step::Remove { .. } | Step::Split { .. } | Step::Merge { .. } => 60_000,
        Step::TransferLeader { .. } => 20_000,
    })
}

/// The progress of an operator, a multi-step change that PD is making to a region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OperatorProgress {
    /// The operator is under way, and this many of its steps are done.
    At(usize),
    /// The region has changed in a way that none of the operator's steps would cause. The string describes the change.
    Astray(String),
}

/// Determines an operator's progress from the current state of its region.
pub fn look(op: &Operator, cluster: &Cluster) -> OperatorProgress {
    let steps = &op.plan.steps;
    let Some(view) = cluster.region(op.plan.region) else {
        // A region disappears from the cluster view when a newer region covers its range.
        return match steps.get(op.step_index) {
            Some(Step::Merge { .. }) => OperatorProgress::At(steps.len()),
            _ => OperatorProgress::Astray(format!("region {} is not there any more", op.plan.region.0)),
        };
    };

    let mut step_index = op.step_index;
    while steps.get(step_index).is_some_and(|step| is_done(step, op, view)) {
        step_index += 1;
    }
    if let Some(reason) = unexpected_change(op, step_index, view) {
        return OperatorProgress::Astray(reason);
    }

    // Otherwise the operator would hold up the region's repair until its step times out.
    let is_replaced = |store: &StoreId| cluster.store(*store).is_some_and(|record| record.is_replaced());
    match op.plan.arrivals().chain(op.plan.promotions()).find(is_replaced) {
        Some(store) if step_index < steps.len() => OperatorProgress::Astray(format!("{store} was replaced")),
        _ => OperatorProgress::At(step_index),
    }
}

fn is_done(step: &Step, op: &Operator, view: &RegionView) -> bool {
    let role = |store: &StoreId| view.region.peer_on(*store).map(|p| p.role);
    match step {
        Step::AddLearner { store, peer } => view
            .region
            .peer_on(*store)
            .is_some_and(|p| p.id == *peer && (p.role != PeerRole::Learner || view.is_caught_up(&p))),
        Step::Joint { promote, demote } => {
            !view.is_joint()
                && promote.iter().all(|s| role(s) == Some(PeerRole::Voter))
                && demote.iter().all(|s| matches!(role(s), Some(PeerRole::Learner) | None))
        }
        Step::Remove { store } => !view.is_on(*store),
        Step::TransferLeader { to } => view.is_led_by(*to),
        Step::Split { .. } => view.region.epoch.version > op.plan.epoch.version,
        Step::Merge { .. } => false,
    }
}

/// Returns the stores that have a peer once the first `step_count` steps are done, sorted.
fn stores_after_steps(op: &Operator, step_count: usize) -> Vec<StoreId> {
    let mut stores = op.stores.clone();
    for step in &op.plan.steps[..step_count.min(op.plan.steps.len())] {
        match step {
            Step::AddLearner { store, .. } => stores.push(*store),
            Step::Remove { store } => stores.retain(|s| s != store),
            _ => {}
        }
    }
    stores.sort_unstable();
    stores
}

/// Returns the id of the learner that the operator adds on `store`, if any.
fn added_learner_id(op: &Operator, store: StoreId) -> Option<PeerId> {
    op.plan.steps.iter().find_map(|step| match step {
        Step::AddLearner { store: at, peer } if *at == store => Some(*peer),
        _ => None,
    })
}

fn unexpected_change(op: &Operator, step_index: usize, view: &RegionView) -> Option<String> {
    let splits = op.plan.steps.iter().any(|s| matches!(s, Step::Split { .. }));
    // A merge's source gets a new epoch when the merge is prepared, and another one if it is rolled back.
    let merges = matches!(op.plan.steps.get(step_index), Some(Step::Merge { .. }));
    if view.region.epoch.version != op.plan.epoch.version && !splits && !merges {
        return Some("the region's borders have changed".into());
    }

    let without_ignored =
        |stores: Vec<StoreId>| stores.into_iter().filter(|s| !op.ignored_stores.contains(s)).collect::<Vec<_>>();
    let mut stores_now: Vec<_> = view.region.peers.iter().map(|p| p.store).collect();
    stores_now.sort_unstable();
    let stores_now = without_ignored(stores_now);
    // The region's peers must be those expected either before or after the current step. Both are valid, because a new
    // learner appears at once, but its step counts as done only when it has caught up.
    let is_expected = |step_count| stores_now == without_ignored(stores_after_steps(op, step_count));
    if !is_expected(step_index) && !is_expected(step_index + 1) {
        let list: Vec<_> = stores_now.iter().map(ToString::to_string).collect();
        return Some(format!("somebody else changed its peers, they are on {} now", list.join(" ")));
    }

    let is_foreign_peer =
        |p: &&proto::Peer| added_learner_id(op, p.store).is_some_and(|id| id != p.id) && !op.stores.contains(&p.store);
    view.region.peers.iter().find(is_foreign_peer).map(|p| format!("{} on {} is not its own", p.id, p.store))
}
