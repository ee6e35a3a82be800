//! Which entries of an expression index, a partial index or an inverted index the conditions of a scan leave.
//!
//! ```text
//!   WHERE lower(mail) = lower($1) AND gone IS NULL      INDEX (lower(mail)) WHERE gone IS NULL
//!         └─ key 0 ─┘   └─ value ┘    └ predicate ┘  ─► Probe { key 0: Equal ['ann@example.org'] }
//! ```
//!
//! Expressions match when their trees are equal. A predicate is implied when each of its conjuncts is a condition (PostgreSQL manual, 11.8).

use rupg_analyze::{BoolOp, BoolTest, Expr, ExprKind, FuncForm};
use rupg_pgcatalog::builtin;
use rupg_types::{Value, oid};

use crate::{
    Run, Statement, calls,
    here::Here,
    keys,
    run::value_of,
    scans::{Scan, alike, is_equality_function, is_stable},
    statement::Tables,
    terms::{self, Search},
    tree::{self, Volatility, with_parameters},
};

/// An immutable expression over the columns of a table.
#[derive(Clone, Debug)]
pub struct IndexExpression {
    expr: Expr,
    gives: u32,
}

/// What an index is over.
#[derive(Clone, Debug)]
pub struct IndexDefinition {
    /// Its keys.
    pub keys: Vec<IndexExpression>,
    /// Which rows it has. `None`: all.
    pub predicate: Option<IndexExpression>,
    /// Its entries hold the terms of the keys, and not their values.
    pub inverted: bool,
}

/// What a condition says of a key. A value comes with the oid of its type.
#[derive(Clone, Debug, PartialEq)]
pub enum Test {
    /// The key has one of these values.
    Equal(u32, Vec<Value>),
    /// The key is not less than this value.
    AtLeast(u32, Value),
    /// The key is not greater than this value.
    AtMost(u32, Value),
    /// The key has these terms.
    Terms(Search),
}

/// An index that has all rows of a scan. Each test comes with the place of its key, from 0.
pub type Probe = Vec<(usize, Test)>;

impl Statement {
    /// The expression of `SELECT expression FROM table`. `None` unless it is immutable.
    pub fn index_expression(&self) -> Option<IndexExpression> {
        self.recall_functions();
        let expr = &self.query.targets.first()?.expr;
        is_immutable(expr).then(|| IndexExpression { expr: normalised(expr, &[]), gives: expr.ty })
    }

    /// What a scan's conditions ask of an index. `None` when the index may lack rows of the scan.
    pub fn probe(&self, run: &Run, scan: &Scan, index: &IndexDefinition) -> Option<Probe> {
        let tables = Tables::default();
        let here = calls::running(&run.facts, &self.names, &*run.host, &tables);
        let conditions: Vec<Expr> =
            scan.conditions.iter().map(|condition| normalised(condition, &run.parameters)).collect();
        if !index.predicate.as_ref().is_none_or(|predicate| is_implied(&predicate.expr, &conditions)) {
            return None;
        }
        let pairs =
            index.keys.iter().enumerate().flat_map(|key| conditions.iter().map(move |condition| (key, condition)));
        Some(
            pairs
                .filter_map(|((at, key), condition)| Some((at, test(&here, key, index.inverted, condition)?)))
                .collect(),
        )
    }
}

fn is_immutable(expr: &Expr) -> bool {
    // The text forms of these types depend on no setting.
    const FIXED: [u32; 10] = [
        oid::TEXT,
        oid::VARCHAR,
        oid::BOOL,
        oid::INT2,
        oid::INT4,
        oid::INT8,
        oid::NUMERIC,
        oid::UUID,
        oid::JSON,
        oid::JSONB,
    ];
    let own = match &expr.kind {
        ExprKind::Func(call) => tree::function(call.oid).is_some_and(|known| known.volatility == Volatility::Immutable),
        ExprKind::CoerceViaIo(inner, ..) => FIXED.contains(&inner.ty) && FIXED.contains(&expr.ty),
        ExprKind::Var(var) => var.attnum > 0,
        ExprKind::SqlValue(_) | ExprKind::SubLink(_) => false,
        _ => true,
    };
    own && expr.children().into_iter().all(is_immutable)
}

/// What a condition says of the one column that it reads, with the column's position from 0.
pub(crate) fn column_test(here: &Here<'_>, condition: &Expr, parameters: &[Value]) -> Option<(usize, Test)> {
    let (own, condition) = (tree::base_type(condition.first_var()?.ty), normalised(condition, parameters));
    let column = condition.children().into_iter().find(|operand| matches!(operand.kind, ExprKind::Var(_)))?;
    let ExprKind::Var(var) = column.kind else { return None };
    // `varchar` that is compared as `character` has other equal values.
    let key = (own == column.ty || alike(own, column.ty))
        .then(|| IndexExpression { expr: column.clone(), gives: column.ty })?;
    let test = test(here, &key, false, &condition)?;
    Some((usize::try_from(var.attnum - 1).ok()?, test))
}

/// The expression with the values of its parameters, and without what only says how it was written.
fn normalised(expr: &Expr, parameters: &[Value]) -> Expr {
    let mut expr = with_parameters(expr, parameters);
    expr.each_mut(0, &mut |expr, _| {
        while let ExprKind::Relabel(inner, _) = &expr.kind {
            *expr = Expr { ty: expr.ty, ..Expr::clone(inner) };
        }
        match &mut expr.kind {
            ExprKind::Var(var) => {
                var.relation = 0;
                (expr.ty, expr.typmod) = (if expr.ty == oid::VARCHAR { oid::TEXT } else { expr.ty }, -1);
            }
            ExprKind::Func(call) if !matches!(call.form, FuncForm::Operator(_)) => call.form = FuncForm::Call,
            _ => {}
        }
        false
    });
    expr
}

/// The name and the operands of a built-in operator that is never true of NULL.
fn operation(expr: &Expr) -> Option<(&'static str, &Expr, &Expr)> {
    let ExprKind::Func(call) = &expr.kind else { return None };
    let (FuncForm::Operator(operator), [left, right]) = (&call.form, &call.args[..]) else { return None };
    let is_strict = builtin::proc_by_oid(call.oid)?.strict && crate::oids::object_of(*operator).is_none();
    builtin::operator_by_oid(*operator).filter(|_| is_strict).map(|row| (row.name, left, right))
}

/// `x`, `NOT x`, `x = true`, `x IS FALSE` and their kin, as `x` with the value that it must have.
fn truth(expr: &Expr) -> (&Expr, bool) {
    match (&expr.kind, operation(expr)) {
        (ExprKind::Bool(BoolOp::Not, parts), _) if parts.len() == 1 => (&parts[0], false),
        (ExprKind::BooleanTest(inner, BoolTest::IsTrue), _) => (inner, true),
        (ExprKind::BooleanTest(inner, BoolTest::IsFalse), _) => (inner, false),
        (_, Some(("=", inner, Expr { kind: ExprKind::Const(Value::Bool(value)), .. }))) => (inner, *value),
        _ => (expr, true),
    }
}

fn is_implied(predicate: &Expr, conditions: &[Expr]) -> bool {
    let (wanted, value) = truth(predicate);
    conditions.iter().map(truth).any(|(known, truth)| truth == value && known.same(wanted))
        || match &predicate.kind {
            ExprKind::Bool(BoolOp::And, parts) => parts.iter().all(|part| is_implied(part, conditions)),
            ExprKind::Bool(BoolOp::Or, parts) => parts.iter().any(|part| is_implied(part, conditions)),
            // IS NOT NULL of a row also asks about its fields.
            ExprKind::NullTest(inner, false) if alike(inner.ty, inner.ty) => {
                conditions.iter().filter_map(operation).any(|(_, left, right)| left.same(inner) || right.same(inner))
            }
            _ => false,
        }
}

fn test(here: &Here<'_>, key: &IndexExpression, inverted: bool, condition: &Expr) -> Option<Test> {
    let value = |operand: &Expr| {
        operand.as_const().cloned().or_else(|| is_stable(operand).then(|| value_of(operand, &[], here))?)
    };
    let equals =
        |other: u32| !inverted && (alike(key.gives, other) || (key.gives == other && keys::is_bytewise(other)));
    if let ExprKind::ScalarArrayOp { func, any: true, args } = &condition.kind {
        let [subject, list] = &args[..] else { return None };
        let element = rupg_analyze::types::element(list.ty);
        let fits = is_equality_function(*func) && subject.same(&key.expr) && equals(element);
        let Value::Array(array) = fits.then(|| value(list))?? else { return None };
        return Some(Test::Equal(element, array.values.into_iter().flatten().collect()));
    }
    let (name, operand) = match operation(condition)? {
        (name, left, right) if left.same(&key.expr) => (name, right),
        (_, _, right) if !right.same(&key.expr) => return None,
        (name @ ("=" | "&&" | "@@"), left, _) => (name, left),
        ("<@", left, _) => ("@>", left),
        ("<" | "<=", left, _) => (">=", left),
        (">" | ">=", left, _) => ("<=", left),
        _ => return None,
    };
    match name {
        _ if inverted => {
            terms::has(key.gives).then(|| terms::search(key.gives, name, &value(operand)?))?.map(Test::Terms)
        }
        "=" if equals(operand.ty) => Some(Test::Equal(operand.ty, vec![value(operand)?])),
        ">" | ">=" if alike(key.gives, operand.ty) => Some(Test::AtLeast(operand.ty, value(operand)?)),
        "<" | "<=" if alike(key.gives, operand.ty) => Some(Test::AtMost(operand.ty, value(operand)?)),
        _ => None,
    }
}
