//! Statistics for the planner (manual, 14.2): row counts, distinct values, and a sample of rows.
//!
//! ```text
//!   system table 15, index 0    storage id u32 → Summary
//!                    index 1    storage id u32 → the sample, a sorted run of stored rows
//! ```
//!
//! The planner runs conditions over the sample, so it also estimates patterns and correlated columns (`query::estimate`).
//! Statistics change plans, never results. They are written outside of the session's transaction, and are no part of the catalog or of a backup.
//!
//! A gateway analyses a table by itself after enough changes by its own sessions, and when a join first reads the table.
//! An analysis ends with a scan that has the leaders build column blocks of the narrow columns, so that the first query finds them.

mod sample;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, VecDeque},
    num::NonZeroUsize,
    sync::Arc,
    time::Duration,
};

use arrow::array::ArrayRef;
use bytes::Bytes;
use catalog::{
    ColumnDescriptor, LeasedCatalog, Table,
    error::SqlResult,
    record,
    store::{self, SAMPLES, SUMMARIES, statistics_key},
    types::ColumnType,
};
use futures::FutureExt;
use kv::{Client, Instant, Run, ScanOptions};
use lru::LruCache;
use parking_lot::Mutex;
use proto::keyspace::{SQL_KEYSPACE, index_range};
use tokio::sync::Notify;

pub use self::sample::{ColumnSummary, Summary};
use crate::{
    GatewayConfig,
    counters::{Counter, Counters},
    query::{engine, scan::store::ScanSpec},
    session::simple::others_first,
};

/// Below so many rows every plan is fast. Statistics then change no plan, and so no order of rows.
pub(crate) const LEAST_ROWS: u64 = 1000;

/// A gateway sees the analyses of other gateways after this time at most.
const CACHED_FOR: Duration = Duration::from_secs(10);
/// Tables whose samples a gateway keeps: 64 MiB at most, and their decoded columns.
const CACHED_TABLES: NonZeroUsize = NonZeroUsize::new(256).expect("not zero");
/// Statements of functions that a gateway remembers as large. Each statement of a function is compared with all of them.
const LARGE_STATEMENTS: usize = 64;
/// Between two looks for changed tables: PostgreSQL's `autovacuum_naptime`.
const NAP: Duration = Duration::from_secs(60);
/// A table is analysed again after so many changes and a tenth of its rows, as by PostgreSQL's autovacuum.
const LEAST_CHANGES: u64 = 50;
/// Bytes of a page. Sessions on the same thread wait while a page is read.
const PAGE_BYTES: u64 = 256 << 10;

/// Column blocks are built ahead for columns whose values have at most so many bytes on average.
pub(crate) const NARROW_BYTES: u32 = 16;
/// They are built for tables from this many rows on; smaller ones are scanned in milliseconds.
pub(crate) const BLOCKS_FROM_ROWS: u64 = 50_000;
/// An automatic analysis builds one block in this time at most. That takes about a quarter of a core.
const BLOCK_PAUSE: Duration = Duration::from_millis(30);

/// Rows of a part of a parallel scan at least: two column blocks.
const PART_ROWS: u64 = 32_768;
/// Parts of a table at most. A scan of a quarter of the table still has one for each partition.
const PARTS: u64 = 16;

/// What is known of one table.
#[derive(Debug)]
pub struct TableStatistics {
    /// Counts.
    pub summary: Summary,
    /// Stored rows, each drawn with the same chance.
    pub sample: Run,
    /// Rows of the sample.
    pub drawn: usize,
    /// Ascending keys that cut the table into parts with the same number of rows, for parallel scans.
    pub borders: Vec<Bytes>,
    /// The columns of the sample that a planner has decoded, by their ids and types.
    pub decoded: Mutex<HashMap<(u32, ColumnType), ArrayRef>>,
}

impl TableStatistics {
    fn new(summary: Summary, sample: Run) -> Self {
        let (parts, drawn) = ((summary.rows / PART_ROWS).clamp(1, PARTS) as usize, sample.rows().count());
        let borders = sample.rows().step_by(drawn.div_ceil(parts).max(1)).skip(1);
        let borders = borders.map(|(key, _)| Bytes::copy_from_slice(key)).collect();
        TableStatistics { summary, sample, drawn, borders, decoded: Mutex::default() }
    }
}

/// The statistics of a statement's tables, by storage id.
pub type Known = BTreeMap<u32, Arc<TableStatistics>>;

type Cached = (Instant, Option<Arc<TableStatistics>>);

/// One gateway's cache and counters.
pub struct Statistics {
    config: GatewayConfig,
    cached: Mutex<LruCache<u32, Cached>>,
    counters: Arc<Counters>,
    /// The ids of joined tables that have no statistics.
    missing: Mutex<BTreeSet<u32>>,
    wanted: Notify,
    /// The scans of functions' statements that have read many rows, the oldest first.
    large: Mutex<VecDeque<Vec<pg::Scan>>>,
}

/// The stored statistics of a table, if it was ever analysed.
pub(crate) async fn read(client: &Client, storage_id: u32) -> SqlResult<Option<TableStatistics>> {
    let values = client
        .begin()
        .await?
        .get_many(&[statistics_key(SUMMARIES, storage_id), statistics_key(SAMPLES, storage_id)])
        .await?;
    let [Some(summary), Some(sample)] = &values[..] else { return Ok(None) };
    Ok(Some(TableStatistics::new(record::record_of(summary)?, Run::parse(sample.clone()).map_err(store::corrupt)?)))
}

/// The summaries of all analysed tables, by storage id.
pub(crate) async fn summaries(client: &Client) -> SqlResult<BTreeMap<u32, Summary>> {
    let (txn, mut all) = (client.begin().await?, BTreeMap::new());
    let mut scan =
        txn.scan(ScanOptions { range: index_range(SQL_KEYSPACE, store::STATISTICS, SUMMARIES), ..Default::default() });
    while let Some(page) = scan.next_page().await? {
        for (key, value) in page.rows {
            let storage_id = key.last_chunk().ok_or_else(|| store::corrupt("the key of a table's statistics"))?;
            all.insert(u32::from_be_bytes(*storage_id), record::record_of(&value)?);
        }
    }
    Ok(all)
}

/// The positions of the columns whose blocks are built ahead; none for a small table.
fn narrow_columns(table: &Table, summary: &Summary) -> Vec<usize> {
    let is_narrow = |(_, column): &(usize, &ColumnDescriptor)| {
        summary.rows >= BLOCKS_FROM_ROWS
            && summary.columns.get(&column.id).is_some_and(|known| known.width <= NARROW_BYTES)
    };
    table.visible().filter(is_narrow).map(|(at, _)| at).collect()
}

impl Statistics {
    pub(crate) fn new(config: GatewayConfig, counters: Arc<Counters>) -> Statistics {
        Statistics {
            config,
            cached: Mutex::new(LruCache::new(CACHED_TABLES)),
            counters,
            missing: Mutex::default(),
            wanted: Notify::new(),
            large: Mutex::default(),
        }
    }

    /// The bytes of a table at its last analysis, if this gateway has read that. Reads nothing.
    pub(crate) fn known_bytes(&self, storage_id: u32) -> Option<u64> {
        Some(self.cached.lock().peek(&storage_id)?.1.as_ref()?.summary.bytes)
    }

    /// A statement with these scans has read many rows lately.
    pub(crate) fn is_large(&self, scans: &[pg::Scan]) -> bool {
        self.large.lock().iter().any(|known| known == scans)
    }

    /// Remembers such a statement.
    pub(crate) fn note_large(&self, scans: &[pg::Scan]) {
        let mut large = self.large.lock();
        if large.len() == LARGE_STATEMENTS {
            large.pop_front();
        }
        large.extend((!scans.is_empty()).then(|| scans.to_vec()));
    }

    async fn of_table(&self, storage_id: u32) -> SqlResult<Option<Arc<TableStatistics>>> {
        let now = self.config.clock.now();
        if let Some((_, known)) = self.cached.lock().get(&storage_id).filter(|(at, _)| now.since(*at) < CACHED_FOR) {
            return Ok(known.clone());
        }
        let known = read(&self.config.client, storage_id).await?.map(Arc::new);
        self.cached.lock().put(storage_id, (now, known.clone()));
        Ok(known)
    }

    /// For the planning of a statement. Where several tables meet, those without statistics are analysed in the background.
    pub(crate) async fn of(&self, tables: &[(u32, Table)]) -> SqlResult<Known> {
        let mut known = Known::new();
        for (_, table) in tables {
            match self.of_table(table.storage_id).await? {
                Some(statistics) => drop(known.insert(table.storage_id, statistics)),
                None if tables.len() > 1 => {
                    self.missing.lock().insert(table.id);
                    self.wanted.notify_one();
                }
                None => {}
            }
        }
        Ok(if known.values().any(|table| table.summary.rows >= LEAST_ROWS) { known } else { Known::new() })
    }

    /// Reads all committed rows of a table, and stores its statistics.
    pub(crate) async fn analyze(&self, table: &Table, automatic: bool) -> SqlResult<()> {
        self.counters.clear(Counter::Unanalysed, pg::oids::oid_of(table.id));
        let (reader, mut sampler) = (self.config.client.begin().await?, sample::Sampler::default());
        let mut scan = reader.scan(ScanOptions { range: table.rows(), page_bytes: PAGE_BYTES, ..Default::default() });
        while let Some(page) = scan.next_page().await? {
            page.rows.iter().for_each(|(key, value)| sampler.see(key, value));
            others_first().await;
        }
        let (summary, sample) = sampler.finish(table)?;
        let summary = Summary { analysed_us: self.config.clock.wall_us(), automatic, ..summary };
        let narrow = narrow_columns(table, &summary);
        let txn = self.config.client.begin().await?;
        txn.put(statistics_key(SUMMARIES, table.storage_id), record::versioned(&summary))?;
        txn.put(statistics_key(SAMPLES, table.storage_id), sample.bytes().clone())?;
        match store::commit(&txn).await {
            // After a conflict, another analysis has just stored its result.
            Err(error) if !error.is_retryable() => return Err(error.into()),
            _ => self.cached.lock().put(
                table.storage_id,
                (self.config.clock.now(), Some(Arc::new(TableStatistics::new(summary, sample)))),
            ),
        };
        if let Err(error) = self.build_blocks(table, &narrow, automatic).await {
            tracing::debug!(table = table.name, %error, "column blocks were not built ahead");
        }
        Ok(())
    }

    async fn build_blocks(&self, table: &Table, columns: &[usize], automatic: bool) -> Result<(), kv::Error> {
        if columns.is_empty() {
            return Ok(());
        }
        let (reader, pushdown) = (self.config.client.begin().await?, Some(ScanSpec::encode(table, columns)));
        let mut scan =
            reader.scan(ScanOptions { range: table.rows(), pushdown, keys_only: true, ..Default::default() });
        while scan.next_page().await?.is_some() {
            if automatic {
                self.config.clock.sleep(BLOCK_PAUSE).await;
            }
        }
        Ok(())
    }

    /// Analyses changed tables, one at a time, for ever.
    pub(crate) async fn keep_fresh(self: Arc<Self>, catalog: Arc<LeasedCatalog>) {
        loop {
            futures::future::select(self.config.clock.sleep(NAP), std::pin::pin!(self.wanted.notified())).await;
            let current = catalog.current();
            self.counters.prune(&current);
            let missing = std::mem::take(&mut *self.missing.lock());
            for table in Vec::from_iter(current.tables().cloned()) {
                let changes = self.counters.get(Counter::Unanalysed, pg::oids::oid_of(table.id));
                let changes = if missing.contains(&table.id) { changes.max(LEAST_CHANGES) } else { changes };
                if let Err(error) = self.analyze_if_stale(&table, changes).await {
                    tracing::debug!(table = table.name, %error, "a table was not analysed");
                }
            }
        }
    }

    async fn analyze_if_stale(self: &Arc<Self>, table: &Table, changes: u64) -> SqlResult<()> {
        let Some(beyond) = changes.checked_sub(LEAST_CHANGES) else { return Ok(()) };
        let is_stale = self.of_table(table.storage_id).await?.is_none_or(|known| beyond >= known.summary.rows / 10);
        if !is_stale {
            return Ok(());
        }
        let (statistics, table) = (Arc::clone(self), Arc::clone(table));
        let analysis = async move { statistics.analyze(&table, true).await };
        let Some(background) = engine::background() else { return analysis.await };
        // Dropping the result ends the analysis.
        let (analysis, result) = analysis.remote_handle();
        background.spawn(analysis);
        result.await
    }
}
