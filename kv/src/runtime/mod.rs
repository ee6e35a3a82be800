//! What a node runs on: the traits of its drivers, and the scheduling, accounting and supervision of its tasks.
//!
//! - `driver`: the traits for other nodes, PD, clocks and tasks, each with a real and a simulated implementation.
//! - [`supervisor`] restarts the standing tasks, and `jobs` lets the background jobs take turns.
//! - [`resource_group`] tells for which tenant a task works, [`waits`] what it waits for, and [`critical_path`] counts
//!   its round trips.
//!
//! The layers above `kv` run on these too. Nothing here knows the client or the service.

pub mod critical_path;
mod driver;
mod jobs;
pub mod resource_group;
pub mod supervisor;
pub mod waits;

pub use driver::{
    CachedPage, CachedRead, Clock, EntryKeys, GatewayService, Pd, PdError, Reply, RowTest, Rpc, RpcError, ScanChunk,
    ScanSink, Spawn, StoreScan,
};
pub use jobs::{Job, JobKind, JobScheduler};
pub use supervisor::Supervise;
