//! Functions and triggers of users. Their statements are run by the session, through [`Host::execute`]; expressions that read no table are
//! computed here.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
};

use rupg_analyze::{Env, Query};
use rupg_catalog::{Catalog, Function};
use rupg_common::{Error, Result, SqlState};
use rupg_exec::Plan;
use rupg_pgcatalog::builtin;
use rupg_plpgsql::{Cache, Fetched, Spi, TriggerCall};
use rupg_sql::{
    Lexer,
    nodes::{CURSOR_OPT_NO_SCROLL, FetchDirection, Node},
    token,
};
use rupg_types::{
    Record, Value,
    oid::{RECORD, VOID},
};

use crate::{
    Facts, Host, Names,
    compat::{
        c_collation, call_types, column_definitions, dynamic_prepared, dynamic_script, nested_domains, row_assignment,
        source::{self, plpgsql},
        utility_parameters::{self, Argument},
        wait_policy,
    },
    cursor::Motion,
    extensions,
    facts::User,
    here::{Functions, Here},
    host::{Done, invalid_termination},
    objects::is_sorted_cast,
    oids::{INLINE_CODE, PG_CATALOG, SQL, object_of},
    parsed::{Kind, Parsed, parse},
    privileges::Authorship,
    refcursors::SharedCursors,
    statement::{Rows, Statement, Tables},
};

/// Runs the functions of users.
struct Users;

impl Functions for Users {
    fn values(
        &self,
        here: &Here<'_>,
        function: u32,
        (types, gives): (&[u32], u32),
        arguments: &[Value],
    ) -> Result<Vec<Value>> {
        let call = rupg_func::Call { session: here, args: types, ret: gives, variadic: false, want: None };
        if let Some(name) = crate::own::of_extension(function) {
            return here.host().call(name, types, arguments, gives).map(|value| vec![value]);
        }
        if let Some(values) = extensions::call(function, &call, arguments) {
            return values;
        }
        let list = column_definitions::of_call(function, arguments);
        let count = arguments.len() - usize::from(list.is_some());
        let (types, arguments) = (types.get(..count).unwrap_or(types), &arguments[..count]);
        let known = here.now().shared_names()?.catalog().function(function);
        let known = known.ok_or_else(|| Error::internal(format!("cache lookup failed for function {function}")))?;
        let resolved = call_types::arguments(known, types, arguments, here.now())?;
        let (types, arguments) = resolved.as_ref().map_or((types, arguments), |(types, values)| (types, values));
        let mut values = called(here, function, || Calls::new(here)?.function(known, (types, gives), arguments))?;
        call_types::coerce_results(&mut values, known, (types, gives), list, here.now())?;
        Ok(values)
    }
    fn rows(&self, here: &Here<'_>, function: u32, types: &[u32], arguments: &[Value]) -> Result<(Vec<u32>, Rows)> {
        called(here, function, || run_sql(&Calls::new(here)?, function, types, arguments))
    }
    fn query(&self, here: &Here<'_>, text: &str) -> Result<(Vec<u32>, Rows)> {
        let parsed = parse(text)?;
        let [query] = parsed.as_slice() else {
            return Err(Error::new(SqlState::INVALID_CURSOR_DEFINITION, "cannot open multi-query plan as cursor"));
        };
        let statement = analysed(query, here)?;
        let types = statement.types().collect();
        Ok((types, here.host().execute(statement, Vec::new(), here.call_scope())?.rows))
    }
}

/// A statement without parameters, analysed for the present user and search path. 42501.
fn analysed(parsed: &Parsed, here: &Here<'_>) -> Result<Statement> {
    let user = here.authority().map_or_else(|| here.facts.user.clone(), User::of);
    let facts = Facts { user, schemas: rupg_func::Session::schemas(here), ..here.facts.clone() };
    let statement = Statement::new(parsed, Arc::clone(here.now().shared_names()?), &[], false, &facts)?;
    statement.check_privileges().map(|()| statement)
}

/// Runs a function's body. EXECUTE is checked again, because constant folding and domains call functions that no statement lists.
fn called<T>(here: &Here<'_>, function: u32, body: impl FnOnce() -> Result<T>) -> Result<T> {
    here.authority()
        .map_or_else(|| here.host().check_execute(function), |authority| authority.check_execute(function))?;
    let known = here.now().names().and_then(|names| names.catalog().function(function));
    let is_procedure =
        known.is_some_and(|known| known.kind == b'p' && known.lang != SQL) || object_of(function) == Some(INLINE_CODE);
    if known.is_some_and(|known| known.kind == b'p') {
        here.call_scope().check_writes("CALL")?;
    }
    let atomic = &here.calls().atomic;
    let outer = atomic.replace(atomic.get() + u32::from(!is_procedure));
    let scope = here.call_scope().of_function(is_procedure || known.is_none_or(|known| known.volatile == b'v'));
    let result = here.in_scope(scope, || here.within(function, body));
    atomic.set(outer);
    // Outside of a session's statement the analyser knows no tables.
    result.map_err(|error| match error.state().as_str() == "42P01" && here.host().authority().is_none() {
        true => crate::parsed::not_yet(
            "a function that uses a table or a sequence in a constraint, an index or ALTER TABLE",
        ),
        false => error,
    })
}

/// A session of a run over these rows.
pub(crate) fn running<'a>(facts: &'a Facts, names: &'a Arc<Names>, host: &'a dyn Host, tables: &'a Tables) -> Here<'a> {
    Here::running(facts, names, host, tables).calling(&Users)
}

/// A session for values of a type.
pub(crate) fn about(facts: &Facts, oid: u32) -> Here<'_> {
    Here::about(facts, oid).calling(&Users)
}

/// What the functions that run on a thread need of it.
pub(crate) struct Calls<'a, 'b> {
    here: &'a Here<'b>,
    cursors: SharedCursors,
    /// Why a block could not begin or end: said with its next statement.
    failed: RefCell<Option<Error>>,
    /// The PL/pgSQL function that is being called.
    callee: Option<Callee>,
    /// The values of USING of the last EXECUTE.
    using: RefCell<Vec<Argument>>,
    /// The probe of the next CREATE TABLE AS, with its parameters.
    probe: RefCell<Option<(Query, Vec<Value>)>>,
}

/// What the compilation of a PL/pgSQL function depends on, beside its definition.
#[derive(Default)]
struct Callee {
    function: u32,
    /// `pg_proc.proallargtypes` for this call.
    parameters: Vec<u32>,
    /// The type of NEW and OLD.
    trigger_row: Option<u32>,
    /// The interpreter has asked for the catalog once, to validate its cache. It asks again only to compile the function.
    is_cache_checked: Cell<bool>,
}

impl<'a, 'b> Calls<'a, 'b> {
    /// 0A000 where no statement runs.
    pub(crate) fn new(here: &'a Here<'b>) -> Result<Self> {
        here.shared_names()?;
        Ok(Calls {
            here,
            cursors: here.host().cursors(),
            failed: RefCell::new(None),
            callee: None,
            using: RefCell::default(),
            probe: RefCell::default(),
        })
    }

    /// Runs a function in SQL or PL/pgSQL: one value, or those of a set.
    fn function(mut self, known: &Function, (types, gives): (&[u32], u32), arguments: &[Value]) -> Result<Vec<Value>> {
        if known.lang == SQL {
            return values_of_sql(&self, known.oid, (types, gives), arguments);
        }
        if object_of(known.oid) == Some(INLINE_CODE) {
            let catalog = self.catalog();
            let code = catalog.function(known.oid).unwrap_or(known);
            let corrected = plpgsql::body(code, None, self.env());
            return rupg_plpgsql::inline(&self, corrected.as_ref().unwrap_or(&code.src)).map(|()| vec![Value::Null]);
        }
        let parameters = call_types::parameters(known, types)?;
        self.callee = Some(Callee { function: known.oid, parameters, ..Callee::default() });
        let values = rupg_plpgsql::call(&self, known.oid, types, gives, arguments)?;
        nested_domains::check_results(values.iter().map(|value| (gives, value)), self.here.now())?;
        Ok(values)
    }

    /// Runs a trigger's function in PL/pgSQL for a table with this row type.
    pub(crate) fn trigger(mut self, call: &TriggerCall<'_>, row_type: u32) -> Result<Option<Vec<Value>>> {
        self.callee =
            Some(Callee { function: call.trigger.function, trigger_row: Some(row_type), ..Callee::default() });
        let row = rupg_plpgsql::trigger(&self, call)?;
        let types = call.columns.iter().map(|(_, of, _)| *of);
        nested_domains::check_results(types.zip(row.iter().flatten()), self.here.now())?;
        Ok(row)
    }

    /// A catalog with the corrected callee, if the interpreter is about to compile a function that needs a correction.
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

    fn host(&self) -> &dyn Host {
        self.here.host()
    }

    fn statement(&self, query: &Query) -> Result<Statement> {
        self.statement_of(query, &Authorship::User)
    }

    fn statement_of(&self, query: &Query, authorship: &Authorship) -> Result<Statement> {
        if let Some(error) = self.failed.borrow_mut().take() {
            return Err(error);
        }
        let here = self.here.now();
        let mut query = query.clone();
        crate::compat::column_privileges::omit_defaults(&mut query, None, here.shared_names()?, here);
        let statement = Statement::settled_on(query, here.shared_names()?, here, None, authorship)?;
        statement.check_privileges()?;
        Ok(statement)
    }

    fn run(&self, statement: Statement, parameters: &[Value]) -> Result<(Rows, u64)> {
        let here = self.here.now();
        statement.writing_command().map_or(Ok(()), |command| here.call_scope().check_writes(command))?;
        if statement.write().is_none() && statement.relations().is_empty() {
            let rows = rupg_exec::prepare(statement.query, here)?.run(parameters, here)?;
            let count = rows.len() as u64;
            return Ok((rows, count));
        }
        Ok(self.done(self.host().execute(statement, parameters.to_vec(), here.call_scope())?))
    }

    /// Runs the leading statements of an EXECUTE, and corrects the last one. `types` are the known types of its parameters.
    fn begin_dynamic(&self, text: &mut String, is_cursor: bool, types: &[u32]) -> Result<()> {
        self.using.take();
        for statement in dynamic_script::take_leading(text, is_cursor)? {
            self.run_dynamic(&statement)?;
        }
        dynamic_prepared::expand(
            text,
            self.here,
            |parsed| self.run_dynamic(parsed),
            |query| Ok(self.run(self.statement(query)?, &[])?.0),
        )?;
        if is_query(text) {
            self.host().names_for(text)?.iter().for_each(|names| self.here.rename(names));
            if let Some(corrected) = plpgsql::dynamic_statement(text, types, self.env()) {
                *text = corrected;
            }
        }
        Ok(())
    }

    /// A CREATE TABLE AS of PL/pgSQL with the values of its variables, or of USING. `None` for another statement.
    fn with_arguments(&self, text: &str) -> Result<Option<String>> {
        let mut arguments = utility_parameters::numbered(self.using.take());
        if let Some((query, parameters)) = self.probe.take()
            && let Some(source) = parse(&utility_parameters::probe(text).unwrap_or_default())?.pop()
        {
            arguments = utility_parameters::resolve(source.node, &query, &parameters);
        }
        let query = if arguments.is_empty() { None } else { utility_parameters::query_of(text) };
        query.map(|query| utility_parameters::substitute(text, query, &arguments, self.here.now())).transpose()
    }

    /// Runs a statement without parameters for an EXECUTE.
    fn run_dynamic(&self, parsed: &Parsed) -> Result<Rows> {
        if parsed.kind() != Kind::Rows {
            return self.utility(&parsed.node, parsed.text(), &mut Vec::new()).map(|_| Vec::new());
        }
        self.host().names_for(parsed.text())?.iter().for_each(|names| self.here.rename(names));
        self.run(analysed(parsed, self.here.now())?, &[]).map(|(rows, _)| rows)
    }

    fn done(&self, done: Done) -> (Rows, u64) {
        if let Some(names) = &done.names {
            self.here.rename(names);
        }
        (done.rows, done.count)
    }
}

impl Spi for Calls<'_, '_> {
    fn env(&self) -> &dyn Env {
        self.here.now()
    }
    fn session(&self) -> &dyn rupg_func::Session {
        self.here.now()
    }
    fn catalog(&self) -> Arc<Catalog> {
        let names = self.here.now().shared_names();
        let catalog =
            names.map(|names| extensions::base_type::bodies::for_interpreter(names.catalog())).unwrap_or_default();
        self.for_compilation(&catalog).map_or(catalog, Arc::new)
    }
    fn execute(&self, plan: &Plan, parameters: &[Value]) -> Result<(Rows, u64)> {
        if let Some(count) = utility_parameters::probe_count(plan.query(), parameters) {
            self.probe.replace(Some((plan.query().clone(), parameters.to_vec())));
            return Ok((Vec::new(), count));
        }
        let (mut rows, count) =
            self.run(self.statement(&*wait_policy::restore_in_plpgsql(plan.query(), self)?)?, parameters)?;
        if let [column] = plan.columns() {
            let mut null = Value::Null;
            match (plpgsql::dynamic_column(&column.name), rows.iter_mut().flatten().next().unwrap_or(&mut null)) {
                (Some((is_cursor, types)), Value::Text(text)) => {
                    self.begin_dynamic(text, is_cursor, &types).map_err(|error| error.with_position(None))?;
                }
                (_, value) if column.name == plpgsql::DYNAMIC_PARAMETER => {
                    self.using.borrow_mut().push(Argument::new(&column.expr, value));
                }
                (_, value) => row_assignment::convert(column, value, self.here.now())?,
            }
        }
        Ok((rows, count))
    }
    fn cursor_exists(&self, name: &str) -> bool {
        self.cursors.lock().statement(name).is_ok()
    }
    fn open_cursor(
        &self,
        name: Option<&str>,
        plan: &Plan,
        parameters: &[Value],
        _: &str,
        options: i32,
    ) -> Result<String> {
        let statement = self.statement(&*wait_policy::restore_in_plpgsql(plan.query(), self)?)?;
        let (rows, _) = self.run(statement.clone(), parameters)?;
        let name = name.map_or_else(|| self.new_portal_name(), str::to_owned);
        self.cursors.lock().open(name.clone(), statement, rows, options & CURSOR_OPT_NO_SCROLL == 0)?;
        Ok(name)
    }
    fn fetch_cursor(&self, name: &str, direction: FetchDirection, count: i64, rows: bool) -> Result<Fetched> {
        let mut cursors = self.cursors.lock();
        let columns =
            cursors.statement(name)?.columns().into_iter().map(|column| (column.name, column.oid, column.type_mod));
        let fetched = cursors.fetch(name, Motion::of(direction, count))?;
        Ok(Fetched {
            columns: columns.collect(),
            count: fetched.len() as u64,
            rows: if rows { fetched } else { Vec::new() },
        })
    }
    fn close_cursor(&self, name: &str) -> Result<()> {
        self.cursors.lock().close(name)
    }
    fn new_portal_name(&self) -> String {
        self.cursors.lock().new_name()
    }
    fn begin_sub(&self) -> usize {
        if let Err(error) = self.host().begin_block() {
            *self.failed.borrow_mut() = Some(error);
        }
        self.names_id()
    }
    fn release_sub(&self, _: usize) {
        self.end(true);
    }
    fn rollback_sub(&self, names_before: usize) {
        self.end(false);
        // The rollback has undone the block's changes of the schema.
        if self.names_id() != names_before {
            match self.host().current_names() {
                Ok(names) => names.iter().for_each(|names| self.here.rename(names)),
                Err(error) => *self.failed.borrow_mut() = Some(error),
            }
        }
    }
    fn end_transaction(&self, commit: bool, chain: bool) -> Result<()> {
        self.failed.take().map_or(Ok(()), Err)?;
        if self.here.calls().atomic.get() > 0 {
            return Err(invalid_termination());
        }
        let (done, start) = self.host().end_transaction(commit, chain)?;
        self.here.calls().transaction_start.set(Some(start));
        self.done(done);
        Ok(())
    }
    fn utility(&self, _: &Node, text: &str, _: &mut Vec<Error>) -> Result<u64> {
        let complete = self.with_arguments(text)?;
        let text = complete.as_deref().unwrap_or(text);
        if let Some(error) = self.failed.borrow_mut().take() {
            return Err(error);
        }
        self.here.call_scope().check_writes(&command_name(text))?;
        Ok(self.done(self.host().utility(text)?).1)
    }
    fn changes(&self) -> u64 {
        self.here.generation()
    }
    fn pin(&self, name: Option<&str>, _: bool) {
        self.cursors.lock().pin(name);
    }
    fn unpin(&self) {
        self.cursors.lock().unpin();
    }
    fn notice(&self, notice: Error) {
        let is_warning = notice.state().as_str().starts_with("01");
        self.host().notice(if is_warning { notice } else { notice.as_notice() });
    }
    fn cache(&self) -> &Cache {
        &self.here.calls().cache
    }
}

impl Calls<'_, '_> {
    /// Differs once the names have been replaced. Earlier versions stay allocated until the statement ends.
    fn names_id(&self) -> usize {
        std::ptr::from_ref(self.here.now()).addr()
    }

    fn end(&self, keep: bool) {
        if let Err(error) = self.host().end_block(keep) {
            *self.failed.borrow_mut() = Some(error);
        }
    }
}

/// The first word of a statement; two words for CREATE, ALTER and DROP.
fn command_name(text: &str) -> String {
    let words = text.split_whitespace().map(str::to_uppercase);
    let words = Vec::from_iter(
        words.filter(|word| !matches!(&**word, "OR" | "REPLACE" | "TEMP" | "TEMPORARY" | "UNIQUE")).take(2),
    );
    match &words[..] {
        [first, _] if !matches!(&**first, "CREATE" | "ALTER" | "DROP") => first.clone(),
        _ => words.join(" "),
    }
}

/// The text begins like a statement that the interpreter analyses itself. The session reads any other statement.
fn is_query(text: &str) -> bool {
    use token::{CALL, DELETE_P, INSERT, MERGE, SELECT, TABLE, UPDATE, VALUES, WITH};
    let mut lexer = Lexer::new(text);
    let first =
        std::iter::from_fn(|| lexer.next_token().ok()).find(|first| Some(first.kind) != rupg_sql::character(b'('));
    first.is_some_and(|first| {
        matches!(first.kind, CALL | DELETE_P | INSERT | MERGE | SELECT | TABLE | UPDATE | VALUES | WITH)
    })
}

/// The statements of a function in SQL. `RETURN x` becomes `SELECT x`, because only a statement lists the privileges that it needs.
fn script(here: &Here<'_>, function: u32) -> Result<rupg_analyze::Script> {
    let known = here.shared_names()?.catalog().function(function).filter(|known| !known.src.is_empty());
    let source = known.and_then(|known| source::sql_body(known, here));
    // A body in a string resolves its names by the caller's search path. rupg would take the creator's.
    let mut path = Vec::from_iter(here.search_path().into_iter().filter(|schema| *schema != crate::own::NAMESPACE));
    if !path.contains(&PG_CATALOG) {
        path.insert(0, PG_CATALOG);
    }
    // The expressions of an index have no caller's path.
    let has_other_path = (here.facts.user.has_search_path || here.host().authority().is_some())
        && known.and_then(|known| known.body.as_ref()).is_some_and(|body| body.path != path);
    if source.is_none()
        && !has_other_path
        && let Some(script) = rupg_analyze::function_script(here, function)?
    {
        return Ok(script);
    }
    let mut names = crate::Names::clone(here.shared_names()?);
    names.catalog_mut().alter_function(function, |known| {
        let Some(body) = &mut known.body else { return };
        if let Some(text) = with_atomic_body(&body.text) {
            body.text = text;
        }
        if has_other_path {
            body.path = path;
        }
        if let Some(source) = source {
            known.src = source;
        }
    })?;
    let script = rupg_analyze::function_script(&Here::naming(here.facts, &names), function)?;
    script.ok_or_else(|| Error::internal("a function in SQL without statements"))
}

/// The statements of a function, with a query around the last statement. That query can cast all columns.
fn with_outer_query(here: &Here<'_>, function: u32) -> Result<rupg_analyze::Script> {
    let mut script = script(here, function)?;
    if let Some((last, _)) = script.statements.last_mut()
        && let Some(mut outer) = parse("SELECT * FROM (SELECT) AS result")?.pop()
        && let Node::SelectStmt(select) = &mut outer.node
        && let [Some(Node::RangeSubselect(from))] = &mut select.fromClause[..]
    {
        from.subquery = Some(last.clone());
        *last = outer.node;
    }
    Ok(script)
}

/// A CREATE FUNCTION with BEGIN ATOMIC in the place of RETURN. That word may also be a name, so the parser decides.
fn with_atomic_body(text: &str) -> Option<String> {
    let mut lexer = Lexer::new(text);
    let tokens = std::iter::from_fn(|| lexer.next_token().ok().filter(|token| token.kind != 0));
    let words = tokens.filter(|word| word.kind == token::RETURN);
    let mut texts =
        words.map(|word| format!("{} BEGIN ATOMIC SELECT {}\n; END", &text[..word.start], &text[word.end..]));
    texts.find(|text| parse(text).is_ok())
}

/// A utility statement of a function in SQL. CREATE TABLE AS gets the values of the function's arguments.
fn with_sql_arguments(
    here: &Here<'_>,
    function: u32,
    text: &str,
    (types, values): (&[u32], &[Value]),
) -> Result<String> {
    let Some(source) = utility_parameters::query_of(text).filter(|_| !values.is_empty()) else {
        return Ok(text.to_owned());
    };
    let mut script = script(here, function)?;
    script.statements.insert(0, (source.clone(), text.to_owned()));
    let query = script.analyze(here, types, 0)?.unwrap_or_default();
    let arguments = utility_parameters::resolve(source.clone(), &query, values);
    utility_parameters::substitute(text, source, &arguments, here)
}

/// Runs a function in SQL, statement by statement: the types of the last one's columns, and its rows.
pub(crate) fn run_sql(
    calls: &Calls<'_, '_>,
    function: u32,
    types: &[u32],
    arguments: &[Value],
) -> Result<(Vec<u32>, Rows)> {
    let running = calls.here.calls();
    let key = (function, calls.changes());
    let known = running.scripts.borrow().get(&key).cloned();
    let marked = |mut script: rupg_analyze::Script| {
        script.statements.iter_mut().for_each(|(node, _)| _ = c_collation::mark(node));
        Rc::new(script)
    };
    let script = known.map_or_else(|| script(calls.here.now(), function).map(marked), Ok)?;
    running.scripts.borrow_mut().insert(key, Rc::clone(&script));
    let is_standard =
        calls.here.now().shared_names()?.catalog().function(function).is_some_and(|own| own.src.is_empty());
    let authorship = if is_standard { Authorship::StandardBody } else { Authorship::User };
    let mut last = (Vec::new(), Vec::new());
    for at in 0..script.statements.len() {
        let context = |error: Error| {
            error.with_position(None).with_context(format!("SQL function \"{}\" statement {}", script.name(), at + 1))
        };
        if !script.planned(at) {
            let (node, text) = &script.statements[at];
            let text = with_sql_arguments(calls.here.now(), function, text, (types, arguments)).map_err(context)?;
            calls.utility(node, &text, &mut Vec::new()).map_err(context)?;
            continue;
        }
        let key = (function, types.to_vec(), at, calls.changes());
        let known = running.queries.borrow().get(&key).cloned();
        let query = match known {
            Some(query) => query,
            None => {
                let query = script.analyze(calls.here.now(), types, at).or_else(|error| match is_sorted_cast(&error) {
                    true => with_outer_query(calls.here.now(), function)?.analyze(calls.here.now(), types, at),
                    false => Err(error),
                });
                let query = query.map_err(context)?;
                let query = query.ok_or_else(|| Error::internal("a statement of a function without a query"))?;
                let query = wait_policy::restore(query, &script.statements[at].0, &calls.catalog())?;
                Rc::clone(running.queries.borrow_mut().entry(key).or_insert(Rc::new(query)))
            }
        };
        let columns = match &query.write {
            None => query.targets.iter().filter(|target| !target.junk).map(|target| target.expr.ty).collect(),
            Some(write) => {
                write.returning.iter().flat_map(|returning| &returning.targets).map(|target| target.expr.ty).collect()
            }
        };
        last = (
            columns,
            calls
                .statement_of(&query, &authorship)
                .and_then(|statement| calls.run(statement, arguments))
                .map_err(context)?
                .0,
        );
    }
    Ok(last)
}

/// What a function in SQL gives: one value, or those of a set.
pub(crate) fn values_of_sql(
    calls: &Calls<'_, '_>,
    function: u32,
    (types, gives): (&[u32], u32),
    arguments: &[Value],
) -> Result<Vec<Value>> {
    let is_set = calls.catalog().function(function).is_some_and(|function| function.retset);
    let (columns, rows) = run_sql(calls, function, types, arguments)?;
    let is_row = |oid: u32| oid == RECORD || builtin::type_by_oid(oid).is_some_and(|row| row.kind == b'c');
    // A column that is a row already is the value.
    let builds =
        is_row(gives) && !matches!(columns.as_slice(), [one] if *one == gives || (gives == RECORD && is_row(*one)));
    let value = |mut row: Vec<Value>| match builds {
        true => Value::Record(Box::new(Record { types: columns.clone(), values: row, names: None })),
        false if row.is_empty() => Value::Null,
        false => row.swap_remove(0),
    };
    Ok(match (is_set, gives) {
        (true, _) => rows.into_iter().map(value).collect(),
        (false, VOID) => vec![Value::Null],
        (false, _) => vec![rows.into_iter().next().map_or(Value::Null, value)],
    })
}
