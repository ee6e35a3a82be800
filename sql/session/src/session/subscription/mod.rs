//! Subscriptions (PostgreSQL manual, chapter 31): following the tables of PostgreSQL or of another FlareDB cluster.
//!
//! ```text
//!   launcher (each node) ─► worker (one node; holds the origin) ─► first copy of each new table ─► stream ─► apply
//! ```
//!
//! The catalog has what DDL sets. [`crate::subscription`] has the rest of the stored state, and the protocol.
//!
//! | file | |
//! | --- | --- |
//! | `statements` | CREATE, ALTER and DROP SUBSCRIPTION |
//! | `origin_functions` | `pg_replication_origin_create` and the like |
//! | `launcher` | starts and stops this node's workers |
//! | `worker`, `table_copy` | a worker's life: copies, stream, commits, reports |
//! | `mapping` | how a remote table's columns and rows correspond to a local table's |
//! | `apply`, `batch` | writing remote changes to local tables |

mod apply;
mod batch;
mod launcher;
mod mapping;
mod origin_functions;
mod statements;
mod table_copy;
mod worker;

pub(super) use origin_functions::SessionOrigin;
