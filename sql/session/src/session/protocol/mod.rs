//! The messages of PostgreSQL's protocol as a session handles them: statements, portals and their results.
//!
//! `sql_port` frames the messages.

pub(super) mod batch;
mod extended;
pub(super) mod function_call;
pub(super) mod outbox;
pub(super) mod output;
pub(super) mod portal;
pub(super) mod portals;
pub(super) mod prepared_statements;
mod preparer;
pub(super) mod revalidate;
pub(super) mod simple;
mod statement_log;
pub(super) mod statement_memory;
pub(super) mod step;
