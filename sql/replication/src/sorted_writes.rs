//! Sorts the writes of many transactions into commit order, in bounded memory.
//!
//! ```text
//!   count   commit_ts ‖ start_ts                    →  number of writes u64
//!   write   commit_ts ‖ start_ts ‖ sequence ‖ key   →  old value ‖ new value      value: (length + 1) u32 ‖ bytes
//! ```
//!
//! A Begin message carries the position of its commit, which depends on the number of writes. Count records sort before
//! the writes of their transaction, so that number is known without a second pass.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use catalog::{
    error::{SqlError, SqlResult},
    store::decoding_notes::RowWrite,
};
use proto::Timestamp;
use table::spill::{Sorter, SpillSpace};

/// The most transactions whose writes are counted in memory. More are counted in several records each.
const MAX_COUNTS: usize = 1 << 14;
/// The size of the buffers that the keys and values of sorted writes share, in bytes.
const BUFFER_BYTES: usize = 64 << 10;

/// Identifies a committed transaction. Transactions are sent in the order of these values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CommitId {
    pub commit_ts: Timestamp,
    pub start_ts: Timestamp,
}

impl CommitId {
    /// Returns the id of the transaction that committed `change`.
    pub fn of(change: &kv::Change) -> Self {
        CommitId { commit_ts: change.commit_ts, start_ts: change.start_ts }
    }

    fn encode(self) -> [u8; 16] {
        (u128::from(self.commit_ts.0) << 64 | u128::from(self.start_ts.0)).to_be_bytes()
    }

    fn decode(bytes: [u8; 16]) -> Self {
        let both = u128::from_be_bytes(bytes);
        CommitId { commit_ts: Timestamp((both >> 64) as u64), start_ts: Timestamp(both as u64) }
    }
}

/// A write with its transaction.
pub(crate) struct SortedWrite {
    pub commit: CommitId,
    /// The number of the transaction's writes that are still to be read, including this one.
    pub remaining: u64,
    pub write: RowWrite,
}

/// Takes writes in any order, and returns them by transaction and sequence number.
pub(crate) struct WriteSorter {
    sorter: Sorter,
    /// For each transaction, the number of its writes that no count record covers yet.
    counts: BTreeMap<CommitId, u64>,
    sort_key: Vec<u8>,
    buffer: BytesMut,
    remaining: u64,
}

impl WriteSorter {
    /// Creates an empty sorter. Writes that do not fit in memory go to temporary files of `space`.
    pub fn new(space: &SpillSpace) -> Self {
        let (counts, sort_key, buffer) = Default::default();
        WriteSorter { sorter: Sorter::new(space, None), counts, sort_key, buffer, remaining: 0 }
    }

    /// Adds writes of one transaction. Fails with 53100 if the disk is full.
    pub fn push(&mut self, commit: CommitId, writes: &[RowWrite]) -> SqlResult<()> {
        if writes.is_empty() {
            return Ok(());
        }

        for write in writes {
            self.sort_key.clear();
            self.sort_key.extend_from_slice(&commit.encode());
            self.sort_key.extend_from_slice(&write.sequence.to_be_bytes());
            self.sort_key.extend_from_slice(&write.key);
            self.sorter.push(&self.sort_key, |out| {
                for value in [&write.old, &write.new] {
                    out.extend_from_slice(&value.as_ref().map_or(0, |value| value.len() as u32 + 1).to_le_bytes());
                    out.extend_from_slice(value.as_deref().unwrap_or_default());
                }
            })?;
        }

        *self.counts.entry(commit).or_default() += writes.len() as u64;
        if self.counts.len() < MAX_COUNTS { Ok(()) } else { self.push_counts() }
    }

    fn push_counts(&mut self) -> SqlResult<()> {
        for (commit, count) in std::mem::take(&mut self.counts) {
            self.sorter.push(&commit.encode(), |out| out.extend_from_slice(&count.to_le_bytes()))?;
        }
        Ok(())
    }

    /// Returns the next write; `None` after the last. Nothing may be pushed after the first call.
    pub fn read(&mut self) -> SqlResult<Option<SortedWrite>> {
        let damaged = || SqlError::internal("a temporary file of logical decoding is damaged");
        if !self.counts.is_empty() {
            self.push_counts()?;
        }

        while let Some((sort_key, mut payload)) = self.sorter.read()? {
            let (commit, rest) = sort_key.split_first_chunk::<16>().ok_or_else(damaged)?;
            let Some((sequence, key)) = rest.split_first_chunk::<8>() else {
                self.remaining += u64::from_le_bytes(payload.try_into().map_err(|_| damaged())?);
                continue;
            };

            let old = split_value(&mut payload).ok_or_else(damaged)?;
            let new = split_value(&mut payload).ok_or_else(damaged)?;
            let mut shared = |bytes: &[u8]| shared_copy(&mut self.buffer, bytes);
            let key = shared(key);
            let old = old.map(&mut shared);
            let new = new.map(&mut shared);
            let write = RowWrite { sequence: u64::from_be_bytes(*sequence), key, old, new };

            let remaining = self.remaining;
            self.remaining = remaining.checked_sub(1).ok_or_else(damaged)?;
            return Ok(Some(SortedWrite { commit: CommitId::decode(*commit), remaining, write }));
        }
        Ok(None)
    }
}

/// Removes an optional value from the front of `payload`. Returns `None` if the payload is too short.
fn split_value<'a>(payload: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    let length = u32::from_le_bytes(payload.split_off(..size_of::<u32>())?.try_into().ok()?) as usize;
    match length.checked_sub(1) {
        Some(length) => payload.split_off(..length).map(Some),
        None => Some(None),
    }
}

/// Copies `bytes` into the spare room of `buffer`, which is empty. That saves an allocation for each value. A long
/// value gets its own, so that `buffer` does not keep its memory.
pub(crate) fn shared_copy(buffer: &mut BytesMut, bytes: &[u8]) -> Bytes {
    if bytes.len() > BUFFER_BYTES {
        return Bytes::copy_from_slice(bytes);
    }
    if buffer.capacity() < bytes.len() {
        buffer.reserve(BUFFER_BYTES);
    }
    buffer.extend_from_slice(bytes);
    buffer.split().freeze()
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, option, prelude::*};

    use super::*;

    fn commit(commit_ts: u64, start_ts: u64) -> CommitId {
        CommitId { commit_ts: Timestamp(commit_ts), start_ts: Timestamp(start_ts) }
    }

    proptest! {
        #[test]
        fn writes_come_back_in_order_with_their_count(
            rows in vec((0..3u64, 0..3u64, option::of(vec(any::<u8>(), 0..9)), option::of(vec(any::<u8>(), 0..9))), 0..200),
            memory in prop_oneof![Just(512usize), Just(1 << 20)],
        ) {
            let (mut sorter, mut expected) = (WriteSorter::new(&SpillSpace::in_memory(memory)), Vec::new());
            for (at, (commit_ts, start_ts, old, new)) in rows.into_iter().enumerate() {
                let (old, new) = (old.map(Bytes::from), new.map(Bytes::from));
                let write = RowWrite { sequence: 1000 - at as u64, key: Bytes::from_static(b"k"), old, new };
                sorter.push(commit(commit_ts, start_ts), std::slice::from_ref(&write)).unwrap();
                expected.push((commit(commit_ts, start_ts), write));
            }
            expected.sort_by_key(|(commit, write)| (*commit, write.sequence));
            for (at, (commit, write)) in expected.iter().enumerate() {
                let remaining = expected[at..].iter().filter(|(other, _)| other == commit).count() as u64;
                let read = sorter.read().unwrap().unwrap();
                prop_assert_eq!((read.commit, read.remaining, &read.write), (*commit, remaining, write));
            }
            prop_assert!(sorter.read().unwrap().is_none());
        }
    }

    #[test]
    fn counts_of_one_transaction_add_up() {
        let mut sorter = WriteSorter::new(&SpillSpace::in_memory(1 << 24));
        for (sequence, commit_ts) in (0..).zip((0..=MAX_COUNTS as u64).chain([0])) {
            let write = RowWrite { sequence, key: Bytes::new(), old: None, new: None };
            sorter.push(commit(commit_ts, 0), &[write]).unwrap();
        }
        assert_eq!([(); 3].map(|()| sorter.read().unwrap().unwrap().remaining), [2, 1, 1]);
    }
}
