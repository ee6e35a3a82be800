//! Keeps joins that need only one match linear. DataFusion visits every pair of rows with equal keys, so the inner
//! input is reduced to one row for each key, unless one input is known to be unique. Statistics play no part in that.
//!
//! ```text
//!   EXISTS (… b.k = a.k)                                     GROUP BY b.k
//!   EXISTS (… b.k = a.k AND b.v > a.v)                       GROUP BY b.k, with max(b.v) > a.v
//!   EXISTS (… b.k = a.k AND b.v <> a.v)                      GROUP BY b.k, with min(b.v) <> a.v OR max(b.v) <> a.v
//!   a LEFT JOIN b ON b.k = a.k WHERE b.k IS NULL             an anti join, and then as above
//! ```
//!
//! With other conditions on the inner row the join stays as it is, and `cost` charges it for all pairs. No I/O.

use std::sync::Arc;

use datafusion::{
    common::{
        Column, NullEquality, Result, ScalarValue,
        tree_node::{Transformed, TransformedResult, TreeNode},
    },
    functions_aggregate::expr_fn::{max, min},
    logical_expr::{
        Aggregate, BinaryExpr, Expr, ExprSchemable, Filter, Join, JoinConstraint, JoinType, LogicalPlan,
        LogicalPlanBuilder, Operator, Projection, binary_expr,
        utils::{conjunction, split_conjunction},
    },
};

use crate::{
    binder::key_operand,
    counted_rows::CountedRows,
    expression::{is_comparison, reads_any_column},
    scan::RegionTable,
    subplan::{Subplan, SubplanSource},
};

/// Reduces the inner inputs of the semi, anti and mark joins of an optimised plan. The result has the same columns and
/// rows.
pub fn reduce(plan: LogicalPlan) -> Result<LogicalPlan> {
    let find_anti_join = |node: LogicalPlan| {
        let LogicalPlan::Filter(filter) = &node else { return Ok(Transformed::no(node)) };
        let Some(input) = with_anti_join(&filter.input, &filter.predicate)? else { return Ok(Transformed::no(node)) };
        Ok(Transformed::yes(LogicalPlan::Filter(Filter::try_new(filter.predicate.clone(), Arc::new(input))?)))
    };
    let reduce_join = |node: LogicalPlan| {
        let LogicalPlan::Join(join) = &node else { return Ok(Transformed::no(node)) };
        let Some(join) = with_reduced_inner(join)? else { return Ok(Transformed::no(node)) };
        Ok(Transformed::yes(LogicalPlan::Join(join)))
    };
    plan.transform_up(find_anti_join)?.data.transform_up(reduce_join).data()
}

/// Returns whether the join asks only whether a row has a match.
pub fn needs_one_match(join: &Join) -> bool {
    !matches!(join.join_type, JoinType::Inner | JoinType::Left | JoinType::Right | JoinType::Full)
}

/// Returns whether one input is certain to have at most one row for each key, so that the join visits no more pairs
/// than the other input has rows.
pub fn has_unique_input(join: &Join) -> bool {
    has_unique_left_keys(join) || has_unique_right_keys(join)
}

fn has_unique_left_keys(join: &Join) -> bool {
    is_unique(&join.left, &columns_among(join.on.iter().map(|(left_key, _)| left_key)))
}

fn has_unique_right_keys(join: &Join) -> bool {
    is_unique(&join.right, &columns_among(join.on.iter().map(|(_, right_key)| right_key)))
}

/// Returns the columns that `exprs` pass on unchanged, or as another type of integer.
fn columns_among<'e>(exprs: impl IntoIterator<Item = &'e Expr>) -> Vec<Column> {
    fn column_of(expr: &Expr) -> Option<Column> {
        match expr {
            Expr::Column(column) => Some(column.clone()),
            Expr::Alias(alias) => column_of(&alias.expr),
            Expr::Cast(cast) if cast.field.data_type().is_integer() => column_of(&cast.expr),
            _ => None,
        }
    }
    exprs.into_iter().filter_map(column_of).collect()
}

/// Returns whether no two rows of `plan` are equal in `columns`. Without columns, that means at most one row.
fn is_unique(plan: &LogicalPlan, columns: &[Column]) -> bool {
    let positions = || columns.iter().filter_map(|column| plan.schema().maybe_index_of_column(column));
    let is_unique_by_position = |input: &LogicalPlan| {
        is_unique(input, &Vec::from_iter(positions().map(|at| Column::from(input.schema().qualified_field(at)))))
    };

    match plan {
        LogicalPlan::TableScan(scan) => {
            let Some(table) = RegionTable::of(scan).map(RegionTable::descriptor) else {
                return CountedRows::of(scan).is_some_and(|source| source.row_count <= 1.0);
            };
            let fixed_columns = [columns, &constant_columns(&scan.filters)].concat();
            table.key.iter().all(|at| fixed_columns.iter().any(|column| column.name == table.columns[*at].name))
        }
        LogicalPlan::Filter(filter) => is_unique(&filter.input, columns),
        LogicalPlan::Sort(sort) => sort.fetch == Some(1) || is_unique(&sort.input, columns),
        LogicalPlan::Limit(limit) => matches!(plan.fetch(), Ok(Some(0 | 1))) || is_unique(&limit.input, columns),
        LogicalPlan::Projection(projection) => {
            is_unique(&projection.input, &columns_among(positions().map(|at| &projection.expr[at])))
        }
        LogicalPlan::Aggregate(aggregate) => (0..aggregate.group_expr.len()).all(|key| positions().any(|at| at == key)),
        LogicalPlan::Join(join) => is_join_result_unique(join, columns),
        LogicalPlan::EmptyRelation(_) => true,
        _ => match Subplan::of(plan) {
            Some(Subplan { source: SubplanSource::Shared(query), .. }) => is_unique_by_position(query),
            _ => false,
        },
    }
}

/// Returns whether no two rows of the result of `join` are equal in `columns`.
fn is_join_result_unique(join: &Join, columns: &[Column]) -> bool {
    match join.join_type {
        JoinType::LeftSemi | JoinType::LeftAnti | JoinType::LeftMark => is_unique(&join.left, columns),
        JoinType::RightSemi | JoinType::RightAnti | JoinType::RightMark => is_unique(&join.right, columns),
        JoinType::Full => false,
        JoinType::Inner | JoinType::Left | JoinType::Right => {
            // The rows of one input stay unique if each has at most one match, and none is made up of NULLs.
            if columns.iter().any(|column| join.right.schema().has_column(column)) {
                join.join_type != JoinType::Left && has_unique_left_keys(join) && is_unique(&join.right, columns)
            } else {
                join.join_type != JoinType::Right && has_unique_right_keys(join) && is_unique(&join.left, columns)
            }
        }
    }
}

/// Returns the columns that `conditions` equate with a constant.
fn constant_columns(conditions: &[Expr]) -> Vec<Column> {
    let operands = conditions.iter().filter_map(|condition| match condition {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) if right.column_refs().is_empty() => {
            Some(&**left)
        }
        _ => None,
    });
    columns_among(operands)
}

/// Returns a semi, anti or mark join with at most one inner row for each key; `None` if `join` needs no reduction or
/// allows none.
fn with_reduced_inner(join: &Join) -> Result<Option<Join>> {
    let returns_left_rows = matches!(join.join_type, JoinType::LeftSemi | JoinType::LeftAnti | JoinType::LeftMark);
    if !returns_left_rows || has_unique_input(join) {
        return Ok(None);
    }

    let conditions = join.filter.iter().flat_map(split_conjunction).cloned();
    let (inner_tests, mut outer_tests): (Vec<_>, Vec<_>) =
        conditions.partition(|test| reads_any_column(test, join.right.schema()));

    let mut calls = Vec::new();
    match &inner_tests[..] {
        [] => {}
        // A null-aware join also asks whether any row with a NULL key passes the test.
        [test] if !join.null_aware => {
            let Some(test) = test_of_extremes(test, join, &mut calls)? else { return Ok(None) };
            outer_tests.push(test);
        }
        _ => return Ok(None),
    }

    // The binder's names end in a number after `#`, so the names of the keys differ from all of them.
    let key_name = |at: usize| format!("key#inner{at}");
    let keys = Vec::from_iter(join.on.iter().enumerate().map(|(at, (_, key))| key.clone().alias(key_name(at))));
    let on = Vec::from_iter(join.on.iter().enumerate().map(|(at, (key, _))| (key.clone(), column(key_name(at)))));

    let right = if keys.is_empty() && calls.is_empty() {
        LogicalPlanBuilder::from(Arc::clone(&join.right)).limit(0, Some(1))?.build()?
    } else {
        LogicalPlan::Aggregate(Aggregate::try_new(Arc::clone(&join.right), keys, calls)?)
    };
    Ok(Some(Join { right: Arc::new(right), on, filter: conjunction(outer_tests), ..join.clone() }))
}

fn column(name: impl Into<String>) -> Expr {
    Expr::Column(Column::new_unqualified(name))
}

/// If `test` is an inequality between an inner and an outer value, returns a test that holds exactly if some inner row
/// passes it. The aggregates that this reads are added to `calls`.
fn test_of_extremes(test: &Expr, join: &Join, calls: &mut Vec<Expr>) -> Result<Option<Expr>> {
    let Expr::BinaryExpr(BinaryExpr { left, op, right }) = test else { return Ok(None) };
    let is_inner_first = reads_any_column(left, join.right.schema());
    let (inner, operator, outer) = if is_inner_first { (left, Some(*op), right) } else { (right, op.swap(), left) };
    let Some(operator) = operator else { return Ok(None) };
    if reads_any_column(inner, join.left.schema()) || reads_any_column(outer, join.right.schema()) {
        return Ok(None);
    }
    // DataFusion's `min` and `max` order NaN otherwise than its comparisons do.
    if inner.get_type(join.right.schema())?.is_floating() {
        return Ok(None);
    }

    let mut test_of = |call: Expr, name: &str| {
        calls.push(call.alias(name));
        binary_expr(column(name), operator, Expr::clone(outer))
    };
    let least = min(Expr::clone(inner));
    let greatest = max(Expr::clone(inner));
    Ok(match operator {
        Operator::Lt | Operator::LtEq => Some(test_of(least, "min#inner")),
        Operator::Gt | Operator::GtEq => Some(test_of(greatest, "max#inner")),
        Operator::NotEq => Some(test_of(least, "min#inner").or(test_of(greatest, "max#inner"))),
        _ => None,
    })
}

/// If `plan` is an outer join of which `predicate` accepts no matched row, returns a plan of its other rows.
fn with_anti_join(plan: &LogicalPlan, predicate: &Expr) -> Result<Option<LogicalPlan>> {
    let join = match plan {
        LogicalPlan::Projection(projection) if projection.expr.iter().all(|expr| matches!(expr, Expr::Column(_))) => {
            let Some(input) = with_anti_join(&projection.input, predicate)? else { return Ok(None) };
            return Ok(Some(LogicalPlan::Projection(Projection::try_new(projection.expr.clone(), Arc::new(input))?)));
        }
        LogicalPlan::Join(join) if join.null_equality == NullEquality::NullEqualsNothing => join,
        _ => return Ok(None),
    };

    let (outer, inner, on) = match join.join_type {
        JoinType::Left => (&join.left, &join.right, join.on.clone()),
        JoinType::Right => (&join.right, &join.left, join.on.iter().map(|(a, b)| (b.clone(), a.clone())).collect()),
        _ => return Ok(None),
    };

    let is_tested_for_null = |operand: &Expr| {
        let operand = key_operand(operand);
        matches!(operand, Expr::Column(column) if inner.schema().has_column(column))
            && split_conjunction(predicate).contains(&&operand.clone().is_null())
    };
    if !compared_operands(join).into_iter().any(is_tested_for_null) {
        return Ok(None);
    }

    let anti_join = Join::try_new(
        Arc::clone(outer),
        Arc::clone(inner),
        on,
        join.filter.clone(),
        JoinType::LeftAnti,
        JoinConstraint::On,
        NullEquality::NullEqualsNothing,
        false,
    )?;

    // The outer join's other rows have NULLs in the columns of the inner input.
    let mut exprs = Vec::new();
    for (column, field) in join.schema.columns().into_iter().zip(join.schema.fields()) {
        if inner.schema().has_column(&column) {
            let null = Expr::Literal(ScalarValue::try_from(field.data_type())?, None);
            exprs.push(null.alias_qualified(column.relation, column.name));
        } else {
            exprs.push(Expr::Column(column));
        }
    }
    Ok(Some(LogicalPlan::Projection(Projection::try_new(exprs, Arc::new(LogicalPlan::Join(anti_join)))?)))
}

/// Returns the operands of the join's keys and comparisons. None of them is NULL in a matched pair.
fn compared_operands(join: &Join) -> Vec<&Expr> {
    let mut operands = Vec::from_iter(join.on.iter().flat_map(|(left, right)| [left, right]));
    for test in join.filter.iter().flat_map(split_conjunction) {
        if let Expr::BinaryExpr(BinaryExpr { left, op, right }) = test
            && is_comparison(*op)
        {
            operands.extend([&**left, &**right]);
        }
    }
    operands
}
