//! Combines several indexes into one ascending set of distinct row keys (PostgreSQL's BitmapAnd and BitmapOr).
//!
//! An intersection may ignore an index that matches many rows, because the scan's filter rechecks every row anyway. A
//! union sorts its keys, on disk if they do not fit in memory.
//!
//! Many keys that lie close together are read as one range, which costs a fraction of a look-up for each. That is the
//! usual case for an index whose order follows a serial key. The rows between the keys never reach the scan's filter,
//! which could fail or have effects on them.

use std::collections::{BTreeSet, VecDeque};

use bytes::BytesMut;
use catalog::error::SqlResult;
use pg::spatial_index::SearchArea;
use planner::plan::{KeySet, KeySpans, Scan, Spans};
use proto::KeyRange;
use table::{
    codec::{IndexCodec, TableCodec, locator::Locator},
    read::{
        bounds::prefix_end,
        cursor::{FIRST_BATCH_ROWS, IndexCursor, IndexRead, MAX_BATCH_ROWS, Step},
    },
    spill::Sorter,
};

use super::{count_scan_in_statistics, cursor_over_spans, txn_of};
use crate::execution::{Execution, TypedPlanNode};

/// An index intersection starts from an input that matches few rows. To find one, it reads each input up to the first
/// of these key counts, then up to the second, and so on, until an input ends early.
const INTERSECTION_KEY_LIMITS_BY_ROUND: [usize; 3] = [FIRST_BATCH_ROWS - 1, 4_000, 100_000];
/// Fetching a row costs about as much as reading this many index entries.
const ROW_FETCH_COST_IN_INDEX_ENTRIES: usize = 8;
/// Fewer keys than this are never read as a range.
const MIN_KEYS_PER_RANGE_READ: usize = 256;
/// The maximum number of keys in one range. The statement cannot be cancelled while they are counted.
const MAX_KEYS_PER_RANGE_READ: usize = 1 << 18;

/// A callback that receives a row key, and returns whether it wants more.
type RowKeyCallback<'a> = &'a mut dyn FnMut(&[u8]) -> SqlResult<bool>;

pub(super) struct SortedRowKeys {
    sorter: Sorter,
    /// The lowest key that no cursor has covered; `None` at the end.
    next_key: Option<Vec<u8>>,
    next_batch_size: usize,
    may_read_as_range: bool,
    /// If the current cursor reads a range: the length of the set's keys in it, and their ascending last numbers.
    key_length_and_pending_suffixes: Option<(usize, VecDeque<u32>)>,
}

impl SortedRowKeys {
    /// Collects the row keys from the indexes. `batch_rows` is the size of the first row fetch.
    pub(super) fn collect(
        node: TypedPlanNode<Scan>,
        spans: KeySpans,
        batch_rows: usize,
        execution: &mut Execution,
    ) -> SqlResult<Self> {
        let mut counted_indexes = Vec::new();
        record_index_scan_statistics(&node, &spans, &mut counted_indexes, execution);

        // Sorting puts the keys in storage order, and makes duplicates adjacent.
        let mut sorter = Sorter::new(&execution.state.spill, None);
        visit_row_keys(node, &spans, execution, &mut |key| sorter.push(key, |_| {}).map(|()| true))?;

        // At SERIALIZABLE the rows between the keys would count as read, and could cause conflicts.
        let allows_ranges = KeySet::may_read_ranges(&node.table) && !txn_of(node, execution).is_serializable();
        let next_key = sorter.read()?.map(|(key, _)| key.to_vec());
        Ok(SortedRowKeys {
            sorter,
            next_key,
            next_batch_size: batch_rows,
            may_read_as_range: allows_ranges,
            key_length_and_pending_suffixes: None,
        })
    }

    /// Returns a cursor that fetches the rows for the next batch of collected keys; `None` when no keys are left.
    pub(super) fn cursor_for_next_rows(&mut self) -> SqlResult<Option<IndexCursor>> {
        // The keys are split off shared buffers, which saves an allocation for each.
        let mut keys = Vec::new();
        let mut buffer = BytesMut::new();
        while keys.len() < MAX_BATCH_ROWS
            && let Some(key) = &self.next_key
        {
            if buffer.capacity() < key.len() {
                buffer = BytesMut::with_capacity(key.len() * (1 + keys.len()));
            }
            buffer.extend_from_slice(key);
            keys.push(buffer.split().freeze());
            self.advance_to_distinct_key()?;
        }

        let (Some(first), Some(last)) = (keys.first(), keys.last()) else { return Ok(None) };
        // Only the first fetch is sized for the consumer's limit. Later ones take full batches.
        let batch_rows = std::mem::replace(&mut self.next_batch_size, MAX_BATCH_ROWS);
        let is_range = self.may_read_as_range
            && keys.len() >= MIN_KEYS_PER_RANGE_READ
            && are_keys_dense(first, last, keys.len())
            && keys.iter().all(|key| key.len() == first.len());
        if !is_range {
            self.key_length_and_pending_suffixes = None;
            return Ok(Some(IndexCursor::of_keys(keys, batch_rows)));
        }

        // The keys lie close together. Extend the range over further keys for as long as it stays dense.
        let mut last = last.to_vec();
        let mut numbers = VecDeque::from_iter(keys.iter().map(|key| key_suffix_u32(key)));
        while numbers.len() < MAX_KEYS_PER_RANGE_READ
            && let Some(key) = self.next_key.as_ref().filter(|key| are_keys_dense(first, key, numbers.len() + 1))
        {
            last.clone_from(key);
            numbers.push_back(key_suffix_u32(key));
            self.advance_to_distinct_key()?;
        }

        self.key_length_and_pending_suffixes = Some((first.len(), numbers));
        Ok(Some(IndexCursor::of_ranges(vec![KeyRange::new(first.clone(), prefix_end(&last))], batch_rows)))
    }

    /// Returns whether the current cursor's next row, which has this key, is in the set.
    pub(super) fn contains(&mut self, key: &[u8]) -> bool {
        let Some((key_len, numbers)) = &mut self.key_length_and_pending_suffixes else { return true };
        if key.len() != *key_len {
            return false;
        }

        let number = key_suffix_u32(key);
        // The rows arrive in key order, so lower numbers are not needed again.
        while numbers.pop_front_if(|set_number| *set_number < number).is_some() {}
        numbers.front() == Some(&number)
    }

    /// Moves `next_key` to the next distinct key.
    fn advance_to_distinct_key(&mut self) -> SqlResult<()> {
        while let Some(current) = &mut self.next_key {
            match self.sorter.read()? {
                Some((key, _)) if *key == **current => {}
                Some((key, _)) => {
                    key.clone_into(current);
                    break;
                }
                None => self.next_key = None,
            }
        }
        Ok(())
    }
}

/// Returns the last four bytes of a key as a number.
fn key_suffix_u32(key: &[u8]) -> u32 {
    key.last_chunk().map_or(0, |bytes| u32::from_be_bytes(*bytes))
}

/// Returns whether `count` keys from `first` to `last` differ only in their [`key_suffix_u32`], and leave few gaps.
fn are_keys_dense(first: &[u8], last: &[u8], count: usize) -> bool {
    let prefix_len = first.len().saturating_sub(size_of::<u32>());
    first.len() == last.len()
        && first[..prefix_len] == last[..prefix_len]
        && key_suffix_u32(last).abs_diff(key_suffix_u32(first)) as usize <= KeySet::MAX_ROWS_PER_KEY * count
}

/// Counts one scan of each index used, for the statistics views.
fn record_index_scan_statistics(
    node: &Scan,
    spans: &KeySpans,
    counted_indexes: &mut Vec<Option<u32>>,
    execution: &Execution,
) {
    let mut count = |index: Option<&IndexCodec>| {
        let id = index.map(|index| index.descriptor.id);
        if !counted_indexes.contains(&id) {
            counted_indexes.push(id);
            let is_unbounded = false;
            count_scan_in_statistics(node, index, is_unbounded, execution);
        }
    };
    match spans {
        KeySpans::Index(index, _) => count(index.as_deref()),
        KeySpans::Cells(index, ..) => count(Some(&**index)),
        KeySpans::Locators(_) => {}
        KeySpans::AtLeast(_, part) => record_index_scan_statistics(node, part, counted_indexes, execution),
        KeySpans::And(parts) | KeySpans::Or(parts) => {
            for part in parts {
                record_index_scan_statistics(node, part, counted_indexes, execution);
            }
        }
    }
}

/// Passes to `sink` the key of every row in `spans`, in any order, possibly with duplicates and extra keys. Returns
/// `false` if `sink` asked to stop.
fn visit_row_keys(
    node: TypedPlanNode<Scan>,
    spans: &KeySpans,
    execution: &mut Execution,
    sink: RowKeyCallback<'_>,
) -> SqlResult<bool> {
    match spans {
        KeySpans::Index(None, Spans::Keys(keys)) => try_all(keys, |key| sink(key)),
        KeySpans::Index(index, spans) => {
            visit_index_row_keys(node, index.as_deref(), spans.clone(), None, execution, sink)
        }
        KeySpans::Cells(index, spans, area) => {
            visit_index_row_keys(node, Some(&**index), spans.clone(), Some(area), execution, sink)
        }
        KeySpans::Locators(locators) => visit_ctid_row_keys(node, locators, execution, sink),
        KeySpans::AtLeast(count, part) => visit_keys_with_min_occurrences(node, *count, part, execution, sink),
        KeySpans::Or(parts) => try_all(parts, |part| visit_row_keys(node, part, execution, sink)),
        KeySpans::And(parts) => match intersect_index_searches(node, parts, execution)? {
            Some(keys) => try_all(keys, |key| sink(&key)),
            // Every search finds many rows. Any one of them will do, because the filter rechecks the others.
            None => try_all(parts.first(), |part| visit_row_keys(node, part, execution, sink)),
        },
    }
}

/// Like [`Iterator::all`], for a test that can fail.
fn try_all<T>(items: impl IntoIterator<Item = T>, mut test: impl FnMut(T) -> SqlResult<bool>) -> SqlResult<bool> {
    for item in items {
        if !test(item)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Passes the row keys that occur at least `count` times in `part` to `sink`.
fn visit_keys_with_min_occurrences(
    node: TypedPlanNode<Scan>,
    count: usize,
    part: &KeySpans,
    execution: &mut Execution,
    sink: RowKeyCallback<'_>,
) -> SqlResult<bool> {
    // Sorting makes equal keys adjacent, so that they can be counted.
    let mut sorter = Sorter::new(&execution.state.spill, None);
    visit_row_keys(node, part, execution, &mut |key| sorter.push(key, |_| {}).map(|()| true))?;

    let mut last_key = Vec::new();
    let mut occurrences = 0;
    while let Some((key, _)) = sorter.read()? {
        execution.tick()?;
        if *key != *last_key {
            key.clone_into(&mut last_key);
            occurrences = 0;
        }
        occurrences += 1;
        if occurrences == count && !sink(key)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Passes to `sink` the row key of each entry in `spans` of `index`, or of the primary key if that is `None`. With
/// `area`, the entries of a spatial index that it does not admit are skipped.
fn visit_index_row_keys(
    node: TypedPlanNode<Scan>,
    index: Option<&IndexCodec>,
    spans: Spans,
    area: Option<&SearchArea>,
    execution: &mut Execution,
    sink: RowKeyCallback<'_>,
) -> SqlResult<bool> {
    let mut cursor = [cursor_over_spans(spans, FIRST_BATCH_ROWS)];
    let mut row_key = BytesMut::new();
    let mut entry_bytes = 0;
    loop {
        execution.tick()?;
        match cursor[0].step() {
            Step::Row(key, value) => {
                // A spatial entry's term names its grid cell. Skip the cells that cannot hold a match.
                if let (Some(index), Some(area)) = (index, area)
                    && !area.admits(&index.term_in(key)?)
                {
                    continue;
                }

                row_key.clear();
                match index {
                    Some(index) => index.append_row_key(key, value, &mut row_key)?,
                    None => row_key.extend_from_slice(key),
                }
                if !sink(&row_key)? {
                    return Ok(false);
                }
            }
            // The cursor has no buffered entries left, so fetch more from storage.
            Step::Pending => {
                let read = IndexRead { txn: &txn_of(node, execution), rows_of: None, reverse: false };
                execution.wait(read.fill(&mut cursor, &mut entry_bytes))?;
            }
            Step::End => return Ok(true),
        }
    }
}

/// Passes to `sink` the storage keys of the rows with the given `ctid`s. A `ctid` is a hash, so it takes a full table
/// scan to find one that this transaction did not compute. A second such scan caches every row's `ctid`, so no third is
/// needed.
fn visit_ctid_row_keys(
    node: TypedPlanNode<Scan>,
    locators: &[Locator],
    execution: &mut Execution,
    sink: RowKeyCallback<'_>,
) -> SqlResult<bool> {
    let table = &node.table;
    let locator_keys = execution.backend.locator_keys()?;

    // First serve the `ctid`s whose keys the transaction has recorded.
    let mut unknown_locators = BTreeSet::new();
    for locator in locators {
        let keys = locator_keys.row_keys_for_ctid(*locator, &table.rows().start)?;
        if keys.is_empty() {
            unknown_locators.insert(*locator);
        }
        if !try_all(keys, |key| sink(&key))? {
            return Ok(false);
        }
    }

    let full_scans = execution.state.ctid_full_scans_by_table.get(&table.storage_id).copied().unwrap_or(0);
    // After two full scans every row's `ctid` is cached, so an unknown one matches no row.
    if unknown_locators.is_empty() || full_scans > 1 {
        return Ok(true);
    }

    // Scan the whole table for the others. An exact `ctid` encodes its key, and needs no caching.
    let codec = TableCodec::new(table);
    let mut cursor = [IndexCursor::of_ranges(vec![table.rows()], FIRST_BATCH_ROWS)];
    let mut row_bytes = 0;
    loop {
        execution.tick()?;
        match cursor[0].step() {
            Step::Row(key, value) => {
                let locator = Locator::of(table, &codec, key, value)?;
                if full_scans == 1 && !locator.is_exact(table) {
                    locator_keys.remember_row_key(locator, key)?;
                }
                if unknown_locators.contains(&locator) && !sink(key)? {
                    return Ok(false);
                }
            }
            Step::Pending => {
                let read = IndexRead { txn: &txn_of(node, execution), rows_of: None, reverse: false };
                execution.wait(read.fill(&mut cursor, &mut row_bytes))?;
            }
            Step::End => break,
        }
    }

    execution.state.ctid_full_scans_by_table.insert(table.storage_id, full_scans + 1);
    Ok(true)
}

/// Intersects the index searches `parts`. It starts with a search that finds few rows, and skips any other search that
/// is too costly to read, so the result may have extra keys. Returns `None` if every search finds many rows.
fn intersect_index_searches(
    node: TypedPlanNode<Scan>,
    parts: &[KeySpans],
    execution: &mut Execution,
) -> SqlResult<Option<BTreeSet<Vec<u8>>>> {
    // Returns the keys of `part`, only those in `among` if that is given; `None` if `part` has `limit` keys or more.
    let mut read_keys = |part: &KeySpans, mut limit: usize, among: Option<&BTreeSet<Vec<u8>>>| -> SqlResult<_> {
        let mut keys = BTreeSet::new();
        let has_ended = visit_row_keys(node, part, execution, &mut |key| {
            if among.is_none_or(|among| among.contains(key)) {
                keys.insert(key.to_vec());
            }
            limit -= 1;
            Ok(limit > 0)
        })?;
        Ok(has_ended.then_some(keys))
    };

    for limit in INTERSECTION_KEY_LIMITS_BY_ROUND {
        for (index, part) in parts.iter().enumerate() {
            let Some(mut keys) = read_keys(part, limit, None)? else { continue };

            // Another search is read only as long as that is cheaper than fetching the rows that it could rule out.
            for other_part in parts[index + 1..].iter().chain(&parts[..index]) {
                if keys.len() > ROW_FETCH_COST_IN_INDEX_ENTRIES {
                    let max_entries = FIRST_BATCH_ROWS.max(keys.len() * ROW_FETCH_COST_IN_INDEX_ENTRIES);
                    keys = read_keys(other_part, max_entries, Some(&keys))?.unwrap_or(keys);
                }
            }
            return Ok(Some(keys));
        }
    }
    Ok(None)
}
