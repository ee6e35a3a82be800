//! Schedulers, one per file, optimize the placement of replicas and leaders. Each can be disabled.

pub mod balance_leader;
pub mod balance_region;
pub mod colocate_leader;
pub mod colocate_replica;
pub mod evict_leader;
pub mod hot_region;
pub mod read_replica;
pub mod scatter_region;

use crate::{operator::Plan, scheduling_view::SchedulingView};

/// A scheduler: a named, pure planning function.
pub struct Scheduler {
    /// The name by which administrators enable and disable the scheduler.
    pub name: &'static str,
    /// A one-line description for administrators.
    pub does: &'static str,
    /// Whether the scheduler evens stores out. It would scatter the placement groups that a new PD has yet to find.
    pub balances: bool,
    /// Returns the scheduler's plans, within the limits on concurrent operators.
    pub plan: fn(&SchedulingView<'_>) -> Vec<Plan>,
}

/// All schedulers, the most urgent first.
pub const SCHEDULERS: &[Scheduler] = &[
    Scheduler {
        name: "evict-leader",
        does: "moves leaderships off stores that drain or whose disk is slow or full",
        balances: false,
        plan: evict_leader::plan,
    },
    Scheduler {
        name: scatter_region::RULE,
        does: "moves a region that a bulk load has begun to fill to the emptiest stores",
        balances: false,
        plan: scatter_region::plan,
    },
    Scheduler {
        name: "balance-region",
        does: "moves replicas from the fullest stores to the emptiest",
        balances: true,
        plan: balance_region::plan,
    },
    Scheduler {
        name: colocate_leader::RULE,
        does: "gives each busy database or schema one leading store, and moves other leaderships to the gateway that uses them",
        balances: false,
        plan: colocate_leader::plan,
    },
    Scheduler {
        name: colocate_replica::RULE,
        does: "moves the replicas of a busy database or schema, or of one gateway's regions, to the same stores",
        balances: false,
        plan: colocate_replica::plan,
    },
    Scheduler {
        name: read_replica::RULE,
        does: "gives small tables that are mostly read a non-voting replica on each store whose gateway reads them",
        balances: false,
        plan: read_replica::plan,
    },
    Scheduler {
        name: "hot-region",
        does: "moves the leaderships of busy regions from busy stores to idle ones",
        balances: true,
        plan: hot_region::plan,
    },
    Scheduler {
        name: "balance-leader",
        does: "evens out how many regions each store leads",
        balances: true,
        plan: balance_leader::plan,
    },
];
