//! SAVEPOINT, ROLLBACK TO and RELEASE, for a transaction's writes, locks, settings and schema changes.
//!
//! A statement that fails after a savepoint releases the locks taken since, but keeps the transaction so that ROLLBACK
//! TO can resume it. [`ddl::savepoint`] describes how schema changes are rolled back.

use catalog::error::{SqlError, SqlResult, SqlState, sql_error};
use futures::FutureExt;
use gateway::{Gateway, backend::Backend};

use crate::session::{
    Session, TransactionAccess, TransactionStatus,
    state::{OpenTransaction, Savepoint, Transaction, TransactionState, Undo},
};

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
        Err(sql_error!(NO_ACTIVE_SQL_TRANSACTION, "{command} can only be used in transaction blocks"))
    }

    /// Makes the rows that are written from now on get the `xmin` of the innermost subtransaction.
    fn use_current_subtransaction_xmin(&self) {
        let TransactionState::Open(open) = &self.state else { return };
        let Some(txn) = &open.txn else { return };
        let id = open.savepoints.last().map_or(txn.start_ts().0, |savepoint| savepoint.writer_id);
        txn.set_writer_id(id);
    }

    /// Releases the locks taken since the last savepoint. Called on an error, which aborts the innermost subtransaction
    /// even before the client sends ROLLBACK TO.
    pub(super) fn unlock_since_savepoint(&mut self, open: &mut OpenTransaction, gateway: &Gateway, backend: &Backend) {
        let (Some(txn), Some(savepoint)) = (open.txn.clone(), open.savepoints.last_mut()) else { return };
        let rows = savepoint.rows;

        // This function cannot wait, so a task releases the row locks. ROLLBACK TO and the error's reply wait for it.
        let unlocking = async move { txn.restore_locks(rows).await }.boxed().shared();
        savepoint.unlocking = Some(unlocking.clone());
        self.lock_release = Some(unlocking.clone());
        gateway.config().spawn.spawn(unlocking.boxed());

        if let Some(start) = &savepoint.mark.subtransaction {
            self.release_locks_since(start, backend);
        }
    }
}

impl Session {
    /// Sets a savepoint. Unlike the SAVEPOINT statement, this also works outside of a transaction block.
    pub(crate) async fn define_savepoint(&mut self, name: String) -> SqlResult<()> {
        // Cursors that a later ROLLBACK TO would break store their remaining rows now.
        self.materialize_cursors_before_savepoint().await?;
        let txn = self.transaction().kv_txn_for_locks().await?;

        let mark = self.mark(Undo::Savepoint);
        self.ensure_open_transaction()?.savepoints.push(Savepoint {
            name,
            place: txn.savepoint(),
            writer_id: txn.new_writer_id(),
            rows: txn.lock_place(),
            unlocking: None,
            mark,
        });

        // What follows is a new subtransaction, with its own row counts and its own `xmin` for written rows.
        self.state.transaction.cumulative.counters.begin_subtransaction(self.state.transaction.savepoint_count());
        self.state.transaction.use_current_subtransaction_xmin();
        Ok(())
    }

    /// Removes a savepoint and all later ones, and keeps the changes made since.
    pub(crate) fn release_savepoint(&mut self, name: &str) -> SqlResult<()> {
        let open = self.ensure_open_transaction()?;
        let position = find_savepoint(open, name)?;
        let start = open.savepoints[position].mark.subtransaction.as_ref();
        let read_only = start.map_or(open.read_only, |start| start.read_only);

        open.savepoints.truncate(position);
        open.large_objects.release_savepoint(position);
        open.read_only = read_only;

        // The cursors and row counts of the released subtransactions pass to the enclosing one.
        self.state.portals.release(position);
        self.backend.sequences.set_read_only(read_only);
        let is_committed = true;
        self.state.transaction.cumulative.counters.end_subtransactions(position, is_committed);
        self.state.transaction.use_current_subtransaction_xmin();
        Ok(())
    }

    /// Undoes everything that the transaction has done since the named savepoint. This recovers a failed transaction.
    pub(crate) async fn rollback_to_savepoint(&mut self, name: &str) -> SqlResult<()> {
        let open = self.state.transaction.resumable_mut().ok_or_else(|| no_savepoint_error(name))?;
        let position = find_savepoint(open, name)?;

        // An error has started to release row locks in the background. That must end before rows are locked again.
        let unlocking = open.savepoints.last_mut().and_then(|savepoint| savepoint.unlocking.take());
        if let Some(unlocking) = unlocking {
            unlocking.await;
        }

        open.savepoints.truncate(position + 1);
        open.large_objects.roll_back_to(position);
        self.state.portals.roll_back_to(position);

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
        let savepoint = open.savepoints.remove(position);
        self.undo_since(&savepoint.mark);
        if let Some(open) = self.state.transaction.resumable_mut() {
            open.savepoints.push(savepoint);
        }

        // A failed transaction is usable again.
        if self.state.transaction.status() == TransactionStatus::Failed
            && let TransactionState::Failed { resumable: Some(open), .. } =
                std::mem::replace(&mut self.state.transaction.state, TransactionState::Idle)
        {
            self.state.transaction.state = TransactionState::Open(open);
        }

        self.state.transaction.update_timeout_timer(&self.state.settings, &self.gateway, &self.backend);
        let is_committed = false;
        self.state.transaction.cumulative.counters.end_subtransactions(position, is_committed);
        self.state.transaction.cumulative.counters.begin_subtransaction(position + 1);

        self.transaction().restart_subtransaction(position)?;
        // Another session that hears of the rollback from the client must find the locks free.
        self.state.transaction.wait_until_aborted_locks_released(&self.backend).await;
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
    /// Begins a new subtransaction, with its own `xmin`, after a rollback to the savepoint at `position`.
    fn restart_subtransaction(&mut self, position: usize) -> SqlResult<()> {
        let open = self.get_or_begin_transaction()?;
        let txn = open.txn.clone();
        if let Some(txn) = &txn {
            open.savepoints[position].writer_id = txn.new_writer_id();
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
