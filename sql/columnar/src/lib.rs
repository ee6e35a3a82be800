//! The columnar engine: large read-only query blocks over Arrow batches. The only crate that links DataFusion.
//!
//! ```text
//!   ColumnarBlock ── binder ──► logical plan ── optimizer ──► physical plan ── run ──► batches
//!                PostgreSQL's meaning          DataFusion's         │
//!                                                                  scan ──► column blocks and fragments on the stores
//! ```
//!
//! The planner offers blocks to the [`Engine`], and keeps a row plan beside each block that it accepts. So the engine only needs
//! to be fast and right on common reports: what it lacks, it declines, and at a limit of its own it gives up before its first row.

mod binder;
mod engine;
mod estimate;
mod explain;
mod failure;
mod kernel;
mod memory_pool;
mod optimizer;
mod ordered;
mod run;
mod scan;
mod state;

pub use engine::{Engine, Limits};
pub use scan::store::RowScan;
