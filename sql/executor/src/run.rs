//! One execution of a plan, from its start to its end.

use std::sync::Arc;

use catalog::error::SqlResult;
use pg::{Runtime, Value};
use planner::plan::{NodeKind, Plan};
use table::{reader::Reader, spill::SpillSpace};

use crate::{
    backend::Backend,
    execution::{Demand, Execution, ExecutionState, Input},
    operator,
};

/// One execution of a plan: the plan and the state of its operators. It does work only when a row is requested, so a
/// suspended portal simply keeps its executor.
pub struct Executor {
    plan: Arc<Plan>,
    root: Input,
    /// How many rows the caller will request. It is passed to the root operator when that starts, and is `None`
    /// afterwards.
    pending_start: Option<Demand>,
    /// The state that the operators share.
    pub state: ExecutionState,
}

impl Executor {
    /// Creates an executor without reading anything. `reader` is the statement's view of the data, and `demand` says
    /// how many rows the caller will request.
    pub fn new(plan: Arc<Plan>, parameters: Vec<Value>, reader: Reader, spill: SpillSpace, demand: Demand) -> Self {
        let state = ExecutionState::new(&plan, parameters, reader, spill, operator::create);
        Executor { plan, root: Input::default(), pending_start: Some(demand), state }
    }

    /// The plan that runs.
    pub fn plan(&self) -> &Arc<Plan> {
        &self.plan
    }

    /// Computes the next row, available from [`Executor::row`]. Returns `false` at the end. After an error, drop the
    /// executor.
    pub fn next_row(&mut self, backend: &dyn Backend, runtime: &Runtime<'_>) -> SqlResult<bool> {
        // Forget the cached session settings: other statements may have changed them between two rows of a cursor.
        self.state.memo.forget_settings();
        let mut execution = Execution { plan: &self.plan, backend, runtime, state: &mut self.state };
        if let Some(demand) = self.pending_start.take() {
            self.root.rescan(demand);
        }
        self.root.next(&self.plan.root, &mut execution)
    }

    /// For EXPLAIN: asks the columnar engine for the operator tree of each columnar node that has not run, and stores
    /// it in the node's instrumentation. Reads no rows.
    pub fn describe_columnar_leaves(&mut self, backend: &dyn Backend, runtime: &Runtime<'_>) -> SqlResult<()> {
        let mut execution = Execution { plan: &self.plan, backend, runtime, state: &mut self.state };
        for node in self.plan.nodes() {
            if let NodeKind::Columnar(scan) = &*node.kind
                && execution.state.instrumentation.get(node.id).is_some_and(|measured| measured.loops == 0)
            {
                let operators = operator::columnar::open(scan, &mut execution)?.map(|run| run.explain());
                execution.record(node, |measured| measured.columnar = operators);
            }
        }
        Ok(())
    }

    /// Returns the column values of the row that `next_row` last produced.
    pub fn row(&self) -> impl ExactSizeIterator<Item = &Value> {
        self.plan.output.iter().map(|column| &self.state.registers[column.index()])
    }

    /// Returns whether [`Executor::finish`] has anything to do.
    pub fn needs_finish(&self) -> bool {
        !self.plan.ctes.is_empty() || self.state.writes.queue.is_some()
    }

    /// Ends the statement: runs data-modifying WITH queries to completion, then constraint checks and AFTER triggers
    /// (PostgreSQL's `ExecutorFinish`).
    pub fn finish(&mut self, backend: &dyn Backend, runtime: &Runtime<'_>) -> SqlResult<()> {
        let mut execution = Execution { plan: &self.plan, backend, runtime, state: &mut self.state };
        execution.finish_writing_ctes()?;
        execution.fire_events()
    }
}
