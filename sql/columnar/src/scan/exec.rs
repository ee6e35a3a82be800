//! `RegionScan`, the DataFusion operator that reads a table's rows from the stores.

use std::{fmt, sync::Arc};

use arrow::{
    array::{RecordBatch, RecordBatchOptions},
    compute::SortOptions,
    datatypes::SchemaRef,
};
use bytes::Bytes;
use catalog::{Table, error::SqlError, oids, types::PgType};
use datafusion::{
    common::{Result, tree_node::TreeNodeRecursion},
    execution::{SendableRecordBatchStream, TaskContext},
    physical_expr::{EquivalenceProperties, PhysicalExpr, PhysicalSortExpr, expressions::Column},
    physical_plan::{
        DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties, ReplaceChildrenOptions,
        coop::cooperative,
        execution_plan::{Boundedness, EmissionType, SchedulingType},
        metrics::{ExecutionPlanMetricsSet, MetricBuilder, MetricsSet},
        stream::RecordBatchStreamAdapter,
    },
};
use futures::{Stream, StreamExt, TryStreamExt, stream};
use kv::ScanOptions;
use proto::KeyRange;
use table::{
    codec::row::StoredValue,
    counters::Counter,
    read::{bounds::Spans, rows::RowShape, scan_spec::ScanSpec},
    reader::Reader,
    statistics::TableStatistics,
};
use tokio::sync::OnceCell;

use super::{
    RegionTable,
    bounds::{CompiledBounds, fmt_bounds},
    fragment::{self, Fragment, aggregated},
    intervals::Conditions,
};
use crate::{failure::external, state::TARGET_PARTITIONS};

/// The number of keys fetched per request. Each request yields one batch.
const POINTS_PER_BATCH: usize = 256;
/// Filters, sorts and aggregates are pushed down to the stores only for tables with at least this many rows. A smaller
/// table fits in one response, so pushdown would not repay its planning time.
const FRAGMENT_FROM_ROWS: u64 = 4000;

/// Information that makes a scan faster but never changes the query's result.
#[derive(Clone)]
pub struct Hints {
    /// The scan's conditions in the form that stores test against min/max statistics, to skip cached blocks of rows.
    pub conditions: Conditions,
    /// The table's statistics, used to split the scan into equal parts and to estimate group counts. Without them the
    /// scan is split only at region boundaries.
    pub statistics: Option<Arc<TableStatistics>>,
}

/// The DataFusion operator that reads a table's rows within primary key bounds ([`CompiledBounds`]). Each DataFusion
/// partition reads a contiguous part of the keys.
#[derive(Clone)]
pub struct RegionScan {
    table: Table,
    columns: Vec<usize>,
    bounds: CompiledBounds,
    hints: Hints,
    limit: Option<usize>,
    spec: Bytes,
    fragment: Option<Arc<Fragment>>,
    shape: Arc<RowShape>,
    /// The keys or key ranges to read. They are computed once and shared, so that all partitions divide up the same
    /// list even if a region splits meanwhile.
    spans: Arc<OnceCell<Arc<Spans>>>,
    properties: Arc<PlanProperties>,
    metrics: ExecutionPlanMetricsSet,
    round_trips: kv::RoundTrips,
}

impl RegionScan {
    /// Creates a scan of `columns`, which are positions in the table's descriptor. It may stop after `limit` rows.
    pub fn new(
        source: &RegionTable,
        columns: Vec<usize>,
        bounds: CompiledBounds,
        hints: Hints,
        limit: Option<usize>,
    ) -> Self {
        let (table, shape) =
            (Arc::clone(&source.table), Arc::new(RowShape::new(&source.renamed_table, columns.clone())));
        let partitions = Partitioning::UnknownPartitioning(if bounds.is_points() { 1 } else { TARGET_PARTITIONS });
        let order = key_order(&table, &columns, shape.schema());
        let properties = PlanProperties::new(order, partitions, EmissionType::Incremental, Boundedness::Bounded);
        RegionScan {
            spec: ScanSpec::encode(&table, &columns),
            properties: Arc::new(properties.with_scheduling_type(SchedulingType::Cooperative)),
            fragment: None,
            bounds,
            hints,
            table,
            columns,
            limit,
            shape,
            spans: Arc::default(),
            metrics: ExecutionPlanMetricsSet::new(),
            round_trips: kv::RoundTrips::default(),
        }
    }

    /// Returns the scanned table.
    pub fn table(&self) -> &Table {
        &self.table
    }
    /// The bounds on the primary key.
    pub fn bounds(&self) -> &CompiledBounds {
        &self.bounds
    }
    /// The counters of the scan's requests to stores.
    pub fn trips(&self) -> &kv::RoundTrips {
        &self.round_trips
    }
    /// Returns whether the scan outputs partial aggregate states instead of rows.
    pub fn aggregates(&self) -> bool {
        self.fragment.as_ref().is_some_and(|fragment| fragment.aggregates())
    }

    /// Returns whether it is possible and worthwhile to push filters, sorts or aggregates down to the stores that this
    /// scan reads. It never is for point lookups.
    pub(super) fn accepts_pushdown(&self) -> bool {
        let is_points = self.properties.partitioning.partition_count() == 1;
        let is_small =
            self.hints.statistics.as_ref().is_some_and(|statistics| statistics.summary.rows < FRAGMENT_FROM_ROWS);
        !is_points && !is_small && self.limit.is_none() && self.fragment.is_none()
    }
    /// Returns a copy of the scan that has the stores run the pushed-down operators `fragment`. `properties` describe
    /// the new output.
    pub(super) fn with_fragment(&self, fragment: Fragment, properties: &PlanProperties) -> Self {
        let properties = Arc::new(properties.clone().with_scheduling_type(SchedulingType::Cooperative));
        RegionScan { fragment: Some(Arc::new(fragment)), properties, ..self.clone() }
    }
    /// Returns the number of distinct values of an output column, from the statistics.
    pub(super) fn distinct_count(&self, column: usize) -> Option<f64> {
        let id = self.table.columns[*self.columns.get(column)?].id;
        Some(self.hints.statistics.as_ref()?.summary.columns.get(&id)?.distinct.max(1.0))
    }
}

/// Tells DataFusion that the scan returns rows in primary key order, unless the table is hash-sharded.
///
/// The declared order ends before the first key column that Arrow sorts differently from storage: a float (because of
/// −0), a type stored in PostgreSQL's binary format, collated text, or `character` without a length.
fn key_order(table: &Table, columns: &[usize], schema: &SchemaRef) -> EquivalenceProperties {
    let mut order = Vec::new();
    for at in table.key.iter().filter(|_| table.hash_shards == 0) {
        let column_type = table.columns[*at].column_type;
        let is_apart = matches!(column_type.pg_type, PgType::Float4 | PgType::Float8)
            || column_type.is_opaque()
            || table.columns[*at].collator.is_some()
            || column_type == PgType::Bpchar.plain();
        let Some(position) = columns.iter().position(|column| column == at).filter(|_| !is_apart) else { break };
        let column: Arc<dyn PhysicalExpr> = Arc::new(Column::new(schema.field(position).name(), position));
        order.push(PhysicalSortExpr::new(column, SortOptions { descending: false, nulls_first: false }));
    }
    if order.is_empty() {
        return EquivalenceProperties::new(Arc::clone(schema));
    }
    EquivalenceProperties::new_with_orderings(Arc::clone(schema), [order])
}

impl fmt::Debug for RegionScan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RegionScan({})", self.table.shown_name())
    }
}

impl DisplayAs for RegionScan {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter) -> fmt::Result {
        let names = Vec::from_iter(self.shape.schema().fields().iter().map(|field| field.name().as_str()));
        write!(f, "RegionScan: {} [{}]", self.table.shown_name(), names.join(", "))?;
        fmt_bounds(&self.table, &self.bounds, f)?;
        match (self.limit, &self.fragment) {
            (Some(limit), _) => write!(f, " limit={limit}"),
            (_, Some(fragment)) => write!(f, "; on stores: {fragment}"),
            _ => Ok(()),
        }
    }
}

impl ExecutionPlan for RegionScan {
    fn name(&self) -> &str {
        "RegionScan"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        Vec::new()
    }

    fn replace_children(
        self: Arc<Self>,
        _children: Vec<Arc<dyn ExecutionPlan>>,
        _options: ReplaceChildrenOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(self)
    }

    fn with_new_children(self: Arc<Self>, _children: Vec<Arc<dyn ExecutionPlan>>) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(self)
    }

    fn apply_expressions(
        &self,
        f: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        let bounds = self.bounds.bounds();
        let sides = [&bounds.lower, &bounds.upper].into_iter().flatten().map(|bound| &bound.value);
        for expr in bounds.fixed.iter().flatten().chain(sides) {
            if f(expr)? == TreeNodeRecursion::Stop {
                return Ok(TreeNodeRecursion::Stop);
            }
        }
        Ok(TreeNodeRecursion::Continue)
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }

    fn execute(&self, partition: usize, task: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let reader = task.session_config().get_extension::<Reader>();
        let reader = reader.ok_or_else(|| external(SqlError::internal("a scan runs without a transaction")))?;
        let scanned = if self.bounds.is_all() { oids::of(self.table.id) } else { oids::primary_index(&self.table) };
        reader.count(Counter::Scans, scanned, usize::from(partition == 0));
        let mut scan_counter = if self.bounds.is_all() { reader.scan_counter(scanned) } else { None };
        let metric = || MetricBuilder::new(&self.metrics);
        let (rows, bytes) = (metric().output_rows(partition), metric().output_bytes(partition));
        let txn = reader.txn(self.table.storage_id).counting(&self.round_trips);
        let share = ScanPartition { scan: self.clone(), partition, txn };
        let batches = stream::once(share.batches()).try_flatten().map_ok(move |(batch, read)| {
            rows.add(read);
            if let Some(counter) = scan_counter.as_mut() {
                counter.rows += read as u64;
            }
            bytes.add(batch.get_array_memory_size());
            batch
        });
        let batches = match self.fragment.clone().filter(|fragment| fragment.aggregates()) {
            Some(fragment) => aggregated(fragment, batches.boxed(), self.schema()).boxed(),
            None => batches.boxed(),
        };
        Ok(Box::pin(cooperative(RecordBatchStreamAdapter::new(self.schema(), batches))))
    }
}

/// A batch, and the number of rows that were read for it. A store that runs pushed-down operators reads more rows than
/// it sends.
type ScannedBatch = (RecordBatch, usize);

fn to_scanned_batch(batch: RecordBatch) -> ScannedBatch {
    let rows = batch.num_rows();
    (batch, rows)
}

/// The reader for one DataFusion partition of a scan, which covers a contiguous share of the keys.
struct ScanPartition {
    scan: RegionScan,
    partition: usize,
    txn: kv::Txn,
}

impl ScanPartition {
    fn partition_count(&self) -> usize {
        self.scan.properties.partitioning.partition_count()
    }

    async fn batches(self) -> Result<stream::BoxStream<'static, Result<ScannedBatch>>> {
        let spans = self.spans().await?;
        Ok(match spans.as_ref() {
            Spans::Points(keys) => self.read_points(keys.clone()).map_ok(to_scanned_batch).boxed(),
            Spans::Ranges(ranges) => {
                let partition_ranges = ranges_for_partition(ranges, self.partition, self.partition_count());
                self.scan_ranges(partition_ranges).boxed()
            }
        })
    }

    /// Returns the keys or key ranges of the whole scan. For parallel reads, ranges are split at region boundaries, and
    /// at keys from the statistics that divide the table into equal parts.
    async fn spans(&self) -> Result<Arc<Spans>> {
        let spans = self
            .scan
            .spans
            .get_or_try_init(|| async {
                let spans = match self.scan.bounds.spans()? {
                    Spans::Ranges(ranges) if self.partition_count() > 1 => {
                        let ranges = cut_at_regions(self.txn.client(), ranges).await?;
                        // Split the key ranges into equal parts for parallel reads. Not with a LIMIT: the first range
                        // usually has enough rows.
                        let statistics = self.scan.hints.statistics.as_ref().filter(|_| self.scan.limit.is_none());
                        let borders = statistics.map_or(&[][..], |statistics| &statistics.borders);
                        Spans::Ranges(ranges.into_iter().flat_map(|range| range.cut_at(borders)).collect())
                    }
                    other => other,
                };
                Ok::<_, datafusion::common::DataFusionError>(Arc::new(spans))
            })
            .await?;
        Ok(Arc::clone(spans))
    }

    fn read_points(self, keys: Vec<Bytes>) -> impl Stream<Item = Result<RecordBatch>> + Send {
        let chunks: Vec<Vec<Bytes>> = keys.chunks(POINTS_PER_BATCH).map(<[Bytes]>::to_vec).collect();
        stream::iter(chunks).then(move |keys| {
            let (txn, shape) = (self.txn.clone(), Arc::clone(&self.scan.shape));
            async move {
                let values = txn.get_many(&keys).await.map_err(|error| external(SqlError::from(error)))?;
                let mut builder = shape.builder();
                for (key, value) in keys.iter().zip(values) {
                    if let Some(value) = value {
                        builder.push(key, StoredValue::Shared(&value)).map_err(external)?;
                    }
                }
                builder.finish().map_err(external)
            }
        })
    }

    fn scan_ranges(self, ranges: Vec<KeyRange>) -> impl Stream<Item = Result<ScannedBatch>> + Send {
        let share = Arc::new(self);
        stream::iter(ranges).flat_map(move |range| Arc::clone(&share).scan_range(range))
    }

    /// Scans one key range, one page of results at a time. `kv` prefetches the next page while the current one is
    /// processed.
    fn scan_range(self: Arc<Self>, range: KeyRange) -> impl Stream<Item = Result<ScannedBatch>> + Send {
        let txn = &self.txn;
        let plain = txn.has_writes_in(&range);
        let scan = txn.scan(ScanOptions {
            range,
            limit: self.scan.limit.unwrap_or(0) as u64,
            pushdown: (!plain).then(|| self.scan.spec.clone()),
            wanted: self.scan.hints.conditions.intervals(),
            fragment: self.scan.fragment.as_ref().map(|fragment| fragment.encoded.clone()).unwrap_or_default(),
            ..Default::default()
        });
        let shape = Arc::clone(&self.scan.shape);
        stream::try_unfold(scan, move |mut scan| {
            let shape = Arc::clone(&shape);
            async move {
                let page = scan.next_page().await.map_err(|error| external(SqlError::from(error)))?;
                let Some(page) = page else { return Ok(None) };
                let read = page.row_count as usize;
                Ok(Some(((batch_of(page, &shape).map_err(external)?, read), scan)))
            }
        })
    }
}

fn batch_of(page: kv::Page, shape: &Arc<RowShape>) -> Result<RecordBatch, SqlError> {
    if let Some(chunk) = page.chunk {
        let batch =
            chunk.downcast_ref::<RecordBatch>().ok_or_else(|| SqlError::internal("a scan's chunk is no batch"))?;
        if fragment::has_states(batch) {
            return Ok(batch.clone());
        }
        // The store uses the table's column names, so relabel the batch with the plan's names.
        let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
        return RecordBatch::try_new_with_options(Arc::clone(shape.schema()), batch.columns().to_vec(), &options)
            .map_err(|error| SqlError::internal(error.to_string()));
    }
    let mut builder = shape.builder();
    for (key, value) in &page.rows {
        builder.push(key, StoredValue::Shared(value))?;
    }
    builder.finish()
}

async fn cut_at_regions(client: &kv::Client, ranges: Vec<KeyRange>) -> Result<Vec<KeyRange>> {
    let mut pieces = Vec::with_capacity(ranges.len());
    for range in ranges {
        let regions = client.regions(&range).await.map_err(|error| external(SqlError::from(error)))?;
        pieces.extend(regions.into_iter().map(|route| route.part));
    }
    Ok(pieces)
}

/// Divides `ranges` into `partition_count` consecutive groups, and returns group number `at`, which one scan partition
/// reads. Adjacent ranges are merged, because ending a range inside a cached column block forces a copy of that block's
/// rows.
fn ranges_for_partition(ranges: &[KeyRange], at: usize, partition_count: usize) -> Vec<KeyRange> {
    let border = |at: usize| ranges.len() * at / partition_count;
    let touching = ranges[border(at)..border(at + 1)].chunk_by(|a, b| a.end == b.start);
    touching.map(|parts| KeyRange::new(parts[0].start.clone(), parts[parts.len() - 1].end.clone())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_share_all_ranges_in_order() {
        let range = |start: u8, end: u8| KeyRange::new(vec![start], vec![end]);
        let borders = [1, 2, 3, 4, 6, 8].map(|key| Bytes::from(vec![key]));
        let parts = Vec::from_iter([range(1, 5), range(7, 9)].into_iter().flat_map(|range| range.cut_at(&borders)));
        assert_eq!(parts.len(), 6);
        let shares = [0, 1].map(|at| ranges_for_partition(&parts, at, 2));
        assert_eq!(shares, [vec![range(1, 4)], vec![range(4, 5), range(7, 9)]]);
    }
}
