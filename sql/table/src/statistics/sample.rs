//! Draws a sample of rows in one pass, and computes column estimates from it. Pure logic, without I/O.
//!
//! The sample consists of the rows whose keys have the smallest hashes, so equal tables give equal statistics.
//!
//! Sampled rows keep their pointers to long values. As in PostgreSQL, such values count as distinct and are never
//! listed. Only those that an index's expression or a statistics object reads are fetched.

use std::{
    collections::{BinaryHeap, HashMap},
    hash::{DefaultHasher, Hasher},
};

use bytes::Bytes;
use catalog::{TableDescriptor, error::SqlResult};
use kv::{SortedRun, SortedRunBuilder};
use prost::Message;

use super::distribution::estimate_ndistinct;
use crate::{
    codec::{Pointers, TableCodec, table::alone},
    toast::has_pointers,
};

/// Number of rows sampled to estimate distinct values: PostgreSQL's default.
const DRAWN_ROWS: usize = 30_000;
/// Maximum total size of the sampled rows, in bytes.
pub(super) const DRAWN_BYTES: usize = 16 << 20;
/// Number of sample rows that are stored for the planner, which decodes them for every plan.
const STORED_ROWS: usize = 1_000;
/// Maximum total size of the stored sample, in bytes.
const STORED_BYTES: usize = 256 << 10;

/// The row count, size and column estimates of a table.
#[derive(Clone, PartialEq, Message)]
pub struct Summary {
    /// The number of rows, exact at the time of the analysis.
    #[prost(uint64, tag = "1")]
    pub rows: u64,
    /// The total size of the rows' keys and values, without compression.
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
    /// The estimates for each column, by column id.
    #[prost(btree_map = "uint32, message", tag = "3")]
    pub columns: std::collections::BTreeMap<u32, ColumnSummary>,
    /// When the analysis finished, in microseconds since 1970 UTC.
    #[prost(uint64, tag = "4")]
    pub analysed_us: u64,
    /// Whether the analysis was automatic rather than requested by ANALYZE.
    #[prost(bool, tag = "5")]
    pub automatic: bool,
    /// The ids of the table's statistics objects, under which their data is stored.
    #[prost(uint32, repeated, tag = "6")]
    pub objects: Vec<u32>,
    /// The value of `default_statistics_target`.
    #[prost(uint32, optional, tag = "7")]
    pub target: Option<u32>,
    /// The number of rows that a VACUUM has counted after the analysis. The planner does not use it.
    #[prost(uint64, optional, tag = "8")]
    pub vacuum_rows: Option<u64>,
    /// The size of those rows, measured like `bytes`.
    #[prost(uint64, optional, tag = "9")]
    pub vacuum_bytes: Option<u64>,
}

impl Summary {
    /// Returns the rows and bytes that ANALYZE or VACUUM has counted last.
    pub fn latest_size(&self) -> (u64, u64) {
        (self.vacuum_rows.unwrap_or(self.rows), self.vacuum_bytes.unwrap_or(self.bytes))
    }
}

/// Estimates for one column.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct ColumnSummary {
    /// The share of NULLs, 0 to 1.
    #[prost(double, tag = "1")]
    pub null_share: f64,
    /// The estimated number of distinct values of the column in the whole table, not counting NULL.
    #[prost(double, tag = "2")]
    pub distinct: f64,
    /// The average size of the column's values without compression, in bytes.
    #[prost(uint32, tag = "3")]
    pub width: u32,
    /// The probability that two different rows have the same value, other than NULL. Unlike `1 / distinct`, it shows a
    /// few values that fill much of the table.
    #[prost(double, tag = "4")]
    pub collision_share: f64,
}

/// Draws a sample from the stored rows that it is shown.
#[derive(Default)]
pub struct Sampler {
    summary: Summary,
    sampled_rows: BinaryHeap<(u64, Vec<u8>, Bytes)>,
    drawn_bytes: usize,
    /// The smallest key hash that has been dropped from the sample. Rows with this or a greater hash are skipped.
    hash_cutoff: Option<u64>,
    /// The part of the sample over which expressions are computed, if it has long values that they read.
    pub(super) detoasted_rows: Option<Vec<(Vec<u8>, Bytes)>>,
}

fn hash(bytes: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(bytes);
    hasher.finish()
}

impl Sampler {
    pub(crate) fn consider_row(&mut self, key: &[u8], value: &[u8]) {
        let hash = hash(key);
        let bytes = key.len() + value.len();
        self.summary.rows += 1;
        self.summary.bytes += bytes as u64;

        if self.hash_cutoff.is_some_and(|bound| hash >= bound) {
            return;
        }
        self.sampled_rows.push((hash, key.to_vec(), Bytes::copy_from_slice(value)));
        self.drawn_bytes += bytes;
        self.thin_out(DRAWN_ROWS, DRAWN_BYTES);
    }

    /// Returns the number of rows that the sample is drawn from.
    pub(super) fn rows_seen(&self) -> u64 {
        self.summary.rows
    }

    /// Returns whether a sampled row has a long value.
    pub(super) fn has_long_values(&self) -> bool {
        self.sampled_rows.iter().any(|(_, _, value)| has_pointers(value))
    }

    /// Returns the keys and values of the sampled rows in an order in which the first rows are a sample too.
    pub(super) fn rows_by_hash(&self) -> Vec<(&[u8], &Bytes)> {
        let mut rows = Vec::from_iter(&self.sampled_rows);
        rows.sort_unstable();
        rows.into_iter().map(|(_, key, value)| (&key[..], value)).collect()
    }

    /// Returns the keys and values of the rows over which expressions are computed, ordered by key.
    pub(super) fn rows(&self) -> Vec<(&[u8], &Bytes)> {
        let mut rows = match &self.detoasted_rows {
            Some(rows) => Vec::from_iter(rows.iter().map(|(key, value)| (&key[..], value))),
            None => Vec::from_iter(self.sampled_rows.iter().map(|(_, key, value)| (&key[..], value))),
        };
        rows.sort_unstable_by_key(|(key, _)| *key);
        rows
    }

    fn thin_out(&mut self, rows: usize, bytes: usize) {
        while (self.sampled_rows.len() > rows || self.drawn_bytes > bytes)
            && let Some((hash, key, value)) = self.sampled_rows.pop()
        {
            self.drawn_bytes -= key.len() + value.len();
            self.hash_cutoff = Some(hash);
        }
    }

    pub(super) fn finish(mut self, table: &TableDescriptor) -> SqlResult<(Summary, SortedRun)> {
        /// Bytes of an encoded single value that are not payload: the row format's version and the field's tag.
        const FRAME_BYTES: usize = 2;

        let codec = TableCodec::new(table);
        let mut tallies = vec![(HashMap::<u64, usize>::new(), 0); table.columns.len()];
        for (_, key, value) in &self.sampled_rows {
            let row = codec.decode_keeping_pointers(key, value)?;
            let pointers = Pointers::of_row(value)?;
            for ((datum, column), (counts, bytes)) in
                row.iter().zip(&table.columns).zip(&mut tallies).filter(|((datum, _), _)| !datum.is_null())
            {
                let stored = alone(column, datum);
                *counts.entry(hash(&stored)).or_default() += 1;
                *bytes += pointers.get(column.id).map_or(stored.len() - FRAME_BYTES, |pointer| pointer.size as usize);
            }
        }

        let drawn = self.sampled_rows.len() as f64;
        for (column, (counts, bytes)) in table.columns.iter().zip(tallies).filter(|_| drawn > 0.0) {
            let values: usize = counts.values().sum();
            let distinct = estimate_ndistinct(counts.values().copied(), drawn / self.summary.rows as f64);
            let equal_pairs: usize = counts.values().map(|count| count * (count - 1)).sum();
            let summary = ColumnSummary {
                null_share: 1.0 - values as f64 / drawn,
                distinct,
                width: bytes.div_ceil(values.max(1)) as u32,
                collision_share: equal_pairs as f64 / (drawn * (drawn - 1.0)).max(1.0),
            };
            self.summary.columns.insert(column.id, summary);
        }

        self.thin_out(STORED_ROWS, STORED_BYTES);
        let mut rows = SortedRunBuilder::default();
        for (_, key, value) in &self.sampled_rows {
            rows.push(key, value);
        }
        Ok((self.summary, rows.sort()?))
    }
}
