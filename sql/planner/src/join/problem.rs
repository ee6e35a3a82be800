//! The input of join planning: the FROM and WHERE clauses of one query block.
//!
//! A column that none of the joined relations produces belongs to an outer query, and counts as an unknown constant.

use catalog::error::SqlResult;
use pg::tree::Expr;

use crate::{
    access::{AccessCatalog, Path, PathGoal, TableRelation},
    advice::Target,
    columns::Columns,
    plan::{ColumnId, JoinType, PastScan, SystemScan},
};

/// FROM and WHERE of a query block, with the columns and the order that the block needs from them.
#[derive(Clone, Debug)]
pub struct JoinProblem {
    /// The relations to join, with their WHERE and ON conditions.
    pub tree: JoinTree,
    /// The columns that are needed after the joins, and so must be in their output.
    pub needed: Columns,
    /// The wanted order and number of rows.
    pub goal: PathGoal,
}

/// The FROM and WHERE clauses as a tree, nested as in the statement. A condition may still contain ANDs.
#[derive(Clone, Debug)]
pub enum JoinTree {
    /// A stored table, with its partitions or inheritance children.
    Table(TableRelation),
    /// A system table or a sequence. The scan's `key` and `filter` are still empty, and are chosen during planning.
    System(SystemScan),
    /// A subquery, a function, VALUES or a WITH query.
    Derived(DerivedRelation),
    /// An inner join of any number of inputs. With no inputs it yields one row without columns.
    Inner {
        /// The joined relations; any number of them.
        items: Vec<JoinTree>,
        /// The conditions from WHERE or ON that the joined rows must satisfy.
        conditions: Vec<Expr>,
    },
    /// An outer, semi or anti join.
    Outer {
        /// The join type: left, full, semi or anti. The columns of a semi join's `right` side are never read above it.
        join_type: JoinType,
        /// The left input. A left, full or anti join keeps its rows that have no match.
        left: Box<JoinTree>,
        /// The right input, which is NULL-extended in a left join. It may reference the relations before it (LATERAL).
        right: Box<JoinTree>,
        /// The join conditions (the ON clause).
        conditions: Vec<Expr>,
    },
    /// Computes expressions below an outer join, which may then make them NULL (PostgreSQL's PlaceHolderVar).
    Project {
        /// The rows over which the expressions are computed.
        input: Box<JoinTree>,
        /// The computed columns with their expressions, evaluated in this order.
        columns: Vec<(ColumnId, Expr)>,
    },
}

/// A subquery, a function, VALUES or a WITH query in FROM.
#[derive(Clone, Debug)]
pub struct DerivedRelation {
    /// Where the relation's plan comes from.
    pub source: DerivedSource,
    /// The relation's name in plan advice; `None` for one that the planner has made up.
    pub target: Option<Target>,
    /// The columns that the relation produces.
    pub columns: Vec<ColumnId>,
    /// The columns from outside that the relation reads, such as LATERAL references.
    pub outer_columns: Vec<ColumnId>,
    /// Whether the relation calls a volatile function, locks rows or writes. Such a relation is never read ahead, and
    /// only a LATERAL one is run more than once.
    pub is_volatile: bool,
    /// The relation's unique keys, each as a subset of `columns`. An empty key means that there is at most one row.
    pub unique_keys: Vec<Vec<ColumnId>>,
}

/// Where the plan of a [`DerivedRelation`] comes from.
#[derive(Clone, Debug)]
pub enum DerivedSource {
    /// A table of the past. The scan has all columns, and no keys yet.
    Past(PastScan),
    /// A relation that is already planned. No conditions can be pushed into it, so they are tested above it.
    Node(crate::plan::Node),
    /// A subquery that is not planned yet. [`JoinHost::plan_subquery`] may plan it several times, with different
    /// conditions pushed down.
    Subquery {
        /// The id by which the `JoinHost` knows the subquery.
        id: usize,
        /// The subquery's output columns whose join conditions can be pushed down into it. Without such a condition, it
        /// is not worth rerunning the subquery for each outer row.
        pushable: Vec<ColumnId>,
    },
}

/// A callback that the join planner uses to plan the subqueries in FROM.
pub trait JoinHost: AccessCatalog {
    /// Plans the [`DerivedSource::Subquery`] `id`, filtered by `conditions`. The plan outputs at least those of the
    /// subquery's columns that are in `needed`.
    fn plan_subquery(&mut self, id: usize, conditions: Vec<Expr>, needed: &Columns, goal: &PathGoal)
    -> SqlResult<Path>;
}
