//! A transaction: its state, the handle to it, and how it begins, takes snapshots and returns to savepoints.
//!
//! State: `state` is what all handles share, and `handle` adds what one of them sees, with the snapshot of `read_ts`.
//! Operations: `begin`, `snapshot`, `statement` and `savepoint`. The docs of [`crate::Txn`] name all the others.

pub(super) mod active_timestamps;
mod begin;
pub(super) mod handle;
pub(super) mod read_ts;
pub(super) mod savepoint;
mod snapshot;
pub(super) mod state;
pub(super) mod statement;
pub(super) mod substitute;
