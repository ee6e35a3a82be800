//! A column block: the cached rows of a key range in columnar form. It is built from an engine snapshot. Keys that were
//! written later are read from the engine, and merged into the results.

use std::ops::Range;

use bytes::Bytes;
use proto::{
    KeyRange, Timestamp,
    wire::{Interval, LockRecord},
};
use raftstore::engine::Snapshot;

use super::{BlockLimits, keys::PrefixCompressedKeys};
use crate::{
    ScanChunk, StoreScan,
    mvcc::{BypassedLocks, MvccError, Reader},
    sorted_run::common_prefix_len,
};

/// A block ends after this many bytes of stored rows, so that its columns fit into a message.
const ROW_BYTES: usize = 4 << 20;

/// The rows of a key range at one timestamp, in columnar form. Immutable.
pub struct Block {
    /// The key range that the block covers completely.
    pub range: KeyRange,
    /// The timestamp at which the block's rows were read. Only scans at this timestamp or later may use the block.
    pub ts: Timestamp,
    /// The encoded description of the pushed-down scan that the columns were built for.
    pub spec: Bytes,
    /// The block's memory use, in bytes.
    pub bytes: usize,
    keys: PrefixCompressedKeys,
    columns: ScanChunk,
    statistics: Vec<Interval>,
}

/// The context of a read from column blocks.
pub struct BlockRead<'a> {
    /// The engine snapshot from which rows and locks are read.
    pub snapshot: &'a dyn Snapshot,
    /// The SQL layer's implementation of pushed-down scans, which builds the columns.
    pub scan: &'a dyn StoreScan,
    /// The timestamp at which the scan reads.
    pub ts: Timestamp,
}

/// The current values of the keys that have changed since a column block was built, in key order. A scan uses them
/// instead of the block's rows. `None` means that the key has no row.
pub struct DeltaLayer(Vec<(Bytes, Option<Bytes>)>);

/// A piece of a scan's result page: either consecutive rows of the block, or one newer row from the `DeltaLayer`.
enum BlockSlice<'a> {
    Kept(Range<usize>),
    Newer(&'a [u8], &'a [u8]),
}

impl DeltaLayer {
    /// Reads `keys` from the row store, or returns the first lock that blocks the read. Returns `None` if the values
    /// are too large for one page of scan results.
    pub fn read(
        read: &BlockRead<'_>,
        keys: &[Bytes],
        seen: &BypassedLocks,
    ) -> Result<Result<Option<DeltaLayer>, LockRecord>, MvccError> {
        let reader = Reader::for_keys(read.snapshot, keys);
        let (mut rows, mut bytes) = (Vec::with_capacity(keys.len()), 0);
        for key in keys {
            let value = match reader.read(key, read.ts, seen)? {
                Ok(value) => value,
                Err(lock) => return Ok(Err(lock)),
            };
            bytes += value.as_ref().map_or(0, Bytes::len);
            if bytes > ROW_BYTES {
                return Ok(Ok(None));
            }
            rows.push((key.clone(), value));
        }
        Ok(Ok(Some(DeltaLayer(rows))))
    }
}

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
        let (mut keys, mut bytes) = (PrefixCompressedKeys::new(common_prefix_len(&range.start, &range.end)), 0);
        let walked =
            Reader::new(read.snapshot).committed(range, read.ts, limits.max_outdated_keys(), |key, value| {
                sink.push(key, value).map_err(MvccError::Pushdown)?;
                keys.push(key);
                bytes += key.len() + value.len();
                Ok(keys.len() < limits.rows && bytes < ROW_BYTES)
            })?;
        let Some(walked) = walked else { return Ok(None) };
        let columns = sink.finish().map_err(MvccError::Pushdown)?;
        Ok(Some((Block::new(read, walked.range, walked.newest_ts, spec, keys, columns)?, walked.changed)))
    }

    fn new(
        read: &BlockRead<'_>,
        range: KeyRange,
        ts: Timestamp,
        spec: Bytes,
        keys: PrefixCompressedKeys,
        columns: ScanChunk,
    ) -> Result<Block, MvccError> {
        // Copy the request's bytes: they may be slices that keep a large buffer alive.
        let (range, spec) = (KeyRange::new(range.start.to_vec(), range.end.to_vec()), Bytes::from(spec.to_vec()));
        let keys = keys.into_compressed(common_prefix_len(&range.start, &range.end));
        let columns = read.scan.compress(&columns).map_err(MvccError::Pushdown)?;
        let bytes = read.scan.bytes(&columns) + keys.bytes() + spec.len();
        let statistics = read.scan.statistics(&columns, &spec).map_err(MvccError::Pushdown)?;
        Ok(Block { range, ts, spec, bytes, keys, columns, statistics })
    }

    /// Returns whether the block's size suits the cache. Small blocks are not worth caching, and a block can grow too
    /// large as new rows are merged into it.
    pub(super) fn is_worth_keeping(&self, limits: BlockLimits) -> bool {
        let rows = self.keys.len();
        (limits.least_rows()..=2 * limits.rows).contains(&rows) && self.bytes <= 4 * ROW_BYTES
    }

    /// Returns the rows in the key range `part` in columnar form, and their number. `spec` selects the columns. `layer`
    /// supplies the current values of the keys that were written after the block was built.
    ///
    /// If the block's min/max statistics show that none of its rows matches the filter `intervals`, only the rows of
    /// `layer` are returned.
    pub fn page(
        &self,
        read: &BlockRead<'_>,
        part: &KeyRange,
        (spec, intervals): (&Bytes, &[Interval]),
        layer: &DeltaLayer,
    ) -> Result<(ScanChunk, u64), MvccError> {
        let mut pieces = self.page_slices(part, layer);
        if self.rules_out(intervals) {
            pieces.retain(|piece| matches!(piece, BlockSlice::Newer(..)));
        }
        self.assemble(read.scan, spec, &pieces).map_err(MvccError::Pushdown)
    }

    /// Returns whether the block's min/max statistics show that no row can match the column ranges `intervals`.
    pub fn rules_out(&self, intervals: &[Interval]) -> bool {
        intervals.iter().any(|interval| {
            let statistics = self.statistics.iter().find(|statistics| statistics.column == interval.column);
            statistics.is_some_and(|held_statistics| {
                held_statistics.greatest < interval.least || interval.greatest < held_statistics.least
            })
        })
    }

    /// Builds a new block from this one and `layer`, which has the current values of all keys written since. Also
    /// returns the keys for which even the new block may be outdated, because they have a lock or a newer version.
    pub fn fold(&self, read: &BlockRead<'_>, layer: &DeltaLayer) -> Result<(Block, Vec<Bytes>), MvccError> {
        let reader = Reader::new(read.snapshot);
        let mut changed = Vec::new();
        for (key, _) in &layer.0 {
            // A locked key stays marked as outdated. So if `layer` has an uncommitted write of the reading transaction,
            // no other transaction reads that value from the new block.
            if reader.lock(key)?.is_some() || reader.newest(key)?.is_some_and(|newest| newest.commit_ts > read.ts) {
                changed.push(key.clone());
            }
        }
        let (pieces, mut keys) =
            (self.page_slices(&self.range, layer), PrefixCompressedKeys::new(self.keys.prefix_len()));
        for piece in &pieces {
            match piece {
                BlockSlice::Kept(rows) => rows.clone().for_each(|at| keys.push_suffix(self.keys.suffix(at))),
                BlockSlice::Newer(key, _) => keys.push(key),
            }
        }
        let (columns, _) = self.assemble(read.scan, &self.spec, &pieces).map_err(MvccError::Pushdown)?;
        Ok((Block::new(read, self.range.clone(), read.ts, self.spec.clone(), keys, columns)?, changed))
    }

    fn page_slices<'a>(&self, part: &KeyRange, layer: &'a DeltaLayer) -> Vec<BlockSlice<'a>> {
        let end = if part.end == self.range.end { self.keys.len() } else { self.keys.find(&part.end).start };
        let (mut pieces, mut next) = (Vec::new(), self.keys.find(&part.start).start);
        for (key, value) in &layer.0 {
            let replaced = self.keys.find(key);
            pieces.push(BlockSlice::Kept(next..replaced.start));
            pieces.extend(value.as_ref().map(|value| BlockSlice::Newer(key, value)));
            next = replaced.end;
        }
        pieces.push(BlockSlice::Kept(next..end));
        pieces
    }

    fn assemble(
        &self,
        scan: &dyn StoreScan,
        spec: &Bytes,
        pieces: &[BlockSlice<'_>],
    ) -> Result<(ScanChunk, u64), String> {
        let projected = scan.project(&self.columns, &self.spec, spec)?;
        if matches!(pieces, [BlockSlice::Kept(rows)] if rows.len() == self.keys.len()) {
            return Ok((projected, self.keys.len() as u64));
        }
        let (mut sink, mut newer, mut slices) = (scan.start(spec)?, 0, Vec::with_capacity(pieces.len()));
        for piece in pieces {
            slices.push(match piece {
                BlockSlice::Kept(rows) => (0, rows.clone()),
                BlockSlice::Newer(key, value) => {
                    sink.push(key, value)?;
                    newer += 1;
                    (1, newer - 1..newer)
                }
            });
        }
        let rows = slices.iter().map(|(_, rows)| rows.len() as u64).sum();
        Ok((scan.splice(&[projected, sink.finish()?], &slices)?, rows))
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, time::Duration};

    use super::*;
    use crate::blocks::BlockCache;

    #[test]
    fn a_block_of_changing_rows_is_warmed_only_while_queries_read_it() {
        let at = |seconds| raftstore::Instant(Duration::from_secs(seconds));
        let (range, keys) = (KeyRange::default(), PrefixCompressedKeys::new(0));
        let (ts, spec) = (Timestamp::ZERO, Bytes::new());
        let block = Arc::new(Block { range, ts, spec, bytes: 1, keys, columns: Arc::new(()), statistics: Vec::new() });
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
