//! Takes the row locks of a key range out of the table, and puts them into that of the next leader. Pure logic, without
//! I/O. `service/locks/handover.rs` says when that is safe.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use proto::{
    KeyRange, Timestamp,
    wire::{HandedLock, HandedOwner, LockHandover},
};
use raftstore::Instant;

use super::{
    Grant, LOCK_LEASE_WITH_DRIFT, LockHolder, LockOwner, LockScope, LockTenure, MAX_LOCK_TTL, RowLocks, overlaps,
};

/// More than the bytes of a lock, a pack or an owner in a message, apart from their keys, hashes and label.
const ENTRY_BYTES: usize = 64;

impl RowLocks {
    /// Removes all locks of `range`, and returns those that were valid in `tenure`, with their queues. Takes
    /// nothing if one of them is from a later scope.
    ///
    /// The result has at most `max_bytes`. The transactions with the most locks are left out for that, and its
    /// `grace_us` then covers their leases.
    pub fn take_range(
        &mut self,
        range: &KeyRange,
        tenure: &LockTenure,
        max_bytes: usize,
        now: Instant,
    ) -> LockHandover {
        let mut handover = LockHandover { range: Some(range.into()), ..LockHandover::default() };
        let keys = self.keys_in(range);
        let rows = keys.iter().filter_map(|key| self.locks_by_key.get(key));
        // This store may lead the keys again, and must keep what it has promised since.
        if rows
            .flat_map(|row| row.holders.iter().chain(&row.wait_queue))
            .any(|lock| tenure.scope.precedes(lock.valid_in))
        {
            return LockHandover { grace_us: LOCK_LEASE_WITH_DRIFT.as_micros() as u64, ..handover };
        }

        self.cut_packs(range, tenure, now, &mut handover);
        for (key, row) in keys.iter().filter_map(|key| self.locks_by_key.get_key_value(key)) {
            let holders = row.holders.iter().map(|lock| (lock, Some(lock.since.into())));
            for (lock, since) in holders.chain(row.wait_queue.iter().map(|lock| (lock, None))) {
                if lock.is_valid(key, tenure) && self.is_owner_alive(lock.owner, now) {
                    let mode = lock.mode as i32;
                    handover.locks.push(HandedLock { key: key.clone(), owner: lock.owner.0, mode, since });
                }
            }
        }

        self.add_owners(&mut handover, max_bytes, now);
        self.clear_rows(keys);
        handover
    }

    /// Adds the owners of the locks in `handover`, smallest first. Drops the locks of those that exceed `max_bytes`.
    fn add_owners(&self, handover: &mut LockHandover, max_bytes: usize, now: Instant) {
        let mut bytes_by_owner: BTreeMap<u64, usize> = BTreeMap::new();
        for lock in &handover.locks {
            *bytes_by_owner.entry(lock.owner).or_default() += ENTRY_BYTES + lock.key.len();
        }
        for pack in &handover.packs {
            // The pack has four keys, each about as long as its anchor.
            let bytes = ENTRY_BYTES + 4 * pack.anchor.len() + size_of_val(pack.key_hashes.as_slice());
            *bytes_by_owner.entry(pack.owner).or_default() += bytes;
        }
        let mut owners = Vec::from_iter(bytes_by_owner);
        owners.sort_by_key(|(_, bytes)| *bytes);

        let mut total_bytes = 0;
        let mut omitted = BTreeSet::new();
        for (start_ts, bytes) in owners {
            let Some(owner) = self.owners.get(&Timestamp(start_ts)) else { continue };
            let lease_us = owner.last_lock_lease_end.since(now).as_micros() as u64;
            total_bytes += bytes + ENTRY_BYTES + owner.statement_text.len();
            if total_bytes > max_bytes {
                omitted.insert(start_ts);
                handover.grace_us = handover.grace_us.max(lease_us);
                continue;
            }

            handover.owners.push(HandedOwner {
                start_ts,
                ttl_us: owner.locks_expire_at.since(now).as_micros() as u64,
                lease_us,
                label: owner.statement_text.clone(),
                twin: owner.same_session_txn_start_ts.0,
                downgrades: owner.downgrade_count,
            });
        }

        handover.locks.retain(|lock| !omitted.contains(&lock.owner));
        handover.packs.retain(|pack| !omitted.contains(&pack.owner));
    }

    /// Returns the rows of `range` that are held or waited for.
    fn keys_in(&self, range: &KeyRange) -> BTreeSet<Bytes> {
        let is_near = |owner: &&LockOwner| owner.key_bounds.as_ref().is_some_and(|bounds| overlaps(bounds, range));
        let keys = self.owners.values().filter(is_near).flat_map(|owner| &owner.keys);
        keys.filter(|key| range.contains(key)).cloned().collect()
    }

    /// Removes all holders and waiters of these rows.
    fn clear_rows(&mut self, keys: BTreeSet<Bytes>) {
        for key in keys {
            let Some(row) = self.locks_by_key.remove(&key) else { continue };
            for lock in row.holders.iter().chain(&row.wait_queue) {
                if let Some(owner) = self.owners.get_mut(&lock.owner) {
                    owner.keys.remove(&key);
                }
            }
        }

        self.owners.retain(|_, owner| !owner.keys.is_empty());
        self.packed_shared_locks.retain(|pack| pack.is_anchored(&self.owners));
    }

    /// Replaces the locks of the handover's range by its own, which become valid in `scope`. Returns the requests that
    /// are granted as a result.
    pub fn install(&mut self, handover: LockHandover, scope: LockScope, now: Instant) -> Vec<Grant> {
        self.clear_rows(self.keys_in(&handover.range.unwrap_or_default().into()));
        let mut grants = Vec::new();
        for owner in handover.owners {
            self.install_owner(owner, now, &mut grants);
        }

        let mut awaited_keys = BTreeSet::new();
        for lock in handover.locks {
            let Some(owner) = self.owners.get_mut(&Timestamp(lock.owner)) else { continue };
            // Copy the key, so that it does not keep the whole message alive.
            let key = Bytes::copy_from_slice(&lock.key);
            owner.add_key(&key);

            let claim = LockHolder::new(Timestamp(lock.owner), lock.mode(), scope);
            let row = self.locks_by_key.entry(key).or_default();
            if let Some(since) = lock.since {
                row.holders.push(LockHolder { since: since.into(), ..claim });
            } else {
                row.wait_queue.push(claim);
                awaited_keys.insert(lock.key);
            }
        }
        self.install_packs(handover.packs);
        self.owners.retain(|_, owner| !owner.keys.is_empty());

        // The holder that a queue has waited for may have expired, or been left out.
        for key in &awaited_keys {
            self.grant_waiters(key, &mut grants);
        }
        grants
    }

    fn install_owner(&mut self, handed: HandedOwner, now: Instant, grants: &mut Vec<Grant>) {
        // The new expiry time must not revive locks that the transaction has lost on this store.
        self.release_owner_if_expired(Timestamp(handed.start_ts), now, grants);

        let lease_end = now + Duration::from_micros(handed.lease_us).min(LOCK_LEASE_WITH_DRIFT);
        let until = lease_end.max(now + Duration::from_micros(handed.ttl_us).min(MAX_LOCK_TTL));
        let owner = self.owners.entry(Timestamp(handed.start_ts)).or_insert_with(|| LockOwner {
            statement_text: Bytes::copy_from_slice(&handed.label),
            same_session_txn_start_ts: Timestamp(handed.twin),
            ..LockOwner::expiring_at(until)
        });
        owner.locks_expire_at = owner.locks_expire_at.max(until);
        owner.last_lock_lease_end = owner.last_lock_lease_end.max(lease_end);
        owner.downgrade_count = owner.downgrade_count.max(handed.downgrades);
    }
}
