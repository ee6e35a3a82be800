//! Checks the privileges that an analysed statement needs (manual, 5.7).
//!
//! A relation that is read through a view is checked against the view's owner. The analyser reports that owner in
//! `PermInfo::check_as`. [`AnalyzerCatalog`] records each view as its own owner, so `check_as` is really the view's
//! oid.

use std::ops::Range;

use rupg_analyze::{Expr, ExprKind, FuncForm, PermInfo, Query};
use rupg_common::Result;

use crate::{
    AnalyzerCatalog,
    catalog::authority::{Authority, RelationUse},
    functions::overrides,
    oids::{OWNER, is_system},
    parse::walk::clauses,
    query::system,
    runtime::Runtime,
};

/// The mask of the INSERT, UPDATE and DELETE privilege bits.
pub(crate) const WRITE_PRIVILEGES: u32 = 1 | 4 | 8;

/// Where a statement's text came from: the user, or a stored definition. Stored text needs no schema USAGE check,
/// because that was done when it was stored.
pub(crate) enum StatementOrigin {
    /// The user wrote the whole statement.
    User,
    /// The statement is part of an SQL-standard function body (RETURN or BEGIN ATOMIC).
    StandardBody,
    /// The statement is the result of rule rewriting.
    Rules {
        /// The oids of the tables or views in the chain of rules that produced this statement. The relation of the rule
        /// that fired last comes first.
        rule_relations: Vec<u32>,
        /// Nodes whose source location is at least this offset come from a rule, not from the user's statement.
        offset: usize,
        /// The rules on the statement's target table, as `(table oid, range of source locations in the rule's text)`.
        /// The ranges identify the nodes that come from the rules' WHERE conditions.
        conditions: Vec<(u32, Range<usize>)>,
    },
    /// The statement has writes in WITH, and rules have replaced some of its parts.
    RulesAndWith {
        /// Nodes whose source location is at least this offset come from a rule.
        offset: usize,
    },
}

impl StatementOrigin {
    /// Returns the oids of the tables or views whose rewrite rules produced the statement, starting with the rule that
    /// fired last. Empty if no rule was applied.
    pub(crate) fn rule_relations(&self) -> &[u32] {
        if let StatementOrigin::Rules { rule_relations, .. } = self { rule_relations } else { &[] }
    }
}

/// Returns whose privileges `perm` is checked against. `Some(oid)` means the owner of that view, or of that table with
/// a rule. `None` means the current user.
pub(crate) fn check_as_role(perm: &PermInfo) -> Option<u32> {
    Some(perm.check_as).filter(|view| *view != 0)
}

/// Adds the functions that cast the elements of arrays to those that the statement calls. The analyser omits them.
pub(crate) fn add_element_cast_functions(query: &mut Query) {
    let mut called = Vec::new();
    for (expr, depth) in query.all_exprs(0) {
        expr.find(depth, &mut |expr, _| {
            if let ExprKind::ArrayCoerce { element, .. } = &expr.kind
                && let ExprKind::Func(call) = &element.kind
            {
                called.push(call.oid);
            }
            None::<()>
        });
    }
    query.funcs.extend(called);
}

/// Checks the privileges for the relations and functions that a statement uses.
pub(crate) fn check(query: &Query, names: &AnalyzerCatalog, authority: &dyn Authority) -> Result<()> {
    // Skip the relations read through system views, which belong to the bootstrap superuser.
    for perm in query.perms.iter().filter(|perm| perm.required != 0 && perm.check_as != OWNER) {
        authority.check_relation(&RelationUse {
            relation: if is_system(perm.relid) { system::client_oid(perm.relid) } else { perm.relid },
            name: names.catalog().relation(perm.relid).map_or("", |relation| &relation.name),
            through: check_as_role(perm),
            required: perm.required,
            selected: &perm.selected,
            inserted: &perm.inserted,
            updated: &perm.updated,
        })?;
    }
    query.funcs.iter().try_for_each(|function| authority.check_execute(overrides::original_oid(*function)))
}

/// Checks USAGE on the schemas of the relations and functions that the statement's own text names.
pub(crate) fn check_schemas(
    query: &Query,
    authorship: &StatementOrigin,
    env: &Runtime<'_>,
    authority: &dyn Authority,
) -> Result<()> {
    let end = match authorship {
        StatementOrigin::User => usize::MAX,
        StatementOrigin::StandardBody => return Ok(()),
        StatementOrigin::Rules { offset, .. } | StatementOrigin::RulesAndWith { offset } => *offset,
    };
    let mut named_perms = query.perms.iter().filter(|perm| perm.check_as == 0 && !perm.invoker);
    named_perms.try_for_each(|perm| authority.check_schema_of(perm.relid))?;
    // A write through a view contains copies of the view's WHERE condition and column expressions. The user did not
    // write those, so the user needs no USAGE privilege on the schemas of the functions that they call.
    let is_through_view = query.write.as_ref().is_some_and(|write| write.views > 0);
    let written = query.perms.iter().filter(|perm| is_through_view && perm.required & WRITE_PRIVILEGES != 0);
    let views = Vec::from_iter(written.filter_map(|perm| rupg_analyze::view_query(env, perm.relid).ok()?));
    // The function of a cast is written into the text, but the user need not be able to name it.
    let is_cast = |function: u32| env.names().is_some_and(|names| names.casts.iter().any(|cast| cast.func == function));
    let check = |function: u32| if is_cast(function) { Ok(()) } else { authority.check_schema_of(function) };
    check_calls(query, end, &Vec::from_iter(views.iter().flat_map(Query::exprs)), &check)
}

/// Checks that the user has USAGE on the schema of each function that their SQL text calls. Calls that come from rules
/// (at source location `end` or later) or from views (the expressions `of_views`) are not checked.
fn check_calls(query: &Query, end: usize, of_views: &[&Expr], check: &dyn Fn(u32) -> Result<()>) -> Result<()> {
    let mut next = query.exprs();
    while let Some(expr) = next.pop() {
        let called = match &expr.kind {
            _ if of_views.iter().any(|stored| stored.kind == expr.kind) => continue,
            ExprKind::Func(call) if matches!(call.form, FuncForm::Call | FuncForm::Operator(_)) => Some(call.oid),
            ExprKind::Agg(call) => Some(call.oid),
            ExprKind::Window(call) => Some(call.oid),
            ExprKind::ScalarArrayOp { func, .. } => Some(*func),
            ExprKind::SubLink(link) => check_calls(&link.query, end, &[], check).map(|()| None)?,
            _ => None,
        };
        // Skip calls without a source location: they come from a stored expression, such as a default.
        if let (Some(function), Some(_)) = (called, expr.location.filter(|at| (1..end).contains(at))) {
            check(overrides::original_oid(function)).map_err(|error| error.with_position(expr.location))?;
        }
        next.extend(expr.children());
    }
    for relation in query.relations.iter().filter(|relation| relation.oid == 0) {
        // For a table with generated columns, the analyser moves the written rows into a subquery named after the
        // table. Expressions copied from views may move along, so pass `of_views` down to keep them exempt from the
        // check.
        let is_same_write = relation.alias.is_none()
            && relation.cte.is_none()
            && query.write.as_ref().is_some_and(|write| write.name == relation.name);
        let of_views = if is_same_write { of_views } else { &[] };
        relation.subquery.iter().try_for_each(|inner| check_calls(inner, end, of_views, check))?;
    }
    query.ctes.iter().try_for_each(|cte| check_calls(&cte.query, end, &[], check))?;
    clauses(query).try_for_each(|clause| check_calls(clause, end, of_views, check))
}
