//! Cumulative statistics (PostgreSQL manual, 28.2): counts of the activity of a gateway's sessions since it started.
//!
//! ```text
//!   statements ──► SessionCounters ── transaction ends ──► Counters of this gateway ───┐
//!                                                          Counters of other gateways ─┴─► Totals ──► views
//! ```
//!
//! Oids are unique only within a database, so each database has its own [`Counters`]. One more set has the counts of the
//! databases themselves.
//!
//! Counters live in memory, so a node that restarts begins at zero. As in PostgreSQL, work that is rolled back counts too.

mod session;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
};

use catalog::{CatalogSnapshot, RelationId, error::SqlResult};
use dashmap::DashMap;
use parking_lot::Mutex;
use proto::wire::{CounterStatus, CountersRequest, gateway_request::Body};

pub use self::session::{IndexCandidate, ScanCounter, SessionCounters, WastefulScan};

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
    /// The scans and weighted writes of a table or an index since [`Counters::take_accesses`]. They place its regions.
    Accesses = 29,
    /// The part of [`Counter::Accesses`] that is scans.
    ReadAccesses = 30,
}

/// The counter with the highest number.
const LAST_COUNTER: Counter = Counter::ReadAccesses;
/// The most scans or rows of one object that a transaction adds to [`Counter::Accesses`], so that a bulk load or a
/// large join does not pass for many short statements.
const ACCESSES_MAX: u64 = 16;

const FUNCTION_COUNTERS: [Counter; 3] = [Counter::Calls, Counter::CallMicros, Counter::OwnCallMicros];

/// The scope of the counters of the databases themselves, in place of a database's oid.
pub const SHARED_SCOPE: u32 = 0;

/// The cumulative statistics counters of one SQL node.
#[derive(Debug, Default)]
pub struct NodeCounters {
    shared: Arc<Counters>,
    by_database: DashMap<u32, Arc<Counters>>,
}

impl NodeCounters {
    /// Returns the counters of the databases themselves, by their oids.
    pub fn shared(&self) -> &Arc<Counters> {
        &self.shared
    }

    /// Returns the counters of a database's tables, indexes and functions, or those of [`SHARED_SCOPE`].
    pub fn of(&self, database: u32) -> Arc<Counters> {
        if database == SHARED_SCOPE {
            return Arc::clone(&self.shared);
        }
        let existing = self.by_database.get(&database).map(|counters| Arc::clone(&counters));
        existing.unwrap_or_else(|| Arc::clone(&self.by_database.entry(database).or_default()))
    }

    /// Resets the counters of one database, or `only` those of one of its objects. `now_us` is the time, in
    /// microseconds since 1970. `catalog` is the database's, if this node has loaded it.
    pub fn reset(&self, database: u32, catalog: Option<&CatalogSnapshot>, only: Option<u32>, now_us: u64) {
        let contents = catalog.zip(only).and_then(|(catalog, oid)| Some(catalog.by_id(oid)?.contents_id()));
        let is_meant = |id: u64| only.is_none_or(|oid| id == u64::from(oid)) || contents == Some(id);
        self.of(database).values.retain(|&(counter, id), value| {
            if !is_meant(id) {
                return true;
            }

            // The counters of a function stay, because they read as NULL only until its first call.
            value.store(0, Ordering::Relaxed);
            FUNCTION_COUNTERS.iter().any(|of_function| *of_function as u32 == counter)
        });
        if only.is_none() {
            self.shared.values.retain(|&(_, id), _| id != u64::from(database));
        }

        let scope = match only.and_then(|oid| pg::relations::all().iter().find(|relation| relation.oid == oid)) {
            Some(view) if view.is_view => view.oid,
            Some(table) if pg::relations::SHARED_TABLES.contains(&table.name) => 0,
            _ => database,
        };
        self.shared.clear(Counter::ResetTime, scope);
        self.shared.add(Counter::ResetTime, scope, now_us);
    }

    /// Removes the counters of the databases for whose oid `is_dropped` holds.
    pub fn evict_databases(&self, is_dropped: &dyn Fn(u32) -> bool) {
        let dropped = Vec::from_iter(self.by_database.iter().map(|entry| *entry.key()).filter(|oid| is_dropped(*oid)));
        if dropped.is_empty() {
            return;
        }

        for database in &dropped {
            self.by_database.remove(database);
        }
        let dropped = BTreeSet::from_iter(dropped.into_iter().map(u64::from));
        self.shared.values.retain(|(_, id), _| !dropped.contains(id));
    }
}

/// The counters of one SQL node in one scope, each under the id of what it counts.
#[derive(Debug, Default)]
pub struct Counters {
    values: DashMap<(u32, u64), AtomicU64>,
    /// The catalogs with the temporary objects of the database's sessions on this node.
    session_catalogs: Mutex<Vec<Weak<SessionCatalog>>>,
    /// The ids whose [`Counter::Accesses`] are above zero, so that they are found without a walk over all counters.
    accessed_ids: Mutex<BTreeSet<u64>>,
}

/// A session's committed catalog, while it has temporary objects.
type SessionCatalog = Mutex<Option<Arc<CatalogSnapshot>>>;

impl Counters {
    /// Adds to a counter.
    pub fn add(&self, counter: Counter, id: impl Into<u64>, count: u64) {
        debug_assert!(counter <= LAST_COUNTER, "`list` knows all kinds of counters");
        let id = id.into();
        self.fetch_add(counter, id, count);
        if counter == Counter::Scans {
            self.fetch_add(Counter::ReadAccesses, id, count.min(ACCESSES_MAX));
            self.add_accesses(id, count, 1);
        }
    }

    /// Adds a transaction's `count` scans or written rows of one object to [`Counter::Accesses`], each with `weight`.
    fn add_accesses(&self, id: u64, count: u64, weight: u64) {
        if self.fetch_add(Counter::Accesses, id, count.min(ACCESSES_MAX) * weight) == 0 {
            self.accessed_ids.lock().insert(id);
        }
    }

    /// Adds to a counter, and returns its previous value.
    fn fetch_add(&self, counter: Counter, id: u64, count: u64) -> u64 {
        let key = (counter as u32, id);
        // Only the first count needs the map's write lock.
        let previous = self.values.get(&key).map(|value| value.fetch_add(count, Ordering::Relaxed));
        previous.unwrap_or_else(|| self.values.entry(key).or_default().fetch_add(count, Ordering::Relaxed))
    }

    /// Returns the oids that were scanned or written since the last call, each with its [`Counter::Accesses`] and
    /// its [`Counter::ReadAccesses`].
    pub fn take_accesses(&self) -> Vec<(u32, u64, u64)> {
        let ids = std::mem::take(&mut *self.accessed_ids.lock());
        let take = |counter: Counter, id: u64| Some(self.values.get(&(counter as u32, id))?.swap(0, Ordering::Relaxed));
        let take_both = |id: u64| {
            let accesses = take(Counter::Accesses, id)?;
            let reads = take(Counter::ReadAccesses, id).unwrap_or(0);
            Some((u32::try_from(id).ok()?, accesses, reads))
        };
        ids.into_iter().filter_map(take_both).collect()
    }

    /// Takes one count back, unless the counter has been reset since.
    pub fn decrement(&self, counter: Counter, id: impl Into<u64>) {
        if let Some(value) = self.values.get(&(counter as u32, id.into())) {
            let _ = value.try_update(Ordering::Relaxed, Ordering::Relaxed, |count| count.checked_sub(1));
        }
    }

    /// A counter's value.
    pub fn get(&self, counter: Counter, id: impl Into<u64>) -> u64 {
        self.values.get(&(counter as u32, id.into())).map_or(0, |value| value.load(Ordering::Relaxed))
    }

    /// Sets a counter to zero.
    pub fn clear(&self, counter: Counter, id: impl Into<u64>) {
        self.values.remove(&(counter as u32, id.into()));
    }

    /// Returns the counters of the objects with these ids, or all if `ids` is empty, in a fixed order.
    pub fn list(&self, ids: &[u64]) -> Vec<CounterStatus> {
        let all = if ids.is_empty() {
            BTreeMap::from_iter(self.values.iter().map(|entry| (*entry.key(), entry.load(Ordering::Relaxed))))
        } else {
            let keys = ids.iter().flat_map(|id| (0..=LAST_COUNTER as u32).map(move |counter| (counter, *id)));
            BTreeMap::from_iter(keys.filter_map(|key| Some((key, self.values.get(&key)?.load(Ordering::Relaxed)))))
        };
        all.into_iter().map(|((counter, object_id), value)| CounterStatus { counter, object_id, value }).collect()
    }

    /// Returns the oids whose `counter` has reached `least`, in ascending order.
    pub fn oids_from(&self, counter: Counter, least: u64) -> BTreeSet<u32> {
        let reached = self
            .values
            .iter()
            .filter(|entry| entry.key().0 == counter as u32 && entry.load(Ordering::Relaxed) >= least);
        reached.filter_map(|entry| u32::try_from(entry.key().1).ok()).collect()
    }

    /// Removes the counters of dropped objects, so that a later object with the same oid begins at zero. `catalog`
    /// is the database's newest. Those in `locked` may be new and not yet committed, so their counters are kept.
    pub fn prune(&self, catalog: Arc<CatalogSnapshot>, locked: &BTreeSet<u32>) {
        let mut catalogs = vec![catalog];
        let sessions = Vec::from_iter(self.session_catalogs.lock().iter().filter_map(Weak::upgrade));
        catalogs.extend(sessions.iter().filter_map(|session| session.lock().clone()));

        let has_owner = |oid: u32| catalogs.iter().any(|catalog| catalog.owner_of(oid).is_some());
        let mut objects = BTreeSet::from_iter(self.values.iter().filter_map(|entry| u32::try_from(entry.key().1).ok()));
        objects.retain(|oid| locked.contains(oid) || has_owner(*oid));

        let tables = objects.iter().filter_map(|oid| catalogs.iter().find_map(|catalog| catalog.by_id(*oid)));
        let contents = BTreeSet::from_iter(tables.map(|table| table.contents_id()));
        self.values
            .retain(|(_, id), _| contents.contains(id) || u32::try_from(*id).is_ok_and(|oid| objects.contains(&oid)));
        self.values.shrink_to_fit();
    }
}

/// Sets [`Counter::ModifiedRows`] and [`Counter::DeadRows`] of an analysed table to zero on all gateways that answer.
pub async fn clear_modified_rows(client: &kv::Client, table: RelationId) -> SqlResult<()> {
    let request = CountersRequest { database_id: table.database, analysed_oid: table.oid, ..Default::default() };
    Ok(client.ask_gateways(Body::Counters(request)).await.map(drop)?)
}

/// The counters summed over all gateways that answered.
#[derive(Debug)]
pub struct Totals {
    sums: BTreeMap<(u32, u64), u64>,
    /// The number of gateways that have answered.
    pub gateways: usize,
    /// Since when all of them have counted, in microseconds since 1970.
    pub since_us: u64,
}

impl Totals {
    /// Fetches all gateways' counters of a database, or those of [`SHARED_SCOPE`], and sums them. Unless
    /// `object_ids` is empty, only the counters of these objects are fetched.
    pub async fn fetch(client: &kv::Client, database: u32, object_ids: Vec<u64>) -> SqlResult<Self> {
        let request = CountersRequest { database_id: database, object_ids, ..CountersRequest::default() };
        let answers = client.ask_gateways(Body::Counters(request)).await?;
        let mut sums = BTreeMap::new();
        for status in answers.iter().flat_map(|answer| &answer.counters) {
            let sum: &mut u64 = sums.entry((status.counter, status.object_id)).or_default();
            let is_time = status.counter == Counter::ResetTime as u32;
            *sum = if is_time { status.value.max(*sum) } else { sum.wrapping_add(status.value) };
        }
        let since_us = answers.iter().map(|answer| answer.counted_since_us).max().unwrap_or(0);
        Ok(Totals { sums, gateways: answers.len(), since_us })
    }

    /// Returns the cluster-wide value of a counter, or `None` if no gateway has it.
    pub fn get(&self, counter: Counter, id: impl Into<u64>) -> Option<u64> {
        self.sums.get(&(counter as u32, id.into())).copied()
    }
}
