//! Rejects the subqueries that DataFusion cannot run correctly. It can run only uncorrelated scalar subqueries, and
//! subqueries that it rewrites as joins.

use std::collections::BTreeMap;

use catalog::error::{SqlError, SqlResult};
use datafusion::{
    common::{
        Column, Result,
        tree_node::{TreeNode, TreeNodeRecursion},
    },
    logical_expr::{Expr, LogicalPlan, logical_plan::check_subquery_expr, utils::merge_schema},
    optimizer::decorrelate::PullUpCorrelatedExpr,
};

use crate::{
    failure::{external, from_datafusion},
    subplan::{Subplan, SubplanSource},
};

/// Fails with 0A000 if `plan` has a subquery that DataFusion cannot turn into a join, and that would have to run once
/// per row.
pub fn check_subqueries(plan: &LogicalPlan) -> SqlResult<()> {
    let checked = plan.apply_with_subqueries(|node| {
        if let Some(Subplan { source: SubplanSource::Shared(shared), .. }) = Subplan::of(node) {
            check_subqueries(shared).map_err(external)?;
        }
        node.apply_expressions(|expr| {
            if expr.exists(|expr| Ok(!is_supported(node, expr)?))? {
                return Err(external(SqlError::unsupported("a subquery that is no join, over columns,")));
            }
            Ok(TreeNodeRecursion::Continue)
        })
    });
    checked.map(drop).map_err(from_datafusion)
}

fn is_supported(node: &LogicalPlan, expr: &Expr) -> Result<bool> {
    let (subquery, mut pull_up) = match expr {
        Expr::ScalarSubquery(scalar) if !scalar.outer_ref_columns.is_empty() => {
            (scalar, PullUpCorrelatedExpr::new().with_need_handle_count_bug(true))
        }
        Expr::Exists(exists) => (&exists.subquery, PullUpCorrelatedExpr::new().with_exists_sub_query(true)),
        Expr::InSubquery(list) => (&list.subquery, PullUpCorrelatedExpr::new()),
        _ => return Ok(true),
    };

    let plan = &*subquery.subquery;
    let is_scalar = matches!(expr, Expr::ScalarSubquery(_));
    let row = merge_schema(&node.inputs());
    let is_of_row = |outer: &Expr| matches!(outer, Expr::OuterReferenceColumn(_, column) if row.has_column(column));
    let output = if is_scalar { Vec::new() } else { plan.schema().columns() };

    let can_hold_subquery =
        matches!(node, LogicalPlan::Filter(_)) || (is_scalar && matches!(node, LogicalPlan::Projection(_)));
    Ok(can_hold_subquery
        && subquery.outer_ref_columns.iter().all(is_of_row)
        && check_subquery_expr(node, plan, expr).is_ok()
        && !filters_aggregate_by_outer(plan, is_scalar)?
        && plan.clone().rewrite(&mut pull_up).is_ok()
        && pull_up.can_pull_up
        && names_differ(pull_up.correlated_subquery_cols_map.values().flatten().chain(&output)))
}

/// Returns whether a subquery has a correlated filter above an aggregate. DataFusion gets that wrong: if the filter
/// rejects the aggregate's row, a `count` yields 0 instead of NULL. An EXISTS or IN subquery with GROUP BY is not
/// affected, and gives `false`.
fn filters_aggregate_by_outer(plan: &LogicalPlan, is_scalar: bool) -> Result<bool> {
    let may_be_wrong = |node: &LogicalPlan| {
        let LogicalPlan::Aggregate(aggregate) = node else { return Ok(false) };
        Ok(aggregate.group_expr.is_empty() || is_scalar)
    };
    plan.exists(|node| match node {
        LogicalPlan::Filter(filter) if filter.predicate.contains_outer() => filter.input.exists(may_be_wrong),
        _ => Ok(false),
    })
}

/// Returns whether all columns have different unqualified names. DataFusion confuses same-named columns of a
/// subquery's tables: it rewrites `a.x = b.x + c.x` as `a.x = subquery.x + subquery.x`.
fn names_differ<'a>(columns: impl Iterator<Item = &'a Column>) -> bool {
    let mut replacements: BTreeMap<&str, &Column> = BTreeMap::new();
    columns.into_iter().all(|column| *replacements.entry(&column.name).or_insert(column) == column)
}
