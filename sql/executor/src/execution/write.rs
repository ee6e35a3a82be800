//! The state shared by the writing nodes of one statement: unique keys not yet checked for duplicates, and the trigger
//! and constraint events that fire at its end.

use std::{collections::BTreeMap, sync::Arc};

use catalog::{
    error::{SqlError, SqlResult, SqlState},
    table_locks::Mode,
};
use table::{
    constraint::{ConstraintEnforcer, ConstraintState, Step},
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
    /// Allows optimistic execution: a statement that is safe to repeat takes no row locks, and lets the commit detect
    /// conflicts and duplicates. The caller may set this only if it commits right after the statement. After a
    /// serialization failure (40001) it must rerun the statement without this flag.
    pub commit_follows: bool,
    /// Lets a plain INSERT end with unverified unique keys. The caller must then call [`CarriedKeys::take_from`].
    pub may_carry_keys: bool,
    /// The queued AFTER triggers and constraint checks, which [`crate::Executor::finish`] fires. A foreign key action
    /// such as ON DELETE CASCADE uses the queue of the statement that caused it.
    pub queue: Option<Box<TriggerQueue>>,
    session: Option<Arc<WriteSession>>,
    pub(crate) pending: KeysByTable,
    pub(crate) locking_read: LockingRead,
}

/// The state of a primary key lookup that also locks its row for the UPDATE or DELETE directly above, to save a round
/// trip.
#[derive(Clone, Copy, Default)]
pub(crate) enum LockingRead {
    #[default]
    None,
    /// The scan with this plan node id should lock its row in this mode while reading it.
    Wanted(usize, kv::RowLockMode),
    /// The row is locked, and the scan has returned its newest version.
    Granted(kv::RowLockMode),
}

/// The unique keys not yet checked for duplicates, by the table's storage id.
type KeysByTable = BTreeMap<u32, (Arc<Target>, PendingKeys)>;

/// Collects the unique keys of INSERT statements run by functions, so that one request can check the keys of many
/// statements for duplicates. It may be used only if no function can catch the duplicate key error.
#[derive(Default)]
pub struct CarriedKeys {
    pending: KeysByTable,
    /// Set when the first keys are collected: that statement's write session, and the size in bytes of the
    /// transaction's write buffer at that time.
    first: Option<(Arc<WriteSession>, usize)>,
}

impl CarriedKeys {
    /// The collected keys are checked once the transaction's write buffer has grown by this many bytes, which is about
    /// a thousand small rows.
    const MAX_BYTES: usize = 128 << 10;

    /// Takes over the unique keys that a finished statement has not yet checked for duplicates. Checks all collected
    /// keys once the statements have written `MAX_BYTES`.
    pub fn take_from(&mut self, statement: &mut WriteState, backend: &dyn Backend) -> SqlResult<()> {
        let Some(session) = statement.session.take().filter(|_| !statement.pending.is_empty()) else { return Ok(()) };
        for (storage_id, (target, keys)) in std::mem::take(&mut statement.pending) {
            self.pending.entry(storage_id).or_insert_with(|| (target, PendingKeys::default())).1.append(keys);
        }
        let bytes = session.reader.main().write_bytes();
        if bytes.abs_diff(self.first.get_or_insert((session, bytes)).1) < Self::MAX_BYTES {
            Ok(())
        } else {
            self.verify(backend)
        }
    }

    /// Locks the collected keys and checks that they are unique. Fails with 23505 for a duplicate.
    pub fn verify(&mut self, backend: &dyn Backend) -> SqlResult<()> {
        let Some((session, _)) = self.first.take() else { return Ok(()) };
        backend.wait(session.verify(std::mem::take(&mut self.pending), false))?
    }
}

/// The context in which a statement writes and locks rows: a table reader, and the state for enforcing constraints.
pub(crate) struct WriteSession {
    /// Reads the statement's snapshot, overlaid with the transaction's latest writes.
    pub reader: Reader,
    pub constraints: ConstraintState,
}

impl WriteSession {
    async fn verify(&self, mut pending: KeysByTable, at_commit: bool) -> SqlResult<()> {
        let WriteSession { reader, constraints } = self;
        for (storage_id, (target, keys)) in &mut pending {
            let conflict_check = match reader.is_unpublished(*storage_id) {
                true => ConflictCheck::Read,
                false if at_commit => ConflictCheck::AtCommit,
                false => ConflictCheck::Locked(&constraints.locking),
            };
            keys.verify(target, reader.txn(*storage_id), conflict_check).await?;
        }
        for storage_id in pending.keys() {
            reader.txn(*storage_id).make_room().await.map_err(|error| spill_error(constraints, error))?;
        }
        Ok(())
    }

    pub fn integrity(&self) -> ConstraintEnforcer<'_> {
        ConstraintEnforcer { reader: &self.reader, state: &self.constraints }
    }
}

impl Execution<'_> {
    pub fn write_session(&mut self) -> SqlResult<Arc<WriteSession>> {
        self.state.writes.session.clone().map_or_else(|| self.lock_tables(&[]), Ok)
    }

    /// Takes table locks, and returns a fresh context for writing rows. The old one is replaced because the catalog may
    /// have changed while this call waited for a lock.
    pub fn lock_tables(&mut self, tables: &[(u32, Mode)]) -> SqlResult<Arc<WriteSession>> {
        let session =
            WriteSession { reader: self.state.reader.reading_newest(), constraints: self.backend.lock_tables(tables)? };
        Ok(Arc::clone(self.state.writes.session.insert(Arc::new(session))))
    }

    pub fn trigger_queue(&mut self) -> &mut TriggerQueue {
        self.state.writes.queue.get_or_insert_with(|| Box::new(TriggerQueue::new(&self.state.spill)))
    }

    /// Locks the pending unique keys, and fails with 23505 if one is a duplicate. With `at_commit` the check is left to
    /// the commit instead. Afterwards a large write buffer may be flushed to the stores.
    pub fn verify_keys(&mut self, at_commit: bool) -> SqlResult<()> {
        if self.state.writes.pending.is_empty() {
            return Ok(());
        }
        let (session, pending) = (self.write_session()?, std::mem::take(&mut self.state.writes.pending));
        self.wait(session.verify(pending, at_commit))
    }

    /// Runs the queued checks, actions and AFTER triggers, and those that they add.
    pub fn fire_events(&mut self) -> SqlResult<()> {
        if self.state.writes.queue.as_ref().is_none_or(|queue| queue.events.is_empty()) {
            return Ok(());
        }
        let (backend, runtime, settings) = (self.backend, self.runtime, self.backend.settings());
        loop {
            self.tick()?;
            let session = self.write_session()?;
            let queue = self.trigger_queue();
            match backend.wait(session.integrity().advance(&mut queue.events, &settings))? {
                Ok(None) => return Ok(()),
                Ok(Some(Step::LockTables(tables))) => _ = self.lock_tables(&tables)?,
                Ok(Some(Step::Trigger(event))) => queue.fire(event, runtime)?,
                Ok(Some(Step::Action(statement))) => backend.run_action(statement, &mut self.state.writes.queue)?,
                // A duplicate key whose check was left to the commit takes precedence over this error.
                Err(error) if error.sqlstate == SqlState::FOREIGN_KEY_VIOLATION => {
                    return self.verify_keys(false).and(Err(error));
                }
                Err(error) => return Err(error),
            }
        }
    }
}

/// Converts an error from flushing the transaction's write buffer to the stores. A duplicate key becomes SQLSTATE
/// 23505.
fn spill_error(state: &ConstraintState, error: kv::Error) -> SqlError {
    if let kv::Error::AlreadyExists { key } = &error
        && let Some((_, storage_id, ..)) = proto::keyspace::split_prefix(key)
        && let Some(table) = state.catalog.tables().find(|table| table.storage_id == storage_id)
    {
        return Target::of(table).duplicate_key(key);
    }
    error.into()
}
