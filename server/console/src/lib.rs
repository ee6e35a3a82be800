//! The web console without its I/O: the pages, the security rules, and the data that the pages show.
//!
//! ```text
//!   browser ── security, logins ──► console_api ──────► assets     HTML, CSS and JavaScript, compiled in
//!                                        │
//!     PD's stores and regions ─► cluster ┼─► events, heat_map, attention
//!     samples of all nodes ────► history ┴─► chart                 SVG, drawn by `plotters`
//! ```
//!
//! This crate reads no clock, opens no socket and runs no SQL. `console_api` does that, and passes the results in.
//! All history is kept in memory, and has a fixed maximum size.

pub mod assets;
pub mod attention;
pub mod chart;
pub mod cluster;
pub mod events;
pub mod heat_map;
pub mod history;
pub mod logins;
pub mod replication;
pub mod security;

/// The messages and gRPC stubs of `proto/samples.proto`.
#[allow(missing_docs, clippy::all, clippy::too_many_lines)]
pub mod wire {
    tonic::include_proto!("flaredb.console.v1");
}

/// How far back the charts and the heat map reach, in milliseconds.
pub const RETENTION_MS: u64 = 3_600_000;
/// The sampling period of the heat map, in milliseconds. At most one column is recorded per period.
pub const COLUMN_MS: u64 = 10_000;
