//! The cost-based planner: an analysed statement in, a [`plan::Plan`] out.
//!
//! ```text
//!   Query ─► bind ─► rewrite ─► upper ─► finalize ─► Plan
//!                                 └─► join ─► access ─► cost
//! ```
//!
//! - `bind` builds the query blocks of `logical`: columns become registers (the executor's value slots), and views and
//!   subqueries are pulled up.
//! - `rewrite` folds constants, reduces and removes outer joins, and drops unread columns.
//! - `upper` plans the operations above the joins: grouping, windows, set operations, ORDER BY and LIMIT. `modify`
//!   plans writes and row locks.
//! - `columnar` offers large read-only blocks to the columnar engine.
//! - `advice` has the `enable_…` settings and plan advice, and `constraints` tells which nodes go against them.
//! - `finalize` numbers the nodes, and finds the registers that pass between them.

pub mod access;
pub mod advice;
mod bind;
mod columnar;
mod columns;
pub mod constraints;
pub mod cost;
mod deferred_columns;
pub mod explain;
mod expression;
mod finalize;
pub mod index_advice;
pub mod join;
mod logical;
mod modify;
pub mod plan;
mod rewrite;
mod source;
mod state;
pub mod triggers;
mod upper;

use catalog::error::SqlResult;
use pg::eval::predicate;
pub use state::PlanRequest;

/// Plans a query or a write. Fails with 22012 or similar if constant folding fails, 0A000 for an unsupported construct,
/// and 57014 after a cancel.
pub fn plan(request: PlanRequest<'_>) -> SqlResult<plan::Plan> {
    request.statement.follow_xmin(request.runtime, &[])?;
    request.runtime.activate();
    pg::interrupt::abortable(|| {
        let mut state = state::PlannerState::new(request);
        let root = bind::plan_statement(&mut state, request.statement.query())?;
        Ok(finalize::finalize(state, root))
    })
}
