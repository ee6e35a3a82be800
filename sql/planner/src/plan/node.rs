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
    /// The node's number, unique in the plan and counted from 0. Set by the planner's last pass.
    pub id: usize,
    /// The operator, with its inputs and parameters.
    pub kind: Box<NodeKind>,
    /// The registers that this subtree assigns and that are read above it. A node that buffers an input's rows stores
    /// that input's `output`. Set by the planner's last pass.
    pub output: Vec<ColumnId>,
    /// The outer registers that this subtree reads. Set by the planner's last pass.
    pub outer_columns: Vec<ColumnId>,
    /// Whether the rows depend only on `outer_columns`, because the subtree has no volatile function. A cached copy can
    /// then serve a rescan. Set by the planner's last pass.
    pub is_repeatable: bool,
    /// The estimated rows and cost of one run.
    pub estimate: Estimate,
}

/// What the planner expects of one run of a node, its inputs included.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Estimate {
    /// Number of rows.
    pub rows: f64,
    /// The average width of a row, in bytes.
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
    /// The number of rows that the node returned.
    pub rows: u64,
    /// The number of rows that the node's own conditions rejected.
    pub removed_rows: u64,
    /// Time until the first row of each run.
    pub startup: std::time::Duration,
    /// The total time of all runs.
    pub total: std::time::Duration,
    /// Whether the node spilled rows to disk.
    pub has_spilled: bool,
    /// The requests of a scan to the stores. Clones share the count.
    pub round_trips: kv::RoundTrips,
    /// The operators of the last run of a columnar leaf.
    pub columnar: Option<super::ColumnarOperator>,
}

impl Node {
    /// Creates a node. The fields that the planner's last pass sets are left empty.
    pub fn new(kind: NodeKind, estimate: Estimate) -> Self {
        let kind = Box::new(kind);
        Node { id: 0, kind, output: Vec::new(), outer_columns: Vec::new(), is_repeatable: false, estimate }
    }
}

/// The kinds of plan nodes. Each variant is documented at the type that it wraps.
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

/// A VALUES list. One empty row represents a query without FROM; no rows represent a relation known to be empty.
#[derive(Clone, Debug)]
pub struct Values {
    /// The assigned registers.
    pub columns: Vec<ColumnId>,
    /// One expression for each of `columns`.
    pub rows: Vec<Vec<Scalar>>,
}

/// Scans the functions in FROM. Several functions advance in lockstep, as in ROWS FROM.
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

/// Reads the work table of a [`RecursiveUnion`]: the rows of its previous iteration.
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
    /// The transition table's name in REFERENCING.
    pub name: String,
    /// One register for each column.
    pub columns: Vec<ColumnId>,
}

/// Passes the rows for which all conditions are true.
#[derive(Clone, Debug)]
pub struct Filter {
    /// The input plan.
    pub input: Node,
    /// The conditions, tested in this order.
    pub conditions: Vec<Scalar>,
    /// Whether the conditions read no row of `input`, and are tested once before it runs (PostgreSQL's One-Time
    /// Filter).
    pub is_one_time: bool,
}

/// Computes expressions for each row. The input's registers stay readable.
#[derive(Clone, Debug)]
pub struct Project {
    /// The input plan.
    pub input: Node,
    /// The registers and their expressions, computed in this order. An expression may read an earlier register.
    pub columns: Vec<(ColumnId, Scalar)>,
}

/// Repeats each input row for the values of set-returning functions, which advance in lockstep.
#[derive(Clone, Debug)]
pub struct ProjectSet {
    /// The input plan.
    pub input: Node,
    /// The set-returning calls with their result registers. None has a set-returning argument.
    pub calls: Vec<(ColumnId, SetCall)>,
    /// The volatile targets next to the calls. As in PostgreSQL, they are also evaluated in the final step, which finds
    /// that all calls have ended.
    pub columns: Vec<(ColumnId, Scalar)>,
}

/// OFFSET and LIMIT.
#[derive(Clone, Debug)]
pub struct Limit {
    /// The input plan.
    pub input: Node,
    /// OFFSET, a bigint. NULL counts as 0.
    pub offset: Option<Scalar>,
    /// LIMIT, a bigint. NULL means no limit.
    pub count: Option<Scalar>,
    /// WITH TIES: rows that equal the last one in these keys pass too.
    pub ties: Vec<SortKey>,
}

/// A register with its sort order. Grouping and DISTINCT use only the order's notion of equality.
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
    /// The input plan.
    pub input: Node,
    /// The sort keys, most significant first.
    pub keys: Vec<SortKey>,
    /// How many of the first keys the input is sorted by already (PostgreSQL's Incremental Sort).
    pub presorted: usize,
}

/// DISTINCT: returns only the first row for each value of the keys.
#[derive(Clone, Debug)]
pub struct Distinct {
    /// The input plan.
    pub input: Node,
    /// The keys by which rows are compared. NULLs count as equal.
    pub keys: Vec<SortKey>,
    /// Whether equal keys are adjacent in the input. Otherwise they are hashed, and a spill loses the input's order.
    pub is_sorted: bool,
}

/// GROUP BY and aggregate functions. Without grouping sets, the registers in [`Node::output`] that come from the input hold the
/// values of each group's first row.
#[derive(Clone, Debug)]
pub struct Aggregate {
    /// The input plan.
    pub input: Node,
    /// The group keys. Without keys there is exactly one group, even for an empty input.
    pub keys: Vec<SortKey>,
    /// Whether equal keys are adjacent in the input. Otherwise they are hashed.
    pub is_sorted: bool,
    /// The calls, with the registers of their results.
    pub calls: Vec<(ColumnId, AggregateCall)>,
    /// GROUPING SETS, ROLLUP and CUBE.
    pub grouping_sets: Option<GroupingSets>,
}

/// Several groupings of one input. The register of a key that is not in the row's set is NULL.
#[derive(Clone, Debug)]
pub struct GroupingSets {
    /// The grouping sets, each as positions in [`Aggregate::keys`].
    pub sets: Vec<Vec<usize>>,
    /// Calls of GROUPING: the result's register, and the arguments as positions in [`Aggregate::keys`].
    pub groupings: Vec<(ColumnId, Vec<usize>)>,
}

/// The functions of one window, over rows that are sorted by `partition` and `order`.
#[derive(Clone, Debug)]
pub struct Window {
    /// The input plan.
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
    /// The matching pairs, and the outer rows without a match.
    Left,
    /// The matching pairs, and the inner rows without a match. Only for [`HashJoin`].
    Right,
    /// The matching pairs, and the rows of both sides without a match. Only for [`HashJoin`].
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
    /// The outer input, which is read once.
    pub outer: Node,
    /// The inner input, which may read the registers of `outer`.
    pub inner: Node,
    /// The join conditions.
    pub conditions: Vec<Scalar>,
    /// Whether this is a lookup join: outer rows are read ahead, and the scans of `inner` fetch the keys of a whole
    /// batch at once. Never set if `outer` locks, writes or is volatile.
    pub is_batched: bool,
}

/// A strict equality whose sides can be hashed.
#[derive(Clone, Debug)]
pub struct JoinKey {
    /// The key expression over the outer row.
    pub outer: Scalar,
    /// The key expression over the inner row.
    pub inner: Scalar,
    /// The encoding that both sides share.
    pub order: SortOrder,
}

/// Hashes `inner` and probes with `outer`. The outer order is lost after a spill.
#[derive(Clone, Debug)]
pub struct HashJoin {
    /// The join type; all types are supported.
    pub join_type: JoinType,
    /// The probing side.
    pub outer: Node,
    /// The hashed side.
    pub inner: Node,
    /// The hashed equalities. If there are none, every pair of rows is tested.
    pub keys: Vec<JoinKey>,
    /// The remaining join conditions.
    pub conditions: Vec<Scalar>,
}

/// Stores the rows of its input for rescans, while the input's outer registers stay the same. Volatile rows are stored too.
#[derive(Clone, Debug)]
pub struct Materialize {
    /// The input plan.
    pub input: Node,
}

/// Caches the rows of its input for each value of the input's outer registers.
#[derive(Clone, Debug)]
pub struct Memoize {
    /// The input plan.
    pub input: Node,
}

/// An input of an Append or a set operation, whose result registers are copied to those of that parent node.
#[derive(Clone, Debug)]
pub struct Branch {
    /// The input plan.
    pub node: Node,
    /// The input's register for each of the parent's `columns`. Nothing is copied where both are the same register.
    pub columns: Vec<ColumnId>,
}

/// UNION ALL, partitions and inheritance children.
#[derive(Clone, Debug)]
pub struct Append {
    /// The inputs.
    pub branches: Vec<Branch>,
    /// The assigned registers.
    pub columns: Vec<ColumnId>,
    /// The keys among `columns` by which the sorted branches are merged (PostgreSQL's Merge Append). If empty, the
    /// branches are concatenated.
    pub merge_keys: Vec<SortKey>,
    /// The run-time partition pruning, which chooses the branches at each start.
    pub pruning: Option<Pruning>,
}

/// INTERSECT and EXCEPT.
#[derive(Clone, Debug)]
pub struct SetOp {
    /// `true` for INTERSECT, `false` for EXCEPT.
    pub intersects: bool,
    /// Whether duplicates are kept, as with ALL.
    pub all: bool,
    /// The left input.
    pub left: Branch,
    /// The right input.
    pub right: Branch,
    /// The assigned registers.
    pub columns: Vec<ColumnId>,
    /// The keys over `columns` by which rows are compared.
    pub keys: Vec<SortKey>,
}

/// The UNION of WITH RECURSIVE.
#[derive(Clone, Debug)]
pub struct RecursiveUnion {
    /// The register that identifies the work table. It gets a new value in each iteration and counts as read by
    /// [`WorkTableScan`], so results cached above such a scan are recomputed.
    pub work_table: ColumnId,
    /// The non-recursive term.
    pub initial: Branch,
    /// The recursive term.
    pub recursive: Branch,
    /// The assigned registers.
    pub columns: Vec<ColumnId>,
    /// The keys by which duplicate rows are removed; `None` for UNION ALL.
    pub distinct: Option<Vec<SortKey>>,
}
