//! Expands `row.*` in VALUES to the row's fields (manual, 8.16.5). The rupg library treats it as one value, and also
//! cannot expand a record variable or an argument of an SQL function.
//!
//! ```text
//!   VALUES (DEFAULT, NEW.*)            →   VALUES (DEFAULT, NEW.a, NEW.b)      the fields are known
//!   INSERT INTO t VALUES (1, $1.*)     →   INSERT INTO t SELECT 1, $1.*        only the analyser knows them
//! ```
//!
//! Any other form is rewritten so that the analyser fails with 0A000, `row expansion via "*" is not supported here`.

use std::{collections::BTreeSet, ops::Range};

use rupg_sql::nodes::{ColumnRef, List, Node};

use crate::{
    compat::source::scope::{ColumnNames, NameScope, is_star},
    parse::{
        tokens::{Edits, Tokens},
        walk::each_node,
    },
};

/// The token range of each item, for each row of a VALUES list.
type RowTokens = Vec<Vec<Range<usize>>>;

/// Expands `variable.*` in a select list or in `ROW()`.
pub(crate) fn expand_variable(star: &ColumnRef, scope: &NameScope<'_>, tokens: &Tokens<'_>, edits: &mut Edits) {
    if let [Some(Node::String(name)), _] = &star.fields[..]
        && let Some(variable) = scope.variable(name).filter(|variable| !variable.is_expandable)
        && let Some(at) = tokens.token_index(star.location)
    {
        expand_star(at..at + 3, &variable.columns, tokens, edits);
    }
}

/// Expands each `row.*` in one VALUES list. `is_inserted` is true if the list is the source of an INSERT.
pub(crate) fn expand_values(
    rows: &mut [List],
    is_inserted: bool,
    scope: &NameScope<'_>,
    tokens: &Tokens<'_>,
    edits: &mut Edits,
) {
    let Some((keyword, places)) = find_values_list(rows, |item| is_star(item), tokens) else { return };
    let items = rows.iter().flatten().flatten();
    let stars = items.clone().zip(places.into_iter().flatten()).filter(|(item, _)| is_star(item));
    let stars = Vec::from_iter(stars.map(|(star, place)| (place, scope.expand_star(star))));
    let can_select = is_inserted && rows.len() == 1 && !items.clone().any(|item| matches!(item, Node::SetToDefault(_)));
    if can_select && !stars.iter().all(|(_, columns)| has_distinct_names(columns)) {
        write_as_select(keyword, tokens, edits);
    } else {
        stars.into_iter().for_each(|(place, columns)| expand_star(place, &columns, tokens, edits));
    }
}

/// Rewrites a one-row `VALUES (a, b)` to `SELECT a, b`. `keyword` is the index of the token VALUES.
pub(in crate::compat) fn write_as_select(keyword: usize, tokens: &Tokens<'_>, edits: &mut Edits) {
    for (at, text) in [(keyword, "SELECT"), (keyword + 1, " "), (tokens.scan_until(keyword + 2, &[]), " ")] {
        edits.replace(tokens.span(at..at + 1), text.to_owned());
    }
}

/// Returns true if all columns are known and have distinct names.
fn has_distinct_names(columns: &ColumnNames) -> bool {
    !columns.is_empty() && BTreeSet::from_iter(columns.iter().flatten()).len() == columns.len()
}

fn expand_star(star: Range<usize>, columns: &ColumnNames, tokens: &Tokens<'_>, edits: &mut Edits) {
    let brackets = star.clone().rev().take_while(|at| tokens.word(*at) == ")").count();
    let row = &tokens.text[tokens.span(star.start + brackets..star.end - brackets - 2)];
    let fields = columns.iter().flatten().map(|name| format!("{row}.{} ", rupg_func::quote_identifier(name)));
    let text =
        if has_distinct_names(columns) { Vec::from_iter(fields).join(", ") } else { format!("coalesce(({row}).*)") };
    edits.replace(tokens.span(star), text);
}

/// Finds the VALUES list `rows` in the source text, because the parse tree has no location for it. Returns the token
/// index of the keyword VALUES, and the token range of each item.
///
/// The search starts from the first item for which `is_wanted` is true. Returns `None` if there is no such item.
pub(in crate::compat) fn find_values_list(
    rows: &mut [List],
    is_wanted: impl Fn(&mut Node) -> bool,
    tokens: &Tokens<'_>,
) -> Option<(usize, RowTokens)> {
    let mut inside = None;
    each_node(rows.iter_mut().flatten().flatten().find_map(|item| is_wanted(item).then_some(item))?, &mut |node| {
        let location = match node {
            Node::ColumnRef(column_ref) => column_ref.location,
            Node::ParamRef(parameter) => parameter.location,
            Node::FuncCall(call) => call.location,
            Node::A_Const(constant) => constant.location,
            Node::SubLink(sublink) => sublink.location,
            _ => return,
        };
        inside = inside.or(tokens.token_index(location));
    });
    let inside = inside?;
    let keywords = (0..inside).rev().filter(|at| tokens.word(*at).eq_ignore_ascii_case("values"));
    keywords.map(|keyword| (keyword, split_rows(keyword, tokens))).find(|(_, places)| {
        places.iter().flatten().any(|item| item.contains(&inside))
            && places.iter().map(Vec::len).eq(rows.iter().map(Vec::len))
    })
}

fn split_rows(keyword: usize, tokens: &Tokens<'_>) -> RowTokens {
    let (mut rows, mut at) = (Vec::new(), keyword);
    while (at == keyword || tokens.word(at) == ",") && tokens.word(at + 1) == "(" {
        let mut row = Vec::new();
        at += 1;
        while tokens.is_any_of(at, &["(", ","]) {
            let start = at + 1;
            at = tokens.scan_until(start, &[","]);
            row.push(start..at);
        }
        rows.push(row);
        at += 1;
    }
    rows
}
