//! Rewrites of expressions that the binder and the optimizer share. None relies on a column's declared nullability.

use std::sync::Arc;

use arrow::{
    array::{RecordBatch, RecordBatchOptions},
    datatypes::Schema,
};
use datafusion::{
    common::{
        DFSchema, Result, ScalarValue,
        tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion},
    },
    logical_expr::{
        BinaryExpr, Expr, ExprSchemable, Operator, binary_expr,
        expr::InList,
        lit,
        utils::{can_hash, find_valid_equijoin_key_pair},
    },
};

use crate::state;

/// Returns whether all columns of `expr` are in `schema`.
pub fn reads_only(expr: &Expr, schema: &DFSchema) -> bool {
    expr.column_refs().into_iter().all(|column| schema.has_column(column))
}

/// Returns whether some column of `expr` is in `schema`.
pub fn reads_any_column(expr: &Expr, schema: &DFSchema) -> bool {
    expr.column_refs().into_iter().any(|column| schema.has_column(column))
}

/// If a hash join of two inputs can test `condition`, returns its operands: first the one that reads `left`.
pub fn as_join_key(condition: &Expr, left: &DFSchema, right: &DFSchema) -> Option<(Expr, Expr)> {
    let Expr::BinaryExpr(BinaryExpr { left: one, op: Operator::Eq, right: other }) = condition else { return None };
    let (left_key, right_key) = find_valid_equijoin_key_pair(one, other, left, right).ok()??;
    can_hash(&left_key.get_type(left).ok()?).then_some((left_key, right_key))
}

/// Replaces each column of `expr` by its definition. `definitions` compute the leading columns of `schema`.
pub fn inline(expr: Expr, schema: &DFSchema, definitions: &[Expr]) -> Result<Expr> {
    let replace = |expr: Expr| match definition_of(&expr, schema, definitions) {
        Some((_, definition)) => Ok(Transformed::yes(definition.clone())),
        None => Ok(Transformed::no(expr)),
    };
    expr.transform_up(replace).data()
}

/// Returns whether [`inline`] would copy a computation into several places of `exprs`.
pub fn repeats_computation(exprs: &[Expr], schema: &DFSchema, definitions: &[Expr]) -> Result<bool> {
    let mut is_used = vec![false; definitions.len()];
    let mut is_repeated = |expr: &Expr| match definition_of(expr, schema, definitions) {
        None | Some((_, Expr::Column(_) | Expr::Literal(..))) => Ok(false),
        Some((at, _)) => Ok(std::mem::replace(&mut is_used[at], true)),
    };

    for expr in exprs {
        if expr.exists(&mut is_repeated)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn definition_of<'d>(expr: &Expr, schema: &DFSchema, definitions: &'d [Expr]) -> Option<(usize, &'d Expr)> {
    let at = schema.maybe_index_of_column(expr.try_as_col()?)?;
    Some((at, without_alias(definitions.get(at)?)))
}

/// Returns the expression that `expr` names, or `expr` if it is no alias.
pub fn without_alias(expr: &Expr) -> &Expr {
    match expr {
        Expr::Alias(alias) => without_alias(&alias.expr),
        other => other,
    }
}

/// Computes the parts of `expr` that read no row. A part that fails stays, because a row may never need it.
pub fn fold_constants(expr: Expr) -> Result<Expr> {
    let fold = |expr: Expr| match constant_value(&expr) {
        Some(value) => Ok(Transformed::yes(lit(value))),
        None => Ok(without_constant_operand(expr)),
    };
    expr.transform_up(fold).data()
}

/// Returns the value of an operator or a function whose operands are all constants.
fn constant_value(expr: &Expr) -> Option<ScalarValue> {
    use Expr::{AggregateFunction, Alias, Column, Literal, ScalarSubquery, WindowFunction};
    if matches!(expr, Literal(..) | Column(_) | Alias(_) | AggregateFunction(_) | WindowFunction(_) | ScalarSubquery(_))
    {
        return None;
    }

    let stop_at_variable = |operand: &Expr| {
        Ok(if let Literal(..) = operand { TreeNodeRecursion::Continue } else { TreeNodeRecursion::Stop })
    };
    if expr.apply_children(stop_at_variable).ok()? == TreeNodeRecursion::Stop {
        return None;
    }

    let one_row = RecordBatchOptions::new().with_row_count(Some(1));
    let batch = RecordBatch::try_new_with_options(Arc::new(Schema::empty()), Vec::new(), &one_row).ok()?;
    let values = state::physical_expr(expr, &DFSchema::empty()).ok()?.evaluate(&batch).ok()?;
    ScalarValue::try_from_array(&values.into_array(1).ok()?, 0).ok()
}

/// Simplifies an AND or an OR of which one operand is true or false.
fn without_constant_operand(expr: Expr) -> Transformed<Expr> {
    let Expr::BinaryExpr(BinaryExpr { left, op: op @ (Operator::And | Operator::Or), right }) = expr else {
        return Transformed::no(expr);
    };

    let absorbing_element = lit(op == Operator::Or);
    let identity_element = lit(op == Operator::And);
    if *left == absorbing_element || *right == identity_element {
        Transformed::yes(*left)
    } else if *right == absorbing_element || *left == identity_element {
        Transformed::yes(*right)
    } else {
        Transformed::no(Expr::BinaryExpr(BinaryExpr { left, op, right }))
    }
}

/// Moves the casts in comparisons from the columns of a table to the constants, so that a scan can test encoded values
/// and skip blocks. The binder casts a table's column only to a wider type.
pub fn unwrap_casts(condition: Expr, table: &DFSchema) -> Result<Expr> {
    let unwrap = |expr: Expr| match without_cast(&expr, table) {
        Some(comparison) => Ok(Transformed::yes(comparison)),
        None => Ok(Transformed::no(expr)),
    };
    condition.transform_up(unwrap).data()
}

fn without_cast(comparison: &Expr, table: &DFSchema) -> Option<Expr> {
    match comparison {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if is_comparison(*op) => {
            if let Some((column, value)) = narrow_operands(left, right, table) {
                return Some(binary_expr(column, *op, value));
            }
            let (column, value) = narrow_operands(right, left, table)?;
            Some(binary_expr(value, *op, column))
        }
        Expr::InList(InList { expr, list, negated }) => {
            let pairs = list.iter().map(|item| narrow_operands(expr, item, table)).collect::<Option<Vec<_>>>()?;
            let column = pairs.first()?.0.clone();
            Some(column.in_list(pairs.into_iter().map(|(_, value)| value).collect(), *negated))
        }
        _ => None,
    }
}

/// Returns the column below `cast`, and `constant` in that column's type. `None` unless both are exact numbers, and the
/// constant keeps its value.
fn narrow_operands(cast: &Expr, constant: &Expr, table: &DFSchema) -> Option<(Expr, Expr)> {
    let Expr::Cast(cast) = cast else { return None };
    let Expr::Literal(value, _) = constant else { return None };

    let narrow_type = table.field_with_unqualified_name(&cast.expr.try_as_col()?.name).ok()?.data_type();
    let wide_type = value.data_type();
    if ![narrow_type, &wide_type].iter().all(|number| number.is_signed_integer() || number.is_decimal()) {
        return None;
    }

    let narrow_value = value.cast_to(narrow_type).ok()?;
    if narrow_value.cast_to(&wide_type).ok()? != *value {
        return None;
    }
    Some((Expr::clone(&cast.expr), lit(narrow_value)))
}

/// Returns whether `operator` is one of `= <> < <= > >=`.
pub fn is_comparison(operator: Operator) -> bool {
    use Operator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
    matches!(operator, Eq | NotEq | Lt | LtEq | Gt | GtEq)
}
