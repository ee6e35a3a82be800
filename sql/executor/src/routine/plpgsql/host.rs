//! The interface through which the interpreter reaches a running call.

use pg::{Error, Level, Result, SqlState, Value, eval::overwrite, host::invalid_termination, oid};
use plpgsql::{Command, Constant, Destination, Direction, ExtraCheck, Host, Outcome, Report, Sql, Target, VariableId};

use super::{
    FunctionCall,
    compiled::boolean_setting,
    rows::LoopRows,
    syntax::{error_to_plpgsql_report, extra_check_level, plpgsql_report_to_error, sqlstates_for_condition},
    types::{TypedValue, cast},
    variables::QueryResultRow,
};

impl Host for FunctionCall<'_, '_> {
    type Error = Error;
    type Value = TypedValue;
    type Row = QueryResultRow;
    type Rows = LoopRows;

    fn error(report: Report) -> Error {
        plpgsql_report_to_error(report)
    }
    fn error_in_handler(report: Report, cause: &Error) -> Error {
        let error = plpgsql_report_to_error(report);

        // A handler that passes a DETAIL on must not thereby show its row values to a caller with fewer privileges.
        let copies_detail = error.detail().zip(cause.detail()).is_some_and(|(new, old)| new.starts_with(old));
        match pg::Redaction::of(cause) {
            Some(redaction) if copies_detail => redaction.attach_to(error),
            _ => error,
        }
    }
    fn report(error: &Error) -> Report {
        error_to_plpgsql_report(error)
    }
    fn with_context(error: Error, line: String) -> Error {
        error.with_position(None).with_context(line)
    }
    fn condition_state(name: &str) -> Option<String> {
        sqlstates_for_condition(name).into_iter().next()
    }
    #[inline]
    fn constant(constant: Constant) -> TypedValue {
        match constant {
            Constant::Null => TypedValue::NULL,
            Constant::Boolean(value) => TypedValue::new(Value::Bool(value), oid::BOOL),
            Constant::Integer(value) => TypedValue::new(Value::Int4(value), oid::INT4),
            Constant::BigInteger(value) => TypedValue::new(Value::Int8(value), oid::INT8),
            Constant::Oid(value) => TypedValue::new(Value::Oid(value), oid::OID),
            Constant::Text(value) => TypedValue::new(Value::Text(value), oid::TEXT),
        }
    }

    fn check_interrupts(&self) -> Result<()> {
        self.frame.expression_runtime().host().interrupted()
    }
    fn routine_oid(&self) -> u32 {
        self.function.oid()
    }
    fn checks_assertions(&self) -> bool {
        boolean_setting("plpgsql.check_asserts", true, &self.frame.expression_runtime())
    }
    fn extra_check(&self, name: &str) -> Option<ExtraCheck> {
        let runtime = self.frame.expression_runtime();
        let current_settings = runtime.host().value_settings();
        extra_check_level(
            name,
            current_settings.as_ref().map_or(&runtime.session_snapshot.extensions, |settings| &settings.extensions),
        )
    }
    fn notify(&self, level: plpgsql::Level, report: Report) -> Result<()> {
        let level = match level {
            plpgsql::Level::Debug => Level::Debug,
            plpgsql::Level::Log => Level::Log,
            plpgsql::Level::Info => Level::Info,
            plpgsql::Level::Notice => Level::Notice,
            plpgsql::Level::Warning => Level::Warning,
        };

        let host = self.frame.expression_runtime().host();
        let notice = plpgsql_report_to_error(report).with_level(level);
        host.check_notice(&notice)?;
        host.notice(notice);
        Ok(())
    }

    fn read(&self, variable: VariableId) -> Result<TypedValue> {
        self.variable_value(variable)
    }
    #[inline]
    fn set(&mut self, variable: VariableId, constant: Constant) {
        overwrite(&mut self.variable_values[variable], Self::constant(constant).value);
    }
    fn assign(&mut self, target: &Target, value: TypedValue) -> Result<()> {
        self.assign_target(target, value)
    }
    fn assign_expression(&mut self, target: &Target, expression: &Sql) -> Result<()> {
        self.run_assignment(target, expression)
    }
    fn assign_row(&mut self, destination: &Destination, row: QueryResultRow) -> Result<()> {
        self.assign_row_values(destination, &row.shape, row.values)
    }
    fn assign_element(&mut self, destination: &Destination, value: TypedValue) -> Result<()> {
        self.assign_foreach_element(destination, value)
    }

    fn evaluate(&mut self, expression: &Sql) -> Result<TypedValue> {
        self.value_of_expression(expression)
    }
    #[inline]
    fn is_true(&mut self, condition: &Sql) -> Result<bool> {
        self.eval_condition(condition)
    }
    fn integer(&self, value: TypedValue) -> Result<Option<i32>> {
        Ok(if let Value::Int4(number) = cast(self.frame, value, oid::INT4, -1)? { Some(number) } else { None })
    }
    fn text(&self, typed: &TypedValue) -> Result<Option<String>> {
        if let (Value::Text(text), oid::TEXT | oid::REFCURSOR) = (&typed.value, typed.oid) {
            return Ok(Some(text.clone()));
        }

        let runtime = self.frame.expression_runtime();
        runtime.activate();
        if typed.value.is_null() {
            return Ok(None);
        }
        runtime.output(typed.oid, &typed.value).map(Some)
    }
    fn elements(&self, array: TypedValue, slice: usize, destination: &Destination) -> Result<Vec<TypedValue>> {
        self.split_foreach_array(array, slice, destination)
    }

    fn execute(&mut self, command: &Command<'_, TypedValue>, limit: Option<u64>) -> Result<Outcome<QueryResultRow>> {
        self.run_for_first_row(command, limit)
    }
    fn describe_parameters(&mut self, command: &Command<'_, TypedValue>) -> Result<Option<String>> {
        self.format_strict_parameters(command)
    }
    fn call(&mut self, statement: &Sql) -> Result<()> {
        self.call_procedure(statement)
    }

    fn open_rows(&mut self, command: &Command<'_, TypedValue>) -> Result<LoopRows> {
        self.start_query_loop(command)
    }
    fn cursor_rows(&mut self, cursor: &str) -> Result<LoopRows> {
        self.start_cursor_loop(cursor)
    }
    fn next_row(&mut self, rows: &mut LoopRows, destination: &Destination) -> Result<bool> {
        self.advance_loop(rows, destination)
    }
    fn close_rows(&mut self, rows: LoopRows) {
        self.end_loop(rows);
    }

    fn has_cursor(&self, name: &str) -> bool {
        self.frame.session().is_ok_and(|session| session.cursor_statement(name).is_ok())
    }
    fn open_cursor(
        &mut self,
        name: Option<String>,
        command: &Command<'_, TypedValue>,
        scroll: Option<bool>,
    ) -> Result<String> {
        self.open_named_cursor(name, command, scroll)
    }
    fn fetch(&mut self, cursor: &str, motion: (Direction, i64), destination: Option<&Destination>) -> Result<u64> {
        self.fetch_or_move_cursor(cursor, motion, destination)
    }
    fn close_cursor(&mut self, cursor: &str) -> Result<()> {
        self.frame.session()?.close_cursor(cursor)
    }

    fn check_result(&self, value: &TypedValue) -> Result<()> {
        self.check_result_is_row(value)
    }
    fn return_next(&mut self, expression: Option<&Sql>) -> Result<()> {
        let value = expression.map(|expression| self.eval_return_next(expression)).transpose()?;
        self.add_result(value)
    }
    fn return_query(&mut self, command: &Command<'_, TypedValue>) -> Result<u64> {
        self.run_return_query(command)
    }
    fn finish(&mut self, value: Option<TypedValue>) -> Result<()> {
        // The final RETURN of a set-returning function adds no value.
        if self.function.is_set { Ok(()) } else { self.add_result(value) }
    }

    // Without a session a function cannot write, so there is nothing to undo.
    fn begin_subtransaction(&mut self) -> Result<usize> {
        self.frame.expression_runtime().host().statements().map_or(Ok(0), |session| session.begin_subtransaction())
    }
    fn end_subtransaction(&mut self, handle: usize, keeps: bool) -> Result<()> {
        if let Some(session) = self.frame.expression_runtime().host().statements() {
            session.end_subtransaction(handle, keeps)?;
        }
        self.frame.refresh_analysis_context()
    }
    fn end_transaction(&mut self, commits: bool, chains: bool) -> Result<()> {
        // In an atomic context, such as a function or a transaction block, the caller owns the transaction.
        if self.frame.expression_runtime().call_scope().is_atomic {
            return Err(invalid_termination());
        }
        if self.data_modifying_loop_count > 0 {
            let message = "cannot perform transaction commands inside a cursor loop that is not read-only";
            return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        }

        self.frame.session()?.end_transaction(commits, chains)?;
        self.frame.refresh_analysis_context()
    }
}
