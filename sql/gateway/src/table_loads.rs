//! Tells PD which tables this gateway's sessions use, and how much. PD keeps the tables of a busy database or schema
//! together (`pd::groups`).
//!
//! The work and the reports grow with the tables in use, not with those that exist. An idle gateway sends nothing.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use catalog::{CatalogSnapshot, LeasedCatalog, descriptor::TableDescriptor};
use proto::{placement::REPORTED_TABLES_MAX, wire::TableLoad};
use table::counters::NodeCounters;

use crate::{config::GatewayConfig, observations::Observations};

/// The interval between two reports. PD forgets a report after three of them.
const REPORT_EVERY: Duration = Duration::from_secs(2);
/// The accesses a minute from which a schema's tables are reported.
const LEAST_SCHEMA_LOAD: u64 = 30;

/// The moving averages of the loads of the tables in use, by storage id.
#[derive(Default)]
struct TableLoads(BTreeMap<u64, TableLoad>);

impl TableLoads {
    /// Begins a new interval. Half of each average then comes from the earlier intervals.
    fn age(&mut self) {
        self.0.retain(|_, entry| {
            entry.load /= 2;
            entry.reads /= 2;
            entry.load > 0
        });
    }

    /// Adds accesses to a table. The load of `entry` is their rate in this interval.
    fn add(&mut self, entry: TableLoad) {
        let earlier = self.0.get(&entry.table).copied().unwrap_or_default();
        let load = earlier.load.saturating_add(entry.load / 2);
        let reads = earlier.reads.saturating_add(entry.reads / 2);
        self.0.insert(entry.table, TableLoad { load, reads, ..entry });
    }

    /// Returns the tables of the schemas in steady use, the busiest schema first, as far as they fit into a report.
    fn report(&self) -> Vec<TableLoad> {
        let mut schema_loads = BTreeMap::<(u32, u64), u64>::new();
        for entry in self.0.values() {
            *schema_loads.entry((entry.database, entry.schema)).or_default() += u64::from(entry.load);
        }

        let schema_load = |entry: &TableLoad| schema_loads[&(entry.database, entry.schema)];
        let mut tables =
            Vec::from_iter(self.0.values().copied().filter(|entry| schema_load(entry) >= LEAST_SCHEMA_LOAD));
        tables.sort_by_key(|entry| Reverse((schema_load(entry), entry.load)));
        tables.truncate(REPORTED_TABLES_MAX);
        tables
    }
}

/// The connected components of a database's tables in use. Foreign keys, partitioning and inheritance connect two
/// tables of one schema. A component's id is its lowest oid, so all gateways find the same.
#[derive(Default)]
struct ConnectedComponents {
    /// The version of the catalog from which `ids` are.
    catalog_version: u64,
    /// The component of each table that was visited, by the table's oid.
    ids: BTreeMap<u32, u32>,
}

impl ConnectedComponents {
    /// Returns the id of the table's component. Each component is traversed once for each version of the catalog.
    fn id_of(&mut self, catalog: &CatalogSnapshot, table: &TableDescriptor) -> u32 {
        if self.catalog_version != catalog.version {
            *self = ConnectedComponents { catalog_version: catalog.version, ids: BTreeMap::new() };
        }
        if let Some(id) = self.ids.get(&table.id) {
            return *id;
        }

        let members = connected_tables(catalog, table);
        let id = members.first().copied().unwrap_or(table.id);
        self.ids.extend(members.into_iter().map(|member| (member, id)));
        id
    }
}

/// Returns the oids of the tables in the component of `start`.
fn connected_tables(catalog: &CatalogSnapshot, start: &TableDescriptor) -> BTreeSet<u32> {
    let mut members = BTreeSet::from([start.id]);
    let mut unvisited = vec![start];
    while let Some(table) = unvisited.pop() {
        let family = &table.family;
        let referenced = table.foreign_keys.iter().map(|key| &key.parent);
        let neighbours = referenced.chain(&family.referrers).chain(&family.parents).chain(&family.children);
        for neighbour in neighbours.filter_map(|oid| catalog.by_id(*oid)) {
            if neighbour.schema == start.schema && members.insert(neighbour.id) {
                unvisited.push(neighbour.as_ref());
            }
        }
    }
    members
}

/// Reports the gateway's loads to PD until the node stops.
pub(crate) async fn report_forever(
    config: GatewayConfig,
    catalog: Arc<LeasedCatalog>,
    counters: Arc<NodeCounters>,
    observations: Arc<Observations>,
) {
    let mut loads = TableLoads::default();
    let mut components = BTreeMap::<u32, ConnectedComponents>::new();
    let mut counted_at = config.clock.now();
    loop {
        config.clock.sleep(REPORT_EVERY).await;
        let now = config.clock.now();
        let minutes = now.since(counted_at).max(REPORT_EVERY).as_secs_f64() / 60.0;
        counted_at = now;

        loads.age();
        components.retain(|database, _| catalog.is_loaded(*database));
        for database in catalog.loaded_databases() {
            let components = components.entry(database.database_id()).or_default();
            let accesses = counters.of(database.database_id()).take_accesses();
            let written = accesses.iter().filter(|(_, all, reads)| all > reads);
            observations.record_writes(written.map(|(oid, ..)| database.relation_id(*oid)));
            add_database(&mut loads, components, &database, accesses, minutes);
        }

        let tables = loads.report();
        if !tables.is_empty()
            && let Err(error) = config.pd.report_loads(tables).await
        {
            tracing::debug!(%error, "PD did not take this gateway's loads");
        }
    }
}

/// Adds the `accesses` that a database's tables and indexes, by their oids, have had within `minutes`.
fn add_database(
    loads: &mut TableLoads,
    components: &mut ConnectedComponents,
    catalog: &CatalogSnapshot,
    accesses: Vec<(u32, u64, u64)>,
    minutes: f64,
) {
    if accesses.is_empty() {
        return;
    }

    let relays_sessions = relays_sessions(catalog);
    for (oid, count, reads) in accesses {
        // Temporary and system tables are not in the catalog, and neither is one that was dropped since.
        let Some(table) = catalog.table_with(oid) else { continue };
        loads.add(TableLoad {
            table: table.storage_id,
            database: catalog.database_id(),
            schema: schema_id(&table.schema),
            component: components.id_of(catalog, table),
            load: (count as f64 / minutes) as u32,
            reads: (reads as f64 / minutes) as u32,
            relays_sessions,
        });
    }
}

/// Returns whether the database's sessions go to the node that leads it, unless their role or client says otherwise.
fn relays_sessions(catalog: &CatalogSnapshot) -> bool {
    catalog.tenant_settings(None, Some(catalog.database_id())).relays_sessions
}

/// Returns the FNV-1a hash of a schema's name, which is the same on all nodes. Schemas that collide are placed together.
fn schema_id(name: &str) -> u64 {
    name.bytes().fold(0xCBF2_9CE4_8422_2325, |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01B3))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(table: u64, schema: u64, load: u32) -> TableLoad {
        TableLoad { table, database: 5, schema, load, reads: load / 2, ..TableLoad::default() }
    }

    #[test]
    fn a_report_has_the_schemas_in_use_until_their_load_has_faded() {
        let mut loads = TableLoads::default();
        for entry in [entry(100, 1, 4), entry(101, 1, 200), entry(101, 1, 40), entry(102, 2, 40)] {
            loads.add(entry);
        }
        assert_eq!(loads.report(), [entry(101, 1, 120), entry(100, 1, 2)]);

        for _ in 0..3 {
            loads.age();
        }
        assert!(loads.report().is_empty());

        for _ in 0..4 {
            loads.age();
        }
        assert!(loads.0.is_empty());
    }

    #[test]
    fn a_component_has_the_connected_tables_of_one_schema_and_follows_the_catalog() {
        let table = |id: u32, schema: &str, parents: &[u32], children: &[u32]| {
            let mut table = TableDescriptor::new(id, format!("t{id}"), Vec::new(), Vec::new());
            table.schema = schema.into();
            table.family.parents = parents.to_vec();
            table.family.children = children.to_vec();
            Arc::new(table)
        };
        let tables = [
            table(20_001, "common", &[], &[20_003]),
            table(20_002, "tenant", &[20_003], &[]),
            table(20_003, "tenant", &[20_001], &[20_002, 20_004]),
            table(20_004, "tenant", &[20_003], &[]),
            table(20_005, "tenant", &[], &[]),
        ];
        let mut components = ConnectedComponents::default();

        let catalog = CatalogSnapshot::new(1, tables.clone());
        let ids = Vec::from_iter(tables.iter().rev().map(|table| components.id_of(&catalog, table)));
        assert_eq!(ids, [20_005, 20_002, 20_002, 20_002, 20_001]);

        let detached = table(20_004, "tenant", &[], &[]);
        let catalog = CatalogSnapshot::new(2, [Arc::clone(&detached)]);
        assert_eq!(components.id_of(&catalog, &detached), 20_004);
    }

    #[test]
    fn a_full_report_keeps_the_busiest_schemas() {
        let mut loads = TableLoads::default();
        for tenant in 0..10_000 {
            loads.add(entry(100 + tenant, tenant, 100 + 2 * tenant as u32));
        }

        let report = loads.report();
        assert_eq!(report.len(), REPORTED_TABLES_MAX);
        assert!(report.iter().all(|entry| entry.schema >= 10_000 - REPORTED_TABLES_MAX as u64));
    }
}
