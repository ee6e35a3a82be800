//! Deparses one statement of a rule or of a BEGIN ATOMIC body. The rupg library deparses only queries, so the clauses
//! of a statement that writes are deparsed as a SELECT and then reassembled ([`super::write`]).
//!
//! ```text
//!   UPDATE t SET a = 'x' FROM u WHERE c      SELECT 'x'::date AS value FROM t, u WHERE c
//! ```

use std::ops::Range;

use rupg_catalog::{Function, Rule};
use rupg_common::{Error, Result};

use crate::{
    AnalyzerCatalog, SessionSnapshot,
    parse::{
        parsed::not_yet,
        tokens::{Edits, Tokens},
    },
};

/// The text that stands for a WITH query that writes, until that query is deparsed itself.
pub(super) const WRITE_MARKER: &str = "*write*";

/// The first words of the statements that write.
const WRITES: [&str; 4] = ["insert", "update", "delete", "merge"];

/// The definition that a statement is part of.
#[derive(Clone, Copy)]
pub(super) enum EnclosingDefinition<'a> {
    Rule(&'a Rule),
    Function(&'a Function),
}

/// Deparses the statements of one definition.
pub(super) struct StatementDeparser<'a> {
    pub names: &'a AnalyzerCatalog,
    pub definition: EnclosingDefinition<'a>,
    /// The session settings to deparse under, including the caller's search path.
    pub session_snapshot: &'a SessionSnapshot,
    /// Omit unnecessary parentheses.
    pub pretty: bool,
}

pub(super) fn unsupported_error() -> Error {
    not_yet("the deparsed form of this definition")
}

pub(super) fn source_text<'a>(tokens: &Tokens<'a>, range: Range<usize>) -> &'a str {
    &tokens.text[tokens.span(range)]
}

/// Returns the token range of each item of the comma-separated list that begins at token `start`.
pub(super) fn list_item_ranges(tokens: &Tokens<'_>, start: usize) -> Vec<Range<usize>> {
    let item = |start: usize| start..tokens.target_end(start);
    std::iter::successors(Some(item(start)), |last| (tokens.word(last.end) == ",").then(|| item(last.end + 1)))
        .collect()
}

/// Returns the select list of a deparsed query.
pub(super) fn select_list(query: &str) -> &str {
    let tokens = Tokens::new(query);
    let first = tokens.scan_until(0, &["select"]) + 1;
    source_text(&tokens, first..list_item_ranges(&tokens, first).last().map_or(first, |item| item.end))
}

/// Indents each line of a deparsed text but the first by `width` more spaces. Line breaks in constants stay as they are.
pub(super) fn indented(text: &str, width: usize) -> String {
    let (tokens, mut edits) = (Tokens::new(text), Edits::default());
    for pair in tokens.all.windows(2).filter(|pair| text[pair[0].end..pair[1].start].contains('\n')) {
        edits.replace(pair[1].start..pair[1].start, " ".repeat(width));
    }
    edits.apply(text).unwrap_or_else(|| text.to_owned())
}

/// Returns the index of a statement's first token after its WITH clause.
fn main_keyword_index(tokens: &Tokens<'_>) -> usize {
    if tokens.is_any_of(0, &["with"]) {
        tokens.scan_until(0, &[&WRITES[..], &["select", "values"]].concat())
    } else {
        0
    }
}

impl StatementDeparser<'_> {
    /// Deparses a query. The result begins with a space.
    pub(super) fn deparse_query(&self, text: &str) -> Result<String> {
        match self.definition {
            EnclosingDefinition::Rule(rule) => self.deparse_rule_query(rule, text),
            EnclosingDefinition::Function(function) => self.deparse_function_query(function, text),
        }
    }

    /// Deparses a statement. If it is itself a WITH query, `outer` is a WITH clause of the queries before it.
    pub(super) fn deparse_statement(&self, tokens: &Tokens<'_>, outer: &str) -> Result<String> {
        let verb = main_keyword_index(tokens);
        let with_clause = source_text(tokens, 0..verb);
        let text = if tokens.is_any_of(verb, &WRITES) {
            let with = match (outer, with_clause) {
                ("", with) | (with, "") => with.to_owned(),
                _ => format!(
                    "{outer}, {}",
                    source_text(tokens, 1 + usize::from(tokens.is_any_of(1, &["recursive"]))..verb)
                ),
            };
            let head = if with_clause.is_empty() {
                " SELECT".to_owned()
            } else {
                self.deparse_query(&format!("{with_clause} SELECT"))?
            };
            let head = head.strip_suffix("SELECT").ok_or_else(unsupported_error)?;
            format!("{head}{}", self.deparse_write(source_text(tokens, verb..tokens.all.len()), &with)?)
        } else if tokens.is_any_of(0, &["values"])
            && list_item_ranges(tokens, 1).last().is_some_and(|row| row.end == tokens.all.len())
        {
            self.deparse_values(tokens)?
        } else {
            self.deparse_query(tokens.text)?
        };
        self.restore_modifying_ctes(text, tokens, verb)
    }

    /// Replaces each [`WRITE_MARKER`] in the deparsed `text` with the WITH query that it stands for. The WITH clause
    /// ends at token `verb` of the source.
    fn restore_modifying_ctes(&self, text: String, tokens: &Tokens<'_>, verb: usize) -> Result<String> {
        let (shown_tokens, mut edits) = (Tokens::new(&text), Edits::default());
        let mut markers =
            (1..shown_tokens.all.len()).filter(|at| shown_tokens.word(*at).trim_matches('\'') == WRITE_MARKER);
        let (mut at, mut earlier) = (0, 0);
        while at < verb {
            if tokens.word(at) != "(" {
                at += 1;
                continue;
            }
            let close = tokens.scan_until(at + 1, &[]);
            if tokens.is_any_of(at - 1, &["as"]) || tokens.word(at - 1).eq_ignore_ascii_case("materialized") {
                let inner = Tokens::new(source_text(tokens, at + 1..close));
                if inner.is_any_of(self::main_keyword_index(&inner), &WRITES) {
                    let marker = markers.next().ok_or_else(unsupported_error)?;
                    let written = indented(&self.deparse_statement(&inner, source_text(tokens, 0..earlier))?, 8);
                    edits.replace(
                        shown_tokens.span(marker - 1..shown_tokens.scan_until(marker, &[])),
                        written.trim_start().to_owned(),
                    );
                }
                earlier = tokens.scan_until(close + 1, &[","]).min(verb);
            }
            at = close + 1;
        }
        Ok(edits.apply(&text).unwrap_or_else(|| text.clone()))
    }
}
