//! The parsed forms of EXPLAIN and PREPARE, with the texts of the statements within them.

use rupg_common::{Error, Result};
use rupg_sql::{Lexer, character, nodes::Node, token};

use crate::parse::{
    copy::{RawCopyOption, read_option},
    parsed::ParsedStatement,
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
    /// Returns the statement that follows the byte offset `at` of `text`.
    pub fn from_offset(text: &str, at: usize) -> Self {
        let rest = text.get(at..).unwrap_or_default();
        let blank = rest.len() - rest.trim_start().len();
        let rest = rest.trim().trim_end_matches(';').trim_end();
        Inner { text: rest.to_owned(), at: text.get(..at + blank).map_or(0, |before| before.chars().count()) }
    }
}

/// Reads up to the `)` that matches an already consumed `(`. Returns the start and end offsets of the `)`, and the
/// offsets of the top-level commas between the two.
fn skip_to_closing_paren(lexer: &mut Lexer<'_>) -> Result<(usize, usize, Vec<usize>)> {
    let mut depth = 1usize;
    let mut commas = Vec::new();
    loop {
        let token = lexer.next_token()?;
        let kind = Some(token.kind);
        if token.kind == 0 {
            return Ok((token.start, token.end, commas));
        } else if kind == character(b'(') || kind == character(b'[') {
            depth += 1;
        } else if kind == character(b',') && depth == 1 {
            commas.push(token.start);
        } else if kind == character(b')') || kind == character(b']') {
            depth -= 1;
            if depth == 0 {
                return Ok((token.start, token.end, commas));
            }
        }
    }
}

/// Reads the rest of a list whose `(` ends at the offset `begin` of `text`, and returns the text of each item.
fn list_items<'a>(lexer: &mut Lexer<'_>, text: &'a str, begin: usize) -> Result<Vec<&'a str>> {
    let (close, _, commas) = skip_to_closing_paren(lexer)?;
    let begins = std::iter::once(begin).chain(commas.iter().map(|comma| comma + 1));
    let ends = commas.iter().copied().chain([close]);
    Ok(begins.zip(ends).map(|(begin, end)| text.get(begin..end).unwrap_or_default()).collect())
}

impl Explain {
    /// Converts a parsed EXPLAIN, whose text is `text`.
    pub fn of(parsed: &ParsedStatement, text: &str) -> Result<Self> {
        let Node::ExplainStmt(explain) = &parsed.node else { return Err(Error::internal("no EXPLAIN")) };
        let options: Vec<RawCopyOption> = explain.options.iter().flatten().filter_map(read_option).collect();

        let mut lexer = Lexer::new(text);
        let mut end = lexer.next_token()?.end;
        for _ in &options {
            let token = lexer.next_token()?;
            if Some(token.kind) == character(b'(') {
                end = skip_to_closing_paren(&mut lexer)?.1;
                break;
            }
            end = token.end;
        }

        Ok(Explain { options, statement: Inner::from_offset(text, end) })
    }
}

impl Prepare {
    /// Converts a parsed PREPARE, whose text is `text`.
    pub fn of(parsed: &ParsedStatement, text: &str) -> Result<Self> {
        let Node::PrepareStmt(prepare) = &parsed.node else { return Err(Error::internal("no PREPARE")) };

        let mut lexer = Lexer::new(text);
        let mut types = Vec::new();
        let end = loop {
            let token = lexer.next_token()?;
            if token.kind == 0 || token.kind == token::AS {
                break token.end;
            }
            if Some(token.kind) == character(b'(') {
                types.extend(list_items(&mut lexer, text, token.end)?.into_iter().map(|item| item.trim().to_owned()));
            }
        };

        let name = prepare.name.as_deref().unwrap_or_default().to_owned();
        Ok(Prepare { name, types, statement: Inner::from_offset(text, end) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_prepare(text: &str) -> Result<Prepare> {
        Prepare::of(&crate::parse(text)?[0], text)
    }

    #[test]
    fn the_statement_inside_is_found() {
        let explain = |text: &str| {
            let explain = Explain::of(&crate::parse(text).unwrap()[0], text).unwrap();
            let names: Vec<String> = explain.options.into_iter().map(|option| option.name).collect();
            (names.join(" "), explain.statement.text, explain.statement.at)
        };
        let found = |names: &str, text: &str, at| (names.to_owned(), text.to_owned(), at);

        assert_eq!(explain("explain select 1;"), found("", "select 1", 8));
        assert_eq!(explain("explain (select 1)"), found("", "(select 1)", 8));
        assert_eq!(explain("explain analyze verbose select 1"), found("analyze verbose", "select 1", 24));
        assert_eq!(explain("explain (costs off, format json) (table t)"), found("costs format", "(table t)", 33));
    }

    #[test]
    fn a_prepared_statement_keeps_its_types() {
        let prepare = read_prepare("prepare \"Ä\" (int, numeric(3, 1), text[]) as select $1").unwrap();
        assert_eq!(
            (&prepare.name[..], prepare.types),
            ("Ä", vec!["int".into(), "numeric(3, 1)".into(), "text[]".into()])
        );
        assert_eq!(prepare.statement, Inner { text: "select $1".into(), at: 44 });
        let prepare = read_prepare("PREPARE p AS (SELECT 1 AS a)").unwrap();
        assert_eq!((prepare.types.len(), &prepare.statement.text[..]), (0, "(SELECT 1 AS a)"));
    }
}
