//! The extent of SQL expressions and statements, and the variables that receive their results.

use std::ops::Range;

use super::{Parser, Result};
use crate::{
    program::{Destination, IntoClause, Query, Sql, SqlMode, StatementKind, Step, Subscript, Target},
    report::{Report, state},
};

impl Parser<'_> {
    /// Advances to the first of `ends` outside of brackets, and returns the tokens before it. The last of `ends` is
    /// the one that an error asks for.
    pub(super) fn tokens_until(&mut self, ends: &[&str], mode: SqlMode) -> Result<Range<usize>> {
        let start = self.position;
        let mut depth = 0_usize;
        let (noun, missing) = match mode {
            SqlMode::Statement => ("statement", "missing SQL statement"),
            SqlMode::Expression | SqlMode::Assignment => ("expression", "missing expression"),
        };

        while depth > 0 || !ends.contains(&self.peek()) {
            let stops = self.is_end() || self.peek() == ";";
            match self.peek() {
                "(" | "[" => depth += 1,
                ")" | "]" if depth > 0 => depth -= 1,
                ")" | "]" => return Err(self.error_near(self.position, "mismatched parentheses")),
                _ if stops && depth > 0 => return Err(self.error_near(self.position, "mismatched parentheses")),
                _ if stops => {
                    let expected = ends.last().map(|end| end.to_uppercase()).unwrap_or_default();
                    let message = format!("missing \"{expected}\" at end of SQL {noun}");
                    return Err(self.error_at(self.position, state::SYNTAX_ERROR, message));
                }
                _ => {}
            }
            self.position += 1;
        }

        if self.position == start {
            return Err(self.error_near(self.position, missing));
        }
        Ok(start..self.position)
    }

    pub(super) fn new_sql(&mut self, text: &str, mode: SqlMode) -> Sql {
        let id = self.program.sql_count;
        self.program.sql_count += 1;
        Sql { id, text: text.into(), mode, scope: self.scope, variable: None, value_start: 0 }
    }

    /// Checks the syntax of a text that begins at the byte `start` of the source.
    pub(super) fn check_sql_syntax(&self, sql: Sql, start: usize) -> Result<Sql> {
        match self.resolver.check_syntax(&sql.statement()) {
            Ok(()) => Ok(sql),
            Err(mut error) => {
                error.position = error.position.map(|offset| start + sql.offset_in_text(offset));
                Err(error)
            }
        }
    }

    /// Makes SQL of `tokens`, whose expression or statement begins at the token `value`.
    fn sql_from(&mut self, tokens: Range<usize>, value: usize, mode: SqlMode) -> Result<Sql> {
        let start = self.token(tokens.start).span.start;
        let variable = self.variable_at(value).filter(|(_, end)| *end == tokens.end && mode != SqlMode::Statement);
        let text = self.text(tokens);
        let value_start = self.token(value).span.start - start;
        let sql = Sql { variable: variable.map(|(id, _)| id), value_start, ..self.new_sql(text, mode) };
        self.check_sql_syntax(sql, start)
    }

    pub(super) fn sql_of(&mut self, tokens: Range<usize>, mode: SqlMode) -> Result<Sql> {
        let first = tokens.start;
        self.sql_from(tokens, first, mode)
    }

    /// Parses an expression, up to but without one of `ends`.
    pub(super) fn expression(&mut self, ends: &[&str]) -> Result<Sql> {
        let tokens = self.tokens_until(ends, SqlMode::Expression)?;
        self.sql_of(tokens, SqlMode::Expression)
    }

    /// Parses an SQL statement, up to but without `end`.
    pub(super) fn sql_statement(&mut self, end: &str) -> Result<Sql> {
        let tokens = self.tokens_until(&[end], SqlMode::Statement)?;
        self.sql_of(tokens, SqlMode::Statement)
    }

    /// Parses a query, or EXECUTE with its USING clause, up to but without `end`.
    pub(super) fn query(&mut self, end: &str) -> Result<Query> {
        if !self.eat("execute") {
            return self.sql_statement(end).map(Query::Static);
        }
        let text = self.expression(&["using", end])?;
        Ok(Query::Dynamic { text, using: self.using_clause(&[",", end])? })
    }

    fn using_clause(&mut self, ends: &[&str]) -> Result<Vec<Sql>> {
        let mut values = Vec::new();
        while self.eat(if values.is_empty() { "using" } else { "," }) {
            values.push(self.expression(ends)?);
        }
        Ok(values)
    }

    /// Parses the rest of an EXECUTE statement. Its INTO may come before or behind USING.
    pub(super) fn execute_statement(&mut self) -> Result<StatementKind> {
        let text = self.expression(&["into", "using", ";"])?;
        let before = self.optional_into()?;
        let using = self.using_clause(&[",", "into", ";"])?;
        let into = if before.is_some() { before } else { self.optional_into()? };
        Ok(StatementKind::Execute(Query::Dynamic { text, using }, into))
    }

    /// Parses PERFORM, which is a SELECT under another keyword.
    pub(super) fn perform_statement(&mut self) -> Result<StatementKind> {
        const KEYWORD: &str = "perform";
        let tokens = self.tokens_until(&[";"], SqlMode::Statement)?;
        let start = self.token(tokens.start).span.start;
        let text = format!("SELECT{}", self.text(tokens).get(KEYWORD.len()..).unwrap_or_default());
        let sql = self.new_sql(&text, SqlMode::Statement);
        self.check_sql_syntax(sql, start + 1).map(StatementKind::Perform)
    }

    /// Parses an SQL statement that stands alone, and takes PL/pgSQL's INTO clause out of it.
    pub(super) fn plain_statement(&mut self) -> Result<StatementKind> {
        let first = self.position;
        let mut into = None;
        let mut blanks = 0..0;
        let kind = self.keyword(first + if self.keyword(first + 1) == "or" { 3 } else { 1 });
        let is_routine = self.peek() == "create" && matches!(kind, "function" | "procedure");

        // A semicolon does not end the statement within a rule's actions or a BEGIN ATOMIC body.
        let mut brackets = 0_usize;
        let mut blocks = 0_usize;
        while self.peek() != ";" || brackets + blocks > 0 {
            let names_table = self.position > first && matches!(self.keyword(self.position - 1), "insert" | "merge");
            match self.peek() {
                _ if self.is_end() => {
                    return Err(self.error_near(self.position, "unexpected end of function definition"));
                }
                "(" => brackets += 1,
                ")" => brackets = brackets.saturating_sub(1),
                "begin" | "case" if is_routine && brackets == 0 => blocks += 1,
                "end" if is_routine && brackets == 0 => blocks = blocks.saturating_sub(1),
                "into" if !names_table && self.keyword(first) != "import" => {
                    if into.is_some() {
                        return Err(self.error_near(self.position, "INTO specified more than once"));
                    }
                    let clause_start = self.token(self.position).span.start;
                    into = self.optional_into()?;
                    blanks = clause_start..self.token(self.position).span.start;
                    continue;
                }
                _ => {}
            }
            self.position += 1;
        }

        let start = self.token(first).span.start;
        let end = self.token(self.position).span.start;
        let text = match into {
            Some(_) => {
                [&self.source[start..blanks.start], &" ".repeat(blanks.len()), &self.source[blanks.end..end]].concat()
            }
            None => self.source[start..end].to_owned(),
        };
        let sql = self.new_sql(text.trim_end(), SqlMode::Statement);
        Ok(StatementKind::Execute(Query::Static(self.check_sql_syntax(sql, start)?), into))
    }

    fn optional_into(&mut self) -> Result<Option<IntoClause>> {
        if !self.eat("into") {
            return Ok(None);
        }
        let is_strict = self.eat("strict");
        Ok(Some(IntoClause { destination: self.destination()?, is_strict }))
    }

    /// Parses one variable with fields, or a list of other variables and of fields.
    pub(super) fn destination(&mut self) -> Result<Destination> {
        let mut targets = Vec::new();
        loop {
            let at = self.position;
            let target = self.named_target()?;
            let variable = &self.program.variables[target.variable];
            if target.path.is_empty() && variable.data_type.is_row() {
                let (at, message) = match (targets.is_empty(), self.peek()) {
                    (true, ",") => {
                        (self.position, "record variable cannot be part of multiple-item INTO list".to_owned())
                    }
                    (true, _) => return Ok(Destination::Row(target.variable)),
                    (false, _) => (at, format!("\"{}\" is not a scalar variable", variable.name)),
                };
                return Err(self.error_at(at, state::SYNTAX_ERROR, message));
            }

            targets.push(target);
            if !self.eat(",") {
                return Ok(Destination::List(targets));
            }
        }
    }

    /// Parses the name of a variable that may be assigned, and the names of any fields behind it.
    pub(super) fn named_target(&mut self) -> Result<Target> {
        let parts = self.dotted_name(self.position);
        let (variable, used) = self.program.lookup(self.scope, &parts).ok_or_else(|| self.not_a_variable_error())?;
        self.program.variables[variable]
            .check_assignable()
            .map_err(|error| error.at(self.token(self.position).span.start))?;
        self.position += 2 * parts.len() - 1;
        Ok(Target { variable, path: parts[used..].iter().map(|field| Step::Field((*field).to_owned())).collect() })
    }

    pub(super) fn assignment(&mut self) -> Result<StatementKind> {
        let first = self.position;
        let mut target = self.named_target()?;
        loop {
            let mut subscripts = Vec::new();
            while self.eat("[") {
                subscripts.push(self.subscript()?);
            }
            if !subscripts.is_empty() {
                target.path.push(Step::Subscripts(subscripts));
            }

            if !self.eat(".") {
                break;
            }
            target.path.push(Step::Field(self.name()?.to_owned()));
        }

        if !self.eat(":=") {
            self.expect("=")?;
        }
        let value = self.tokens_until(&[";"], SqlMode::Assignment)?;
        Ok(StatementKind::Assign(target, self.sql_from(first..value.end, value.start, SqlMode::Assignment)?))
    }

    /// Parses a subscript behind its opening bracket.
    fn subscript(&mut self) -> Result<Subscript> {
        let first = if self.peek() == ":" { None } else { Some(self.expression(&[":", "]"])?) };
        let subscript = if self.eat(":") {
            let upper = if self.peek() == "]" { None } else { Some(self.expression(&["]"])?) };
            Subscript { lower: first, upper, is_slice: true }
        } else {
            Subscript { lower: None, upper: first, is_slice: false }
        };
        self.expect("]").map(|()| subscript)
    }

    /// Returns the SQLSTATEs of a condition name. Fails with 42704 if it has none.
    pub(super) fn condition_states(&self, name: &str) -> Result<Vec<String>> {
        let states = self.resolver.condition(name);
        if states.is_empty() { Err(Report::unknown_condition(name)) } else { Ok(states) }
    }
}
