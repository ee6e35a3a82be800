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
//! Each automatic analysis is a durable job (`gateway::jobs`). A gateway that does not get it keeps its own count of
//! changes, and tries again at its next check.

mod analysis;
mod automatic;
mod cache;
mod collection;
pub mod column;
pub mod distribution;
pub mod elements;
mod long_values;
pub mod multivariate;
pub mod object;
pub mod partitioned;
mod preload;
mod sample;
mod sample_column;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use arrow::array::ArrayRef;
use bytes::Bytes;
use catalog::{
    CatalogSnapshot, ColumnDescriptor, RelationId, Table,
    descriptor::record,
    error::SqlResult,
    store::{self, OBJECT_STATISTICS, SAMPLES, SUMMARIES, statistics_key},
    types::{ColumnType, Datum, values},
};
use kv::{Client, Clock, SortedRun, SortedRunBuilder};
use parking_lot::Mutex;
use pg::Value;
use tokio::{runtime::Handle, sync::Notify};

use self::{
    cache::Cache,
    object::{CachedObject, ObjectRecord, ObjectStatistics},
};
use crate::{
    codec::{TableCodec, row::StoredValue},
    counters::NodeCounters,
};

pub use self::{
    analysis::AnalyzeOptions,
    automatic::{StaleTable, is_analysed_automatically},
    preload::{BLOCKS_FROM_ROWS, NARROW_BYTES},
    sample::{ColumnSummary, Sampler, Summary},
    sample_column::SampleColumn,
};

/// A table with fewer rows than this counts as small, and any plan for it is fast. The planner normally ignores
/// automatically collected statistics of a small table, so that its plans and its row order stay stable.
pub const LEAST_ROWS: u64 = 1000;
/// A table that has at least doubled, and has grown by this many rows, is analysed as soon as a plan needs it.
const URGENT_ROWS: u64 = 10_000;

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

/// Returns the row counts, sizes and column estimates of the analysed tables among these, by storage id.
pub async fn summaries(client: &Client, storage_ids: &[u64]) -> SqlResult<BTreeMap<u64, Summary>> {
    let keys = Vec::from_iter(storage_ids.iter().map(|id| statistics_key(SUMMARIES, *id)));
    let records = read_records(client, &keys).await?;
    Ok(storage_ids.iter().zip(records).filter_map(|(id, summary)| Some((*id, summary?))).collect())
}
