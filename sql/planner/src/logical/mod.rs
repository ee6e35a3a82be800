//! Query blocks, the planner's logical form of a SELECT. `bind` builds them, `rewrite` simplifies them and `upper`
//! plans them.
//!
//! A block may be planned several times, with different pushed-down conditions. All its plans use the same column ids.

mod origin;
mod outer_joins;
mod tree;
mod unique;
mod usage;

use std::rc::Rc;

pub(crate) use origin::BlockOrigin;
pub(crate) use outer_joins::reduce_outer_joins;
use pg::tree::{Column, Expr, Frame, LockStrength, SubLinkKind, WaitPolicy};
pub(crate) use tree::*;
pub(crate) use unique::*;
pub(crate) use usage::ColumnUsage;

use crate::{
    access::{Path, PathGoal, TableRelation},
    expression::Assignments,
    join::JoinTree,
    plan::{ColumnId, GroupingSets, Node, SortKey, Subplan},
};

/// One SELECT. The fields are in the order in which SQL applies the clauses.
#[derive(Clone, Debug)]
pub(crate) struct QueryBlock {
    /// The FROM and WHERE clauses, as a join tree.
    pub tree: JoinTree,
    pub grouping: Option<Grouping>,
    /// The PARTITION BY and ORDER BY expressions of `windows` that must be computed first.
    pub window_keys: Assignments,
    /// The windows, in evaluation order.
    pub windows: Vec<WindowClause>,
    /// The select list expressions that must be computed, each with its result column. Plain column references are not
    /// included.
    pub projection: Assignments,
    pub distinct: Vec<SortKey>,
    pub is_distinct_on: bool,
    pub sort: Vec<SortKey>,
    pub row_marks: Vec<RowMark>,
    pub limit: LimitClause,
    /// The query block's result columns. The `rewrite` pass drops the unused ones.
    pub output: Vec<ColumnId>,
    /// Whether the block is the query of a view with `security_barrier`.
    pub is_barrier: bool,
    /// The analysed query, for the columnar engine. Any rewrite that changes the block's rows must clear it.
    pub origin: Option<Rc<BlockOrigin>>,
}

/// The aggregation step of a query block: its GROUP BY keys, aggregate calls and HAVING conditions.
#[derive(Clone, Debug, Default)]
pub(crate) struct Grouping {
    /// The group keys that are expressions, and so must be computed before grouping.
    pub inputs: Assignments,
    pub keys: Vec<SortKey>,
    pub calls: Assignments,
    pub sets: Option<GroupingSets>,
    pub having: Vec<Expr>,
}

/// One window definition (an OVER clause), with the window function calls that use it.
#[derive(Clone, Debug)]
pub(crate) struct WindowClause {
    pub partition: Vec<SortKey>,
    pub order: Vec<SortKey>,
    pub frame: Frame,
    pub calls: Assignments,
}

/// The OFFSET and LIMIT clauses of a query block.
#[derive(Clone, Debug, Default)]
pub(crate) struct LimitClause {
    pub offset: Option<Expr>,
    pub count: Option<Expr>,
    pub with_ties: bool,
}

/// A table whose rows are locked by a clause such as FOR UPDATE. Its scan provides all visible columns, plus values
/// such as the row's storage key (see [`crate::plan::ScanColumn`]).
#[derive(Clone, Debug)]
pub(crate) struct RowMark {
    pub table: TableRelation,
    pub strength: LockStrength,
    pub wait: WaitPolicy,
}

/// A relation in FROM that is not a table.
#[derive(Clone, Debug)]
#[allow(clippy::large_enum_variant)]
pub(crate) enum DerivedTable {
    Block(QueryBlock),
    Set(SetOperation),
    /// A VALUES list: the registers (value slots) of its columns, and its rows of expressions.
    Values(Vec<ColumnId>, Vec<Vec<Expr>>),
    Functions(FunctionCalls),
}

/// A UNION, INTERSECT or EXCEPT over query blocks.
#[derive(Clone, Debug)]
pub(crate) struct SetOperation {
    pub kind: SetOperator,
    pub all: bool,
    /// The inputs: two, or more for [`SetOperator::Union`]. Each has one output column for each of `columns`.
    pub inputs: Vec<QueryBlock>,
    pub columns: Vec<ColumnId>,
    /// The keys by which rows are compared for equality; empty for UNION ALL.
    pub keys: Vec<SortKey>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SetOperator {
    Union,
    Intersect,
    Except,
    /// The UNION between the two terms of a recursive WITH query. The field is the pseudo-column that identifies the
    /// query's work table.
    Recursive(ColumnId),
}

/// A FROM item that calls a function, or several functions with ROWS FROM.
#[derive(Clone, Debug)]
pub(crate) struct FunctionCalls {
    pub alias: String,
    /// Each function call, with the names and types of the columns that it returns.
    pub calls: Vec<(Expr, Vec<Column>)>,
    /// The output columns: the results of all function calls, followed by the row number for WITH ORDINALITY.
    pub columns: Vec<ColumnId>,
    /// Whether the calls are inside a subquery, which may run several times.
    pub is_nested: bool,
}

/// A subquery inside an expression. It is planned lazily, because constant folding may remove it.
#[derive(Debug)]
#[allow(clippy::large_enum_variant)]
pub(crate) enum SubLink {
    Unplanned(SubQuery),
    Planned {
        plan: Subplan,
        /// Whether an EXISTS was planned as a hashed IN. That can yield NULL, which must be converted to false.
        is_hashed_exists: bool,
        /// The number of expressions that run this subplan. There can be several if the subquery defines a column of a
        /// pulled-up view, because each use of that column gets a copy of its expression.
        readers: usize,
    },
    /// A temporary placeholder that takes the subquery's place while the planner works on it.
    Taken,
}

#[derive(Debug)]
pub(crate) struct SubQuery {
    pub kind: SubLinkKind,
    pub block: QueryBlock,
    /// For ANY, ALL and row comparisons: the expression that compares the outer values with a row of the subquery.
    pub test: Option<Expr>,
    /// The lowest column id of the query that directly contains the subquery. Lower ids belong to queries further out.
    pub level_start: ColumnId,
    /// Whether the subquery's parent query has a FROM clause.
    pub has_level_rows: bool,
    /// For the subquery of `UPDATE … SET (a, b) = (SELECT …)`: the columns of the row that is being updated.
    pub updated_row: Vec<ColumnId>,
}

/// A cached plan of a [`DerivedTable`], with the conditions and goal that it was made for.
pub(crate) struct DerivedPath {
    pub id: usize,
    pub conditions: Vec<Expr>,
    pub goal: PathGoal,
    pub path: Path,
}

impl QueryBlock {
    /// Creates a query block that outputs the registers (value slots) `output` of `tree`, with no grouping, sorting or
    /// other clause.
    pub fn new(tree: JoinTree, output: Vec<ColumnId>) -> Self {
        QueryBlock {
            tree,
            grouping: None,
            window_keys: Vec::new(),
            windows: Vec::new(),
            projection: Vec::new(),
            distinct: Vec::new(),
            is_distinct_on: false,
            sort: Vec::new(),
            row_marks: Vec::new(),
            limit: LimitClause::default(),
            output,
            is_barrier: false,
            origin: None,
        }
    }

    /// Returns whether the block has no grouping, DISTINCT, windows, ORDER BY, LIMIT or OFFSET.
    pub fn is_plain(&self) -> bool {
        let merges = self.grouping.is_some() || !self.distinct.is_empty();
        !merges && self.windows.is_empty() && self.sort.is_empty() && !self.limit.is_present()
    }

    /// Returns the expressions that the query block computes, in reverse order of evaluation: first the select list,
    /// then the window keys, then the group keys.
    pub fn row_assignments(&self) -> impl Iterator<Item = &Assignments> {
        let group_keys = self.grouping.iter().filter(|grouping| grouping.sets.is_none());
        [&self.projection, &self.window_keys].into_iter().chain(group_keys.map(|grouping| &grouping.inputs))
    }
}

impl LimitClause {
    pub fn is_present(&self) -> bool {
        self.offset.is_some() || self.count.is_some()
    }

    /// The value of a constant LIMIT.
    pub fn constant_count(&self) -> Option<i64> {
        self.count.as_ref()?.as_const()?.as_i64()
    }
}

impl DerivedTable {
    /// Returns the registers (value slots) of the relation's result columns.
    pub fn columns(&self) -> &[ColumnId] {
        match self {
            DerivedTable::Block(block) => &block.output,
            DerivedTable::Set(SetOperation { columns, .. })
            | DerivedTable::Values(columns, _)
            | DerivedTable::Functions(FunctionCalls { columns, .. }) => columns,
        }
    }
}

impl Default for DerivedTable {
    fn default() -> Self {
        DerivedTable::Values(Vec::new(), Vec::new())
    }
}

/// Returns a plan node that has the given columns and yields no rows.
pub(crate) fn no_rows(columns: Vec<ColumnId>) -> Node {
    Node::new(crate::plan::NodeKind::Values(crate::plan::Values { columns, rows: Vec::new() }), Default::default())
}
