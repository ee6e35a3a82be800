//! The gateways' reports, and the tables in use that follow from them.

use std::collections::{BTreeMap, BTreeSet};

use proto::{
    StoreId,
    keyspace::{FIRST_USER_TABLE, LAST_TABLE, SQL_KEYSPACE, table_range},
    wire::TableLoad,
};

use super::group::{BUSY_LOAD, KEPT_MS};
use crate::{Cluster, cluster::RegionView};

/// How long a gateway's report counts, in ms. A gateway with load sends one every two seconds.
const REPORT_LASTS_MS: u64 = 6_000;
/// For how many ms of use a gateway must send most of a table's load to become its main gateway. Reports arrive at
/// different times, so one gateway seems to be the only user when a load ends, and again when it resumes.
const MAIN_GATEWAY_AFTER_MS: u64 = 5_000;
/// The most that the time between two planning rounds counts towards that, in ms. The rest is a pause.
const ROUND_MAX_MS: u64 = 1_000;
/// The most tables that are remembered after their last report. It bounds the work of a planning round.
const RECENT_TABLES_MAX: usize = 8_192;
/// A table with more regions is in no group. It has enough of them to be balanced by their number.
const TABLE_REGIONS_MAX: usize = 256;

/// The latest report of each gateway.
#[derive(Debug, Default)]
pub(super) struct LoadReports {
    /// Each report with the time of its arrival, in ms.
    by_gateway: BTreeMap<StoreId, (u64, Vec<TableLoad>)>,
    /// The tables of busy databases by storage id. They outlast a pause in the load.
    recent_tables: BTreeMap<u64, TableUse>,
}

/// A table as of the last planning round in which it was reported.
#[derive(Clone, Copy, Debug)]
struct TableUse {
    /// When that was, in ms.
    used_ms: u64,
    entry: TableLoad,
    /// The gateway that sent most of the load, and for how many ms of use it has done so.
    majority: Option<(StoreId, u64)>,
}

/// A table of a database that is busy, or lately was.
#[derive(Debug)]
pub(super) struct Table<'a> {
    /// The table's storage id.
    pub id: u64,
    pub database: u32,
    /// The index of the table's placement policy.
    pub policy: usize,
    pub schema: u64,
    /// The id of the table's connected component in its schema.
    pub component: u32,
    /// Whether the sessions follow the table, so that it must not follow them.
    pub relays_sessions: bool,
    /// The gateway that sends most of the load, or did before a pause. `None` with `relays_sessions`.
    pub main_gateway: Option<StoreId>,
    /// The accesses a second through all gateways.
    pub load: f64,
    /// The accesses a second through each gateway. Empty with `relays_sessions`.
    pub gateway_loads: Vec<(StoreId, f64)>,
    /// The regions that overlap the table and its indexes, in key order; at least one.
    pub regions: Vec<&'a RegionView>,
}

fn per_second(entry: &TableLoad) -> f64 {
    f64::from(entry.load) / 60.0
}

/// Returns a positive weight by which a table's load is shared out among its regions.
pub(super) fn load_weight(view: &RegionView) -> f64 {
    view.load.score() as f64 + 1.0
}

impl TableUse {
    /// Returns the use of a table that has these loads now. `previous` is `None` if it was not in use lately.
    fn new(now_ms: u64, entry: TableLoad, gateway_loads: &[(StoreId, f64)], previous: Option<&TableUse>) -> TableUse {
        let total_load = gateway_loads.iter().map(|(_, load)| load).sum::<f64>();
        let gateway = gateway_loads.iter().find(|(_, load)| load * 2.0 > total_load).map(|(store, _)| *store);
        let majority_ms = match previous {
            None => MAIN_GATEWAY_AFTER_MS,
            Some(TableUse { used_ms, majority: Some((store, ms)), .. }) if gateway == Some(*store) => {
                ms + now_ms.saturating_sub(*used_ms).min(ROUND_MAX_MS)
            }
            Some(_) => 0,
        };
        TableUse { used_ms: now_ms, entry, majority: gateway.map(|store| (store, majority_ms)) }
    }

    fn main_gateway(&self) -> Option<StoreId> {
        let (store, majority_ms) = self.majority?;
        (majority_ms >= MAIN_GATEWAY_AFTER_MS && !self.entry.relays_sessions).then_some(store)
    }
}

impl LoadReports {
    /// Replaces a gateway's report. Of `tables`, only the first entry of each user table counts.
    pub(super) fn replace(&mut self, now_ms: u64, gateway: StoreId, mut tables: Vec<TableLoad>) {
        let mut seen = BTreeSet::new();
        tables.retain(|entry| (FIRST_USER_TABLE..=LAST_TABLE).contains(&entry.table) && seen.insert(entry.table));
        self.by_gateway.insert(gateway, (now_ms, tables));
    }

    /// Returns the entries of all reports, each with the store of its gateway.
    pub(super) fn entries(&self) -> impl Iterator<Item = (StoreId, &TableLoad)> {
        self.by_gateway.iter().flat_map(|(store, (_, report))| report.iter().map(move |entry| (*store, entry)))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_gateway.is_empty() && self.recent_tables.is_empty()
    }

    /// Forgets what has expired, and returns the tables in use, sorted by database, policy, schema, component and id.
    pub(super) fn tables<'a>(&mut self, cluster: &'a Cluster, now_ms: u64) -> Vec<Table<'a>> {
        self.by_gateway.retain(|_, (at_ms, _)| now_ms < *at_ms + REPORT_LASTS_MS);
        self.recent_tables.retain(|_, table| now_ms < table.used_ms + KEPT_MS);

        let mut database_loads = BTreeMap::<u32, f64>::new();
        for entry in self.by_gateway.values().flat_map(|(_, entries)| entries) {
            *database_loads.entry(entry.database).or_default() += per_second(entry);
        }

        let mut entries = BTreeMap::new();
        let mut loads = BTreeMap::<u64, Vec<(StoreId, f64)>>::new();
        for (gateway, entry) in self.entries() {
            let is_busy = database_loads.get(&entry.database).is_some_and(|load| *load >= BUSY_LOAD);
            if is_busy || self.recent_tables.contains_key(&entry.table) {
                entries.insert(entry.table, *entry);
                loads.entry(entry.table).or_default().push((gateway, per_second(entry)));
            }
        }

        let mut uses = self.recent_tables.clone();
        for (id, entry) in entries {
            let previous = self.recent_tables.get(&id);
            let table_use = TableUse::new(now_ms, entry, &loads[&id], previous);
            if previous.is_some() || self.recent_tables.len() < RECENT_TABLES_MAX {
                self.recent_tables.insert(id, table_use);
            }
            uses.insert(id, table_use);
        }

        let table =
            |(id, table_use): (&u64, &TableUse)| Table::new(cluster, table_use, loads.remove(id).unwrap_or_default());
        let mut tables = Vec::from_iter(uses.iter().filter_map(table));
        tables.sort_by_key(|table| (table.database, table.policy, table.schema, table.component, table.id));
        tables
    }
}

impl<'a> Table<'a> {
    fn new(cluster: &'a Cluster, table_use: &TableUse, gateway_loads: Vec<(StoreId, f64)>) -> Option<Self> {
        let entry = &table_use.entry;
        let range = table_range(SQL_KEYSPACE, entry.table);
        let regions = cluster.regions(&range, TABLE_REGIONS_MAX + 1);
        if !(1..=TABLE_REGIONS_MAX).contains(&regions.len()) {
            return None;
        }

        Some(Table {
            id: entry.table,
            database: entry.database,
            policy: cluster.placement_rules().policy_at(&range.start),
            schema: entry.schema,
            component: entry.component,
            relays_sessions: entry.relays_sessions,
            main_gateway: table_use.main_gateway(),
            load: gateway_loads.iter().map(|(_, load)| load).sum(),
            gateway_loads: if entry.relays_sessions { Vec::new() } else { gateway_loads },
            regions,
        })
    }

    /// Returns the table's regions, each with its estimated part of the table's load.
    pub(super) fn region_loads(&self) -> impl Iterator<Item = (&'a RegionView, f64)> {
        let total_weight = self.regions.iter().map(|view| load_weight(view)).sum::<f64>();
        self.regions.iter().map(move |view| (*view, self.load * load_weight(view) / total_weight))
    }

    /// Returns the stores whose gateways are the main user of one of the table's regions.
    pub(super) fn region_gateways(&self) -> BTreeSet<StoreId> {
        self.regions.iter().filter_map(|view| view.gateway()).collect()
    }

    /// Returns whether the table's regions follow their own main gateways, and not a group.
    pub(super) fn follows_gateways(&self) -> bool {
        let weight_of = |has_gateway: bool| {
            let in_use = self.regions.iter().filter(|view| view.affinity.is_some());
            in_use.filter(|view| view.gateway().is_some() == has_gateway).map(|view| load_weight(view)).sum::<f64>()
        };
        if self.relays_sessions || weight_of(true) <= weight_of(false) {
            return false;
        }

        // The reports must confirm a single gateway. It may only have loaded the table, or use a neighbouring one.
        let gateways = self.region_gateways();
        gateways.len() > 1 || self.main_gateway.is_some_and(|store| gateways.contains(&store))
    }
}
