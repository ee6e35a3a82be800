//! Splits a region that is too large or too busy. The leader's store chooses the split keys.
//!
//! A region to which a bulk load appends is cut earlier, at the key that the load has reached. The data behind the load
//! then stays in one well-filled region, and [`crate::scheduler::scatter_region`] can move the new one while it is small.
//!
//! A region in which placement groups with different homes meet is cut between their tables.
//!
//! A region is not split by load while the `colocate-leader` scheduler keeps its leader in place. Both halves would
//! stay on that same store, so the split would not spread the load. The exception is a table whose regions each have
//! their own home.

use bytes::Bytes;
use proto::PD_REGION;

use crate::{
    cluster::RegionView,
    groups::Level,
    operator::{Kind, Plan, SplitBy, Step},
    placement::plan,
    scheduling_view::SchedulingView,
};

/// The maximum number of parts in one split by size, because each new region holds an election.
const PARTS_MAX: u64 = 128;

/// Returns the size above which a region is cut ahead of a bulk load, in bytes. The parts of a split merge again only
/// below it.
pub fn split_ahead_bytes(split_bytes: u64) -> u64 {
    split_bytes / 4 * 3
}

/// Plans a split if the region exceeds the size or load threshold, or if its tables belong on different stores.
pub fn check(scheduling_view: &SchedulingView<'_>, view: &RegionView) -> Option<Plan> {
    if view.id() == PD_REGION || view.is_joint() {
        return None;
    }

    let bytes = view.approximate_bytes;
    let load = view.load.score();
    let rules = scheduling_view.rules;
    let is_inside = |key: &&Bytes| view.region.range.contains(key) && **key != view.region.range.start;
    let (by, reason) = if bytes > split_ahead_bytes(rules.split_bytes)
        && let Some(key) = view.append_key.as_ref().filter(is_inside)
    {
        (SplitBy::Keys(vec![key.clone()]), format!("{bytes} bytes, and a bulk load appends to it"))
    } else if bytes > rules.split_bytes {
        let half = (rules.split_bytes / 2).max(1);
        // Round to the nearest count: a region just above the limit gives two halves, not three thirds.
        let parts = (bytes.saturating_add(half / 2) / half).clamp(2, PARTS_MAX);
        let reason = format!("{bytes} bytes, at most {}: {parts} parts", rules.split_bytes);
        (SplitBy::Size(parts as u32), reason)
    } else if let Some(keys) = scheduling_view.homes.borders_in(view.id()) {
        (SplitBy::Keys(keys.to_vec()), "its tables belong on different stores".to_owned())
    } else if load > rules.split_load && may_spread(scheduling_view, view) {
        (SplitBy::Load, format!("load {load}, at most {}", rules.split_load))
    } else {
        return None;
    };

    Some(plan(view, Kind::Improve, "split-region", vec![Step::Split { by, ids: vec![] }], reason))
}

/// Returns whether the halves of the region could be led by different stores.
fn may_spread(scheduling_view: &SchedulingView<'_>, view: &RegionView) -> bool {
    let home = scheduling_view.homes.of(view.id());
    !scheduling_view.is_bound(view) || home.is_some_and(|home| matches!(home.group.level, Level::Region(..)))
}
