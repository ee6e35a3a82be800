//! Statistics for the planner (PostgreSQL manual, 14.2): row counts, distinct values, and a sample of rows.
//!
//! ```text
//!   system table 15, index 0    storage id    → Summary
//!                    index 1    storage id    → the sample, a sorted run of stored rows
//!                    index 2    database, oid → the data of a statistics object (CREATE STATISTICS)
//!                    index 3    storage id    → the distributions of the columns and of the indexes' expressions
//!                    index 8    database, oid → the row count of a partitioned table
//! ```
//!
//! The planner evaluates conditions on the sample, so it can also estimate patterns and correlated columns
//! (`planner::cost`). Statistics change plans, never results. They are written outside of the session's transaction,
//! and are not part of the catalog.
//!
//! The sample and the distributions hold values of rows, so they are placed by their table's constraints. The records of
//! a parent table and of statistics objects are not, and so they leave out the tables that have constraints.
//!
//! A gateway (SQL node) analyses a table automatically when its own sessions have changed enough rows, or when the
//! planner finds no statistics for it. Until then, the row count is extrapolated from the rows that its sessions have
//! added. An analysis ends with a scan that makes the region leaders build their columnar cache for the narrow columns,
//! so that the first query finds it ready.
//!
//! A gateway leaves a table alone while another one analyses it, and for a minute afterwards. It keeps its own count of
//! changes, and tries again at its next check.

mod analysis;
pub mod column;
pub mod distribution;
pub mod elements;
mod long_values;
pub mod multivariate;
pub mod object;
pub mod partitioned;
mod sample;
mod sample_column;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use arrow::array::ArrayRef;
use bytes::Bytes;
use catalog::{
    CatalogSnapshot, ColumnDescriptor, LeasedCatalog, RelationId, Table,
    descriptor::record,
    error::{SqlError, SqlResult},
    store::{self, OBJECT_STATISTICS, SAMPLES, SUMMARIES, statistics_key},
    types::{ColumnType, Datum, values},
    user_types,
};
use futures::FutureExt;
use kv::{Client, Clock, Instant, Job, JobKind, ScanOptions, SortedRun, SortedRunBuilder};
use lru::LruCache;
use parking_lot::Mutex;
use pg::Value;
use tokio::{runtime::Handle, sync::Notify};

use self::{
    analysis::{AutomaticEvaluator, ExtendedStatsAnalysis, RowSample},
    column::{ColumnRecord, IndexAnalysis},
    object::{CachedObject, ObjectRecord, ObjectStatistics, objects_of},
};
use crate::{
    codec::{TableCodec, row::StoredValue},
    counters::{Counter, NodeCounters},
    expression::SharedEvaluator,
    read::scan_spec::ScanSpec,
};

pub use self::{
    analysis::AnalyzeOptions,
    sample::{ColumnSummary, Sampler, Summary},
    sample_column::SampleColumn,
};

/// A table with fewer rows than this counts as small, and any plan for it is fast. The planner normally ignores
/// automatically collected statistics of a small table, so that its plans and its row order stay stable.
pub const LEAST_ROWS: u64 = 1000;
/// A table that has at least doubled, and has grown by this many rows, is analysed as soon as a plan needs it.
const URGENT_ROWS: u64 = 10_000;

/// How long a SQL node uses its cached statistics. After this time it reloads them, and sees the results of ANALYZE on
/// other nodes.
const CACHED_FOR: Duration = Duration::from_secs(10);
/// Maximum total size of the samples that a gateway caches, not counting their decoded columns.
const CACHED_BYTES: usize = 64 << 20;
/// The estimated memory use of a table's entry in the statistics cache, in bytes, not counting its row sample.
const ENTRY_BYTES: usize = 1 << 10;
/// The interval between checks for changed tables, like PostgreSQL's `autovacuum_naptime`.
const NAP: Duration = Duration::from_secs(60);
/// A table is analysed again after this many row changes plus a tenth of its rows, as in PostgreSQL's autovacuum.
const LEAST_CHANGES: u64 = 50;
/// The size of one scan response during ANALYZE, in bytes. It is small, because processing a response blocks the other
/// sessions on the same thread.
const PAGE_BYTES: u64 = 256 << 10;

/// The maximum average width of a narrow column, in bytes. After ANALYZE, the stores preload a table's narrow columns
/// into their columnar cache.
pub const NARROW_BYTES: u32 = 16;
/// The minimum number of rows of a table for which ANALYZE asks the stores to preload their columnar cache. Smaller
/// tables are scanned in milliseconds anyway.
pub const BLOCKS_FROM_ROWS: u64 = 50_000;

/// The minimum number of rows in each of the parts into which a parallel scan splits a table.
const PART_ROWS: u64 = 32_768;
/// The maximum number of parts into which a parallel scan splits a table. It exceeds the number of parallel tasks, so
/// that a scan of only some of the table can still use all tasks.
const PARTS: u64 = 16;

/// The statistics of one table.
#[derive(Debug)]
pub struct TableStatistics {
    /// The row count, size and column estimates.
    pub summary: Summary,
    /// A uniform random sample of the stored rows.
    pub sample: SortedRun,
    /// The number of rows in the sample.
    pub drawn: usize,
    /// Ascending keys that cut the table into parts with the same number of rows, for parallel scans.
    pub borders: Vec<Bytes>,
    /// A cache of the sample's columns as Arrow arrays, for the columnar query engine. Keyed by column id and type.
    pub decoded: Mutex<HashMap<(u32, ColumnType), ArrayRef>>,
    /// The columns of the sample that the planner has decoded, by their ids and types.
    decoded_columns: Mutex<HashMap<(u32, ColumnType), Arc<SampleColumn>>>,
    objects: Arc<[CachedObject]>,
}

impl TableStatistics {
    fn new(summary: Summary, sample: SortedRun, objects: Arc<[CachedObject]>) -> Self {
        let parts = (summary.rows / PART_ROWS).clamp(1, PARTS) as usize;
        let drawn = sample.rows().count();
        let borders = sample.rows().step_by(drawn.div_ceil(parts).max(1)).skip(1);
        let borders = borders.map(|(key, _)| Bytes::copy_from_slice(key)).collect();
        TableStatistics {
            summary,
            sample,
            drawn,
            borders,
            decoded: Mutex::default(),
            decoded_columns: Mutex::default(),
            objects,
        }
    }

    /// Returns the data of the table's statistics objects: about its own rows, or with `inherited` about those of its
    /// descendants too. If there are any, this may replace the thread's current catalog of types.
    pub fn objects(&self, table: &Table, catalog: &CatalogSnapshot, inherited: bool) -> Vec<Arc<ObjectStatistics>> {
        self.objects.iter().filter_map(|object| object.get(table, catalog, inherited)).collect()
    }

    /// Returns a fingerprint of these statistics. When it changes, cached plans should be rebuilt.
    pub fn version(&self) -> u64 {
        self.summary.analysed_us ^ self.summary.rows.rotate_left(32)
    }

    /// Returns the sample's values of the table's column at position `at`, or `None` if one is a long value, or the
    /// sample does not decode.
    pub fn sample_column(&self, table: &Table, at: usize) -> Option<Arc<SampleColumn>> {
        let ColumnDescriptor { id, column_type, .. } = table.columns[at];
        if let Some(cached) = self.decoded_columns.lock().get(&(id, column_type)) {
            return Some(Arc::clone(cached));
        }

        let codec = TableCodec::new(table);
        let mut row = vec![Datum::Null; table.columns.len()];
        let wanted_columns = Vec::from_iter((0..row.len()).map(|position| position == at));
        let column = self.sample.rows().map(|(key, value)| {
            codec.decode_into(key, StoredValue::Lent(value), Some(&wanted_columns), &mut row).ok()?;
            values::value(&std::mem::take(&mut row[at]), column_type).ok()
        });
        let column = SampleColumn::new(column.collect::<Option<Vec<Value>>>()?);
        self.decoded_columns.lock().insert((id, column_type), Arc::clone(&column));
        Some(column)
    }

    /// Estimates the statistics of a table that has grown to `rows` rows, by scaling its earlier statistics `before`.
    fn extrapolate(before: Option<&Self>, rows: u64) -> Option<Self> {
        let Some(before) = before else {
            return Some(Self::new(
                Summary { rows, automatic: true, ..Summary::default() },
                SortedRunBuilder::default().sort().ok()?,
                Arc::default(),
            ));
        };

        let mut summary = Summary { rows, ..before.summary.clone() };
        let factor = rows as f64 / before.summary.rows.max(1) as f64;
        summary.bytes = (summary.bytes as f64 * factor) as u64;
        // As in PostgreSQL, a column's number of distinct values is assumed to grow with the table if that number
        // exceeds a tenth of the row count.
        for column in summary.columns.values_mut().filter(|column| column.distinct * 10.0 > before.summary.rows as f64)
        {
            column.distinct *= factor;
        }

        Some(Self::new(summary, SortedRun::parse(before.sample.bytes().clone()).ok()?, Arc::clone(&before.objects)))
    }
}

/// The statistics of a statement's tables, by storage id.
pub type StatementStatistics = BTreeMap<u64, Arc<TableStatistics>>;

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

struct Cache {
    /// The cached statistics, by the table's storage id.
    entries: LruCache<u64, CacheEntry>,
    bytes: usize,
}

/// One SQL node's cache of table statistics. It also runs that node's automatic ANALYZE.
pub struct Statistics {
    client: Client,
    clock: Arc<dyn Clock>,
    /// The low-priority tokio runtime on which automatic ANALYZE runs.
    background_runtime: Option<Handle>,
    cache: Mutex<Cache>,
    counters: Arc<NodeCounters>,
    /// The tables for which the planner found no statistics.
    tables_without_stats: Mutex<BTreeSet<RelationId>>,
    analyze_requested: Notify,
}

/// Returns the stored statistics of a table, without those of its statistics objects; `None` if it was never analysed.
pub async fn read(client: &Client, storage_id: u64) -> SqlResult<Option<TableStatistics>> {
    let values = client
        .begin()
        .await?
        .get_many(&[statistics_key(SUMMARIES, storage_id), statistics_key(SAMPLES, storage_id)])
        .await?;
    let [Some(summary), Some(sample)] = &values[..] else { return Ok(None) };
    let sample = SortedRun::parse(sample.clone()).map_err(store::corrupt)?;
    Ok(Some(TableStatistics::new(record::record_of(summary)?, sample, Arc::default())))
}

/// Reads and decodes the record under each of `keys`, if there is one.
async fn read_records<T: prost::Message + Default>(client: &Client, keys: &[Bytes]) -> SqlResult<Vec<Option<T>>> {
    if keys.is_empty() {
        return Ok(Vec::new());
    }
    let values = client.begin().await?.get_many(keys).await?;
    values.iter().map(|value| value.as_deref().map(record::record_of).transpose()).collect()
}

/// Returns the stored data of each of a database's statistics objects with these oids, if it has any.
pub async fn read_objects(client: &Client, database: u32, ids: &[u32]) -> SqlResult<Vec<Option<ObjectRecord>>> {
    let key = |oid: &u32| statistics_key(OBJECT_STATISTICS, RelationId { database, oid: *oid }.into());
    read_records(client, &Vec::from_iter(ids.iter().map(key))).await
}

async fn cached_objects(client: &Client, database: u32, ids: &[u32]) -> SqlResult<Arc<[CachedObject]>> {
    let records = read_objects(client, database, ids).await?;
    Ok(ids.iter().zip(records).filter_map(|(id, record)| Some(CachedObject::new(*id, record?))).collect())
}

/// Returns the row counts, sizes and column estimates of the analysed tables among these, by storage id.
pub async fn summaries(client: &Client, storage_ids: &[u64]) -> SqlResult<BTreeMap<u64, Summary>> {
    let keys = Vec::from_iter(storage_ids.iter().map(|id| statistics_key(SUMMARIES, *id)));
    let records = read_records(client, &keys).await?;
    Ok(storage_ids.iter().zip(records).filter_map(|(id, summary)| Some((*id, summary?))).collect())
}

/// Returns the positions of the columns that ANALYZE asks the stores to preload into their columnar cache: those with
/// short values. Empty for a small table.
fn narrow_columns(table: &Table, summary: &Summary) -> Vec<usize> {
    let is_narrow = |(_, column): &(usize, &ColumnDescriptor)| {
        summary.rows >= BLOCKS_FROM_ROWS
            && summary.columns.get(&column.id).is_some_and(|column_summary| column_summary.width <= NARROW_BYTES)
    };
    table.visible().filter(is_narrow).map(|(at, _)| at).collect()
}

/// Describes the expressions of a table's indexes from the rows that `sampler` has drawn. Unless the analysis is
/// automatic, it fails if an expression does.
fn compute_index_stats(
    table: &Table,
    sampler: &Sampler,
    options: &AnalyzeOptions,
    evaluator: SharedEvaluator<'_>,
) -> SqlResult<Vec<ColumnRecord>> {
    let indexes = IndexAnalysis::of_table(table, options.columns.is_empty().then_some(options.target));
    let mut records = Vec::new();
    if !indexes.is_empty()
        && let Some(sample) = RowSample::new(sampler, table, std::slice::from_ref(table))?
    {
        for index in &indexes {
            match index.run(table, &sample, &evaluator) {
                Err(error) if options.automatic => tracing::debug!(%error, "an index was not analysed"),
                result => records.extend(result?),
            }
        }
    }
    Ok(records)
}

/// Reads the next rows of a scan. If `job` is given, the read is accounted to that background job, whose progress
/// advances by the result of `units`.
async fn next_page(
    scan: &mut kv::Scan,
    job: Option<&Job>,
    units: fn(&kv::Page) -> u64,
) -> Result<Option<kv::Page>, kv::Error> {
    let Some(job) = job else { return scan.next_page().await };
    let page = job.batch(scan.next_page()).await?;
    job.advance(page.as_ref().map_or(0, units));
    Ok(page)
}

/// Lets other tasks run, also without tokio's runtime.
async fn yield_once() {
    let mut has_yielded = false;
    let poll = std::future::poll_fn(|task| {
        if std::mem::replace(&mut has_yielded, true) {
            return std::task::Poll::Ready(());
        }
        task.waker().wake_by_ref();
        std::task::Poll::Pending
    });
    poll.await;
}

impl Statistics {
    /// Creates an empty cache. Automatic analyses run on the runtime `background`. If that is `None`, they run in the
    /// task of [`Statistics::keep_fresh`].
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

    fn cache_statistics(&self, database: u32, table: &Table, stored: Option<TableStatistics>) {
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

    /// Runs ANALYZE: reads all rows of a table, and stores its statistics. Returns warnings about statistics
    /// objects that could not be computed.
    /// `evaluator` computes the expressions of the table's indexes, which are left out if it is `None`.
    pub async fn analyze(
        &self,
        table: &Table,
        options: &AnalyzeOptions,
        evaluator: Option<SharedEvaluator<'_>>,
    ) -> SqlResult<Vec<SqlError>> {
        self.analyze_in_job(table, options, evaluator, None).await
    }

    /// Like [`Statistics::analyze`]. `job` is the background job of an automatic analysis.
    async fn analyze_in_job(
        &self,
        table: &Table,
        options: &AnalyzeOptions,
        evaluator: Option<SharedEvaluator<'_>>,
        job: Option<Job>,
    ) -> SqlResult<Vec<SqlError>> {
        let sampled = self.sample_and_store(table, options, evaluator, job.as_ref()).await;
        let sampled = if let Some(job) = job { job.end(sampled) } else { sampled };
        let (narrow, warnings) = sampled?;

        let counter = if options.automatic { Counter::AutomaticAnalyses } else { Counter::Analyses };
        self.counters.of(options.catalog.database_id()).add(counter, table.id, 1);
        if narrow.is_empty() {
            return Ok(warnings);
        }

        let job = options.automatic.then(|| self.client.jobs().start(JobKind::ColumnBlocks, table.rows().start, 0));
        let built = self.build_columnar_cache(table, &narrow, job.as_ref()).await;
        let built = if let Some(job) = job { job.end(built) } else { built };
        if let Err(error) = built {
            tracing::debug!(table = table.name, %error, "column blocks were not built ahead");
        }
        Ok(warnings)
    }

    /// Describes the columns of a table together with its descendants, from their stored samples.
    pub async fn analyze_hierarchy(&self, table: &Table, options: &AnalyzeOptions) -> SqlResult<()> {
        let members = options.catalog.visible_descendants(table.id);
        if members.len() <= 1 {
            return Ok(());
        }

        let mut summaries = Vec::new();
        for member in members.into_iter().filter(|member| options.catalog.constraints_of(member).is_none()) {
            let stored = read(&self.client, member.storage_id).await?;
            summaries.extend(stored.map(|stored| (member, stored)));
        }

        let members =
            Vec::from_iter(summaries.iter().map(|(member, stored)| (*member, &stored.summary, &stored.sample)));
        let Some(sample) = RowSample::of_stored(table, &members)? else { return Ok(()) };
        let columns = column::compute_column_stats(table, &sample, None, &options.columns, options.target)?;

        let txn = self.client.begin().await?;
        column::write_records(&txn, table, columns).await?;
        column::commit(&txn).await
    }

    /// Counts the committed rows of a table for VACUUM, and stores the result in its summary. Does nothing for a table
    /// that was never analysed. An analysis that ends meanwhile takes precedence.
    pub async fn refresh_size(&self, table: &Table) -> SqlResult<()> {
        let txn = self.client.begin().await?;
        let key = statistics_key(SUMMARIES, table.storage_id);
        let Some(stored) = txn.get(&key).await? else { return Ok(()) };
        let mut summary: Summary = record::record_of(&stored)?;

        let mut rows = 0;
        let mut bytes = 0;
        let mut scan = txn.scan(ScanOptions { range: table.rows(), page_bytes: PAGE_BYTES, ..Default::default() });
        while let Some(page) = scan.next_page().await? {
            for (row_key, value) in page.rows {
                rows += 1;
                bytes += (row_key.len() + value.len()) as u64;
            }
        }

        summary.vacuum_rows = Some(rows);
        summary.vacuum_bytes = Some(bytes);
        txn.put(key, record::versioned(&summary))?;
        column::commit(&txn).await
    }

    /// Stores the statistics of `new`, the result of a rewrite, from a sample of its rows. `before` are those of the
    /// original table. That counts as no analysis.
    pub async fn follow_rewrite(&self, before: TableStatistics, new: &Table, sampler: Sampler) -> SqlResult<()> {
        let (Summary { rows, bytes, columns, .. }, sample) = sampler.finish(new)?;
        let summary = Summary { rows, bytes, columns, vacuum_rows: None, vacuum_bytes: None, ..before.summary };
        let txn = self.client.begin().await?;
        txn.put(statistics_key(SUMMARIES, new.storage_id), record::versioned(&summary))?;
        txn.put(statistics_key(SAMPLES, new.storage_id), sample.bytes().clone())?;
        column::commit(&txn).await
    }

    /// Draws one sample from the newest committed rows of all `tables`, with the writes of the analysing transaction.
    /// They are `analysed_table` or its descendants.
    async fn sample_tables(
        &self,
        analysed_table: &Table,
        tables: &[Table],
        options: &AnalyzeOptions,
        job: Option<&Job>,
    ) -> SqlResult<Sampler> {
        let reader =
            match options.txn.as_ref().filter(|txn| tables.iter().any(|table| txn.may_have_written(&table.rows()))) {
                Some(txn) => txn.at_fresh_snapshot(),
                None => self.client.begin().await?,
            };

        let mut sampler = Sampler::default();
        for table in tables {
            let options = ScanOptions { range: table.rows(), page_bytes: PAGE_BYTES, ..Default::default() };
            let mut scan = reader.scan(ScanOptions { on_demand: job.is_some(), ..options });
            while let Some(page) = next_page(&mut scan, job, |page| page.row_count).await? {
                for (key, value) in &page.rows {
                    sampler.consider_row(key, value);
                }
                yield_once().await;
            }
        }

        long_values::fetch_expression_inputs(&mut sampler, &reader, analysed_table, tables, options).await?;
        Ok(sampler)
    }

    /// Computes the statistics objects of a table, from whose own rows `sampler` has drawn.
    async fn analyze_objects(
        &self,
        table: &Table,
        sampler: &Sampler,
        options: &AnalyzeOptions,
        job: Option<&Job>,
    ) -> SqlResult<ExtendedStatsAnalysis> {
        if options.catalog.constraints_of(table).is_some() {
            return Ok(ExtendedStatsAnalysis::of_constrained_table(table, options));
        }

        let mut family = Vec::from_iter(options.catalog.visible_descendants(table.id).into_iter().cloned());
        family.retain(|member| options.catalog.constraints_of(member).is_none());
        let inherited = if family.len() > 1 {
            RowSample::new(&self.sample_tables(table, &family, options, job).await?, table, &family)?
        } else {
            None
        };
        let own_sample = RowSample::new(sampler, table, std::slice::from_ref(table))?;
        ExtendedStatsAnalysis::new(table, options, [own_sample, inherited])
    }

    /// Samples a table and stores its statistics. Returns the columns for which to prebuild the columnar cache, and the
    /// warnings.
    async fn sample_and_store(
        &self,
        table: &Table,
        options: &AnalyzeOptions,
        evaluator: Option<SharedEvaluator<'_>>,
        job: Option<&Job>,
    ) -> SqlResult<(Vec<usize>, Vec<SqlError>)> {
        let database = options.catalog.database_id();
        // The counter is cleared before the scan, so that changes made during the scan count towards the next analysis.
        self.counters.of(database).clear(Counter::Unanalysed, table.id);
        let sampler = self.sample_tables(table, std::slice::from_ref(table), options, job).await?;
        let mut columns = match evaluator {
            Some(evaluator) => compute_index_stats(table, &sampler, options, evaluator)?,
            None => Vec::new(),
        };

        let objects = Vec::from_iter(objects_of(&options.catalog, table.id).map(|object| object.id));
        let ExtendedStatsAnalysis { records, warnings } = if objects.is_empty() {
            ExtendedStatsAnalysis::default()
        } else {
            self.analyze_objects(table, &sampler, options, job).await?
        };

        let (summary, sample) = sampler.finish(table)?;
        let analysed_us = self.client.pd().cluster_time_us(self.clock.wall_us());
        let target = Some(options.target);
        let summary = Summary { analysed_us, automatic: options.automatic, objects, target, ..summary };
        let narrow = narrow_columns(table, &summary);
        if let Some(stored) = RowSample::of_stored(table, &[(table, &summary, &sample)])? {
            columns.extend(column::compute_column_stats(
                table,
                &stored,
                Some(&summary),
                &options.columns,
                options.target,
            )?);
        }

        let txn = self.client.begin().await?;
        column::write_records(&txn, table, columns).await?;
        txn.put(statistics_key(SUMMARIES, table.storage_id), record::versioned(&summary))?;
        txn.put(statistics_key(SAMPLES, table.storage_id), sample.bytes().clone())?;
        for (id, data) in &records {
            txn.put(
                statistics_key(OBJECT_STATISTICS, options.catalog.relation_id(*id).into()),
                record::versioned(data),
            )?;
        }
        column::commit(&txn).await?;

        let objects = cached_objects(&self.client, database, &summary.objects).await?;
        self.cache_statistics(database, table, Some(TableStatistics::new(summary, sample, objects)));
        Ok((narrow, warnings))
    }

    async fn build_columnar_cache(&self, table: &Table, columns: &[usize], job: Option<&Job>) -> Result<(), kv::Error> {
        let reader = self.client.begin().await?;
        let pushdown = Some(ScanSpec::encode(table, columns));
        let options = ScanOptions { range: table.rows(), pushdown, keys_only: true, ..Default::default() };
        let mut scan = reader.scan(ScanOptions { on_demand: job.is_some(), ..options });
        while next_page(&mut scan, job, |_| 1).await?.is_some() {}
        Ok(())
    }

    /// Analyses changed tables, one at a time, in an endless loop.
    pub async fn keep_fresh(self: Arc<Self>, catalog: Arc<LeasedCatalog>) {
        loop {
            futures::future::select(self.clock.sleep(NAP), std::pin::pin!(self.analyze_requested.notified())).await;
            let missing = std::mem::take(&mut *self.tables_without_stats.lock());
            // A standby gets its statistics from its source.
            if catalog.is_standby() {
                continue;
            }

            let mut candidates = missing.clone();
            let uses = catalog.uses();
            for current in catalog.loaded_databases() {
                let database = current.database_id();
                let locked = uses.iter().map(|used| RelationId::from(used.table));
                let locked = locked.filter(|table| table.database == database).map(|table| table.oid).collect();
                let counters = self.counters.of(database);
                counters.prune(current, &locked);

                let changed = counters.oids_from(Counter::Unanalysed, LEAST_CHANGES);
                candidates.extend(changed.into_iter().map(|oid| RelationId { database, oid }));
            }

            for table in candidates {
                let changes = self.counters.of(table.database).get(Counter::Unanalysed, table.oid);
                let changes = if missing.contains(&table) { changes.max(LEAST_CHANGES) } else { changes };
                if let Err(error) = self.analyze_if_stale(table, changes, &catalog).await {
                    tracing::debug!(?table, %error, "a table was not analysed");
                }
            }
        }
    }

    async fn analyze_if_stale(
        self: &Arc<Self>,
        id: RelationId,
        changes: u64,
        catalog: &LeasedCatalog,
    ) -> SqlResult<()> {
        let Some(beyond) = changes.checked_sub(LEAST_CHANGES) else { return Ok(()) };
        let Some(home) = catalog.loaded(id.database) else { return Ok(()) };
        let Some(table) = home.by_id(id.oid).cloned() else { return Ok(()) };
        let rows = self.of_table(id.database, &table).await?.map_or(0, |statistics| statistics.summary.rows);
        if beyond < rows / 10 {
            return Ok(());
        }

        // After a bulk load, even a recent analysis by another node is outdated.
        let interval = if changes >= (rows / 2).max(URGENT_ROWS) { Duration::ZERO } else { NAP };
        let job = self.client.start_exclusive_job(JobKind::Statistics, table.rows().start, interval).await;
        let Some(job) = job else { return Ok(()) };

        let statistics = Arc::clone(self);
        let database = id.database;
        let options = AnalyzeOptions::for_auto_analyze(home);
        let evaluator = AutomaticEvaluator::new(Arc::clone(&self.clock), options.format_as_owner(&table));
        let analysis = async move {
            statistics.analyze_in_job(&table, &options, Some(&evaluator), Some(job)).await?;
            statistics.analyze_hierarchy(&table, &options).await?;
            crate::counters::clear_modified_rows(&statistics.client, id).await
        };
        let analysis = user_types::in_session(database, analysis);

        let Some(background) = &self.background_runtime else { return analysis.await };
        // Dropping the `result` handle cancels the analysis.
        let (analysis, result) = analysis.remote_handle();
        background.spawn(analysis);
        result.await
    }
}
