//! The state shared by the writing nodes of one statement: unique keys not yet checked for duplicates, and the trigger
//! and constraint events that fire at its end.

use std::{collections::BTreeMap, sync::Arc};

use catalog::{
    error::{SqlError, SqlResult, SqlState},
    table_locks::Mode,
};
use table::{
    constraint::{ConstraintEnforcer, ConstraintState, Event, Step},
    reader::Reader,
    write::{ConflictCheck, PendingKeys, Target},
};

use super::Execution;
use crate::{backend::Backend, trigger::TriggerQueue};

/// The write state of one execution.
#[derive(Default)]
pub struct WriteState {
    /// The number of rows that the top-level statement has written, excluding its WITH queries.
    pub row_count: u64,
    /// The number of rows that it has read from its input. Triggers and ON CONFLICT may have left some unwritten.
    pub input_rows: u64,
    /// Whether the caller commits right after the statement. After a serialization failure (40001) it reruns the
    /// statement without this flag, if it can.
    pub commit_follows: bool,
    /// Allows optimistic execution: the statement takes no row locks, and lets the commit detect conflicts and
    /// duplicates. The caller may set this only with `commit_follows`, and only if no function that the statement calls
    /// can keep it from rerunning the statement.
    pub is_repeatable: bool,
    /// Lets a plain INSERT finish without checking its unique keys for duplicates. The caller must then collect those
    /// keys with [`CarriedKeys::take_from`], and have them checked later.
    pub may_carry_keys: bool,
    /// Fires no statement triggers, as for the rows of a subscription.
    pub skips_statement_triggers: bool,
    /// The queued AFTER triggers and constraint checks, which [`crate::Executor::finish`] fires. A foreign key action
    /// such as ON DELETE CASCADE uses the queue of the statement that caused it.
    pub queue: Option<Box<TriggerQueue>>,
    write_context: Option<Arc<StatementWriteContext>>,
    pub(crate) unchecked_unique_keys: UncheckedKeysByTable,
    pub(crate) read_and_lock_state: ReadAndLockState,
}

/// The state of an optimisation for single-row UPDATE and DELETE: the primary key lookup locks the row in the same
/// request that reads it, which saves a round trip.
#[derive(Clone, Copy, Default)]
pub(crate) enum ReadAndLockState {
    #[default]
    None,
    /// The scan with this plan node id should lock its row in this mode while reading it.
    Wanted(usize, kv::RowLockMode),
    /// The lookup has locked the row in this mode, and has returned the row's newest version.
    Granted(kv::RowLockMode),
}

/// The unique keys not yet checked for duplicates, by the table's storage id.
type UncheckedKeysByTable = BTreeMap<u64, (Arc<Target>, PendingKeys)>;

/// Batches the duplicate key checks of many INSERT statements that functions run, so that they need only one request. A
/// duplicate is then reported late, so this may be used only if no exception handler can catch the error.
#[derive(Default)]
pub struct CarriedKeys {
    unchecked_unique_keys: UncheckedKeysByTable,
    /// The write session of the first statement that contributed keys, and the size in bytes of the transaction's write
    /// buffer at that time.
    first_context_and_buffer_bytes: Option<(Arc<StatementWriteContext>, usize)>,
}

impl CarriedKeys {
    /// The postponed duplicate key checks run once the transaction's write buffer has grown by this many bytes (about a
    /// thousand small rows).
    const MAX_WRITE_BYTES_BETWEEN_CHECKS: usize = 128 << 10;

    /// Takes over the postponed duplicate key checks of a finished statement. Runs all collected checks once the
    /// transaction has written another `MAX_WRITE_BYTES_BETWEEN_CHECKS`.
    pub fn take_from(&mut self, statement: &mut WriteState, backend: &dyn Backend) -> SqlResult<()> {
        let Some(session) = statement.write_context.take().filter(|_| !statement.unchecked_unique_keys.is_empty())
        else {
            return Ok(());
        };

        for (storage_id, (target, keys)) in std::mem::take(&mut statement.unchecked_unique_keys) {
            let (_, carried_keys) =
                self.unchecked_unique_keys.entry(storage_id).or_insert_with(|| (target, PendingKeys::default()));
            carried_keys.append(keys);
        }

        // The first statement's buffer size is the baseline against which the transaction's growth is measured.
        let bytes = session.reader.main().write_bytes();
        let (_, bytes_at_first_statement) = self.first_context_and_buffer_bytes.get_or_insert((session, bytes));
        if bytes.abs_diff(*bytes_at_first_statement) < Self::MAX_WRITE_BYTES_BETWEEN_CHECKS {
            return Ok(());
        }
        self.verify(backend)
    }

    /// Runs the postponed checks: locks the unique keys of the inserted rows, and fails with 23505 if one is a
    /// duplicate.
    pub fn verify(&mut self, backend: &dyn Backend) -> SqlResult<()> {
        let Some((session, _)) = self.first_context_and_buffer_bytes.take() else { return Ok(()) };
        let at_commit = false;
        backend.wait(session.verify_unique_keys(std::mem::take(&mut self.unchecked_unique_keys), at_commit))?
    }
}

/// The context in which a statement writes and locks rows: a table reader, and the state for enforcing constraints.
pub(crate) struct StatementWriteContext {
    /// Reads the statement's snapshot, overlaid with the transaction's latest writes.
    pub reader: Reader,
    pub constraints: ConstraintState,
}

impl StatementWriteContext {
    /// Checks `pending` for duplicates, or with `at_commit` leaves that to the commit where possible.
    async fn verify_unique_keys(&self, mut pending: UncheckedKeysByTable, at_commit: bool) -> SqlResult<()> {
        let StatementWriteContext { reader, constraints } = self;
        for (storage_id, (target, keys)) in &mut pending {
            let conflict_check = if reader.is_unpublished(*storage_id) {
                // No other transaction can see this table, so its keys need no locks.
                ConflictCheck::Read
            } else if at_commit && !target.table.has_opaque_unique_keys() {
                // The commit reports a duplicate from the stored key alone. That rules out opaque keys: with a
                // nondeterministic collation, the stored key lacks the text for the error.
                ConflictCheck::AtCommit
            } else {
                ConflictCheck::Locked(&constraints.locking)
            };
            keys.verify(target, reader.txn(*storage_id), conflict_check).await?;
        }

        // A write buffer may be flushed to the stores only once its unique keys are verified.
        if !pending.is_empty() {
            reader.main().make_room().await.map_err(|error| spill_error_to_sql(constraints, error))?;
        }
        Ok(())
    }

    /// Sends the buffered writes of the session's transaction to the stores. Their unique keys must be verified.
    pub async fn spill(&self) -> SqlResult<()> {
        self.reader.main().spill().await.map_err(|error| spill_error_to_sql(&self.constraints, error))
    }

    pub fn integrity(&self) -> ConstraintEnforcer<'_> {
        ConstraintEnforcer { reader: &self.reader, state: &self.constraints }
    }
}

impl Execution<'_> {
    /// Returns the statement's context for writing rows, and creates it on first use.
    pub fn write_session(&mut self) -> SqlResult<Arc<StatementWriteContext>> {
        match &self.state.writes.write_context {
            Some(session) => Ok(Arc::clone(session)),
            None => self.lock_tables(&[]),
        }
    }

    /// Takes table locks, and returns a new context for writing rows. A new one is needed because the catalog may have
    /// changed during a lock wait.
    pub fn lock_tables(&mut self, tables: &[(u32, Mode)]) -> SqlResult<Arc<StatementWriteContext>> {
        let constraints = self.backend.lock_tables(tables)?;
        let reader = self.backend.with_unpublished_tables(self.state.reader.reading_newest())?;
        Ok(Arc::clone(self.state.writes.write_context.insert(Arc::new(StatementWriteContext { reader, constraints }))))
    }

    pub fn trigger_queue(&mut self) -> &mut TriggerQueue {
        self.state.writes.queue.get_or_insert_with(|| Box::new(TriggerQueue::new(&self.state.spill)))
    }

    /// Locks the unique keys of the rows written since the last call, and fails with 23505 if one is a duplicate. With
    /// `at_commit`, the commit performs that check instead. This call may also flush a large write buffer to the
    /// stores.
    pub fn verify_keys(&mut self, at_commit: bool) -> SqlResult<()> {
        if self.state.writes.unchecked_unique_keys.is_empty() {
            return Ok(());
        }

        let session = self.write_session()?;
        let pending = std::mem::take(&mut self.state.writes.unchecked_unique_keys);
        self.wait(session.verify_unique_keys(pending, at_commit))
    }

    /// Checks the rows written since the last call against the exclusion constraints that are not deferrable. Fails
    /// with 23P01 for a conflict.
    pub fn check_immediate_exclusions(&mut self) -> SqlResult<()> {
        while let Some(queue) = &mut self.state.writes.queue
            && let Some(events) = queue.events.next_exclusions()?
        {
            self.check_exclusions(events)?;
        }
        Ok(())
    }

    /// Checks the rows of `events` against their exclusion constraints. Fails with 23P01 for a conflict.
    fn check_exclusions(&mut self, events: Vec<Event>) -> SqlResult<()> {
        let session = self.write_session()?;
        let settings = self.backend.settings();
        let result = self.backend.wait(session.integrity().check_exclusions(events, &settings, self.runtime))?;

        // A duplicate key whose check was left to the commit takes precedence over this error.
        if result.as_ref().is_err_and(|error| error.sqlstate == SqlState::EXCLUSION_VIOLATION) {
            let at_commit = false;
            self.verify_keys(at_commit)?;
        }
        result
    }

    /// Runs the queued constraint checks, foreign key actions and AFTER triggers, including any that they queue in
    /// turn.
    pub fn fire_events(&mut self) -> SqlResult<()> {
        if self.state.writes.queue.as_ref().is_none_or(|queue| queue.events.is_empty()) {
            return Ok(());
        }

        let backend = self.backend;
        let runtime = self.runtime;
        let settings = self.backend.settings();

        loop {
            self.tick()?;
            // The session is fetched anew for each step, because locking tables replaces it.
            let session = self.write_session()?;
            let queue = self.trigger_queue();
            // The enforcer runs the checks that it can do itself, and returns when a step needs the executor.
            match backend.wait(session.integrity().advance(&mut queue.events, &settings))? {
                Ok(None) => return Ok(()),
                Ok(Some(Step::LockTables(tables))) => _ = self.lock_tables(&tables)?,
                Ok(Some(Step::Trigger(event))) => {
                    queue.fire(event, |role, call| backend.run_trigger_as(role, call), runtime)?
                }
                Ok(Some(Step::Action(statement))) => backend.run_action(statement, &mut self.state.writes.queue)?,
                Ok(Some(Step::Exclusions(events))) => self.check_exclusions(events)?,
                // A duplicate key whose check was left to the commit takes precedence over this error.
                Err(error)
                    if [SqlState::FOREIGN_KEY_VIOLATION, SqlState::RESTRICT_VIOLATION].contains(&error.sqlstate) =>
                {
                    let at_commit = false;
                    return self.verify_keys(at_commit).and(Err(error));
                }
                Err(error) => return Err(error),
            }
        }
    }
}

/// Converts an error from flushing the transaction's write buffer to the stores. A duplicate key becomes SQLSTATE
/// 23505.
fn spill_error_to_sql(state: &ConstraintState, error: kv::Error) -> SqlError {
    if let kv::Error::AlreadyExists { key } = &error
        && let Some((_, storage_id, ..)) = proto::keyspace::split_prefix(key)
        && let Some(table) = state.catalog.table_with_storage(storage_id)
    {
        return Target::of(table).duplicate_key(key);
    }
    error.into()
}
