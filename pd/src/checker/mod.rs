//! Checkers, one per file, find what must be repaired in a region. They run in order of urgency; the first plan wins.

pub mod constraints;
pub mod held_leader;
pub mod joint_state;
pub mod leader_preference;
pub mod merge_regions;
pub mod orphan_learner;
pub mod replica_count;
pub mod rule_border;
pub mod split_region;
pub mod store_down;
pub mod store_leaving;
pub mod zone_spread;

use crate::{cluster::RegionView, operator::Plan, scheduling_view::SchedulingView};

/// A checker: a pure function that inspects one region and may return a plan for it.
pub type Checker = fn(&SchedulingView<'_>, &RegionView) -> Option<Plan>;

/// All checkers, the most urgent first.
pub const CHECKERS: &[Checker] = &[
    joint_state::check,
    store_down::check,
    rule_border::check,
    orphan_learner::check,
    replica_count::check,
    store_leaving::check,
    constraints::check,
    zone_spread::check,
    held_leader::check,
    leader_preference::check,
    split_region::check,
    merge_regions::check,
];

/// The checkers that may interrupt a scheduler's running change to a region, such as a balancing move. The other
/// checkers skip that region, because they would mistake the half-finished change for a fault.
pub const URGENT: &[Checker] = &[store_down::check];
