//! A `SchemaFence` tracks the tables that a session's transaction uses, to isolate it from concurrent schema changes.
//!
//! ```text
//!   session     enter(tables, modes) ─ reads, writes ─ begin_commit ─ end
//!                   │                                     │
//!   gateway     another session locks a table: block new uses, and acknowledge once no fence has a conflicting use
//!               the catalog lease expires, or a table changes regardless: abort the transactions that use tables, and
//!               wait for commits in flight
//! ```
//!
//! A session that changes a table locks it first ([`crate::table_locks`]), so the transactions that used the table have
//! normally ended. There are two exceptions: a transaction whose gateway (SQL node) was presumed dead, and one that
//! writes while CREATE INDEX CONCURRENTLY starts. Such a transaction is doomed: it fails with 40001 at its next
//! statement, its next batch of rows, or its commit.
//!
//! The gateway records a table lock or installs a new catalog before it inspects its sessions' fences. So either a
//! session sees the change in `enter`, or the gateway sees that session's use of the table.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use parking_lot::Mutex;
use proto::{Timestamp, wire::TableUse};
use tokio::sync::Notify;

use crate::{
    RelationId,
    error::{SqlError, SqlResult},
    snapshot::Change,
    table_locks::{Barriers, Mode, Modes, SessionId},
};

/// The tables that one session's current transaction uses, with their lock modes. A plain oid is one of the session's
/// database.
#[derive(Debug)]
pub struct SchemaFence {
    session: SessionId,
    database: u32,
    barriers: Arc<Barriers>,
    state: Mutex<State>,
    doomed: AtomicBool,
    /// The transaction's start timestamp; 0 before it has one.
    start_ts: AtomicU64,
    ended: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// The tables that the transaction uses, with their lock modes, in order of first use. A table is listed again only
    /// for a mode that its earlier modes do not imply.
    table_locks: Vec<(u32, Mode)>,
    /// The table lock that the transaction is waiting for.
    awaited_lock: Option<(u32, Mode)>,
    committing: bool,
    /// The upper bound for the commit timestamp, if the node's catalog lease expired during the commit: the end of that
    /// lease.
    max_commit_ts: Option<Timestamp>,
}

/// Whether a transaction may use the tables that it passed to `SchemaFence::enter`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FenceOutcome {
    /// The transaction may use the tables, so the statement can run.
    Yes,
    /// The catalog has changed, so the statement must be replanned.
    Stale,
    /// The statement must wait for another session's lock. Holds the table's id and the lock mode that the statement
    /// needs. None of the statement's new locks was recorded.
    Blocked(u32, Mode),
}

impl State {
    fn held_modes(&self, table: u32) -> Modes {
        Modes::of(self.table_locks.iter().filter(|(id, _)| *id == table).map(|(_, mode)| *mode))
    }
}

impl SchemaFence {
    /// Creates the fence of a new session. `barriers` is this node's copy of the cluster's strong table locks, which
    /// all its sessions share.
    pub fn new(session: SessionId, database: u32, barriers: Arc<Barriers>) -> Self {
        let state = Mutex::default();
        let doomed = AtomicBool::default();
        let transaction = AtomicU64::default();
        SchemaFence { session, database, barriers, state, doomed, start_ts: transaction, ended: Notify::new() }
    }
    /// Returns the oid of the session's database.
    pub fn database(&self) -> u32 {
        self.database
    }
    fn relation(&self, oid: u32) -> RelationId {
        RelationId { database: self.database, oid }
    }
    /// Records that a statement of the transaction uses `tables` in the given lock modes, and returns whether it may
    /// run.
    ///
    /// `planned` is the catalog version of the statement's plan. `current` returns the newest catalog version, and is
    /// called with the fence's mutex held.
    pub fn enter(&self, tables: &[(u32, Mode)], planned: u64, current: impl FnOnce() -> u64) -> FenceOutcome {
        let mut state = self.state.lock();
        let before = state.table_locks.len();
        for (table, mode) in tables {
            if !state.held_modes(*table).cover(*mode) {
                state.table_locks.push((*table, *mode));
            }
        }

        if !self.barriers.are_none() {
            let new = state.table_locks.split_off(before);
            let stopped = new.iter().find(|(table, mode)| {
                self.barriers.stop(self.relation(*table), *mode, state.held_modes(*table), self.session)
            });
            if let Some((table, mode)) = stopped {
                // The statement's new table locks were just withdrawn. Wake the tasks that wait for this node's tables
                // to become unused, so that they check again.
                self.barriers.use_less();
                return FenceOutcome::Blocked(*table, *mode);
            }
            state.table_locks.extend(new);
        }

        // The version is read after the locks are recorded, so that a new catalog either shows here or finds them in
        // `doom`.
        if current() == planned { FenceOutcome::Yes } else { FenceOutcome::Stale }
    }
    /// Records that the transaction was granted a strong table lock (SHARE UPDATE EXCLUSIVE or above).
    pub fn hold(&self, table: u32, mode: Mode) {
        self.state.lock().table_locks.push((table, mode));
    }
    /// Returns the lock modes that the transaction holds on a table.
    pub fn held(&self, table: u32) -> Modes {
        self.state.lock().held_modes(table)
    }
    /// Records the table lock that the transaction is waiting for, or `None` when the wait ends.
    pub fn wants(&self, request: Option<(u32, Mode)>) {
        self.state.lock().awaited_lock = request;
    }
    /// Records the transaction's start timestamp, which identifies it.
    pub fn begins(&self, transaction: u64) {
        self.start_ts.store(transaction, Ordering::Relaxed);
    }
    /// Returns the number of table locks that the transaction has recorded so far. A savepoint stores this number, and
    /// ROLLBACK TO passes it to [`SchemaFence::end_since`].
    pub fn place(&self) -> usize {
        self.state.lock().table_locks.len()
    }
    /// See [`Barriers::change_count`].
    pub fn strong_lock_change_count(&self) -> u64 {
        self.barriers.change_count()
    }
    /// Rolls back to a savepoint: releases the table locks that were registered since `SchemaFence::place` returned
    /// `place`.
    pub fn end_since(&self, place: usize) {
        self.state.lock().table_locks.truncate(place);
        self.barriers.use_less();
    }
    /// Fails with 40001 if the transaction is doomed (must abort), because a table that it uses has or may have
    /// changed.
    pub fn check(&self) -> SqlResult<()> {
        if self.doomed.load(Ordering::Acquire) {
            return Err(SqlError::serialization(
                "A table that the transaction uses was changed by another session, or may have been: this node's catalog lease ran out.",
            ));
        }
        Ok(())
    }
    /// Marks the start of the commit, or fails if a schema change has already forced the transaction to abort. Later
    /// schema changes wait for [`SchemaFence::end`].
    pub fn begin_commit(&self) -> SqlResult<()> {
        let mut state = self.state.lock();
        self.check()?;
        state.committing = true;
        Ok(())
    }
    /// Takes over the table locks of the committing transaction of `other`, whose session waits for it no longer.
    pub fn take_over_commit(&self, other: &SchemaFence) {
        let table_locks = other.state.lock().table_locks.clone();
        self.begins(other.start_ts.load(Ordering::Relaxed));
        *self.state.lock() = State { table_locks, committing: true, ..State::default() };
    }
    /// Clears the record of the tables in use, at the end of a transaction.
    pub fn end(&self) {
        let mut state = self.state.lock();
        state.table_locks.clear();
        state.awaited_lock = None;
        state.max_commit_ts = None;
        self.start_ts.store(0, Ordering::Relaxed);
        self.doomed.store(false, Ordering::Release);

        if std::mem::take(&mut state.committing) {
            self.ended.notify_waiters();
        }
        drop(state);
        self.barriers.use_less();
    }
    /// Forces the transaction to abort if a schema change in `database` breaks a table that it uses. Ignores tables on
    /// which it holds SHARE UPDATE EXCLUSIVE or a stronger lock.
    ///
    /// Returns true if the transaction is affected but is already committing. The caller must then wait for the commit.
    pub fn doom(&self, database: u32, changed: &[(u32, Change)]) -> bool {
        if database != self.database {
            return false;
        }

        let state = self.state.lock();
        let is_broken = |(id, change): &(u32, Change)| {
            let held_modes = state.held_modes(*id);
            !held_modes.is_empty() && !held_modes.iter().any(Mode::is_strong) && change.breaks(held_modes)
        };
        if !changed.iter().any(is_broken) {
            return false;
        }

        if !state.committing {
            self.doomed.store(true, Ordering::Release);
        }
        state.committing
    }
    /// Like [`Self::doom`], for a change of all tables.
    pub(crate) fn doom_all(&self) -> bool {
        let changed = Vec::from_iter(self.state.lock().table_locks.iter().map(|(table, _)| (*table, Change::Rows)));
        self.doom(self.database, &changed)
    }
    /// Handles the expiry of the node's catalog lease at timestamp `end`, after which other nodes may have altered any
    /// table. A running transaction that uses a table is forced to abort. A transaction that is already committing gets
    /// `end` as the upper bound of its commit timestamp.
    pub fn lapse(&self, end: Timestamp) {
        let mut state = self.state.lock();
        if state.committing {
            state.max_commit_ts.get_or_insert(end);
        } else if !state.table_locks.is_empty() {
            self.doomed.store(true, Ordering::Release);
        }
    }
    /// Returns the upper bound for the commit timestamp. Normally that is `end`, the end of the current catalog lease.
    /// If an earlier lease expired during the commit, it is the end of that lease.
    pub fn bound(&self, end: Timestamp) -> Timestamp {
        self.state.lock().max_commit_ts.unwrap_or(end)
    }
    /// Returns this transaction's lock on `table` if it blocks the request of `session` for the lock `modes`.
    pub fn against(&self, table: RelationId, modes: Modes, session: SessionId) -> Option<TableUse> {
        if session == self.session || table.database != self.database {
            return None;
        }
        let held_modes = self.state.lock().held_modes(table.oid);
        modes.exclude_any(held_modes).then(|| self.table_use(table.oid, held_modes, false))
    }
    /// Returns the table locks that the transaction holds or is waiting for.
    pub fn uses(&self) -> Vec<TableUse> {
        let state = self.state.lock();
        let mut tables: Vec<u32> = state.table_locks.iter().map(|(table, _)| *table).collect();
        tables.sort_unstable();
        tables.dedup();
        let held_uses = tables.into_iter().map(|table| self.table_use(table, state.held_modes(table), false));
        let awaited_use = state.awaited_lock.map(|(table, mode)| self.table_use(table, Modes::of([mode]), true));
        held_uses.chain(awaited_use).collect()
    }
    fn table_use(&self, table: u32, modes: Modes, waits: bool) -> TableUse {
        let transaction = self.start_ts.load(Ordering::Relaxed);
        let table = self.relation(table).into();
        TableUse { table, modes: modes.bits().into(), pid: self.session.pid, transaction, waits }
    }
    /// Completes when no commit is in flight.
    pub async fn committed(&self) {
        loop {
            let ended = self.ended.notified();
            tokio::pin!(ended);
            // Register the waiter before the check, so that a notification in between is not missed.
            ended.as_mut().enable();
            if !self.state.lock().committing {
                return;
            }
            ended.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table_locks::record::Holder;

    const ME: SessionId = SessionId { gateway: 1, pid: 1 };
    const OTHER: SessionId = SessionId { gateway: 2, pid: 1 };
    const DATABASE: u32 = 5;
    const TABLE: RelationId = RelationId { database: DATABASE, oid: 100 };

    fn fence() -> SchemaFence {
        SchemaFence::new(ME, DATABASE, Arc::default())
    }

    #[test]
    fn only_users_whom_the_change_concerns_are_doomed() {
        let fence = fence();
        assert_eq!(fence.enter(&[(100, Mode::AccessShare)], 5, || 5), FenceOutcome::Yes);
        assert!(!fence.doom(DATABASE, &[(101, Change::Rows)]) && fence.check().is_ok());
        assert!(!fence.doom(DATABASE, &[(100, Change::Writes)]) && fence.check().is_ok());
        assert!(!fence.doom(DATABASE, &[(100, Change::Rows)]));
        assert!(fence.check().is_err() && fence.begin_commit().is_err());

        fence.end();
        assert!(fence.check().is_ok());
        assert_eq!(fence.enter(&[(100, Mode::RowExclusive)], 5, || 6), FenceOutcome::Stale);
        assert!(!fence.doom(DATABASE, &[(100, Change::Writes)]) && fence.check().is_err());
    }

    #[test]
    fn the_same_oid_in_another_database_is_another_table() {
        let fence = fence();
        let namesake = RelationId { database: DATABASE + 1, ..TABLE };
        let strong = Modes::of([Mode::AccessExclusive]);
        fence.barriers.set(namesake, Holder { session: OTHER, change_seq: 1, modes: strong });

        assert_eq!(fence.enter(&[(TABLE.oid, Mode::RowExclusive)], 5, || 5), FenceOutcome::Yes);
        assert!(fence.against(namesake, strong, OTHER).is_none());
        assert!(!fence.doom(namesake.database, &[(TABLE.oid, Change::Rows)]) && fence.check().is_ok());
    }

    #[test]
    fn a_commit_in_flight_is_waited_for() {
        let fence = fence();
        fence.enter(&[(100, Mode::RowExclusive)], 5, || 5);
        fence.begin_commit().unwrap();
        fence.lapse(Timestamp(7));
        assert!(fence.doom(DATABASE, &[(100, Change::Rows)]) && fence.check().is_ok());
        let mut waiting = std::pin::pin!(fence.committed());
        assert!(futures::FutureExt::now_or_never(waiting.as_mut()).is_none());
        fence.end();
        assert!(futures::FutureExt::now_or_never(waiting).is_some());
    }

    #[test]
    fn a_commit_goes_as_far_as_the_lease_that_it_began_with_was_renewed() {
        let fence = fence();
        fence.begin_commit().unwrap();
        assert_eq!(fence.bound(Timestamp(7)), Timestamp(7));
        assert_eq!(fence.bound(Timestamp(9)), Timestamp(9));
        fence.lapse(Timestamp(9));
        fence.lapse(Timestamp(20));
        assert_eq!(fence.bound(Timestamp(30)), Timestamp(9), "the lease after a lapse is another one");
        fence.end();
        assert_eq!(fence.bound(Timestamp(30)), Timestamp(30));
    }

    #[test]
    fn a_lease_that_ran_out_dooms_who_used_tables_under_it() {
        let fence = fence();
        fence.lapse(Timestamp(7));
        assert!(fence.check().is_ok());
        fence.enter(&[(100, Mode::AccessShare)], 5, || 5);
        fence.hold(101, Mode::AccessExclusive);
        fence.lapse(Timestamp(8));
        assert!(fence.check().is_err() && fence.begin_commit().is_err());
    }

    #[test]
    fn who_meets_a_barrier_uses_nothing_new() {
        let fence = fence();
        fence.enter(&[(99, Mode::AccessShare)], 5, || 5);
        let strong = Modes::of([Mode::AccessExclusive]);
        fence.barriers.set(TABLE, Holder { session: OTHER, change_seq: 1, modes: strong });

        let both = [(101, Mode::AccessShare), (100, Mode::AccessShare)];
        assert_eq!(fence.enter(&both, 5, || 5), FenceOutcome::Blocked(100, Mode::AccessShare));
        assert_eq!(fence.place(), 1);

        fence.hold(100, Mode::AccessShare);
        assert_eq!(fence.against(TABLE, strong, OTHER).map(|used| used.pid), Some(1));
        assert!(
            fence.against(TABLE, strong, ME).is_none()
                && fence.against(TABLE, Modes::of([Mode::Share]), OTHER).is_none()
        );

        fence.end_since(1);
        assert!(fence.against(TABLE, strong, OTHER).is_none());
    }
}
