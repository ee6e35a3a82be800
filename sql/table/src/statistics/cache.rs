//! A gateway's cache of the statistics that its planners have asked for.

use std::{sync::Arc, time::Duration};

use catalog::{LeasedCatalog, RelationId, Table, error::SqlResult};
use kv::{Client, Clock, Instant};
use lru::LruCache;
use parking_lot::Mutex;
use tokio::{runtime::Handle, sync::Notify};

use super::{LEAST_ROWS, Statistics, TableStatistics, URGENT_ROWS, object::CachedObject, read, read_objects};
use crate::counters::{Counter, NodeCounters};

/// How long a SQL node uses its cached statistics. After this time it reloads them, and sees the results of ANALYZE on
/// other nodes.
const CACHED_FOR: Duration = Duration::from_secs(10);

/// Maximum total size of the samples that a gateway caches, not counting their decoded columns.
const CACHED_BYTES: usize = 64 << 20;

/// The estimated memory use of a table's entry in the statistics cache, in bytes, not counting its row sample.
const ENTRY_BYTES: usize = 1 << 10;

struct CacheEntry {
    table: RelationId,
    read_at: Instant,
    statistics: Option<Arc<TableStatistics>>,
    /// The value of [`Statistics::net_rows`] (inserts minus deletes on this node) when the row count was cached. The
    /// difference from its current value is the table's growth since then.
    net_rows: u64,
}

impl CacheEntry {
    fn bytes(&self) -> usize {
        let objects = self.statistics.iter().flat_map(|statistics| statistics.objects.iter()).map(CachedObject::bytes);
        ENTRY_BYTES
            + objects.sum::<usize>()
            + self
                .statistics
                .as_ref()
                .filter(|statistics| statistics.drawn > 0)
                .map_or(0, |statistics| statistics.sample.bytes().len())
    }
}

pub(super) struct Cache {
    /// The cached statistics, by the table's storage id.
    entries: LruCache<u64, CacheEntry>,
    bytes: usize,
}

pub(super) async fn cached_objects(client: &Client, database: u32, ids: &[u32]) -> SqlResult<Arc<[CachedObject]>> {
    let records = read_objects(client, database, ids).await?;
    Ok(ids.iter().zip(records).filter_map(|(id, record)| Some(CachedObject::new(*id, record?))).collect())
}

impl Statistics {
    /// Creates an empty cache. Automatic analyses run on the runtime `background`. If that is `None`, they run in the
    /// task that calls [`Statistics::analyze_automatically`].
    pub fn new(client: Client, clock: Arc<dyn Clock>, background: Option<Handle>, counters: Arc<NodeCounters>) -> Self {
        let cache = Mutex::new(Cache { entries: LruCache::unbounded(), bytes: 0 });
        Statistics {
            client,
            clock,
            background_runtime: background,
            cache,
            counters,
            tables_without_stats: Mutex::default(),
            analyze_requested: Notify::new(),
        }
    }

    /// Returns the number of rows that this SQL node has inserted into the table, less those that it has deleted,
    /// modulo 2⁶⁴.
    fn net_rows(&self, database: u32, table: &Table) -> u64 {
        self.counters.of(database).get(Counter::NetRows, table.id)
    }

    /// Returns a table's statistics like [`Statistics::of_table`], but only from the cache. Returns `None` on a cache
    /// miss, and `Some(None)` if the table has no statistics.
    pub fn cached(&self, database: u32, table: &Table) -> Option<Option<Arc<TableStatistics>>> {
        let now = self.clock.now();
        let changes = self.counters.of(database).get(Counter::Unanalysed, table.id);
        let mut cache = self.cache.lock();
        let entry = cache.entries.get_mut(&table.storage_id).filter(|entry| now.since(entry.read_at) < CACHED_FOR)?;

        let rows = entry.statistics.as_ref().map_or(0, |statistics| statistics.summary.rows);
        if changes >= rows.max(LEAST_ROWS) {
            let net_rows = self.net_rows(database, table);
            let added = u64::try_from(net_rows.wrapping_sub(entry.net_rows).cast_signed()).unwrap_or(0).min(changes);
            if added >= rows.max(LEAST_ROWS)
                && let Some(grown) = TableStatistics::extrapolate(entry.statistics.as_deref(), rows + added)
            {
                entry.statistics = Some(Arc::new(grown));
                entry.net_rows = net_rows;
                if added >= URGENT_ROWS {
                    self.analyze_requested.notify_one();
                }
            }
        }
        Some(entry.statistics.clone())
    }

    /// Returns a table's statistics for planning. A table that was never analysed has none, or only a row count. The
    /// same `Arc` is returned as long as the statistics are unchanged.
    pub async fn of_table(&self, database: u32, table: &Table) -> SqlResult<Option<Arc<TableStatistics>>> {
        if let Some(cached) = self.cached(database, table) {
            return Ok(cached);
        }

        let mut stored = read(&self.client, table.storage_id).await?;
        match &mut stored {
            Some(stored) => stored.objects = cached_objects(&self.client, database, &stored.summary.objects).await?,
            None => _ = self.tables_without_stats.lock().insert(RelationId { database, oid: table.id }),
        }
        self.cache_statistics(database, table, stored);
        Ok(self.cached(database, table).flatten())
    }

    pub(super) fn cache_statistics(&self, database: u32, table: &Table, stored: Option<TableStatistics>) {
        let read_at = self.clock.now();
        let net_rows = stored.as_ref().map_or(0, |_| self.net_rows(database, table));
        let analysed_us =
            |statistics: Option<&TableStatistics>| statistics.map_or(0, |statistics| statistics.summary.analysed_us);

        let cache = &mut *self.cache.lock();
        if let Some(entry) = cache.entries.get_mut(&table.storage_id)
            && analysed_us(entry.statistics.as_deref()) == analysed_us(stored.as_ref())
        {
            entry.read_at = read_at;
            return;
        }

        let relation = RelationId { database, oid: table.id };
        let entry = CacheEntry { table: relation, read_at, statistics: stored.map(Arc::new), net_rows };
        cache.bytes += entry.bytes();
        cache.bytes -= cache.entries.put(table.storage_id, entry).map_or(0, |old| old.bytes());
        while cache.bytes > CACHED_BYTES
            && let Some((_, oldest)) = cache.entries.pop_lru()
        {
            cache.bytes -= oldest.bytes();
        }
    }

    /// Evicts the statistics of the tables that are in none of the loaded databases of `catalog`.
    pub fn evict_dropped(&self, catalog: &LeasedCatalog) {
        let is_live = |storage_id: u64, table: RelationId| {
            let Some(database) = catalog.loaded(table.database) else { return false };
            database.by_id(table.oid).is_some_and(|table| table.storage_id == storage_id)
        };

        let cache = &mut *self.cache.lock();
        let dropped = cache.entries.iter().filter(|(id, entry)| !is_live(**id, entry.table));
        for id in Vec::from_iter(dropped.map(|(id, _)| *id)) {
            cache.bytes -= cache.entries.pop(&id).map_or(0, |entry| entry.bytes());
        }
        catalog::aging_cache::shrink_to_fit(&mut cache.entries);
    }
}
