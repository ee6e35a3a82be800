//! Writing: a transaction keeps its writes in memory until it commits or spills them (`commit`).
//!
//! State: the `buffer` with its `undo_marks` and write `history`, the `reinsert`ed keys, and the `quota`.
//! Operations: `put` sets and deletes keys, and `insert` those that must be new.

pub(super) mod buffer;
mod history;
pub(super) mod insert;
mod put;
pub(super) mod quota;
pub(super) mod reinsert;
pub(super) mod undo_marks;
