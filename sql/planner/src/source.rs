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

/// Plans the queries inside a write statement, such as its source rows. The `write` and `ctes` fields of the given
/// queries are ignored: the caller handles the write, and the WITH queries are already in scope.
pub(crate) trait QueryPlanner<'a> {
    fn state(&mut self) -> &mut PlannerState<'a>;

    /// Plans a whole query, such as the rows of INSERT, with one register (value slot) for each non-junk target.
    fn plan_rows(&mut self, query: &Query) -> SqlResult<Branch>;

    /// Plans the FROM and WHERE of an UPDATE, DELETE or MERGE. `target` is the index of the written table in `query`.
    fn plan_source(&mut self, query: &Query, target: usize) -> SqlResult<WriteSource>;

    /// Plans a clause, such as RETURNING, that reads rows supplied by the caller. `rows` has each relation's column
    /// expressions by attribute number. A whole-row reference is built from them; any other column that they lack fails
    /// with 0A000.
    fn plan_clause(&mut self, clause: &Query, rows: Vec<BTreeMap<i16, Expr>>) -> SqlResult<Clause>;
}

/// The plan of the rows that UPDATE, DELETE or MERGE processes.
pub(crate) struct WriteSource {
    /// The plan of FROM and WHERE. The expressions in `targets` are not part of it.
    pub node: Node,
    /// The query's target expressions, which read the registers (value slots) of `node`. The target that identifies the
    /// old row yields that row's storage key.
    pub targets: Vec<Expr>,
    /// The written table. It has a register (value slot) for each visible column, and for the row's `ctid`, `tableoid`,
    /// key and value.
    pub table: TableRelation,
    pub recheck: Vec<RecheckStep>,
}

/// The condition and the expressions of a clause such as RETURNING or DO UPDATE, with constants folded.
pub(crate) struct Clause {
    pub filter: Option<Expr>,
    pub targets: Vec<Expr>,
}
