//! Protects the rows that a `security_barrier` view hides from MERGE. The rupg library makes the view's conditions an
//! ordinary join, so the planner could test the statement's own conditions first.

use rupg_analyze::{BoolOp, ExprKind, FromItem, Join, Query, WriteKind};

use crate::{AnalyzerCatalog, parse::walk::each_query, tree::SecurityGate};

/// Turns the conditions of the views that a MERGE writes into security conditions, if the statement uses a barrier.
pub(crate) fn add_gates(statement: &mut Query, names: &AnalyzerCatalog) {
    if !statement.perms.iter().any(|perm| names.view_has_option(perm.relid, "security_barrier")) {
        return;
    }
    each_query(statement, &mut |query| {
        if query.write.as_ref().is_some_and(|write| write.kind == WriteKind::Merge && write.views > 0 && !write.instead)
            && let [FromItem::Join(outer)] = &mut query.from[..]
            && let FromItem::Join(filter) = &mut outer.right
            && let (&FromItem::Relation(gate), Some(on)) = (&filter.right, filter.on.take())
        {
            // The library lists the conditions of the barriers first, innermost view first. Each gets its own level.
            let conditions = if let ExprKind::Bool(BoolOp::And, parts) = &on.kind { parts.clone() } else { vec![on] };
            let template = Join::clone(filter);
            outer.right = conditions.into_iter().fold(template.left.clone(), |left, condition| {
                FromItem::Join(Box::new(Join { left, on: Some(condition), ..template.clone() }))
            });
            query.relations[gate] = SecurityGate::relation();
        }
    });
}
