//! The messages of PostgreSQL's protocol as a session handles them: statements, portals and their results.
//!
//! `sql_port` frames the messages.

pub(super) mod batch;
mod client;
pub(super) mod extended;
pub(super) mod function_call;
pub(super) mod output;
mod preparer;
pub(super) mod request;
mod results;
pub(super) mod revalidate;
pub(super) mod simple;
mod start;
mod statement_log;
pub(super) mod step;
