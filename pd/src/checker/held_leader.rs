//! Brings a held region's leader back to the store that an administrator has chosen, for example after its restart.

use crate::{
    cluster::RegionView,
    operator::{Kind, Plan, Step},
    placement::{self, plan},
    scheduling_view::SchedulingView,
};

/// The name of the rule.
pub const RULE: &str = "held-leader";

/// The least time between two returns of one leader, in ms. A store hands a quarantined replica's leadership away again.
const PAUSE_MS: u64 = 300_000;

/// Plans a leader transfer if the chosen store does not lead the region, and is fit to.
pub fn check(scheduling_view: &SchedulingView<'_>, view: &RegionView) -> Option<Plan> {
    let chosen = (*scheduling_view.held.get(&view.id())?)?;
    if view.is_led_by(chosen) || scheduling_view.cluster.clock_bars_leader(view.id(), chosen) {
        return None;
    }

    let is_recent = |at_ms: u64| scheduling_view.now.monotonic_ms.saturating_sub(at_ms) < PAUSE_MS;
    let mut recent = scheduling_view.operators.finished().rev().take_while(|ended| is_recent(ended.at_ms));
    if recent.any(|ended| ended.operator.plan.rule == RULE && ended.operator.plan.region == view.id()) {
        return None;
    }

    let others = Vec::from_iter(view.voter_stores().filter(|store| *store != chosen));
    let to = placement::best_leader(scheduling_view, view, &others)?;
    Some(plan(view, Kind::Improve, RULE, vec![Step::TransferLeader { to }], format!("{to} was chosen by hand")))
}
