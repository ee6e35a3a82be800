//! Corrects `ON CONFLICT DO UPDATE SET c = DEFAULT` on a view. The rupg library falls back to the table's default, but
//! PostgreSQL uses only the default of the view or of the column's type.

use rupg_analyze::Env;
use rupg_sql::nodes::{InsertStmt, Node};

use crate::parse::tokens::{Edits, Tokens};

/// The columns that DO UPDATE sets to DEFAULT, with the location of each keyword.
pub(crate) fn default_assignments(insert: &InsertStmt) -> Vec<(&str, i32)> {
    let mut found = Vec::new();
    for target in insert.onConflictClause.iter().flat_map(|clause| &clause.targetList) {
        let Some(Node::ResTarget(target)) = target else { continue };
        let value = match &target.val {
            Some(Node::MultiAssignRef(multi)) => match (&multi.source, usize::try_from(multi.colno - 1)) {
                (Some(Node::RowExpr(row)), Ok(at)) => row.args.get(at).and_then(Option::as_ref),
                _ => None,
            },
            value => value.as_ref(),
        };
        if let (Some(name), Some(Node::SetToDefault(keyword))) = (target.name.as_deref(), value)
            && target.indirection.is_empty()
        {
            found.push((name, keyword.location));
        }
    }
    found
}

/// Rewrites `ON CONFLICT DO UPDATE SET c = DEFAULT` on a view whose column `c` has no default. DEFAULT becomes the
/// default of the column's type, or NULL. The rupg library would wrongly use the base table's default.
pub(crate) fn rewrite_default_assignments(insert: &InsertStmt, env: &dyn Env, tokens: &Tokens<'_>, edits: &mut Edits) {
    for (column, location) in default_assignments(insert) {
        if let (Some(at), Some(value)) = (tokens.token_index(location), type_default(insert, column, env)) {
            edits.replace(tokens.span(at..at + 1), format!(" ({value}) "));
        }
    }
}

fn type_default(insert: &InsertStmt, column: &str, env: &dyn Env) -> Option<String> {
    let (name, catalog) = (insert.relation.as_deref()?, env.catalog()?);
    let parts = Vec::from_iter(name.schemaname.as_deref().into_iter().chain(name.relname.as_deref()));
    let view = catalog.relation(rupg_analyze::relation_by_names(env, &parts).ok()??)?;
    let at = view.columns.iter().position(|candidate| candidate.name == column)?;
    if view.view.is_none() || catalog.default_of(view.oid, i16::try_from(at + 1).ok()?).is_some() {
        return None;
    }
    let default =
        catalog.type_by_oid(view.columns[at].ty).and_then(|type_row| type_row.domain.as_ref()?.default.clone());
    default.map_or_else(|| Some("NULL".to_owned()), |stored| env.deparse(&stored, view.oid).ok())
}
