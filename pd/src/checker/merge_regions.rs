//! Merges two adjacent regions that are small and idle, and have the same placement policy. It never merges across a
//! table boundary, because the region would probably be split there again.

use proto::{KeyRange, PD_REGION, StoreId, keyspace};

use crate::{
    cluster::RegionView,
    operator::{Kind, Plan, Step},
    placement::{self, plan},
    scheduling_view::SchedulingView,
};

/// Two regions are idle enough to merge if their total load is at most 1/100 of the load at which a region is split
/// (`split_load`).
const IDLE_PART: u64 = 100;

/// Plans a merge of the region with its right neighbour. The smaller of the two is merged into the larger.
pub fn check(survey: &SchedulingView<'_>, view: &RegionView) -> Option<Plan> {
    if view.approximate_bytes >= survey.rules.merge_bytes {
        return None;
    }
    let right = survey.cluster.right_of(view)?;
    if !may_merge(view, right) || is_table_border(&right.region.range) {
        return None;
    }
    let small = view.approximate_bytes + right.approximate_bytes < survey.rules.merge_bytes;
    let idle =
        view.load_at(survey.now).score() + right.load_at(survey.now).score() <= survey.rules.split_load / IDLE_PART;
    let old = |v: &RegionView| survey.cluster.shaped_for_ms(survey.now, v.id()) >= survey.rules.merge_after_ms;
    let free = || survey.is_movable(view) && survey.is_movable(right) && survey.policy(view) == survey.policy(right);
    if !(small && idle && old(view) && old(right) && free()) {
        return None;
    }
    let (source, target) = if view.approximate_bytes < right.approximate_bytes { (view, right) } else { (right, view) };
    let steps = steps(survey, source, target)?;
    let reason = format!(
        "{} and {} bytes, together below {}, and idle",
        view.approximate_bytes, right.approximate_bytes, survey.rules.merge_bytes
    );
    Some(plan(source, Kind::Improve, "merge-regions", steps, reason))
}

/// Returns whether two regions may be merged at all: they share a keyspace, and neither is PD's region.
pub fn may_merge(a: &RegionView, b: &RegionView) -> bool {
    let keyspace = |v: &RegionView| keyspace_of(&v.region.range.start);
    let same = keyspace(a) == keyspace(b);
    same && a.id() != PD_REGION && b.id() != PD_REGION
}

fn keyspace_of(start: &[u8]) -> Option<u32> {
    start.first_chunk::<4>().map(|word| u32::from_be_bytes(*word))
}

/// Returns the steps of a merge. The source's replicas first move to the target's stores.
pub fn steps(survey: &SchedulingView<'_>, source: &RegionView, target: &RegionView) -> Option<Vec<Step>> {
    let (from, to) = (SchedulingView::stores_of(&source.region), SchedulingView::stores_of(&target.region));
    let not_in = |list: &[StoreId], other: &[StoreId]| -> Vec<StoreId> {
        list.iter().copied().filter(|s| !other.contains(s)).collect()
    };
    let (arriving, leaving) = (not_in(&to, &from), not_in(&from, &to));
    let mut steps = match arriving.is_empty() && leaving.is_empty() {
        true => vec![],
        false => placement::replace(survey, source, &arriving, &leaving)?,
    };
    steps.push(Step::Merge { into: target.id() });
    Some(steps)
}

/// Returns whether the range starts exactly at a table boundary.
fn is_table_border(range: &KeyRange) -> bool {
    range.start.len() <= keyspace::PREFIX_LEN - 4
}
