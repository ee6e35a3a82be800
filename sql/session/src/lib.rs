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

pub mod advisory;
pub mod backend;
pub mod backup;
pub mod backup_hold;
mod cancel;
mod cluster;
mod config;
pub mod copy;
pub mod ddl;
pub mod execution_state;
mod field;
pub mod gateway;
pub mod integrity;
pub mod keyplan;
pub mod login;
mod name_parser;
pub mod notification;
pub mod notify;
mod plan;
mod recode;
pub mod replication_slots;
pub mod scalar;
pub mod sequence;
pub mod session;
mod setting_units;
pub mod statement;
mod statement_statistics;
pub mod subscription;
mod system_rows;
pub mod table_locks;
pub mod thread;

pub use cancel::CancelToken;
pub use catalog::{
    self,
    error::{Report, Severity, SqlError, SqlResult, SqlState},
    planted, types,
};
pub use cluster::lock_waits::LockWaitLog;
pub use config::{ClientAccess, GatewayConfig, Startup};
pub use field::Field;
pub use gateway::Gateway;
pub use login::{LoginRequest, Md5Hash, RequiredCredential, Verifier};
pub use pg::Encoding;
pub use session::FunctionCall;
pub use session::replication::{CommandOutput, CommandResponse, StreamMessage, WalSender};
pub use session::{
    ConnectionSettings, CopyFormat, LocalSession, RowBatch, RowShape, Session, StatementDescription, Step,
    TransactionStatus,
};
pub use statement::parse::{FUNCTION_THREAD_STACK_BYTES, THREAD_STACK_BYTES};
pub use subscription::SubscriptionStatus;
