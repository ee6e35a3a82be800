//! Removes the columns that nothing reads, and merges stacked projections. It never removes a key of a sort, a group or
//! a window, so the rows and their order stay the same.

use std::{collections::HashSet, sync::Arc};

use datafusion::{
    common::{
        Result,
        tree_node::{Transformed, TreeNode, TreeNodeRecursion},
    },
    logical_expr::{Aggregate, Expr, LogicalPlan, Projection, TableScan, TableScanBuilder, Union, Window},
};

use crate::expression::{inline, repeats_computation};

/// A set of column names. The binder makes them unique in a plan.
type ColumnNames = HashSet<String>;

/// Returns `plan` with the same output, but without the columns that its operators do not need.
pub fn prune(plan: LogicalPlan) -> Result<LogicalPlan> {
    let outputs = plan.schema().fields().iter().map(|field| field.name().clone()).collect();
    select(plan, &outputs)
}

/// Returns `plan` with just those of its columns that are in `required_columns`, in their order.
fn select(plan: LogicalPlan, required_columns: &ColumnNames) -> Result<LogicalPlan> {
    let plan = narrow(plan, required_columns)?;
    let columns = plan.schema().columns().into_iter().filter(|column| required_columns.contains(&column.name));
    project(plan, columns.map(Expr::Column).collect())
}

/// Returns `plan` with the `required_columns`, and those that its top operator reads itself.
fn narrow(plan: LogicalPlan, required_columns: &ColumnNames) -> Result<LogicalPlan> {
    let retain_required =
        |exprs: &mut Vec<Expr>| exprs.retain(|expr| required_columns.contains(&expr.qualified_name().1));
    match plan {
        LogicalPlan::TableScan(scan) => narrow_scan(scan, required_columns),
        LogicalPlan::Projection(Projection { mut expr, input, .. }) => {
            retain_required(&mut expr);
            let input = narrow(Arc::unwrap_or_clone(input), &names_in(&expr))?;
            project(input, expr)
        }
        LogicalPlan::Aggregate(Aggregate { group_expr, mut aggr_expr, input, .. }) => {
            // An aggregation must have an output.
            let first_call = aggr_expr.first().cloned();
            retain_required(&mut aggr_expr);
            if group_expr.is_empty() && aggr_expr.is_empty() {
                aggr_expr.extend(first_call);
            }

            let input = select(Arc::unwrap_or_clone(input), &names_in(group_expr.iter().chain(&aggr_expr)))?;
            Aggregate::try_new(Arc::new(input), group_expr, aggr_expr).map(LogicalPlan::Aggregate)
        }
        LogicalPlan::Window(Window { mut window_expr, input, .. }) => {
            retain_required(&mut window_expr);
            let input = select(Arc::unwrap_or_clone(input), &(required_columns | &names_in(&window_expr)))?;
            if window_expr.is_empty() {
                return Ok(input);
            }
            Window::try_new(window_expr, Arc::new(input)).map(LogicalPlan::Window)
        }
        LogicalPlan::Union(Union { inputs, .. }) => {
            let inputs =
                inputs.into_iter().map(|input| select(Arc::unwrap_or_clone(input), required_columns).map(Arc::new));
            Union::try_new_with_loose_types(inputs.collect::<Result<_>>()?).map(LogicalPlan::Union)
        }
        LogicalPlan::Filter(_) | LogicalPlan::Sort(_) | LogicalPlan::Limit(_) | LogicalPlan::Join(_) => {
            let mut inputs = required_columns.clone();
            plan.apply_expressions(|expr| {
                inputs.extend(names_in([expr]));
                Ok(TreeNodeRecursion::Continue)
            })?;
            plan.map_children(|input| select(input, &inputs).map(Transformed::yes))?.data.recompute_schema()
        }
        other => Ok(other),
    }
}

fn narrow_scan(scan: TableScan, required_columns: &ColumnNames) -> Result<LogicalPlan> {
    let table = scan.source.schema();
    let positions = (0..table.fields().len()).filter(|at| required_columns.contains(table.field(*at).name()));
    TableScanBuilder::from(scan).with_projection(Some(positions.collect())).build().map(LogicalPlan::TableScan)
}

fn names_in<'e>(exprs: impl IntoIterator<Item = &'e Expr>) -> ColumnNames {
    exprs.into_iter().flat_map(Expr::column_refs).map(|column| column.name.clone()).collect()
}

/// Returns a plan that computes `exprs` from the rows of `input`, with as few projections as possible.
fn project(input: LogicalPlan, exprs: Vec<Expr>) -> Result<LogicalPlan> {
    if input.schema().columns().iter().map(Some).eq(exprs.iter().map(Expr::try_as_col)) {
        return Ok(input);
    }

    match input {
        LogicalPlan::Projection(lower) if !repeats_computation(&exprs, &lower.schema, &lower.expr)? => {
            let merge = |expr: Expr| {
                let inlined_expr = inline(expr.clone(), &lower.schema, &lower.expr)?;
                let loses_name = matches!(expr, Expr::Column(_)) && inlined_expr != expr;
                Ok(if loses_name { inlined_expr.alias(expr.qualified_name().1) } else { inlined_expr })
            };
            let exprs = exprs.into_iter().map(merge).collect::<Result<_>>()?;
            project(Arc::unwrap_or_clone(lower.input), exprs)
        }
        other => Projection::try_new(exprs, Arc::new(other)).map(LogicalPlan::Projection),
    }
}
