//! Decides whether a group is divided into the groups of the next level.
//!
//! Schemas and connected components share few transactions, so parting them costs little, and a busy store is reason
//! enough. The tables of a component share many: on different stores they take about 1.6 times as much CPU in total. So
//! a component or a table is divided for its load only if its home is further than that above the mean of all stores.

use proto::StoreId;

use super::group::{Group, GroupDivision, GroupMembers, Level, PlanningRound};
use crate::{cluster::CpuLevel, scheduling_view::weight};

/// A database is divided only if it has this many times a store's share of the load. For its parts one share is enough.
const DIVIDE_SHARES: f64 = 1.25;
/// A component or a table is divided if its home uses this multiple of the mean CPU usage of all stores.
const DIVIDE_CPU_FACTOR: f64 = 1.7;
/// The same in a stable placement. It is higher, so that noise does not overturn the first decision.
const STABLE_DIVIDE_CPU_FACTOR: f64 = 1.9;
/// It must also have this share of its home's load. Otherwise whole groups can relieve that store.
const HOME_LOAD_SHARE: f64 = 2.0 / 3.0;
/// A store that leads this share of a group has gathered it.
const GATHERED_SHARE: f64 = 0.75;
/// A divided group becomes one again after this many ms in which it would have fitted a store.
const REJOIN_AFTER_MS: u64 = 300_000;

/// Adds a group to the round if it is busy or lately was. If it is divided, adds its parts too.
pub(super) fn add_group<'a>(round: &mut PlanningRound<'a>, members: GroupMembers<'a>, parent: Option<&Group>) {
    let Some(mut group) = round.observe(&members, parent) else { return };

    group.division = division(round, &members, &group);
    if group.is_divided() {
        group.home = None;
        for part in members.parts() {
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
    // Spreading lowers each store's CPU usage, so that alone is no sign that the group would fit again.
    let fits_one_store = || is_spare(round.cpu.total());
    if load.is_some_and(|load| group.load * 3.0 >= load && !fits_one_store()) {
        return Some(GroupDivision { load, since_ms, needed_ms: now_ms });
    }

    if members.regions().map(weight).sum::<u64>() > round.group_weight_max {
        return Some(GroupDivision { load: None, since_ms, needed_ms: now_ms });
    }

    // A pause says nothing about the load that follows it.
    let division = group.division?;
    let needed_ms = if group.is_paused(now_ms) { now_ms } else { division.needed_ms };
    (now_ms < needed_ms + REJOIN_AFTER_MS).then_some(GroupDivision { needed_ms, ..division })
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
        return round.is_recovering && looks_divided(members);
    }

    let Some(home) = group.home.or_else(|| round.main_leader(members)) else { return false };
    if !level.has_independent_parts() {
        return group.has_known_load(now_ms) && overloads_home(round, members, group, home);
    }

    // A group that has yet to gather will bring its home above the mean.
    let home_cpu = round.cpu.of(home).max(round.cpu.mean());
    (group.has_known_load(now_ms) || round.is_recovering) && !is_spare(home_cpu)
}

fn is_spare(cpu_percent: f64) -> bool {
    CpuLevel::from_percent(cpu_percent as u32) == CpuLevel::Spare
}

/// Returns whether an earlier PD seems to have divided the group.
fn looks_divided(members: &GroupMembers<'_>) -> bool {
    // The elections after the loss of its home leave a whole group on two stores.
    let shares = members.leader_shares();
    shares.len() > 2 && shares.values().all(|share| *share < GATHERED_SHARE)
}

/// Returns whether the group is why its home is short of CPU, by enough that a division pays.
fn overloads_home(round: &PlanningRound<'_>, members: &GroupMembers<'_>, group: &Group, home: StoreId) -> bool {
    let cpu = &round.cpu;
    let factor = if cpu.is_stable() { STABLE_DIVIDE_CPU_FACTOR } else { DIVIDE_CPU_FACTOR };
    let home_load = round.previous_store_loads.get(&home).copied().unwrap_or_default();
    let can_help = |store: StoreId| round.permits(members.key, store) && cpu.of(store) < cpu.mean();

    cpu.is_known()
        && round.is_overloaded(home)
        && cpu.of(home) >= cpu.mean() * factor
        && group.load >= home_load * HOME_LOAD_SHARE
        && round.open_stores().any(|site| can_help(site.store))
}
