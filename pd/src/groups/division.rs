//! Decides whether a group is divided into the groups of the next level.
//!
//! Schemas and connected components share few transactions, so parting them costs little, and a busy store is reason
//! enough. The tables of a component share many, so a component is divided in two steps:
//!
//! 1. Its tables get homes within its copyset. Each commit involves those stores anyway, so this takes only 5 to 15 %
//!    more CPU in total, and no replica moves. It pays as soon as the home is busy and its followers lead little.
//! 2. Its tables may go to any store, each with the copyset of its own home. That takes about 1.6 times as much CPU in
//!    total, so a store must be further than that above the mean of all stores. The same holds for dividing a table.
//!
//! The first step rests mainly on the reported loads. A home uses only a fifth more CPU than its followers if all of
//! them serve clients, and noise hides that much for a long time.

use std::collections::BTreeSet;

use proto::StoreId;

use super::group::{Group, GroupDivision, GroupMembers, Level, PlanningRound};
use crate::{
    cluster::CpuLevel,
    scheduler::colocate_replica::copyset,
    scheduling_view::{StoreStats, weight},
};

/// A database is divided only if it has this many times a store's share of the load. For its parts one share is enough.
const DIVIDE_SHARES: f64 = 1.25;
/// A component is divided within its copyset if its followers lead on average at most this share of its load, and its
/// home uses this multiple of their mean CPU usage.
const FOLLOWER_LOAD_SHARE: f64 = 0.25;
const FOLLOWER_CPU_FACTOR: f64 = 1.05;
/// A component leaves its copyset, or a table is divided, if a home uses this multiple of all stores' mean CPU usage.
const DIVIDE_CPU_FACTOR: f64 = 1.7;
/// The same in a stable placement. It is higher, so that noise does not overturn the first decision.
const STABLE_DIVIDE_CPU_FACTOR: f64 = 1.9;
/// The group must also have this share of its homes' load. Otherwise whole groups can relieve those stores.
const HOME_LOAD_SHARE: f64 = 2.0 / 3.0;
/// A store that leads this share of a group has gathered it, and so has a copyset that holds this share of its regions.
const GATHERED_SHARE: f64 = 0.75;
/// A divided group becomes one again after this many ms in which it would have fitted a store.
const REJOIN_AFTER_MS: u64 = 300_000;

/// Adds a group to the round if it is busy or lately was. If it is divided, adds its parts too.
pub(super) fn add_group<'a>(round: &mut PlanningRound<'a>, members: GroupMembers<'a>, parent: Option<&Group>) {
    let Some(mut group) = round.observe(&members, parent) else { return };

    group.division = division(round, &members, &group);
    if let Some(division) = group.division {
        group.home = None;
        let own_copyset = division.copyset_of.map(|store| copyset(round.view, store, members.key.policy));
        for mut part in members.parts() {
            part.copyset = own_copyset.clone().or_else(|| members.copyset.clone());
            add_group(round, part, Some(&group));
        }
        round.divided_groups.insert(members.key, group);
    } else {
        round.choose_home(&members, &mut group);
        round.whole_groups.push((members, group));
    }
}

/// Returns the group's division in this round, or `None` if it is whole.
fn division(round: &PlanningRound<'_>, members: &GroupMembers<'_>, group: &Group) -> Option<GroupDivision> {
    if matches!(members.key.name.level, Level::Region(..)) {
        return None;
    }

    let now_ms = round.now_ms();
    let since_ms = group.division.map_or(now_ms, |division| division.since_ms);
    let earlier_load = group.division.and_then(|division| division.load);
    let load = earlier_load.or_else(|| outgrows_store(round, members, group).then_some(group.load));
    let is_too_large = members.regions().map(weight).sum::<u64>() > round.group_weight_max;
    let copyset_of = || if is_too_large { None } else { shared_copyset(round, members, group) };
    // Spreading lowers each store's CPU usage, so that alone is no sign that the group would fit again.
    let fits_one_store = || is_spare(round.cpu.total());
    if load.is_some_and(|load| group.load * 3.0 >= load && !fits_one_store()) {
        return Some(GroupDivision { load, copyset_of: copyset_of(), since_ms, needed_ms: now_ms });
    }

    if is_too_large {
        return Some(GroupDivision { load: None, copyset_of: None, since_ms, needed_ms: now_ms });
    }

    // A pause says nothing about the load that follows it.
    let division = group.division?;
    let needed_ms = if group.is_paused(now_ms) { now_ms } else { division.needed_ms };
    (now_ms < needed_ms + REJOIN_AFTER_MS).then(|| GroupDivision { copyset_of: copyset_of(), needed_ms, ..division })
}

fn outgrows_store(round: &PlanningRound<'_>, members: &GroupMembers<'_>, group: &Group) -> bool {
    let level = members.key.name.level;
    // The group's load is an average, which outlasts a drop of the reported loads.
    let total_load = round.total_load.max(round.previous_store_loads.values().sum());
    let share = total_load / round.open_stores().count().max(1) as f64;
    if group.load <= if level == Level::Database { share * DIVIDE_SHARES } else { share } {
        return false;
    }

    let now_ms = round.now_ms();
    if group.is_new(now_ms) {
        return round.is_recovering && looks_divided(round, members);
    }

    let Some(home) = group.home.or_else(|| round.main_leader(members)) else { return false };
    if !level.has_independent_parts() {
        return has_idle_followers(round, members, group)
            || (group.has_known_load(now_ms) && overloads_homes(round, members, group, &[home]));
    }

    // A group that has yet to gather will bring its home above the mean.
    let home_cpu = round.cpu.of(home).max(round.cpu.mean());
    (group.has_known_load(now_ms) || round.is_recovering) && !is_spare(home_cpu)
}

fn is_spare(cpu_percent: f64) -> bool {
    CpuLevel::from_percent(cpu_percent as u32) == CpuLevel::Spare
}

/// Returns the store in whose copyset the parts of a divided group stay, if they do.
fn shared_copyset(round: &PlanningRound<'_>, members: &GroupMembers<'_>, group: &Group) -> Option<StoreId> {
    if !matches!(members.key.name.level, Level::Component(..)) {
        return None;
    }

    let Some(division) = group.division else {
        if group.is_new(round.now_ms()) {
            return present_copyset(round, members);
        }
        return group.home.filter(|_| has_idle_followers(round, members, group));
    };

    let stores = copyset(round.view, division.copyset_of?, members.key.policy);
    if overloads_homes(round, members, group, &stores) {
        return None;
    }
    stores.first().copied().or_else(|| round.main_leader(members))
}

/// Returns the store whose copyset holds nearly all regions of the group, if any.
fn present_copyset(round: &PlanningRound<'_>, members: &GroupMembers<'_>) -> Option<StoreId> {
    let voters = Vec::from_iter(members.regions().map(|view| BTreeSet::from_iter(view.voter_stores())));
    round.view.sites().map(|site| site.store).find(|store| {
        let stores = BTreeSet::from_iter(copyset(round.view, *store, members.key.policy));
        voters.iter().filter(|voters| **voters == stores).count() as f64 >= voters.len() as f64 * GATHERED_SHARE
    })
}

/// Returns whether an earlier PD seems to have divided the group.
fn looks_divided(round: &PlanningRound<'_>, members: &GroupMembers<'_>) -> bool {
    let mut voters = members.regions().flat_map(|view| view.voter_stores());
    let has_lost_store = voters.any(|store| !round.view.site(store).is_some_and(StoreStats::takes_leaders));
    // The elections after the loss of its home leave a whole group on two stores.
    let whole_stores_max = if has_lost_store { 2 } else { 1 };
    let shares = members.leader_shares();
    shares.len() > whole_stores_max && shares.values().all(|share| *share < GATHERED_SHARE)
}

/// Returns whether the group is a component that keeps its home busy, while the rest of its copyset could lead more.
fn has_idle_followers(round: &PlanningRound<'_>, members: &GroupMembers<'_>, group: &Group) -> bool {
    // Until the component is placed, its home is only that of its database.
    let is_settled = group.is_placed && (group.has_known_load(round.now_ms()) || round.is_recovering);
    // Sessions on the home would lose their local reads and commits.
    let has_local_sessions = group.is_anchored || members.relays_sessions();
    let is_candidate = matches!(members.key.name.level, Level::Component(..)) && is_settled && !has_local_sessions;
    let Some(home) = group.home.filter(|home| is_candidate && !is_spare(round.cpu.of(*home))) else { return false };

    let can_lead = |store: &StoreId| {
        round.view.site(*store).is_some_and(StoreStats::takes_groups) && round.permits(members, *store)
    };
    let mut followers = copyset(round.view, home, members.key.policy);
    followers.retain(|store| *store != home && can_lead(store));
    let count = followers.len() as f64;
    let followers_cpu = followers.iter().map(|store| round.cpu.of(*store)).sum::<f64>();

    !followers.is_empty()
        && group.load >= load_of(round, &[home]) * HOME_LOAD_SHARE
        && load_of(round, &followers) / count <= group.load * FOLLOWER_LOAD_SHARE
        && round.cpu.of(home) >= followers_cpu / count * FOLLOWER_CPU_FACTOR
}

/// Returns whether the group is why one of `homes` is short of CPU, by enough that spreading it over all stores pays.
fn overloads_homes(round: &PlanningRound<'_>, members: &GroupMembers<'_>, group: &Group, homes: &[StoreId]) -> bool {
    let cpu = &round.cpu;
    let factor = if cpu.is_stable() { STABLE_DIVIDE_CPU_FACTOR } else { DIVIDE_CPU_FACTOR };
    let can_help = |store: StoreId| round.permits(members, store) && cpu.of(store) < cpu.mean();

    cpu.is_known()
        && homes.iter().any(|home| round.is_overloaded(*home) && cpu.of(*home) >= cpu.mean() * factor)
        && group.load >= load_of(round, homes) * HOME_LOAD_SHARE
        && round.open_stores().any(|site| can_help(site.store))
}

/// Returns the load that the stores led together after the previous round, in accesses a second.
fn load_of(round: &PlanningRound<'_>, stores: &[StoreId]) -> f64 {
    stores.iter().filter_map(|store| round.previous_store_loads.get(store)).sum()
}
