//! Makes a rule's action evaluate a column of NEW once for each reference to it, and not at all if it is unreferenced,
//! as PostgreSQL does. The rupg library evaluates the whole row exactly once. It also leaves out some of the
//! row's generated columns, which are computed here.

use std::collections::BTreeSet;

use rupg_analyze::{Expr, ExprKind, Query, Relation, TABLE_OID_ATTNUM};
use rupg_catalog::{Catalog, RelKind, Relation as Table};
use rupg_common::Result;
use rupg_types::Value;

use crate::parse::{
    parsed::not_yet,
    walk::{try_visit_mut, visit_mut},
};

/// The name of the subquery that supplies NEW and OLD to a rewrite rule's action.
pub(crate) const NAME: &str = "*rule*";

/// Returns true if `relation` is the subquery that supplies NEW and OLD to a rewrite rule's action.
pub(crate) fn is_old_new_subquery(relation: &Relation) -> bool {
    relation.name == NAME && relation.oid == 0 && relation.alias.is_none() && relation.cte.is_none()
}

/// Returns the `attnum` of each generated column that the rupg library may leave out of NEW: the virtual ones, and all
/// those of a partitioned table.
fn uncomputed_columns(table: &Table) -> Vec<i16> {
    let is_uncomputed = |kind: u8| kind == b'v' || (kind != 0 && table.kind == RelKind::Partitioned);
    let columns = (1_i16..).zip(&table.columns);
    columns.filter(|(_, column)| is_uncomputed(column.generated)).map(|(attnum, _)| attnum).collect()
}

/// Returns the table whose row NEW the first targets of `rows` are, or `None` after a DELETE. The rows of an INSERT
/// have only the table's name, which is looked up in `inserted`.
fn table_of_new<'a>(rows: &Query, inserted: &BTreeSet<u32>, catalog: &'a Catalog) -> Result<Option<&'a Table>> {
    let Some(first) = rows.relations.first() else { return Ok(None) };
    if first.oid != 0 {
        return Ok(catalog.relation(first.oid).filter(|table| rows.targets.len() == 2 * table.columns.len()));
    }
    let is_match = |table: &&Table| table.name == first.name && table.columns.len() == rows.targets.len();
    let tables = Vec::from_iter(inserted.iter().filter_map(|oid| catalog.relation(*oid)).filter(is_match));
    if tables.len() > 1 && tables.iter().any(|table| !uncomputed_columns(table).is_empty()) {
        return Err(not_yet("a chain of rules through tables of one name with generated columns"));
    }
    Ok(tables.first().copied())
}

/// Gives all generated columns of NEW their values in an analysed rule action. `inserted` has the oids of the relations
/// whose INSERT supplies NEW to it. Fails with 0A000 if two of those cannot be told apart.
pub(crate) fn compute_generated_columns(action: &mut Query, inserted: &BTreeSet<u32>, catalog: &Catalog) -> Result<()> {
    let mut called = Vec::new();
    try_visit_mut(action, |query: &mut Query| -> Result<()> {
        let at = query.relations.iter().position(is_old_new_subquery);
        let Some(rows) = at.and_then(|at| query.relations[at].subquery.as_deref_mut()) else { return Ok(()) };
        let Some(table) = table_of_new(rows, inserted, catalog)? else { return Ok(()) };
        for attnum in uncomputed_columns(table) {
            let Some(generation) = catalog.default_of(table.oid, attnum) else { continue };
            let mut value: Expr = rupg_analyze::node::read(&generation.expr)?;
            value.each_mut(0, &mut |part, _| {
                if let ExprKind::Func(call) = &part.kind {
                    called.push(call.oid);
                }
                let ExprKind::Var(var) = part.kind else { return false };
                if var.attnum == TABLE_OID_ATTNUM {
                    part.kind = ExprKind::Const(Value::Oid(table.oid));
                } else if let Some(input) = usize::try_from(var.attnum - 1).ok().and_then(|at| rows.targets.get(at)) {
                    *part = input.expr.clone();
                }
                true
            });
            rows.targets[attnum as usize - 1].expr = value;
        }
        Ok(())
    })?;
    action.funcs.extend(called);
    Ok(())
}

/// Replaces each reference to a column of NEW in an analysed rule action with that column's expression.
pub(crate) fn inline_new_columns(action: &mut Query) {
    visit_mut(action, &mut |query| {
        let Some(at) = query.relations.iter().position(is_old_new_subquery) else { return };
        // If an INSERT fired the rule, NEW may come from two nested subqueries, because the analyser adds one to
        // compute generated columns. So also inline the columns of the inner subquery.
        let of_insert = |query: &mut Query| {
            if let Some(rows) = query.relations[at].subquery.as_deref_mut()
                && rows.relations.first().is_some_and(|first| first.oid == 0)
            {
                pull_up(rows, 0);
            }
        };
        of_insert(query);
        pull_up(query, at);
        of_insert(query);
    });
}

/// Inlines the output columns of the subquery at FROM position `at` into `query`, if they read no input column. An
/// example is a column default such as `nextval(…)`. Output columns that are no longer referenced become NULL.
fn pull_up(query: &mut Query, at: usize) {
    let Some(mut rows) = query.relations[at].subquery.take() else { return };
    let is_movable = |value: &Expr| {
        let input =
            value.find(0, &mut |part, _| matches!(part.kind, ExprKind::Var(_) | ExprKind::SubLink(_)).then_some(()));
        input.is_none() && value.first_set_call().is_none()
    };
    let mut is_read = vec![false; rows.targets.len()];
    query.each_expr_mut(0, &mut |expr, depth| {
        expr.each_mut(depth, &mut |expr, depth| {
            let ExprKind::Var(var) = expr.kind else { return false };
            if (var.relation, var.levels_up) == (at, depth) {
                match usize::try_from(var.attnum - 1).ok().filter(|column| *column < is_read.len()) {
                    Some(column) if is_movable(&rows.targets[column].expr) => *expr = rows.targets[column].expr.clone(),
                    Some(column) => is_read[column] = true,
                    None => is_read.fill(true),
                }
            }
            true
        });
    });
    for (target, is_read) in rows.targets.iter_mut().zip(is_read) {
        if !is_read && target.expr.first_set_call().is_none() {
            target.expr.kind = ExprKind::Const(Value::Null);
        }
    }
    query.relations[at].subquery = Some(rows);
}
