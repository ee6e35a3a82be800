//! Runs BEGIN, SET TRANSACTION, COMMIT, ROLLBACK and the statements about savepoints.

use catalog::error::{SqlError, SqlResult, SqlState, sql_bail, sql_error};
use gateway::backend::Backend;
use pg::{
    control::{ControlStatement, TransactionControl},
    host::invalid_termination,
    settings::{ModeScope, TransactionModes},
};
use syntax::{AsOfTime, split};
use table::write::Isolation;

use crate::session::{
    Session, SessionView, SettingsEditor, TransactionAccess, TransactionStatus,
    settings::Settings,
    state::{RunningStatement, TransactionState},
};

impl Session {
    /// Runs a statement about the transaction, and returns its command tag. `single` means that it is alone in its
    /// message and outside of a transaction.
    pub(crate) async fn run_transaction_statement(
        &mut self,
        control: &TransactionControl,
        single: bool,
    ) -> SqlResult<&'static str> {
        match control {
            TransactionControl::Modes(modes) if modes.scope == ModeScope::Begin => {
                self.transaction().run_begin(modes).map(|()| "BEGIN")
            }
            TransactionControl::Modes(modes) => {
                set_transaction_characteristics(&mut self.settings_editor(), modes, single).map(|()| "SET")
            }
            TransactionControl::ImportSnapshot(identifier) => {
                Box::pin(self.transaction().import_snapshot(identifier)).await.map(|()| "SET")
            }
            TransactionControl::Commit { chain } => self.run_commit_or_rollback(true, *chain).await,
            TransactionControl::Rollback { chain } => self.run_commit_or_rollback(false, *chain).await,
            TransactionControl::Prepare(gid) => Box::pin(self.prepare_transaction(gid)).await,
            TransactionControl::FinishPrepared { gid, commits } => Box::pin(self.finish_prepared(gid, *commits)).await,
            TransactionControl::Savepoint(name) => {
                self.state.transaction.check_in_block("SAVEPOINT")?;
                Box::pin(self.define_savepoint(name.clone())).await.map(|()| "SAVEPOINT")
            }
            TransactionControl::Release(name) => {
                self.state.transaction.check_in_block("RELEASE SAVEPOINT")?;
                self.release_savepoint(name).map(|()| "RELEASE")
            }
            TransactionControl::RollbackTo(name) => {
                self.state.transaction.check_in_block("ROLLBACK TO SAVEPOINT")?;
                Box::pin(self.rollback_to_savepoint(name)).await.map(|()| "ROLLBACK")
            }
        }
    }

    /// Runs COMMIT or ROLLBACK, and returns the command tag of what has happened.
    async fn run_commit_or_rollback(&mut self, commit: bool, chain: bool) -> SqlResult<&'static str> {
        let status = self.state.transaction.status();
        if status == TransactionStatus::Idle {
            if chain {
                let command = if commit { "COMMIT" } else { "ROLLBACK" };
                sql_bail!(NO_ACTIVE_SQL_TRANSACTION, "{command} AND CHAIN can only be used in transaction blocks");
            }
            self.outbox.warn(SqlState::NO_ACTIVE_SQL_TRANSACTION, "there is no transaction in progress");
        }

        // COMMIT of a failed transaction rolls it back.
        let commit = commit && status != TransactionStatus::Failed;
        // A commit stores the remaining rows of WITH HOLD cursors. A rollback keeps only those of earlier transactions.
        if commit {
            self.persist_holdable_cursors().await?
        } else {
            self.state.portals.close_unheld()
        }
        self.end_transaction(commit, chain).await?;
        Ok(if commit { "COMMIT" } else { "ROLLBACK" })
    }

    /// Commits or rolls back. With `chain`, starts a new transaction with the same modes.
    pub(crate) async fn end_transaction(&mut self, commit: bool, chain: bool) -> SqlResult<()> {
        let explicit = self.state.transaction.in_block();
        let chained_modes = self.state.transaction.modes().filter(|_| chain);

        if commit {
            self.commit().await?;
        } else {
            self.rollback();
            Box::pin(self.await_rollback()).await;
        }

        if let Some(modes) = chained_modes {
            let open = self.open_transaction_if_idle(explicit)?;
            open.isolation = modes.isolation;
            open.read_only = modes.read_only;
            open.deferrable = modes.deferrable;
            if let Some(ts) = modes.as_of {
                Box::pin(self.transaction().begin_as_of(&AsOfTime::Number(ts.to_string()))).await?;
            }
        }
        Ok(())
    }

    /// Ends a procedure's transaction and begins the next one (PostgreSQL manual, 43.8).
    pub(crate) async fn end_procedure_transaction(&mut self, commit: bool, chain: bool) -> SqlResult<()> {
        // A frame is a call with a SET clause or SECURITY DEFINER. As in PostgreSQL, it cannot span transactions.
        if self.state.settings.frame_depth() > 0 {
            return Err(invalid_termination().into());
        }
        if !self.ensure_open_transaction()?.savepoints.is_empty() {
            let action = if commit { "commit" } else { "roll back" };
            let message = format!("cannot {action} while a subtransaction is active");
            return Err(SqlError::new(SqlState("2D000"), message));
        }

        // Rows that the procedure has read are valid only if their tables' definitions are still current.
        self.state.transaction.check_schema_current(&self.catalog)?;
        self.persist_holdable_cursors().await?;

        // A retry of the CALL would repeat what the procedure has done up to here.
        self.statement.note_irreversible_effect();
        self.end_transaction(commit, chain).await?;
        self.ensure_open_transaction().map(drop)
    }

    /// Runs a BEGIN or SET TRANSACTION with AS OF SYSTEM TIME, after which the transaction reads the data of that time.
    pub(crate) async fn run_begin_as_of_system_time(
        &mut self,
        statement: &ControlStatement,
        single: bool,
        as_of_time: &AsOfTime,
    ) -> SqlResult<RunningStatement> {
        let was_idle = matches!(self.state.transaction.state, TransactionState::Idle);
        let running = self.run_session_control_statement(statement, single).await?;

        // Outside of a transaction block, SET TRANSACTION only raises a warning.
        if self.state.transaction.in_block() {
            let outcome = self.transaction().begin_as_of(as_of_time).await;
            // A BEGIN that fails must not leave a transaction block open.
            if outcome.is_err() && was_idle {
                self.rollback();
            }
            outcome?;
        }
        Ok(running)
    }
}

impl TransactionAccess<'_> {
    /// Opens a transaction block with the default modes, unless a transaction is open. Fails with 25P02 in a failed
    /// one.
    pub fn begin_block(&mut self) -> SqlResult<()> {
        let is_explicit = true;
        self.open_if_idle(is_explicit).map(drop)
    }

    /// Runs BEGIN. Inside a transaction block it only warns and applies `modes`.
    fn run_begin(&mut self, modes: &TransactionModes) -> SqlResult<()> {
        if self.transaction.status() == TransactionStatus::InTransaction {
            self.outbox.warn(SqlState::ACTIVE_SQL_TRANSACTION, "there is already a transaction in progress");
        }

        // An implicit transaction that is already open becomes the block.
        let is_explicit = true;
        self.open_if_idle(is_explicit)?.explicit = true;
        self.set_modes(modes)
    }

    /// Applies the modes of BEGIN or SET TRANSACTION. Fails with 25001 if it is too late for one of them.
    fn set_modes(&mut self, modes: &TransactionModes) -> SqlResult<()> {
        if let Some(level) = &modes.isolation {
            self.get_or_begin_transaction()?.set_isolation(Isolation::named(level)?)?;
        }
        if let Some(read_only) = modes.read_only {
            self.set_read_only(read_only)?;
        }
        match modes.deferrable {
            Some(deferrable) if self.transaction.in_block() => {
                self.get_or_begin_transaction()?.set_deferrable(deferrable)
            }
            _ => Ok(()),
        }
    }

    /// Validates the value of a setting that is a mode of the transaction, such as `transaction_isolation`. With
    /// `applies`, also changes the open transaction.
    pub(crate) fn set_mode_from_setting(&mut self, name: &str, value: &str, applies: bool) -> SqlResult<()> {
        // Parse the value in scratch settings, which leaves the session's own untouched.
        let mut scratch = Settings::default();
        scratch.set(name, value)?;

        match scratch.setting_display_name(name).as_str() {
            _ if !applies => Ok(()),
            "transaction_isolation" => {
                self.get_or_begin_transaction()?.set_isolation(Isolation::named(scratch.show(name)?)?)
            }
            "transaction_read_only" => self.set_read_only(scratch.is_on(name)),
            _ => self.get_or_begin_transaction()?.set_deferrable(scratch.is_on(name)),
        }
    }
}

/// Runs SET TRANSACTION or SET SESSION CHARACTERISTICS.
fn set_transaction_characteristics(
    editor: &mut SettingsEditor<'_>,
    modes: &TransactionModes,
    single: bool,
) -> SqlResult<()> {
    if !single {
        // Open the implicit transaction, so that the SET is rolled back if a later statement fails.
        editor.transaction().get_or_begin_transaction()?;
    }

    if modes.scope == ModeScope::Session {
        let on_or_off = |is_on: bool| if is_on { "on" } else { "off" };
        let defaults = [
            ("default_transaction_isolation", modes.isolation.as_deref()),
            ("default_transaction_read_only", modes.read_only.map(on_or_off)),
            ("default_transaction_deferrable", modes.deferrable.map(on_or_off)),
        ];
        for (name, value) in defaults.into_iter().filter(|(_, value)| value.is_some()) {
            let is_local = false;
            editor.assign_setting(name, value, is_local)?;
        }
        return Ok(());
    }

    let is_in_block = editor.transaction.status() != TransactionStatus::Idle;
    if is_in_block || editor.statement.is_in_function() || in_implicit_block(editor.backend) {
        return editor.transaction().set_modes(modes);
    }

    editor.outbox.warn(SqlState::NO_ACTIVE_SQL_TRANSACTION, "SET TRANSACTION can only be used in transaction blocks");
    Ok(())
}

/// Returns whether the running statement is one of several in a Query message. Outside of an explicit transaction
/// block, these form an implicit one (PostgreSQL manual, 55.2.2.1).
pub(crate) fn in_implicit_block(backend: &Backend) -> bool {
    split(&backend.current_query()).len() > 1
}

impl SessionView<'_> {
    /// Fails with 25001 in a transaction block, a function and an extension's script. `command` names the statement for
    /// the message.
    pub(crate) fn prevent_in_transaction_block(&self, command: &str) -> SqlResult<()> {
        let place = if self.transaction.in_block() || in_implicit_block(self.backend) {
            "run inside a transaction block"
        } else if self.statement.is_in_function() || self.transaction.is_in_extension_script() {
            "be executed from a function"
        } else {
            return Ok(());
        };
        Err(sql_error!(ACTIVE_SQL_TRANSACTION, "{command} cannot {place}"))
    }
}
