//! The columnar engine: large read-only query blocks over Arrow batches. The only crate that links DataFusion.
//!
//! ```text
//!   ColumnarBlock ── binder ──► logical plan ── optimizer ──► adaptive: early steps, then the rest ──► run ──► batches
//!                                                                  │
//!                                                    physical ── step ── distributed ──► tasks on all nodes
//!                                                                  │
//!                                                                 scan ──► column blocks on the stores
//! ```
//!
//! This crate decides what a plan means, and DataFusion executes it: `state` lists the few of its rules that run.
//!
//! The planner offers query blocks to the [`Engine`], and always keeps a row-at-a-time plan as a fallback. So the
//! engine only has to cover common analytical queries. It declines any query that it does not support. If it hits one
//! of its own limits, it gives up before returning its first row.

mod adaptive;
mod binder;
mod cost;
mod counted_rows;
mod distributed;
mod engine;
mod estimate;
mod explain;
mod export;
mod expression;
mod failure;
mod join_runner;
mod kernel;
mod memory_pool;
mod operator;
mod optimizer;
mod physical;
mod poll_queue;
mod probe_slicer;
mod query_lease;
mod repeat_check;
mod run;
mod scan;
mod scan_turns;
mod spill_files;
mod state;
mod step;
mod subplan;
mod task_scope;

pub use distributed::{Admission, Cluster, ExchangeChannel, share_of_request};
pub use engine::{Engine, Limits};
pub use scan::store::RowScan;
