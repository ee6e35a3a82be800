//! The process around a node: configuration, sockets, threads, clocks, files, wiring, the command line.
//!
//! ```text
//!   psql, drivers          other nodes, ctl            browsers, Prometheus
//!        │                       │                             │
//!  ┌─────▼──────┐         ┌──────▼──────┐               ┌──────▼─────┐
//!  │   pgwire   │         │     rpc     │               │    http    │
//!  │ one session│         │ gRPC, both  │               │            │
//!  │ a task     │         │ directions  │               │            │
//!  └─────┬──────┘         └──────┬──────┘               └──────┬─────┘
//!        │ session::Session          │ node::Node, NodeRpc         │
//!  ┌─────▼──────┐         ┌──────▼──────────────────────┐      │
//!  │session::Gateway├─────────▶ node (raftstore, kv, pd)    ◀──────┘
//!  └────────────┘ client  └──────┬──────────────────────┘
//!                                │ engines on disk (data_dir), clock, tasks
//!                            process: opens, starts and drains all of it
//! ```
//!
//! Everything that touches the world is here or in `platform`: sockets ([`pgwire`], [`rpc`], [`http`]), clocks and tasks
//! ([`platform::clock`]), the data directory ([`platform::data_dir`]), settings ([`config`]), signals and exit codes ([`cli`]). The crates
//! below run unchanged in the simulator, over simulated doors.
//!
//! Not done here: decisions. What a statement means is `sql`'s, where a key lives is `kv`'s, who leads is
//! `raftstore`'s, what should move is `pd`'s.
//!
//! Every connection waits in its port's [`lobby`] until [`platform::tls`] or a login has shown who the client is.

// A session holds syntax trees, whose types nest deeply; the compiler walks them to prove that its task is `Send`.
#![recursion_limit = "256"]

pub mod backup;
pub mod cli;
pub mod config;
pub mod console;
pub mod http;
pub mod lobby;
pub mod logging;
pub mod memory;
pub mod metrics;
pub mod pgwire;
pub mod process;
pub mod rpc;
