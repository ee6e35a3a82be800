//! The row locks of one transaction, as far as its client knows. Pure logic, without I/O.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use hashbrown::HashMap;
use proto::{KeyRange, StoreId, Timestamp, wire::RowLockMode};
use raftstore::Instant;
use smallvec::SmallVec;

use crate::concurrency::{latch, row_locks::LockScope};

/// Stands for the stores of a pack, whose parts may lie anywhere after splits. No store has this id.
pub(super) const EVERY_STORE: StoreId = StoreId(0);

/// The committed values of locked rows at one snapshot.
#[derive(Debug, Default)]
pub(super) struct LockedValues {
    pub(super) snapshot: Timestamp,
    pub(super) values: BTreeMap<Bytes, Bytes>,
    pub(super) bytes: usize,
}

/// The rows that a transaction has locked or requested to lock.
#[derive(Debug, Default)]
pub(crate) struct HeldRowLocks {
    /// The lock state of each row, by key. The iteration order differs between runs, so methods that list keys sort
    /// them.
    locks_by_key: HashMap<Bytes, HeldRowLock>,
    /// The keys of `locks_by_key`, by the sequence number of their first request.
    keys_by_request_index: BTreeMap<usize, Bytes>,
    lock_request_count: usize,
    /// The lock upgrades that a rollback to a savepoint may have to undo. Maps a row and its previous lock mode to the
    /// sequence number of the last request that upgraded it.
    upgrades: BTreeMap<(Bytes, RowLockMode), usize>,
    /// The number of lock downgrades (changes to a weaker mode) that the transaction has started.
    downgrade_count: u64,
    /// The key range of each pack: a group of shared row locks that is held as a single lock on a synthetic key. The
    /// map is indexed by that key.
    pack_ranges_by_anchor: BTreeMap<Bytes, KeyRange>,
    /// A Bloom filter of the rows whose locks a delayed request of this transaction could still release or weaken.
    unleasable_rows_bloom_filter: u128,
    /// The stores of the locks that the commit has taken out.
    committing_stores: SmallVec<StoreId, 4>,
    pub(super) values: LockedValues,
}

/// A request to the stores to weaken row locks.
#[derive(Debug, Default)]
pub(crate) struct DowngradeRequest {
    /// The sequence number of this downgrade within the transaction, from 1.
    pub(crate) sequence_number: u64,
    /// The keys whose locks are weakened, grouped by store and by new lock mode.
    pub(crate) keys_by_store_and_mode: BTreeMap<(StoreId, RowLockMode), Vec<Bytes>>,
}

/// A row lock to verify at commit: it must have been held without interruption. `grant_region_and_term` is the region
/// and Raft term in which the lock was granted, or `None` if it was never granted.
#[derive(Clone, Debug)]
pub(crate) struct LockToVerify {
    pub(crate) key: Bytes,
    pub(crate) grant_region_and_term: Option<LockScope>,
    /// Set if `key` stands for a pack (many shared row locks held as one): the key range of the packed rows.
    pub(crate) pack_range: Option<Box<KeyRange>>,
    /// Whether a commit may rely on a lease of this lock.
    pub(crate) is_leasable: bool,
    /// The start of the lock's lease, if it has one.
    pub(crate) lease_start: Option<Instant>,
}

#[derive(Debug)]
struct HeldRowLock {
    mode: RowLockMode,
    /// The commit timestamp of the row's newest version when it was locked. `None` until the lock is granted.
    row_commit_ts_when_locked: Option<Timestamp>,
    /// The region and Raft term in which the lock was first granted. A later grant does not update this, because the
    /// lock may have been lost between the two grants.
    grant_region_and_term: Option<LockScope>,
    /// The store that the last request was sent to.
    store: StoreId,
    /// The sequence number of the row's first lock request, among all lock requests of the transaction.
    first_request_number: usize,
    /// Whether the key had a committed row when the lock was last granted.
    has_committed_row: bool,
    /// When the request was sent that has last granted the lock, if it came with a lease.
    lease_start: Option<Instant>,
}

fn bloom_filter_bit(key: &[u8]) -> u128 {
    1 << (latch::hash_key(key) % 128)
}

impl HeldRowLocks {
    /// Records that locks on `keys` are being requested from `store`.
    pub(crate) fn record_request(&mut self, keys: &[Bytes], mode: RowLockMode, store: StoreId) {
        for key in keys {
            match self.locks_by_key.get_mut(key) {
                Some(row) => {
                    row.store = store;
                    row.lease_start = None;
                    // A request for a stronger mode is an upgrade, which a rollback to a savepoint may have to undo.
                    if row.row_commit_ts_when_locked.is_some() && mode > row.mode {
                        self.upgrades.insert((key.clone(), row.mode), self.lock_request_count);
                        self.lock_request_count += 1;
                    }
                }
                None => {
                    let request_index = self.lock_request_count;
                    self.lock_request_count += 1;
                    let row = HeldRowLock {
                        mode,
                        row_commit_ts_when_locked: None,
                        grant_region_and_term: None,
                        store,
                        first_request_number: request_index,
                        has_committed_row: false,
                        lease_start: None,
                    };
                    self.locks_by_key.insert(key.clone(), row);
                    self.keys_by_request_index.insert(request_index, key.clone());
                }
            }
        }
    }

    /// Records that a row lock was granted. `commit_ts` is the commit timestamp of the row's newest version.
    ///
    /// Returns `false` if the transaction had locked the row before and the row has changed since, which means that the
    /// lock was lost. A KEY SHARE lock is exempt, because it lets other transactions update the row.
    pub(crate) fn record_grant(
        &mut self,
        key: &Bytes,
        mode: RowLockMode,
        commit_ts: Timestamp,
        scope: LockScope,
    ) -> bool {
        let Some(row) = self.locks_by_key.get_mut(key) else { return true };
        row.grant_region_and_term.get_or_insert(scope);

        if row.mode == RowLockMode::KeyShare {
            row.mode = mode.max(row.mode);
            row.row_commit_ts_when_locked = Some(commit_ts);
            return true;
        }

        row.mode = row.mode.max(mode);
        *row.row_commit_ts_when_locked.get_or_insert(commit_ts) == commit_ts
    }

    /// Completes [`Self::record_grant`]. A lease counts only in the region and term of the row's first grant.
    pub(crate) fn record_existence_and_lease(
        &mut self,
        key: &Bytes,
        has_row: bool,
        scope: LockScope,
        lease_start: Option<Instant>,
    ) {
        if let Some(row) = self.locks_by_key.get_mut(key) {
            row.has_committed_row = has_row;
            row.lease_start = lease_start.filter(|_| row.grant_region_and_term == Some(scope));
        }
    }

    /// Returns whether a locked key had a committed row, or `None` if the key is not locked.
    pub(crate) fn has_committed_row(&self, key: &Bytes) -> Option<bool> {
        self.locks_by_key
            .get(key)
            .filter(|row| row.row_commit_ts_when_locked.is_some())
            .map(|row| row.has_committed_row)
    }

    /// Records that a request about `key` may still reach its store at any time.
    pub(crate) fn mark_row_unleasable(&mut self, key: &[u8]) {
        self.unleasable_rows_bloom_filter |= bloom_filter_bit(key);
    }

    /// Records that a lock request about unknown keys may still reach its store at any time.
    pub(crate) fn mark_all_rows_unleasable(&mut self) {
        self.unleasable_rows_bloom_filter = u128::MAX;
    }

    /// Forgets a row whose lock was requested but not granted.
    pub(crate) fn cancel_request(&mut self, key: &Bytes) {
        if self.locks_by_key.get(key).is_some_and(|row| row.row_commit_ts_when_locked.is_none()) {
            self.remove(key);
        }
    }

    /// Forgets the lock on `key` and its upgrades. Returns the store that it was requested from, or [`EVERY_STORE`].
    fn remove(&mut self, key: &Bytes) -> Option<StoreId> {
        let row = self.locks_by_key.remove(key)?;
        self.keys_by_request_index.remove(&row.first_request_number);
        let is_pack = self.pack_ranges_by_anchor.remove(key).is_some();
        if !self.upgrades.is_empty() {
            let modes = (key.clone(), RowLockMode::Probe)..=(key.clone(), RowLockMode::KeyWrite);
            for upgrade in Vec::from_iter(self.upgrades.range(modes).map(|(upgrade, _)| upgrade.clone())) {
                self.upgrades.remove(&upgrade);
            }
        }
        Some(if is_pack { EVERY_STORE } else { row.store })
    }

    /// Returns the commit timestamp that the row had when it was locked. Returns `None` unless it is locked in `mode`
    /// or a stronger one.
    pub(crate) fn commit_ts_if_locked_at_least(&self, key: &Bytes, mode: RowLockMode) -> Option<Timestamp> {
        self.locks_by_key.get(key).filter(|row| row.mode >= mode)?.row_commit_ts_when_locked
    }

    /// Returns the mode in which a row is locked or requested.
    pub(crate) fn mode(&self, key: &Bytes) -> Option<RowLockMode> {
        self.locks_by_key.get(key).map(|row| row.mode)
    }

    /// Returns the mode in which a row is locked, or `None` if no lock has been granted.
    pub(crate) fn granted_mode(&self, key: &Bytes) -> Option<RowLockMode> {
        self.locks_by_key.get(key).filter(|row| row.row_commit_ts_when_locked.is_some()).map(|row| row.mode)
    }

    /// Returns the commit timestamp that the row had when it was locked, or `None` if it is not locked in any mode.
    pub(crate) fn commit_ts_at_lock(&self, key: &Bytes) -> Option<Timestamp> {
        self.locks_by_key.get(key)?.row_commit_ts_when_locked
    }

    /// Returns the highest commit timestamp that any of the rows had when it was locked, or zero if none is locked.
    pub(crate) fn max_locked_commit_ts(&self) -> Timestamp {
        self.locks_by_key.values().filter_map(|row| row.row_commit_ts_when_locked).max().unwrap_or(Timestamp::ZERO)
    }

    /// Returns whether one of the first `count` lock requests has locked `key`.
    pub(crate) fn is_among_first_requests(&self, key: &[u8], count: usize) -> bool {
        self.locks_by_key
            .get(key)
            .is_some_and(|row| row.grant_region_and_term.is_some() && row.first_request_number < count)
    }

    /// Returns the number of lock requests so far. Pass it to [`HeldRowLocks::take_locks_requested_since`] to get the
    /// locks requested after this point.
    pub(crate) fn request_count(&self) -> usize {
        self.lock_request_count
    }

    /// Removes the row locks that were requested since `place`, an earlier result of `request_count`. Returns their
    /// keys grouped by store, where the caller must release them.
    pub(crate) fn take_locks_requested_since(&mut self, place: usize) -> BTreeMap<StoreId, Vec<Bytes>> {
        let keys: Vec<Bytes> = self.keys_by_request_index.range(place..).map(|(_, key)| key.clone()).collect();
        self.take_keys(&keys)
    }

    /// Undoes the lock upgrades made since `place`, an earlier result of `request_count`, for a rollback to a
    /// savepoint. Returns the downgrade request, which the caller must send to the stores.
    pub(crate) fn undo_upgrades_since(&mut self, place: usize) -> DowngradeRequest {
        let later_upgrades = self.upgrades.iter().filter(|(_, request_index)| **request_index >= place);
        let mut earlier_modes = Vec::from_iter(later_upgrades.map(|(upgrade, _)| upgrade.clone()));
        // A row's upgrades are sorted by mode, so this keeps its weakest one.
        earlier_modes.dedup_by(|stronger, weakest| stronger.0 == weakest.0);
        self.upgrades.retain(|_, request_index| *request_index < place);
        self.downgrade(earlier_modes)
    }

    /// Weakens the locks of `rows` to the given modes in this client's records. The caller must send the returned
    /// request to the stores.
    pub(crate) fn downgrade(&mut self, rows: impl IntoIterator<Item = (Bytes, RowLockMode)>) -> DowngradeRequest {
        self.downgrade_count += 1;
        let mut downgrade =
            DowngradeRequest { sequence_number: self.downgrade_count, keys_by_store_and_mode: BTreeMap::new() };
        for (key, mode) in rows {
            // The downgrade may reach the store late, so the commit must check this lock instead of trusting its lease.
            self.mark_row_unleasable(&key);
            let Some(row) = self.locks_by_key.get_mut(&key) else { continue };
            row.mode = row.mode.min(mode);
            downgrade.keys_by_store_and_mode.entry((row.store, row.mode)).or_default().push(key);
        }
        downgrade
    }

    /// Returns the number of lock downgrades (changes to a weaker mode) that the transaction has started.
    pub(crate) fn downgrade_count(&self) -> u64 {
        self.downgrade_count
    }

    /// Removes those locks on `keys` that were first requested since `place`, an earlier result of `request_count`.
    /// Returns the removed keys, grouped by store.
    pub(crate) fn take_keys_requested_since(&mut self, keys: &[Bytes], place: usize) -> BTreeMap<StoreId, Vec<Bytes>> {
        let is_later = |key: &&Bytes| self.locks_by_key.get(*key).is_some_and(|row| row.first_request_number >= place);
        let keys: Vec<Bytes> = keys.iter().filter(is_later).cloned().collect();
        self.take_keys(&keys)
    }

    /// Removes the held or requested locks on `keys`, and returns their keys grouped by store.
    pub(crate) fn take_keys<'k>(&mut self, keys: impl IntoIterator<Item = &'k Bytes>) -> BTreeMap<StoreId, Vec<Bytes>> {
        let mut keys_by_store: BTreeMap<StoreId, Vec<Bytes>> = BTreeMap::new();
        for key in keys {
            if let Some(store) = self.remove(key) {
                // The release may reach the store late, and end a new lock on the row. So no lease of it can be
                // trusted.
                self.mark_row_unleasable(key);
                keys_by_store.entry(store).or_default().push(key.clone());
            }
        }
        keys_by_store
    }

    /// Returns the number of row locks held or requested. Shared locks that were merged to save memory do not count.
    pub(crate) fn len(&self) -> usize {
        self.locks_by_key.len() - self.pack_ranges_by_anchor.len()
    }

    /// Returns the rows that are locked in NO KEY UPDATE or a stronger mode.
    pub(crate) fn exclusive_keys(&self) -> impl Iterator<Item = &Bytes> {
        self.locked_rows().filter(|(_, row)| row.mode >= RowLockMode::NoKeyUpdate).map(|(key, _)| key)
    }

    /// The rows that are locked, in key order.
    fn locked_rows(&self) -> impl Iterator<Item = (&Bytes, &HeldRowLock)> {
        let mut rows =
            Vec::from_iter(self.locks_by_key.iter().filter(|(_, row)| row.row_commit_ts_when_locked.is_some()));
        rows.sort_unstable_by_key(|(key, _)| *key);
        rows.into_iter()
    }

    /// Returns the SHARE and KEY SHARE locks on existing rows, grouped by mode and scope. Each group is in key
    /// order, and can be merged into one lock to save memory.
    pub(crate) fn mergeable_shared_lock_groups(&self) -> Vec<(RowLockMode, LockScope, Vec<Bytes>)> {
        let mut groups = BTreeMap::new();
        for (key, row) in self.locked_rows().filter(|(key, _)| !self.is_pack_anchor(key)) {
            let is_packable = row.mode <= RowLockMode::Share && row.row_commit_ts_when_locked > Some(Timestamp::ZERO);
            if is_packable && let Some(scope) = row.grant_region_and_term {
                let (_, _, keys) = groups.entry((row.mode, scope.region, scope.term, scope.version)).or_insert((
                    row.mode,
                    scope,
                    Vec::new(),
                ));
                keys.push(key.clone());
            }
        }
        groups.into_values().collect()
    }

    /// Returns whether `key` is the synthetic key that stands for a pack: many shared row locks held as one.
    pub(crate) fn is_pack_anchor(&self, key: &Bytes) -> bool {
        self.pack_ranges_by_anchor.contains_key(key)
    }

    /// Returns a new synthetic key (an anchor) whose lock will replace many shared row locks, and records that lock as
    /// requested. `first` is the first of those rows. `owner` goes into the key to make it unique.
    pub(crate) fn request_pack_anchor(&mut self, first: &Bytes, owner: Timestamp) -> Bytes {
        let anchor =
            Bytes::from([first, &[0][..], &owner.0.to_be_bytes(), &self.lock_request_count.to_be_bytes()].concat());
        if let Some(&HeldRowLock { mode, store, .. }) = self.locks_by_key.get(first) {
            self.record_request(std::slice::from_ref(&anchor), mode, store);
        }
        anchor
    }

    /// Replaces the row locks of `keys` by a single lock on the synthetic key `anchor`. The new lock counts as being as
    /// old as the oldest one that it replaces, so that a rollback to a savepoint releases no row too early.
    pub(crate) fn replace_with_pack(&mut self, anchor: Bytes, keys: &[Bytes], scope: LockScope) {
        let rows = || keys.iter().filter_map(|key| self.locks_by_key.get(key));
        let oldest = rows().map(|row| row.first_request_number).min();
        let commit_ts_at_lock = rows().filter_map(|row| row.row_commit_ts_when_locked).max();
        let (Some(request_index), [first, .., last], Some(row)) = (oldest, keys, self.locks_by_key.get_mut(&anchor))
        else {
            return;
        };

        self.keys_by_request_index.remove(&row.first_request_number);
        row.first_request_number = request_index;
        row.row_commit_ts_when_locked = commit_ts_at_lock;
        row.grant_region_and_term = Some(scope);

        for key in keys {
            self.remove(key);
        }
        self.keys_by_request_index.insert(request_index, anchor.clone());
        self.pack_ranges_by_anchor.insert(anchor, KeyRange::new(first.to_vec(), [last, &[0][..]].concat()));
    }

    /// Returns what the commit needs to verify that the lock on `key` was never lost.
    pub(crate) fn lock_to_verify(&self, key: &Bytes) -> LockToVerify {
        LockToVerify {
            key: key.clone(),
            grant_region_and_term: self.locks_by_key.get(key).and_then(|row| row.grant_region_and_term),
            pack_range: self.pack_ranges_by_anchor.get(key).cloned().map(Box::new),
            is_leasable: !self.is_pack_anchor(key) && self.unleasable_rows_bloom_filter & bloom_filter_bit(key) == 0,
            lease_start: self.locks_by_key.get(key).and_then(|row| row.lease_start),
        }
    }

    /// Forgets all row locks except those in the sorted list `locks`. Nothing is released at the stores.
    pub(crate) fn retain(&mut self, locks: &[LockToVerify]) {
        let stays = |key: &Bytes| locks.binary_search_by(|lock| lock.key.cmp(key)).is_ok();
        self.locks_by_key.retain(|key, _| stays(key));
        self.keys_by_request_index.retain(|_, key| stays(key));
        self.pack_ranges_by_anchor.retain(|key, _| stays(key));
    }

    /// Returns the stores that hold the transaction's row locks.
    pub(crate) fn stores(&self) -> BTreeSet<StoreId> {
        self.locks_by_key.values().map(|row| row.store).chain(self.committing_stores.iter().copied()).collect()
    }

    /// Takes all locks out for the commit. Their stores stay known, because a commit that has to wait needs heartbeats
    /// until it has proved its locks.
    pub(crate) fn take_for_commit(&mut self) -> HeldRowLocks {
        let locks = std::mem::take(self);
        for row in locks.locks_by_key.values() {
            if !self.committing_stores.contains(&row.store) {
                self.committing_stores.push(row.store);
            }
        }
        locks
    }

    /// Returns the locked rows, in key order.
    pub(crate) fn locked_keys(&self) -> impl Iterator<Item = &Bytes> {
        self.locked_rows().map(|(key, _)| key)
    }

    /// Returns whether no row is locked or requested.
    pub(crate) fn is_empty(&self) -> bool {
        self.locks_by_key.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use proto::{RegionId, Term};

    use super::*;

    const STORE: StoreId = StoreId(7);
    const PLACE: LockScope = LockScope { region: RegionId(2), term: Term(5), version: 1 };

    fn key(k: &'static str) -> Bytes {
        Bytes::from_static(k.as_bytes())
    }

    #[test]
    fn going_back_gives_up_what_was_locked_since() {
        let mut held_rows = HeldRowLocks::default();
        held_rows.record_request(&[key("a"), key("b")], RowLockMode::Share, STORE);
        assert!(held_rows.record_grant(&key("a"), RowLockMode::Share, Timestamp(5), PLACE));
        held_rows.cancel_request(&key("b"));

        let place = held_rows.request_count();
        held_rows.record_request(&[key("a"), key("c")], RowLockMode::Update, STORE);
        assert!(held_rows.record_grant(&key("a"), RowLockMode::Update, Timestamp(5), PLACE));

        assert_eq!(held_rows.take_locks_requested_since(place), BTreeMap::from([(STORE, vec![key("c")])]));
        assert_eq!(
            (
                held_rows.commit_ts_if_locked_at_least(&key("a"), RowLockMode::Update),
                held_rows.commit_ts_at_lock(&key("b"))
            ),
            (Some(Timestamp(5)), None)
        );
        assert_eq!(held_rows.take_locks_requested_since(0), BTreeMap::from([(STORE, vec![key("a")])]));
        assert!(held_rows.is_empty());
    }

    #[test]
    fn what_is_retained_is_given_up_alone() {
        let mut held_rows = HeldRowLocks::default();
        held_rows.record_request(&[key("a"), key("b")], RowLockMode::Share, STORE);
        held_rows.retain(&[held_rows.lock_to_verify(&key("b"))]);
        assert_eq!(held_rows.take_locks_requested_since(0), BTreeMap::from([(STORE, vec![key("b")])]));
    }

    #[test]
    fn a_row_whose_key_alone_is_shared_may_change() {
        let mut held_rows = HeldRowLocks::default();
        held_rows.record_request(&[key("a")], RowLockMode::KeyShare, STORE);
        assert!(held_rows.record_grant(&key("a"), RowLockMode::KeyShare, Timestamp(5), PLACE));
        assert!(held_rows.record_grant(&key("a"), RowLockMode::KeyShare, Timestamp(6), PLACE));
        assert!(held_rows.record_grant(&key("a"), RowLockMode::NoKeyUpdate, Timestamp(7), PLACE));
        assert_eq!(held_rows.commit_ts_at_lock(&key("a")), Some(Timestamp(7)));
        assert!(!held_rows.record_grant(&key("a"), RowLockMode::NoKeyUpdate, Timestamp(8), PLACE));
    }

    #[test]
    fn a_lock_that_was_lost_in_between_is_noticed() {
        let mut held_rows = HeldRowLocks::default();
        held_rows.record_request(&[key("a")], RowLockMode::Update, STORE);
        assert!(held_rows.record_grant(&key("a"), RowLockMode::Update, Timestamp(5), PLACE));
        assert!(!held_rows.record_grant(&key("a"), RowLockMode::Update, Timestamp(6), PLACE));
    }

    #[test]
    fn a_lock_of_a_later_leader_proves_nothing_about_the_time_before() {
        let mut held_rows = HeldRowLocks::default();
        held_rows.record_request(&[key("a")], RowLockMode::KeyShare, STORE);
        assert_eq!(held_rows.lock_to_verify(&key("a")).grant_region_and_term, None);
        assert!(held_rows.record_grant(&key("a"), RowLockMode::KeyShare, Timestamp(5), PLACE));
        let later = LockScope { term: Term(6), ..PLACE };
        assert!(held_rows.record_grant(&key("a"), RowLockMode::Update, Timestamp(5), later));
        assert_eq!(held_rows.lock_to_verify(&key("a")).grant_region_and_term, Some(PLACE));
    }
}
