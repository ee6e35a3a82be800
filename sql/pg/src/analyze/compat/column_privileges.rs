//! Corrects three faults in the rupg library's column privileges. For an INSERT without a column list, rupg requires the
//! INSERT privilege on all columns. It fails to require SELECT on the columns read from EXCLUDED. In a write through a
//! view, it infers the view's columns that are read from those of the base table, which misjudges subqueries.

use std::collections::BTreeSet;

use rupg_analyze::{Env, Expr, ExprKind, MergeCommand, Params, Query, Write, WriteKind};
use rupg_sql::nodes::Node;

use crate::{
    AnalyzerCatalog,
    analyze::{binding::full_name, privileges},
    parse::{
        parsed::parse,
        walk::{each_node, visit},
    },
    runtime::Runtime,
};

/// The bits of the INSERT and SELECT privileges in `PermInfo::required`.
const INSERT: u32 = 1;
const SELECT: u32 = 2;

/// Returns the INSERT, UPDATE, DELETE or MERGE parts of a statement, including those in its WITH queries.
fn writes(query: &Query) -> impl Iterator<Item = (&Query, &Write)> {
    let all = query.ctes.iter().map(|cte| &*cte.query).chain([query]);
    all.filter_map(|query| Some((query, query.write.as_ref()?)))
}

/// Drops the INSERT privilege requirement for trailing columns that an INSERT gives no value for, such as `b` when
/// `VALUES (1)` is inserted into `t (a, b)`.
///
/// Does nothing if the user has all the privileges anyway. Also does nothing if the parse tree `source` has the keyword
/// DEFAULT, because an explicit DEFAULT does need the privilege.
pub(crate) fn exempt_defaulted_columns(
    query: &mut Query,
    source: Option<&Node>,
    names: &AnalyzerCatalog,
    runtime: &Runtime<'_>,
) {
    if query.perms.iter().all(|perm| perm.inserted.len() < 2)
        || runtime.authority().is_none_or(|authority| privileges::check(query, names, &*authority).is_ok())
        || source.is_some_and(has_default_keyword)
    {
        return;
    }
    let mut perms = std::mem::take(&mut query.perms);
    for perm in perms.iter_mut().filter(|perm| perm.required & INSERT != 0 && perm.check_as == 0 && !perm.invoker) {
        if let Some(count) = last_supplied_column(query, perm.relid, names, runtime) {
            perm.inserted.retain(|number| usize::from(number.unsigned_abs()) <= count);
        }
    }
    query.perms = perms;
}

fn has_default_keyword(statement: &Node) -> bool {
    let mut found = false;
    each_node(&mut statement.clone(), &mut |node| found |= matches!(node, Node::SetToDefault(_)));
    found
}

/// Returns the 1-based position of the last column of `table` for which the INSERT or MERGE supplies a value other than
/// the column's default.
fn last_supplied_column(query: &Query, table: u32, names: &AnalyzerCatalog, runtime: &Runtime<'_>) -> Option<usize> {
    let relation = names.catalog().relation(table)?;
    let name = full_name(names.catalog(), relation.namespace, &relation.name)?;
    let parsed = parse(&format!("INSERT INTO {name} DEFAULT VALUES")).ok()?.pop()?;
    let defaults = rupg_analyze::analyze(&parsed.node, runtime, &Params::default()).ok()?;
    let mut rows: Vec<&Query> = Vec::new();
    for (query, write) in writes(query).filter(|(_, write)| write.table == table) {
        let clauses = write.merge.iter().flat_map(|merge| &merge.clauses);
        rows.extend(clauses.filter(|clause| clause.command == MergeCommand::Insert).map(|clause| &*clause.query));
        rows.extend((write.kind == WriteKind::Insert).then_some(query));
    }
    let default = |at: usize| new_value(&defaults, at, &relation.name);
    let is_given = |at: &usize| rows.iter().any(|row| new_value(row, *at, &relation.name) != default(*at));
    (0..relation.columns.len()).rfind(is_given).map(|at| at + 1)
}

/// Returns the expression for column `at` of a new row, looking through the wrapper subquery that the analyser adds for
/// checks and generated columns.
fn new_value<'a>(row: &'a Query, at: usize, table: &str) -> Option<&'a Expr> {
    let value = &row.targets.get(at)?.expr;
    let ExprKind::Var(var) = &value.kind else { return Some(value) };
    let wrapped = row.relations.get(var.relation).filter(|inner| inner.name == table && inner.alias.is_none());
    match (wrapped.and_then(|inner| inner.subquery.as_deref()), usize::try_from(var.attnum - 1)) {
        (Some(inner), Ok(at)) => new_value(inner, at, table),
        _ => Some(value),
    }
}

/// Makes the statement require the SELECT privilege on the columns that ON CONFLICT DO UPDATE reads from EXCLUDED.
pub(crate) fn require_excluded_select(query: &mut Query, env: &dyn Env) {
    let mut perms = std::mem::take(&mut query.perms);
    for (_, write) in writes(query) {
        let read = excluded_columns(write);
        for perm in perms.iter_mut().filter(|perm| perm.required & INSERT != 0 && !read.is_empty()) {
            if perm.relid == write.table {
                perm.selected.extend(read.iter().copied());
            } else if write.views > 0
                && let Ok(Some(view)) = rupg_analyze::view_query(env, perm.relid)
            {
                let is_read =
                    |number: &i16| base_column(&view, *number, write.table).is_some_and(|base| read.contains(&base));
                perm.selected.extend((1i16..).take(view.targets.len()).filter(is_read));
            }
            perm.required |= if perm.selected.is_empty() { 0 } else { SELECT };
        }
    }
    query.perms = perms;
}

/// Returns the `attnum` of each column that ON CONFLICT DO UPDATE reads from EXCLUDED, with 0 for the whole row.
fn excluded_columns(write: &Write) -> BTreeSet<i16> {
    let mut read = BTreeSet::new();
    let Some(update) = write.on_conflict.as_ref().and_then(|clause| clause.update.as_deref()) else { return read };
    visit(update, &mut |query| {
        if query.relations.get(1).is_some_and(|second| second.name == "excluded" && second.oid == write.table) {
            for expr in query.exprs() {
                expr.find(0, &mut |expr, depth| {
                    if let ExprKind::Var(var) = &expr.kind
                        && (var.relation, var.levels_up) == (1, depth)
                    {
                        read.insert(var.attnum);
                    }
                    None::<()>
                });
            }
        }
    });
    read
}

/// Maps column `number` of an updatable view to the number of the underlying column in `table`.
fn base_column(view: &Query, number: i16, table: u32) -> Option<i16> {
    let ExprKind::Var(var) = &view.targets.get(usize::try_from(number - 1).ok()?)?.expr.kind else { return None };
    let relation = view.relations.get(var.relation)?;
    if relation.oid == table { Some(var.attnum) } else { base_column(relation.subquery.as_deref()?, var.attnum, table) }
}

/// The result type of a subquery and the oids of its relations. Both stay the same in every copy of the subquery.
type SubquerySignature = (u32, Vec<u32>);

fn subquery_signature(expr: &Expr) -> Option<SubquerySignature> {
    let ExprKind::SubLink(link) = &expr.kind else { return None };
    Some((expr.ty, link.query.relations.iter().map(|relation| relation.oid).collect()))
}

/// Makes a write through a view require SELECT on a column with subqueries if, and only if, it has such subqueries.
/// They run with the privileges of the view's owner.
pub(crate) fn require_subquery_select(query: &mut Query, env: &dyn Env) {
    if writes(query).all(|(_, write)| write.views == 0) {
        return;
    }
    let tables = Vec::from_iter(writes(query).map(|(_, write)| write.table));
    let mut present = BTreeSet::new();
    visit(query, &mut |query| {
        for expr in query.exprs() {
            expr.find(0, &mut |expr, _| {
                present.extend(subquery_signature(expr));
                None::<()>
            });
        }
    });
    for perm in &mut query.perms {
        let is_target = perm.required & privileges::WRITE_PRIVILEGES != 0 && perm.check_as == 0 && !perm.invoker;
        if is_target
            && !tables.contains(&perm.relid)
            && let Ok(Some(view)) = rupg_analyze::view_query(env, perm.relid)
        {
            for (number, target) in (1i16..).zip(&view.targets).filter(|(_, target)| !target.junk) {
                let mut own = BTreeSet::new();
                add_subqueries(&view, &target.expr, &tables, &mut own);
                if !own.is_subset(&present) {
                    perm.selected.remove(&number);
                } else if !own.is_empty() {
                    perm.selected.insert(number);
                    perm.required |= SELECT;
                }
            }
        }
    }
}

/// Adds to `found` the subqueries of `column`, an expression of `view`, and those of the columns that it reads from the
/// views between `view` and one of the written `tables`.
fn add_subqueries(view: &Query, column: &Expr, tables: &[u32], found: &mut BTreeSet<SubquerySignature>) {
    column.find(0, &mut |expr, depth| {
        found.extend(subquery_signature(expr));
        if let ExprKind::Var(var) = &expr.kind
            && var.levels_up == depth
            && let Some(relation) = view.relations.get(var.relation).filter(|inner| !tables.contains(&inner.oid))
            && let Some(inner) = relation.subquery.as_deref()
            && let Some(target) = usize::try_from(var.attnum - 1).ok().and_then(|at| inner.targets.get(at))
        {
            add_subqueries(inner, &target.expr, tables, found);
        }
        None::<()>
    });
}
