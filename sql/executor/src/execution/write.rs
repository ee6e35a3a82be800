//! What the writing nodes of one statement share: its unverified keys, and the events that fire at its end.

use std::{collections::BTreeMap, sync::Arc};

use catalog::{
    error::{SqlError, SqlResult, SqlState},
    table_locks::Mode,
};
use table::{
    constraint::{ConstraintState, Integrity, Step},
    reader::Reader,
    write::{Certainty, PendingKeys, Target},
};

use super::Execution;
use crate::{backend::Backend, trigger::TriggerQueue};

/// The writes of one execution.
#[derive(Default)]
pub struct WriteState {
    /// The rows that the statement itself has written, without those of its WITH queries.
    pub row_count: u64,
    /// Set by the caller: the commit follows at once, and after 40001 the statement runs again without this flag. A statement that
    /// can be repeated unnoticed then takes no row locks, and leaves its conflicts and duplicates to the commit.
    pub commit_follows: bool,
    /// Set by the caller, which then uses [`CarriedKeys::take_from`]: a plain INSERT may end with keys that are not verified.
    pub may_carry_keys: bool,
    /// The events that [`crate::Executor::finish`] fires. The action of a foreign key borrows the queue of the outer statement.
    pub queue: Option<Box<TriggerQueue>>,
    session: Option<Arc<WriteSession>>,
    pub(crate) pending: KeysByTable,
    pub(crate) locking_read: LockingRead,
}

/// A read of one row by its primary key that also locks it, for the UPDATE or DELETE right above the scan. That saves a round trip.
#[derive(Clone, Copy, Default)]
pub(crate) enum LockingRead {
    #[default]
    None,
    /// The scan with this node id is to lock its row in this mode.
    Wanted(usize, kv::RowLockMode),
    /// The row is locked, and the scan has given its newest version.
    Granted(kv::RowLockMode),
}

/// By storage id.
type KeysByTable = BTreeMap<u32, (Arc<Target>, PendingKeys)>;

/// The unverified keys of INSERT statements that functions have run. Where no function can catch the error of a duplicate, one request
/// can check many statements.
#[derive(Default)]
pub struct CarriedKeys {
    pending: KeysByTable,
    /// Of the first statement, with the bytes of the transaction's buffer at its end.
    first: Option<(Arc<WriteSession>, usize)>,
}

impl CarriedKeys {
    /// Growth of the transaction's buffer after which the keys are verified, in bytes: about a thousand small rows.
    const MAX_BYTES: usize = 128 << 10;

    /// Takes the keys that a finished statement has left, and verifies all when they are many.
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

    /// Locks and checks the keys. 23505.
    pub fn verify(&mut self, backend: &dyn Backend) -> SqlResult<()> {
        let Some((session, _)) = self.first.take() else { return Ok(()) };
        backend.wait(session.verify(std::mem::take(&mut self.pending), false))?
    }
}

/// What writes and row locks go through.
pub(crate) struct WriteSession {
    /// The statement's snapshot with the transaction's newest writes.
    pub reader: Reader,
    pub constraints: ConstraintState,
}

impl WriteSession {
    async fn verify(&self, mut pending: KeysByTable, at_commit: bool) -> SqlResult<()> {
        let WriteSession { reader, constraints } = self;
        for (storage_id, (target, keys)) in &mut pending {
            let certainty = match reader.is_unpublished(*storage_id) {
                true => Certainty::Read,
                false if at_commit => Certainty::AtCommit,
                false => Certainty::Locked(&constraints.locking),
            };
            keys.verify(target, reader.txn(*storage_id), certainty).await?;
        }
        for storage_id in pending.keys() {
            reader.txn(*storage_id).make_room().await.map_err(|error| spill_error(constraints, error))?;
        }
        Ok(())
    }

    pub fn integrity(&self) -> Integrity<'_> {
        Integrity { reader: &self.reader, state: &self.constraints }
    }
}

impl Execution<'_> {
    pub fn write_session(&mut self) -> SqlResult<Arc<WriteSession>> {
        self.state.writes.session.clone().map_or_else(|| self.lock_tables(&[]), Ok)
    }

    /// Takes table locks. The catalog may have changed during a wait.
    pub fn lock_tables(&mut self, tables: &[(u32, Mode)]) -> SqlResult<Arc<WriteSession>> {
        let session =
            WriteSession { reader: self.state.reader.reading_newest(), constraints: self.backend.lock_tables(tables)? };
        Ok(Arc::clone(self.state.writes.session.insert(Arc::new(session))))
    }

    pub fn trigger_queue(&mut self) -> &mut TriggerQueue {
        self.state.writes.queue.get_or_insert_with(|| Box::new(TriggerQueue::new(&self.state.spill)))
    }

    /// Locks and checks the pending keys, or with `at_commit` forgets them. Then the transaction may spill. 23505.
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
                // A duplicate that was left to the commit comes first.
                Err(error) if error.sqlstate == SqlState::FOREIGN_KEY_VIOLATION => {
                    return self.verify_keys(false).and(Err(error));
                }
                Err(error) => return Err(error),
            }
        }
    }
}

/// 23505 for a duplicate that a spill has found.
fn spill_error(state: &ConstraintState, error: kv::Error) -> SqlError {
    if let kv::Error::AlreadyExists { key } = &error
        && let Some((_, storage_id, ..)) = proto::keyspace::split_prefix(key)
        && let Some(table) = state.catalog.tables().find(|table| table.storage_id == storage_id)
    {
        return Target::of(table).duplicate_key(key);
    }
    error.into()
}
