//! The audit log, with the settings and the fields of pgaudit.
//!
//! No effect lacks its line: a statement is logged before it runs, and fails if its line cannot be stored. The objects
//! of DDL are known only afterwards, so it first gets a line `attempt`, and pgaudit's lines once it has run.
//!
//! | what runs | logged by |
//! | --- | --- |
//! | a portal's query or write, by key plan or in the executor | `Session::audit_portal` |
//! | any other query in the executor, such as one of a function | `Session::audit_query` |
//! | a function that no query names | `Session::audit_call` |
//! | a utility statement | `Session::run_audited_command` |
//! | COPY FROM | `Session::audit_copy_from` |
//! | a replication command | `Session::audit_replication_command` |
//! | the changes of a subscription | `Session::audit_applied_changes` |
//!
//! A retry or a failed speculation returns to an earlier [`AuditPosition`]. Lines that then come again in the same
//! order are not written twice. So the log has all that any attempt has done, once.

mod commands;
mod definitions;
mod entry;
mod foreign_keys;
mod lines;
mod past;
mod queries;
mod relations;
mod trail;
mod utility;

pub(super) use self::{
    lines::{log_connection, log_setting_change},
    past::AuditedBranch,
    trail::{AuditAs, AuditPosition, AuditTrail},
};
