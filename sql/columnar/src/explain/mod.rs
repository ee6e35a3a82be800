//! The operators of a physical plan, for EXPLAIN.

mod estimates;

use std::{sync::Arc, time::Duration};

use datafusion::physical_plan::{ExecutionPlan, coop::CooperativeExec, displayable, metrics::MetricsSet};
use datafusion_distributed::NetworkBoundaryExt;
use planner::plan::ColumnarOperator;

use self::estimates::Estimates;
use crate::{
    distributed::scan_of,
    join_runner::JoinRunner,
    physical::PropertyBarrier,
    probe_slicer::ProbeSlicer,
    repeat_check::RepeatCheck,
    scan::exec::ROWS_READ,
    subplan::{Step, SubplanScan},
};

/// Returns the operator tree of the last of `steps`, with the others as its init plans. With `has_run` it includes
/// run-time metrics.
pub fn operators(steps: &[Step], has_run: bool) -> Option<ColumnarOperator> {
    let (last, subqueries) = steps.split_last()?;
    let init_plan = |step| {
        let inputs = vec![describe_step(step, has_run)];
        ColumnarOperator { name: "InitPlan".to_owned(), inputs, ..ColumnarOperator::default() }
    };
    let mut top = describe_step(last, has_run);
    top.inputs.extend(subqueries.iter().map(init_plan));
    Some(top)
}

fn describe_step(step: &Step, has_run: bool) -> ColumnarOperator {
    describe_operator(&step.physical, step, &Estimates::new(&step.logical), has_run)
}

fn sum(metrics: &MetricsSet, name: &str) -> Option<usize> {
    let values = metrics.iter().filter(|metric| metric.value().name() == name);
    values.map(|metric| metric.value().as_usize()).reduce(|sum, value| sum + value)
}

fn describe_operator(
    node: &Arc<dyn ExecutionPlan>,
    step: &Step,
    estimates: &Estimates,
    has_run: bool,
) -> ColumnarOperator {
    let metrics = node.metrics().filter(|_| has_run).unwrap_or_default();
    let spilled = metrics.spilled_bytes().filter(|bytes| *bytes > 0);
    let spilled = spilled.map_or(String::new(), |bytes| format!("; spilled: {} kB", bytes.div_ceil(1024)));
    if let [input] = node.children()[..]
        && (node.is::<CooperativeExec>()
            || node.is::<JoinRunner>()
            || node.is::<ProbeSlicer>()
            || node.is::<RepeatCheck>()
            || node.is::<PropertyBarrier>())
    {
        let operator = describe_operator(input, step, estimates, has_run);
        return ColumnarOperator { detail: operator.detail + &spilled, ..operator };
    }

    let scan = scan_of(node);
    let text = displayable(scan.map_or(node.as_ref(), |scan| scan)).one_line().to_string();
    let (name, detail) = text.trim().split_once(": ").unwrap_or((text.trim(), ""));
    let mut operator = ColumnarOperator {
        name: name.to_owned(),
        detail: detail.to_owned() + &spilled,
        estimated_rows: estimates.of(node).map(|rows| rows.round() as u64),
        rows: metrics.output_rows(),
        rows_read: sum(&metrics, ROWS_READ),
        time: metrics.elapsed_compute().map(|nanos| Duration::from_nanos(nanos as u64)),
        bytes: sum(&metrics, "output_bytes"),
        trips: scan.filter(|_| has_run).map(|scan| scan.round_trips.clone()),
        inputs: node.children().into_iter().map(|input| describe_operator(input, step, estimates, has_run)).collect(),
        ..ColumnarOperator::default()
    };

    if let Some(stage) = node.as_network_boundary().map(|boundary| boundary.input_stage()) {
        operator.name = node.name().to_owned();
        operator.detail = format!("Stage {}", stage.num());
        operator.nodes = step.nodes.iter().take(stage.task_count()).cloned().collect();
        operator.bytes_sent = has_run.then(|| sum(&metrics, "bytes_transferred").unwrap_or(0));
    }
    if let Some(SubplanScan { result, .. }) = node.downcast_ref() {
        operator.rows = has_run.then_some(result.row_count as usize);
        operator.inputs.push(describe_step(&result.step, has_run));
    }
    operator
}
