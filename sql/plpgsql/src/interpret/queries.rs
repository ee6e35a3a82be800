//! SQL statements and cursors (manual, 43.5 and 43.7).

use super::{
    Interpreter,
    host::{Command, CommandKind, Constant, Host, Outcome},
    stack::call_stack,
};
use crate::{
    program::{Fetch, IntoClause, Query, Sql, Target, VariableId},
    report::{ExtraCheck, Item, Level, Report, state},
};

impl<H: Host> Interpreter<'_, H> {
    /// Evaluates the text and the parameters of an EXECUTE.
    pub(super) fn eval_command<'q>(&mut self, query: &'q Query) -> Result<Command<'q, H::Value>, H::Error> {
        match query {
            Query::Static(sql) => Ok(Command::Static(sql)),
            Query::Dynamic { text, using } => {
                let is_null = || Self::error(state::NULL_VALUE_NOT_ALLOWED, "query string argument of EXECUTE is null");
                let text = self.eval_text(text)?.ok_or_else(is_null)?;
                let values = using.iter().map(|value| self.host.evaluate(value)).collect::<Result<_, _>>()?;
                Ok(Command::Dynamic(text.into(), values))
            }
        }
    }

    fn set_row_count(&mut self, count: u64) {
        self.row_count = count;
        self.set_found(count > 0);
    }

    pub(super) fn perform(&mut self, query: &Sql) -> Result<(), H::Error> {
        let count = self.host.execute(&Command::Static(query), None)?.count;
        self.set_row_count(count);
        Ok(())
    }

    pub(super) fn return_query(&mut self, query: &Query) -> Result<(), H::Error> {
        let command = self.eval_command(query)?;
        let count = self.host.return_query(&command)?;
        self.set_row_count(count);
        Ok(())
    }

    /// Runs an SQL statement or EXECUTE. Only the former stops early for INTO and sets FOUND.
    pub(super) fn execute(&mut self, query: &Query, into: Option<&IntoClause>) -> Result<(), H::Error> {
        let command = self.eval_command(query)?;
        let is_static = matches!(query, Query::Static(_));
        let check = into.filter(|_| is_static).and_then(|_| self.host.extra_check("too_many_rows"));
        let limit = into.filter(|_| is_static).map(|into| 1 + u64::from(into.is_strict || check.is_some()));

        let Outcome { kind, count, first } = self.host.execute(&command, limit)?;
        self.row_count = count;
        if is_static && kind != CommandKind::Utility {
            self.set_found(count > 0);
        }

        let (into, row) = match (into, first) {
            (Some(into), Some(row)) => (into, row),
            (Some(_), None) => {
                return Err(Self::error(state::SYNTAX_ERROR, "INTO used with a command that cannot return data"));
            }
            (None, Some(_)) if is_static => {
                let report = Report::new(state::SYNTAX_ERROR, "query has no destination for result data");
                let hint = "If you want to discard the results of a SELECT, use PERFORM instead.";
                return Err(H::error(if kind == CommandKind::Query { report.with(Item::Hint, hint) } else { report }));
            }
            (None, _) => return Ok(()),
        };

        let is_refused = into.is_strict || (is_static && kind == CommandKind::Write);
        let mut report = match count {
            0 if into.is_strict => Report::new(state::NO_DATA_FOUND, "query returned no rows"),
            2.. if is_refused || check.is_some() => {
                let report = Report::new(state::TOO_MANY_ROWS, "query returned more than one row");
                let hint = "Make sure the query returns a single row, or use LIMIT 1.";
                if is_static { report.with(Item::Hint, hint) } else { report }
            }
            _ => return self.host.assign_row(&into.destination, row),
        };

        if self.program.options.prints_strict_parameters
            && let Some(parameters) = self.host.describe_parameters(&command)?
        {
            report = report.with(Item::Detail, format!("parameters: {parameters}"));
        }

        if is_refused || check == Some(ExtraCheck::Error) {
            return Err(H::error(report));
        }
        self.host.notify(Level::Warning, report.with(Item::Stack, call_stack()))?;
        self.host.assign_row(&into.destination, row)
    }

    /// Returns the name in a cursor variable. Fails with 22004 if it is NULL.
    pub(super) fn cursor_name(&self, cursor: VariableId) -> Result<String, H::Error> {
        self.host.text(&self.host.read(cursor)?)?.ok_or_else(|| {
            let message = format!("cursor variable \"{}\" is null", self.program.variables[cursor].name);
            Self::error(state::NULL_VALUE_NOT_ALLOWED, message)
        })
    }

    /// Returns the name under which a variable's cursor is to be opened; `None` if one must be generated.
    fn new_cursor_name(&self, cursor: VariableId) -> Result<Option<String>, H::Error> {
        match self.host.text(&self.host.read(cursor)?)? {
            Some(name) if self.host.has_cursor(&name) => {
                Err(Self::error(state::DUPLICATE_CURSOR, format!("cursor \"{name}\" already in use")))
            }
            Some(name) => Ok(Some(name)),
            None => self.program.variables[cursor].check_assignable().map(|()| None).map_err(H::error),
        }
    }

    pub(super) fn open(&mut self, cursor: VariableId, scroll: Option<bool>, query: &Query) -> Result<(), H::Error> {
        let name = self.new_cursor_name(cursor)?;
        let command = self.eval_command(query)?;
        let name = self.host.open_cursor(name, &command, scroll)?;
        self.host.set(cursor, Constant::Text(name));
        Ok(())
    }

    /// Opens a cursor that was declared with its query. Returns the cursor's name.
    pub(super) fn open_bound_cursor(&mut self, cursor: VariableId, arguments: &[Sql]) -> Result<String, H::Error> {
        let program = self.program;
        let name = self.new_cursor_name(cursor)?;
        let unbound = || Self::error(state::SYNTAX_ERROR, "the cursor has no query");
        let bound = program.variables[cursor].cursor.as_ref().ok_or_else(unbound)?;

        for (parameter, argument) in bound.parameters.iter().zip(arguments) {
            self.host.assign_expression(&Target::whole_variable(*parameter), argument)?;
        }

        let name = self.host.open_cursor(name, &Command::Static(&bound.query), bound.scroll)?;
        self.host.set(cursor, Constant::Text(name.clone()));
        Ok(name)
    }

    pub(super) fn fetch(&mut self, fetch: &Fetch) -> Result<(), H::Error> {
        let name = self.cursor_name(fetch.cursor)?;
        let distance = match &fetch.expression {
            Some(expression) => {
                i64::from(self.eval_integer(expression, "relative or absolute cursor position is null")?)
            }
            None => fetch.count,
        };

        let count = self.host.fetch(&name, (fetch.direction, distance), fetch.into.as_ref())?;
        self.set_row_count(count);
        Ok(())
    }
}
