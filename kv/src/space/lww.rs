//! The values of eventually consistent namespaces. Each carries a timestamp, and the last writer wins. Pure logic,
//! without I/O.
//!
//! ```text
//! 1u8 ‖ wall ms u64 ‖ count u32 ‖ store u64 ‖ kind u8 (0: deleted, 1: value) ‖ value
//! ```
//!
//! A deletion is stored as a record, because an older write may arrive after it.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use proto::StoreId;

use super::keys::VERSION;

const HEADER_LEN: usize = 22;

/// When and where a write was accepted. Stamps are unique: a store numbers its writes within each millisecond.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stamp {
    /// When the write was accepted, in Unix milliseconds by that node's wall clock. It never decreases on one node.
    pub wall_ms: u64,
    /// A counter that orders one store's writes within the same millisecond.
    pub count: u32,
    /// The store that accepted the write.
    pub store: StoreId,
}

impl Stamp {
    /// Returns the stamp for the store's next write, which is always above `self`. It uses the current time `wall_ms`
    /// if that is later than `self`'s time. Otherwise it increments the counter.
    pub fn next(self, wall_ms: u64, store: StoreId) -> Stamp {
        if wall_ms > self.wall_ms {
            return Stamp { wall_ms, count: 0, store };
        }
        match self.count.checked_add(1) {
            Some(count) => Stamp { wall_ms: self.wall_ms, count, store },
            None => Stamp { wall_ms: self.wall_ms + 1, count: 0, store },
        }
    }
}

/// A write with its timestamp, which decides last-writer-wins conflicts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StampedWrite {
    /// When and where the write was accepted.
    pub stamp: Stamp,
    /// The new value, or `None` for a deletion.
    pub value: Option<Bytes>,
}

impl StampedWrite {
    /// Encodes the write for storage.
    pub fn encode(&self) -> Bytes {
        let value = self.value.as_deref().unwrap_or_default();
        let mut out = BytesMut::with_capacity(HEADER_LEN + value.len());
        out.put_u8(VERSION);
        out.put_u64(self.stamp.wall_ms);
        out.put_u32(self.stamp.count);
        out.put_u64(self.stamp.store.0);
        out.put_u8(u8::from(self.value.is_some()));
        out.put_slice(value);
        out.freeze()
    }

    /// Decodes a record from [`StampedWrite::encode`]. Returns `None` if it is malformed or has another format version.
    pub fn decode(mut record: Bytes) -> Option<StampedWrite> {
        if record.len() < HEADER_LEN || record.get_u8() != VERSION {
            return None;
        }
        let stamp = Stamp { wall_ms: record.get_u64(), count: record.get_u32(), store: StoreId(record.get_u64()) };
        match record.get_u8() {
            0 if record.is_empty() => Some(StampedWrite { stamp, value: None }),
            1 => Some(StampedWrite { stamp, value: Some(record) }),
            _ => None,
        }
    }

    /// Returns whether this write replaces the one that is stored for its key.
    pub fn beats(&self, stored_write: Option<&StampedWrite>) -> bool {
        stored_write.is_none_or(|stored_write| self.stamp > stored_write.stamp)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn stamped() -> impl Strategy<Value = StampedWrite> {
        (0..3u64, 0..3u32, 1..4u64, proptest::option::of(any::<Vec<u8>>())).prop_map(
            |(wall_ms, count, store, value)| StampedWrite {
                stamp: Stamp { wall_ms, count, store: StoreId(store) },
                value: value.map(Into::into),
            },
        )
    }

    proptest! {
        /// The same write wins, regardless of the order and repetition of the writes.
        #[test]
        fn the_latest_wins_in_any_order(mut writes in proptest::collection::vec(stamped(), 1..8), seed: u64) {
            writes.sort_by_key(|w| w.stamp);
            writes.dedup_by_key(|w| w.stamp);
            let winner = writes.last().cloned();
            let rotate = seed as usize % writes.len();
            writes.rotate_left(rotate);
            writes.extend(writes.clone());
            let mut stored_write: Option<StampedWrite> = None;
            for write in writes {
                if write.beats(stored_write.as_ref()) {
                    stored_write = Some(write);
                }
            }
            prop_assert_eq!(stored_write, winner);
        }

        #[test]
        fn records_survive_and_random_bytes_are_refused_or_read(write in stamped(), junk: Vec<u8>) {
            prop_assert_eq!(StampedWrite::decode(write.encode()), Some(write));
            let _ = StampedWrite::decode(junk.into());
        }

        #[test]
        fn a_stores_stamps_grow_whatever_its_clock_does(clock in proptest::collection::vec(0..5u64, 1..20)) {
            let mut last = Stamp { wall_ms: 2, count: u32::MAX - 2, store: StoreId(1) };
            for wall_ms in clock {
                let next = last.next(wall_ms, StoreId(1));
                prop_assert!(next > last);
                last = next;
            }
        }
    }
}
