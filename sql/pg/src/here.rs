//! A session as the crates behind the door see it: [`Facts`], names and rows on the one thread that runs a statement.

use std::{
    borrow::Cow,
    cell::{Cell, OnceCell, RefCell},
    collections::HashMap,
    rc::Rc,
    sync::Arc,
};

use rupg_analyze::Query;
use rupg_catalog::{Catalog, SequenceData};
use rupg_common::{Error, Result, SqlState};
use rupg_types::{ByteaOutput, DateFormat, IntervalStyle, TimeZone, Value};

use crate::{
    Facts, Host, Names, NoHost,
    authority::Authority,
    call_scope::CallScope,
    facts::VERSION,
    fifteen,
    oids::{self, PG_CATALOG},
    own::{self, Around},
    settings::{self, Assignment},
    statement::{Rows, Tables},
    types,
};

/// The transaction whose rows everybody sees.
const FROZEN: u32 = 2;
const SEARCH_PATH: &str = "search_path";
/// Settings that a function cannot have its own value of.
const FIXED_SETTINGS: [&str; 8] = [
    "timezone",
    "datestyle",
    "intervalstyle",
    "extra_float_digits",
    "bytea_output",
    "default_text_search_config",
    "role",
    "session_authorization",
];
/// The schemas that every database has.
const FIXED_SCHEMAS: [(&str, u32); 3] = [("pg_catalog", PG_CATALOG), ("pg_toast", 99), ("public", 2200)];

/// One thread's view.
pub(crate) struct Here<'a> {
    pub(crate) facts: &'a Facts,
    names: Known<'a>,
    host: &'a dyn Host,
    tables: Option<&'a Tables>,
    zone: OnceCell<Rc<dyn TimeZone>>,
    /// What runs those of users.
    functions: &'a dyn Functions,
    /// Of all functions that run.
    calls: Rc<Running>,
    /// What it is since a function has changed what names mean.
    later: OnceCell<Box<Here<'a>>>,
}

/// Runs what users have written; knows statements, which a session does not.
pub(crate) trait Functions {
    /// What a function gives: one value, or those of a set. `types` are those of the arguments.
    fn values(&self, here: &Here<'_>, function: u32, types: (&[u32], u32), arguments: &[Value]) -> Result<Vec<Value>>;
    /// The types of the columns and the rows of a function in SQL.
    fn rows(&self, here: &Here<'_>, function: u32, types: &[u32], arguments: &[Value]) -> Result<(Vec<u32>, Rows)>;
    /// The same of a query's text.
    fn query(&self, here: &Here<'_>, text: &str) -> Result<(Vec<u32>, Rows)>;
}

/// Where no statement runs: 0A000.
struct NoFunctions;

fn no_functions<T>() -> Result<T> {
    let message = "a function of a user in this place is not supported yet";
    Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message))
}

impl Functions for NoFunctions {
    fn values(&self, _: &Here<'_>, _: u32, _: (&[u32], u32), _: &[Value]) -> Result<Vec<Value>> {
        no_functions()
    }
    fn rows(&self, _: &Here<'_>, _: u32, _: &[u32], _: &[Value]) -> Result<(Vec<u32>, Rows)> {
        no_functions()
    }
    fn query(&self, _: &Here<'_>, _: &str) -> Result<(Vec<u32>, Rows)> {
        no_functions()
    }
}

/// What names mean.
enum Known<'a> {
    /// Types of users.
    Types(Option<Arc<Names>>),
    Lent(&'a Names),
    /// Where statements run.
    Shared(Arc<Names>),
}

/// A statement of a function in SQL: the function, types of its arguments, the statement's place, and how often names had changed.
type QueryKey = (u32, Vec<u32>, usize, u64);

/// The functions that run.
#[derive(Default)]
pub(crate) struct Running {
    /// Compiled ones, and the calls.
    pub cache: rupg_plpgsql::Cache,
    /// How often they have changed what names mean.
    changes: Cell<u64>,
    /// The search path when `changes` was last asked for.
    last_path: RefCell<Vec<String>>,
    /// Bodies of functions in SQL, by oid and `changes`.
    pub scripts: RefCell<HashMap<(u32, u64), Rc<rupg_analyze::Script>>>,
    /// Their analysed statements.
    pub queries: RefCell<HashMap<QueryKey, Rc<Query>>>,
    /// The search path of each function with settings that runs or is checked. It counts where no session keeps the settings.
    paths: RefCell<Vec<Option<Vec<String>>>>,
    /// The scope of the innermost function. `None` outside of functions.
    scope: RefCell<Option<CallScope>>,
    /// How many of the running functions are no procedures. The transaction cannot end while one runs.
    pub atomic: Cell<u32>,
    /// When the transaction began, if a procedure has ended the statement's first transaction.
    pub transaction_start: Cell<Option<i64>>,
}

impl<'a> Here<'a> {
    /// For values of a type, which need neither names nor rows.
    pub(crate) fn about(facts: &'a Facts, oid: u32) -> Self {
        types::use_learned();
        Here::knowing(facts, Known::Types(types::names_of(oid)))
    }

    /// For built-in functions over built-in types.
    pub(crate) fn without_names(facts: &'a Facts) -> Self {
        Here::knowing(facts, Known::Types(None))
    }

    fn knowing(facts: &'a Facts, names: Known<'a>) -> Self {
        facts.user.authority.iter().for_each(|authority| authority.role_names().install());
        Here {
            facts,
            names,
            host: &NoHost,
            tables: None,
            zone: OnceCell::new(),
            functions: &NoFunctions,
            calls: Rc::default(),
            later: OnceCell::new(),
        }
    }
    /// For analysis.
    pub(crate) fn naming(facts: &'a Facts, names: &'a Names) -> Self {
        let here = Here::knowing(facts, Known::Lent(names));
        // Types and functions are kept by thread: what another statement has left there goes.
        types::use_names(names);
        own::register();
        here
    }
    /// For a run over these rows.
    pub(crate) fn running(facts: &'a Facts, names: &'a Arc<Names>, host: &'a dyn Host, tables: &'a Tables) -> Self {
        Here { host, tables: Some(tables), names: Known::Shared(Arc::clone(names)), ..Here::naming(facts, names) }
    }
    /// The same, where functions of users run.
    pub(crate) fn calling(self, functions: &'a dyn Functions) -> Self {
        Here { functions, ..self }
    }
    /// From now on names mean something else.
    pub(crate) fn rename(&self, names: &Arc<Names>) {
        let mut last = self;
        while let Some(later) = last.later.get() {
            last = later;
        }
        types::use_names(names);
        self.authority().iter().for_each(|authority| authority.role_names().install());
        let new = Here {
            facts: self.facts,
            names: Known::Shared(Arc::clone(names)),
            host: self.host,
            tables: self.tables,
            zone: OnceCell::new(),
            functions: self.functions,
            calls: Rc::clone(&self.calls),
            later: OnceCell::new(),
        };
        self.calls.changes.set(self.calls.changes.get() + 1);
        drop(last.later.set(Box::new(new)));
    }
    /// As it is since then.
    pub(crate) fn now(&self) -> &Here<'a> {
        self.later.get().map_or(self, |later| later.now())
    }
    pub(crate) fn names(&self) -> Option<&Names> {
        match &self.names {
            Known::Types(names) => names.as_deref(),
            Known::Lent(names) => Some(names),
            Known::Shared(names) => Some(names),
        }
    }

    /// The current user's authority. A function may have changed the user since the statement began.
    pub(crate) fn authority(&self) -> Option<Arc<dyn Authority>> {
        self.host.authority().or_else(|| self.facts.user.authority.clone())
    }
    /// Runs the body of a user's function with the function's settings, and as its owner if it is SECURITY DEFINER.
    pub(crate) fn within<T>(&self, function: u32, body: impl FnOnce() -> Result<T>) -> Result<T> {
        let known = self.now().names().and_then(|names| names.catalog().function(function));
        let Some(known) = known.filter(|known| known.secdef || !known.config.is_empty()) else { return body() };
        self.host.enter_function(&known.config, known.secdef.then_some(function))?;
        rupg_analyze::Env::push_function_settings(self, &known.config)?;
        let result = body();
        rupg_analyze::Env::pop_function_settings(self);
        self.host.leave_function().and(result)
    }
    /// A number that changes with the catalog and with the search path. A function's statement is analysed again when it has changed.
    pub(crate) fn generation(&self) -> u64 {
        let path = rupg_func::Session::schemas(self);
        if *self.calls.last_path.borrow() != path {
            self.calls.last_path.replace(path);
            self.calls.changes.set(self.calls.changes.get() + 1);
        }
        self.calls.changes.get()
    }
    pub(crate) fn call_scope(&self) -> CallScope {
        self.calls.scope.borrow().clone().unwrap_or_else(|| self.host.call_scope())
    }
    /// A view or a policy reads a relation of this name. The analyser would give it a transition table in that relation's place.
    pub(crate) fn is_read_by_view(&self, name: &str) -> bool {
        let Some(catalog) = self.names().map(Names::catalog) else { return false };
        let mut read = catalog.depends().iter().filter(|row| row.object.class == rupg_catalog::PG_REWRITE);
        name.starts_with("pg_")
            || read.any(|row| catalog.relation(row.referenced.oid).is_some_and(|relation| relation.name == name))
    }
    pub(crate) fn in_scope<T>(&self, scope: CallScope, body: impl FnOnce() -> T) -> T {
        let outer = self.calls.scope.replace(Some(scope));
        let result = body();
        self.calls.scope.replace(outer);
        result
    }
    /// The output function, for a value that is not NULL.
    pub(crate) fn output(&self, oid: u32, value: &Value) -> Result<String> {
        let mut text = Vec::new();
        rupg_func::output(oid, value, self, &mut text)?;
        String::from_utf8(text).map_err(|_| Error::internal("an output is not UTF-8"))
    }
    pub(crate) fn host(&self) -> &dyn Host {
        self.host
    }
    pub(crate) fn calls(&self) -> &Running {
        &self.calls
    }
    /// 0A000 where no statement runs.
    pub(crate) fn shared_names(&self) -> Result<&Arc<Names>> {
        match &self.names {
            // A DEFAULT or a CHECK may call functions that read no table.
            Known::Shared(names) | Known::Types(Some(names)) => Ok(names),
            _ => no_functions(),
        }
    }
}

impl Here<'_> {
    fn namespace_of(&self, name: &str) -> Option<u32> {
        if name == "pg_temp" {
            return self.namespace_of(self.facts.schemas.iter().find(|schema| schema.starts_with("pg_temp_"))?);
        }
        let fixed = FIXED_SCHEMAS.iter().find(|(known, _)| *known == name).map(|(_, oid)| *oid);
        fixed.or_else(|| self.names()?.catalog().schema_by_name(name).map(|schema| schema.oid))
    }
}

impl rupg_func::Session for Here<'_> {
    fn date_format(&self) -> DateFormat {
        self.host.date_settings().map_or(self.facts.date_format, |now| now.date_format)
    }
    fn interval_style(&self) -> IntervalStyle {
        self.host.date_settings().map_or(self.facts.interval_style, |now| now.interval_style)
    }
    fn zone(&self) -> Result<Rc<dyn TimeZone>> {
        if let Some(now) = self.host.date_settings() {
            return Ok(Rc::new(now.zone.rules()));
        }
        Ok(Rc::clone(self.zone.get_or_init(|| Rc::new(self.facts.zone.rules()))))
    }
    fn extra_float_digits(&self) -> i32 {
        self.facts.extra_float_digits
    }
    fn bytea_output(&self) -> ByteaOutput {
        if self.facts.bytea_escape { ByteaOutput::Escape } else { ByteaOutput::Hex }
    }
    fn array_nulls(&self) -> bool {
        true
    }
    fn transaction_start(&self) -> i64 {
        self.calls.transaction_start.get().unwrap_or(self.facts.transaction_start)
    }
    fn trigger_depth(&self) -> i32 {
        self.call_scope().depth
    }
    fn transition_rows(&self, name: &str) -> Option<Rc<Rows>> {
        self.call_scope().tables.iter().find(|table| table.name == name).map(|table| Rc::new(Rows::clone(&table.rows)))
    }
    fn statement_start(&self) -> i64 {
        // A transaction opens within its first statement, and the two have one timestamp.
        self.facts.clock.as_ref().map_or(i64::MIN, |clock| clock.statement_start()).max(self.facts.transaction_start)
    }
    fn clock(&self) -> i64 {
        self.facts.clock.as_ref().map_or(self.facts.transaction_start, |clock| clock.now())
    }
    fn user(&self) -> Cow<'_, str> {
        self.host.user_name().map_or(Cow::Borrowed(&*self.facts.user.current), Cow::Owned)
    }
    fn session_user(&self) -> &str {
        &self.facts.user.session
    }
    fn database(&self) -> &str {
        &self.facts.database
    }
    fn schemas(&self) -> Vec<String> {
        let of_session = self.host.authority().map(|authority| authority.schemas());
        of_session
            .or_else(|| self.calls.paths.borrow().iter().flatten().next_back().cloned())
            .unwrap_or_else(|| self.facts.schemas.clone())
    }
    fn backend_pid(&self) -> i32 {
        self.facts.pid
    }
    fn version(&self) -> String {
        VERSION.to_owned()
    }
    fn setting(&self, name: &str) -> Option<String> {
        match name.to_ascii_lowercase().as_str() {
            "timezone" => Some(self.facts.zone.name().to_owned()),
            "default_text_search_config" => Some(self.facts.text_search.to_owned()),
            name => self.facts.extensions.get(name).cloned(),
        }
    }
    fn setting_list(&self, name: &str, text: &str) -> Option<Vec<String>> {
        (name == SEARCH_PATH).then(|| settings::schemas_of(text))
    }
    fn set_setting(&self, _: &str, _: Option<&str>, _: bool) -> Result<String> {
        Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "set_config in this place is not supported yet"))
    }
    fn interrupted(&self) -> Result<()> {
        crate::interrupt::reserve(0)?;
        self.host.interrupted()
    }
    fn strong_random(&self, buffer: &mut [u8]) {
        getrandom::fill(buffer).expect("the system gives random bytes");
    }
    fn catalog(&self) -> Option<&Catalog> {
        crate::interrupt::poll();
        self.names().map(|names| &**names.catalog())
    }
    fn input_checks(&self, oid: u32, value: &Value) -> Result<Option<Error>> {
        crate::compat::nested_domains::violation(oid, value, self)
    }
    fn table_rows(&self, relation: u32) -> Result<Rows> {
        // The number of a row stands for its version: it says which row a write means.
        let numbered = |(at, row): (usize, &Vec<Value>)| row.iter().cloned().chain([Value::Int8(at as i64)]).collect();
        let rows = self.tables.and_then(|tables| tables.get(&relation));
        Ok(rows.map(|rows| rows.iter().enumerate().map(numbered).collect()).unwrap_or_default())
    }
    /// The rows of system tables are frozen. Other tables have their locators in the place of `xmin`; 0A000 without locators.
    fn table_rows_with_xids(&self, relation: u32) -> Result<Rows> {
        let locators = self.tables.and_then(|tables| tables.get(&crate::locators::of_table(relation)));
        if !oids::is_system(relation) && locators.is_none() {
            let message = "the system columns xmin and xmax are not supported yet";
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        let mut rows = self.table_rows(relation)?;
        for (number, row) in rows.iter_mut().enumerate() {
            let locator = locators.and_then(|all| all.get(number)?.first().cloned());
            let at = row.len().saturating_sub(1);
            row.splice(at..at, [locator.unwrap_or(Value::Oid(FROZEN)), Value::Oid(0)]);
        }
        Ok(rows)
    }
    /// Where a sequence stands, of those that the statement reads like tables.
    fn sequence_row(&self, file: u32) -> Option<SequenceData> {
        let [last_value, log_cnt, is_called] = self.tables?.get(&file)?.first()?.as_slice() else { return None };
        let number = |value: &Value| value.as_i64().unwrap_or_default();
        let (last_value, log_cnt) = (number(last_value), number(log_cnt));
        Some(SequenceData { last_value, log_cnt, is_called: *is_called == Value::Bool(true) })
    }
    fn run_query(&self, text: &str) -> Result<(Vec<u32>, Rows)> {
        self.functions.query(self, text)
    }
    fn warn(&self, warning: Error) {
        self.host.notice(warning);
    }
    fn call_function(&self, function: u32, types: &[u32], gives: u32, arguments: &[Value]) -> Result<Vec<Value>> {
        if own::is_own(function) {
            let call = rupg_func::Call { session: self, args: types, ret: gives, variadic: false, want: None };
            let around = Around { env: self, names: self.names(), host: self.host };
            return types::restoring(|| self.now().names(), || own::call(&call, function, arguments, &around));
        }
        self.functions.values(self, function, (types, gives), arguments)
    }
    /// [`Here::within`] does it: the engine does not say here which function begins, and calls no trigger this way.
    fn start_function_call(&self, _: &[String], _: Option<u32>) -> Result<()> {
        Ok(())
    }
    fn call_sql_function(&self, function: u32, types: &[u32], arguments: &[Value]) -> Result<(Vec<u32>, Rows)> {
        self.functions.rows(self, function, types, arguments)
    }
}

impl rupg_analyze::Env for Here<'_> {
    fn search_path(&self) -> Vec<u32> {
        let schemas = rupg_func::Session::schemas(self);
        let mut path = Vec::from_iter(schemas.iter().filter_map(|name| self.namespace_of(name)));
        if let Known::Shared(_) = self.names {
            let builtins = path.iter().position(|schema| *schema == PG_CATALOG).map_or(0..0, |at| at..at + 1);
            path.splice(builtins, [own::NAMESPACE, PG_CATALOG]);
        }
        path
    }
    fn namespace(&self, name: &str) -> Option<u32> {
        self.namespace_of(name)
    }
    fn database(&self) -> String {
        self.facts.database.clone()
    }
    fn input(&self, oid: u32, text: &str, type_mod: i32) -> Result<Value> {
        let value = crate::extensions::base_type::forms::input(oid, &fifteen::input_text(oid, text)?, type_mod, self)?;
        // A stored definition is read without a user. It must stay readable when a domain gets a constraint.
        if self.facts.user.authority.is_some() {
            crate::compat::nested_domains::check_literal(oid, &value, self)?;
            crate::compat::later_syntax::check_path(&value)?;
        }
        Ok(value)
    }
    fn catalog(&self) -> Option<&Catalog> {
        self.names().map(|names| &**names.catalog())
    }
    fn transition_table(&self, name: &str) -> Option<u32> {
        self.call_scope()
            .tables
            .iter()
            .find(|table| table.name == name && !self.is_read_by_view(name))
            .map(|table| table.relation)
    }
    /// Reports mistakes in the body's text. A name that is unknown here may be known when the function runs.
    fn check_function(&self, function: &rupg_catalog::Function) -> Result<()> {
        let error = self.facts.check_bodies.then(|| rupg_plpgsql::validate(self, function).err()).flatten();
        let is_mistake = |error: &Error| matches!(error.state().as_str(), "42601" | "42804" | "22005");
        error.filter(is_mistake).map_or(Ok(()), Err)
    }
    fn check_function_bodies(&self) -> bool {
        self.facts.check_bodies
    }
    /// SET in CREATE FUNCTION. 0A000 for the settings in [`Facts`], which do not change during a statement.
    fn function_setting(&self, set: &rupg_sql::nodes::VariableSetStmt) -> Result<(String, Option<String>)> {
        let Assignment { name, value } = Assignment::of(set)?;
        let name = name.unwrap_or_default();
        if FIXED_SETTINGS.contains(&name.as_str()) {
            let message = format!("SET {name} of a function is not supported yet");
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        Ok((name, value))
    }
    fn push_function_settings(&self, config: &[String]) -> Result<()> {
        let said = config.iter().find_map(|setting| setting.strip_prefix(SEARCH_PATH)?.strip_prefix('='));
        self.calls.paths.borrow_mut().push(said.map(settings::schemas_of));
        Ok(())
    }
    fn pop_function_settings(&self) {
        self.calls.paths.borrow_mut().pop();
    }
    fn evaluate(&self, expr: &rupg_analyze::Expr) -> Result<Value> {
        rupg_exec::evaluate(expr, self)
    }
    fn deparse_constant(&self, text: &str) -> Result<String> {
        rupg_func::deparse_constant(text, self)
    }
    fn compare(&self, oid: u32, a: &Value, b: &Value) -> Result<std::cmp::Ordering> {
        rupg_func::compare(oid, a, oid, b)
    }
    fn deparse(&self, text: &str, relation: u32) -> Result<String> {
        rupg_func::deparse_relation_expression(text, relation, self)
    }
}
