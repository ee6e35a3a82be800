//! Finds the position in a statement's text for an error about an unknown name. Pure logic, without I/O.
//!
//! The code that detects a missing column or table has no access to the text. So this module takes the name from the
//! error message, and searches the statement's tokens for it in the places where such a name can occur.

use catalog::error::{SqlError, SqlState};
use sqlparser::{
    dialect::PostgreSqlDialect,
    tokenizer::{Token, TokenWithSpan, Tokenizer, Word},
};

/// For an error about an unknown column, table or function, adds the position of that name in `sql` if it can be found.
pub fn locate(error: SqlError, sql: &str) -> SqlError {
    if error.position.is_some() {
        return error;
    }
    let found = match error.sqlstate {
        SqlState::UNDEFINED_COLUMN | SqlState::AMBIGUOUS_COLUMN => column_position(&error.message, sql),
        SqlState::UNDEFINED_TABLE => table_position(&error.message, sql),
        SqlState::UNDEFINED_FUNCTION => function_position(&error.message, sql),
        _ => None,
    };
    match found {
        Some(position) => error.with_position(position),
        None => error,
    }
}

/// Returns the position in `sql` of the column that an error message names, as `column "x"`, `column t.x` or `column
/// reference "x"`.
fn column_position(message: &str, sql: &str) -> Option<u32> {
    let rest = message.strip_prefix("column ")?;
    match quoted_name(rest.strip_prefix("reference ").unwrap_or(rest)) {
        Some(name) => find_token_position(sql, |tokens, at| {
            is_identifier(tokens, at, name)
                && !tokens.follows(at, &Token::Period)
                && !tokens.precedes(at, &Token::Period)
        }),
        None => {
            let (table, name) = rest.split_once(' ')?.0.split_once('.')?;
            find_token_position(sql, |tokens, at| {
                is_identifier(tokens, at, table)
                    && tokens.precedes(at, &Token::Period)
                    && is_identifier(tokens, at + 2, name)
            })
        }
    }
}

/// Returns the position in `sql` of the table named in a "relation …" or "missing FROM-clause entry …" error message.
fn table_position(message: &str, sql: &str) -> Option<u32> {
    if let Some(rest) = message.strip_prefix("missing FROM-clause entry for table ") {
        let name = quoted_name(rest)?;
        return find_token_position(sql, |tokens, at| {
            is_identifier(tokens, at, name) && tokens.precedes(at, &Token::Period)
        });
    }
    let name = quoted_name(message.strip_prefix("relation ")?)?;
    match name.split_once('.') {
        Some((schema, name)) => find_token_position(sql, |tokens, at| {
            is_identifier(tokens, at, schema)
                && tokens.precedes(at, &Token::Period)
                && is_identifier(tokens, at + 2, name)
        }),
        None => find_token_position(sql, |tokens, at| is_identifier(tokens, at, name) && tokens.begins_relation(at)),
    }
}

/// Returns the position in `sql` of the function that an error message names, as `function f(…)`.
fn function_position(message: &str, sql: &str) -> Option<u32> {
    let name = message.strip_prefix("function ")?.split(['(', ' ']).next()?;
    find_token_position(sql, |tokens, at| is_identifier(tokens, at, name) && tokens.precedes(at, &Token::LParen))
}

fn quoted_name(text: &str) -> Option<&str> {
    text.strip_prefix('"')?.split('"').next()
}

/// A statement's tokens without blanks.
struct Tokens(Vec<TokenWithSpan>);

impl Tokens {
    fn token(&self, at: usize) -> Option<&Token> {
        self.0.get(at).map(|token| &token.token)
    }
    fn follows(&self, at: usize, token: &Token) -> bool {
        at.checked_sub(1).and_then(|before| self.token(before)) == Some(token)
    }
    fn precedes(&self, at: usize, token: &Token) -> bool {
        self.token(at + 1) == Some(token)
    }
    /// Returns whether the previous token is one that can precede a relation's name.
    fn begins_relation(&self, at: usize) -> bool {
        match at.checked_sub(1).and_then(|before| self.token(before)) {
            Some(Token::Comma | Token::LParen) => true,
            Some(Token::Word(word)) => ["FROM", "JOIN", "INTO", "UPDATE", "TABLE", "ONLY", "USING"]
                .iter()
                .any(|keyword| word.quote_style.is_none() && word.value.eq_ignore_ascii_case(keyword)),
            _ => false,
        }
    }
}

/// Returns whether the token at `at` is the identifier `name`, after case folding.
fn is_identifier(tokens: &Tokens, at: usize, name: &str) -> bool {
    match tokens.token(at) {
        Some(Token::Word(Word { value, quote_style: Some(_), .. })) => value == name,
        Some(Token::Word(Word { value, .. })) => value.to_lowercase() == name,
        _ => false,
    }
}

/// Returns the 1-based character position of the first token that `fits`.
fn find_token_position(sql: &str, fits: impl Fn(&Tokens, usize) -> bool) -> Option<u32> {
    let mut tokens = Tokenizer::new(&PostgreSqlDialect {}, sql).tokenize_with_location().ok()?;
    tokens.retain(|token| !matches!(token.token, Token::Whitespace(_)));
    let tokens = Tokens(tokens);
    let at = (0..tokens.0.len()).find(|at| fits(&tokens, *at))?;
    let start = tokens.0[at].span.start;
    characters(sql, start.line as usize, start.column as usize)
}

/// Converts a 1-based line and column to a 1-based character position.
pub fn characters(sql: &str, line: usize, column: usize) -> Option<u32> {
    let before: usize = sql.split('\n').take(line.checked_sub(1)?).map(|line| line.chars().count() + 1).sum();
    u32::try_from(before + column).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn position(error: SqlError, sql: &str) -> Option<u32> {
        locate(error, sql).position
    }

    #[test]
    fn names_are_found_where_they_can_stand() {
        let column = |message: &str| SqlError::new(SqlState::UNDEFINED_COLUMN, message);
        let sql = "SELECT a, t.b,\n  nope FROM t WHERE 'nope' = x";
        assert_eq!(position(column("column \"nope\" does not exist"), sql), Some(18));
        assert_eq!(position(column("column t.b does not exist"), sql), Some(11));
        assert_eq!(position(column("column \"b\" does not exist"), sql), None);
        assert_eq!(position(column("column \"A b\" does not exist"), "SELECT \"A b\""), Some(8));
        let table = |message: &str| SqlError::new(SqlState::UNDEFINED_TABLE, message);
        assert_eq!(position(table("relation \"t\" does not exist"), "SELECT t FROM T"), Some(15));
        assert_eq!(position(table("relation \"s.t\" does not exist"), "SELECT 1 FROM a JOIN s.t ON true"), Some(22));
        assert_eq!(position(table("missing FROM-clause entry for table \"x\""), "SELECT x, x.a FROM t"), Some(11));
        let function = SqlError::new(SqlState::UNDEFINED_FUNCTION, "function nofunc does not exist");
        assert_eq!(position(function, "SELECT nofunc, nofunc(1)"), Some(16));
    }
}
