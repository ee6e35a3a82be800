//! SAVEPOINT, ROLLBACK TO and RELEASE, for a transaction's writes, locks, settings and schema changes.
//!
//! A statement that fails after a savepoint releases the locks taken since, but keeps the transaction so that ROLLBACK
//! TO can resume it. [`ddl::savepoint`] describes how schema changes are rolled back.

use std::sync::Arc;

use catalog::error::{SqlError, SqlResult, SqlState};
use table::write::recorder::ChangeRecorder;

use super::{ChangedSettings, OpenTransaction, Savepoint, Transaction, TransactionState};
use crate::session::{Session, TransactionAccess, TransactionStatus};

/// Returns the savepoint name for a PL/pgSQL block with EXCEPTION. It contains a NUL, so no SQL statement can name it.
pub(crate) fn exception_block_savepoint_name(position: usize) -> String {
    format!("\0{position}")
}

/// Returns error 3B001 for an unknown savepoint.
fn no_savepoint_error(name: &str) -> SqlError {
    SqlError::new(SqlState("3B001"), format!("savepoint \"{name}\" does not exist"))
}

fn find_savepoint(open: &OpenTransaction, name: &str) -> SqlResult<usize> {
    open.savepoints.iter().rposition(|savepoint| savepoint.name == name).ok_or_else(|| no_savepoint_error(name))
}

impl Transaction {
    /// Fails with 25P01 outside of a transaction block.
    pub(super) fn check_in_block(&self, command: &str) -> SqlResult<()> {
        if self.in_block() {
            return Ok(());
        }
        let message = format!("{command} can only be used in transaction blocks");
        Err(SqlError::new(SqlState::NO_ACTIVE_SQL_TRANSACTION, message))
    }

    /// Makes the rows that are written from now on get the `xmin` of the innermost subtransaction.
    fn use_current_subtransaction_xmin(&self) {
        let TransactionState::Open(open) = &self.state else { return };
        let Some(txn) = &open.txn else { return };
        let id = open.savepoints.last().map_or(txn.start_ts().0, |savepoint| savepoint.writer_id);
        txn.set_writer_id(id);
    }
}

impl Session {
    /// Sets a savepoint. Unlike the SAVEPOINT statement, this also works outside of a transaction block.
    pub(crate) async fn define_savepoint(&mut self, name: String) -> SqlResult<()> {
        // Cursors that a later ROLLBACK TO would break store their remaining rows now.
        self.materialize_cursors_before_savepoint().await?;
        let txn = self.transaction().kv_txn_for_locks().await?;

        // Each `place` is the current position in a list of locks or actions, to which ROLLBACK TO cuts the list back.
        let values = self.settings.values();
        let advisory = self.backend.advisory.place();
        let notifications = self.backend.pending.lock().place();
        let tables = (self.transaction.fence.place(), self.transaction.tables.place());

        let open = self.ensure_open_transaction()?;
        let pending = open.pending.clone();
        let settings = (values, open.settings.clone());
        let deferred = open.deferred.lock().place();
        let place = txn.savepoint();
        let read_only = open.read_only;
        open.savepoints.push(Savepoint {
            name,
            place,
            writer_id: txn.new_writer_id(),
            rows: txn.lock_place(),
            unlocking: None,
            read_only,
            advisory,
            tables,
            pending,
            notifications,
            settings,
            deferred,
            noted_catalog: ChangeRecorder::of(&txn).map(ChangeRecorder::noted_catalog).unwrap_or_default(),
        });

        // What follows is a new subtransaction, with its own row counts and its own `xmin` for written rows.
        self.transaction.cumulative.counters.begin_subtransaction(self.transaction.savepoint_count());
        self.transaction.use_current_subtransaction_xmin();
        Ok(())
    }

    /// Removes a savepoint and all later ones, and keeps the changes made since.
    pub(crate) fn release_savepoint(&mut self, name: &str) -> SqlResult<()> {
        let open = self.ensure_open_transaction()?;
        let position = find_savepoint(open, name)?;
        let read_only = open.savepoints[position].read_only;

        open.savepoints.truncate(position);
        open.large_objects.release_savepoint(position);
        open.read_only = read_only;

        // The cursors and row counts of the released subtransactions pass to the enclosing one.
        self.portals.release(position);
        self.backend.sequences.set_read_only(read_only);
        let is_committed = true;
        self.transaction.cumulative.counters.end_subtransactions(position, is_committed);
        self.transaction.use_current_subtransaction_xmin();
        Ok(())
    }

    /// Undoes everything that the transaction has done since the named savepoint. This recovers a failed transaction.
    pub(crate) async fn rollback_to_savepoint(&mut self, name: &str) -> SqlResult<()> {
        let (TransactionState::Open(open) | TransactionState::Failed { resumable: Some(open), .. }) =
            &mut self.transaction.state
        else {
            return Err(no_savepoint_error(name));
        };
        let position = find_savepoint(open, name)?;

        // An error has started to release row locks in the background. That must end before rows are locked again.
        let unlocking = open.savepoints.last_mut().and_then(|savepoint| savepoint.unlocking.take());
        if let Some(unlocking) = unlocking {
            unlocking.await;
        }

        open.savepoints.truncate(position + 1);
        open.large_objects.roll_back_to(position);
        self.portals.roll_back_to(position);
        open.read_only = open.savepoints[position].read_only;

        if let Some(txn) = &open.txn
            && let Err(error) = txn.roll_back_to(&open.savepoints[position].place).await
        {
            // The rollback failed and the state of the transaction's writes is unknown, so no savepoint is usable any
            // more.
            open.savepoints.clear();
            self.abort_after_error(false);
            return Err(error.into());
        }

        // The locks end only after the writes that they protect are undone.
        self.backend.advisory.end_since(open.savepoints[position].advisory);
        let (weak_lock_count, ddl_lock_count) = open.savepoints[position].tables;
        self.transaction.fence.end_since(weak_lock_count);
        self.transaction.tables.end_since(ddl_lock_count);

        self.backend.pending.lock().roll_back_to(open.savepoints[position].notifications);
        open.deferred.lock().roll_back_to(&open.savepoints[position].deferred);

        let (values, settings_at_end) = open.savepoints[position].settings.clone();
        // `open.settings` has the values to apply when the transaction commits or rolls back. Reset it to its state at
        // the savepoint. If no SET had run by then, the savepoint's values apply in both cases.
        let unchanged = || ChangedSettings { rolled_back: values.clone(), committed: values.clone() };
        if open.settings.is_some() {
            open.settings = Some(settings_at_end.unwrap_or_else(unchanged));
        }
        let changes = self.settings.restore(&values);
        self.outbox.add_parameter_changes(changes);

        // A failed transaction is usable again.
        if self.transaction.status() == TransactionStatus::Failed
            && let TransactionState::Failed { resumable: Some(open), .. } =
                std::mem::replace(&mut self.transaction.state, TransactionState::Idle)
        {
            self.transaction.state = TransactionState::Open(open);
        }

        self.transaction.update_timeout_timer(&self.settings, &self.gateway, &self.backend);
        let is_committed = false;
        self.transaction.cumulative.counters.end_subtransactions(position, is_committed);
        self.transaction.cumulative.counters.begin_subtransaction(position + 1);

        self.transaction().roll_back_schema_changes(position)?;
        // Another session that hears of the rollback from the client must find the locks free.
        self.transaction.wait_until_aborted_locks_released(&self.backend).await;
        Ok(())
    }

    /// Sets the savepoint of a PL/pgSQL block with EXCEPTION, and returns its position.
    pub(crate) async fn begin_subtransaction(&mut self) -> SqlResult<usize> {
        let position = self.ensure_open_transaction()?.savepoints.len();
        self.define_savepoint(exception_block_savepoint_name(position)).await?;
        Ok(position)
    }

    /// Rolls back to the savepoint that [`Self::begin_subtransaction`] has set at `position`.
    pub(crate) async fn roll_back_subtransaction(&mut self, position: usize) -> SqlResult<()> {
        self.rollback_to_savepoint(&exception_block_savepoint_name(position)).await
    }
}

impl TransactionAccess<'_> {
    /// Resets the pending schema changes to those of the savepoint at `position`, and deletes the newer storage.
    fn roll_back_schema_changes(&mut self, position: usize) -> SqlResult<()> {
        let gateway = Arc::clone(self.gateway);
        let open = self.get_or_begin_transaction()?;
        let restored = open.savepoints[position].pending.clone();
        if let Some(pending) = &open.pending {
            let (storage, indexes) = pending.made_since(restored.as_deref());
            gateway.collect(storage);
            gateway.collect_indexes(indexes);
        }

        open.pending = restored;
        let txn = open.txn.clone();
        // A new subtransaction begins: it gets its own `xmin`, and logical decoding forgets the undone schema changes.
        if let Some(txn) = &txn {
            open.savepoints[position].writer_id = txn.new_writer_id();
            if let Some(recorder) = ChangeRecorder::of(txn) {
                recorder.roll_back_to(open.savepoints[position].noted_catalog.clone());
            }
        }

        // Bring all that depends on the catalog in line with the restored schema.
        self.transaction.use_current_subtransaction_xmin();
        self.rebase_schema_changes();
        if let Some(txn) = &txn {
            self.transaction.update_change_recorder(txn, self.catalog, self.backend);
        }
        catalog::user_types::learn(&self.snapshot());
        Ok(())
    }
}
