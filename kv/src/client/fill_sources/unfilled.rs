//! The keys of tables with a fill source that this client has not seen filled. Pure logic, without I/O.

use std::collections::BTreeMap;

use bytes::Bytes;
use proto::{
    KeyRange, Timestamp,
    keyspace::{SQL_KEYSPACE, index_range, split_prefix, split_table_prefix, table_range},
};

use crate::feed::range_set::RangeSet;

/// The number of gaps beyond which the filled spans between them are forgotten. A forgotten span is filled again.
const MAX_GAPS: usize = 100_000;
/// The most spans that one fill reads.
const MAX_SPANS_PER_FILL: usize = 1024;

/// Where the keys of a table come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FillSource {
    /// The storage id of the table that is copied. It has no fill source itself.
    pub source: u64,
    /// The ids of the indexes that are copied, including that of the rows.
    pub indexes: Vec<u32>,
    /// The snapshot that is copied.
    pub ts: Timestamp,
}

/// What one fill copies: the first keys of some spans of one table.
#[derive(Debug, PartialEq)]
pub(super) struct FillPlan {
    pub fill_source: FillSource,
    /// Disjoint spans of the table that has the fill source.
    pub spans: Vec<KeyRange>,
}

/// The tables with a fill source, and their gaps: the spans that may still lack the fill source's keys.
#[derive(Default)]
pub(super) struct UnfilledKeys {
    /// By storage id.
    fill_sources: BTreeMap<u64, FillSource>,
    /// No gap crosses the border of a table.
    gaps: RangeSet,
}

impl UnfilledKeys {
    /// Replaces the fill sources. What is known about the tables that stay is kept.
    pub(super) fn set_fill_sources(&mut self, fill_sources: BTreeMap<u64, FillSource>) {
        for table in self.fill_sources.keys().filter(|table| !fill_sources.contains_key(table)) {
            self.gaps.remove(&table_range(SQL_KEYSPACE, *table));
        }
        for (table, fill_source) in fill_sources.iter().filter(|(table, _)| !self.fill_sources.contains_key(table)) {
            for index in &fill_source.indexes {
                self.gaps.insert(index_range(SQL_KEYSPACE, *table, *index));
            }
        }
        self.fill_sources = fill_sources;
    }

    /// Returns the fill source of the table that `key` belongs to.
    pub(super) fn fill_source_of(&self, key: &[u8]) -> Option<&FillSource> {
        let (keyspace, table, _) = split_table_prefix(key)?;
        self.fill_sources.get(&table).filter(|_| keyspace == SQL_KEYSPACE)
    }

    /// Returns whether a table in `range` has a fill source.
    pub(super) fn has_fill_source_in(&self, range: &KeyRange) -> bool {
        let first_table = match split_table_prefix(&range.start) {
            Some((SQL_KEYSPACE, table, _)) => table,
            _ => 0,
        };
        let next_table = self.fill_sources.range(first_table..).next();
        next_table.is_some_and(|(table, _)| table_range(SQL_KEYSPACE, *table).intersect(range).is_some())
    }

    /// Returns the part in `range` of each index with a fill source, and the storage id of its source.
    pub(super) fn indexes_in(&self, range: &KeyRange) -> impl Iterator<Item = (KeyRange, u64)> {
        self.fill_sources.iter().flat_map(move |(table, fill_source)| {
            let indexes = fill_source.indexes.iter().map(|index| index_range(SQL_KEYSPACE, *table, *index));
            indexes.filter_map(move |keys| Some((keys.intersect(range)?, fill_source.source)))
        })
    }

    /// Returns whether `key` lies in a gap.
    pub(super) fn is_in_gap(&self, key: &[u8]) -> bool {
        self.gaps.member_at(key).is_some()
    }

    /// Returns whether `range` has a gap.
    pub(super) fn has_gap_in(&self, range: &KeyRange) -> bool {
        self.gaps.overlaps(range)
    }

    /// Returns the first gap in `range`.
    fn first_gap_in(&self, range: &KeyRange) -> Option<KeyRange> {
        self.gaps.intersection_with(range).next()
    }

    /// Returns the part of `span` that a scan passes before it meets a gap. It is empty if the scan begins in one.
    pub(super) fn filled_prefix(&self, span: &KeyRange, reverse: bool) -> KeyRange {
        let gap = if reverse { self.gaps.last_intersection_with(span) } else { self.first_gap_in(span) };
        match gap {
            None => span.clone(),
            Some(gap) if reverse => KeyRange::new(gap.end, span.end.clone()),
            Some(gap) => KeyRange::new(span.start.clone(), gap.start),
        }
    }

    /// Returns the first part of `span` that can be read in one way. That is its filled prefix, unless a scan of it begins
    /// in a gap. Then it is the span's part of that gap's index, which comes with its fill source.
    pub(super) fn first_part(&self, span: &KeyRange, reverse: bool) -> (KeyRange, Option<&FillSource>) {
        let filled_prefix = self.filled_prefix(span, reverse);
        if !filled_prefix.is_empty() || span.is_empty() {
            return (filled_prefix, None);
        }

        let gap = if reverse { self.gaps.last_intersection_with(span) } else { self.first_gap_in(span) };
        let part_of_index = |gap: KeyRange| {
            let fill_source = self.fill_source_of(&gap.start)?;
            let table = split_table_prefix(&gap.start)?.1;
            let indexes = fill_source.indexes.iter().map(|index| index_range(SQL_KEYSPACE, table, *index));
            let mut parts = indexes.filter_map(|keys| keys.intersect(span));
            let first = parts.find(|part| if reverse { part.end == span.end } else { part.start == span.start });
            Some((first?, Some(fill_source)))
        };
        gap.and_then(part_of_index).unwrap_or((span.clone(), None))
    }

    /// Plans a fill of the first gaps in `range`. Writes without room leave many small ones.
    pub(super) fn plan_fill_of_first_gaps(&self, range: &KeyRange) -> Option<FillPlan> {
        let gaps = Vec::from_iter(self.gaps.intersection_with(range).take(MAX_SPANS_PER_FILL));
        let reverse = false;
        self.plan_fill(gaps.iter().map(|gap| &gap.start[..]), reverse)
    }

    /// Plans the next fill for scans that begin at `positions`: from there on, or in `reverse` just before. Returns
    /// `None` if none of them begins in a gap. A span ends where the next one begins, so that no key is copied twice.
    pub(super) fn plan_fill<'k>(&self, positions: impl Iterator<Item = &'k [u8]>, reverse: bool) -> Option<FillPlan> {
        let rest_of_gap = |position: &[u8]| {
            let gap = if reverse { self.gaps.member_before(position) } else { self.gaps.member_at(position) }?;
            let position = Bytes::copy_from_slice(position);
            Some(if reverse { KeyRange::new(gap.start, position) } else { KeyRange::new(position, gap.end) })
        };
        let mut spans = Vec::from_iter(positions.filter_map(rest_of_gap).take(MAX_SPANS_PER_FILL));

        let fill_source = self.fill_source_of(&spans.first()?.start)?.clone();
        let table = split_table_prefix(&spans[0].start)?.1;
        spans.retain(|span| table_range(SQL_KEYSPACE, table).covers(span));
        spans.sort_by(|a, b| (&a.start, &a.end).cmp(&(&b.start, &b.end)));
        spans.dedup();

        // Spans of one gap share their far end. Each is cut off at the position of its neighbour in scan order.
        let whole_spans = spans.clone();
        for (at, pair) in whole_spans.windows(2).enumerate() {
            if reverse && pair[0].start == pair[1].start {
                spans[at + 1].start = pair[0].end.clone();
            } else if !reverse && pair[0].end == pair[1].end {
                spans[at].end = pair[1].start.clone();
            }
        }
        Some(FillPlan { fill_source, spans })
    }

    /// Records that the stores have all keys of `spans`, which lie in one table.
    pub(super) fn mark_filled(&mut self, spans: &[KeyRange]) {
        if self.gaps.len() > MAX_GAPS {
            for (keyspace, table, index, _) in spans.iter().filter_map(|span| split_prefix(&span.start)) {
                self.gaps.merge_ranges_within(&index_range(keyspace, table, index));
            }
        }

        for span in spans {
            self.gaps.remove(span);
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::{Timestamp, keyspace::index_prefix};

    use super::*;

    fn key(table: u64, rest: &str) -> Bytes {
        [&index_prefix(SQL_KEYSPACE, table, 0)[..], rest.as_bytes()].concat().into()
    }

    fn span(start: &str, end: &str) -> KeyRange {
        KeyRange::new(key(200, start), key(200, end))
    }

    fn fill_sources(tables: &[u64]) -> BTreeMap<u64, FillSource> {
        tables
            .iter()
            .map(|table| (*table, FillSource { source: table - 100, indexes: vec![0], ts: Timestamp(7) }))
            .collect()
    }

    /// Returns tables 200 and 201, of which the first is filled from `k` to `p` and from `x` on.
    fn partly_filled() -> UnfilledKeys {
        let mut unfilled = UnfilledKeys::default();
        unfilled.set_fill_sources(fill_sources(&[200, 201]));
        unfilled.mark_filled(&[span("k", "p"), KeyRange::new(key(200, "x"), table_range(SQL_KEYSPACE, 200).end)]);
        unfilled
    }

    #[test]
    fn a_fill_has_disjoint_spans_of_one_table() {
        let unfilled = partly_filled();
        let positions = [key(200, "e"), key(201, "a"), key(200, "b"), key(200, "k"), key(200, "e"), key(200, "p")];
        let spans = |reverse| unfilled.plan_fill(positions.iter().map(|key| &key[..]), reverse).unwrap().spans;

        assert_eq!(spans(false), [span("b", "e"), span("e", "k"), span("p", "x")]);
        assert_eq!(spans(true), [span("", "b"), span("b", "e"), span("e", "k")]);
        assert_eq!(unfilled.plan_fill([&key(200, "m")[..], &key(199, "a")].into_iter(), false), None);
    }

    #[test]
    fn a_scan_stops_at_the_next_gap() {
        let unfilled = partly_filled();
        assert_eq!(unfilled.filled_prefix(&span("l", "z"), false), span("l", "p"));
        assert_eq!(unfilled.filled_prefix(&span("a", "z"), true), span("x", "z"));
        assert_eq!(unfilled.filled_prefix(&span("l", "m"), true), span("l", "m"));
        assert!(unfilled.filled_prefix(&span("a", "z"), false).is_empty());
    }

    #[test]
    fn a_read_through_a_gap_goes_on_to_the_end_of_its_index() {
        let unfilled = partly_filled();
        let first_part = |span, reverse| {
            let (part, fill_source) = unfilled.first_part(&span, reverse);
            (part, fill_source.map(|fill_source| fill_source.source))
        };
        assert_eq!(first_part(span("l", "z"), false), (span("l", "p"), None));
        assert_eq!(first_part(span("l", "q"), true), (span("l", "q"), Some(100)));

        let whole_table = table_range(SQL_KEYSPACE, 201);
        let rows = index_range(SQL_KEYSPACE, 201, 0);
        assert_eq!(first_part(KeyRange::new(rows.start.clone(), whole_table.end), false), (rows, Some(101)));
    }

    #[test]
    fn a_table_keeps_its_filled_spans_until_its_fill_source_goes() {
        let mut unfilled = partly_filled();
        unfilled.set_fill_sources(fill_sources(&[200]));
        assert!(unfilled.has_gap_in(&span("a", "b")) && !unfilled.has_gap_in(&span("k", "p")));
        assert!(unfilled.has_fill_source_in(&span("k", "p")) && unfilled.has_fill_source_in(&KeyRange::default()));

        let others = KeyRange::new(key(201, ""), Bytes::new());
        assert!(!unfilled.has_gap_in(&others) && !unfilled.has_fill_source_in(&others));
    }
}
