//! Helpers that the planner uses to build, split, search and rewrite expressions.

use std::collections::BTreeSet;

use pg::{
    Value,
    eval::{self, ColumnId, SortOrder, SubplanId},
    oid,
    operators::compared_type,
    tree::{self, BoolOp, BoolTest, Expr, ExprKind, FuncForm, Query},
};

pub(crate) use crate::columns::Columns;
use crate::predicate;

/// The maximum size, in nodes, of an expression that is inlined at each of its uses. Without a limit, nested subqueries
/// that each read a column twice would double the expression at every level.
const MAX_COPIED_NODES: usize = 500;

/// Computed columns: each is a register (value slot) and the expression assigned to it. An expression may read earlier
/// registers.
pub(crate) type Assignments = Vec<(ColumnId, Expr)>;

pub(crate) fn boolean(value: bool) -> Expr {
    Expr::new(ExprKind::Const(Value::Bool(value)), oid::BOOL)
}

pub(crate) fn is_not_null(operand: Expr) -> Expr {
    Expr::new(ExprKind::NullTest(Box::new(operand), false), oid::BOOL)
}

pub(crate) fn is_null(operand: Expr) -> Expr {
    Expr::new(ExprKind::NullTest(Box::new(operand), true), oid::BOOL)
}

/// Returns the attribute numbers of the columns that `query` reads from its relation number `relation`.
pub(crate) fn attributes_read(query: &Query, relation: usize) -> BTreeSet<i16> {
    let mut attnums = BTreeSet::new();
    for (expr, depth) in query.all_exprs(0) {
        expr.find(depth, &mut |part, depth| {
            if let ExprKind::Var(var) = part.kind
                && (var.relation, var.levels_up) == (relation, depth)
            {
                attnums.insert(var.attnum);
            }
            None::<()>
        });
    }
    attnums
}

/// Moves an expression out, leaving the constant TRUE as a placeholder for the caller to overwrite.
pub(crate) fn take(expr: &mut Expr) -> Expr {
    std::mem::replace(expr, boolean(true))
}

pub(crate) fn conjunction(parts: Vec<Expr>) -> Expr {
    if parts.is_empty() { boolean(true) } else { predicate::combine(BoolOp::And, parts) }
}

/// The operands of nested ANDs.
pub(crate) fn conjuncts(condition: &Expr) -> Vec<&Expr> {
    predicate::operands(BoolOp::And, condition)
}

/// Splits a condition into the operands of its nested ANDs, and drops any constant TRUE.
pub(crate) fn into_conjuncts(condition: Expr) -> Vec<Expr> {
    match condition.kind {
        ExprKind::Bool(BoolOp::And, parts) => parts.into_iter().flat_map(into_conjuncts).collect(),
        ExprKind::Const(Value::Bool(true)) => Vec::new(),
        _ => vec![condition],
    }
}

/// Visits an expression top-down, stopping at the first error. If `visit` returns true, that node's operands are
/// skipped.
pub(crate) fn try_walk<E>(expr: &mut Expr, mut visit: impl FnMut(&mut Expr) -> Result<bool, E>) -> Result<(), E> {
    let mut failure = None;
    expr.each_mut(0, &mut |part, _| {
        failure.is_some() || visit(part).map_err(|error| failure = Some(error)).unwrap_or(true)
    });
    failure.map_or(Ok(()), Err)
}

/// Replaces each register (value slot) of `assignments` in `expr` by its expression. Subplans are not rewritten, and
/// still read the registers.
pub(crate) fn substitute(expr: &mut Expr, assignments: &[(ColumnId, Expr)]) {
    if assignments.is_empty() {
        return;
    }

    expr.each_mut(0, &mut |part, _| {
        let Some(column) = eval::as_column(part) else { return false };
        if let Some(at) = assignments.iter().position(|(assigned, _)| *assigned == column) {
            *part = assignments[at].1.clone();
            substitute(part, &assignments[..at]);
        }
        true
    });
}

pub(crate) fn node_count(expr: &Expr) -> usize {
    1 + expr.children().into_iter().map(node_count).sum::<usize>()
}

/// Returns whether `expr` is small enough to be inlined at each place that reads its value.
pub(crate) fn can_inline(expr: &Expr) -> bool {
    node_count(expr) <= MAX_COPIED_NODES
}

pub(crate) fn as_subplan(expr: &Expr) -> Option<SubplanId> {
    if let ExprKind::SubColumn(number) = expr.kind { Some(SubplanId(number as u32)) } else { None }
}

pub(crate) fn has_subplan(expr: &Expr) -> bool {
    expr.find(0, &mut |part, _| as_subplan(part)).is_some()
}

pub(crate) fn returns_set(expr: &Expr) -> bool {
    expr.first_set_call().is_some()
}

/// Returns the two sides of an equality that a comparison of keys can replace, and their common key encoding.
pub(crate) fn as_equality(condition: &Expr) -> Option<(&Expr, &Expr, SortOrder)> {
    let ExprKind::Func(call) = &condition.kind else { return None };
    let ([left, right], FuncForm::Operator(_)) = (&call.args[..], call.form) else { return None };
    let order = SortOrder::for_equality(call.oid, left.ty, right.ty)?;
    let has_fixed_fields = || {
        let left_type = compared_type(left);
        left_type == compared_type(right) && !SortOrder::ascending(left_type).has_anonymous_rows
    };
    (!order.has_anonymous_rows || has_fixed_fields()).then_some((left, right, order))
}

fn is_strict(function: u32) -> bool {
    tree::function(function).is_some_and(|function| function.strict)
}

/// Returns whether `expr` is certain to be NULL when all columns for which `is_null` returns true are NULL.
pub(crate) fn propagates_null(expr: &Expr, is_null: &dyn Fn(ColumnId) -> bool) -> bool {
    let propagates = |operand: &Expr| propagates_null(operand, is_null);
    match &expr.kind {
        ExprKind::Func(call) => !call.retset && is_strict(call.oid) && call.args.iter().any(propagates),
        ExprKind::Relabel(operand, _) | ExprKind::CoerceViaIo(operand, _) | ExprKind::FieldSelect(operand, _) => {
            propagates(operand)
        }
        ExprKind::Bool(_, operands) => operands.iter().all(propagates),
        _ => eval::as_column(expr).is_some_and(is_null),
    }
}

/// Returns whether `condition` is certain to be false or NULL when all columns for which `is_null` returns true are
/// NULL.
pub(crate) fn rejects_null(condition: &Expr, is_null: &dyn Fn(ColumnId) -> bool) -> bool {
    match &condition.kind {
        ExprKind::Bool(BoolOp::And, parts) => parts.iter().any(|part| rejects_null(part, is_null)),
        ExprKind::Bool(BoolOp::Or, parts) => parts.iter().all(|part| rejects_null(part, is_null)),
        ExprKind::NullTest(operand, false)
        | ExprKind::BooleanTest(operand, BoolTest::IsTrue | BoolTest::IsFalse | BoolTest::IsNotUnknown) => {
            propagates_null(operand, is_null)
        }
        ExprKind::ScalarArrayOp { func, any: true, args, .. } => {
            is_strict(*func) && args.iter().any(|operand| propagates_null(operand, is_null))
        }
        _ => propagates_null(condition, is_null),
    }
}

/// Returns whether `call` is an aggregate that sorts its inputs: one with DISTINCT, ORDER BY or WITHIN GROUP.
pub(crate) fn sorts_rows(call: &Expr) -> bool {
    matches!(&call.kind, ExprKind::Agg(call) if !call.order.is_empty() || !call.distinct.is_empty())
}
