//! A replicated, range-partitioned, ordered byte map: one Raft group per region, all groups of a process in one store.
//!
//! Through a [`StoreHandle`], callers propose batches of operations to a region and take linearizable snapshots of it,
//! on the store that leads the region. Requests take these paths:
//!
//! ```text
//!   propose(target, batch)                               snapshot(target)
//!        │ Inbox                                             │ lease holds? ── yes ──► engine snapshot, from any thread
//!        ▼                                                   │ no: ReadIndex through the inbox
//!   StoreCore::turn ── Replica (raft-rs) ──► entry           ▼
//!        │ LogWrite: one append, one sync for all regions   turn ──► heartbeats ──► quorum ──► applied ──► snapshot
//!        │ sends: to the followers, at once
//!        ▼ LogWritten + acknowledgements
//!   turn ──► committed ──► Applier: data and apply state in one engine batch ──► answer
//! ```
//!
//! The crate's logic is in two pure state machines, `region` and `store`, which use no I/O, clock or randomness:
//!
//! - [`region`]: one replica. raft-rs, batching, the leader's lease, ReadIndex, elections, log truncation.
//! - [`store`]: all replicas of a process. It makes one log write per turn, holds acknowledgements and votes until that
//!   is durable, and loads replicas at startup. Other threads reach it through [`StoreHandle`].
//! - [`snapshot`]: building, sending and installing a region's state as files, in production and in the simulator.
//! - [`verify`]: checks that a region's replicas hold the same data at the same log index.
//! - [`debt`]: which writes a store holds back while its state engine is behind.
//! - [`damage`]: what a store may still do when its files are damaged.
//! - [`encryption`]: the keys and formats with which both engines encrypt their files.
//! - [`read_errors`]: reads that the disk has failed, which are repeated before they count as damage.
//! - [`driver`]: the production threads. The simulator instead calls the same [`StoreCore::turn`] from its events.
//!
//! Regions are split, moved and merged online; see [`region`], and `region::merge` and its sibling modules for the
//! correctness arguments.
//!
//! The disk is behind two traits: [`engine::Engine`] (RocksDB, memory) for the state and [`log::LogEngine`]
//! (raft-engine, memory) for the Raft log; [`keys`] documents their layout. Only the log is synced on the commit path.
//! A crash may lose the state engine's latest writes, which are then replayed from the log. The log is therefore never
//! truncated past the state engine's last sync. It is kept for absent peers only up to a limit; a peer that returns
//! later gets a snapshot.
//!
//! What it does not do: transactions, versions, locks (`kv`); deciding where regions live (`pd`); sockets
//! (`server`, behind [`Transport`]).

pub mod api;
pub mod apply;
mod backoff;
pub mod clock;
pub mod config;
pub mod damage;
pub mod debt;
pub mod driver;
pub mod effect;
pub mod encryption;
pub mod engine;
mod handle;
pub mod keys;
pub mod log;
pub mod metrics;
mod raft_logger;
pub mod read_errors;
pub mod region;
mod repair;
pub mod snapshot;
pub mod store;
pub mod trace;
pub mod transport;
pub mod verify;

pub use api::{AdminError, NewRegion, PeerChange, PeerProgress, ProposeError, RegionSnapshot, Target};
pub use apply::Applier;
pub use backoff::Backoff;
pub use clock::{Instant, MonotonicClock};
pub use config::{DEFAULT_DISK_RESERVE, Limits, LogBounds, Planted, StoreConfig, TIGHT_DISK_MARGIN};
pub use effect::{Effects, Event, LogConflict};
pub use handle::{AppliedMerge, Leadership, ReplicaStatus, StoreHandle, Tenure, together, wake_together};
pub use metrics::Metrics;
pub use region::{
    ReplicaView, Role,
    merge::{MergeState, PreparedMerge, version_after_merge},
};
pub use snapshot::SnapshotDriver;
pub use store::{BootError, StoreCore, bootstrap};
pub use transport::Transport;
