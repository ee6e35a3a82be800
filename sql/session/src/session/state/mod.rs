//! What a session keeps, as plain values. Nothing here knows [`crate::Session`] or runs a statement.
//!
//! | lasts for | value | after that |
//! | --- | --- | --- |
//! | a statement | `statement`, `outbox` | is reset, or sent to the client |
//! | a transaction | `transaction`, most `portals` | is committed or rolled back |
//! | the session | the rest of [`SessionState`] | can move to another session as a [`crate::MigratableSession`] |
//!
//! A `mark` records these values at one moment, so that what follows can be undone.

mod ddl_commands;
mod large_objects;
mod mark;
mod names;
mod outbox;
mod portal;
mod portals;
mod prepared_statement;
mod replication;
mod statement;
mod statement_memory;
mod statistics;
mod transaction;

use super::{audit::AuditTrail, settings::Settings};

pub(super) use self::{
    ddl_commands::{DdlDryRun, EventTriggerState, TableRewrite, TableRewriteEventState},
    large_objects::LargeObjectDescriptor,
    mark::{CommitWork, Mark, SubtransactionStart, Traces, Undo},
    names::{CachedSessionCatalog, NameResolution},
    outbox::Outbox,
    portal::{
        CommandTag, CopyOut, CopyOutStage, CopyOutWriter, CursorHoldState, CursorOptions, ExecutedPlan, Portal,
        PortalResultDelivery, PortalState, RowSource, RuleActionRowsDestination, RunningStatement,
        StatementStatsRecorder, completed_statement_with_rows, no_portal_error,
    },
    portals::{Portals, no_cursor_error},
    prepared_statement::{PreparedStatement, PreparedStatements, StatementOrCursorMetadata, no_statement_error},
    replication::{ReplicationState, SessionOrigin},
    statement::StatementState,
    statement_memory::{StatementMemory, parse_tree_bytes},
    statistics::{CumulativeStatistics, DatabaseStatistics, ObjectStatistics},
    transaction::{FirstSnapshot, OpenTransaction, Savepoint, Transaction, TransactionState},
};
pub use self::{replication::ApplyRole, transaction::TransactionStatus};

/// All of a session that outlasts a statement. Its part that other sessions can reach, such as its advisory locks, is
/// in its [`gateway::backend::Backend`].
pub(crate) struct SessionState {
    pub settings: Settings,
    pub name_resolution: NameResolution,
    pub prepared_statements: PreparedStatements,
    pub portals: Portals,
    pub transaction: Transaction,
    pub replication: ReplicationState,
    pub audit: AuditTrail,
}
