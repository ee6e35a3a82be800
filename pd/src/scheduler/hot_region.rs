//! Moves the leaders of busy regions from busy stores to idle ones. A region that is too busy for any store is split
//! instead (`checker::split_region`). A leader that `colocate_leader` keeps in place is not moved.

use crate::{
    cluster::RegionView,
    operator::{Kind, Plan, Step},
    placement::plan as make,
    scheduling_view::{SchedulingView, StoreStats},
};

const RULE: &str = "hot-region";
/// The load score (roughly requests per second) from which a store counts as busy. Lower loads are not balanced.
const BUSY_FROM: u64 = 1_000;
/// Two stores' loads count as equal while they differ by less than this percentage of the higher one. A move for less
/// would follow the noise, and `balance-leader` would undo it.
const NOISE_PERCENT: u64 = 20;
/// The maximum number of concurrent leader transfers off hot stores. It is low because load is averaged over seconds,
/// so the effect of a transfer shows only after a delay.
const MOVES: usize = 2;

/// Plans leader transfers from the busiest store to less busy ones.
pub fn plan(scheduling_view: &SchedulingView<'_>) -> Vec<Plan> {
    let mut scheduling_view = scheduling_view.clone();
    let mut plans = Vec::<Plan>::new();
    let mut taken_regions = Vec::new();
    let under_way = scheduling_view.operators.running().filter(|op| op.plan.rule == RULE).count();
    while plans.len() + under_way < MOVES
        && let Some(plan) = next_plan(&scheduling_view, &taken_regions)
    {
        scheduling_view.count(&plan);
        taken_regions.push(plan.region);
        plans.push(plan);
    }
    plans
}

/// Returns whether moving a leader with this `load` helps to balance two stores, whose total loads are `from` and `to`.
/// It does if the source is busy and clearly busier, and `load` is between an eighth and a half of `from - to`. A
/// smaller move would be noise, and a larger one would reverse the imbalance.
pub(super) fn improves_balance(load: u64, from: u64, to: u64) -> bool {
    let gap = from.saturating_sub(to);
    from >= BUSY_FROM && gap >= from / 100 * NOISE_PERCENT && load * 8 >= gap && load * 2 <= gap
}

fn next_plan(scheduling_view: &SchedulingView<'_>, taken_regions: &[proto::RegionId]) -> Option<Plan> {
    let mut sites: Vec<&StoreStats> = scheduling_view.sites().filter(|s| s.takes_leaders()).collect();
    sites.sort_by_key(|s| (s.load, s.store));
    let from = sites.last().filter(|s| s.load >= BUSY_FROM)?;
    let led_regions = scheduling_view.cluster.led_by(from.store).filter(|v| !taken_regions.contains(&v.id()));
    let views = Vec::from_iter(led_regions.filter(|v| scheduling_view.is_movable(v) && !scheduling_view.is_bound(v)));

    for to in sites.iter().take_while(|to| to.load < from.load) {
        let fits = |v: &&&RegionView| {
            let load = v.load_at(scheduling_view.now).score();
            let follows = v.voters().any(|p| p.store == to.store && v.is_caught_up(p));
            follows && improves_balance(load, from.load, to.load) && scheduling_view.may_lead(v, to.store)
        };
        let Some(view) = views.iter().filter(fits).max_by_key(|v| (v.load_at(scheduling_view.now).score(), v.id()))
        else {
            continue;
        };

        let load = view.load_at(scheduling_view.now).score();
        let reason = format!(
            "load of {}: {}, of {}: {}, of the region: {load}; after: {} and {}",
            from.store,
            from.load,
            to.store,
            to.load,
            from.load - load,
            to.load + load
        );
        let plan = make(view, Kind::Improve, RULE, vec![Step::TransferLeader { to: to.store }], reason);
        if scheduling_view.has_room(&plan) {
            return Some(plan);
        }
    }
    None
}
