//! Orders *latest-version reads* with concurrent transactions. Such a read returns a key's newest version, and has no
//! timestamp.
//!
//! The read comes after every transaction that ended before it began. A later write of the key must therefore commit
//! after those transactions too, even if it fetched its commit timestamp long ago:
//!
//! ```text
//!   T      reads x, asks PD for C ─────────────────────────────────────────────────────► writes y at C?
//!   W                              writes x above C, ends
//!   read                                                   y as it is now: without T
//! ```
//!
//! T precedes W, W precedes the read, and the read precedes T: a cycle. Non-serializable writers can form one too, with
//! a snapshot between C and W.
//!
//! To prevent this, the store numbers these reads, and records each number at the key. A write carries the last number
//! that its client knew before it fetched C. If one of its keys has a later number, the leader does not use C: it takes
//! a new timestamp from PD, or falls back to two-phase commit.
//!
//! A row that was read under a row lock counts as such a read when the lock is released. The end of a table's read
//! leases counts as a read of all keys.
//!
//! The numbers restart when a store restarts. They are sent with an id of the store's run (`process_id`), and are
//! ignored in any other run.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use proto::{Timestamp, wire};

use super::latch;

/// The number of slots that keys are hashed into, a power of two. It far exceeds the number of reads that a store
/// serves during one commit, so collisions are rare.
const KEY_HASH_SLOTS: usize = 1 << 14;

/// Records one store's reads without a timestamp, so that later writes of the same keys can be ordered after them.
pub(crate) struct NewestReadTracker {
    /// The id of this store process, which changes with each restart. It is the first timestamp that the process took
    /// from PD for its commits, and zero until then.
    process_id: AtomicU64,
    /// The number of reads recorded so far, which is also the sequence number of the last one.
    read_count: AtomicU64,
    /// A hash table of keys. Each slot has the sequence number of the last read of any key that hashes to it.
    last_read_sequence_by_key_hash: Box<[AtomicU64]>,
}

impl Default for NewestReadTracker {
    fn default() -> Self {
        let last_read_by_hash = (0..KEY_HASH_SLOTS).map(|_| AtomicU64::new(0)).collect();
        NewestReadTracker {
            process_id: AtomicU64::new(0),
            read_count: AtomicU64::new(0),
            last_read_sequence_by_key_hash: last_read_by_hash,
        }
    }
}

impl NewestReadTracker {
    /// Records a read of the newest version of `key`. Call it before the read.
    pub(crate) fn record_read(&self, key: &[u8]) {
        let number = self.read_count.fetch_add(1, Ordering::SeqCst) + 1;
        self.slot_of(key).fetch_max(number, Ordering::SeqCst);
    }

    /// Records a latest-version read of all keys, so that every later write on this store is ordered after this moment.
    pub(crate) fn record_read_of_all_keys(&self) {
        let number = self.read_count.fetch_add(1, Ordering::SeqCst) + 1;
        for slot in &self.last_read_sequence_by_key_hash {
            slot.fetch_max(number, Ordering::SeqCst);
        }
    }

    /// Uses `fresh`, a unique timestamp from PD, as the id of this store process. Only the first call has an effect.
    pub(crate) fn init_process_id(&self, fresh: Timestamp) {
        let _ = self.process_id.compare_exchange(0, fresh.0, Ordering::SeqCst, Ordering::SeqCst);
    }

    /// Returns the id of this store process and its count of reads so far. Responses carry them, and clients send them
    /// back with their commits. Returns `None` until the id is set.
    pub(crate) fn process_id_and_read_count(&self) -> Option<wire::NewestReads> {
        let process_id = self.process_id.load(Ordering::SeqCst);
        (process_id != 0).then(|| wire::NewestReads { life: process_id, count: self.read_count.load(Ordering::SeqCst) })
    }

    /// Returns whether one of `keys` may have had a latest-version read since this store reported the read count
    /// `newest_reads`. If `newest_reads` is `None` or dates from before a restart, every recorded read counts.
    pub(crate) fn was_any_read_since(&self, newest_reads: Option<wire::NewestReads>, keys: &[Bytes]) -> bool {
        let process_id = self.process_id.load(Ordering::SeqCst);
        let known_count = newest_reads.filter(|reads| reads.life == process_id).map_or(0, |reads| reads.count);
        keys.iter().any(|key| self.slot_of(key).load(Ordering::SeqCst) > known_count)
    }

    fn slot_of(&self, key: &[u8]) -> &AtomicU64 {
        &self.last_read_sequence_by_key_hash[latch::hash_key(key) as usize & (KEY_HASH_SLOTS - 1)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_is_later_than_what_was_told_before_it() {
        let reads = NewestReadTracker::default();
        let keys = [Bytes::from("a"), Bytes::from("b")];
        reads.record_read(b"a");
        assert_eq!(reads.process_id_and_read_count(), None, "this life has no name yet");
        assert!(reads.was_any_read_since(None, &keys));

        reads.init_process_id(Timestamp(7));
        reads.init_process_id(Timestamp(9));
        let newest_reads = reads.process_id_and_read_count();
        assert_eq!(newest_reads, Some(wire::NewestReads { life: 7, count: 1 }));
        assert!(!reads.was_any_read_since(newest_reads, &keys));

        reads.record_read(b"b");
        assert!(reads.was_any_read_since(newest_reads, &keys) && !reads.was_any_read_since(newest_reads, &keys[..1]));
        assert!(!reads.was_any_read_since(reads.process_id_and_read_count(), &keys));
    }

    #[test]
    fn what_another_life_told_counts_for_nothing() {
        let reads = NewestReadTracker::default();
        reads.init_process_id(Timestamp(7));
        reads.record_read(b"a");
        let before = Some(wire::NewestReads { life: 6, count: 1000 });
        assert!(reads.was_any_read_since(before, &[Bytes::from("a")]));
        assert!(!reads.was_any_read_since(before, &[Bytes::from("b")]));
    }
}
