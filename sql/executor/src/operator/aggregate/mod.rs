//! GROUP BY, grouping sets and aggregate functions (PostgreSQL manual, 7.2.3 and 7.2.4).
//!
//! Sorted input is aggregated one group at a time. Other input is read once into one hash table for each grouping set.
//! Either way the arguments of a call are evaluated once for each row, and a group sees its rows in the order of the input.

mod deferred_rows;
mod group_table;
mod groups;

use catalog::error::SqlResult;
use pg::Value;
use planner::plan::{Aggregate, GroupingSets};

use super::distinct::starts_group;
use crate::execution::{Demand, Execution, Operator, OperatorInput, TypedPlanNode};
use deferred_rows::{DeferredRows, MAX_EAGER_SETS};
use group_table::GroupTable;
use groups::{GroupStates, InputRow};

#[derive(Default)]
pub(super) struct AggregateState {
    input: OperatorInput,
    input_row: Option<InputRow>,
    /// The current group, when the input is sorted.
    current_group: GroupStates,
    group_key_buffer: Vec<u8>,
    previous_group_key: Option<Vec<u8>>,
    /// For sorted input: whether another group follows. Its first row has then already been read, and is parked in
    /// `current_group` while the previous group is output.
    has_next_group: bool,
    is_started: bool,
    /// The hash tables whose groups are not all returned yet, each with the index of its grouping set. The next one to
    /// read is last.
    hash_tables: Vec<(usize, GroupTable)>,
    /// The rows that all of them but the last still have to take.
    deferred_rows: Option<DeferredRows>,
}

impl Operator for AggregateState {
    type Node = Aggregate;

    fn rescan(&mut self, node: TypedPlanNode<Aggregate>, _: &mut Execution, demand: Demand) -> SqlResult<()> {
        self.previous_group_key = None;
        self.has_next_group = false;
        self.is_started = false;
        self.hash_tables.clear();
        self.deferred_rows = None;
        self.input.rescan(input_rows_needed(node, demand));
        Ok(())
    }

    fn next(&mut self, node: TypedPlanNode<Aggregate>, execution: &mut Execution) -> SqlResult<bool> {
        // The row buffer is taken out of `self` during the call, so that both can be borrowed.
        let mut row = match self.input_row.take() {
            Some(row) => row,
            None => InputRow::new(node, execution)?,
        };

        let has_group = if node.grouping_sets.is_none() && (node.is_sorted || node.keys.is_empty()) {
            self.next_sorted_group(node, &mut row, execution)
        } else {
            self.next_hashed_group(node, &mut row, execution)
        };

        self.input_row = Some(row);
        self.is_started = true;
        has_group
    }

    fn prefetch(&mut self, node: TypedPlanNode<Aggregate>, execution: &mut Execution, demand: Demand) {
        self.input.prefetch(&node.input, execution, input_rows_needed(node, demand));
    }
}

/// Estimates the input rows needed for `demand` groups. Only sorted grouping can stop before the input's end.
fn input_rows_needed(node: TypedPlanNode<Aggregate>, demand: Demand) -> Demand {
    let rows_per_group = (node.input.estimate.rows / node.header.estimate.rows.max(1.0)).max(1.0);
    match demand.rows() {
        Some(groups) if node.is_sorted && !node.keys.is_empty() => {
            Demand::About((groups as f64 * rows_per_group + 1.0) as u64)
        }
        _ => Demand::All,
    }
}

impl AggregateState {
    /// Outputs the next group of an input whose groups are contiguous. Returns `false` at the end.
    fn next_sorted_group(
        &mut self,
        node: TypedPlanNode<Aggregate>,
        row: &mut InputRow,
        execution: &mut Execution,
    ) -> SqlResult<bool> {
        // Load the group's first row: from the input at the start, and later from where the last call parked it.
        if !self.is_started {
            self.has_next_group = self.input.next(&node.input, execution)?;
        } else if self.has_next_group {
            self.current_group.swap_first_row(0, row, execution);
        }

        // Without GROUP BY there is one group even if the input is empty.
        let needs_empty_group = !self.is_started && node.keys.is_empty();
        if !self.has_next_group && !needs_empty_group {
            return Ok(false);
        }
        if !self.is_started {
            // This only records the first group's key.
            self.starts_new_group(node, execution)?;
        }

        // Only one group is in memory, at index 0. Feed it rows until the key changes.
        self.current_group.clear();
        self.current_group.push(node, row, execution)?;
        while self.has_next_group {
            row.evaluate(node, execution)?;
            self.current_group.advance(0, node, row, execution)?;
            self.has_next_group = self.input.next(&node.input, execution)?;
            if self.has_next_group && self.starts_new_group(node, execution)? {
                break;
            }
        }

        // The output needs this group's first row. The swap also parks the next group's, which is in the registers.
        self.current_group.swap_first_row(0, row, execution);
        self.current_group.finish(0, node, row, execution).map(|()| true)
    }

    /// Returns whether the current row's group key differs from the previous row's, and remembers it.
    #[inline]
    fn starts_new_group(&mut self, node: TypedPlanNode<Aggregate>, execution: &Execution) -> SqlResult<bool> {
        if node.keys.is_empty() {
            return Ok(false);
        }
        execution.encode_group(&node.keys, &mut self.group_key_buffer)?;
        Ok(starts_group(&mut self.previous_group_key, &self.group_key_buffer))
    }

    /// Outputs the next group from the hash tables, which the first call fills. Returns `false` at the end.
    fn next_hashed_group(
        &mut self,
        node: TypedPlanNode<Aggregate>,
        row: &mut InputRow,
        execution: &mut Execution,
    ) -> SqlResult<bool> {
        if !self.is_started {
            self.fill_hash_tables(node, row, execution)?;
            self.complete_last_table(node, row, execution)?;
        }

        while let Some((set, table)) = self.hash_tables.last_mut() {
            let Some((groups, group)) = table.next(node, row, execution)? else {
                self.hash_tables.pop();
                self.complete_last_table(node, row, execution)?;
                continue;
            };

            groups.swap_first_row(group, row, execution);
            if let Some(sets) = &node.grouping_sets {
                set_grouping_set_columns(node, sets, *set, execution);
            }
            return groups.finish(group, node, row, execution).map(|()| true);
        }
        Ok(false)
    }

    /// Reads the whole input into one hash table for each grouping set.
    fn fill_hash_tables(
        &mut self,
        node: TypedPlanNode<Aggregate>,
        row: &mut InputRow,
        execution: &mut Execution,
    ) -> SqlResult<()> {
        let keys_of = |set: &Vec<usize>| set.iter().map(|index| node.keys[*index].clone()).collect();
        let sets: Vec<Vec<_>> = match &node.grouping_sets {
            Some(grouping_sets) => grouping_sets.sets.iter().map(keys_of).collect(),
            None => vec![node.keys.clone()],
        };
        // The tables are consumed from the end, so they are stored in reverse order.
        self.hash_tables =
            sets.into_iter().map(|keys| GroupTable::new(keys, &execution.state.spill)).enumerate().rev().collect();

        while self.input.next(&node.input, execution)? {
            row.evaluate(node, execution)?;
            if self.deferred_rows.is_none() {
                self.add_to_tables(node, row, execution)?;
            }
            if let Some(deferred_rows) = &mut self.deferred_rows {
                deferred_rows.push(node, row, execution)?;
            }
        }
        Ok(())
    }

    /// Adds the current input row to the tables, until many of them have become large. It is deferred for the others.
    #[inline]
    fn add_to_tables(
        &mut self,
        node: TypedPlanNode<Aggregate>,
        row: &InputRow,
        execution: &mut Execution,
    ) -> SqlResult<()> {
        if self.hash_tables.len() <= MAX_EAGER_SETS {
            return self.hash_tables.iter_mut().try_for_each(|(_, table)| table.add(node, row, execution));
        }

        let max_bytes = execution.state.spill.limit() / 4;
        let mut bytes = 0;
        for (position, (_, table)) in self.hash_tables.iter_mut().enumerate() {
            execution.tick()?;
            table.add(node, row, execution)?;

            bytes += table.bytes();
            if bytes > max_bytes || table.is_full() {
                self.deferred_rows = Some(DeferredRows::new(node, position + 1, execution));
                break;
            }
        }
        Ok(())
    }

    /// Gives the deferred rows to the table whose groups are returned next.
    fn complete_last_table(
        &mut self,
        node: TypedPlanNode<Aggregate>,
        row: &mut InputRow,
        execution: &mut Execution,
    ) -> SqlResult<()> {
        match (&mut self.deferred_rows, self.hash_tables.iter_mut().enumerate().next_back()) {
            (Some(rows), Some((position, (_, table)))) => rows.feed(position, table, node, row, execution),
            (rows, _) => {
                *rows = None;
                Ok(())
            }
        }
    }
}

/// Prepares an output row of the grouping set `number`: sets the group keys outside that set to NULL, and computes the
/// results of the `GROUPING(…)` calls.
fn set_grouping_set_columns(
    node: TypedPlanNode<Aggregate>,
    sets: &GroupingSets,
    number: usize,
    execution: &mut Execution,
) {
    let set = &sets.sets[number];
    for key in node.keys.iter().filter(|key| set.iter().all(|index| node.keys[*index].column != key.column)) {
        execution.set(key.column, Value::Null);
    }

    // GROUPING has one bit for each argument, the last one lowest. It is 1 if the set lacks that argument.
    for (column, arguments) in &sets.groupings {
        let mask = arguments.iter().fold(0, |mask, index| 2 * mask + i32::from(!set.contains(index)));
        execution.set(*column, Value::Int4(mask));
    }
}
