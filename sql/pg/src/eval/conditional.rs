//! Logical operators, comparison predicates and conditional expressions (manual, 9.1, 9.2, 9.18 and 9.24.5).

use rupg_common::Result;
use rupg_types::{Value, oid};

use super::{
    compiler::Compiler,
    copy_of, fast_path,
    function::Function,
    node::{CompiledExpr, EvalScope, malformed_expr_error, with_evaluated_pair},
};
use crate::tree::{BoolOp, BoolTest, Case, Expr, ExprKind, RowCompare};

/// Combines `results` with SQL's three-valued OR if `decisive` is true, or with AND if it is false. `None` is NULL.
/// Stops at the first result that equals `decisive`.
#[inline]
pub(super) fn three_valued_and_or(
    decisive: bool,
    results: impl Iterator<Item = Result<Option<bool>>>,
) -> Result<Option<bool>> {
    let mut outcome = Some(!decisive);
    for result in results {
        match result? {
            None => outcome = None,
            Some(truth) if truth == decisive => return Ok(Some(truth)),
            Some(_) => {}
        }
    }
    Ok(outcome)
}

impl Compiler<'_> {
    pub fn logical(self, operator: BoolOp, operands: &[Expr]) -> Result<CompiledExpr> {
        let operands = self.compile_all(operands)?;
        let is_or = operator == BoolOp::Or;
        let negates = operator == BoolOp::Not;
        Ok(CompiledExpr::predicate(move |scope| {
            Ok(three_valued_and_or(is_or, operands.iter().map(|operand| operand.truth(scope)))?
                .map(|truth| truth != negates))
        }))
    }

    /// Compiles IS NULL or IS NOT NULL. A row passes the test if each of its fields does.
    pub fn null_test(self, operand: &Expr, wants_null: bool) -> Result<CompiledExpr> {
        let operand = self.compile(operand)?;
        Ok(CompiledExpr::predicate(move |scope| {
            operand.inspect(scope, |value, _| {
                let fields = if let Value::Record(row) = value { &row.values[..] } else { std::slice::from_ref(value) };
                Ok(Some(fields.iter().all(|field| field.is_null() == wants_null)))
            })
        }))
    }

    pub fn boolean_test(self, operand: &Expr, test: BoolTest) -> Result<CompiledExpr> {
        let operand = self.compile(operand)?;
        let named = match test {
            BoolTest::IsTrue | BoolTest::IsNotTrue => Some(true),
            BoolTest::IsFalse | BoolTest::IsNotFalse => Some(false),
            BoolTest::IsUnknown | BoolTest::IsNotUnknown => None,
        };
        let negates = matches!(test, BoolTest::IsNotTrue | BoolTest::IsNotFalse | BoolTest::IsNotUnknown);
        Ok(CompiledExpr::predicate(move |scope| Ok(Some((operand.truth(scope)? == named) != negates))))
    }

    pub fn case(self, case: &Case) -> Result<CompiledExpr> {
        let operand = case.arg.as_deref().map(|operand| self.compile(operand)).transpose()?;
        let conditions = self.compile_all(case.whens.iter().map(|(condition, _)| condition))?;
        let results = self.compile_all(case.whens.iter().map(|(_, result)| result).chain([&*case.default]))?;

        Ok(CompiledExpr::computation(move |scope| {
            let branch = match &operand {
                Some(operand) => {
                    let operand = operand.value(scope)?;
                    scope.with_placeholder(operand, |scope| first_true(&conditions, scope))?
                }
                None => first_true(&conditions, scope)?,
            };
            results[branch.unwrap_or(conditions.len())].value(scope)
        }))
    }

    pub fn coalesce(self, operands: &[Expr]) -> Result<CompiledExpr> {
        let operands = self.compile_all(operands)?;
        Ok(CompiledExpr::computation(move |scope| {
            let mut values = operands.iter().map(|operand| operand.value(scope));
            values.find(|value| !matches!(value, Ok(Value::Null))).unwrap_or(Ok(Value::Null))
        }))
    }

    /// Compiles GREATEST or LEAST. Among equal operands, the first is returned.
    pub fn extreme(self, is_greatest: bool, less: u32, operands: &[Expr], type_oid: u32) -> Result<CompiledExpr> {
        let less = Function::new(less, vec![type_oid; 2], oid::BOOL, self.runtime)?;
        let operands = self.compile_all(operands)?;
        Ok(CompiledExpr::computation(move |scope| {
            operands.iter().try_fold(Value::Null, |best, operand| {
                let next = operand.value(scope)?;
                let (low, high) = if is_greatest { (&best, &next) } else { (&next, &best) };
                Ok(if best.is_null() || less.test(low, high, scope.runtime())? == Some(true) { next } else { best })
            })
        }))
    }

    pub fn null_if(self, equal: u32, operands: &[Expr]) -> Result<CompiledExpr> {
        let (equal, pair) = self.operator(equal, operands, oid::BOOL)?;
        Ok(CompiledExpr::computation(move |scope| {
            with_evaluated_pair(&pair, scope, |left, right, scope| {
                let is_equal =
                    !left.is_null() && !right.is_null() && equal.test(left, right, scope.runtime())? == Some(true);
                if is_equal { Ok(Value::Null) } else { copy_of(left) }
            })
        }))
    }

    /// Compiles IS DISTINCT FROM, or IS NOT DISTINCT FROM if `wants_equal`.
    pub fn distinct(self, equal: u32, wants_equal: bool, operands: &[Expr]) -> Result<CompiledExpr> {
        let (equal, pair) = self.operator(equal, operands, oid::BOOL)?;
        Ok(CompiledExpr::predicate(move |scope| {
            let is_equal = with_evaluated_pair(&pair, scope, |left, right, scope| {
                if left.is_null() || right.is_null() {
                    Ok(Some(left.is_null() == right.is_null()))
                } else {
                    equal.test(left, right, scope.runtime())
                }
            });
            Ok(is_equal?.map(|is_equal| is_equal == wants_equal))
        }))
    }

    /// Compiles a row comparison. The first pair of fields that is unequal or has a NULL decides the result.
    pub fn row_comparison(self, comparison: &RowCompare) -> Result<CompiledExpr> {
        let mut fields = Vec::new();
        let kind = comparison.kind;
        for (operator, compare) in comparison.ops.iter().zip(&comparison.compares) {
            let ExprKind::Func(call) = &operator.kind else {
                return Err(malformed_expr_error("a row comparison without operators"));
            };
            let (compare, pair) = self.operator(*compare, &call.args, oid::INT4)?;
            let is_simple = call.args.iter().all(|operand| fast_path::is_comparable(operand.ty));
            fields.push((compare, pair, is_simple));
        }

        Ok(CompiledExpr::predicate(move |scope| {
            for (compare, pair, is_simple) in &fields {
                let order =
                    with_evaluated_pair(pair, scope, |left, right, scope| match fast_path::compare(left, right) {
                        Some(order) if *is_simple => fast_path::count_comparison(left).map(|()| Some(order as i64)),
                        _ => Ok(compare.call_binary(left, right, scope.runtime())?.as_i64()),
                    })?;
                if order != Some(0) {
                    return Ok(order.map(|order| kind.test(order as i32)));
                }
            }
            Ok(Some(kind.test(0)))
        }))
    }
}

/// The position of the first condition that is true.
fn first_true(conditions: &[CompiledExpr], scope: &mut EvalScope<'_>) -> Result<Option<usize>> {
    for (at, condition) in conditions.iter().enumerate() {
        if condition.truth(scope)? == Some(true) {
            return Ok(Some(at));
        }
    }
    Ok(None)
}
