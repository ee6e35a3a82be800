//! The keys that a store has recently prewritten as a leader, by their position in the Raft log. Pure logic, without I/O.
//!
//! Commits and rollbacks of locks are not listed. A reader that has missed one has either missed its prewrite too, or
//! has met the lock.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use proto::{KeyRange, LogIndex, RegionId, Term};

/// The memory of the list in bytes, about: the keys of the last few thousand short transactions.
const MAX_RECENT_WRITES_BYTES: usize = 512 << 10;
/// A write whose keys take more memory than this is not listed.
const MAX_KEY_BYTES_PER_WRITE: usize = MAX_RECENT_WRITES_BYTES / 16;

/// The sorted keys of one write. They are copies, so that they do not keep their request in memory.
pub(in crate::service) struct WriteKeys(Vec<Bytes>);

fn memory_bytes(keys: &[Bytes]) -> usize {
    size_of::<RecentWrite>() + keys.iter().map(|key| size_of::<Bytes>() + key.len()).sum::<usize>()
}

impl WriteKeys {
    /// Copies sorted keys. Returns `None` if they are too many.
    pub(in crate::service) fn new(keys: &[Bytes]) -> Option<Self> {
        if memory_bytes(keys) > MAX_KEY_BYTES_PER_WRITE {
            return None;
        }
        let mut copy = Bytes::from(keys.concat());
        Some(WriteKeys(keys.iter().map(|key| copy.split_to(key.len())).collect()))
    }

    fn overlaps(&self, span: &KeyRange) -> bool {
        self.0.get(self.0.partition_point(|key| *key < span.start)).is_some_and(|key| span.contains(key))
    }
}

struct RecentWrite {
    region: RegionId,
    /// An index at or after that of the write's log entry.
    log_index_upper_bound: LogIndex,
    keys: WriteKeys,
}

/// The part of a region's log whose writes are all listed: the entries of `term` after `start_index`. None lies after
/// `end_index`.
struct TrackedLogRange {
    term: Term,
    start_index: LogIndex,
    end_index: LogIndex,
}

/// A store's recent writes, oldest first.
#[derive(Default)]
pub(in crate::service) struct RecentWrites {
    writes: VecDeque<RecentWrite>,
    bytes: usize,
    log_range_by_region: BTreeMap<RegionId, TrackedLogRange>,
}

impl RecentWrites {
    /// Lists a write that was proposed in `term`. `index` is the region's applied index after the write's end.
    pub(super) fn record(&mut self, region: RegionId, term: Term, index: LogIndex, keys: WriteKeys) {
        let start = self
            .log_range_by_region
            .get(&region)
            .filter(|coverage| coverage.term == term)
            .map_or(index, |coverage| coverage.start_index);
        self.log_range_by_region.insert(region, TrackedLogRange { term, start_index: start, end_index: index });
        self.bytes += memory_bytes(&keys.0);
        self.writes.push_back(RecentWrite { region, log_index_upper_bound: index, keys });

        // Evict the oldest writes. A region's coverage then starts after them.
        while self.bytes > MAX_RECENT_WRITES_BYTES
            && let Some(RecentWrite { region, log_index_upper_bound: index, keys }) = self.writes.pop_front()
        {
            self.bytes -= memory_bytes(&keys.0);
            match self.log_range_by_region.get_mut(&region) {
                Some(coverage) if index < coverage.end_index => coverage.start_index = coverage.start_index.max(index),
                _ => self.record_write_of_unknown_keys(region),
            }
        }
    }

    /// Records that any key of the region may have been written up to now.
    pub(super) fn record_write_of_unknown_keys(&mut self, region: RegionId) {
        self.log_range_by_region.remove(&region);
    }

    /// Returns whether it is certain that no write after `index` has a key in `spans`. This store leads in `term`.
    pub(super) fn are_spans_unchanged(
        &self,
        region: RegionId,
        term: Term,
        index: LogIndex,
        spans: &[KeyRange],
    ) -> bool {
        let Some(coverage) = self
            .log_range_by_region
            .get(&region)
            .filter(|coverage| coverage.term == term && coverage.start_index <= index)
        else {
            return false;
        };

        let writes = self.writes.iter().rev().filter(|write| write.region == region);
        let mut later_writes = writes.take_while(|write| write.log_index_upper_bound > index);
        coverage.end_index <= index || !later_writes.any(|write| spans.iter().any(|span| write.keys.overlaps(span)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(writes: &mut RecentWrites, region: u64, term: u64, index: u64, key: &'static str) {
        writes.record(RegionId(region), Term(term), LogIndex(index), WriteKeys::new(&[key.into()]).unwrap());
    }

    fn is_unchanged(writes: &RecentWrites, term: u64, index: u64) -> bool {
        writes.are_spans_unchanged(RegionId(2), Term(term), LogIndex(index), &[KeyRange::new("b", "d")])
    }

    #[test]
    fn only_later_writes_within_the_spans_count() {
        let mut writes = RecentWrites::default();
        for (region, index, key) in [(2, 10, "a"), (2, 11, "b"), (3, 50, "c"), (2, 12, "a"), (2, 13, "d")] {
            record(&mut writes, region, 1, index, key);
        }
        assert_eq!([10, 11, 13].map(|index| is_unchanged(&writes, 1, index)), [false, true, true]);
    }

    #[test]
    fn gaps_in_the_list_count_as_changes() {
        let mut writes = RecentWrites::default();
        record(&mut writes, 2, 1, 10, "a");
        assert!(is_unchanged(&writes, 1, 10) && !is_unchanged(&writes, 1, 9) && !is_unchanged(&writes, 3, 10));

        record(&mut writes, 2, 3, 20, "a");
        assert!(!is_unchanged(&writes, 3, 10), "another store has led in between");

        writes.record_write_of_unknown_keys(RegionId(2));
        record(&mut writes, 2, 3, 30, "a");
        assert!(!is_unchanged(&writes, 3, 20));

        for index in 31..100_000 {
            record(&mut writes, 2, 3, index, "a");
        }
        assert!(!is_unchanged(&writes, 3, 30) && is_unchanged(&writes, 3, 99_000));
        for index in 0..100_000 {
            record(&mut writes, 3, 1, index, "a");
        }
        assert!(writes.bytes <= MAX_RECENT_WRITES_BYTES && writes.log_range_by_region.len() == 1);
    }
}
