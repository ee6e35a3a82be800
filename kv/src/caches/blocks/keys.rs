//! The sorted keys of a column block, without the prefix that all keys of its range share.

use std::{cmp::Ordering, ops::Range};

/// Sorted keys, stored without their common prefix. Integer keys take two or three bytes each.
pub(super) struct PrefixCompressedKeys {
    prefix_len: usize,
    suffixes: Vec<u8>,
    count: usize,
    /// Where each suffix ends. Empty while all suffixes have the same length.
    suffix_ends: Vec<u32>,
}

impl PrefixCompressedKeys {
    /// Creates an empty list for keys whose first `prefix_len` bytes are the same.
    pub(super) fn new(prefix_len: usize) -> PrefixCompressedKeys {
        PrefixCompressedKeys { prefix_len, suffixes: Vec::new(), count: 0, suffix_ends: Vec::new() }
    }

    pub(super) fn prefix_len(&self) -> usize {
        self.prefix_len
    }

    pub(super) fn len(&self) -> usize {
        self.count
    }

    /// Returns the memory used by the keys, in bytes.
    pub(super) fn memory_bytes(&self) -> usize {
        self.suffixes.len() + size_of_val(&self.suffix_ends[..])
    }

    pub(super) fn push(&mut self, key: &[u8]) {
        self.push_suffix(&key[self.prefix_len..]);
    }

    /// Appends a key, given without the common prefix.
    pub(super) fn push_suffix(&mut self, suffix: &[u8]) {
        // The first suffix of another length makes the offsets necessary.
        if self.suffix_ends.is_empty() && self.suffixes.len() != self.count * suffix.len() {
            let width = self.suffixes.len() / self.count;
            self.suffix_ends.extend((1..=self.count).map(|count| (count * width) as u32));
        }

        self.suffixes.extend_from_slice(suffix);
        self.count += 1;
        if !self.suffix_ends.is_empty() {
            self.suffix_ends.push(self.suffixes.len() as u32);
        }
    }

    pub(super) fn suffix(&self, row: usize) -> &[u8] {
        if self.suffix_ends.is_empty() {
            let width = self.suffixes.len() / self.count;
            return &self.suffixes[row * width..][..width];
        }
        let start = row.checked_sub(1).map_or(0, |previous| self.suffix_ends[previous] as usize);
        &self.suffixes[start..self.suffix_ends[row] as usize]
    }

    /// Shrinks the list's memory: strips the first `prefix_len` bytes, which all keys must have in common, and frees
    /// spare capacity.
    pub(super) fn strip_common_prefix(mut self, prefix_len: usize) -> PrefixCompressedKeys {
        if prefix_len > self.prefix_len {
            let mut shorter = PrefixCompressedKeys::new(prefix_len);
            for row in 0..self.count {
                shorter.push_suffix(&self.suffix(row)[prefix_len - self.prefix_len..]);
            }
            self = shorter;
        }
        self.suffixes.shrink_to_fit();
        self.suffix_ends.shrink_to_fit();
        self
    }

    /// Returns the row of `key` as a range of length one, or an empty range at its insertion point if it is absent.
    pub(super) fn find(&self, key: &[u8]) -> Range<usize> {
        self.find_from_row(0, key)
    }

    /// Like [`Self::find`], for a key that sorts after all rows below `first_row`. It is fastest for that row itself.
    pub(super) fn find_from_row(&self, first_row: usize, key: &[u8]) -> Range<usize> {
        let mut low = first_row;
        let mut high = self.count;
        while low < high {
            let middle = if low == first_row { low } else { low.midpoint(high) };
            match self.suffix(middle).cmp(&key[self.prefix_len..]) {
                Ordering::Less => low = middle + 1,
                Ordering::Equal => return middle..middle + 1,
                Ordering::Greater => high = middle,
            }
        }
        low..low
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_found_with_one_length_and_with_several() {
        for (all, bytes) in [(&["taa", "tab", "tad"][..], 3), (&["ta", "tab", "tadd"], 15)] {
            let mut keys = PrefixCompressedKeys::new(1);
            for key in all {
                keys.push(key.as_bytes());
            }
            let keys = keys.strip_common_prefix(2);
            assert_eq!(Vec::from_iter(all.iter().map(|key| keys.find(key.as_bytes()))), [0..1, 1..2, 2..3]);
            assert_eq!((keys.find(b"tac"), keys.find(b"taz"), keys.memory_bytes()), (2..2, 3..3, bytes));
        }
    }
}
