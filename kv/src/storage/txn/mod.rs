//! The commands of the commit protocol, one per file. It does no I/O: `(snapshot, request) -> (batch, response)`.
//!
//! The caller holds the latches of all keys of the request from before the snapshot until the batch is applied, so
//! what a command reads stays true until what it writes is visible.
//!
//! ```text
//!   prewrite ──► lock on every key, with the value ── commit ──► version, lock gone
//!      │               │   ▲ heartbeat prolongs            (a long value is moved, not written again)
//!      │ 1PC           │
//!      └──► version    └── rollback, or check_txn after the TTL ──► lock gone, at the primary a rollback record
//! ```
//!
//! The primary key decides a transaction's outcome for good: a version there means committed, a rollback record means
//! rolled back. Every command is idempotent: a repeated one finds its own earlier writes.
//!
//! **Async commit** saves the client the second round trip. The transaction is committed as soon as all its keys are
//! locked, at the highest `min_commit_ts` of the locks. Each leader chooses its `min_commit_ts` above all reads it has
//! served (as in 1PC), and never changes it. The primary lock lists the other keys, so after the TTL any client can
//! determine the outcome. If all locks exist, it commits the primary at that timestamp. If one is missing, it writes a
//! rollback record there and rolls back the primary. Either outcome is recorded at the primary first, and is final.
//!
//! **A serializable transaction** commits at a timestamp at which its reads are unchanged (`validate.rs`). If the reads
//! are validated first, 1PC and async commit must use exactly that timestamp. A leader that has served a later read
//! cannot, and writes plain locks instead. The transaction then continues with two-phase commit, and its reads are
//! validated again at the primary's commit timestamp.

pub(crate) mod check_secondaries;
pub(crate) mod check_txn;
pub(crate) mod commit;
pub(crate) mod disk_reserve;
pub(crate) mod heartbeat;
pub mod load;
mod outcome;
pub(crate) mod prewrite;
pub(crate) mod resolve;
pub(crate) mod rollback;
pub(crate) mod runs;
pub(super) mod sorted_writes;
pub(crate) mod spill;
pub(crate) mod validate;

pub use check_secondaries::check_secondaries;
pub use check_txn::check_txn;
pub use commit::commit;
pub use heartbeat::heartbeat;
pub use prewrite::{PrewriteMode, RowBlocker, prewrite, prewrite_failed, prewrite_too_old};
pub use resolve::resolve;
pub use rollback::rollback;
pub use runs::dissolve_runs;
pub use sorted_writes::write_sorted;
pub use spill::{drop_generations, spill};
pub use validate::{Validity, reads_hold, validate};
