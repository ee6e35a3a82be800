//! The fields `f1`, `f2` and so on of an anonymous row (manual, 8.16.5), which the rupg library does not know.
//!
//! ```text
//!   SELECT (ROW(a, b)).f2      →      SELECT b AS f2
//!   SELECT (ROW(a, b)).*       →      SELECT a AS f1, b AS f2
//! ```

use rupg_analyze::figure_colname;
use rupg_common::Error;
use rupg_sql::nodes::{A_Indirection, List, Node, ResTarget};

use crate::{
    compat::source::scope::is_star,
    parse::{parsed::not_yet, walk::each_node},
};

/// Returns the position, from 0, of the field of an anonymous row that has this name.
fn field_position(name: &str) -> Option<usize> {
    let number = name.strip_prefix('f').filter(|digits| !digits.starts_with(['0', '+']))?;
    number.parse::<usize>().ok()?.checked_sub(1)
}

/// If a selection starts from a row constructor, returns its fields.
fn constructor_fields(selection: &A_Indirection) -> Option<&List> {
    let Some(Node::RowExpr(row)) = &selection.arg else { return None };
    Some(&row.args).filter(|fields| !fields.iter().flatten().any(is_star))
}

/// If `node` selects one field of a row constructor, returns that field.
fn selected_field(node: &Node) -> Option<Node> {
    let Node::A_Indirection(selection) = node else { return None };
    let (Some(Node::String(name)), rest) = selection.indirection.split_first()? else { return None };
    let (mut others, at) = (constructor_fields(selection)?.clone(), field_position(name)?);
    let field = others.get_mut(at)?.take()?;
    // The other fields are dropped, so they must have no aggregate or set-returning function, which shapes the result.
    let mut has_call = false;
    each_node(&mut Node::List(others), &mut |part| has_call |= matches!(part, Node::FuncCall(_)));
    (!has_call).then_some(())?;
    let remaining = |field| A_Indirection { arg: Some(field), indirection: rest.to_vec() };
    Some(if rest.is_empty() { field } else { Node::A_Indirection(Box::new(remaining(field))) })
}

/// If an item of a select list is `(ROW(…)).*`, returns the items that it stands for.
fn expand_star(item: &Option<Node>) -> Option<List> {
    let Some(Node::ResTarget(target)) = item else { return None };
    let Some(Node::A_Indirection(selection)) = &target.val else { return None };
    let [Some(Node::A_Star(_))] = &selection.indirection[..] else { return None };
    let column = |(field, number): (&Option<Node>, usize)| {
        let name = Some(format!("f{number}").into());
        Some(Node::ResTarget(Box::new(ResTarget { name, val: field.clone(), ..ResTarget::clone(target) })))
    };
    Some(constructor_fields(selection)?.iter().zip(1..).map(column).collect())
}

/// Replaces the selections from row constructors with the selected fields. Returns `false` if there is none.
pub(crate) fn select_fields(statement: &mut Node) -> bool {
    let mut is_changed = false;
    each_node(statement, &mut |node| {
        if let Some(field) = selected_field(node) {
            (*node, is_changed) = (field, true);
        }
        match node {
            Node::SelectStmt(select) if select.targetList.iter().any(|item| expand_star(item).is_some()) => {
                let items = std::mem::take(&mut select.targetList).into_iter();
                select.targetList = items.flat_map(|item| expand_star(&item).unwrap_or_else(|| vec![item])).collect();
                is_changed = true;
            }
            // Set the output column's name explicitly, so that the rewrite does not change it.
            Node::ResTarget(target)
                if target.name.is_none() && target.val.as_ref().and_then(selected_field).is_some() =>
            {
                target.name = Some(figure_colname(target.val.as_ref()).into());
            }
            _ => {}
        }
    });
    is_changed
}

/// If `error` says that a record lacks a field such as `f1`, returns the error 0A000 to report instead.
pub(crate) fn unsupported_error(error: &Error) -> Option<Error> {
    let rest = error.message().strip_prefix("could not identify column \"")?;
    field_position(rest.strip_suffix("\" in record data type")?)?;
    Some(not_yet("a field of an anonymous row in this place").with_position(error.position()))
}
