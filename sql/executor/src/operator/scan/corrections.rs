//! Merges the rows that no key leads to ([`table::dead_rows`]) into a scan, in the order of its index.

use std::{collections::VecDeque, sync::Arc};

use bytes::Bytes;
use catalog::error::SqlResult;
use planner::plan::{Access, Scan, Spans};
use table::{
    dead_rows::{RowCorrections, dead_key},
    write::Target,
};

use crate::execution::Execution;

/// A row at its place in a scan.
#[derive(Clone)]
pub(super) struct OrderedRow {
    /// Its key in the scan's index.
    place: Bytes,
    pub key: Bytes,
    pub value: Bytes,
}

pub(super) struct CorrectionMerge {
    corrections: RowCorrections,
    target: Arc<Target>,
    /// The extra rows that the index would have, ascending.
    extra: Vec<OrderedRow>,
    /// The rows that this run has not given yet, in its order.
    pending: VecDeque<OrderedRow>,
    /// How many of them stand before the cursor's next row.
    ready: usize,
}

impl CorrectionMerge {
    /// `None` if the scan needs no corrections.
    pub(super) fn new(node: &Scan, execution: &Execution) -> SqlResult<Option<Box<Self>>> {
        if !execution.state.reader.needs_corrections() {
            return Ok(None);
        }
        let corrections = execution.wait(Box::pin(RowCorrections::load(&execution.state.reader, &node.table)))?;
        if corrections.is_empty() {
            return Ok(None);
        }
        let (target, mut extra) = (Target::of(&node.table), Vec::new());
        for row in &corrections.extra {
            let key = if row.is_dead { dead_key(&row.key) } else { row.key.clone() };
            let place = place_of(node, &target, (&row.key, &row.value), execution)?;
            extra.extend(place.map(|place| OrderedRow { place, key, value: row.value.clone() }));
        }
        extra.sort_by(|a, b| a.place.cmp(&b.place));
        Ok(Some(Box::new(CorrectionMerge { corrections, target, extra, pending: VecDeque::new(), ready: 0 })))
    }

    /// Begins a run. The filter of a key set tests all conditions, so it gets all extra rows.
    pub(super) fn rescan(&mut self, node: &Scan, execution: &mut Execution) -> SqlResult<()> {
        self.ready = 0;
        let Access::Index(scan) = &node.access else {
            self.pending = self.extra.clone().into();
            return Ok(());
        };
        let from = |start: &Bytes| self.extra[self.extra.partition_point(|row| row.place < *start)..].iter();
        self.pending = match scan.bounds.spans(execution).map_err(|error| execution.whole_error(error))? {
            Spans::Keys(keys) => {
                keys.iter().flat_map(|key| from(key).take_while(move |row| row.place == *key)).cloned().collect()
            }
            Spans::Ranges(ranges) => ranges
                .iter()
                .flat_map(|range| from(&range.start).take_while(|row| range.contains(&row.place)))
                .cloned()
                .collect(),
        };
        if scan.is_backward {
            self.pending.make_contiguous().reverse();
        }
        Ok(())
    }

    /// Takes the cursor's next row.
    pub(super) fn push(&mut self, node: &Scan, key: &[u8], value: &[u8], execution: &Execution) -> SqlResult<()> {
        if self.corrections.hides(key) {
            return Ok(());
        }
        let (key, value) = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
        let place =
            if self.pending.is_empty() { None } else { place_of(node, &self.target, (&key, &value), execution)? };
        let (place, is_backward) =
            (place.unwrap_or_default(), matches!(&node.access, Access::Index(scan) if scan.is_backward));
        let at = self.pending.partition_point(|row| (row.place <= place) != is_backward);
        self.pending.insert(at, OrderedRow { place, key, value });
        self.ready = at + 1;
        Ok(())
    }

    /// The cursor has ended. Returns whether rows are left.
    pub(super) fn finish(&mut self) -> bool {
        self.ready = self.pending.len();
        self.ready > 0
    }

    /// The next row, unless the cursor's next row may come before it.
    pub(super) fn pop(&mut self) -> Option<OrderedRow> {
        self.ready = self.ready.checked_sub(1)?;
        self.pending.pop_front()
    }
}

/// A row's key in the scan's index; `None` outside of a partial index.
fn place_of(
    node: &Scan,
    target: &Target,
    (key, value): (&Bytes, &Bytes),
    execution: &Execution,
) -> SqlResult<Option<Bytes>> {
    match &node.access {
        Access::Index(scan) if let Some(index) = &scan.bounds.index => {
            Ok(index.entry(&target.codec.decode(key, value)?, key, execution.runtime)?.map(|entry| entry.key))
        }
        _ => Ok(Some(key.clone())),
    }
}
