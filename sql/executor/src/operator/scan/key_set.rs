//! Combines several indexes into one ascending set of distinct row keys (PostgreSQL's BitmapAnd and BitmapOr).
//!
//! An intersection may ignore an index that matches many rows, because the scan's filter rechecks every row anyway. A
//! union sorts its keys, on disk if they do not fit in memory.

use std::collections::BTreeSet;

use bytes::{Bytes, BytesMut};
use catalog::error::SqlResult;
use planner::plan::{KeySpans, Scan, Spans};
use table::{
    codec::{IndexCodec, TableCodec, locator::Locator},
    read::cursor::{FIRST_BATCH_ROWS, IndexCursor, IndexRead, Step},
    spill::Sorter,
};

use super::{count_scan, cursor_of, txn_of};
use crate::execution::{Execution, NodeRef};

/// An index intersection starts from an input that matches few rows. To find one, it reads each input up to the first
/// of these key counts, then up to the second, and so on, until an input ends early.
const INTERSECTION_LIMITS: [usize; 3] = [FIRST_BATCH_ROWS - 1, 4_000, 100_000];
/// Fetching a row costs about as much as reading this many index entries.
const ENTRIES_PER_ROW: usize = 8;
/// The maximum number of row keys passed to one cursor.
const CURSOR_KEYS: usize = 1024;

/// A callback that receives a row key, and returns whether it wants more.
type KeySink<'a> = &'a mut dyn FnMut(&[u8]) -> SqlResult<bool>;

pub(super) struct SortedRowKeys {
    sorter: Sorter,
    last: Bytes,
    batch_rows: usize,
    has_ended: bool,
}

impl SortedRowKeys {
    /// Collects the row keys from the indexes. `batch_rows` is the size of the first row fetch.
    pub(super) fn collect(
        node: NodeRef<Scan>,
        spans: KeySpans,
        batch_rows: usize,
        execution: &mut Execution,
    ) -> SqlResult<Self> {
        let mut counted = Vec::new();
        count_scans(&node, &spans, &mut counted, execution);
        let mut sorter = Sorter::new(&execution.state.spill, None);
        visit_row_keys(node, &spans, execution, &mut |key| sorter.push(key, |_| {}).map(|()| true))?;
        Ok(SortedRowKeys { sorter, last: Bytes::new(), batch_rows, has_ended: false })
    }

    /// Returns a cursor that fetches the rows for the next batch of collected keys; `None` when no keys are left.
    pub(super) fn next_cursor(&mut self) -> SqlResult<Option<IndexCursor>> {
        let mut keys = Vec::new();
        while !self.has_ended && keys.len() < CURSOR_KEYS {
            match self.sorter.read()? {
                Some((key, _)) if *key == *self.last => {}
                Some((key, _)) => {
                    self.last = Bytes::copy_from_slice(key);
                    keys.push(self.last.clone());
                }
                None => self.has_ended = true,
            }
        }
        Ok((!keys.is_empty()).then(|| IndexCursor::of_keys(keys, std::mem::replace(&mut self.batch_rows, CURSOR_KEYS))))
    }
}

/// Counts one scan of each index used, for the statistics views.
fn count_scans(node: &Scan, spans: &KeySpans, counted: &mut Vec<Option<u32>>, execution: &Execution) {
    match spans {
        KeySpans::Index(index, _) => {
            let id = index.as_ref().map(|index| index.descriptor.id);
            if !counted.contains(&id) {
                counted.push(id);
                count_scan(node, index.as_deref(), false, execution);
            }
        }
        KeySpans::Locators(_) => {}
        KeySpans::AtLeast(_, part) => count_scans(node, part, counted, execution),
        KeySpans::And(parts) | KeySpans::Or(parts) => {
            parts.iter().for_each(|part| count_scans(node, part, counted, execution))
        }
    }
}

/// Passes to `sink` the key of every row in `spans`, in any order, possibly with duplicates and extra keys. Returns
/// `false` if `sink` asked to stop.
fn visit_row_keys(
    node: NodeRef<Scan>,
    spans: &KeySpans,
    execution: &mut Execution,
    sink: KeySink<'_>,
) -> SqlResult<bool> {
    match spans {
        KeySpans::Index(None, Spans::Keys(keys)) => try_all(keys, |key| sink(key)),
        KeySpans::Index(index, spans) => visit_index(node, index.as_deref(), spans.clone(), execution, sink),
        KeySpans::Locators(locators) => visit_locators(node, locators, execution, sink),
        KeySpans::AtLeast(count, part) => visit_repeated(node, *count, part, execution, sink),
        KeySpans::Or(parts) => try_all(parts, |part| visit_row_keys(node, part, execution, sink)),
        KeySpans::And(parts) => match intersect(node, parts, execution)? {
            Some(keys) => try_all(keys, |key| sink(&key)),
            None => try_all(parts.first(), |part| visit_row_keys(node, part, execution, sink)),
        },
    }
}

fn try_all<T>(items: impl IntoIterator<Item = T>, test: impl FnMut(T) -> SqlResult<bool>) -> SqlResult<bool> {
    items.into_iter().map(test).find(|result| !matches!(result, Ok(true))).unwrap_or(Ok(true))
}

/// Passes the row keys that occur at least `count` times in `part` to `sink`.
fn visit_repeated(
    node: NodeRef<Scan>,
    count: usize,
    part: &KeySpans,
    execution: &mut Execution,
    sink: KeySink<'_>,
) -> SqlResult<bool> {
    let mut sorter = Sorter::new(&execution.state.spill, None);
    visit_row_keys(node, part, execution, &mut |key| sorter.push(key, |_| {}).map(|()| true))?;
    let (mut last, mut seen) = (Vec::new(), 0);
    while let Some((key, _)) = sorter.read()? {
        execution.tick()?;
        if *key != *last {
            key.clone_into(&mut last);
            seen = 0;
        }
        seen += 1;
        if seen == count && !sink(key)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn visit_index(
    node: NodeRef<Scan>,
    index: Option<&IndexCodec>,
    spans: Spans,
    execution: &mut Execution,
    sink: KeySink<'_>,
) -> SqlResult<bool> {
    let (mut cursor, mut row_key, mut entry_bytes) = ([cursor_of(spans, FIRST_BATCH_ROWS)], BytesMut::new(), 0);
    loop {
        execution.tick()?;
        match cursor[0].step() {
            Step::Row(key, value) => {
                row_key.clear();
                match index {
                    Some(index) => index.append_row_key(key, value, &mut row_key)?,
                    None => row_key.extend_from_slice(key),
                }
                if !sink(&row_key)? {
                    return Ok(false);
                }
            }
            Step::Pending => {
                let read = IndexRead { txn: &txn_of(node, execution), rows_of: None, reverse: false };
                execution.wait(read.fill(&mut cursor, &mut entry_bytes))?;
            }
            Step::End => return Ok(true),
        }
    }
}

/// Passes to `sink` the storage keys of the rows with the given `ctid`s. A `ctid` is a hash, so it takes a full table
/// scan to find one that this statement did not compute. A second such scan caches every row's `ctid`, so no third is
/// needed.
fn visit_locators(
    node: NodeRef<Scan>,
    locators: &[Locator],
    execution: &mut Execution,
    sink: KeySink<'_>,
) -> SqlResult<bool> {
    let (table, mut unknown) = (&node.table, BTreeSet::new());
    for locator in locators {
        let keys = execution.state.locator_keys().get(*locator, &table.rows().start)?;
        unknown.extend(keys.is_empty().then_some(*locator));
        if !try_all(keys, |key| sink(&key))? {
            return Ok(false);
        }
    }
    let searches = execution.state.locator_keys().searches.get(&table.storage_id).copied().unwrap_or(0);
    if unknown.is_empty() || searches > 1 {
        return Ok(true);
    }
    let (codec, mut cursor, mut row_bytes) =
        (TableCodec::new(table), [IndexCursor::of_ranges(vec![table.rows()], FIRST_BATCH_ROWS)], 0);
    loop {
        execution.tick()?;
        match cursor[0].step() {
            Step::Row(key, value) => {
                let locator = Locator::of(table, &codec, key, value)?;
                if searches == 1 && !locator.is_exact(table) {
                    execution.state.locator_keys().insert(locator, key)?;
                }
                if unknown.contains(&locator) && !sink(key)? {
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
    execution.state.locator_keys().searches.insert(table.storage_id, searches + 1);
    Ok(true)
}

/// Intersects the index searches `parts`. It starts with a search that finds few rows, and skips any other search that
/// is too costly to read, so the result may have extra keys. Returns `None` if every search finds many rows.
fn intersect(
    node: NodeRef<Scan>,
    parts: &[KeySpans],
    execution: &mut Execution,
) -> SqlResult<Option<BTreeSet<Vec<u8>>>> {
    let mut read = |part: &KeySpans, mut limit: usize, among: Option<&BTreeSet<Vec<u8>>>| -> SqlResult<_> {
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
    for limit in INTERSECTION_LIMITS {
        for (at, part) in parts.iter().enumerate() {
            let Some(mut keys) = read(part, limit, None)? else { continue };
            for other in parts[at + 1..].iter().chain(&parts[..at]) {
                if keys.len() > ENTRIES_PER_ROW {
                    keys =
                        read(other, FIRST_BATCH_ROWS.max(keys.len() * ENTRIES_PER_ROW), Some(&keys))?.unwrap_or(keys);
                }
            }
            return Ok(Some(keys));
        }
    }
    Ok(None)
}
