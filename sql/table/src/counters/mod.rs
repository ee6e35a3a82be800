//! Cumulative statistics (PostgreSQL manual, 28.2): counts of the activity of a gateway's sessions since it started.
//!
//! ```text
//!   statements ──► SessionCounters ── transaction ends ──► Counters of this gateway ───┐
//!                                                          Counters of other gateways ─┴─► Totals ──► views
//! ```
//!
//! Counters live in memory, so a node that restarts begins at zero. As in PostgreSQL, work that is rolled back counts too.

mod session;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicU64, Ordering},
};

use catalog::{CatalogSnapshot, error::SqlResult, oids};
use dashmap::DashMap;
use proto::wire::{CounterStatus, CountersRequest, gateway_request::Body};

pub use self::session::{ScanCounter, SessionCounters};

/// The kinds of counters. Each counter belongs to an oid. The numeric values are part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Counter {
    /// For a table, the number of full scans. For an index, the number of index scans.
    Scans = 0,
    /// The number of rows inserted into a table, or into all tables of a database.
    Inserted = 1,
    /// The number of rows updated in a table or a database.
    Updated = 2,
    /// The number of rows deleted from a table or a database.
    Deleted = 3,
    /// The number of rows inserted, updated or deleted since this SQL node last analysed the table.
    Unanalysed = 4,
    /// The number of committed transactions in a database.
    Commits = 5,
    /// The number of rolled back transactions in a database.
    Rollbacks = 6,
    /// For the planner: the rows inserted less those deleted, modulo 2⁶⁴, without the changes that were rolled back.
    /// TRUNCATE sets the count of its own SQL node to zero.
    NetRows = 7,
    /// The number of times that ANALYZE has run on a table.
    Analyses = 8,
    /// The number of automatic analyses of a table.
    AutomaticAnalyses = 9,
    /// The number of sessions that have connected to a database.
    Sessions = 10,
    /// When the counters of a database were last reset, in microseconds since 1970. The oid 0 stands for the shared
    /// system tables, and that of a view such as `pg_stat_wal` for its counters.
    ResetTime = 11,
    /// The number of tracked calls of a function.
    Calls = 12,
    /// The time of those calls, in microseconds.
    CallMicros = 13,
    /// The same without the time of the tracked calls within them.
    OwnCallMicros = 14,
    /// The committed rows inserted less those deleted, modulo 2⁶⁴. It belongs to a table's
    /// [`contents_id`](catalog::TableDescriptor::contents_id) instead of an oid, so TRUNCATE restarts it on all nodes.
    LiveRows = 15,
    /// The number of committed row changes in a table since any node last analysed it.
    ModifiedRows = 16,
    /// The time of a database's sessions, in microseconds.
    SessionMicros = 17,
    /// The part of that time in which they ran statements.
    ActiveMicros = 18,
    /// The part of that time in which they were idle in a transaction.
    IdleInTransactionMicros = 19,
    /// The number of a database's sessions that have lost their client.
    AbandonedSessions = 20,
    /// The number of a database's sessions that a fatal error has ended.
    FatalSessions = 21,
    /// The number of a database's sessions that an administrator has ended.
    KilledSessions = 22,
    /// The number of deadlocks whose victim was a session of a database.
    Deadlocks = 23,
    /// The number of temporary files that the statements of a database have written and closed.
    TemporaryFiles = 24,
    /// The total size of those files, in bytes.
    TemporaryBytes = 25,
    /// The number of rows that the full scans of a table have read.
    ScannedRows = 26,
    /// The row versions of a table that were replaced, deleted or rolled back since its last analysis, modulo 2⁶⁴.
    /// VACUUM subtracts the sum of all nodes on its own node.
    DeadRows = 27,
    /// The number of times that VACUUM without FULL has run on a table.
    Vacuums = 28,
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

    /// Resets the counters of one database, or `only` those of one of its objects. `now_us` is the time, in
    /// microseconds since 1970.
    pub fn reset(&self, database: &CatalogSnapshot, only: Option<u32>, now_us: u64) {
        let database_oid = oids::database(database.searched().database);
        let is_meant = |oid: u32| only.is_none_or(|only_oid| only_oid == oid);
        let tables = database.tables().filter(|table| is_meant(oids::of(table.id)));
        let contents = BTreeSet::from_iter(tables.map(|table| table.contents_id()));
        self.0.retain(|&(counter, oid), value| {
            if counter == Counter::LiveRows as u32 {
                return !contents.contains(&oid);
            }
            if !is_meant(oid) {
                return true;
            }

            // The counters of a function stay, because they read as NULL only until its first call.
            if is_function(database, oid) {
                value.store(0, Ordering::Relaxed);
                return true;
            }
            oid != database_oid && database.table_with(oid).is_none()
        });

        let scope = match only.and_then(|oid| pg::relations::all().iter().find(|relation| relation.oid == oid)) {
            Some(view) if view.is_view => view.oid,
            Some(table) if pg::relations::SHARED_TABLES.contains(&table.name) => 0,
            _ => database_oid,
        };
        self.clear(Counter::ResetTime, scope);
        self.add(Counter::ResetTime, scope, now_us);
    }

    /// Removes the counters of dropped objects. An object whose id is higher than any in `catalog` may be new and not
    /// yet committed, so its counters are kept.
    pub fn prune(&self, catalog: &CatalogSnapshot) {
        let is_new = |oid: u32| pg::oids::table_of(oid).is_some_and(|id| id > catalog.highest_id());
        let is_database = |oid: u32| catalog.databases().any(|database| oids::database(database.id) == oid);
        let contents = BTreeSet::from_iter(catalog.tables().map(|table| table.contents_id()));

        self.0.retain(|&(counter, oid), _| {
            if counter == Counter::LiveRows as u32 {
                return contents.contains(&oid) || oid > catalog.highest_id();
            }
            let is_of_system = counter == Counter::ResetTime as u32 && oid < pg::oids::oid_of(0);
            let is_of_table = catalog.table_with(oid).is_some() || is_new(oid);
            is_of_system || is_of_table || is_function(catalog, oid) || is_database(oid)
        });
        self.0.shrink_to_fit();
    }
}

fn is_function(catalog: &CatalogSnapshot, oid: u32) -> bool {
    pg::oids::object_of(oid)
        .and_then(|id| catalog.object(id))
        .is_some_and(|object| object.kind == pg::ObjectKind::Function)
}

/// Sets [`Counter::ModifiedRows`] and [`Counter::DeadRows`] of an analysed table to zero on all gateways that answer.
pub async fn clear_modified_rows(client: &kv::Client, table: &catalog::TableDescriptor) -> SqlResult<()> {
    let request = CountersRequest { analysed_oid: oids::of(table.id), ..CountersRequest::default() };
    Ok(client.ask_gateways(Body::Counters(request)).await.map(drop)?)
}

/// The counters summed over all gateways that answered.
#[derive(Debug)]
pub struct Totals(BTreeMap<(u32, u32), u64>);

impl Totals {
    /// Fetches the counters of all gateways and sums them.
    pub async fn fetch(client: &kv::Client) -> SqlResult<Self> {
        let answers = client.ask_gateways(Body::Counters(CountersRequest::default())).await?;
        let mut sums = BTreeMap::new();
        for status in answers.iter().flat_map(|answer| &answer.counters) {
            let sum: &mut u64 = sums.entry((status.counter, status.oid)).or_default();
            let is_time = status.counter == Counter::ResetTime as u32;
            *sum = if is_time { status.value.max(*sum) } else { sum.wrapping_add(status.value) };
        }
        Ok(Totals(sums))
    }

    /// Returns the cluster-wide value of a counter, or `None` if no gateway has it.
    pub fn get(&self, counter: Counter, oid: u32) -> Option<u64> {
        self.0.get(&(counter as u32, oid)).copied()
    }
}
