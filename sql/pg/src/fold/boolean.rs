//! The simplification of AND, OR and NOT. Pure logic, without I/O.

use rupg_pgcatalog::builtin::{self, OperatorRow};
use rupg_types::{Value, oid::BOOL};

use super::{is_null, take};
use crate::{
    functions::overrides,
    tree::{BoolOp, BoolTest, Expr, ExprKind, Func, FuncForm},
};

/// `pg_proc.oid` of `booleq` and `boolne`.
const EQUAL: u32 = 60;
const NOT_EQUAL: u32 = 84;

/// Returns the operands of `expr` if it is an `op` (AND or OR) node. Otherwise returns `expr` as a one-element list.
fn operands_of(op: BoolOp, expr: Expr) -> Vec<Expr> {
    match expr.kind {
        ExprKind::Bool(own_kind, operands) if own_kind == op => operands,
        _ => vec![expr],
    }
}

/// Joins `operands` with AND or OR. Flattens nested operations of the same kind, and simplifies constant operands.
pub(super) fn make_and_or(op: BoolOp, operands: Vec<Expr>) -> Expr {
    let decisive = op == BoolOp::Or;
    let mut remaining = Vec::new();
    let mut null = None;
    for operand in operands.into_iter().flat_map(|operand| operands_of(op, operand)) {
        match operand.as_const().map(Value::as_bool) {
            Some(Some(value)) if value == decisive => return operand,
            Some(Some(_)) => {}
            Some(None) => null = Some(operand),
            None => remaining.push(operand),
        }
    }

    remaining.extend(null);
    if remaining.len() > 1 {
        Expr::new(ExprKind::Bool(op, remaining), BOOL)
    } else {
        remaining.pop().unwrap_or_else(|| Expr::boolean(!decisive))
    }
}

/// Returns the negator of `operator`, such as `<>` for `=`. Returns `None` if FlareDB replaces the function behind
/// either operator with its own version. `function` is the oid that the expression calls for `operator`.
fn negator(operator: &OperatorRow, function: u32) -> Option<&'static OperatorRow> {
    builtin::operator_by_oid(operator.negator)
        .filter(|row| operator.code == function && row.code != 0 && !overrides::is_replaced(row.code))
}

/// Returns the negation of a constant-folded expression, with NOT pushed down as far as possible (PostgreSQL's
/// `negate_clause`).
pub(super) fn negate(mut expr: Expr) -> Expr {
    match &mut expr.kind {
        ExprKind::Const(value) => *value = value.as_bool().map_or(Value::Null, |value| Value::Bool(!value)),
        ExprKind::Bool(BoolOp::Not, operands) if operands.len() == 1 => return operands.remove(0),
        ExprKind::Bool(op, operands) => {
            let dual = if *op == BoolOp::And { BoolOp::Or } else { BoolOp::And };
            return make_and_or(dual, operands.drain(..).map(negate).collect());
        }
        ExprKind::Func(Func { oid, form: FuncForm::Operator(operator), .. })
            if let Some(row) = builtin::operator_by_oid(*operator).and_then(|row| negator(row, *oid)) =>
        {
            *oid = row.code;
            *operator = row.oid;
        }
        ExprKind::ScalarArrayOp { operator, func, any, .. }
            if let Some(row) = builtin::operator_by_oid(*operator).and_then(|row| negator(row, *func)) =>
        {
            *operator = row.oid;
            *func = row.code;
            *any = !*any;
        }
        ExprKind::NullTest(operand, wants_null) if !crate::tree::is_row_type(operand.ty) => *wants_null = !*wants_null,
        ExprKind::Distinct { not, .. } => *not = !*not,
        ExprKind::BooleanTest(_, test) => {
            use BoolTest::{IsFalse, IsNotFalse, IsNotTrue, IsNotUnknown, IsTrue, IsUnknown};
            for (plain, negated) in [(IsTrue, IsNotTrue), (IsFalse, IsNotFalse), (IsUnknown, IsNotUnknown)] {
                if *test == plain || *test == negated {
                    *test = if *test == plain { negated } else { plain };
                }
            }
        }
        _ => return Expr::new(ExprKind::Bool(BoolOp::Not, vec![expr]), BOOL),
    }
    expr
}

/// Simplifies `x = true` to `x`, and `x = false` to `NOT x`.
pub(super) fn simplify_boolean_equality(call: &mut Func) -> Option<Expr> {
    let (EQUAL | NOT_EQUAL, [left, right]) = (call.oid, &mut call.args[..]) else { return None };
    let (constant, other) = if left.as_const().is_some() { (left, right) } else { (right, left) };
    Some(if constant.as_const()?.as_bool()? == (call.oid == EQUAL) { take(other) } else { negate(take(other)) })
}

/// Turns `ROW(a, b) IS NULL` into `a IS NULL AND b IS NULL`, and likewise for IS NOT NULL. Returns `None` if a field is
/// itself a row, because `a IS NULL` would then wrongly test the fields of `a`.
pub(super) fn expand_row_null_test(row: &mut Expr, wants_null: bool) -> Option<Expr> {
    let ExprKind::Row(fields, _) = &mut row.kind else { return None };
    if fields.iter().any(|field| crate::tree::is_row_type(field.ty)) {
        return None;
    }

    let test = |field: Expr| match field.as_const() {
        Some(value) => Expr::boolean(value.is_null() == wants_null),
        None => Expr::new(ExprKind::NullTest(Box::new(field), wants_null), BOOL),
    };
    Some(make_and_or(BoolOp::And, fields.drain(..).map(test).collect()))
}

/// Canonicalizes a folded condition: NULL becomes false, and `(a AND b) OR (a AND c)` becomes `a AND (b OR c)`.
pub(super) fn canonicalize_qual(expr: Expr) -> Expr {
    let expr = match expr.kind {
        ExprKind::Bool(op @ (BoolOp::And | BoolOp::Or), operands) => {
            make_and_or(op, operands.into_iter().map(canonicalize_qual).collect())
        }
        _ if is_null(&expr) => return Expr::boolean(false),
        _ => return expr,
    };
    let ExprKind::Bool(BoolOp::Or, arms) = expr.kind else { return expr };

    let mut arms = Vec::from_iter(arms.into_iter().map(|arm| operands_of(BoolOp::And, arm)));
    let mut shared = arms.iter().min_by_key(|arm| arm.len()).cloned().unwrap_or_default();
    shared.retain(|part| arms.iter().all(|arm| arm.iter().any(|other| other.same(part))));
    for arm in &mut arms {
        arm.retain(|part| !shared.iter().any(|other| other.same(part)));
    }

    shared.push(make_and_or(BoolOp::Or, arms.into_iter().map(|arm| make_and_or(BoolOp::And, arm)).collect()));
    make_and_or(BoolOp::And, shared)
}
