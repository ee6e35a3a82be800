//! The operator that reads a query block's rows from the columnar engine. If the engine cannot run the query, it runs
//! the equivalent row-executor plan instead.

use std::sync::Arc;

use arrow::array::RecordBatch;
use catalog::error::SqlResult;
use kv::waits::{self, WaitEvent};
use pg::Value;
use planner::plan::{ColumnarInput, ColumnarRun, ColumnarScan};
use table::read::arrow_values::values_of;

use crate::execution::{Demand, Execution, Operator, OperatorInput, TypedPlanNode};

/// The number of rows converted to `Value`s at a time, small enough to stay in the CPU cache.
const CONVERSION_CHUNK_ROWS: usize = 512;

#[derive(Default)]
pub(crate) struct ColumnarState {
    /// The query's execution on the columnar engine; `None` while the row-at-a-time fallback plan runs instead.
    columnar_execution: Option<Box<dyn ColumnarRun>>,
    fallback_input: OperatorInput,
    /// Whether the engine has declined the query once. Rescans then go straight to the fallback plan.
    uses_fallback_plan: bool,
    /// The remaining rows of the current Arrow batch, not yet converted into `chunk_columns`.
    remaining_batch: Option<RecordBatch>,
    /// The next `chunk_rows_left` rows, converted from Arrow to `Value`s, as one iterator per column.
    chunk_columns: Vec<std::vec::IntoIter<Value>>,
    chunk_rows_left: usize,
}

/// Starts the query on the columnar engine. Returns `None` if the row-at-a-time fallback plan must run instead.
///
/// An error in evaluating an argument also gives `None`, because the fallback plan may never evaluate that expression.
pub(crate) fn start_columnar_execution(
    scan: &ColumnarScan,
    execution: &mut Execution,
    export: Option<bytes::Bytes>,
) -> SqlResult<Option<Box<dyn ColumnarRun>>> {
    // The engine reads storage as it is, and cannot add or hide the rows in which that differs from the snapshot.
    if execution.state.reader.needs_corrections() {
        return Ok(None);
    }

    let Ok(arguments) = scan.arguments.iter().map(|argument| execution.eval(argument)).collect() else {
        return execution.backend.check_interrupts().map(|()| None);
    };

    let reader = execution.state.reader.clone();
    let space = execution.state.spill.clone();
    // A transaction that has written rows keeps its normal priority, because others may be waiting for its locks.
    let yields = reader.main().write_count() == 0 && execution.backend.has_busy_neighbours();
    let session_snapshot = Arc::new(pg::SessionSnapshot::clone(execution.runtime.session_snapshot));
    let distribution = execution.backend.distribution();
    let is_explained = !execution.state.instrumentation.is_empty();

    let input = ColumnarInput {
        arguments,
        max_nested_loops: scan.max_nested_loops,
        reader,
        session_snapshot,
        space,
        yields,
        distribution,
        is_explained,
        export,
    };
    execution.backend.wait(scan.plan.open(input))
}

impl Operator for ColumnarState {
    type Node = ColumnarScan;

    fn rescan(
        &mut self,
        node: TypedPlanNode<ColumnarScan>,
        execution: &mut Execution,
        demand: Demand,
    ) -> SqlResult<()> {
        self.columnar_execution = None;
        self.remaining_batch = None;
        self.chunk_rows_left = 0;

        // The engine may decline the query, when it is opened or when it starts. The row-at-a-time plan then runs
        // instead.
        if !self.uses_fallback_plan
            && let Some(mut run) = start_columnar_execution(&node, execution, None)?
        {
            let has_started = execution.wait(waits::during(WaitEvent::Columnar, run.start()))?;
            execution.record(node.header, |metrics| metrics.columnar = Some(run.explain()));
            if has_started {
                self.columnar_execution = Some(run);
            }
        }

        self.uses_fallback_plan = self.columnar_execution.is_none();
        self.fallback_input.rescan(demand);
        Ok(())
    }

    fn next(&mut self, node: TypedPlanNode<ColumnarScan>, execution: &mut Execution) -> SqlResult<bool> {
        let Some(run) = &mut self.columnar_execution else {
            return self.fallback_input.next(&node.row_plan, execution);
        };

        while self.chunk_rows_left == 0 {
            if self.remaining_batch.is_none() {
                self.remaining_batch = execution.wait(waits::during(WaitEvent::Columnar, run.next_batch()))?;
            }
            let Some(batch) = self.remaining_batch.take() else {
                execution.record(node.header, |metrics| metrics.columnar = Some(run.explain()));
                self.columnar_execution = None;
                return Ok(false);
            };

            // Convert only a slice of the Arrow batch, so that the values stay in the CPU cache.
            let rows = batch.num_rows().min(CONVERSION_CHUNK_ROWS);
            let columns = batch.columns().iter().zip(run.column_types());
            self.chunk_columns = columns
                .map(|(column, column_type)| values_of(&column.slice(0, rows), *column_type).map(Vec::into_iter))
                .collect::<SqlResult<_>>()?;
            self.chunk_rows_left = rows;
            self.remaining_batch = (rows < batch.num_rows()).then(|| batch.slice(rows, batch.num_rows() - rows));
        }

        self.chunk_rows_left -= 1;
        execution.assign(&node.columns, self.chunk_columns.iter_mut().filter_map(Iterator::next));
        Ok(true)
    }
}
