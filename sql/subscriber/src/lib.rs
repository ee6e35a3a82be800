//! Subscriptions (PostgreSQL manual, chapter 31): following the tables of PostgreSQL or of another FlareDB cluster.
//!
//! ```text
//!   launcher (each node) ─► worker (one node; holds the origin) ─► first copy of each new table ─► stream ─► apply
//! ```
//!
//! The catalog has what DDL sets. [`replication::subscription`] has the rest of the stored state, and the protocol.
//! The statements about subscriptions and the functions of replication origins are in `session`.
//!
//! A worker is a session on any node. It holds a replication origin, whose position commits with the rows. So a former
//! worker is fenced, and needs no notice.
//!
//! Rows are written by ordinary INSERT, UPDATE, DELETE and COPY, as the owner of each table. So a table's owner gains
//! nothing by its triggers, and the worker knows nothing of indexes, constraints or long values.
//!
//! | file | |
//! | --- | --- |
//! | `launcher` | starts and stops this node's workers |
//! | `worker`, `table_copy` | a worker's life: copies, stream, commits, reports |
//! | `watchdog` | when a silent publisher counts as lost |
//! | `mapping` | how a remote table's columns and rows correspond to a local table's |
//! | `apply`, `write`, `error` | writing remote changes to local tables |
//! | `schedule`, `statements` | which changes share a statement, and its SQL |

mod apply;
mod error;
mod launcher;
mod mapping;
mod schedule;
mod statements;
mod table_copy;
mod watchdog;
mod worker;
mod write;

pub use launcher::{TASK_NAME, run};

/// The text that `pg_stat_activity` and the views of locks show for a worker.
const LABEL: &str = "applying the changes of a subscription";
