//! Writes: `commands` runs the commit protocol under latches, and `proposal` takes the result through Raft.
//!
//! `validate`, `spill` and `load` serve serializable transactions, large ones and bulk loads. `throttle` delays writes.
//! The other files are the state of these operations.

pub(super) mod callers;
mod commands;
pub(super) mod decided_commits;
pub(super) mod flow_control;
pub(super) mod latch_table;
mod load;
mod proposal;
pub(super) mod pushed_commit_txns;
mod spill;
mod throttle;
mod validate;
