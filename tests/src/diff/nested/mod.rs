//! Differential testing of query structure: any query block inside any other (`./dev compat diff --nested`).
//!
//! The statements of [`super`] try many types and functions in flat queries. These have four types and few operators,
//! but nest joins, groups, windows, limits, set operations and subqueries, which is where optimisers go wrong. Each runs
//! on several [`Backend`]s. The first is the reference, so the row executor can take PostgreSQL's place.
//!
//! ```text
//!   seed ─► tables: their rows ─► generate: a statement ─► backends: reference, others ─► shrink ─► summary
//! ```
//!
//! SQL defines the answer of each statement. Every ORDER BY leaves ties only between equal rows, a LIMIT always has an
//! ORDER BY, and no operator fails on some values only. Shrinking keeps these properties.
//!
//! The tables are created once, and a seed only replaces their rows, because spreading a table over the nodes costs as
//! much as a hundred statements.

mod backends;
mod generate;
mod run;
mod shrink;
mod summary;
mod tables;

pub use backends::Backend;
pub use run::{Options, compare_nested, script};
pub use summary::Summary;
