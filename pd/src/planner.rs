//! One round of planning: runs the checkers on each region, then the schedulers, within the concurrency limits.

use std::collections::BTreeSet;

use proto::{
    RegionId,
    wire::{self, StoreState},
};

use crate::{
    ClockReading, Cluster,
    checker::{CHECKERS, URGENT},
    cluster::{CpuLevel, RegionView},
    operator::{Kind, Plan},
    rules::Rules,
    scheduler::SCHEDULERS,
    scheduling_view::{SchedulingView, is_full},
};

/// A fingerprint of the cluster state that planning depends on. A planning round takes milliseconds with 10,000
/// regions, so PD skips rounds while the fingerprint is unchanged. It does not cover running operators or the passage
/// of time.
#[derive(Clone, Debug, PartialEq)]
pub struct PlanningInputs {
    revision: u64,
    settled: bool,
    stores: Vec<(wire::Store, StoreState, CpuLevel, [bool; 4])>,
    disabled: BTreeSet<String>,
}

impl PlanningInputs {
    /// Computes the fingerprint of the cluster's current state, to tell whether a new planning round is needed.
    pub fn of(cluster: &Cluster, rules: &Rules, now: ClockReading) -> PlanningInputs {
        let stores = cluster.store_looks(now);
        PlanningInputs {
            revision: cluster.revision(),
            settled: cluster.has_settled(now),
            stores: stores
                .map(|s| (s.record.clone(), s.state, s.cpu, [s.live, is_full(s.disk), s.slow, s.stopping]))
                .collect(),
            disabled: rules.disabled.clone(),
        }
    }
}

/// The state of one planning round, with the plans that it has accepted so far.
struct Round<'a> {
    /// A view of the cluster that counts this round's plans as already executed.
    scheduling_view: SchedulingView<'a>,
    plans: Vec<Plan>,
    /// The regions that the round's plans change.
    busy: BTreeSet<RegionId>,
}

impl Round<'_> {
    fn is_full(&self) -> bool {
        self.scheduling_view.operators.running().len() + self.plans.len() >= self.scheduling_view.rules.limits.operators
    }

    /// Adds a plan, unless the round is full, or an earlier plan or a hold has one of its regions.
    fn try_add_plan(&mut self, plan: Plan) {
        let is_busy = plan.regions().any(|region| self.busy.contains(&region));
        if !self.is_full() && !is_busy && !self.scheduling_view.breaks_hold(&plan) {
            self.busy.extend(plan.regions());
            self.scheduling_view.count(&plan);
            self.plans.push(plan);
        }
    }
}

/// Runs one planning round, and returns its plans: first the fixes of single regions (checkers), then the cluster-wide
/// optimizations (schedulers). Returns no plans until enough stores have reported to this PD.
pub fn plan(scheduling_view: &SchedulingView<'_>) -> Vec<Plan> {
    if !scheduling_view.cluster.has_settled(scheduling_view.now) {
        return Vec::new();
    }

    let mut round = Round { scheduling_view: scheduling_view.clone(), plans: Vec::new(), busy: BTreeSet::new() };
    for view in scheduling_view.cluster.views() {
        if round.is_full() {
            break;
        }
        if let Some(plan) = run_checkers(&round.scheduling_view, view) {
            round.try_add_plan(plan);
        }
    }

    for scheduler in SCHEDULERS.iter().filter(|s| scheduling_view.rules.has(s)) {
        let awaits_groups = scheduler.balances && scheduling_view.homes.is_pending();
        if !round.is_full() && !awaits_groups {
            for plan in (scheduler.plan)(&round.scheduling_view) {
                round.try_add_plan(plan);
            }
        }
    }
    round.plans
}

/// Runs the checkers on the region, and returns the first plan that one of them makes. Returns `None` if that plan
/// exceeds the limits on concurrent operators.
fn run_checkers(scheduling_view: &SchedulingView<'_>, view: &RegionView) -> Option<Plan> {
    // A repair may preempt a running optimization, such as a balancing move.
    let running_kind = scheduling_view.operators.of_region(view.id()).map(|op| op.plan.kind);
    if view.leader.is_none() || view.term.0 == 0 || running_kind >= Some(Kind::Repair) {
        return None;
    }

    let checkers = if running_kind.is_some() { URGENT } else { CHECKERS };
    // Ignore an optional plan (`Kind::Improve`) that has recently failed on this region. Otherwise it would hide the
    // plans of the checkers after it.
    let counts = |plan: &Plan| {
        plan.kind > Kind::Improve
            || !scheduling_view.has_room(plan)
            || !scheduling_view.operators.is_cooling(scheduling_view.now, plan)
    };
    let plans = checkers.iter().filter_map(|check| check(scheduling_view, view));
    let plan = plans.filter(|plan| !scheduling_view.breaks_hold(plan)).find(counts)?;

    let outranks_running = running_kind.is_none_or(|running_kind| plan.kind > running_kind);
    (outranks_running && scheduling_view.has_room(&plan)).then_some(plan)
}
