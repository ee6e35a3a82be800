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
//!   link_faults  links that fail for longer than any timeout, and the check of progress
//!   changes      region splits, merges, membership changes, leader transfers
//!   faults       crash, torn write, slow and stalled disk, partition, loss, delay, duplication, pause, clock jump
//! ```
//!
//! A run depends only on its seed and on the code. It prints the faults and events that it covered. A failure prints
//! the seed and the git commit, and `./dev sim --seed N` replays it with a trace. The tests run seeds twice, and both
//! runs must give the same trace hash.
//!
//! **Planted bugs** (feature `planted-bugs`) are bugs that are injected on purpose, to show that the checkers and the
//! faults are effective. Each breaks one invariant, and must be found within a stated number of seeds.
//!
//! The simulator has no sockets, no RocksDB and no raft-engine. Those are covered by the contract suites that they
//! share with the in-memory engines (`raftstore`), and by a few clusters of real processes (`tests`).

pub mod changes;
pub mod check;
pub mod cluster;
pub mod coverage;
pub mod disk;
pub mod faults;
pub mod link_faults;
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
