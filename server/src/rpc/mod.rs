//! gRPC between nodes and for tools, which implements `node`'s driver traits over HTTP/2.
//!
//! ```text
//!   kv::Client ── Rpc ─────┐                                   ┌─ Kv service ──── kv::Service
//!   node (PD calls) ───────┤   Channels: one HTTP/2            ├─ Pd service ──── PD role
//!   node (founding) ───────┼── connection per address ─────────┼─ Founding ────── node
//!   raftstore ─ Transport ─┘   (lazy, it reconnects)           └─ Raft service ── raftstore
//! ```
//!
//! Calls to the services Kv and Pd travel on streams that stay open (`call_streams`); short kv calls share one (`batch_calls`).
//! Batches of Raft messages have a connection of their own, which the store loop writes to itself (`platform::inline`).
//!
//! A node's calls to itself bypass this module and are not serialised. Retries and routing are up to the caller: a call
//! returns either a response or an error that says whether the request may have been sent.

mod backup;
mod batch_calls;
mod call_streams;
pub mod client;
mod incoming;
mod public_kv;
mod samples;
pub mod server;
pub mod services;
mod snapshots;
pub mod streams;
