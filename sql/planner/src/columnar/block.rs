//! Makes a query self-contained for the columnar engine: folded, with its tables, and without anything that asks the session.

use std::{collections::BTreeMap, sync::Arc};

use catalog::Table;
use pg::{
    oids,
    tree::{self, Expr, ExprKind, Query, Relation},
};

use crate::{
    plan::{ColumnarBlock, ColumnarTable, Scalar, Scan},
    state::PlannerState,
};

/// Most relations or branches of one query level. The engine plans them as a tree of that depth, in more than linear time.
const MAX_RELATIONS: usize = 101;

/// The block of a query and its arguments. `scans` are those of its row plan. `None` for a query that must not leave the executor.
pub(super) fn prepare(state: &PlannerState, mut query: Query, scans: &[&Scan]) -> Option<(ColumnarBlock, Vec<Scalar>)> {
    state.request.runtime.activate();
    // Each reader of a WITH query has a copy of it.
    query.ctes.clear();
    let (mut tables, mut is_closed) = (BTreeMap::new(), !tree::reads_outer(&query));
    tree::visit_queries(&query, &mut |query| {
        is_closed &= query.relations.len() <= MAX_RELATIONS;
        is_closed &= query.row_marks.is_empty() && !query.exprs().into_iter().any(tree::is_volatile);
        is_closed =
            is_closed && query.relations.iter().all(|relation| add_relation(state, relation, scans, &mut tables));
    });
    if !is_closed {
        return None;
    }
    // A constant that nobody reads may fail here. The row plan has reported all others.
    pg::fold::query(&mut query, state.request.parameters, state.request.runtime).ok()?;
    let mut arguments = Vec::new();
    query.each_expr_mut(0, &mut |expr, _| expr.each_mut(0, &mut |part, _| take_argument(part, &mut arguments)));
    let names = Arc::clone(state.request.statement.names());
    Some((ColumnarBlock { query, tables, names }, arguments.into_iter().map(Scalar::new).collect()))
}

/// Adds the tables of a relation. `false` for a system table, and for a WITH query whose copy might differ from its stored rows.
fn add_relation(
    state: &PlannerState,
    relation: &Relation,
    scans: &[&Scan],
    tables: &mut BTreeMap<u32, ColumnarTable>,
) -> bool {
    if let Some(subquery) = &relation.subquery {
        let is_stored = relation.cte.as_ref().is_some_and(|cte| state.ctes.iter().any(|plan| plan.name == cte.name));
        return !is_stored || !tree::depends_on_order(subquery);
    }
    if relation.oid == 0 {
        return true;
    }
    let Some(table) = state.find_table(relation.oid).filter(|_| !oids::is_system(relation.oid)) else { return false };
    let entry = |table: &Table, members| ColumnarTable {
        table: Arc::clone(table),
        statistics: (state.request.statistics)(table),
        members,
    };
    // The result does not depend on the partitions that the row plan has pruned, and these are not locked.
    let mut members = Vec::new();
    for oid in
        state.request.statement.names().family(relation.oid).into_iter().filter(|_| table.family.has_others_rows())
    {
        if let Some(scan) = scans.iter().find(|scan| oids::oid_of(scan.table.id) == oid) {
            tables.entry(oid).or_insert_with(|| entry(&scan.table, Vec::new()));
            members.push(oid);
        }
    }
    tables.insert(relation.oid, entry(&table, members));
    true
}

/// Replaces an expression that has one value in a run, such as `$1` or `now() - interval '1 day'`, by a parameter of the block.
fn take_argument(expr: &mut Expr, arguments: &mut Vec<Expr>) -> bool {
    // The comparisons of two rows' fields are no values by themselves.
    if let ExprKind::RowCompare(rows) = &mut expr.kind {
        for comparison in &mut rows.ops {
            let mut is_root = true;
            comparison.each_mut(0, &mut |part, _| !std::mem::take(&mut is_root) && take_argument(part, arguments));
        }
        return true;
    }
    if matches!(expr.kind, ExprKind::Const(_) | ExprKind::NamedArg(_)) || !is_invariant(expr) {
        return false;
    }
    let at = arguments.iter().position(|known| known.ty == expr.ty && known.same(expr)).unwrap_or_else(|| {
        arguments.push(expr.clone());
        arguments.len() - 1
    });
    expr.kind = ExprKind::Param(at + 1);
    true
}

/// It reads no row and calls no function of a user, whose calls could be counted.
fn is_invariant(expr: &Expr) -> bool {
    use ExprKind::{Agg, CaseTest, CurrentOf, Grouping, SubColumn, SubLink, Var, Window};
    let varies = match &expr.kind {
        ExprKind::Func(call) => call.retset || (oids::object_of(call.oid).is_some() && tree::behaviour(expr).1),
        kind => matches!(
            kind,
            Var(_) | SubLink(_) | SubColumn(_) | Agg(_) | Window(_) | Grouping(_) | CaseTest | CurrentOf(_)
        ),
    };
    !varies && expr.children().into_iter().all(is_invariant)
}
