//! The kv service of a store: answers requests about the regions it leads.
//!
//! ```text
//!   read    raise max_ts → writes in flight? wait → snapshot ─────────────► mvcc ─────► reply
//!   lock    row locks, waiting ─► latches ─► snapshot ────────────────────► mvcc ─────► reply
//!   write   latches ─► snapshot ─► [1PC: publish, choose commit_ts] ─► txn ─► propose ─► reply
//!           └───────────────── held until the batch is applied, or certainly never will be ──────┘
//! ```
//!
//! A validation (SERIALIZABLE) follows the read path. As part of a 1PC, it reads at the chosen commit timestamp:
//!
//! ```text
//!   latches ─► snapshot ─► publish, choose commit_ts, raise max_ts ─► wait for writes ─► snapshot ─► txn ─► propose
//! ```
//!
//! A historical read may be answered by any replica (`follower_read.rs`), and so may a current one after a read
//! barrier (`read_barrier.rs`) or under a read lease (`caches/read_leases.rs`).
//!
//! `dispatch.rs` hands each request to its folder: `read`, `write`, `locks`, `speculation`, `caches` or `sequence`. The
//! operations there are methods of the request's context (`request.rs`) and of the service (`state.rs`). The types
//! that the service holds know neither.
//!
//! A proposal carries its snapshot's term, and is refused if leadership has changed since. Another leader may have
//! written under its own latches in between.
//!
//! A caller may stop waiting at any time: its deadline passes, or its connection breaks and the future is dropped.
//! Latches and in-memory locks are still held until the outcome of the proposal is known (`proposal.rs`).

mod caches;
mod counters;
mod dispatch;
mod feed;
mod locks;
mod pd_time;
mod read;
mod request;
mod safe_point;
mod sequence;
mod speculation;
mod state;
mod store;
mod write;

pub use caches::{lease_registry::ReadLeaseLimits, memory::CacheLimits};
pub use counters::{CachedReadCounts, FollowerReads, LockWaitCounts};
pub use locks::handover::LeaderMove;
pub use read::index_lookup::row_key;
pub use sequence::serve::SequenceFlushGuard;
pub use state::Service;
pub use store::RegionStore;
pub use write::flow_control::Replication;
