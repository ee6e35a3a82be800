//! Packs: a compact form of many shared row locks of one transaction, with 8 bytes for each row. Pure logic, without
//! I/O.
//!
//! A pack stores the hashes of its rows' keys. It also has an *anchor*: an ordinary lock of the same mode on a
//! synthetic key. The pack is valid while the anchor is held, so it is kept alive, checked and released through that
//! lock. A request that conflicts with a pack waits for the anchor, so deadlocks are detected as usual.
//!
//! A split cuts a pack into *parts*, each with an anchor in its own region. The client knows only the first anchor, the
//! pack's *id*. It sends the release of that to every store, where it ends all parts.

use std::collections::BTreeMap;

use bytes::Bytes;
use proto::{
    KeyRange, Timestamp,
    wire::{HandedLock, HandedPack, LockHandover, PackPart, RowLockMode},
};
use raftstore::Instant;

use super::{LockHolder, LockOwner, LockScope, LockTenure, MAX_ROWS, RowLocks, conflicts};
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
    /// The anchor with which the pack was made.
    id: Bytes,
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

    pub(super) fn is_anchored(&self, owners: &BTreeMap<Timestamp, LockOwner>) -> bool {
        owners.get(&self.owner).is_some_and(|entry| entry.keys.contains(&self.anchor_key))
    }
}

impl RowLocks {
    /// Replaces the owner's shared locks on the sorted `keys` by one compact `SharedLockPack`. An ordinary lock on the
    /// synthetic key `anchor` then stands for all of them. Idempotent.
    ///
    /// All keys must be locked in `mode`, and have been since the scope `grant`. If not, or if the store has no
    /// room for another pack, returns `false` and changes nothing.
    pub fn pack(
        &mut self,
        owner: Timestamp,
        (anchor, keys): (&Bytes, &[Bytes]),
        mode: RowLockMode,
        grant: LockScope,
        tenure: &LockTenure,
        now: Instant,
    ) -> bool {
        // An earlier attempt has made the pack.
        if self.locks_by_key.contains_key(anchor) {
            return self.holds(anchor, owner, grant, tenure, now);
        }

        let is_held = |key: &Bytes| {
            self.holds(key, owner, grant, tenure, now)
                && self.lock_of(key, owner, now).is_some_and(|lock| lock.mode == mode)
        };
        let [first, .., last] = keys else { return false };
        let Some(since) = self.lock_of(first, owner, now).map(|lock| lock.since) else { return false };
        if !(self.has_room_for_pack(keys.len()) && keys.is_sorted() && keys.iter().all(is_held)) {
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
            since,
            valid_in: tenure.scope,
        });
        if let Some(entry) = self.owners.get_mut(&owner) {
            entry.add_key(&anchor);
        }
        self.packed_shared_locks.push(SharedLockPack {
            owner,
            mode,
            id: anchor.clone(),
            anchor_key: anchor,
            range,
            key_hashes: hashes,
        });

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
        tenure: &LockTenure,
        now: Instant,
    ) -> Option<(Timestamp, &Bytes)> {
        let is_valid = |pack: &SharedLockPack| {
            self.lock_of(&pack.anchor_key, pack.owner, now).is_some_and(|anchor| anchor.is_valid(key, tenure))
        };
        let mut others =
            self.packed_shared_locks.iter().filter(|pack| pack.owner != owner && conflicts(pack.mode, mode));
        let pack = others.find(|pack| pack.contains(key) && is_valid(pack))?;
        Some((pack.owner, &pack.anchor_key))
    }

    /// Returns the lock that stands for `pack`, if the pack's rows in `range` are validly locked.
    fn valid_anchor(
        &self,
        pack: &SharedLockPack,
        range: &KeyRange,
        tenure: &LockTenure,
        now: Instant,
    ) -> Option<&LockHolder> {
        let rows = pack.range.intersect(range)?;
        let anchor = self.lock_of(&pack.anchor_key, pack.owner, now)?;
        tenure.continues(anchor.valid_in, |added_keys| added_keys.intersect(&rows).is_some()).then_some(anchor)
    }

    /// Returns whether `owner` has held the rows of `part` without interruption since they were granted in `grant`.
    pub fn holds_pack(
        &self,
        part: &PackPart,
        owner: Timestamp,
        grant: LockScope,
        tenure: &LockTenure,
        now: Instant,
    ) -> bool {
        // A merge may have brought several parts into one region.
        let mut rest = KeyRange::from(part.range.clone().unwrap_or_default());
        while !rest.is_empty() {
            let is_held = |pack: &&SharedLockPack| {
                self.valid_anchor(pack, &rest, tenure, now).is_some_and(|anchor| anchor.since.reaches_back_to(grant))
            };
            let parts = self.packed_shared_locks.iter().filter(|pack| pack.owner == owner && pack.id == part.id);
            let Some(next) = parts.filter(|pack| pack.range.contains(&rest.start)).find(is_held) else { return false };
            if next.range.covers(&rest) {
                break;
            }
            rest.start = next.range.end.clone();
        }
        true
    }

    /// Adds the valid parts of packs that lie in `range` to `handover`. A part whose anchor lies elsewhere gets one of
    /// its own. Only the rows before `range` stay here, so a split must take its new regions from right to left.
    pub(super) fn cut_packs(
        &mut self,
        range: &KeyRange,
        tenure: &LockTenure,
        now: Instant,
        handover: &mut LockHandover,
    ) {
        for pack in &self.packed_shared_locks {
            let Some(rows) = pack.range.intersect(range) else { continue };
            let Some(lock) = self.valid_anchor(pack, range, tenure, now) else { continue };
            let owner = pack.owner.0;
            let mode = pack.mode as i32;

            let mut anchor = pack.anchor_key.clone();
            if !range.contains(&anchor) {
                anchor = [&rows.start[..], &[0], &pack.id[..]].concat().into();
                handover.locks.push(HandedLock { key: anchor.clone(), owner, mode, since: Some(lock.since.into()) });
            }
            let part = Some(PackPart { id: pack.id.clone(), range: Some((&rows).into()) });
            handover.packs.push(HandedPack { owner, mode, part, anchor, key_hashes: pack.key_hashes.clone() });
        }

        self.packed_shared_locks.retain(|pack| !range.contains(&pack.range.start));
        for pack in self.packed_shared_locks.iter_mut().filter(|pack| pack.range.contains(&range.start)) {
            pack.range.end = range.start.clone();
        }
    }

    /// Adds the packs of a handover whose anchors are installed.
    pub(super) fn install_packs(&mut self, packs: Vec<HandedPack>) {
        for handed in packs {
            let mode = handed.mode();
            let part = handed.part.unwrap_or_default();
            let range = KeyRange::from(part.range.unwrap_or_default());
            // Copy the keys, so that they do not keep the whole message alive.
            let pack = SharedLockPack {
                owner: Timestamp(handed.owner),
                mode,
                id: Bytes::copy_from_slice(&part.id),
                anchor_key: Bytes::copy_from_slice(&handed.anchor),
                range: KeyRange::new(range.start.to_vec(), range.end.to_vec()),
                key_hashes: handed.key_hashes,
            };
            if pack.is_anchored(&self.owners) {
                self.packed_shared_locks.push(pack);
            }
        }
    }

    /// Returns whether the table may take a handover. One can overfill it, but no second one.
    pub fn has_room(&self) -> bool {
        self.len() < MAX_ROWS && self.has_room_for_pack(0)
    }

    fn has_room_for_pack(&self, rows: usize) -> bool {
        let packed_rows: usize = self.packed_shared_locks.iter().map(|pack| pack.key_hashes.len()).sum();
        self.packed_shared_locks.len() < MAX_SHARED_LOCK_PACKS && packed_rows + rows <= MAX_PACKED_ROWS_PER_STORE
    }

    /// Returns the anchors of the parts that splits have cut off the owner's pack `id`.
    pub(super) fn anchors_of_pack_parts(&self, owner: Timestamp, id: &Bytes) -> impl Iterator<Item = Bytes> {
        let is_part = move |pack: &&SharedLockPack| pack.owner == owner && pack.id == *id && pack.anchor_key != *id;
        self.packed_shared_locks.iter().filter(is_part).map(|pack| pack.anchor_key.clone())
    }

    /// Returns the transactions whose `SharedLockPack`s may contain a row of `range`.
    pub fn pack_owners(&self, range: &KeyRange) -> impl Iterator<Item = Timestamp> {
        self.packed_shared_locks.iter().filter(|pack| pack.range.intersect(range).is_some()).map(|pack| pack.owner)
    }

    /// Drops the `SharedLockPack`s (compact sets of shared row locks) that `owner` has released. A pack is released
    /// together with the lock on its synthetic key, `anchor`.
    pub(super) fn drop_released_lock_packs(&mut self, owner: Timestamp) {
        self.packed_shared_locks.retain(|pack| pack.owner != owner || pack.is_anchored(&self.owners));
    }
}
