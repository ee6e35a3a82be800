//! The server process that hosts a node: its configuration, sockets, threads, clocks, files and command line.
//!
//! ```text
//!   psql, drivers                other nodes, ctl            browsers, Prometheus
//!          │                            │                             │
//!  ┌───────▼────────┐            ┌──────▼──────┐               ┌──────▼─────┐
//!  │     pgwire     │            │     rpc     │               │    http    │
//!  │ one task per   │            │ gRPC, both  │               │            │
//!  │ session        │            │ directions  │               │            │
//!  └───────┬────────┘            └──────┬──────┘               └──────┬─────┘
//!          │ session::Session           │ node::Node, NodeRpc         │
//!  ┌───────▼────────┐            ┌──────▼──────────────────────┐      │
//!  │gateway::Gateway├────────────▶ node (raftstore, kv, pd)    ◀──────┘
//!  └────────────────┘  client    └──────┬──────────────────────┘
//!                                       │ engines on disk (data_dir), clock, tasks
//!                                   process: opens, starts and drains all of it
//! ```
//!
//! All I/O is here or in `platform`: sockets ([`pgwire`], [`flight`], [`rpc`], [`http`]), clocks and tasks ([`platform::clock`]),
//! the data directory ([`storage`]), settings ([`config`]), signals and exit codes ([`cli`]). The crates
//! below run unchanged in the simulator, which replaces these parts.
//!
//! This crate holds no database logic. The SQL crates interpret statements, `kv` routes keys, `raftstore` elects
//! leaders, and `pd` places regions.
//!
//! A new connection counts against its port's [`preauth_limit`] limit until [`platform::tls`] or a login has
//! authenticated it.

// A session holds syntax trees, whose types nest deeply; the compiler walks them to prove that its task is `Send`.
#![recursion_limit = "256"]

pub mod cli;
pub mod config;
pub mod console;
pub mod diagnostics;
pub mod flight;
pub mod http;
pub mod logging;
pub mod memory;
pub mod metrics;
pub mod password;
pub mod pgwire;
pub mod preauth_limit;
pub mod process;
pub mod publishers;
pub mod replication_status;
pub mod rpc;
pub mod storage;
pub mod telemetry;
