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
//! that it returns. A subscription's worker writes rows without SQL, and so takes the steps of a statement itself:
//!
//! 1. [`Session::begin_statement`] and [`TransactionAccess::begin_block`], on [`Session::transaction`].
//! 2. [`TransactionAccess::try_lock_tables`], [`TransactionAccess::admit_write`], [`TransactionAccess::reader`] and
//!    [`TransactionAccess::make_readable`].
//! 3. Its writes, with [`SessionEvaluator`] for expressions and [`Session::with_runtime`] for triggers.
//! 4. [`Session::run_deferred`] and [`Session::commit_at_origin`].
//!
//! This crate does not frame messages (`sql_port`), route keys to regions or commit (`kv`). A feature that is missing
//! answers SQLSTATE 0A000 with its name.

mod field;
mod keyplan;
mod plan;
mod session;

pub use field::Field;
pub use session::{
    CommandOutput, CommandResponse, ConnectionSettings, CopyFormat, FunctionCall, HostScope, LocalSession, RowBatch,
    RowShape, Session, SessionEvaluator, SessionHost, SessionLog, SessionView, SettingsEditor, SqlNode,
    StatementDescription, Step, StreamMessage, TransactionAccess, TransactionStatus, WalSender, asks_for_replication,
    is_audited_in_cluster,
};
