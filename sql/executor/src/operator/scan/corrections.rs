//! Merges into a scan, in index order, old row versions that the snapshot must see but that a storage read no longer
//! returns. For example, another transaction deleted the row, and this one then reused its key ([`table::dead_rows`]).

use std::collections::VecDeque;

use bytes::Bytes;
use catalog::error::SqlResult;
use planner::plan::{Access, Scan, Spans};
use proto::KeyRange;
use table::dead_rows::{RowCorrections, dead_key};

use super::long_values::decode_for_index;
use crate::execution::Execution;

/// A stored row (key and value), with the index key that determines its position in the scan's output.
#[derive(Clone)]
pub(super) struct RowWithIndexKey {
    /// The row's key in the scanned index.
    index_key: Bytes,
    pub key: Bytes,
    pub value: Bytes,
}

pub(super) struct OldVersionMerger {
    snapshot_visibility_overrides: RowCorrections,
    /// The old row versions to merge into the scan, sorted by index key. The snapshot must see them, but a storage read
    /// misses them, for example because this transaction has reused their keys.
    missed_row_versions: Vec<RowWithIndexKey>,
    /// The key ranges that the scan has not finished, in scan order. Each has the rows of `missed_row_versions` that
    /// fall into it and have not been moved to `merged_rows` yet.
    unfinished_scan_ranges: VecDeque<(KeyRange, VecDeque<RowWithIndexKey>)>,
    /// The merged rows whose position is settled, in output order. No later row of the cursor can sort before them.
    merged_rows: VecDeque<RowWithIndexKey>,
}

impl OldVersionMerger {
    /// Loads the old row versions that the snapshot must see but a storage read misses, for example because this
    /// transaction has reused their keys (see `table::dead_rows`). Returns `None` if the scan needs no correction.
    pub(super) fn new(node: &Scan, execution: &Execution) -> SqlResult<Option<Box<Self>>> {
        if !execution.state.reader.needs_corrections() {
            return Ok(None);
        }
        let corrections = execution.wait(Box::pin(RowCorrections::load(&execution.state.reader, &node.table)))?;
        if corrections.is_empty() {
            return Ok(None);
        }

        let mut old_versions = Vec::new();
        for row in &corrections.extra {
            let Some(index_key) = index_key_of(node, &row.key, &row.value, execution)? else { continue };
            // The key of a deleted row gets a marker, so that an attempt to lock or write it fails.
            let key = if row.is_dead { dead_key(&row.key) } else { row.key.clone() };
            old_versions.push(RowWithIndexKey { index_key, key, value: row.value.clone() });
        }
        old_versions.sort_by(|a, b| a.index_key.cmp(&b.index_key));

        Ok(Some(Box::new(OldVersionMerger {
            snapshot_visibility_overrides: corrections,
            missed_row_versions: old_versions,
            unfinished_scan_ranges: VecDeque::new(),
            merged_rows: VecDeque::new(),
        })))
    }

    /// Prepares for a rescan: assigns the rows of `missed_row_versions` to the scan's key ranges, and leaves out the
    /// rest. A bitmap scan gets all rows of `missed_row_versions`, because its filter rechecks every condition.
    pub(super) fn reset_for_rescan(&mut self, node: &Scan, execution: &mut Execution) -> SqlResult<()> {
        let mut ranges = match &node.access {
            Access::Index(scan) => match scan.spans(execution).map_err(|error| execution.subplan_error_or(error))? {
                Spans::Keys(keys) => {
                    // Each key becomes the range that holds only that key.
                    keys.iter().map(|key| KeyRange::new(key.clone(), [key, &[0][..]].concat())).collect()
                }
                Spans::Ranges(ranges) => ranges,
            },
            Access::KeySet(_) | Access::Nearest(_) => vec![node.table.rows()],
        };

        if is_backward(node) {
            ranges.reverse();
        }

        let with_rows = |range: KeyRange| {
            let rest = &self.missed_row_versions
                [self.missed_row_versions.partition_point(|row| row.index_key < range.start)..];
            let rows = rest[..rest.partition_point(|row| range.contains(&row.index_key))].iter().cloned();
            (range, if is_backward(node) { rows.rev().collect() } else { rows.collect() })
        };
        self.unfinished_scan_ranges = ranges.into_iter().map(with_rows).collect();
        self.merged_rows.clear();
        Ok(())
    }

    /// Adds the index cursor's next row to the merged output, after any rows of `missed_row_versions` that sort before
    /// it.
    pub(super) fn merge_next_index_row(
        &mut self,
        node: &Scan,
        key: &[u8],
        value: &[u8],
        execution: &Execution,
    ) -> SqlResult<()> {
        // Storage may also return rows that the snapshot must not see.
        if self.snapshot_visibility_overrides.hides(key) {
            return Ok(());
        }

        let key = Bytes::copy_from_slice(key);
        let value = Bytes::copy_from_slice(value);
        let index_key = index_key_of(node, &key, &value, execution)?.unwrap_or_default();

        // The cursor has passed all ranges before the one with this row, and that range up to the row.
        while let Some((range, rows)) = self.unfinished_scan_ranges.front_mut() {
            if range.contains(&index_key) {
                let count = rows.partition_point(|row| (row.index_key <= index_key) != is_backward(node));
                self.merged_rows.extend(rows.drain(..count));
                break;
            }
            self.merged_rows.append(rows);
            self.unfinished_scan_ranges.pop_front();
        }

        self.merged_rows.push_back(RowWithIndexKey { index_key, key, value });
        Ok(())
    }

    /// Queues the remaining rows of `missed_row_versions` for output, once the index cursor has ended. Returns whether
    /// any rows are left to output.
    pub(super) fn queue_remaining_old_versions(&mut self) -> bool {
        self.merged_rows.extend(self.unfinished_scan_ranges.drain(..).flat_map(|(_, rows)| rows));
        !self.merged_rows.is_empty()
    }

    /// Returns the next row of the merged output. Returns `None` if the index cursor must advance first, because the
    /// cursor's next row may sort earlier.
    pub(super) fn pop_next_row_in_index_order(&mut self) -> Option<RowWithIndexKey> {
        self.merged_rows.pop_front()
    }
}

fn is_backward(node: &Scan) -> bool {
    matches!(&node.access, Access::Index(scan) if scan.is_backward)
}

/// Returns a row's key in the scanned index; `None` if the index is partial and does not contain the row.
fn index_key_of(node: &Scan, key: &Bytes, value: &Bytes, execution: &Execution) -> SqlResult<Option<Bytes>> {
    let Access::Index(scan) = &node.access else { return Ok(Some(key.clone())) };
    let stored_key = match &scan.bounds.index {
        Some(index) => {
            let row = decode_for_index(node, index, (key, value), execution)?;
            index.entry(&row, key, execution.runtime)?.map(|entry| entry.key)
        }
        None => Some(key.clone()),
    };
    // The scan merges the shards of a hash-sharded index, so rows sort by their key without the shard.
    let shards = scan.merged_shards();
    Ok(stored_key.map(|key| if shards.is_sharded() { shards.unsharded(&key) } else { key }))
}
