//! Traversals of parse trees and of analysed statements.

use rupg_analyze::{Expr, ExprKind, Query, Relation, Write};
use rupg_sql::nodes::{List, Node, ReturningClause};

use crate::parse::in_lists::push_children;

/// Calls `see` for every node of a parsed statement.
pub(crate) fn each_node(node: &mut Node, see: &mut impl FnMut(&mut Node)) {
    see(node);
    let mut inner = Vec::new();
    push_children(node, &mut inner);
    inner.into_iter().for_each(|inner| each_node(inner, see));
}

/// Calls `change` for a query, its WITH queries, and the clauses of its INSERT, UPDATE, DELETE or MERGE (such as
/// RETURNING). Does not descend into subqueries in expressions or in FROM.
pub(crate) fn each_query(query: &mut Query, change: &mut impl FnMut(&mut Query)) {
    change(query);
    for cte in &mut query.ctes {
        each_query(&mut cte.query, change);
    }
    query.write.iter_mut().flat_map(clauses_mut).for_each(|part| each_query(part, change));
}

/// The mutable version of [`clauses`].
pub(crate) fn clauses_mut(write: &mut Write) -> impl Iterator<Item = &mut Query> {
    let update = write.on_conflict.iter_mut().filter_map(|conflict| conflict.update.as_deref_mut());
    let when = write.merge.iter_mut().flat_map(|merge| &mut merge.clauses).map(|clause| &mut *clause.query);
    let check = write.view_check.iter_mut().map(|check| &mut *check.query);
    write.returning.as_deref_mut().into_iter().chain(update).chain(when).chain(check)
}

/// Returns the name and query of each check of written rows against row security policies.
///
/// A check is attached to the statement as a dummy data-modifying WITH query that never runs. Its RETURNING clause
/// holds the policy conditions.
pub(crate) fn row_checks(query: &Query) -> impl Iterator<Item = (&str, &Query)> {
    let checks = query.ctes.iter().filter(|cte| cte.write.is_none() && cte.query.write.is_some());
    checks.map(|cte| (cte.name.as_str(), &*cte.query))
}

/// Returns the queries that represent the clauses of a data-modifying statement: RETURNING, ON CONFLICT DO UPDATE, WHEN
/// of MERGE, and WITH CHECK OPTION. These queries read the rows being written rather than a table.
pub fn clauses(query: &Query) -> impl Iterator<Item = &Query> {
    let write = query.write.iter();
    write.flat_map(|write| {
        let update = write.on_conflict.iter().filter_map(|conflict| conflict.update.as_deref());
        let when = write.merge.iter().flat_map(|merge| &merge.clauses).map(|clause| &*clause.query);
        let check = write.view_check.iter().map(|check| &*check.query);
        write.returning.as_deref().into_iter().chain(update).chain(when).chain(check)
    })
}

/// Calls `see` for a query and all queries nested in it.
pub fn visit(query: &Query, see: &mut impl FnMut(&Query)) {
    see(query);
    query.relations.iter().filter_map(|relation| relation.subquery.as_ref()).for_each(|inner| visit(inner, see));
    for expr in query.exprs() {
        let mut inner = Vec::new();
        expr.find(0, &mut |expr, depth| {
            // Deeper subqueries are found by the recursive call.
            if let (ExprKind::SubLink(subquery), 0) = (&expr.kind, depth) {
                inner.push(&subquery.query);
            }
            None::<()>
        });
        inner.into_iter().for_each(|inner| visit(inner, see));
    }
    query.ctes.iter().for_each(|cte| visit(&cte.query, see));
    clauses(query).for_each(|part| visit(part, see));
}

/// Calls `change` for a query and all queries nested in it, outermost first.
pub(crate) fn visit_mut(query: &mut Query, change: &mut impl FnMut(&mut Query)) {
    each_query(query, &mut |query| {
        change(query);
        query
            .relations
            .iter_mut()
            .filter_map(|relation| relation.subquery.as_mut())
            .for_each(|inner| visit_mut(inner, change));
        for expr in query.exprs_mut() {
            expr.each_mut(0, &mut |expr, depth| {
                if let (ExprKind::SubLink(inner), 0) = (&mut expr.kind, depth) {
                    visit_mut(&mut inner.query, change);
                }
                depth > 0
            });
        }
    });
}

/// Like [`visit_mut`], but stops at the first error.
pub(crate) fn try_visit_mut<E>(
    query: &mut Query,
    mut change: impl FnMut(&mut Query) -> Result<(), E>,
) -> Result<(), E> {
    let mut result = Ok(());
    visit_mut(query, &mut |query| {
        if result.is_ok() {
            result = change(query);
        }
    });
    result
}

/// Calls `change` for every relation reference in a statement.
pub(crate) fn each_relation(query: &mut Query, change: &mut impl FnMut(&mut Relation)) {
    visit_mut(query, &mut |query| query.relations.iter_mut().for_each(&mut *change));
}

/// Calls `change` for every expression node of a query. Skips the expressions of expanded views, because their source
/// positions refer to the view's text, not the statement's.
pub(crate) fn each_own_expr(query: &mut Query, change: &mut dyn FnMut(&mut Expr)) {
    each_query(query, &mut |query| {
        let subqueries = query.relations.iter_mut().filter(|relation| relation.oid == 0);
        subqueries.filter_map(|relation| relation.subquery.as_mut()).for_each(|inner| each_own_expr(inner, change));
        for expr in query.exprs_mut() {
            expr.each_mut(0, &mut |expr, depth| {
                if depth == 0 {
                    change(expr);
                    if let ExprKind::SubLink(link) = &mut expr.kind {
                        each_own_expr(&mut link.query, change);
                    }
                }
                depth > 0
            });
        }
    });
}

/// Returns the RETURNING clause of a parsed write, and the FROM items that it can read, in the order of `*`.
pub(crate) fn returning_clause(statement: &Node) -> Option<(&ReturningClause, List)> {
    let (clause, source, table, others) = match statement {
        Node::InsertStmt(insert) => (&insert.returningClause, None, &insert.relation, &[][..]),
        Node::UpdateStmt(update) => (&update.returningClause, None, &update.relation, &update.fromClause[..]),
        Node::DeleteStmt(delete) => (&delete.returningClause, None, &delete.relation, &delete.usingClause[..]),
        Node::MergeStmt(merge) => (&merge.returningClause, merge.sourceRelation.as_ref(), &merge.relation, &[][..]),
        _ => return None,
    };
    let clause = clause.as_deref()?;
    let items = source.cloned().into_iter().chain(table.clone().map(Node::RangeVar));
    Some((clause, items.map(Some).chain(others.iter().cloned()).collect()))
}
