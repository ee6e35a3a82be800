//! The size of the threads' stacks, and the limits on nesting that fit it.
//!
//! Every pass over a statement recurses on its tree, also `Clone` and `Drop`, which cannot fail. So a pass does not
//! check the stack. Instead, whatever builds a tree bounds its depth:
//!
//! | tree | bound | beyond it |
//! | --- | --- | --- |
//! | the grammar's | [`MAX_PARSE_DEPTH`], measured on its tokens | 54001 |
//! | the analysed one, with its views and rules | [`MAX_DEPTH`] | 54001 |
//! | the plan, which nests the items of FROM and the queries of WITH | [`MAX_DEPTH`] | 54001 |
//! | a `jsonpath`'s | [`MAX_PARSE_DEPTH`] | 54001 |
//! | an inlined function or subquery | a few hundred levels | it is not inlined |
//! | DataFusion's | `planner::columnar::block` | the executor runs the block |
//! | sqlparser's | `syntax::candidate` | the statement gets no key plan |
//! | calls of users' functions, and the steps of a running `jsonpath` | the stack that they have used, in [`StackGuard`](crate::StackGuard) | 54001 |
//!
//! The limits count levels rather than bytes, so that every build accepts the definitions that another has stored.

use rupg_common::Error;

/// The stack size, in bytes, of each thread that may parse, plan or run a statement. Only the pages that a thread touches
/// take memory. Unoptimised code has frames that are several times as large.
pub const THREAD_STACK_BYTES: usize = if cfg!(debug_assertions) { 256 << 20 } else { 64 << 20 };

/// The deepest nesting of an analysed statement, in levels of an expression. PostgreSQL's default stack holds somewhat
/// fewer.
pub const MAX_DEPTH: usize = 5_000;

/// The levels of [`MAX_DEPTH`] that a query, a join or a set operation counts for. The planner needs far more stack for
/// one of these than for a level of an expression.
pub const RELATION_LEVELS: usize = 4;

/// The deepest nesting of a parse tree. It exceeds [`MAX_DEPTH`], because the text of a stored definition spells out
/// casts, and because the grammar nests a chain of UNIONs, which the analyser reads as a list.
pub const MAX_PARSE_DEPTH: usize = 10_000;

/// Returns the error for nesting beyond a limit (54001).
pub fn too_deep() -> Error {
    pg_error!(STATEMENT_TOO_COMPLEX, "stack depth limit exceeded")
}
