//! The privileges that an analysed statement needs (manual, 5.7).
//!
//! In [`Names`] each view is its own owner. So the analyser's `check_as` is the oid of the view that a relation is read through.

use rupg_analyze::{ExprKind, FuncForm, PermInfo, Query};
use rupg_common::Result;

use crate::{
    Names,
    authority::{Authority, RelationUse},
    oids::{OWNER, is_system},
    own, system,
    walk::clauses,
};

/// Who has written the parts of a statement. The schemas of a stored part were checked when it was stored.
pub(crate) enum Authorship {
    /// The user has written all of it.
    User,
    /// It belongs to a RETURN or BEGIN ATOMIC body.
    StandardBody,
    /// Rules have rewritten it.
    Rules {
        /// The relation of the rule that has the statement as its action, then that of the action which has fired this rule, and so on.
        rule_relations: Vec<u32>,
        /// The least location in a rule's text.
        offset: usize,
    },
}

impl Authorship {
    /// The relations whose owners' privileges and policies count, from the outermost statement inwards.
    pub(crate) fn rule_relations(&self) -> &[u32] {
        if let Authorship::Rules { rule_relations, .. } = self { rule_relations } else { &[] }
    }
}

/// The view, or the relation of a rule, whose owner needs the privileges of `perm`.
pub(crate) fn through(perm: &PermInfo) -> Option<u32> {
    Some(perm.check_as).filter(|view| *view != 0)
}

/// Checks the relations and the functions of a statement.
pub(crate) fn check(query: &Query, names: &Names, authority: &dyn Authority) -> Result<()> {
    // System views belong to the bootstrap superuser.
    for perm in query.perms.iter().filter(|perm| perm.required != 0 && perm.check_as != OWNER) {
        authority.check_relation(&RelationUse {
            relation: if is_system(perm.relid) { system::shown_oid(perm.relid) } else { perm.relid },
            name: names.catalog().relation(perm.relid).map_or("", |relation| &relation.name),
            through: through(perm),
            required: perm.required,
            selected: &perm.selected,
            inserted: &perm.inserted,
            updated: &perm.updated,
        })?;
    }
    query.funcs.iter().try_for_each(|function| authority.check_execute(own::original(*function)))
}

/// Checks USAGE on the schemas of the relations and functions that the statement's own text names.
pub(crate) fn check_schemas(query: &Query, authorship: &Authorship, authority: &dyn Authority) -> Result<()> {
    let end = match authorship {
        Authorship::User => usize::MAX,
        Authorship::StandardBody => return Ok(()),
        Authorship::Rules { offset, .. } => *offset,
    };
    let mut named = query.perms.iter().filter(|perm| perm.check_as == 0 && !perm.invoker);
    named.try_for_each(|perm| authority.check_schema_of(perm.relid))?;
    check_calls(query, end, authority)
}

/// Checks the calls whose locations are less than `end`.
fn check_calls(query: &Query, end: usize, authority: &dyn Authority) -> Result<()> {
    let mut next = query.exprs();
    while let Some(expr) = next.pop() {
        let called = match &expr.kind {
            ExprKind::Func(call) if matches!(call.form, FuncForm::Call | FuncForm::Operator(_)) => Some(call.oid),
            ExprKind::Agg(call) => Some(call.oid),
            ExprKind::Window(call) => Some(call.oid),
            ExprKind::ScalarArrayOp { func, .. } => Some(*func),
            ExprKind::SubLink(link) => check_calls(&link.query, end, authority).map(|()| None)?,
            _ => None,
        };
        // A stored expression, such as a default, has no location.
        if let (Some(function), Some(_)) = (called, expr.location.filter(|location| *location < end)) {
            authority.check_schema_of(own::original(function)).map_err(|error| error.with_position(expr.location))?;
        }
        next.extend(expr.children());
    }
    let written = query.relations.iter().filter(|relation| relation.oid == 0);
    let inner = written.filter_map(|relation| relation.subquery.as_deref());
    let mut inner = inner.chain(query.ctes.iter().map(|cte| &*cte.query)).chain(clauses(query));
    inner.try_for_each(|inner| check_calls(inner, end, authority))
}
