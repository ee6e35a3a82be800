//! `Runtime`: the context for evaluating expressions and calling the rupg library on a statement's thread. It combines
//! the session's settings ([`SessionSnapshot`]), the catalog ([`AnalyzerCatalog`]) and the session's services
//! ([`Host`]).

use std::{
    any::Any,
    borrow::Cow,
    cell::{Cell, OnceCell, RefCell},
    rc::Rc,
    sync::Arc,
};

use rupg_catalog::Catalog;
use rupg_common::{Error, Result, SqlState};
use rupg_types::{ByteaOutput, DateFormat, IntervalStyle, TimeZone, Value};

use crate::{
    AnalyzerCatalog, Host, NoHost, SessionSnapshot,
    catalog::{
        authority::Authority,
        session_snapshot::VERSION,
        thread_types::{self, RetainTypesGuard},
        types,
    },
    compat::version::{lsn_output, pg15},
    extensions::object_names,
    functions::{
        call_scope::{CallScope, TransitionRows},
        overrides::{self, CallEnvironment},
    },
    oids::PG_CATALOG,
    parse::{
        parsed::not_yet,
        settings::{self, Assignment},
    },
    query::statement::Rows,
};

const SEARCH_PATH: &str = "search_path";
/// The names of the settings that control how values are parsed and formatted, spelled as in `pg_proc.proconfig`.
/// Without a session they are fixed by the [`SessionSnapshot`], so a function's SET clause cannot change them.
const VALUE_SETTINGS: [&str; 6] =
    ["TimeZone", "DateStyle", "IntervalStyle", "extra_float_digits", "bytea_output", "default_text_search_config"];
/// The schemas that every database has.
const FIXED_SCHEMAS: [(&str, u32); 3] = [("pg_catalog", PG_CATALOG), ("pg_toast", 99), ("public", 2200)];

/// The context for evaluating the expressions of a statement or a function body. Creating one does not allocate.
pub struct Runtime<'a> {
    /// The session's settings when the statement began.
    pub session_snapshot: &'a SessionSnapshot,
    names: CatalogSource<'a>,
    host: &'a dyn Host,
    zone: OnceCell<Rc<dyn TimeZone>>,
    /// The executor of user-defined functions. `None` during analysis, where none may run.
    pub(crate) functions: Option<&'static dyn Functions>,
    /// The cache of compiled user-defined functions. It is type-erased; the implementation of [`Functions`] downcasts
    /// it.
    pub(crate) routine_cache: OnceCell<Rc<dyn Any>>,
    /// The search paths set by the SET clauses of the functions that are running or being validated, innermost last.
    /// Used only if there is no session to hold the settings.
    search_path_stack: RefCell<Vec<Option<Vec<String>>>>,
    /// The context (snapshot, trigger depth, transition tables) of the function body that this runtime runs. `None`
    /// outside of functions.
    scope: Option<&'a CallScope>,
    /// Set when analysis parses a literal whose value may depend on the clock, the time zone or `DateStyle`, such as
    /// `'now'::timestamp`.
    pub(crate) has_read_time: Cell<bool>,
    /// The warnings about the function body that was validated last.
    pub(crate) warnings: RefCell<Vec<Error>>,
    _retention: Option<RetainTypesGuard>,
}

/// Runs user-defined functions.
pub(crate) trait Functions {
    /// Returns the value of a function, or all values of a set-returning function. `types` holds the argument types and
    /// the result type.
    fn values(
        &self,
        runtime: &Runtime<'_>,
        function: u32,
        types: (&[u32], u32),
        arguments: &[Value],
    ) -> Result<Vec<Value>>;
    /// Starts a set-returning function that computes its values on demand. Returns `None`, without calling it, if the
    /// function cannot be streamed.
    fn stream(
        &self,
        runtime: &Runtime<'_>,
        function: u32,
        types: (&[u32], u32),
        arguments: &[Value],
        is_in_from: bool,
    ) -> Result<Option<Box<dyn ValueStream>>>;
    /// Runs the SQL query `text` on behalf of a built-in function. Returns the column types and the rows.
    fn query(&self, runtime: &Runtime<'_>, text: &str) -> Result<(Vec<u32>, Rows)>;
    /// Runs the function with this name, which is `table_to_xml` or one of its kin.
    fn map_to_xml(&self, runtime: &Runtime<'_>, name: &str, arguments: &[Value]) -> Result<Value>;
}

/// The remaining values of a set-returning call (PostgreSQL's value-per-call mode).
pub(crate) trait ValueStream: Send {
    /// Computes up to `most` further values. Returning fewer means that the function has finished.
    fn next(&mut self, most: usize, runtime: &Runtime<'_>) -> Result<Vec<Value>>;
    /// Returns whether the function has already run to its end, so that `next` only hands out stored values.
    fn is_complete(&self) -> bool {
        false
    }
}

fn no_functions_error() -> Error {
    Error::new(
        SqlState::FEATURE_NOT_SUPPORTED,
        "a call of a user-defined function in a constant of a definition is not supported yet",
    )
}

/// Returns whether a value of this type may contain a date or time: true for date/time, range and composite types, and
/// arrays of them.
pub(crate) fn may_contain_time(oid: u32) -> bool {
    rupg_pgcatalog::builtin::type_by_oid(rupg_func::base_type(oid))
        .is_some_and(|row| matches!(row.category, b'D' | b'R' | b'C') || may_contain_time(row.elem))
}

/// The catalog that a runtime resolves names in.
enum CatalogSource<'a> {
    /// A catalog with only user-defined types, for parsing and formatting values outside a statement. `None` if only
    /// built-in types are needed.
    Types(Option<Arc<AnalyzerCatalog>>),
    Lent(&'a AnalyzerCatalog),
    /// A reference-counted catalog, used while a statement is executed.
    Shared(Arc<AnalyzerCatalog>),
}

impl<'a> Runtime<'a> {
    /// Creates a runtime for parsing and formatting values of the type `oid`, outside a statement.
    pub(crate) fn for_type_io(session_snapshot: &'a SessionSnapshot, oid: u32) -> Self {
        types::install_types_for(oid);
        Runtime::for_user(session_snapshot, CatalogSource::Types(types::catalog_for_type(oid)))
    }

    /// Creates a runtime without a catalog. It can only call built-in functions on values of built-in types.
    pub(crate) fn without_catalog(session_snapshot: &'a SessionSnapshot) -> Self {
        Runtime::for_user(session_snapshot, CatalogSource::Types(None))
    }

    fn for_user(session_snapshot: &'a SessionSnapshot, names: CatalogSource<'a>) -> Self {
        session_snapshot.user.authority.iter().for_each(|authority| authority.role_names().install());
        Runtime::without_role_names(session_snapshot, names)
    }

    fn without_role_names(session_snapshot: &'a SessionSnapshot, names: CatalogSource<'a>) -> Self {
        Runtime {
            session_snapshot,
            names,
            host: &NoHost,
            zone: OnceCell::new(),
            functions: None,
            routine_cache: OnceCell::new(),
            search_path_stack: RefCell::default(),
            scope: None,
            has_read_time: Cell::new(false),
            warnings: RefCell::default(),
            _retention: None,
        }
    }

    /// Creates a runtime for analysing a statement, which resolves its names in the catalog `names`.
    pub(crate) fn for_analysis(session_snapshot: &'a SessionSnapshot, names: &'a AnalyzerCatalog) -> Self {
        types::install_catalog_types(names);
        overrides::register();
        Runtime::for_user(session_snapshot, CatalogSource::Lent(names))
    }

    /// Creates a runtime for formatting the result values of a running statement, whose catalog is `names`.
    pub(crate) fn for_output(session_snapshot: &'a SessionSnapshot, names: &'a AnalyzerCatalog) -> Self {
        thread_types::include(names.types());
        Runtime::for_user(session_snapshot, CatalogSource::Lent(names))
    }

    /// Creates a runtime for executing a statement that was analysed with the catalog `names`.
    pub(crate) fn for_execution(
        session_snapshot: &'a SessionSnapshot,
        names: &Arc<AnalyzerCatalog>,
        host: &'a dyn Host,
    ) -> Self {
        thread_types::include(names.types());
        overrides::register();
        Runtime {
            host,
            _retention: Some(RetainTypesGuard::new()),
            ..Runtime::for_user(session_snapshot, CatalogSource::Shared(Arc::clone(names)))
        }
    }

    /// Enables calls of user-defined functions.
    pub(crate) fn with_functions(self, functions: &'static dyn Functions) -> Self {
        Runtime { functions: Some(functions), ..self }
    }

    /// Creates the runtime for the body of a user-defined function. `self` is the caller's runtime.
    pub(crate) fn for_body(&self, names: &Arc<AnalyzerCatalog>, scope: &'a CallScope, routines: Rc<dyn Any>) -> Self {
        thread_types::include(names.types());
        Runtime {
            host: self.host,
            functions: self.functions,
            routine_cache: routines.into(),
            search_path_stack: self.search_path_stack.clone(),
            scope: Some(scope),
            _retention: Some(RetainTypesGuard::new()),
            ..Runtime::without_role_names(self.session_snapshot, CatalogSource::Shared(Arc::clone(names)))
        }
    }

    /// Makes sure that the statement's user-defined types and functions are registered with the rupg library on this
    /// thread. Other work on the thread may have unregistered them. Cheap if they are still registered.
    #[inline]
    pub fn activate(&self) {
        if let CatalogSource::Shared(names) = &self.names {
            thread_types::include(names.types());
        }
    }

    /// Returns the catalog in which names are resolved, or `None` if this runtime handles only built-in types.
    pub fn names(&self) -> Option<&AnalyzerCatalog> {
        match &self.names {
            CatalogSource::Types(names) => names.as_deref(),
            CatalogSource::Lent(names) => Some(names),
            CatalogSource::Shared(names) => Some(names),
        }
    }

    /// Returns the catalog as an `Arc`, as required for calling user-defined functions. Fails with 0A000 if this
    /// runtime only borrows its catalog or has none.
    pub(crate) fn shared_catalog(&self) -> Result<&Arc<AnalyzerCatalog>> {
        match &self.names {
            // A runtime that was made for parsing values (`Types`) may need to call functions too, when it evaluates a
            // domain's CHECK constraint.
            CatalogSource::Shared(names) | CatalogSource::Types(Some(names)) => Ok(names),
            _ => Err(no_functions_error()),
        }
    }

    /// The session that runs the statement.
    pub fn host(&self) -> &'a dyn Host {
        self.host
    }

    /// Returns the privilege checker for the current user. A function may have changed the user since the statement
    /// began.
    pub(crate) fn authority(&self) -> Option<Arc<dyn Authority>> {
        self.host.authority().or_else(|| self.session_snapshot.user.authority.clone())
    }

    pub(crate) fn call_scope(&self) -> &'a CallScope {
        self.scope.unwrap_or_else(|| self.host.call_scope())
    }

    /// Returns the rows of the transition table (OLD TABLE or NEW TABLE) called `name`, if the running trigger has one.
    pub fn transition_table(&self, name: &str) -> Option<TransitionRows> {
        self.call_scope().transition_tables.iter().find(|table| table.name == name).map(|table| Arc::clone(&table.rows))
    }

    /// Returns the text form of a non-NULL value, using the output function of the type `oid`.
    pub fn output(&self, oid: u32, value: &Value) -> Result<String> {
        let value = object_names::to_printable(oid, value, self);
        let (mut text, (oid, value)) = (Vec::new(), lsn_output::to_printable(oid, &value));
        rupg_func::output(oid, &value, self, &mut text)?;
        String::from_utf8(text).map_err(|_| Error::internal("an output is not UTF-8"))
    }

    /// Returns a copy of the session snapshot [`Runtime::session_snapshot`] with the current values of the settings
    /// that a function may have changed, such as the time zone.
    pub(crate) fn current_session_snapshot(&self) -> SessionSnapshot {
        let mut session_snapshot = self.session_snapshot.clone();
        if let Some(now) = self.host.value_settings() {
            (session_snapshot.zone, session_snapshot.date_format, session_snapshot.interval_style) =
                (now.zone, now.date_format, now.interval_style);
            (session_snapshot.extra_float_digits, session_snapshot.bytea_escape) =
                (now.extra_float_digits, now.bytea_escape);
            (session_snapshot.text_search, session_snapshot.extensions) = (now.text_search, now.extensions);
        }
        session_snapshot
    }

    /// Fails with 0A000 if one of a function's settings (`name=value`) needs a session and there is none.
    pub(crate) fn check_function_settings(&self, config: &[String]) -> Result<()> {
        let mut settings = config.iter().filter_map(|setting| setting.split_once('='));
        match settings.find(|(name, _)| VALUE_SETTINGS.contains(name) && self.host.statements().is_none()) {
            Some((name, _)) => {
                Err(not_yet(&format!("a function with SET {name} in an index, a constraint or a domain")))
            }
            None => Ok(()),
        }
    }

    fn namespace_of(&self, name: &str) -> Option<u32> {
        if name == "pg_temp" {
            return self
                .namespace_of(self.session_snapshot.schemas.iter().find(|schema| schema.starts_with("pg_temp_"))?);
        }
        let fixed = FIXED_SCHEMAS.iter().find(|(candidate, _)| *candidate == name).map(|(_, oid)| *oid);
        fixed.or_else(|| self.names()?.catalog().schema_by_name(name).map(|schema| schema.oid))
    }
}

impl rupg_func::Session for Runtime<'_> {
    fn date_format(&self) -> DateFormat {
        self.host.value_settings().map_or(self.session_snapshot.date_format, |now| now.date_format)
    }
    fn interval_style(&self) -> IntervalStyle {
        self.host.value_settings().map_or(self.session_snapshot.interval_style, |now| now.interval_style)
    }
    fn zone(&self) -> Result<Rc<dyn TimeZone>> {
        if let Some(now) = self.host.value_settings() {
            return Ok(Rc::new(now.zone.rules()));
        }
        Ok(Rc::clone(self.zone.get_or_init(|| Rc::new(self.session_snapshot.zone.rules()))))
    }
    fn extra_float_digits(&self) -> i32 {
        self.host.value_settings().map_or(self.session_snapshot.extra_float_digits, |now| now.extra_float_digits)
    }
    fn bytea_output(&self) -> ByteaOutput {
        let escapes = self.host.value_settings().map_or(self.session_snapshot.bytea_escape, |now| now.bytea_escape);
        if escapes { ByteaOutput::Escape } else { ByteaOutput::Hex }
    }
    fn array_nulls(&self) -> bool {
        true
    }
    fn transaction_start(&self) -> i64 {
        self.host.transaction_start().unwrap_or(self.session_snapshot.transaction_start)
    }
    fn trigger_depth(&self) -> i32 {
        self.call_scope().trigger_depth
    }
    fn statement_start(&self) -> i64 {
        // In a transaction's first statement, `statement_timestamp()` must equal `now()`, although the transaction
        // starts slightly later than the statement. So use the later of the two times.
        self.session_snapshot
            .clock
            .as_ref()
            .map_or(i64::MIN, |clock| clock.statement_start())
            .max(self.session_snapshot.transaction_start)
    }
    fn clock(&self) -> i64 {
        self.session_snapshot.clock.as_ref().map_or(self.session_snapshot.transaction_start, |clock| clock.now())
    }
    fn user(&self) -> Cow<'_, str> {
        self.host.user_name().map_or(Cow::Borrowed(&*self.session_snapshot.user.current), Cow::Owned)
    }
    fn session_user(&self) -> &str {
        &self.session_snapshot.user.session
    }
    fn database(&self) -> &str {
        &self.session_snapshot.database
    }
    fn schemas(&self) -> Vec<String> {
        let of_session = self.host.authority().map(|authority| {
            let mut schemas = authority.schemas();
            if authority.begins_with_builtins() {
                let temporary = schemas.iter().take_while(|schema| schema.starts_with("pg_temp_")).count();
                schemas.insert(temporary, "pg_catalog".to_owned());
            }
            // A leading temporary schema stands for the implicit search of it. So an explicit one is listed again.
            if authority.begins_with_temporary() {
                schemas.splice(0..0, schemas.first().cloned());
            }
            schemas
        });
        of_session
            .or_else(|| self.search_path_stack.borrow().iter().flatten().next_back().cloned())
            .unwrap_or_else(|| self.session_snapshot.schemas.clone())
    }
    fn backend_pid(&self) -> i32 {
        self.session_snapshot.pid
    }
    fn version(&self) -> String {
        if crate::dialect::is_postgres15() { crate::dialect::VERSION_15 } else { VERSION }.to_owned()
    }
    fn setting(&self, name: &str) -> Option<String> {
        if name == crate::collation::LetterRules::SETTING {
            return self.names()?.collations.default.ctype.setting_value().map(str::to_owned);
        }
        let now = self.host.value_settings();
        match name.to_ascii_lowercase().as_str() {
            "timezone" => Some(now.as_ref().map_or(&self.session_snapshot.zone, |now| &now.zone).name().to_owned()),
            "default_text_search_config" => {
                Some(now.as_ref().map_or(&self.session_snapshot.text_search, |now| &now.text_search).to_string())
            }
            name => now.as_ref().map_or(&self.session_snapshot.extensions, |now| &now.extensions).get(name).cloned(),
        }
    }
    fn setting_list(&self, name: &str, text: &str) -> Option<Vec<String>> {
        settings::NAME_LISTS.contains(&name).then(|| settings::split_search_path(text))
    }
    fn set_setting(&self, _: &str, _: Option<&str>, _: bool) -> Result<String> {
        Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "set_config in this place is not supported yet"))
    }
    fn interrupted(&self) -> Result<()> {
        self.host.interrupted()
    }
    fn randomness(&self) -> Option<&RefCell<rupg_func::Randomness>> {
        self.host.note_random_use();
        None
    }
    fn strong_random(&self, buffer: &mut [u8]) {
        getrandom::fill(buffer).expect("the system gives random bytes");
    }
    fn catalog(&self) -> Option<&Catalog> {
        self.names().map(|names| &**names.catalog())
    }
    fn input_checks(&self, oid: u32, value: &Value) -> Result<Option<Error>> {
        crate::compat::nested_domains::find_violation(oid, value, self)
    }
    fn run_query(&self, text: &str) -> Result<(Vec<u32>, Rows)> {
        self.functions.ok_or_else(no_functions_error)?.query(self, text)
    }
    fn warn(&self, warning: Error) {
        self.host.notice(warning);
    }
    fn call_function(&self, function: u32, types: &[u32], result_type: u32, arguments: &[Value]) -> Result<Vec<Value>> {
        if overrides::is_override(function) {
            let call = rupg_func::Call { session: self, args: types, ret: result_type, variadic: false, want: None };
            let map_to_xml =
                |name: &str| self.functions.ok_or_else(no_functions_error)?.map_to_xml(self, name, arguments);
            let around = CallEnvironment { env: self, names: self.names(), host: self.host, map_to_xml: &map_to_xml };
            return thread_types::with_types_restored(|| overrides::call(&call, function, arguments, &around));
        }
        self.functions.ok_or_else(no_functions_error)?.values(self, function, (types, result_type), arguments)
    }
}

impl crate::parse::plpgsql::BodyEnv for Runtime<'_> {
    fn named_collation(&self, name: &[String], type_oid: u32) -> Result<u32> {
        let names = self.names().filter(|names| names.type_collation(type_oid).is_some());
        let names = names.ok_or_else(|| crate::catalog::collations::not_collatable_error(type_oid))?;
        names.find_collation(name, &rupg_func::Session::schemas(self)).map(|collation| collation.oid)
    }
    fn column_collation(&self, table: u32, column: &str) -> Option<u32> {
        let names = self.names()?;
        let (at, column_row) = names
            .catalog()
            .relation(table)?
            .columns
            .iter()
            .enumerate()
            .find(|(_, candidate)| candidate.name == column)?;
        names
            .column_collation((table, at), column_row.ty)
            .map(|collation| collation.oid)
            .filter(|collation_oid| *collation_oid != crate::collation::DEFAULT)
    }
    fn system_table(&self, name: &str) -> Option<usize> {
        crate::relations::index_of(crate::relations::PG_CATALOG, name)
    }
    fn custom_settings(&self) -> &std::collections::BTreeMap<String, String> {
        &self.session_snapshot.extensions
    }
}

impl rupg_analyze::Env for Runtime<'_> {
    fn search_path(&self) -> Vec<u32> {
        let schemas = rupg_func::Session::schemas(self);
        let mut path = Vec::from_iter(schemas.iter().filter_map(|name| self.namespace_of(name)));
        if let CatalogSource::Shared(_) = self.names {
            let builtins = path.iter().position(|schema| *schema == PG_CATALOG).map_or(0..0, |at| at..at + 1);
            path.splice(builtins, [overrides::NAMESPACE, PG_CATALOG]);
        }
        path
    }
    fn namespace(&self, name: &str) -> Option<u32> {
        self.namespace_of(name)
    }
    fn database(&self) -> String {
        self.session_snapshot.database.clone()
    }
    fn input(&self, oid: u32, text: &str, type_mod: i32) -> Result<Value> {
        self.has_read_time.set(self.has_read_time.get() || may_contain_time(oid));
        let value =
            crate::extensions::base_type::forms::input(oid, &pg15::adapt_input_text(oid, text)?, type_mod, self)?;
        // Check a literal against domain constraints only in a user's statement. A stored definition, which has no
        // `authority`, must stay readable even if a constraint was added to the domain later.
        if self.session_snapshot.user.authority.is_some() {
            crate::compat::nested_domains::check_literal(oid, &value, self)?;
            crate::compat::version::pg19::check_path_methods(&value)?;
        }
        Ok(value)
    }
    fn catalog(&self) -> Option<&Catalog> {
        self.names().map(|names| &**names.catalog())
    }
    fn transition_table(&self, name: &str) -> Option<u32> {
        self.call_scope()
            .transition_relation(name)
            .filter(|_| !self.names().is_some_and(|names| names.is_read_by_view(name)))
    }
    fn check_function(&self, function: &rupg_catalog::Function) -> Result<()> {
        crate::parse::plpgsql::validate(function, self).map(|warnings| *self.warnings.borrow_mut() = warnings)
    }
    fn check_function_bodies(&self) -> bool {
        self.session_snapshot.check_bodies
    }
    /// Converts a SET clause of CREATE FUNCTION.
    fn function_setting(&self, set: &rupg_sql::nodes::VariableSetStmt) -> Result<(String, Option<String>)> {
        let Assignment { name, value } = Assignment::from_stored_node(set)?;
        Ok((settings::spelling(&name.unwrap_or_default()).to_owned(), value))
    }
    fn push_function_settings(&self, config: &[String]) -> Result<()> {
        let path_setting = config.iter().find_map(|setting| setting.strip_prefix(SEARCH_PATH)?.strip_prefix('='));
        self.search_path_stack.borrow_mut().push(path_setting.map(settings::split_search_path));
        Ok(())
    }
    fn pop_function_settings(&self) {
        self.search_path_stack.borrow_mut().pop();
    }
    fn evaluate(&self, expr: &rupg_analyze::Expr) -> Result<Value> {
        rupg_exec::evaluate(expr, self)
    }
    fn deparse_constant(&self, text: &str) -> Result<String> {
        rupg_func::deparse_constant(text, self)
    }
    fn compare(&self, oid: u32, a: &Value, b: &Value) -> Result<std::cmp::Ordering> {
        let collators = self.names().map_or(&[][..], |names| &names.collations.of_bounds[..]);
        let Some((_, Some(collator))) = collators.iter().find(|(collation_oid, _)| *collation_oid == oid) else {
            return crate::compat::partition_keys::compare(oid, a, b, self);
        };
        let [a, b] = [a, b]
            .map(|bound| collator.to_sort_key_value(bound, crate::functions::collations::runtime::text_form(oid)));
        crate::compat::partition_keys::compare(crate::collation::key_type(oid), &a, &b, self)
    }
    fn deparse(&self, text: &str, relation: u32) -> Result<String> {
        rupg_func::deparse_relation_expression(&crate::compat::operator_lists::to_printable(text)?, relation, self)
    }
}
