//! PL/pgSQL functions: connects the rupg library's interpreter to FlareDB.

use std::{
    cell::{Cell, RefCell},
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    rc::Rc,
    sync::Arc,
};

use rupg_analyze::{Env, Query};
use rupg_catalog::{Catalog, Function};
use rupg_common::{Error, Result, SqlState};
use rupg_exec::Plan;
use rupg_plpgsql::{Cache, Fetched, Spi, TriggerCall};
use rupg_sql::{
    Lexer,
    nodes::{CURSOR_OPT_NO_SCROLL, CURSOR_OPT_SCROLL, FetchDirection, Node},
    token,
};
use rupg_types::Value;

use super::{
    cache::{PlpgsqlStatement, PreparedStatement},
    frame::Frame,
    stack::StackGuard,
};
use crate::{
    AnalyzerCatalog, Rows, Statement,
    analyze::{
        compat::{
            dynamic_prepared, explain_rows, plpgsql, plpgsql_query, row_assignment, utility_parameters,
            utility_parameters::Argument,
        },
        privileges::Authorship,
    },
    compat::{call_types, dynamic_script, nested_domains, wait_policy},
    extensions::base_type::bodies,
    functions::host::{StatementHost, invalid_termination},
    parse::{
        cursor::CursorMotion,
        parsed::{Kind, ParsedStatement, not_yet, parse},
    },
};

/// The environment that the rupg library's PL/pgSQL interpreter calls back into during one function call.
pub(super) struct Interpreter<'a, 'b> {
    frame: &'a Frame<'b>,
    compiled: Rc<Cache>,
    /// The error from a failed attempt to start or end a subtransaction. Once it is set, every later statement and the
    /// function call itself fail with it, so that no EXCEPTION handler can hide it.
    failure: RefCell<Option<Error>>,
    callee: Option<Callee>,
    /// The code of the DO block, if this call runs one.
    code: Option<&'a str>,
    planning: plpgsql_query::PlanningDetector,
    /// The hash of the command string that EXECUTE is about to run, or 0 otherwise. It is part of the key under which
    /// the statement is cached.
    dynamic_text: Cell<u64>,
    /// The USING values of the last EXECUTE.
    using: RefCell<Vec<Argument>>,
    /// The most recent probe query and its parameter values. A probe is inserted before each CREATE TABLE AS, to
    /// capture the values of the PL/pgSQL variables that the statement uses.
    probe: RefCell<Option<(Box<Query>, Vec<Value>)>>,
    /// The cursor names of the running FOR loops, innermost last.
    pinned: RefCell<Vec<Option<String>>>,
}

/// The PL/pgSQL function being called, with the call-specific types that are needed to compile it.
#[derive(Default)]
struct Callee {
    function: u32,
    /// The types of all parameters (`pg_proc.proallargtypes`), with polymorphic types resolved for this call.
    parameters: Vec<u32>,
    /// The type of NEW and OLD.
    trigger_row: Option<u32>,
    /// True once the PL/pgSQL interpreter has asked for the catalog during this call. It asks once to validate its
    /// cache of compiled functions, and a second time only if it is about to compile the function.
    is_cache_checked: Cell<bool>,
}

impl<'a, 'b> Interpreter<'a, 'b> {
    pub(super) fn new(frame: &'a Frame<'b>) -> Self {
        Interpreter {
            frame,
            compiled: frame.routines.compiled(StackGuard::depth()),
            failure: RefCell::default(),
            callee: None,
            code: None,
            planning: Default::default(),
            dynamic_text: Cell::new(0),
            using: RefCell::default(),
            probe: RefCell::default(),
            pinned: RefCell::default(),
        }
    }

    /// Runs a DO block. `code` is the temporary function that holds the block's code, in the catalog `callers_names`.
    pub(super) fn code(mut self, code: &'a Function, callers_names: &AnalyzerCatalog) -> Result<Vec<Value>> {
        self.code = Some(&code.src);
        let catalog = bodies::for_interpreter(callers_names.catalog());
        let code = catalog.function(code.oid).unwrap_or(code);
        let corrected = plpgsql::body(code, None, self.env());
        rupg_plpgsql::inline(&self, corrected.as_ref().unwrap_or(&code.src))?;
        self.check_failure().map(|()| vec![Value::Null])
    }

    /// Runs a function. Returns its value, or all values of a set-returning function.
    pub(super) fn function(
        mut self,
        known: &Function,
        (types, gives): (&[u32], u32),
        arguments: &[Value],
    ) -> Result<Vec<Value>> {
        let parameters = call_types::parameters(known, types)?;
        self.callee = Some(Callee { function: known.oid, parameters, ..Callee::default() });
        let values = rupg_plpgsql::call(&self, known.oid, types, gives, arguments)?;
        nested_domains::check_results(values.iter().map(|value| (gives, value)), self.session())?;
        self.check_failure().map(|()| values)
    }

    /// Runs a trigger function. `row_type` is the oid of the table's row type, which NEW and OLD have.
    pub(super) fn trigger(mut self, call: &TriggerCall<'_>, row_type: u32) -> Result<Option<Vec<Value>>> {
        self.callee =
            Some(Callee { function: call.trigger.function, trigger_row: Some(row_type), ..Callee::default() });
        let row = rupg_plpgsql::trigger(&self, call)?;
        let types = call.columns.iter().map(|(_, of, _)| *of);
        nested_domains::check_results(types.zip(row.iter().flatten()), self.session())?;
        self.check_failure().map(|()| row)
    }

    /// If the PL/pgSQL interpreter is about to compile a function, returns a copy of the catalog in which that function
    /// is edited to work around the interpreter's differences from PostgreSQL. Returns `None` at any other time, or if
    /// no edit is needed.
    fn for_compilation(&self, catalog: &Catalog) -> Option<Catalog> {
        let callee = self.callee.as_ref().filter(|callee| callee.is_cache_checked.replace(true))?;
        let known = catalog.function(callee.function)?;
        let body = plpgsql::body(known, callee.trigger_row, self.env());
        let mut corrected = (body.is_some() || callee.parameters != known.allargtypes).then(|| catalog.clone())?;
        let correct = |function: &mut Function| {
            function.allargtypes.clone_from(&callee.parameters);
            function.src = body.unwrap_or_else(|| known.src.clone());
        };
        corrected.alter_function(callee.function, correct).ok().map(|()| corrected)
    }

    fn check_failure(&self) -> Result<()> {
        self.failure.borrow().clone().map_or(Ok(()), Err)
    }

    /// Calls `step` with the session, if there is one. This is for interpreter callbacks that cannot return an error,
    /// so an error is saved in `failure` and raised later.
    fn tell_session(&self, step: impl FnOnce(&dyn StatementHost) -> Result<()>) {
        if let Some(session) = self.frame.runtime().host().statements()
            && let Err(error) = self.check_failure().and_then(|()| step(session))
        {
            self.failure.replace(Some(error));
        }
    }

    /// Returns FlareDB's prepared statement for a `plan` of the PL/pgSQL interpreter, after locking its tables. Also
    /// returns the maximum number of rows that the interpreter will read, if that is known.
    fn lock(&self, plan: &Plan, parameters: &[Value]) -> Result<(Rc<PreparedStatement>, Option<u64>)> {
        let is_new = self.planning.take();
        self.check_failure()?;
        if let Some(text) = explain_rows::statement(plan.query()) {
            return self.explain(text, plan.query(), parameters).map(|rows| (rows, None));
        }
        let is_parameter = matches!(plan.columns(), [column] if column.name == plpgsql::DYNAMIC_PARAMETER);
        let key = (std::ptr::from_ref(plan).addr(), if is_parameter { 0 } else { self.dynamic_text.take() });
        let (planned_in, is_dynamic, mut row_limit) = (self.frame.view(), key.1 != 0, None);
        let prepared = self.frame.lock(|| {
            let (view, query) = (self.frame.view(), plan.query());
            let is_certain = is_dynamic || (!is_new && Rc::ptr_eq(&view, &planned_in));
            if let Some(known) = view.statement(key, query)
                && (is_certain || known.call_stack.is_none() || known.call_stack == Some(self.call_stack()?))
            {
                row_limit = known.row_limit;
                return Ok(Rc::clone(&known.prepared));
            }
            let is_stale = !Arc::ptr_eq(&planned_in.names, &view.names);
            let needs_source = is_stale || plpgsql_query::needs_source(query);
            let may_stop_early = !is_dynamic && query.write.is_none() && !query.relations.is_empty();
            let call_stack = (needs_source || may_stop_early).then(|| self.call_stack()).transpose()?;
            let source = call_stack.as_ref().and_then(|stack| plpgsql_query::Source::new(stack, query));
            let function = self.callee.as_ref().and_then(|callee| view.names.catalog().function(callee.function));
            let body = function.map(|function| function.src.as_str()).or(self.code);
            row_limit = source.as_ref().zip(body).and_then(|(source, body)| source.row_limit(body));
            let prepared = self.prepare(self.original(query, source.filter(|_| needs_source), is_stale)?)?;
            view.keep_statement(
                key,
                PlpgsqlStatement { query: query.clone(), call_stack, row_limit, prepared: Rc::clone(&prepared) },
            );
            Ok(prepared)
        })?;
        Ok((prepared, row_limit))
    }

    /// Runs `text`, an EXPLAIN in a PL/pgSQL body, and returns a prepared query that yields its output rows. `marker`
    /// is the placeholder SELECT that the interpreter sees in place of the EXPLAIN.
    fn explain(&self, text: &str, marker: &Query, parameters: &[Value]) -> Result<Rc<PreparedStatement>> {
        self.frame.runtime().call_scope().check_writes("EXPLAIN")?;
        let text = explain_rows::with_arguments(text, (marker, parameters), self.using.take(), self.frame.runtime())?;
        let rows = self.frame.session()?.explain(&text).map_err(|error| error.with_position(None))?;
        self.frame.refresh()?;
        self.frame.lock(|| self.prepare(explain_rows::result(marker, &rows)))
    }

    /// Returns the PL/pgSQL call stack as text. Getting it means running a small PL/pgSQL block, so a separate
    /// `Interpreter` is used to leave `self` unchanged.
    fn call_stack(&self) -> Result<String> {
        plpgsql_query::call_stack(&Interpreter::new(self.frame))
    }

    /// Returns the query as it was before the PL/pgSQL interpreter's constant folding, by analysing its `source` again.
    /// The folded query may lack parts that FlareDB needs, such as subquery columns.
    ///
    /// Fails with 40001 if a concurrent schema change has altered the query's result types since the interpreter
    /// analysed it.
    fn original(&self, folded: &Query, source: Option<plpgsql_query::Source>, is_stale: bool) -> Result<Query> {
        let query = match source
            .as_ref()
            .map_or(Ok(None), |source| plpgsql_query::analyse_again(source, folded, self.env()))
        {
            Ok(Some(query)) => query,
            _ if !is_stale && plpgsql_query::is_damaged(folded) => {
                return Err(not_yet("an unused variable in a function's query with a window or a shared WITH query"));
            }
            _ if !is_stale => folded.clone(),
            Err(error) => return Err(error),
            Ok(None) => {
                let message = "could not serialize access due to concurrent update";
                return Err(Error::new(SqlState::T_R_SERIALIZATION_FAILURE, message)
                    .with_detail("A table was changed while a function ran."));
            }
        };
        match source {
            Some(source) => wait_policy::restore(query, &source.tree, self.frame.view().names.catalog()),
            None if wait_policy::has_marks(&query) => Err(not_yet("a locking clause in this place of a function")),
            None => Ok(query),
        }
    }

    fn prepare(&self, query: Query) -> Result<Rc<PreparedStatement>> {
        let runtime = self.frame.runtime();
        PreparedStatement::new(Statement::of_function(query, &Authorship::User, runtime)?, runtime)
    }

    /// Prepares the command string of a PL/pgSQL EXECUTE, which may hold several statements. Runs all but the last. The
    /// last is left in `text` for the interpreter, edited where needed to work around the rupg library.
    ///
    /// `types` holds the types of the USING arguments, with 0 where unknown.
    fn begin_dynamic(&self, text: &mut String, is_cursor: bool, types: &[u32]) -> Result<()> {
        self.using.take();
        for statement in dynamic_script::take_leading(text, is_cursor)? {
            self.run_dynamic(&statement)?;
        }
        dynamic_prepared::expand(
            text,
            |text| self.frame.cover(text),
            |parsed| self.run_dynamic(parsed),
            |query| Ok(self.frame.run(&*self.frame.lock(|| self.prepare(query.clone()))?, &[], None)?.0),
        )?;
        if let Some(marker) = explain_rows::marker(text, false) {
            *text = marker;
        } else if is_query(text) {
            if let Some(corrected) = plpgsql::dynamic_statement(text, types, self.frame.cover(text)?) {
                *text = corrected;
            }
            self.dynamic_text.set(BuildHasherDefault::<DefaultHasher>::default().hash_one(text));
        }
        Ok(())
    }

    /// Runs one parameterless statement from the string of a PL/pgSQL EXECUTE, and returns its rows.
    fn run_dynamic(&self, parsed: &ParsedStatement) -> Result<Rows> {
        match parsed.kind() {
            Kind::Rows => self.frame.run_parsed(parsed).map(|(_, rows)| rows),
            _ => self.utility(&parsed.node, parsed.text(), &mut Vec::new()).map(|_| Vec::new()),
        }
    }

    /// Returns the text of a CREATE TABLE AS with the values of its PL/pgSQL variables or USING arguments substituted.
    /// Returns `None` for any other statement.
    fn with_arguments(&self, text: &str) -> Result<Option<String>> {
        let mut arguments = utility_parameters::numbered(self.using.take());
        if let Some((query, parameters)) = self.probe.take()
            && let Some(source) = parse(&utility_parameters::probe(text).unwrap_or_default())?.pop()
        {
            arguments = utility_parameters::resolve(source.node, &query, &parameters);
        }
        let query = if arguments.is_empty() { None } else { utility_parameters::query_of(text) };
        query.map(|query| utility_parameters::substitute(text, query, &arguments, self.frame.runtime())).transpose()
    }
}

impl Spi for Interpreter<'_, '_> {
    fn env(&self) -> &dyn Env {
        self.planning.note_environment();
        self.frame.runtime()
    }
    fn session(&self) -> &dyn rupg_func::Session {
        self.planning.note_session();
        self.frame.runtime()
    }
    fn catalog(&self) -> Arc<Catalog> {
        let catalog = bodies::for_interpreter(self.frame.view().names.catalog());
        self.for_compilation(&catalog).map_or(catalog, Arc::new)
    }
    fn execute(&self, plan: &Plan, parameters: &[Value]) -> Result<(Rows, u64)> {
        if let Some(count) = utility_parameters::probe_count(plan.query(), parameters) {
            self.probe.replace(Some((Box::new(plan.query().clone()), parameters.to_vec())));
            return Ok((Vec::new(), count));
        }
        let (prepared, row_limit) = self.lock(plan, parameters)?;
        let (mut rows, count) = self.frame.run(&prepared, parameters, row_limit)?;
        if let [column] = plan.columns() {
            let mut null = Value::Null;
            match (plpgsql::dynamic_column(&column.name), rows.iter_mut().flatten().next().unwrap_or(&mut null)) {
                (Some((is_cursor, types)), Value::Text(text)) => {
                    self.begin_dynamic(text, is_cursor, &types).map_err(|error| error.with_position(None))?;
                }
                (_, value) if column.name == plpgsql::DYNAMIC_PARAMETER => {
                    self.using.borrow_mut().push(Argument::new(&column.expr, value));
                }
                (_, value) => row_assignment::convert(column, value, self.frame.runtime())?,
            }
        }
        Ok((rows, count))
    }
    fn cursor_exists(&self, name: &str) -> bool {
        self.frame.session().is_ok_and(|session| session.cursor_columns(name).is_ok())
    }
    fn open_cursor(
        &self,
        name: Option<&str>,
        plan: &Plan,
        parameters: &[Value],
        _: &str,
        options: i32,
    ) -> Result<String> {
        let (prepared, _) = self.lock(plan, parameters)?;
        let name = name.map_or_else(|| self.new_portal_name(), str::to_owned);
        let scroll =
            (options & (CURSOR_OPT_SCROLL | CURSOR_OPT_NO_SCROLL) != 0).then_some(options & CURSOR_OPT_SCROLL != 0);
        self.frame.session()?.open_cursor(
            &name,
            &prepared.nested,
            parameters,
            self.frame.runtime().call_scope(),
            scroll,
        )?;
        self.frame.refresh().map(|()| name)
    }
    fn fetch_cursor(&self, name: &str, direction: FetchDirection, count: i64, keep_rows: bool) -> Result<Fetched> {
        let session = self.frame.session()?;
        let columns =
            session.cursor_columns(name)?.into_iter().map(|column| (column.name, column.oid, column.type_mod));
        let (rows, count) = session.fetch_cursor(name, CursorMotion::of(direction, count), keep_rows)?;
        self.frame.refresh().map(|()| Fetched { columns: columns.collect(), rows, count })
    }
    fn close_cursor(&self, name: &str) -> Result<()> {
        self.frame.session()?.close_cursor(name)
    }
    fn new_portal_name(&self) -> String {
        self.frame.session().map(|session| session.new_cursor_name()).unwrap_or_default()
    }
    fn begin_sub(&self) -> usize {
        let mut mark = 0;
        self.tell_session(|session| session.begin_subtransaction().map(|new| mark = new));
        mark
    }
    fn release_sub(&self, mark: usize) {
        self.tell_session(|session| session.end_subtransaction(mark, true));
    }
    fn rollback_sub(&self, mark: usize) {
        self.tell_session(|session| session.end_subtransaction(mark, false).and_then(|()| self.frame.refresh()));
    }
    fn end_transaction(&self, commit: bool, chain: bool) -> Result<()> {
        self.check_failure()?;
        if self.frame.runtime().call_scope().is_atomic {
            return Err(invalid_termination());
        }
        self.frame.session()?.end_transaction(commit, chain)?;
        self.frame.refresh()
    }
    fn utility(&self, _: &Node, text: &str, _: &mut Vec<Error>) -> Result<u64> {
        self.check_failure()?;
        self.frame.run_utility(self.with_arguments(text)?.as_deref().unwrap_or(text))
    }
    fn changes(&self) -> u64 {
        self.planning.note_generation();
        self.frame.view().generation
    }
    fn pin(&self, name: Option<&str>, _: bool) {
        if let (Some(name), Ok(session)) = (name, self.frame.session()) {
            session.pin_cursor(name, true);
        }
        self.pinned.borrow_mut().push(name.map(str::to_owned));
    }
    fn unpin(&self) {
        if let (Some(Some(name)), Ok(session)) = (self.pinned.borrow_mut().pop(), self.frame.session()) {
            session.pin_cursor(&name, false);
        }
    }
    fn notice(&self, notice: Error) {
        let is_warning = notice.state().as_str().starts_with("01");
        self.frame.runtime().host().notice(if is_warning { notice } else { notice.as_notice() });
    }
    fn cache(&self) -> &Cache {
        &self.compiled
    }
}

/// Returns true if the text starts like a query, a data-modifying statement or a CALL. The PL/pgSQL interpreter
/// analyses these itself, and passes all other statements to the session as text.
fn is_query(text: &str) -> bool {
    use token::{CALL, DELETE_P, INSERT, MERGE, SELECT, TABLE, UPDATE, VALUES, WITH};
    let mut lexer = Lexer::new(text);
    let first =
        std::iter::from_fn(|| lexer.next_token().ok()).find(|first| Some(first.kind) != rupg_sql::character(b'('));
    first.is_some_and(|first| {
        matches!(first.kind, CALL | DELETE_P | INSERT | MERGE | SELECT | TABLE | UPDATE | VALUES | WITH)
    })
}
