//! The streaming executor: runs a [`planner::plan::Plan`] row by row, on the session's thread.
//!
//! ```text
//!   Executor ── next_row ──► operator ── next ──► operator … ──► table ──► kv
//!                               └── Execution: registers, subplans, WITH queries, the session as a Backend
//! ```
//!
//! An operator yields a row by assigning registers (one value slot per column), and does no work until a row is
//! requested. Only reads from `kv` are batched. Operators that buffer rows reserve memory from the node's pool, and
//! spill to disk when the pool refuses.
//!
//! This crate does not choose plans, manage transactions or table locks, or talk to the client.
//!
//! Because operators share their registers, a join copies nothing, and no expression runs for a row that nobody asks
//! for. Row locks and constraint checks are batched like reads.

pub mod backend;
pub mod execution;
mod hash_table;
mod incomparable;
mod locator_keys;
mod operator;
pub mod plan_cache;
pub mod routine;
mod run;
pub mod trigger;
mod trigger_call;

pub use locator_keys::LocatorKeys;
pub use operator::modify_table::check_replica_identities;
pub use operator::reversible::{Direction, forward_only};
pub use run::Executor;
pub use trigger_call::call_trigger;
