//! Bounds the write histories ([`kv::mvcc::history`]) of a transaction's rows, in constant memory. Pure logic, without
//! I/O.
//!
//! Bytes are counted by a hash of the row's key. A collision only makes a history end early.

/// The bytes that a transaction records before it counts them by key. Most transactions stay below this.
const UNCOUNTED_BYTES: usize = 64 << 10;
/// A history takes no further write once it has this many counted bytes. It stays with the row's newest version, and
/// makes reads of the row slower.
const ROW_BYTES: usize = 256 << 10;
/// The number of counters. All of them are full after about 4 GiB of rows.
const COUNTERS: usize = 1 << 14;
/// An upper bound for the stored size of a write without its value.
const ENTRY_BYTES: usize = 32;

/// The sizes of one transaction's write histories.
#[derive(Default)]
pub(super) struct HistoryBudget {
    total_bytes: usize,
    counters: Vec<usize>,
}

impl HistoryBudget {
    /// Returns whether the history of `key` has room for another write, and counts its value of `bytes` bytes. After
    /// one refusal, all later writes of that key are refused too.
    pub(super) fn try_charge(&mut self, key: &[u8], bytes: usize) -> bool {
        self.total_bytes += ENTRY_BYTES + bytes;
        if self.total_bytes <= UNCOUNTED_BYTES {
            return true;
        }
        self.counters.resize(COUNTERS, 0);
        let counter = &mut self.counters[crc32fast::hash(key) as usize % COUNTERS];
        std::mem::replace(counter, *counter + ENTRY_BYTES + bytes) < ROW_BYTES
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    proptest! {
        #[test]
        fn a_history_is_a_bounded_prefix_of_the_writes(writes in vec((0..3u8, 0..200_000usize), 0..40)) {
            let (mut budget, mut sizes, mut is_full) = (HistoryBudget::default(), [0; 3], [false; 3]);
            for (key, bytes) in writes {
                let at = usize::from(key);
                if budget.try_charge(&[key], bytes) {
                    prop_assert!(!is_full[at] && sizes[at] < UNCOUNTED_BYTES + ROW_BYTES);
                    sizes[at] += ENTRY_BYTES + bytes;
                } else {
                    prop_assert!(sizes[at] >= ROW_BYTES);
                    is_full[at] = true;
                }
            }
        }
    }
}
