//! A mark: a session's state at one moment, as far as it must be restored to undo what follows.
//!
//! | | a retry | a failed speculation | ROLLBACK TO |
//! | --- | --- | --- | --- |
//! | [`Traces`], which the client could see | restores | restores | keeps, as in PostgreSQL |
//! | [`CommitWork`], which writes leave for the commit | rolls back | restores | restores |
//! | [`SubtransactionStart`]: locks, settings, DDL | rolls back | changes none, or takes them again | restores |
//!
//! A mark has only the parts that its [`Undo`] restores. The KV transaction undoes its writes and row locks itself.

use std::sync::Arc;

use ddl::PendingDdl;
use gateway::{notification::NotificationSavepoint, sequence::CurrentValues};
use table::{constraint::DeferredSavepoint, write::recorder::NotedCatalog};

use crate::session::{
    audit::AuditPosition,
    settings::{ChangedSettings, Values},
};

/// The ways to undo a statement.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Undo {
    Retry,
    Speculation,
    Savepoint,
}

/// What `Session::undo_since` returns to.
pub(crate) struct Mark {
    pub settings: Values,
    pub traces: Option<Traces>,
    pub commit_work: Option<CommitWork>,
    pub subtransaction: Option<SubtransactionStart>,
}

/// What a statement leaves in the session even if its transaction is rolled back.
pub(crate) struct Traces {
    /// The numbers of unsent notices, of commands and of functions.
    pub notice_counts: (usize, usize),
    /// The number of unsent ParameterStatus messages.
    pub parameter_status_count: usize,
    pub sequence_values: CurrentValues,
    pub unnamed_cursors: u64,
    pub audit_position: AuditPosition,
}

/// What the transaction's writes have queued for its commit.
pub(crate) struct CommitWork {
    /// The position in the queue of deferred constraint checks.
    pub deferred: DeferredSavepoint,
    /// The schema changes that have been noted for logical decoding.
    pub noted_catalog: NotedCatalog,
}

/// The state of the transaction when a subtransaction begins.
pub(crate) struct SubtransactionStart {
    /// Whether the transaction was READ ONLY. RELEASE restores this too.
    pub read_only: bool,
    /// The number of transaction-level advisory locks.
    pub advisory_locks: usize,
    /// The number of table locks of queries and DML.
    pub weak_table_locks: usize,
    /// The number of table locks of DDL.
    pub strong_table_locks: usize,
    pub schema_changes: Option<Arc<PendingDdl>>,
    /// The position in the queued NOTIFY and LISTEN actions.
    pub notifications: NotificationSavepoint,
    pub settings_at_end: Option<ChangedSettings>,
}
