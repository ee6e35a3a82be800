//! The Sort operator: a full sort, a top-N sort below a LIMIT, or an incremental sort of partially sorted input.

use std::cmp::Ordering;

use catalog::error::SqlResult;
use pg::Value;
use planner::plan::{ColumnId, DeferredColumns, Scan, Sort, SortKey, SortMethod};
use table::spill::Sorter;

use super::scan::fetch_deferred_values;
use crate::{
    execution::{Demand, Execution, Operator, OperatorInput, TypedPlanNode},
    incomparable::RecordComparabilityCheck,
};

/// The minimum number of rows in a batch of an incremental sort. Small groups are sorted together, because each batch
/// has a fixed cost.
const MIN_INCREMENTAL_BATCH_ROWS: u64 = 32;

#[derive(Default)]
pub(super) struct SortState {
    input: OperatorInput,
    sorter: Option<Sorter>,
    /// The maximum number of further rows that the consumer may request.
    top_n_limit: Option<u64>,
    /// The first row of the next batch of an incremental sort, serialized.
    next_batch_first_row: Option<Vec<u8>>,
    /// The output registers and that of the stored row, if the input has [`DeferredColumns`].
    output_with_stored_row: Option<Vec<ColumnId>>,
}

impl Operator for SortState {
    type Node = Sort;

    fn rescan(&mut self, node: TypedPlanNode<Sort>, execution: &mut Execution, demand: Demand) -> SqlResult<()> {
        self.top_n_limit = if let Demand::AtMost(rows) = demand { Some(rows) } else { None };
        self.sorter = None;
        self.next_batch_first_row = None;
        self.output_with_stored_row =
            deferring_scan(&node).map(|(_, deferred)| [&node.header.output[..], &[deferred.stored_row]].concat());
        self.input.rescan(input_rows_needed(&node, demand));
        self.sort_batch(node, execution)
    }

    fn next(&mut self, node: TypedPlanNode<Sort>, execution: &mut Execution) -> SqlResult<bool> {
        while let Some(sorter) = &mut self.sorter {
            if let Some((_, row)) = sorter.read()? {
                self.top_n_limit = self.top_n_limit.map(|rows| rows.saturating_sub(1));
                execution.deserialize(self.output_with_stored_row.as_ref().unwrap_or(&node.header.output), row)?;
                if let Some((scan, deferred)) = deferring_scan(&node) {
                    fetch_deferred_values(scan, deferred, execution)?;
                }
                return Ok(true);
            }

            // This batch is used up. An incremental sort has another if it has read that batch's first row.
            self.sorter = None;
            if self.next_batch_first_row.is_some() {
                self.sort_batch(node, execution)?;
            }
        }
        Ok(false)
    }

    fn prefetch(&mut self, node: TypedPlanNode<Sort>, execution: &mut Execution, demand: Demand) {
        self.input.prefetch(&node.input, execution, input_rows_needed(&node, demand));
    }
}

impl SortState {
    /// Sorts the whole input, or the next batch of an incremental sort.
    fn sort_batch(&mut self, node: TypedPlanNode<Sort>, execution: &mut Execution) -> SqlResult<()> {
        let mut sorter = Sorter::new(&execution.state.spill, self.top_n_limit.and_then(|rows| rows.try_into().ok()));
        if node.keys.iter().all(|key| key.order.is_encodable()) {
            self.fill_sorter(&mut sorter, node, execution)?
        } else {
            self.sort_by_operator_calls(&mut sorter, node, execution)?
        }

        sorter.order_ties_as_postgres();
        execution.record(node.header, |metrics| {
            metrics.has_spilled |= sorter.has_spilled();
            metrics.sort = Some((method_of(&sorter), sorter.space_used()));
        });
        self.sorter = Some(sorter);
        Ok(())
    }

    /// Reads input rows into `sorter`. An incremental sort stops at the first change of the presorted keys after the
    /// batch has reached its minimum size.
    fn fill_sorter(
        &mut self,
        sorter: &mut Sorter,
        node: TypedPlanNode<Sort>,
        execution: &mut Execution,
    ) -> SqlResult<()> {
        let min_batch_rows = self.top_n_limit.unwrap_or(u64::MAX).clamp(1, MIN_INCREMENTAL_BATCH_ROWS);
        let mut key = Vec::new();
        // The presorted keys of the batch's last group. It is empty, and so matches any key, until that is known.
        let mut last_group_prefix = Vec::new();
        let mut incomparable = RecordComparabilityCheck::default();
        let kept_columns = self.output_with_stored_row.as_ref().unwrap_or(&node.header.output);

        for count in 1.. {
            match self.next_batch_first_row.take() {
                Some(row) => execution.deserialize(&node.input.output, &row)?,
                None if self.input.next(&node.input, execution)? => {}
                None => break,
            }

            execution.encode_key(&node.keys, &mut key)?;
            // The row begins a new group of the presorted keys, so it is saved for the next batch.
            if !key.starts_with(&last_group_prefix) {
                execution.write_row(&node.input.output, self.next_batch_first_row.insert(Vec::new()))?;
                break;
            }

            incomparable.check_current(&node.keys, execution)?;
            if count == min_batch_rows {
                execution.encode_key(&node.keys[..node.presorted], &mut last_group_prefix)?;
            }
            sorter.push(&key, execution.row_writer(kept_columns)?)?;
        }
        Ok(())
    }

    /// Sorts in memory by calling the comparison operator for pairs of rows. This is for `ORDER BY … USING op`, when
    /// the order of `op` cannot be encoded as sortable bytes.
    fn sort_by_operator_calls(
        &mut self,
        sorter: &mut Sorter,
        node: TypedPlanNode<Sort>,
        execution: &mut Execution,
    ) -> SqlResult<()> {
        let kept_columns = self.output_with_stored_row.as_ref().unwrap_or(&node.header.output);
        let mut rows = Vec::new();
        while self.input.next(&node.input, execution)? {
            let mut row = Vec::new();
            execution.write_row(kept_columns, &mut row)?;
            rows.push((node.keys.iter().map(|key| execution.get(key.column).clone()).collect(), row));
        }

        // The keys are all empty, so the sorter only stores the rows in this order.
        for (_, row) in merge_sort(rows, &node.keys, execution)? {
            sorter.push(&[], |bytes| bytes.extend(row))?;
        }
        Ok(())
    }
}

fn method_of(sorter: &Sorter) -> SortMethod {
    if sorter.has_spilled() {
        SortMethod::External
    } else if sorter.has_discarded() {
        SortMethod::TopN
    } else {
        SortMethod::InMemory
    }
}

/// Returns the scan that leaves long values for this sort to fetch, and their columns.
fn deferring_scan(node: &Sort) -> Option<(&Scan, &DeferredColumns)> {
    let scan = node.input_scan()?;
    Some((scan, scan.deferred_columns.as_ref()?))
}

/// A full sort reads all rows. An incremental sort reads at least one beyond those wanted, to see its group end.
fn input_rows_needed(node: &Sort, demand: Demand) -> Demand {
    match demand.rows() {
        Some(rows) if node.presorted > 0 => Demand::About(rows.saturating_add(1)),
        _ => Demand::All,
    }
}

type KeyAndRow = (Vec<Value>, Vec<u8>);

/// A merge sort with a fallible comparison. The standard sorts cannot return errors, and may panic if the order is not
/// total.
fn merge_sort(mut rows: Vec<KeyAndRow>, keys: &[SortKey], execution: &mut Execution) -> SqlResult<Vec<KeyAndRow>> {
    if rows.len() < 2 {
        return Ok(rows);
    }

    let mut right = merge_sort(rows.split_off(rows.len() / 2), keys, execution)?.into_iter().peekable();
    let mut left = merge_sort(rows, keys, execution)?.into_iter().peekable();

    let mut sorted = Vec::new();
    while let (Some((left_key, _)), Some((right_key, _))) = (left.peek(), right.peek()) {
        execution.tick()?;
        let mut orders = keys
            .iter()
            .enumerate()
            .map(|(index, key)| key.order.compare(&left_key[index], &right_key[index], execution.runtime));
        let order = orders.find(|order| !matches!(order, Ok(Ordering::Equal))).transpose()?;
        // On a tie the left row goes first, which keeps the sort stable.
        let next_row = if order == Some(Ordering::Greater) { right.next() } else { left.next() };
        sorted.extend(next_row);
    }

    sorted.extend(left.chain(right));
    Ok(sorted)
}
