//! Combines several indexes into one ascending set of distinct row keys (PostgreSQL's BitmapAnd and BitmapOr).
//!
//! The scan's filter rechecks every row, so an intersection may skip its large inputs. A union sorts its keys, on disk
//! if they do not fit in memory.

use std::collections::BTreeSet;

use bytes::{Bytes, BytesMut};
use catalog::error::SqlResult;
use planner::plan::{KeySpans, Scan, Spans};
use table::{
    codec::{IndexCodec, TableCodec, locator::Locator},
    read::cursor::{FIRST_BATCH_ROWS, IndexCursor, IndexRead, Step},
};

use super::{count_scan, cursor_of, txn_of};
use crate::{
    execution::{Execution, NodeRef},
    sorter::Sorter,
};

/// The key count limits with which an index intersection looks for a selective input, in successive rounds. Each round
/// reads every input up to the limit, and the search ends at the first input that has fewer keys.
const INTERSECTION_LIMITS: [usize; 3] = [FIRST_BATCH_ROWS - 1, 4_000, 100_000];
/// Fetching a row costs about as much as reading this many index entries.
const ENTRIES_PER_ROW: usize = 8;
/// The maximum number of row keys passed to one cursor.
const CURSOR_KEYS: usize = 1024;

/// A callback that receives a row key, and returns whether it wants more.
type KeySink<'a> = &'a mut dyn FnMut(&[u8]) -> SqlResult<bool>;

pub(super) struct RowKeys {
    sorter: Sorter,
    last: Bytes,
    batch_rows: usize,
    has_ended: bool,
}

impl RowKeys {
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
        visit(node, &spans, execution, &mut |key| sorter.push(key, |_| {}).map(|()| true))?;
        Ok(RowKeys { sorter, last: Bytes::new(), batch_rows, has_ended: false })
    }

    /// Returns a cursor that fetches the rows for the next batch of collected keys; `None` when no keys are left.
    pub(super) fn next_cursor(&mut self) -> SqlResult<Option<IndexCursor>> {
        let mut keys = Vec::new();
        while !self.has_ended && keys.len() < CURSOR_KEYS {
            match self.sorter.next()? {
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
        KeySpans::And(parts) | KeySpans::Or(parts) => {
            parts.iter().for_each(|part| count_scans(node, part, counted, execution))
        }
    }
}

/// Passes a superset of the row keys to `sink`, in any order and possibly repeated. Returns `false` if the sink
/// stopped.
fn visit(node: NodeRef<Scan>, spans: &KeySpans, execution: &mut Execution, sink: KeySink<'_>) -> SqlResult<bool> {
    match spans {
        KeySpans::Index(None, Spans::Keys(keys)) => all(keys, |key| sink(key)),
        KeySpans::Index(index, spans) => visit_index(node, index.as_deref(), spans.clone(), execution, sink),
        KeySpans::Locators(locators) => visit_locators(node, locators, execution, sink),
        KeySpans::Or(parts) => all(parts, |part| visit(node, part, execution, sink)),
        KeySpans::And(parts) => match intersect(node, parts, execution)? {
            Some(keys) => all(keys, |key| sink(&key)),
            None => all(parts.first(), |part| visit(node, part, execution, sink)),
        },
    }
}

fn all<T>(items: impl IntoIterator<Item = T>, test: impl FnMut(T) -> SqlResult<bool>) -> SqlResult<bool> {
    items.into_iter().map(test).find(|result| !matches!(result, Ok(true))).unwrap_or(Ok(true))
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

/// Finds the storage keys of the rows with the given `ctid`s, and passes them to `sink`. A `ctid` is a hash, so one
/// that this statement has not produced itself needs a full table scan. The second such scan caches all rows' `ctid`s.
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
        if !all(keys, |key| sink(&key))? {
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
                if searches == 1 && !locator.is_exact() {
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

/// Intersects the index searches `parts`: starts from one that finds few rows, and narrows it by the others that are
/// cheap to read. The result may be a superset of the true intersection. Returns `None` if every search finds many
/// rows.
fn intersect(
    node: NodeRef<Scan>,
    parts: &[KeySpans],
    execution: &mut Execution,
) -> SqlResult<Option<BTreeSet<Vec<u8>>>> {
    let mut read = |part: &KeySpans, mut limit: usize, among: Option<&BTreeSet<Vec<u8>>>| -> SqlResult<_> {
        let mut keys = BTreeSet::new();
        let has_ended = visit(node, part, execution, &mut |key| {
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
