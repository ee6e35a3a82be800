//! The tokens of a source text, and edits of that text. All offsets are bytes.

use std::ops::Range;

use rupg_common::Error;
use rupg_sql::{Lexer, Token, token};

/// A text with its tokens, up to the first lexical error.
pub(crate) struct Tokens<'a> {
    pub text: &'a str,
    pub all: Vec<Token<'a>>,
}

impl<'a> Tokens<'a> {
    pub(crate) fn new(text: &'a str) -> Self {
        let mut lexer = Lexer::new(text);
        Tokens { text, all: std::iter::from_fn(|| lexer.next_token().ok().filter(|next| next.kind != 0)).collect() }
    }

    /// Returns the source text of token `at`, or an empty string past the last token.
    pub(crate) fn word(&self, at: usize) -> &'a str {
        &self.text[self.span(at..at.saturating_add(1))]
    }

    /// Returns whether token `at` is one of these keywords or symbols. A word after a dot or AS counts as a name, not a
    /// keyword.
    pub(crate) fn is_any_of(&self, at: usize, words: &[&str]) -> bool {
        let word = self.word(at);
        let before = self.word(at.wrapping_sub(1));
        words.iter().any(|candidate| word.eq_ignore_ascii_case(candidate))
            && !(word.starts_with(char::is_alphabetic) && (before == "." || before.eq_ignore_ascii_case("as")))
    }

    /// Returns the token at index `at` as an identifier: without its quotes, or in lower case if it is unquoted.
    pub(crate) fn identifier(&self, at: usize) -> String {
        let identifier = self.all.get(at).filter(|found| found.kind == token::IDENT).and_then(Token::text);
        identifier.map_or_else(|| self.word(at).to_ascii_lowercase(), str::to_owned)
    }

    /// Returns the byte range that a range of tokens covers.
    pub(crate) fn span(&self, tokens: Range<usize>) -> Range<usize> {
        let covered = self.all.get(tokens).and_then(|all| Some(all.first()?.start..all.last()?.end));
        covered.unwrap_or(self.text.len()..self.text.len())
    }

    /// The token at the `location` of a parse node.
    pub(crate) fn token_index(&self, location: i32) -> Option<usize> {
        self.all.binary_search_by_key(&usize::try_from(location).ok()?, |found| found.start).ok()
    }

    /// Scans forward from token `start`, skipping nested brackets. Returns the index of the first `;`, unmatched
    /// closing bracket or token in `words`, or the number of tokens if there is none.
    pub(crate) fn scan_until(&self, start: usize, words: &[&str]) -> usize {
        let mut depth = 0_usize;
        for at in start..self.all.len() {
            match self.word(at) {
                "(" | "[" => depth += 1,
                ")" | "]" | ";" if depth == 0 => return at,
                ")" | "]" => depth -= 1,
                _ if depth == 0 && self.is_any_of(at, words) => return at,
                _ => {}
            }
        }
        self.all.len()
    }
}

/// Replacements in a text, in ascending order.
#[derive(Clone, Debug, Default)]
pub(crate) struct Edits(Vec<(Range<usize>, String)>);

impl Edits {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds a replacement, unless it repeats or overlaps an earlier one.
    pub(crate) fn replace(&mut self, range: Range<usize>, text: String) {
        let at = self.0.partition_point(|(edited, _)| edited.end <= range.start);
        let repeats = self.0[..at].last().is_some_and(|edit| edit.0 == range && edit.1 == text);
        if !repeats && self.0.get(at).is_none_or(|(next, _)| range.end <= next.start) {
            self.0.insert(at, (range, text));
        }
    }

    /// The edited text; `None` without edits.
    pub(crate) fn apply(&self, text: &str) -> Option<String> {
        let mut edited = String::new();
        let mut done = 0;
        for (range, replacement) in &self.0 {
            edited.extend([&text[done..range.start], replacement]);
            done = range.end;
        }
        (!self.is_empty()).then(|| edited + &text[done..])
    }

    /// Maps the position of an error from the edited text back to the original text.
    pub(crate) fn map_error_position(&self, error: Error) -> Error {
        let Some(mut position) = error.position() else { return error };
        for (range, replacement) in &self.0 {
            if position < range.start + replacement.len() {
                return error.with_position(Some(position.min(range.start)));
            }
            position = position - replacement.len() + range.len();
        }
        error.with_position(Some(position))
    }
}
