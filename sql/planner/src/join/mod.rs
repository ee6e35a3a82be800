//! Chooses the join order and the join methods for one query block.
//!
//! ```text
//!   JoinTree ─► relation ─► graph ──────────► search ─────► build ─► Node
//!               flat lists  where conditions  orders, and   the cheapest
//!                           can be tested     methods
//! ```
//!
//! A plan joins one relation at a time. The right side of an outer, semi or anti join counts as one relation, which may
//! be joined as soon as all relations that its ON condition reads have been joined. This one rule lets such joins be
//! reordered with inner joins and with each other.

mod alternatives;
mod build;
mod equivalence;
mod graph;
mod item_set;
mod method;
mod problem;
mod relation;
mod search;

use catalog::error::SqlResult;
pub use problem::{DerivedRelation, DerivedSource, JoinHost, JoinProblem, JoinTree};

use crate::access::{Path, PathRequest};

/// Returns the cheapest join plan for the sort order and row count that `problem` asks for. Fails if a callback of
/// `host` does.
pub fn plan(host: &mut dyn JoinHost, problem: JoinProblem) -> SqlResult<Path> {
    let JoinProblem { tree, mut needed, goal } = problem;
    needed.extend(goal.order.iter().flat_map(|(expr, _)| host.estimator().columns(expr)));
    relation::flatten_join_tree(host, tree)?.plan(host, PathRequest { conditions: &[], needed: &needed, goal: &goal })
}
