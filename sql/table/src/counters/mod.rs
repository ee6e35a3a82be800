//! Cumulative statistics (PostgreSQL manual, 28.2): counts of the activity of a gateway's sessions since it started.
//!
//! ```text
//!   statements ── Reader::count ──► Counters of this gateway ──┐
//!                                   Counters of other gateways ─┴─► Totals ──► pg_stat_user_tables and others
//! ```
//!
//! Counters live in memory, so a node that restarts begins at zero. As in PostgreSQL, work that is rolled back counts too.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
};

use catalog::{CatalogSnapshot, error::SqlResult, system::oids};
use dashmap::DashMap;
use proto::wire::{CounterStatus, CountersRequest, gateway_request::Body};

/// The kinds of counters. Each counter belongs to an oid. The numeric values are part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Counter {
    /// For a table, the number of full scans. For an index, the number of index scans.
    Scans = 0,
    /// The number of rows inserted into a table.
    Inserted = 1,
    /// The number of rows updated in a table.
    Updated = 2,
    /// The number of rows deleted from a table.
    Deleted = 3,
    /// The number of rows inserted, updated or deleted since this SQL node last analysed the table.
    Unanalysed = 4,
    /// The number of committed transactions in a database.
    Commits = 5,
    /// The number of rolled back transactions in a database.
    Rollbacks = 6,
}

/// The cumulative statistics counters of one SQL node.
#[derive(Debug, Default)]
pub struct Counters(DashMap<(u32, u32), AtomicU64>);

impl Counters {
    /// Adds to a counter.
    pub fn add(&self, counter: Counter, oid: u32, count: u64) {
        let key = (counter as u32, oid);
        // Only the first count needs the map's write lock.
        if self.0.get(&key).map(|value| value.fetch_add(count, Ordering::Relaxed)).is_none() {
            self.0.entry(key).or_default().fetch_add(count, Ordering::Relaxed);
        }
        if matches!(counter, Counter::Inserted | Counter::Updated | Counter::Deleted) {
            self.add(Counter::Unanalysed, oid, count);
        }
    }

    /// A counter's value.
    pub fn get(&self, counter: Counter, oid: u32) -> u64 {
        self.0.get(&(counter as u32, oid)).map_or(0, |value| value.load(Ordering::Relaxed))
    }

    /// Sets a counter to zero.
    pub fn clear(&self, counter: Counter, oid: u32) {
        self.0.remove(&(counter as u32, oid));
    }

    /// All counters, in a fixed order.
    pub fn list(&self) -> Vec<CounterStatus> {
        let all = BTreeMap::from_iter(self.0.iter().map(|entry| (*entry.key(), entry.load(Ordering::Relaxed))));
        all.into_iter().map(|((counter, oid), value)| CounterStatus { counter, oid, value }).collect()
    }

    /// Removes the counters of one database.
    pub fn reset(&self, database: &CatalogSnapshot) {
        let own = oids::database(database.searched().database);
        self.0.retain(|(_, oid), _| *oid != own && database.table_with(*oid).is_none());
    }

    /// Removes the counters of dropped objects. A table whose id is higher than any in `catalog` may be new and not yet
    /// committed, so its counters are kept.
    pub fn prune(&self, catalog: &CatalogSnapshot) {
        let is_new = |oid: u32| pg::oids::table_of(oid).is_some_and(|id| id > catalog.highest_id());
        let is_database = |oid: u32| catalog.databases().any(|known| oids::database(known.id) == oid);
        self.0.retain(|(_, oid), _| catalog.table_with(*oid).is_some() || is_new(*oid) || is_database(*oid));
    }
}

/// The counters summed over all gateways that answered.
#[derive(Debug)]
pub struct Totals(BTreeMap<(u32, u32), u64>);

impl Totals {
    /// Fetches the counters of all gateways and sums them.
    pub async fn fetch(client: &kv::Client) -> SqlResult<Self> {
        let (answers, mut sums) =
            (client.ask_gateways(Body::Counters(CountersRequest::default())).await?, BTreeMap::new());
        for status in answers.iter().flat_map(|answer| &answer.counters) {
            *sums.entry((status.counter, status.oid)).or_default() += status.value;
        }
        Ok(Totals(sums))
    }

    /// Returns the cluster-wide value of a counter.
    pub fn get(&self, counter: Counter, oid: u32) -> u64 {
        self.0.get(&(counter as u32, oid)).copied().unwrap_or(0)
    }
}
