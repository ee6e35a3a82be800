//! Parses DECLARE … CURSOR, including its query. Pure logic, without I/O.

use catalog::error::{SqlError, SqlResult};

use super::{Command, parse_one};

/// A parsed DECLARE … CURSOR statement.
#[derive(Clone, Debug)]
pub struct DeclareStatement {
    /// The cursor's name, options and query text.
    pub cursor: pg::DeclareCursor,
    /// The parsed query.
    pub query: Command,
}

/// Converts the parsed DECLARE `sql`, and parses its query.
pub(crate) fn parse_declare(parsed: &pg::ParsedStatement, sql: &str) -> SqlResult<DeclareStatement> {
    let cursor = pg::DeclareCursor::of(parsed, sql).map_err(|error| SqlError::located(error, sql))?;
    let query = parse_one(&cursor.query).map_err(|error| error.shifted(cursor.query_at as u32))?;
    match query {
        Command::Sql(..) | Command::Rows(_) => Ok(DeclareStatement { cursor, query }),
        _ => Err(SqlError::syntax("DECLARE CURSOR needs a query that gives rows")),
    }
}
