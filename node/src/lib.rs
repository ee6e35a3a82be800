//! One node without sockets and SQL: cluster bootstrap, store, kv service, PD role, heartbeats and client. The caller
//! supplies all I/O.
//!
//! ```text
//!      calls of other nodes                                       this node's SQL (sql, through server)
//!  probe accept   raft        pd heartbeat      kv                 client            pd client
//!      │           │              │              │                    │                  │
//!  ┌───▼──────┐ ┌──▼─────┐  ┌─────▼────┐   ┌─────▼──────┐       ┌─────▼─────┐      ┌─────▼─────┐
//!  │Membership│ │ frames │  │  PdRole  │   │   KvRpc    │◀──────│kv::Client │─────▶│ PdClient  │
//!  │ founding │ │ checks │  │ pd::     │   │kv::Service │ local └─────┬─────┘      └─────┬─────┘
//!  │ identity │ └──┬─────┘  │ Service  │   └─────┬──────┘             │ NodeRpc::kv      │ NodeRpc::pd
//!  └───┬──────┘    │        └────┬─────┘         │                    ▼                  ▼
//!      │           │   region 1  │               │               other nodes, by AddressBook
//!      ▼           ▼             ▼               ▼
//!    Engine     StoreHandle of raftstore (its core is run by a StoreRunner)
//! ```
//!
//! A node is first opened, then started. Once opened, it knows its data directory and answers probes. Once started, it
//! has joined or founded its cluster and runs a store. The node acts as PD while its store leads region 1.
//!
//! Every message carries its cluster id. Raft traffic and heartbeats also carry the UUID of the sender's data
//! directory. A mismatch is refused with the reason. [`admission`] tells a directory from its copies.
//!
//! This crate has no sockets or threads of its own, and knows no SQL. `server` implements [`NodeRpc`] over gRPC and
//! provides [`StoreThreads`]. The simulator replaces both, and runs the same node in virtual time.

pub mod address_book;
pub mod admission;
pub mod affinity;
pub mod backpressure;
pub mod cpu;
pub mod drain;
pub mod eventual;
pub mod founding;
pub mod frames;
pub mod gc;
pub mod identity;
pub mod kv_rpc;
pub mod links;
pub mod load;
pub mod membership;
pub mod node;
pub mod operator_steps;
pub mod pd;
pub mod public_kv;
pub mod recovery;
pub mod region_size;
pub mod replacement;
pub mod rpc;
pub mod runner;
mod split_borders;
pub mod split_keys;
pub mod verify;
pub mod version;
pub mod warm_up;

pub use ::pd::{GcRules, Rules};
pub use address_book::AddressBook;
pub use membership::{FoundingError, FoundingOutcome, Membership};
pub use node::{Drivers, Node, NodeConfig, StartError};
pub use pd::{PdClient, heartbeat::DiskSpace};
pub use public_kv::PublicKv;
pub use rpc::{CallError, FrameSender, NodeRpc};
pub use runner::{CpuProbe, DiskProbe, StoreRunner, StoreThreads};
pub use version::NodeVersion;
