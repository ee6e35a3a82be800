//! The PostgreSQL wire protocol: turns client messages into calls of a [`session::Session`], and its results into
//! bytes.
//!
//! ```text
//!  listener ─ accepts, limits ─▶ startup ── login, keys ───▶ connection ── one message after another
//!                                 │                              │
//!                                 └────────── wire: socket and buffers ──────────┘
//!                                          guard (no I/O) │   backend (no I/O)
//!                                            decoders and encoders of pgwire
//! ```
//!
//! The crate `pgwire` encodes and decodes messages. Its decoders accept much input that PostgreSQL refuses, so
//! [`guard`] validates each message first.
//!
//! A session may run on another node than the one that its client has reached, and then moves between nodes
//! ([`relay`]). A [`proxy`] has only such sessions.
//!
//! A replication connection also takes replication commands, and reads and writes at once while it streams changes.
//!
//! All ports share the bounds on what clients send ([`long_message`]) and leave unread ([`backlog`]). [`grpc_calls`]
//! applies them to gRPC.
//!
//! Executing statements, encoding values (`catalog::types`) and managing roles are left to the SQL crates.

pub mod authenticator;
pub mod backend;
pub mod backlog;
mod connection;
pub mod grpc_calls;
pub mod guard;
mod keepalive;
pub mod listener;
pub mod login;
pub mod long_message;
mod oauth_bearer;
mod password;
pub mod proxy;
mod recode;
pub mod relay;
pub mod socket;
pub mod startup;
mod trace;
pub mod wire;

pub use listener::{ListenerConfig, Phase, SqlListener};
