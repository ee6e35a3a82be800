//! The interface through which the planning of a write statement (`modify`) calls the query planner, to plan the
//! statement's source rows and clauses.

use std::collections::BTreeMap;

use catalog::error::SqlResult;
use pg::tree::{Expr, Query};

pub(crate) use crate::logical::RowMark;
use crate::{
    access::TableRelation,
    plan::{Branch, Node, RecheckStep},
    state::PlannerState,
};

/// A pseudo attribute number in the rows of [`QueryPlanner::plan_clause`], for a value that is NULL exactly if the row
/// is missing. A row without it always exists.
pub(crate) const PRESENCE: i16 = pg::tree::PRESENCE_ATTNUM;

/// Plans the queries inside a write statement, such as its source rows. The `write` and `ctes` fields of the given
/// queries are ignored: the caller handles the write, and the WITH queries are already in scope.
pub(crate) trait QueryPlanner<'a> {
    fn state(&mut self) -> &mut PlannerState<'a>;

    /// Plans a whole query, such as the rows of INSERT, with one register (value slot) for each non-junk target.
    fn plan_rows(&mut self, query: &Query) -> SqlResult<Branch>;

    /// Plans the FROM and WHERE of an UPDATE, DELETE or MERGE. `target` is the index of the written table in `query`.
    fn plan_source(&mut self, query: &Query, target: usize) -> SqlResult<WriteSource>;

    /// Plans a clause, such as RETURNING, that reads rows supplied by the caller. For each relation of the clause,
    /// `rows` maps attribute numbers to expressions. Fails with 0A000 if the clause reads a system column that is not
    /// in `rows`.
    fn plan_clause(&mut self, clause: &Query, rows: Vec<BTreeMap<i16, Expr>>) -> SqlResult<FoldedClause>;
}

/// The plan of the rows that UPDATE, DELETE or MERGE processes.
pub(crate) struct WriteSource {
    /// The plan of FROM and WHERE. It does not compute the expressions in `targets`.
    pub node: Node,
    /// The query's target list, as expressions over the columns of `node`. Its row id entry yields the old row's
    /// storage key.
    pub targets: Vec<Expr>,
    /// The target table. Its scan provides every visible column, plus the row's `ctid`, `tableoid`, storage key and
    /// encoded value.
    pub table: TableRelation,
    pub recheck: Vec<RecheckStep>,
}

/// The condition and the expressions of a clause such as RETURNING or DO UPDATE, with constants folded.
pub(crate) struct FoldedClause {
    pub filter: Option<Expr>,
    pub targets: Vec<Expr>,
}
