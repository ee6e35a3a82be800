//! The replicated record of an advisory lock's holders, and a session's own hold counts. Pure logic, without I/O.
//!
//! ```text
//!   record := version u8 (1) ‖ { gateway u64 BE ‖ process id u32 BE ‖ store u64 BE ‖ shared u8 } …
//! ```
//!
//! A lock without holders has no record.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use catalog::{
    SessionRef,
    error::{SqlResult, sql_error},
};

use super::Name;

const VERSION: u8 = 1;
/// The bytes of one holder in the record.
const HOLDER_LEN: usize = 21;
/// Maximum number of sessions that share one advisory lock. Each change rewrites the whole stored list of holders.
const MAX_HOLDERS: usize = 10_000;

/// A session that holds a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Holder {
    /// The session, which may have ended without leaving the record.
    pub session: SessionRef,
    /// Whether the lock is held in shared mode rather than exclusively.
    pub shared: bool,
}

impl Holder {
    /// Returns whether the holders conflict: they are different sessions, and at least one is exclusive.
    pub fn excludes(&self, other: &Holder) -> bool {
        !(self.session == other.session || (self.shared && other.shared))
    }
}

/// Adds a session to the holders of a lock. Fails with 53200 if the lock has too many.
pub fn add_holder(holders: &mut Vec<Holder>, holder: Holder) -> SqlResult<()> {
    if holders.len() >= MAX_HOLDERS {
        return Err(sql_error!(OUT_OF_MEMORY, "out of shared memory")
            .with_hint(format!("An advisory lock is shared by at most {MAX_HOLDERS} sessions.")));
    }
    holders.push(holder);
    Ok(())
}

/// Encodes the list of sessions that hold an advisory lock, for storage.
pub fn encode(holders: &[Holder]) -> Bytes {
    let mut out = BytesMut::with_capacity(1 + holders.len() * HOLDER_LEN);
    out.put_u8(VERSION);
    for holder in holders {
        out.put_u64(holder.session.gateway);
        out.put_u32(holder.session.pid);
        out.put_u64(holder.session.store);
        out.put_u8(holder.shared.into());
    }
    out.freeze()
}

/// Decodes the stored list of sessions that hold an advisory lock; `None` if it is corrupt.
pub fn decode(mut record: Bytes) -> Option<Vec<Holder>> {
    if record.is_empty() || record.get_u8() != VERSION || !record.len().is_multiple_of(HOLDER_LEN) {
        return None;
    }
    let mut holders = Vec::with_capacity(record.len() / HOLDER_LEN);
    while record.has_remaining() {
        let session = SessionRef { gateway: record.get_u64(), pid: record.get_u32(), store: record.get_u64() };
        holders.push(Holder { session, shared: record.get_u8() != 0 });
    }
    Some(holders)
}

/// How many times a session holds a lock, by scope (session or transaction) and mode (0 exclusive, 1 shared).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct HoldCounts {
    session: [u32; 2],
    transaction: [u32; 2],
}

impl HoldCounts {
    /// Returns whether the lock is held in the given mode, in either scope.
    fn has(&self, shared: bool) -> bool {
        self.session[usize::from(shared)] > 0 || self.transaction[usize::from(shared)] > 0
    }
}

/// The lifetime of an advisory lock: the session or the transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Scope {
    /// The lock is held until it is unlocked explicitly or the session ends.
    Session,
    /// The lock is held until the transaction ends.
    Transaction,
}

/// The advisory locks that a session holds.
#[derive(Debug, Default)]
pub struct HeldLocks {
    locks: BTreeMap<Name, HoldCounts>,
    /// The transaction-level locks in acquisition order, so that ROLLBACK TO can release the latest ones.
    order: Vec<(Name, bool)>,
}

impl HeldLocks {
    /// Returns whether no lock is held.
    pub fn is_empty(&self) -> bool {
        self.locks.is_empty()
    }
    /// Returns the number of distinct locks held.
    pub fn len(&self) -> usize {
        self.locks.len()
    }
    /// Returns whether the lock is already held in this mode or a stronger one, so that no request is needed.
    pub fn covers(&self, name: Name, shared: bool) -> bool {
        self.locks.get(&name).is_some_and(|counts| counts.has(false) || shared)
    }
    /// Returns whether the lock is held in any mode.
    pub fn holds(&self, name: Name) -> bool {
        self.locks.contains_key(&name)
    }
    /// Counts one more acquisition of a lock.
    pub fn add(&mut self, name: Name, shared: bool, scope: Scope) {
        let counts = self.locks.entry(name).or_default();
        match scope {
            Scope::Session => counts.session[usize::from(shared)] += 1,
            Scope::Transaction => {
                counts.transaction[usize::from(shared)] += 1;
                self.order.push((name, shared));
            }
        }
    }
    /// Returns each lock with the numbers of its session-level holds: exclusive, and shared.
    pub fn session_holds(&self) -> impl Iterator<Item = (Name, [u32; 2])> {
        self.locks.iter().map(|(name, counts)| (*name, counts.session))
    }
    /// Sets the numbers of a lock's session-level holds: exclusive, and shared. One must be above zero.
    pub fn set_session_holds(&mut self, name: Name, holds: [u32; 2]) {
        self.locks.entry(name).or_default().session = holds;
    }
    /// Releases one session-level hold. Returns whether that downgraded or freed the lock, or `None` if there is no
    /// such hold.
    pub fn remove(&mut self, name: Name, shared: bool) -> Option<bool> {
        let counts = self.locks.get_mut(&name)?;
        let count = &mut counts.session[usize::from(shared)];
        *count = count.checked_sub(1)?;
        Some(self.after_release(name, shared))
    }
    /// Returns the number of transaction-level locks taken so far. A savepoint stores it, and ROLLBACK TO passes it to
    /// [`HeldLocks::end_since`].
    pub fn place(&self) -> usize {
        self.order.len()
    }
    /// Releases the transaction-level locks taken after the position `place`, which is a count of acquisitions. Returns
    /// the locks that become free, or that are downgraded from exclusive to shared.
    pub fn end_since(&mut self, place: usize) -> Vec<Name> {
        let mut released = Vec::new();
        for (name, shared) in self.order.split_off(place.min(self.order.len())) {
            if let Some(counts) = self.locks.get_mut(&name) {
                counts.transaction[usize::from(shared)] -= 1;
                if self.after_release(name, shared) {
                    released.push(name);
                }
            }
        }
        released
    }
    /// Releases all session-level holds. Returns the locks that this downgrades or frees.
    pub fn end_session(&mut self) -> Vec<Name> {
        let names: Vec<Name> = self.locks.keys().copied().collect();
        let unlock = |name: &Name| {
            let was_shared = !self.covers(*name, false);
            if let Some(counts) = self.locks.get_mut(name) {
                counts.session = [0, 0];
            }
            self.after_release(*name, was_shared)
        };
        names.into_iter().filter(unlock).collect()
    }

    /// Cleans up after a release: removes the lock's entry if the session no longer holds it at all. Returns whether
    /// the lock was freed or downgraded, rather than still being held at least as strongly.
    fn after_release(&mut self, name: Name, shared: bool) -> bool {
        if self.locks.get(&name).is_some_and(|counts| !counts.has(true) && !counts.has(false)) {
            self.locks.remove(&name);
        }
        !self.covers(name, shared)
    }
}

#[cfg(test)]
mod tests {
    use catalog::error::SqlState;

    use super::*;

    const A: Name = Name::One(1);
    const B: Name = Name::Two(1, 2);

    #[test]
    fn a_lock_is_free_when_each_taking_of_it_was_given_back() {
        let mut held_locks = HeldLocks::default();
        held_locks.add(A, false, Scope::Session);
        held_locks.add(A, false, Scope::Session);
        held_locks.add(A, true, Scope::Transaction);
        assert!(held_locks.covers(A, false) && held_locks.covers(A, true) && !held_locks.covers(B, true));

        assert_eq!(held_locks.remove(A, true), None, "it is the transaction's");
        assert_eq!((held_locks.remove(A, false), held_locks.remove(A, false)), (Some(false), Some(true)));
        assert_eq!(held_locks.remove(A, false), None);

        assert_eq!(held_locks.end_since(0), [A]);
        assert!(held_locks.is_empty());
    }

    #[test]
    fn a_savepoint_gives_back_what_came_after_it() {
        let mut held_locks = HeldLocks::default();
        held_locks.add(A, true, Scope::Transaction);
        let place = held_locks.place();
        held_locks.add(A, true, Scope::Transaction);
        held_locks.add(B, false, Scope::Transaction);

        assert_eq!(held_locks.end_since(place), [B]);
        assert!(held_locks.holds(A) && !held_locks.covers(A, false));

        held_locks.add(B, false, Scope::Session);
        assert_eq!(held_locks.end_session(), [B]);
        assert_eq!(held_locks.end_since(0), [A]);
    }

    #[test]
    fn records_come_back() {
        let holders = [
            Holder { session: SessionRef { gateway: 1, pid: 2, store: 4 }, shared: true },
            Holder { session: SessionRef { gateway: u64::MAX, pid: 3, store: 5 }, shared: false },
        ];

        assert_eq!(decode(encode(&holders)).as_deref(), Some(&holders[..]));
        assert_eq!(decode(encode(&[])), Some(Vec::new()));

        for damaged in [&b""[..], b"\x02", b"\x01x"] {
            assert_eq!(decode(Bytes::copy_from_slice(damaged)), None);
        }

        assert!(holders[0].excludes(&holders[1]) && !holders[0].excludes(&holders[0]));
    }

    #[test]
    fn at_most_10_000_sessions_share_a_lock() {
        let holder = |pid| Holder { session: SessionRef { gateway: 1, pid, store: 1 }, shared: true };
        let mut holders = Vec::new();
        for pid in 0..10_000 {
            add_holder(&mut holders, holder(pid)).unwrap();
        }
        assert_eq!(add_holder(&mut holders, holder(10_000)).unwrap_err().sqlstate, SqlState::OUT_OF_MEMORY);
    }
}
