//! Packs: a compact form of many shared row locks of one transaction, with 8 bytes for each row. Pure logic, without
//! I/O.
//!
//! A pack stores the hashes of its rows' keys. It also has an *anchor*: an ordinary lock of the same mode on a
//! synthetic key. The pack is valid while the anchor is held, so it is kept alive, checked and released through that
//! lock. A request that conflicts with a pack waits for the anchor, so deadlocks are detected as usual.

use bytes::Bytes;
use proto::{KeyRange, Timestamp, wire::RowLockMode};
use raftstore::Instant;

use super::{LockHolder, LockScope, RowLocks, conflicts};
use crate::concurrency::latch::hash_key;

/// Maximum number of shared row locks that one store keeps in compact form (`SharedLockPack`). Their key hashes take
/// 128 MiB.
const MAX_PACKED_ROWS_PER_STORE: usize = 1 << 24;
/// Maximum number of `SharedLockPack`s (compact sets of shared row locks) on one store. Each lock request checks them
/// all.
const MAX_SHARED_LOCK_PACKS: usize = 4096;

#[derive(Debug)]
pub(super) struct SharedLockPack {
    owner: Timestamp,
    mode: RowLockMode,
    anchor_key: Bytes,
    /// The key range from the pack's first row to its last.
    range: KeyRange,
    /// The hashes of the keys, ascending. A collision only causes a needless wait.
    key_hashes: Vec<u64>,
}

impl SharedLockPack {
    fn contains(&self, key: &[u8]) -> bool {
        self.range.contains(key) && self.key_hashes.binary_search(&hash_key(key)).is_ok()
    }
}

impl RowLocks {
    /// Replaces the owner's shared locks on the sorted `keys` by one compact `SharedLockPack`. An ordinary lock on the
    /// synthetic key `anchor` then stands for all of them. Idempotent.
    ///
    /// All keys must be locked in `mode`, and granted in the region and term `scope`. If not, or if the store has no
    /// room for another pack, returns `false` and changes nothing.
    pub fn pack(
        &mut self,
        owner: Timestamp,
        (anchor, keys): (&Bytes, &[Bytes]),
        mode: RowLockMode,
        scope: LockScope,
        now: Instant,
    ) -> bool {
        // An earlier attempt has made the pack.
        if self.locks_by_key.contains_key(anchor) {
            return self.holds(anchor, owner, scope, now);
        }

        let is_own =
            |lock: &LockHolder| (lock.owner, lock.mode) == (owner, mode) && self.continues(lock.region_and_term, scope);
        let is_held = |key: &Bytes| self.locks_by_key.get(key).is_some_and(|row| row.holders.iter().any(is_own));
        let packed_rows: usize = self.packed_shared_locks.iter().map(|pack| pack.key_hashes.len()).sum();
        let has_room = self.packed_shared_locks.len() < MAX_SHARED_LOCK_PACKS
            && packed_rows + keys.len() <= MAX_PACKED_ROWS_PER_STORE;
        let [first, .., last] = keys else { return false };
        if !(has_room && keys.is_sorted() && self.is_owner_alive(owner, now) && keys.iter().all(is_held)) {
            return false;
        }

        let mut hashes = Vec::from_iter(keys.iter().map(|key| hash_key(key)));
        hashes.sort_unstable();
        // Copy the keys, so that they do not keep the request's buffer alive.
        let anchor = Bytes::copy_from_slice(anchor);
        let range = KeyRange::new(first.to_vec(), [last, &[0][..]].concat());
        self.locks_by_key.entry(anchor.clone()).or_default().promote_to_holder(LockHolder {
            owner,
            mode,
            region_and_term: scope,
        });
        if let Some(entry) = self.owners.get_mut(&owner) {
            entry.keys.insert(anchor.clone());
        }
        self.packed_shared_locks.push(SharedLockPack { owner, mode, anchor_key: anchor, range, key_hashes: hashes });

        for key in keys {
            // Drop the row's waiters, or releasing the individual locks below would grant them the row. They will
            // repeat their requests, and then wait for the pack.
            let queue =
                self.locks_by_key.get_mut(key).map(|row| std::mem::take(&mut row.wait_queue)).unwrap_or_default();
            for waiter in &queue {
                self.give_up(waiter.owner, key);
            }
        }
        self.release(owner, keys);
        true
    }

    /// Finds another transaction's `SharedLockPack` that contains `key` and conflicts with `mode`. Returns its owner
    /// and its anchor, the key whose lock represents the pack.
    pub fn blocking_pack(
        &self,
        key: &[u8],
        owner: Timestamp,
        mode: RowLockMode,
        scope: LockScope,
        now: Instant,
    ) -> Option<(Timestamp, &Bytes)> {
        let mut others =
            self.packed_shared_locks.iter().filter(|pack| pack.owner != owner && conflicts(pack.mode, mode));
        let pack =
            others.find(|pack| pack.contains(key) && self.holds_now(&pack.anchor_key, pack.owner, scope, now))?;
        Some((pack.owner, &pack.anchor_key))
    }

    /// Returns the transactions whose `SharedLockPack`s may contain a row of `range`.
    pub fn pack_owners(&self, range: &KeyRange) -> impl Iterator<Item = Timestamp> {
        self.packed_shared_locks.iter().filter(|pack| pack.range.intersect(range).is_some()).map(|pack| pack.owner)
    }

    /// Drops the `SharedLockPack`s (compact sets of shared row locks) that `owner` has released. A pack is released
    /// together with the lock on its synthetic key, `anchor`.
    pub(super) fn drop_released_lock_packs(&mut self, owner: Timestamp) {
        let is_anchored =
            |pack: &SharedLockPack| self.owners.get(&owner).is_some_and(|entry| entry.keys.contains(&pack.anchor_key));
        self.packed_shared_locks.retain(|pack| pack.owner != owner || is_anchored(pack));
    }
}
