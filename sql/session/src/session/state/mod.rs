//! What a session keeps, as plain values. Nothing here knows [`crate::Session`] or runs a statement.
//!
//! | lasts for | value | after that |
//! | --- | --- | --- |
//! | a statement | `statement`, `outbox` | is reset, or sent to the client |
//! | a transaction | `transaction`, most `portals` | is committed or rolled back |
//! | the session | the rest of [`SessionState`] | can move to another session as a [`crate::MigratableSession`] |
//!
//! A `mark` records these values at one moment, so that what follows can be undone.

pub(super) mod ddl_commands;
pub(super) mod large_objects;
pub(super) mod mark;
pub(super) mod names;
pub(super) mod outbox;
pub(super) mod portal;
pub(super) mod portals;
pub(super) mod prepared_statement;
pub(super) mod replication;
pub(super) mod statement;
pub(super) mod statement_memory;
pub(super) mod statistics;
pub(super) mod transaction;

use self::{
    names::NameResolution, portals::Portals, prepared_statement::PreparedStatements, replication::ReplicationState,
    transaction::Transaction,
};
use super::{audit::AuditTrail, settings::Settings};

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
