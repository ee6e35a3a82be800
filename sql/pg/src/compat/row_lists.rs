//! Makes `(a, b) IN ((1, 2), (3, 4))` compare field by field. The rupg library compares whole records, for which NULL
//! equals NULL.
//!
//! This is the text-level equivalent of [`crate::parse::in_lists`], for stored definitions and function bodies.

use rupg_sql::nodes::Node;

use crate::parse::tokens::{Edits, Tokens};

/// The tokens after which a parenthesis can start the left operand of IN.
const BEFORE_OPERAND: &str = "( , := when then else return select where having on and or not";

/// Rewrites each IN list of rows as row comparisons joined by OR, or by AND for NOT IN.
pub(crate) fn spell_out(tokens: &Tokens<'_>, edits: &mut Edits) {
    let before = Vec::from_iter(BEFORE_OPERAND.split(' '));
    let text = |start: usize, end: usize| &tokens.text[tokens.span(start..end)];
    for start in (1..tokens.all.len()).filter(|at| tokens.is(*at, &["(", "row"]) && tokens.is(at - 1, &before)) {
        let end = tokens.until(start + 1 + usize::from(tokens.word(start) != "("), &[]) + 1;
        let excludes = tokens.is(end, &["not"]);
        let open = end + 1 + usize::from(excludes);
        if !tokens.is(open - 1, &["in"]) || !is_row_list(text(start, tokens.until(open + 1, &[]) + 1)) {
            continue;
        }
        let (operator, junction) = if excludes { ("<>", "AND") } else { ("=", "OR") };
        edits.append(tokens, start - 1, " (".to_owned());
        edits.replace(tokens.span(end..open + 1), format!(" {operator} "));
        let mut comma = tokens.until(open + 1, &[","]);
        while tokens.word(comma) == "," {
            edits.replace(tokens.span(comma..comma + 1), format!(" {junction} {} {operator} ", text(start, end)));
            comma = tokens.until(comma + 1, &[","]);
        }
    }
}

fn is_row_list(expression: &str) -> bool {
    let Ok(Node::SelectStmt(select)) = rupg_sql::parse_plpgsql_expr(expression) else { return false };
    let [Some(Node::ResTarget(target))] = &select.targetList[..] else { return false };
    matches!(&target.val, Some(Node::A_Expr(list)) if matches!(list.lexpr, Some(Node::RowExpr(_))))
}
