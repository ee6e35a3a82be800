//! Tells PD which tables this gateway's sessions use, and how much. PD keeps the tables of a busy database or schema
//! together (`pd::groups`).
//!
//! The work and the reports grow with the tables in use, not with those that exist. An idle gateway sends nothing.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc, time::Duration};

use catalog::{CatalogSnapshot, LeasedCatalog};
use proto::{placement::REPORTED_TABLES_MAX, wire::TableLoad};
use table::counters::NodeCounters;

use crate::config::GatewayConfig;

/// The interval between two reports. PD forgets a report after three of them.
const REPORT_EVERY: Duration = Duration::from_secs(2);
/// The accesses a minute from which a schema's tables are reported.
const LEAST_SCHEMA_LOAD: u64 = 30;
/// The setting by which new sessions go to the node that leads their database.
const RELAY_SETTING: &str = "flaredb.session_relay";

/// The moving averages of the loads of the tables in use, by storage id.
#[derive(Default)]
struct TableLoads(BTreeMap<u64, TableLoad>);

impl TableLoads {
    /// Begins a new interval. Half of each average then comes from the earlier intervals.
    fn age(&mut self) {
        self.0.retain(|_, entry| {
            entry.load /= 2;
            entry.load > 0
        });
    }

    /// Adds accesses to a table. The load of `entry` is their rate in this interval.
    fn add(&mut self, entry: TableLoad) {
        let earlier = self.0.get(&entry.table).map_or(0, |earlier| earlier.load);
        self.0.insert(entry.table, TableLoad { load: earlier.saturating_add(entry.load / 2), ..entry });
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

/// Reports the gateway's loads to PD until the node stops.
pub(crate) async fn report_forever(config: GatewayConfig, catalog: Arc<LeasedCatalog>, counters: Arc<NodeCounters>) {
    let mut loads = TableLoads::default();
    let mut counted_at = config.clock.now();
    loop {
        config.clock.sleep(REPORT_EVERY).await;
        let now = config.clock.now();
        let minutes = now.since(counted_at).max(REPORT_EVERY).as_secs_f64() / 60.0;
        counted_at = now;

        loads.age();
        for database in catalog.loaded_databases() {
            add_database(&mut loads, &database, counters.of(database.database_id()).take_accesses(), minutes);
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
fn add_database(loads: &mut TableLoads, catalog: &CatalogSnapshot, accesses: Vec<(u32, u64)>, minutes: f64) {
    if accesses.is_empty() {
        return;
    }

    let relays_sessions = relays_sessions(catalog);
    for (oid, count) in accesses {
        // Temporary and system tables are not in the catalog, and neither is one that was dropped since.
        let Some(table) = catalog.table_with(oid) else { continue };
        loads.add(TableLoad {
            table: table.storage_id,
            database: catalog.database_id(),
            schema: schema_id(&table.schema),
            load: (count as f64 / minutes) as u32,
            relays_sessions,
        });
    }
}

/// Returns whether the database's sessions go to the node that leads it, unless their role or client says otherwise.
fn relays_sessions(catalog: &CatalogSnapshot) -> bool {
    let roles = catalog.roles();
    let mut defaults = roles.defaults(None, None).iter().chain(roles.defaults(None, Some(catalog.database_id())));
    let default = defaults.rfind(|default| default.name == RELAY_SETTING).map(|default| &default.value);
    let Some(value) = default.or_else(|| roles.system_settings.get(RELAY_SETTING)) else { return false };

    let value = value.to_ascii_lowercase();
    value == "on" || (!value.is_empty() && ["true", "yes", "1"].iter().any(|word| word.starts_with(&value)))
}

/// Returns the FNV-1a hash of a schema's name, which is the same on all nodes. Schemas that collide are placed together.
fn schema_id(name: &str) -> u64 {
    name.bytes().fold(0xCBF2_9CE4_8422_2325, |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01B3))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(table: u64, schema: u64, load: u32) -> TableLoad {
        TableLoad { table, database: 5, schema, load, relays_sessions: false }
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
