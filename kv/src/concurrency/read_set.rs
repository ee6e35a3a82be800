//! The read set of a serializable transaction: the keys and ranges it has read, whether or not they had values. Pure
//! logic, without I/O.
//!
//! The set is stored as disjoint spans, and adjacent spans are merged. If there are too many, neighbours within one
//! index are joined together with the gap between them. That can cause false conflicts, but never hides one.

use std::collections::BTreeMap;

use bytes::Bytes;
use proto::{KeyRange, keyspace};

/// Maximum number of spans of one transaction. All of them are sent with its commit.
const MAX_SPANS: usize = 1000;
/// Maximum total bytes of the spans' start and end keys.
const MAX_BYTES: usize = 256 << 10;

/// A set of disjoint key spans.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReadSpans {
    /// Maps each span's start to its end. An empty end means unbounded.
    spans: BTreeMap<Bytes, Bytes>,
    bytes: usize,
}

impl ReadSpans {
    /// Adds one key to the read set.
    pub(crate) fn add_key(&mut self, key: &[u8]) {
        self.add(&prefix_range(key));
    }

    /// Adds all spans of another set.
    pub(crate) fn union_with(&mut self, other: &ReadSpans) {
        for (start, end) in &other.spans {
            self.add(&KeyRange::new(start.clone(), end.clone()));
        }
    }

    /// The start and the end of each span, in order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.spans.iter().map(|(start, end)| (&start[..], &end[..]))
    }

    /// Returns a compact copy, which does not keep the buffers of scan results alive.
    pub(crate) fn to_span_list(&self) -> SpanList {
        let mut boundary_keys = Vec::with_capacity(self.bytes);
        let mut offsets = Vec::with_capacity(self.spans.len());
        for (start, end) in self.iter() {
            let offset = boundary_keys.len();
            boundary_keys.extend_from_slice(start);
            boundary_keys.extend_from_slice(end);
            offsets.push([offset, offset + start.len(), boundary_keys.len()]);
        }
        SpanList { boundary_keys, offsets }
    }

    /// Adds `range` to the read set, merging it with the spans that it overlaps or adjoins.
    pub(crate) fn add(&mut self, range: &KeyRange) {
        if range.is_empty() {
            return;
        }

        let mut start = range.start.clone();
        let mut end = range.end.clone();

        // The preceding span may overlap or adjoin the range.
        if let Some((previous_start, previous_end)) = self.spans.range::<Bytes, _>(..=&start).next_back() {
            if previous_end.is_empty() || (!end.is_empty() && *previous_end >= end) {
                return;
            }
            if *previous_end >= start {
                start = previous_start.clone();
            }
        }

        // Absorb the spans that start inside the range or at its end.
        while let Some((next_start, next_end)) = self.spans.range::<Bytes, _>(&start..).next() {
            if !end.is_empty() && *next_start > end {
                break;
            }
            if !end.is_empty() && (next_end.is_empty() || *next_end > end) {
                end = next_end.clone();
            }
            let next_start = next_start.clone();
            self.remove_span_starting_at(&next_start);
        }

        self.insert_span_without_merging(start, end);
        if self.spans.len() > MAX_SPANS || self.bytes > MAX_BYTES {
            self.coarsen();
        }
    }

    /// Removes `key` from the read set, when the transaction writes it: the prewrite then checks it for changes anyway.
    /// Does nothing if the removal would split a span in two.
    pub(crate) fn remove_key(&mut self, key: &Bytes) {
        let Some((start, end)) = self.spans.range::<Bytes, _>(..=key).next_back() else { return };
        let start = start.clone();
        let end = end.clone();
        let key_end = prefix_end(key);

        if start == key {
            self.remove_span_starting_at(&start);
            if end != key_end {
                self.insert_span_without_merging(key_end, end);
            }
        } else if end == key_end && !end.is_empty() {
            self.remove_span_starting_at(&start);
            self.insert_span_without_merging(start, key.clone());
        }
    }

    /// Returns whether a span contains `key`.
    pub(crate) fn contains(&self, key: &Bytes) -> bool {
        self.spans.range::<Bytes, _>(..=key).next_back().is_some_and(|(_, end)| end.is_empty() || key < end)
    }

    /// Removes and returns all spans, in order.
    pub(crate) fn take(&mut self) -> Vec<KeyRange> {
        let ReadSpans { spans, .. } = std::mem::take(self);
        spans.into_iter().map(|(start, end)| KeyRange { start, end }).collect()
    }

    fn insert_span_without_merging(&mut self, start: Bytes, end: Bytes) {
        self.bytes += start.len() + end.len();
        self.spans.insert(start, end);
    }

    fn remove_span_starting_at(&mut self, start: &Bytes) {
        if let Some(end) = self.spans.remove(start) {
            self.bytes -= start.len() + end.len();
        }
    }

    /// Halves the number of spans by joining pairs of neighbours in the same index.
    fn coarsen(&mut self) {
        let index_of = |key: &Bytes| keyspace::split_prefix(key).map(|(space, table, index, _)| (space, table, index));
        let mut spans = self.take().into_iter().peekable();
        while let Some(span) = spans.next() {
            let end = match spans.next_if(|next| index_of(&next.start) == index_of(&span.start)) {
                Some(next) => next.end,
                None => span.end,
            };
            self.insert_span_without_merging(span.start, end);
        }
    }
}

/// An immutable list of sorted, disjoint spans.
pub(crate) struct SpanList {
    boundary_keys: Vec<u8>,
    /// For each span, three offsets into `boundary_keys`: where its start key begins, and where its end key begins and
    /// ends.
    offsets: Vec<[usize; 3]>,
}

impl SpanList {
    fn span(&self, &[start, end, next]: &[usize; 3]) -> (&[u8], &[u8]) {
        (&self.boundary_keys[start..end], &self.boundary_keys[end..next])
    }

    /// The start and the end of each span, in order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.offsets.iter().map(|offsets| self.span(offsets))
    }

    /// Returns whether the list has no spans.
    pub(crate) fn is_empty(&self) -> bool {
        self.offsets.is_empty()
    }

    /// Returns the list's approximate memory use in bytes, including the overhead of storing it in a map.
    pub(crate) fn memory_bytes(&self) -> usize {
        3 * size_of::<Self>() + self.boundary_keys.len() + size_of_val(&self.offsets[..])
    }

    /// Returns whether a span overlaps the range from `start` to `end`. An empty `end` means unbounded.
    pub(crate) fn overlaps(&self, start: &[u8], end: &[u8]) -> bool {
        let before_end = self.offsets.partition_point(|offsets| end.is_empty() || self.span(offsets).0 < end);
        let last = self.offsets[..before_end].last().map(|offsets| self.span(offsets));
        last.is_some_and(|(_, last_end)| last_end.is_empty() || start < last_end)
    }

    /// Returns whether a span of the list overlaps any of `spans`.
    pub(crate) fn overlaps_any<'s>(&self, mut spans: impl Iterator<Item = (&'s [u8], &'s [u8])>) -> bool {
        spans.any(|(start, end)| self.overlaps(start, end))
    }
}

/// Returns the range of all keys that begin with `key`. Keys are prefix-free, so `key` is the only one in it.
pub(crate) fn prefix_range(key: &[u8]) -> KeyRange {
    KeyRange::new(Bytes::copy_from_slice(key), prefix_end(key))
}

/// The first key that does not begin with `key`; empty when there is none.
fn prefix_end(key: &[u8]) -> Bytes {
    let Some(last) = key.iter().rposition(|&byte| byte != 0xff) else { return Bytes::new() };
    let mut next = key[..=last].to_vec();
    next[last] += 1;
    next.into()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn shown(reads: &mut ReadSpans) -> String {
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        let spans = reads.take();
        spans.iter().map(|span| format!("{}-{}", text(&span.start), text(&span.end))).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn neighbours_become_one() {
        let mut reads = ReadSpans::default();
        for key in ["c", "a", "b", "x"] {
            reads.add_key(key.as_bytes());
        }
        reads.add(&KeyRange::new("f", "h"));
        reads.add(&KeyRange::new("g", "k"));
        reads.add(&KeyRange::new("y", ""));
        reads.add(&KeyRange::new("z", "zz"));
        assert_eq!(shown(&mut reads), "a-d f-k x-");
        assert_eq!(shown(&mut reads), "");
    }

    #[test]
    fn too_many_are_joined_within_their_index() {
        let mut reads = ReadSpans::default();
        for table in [200, 201] {
            for row in 0..900_u32 {
                let mut key = keyspace::index_prefix(1, table, 0).to_vec();
                key.extend_from_slice(&(row * 2).to_be_bytes());
                reads.add_key(&key);
            }
        }

        let spans = reads.take();
        assert!(spans.len() <= MAX_SPANS && spans.len() > 2);
        let border = keyspace::index_prefix(1, 201, 0);
        assert!(spans.iter().all(|span| span.end <= border || span.start >= border), "none reaches into both tables");
    }

    #[test]
    fn what_is_written_is_left_to_the_prewrite_unless_that_would_make_more_of_them() {
        let mut reads = ReadSpans::default();
        for key in ["a", "b", "c", "f", "x"] {
            reads.add_key(key.as_bytes());
        }
        reads.add(&KeyRange::new("k", "n"));
        for key in ["b", "f", "l", "m", "x", "y"] {
            reads.remove_key(&Bytes::from_static(key.as_bytes()));
        }
        assert_eq!(shown(&mut reads), "a-d k-m");
        assert_eq!(reads.bytes, 0);
    }

    #[test]
    fn the_key_behind_the_last_one_is_none() {
        assert_eq!((prefix_end(b"a\xff"), prefix_end(b"\xff")), (Bytes::from_static(b"b"), Bytes::new()));
    }

    proptest! {
        #[test]
        fn what_was_read_is_covered_and_nothing_else(ranges in proptest::collection::vec((0u8..40, 0u8..12), 0..40)) {
            let mut reads = ReadSpans::default();
            let mut covered = [false; 256];
            for (start, len) in ranges {
                reads.add(&KeyRange::new(vec![start], vec![start + len]));
                covered[start as usize..(start + len) as usize].fill(true);
            }
            let list = reads.to_span_list();
            let spans = reads.take();
            for (byte, covered) in (0..=255u8).zip(covered) {
                prop_assert_eq!(list.overlaps(&[byte], &prefix_end(&[byte])), covered);
                prop_assert_eq!(spans.iter().filter(|span| span.contains(&[byte])).count(), usize::from(covered));
            }
            prop_assert!(spans.windows(2).all(|pair| pair[0].end < pair[1].start));
        }
    }
}
