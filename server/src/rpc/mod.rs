//! The clients and services for traffic between nodes and from tools. They implement `node`'s network traits.
//!
//! ```text
//!   kv::Client ── Rpc ─────┐                                   ┌─ Kv service ──── kv::Service
//!   node (PD calls) ───────┤   Channels: one HTTP/2            ├─ Pd service ──── PD role
//!   node (founding) ───────┼── connection per address ─────────┼─ Founding ────── node
//!   raftstore ─ Transport ─┘   (lazy, it reconnects)           └─ Raft service ── raftstore
//! ```
//!
//! Short kv calls, timestamp requests, pings and Raft messages bypass gRPC: they travel as plain frames to the same
//! port (`frames`). Raft messages (`streams`) and pings (`links`) have connections of their own. Other calls to the Kv
//! and Pd services use long-lived gRPC streams (`call_streams`). While a link has failed, its connections go through a
//! third node, except that of the pings.
//!
//! A node's calls to itself bypass this module and are not serialised. Retries and routing are up to the caller: a call
//! returns either a response or an error that says whether the request may have been sent.

mod apply_log;
mod audit;
mod backup;
mod call_streams;
pub mod client;
mod client_calls;
mod encryption;
mod frames;
mod incoming;
pub(crate) mod known_addresses;
mod kv_answers;
mod kv_turns;
pub mod links;
pub mod protection;
mod public_kv;
mod query_tasks;
mod restore_database;
mod samples;
pub mod server;
pub mod services;
pub mod session_hosts;
mod snapshots;
mod status;
pub mod streams;
