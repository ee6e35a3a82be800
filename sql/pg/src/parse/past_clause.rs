//! Adds `AS OF SYSTEM TIME` at a table to PostgreSQL's grammar.
//!
//! ```text
//!   FROM item AS OF SYSTEM TIME '-5m'      FROM item AS OF SYSTEM TIME '-5m' o      FROM item o AS OF SYSTEM TIME '-5m'
//! ```
//!
//! A text that the grammar refuses is read again with blanks for the clauses, and their tables are marked in the tree.
//! The statement keeps its text, so a part that is cut out of it, such as the query of COPY, has the clause too.
//!
//! Only the tables of a statement that runs now are marked. So a view, a rule or a policy with the clause stays a syntax
//! error. The analyser refuses a marked table unless its caller supplies the past.

use std::ops::Range;

use rupg_sql::{
    Lexer, Token, character,
    nodes::{Node, ObjectType, RangeVar},
    token,
};

use super::{parsed::ParsedStatement, walk::each_node};

/// The keywords that begin the clause.
pub const KEYWORDS: [u16; 4] = [token::AS, token::OF, token::SYSTEM_P, token::TIME];

/// The `relpersistence` of a marked table. The grammar gives every table of FROM [`PERMANENT`].
const PAST: u8 = b'@';
const PERMANENT: u8 = b'p';

/// A clause that stands at a table. Its positions are byte offsets in the statement's source.
#[derive(Clone, Debug)]
pub struct PastClause {
    /// The table, as it is written.
    pub table: RangeVar,
    /// The whole clause.
    pub span: Range<usize>,
    /// The time, which has only the outer form of one.
    pub time: Range<usize>,
    /// Whether the table's alias follows the clause.
    pub is_before_alias: bool,
}

/// Returns whether a clause stands at this table.
pub fn is_past(table: &RangeVar) -> bool {
    table.relpersistence == PAST
}

/// Calls `see` for each table or WITH query that a FROM of the statement names. A definition has none.
pub fn each_table(statement: &mut Node, see: &mut impl FnMut(&mut RangeVar)) {
    let inner = match statement {
        Node::ExplainStmt(explain) => &mut explain.query,
        Node::PrepareStmt(prepare) => &mut prepare.query,
        Node::DeclareCursorStmt(declare) => &mut declare.query,
        Node::CopyStmt(copy) => &mut copy.query,
        Node::CreateTableAsStmt(create) if create.objtype == ObjectType::OBJECT_TABLE => &mut create.query,
        _ => return each_node(statement, &mut |node| table_of(node).into_iter().for_each(&mut *see)),
    };
    if let Some(inner) = inner {
        each_table(inner, see);
    }
}

fn table_of(node: &mut Node) -> Option<&mut RangeVar> {
    match node {
        Node::RangeVar(table) => Some(table),
        Node::RangeTableSample(sample) => table_of(sample.relation.as_mut()?),
        _ => None,
    }
}

/// The clauses of a text, before it is known where they stand.
pub(super) struct Clauses<'a> {
    /// The tokens outside of the clauses.
    tokens: Vec<Token<'a>>,
    loose: Vec<LooseClause>,
}

struct LooseClause {
    /// The number of [`Clauses::tokens`] before it.
    place: usize,
    span: Range<usize>,
    time: Range<usize>,
}

impl<'a> Clauses<'a> {
    /// Finds the clauses. Returns `None` if the text has none, or one without a time.
    pub(super) fn find(text: &'a str) -> Option<Self> {
        let mut lexer = Lexer::new(text);
        let all = Vec::from_iter(std::iter::from_fn(|| lexer.next_token().ok().filter(|token| token.kind != 0)));

        let mut clauses = Clauses { tokens: Vec::new(), loose: Vec::new() };
        let mut rest = all.into_iter();
        loop {
            let ahead = rest.as_slice();
            if ahead.iter().take(KEYWORDS.len()).map(|token| token.kind).eq(KEYWORDS) {
                let last = KEYWORDS.len() + time_length(&ahead[KEYWORDS.len()..])? - 1;
                let span = ahead[0].start..ahead[last].end;
                let time = ahead[KEYWORDS.len()].start..span.end;
                clauses.loose.push(LooseClause { place: clauses.tokens.len(), span, time });
                rest.nth(last);
            } else if let Some(token) = rest.next() {
                clauses.tokens.push(token);
            } else {
                return (!clauses.loose.is_empty()).then_some(clauses);
            }
        }
    }

    /// Returns `text` with blanks for the clauses.
    pub(super) fn blank_out(&self, text: &str) -> String {
        with_blanks(text, self.loose.iter().map(|clause| clause.span.clone()))
    }

    /// Gives the statements their clauses. Returns `false` if one stands at no table.
    pub(super) fn attach(mut self, statements: &mut [ParsedStatement]) -> bool {
        for ParsedStatement { node, past_clauses, .. } in statements {
            each_table(node, &mut |table| {
                let Some(places) = self.places_behind(table) else { return };
                let Some(at) = self.loose.iter().position(|clause| places.contains(&clause.place)) else { return };

                let LooseClause { place, span, time } = self.loose.remove(at);
                let is_before_alias = place < places[1];
                past_clauses.push(PastClause { table: table.clone(), span, time, is_before_alias });
                table.relpersistence = PAST;
            });
        }
        self.loose.is_empty()
    }

    /// Returns the numbers of tokens up to the end of a table's name, and up to the end of its alias.
    fn places_behind(&self, table: &RangeVar) -> Option<[usize; 2]> {
        let start = usize::try_from(table.location).ok()?;
        let first = self.tokens.binary_search_by_key(&start, |token| token.start).ok()?;
        let kind = |at: usize| self.tokens.get(at).map(|token| token.kind);

        let qualifiers = [&table.catalogname, &table.schemaname].into_iter().flatten().count();
        let behind_name = first + 2 * qualifiers + 1;
        let is_enclosed = !table.inh && first.checked_sub(1).and_then(kind) == character(b'(');
        let behind_table = behind_name + usize::from(is_enclosed || kind(behind_name) == character(b'*'));
        let Some(alias) = &table.alias else { return Some([behind_table; 2]) };

        let keyword = usize::from(kind(behind_table) == Some(token::AS));
        let column_list = if alias.colnames.is_empty() { 0 } else { 2 * alias.colnames.len() + 1 };
        Some([behind_table, behind_table + keyword + 1 + column_list])
    }
}

/// Returns the number of tokens of the time with which `tokens` begin.
fn time_length(tokens: &[Token<'_>]) -> Option<usize> {
    let kind = |at: usize| tokens.get(at).map(|token| token.kind);
    match kind(0)? {
        token::SCONST | token::ICONST | token::FCONST => Some(1),
        token::INTERVAL if kind(1) == Some(token::SCONST) => Some(2),
        token::IDENT if kind(1) == character(b'(') && kind(2) == character(b')') => Some(3),
        _ => None,
    }
}

/// Returns `text` with a blank for each byte of `spans`, so that all locations stay the same.
pub fn with_blanks(text: &str, spans: impl Iterator<Item = Range<usize>>) -> String {
    let mut text = text.to_owned();
    for span in spans {
        text.replace_range(span.clone(), &" ".repeat(span.len()));
    }
    text
}

impl ParsedStatement {
    /// Returns the clauses AS OF SYSTEM TIME at the statement's tables.
    pub fn past_clauses(&self) -> &[PastClause] {
        &self.past_clauses
    }

    /// Returns the statement as if it had blanks for these clauses.
    pub fn without_past_clauses(&self) -> Self {
        let mut node = self.node.clone();
        each_table(&mut node, &mut |table| table.relpersistence = PERMANENT);

        let text = with_blanks(&self.text, self.past_clauses.iter().map(|clause| clause.span.clone()));
        ParsedStatement { node, text: text.into(), range: self.range.clone(), past_clauses: Vec::new() }
    }
}
