//! Sessions: statements in, rows out, with PostgreSQL's rules for transactions, portals and settings.
//!
//! ```text
//!   SqlNode (per node: gateway, plan cache) ── connect ──► Session (per connection)
//!                                                             │ simple, or parse, bind, execute
//!                                                             ▼
//!   text ── syntax ──► command ── plan ─┬─► keyplan             a few keys or one range, in the session's task
//!                                       ├─► planner, executor   all other queries and writes, on the session's thread
//!                                       ├─► ddl, copy_format    descriptors and bulk rows
//!                                       └─► the session itself  BEGIN, SET, FETCH and the like
//! ```
//!
//! | module | |
//! | --- | --- |
//! | `session` | the state of one connection, and everything that changes it |
//! | `plan` | how a statement runs, and the node's cache of plans |
//! | `keyplan` | compiles and runs simple statements by key |
//!
//! A [`Session`] has two kinds of callers. `sql_port` passes it the client's messages, and sends the [`Step`]s
//! that it returns. A subscription's worker opens its transaction itself, runs each [`RemoteRowsStatement`] within
//! [`Session::in_apply_scope`], and ends with [`Session::commit_at_origin`].
//!
//! This crate does not frame messages (`sql_port`), route keys to regions or commit (`kv`). A feature that is missing
//! answers SQLSTATE 0A000 with its name.

mod field;
mod keyplan;
mod plan;
mod session;

pub use field::Field;
pub use session::{
    ApplyRole, CommandOutput, CommandResponse, ConnectionSettings, CopyFormat, FunctionCall, HostScope, LocalSession,
    MAX_MIGRATION_BYTES, MigratableSession, MigrationObstacle, OwnerScope, RemoteRowsStatement, RowBatch, RowShape,
    Session, SessionHost, SessionLog, SessionView, SettingsEditor, SqlNode, StatementDescription, Step, StreamMessage,
    TableRestore, TransactionAccess, TransactionStatus, WalSender, asks_for_replication,
};
