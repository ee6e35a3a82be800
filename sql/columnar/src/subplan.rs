//! The leaf of a plan that stands for another plan, whose result the gateway computes first and keeps in memory.

use std::{
    cmp::Ordering,
    fmt,
    hash::{Hash, Hasher},
    sync::Arc,
};

use arrow::{
    array::{RecordBatch, RecordBatchOptions},
    datatypes::{Field, Schema},
};
use datafusion::{
    common::{DFSchemaRef, Result},
    execution::{SendableRecordBatchStream, TaskContext},
    logical_expr::{Expr, Extension, LogicalPlan, UserDefinedLogicalNodeCore},
    physical_expr::EquivalenceProperties,
    physical_plan::{
        ExecutionPlan, Partitioning, PlanProperties,
        coop::cooperative,
        execution_plan::{Boundedness, EmissionType, SchedulingType},
        stream::RecordBatchStreamAdapter,
    },
};
use table::spill::Reservation;

use crate::operator::{display_as_name, operator_methods};

/// A logical plan with the physical plan that computes it.
#[derive(Clone, Debug)]
pub struct Step {
    /// The optimised logical plan.
    pub logical: LogicalPlan,
    /// The physical plan, which can run once.
    pub physical: Arc<dyn ExecutionPlan>,
    /// The addresses of the nodes that run the plan, the gateway first. Empty if it is not distributed.
    pub nodes: Vec<String>,
}

/// The rows of a plan that has run.
pub struct SubplanResult {
    /// The plan, for EXPLAIN.
    pub step: Step,
    /// The rows; none if the query is only explained.
    pub batches: Vec<RecordBatch>,
    /// The number of rows, or its estimate if the query is only explained.
    pub row_count: f64,
    /// The memory of `batches`.
    pub _reservation: Reservation,
}

/// The plan that a [`Subplan`] stands for.
#[derive(Clone)]
pub enum SubplanSource {
    /// A WITH query that has not run yet. All references to it have the same `Arc`.
    Shared(Arc<LogicalPlan>),
    /// A plan that has run.
    Result(Arc<SubplanResult>),
}

/// A logical leaf that returns the rows of another plan, under the column names of `schema`.
#[derive(Clone)]
pub struct Subplan {
    /// The columns, in the order of the source's.
    pub schema: DFSchemaRef,
    /// The plan or its rows.
    pub source: SubplanSource,
}

impl Subplan {
    /// Returns the leaf as a plan.
    pub fn plan(schema: &DFSchemaRef, source: SubplanSource) -> LogicalPlan {
        LogicalPlan::Extension(Extension { node: Arc::new(Subplan { schema: Arc::clone(schema), source }) })
    }

    /// Returns the leaf that `plan` is, if it is one.
    pub fn of(plan: &LogicalPlan) -> Option<&Subplan> {
        let LogicalPlan::Extension(extension) = plan else { return None };
        extension.node.as_any().downcast_ref()
    }
}

// The names of a plan's columns are unique, so they identify a leaf.
impl PartialEq for Subplan {
    fn eq(&self, other: &Self) -> bool {
        self.schema == other.schema
    }
}

impl Eq for Subplan {}

impl PartialOrd for Subplan {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        (self == other).then_some(Ordering::Equal)
    }
}

impl Hash for Subplan {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.schema.hash(state);
    }
}

impl fmt::Debug for Subplan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Subplan")
    }
}

impl UserDefinedLogicalNodeCore for Subplan {
    fn name(&self) -> &str {
        "Subplan"
    }
    fn inputs(&self) -> Vec<&LogicalPlan> {
        Vec::new()
    }
    fn schema(&self) -> &DFSchemaRef {
        &self.schema
    }
    fn expressions(&self) -> Vec<Expr> {
        Vec::new()
    }
    fn fmt_for_explain(&self, f: &mut fmt::Formatter) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
    fn with_exprs_and_inputs(&self, _exprs: Vec<Expr>, _inputs: Vec<LogicalPlan>) -> Result<Self> {
        Ok(self.clone())
    }
}

/// The operator that returns the rows of a [`SubplanResult`]. It always runs on the gateway.
pub struct SubplanScan {
    /// The rows.
    pub result: Arc<SubplanResult>,
    properties: Arc<PlanProperties>,
}

impl SubplanScan {
    /// Creates a scan of `result`, with the columns of `schema`.
    pub fn new(result: Arc<SubplanResult>, schema: &DFSchemaRef) -> Self {
        let fields = schema.fields().iter().map(|field| Field::clone(field).with_nullable(true));
        let order = EquivalenceProperties::new(Arc::new(Schema::new(Vec::from_iter(fields))));
        let partitions = Partitioning::UnknownPartitioning(1);
        let properties = PlanProperties::new(order, partitions, EmissionType::Incremental, Boundedness::Bounded);
        SubplanScan { result, properties: Arc::new(properties.with_scheduling_type(SchedulingType::Cooperative)) }
    }
}

impl fmt::Debug for SubplanScan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

display_as_name!(SubplanScan);

impl ExecutionPlan for SubplanScan {
    operator_methods!("SubplanScan");

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn with_new_children(self: Arc<Self>, _children: Vec<Arc<dyn ExecutionPlan>>) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(self)
    }

    fn execute(&self, _partition: usize, _task: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let rename = |batch: &RecordBatch| {
            let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
            Ok(RecordBatch::try_new_with_options(self.schema(), batch.columns().to_vec(), &options)?)
        };
        let batches = futures::stream::iter(Vec::from_iter(self.result.batches.iter().map(rename)));
        Ok(Box::pin(cooperative(RecordBatchStreamAdapter::new(self.schema(), batches))))
    }
}
