//! Placement groups: tables that are used together get one leading store, their *home*, and one copyset.
//!
//! Gateways report how much they use their busiest tables, with an opaque id of each table's database, schema and
//! connected component. Those loads do not depend on where the data lies, so no move changes what PD plans by. An idle
//! tenant is in no report, and costs nothing here.
//!
//! ```text
//!   reports ──▶ tables ──▶ groups ──▶ balance ──▶ homes ──▶ split-region       cuts where two homes meet in a region
//!                          database                         colocate-leader    moves leaders home
//!                           └ schema                        colocate-replica   moves replicas to the home's copyset
//!                              └ component                  merge-regions      keeps two groups apart
//!                                 └ table with its indexes
//!                                    └ region
//! ```
//!
//! A busy database is one group. A group that outgrows a store, in CPU or in size, is divided into the groups of the
//! next level. The tables of a component first get homes within its copyset, so that only leaders move.
//!
//! A new group's home is the store that leads most of it already, so a new PD finds the old homes again. From there, a
//! group moves to a gateway that sends most of its load, to PD's store if it has nearly all the load, or to a store
//! with less load.
//!
//! A table whose regions have main gateways of their own is in no group. Each such region follows its gateway.

mod balance;
mod cpu;
mod division;
mod group;
mod homes;
pub mod read_replicas;
mod tables;

use std::collections::BTreeMap;

use proto::{PD_REGION, StoreId, wire::TableLoad};

use self::{
    cpu::{CPU_SHOWS_MOVE_AFTER_MS, CpuUsage},
    group::{Group, GroupKey, GroupMembers, PlanningRound},
    read_replicas::{ReadDemands, ReadReplicas},
    tables::LoadReports,
};
pub use self::{
    group::{GroupName, Level},
    homes::{BYTES_A_REQUEST, GROUP_ALLOWANCE_BYTES, Home, Homes, PlacementAction, STEADY_MS},
};
use crate::{
    ClockReading, SchedulingView,
    scheduler::{colocate_leader, colocate_replica},
};

/// How long a new PD needs to find the groups again, in ms: one report of each gateway, and the observation of a new
/// group.
const RECOVERY_MS: u64 = 8_000;
/// How long operators count as the way of a group to its new home, in ms. A large cluster is never without any.
const MOVE_MAX_MS: u64 = 120_000;

/// The busy groups, and the reports that they follow from. None of it is durable.
#[derive(Debug, Default)]
pub struct PlacementGroups {
    reports: LoadReports,
    read_demands: ReadDemands,
    groups: BTreeMap<GroupKey, Group>,
    /// The divided groups that are out of use, or all of them while `colocate-leader` is disabled. When they return,
    /// they must not gather on one store.
    suspended_groups: BTreeMap<GroupKey, Group>,
    /// The load of each store after the last update, in accesses a second.
    store_loads: BTreeMap<StoreId, f64>,
    cpu: CpuUsage,
    /// When the last update ran, in ms on PD's monotonic clock, like the other times.
    updated_ms: u64,
    /// When a group last got another home, or no group was active.
    rehomed_ms: u64,
    /// When a group was last on its way to another home.
    moved_ms: u64,
    /// Until when this PD may not know the groups of its predecessor.
    recovery_ends_ms: u64,
}

impl PlacementGroups {
    /// Creates the state of a PD that takes office at `now`.
    pub fn new(now: ClockReading) -> Self {
        let now_ms = now.monotonic_ms;
        PlacementGroups {
            read_demands: ReadDemands::new(now_ms),
            moved_ms: now_ms,
            recovery_ends_ms: now_ms + RECOVERY_MS,
            ..PlacementGroups::default()
        }
    }

    /// Replaces the report of the gateway on the node of `store`.
    pub fn report(&mut self, now: ClockReading, store: StoreId, tables: Vec<TableLoad>) {
        self.reports.replace(now.monotonic_ms, store, tables);
    }

    /// Returns whether no load is known, so that an update would find nothing.
    pub fn is_empty(&self) -> bool {
        self.reports.is_empty() && self.groups.is_empty()
    }

    /// Returns the home of a database, or of its busiest part. `None` if it has too little load to have one.
    pub fn home_of_database(&self, database: u32) -> Option<StoreId> {
        let first = GroupKey { name: GroupName { database, level: Level::Database }, policy: 0 };
        let parts = self.groups.range(first..).take_while(|(key, _)| key.name.database == database);
        let homes = parts.filter_map(|(_, group)| Some((group.home?, group.load)));
        homes.max_by(|a, b| a.1.total_cmp(&b.1)).map(|(home, _)| home)
    }

    /// Returns each group that has a home, with that store.
    pub fn homes(&self) -> impl Iterator<Item = (GroupName, StoreId)> {
        self.groups.iter().filter_map(|(key, group)| Some((key.name, group.home?)))
    }

    /// Returns where the latest reports ask for read replicas. Call it after [`Self::update`], which drops old reports.
    pub fn update_read_replicas(&mut self, view: &SchedulingView<'_>) -> ReadReplicas {
        self.read_demands.update(view, &self.reports)
    }

    /// Forms the groups from the latest reports, chooses their homes, and returns where that puts each region.
    pub fn update(&mut self, view: &SchedulingView<'_>) -> Homes {
        let now_ms = view.now.monotonic_ms;
        let mut tables = self.reports.tables(view.cluster, now_ms);
        if view.rules.disabled.contains(colocate_leader::RULE) {
            let groups = std::mem::take(&mut self.groups);
            self.suspended_groups.extend(groups.into_iter().filter(|(_, group)| group.is_divided()));
            return Homes::default();
        }
        self.suspended_groups.retain(|_, group| group.keeps_division(now_ms));

        let gateway_tables = Vec::from_iter(tables.extract_if(.., |table| table.follows_gateways()));
        let mut rules = view.operators.running().map(|operator| operator.plan.rule);
        let is_moving = rules.any(|rule| rule == colocate_leader::RULE || rule == colocate_replica::RULE);
        if is_moving && now_ms < self.rehomed_ms + MOVE_MAX_MS {
            self.moved_ms = now_ms;
        }

        let elapsed_ms = now_ms.saturating_sub(self.updated_ms);
        self.cpu.observe(view, elapsed_ms, now_ms >= self.moved_ms + CPU_SHOWS_MOVE_AFTER_MS);

        let grouped_load = tables.iter().map(|table| table.load).sum::<f64>();
        let mut round = PlanningRound {
            view,
            elapsed_ms,
            is_recovering: now_ms < self.recovery_ends_ms,
            cpu: std::mem::take(&mut self.cpu),
            group_weight_max: colocate_replica::group_weight_max(view),
            grouped_load,
            total_load: grouped_load + gateway_tables.iter().map(|table| table.load).sum::<f64>(),
            previous_store_loads: std::mem::take(&mut self.store_loads),
            previous_groups: std::mem::take(&mut self.groups),
            suspended_groups: std::mem::take(&mut self.suspended_groups),
            divided_groups: BTreeMap::new(),
            whole_groups: Vec::new(),
            has_moved: false,
        };
        for database in GroupMembers::databases(&tables) {
            division::add_group(&mut round, database, None);
        }
        self.store_loads = balance::balance(&mut round, &gateway_tables);

        // A region has an affinity only under load, so an idle cluster is balanced at once.
        let is_pending =
            round.is_recovering && view.cluster.views().any(|view| view.affinity.is_some() && view.id() != PD_REGION);
        let homes = Homes::new(&round, &gateway_tables, is_pending);

        self.updated_ms = now_ms;
        // The CPU usage before a load says nothing about it.
        if round.has_moved || !round.whole_groups.iter().any(|(_, group)| group.is_active(now_ms)) {
            self.rehomed_ms = now_ms;
            self.moved_ms = now_ms;
        }
        self.cpu = round.cpu;
        round.previous_groups.retain(|_, group| group.is_divided() && group.is_paused(now_ms));
        self.suspended_groups = round.suspended_groups;
        self.suspended_groups.extend(round.previous_groups);
        self.groups = round.divided_groups;
        self.groups.extend(round.whole_groups.into_iter().map(|(members, group)| (members.key, group)));
        homes
    }
}
