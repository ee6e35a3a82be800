//! The nodes of a plan.

use pg::{
    aggregate::AggregateCall,
    eval::{ColumnId, Scalar, SetCall, SortOrder},
    window::{WindowCall, WindowFrame},
};

use super::{ColumnarScan, LockRows, ModifyTable, Pruning, Scan, SystemScan};

/// One node of a plan.
#[derive(Clone, Debug)]
pub struct Node {
    /// Unique in the plan, from 0. Set by the planner's last pass.
    pub id: usize,
    /// What it does.
    pub kind: Box<NodeKind>,
    /// The registers that it or its inputs assign and that are read above it. A node that stores the rows of an input stores these.
    /// Set by the planner's last pass.
    pub output: Vec<ColumnId>,
    /// The registers from outside that it or its inputs read. Set by the planner's last pass.
    pub outer_columns: Vec<ColumnId>,
    /// Its rows depend only on `outer_columns`: no volatile function is below it. So a stored copy can serve
    /// a rescan. Set by the planner's last pass.
    pub is_repeatable: bool,
    /// For one run.
    pub estimate: Estimate,
}

/// What the planner expects of one run of a node, its inputs included.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Estimate {
    /// Number of rows.
    pub rows: f64,
    /// Bytes of a row.
    pub width: f64,
    /// Microseconds until the first row.
    pub startup: f64,
    /// Microseconds until the last row.
    pub total: f64,
}

/// What EXPLAIN ANALYZE has measured of a node, summed over its runs, its inputs included.
#[derive(Clone, Debug, Default)]
pub struct Instrumentation {
    /// Number of runs.
    pub loops: u64,
    /// Rows that it yielded.
    pub rows: u64,
    /// Rows that its own conditions rejected.
    pub removed_rows: u64,
    /// Time until the first row of each run.
    pub startup: std::time::Duration,
    /// All time.
    pub total: std::time::Duration,
    /// It wrote rows to disk.
    pub has_spilled: bool,
    /// The requests of a scan to the stores. Clones share the count.
    pub round_trips: kv::RoundTrips,
    /// The operators of the last run of a columnar leaf.
    pub columnar: Option<super::ColumnarOperator>,
}

impl Node {
    /// A node before the planner's last pass.
    pub fn new(kind: NodeKind, estimate: Estimate) -> Self {
        let kind = Box::new(kind);
        Node { id: 0, kind, output: Vec::new(), outer_columns: Vec::new(), is_repeatable: false, estimate }
    }
}

/// The operators. Each is described at its type.
#[derive(Clone, Debug)]
#[allow(missing_docs, clippy::large_enum_variant)]
pub enum NodeKind {
    Scan(Scan),
    SystemScan(SystemScan),
    Columnar(ColumnarScan),
    Values(Values),
    FunctionScan(FunctionScan),
    CteScan(CteScan),
    WorkTableScan(WorkTableScan),
    TransitionScan(TransitionScan),
    Filter(Filter),
    Project(Project),
    ProjectSet(ProjectSet),
    Limit(Limit),
    Sort(Sort),
    Distinct(Distinct),
    Aggregate(Aggregate),
    Window(Window),
    NestedLoop(NestedLoop),
    HashJoin(HashJoin),
    Materialize(Materialize),
    Memoize(Memoize),
    Append(Append),
    SetOp(SetOp),
    RecursiveUnion(RecursiveUnion),
    LockRows(LockRows),
    ModifyTable(ModifyTable),
}

/// Rows of expressions. One empty row stands for a query without FROM, no row for a relation that is known to be empty.
#[derive(Clone, Debug)]
pub struct Values {
    /// The assigned registers.
    pub columns: Vec<ColumnId>,
    /// One expression for each of `columns`.
    pub rows: Vec<Vec<Scalar>>,
}

/// Functions in FROM, side by side as in ROWS FROM.
#[derive(Clone, Debug)]
pub struct FunctionScan {
    /// The relation's name.
    pub alias: String,
    /// Each call with the registers of its columns.
    pub calls: Vec<(SetCall, Vec<ColumnId>)>,
    /// WITH ORDINALITY: the row's number from 1, a bigint.
    pub ordinality: Option<ColumnId>,
}

/// Reads a WITH query.
#[derive(Clone, Debug)]
pub struct CteScan {
    /// The relation's name.
    pub alias: String,
    /// Position in [`super::Plan::ctes`].
    pub cte: usize,
    /// One register for each of the query's columns.
    pub columns: Vec<ColumnId>,
}

/// Reads the rows of the last round of a [`RecursiveUnion`].
#[derive(Clone, Debug)]
pub struct WorkTableScan {
    /// The relation's name.
    pub alias: String,
    /// See [`RecursiveUnion::work_table`].
    pub work_table: ColumnId,
    /// One register for each column.
    pub columns: Vec<ColumnId>,
}

/// Reads a transition table of the running trigger.
#[derive(Clone, Debug)]
pub struct TransitionScan {
    /// Its name in REFERENCING.
    pub name: String,
    /// One register for each column.
    pub columns: Vec<ColumnId>,
}

/// Passes the rows for which all conditions are true.
#[derive(Clone, Debug)]
pub struct Filter {
    /// The rows.
    pub input: Node,
    /// Tested in this order.
    pub conditions: Vec<Scalar>,
    /// The conditions read no row of `input`, and are tested once before it runs (PostgreSQL's One-Time Filter).
    pub is_one_time: bool,
}

/// Computes expressions for each row. The input's registers stay readable.
#[derive(Clone, Debug)]
pub struct Project {
    /// The rows.
    pub input: Node,
    /// Computed in this order, so an expression may read an earlier one.
    pub columns: Vec<(ColumnId, Scalar)>,
}

/// Repeats each row for the values of set-returning functions, which run side by side.
#[derive(Clone, Debug)]
pub struct ProjectSet {
    /// The rows.
    pub input: Node,
    /// Calls without set-returning arguments.
    pub calls: Vec<(ColumnId, SetCall)>,
    /// Volatile targets beside the calls. As in PostgreSQL, they also run at the step which finds that all calls have ended.
    pub columns: Vec<(ColumnId, Scalar)>,
}

/// OFFSET and LIMIT.
#[derive(Clone, Debug)]
pub struct Limit {
    /// The rows.
    pub input: Node,
    /// A bigint; NULL is 0.
    pub offset: Option<Scalar>,
    /// A bigint; NULL is no limit.
    pub count: Option<Scalar>,
    /// WITH TIES: rows that equal the last one in these keys pass too.
    pub ties: Vec<SortKey>,
}

/// A register with an order, or with an equality where only that is asked.
#[derive(Clone, Debug, PartialEq)]
pub struct SortKey {
    /// The register.
    pub column: ColumnId,
    /// How its values compare.
    pub order: SortOrder,
}

/// A stable sort. Below a [`Limit`] it keeps only the top rows.
#[derive(Clone, Debug)]
pub struct Sort {
    /// The rows.
    pub input: Node,
    /// Most significant first.
    pub keys: Vec<SortKey>,
    /// How many of the first keys the input is sorted by already (PostgreSQL's Incremental Sort).
    pub presorted: usize,
}

/// Passes the first row of each key.
#[derive(Clone, Debug)]
pub struct Distinct {
    /// The rows.
    pub input: Node,
    /// NULLs are equal.
    pub keys: Vec<SortKey>,
    /// Equal keys are adjacent in the input. Otherwise they are hashed, and the input's order is lost after a spill.
    pub is_sorted: bool,
}

/// GROUP BY and aggregate functions. Without grouping sets, the registers in [`Node::output`] that come from the input hold the
/// values of each group's first row.
#[derive(Clone, Debug)]
pub struct Aggregate {
    /// The rows.
    pub input: Node,
    /// Without keys there is one group, also for no rows.
    pub keys: Vec<SortKey>,
    /// Equal keys are adjacent in the input. Otherwise they are hashed.
    pub is_sorted: bool,
    /// The calls, with the registers of their results.
    pub calls: Vec<(ColumnId, AggregateCall)>,
    /// GROUPING SETS, ROLLUP and CUBE.
    pub grouping_sets: Option<GroupingSets>,
}

/// Several groupings of one input. The register of a key that is not in the row's set is NULL.
#[derive(Clone, Debug)]
pub struct GroupingSets {
    /// Positions in [`Aggregate::keys`].
    pub sets: Vec<Vec<usize>>,
    /// Calls of GROUPING: the result's register, and the arguments as positions in [`Aggregate::keys`].
    pub groupings: Vec<(ColumnId, Vec<usize>)>,
}

/// The functions of one window, over rows that are sorted by `partition` and `order`.
#[derive(Clone, Debug)]
pub struct Window {
    /// The rows.
    pub input: Node,
    /// PARTITION BY.
    pub partition: Vec<SortKey>,
    /// ORDER BY.
    pub order: Vec<SortKey>,
    /// The frame clause.
    pub frame: WindowFrame,
    /// The calls, with the registers of their results.
    pub calls: Vec<(ColumnId, WindowCall)>,
}

/// Which rows a join yields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinType {
    /// The matching pairs.
    Inner,
    /// Also the outer rows without a match.
    Left,
    /// Also the inner rows without a match. Only for [`HashJoin`].
    Right,
    /// Also the rows of both sides without a match. Only for [`HashJoin`].
    Full,
    /// Each outer row that has a match, once. The inner registers hold the first match.
    Semi,
    /// Each outer row that has no match.
    Anti,
}

/// Runs `inner` for each row of `outer`, and keeps the outer order.
#[derive(Clone, Debug)]
pub struct NestedLoop {
    /// Inner, left, semi or anti.
    pub join_type: JoinType,
    /// Read once.
    pub outer: Node,
    /// May read the registers of `outer`.
    pub inner: Node,
    /// What a match must meet.
    pub conditions: Vec<Scalar>,
    /// A lookup join: outer rows are read ahead, and the scans of `inner` fetch their keys for a whole batch at once.
    /// Never where `outer` locks, writes or is volatile.
    pub is_batched: bool,
}

/// A strict equality whose sides can be hashed.
#[derive(Clone, Debug)]
pub struct JoinKey {
    /// Of the outer row.
    pub outer: Scalar,
    /// Of the inner row.
    pub inner: Scalar,
    /// Encodes both sides alike.
    pub order: SortOrder,
}

/// Hashes `inner` and probes with `outer`. The outer order is lost after a spill.
#[derive(Clone, Debug)]
pub struct HashJoin {
    /// Any type.
    pub join_type: JoinType,
    /// The probing side.
    pub outer: Node,
    /// The hashed side.
    pub inner: Node,
    /// May be empty: then every pair is tested.
    pub keys: Vec<JoinKey>,
    /// What a match must meet besides.
    pub conditions: Vec<Scalar>,
}

/// Stores the rows of its input for rescans, while the input's outer registers stay the same. Volatile rows are stored too.
#[derive(Clone, Debug)]
pub struct Materialize {
    /// The rows.
    pub input: Node,
}

/// Caches the rows of its input for each value of the input's outer registers.
#[derive(Clone, Debug)]
pub struct Memoize {
    /// The rows.
    pub input: Node,
}

/// An input whose registers are copied to those of its parent.
#[derive(Clone, Debug)]
pub struct Branch {
    /// The rows.
    pub node: Node,
    /// One for each of the parent's `columns`. Where both are the same register, nothing is copied.
    pub columns: Vec<ColumnId>,
}

/// UNION ALL, partitions and inheritance children.
#[derive(Clone, Debug)]
pub struct Append {
    /// The inputs.
    pub branches: Vec<Branch>,
    /// The assigned registers.
    pub columns: Vec<ColumnId>,
    /// Keys among `columns` by which all branches are sorted and are merged (PostgreSQL's Merge Append). Empty: one after another.
    pub merge_keys: Vec<SortKey>,
    /// Chooses the branches at each start.
    pub pruning: Option<Pruning>,
}

/// INTERSECT and EXCEPT.
#[derive(Clone, Debug)]
pub struct SetOp {
    /// INTERSECT, not EXCEPT.
    pub intersects: bool,
    /// ALL.
    pub all: bool,
    /// The left input.
    pub left: Branch,
    /// The right input.
    pub right: Branch,
    /// The assigned registers.
    pub columns: Vec<ColumnId>,
    /// The equality of rows, over `columns`.
    pub keys: Vec<SortKey>,
}

/// The UNION of WITH RECURSIVE.
#[derive(Clone, Debug)]
pub struct RecursiveUnion {
    /// The register that names the work table. It gets a new value in each round, and counts as read by [`WorkTableScan`], so
    /// whatever is stored above such a scan is computed again.
    pub work_table: ColumnId,
    /// The non-recursive term.
    pub initial: Branch,
    /// The recursive term.
    pub recursive: Branch,
    /// The assigned registers.
    pub columns: Vec<ColumnId>,
    /// The equality of `columns`; `None` for UNION ALL.
    pub distinct: Option<Vec<SortKey>>,
}
