//! EXECUTE (manual, 43.5.4), and the utility statements of a function.

use std::{borrow::Cow, cell::RefCell, rc::Rc};

use analyzer::{Coercion, ExpressionScope, Parameters, Place};
use pg::{
    Error, Fetch, Kind, ParsedStatement, Result, SqlState, StackGuard, Value,
    ast::{ExecuteStmt, ExplainStmt, Node},
    column_definitions::ResultColumn,
    eval::{RowEnvironment, Scalar, copy_of},
    host::RowBatch,
    oid, parse_within_memory,
    parsed::not_yet,
    pg_bail, pg_error, quoted, tree,
    xmin_flow::{Taint, check_leaving},
};
use plpgsql::{Sql, SqlMode};

use super::{
    FunctionCall,
    bind::VariableBinder,
    query::{AnalysedQuery, ResultUsage, RowSource, with_parsed_statement, with_sql_error_context},
    syntax::do_block_code,
    types::{RowShape, TypedValue},
};
use crate::routine::{
    frame::{CallFrame, command_name},
    sql::may_have_relative_time_literal,
    utility::{self, parse_single_statement},
};

/// The most statements of EXECUTE that are kept for one version of the catalog.
const MAX_CACHED_EXECUTE_QUERIES: usize = 16;
/// The length in bytes of the longest such statement.
const MAX_CACHED_EXECUTE_TEXT_BYTES: usize = 4096;

/// A statement of EXECUTE: its text, the types of its parameters, and its analysed form.
type DynamicQuery = (Rc<str>, Vec<u32>, Rc<AnalysedQuery>);

/// The latest statements of EXECUTE that another analysis would not change, the newest first.
#[derive(Default)]
pub(in crate::routine) struct DynamicQueryCache(RefCell<Vec<DynamicQuery>>);

impl DynamicQueryCache {
    fn get(&self, text: &str, values: &[TypedValue]) -> Option<Rc<AnalysedQuery>> {
        let queries = self.0.borrow();
        let types = || values.iter().map(|typed| &typed.oid);
        queries
            .iter()
            .find(|(cached_text, cached_types, _)| **cached_text == *text && cached_types.iter().eq(types()))
            .map(|(.., query)| Rc::clone(query))
    }

    /// Keeps a query, unless it may depend on more than the catalog: on the time, a setting or a user's function.
    fn insert(&self, text: &Rc<str>, values: &[TypedValue], query: &Rc<AnalysedQuery>) {
        let is_stable = text.len() <= MAX_CACHED_EXECUTE_TEXT_BYTES
            && !query
                .statements()
                .any(|statement| statement.calls_users() || may_have_relative_time_literal(statement));
        if is_stable {
            let mut queries = self.0.borrow_mut();
            queries.truncate(MAX_CACHED_EXECUTE_QUERIES - 1);
            queries.insert(0, (Rc::clone(text), values.iter().map(|typed| typed.oid).collect(), Rc::clone(query)));
        }
    }
}

fn parameter_types_of(values: &[TypedValue]) -> Parameters {
    Parameters { types: values.iter().map(|typed| typed.oid).collect(), is_open: false }
}

fn copies_of(values: &[TypedValue]) -> Result<Vec<Value>> {
    values.iter().map(|typed| copy_of(&typed.value)).collect()
}

/// Runs the statements of an EXECUTE up to the last one, and returns that one's source.
pub(super) fn execute(
    frame: &CallFrame<'_>,
    text: &Rc<str>,
    values: &[TypedValue],
    purpose: ResultUsage,
) -> Result<RowSource> {
    let text = &match frame.standard_text(text)? {
        Cow::Borrowed(_) => Rc::clone(text),
        Cow::Owned(standard) => standard.into(),
    };

    // The name of a transition table means something else in each trigger.
    let is_cacheable = frame.expression_runtime().call_scope().transition_tables.is_empty();
    if is_cacheable && let Some(query) = frame.analysis_context().dynamic_queries.get(text, values) {
        purpose.fail_if_required_rows_missing(&query, text)?;
        // Locking fails if the catalog has changed meanwhile. The text is then analysed again.
        if with_sql_error_context(SqlMode::Statement, text, || query.try_lock_tables(frame))? {
            return Ok(RowSource::Query(query, copies_of(values)?));
        }
    }

    let statements = with_sql_error_context(SqlMode::Statement, text, || parse_within_memory(text))?;
    if statements.len() != 1 {
        match purpose {
            ResultUsage::Execute => {}
            ResultUsage::Cursor => {
                pg_bail!(INVALID_CURSOR_DEFINITION, "cannot open multi-query plan as cursor");
            }
            ResultUsage::ReturnQuery => return Err(not_yet("RETURN QUERY EXECUTE of other than one statement")),
        }
    }
    if purpose == ResultUsage::Execute && statements.last().is_some_and(|last| last.select_into().is_some()) {
        return Err(pg_error!(FEATURE_NOT_SUPPORTED, "EXECUTE of SELECT ... INTO is not implemented")
            .with_hint("You might want to use EXECUTE ... INTO or EXECUTE CREATE TABLE ... AS instead."));
    }

    let mut source = RowSource::Count(0);
    for parsed in &statements {
        // The previous statement runs before this one is analysed, because it may create what this one needs.
        with_sql_error_context(SqlMode::Statement, text, || source.send_rows_to(frame, None, &mut |_| Ok(())))?;
        source = if parsed.kind() == Kind::Rows {
            with_sql_error_context(SqlMode::Statement, text, || analyse_and_lock_tables(frame, parsed, values))?
        } else {
            check_utility_allowed(parsed, purpose, "EXECUTE of transaction commands is not implemented")?;
            let may_commit = false;
            with_sql_error_context(SqlMode::Statement, text, || execute_utility(frame, parsed, values, may_commit))?
        };
        if let RowSource::Query(query, _) = &source {
            purpose.fail_if_required_rows_missing(query, text)?;
            if is_cacheable && statements.len() == 1 && parsed.kind() == Kind::Rows {
                frame.analysis_context().dynamic_queries.insert(text, values, query);
            }
        }
    }
    Ok(source)
}

/// Analyses a query whose parameters have these values, and locks its tables.
pub(super) fn analyse_and_lock_tables(
    frame: &CallFrame<'_>,
    parsed: &ParsedStatement,
    values: &[TypedValue],
) -> Result<RowSource> {
    loop {
        let view = frame.analysis_context();
        let session = frame.session_snapshot();
        let analyzer = frame.analyzer(&view, &session).with_parameters(parameter_types_of(values));
        let is_dynamic = true;
        let query = AnalysedQuery::new(frame, parsed, analyzer, is_dynamic, |_| {})?;

        // The statement is not a part of the function, so only types carry `xmin` to and from it.
        let taints = query.follow_xmin(frame, &Vec::from_iter(values.iter().map(|typed| Taint::of_type(typed.oid))))?;
        for (column, taint) in query.columns.iter().flat_map(|columns| &columns.fields).zip(taints) {
            check_leaving(taint, column.oid)?;
        }

        // If the catalog has changed during the wait for the locks, the query is analysed again.
        if query.try_lock_tables(frame)? {
            return Ok(RowSource::Query(Rc::new(query), copies_of(values)?));
        }
    }
}

/// Fails for a utility statement that a function cannot run, or that has no rows for `purpose`. `transaction_message`
/// is the message for a transaction command.
fn check_utility_allowed(parsed: &ParsedStatement, purpose: ResultUsage, transaction_message: &str) -> Result<()> {
    match parsed.node() {
        Node::ExplainStmt(_) | Node::VariableShowStmt(_) | Node::ExecuteStmt(_) => Ok(()),
        Node::FetchStmt(fetch) if !fetch.ismove => Ok(()),
        _ if parsed.select_into().is_some() => purpose.fail_if_caller_needs_rows("SELECT INTO", parsed.text()),
        _ if purpose != ResultUsage::Execute => {
            purpose.fail_if_caller_needs_rows(&command_name(parsed.text()), parsed.text())
        }
        Node::TransactionStmt(_) => Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, transaction_message)),
        Node::CopyStmt(copy) if copy.filename.is_none() => {
            Err(pg_error!(FEATURE_NOT_SUPPORTED, "cannot COPY to/from client in PL/pgSQL"))
        }
        _ => Ok(()),
    }
}

/// Runs a utility statement whose parameters have these values. With `may_commit`, a DO may end the transaction.
fn execute_utility(
    frame: &CallFrame<'_>,
    parsed: &ParsedStatement,
    values: &[TypedValue],
    may_commit: bool,
) -> Result<RowSource> {
    let runtime = frame.expression_runtime();
    let check_writes = |command: &str| runtime.call_scope().check_writes(command);
    let source = match parsed.node() {
        Node::DoStmt(statement) => {
            check_writes("DO")?;
            let code = do_block_code(statement)?;
            let is_volatile = true;
            let scope = runtime.call_scope().for_function(is_volatile, may_commit);
            let checks_syntax = true;
            let result =
                StackGuard::run(|| super::run_do_block(&CallFrame::new(&runtime, &scope)?, code, checks_syntax));
            result.and_then(|_| frame.refresh_analysis_context()).map(|()| RowSource::Count(0))
        }
        Node::ExplainStmt(statement) => {
            check_writes("EXPLAIN")?;
            run_explain(frame, statement, &text_with_inlined_parameters(frame, parsed, values)?)
        }
        Node::VariableShowStmt(show) => {
            // SHOW runs as the equivalent query.
            check_writes("SHOW")?;
            let text = match show.name.as_deref().unwrap_or_default() {
                "all" => "SELECT name, setting, short_desc AS description FROM pg_catalog.pg_settings".to_owned(),
                name => {
                    let column = quoted(&frame.session()?.setting_spelling(name));
                    format!("SELECT pg_catalog.current_setting('{}') AS {column}", name.replace('\'', "''"))
                }
            };
            analyse_and_lock_tables(frame, &parse_single_statement(&text)?, &[])
        }
        Node::FetchStmt(_) => {
            let fetch = Fetch::of(parsed)?;
            let session = frame.session()?;
            let shape = RowShape::of_result((*session.cursor_statement(&fetch.name)?).as_ref());
            let RowBatch { values, count } = session.fetch_cursor(&fetch.name, fetch.motion, !fetch.moves)?;
            frame.refresh_analysis_context()?;
            if fetch.moves {
                // As in PostgreSQL, EXECUTE of a MOVE sets ROW_COUNT to 0.
                return Ok(RowSource::Count(0));
            }

            let mut values = values.into_iter();
            let rows = (0..count).map(|_| values.by_ref().take(shape.fields.len()).collect()).collect();
            Ok(RowSource::Rows(shape, rows))
        }
        Node::ExecuteStmt(statement) => bind_prepared_statement(frame, statement),
        _ => frame.run_utility(&text_with_inlined_parameters(frame, parsed, values)?).map(RowSource::Count),
    };
    // A position would refer to a text that the function has not written.
    source.map_err(|error| error.with_position(None))
}

/// Returns the text of a utility statement with the values of its parameters written as constants. Fails with 0A000 if
/// EXPLAIN reads a transition table, because the session runs it outside of the trigger.
fn text_with_inlined_parameters(
    frame: &CallFrame<'_>,
    parsed: &ParsedStatement,
    values: &[TypedValue],
) -> Result<String> {
    let explains_in_trigger = matches!(parsed.node(), Node::ExplainStmt(_))
        && !frame.expression_runtime().call_scope().transition_tables.is_empty();

    if values.is_empty() && !explains_in_trigger {
        return Ok(parsed.text().to_owned());
    }

    utility::inline_parameter_values(frame, parsed, |analyzer, node| {
        let mut query = analyzer.with_parameters(parameter_types_of(values)).statement(node)?;
        let mut reads_transition = false;
        tree::each_relation(&mut query, &mut |relation| {
            reads_transition |= relation.cte.as_ref().is_some_and(|cte| cte.transition)
        });

        if explains_in_trigger && reads_transition {
            return Err(not_yet("EXPLAIN of a query over a transition table"));
        }
        Ok((query, copies_of(values)?))
    })
}

/// Runs EXPLAIN, whose text is `text`.
fn run_explain(frame: &CallFrame<'_>, statement: &ExplainStmt, text: &str) -> Result<RowSource> {
    // The last FORMAT option decides the type of the result's column.
    let format = statement.options.iter().flatten().rev().find_map(|option| match option {
        Node::DefElem(option) if option.defname.as_deref() == Some("format") => option.arg.as_ref(),
        _ => None,
    });

    let oid = match format {
        Some(Node::String(name)) if &**name == "json" => oid::JSON,
        Some(Node::String(name)) if &**name == "xml" => oid::XML,
        _ => oid::TEXT,
    };

    let rows = frame.session()?.explain(text)?.into_iter().map(|row| vec![Value::Text(row)]).collect();
    let column = ResultColumn { name: "QUERY PLAN".to_owned(), oid, type_mod: -1 };
    frame.refresh_analysis_context().map(|()| RowSource::Rows(RowShape::new(oid::RECORD, vec![column]), rows))
}

/// Makes a statement of PREPARE ready to run. Fails with 26000 for an unknown name, and with 42601 or 42804 for wrong
/// arguments.
fn bind_prepared_statement(frame: &CallFrame<'_>, statement: &ExecuteStmt) -> Result<RowSource> {
    let name = statement.name.as_deref().unwrap_or_default();
    let (source, types) = frame.session()?.prepared_statement(name)?;
    if !types.is_empty() && types.len() != statement.params.len() {
        let message = format!("wrong number of parameters for prepared statement \"{name}\"");
        let detail = format!("Expected {} parameters but got {}.", types.len(), statement.params.len());
        return Err(Error::new(SqlState::SYNTAX_ERROR, message).with_detail(detail));
    }

    let parsed = parse_single_statement(&source)?;
    if parsed.kind() != Kind::Rows {
        return Err(not_yet("EXECUTE of a statement that is no query or change"));
    }

    let runtime = frame.expression_runtime();
    let view = frame.analysis_context();
    let session = frame.session_snapshot();
    let mut analyzer = frame.analyzer(&view, &session);

    // Evaluate the arguments, cast to the declared types of the parameters.
    let mut values = Vec::new();
    for (node, declared_type) in statement.params.iter().flatten().zip(types) {
        let argument = analyzer.standalone(node, Place::ExecuteParameter, ExpressionScope::Empty, None)?;
        let actual_type = argument.ty;
        let Some(argument) = analyzer.coerce(argument, declared_type, -1, Coercion::Assignment, None)? else {
            let number = values.len() + 1;
            let actual_type = analyzer.type_text(actual_type);
            let declared_type = analyzer.type_text(declared_type);
            let message = format!(
                "parameter ${number} of type {actual_type} cannot be coerced to the expected type {declared_type}"
            );
            let hint = "You will need to rewrite or cast the expression.";
            return Err(Error::new(SqlState::DATATYPE_MISMATCH, message).with_hint(hint));
        };

        let argument = Scalar::new(analyzer.finish_expression(argument)?);
        values.push(TypedValue::new(argument.eval(&mut RowEnvironment::new(&[], &[], &runtime))?, declared_type));
    }

    analyse_and_lock_tables(frame, &parsed, &values)
}

impl FunctionCall<'_, '_> {
    /// Runs a utility statement of the body.
    pub(super) fn run_utility(&self, sql: &Sql, purpose: ResultUsage) -> Result<RowSource> {
        // A utility statement takes no parameters, so the values of variables are written into its text as constants.
        let parsed = with_parsed_statement(sql, |parsed| {
            let binder = VariableBinder::new(self, sql.scope);
            let text = utility::inline_parameter_values(self.frame, parsed, |analyzer, node| {
                let query = analyzer.with_variables(&binder).statement(node)?;
                Ok((query, binder.binding.borrow().parameter_values(self)?))
            })?;
            if text == parsed.text() {
                Ok(parsed.clone())
            } else {
                parse_single_statement(&text).map_err(|error| error.with_position(None))
            }
        })?;

        check_utility_allowed(&parsed, purpose, "unsupported transaction command in PL/pgSQL")?;
        let may_commit = true;
        with_sql_error_context(sql.mode, &sql.text, || execute_utility(self.frame, &parsed, &[], may_commit))
    }
}
