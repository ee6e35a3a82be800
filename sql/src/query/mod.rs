//! Statements over many rows: from an analysed statement to rows, over DataFusion and the regions.
//!
//! ```text
//!   pg::Statement ── binder ──► LogicalPlan ── optimise ──► physical plan ── start(reader) ──► Rows
//!                    PostgreSQL's meaning       DataFusion's
//! ```
//!
//! [`binder`] plans, DataFusion optimises and runs, [`scan`] reads tables region by region, [`lookup`] runs correlated subqueries that are no
//! joins, [`catalog`] and [`cluster`] have the rows of system tables, [`explain`] tells what would be read, [`normalise`] finds the shape by
//! which key plans are kept.
//!
//! What it does not do: write (what DML writes comes from [`binder::write`]), open or end transactions, talk to clients, decide what a
//! value looks like as text.

pub mod binder;
pub mod cluster;
mod cte_scan;
pub mod engine;
pub mod estimate;
mod expected;
pub mod explain;
pub mod failure;
pub mod join_order;
pub mod lookup;
pub mod normalise;
pub mod ordered;
pub mod plan;
pub mod profile;
pub mod run;
pub mod scan;
mod short_circuit;
mod statistics;
pub mod system;
pub mod types;
pub mod values;

pub use engine::{physical_plans, planner_runs};
pub use plan::Rows;
