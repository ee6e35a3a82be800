//! Turns the binder's logical plan into a physical plan. It applies DataFusion's optimizer rules, orders the joins, and
//! makes AND and OR short-circuit. Then it pushes filters, top-N sorts and partial aggregates down to the stores.

mod join_order;
mod short_circuit;
mod subqueries;

use std::sync::Arc;

use datafusion::{
    common::{Result, tree_node::TreeNode},
    logical_expr::{Expr, JoinType, LogicalPlan},
    physical_plan::ExecutionPlan,
    physical_planner::{DefaultPhysicalPlanner, PhysicalPlanner},
};

pub use self::subqueries::check_subqueries;
use crate::{binder::may_fail, estimate, ordered::OrderedPlanner, scan::fragment, state::STATES};

/// The maximum number of passes of the logical optimizer: DataFusion's default.
const PASSES: usize = 3;

/// A logical plan that any number of runs can use.
#[derive(Debug)]
pub struct OptimizedPlan {
    /// The root node of the plan.
    pub plan: LogicalPlan,
    /// Whether the joins have been reordered by estimated size (`join_order`), with the smaller input of each on the
    /// left.
    has_join_order: bool,
}

impl OptimizedPlan {
    /// Optimises a logical plan that the binder has built, and orders its joins.
    pub fn new(mut plan: LogicalPlan) -> Result<Self> {
        for _ in 0..PASSES {
            plan = STATES.state.optimizer().optimize(plan, &STATES.state, |_, _| {})?;
            if !plan.exists(|node| Ok(may_improve(node)))? {
                break;
            }
        }
        let ordered = join_order::order(plan)?;
        Ok(OptimizedPlan { plan: ordered.data, has_join_order: ordered.transformed })
    }

    /// Builds the physical plan for one run.
    pub async fn physical(&self) -> Result<Arc<dyn ExecutionPlan>> {
        let state = if self.has_join_order { &STATES.ordered } else { &STATES.state };
        let planner = DefaultPhysicalPlanner::with_extension_planners(vec![Arc::new(OrderedPlanner)]);
        let guarded = short_circuit::rewrite(&self.plan)?;
        fragment::push_down(planner.create_physical_plan(guarded.as_ref().unwrap_or(&self.plan), state).await?)
    }

    /// Returns whether any scan of the plan is estimated to read many rows.
    pub fn scans_much(&self) -> bool {
        self.plan.exists(|node| Ok(estimate::scans_much(node))).unwrap_or(false)
    }

    /// Returns whether the plan only filters and projects the rows of one table, or of its partitions.
    pub fn is_plain_scan(&self) -> bool {
        use datafusion::logical_expr::LogicalPlan::{Filter, Projection, TableScan, Union};
        let mixes_rows = |node: &LogicalPlan| Ok(!matches!(node, Filter(_) | Projection(_) | TableScan(_) | Union(_)));
        !self.plan.exists(mixes_rows).unwrap_or(true)
    }

    /// Returns whether this plan can never need the fallback to the row executor, whatever the data. That requires that
    /// no operator buffers rows, no expression can fail, and no column is an Arrow decimal (which cannot hold NaN).
    pub fn is_infallible(&self) -> bool {
        let is_subquery = |expr: &Expr| Ok(matches!(expr, Expr::ScalarSubquery(_)));
        let is_fallible = |node: &LogicalPlan| {
            use datafusion::logical_expr::LogicalPlan::{Filter, Limit, Projection, TableScan, Union};
            Ok(!matches!(node, Filter(_) | Limit(_) | Projection(_) | TableScan(_) | Union(_))
                || node.schema().fields().iter().any(|field| field.data_type().is_decimal())
                || node.expressions().iter().any(|expr| may_fail(expr) || expr.exists(is_subquery).unwrap_or(true)))
        };
        !self.plan.exists(is_fallible).unwrap_or(true)
    }
}

/// Returns whether another pass of DataFusion's optimizer may improve this node. It cannot improve a plain inner
/// equi-join, or a filter that is already directly above its scan.
fn may_improve(node: &LogicalPlan) -> bool {
    match node {
        LogicalPlan::TableScan(_) | LogicalPlan::Projection(_) | LogicalPlan::Aggregate(_) | LogicalPlan::Sort(_) => {
            false
        }
        LogicalPlan::Filter(filter) => !matches!(*filter.input, LogicalPlan::TableScan(_)),
        LogicalPlan::Join(join) => join.on.is_empty() || join.filter.is_some() || join.join_type != JoinType::Inner,
        _ => true,
    }
}
