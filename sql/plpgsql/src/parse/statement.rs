//! Lists of statements, and the choice of a statement by its first tokens.

use super::{MAX_NESTING, Parser, Result, Returns};
use crate::{
    program::{Statement, StatementKind},
    report::{Item, Report, state},
};

impl Parser<'_> {
    /// Parses statements up to the keyword that ends their list.
    pub(super) fn statements(&mut self) -> Result<Vec<Statement>> {
        if self.depth == MAX_NESTING {
            return Err(self.error_at(self.position, state::STATEMENT_TOO_COMPLEX, "stack depth limit exceeded"));
        }

        self.depth += 1;
        let mut statements = Vec::new();
        while self.is_assignment() || !matches!(self.peek(), "end" | "else" | "elsif" | "elseif" | "when" | "exception")
        {
            if !self.eat("null") {
                statements.push(self.statement()?);
            }
            self.expect(";")?;
        }
        self.depth -= 1;

        Ok(statements)
    }

    /// Returns whether the next tokens begin an assignment. Its variable may have the name of an unreserved keyword.
    fn is_assignment(&self) -> bool {
        self.is_name(self.position) && matches!(self.keyword(self.position + 1), ":=" | "=" | "[" | ".")
    }

    /// Parses a statement without its semicolon.
    fn statement(&mut self) -> Result<Statement> {
        let label = self.label()?;
        let line = self.line_of(self.position);
        let kind = match self.peek() {
            "declare" | "begin" => StatementKind::Block(Box::new(self.block(label)?)),
            "loop" | "while" | "for" | "foreach" => StatementKind::Loop(Box::new(self.loop_statement(label)?)),
            _ if !label.is_empty() => return Err(self.syntax_error()),
            _ if self.is_assignment() => self.assignment()?,
            "perform" => self.perform_statement()?,
            "call" => StatementKind::Call(self.sql_statement(";")?),
            "do" => StatementKind::Do(self.sql_statement(";")?),
            _ => self.keyword_statement()?,
        };
        Ok(Statement::new(line, kind))
    }

    /// Parses a statement that begins with a keyword of PL/pgSQL, or else an SQL statement.
    fn keyword_statement(&mut self) -> Result<StatementKind> {
        let keyword = self.peek();
        self.position += 1;
        match keyword {
            "if" => self.if_statement(),
            "case" => self.case_statement(),
            "exit" | "continue" => self.exit_statement(keyword == "continue"),
            "return" => self.return_statement(),
            "raise" => self.raise_statement(),
            "assert" => {
                Ok(StatementKind::Assert(self.expression(&[",", ";"])?, self.optional_expression(",", &[";"])?))
            }
            "execute" => self.execute_statement(),
            "get" => self.diagnostics_statement(),
            "open" => self.open_statement(),
            "fetch" | "move" => self.fetch_statement(keyword == "move"),
            "close" => self.cursor_variable().map(StatementKind::Close),
            "commit" | "rollback" => {
                let has_clause = self.eat("and");
                let chains = has_clause && !self.eat("no");
                if has_clause {
                    self.expect("chain")?;
                }
                Ok(StatementKind::EndTransaction { commits: keyword == "commit", chains })
            }
            _ => {
                self.position -= 1;
                if self.is_name(self.position) { self.plain_statement() } else { Err(self.syntax_error()) }
            }
        }
    }

    fn return_statement(&mut self) -> Result<StatementKind> {
        let start = self.position - 1;
        let returns = self.signature.returns;
        let form = self.peek();
        if matches!(form, "next" | "query") {
            self.position += 1;
            if !self.signature.is_set {
                let message = format!("cannot use RETURN {} in a non-SETOF function", form.to_uppercase());
                return Err(self.error_at(start, state::DATATYPE_MISMATCH, message));
            }
            return match form {
                "query" => self.query(";").map(StatementKind::ReturnQuery),
                _ if returns != Returns::Outputs => self.expression(&[";"]).map(Some).map(StatementKind::ReturnNext),
                _ if self.peek() == ";" => Ok(StatementKind::ReturnNext(None)),
                _ => Err(self.no_parameter_error(
                    "RETURN NEXT",
                    state::DATATYPE_MISMATCH,
                    "function with OUT parameters",
                )),
            };
        }

        let (state, function) = match returns {
            _ if self.signature.is_set => (state::DATATYPE_MISMATCH, "function returning set"),
            Returns::Value | Returns::Trigger => return self.expression(&[";"]).map(Some).map(StatementKind::Return),
            Returns::Void => (state::DATATYPE_MISMATCH, "function returning void"),
            Returns::Nothing => (state::SYNTAX_ERROR, "a procedure"),
            Returns::Outputs => (state::DATATYPE_MISMATCH, "function with OUT parameters"),
        };
        if form == ";" {
            return Ok(StatementKind::Return(None));
        }
        let error = self.no_parameter_error("RETURN", state, function);
        Err(if self.signature.is_set { error.with(Item::Hint, "Use RETURN NEXT or RETURN QUERY.") } else { error })
    }

    fn no_parameter_error(&self, statement: &str, state: &str, function: &str) -> Report {
        self.error_at(self.position, state, format!("{statement} cannot have a parameter in {function}"))
    }
}
