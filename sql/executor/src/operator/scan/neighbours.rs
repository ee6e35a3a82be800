//! The scan of a spatial index for nearest neighbours: a best-first search (Hjaltason and Samet, 1999), whose order is
//! exact.
//!
//! ```text
//!   radius ─► runs of terms ─► index entries ─► rows ─► the nearest row, once nothing unread can be nearer
//! ```
//!
//! Each stage is a queue by a lower bound of the distance. The entries next to the query's own term suggest the first
//! radius, and a cell with many entries is split. A search that grows too large sorts the rest of the table instead.
//! That also finds the rows without a distance, which are in no cell.

use std::{
    cmp::Reverse,
    collections::{BinaryHeap, HashSet},
};

use bytes::Bytes;
use catalog::error::{SqlError, SqlResult};
use kv::SpanOptions;
use pg::spatial_index::{Cell, NeighbourQuery, SpatialKey};
use planner::plan::{NearestScan, Scan};
use proto::KeyRange;
use table::{
    dead_rows::{RowCorrections, dead_key},
    read::cursor::IndexCursor,
    spill::Sorter,
};

use super::{
    long_values::decode_for_index,
    nearest::{Distance, scan_entries},
    txn_of,
};
use crate::execution::{Execution, TypedPlanNode};

/// The factor by which the radius grows when everything within it has been returned.
const RADIUS_GROWTH_FACTOR: f64 = 4.0;
/// The maximum number of radii. That many span the whole grid of an index's usual coordinates.
const MAX_RADIUS_EXPANSIONS: usize = 16;
/// The maximum size of the entries and rows that a search reads, in bytes. It bounds the memory of the queues.
const MAX_READ_BYTES: usize = 16 << 20;
/// The maximum number of runs in one request.
const MAX_INDEX_RANGES_PER_REQUEST: usize = 64;
/// The maximum number of rows that the first radius is chosen for, and that one request fetches.
const MAX_BATCH_ROWS: usize = 1024;
/// A cell is split if it has this many entries more than the wanted rows.
const EXTRA_ENTRIES_TO_SPLIT_CELL: usize = 32;
/// A bound above all terms.
const MAX_INVERTED_INDEX_TERM: [u8; 16] = [u8::MAX; 16];

/// A range of index entries that has not been read.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct UnreadIndexRange {
    start: Bytes,
    end: Bytes,
    /// The cell, if the range has the terms of all cells within it.
    spatial_cell: Option<Cell>,
}

/// Items by ascending distance.
type DistanceQueue<T> = BinaryHeap<Reverse<(Distance, T)>>;

/// Returns the smallest distance in `queue`. An empty queue gives NULL, which sorts after every distance.
fn min_queued_distance<T: Ord>(queue: &DistanceQueue<T>) -> Distance {
    queue.peek().map_or(Distance::NULL, |Reverse((distance, _))| *distance)
}

pub(super) struct SpatialKnnSearch {
    /// The position of the searched key in the index.
    index_key_position: usize,
    /// `None` if no row has a distance.
    spatial_query: Option<NeighbourQuery>,
    wanted_rows: usize,
    /// Each row within this distance has been returned, or is in one of the queues.
    radius: f64,
    radius_expansions: usize,
    read_bytes: usize,
    range_queue: DistanceQueue<UnreadIndexRange>,
    /// The keys of rows.
    row_key_queue: DistanceQueue<Bytes>,
    /// The keys and values of rows, by their exact distance.
    fetched_row_queue: DistanceQueue<(Bytes, Bytes)>,
    fetched_keys: HashSet<Bytes>,
    returned_keys: HashSet<Bytes>,
    /// The remaining rows, once the search has given up. A record's key is the distance and the row key.
    fallback_sorter: Option<Sorter>,
}

impl SpatialKnnSearch {
    /// Starts a scan of the index's key at `key`. `batch_rows` is the number of rows that the consumer likely reads.
    pub(super) fn new(
        node: TypedPlanNode<Scan>,
        scan: &NearestScan,
        (key, spatial_key): (usize, SpatialKey),
        batch_rows: usize,
        execution: &mut Execution,
    ) -> SqlResult<Self> {
        let mut search = SpatialKnnSearch {
            index_key_position: key,
            spatial_query: NeighbourQuery::new(spatial_key, &execution.eval(&scan.query)?),
            wanted_rows: batch_rows.clamp(1, MAX_BATCH_ROWS),
            radius: 0.0,
            radius_expansions: 0,
            read_bytes: 0,
            range_queue: DistanceQueue::new(),
            row_key_queue: DistanceQueue::new(),
            fetched_row_queue: DistanceQueue::new(),
            fetched_keys: HashSet::new(),
            returned_keys: HashSet::new(),
            fallback_sorter: None,
        };

        // Corrections are the rows to add or hide where storage differs from what the snapshot must see.
        let corrections = if execution.state.reader.needs_corrections() {
            execution.wait(Box::pin(RowCorrections::load(&execution.state.reader, &node.table)))?
        } else {
            RowCorrections::default()
        };
        // The index does not reflect corrected rows, so with any of them the table is sorted at once.
        match search.first_radius(node, scan, execution)?.filter(|_| corrections.is_empty()) {
            Some(radius) => search.restart_with_radius(scan, radius)?,
            None => search.sort_remaining_rows(node, scan, &corrections, execution)?,
        }
        Ok(search)
    }

    /// Returns a cursor over the next row; `None` when all have been returned.
    pub(super) fn cursor_for_next_rows(
        &mut self,
        node: TypedPlanNode<Scan>,
        scan: &NearestScan,
        execution: &mut Execution,
    ) -> SqlResult<Option<IndexCursor>> {
        loop {
            if let Some(sorter) = &mut self.fallback_sorter {
                // The search has given up, and the remaining rows are sorted. A sort key is the distance, then the row
                // key.
                let record = sorter.read()?.and_then(|(key, row)| Some((key.get(size_of::<u64>()..)?, row)));
                return Ok(record
                    .map(|(key, row)| IndexCursor::of_row(Bytes::copy_from_slice(key), Bytes::copy_from_slice(row))));
            }

            // The nearest row can be returned once no entry, run or cell beyond the radius can hold a nearer one.
            let radius = Distance::from_f64(self.radius);
            let least_unread = min_queued_distance(&self.range_queue).min(radius);
            if min_queued_distance(&self.fetched_row_queue)
                <= min_queued_distance(&self.row_key_queue).min(least_unread)
                && let Some(Reverse((_, (key, row)))) = self.fetched_row_queue.pop()
            {
                self.returned_keys.insert(key.clone());
                return Ok(Some(IndexCursor::of_row(key, row)));
            }

            // Otherwise advance the stage that may hold the nearest row.
            if self.read_bytes > MAX_READ_BYTES || self.radius_expansions > MAX_RADIUS_EXPANSIONS {
                self.sort_remaining_rows(node, scan, &RowCorrections::default(), execution)?;
            } else if min_queued_distance(&self.row_key_queue) <= least_unread {
                self.fetch_rows(node, scan, execution)?;
            } else if min_queued_distance(&self.range_queue) <= radius {
                self.read_nearest_index_ranges(node, scan, execution)?;
            } else {
                self.restart_with_radius(scan, self.radius * RADIUS_GROWTH_FACTOR)?;
            }
            execution.tick()?;
        }
    }

    /// Returns a distance within which the wanted rows probably lie; `None` if the index has too few entries.
    fn first_radius(
        &self,
        node: TypedPlanNode<Scan>,
        scan: &NearestScan,
        execution: &Execution,
    ) -> SqlResult<Option<f64>> {
        let Some(query) = &self.spatial_query else { return Ok(None) };

        // Sample the entries on both sides of the query's own term.
        let txn = txn_of(node, execution);
        let query_term = query.own_term();
        let after = [scan.index.term_range(self.index_key_position, &query_term, &MAX_INVERTED_INDEX_TERM)?];
        let before = [scan.index.term_range(self.index_key_position, &[], &query_term)?];
        let options = |reverse: bool| SpanOptions { limit: self.wanted_rows, reverse };
        let both_scans =
            futures::future::try_join(txn.scan_spans(&after, options(false)), txn.scan_spans(&before, options(true)));
        let (later, earlier) = execution.wait(Box::pin(both_scans))?;

        let mut distances = Vec::new();
        for (key, _) in later.iter().chain(&earlier).flat_map(|page| page.rows.iter()) {
            distances.push(query.likely_distance(spatial_cell_of_entry(query, scan, key)?));
        }
        distances.sort_by(f64::total_cmp);
        let has_more = later.iter().chain(&earlier).any(|page| page.rest.is_some());
        // Take the distance of the last wanted row. With fewer samples the farthest will do, if more entries exist.
        Ok(distances.get(self.wanted_rows - 1).or(distances.last().filter(|_| has_more)).copied())
    }

    /// Restarts the search with the cells that cover `radius`. The rows that were already fetched stay queued.
    fn restart_with_radius(&mut self, scan: &NearestScan, radius: f64) -> SqlResult<()> {
        self.radius = radius;
        self.radius_expansions += 1;
        self.range_queue.clear();
        self.row_key_queue.clear();

        let (cells, larger_cells) = self.spatial_query.as_ref().map(|query| query.covering(radius)).unwrap_or_default();
        // The covering cells are read with all cells inside them. The larger cells contribute only their own entries.
        let is_whole = true;
        for cell in cells {
            self.queue_cell_range(scan, cell, is_whole)?;
        }
        for cell in larger_cells {
            self.queue_cell_range(scan, cell, !is_whole)?;
        }
        Ok(())
    }

    /// Queues the terms of a cell: with `is_whole` also those of the cells within it.
    fn queue_cell_range(&mut self, scan: &NearestScan, cell: Cell, is_whole: bool) -> SqlResult<()> {
        let Some(query) = &self.spatial_query else { return Ok(()) };
        let last = if is_whole { cell.last_term() } else { cell.term() };
        let range = scan.index.term_range(self.index_key_position, &cell.term(), &last)?;
        let run = UnreadIndexRange { start: range.start, end: range.end, spatial_cell: is_whole.then_some(cell) };
        self.range_queue.push(Reverse((Distance::from_f64(query.least_distance(cell)), run)));
        Ok(())
    }

    /// Reads the first entries of the nearest runs within the radius.
    fn read_nearest_index_ranges(
        &mut self,
        node: TypedPlanNode<Scan>,
        scan: &NearestScan,
        execution: &Execution,
    ) -> SqlResult<()> {
        // A run is an unread key range of the index. One request reads the start of several.
        let mut runs = Vec::new();
        let limit = self.wanted_rows + EXTRA_ENTRIES_TO_SPLIT_CELL;
        let farthest = Distance::from_f64(self.radius);
        while runs.len() < MAX_INDEX_RANGES_PER_REQUEST
            && min_queued_distance(&self.range_queue) <= farthest
            && let Some(Reverse(run)) = self.range_queue.pop()
        {
            runs.push(run);
        }

        let ranges = Vec::from_iter(runs.iter().map(|(_, run)| KeyRange::new(run.start.clone(), run.end.clone())));
        let txn = txn_of(node, execution);
        let pages = execution.wait(Box::pin(txn.scan_spans(&ranges, SpanOptions { limit, reverse: false })))?;

        for ((distance, run), page) in runs.into_iter().zip(pages) {
            // A crowded cell is split, so that its nearer children are read first.
            let is_crowded = page.rest.is_some() && page.rows.len() >= limit;
            if is_crowded && let Some(cell) = run.spatial_cell {
                let children = cell.children();
                if !children.is_empty() {
                    let is_whole = true;
                    self.queue_cell_range(scan, cell, !is_whole)?;
                    for child in children {
                        self.queue_cell_range(scan, child, is_whole)?;
                    }
                    continue;
                }
            }

            let Some(query) = &self.spatial_query else { break };
            for (key, value) in page.rows.iter() {
                let bound = Distance::from_f64(query.least_distance(spatial_cell_of_entry(query, scan, key)?));
                // A round with a greater radius reads the other entries again.
                if bound <= farthest {
                    self.row_key_queue.push(Reverse((bound, scan.index.row_key(key, value)?)));
                }
                self.read_bytes += key.len();
            }

            // The unread rest of the range goes back into the queue.
            if let Some(rest) = page.rest {
                self.range_queue.push(Reverse((
                    distance,
                    UnreadIndexRange { start: rest.start, end: rest.end, spatial_cell: run.spatial_cell },
                )));
            }
        }
        Ok(())
    }

    /// Fetches the rows of the nearest entries, and computes their distances.
    fn fetch_rows(&mut self, node: TypedPlanNode<Scan>, scan: &NearestScan, execution: &Execution) -> SqlResult<()> {
        // Batches grow with the number of rows fetched so far, to save round trips in a long search.
        let mut keys = Vec::new();
        let count = self.wanted_rows.max(self.fetched_keys.len()).min(MAX_BATCH_ROWS) + 1;
        while keys.len() < count
            && let Some(Reverse((_, key))) = self.row_key_queue.pop()
        {
            if self.fetched_keys.insert(key.clone()) {
                keys.push(key);
            }
        }
        if keys.is_empty() {
            return Ok(());
        }

        let txn = txn_of(node, execution);
        let rows = execution.wait(Box::pin(txn.get_many(&keys)))?;
        for (key, row) in keys.into_iter().zip(rows) {
            // The transaction itself may have deleted the row.
            let Some(row) = row else { continue };
            self.read_bytes += key.len() + row.len();
            let distance = self.row_distance(&node, scan, (&key, &row), execution)?;
            self.fetched_row_queue.push(Reverse((distance, (key, row))));
        }
        Ok(())
    }

    /// Computes the exact distance of a stored row.
    fn row_distance(
        &self,
        node: &Scan,
        scan: &NearestScan,
        (key, row): (&Bytes, &Bytes),
        execution: &Execution,
    ) -> SqlResult<Distance> {
        let Some(query) = &self.spatial_query else { return Ok(Distance::NULL) };
        let values = decode_for_index(node, &scan.index, (key, row), execution)?;
        let value = scan.index.key_value(self.index_key_position, &values, execution.runtime)?;
        Ok(query.distance(&value).map_or(Distance::NULL, Distance::from_f64))
    }

    /// Sorts the table's rows that have not been returned.
    fn sort_remaining_rows(
        &mut self,
        node: TypedPlanNode<Scan>,
        scan: &NearestScan,
        corrections: &RowCorrections,
        execution: &mut Execution,
    ) -> SqlResult<()> {
        // The search is over, so free its queues.
        self.range_queue = DistanceQueue::new();
        self.row_key_queue = DistanceQueue::new();
        self.fetched_row_queue = DistanceQueue::new();

        let mut sorter = Sorter::new(&execution.state.spill, None);
        let mut push = |distance: Distance, key: &[u8], row: &[u8]| {
            sorter.push(&[&distance.0.to_be_bytes()[..], key].concat(), |payload| payload.extend_from_slice(row))
        };

        // First the rows that the snapshot sees but storage lacks, then all stored rows.
        for row in &corrections.extra {
            let key = if row.is_dead { dead_key(&row.key) } else { row.key.clone() };
            push(self.row_distance(&node, scan, (&row.key, &row.value), execution)?, &key, &row.value)?;
        }

        let mut table_rows = scan_entries(&txn_of(node, execution), node.table.rows());
        while let Some(page) = execution.wait(table_rows.next_page())? {
            for (key, row) in &page.rows {
                if !self.returned_keys.contains(key) && !corrections.hides(key) {
                    push(self.row_distance(&node, scan, (key, row), execution)?, key, row)?;
                }
                execution.tick()?;
            }
        }

        self.fallback_sorter = Some(sorter);
        Ok(())
    }
}

/// Returns the cell of an index entry with this key.
fn spatial_cell_of_entry(query: &NeighbourQuery, scan: &NearestScan, key: &[u8]) -> SqlResult<Cell> {
    query.cell(&scan.index.term_in(key)?).ok_or_else(|| SqlError::internal("a term of a spatial index is no cell"))
}
