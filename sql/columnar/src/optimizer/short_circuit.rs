//! Short-circuit evaluation of AND and OR.
//!
//! PostgreSQL skips the right operand once the left one decides the result, so `g <> 0 AND 10 / g > 2` never divides by
//! zero. DataFusion usually computes both operands for the whole batch (`tests/upstream/datafusion_short_circuit.sh`).
//! This pass rewrites the plan so that an operand that may fail is evaluated only on the rows that need it:
//!
//! ```text
//!   WHERE a AND b        Filter b over Filter a
//!   a OR b               CASE a WHEN true THEN true WHEN false THEN b ELSE b OR NULL END
//! ```
//!
//! The pass runs after the optimizer, which can push conditions down only while they are plain ANDs and ORs.

use std::sync::Arc;

use datafusion::{
    common::{
        Result, ScalarValue,
        tree_node::{Transformed, TreeNode, TreeNodeRecursion},
    },
    logical_expr::{
        BinaryExpr, Expr, Filter, LogicalPlan, Operator, binary_expr, case,
        expr_rewriter::NamePreserver,
        lit,
        utils::{conjunction, split_conjunction_owned},
    },
};

use crate::binder::may_fail;

/// The largest AND or OR, in expression nodes, that is rewritten as a short-circuiting CASE. The CASE contains the
/// right operand twice, so without a limit nested rewrites would grow exponentially.
const MOST_NODES: usize = 4096;

/// Rewrites `plan` so that AND and OR short-circuit where an operand may fail; `None` if it needs no change.
pub fn rewrite(plan: &LogicalPlan) -> Result<Option<LogicalPlan>> {
    let stop = |found| Ok(if found { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue });
    let search = plan.apply_with_subqueries(|node| {
        node.apply_expressions(|expr| stop(expr.exists(|expr| Ok(needs_guard(expr)))?))
    })?;
    if search != TreeNodeRecursion::Stop {
        return Ok(None);
    }
    Ok(Some(plan.clone().transform_up_with_subqueries(|node| rewrite_node(node).map(Transformed::yes))?.data))
}

fn needs_guard(expr: &Expr) -> bool {
    matches!(expr, Expr::BinaryExpr(BinaryExpr { op: Operator::And | Operator::Or, right, .. }) if may_fail(right))
}

fn rewrite_node(node: LogicalPlan) -> Result<LogicalPlan> {
    let node = match node {
        // A scan evaluates each of its conditions only on the rows that passed the earlier ones.
        LogicalPlan::Filter(filter) => {
            let above =
                |input, step| Filter::try_new(rewrite_expr(step)?.data, Arc::new(input)).map(LogicalPlan::Filter);
            return split_at_fallible(filter.predicate).into_iter().try_fold(Arc::unwrap_or_clone(filter.input), above);
        }
        LogicalPlan::Join(mut join) => {
            // `IS TRUE` makes a NULL conjunct reject the row at once, so that the later conjuncts are not evaluated.
            let both = |before: Expr, step| before.is_true().and(step);
            join.filter = join.filter.and_then(|filter| split_at_fallible(filter).into_iter().reduce(both));
            LogicalPlan::Join(join)
        }
        other => other,
    };

    let names = NamePreserver::new(&node);
    let guarded = node.map_expressions(|expr| {
        let name = names.save(&expr);
        Ok(rewrite_expr(expr)?.update_data(|expr| name.restore(expr)))
    })?;
    if guarded.transformed { guarded.data.recompute_schema() } else { Ok(guarded.data) }
}

/// Splits a condition into consecutive steps, starting a new step at each conjunct that may fail.
fn split_at_fallible(condition: Expr) -> Vec<Expr> {
    let conjuncts = split_conjunction_owned(condition);
    conjuncts.chunk_by(|_, next| !may_fail(next)).filter_map(|step| conjunction(step.to_vec())).collect()
}

fn rewrite_expr(expr: Expr) -> Result<Transformed<Expr>> {
    expr.transform_up(|expr| match (needs_guard(&expr), expr) {
        (true, Expr::BinaryExpr(BinaryExpr { left, op, right }))
            if node_count(&left) + node_count(&right) <= MOST_NODES =>
        {
            let deciding = op == Operator::Or;
            let after_null = binary_expr(*right.clone(), op, lit(ScalarValue::Boolean(None)));
            let mut branches = case(*left).when(lit(deciding), lit(deciding)).when(lit(!deciding), *right);
            branches.otherwise(after_null).map(Transformed::yes)
        }
        (_, other) => Ok(Transformed::no(other)),
    })
}

fn node_count(expr: &Expr) -> usize {
    let mut count = 0;
    let _ = expr.apply(|_| {
        count += 1;
        Ok(TreeNodeRecursion::Continue)
    });
    count
}

#[cfg(test)]
mod tests {
    use datafusion::logical_expr::col;

    use super::*;
    use crate::kernel::Arithmetic;

    #[test]
    fn nested_operands_grow_within_a_bound() {
        let quotient = Arithmetic::function(Operator::Divide).call(vec![lit(10), col("g")]);
        let nested = (0..20).fold(quotient.gt(lit(2)), |inner, _| col("a").or(col("b").and(inner)));
        assert!((MOST_NODES..3 * MOST_NODES).contains(&node_count(&rewrite_expr(nested).unwrap().data)));
    }
}
