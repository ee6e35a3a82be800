//! Parses the SPLIT clause of `ALTER TABLE`, `ALTER INDEX` and `CREATE TABLE`, which sets region boundaries. Pure
//! logic, without I/O.
//!
//! ```text
//!   ALTER TABLE [IF EXISTS] t  SPLIT AT VALUES (1), (2, 'x')          prefixes of the primary key
//!   ALTER INDEX [IF EXISTS] i  SPLIT AT VALUES (1)                    prefixes of the index's key
//!   ALTER TABLE t              SPLIT INTO 8 [REGIONS] [BETWEEN 0 AND 999999]
//!   CREATE TABLE t (…) …       SPLIT …                                the same clauses
//! ```
//!
//! PostgreSQL's grammar has no such clause. So the text is cut at the first `SPLIT AT` or `SPLIT INTO` outside of
//! parentheses, and the two parts are parsed separately.

use analyzer::ddl::{CreateTable, Ddl, Utility};
use catalog::error::{SqlError, SqlResult, sql_bail};
use pg::token;
use sqlparser::{
    ast::{Expr, ObjectName, Value},
    dialect::{Dialect, PostgreSqlDialect, Precedence},
    keywords::Keyword,
    parser::{Parser, ParserError},
    tokenizer::{Token, TokenWithSpan},
};

use super::{
    Command, parse_one,
    tokens::{blank_out, find_clause, is_identifier, tokenize},
};

/// The most tokens of a SPLIT clause. That is enough for the most split points, and bounds the depth of sqlparser's tree.
const MAX_CLAUSE_TOKENS: usize = 20_000;

/// A statement with a SPLIT clause.
#[derive(Clone, Debug)]
pub struct SplitStatement {
    /// The table or index to split.
    pub target: Target,
    /// Where to split: at given values, or into a number of equal regions.
    pub borders: SplitPoints,
}

/// The relation that a SPLIT clause applies to.
#[derive(Clone, Debug)]
pub enum Target {
    /// An existing table.
    Table {
        /// The table's name.
        name: ObjectName,
        /// IF EXISTS: a missing table is not an error.
        if_exists: bool,
    },
    /// An existing index.
    Index {
        /// The index's name.
        name: ObjectName,
        /// IF EXISTS: a missing index is not an error.
        if_exists: bool,
    },
    /// The new table of a CREATE TABLE … SPLIT, which is created before it is split.
    Create(Box<CreateTable>),
}

/// The split points of a SPLIT clause.
#[derive(Clone, Debug)]
pub enum SplitPoints {
    /// SPLIT AT VALUES: at the keys that begin with these values.
    Values(Vec<Vec<Expr>>),
    /// SPLIT INTO: into regions that each cover an equal share of the first key column's values.
    Into {
        /// The number of regions.
        regions: u64,
        /// The range of values to divide; by default the type's whole range.
        between: Option<Box<(Expr, Expr)>>,
    },
}

impl SplitPoints {
    /// Returns the single point whose values are these string literals.
    pub fn at_texts(values: &[String]) -> Self {
        let literal = |value: &String| Expr::value(Value::SingleQuotedString(value.clone()));
        SplitPoints::Values(vec![values.iter().map(literal).collect()])
    }
}

/// Parses a statement with a SPLIT clause; `None` if it has none. `database` is the session's database. Fails with
/// 42601, and with 54000 if the clause is too long.
pub fn parse(sql: &str, database: &str) -> SqlResult<Option<SplitStatement>> {
    let tokens = tokenize(sql);
    let Some(at) = find_split_clause(&tokens) else { return Ok(None) };
    if tokens.len() - at > MAX_CLAUSE_TOKENS {
        sql_bail!(PROGRAM_LIMIT_EXCEEDED, "a SPLIT clause may have at most {MAX_CLAUSE_TOKENS} tokens");
    }

    let head = &sql[..tokens[at].start];
    let target = if tokens[0].kind == token::ALTER {
        parse_alter_target(head).map_err(|error| syntax_error(error, head))?
    } else {
        parse_create_target(head, database)?
    };

    let clause = blank_out(sql, 0..head.len());
    let borders = parse_split_points(&clause).map_err(|error| syntax_error(error, &clause))?;
    Ok(Some(SplitStatement { target, borders }))
}

/// Returns a statement's text without its SPLIT clause, or `None` if it has none.
pub fn without_clause(sql: &str) -> Option<String> {
    let tokens = tokenize(sql);
    let at = find_split_clause(&tokens)?;
    Some(sql[..tokens[at].start].to_owned())
}

fn is_word(token: &TokenWithSpan, word: &str) -> bool {
    matches!(&token.token, Token::Word(w) if w.quote_style.is_none() && w.value.eq_ignore_ascii_case(word))
}

/// Returns the index of the first `SPLIT AT` or `SPLIT INTO` outside of parentheses, in a CREATE or an ALTER.
fn find_split_clause(tokens: &[pg::Token<'_>]) -> Option<usize> {
    if !matches!(tokens.first()?.kind, token::CREATE | token::ALTER) {
        return None;
    }

    find_clause(tokens, |rest| match rest {
        [first, second, ..] => is_identifier(first, "split") && matches!(second.kind, token::AT | token::INTO),
        _ => false,
    })
}

fn expect_end(parser: &mut Parser<'_>) -> Result<(), ParserError> {
    // The text of a prepared statement may still end with a semicolon.
    let _ = parser.consume_token(&Token::SemiColon);
    parser.expect_token(&Token::EOF).map(drop)
}

/// Parses the CREATE TABLE before the clause.
fn parse_create_target(sql: &str, database: &str) -> SqlResult<Target> {
    if let Command::Utility(parsed) = parse_one(sql)?
        && let Some(Utility::Ddl(ddl)) =
            Utility::of(&parsed, database).map_err(|error| SqlError::located(error, sql))?
        && let Ddl::CreateTable(create) = *ddl
    {
        return Ok(Target::Create(Box::new(create)));
    }
    Err(SqlError::syntax("syntax error: SPLIT belongs to CREATE TABLE, ALTER TABLE or ALTER INDEX"))
}

/// Parses the ALTER TABLE or ALTER INDEX before the clause.
fn parse_alter_target(sql: &str) -> Result<Target, ParserError> {
    let mut parser = Parser::new(&PostgreSqlDialect {}).try_with_sql(sql)?;
    parser.expect_keyword(Keyword::ALTER)?;
    let table = parser.parse_keyword(Keyword::TABLE);
    if !table {
        parser.expect_keyword(Keyword::INDEX)?;
    }

    let if_exists = parser.parse_keywords(&[Keyword::IF, Keyword::EXISTS]);
    let name = parser.parse_object_name(false)?;
    expect_end(&mut parser)?;
    Ok(if table { Target::Table { name, if_exists } } else { Target::Index { name, if_exists } })
}

fn parse_split_points(clause: &str) -> Result<SplitPoints, ParserError> {
    let mut parser = Parser::new(&PostgreSqlDialect {}).try_with_sql(clause)?;
    parser.next_token();

    let borders = if parser.parse_keyword(Keyword::AT) {
        parser.expect_keyword(Keyword::VALUES)?;
        let row = |p: &mut Parser<'_>| p.parse_parenthesized(|p| p.parse_comma_separated(Parser::parse_expr));
        SplitPoints::Values(parser.parse_comma_separated(row)?)
    } else {
        parser.expect_keyword(Keyword::INTO)?;
        let regions = parser.parse_literal_uint()?;
        if is_word(&parser.peek_token(), "regions") {
            parser.next_token();
        }
        SplitPoints::Into { regions, between: parse_between(&mut parser)? }
    };

    expect_end(&mut parser)?;
    Ok(borders)
}

fn parse_between(parser: &mut Parser<'_>) -> Result<Option<Box<(Expr, Expr)>>, ParserError> {
    if !parser.parse_keyword(Keyword::BETWEEN) {
        return Ok(None);
    }
    let tighter = PostgreSqlDialect {}.prec_value(Precedence::Between);
    let low = parser.parse_subexpr(tighter)?;
    parser.expect_keyword(Keyword::AND)?;
    Ok(Some(Box::new((low, parser.parse_subexpr(tighter)?))))
}

/// Converts sqlparser's error to PostgreSQL's wording, with the position taken from its message.
fn syntax_error(error: ParserError, sql: &str) -> SqlError {
    let text = match error {
        ParserError::RecursionLimitExceeded => return SqlError::too_complex(),
        ParserError::ParserError(text) | ParserError::TokenizerError(text) => text,
    };

    let (message, place) = text.rsplit_once(" at Line: ").unwrap_or((&text, ""));
    let position = error_position(place, sql);
    let error = match message.rsplit_once("found: ") {
        Some((expected, "EOF")) => {
            SqlError::syntax("syntax error at end of input").with_detail(expected.trim_end_matches(", ").to_owned())
        }
        Some((expected, found)) => SqlError::syntax(format!("syntax error at or near \"{found}\""))
            .with_detail(expected.trim_end_matches(", ").to_owned()),
        None => SqlError::syntax(format!("syntax error: {message}")),
    };

    match position {
        Some(position) => error.with_position(position),
        None => error,
    }
}

/// Converts the end of a parser message, such as `3, Column: 7`, to a 1-based character position.
fn error_position(place: &str, sql: &str) -> Option<u32> {
    let (line, column) = place.split_once(", Column: ")?;
    let line: usize = line.trim().parse().ok()?;
    let column: usize = column.trim().parse().ok()?;

    let before: usize = sql.split('\n').take(line.checked_sub(1)?).map(|line| line.chars().count() + 1).sum();
    u32::try_from(before + column).ok()
}

#[cfg(test)]
mod tests {
    use catalog::error::SqlState;

    use super::*;

    fn one(sql: &str) -> SplitStatement {
        parse(sql, "postgres").expect("it parses").expect("it has a clause")
    }

    #[test]
    fn clauses_are_found_and_the_rest_is_a_statement() {
        let split = one("ALTER TABLE IF EXISTS s.t SPLIT AT VALUES (1), (-2, 'x')");
        assert!(matches!(&split.target, Target::Table { name, if_exists: true } if name.to_string() == "s.t"));
        assert!(matches!(&split.borders, SplitPoints::Values(rows) if rows.len() == 2 && rows[1].len() == 2));

        let split = one("alter index t_pkey split at values (1);");
        assert!(matches!(split.target, Target::Index { if_exists: false, .. }));

        let split = one("CREATE TABLE t (split int PRIMARY KEY) SPLIT INTO 8 REGIONS BETWEEN 0 AND 10 + 5");
        assert!(matches!(split.target, Target::Create(_)));
        let SplitPoints::Into { regions: 8, between: Some(between) } = split.borders else { panic!("no range") };
        let (low, high) = *between;
        assert_eq!((low.to_string(), high.to_string()), ("0".into(), "10 + 5".into()));
        assert!(matches!(one("ALTER TABLE t SPLIT INTO 4").borders, SplitPoints::Into { regions: 4, between: None }));

        for other in ["CREATE TABLE split (at int)", "ALTER TABLE split ADD COLUMN at int", "SELECT 'split at' AS x"] {
            assert!(parse(other, "postgres").expect("it parses").is_none(), "{other}");
        }
    }

    #[test]
    fn what_is_wrong_has_a_position() {
        for sql in [
            "ALTER TABLE t SPLIT AT (1)",
            "ALTER TABLE t SPLIT AT VALUES 1",
            "ALTER TABLE t SPLIT AT VALUES ()",
            "ALTER VIEW t SPLIT AT VALUES (1)",
            "CREATE TABLE t (a int) SPLIT INTO many",
            "ALTER TABLE t SPLIT INTO 3 BETWEEN 1",
            "ALTER TABLE t SPLIT INTO 3 rest",
            "CREATE SCHEMA s SPLIT INTO 3",
        ] {
            assert_eq!(parse(sql, "postgres").expect_err(sql).sqlstate, SqlState::SYNTAX_ERROR, "{sql}");
        }
    }
}
