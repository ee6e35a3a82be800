//! A WITH query that runs once for all its readers, because another run might give other rows.
//!
//! Each reader has its own copy of the plan. The first reader runs its copy, and all read the batches from memory.

use std::{
    fmt,
    sync::{Arc, OnceLock},
};

use arrow::array::{RecordBatch, RecordBatchOptions};
use async_trait::async_trait;
use dashmap::DashMap;
use datafusion::{
    catalog::Session,
    common::{DFSchemaRef, DataFusionError, Result, tree_node::TreeNodeRecursion},
    execution::{
        SendableRecordBatchStream, TaskContext,
        memory_pool::{MemoryConsumer, MemoryReservation},
    },
    logical_expr::{
        Expr, Extension, LogicalPlan, UserDefinedLogicalNode, UserDefinedLogicalNodeCore,
        physical_planning_context::PhysicalPlanningContext,
    },
    physical_expr::{Distribution, EquivalenceProperties, PhysicalExpr},
    physical_plan::{
        DisplayAs, DisplayFormatType, ExecutionPlan, InputDistributionRequirements, Partitioning, PlanProperties,
        ReplaceChildrenOptions,
        execution_plan::{Boundedness, ChildrenPropertiesMode, EmissionType},
        stream::RecordBatchStreamAdapter,
    },
    physical_planner::{ExtensionPlanner, PhysicalPlanner},
};
use futures::{
    FutureExt, TryStreamExt,
    future::{BoxFuture, Shared},
    stream,
};

/// One reader of a WITH query. No condition, projection or limit passes it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Hash)]
pub struct CteScan {
    number: usize,
    input: LogicalPlan,
}

impl CteScan {
    /// A reader of `input`. Within a statement, readers with the same `number` get the same rows.
    pub fn plan(number: usize, input: LogicalPlan) -> LogicalPlan {
        LogicalPlan::Extension(Extension { node: Arc::new(CteScan { number, input }) })
    }
}

impl UserDefinedLogicalNodeCore for CteScan {
    fn name(&self) -> &str {
        "CteScan"
    }
    fn inputs(&self) -> Vec<&LogicalPlan> {
        vec![&self.input]
    }
    fn schema(&self) -> &DFSchemaRef {
        self.input.schema()
    }
    fn expressions(&self) -> Vec<Expr> {
        Vec::new()
    }
    fn fmt_for_explain(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("CTE Scan")
    }
    fn with_exprs_and_inputs(&self, _exprs: Vec<Expr>, mut inputs: Vec<LogicalPlan>) -> Result<Self> {
        Ok(CteScan { number: self.number, input: inputs.swap_remove(0) })
    }
    fn necessary_children_exprs(&self, _output: &[usize]) -> Option<Vec<Vec<usize>>> {
        Some(vec![(0..self.input.schema().fields().len()).collect()])
    }
}

/// The rows of a WITH query. They count against the memory pool of queries: 53200 when it is full.
type Batches = Arc<(Vec<RecordBatch>, MemoryReservation)>;

/// The one run of a WITH query. Any reader that waits for the run drives it.
type Run = Arc<OnceLock<Shared<BoxFuture<'static, Result<Batches, Arc<DataFusionError>>>>>>;

/// Makes the operators of one physical plan.
#[derive(Default)]
pub struct CteScanPlanner(DashMap<usize, Run>);

#[async_trait]
impl ExtensionPlanner for CteScanPlanner {
    async fn plan_extension(
        &self,
        _planner: &dyn PhysicalPlanner,
        node: &dyn UserDefinedLogicalNode,
        _logical_inputs: &[&LogicalPlan],
        physical_inputs: &[Arc<dyn ExecutionPlan>],
        _session: &dyn Session,
        _context: &PhysicalPlanningContext,
    ) -> Result<Option<Arc<dyn ExecutionPlan>>> {
        let (Some(scan), [input]) = (node.as_any().downcast_ref::<CteScan>(), physical_inputs) else { return Ok(None) };
        let run = Arc::clone(&self.0.entry(scan.number).or_default());
        Ok(Some(Arc::new(CteScanExec::new(Arc::clone(input), run))))
    }
}

#[derive(Debug)]
struct CteScanExec {
    input: Arc<dyn ExecutionPlan>,
    run: Run,
    properties: Arc<PlanProperties>,
}

impl CteScanExec {
    fn new(input: Arc<dyn ExecutionPlan>, run: Run) -> Self {
        let (columns, one) = (EquivalenceProperties::new(input.schema()), Partitioning::UnknownPartitioning(1));
        let properties = Arc::new(PlanProperties::new(columns, one, EmissionType::Final, Boundedness::Bounded));
        CteScanExec { input, run, properties }
    }
}

impl DisplayAs for CteScanExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("CTE Scan: runs once, in memory")
    }
}

impl ExecutionPlan for CteScanExec {
    fn name(&self) -> &str {
        "CTE Scan"
    }
    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }
    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        vec![&self.input]
    }
    fn input_distribution_requirements(&self) -> InputDistributionRequirements {
        InputDistributionRequirements::new(vec![Distribution::SinglePartition])
    }
    fn replace_children(
        self: Arc<Self>,
        mut children: Vec<Arc<dyn ExecutionPlan>>,
        _options: ReplaceChildrenOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(Arc::new(CteScanExec::new(children.swap_remove(0), Arc::clone(&self.run))))
    }
    fn with_new_children(self: Arc<Self>, children: Vec<Arc<dyn ExecutionPlan>>) -> Result<Arc<dyn ExecutionPlan>> {
        self.replace_children(children, ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute))
    }
    fn apply_expressions(
        &self,
        _f: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }
    fn execute(&self, _partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let start = || collect(Arc::clone(&self.input), context).map(|rows| rows.map_err(Arc::new)).boxed().shared();
        let (run, schema) = (self.run.get_or_init(start).clone(), self.input.schema());
        // Each reader has its own names for the columns.
        let renamed = move |batch: RecordBatch| {
            let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
            let batch = RecordBatch::try_new_with_options(Arc::clone(&schema), batch.columns().to_vec(), &options);
            batch.map_err(DataFusionError::from)
        };
        let batches = run.map(|rows| match rows {
            Ok(rows) => Ok(stream::iter(rows.0.clone().into_iter().map(renamed))),
            Err(error) => Err(DataFusionError::Shared(error)),
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.input.schema(), stream::once(batches).try_flatten())))
    }
}

async fn collect(input: Arc<dyn ExecutionPlan>, context: Arc<TaskContext>) -> Result<Batches> {
    let reservation = MemoryConsumer::new("CTE Scan").register(context.memory_pool());
    let (mut stream, mut batches) = (input.execute(0, context)?, Vec::new());
    while let Some(batch) = stream.try_next().await? {
        for column in batch.columns() {
            reservation.try_grow(column.to_data().get_slice_memory_size()?)?;
        }
        batches.push(batch);
    }
    Ok(Arc::new((batches, reservation)))
}
