//! The aggregation state of a set of groups: each group's first row and its accumulators.
//!
//! An aggregate call with DISTINCT, ORDER BY or WITHIN GROUP first buffers its inputs in a sorter, ordered by group and
//! then by the call's sort keys. Aggregates with a growing state, such as `array_agg`, do the same once memory runs
//! out.

use catalog::error::{SqlError, SqlResult};
use pg::{
    Value,
    aggregate::{Accumulator, AggregateCall, AggregateInput},
    eval::value_bytes,
};
use planner::plan::{Aggregate, ColumnId};
use table::spill::Sorter;

use crate::{
    execution::{Execution, TypedPlanNode},
    incomparable::RecordComparabilityCheck,
    operator::distinct::starts_group,
};

/// The assumed average heap usage of a fixed-size accumulator, in bytes.
const ACCUMULATOR_HEAP_BYTES: usize = 96;

/// The parts of the current input row that aggregation needs: the aggregates' arguments, and the columns to output.
pub(super) struct InputRow {
    /// The input columns whose values each group saves from its first row.
    columns_saved_per_group: Vec<ColumnId>,
    /// The evaluated arguments of each aggregate call.
    call_arguments: Vec<AggregateInput>,
    /// The result of [`AggregateCall::shared_states`]. The later call of each pair gets no inputs.
    calls_sharing_transition_state: Vec<(usize, usize)>,
}

impl InputRow {
    pub fn new(node: TypedPlanNode<Aggregate>, execution: &Execution) -> SqlResult<Self> {
        // Direct arguments, as in `percentile_cont(x) WITHIN GROUP`, are evaluated on the group's first row, and may
        // read columns that the node does not output.
        let mut keeps_all_columns = false;
        for (_, call) in &node.calls {
            keeps_all_columns |= call.function(execution.runtime)?.has_direct_arguments();
        }

        let is_kept = |column: &ColumnId| keeps_all_columns || node.header.output.contains(column);
        Ok(InputRow {
            columns_saved_per_group: node.input.output.iter().copied().filter(is_kept).collect(),
            call_arguments: node.calls.iter().map(|_| AggregateInput::default()).collect(),
            calls_sharing_transition_state: AggregateCall::shared_states(
                node.calls.iter().map(|(_, call)| call),
                execution.runtime,
            )?,
        })
    }

    /// Evaluates the arguments of each aggregate call for the current input row.
    #[inline]
    pub fn evaluate(&mut self, node: TypedPlanNode<Aggregate>, execution: &mut Execution) -> SqlResult<()> {
        for (call_index, ((_, call), input)) in node.calls.iter().zip(&mut self.call_arguments).enumerate() {
            // A call that shares an earlier call's state gets a copy of that at the end, and needs no inputs.
            if self.calls_sharing_transition_state.iter().all(|(_, sharer)| *sharer != call_index) {
                call.function(execution.runtime)?.evaluate(execution, input).map_err(|error| execution.error(error))?;
            }
        }
        Ok(())
    }

    /// Appends the evaluated arguments and the saved columns to `bytes`, to spill the row.
    pub fn serialize(
        &self,
        node: TypedPlanNode<Aggregate>,
        execution: &Execution,
        bytes: &mut Vec<u8>,
    ) -> SqlResult<()> {
        for ((_, call), input) in node.calls.iter().zip(&self.call_arguments) {
            call.function(execution.runtime)?.serialize(input, &execution.state.registers, bytes);
        }
        execution.write_row(&self.columns_saved_per_group, bytes)?;
        Ok(())
    }

    /// Restores a row that [`InputRow::serialize`] wrote.
    pub fn deserialize(
        &mut self,
        node: TypedPlanNode<Aggregate>,
        execution: &mut Execution,
        mut bytes: &[u8],
    ) -> SqlResult<()> {
        for ((_, call), input) in node.calls.iter().zip(&mut self.call_arguments) {
            input.deserialize(call.function(execution.runtime)?, &mut bytes)?;
        }
        execution.deserialize(&self.columns_saved_per_group, bytes)
    }
}

/// The state of one aggregate call in one group.
struct GroupAggregateState {
    accumulator: Accumulator,
    /// The number of this group's input values that are buffered in the aggregate call's sorter, not accumulated yet.
    buffered_input_count: u64,
}

/// The states of the groups that are in memory, which are numbered from 0.
#[derive(Default)]
pub(super) struct GroupStates {
    pub count: usize,
    /// Whether the hash table has run out of memory. The inputs of aggregates with a growing state, such as
    /// `array_agg`, are then buffered in `input_sorters` instead of being accumulated.
    pub is_full: bool,
    /// The first input row of each group (only the columns `InputRow::columns_saved_per_group`), flattened into one
    /// vector in group order.
    first_rows: Vec<Value>,
    /// One slot for each aggregate call of each group, in group order.
    aggregate_slots: Vec<GroupAggregateState>,
    /// For each aggregate call, the sorter that buffers its inputs, if it needs one.
    input_sorters: Vec<Option<Sorter>>,
    heap_bytes: usize,
    sort_key_buffer: Vec<u8>,
    incomparable_key_detector: RecordComparabilityCheck,
}

impl GroupStates {
    pub fn clear(&mut self) {
        self.incomparable_key_detector = RecordComparabilityCheck::default();
        self.first_rows.clear();
        self.aggregate_slots.clear();
        self.input_sorters.clear();
        self.count = 0;
        self.heap_bytes = 0;
        self.is_full = false;
    }

    /// Returns the estimated memory of the groups in bytes, excluding `input_sorters`.
    pub fn bytes(&self) -> usize {
        self.heap_bytes
            + self.first_rows.capacity() * size_of::<Value>()
            + self.aggregate_slots.capacity() * size_of::<GroupAggregateState>()
    }

    /// Starts the next group, with the current row as its first.
    pub fn push(&mut self, node: TypedPlanNode<Aggregate>, row: &InputRow, execution: &Execution) -> SqlResult<()> {
        self.count += 1;
        self.heap_bytes +=
            node.calls.len() * ACCUMULATOR_HEAP_BYTES + execution.reserve_copy(&row.columns_saved_per_group)?;
        self.first_rows.extend(execution.values(&row.columns_saved_per_group).cloned());

        for ((_, call), input) in node.calls.iter().zip(&row.call_arguments) {
            let function = call.function(execution.runtime)?;
            // Add the size of one input value to the memory estimate, because aggregates such as `min` keep a copy of
            // one.
            self.heap_bytes += function.values(input, &execution.state.registers).map_or(0, heap_bytes_of);
            self.aggregate_slots.push(GroupAggregateState { accumulator: function.start(), buffered_input_count: 0 });
        }
        Ok(())
    }

    /// Feeds the current input row to every aggregate call of the group with the index `group`.
    #[inline]
    pub fn advance(
        &mut self,
        group: usize,
        node: TypedPlanNode<Aggregate>,
        row: &InputRow,
        execution: &Execution,
    ) -> SqlResult<()> {
        let runtime = execution.runtime;
        let registers = &execution.state.registers;
        for (call_index, ((_, call), input)) in node.calls.iter().zip(&row.call_arguments).enumerate() {
            let function = call.function(runtime)?;
            let slot_index = group * node.calls.len() + call_index;
            let slot = &mut self.aggregate_slots[slot_index];
            let Some(values) = function.values(input, registers) else { continue };

            // Inputs wait in a sorter if the call needs them in order, or if its state grows with each input (as in
            // `array_agg`) and memory is full.
            let grows = function.is_unbounded();
            let must_buffer = !function.sort_keys.is_empty() || (grows && self.is_full);
            if !must_buffer {
                if grows {
                    self.heap_bytes += size_of_val(values) + heap_bytes_of(values);
                }
                function.advance(&mut slot.accumulator, values, runtime)?;
                continue;
            }

            // All groups share the call's sorter. The key begins with the group, so `finish` reads them in order.
            slot.buffered_input_count += 1;
            self.sort_key_buffer.clear();
            self.sort_key_buffer.extend_from_slice(&(group as u32).to_be_bytes());
            for (argument, order) in &function.sort_keys {
                order.encode(&values[*argument], runtime, &mut self.sort_key_buffer)?;
            }
            let keys = function.sort_keys.iter().map(|(argument, order)| (order, &values[*argument]));
            self.incomparable_key_detector.check(slot_index, keys, execution)?;

            self.input_sorters.resize_with(node.calls.len(), || None);
            let sorter =
                self.input_sorters[call_index].get_or_insert_with(|| Sorter::new(&execution.state.spill, None));
            sorter.push(&self.sort_key_buffer, |bytes| function.serialize(input, registers, bytes))?;
        }
        Ok(())
    }

    /// Swaps the values in the input registers (value slots) with the saved first row of `group`.
    pub fn swap_first_row(&mut self, group: usize, row: &InputRow, execution: &mut Execution) {
        for (column, value) in
            row.columns_saved_per_group.iter().zip(&mut self.first_rows[group * row.columns_saved_per_group.len()..])
        {
            std::mem::swap(&mut execution.state.registers[column.index()], value);
        }
    }

    /// Computes a group's final aggregate values, and stores them in their output registers (value slots). The group's
    /// first row must already be loaded. Groups must be finished in the order of their numbers.
    pub fn finish(
        &mut self,
        group: usize,
        node: TypedPlanNode<Aggregate>,
        row: &InputRow,
        execution: &mut Execution,
    ) -> SqlResult<()> {
        let runtime = execution.runtime;
        for (call_index, (column, call)) in node.calls.iter().enumerate() {
            let slot_index = group * node.calls.len() + call_index;
            let (slots, later_slots) = self.aggregate_slots.split_at_mut(slot_index + 1);
            let function = call.function(runtime)?;
            let GroupAggregateState { accumulator, buffered_input_count: buffered_inputs } = &mut slots[slot_index];
            function.begin_sorted(accumulator, *buffered_inputs, execution).map_err(|error| execution.error(error))?;

            // Accumulate the buffered inputs, which are next in the sorter. DISTINCT skips those with equal keys.
            if let Some(Some(sorter)) = self.input_sorters.get_mut(call_index) {
                execution.record(node.header, |metrics| metrics.has_spilled |= sorter.has_spilled());
                let mut last_key = None;
                let mut input = AggregateInput::default();
                for _ in 0..*buffered_inputs {
                    execution.tick()?;
                    let (key, mut bytes) = sorter.read()?.ok_or_else(|| SqlError::internal("a sort has lost a row"))?;
                    if !function.is_distinct || starts_group(&mut last_key, key) {
                        input.deserialize(function, &mut bytes)?;
                        function.advance(accumulator, function.values(&input, &[]).unwrap_or_default(), runtime)?;
                    }
                }
            }

            // Calls that share this state got no inputs. They copy it before the final function runs.
            for (_, sharer) in row.calls_sharing_transition_state.iter().filter(|(owner, _)| *owner == call_index) {
                later_slots[sharer - call_index - 1].accumulator.copy_state(accumulator);
            }

            execution.set(*column, accumulator.finish(runtime)?);
        }
        Ok(())
    }
}

fn heap_bytes_of(values: &[Value]) -> usize {
    values.iter().map(value_bytes).sum()
}
