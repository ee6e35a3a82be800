//! COMMIT: the deferred checks, the last writes, and the commit of the KV transaction.

use std::sync::Arc;

use catalog::{
    error::{SqlError, SqlResult, SqlState},
    garbage,
    journal::Version,
    planted::Planted,
    store,
};
use ddl::PendingDdl;
use futures::{FutureExt, future::BoxFuture};
use gateway::{notify, prepared::PreparedTransactions};
use kv::{CommitOptions, CommitTsFloor, Txn};
use replication::Lsn;
use table::write::{Isolation, recorder::ChangeRecorder};

use super::{
    commit_wait::{CommitWait, is_interruption},
    publication::{MIN_PUBLICATION_WAIT, publish_schema_change, settle_garbage, wait_for_publication},
};
use crate::session::{
    Session, TransactionAccess, functions::origins::record_origin_progress_in_txn, state::TransactionState,
};

impl Session {
    /// Commits the open transaction, if there is one. The transaction ends even if the commit fails. Fails with 08007
    /// if it is unknown whether the commit succeeded.
    pub(in crate::session) async fn commit(&mut self) -> SqlResult<()> {
        self.state.transaction.message_us = None;
        let outcome = if matches!(self.state.transaction.state, TransactionState::Open(_)) {
            // A commit error must hide the details that the current role may not see. Capture that role now, because
            // the commit ends SET LOCAL ROLE and may restore a more privileged one.
            let catalog = self.snapshot();
            match std::panic::AssertUnwindSafe(self.commit_with_notifications()).catch_unwind().await {
                Ok(outcome) => outcome.map_err(|error| catalog.redacted(error)),
                Err(_) => {
                    let message = "internal error during the commit: the transaction may or may not have happened";
                    Err(SqlError::new(SqlState::TRANSACTION_RESOLUTION_UNKNOWN, message).fatal())
                }
            }
        } else {
            self.state.transaction.state = TransactionState::Idle;
            Ok(())
        };

        // The client may tell another session of the commit, which must then find the locks free.
        if !outcome.as_ref().is_err_and(is_interruption) {
            let wait = CommitWait::new(self.guard());
            let advisory = &self.backend.advisory;
            let tables = &self.state.transaction.tables;
            let releases = async move {
                advisory.freed().await;
                tables.left().await;
            };
            // An interrupt ends only the wait, and leaves the outcome as it is.
            let _ = wait.run(releases).await;
        }
        outcome
    }

    /// Commits the open transaction, and with it the origin's new position `lsn`, unless that is zero.
    pub async fn commit_at_origin(&mut self, lsn: Lsn) -> SqlResult<()> {
        if let Some(origin) = &mut self.state.replication.origin {
            origin.lsn = lsn;
        }
        let outcome = self.commit().await;

        if let Some(origin) = &mut self.state.replication.origin {
            origin.lsn = Lsn::default();
        }
        outcome
    }

    /// Runs the deferred checks and triggers, and the cursors WITH HOLD that functions have declared. Each can make more
    /// work for the other.
    async fn finish_deferred_work(&mut self) -> SqlResult<()> {
        loop {
            self.check_deferred_constraints("COMMIT", true).await?;
            if !self.store_holdable_cursors().await? {
                return Ok(());
            }
        }
    }

    /// Runs the deferred checks and ON COMMIT actions, and commits the transaction with its notifications.
    fn commit_with_notifications(&mut self) -> BoxFuture<'_, SqlResult<()>> {
        Box::pin(async move {
            let mut pre_commit = self.finish_deferred_work().await;
            if pre_commit.is_ok() && self.state.name_resolution.has_temporary {
                pre_commit = self.run_on_commit_actions().boxed().await;
            }
            if pre_commit.is_ok() && self.state.replication.origin.is_some() {
                pre_commit = record_origin_progress_in_txn(&mut self.transaction()).boxed().await;
            }
            if let Err(error) = pre_commit {
                self.rollback();
                return Err(error);
            }

            // Notifications are written in the transaction itself, so they exist exactly if it commits.
            let (notifications, changes) = self.backend.pending.lock().take();
            let count = notifications.len() as u64;
            let mut last_number = 0;
            if count > 0 {
                let written = match self.transaction().txn().await {
                    Ok(txn) => Box::pin(notify::write(&txn, &self.backend, notifications)).await,
                    Err(error) => Err(error),
                };
                match written {
                    Ok(number) => last_number = number,
                    Err(error) => {
                        self.rollback();
                        return Err(error);
                    }
                }
            }

            let moves = self.moves_to_await();
            self.commit_open_transaction().await?;

            // LISTEN and UNLISTEN take effect only now. Then announce the numbers of the new notifications to the
            // listeners.
            let channels = Arc::clone(self.gateway.channels());
            let first_number = (count > 0).then(|| last_number + 1 - count);
            channels.apply(&self.backend, changes, first_number).await?;
            if let Some(first_number) = first_number {
                channels.sent(first_number, last_number).await;
            }

            if let Some(moves) = moves {
                self.await_moves(*moves).boxed().await?;
            }
            Ok(())
        })
    }

    /// Commits the KV transaction with the pending schema changes, publishes those, and releases the table locks.
    async fn commit_open_transaction(&mut self) -> SqlResult<()> {
        let TransactionState::Open(open) = &mut self.state.transaction.state else {
            self.state.transaction.state = TransactionState::Idle;
            return Ok(());
        };

        let mut pending = open.pending.take().map(Arc::unwrap_or_clone);
        if let Some(pending) = &mut pending {
            pending.changes.base.user =
                pending.catalog.roles().name_of(self.state.settings.session_roles().session_user);
        }
        let explicit = open.explicit;
        // Schema changes need a KV transaction, even if no statement has begun one.
        let txn = match (open.txn.clone(), &pending) {
            (Some(txn), _) => Some(txn),
            (None, Some(_)) => match Box::pin(self.begin_for_commit()).await {
                Ok(txn) => Some(txn),
                Err(error) => {
                    self.clean_up_after_abort(pending, None);
                    return Err(error);
                }
            },
            (None, None) => None,
        };
        let Some(txn) = txn else {
            self.reset_after_transaction(true);
            return Ok(());
        };

        // Other sessions wait for this transaction's table locks by queueing on row locks. Hold those row locks beyond
        // the commit, so that the waiters see the schema change before they proceed.
        let queues = self.state.transaction.tables.detach(&txn);

        let local_changes = pending.as_mut().and_then(|pending| self.take_temporary_changes(&txn, pending));
        let result = self.transaction().commit_kv_txn(&txn, pending.as_ref(), explicit).await;
        match result {
            Ok(version) => {
                if let Some(changes) = local_changes {
                    self.commit_temporary_changes(*changes);
                }
                self.reset_after_transaction(true);
                let is_published = match (version, pending) {
                    (Some(version), Some(pending)) => {
                        let publishing = publish_schema_change(Arc::clone(&self.gateway), version, pending).boxed();
                        let wait = CommitWait::new(self.guard()).with_patience(MIN_PUBLICATION_WAIT);
                        Box::pin(wait_for_publication(&self.gateway, &mut self.outbox, publishing, wait)).await
                    }
                    (None, Some(pending)) => {
                        // The changes concern only this session, or have undone each other.
                        settle_garbage(&self.gateway, pending);
                        false
                    }
                    (_, None) => false,
                };

                // The table locks end last, so that their waiters find the new catalog.
                if is_published {
                    self.state.transaction.tables.end_published(queues)
                } else {
                    self.state.transaction.tables.end(queues)
                }
                Ok(())
            }
            Err(error) => {
                // A commit with an unknown outcome may have succeeded. The data of its new tables must then not be
                // deleted.
                let may_have_committed = error.sqlstate == SqlState::TRANSACTION_RESOLUTION_UNKNOWN;
                if may_have_committed {
                    self.gateway.settle_temporary_storage(self.backend.pid, |_| true, &[]);
                }
                self.clean_up_after_abort(pending.filter(|_| !may_have_committed), queues);

                // The session cannot tell which definitions of its temporary objects fit their rows, so it must end.
                let changes_layer = local_changes.is_some_and(|changes| changes.changes_objects());
                Err(if may_have_committed && changes_layer { error.fatal() } else { error })
            }
        }
    }

    pub(super) async fn begin_for_commit(&mut self) -> SqlResult<Txn> {
        let wait = CommitWait::new(self.guard());
        Ok(wait.run(self.gateway.client().begin()).await??)
    }
}

impl TransactionAccess<'_> {
    /// Writes the schema changes into `txn`, and commits it. Returns the new catalog version, if there is one.
    async fn commit_kv_txn(
        &mut self,
        txn: &Txn,
        pending: Option<&PendingDdl>,
        explicit: bool,
    ) -> SqlResult<Option<Version>> {
        let wait = CommitWait::for_commit(self.guard(), txn);
        let written = wait.run(self.write_before_commit(txn, pending)).await.flatten();
        // If the commit is refused at this point, roll back explicitly to release the transaction's row locks.
        let version = written.inspect_err(|_| txn.rollback())?;

        let options = self.commit_options(pending, explicit);
        let committing = txn.clone();
        let xid = self.backend.running_xid();
        let commit = async move {
            match xid {
                Some(xid) => xid.commit(&committing, options).await,
                None => committing.commit(options).await,
            }
        };
        let changes_catalog = version.is_some();
        self.await_decision(&wait, txn, commit.boxed(), changes_catalog, |access, error| {
            access.view().to_sql_error(error)
        })
        .await?;
        Ok(version)
    }

    /// Makes the last checks of `txn`, and adds its last writes. Returns the new catalog version, if there is one.
    async fn write_before_commit(&mut self, txn: &Txn, pending: Option<&PendingDdl>) -> SqlResult<Option<Version>> {
        // Wait for any table lock release that an earlier ROLLBACK TO has started in the background.
        self.transaction.tables.left().await;
        self.transaction.fence.begin_commit()?;

        if let Some(pending) = pending {
            Box::pin(self.discard_rows_of_dropped_tables(txn, pending)).await?;
        }

        // The transaction may have begun before the restore that has made this cluster a standby.
        if self.catalog.is_standby() && txn.write_count() > 0 {
            return Err(SqlError::during_recovery("COMMIT"));
        }

        // The catalog is written in the same KV transaction as the rows, so both commit or neither does.
        let mut version = None;
        if let Some(pending) = pending.filter(|pending| !pending.changes.is_empty()) {
            let changes = &pending.changes;
            let gateway = self.gateway;
            let tables = &self.transaction.tables;
            let write_catalog = async {
                if changes.roles.is_some() || changes.configuration.is_some() {
                    store::check_no_restore(gateway.client()).await?;
                }
                gateway.write_catalog(txn, changes, Some(tables.held())).await
            };
            version = Some(Box::pin(write_catalog).await?);
        }

        // Complete the record of changes for logical decoding, which commits with them.
        if let Some(recorder) = ChangeRecorder::of(txn) {
            recorder.finish(txn, &self.catalog.of(self.backend.database.id))?;
        }

        // Conflicts are detected by key. A schema change affects readers of other keys too, so the transaction may not
        // move earlier in the serial order. It also must not overwrite what a prepared transaction has read.
        if self.transaction.isolation(self.settings)? == Isolation::Serializable && txn.write_count() > 0 {
            if pending.is_some() || self.has_table_newer_than_snapshot(txn) {
                txn.keep_commit_order();
            }
            if !PreparedTransactions::admits_serializable(&self.transaction.fence) {
                Box::pin(self.check_prepared_read_conflicts(txn)).await?;
            }
        }
        Ok(version)
    }

    /// Returns the bounds of the commit timestamp.
    fn commit_options(&self, pending: Option<&PendingDdl>, explicit: bool) -> CommitOptions {
        // A new table definition must have a later commit timestamp than the bulk loads and constraint validations that
        // it relies on. Those ran after the start timestamp, so get a fresh timestamp from PD. The same holds for the
        // time at which a dropped note says that its object still existed.
        let is_filled = |id: &u64| self.gateway.garbage().unpublished.contains(&garbage::Garbage::Storage(*id));
        let depends_on_rows = pending.is_some_and(|pending| {
            !pending.changes.base.expected.is_empty()
                || pending.changes.drops_anything()
                || pending.unpublished.iter().any(is_filled)
        });
        let floor = if explicit || depends_on_rows { CommitTsFloor::Pd } else { CommitTsFloor::StartTs };

        // The commit timestamp must lie within the catalog lease, beyond which the schema may have changed unnoticed.
        let max_commit_ts =
            (!self.gateway.plant().has(Planted::CommitPastLease)).then(|| self.catalog.bound(&self.transaction.fence));
        CommitOptions { floor, max_commit_ts }
    }
}
