//! A session's cache of what it has analysed in the bodies of functions.
//!
//! A thread that has run a function serves no other session, so the cache is thread-local. It has one entry, a [`AnalysisContext`], for each
//! recent combination of catalog version, user and search path.

use std::{
    any::Any,
    cell::{Cell, OnceCell, RefCell},
    collections::{BTreeMap, HashMap},
    rc::Rc,
    sync::Arc,
};

use pg::{
    Catalog, Error, Result, Runtime, Statement, authority::Authority, catalog::FunctionKind, eval::Scalar, fold,
    host::NestedStatement, tree,
};

use super::{
    callee::Callee,
    plpgsql::{self, DynamicQueryCache, TypeCache},
    sql::SqlFunction,
};

/// The maximum number of `AnalysisContext`s in one `RoutineCache`. There is one per combination of catalog version,
/// user and search path, so functions with SECURITY DEFINER or SET clauses need several.
const MAX_ANALYSIS_CONTEXTS: usize = 12;

thread_local! {
    /// The cache of the session that runs on this thread.
    static SESSION_CACHE: Rc<RoutineCache> = Rc::default();
    static GENERATION: Cell<u64> = const { Cell::new(0) };
}

/// Empties this thread's cache of compiled functions and their analysed statements. Functions that are currently
/// running are not affected.
pub(super) fn clear_session_cache() {
    drop(SESSION_CACHE.with(|cache| cache.analysis_contexts.take()));
    plpgsql::clear_cache();
}

/// The analysed statements of functions.
#[derive(Default)]
pub(super) struct RoutineCache {
    /// The cached statements for each combination of catalog version, user and search path, most recently used first.
    analysis_contexts: RefCell<Vec<Rc<AnalysisContext>>>,
}

/// One version of the catalog, as seen by one user with one search path, and the statements analysed against it.
pub(super) struct AnalysisContext {
    validity_key: AnalysisContextKey,
    pub catalog: Arc<dyn Catalog>,
    /// A number that identifies this `AnalysisContext` within the thread.
    pub generation: u64,
    pub types: TypeCache,
    pub dynamic_queries: DynamicQueryCache,
    /// The forms of each function in SQL, by its oid.
    pub sql_functions: RefCell<HashMap<u32, Vec<Rc<SqlFunction>>>>,
    /// The functions that were looked up here, by oid.
    callees: RefCell<BTreeMap<u32, Rc<Callee>>>,
}

/// Identifies the catalog version, user and search path for which a `AnalysisContext` is valid.
enum AnalysisContextKey {
    Session(Arc<dyn Authority>),
    /// The key used when there is no session: just the search path.
    Path(Vec<String>),
}

impl AnalysisContext {
    /// Looks up a function in this context's catalog.
    pub(super) fn callee(&self, oid: u32) -> Option<Rc<Callee>> {
        if let Some(callee) = self.callees.borrow().get(&oid) {
            return Some(Rc::clone(callee));
        }

        let callee = Callee::new(self.catalog.function(oid)?);
        self.callees.borrow_mut().insert(oid, Rc::clone(&callee));
        Some(callee)
    }
}

/// A statement of a function, ready to run.
pub(super) struct PreparedStatement {
    pub nested: NestedStatement,
    /// The compiled select list, if the statement is a SELECT with no other clause. It then runs without the executor.
    pub expressions: Option<Vec<Scalar>>,
    /// The command's name if the statement writes or locks rows, which only a VOLATILE function may do.
    pub writing_command: Option<&'static str>,
}

impl PreparedStatement {
    pub(super) fn new(statement: Statement, text: &str, runtime: &Runtime<'_>) -> Result<Rc<Self>> {
        let is_dynamic = false;
        PreparedStatement::prepare(statement, text, is_dynamic, runtime)
    }

    /// Prepares a statement of a body, or with `is_dynamic` one of EXECUTE. Fails with 42501 if a privilege is missing.
    pub(super) fn prepare(
        statement: Statement,
        text: &str,
        is_dynamic: bool,
        runtime: &Runtime<'_>,
    ) -> Result<Rc<Self>> {
        statement.check_privileges()?;
        register_user_types_with_kernels(&statement);

        let query = statement.query();
        // A SELECT with nothing but a select list is compiled here, and later runs without a plan. It then has no
        // snapshot of its own, which it could describe.
        let mut expressions = None;
        if tree::is_select_list(query) {
            let folded = query.targets.iter().map(|target| fold::expression(target.expr.clone(), None, runtime));
            let folded = folded.collect::<Result<Vec<_>>>()?;
            if !folded.iter().any(describes_snapshot) {
                expressions = Some(folded.into_iter().map(Scalar::new).collect());
            }
        }

        // A procedure may write, so its CALL counts as a writing command.
        let is_call = statement.function_oids().iter().any(|oid| {
            statement.catalog().function(*oid).is_some_and(|function| function.kind == FunctionKind::Procedure)
        });

        Ok(Rc::new(PreparedStatement {
            expressions,
            writing_command: statement.writing_command().or(is_call.then_some("CALL")),
            nested: NestedStatement { statement, text: text.to_owned(), is_dynamic, plans: OnceCell::new() },
        }))
    }
}

/// Returns whether an expression calls `pg_current_snapshot()` or `txid_current_snapshot()`.
fn describes_snapshot(expr: &tree::Expr) -> bool {
    let is_call = |expr: &tree::Expr| match &expr.kind {
        tree::ExprKind::Func(call) => {
            tree::function(call.oid).is_some_and(|function| function.name.ends_with("_current_snapshot"))
        }
        _ => false,
    };
    expr.find_local(&is_call).is_some()
}

/// Makes the user-defined types of a statement known to the kernels, for evaluating its expressions directly.
#[inline]
pub(super) fn register_user_types_with_kernels(statement: &Statement) {
    for type_oid in statement.user_types().iter().copied() {
        pg::kernel::register_type(type_oid);
    }
}

impl RoutineCache {
    /// Returns the cache for the calling statement. Without a session it lasts only as long as `caller`.
    pub(super) fn for_calling_statement(caller: &Runtime<'_>) -> Result<Rc<Self>> {
        if caller.host().statements().is_some() {
            return Ok(SESSION_CACHE.with(Rc::clone));
        }

        let routines = caller.routine_cache.get_or_init(|| -> Rc<dyn Any> { Rc::new(RoutineCache::default()) });
        Rc::clone(routines).downcast().map_err(|_| Error::internal("a runtime has a foreign cache of functions"))
    }

    /// Returns the entry for the session's current catalog version, user and search path.
    pub(super) fn current_analysis_context(&self, runtime: &Runtime<'_>) -> Result<Rc<AnalysisContext>> {
        // With a session, one `authority` object stands for a catalog version, user and search path together.
        if let Some(session) = runtime.host().statements()
            && let Some(latest) = self.analysis_contexts.borrow().first()
            && matches!(&latest.validity_key, AnalysisContextKey::Session(cached) if session.has_authority(cached))
        {
            return Ok(Rc::clone(latest));
        }
        self.find_or_create_analysis_context(runtime)
    }

    fn find_or_create_analysis_context(&self, runtime: &Runtime<'_>) -> Result<Rc<AnalysisContext>> {
        let session = runtime.host().statements().zip(runtime.host().authority());
        let key = match &session {
            Some((_, authority)) => AnalysisContextKey::Session(Arc::clone(authority)),
            None => AnalysisContextKey::Path(runtime.schemas()),
        };

        let is_same = |view: &Rc<AnalysisContext>| match (&view.validity_key, &key) {
            (AnalysisContextKey::Session(cached), AnalysisContextKey::Session(now)) => Arc::ptr_eq(cached, now),
            (AnalysisContextKey::Path(cached), AnalysisContextKey::Path(now)) => {
                cached == now && Arc::ptr_eq(&view.catalog, runtime.catalog())
            }
            _ => false,
        };

        let mut views = self.analysis_contexts.borrow_mut();
        if let Some(index) = views.iter().position(is_same) {
            // Move the entry to the front, so that the least recently used one is dropped first.
            views[..=index].rotate_right(1);
            return Ok(Rc::clone(&views[0]));
        }

        // No entry matches, so create one. It replaces the least recently used if the cache is full.
        let catalog = match session {
            Some((session, authority)) => {
                authority.role_names().install();
                session.catalog()?
            }
            None => Arc::clone(runtime.catalog()),
        };
        let view = Rc::new(AnalysisContext {
            validity_key: key,
            catalog,
            generation: GENERATION.replace(GENERATION.get() + 1),
            types: TypeCache::default(),
            dynamic_queries: DynamicQueryCache::default(),
            sql_functions: RefCell::default(),
            callees: RefCell::default(),
        });

        views.truncate(MAX_ANALYSIS_CONTEXTS - 1);
        views.insert(0, Rc::clone(&view));
        Ok(view)
    }
}
