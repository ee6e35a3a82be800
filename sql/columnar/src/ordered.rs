//! Preserves the ORDER BY of a subquery in FROM or WITH for the outer query, as in `SELECT id FROM (SELECT id FROM t
//! ORDER BY a) x LIMIT 1` or `SELECT string_agg(s, ',') FROM (… ORDER BY s) x`.
//!
//! SQL does not guarantee that order, but PostgreSQL keeps it and applications rely on it. DataFusion drops a sort that
//! no operator above requires, so this node declares the requirement.

use std::{cmp::Ordering, collections::HashSet, fmt, sync::Arc};

use async_trait::async_trait;
use datafusion::{
    catalog::Session,
    common::{DFSchemaRef, Result},
    logical_expr::{
        Expr, Extension, LogicalPlan, UserDefinedLogicalNode, UserDefinedLogicalNodeCore,
        physical_planning_context::PhysicalPlanningContext,
    },
    physical_expr::Distribution,
    physical_optimizer::output_requirements::OutputRequirementExec,
    physical_plan::{ExecutionPlan, ExecutionPlanProperties},
    physical_planner::{ExtensionPlanner, PhysicalPlanner},
};

/// A logical node that passes on the rows of a sorted input and requires their order.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct OrderedSubquery {
    input: LogicalPlan,
}

impl OrderedSubquery {
    /// Wraps a sorted plan so that the outer query sees its order.
    pub fn plan(input: LogicalPlan) -> LogicalPlan {
        LogicalPlan::Extension(Extension { node: Arc::new(OrderedSubquery { input }) })
    }
}

impl PartialOrd for OrderedSubquery {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        self.input.partial_cmp(&other.input)
    }
}

impl UserDefinedLogicalNodeCore for OrderedSubquery {
    fn name(&self) -> &str {
        "Ordered"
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
    fn prevent_predicate_push_down_columns(&self) -> HashSet<String> {
        HashSet::new()
    }
    fn supports_limit_pushdown(&self) -> bool {
        true
    }
    fn fmt_for_explain(&self, f: &mut fmt::Formatter) -> fmt::Result {
        write!(f, "Ordered")
    }
    fn with_exprs_and_inputs(&self, _exprs: Vec<Expr>, mut inputs: Vec<LogicalPlan>) -> Result<Self> {
        Ok(OrderedSubquery { input: inputs.swap_remove(0) })
    }
    fn necessary_children_exprs(&self, output: &[usize]) -> Option<Vec<Vec<usize>>> {
        Some(vec![output.to_vec()])
    }
}

/// Plans [`OrderedSubquery`] as an ordering requirement, so that DataFusion's physical optimizer keeps the sort below
/// it. The requirement does not appear in the final plan.
pub struct OrderedPlanner;

#[async_trait]
impl ExtensionPlanner for OrderedPlanner {
    async fn plan_extension(
        &self,
        _planner: &dyn PhysicalPlanner,
        node: &dyn UserDefinedLogicalNode,
        _logical_inputs: &[&LogicalPlan],
        physical_inputs: &[Arc<dyn ExecutionPlan>],
        _session: &dyn Session,
        _context: &PhysicalPlanningContext,
    ) -> Result<Option<Arc<dyn ExecutionPlan>>> {
        let [input] = physical_inputs else { return Ok(None) };
        if !node.as_any().is::<OrderedSubquery>() {
            return Ok(None);
        }

        let order = input.output_ordering().cloned().map(Into::into);
        let requirement = OutputRequirementExec::new(Arc::clone(input), order, Distribution::SinglePartition, None);
        Ok(Some(Arc::new(requirement)))
    }
}
