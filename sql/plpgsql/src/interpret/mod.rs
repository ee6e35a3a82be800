//! The interpreter: walks the statements of a [`Program`], and leaves values and SQL to its [`Host`].

mod exceptions;
pub mod host;
mod loops;
mod queries;
pub mod stack;

use std::{cell::Cell, rc::Rc};

use self::{
    exceptions::CaughtError,
    host::{Constant, Host},
    stack::{ActiveCall, StackEntry},
};
use crate::{
    program::{Block, Branches, Label, Program, SourcePosition, Sql, Statement, StatementKind, Target},
    report::{Item, Report, state},
};

/// The number of statements and iterations between two checks for cancellation.
const STEPS_PER_CHECK: u32 = 64;

/// Runs one call of a function. The host holds the arguments, and receives the result. `name` is the function's name
/// for the CONTEXT of errors.
///
/// Returns any error that no handler catches, and fails with 2F005 if the body ends without a required RETURN.
pub fn run<H: Host>(program: &Program, name: &Rc<str>, host: &mut H) -> Result<(), H::Error> {
    let activation = Rc::new(ActiveCall { name: Rc::clone(name), place: Cell::default() });
    let _entry = StackEntry::push_function(&activation);

    let mut interpreter = Interpreter {
        program,
        host,
        activation: &activation,
        result: None,
        row_count: 0,
        caught_error: None,
        step_count: 0,
        is_broken: false,
    };
    interpreter.run_function().map_err(|error| H::with_context(error, activation.describe()))
}

/// Where execution goes on after a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ControlFlow {
    Next,
    Exit(Label),
    Continue(Label),
    Return,
}

struct Interpreter<'a, H: Host> {
    program: &'a Program,
    host: &'a mut H,
    /// Holds the current place. An error leaves it unchanged, so it tells where the error arose.
    activation: &'a ActiveCall,
    /// The value of RETURN.
    result: Option<H::Value>,
    /// The diagnostics item ROW_COUNT.
    row_count: u64,
    /// The error of the innermost running handler.
    caught_error: Option<CaughtError<H::Error>>,
    step_count: u32,
    /// A subtransaction could not be ended, so no handler may hide the error.
    is_broken: bool,
}

impl<H: Host> Interpreter<'_, H> {
    fn run_function(&mut self) -> Result<(), H::Error> {
        let program = self.program;
        self.set_found(false);
        let flow = self.run_block(&program.body)?;
        self.set_position(0, "");
        if let Some(message) = program.missing_return.filter(|_| flow != ControlFlow::Return) {
            return Err(Self::error(state::NO_RETURN_STATEMENT, message));
        }
        self.set_position(0, "while casting return value to function's return type");
        self.host.finish(self.result.take())
    }

    fn error(state: &str, message: impl Into<String>) -> H::Error {
        H::error(Report::new(state, message))
    }

    fn set_position(&self, line: u32, activity: &'static str) {
        self.activation.place.set(SourcePosition { line, activity });
    }

    /// Begins a statement or an iteration.
    fn begin_step(&mut self, place: SourcePosition) -> Result<(), H::Error> {
        self.activation.place.set(place);
        self.step_count = self.step_count.wrapping_add(1);
        if self.step_count.is_multiple_of(STEPS_PER_CHECK) { self.host.check_interrupts() } else { Ok(()) }
    }

    fn set_found(&mut self, is_found: bool) {
        self.host.set(self.program.found_variable, Constant::Boolean(is_found));
    }

    fn eval_integer(&mut self, expression: &Sql, if_null: &str) -> Result<i32, H::Error> {
        let value = self.host.evaluate(expression)?;
        self.host.integer(value)?.ok_or_else(|| Self::error(state::NULL_VALUE_NOT_ALLOWED, if_null))
    }

    fn eval_text(&mut self, expression: &Sql) -> Result<Option<String>, H::Error> {
        let value = self.host.evaluate(expression)?;
        self.host.text(&value)
    }

    fn run_block(&mut self, block: &Block) -> Result<ControlFlow, H::Error> {
        let program = self.program;
        for &id in &block.variables {
            let variable = &program.variables[id];
            let target = Target::whole_variable(id);
            self.set_position(variable.line, "during statement block local variable initialization");
            match &variable.default {
                Some(default) => self.host.assign_expression(&target, default)?,
                None => self.host.assign(&target, H::constant(Constant::Null))?,
            }
        }

        let flow = match &block.exceptions {
            Some(exceptions) => self.run_with_handlers(block, exceptions)?,
            None => self.run_statements(&block.body)?,
        };
        Ok(if flow == ControlFlow::Exit(block.label) { ControlFlow::Next } else { flow })
    }

    fn run_statements(&mut self, statements: &[Statement]) -> Result<ControlFlow, H::Error> {
        for statement in statements {
            self.begin_step(statement.place)?;
            let flow = self.run_statement(&statement.kind, statement.place)?;
            if flow != ControlFlow::Next {
                return Ok(flow);
            }
        }
        Ok(ControlFlow::Next)
    }

    fn run_statement(&mut self, kind: &StatementKind, place: SourcePosition) -> Result<ControlFlow, H::Error> {
        let done = match kind {
            StatementKind::Block(block) => return self.run_block(block),
            StatementKind::If(branches) => return Ok(self.run_branches(branches)?.unwrap_or(ControlFlow::Next)),
            StatementKind::Case(operand, branches) => {
                if let Some((variable, value)) = operand {
                    self.host.assign_expression(&Target::whole_variable(*variable), value)?;
                }
                return self.run_branches(branches)?.ok_or_else(Self::case_not_found);
            }
            StatementKind::Loop(repeated) => return self.run_loop(repeated, place),
            StatementKind::Exit { label, continues, condition } => {
                let leaves = condition.as_ref().map_or(Ok(true), |condition| self.host.is_true(condition))?;
                let flow = if *continues { ControlFlow::Continue(*label) } else { ControlFlow::Exit(*label) };
                return Ok(if leaves { flow } else { ControlFlow::Next });
            }
            StatementKind::Return(expression) => {
                self.result = expression.as_ref().map(|expression| self.host.evaluate(expression)).transpose()?;
                self.result.iter().try_for_each(|value| self.host.check_result(value))?;
                return Ok(ControlFlow::Return);
            }
            StatementKind::Assign(target, expression) => self.host.assign_expression(target, expression),
            StatementKind::ReturnNext(expression) => self.host.return_next(expression.as_ref()),
            StatementKind::ReturnQuery(query) => self.return_query(query),
            StatementKind::Raise(raise) => self.raise(raise),
            StatementKind::Assert(condition, message) => self.assert(condition, message.as_ref()),
            StatementKind::Execute(query, into) => self.execute(query, into.as_ref()),
            StatementKind::Perform(query) => self.perform(query),
            StatementKind::Call(statement) => self.host.call(statement),
            StatementKind::Do(statement) => self.host.execute(&host::Command::Static(statement), None).map(drop),
            StatementKind::Diagnostics { is_stacked, items } => self.get_diagnostics(*is_stacked, items),
            StatementKind::OpenBound { cursor, arguments } => self.open_bound_cursor(*cursor, arguments).map(drop),
            StatementKind::Open { cursor, scroll, query } => self.open(*cursor, *scroll, query),
            StatementKind::Fetch(fetch) => self.fetch(fetch),
            StatementKind::Close(cursor) => self.cursor_name(*cursor).and_then(|name| self.host.close_cursor(&name)),
            StatementKind::EndTransaction { commits, chains } => self.host.end_transaction(*commits, *chains),
        };
        done.map(|()| ControlFlow::Next)
    }

    /// Runs the first arm whose condition is true, or else the ELSE part. Returns `None` if nothing ran.
    fn run_branches(&mut self, branches: &Branches) -> Result<Option<ControlFlow>, H::Error> {
        for (condition, body) in &branches.arms {
            if self.host.is_true(condition)? {
                return self.run_statements(body).map(Some);
            }
        }
        branches.otherwise.as_ref().map(|body| self.run_statements(body)).transpose()
    }

    fn case_not_found() -> H::Error {
        let report = Report::new(state::CASE_NOT_FOUND, "case not found");
        H::error(report.with(Item::Hint, "CASE statement is missing ELSE part."))
    }
}
