//! The session's transaction from BEGIN to COMMIT or ROLLBACK. Its state is `state::transaction`.
//!
//! ```text
//!   idle ── control, or any statement ──► open ── commit ── publication ──► idle
//!                                          │ ▲
//!                         rollback, after  │ │ savepoint: ROLLBACK TO
//!                                an error  ▼ │
//!                                         failed ── rollback ──► idle
//! ```
//!
//! `access` begins the KV transaction and takes snapshots, `table_locks` locks tables, and `retry` says when a failed
//! attempt may run again.

mod access;
mod access_mode;
mod admission;
pub(crate) mod as_of;
mod commit;
mod commit_wait;
mod constraints;
pub(super) mod control;
mod old_snapshot;
mod placement;
mod prepared;
mod publication;
pub(super) mod recording;
pub(super) mod retry;
mod rollback;
pub(super) mod savepoint;
pub(super) mod serializable;
pub(super) mod snapshots;
pub(super) mod table_locks;
pub(crate) mod tables_in_use;
mod triggers;
mod undo;
