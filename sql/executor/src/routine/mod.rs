//! Calls of user-defined functions, procedures and trigger functions.
//!
//! A body runs on the thread of its caller. Plain expressions are computed here; the session runs all other statements,
//! through [`pg::host::StatementHost`]. After the first call nothing is parsed, analysed or planned until the catalog
//! changes.

mod cache;
mod callee;
mod data_type;
mod detached;
mod frame;
mod plpgsql;
mod sql;
mod utility;
mod xml_mapping;

use std::sync::Arc;

use analyzer::{Analyzer, FunctionCall, ddl::DdlEvent};
use pg::{
    CallScope, Catalog, Error, Functions, ParsedStatement, Result, Rows, Runtime, SessionSnapshot, StackGuard,
    Statement, Value, ValueStream,
    ast::Node,
    catalog::{Definition, Function, FunctionKind, MemoryCatalog, Volatility},
    column_definitions::{self, ResultColumn},
    eval::Operand,
    oid,
    oids::{INLINE_CODE, PLPGSQL, SQL},
    pg_bail,
    tree::{self, Expr, Query},
    trigger_functions::{self, TriggerCall},
};

pub use self::plpgsql::validate;
use self::{callee::Callee, frame::CallFrame};

/// Lets every [`Runtime`] of the process call user-defined functions.
pub fn install() {
    pg::install_functions(&UserFunctionExecutor);
}

/// Runs the function with this oid as an event trigger of the command `tag`. Fails if the function does.
pub fn call_event_trigger(runtime: &Runtime<'_>, function: u32, event: DdlEvent, tag: &str) -> Result<()> {
    runtime.host().check_trigger_call(function)?;
    let function = &Callee::look_up(runtime, function)?.function;
    let may_commit = false;
    let scope = runtime.call_scope().for_function(function.volatility == Volatility::Volatile, may_commit);
    let call = || plpgsql::run_event_trigger(&CallFrame::new(runtime, &scope)?, function, [event.name(), tag]);
    with_function_settings(runtime, function, call)
}

/// Turns DO into a query that calls a function which only that query knows. Fails if the code cannot be parsed.
pub fn code_statement(
    parsed: &ParsedStatement,
    catalog: &Arc<dyn Catalog>,
    session: &SessionSnapshot,
) -> Result<Statement> {
    let Node::DoStmt(statement) = parsed.node() else { return Err(Error::internal("a statement is not DO")) };
    let code = plpgsql::syntax::do_block_code(statement)?;
    plpgsql::validate_do_block(code, parsed.source().0, catalog, session)?;

    // The function exists only in a catalog of this statement, layered over the session's.
    let oid = INLINE_CODE;
    let mut definition = Definition::new(INLINE_CODE);
    definition.push(Function {
        oid,
        name: plpgsql::DO_BLOCK_NAME.to_owned(),
        language: PLPGSQL,
        result: oid::VOID,
        source: code.to_owned(),
        ..Function::default()
    });

    let catalog: Arc<dyn Catalog> = Arc::new(MemoryCatalog::over(Arc::clone(catalog)).with(definition));
    let query = Query { targets: vec![tree::target(Expr::call(oid, Vec::new(), oid::VOID))], ..Query::default() };
    Statement::new(query, Vec::new(), &catalog)
}

/// A call as lowering has prepared it: behind the declared arguments may come a collation and a column definition list.
struct Invocation<'a> {
    function: &'a Arc<Function>,
    argument_types: &'a [u32],
    arguments: &'a [Value],
    collation: Option<u32>,
    result_type: u32,
    column_definitions: Option<Vec<ResultColumn>>,
}

impl<'a> Invocation<'a> {
    fn new(function: &'a Arc<Function>, (types, result): (&'a [u32], u32), arguments: &'a [Value]) -> Self {
        let declared_count = function.input_types.len();
        let columns = if arguments.len() > declared_count {
            column_definitions::from_call(function.oid, arguments)
        } else {
            None
        };

        // Take the extras off the end: first the column definition list, then the collation.
        let types = &types[..types.len().saturating_sub(usize::from(columns.is_some()))];
        let (types, collation) = pg::split_routine_collation(declared_count, types);
        let types = &types[..declared_count.min(types.len())];
        let arguments = &arguments[..declared_count.min(arguments.len())];
        Invocation {
            function,
            argument_types: types,
            arguments,
            collation,
            result_type: result,
            column_definitions: columns,
        }
    }

    fn as_function_call(&self) -> FunctionCall<'_> {
        let collation = self.collation.unwrap_or(0);
        let columns = self.column_definitions.as_deref();
        FunctionCall {
            function: self.function,
            argument_types: self.argument_types,
            collation,
            result: self.result_type,
            columns,
        }
    }

    fn run_plpgsql(&self, runtime: &Runtime<'_>) -> Result<plpgsql::ResultSet> {
        run_in_frame(runtime, self.function, |frame| {
            if is_do_block(self.function) {
                // The block's SQL was checked when the DO statement was analysed.
                let checks_syntax = false;
                plpgsql::run_do_block(frame, &self.function.source, checks_syntax)
            } else {
                let arguments = self.arguments.iter().map(|value| Operand { value, index: None });
                plpgsql::run_function(frame, self.as_function_call(), arguments)
            }
        })
    }
}

/// The implementation of [`Functions`] that [`install`] registers.
struct UserFunctionExecutor;

impl Functions for UserFunctionExecutor {
    fn values(
        &self,
        runtime: &Runtime<'_>,
        function: u32,
        types: (&[u32], u32),
        arguments: &[Value],
        is_granted: bool,
    ) -> Result<Vec<Value>> {
        let callee = Callee::look_up(runtime, function)?;
        let function = &callee.function;
        // A function in another language, such as one of an extension, may have a built-in implementation.
        if !matches!(function.language, SQL | PLPGSQL)
            && let Some(values) = runtime.call_native(function.oid, types, arguments)
        {
            return values;
        }

        // `is_granted` means that the EXECUTE privilege needs no check for this call.
        if !is_granted {
            callee.check_execute_privilege(runtime)?;
        }

        let call = Invocation::new(function, types, arguments);
        match function.language {
            SQL => run_in_frame(runtime, function, |frame| sql::call(frame, call.as_function_call(), call.arguments)),
            _ => call.run_plpgsql(runtime)?.into_values(),
        }
    }

    fn value(
        &self,
        runtime: &Runtime<'_>,
        function: u32,
        types: (&[u32], u32),
        arguments: &[Operand<'_>],
    ) -> Result<Value> {
        let callee = Callee::look_up(runtime, function)?;
        let function = &callee.function;
        if function.language != PLPGSQL {
            let arguments = Vec::from_iter(arguments.iter().map(|argument| argument.value.clone()));
            let is_granted = false;
            let values = self.values(runtime, function.oid, types, &arguments, is_granted)?;
            return Ok(values.into_iter().next().unwrap_or(Value::Null));
        }

        callee.check_execute_privilege(runtime)?;
        let call = Invocation::new(function, types, &[]);
        let mut values = run_in_frame(runtime, function, |frame| {
            plpgsql::run_function(frame, call.as_function_call(), arguments.iter().copied())
        })?;
        Ok(values.pop_front()?.unwrap_or(Value::Null))
    }

    fn stream(
        &self,
        runtime: &Runtime<'_>,
        function: u32,
        types: (&[u32], u32),
        arguments: &[Value],
        is_in_from: bool,
    ) -> Result<Option<Box<dyn ValueStream>>> {
        // Streaming needs a session. `None` makes the caller compute all values at once.
        let callee = runtime.host().statements().and_then(|_| Callee::look_up(runtime, function).ok());
        let Some(callee) = callee else { return Ok(None) };

        let call = Invocation::new(&callee.function, types, arguments);
        Ok(Some(match call.function.language {
            // The function runs to its end, and its values wait in a store that can spill to disk.
            PLPGSQL => {
                callee.check_execute_privilege(runtime)?;
                Box::new(call.run_plpgsql(runtime)?)
            }
            // In FROM, a function's SET clause must apply to the whole call.
            SQL if !is_in_from || call.function.options.settings.is_empty() => {
                callee.check_execute_privilege(runtime)?;
                let rows = run_in_frame(runtime, call.function, |frame| {
                    let is_lazy = true;
                    sql::run_body_statements(frame, call.as_function_call(), call.arguments, is_lazy)
                })?;
                Box::new(SuspendedSqlFunction { function: Arc::clone(call.function), rows })
            }
            _ => return Ok(None),
        }))
    }

    fn inlinable_body(&self, runtime: &Runtime<'_>, function: u32, types: &[u32]) -> Option<Query> {
        let function = &Callee::look_up(runtime, function).ok()?.function;
        // `types` may end with the call's collation, which is no argument.
        let (argument_types, _) = pg::split_routine_collation(function.input_types.len(), types);
        if argument_types.len() != function.input_types.len() {
            return None;
        }

        let analyzer = Analyzer::new(runtime.catalog(), runtime.session_snapshot);
        let result =
            analyzer.resolve_polymorphic(argument_types, &mut function.input_types.clone(), function.result).ok()?;
        let call = Invocation::new(function, (types, result), &[]);

        let frame = CallFrame::new(runtime, runtime.call_scope()).ok();
        let query = frame.and_then(|frame| sql::inlinable_body(&frame, call.as_function_call()));
        // Analysing the body has replaced the thread's current catalog. Restore the caller's.
        runtime.activate();
        query
    }

    fn trigger(
        &self,
        runtime: &Runtime<'_>,
        call: TriggerCall<'_>,
        call_scope: CallScope,
    ) -> Result<Option<Vec<Value>>> {
        let function = &Callee::look_up(runtime, call.trigger.function)?.function;
        if function.language != PLPGSQL {
            return trigger_functions::call(runtime, call);
        }
        runtime.host().check_trigger_call(function.oid)?;

        let may_commit = false;
        let mut scope = call_scope.for_function(function.volatility == Volatility::Volatile, may_commit);
        scope.transition_tables = call_scope.transition_tables;
        run_tracked_call(runtime, function, || plpgsql::run_trigger(&CallFrame::new(runtime, &scope)?, function, call))
    }

    fn query(&self, runtime: &Runtime<'_>, text: &str) -> Result<(Vec<u32>, Rows)> {
        let parsed = pg::parse_within_memory(&runtime.current_session_snapshot().standard_text(text)?)?;
        let [query] = parsed.as_slice() else {
            pg_bail!(INVALID_CURSOR_DEFINITION, "cannot open multi-query plan as cursor");
        };

        // The query is read-only, and cannot end the transaction.
        let is_volatile = false;
        let may_commit = false;
        let scope = runtime.call_scope().for_function(is_volatile, may_commit);
        let result = StackGuard::run(|| CallFrame::new(runtime, &scope)?.run_parsed(query));
        // The query has replaced the thread's current catalog. Restore the caller's.
        runtime.activate();
        result.map(|(columns, rows)| (columns.iter().map(|column| column.oid).collect(), rows))
    }

    fn clear_cache(&self) {
        cache::clear_session_cache();
    }

    fn map_to_xml(&self, runtime: &Runtime<'_>, name: &str, arguments: &[Value]) -> Result<Value> {
        xml_mapping::call_xml_mapping_function(runtime, name, arguments)
    }
}

/// A call of a set-returning SQL function that is suspended between batches of rows. The function's SET clauses and
/// SECURITY DEFINER are in effect only while it computes a batch.
struct SuspendedSqlFunction {
    function: Arc<Function>,
    rows: sql::ResultRows,
}

impl ValueStream for SuspendedSqlFunction {
    fn next(&mut self, max_values: usize, runtime: &Runtime<'_>) -> Result<Vec<Value>> {
        let read = || std::iter::from_fn(|| self.rows.next(runtime).transpose()).take(max_values).collect();
        with_function_settings(runtime, &self.function, read)
    }
}

/// Returns whether the function is the temporary one that holds the code of a DO block.
fn is_do_block(function: &Function) -> bool {
    function.oid == INLINE_CODE
}

/// Runs a function's body in a call frame of its own.
fn run_in_frame<T>(
    runtime: &Runtime<'_>,
    function: &Function,
    body: impl FnOnce(&CallFrame<'_>) -> Result<T>,
) -> Result<T> {
    // As in PostgreSQL, only DO blocks and procedures that are not written in SQL can end the transaction.
    let may_commit = is_do_block(function) || (function.kind == FunctionKind::Procedure && function.language != SQL);
    let scope =
        runtime.call_scope().for_function(may_commit || function.volatility == Volatility::Volatile, may_commit);
    runtime.host().note_call(function.oid)?;
    run_tracked_call(runtime, function, || body(&CallFrame::new(runtime, &scope)?))
}

/// Runs the `body` of one call with the function's settings, and counts the call if `track_functions` says so.
#[inline]
fn run_tracked_call<T>(runtime: &Runtime<'_>, function: &Function, body: impl FnOnce() -> Result<T>) -> Result<T> {
    let is_tracked = runtime.host().begin_tracked_call(function.language == SQL);
    let result = with_function_settings(runtime, function, body);
    if is_tracked {
        runtime.host().end_tracked_call((result.is_ok() && !is_do_block(function)).then_some(function.oid));
    }
    result
}

/// Runs `body` with the function's SET clauses applied, and as the function's owner if it is SECURITY DEFINER. Fails
/// with 54001 if calls nest too deeply.
fn with_function_settings<T>(
    runtime: &Runtime<'_>,
    function: &Function,
    body: impl FnOnce() -> Result<T>,
) -> Result<T> {
    let result = if function.options.is_security_definer || !function.options.settings.is_empty() {
        runtime.check_function_settings(&function.options.settings)?;
        runtime
            .host()
            .enter_function(&function.options.settings, function.options.is_security_definer.then_some(function.oid))?;
        runtime.push_function_settings(&function.options.settings);

        let result = StackGuard::run(body);
        // The settings are restored after an error too.
        runtime.pop_function_settings();
        runtime.host().leave_function().and(result)
    } else {
        StackGuard::run(body)
    };

    // The body has activated runtimes of its own on this thread.
    runtime.activate();
    result
}
