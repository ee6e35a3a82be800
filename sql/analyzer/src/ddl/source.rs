//! The tokens of a parsed statement, for extracting source text. The parse tree records only where a clause starts.

use std::ops::Range;

use pg::{
    Error, Lexer, ParsedStatement, Result, SqlState,
    ast::{Node, Str},
    character,
};

/// Where a clause begins, for errors: the number of characters before it. It is unknown for a copied clause. All
/// positions are equal, so that clauses compare by their content.
#[derive(Clone, Copy, Debug, Default, Eq)]
pub struct Position(pub Option<usize>);

impl PartialEq for Position {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

struct Token {
    kind: u16,
    bytes: Range<usize>,
    /// The number of parentheses and brackets around the token. A parenthesis does not count its own pair.
    depth: usize,
}

/// The tokens of a statement. Methods take and return token indexes. A search that finds nothing returns the index one
/// past the last token.
pub(super) struct StatementTokens<'a> {
    text: &'a str,
    tokens: Vec<Token>,
    /// The current database, which is the only one that may qualify a name.
    pub database: &'a str,
    /// False for ALTER TABLE, where PostgreSQL reports no positions within expressions and keys.
    has_clause_positions: bool,
}

impl<'a> StatementTokens<'a> {
    pub fn new(parsed: &'a ParsedStatement, database: &'a str) -> Result<Self> {
        let (text, range) = parsed.source();
        let mut lexer = Lexer::new(&text[range.clone()]);
        let mut tokens = Vec::new();
        let mut depth = 0usize;
        while let Some(token) = Some(lexer.next_token()?).filter(|token| token.kind != 0) {
            let is_one_of = |signs: &[u8]| signs.iter().any(|sign| character(*sign) == Some(token.kind));
            depth = depth.saturating_sub(usize::from(is_one_of(b")]")));
            tokens.push(Token { kind: token.kind, bytes: range.start + token.start..range.start + token.end, depth });
            depth += usize::from(is_one_of(b"(["));
        }

        let has_clause_positions = !matches!(parsed.node(), Node::AlterTableStmt(_));
        Ok(StatementTokens { text, tokens, database, has_clause_positions })
    }

    /// The number of tokens.
    pub fn end(&self) -> usize {
        self.tokens.len()
    }

    /// Returns the index of the token at a parse node's location (a byte offset).
    pub fn at(&self, location: i32) -> usize {
        self.tokens.partition_point(|token| token.bytes.start < usize::try_from(location).unwrap_or_default())
    }

    pub fn is_sign(&self, at: usize, sign: u8) -> bool {
        self.tokens.get(at).is_some_and(|token| Some(token.kind) == character(sign))
    }

    /// Returns true if token `at` is this keyword. After a period, a keyword counts as an identifier.
    pub fn is_keyword(&self, at: usize, keyword: u16) -> bool {
        self.tokens.get(at).is_some_and(|token| token.kind == keyword) && !(at > 0 && self.is_sign(at - 1, b'.'))
    }

    fn find(&self, from: usize, is_wanted: impl Fn(usize) -> bool) -> usize {
        (from..self.end()).find(|at| is_wanted(*at)).unwrap_or(self.end())
    }

    /// Returns the token after the next `keyword` at the same nesting depth as `from`.
    pub fn behind(&self, from: usize, keyword: u16) -> usize {
        self.find(from, |at| self.tokens[at].depth == self.tokens[from].depth && self.is_keyword(at, keyword)) + 1
    }

    /// The tokens within the next pair of parentheses.
    pub fn parenthesized(&self, from: usize) -> Range<usize> {
        let open = self.find(from, |at| self.is_sign(at, b'('));
        open + 1..self.find(open + 1, |at| self.tokens[at].depth == self.tokens[open].depth)
    }

    /// Returns the index of the comma or closing parenthesis that ends the list item containing token `from`.
    pub fn item_end(&self, from: usize) -> usize {
        self.find(from, |at| {
            let depth = self.tokens[at].depth;
            let own_depth = self.tokens[from].depth;
            depth < own_depth || (depth == own_depth && self.is_sign(at, b','))
        })
    }

    /// Returns the token range of each item of the comma-separated list that begins at token `from`.
    pub fn items(&self, from: usize) -> impl Iterator<Item = Range<usize>> {
        let next =
            |last: &Range<usize>| self.is_sign(last.end, b',').then(|| last.end + 1..self.item_end(last.end + 1));
        std::iter::successors(Some(from..self.item_end(from)), next)
    }

    /// The source text from the first of these tokens to the last.
    pub fn text(&self, tokens: Range<usize>) -> &'a str {
        let tokens = self.tokens.get(tokens).unwrap_or_default();
        tokens.first().zip(tokens.last()).map_or("", |(first, last)| &self.text[first.bytes.start..last.bytes.end])
    }

    /// The number of bytes before a token.
    pub fn offset(&self, at: usize) -> usize {
        self.tokens.get(at).map_or(self.text.len(), |token| token.bytes.start)
    }

    /// The position of a parse node's location.
    pub fn position(&self, location: i32) -> Position {
        Position((location >= 0).then(|| self.characters_before(self.at(location))))
    }

    /// The position of the expression or constraint that begins at a token.
    pub fn clause_position(&self, at: usize) -> Position {
        Position(self.has_clause_positions.then(|| self.characters_before(at)))
    }

    /// The number of characters before a token.
    pub fn characters_before(&self, at: usize) -> usize {
        self.text[..self.offset(at)].chars().count()
    }
}

/// Builds an error whose position is a parse node's location.
pub(super) fn error_at(state: SqlState, message: impl Into<String>, location: i32) -> Error {
    Error::new(state, message).with_position(usize::try_from(location).ok())
}

/// Unwraps a node that the grammar always sets. Returns an internal error if it is missing.
pub(super) fn require_node<T>(node: Option<T>) -> Result<T> {
    node.ok_or_else(|| Error::internal("the parse tree lacks a node"))
}

pub(super) fn to_owned_name(name: &Option<Str>) -> Option<String> {
    name.as_deref().map(str::to_owned)
}
