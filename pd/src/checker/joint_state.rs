//! Ends a Raft joint configuration that was left behind, for example when PD failed over during an operator.

use crate::{
    cluster::RegionView,
    operator::{Kind, Plan, Step},
    placement::plan,
    scheduling_view::SchedulingView,
};

/// Plans leaving the joint state, if the region is in one.
pub fn check(_: &SchedulingView<'_>, view: &RegionView) -> Option<Plan> {
    if !view.is_joint() {
        return None;
    }
    let steps = vec![Step::Joint { promote: vec![], demote: vec![] }];
    Some(plan(view, Kind::Repair, "joint-state", steps, "a membership change was begun and not ended".into()))
}
