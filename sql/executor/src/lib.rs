//! The streaming executor: runs a [`planner::plan::Plan`] row by row, on the session's thread.
//!
//! ```text
//!   Executor ── next_row ──► operator ── next ──► operator … ──► table ──► kv
//!                               └── Execution: registers, subplans, WITH queries, the session as a Backend
//! ```
//!
//! An operator yields a row by assigning registers, and does no work until it is asked for a row. Only reads from `kv` come in
//! batches. Operators that hold rows reserve memory from the node's pool, and write to disk what the pool refuses.
//!
//! Not here: the choice of a plan, transactions, table locks and the client.

pub mod backend;
pub mod execution;
mod hash_table;
mod incomparable;
mod locator_keys;
mod operator;
pub mod plan_cache;
mod quicksort;
mod run;
mod sorter;
pub mod trigger;

pub use run::Executor;
