//! Queries and their clauses.
//!
//! Queries nest in levels. A subquery in an expression, a subquery in FROM, an operand of a set operation and a WITH
//! query are each one level below the query that holds them. The clause queries of a [`Write`] are on its own level.

use super::{Column, Expr, FromItem, Modify, Relation, Write};

/// A SELECT, VALUES, set operation or data-modifying statement.
///
/// VALUES is a query over one relation that has [`Relation::values`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Query {
    /// WITH.
    pub ctes: Vec<Cte>,
    /// True if WITH says RECURSIVE.
    pub recursive: bool,
    /// The range table. Joins have no entries: a column of a join is resolved to the columns that it comes from.
    pub relations: Vec<Relation>,
    /// The items of FROM.
    pub from: Vec<FromItem>,
    /// The select list, followed by the keys of sorting, grouping and windows that it lacks.
    pub targets: Vec<Target>,
    /// WHERE.
    pub filter: Option<Expr>,
    /// GROUP BY and HAVING.
    pub grouping: GroupClause,
    /// The windows of WINDOW, then those that OVER defines.
    pub windows: Vec<WindowClause>,
    /// DISTINCT.
    pub distinct_clause: DistinctClause,
    /// The set operation. Its operands are `relations`, `from` is empty, and `targets` are columns of the leftmost
    /// operand that stand for those of the result.
    pub set_op: Option<SetOp>,
    /// ORDER BY.
    pub sort: Vec<SortGroup>,
    /// LIMIT and OFFSET.
    pub limit_clause: LimitClause,
    /// The relations whose rows are locked. A mark on a subquery is repeated on the relations inside it.
    pub row_marks: Vec<RowMark>,
    /// The INSERT, UPDATE, DELETE or MERGE as the statement has it. The rewriter turns it into `write`.
    pub modify: Option<Box<Modify>>,
    /// What the executor does with the query's rows, if the statement modifies data.
    pub write: Option<Box<Write>>,
}

/// The grouping of a query's rows.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GroupClause {
    /// True if the query has GROUP BY, HAVING or an aggregate of its own.
    pub is_grouped: bool,
    /// Every key that GROUP BY mentions.
    pub keys: Vec<SortGroup>,
    /// The items of GROUP BY, if one of them is not a plain key.
    pub sets: Vec<GroupingSet>,
    /// GROUP BY DISTINCT.
    pub is_distinct: bool,
    /// The oids of the primary key constraints that allow the query to read ungrouped columns.
    pub constraint_deps: Vec<u32>,
    /// HAVING.
    pub having: Option<Expr>,
}

/// The removal of duplicates from a query's rows.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DistinctClause {
    /// The keys, beginning with those of [`Query::sort`]. Empty without DISTINCT.
    pub keys: Vec<SortGroup>,
    /// True for DISTINCT ON.
    pub is_on: bool,
}

/// The part of its rows that a query returns.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LimitClause {
    /// OFFSET, a `bigint`.
    pub offset: Option<Expr>,
    /// LIMIT, a `bigint`.
    pub count: Option<Expr>,
    /// WITH TIES.
    pub with_ties: bool,
}

/// A value that a query computes for each row.
#[derive(Clone, Debug, PartialEq)]
pub struct Target {
    /// The column's name.
    pub name: String,
    /// The value.
    pub expr: Expr,
    /// The table or view and the column from 1, if the value is just that column.
    pub origin: Option<(u32, i16)>,
    /// True if the value is only a key, and not part of the result.
    pub junk: bool,
}

/// A key by which rows are sorted or grouped. Its collation is that of its expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SortGroup {
    /// The key's position in [`Query::targets`].
    pub target: usize,
    /// The oid of the operator that holds between an earlier and a later value, or 0 for a type without an order.
    pub operator: u32,
    /// The function of `operator`, or 0.
    pub sort: u32,
    /// The function that tests keys for equality.
    pub equal: u32,
    /// NULLS FIRST, stated or implied.
    pub nulls_first: bool,
    /// True if the keys can be hashed.
    pub hashable: bool,
}

/// An item of GROUP BY.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupingSet {
    /// `()`.
    Empty,
    /// Keys, as positions in [`Query::targets`].
    Simple(Vec<usize>),
    /// ROLLUP of `Simple` items.
    Rollup(Vec<GroupingSet>),
    /// CUBE of `Simple` items.
    Cube(Vec<GroupingSet>),
    /// GROUPING SETS.
    Sets(Vec<GroupingSet>),
}

impl GroupingSet {
    /// Returns how many sets of keys the item stands for.
    fn count(&self) -> usize {
        match self {
            GroupingSet::Empty | GroupingSet::Simple(_) => 1,
            GroupingSet::Rollup(items) => items.len() + 1,
            GroupingSet::Cube(items) => 2_usize.saturating_pow(items.len() as u32),
            GroupingSet::Sets(items) => items.iter().map(GroupingSet::count).fold(0, usize::saturating_add),
        }
    }

    fn expand(&self) -> Vec<Vec<usize>> {
        let keys = |item: &GroupingSet| item.expand().concat();
        match self {
            GroupingSet::Empty => vec![Vec::new()],
            GroupingSet::Simple(keys) => vec![keys.clone()],
            GroupingSet::Rollup(items) => {
                (0..=items.len()).rev().map(|length| items[..length].iter().flat_map(keys).collect()).collect()
            }
            GroupingSet::Cube(items) => {
                let subset = |mask: usize| items.iter().enumerate().filter(move |(at, _)| (mask >> at) & 1 == 1);
                (0..self.count()).map(|mask| subset(mask).flat_map(|(_, item)| keys(item)).collect()).collect()
            }
            GroupingSet::Sets(items) => items.iter().flat_map(GroupingSet::expand).collect(),
        }
    }
}

/// The most grouping sets that a query may have.
const MAX_GROUPING_SETS: usize = 4096;

/// Returns the sets of keys that the items of GROUP BY stand for, smallest first, and each only once if `distinct`.
/// Returns `None` if they are more than 4096.
pub fn expand_grouping_sets(items: &[GroupingSet], distinct: bool) -> Option<Vec<Vec<usize>>> {
    if items.iter().map(GroupingSet::count).fold(1, usize::saturating_mul) > MAX_GROUPING_SETS {
        return None;
    }

    let mut sets = if items.is_empty() { Vec::new() } else { vec![Vec::new()] };
    for choices in items.iter().map(GroupingSet::expand) {
        let extend = |set: &[usize], keys: &[usize]| {
            let mut set = set.to_vec();
            for key in keys {
                if !set.contains(key) {
                    set.push(*key);
                }
            }
            set
        };
        sets = sets.iter().flat_map(|set| choices.iter().map(move |keys| extend(set, keys))).collect();
    }

    if distinct {
        for set in &mut sets {
            set.sort_unstable();
        }
        sets.sort();
        sets.dedup();
    }
    sets.sort_by_key(Vec::len);
    Some(sets)
}

/// The definition of a window.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WindowClause {
    /// Its name in WINDOW.
    pub name: Option<String>,
    /// The window that it builds on.
    pub refname: Option<String>,
    /// PARTITION BY, its own or inherited.
    pub partition: Vec<SortGroup>,
    /// ORDER BY, its own or inherited.
    pub order: Vec<SortGroup>,
    /// True if `order` is inherited.
    pub copied_order: bool,
    /// The frame.
    pub frame: Frame,
}

/// The rows around the current one that a window call sees.
#[derive(Clone, Debug, PartialEq)]
pub struct Frame {
    /// The unit of the offsets.
    pub mode: FrameMode,
    /// Where the frame starts.
    pub start_bound: FrameBound,
    /// Where the frame ends.
    pub end_bound: FrameBound,
    /// EXCLUDE.
    pub exclusion: FrameExclusion,
    /// The offset of the start. It is a `bigint` unless the mode is RANGE.
    pub start: Option<Expr>,
    /// The offset of the end.
    pub end: Option<Expr>,
    /// The `in_range` support function for a RANGE offset of the start, or 0.
    pub start_in_range: u32,
    /// The `in_range` support function for a RANGE offset of the end, or 0.
    pub end_in_range: u32,
    /// True if the window has a frame clause.
    pub is_explicit: bool,
    /// True if the frame clause says BETWEEN.
    pub has_between: bool,
}

impl Default for Frame {
    fn default() -> Frame {
        Frame {
            mode: FrameMode::Range,
            start_bound: FrameBound::UnboundedPreceding,
            end_bound: FrameBound::CurrentRow,
            exclusion: FrameExclusion::NoOthers,
            start: None,
            end: None,
            start_in_range: 0,
            end_in_range: 0,
            is_explicit: false,
            has_between: false,
        }
    }
}

/// What the offsets of a frame measure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameMode {
    /// RANGE: differences of the sort key.
    Range,
    /// ROWS.
    Rows,
    /// GROUPS: sets of peers.
    Groups,
}

/// One end of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameBound {
    /// UNBOUNDED PRECEDING.
    UnboundedPreceding,
    /// An offset PRECEDING.
    Preceding,
    /// CURRENT ROW.
    CurrentRow,
    /// An offset FOLLOWING.
    Following,
    /// UNBOUNDED FOLLOWING.
    UnboundedFollowing,
}

/// The rows that a frame leaves out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameExclusion {
    /// EXCLUDE NO OTHERS.
    NoOthers,
    /// EXCLUDE CURRENT ROW.
    CurrentRow,
    /// EXCLUDE GROUP.
    Group,
    /// EXCLUDE TIES.
    Ties,
}

/// The set operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetKind {
    /// UNION.
    Union,
    /// INTERSECT.
    Intersect,
    /// EXCEPT.
    Except,
}

/// An operand of a set operation.
#[derive(Clone, Debug, PartialEq)]
pub enum SetTree {
    /// The subquery at this position in [`Query::relations`].
    Leaf(usize),
    /// Another set operation.
    Op(Box<SetOp>),
}

impl SetTree {
    /// Returns the positions of the subqueries, from left to right.
    pub fn leaves(&self) -> Vec<usize> {
        match self {
            SetTree::Leaf(at) => vec![*at],
            SetTree::Op(operation) => operation.leaves(),
        }
    }
}

/// A set operation.
#[derive(Clone, Debug, PartialEq)]
pub struct SetOp {
    /// The operator.
    pub kind: SetKind,
    /// ALL.
    pub all: bool,
    /// The first operand.
    pub left: SetTree,
    /// The second operand.
    pub right: SetTree,
    /// The type and modifier of each result column.
    pub columns: Vec<(u32, i32)>,
    /// The collation of each result column, or 0.
    pub collations: Vec<u32>,
    /// How each column is compared. Empty for UNION ALL.
    pub groups: Vec<SortGroup>,
    /// For the UNION of a recursive WITH query, the number of its working table, unique in the statement.
    pub work: Option<usize>,
}

impl SetOp {
    /// Returns the positions of the subqueries, from left to right.
    pub fn leaves(&self) -> Vec<usize> {
        let mut leaves = self.left.leaves();
        leaves.extend(self.right.leaves());
        leaves
    }
}

/// A WITH query.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Cte {
    /// Its name.
    pub name: String,
    /// The column list after the name.
    pub aliases: Vec<String>,
    /// The columns that a reference sees, including those of SEARCH and CYCLE.
    pub columns: Vec<Column>,
    /// The body.
    pub query: Box<Query>,
    /// True if the body refers to itself.
    pub recursive: bool,
    /// MATERIALIZED or NOT MATERIALIZED, if stated.
    pub materialized: Option<bool>,
    /// SEARCH. The rewriter works it into the body.
    pub search: Option<SearchClause>,
    /// CYCLE. The rewriter works it into the body.
    pub cycle: Option<CycleClause>,
    /// If the body modifies data, its position among the WITH queries of the statement that do.
    pub write: Option<usize>,
    /// True if the body is too large to be copied to each reference. It then reads no column of another query.
    pub is_large: bool,
}

/// The SEARCH clause of a recursive query.
#[derive(Clone, Debug, PartialEq)]
pub struct SearchClause {
    /// BY.
    pub columns: Vec<String>,
    /// True for BREADTH FIRST.
    pub breadth: bool,
    /// SET.
    pub seq: String,
}

/// The CYCLE clause of a recursive query.
#[derive(Clone, Debug, PartialEq)]
pub struct CycleClause {
    /// The columns whose repetition is a cycle.
    pub columns: Vec<String>,
    /// SET.
    pub mark: String,
    /// TO, cast to the mark's type.
    pub value: Expr,
    /// DEFAULT, cast to the mark's type.
    pub default: Expr,
    /// USING.
    pub path: String,
}

/// The locking clauses of one relation, combined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RowMark {
    /// The relation's position in [`Query::relations`].
    pub relation: usize,
    /// The strongest of their locks.
    pub strength: LockStrength,
    /// The greatest of their wait policies.
    pub wait: WaitPolicy,
    /// True if the mark only repeats that of an enclosing query.
    pub is_inherited: bool,
}

/// The strength of a locking clause, weakest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LockStrength {
    /// FOR KEY SHARE.
    KeyShare,
    /// FOR SHARE.
    Share,
    /// FOR NO KEY UPDATE.
    NoKeyUpdate,
    /// FOR UPDATE.
    Update,
}

impl LockStrength {
    /// Returns the clause's keywords, such as `FOR UPDATE`.
    pub fn name(self) -> &'static str {
        ["FOR KEY SHARE", "FOR SHARE", "FOR NO KEY UPDATE", "FOR UPDATE"][self as usize]
    }
}

/// What a locking clause does when another transaction holds the row lock. If several clauses cover a table, NOWAIT
/// takes precedence over SKIP LOCKED, and both over waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WaitPolicy {
    /// Wait for the lock.
    Block,
    /// SKIP LOCKED: skip the row.
    Skip,
    /// NOWAIT: fail at once.
    Error,
}
