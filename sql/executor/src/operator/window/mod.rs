//! Window functions (PostgreSQL manual, 3.5, 4.2.8 and 9.22).
//!
//! The input is read only as far as the current row's functions look ahead. An argument is evaluated for a row only when a function
//! asks for it. Both edges of the frame only move forward, so aggregates add and remove rows instead of reading each frame anew.

mod frame;
mod partition;

use std::ops::Range;

use catalog::error::{SqlError, SqlResult, sqlstate};
use pg::{
    Value,
    aggregate::{Accumulator, AggregateFunction, AggregateInput},
    eval::{copy_of, is_reservation_due, value_bytes},
    window::{PartitionFunction, WindowFunction},
};
use planner::plan::{Scalar, Window};

use crate::execution::{Demand, Execution, Operator, TypedPlanNode};
use frame::{Frame, FrameRows};
use partition::{Partition, PartitionReader};

#[derive(Default)]
pub(super) struct WindowState {
    partition: Partition,
    frame: Frame,
    /// The position, within the current partition, of the next row to return.
    next_row_position: usize,
    function_states: Vec<WindowFunctionState>,
}

impl Operator for WindowState {
    type Node = Window;

    fn rescan(&mut self, node: TypedPlanNode<Window>, execution: &mut Execution, demand: Demand) -> SqlResult<()> {
        // The ranking functions look only at the current row, so with just those no row is buffered.
        let mut needs_other_rows = false;
        for (_, call) in &node.calls {
            let function = call.function(&node.frame, execution.runtime)?;
            needs_other_rows |=
                !matches!(function, WindowFunction::RowNumber | WindowFunction::Rank | WindowFunction::DenseRank);
        }

        self.frame.edges = node.frame.edges(execution).map_err(|error| execution.error(error))?;
        self.partition.rescan(demand.loose(), needs_other_rows.then_some(&execution.state.spill));
        self.next_row_position = 0;
        Ok(())
    }

    fn next(&mut self, node: TypedPlanNode<Window>, execution: &mut Execution) -> SqlResult<bool> {
        let mut rows = PartitionReader { partition: &mut self.partition, node, execution };
        if !rows.has(self.next_row_position)? {
            if !rows.next_partition()? {
                return Ok(false);
            }
            self.next_row_position = 0;
        }

        // A new partition begins, so each function starts with a fresh state.
        if self.next_row_position == 0 {
            self.function_states.clear();
            self.function_states.resize_with(node.calls.len(), WindowFunctionState::default);
        }

        self.frame.move_to(self.next_row_position, &mut rows)?;
        for ((column, call), state) in node.calls.iter().zip(&mut self.function_states) {
            let value =
                state.evaluate(call.function(&node.frame, rows.execution.runtime)?, &mut self.frame, &mut rows)?;
            rows.execution.set(*column, value);
        }

        // The functions may have loaded other rows. The output needs the columns of the current one.
        rows.load(self.next_row_position)?;
        self.next_row_position += 1;
        Ok(true)
    }

    fn prefetch(&mut self, node: TypedPlanNode<Window>, execution: &mut Execution, demand: Demand) {
        self.partition.input.prefetch(&node.input, execution, demand.loose());
    }
}

/// The state of one window function call within a partition.
#[derive(Default)]
struct WindowFunctionState {
    accumulator: Option<Accumulator>,
    /// The rows that `accumulator` contains.
    accumulated_rows: Range<usize>,
    /// The previous row's frame and aggregate result. The result is reused if the next frame is the same.
    previous_result: Option<(FrameRows, Value)>,
    aggregate_arguments: AggregateInput,
    /// For `ntile`: the number of buckets, and the position of the first row whose argument was not NULL. The argument
    /// is not evaluated again in this partition.
    ntile_buckets: Option<(usize, usize)>,
    /// For a function of the whole partition: the result of each row.
    partition_results: Vec<Value>,
}

impl WindowFunctionState {
    /// Computes the function's value for the frame's current row.
    fn evaluate(
        &mut self,
        function: &WindowFunction,
        frame: &mut Frame,
        rows: &mut PartitionReader,
    ) -> SqlResult<Value> {
        let current = frame.current;
        // Evaluates the offset of `lead` and `lag`, or the row number of `nth_value`. The default is 1.
        let mut evaluate_count = |argument: &Option<Scalar>| match argument {
            Some(argument) => rows.eval(argument, current).map(|value| value.as_i64()),
            None => Ok(Some(1)),
        };

        Ok(match function {
            WindowFunction::RowNumber => Value::Int8(current as i64 + 1),
            WindowFunction::Rank => Value::Int8(frame.first_peer as i64 + 1),
            WindowFunction::DenseRank => Value::Int8(frame.group + 1),
            WindowFunction::PercentRank => Value::Float8(frame.first_peer as f64 / (rows.count()? - 1).max(1) as f64),
            WindowFunction::CumeDist => Value::Float8(frame.peers(rows)?.end as f64 / rows.count()? as f64),
            WindowFunction::Ntile(buckets) => self.ntile(buckets, current, rows)?,
            WindowFunction::Shift { direction, value, offset, default } => {
                let Some(offset) = evaluate_count(offset)? else { return Ok(Value::Null) };
                match (current.checked_add_signed((direction * offset) as isize), default) {
                    (Some(other_row), _) if rows.has(other_row)? => rows.eval(value, other_row)?,
                    (_, Some(default)) => rows.eval(default, current)?,
                    (_, None) => Value::Null,
                }
            }
            WindowFunction::NthValue(value, number) => {
                let Some(number) = evaluate_count(number)? else { return Ok(Value::Null) };
                let skipped = require_positive(number, "nth_value", "22016")? - 1;
                frame.select(Some(skipped), rows)?.map_or(Ok(Value::Null), |row| rows.eval(value, row))?
            }
            WindowFunction::LastValue(value) => {
                frame.select(None, rows)?.map_or(Ok(Value::Null), |row| rows.eval(value, row))?
            }
            WindowFunction::WholePartition { body, arguments } => {
                if current == 0 {
                    self.partition_results = call_over_partition(*body, arguments, rows)?;
                }
                self.partition_results[current].clone()
            }
            WindowFunction::Aggregate { function, is_moving } => {
                self.aggregate_over_frame(function, *is_moving, frame.rows(rows)?, rows)?
            }
        })
    }

    /// Computes `ntile`. If the rows do not divide evenly, the first buckets get one extra row.
    fn ntile(&mut self, argument: &Scalar, current: usize, rows: &mut PartitionReader) -> SqlResult<Value> {
        if self.ntile_buckets.is_none()
            && let Some(buckets) = rows.eval(argument, current)?.as_i64()
        {
            self.ntile_buckets = Some((require_positive(buckets, "ntile", "22014")?, current));
        }
        let Some((buckets, first_row)) = self.ntile_buckets else { return Ok(Value::Null) };

        let row = current - first_row;
        let bucket_size = rows.count()? / buckets;
        let larger_buckets = rows.count()? % buckets;
        let bucket = if row < larger_buckets * (bucket_size + 1) {
            row / (bucket_size + 1)
        } else {
            (row - larger_buckets) / bucket_size
        };
        Ok(Value::Int4(bucket as i32 + 1))
    }

    /// Computes an aggregate over `frame`, from the previous row's state where possible. `is_moving` says that rows can
    /// be removed from the state.
    fn aggregate_over_frame(
        &mut self,
        function: &AggregateFunction,
        is_moving: bool,
        frame: FrameRows,
        rows: &mut PartitionReader,
    ) -> SqlResult<Value> {
        if let Some((_, value)) = self.previous_result.as_ref().filter(|(previous_frame, _)| *previous_frame == frame) {
            return Ok(copy_of(value)?);
        }

        // The previous state serves if it has no row beyond the frame's first part, and those before it can be removed.
        let [first_part, other_parts @ ..] = frame.clone();
        let overlaps = first_part.start == self.accumulated_rows.start
            || (is_moving && self.accumulated_rows.contains(&first_part.start));
        let is_reusable = overlaps && self.accumulated_rows.end <= first_part.end;
        let mut accumulator = self.accumulator.take().filter(|_| is_reusable);

        // Remove the rows that have left the frame. If the function cannot remove one, start from scratch.
        let runtime = rows.execution.runtime;
        for row in self.accumulated_rows.start..first_part.start {
            let Some(state) = &mut accumulator else { break };
            if let Some(values) = rows.aggregate_input(function, row, &mut self.aggregate_arguments)?
                && !state.retreat(values, runtime)?
            {
                accumulator = None;
            }
        }

        let missing_rows =
            if accumulator.is_some() { self.accumulated_rows.end..first_part.end } else { first_part.clone() };
        let mut accumulator = accumulator.unwrap_or_else(|| function.start());
        for row in missing_rows.chain(other_parts.iter().cloned().flatten()) {
            if let Some(values) = rows.aggregate_input(function, row, &mut self.aggregate_arguments)? {
                function.advance(&mut accumulator, values, runtime)?;
            }
        }

        let value = accumulator.result(runtime)?;
        // A state that also has rows from beyond an EXCLUDE gap is no single range, and cannot be reused.
        self.accumulator = other_parts.iter().all(Range::is_empty).then_some(accumulator);
        self.accumulated_rows = first_part;
        self.previous_result = Some((frame, copy_of(&value)?));
        Ok(value)
    }
}

/// Passes the arguments of all rows of the partition to `body`. They cannot spill, so this fails with 53200 if there is
/// no memory for them and their decoded forms.
fn call_over_partition(
    body: PartitionFunction,
    arguments: &[Scalar],
    rows: &mut PartitionReader,
) -> SqlResult<Vec<Value>> {
    let runtime = rows.execution.runtime;
    let mut inputs = Vec::new();
    let mut bytes = 0;
    for row in 0..rows.count()? {
        let values = arguments.iter().map(|argument| rows.eval(argument, row)).collect::<SqlResult<Vec<_>>>()?;
        let before = bytes;
        bytes += size_of_val(&values[..]) + values.iter().map(value_bytes).sum::<usize>();
        if is_reservation_due(before, bytes) {
            runtime.host().reserve(3 * bytes)?;
        }
        inputs.push(values);
    }
    Ok(body(&inputs, runtime)?)
}

/// Fails with the SQLSTATE `code` unless the argument of the window function `function` is above zero.
fn require_positive(argument: i64, function: &str, code: &str) -> SqlResult<usize> {
    let not_positive = || SqlError::new(sqlstate(code), format!("argument of {function} must be greater than zero"));
    usize::try_from(argument).ok().filter(|number| *number > 0).ok_or_else(not_positive)
}
