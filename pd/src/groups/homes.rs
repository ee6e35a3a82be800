//! Turns the homes of groups into those of regions, and finds the regions in which two homes meet.

use std::collections::BTreeMap;

use bytes::Bytes;
use proto::{
    RegionId, StoreId,
    keyspace::{SQL_KEYSPACE, table_prefix},
};

use super::{
    GroupName, Level,
    group::{Group, GroupMembers, PlanningRound},
    tables::Table,
};

/// The maximum number of keys in one split, because each new region holds an election.
const BORDERS_MAX: usize = 64;
/// A gateway's store keeps the idle regions of a table that has at most this many regions.
const SMALL_TABLE_REGIONS: usize = 32;
/// How long a region must have had the same home or main SQL gateway before PD moves its replicas there, in ms. Brief
/// use does not justify the snapshots that a move needs.
pub const STEADY_MS: u64 = 10_000;
/// The bytes that one request or access a second justifies moving after [`STEADY_MS`].
pub const BYTES_A_REQUEST: u64 = 1 << 20;
/// The bytes of a group that move whatever its load, and by which it may exceed a store's share of all data. So a small
/// group fits one copyset of a nearly empty cluster.
pub const GROUP_ALLOWANCE_BYTES: u64 = 1 << 30;

/// What a table asks of one of its regions. If a region's tables differ, the last of these variants wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PlacementAction {
    /// The leader stays where it is: its group is new or has paused, or the region awaits a split.
    Stay,
    /// The leader and the replicas move to the group's home.
    Gather,
    /// The region follows its own main gateway.
    FollowGateway,
}

/// Where a region of a table in use belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Home {
    /// The group that the region belongs to.
    pub group: GroupName,
    /// The store that should lead the region.
    pub store: StoreId,
    /// The store whose copyset should hold the region. It is `store`, except in a component that is divided within its
    /// copyset.
    pub copyset_of: StoreId,
    /// From when the region's replicas may move to that copyset, in ms on PD's monotonic clock.
    pub replica_moves_from_ms: u64,
    /// What follows from the home.
    pub action: PlacementAction,
    /// Whether the group has just become busy, at first or after a pause. Its replicas may be in place already.
    pub is_new: bool,
}

/// The homes of the regions, for one planning round.
#[derive(Debug, Default)]
pub struct Homes {
    homes: BTreeMap<RegionId, Home>,
    borders: BTreeMap<RegionId, Vec<Bytes>>,
    is_pending: bool,
}

/// The homes that the tables in each region ask for, by the tables' storage ids.
type TableHomes = BTreeMap<RegionId, BTreeMap<u64, Home>>;

impl Homes {
    pub(super) fn new(round: &PlanningRound<'_>, gateway_tables: &[Table<'_>], is_pending: bool) -> Homes {
        let mut table_homes = TableHomes::new();
        add_groups(round, &mut table_homes);
        for table in gateway_tables {
            add_gateway_table(round, table, &mut table_homes);
        }

        let mut homes = Homes { is_pending, ..Homes::default() };
        for (region, tables) in table_homes {
            let Some(mut home) = tables.values().copied().max_by_key(|home| home.action) else { continue };
            let borders = borders_between(&tables);
            if !borders.is_empty() {
                home.action = PlacementAction::Stay;
                homes.borders.insert(region, borders);
            }
            homes.homes.insert(region, home);
        }
        homes
    }

    /// Returns the home that a group gives the region. `None` if it is in no group, or follows its own gateway.
    pub fn of(&self, region: RegionId) -> Option<&Home> {
        self.homes.get(&region).filter(|home| home.action != PlacementAction::FollowGateway)
    }

    /// Returns the keys inside the region at which its tables' homes change, in order.
    pub fn borders_in(&self, region: RegionId) -> Option<&[Bytes]> {
        self.borders.get(&region).map(Vec::as_slice)
    }

    /// Returns whether two regions are in use by different databases, or belong on different stores.
    pub fn keep_apart(&self, a: RegionId, b: RegionId) -> bool {
        let homes = self.homes.get(&a).zip(self.homes.get(&b));
        homes.is_some_and(|(a, b)| a.store != b.store || a.group.database != b.group.database)
    }

    /// Returns whether PD is new, and has yet to find the groups of a cluster under load. Balancing would scatter them.
    pub fn is_pending(&self) -> bool {
        self.is_pending
    }
}

fn add_groups(round: &PlanningRound<'_>, table_homes: &mut TableHomes) {
    for (members, group) in &round.whole_groups {
        let Some(site) = group.home.and_then(|home| round.view.site(home)) else { continue };
        let action = if group.is_active(round.now_ms()) && site.takes_groups() {
            PlacementAction::Gather
        } else {
            PlacementAction::Stay
        };
        let replica_moves_from_ms = group.home_since_ms.saturating_add(replica_delay_ms(members, group));
        let is_new = group.is_new(round.now_ms());
        let copyset_of = members.copyset.as_ref().and_then(|stores| stores.first().copied()).unwrap_or(site.store);
        let home =
            Home { group: members.key.name, store: site.store, copyset_of, replica_moves_from_ms, action, is_new };

        for (table, view) in members.pieces() {
            // A region's main gateway is known sooner than a new group, and outlasts a paused one.
            let has_main_gateway = table.main_gateway.is_some() && view.gateway() == table.main_gateway;
            if action == PlacementAction::Gather || !has_main_gateway {
                table_homes.entry(view.id()).or_default().insert(table.id, home);
            }
        }
    }
}

/// Returns how long a group must keep its home before its replicas follow, in ms. A group that is large for its load
/// waits until its accesses have paid for the snapshots.
fn replica_delay_ms(members: &GroupMembers<'_>, group: &Group) -> u64 {
    let bytes = members.regions().map(|view| view.approximate_bytes).sum::<u64>();
    let needed_load = (bytes.saturating_sub(GROUP_ALLOWANCE_BYTES) / BYTES_A_REQUEST) as f64;
    (STEADY_MS as f64 * (needed_load / group.load.max(f64::MIN_POSITIVE)).max(1.0)) as u64
}

/// Adds the regions of a table that follows its gateways. If it is small, a gateway's store also keeps the idle regions
/// that it leads already. It attracts none, because the table may be partitioned by gateway.
fn add_gateway_table(round: &PlanningRound<'_>, table: &Table<'_>, table_homes: &mut TableHomes) {
    let gateways = table.region_gateways();
    let keeps_idle_regions = |store: &StoreId| {
        table.regions.len() <= SMALL_TABLE_REGIONS && gateways.contains(store) && !round.is_overloaded(*store)
    };

    let group = GroupName { database: table.database, level: Level::Table(table.id) };
    for view in &table.regions {
        let keeper = view.leader.map(|leader| leader.store).filter(keeps_idle_regions);
        let (store, action) = match (view.gateway(), keeper) {
            (Some(gateway), _) => (gateway, PlacementAction::FollowGateway),
            (None, Some(store)) if view.affinity.is_none() => (store, PlacementAction::Stay),
            _ => continue,
        };
        let replica_moves_from_ms = view.gateway_since_ms + STEADY_MS;
        let home = Home { group, store, copyset_of: store, replica_moves_from_ms, action, is_new: false };
        table_homes.entry(view.id()).or_default().insert(table.id, home);
    }
}

/// Returns the first key of each table that belongs on another store than the table in use before it.
fn borders_between(tables: &BTreeMap<u64, Home>) -> Vec<Bytes> {
    let in_use = || tables.iter().filter(|(_, home)| home.action != PlacementAction::Stay);
    // A table that shares a region with one that follows a gateway goes along, if both are of one database.
    let differ =
        |a: &Home, b: &Home| a.store != b.store && (a.action == b.action || a.group.database != b.group.database);
    let changes = in_use().zip(in_use().skip(1)).filter(|((_, before), (_, after))| differ(before, after));
    changes.take(BORDERS_MAX).map(|(_, (table, _))| table_prefix(SQL_KEYSPACE, *table)).collect()
}
