//! `Runtime`: the context for evaluating expressions and calling kernels on a statement's thread. It combines the
//! session's settings ([`SessionSnapshot`]), the [`Catalog`] and the session's services ([`Host`]).

use std::{
    any::Any,
    borrow::Cow,
    cell::{Cell, OnceCell, RefCell},
    rc::Rc,
    sync::Arc,
};

use rupg_common::{Error, Result};
use rupg_types::{ByteaOutput, DateFormat, IntervalStyle, TimeZone, Value};

use crate::{
    Host, NoHost, SessionSnapshot,
    catalog::{self, Catalog, MemoryCatalog, authority::Authority, session_snapshot::VERSION},
    functions::{
        call_scope::{CallScope, TransitionRows},
        jsonb_index::Operand,
        native::numbers::currency,
        overrides::{self, CallEnvironment},
        trigger_call::TriggerCall,
    },
    kernel::{self, kernel_catalog::KernelContext, types::RetainTypesGuard},
    parse::{parsed::not_yet, settings},
    statement::Rows,
    tree::Query,
};

const SEARCH_PATH: &str = "search_path";
/// The names of the settings that control how values are parsed and formatted, spelled as in `pg_proc.proconfig`.
/// Without a session they are fixed by the [`SessionSnapshot`], so a function's SET clause cannot change them.
const VALUE_SETTINGS: [&str; 6] =
    ["TimeZone", "DateStyle", "IntervalStyle", "extra_float_digits", "bytea_output", "default_text_search_config"];

/// The thread's current catalog before a runtime was made.
enum OuterCatalog {
    /// The runtime's own, as for most calls of functions.
    Same,
    Replaced(Option<Arc<dyn Catalog>>),
}

/// The context for evaluating the expressions of a statement or a function body. Creating one does not allocate.
pub struct Runtime<'a> {
    /// The session's settings when the statement began.
    pub session_snapshot: &'a SessionSnapshot,
    catalog: Arc<dyn Catalog>,
    /// The user-defined types that the statement computes with.
    types: Option<Arc<[u32]>>,
    kernel_context: KernelContext,
    /// `None` unless the runtime has made its catalog the thread's current one.
    outer_catalog: Option<OuterCatalog>,
    host: &'a dyn Host,
    zone: OnceCell<Rc<dyn TimeZone>>,
    /// The executor of user-defined functions. `None` during analysis, where none may run.
    pub functions: Option<&'static dyn Functions>,
    /// The cache of compiled user-defined functions. It is type-erased; the implementation of [`Functions`] downcasts
    /// it.
    pub routine_cache: OnceCell<Rc<dyn Any>>,
    /// The search paths set by the SET clauses of the functions that are running or being validated, innermost last.
    /// Used only if there is no session to hold the settings.
    search_path_stack: RefCell<Vec<Option<Vec<String>>>>,
    /// The context (snapshot, trigger depth, transition tables) of the function body that this runtime runs. `None`
    /// outside of functions.
    scope: Option<&'a CallScope>,
    /// Set when analysis parses a literal whose value may depend on the clock, the time zone or `DateStyle`, such as
    /// `'now'::timestamp`.
    pub has_read_time: Cell<bool>,
    _retention: Option<RetainTypesGuard>,
}

/// Runs user-defined functions.
pub trait Functions {
    /// Returns the value of a function, or all values of a set-returning function. `types` holds the argument types and
    /// the result type. Unless `is_granted`, the current user needs EXECUTE.
    fn values(
        &self,
        runtime: &Runtime<'_>,
        function: u32,
        types: (&[u32], u32),
        arguments: &[Value],
        is_granted: bool,
    ) -> Result<Vec<Value>>;
    /// Like [`Functions::values`] for a function with one value, but does not copy the arguments if it can help it. The
    /// call must have no column definition list.
    fn value(
        &self,
        runtime: &Runtime<'_>,
        function: u32,
        types: (&[u32], u32),
        arguments: &[Operand<'_>],
    ) -> Result<Value>;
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
    /// Returns the body of a function in SQL for a call with these argument types, if the call may be replaced by it.
    fn inlinable_body(&self, runtime: &Runtime<'_>, function: u32, types: &[u32]) -> Option<Query>;

    /// Frees the compiled functions that the current thread keeps.
    fn clear_cache(&self);
    /// Runs the function of a trigger. `scope` has the depth and the transition tables of the call. Returns the
    /// function's row, or `None` for NULL.
    fn trigger(&self, runtime: &Runtime<'_>, call: TriggerCall<'_>, scope: CallScope) -> Result<Option<Vec<Value>>>;
    /// Runs the SQL query `text` on behalf of a built-in function. Returns the column types and the rows.
    fn query(&self, runtime: &Runtime<'_>, text: &str) -> Result<(Vec<u32>, Rows)>;
    /// Runs the function with this name, which is `table_to_xml` or one of its kin.
    fn map_to_xml(&self, runtime: &Runtime<'_>, name: &str, arguments: &[Value]) -> Result<Value>;
}

/// The remaining values of a set-returning call (PostgreSQL's value-per-call mode).
pub trait ValueStream: Send {
    /// Computes up to `most` further values. Returning fewer means that the function has finished.
    fn next(&mut self, most: usize, runtime: &Runtime<'_>) -> Result<Vec<Value>>;
    /// Returns whether the function has already run to its end, so that `next` only hands out stored values.
    fn is_complete(&self) -> bool {
        false
    }
}

fn no_functions_error() -> Error {
    pg_error!(
        FEATURE_NOT_SUPPORTED,
        "a call of a user-defined function in a constant of a definition is not supported yet"
    )
}

/// Returns whether a value of this type may contain a date or time: true for date/time, range and composite types, and
/// arrays of them.
pub fn may_contain_time(oid: u32) -> bool {
    catalog::type_of(kernel::below_domains(oid))
        .is_some_and(|row| matches!(row.category, b'D' | b'R' | b'C') || may_contain_time(row.element))
}

impl Drop for Runtime<'_> {
    fn drop(&mut self) {
        match self.outer_catalog.take() {
            Some(OuterCatalog::Same) => catalog::keep_current(&self.catalog),
            Some(OuterCatalog::Replaced(outer)) => drop(catalog::set_current(outer)),
            None => {}
        }
    }
}

/// The executor of user-defined functions, once the process has installed it.
static FUNCTIONS: std::sync::OnceLock<&'static (dyn Functions + Sync)> = std::sync::OnceLock::new();

/// Installs the executor of user-defined functions for [`Runtime::new`]. Only the first call has an effect.
pub fn install_functions(functions: &'static (dyn Functions + Sync)) {
    FUNCTIONS.get_or_init(|| functions);
}

/// Frees the compiled user-defined functions that the current thread keeps.
pub fn clear_function_cache() {
    FUNCTIONS.get().inspect(|functions| functions.clear_cache());
}

impl<'a> Runtime<'a> {
    /// Creates the runtime for a statement or a stored expression that was analysed with `catalog`.
    pub fn new(session_snapshot: &'a SessionSnapshot, catalog: &Arc<dyn Catalog>, host: &'a dyn Host) -> Self {
        Runtime::for_execution(session_snapshot, catalog, host).with_installed_functions()
    }

    /// Like [`Runtime::for_type_io`], but the constraints of domains may call user-defined functions.
    pub(crate) fn for_type(session_snapshot: &'a SessionSnapshot, oid: u32) -> Self {
        Runtime::for_type_io(session_snapshot, oid).with_installed_functions()
    }

    fn with_installed_functions(mut self) -> Self {
        self.functions = FUNCTIONS.get().map(|functions| *functions as &dyn Functions);
        self
    }

    /// Creates a runtime for parsing and formatting values of the type `oid`, outside a statement.
    pub fn for_type_io(session_snapshot: &'a SessionSnapshot, oid: u32) -> Self {
        let runtime = Runtime::for_analysis(session_snapshot, &catalog::catalog_of_type(oid));
        kernel::register_type(oid);
        runtime
    }

    /// Creates a runtime without a catalog. It can only call built-in functions on values of built-in types.
    pub fn without_catalog(session_snapshot: &'a SessionSnapshot) -> Self {
        Runtime::with_catalog(session_snapshot, MemoryCatalog::builtin()).with_role_names()
    }

    fn with_catalog(session_snapshot: &'a SessionSnapshot, catalog: Arc<dyn Catalog>) -> Self {
        Runtime {
            session_snapshot,
            catalog,
            types: None,
            kernel_context: KernelContext::default(),
            outer_catalog: None,
            host: &NoHost,
            zone: OnceCell::new(),
            functions: None,
            routine_cache: OnceCell::new(),
            search_path_stack: RefCell::default(),
            scope: None,
            has_read_time: Cell::new(false),
            _retention: None,
        }
    }

    fn with_role_names(self) -> Self {
        self.session_snapshot.user.authority.iter().for_each(|authority| authority.role_names().install());
        self
    }

    /// Makes the runtime's catalog the thread's current one, until the runtime is dropped.
    fn into_current(mut self) -> Self {
        self.outer_catalog = Some(OuterCatalog::Replaced(catalog::set_current(Some(Arc::clone(&self.catalog)))));
        self
    }

    /// Creates a runtime for the literals and constants of a statement. While it lives, `catalog` is the thread's
    /// [current catalog](catalog::current).
    pub fn for_analysis(session_snapshot: &'a SessionSnapshot, catalog: &Arc<dyn Catalog>) -> Self {
        Runtime::with_catalog(session_snapshot, Arc::clone(catalog)).with_role_names().into_current()
    }

    /// Like [`Runtime::for_analysis`], for executing a statement in the session `host`.
    pub fn for_execution(
        session_snapshot: &'a SessionSnapshot,
        catalog: &Arc<dyn Catalog>,
        host: &'a dyn Host,
    ) -> Self {
        let mut runtime = Runtime::for_analysis(session_snapshot, catalog);
        runtime.host = host;
        runtime._retention = Some(RetainTypesGuard::new());
        runtime
    }

    /// Makes the [user-defined types](kernel::user_types) of the statement known to the kernels.
    #[must_use]
    pub fn with_types(mut self, types: &Arc<[u32]>) -> Self {
        for type_oid in types.iter() {
            kernel::register_type(*type_oid);
        }
        self.types = (!types.is_empty()).then(|| Arc::clone(types));
        self
    }

    /// Creates the runtime for the body of a user-defined function. `self` is the caller's runtime.
    pub fn for_body(&self, catalog: &Arc<dyn Catalog>, scope: &'a CallScope, routines: Rc<dyn Any>) -> Self {
        let mut body = Runtime::with_catalog(self.session_snapshot, Arc::clone(catalog));
        if catalog::is_current(catalog) {
            body.outer_catalog = Some(OuterCatalog::Same);
        } else {
            body = body.into_current();
        }

        body.host = self.host;
        body.functions = self.functions;
        body.scope = Some(scope);
        body.routine_cache = routines.into();
        body.search_path_stack = self.search_path_stack.clone();
        body._retention = Some(RetainTypesGuard::new());
        body
    }

    /// Makes the runtime's catalog and types those of the thread again, after other work may have replaced them.
    #[inline]
    pub fn activate(&self) {
        if self.outer_catalog.is_some() {
            catalog::keep_current(&self.catalog);
            self.types.iter().flat_map(|types| types.iter().copied()).for_each(kernel::register_type);
        }
    }

    /// The catalog in which names are resolved.
    pub fn catalog(&self) -> &Arc<dyn Catalog> {
        &self.catalog
    }

    /// Returns the executor of user-defined functions. Fails with 0A000 where none may run.
    pub(crate) fn user_functions(&self) -> Result<&'static dyn Functions> {
        self.functions.ok_or_else(no_functions_error)
    }

    /// The session that runs the statement.
    pub fn host(&self) -> &'a dyn Host {
        self.host
    }

    /// Returns the privilege checker for the current user. A function may have changed the user since the statement
    /// began.
    pub fn authority(&self) -> Option<Arc<dyn Authority>> {
        self.host.authority().or_else(|| self.session_snapshot.user.authority.clone())
    }

    /// Returns whether this is the runtime of a cursor that was allowed to call `function` when it was opened. As in
    /// PostgreSQL, that lasts until its end, also if another role fetches from it.
    pub fn is_call_granted(&self, function: u32) -> bool {
        self.scope.is_none() && self.host.is_call_granted_to_cursor(function)
    }

    /// The context of the function body or statement that this runtime runs.
    pub fn call_scope(&self) -> &'a CallScope {
        self.scope.unwrap_or_else(|| self.host.call_scope())
    }

    /// Returns the rows of the transition table (OLD TABLE or NEW TABLE) called `name`, if the running trigger has one.
    pub fn transition_table(&self, name: &str) -> Option<TransitionRows> {
        self.call_scope().transition_tables.iter().find(|table| table.name == name).map(|table| Arc::clone(&table.rows))
    }

    /// Returns the text form of a non-NULL value, using the output function of the type `oid`. Fails with 54000 beyond
    /// 1 GB, and like [`interrupt::allocate`](crate::interrupt::allocate).
    pub fn output(&self, oid: u32, value: &Value) -> Result<String> {
        let mut text = Vec::new();
        kernel::output(oid, value, self, &mut text)?;
        crate::text_buffer::finish(text)
    }

    /// Returns a copy of the session snapshot [`Runtime::session_snapshot`] with the current values of the settings
    /// that a function may have changed, such as the time zone.
    pub fn current_session_snapshot(&self) -> SessionSnapshot {
        let mut session_snapshot = self.session_snapshot.clone();
        if let Some(now) = self.host.value_settings() {
            session_snapshot.zone = now.zone;
            session_snapshot.date_format = now.date_format;
            session_snapshot.interval_style = now.interval_style;
            session_snapshot.extra_float_digits = now.extra_float_digits;
            session_snapshot.bytea_escape = now.bytea_escape;
            session_snapshot.text_search = now.text_search;
            session_snapshot.extensions = now.extensions;
        }
        session_snapshot
    }

    /// Fails with 0A000 if one of a function's settings (`name=value`) needs a session and there is none.
    pub fn check_function_settings(&self, config: &[String]) -> Result<()> {
        let mut settings = config.iter().filter_map(|setting| setting.split_once('='));
        let needs_session =
            |(name, value): &(&str, &str)| VALUE_SETTINGS.contains(name) || currency::changes_symbol(self, name, value);
        match settings.find(|setting| needs_session(setting) && self.host.statements().is_none()) {
            Some((name, _)) => {
                Err(not_yet(&format!("a function with SET {name} in an index, a constraint or a domain")))
            }
            None => Ok(()),
        }
    }

    /// Checks USAGE on the schemas of the objects that qualified names have found. `value` is what `text` was read as, and
    /// may be an array.
    pub(crate) fn check_named_schema(&self, type_oid: u32, text: &str, value: &Value) -> Result<()> {
        let (named_type, single, elements) = match value {
            Value::Oid(_) => (type_oid, Some(value), &[][..]),
            Value::Array(array) => (kernel::element_type(type_oid).unwrap_or(0), None, &array.values[..]),
            _ => return Ok(()),
        };

        let has_schema = kernel::names::kind_of(kernel::below_domains(named_type))
            .is_some_and(|kind| kind != rupg_types::RegKind::Namespace);
        if !has_schema || !text.contains('.') {
            return Ok(());
        }
        let Some(authority) = self.authority() else { return Ok(()) };

        single.into_iter().chain(elements.iter().flatten()).try_for_each(|item| match item {
            Value::Oid(object) => authority.check_schema_of(*object),
            _ => Ok(()),
        })
    }

    /// Parses the text form of a value of the type `oid`. In a user's statement, it also checks the domains within it.
    pub fn input(&self, oid: u32, text: &str, type_mod: i32) -> Result<Value> {
        self.has_read_time.set(self.has_read_time.get() || may_contain_time(oid));
        let value = kernel::input(oid, text, type_mod, self)?;
        self.check_named_schema(oid, text, &value)?;
        // A stored definition has no `authority`. It must stay readable even if a domain got a constraint later.
        if self.session_snapshot.user.authority.is_some() {
            self.check_literal(oid, &value)?;
        }
        Ok(value)
    }

    /// Returns the value of a setting that the runtime knows: one for values, or one with a dot in its name.
    pub fn setting(&self, name: &str) -> Option<String> {
        rupg_func::Session::setting(self, name)
    }

    /// Returns `statement_timestamp()`.
    pub fn statement_start(&self) -> i64 {
        rupg_func::Session::statement_start(self)
    }

    /// Returns the text of a value as the content of an XML element.
    pub fn xml_content(&self, oid: u32, value: &Value) -> Result<String> {
        crate::functions::native::xml::xml_text(oid, value, true, self)
    }

    /// Calls a function that an extension implements natively. Returns `None` for any other function.
    pub fn call_native(&self, function: u32, types: (&[u32], u32), arguments: &[Value]) -> Option<Result<Vec<Value>>> {
        if let Some(name) = overrides::session_extension_symbol(function) {
            return Some(self.host.call(name, types.0, arguments, types.1).map(|value| vec![value]));
        }
        let call = rupg_func::Call { session: self, args: types.0, ret: types.1, variadic: false, want: None };
        crate::extensions::call(function, &call, arguments)
    }

    /// The schemas of the search path, which a running function may have changed.
    pub fn schemas(&self) -> Vec<String> {
        rupg_func::Session::schemas(self)
    }

    /// Applies the search path among a function's settings (`name=value`) where there is no session, until
    /// [`Runtime::pop_function_settings`].
    pub fn push_function_settings(&self, config: &[String]) {
        let path_setting = config.iter().find_map(|setting| setting.strip_prefix(SEARCH_PATH)?.strip_prefix('='));
        self.search_path_stack.borrow_mut().push(path_setting.map(settings::split_search_path));
    }

    /// Undoes the last [`Runtime::push_function_settings`].
    pub fn pop_function_settings(&self) {
        self.search_path_stack.borrow_mut().pop();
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
        let Some(authority) = self.host.authority() else {
            let innermost = self.search_path_stack.borrow().iter().flatten().next_back().cloned();
            return innermost.unwrap_or_else(|| self.session_snapshot.schemas.clone());
        };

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
    }
    fn backend_pid(&self) -> i32 {
        self.session_snapshot.pid
    }
    fn version(&self) -> String {
        VERSION.to_owned()
    }
    fn setting(&self, name: &str) -> Option<String> {
        if name == crate::collation::LetterRules::SETTING {
            return self.catalog.default_collation().rules.ctype.setting_value().map(str::to_owned);
        }
        if name == crate::collation::LexemeCases::SETTING {
            return self.catalog.default_collation().rules.lexeme_cases.setting_value();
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
        Err(pg_error!(FEATURE_NOT_SUPPORTED, "set_config in this place is not supported yet"))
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
    fn catalog(&self) -> Option<&rupg_catalog::Catalog> {
        Some(self.kernel_context.get(&*self.catalog))
    }

    fn input_checks(&self, oid: u32, value: &Value) -> Result<Option<Error>> {
        self.domain_violation(oid, value)
    }

    fn run_query(&self, text: &str) -> Result<(Vec<u32>, Rows)> {
        self.user_functions()?.query(self, text)
    }
    fn warn(&self, warning: Error) {
        self.host.notice(warning);
    }
    fn call_function(&self, function: u32, types: &[u32], result_type: u32, arguments: &[Value]) -> Result<Vec<Value>> {
        if overrides::is_override(function) {
            let call = rupg_func::Call { session: self, args: types, ret: result_type, variadic: false, want: None };
            let map_to_xml = |name: &str| self.user_functions()?.map_to_xml(self, name, arguments);
            let around = CallEnvironment { catalog: &*self.catalog, host: self.host, map_to_xml: &map_to_xml };
            return overrides::call(&call, function, arguments, &around);
        }
        self.user_functions()?.values(self, function, (types, result_type), arguments, false)
    }
}
