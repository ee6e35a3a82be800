//! Applies [`crate::parse::in_lists`] to the text of stored definitions and function bodies, which the rupg library
//! parses itself.

use std::{borrow::Cow, ops::Range};

use rupg_sql::nodes::{A_Expr, A_Expr_Kind, Node};

use crate::parse::{
    collate::{operand_start, push_expr_children},
    in_lists,
    tokens::Tokens,
};

/// Writes out as comparisons the IN lists of `text` that the rupg library would evaluate differently from PostgreSQL.
/// Returns a text with a syntax error unchanged.
pub(crate) fn expand_in_lists(text: &str) -> Cow<'_, str> {
    let Some(edited) = rupg_sql::parse(text).ok().and_then(|(statements, _)| {
        let mut lists = Vec::new();
        statements.into_iter().flatten().for_each(|mut statement| collect_in_lists(&mut statement, &mut lists));
        let (tokens, mut edited, mut limit) = (Tokens::new(text), text.to_owned(), usize::MAX);
        let mut edits = Vec::from_iter(lists.iter().filter_map(|list| comparisons(list, &tokens)));
        // From the end of the text backwards. A list around one that was just edited waits for the next pass.
        edits.sort_by_key(|(range, _)| std::cmp::Reverse((range.start, std::cmp::Reverse(range.end))));
        for (range, replacement) in edits {
            if range.end <= limit {
                limit = range.start;
                edited.replace_range(range, &replacement);
            }
        }
        (limit != usize::MAX).then_some(edited)
    }) else {
        return Cow::Borrowed(text);
    };
    Cow::Owned(expand_in_lists(&edited).into_owned())
}

fn collect_in_lists(node: &mut Node, lists: &mut Vec<A_Expr>) {
    if let Node::A_Expr(list) = node
        && list.kind == A_Expr_Kind::AEXPR_IN
        && in_lists::separately_compared_items(list).is_some()
    {
        lists.push(A_Expr::clone(list));
    }
    let mut inner = Vec::new();
    push_expr_children(node, &mut inner);
    inner.into_iter().for_each(|inner| collect_in_lists(inner, lists));
}

/// Returns the byte range of `x IN (…)`, and the comparisons that replace it.
fn comparisons(list: &A_Expr, tokens: &Tokens<'_>) -> Option<(Range<usize>, String)> {
    let keyword = tokens.token_index(list.location)?;
    let (first, excludes) =
        (operand_start(tokens, list.lexpr.as_ref()?, keyword)?, tokens.is_any_of(keyword, &["not"]));
    let (membership, operator, junction) = if excludes { ("NOT IN", "<>", " AND ") } else { ("IN", "=", " OR ") };
    let text = |range: Range<usize>| &tokens.text[tokens.span(range)];
    let (operand, mut end) = (text(first..keyword), keyword + 1 + usize::from(excludes));
    // In a bound text, comments behind the keyword mark its operators.
    let gaps = (keyword..end).map(|at| &tokens.text[tokens.span(at..at + 1).end..tokens.span(at + 1..at + 2).start]);
    let markers = String::from_iter(gaps.filter(|gap| !gap.trim().is_empty()));
    let (mut terms, mut together) = (Vec::new(), Vec::new());
    for is_single in in_lists::separately_compared_items(list)? {
        let start = end + 1;
        end = tokens.scan_until(start, &[","]);
        match is_single {
            true => terms.push(format!("({operand}) {operator} ({})", text(start..end))),
            false => together.push(text(start..end)),
        }
    }
    if !together.is_empty() {
        terms.insert(0, format!("({operand}) {membership} ({})", together.join(", ")));
    }
    Some((tokens.span(first..end + 1), format!(" ({markers}{})", terms.join(junction))))
}

#[cfg(test)]
mod tests {
    use super::expand_in_lists;

    #[test]
    fn lists_may_nest() {
        assert_eq!(expand_in_lists("SELECT a IN (1, 2), b IN (c)"), "SELECT a IN (1, 2), b IN (c)");
        assert_eq!(
            expand_in_lists("SELECT (a) + 1 NOT IN (1, b, 2)"),
            "SELECT  (((a) + 1) NOT IN (1, 2) AND ((a) + 1) <> (b))"
        );
        assert_eq!(
            expand_in_lists("SELECT x IN (y, (a, b) IN ((1, 2)))"),
            "SELECT  ((x) = (y) OR (x) = ((((a, b)) = ((1, 2)))))"
        );
    }
}
