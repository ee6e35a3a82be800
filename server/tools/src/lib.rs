//! The subcommands of `flaredb` that are clients of a cluster.
//!
//! ```text
//!   ctl       ── remote ── admin gRPC ──► a node      prints through output, as a table or as JSON
//!   workload  ── PostgreSQL wire ───────► a node      records histories, which `isolation_checker` checks; runs TPC-C
//!   migrate   ── postgres_client ───────► both        moves a database from PostgreSQL into a cluster
//!   cert      ── files                                makes the certificates of a cluster
//!   fork      ── files                                gives the copy of a data directory a cluster of its own
//!   units                                             parses the sizes and durations of all flags
//! ```
//!
//! This crate does not depend on `sql`, so an edit there does not compile it again.
//! It does not read the command line or run a node: `cli` does both.

pub mod cert;
pub mod ctl;
pub mod debug;
pub mod encryption_key;
pub mod fork;
pub mod migrate;
pub mod offline_store;
pub mod output;
pub mod postgres_client;
pub mod progress;
pub mod remote;
pub mod units;
pub mod workload;
