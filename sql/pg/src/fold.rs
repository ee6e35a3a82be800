//! Constant folding, as PostgreSQL 15's planner does it (`eval_const_expressions`).
//!
//! Folding decides which errors a statement raises. `1 / 0` fails even without rows, and `a * b < NULL` never overflows.
//! The engine has the folding of a later version. This module keeps it from the steps that change a result.

use rupg_analyze::{BoolOp, Expr, ExprKind, Func, FuncForm, Query, Target};
use rupg_common::Result;
use rupg_exec::Plan;
use rupg_pgcatalog::builtin;
use rupg_types::{Value, oid};

use crate::{
    here::Here,
    tree::{Gate, Volatility, behaviour, gives_others},
    unread,
    walk::{each_query, visit, visit_mut},
};

/// Makes an analysed statement safe to fold.
pub(crate) fn prepare(query: &mut Query) {
    visit_mut(query, &mut |query| {
        for relation in &mut query.relations {
            // PostgreSQL 15 draws no conclusion from NOT NULL.
            relation.columns.iter_mut().for_each(|column| column.not_null = false);
            relation.subquery.iter_mut().for_each(|inner| hide_window_keys(inner));
        }
    });
}

/// Folding makes unread columns of a subquery NULL, even if a window needs them. It keeps hidden columns, so windows get hidden copies.
fn hide_window_keys(query: &mut Query) {
    for key in query.windows.iter_mut().flat_map(|window| window.partition.iter_mut().chain(&mut window.order)) {
        let target = &query.targets[key.target];
        let is_grouped_by = query.group.iter().any(|item| item.target == key.target);
        if !target.junk && !is_grouped_by && !unread::always_runs(&target.expr) {
            key.target = query.targets.len();
            query.targets.push(Target { junk: true, ..target.clone() });
        }
    }
}

/// The folded plan of a query. 22012 and the like for a constant that fails, whether a row needs it or not.
pub(crate) fn folded(mut query: Query, parameters: &[Value], here: &Here<'_>) -> Result<Plan> {
    each_query(&mut query, &mut |query| query.each_expr_mut(0, &mut |expr, _| forget_negators(expr)));
    let plan = rupg_exec::prepare(query, here)?;
    let folded = plan.fold(Some(parameters), here)?;
    let plan = if survives_folding(plan.query()) { folded } else { plan };
    let mut has_early = false;
    visit(plan.query(), &mut |query| has_early |= !early_conditions(query).is_empty());
    // A condition must not pass a barrier.
    if !has_early || Gate::has_barrier(plan.query()) {
        return Ok(plan);
    }
    let mut query = plan.query().clone();
    visit_mut(&mut query, &mut filter_early);
    rupg_exec::prepare(query, here)
}

/// The conditions of HAVING that PostgreSQL tests before it groups (`subquery_planner`): those without aggregates.
///
/// A condition over an outer column stays. In WHERE it would change how a plan over columns joins the subquery.
fn early_conditions(query: &Query) -> Vec<&Expr> {
    let is_early = |condition: &&Expr| {
        let mut is_late = |expr: &Expr, _| {
            let is_outer = matches!(expr.kind, ExprKind::Var(var) if var.levels_up > 0);
            (is_outer || matches!(expr.kind, ExprKind::Agg(_) | ExprKind::Grouping(_) | ExprKind::SubLink(_)))
                .then_some(())
        };
        condition.as_const() != Some(&Value::Bool(true))
            && behaviour(condition).0 < Volatility::Volatile
            && condition.find(0, &mut is_late).is_none()
    };
    let having = query.having.iter().filter(|_| query.grouping_sets.is_empty());
    let parts = having.flat_map(|having| match &having.kind {
        ExprKind::Bool(BoolOp::And, parts) => &parts[..],
        _ => std::slice::from_ref(having),
    });
    parts.filter(is_early).collect()
}

/// Adds these conditions to WHERE. So `sum(1 / a) … GROUP BY a HAVING a <> 0` does not fail, and `HAVING false` tests no row.
fn filter_early(query: &mut Query) {
    let early = Vec::from_iter(early_conditions(query).into_iter().cloned());
    if let Some(never) = early.iter().find(|condition| condition.as_const().is_some()) {
        query.filter = Some(never.clone());
    } else if !early.is_empty() {
        let all = query.filter.take().into_iter().chain(early).collect();
        query.filter = Some(Expr::new(ExprKind::Bool(BoolOp::And, all), oid::BOOL));
    }
}

/// Folding makes `NOT a ~* b` a call of the built-in `!~*`. An operator whose function was replaced must keep its NOT.
fn forget_negators(expr: &mut Expr) {
    expr.each_mut(0, &mut |expr, _| {
        if let ExprKind::Func(Func { oid, form: FuncForm::Operator(operator), .. }) = &mut expr.kind
            && builtin::operator_by_oid(*operator).is_some_and(|row| row.code != *oid)
        {
            *operator = 0;
        }
        false
    });
}

fn survives_folding(query: &Query) -> bool {
    // Folding would drop the unread columns of a materialized WITH query.
    let mut survives = !unread::keeps_rows(query);
    visit(query, &mut |query| {
        // Keys of grouping sets and conditions of barrier views are recognised by their form, which folding changes.
        survives &= query.grouping_sets.is_empty() && query.barrier.is_empty();
        survives &= !query.exprs().into_iter().any(tests_nested_row);
        // An unread column may hold the outer reference that makes a volatile subquery run for each row.
        survives &=
            !query.relations.iter().any(|item| item.lateral && item.subquery.as_deref().is_some_and(gives_others));
    });
    survives
}

/// `ROW(a, b) IS NULL` would become a test of each field. That test looks into a field that is a row, and PostgreSQL's does not.
fn tests_nested_row(expr: &Expr) -> bool {
    let nested_row = |expr: &Expr, _| {
        matches!(&expr.kind, ExprKind::Row(fields, _) if fields.iter().any(|field| rupg_func::is_row_type(field.ty)))
            .then_some(())
    };
    let found = expr.find(0, &mut |expr, _| match &expr.kind {
        ExprKind::NullTest(tested, _) => tested.find(0, &mut { nested_row }),
        _ => None,
    });
    found.is_some()
}
