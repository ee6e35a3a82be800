//! The operator that hides what DataFusion has inferred about its input.
//!
//! DataFusion derives orders, constants and equal columns for each operator, and its sorts, aggregations and windows
//! skip work because of them. Some of that is wrong: a constant below an outer join still counts as one above it.

use std::sync::Arc;

use arrow::compute::SortOptions;
use datafusion::{
    common::{Result, internal_datafusion_err, internal_err},
    execution::{SendableRecordBatchStream, TaskContext},
    physical_expr::{EquivalenceProperties, PhysicalSortExpr, expressions::Column},
    physical_plan::{ExecutionPlan, ExecutionPlanProperties, PlanProperties},
};

use crate::operator::{display_as_name, operator_methods};

/// The order of a primary key's columns.
pub const ASCENDING: SortOptions = SortOptions { descending: false, nulls_first: false };

/// Returns the rows of its input, and declares nothing about them but `order`.
#[derive(Debug)]
pub struct PropertyBarrier {
    input: Arc<dyn ExecutionPlan>,
    /// The positions of the columns by which each partition is sorted, [`ASCENDING`].
    pub order: Vec<usize>,
    properties: Arc<PlanProperties>,
}

impl PropertyBarrier {
    /// Creates the operator. Fails if `input` lacks a column of `order`.
    pub fn try_new(input: Arc<dyn ExecutionPlan>, order: Vec<usize>) -> Result<Self> {
        let schema = input.schema();
        let key = |at: &usize| {
            let field = schema.fields().get(*at).ok_or_else(|| internal_datafusion_err!("an order has no column"))?;
            Ok(PhysicalSortExpr::new(Arc::new(Column::new(field.name(), *at)), ASCENDING))
        };
        let keys = order.iter().map(key).collect::<Result<Vec<_>>>()?;

        let ordering = (!keys.is_empty()).then_some(keys);
        let equivalences = EquivalenceProperties::new_with_orderings(schema, ordering);
        let partitioning = input.output_partitioning().clone();
        let properties =
            PlanProperties::new(equivalences, partitioning, input.pipeline_behavior(), input.boundedness());
        Ok(PropertyBarrier { input, order, properties: Arc::new(properties) })
    }
}

display_as_name!(PropertyBarrier);

impl ExecutionPlan for PropertyBarrier {
    operator_methods!("PropertyBarrier", input = input);

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn with_new_children(self: Arc<Self>, children: Vec<Arc<dyn ExecutionPlan>>) -> Result<Arc<dyn ExecutionPlan>> {
        let [input] = &children[..] else { return internal_err!("PropertyBarrier has one input") };
        Ok(Arc::new(PropertyBarrier::try_new(Arc::clone(input), self.order.clone())?))
    }

    fn execute(&self, partition: usize, task: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        self.input.execute(partition, task)
    }
}
