//! SQL over a `kv` transaction: statements in, plans, rows out, with PostgreSQL's meaning.
//!
//! ```text
//!   Gateway (one a node) ── connect ──► Session (one a connection)
//!      │ plan cache, catalog lease         │ parse, bind, execute, simple
//!      ▼                                   ▼
//!   catalog ── descriptors ──►  statement ─┬─► keyplan   one key, a few keys, short ranges: no planner when it runs
//!   rows in system tables                  ├─► query     everything that reads, over DataFusion and the regions
//!                                          ├─► row_engine  the rest of PostgreSQL, over rows in memory
//!                                          ├─► dml, copy sinks: rows → keys and values in the transaction
//!                                          └─► ddl       descriptors, in the same transaction
//!                                                │ codec: rows and index keys as bytes
//!                                                ▼
//!                                          kv::Txn
//! ```
//!
//! One planner serves all statements, and a key plan is kept for its statement's shape: the literals are parameters. [`catalog::types`]
//! holds PostgreSQL's types with their oids and their text and binary forms; [`catalog::error`] its error codes.
//!
//! What it does not do: frame messages (`server::pgwire`), route keys to regions or commit (`kv`), keep rows anywhere
//! but in `kv`. What is missing answers SQLSTATE 0A000 and names itself.

pub mod advisory;
pub mod backup;
pub mod codec;
pub mod copy;
pub mod counters;
pub mod ddl;
mod descriptor_cache;
pub mod dml;
mod garbage;
pub mod gateway;
pub mod integrity;
pub mod keyplan;
pub mod login;
pub mod memory;
pub mod notify;
pub mod query;
pub mod reader;
pub mod row_engine;
pub mod scalar;
pub mod sequence;
pub mod session;
pub mod statement;
pub mod statistics;
pub mod table_locks;
mod upgrade;
pub mod work;

pub use catalog::{
    self,
    error::{Report, Severity, SqlError, SqlResult, SqlState},
    planted, types,
};
pub use gateway::{Gateway, GatewayConfig};
pub use login::{Applicant, Proof, Verifier};
pub use reader::Reader;
pub use session::{
    CancelToken, CopyFormat, Field, RowBatch, RowShape, Session, Startup, StatementDescription, Step, TransactionStatus,
};
pub use statement::parse::THREAD_STACK_BYTES;
