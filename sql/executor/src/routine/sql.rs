//! Calls of SQL functions that the planner has not inlined (manual, 36.5).
//!
//! A statement is analysed when it first runs, because an earlier one may create what it needs.

use std::{
    cell::{Cell, OnceCell},
    rc::Rc,
    sync::Arc,
};

use analyzer::{Analyzer, FunctionCall, standard_statements};
use memory::{Allocated, KeptMemory};
use pg::{
    Error, Kind, ParsedStatement, Record, Result, Runtime, SessionSnapshot, SqlState, Statement, Value,
    ast::Node,
    column_definitions::{self, ResultColumn},
    host::SuspendedQuery,
    oid::{RECORD, VOID},
    tree::{self, Query},
};

use super::{cache::PreparedStatement, data_type, frame::CallFrame, utility};

/// An SQL function, specialised for the types and the collation of a call.
pub(super) struct SqlFunction {
    definition: Arc<pg::catalog::Function>,
    argument_types: Vec<u32>,
    collation: u32,
    result_type: u32,
    column_definitions: Option<Vec<ResultColumn>>,
    /// The statements of a body that is a string.
    parsed_statements: Vec<ParsedStatement>,
    analysed_statements: Vec<OnceCell<Rc<BodyStatement>>>,
    /// If a statement has a literal such as `'today'`, the start of the client's statement in which that was read.
    relative_time_literal_parsed_at: Cell<Option<i64>>,
    /// Counts `parsed_statements`. The analysed ones count themselves.
    _memory: KeptMemory,
}

/// An analysed statement of a body.
struct BodyStatement {
    /// The statement itself, or what rules have made of it.
    rewritten_statements: Vec<Rc<PreparedStatement>>,
    /// The part that yields the rows.
    result_statement_index: Option<usize>,
    result_shape: Option<ResultShape>,
    _memory: KeptMemory,
}

/// How the rows of the last statement become the function's values.
#[derive(Clone, Default)]
struct ResultShape {
    /// If the columns are the fields of a value, their types. Otherwise the only column is the value.
    composite_field_types: Option<Vec<u32>>,
    /// The fields that a value of type `record` must have.
    expected_record_fields: Option<Arc<[ResultColumn]>>,
    field_names: Option<Arc<[String]>>,
}

impl ResultShape {
    /// Converts a row of the last statement to a value of the function.
    fn row_to_value(&self, row: Vec<Value>) -> Result<Value> {
        let mut record = match &self.composite_field_types {
            Some(types) => Box::new(Record::new(types.clone(), row)),
            None => match (row.into_iter().next().unwrap_or(Value::Null), &self.expected_record_fields) {
                // The only column is a record. Its fields must have the expected types, apart from domains.
                (Value::Record(mut record), Some(fields)) => {
                    let base = |field: &ResultColumn| ResultColumn { oid: data_type::base(field.oid), ..field.clone() };
                    let returned = Vec::from_iter(record.types.iter().copied().map(data_type::base));
                    column_definitions::check(&returned, &Vec::from_iter(fields.iter().map(base)))?;
                    record.types = fields.iter().map(|field| field.oid).collect();
                    record
                }
                (value, _) => return Ok(value),
            },
        };

        record.names.clone_from(&self.field_names);
        Ok(Value::Record(record))
    }
}

/// The rows of a function's last statement.
#[derive(Default)]
pub(super) struct ResultRows {
    rows: std::vec::IntoIter<Vec<Value>>,
    /// If rows are computed on demand: the suspended query, and the CONTEXT line to add to its errors.
    suspended_query: Option<(SuspendedQuery, String)>,
    shape: ResultShape,
}

impl ResultRows {
    /// Returns the function's next value, or `None` at the end.
    pub(super) fn next(&mut self, runtime: &Runtime<'_>) -> Result<Option<Value>> {
        let row = match self.suspended_query.as_mut().zip(runtime.host().statements()) {
            Some(((query, line), session)) => {
                session.resume(query).map_err(|error| error.with_position(None).with_context(line.clone()))?
            }
            None => self.rows.next(),
        };
        row.map(|row| self.shape.row_to_value(row)).transpose()
    }
}

/// Returns whether a statement has a constant that may have been read from a literal such as `'today'`.
pub(super) fn may_have_relative_time_literal(statement: &Statement) -> bool {
    let mut has_constant = false;
    tree::visit_exprs(statement.query(), &mut |expr| {
        has_constant =
            has_constant || (expr.as_const().is_some_and(|value| !value.is_null()) && pg::may_contain_time(expr.ty));
    });
    has_constant
}

/// Returns the settings for analysing a body. Outside a client's session, it has the search path of its creation.
fn body_analysis_settings(frame: &CallFrame<'_>, function: &pg::catalog::Function) -> SessionSnapshot {
    let mut session = frame.session_snapshot();
    let sets_path = function.options.settings.iter().any(|setting| setting.starts_with("search_path="));
    if !session.user.has_search_path && !sets_path && function.sql_body.is_none() {
        session.schemas.clone_from(&function.options.path);
    }
    session
}

impl SqlFunction {
    /// Parses the function's body for one call's types. Its statements are analysed later, when each first runs.
    fn new(call: FunctionCall<'_>, source: &str) -> Result<Self> {
        let allocated = Allocated::from_now();
        let function = Arc::clone(call.function);
        let (parsed_statements, count) = match &function.sql_body {
            Some(body) => (Vec::new(), standard_statements(body.node()?).len()),
            None => {
                let parsed_statements = pg::parse_within_memory(source)?;
                let count = parsed_statements.len();
                (parsed_statements, count)
            }
        };

        Ok(SqlFunction {
            definition: function,
            argument_types: call.argument_types.to_vec(),
            collation: call.collation,
            result_type: call.result,
            column_definitions: call.columns.map(<[_]>::to_vec),
            analysed_statements: (0..count).map(|_| OnceCell::new()).collect(),
            parsed_statements,
            relative_time_literal_parsed_at: Cell::new(None),
            _memory: KeptMemory::new(allocated.bytes()),
        })
    }

    /// Returns the form of a function for a call in the frame's current catalog.
    fn get_or_parse(frame: &CallFrame<'_>, call: FunctionCall<'_>) -> Result<Rc<Self>> {
        let view = frame.analysis_context();
        let mut functions = view.sql_functions.borrow_mut();
        let forms = functions.entry(call.function.oid).or_default();
        // A form with a literal such as `'today'` lasts only for the client's statement in which that was read.
        forms.retain(|form| {
            form.relative_time_literal_parsed_at
                .get()
                .is_none_or(|start| start == frame.expression_runtime().statement_start())
        });

        // The session's settings decide what a backslash in the body means.
        let source = frame.standard_body(call.function)?;
        let matches_call = |form: &&Rc<SqlFunction>| {
            (&form.argument_types[..], form.collation, form.result_type)
                == (call.argument_types, call.collation, call.result)
                && form.column_definitions.as_deref() == call.columns
                && Arc::ptr_eq(&form.definition, call.function)
                && form.parsed_statements.first().is_none_or(|first| first.source().0.len() == source.len())
        };
        if let Some(form) = forms.iter().find(matches_call) {
            return Ok(Rc::clone(form));
        }

        let form = Rc::new(SqlFunction::new(call, &source)?);
        forms.push(Rc::clone(&form));
        Ok(form)
    }

    fn call_signature(&self) -> FunctionCall<'_> {
        let SqlFunction {
            definition: function,
            argument_types,
            collation,
            result_type: result,
            column_definitions: columns,
            ..
        } = self;
        FunctionCall { function, argument_types, collation: *collation, result: *result, columns: columns.as_deref() }
    }

    /// Returns the parse tree of the body's statement at `index`.
    fn statement_parse_tree(&self, index: usize) -> Result<&Node> {
        match &self.definition.sql_body {
            Some(body) => Ok(standard_statements(body.node()?)[index]),
            None => Ok(self.parsed_statements[index].node()),
        }
    }

    /// Returns the text of the body's statement at `index`. An SQL-standard body has one text for all its statements.
    fn statement_text(&self, index: usize) -> &str {
        match &self.definition.sql_body {
            Some(body) => body.text(),
            None => self.parsed_statements[index].text(),
        }
    }

    /// Casts the columns of the last statement to the result.
    fn cast_to_result_shape(&self, analyzer: &mut Analyzer<'_>, query: &mut Query) -> Result<ResultShape> {
        // `is_packed` means that the query's columns are the fields of one composite result.
        let is_packed = analyzer.cast_result(self.call_signature(), Some(query))?;
        let fields = if self.result_type == RECORD { analyzer.result_fields(self.call_signature())? } else { None };
        let names = match &fields {
            Some(fields) => Some(fields.iter().map(|field| field.name.clone()).collect()),
            None => (self.result_type == RECORD).then(|| query.outputs().map(|target| target.name.clone()).collect()),
        };

        Ok(ResultShape {
            composite_field_types: is_packed.then(|| query.outputs().map(|target| target.expr.ty).collect()),
            expected_record_fields: fields.map(Arc::from),
            field_names: names,
        })
    }

    /// Analyses the body's statement at `index`. The shape is returned for the one that gives the function's result.
    fn analyze_statement(
        &self,
        frame: &CallFrame<'_>,
        index: usize,
    ) -> Result<(analyzer::Analysis, Option<ResultShape>)> {
        let view = frame.analysis_context();
        let session = body_analysis_settings(frame, &self.definition);
        let mut analyzer = frame.analyzer(&view, &session);
        let mut query = analyzer.function_statement(self.call_signature(), self.statement_parse_tree(index)?)?;

        let is_result = index + 1 == self.analysed_statements.len() && self.result_type != VOID;
        let shape = if is_result { Some(self.cast_to_result_shape(&mut analyzer, &mut query)?) } else { None };
        let analysis = frame.send_analysis_notices(analyzer.compile(query))?;

        // A literal such as `'today'` has just become a constant, which is valid only for the client's current
        // statement.
        if self.definition.sql_body.is_none() && analysis.statements.iter().any(may_have_relative_time_literal) {
            self.relative_time_literal_parsed_at.set(Some(frame.expression_runtime().statement_start()));
        }
        Ok((analysis, shape))
    }

    /// Returns the body's statement at `index`, which is analysed on first use.
    fn get_or_prepare_statement(&self, frame: &CallFrame<'_>, index: usize) -> Result<Rc<BodyStatement>> {
        if let Some(statement) = self.analysed_statements[index].get() {
            return Ok(Rc::clone(statement));
        }

        let allocated = Allocated::from_now();
        let (analysis, shape) = self.analyze_statement(frame, index)?;
        let text = self.statement_text(index);
        let parts =
            analysis.statements.into_iter().map(|part| PreparedStatement::new(part, text, &frame.expression_runtime()));
        let statement = Rc::new(BodyStatement {
            rewritten_statements: parts.collect::<Result<_>>()?,
            result_statement_index: analysis.main,
            result_shape: shape,
            _memory: KeptMemory::new(allocated.bytes()),
        });
        Ok(Rc::clone(self.analysed_statements[index].get_or_init(|| statement)))
    }

    /// Runs a utility statement, whose query may read the arguments.
    fn run_utility(&self, frame: &CallFrame<'_>, parsed: &ParsedStatement, arguments: &[Value]) -> Result<()> {
        let text = utility::inline_parameter_values(frame, parsed, |mut analyzer, node| {
            Ok((analyzer.function_statement(self.call_signature(), node)?, arguments.to_vec()))
        })?;
        frame.run_utility(&text).map(drop)
    }

    /// Adds the CONTEXT line to an error in a statement, or makes the body its query if it has a position there.
    fn add_error_context(&self, error: Error, stage: &str) -> Error {
        let error = match self.definition.sql_body {
            None => super::plpgsql::syntax::with_internal_query(error, &self.definition.source),
            Some(_) => error.with_position(None),
        };
        error.with_context(format!("SQL function \"{}\" {stage}", self.definition.name))
    }
}

/// Returns the query of a function whose body is one query without locks and without a literal such as `'today'`.
pub(super) fn inlinable_body(frame: &CallFrame<'_>, call: FunctionCall<'_>) -> Option<Query> {
    let function =
        SqlFunction::get_or_parse(frame, call).ok().filter(|function| function.analysed_statements.len() == 1)?;
    if !matches!(function.statement_parse_tree(0).ok()?, Node::SelectStmt(_) | Node::ReturnStmt(_)) {
        return None;
    }

    let statement = function.analyze_statement(frame, 0).ok()?.0.into_single().ok()?;
    // Inlining would lose a privilege error, a write or a row lock, and would freeze a time literal in the caller's
    // plan.
    let is_plain = statement.privilege_error.is_none()
        && statement.writing_command().is_none()
        && !statement.locks_rows()
        && !statement.relations().into_iter().any(pg::oids::is_system)
        && function.relative_time_literal_parsed_at.get().is_none();
    is_plain.then(|| statement.into_query())
}

/// Runs the function. Returns its value, or all values of a set-returning function.
pub(super) fn call(frame: &CallFrame<'_>, call: FunctionCall<'_>, arguments: &[Value]) -> Result<Vec<Value>> {
    let is_lazy = false;
    let mut rows = run_body_statements(frame, call, arguments, is_lazy)?;
    if call.function.returns_set {
        std::iter::from_fn(|| rows.next(&frame.expression_runtime()).transpose()).collect()
    } else {
        Ok(vec![rows.next(&frame.expression_runtime())?.unwrap_or(Value::Null)])
    }
}

/// Runs the statements of an SQL function. With `is_lazy`, a read-only last statement is only started, and yields its
/// rows on demand (manual, 36.5.9).
pub(super) fn run_body_statements(
    frame: &CallFrame<'_>,
    call: FunctionCall<'_>,
    arguments: &[Value],
    is_lazy: bool,
) -> Result<ResultRows> {
    let at_startup = |error: Error| {
        let error = super::plpgsql::syntax::with_internal_query(error, &call.function.source);
        error.with_context(format!("SQL function \"{}\" during startup", call.function.name))
    };
    let function = SqlFunction::get_or_parse(frame, call).map_err(at_startup)?;

    let count = function.analysed_statements.len();
    let generation = frame.analysis_context_generation();
    let is_query =
        |index: usize| function.parsed_statements.get(index).is_none_or(|parsed| parsed.kind() == Kind::Rows);

    // Without a final query there is nothing to return. The analyser has the error for that.
    if call.result != VOID && !count.checked_sub(1).is_some_and(is_query) {
        let view = frame.analysis_context();
        let session = frame.session_snapshot();
        frame.analyzer(&view, &session).cast_result(call, None).map_err(at_startup)?;
    }

    let mut result = ResultRows::default();
    for index in 0..count {
        let stage = || format!("statement {}", index + 1);
        let in_statement = |error: Error| function.add_error_context(error.with_position(None), &stage());
        if !is_query(index) {
            if matches!(function.parsed_statements[index].node(), Node::TransactionStmt(_)) {
                let command = super::frame::command_name(function.parsed_statements[index].text());
                let message = format!("{command} is not allowed in an SQL function");
                return Err(at_startup(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)));
            }
            function.run_utility(frame, &function.parsed_statements[index], arguments).map_err(in_statement)?;
            continue;
        }

        // Analyse the statement and lock its tables, again if the catalog changes during the wait for the locks.
        let statement = loop {
            let is_current = frame.analysis_context_generation() == generation;
            let form = if is_current { Rc::clone(&function) } else { SqlFunction::get_or_parse(frame, call)? };
            let statement = form
                .get_or_prepare_statement(frame, index)
                .map_err(|error| function.add_error_context(error, &stage()))?;
            for command in statement.rewritten_statements.iter().filter_map(|part| part.writing_command) {
                frame.expression_runtime().call_scope().check_writes(command).map_err(at_startup)?;
            }
            if try_lock_all_tables(frame, &statement.rewritten_statements).map_err(in_statement)? {
                break statement;
            }
        };

        // Only the main part of the last statement gives the result. The rows of all others are dropped.
        for (part_index, part) in statement.rewritten_statements.iter().enumerate() {
            let Some(shape) =
                statement.result_shape.as_ref().filter(|_| statement.result_statement_index == Some(part_index))
            else {
                frame.run_into_sink(part, arguments, None, &mut |_| Ok(())).map_err(in_statement)?;
                continue;
            };

            let query = part.nested.statement.query();
            let writes = query.write.is_some() || query.ctes.iter().any(|cte| cte.write.is_some());
            if is_lazy && !writes && part.expressions.is_none() && statement.rewritten_statements.len() == 1 {
                let query = frame.session()?.start(&part.nested, arguments, frame.expression_runtime().call_scope());
                let context_line = format!("SQL function \"{}\" {}", call.function.name, stage());
                result.suspended_query = Some((query.map_err(in_statement)?, context_line));
                frame.refresh_analysis_context()?;
            } else {
                let limit = (!call.function.returns_set).then_some(1);
                result.rows = frame.run_and_collect(part, arguments, limit).map_err(in_statement)?.into_iter();
            }
            result.shape = shape.clone();
        }
    }
    Ok(result)
}

/// Takes the table locks of `parts`. Returns `false` if the catalog has changed, so that they must be analysed again.
fn try_lock_all_tables(frame: &CallFrame<'_>, parts: &[Rc<PreparedStatement>]) -> Result<bool> {
    for part in parts {
        if !frame.try_lock_tables(part)? {
            return Ok(false);
        }
    }
    Ok(true)
}
