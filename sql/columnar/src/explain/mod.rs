//! The operators of a physical plan, for EXPLAIN.

mod estimates;

use std::{sync::Arc, time::Duration};

use datafusion::{
    logical_expr::LogicalPlan,
    physical_plan::{ExecutionPlan, displayable},
};
use planner::plan::ColumnarOperator;

use self::estimates::Estimates;
use crate::scan::exec::RegionScan;

/// Returns the operator tree of `physical`, the plan built from `logical`. With `has_run` it includes run-time metrics.
pub fn operators(logical: &LogicalPlan, physical: &Arc<dyn ExecutionPlan>, has_run: bool) -> ColumnarOperator {
    describe_operator(physical, &Estimates::new(logical), has_run)
}

fn describe_operator(node: &Arc<dyn ExecutionPlan>, estimates: &Estimates, has_run: bool) -> ColumnarOperator {
    let text = displayable(node.as_ref()).one_line().to_string();
    let (name, detail) = text.trim().split_once(": ").unwrap_or((text.trim(), ""));
    let metrics = node.metrics().filter(|_| has_run).unwrap_or_default();
    ColumnarOperator {
        name: name.to_owned(),
        detail: detail.to_owned(),
        estimated_rows: estimates.of(node).map(|rows| rows.round() as u64),
        rows: metrics.output_rows(),
        time: metrics.elapsed_compute().map(|nanos| Duration::from_nanos(nanos as u64)),
        bytes: metrics.sum(|metric| metric.value().name() == "output_bytes").map(|sum| sum.as_usize()),
        trips: node.downcast_ref::<RegionScan>().filter(|_| has_run).map(|scan| scan.trips().clone()),
        inputs: node.children().into_iter().map(|input| describe_operator(input, estimates, has_run)).collect(),
    }
}
