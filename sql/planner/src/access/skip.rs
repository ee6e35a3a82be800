//! Skip scans: an index on `(a, b)` serves a condition on `b` by one span for each frequent value of `a`.
//!
//! The values come from the table's sample, so that no round trip is spent on finding them. The executor also reads the
//! gaps between them (`table::read::key_filter`), which hold the rare values and those that are newer than the sample.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use catalog::types::Datum;
use pg::eval::as_column;
use table::{codec::key, statistics::LEAST_ROWS};

use super::{
    bounds::IndexMatch,
    index::{Index, IndexKey},
    scan::ScanPlanner,
};
use crate::{
    cost::{ROUND_TRIP, SEEK},
    plan::MAX_COMBINATIONS,
};

/// With more distinct values than this, the sample knows too few of them.
const MAX_PREFIXES: f64 = 1000.0;
/// The approximate number of spans that one request reads.
const SPANS_PER_REQUEST: f64 = 256.0;

/// A skip scan of one index.
pub(super) struct SkipScan {
    /// See [`crate::plan::IndexScan::skip_prefixes`].
    pub prefixes: Vec<Bytes>,
    /// The estimated number of entries that it reads.
    pub entries: f64,
    /// The cost of reading them, without the first round trip.
    pub cost: f64,
}

impl ScanPlanner<'_> {
    /// Returns the skip scan within the bounds `index_match`, if it is cheaper than reading all their entries.
    /// `later` are the bounds on the index column at position `at`.
    pub fn skip_scan(
        &self,
        index: &Index,
        index_match: &IndexMatch,
        (at, later): &(usize, IndexMatch),
    ) -> Option<SkipScan> {
        // The primary key's columns end each index. Conditions on them are too common to read the sample for every index.
        if *at >= index.own_keys {
            return None;
        }

        let rows = self.table.estimate.rows;
        let skipped = &index.keys[index_match.equality_count()..*at];
        let (all_entries, all_cost) = self.entries(index, index_match);
        let is_varied = |key: &IndexKey| {
            as_column(&key.expr)
                .is_some_and(|id| self.catalog.estimator().distinct_combinations([id], 1.0) > MAX_PREFIXES)
        };
        if rows <= LEAST_ROWS as f64 || all_cost < ROUND_TRIP || skipped.iter().any(is_varied) {
            return None;
        }

        let sampled = self.frequent_prefixes(skipped);
        // Decoding the sampled rows has switched the thread-local catalog of types.
        self.catalog.runtime().activate();
        let (prefixes, known_share) = sampled?;
        if prefixes.is_empty() || index_match.spans * prefixes.len() as f64 * later.spans > MAX_COMBINATIONS as f64 {
            return None;
        }

        // A range on the first column leaves out the prefixes beyond it.
        let visited =
            prefixes.len() as f64 * if index_match.has_equality() { index_match.spans } else { all_entries / rows };
        let spans = visited.max(1.0) * (later.spans + 1.0);
        let share = 1.0 - known_share * (1.0 - self.rows_for(&later.used) / rows);
        let cost = spans * (SEEK + ROUND_TRIP / SPANS_PER_REQUEST) + all_cost * share;
        (cost < all_cost).then_some(SkipScan { prefixes, entries: (all_entries * share).max(1.0), cost })
    }

    /// Returns the encoded values of `keys` that occur more than once in the table's sample, sorted, and their share of the
    /// sample. Returns `None` without a sample, and for an expression.
    fn frequent_prefixes(&self, keys: &[IndexKey]) -> Option<(Vec<Bytes>, f64)> {
        let statistics = self.table.estimate.statistics().filter(|statistics| statistics.drawn > 0)?;
        let mut encoded = vec![BytesMut::new(); statistics.drawn];
        for column in keys {
            let sample = statistics.sample_column(&self.table.table, column.position?)?;
            for (value, prefix) in sample.values.iter().zip(&mut encoded) {
                if !value.is_null() {
                    column.key_type.encode(value.clone(), prefix).ok()?;
                } else if column.key_type.encoding.nullable {
                    key::encode(&Datum::Null, column.key_type.encoding, prefix);
                }
            }
        }

        let mut counts = BTreeMap::<Bytes, usize>::new();
        for prefix in encoded {
            *counts.entry(prefix.freeze()).or_default() += 1;
        }
        counts.retain(|_, count| *count > 1);
        let share = counts.values().sum::<usize>() as f64 / statistics.drawn as f64;
        Some((counts.into_keys().collect(), share))
    }
}
