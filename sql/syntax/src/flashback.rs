//! Parses FLASHBACK, which puts tables or a database back to an earlier time. Pure logic, without I/O.
//!
//! ```text
//!   FLASHBACK { TABLE name [, …] | DATABASE name } TO { SYSTEM TIME time | BEFORE DROP } [RENAME TO name] [DRY RUN]
//! ```

use catalog::{
    error::{SqlError, SqlResult},
    name::RelationName,
};
use pg::{Token, token};

use crate::{
    as_of::{AsOfTime, parse_time},
    tokens::{is_character, tokenize},
};

/// The statement's tag, and its first word.
pub const TAG: &str = "FLASHBACK";
const FORM: &str = "FLASHBACK { TABLE name [, ...] | DATABASE name } TO { SYSTEM TIME '-5m' | BEFORE DROP } [RENAME TO name] [DRY RUN]";

/// A FLASHBACK statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Flashback {
    /// What goes back.
    pub subject: Subject,
    /// The time to go back to; `None` for BEFORE DROP.
    pub time: Option<AsOfTime>,
    /// The name under which a dropped table or database returns.
    pub new_name: Option<String>,
    /// Whether the statement only reports what it would do.
    pub is_dry_run: bool,
}

/// What a flashback applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    /// Relations of the session's database.
    Tables(Vec<RelationName>),
    /// The database with this name.
    Database(String),
}

/// Returns whether `sql` begins with the word FLASHBACK.
pub fn is_flashback(sql: &str) -> bool {
    Parser { sql, rest: &tokenize(sql) }.takes(&[TAG])
}

/// Parses a FLASHBACK; `None` for any other statement. Fails with 42601.
pub fn parse(sql: &str) -> SqlResult<Option<Flashback>> {
    let tokens = tokenize(sql);
    let mut parser = Parser { sql, rest: &tokens };
    if !parser.takes(&[TAG]) {
        return Ok(None);
    }

    let subject = if parser.takes(&["DATABASE"]) {
        Subject::Database(parser.identifier()?)
    } else {
        parser.expect(&["TABLE"])?;
        let mut names = vec![parser.relation_name()?];
        while parser.takes_character(b',') {
            names.push(parser.relation_name()?);
        }
        Subject::Tables(names)
    };

    parser.expect(&["TO"])?;
    let time = if parser.takes(&["BEFORE", "DROP"]) { None } else { Some(parser.time()?) };
    let new_name = parser.takes(&["RENAME", "TO"]).then(|| parser.identifier()).transpose()?;
    let is_dry_run = parser.takes(&["DRY", "RUN"]);
    parser.expect_end(tokens.last().map_or(0, |last| last.end))?;

    if new_name.is_some() && matches!(&subject, Subject::Tables(names) if names.len() > 1) {
        return Err(SqlError::syntax("RENAME TO needs a single table"));
    }
    Ok(Some(Flashback { subject, time, new_name, is_dry_run }))
}

/// Parses a relation's name, with or without its schema. Fails with 42602.
pub fn parse_relation_name(text: &str) -> SqlResult<RelationName> {
    let tokens = tokenize(text);
    let mut parser = Parser { sql: text, rest: &tokens };
    let name = parser
        .relation_name()
        .and_then(|name| parser.expect_end(tokens.last().map_or(0, |last| last.end)).map(|()| name));
    name.map_err(|_| catalog::error::sql_error!(INVALID_NAME, "{text:?} is not the name of a table, as SQL writes it"))
}

struct Parser<'a> {
    sql: &'a str,
    rest: &'a [Token<'a>],
}

impl Parser<'_> {
    fn source(&self, token: &Token<'_>) -> &str {
        &self.sql[token.start..token.end]
    }

    fn unexpected(&self) -> SqlError {
        let (message, at) = match self.rest.first() {
            Some(token) => (format!("syntax error at or near \"{}\"", self.source(token)), token.start),
            None => ("syntax error at end of input".to_owned(), self.sql.len()),
        };
        let position = self.sql[..at].chars().count() as u32 + 1;
        SqlError::syntax(message).with_position(position).with_hint(format!("The form is: {FORM}"))
    }

    /// Consumes these unquoted `words`, if they come next.
    fn takes(&mut self, words: &[&str]) -> bool {
        let Some((next, rest)) = self.rest.split_at_checked(words.len()) else { return false };
        let is_match = next.iter().zip(words).all(|(token, word)| self.source(token).eq_ignore_ascii_case(word));
        if is_match {
            self.rest = rest;
        }
        is_match
    }

    fn takes_character(&mut self, symbol: u8) -> bool {
        let is_match = self.rest.first().is_some_and(|token| is_character(token, symbol));
        self.rest = &self.rest[usize::from(is_match)..];
        is_match
    }

    fn expect(&mut self, words: &[&str]) -> SqlResult<()> {
        if self.takes(words) { Ok(()) } else { Err(self.unexpected()) }
    }

    /// The tokens end at the byte `end`. They do so early at a lexical error, which must not hide a DRY RUN.
    fn expect_end(&mut self, end: usize) -> SqlResult<()> {
        self.takes_character(b';');
        if !self.rest.is_empty() {
            return Err(self.unexpected());
        }
        pg::parse(&self.sql[end..]).map(drop).map_err(|_| self.unexpected())
    }

    fn identifier(&mut self) -> SqlResult<String> {
        let Some((first, rest)) = self.rest.split_first() else { return Err(self.unexpected()) };
        let source = self.source(first);
        let is_keyword = source.bytes().all(|byte| byte.is_ascii_alphabetic() || byte == b'_');
        let name = match first.text() {
            Some(name) if first.kind == token::IDENT => name.to_owned(),
            _ if is_keyword && first.kind != token::TO => source.to_ascii_lowercase(),
            _ => return Err(self.unexpected()),
        };
        self.rest = rest;
        Ok(name)
    }

    fn relation_name(&mut self) -> SqlResult<RelationName> {
        let first = self.identifier()?;
        if self.takes_character(b'.') {
            return Ok(RelationName::qualified(&first, &self.identifier()?));
        }
        Ok(RelationName { schema: None, ..RelationName::qualified("", &first) })
    }

    fn time(&mut self) -> SqlResult<AsOfTime> {
        self.expect(&["SYSTEM", "TIME"])?;
        let (time, end) = parse_time(self.sql, self.rest).map_err(|_| self.unexpected())?;
        self.rest = &self.rest[self.rest.partition_point(|token| token.end <= end)..];
        Ok(time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_may_be_keywords_or_quoted() {
        let sql = "flashback /* ! */ TABLE Name, s.\"A b\" to system time interval '-5m' dry run;";
        let statement = parse(sql).unwrap().unwrap();
        let Subject::Tables(names) = &statement.subject else { panic!("{statement:?}") };
        assert_eq!((&*names[0].name, &names[1]), ("name", &RelationName::qualified("s", "A b")));
        assert_eq!((statement.time, statement.is_dry_run), (Some(AsOfTime::Interval("-5m".to_owned())), true));

        let statement = parse("FLASHBACK DATABASE d TO BEFORE DROP RENAME TO e").unwrap().unwrap();
        assert_eq!((statement.time, statement.new_name.as_deref(), statement.is_dry_run), (None, Some("e"), false));
        assert_eq!(parse("SELECT flashback").unwrap(), None);
    }

    #[test]
    fn nothing_is_left_unread() {
        for end in ["", "TO", "TO '-5m'", "TO BEFORE DROP DRY", "TO BEFORE DROP DRYRUN", "TO BEFORE DROP ' DRY RUN"] {
            assert!(parse(&format!("FLASHBACK TABLE t {end}")).is_err(), "{end}");
        }
        assert!(parse("FLASHBACK TABLE a, b TO BEFORE DROP RENAME TO c").is_err());
    }
}
