//! Adds what the rupg library's deparser omits: locking clauses, and the casts without which a text would be parsed
//! differently. Before deparsing, each place gets a marked COALESCE. In the resulting text, that becomes the clause:
//!
//! ```text
//!   COALESCE('*cast*'::text, t.*, NULL::t)                              t.*::t
//!   LIMIT COALESCE('*locks*'::text, 'FOR UPDATE OF %'::text, t.*, 3)    LIMIT 3 FOR UPDATE OF t
//! ```

use rupg_analyze::{Expr, ExprKind, Query, SubLinkKind, Var, strength_name};
use rupg_sql::nodes::LockClauseStrength;
use rupg_types::{Value, oid};

use crate::{
    compat::wait_policy::{self, WaitPolicy},
    parse::{
        tokens::{Edits, Tokens},
        walk::visit_mut,
    },
};

const CAST: &str = "*cast*";
const LOCKS: &str = "*locks*";

fn constant(text: &str) -> Expr {
    Expr::new(ExprKind::Const(Value::Text(text.to_owned())), oid::TEXT)
}

fn add_cast(expr: &mut Expr) {
    expr.kind =
        ExprKind::Coalesce(vec![constant(CAST), expr.clone(), Expr::new(ExprKind::Const(Value::Null), expr.ty)]);
}

/// In a list, `t.*` without a cast would stand for the columns of the row.
fn cast_whole_rows(list: &mut [Expr]) {
    list.iter_mut().filter(|item| matches!(&item.kind, ExprKind::Var(var) if var.attnum == 0)).for_each(add_cast);
}

fn is_scalar_subquery(expr: &Expr) -> bool {
    matches!(&expr.kind, ExprKind::SubLink(link) if matches!(link.kind, SubLinkKind::Expr))
}

fn mark_casts(expr: &mut Expr) {
    match &mut expr.kind {
        ExprKind::Row(fields, _) => cast_whole_rows(fields),
        ExprKind::RowCompare(comparison) => {
            for pair in &mut comparison.ops {
                if let ExprKind::Func(call) = &mut pair.kind {
                    cast_whole_rows(&mut call.args);
                }
            }
        }
        // Without a cast, `ANY ((SELECT …))` would compare with the subquery's rows, not with its one array.
        ExprKind::ScalarArrayOp { args, .. } => {
            args.iter_mut().skip(1).filter(|array| is_scalar_subquery(array)).for_each(add_cast);
        }
        _ => {}
    }
}

/// Removes the row marks that a subquery has only because the query around it locks it with `strength`.
fn remove_inherited_marks(query: &mut Query, strength: LockClauseStrength) {
    for mark in std::mem::take(&mut query.row_marks) {
        if mark.strength != strength {
            query.row_marks.push(mark);
        } else if let Some(inner) = query.relations[mark.relation].subquery.as_deref_mut() {
            remove_inherited_marks(inner, strength);
        }
    }
}

fn mark_locks(query: &mut Query) {
    let mut arguments = vec![constant(LOCKS)];
    for mark in std::mem::take(&mut query.row_marks) {
        let (strength, policy) = wait_policy::unpack_row_mark(mark.strength);
        let wait = match policy {
            WaitPolicy::Block => "",
            WaitPolicy::Skip => " SKIP LOCKED",
            WaitPolicy::Error => " NOWAIT",
        };
        let row = Var { relation: mark.relation, attnum: 0, levels_up: 0 };
        arguments.push(constant(&format!("{} OF %{wait}", strength_name(strength))));
        arguments.push(Expr::new(ExprKind::Var(row), oid::RECORD));
        if let Some(inner) = query.relations[mark.relation].subquery.as_deref_mut() {
            remove_inherited_marks(inner, mark.strength);
        }
    }
    if arguments.len() > 1 {
        arguments.extend(query.limit.as_ref().map(|limit| limit.strip_implicit().clone()));
        query.limit = Some(Expr::new(ExprKind::Coalesce(arguments), oid::INT8));
    }
}

/// Adds the markers to a query, which is afterwards good only for deparsing.
pub(super) fn add_markers(query: &mut Query) {
    visit_mut(query, &mut |query| {
        for expr in query.exprs_mut() {
            expr.each_mut(0, &mut |expr, depth| {
                if depth == 0 {
                    mark_casts(expr);
                }
                depth > 0
            });
        }
        let rows = query.relations.iter_mut().filter_map(|relation| relation.values.as_mut()).flatten();
        rows.for_each(|row| cast_whole_rows(row));
        mark_locks(query);
    });
}

/// Adds the edits for a marker of locks. Its COALESCE is token `call`, and its further arguments begin at `at`.
fn add_lock_edits(tokens: &Tokens<'_>, call: usize, mut at: usize, edits: &mut Edits) {
    let (start, end) = (|at: usize| tokens.span(at..at + 1).start, |at: usize| tokens.span(at..at + 1).end);
    let (has_ties, close) = (tokens.word(call - 1) == "(", tokens.scan_until(at, &[]));
    let keyword = call - if has_ties { 3 } else { 1 };
    let (indent, mut clauses) = (&tokens.text[end(keyword - 1)..start(keyword)], String::new());
    // Each clause has the tokens `'…' :: text , name . * ,`.
    while at < close && tokens.word(at).starts_with("'FOR ") {
        clauses += &format!("{indent}{}", tokens.word(at).trim_matches('\'').replace('%', tokens.word(at + 4)));
        at += 8;
    }
    if at > close {
        return edits.replace(end(keyword - 1)..end(close), clauses);
    }
    edits.replace(start(call)..start(at), String::new());
    if has_ties {
        edits.replace(tokens.span(close..close + 5), format!(") ROWS WITH TIES{clauses}"));
    } else {
        edits.replace(tokens.span(close..close + 1), clauses);
    }
}

/// Replaces the markers in a deparsed text.
pub(super) fn replace_markers(text: String) -> String {
    let (tokens, mut edits) = (Tokens::new(&text), Edits::default());
    let (start, end) = (|at: usize| tokens.span(at..at + 1).start, |at: usize| tokens.span(at..at + 1).end);
    for call in (0..tokens.all.len()).filter(|at| tokens.word(*at) == "COALESCE") {
        // The marker has the tokens `COALESCE ( '…' :: text ,`.
        let (marker, first) = (tokens.word(call + 2).trim_matches('\''), call + 6);
        if marker == LOCKS
            && matches!(tokens.word(call.wrapping_sub(1)), "LIMIT" | "(")
            && tokens.word(first).starts_with("'FOR ")
        {
            add_lock_edits(&tokens, call, first, &mut edits);
        } else if marker == CAST && tokens.word(tokens.scan_until(first, &[","]) + 1) == "NULL" {
            let (comma, close) = (tokens.scan_until(first, &[","]), tokens.scan_until(first, &[]));
            edits.replace(start(call)..start(first), String::new());
            edits.replace(start(comma)..end(comma + 1), String::new());
            edits.replace(tokens.span(close..close + 1), String::new());
        }
    }
    let written = edits.apply(&text);
    written.unwrap_or_else(|| text.clone())
}
