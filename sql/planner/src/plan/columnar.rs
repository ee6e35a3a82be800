//! The plan node that hands a read-only query block to the columnar engine, and the traits that the engine implements.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    fmt::{self, Debug},
    sync::Arc,
    time::Duration,
};

use arrow::array::RecordBatch;
use catalog::{Table, error::SqlResult, types::ColumnType};
use futures::future::BoxFuture;
use pg::{
    Value,
    eval::{ColumnId, Scalar},
    tree::Query,
};
use table::{reader::Reader, spill::SpillSpace, statistics::TableStatistics};

use super::Node;
use crate::plan::Properties;

/// The values of the settings `flaredb.columnar` and `flaredb.distribute`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum ColumnarMode {
    /// The choice depends on the estimated cost.
    #[default]
    Auto,
    /// Like `Auto`, for a caller that takes the result as Arrow batches. No value of the setting selects it.
    AutoForBatches,
    /// The columnar engine, or all nodes, run every query block that they can, regardless of cost.
    Force,
    /// The columnar engine, or other nodes, are never used.
    Off,
}

impl ColumnarMode {
    /// Parses a value of the setting, ignoring case; `None` if it is unknown.
    pub fn parse(name: &str) -> Option<Self> {
        let all = [("auto", ColumnarMode::Auto), ("force", ColumnarMode::Force), ("off", ColumnarMode::Off)];
        all.into_iter().find(|(candidate, _)| candidate.eq_ignore_ascii_case(name)).map(|(_, mode)| mode)
    }
}

/// Reads the rows of a query block from the columnar engine.
#[derive(Clone, Debug)]
pub struct ColumnarScan {
    /// The columnar engine's plan for the query block (one SELECT level).
    pub plan: Arc<dyn ColumnarPlan>,
    /// The expressions for the parameters of the columnar query, evaluated at each start. They contain no column
    /// references and no subqueries.
    pub arguments: Vec<Scalar>,
    /// The registers (value slots) that receive the query's output columns, one for each.
    pub columns: Vec<ColumnId>,
    /// The fallback: a row-at-a-time plan for the same query, with the same output columns. It runs if the columnar
    /// engine declines the query in [`ColumnarRun::start`].
    pub row_plan: Node,
    /// The most [`ColumnarCost::nested_loops`] with which the engine may run the query.
    pub max_nested_loops: usize,
}

/// The reason why the row executor runs a query block, for EXPLAIN.
#[derive(Clone, Debug)]
pub struct ColumnarRefusal {
    /// The aliases of the tables that the block scans.
    pub aliases: BTreeSet<String>,
    /// The feature that the columnar engine lacks, or the estimate that speaks against it.
    pub reason: Cow<'static, str>,
}

impl fmt::Display for ColumnarRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.reason, Vec::from_iter(self.aliases.iter().map(String::as_str)).join(", "))
    }
}

/// A query without writes, row locks, outer references and volatile functions.
#[derive(Clone, Debug)]
pub struct ColumnarBlock {
    /// The query, with its constants folded. Its parameter `$n` stands for the nth of [`ColumnarScan::arguments`].
    pub query: Query,
    /// The tables that the query reads, by OID.
    pub tables: BTreeMap<u32, ColumnarTable>,
    /// The relations, types and functions that the SQL analyser resolved for the statement.
    pub names: Arc<dyn pg::Catalog>,
}

/// A table of a [`ColumnarBlock`].
#[derive(Clone, Debug)]
pub struct ColumnarTable {
    /// The table's descriptor.
    pub table: Table,
    /// The table's statistics; `None` until it has been analysed.
    pub statistics: Option<Arc<TableStatistics>>,
    /// For a table with partitions or inheritance children: the OIDs of the tables that must be scanned.
    pub members: Vec<u32>,
}

/// An engine that runs query blocks over Arrow batches.
pub trait ColumnarEngine: Debug + Send + Sync {
    /// Returns a plan for the block. Fails with the reason if the engine lacks an operator, type or function with
    /// PostgreSQL's semantics.
    fn accept(&self, block: ColumnarBlock) -> SqlResult<Arc<dyn ColumnarPlan>>;
}

/// The engine's plan of one block. Any number of sessions may run it at a time.
pub trait ColumnarPlan: Debug + Send + Sync {
    /// Plans the query as a run with these arguments and settings would, and returns what that plan costs. Fails with
    /// the reason if there is no such plan.
    fn cost(&self, arguments: &[Value], session_snapshot: &Arc<pg::SessionSnapshot>) -> SqlResult<ColumnarCost>;

    /// Prepares one execution without reading any rows. Returns `None` if the engine cannot plan the query with the
    /// given arguments.
    fn open(&self, input: ColumnarInput) -> BoxFuture<'_, Option<Box<dyn ColumnarRun>>>;
}

/// What a [`ColumnarPlan`] costs beyond one vectorised pass over the rows of its tables.
#[derive(Clone, Copy, Debug, Default)]
pub struct ColumnarCost {
    /// The time for expressions that are computed value by value, and for the pairs of rows that joins visit, in
    /// microseconds.
    pub work: f64,
    /// The number of joins that compare all rows of one input with all of the other. It does not depend on estimates.
    pub nested_loops: usize,
}

/// The inputs of one run of a [`ColumnarPlan`].
pub struct ColumnarInput {
    /// The values of [`ColumnarScan::arguments`].
    pub arguments: Vec<Value>,
    /// The value of [`ColumnarScan::max_nested_loops`].
    pub max_nested_loops: usize,
    /// Reads the tables at the statement's snapshot.
    pub reader: Reader,
    /// A snapshot of the session's settings, such as the time zone, which stable functions read.
    pub session_snapshot: Arc<pg::SessionSnapshot>,
    /// The memory pool and spill files that all statements share.
    pub space: SpillSpace,
    /// Whether a large scan should run at low priority, because other sessions are busy.
    pub yields: bool,
    /// The serialised `interchange::ExportSpec` of a COPY to a bucket. The run then writes its rows as Parquet files,
    /// and returns one row for each file.
    pub export: Option<bytes::Bytes>,
    /// When the plan runs on several nodes: the setting `flaredb.distribute`.
    pub distribution: ColumnarMode,
    /// Whether EXPLAIN will show the run, so that other nodes must report their metrics.
    pub is_explained: bool,
}

/// One run of a [`ColumnarPlan`]. Dropping it ends the run.
pub trait ColumnarRun: Send {
    /// The type of each column in the batches, as `catalog::types::arrow` maps it to Arrow.
    fn column_types(&self) -> &[ColumnType];

    /// Runs the query until no limit of the engine, such as 38 numeric digits or hash table memory, can stop it any
    /// more. Returns `false` if the query hit such a limit; the row-at-a-time fallback plan must then run instead.
    fn start(&mut self) -> BoxFuture<'_, SqlResult<bool>>;

    /// Returns the next batch of result rows; `None` at the end. Call it only after `start` has returned `true`.
    fn next_batch(&mut self) -> BoxFuture<'_, SqlResult<Option<RecordBatch>>>;

    /// Plans the query like `start`, but reads no rows. Call it instead of `start`, for EXPLAIN without ANALYZE.
    fn plan_only(&mut self) -> BoxFuture<'_, ()>;

    /// Returns the operator tree for EXPLAIN. After `start` it includes run-time metrics.
    fn explain(&self) -> ColumnarOperator;
}

/// The node of PostgreSQL that does the work of a [`ColumnarOperator`].
#[derive(Clone, Debug)]
pub enum OperatorKind {
    /// A node that its type describes, such as `Sort`.
    Plain(&'static str),
    /// A scan of a table in the order of its primary key.
    Scan {
        /// The table.
        table: Table,
        /// Its name in the statement.
        alias: String,
        /// The conditions that bound the key; none for a sequential scan.
        key_conditions: Vec<String>,
    },
    /// A join of the first input, the outer one, with the second.
    Join {
        /// The node type, such as `Hash Join`.
        method: &'static str,
        /// The value of `Join Type`.
        join_type: &'static str,
    },
    /// An aggregation.
    Aggregate {
        /// Whether it has GROUP BY.
        has_keys: bool,
        /// The value of `Partial Mode`.
        partial_mode: &'static str,
    },
}

impl Default for OperatorKind {
    fn default() -> Self {
        OperatorKind::Plain("Result")
    }
}

/// An operator of the columnar engine, as EXPLAIN shows it.
#[derive(Clone, Debug, Default)]
pub struct ColumnarOperator {
    /// What it does.
    pub kind: OperatorKind,
    /// Its keys and other details. Empty ones are not shown.
    pub properties: Properties,
    /// The conditions that its rows must pass.
    pub filter: Vec<String>,
    /// The expected number of rows.
    pub estimated_rows: Option<f64>,
    /// The number of rows that the operator returned.
    pub rows: Option<usize>,
    /// The number of rows that `filter` has tested.
    pub rows_before_filter: Option<usize>,
    /// The operator's compute time, excluding its inputs.
    pub time: Duration,
    /// The bytes that it has written to temporary files.
    pub spilled_bytes: usize,
    /// The number of those files.
    pub spilled_files: usize,
    /// The memory of a hash join's table; 0 if that is not known.
    pub hash_table_bytes: usize,
    /// A scan's requests to the stores.
    pub trips: Option<kv::RoundTrips>,
    /// The operator's inputs.
    pub inputs: Vec<ColumnarOperator>,
    /// For the top operator: the subqueries that run once before it.
    pub init_plans: Vec<ColumnarOperator>,
    /// For the top operator: why the engine has left the block to the row executor.
    pub failure: Option<String>,
}
