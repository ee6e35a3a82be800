//! Merges two adjacent regions that are small and idle, and have the same placement policy. Borders between tables
//! are no exception, so the regions of dropped tables go. A border between two placement groups stays while PD
//! remembers both, and so do those of a region with read replicas.
//!
//! The parts of a split by size merge sooner and up to a larger size, so that they average over a third of the split
//! size. They shrink when a load's locks become versions, when it is rolled back, and after a large delete.

use proto::{PD_REGION, StoreId};

use super::split_region::split_ahead_bytes;
use crate::{
    cluster::{Load, RegionView},
    operator::{Kind, Plan, Step},
    placement::{self, plan},
    scheduling_view::SchedulingView,
};

/// Two regions are idle enough to merge if their total load is at most 1/100 of the load at which a region is split
/// (`split_load`).
const IDLE_PART: u64 = 100;
/// The minimum time between a change of a region's range and a merge that undoes a split by size, in ms.
const UNDO_SPLIT_AFTER_MS: u64 = 5_000;
/// The time between two merges of a region, in ms. By then its leader has measured the new size.
const MERGE_AGAIN_AFTER_MS: u64 = 60_000;

/// Plans a merge of the region with its right neighbour. The smaller of the two is merged into the larger.
pub fn check(scheduling_view: &SchedulingView<'_>, view: &RegionView) -> Option<Plan> {
    let rules = scheduling_view.rules;
    let parts_bytes = rules.merge_bytes.max(split_ahead_bytes(rules.split_bytes));
    if rules.merge_bytes == 0 || view.approximate_bytes >= parts_bytes {
        return None;
    }

    let right = scheduling_view.cluster.right_of(view)?;
    if !may_merge(view, right) || scheduling_view.homes.keep_apart(view.id(), right.id()) {
        return None;
    }

    // A merge cannot include learners, and would undo the split that makes room for read replicas.
    let is_for_read_replicas =
        |v: &RegionView| v.learners().next().is_some() || scheduling_view.read_replicas.is_in_demand(v.id());
    if is_for_read_replicas(view) || is_for_read_replicas(right) {
        return None;
    }

    let load = view.load_at(scheduling_view.now).plus(&right.load_at(scheduling_view.now));
    // A new leader reports 0 bytes until it has measured its region.
    let has_sizes = view.approximate_bytes > 0 && right.approximate_bytes > 0;
    let (bytes_max, after_ms, score) =
        if has_sizes && scheduling_view.cluster.size_borders.contains(&right.region.range.start) {
            // The few large scans that follow a load do not make its regions busy.
            let requests = Load { read_bytes: 0, ..load };
            (parts_bytes, rules.merge_after_ms.min(UNDO_SPLIT_AFTER_MS), requests.score())
        } else {
            (rules.merge_bytes, rules.merge_after_ms, load.score())
        };

    let is_small = view.approximate_bytes + right.approximate_bytes < bytes_max;
    let is_idle = score <= rules.split_load / IDLE_PART;
    let is_old = |v: &RegionView| {
        let since_split_ms = scheduling_view.cluster.unsplit_for_ms(scheduling_view.now, v.id());
        let since_change_ms = scheduling_view.cluster.shaped_for_ms(scheduling_view.now, v.id());
        since_split_ms >= after_ms && since_change_ms >= after_ms.min(MERGE_AGAIN_AFTER_MS)
    };
    let are_movable = || {
        scheduling_view.is_movable(view)
            && scheduling_view.is_movable(right)
            && scheduling_view.policy(view) == scheduling_view.policy(right)
    };
    if !(is_small && is_idle && is_old(view) && is_old(right) && are_movable()) {
        return None;
    }

    let (source, target) = if view.approximate_bytes < right.approximate_bytes { (view, right) } else { (right, view) };
    let steps = steps(scheduling_view, source, target)?;
    let reason = format!(
        "{} and {} bytes, together below {}, and idle",
        view.approximate_bytes, right.approximate_bytes, bytes_max
    );
    Some(plan(source, Kind::Improve, "merge-regions", steps, reason))
}

/// Returns whether two regions may be merged at all: they share a keyspace, and neither is PD's region.
pub fn may_merge(a: &RegionView, b: &RegionView) -> bool {
    let keyspace = |v: &RegionView| keyspace_of(&v.region.range.start);
    let same = keyspace(a) == keyspace(b);
    same && a.id() != PD_REGION && b.id() != PD_REGION
}

fn keyspace_of(start: &[u8]) -> Option<u16> {
    start.first_chunk().map(|number| u16::from_be_bytes(*number))
}

/// Returns the steps of a merge. The source's replicas first move to the target's stores.
pub fn steps(scheduling_view: &SchedulingView<'_>, source: &RegionView, target: &RegionView) -> Option<Vec<Step>> {
    let from = Vec::from_iter(source.voter_stores());
    let to = Vec::from_iter(target.voter_stores());
    let not_in = |list: &[StoreId], other: &[StoreId]| -> Vec<StoreId> {
        list.iter().copied().filter(|s| !other.contains(s)).collect()
    };
    let arriving = not_in(&to, &from);
    let leaving = not_in(&from, &to);

    let mut steps = if arriving.is_empty() && leaving.is_empty() {
        vec![]
    } else {
        placement::replace(scheduling_view, source, &arriving, &leaving)?
    };
    steps.push(Step::Merge { into: target.id() });
    Some(steps)
}
