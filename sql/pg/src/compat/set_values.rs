//! Allows set-returning functions in the single VALUES row of an INSERT, as PostgreSQL does. The rupg library fails
//! with 0A000.
//!
//! ```text
//!   INSERT INTO t VALUES (generate_series(1, 3), 'a')     →     INSERT INTO t SELECT generate_series(1, 3), 'a'
//! ```
//!
//! A select list cannot contain DEFAULT, so a row with that keyword still fails.

use rupg_pgcatalog::builtin;
use rupg_sql::nodes::{InsertStmt, List, Node};

use super::{rows::row_expansion, source::scope::strings};
use crate::parse::{
    in_lists::push_children,
    tokens::{Edits, Tokens},
};

/// Returns true if the INSERT has a single VALUES row, and that row calls any function. This is a quick test for
/// whether the row might call a set-returning function.
pub(crate) fn has_call(insert: &mut InsertStmt) -> bool {
    only_row(insert).is_some_and(|row| row.iter_mut().flatten().any(|item| calls_function(item, |_| true)))
}

/// Rewrites `INSERT … VALUES (…)` to `INSERT … SELECT …` if the row may call a set-returning function, which the rupg
/// library rejects in VALUES.
pub(crate) fn rewrite_values_as_select(insert: &mut InsertStmt, tokens: &Tokens<'_>, edits: &mut Edits) {
    let may_return_set =
        |item: &mut Node| calls_function(item, |name| builtin::procs_named(name).any(|function| function.retset));
    if let Some(row) = only_row(insert)
        && let Some((keyword, _)) = row_expansion::find_values_list(std::slice::from_mut(row), may_return_set, tokens)
    {
        row_expansion::write_as_select(keyword, tokens, edits);
    }
}

fn only_row(insert: &mut InsertStmt) -> Option<&mut List> {
    let Some(Node::SelectStmt(source)) = &mut insert.selectStmt else { return None };
    let [Some(Node::List(row))] = &mut source.valuesLists[..] else { return None };
    (!row.iter().any(|item| matches!(item, Some(Node::SetToDefault(_))))).then_some(row)
}

/// Returns true if the expression, excluding its subqueries, calls a function whose name `is_wanted` accepts.
fn calls_function(expression: &mut Node, is_wanted: fn(&str) -> bool) -> bool {
    let mut open = vec![expression];
    while let Some(node) = open.pop() {
        match &*node {
            Node::FuncCall(call) if strings(&call.funcname).last().is_some_and(is_wanted) => return true,
            Node::SelectStmt(_) => {}
            _ => push_children(node, &mut open),
        }
    }
    false
}
