//! Reads without a timestamp: of the newest version of a key.
//!
//! Such a read comes after everything that ended before it began, and nobody asks PD what that is. So who writes the key afterwards must
//! not get a timestamp below that, though its transaction may have taken its own long ago:
//!
//! ```text
//!   T      reads x, asks PD for C ─────────────────────────────────────────────────────► writes y at C?
//!   W                              writes x above C, ends
//!   read                                                   y as it is now: without T
//! ```
//!
//! T before W, W before the read, the read before T: a circle. Plain writers close one as well, with a snapshot between C and W.
//! So each such read leaves its number at its key. A write brings the number that its gateway had heard of before it asked for
//! C. Where a later read has been, the leader does not go by C: it takes a timestamp from PD itself, or leaves locks that decide nothing.
//!
//! What a transaction has read under a row lock is such a read as well, when it gives the lock up.
//!
//! Numbers begin anew when a store restarts. They are told with a name for that life of the store, and count for nothing in another.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use proto::{Timestamp, wire};

use crate::latch;

/// Keys are hashed onto so many places, a power of two: many more than such reads within one commit, so that few are taken for another.
const PLACES: usize = 1 << 14;

/// Such reads of one store.
pub(crate) struct NewestReads {
    /// Names this life of the store: the first timestamp that it had from PD for its commits. Zero: none yet.
    life: AtomicU64,
    count: AtomicU64,
    /// For each place the number of the last read.
    last: Box<[AtomicU64]>,
}

impl Default for NewestReads {
    fn default() -> Self {
        let last = (0..PLACES).map(|_| AtomicU64::new(0)).collect();
        NewestReads { life: AtomicU64::new(0), count: AtomicU64::new(0), last }
    }
}

impl NewestReads {
    /// `key` is about to be read so.
    pub(crate) fn note(&self, key: &[u8]) {
        let number = self.count.fetch_add(1, Ordering::SeqCst) + 1;
        self.place(key).fetch_max(number, Ordering::SeqCst);
    }

    /// The same for any key.
    pub(crate) fn note_all(&self) {
        let number = self.count.fetch_add(1, Ordering::SeqCst) + 1;
        self.last.iter().for_each(|place| _ = place.fetch_max(number, Ordering::SeqCst));
    }

    /// A timestamp of PD's that was asked for in this life. The first one counts.
    pub(crate) fn name_life(&self, fresh: Timestamp) {
        let _ = self.life.compare_exchange(0, fresh.0, Ordering::SeqCst, Ordering::SeqCst);
    }

    /// How many there were, for gateways to remember.
    pub(crate) fn told(&self) -> Option<wire::NewestReads> {
        let life = self.life.load(Ordering::SeqCst);
        (life != 0).then(|| wire::NewestReads { life, count: self.count.load(Ordering::SeqCst) })
    }

    /// Whether one of `keys` may have been read so after `known` was told; without it: ever.
    pub(crate) fn any_since(&self, known: Option<wire::NewestReads>, keys: &[Bytes]) -> bool {
        let life = self.life.load(Ordering::SeqCst);
        let known = known.filter(|known| known.life == life).map_or(0, |known| known.count);
        keys.iter().any(|key| self.place(key).load(Ordering::SeqCst) > known)
    }

    fn place(&self, key: &[u8]) -> &AtomicU64 {
        &self.last[latch::hash(key) as usize & (PLACES - 1)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_is_later_than_what_was_told_before_it() {
        let reads = NewestReads::default();
        let keys = [Bytes::from("a"), Bytes::from("b")];
        reads.note(b"a");
        assert_eq!(reads.told(), None, "this life has no name yet");
        assert!(reads.any_since(None, &keys));
        reads.name_life(Timestamp(7));
        reads.name_life(Timestamp(9));
        let known = reads.told();
        assert_eq!(known, Some(wire::NewestReads { life: 7, count: 1 }));
        assert!(!reads.any_since(known, &keys));
        reads.note(b"b");
        assert!(reads.any_since(known, &keys) && !reads.any_since(known, &keys[..1]));
        assert!(!reads.any_since(reads.told(), &keys));
    }

    #[test]
    fn what_another_life_told_counts_for_nothing() {
        let reads = NewestReads::default();
        reads.name_life(Timestamp(7));
        reads.note(b"a");
        let before = Some(wire::NewestReads { life: 6, count: 1000 });
        assert!(reads.any_since(before, &[Bytes::from("a")]));
        assert!(!reads.any_since(before, &[Bytes::from("b")]));
    }
}
