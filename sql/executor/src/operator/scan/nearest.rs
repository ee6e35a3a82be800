//! The scan of a vector index: finds row keys by their distance from a query.
//!
//! ```text
//!   search for n entries ─► for 4 n ─► for 16 n ─► … ─► sort all entries
//! ```
//!
//! Each round runs only when the consumer has read the rows of the one before, and returns the rows that are new, by
//! their exact distance. So the scan ends with every row of the table, and no filter or join can starve a LIMIT. Rows
//! whose distance is NaN or NULL are in no graph, and come last.
//!
//! A condition such as `distance < 0.3` ends the scan early. Once a round has passed that bound, a last one compares all
//! nodes of the graphs, so that no row within the bound is missed.

use std::collections::{HashSet, VecDeque};

use bytes::Bytes;
use catalog::error::SqlResult;
use pg::{Value, extensions::vector_index::VectorIndex};
use planner::plan::{NearestScan, Scan};
use proto::wire::NearestSearch;
use table::{
    codec::vector::vector_in,
    dead_rows::{RowCorrections, dead_key},
    read::cursor::IndexCursor,
    spill::Sorter,
};

use super::{long_values::decode_for_index, txn_of};
use crate::execution::{Demand, Execution, TypedPlanNode};

/// The factor by which each round asks for more entries than the one before.
const CANDIDATE_GROWTH_FACTOR: usize = 4;
/// The maximum number of entries that a round asks for. Beyond that, sorting all entries is about as fast.
const MAX_CANDIDATES: usize = 4096;
/// The breadth of a search that compares all nodes of a graph.
const EXHAUSTIVE_SEARCH_BREADTH: u32 = u32::MAX;
/// The size of a store's response, in bytes. A round's entries must fit into one.
const RESPONSE_PAGE_BYTES: u64 = 4 << 20;
/// The maximum number of regions that are searched at the same time.
const MAX_PARALLEL_REGIONS: usize = 16;
/// The maximum number of sorted row keys passed to one cursor.
const MAX_ROW_KEYS_PER_FETCH: usize = 1024;

/// A distance as an integer with the order of ORDER BY: numbers, then NaN, then NULL.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Distance(pub(super) u64);

impl Distance {
    const NAN: Distance = Distance(u64::MAX - 1);
    pub(super) const NULL: Distance = Distance(u64::MAX);
    const SIGN_BIT: u64 = 1 << 63;

    pub(super) fn from_f64(number: f64) -> Self {
        if number.is_nan() {
            return Distance::NAN;
        }
        // Inverting a negative number, and setting the sign bit of any other, makes the bits sort like the numbers.
        let bits = number.to_bits();
        if number.is_sign_negative() { Distance(!bits) } else { Distance(bits | Distance::SIGN_BIT) }
    }

    fn to_sql_value(self) -> Value {
        match self {
            Distance::NULL => Value::Null,
            Distance::NAN => Value::Float8(f64::NAN),
            Distance(bits) if bits < Distance::SIGN_BIT => Value::Float8(f64::from_bits(!bits)),
            Distance(bits) => Value::Float8(f64::from_bits(bits ^ Distance::SIGN_BIT)),
        }
    }
}

/// The next step of a scan.
enum SearchPhase {
    /// Search for this many entries, keeping at least `breadth` candidates in each graph.
    Search {
        count: usize,
        breadth: u32,
    },
    /// Read and sort all entries.
    Sort,
    /// Return the sorted entries. A record's key is the distance and the row key.
    Sorted(Box<Sorter>),
    Ended,
}

pub(super) struct VectorSearch {
    index_definition: VectorIndex,
    /// The query in its binary format; `None` for NULL.
    query_vector: Option<Bytes>,
    phase: SearchPhase,
    /// The keys of the rows that the searches have returned.
    returned_keys: HashSet<Bytes>,
    /// The rows of the current cursor that it has not returned yet.
    pending_row_keys: VecDeque<(Distance, Bytes)>,
    /// The number of rows in the first fetch of a cursor.
    first_fetch_rows: usize,
    /// The rows that storage does not return as the snapshot sees them. If there are any, the scan sorts at once.
    snapshot_visibility_overrides: RowCorrections,
}

impl VectorSearch {
    /// Starts a scan. `batch_rows` is the size of its first row fetch.
    pub(super) fn new(
        node: &Scan,
        scan: &NearestScan,
        definition: VectorIndex,
        demand: Demand,
        batch_rows: usize,
        execution: &mut Execution,
    ) -> SqlResult<Self> {
        let query = definition.send(&execution.eval(&scan.query)?)?.map(Bytes::from);
        // Corrections are the rows to add or hide where storage differs from what the snapshot must see.
        let corrections = if execution.state.reader.needs_corrections() {
            execution.wait(Box::pin(RowCorrections::load(&execution.state.reader, &node.table)))?
        } else {
            RowCorrections::default()
        };

        // The index's graphs know nothing of such rows, and need a usable query vector. Otherwise all entries are
        // sorted. `breadth` is the number of candidates that a graph search keeps.
        let can_search =
            corrections.is_empty() && query.as_ref().is_some_and(|query| definition.coordinates(query).is_some());
        let breadth = definition.search_breadth(execution.runtime).filter(|_| can_search);
        let phase = breadth.map_or(SearchPhase::Sort, |breadth| {
            let count = match demand {
                // Without a filter, the first round needs no more entries than the LIMIT.
                Demand::AtMost(rows) if node.filter.is_empty() => rows.max(1),
                _ => demand.rows().unwrap_or(0).max(breadth.into()),
            };
            SearchPhase::Search { count: usize::try_from(count).unwrap_or(usize::MAX), breadth }
        });

        // Without a LIMIT, the first fetch takes as many rows as the first search finds.
        let batch_rows =
            if demand.rows().is_some() { batch_rows } else { breadth.map_or(batch_rows, |rows| rows as usize) };
        Ok(VectorSearch {
            index_definition: definition,
            query_vector: query,
            phase,
            returned_keys: HashSet::new(),
            pending_row_keys: VecDeque::new(),
            first_fetch_rows: batch_rows,
            snapshot_visibility_overrides: corrections,
        })
    }

    /// Returns the distance of the row that the current cursor has returned under `key`.
    pub(super) fn distance_of(&mut self, key: &[u8]) -> Value {
        // The cursor skips keys that have no row, so their distances are dropped.
        while let Some((distance, candidate)) = self.pending_row_keys.pop_front() {
            if *candidate == *key {
                return distance.to_sql_value();
            }
        }
        Value::Null
    }

    /// Returns a cursor over the next rows; `None` when all have been returned. Without `needs_rows`, the cursor may
    /// return only their keys.
    pub(super) fn cursor_for_next_rows(
        &mut self,
        node: TypedPlanNode<Scan>,
        scan: &NearestScan,
        needs_rows: bool,
        execution: &mut Execution,
    ) -> SqlResult<Option<IndexCursor>> {
        self.pending_row_keys.clear();
        while self.pending_row_keys.is_empty() {
            match &mut self.phase {
                &mut SearchPhase::Search { count, breadth } => {
                    self.search_regions(node, scan, count, breadth, execution)?
                }
                SearchPhase::Sort => {
                    self.phase = SearchPhase::Sorted(Box::new(self.sort_remaining_rows(node, scan, execution)?))
                }
                SearchPhase::Sorted(sorter) => {
                    // A corrected row needs a cursor of its own, so rows are then taken one by one.
                    let max_keys =
                        if self.snapshot_visibility_overrides.is_empty() { MAX_ROW_KEYS_PER_FETCH } else { 1 };
                    while self.pending_row_keys.len() < max_keys {
                        let record = sorter.read()?.and_then(|(key, row)| Some((key.split_first_chunk::<8>()?, row)));
                        let Some(((distance, key), row)) = record else { break };
                        let key = Bytes::copy_from_slice(key);
                        self.pending_row_keys.push_back((Distance(u64::from_be_bytes(*distance)), key.clone()));
                        // Only a corrected row carries its value, because storage cannot supply it.
                        if !row.is_empty() {
                            return Ok(Some(IndexCursor::of_row(key, Bytes::copy_from_slice(row))));
                        }
                    }
                    if self.pending_row_keys.len() < max_keys {
                        self.phase = SearchPhase::Ended;
                    }
                }
                SearchPhase::Ended => return Ok(None),
            }
        }

        let keys = self.pending_row_keys.iter().map(|(_, key)| key.clone()).collect();
        // An index that calls a user's function may have entries without rows.
        if !needs_rows && !scan.index.calls_users() {
            return Ok(Some(IndexCursor::of_bare_keys(keys)));
        }

        let batch_rows = self.first_fetch_rows;
        self.first_fetch_rows = MAX_ROW_KEYS_PER_FETCH.min(batch_rows * CANDIDATE_GROWTH_FACTOR);
        Ok(Some(IndexCursor::of_keys(keys, batch_rows)))
    }

    /// Returns the distance of an index entry, and the key of its row. Fails with 22000 if the query has other
    /// dimensions.
    fn entry_distance(&self, scan: &NearestScan, key: &[u8], value: &[u8]) -> SqlResult<(Distance, Bytes)> {
        let distance = match (vector_in(value), &self.query_vector) {
            (Some(vector), Some(query)) => Distance::from_f64(self.index_definition.distance(vector, query)?),
            _ => Distance::NULL,
        };
        Ok((distance, scan.index.row_key(key, value)?))
    }

    /// Asks each region for its `count` nearest entries, and puts the new ones among the `count` nearest of all into
    /// the batch. The others may be farther than entries that a region has left out.
    fn search_regions(
        &mut self,
        node: TypedPlanNode<Scan>,
        scan: &NearestScan,
        count: usize,
        breadth: u32,
        execution: &mut Execution,
    ) -> SqlResult<()> {
        // Sorting comes next, unless this round finds a reason for another search or for the end.
        self.phase = SearchPhase::Sort;
        let query = self.query_vector.clone().unwrap_or_default();
        // The entries, each about as large as the query, must fit into one response with some margin.
        if count > MAX_CANDIDATES || (count * query.len()) as u64 > RESPONSE_PAGE_BYTES / 8 * 7 {
            return Ok(());
        }

        let search =
            NearestSearch { index: self.index_definition.encode().into(), query, count: count as u32, breadth };
        let txn = txn_of(node, execution);
        let mut nearest_entries = Vec::new();
        let regions = execution.wait(txn.client().regions(&scan.index.form().range()))?;
        for regions in regions.chunks(MAX_PARALLEL_REGIONS) {
            let scans = regions.iter().map(|region| scan_entries(&txn, region.part.clone()).nearest(search.clone()));
            let searches = scans.map(|entries| self.select_nearest_entries(scan, entries, count));
            nearest_entries.extend(execution.wait(futures::future::try_join_all(searches))?.into_iter().flatten());
            keep_nearest(&mut nearest_entries, count);
        }

        // Count the entries that satisfy conditions such as `distance < 0.3`.
        let mut count_within_bounds = 0;
        while count_within_bounds < nearest_entries.len()
            && is_within_distance_bounds(scan, nearest_entries[count_within_bounds].0, execution)?
        {
            count_within_bounds += 1;
        }
        if count_within_bounds < nearest_entries.len() {
            // The round has passed the bound. One exhaustive search makes sure that no row within it is missed.
            nearest_entries.truncate(count_within_bounds);
            self.phase = if breadth == EXHAUSTIVE_SEARCH_BREADTH {
                SearchPhase::Ended
            } else {
                SearchPhase::Search { count, breadth: EXHAUSTIVE_SEARCH_BREADTH }
            };
        } else if count_within_bounds == count {
            self.phase = SearchPhase::Search { count: count * CANDIDATE_GROWTH_FACTOR, breadth };
        }

        // Each round finds the earlier rounds' rows again, so only new ones are queued.
        for (distance, key) in nearest_entries {
            let is_new = self.returned_keys.insert(key.clone());
            if is_new {
                self.pending_row_keys.push_back((distance, key));
            }
        }
        Ok(())
    }

    /// Returns the `count` nearest of `entries` that have a number as their distance.
    async fn select_nearest_entries(
        &self,
        scan: &NearestScan,
        mut entries: kv::Scan,
        count: usize,
    ) -> SqlResult<Vec<(Distance, Bytes)>> {
        let mut nearest_entries = Vec::new();
        while let Some(page) = entries.next_page().await? {
            for (key, value) in &page.rows {
                let (distance, row_key) = self.entry_distance(scan, key, value)?;
                if distance < Distance::NAN {
                    nearest_entries.push((distance, row_key));
                }
            }
            keep_nearest(&mut nearest_entries, count);
        }
        Ok(nearest_entries)
    }

    /// Sorts the rows that no search has returned. A corrected row has its stored value as the record's payload.
    fn sort_remaining_rows(
        &self,
        node: TypedPlanNode<Scan>,
        scan: &NearestScan,
        execution: &mut Execution,
    ) -> SqlResult<Sorter> {
        let mut sorter = Sorter::new(&execution.state.spill, None);
        let mut push = |distance: Distance, key: &[u8], row: &[u8]| {
            sorter.push(&[&distance.0.to_be_bytes()[..], key].concat(), |payload| payload.extend_from_slice(row))
        };

        // First the rows that the snapshot sees but storage lacks, then all stored index entries.
        for row in &self.snapshot_visibility_overrides.extra {
            let values = decode_for_index(&node, &scan.index, (&row.key, &row.value), execution)?;
            if let Some(entry) = scan.index.entry(&values, &row.key, execution.runtime)? {
                let key = if row.is_dead { dead_key(&row.key) } else { row.key.clone() };
                let (distance, _) = self.entry_distance(scan, &entry.key, &entry.value)?;
                push(distance, &key, &row.value)?;
            }
        }

        let mut entries = scan_entries(&txn_of(node, execution), scan.index.form().range());
        while let Some(page) = execution.wait(entries.next_page())? {
            for (key, value) in &page.rows {
                let (distance, key) = self.entry_distance(scan, key, value)?;
                if !self.returned_keys.contains(&key)
                    && !self.snapshot_visibility_overrides.hides(&key)
                    && is_within_distance_bounds(scan, distance, execution)?
                {
                    push(distance, &key, &[])?;
                }
                execution.tick()?;
            }
        }
        Ok(sorter)
    }
}

/// Starts a scan of the index entries or rows in `range`.
pub(super) fn scan_entries(txn: &kv::Txn, range: proto::KeyRange) -> kv::Scan {
    txn.scan(kv::ScanOptions { range, page_bytes: RESPONSE_PAGE_BYTES, ..Default::default() })
}

/// Returns whether a row at this distance may pass the scan's filter.
fn is_within_distance_bounds(scan: &NearestScan, distance: Distance, execution: &mut Execution) -> SqlResult<bool> {
    execution.set(scan.distance.column, distance.to_sql_value());
    execution.passes(&scan.bounds)
}

fn keep_nearest(entries: &mut Vec<(Distance, Bytes)>, count: usize) {
    entries.sort_unstable();
    entries.truncate(count);
}
