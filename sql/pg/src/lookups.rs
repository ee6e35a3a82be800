//! Index nested loops for correlated subqueries over system tables. PURE.
//!
//! The engine runs a correlated subquery once for each outer row. It finds rows through an index only for `column = outer value`.
//! Any other table of a join is read in full each time. This pass gives those tables such a condition:
//!
//! ```text
//!   FROM pg_attribute a JOIN pg_class c ON a.attrelid = c.oid WHERE c.reltype = t.oid
//!   FROM pg_class c, LATERAL (SELECT * FROM pg_attribute WHERE attrelid = c.oid OFFSET 0) a WHERE …
//! ```

use rupg_analyze::{BoolOp, BoolTest, Expr, ExprKind, FromItem, JoinKind, Query, Relation, Target, Var};
use rupg_types::{Value, oid};

use crate::{oids::is_system, tree, walk::visit_mut};

/// `pg_proc.oid` of `nameeq` and `oideq`.
const EQUALS: [u32; 2] = [62, 184];

/// Rewrites each correlated subquery that has only inner joins of system tables. The rows stay the same; their order may change.
pub(crate) fn put_in(query: &mut Query) {
    visit_mut(query, &mut |query| {
        let is_table = |relation: &Relation| is_system(relation.oid) && relation.subquery.is_none();
        let is_plain = query.write.is_none() && query.row_marks.is_empty() && query.barrier.is_empty();
        if is_plain && query.relations.iter().all(is_table) && query.from.iter().all(is_inner) {
            of_one(query);
        }
    });
}

fn is_inner(item: &FromItem) -> bool {
    match item {
        FromItem::Relation(_) => true,
        FromItem::Join(join) => join.kind == JoinKind::Inner && is_inner(&join.left) && is_inner(&join.right),
    }
}

fn of_one(query: &mut Query) {
    let mut conditions = Vec::new();
    query.from.iter().for_each(|item| of_joins(item, &mut conditions));
    query.filter.iter().for_each(|filter| split(filter, &mut conditions));
    let is_namespace =
        |var: &Var| query.relations[var.relation].columns[var.attnum as usize - 1].name.ends_with("namespace");
    let by_outer = |condition: &Expr| sides(condition).find(|(_, other)| is_outer(other)).map(|(var, _)| var);
    let Some(first) = conditions.iter().filter_map(by_outer).min_by_key(is_namespace) else { return };
    // The engine takes the cheapest equality, and a schema has too many rows. `IS TRUE` hides that equality.
    for condition in &mut conditions {
        if !is_namespace(&first)
            && by_outer(condition).is_some_and(|var| var.relation == first.relation && is_namespace(&var))
        {
            condition.kind = ExprKind::BooleanTest(Box::new(condition.clone()), BoolTest::IsTrue);
        }
    }
    let mut order = vec![first.relation];
    while let Some((relation, key)) = conditions.iter().find_map(|condition| link(query, condition, &order)) {
        query.relations[relation] = looked_up(&query.relations[relation], key);
        order.push(relation);
    }
    let rest = Vec::from_iter((0..query.relations.len()).filter(|relation| !order.contains(relation)));
    query.from = order.into_iter().chain(rest).map(FromItem::Relation).collect();
    query.filter = match conditions.len() {
        1 => conditions.pop(),
        _ => Some(Expr::new(ExprKind::Bool(BoolOp::And, conditions), oid::BOOL)),
    };
}

fn of_joins(item: &FromItem, conditions: &mut Vec<Expr>) {
    if let FromItem::Join(join) = item {
        of_joins(&join.left, conditions);
        of_joins(&join.right, conditions);
        join.on.iter().for_each(|on| split(on, conditions));
    }
}

fn split(condition: &Expr, conditions: &mut Vec<Expr>) {
    match &condition.kind {
        ExprKind::Bool(BoolOp::And, parts) => parts.iter().for_each(|part| split(part, conditions)),
        _ => conditions.push(condition.clone()),
    }
}

/// Each side of an equality that is a column of the subquery, with the other side.
fn sides(condition: &Expr) -> impl Iterator<Item = (Var, &Expr)> {
    let pairs = match &condition.kind {
        ExprKind::Func(call)
            if EQUALS.contains(&call.oid)
                && let [left, right] = &call.args[..] =>
        {
            vec![(left, right), (right, left)]
        }
        _ => Vec::new(),
    };
    pairs.into_iter().filter_map(|(side, other)| Some((own_column(side)?, other)))
}

fn own_column(expr: &Expr) -> Option<Var> {
    if let ExprKind::Var(var @ Var { levels_up: 0, attnum: 1.., .. }) = expr.kind { Some(var) } else { None }
}

/// The expression reads a column of an outer query, and none of the subquery.
fn is_outer(expr: &Expr) -> bool {
    let outer =
        expr.find(0, &mut |expr, depth| matches!(expr.kind, ExprKind::Var(var) if var.levels_up > depth).then_some(()));
    outer.is_some() && expr.first_var().is_none()
}

/// A table that the condition joins to the placed tables, with the condition as a LATERAL subquery over that table says it.
fn link(query: &Query, condition: &Expr, placed: &[usize]) -> Option<(usize, Expr)> {
    let is_placed = |expr: &Expr| own_column(expr).is_some_and(|var| placed.contains(&var.relation));
    let (Var { relation, .. }, _) =
        sides(condition).find(|(var, other)| !placed.contains(&var.relation) && is_placed(other))?;
    // A subquery has neither system columns nor the table's row type.
    let mut is_special = |expr: &Expr, depth| {
        matches!(expr.kind, ExprKind::Var(var) if (var.relation, var.levels_up) == (relation, depth) && var.attnum < 1)
            .then_some(())
    };
    if query.all_exprs(0).into_iter().any(|(expr, depth)| expr.find(depth, &mut is_special).is_some()) {
        return None;
    }
    let mut key = condition.clone();
    key.each_mut(0, &mut |side, _| {
        if let ExprKind::Var(var) = &mut side.kind {
            *var = if var.relation == relation { Var { relation: 0, ..*var } } else { Var { levels_up: 1, ..*var } };
        }
        false
    });
    Some((relation, key))
}

/// The rows of a table that fit a key. OFFSET keeps the engine from merging the subquery back.
fn looked_up(table: &Relation, key: Expr) -> Relation {
    let targets = (1..).zip(&table.columns).map(|(attnum, column)| Target {
        name: column.name.clone(),
        expr: Expr::new(ExprKind::Var(Var { relation: 0, attnum, levels_up: 0 }), column.ty),
        origin: None,
        junk: false,
    });
    let rows = Query {
        relations: vec![table.clone()],
        from: vec![FromItem::Relation(0)],
        targets: targets.collect(),
        filter: Some(key),
        offset: Some(Expr::new(ExprKind::Const(Value::Int8(0)), oid::INT8)),
        ..Query::default()
    };
    Relation { subquery: Some(Box::new(rows)), lateral: true, ..tree::given(table.columns.clone()) }
}
