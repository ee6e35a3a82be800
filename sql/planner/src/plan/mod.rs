//! Physical plans. The planner builds them, the plan cache keeps them, EXPLAIN shows them and the executor runs them.
//!
//! A plan is immutable and `Send + Sync`. Every value that passes between nodes has a [`ColumnId`], unique in the plan. An execution
//! has one register for each id: a node yields a row by assigning its registers, and an expression reads them. So a join copies
//! nothing, and a correlated subquery or the inner side of a nested loop needs no parameters: it reads the outer registers.

mod columnar;
mod cursor;
mod modify;
mod nextval;
mod node;
mod past_scan;
mod property;
mod read_ranges;
mod recheck;
mod scan;
mod walk;

use std::{borrow::Cow, sync::Arc};

pub use columnar::*;
pub use modify::*;
pub use node::*;
pub use past_scan::*;
pub use pg::eval::{ColumnId, Scalar, SubplanId};
pub use property::*;
pub use recheck::*;
pub use scan::*;

use crate::advice::Steering;

/// The plan of one statement.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The root node of the statement's plan tree.
    pub root: Node,
    /// The registers (value slots) of the result's columns, in order. Empty for a write without RETURNING.
    pub output: Vec<ColumnId>,
    /// The type and name of each register (a slot that holds one column value at run time), indexed by [`ColumnId`].
    pub columns: Vec<PlanColumn>,
    /// The subqueries of expressions, by [`SubplanId`].
    pub subplans: Vec<Subplan>,
    /// The plans of the materialized WITH queries, indexed by [`CteScan::cte`].
    pub ctes: Vec<CtePlan>,
    /// Number of nodes: every [`Node::id`] is below it.
    pub node_count: usize,
    /// The id of the Project or Values node that draws the sequence values of many rows at once, if there is one.
    pub nextval_batch_node: Option<usize>,
    /// The key range of each index that a scan reads; twice if the scan is likely to need several requests.
    pub read_ranges: std::sync::Arc<[proto::KeyRange]>,
    /// The relations in the bodies of the inlined functions, which the statement itself does not mention.
    pub inlined_mentions: Vec<pg::tree::RelationMention>,
    /// Why query blocks over large tables are not run by the columnar engine.
    pub columnar_refusals: Vec<ColumnarRefusal>,
    /// The settings and the advice under which the plan was made.
    pub steering: Steering,
}

/// The type and name of one register (a value slot of the executor).
#[derive(Clone, Debug)]
pub struct PlanColumn {
    /// The `pg_type.oid` of the column's type.
    pub type_oid: u32,
    /// The alias of the relation that the column belongs to; empty for a computed value.
    pub relation: Arc<str>,
    /// The column's name; empty for a computed value, which EXPLAIN shows as its expression.
    pub name: Cow<'static, str>,
}

/// The plan of a subquery that appears in an expression.
#[derive(Clone, Debug)]
pub struct Subplan {
    /// How the subquery's rows become one value.
    pub kind: SubplanKind,
    /// The root node of the subquery's plan.
    pub root: Node,
    /// The registers (value slots) of the subquery's result columns.
    pub output: Vec<ColumnId>,
    /// The columns of outer queries that the subquery reads, directly or through nested subqueries and WITH queries.
    /// Its result is reused while their values stay the same.
    pub outer_columns: Vec<ColumnId>,
    /// Whether the subquery's result must never be reused, because the subquery is volatile and reads columns of the
    /// query that directly contains it.
    pub reruns: bool,
    /// For a volatile subquery: the columns of its parent query that it reads. They are treated as changed for every
    /// outer row, so that nodes inside the subquery never reuse a result cached for an earlier row.
    pub row_columns: Vec<ColumnId>,
}

impl Subplan {
    /// Creates the plan of a subquery whose result depends only on the outer columns that it reads.
    pub(crate) fn new(kind: SubplanKind, root: Node, output: Vec<ColumnId>) -> Self {
        Subplan {
            kind,
            outer_columns: root.outer_columns.clone(),
            root,
            output,
            reruns: false,
            row_columns: Vec::new(),
        }
    }
}

/// How the rows of a subquery become one value (PostgreSQL manual, 9.23).
#[derive(Clone, Debug)]
pub enum SubplanKind {
    /// `EXISTS (SELECT …)`: true if the subquery returns a row.
    Exists,
    /// A scalar subquery: the value of its only row, or NULL if it has none. Fails with 21000 for several rows.
    Scalar,
    /// The subquery of `SET (a, b) = (SELECT …)`: its only row as a record, or NULL if it has none.
    Row,
    /// `ARRAY(SELECT …)`: the values of all rows, collected into an array.
    Array,
    /// `x op ANY (SELECT …)`: true if this comparison is true for some row of the subquery. The comparison reads that
    /// row from [`Subplan::output`].
    Any(Scalar),
    /// `x op ALL (SELECT …)`: true if this comparison is true for every row of the subquery.
    All(Scalar),
    /// A row comparison with the subquery's only row, if any.
    RowCompare(Scalar),
    /// `(a, …) IN (SELECT …)`, answered from a hash table of the subquery's rows, with SQL's rules for NULL.
    Hashed(Vec<JoinKey>),
}

/// A materialized WITH query. Its rows are computed once, as far as its readers request them.
#[derive(Clone, Debug)]
pub struct CtePlan {
    /// The query's name in the statement.
    pub name: String,
    /// The root node of the WITH query's plan.
    pub root: Node,
    /// The registers (value slots) of the query's result columns.
    pub output: Vec<ColumnId>,
    /// The columns of outer queries that this WITH query reads. If one has changed when a scan of the WITH query
    /// starts, its rows are recomputed.
    pub outer_columns: Vec<ColumnId>,
    /// Whether the query modifies data, and so must run to completion when the statement ends.
    pub writes: bool,
}
