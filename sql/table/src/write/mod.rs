//! Writing rows: the sinks of INSERT, UPDATE, DELETE, MERGE and COPY.
//!
//! A sink takes rows of datums in the descriptor's column order, from any of these sources:
//!
//! ```text
//!   fast path, COPY, foreign-key actions ─► Target::{insert, update, delete} ─┬─► RowWriter ─► PendingKeys::verify
//!   the executor, row by row ─────────────────────────────────────────────────┘
//!   large statements that nothing observes ► RunWriter
//!   bulk loads, table rewrites ───────────► BulkWriter::push
//! ```
//!
//! Foreign keys and deferrable constraints are checked at the end of the statement, by [`crate::constraint`].
//! All three store long values beside their rows ([`crate::codec::toast`]).
//! Both writers record the changes of published tables ([`recorder`]).

mod batch;
pub mod bulk;
pub mod conflict;
pub mod entry_locks;
pub mod expression_indexes;
mod history_budget;
pub mod loader;
pub mod locking;
pub mod order;
mod pending_keys;
pub mod recorder;
mod row_ids;
mod row_writer;
mod run_writer;
pub mod speculation;
pub mod target;
mod toast_writer;

pub use batch::{InsertLocks, WriteOptions};
pub use bulk::BulkWriter;
pub use locking::{ConflictCheck, Isolation, RowLocking};
pub use pending_keys::{MAX_ROWS_WITH_PARENTS, PendingKeys};
pub use row_ids::RowIds;
pub use row_writer::{NewVersion, RowWriter, sequential_order};
pub use run_writer::{RowBatch, RowBatchInFlight, RunWriter};
pub use target::Target;
