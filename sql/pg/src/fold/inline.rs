//! Inlines calls of SQL-language functions, under the same conditions as PostgreSQL (`inline_function`,
//! `inline_set_returning_function`).
//!
//! A body that fails analysis is not inlined. The error is then reported only if the call is executed.

use std::sync::Arc;

use rupg_common::Result;
use rupg_types::oid;

use super::{ConstantFolder, function_volatility, substitute, volatility};
use crate::{
    catalog::{self, CastMethod, CoercionContext, Function},
    oids::{FIRST_USER, SQL},
    runtime::Runtime,
    tree::{self, BoolOp, CastForm, Expr, ExprKind, Func, FuncForm, Query, Relation, Volatility, visit_queries},
};

/// The maximum cost, in simple operators, of an argument that inlining may evaluate more than once.
const MAX_REPEATED_COST: f64 = 10.0;
/// The maximum nesting of inlined bodies. Each level may multiply the size of the expression.
const MAX_DEPTH: usize = 8;
/// The maximum depth of the expression that replaces a call. In `f(f(…))` the depths of all bodies would add up.
const MAX_INLINED_DEPTH: usize = 500;
/// The `pg_proc` oids of the functions behind `text || anynonarray`, `anynonarray || text` and `text || text`, followed
/// by the `pg_operator` oid of `text || text`.
const TEXT_ANY_CONCAT: u32 = 2003;
const ANY_TEXT_CONCAT: u32 = 2004;
const TEXT_CONCAT: (u32, u32) = (1258, 654);

/// Returns the called function if it may be inlined: LANGUAGE SQL, no SECURITY DEFINER or SET, and executable by the
/// user.
fn inlinable_function(call: &Func, runtime: &Runtime<'_>) -> Option<Arc<Function>> {
    if !crate::oids::is_user_defined(call.oid) {
        return None;
    }
    catalog::function(call.oid).filter(|function| {
        function.language == SQL
            && !function.options.is_security_definer
            && function.options.settings.is_empty()
            && runtime.authority().is_none_or(|user| user.check_execute(function.oid).is_ok())
    })
}

/// Returns the analysed body of an SQL function if it is simple enough to inline: a single query that reads no system
/// table, locks no rows, and has no time-dependent literal such as `'today'`.
fn inlinable_body(function: &Function, arguments: &[Expr], runtime: &Runtime<'_>) -> Option<Query> {
    let types = Vec::from_iter(arguments.iter().map(|argument| argument.ty));
    let functions = runtime.functions.filter(|_| runtime.call_scope().transition_tables.is_empty())?;
    functions.inlinable_body(runtime, function.oid, &types)
}

/// Casts a value of a built-in type to `text`.
fn cast_to_text(operand: Expr) -> Option<Expr> {
    let kind = match tree::builtin_cast(operand.ty, oid::TEXT, CoercionContext::Explicit)? {
        CastMethod::Binary => ExprKind::Relabel(Box::new(operand), CastForm::Explicit),
        CastMethod::InOut => ExprKind::CoerceViaIo(Box::new(operand), CastForm::Explicit),
        CastMethod::Function(oid) => ExprKind::Func(Func {
            oid,
            args: vec![operand],
            form: FuncForm::ExplicitCast,
            variadic: false,
            retset: false,
        }),
    };
    Some(Expr::new(kind, oid::TEXT))
}

fn contains(expr: &Expr, is_meant: impl Fn(&ExprKind) -> bool) -> bool {
    expr.find(0, &mut |node, _| is_meant(&node.kind).then_some(())).is_some()
}

fn has_subplan(expr: &Expr) -> bool {
    contains(expr, |kind| matches!(kind, ExprKind::SubLink(_) | ExprKind::SubColumn(_)))
}

/// Returns true if the expression reads the operand of an enclosing CASE, which a CASE in the inlined body would
/// shadow.
fn reads_case_operand(expr: &Expr) -> bool {
    match &expr.kind {
        ExprKind::CaseTest => true,
        ExprKind::Case(case) if let Some(operand) = &case.arg => reads_case_operand(operand),
        ExprKind::ArrayCoerce { arg, .. } => reads_case_operand(arg),
        _ => expr.children().into_iter().any(reads_case_operand),
    }
}

/// Returns true if the expression is NULL whenever one of its parameters is.
fn is_strict(expr: &Expr) -> bool {
    !contains(expr, |kind| match kind {
        ExprKind::Func(call) => tree::function(call.oid).is_none_or(|function| !function.strict),
        ExprKind::Subscript(subscript) => subscript.assign.is_some(),
        ExprKind::Const(_)
        | ExprKind::Param(_)
        | ExprKind::SqlValue(_)
        | ExprKind::Relabel(..)
        | ExprKind::CoerceViaIo(..)
        | ExprKind::FieldSelect(..)
        | ExprKind::Bool(BoolOp::Not, _) => false,
        _ => true,
    })
}

fn cost(expr: &Expr) -> f64 {
    let own_cost = match &expr.kind {
        ExprKind::Func(call) => tree::function(call.oid).map_or(1.0, |function| function.cost),
        ExprKind::Var(_) | ExprKind::Const(_) | ExprKind::Param(_) | ExprKind::Relabel(..) => 0.0,
        _ => 1.0,
    };
    own_cost + expr.children().into_iter().map(cost).sum::<f64>()
}

fn count_uses(expr: &Expr, parameter: usize) -> usize {
    let inner = expr.children().into_iter().map(|operand| count_uses(operand, parameter));
    usize::from(expr.kind == ExprKind::Param(parameter)) + inner.sum::<usize>()
}

/// Replaces `$1`, `$2`, … in an inlined function body with the call's `arguments`. `depth` is the number of subquery
/// levels between the call and `expr`.
fn substitute_arguments(expr: &mut Expr, depth: usize, arguments: &[Expr]) {
    expr.each_mut(depth, &mut |node, depth| {
        node.location = None;
        let ExprKind::Param(number) = node.kind else { return false };
        if let Some(mut argument) = arguments.get(number.wrapping_sub(1)).cloned() {
            argument.raise(depth);
            substitute(node, argument);
        }
        true
    });
}

impl ConstantFolder<'_> {
    /// Replaces a call of an SQL function by the function's body, if possible. The arguments must be constant-folded.
    pub(super) fn inline(&mut self, expr: &mut Expr) -> Result<()> {
        let ExprKind::Func(call) = &mut expr.kind else { return Ok(()) };
        if matches!(call.oid, TEXT_ANY_CONCAT | ANY_TEXT_CONCAT)
            && let Some(other) = call.args.get_mut(usize::from(call.oid == TEXT_ANY_CONCAT))
            && other.ty < FIRST_USER
            && let Some(cast) = cast_to_text(other.clone())
        {
            *other = cast;
            self.fold(other)?;
            call.oid = TEXT_CONCAT.0;
            call.form = FuncForm::Operator(TEXT_CONCAT.1);
            if self.is_computable(expr) {
                return self.evaluate(expr);
            }
            return Ok(());
        }

        let may_nest = self.inline_stack.len() < MAX_DEPTH && !self.inline_stack.contains(&call.oid);
        let Some(function) = inlinable_function(call, self.runtime).filter(|_| may_nest) else { return Ok(()) };
        self.runtime.host().interrupted()?;
        let Some(mut body) = self.scalar_body(&function, &call.args, expr.ty) else { return Ok(()) };
        substitute_arguments(&mut body, 0, &call.args);

        self.inline_stack.push(function.oid);
        self.fold(&mut body)
            .map_err(|error| error.with_context(format!("SQL function \"{}\" during inlining", function.name)))?;
        self.inline_stack.pop();

        substitute(expr, body);
        Ok(())
    }

    /// Returns the function's body as an expression, if inlining it preserves the call's behaviour.
    fn scalar_body(&self, function: &Function, arguments: &[Expr], result: u32) -> Option<Expr> {
        let mut query = inlinable_body(function, arguments, self.runtime).filter(tree::is_select_list)?;
        let body = query.targets.pop().filter(|_| query.targets.is_empty())?.expr;

        let argument_depth = arguments.iter().map(Expr::depth).max().unwrap_or(0);
        if body.depth() + argument_depth > MAX_INLINED_DEPTH {
            return None;
        }

        let fits = |(at, argument): (usize, &Expr)| match count_uses(&body, at + 1) {
            _ if reads_case_operand(argument) || argument.first_set_call().is_some() => false,
            0 => !function.is_strict,
            1 => true,
            _ => {
                !has_subplan(argument)
                    && cost(argument) <= MAX_REPEATED_COST
                    && volatility(argument) < Volatility::Volatile
            }
        };

        let is_same = body.ty == result
            && result != oid::VOID
            && volatility(&body) <= function_volatility(function.oid)
            && (!function.is_strict || is_strict(&body))
            && arguments.iter().take(function.input_types.len()).enumerate().all(fits);
        is_same.then_some(body)
    }
}

/// Inlines a set-returning SQL function in FROM: returns its body as a LATERAL subquery, or `None` if it cannot be
/// inlined. This does not lock the tables that the body reads.
pub fn inline_set_function(relation: &Relation, runtime: &Runtime<'_>) -> Result<Option<Query>> {
    let calls = relation.function.as_ref().filter(|from| !from.ordinality).map(|from| &from.calls[..]);
    let Some([(Expr { kind: ExprKind::Func(call), .. }, _)]) = calls else { return Ok(None) };

    runtime.activate();
    let is_plain = |function: &Arc<Function>| {
        let is_volatile = function.volatility == Volatility::Volatile;
        function.returns_set && !function.is_strict && !is_volatile && function.result != oid::VOID
    };
    let Some(function) = inlinable_function(call, runtime).filter(is_plain) else { return Ok(None) };

    let arguments = &call.args;
    let is_repeatable = |argument: &Expr| {
        !has_subplan(argument)
            && volatility(argument) < Volatility::Volatile
            && !contains(argument, |kind| matches!(kind, ExprKind::Agg(_)))
    };
    let query = inlinable_body(&function, arguments, runtime).filter(|_| arguments.iter().all(is_repeatable));
    let Some(mut query) = query.filter(|query| can_replace_relation(query, relation, runtime)) else { return Ok(None) };

    query.each_expr_mut(1, &mut |expr, depth| substitute_arguments(expr, depth, arguments));
    Ok(Some(query))
}

/// Returns true if the function body `query` can replace the call `relation` in FROM. The body must have the call's
/// column types and no WITH clause. To rule out endless inlining, it must not itself have an inlinable function in
/// FROM.
fn can_replace_relation(query: &Query, relation: &Relation, runtime: &Runtime<'_>) -> bool {
    let columns = Vec::from_iter(query.targets.iter().filter(|target| !target.junk).map(|target| &target.expr));
    let mut fits = columns.len() == relation.columns.len()
        && columns.iter().zip(&relation.columns).all(|(column, expected)| {
            column.ty == expected.ty && (expected.typmod < 0 || column.typmod == expected.typmod)
        });

    visit_queries(query, &mut |block| {
        let mut calls = block.relations.iter().flat_map(|item| &item.function).flat_map(|from| &from.calls);
        fits &= block.ctes.is_empty()
            && !calls.any(
                |(call, _)| matches!(&call.kind, ExprKind::Func(call) if inlinable_function(call, runtime).is_some()),
            );
    });
    fits
}
