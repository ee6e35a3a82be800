//! `RegionScan`, the DataFusion operator that reads a table's rows from the stores.

use std::{fmt, sync::Arc};

use arrow::{
    array::{Int64Array, RecordBatch, RecordBatchOptions},
    compute::SortOptions,
    datatypes::{DataType, Field, Schema, SchemaRef},
};
use bytes::Bytes;
use catalog::{Table, TableDescriptor, error::SqlError, oids};
use datafusion::{
    common::{DataFusionError, Result},
    execution::{SendableRecordBatchStream, TaskContext},
    physical_expr::{EquivalenceProperties, PhysicalSortExpr, expressions::Column},
    physical_plan::{
        DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties,
        coop::cooperative,
        execution_plan::{Boundedness, EmissionType, SchedulingType},
        metrics::{ExecutionPlanMetricsSet, MetricBuilder, MetricsSet},
        stream::RecordBatchStreamAdapter,
    },
};
use futures::{Stream, StreamExt, TryStreamExt, stream};
use kv::{ScanChunk, ScanOptions};
use prost::Message;
use proto::{KeyRange, StoreId};
use table::{
    codec::row::StoredValue,
    counters::Counter,
    read::{
        long_values::{Detoaster, column_flags},
        rows::RowShape,
        scan_spec::ScanSpec,
    },
    reader::Reader,
};

use super::{
    bounds::CompiledBounds,
    page::Page,
    predicate::Predicate,
    store::{chunk_of, page_of},
};
use crate::{failure::external, operator::operator_methods, query_lease::QueryLease, state::BATCH_ROWS};

/// The number of keys fetched per request. Each request yields one batch.
const POINTS_PER_BATCH: usize = 256;
/// The name of the metric that counts the rows that a scan has read.
pub const ROWS_READ: &str = "rows_read";
/// The label of [`ROWS_READ`] that has the oid of a table that is read in full.
pub const TABLE_LABEL: &str = "table";

/// What a scan reads and returns, on whichever node.
pub struct ScanShape {
    /// The encoded [`ScanSpec`] of the columns to read.
    pub spec: Bytes,
    /// The columns to read, with the plan's names.
    pub schema: SchemaRef,
    /// The number of leading columns that the scan returns. Only `predicate` needs the others.
    pub width: usize,
    /// The test that the returned rows pass.
    pub predicate: Predicate,
    /// The positions of the columns by which each partition's rows are sorted.
    pub order: Vec<usize>,
    /// The number of rows after which a partition may stop.
    pub limit: Option<usize>,
    /// The table's oid if the scan reads all of it, which `pg_stat_all_tables` counts.
    pub counted_table: Option<u32>,
}

/// The parts of a scan that only the gateway has.
pub struct ScanOrigin {
    /// The scanned table.
    pub table: Table,
    /// A copy of `table` whose columns have their names in the plan.
    pub renamed_table: Table,
    /// The table's name in the statement.
    pub alias: String,
    /// The bounds on the primary key.
    pub bounds: CompiledBounds,
    /// The keys to read, if the bounds fix the whole primary key.
    pub points: Option<Vec<Bytes>>,
    /// The estimated number of rows within the bounds.
    pub rows_read: f64,
    /// The statement's reader, which counts the scan for the cumulative statistics.
    pub reader: Arc<Reader>,
}

impl ScanOrigin {
    /// Returns the table's own name for the column that has `name` in the plan.
    pub fn column_name(&self, name: &str) -> String {
        self.renamed_table.position(name).map_or(name, |at| &self.table.columns[at].name).to_owned()
    }
}

/// A key range of a scan.
#[derive(Clone, Debug)]
pub struct KeyPart {
    /// The keys to read.
    pub range: KeyRange,
    /// The part's position in the whole scan.
    pub number: i64,
    /// The store whose node should read the part; `None` unless the scan is distributed.
    pub store: Option<StoreId>,
}

impl KeyPart {
    /// Creates a part that the node of the plan reads itself.
    pub fn new(range: KeyRange, number: i64) -> Self {
        KeyPart { range, number, store: None }
    }
}

/// The DataFusion operator that reads a table's rows in some key ranges, or with some keys. Each partition reads
/// consecutive ranges, in key order.
#[derive(Clone)]
pub struct RegionScan {
    /// The columns and conditions.
    pub shape: Arc<ScanShape>,
    /// The transaction to read through.
    pub txn: kv::Txn,
    /// The key ranges, in key order.
    pub parts: Arc<[KeyPart]>,
    /// `None` on a worker.
    pub origin: Option<Arc<ScanOrigin>>,
    /// Whether the output has a last column with the number of each row's [`KeyPart`], and is sorted by that.
    pub numbers_parts: bool,
    /// The counters of the scan's requests to stores.
    pub round_trips: kv::RoundTrips,
    properties: Arc<PlanProperties>,
    metrics: ExecutionPlanMetricsSet,
}

fn properties(schema: Schema, order: &[usize], partitions: usize) -> Arc<PlanProperties> {
    let ascending = SortOptions { descending: false, nulls_first: false };
    let key = |at: &usize| PhysicalSortExpr::new(Arc::new(Column::new(schema.field(*at).name(), *at)), ascending);
    let orders = (!order.is_empty()).then(|| Vec::from_iter(order.iter().map(key)));
    let order = EquivalenceProperties::new_with_orderings(Arc::new(schema), orders);
    let partitions = Partitioning::UnknownPartitioning(partitions);
    let properties = PlanProperties::new(order, partitions, EmissionType::Incremental, Boundedness::Bounded);
    Arc::new(properties.with_scheduling_type(SchedulingType::Cooperative))
}

impl RegionScan {
    /// Creates a scan of `parts` with this many partitions. Fails if `shape` names a column that it does not have.
    pub fn new(
        shape: ScanShape,
        txn: kv::Txn,
        parts: Arc<[KeyPart]>,
        partitions: usize,
        origin: Option<ScanOrigin>,
    ) -> Result<Self> {
        let output = shape.schema.project(&Vec::from_iter(0..shape.width))?;
        output.project(&shape.order)?;

        Ok(RegionScan {
            properties: properties(output, &shape.order, partitions),
            shape: Arc::new(shape),
            txn,
            parts,
            origin: origin.map(Arc::new),
            numbers_parts: false,
            round_trips: Default::default(),
            metrics: Default::default(),
        })
    }

    /// Returns a scan of other key ranges, with metrics of its own.
    pub fn with_parts(&self, parts: Arc<[KeyPart]>) -> Self {
        RegionScan { parts, metrics: ExecutionPlanMetricsSet::new(), ..self.clone() }
    }

    /// Returns the scan with [`RegionScan::numbers_parts`] set.
    pub fn with_part_numbers(&self) -> Self {
        let mut fields = self.schema().fields().to_vec();
        fields.push(Arc::new(Field::new("part", DataType::Int64, false)));
        let properties = properties(Schema::new(fields), &[self.shape.width], self.partition_count());
        RegionScan { numbers_parts: true, properties, ..self.clone() }
    }

    /// Returns the number of partitions.
    pub fn partition_count(&self) -> usize {
        self.properties.partitioning.partition_count()
    }

    /// Returns the keys of a scan that consists of point lookups.
    pub fn points(&self) -> Option<&[Bytes]> {
        self.origin.as_ref()?.points.as_deref()
    }

    /// Returns the key ranges of one partition. Adjacent ranges are merged, unless the transaction has written to one.
    fn partition_parts(&self, partition: usize) -> Vec<KeyPart> {
        let border = |partition: usize| self.parts.len() * partition / self.partition_count();
        let is_unwritten = |part: &KeyPart| !self.txn.has_writes_in(&part.range);
        let touch = |a: &KeyPart, b: &KeyPart| a.range.end == b.range.start && is_unwritten(a) == is_unwritten(b);
        let merge = |parts: &[KeyPart]| {
            let range = KeyRange::new(parts[0].range.start.clone(), parts[parts.len() - 1].range.end.clone());
            KeyPart::new(range, parts[0].number)
        };
        self.parts[border(partition)..border(partition + 1)].chunk_by(touch).map(merge).collect()
    }

    /// Counts the start of the scan in the cumulative statistics.
    pub fn count_start(&self) {
        if let Some(origin) = &self.origin {
            let oid = self.shape.counted_table.unwrap_or_else(|| oids::primary_index(&origin.table));
            origin.reader.count(Counter::Scans, oid, 1);
        }
    }
}

impl fmt::Debug for RegionScan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.fmt_as(DisplayFormatType::Default, f)
    }
}

impl DisplayAs for RegionScan {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter) -> fmt::Result {
        write!(f, "RegionScan")?;
        self.origin.iter().try_for_each(|origin| write!(f, ": {}", origin.table.shown_name()))
    }
}

impl ExecutionPlan for RegionScan {
    operator_methods!("RegionScan");

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn with_new_children(self: Arc<Self>, _children: Vec<Arc<dyn ExecutionPlan>>) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(self)
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }

    fn execute(&self, partition: usize, task: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let metric = || MetricBuilder::new(&self.metrics);
        let table = self.shape.counted_table;
        let labelled = table.iter().fold(metric(), |metric, oid| metric.with_new_label(TABLE_LABEL, oid.to_string()));
        let rows_read = labelled.counter(ROWS_READ, partition);
        let rows = metric().output_rows(partition);

        let reader = Arc::new(PartitionReader::new(self)?);
        let pages = match self.points() {
            Some(keys) => Arc::clone(&reader).read_points(keys).boxed(),
            None => {
                let reader = Arc::clone(&reader);
                stream::iter(self.partition_parts(partition))
                    .flat_map(move |part| Arc::clone(&reader).read_part(part))
                    .boxed()
            }
        };

        let check = QueryLease::checker(&task);
        let batches = pages.map(move |page| {
            check()?;
            let (chunk, row_count, number) = page?;
            rows_read.add(row_count);
            // At once, because this stream may be dropped after its statement has ended.
            if let Some(origin) = &reader.scan.origin {
                count_rows(&origin.reader, table, row_count as u64);
            }
            Arc::clone(&reader).batches(&chunk, number).map(stream::iter)
        });

        // Yield after pages, not batches: a selective scan may read for long without returning a row.
        let batches = batches.then(async |batches| {
            tokio::task::consume_budget().await;
            batches
        });
        let batches = batches.try_flatten().inspect_ok(move |batch| rows.add(batch.num_rows())).boxed();
        Ok(Box::pin(cooperative(RecordBatchStreamAdapter::new(self.schema(), batches))))
    }
}

/// Counts `rows` as read by the session of `reader`, and by a full scan of `counted_table`.
pub(crate) fn count_rows(reader: &Reader, counted_table: Option<u32>, rows: u64) {
    match counted_table.and_then(|oid| reader.scan_counter(oid)) {
        Some(mut counter) => counter.rows = rows,
        None => reader.counters().count_rows_read(rows),
    }
}

/// A [`Page`], the number of its rows, and the number of its [`KeyPart`].
type NumberedPage = (ScanChunk, usize, i64);

/// Reads the pages of one partition of a scan.
struct PartitionReader {
    scan: RegionScan,
    txn: kv::Txn,
    table: TableDescriptor,
    /// For each column of `table`, whether the scan reads it.
    wanted_columns: Vec<bool>,
    row_shape: Arc<RowShape>,
    intervals: Vec<proto::wire::Interval>,
}

/// Returns the table that an encoded [`ScanSpec`] describes, and the positions of the columns to read.
pub fn decode_spec(spec: &Bytes) -> Result<(TableDescriptor, Vec<usize>)> {
    let spec = ScanSpec::decode(spec.clone()).map_err(|error| DataFusionError::External(error.into()))?;
    spec.into_table().map_err(DataFusionError::Internal)
}

impl PartitionReader {
    fn new(scan: &RegionScan) -> Result<Self> {
        let (table, positions) = decode_spec(&scan.shape.spec)?;
        let column_ids = Vec::from_iter(positions.iter().map(|at| table.columns[*at].id));
        let wanted_columns = column_flags(&table, positions.iter().copied());
        let row_shape = Arc::new(RowShape::new(&table, positions));

        let txn = scan.txn.counting(&scan.round_trips);
        let intervals = scan.shape.predicate.intervals(&column_ids);
        Ok(PartitionReader { scan: scan.clone(), txn, table, wanted_columns, row_shape, intervals })
    }

    fn detoaster(&self) -> Detoaster<'_> {
        Detoaster { txn: &self.txn, table: &self.table, wanted_columns: Some(&self.wanted_columns) }
    }

    fn page_of_rows<'a>(
        &self,
        rows: impl Iterator<Item = (&'a Bytes, &'a Bytes)>,
        number: i64,
    ) -> Result<NumberedPage> {
        let mut builder = self.row_shape.builder();
        for (key, value) in rows {
            builder.push(key, StoredValue::Shared(value)).map_err(external)?;
        }
        let row_count = builder.len();
        Ok((chunk_of(Page::from(builder.finish().map_err(external)?)), row_count, number))
    }

    fn read_points(self: Arc<Self>, keys: &[Bytes]) -> impl Stream<Item = Result<NumberedPage>> + Send + use<> {
        let key_batches = Vec::from_iter(keys.chunks(POINTS_PER_BATCH).map(<[Bytes]>::to_vec)).into_iter();
        let start = (key_batches, Vec::<(Bytes, Bytes)>::new(), self);
        stream::try_unfold(start, |(mut key_batches, mut pending_rows, reader)| async move {
            if pending_rows.is_empty() {
                let Some(keys) = key_batches.next() else { return Ok(None) };
                let values = reader.txn.get_many(&keys).await.map_err(|error| external(SqlError::from(error)))?;
                pending_rows.extend(keys.into_iter().zip(values).filter_map(|(key, value)| Some((key, value?))));
            }

            let rows = reader.detoaster().batch(&mut pending_rows).await.map_err(external)?;
            let page = reader.page_of_rows(rows.iter().map(|(key, value)| (key, value)), 0)?;
            Ok(Some((page, (key_batches, pending_rows, reader))))
        })
    }

    /// Scans one key range, one page at a time. `kv` prefetches the next page while the current one is processed.
    fn read_part(
        self: Arc<Self>,
        KeyPart { range, number, .. }: KeyPart,
    ) -> impl Stream<Item = Result<NumberedPage>> + Send {
        let scan = self.txn.scan(ScanOptions {
            pushdown: (!self.txn.has_writes_in(&range)).then(|| self.scan.shape.spec.clone()),
            range,
            limit: self.scan.shape.limit.unwrap_or(0) as u64,
            wanted: self.intervals.clone(),
            ..Default::default()
        });

        stream::try_unfold((scan, Vec::new(), self), move |(mut scan, mut pending_rows, reader)| async move {
            let page = match reader.detoaster().next_page(&mut scan, &mut pending_rows).await.map_err(external)? {
                None => return Ok(None),
                Some(kv::Page { chunk: Some(chunk), row_count, .. }) => (chunk, row_count as usize, number),
                Some(page) => reader.page_of_rows(page.rows.iter().map(|(key, value)| (key, value)), number)?,
            };
            Ok(Some((page, (scan, pending_rows, reader))))
        })
    }

    /// Returns the rows of a page that pass the scan's predicate. Each batch is decoded when it is asked for, so that it
    /// is still in the CPU's cache when the next operator reads it.
    fn batches(
        self: Arc<Self>,
        chunk: &ScanChunk,
        number: i64,
    ) -> Result<impl Iterator<Item = Result<RecordBatch>> + use<>> {
        let page = page_of(chunk).map_err(|error| external(SqlError::internal(error)))?;
        let shape = &self.scan.shape;
        let (columns, rows) = page.select(shape.width, |columns, rows| shape.predicate.apply(columns, rows))?;

        Ok((0..rows.len()).step_by(BATCH_ROWS).map(move |start| {
            let rows = rows.slice(start..rows.len().min(start + BATCH_ROWS));
            let mut arrays = columns.decode(self.scan.shape.width, &rows)?;
            if self.scan.numbers_parts {
                arrays.push(Arc::new(Int64Array::from_value(number, rows.len())));
            }
            let options = RecordBatchOptions::new().with_row_count(Some(rows.len()));
            Ok(RecordBatch::try_new_with_options(self.scan.schema(), arrays, &options)?)
        }))
    }
}
