//! A column block: the cached rows of a key range in columnar form, built from an engine snapshot.

use std::ops::Range;

use bytes::Bytes;
use proto::{KeyRange, Timestamp, wire::Interval};

use super::{BlockLimits, BlockRead, DeltaLayer, MAX_BLOCK_BYTES, delta::RowSlice, keys::PrefixCompressedKeys};
use crate::{
    ScanChunk, StoreScan,
    storage::{
        mvcc::{MvccError, Reader},
        sorted_run::common_prefix_len,
    },
};

/// The rows of a key range at one timestamp, in columnar form. Immutable.
pub struct Block {
    /// The key range that the block covers completely.
    pub range: KeyRange,
    /// No row of the block was committed above this timestamp. Only scans at it or later may use the block.
    pub ts: Timestamp,
    /// The encoded description of the pushed-down scan that the columns were built for.
    pub spec: Bytes,
    /// The block's memory use, in bytes.
    pub bytes: usize,
    keys: PrefixCompressedKeys,
    columns: ScanChunk,
    column_bounds: Vec<Interval>,
}

/// The sources of a [`Slice`].
const SLICE_SOURCE_BLOCK: usize = 0;
const SLICE_SOURCE_DELTA: usize = 1;

impl Block {
    /// Builds a column block from the first rows of `range`. Also returns the keys for which the block may be outdated,
    /// because they have a lock or a newer version. Returns `None` if there are too many such keys.
    pub fn build(
        read: &BlockRead<'_>,
        range: &KeyRange,
        spec: Bytes,
        limits: BlockLimits,
    ) -> Result<Option<(Block, Vec<Bytes>)>, MvccError> {
        let mut sink = read.scan.start(&spec).map_err(MvccError::Pushdown)?;
        let mut keys = PrefixCompressedKeys::new(common_prefix_len(&range.start, &range.end));
        let mut bytes = 0;
        // Collect the committed rows until the block is full. The walk reports the part of `range` that they cover.
        let walk = Reader::new(read.snapshot).committed(range, read.ts, limits.max_outdated_keys(), |key, value| {
            sink.push(key, value).map_err(MvccError::Pushdown)?;
            keys.push(key);
            bytes += key.len() + value.len();
            Ok(keys.len() < limits.rows && bytes < MAX_BLOCK_BYTES)
        })?;
        let Some(walk) = walk else { return Ok(None) };

        let columns = sink.finish().map_err(MvccError::Pushdown)?;
        Ok(Some((Block::new(read, walk.range, walk.newest_ts, spec, keys, columns)?, walk.changed)))
    }

    /// Compresses the keys and columns into a block, and computes each column's minimum and maximum.
    fn new(
        read: &BlockRead<'_>,
        range: KeyRange,
        ts: Timestamp,
        spec: Bytes,
        keys: PrefixCompressedKeys,
        columns: ScanChunk,
    ) -> Result<Block, MvccError> {
        // Copy the request's bytes: they may be slices that keep a large buffer alive.
        let range = KeyRange::new(range.start.to_vec(), range.end.to_vec());
        let spec = Bytes::from(spec.to_vec());

        let keys = keys.strip_common_prefix(common_prefix_len(&range.start, &range.end));
        let columns = read.scan.compress(&columns).map_err(MvccError::Pushdown)?;
        let bytes = read.scan.bytes(&columns) + keys.memory_bytes() + spec.len();
        let statistics = read.scan.statistics(&columns, &spec).map_err(MvccError::Pushdown)?;
        Ok(Block { range, ts, spec, bytes, keys, columns, column_bounds: statistics })
    }

    /// Returns whether the block's size suits the cache. Small blocks are not worth caching, and a block can grow too
    /// large as new rows are merged into it.
    pub(super) fn has_cacheable_size(&self, limits: BlockLimits) -> bool {
        let rows = self.keys.len();
        (limits.min_block_rows()..=2 * limits.rows).contains(&rows) && self.bytes <= 4 * MAX_BLOCK_BYTES
    }

    /// Returns the rows in the key range `part` in columnar form, and their number. `spec` selects the columns. The
    /// rows of `delta` replace the block's.
    ///
    /// If the block's min/max statistics show that none of its rows matches the filter `intervals`, only the rows of
    /// `delta` are returned.
    pub fn page(
        &self,
        read: &BlockRead<'_>,
        part: &KeyRange,
        (spec, intervals): (&Bytes, &[Interval]),
        delta: &DeltaLayer,
    ) -> Result<(ScanChunk, u64), MvccError> {
        // The slices of the whole range are the same for every scan, so the layer keeps them.
        let mut slices = if *part == self.range {
            delta.merged_row_order.get_or_init(|| self.row_slices_in(part, delta)).clone()
        } else {
            self.row_slices_in(part, delta)
        };
        if self.rules_out(intervals) {
            slices.retain(|(source, _)| *source == SLICE_SOURCE_DELTA);
        }

        let chunk = self.columns_from_row_slices(read.scan, spec, delta, &slices).map_err(MvccError::Pushdown)?;
        Ok((chunk, slices.iter().map(|(_, rows)| rows.len() as u64).sum()))
    }

    /// Returns whether the block's min/max statistics show that no row can match the column ranges `intervals`.
    pub fn rules_out(&self, intervals: &[Interval]) -> bool {
        intervals.iter().any(|interval| {
            let statistics = self.column_bounds.iter().find(|statistics| statistics.column == interval.column);
            statistics.is_some_and(|bounds| bounds.greatest < interval.least || interval.greatest < bounds.least)
        })
    }

    /// Builds a new block from this one and `delta`, which must cover the block's whole range. Also returns the keys
    /// for which even the new block may be outdated. They include the uncommitted writes of the reading transaction, so
    /// no other transaction reads those from the new block.
    pub fn merge(&self, read: &BlockRead<'_>, delta: &DeltaLayer) -> Result<(Block, Vec<Bytes>), MvccError> {
        let slices = self.row_slices_in(&self.range, delta);
        // Collect the keys in the order of the merged rows. Deleted keys have no row, so they are left out.
        let mut keys = PrefixCompressedKeys::new(self.keys.prefix_len());
        let mut delta_keys = delta.rows.iter().filter(|(_, row)| row.value.is_some());
        for (source, rows) in &slices {
            if *source == SLICE_SOURCE_BLOCK {
                for row in rows.clone() {
                    keys.push_suffix(self.keys.suffix(row));
                }
            } else {
                for (key, _) in delta_keys.by_ref().take(rows.len()) {
                    keys.push(key);
                }
            }
        }

        let columns =
            self.columns_from_row_slices(read.scan, &self.spec, delta, &slices).map_err(MvccError::Pushdown)?;
        let block =
            Block::new(read, self.range.clone(), self.ts.max(delta.max_commit_ts), self.spec.clone(), keys, columns)?;
        Ok((block, delta.locked_or_newer_keys.clone()))
    }

    /// Returns the rows of `part` in key order. No slice is empty.
    fn row_slices_in(&self, part: &KeyRange, delta: &DeltaLayer) -> Vec<RowSlice> {
        let mut slices = Vec::<RowSlice>::new();
        // Appends rows, and joins them to the last slice if they continue it.
        let mut push = |source, rows: Range<usize>| {
            if rows.is_empty() {
                return;
            }
            match slices.last_mut() {
                Some((last_source, last)) if *last_source == source && last.end == rows.start => last.end = rows.end,
                _ => slices.push((source, rows)),
            }
        };

        let mut next_block_row = self.keys.find(&part.start).start;
        let mut next_delta_row = 0;
        for (key, row) in &delta.rows {
            // A deleted key has no row in the layer's columns, and only hides the block's row.
            let delta_rows = next_delta_row..next_delta_row + usize::from(row.value.is_some());
            next_delta_row = delta_rows.end;
            if part.contains(key) {
                let replaced_rows = self.keys.find_from_row(next_block_row, key);
                push(SLICE_SOURCE_BLOCK, next_block_row..replaced_rows.start);
                push(SLICE_SOURCE_DELTA, delta_rows);
                next_block_row = replaced_rows.end;
            }
        }

        let end = if part.end == self.range.end { self.keys.len() } else { self.keys.find(&part.end).start };
        push(SLICE_SOURCE_BLOCK, next_block_row..end);
        slices
    }

    /// Builds the columns that the scan `spec` needs from `slices`, which are row ranges of this block and of `delta`.
    fn columns_from_row_slices(
        &self,
        scan: &dyn StoreScan,
        spec: &Bytes,
        delta: &DeltaLayer,
        slices: &[RowSlice],
    ) -> Result<ScanChunk, String> {
        let block_rows = scan.project(&self.columns, &self.spec, spec)?;
        if slices == [(SLICE_SOURCE_BLOCK, 0..self.keys.len())] {
            return Ok(block_rows);
        }

        let delta_rows = match &delta.columns {
            Some(columns) => scan.project(columns, &self.spec, spec)?,
            None => scan.start(spec)?.finish()?,
        };
        scan.splice(&[block_rows, delta_rows], slices)
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, time::Duration};

    use super::*;
    use crate::caches::blocks::BlockCache;

    fn at(seconds: u64) -> raftstore::Instant {
        raftstore::Instant(Duration::from_secs(seconds))
    }

    fn block_of_all_keys(rows: u64) -> Arc<Block> {
        let range = KeyRange::default();
        let mut keys = PrefixCompressedKeys::new(0);
        for row in 0..rows {
            keys.push(&row.to_be_bytes());
        }
        let ts = Timestamp::ZERO;
        let spec = Bytes::new();
        Arc::new(Block { range, ts, spec, bytes: 1, keys, columns: Arc::new(()), column_bounds: Vec::new() })
    }

    #[test]
    fn transactions_drop_a_block_early_unless_a_query_has_read_it() {
        let write = |row: u64| {
            let key = crate::storage::codec::versioned(&row.to_be_bytes(), Timestamp(1));
            raftstore::engine::WriteOp::Put(proto::Cf::Data, key, Bytes::new())
        };

        for is_read in [false, true] {
            let block = block_of_all_keys(4096);
            let mut cache = BlockCache::new(BlockLimits { rows: 4096, ..BlockLimits::default() });
            let watch = cache.watch(&block.range);
            cache.offer(watch, &block, &[], at(0));
            if is_read {
                cache.note_scan(b"a", at(1));
            }

            cache.written(&Vec::from_iter((0..100).map(write)));
            assert!(cache.bytes() > 0);
            cache.written(&Vec::from_iter((100..300).map(write)));
            assert_eq!(cache.bytes() > 0, is_read);
        }
    }

    #[test]
    fn a_block_of_changing_rows_is_warmed_only_while_queries_read_it() {
        let block = block_of_all_keys(0);
        let mut cache = BlockCache::new(BlockLimits { rows: 8, ..BlockLimits::default() });

        for (changed_keys, count) in [(vec![], 1), (vec![Bytes::from("a")], 0)] {
            let watch = cache.watch(&block.range);
            cache.offer(watch, &block, &changed_keys, at(0));
            assert_eq!(cache.blocks_to_warm(&block.range, at(1)).len(), count);
        }
        cache.note_scan(b"a", at(2));
        assert_eq!([3, 400].map(|second| cache.blocks_to_warm(&block.range, at(second)).len()), [1, 0]);
    }
}
