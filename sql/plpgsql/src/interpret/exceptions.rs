//! Raising and catching errors (manual, 43.6.8 and 43.9).

use super::{
    ControlFlow, Interpreter,
    host::{Constant, Host},
    stack::call_stack,
};
use crate::{
    program::{Block, Diagnostic, ExceptionBlock, ExceptionHandler, Raise, SourcePosition, Sql, Target},
    report::{Item, Level, Report, state},
};

/// The error that a handler is running for.
pub(super) struct CaughtError<E> {
    error: E,
    /// The error's items, with the whole call stack.
    report: Report,
    /// Where the error arose in the function that has caught it.
    position: SourcePosition,
}

impl ExceptionHandler {
    /// Returns whether the handler catches this SQLSTATE. A condition that ends in 000 stands for its whole class.
    fn catches(&self, code: &str) -> bool {
        self.conditions.iter().any(|condition| match condition {
            Some(sqlstate) => {
                sqlstate == code || sqlstate.strip_suffix("000").is_some_and(|class| code.starts_with(class))
            }
            None => code != state::QUERY_CANCELED && code != state::ASSERT_FAILURE,
        })
    }
}

impl<H: Host> Interpreter<'_, H> {
    /// Runs the body of a block in a subtransaction, and after an error the handler that catches it.
    pub(super) fn run_with_handlers(
        &mut self,
        block: &Block,
        exceptions: &ExceptionBlock,
    ) -> Result<ControlFlow, H::Error> {
        self.set_position(block.line, "during statement block entry");
        let handle = self.host.begin_subtransaction()?;
        let error = match self.run_statements(&block.body) {
            Ok(flow) => {
                self.set_position(block.line, "during statement block exit");
                let ended = self.host.end_subtransaction(handle, true);
                self.is_broken |= ended.is_err();
                return ended.map(|()| flow);
            }
            Err(error) => error,
        };

        let report = H::report(&error);
        let place = self.activation.place.get();
        let [code, message] = [Item::SqlState, Item::Message].map(|item| report.get(item).unwrap_or("").to_owned());
        let handler = exceptions.handlers.iter().find(|handler| !self.is_broken && handler.catches(&code));

        let undone = self.host.end_subtransaction(handle, false);
        self.is_broken |= undone.is_err();
        let Some(handler) = handler else { return Err(error) };
        // Otherwise a loop could catch the request to end its session again and again.
        undone.and_then(|()| self.host.check_interrupts())?;

        let stack = report.get(Item::Stack).map_or_else(call_stack, |inner| format!("{inner}\n{}", call_stack()));
        self.host.set(exceptions.state, Constant::Text(code));
        self.host.set(exceptions.message, Constant::Text(message));

        let outer =
            self.caught_error.replace(CaughtError { error, report: report.with(Item::Stack, stack), position: place });
        let flow = self.run_statements(&handler.body);
        self.caught_error = outer;
        flow
    }

    pub(super) fn raise(&mut self, raise: &Raise) -> Result<(), H::Error> {
        if raise.condition.is_none() && raise.format.is_empty() && raise.options.is_empty() {
            let Some(caught) = &self.caught_error else {
                let message = "RAISE without parameters cannot be used outside an exception handler";
                return Err(Self::error(state::NO_ACTIVE_HANDLER, message));
            };
            self.activation.place.set(caught.position);
            return Err(caught.error.clone());
        }

        let report = self.raised_report(raise)?;
        match (raise.level, &self.caught_error) {
            (Some(level), _) => self.host.notify(level, report.with(Item::Stack, call_stack())),
            (None, Some(caught)) => Err(H::error_in_handler(report, &caught.error)),
            (None, None) => Err(H::error(report)),
        }
    }

    fn raised_report(&mut self, raise: &Raise) -> Result<Report, H::Error> {
        let mut report = Report::default();
        let mut condition = None;
        if let Some((name, code)) = &raise.condition {
            report = report.with(Item::SqlState, code.as_str());
            condition = Some(name.clone());
        }

        if let Some((first, rest)) = raise.format.split_first() {
            let mut message = first.clone();
            for (argument, part) in raise.arguments.iter().zip(rest) {
                message.push_str(self.eval_text(argument)?.as_deref().unwrap_or("<NULL>"));
                message.push_str(part);
            }
            report = report.with(Item::Message, message);
        }

        for (keyword, item, expression) in &raise.options {
            let is_null = || Self::error(state::NULL_VALUE_NOT_ALLOWED, "RAISE statement option cannot be null");
            let mut text = self.eval_text(expression)?.ok_or_else(is_null)?;
            if report.get(*item).is_some() {
                let message = format!("RAISE option already specified: {}", keyword.to_uppercase());
                return Err(Self::error(state::SYNTAX_ERROR, message));
            }

            if *item == Item::SqlState {
                condition = Some(text.clone());
                if !state::is_valid(&text) {
                    text = H::condition_state(&text).ok_or_else(|| H::error(Report::unknown_condition(&text)))?;
                }
            }
            report = report.with(*item, text);
        }

        let code = match (report.get(Item::SqlState), raise.level) {
            (Some(code), _) if code != state::SUCCESS => code,
            (_, None) => state::RAISE_EXCEPTION,
            (_, Some(Level::Warning)) => state::WARNING,
            (_, Some(_)) => state::SUCCESS,
        }
        .to_owned();

        if report.get(Item::Message).is_none() {
            report = report.with(Item::Message, condition.unwrap_or_else(|| code.clone()));
        }
        Ok(report.with(Item::SqlState, code))
    }

    pub(super) fn assert(&mut self, condition: &Sql, message: Option<&Sql>) -> Result<(), H::Error> {
        if !self.host.checks_assertions() || self.host.is_true(condition)? {
            return Ok(());
        }
        let message = message.map_or(Ok(None), |message| self.eval_text(message))?;
        Err(Self::error(state::ASSERT_FAILURE, message.as_deref().unwrap_or("assertion failed")))
    }

    pub(super) fn get_diagnostics(&mut self, is_stacked: bool, items: &[(Target, Diagnostic)]) -> Result<(), H::Error> {
        if is_stacked && self.caught_error.is_none() {
            let message = "GET STACKED DIAGNOSTICS cannot be used outside an exception handler";
            return Err(Self::error(state::NO_ACTIVE_HANDLER, message));
        }

        for (target, diagnostic) in items {
            let value = match *diagnostic {
                Diagnostic::RowCount => Constant::BigInteger(self.row_count.cast_signed()),
                Diagnostic::CallStack => Constant::Text(call_stack()),
                Diagnostic::RoutineOid => Constant::Oid(self.host.routine_oid()),
                Diagnostic::Stacked(item) => Constant::Text(
                    self.caught_error.as_ref().and_then(|caught| caught.report.get(item)).unwrap_or("").into(),
                ),
            };
            self.host.assign(target, H::constant(value))?;
        }
        Ok(())
    }
}
