//! The FunctionScan operator, for function calls in FROM (PostgreSQL manual, 7.2.1.4).

use catalog::error::SqlResult;
use pg::{
    Value,
    eval::{SetCall, SetRows},
    tree::{Expr, ExprKind},
};
use planner::plan::{ColumnId, FunctionScan};
use table::spill::{RecordCursor, RowStore};

use crate::execution::{Demand, Execution, Operator, TypedPlanNode};

#[derive(Default)]
pub(super) struct FunctionScanState {
    calls: SetReturningCalls,
    ordinality: i64,
}

impl Operator for FunctionScanState {
    type Node = FunctionScan;

    fn rescan(&mut self, node: TypedPlanNode<FunctionScan>, execution: &mut Execution, _: Demand) -> SqlResult<()> {
        self.ordinality = 0;
        if let [(only, _)] = &node.calls[..] {
            return self.calls.start([only].into_iter(), execution);
        }
        self.calls.restart(node.calls.iter().map(|(call, _)| call), execution)
    }

    fn next(&mut self, node: TypedPlanNode<FunctionScan>, execution: &mut Execution) -> SqlResult<bool> {
        self.ordinality += 1;
        if let Some(column) = node.ordinality {
            execution.set(column, Value::Int8(self.ordinality));
        }
        self.calls.next(node.calls.iter().map(|(_, columns)| &columns[..]), execution)
    }
}

/// Set-returning calls that advance in lockstep. A call that has ended gives NULL until all have ended.
#[derive(Default)]
pub(super) struct SetReturningCalls {
    /// The remaining rows of each call, and whether the call has ended.
    running_calls: Vec<(FunctionResultRows, bool)>,
    row_buffer: Vec<Value>,
}

impl SetReturningCalls {
    pub fn start<'a>(&mut self, calls: impl Iterator<Item = &'a SetCall>, execution: &mut Execution) -> SqlResult<()> {
        self.running_calls.clear();
        for call in calls {
            let stores_rows = false;
            let has_ended = false;
            self.running_calls.push((
                FunctionResultRows::start_function_call(call, stores_rows, &mut self.row_buffer, execution)?,
                has_ended,
            ));
        }
        Ok(())
    }

    /// Restarts the calls of ROWS FROM. As in PostgreSQL, a volatile call that reads no outer row runs only once, and
    /// its rows are replayed.
    fn restart<'a>(&mut self, calls: impl Iterator<Item = &'a SetCall>, execution: &mut Execution) -> SqlResult<()> {
        let mut previous_calls = std::mem::take(&mut self.running_calls).into_iter();
        for call in calls {
            let is_column = |part: &Expr| matches!(part.kind, ExprKind::Var(_) | ExprKind::SubColumn(_));
            let reads_outer_row = call.expr().find(0, &mut |part, _| is_column(part).then_some(())).is_some();
            let runs_once = !reads_outer_row && pg::is_volatile(call.expr());

            let rows = match previous_calls.next() {
                Some((FunctionResultRows::Stored(store, _), _)) if runs_once => {
                    FunctionResultRows::Stored(store, RecordCursor::default())
                }
                _ => FunctionResultRows::start_function_call(call, runs_once, &mut self.row_buffer, execution)?,
            };
            let has_ended = false;
            self.running_calls.push((rows, has_ended));
        }
        Ok(())
    }

    /// Loads the next row of each call into that call's output columns (`registers`), or NULLs if the call has ended.
    /// Returns `false` once all calls have ended.
    pub fn next<'a>(
        &mut self,
        registers: impl Iterator<Item = &'a [ColumnId]>,
        execution: &mut Execution,
    ) -> SqlResult<bool> {
        for ((rows, has_ended), columns) in self.running_calls.iter_mut().zip(registers) {
            if !*has_ended && rows.next(&mut self.row_buffer, execution)? {
                execution.assign(columns, self.row_buffer.drain(..));
            } else {
                *has_ended = true;
                execution.set_null(columns);
            }
        }
        Ok(self.is_running())
    }

    /// Returns whether any call has not ended yet.
    pub fn is_running(&self) -> bool {
        self.running_calls.iter().any(|(_, has_ended)| !has_ended)
    }
}

/// The remaining rows of one call.
enum FunctionResultRows {
    Computed(SetRows),
    /// The stored rows of a function that has run to completion.
    Stored(Box<RowStore>, RecordCursor),
}

impl FunctionResultRows {
    /// Starts a function call. If `stores` is set or the function requires it, runs the call to completion and buffers
    /// its rows. `row` is a scratch buffer.
    fn start_function_call(
        call: &SetCall,
        stores: bool,
        row: &mut Vec<Value>,
        execution: &mut Execution,
    ) -> SqlResult<Self> {
        let rows = call.start(execution).map_err(|error| execution.error(error))?;
        let must_be_stored = stores || rows.must_be_stored;
        let mut rows = FunctionResultRows::Computed(rows);
        if !must_be_stored {
            return Ok(rows);
        }

        let mut store = Box::new(RowStore::new(&execution.state.spill));
        while rows.next(row, execution)? {
            store.push(row.iter())?;
        }
        Ok(FunctionResultRows::Stored(store, RecordCursor::default()))
    }

    /// Replaces `row` by the next row; `false` at the end.
    #[inline]
    fn next(&mut self, row: &mut Vec<Value>, execution: &mut Execution) -> SqlResult<bool> {
        match self {
            FunctionResultRows::Computed(rows) => rows.next(execution, row).map_err(|error| execution.error(error)),
            FunctionResultRows::Stored(store, cursor) => store.read(cursor, row),
        }
    }
}
