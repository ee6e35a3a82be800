//! Constant folding, as PostgreSQL 15's planner does it (`eval_const_expressions`).
//!
//! Folding decides which errors a statement raises. `1 / 0` fails even without rows, and `a * b < NULL` never overflows.
//! The engine has the folding of a later version. This module keeps it from the steps that change a result.

use rupg_analyze::{Expr, ExprKind, Func, FuncForm, Query, Target};
use rupg_common::Result;
use rupg_exec::Plan;
use rupg_pgcatalog::builtin;
use rupg_types::Value;

use crate::{
    here::Here,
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
    Ok(if survives_folding(plan.query()) { folded } else { plan })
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
