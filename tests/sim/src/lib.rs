//! The deterministic simulator: runs a whole cluster in one thread, driven by a seed.
//!
//! ```text
//!   sql/         gateways on the nodes, workloads in SQL (feature `sql`)
//!   workload/    clients that record what they saw            check/    checkers of those histories
//!        │                                                        ▲
//!   cluster      N nodes over simulated drivers ── history ───────┘
//!        │
//!   runtime/     virtual time, events, tasks      network    links        disk/    data lost in a crash
//!        ▲
//!   changes      region splits, merges, membership changes, leader transfers
//!   faults       crash, torn write, slow and stalled disk, partition, loss, delay, duplication, pause, clock jump
//! ```
//!
//! A run is a function of its seed and of the code. It prints what it covered; a failure prints seed and
//! commit, and `./dev sim --seed N` replays it with its trace. Every seed runs twice in the tests and must
//! give one trace hash.
//!
//! **Planted bugs** (feature `planted-bugs`) show that the checkers and the faults are effective. Each bug breaks one
//! invariant, and must be found within a stated number of seeds.
//!
//! The simulator has no sockets, no RocksDB and no raft-engine. Those are covered by the contract suites that they
//! share with the in-memory engines (`raftstore`), and by a few clusters of real processes (`tests`).

pub mod changes;
pub mod check;
pub mod cluster;
pub mod coverage;
pub mod disk;
pub mod faults;
pub mod machines;
pub mod network;
pub mod run;
pub mod runtime;
#[cfg(feature = "sql")]
pub mod sql;
pub mod store_host;
pub mod trace;
pub mod transfer;
pub mod workload;
