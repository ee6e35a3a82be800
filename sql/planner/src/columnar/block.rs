//! Makes a query self-contained for the columnar engine: constants folded, tables attached, and session-dependent
//! values turned into arguments.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use catalog::Table;
use pg::{
    oids,
    tree::{self, BoolOp, Expr, ExprKind, Query, Relation},
};

use crate::{
    plan::{ColumnarBlock, ColumnarTable, Scalar, Scan},
    state::PlannerState,
};

/// The columnar engine declines a query level with more relations or set operation inputs than this, because its
/// planning time grows faster than linearly with their number.
const MAX_RELATIONS: usize = 101;

/// The columnar engine declines a block that is deeper than this, because it recurses on each operand of AND and OR.
const MAX_DEPTH: usize = 1200;
/// The depth that a query or any other operator counts for. DataFusion's planning time is cubic in their nesting.
const OPERATOR_DEPTH: usize = 8;

/// Prepares `query` for the columnar engine. Returns it with the expressions for its parameters, or the reason why it
/// must run in the row executor. `scans` are the table scans of the query's row-at-a-time plan.
pub(super) fn prepare(
    state: &PlannerState,
    mut query: Query,
    scans: &[&Scan],
) -> Result<(ColumnarBlock, Vec<Scalar>), &'static str> {
    state.request.runtime.activate();
    // The WITH list is not needed: each reference to a WITH query holds its own copy of that query.
    tree::visit_queries_mut(&mut query, &mut |query| query.ctes.clear());

    let mut tables = BTreeMap::new();
    let mut refusal = tree::reads_outer(&query).then_some("the block reads an outer query");
    tree::visit_queries(&query, &mut |query| {
        if refusal.is_some() {
            return;
        }

        if query.relations.len() > MAX_RELATIONS {
            refusal = Some("the block has too many relations");
        } else if (0..query.relations.len()).any(|at| state.reads_virtual_column(query, at)) {
            refusal = Some("the block reads a virtual column");
        } else if query.relations.iter().any(|relation| relation.past().is_some()) {
            refusal = Some("the block reads a table of the past");
        } else if !query.row_marks.is_empty() {
            refusal = Some("the block locks rows");
        } else if query.exprs().into_iter().any(tree::is_volatile) {
            refusal = Some("the block calls a volatile function");
        } else if !query.relations.iter().all(|relation| add_relation(state, relation, scans, &mut tables)) {
            refusal = Some("the block reads a system table, or a WITH query that depends on the order of rows");
        }
    });
    if let Some(reason) = refusal {
        return Err(reason);
    }
    if !super::row_order::preserves_row_order(&query) {
        return Err("the result depends on the order of rows");
    }

    // Ignore a constant folding error. The row-at-a-time plan was built without one, so the failing expression is never
    // used.
    pg::fold::query(&mut query, state.request.parameters, state.request.runtime)
        .map_err(|_| "a constant expression fails")?;

    // Measure after folding, which inlines the bodies of functions.
    if query_depth(&query) > MAX_DEPTH {
        return Err("the block is nested too deeply");
    }

    let mut arguments = Vec::new();
    query
        .each_expr_mut(0, &mut |expr, _| expr.each_mut(0, &mut |part, _| parameterize_invariant(part, &mut arguments)));
    let names = Arc::clone(state.request.statement.catalog());
    Ok((ColumnarBlock { query, tables, names }, arguments.into_iter().map(Scalar::new).collect()))
}

/// Returns how deep the engine's tree of `query` can get. DataFusion may inline the expressions of a subquery into those
/// of the query, so their depths add up.
fn query_depth(query: &Query) -> usize {
    let exprs = query.exprs();
    let deepest_expr = exprs.iter().copied().map(expr_depth).max().unwrap_or(0);

    let subqueries = exprs.iter().flat_map(|expr| expr.subqueries()).chain(query.sources());
    let deepest_subquery = subqueries.map(query_depth).max().unwrap_or(0);
    OPERATOR_DEPTH + deepest_expr + deepest_subquery
}

fn expr_depth(expr: &Expr) -> usize {
    let Some(deepest_operand) = expr.children().into_iter().map(expr_depth).max() else { return 0 };
    match &expr.kind {
        ExprKind::Bool(BoolOp::And | BoolOp::Or, operands) => operands.len() + deepest_operand,
        _ => OPERATOR_DEPTH + deepest_operand,
    }
}

/// Adds the tables that a FROM item reads to `tables`. Returns `false` if the columnar engine cannot read the item.
/// That applies to a system table, and to a materialized WITH query whose rows might differ if it were computed again.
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

    // Include only the partitions that the row-at-a-time plan scans. The pruned ones have no matching rows, and the
    // statement takes no table lock on them. Both engines read them in the same order.
    let mut members = Vec::new();
    let mut member_ids = BTreeSet::new();
    for scan in scans.iter().filter(|_| table.family.has_others_rows()) {
        let oid = scan.table.id;
        if state.request.catalog.is_scanned_with(&scan.table, relation.oid) && member_ids.insert(oid) {
            tables.entry(oid).or_insert_with(|| entry(&scan.table, Vec::new()));
            members.push(oid);
        }
    }
    tables.insert(relation.oid, entry(&table, members));
    true
}

/// If `expr` is constant during one execution, such as `$1` or `now() - interval '1 day'`, moves it to `arguments` and
/// leaves a parameter in its place. Returns `true` if the caller must not visit the operands of `expr`.
fn parameterize_invariant(expr: &mut Expr, arguments: &mut Vec<Expr>) -> bool {
    // A row comparison must keep one operator call per field, so only the operands of those calls are replaced.
    if let ExprKind::RowCompare(rows) = &mut expr.kind {
        for operand in rows.ops.iter_mut().flat_map(Expr::children_mut) {
            operand.each_mut(0, &mut |part, _| parameterize_invariant(part, arguments));
        }
        return true;
    }

    if expr.as_const().is_some() || !is_invariant(expr) {
        return false;
    }

    let at = arguments.iter().position(|argument| argument == expr).unwrap_or(arguments.len());
    if at == arguments.len() {
        arguments.push(expr.clone());
    }
    expr.kind = ExprKind::Param(at + 1);
    true
}

/// Returns whether `expr` can be evaluated once in advance: it reads no row, and calls no user-defined function that
/// might notice how often it is called.
fn is_invariant(expr: &Expr) -> bool {
    use pg::tree::ExprKind::{Agg, CaseTest, CurrentOf, Grouping, SubColumn, SubLink, Var, Window};
    let varies = match &expr.kind {
        ExprKind::Func(call) => call.retset || (oids::is_user_defined(call.oid) && tree::behaviour(expr).1),
        kind => matches!(
            kind,
            Var(_) | SubLink(_) | SubColumn(_) | Agg(_) | Window(_) | Grouping(_) | CaseTest | CurrentOf(_)
        ),
    };
    !varies && expr.children().into_iter().all(is_invariant)
}
