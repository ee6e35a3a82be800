//! Calls of user-defined functions, procedures and trigger functions.
//!
//! A body runs on the thread of its caller. Plain expressions are computed here; the session runs all other statements,
//! through [`crate::functions::host::StatementHost`]. After the first call nothing is parsed, analysed or planned until
//! the catalog changes.

mod cache;
mod frame;
mod plpgsql;
mod sql;
mod stack;
pub mod triggers;
mod xml_mapping;

use std::sync::Arc;

use rupg_analyze::Env;
use rupg_catalog::Function;
use rupg_common::{Error, Result, SqlState};
use rupg_types::Value;

use self::{frame::CallFrame, stack::StackGuard};
use crate::{
    AnalyzerCatalog, CallScope, Host, Rows, SessionSnapshot,
    compat::{call_types, column_definitions, version::errors},
    ddl::DdlEvent,
    extensions,
    functions::trigger_functions::TriggerCall,
    oids::{INLINE_CODE, PLPGSQL, SQL, object_of},
    parse::parsed::{not_yet, parse},
    runtime::{Functions, Runtime, ValueStream},
};

pub use cache::clear_function_cache;
pub use stack::{CALL_STACK_BYTES, is_in_user_function, user_function_calls};

impl<'a> Runtime<'a> {
    /// Creates the runtime for a statement or a stored expression that was analysed with `names`.
    pub fn new(session_snapshot: &'a SessionSnapshot, names: &Arc<AnalyzerCatalog>, host: &'a dyn Host) -> Self {
        Runtime::for_execution(session_snapshot, names, host).with_functions(&UserFunctionExecutor)
    }

    /// Runs the function with this oid as an event trigger of the command `tag`. Fails if the function does.
    pub fn call_event_trigger(&self, function: u32, event: DdlEvent, tag: &str) -> Result<()> {
        let function = definition(self, function)?;
        let scope = self.call_scope().for_function(function.volatile == b'v', false);
        let call = || plpgsql::run_event_trigger(&CallFrame::new(self, &scope, None)?, function, [event.name(), tag]);
        with_settings(self, function, call).map_err(errors::reword)
    }

    /// Creates a runtime for handling values of one type outside a statement.
    pub(crate) fn for_type(session_snapshot: &'a SessionSnapshot, oid: u32) -> Self {
        Runtime::for_type_io(session_snapshot, oid).with_functions(&UserFunctionExecutor)
    }
}

struct UserFunctionExecutor;

impl Functions for UserFunctionExecutor {
    fn values(
        &self,
        runtime: &Runtime<'_>,
        function: u32,
        (types, result_type): (&[u32], u32),
        arguments: &[Value],
    ) -> Result<Vec<Value>> {
        // Recognising an extension's function takes a linear search, so a function with a body is ruled out first.
        let user_function = runtime.names().and_then(|names| names.catalog().function(function));
        if !user_function.is_some_and(|definition| matches!(definition.lang, SQL | PLPGSQL)) {
            if let Some(name) = crate::functions::overrides::session_extension_symbol(function) {
                return runtime.host().call(name, types, arguments, result_type).map(|value| vec![value]);
            }
            let call = rupg_func::Call { session: runtime, args: types, ret: result_type, variadic: false, want: None };
            if let Some(values) = extensions::call(function, &call, arguments) {
                return values;
            }
        }
        let list = column_definitions::from_call(function, arguments);
        let count = arguments.len() - usize::from(list.is_some());
        let (types, arguments) = (types.get(..count).unwrap_or(types), &arguments[..count]);
        let known_definition = definition(runtime, function)?;
        let resolved = call_types::resolve_argument_types(known_definition, types, arguments, runtime)?;
        let (types, arguments) = resolved.as_ref().map_or((types, arguments), |(types, values)| (types, values));
        if known_definition.lang != SQL {
            let call = |frame: &CallFrame<'_>| match is_do_block(known_definition) {
                true => plpgsql::run_inline(frame, &known_definition.src, false),
                false => plpgsql::run_function(frame, known_definition, types, result_type, arguments, list),
            };
            return run_in_frame(runtime, known_definition, call)?.into_values();
        }
        let (mut values, has_one_column) = run_in_frame(runtime, known_definition, |frame| {
            sql::call(frame, known_definition, (types, result_type), arguments)
        })?;
        if has_one_column {
            call_types::check_whole_rows(&values, known_definition, (types, result_type), list.as_deref(), runtime)?;
        }
        call_types::coerce_results(&mut values, known_definition, (types, result_type), list, runtime)?;
        Ok(values)
    }

    fn stream(
        &self,
        runtime: &Runtime<'_>,
        function: u32,
        (types, result_type): (&[u32], u32),
        arguments: &[Value],
        is_in_from: bool,
    ) -> Result<Option<Box<dyn ValueStream>>> {
        let definition = runtime.host().statements().and_then(|_| runtime.names()?.catalog().function(function));
        // In FROM, a function's SET clause must apply to the whole call, so such an SQL function is not streamed.
        let streams = |known_function: &&Function| {
            known_function.lang == PLPGSQL
                || (known_function.lang == SQL && (!is_in_from || known_function.config.is_empty()))
        };
        let Some(definition) = definition.filter(streams) else {
            return Ok(None);
        };
        let list = column_definitions::from_call(function, arguments);
        let count = arguments.len() - usize::from(list.is_some());
        let (types, arguments) = (types.get(..count).unwrap_or(types), &arguments[..count]);
        let resolved = call_types::resolve_argument_types(definition, types, arguments, runtime)?;
        let (types, arguments) = resolved.as_ref().map_or((types, arguments), |(types, values)| (types, values));
        if definition.lang == PLPGSQL {
            // The function runs to its end, and its values wait in a store that can spill to disk.
            let set = run_in_frame(runtime, definition, |frame| {
                plpgsql::run_function(frame, definition, types, result_type, arguments, list)
            })?;
            return Ok(Some(Box::new(set)));
        }
        let rows = run_in_frame(runtime, definition, |frame| {
            sql::start(frame, definition, (types, result_type), arguments, true)
        })?;
        Ok(Some(Box::new(SqlSetCall {
            function,
            argument_types: types.to_vec(),
            result_type,
            column_list: list,
            rows,
        })))
    }

    fn query(&self, runtime: &Runtime<'_>, text: &str) -> Result<(Vec<u32>, Rows)> {
        let parsed = parse(text)?;
        let [query] = parsed.as_slice() else {
            return Err(Error::new(SqlState::INVALID_CURSOR_DEFINITION, "cannot open multi-query plan as cursor"));
        };
        let scope = runtime.call_scope().for_function(false, false);
        let result = StackGuard::run(|| CallFrame::new(runtime, &scope, Some(text))?.run_parsed(query));
        runtime.activate();
        result.map(|(columns, rows)| (columns.iter().map(|column| column.oid).collect(), rows))
    }

    fn map_to_xml(&self, runtime: &Runtime<'_>, name: &str, arguments: &[Value]) -> Result<Value> {
        xml_mapping::call(runtime, name, arguments)
    }
}

/// A call of a set-returning SQL function that is suspended between batches of rows. The function's SET clauses and
/// SECURITY DEFINER are in effect only while it computes a batch.
struct SqlSetCall {
    function: u32,
    /// The types of the arguments.
    argument_types: Vec<u32>,
    result_type: u32,
    /// The call's column definition list, as in `FROM f() AS t (a int)`, if it has one.
    column_list: Option<Vec<column_definitions::ResultColumn>>,
    rows: sql::ResultRows,
}

impl ValueStream for SqlSetCall {
    fn next(&mut self, most: usize, runtime: &Runtime<'_>) -> Result<Vec<Value>> {
        let function = definition(runtime, self.function)?;
        let read = || std::iter::from_fn(|| self.rows.next(runtime).transpose()).take(most).collect::<Result<Vec<_>>>();
        let mut values = with_settings(runtime, function, read).map_err(errors::reword)?;
        if self.rows.has_one_column() {
            call_types::check_whole_rows(
                &values,
                function,
                (&self.argument_types, self.result_type),
                self.column_list.as_deref(),
                runtime,
            )?;
        }
        call_types::coerce_results(
            &mut values,
            function,
            (&self.argument_types, self.result_type),
            self.column_list.clone(),
            runtime,
        )?;
        Ok(values)
    }
}

fn definition<'r>(runtime: &'r Runtime<'_>, function: u32) -> Result<&'r Function> {
    let known_function = runtime.shared_catalog()?.catalog().function(function);
    known_function.ok_or_else(|| Error::internal(format!("cache lookup failed for function {function}")))
}

/// Returns whether the function is the temporary one that holds the code of a DO block.
fn is_do_block(function: &Function) -> bool {
    object_of(function.oid) == Some(INLINE_CODE)
}

/// Checks the EXECUTE privilege and runs a function's body. Checking once per statement would not be enough, because a
/// function may also be called indirectly, by a domain's constraint or a stored expression.
fn run_in_frame<T>(
    runtime: &Runtime<'_>,
    function: &Function,
    body: impl FnOnce(&CallFrame<'_>) -> Result<T>,
) -> Result<T> {
    let host = runtime.host();
    runtime.authority().map_or(Ok(()), |user| user.check_execute(function.oid))?;
    let is_code = is_do_block(function);
    let may_commit = is_code || (function.kind == b'p' && function.lang != SQL);
    let scope = runtime.call_scope().for_function(may_commit || function.volatile == b'v', may_commit);
    let result = run_call(runtime, function, || {
        body(&CallFrame::new(runtime, &scope, is_code.then_some(function.src.as_str()))?)
    });
    // Without a session the analyser knows no tables, so "relation does not exist" would be misleading.
    result.map_err(|error| match error.state() == SqlState::UNDEFINED_TABLE && host.statements().is_none() {
        true => not_yet("a function that uses a table or a sequence in a constraint, an index or ALTER TABLE"),
        false => error,
    })
}

/// Runs a PL/pgSQL trigger function. Returns its row, or `None` for NULL.
pub(crate) fn call_trigger(
    runtime: &Runtime<'_>,
    function: &Function,
    scope: &CallScope,
    call: TriggerCall<'_>,
) -> Result<Option<Vec<Value>>> {
    run_call(runtime, function, || plpgsql::run_trigger(&CallFrame::new(runtime, scope, None)?, function, call))
}

/// Runs the `body` of one call with the function's settings, and counts the call if `track_functions` says so.
#[inline]
fn run_call<T>(runtime: &Runtime<'_>, function: &Function, body: impl FnOnce() -> Result<T>) -> Result<T> {
    let is_tracked = runtime.host().begin_tracked_call(function.lang == SQL);
    let result = with_settings(runtime, function, body);
    if is_tracked {
        runtime.host().end_tracked_call((result.is_ok() && !is_do_block(function)).then_some(function.oid));
    }
    result
}

/// Runs `body` with the function's SET clauses applied, and as the function's owner if it is SECURITY DEFINER. Fails
/// with 54001 if calls nest too deeply.
fn with_settings<T>(runtime: &Runtime<'_>, function: &Function, body: impl FnOnce() -> Result<T>) -> Result<T> {
    let result = if function.secdef || !function.config.is_empty() {
        runtime.check_function_settings(&function.config)?;
        runtime.host().enter_function(&function.config, function.secdef.then_some(function.oid))?;
        let result = runtime.push_function_settings(&function.config).and_then(|()| StackGuard::run(body));
        runtime.pop_function_settings();
        runtime.host().leave_function().and(result)
    } else {
        StackGuard::run(body)
    };
    runtime.activate();
    result
}
