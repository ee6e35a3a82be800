//! Filters an index scan by conditions on the later index columns, which cannot narrow the scanned key ranges
//! (PostgreSQL manual, 11.3). Pure logic, without I/O.
//!
//! The conditions are tested on the bytes of each key, so a rejected entry is not decoded and its row is not fetched.
//! When a scan response (a page) ends with a rejected entry, the next request starts at the next key that may pass.
//!
//! ```text
//!   INDEX (priority, due)   due <= 5      (0, 4) (0, 7) (0, 8) │ (0, 9) … (0, 99999) │ (1, 2) …
//!                                         first page           │ never read          │ second page
//! ```
//!
//! That costs a round trip for each value of the earlier columns. A *skip scan* instead knows the frequent values from the
//! table's statistics, and cuts their rejected keys out of its ranges beforehand, so that one request reads them all. The
//! gaps between those values are still read, so outdated statistics cost time, but lose no row. A serializable
//! transaction has then read exactly the keys that could match.
//!
//! ```text
//!   priorities 0 and 1 are known          … (0, 5)   (1, …) … (1, 5)   (2, …) …
//! ```

use bytes::Bytes;
use kv::SpanPage;
use proto::{KeyRange, keyspace::PREFIX_LEN};

use super::bounds::prefix_end;
use crate::codec::key::{self, KeyColumn};

/// A filter on one column of an index key: the values that the column may have.
#[derive(Clone, Debug)]
pub struct KeyFilter {
    /// The encodings of the key columns that precede the filtered column.
    pub before: Vec<KeyColumn>,
    /// The ranges of allowed values, ascending and disjoint. Their bounds are key suffixes that start at the filtered
    /// column.
    pub ranges: Vec<KeyRange>,
}

impl KeyFilter {
    /// Removes the entries that fail the filter from a scan response. Also advances `page.rest`, the range that remains
    /// to be scanned, past keys that cannot pass.
    pub(super) fn apply(&self, page: &mut SpanPage, reverse: bool) {
        if let Some(rest) = &page.rest
            && let Some((head, below)) = page.rows.iter().last().and_then(|(key, _)| self.rejection_skip_hint(key))
        {
            let join = |tail: &[u8]| Bytes::from([head, tail].concat());
            let (lower, higher) = self.ranges.split_at(below);
            let ahead = match (reverse, lower.last(), higher.first()) {
                (false, _, Some(next)) => KeyRange::new(join(&next.start), Bytes::new()),
                (false, _, None) => KeyRange::new(prefix_end(head), Bytes::new()),
                (true, Some(next), _) => KeyRange::new(Bytes::new(), join(&next.end)),
                (true, None, _) => KeyRange::new(Bytes::new(), join(&[])),
            };
            page.rest = rest.intersect(&ahead);
        }

        page.rows = page.rows.filter(|key| self.rejection_skip_hint(key).is_none());
    }

    /// Returns what is left of `range` without the keys that fail the filter and have one of the `prefixes`.
    ///
    /// All keys of `range` have the same values in the first `fixed_columns` columns. `prefixes` are sorted, and each
    /// encodes values for the further columns before the filtered one.
    pub fn cut_out_rejected(&self, range: KeyRange, fixed_columns: usize, prefixes: &[Bytes]) -> Vec<KeyRange> {
        let Some(fixed_len) = self.prefix_len(&range.start, fixed_columns) else { return vec![range] };

        let mut parts = Vec::new();
        let mut start = range.start.clone();
        for prefix in prefixes {
            let head = Bytes::from([&range.start[..fixed_len], &prefix[..]].concat());
            let end = prefix_end(&head);
            if end <= start || self.prefix_len(&head, self.before.len()) != Some(head.len()) {
                continue;
            }

            let join = |tail: &[u8]| Bytes::from([&head[..], tail].concat());
            parts.push(KeyRange::new(start, head.clone()));
            parts.extend(self.ranges.iter().map(|allowed| {
                let allowed_end = if allowed.end.is_empty() { end.clone() } else { join(&allowed.end) };
                KeyRange::new(join(&allowed.start), allowed_end)
            }));
            start = end;
        }
        parts.push(KeyRange::new(start, range.end.clone()));

        let mut parts = Vec::from_iter(parts.iter().filter_map(|part| part.intersect(&range)));
        parts.dedup_by(|next, previous| {
            let adjoins = previous.end == next.start;
            if adjoins {
                previous.end = next.end.clone();
            }
            adjoins
        });
        parts
    }

    /// Returns the length of the part of `key` that ends with its first `columns` columns, if it has that many.
    fn prefix_len(&self, key: &[u8], columns: usize) -> Option<usize> {
        let mut tail = key.get(PREFIX_LEN..)?;
        self.before.get(..columns)?.iter().try_for_each(|column| key::skip(&mut tail, *column)).ok()?;
        Some(key.len() - tail.len())
    }

    /// Returns `None` if the key passes the filter. A corrupt key passes too, so that decoding it reports the error.
    ///
    /// For a rejected key, returns the data needed to skip ahead: the key's bytes before the filtered column, and the
    /// number of allowed ranges below its value.
    fn rejection_skip_hint<'k>(&self, key: &'k [u8]) -> Option<(&'k [u8], usize)> {
        let (head, tail) = key.split_at(self.prefix_len(key, self.before.len())?);
        let below = self.ranges.partition_point(|range| *range.start <= *tail);
        let passes = self.ranges[..below].last().is_some_and(|range| range.contains(tail));
        (!passes).then_some((head, below))
    }
}
