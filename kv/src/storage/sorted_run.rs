//! Sorted runs: rows in key order, packed into one piece of memory. Pure logic, without I/O.
//!
//! A run has the format of `packed`, and its keys ascend strictly. Bulk loads send runs, and each file of a backup
//! holds one.

use std::cmp::Ordering;

use bytes::Bytes;

use super::packed::{self, HEADER_LEN, iter_packed_rows, pop_first_row};
use crate::Error;

/// Rows in key order, packed into one buffer. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SortedRun(Bytes);

/// Unsorted rows, collected to be sorted into a [`SortedRun`].
#[derive(Debug, Default)]
pub struct SortedRunBuilder(Vec<u8>);

impl SortedRun {
    /// Validates a run from the network or from a file.
    pub fn parse(packed: Bytes) -> Result<SortedRun, &'static str> {
        let mut rest = &packed[..];
        let mut previous_key = &[][..];
        while !rest.is_empty() {
            let (key, _) = pop_first_row(&mut rest).ok_or("a sorted run ends inside of a row")?;
            if key <= previous_key {
                return Err("the keys of a sorted run do not ascend");
            }
            previous_key = key;
        }
        Ok(SortedRun(packed))
    }

    /// Returns the run's encoded form: all rows in one buffer.
    pub fn bytes(&self) -> &Bytes {
        &self.0
    }

    /// Keys and values in key order.
    pub fn rows(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        iter_packed_rows(&self.0)
    }

    /// The first key; `None` for an empty run.
    pub fn first_key(&self) -> Option<&[u8]> {
        SortedRun::peek_first_key(&self.0)
    }

    /// Returns the first key of an encoded run, without validating the rest.
    pub fn peek_first_key(packed: &[u8]) -> Option<&[u8]> {
        iter_packed_rows(packed).next().map(|(key, _)| key)
    }

    /// The last key, found by a walk over all rows.
    pub fn last_key(&self) -> Option<&[u8]> {
        self.rows().last().map(|(key, _)| key)
    }

    /// Splits the run before the first row for which `belongs` returns false. `belongs` gets the row's key, and the
    /// run's size in bytes up to and including that row. The first part always has at least one row.
    pub fn split(&self, belongs: impl Fn(&[u8], usize) -> bool) -> (SortedRun, SortedRun) {
        let mut split_offset = 0;
        for (key, value) in self.rows() {
            let end = split_offset + HEADER_LEN + key.len() + value.len();
            if split_offset > 0 && !belongs(key, end) {
                break;
            }
            split_offset = end;
        }
        (SortedRun(self.0.slice(..split_offset)), SortedRun(self.0.slice(split_offset..)))
    }
}

impl SortedRunBuilder {
    /// Takes the rows with the smallest keys off a few `runs`, until it has `bytes` or all of them. The result is in
    /// key order. Fails with [`Error::AlreadyExists`] if one of its keys is in two runs.
    pub fn merge_from(runs: &mut [SortedRun], bytes: usize) -> Result<Self, Error> {
        let mut merged = SortedRunBuilder::default();
        merged.reserve_for(bytes.min(runs.iter().map(|run| run.0.len()).sum()));

        let mut rests = Vec::from_iter(runs.iter().map(|run| &run.0[..]));
        while merged.bytes() < bytes {
            // The smallest first key so far, with the index of its run and the size of its row.
            let mut smallest: Option<(&[u8], usize, usize)> = None;
            for (run_index, mut rest) in rests.iter().copied().enumerate() {
                let Some((key, value)) = pop_first_row(&mut rest) else { continue };
                match smallest.map_or(Ordering::Less, |(smallest_key, ..)| key.cmp(smallest_key)) {
                    Ordering::Less => smallest = Some((key, run_index, HEADER_LEN + key.len() + value.len())),
                    Ordering::Equal => return Err(Error::AlreadyExists { key: Bytes::copy_from_slice(key) }),
                    Ordering::Greater => {}
                }
            }

            let Some((_, run_index, len)) = smallest else { break };
            merged.0.extend_from_slice(&rests[run_index][..len]);
            rests[run_index] = &rests[run_index][len..];
        }

        // Remove the merged rows from the front of each run.
        let lengths = Vec::from_iter(rests.iter().map(|rest| rest.len()));
        for (run, len) in runs.iter_mut().zip(lengths) {
            run.0 = run.0.slice(run.0.len() - len..);
        }
        Ok(merged)
    }

    /// Adds a row. The key is not empty; key and value have less than 4 GiB each.
    #[inline]
    pub fn push(&mut self, key: &[u8], value: &[u8]) {
        packed::append_row(&mut self.0, key, value);
    }

    /// Makes room for about `bytes` in all, so that the buffer is not copied as it grows.
    #[inline]
    pub fn reserve_for(&mut self, bytes: usize) {
        if self.0.capacity() < bytes {
            self.0.reserve_exact(bytes + bytes / 8 - self.0.len());
        }
    }

    /// Returns whether no row was added.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Bytes of the packed rows.
    pub fn bytes(&self) -> usize {
        self.0.len()
    }

    /// Sorts the rows by key. Fails with [`Error::AlreadyExists`] if a key occurs twice.
    pub fn sort(self) -> Result<SortedRun, Error> {
        if iter_packed_rows(&self.0).is_sorted_by(|a, b| a.0 < b.0) {
            return Ok(SortedRun(self.0.into()));
        }

        let row_at = |start: usize| pop_first_row(&mut &self.0[start..]).expect("a row starts here");
        // The prefix that all keys share decides no comparison.
        let (first_key, _) = row_at(0);
        let mut row_count = 0;
        let mut prefix_len = first_key.len();
        for (key, _) in iter_packed_rows(&self.0) {
            row_count += 1;
            prefix_len = common_prefix_len(&first_key[..prefix_len], key);
        }

        // Sort the rows' offsets by their abbreviated keys. Only a tie needs the whole keys.
        let mut order = Vec::with_capacity(row_count);
        let mut start = 0;
        for (key, value) in iter_packed_rows(&self.0) {
            // As bytes, the number needs no padding.
            order.push((abbreviated_key(&key[prefix_len..]).to_ne_bytes(), start));
            start += HEADER_LEN + key.len() + value.len();
        }
        order.sort_unstable_by(|a, b| {
            u128::from_ne_bytes(a.0).cmp(&u128::from_ne_bytes(b.0)).then_with(|| row_at(a.1).0.cmp(row_at(b.1).0))
        });

        // Copy the rows in order. Equal keys are now adjacent.
        let mut sorted = SortedRunBuilder(Vec::with_capacity(self.0.len()));
        let mut previous_key = None;
        for (key, value) in order.into_iter().map(|(_, start)| row_at(start)) {
            if previous_key == Some(key) {
                return Err(Error::AlreadyExists { key: Bytes::copy_from_slice(key) });
            }
            sorted.push(key, value);
            previous_key = Some(key);
        }
        Ok(SortedRun(sorted.0.into()))
    }
}

/// Length of the common prefix.
pub(crate) fn common_prefix_len(a: &[u8], b: &[u8]) -> usize {
    a.iter().zip(b).take_while(|(a, b)| a == b).count()
}

/// An abbreviated key: the first 16 bytes decide most comparisons without a cache miss.
fn abbreviated_key(key: &[u8]) -> u128 {
    let mut head = [0; 16];
    let len = key.len().min(head.len());
    head[..len].copy_from_slice(&key[..len]);
    u128::from_be_bytes(head)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::{collection::vec, prelude::*};

    use super::*;

    proptest! {
        #[test]
        fn merging_in_parts_agrees_with_sorting(
            inputs in vec(proptest::collection::btree_set(any::<u8>(), 0..10), 0..4),
            bytes in 1usize..60,
        ) {
            let run_of = |keys: Vec<&u8>| {
                let mut rows = SortedRunBuilder::default();
                keys.into_iter().for_each(|key| rows.push(&[*key], &[!*key]));
                rows.sort().ok()
            };
            let mut runs = Vec::from_iter(inputs.iter().filter_map(|keys| run_of(keys.iter().collect())));
            let parts: Option<Vec<_>> =
                (0..30).map(|_| SortedRunBuilder::merge_from(&mut runs, bytes).ok().map(|part| part.0)).collect();
            let merged = parts.map(|parts| SortedRun(parts.concat().into()));
            prop_assert_eq!(merged, run_of(inputs.iter().flatten().collect()));
        }

        #[test]
        fn sorting_agrees_with_a_map(inputs in vec((vec(0u8..2, 1..24), vec(any::<u8>(), 0..4)), 0..40)) {
            let mut rows = SortedRunBuilder::default();
            inputs.iter().for_each(|(key, value)| rows.push(key, value));
            let map = BTreeMap::from_iter(inputs.iter().map(|(key, value)| (&key[..], &value[..])));
            match rows.sort() {
                Ok(run) => {
                    prop_assert_eq!(map.len(), inputs.len());
                    prop_assert_eq!(Vec::from_iter(run.rows()), Vec::from_iter(map));
                    prop_assert_eq!(SortedRun::parse(run.bytes().clone()), Ok(run));
                }
                Err(_) => prop_assert!(map.len() < inputs.len()),
            }
        }
    }

    #[test]
    fn torn_and_unsorted_runs_are_refused() {
        let mut rows = SortedRunBuilder::default();
        rows.push(b"b", b"1");
        assert!(SortedRun::parse(Bytes::copy_from_slice(&rows.0[..rows.bytes() - 1])).is_err());
        rows.push(b"a", b"1");
        assert!(SortedRun::parse(rows.0.into()).is_err());
    }
}
