//! The operators of a physical plan, for EXPLAIN, as the nodes of PostgreSQL that do their work.
//!
//! Operators that PostgreSQL would not show are left out: projections, and those that only move batches between threads.
//! A filter is part of the node below it.

mod estimates;
mod expression;

use std::{sync::Arc, time::Duration};

use datafusion::{
    common::{JoinType, NullEquality},
    physical_plan::{
        ExecutionPlan,
        aggregates::{AggregateExec, AggregateMode},
        empty::EmptyExec,
        filter::FilterExec,
        joins::{
            CrossJoinExec, HashJoinExec, NestedLoopJoinExec, PartitionMode, SortMergeJoinExec,
            utils::{JoinFilter, JoinOnRef},
        },
        limit::GlobalLimitExec,
        metrics::MetricsSet,
        projection::ProjectionExec,
        sorts::sort::SortExec,
        windows::{BoundedWindowAggExec, WindowAggExec},
    },
};
use datafusion_distributed::NetworkBoundaryExt;
use pg::quoted;
use planner::{
    explain::Property,
    plan::{ColumnarOperator, OperatorKind},
};

use self::{estimates::Estimates, expression::ExprWriter};
use crate::{
    distributed::scan_of,
    scan::exec::{ROWS_READ, RegionScan, ScanOrigin},
    subplan::{Step, SubplanScan},
};

type Plan = Arc<dyn ExecutionPlan>;

/// Returns the operator tree of the last of `steps`, with the others as its init plans. With `has_run` it includes
/// run-time metrics.
pub fn operators(steps: &[Step], has_run: bool) -> Option<ColumnarOperator> {
    let (last, subqueries) = steps.split_last()?;
    let mut describer = Describer {
        has_run,
        writer: ExprWriter::default(),
        is_qualified: steps.iter().map(leaves_of).sum::<usize>() > 1,
    };
    let init_plans = Vec::from_iter(subqueries.iter().map(|step| describer.step(step)));
    Some(ColumnarOperator { init_plans, ..describer.step(last) })
}

fn leaves_of(step: &Step) -> usize {
    fn leaves(node: &Plan) -> usize {
        node.children().into_iter().map(leaves).sum::<usize>().max(1 + usize::from(node.is::<SubplanScan>()))
    }
    leaves(&step.physical)
}

fn sum(metrics: &MetricsSet, name: &str) -> Option<usize> {
    let values = metrics.iter().filter(|metric| metric.value().name() == name);
    values.map(|metric| metric.value().as_usize()).reduce(|sum, value| sum + value)
}

fn add_memory(operator: &mut ColumnarOperator, metrics: &MetricsSet) {
    operator.hash_table_bytes += sum(metrics, crate::join_runner::TABLE_BYTES).unwrap_or(0);
    operator.spilled_files += metrics.spill_count().unwrap_or(0);
    operator.spilled_bytes += metrics.spilled_bytes().unwrap_or(0);
}

struct Describer {
    has_run: bool,
    writer: ExprWriter,
    /// Whether columns are shown with the names of their tables.
    is_qualified: bool,
}

impl Describer {
    fn step(&mut self, step: &Step) -> ColumnarOperator {
        self.node(&step.physical, step, &Estimates::new(&step.logical))
    }

    fn node(&mut self, node: &Plan, step: &Step, estimates: &Estimates) -> ColumnarOperator {
        // The inputs come first, because they define the columns.
        let mut inputs = Vec::from_iter(node.children().into_iter().map(|input| self.node(input, step, estimates)));
        if let Some(SubplanScan { result, .. }) = node.downcast_ref() {
            inputs.push(self.step(&result.step));
        }

        let metrics = node.metrics().filter(|_| self.has_run).unwrap_or_default();
        let mut operator = match self.describe(node, step, &metrics) {
            Some(operator) => {
                // The first input of a join is the one that it keeps in memory, which is PostgreSQL's inner side.
                if matches!(operator.kind, OperatorKind::Join { .. }) {
                    inputs.reverse();
                }
                ColumnarOperator { inputs, ..operator }
            }
            None if inputs.len() == 1 => {
                let input = inputs.remove(0);
                let Some(filter) = node.downcast_ref::<FilterExec>() else {
                    return self.pass_through(node, input, &metrics);
                };
                self.add_filter(filter, input)
            }
            None => ColumnarOperator { inputs, ..plain(if node.children().is_empty() { "Result" } else { "Append" }) },
        };

        operator.estimated_rows = estimates.of(node).or(operator.estimated_rows);
        operator.rows = metrics.output_rows().or(operator.rows);
        operator.time += metrics.elapsed_compute().map_or(Duration::ZERO, |nanos| Duration::from_nanos(nanos as u64));
        add_memory(&mut operator, &metrics);
        operator
    }

    /// Returns `input` in place of `node`, which is not shown.
    fn pass_through(&mut self, node: &Plan, mut input: ColumnarOperator, metrics: &MetricsSet) -> ColumnarOperator {
        for column in node.downcast_ref::<ProjectionExec>().into_iter().flat_map(ProjectionExec::expr) {
            self.writer.define(&column.alias, self.writer.expr(&column.expr));
        }
        input.rows = input.rows.or(metrics.output_rows());
        add_memory(&mut input, metrics);
        input
    }

    fn add_filter(&self, filter: &FilterExec, input: ColumnarOperator) -> ColumnarOperator {
        let has_filters = matches!(
            input.kind,
            OperatorKind::Scan { .. } | OperatorKind::Join { .. } | OperatorKind::Aggregate { .. }
        );
        let mut operator = if has_filters {
            input
        } else {
            ColumnarOperator { rows: input.rows, inputs: vec![input], ..plain("Result") }
        };
        operator.filter.push(self.writer.expr(filter.predicate()));
        operator.rows_before_filter = operator.rows_before_filter.or(operator.rows);
        operator
    }

    /// Returns what `node` does, without its inputs; `None` if it has no node of its own.
    fn describe(&mut self, node: &Plan, step: &Step, metrics: &MetricsSet) -> Option<ColumnarOperator> {
        if let Some(scan) = scan_of(node) {
            return Some(self.scan(scan, scan.origin.as_deref()?, metrics));
        }
        if let Some(aggregate) = node.downcast_ref() {
            return Some(self.aggregate(aggregate));
        }
        if let Some(sort) = node.downcast_ref::<SortExec>() {
            let keys = Property::List(sort.expr().iter().map(|key| self.writer.sort_key(key)).collect());
            return Some(ColumnarOperator { properties: vec![("Sort Key", keys)], ..plain("Sort") });
        }
        if let Some(SubplanScan { result, .. }) = node.downcast_ref() {
            return Some(ColumnarOperator {
                rows: self.has_run.then_some(result.row_count as usize),
                ..plain("Materialize")
            });
        }
        if let Some(stage) = node.as_network_boundary().map(|boundary| boundary.input_stage()) {
            let mut properties = vec![
                ("Workers Planned", stage.task_count().into()),
                ("Stage", stage.num().into()),
                ("Exchange", exchange_name(node.name()).into()),
                ("Nodes", Property::List(step.nodes.iter().take(stage.task_count()).cloned().collect())),
            ];
            properties
                .extend(self.has_run.then(|| ("Bytes Sent", sum(metrics, "bytes_transferred").unwrap_or(0).into())));
            return Some(ColumnarOperator { properties, ..plain("Gather") });
        }

        match () {
            () if node.is::<GlobalLimitExec>() => Some(plain("Limit")),
            () if node.is::<WindowAggExec>() || node.is::<BoundedWindowAggExec>() => Some(plain("WindowAgg")),
            () if node.is::<EmptyExec>() => {
                Some(ColumnarOperator { properties: vec![("One-Time Filter", "false".into())], ..plain("Result") })
            }
            () => self.join(node),
        }
    }

    fn scan(&mut self, scan: &RegionScan, origin: &ScanOrigin, metrics: &MetricsSet) -> ColumnarOperator {
        let fields = scan.shape.schema.fields();
        let column_name = |name: &str| quoted(&origin.column_name(name));
        fields.iter().for_each(|field| self.writer.define(field.name(), column_name(field.name())));
        let filter =
            scan.shape.predicate.conditions.iter().map(|condition| self.writer.expr(&condition.expr)).collect();

        let joined = scan.shape.predicate.join_filters.iter().map(|(at, _)| column_name(fields[*at].name()));
        let joined = Some(Vec::from_iter(joined)).filter(|columns| !columns.is_empty());
        let rows_read = sum(metrics, ROWS_READ);
        let rows_before_filter = rows_read.filter(|_| joined.is_none());
        let mut properties = Vec::from_iter(joined.map(|columns| ("Join Key Filter", Property::List(columns))));
        properties.extend(rows_read.map(|rows| ("Rows Read", rows.into())));

        for field in fields.iter().filter(|_| self.is_qualified) {
            self.writer.define(field.name(), format!("{}.{}", quoted(&origin.alias), column_name(field.name())));
        }
        let key_conditions = origin.bounds.conditions(&origin.table, |value| self.writer.expr(value));
        ColumnarOperator {
            kind: OperatorKind::Scan { table: Arc::clone(&origin.table), alias: origin.alias.clone(), key_conditions },
            filter,
            rows_before_filter,
            properties,
            trips: self.has_run.then(|| scan.round_trips.clone()),
            ..ColumnarOperator::default()
        }
    }

    fn aggregate(&mut self, aggregate: &AggregateExec) -> ColumnarOperator {
        let mut keys = Vec::new();
        for (key, name) in aggregate.group_expr().expr() {
            keys.push(self.writer.expr(key));
            self.writer.define(name, self.writer.expr(key));
        }
        for call in aggregate.aggr_expr() {
            self.writer.define(call.name(), self.writer.aggregate(call));
        }

        let partial_mode = match aggregate.mode() {
            AggregateMode::Partial | AggregateMode::PartialReduce => "Partial",
            AggregateMode::Final | AggregateMode::FinalPartitioned => "Finalize",
            AggregateMode::Single | AggregateMode::SinglePartitioned => "Simple",
        };
        let kind = OperatorKind::Aggregate { has_keys: !keys.is_empty(), partial_mode };
        ColumnarOperator { kind, properties: vec![("Group Key", Property::List(keys))], ..ColumnarOperator::default() }
    }

    fn join(&self, node: &Plan) -> Option<ColumnarOperator> {
        let join =
            |method, join_type: JoinType, filter: Option<&JoinFilter>, condition: Option<(&'static str, Property)>| {
                let filter = filter.map(|filter| self.writer.expr(filter.expression()));
                let filter = ("Join Filter", Property::all_of(Vec::from_iter(filter)));
                ColumnarOperator {
                    kind: OperatorKind::Join { method, join_type: swapped(join_type) },
                    properties: condition.into_iter().chain([filter]).collect(),
                    ..ColumnarOperator::default()
                }
            };

        if let Some(hash) = node.downcast_ref::<HashJoinExec>() {
            let condition = ("Hash Cond", self.equalities(hash.on(), hash.null_equality()));
            let mut operator = join("Hash Join", *hash.join_type(), hash.filter(), Some(condition));
            let flags = [
                ("Partitioned", *hash.partition_mode() == PartitionMode::Partitioned),
                ("Null-Aware", hash.null_aware),
            ];
            operator
                .properties
                .extend(flags.into_iter().filter(|(_, is_set)| *is_set).map(|(name, _)| (name, Property::Bool(true))));
            return Some(operator);
        }
        if let Some(merge) = node.downcast_ref::<SortMergeJoinExec>() {
            let condition = ("Merge Cond", self.equalities(merge.on(), merge.null_equality()));
            return Some(join("Merge Join", merge.join_type(), merge.filter().as_ref(), Some(condition)));
        }
        if let Some(nested) = node.downcast_ref::<NestedLoopJoinExec>() {
            return Some(join("Nested Loop", *nested.join_type(), nested.filter(), None));
        }
        node.is::<CrossJoinExec>().then(|| join("Nested Loop", JoinType::Inner, None, None))
    }

    fn equalities(&self, keys: JoinOnRef<'_>, nulls: NullEquality) -> Property {
        let equals = if nulls == NullEquality::NullEqualsNull { "IS NOT DISTINCT FROM" } else { "=" };
        let texts = keys.iter().map(|(inner, outer)| [outer, inner].map(|side| self.writer.expr(side)));
        Property::all_of(texts.map(|[outer, inner]| format!("({outer} {equals} {inner})")).collect())
    }
}

fn exchange_name(operator: &str) -> &'static str {
    match operator {
        "NetworkShuffleExec" => "by hash",
        "NetworkBroadcastExec" => "to all nodes",
        _ => "to one node",
    }
}

fn plain(node_type: &'static str) -> ColumnarOperator {
    ColumnarOperator { kind: OperatorKind::Plain(node_type), ..ColumnarOperator::default() }
}

/// Returns PostgreSQL's name for a type of join whose sides have changed places. A mark join keeps all rows of one side.
fn swapped(join_type: JoinType) -> &'static str {
    match join_type {
        JoinType::Inner => "Inner",
        JoinType::Full => "Full",
        JoinType::Left | JoinType::LeftMark => "Right",
        JoinType::Right | JoinType::RightMark => "Left",
        JoinType::LeftSemi => "Right Semi",
        JoinType::RightSemi => "Semi",
        JoinType::LeftAnti => "Right Anti",
        JoinType::RightAnti => "Anti",
    }
}
