//! A session's cache of the catalogs that function bodies are analysed with, and of the statements of SQL functions.
//!
//! Each session has its own thread, so the cache is thread-local. It has one entry ([`RoutineCache`]) for each recent
//! statement that called functions. Statements with the same `AnalyzerCatalog` share an entry.

use std::{
    any::Any,
    cell::{Cell, OnceCell, RefCell},
    collections::BTreeSet,
    rc::Rc,
    sync::Arc,
};

use rupg_common::{Error, Result};
use rupg_func::Session;
use rupg_pgcatalog::builtin;

use super::plpgsql::{self, DynamicQueries, TypeCache};
use crate::{
    AnalyzerCatalog, Statement,
    analyze::{fold, sql_body::SqlBody},
    catalog::{authority::Authority, types},
    eval::Scalar,
    functions::host::{NestedStatement, StatementHost},
    oids,
    runtime::Runtime,
    tree,
};

/// The maximum number of `RoutineCache` per session. Each caches the compiled functions that one statement calls.
const MAX_ROUTINES: usize = 64;
/// The maximum number of `CatalogView`s in one `RoutineCache` cache. There is one per combination of catalog version, user
/// and search path, so functions with SECURITY DEFINER or SET clauses need several.
const MAX_VIEWS: usize = 6;

thread_local! {
    /// The caches of compiled functions for this thread's recent statements, most recently used first.
    static RECENT: RefCell<Vec<Rc<RoutineCache>>> = const { RefCell::new(Vec::new()) };
    static GENERATION: Cell<u64> = const { Cell::new(0) };
}

/// Empties this thread's cache of compiled functions and their analysed statements. Functions that are currently
/// running are not affected.
pub fn clear_function_cache() {
    drop(RECENT.take());
    plpgsql::clear_cache();
}

/// A cache of the user-defined functions that a statement calls, directly or indirectly. Statements with the same
/// `AnalyzerCatalog` share one such cache.
pub(super) struct RoutineCache {
    callers_names: Arc<AnalyzerCatalog>,
    /// Extra SQL texts whose objects must be loaded into the analyser's catalog: the code of DO blocks, and the names
    /// used by EXECUTE. Objects mentioned in function bodies are always loaded.
    extra_texts: RefCell<BTreeSet<String>>,
    /// The cached statements for each combination of catalog version, user and search path, most recently used first.
    views: RefCell<Vec<Rc<CatalogView>>>,
}

/// One version of the catalog, as seen by one user with one search path, and the statements analysed against it.
pub(super) struct CatalogView {
    key: CatalogViewKey,
    pub names: Arc<AnalyzerCatalog>,
    /// A number that identifies this `CatalogView` within the thread.
    pub generation: u64,
    pub types: TypeCache,
    pub dynamic_queries: DynamicQueries,
    pub sql_functions: RefCell<Vec<Rc<SqlFunction>>>,
}

/// Identifies the catalog version, user and search path for which a `CatalogView` is valid.
enum CatalogViewKey {
    Session(Arc<dyn Authority>),
    /// The key used when there is no session: just the search path.
    Path(Vec<String>),
}

/// A SQL function, specialised for particular argument types.
pub(super) struct SqlFunction {
    pub oid: u32,
    pub types: Vec<u32>,
    pub body: SqlBody,
    /// The `statement_timestamp()` of the client statement that first called this function.
    pub statement_start: i64,
    /// The statements of the body. Each is analysed when it first runs.
    pub statements: Vec<OnceCell<Rc<PreparedStatement>>>,
}

/// A statement of a function, ready to run.
pub(super) struct PreparedStatement {
    pub nested: NestedStatement,
    /// The compiled select list, if the statement is a SELECT with no other clause. It then runs without the executor.
    pub expressions: Option<Vec<Scalar>>,
    /// The types of the result's columns.
    pub types: Vec<u32>,
    /// The command's name if the statement writes or locks rows, which only a VOLATILE function may do.
    pub writing_command: Option<&'static str>,
}

impl PreparedStatement {
    pub(super) fn new(statement: Statement, runtime: &Runtime<'_>) -> Result<Rc<Self>> {
        PreparedStatement::prepare(statement, false, runtime)
    }

    /// Prepares a statement of a body, or with `is_dynamic` one of EXECUTE.
    pub(super) fn prepare(statement: Statement, is_dynamic: bool, runtime: &Runtime<'_>) -> Result<Rc<Self>> {
        let query = statement.query();
        let compile = |target: &tree::Target| fold::expression(target.expr.clone(), None, runtime).map(Scalar::new);
        let expressions =
            tree::is_select_list(query).then(|| query.targets.iter().map(compile).collect()).transpose()?;
        let is_call = query.funcs.iter().any(|oid| builtin::proc_by_oid(*oid).is_some_and(|row| row.kind == b'p'));
        Ok(Rc::new(PreparedStatement {
            expressions,
            types: statement.types().collect(),
            writing_command: statement.writing_command().or(is_call.then_some("CALL")),
            nested: NestedStatement { statement, is_dynamic, plans: OnceCell::new() },
        }))
    }
}

/// Moves the first matching entry to the front, and returns it.
fn move_to_front<T>(entries: &mut [Rc<T>], fits: impl Fn(&T) -> bool) -> Option<Rc<T>> {
    let at = entries.iter().position(|entry| fits(entry))?;
    entries[..=at].rotate_right(1);
    entries.first().cloned()
}

fn push_front<T>(entries: &mut Vec<Rc<T>>, entry: &Rc<T>, capacity: usize) {
    entries.truncate(capacity - 1);
    entries.insert(0, Rc::clone(entry));
}

impl RoutineCache {
    /// Returns the function cache for the calling statement. Without a session it lasts only as long as `caller`.
    pub(super) fn for_caller(caller: &Runtime<'_>) -> Result<Rc<Self>> {
        let names = caller.shared_catalog()?;
        let routines = caller.routine_cache.get_or_init(|| -> Rc<dyn Any> {
            if caller.host().statements().is_none() {
                return RoutineCache::new(names);
            }
            RECENT.with_borrow_mut(|recent| {
                move_to_front(recent, |cached| cached.serves_catalog(names)).unwrap_or_else(|| {
                    let routines = RoutineCache::new(names);
                    push_front(recent, &routines, MAX_ROUTINES);
                    routines
                })
            })
        });
        Rc::clone(routines).downcast().map_err(|_| Error::internal("a runtime has a foreign cache of functions"))
    }

    fn new(names: &Arc<AnalyzerCatalog>) -> Rc<Self> {
        let callers_names = Arc::clone(names);
        Rc::new(RoutineCache { callers_names, extra_texts: RefCell::default(), views: RefCell::default() })
    }

    /// Returns true if this cache serves statements that were analysed with the catalog `names`. Those are the
    /// statement that created the cache, and the statements in the bodies of the functions that it calls.
    fn serves_catalog(&self, names: &Arc<AnalyzerCatalog>) -> bool {
        Arc::ptr_eq(&self.callers_names, names)
            || self.views.borrow().iter().any(|view| Arc::ptr_eq(&view.names, names))
    }

    /// Ensures that analyser catalogs built from now on contain all objects mentioned in these SQL texts.
    pub(super) fn register_texts(&self, texts: impl IntoIterator<Item = String>) {
        for text in texts {
            if self.extra_texts.borrow_mut().insert(text) {
                self.views.borrow_mut().clear();
            }
        }
    }

    /// Returns the `CatalogView` (analyser catalog and cached statements) for the session's current catalog version,
    /// user and search path.
    pub(super) fn current_view(&self, runtime: &Runtime<'_>) -> Result<Rc<CatalogView>> {
        let viewer =
            runtime.host().authority().map_or_else(|| CatalogViewKey::Path(runtime.schemas()), CatalogViewKey::Session);
        let is_same = |view: &CatalogView| match (&view.key, &viewer) {
            (CatalogViewKey::Session(cached), CatalogViewKey::Session(now)) => Arc::ptr_eq(cached, now),
            (CatalogViewKey::Path(cached), CatalogViewKey::Path(now)) => cached == now,
            _ => false,
        };
        if let Some(view) = move_to_front(&mut self.views.borrow_mut(), is_same) {
            return Ok(view);
        }
        let mut names = Arc::clone(&self.callers_names);
        if let (Some(session), CatalogViewKey::Session(authority)) = (runtime.host().statements(), &viewer) {
            names = self.current_catalog(session)?;
            authority.role_names().install();
            // Replace the types registered on this thread with those of the new catalog, so that dropped types are
            // forgotten.
            types::install_catalog_types(&names);
        }
        let generation = GENERATION.replace(GENERATION.get() + 1);
        let view = Rc::new(CatalogView {
            key: viewer,
            names,
            generation,
            types: TypeCache::default(),
            dynamic_queries: DynamicQueries::default(),
            sql_functions: RefCell::default(),
        });
        push_front(&mut self.views.borrow_mut(), &view, MAX_VIEWS);
        Ok(view)
    }

    /// Returns an up-to-date `AnalyzerCatalog` for analysing the function bodies.
    ///
    /// If some function has a polymorphic or `record` argument, the calling statement may pass it a row of a system
    /// table or a `regclass`. In that case the catalog also gets the caller's system tables and the relation names for
    /// `regclass`.
    fn current_catalog(&self, session: &dyn StatementHost) -> Result<Arc<AnalyzerCatalog>> {
        let (callers, mut texts) =
            (self.callers_names.catalog(), Vec::from_iter(self.extra_texts.borrow().iter().cloned()));
        let is_open =
            |type_oid: &u32| *type_oid == rupg_types::oid::RECORD || rupg_analyze::types::is_polymorphic(*type_oid);
        let takes_any_type = callers.functions().any(|function| function.argtypes.iter().any(is_open));
        let relations = || callers.relations().filter(|_| takes_any_type);
        texts.extend(relations().any(|relation| relation.columns.is_empty()).then(|| "regclass".to_owned()));
        let mut names = session.routine_names(&self.callers_names, &texts)?;
        for place in
            relations().filter_map(|relation| oids::system_relation_index(relation.oid)?.checked_sub(oids::OWN))
        {
            if (place as usize) < crate::relations::all().len() {
                let names = Arc::make_mut(&mut names);
                names.add_relation_at(place as usize)?;
                names.invalidate_type_list();
            }
        }
        Ok(names)
    }
}
