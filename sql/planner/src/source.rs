//! What the planning of writes and row locks needs from the planning of queries.

use std::collections::BTreeMap;

use catalog::error::SqlResult;
use pg::tree::{Expr, Query};

pub(crate) use crate::logical::RowMark;
use crate::{
    access::TableRelation,
    plan::{Branch, Node, RecheckStep},
    state::PlannerState,
};

/// Plans the query parts of a write statement. The statement's WITH queries are already in scope, so the `write` and
/// `ctes` fields of the given queries are ignored.
pub(crate) trait QueryPlanner<'a> {
    fn state(&mut self) -> &mut PlannerState<'a>;

    /// Plans a whole query, such as the rows of INSERT, with one register for each non-junk target.
    fn plan_rows(&mut self, query: &Query) -> SqlResult<Branch>;

    /// Plans FROM and WHERE of a write whose table is the relation `target` of `query`.
    fn plan_source(&mut self, query: &Query, target: usize) -> SqlResult<WriteSource>;

    /// Binds a clause, such as RETURNING, that reads given rows. `rows` has the columns of each relation by attribute
    /// number. Whole-row references are built from them, and any other missing column fails with 0A000.
    fn plan_clause(&mut self, clause: &Query, rows: Vec<BTreeMap<i16, Expr>>) -> SqlResult<Clause>;
}

/// The plan of the rows that UPDATE, DELETE or MERGE processes.
pub(crate) struct WriteSource {
    /// The plan of FROM and WHERE. It does not compute the targets.
    pub node: Node,
    /// The query's targets over the registers of `node`. The analyser's row version id is replaced by the row's key.
    pub targets: Vec<Expr>,
    /// The written table, with a register for each visible column and for each other [`crate::plan::ScanColumn`].
    pub table: TableRelation,
    pub recheck: Vec<RecheckStep>,
}

/// The folded expressions of a clause.
pub(crate) struct Clause {
    pub filter: Option<Expr>,
    pub targets: Vec<Expr>,
}
