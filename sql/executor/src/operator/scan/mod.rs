//! Scans of stored tables: sequential, by an index, index-only, by a set of row keys, and by distance.
//!
//! A lookup join calls `prefetch` to queue the inner scans for a batch of outer rows. The first of these scans that
//! needs data then fetches it for the whole queue.

mod corrections;
mod key_set;
mod long_values;
mod nearest;
mod neighbours;
mod output;
mod sample;

use std::collections::VecDeque;

use bytes::Bytes;
use catalog::{
    error::{SqlError, SqlResult},
    oids,
};
use pg::Value;
use planner::plan::{Access, IndexScan, KeySet, NearestIndex, NearestScan, Scan, Spans};
use smallvec::SmallVec;
use table::{
    codec::IndexCodec,
    counters::{Counter, ScanCounter},
    read::cursor::{FIRST_BATCH_ROWS, IndexCursor, IndexRead, Step},
    toast::has_pointers,
};

pub(super) use self::long_values::fetch_deferred_values;
use self::{
    corrections::OldVersionMerger, key_set::SortedRowKeys, long_values::LongValueReader, nearest::VectorSearch,
    neighbours::SpatialKnnSearch, output::ScanProjection, sample::Sampler,
};
use crate::execution::{Demand, Execution, Operator, ReadAndLockState, TypedPlanNode};

/// The maximum number of future rescans that `prefetch` queues. It exceeds a lookup join's batch size, so it only
/// matters if the join never runs the rescans that it announced.
const MAX_PREFETCH_HINTS: usize = 2048;

/// A future rescan that a lookup join has announced through `prefetch`.
struct PrefetchHint {
    /// The serialized values of the outer row's columns, which identify the rescan when it starts.
    outer_values: SmallVec<u8, 24>,
    /// The error from evaluating the rescan's index bounds, if any. It is raised only if the rescan takes place.
    deferred_error: Option<Box<SqlError>>,
}

#[derive(Default)]
pub(super) struct ScanState {
    cursor: IndexCursor,
    prefetch_hints: VecDeque<PrefetchHint>,
    /// The cursors of the future rescans that `prefetch` has queued, one for each entry of `prefetch_hints`.
    prefetched_cursors: VecDeque<IndexCursor>,
    /// Whether a rescan has searched the prefetch queue since the last `prefetch` call. If so, the next call begins a
    /// new batch, and first clears the queue.
    prefetch_queue_was_searched: bool,
    outer_values_buffer: Vec<u8>,
    /// For a scan that combines several indexes (a bitmap scan): the collected row keys that have not been fetched yet.
    bitmap_row_keys: Option<Box<SortedRowKeys>>,
    /// For a scan of a vector index: the search that supplies the keys for `cursor`.
    vector_search: Option<Box<VectorSearch>>,
    /// For a scan of a spatial index by distance: the search that supplies the rows for `cursor`.
    spatial_knn_search: Option<Box<SpatialKnnSearch>>,
    /// Whether the filter's last condition is skipped, because the inverted index search already guarantees it; see
    /// [`Scan::proves_last_condition`].
    skips_last_filter_condition: bool,
    sampler: Option<Sampler>,
    projection: Option<ScanProjection>,
    /// Created for the first row that has a long value.
    long_values: Option<Box<LongValueReader>>,
    old_version_merger: Option<Box<OldVersionMerger>>,
    estimated_row_bytes: usize,
    /// For a full scan that has not ended: the count of its rows for `seq_tup_read`.
    seq_scan_counter: Option<ScanCounter>,
}

impl Operator for ScanState {
    type Node = Scan;

    fn rescan(&mut self, node: TypedPlanNode<Scan>, execution: &mut Execution, demand: Demand) -> SqlResult<()> {
        // Corrections are the rows to add or hide where storage differs from what the snapshot must see.
        // The corrections are loaded once, by the first run. A search by distance loads its own.
        if self.projection.is_none() && !matches!(node.access, Access::Nearest(_)) {
            self.old_version_merger = OldVersionMerger::new(&node, execution)?;
        }
        let output =
            self.projection.get_or_insert_with(|| ScanProjection::new(&node, self.old_version_merger.is_some()));
        output.restart();
        if let Some(merge) = &mut self.old_version_merger {
            merge.reset_for_rescan(&node, execution)?;
        }
        if let Some(sample) = &node.sample {
            self.sampler = Some(Sampler::new(sample, self.sampler, execution)?);
        }

        if let Some(long_values) = &mut self.long_values {
            long_values.end_streak();
        }

        self.bitmap_row_keys = None;
        self.seq_scan_counter = None;
        let batch_rows = first_batch_rows(&node, demand);
        self.cursor = match &node.access {
            Access::Index(scan) => self.start_index_scan(node, scan, batch_rows, execution)?,
            Access::Nearest(scan) => self.start_knn_scan(node, scan, demand, batch_rows, execution)?,
            Access::KeySet(set) => self.start_key_set_scan(node, set, batch_rows, execution)?,
        };
        Ok(())
    }

    fn next(&mut self, node: TypedPlanNode<Scan>, execution: &mut Execution) -> SqlResult<bool> {
        if let Some(deferred) = &node.deferred_columns {
            execution.set(deferred.stored_row, Value::Null);
        }

        loop {
            if self.old_version_merger.is_some() && self.next_row_merging_old_versions(node, execution)? {
                return Ok(true);
            }

            let step = self.cursor.step();
            match (&step, &mut self.seq_scan_counter) {
                (Step::Row(..), Some(counter)) => counter.rows += 1,
                (Step::Row(..), None) => execution.state.reader.counters().count_rows_read(1),
                _ => {}
            }

            match step {
                // A cursor that reads a key set as a range also returns the rows between its keys.
                Step::Row(key, _) if self.bitmap_row_keys.as_mut().is_some_and(|keys| !keys.contains(key)) => {}
                // The merge returns this row later, through `next_row_merging_old_versions`.
                Step::Row(key, value) if let Some(merge) = &mut self.old_version_merger => {
                    merge.merge_next_index_row(&node, key, value, execution)?
                }
                Step::Row(key, _) if self.sampler.is_some_and(|sampler| !sampler.is_sampled(key)) => {}
                Step::Row(key, value) => {
                    if let (Some(nearest), Access::Nearest(scan)) = (&mut self.vector_search, &node.access) {
                        execution.set(scan.distance.column, nearest.distance_of(key));
                    }
                    let skips_last_condition = self.skips_last_filter_condition;
                    let Some(output) = &mut self.projection else { return Ok(false) };
                    let passes = if has_pointers(value) && !output.is_index_only() {
                        let row = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
                        self.decode_row_with_pointers(node, row, skips_last_condition, execution)?
                    } else {
                        output.decode_and_filter(&node, key, value, skips_last_condition, execution)?
                    };
                    if passes {
                        return Ok(true);
                    }
                    execution.record(node.header, |metrics| metrics.removed_rows += 1);
                }
                Step::Pending => self.fetch_batch(node, execution)?,
                // The cursor has ended. A search by distance or a key set may supply another.
                Step::End if let (Some(nearest), Access::Nearest(scan)) = (&mut self.vector_search, &node.access) => {
                    let needs_rows = !self.projection.as_ref().is_some_and(ScanProjection::reads_only_key);
                    let Some(cursor) = nearest.cursor_for_next_rows(node, scan, needs_rows, execution)? else {
                        return Ok(false);
                    };
                    self.cursor = cursor;
                }
                Step::End
                    if let (Some(search), Access::Nearest(scan)) = (&mut self.spatial_knn_search, &node.access) =>
                {
                    let Some(cursor) = search.cursor_for_next_rows(node, scan, execution)? else { return Ok(false) };
                    self.cursor = cursor;
                }
                Step::End => {
                    match self.bitmap_row_keys.as_mut().map_or(Ok(None), |keys| keys.cursor_for_next_rows())? {
                        Some(cursor) => self.cursor = cursor,
                        // The old row versions that sort after the last stored row are still to be returned.
                        None if self
                            .old_version_merger
                            .as_mut()
                            .is_some_and(|merge| merge.queue_remaining_old_versions()) => {}
                        None => {
                            self.seq_scan_counter = None;
                            return Ok(false);
                        }
                    }
                }
            }
            execution.tick()?;
        }
    }

    fn prefetch(&mut self, node: TypedPlanNode<Scan>, execution: &mut Execution, demand: Demand) {
        let Access::Index(scan) = &node.access else { return };
        // A scan that does not depend on the outer row has nothing to batch.
        if scan.is_unbounded() || node.header.outer_columns.is_empty() {
            return;
        }

        // A used queue belongs to the previous batch of outer rows. A full one means that the rescans never came.
        if std::mem::take(&mut self.prefetch_queue_was_searched) || self.prefetched_cursors.len() == MAX_PREFETCH_HINTS
        {
            self.prefetch_hints.clear();
            self.prefetched_cursors.clear();
        }

        // A prefetch must not fail, so an error is kept until its rescan takes place.
        let (cursor, error) = match open_cursor(scan, first_batch_rows(&node, demand), execution) {
            Ok(cursor) => (cursor, None),
            Err(error) => (IndexCursor::default(), Some(Box::new(error))),
        };

        // The outer row's values let the rescan find its cursor in the queue.
        self.outer_values_buffer.clear();
        execution.serialize(&node.header.outer_columns, &mut self.outer_values_buffer);
        self.prefetch_hints.push_back(PrefetchHint {
            outer_values: SmallVec::from(&self.outer_values_buffer[..]),
            deferred_error: error,
        });
        self.prefetched_cursors.push_back(cursor);
    }
}

impl ScanState {
    /// Returns the cursor for a scan of one index, or of the table in primary key order.
    fn start_index_scan(
        &mut self,
        node: TypedPlanNode<Scan>,
        scan: &IndexScan,
        batch_rows: usize,
        execution: &mut Execution,
    ) -> SqlResult<IndexCursor> {
        let is_primary_key = scan.bounds.index.is_none();
        // Count the scan for the statistics views. A sequential scan also counts its rows.
        count_scan_in_statistics(&node, scan.bounds.index.as_deref(), scan.is_unbounded(), execution);
        if is_primary_key && scan.is_unbounded() {
            self.seq_scan_counter = execution.state.reader.scan_counter(node.table.id);
        }

        let cursor = match self.take_prefetched_cursor(node, execution) {
            Some(cursor) => cursor?,
            None => open_cursor(scan, batch_rows, execution)?,
        };

        // An UPDATE or DELETE of one row may want it locked by the request that reads it.
        if is_primary_key
            && self.old_version_merger.is_none()
            && let Some(key) = cursor.single_key()
            && let Some(locked_row) = read_with_lock(node, key, execution)?
        {
            return Ok(locked_row);
        }
        Ok(cursor)
    }

    /// Starts a search by distance. Returns an empty cursor, at whose end `next` asks the search for the first rows.
    fn start_knn_scan(
        &mut self,
        node: TypedPlanNode<Scan>,
        scan: &NearestScan,
        demand: Demand,
        batch_rows: usize,
        execution: &mut Execution,
    ) -> SqlResult<IndexCursor> {
        let is_unbounded = false;
        count_scan_in_statistics(&node, Some(&*scan.index), is_unbounded, execution);
        match scan.definition {
            NearestIndex::Vector(index) => {
                let search = VectorSearch::new(&node, scan, index, demand, batch_rows, execution)?;
                self.vector_search = Some(Box::new(search));
            }
            NearestIndex::Spatial(key_position, key) => {
                let search = SpatialKnnSearch::new(node, scan, (key_position, key), batch_rows, execution)?;
                self.spatial_knn_search = Some(Box::new(search));
            }
        }
        Ok(IndexCursor::default())
    }

    /// Collects the row keys of a bitmap scan, and returns an empty cursor, at whose end `next` fetches their rows. If
    /// the indexes cannot narrow down the rows, returns a cursor over the whole table instead.
    fn start_key_set_scan(
        &mut self,
        node: TypedPlanNode<Scan>,
        set: &KeySet,
        batch_rows: usize,
        execution: &mut Execution,
    ) -> SqlResult<IndexCursor> {
        // An inverted index search may be exact, which makes rechecking its condition for each row needless.
        self.skips_last_filter_condition =
            node.proves_last_condition(execution).map_err(|error| execution.subplan_error_or(error))?;

        let spans = set.resolve(&node.table, execution).map_err(|error| execution.subplan_error_or(error))?;
        if let Some(spans) = spans {
            self.bitmap_row_keys = Some(Box::new(SortedRowKeys::collect(node, spans, batch_rows, execution)?));
            return Ok(IndexCursor::default());
        }

        let is_unbounded = true;
        count_scan_in_statistics(&node, None, is_unbounded, execution);
        self.seq_scan_counter = execution.state.reader.scan_counter(node.table.id);
        Ok(IndexCursor::of_ranges(vec![node.table.rows()], batch_rows))
    }

    /// Loads the next row that passes the filter, for a scan that merges old row versions (`old_version_merger`) into
    /// the index's rows. Returns `false` if more rows must first be read from the index.
    #[cold]
    fn next_row_merging_old_versions(
        &mut self,
        node: TypedPlanNode<Scan>,
        execution: &mut Execution,
    ) -> SqlResult<bool> {
        // The merged rows include old versions that the index search has not tested, so the whole filter applies.
        let skips_last_condition = false;
        while let Some(row) = self.old_version_merger.as_mut().and_then(|merge| merge.pop_next_row_in_index_order()) {
            if self.sampler.is_none_or(|sampler| sampler.is_sampled(&row.key))
                && self.decode_row_with_pointers(node, (row.key, row.value), skips_last_condition, execution)?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Decodes a row that may have long values, and returns whether it passes the filter.
    #[inline(never)]
    fn decode_row_with_pointers(
        &mut self,
        node: TypedPlanNode<Scan>,
        (key, value): (Bytes, Bytes),
        skips_last_condition: bool,
        execution: &mut Execution,
    ) -> SqlResult<bool> {
        let Some(output) = &mut self.projection else { return Ok(false) };
        let long_values = self.long_values.get_or_insert_with(|| Box::new(LongValueReader::new(&node)));
        if !long_values.is_needed_for(&node, &value)? {
            return output.decode_and_filter(&node, &key, &value, skips_last_condition, execution);
        }

        let mut has_fetched = false;
        let row = (&key[..], &value[..]);
        let passes = output.decode_and_filter_long_row(&node, row, skips_last_condition, execution, |execution| {
            has_fetched = true;
            long_values.fetch(&node, &txn_of(node, execution), &value, &self.cursor, execution)
        })?;
        if !has_fetched {
            long_values.end_streak();
        }
        if passes && let Some(deferred) = &node.deferred_columns {
            execution.set(deferred.stored_row, Value::Bytea(value.to_vec()));
        }
        Ok(passes)
    }

    /// Returns the cursor that `prefetch` queued for the rescan that is now starting; `None` if it queued none. Cursors
    /// queued before that one are dropped, because the join has skipped those rescans.
    fn take_prefetched_cursor(
        &mut self,
        node: TypedPlanNode<Scan>,
        execution: &Execution,
    ) -> Option<SqlResult<IndexCursor>> {
        if self.prefetch_hints.is_empty() {
            return None;
        }
        self.prefetch_queue_was_searched = true;

        self.outer_values_buffer.clear();
        execution.serialize(&node.header.outer_columns, &mut self.outer_values_buffer);
        let skipped_rescans =
            self.prefetch_hints.iter().position(|hint| *hint.outer_values == *self.outer_values_buffer)?;
        for _ in 0..skipped_rescans {
            self.prefetch_hints.pop_front();
            self.prefetched_cursors.pop_front();
        }

        let (hint, cursor) = self.prefetch_hints.pop_front().zip(self.prefetched_cursors.pop_front())?;
        match hint.deferred_error {
            Some(error) => Some(Err(*error)),
            None => Some(Ok(cursor)),
        }
    }

    /// Reads the next rows for `cursor` from storage, and in the same request those of the prefetched cursors.
    #[inline(never)]
    fn fetch_batch(&mut self, node: TypedPlanNode<Scan>, execution: &mut Execution) -> SqlResult<()> {
        let is_index_only = self.projection.as_ref().is_some_and(ScanProjection::is_index_only);
        // `rows_of` is the secondary index whose entries must be followed to their table rows, if any.
        let (rows_of, reverse) = match &node.access {
            Access::Index(scan) => (scan.bounds.index.as_deref().filter(|_| !is_index_only), scan.is_backward),
            Access::KeySet(_) | Access::Nearest(_) => (None, false),
        };

        let txn = txn_of(node, execution);
        let read = IndexRead { txn: &txn, rows_of, reverse };
        if self.prefetched_cursors.is_empty() {
            if read.fill_from_cache(&mut self.cursor) {
                return Ok(());
            }
            return execution.wait(read.fill(std::slice::from_mut(&mut self.cursor), &mut self.estimated_row_bytes));
        }

        // The current cursor joins the queue for the request, because `fill` takes one slice.
        self.prefetched_cursors.push_front(std::mem::take(&mut self.cursor));
        let result =
            execution.wait(read.fill(self.prefetched_cursors.make_contiguous(), &mut self.estimated_row_bytes));
        self.cursor = self.prefetched_cursors.pop_front().unwrap_or_default();
        result
    }
}

/// Returns the transaction that a scan reads through. Under EXPLAIN ANALYZE, its requests are counted for the scan
/// node.
fn txn_of<'a>(node: TypedPlanNode<Scan>, execution: &'a Execution) -> std::borrow::Cow<'a, kv::Txn> {
    let txn = execution.state.reader.txn(node.table.storage_id);
    match execution.state.instrumentation.get(node.header.id) {
        Some(metrics) => std::borrow::Cow::Owned(txn.counting(&metrics.round_trips)),
        None => std::borrow::Cow::Borrowed(txn),
    }
}

/// Reads and locks a row in one request ([`ReadAndLockState`]). Returns `None` if another transaction has locked the
/// row, or has changed it since the snapshot; it is then read normally and locked later.
fn read_with_lock(node: TypedPlanNode<Scan>, key: &Bytes, execution: &mut Execution) -> SqlResult<Option<IndexCursor>> {
    let ReadAndLockState::Wanted(id, mode) = execution.state.writes.read_and_lock_state else { return Ok(None) };
    // The request may be meant for another scan. A table that no other transaction can see needs no locks.
    if id != node.header.id || execution.state.reader.is_unpublished(node.table.storage_id) {
        return Ok(None);
    }

    let session = execution.write_session()?;
    let txn = txn_of(node, execution);
    let Some(value) = execution.wait(session.constraints.locking.lock_and_read(&txn, key, mode))? else {
        return Ok(None);
    };

    // Tell the writing node that the row is locked already.
    execution.state.writes.read_and_lock_state = ReadAndLockState::Granted(mode);
    Ok(Some(IndexCursor::of_row(key.clone(), value)))
}

/// Evaluates the bounds of an index scan, and returns a cursor that fetches `rows` rows in its first request.
fn open_cursor(scan: &IndexScan, rows: usize, execution: &mut Execution) -> SqlResult<IndexCursor> {
    let mut spans = scan.spans(execution).map_err(|error| execution.subplan_error_or(error))?;
    // Conditions on later key columns do not bound the ranges, and are tested on each index entry instead.
    let filters = scan.key_filters(execution).map_err(|error| execution.subplan_error_or(error))?;

    if let (Spans::Ranges(ranges), Some(filter)) = (&mut spans, filters.first()) {
        *ranges = scan.skip(std::mem::take(ranges), filter);
    }
    if scan.is_backward {
        match &mut spans {
            Spans::Keys(keys) => keys.reverse(),
            Spans::Ranges(ranges) => ranges.reverse(),
        }
    }

    if filters.is_empty() {
        return Ok(cursor_over_spans(spans, rows).merging(scan.merged_shards()));
    }
    Ok(cursor_over_spans(spans, rows).with_filters(filters))
}

fn cursor_over_spans(spans: Spans, rows: usize) -> IndexCursor {
    match spans {
        Spans::Keys(keys) => IndexCursor::of_keys(keys, rows),
        Spans::Ranges(ranges) => IndexCursor::of_ranges(ranges, rows),
    }
}

/// Returns how many rows a scan fetches in its first storage request. If a filter may reject some, it fetches a few
/// more than are wanted, which is cheaper than a second request.
fn first_batch_rows(node: &Scan, demand: Demand) -> usize {
    const EXTRA_FIRST_BATCH_ROWS: u64 = 3;
    let rows = match demand.rows() {
        None => return FIRST_BATCH_ROWS,
        Some(rows) if node.filter.is_empty() => rows,
        Some(rows) => rows.saturating_add(rows / 4 + EXTRA_FIRST_BATCH_ROWS),
    };
    rows.min(kv::SHORT_SCAN_ROWS) as usize
}

/// Counts a scan for `seq_scan` or `idx_scan` in the statistics views.
fn count_scan_in_statistics(node: &Scan, index: Option<&IndexCodec>, is_unbounded: bool, execution: &Execution) {
    let oid = match index {
        Some(index) => index.descriptor.id,
        None if is_unbounded => node.table.id,
        None => oids::primary_index(&node.table),
    };
    execution.state.reader.count(Counter::Scans, oid, 1);
}
