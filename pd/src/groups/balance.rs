//! Gives groups other homes until the stores have similar loads, and relieves a store that is short of CPU all the same.
//!
//! Both kinds of moves come to rest. A move by load lowers the higher of two loads by a margin, and never goes to a store
//! that uses more CPU. A move by CPU leaves its source with more CPU usage than its target, so no move by load undoes it.

use std::collections::BTreeMap;

use proto::StoreId;

use super::{
    group::{CPU_GAP, Level, PlanningRound},
    tables::Table,
};
use crate::cluster::CpuLevel;

/// Groups are balanced if the cluster has this many accesses a second, or if a store uses this percentage of its CPU.
const BALANCE_FROM_LOAD: f64 = 1_000.0;
const BALANCE_FROM_CPU: u32 = 50;
/// A group is balanced once it is this many ms old, and its average load is reliable.
const LOAD_IS_KNOWN_AFTER_MS: u64 = 10_000;
/// A store gives groups away from this multiple of the mean load on, and then until it has about the mean.
const SHED_FROM: f64 = 1.1;
/// A group moves only if the two stores' loads differ by this multiple of its own load.
const GAP_LOADS: f64 = 1.3;
/// A group moves only if the two stores' loads differ by this share of the higher one.
const GAP_SHARE: f64 = 0.1;
/// A table or region with less than this share of a store's mean load stays with its neighbours.
const LEAST_PART_SHARE: f64 = 0.01;
/// Below this CPU percentage, a store's CPU usage does not keep a group away.
const CPU_COUNTS_FROM: u32 = 40;
/// The estimated share of all CPU time that moves with the groups. The rest is that of the gateways.
const LEADERS_CPU_SHARE: f64 = 1.0 / 3.0;

/// The state of the balancing in one round.
struct GroupBalancer<'r, 'a> {
    round: &'r mut PlanningRound<'a>,
    /// The load of each store that can take groups, in accesses a second.
    loads: BTreeMap<StoreId, f64>,
    mean_load: f64,
}

/// Balances the round's groups, and returns the stores' loads afterwards. `gateway_tables` have load but do not move.
pub(super) fn balance(round: &mut PlanningRound<'_>, gateway_tables: &[Table<'_>]) -> BTreeMap<StoreId, f64> {
    let mut loads = BTreeMap::<StoreId, f64>::from_iter(round.open_stores().map(|site| (site.store, 0.0)));
    let of_regions = gateway_tables.iter().flat_map(Table::region_loads);
    let of_regions = of_regions.filter_map(|(view, load)| Some((view.leader?.store, load)));
    let of_groups = round.whole_groups.iter().filter_map(|(_, group)| Some((group.home?, group.load)));
    for (store, load) in of_regions.chain(of_groups) {
        loads.entry(store).and_modify(|sum| *sum += load);
    }

    let total_load = loads.values().sum::<f64>();
    let is_busy = total_load >= BALANCE_FROM_LOAD || loads.keys().any(|store| round.cpu(*store) >= BALANCE_FROM_CPU);
    if !is_busy || total_load <= 0.0 {
        return loads;
    }

    let mut balance = GroupBalancer { round, mean_load: total_load / loads.len() as f64, loads };
    for store in balance.stores_by_load().into_iter().rev() {
        balance.shed_load(store);
    }
    if balance.round.is_cpu_known
        && !balance.round.has_moved
        && let Some((group, to)) = balance.next_move_by_cpu(total_load)
    {
        balance.move_group(group, to);
    }
    balance.loads
}

impl GroupBalancer<'_, '_> {
    fn load(&self, store: StoreId) -> f64 {
        self.loads.get(&store).copied().unwrap_or_default()
    }

    fn group_load(&self, index: usize) -> f64 {
        self.round.whole_groups[index].1.load
    }

    fn permits(&self, index: usize, store: StoreId) -> bool {
        self.round.permits(self.round.whole_groups[index].0.key, store)
    }

    /// Returns the stores with the lowest load first. Ties go to the lowest id.
    fn stores_by_load(&self) -> Vec<StoreId> {
        let mut stores = Vec::from_iter(self.loads.keys().copied());
        stores.sort_by(|a, b| self.load(*a).total_cmp(&self.load(*b)));
        stores
    }

    fn is_overloaded(&self, store: StoreId) -> bool {
        CpuLevel::from_percent(self.round.cpu(store)) == CpuLevel::Overloaded
    }

    /// Returns the indexes of the groups that may leave `store`.
    fn movable_groups(&self, store: StoreId) -> Vec<usize> {
        let now_ms = self.round.now_ms();
        let is_movable = |index: &usize| {
            let (members, group) = &self.round.whole_groups[*index];
            let is_part = matches!(members.key.name.level, Level::Table(_) | Level::Region(..));
            group.home == Some(store)
                && group.is_active(now_ms)
                && group.age_ms(now_ms) >= LOAD_IS_KNOWN_AFTER_MS
                && (!group.is_anchored || self.is_overloaded(store))
                && (!is_part || group.load >= self.mean_load * LEAST_PART_SHARE)
        };
        (0..self.round.whole_groups.len()).filter(is_movable).collect()
    }

    fn move_group(&mut self, index: usize, to: StoreId) {
        let now_ms = self.round.now_ms();
        let group = &mut self.round.whole_groups[index].1;
        if let Some(load) = group.home.and_then(|from| self.loads.get_mut(&from)) {
            *load -= group.load;
        }
        *self.loads.entry(to).or_default() += group.load;

        group.move_to(Some(to), now_ms);
        self.round.has_moved = true;
    }

    /// Moves groups off a store that has clearly more than the mean load.
    fn shed_load(&mut self, from: StoreId) {
        if self.load(from) <= self.mean_load * SHED_FROM {
            return;
        }

        let mut groups = self.movable_groups(from);
        while self.load(from) > self.mean_load
            && let Some((group, to)) = self.next_move_by_load(from, &groups)
        {
            groups.retain(|other| *other != group);
            self.move_group(group, to);
        }
    }

    /// Returns the store with the least load that can take one of `groups`, and the group that evens the two out best.
    fn next_move_by_load(&self, from: StoreId, groups: &[usize]) -> Option<(usize, StoreId)> {
        let has_room = |to: &StoreId| self.round.cpu(*to) < self.round.cpu(from).max(CPU_COUNTS_FROM);
        self.stores_by_load().into_iter().filter(has_room).find_map(|to| {
            let gap = self.load(from) - self.load(to);
            if gap < self.load(from) * GAP_SHARE {
                return None;
            }

            let fits = |index: &usize| self.group_load(*index) * GAP_LOADS <= gap && self.permits(*index, to);
            let gap_after = |index: &usize| (gap - 2.0 * self.group_load(*index)).abs();
            let group = groups.iter().copied().filter(fits).min_by(|a, b| gap_after(a).total_cmp(&gap_after(b)))?;
            Some((group, to))
        })
    }

    /// Returns a group that the most overloaded store can give to the store with the least CPU usage.
    fn next_move_by_cpu(&self, total_load: f64) -> Option<(usize, StoreId)> {
        let cpu = |store: &StoreId| self.round.cpu(*store);
        let from = self.loads.keys().copied().max_by_key(cpu).filter(|store| self.is_overloaded(*store))?;
        let to = self.loads.keys().copied().min_by_key(cpu)?;
        let gap = cpu(&from) - cpu(&to);
        if gap < CPU_GAP {
            return None;
        }

        let cpu_per_load = f64::from(self.round.total_cpu()) * LEADERS_CPU_SHARE / total_load;
        // The store keeps half of the mean load, because its CPU may be spent on something that no move relieves.
        let most_load = (f64::from(gap) / 2.0 / cpu_per_load).min(self.load(from) - self.mean_load / 2.0);
        let fits = |index: &usize| self.group_load(*index) <= most_load && self.permits(*index, to);
        let groups = self.movable_groups(from).into_iter().filter(fits);
        Some((groups.max_by(|a, b| self.group_load(*a).total_cmp(&self.group_load(*b)))?, to))
    }
}
