//! Feeds the simulator's checkers hand-made histories, both correct and faulty.

mod cleared;
mod counter;
mod ledger;
mod raft_invariants;
