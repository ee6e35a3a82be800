//! A stable external merge sort of byte records by byte keys (Knuth, TAOCP volume 3, 5.4).
//!
//! Records collect in one buffer. When the memory pool refuses to grow it, the buffer is sorted and written to disk as
//! a run. Runs are merged as they are read. A top-N sort drops records early that cannot be among the first N.

use std::{
    cmp::{Ordering, Reverse},
    collections::BinaryHeap,
};

use catalog::error::{SqlError, SqlResult};

use super::{RecordCursor, RecordStore, Reservation, SpillSpace, quicksort};
use memory::OperatorMemory;

/// The number of runs merged at once. Each needs an open file and a buffer.
const MERGE_ORDER: usize = 32;
/// A top-N sort collects at least this many records beyond N before it discards any.
const BOUND_SLACK: usize = 64;

/// The largest input that [`Sorter::order_ties_as_postgres`] sorts with PostgreSQL's slower quicksort.
const QUICKSORT_RECORDS: usize = 256;

/// A record in the buffer.
#[derive(Clone, Copy)]
struct Entry {
    /// The first bytes of the key, which decide most comparisons.
    prefix: u128,
    start: usize,
    end: usize,
}

/// An external merge sort. Add records with [`Sorter::push`], then read them in key order with [`Sorter::read`].
pub struct Sorter {
    space: SpillSpace,
    reservation: Reservation,
    /// The records in memory, one after another. Each is a key length, a key and a payload; see [`pack`].
    buffer: Vec<u8>,
    entries: Vec<Entry>,
    bound: Option<usize>,
    /// For a top-N sort: records with this key or a greater one are discarded, as they cannot be among the first
    /// `bound`.
    cutoff: Option<Vec<u8>>,
    /// The sorted runs on disk, oldest first, each with the number of merges that it has been through.
    runs: Vec<(u32, RecordStore)>,
    /// The index of the next entry to return; `None` until reading has begun.
    position: Option<usize>,
    merge: Option<RunMerger>,
}

impl Sorter {
    /// Creates a sorter. With a `bound`, only the first `bound` records of the output are valid.
    pub fn new(space: &SpillSpace, bound: Option<usize>) -> Self {
        Sorter {
            space: space.clone(),
            reservation: space.reservation(),
            buffer: Vec::new(),
            entries: Vec::new(),
            bound,
            cutoff: None,
            runs: Vec::new(),
            position: None,
            merge: None,
        }
    }

    /// Adds a record with the sort key `key`. The callback `payload` appends the rest of the record; it is not called
    /// if a top-N sort discards the record. Fails with 53100 on a full disk.
    pub fn push(&mut self, key: &[u8], payload: impl FnOnce(&mut Vec<u8>)) -> SqlResult<()> {
        if self.cutoff.as_deref().is_some_and(|cutoff| key >= cutoff) {
            return Ok(());
        }

        let mut prefix = [0; 16];
        let length = key.len().min(prefix.len());
        prefix[..length].copy_from_slice(&key[..length]);

        let start = self.buffer.len();
        pack(key, &mut self.buffer);
        payload(&mut self.buffer);
        self.entries.push(Entry { prefix: u128::from_be_bytes(prefix), start, end: self.buffer.len() });

        if let Some(bound) = self.bound.filter(|bound| self.entries.len() / 2 >= BOUND_SLACK.max(*bound)) {
            self.keep_first(bound);
        }
        if !self.reservation.try_resize(self.buffer.capacity() + self.entries.capacity() * size_of::<Entry>()) {
            self.write_run()?;
        }
        Ok(())
    }

    /// Sorts the records with PostgreSQL's unstable quicksort, so that equal keys come out in the same order as in
    /// PostgreSQL. Call it after the last `push`. It does nothing for a large, spilled or top-N sort.
    ///
    /// SQL leaves the order of equal keys open, but applications' test suites often depend on it.
    pub fn order_ties_as_postgres(&mut self) {
        if self.bound.is_none() && self.runs.is_empty() && self.entries.len() <= QUICKSORT_RECORDS {
            quicksort::sort(&mut self.entries, &|left, right| compare_keys(&self.buffer, left, right));
            self.position = Some(0);
        }
    }

    /// Returns whether any records were written to disk.
    pub fn has_spilled(&self) -> bool {
        !self.runs.is_empty() || self.merge.is_some()
    }

    /// Returns whether a top-N sort has discarded records.
    pub fn has_discarded(&self) -> bool {
        self.cutoff.is_some()
    }

    /// Returns the bytes that the records take in memory, or on disk if any have spilled. Call it before `read`.
    pub fn space_used(&self) -> u64 {
        if self.runs.is_empty() {
            return (self.buffer.capacity() + self.entries.capacity() * size_of::<Entry>()) as u64;
        }
        // The buffer becomes the last run.
        self.runs.iter().map(|(_, run)| run.spilled_bytes()).sum::<u64>() + self.buffer.len() as u64
    }

    /// Returns the key and payload of the next record in key order. No records may be pushed after the first call.
    pub fn read(&mut self) -> SqlResult<Option<(&[u8], &[u8])>> {
        if self.position.is_none() && self.runs.is_empty() {
            self.sort();
        } else if self.position.is_none() {
            self.write_run()?;
            self.merge = Some(RunMerger::new(self.runs.drain(..))?);
        }

        let position = self.position.get_or_insert(0);
        if let Some(merge) = &mut self.merge {
            return merge.next();
        }
        *position += 1;
        self.entries.get(*position - 1).map(|entry| unpack(&self.buffer[entry.start..entry.end])).transpose()
    }

    fn sort(&mut self) {
        self.entries
            .sort_unstable_by(|left, right| compare_keys(&self.buffer, left, right).then(left.start.cmp(&right.start)));
    }

    fn keep_first(&mut self, count: usize) {
        self.sort();
        self.entries.truncate(count);

        let old = std::mem::take(&mut self.buffer);
        for entry in &mut self.entries {
            let start = self.buffer.len();
            self.buffer.extend_from_slice(&old[entry.start..entry.end]);
            entry.start = start;
            entry.end = self.buffer.len();
        }

        self.cutoff = self.entries.last().and_then(|last| Some(unpack(&self.buffer[last.start..]).ok()?.0.to_vec()));
    }

    /// Sorts the records in memory, and moves them to a temporary file.
    pub(crate) fn write_run(&mut self) -> SqlResult<()> {
        self.sort();
        let mut run = RecordStore::on_disk(&self.space);
        let buffer = std::mem::take(&mut self.buffer);
        for entry in std::mem::take(&mut self.entries) {
            run.push(&buffer[entry.start..entry.end])?;
        }
        drop(buffer);
        self.reservation.try_resize(0);
        self.runs.push((0, run));

        // Merge only runs that have been through equally many merges, so that a record is rewritten a logarithmic
        // number of times.
        while let Some(first) = self.runs.len().checked_sub(MERGE_ORDER)
            && self.runs[first].0 == self.runs[self.runs.len() - 1].0
        {
            let level = self.runs[first].0 + 1;
            let mut run = RecordStore::on_disk(&self.space);
            let mut record = Vec::new();
            let mut merge = RunMerger::new(self.runs.drain(first..))?;
            while let Some((key, payload)) = merge.next()? {
                record.clear();
                pack(key, &mut record);
                record.extend_from_slice(payload);
                run.push(&record)?;
            }
            self.runs.push((level, run));
        }
        Ok(())
    }
}

#[inline]
fn compare_keys(buffer: &[u8], left: &Entry, right: &Entry) -> Ordering {
    let key = |entry: &Entry| unpack(&buffer[entry.start..entry.end]).unwrap_or_default().0;
    left.prefix.cmp(&right.prefix).then_with(|| key(left).cmp(key(right)))
}

/// Appends the head of a record: the key's length, then the key. The caller appends the payload.
#[inline]
pub fn pack(key: &[u8], record: &mut Vec<u8>) {
    record.extend_from_slice(&(key.len() as u32).to_le_bytes());
    record.extend_from_slice(key);
}

/// The key and the payload of a record.
#[inline]
pub fn unpack(record: &[u8]) -> SqlResult<(&[u8], &[u8])> {
    record
        .split_first_chunk()
        .and_then(|(length, rest)| rest.split_at_checked(u32::from_le_bytes(*length) as usize))
        .ok_or_else(|| SqlError::internal("a record of a temporary file is damaged"))
}

/// The first unread record of a sorted run, during a merge. Ties are broken by run number, which keeps the sort stable.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
struct RunHead {
    key: Vec<u8>,
    run: usize,
    payload: Vec<u8>,
}

struct RunMerger {
    runs: Vec<(RecordStore, RecordCursor)>,
    heads: BinaryHeap<Reverse<RunHead>>,
    current: Option<RunHead>,
    /// The memory of the buffers in `heads` and `current`.
    head_memory: OperatorMemory,
}

impl RunMerger {
    fn new(runs: impl Iterator<Item = (u32, RecordStore)>) -> SqlResult<Self> {
        let runs = runs.map(|(_, run)| (run, RecordCursor::default())).collect();
        let mut merge =
            RunMerger { runs, heads: BinaryHeap::new(), current: None, head_memory: OperatorMemory::default() };
        (0..merge.runs.len()).try_for_each(|run| merge.refill(RunHead { run, ..RunHead::default() }))?;
        Ok(merge)
    }

    fn refill(&mut self, mut head: RunHead) -> SqlResult<()> {
        let (run, position) = &mut self.runs[head.run];
        let mut bytes = self.head_memory.bytes() - head.key.capacity() - head.payload.capacity();
        if let Some(record) = run.read(position)? {
            let (key, payload) = unpack(record)?;
            key.clone_into(&mut head.key);
            payload.clone_into(&mut head.payload);
            bytes += head.key.capacity() + head.payload.capacity();
            self.heads.push(Reverse(head));
        }
        self.head_memory.set(bytes);
        Ok(())
    }

    fn next(&mut self) -> SqlResult<Option<(&[u8], &[u8])>> {
        if let Some(head) = self.current.take() {
            self.refill(head)?;
        }
        self.current = self.heads.pop().map(|head| head.0);
        Ok(self.current.as_ref().map(|head| (&head.key[..], &head.payload[..])))
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, option, prelude::*};

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]

        #[test]
        fn equals_a_stable_sort_with_any_memory(
            endings in vec(vec(0..3u8, 0..4), 0..1200),
            common in 0..20usize,
            bound in option::of(1..200usize),
            memory in prop_oneof![Just(0usize), Just(4096), Just(1 << 20)],
        ) {
            let record = |(at, ending): (usize, Vec<u8>)| ([vec![7; common], ending].concat(), at.to_be_bytes());
            let mut records: Vec<_> = endings.into_iter().enumerate().map(record).collect();
            let mut sorter = Sorter::new(&SpillSpace::in_memory(memory), bound);
            for (key, payload) in &records {
                sorter.push(key, |bytes| bytes.extend(payload)).unwrap();
            }
            records.sort();
            for (key, payload) in records.iter().take(bound.unwrap_or(usize::MAX)) {
                prop_assert_eq!(sorter.read().unwrap(), Some((&key[..], &payload[..])));
            }
            prop_assert!(bound.is_some() || sorter.read().unwrap().is_none());
        }
    }
}
