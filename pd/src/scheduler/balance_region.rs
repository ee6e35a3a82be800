//! Balances disk usage by moving replicas from the stores with the most data to those with the least.
//!
//! Each replica counts as its size plus a fixed overhead, so that empty regions are balanced too. A move never leaves
//! the target store with more data than the source, so no replica moves back.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use proto::{RegionId, StoreId};

use super::colocate_replica::Copysets;
use crate::{
    cluster::RegionView,
    operator::{Kind, Plan},
    placement::{self, may_move, plan as make},
    scheduling_view::{EMPTY_REGION_BYTES, SchedulingView, StoreStats, weight},
};

const RULE: &str = "balance-region";
/// Roughly how many candidate replica moves one planning round examines in total. Placement policies can keep stores
/// uneven forever, and without a limit every round would then try every region on every pair of stores.
const TRIES_A_ROUND: usize = 200_000;
/// The minimum number of candidate regions that a planning round examines for each pair of source and target store.
const TRIES_A_PAIR_MIN: usize = 16;

/// The movable regions on each store.
type MovableRegions<'a> = BTreeMap<StoreId, Vec<&'a RegionView>>;

/// The state of one planning round of the replica balancer.
struct BalanceRound<'a> {
    scheduling_view: SchedulingView<'a>,
    replicas: MovableRegions<'a>,
    taken_regions: BTreeSet<RegionId>,
    /// The stores for whose replicas this planning round has found no target store.
    exhausted: BTreeSet<StoreId>,
}

/// Plans replica moves until the stores hold similar amounts of data, or a concurrency limit is reached.
pub fn plan(scheduling_view: &SchedulingView<'_>) -> Vec<Plan> {
    let sites = stores_by_size(scheduling_view);
    let lightest = sites.iter().find(|site| scheduling_view.may_arrive(site)).map_or(u64::MAX, |site| site.weight);
    let heavy = sites.iter().filter(|site| site.weight.saturating_sub(lightest) >= 2 * EMPTY_REGION_BYTES);
    let replicas = movable_regions(scheduling_view, heavy.map(|site| site.store));
    let mut balance = BalanceRound {
        scheduling_view: scheduling_view.clone(),
        replicas,
        taken_regions: BTreeSet::new(),
        exhausted: BTreeSet::new(),
    };

    let mut plans = Vec::new();
    while let Some(plan) = balance.next_move() {
        balance.scheduling_view.count(&plan);
        balance.taken_regions.insert(plan.region);
        plans.push(plan);
    }
    plans
}

/// Returns the stores that take part in replica balancing, sorted by data size, smallest first. They are the stores
/// that can receive replicas, and the live stores with a full disk.
fn stores_by_size<'a>(scheduling_view: &'a SchedulingView<'_>) -> Vec<&'a StoreStats> {
    let mut sites: Vec<&StoreStats> =
        scheduling_view.sites().filter(|s| s.takes_replicas() || s.live && s.full).collect();
    sites.sort_by_key(|s| (s.weight, s.store));
    sites
}

fn movable_regions<'a>(
    scheduling_view: &SchedulingView<'a>,
    stores: impl Iterator<Item = StoreId>,
) -> MovableRegions<'a> {
    let mut replicas = MovableRegions::from_iter(stores.map(|store| (store, Vec::new())));
    if replicas.is_empty() {
        return replicas;
    }

    let mut copysets = Copysets::new(scheduling_view);
    for view in scheduling_view.cluster.views().filter(|view| scheduling_view.is_movable(view)) {
        for peer in view.voters() {
            if !is_pinned(scheduling_view, &mut copysets, view, peer.store) {
                replicas.entry(peer.store).and_modify(|views| views.push(view));
            }
        }
    }
    replicas
}

/// Returns whether the region's replica on `store` must stay, to be with the region's group or near its users.
pub(super) fn is_pinned(
    scheduling_view: &SchedulingView<'_>,
    copysets: &mut Copysets,
    view: &RegionView,
    store: StoreId,
) -> bool {
    let Some(site) = scheduling_view.site(store) else { return false };
    let leads_group = view.is_led_by(store) && scheduling_view.homes.of(view.id()).is_some();
    (leads_group && !site.full) || copysets.pins_replica(scheduling_view, view, site)
}

impl<'a> BalanceRound<'a> {
    fn next_move(&mut self) -> Option<Plan> {
        let scheduling_view = &self.scheduling_view;
        let sites = stores_by_size(scheduling_view);
        let tries = (TRIES_A_ROUND / sites.len().pow(2).max(1)).max(TRIES_A_PAIR_MIN);
        for from in sites.iter().rev().filter(|site| scheduling_view.may_leave(site.store)) {
            if self.exhausted.contains(&from.store) {
                continue;
            }

            // Consider only target stores with sufficiently less data than the source. Otherwise moving even an empty
            // region would reverse the imbalance.
            let lighter = sites.iter().take_while(|to| to.weight + 2 * EMPTY_REGION_BYTES <= from.weight);
            let plans = lighter.filter(|to| scheduling_view.may_arrive(to)).map(|to| self.best_move(from, to, tries));
            if let Some(plan) = plans.flatten().find(|plan| scheduling_view.has_room(plan)) {
                return Some(plan);
            }
            self.exhausted.insert(from.store);
        }
        None
    }

    /// Returns the best plan that moves a replica from store `from` to store `to`. To bound the work, it examines only
    /// `tries` of the source's replicas, and later rounds examine other ones.
    fn best_move(&self, from: &StoreStats, to: &StoreStats, tries: usize) -> Option<Plan> {
        let scheduling_view = &self.scheduling_view;
        let views = self.replicas.get(&from.store)?;
        let rotation = (scheduling_view.now.monotonic_ms / 1_000).wrapping_add(to.store.0) as usize;
        let sample: &[&'a RegionView] = views.chunks(tries).nth(rotation % views.len().div_ceil(tries).max(1))?;

        let fits = |view: &&&RegionView| {
            weight(view) * 2 <= from.weight - to.weight
                && !self.taken_regions.contains(&view.id())
                && may_move(scheduling_view, view, from.store, to.store)
        };
        // Prefer followers, because moving a leader's replica needs a leader transfer too. Then prefer the largest
        // region, so that fewer moves are needed.
        let view = sample.iter().filter(fits).min_by_key(|v| (v.is_led_by(from.store), Reverse(weight(v)), v.id()))?;
        let steps = placement::replace(scheduling_view, view, &[to.store], &[from.store])?;

        let score = |weight: u64| format!("{}M", weight >> 20);
        let reason = format!(
            "{} has {} replicas ({}), {} has {} ({}); after: {} and {}",
            from.store,
            from.replicas,
            score(from.weight),
            to.store,
            to.replicas,
            score(to.weight),
            score(from.weight - weight(view)),
            score(to.weight + weight(view)),
        );
        Some(make(view, Kind::Improve, RULE, steps, reason))
    }
}
