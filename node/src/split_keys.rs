//! Chooses the keys at which a region is split. This module does no I/O.
//!
//! By size: `region_size::SizeHistogramBuilder` passes keys with their bytes to a [`SizeHistogram`], which divides them
//! into parts of similar size P. The boundary of a table or index (t5, t6, t7 below) is preferred if it is close:
//!
//! ```text
//!   bytes     0 ──────────── P ──────────── 2P ──────────── 3P
//!   borders          t5            t6  │              t7
//!   cuts                           t6 (within P/4)   the key at 2P …
//! ```
//!
//! A split by load cuts near the median of the sampled request keys. That key must divide the older samples evenly, and
//! the newer ones too. This rules out append workloads, where all future load lands after the current median. A key is
//! also rejected if many commits write on both sides of it, because they would then need two regions.

use bytes::Bytes;
use proto::{KeyRange, keyspace};

/// How far a split point may be moved to land on a table or index boundary. The value 4 allows a quarter of the target
/// region size.
const BORDER_TOLERANCE: u64 = 4;
/// Sets the resolution of the size histogram: a bucket is full once it holds 1/1024 of all bytes added so far.
const SPAN_PART: u64 = 1024;
/// The minimum number of samples for a split by load.
const SAMPLES_MIN: usize = 16;
/// Limits how unevenly a split by load may divide the sampled requests. With the value 6, at most a sixth of the sample
/// count may lie between the split key and the median.
const UNEVEN_PART: usize = 6;
/// With the value 3, a split by load is rejected if more than a third of the sampled commits write on both sides of the
/// split key.
const SPANNING_PART: usize = 3;

/// The keys of one sampled request, used to choose the key for a split by load.
#[derive(Clone, Debug)]
pub struct Sample {
    /// The request's first key.
    pub first: Bytes,
    /// The request's last key if the request is a prewrite, and otherwise `None`.
    pub last: Option<Bytes>,
}

/// A histogram of a region's bytes over its keys. The number of buckets grows with the logarithm of the region's size,
/// and with the number of its tables and indexes.
#[derive(Debug, Default)]
pub struct SizeHistogram {
    /// The first key and the size in bytes of each bucket. No bucket crosses a table or index boundary.
    spans: Vec<(Bytes, u64)>,
    total: u64,
}

impl SizeHistogram {
    /// Adds `bytes` of data that start at `key` to the histogram. Calls must come in key order.
    pub fn push(&mut self, key: &[u8], bytes: u64) {
        let index_of = |key: &[u8]| keyspace::split_prefix(key).map(|(space, table, index, _)| (space, table, index));
        match self.spans.last_mut() {
            Some((first, span_bytes)) if *span_bytes < self.total / SPAN_PART && index_of(first) == index_of(key) => {
                *span_bytes += bytes
            }
            _ => self.spans.push((Bytes::copy_from_slice(key), bytes)),
        }
        self.total += bytes;
    }

    /// Returns the first key and the size in bytes of each bucket, in key order.
    pub fn buckets(&self) -> &[(Bytes, u64)] {
        &self.spans
    }

    /// Returns up to `parts - 1` ascending split keys inside `range`.
    pub fn cuts(&self, range: KeyRange, parts: usize) -> Vec<Bytes> {
        let mut cutter = SplitKeyFinder::new(range, self.total, parts);
        self.spans.iter().all(|(key, bytes)| cutter.push(key, *bytes));
        cutter.finish()
    }
}

/// Returns a key roughly midway between two keys, with `first` < key <= `last`. It halves the gap at the first byte
/// that differs. Returns `None` unless `first` < `last`.
pub fn between(first: &[u8], last: &[u8]) -> Option<Bytes> {
    let at = first.iter().zip(last).take_while(|(one, other)| one == other).count();
    let high = *last.get(at).filter(|_| first < last)?;
    let byte = first.get(at).map_or(high, |low| high - (high - low) / 2);
    Some([&last[..at], &[byte][..]].concat().into())
}

/// Divides a region into parts of similar size.
#[derive(Debug, Default)]
struct SplitKeyFinder {
    range: KeyRange,
    /// The target size of each region that results from the split, in bytes.
    part_bytes: u64,
    /// Maximum number of split keys.
    max_split_keys: usize,
    scanned_bytes: u64,
    split_keys: Vec<Bytes>,
    /// The table or index boundary that is closest so far to the ideal split point, as (distance in bytes, key).
    /// Splitting at such a boundary is preferred.
    nearest_boundary: Option<(u64, Bytes)>,
    /// The first key at which the current part has reached its target size. It becomes the split key unless there is a
    /// table or index boundary nearby.
    candidate_key: Option<Bytes>,
    last_key: Option<Bytes>,
}

impl SplitKeyFinder {
    /// Creates a finder of split keys that divide about `total` bytes into `parts` parts.
    fn new(range: KeyRange, total: u64, parts: usize) -> Self {
        let part_bytes = (total / parts.max(1) as u64).max(1);
        SplitKeyFinder { range, part_bytes, max_split_keys: parts.saturating_sub(1), ..Default::default() }
    }

    fn target_bytes(&self) -> u64 {
        self.part_bytes * (self.split_keys.len() as u64 + 1)
    }

    /// Adds `bytes` of data that start at `key`, in key order. Returns `false` once all split keys have been found.
    fn push(&mut self, key: &[u8], bytes: u64) -> bool {
        if self.split_keys.len() >= self.max_split_keys {
            return false;
        }

        let tolerance = self.part_bytes / BORDER_TOLERANCE;
        let new_key = self.last_key.as_deref() != Some(key);
        if new_key {
            if let Some(border) = self.boundary_before(key) {
                let distance = self.scanned_bytes.abs_diff(self.target_bytes());
                if distance <= tolerance && self.nearest_boundary.as_ref().is_none_or(|(best, _)| distance < *best) {
                    self.nearest_boundary = Some((distance, border));
                }
            }
            if self.candidate_key.is_none() && self.scanned_bytes >= self.target_bytes() {
                self.candidate_key = Some(Bytes::copy_from_slice(key));
            }
            self.last_key = Some(Bytes::copy_from_slice(key));
        }

        self.scanned_bytes += bytes;
        if self.scanned_bytes >= self.target_bytes() + tolerance {
            self.emit_split_key();
        }
        self.split_keys.len() < self.max_split_keys
    }

    /// Returns all split keys, in ascending order.
    fn finish(mut self) -> Vec<Bytes> {
        if self.split_keys.len() < self.max_split_keys {
            self.emit_split_key();
        }
        self.split_keys
    }

    fn emit_split_key(&mut self) {
        let border = self.nearest_boundary.take().map(|(_, key)| key);
        let Some(key) = border.or(self.candidate_key.take()) else { return };
        self.candidate_key = None;
        let behind = self.split_keys.last().unwrap_or(&self.range.start);
        if key > *behind && self.range.contains(&key) {
            self.split_keys.push(key);
        }
    }

    /// Returns the table or index boundary between the previous key and `key`, if there is one.
    fn boundary_before(&self, key: &[u8]) -> Option<Bytes> {
        let (space, table, index, _) = keyspace::split_prefix(key)?;
        let before = self.last_key.as_deref().and_then(keyspace::split_prefix);
        let border = match before {
            Some((s, t, i, _)) if (s, t, i) == (space, table, index) => return None,
            Some((s, t, ..)) if (s, t) == (space, table) => keyspace::index_prefix(space, table, index),
            Some(_) => keyspace::table_prefix(space, table),
            None => return None,
        };
        Some(border)
    }
}

/// Returns a split key that halves the region's load, judged by the sampled requests (oldest first). Returns `None` if
/// there is no such key, or there are too few samples.
pub fn by_load(range: &KeyRange, samples: &[Sample]) -> Option<Bytes> {
    let border = median_split_key(range, samples.iter().map(|sample| sample.first.clone()).collect())?;
    let commits = Vec::from_iter(samples.iter().filter_map(|sample| Some((&sample.first, sample.last.as_ref()?))));
    let spanning = commits.iter().filter(|(first, last)| **first < border && border <= **last).count();
    (spanning * SPANNING_PART <= commits.len()).then_some(border)
}

fn median_split_key(range: &KeyRange, mut samples: Vec<Bytes>) -> Option<Bytes> {
    samples.retain(|key| range.contains(key));
    let count = samples.len();
    if count < SAMPLES_MIN {
        return None;
    }

    let later = &mut samples.split_off(count / 2);
    let halves = [&mut samples, later].map(|half| {
        half.sort_unstable();
        &*half
    });

    // Rate a candidate split key by the number of samples between it and the median; lower is better. The older and the
    // newer half of the samples are rated separately, and the worse rating counts.
    let uneven = |key: &Bytes| {
        let imbalance = |half: &Vec<Bytes>| half.partition_point(|k| k < key).abs_diff(half.len() / 2);
        halves.map(imbalance).into_iter().max()
    };
    let keys = halves.into_iter().flatten().filter(|key| **key > range.start);
    let best = keys.min_by_key(|key| (uneven(key), *key))?;

    // Reject even the best key if it splits the older or the newer samples too unevenly. That happens with a single hot
    // key or a moving hot spot, whose load no split would divide.
    uneven(best).is_some_and(|uneven| uneven * UNEVEN_PART <= count).then(|| best.clone())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn range() -> KeyRange {
        keyspace::keyspace_range(keyspace::SQL_KEYSPACE)
    }

    #[test]
    fn a_key_that_commits_span_is_no_border() {
        let commits = |last: fn(u8) -> u8| {
            let key = |byte: u8| Bytes::from(vec![byte]);
            Vec::from_iter((0..64).map(|n| n % 32).map(|n| Sample { first: key(n), last: Some(key(last(n))) }))
        };
        assert!(by_load(&KeyRange::default(), &commits(|first| first + 1)).is_some());
        assert_eq!(by_load(&KeyRange::default(), &commits(|_| 200)), None);
    }
    fn key(table: u64, row: u32) -> Vec<u8> {
        [&keyspace::index_prefix(1, table, 0)[..], &row.to_be_bytes()].concat()
    }
    fn cuts(rows: &[(u64, u32)], parts: usize) -> Vec<Bytes> {
        let mut outline = SizeHistogram::default();
        rows.iter().for_each(|(table, row)| outline.push(&key(*table, *row), 10));
        outline.cuts(range(), parts)
    }

    #[test]
    fn a_large_region_is_cut_nearly_as_well() {
        let rows = |first| Vec::from_iter((0..100_000).map(|row| (if row < first { 100 } else { 107 }, row)));
        assert_eq!(cuts(&rows(45_001), 2), [keyspace::table_prefix(1, 107)]);
        let cut = cuts(&rows(0), 2).remove(0);
        assert!(key(107, 50_000) <= cut && cut < key(107, 50_100));
    }

    #[test]
    fn rows_are_cut_in_the_middle() {
        let rows: Vec<_> = (0..100).map(|row| (100, row)).collect();
        assert_eq!(cuts(&rows, 2), [key(100, 50)]);
        assert_eq!(cuts(&rows, 4), [key(100, 25), key(100, 50), key(100, 75)]);
        assert_eq!(cuts(&rows[..1], 2), Vec::<Bytes>::new(), "one row can't be divided");
    }

    #[test]
    fn a_tables_border_nearby_is_preferred() {
        let rows: Vec<_> = (0..45).map(|row| (100, row)).chain((0..55).map(|row| (107, row))).collect();
        assert_eq!(cuts(&rows, 2), [keyspace::table_prefix(1, 107)]);
        let far: Vec<_> = (0..10).map(|row| (100, row)).chain((0..90).map(|row| (107, row))).collect();
        assert_eq!(cuts(&far, 2), [key(107, 40)]);
    }

    #[test]
    fn versions_of_a_key_stay_together() {
        let mut cutter = SplitKeyFinder::new(range(), 1_000, 2);
        cutter.push(&key(100, 1), 10);
        for _ in 0..98 {
            cutter.push(&key(100, 2), 10);
        }
        cutter.push(&key(100, 3), 10);
        assert_eq!(cutter.finish(), [key(100, 3)]);
    }

    #[test]
    fn load_divides_at_the_median_unless_one_key_has_it_all() {
        let samples = |rows: &[u32]| rows.iter().map(|row| Bytes::from(key(100, *row))).collect::<Vec<_>>();
        let even: Vec<_> = (0..64).map(|n| n * 37 % 64).collect();
        assert_eq!(median_split_key(&range(), samples(&even)), Some(key(100, 32).into()));
        assert_eq!(median_split_key(&range(), samples(&even[..8])), None, "too few");

        let mut hot = vec![7; 60];
        hot.extend([1, 2, 9, 10]);
        assert_eq!(median_split_key(&range(), samples(&hot)), None);

        let appended = |n: u32| if n.is_multiple_of(2) { key(107, n) } else { key(100, n % 16) };
        let wandering: Vec<Bytes> = (0..64).map(|n| key(107, n).into()).collect();
        assert_eq!(median_split_key(&range(), wandering), None, "all of it will be behind any key");
        let both: Vec<Bytes> = (0..64).map(|n| appended(n).into()).collect();
        assert_eq!(median_split_key(&range(), both), Some(key(107, 0).into()), "what wanders, from what does not");

        let other = KeyRange::new(key(200, 0), "");
        assert_eq!(median_split_key(&other, samples(&even)), None, "samples of before the last split");
    }

    proptest! {
        #[test]
        fn both_halves_have_a_key(
            first in proptest::collection::vec(0..4u8, 0..4),
            last in proptest::collection::vec(0..4u8, 0..4),
        ) {
            let divides = between(&first, &last).map(|key| first[..] < key[..] && key[..] <= last[..]);
            prop_assert_eq!(divides, (first < last).then_some(true));
        }

        #[test]
        fn cuts_are_in_order_inside_and_no_more_than_asked(
            sizes in proptest::collection::vec((0..3u32, 1..1_000u64), 0..200),
            parts in 1..10usize,
        ) {
            let total: u64 = sizes.iter().map(|(_, size)| size).sum();
            let mut cutter = SplitKeyFinder::new(range(), total, parts);
            let mut at = (100, 0);
            for (table, size) in &sizes {
                at = if *table == 0 { (at.0 + 1, 0) } else { (at.0, at.1 + 1) };
                cutter.push(&key(at.0, at.1), *size);
            }
            let cuts = cutter.finish();
            prop_assert!(cuts.len() < parts.max(1));
            prop_assert!(cuts.windows(2).all(|w| w[0] < w[1]));
            prop_assert!(cuts.iter().all(|cut| range().contains(cut) && *cut > range().start));
        }
    }
}
