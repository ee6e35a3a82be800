//! The commit by which a concurrent build makes its index valid.
//!
//! The build runs in transactions of its own, and its statement can still fail during or after the last of them: by an
//! interrupt, or because PD does not answer. Such an error would tell the client that it has got no valid index. So
//! the session asks here first, also when it has dropped the build, and reports 08007 if the commit may have happened.

use std::sync::Arc;

use catalog::error::{Severity, SqlError, SqlState};
use gateway::Gateway;
use kv::Txn;
use parking_lot::Mutex;

/// The transaction that makes an index valid, once it has begun to commit. Clones share it.
#[derive(Clone, Default)]
pub struct FinalCommit(Arc<Mutex<Option<Txn>>>);

impl FinalCommit {
    /// Records `txn` before it commits.
    pub(crate) fn begin(&self, txn: &Txn) {
        *self.0.lock() = Some(txn.clone());
    }

    /// Forgets the commit, because it has failed for certain, or the statement's outcome is known.
    pub fn clear(&self) {
        *self.0.lock() = None;
    }

    /// Returns the error for a statement that `cause` has ended, and forgets the commit. That is `cause` itself only if
    /// the commit has not happened, and no longer can. Otherwise `gateway` publishes it in the background.
    pub fn error_for(&self, gateway: &Arc<Gateway>, cause: SqlError) -> SqlError {
        let txn = self.0.lock().take();
        let may_be_valid = txn.is_some_and(|txn| txn.commit_gate().close());
        if !may_be_valid {
            return cause;
        }

        gateway.config().spawn.spawn(Arc::clone(gateway).publish_stored_version());

        let message = "the outcome of the index build is unknown";
        let unknown = SqlError::new(SqlState::TRANSACTION_RESOLUTION_UNKNOWN, message)
            .with_detail(format!("Its last step has ended: {}.", cause.message))
            .with_hint("Read pg_index.indisvalid before you repeat the statement.");
        if cause.severity == Severity::Fatal { unknown.fatal() } else { unknown }
    }
}
