//! The simulator's own checkers, in addition to those of the crate `isolation_checker`. Their tests feed them
//! hand-made faulty histories.

pub mod cleared;
pub mod counter;
pub mod ledger;
pub mod pd_invariants;
pub mod raft_invariants;
