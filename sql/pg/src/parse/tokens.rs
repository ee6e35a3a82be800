//! The tokens of a source text. All offsets are bytes.

use std::ops::Range;

use rupg_sql::{Lexer, Token};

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

    /// Returns the byte range that a range of tokens covers.
    pub(crate) fn span(&self, tokens: Range<usize>) -> Range<usize> {
        let covered = self.all.get(tokens).and_then(|all| Some(all.first()?.start..all.last()?.end));
        covered.unwrap_or(self.text.len()..self.text.len())
    }
}
