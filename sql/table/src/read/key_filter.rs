//! Filters an index scan by conditions on the later index columns, which cannot narrow the scanned key ranges
//! (PostgreSQL manual, 11.3). Pure logic, without I/O.
//!
//! The conditions are tested on the bytes of each key, so a rejected entry is not decoded and its row is not fetched.
//! When a scan response (a page) ends with a rejected entry, the next request starts at the next key that may pass (a
//! skip scan).
//!
//! ```text
//!   INDEX (priority, due)   due <= 5      (0, 4) (0, 7) (0, 8) │ (0, 9) … (0, 99999) │ (1, 2) …
//!                                         first page           │ never read          │ second page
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
            page.rest = rest.intersect(&match (reverse, lower.last(), higher.first()) {
                (false, _, Some(next)) => KeyRange::new(join(&next.start), Bytes::new()),
                (false, _, None) => KeyRange::new(prefix_end(head), Bytes::new()),
                (true, Some(next), _) => KeyRange::new(Bytes::new(), join(&next.end)),
                (true, None, _) => KeyRange::new(Bytes::new(), join(&[])),
            });
        }
        page.rows = page.rows.filter(|key| self.rejection_skip_hint(key).is_none());
    }

    /// Returns `None` if the key passes the filter. A corrupt key passes too, so that decoding it reports the error.
    ///
    /// For a rejected key, returns the data needed to skip ahead: the key's bytes before the filtered column, and the
    /// number of allowed ranges below its value.
    fn rejection_skip_hint<'k>(&self, key: &'k [u8]) -> Option<(&'k [u8], usize)> {
        let mut tail = key.get(PREFIX_LEN..)?;
        self.before.iter().try_for_each(|column| key::skip(&mut tail, *column)).ok()?;
        let below = self.ranges.partition_point(|range| *range.start <= *tail);
        let passes = self.ranges[..below].last().is_some_and(|range| range.contains(tail));
        (!passes).then(|| (&key[..key.len() - tail.len()], below))
    }
}
