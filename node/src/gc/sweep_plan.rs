//! Chooses the parts of a region that a GC sweep reads.
//!
//! A sweep costs as much for one updated row as for a million. So the part of each large table or index is sampled
//! first, and left out unless a twentieth of it is overwritten or deleted. PostgreSQL's `autovacuum_vacuum_scale_factor` and TiKV's
//! `gc.ratio-threshold` have the same purpose. Samples need no counters, so they hold after a restart, a split or a move.

use bytes::Bytes;
use kv::{
    gc::{GcSweep, PageLimit},
    mvcc::MvccError,
};
use proto::{Cf, KeyRange, Timestamp, keyspace};
use raftstore::engine::Engine;

use crate::region_size::{ESTIMATED_FROM_BYTES, SizeHistogramBuilder};

/// The number of consecutive records in a sample. There is one sample for each bucket of a size histogram.
const SAMPLE_RECORDS: usize = 128;
/// A large range is swept if at least one in so many of its records is garbage.
const GARBAGE_PART: u64 = 20;

/// The key ranges of a region that are worth a sweep. It is built in steps of a few milliseconds.
#[derive(Default)]
pub(super) struct SweepPlan {
    /// The part of the region that was not looked at yet.
    rest: Option<KeyRange>,
    /// A large range that is about to be sampled, and its unfinished histogram.
    candidate: Option<(KeyRange, SizeHistogramBuilder)>,
    /// The ranges to sweep, in key order.
    pub(super) ranges: Vec<KeyRange>,
    /// Whether a range was left out.
    pub(super) is_partial: bool,
}

impl SweepPlan {
    /// Begins the plan for a region's `range`. Call [`SweepPlan::advance`] until it is finished.
    pub(super) fn new(range: KeyRange) -> Self {
        SweepPlan { rest: Some(range), ..SweepPlan::default() }
    }

    /// Returns a finished plan that leaves nothing out.
    pub(super) fn complete(range: KeyRange) -> Self {
        SweepPlan { ranges: vec![range], ..SweepPlan::default() }
    }

    pub(super) fn is_finished(&self) -> bool {
        self.rest.is_none() && self.candidate.is_none()
    }

    /// Does the next step. Fails if the engine does, or if a sampled record does not decode.
    pub(super) fn advance(&mut self, engine: &dyn Engine) -> Result<(), MvccError> {
        if let Some((range, mut histogram)) = self.candidate.take() {
            if histogram.advance(engine)? {
                self.candidate = Some((range, histogram))
            } else {
                self.sample(engine, range, histogram.outline.buckets())?
            }
            return Ok(());
        }

        let Some(mut range) = self.rest.take() else { return Ok(()) };
        let is_large = |range: &KeyRange| {
            engine.family_size(Cf::Data, &range.start, &range.end).map(|bytes| bytes >= ESTIMATED_FROM_BYTES)
        };
        if is_large(&range)?
            && let Some(end) = first_index_end(engine, &range)?
        {
            self.rest = Some(KeyRange::new(end.clone(), std::mem::replace(&mut range.end, end)));
        }

        if is_large(&range)? {
            self.candidate = Some((range.clone(), SizeHistogramBuilder::new(engine, &range, 1)?))
        } else {
            self.include(range)
        }
        Ok(())
    }

    fn sample(&mut self, engine: &dyn Engine, range: KeyRange, buckets: &[(Bytes, u64)]) -> Result<(), MvccError> {
        let snapshot = engine.snapshot();
        let mut total_bytes = 0;
        let mut garbage_bytes = 0;
        for (start, bytes) in buckets {
            // Versions above the safe point count too. A sample of a hot row has no others.
            let limit = PageLimit { records: SAMPLE_RECORDS, garbage: usize::MAX };
            let page = GcSweep::new(Timestamp::MAX).page(&*snapshot, start, &range.end, limit)?;
            total_bytes += bytes;
            garbage_bytes += bytes * page.garbage.len() as u64 / page.records.max(1) as u64;
        }

        if garbage_bytes * GARBAGE_PART >= total_bytes {
            self.include(range);
        } else {
            self.is_partial = true;
        }
        Ok(())
    }

    fn include(&mut self, range: KeyRange) {
        match self.ranges.last_mut() {
            Some(last) if last.end == range.start => last.end = range.end,
            _ => self.ranges.push(range),
        }
    }
}

/// Returns the end of the first table or index that has a version in `range`, if it lies inside of `range`.
fn first_index_end(engine: &dyn Engine, range: &KeyRange) -> Result<Option<Bytes>, MvccError> {
    let snapshot = engine.snapshot();
    let mut cursor = snapshot.cursor(Cf::Data, &range.start, &range.end);
    let first_key = cursor.seek_to_first()?.then(|| cursor.key());
    let prefix = first_key.and_then(kv::codec::split_versioned).and_then(|(key, _)| keyspace::split_prefix(key));
    let end = prefix.map(|(keyspace, table, index, _)| keyspace::index_range(keyspace, table, index).end);
    Ok(end.filter(|end| *end > range.start && range.contains(end)))
}

#[cfg(test)]
mod tests {
    use kv::mvcc::{WriteKind, version};
    use proto::keyspace::{index_prefix, index_range};
    use raftstore::engine::{WriteBatch, WriteOp, memory::MemoryEngine};

    use super::*;

    const LARGE_ROWS: u32 = 50_000;

    fn write(engine: &MemoryEngine, table: u64, rows: impl Iterator<Item = u32>, ts: u64) {
        let put = |row: u32| {
            let key =
                kv::codec::versioned(&[&index_prefix(1, table, 0)[..], &row.to_be_bytes()].concat(), Timestamp(ts));
            WriteOp::Put(Cf::Data, key, version::record(WriteKind::Put, Timestamp(ts - 1), &[7; 200]))
        };
        engine.write(WriteBatch { ops: rows.map(put).collect() }).unwrap();
    }

    /// Returns the tables that a sweep reads.
    fn plan(engine: &MemoryEngine) -> Vec<u64> {
        let mut plan = SweepPlan::new(KeyRange::default());
        while !plan.is_finished() {
            plan.advance(engine).unwrap();
        }
        let is_swept = |table: &u64| plan.ranges.iter().any(|range| range.contains(&index_range(1, *table, 0).start));
        let tables = Vec::from_iter((1..=4).filter(is_swept));
        assert_eq!(plan.is_partial, tables.len() < 4);
        tables
    }

    #[test]
    fn small_tables_are_always_swept_and_large_ones_for_much_garbage() {
        let engine = MemoryEngine::new();
        for (table, rows) in [(1, 10), (2, LARGE_ROWS), (3, LARGE_ROWS), (4, 10)] {
            write(&engine, table, 0..rows, 10);
        }
        assert_eq!(plan(&engine), [1, 4]);

        write(&engine, 2, (0..LARGE_ROWS).step_by(100), 20);
        assert_eq!(plan(&engine), [1, 4]);
        write(&engine, 2, (0..LARGE_ROWS).step_by(10), 30);
        assert_eq!(plan(&engine), [1, 2, 4]);
        write(&engine, 3, 20_000..25_000, 40);
        assert_eq!(plan(&engine), [1, 2, 3, 4]);
    }

    #[test]
    fn the_versions_of_one_hot_row_are_noticed() {
        let engine = MemoryEngine::new();
        write(&engine, 1, 0..LARGE_ROWS, 10);
        (11..10_000).for_each(|ts| write(&engine, 1, std::iter::once(777), ts));
        assert!(plan(&engine).contains(&1));
    }
}
