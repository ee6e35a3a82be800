//! Edits an SQL text by replacing or inserting tokens, and leaves the rest of the text as it is. Pure logic, without
//! I/O.

use std::{collections::BTreeMap, ops::Range};

use rupg_common::{Error, Result};
use rupg_sql::{
    Tokens,
    nodes::{Equal, Node},
    token,
};

use crate::parse::{sql_json, walk::each_node};

/// Returns the raw parse tree of a text with one statement.
pub(crate) fn parse_tree(text: &str) -> Result<Node> {
    let statement = match rupg_sql::parse(text).map_err(Error::from)?.0.pop() {
        Some(Some(Node::RawStmt(raw))) => raw.stmt,
        _ => None,
    };
    let mut statement = statement.ok_or_else(|| Error::internal("a definition is empty"))?;
    crate::parse::spatial_modifiers::resolve(&mut statement, false)?;
    Ok(statement)
}

/// Returns the first select-list expression of a parsed SELECT.
pub(super) fn first_target(statement: &Node) -> Option<&Node> {
    let Node::SelectStmt(select) = statement else { return None };
    let Node::ResTarget(target) = select.targetList.first()?.as_ref()? else { return None };
    target.val.as_ref()
}

/// Returns the location of an expression node; `None` for any other node.
fn location(node: &Node) -> Option<usize> {
    let location = match node {
        Node::ColumnRef(column_ref) => column_ref.location,
        Node::A_Const(constant) => constant.location,
        Node::ParamRef(parameter) => parameter.location,
        Node::FuncCall(call) => call.location,
        Node::A_Expr(expr) => expr.location,
        Node::TypeCast(cast) if cast.location < 0 => cast.typeName.as_ref()?.location,
        Node::TypeCast(cast) => cast.location,
        Node::CaseExpr(case_expr) => case_expr.location,
        Node::CoalesceExpr(coalesce_expr) => coalesce_expr.location,
        Node::MinMaxExpr(min_max_expr) => min_max_expr.location,
        Node::SubLink(sublink) => sublink.location,
        Node::RowExpr(row_expr) => row_expr.location,
        Node::A_ArrayExpr(array) => array.location,
        Node::BoolExpr(bool_expr) => bool_expr.location,
        Node::GroupingFunc(grouping_func) => grouping_func.location,
        Node::XmlExpr(xml_expr) => xml_expr.location,
        Node::SQLValueFunction(function) => function.location,
        other => sql_json::call_location(other)?,
    };
    usize::try_from(location).ok()
}

struct Token {
    bytes: Range<usize>,
    kind: u16,
    /// The token's text. Identifiers are normalized, keywords are in lower case, and strings have no quotes.
    word: String,
}

/// A tokenized SQL text, with the edits to apply to it. Tokens are addressed by their index.
pub(crate) struct SourceEditor<'a> {
    text: &'a str,
    tokens: Vec<Token>,
    /// The replacement text for each byte range. An empty range is an insertion.
    edits: BTreeMap<(usize, usize), String>,
}

impl<'a> SourceEditor<'a> {
    pub(crate) fn new(text: &'a str) -> Result<Self> {
        let (mut lexer, mut tokens) = (Tokens::new(text), Vec::new());
        while let Some(token) = Some(lexer.next_token()?).filter(|token| token.kind != 0) {
            let word = token.text().map_or_else(|| text[token.start..token.end].to_ascii_lowercase(), str::to_owned);
            tokens.push(Token { bytes: token.start..token.end, kind: token.kind, word });
        }
        Ok(SourceEditor { text, tokens, edits: BTreeMap::new() })
    }

    pub(super) fn token_count(&self) -> usize {
        self.tokens.len()
    }

    /// Returns the index of the token that begins at a parse node's location (a byte offset).
    pub(super) fn token_index(&self, location: impl TryInto<usize>) -> Option<usize> {
        self.tokens.binary_search_by_key(&location.try_into().ok()?, |token| token.bytes.start).ok()
    }

    /// Returns the normalized word of token `at`, or an empty string if `at` is out of range.
    pub(super) fn word(&self, at: usize) -> &str {
        self.tokens.get(at).map_or("", |token| &token.word)
    }

    /// Returns true if token `at` is this unquoted keyword or punctuation.
    pub(super) fn is_keyword(&self, at: usize, word: &str) -> bool {
        self.tokens.get(at).is_some_and(|token| self.text[token.bytes.clone()].eq_ignore_ascii_case(word))
    }

    pub(super) fn is_string(&self, at: usize) -> bool {
        self.tokens.get(at).is_some_and(|token| token.kind == token::SCONST)
    }

    /// The last token of the dotted name that begins at `first`.
    pub(super) fn name_end(&self, first: usize) -> usize {
        (first..).step_by(2).find(|at| !self.is_keyword(at + 1, ".")).unwrap_or(first)
    }

    /// The parenthesis that closes the one at `open`; `None` for another token.
    pub(super) fn closing_paren(&self, open: usize) -> Option<usize> {
        let mut depth = 0;
        let mut is_closed = |at: &usize| {
            depth += i32::from(self.is_keyword(*at, "(")) - i32::from(self.is_keyword(*at, ")"));
            depth <= 0
        };
        (open..self.token_count()).find(&mut is_closed).filter(|at| *at > open)
    }

    /// Returns the last token of the expression that starts at `first`. Nodes have no end location, so this finds the
    /// shortest text that parses to the same tree.
    pub(super) fn expression_end(&self, first: usize, expression: &Node) -> Option<usize> {
        let skip = |at: usize| {
            Some(self.closing_paren(at).unwrap_or(at))
                .filter(|last| *last < self.token_count() && !self.is_keyword(at, ")"))
        };
        std::iter::successors(skip(first), |at| skip(at + 1)).find(|last| {
            let tree = parse_tree(&format!("SELECT {}", self.slice(first, *last))).ok();
            tree.as_ref().and_then(first_target).is_some_and(|found| found.equal(expression))
        })
    }

    /// Returns the first byte of the text from which an expression was parsed, and the byte after its last.
    pub(crate) fn expression_span(&self, expression: &Node) -> Option<(usize, usize)> {
        let mut leftmost = usize::MAX;
        each_node(&mut expression.clone(), &mut |part| leftmost = leftmost.min(location(part).unwrap_or(usize::MAX)));
        // The expression may begin with parentheses, which have no node.
        let before = |at: &usize| at.checked_sub(1).filter(|at| self.is_keyword(*at, "("));
        let mut starts = std::iter::successors(self.token_index(leftmost), before);
        starts.find_map(|first| self.byte_span(first, self.expression_end(first, expression)?))
    }

    fn byte_span(&self, first: usize, last: usize) -> Option<(usize, usize)> {
        Some((self.tokens.get(first)?.bytes.start, self.tokens.get(last)?.bytes.end))
    }

    /// The text from one token to another, both included.
    pub(super) fn slice(&self, first: usize, last: usize) -> &'a str {
        self.byte_span(first, last).and_then(|(start, end)| self.text.get(start..end)).unwrap_or_default()
    }

    /// Replaces the tokens from `first` to `last`.
    pub(super) fn replace(&mut self, first: usize, last: usize, new: &str) {
        let Some((start, end)) = self.byte_span(first, last).filter(|_| self.slice(first, last) != new) else { return };
        // Add a space on each side where the new text would otherwise run into a neighbouring word.
        let is_letter = |letter: char| letter.is_alphanumeric() || matches!(letter, '_' | '"');
        let [before, behind] = [self.text[..start].ends_with(is_letter), self.text[end..].starts_with(is_letter)]
            .map(|touches| if touches { " " } else { "" });
        self.edits.insert((start, end), format!("{before}{new}{behind}"));
    }

    /// Inserts the text `new` after token `at`. Does nothing if `new` is already between that token and the next one.
    pub(super) fn insert_after(&mut self, at: usize, new: &str) {
        let Some((_, end)) = self.byte_span(at, at) else { return };
        let gap = &self.text[end..self.tokens.get(at + 1).map_or(self.text.len(), |next| next.bytes.start)];
        let inserted = self.edits.entry((end, end)).or_default();
        if !gap.contains(new.trim()) && !inserted.contains(new) {
            inserted.push_str(new);
        }
    }

    /// Returns the text with the edits applied. Edits inside a replaced range are ignored.
    pub(super) fn finish(self) -> String {
        let (mut changed, mut copied) = (String::new(), 0);
        for ((start, end), new) in &self.edits {
            if *start >= copied {
                changed.extend([&self.text[copied..*start], new.as_str()]);
                copied = *end;
            }
        }
        changed + &self.text[copied..]
    }
}
