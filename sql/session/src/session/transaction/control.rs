//! Runs BEGIN, SET TRANSACTION, COMMIT, ROLLBACK and the statements about savepoints.

use catalog::error::{Severity, SqlError, SqlResult, SqlState};
use pg::{
    control::TransactionControl,
    settings::{ModeScope, TransactionModes},
};
use table::write::Isolation;

use super::in_implicit_block;
use crate::session::{Session, TransactionStatus};

impl Session {
    /// Runs a statement about the transaction, and returns its command tag. `single` means that it is alone in its
    /// message and outside of a transaction.
    pub(crate) async fn control_transaction(
        &mut self,
        control: &TransactionControl,
        single: bool,
    ) -> SqlResult<&'static str> {
        match control {
            TransactionControl::Modes(modes) if modes.scope == ModeScope::Begin => self.begin(modes).map(|()| "BEGIN"),
            TransactionControl::Modes(modes) => self.set_characteristics(modes, single).map(|()| "SET"),
            TransactionControl::ImportSnapshot(identifier) => {
                Box::pin(self.import_snapshot(identifier)).await.map(|()| "SET")
            }
            TransactionControl::Commit { chain } => self.end_block(true, *chain).await,
            TransactionControl::Rollback { chain } => self.end_block(false, *chain).await,
            TransactionControl::Savepoint(name) => {
                self.transaction.check_in_block("SAVEPOINT")?;
                Box::pin(self.place_savepoint(name.clone())).await.map(|()| "SAVEPOINT")
            }
            TransactionControl::Release(name) => {
                self.transaction.check_in_block("RELEASE SAVEPOINT")?;
                self.forget_savepoint(name).map(|()| "RELEASE")
            }
            TransactionControl::RollbackTo(name) => {
                self.transaction.check_in_block("ROLLBACK TO SAVEPOINT")?;
                Box::pin(self.return_to_savepoint(name)).await.map(|()| "ROLLBACK")
            }
        }
    }

    /// Opens a transaction block with the default modes, unless a transaction is open. Fails with 25P02 in a failed
    /// one.
    pub fn begin_block(&mut self) -> SqlResult<()> {
        self.open(true).map(drop)
    }

    fn begin(&mut self, modes: &TransactionModes) -> SqlResult<()> {
        if self.transaction.status() == TransactionStatus::InTransaction {
            let message = "there is already a transaction in progress";
            self.outbox.add_notice(SqlError::notice(Severity::Warning, SqlState::ACTIVE_SQL_TRANSACTION, message));
        }
        self.open(true)?.explicit = true;
        self.set_modes(modes)
    }

    /// Applies the modes of BEGIN or SET TRANSACTION. Fails with 25001 if it is too late for one of them.
    fn set_modes(&mut self, modes: &TransactionModes) -> SqlResult<()> {
        if let Some(level) = &modes.isolation {
            self.open(false)?.set_isolation(Isolation::named(level)?)?;
        }
        if let Some(read_only) = modes.read_only {
            self.set_read_only(read_only)?;
        }
        match modes.deferrable {
            Some(deferrable) if self.transaction.in_block() => self.open(false)?.set_deferrable(deferrable),
            _ => Ok(()),
        }
    }

    /// Runs SET TRANSACTION or SET SESSION CHARACTERISTICS.
    fn set_characteristics(&mut self, modes: &TransactionModes, single: bool) -> SqlResult<()> {
        if !single {
            // Open the implicit transaction, so that the SET is rolled back if a later statement fails.
            self.open(false)?;
        }
        if modes.scope == ModeScope::Session {
            let on_or_off = |is_on: bool| if is_on { "on" } else { "off" };
            let defaults = [
                ("default_transaction_isolation", modes.isolation.as_deref()),
                ("default_transaction_read_only", modes.read_only.map(on_or_off)),
                ("default_transaction_deferrable", modes.deferrable.map(on_or_off)),
            ];
            let mut assignments = defaults.into_iter().filter(|(_, value)| value.is_some());
            return assignments.try_for_each(|(name, value)| self.assign_setting(name, value, false));
        }
        let is_in_block = self.transaction.status() != TransactionStatus::Idle;
        if is_in_block || self.transaction.is_in_function() || in_implicit_block(&self.backend) {
            return self.set_modes(modes);
        }
        let message = "SET TRANSACTION can only be used in transaction blocks";
        self.outbox.add_notice(SqlError::notice(Severity::Warning, SqlState::NO_ACTIVE_SQL_TRANSACTION, message));
        Ok(())
    }

    /// Runs COMMIT or ROLLBACK, and returns the command tag of what has happened.
    async fn end_block(&mut self, commit: bool, chain: bool) -> SqlResult<&'static str> {
        let status = self.transaction.status();
        if status == TransactionStatus::Idle {
            if chain {
                let message = format!(
                    "{} AND CHAIN can only be used in transaction blocks",
                    if commit { "COMMIT" } else { "ROLLBACK" }
                );
                return Err(SqlError::new(SqlState::NO_ACTIVE_SQL_TRANSACTION, message));
            }
            let message = "there is no transaction in progress";
            self.outbox.add_notice(SqlError::notice(Severity::Warning, SqlState::NO_ACTIVE_SQL_TRANSACTION, message));
        }
        let commit = commit && status != TransactionStatus::Failed;
        if commit {
            self.hold_cursors().await?
        } else {
            self.portals.close_unheld()
        }
        self.end_transaction(commit, chain).await?;
        Ok(if commit { "COMMIT" } else { "ROLLBACK" })
    }

    /// Commits or rolls back. With `chain`, starts a new transaction with the same modes.
    pub(crate) async fn end_transaction(&mut self, commit: bool, chain: bool) -> SqlResult<()> {
        let (explicit, modes) = (self.transaction.in_block(), self.transaction.modes().filter(|_| chain));
        if commit {
            self.commit().await?;
        } else {
            self.rollback();
            Box::pin(self.transaction.locks_released(&self.backend)).await;
        }
        if let Some(modes) = modes {
            let open = self.open(explicit)?;
            (open.isolation, open.read_only, open.deferrable) = (modes.isolation, modes.read_only, modes.deferrable);
        }
        Ok(())
    }
}
