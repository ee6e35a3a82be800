//! The server process that hosts a node: its configuration, sockets, threads, clocks and files.
//!
//! ```text
//!   psql, drivers                other nodes, ctl            browsers, Prometheus
//!          │                            │                             │
//!  ┌───────▼────────┐            ┌──────▼──────┐               ┌──────▼─────┐
//!  │    sql_port    │            │     rpc     │               │    http    │
//!  │ one task per   │            │ gRPC, both  │               │            │
//!  │ session        │            │ directions  │               │            │
//!  └───────┬────────┘            └──────┬──────┘               └──────┬─────┘
//!          │ session::Session           │ node::Node, NodeRpc         │
//!  ┌───────▼────────┐            ┌──────▼──────────────────────┐      │
//!  │gateway::Gateway├────────────▶ node (raftstore, kv, pd)    ◀──────┘
//!  └────────────────┘  client    └──────┬──────────────────────┘
//!                                       │ engines on disk (data_dir), clock, tasks
//!                                   process opens and starts all of it, and stop ends it
//! ```
//!
//! All I/O is here or in the crates beside this one: sockets ([`sql_port`], [`flight`], [`rpc`], [`http`]), clocks and
//! tasks ([`platform::clock`]), the data directory ([`storage`]), settings ([`config`]), signals and exit codes (`cli`).
//! The crates below run unchanged in the simulator, which replaces these parts.
//!
//! This crate holds no database logic. The SQL crates interpret statements, `kv` routes keys, `raftstore` elects
//! leaders, and `pd` places regions.
//!
//! A new connection counts against its port's [`platform::preauth_limit`] until [`platform::tls`] or a login has
//! authenticated it.

// A session holds syntax trees, whose types nest deeply; the compiler walks them to prove that its task is `Send`.
#![recursion_limit = "256"]

pub mod config;
pub mod container;
pub mod diagnostics;
pub mod http;
pub mod memory;
pub mod metrics;
pub mod process;
pub mod proxy;
pub mod publishers;
pub mod rpc;
pub mod stop;
pub mod storage;
