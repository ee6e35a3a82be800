//! ROLLBACK, the abort after an error, and what ends with any transaction.

use std::{pin::pin, sync::Arc, time::Duration};

use catalog::user_types;
use ddl::PendingDdl;
use futures::{FutureExt, future::select};
use kv::{DetachedRows, Txn};
use table::counters::Counter;

use super::commit_wait::CommitWait;
use crate::session::{Session, state::TransactionState};

/// How long to wait for an aborted transaction's locks to be released before sending its error to the client. The wait
/// is limited because a store may be unreachable.
const LOCK_RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

impl Session {
    /// Rolls back the open or failed transaction, if there is one.
    pub fn rollback(&mut self) {
        let mut pending = None;
        let mut queues = None;
        if let TransactionState::Open(open) | TransactionState::Failed { resumable: Some(open), .. } =
            &mut self.state.transaction.state
        {
            if let Some(txn) = &open.txn {
                // Detach the rows on which others queue for table locks, so that they are released with those locks.
                queues = self.state.transaction.tables.detach(txn);
                txn.rollback();
            }
            pending = open.pending.take().map(Arc::unwrap_or_clone);
        }

        self.clean_up_after_abort(pending, queues);
    }

    /// Aborts the transaction after an error, and puts it into the failed state. An autocommit statement (`single`)
    /// leaves the session idle instead. Does nothing inside a function, which may still catch the error.
    pub(crate) fn abort_after_error(&mut self, single: bool) {
        if self.statement.is_in_function() {
            return;
        }
        // An error drops the session's temporary replication slots, which a retry could not bring back.
        self.statement.has_lasting_effect |= self.backend.end_temporary_slots();

        let (TransactionState::Open(open), Some(modes)) =
            (&self.state.transaction.state, self.state.transaction.modes())
        else {
            return;
        };

        // With a savepoint, only the innermost subtransaction is aborted. ROLLBACK TO can resume the rest.
        let explicit = open.explicit;
        match std::mem::replace(&mut self.state.transaction.state, TransactionState::Idle) {
            TransactionState::Open(mut open) if !open.savepoints.is_empty() => {
                self.state.transaction.unlock_since_savepoint(&mut open, &self.gateway, &self.backend);
                self.state.transaction.state = TransactionState::Failed { explicit, resumable: Some(open), modes };
                return;
            }
            state => self.state.transaction.state = state,
        }

        self.rollback();
        if explicit || !single {
            self.state.transaction.state = TransactionState::Failed { explicit, resumable: None, modes };
        }
    }

    /// Waits until the locks of an aborted transaction are free, or until the statement is interrupted.
    pub(super) async fn await_rollback(&mut self) {
        let wait = CommitWait::new(self.guard());
        let _ = wait.run(self.state.transaction.wait_until_aborted_locks_released(&self.backend)).await;
    }

    /// Waits up to a second until the locks of an aborted transaction are released. Call it before sending the error,
    /// so that another session's NOWAIT or SKIP LOCKED does not run into them afterwards.
    pub async fn await_lock_release(&mut self) {
        let timeout = self.gateway.config().clock.sleep(LOCK_RELEASE_TIMEOUT);
        select(pin!(self.state.transaction.wait_until_aborted_locks_released(&self.backend)), timeout).await;
    }

    /// Discards what an aborted transaction's schema changes have stored, resets the session, and ends the table locks.
    pub(super) fn clean_up_after_abort(&mut self, pending: Option<PendingDdl>, queues: Option<DetachedRows>) {
        if let Some(pending) = pending {
            // Restore the committed type definitions, which the transaction may have altered.
            user_types::learn(&self.catalog.of(self.backend.database.id));
            // Delete, in the background, the rows and index entries of the objects that now will never be in the
            // catalog.
            self.gateway.collect([pending.unpublished, pending.discarded].concat());
            self.gateway.collect_indexes([pending.unpublished_indexes, pending.discarded_indexes].concat());
        }

        if let TransactionState::Open(open) | TransactionState::Failed { resumable: Some(open), .. } =
            &self.state.transaction.state
        {
            self.state.transaction.lock_release = open.txn.as_ref().and_then(Txn::lock_release);
        }

        self.reset_after_transaction(false);
        self.state.transaction.tables.end(queues);
    }

    /// Resets the session's state after the KV transaction has committed or rolled back.
    pub(crate) fn reset_after_transaction(&mut self, committed: bool) {
        let state = std::mem::replace(&mut self.state.transaction.state, TransactionState::Idle);
        if matches!(state, TransactionState::Open(_) | TransactionState::Failed { resumable: Some(_), .. }) {
            let counter = if committed { Counter::Commits } else { Counter::Rollbacks };
            self.gateway.counters().add(counter, self.backend.database.id, 1);
        }

        // Undo SET LOCAL, and after a rollback every SET.
        if let TransactionState::Open(open) | TransactionState::Failed { resumable: Some(open), .. } = state
            && let Some(settings) = open.settings
        {
            let values = if committed { &settings.committed } else { &settings.rolled_back };
            let changes = self.state.settings.restore(values);
            self.outbox.parameter_changes.extend(changes);
        }

        // A commit has already kept the temporary storage that its tables use.
        if self.state.name_resolution.has_temporary {
            self.gateway.settle_temporary_storage(self.backend.pid, |_| false, &[]);
        }

        self.state.transaction.snapshot_catalog = None;
        self.state.transaction.message_us = None;
        self.state.transaction.old_snapshots.clear();
        self.state.transaction.cumulative.end_transaction(committed);

        // Forget the transaction's table locks, cursors and uncommitted types.
        self.backend.sequences.set_lock_owner(None);
        self.state.transaction.fence.end();
        self.state.portals.end_transaction(committed);
        user_types::end_transaction();

        // Like the locks, the transaction's id must be free when the client learns of a rollback.
        if let Some(xid_end) = self.backend.ends() {
            let releases = self.state.transaction.lock_release.take().into_iter().chain([xid_end]);
            self.state.transaction.lock_release = Some(futures::future::join_all(releases).map(drop).boxed().shared());
        }

        // Stop `transaction_timeout`, release all transaction-level advisory locks, and drop unsent notifications.
        self.backend.cancel.set_transaction_timer(None, self.gateway.config());
        self.backend.cancel.memory().end_transaction();
        self.backend.advisory.ends();
        self.backend.advisory.end_since(0);
        self.backend.pending.lock().take();
    }
}
