//! A set of keys, stored as disjoint ranges.

use std::{collections::BTreeMap, ops::Bound};

use bytes::Bytes;
use proto::KeyRange;

/// A set of keys. It maps the start of each range to its end; the ranges neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RangeSet(BTreeMap<Bytes, Bytes>);

fn key_range_from_bounds((start, end): (&Bytes, &Bytes)) -> KeyRange {
    KeyRange::new(start.clone(), end.clone())
}

impl RangeSet {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the number of ranges.
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns the ranges in key order.
    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = KeyRange> {
        self.0.iter().map(key_range_from_bounds)
    }

    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        self.floor_range(key).is_some_and(|(_, end)| end.is_empty() || key < &end[..])
    }

    /// Returns the parts of the set that lie in `range`, in key order.
    pub(crate) fn intersection_with(&self, range: &KeyRange) -> impl Iterator<Item = KeyRange> {
        self.overlap_candidates(range).filter_map(move |member| member.intersect(range))
    }

    /// Returns the last part of the set that lies in `range`.
    pub(crate) fn last_intersection_with(&self, range: &KeyRange) -> Option<KeyRange> {
        let end = if range.end.is_empty() { Bound::Unbounded } else { Bound::Excluded(&range.end[..]) };
        self.0.range::<[u8], _>((Bound::Unbounded, end)).next_back().map(key_range_from_bounds)?.intersect(range)
    }

    /// Returns the range that has `key`.
    pub(crate) fn member_at(&self, key: &[u8]) -> Option<KeyRange> {
        self.floor_range(key).map(key_range_from_bounds).filter(|member| member.contains(key))
    }

    /// Returns the range that has the keys just before `bound`.
    pub(crate) fn member_before(&self, bound: &[u8]) -> Option<KeyRange> {
        let (start, end) = self.0.range::<[u8], _>((Bound::Unbounded, Bound::Excluded(bound))).next_back()?;
        (end.is_empty() || bound <= &end[..]).then(|| key_range_from_bounds((start, end)))
    }

    pub(crate) fn overlaps(&self, range: &KeyRange) -> bool {
        self.intersection_with(range).next().is_some()
    }

    pub(crate) fn insert(&mut self, mut range: KeyRange) {
        if range.is_empty() {
            return;
        }

        self.remove(&range);
        // Join the ranges that touch the new one.
        if let Some((start, _)) = self.floor_range(&range.start).filter(|(_, end)| **end == range.start) {
            range.start = start.clone();
        }
        if !range.end.is_empty()
            && let Some(end) = self.0.remove(&range.end)
        {
            range.end = end;
        }

        self.0.insert(range.start, range.end);
    }

    /// Removes the keys of `range`. Returns whether the set had any of them.
    pub(crate) fn remove(&mut self, range: &KeyRange) -> bool {
        let overlapping =
            Vec::from_iter(self.overlap_candidates(range).filter(|member| member.intersect(range).is_some()));

        // Remove each overlapping range, and put back its parts before and after `range`.
        for member in &overlapping {
            self.0.remove(&member.start);
            if member.start < range.start {
                self.0.insert(member.start.clone(), range.start.clone());
            }
            if !range.end.is_empty() && member.contains(&range.end) {
                self.0.insert(range.end.clone(), member.end.clone());
            }
        }
        !overlapping.is_empty()
    }

    /// Adds the keys of `range` that lie between two keys of the set in `range`.
    pub(crate) fn merge_ranges_within(&mut self, range: &KeyRange) {
        if let Some(hull) = self.intersection_with(range).reduce(|first, last| KeyRange::new(first.start, last.end)) {
            self.insert(hull);
        }
    }

    /// Returns the last range that starts at or before `key`.
    fn floor_range(&self, key: &[u8]) -> Option<(&Bytes, &Bytes)> {
        self.0.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back()
    }

    /// Returns the ranges that overlap `range`, and possibly the one before them.
    fn overlap_candidates(&self, range: &KeyRange) -> impl Iterator<Item = KeyRange> {
        let later = self.0.range::<[u8], _>((Bound::Excluded(&range.start[..]), Bound::Unbounded));
        let inside = later.take_while(move |(start, _)| range.contains(start));
        self.floor_range(&range.start).into_iter().chain(inside).map(key_range_from_bounds)
    }
}

impl FromIterator<KeyRange> for RangeSet {
    fn from_iter<I: IntoIterator<Item = KeyRange>>(ranges: I) -> Self {
        let mut set = RangeSet::default();
        for range in ranges {
            set.insert(range);
        }
        set
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Key 0 is the empty key, which as the end of a range means unbounded.
    fn key(n: u8) -> Bytes {
        if n == 0 { Bytes::new() } else { vec![n].into() }
    }

    proptest! {
        #[test]
        fn it_agrees_with_a_set_of_keys(steps in prop::collection::vec((any::<bool>(), 0..8u8, 0..8u8), 0..12)) {
            let mut set = RangeSet::default();
            let mut model = [false; 9];
            for (inserts, start, end) in steps {
                let range = KeyRange::new(key(start), key(end));
                let inside = Vec::from_iter((0..9).filter(|n| range.contains(&key(*n))).map(usize::from));
                let overlaps = inside.iter().any(|n| model[*n]);
                prop_assert_eq!(set.overlaps(&range), overlaps);
                if inserts {
                    set.insert(range);
                } else {
                    prop_assert_eq!(set.remove(&range), overlaps);
                }
                for n in inside {
                    model[n] = inserts;
                }
                prop_assert_eq!(Vec::from_iter((0..9).map(|n| set.contains(&key(n)))), model.to_vec());
                prop_assert_eq!(set.len(), model.chunk_by(|a, b| a == b).filter(|run| run[0]).count());
            }
        }
    }
}
