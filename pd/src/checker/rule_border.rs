//! A region whose keys have different placement policies is split where the policy changes.

use proto::PD_REGION;

use crate::{
    cluster::RegionView,
    operator::{Kind, Plan, SplitBy, Step},
    placement::plan,
    scheduling_view::SchedulingView,
};

/// The maximum number of keys in one split, because each new region holds an election.
const KEYS_MAX: usize = 64;

/// Plans a split at the keys inside the region where the placement policy changes.
pub fn check(scheduling_view: &SchedulingView<'_>, view: &RegionView) -> Option<Plan> {
    let borders = scheduling_view.cluster.placement_rules().borders_in(&view.region.range);
    let keys = Vec::from_iter(borders.take(KEYS_MAX).cloned());
    if keys.is_empty() || view.id() == PD_REGION {
        return None;
    }
    let reason = format!("the placement policy changes at {} of its keys", keys.len());
    Some(plan(view, Kind::Repair, "rule-border", vec![Step::Split { by: SplitBy::Keys(keys), ids: vec![] }], reason))
}
