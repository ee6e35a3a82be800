//! Constant folding, as PostgreSQL 15's planner does it (`eval_const_expressions`).
//!
//! Folding decides which errors a statement raises. `1 / 0` fails even without rows, and `a * b < NULL` never overflows.
//! The engine has the folding of a later version. This module keeps it from the steps that change a result.

use rupg_analyze::{Query, Target};
use rupg_common::Result;
use rupg_exec::Plan;
use rupg_types::Value;

use crate::{
    here::Here,
    unread,
    walk::{visit, visit_mut},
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
pub(crate) fn folded(query: Query, parameters: &[Value], here: &Here<'_>) -> Result<Plan> {
    let plan = rupg_exec::prepare(query, here)?;
    let folded = plan.fold(Some(parameters), here)?;
    // Folding would drop the unread columns of a materialized WITH query.
    let mut needs_form = unread::keeps_rows(plan.query());
    // Keys of grouping sets and conditions of barrier views are recognised by their form, which folding changes.
    visit(plan.query(), &mut |query| needs_form |= !query.grouping_sets.is_empty() || !query.barrier.is_empty());
    Ok(if needs_form { plan } else { folded })
}
