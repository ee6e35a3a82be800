//! Gives groups other homes until the stores have similar loads, and relieves a store that is still short of CPU.
//!
//! The parts of a group that has just been divided are placed at once, the busiest first. A component with more than a
//! store's share of the load gets the least used copyset, because its tables may come to need all of those stores.
//! Smaller parts keep out of it.
//!
//! The other moves come to rest under noisy measurements. Each round drafts the most even placement that it can reach,
//! and adopts it only for a large gain. After that there is nothing to gain until the loads really change. A move by
//! CPU needs a difference beyond the noise, and its source then takes no group by load.

use std::collections::BTreeMap;

use proto::StoreId;

use super::{
    cpu::CPU_NOISE,
    group::{Group, GroupMembers, Level, PlanningRound},
    tables::Table,
};
use crate::scheduler::colocate_replica::copyset;

/// Groups are balanced if the cluster has this many accesses a second, or if a store uses this percentage of its CPU.
const BALANCE_FROM_LOAD: f64 = 1_000.0;
const BALANCE_FROM_CPU: f64 = 50.0;
/// A draft is adopted if it takes this share of the load off the busy stores. For new groups, any gain is enough.
const ADOPT_GAIN: f64 = 0.15;
/// In a draft, a store gives groups away while it has more than this multiple of the mean load.
const SHED_FROM: f64 = 1.05;
/// A move must lower the higher of two stores' loads by this share of the load that it moves.
const MOVE_GAIN: f64 = 0.1;
/// The most passes over the stores in one draft.
const PASSES_MAX: usize = 4;
/// Two stores exchange groups only if they have at most this many pairs of them. Among more, single moves are enough.
const EXCHANGE_PAIRS_MAX: usize = 64;
/// A part of a schema with less than this share of a store's mean load stays with its neighbours.
const LEAST_PART_SHARE: f64 = 0.01;
/// The work of PD's store for the timestamps of divided groups, as an estimated share of their load.
const TIMESTAMPS_SHARE: f64 = 0.15;
/// The parts of a database share a store up to this share of the busiest part's load. Accesses only estimate CPU time.
const SHARED_STORE_SHARE: f64 = 0.75;
/// A new part stays on its store unless another has less load by this share of the part's own.
const NEW_PART_GAIN: f64 = 0.2;
/// The estimated share of all CPU time that moves with a group whose sessions stay. The rest is that of the gateways.
const LEADERS_CPU_SHARE: f64 = 1.0 / 3.0;

/// The load of each store that can take groups, in accesses a second.
type StoreLoads = BTreeMap<StoreId, f64>;

/// A placement of the round's groups that is not adopted yet. Groups are known by their indexes in the round.
struct DraftPlacement<'r, 'a> {
    round: &'r PlanningRound<'a>,
    loads: StoreLoads,
    mean_load: f64,
    /// The groups that may leave each store.
    movable_groups: BTreeMap<StoreId, Vec<usize>>,
    /// The load of the busiest part of each divided database.
    busiest_parts: BTreeMap<u32, f64>,
    /// The new home of each group that has moved.
    homes: BTreeMap<usize, StoreId>,
}

/// Balances the round's groups, and returns the stores' loads afterwards. `gateway_tables` have load but do not move.
pub(super) fn balance(round: &mut PlanningRound<'_>, gateway_tables: &[Table<'_>]) -> StoreLoads {
    let loads = store_loads(round, gateway_tables);
    let total_load = loads.values().sum::<f64>();
    let is_busy = total_load >= BALANCE_FROM_LOAD || loads.keys().any(|store| round.cpu.of(*store) >= BALANCE_FROM_CPU);
    if !is_busy || total_load <= 0.0 {
        return loads;
    }

    let mut draft = DraftPlacement::new(round, loads);
    let move_by_cpu = draft.next_move_by_cpu(total_load).filter(|_| round.cpu.is_stable() && !round.has_moved);
    let movable_groups = Vec::from_iter(draft.movable_groups.values().flatten().copied());
    let new_parts = draft.new_parts();
    let mut homes = if new_parts.is_empty() { draft.homes_by_load() } else { draft.homes_of_new_parts(&new_parts) };
    if homes.is_empty()
        && let Some((index, from, to)) = move_by_cpu
    {
        homes.insert(index, to);
        round.cpu.note_relief(from);
    }

    let now_ms = round.now_ms();
    round.has_moved |= !homes.is_empty();
    for (index, home) in homes {
        round.whole_groups[index].1.move_to(Some(home), now_ms);
    }
    for index in movable_groups {
        round.whole_groups[index].1.is_placed = true;
    }
    store_loads(round, gateway_tables)
}

fn store_loads(round: &PlanningRound<'_>, gateway_tables: &[Table<'_>]) -> StoreLoads {
    let mut loads = StoreLoads::from_iter(round.open_stores().map(|site| (site.store, 0.0)));
    let of_regions = gateway_tables.iter().flat_map(Table::region_loads);
    let of_regions = of_regions.filter_map(|(view, load)| Some((view.leader?.store, load)));
    let of_groups = round.whole_groups.iter().filter_map(|(_, group)| Some((group.home?, group.load)));
    for (store, load) in of_regions.chain(of_groups) {
        loads.entry(store).and_modify(|sum| *sum += load);
    }
    loads
}

/// Returns the loads with the highest first.
fn ranking(loads: &StoreLoads) -> Vec<f64> {
    let mut ranking = Vec::from_iter(loads.values().copied());
    ranking.sort_by(|a, b| b.total_cmp(a));
    ranking
}

/// Returns by how much a transfer of `load` lowers the higher of two loads that are `gap` apart.
fn gain(gap: f64, load: f64) -> f64 {
    load.min(gap - load)
}

impl<'r, 'a> DraftPlacement<'r, 'a> {
    fn new(round: &'r PlanningRound<'a>, mut loads: StoreLoads) -> Self {
        let mut busiest_parts = BTreeMap::<u32, f64>::new();
        for (members, group) in round.whole_groups.iter().filter(|(members, _)| members.parent.is_some()) {
            let busiest = busiest_parts.entry(members.key.name.database).or_default();
            *busiest = busiest.max(group.load);
            if let Some(pd_load) = round.pd_store().and_then(|store| loads.get_mut(&store)) {
                *pd_load += group.load * TIMESTAMPS_SHARE;
            }
        }

        let now_ms = round.now_ms();
        let mean_load = loads.values().sum::<f64>() / loads.len() as f64;
        let mut movable_groups = BTreeMap::from_iter(loads.keys().map(|store| (*store, Vec::new())));
        for (index, (members, group)) in round.whole_groups.iter().enumerate() {
            let Some(home) = group.home else { continue };
            let is_tenant = matches!(members.key.name.level, Level::Database | Level::Schema(_));
            let is_movable = group.is_active(now_ms)
                && group.has_known_load(now_ms)
                && (!group.is_anchored || round.is_overloaded(home))
                && (is_tenant || group.load >= mean_load * LEAST_PART_SHARE);
            if is_movable {
                movable_groups.entry(home).and_modify(|groups| groups.push(index));
            }
        }
        DraftPlacement { round, loads, mean_load, movable_groups, busiest_parts, homes: BTreeMap::new() }
    }

    fn load(&self, store: StoreId) -> f64 {
        self.loads[&store]
    }

    fn members(&self, index: usize) -> &GroupMembers<'a> {
        &self.round.whole_groups[index].0
    }

    fn group(&self, index: usize) -> &Group {
        &self.round.whole_groups[index].1
    }

    fn groups_on(&self, store: StoreId) -> impl Iterator<Item = usize> {
        self.movable_groups[&store].iter().copied()
    }

    fn permits(&self, index: usize, store: StoreId) -> bool {
        self.round.permits(self.members(index), store)
    }

    /// Returns the load up to which a store keeps the group. A divided database is no faster than its busiest part, so
    /// the others share stores while they stay well below that part. Parts that share a copyset gain little from
    /// sharing a leader too, so they always spread evenly.
    fn load_limit(&self, index: usize) -> f64 {
        if self.members(index).copyset.is_some() {
            return 0.0;
        }

        let busiest_part = self.busiest_parts.get(&self.members(index).key.name.database);
        busiest_part.map_or(self.mean_load, |load| self.mean_load.max(load * SHARED_STORE_SHARE)) * SHED_FROM
    }

    /// Returns the stores with the lowest load first. Ties go to the store whose neighbours by id have the least load,
    /// because neighbours follow each other's regions.
    fn stores_by_load(&self) -> Vec<StoreId> {
        let ring = Vec::from_iter(self.loads.values().copied());
        let count = ring.len();
        let followers = self.round.view.rules.replicas.saturating_sub(1).min((count - 1) / 2);
        let rank = |place: usize| {
            let pair = |distance: usize| ring[(place + distance) % count] + ring[(place + count - distance) % count];
            (ring[place], (1..=followers).map(pair).sum::<f64>())
        };

        let mut stores = Vec::from_iter(self.loads.keys().enumerate().map(|(place, store)| (rank(place), *store)));
        stores.sort_by(|(a, _), (b, _)| a.0.total_cmp(&b.0).then(a.1.total_cmp(&b.1)));
        stores.into_iter().map(|(_, store)| store).collect()
    }

    /// Returns the parts that have got their first homes in this round, each with that store. The busiest is first.
    fn new_parts(&self) -> Vec<(usize, StoreId)> {
        let is_new_part = |index: usize| {
            let group = self.group(index);
            self.members(index).parent.is_some() && !group.is_placed && group.home_since_ms == self.round.now_ms()
        };
        let groups = self.loads.keys().flat_map(|store| self.groups_on(*store).map(move |index| (index, *store)));
        let mut parts = Vec::from_iter(groups.filter(|(index, _)| is_new_part(*index)));
        parts.sort_by(|(a, _), (b, _)| self.group(*b).load.total_cmp(&self.group(*a).load));
        parts
    }

    /// Places `parts` one by one, as if none had a store yet. Returns the homes that change.
    fn homes_of_new_parts(&mut self, parts: &[(usize, StoreId)]) -> BTreeMap<usize, StoreId> {
        for (index, home) in parts {
            self.remove_group(*index, *home);
        }
        for (index, home) in parts {
            let store = self.store_of_new_part(*index, *home);
            self.add_group(*index, store);
        }
        self.take_changed_homes()
    }

    fn store_of_new_part(&self, index: usize, home: StoreId) -> StoreId {
        let load = self.group(index).load;
        let mut targets = self.stores_by_load();
        targets.retain(|to| *to == home || (self.permits(index, *to) && self.round.cpu.has_room(home, *to)));
        if self.is_large_component(index) {
            self.keep_least_used_copysets(index, &mut targets);
        } else {
            self.avoid_large_components(index, &mut targets);
        }

        if targets.contains(&home) {
            if self.load(home) + load <= self.load_limit(index) {
                return home;
            }
            targets.retain(|to| self.load(*to) + load * NEW_PART_GAIN < self.load(home));
        }
        self.store_of_siblings(index, &targets).or(targets.first().copied()).unwrap_or(home)
    }

    fn is_large_component(&self, index: usize) -> bool {
        matches!(self.members(index).key.name.level, Level::Component(..)) && self.group(index).load > self.mean_load
    }

    /// Drops the copysets of large components from `targets`, if another target has room for the group.
    fn avoid_large_components(&self, index: usize, targets: &mut Vec<StoreId>) {
        let mut other_targets = targets.clone();
        for (home, groups) in &self.movable_groups {
            for large in groups.iter().filter(|other| self.is_large_component(**other)) {
                let stores = copyset(self.round.view, *home, self.members(*large).key.policy);
                other_targets.retain(|to| !stores.contains(to));
            }
        }

        if other_targets.iter().any(|to| self.load(*to) + self.group(index).load <= self.load_limit(index)) {
            *targets = other_targets;
        }
    }

    /// Keeps those of `targets` with which the group would share its copyset with the least other load.
    fn keep_least_used_copysets(&self, index: usize, targets: &mut Vec<StoreId>) {
        let copyset_of = |store: StoreId| copyset(self.round.view, store, self.members(index).key.policy);
        // The timestamps on PD's store have no followers.
        let stores_behind =
            |store: StoreId| if self.movable_groups[&store].is_empty() { vec![store] } else { copyset_of(store) };
        let users = Vec::from_iter(self.loads.iter().map(|(store, load)| (stores_behind(*store), *load)));
        let other_load = |to: StoreId| {
            let own_stores = copyset_of(to);
            let sharers = users.iter().filter(|(stores, _)| stores.iter().any(|store| own_stores.contains(store)));
            sharers.map(|(_, load)| load).sum::<f64>()
        };

        let least_load = targets.iter().map(|to| other_load(*to)).fold(f64::INFINITY, f64::min);
        targets.retain(|to| other_load(*to) <= least_load);
    }

    /// Evens the loads out, and returns the new homes if they are worth the moves.
    fn homes_by_load(&mut self) -> BTreeMap<usize, StoreId> {
        let new_groups = self.movable_groups.values().flatten().map(|index| self.group(*index));
        let new_load = new_groups.filter(|group| !group.is_placed).map(|group| group.load).sum::<f64>();
        let least_gain = if new_load * 2.0 >= self.mean_load { 0.0 } else { ADOPT_GAIN };
        let before = ranking(&self.loads);
        if before[0] * (1.0 - least_gain) <= self.mean_load {
            return BTreeMap::new();
        }

        for _ in 0..PASSES_MAX {
            for store in self.stores_by_load().into_iter().rev() {
                while self.load(store) > self.mean_load * SHED_FROM && self.shed_group(store) {}
            }
        }

        let mut busy_ranks = before.into_iter().zip(ranking(&self.loads)).filter(|(load, _)| *load > self.mean_load);
        let is_worth_it = busy_ranks.any(|(before, after)| after < before * (1.0 - least_gain));
        if is_worth_it { self.take_changed_homes() } else { BTreeMap::new() }
    }

    fn take_changed_homes(&mut self) -> BTreeMap<usize, StoreId> {
        let mut homes = std::mem::take(&mut self.homes);
        homes.retain(|index, home| self.group(*index).home != Some(*home));
        homes
    }

    /// Moves a group off a store, or else exchanges it for a lighter one. Returns whether it has found either.
    fn shed_group(&mut self, from: StoreId) -> bool {
        let load = self.load(from);
        let groups = Vec::from_iter(self.groups_on(from).filter(|index| load > self.load_limit(*index)));
        let mut targets = self.stores_by_load();
        targets.retain(|to| self.load(*to) < load && self.round.cpu.has_room(from, *to));

        if let Some((index, to)) = targets.iter().find_map(|to| Some((self.best_move(&groups, from, *to)?, *to))) {
            let to = self.store_of_siblings(index, &targets).unwrap_or(to);
            self.move_group(index, from, to);
            return true;
        }

        let exchange = targets.iter().find_map(|to| Some((self.best_exchange(&groups, from, *to)?, *to)));
        let Some(((heavy, light), to)) = exchange else { return false };
        self.move_group(heavy, from, to);
        self.move_group(light, to, from);
        true
    }

    /// Returns the one of `groups` whose move evens the two stores out best.
    fn best_move(&self, groups: &[usize], from: StoreId, to: StoreId) -> Option<usize> {
        let gap = self.load(from) - self.load(to);
        let gain = |index: &usize| gain(gap, self.group(*index).load);
        let pays = |index: &usize| gain(index) > self.group(*index).load * MOVE_GAIN && self.permits(*index, to);
        groups.iter().copied().filter(pays).min_by(|a, b| gain(b).total_cmp(&gain(a)))
    }

    /// Returns the one of `groups` and the group on `to` whose exchange evens the two stores out best.
    fn best_exchange(&self, groups: &[usize], from: StoreId, to: StoreId) -> Option<(usize, usize)> {
        if groups.len() * self.movable_groups[&to].len() > EXCHANGE_PAIRS_MAX {
            return None;
        }

        let load = |index: usize| self.group(index).load;
        let gain = |&(heavy, light): &(usize, usize)| gain(self.load(from) - self.load(to), load(heavy) - load(light));
        let pays = |&(heavy, light): &(usize, usize)| {
            gain(&(heavy, light)) > (load(heavy) + load(light)) * MOVE_GAIN
                && self.permits(heavy, to)
                && self.permits(light, from)
        };
        let pairs = groups.iter().flat_map(|heavy| self.groups_on(to).map(move |light| (*heavy, light)));
        pairs.filter(pays).min_by(|a, b| gain(b).total_cmp(&gain(a)))
    }

    /// Returns the busiest of `targets` that leads another part of the group's parent, and has room for the group.
    fn store_of_siblings(&self, index: usize, targets: &[StoreId]) -> Option<StoreId> {
        let parent = self.members(index).parent?;
        targets.iter().copied().rfind(|to| {
            self.load(*to) + self.group(index).load <= self.load_limit(index)
                && self.permits(index, *to)
                && self.groups_on(*to).any(|other| self.members(other).parent == Some(parent))
        })
    }

    fn move_group(&mut self, index: usize, from: StoreId, to: StoreId) {
        self.remove_group(index, from);
        self.add_group(index, to);
    }

    fn remove_group(&mut self, index: usize, store: StoreId) {
        let load = self.group(index).load;
        // Rounding must not leave a rest on an empty store, where it would decide ties.
        self.loads.entry(store).and_modify(|sum| *sum = if *sum - load < 1e-6 { 0.0 } else { *sum - load });
        self.movable_groups.entry(store).and_modify(|groups| groups.retain(|other| *other != index));
    }

    fn add_group(&mut self, index: usize, store: StoreId) {
        let load = self.group(index).load;
        self.loads.entry(store).and_modify(|sum| *sum += load);
        self.movable_groups.entry(store).and_modify(|groups| groups.push(index));
        self.homes.insert(index, store);
    }

    /// Returns a group that the most overloaded store can give to the store with the least CPU usage, and those stores.
    fn next_move_by_cpu(&self, total_load: f64) -> Option<(usize, StoreId, StoreId)> {
        let cpu = &self.round.cpu;
        let by_cpu = |a: &StoreId, b: &StoreId| cpu.of(*a).total_cmp(&cpu.of(*b));
        let from = self.loads.keys().copied().max_by(by_cpu)?;
        let to = self.loads.keys().copied().min_by(by_cpu)?;
        if !self.round.is_overloaded(from) || !cpu.is_outlier(from) {
            return None;
        }

        let fits = |index: &usize| {
            let load = self.group(*index).load;
            let cpu_share = if self.members(*index).relays_sessions() { 1.0 } else { LEADERS_CPU_SHARE };
            let group_cpu = cpu.total() * cpu_share * load / total_load;
            // The store keeps half of the mean load, because its CPU may be spent on something that no move relieves.
            group_cpu * 2.0 <= cpu.of(from) - cpu.of(to) - CPU_NOISE
                && self.load(from) - load >= self.mean_load / 2.0
                && self.permits(*index, to)
        };
        let groups = self.groups_on(from).filter(fits);
        Some((groups.max_by(|a, b| self.group(*a).load.total_cmp(&self.group(*b).load))?, from, to))
    }
}
