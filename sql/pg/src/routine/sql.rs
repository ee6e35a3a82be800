//! Calls of SQL functions that the planner has not inlined (manual, 38.5).

use std::{cell::OnceCell, rc::Rc};

use rupg_catalog::Function;
use rupg_common::{Error, Result, SqlState};
use rupg_pgcatalog::builtin;
use rupg_types::{
    Record, Value,
    oid::{RECORD, VOID},
};

use super::{
    cache::{PreparedStatement, SqlFunction},
    frame::CallFrame,
};
use crate::{
    analyze::{sql_body, sql_body::SqlBody, sql_body_rules},
    functions::host::SuspendedQuery,
    runtime::Runtime,
};

/// The rows of a function's last statement, converted to the function's result values.
#[derive(Default)]
pub(super) struct ResultRows {
    rows: std::vec::IntoIter<Vec<Value>>,
    /// If rows are computed on demand: the suspended query, and the CONTEXT line to add to its errors.
    suspended_query: Option<(SuspendedQuery, String)>,
    /// If each row must be packed into one composite value: the types of its fields.
    field_types: Option<Vec<u32>>,
}

impl ResultRows {
    /// Returns true if each value is the statement's only column, rather than a row made of its columns.
    pub(super) fn has_one_column(&self) -> bool {
        self.field_types.is_none()
    }

    /// The next value; `None` at the end.
    pub(super) fn next(&mut self, runtime: &Runtime<'_>) -> Result<Option<Value>> {
        let row = match self.suspended_query.as_mut().zip(runtime.host().statements()) {
            Some(((query, line), session)) => {
                session.resume(query).map_err(|error| with_context_line(error, line.clone()))?
            }
            None => self.rows.next(),
        };
        Ok(row.map(|row| match &self.field_types {
            Some(types) => Value::Record(Box::new(Record::new(types.clone(), row))),
            None => row.into_iter().next().unwrap_or(Value::Null),
        }))
    }
}

fn with_context_line(error: Error, line: String) -> Error {
    error.with_position(None).with_context(line)
}

/// Runs the function. Returns its value, or all values of a set-returning function, and [`ResultRows::has_one_column`].
pub(super) fn call(
    frame: &CallFrame<'_>,
    function: &Function,
    types: (&[u32], u32),
    arguments: &[Value],
) -> Result<(Vec<Value>, bool)> {
    let mut rows = start(frame, function, types, arguments, false)?;
    let values = match function.retset {
        true => std::iter::from_fn(|| rows.next(&frame.runtime()).transpose()).collect::<Result<_>>()?,
        false => vec![rows.next(&frame.runtime())?.unwrap_or(Value::Null)],
    };
    Ok((values, rows.has_one_column()))
}

/// Runs the statements of an SQL function. With `is_lazy`, a read-only last statement is only started, and yields its
/// rows on demand (manual, 38.5.9).
pub(super) fn start(
    frame: &CallFrame<'_>,
    function: &Function,
    (types, result_type): (&[u32], u32),
    arguments: &[Value],
    is_lazy: bool,
) -> Result<ResultRows> {
    let first_version = cached_function(frame, function.oid, types)?;
    let (script, mut result) = (&first_version.body.script, ResultRows::default());
    for (at, (_, text)) in script.statements.iter().enumerate() {
        let line = || format!("SQL function \"{}\" statement {}", script.name(), at + 1);
        let context = |error: Error| with_context_line(error, line());
        if !script.planned(at) {
            let text = sql_body::inline_arguments(&frame.runtime(), function.oid, text, types, arguments);
            text.and_then(|text| frame.run_utility(&text)).map_err(context)?;
            continue;
        }
        let prepared = match frame.prepare_and_lock(|| prepare(frame, &first_version, at)) {
            Err(error) if error.state() == SqlState::FEATURE_NOT_SUPPORTED => {
                // Any write to a table with rules is refused by the analysis of a body.
                let parts = prepare_with_rules(frame, (function.oid, at), types).and_then(|parts| parts.ok_or(error));
                for (part, is_main) in parts.map_err(context)? {
                    let rows = frame.run(&part, arguments, None).map_err(context)?;
                    if is_main && at + 1 == script.statements.len() && result_type != VOID {
                        result.rows = rows.into_iter();
                        result.field_types = result_fields(function, &part.types, result_type);
                    }
                }
                continue;
            }
            prepared => prepared.map_err(context)?,
        };
        if at + 1 < script.statements.len() || result_type == VOID {
            frame.run(&prepared, arguments, None).map_err(context)?;
            continue;
        }
        let query = prepared.nested.statement.query();
        let writes = query.write.is_some() || query.ctes.iter().any(|cte| cte.write.is_some());
        if is_lazy && !writes && prepared.expressions.is_none() {
            let query = frame.session()?.start(&prepared.nested, arguments, frame.runtime().call_scope());
            result.suspended_query = Some((query.map_err(context)?, line()));
            frame.refresh()?;
        } else {
            result.rows =
                frame.run(&prepared, arguments, (!function.retset).then_some(1)).map_err(context)?.into_iter();
        }
        result.field_types = result_fields(function, &prepared.types, result_type);
    }
    Ok(result)
}

/// Returns the types of the fields of the function's result, if the `columns` of its last statement make one row value.
fn result_fields(function: &Function, columns: &[u32], result_type: u32) -> Option<Vec<u32>> {
    (function.kind == b'p' || builds_row(columns, result_type)).then(|| columns.to_vec())
}

/// The statements that rules have made of one statement, with true for the one that gives its result.
type RewrittenParts = Vec<(Rc<PreparedStatement>, bool)>;

/// Applies the rules to a statement, given by its function's oid and its number, and takes the locks of the resulting
/// statements. Returns `None` if no rule applies.
fn prepare_with_rules(frame: &CallFrame<'_>, statement: (u32, usize), types: &[u32]) -> Result<Option<RewrittenParts>> {
    'analysis: loop {
        let (runtime, session_snapshot) = (frame.runtime(), frame.session_snapshot());
        let statements = sql_body_rules::rewrite(statement, types, &runtime, &session_snapshot);
        runtime.activate();
        let Some(statements) = statements? else { return Ok(None) };
        let mut parts = Vec::new();
        for (statement, is_main) in statements {
            statement.check_privileges()?;
            parts.push((PreparedStatement::new(statement, &runtime)?, is_main));
        }
        drop(runtime);
        for (part, _) in &parts {
            if !frame.try_lock(part)? {
                continue 'analysis;
            }
        }
        return Ok(Some(parts));
    }
}

/// Returns true if an SQL function that returns the type `result_type` must combine the `columns` of its last query
/// into one row value. That is false for a scalar result, and for a single column that already is such a row.
fn builds_row(columns: &[u32], result_type: u32) -> bool {
    let is_row = |oid: u32| oid == RECORD || builtin::type_by_oid(oid).is_some_and(|row| row.kind == b'c');
    is_row(result_type) && !matches!(*columns, [one] if one == result_type || (result_type == RECORD && is_row(one)))
}

fn cached_function(frame: &CallFrame<'_>, oid: u32, types: &[u32]) -> Result<Rc<SqlFunction>> {
    let (view, statement_start) = (frame.view(), rupg_func::Session::statement_start(&*frame.runtime()));
    view.sql_functions
        .borrow_mut()
        .retain(|candidate| !candidate.body.has_time_literal.get() || candidate.statement_start == statement_start);
    if let Some(cached) =
        view.sql_functions.borrow().iter().find(|candidate| candidate.oid == oid && candidate.types == types)
    {
        return Ok(Rc::clone(cached));
    }
    let body = SqlBody::new(oid, &frame.runtime())?;
    let statements = body.script.statements.iter().map(|_| OnceCell::new()).collect();
    let function = Rc::new(SqlFunction { oid, types: types.to_vec(), body, statement_start, statements });
    view.sql_functions.borrow_mut().push(Rc::clone(&function));
    Ok(function)
}

/// Returns statement number `at` of an SQL function's body, analysed against the current catalog.
fn prepare(frame: &CallFrame<'_>, function: &Rc<SqlFunction>, at: usize) -> Result<Rc<PreparedStatement>> {
    let is_current = frame.view().sql_functions.borrow().iter().any(|candidate| Rc::ptr_eq(candidate, function));
    if let Some(statement) = function.statements[at].get().filter(|_| is_current) {
        return Ok(Rc::clone(statement));
    }
    let prepared =
        PreparedStatement::new(function.body.analyse(at, &function.types, &frame.runtime())?, &frame.runtime())?;
    if is_current {
        function.statements[at].get_or_init(|| Rc::clone(&prepared));
    }
    Ok(prepared)
}
