//! Sessions: statements in, rows out, with PostgreSQL's rules for transactions, portals and settings.
//!
//! ```text
//!   Gateway (per node) ──── connect ──► Session (per connection)
//!      │ plan cache, catalog lease         │ parse, bind, execute, simple
//!      ▼                                   ▼
//!   catalog ── descriptors ──►  statement ─┬─► keyplan             a few keys or one range, in the session's task
//!                                          ├─► planner, executor   all other queries and writes, on the session's thread
//!                                          └─► ddl, copy           descriptors and bulk rows
//!                                                ▼
//!                                          table ─► kv::Txn
//! ```
//!
//! This crate does not frame messages (`server::pgwire`), route keys to regions or commit (`kv`). A feature that is missing
//! answers SQLSTATE 0A000 with its name.

pub mod copy;
mod field;
pub mod keyplan;
pub mod name_parser;
pub mod plan;
mod recode;
pub mod session;

pub use field::Field;
pub use session::{
    CommandOutput, CommandResponse, ConnectionSettings, CopyFormat, FunctionCall, LocalSession, RowBatch, RowShape,
    Session, SqlNode, StatementDescription, Step, StreamMessage, TransactionStatus, WalSender, asks_for_replication,
};
