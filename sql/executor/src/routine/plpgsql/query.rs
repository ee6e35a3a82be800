//! The queries and expressions of a function: their analysis, their cache (manual, 43.11.2), and their execution.
//!
//! A statement is analysed when it first runs, and kept until something that it uses changes. A *simple* expression,
//! one without a table or a subquery, is evaluated directly on the variables.

use std::{
    cell::{Cell, OnceCell},
    rc::Rc,
};

use analyzer::Analyzer;
use memory::{Allocated, KeptMemory};
use pg::{
    Error, Kind, ParsedStatement, Result, Rows, Runtime, Statement, Value, WriteKind,
    ast::Node,
    catalog::Volatility,
    eval::{self, ColumnId, Environment, JsonbIndex, Operand, Scalar, SubplanId},
    host::RowSink,
    oid,
    oids::{self, SQL},
    overrides, pg_bail, pg_error,
    tree::{self, Expr, ExprKind, Query},
    xmin_flow::Taint,
};
use plpgsql::{Command, CommandKind, Destination, Outcome, Sql, SqlMode, StackEntry, Step, Target, VariableId};

use super::{
    FunctionCall,
    arithmetic::IntegerExpr,
    bind::{VariableBinder, VariableParamMap},
    dynamic, element_reads,
    syntax::{plpgsql_report_to_error, with_internal_query},
    types::{RowShape, TypedValue, cast},
    variables::QueryResultRow,
};
use crate::routine::{
    cache::{PreparedStatement, register_user_types_with_kernels},
    data_type,
    frame::CallFrame,
    utility::parse_single_statement,
};

/// The most analysed forms of one statement that are kept: for other users, search paths or types of records.
const MAX_VARIANTS_PER_STATEMENT: usize = 4;
/// `pg_proc.oid` of `array_append`.
const ARRAY_APPEND_OID: u32 = 378;
/// `pg_proc.oid` of `array_cat`.
pub(super) const ARRAY_CAT_OID: u32 = 383;
/// The types whose input and output look up an object of the catalog.
const OBJECT_ID_TYPES: [u32; 9] = [
    oid::REGCONFIG,
    oid::REGDICTIONARY,
    oid::REGCLASS,
    oid::REGTYPE,
    oid::REGPROC,
    oid::REGPROCEDURE,
    oid::REGOPER,
    oid::REGOPERATOR,
    oid::REGNAMESPACE,
];

/// An analysed query, write or CALL.
pub(super) struct AnalysedQuery {
    /// The statement itself, or what rules have made of it.
    rewritten_statements: Vec<Rc<PreparedStatement>>,
    /// The part that yields the rows and the count; `None` if rules have removed it.
    result_statement_index: Option<usize>,
    /// The columns of the result; `None` if the statement returns no rows by its form.
    pub columns: Option<Rc<RowShape>>,
    pub kind: CommandKind,
    /// Running the query shows in the session: it calls a volatile or a user's function, or locks rows.
    pub has_effects: bool,
    /// The query reads a system table.
    pub reads_catalog: bool,
    /// The command's name for messages.
    command_tag: &'static str,
    /// For CALL, the name of each output parameter, and the number of the parameter that is its argument or else 0.
    call_output_parameters: Vec<(String, usize)>,
    _memory: KeptMemory,
}

impl AnalysedQuery {
    /// Analyses a statement and prepares it for running. `is_dynamic` is true for EXECUTE. `rewrite` may change
    /// any statement but CALL, before rules are applied. Fails with 42501 if a privilege is missing.
    pub(super) fn new(
        frame: &CallFrame<'_>,
        parsed: &ParsedStatement,
        mut analyzer: Analyzer<'_>,
        is_dynamic: bool,
        rewrite: impl FnOnce(&mut Query),
    ) -> Result<Self> {
        let allocated = Allocated::from_now();
        let (query, outputs) = match parsed.node() {
            Node::CallStmt(call) => {
                let (call, outputs) = analyzer.procedure_call(call)?;
                (analyzer.call_query(call)?, outputs)
            }
            node => {
                let mut query = analyzer.statement(node)?;
                rewrite(&mut query);
                (query, Vec::new())
            }
        };
        let parameter_number = |argument: &Expr| if let ExprKind::Param(number) = argument.kind { number } else { 0 };
        let call_outputs =
            Vec::from_iter(outputs.into_iter().map(|(name, argument)| (name, parameter_number(&argument))));

        // Rules may rewrite the statement into several. `main` is the one that gives the result.
        let analyzer::Analysis { statements, main, .. } = frame.send_analysis_notices(analyzer.compile(query))?;
        let columns = main.map(|index| &statements[index]).and_then(|statement| {
            let has_rows = match &statement.query().write {
                Some(write) => write.returning.is_some(),
                None => !parsed.is_call() || !call_outputs.is_empty(),
            };
            has_rows.then(|| RowShape::of_result(statement))
        });

        let (kind, tag) = match parsed.write_kind() {
            Some(WriteKind::Insert) => (CommandKind::Write, "INSERT"),
            Some(WriteKind::Update) => (CommandKind::Write, "UPDATE"),
            Some(WriteKind::Delete) => (CommandKind::Write, "DELETE"),
            Some(WriteKind::Merge) => (CommandKind::Write, "MERGE"),
            None if parsed.is_call() => (CommandKind::Utility, "CALL"),
            None => (CommandKind::Query, "SELECT"),
        };

        let prepare = |statement: Statement| {
            PreparedStatement::prepare(statement, parsed.text(), is_dynamic, &frame.expression_runtime())
                .map_err(|error| error.with_position(None))
        };
        let has_effects = statements.iter().any(|part| part.is_volatile() || part.calls_users() || part.locks_rows());
        let reads_catalog = statements.iter().any(|part| part.relations().into_iter().any(oids::is_system));
        let parts = statements.into_iter().map(prepare).collect::<Result<_>>()?;
        Ok(AnalysedQuery {
            rewritten_statements: parts,
            result_statement_index: main,
            columns,
            kind,
            has_effects,
            reads_catalog,
            command_tag: tag,
            call_output_parameters: call_outputs,
            _memory: KeptMemory::new(allocated.bytes()),
        })
    }

    /// Checks the uses of `xmin`, given the taints of the parameters. Returns those of the result's columns, or nothing
    /// if the query cannot have any.
    pub(super) fn follow_xmin(&self, frame: &CallFrame<'_>, parameters: &[Taint]) -> Result<Vec<Taint>> {
        let mut result = Vec::new();
        for (index, statement) in self.statements().enumerate() {
            let taints = statement.follow_xmin(&frame.expression_runtime(), parameters)?;
            if self.result_statement_index == Some(index) {
                result = taints;
            }
        }
        Ok(result)
    }

    /// Returns the analysed statements.
    pub(super) fn statements(&self) -> impl Iterator<Item = &Statement> {
        self.rewritten_statements.iter().map(|part| &part.nested.statement)
    }

    /// Returns the statement, unless rules have made several of it.
    pub(super) fn single_statement(&self) -> Option<&Rc<PreparedStatement>> {
        self.rewritten_statements.first().filter(|_| self.rewritten_statements.len() == 1)
    }

    /// Takes the table locks. Returns `false` if the catalog has changed, so that the query must be analysed again.
    pub(super) fn try_lock_tables(&self, frame: &CallFrame<'_>) -> Result<bool> {
        for part in &self.rewritten_statements {
            if !frame.try_lock_tables(part)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Runs the query, whose tables are locked. Returns the number of rows that it has returned or written.
    pub(super) fn run(
        &self,
        frame: &CallFrame<'_>,
        parameters: &[Value],
        limit: Option<u64>,
        sink: &mut RowSink<'_>,
    ) -> Result<u64> {
        let mut count = 0;
        for (index, part) in self.rewritten_statements.iter().enumerate() {
            if self.result_statement_index == Some(index) {
                count = frame.run_into_sink(part, parameters, limit, sink)?;
            } else {
                // The other statements come from rules, and their rows are dropped.
                frame.run_into_sink(part, parameters, None, &mut |_| Ok(()))?;
            }
        }
        Ok(count)
    }
}

/// A query of a function's body, with its variables as parameters.
pub(super) struct ParameterizedQuery {
    query: Rc<AnalysedQuery>,
    pub binding: VariableParamMap,
    /// A simple expression with its type and type modifier. Its registers are the variables, and its subplans are the
    /// parameters that stand for fields.
    simple_expr: Option<(Scalar, u32, i32)>,
    /// The same expression, if it only computes with integers and booleans.
    integer_expr: Option<IntegerExpr>,
    /// For an assignment of a string constant: the constant, and its value once it has been read as the target's type.
    pub literal: Option<(String, OnceCell<TypedValue>)>,
    /// If the expression appends to the array in a variable: that variable, and the new element or array.
    pub append: Option<(VariableId, Scalar)>,
    /// The generation of the catalog view in which the query was last found to be valid.
    checked_catalog_view_generation: Cell<u64>,
    /// The catalog and the search path at the time of analysis.
    catalog_generation: u64,
    search_path: Vec<String>,
    /// The query may look up objects while it runs, so its catalog must be up to date.
    may_look_up_catalog: bool,
    /// Counts the copies of the expression.
    _memory: KeptMemory,
}

impl ParameterizedQuery {
    /// Pairs an analysed query with its variables, and prepares the shortcuts that evaluate it without the executor.
    fn new(frame: &CallFrame<'_>, query: AnalysedQuery, binding: VariableParamMap, mode: SqlMode) -> Result<Self> {
        let allocated = Allocated::from_now();
        let runtime = frame.expression_runtime();
        // An expression is simple if its query is a select list of one column and nothing else.
        let simple_expr = match query.single_statement().and_then(|only| only.expressions.as_deref()) {
            Some([only]) if mode != SqlMode::Statement => Some(params_to_variables(only.expr().clone(), &binding)),
            _ => None,
        };

        let append = simple_expr.as_ref().and_then(as_array_append);

        let looks_up_objects = query.reads_catalog || query.statements().any(may_look_up_catalog);
        let integer_expr = simple_expr.as_ref().and_then(IntegerExpr::from_expr);
        let column = query.columns.as_ref().and_then(|columns| columns.fields.first());
        let simple_expr =
            simple_expr.zip(column).map(|(expr, column)| (Scalar::new(expr), column.oid, column.type_mod));

        if let Some(session) = runtime.host().statements() {
            // The first check ties a statement to the catalog that it was analysed with.
            let accepts_older = false;
            for part in &query.rewritten_statements {
                session.is_valid(&part.nested, accepts_older)?;
            }
        }

        Ok(ParameterizedQuery {
            query: Rc::new(query),
            binding,
            simple_expr,
            integer_expr,
            literal: None,
            append,
            checked_catalog_view_generation: Cell::new(frame.analysis_context_generation()),
            catalog_generation: frame.analysis_context().catalog.generation(),
            search_path: runtime.schemas(),
            may_look_up_catalog: looks_up_objects,
            _memory: KeptMemory::new(allocated.bytes()),
        })
    }

    /// Returns whether the analysis still holds for the frame's current catalog, user and search path.
    fn is_valid(&self, frame: &CallFrame<'_>) -> Result<bool> {
        let runtime = frame.expression_runtime();
        let has_same_catalog = self.catalog_generation == frame.analysis_context().catalog.generation();

        let Some(session) = runtime.host().statements() else {
            return Ok(has_same_catalog && self.search_path == runtime.schemas());
        };
        // A query that looks up objects while it runs needs the newest catalog. Any other may keep an older one.
        let accepts_older = has_same_catalog || !self.may_look_up_catalog;
        for part in &self.query.rewritten_statements {
            if !session.is_valid(&part.nested, accepts_older)? {
                return Ok(false);
            }
        }
        // If rules have left nothing of the statement, only the catalog tells whether they still exist.
        Ok(has_same_catalog || !self.query.rewritten_statements.is_empty())
    }
}

/// If `expr` appends an element or an array to the array in a variable, returns that variable and what is appended.
fn as_array_append(expr: &Expr) -> Option<(VariableId, Scalar)> {
    let ExprKind::Func(call) = &expr.kind else { return None };
    let appended_type = match overrides::original_oid(call.oid) {
        ARRAY_APPEND_OID => data_type::array_element_type(expr.ty),
        ARRAY_CAT_OID => expr.ty,
        _ => return None,
    };

    let [array, appended] = &call.args[..] else { return None };
    let has_exact_types = array.ty == expr.ty && appended.ty == appended_type;
    if !has_exact_types {
        return None;
    }
    Some((eval::as_column(array)?.index(), Scalar::new(appended.clone())))
}

/// Makes an expression read the variables themselves instead of its parameters.
pub(super) fn params_to_variables(mut expr: Expr, binding: &VariableParamMap) -> Expr {
    expr.each_mut(0, &mut |expr, _| {
        let ExprKind::Param(number) = expr.kind else { return false };
        let Some(parameter) = binding.parameters.get(number.wrapping_sub(1)) else { return true };
        // A whole variable is read as a register. A part of one poses as a subplan, whose callback looks it up.
        expr.kind = if parameter.field.is_some() || parameter.element_read.is_some() {
            eval::subplan(SubplanId(number as u32 - 1), expr.ty, -1).kind
        } else {
            eval::column(ColumnId(parameter.variable as u32), expr.ty, -1).kind
        };
        true
    });
    expr
}

/// The inputs of a simple expression.
struct ExpressionInputs<'a, 'b> {
    call: &'a FunctionCall<'a, 'b>,
    binding: &'a VariableParamMap,
    runtime: &'a Runtime<'a>,
}

impl Environment for ExpressionInputs<'_, '_> {
    fn registers(&self) -> &[Value] {
        // The variables are not in one slice. Only aggregates need that, and a simple expression has none.
        &[]
    }
    fn register(&self, position: usize) -> Option<&Value> {
        self.call.variable_values.get(position)
    }
    fn register_index(&self, position: usize) -> Option<&JsonbIndex> {
        self.call.variable_values.jsonb_lookup_index(position)
    }
    fn stored_subplan(&self, id: SubplanId) -> Option<Operand<'_>> {
        self.binding.borrow_field_if_same_type(id.index(), self.call)
    }
    fn parameters(&self) -> &[Value] {
        &[]
    }
    fn runtime(&self) -> &Runtime<'_> {
        self.runtime
    }
    fn subplan(&mut self, id: SubplanId) -> Result<Value> {
        self.binding.parameter_value(id.index(), self.call)
    }
}

/// Returns the string constant that is the whole select list of a query without other clauses.
fn sole_string_literal(parsed: &ParsedStatement) -> Option<String> {
    let Node::SelectStmt(select) = parsed.node() else { return None };
    let [Some(Node::ResTarget(target))] = &select.targetList[..] else { return None };
    let Some(Node::A_Const(constant)) = &target.val else { return None };
    if let Some(Node::String(text)) = &constant.val { Some(text.to_string()) } else { None }
}

/// Returns whether the input and the output of a type look up an object of the catalog.
pub(super) fn is_oid_alias_type(type_oid: u32) -> bool {
    let base_oid = data_type::base(type_oid);
    OBJECT_ID_TYPES.contains(&base_oid)
        || OBJECT_ID_TYPES.contains(&data_type::base(data_type::array_element_type(base_oid)))
}

/// Returns whether a statement may find objects by name or by oid while it runs. So may an SQL function that the
/// planner inlines.
fn may_look_up_catalog(statement: &Statement) -> bool {
    // Be conservative: count each SQL function, and each mutable built-in that is named like a catalog function or
    // takes an oid.
    let is_lookup = |oid: &u32| match statement.catalog().function(*oid) {
        Some(function) if oids::is_user_defined(*oid) => function.language == SQL,
        Some(function) => {
            let has_prefix = ["pg_", "has_"].iter().any(|prefix| function.name.starts_with(prefix));
            function.volatility != Volatility::Immutable && (has_prefix || function.input_types.contains(&oid::OID))
        }
        None => true,
    };

    let mut has_lookup =
        statement.function_oids().iter().any(is_lookup) || statement.parameters().contains(&oid::RECORD);
    tree::visit_exprs(statement.query(), &mut |expr| has_lookup = has_lookup || is_oid_alias_type(expr.ty));
    has_lookup
}

/// Runs `work` for an SQL text. An error gets that text as its query if it has a position, and else as its context.
pub(super) fn with_sql_error_context<T>(mode: SqlMode, text: &Rc<str>, work: impl FnOnce() -> Result<T>) -> Result<T> {
    let _entry = StackEntry::sql(mode, text);
    work().map_err(|error| {
        if error.position().is_some() {
            with_internal_query(error, text)
        } else if error.internal_query().is_some() && error.context().is_none() {
            // The error already shows its query.
            error
        } else {
            error.with_context(mode.describe(text))
        }
    })
}

/// Returns the mode and the text of a command, for [`with_sql_error_context`].
pub(super) fn parse_mode_and_sql_text<'c>(command: &'c Command<'_, TypedValue>) -> (SqlMode, &'c Rc<str>) {
    match command {
        Command::Static(sql) => (sql.mode, &sql.text),
        Command::Dynamic(text, _) => (SqlMode::Statement, text),
    }
}

/// Calls `work` with the statement that runs `sql`, and moves the position of an error into the text of `sql`.
pub(super) fn with_parsed_statement<T>(sql: &Sql, work: impl FnOnce(&ParsedStatement) -> Result<T>) -> Result<T> {
    with_sql_error_context(sql.mode, &sql.text, || {
        let result = parse_single_statement(&sql.statement()).and_then(|parsed| work(&parsed));
        result.map_err(|error| {
            let position = error.position().map(|offset| sql.offset_in_text(offset));
            error.with_position(position)
        })
    })
}

/// What the caller of a statement does with its rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ResultUsage {
    /// It takes any statement.
    Execute,
    /// FOR or OPEN.
    Cursor,
    ReturnQuery,
}

impl ResultUsage {
    /// Fails if the caller needs rows. `tag` names the command that returns none, and `text` is its text.
    pub(super) fn fail_if_caller_needs_rows(self, tag: &str, text: &str) -> Result<()> {
        match self {
            ResultUsage::Execute => Ok(()),
            ResultUsage::Cursor => Err(pg_error!(INVALID_CURSOR_DEFINITION, "cannot open {tag} query as cursor")),
            ResultUsage::ReturnQuery => {
                let error = pg_error!(SYNTAX_ERROR, "{tag} query does not return tuples");
                Err(error.with_context(SqlMode::Statement.describe(text)))
            }
        }
    }

    /// Fails if the caller needs rows and `query` returns none.
    pub(super) fn fail_if_required_rows_missing(self, query: &AnalysedQuery, text: &str) -> Result<()> {
        if query.columns.is_some() { Ok(()) } else { self.fail_if_caller_needs_rows(query.command_tag, text) }
    }
}

/// A statement that is ready to yield its result.
pub(super) enum RowSource {
    /// A query whose tables are locked, with the values of its parameters.
    Query(Rc<AnalysedQuery>, Vec<Value>),
    /// The rows of a utility statement that has run.
    Rows(Rc<RowShape>, Rows),
    /// The row count of a utility statement that has run and returns no rows.
    Count(u64),
}

impl RowSource {
    pub(super) fn columns(&self) -> Option<Rc<RowShape>> {
        match self {
            RowSource::Query(query, _) => query.columns.clone(),
            RowSource::Rows(shape, _) => Some(Rc::clone(shape)),
            RowSource::Count(_) => None,
        }
    }

    /// Hands the rows to `sink`, and returns the row count.
    pub(super) fn send_rows_to(self, frame: &CallFrame<'_>, limit: Option<u64>, sink: &mut RowSink<'_>) -> Result<u64> {
        match self {
            RowSource::Query(query, parameters) => query.run(frame, &parameters, limit, sink),
            RowSource::Rows(_, rows) => {
                let count = rows.len() as u64;
                rows.into_iter().try_for_each(sink).map(|()| count)
            }
            RowSource::Count(count) => Ok(count),
        }
    }

    /// Returns all rows.
    pub(super) fn collect(self, frame: &CallFrame<'_>) -> Result<Rows> {
        let mut rows = Rows::new();
        self.send_rows_to(frame, None, &mut |row| {
            rows.push(row);
            Ok(())
        })?;
        Ok(rows)
    }
}

impl FunctionCall<'_, '_> {
    /// Returns the analysed form of an SQL text for the current catalog and variables; `None` for a utility statement.
    #[inline]
    pub(super) fn analyse_and_bind_query(&self, sql: &Sql) -> Result<Option<Rc<ParameterizedQuery>>> {
        let is_current = |query: &&Rc<ParameterizedQuery>| {
            query.checked_catalog_view_generation.get() == self.frame.analysis_context_generation()
                && query.binding.matches_variable_types(self)
        };
        let latest_form = self.function.queries[sql.id].borrow().first().filter(is_current).cloned();
        if latest_form.is_some() { Ok(latest_form) } else { self.revalidate_query(sql) }
    }

    /// The slow path of [`Self::analyse_and_bind_query`]: finds a cached form that is still valid, or analyses the text
    /// again.
    #[cold]
    fn revalidate_query(&self, sql: &Sql) -> Result<Option<Rc<ParameterizedQuery>>> {
        let frame = self.frame;
        let slot = &self.function.queries[sql.id];
        frame.refresh_analysis_context()?;

        // The list is copied, so that the slot is not borrowed during an analysis, which may run user functions.
        let mut forms = slot.borrow().clone();
        let mut valid_index = None;
        for (index, form) in forms.iter().enumerate() {
            if form.binding.matches_variable_types(self)
                && (form.checked_catalog_view_generation.get() == frame.analysis_context_generation()
                    || form.is_valid(frame)?)
            {
                valid_index = Some(index);
                break;
            }
        }

        let bound = match valid_index {
            Some(index) => forms.remove(index),
            None => match with_parsed_statement(sql, |parsed| self.analyse_sql(sql, parsed))? {
                Some(bound) => Rc::new(bound),
                None => return Ok(None),
            },
        };

        // Put the form first, where the fast path looks, and drop the least recently used.
        bound.checked_catalog_view_generation.set(frame.analysis_context_generation());
        forms.truncate(MAX_VARIANTS_PER_STATEMENT - 1);
        forms.insert(0, Rc::clone(&bound));
        slot.replace(forms);
        Ok(Some(bound))
    }

    /// Analyses an SQL text with the variables in its scope as parameters; `None` for a utility statement.
    fn analyse_sql(&self, sql: &Sql, parsed: &ParsedStatement) -> Result<Option<ParameterizedQuery>> {
        if parsed.kind() != Kind::Rows {
            return Ok(None);
        }

        let view = self.frame.analysis_context();
        let session = self.frame.session_snapshot();
        let binder = VariableBinder::new(self, sql.scope);
        let analyzer = self.frame.analyzer(&view, &session).with_variables(&binder);
        let is_dynamic = false;
        let query = AnalysedQuery::new(self.frame, parsed, analyzer, is_dynamic, |query| {
            // A simple expression reads the variables in place anyway.
            if sql.mode == SqlMode::Statement || !tree::is_select_list(query) {
                self.frame.expression_runtime().activate();
                element_reads::hoist_subscripts_into_parameters(query, &mut binder.binding.borrow_mut());
            }
        })?;
        let binding = binder.binding.take();

        let parameters = Vec::from_iter(binding.parameters.iter().map(|parameter| self.parameter_taint(parameter)));
        let taints = query.follow_xmin(self.frame, &parameters)?;
        if let Some(columns) = &query.columns {
            self.follow_result(sql, columns, &taints)?;
        }
        let bound = ParameterizedQuery::new(self.frame, query, binding, sql.mode)?;

        // An assigned string constant is kept as text, to be read later as the target's type.
        let literal =
            sole_string_literal(parsed).filter(|_| sql.mode == SqlMode::Assignment && bound.simple_expr.is_some());
        Ok(Some(ParameterizedQuery { literal: literal.map(|text| (text, OnceCell::new())), ..bound }))
    }

    /// Like [`Self::analyse_and_bind_query`], for an expression. Only an INTO clause can make that a utility statement.
    #[inline]
    pub(super) fn analysed_expression(&self, sql: &Sql) -> Result<Rc<ParameterizedQuery>> {
        self.analyse_and_bind_query(sql)?.ok_or_else(|| pg_error!(SYNTAX_ERROR, "syntax error at or near \"INTO\""))
    }

    /// Evaluates a result of [`params_to_variables`].
    #[inline]
    pub(super) fn eval_bound_expression(&self, expression: &Scalar, binding: &VariableParamMap) -> Result<Value> {
        let runtime = self.frame.expression_runtime();
        expression.eval(&mut ExpressionInputs { call: self, binding, runtime: &runtime })
    }

    /// Evaluates a simple expression of `bound`.
    #[inline]
    pub(super) fn eval_simple_expression(&self, expression: &Scalar, bound: &ParameterizedQuery) -> Result<Value> {
        bound.query.statements().for_each(register_user_types_with_kernels);
        let value = self.eval_bound_expression(expression, &bound.binding)?;

        // A function in the expression may have changed the catalog, the user or the search path.
        if bound.query.has_effects {
            self.frame.refresh_analysis_context()?;
        }
        Ok(value)
    }

    /// Computes an expression as the integer type `type_oid`, if the shortcut for integers can.
    #[inline]
    pub(super) fn try_eval_as_integer(&self, bound: &ParameterizedQuery, type_oid: u32) -> Option<Value> {
        let integer_expr =
            bound.integer_expr.as_ref().filter(|_| !matches!(bound.simple_expr, Some((_, oid::BOOL, _))))?;
        eval::integer_value(integer_expr.evaluate(self, &bound.binding)?, type_oid)
    }

    /// Evaluates a condition. NULL counts as false.
    #[inline]
    pub(super) fn eval_condition(&self, sql: &Sql) -> Result<bool> {
        let value = match sql.variable {
            Some(id) => self.variable_value(id)?,
            None => {
                let bound = self.analysed_expression(sql)?;
                // A condition over integers and booleans can be computed on machine integers.
                if let (Some(integer_expr), Some((_, oid::BOOL, _))) = (&bound.integer_expr, &bound.simple_expr)
                    && let Some(truth) = integer_expr.evaluate(self, &bound.binding)
                {
                    return Ok(truth != 0);
                }
                self.value_of_query(sql, &bound)?
            }
        };
        Ok(cast(self.frame, value, oid::BOOL, -1)?.as_bool() == Some(true))
    }

    #[inline]
    pub(super) fn value_of_expression(&self, sql: &Sql) -> Result<TypedValue> {
        match sql.variable {
            Some(id) => self.variable_value(id),
            None => self.value_of_query(sql, &*self.analysed_expression(sql)?),
        }
    }

    #[inline]
    pub(super) fn value_of_query(&self, sql: &Sql, bound: &ParameterizedQuery) -> Result<TypedValue> {
        match &bound.simple_expr {
            Some((_, oid, _)) if let Some(value) = self.try_eval_as_integer(bound, *oid) => {
                Ok(TypedValue::new(value, *oid))
            }
            Some((simple, oid, type_mod)) => {
                Ok(TypedValue { value: self.eval_simple_expression(simple, bound)?, oid: *oid, type_mod: *type_mod })
            }
            None => self.value_from_executor(sql),
        }
    }

    /// Evaluates an expression that is not simple by running its query, which must give one column and at most one row.
    #[inline(never)]
    fn value_from_executor(&self, sql: &Sql) -> Result<TypedValue> {
        // A second row is read only to report that there is more than one.
        let Outcome { count, first, .. } = self.run_for_first_row(&Command::Static(sql), Some(2))?;
        let QueryResultRow { shape, values } =
            first.ok_or_else(|| Error::internal("an expression without a result"))?;

        let width = shape.fields.len();
        let context_line = || format!("query: {}", sql.text);
        let error = match (width, count) {
            (1, 0 | 1) => return Ok(shape.typed_values(values).next().unwrap_or(TypedValue::NULL)),
            (1, _) => pg_error!(CARDINALITY_VIOLATION, "query returned more than one row").with_context(context_line()),
            _ if sql.mode == SqlMode::Assignment => {
                pg_error!(SYNTAX_ERROR, "assignment source returned {width} columns")
                    .with_context(sql.mode.describe(&sql.text))
            }
            _ => pg_error!(SYNTAX_ERROR, "query returned {width} columns").with_context(context_line()),
        };
        Err(error)
    }

    /// Returns the analysed form of a statement with its tables locked; `None` for a utility statement.
    fn analyse_and_lock_tables(&self, sql: &Sql, purpose: ResultUsage) -> Result<Option<Rc<ParameterizedQuery>>> {
        loop {
            let Some(bound) = self.analyse_and_bind_query(sql)? else { return Ok(None) };
            purpose.fail_if_required_rows_missing(&bound.query, &sql.text)?;
            // If the catalog has changed during the wait for the locks, the statement is analysed again.
            if with_sql_error_context(sql.mode, &sql.text, || bound.query.try_lock_tables(self.frame))? {
                return Ok(Some(bound));
            }
        }
    }

    /// Pairs a bound query with the current values of its parameters.
    fn query_row_source(&self, sql: &Sql, bound: &ParameterizedQuery) -> Result<RowSource> {
        let arguments =
            bound.binding.parameter_values(self).map_err(|error| error.with_context(sql.mode.describe(&sql.text)));
        Ok(RowSource::Query(Rc::clone(&bound.query), arguments?))
    }

    /// Makes a statement ready to run. A utility statement runs at once.
    pub(super) fn prepare_row_source(
        &self,
        command: &Command<'_, TypedValue>,
        purpose: ResultUsage,
    ) -> Result<RowSource> {
        match command {
            Command::Static(sql) => match self.analyse_and_lock_tables(sql, purpose)? {
                Some(bound) => self.query_row_source(sql, &bound),
                None => self.run_utility(sql, purpose),
            },
            Command::Dynamic(text, values) => dynamic::execute(self.frame, text, values, purpose),
        }
    }

    /// Runs a statement, and keeps its first row.
    pub(super) fn run_for_first_row(
        &self,
        command: &Command<'_, TypedValue>,
        limit: Option<u64>,
    ) -> Result<Outcome<QueryResultRow>> {
        self.run_for_count_and_first_row(
            self.prepare_row_source(command, ResultUsage::Execute)?,
            parse_mode_and_sql_text(command),
            limit,
        )
    }

    /// Runs `source`, and returns its row count and its first row. That is all NULL if a query has returned no row.
    fn run_for_count_and_first_row(
        &self,
        source: RowSource,
        (mode, text): (SqlMode, &Rc<str>),
        limit: Option<u64>,
    ) -> Result<Outcome<QueryResultRow>> {
        let kind = if let RowSource::Query(query, _) = &source { query.kind } else { CommandKind::Utility };

        let columns = source.columns();
        let mut values = None;
        let mut keep_first = |row: Vec<Value>| -> Result<()> {
            values.get_or_insert(row);
            Ok(())
        };
        let count = with_sql_error_context(mode, text, || source.send_rows_to(self.frame, limit, &mut keep_first))?;
        let first =
            columns.map(|shape| QueryResultRow { values: values.unwrap_or_else(|| shape.null_values()), shape });
        Ok(Outcome { kind, count, first })
    }

    /// Runs CALL, and assigns the output parameters (manual, 43.6.3).
    pub(super) fn call_procedure(&mut self, sql: &Sql) -> Result<()> {
        let bound = self
            .analyse_and_lock_tables(sql, ResultUsage::Execute)?
            .ok_or_else(|| Error::internal("CALL is no query"))?;

        // Each output parameter is assigned to the variable or field that was passed for it.
        let mut targets = Vec::new();
        for (name, number) in &bound.query.call_output_parameters {
            let Some(parameter) = bound.binding.parameters.get(number.wrapping_sub(1)) else {
                pg_bail!(
                    SYNTAX_ERROR,
                    "procedure parameter {name} is an output parameter but corresponding argument is not writable"
                );
            };
            let variable = parameter.variable;
            self.function.program.variables[variable].check_assignable().map_err(plpgsql_report_to_error)?;
            let path = Vec::from_iter(parameter.field.iter().map(|(_, name)| Step::Field(name.clone())));
            targets.push(Target { variable, path });
        }

        match self.run_for_count_and_first_row(self.query_row_source(sql, &bound)?, (sql.mode, &sql.text), None)?.first
        {
            Some(row) => self.assign_row_values(&Destination::List(targets), &row.shape, row.values),
            None => Ok(()),
        }
    }

    /// Lists the parameters of a statement with their values, for `#print_strict_params`.
    pub(super) fn format_strict_parameters(&self, command: &Command<'_, TypedValue>) -> Result<Option<String>> {
        let parameters: Vec<(String, TypedValue)> = match command {
            Command::Static(sql) => {
                let Some(bound) = self.analyse_and_bind_query(sql)? else { return Ok(None) };
                let mut ids = Vec::from_iter(bound.binding.parameters.iter().map(|parameter| parameter.variable));
                ids.sort_unstable();
                ids.dedup();
                ids.into_iter()
                    .map(|id| Ok((self.function.program.variables[id].name.clone(), self.variable_value(id)?)))
                    .collect::<Result<_>>()?
            }
            Command::Dynamic(_, values) => (1_usize..).map(|n| format!("${n}")).zip(values.iter().cloned()).collect(),
        };

        let mut items = Vec::new();
        for (name, typed) in parameters {
            let item = match typed.value {
                Value::Null => format!("{name} = NULL"),
                value => format!(
                    "{name} = '{}'",
                    self.frame.expression_runtime().output(typed.oid, &value)?.replace('\'', "''")
                ),
            };
            items.push(item);
        }
        Ok((!items.is_empty()).then(|| items.join(", ")))
    }
}
