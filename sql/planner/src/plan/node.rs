//! The nodes of a plan.

use pg::{
    aggregate::AggregateCall,
    eval::{ColumnId, Scalar, SetCall, SortOrder},
    window::{WindowCall, WindowFrame},
};

use super::{ColumnarScan, LockRows, ModifyTable, PastScan, Pruning, Scan, SystemScan};
use crate::advice::Target;

/// One node of a plan.
#[derive(Clone, Debug)]
pub struct Node {
    /// The node's number, unique in the plan and counted from 0. Set by the planner's last pass.
    pub id: usize,
    /// The operator, with its inputs and parameters.
    pub kind: Box<NodeKind>,
    /// The columns (registers) that this subtree produces and that nodes above it read. A node that buffers its input's
    /// rows needs to store only these. Set by the planner's last pass.
    pub output: Vec<ColumnId>,
    /// The columns of enclosing queries or join inputs that this subtree reads. Set by the planner's last pass.
    pub outer_columns: Vec<ColumnId>,
    /// Whether the rows depend only on `outer_columns`, because the subtree has no volatile function. A cached copy can
    /// then serve a rescan. Set by the planner's last pass.
    pub is_repeatable: bool,
    /// The estimated rows and cost of one run.
    pub estimate: Estimate,
    /// The FROM item whose whole plan this subtree is, if any. Of nested ones it is the outermost.
    pub target: Option<Target>,
}

/// The planner's row and cost estimates for one execution of a node. The costs include the node's inputs.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Estimate {
    /// The estimated number of output rows.
    pub rows: f64,
    /// The average width of a row, in bytes.
    pub width: f64,
    /// The estimated time until the first row is returned, in microseconds.
    pub startup: f64,
    /// The estimated time until the last row is returned, in microseconds.
    pub total: f64,
}

/// How a sort has run.
#[derive(Clone, Copy, Debug)]
pub enum SortMethod {
    /// With all rows in memory.
    InMemory,
    /// In memory, dropping the rows that a LIMIT does not need.
    TopN,
    /// By merging runs on disk.
    External,
}

/// The size of a hash join's table when it was complete, or when it outgrew its memory.
#[derive(Clone, Copy, Debug)]
pub struct HashTableSize {
    /// The number of buckets.
    pub buckets: u64,
    /// The number of partitions in which the join runs; 1 unless it has spilled.
    pub batches: u64,
    /// The memory of the table and its rows.
    pub bytes: u64,
}

/// The EXPLAIN ANALYZE metrics of a node, summed over all its loops. The times include the node's inputs.
#[derive(Clone, Debug, Default)]
pub struct Instrumentation {
    /// The number of times that the node was started, including rescans.
    pub loops: u64,
    /// The number of rows that the node returned.
    pub rows: u64,
    /// The number of rows that the node's own conditions rejected.
    pub removed_rows: u64,
    /// The time until the first row, summed over all loops.
    pub startup: std::time::Duration,
    /// The time spent in the node, summed over all loops.
    pub total: std::time::Duration,
    /// Whether the node spilled rows to disk.
    pub has_spilled: bool,
    /// For a sort: the method of its last run, and the bytes that this took in memory or, if it spilled, on disk.
    pub sort: Option<(SortMethod, u64)>,
    /// For a hash join: the size of the last table that it has built.
    pub hash_table: Option<HashTableSize>,
    /// The counters of a scan's requests to the stores. Cloning this value shares the counters.
    pub round_trips: kv::RoundTrips,
    /// For a node that runs on the columnar engine: the operator tree of its last execution.
    pub columnar: Option<super::ColumnarOperator>,
}

impl Node {
    /// Creates a node. The fields that the planner's last pass sets are left empty.
    pub fn new(kind: NodeKind, estimate: Estimate) -> Self {
        let kind = Box::new(kind);
        Node {
            id: 0,
            kind,
            output: Vec::new(),
            outer_columns: Vec::new(),
            is_repeatable: false,
            estimate,
            target: None,
        }
    }
}

/// The kinds of plan nodes. Each variant is documented at the type that it wraps.
#[derive(Clone, Debug)]
#[allow(missing_docs, clippy::large_enum_variant)]
pub enum NodeKind {
    Scan(Scan),
    SystemScan(SystemScan),
    PastScan(PastScan),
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
    /// The output registers (value slots), one per column of the VALUES list.
    pub columns: Vec<ColumnId>,
    /// The rows of the list. Each has one expression for each of `columns`.
    pub rows: Vec<Vec<Scalar>>,
}

/// Scans the functions in FROM. Several functions advance in lockstep, as in ROWS FROM.
#[derive(Clone, Debug)]
pub struct FunctionScan {
    /// The alias of the FROM item, for EXPLAIN.
    pub alias: String,
    /// Each function call, with the registers (value slots) that receive its result columns.
    pub calls: Vec<(SetCall, Vec<ColumnId>)>,
    /// For WITH ORDINALITY: the register (value slot) that receives the row number, a bigint counted from 1.
    pub ordinality: Option<ColumnId>,
}

/// Reads the rows of a materialized WITH query.
#[derive(Clone, Debug)]
pub struct CteScan {
    /// The alias of the FROM item, for EXPLAIN.
    pub alias: String,
    /// The index of the WITH query in [`super::Plan::ctes`].
    pub cte: usize,
    /// The registers (value slots) that receive the WITH query's columns, one for each.
    pub columns: Vec<ColumnId>,
}

/// Reads the work table of a [`RecursiveUnion`]: the rows of its previous iteration.
#[derive(Clone, Debug)]
pub struct WorkTableScan {
    /// The alias of the FROM item, for EXPLAIN.
    pub alias: String,
    /// The pseudo-column that identifies the work table to read; see [`RecursiveUnion::work_table`].
    pub work_table: ColumnId,
    /// The output registers (value slots), one per column of the work table.
    pub columns: Vec<ColumnId>,
}

/// Reads a transition table of the running trigger.
#[derive(Clone, Debug)]
pub struct TransitionScan {
    /// The transition table's name in REFERENCING.
    pub name: String,
    /// The output registers (value slots), one per column of the transition table.
    pub columns: Vec<ColumnId>,
}

/// Passes the rows for which all conditions are true.
#[derive(Clone, Debug)]
pub struct Filter {
    /// The plan whose rows are filtered.
    pub input: Node,
    /// The conditions, tested in this order.
    pub conditions: Vec<Scalar>,
    /// Whether the conditions are independent of the input rows, and so are tested only once, before `input` runs
    /// (PostgreSQL's One-Time Filter).
    pub is_one_time: bool,
}

/// Computes expressions for each row. The input's columns remain available to the nodes above.
#[derive(Clone, Debug)]
pub struct Project {
    /// The plan over whose rows the expressions are computed.
    pub input: Node,
    /// The registers (value slots) and their expressions, computed in this order. An expression may read an earlier
    /// register.
    pub columns: Vec<(ColumnId, Scalar)>,
}

/// Evaluates set-returning functions in a select list: each input row yields one output row per function result.
/// Several functions advance in lockstep.
#[derive(Clone, Debug)]
pub struct ProjectSet {
    /// The input plan. The functions are called once for each of its rows.
    pub input: Node,
    /// The set-returning calls with their result registers (value slots). None has a set-returning argument.
    pub calls: Vec<(ColumnId, SetCall)>,
    /// The volatile select list expressions, evaluated for each output row. As in PostgreSQL, they are evaluated once
    /// more per input row, when the functions turn out to have no results left.
    pub columns: Vec<(ColumnId, Scalar)>,
}

/// Applies OFFSET and LIMIT to its input.
#[derive(Clone, Debug)]
pub struct Limit {
    /// The plan that OFFSET and LIMIT are applied to.
    pub input: Node,
    /// OFFSET, a bigint. NULL counts as 0.
    pub offset: Option<Scalar>,
    /// LIMIT, a bigint. NULL means no limit.
    pub count: Option<Scalar>,
    /// For FETCH … WITH TIES: the sort keys. Rows beyond the limit are returned too if they tie with the last row
    /// within it.
    pub ties: Vec<SortKey>,
}

/// A sort or group key: a column with its sort order. Grouping and DISTINCT use the order only to test equality.
#[derive(Clone, Debug, PartialEq)]
pub struct SortKey {
    /// The register (value slot) that holds the key's value.
    pub column: ColumnId,
    /// How the key's values are compared, including the direction and the placement of NULLs.
    pub order: SortOrder,
}

/// A stable sort. Below a [`Limit`] it keeps only the top rows.
#[derive(Clone, Debug)]
pub struct Sort {
    /// The plan whose rows are sorted.
    pub input: Node,
    /// The sort keys, most significant first.
    pub keys: Vec<SortKey>,
    /// How many of the first keys the input is sorted by already (PostgreSQL's Incremental Sort).
    pub presorted: usize,
}

impl Sort {
    /// Returns the scan whose rows are sorted, if only projections lie between the two.
    pub fn input_scan(&self) -> Option<&Scan> {
        let mut node = &self.input;
        loop {
            match &*node.kind {
                NodeKind::Scan(scan) => return Some(scan),
                NodeKind::Project(project) => node = &project.input,
                _ => return None,
            }
        }
    }
}

/// DISTINCT: returns only the first row for each value of the keys.
#[derive(Clone, Debug)]
pub struct Distinct {
    /// The plan whose rows are deduplicated.
    pub input: Node,
    /// The keys by which rows are compared. NULLs count as equal.
    pub keys: Vec<SortKey>,
    /// Whether equal keys are adjacent in the input. Otherwise a hash table finds the duplicates; if it overflows to
    /// disk, the rows lose their input order.
    pub is_sorted: bool,
}

/// Groups its input and computes aggregate functions. Unless there are grouping sets, an ungrouped input column can
/// also be output; it has its value from the group's first row.
#[derive(Clone, Debug)]
pub struct Aggregate {
    /// The plan whose rows are aggregated.
    pub input: Node,
    /// The group keys. Without keys there is exactly one group, even for an empty input.
    pub keys: Vec<SortKey>,
    /// Whether equal keys are adjacent in the input. Otherwise they are hashed.
    pub is_sorted: bool,
    /// The aggregate function calls, each with the register (value slot) that receives its result.
    pub calls: Vec<(ColumnId, AggregateCall)>,
    /// The grouping sets that GROUPING SETS, ROLLUP or CUBE expand to, if any.
    pub grouping_sets: Option<GroupingSets>,
}

/// The GROUPING SETS of an aggregation. In an output row, the group keys that are not in the row's set are NULL.
#[derive(Clone, Debug)]
pub struct GroupingSets {
    /// The grouping sets, each as positions in [`Aggregate::keys`].
    pub sets: Vec<Vec<usize>>,
    /// Calls of GROUPING: the result's register (value slot), and the arguments as positions in [`Aggregate::keys`].
    pub groupings: Vec<(ColumnId, Vec<usize>)>,
}

/// Computes the window functions of one window. The input must be sorted by `partition` and then by `order`.
#[derive(Clone, Debug)]
pub struct Window {
    /// The plan that yields the sorted input rows.
    pub input: Node,
    /// The window's PARTITION BY keys.
    pub partition: Vec<SortKey>,
    /// The window's ORDER BY keys.
    pub order: Vec<SortKey>,
    /// The window's frame clause (ROWS, RANGE or GROUPS).
    pub frame: WindowFrame,
    /// The window function calls, each with the register (value slot) that receives its result.
    pub calls: Vec<(ColumnId, WindowCall)>,
}

/// Which rows a join yields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinType {
    /// An inner join: only the matching pairs of rows.
    Inner,
    /// A left join: the matching pairs, and the outer rows without a match.
    Left,
    /// A right join: the matching pairs, and the inner rows without a match. Only for [`HashJoin`].
    Right,
    /// A full join: the matching pairs, and the rows of both sides without a match. Only for [`HashJoin`].
    Full,
    /// A semi join: each outer row that has a match, once. The inner side's columns hold the first match.
    Semi,
    /// An anti join: each outer row that has no match.
    Anti,
}

/// Runs `inner` for each row of `outer`, and keeps the outer order.
#[derive(Clone, Debug)]
pub struct NestedLoop {
    /// The join type. A nested loop supports only inner, left, semi and anti joins.
    pub join_type: JoinType,
    /// The outer input. It is scanned once, while `inner` is rescanned for each of its rows.
    pub outer: Node,
    /// The inner input, which may read the columns of the current row of `outer`.
    pub inner: Node,
    /// The join conditions.
    pub conditions: Vec<Scalar>,
    /// Whether this is a lookup join: outer rows are read ahead, and the scans of `inner` fetch the keys of a whole
    /// batch at once. Never set if `outer` locks, writes or is volatile.
    pub is_batched: bool,
}

/// One equality `outer = inner` that serves as a hash key. It is strict: NULL matches nothing.
#[derive(Clone, Debug)]
pub struct JoinKey {
    /// The key expression over the outer row.
    pub outer: Scalar,
    /// The key expression over the inner row.
    pub inner: Scalar,
    /// How the values of both sides are encoded as hash key bytes.
    pub order: SortOrder,
}

/// A hash join: builds a hash table from `inner` and probes it with `outer`. Rows keep the order of `outer`, unless the
/// join spills to disk.
#[derive(Clone, Debug)]
pub struct HashJoin {
    /// The join type; all types are supported.
    pub join_type: JoinType,
    /// The input whose rows probe the hash table.
    pub outer: Node,
    /// The input from which the hash table is built.
    pub inner: Node,
    /// The hashed equalities. If there are none, every pair of rows is tested.
    pub keys: Vec<JoinKey>,
    /// The join conditions other than the hash keys. They are tested on each pair of rows with equal keys.
    pub conditions: Vec<Scalar>,
    /// Which of the inner rows with one key the hash table holds.
    pub candidates: MatchCandidates,
}

/// The inner rows of one key that a [`HashJoin`] must test. A semi or anti join needs only one match, so a few rows can
/// stand for all.
#[derive(Clone, Debug, PartialEq)]
pub enum MatchCandidates {
    /// Every row.
    All,
    /// The first row, because no condition reads the inner side.
    First,
    /// The rows with the least and the greatest value of a column. The only condition on the inner side compares that
    /// column by `<`, `<=`, `>`, `>=` or `<>`, so if any row passes, one of these does.
    Extremes(SortKey),
}

/// Stores its input's rows and replays them on a rescan, even if the input is volatile. The input runs again only if it
/// reads an outer row, and that row has changed.
#[derive(Clone, Debug)]
pub struct Materialize {
    /// The plan whose rows are stored.
    pub input: Node,
}

/// Caches the rows of its input for each combination of values of the outer columns that the input reads.
#[derive(Clone, Debug)]
pub struct Memoize {
    /// The plan whose rows are cached, normally the inner side of a nested loop.
    pub input: Node,
}

/// One input of an Append or set operation node. Each of its rows is copied to that node's output registers (value
/// slots).
#[derive(Clone, Debug)]
pub struct Branch {
    /// The root node of this input's plan.
    pub node: Node,
    /// For each output column of the parent node, the register (value slot) in which this input produces it. The value
    /// is copied to the parent's register, unless both are the same.
    pub columns: Vec<ColumnId>,
}

/// Concatenates or merges several inputs: the arms of a UNION ALL, or a table's partitions or inheritance children.
#[derive(Clone, Debug)]
pub struct Append {
    /// The input plans, in the order in which they are concatenated.
    pub branches: Vec<Branch>,
    /// The output registers (value slots), which receive the columns of the current input row.
    pub columns: Vec<ColumnId>,
    /// The sort keys by which the already sorted branches are merged (PostgreSQL's Merge Append). If there are none,
    /// the branches are concatenated.
    pub merge_keys: Vec<SortKey>,
    /// Run-time partition pruning: each time the node starts, it skips the branches that cannot have matching rows.
    pub pruning: Option<Pruning>,
}

/// Computes the INTERSECT or EXCEPT of two inputs.
#[derive(Clone, Debug)]
pub struct SetOp {
    /// `true` for INTERSECT, `false` for EXCEPT.
    pub intersects: bool,
    /// Whether duplicates are kept, as with ALL.
    pub all: bool,
    /// The left operand. EXCEPT returns rows of this input.
    pub left: Branch,
    /// The right operand. For EXCEPT, these are the rows to subtract from `left`.
    pub right: Branch,
    /// The output registers (value slots), one per result column.
    pub columns: Vec<ColumnId>,
    /// The keys by which rows are compared for equality. They refer to `columns`.
    pub keys: Vec<SortKey>,
}

/// Evaluates a recursive WITH query: runs `initial` once, then repeats `recursive` until it yields no new rows.
#[derive(Clone, Debug)]
pub struct RecursiveUnion {
    /// A pseudo-column that identifies the work table and holds the iteration number. Each [`WorkTableScan`] depends on
    /// it like on an outer column, so results cached above the scan are invalidated in every iteration.
    pub work_table: ColumnId,
    /// The non-recursive term.
    pub initial: Branch,
    /// The recursive term.
    pub recursive: Branch,
    /// The output registers (value slots), one per result column.
    pub columns: Vec<ColumnId>,
    /// The keys by which duplicate rows are removed; `None` for UNION ALL.
    pub distinct: Option<Vec<SortKey>>,
}
