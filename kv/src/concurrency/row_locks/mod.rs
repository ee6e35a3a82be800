//! The row lock table: the holders and waiters of the rows in the regions that this store leads. It does no I/O:
//! callers pass in the time, and get back the locks that were granted.
//!
//! ```text
//!                 KEY SHARE   SHARE   NO KEY UPDATE   UPDATE        a request is granted when it conflicts with
//! KEY SHARE           –         –           –           ×           no holder and with no earlier waiter; an
//! SHARE               –         –           ×           ×           upgrade by a holder of the row goes ahead
//! NO KEY UPDATE       –         ×           ×           ×           of the other waiters
//! UPDATE              ×         ×           ×           ×
//!
//!   row a   [T1 UPDATE]  T2 NO KEY UPDATE  T3 SHARE      T2 waits for T1, T3 for T2 (and so for T1)
//! ```
//!
//! Three modes are FlareDB's own. NO KEY WRITE is NO KEY UPDATE taken in order to update the row. KEY WRITE is UPDATE
//! taken in order to insert or delete the row, or to change its key. PROBE takes no lock, and only waits for these two
//! modes: as in PostgreSQL, a uniqueness check waits for writers but not for mere lockers.
//!
//! Row locks live only in the leader's memory. That is safe because they are never trusted alone. A prewrite checks
//! that nothing was committed under its key since the lock's owner read it, and a lock without a write needs a lease or
//! a check at commit ([`RowLocks::holds`]). Locks that are lost with their leader only cost their owners a
//! serialization failure (40001).
//!
//! A lock is therefore valid only under the leader that has granted it (`scope`), or to which a planned move has handed
//! it (`handover`, `grace`). A check names the scope of the grant, so that a lock that was lost and granted again in a
//! later scope does not pass.
//!
//! An owner loses all its locks at its expiry time, unless a request or [`RowLocks::keep`] extends it. There is no
//! timer: expired locks are removed when a later request finds them.

mod grace;
mod handover;
mod packs;
mod scope;
mod wait_edges;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use hashbrown::{HashMap, HashSet, hash_map::Entry};
use proto::{KeyRange, Timestamp, wire::RowLockMode};
use raftstore::Instant;
use smallvec::SmallVec;

pub(crate) use grace::MAX_HANDOVER_WAIT;
pub use grace::{Arrival, GracePeriod, GracePeriods, HandoverState};
pub use scope::{LockScope, LockTenure};
pub use wait_edges::WaitEdge;

/// Maximum number of rows that are locked or waited for on one store. Each takes about 200 bytes.
pub const MAX_ROWS: usize = 1_000_000;
/// The upper limit on the lock TTL that a caller requests.
pub(crate) const MAX_LOCK_TTL: std::time::Duration = std::time::Duration::from_secs(60);
/// How long a client may rely on a row lock after it has sent the request or a check. A commit needs a little over two
/// round trips of this time. A longer lease would lengthen the pause of writes after a failover.
pub(crate) const LOCK_LEASE_DURATION: std::time::Duration = std::time::Duration::from_millis(300);
/// The largest difference between the rates of two nodes' monotonic clocks, as for leader leases.
pub(crate) const MAX_DRIFT_PERCENT: u64 = 5;
/// How long a store honours a lock lease: [`LOCK_LEASE_DURATION`] and the allowance for drift.
pub(crate) const LOCK_LEASE_WITH_DRIFT: std::time::Duration =
    std::time::Duration::from_millis(LOCK_LEASE_DURATION.as_millis() as u64 * (100 + MAX_DRIFT_PERCENT) / 100);
/// How often the whole table is searched for expired locks. Locks that have waiters are removed sooner, by those
/// waiters.
const EXPIRY_SWEEP_INTERVAL: std::time::Duration = std::time::Duration::from_secs(10);

/// A row with more holders and waiters than this is checked for expired transactions only once per
/// `CONTENDED_EXPIRY_CHECK_INTERVAL`, not at every lock request.
const CONTENDED_ROW_TXN_THRESHOLD: usize = 32;
/// How often a contended row is checked for expired transactions. Checking at every waiter's poll would be costly.
const CONTENDED_EXPIRY_CHECK_INTERVAL: std::time::Duration = std::time::Duration::from_millis(100);

/// A transaction's request for a row lock.
#[derive(Clone, Debug)]
pub struct LockRequest {
    /// The transaction, by its start timestamp.
    pub owner: Timestamp,
    /// The requested mode.
    pub mode: RowLockMode,
    /// The time at which the transaction's locks expire, unless it is heard from again.
    pub until: Instant,
    /// The statement text, for lock listings and deadlock reports.
    pub label: Bytes,
    /// The start timestamp of the same session's other transaction (SQL or advisory locks), or zero. Deadlock detection
    /// needs it, because that transaction cannot release its locks while this request waits.
    pub twin: Timestamp,
    /// How many lock downgrades the transaction has sent so far. If one of those arrives after this request, it is
    /// ignored ([`RowLocks::downgrade`]).
    pub downgrades: u64,
}

/// Describes a waiting transaction to deadlock detection, for a wait that is not for a row lock but for other
/// transactions to end (`RowLocks::begin_txn_wait`).
#[derive(Clone, Debug, Default)]
pub struct Waiter {
    /// The text of the waiting statement.
    pub label: Bytes,
    /// The start timestamp of the same session's other transaction (SQL or advisory locks), or zero. It is blocked
    /// during this wait too.
    pub twin: Timestamp,
}

/// A lock on a row that is stored in the engine, and that the table learns of when a request meets it.
#[derive(Clone, Copy, Debug)]
pub struct StoredLock {
    /// The transaction, by its start timestamp.
    pub owner: Timestamp,
    /// The mode in which it holds the row.
    pub mode: RowLockMode,
    /// Whether a large transaction has written the lock before its commit.
    pub is_spilled: bool,
}

/// The result of a row lock request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcquireOutcome {
    /// The owner holds the row, in the requested mode or a stronger one.
    Held,
    /// The request waits in the row's queue.
    Waits,
    /// The table already has [`MAX_ROWS`] rows.
    Full,
}

/// A waiting row lock request that has been granted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Grant {
    /// The transaction that now holds the lock.
    pub owner: Timestamp,
    /// The row's key.
    pub key: Bytes,
}

/// The lock holders and waiters of one row. The entry is removed when it has neither.
#[derive(Debug, Default)]
struct RowLockState {
    holders: SmallVec<LockHolder, 1>,
    /// The waiting lock requests, in arrival order.
    wait_queue: Vec<LockHolder>,
    /// When the row was last checked for expired owners.
    expiry_checked_at: Instant,
}

#[derive(Clone, Copy, Debug)]
struct LockHolder {
    owner: Timestamp,
    mode: RowLockMode,
    /// The scope since which the row has been held, or in which it is waited for.
    since: LockScope,
    /// The scope in which this store has granted or received the lock.
    valid_in: LockScope,
}

#[derive(Debug)]
struct LockOwner {
    locks_expire_at: Instant,
    /// The end of the owner's last lock lease.
    last_lock_lease_end: Instant,
    statement_text: Bytes,
    /// The start timestamp of the same session's other transaction (SQL or advisory locks), or zero. It is blocked
    /// whenever this transaction waits.
    same_session_txn_start_ts: Timestamp,
    /// How many lock downgrades the transaction had sent before its latest lock request. If one of these downgrades
    /// arrives late, the store ignores it, so that it cannot weaken the newer lock.
    downgrade_count: u64,
    /// The rows that the owner holds or waits for.
    keys: HashSet<Bytes>,
    /// The lowest and the highest key that `keys` has ever had. The move of a region skips owners that lie elsewhere.
    key_bounds: Option<[Bytes; 2]>,
    /// Set while the transaction waits for other transactions to end, instead of for a row lock. Holds the locked row
    /// for which the wait is reported, and the start timestamps of the awaited transactions.
    blocking_txns: Option<(Bytes, Vec<Timestamp>)>,
}

impl LockOwner {
    /// Creates the entry of a transaction that has no locks yet. It expires at `until`.
    fn expiring_at(until: Instant) -> Self {
        LockOwner {
            locks_expire_at: until,
            last_lock_lease_end: Instant::default(),
            statement_text: Bytes::new(),
            same_session_txn_start_ts: Timestamp::ZERO,
            downgrade_count: 0,
            keys: HashSet::new(),
            key_bounds: None,
            blocking_txns: None,
        }
    }

    fn add_key(&mut self, key: &Bytes) {
        self.keys.insert(key.clone());
        match &mut self.key_bounds {
            None => self.key_bounds = Some([key.clone(), key.clone()]),
            Some([lowest, _]) if *key < *lowest => *lowest = key.clone(),
            Some([_, highest]) if *key > *highest => *highest = key.clone(),
            Some(_) => {}
        }
    }
}

/// The row locks of one store.
#[derive(Debug, Default)]
pub struct RowLocks {
    /// The holders and waiters of each row, by key. The iteration order of this map and of [`LockOwner::keys`] differs
    /// between runs, so methods that list keys sort them.
    locks_by_key: HashMap<Bytes, RowLockState>,
    owners: BTreeMap<Timestamp, LockOwner>,
    packed_shared_locks: Vec<packs::SharedLockPack>,
    last_expiry_sweep_at: Instant,
}

/// Returns whether a lock in mode `held_mode` conflicts with another transaction's request for mode `requested_mode`
/// (PostgreSQL manual, table 13.3).
pub fn conflicts(held_mode: RowLockMode, requested_mode: RowLockMode) -> bool {
    use proto::wire::RowLockMode::{KeyShare, KeyWrite, NoKeyWrite, Probe, Share, Update};
    let weak = held_mode.min(requested_mode);
    let strong = held_mode.max(requested_mode);
    match weak {
        Probe => matches!(held_mode, NoKeyWrite | KeyWrite),
        KeyShare => strong >= Update,
        Share => strong > Share,
        _ => true,
    }
}

/// Returns whether `range` has a key from `first` to `last`, both included.
pub(crate) fn overlaps([first, last]: &[Bytes; 2], range: &KeyRange) -> bool {
    *last >= range.start && (*first < range.start || range.contains(first))
}

/// Returns whether a lock in `mode` is granted with a lease. A lock for a write needs none: its prewrite checks the
/// row.
pub(crate) fn mode_needs_lock_lease(mode: RowLockMode) -> bool {
    !matches!(mode, RowLockMode::NoKeyWrite | RowLockMode::KeyWrite | RowLockMode::Probe)
}

/// Returns whether a request for mode `requested_mode` must wait for an earlier, still queued request for mode
/// `earlier`. A `Probe` never has to: it only waits for writers, and a queued transaction has not written the row yet.
fn must_queue_behind(earlier: RowLockMode, requested_mode: RowLockMode) -> bool {
    requested_mode != RowLockMode::Probe && conflicts(earlier, requested_mode)
}

impl RowLocks {
    /// Requests a row lock, or repeats a request that is still waiting. This also removes expired locks, which may
    /// unblock other transactions. Their granted requests are added to `grants`.
    pub fn claim(
        &mut self,
        key: &Bytes,
        tenure: &LockTenure,
        request: LockRequest,
        now: Instant,
        grants: &mut Vec<Grant>,
    ) -> AcquireOutcome {
        self.claim_within(MAX_ROWS, key, tenure, request, now, grants)
    }

    /// Like [`RowLocks::claim`], for a table that is full at `max_rows` rows.
    fn claim_within(
        &mut self,
        max_rows: usize,
        key: &Bytes,
        tenure: &LockTenure,
        request: LockRequest,
        now: Instant,
        grants: &mut Vec<Grant>,
    ) -> AcquireOutcome {
        self.sweep(now);
        self.release_owner_if_expired(request.owner, now, grants);

        let LockRequest { owner, mode, until, label, twin, downgrades } = request;
        let claim = LockHolder::new(owner, mode, tenure.scope);
        let is_full = self.locks_by_key.len() >= max_rows;
        let outcome = match self.locks_by_key.entry(key.clone()) {
            Entry::Vacant(_) if is_full => return AcquireOutcome::Full,
            Entry::Vacant(entry) => entry.insert(RowLockState::default()).acquire_or_enqueue(claim),
            Entry::Occupied(_) => {
                // This may remove the row, so it is looked up again.
                self.remove_expired_from_row(key, Some(tenure), now, grants);
                self.locks_by_key.entry(key.clone()).or_default().acquire_or_enqueue(claim)
            }
        };

        // Record the row with its owner, for release and expiry. Requests may arrive out of order, so the expiry time
        // and the count of downgrades only grow.
        let entry = self.owners.entry(owner).or_insert_with(|| LockOwner::expiring_at(until));
        entry.locks_expire_at = entry.locks_expire_at.max(until);
        entry.statement_text = label;
        entry.same_session_txn_start_ts = twin;
        entry.downgrade_count = entry.downgrade_count.max(downgrades);
        entry.add_key(key);
        outcome
    }

    /// Takes the row lock away from `claimant` and gives it to the owner of `stored_lock`. `claimant` goes back to the
    /// front of the queue, so that deadlock detection sees it waiting. If it asks for an upgrade, it keeps KEY SHARE
    /// where the stored lock allows that. The owner's lock expires at `until` unless the owner renews it.
    pub fn yield_to(
        &mut self,
        stored_lock: StoredLock,
        key: &Bytes,
        claimant: Timestamp,
        is_upgrade: bool,
        until: Instant,
    ) {
        let StoredLock { owner, mode, is_spilled } = stored_lock;
        let Some(row) = self.locks_by_key.get_mut(key) else { return };
        // A large transaction's entry may be from before its stored lock became stronger.
        if row.holders.iter().any(|lock| lock.owner == owner && (lock.mode >= mode || !is_spilled)) {
            return;
        }
        let Some(position) = row.holders.iter().position(|lock| lock.owner == claimant) else { return };

        let claim = row.holders.swap_remove(position);
        row.wait_queue.retain(|request| request.owner != claimant);
        row.wait_queue.insert(0, claim);
        if is_upgrade && !conflicts(mode, RowLockMode::KeyShare) {
            row.holders.push(LockHolder { mode: RowLockMode::KeyShare, ..claim });
        }

        match row.holders.iter_mut().find(|lock| lock.owner == owner) {
            Some(lock) => lock.mode = mode,
            None => row.holders.push(LockHolder::new(owner, mode, claim.valid_in)),
        }

        let entry = self.owners.entry(owner).or_insert_with(|| LockOwner::expiring_at(until));
        entry.locks_expire_at = entry.locks_expire_at.max(until);
        entry.add_key(key);
    }

    /// Releases the owner's locks on `keys`, and cancels its waits for them. Returns the requests granted as a result.
    pub fn release<'k>(&mut self, owner: Timestamp, keys: impl IntoIterator<Item = &'k Bytes>) -> Vec<Grant> {
        let mut grants = Vec::new();
        let mut part_anchors = Vec::new();
        for key in keys {
            part_anchors.extend(self.anchors_of_pack_parts(owner, key));
            let Some(entry) = self.owners.get_mut(&owner) else { break };
            if entry.keys.remove(key) {
                if entry.keys.is_empty() {
                    self.owners.remove(&owner);
                }
                self.remove_holders_and_waiters(key, |lock| lock.owner == owner, &mut grants);
            }
        }

        // A pack (many shared locks held as one) ends with the lock that stands for it, which may be among `keys`.
        for anchor in &part_anchors {
            self.remove_owner_key(owner, anchor);
            self.remove_holders_and_waiters(anchor, |lock| lock.owner == owner, &mut grants);
        }
        self.drop_released_lock_packs(owner);
        grants
    }

    /// Weakens the owner's locks on `keys` to `mode`, and cancels its waits for them. `number` counts the transaction's
    /// downgrades, from 1. A downgrade that arrives after a later lock request is ignored, because the transaction may
    /// need the stronger mode again.
    pub fn downgrade(&mut self, owner: Timestamp, keys: &[Bytes], mode: RowLockMode, number: u64) -> Vec<Grant> {
        let mut grants = Vec::new();
        if self.owners.get(&owner).is_none_or(|entry| entry.downgrade_count >= number) {
            return grants;
        }

        for key in keys {
            if let Some(row) = self.locks_by_key.get_mut(key) {
                for lock in row.holders.iter_mut().filter(|lock| lock.owner == owner) {
                    lock.mode = lock.mode.min(mode);
                }
            }
            grants.extend(self.give_up(owner, key));
        }
        grants
    }

    /// Grants a waiting lock request ahead of the rest of the queue, if it conflicts with no holder.
    pub fn jump_queue(&mut self, owner: Timestamp, key: &Bytes) -> Option<Grant> {
        let row = self.locks_by_key.get_mut(key)?;
        let claim = *row.wait_queue.iter().find(|lock| lock.owner == owner && !row.is_blocked_by_holder(lock))?;
        row.promote_to_holder(claim);
        Some(Grant { owner, key: key.clone() })
    }

    /// Returns whether `owner` holds the row `key` while it waits for other transactions to end. See
    /// [`RowLocks::begin_txn_wait`].
    pub fn waits_for_txns(&self, owner: Timestamp, key: &Bytes) -> bool {
        self.owners
            .get(&owner)
            .and_then(|entry| entry.blocking_txns.as_ref())
            .is_some_and(|(row_key, _)| row_key == key)
    }

    /// Cancels the owner's waiting request for a row. If the request was an upgrade, the weaker lock stays. Returns the
    /// requests granted as a result.
    pub fn give_up(&mut self, owner: Timestamp, key: &Bytes) -> Vec<Grant> {
        let mut grants = Vec::new();
        let Some(row) = self.locks_by_key.get_mut(key) else { return grants };
        row.wait_queue.retain(|lock| lock.owner != owner);
        let holds = row.holders.iter().any(|lock| lock.owner == owner);
        if !holds {
            self.remove_owner_key(owner, key);
        }
        self.grant_waiters(key, &mut grants);
        grants
    }

    /// Records, for deadlock detection, that `owner` holds the row `key` and waits for the transactions `others` to
    /// end. They need not have locks on this store. Returns `false` if `owner` does not hold the row.
    pub fn begin_txn_wait(&mut self, owner: Timestamp, key: &Bytes, others: Vec<Timestamp>, waiter: Waiter) -> bool {
        let holds = |row: &RowLockState| row.holders.iter().any(|lock| lock.owner == owner);
        if !self.locks_by_key.get(key).is_some_and(holds) {
            return false;
        }

        let Some(entry) = self.owners.get_mut(&owner) else { return false };
        entry.blocking_txns = Some((key.clone(), others));
        entry.statement_text = waiter.label;
        entry.same_session_txn_start_ts = waiter.twin;
        true
    }

    /// Records that `owner` no longer waits for other transactions to end. Undoes `begin_txn_wait`.
    pub fn end_txn_wait(&mut self, owner: Timestamp) {
        if let Some(entry) = self.owners.get_mut(&owner) {
            entry.blocking_txns = None;
        }
    }

    /// Extends the owner's locks until `until`. If they have already expired, releases them instead.
    pub fn keep(&mut self, owner: Timestamp, until: Instant, now: Instant) -> Vec<Grant> {
        let mut grants = Vec::new();
        self.release_owner_if_expired(owner, now, &mut grants);
        if let Some(entry) = self.owners.get_mut(&owner) {
            entry.locks_expire_at = entry.locks_expire_at.max(until);
        }
        grants
    }

    /// Starts a lease on the owner's locks, unless they have expired. They then cannot expire before it ends.
    pub fn start_lease(&mut self, owner: Timestamp, now: Instant) {
        if let Some(entry) = self.owners.get_mut(&owner).filter(|entry| entry.locks_expire_at > now) {
            entry.last_lock_lease_end = entry.last_lock_lease_end.max(now + LOCK_LEASE_WITH_DRIFT);
            entry.locks_expire_at = entry.locks_expire_at.max(entry.last_lock_lease_end);
        }
    }

    /// Releases all locks of the transaction `owner` if they have expired. A late keep-alive must not revive them,
    /// because other transactions may have written the rows since.
    fn release_owner_if_expired(&mut self, owner: Timestamp, now: Instant, grants: &mut Vec<Grant>) {
        if let Some(entry) = self.owners.get(&owner)
            && entry.locks_expire_at <= now
        {
            // Sorted, so that the order of the grants is deterministic.
            let keys = BTreeSet::from_iter(entry.keys.iter().cloned());
            grants.extend(self.release(owner, &keys));
        }
    }

    /// Returns another transaction whose lock on the row conflicts with `mode`.
    pub fn blocker(
        &self,
        key: &[u8],
        owner: Timestamp,
        mode: RowLockMode,
        tenure: &LockTenure,
        now: Instant,
    ) -> Option<Timestamp> {
        // The row may be in a pack: many shared locks held as one, which have no entries in `locks_by_key`.
        if let Some((packer, _)) = self.blocking_pack(key, owner, mode, tenure, now) {
            return Some(packer);
        }
        let others = self.locks_by_key.get(key)?.holders.iter().filter(|lock| lock.owner != owner);
        let mut others = others.filter(|lock| conflicts(lock.mode, mode) && lock.is_valid(key, tenure));
        others.find(|lock| self.is_owner_alive(lock.owner, now)).map(|lock| lock.owner)
    }

    /// Returns the owner's lock on the row, unless it has expired.
    fn lock_of(&self, key: &[u8], owner: Timestamp, now: Instant) -> Option<&LockHolder> {
        let lock = self.locks_by_key.get(key)?.holders.iter().find(|lock| lock.owner == owner)?;
        self.is_owner_alive(owner, now).then_some(lock)
    }

    /// Returns whether the owner holds the row's lock now. Unlike `holds`, it does not check that the lock was held
    /// without interruption.
    pub fn holds_now(&self, key: &[u8], owner: Timestamp, tenure: &LockTenure, now: Instant) -> bool {
        self.lock_of(key, owner, now).is_some_and(|lock| lock.is_valid(key, tenure))
    }

    /// Returns whether `owner` has held the row lock without interruption since it was granted in the scope `grant`.
    ///
    /// The lock may be older than that: a move can come between its request and the answer, which is then repeated.
    pub fn holds(&self, key: &[u8], owner: Timestamp, grant: LockScope, tenure: &LockTenure, now: Instant) -> bool {
        self.lock_of(key, owner, now)
            .is_some_and(|lock| lock.is_valid(key, tenure) && lock.since.reaches_back_to(grant))
    }

    /// Returns whether `owner` holds or waits for each of `keys`, validly or not.
    pub fn has_entries(&self, owner: Timestamp, keys: &[Bytes]) -> bool {
        self.owners.get(&owner).is_some_and(|entry| keys.iter().all(|key| entry.keys.contains(key)))
    }

    /// Returns the number of rows that are held or waited for.
    pub fn len(&self) -> usize {
        self.locks_by_key.len()
    }

    /// Returns whether no row is held or waited for.
    pub fn is_empty(&self) -> bool {
        self.locks_by_key.is_empty()
    }

    fn is_owner_alive(&self, owner: Timestamp, now: Instant) -> bool {
        self.owners.get(&owner).is_some_and(|entry| entry.locks_expire_at > now)
    }

    /// Removes a row's expired holders and waiters. With a `tenure`, this also removes the locks that are not valid
    /// in it. Waiters from earlier scopes stay queued.
    fn remove_expired_from_row(
        &mut self,
        key: &Bytes,
        tenure: Option<&LockTenure>,
        now: Instant,
        grants: &mut Vec<Grant>,
    ) {
        let Some(row) = self.locks_by_key.get_mut(key) else { return };
        let is_stale = |lock: &LockHolder| tenure.is_some_and(|tenure| !lock.is_valid(key, tenure));
        // The check is costly for a row with many waiters, so it is rate-limited, unless a holder is from another term.
        let is_crowded = row.holders.len() + row.wait_queue.len() > CONTENDED_ROW_TXN_THRESHOLD;
        if is_crowded
            && now.since(row.expiry_checked_at) < CONTENDED_EXPIRY_CHECK_INTERVAL
            && !row.holders.iter().any(is_stale)
        {
            return;
        }
        row.expiry_checked_at = now;

        let is_expired =
            |lock: &LockHolder| self.owners.get(&lock.owner).is_none_or(|entry| entry.locks_expire_at <= now);
        let void_holders: Vec<Timestamp> =
            row.holders.iter().filter(|lock| is_expired(lock) || is_stale(lock)).map(|lock| lock.owner).collect();
        let void_waiters: Vec<Timestamp> =
            row.wait_queue.iter().filter(|lock| is_expired(lock)).map(|lock| lock.owner).collect();
        if void_holders.is_empty() && void_waiters.is_empty() {
            return;
        }

        row.holders.retain(|lock| !void_holders.contains(&lock.owner));
        row.wait_queue.retain(|lock| !void_waiters.contains(&lock.owner));
        // The remaining waiters will be granted the row in the current scope.
        if let Some(tenure) = tenure {
            for request in &mut row.wait_queue {
                request.renew_request(tenure.scope);
            }
        }

        // A holder that has lost its lock may still wait for an upgrade, and then keeps its entry for the row.
        let stays = |owner: &Timestamp| row.holders.iter().chain(&row.wait_queue).any(|lock| lock.owner == *owner);
        let departed_owners: Vec<Timestamp> =
            void_holders.into_iter().chain(void_waiters).filter(|owner| !stays(owner)).collect();
        for owner in departed_owners {
            self.remove_owner_key(owner, key);
        }
        self.grant_waiters(key, grants);
    }

    /// Removes `key` from the owner's rows. Also drops the owner if that was its last, and the pack that `key` anchors.
    fn remove_owner_key(&mut self, owner: Timestamp, key: &Bytes) {
        if let Some(entry) = self.owners.get_mut(&owner) {
            entry.keys.remove(key);
            if entry.keys.is_empty() {
                self.owners.remove(&owner);
            }
        }
        self.drop_released_lock_packs(owner);
    }

    /// Removes the row's holders and waiters that `is_dropped` selects, and grants the requests that this unblocks.
    fn remove_holders_and_waiters(
        &mut self,
        key: &Bytes,
        is_dropped: impl Fn(&LockHolder) -> bool,
        grants: &mut Vec<Grant>,
    ) {
        let Entry::Occupied(mut entry) = self.locks_by_key.entry(key.clone()) else { return };
        let row = entry.get_mut();
        row.holders.retain(|lock| !is_dropped(lock));
        row.wait_queue.retain(|lock| !is_dropped(lock));
        if !row.wait_queue.is_empty() {
            self.grant_waiters(key, grants);
        } else if row.holders.is_empty() {
            entry.remove();
        }
    }

    /// Grants the row's waiting requests that no longer conflict, and removes the row if it has no holders or waiters.
    fn grant_waiters(&mut self, key: &Bytes, grants: &mut Vec<Grant>) {
        let Some(row) = self.locks_by_key.get_mut(key) else { return };
        grants.extend(row.grant_queued_requests().into_iter().map(|owner| Grant { owner, key: key.clone() }));
        if row.holders.is_empty() && row.wait_queue.is_empty() {
            self.locks_by_key.remove(key);
        }
    }

    /// Removes the locks of all expired transactions, at most once per `EXPIRY_SWEEP_INTERVAL`. Otherwise a lock on a
    /// row that is never requested again would stay forever, for example after the store has lost the region's
    /// leadership.
    pub fn sweep(&mut self, now: Instant) {
        if now.since(self.last_expiry_sweep_at) < EXPIRY_SWEEP_INTERVAL {
            return;
        }
        self.last_expiry_sweep_at = now;

        let is_expired = |entry: &&LockOwner| entry.locks_expire_at <= now;
        let keys: BTreeSet<Bytes> =
            self.owners.values().filter(is_expired).flat_map(|entry| entry.keys.clone()).collect();

        // Skip rows that have a live waiter, because this sweep has no way to wake it. The waiter's next poll removes
        // the expired locks instead.
        let has_live_waiter = |key: &Bytes| {
            self.locks_by_key
                .get(key)
                .is_some_and(|row| row.wait_queue.iter().any(|lock| self.is_owner_alive(lock.owner, now)))
        };
        let keys: Vec<Bytes> = keys.into_iter().filter(|key| !has_live_waiter(key)).collect();

        for key in &keys {
            self.remove_expired_from_row(key, None, now, &mut Vec::new());
        }
        self.locks_by_key.shrink_to(2 * self.locks_by_key.len());
    }
}

impl LockHolder {
    fn new(owner: Timestamp, mode: RowLockMode, scope: LockScope) -> Self {
        LockHolder { owner, mode, since: scope, valid_in: scope }
    }

    /// Returns whether this lock on `key` still counts. Otherwise another leader may have given the row away.
    fn is_valid(&self, key: &[u8], tenure: &LockTenure) -> bool {
        tenure.continues(self.valid_in, |added_keys| added_keys.contains(key))
    }

    /// Lets a waiting request be granted in `scope`, unless it is from a later one.
    fn renew_request(&mut self, scope: LockScope) {
        if self.valid_in.precedes(scope) {
            *self = LockHolder::new(self.owner, self.mode, scope);
        }
    }
}

impl RowLockState {
    /// Grants `claim` if no holder or earlier waiter conflicts with it, and otherwise leaves it in the queue.
    fn acquire_or_enqueue(&mut self, claim: LockHolder) -> AcquireOutcome {
        let LockHolder { owner, mode, .. } = claim;
        if let Some(holder) = self.holders.iter().find(|lock| lock.owner == owner)
            && holder.mode >= mode
        {
            return AcquireOutcome::Held;
        }

        let is_blocked = self.is_blocked_by_holder(&claim);
        if !is_blocked && self.wait_queue.is_empty() {
            self.promote_to_holder(claim);
            return AcquireOutcome::Held;
        }

        // A repeated request keeps its position in the queue.
        match self.wait_queue.iter_mut().find(|lock| lock.owner == owner) {
            Some(request) => {
                request.mode = request.mode.max(mode);
                request.renew_request(claim.valid_in);
            }
            None => self.wait_queue.push(claim),
        }
        // Adding a request to the queue cannot make any other request grantable.
        if !is_blocked && self.grant_queued_requests().contains(&owner) {
            AcquireOutcome::Held
        } else {
            AcquireOutcome::Waits
        }
    }

    fn is_upgrade(&self, request: &LockHolder) -> bool {
        self.holders.iter().any(|lock| lock.owner == request.owner)
    }

    /// Moves all grantable lock requests from the queue to the holders, and returns their transactions.
    fn grant_queued_requests(&mut self) -> Vec<Timestamp> {
        let mut order: Vec<LockHolder> = self.wait_queue.clone();
        // Consider the lock upgrades of current holders first. The sort is stable, so arrival order is otherwise kept.
        order.sort_by_cached_key(|lock| !self.is_upgrade(lock));

        let mut new_holders = Vec::new();
        let mut blocked_requests: Vec<LockHolder> = Vec::new();
        for claim in order {
            let is_behind_waiter = || blocked_requests.iter().any(|lock| must_queue_behind(lock.mode, claim.mode));
            if self.is_blocked_by_holder(&claim) || is_behind_waiter() {
                blocked_requests.push(claim);
                continue;
            }
            self.promote_to_holder(claim);
            new_holders.push(claim.owner);
        }
        new_holders
    }

    /// Moves a lock request from the queue to the holders.
    fn promote_to_holder(&mut self, mut claim: LockHolder) {
        self.wait_queue.retain(|lock| lock.owner != claim.owner);
        // An upgraded lock retains the scopes of the original grant.
        if let Some(position) = self.holders.iter().position(|lock| lock.owner == claim.owner) {
            claim = LockHolder { mode: claim.mode, ..self.holders.swap_remove(position) };
        }
        self.holders.push(claim);
    }

    fn is_blocked_by_holder(&self, claim: &LockHolder) -> bool {
        self.holders.iter().any(|lock| lock.owner != claim.owner && conflicts(lock.mode, claim.mode))
    }
}

#[cfg(test)]
mod tests {
    use proto::{RegionId, Term};

    use super::*;

    fn tenure() -> LockTenure {
        LockTenure { scope: LockScope { region: RegionId(2), term: Term(1), version: 1 }, merges: Default::default() }
    }

    #[test]
    fn a_short_list_of_locks_still_has_the_waits() {
        let now = Instant(std::time::Duration::ZERO);
        let mut locks = RowLocks::default();
        for (owner, key) in [(1, "a"), (1, "b"), (1, "c"), (1, "z"), (2, "z")] {
            let request = LockRequest {
                owner: Timestamp(owner),
                mode: RowLockMode::Update,
                until: now + std::time::Duration::from_secs(9),
                label: Bytes::new(),
                twin: Timestamp(0),
                downgrades: 0,
            };
            locks.claim(&Bytes::from(key), &tenure(), request, now, &mut Vec::new());
        }

        let listed = Vec::from_iter(locks.list(3).into_iter().map(|lock| (lock.key[0], lock.waits_for)));
        assert_eq!(listed, [(b'z', vec![]), (b'z', vec![1]), (b'a', vec![])]);
    }

    #[test]
    fn a_full_table_refuses_only_new_rows() {
        let now = Instant(std::time::Duration::ZERO);
        let mut locks = RowLocks::default();
        let outcomes = [(1, "a"), (1, "b"), (1, "c"), (1, "b"), (2, "a")].map(|(owner, key)| {
            let request = LockRequest {
                owner: Timestamp(owner),
                mode: RowLockMode::Update,
                until: now + std::time::Duration::from_secs(9),
                label: Bytes::new(),
                twin: Timestamp(0),
                downgrades: 0,
            };
            locks.claim_within(2, &Bytes::from(key), &tenure(), request, now, &mut Vec::new())
        });

        use AcquireOutcome::{Full, Held, Waits};
        assert_eq!(outcomes, [Held, Held, Full, Held, Waits]);
    }
}
