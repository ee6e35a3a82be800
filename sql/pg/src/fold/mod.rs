//! Constant folding and the inlining of SQL-language functions, as in PostgreSQL 18's planner
//! (`eval_const_expressions`).
//!
//! Folding determines which errors a statement raises: `1 / 0` fails even without rows, and `a * b < NULL` never
//! overflows. Only IMMUTABLE functions are evaluated, so a folded expression may be cached in a plan. Columns and
//! subplans are treated as unknown values.

mod boolean;
mod inline;

use rupg_common::Result;
use rupg_types::{Value, oid};

use crate::{
    catalog::{self, FunctionKind},
    eval::{RowEnvironment, Scalar, copy_of},
    functions::{domains, overrides},
    interrupt::AbortScope,
    runtime::Runtime,
    tree::{self, BoolOp, Expr, ExprKind, FromItem, Query, Volatility},
};

pub use inline::inline_set_function;

/// Folds an expression, treating `parameters` as constants if given. Returns the error of a constant subexpression that
/// fails, such as 22012.
pub fn expression(mut expr: Expr, parameters: Option<&[Value]>, runtime: &Runtime<'_>) -> Result<Expr> {
    ConstantFolder::new(parameters, runtime).fold(&mut expr).map(|()| expr)
}

/// Folds a condition, where NULL counts as false. Factors out the terms common to all arms of an OR
/// (`canonicalize_qual`).
pub fn condition(expr: Expr, parameters: Option<&[Value]>, runtime: &Runtime<'_>) -> Result<Expr> {
    expression(expr, parameters, runtime).map(boolean::canonicalize_qual)
}

/// Folds the expressions of a query and of its subqueries.
pub fn query(query: &mut Query, parameters: Option<&[Value]>, runtime: &Runtime<'_>) -> Result<()> {
    ConstantFolder::new(parameters, runtime).fold_query(query)
}

struct ConstantFolder<'a> {
    parameters: Option<&'a [Value]>,
    runtime: &'a Runtime<'a>,
    /// The operand of the enclosing CASE, if it is a constant.
    case_operand: Option<Value>,
    /// The oids of the functions that are currently being inlined, innermost last.
    inline_stack: Vec<u32>,
}

/// Moves an expression out of `expr`, and leaves a NULL constant in its place.
fn take(expr: &mut Expr) -> Expr {
    Expr { kind: std::mem::replace(&mut expr.kind, ExprKind::Const(Value::Null)), ..*expr }
}

/// Replaces `expr` with `new`, preserving the type of `expr`.
fn substitute(expr: &mut Expr, new: Expr) {
    if new.as_const().is_some() || (new.ty == expr.ty && new.typmod == expr.typmod) {
        expr.kind = new.kind;
    } else if new.ty == expr.ty {
        *expr = new;
    } else {
        expr.kind = ExprKind::Relabel(Box::new(new), tree::CastForm::Implicit);
    }
}

fn is_null(expr: &Expr) -> bool {
    expr.as_const().is_some_and(Value::is_null)
}

fn function_volatility(function: u32) -> Volatility {
    tree::function(function).map_or(Volatility::Volatile, |function| function.volatility)
}

/// Returns the volatility of an expression's top node, ignoring its operands.
fn node_volatility(expr: &Expr) -> Volatility {
    match &expr.kind {
        // A lowered cast from text is as volatile as the input function of its type.
        ExprKind::Func(call) if overrides::original_oid(call.oid) == overrides::NUMBER_INPUT => {
            catalog::type_of(expr.ty)
                .map_or(Volatility::Stable, |to| function_volatility(to.functions.input).min(Volatility::Stable))
        }
        ExprKind::Func(call) => function_volatility(call.oid),
        ExprKind::NullIf { equal: function, .. }
        | ExprKind::Distinct { equal: function, .. }
        | ExprKind::ScalarArrayOp { func: function, .. } => function_volatility(*function),
        ExprKind::CoerceViaIo(operand, _) => match (catalog::type_of(operand.ty), catalog::type_of(expr.ty)) {
            (Some(from), Some(to)) => function_volatility(from.functions.output)
                .max(function_volatility(to.functions.input))
                .min(Volatility::Stable),
            _ => Volatility::Stable,
        },
        ExprKind::SqlValue(_) | ExprKind::Xml(_) => Volatility::Stable,
        _ if crate::eval::is_mutable_json(expr) => Volatility::Stable,
        _ => Volatility::Immutable,
    }
}

fn volatility(expr: &Expr) -> Volatility {
    expr.children().into_iter().map(volatility).fold(node_volatility(expr), Ord::max)
}

impl<'a> ConstantFolder<'a> {
    fn new(parameters: Option<&'a [Value]>, runtime: &'a Runtime<'a>) -> Self {
        runtime.activate();
        ConstantFolder { parameters, runtime, case_operand: None, inline_stack: Vec::new() }
    }

    fn fold_query(&mut self, query: &mut Query) -> Result<()> {
        query.exprs_mut().into_iter().try_for_each(|expr| self.fold(expr))?;

        let mut items = Vec::from_iter(&mut query.from);
        while let Some(item) = items.pop() {
            if let FromItem::Join(join) = item {
                join.on = join.on.take().map(boolean::canonicalize_qual);
                items.extend([&mut join.left, &mut join.right]);
            }
        }
        query.filter = query.filter.take().map(boolean::canonicalize_qual);

        query
            .relations
            .iter_mut()
            .filter_map(|relation| relation.subquery.as_deref_mut())
            .try_for_each(|inner| self.fold_query(inner))
    }

    fn fold(&mut self, expr: &mut Expr) -> Result<()> {
        match &mut expr.kind {
            ExprKind::Const(_) | ExprKind::Var(_) | ExprKind::SubColumn(_) => {}
            ExprKind::Param(number) => {
                if let Some(value) = self.parameters.and_then(|all| all.get(number.checked_sub(1)?)) {
                    expr.kind = ExprKind::Const(copy_of(value)?);
                }
            }
            ExprKind::CaseTest => {
                if let Some(operand) = &self.case_operand {
                    expr.kind = ExprKind::Const(copy_of(operand)?);
                }
            }
            ExprKind::Func(_) => self.fold_call(expr)?,
            ExprKind::Bool(BoolOp::And | BoolOp::Or, _) => self.fold_and_or(expr)?,
            ExprKind::Case(_) => self.fold_case(expr)?,
            ExprKind::Coalesce(_) => self.fold_coalesce(expr)?,
            // Fold only the operands: the per-field comparisons must remain operator calls.
            ExprKind::RowCompare(comparison) => {
                comparison.ops.iter_mut().try_for_each(|field| self.fold_operands(field))?
            }
            ExprKind::SubLink(link) => {
                link.test.iter_mut().try_for_each(|test| self.fold(test))?;
                self.fold_query(&mut link.query)?;
            }
            // `CaseTest` is normally the placeholder for the operand of a CASE. In an array cast, a subscript or a
            // field assignment it means an array element or the old value instead, so do not substitute a CASE operand
            // there.
            ExprKind::ArrayCoerce { arg, element, .. } => {
                self.fold(arg)?;
                self.with_case_operand(None, |folder| folder.fold(element))?;
                let is_checked = matches!(element.kind, ExprKind::CoerceToDomain(..));
                if arg.as_const().is_some() && !is_checked && volatility(element) == Volatility::Immutable {
                    self.evaluate(expr)?;
                }
            }
            ExprKind::Subscript(_) | ExprKind::FieldStore(_) | ExprKind::JsonCtor(_) | ExprKind::JsonTable(_) => {
                self.with_case_operand(None, |folder| folder.fold_operands(expr))?;
                self.simplify(expr)?;
            }
            _ => {
                self.fold_operands(expr)?;
                self.simplify(expr)?;
            }
        }
        Ok(())
    }

    fn fold_operands(&mut self, expr: &mut Expr) -> Result<()> {
        expr.children_mut().into_iter().try_for_each(|operand| self.fold(operand))
    }

    fn with_case_operand(&mut self, operand: Option<Value>, work: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let outer = std::mem::replace(&mut self.case_operand, operand);
        let result = work(self);
        self.case_operand = outer;
        result
    }

    fn evaluate(&self, expr: &mut Expr) -> Result<()> {
        self.runtime.host().interrupted()?;
        let _scope = AbortScope::forbidding();
        expr.kind = ExprKind::Const(Scalar::new(take(expr)).eval(&mut RowEnvironment::new(&[], &[], self.runtime))?);
        Ok(())
    }

    /// Simplifies a node whose operands are folded.
    fn simplify(&mut self, expr: &mut Expr) -> Result<()> {
        let simpler = match &mut expr.kind {
            ExprKind::Bool(BoolOp::Not, operands) => operands.pop().map(boolean::negate),
            ExprKind::NullIf { args, .. } if args.iter().any(is_null) => args.first_mut().map(take),
            ExprKind::CoerceViaIo(operand, _) if is_null(operand) && tree::base_type(expr.ty) == expr.ty => {
                Some(take(operand))
            }
            ExprKind::NullTest(operand, wants_null) => boolean::expand_row_null_test(operand, *wants_null),
            ExprKind::FieldSelect(row, at) => match &mut row.kind {
                ExprKind::Row(fields, _) => fields.get_mut(*at).filter(|field| field.ty == expr.ty).map(take),
                ExprKind::JoinRow(row) => row.fields.get_mut(*at).filter(|field| field.ty == expr.ty).map(take),
                _ => None,
            },
            ExprKind::CoerceToDomain(..) if domains::has_constraints(expr.ty) => return Ok(()),
            ExprKind::CoerceToDomain(..)
            | ExprKind::Relabel(..)
            | ExprKind::CoerceViaIo(..)
            | ExprKind::Subscript(_)
            | ExprKind::BooleanTest(..)
            | ExprKind::MinMax { .. }
            | ExprKind::NullIf { .. }
            | ExprKind::Distinct { .. }
            | ExprKind::ScalarArrayOp { .. }
            | ExprKind::Row(..)
            | ExprKind::Array { .. } => None,
            _ => return Ok(()),
        };

        match simpler {
            Some(simpler) => substitute(expr, simpler),
            None if self.is_computable(expr) => self.evaluate(expr)?,
            None => {}
        }
        Ok(())
    }

    /// Returns true if the node can be evaluated at plan time: it is IMMUTABLE and all its operands are constants. A
    /// node that needs a session, such as a call of a user-defined function, qualifies only if there is a session.
    fn is_computable(&self, expr: &Expr) -> bool {
        expr.children().into_iter().all(|operand| operand.as_const().is_some())
            && node_volatility(expr) == Volatility::Immutable
            && (self.runtime.host().statements().is_some() || !tree::behaviour(expr).1)
    }

    fn fold_call(&mut self, expr: &mut Expr) -> Result<()> {
        let ExprKind::Func(call) = &mut expr.kind else { return Ok(()) };
        call.args.iter_mut().try_for_each(|argument| self.fold(argument))?;

        let is_scalar = |row: &catalog::Function| !row.returns_set && row.kind == FunctionKind::Function;
        let Some(row) = overrides::function_row(call.oid).filter(|row| is_scalar(row) && expr.ty != oid::RECORD) else {
            return Ok(());
        };

        if row.is_strict && call.args.iter().any(is_null) {
            expr.kind = ExprKind::Const(Value::Null);
        } else if let Some(simpler) = boolean::simplify_boolean_equality(call) {
            substitute(expr, simpler);
        } else if self.is_computable(expr) {
            self.evaluate(expr)?;
        } else {
            self.inline(expr)?;
        }
        Ok(())
    }

    /// Folds AND and OR. Operands after one that decides the result are not folded, so they cannot raise errors.
    fn fold_and_or(&mut self, expr: &mut Expr) -> Result<()> {
        let ExprKind::Bool(op, operands) = take(expr).kind else { return Ok(()) };
        let mut folded = Vec::with_capacity(operands.len());
        for mut operand in operands {
            self.fold(&mut operand)?;
            if operand.as_const() == Some(&Value::Bool(op == BoolOp::Or)) {
                expr.kind = operand.kind;
                return Ok(());
            }
            folded.push(operand);
        }

        substitute(expr, boolean::make_and_or(op, folded));
        Ok(())
    }

    /// Folds a CASE. Unreachable arms are dropped without being folded, so they cannot raise errors.
    fn fold_case(&mut self, expr: &mut Expr) -> Result<()> {
        let ExprKind::Case(case) = &mut expr.kind else { return Ok(()) };
        case.arg.iter_mut().try_for_each(|operand| self.fold(operand))?;
        let operand =
            case.arg.take_if(|operand| operand.as_const().is_some()).and_then(|operand| operand.as_const().cloned());

        for (mut test, mut result) in std::mem::take(&mut case.whens) {
            self.with_case_operand(operand.as_ref().map(copy_of).transpose()?, |folder| folder.fold(&mut test))?;
            match test.as_const() {
                Some(Value::Bool(true)) => {
                    *case.default = result;
                    break;
                }
                Some(_) => {}
                None => {
                    self.fold(&mut result)?;
                    case.whens.push((test, result));
                }
            }
        }

        self.fold(&mut case.default)?;
        if case.whens.is_empty() {
            let result = take(&mut case.default);
            substitute(expr, result);
        }
        Ok(())
    }

    fn fold_coalesce(&mut self, expr: &mut Expr) -> Result<()> {
        let ExprKind::Coalesce(operands) = &mut expr.kind else { return Ok(()) };
        for mut operand in std::mem::take(operands) {
            self.fold(&mut operand)?;
            if !is_null(&operand) {
                let is_last = operand.as_const().is_some();
                operands.push(operand);
                if is_last {
                    break;
                }
            }
        }

        if let Some(value) = operands.first().map_or(Some(&Value::Null), Expr::as_const) {
            expr.kind = ExprKind::Const(copy_of(value)?);
        }
        Ok(())
    }
}
