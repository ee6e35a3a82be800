//! RETURNING in the action of a rule, which the rupg library lacks (manual, CREATE RULE).
//!
//! The list is stored as a further action, a marked SELECT, so that its names are bound and followed like any others:
//!
//! ```text
//!   DO INSTEAD INSERT INTO t VALUES (new.a) RETURNING id, a
//!   DO INSTEAD (INSERT INTO t VALUES (new.a); SELECT id, a FROM t WHERE '*returning*' IS NULL)
//! ```
//!
//! That action never runs. The deparser shows it as RETURNING, and [`ReturningList::take`] removes it before use.

use std::ops::Range;

use rupg_sql::nodes::{List, Node, RangeVar, ReturningClause, RuleStmt};

use crate::parse::{
    parsed::quoted,
    tokens::{Edits, Tokens},
};

const MARKER: &str = "'*returning*'";

/// The parts of INSERT, UPDATE or DELETE that RETURNING concerns.
pub(crate) struct WriteParts<'a> {
    /// The target.
    pub table: &'a RangeVar,
    /// The RETURNING clause.
    pub returning: &'a mut Option<Box<ReturningClause>>,
    /// The keyword of the FROM or USING clause, if there is one.
    from_keyword: Option<&'static str>,
}

impl<'a> WriteParts<'a> {
    /// Returns `None` for any other statement.
    pub(crate) fn from_node(statement: &'a mut Node) -> Option<Self> {
        let (table, returning, from) = match statement {
            Node::InsertStmt(insert) => (&insert.relation, &mut insert.returningClause, None),
            Node::UpdateStmt(update) => {
                (&update.relation, &mut update.returningClause, (!update.fromClause.is_empty()).then_some("from"))
            }
            Node::DeleteStmt(delete) => {
                (&delete.relation, &mut delete.returningClause, (!delete.usingClause.is_empty()).then_some("using"))
            }
            _ => return None,
        };
        Some(WriteParts { table: table.as_deref()?, returning, from_keyword: from })
    }
}

/// Returns the action with RETURNING of an unconditional INSTEAD rule, if there is exactly one and it has no WITH
/// options. No other rule may have such an action.
fn returning_action(rule: &mut RuleStmt) -> Option<WriteParts<'_>> {
    let is_allowed = rule.instead && rule.whereClause.is_none();
    let mut all =
        rule.actions.iter_mut().flatten().filter_map(WriteParts::from_node).filter(|write| write.returning.is_some());
    let has_options = |write: &WriteParts<'_>| write.returning.iter().any(|clause| !clause.options.is_empty());
    all.next().filter(|write| is_allowed && !has_options(write) && all.next().is_none())
}

/// Adds the edits that turn the RETURNING clause of a CREATE RULE into the marked action.
pub(crate) fn rewrite_returning(rule: &mut RuleStmt, tokens: &Tokens<'_>, edits: &mut Edits) -> Option<()> {
    let instead = tokens
        .scan_until(tokens.scan_until(tokens.token_index(rule.relation.as_ref()?.location)?, &["do"]), &["instead"]);
    let WriteParts { table, from_keyword: from, .. } = returning_action(rule)?;
    let start = tokens.token_index(table.location)?;
    let keyword = tokens.scan_until(start, &["returning"]);
    let name = table.schemaname.iter().chain(&table.relname).map(|part| quoted(part));
    let alias = table.alias.as_ref().and_then(|alias| alias.aliasname.as_deref());
    let mut items =
        Vec::from_iter(name).join(".") + &alias.map(|alias| format!(" AS {}", quoted(alias))).unwrap_or_default();
    // The list is later evaluated without a FROM clause, so a lone `*` needs the name of the target.
    let starts = std::iter::successors(Some(keyword), |at| {
        Some(tokens.scan_until(at + 1, &[","])).filter(|next| tokens.word(*next) == ",")
    });
    for star in starts.map(|at| at + 1).filter(|at| tokens.word(*at) == "*") {
        let target = quoted(alias.or(table.relname.as_deref()).filter(|_| from.is_none())?);
        edits.replace(tokens.span(star..star + 1), format!(" {target}.*"));
    }
    if let Some(word) = from {
        let mut clauses = std::iter::successors(Some(start), |at| {
            (*at < keyword).then(|| tokens.scan_until(at + 1, &[word, "returning"]))
        });
        let first = clauses.find(|at| tokens.is_any_of(*at, &[word]) && !tokens.is_any_of(at - 1, &["distinct"]))? + 1;
        items =
            format!("{items}, {}", &tokens.text[tokens.span(first..tokens.scan_until(first, &["where", "returning"]))]);
    }
    let (open, close) = if tokens.word(instead + 1) == "(" { ("", "") } else { (" (", ")") };
    edits.insert_after(tokens, instead, open.to_owned());
    edits.replace(tokens.span(keyword..keyword + 1), "; SELECT".to_owned());
    edits.insert_after(
        tokens,
        tokens.scan_until(keyword, &[]) - 1,
        format!(" FROM {items} WHERE {MARKER} IS NULL{close}"),
    );
    Some(())
}

/// Returns the tokens of each action of the CREATE RULE that contains token `inside` before its keyword DO.
pub(crate) fn action_ranges(tokens: &Tokens<'_>, inside: usize) -> Vec<Range<usize>> {
    let keyword = tokens.scan_until(inside, &["do"]);
    let mut at = keyword + 1 + usize::from(tokens.is_any_of(keyword + 1, &["also", "instead"]));
    // Skip the parenthesis that opens a list of actions, but not one that opens the first query of a set operation, as
    // in `(SELECT …) UNION …`.
    let (end, first_end) = (tokens.scan_until(at, &[]), tokens.scan_until(at + 1, &[]));
    at += usize::from(tokens.word(at) == "(" && (tokens.word(first_end) == ";" || first_end + 1 == end));
    let mut actions = Vec::new();
    while at < end && tokens.word(at) != ")" && !tokens.is_any_of(at, &["nothing"]) {
        let next = tokens.scan_until(at, &[]);
        actions.extend(Some(at..next).filter(|action| !action.is_empty()));
        at = next + 1;
    }
    actions
}

/// Returns whether these tokens are the marked action.
pub(crate) fn is_returning_marker(tokens: &Tokens<'_>, mut action: Range<usize>) -> bool {
    tokens.is_any_of(action.start, &["select"]) && action.any(|at| tokens.word(at) == MARKER)
}

/// The RETURNING list of a stored rule.
pub(crate) struct ReturningList {
    /// The source location of the target of the action that has the list.
    pub action: i32,
    /// The name by which the list refers to that target.
    pub target: String,
    /// The list's items, one for each column of the rule's relation.
    pub items: List,
}

impl ReturningList {
    /// Overwrites the marked action in the text of a stored rule with spaces, and returns its list.
    pub(crate) fn take(text: &mut String) -> Option<Self> {
        if !text.contains(MARKER) {
            return None;
        }
        let Some(Node::RawStmt(raw)) = rupg_sql::parse(text).ok()?.0.pop()? else { return None };
        let Some(Node::RuleStmt(mut rule)) = raw.stmt else { return None };
        let tokens = Tokens::new(text);
        let (list, span) = (1..rule.actions.len()).find_map(|at| {
            let Some(Node::SelectStmt(select)) = rule.actions[at].clone() else { return None };
            let Some(Node::ResTarget(first)) = select.targetList.first()? else { return None };
            let start = tokens.token_index(first.location)? - 1;
            let range = start..tokens.scan_until(start, &[]);
            let table = WriteParts::from_node(rule.actions[at - 1].as_mut()?)?.table;
            let target = table.alias.as_ref().map_or(&table.relname, |alias| &alias.aliasname).as_deref()?.to_owned();
            let list = ReturningList { action: table.location, target, items: select.targetList };
            is_returning_marker(&tokens, range.clone()).then(|| (list, tokens.span(range)))
        })?;
        text.replace_range(span.clone(), &" ".repeat(span.len()));
        Some(list)
    }
}
