//! Finds the operators of a physical plan that can be pushed down to the stores as fragments. No I/O.

use std::sync::Arc;

use datafusion::{
    common::{
        Result,
        tree_node::{Transformed, TreeNode},
    },
    physical_expr::{PhysicalExpr, expressions::Column, split_conjunction, utils::collect_columns},
    physical_plan::{
        ExecutionPlan,
        aggregates::{AggregateExec, AggregateMode, GroupClusteringMode},
        filter::FilterExec,
        projection::ProjectionExec,
        sorts::sort::SortExec,
    },
};
use prost::Message;

use super::{
    Fragment, FragmentSpec, SortSpec,
    expr::{Encoder, Node},
    groups::{AggregateCallSpec, GroupingSpec},
};
use crate::scan::exec::RegionScan;

/// An aggregate or top-N sort is pushed down to the stores only if it yields at most this many groups or rows. With
/// more, a store's response would not be much smaller than the batch of rows that it scanned.
const MOST_ROWS: usize = 4096;

type Expr = Arc<dyn PhysicalExpr>;

/// Pushes filters, top-N sorts and partial aggregates of an optimised plan down into its scans.
pub fn push_down(plan: Arc<dyn ExecutionPlan>) -> Result<Arc<dyn ExecutionPlan>> {
    let pushed = plan.transform_down(|node| {
        if let Some(scan) = node.downcast_ref().and_then(push_down_aggregate) {
            return Ok(Transformed::yes(scan));
        }
        let fragment = node
            .downcast_ref()
            .and_then(push_down_top_n)
            .or_else(|| node.is::<FilterExec>().then(|| push_down_filter(&node))?);
        match fragment {
            Some(scan) => node.transform_up(|below| match below.is::<RegionScan>() {
                true => Ok(Transformed::yes(Arc::clone(&scan))),
                false => Ok(Transformed::no(below)),
            }),
            None => Ok(Transformed::no(node)),
        }
    })?;
    Ok(pushed.data)
}

/// A scan with the filters and projections directly above it, flattened into expressions over the scan's columns.
struct ScanPipeline<'a> {
    scan: &'a RegionScan,
    conditions: Vec<Expr>,
    columns: Vec<Expr>,
}

impl<'a> ScanPipeline<'a> {
    fn from_plan(node: &'a Arc<dyn ExecutionPlan>) -> Option<Self> {
        if let Some(filter) = node.downcast_ref::<FilterExec>().filter(|_| node.fetch().is_none()) {
            let mut chain = ScanPipeline::from_plan(filter.input())?;
            for condition in split_conjunction(filter.predicate()) {
                chain.conditions.push(chain.inline_projections(condition)?);
            }
            if let Some(projection) = filter.projection() {
                chain.columns = projection.iter().map(|at| chain.columns.get(*at).cloned()).collect::<Option<_>>()?;
            }
            return Some(chain);
        }
        if let Some(projection) = node.downcast_ref::<ProjectionExec>() {
            let chain = ScanPipeline::from_plan(projection.input())?;
            let columns =
                projection.expr().iter().map(|column| chain.inline_projections(&column.expr)).collect::<Option<_>>()?;
            return Some(ScanPipeline { columns, ..chain });
        }
        let scan = node.downcast_ref::<RegionScan>().filter(|scan| scan.accepts_pushdown())?;
        let schema = node.schema();
        let columns =
            schema.fields().iter().enumerate().map(|(at, field)| Arc::new(Column::new(field.name(), at)) as Expr);
        Some(ScanPipeline { scan, conditions: Vec::new(), columns: columns.collect() })
    }

    /// Rewrites `expr` to read the scan's columns directly, by inlining the projections between the scan and `expr`.
    /// Returns `None` if `expr` is volatile.
    fn inline_projections(&self, expr: &Expr) -> Option<Expr> {
        let inlined = Arc::clone(expr).transform_up(|expr| match expr.downcast_ref::<Column>() {
            Some(column) => Ok(Transformed::yes(Arc::clone(&self.columns[column.index()]))),
            None => Ok(Transformed::no(expr)),
        });
        let is_volatile = expr.exists(|expr| Ok(expr.is_volatile_node())).ok()?;
        inlined.ok().filter(|_| !is_volatile).map(|expr| expr.data)
    }

    fn encode_expr(&self, expr: &Expr, encoder: &mut Encoder) -> Option<Node> {
        encoder.encode(&self.inline_projections(expr)?)
    }

    /// Encodes all filter conditions above the scan for pushdown; `None` if the stores cannot evaluate one of them.
    fn encode_conditions(&self, encoder: &mut Encoder) -> Option<FragmentSpec> {
        let conditions = self.conditions.iter().map(|condition| encoder.encode(condition)).collect::<Option<_>>()?;
        Some(FragmentSpec { conditions, ..FragmentSpec::default() })
    }

    /// Encodes the pushed-down operators and compiles them again from those bytes. The node that runs the query thereby
    /// computes exactly what the stores do.
    fn build_fragment(&self, spec: FragmentSpec, encoder: Encoder) -> Option<Fragment> {
        let spec = FragmentSpec { constants: encoder.encode_constants()?, ..spec };
        Fragment::decode(spec.encode_to_vec().into(), self.scan.schema())
    }
}

/// Pushes a filter down: returns the scan below it, extended by the conditions that stores can evaluate.
fn push_down_filter(node: &Arc<dyn ExecutionPlan>) -> Option<Arc<dyn ExecutionPlan>> {
    let (chain, mut encoder) = (ScanPipeline::from_plan(node)?, Encoder::default());
    let conditions = Vec::from_iter(chain.conditions.iter().filter_map(|condition| encoder.encode(condition)));
    let spec = (!conditions.is_empty()).then(|| FragmentSpec { conditions, ..FragmentSpec::default() })?;
    Some(Arc::new(chain.scan.with_fragment(chain.build_fragment(spec, encoder)?, chain.scan.properties())))
}

/// Pushes a sort with a LIMIT down: returns the scan below it, extended so that stores send only their top N rows.
fn push_down_top_n(sort: &SortExec) -> Option<Arc<dyn ExecutionPlan>> {
    let fetch = sort.fetch().filter(|fetch| *fetch <= MOST_ROWS)? as u64;
    let (chain, mut encoder) = (ScanPipeline::from_plan(sort.input())?, Encoder::default());
    let mut spec = FragmentSpec { fetch, ..chain.encode_conditions(&mut encoder)? };
    for key in sort.expr() {
        let (descending, nulls_first) = (key.options.descending, key.options.nulls_first);
        spec.order.push(SortSpec { value: chain.encode_expr(&key.expr, &mut encoder)?, descending, nulls_first });
    }
    Some(Arc::new(chain.scan.with_fragment(chain.build_fragment(spec, encoder)?, chain.scan.properties())))
}

/// Pushes a partial aggregate down to the stores. Returns the scan that replaces the aggregate's whole subtree.
fn push_down_aggregate(aggregate: &AggregateExec) -> Option<Arc<dyn ExecutionPlan>> {
    let is_plain = *aggregate.mode() == AggregateMode::Partial
        && !aggregate.group_expr().has_grouping_set()
        && aggregate.limit_options().is_none()
        && *aggregate.group_clustering_mode() == GroupClusteringMode::None
        && aggregate.aggr_expr().iter().all(|call| !call.is_distinct() && call.order_bys().is_empty());
    let (chain, mut encoder) = (ScanPipeline::from_plan(aggregate.input()).filter(|_| is_plain)?, Encoder::default());
    let keys = aggregate
        .group_expr()
        .expr()
        .iter()
        .map(|(key, _)| chain.inline_projections(key))
        .collect::<Option<Vec<_>>>()?;
    let mut grouping =
        GroupingSpec { keys: keys.iter().map(|key| encoder.encode(key)).collect::<Option<_>>()?, calls: Vec::new() };
    // Estimate the number of groups. A column without statistics counts as having one distinct value.
    let values = keys.iter().flat_map(collect_columns).filter_map(|column| chain.scan.distinct_count(column.index()));
    if values.product::<f64>() > MOST_ROWS as f64 {
        return None;
    }
    for (call, filter) in aggregate.aggr_expr().iter().zip(aggregate.filter_expr()) {
        let mut nodes =
            |exprs: &[Expr]| exprs.iter().map(|expr| chain.encode_expr(expr, &mut encoder)).collect::<Option<Vec<_>>>();
        let (arguments, filter) = (nodes(&call.expressions())?, nodes(filter.as_slice())?.pop());
        grouping.calls.push(AggregateCallSpec { function: call.fun().name().to_owned(), arguments, filter });
    }
    let spec = FragmentSpec { grouping: Some(grouping), ..chain.encode_conditions(&mut encoder)? };
    let fragment =
        chain.build_fragment(spec, encoder).filter(|fragment| fragment.matches_schema(&aggregate.schema()))?;
    Some(Arc::new(chain.scan.with_fragment(fragment, aggregate.properties())))
}
