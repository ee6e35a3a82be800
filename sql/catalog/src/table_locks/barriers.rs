//! A SQL node's local copy of the cluster's strong table locks (SHARE UPDATE EXCLUSIVE and above), called barriers. A
//! statement waits at a barrier if it needs a conflicting lock mode.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, AtomicUsize, Ordering},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{
    mode::{Mode, Modes},
    record::{Holder, SessionId},
};
use crate::RelationId;

/// A SQL node's local copy of the cluster's strong table locks (SHARE UPDATE EXCLUSIVE and above). Each entry, called a
/// barrier, blocks this node's statements that need a conflicting lock. Keeping a released lock is safe, as it only
/// causes waiting, but no held lock may be missing.
#[derive(Debug, Default)]
pub struct Barriers {
    /// The number of tables with a strong lock (barrier). It is usually 0, which lets statements skip the mutex.
    count: AtomicUsize,
    change_count: AtomicU64,
    tables: Mutex<BTreeMap<RelationId, Vec<Holder>>>,
    /// For each locked table: when a waiting session last polled the stored lock record, and the number of polls.
    last_polls: Mutex<BTreeMap<RelationId, (kv::Instant, u32)>>,
    release_signal: Notify,
    used_less: Notify,
}

impl Barriers {
    /// Records the lock modes that a session holds on `table`; an empty set releases its lock. An outdated update, one
    /// whose sequence number (`change_seq`) is lower than the recorded one, is ignored.
    pub fn set(&self, table: RelationId, holder: Holder) {
        let mut tables = self.tables.lock();
        // This comes first, so that whoever passes a lowered barrier also sees the new count.
        self.change_count.fetch_add(1, Ordering::SeqCst);
        let holders = tables.entry(table).or_default();
        let position = holders.iter().position(|candidate| candidate.session == holder.session);
        let is_late = position.is_some_and(|at| holders[at].change_seq > holder.change_seq);
        if !is_late {
            if let Some(at) = position {
                holders.swap_remove(at);
            }
            if !holder.modes.is_empty() {
                holders.push(holder);
            }
        }

        if holders.is_empty() {
            tables.remove(&table);
            self.last_polls.lock().remove(&table);
        }
        self.count.store(tables.len(), Ordering::SeqCst);
        drop(tables);
        self.release_signal.notify_waiters();
    }

    /// Removes the locks that the holders in `departed` had on `table` from this node's local copy. Call it for holders
    /// that [`Barriers::on`] returned, but that the table's stored lock record no longer lists.
    pub fn lower(&self, table: RelationId, departed: &[Holder]) {
        for holder in departed {
            self.set(table, Holder { modes: Modes::default(), ..*holder });
        }
    }

    /// Adds the table locks from the stored `records` to this node's local copy, which may have missed updates. Locks
    /// that are only in the local copy are kept, because they may have been taken after the records were read.
    pub fn merge(&self, records: BTreeMap<RelationId, Vec<Holder>>) {
        for (table, holders) in records {
            holders.into_iter().for_each(|holder| self.set(table, holder));
        }
    }

    /// Returns the sessions that this node knows to hold a strong lock (SHARE UPDATE EXCLUSIVE or above) on `table`.
    pub fn on(&self, table: RelationId) -> Vec<Holder> {
        self.tables.lock().get(&table).cloned().unwrap_or_default()
    }

    /// Returns true if this gateway knows of no strong lock on any table.
    pub fn are_none(&self) -> bool {
        self.count.load(Ordering::SeqCst) == 0
    }

    /// Returns a number that grows whenever a strong lock may have been taken or released.
    pub fn change_count(&self) -> u64 {
        self.change_count.load(Ordering::SeqCst)
    }

    /// Returns true if `session` must wait for another session's lock before it uses the table in `mode`.
    ///
    /// `held_modes` is the set of modes that `session` already holds on the table. Locks that conflict with
    /// `held_modes` are ignored: they are themselves waiting for `session`, so waiting for them would deadlock.
    pub fn stop(&self, table: RelationId, mode: Mode, held_modes: Modes, session: SessionId) -> bool {
        if self.are_none() {
            return false;
        }
        let tables = self.tables.lock();
        let others = tables.get(&table).into_iter().flatten().filter(|holder| holder.session != session);
        others.into_iter().any(|holder| holder.modes.exclude(mode) && !holder.modes.exclude_any(held_modes))
    }

    /// Returns a future that completes at the next change of a table lock in this node's local copy.
    pub fn lowered(&self) -> impl Future<Output = ()> {
        self.release_signal.notified()
    }

    /// Rate-limits how often sessions that wait for a table lock poll its stored record: once per table and `interval`.
    /// Returns the number of this poll, counted from 1, or `None` if the caller must not poll now.
    pub fn claim_look(&self, table: RelationId, now: kv::Instant, interval: Duration) -> Option<u32> {
        let tables = self.tables.lock();
        tables.get(&table)?;

        let mut polls = self.last_polls.lock();
        let (last, count) = polls.entry(table).or_default();
        if *count > 0 && now.since(*last) < interval {
            return None;
        }

        *last = now;
        *count += 1;
        Some(*count)
    }

    /// Wakes the tasks that wait in `Barriers::unused`. Called when a transaction has ended or stopped using a table.
    pub fn use_less(&self) {
        if !self.are_none() {
            self.used_less.notify_waiters();
        }
    }

    /// Waits until the predicate `unused` returns true. The predicate is tested again whenever a transaction stops
    /// using a table.
    pub async fn unused(&self, unused: impl Fn() -> bool) {
        loop {
            let ended = self.used_less.notified();
            tokio::pin!(ended);
            // Register the waiter before the check, so that a notification in between is not missed.
            ended.as_mut().enable();
            if unused() {
                return;
            }
            ended.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: RelationId = RelationId { database: 5, oid: 100 };

    fn holder(pid: u32, change_seq: u64, modes: &[Mode]) -> Holder {
        Holder { session: SessionId { gateway: 1, pid }, change_seq, modes: Modes::of(modes.iter().copied()) }
    }

    #[test]
    fn a_barrier_stops_others_who_have_nothing_against_it() {
        let barriers = Barriers::default();
        let me = SessionId { gateway: 1, pid: 9 };
        let stop = |mode, held_modes: &[Mode]| barriers.stop(TABLE, mode, Modes::of(held_modes.iter().copied()), me);
        assert!(!stop(Mode::RowExclusive, &[]));
        barriers.set(TABLE, holder(1, 5, &[Mode::Share]));
        assert!(stop(Mode::RowExclusive, &[]) && stop(Mode::RowExclusive, &[Mode::AccessShare]));
        assert!(!stop(Mode::AccessShare, &[]));

        barriers.set(TABLE, holder(1, 6, &[Mode::AccessExclusive]));
        // The ACCESS EXCLUSIVE request is waiting for this session's ACCESS SHARE lock. So the session may also take
        // ROW EXCLUSIVE; blocking it would deadlock.
        assert!(!stop(Mode::RowExclusive, &[Mode::AccessShare]));
        assert!(!barriers.stop(TABLE, Mode::AccessShare, Modes::default(), SessionId { gateway: 1, pid: 1 }));
    }

    #[test]
    fn what_comes_too_late_is_ignored() {
        let barriers = Barriers::default();
        barriers.set(TABLE, holder(1, 5, &[Mode::Share]));
        barriers.set(TABLE, holder(1, 4, &[]));
        assert_eq!(barriers.on(TABLE).len(), 1);

        let seen = barriers.on(TABLE);
        barriers.set(TABLE, holder(1, 6, &[Mode::AccessExclusive]));
        barriers.lower(TABLE, &seen);
        assert_eq!(barriers.on(TABLE), vec![holder(1, 6, &[Mode::AccessExclusive])]);

        barriers.set(TABLE, holder(1, 7, &[]));
        assert!(barriers.are_none());
    }
}
