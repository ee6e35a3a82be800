//! EXECUTE (manual, 43.5.4), and the utility statements of a function.
//!
//! The session runs a utility statement from its text. So the variables and parameters in the query of CREATE TABLE AS,
//! EXPLAIN or DECLARE are written into that text as constants.

use std::{cell::RefCell, rc::Rc};

use plpgsql::{Sql, SqlMode};
use rupg_analyze::Expr;
use rupg_common::{Error, Result, SqlState};
use rupg_sql::nodes::{ExecuteStmt, ExplainStmt, Node, ObjectType};
use rupg_types::{Value, oid};

use super::{
    FunctionCall,
    bind::VariableParameter,
    query::{AnalysedQuery, RowConsumer, RowSource, parse_one, with_sql_context, with_statement},
    types::{RowShape, TypedValue},
};
use crate::{
    DeclareCursor, Explain, Fetch, Kind, ParsedStatement, Statement,
    analyze::{
        compat::utility_parameters::{self, Argument},
        privileges::StatementOrigin,
    },
    compat::column_definitions::ResultColumn,
    ddl::Utility,
    functions::host::RowBatch,
    parse::{
        parsed::{not_yet, parse, quoted, table_name},
        plpgsql::inline_code,
        walk::{each_node, visit},
    },
    routine::{
        cache::PreparedStatement,
        frame::{CallFrame, command_name},
        stack::StackGuard,
    },
    runtime::may_contain_time,
};

/// The most statements of EXECUTE that are kept for one version of the catalog.
const MAX_DYNAMIC_QUERIES: usize = 16;
/// The length in bytes of the longest such statement.
const MAX_DYNAMIC_BYTES: usize = 4096;

/// A statement of EXECUTE: its text, the types of its parameters, and its analysed form.
type DynamicQuery = (Rc<str>, Vec<u32>, Rc<AnalysedQuery>);

/// The latest statements of EXECUTE that another analysis would not change, the newest first.
#[derive(Default)]
pub(in crate::routine) struct DynamicQueries(RefCell<Vec<DynamicQuery>>);

impl DynamicQueries {
    fn get(&self, text: &str, values: &[TypedValue]) -> Option<Rc<AnalysedQuery>> {
        let (all, types) = (self.0.borrow(), || values.iter().map(|typed| &typed.oid));
        all.iter()
            .find(|(cached_text, cached_types, _)| **cached_text == *text && cached_types.iter().eq(types()))
            .map(|(.., query)| Rc::clone(query))
    }

    /// Keeps a query, unless it may depend on more than the catalog: on the time, a setting or a user's function.
    fn insert(&self, text: &Rc<str>, values: &[TypedValue], query: &Rc<AnalysedQuery>) {
        let is_time = |expr: &Expr| expr.as_const().is_some() && may_contain_time(expr.ty);
        let mut is_stable = text.len() <= MAX_DYNAMIC_BYTES && !query.statements().any(Statement::calls_users);
        for statement in query.statements() {
            visit(statement.query(), &mut |query| {
                let has_time = |expr: &Expr| expr.find(0, &mut |expr, _| is_time(expr).then_some(())).is_some();
                is_stable = is_stable && !query.exprs().into_iter().any(has_time);
            });
        }
        if is_stable {
            let mut all = self.0.borrow_mut();
            all.truncate(MAX_DYNAMIC_QUERIES - 1);
            all.insert(0, (Rc::clone(text), values.iter().map(|typed| typed.oid).collect(), Rc::clone(query)));
        }
    }
}

fn source_of(query: Rc<AnalysedQuery>, values: &[TypedValue]) -> RowSource {
    RowSource::Query(query, values.iter().map(|typed| typed.value.clone()).collect())
}

/// Runs the statements of an EXECUTE up to the last one, and returns that one's source.
pub(super) fn execute(
    frame: &CallFrame<'_>,
    text: &Rc<str>,
    values: &[TypedValue],
    purpose: RowConsumer,
) -> Result<RowSource> {
    // The name of a transition table means something else in each trigger.
    let is_shared = frame.runtime().call_scope().transition_tables.is_empty();
    if is_shared && let Some(query) = frame.view().dynamic_queries.get(text, values) {
        purpose.check(&query, text)?;
        if with_sql_context(SqlMode::Statement, text, || query.lock(frame))? {
            return Ok(source_of(query, values));
        }
    }
    let statements = with_sql_context(SqlMode::Statement, text, || parse(text))?;
    match purpose {
        _ if statements.len() == 1 => {}
        RowConsumer::Execute => {}
        RowConsumer::Cursor => {
            return Err(Error::new(SqlState::INVALID_CURSOR_DEFINITION, "cannot open multi-query plan as cursor"));
        }
        RowConsumer::ReturnQuery => return Err(not_yet("RETURN QUERY EXECUTE of other than one statement")),
    }
    if purpose == RowConsumer::Execute && statements.last().is_some_and(|last| last.select_into().is_some()) {
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "EXECUTE of SELECT ... INTO is not implemented")
            .with_hint("You might want to use EXECUTE ... INTO or EXECUTE CREATE TABLE ... AS instead."));
    }
    let mut source = RowSource::Count(0);
    for parsed in &statements {
        with_sql_context(SqlMode::Statement, text, || source.run(frame, None, &mut |_| Ok(())))?;
        source = if parsed.kind() == Kind::Rows {
            with_sql_context(SqlMode::Statement, text, || analyse_and_lock(frame, parsed, values))?
        } else {
            check_utility(parsed, purpose, "EXECUTE of transaction commands is not implemented")?;
            with_sql_context(SqlMode::Statement, text, || execute_utility(frame, parsed, values, false))?
        };
        if let RowSource::Query(query, _) = &source {
            purpose.check(query, text)?;
            if is_shared && statements.len() == 1 && parsed.kind() == Kind::Rows {
                frame.view().dynamic_queries.insert(text, values, query);
            }
        }
    }
    Ok(source)
}

/// Analyses a query whose parameters have these values, and locks its tables.
pub(super) fn analyse_and_lock(
    frame: &CallFrame<'_>,
    parsed: &ParsedStatement,
    values: &[TypedValue],
) -> Result<RowSource> {
    frame.lock_and_register(parsed.text())?;
    let types = Vec::from_iter(values.iter().map(|typed| typed.oid));
    loop {
        let query = AnalysedQuery::new(frame, parsed, AnalysedQuery::analyse(frame, parsed, &types)?, true)?;
        if query.lock(frame)? {
            return Ok(source_of(Rc::new(query), values));
        }
    }
}

/// Fails for a utility statement that a function cannot run, or that has no rows for `purpose`. `transactions` is the
/// message for a transaction command.
fn check_utility(parsed: &ParsedStatement, purpose: RowConsumer, transactions: &str) -> Result<()> {
    match &parsed.node {
        Node::ExplainStmt(_) | Node::VariableShowStmt(_) | Node::ExecuteStmt(_) => Ok(()),
        Node::FetchStmt(fetch) if !fetch.ismove => Ok(()),
        _ if parsed.select_into().is_some() => purpose.check_rows_not_needed("SELECT INTO", parsed.text()),
        _ if purpose != RowConsumer::Execute => {
            purpose.check_rows_not_needed(&command_name(parsed.text()), parsed.text())
        }
        Node::TransactionStmt(_) => Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, transactions)),
        Node::CopyStmt(copy) if copy.filename.is_none() => {
            Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "cannot COPY to/from client in PL/pgSQL"))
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
    let runtime = frame.runtime();
    let check_writes = |command: &str| runtime.call_scope().check_writes(command);
    let source = match &parsed.node {
        Node::DoStmt(statement) => {
            check_writes("DO")?;
            let (code, scope) = (inline_code(statement)?, runtime.call_scope().for_function(true, may_commit));
            let result =
                StackGuard::run(|| super::run_inline(&CallFrame::new(&runtime, &scope, Some(code))?, code, true));
            result.and_then(|_| frame.refresh()).map(|()| RowSource::Count(0))
        }
        Node::ExplainStmt(statement) => {
            check_writes("EXPLAIN")?;
            explain(frame, statement, &inline_parameters(frame, parsed.text(), values)?)
        }
        Node::VariableShowStmt(show) => {
            check_writes("SHOW")?;
            let text = match show.name.as_deref().unwrap_or_default() {
                "all" => "SELECT name, setting, short_desc AS description FROM pg_catalog.pg_settings".to_owned(),
                name => {
                    let column = quoted(&frame.session()?.setting_spelling(name));
                    format!("SELECT pg_catalog.current_setting('{}') AS {column}", name.replace('\'', "''"))
                }
            };
            analyse_and_lock(frame, &parse_one(&text)?, &[])
        }
        Node::FetchStmt(_) => {
            let (fetch, session) = (Fetch::parse(parsed.text())?, frame.session()?);
            let shape = RowShape::of_result((*session.cursor_statement(&fetch.name)?).as_ref());
            let RowBatch { values, count } = session.fetch_cursor(&fetch.name, fetch.motion, !fetch.moves)?;
            frame.refresh()?;
            if fetch.moves {
                // As in PostgreSQL, EXECUTE of a MOVE sets ROW_COUNT to 0.
                return Ok(RowSource::Count(0));
            }
            let mut values = values.into_iter();
            let rows = (0..count).map(|_| values.by_ref().take(shape.fields.len()).collect()).collect();
            Ok(RowSource::Rows(shape, rows))
        }
        Node::ExecuteStmt(statement) => prepared_statement(frame, statement, parsed.text()),
        _ => frame.run_utility(&inline_parameters(frame, parsed.text(), values)?).map(RowSource::Count),
    };
    // A position would refer to a text that the function has not written.
    source.map_err(|error| error.with_position(None))
}

/// Returns the statement within EXPLAIN, CREATE TABLE AS and DECLARE, which are the utility statements that take
/// parameters.
fn inner_statement(statement: &Node) -> Option<&Node> {
    let inner = match statement {
        Node::ExplainStmt(outer) => outer.query.as_ref(),
        Node::CreateTableAsStmt(outer) if outer.objtype == ObjectType::OBJECT_TABLE => outer.query.as_ref(),
        Node::DeclareCursorStmt(outer) => outer.query.as_ref(),
        _ => None,
    }?;
    inner_statement(inner).or(Some(inner))
}

/// Returns the text of a utility statement with the values of its parameters written as constants.
fn inline_parameters(frame: &CallFrame<'_>, text: &str, values: &[TypedValue]) -> Result<String> {
    let parsed = if values.is_empty() { None } else { Some(parse_one(text)?) };
    let Some(inner) = parsed.as_ref().and_then(|parsed| inner_statement(&parsed.node)) else {
        return Ok(text.to_owned());
    };
    let arguments = values.iter().map(|argument| Argument {
        oid: argument.oid,
        type_mod: argument.type_mod,
        value: argument.value.clone(),
    });
    let (arguments, runtime) = (utility_parameters::positional_arguments(arguments), frame.runtime());
    let text = utility_parameters::substitute(text, inner.clone(), &arguments, &runtime);
    runtime.activate();
    text
}

/// Runs EXPLAIN. Fails with 0A000 if it reads a transition table, because the session runs it outside of the trigger.
fn explain(frame: &CallFrame<'_>, statement: &ExplainStmt, text: &str) -> Result<RowSource> {
    let (runtime, mut reads_transition) = (frame.runtime(), false);
    if let Some(outer) = &statement.query {
        each_node(&mut inner_statement(outer).unwrap_or(outer).clone(), &mut |node| {
            if let Node::RangeVar(table) = node
                && let (None, name) = table_name(table)
            {
                reads_transition |= runtime.transition_table(&name).is_some();
            }
        });
    }
    if reads_transition {
        return Err(not_yet("EXPLAIN of a query over a transition table"));
    }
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
    frame.refresh().map(|()| RowSource::Rows(RowShape::new(oid::RECORD, vec![column]), rows))
}

/// Makes a statement of PREPARE ready to run. Fails with 26000 for an unknown name, and with 42601 or 42804 for wrong
/// arguments.
fn prepared_statement(frame: &CallFrame<'_>, statement: &ExecuteStmt, text: &str) -> Result<RowSource> {
    let name = statement.name.as_deref().unwrap_or_default();
    let (source, types) = frame.session()?.prepared_statement(name)?;
    if !types.is_empty() && types.len() != statement.params.len() {
        let message = format!("wrong number of parameters for prepared statement \"{name}\"");
        let detail = format!("Expected {} parameters but got {}.", types.len(), statement.params.len());
        return Err(Error::new(SqlState::SYNTAX_ERROR, message).with_detail(detail));
    }
    let parsed = parse_one(&source)?;
    if parsed.kind() != Kind::Rows {
        return Err(not_yet("EXECUTE of a statement that is no query or change"));
    }
    frame.lock_and_register(&format!("{source}\n; {text}"))?;
    let runtime = frame.runtime();
    let arguments = rupg_analyze::execute_params(&statement.params, &types, &*runtime)?;
    let arguments =
        PreparedStatement::new(Statement::from_function_query(arguments, &StatementOrigin::User, &runtime)?, &runtime)?;
    let values = frame.run(&arguments, &[], None)?.pop().unwrap_or_default();
    analyse_and_lock(
        frame,
        &parsed,
        &Vec::from_iter(
            values.into_iter().zip(types).map(|(value, argument_type)| TypedValue::new(value, argument_type)),
        ),
    )
}

/// Returns the query within a utility statement, preceded by blanks so that it keeps its offset in `text`. Returns
/// `None` if the statement has no query that takes variables.
fn inner_query_text(text: &str, database: &str) -> Result<Option<String>> {
    let parsed = parse_one(text)?;
    let (characters, inner) = match &parsed.node {
        _ if parsed.kind() == Kind::Rows => return Ok(Some(text.to_owned())),
        Node::ExplainStmt(_) => Explain::parse(text).map(|outer| (outer.statement.at, outer.statement.text))?,
        Node::DeclareCursorStmt(_) => DeclareCursor::parse(text).map(|outer| (outer.query_at, outer.query))?,
        Node::CreateTableAsStmt(_) => match Utility::of(&parsed, database)? {
            Some(Utility::CreateTableAs(outer)) => (outer.query_at, outer.query.clone()),
            _ => return Ok(None),
        },
        _ => return Ok(None),
    };
    let offset = text.chars().take(characters).map(char::len_utf8).sum();
    Ok(inner_query_text(&inner, database)?.map(|query| " ".repeat(offset) + &query))
}

impl FunctionCall<'_, '_> {
    /// Runs a utility statement of the body.
    pub(super) fn run_utility(&self, sql: &Sql, purpose: RowConsumer) -> Result<RowSource> {
        let (parsed, values) = with_statement(sql, |text, parsed| {
            let Some(query) = inner_query_text(text, &self.frame.runtime().session_snapshot.database)? else {
                return Ok((parsed, Vec::new()));
            };
            let analyse = |text: &str, types: &[u32]| AnalysedQuery::analyse(self.frame, &parse_one(text)?, types);
            let (_, binding, edits) = self.bind(&query, parse_one(&query)?.node, sql.scope, analyse)?;
            let typed = |(value, argument): (Value, &VariableParameter)| TypedValue {
                value,
                oid: argument.oid,
                type_mod: argument.type_mod,
            };
            let values = Vec::from_iter(binding.arguments(self)?.into_iter().zip(&binding.parameters).map(typed));
            Ok((edits.apply(text).map_or(Ok(parsed), |text| parse_one(&text))?, values))
        })?;
        check_utility(&parsed, purpose, "unsupported transaction command in PL/pgSQL")?;
        with_sql_context(sql.mode, &sql.text, || execute_utility(self.frame, &parsed, &values, true))
    }
}
