//! Tells where in an extension's script an error has happened, as PostgreSQL does. Pure logic, without I/O.

use std::ops::Range;

use catalog::error::SqlError;

/// The text of a script, with its placeholders replaced, and the name of its file.
#[derive(Clone, Copy)]
pub(in crate::session::utility) struct ScriptText<'a> {
    pub file: &'a str,
    pub sql: &'a str,
}

impl ScriptText<'_> {
    /// Adds the statement at the byte range `statement` to its error, whose position counts from its first token.
    pub fn in_statement(self, error: SqlError, statement: Range<usize>) -> SqlError {
        let text = self.sql[statement.clone()].trim();
        let error = match error.position {
            Some(_) => error.in_query(text),
            None => error.with_outer_place(format!("SQL statement \"{text}\"")),
        };

        let line = 1 + self.sql[..self.first_token(statement)].matches('\n').count();
        error.with_outer_place(format!("extension script file \"{}\", near line {line}", self.file))
    }

    /// Converts an error of the parser. The statements are not known then, so a semicolon at the end of a line is taken
    /// for the end of one.
    pub fn syntax_error(self, error: pg::Error) -> SqlError {
        let Some(at) = error.position().filter(|at| self.sql.is_char_boundary(*at)) else {
            return SqlError::from(error).with_outer_place(format!("extension script file \"{}\"", self.file));
        };

        let start = self.sql[..at].rfind(";\n").map_or(0, |end| end + 1);
        let end = self.sql[at..].find(";\n").map_or(self.sql.len(), |length| at + length + 1);
        let characters_before = self.sql[self.first_token(start..end).min(at)..at].chars().count();
        self.in_statement(SqlError::from(error).with_position(characters_before as u32 + 1), start..end)
    }

    fn first_token(self, range: Range<usize>) -> usize {
        range.end - self.sql[range].trim_start().len()
    }
}
