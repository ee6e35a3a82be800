//! One execution of a plan, from its start to its end.

use std::sync::Arc;

use arrow::array::RecordBatch;
use bytes::Bytes;
use catalog::{error::SqlResult, types::ColumnType};
use kv::waits::{self, WaitEvent};
use pg::{Runtime, Value};
use planner::{
    index_advice::wasteful_scans,
    plan::{ColumnarRun, NodeKind, Plan},
};
use table::{
    counters::{SessionCounters, WastefulScan},
    reader::Reader,
    spill::SpillSpace,
};

use crate::{
    backend::Backend,
    execution::{Demand, Execution, ExecutionState, OperatorInput},
    operator::{
        self,
        reversible::{Direction, ReversibleNode, forward_only},
    },
};

/// One execution of a plan: the plan and the state of its operators. It does work only when a row is requested, so a
/// suspended portal simply keeps its executor.
pub struct Executor {
    plan: Arc<Plan>,
    root: OperatorInput,
    /// How many rows the caller will request. It is passed to the root operator when that starts, and is `None`
    /// afterwards.
    requested_rows: Option<Demand>,
    /// What runs instead of `root` after [`Executor::make_reversible`].
    backward_scannable_root: Option<Box<ReversibleNode>>,
    active_engine: ActiveEngine,
    /// The state that the operators share.
    pub state: ExecutionState,
    /// It is dropped after `state`, whose scans count their rows when they end.
    _scan_review: Option<ScanReview>,
}

/// When it is dropped, reports the scans of a plan that have read many rows for few.
struct ScanReview {
    plan: Arc<Plan>,
    counters: Arc<SessionCounters>,
    unclaimed_before: u64,
}

impl Drop for ScanReview {
    fn drop(&mut self) {
        let rows_read = self.counters.unclaimed_rows().saturating_sub(self.unclaimed_before);
        self.counters.claim_rows(rows_read);
        if rows_read >= WastefulScan::MIN_ROWS {
            wasteful_scans(&self.plan, rows_read).into_iter().for_each(|scan| self.counters.record_wasteful_scan(scan));
        }
    }
}

/// What computes an executor's result.
enum ActiveEngine {
    /// The plan's root node.
    Root,
    /// The columnar engine, whose batches the caller takes; see [`Executor::start_batches`].
    Batches(Box<dyn ColumnarRun>),
    /// The row plan of the columnar root node, because the engine has given up.
    RowPlan,
}

impl Executor {
    /// Creates an executor without reading anything. `reader` is the statement's view of the data, and `demand` says
    /// how many rows the caller will request.
    pub fn new(plan: Arc<Plan>, parameters: Vec<Value>, reader: Reader, spill: SpillSpace, demand: Demand) -> Self {
        let reader = reader.expecting_reads(&plan.read_ranges);
        Executor::start(plan, parameters, Some(reader), spill, demand)
    }

    /// Like [`Executor::new`], but does not announce the plan's reads. Only a plan without tables can do without a
    /// reader.
    pub fn start(
        plan: Arc<Plan>,
        parameters: Vec<Value>,
        reader: Option<Reader>,
        spill: SpillSpace,
        demand: Demand,
    ) -> Self {
        let state = ExecutionState::new(&plan, parameters, reader, spill, operator::create);
        let scan_review = state.reader.session_counters().map(|counters| ScanReview {
            plan: Arc::clone(&plan),
            counters: Arc::clone(counters),
            unclaimed_before: counters.unclaimed_rows(),
        });
        let root = OperatorInput::default();
        let source = ActiveEngine::Root;
        Executor {
            plan,
            root,
            requested_rows: Some(demand),
            backward_scannable_root: None,
            active_engine: source,
            state,
            _scan_review: scan_review,
        }
    }

    /// The plan that runs.
    pub fn plan(&self) -> &Arc<Plan> {
        &self.plan
    }

    /// Computes the next row, available from [`Executor::row`]. Returns `false` at the end. After an error, drop the
    /// executor.
    pub fn next_row(&mut self, backend: &dyn Backend, runtime: &Runtime<'_>) -> SqlResult<bool> {
        self.step(Direction::Forward, backend, runtime)
    }

    /// Like [`Executor::next_row`], in either direction. Going back fails with 55000 unless the executor is reversible
    /// and has kept the row.
    #[inline]
    pub fn step(&mut self, direction: Direction, backend: &dyn Backend, runtime: &Runtime<'_>) -> SqlResult<bool> {
        // Forget the cached session settings: other statements may have changed them between two rows of a cursor.
        self.state.constant_subexpression_cache.forget_settings();
        let mut execution = Execution { plan: &self.plan, backend, runtime, state: &mut self.state };
        let has_row = if let Some(root) = &mut self.backward_scannable_root {
            root.step(direction, self.requested_rows.unwrap_or_default(), &mut execution)?
        } else if direction == Direction::Backward {
            return Err(forward_only());
        } else {
            if let Some(demand) = self.requested_rows.take() {
                self.root.rescan(demand);
            }
            match (&self.active_engine, &*self.plan.root.kind) {
                (ActiveEngine::RowPlan, NodeKind::Columnar(scan)) => self.root.next(&scan.row_plan, &mut execution)?,
                _ => self.root.next(&self.plan.root, &mut execution)?,
            }
        };

        // The caller copies the row.
        if has_row {
            execution.reserve_copy(&self.plan.output)?;
        }
        Ok(has_row)
    }

    /// Starts an executor whose caller prefers Arrow batches to rows. That works if the whole plan is one columnar
    /// block; [`Executor::has_batches`] tells. `export` is the serialised `interchange::ExportSpec` of a COPY to a
    /// bucket. With it, the columnar engine writes the rows as Parquet files and returns one row for each file.
    pub fn start_batches(
        &mut self,
        export: Option<Bytes>,
        backend: &dyn Backend,
        runtime: &Runtime<'_>,
    ) -> SqlResult<()> {
        let NodeKind::Columnar(scan) = &*self.plan.root.kind else { return Ok(()) };
        if scan.columns != self.plan.output {
            return Ok(());
        }

        let mut execution = Execution { plan: &self.plan, backend, runtime, state: &mut self.state };
        // The row plan is the fallback unless the engine starts.
        self.active_engine = ActiveEngine::RowPlan;
        if let Some(mut run) = operator::columnar::start_columnar_execution(scan, &mut execution, export)?
            && execution.wait(waits::during(WaitEvent::Columnar, run.start()))?
        {
            self.active_engine = ActiveEngine::Batches(run);
        }
        Ok(())
    }

    /// Returns whether the result must be read with [`Executor::next_batch`] instead of [`Executor::next_row`].
    pub fn has_batches(&self) -> bool {
        matches!(self.active_engine, ActiveEngine::Batches(_))
    }

    /// Returns the next batch of the columnar engine with the types of its columns; `None` at the end.
    pub fn next_batch(&mut self, backend: &dyn Backend) -> SqlResult<Option<(RecordBatch, Vec<ColumnType>)>> {
        let ActiveEngine::Batches(run) = &mut self.active_engine else { return Ok(None) };
        let batch = backend.wait(waits::during(WaitEvent::Columnar, run.next_batch()))??;
        Ok(batch.map(|batch| (batch, run.column_types().to_vec())))
    }

    /// Lets an executor that has not started run in both directions. It calls volatile functions again for each row
    /// that it passes. With `kept_bytes`, it can go back only over its most recent rows, at least that many bytes. The
    /// statement's functions must be registered on this thread.
    pub fn make_reversible(&mut self, kept_bytes: Option<usize>) {
        self.backward_scannable_root =
            Some(Box::new(ReversibleNode::new(&self.plan.root, kept_bytes, &self.state.spill)));
    }

    /// Returns whether [`Executor::make_reversible`] was called.
    pub fn is_reversible(&self) -> bool {
        self.backward_scannable_root.is_some()
    }

    /// Moves before the first row. Returns `false`, and does nothing, unless the executor is reversible and has kept
    /// all rows.
    pub fn rewind(&mut self) -> bool {
        let Some(root) = self.backward_scannable_root.as_mut().filter(|root| root.can_rewind()) else { return false };
        root.rewind();
        true
    }

    /// For EXPLAIN: asks the columnar engine for the operator tree of each columnar node that has not run, and stores
    /// it in the node's instrumentation. Reads no rows.
    pub fn describe_columnar_leaves(&mut self, backend: &dyn Backend, runtime: &Runtime<'_>) -> SqlResult<()> {
        let mut execution = Execution { plan: &self.plan, backend, runtime, state: &mut self.state };
        for node in self.plan.nodes() {
            if let NodeKind::Columnar(scan) = &*node.kind
                && execution.state.instrumentation.get(node.id).is_some_and(|metrics| metrics.loops == 0)
                && let Some(mut run) = operator::columnar::start_columnar_execution(scan, &mut execution, None)?
            {
                execution.backend.wait(run.plan_only())?;
                execution.record(node, |metrics| metrics.columnar = Some(run.explain()));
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
