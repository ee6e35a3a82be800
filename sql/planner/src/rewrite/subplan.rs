//! Plans the subqueries that constant folding has left in an expression (PostgreSQL's `make_subplan`).

use std::mem;

use catalog::error::{SqlError, SqlResult};
use pg::{
    oid,
    tree::{BoolTest, Expr, ExprKind, SubLinkKind},
};

use super::{fold, simplify_block};
use crate::{
    cost::{self, SubplanSummary},
    expression::{Columns, as_equality, as_subplan, conjuncts, take, try_walk},
    finalize,
    logical::{ColumnUsage, QueryBlock, SubLink, SubQuery, inner_join, items_of},
    plan::{JoinKey, Node, Scalar, Subplan, SubplanId, SubplanKind},
    state::PlannerState,
    upper,
};

/// A correlated EXISTS is answered from a hash table of the subquery's rows, if building that table costs at most this
/// many full runs of the correlated subquery.
const RUNS_PER_HASH_TABLE: f64 = 4.0;

pub(super) fn plan_sublinks(state: &mut PlannerState, expr: &mut Expr) -> SqlResult<()> {
    if state.sublinks.is_empty() {
        return Ok(());
    }

    try_walk(expr, |part| {
        let Some(id) = as_subplan(part) else { return Ok(false) };
        let link = match mem::replace(&mut state.sublinks[id.index()], SubLink::Taken) {
            SubLink::Unplanned(subquery) => plan_sublink(state, id, subquery)?,
            SubLink::Planned { plan, is_hashed_exists, readers } => {
                SubLink::Planned { plan, is_hashed_exists, readers: readers + 1 }
            }
            SubLink::Taken => return Err(SqlError::internal("a subquery contains itself")),
        };

        if matches!(link, SubLink::Planned { is_hashed_exists: true, .. }) {
            *part = Expr::new(ExprKind::BooleanTest(Box::new(take(part)), BoolTest::IsTrue), oid::BOOL);
        }
        state.sublinks[id.index()] = link;
        Ok(true)
    })
}

fn plan_sublink(state: &mut PlannerState, id: SubplanId, mut subquery: SubQuery) -> SqlResult<SubLink> {
    if let Some(test) = &mut subquery.test {
        fold(state, test)?;
    }
    simplify_block(state, &mut subquery.block)?;

    let is_exists = subquery.kind == SubLinkKind::Exists;
    let root = plan_root(state, &subquery.block, is_exists.then_some(1.0))?;
    let hashed = if is_exists { plan_hashed_exists(state, &subquery, &root)? } else { None };
    let is_hashed_exists = hashed.is_some();
    let is_correlated = !is_hashed_exists && root.outer_columns.iter().any(|column| *column >= subquery.level_start);
    let is_volatile = is_correlated && !root.is_repeatable;

    let mut plan = match hashed {
        Some(plan) => plan,
        None => Subplan::new(subplan_kind(state, &subquery, is_correlated)?, root, subquery.block.output),
    };
    if is_volatile && subquery.has_level_rows {
        plan.row_columns.extend(plan.outer_columns.iter().filter(|column| **column >= subquery.level_start));
    }

    // In `SET (a, b) = (SELECT …)`, each assigned column refers to the same subquery, which must run only once per row.
    // So a volatile one is not rerun at every reference; it is rerun when the updated row changes.
    match plan.kind {
        SubplanKind::Row if is_volatile => plan.outer_columns.extend(subquery.updated_row),
        _ => plan.reruns = is_volatile,
    }

    let mut usage = ColumnUsage::new(&state.estimator);
    usage.exprs(plan.kind.scalars().into_iter().map(Scalar::expr)).read.extend(&plan.outer_columns);
    usage.assigned.extend(&plan.output);
    let cost = match plan.kind {
        _ if is_correlated => cost::for_rows(plan.root.estimate, is_exists.then_some(1.0)),
        SubplanKind::Any(_) | SubplanKind::All(_) => plan.root.estimate.rows * (cost::ROW + cost::OPERATOR) / 2.0,
        SubplanKind::Hashed(_) => cost::HASH_PROBE,
        _ => 0.0,
    };
    let summary =
        SubplanSummary { columns: usage.outer_columns(), is_volatile: is_volatile || usage.is_volatile, cost };
    state.estimator.add_subplan(id, summary);
    Ok(SubLink::Planned { plan, is_hashed_exists, readers: 1 })
}

fn plan_root(state: &mut PlannerState, block: &QueryBlock, rows: Option<f64>) -> SqlResult<Node> {
    let mut root = upper::plan_query(state, block, rows)?;
    finalize::resolve_columns(state, &mut root, &block.output);
    Ok(root)
}

fn subplan_kind(state: &PlannerState, subquery: &SubQuery, is_correlated: bool) -> SqlResult<SubplanKind> {
    Ok(match (subquery.kind, subquery.test.clone()) {
        (SubLinkKind::Exists, _) => SubplanKind::Exists,
        (SubLinkKind::Expr, _) => SubplanKind::Scalar,
        (SubLinkKind::Array, _) => SubplanKind::Array,
        (SubLinkKind::Multi { .. }, _) => SubplanKind::Row,
        (SubLinkKind::All, Some(test)) => SubplanKind::All(Scalar::new(test)),
        (SubLinkKind::RowCompare, Some(test)) => SubplanKind::RowCompare(Scalar::new(test)),
        (SubLinkKind::Any, Some(test)) => {
            let output = subquery.block.output.iter().copied().collect();
            let keys: Option<Vec<_>> =
                conjuncts(&test).into_iter().map(|part| hash_key(state, part, &output)).collect();
            match keys {
                Some(keys) if !is_correlated => SubplanKind::Hashed(keys),
                _ => SubplanKind::Any(Scalar::new(test)),
            }
        }
        (_, None) => return Err(SqlError::internal("a comparison with a subquery has no test")),
    })
}

/// Converts an equality to a hash key, if one side reads only the subquery's own columns (`columns`) and the other none
/// of them.
fn hash_key(state: &PlannerState, condition: &Expr, columns: &Columns) -> Option<JoinKey> {
    let (left, right, order) = as_equality(condition)?;
    let fits = |(outer, inner): &(&Expr, &Expr)| {
        state.estimator.columns(outer).is_disjoint(columns) && state.estimator.columns(inner).is_subset(columns)
    };
    let (outer, inner) = [(left, right), (right, left)].into_iter().find(fits)?;
    Some(JoinKey { outer: Scalar::new(outer.clone()), inner: Scalar::new(inner.clone()), order })
}

/// Plans `EXISTS (SELECT FROM t WHERE t.a = x)` as a hashed `x IN (SELECT a FROM t)`, unless an index makes the
/// `correlated` plan cheap.
fn plan_hashed_exists(state: &mut PlannerState, subquery: &SubQuery, correlated: &Node) -> SqlResult<Option<Subplan>> {
    let outer: Columns =
        correlated.outer_columns.iter().copied().filter(|column| *column >= subquery.level_start).collect();
    let (items, conditions) = items_of(&subquery.block.tree);
    let mut from = ColumnUsage::new(&state.estimator);
    let is_simple = subquery.block.is_plain() && subquery.block.output.is_empty() && correlated.is_repeatable;
    if !is_simple || outer.is_empty() || from.trees(items).reads_any(&outer) {
        return Ok(None);
    }

    let (local, joining): (Vec<_>, Vec<_>) =
        conditions.iter().partition(|part| state.estimator.columns(part).is_disjoint(&outer));
    let keys: Option<Vec<_>> = joining.into_iter().map(|part| hash_key(state, part, &from.assigned)).collect();
    let Some(keys) = keys else { return Ok(None) };

    let output = keys.iter().flat_map(|key| state.estimator.columns(key.inner.expr())).collect();
    let block = QueryBlock::new(inner_join(items.to_vec(), local.into_iter().cloned().collect()), output);
    let root = plan_root(state, &block, None)?;
    let is_cheaper = root.estimate.total <= RUNS_PER_HASH_TABLE * correlated.estimate.total;
    Ok(is_cheaper.then(|| Subplan::new(SubplanKind::Hashed(keys), root, block.output)))
}
