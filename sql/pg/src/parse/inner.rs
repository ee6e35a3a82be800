//! The parsed forms of EXPLAIN and PREPARE, which wrap another statement: that statement's text, and their options.

use rupg_common::{Error, Result};
use rupg_sql::{Lexer, character, nodes::Node, token};

use crate::parse::{
    copy::{RawCopyOption, option},
    parsed::parse,
};

/// A statement nested in EXPLAIN or PREPARE.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inner {
    /// The text of the nested statement.
    pub text: String,
    /// The number of characters that precede the nested statement in the outer statement.
    pub at: usize,
}

/// A parsed EXPLAIN statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explain {
    /// The options in the order written, including ANALYZE and VERBOSE given without parentheses.
    pub options: Vec<RawCopyOption>,
    /// The statement to explain.
    pub statement: Inner,
}

/// A parsed PREPARE statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Prepare {
    /// The statement's name.
    pub name: String,
    /// The declared parameter types, as written.
    pub types: Vec<String>,
    /// The statement to prepare.
    pub statement: Inner,
}

impl Inner {
    fn behind(text: &str, at: usize) -> Self {
        let rest = text.get(at..).unwrap_or_default();
        let blank = rest.len() - rest.trim_start().len();
        let rest = rest.trim().trim_end_matches(';').trim_end();
        Inner { text: rest.to_owned(), at: text.get(..at + blank).map_or(0, |before| before.chars().count()) }
    }
}

fn parse_single(text: &str) -> Result<Node> {
    match (parse(text)?.pop(), text) {
        (Some(statement), _) => Ok(statement.node),
        (None, _) => Err(Error::internal("no statement")),
    }
}

/// Reads up to the `)` that matches an already consumed `(`. Returns the start and end offsets of the `)`, and the
/// offsets of the top-level commas between the two.
fn closed(lexer: &mut Lexer<'_>) -> Result<(usize, usize, Vec<usize>)> {
    let (mut depth, mut commas) = (1usize, Vec::new());
    loop {
        let token = lexer.next_token()?;
        let kind = Some(token.kind);
        if token.kind == 0 {
            return Ok((token.start, token.end, commas));
        } else if kind == character(b'(') {
            depth += 1;
        } else if kind == character(b',') && depth == 1 {
            commas.push(token.start);
        } else if kind == character(b')') {
            depth -= 1;
            if depth == 0 {
                return Ok((token.start, token.end, commas));
            }
        }
    }
}

impl Explain {
    /// Parses a text that holds exactly one EXPLAIN. Fails with 42601 on a syntax error, whose position is in bytes.
    pub fn parse(text: &str) -> Result<Self> {
        let Node::ExplainStmt(explain) = parse_single(text)? else { return Err(Error::internal("no EXPLAIN")) };
        let options: Vec<RawCopyOption> = explain.options.iter().flatten().filter_map(option).collect();
        let mut lexer = Lexer::new(text);
        let mut end = lexer.next_token()?.end;
        for _ in &options {
            let token = lexer.next_token()?;
            if Some(token.kind) == character(b'(') {
                end = closed(&mut lexer)?.1;
                break;
            }
            end = token.end;
        }
        Ok(Explain { options, statement: Inner::behind(text, end) })
    }
}

impl Prepare {
    /// Parses a text that holds exactly one PREPARE. Fails with 42601 on a syntax error, whose position is in bytes.
    pub fn parse(text: &str) -> Result<Self> {
        let Node::PrepareStmt(prepare) = parse_single(text)? else { return Err(Error::internal("no PREPARE")) };
        let (mut lexer, mut types) = (Lexer::new(text), Vec::new());
        let end = loop {
            let token = lexer.next_token()?;
            if token.kind == 0 || token.kind == token::AS {
                break token.end;
            }
            if Some(token.kind) == character(b'(') {
                let (close, _, commas) = closed(&mut lexer)?;
                let mut begin = token.end;
                for end in commas.into_iter().chain([close]) {
                    types.push(text.get(begin..end).unwrap_or_default().trim().to_owned());
                    begin = end + 1;
                }
            }
        };
        let name = prepare.name.as_deref().unwrap_or_default().to_owned();
        Ok(Prepare { name, types, statement: Inner::behind(text, end) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_statement_inside_is_found() {
        let explain = |text: &str| {
            let explain = Explain::parse(text).unwrap();
            let names: Vec<String> = explain.options.into_iter().map(|option| option.name).collect();
            (names.join(" "), explain.statement.text, explain.statement.at)
        };
        let found = |names: &str, text: &str, at| (names.to_owned(), text.to_owned(), at);
        assert_eq!(explain("explain select 1;"), found("", "select 1", 8));
        assert_eq!(explain("explain (select 1)"), found("", "(select 1)", 8));
        assert_eq!(explain("explain analyze verbose select 1"), found("analyze verbose", "select 1", 24));
        assert_eq!(explain("explain (costs off, format json) (table t)"), found("costs format", "(table t)", 33));
        assert_eq!(Explain::parse("explain selekt").unwrap_err().state().as_str(), "42601");
    }

    #[test]
    fn a_prepared_statement_keeps_its_types() {
        let prepare = Prepare::parse("prepare \"Ä\" (int, numeric(3, 1), text[]) as select $1").unwrap();
        assert_eq!(
            (&prepare.name[..], prepare.types),
            ("Ä", vec!["int".into(), "numeric(3, 1)".into(), "text[]".into()])
        );
        assert_eq!(prepare.statement, Inner { text: "select $1".into(), at: 44 });
        let prepare = Prepare::parse("PREPARE p AS (SELECT 1 AS a)").unwrap();
        assert_eq!((prepare.types.len(), &prepare.statement.text[..]), (0, "(SELECT 1 AS a)"));
    }
}
