//! Look-ups by oid for code that has no catalog at hand: the planner, `eval`, and the input and output of values.
//!
//! They read the built-in rows, or else the thread's current catalog, or else the catalogs of the running task's
//! database. An oid has a meaning only within one database, so nothing of another database is ever searched.

use std::{
    cell::RefCell,
    sync::{Arc, OnceLock},
};

use super::{builtin, lookup::Catalog, memory::MemoryCatalog, row::*};
use crate::oids;

/// A thread's current catalog, with the state of the task that has set it.
#[derive(Clone)]
struct CurrentCatalog {
    catalog: Arc<dyn Catalog>,
    database: Option<u32>,
    type_generation: u64,
}

impl CurrentCatalog {
    fn new(catalog: Arc<dyn Catalog>) -> Self {
        CurrentCatalog { catalog, database: task_database(), type_generation: type_generation() }
    }

    /// Returns false if the catalog is left over from a task of another database that ran on this thread.
    fn is_visible(&self) -> bool {
        self.database == task_database()
    }
}

thread_local! {
    static CURRENT: RefCell<Option<CurrentCatalog>> = const { RefCell::new(None) };
}

/// The callbacks that tell about the running task. Outside any database, they return nothing.
#[derive(Clone, Copy, Debug)]
pub struct TaskCatalogs {
    /// Returns the oid of the task's database.
    pub database: fn() -> Option<u32>,
    /// Returns the catalog that the task's session sees.
    pub session: fn() -> Option<Arc<dyn Catalog>>,
    /// Returns the versions of the database's catalog that are in use, the newest first.
    pub versions: fn() -> Vec<Arc<dyn Catalog>>,
}

static TASK_CATALOGS: OnceLock<TaskCatalogs> = OnceLock::new();

/// Sets the process's callbacks. Only the first call has an effect.
pub fn set_task_catalogs(callbacks: TaskCatalogs) {
    TASK_CATALOGS.get_or_init(|| callbacks);
}

/// Returns the oid of the running task's database, if it has one.
pub(crate) fn task_database() -> Option<u32> {
    (TASK_CATALOGS.get()?.database)()
}

fn session_catalog() -> Option<Arc<dyn Catalog>> {
    (TASK_CATALOGS.get()?.session)()
}

/// Makes `catalog` the thread's current catalog, and returns the previous one.
pub fn set_current(catalog: Option<Arc<dyn Catalog>>) -> Option<Arc<dyn Catalog>> {
    let new = catalog.map(CurrentCatalog::new);
    let previous = CURRENT.try_with(|current| current.replace(new)).ok().flatten();
    previous.filter(CurrentCatalog::is_visible).map(|previous| previous.catalog)
}

/// Makes `catalog` the thread's current catalog, unless it is that already. This is cheap enough to do for each row.
#[inline]
pub(crate) fn keep_current(catalog: &Arc<dyn Catalog>) {
    if !is_current(catalog) {
        set_current(Some(Arc::clone(catalog)));
    }
}

/// Returns whether `catalog` is the thread's current catalog.
#[inline]
pub(crate) fn is_current(catalog: &Arc<dyn Catalog>) -> bool {
    let is_same = |current: &CurrentCatalog| Arc::ptr_eq(&current.catalog, catalog);
    CURRENT.try_with(|current| current.borrow().as_ref().is_some_and(is_same)) == Ok(true)
}

/// Calls `work` with `catalog` as the thread's current catalog, and then restores the previous one.
pub fn with_current<T>(catalog: &Arc<dyn Catalog>, work: impl FnOnce() -> T) -> T {
    let previous = CURRENT.replace(Some(CurrentCatalog::new(Arc::clone(catalog))));
    let result = work();
    CURRENT.set(previous);
    result
}

fn thread_catalog() -> Option<CurrentCatalog> {
    CURRENT.with_borrow(|current| current.as_ref().filter(|current| current.is_visible()).cloned())
}

/// Returns the thread's current catalog, or else that of its session, or else one with only the built-in objects.
pub fn current() -> Arc<dyn Catalog> {
    thread_catalog().map(|current| current.catalog).or_else(session_catalog).unwrap_or_else(MemoryCatalog::builtin)
}

/// Returns the catalog of the running task's session, which has that session's latest changes, or else [`current`].
pub(crate) fn of_session() -> Arc<dyn Catalog> {
    session_catalog().unwrap_or_else(current)
}

/// Returns the [`Catalog::generation`] of [`current`], without touching a reference count that threads share.
pub(crate) fn current_generation() -> u64 {
    let thread_generation = CURRENT
        .with_borrow(|current| Some(current.as_ref().filter(|current| current.is_visible())?.catalog.generation()));
    thread_generation.unwrap_or_else(|| current().generation())
}

/// Returns a number that changes whenever the types or functions that the session sees change. It is 0 outside one.
pub fn type_generation() -> u64 {
    session_catalog().map_or(0, |catalog| catalog.type_generation() + 1)
}

/// Returns the first answer of the current catalog, the session's, and the other versions of its database's. The current
/// catalog is asked last if types have changed since it was set, because it may be left over from an earlier statement.
pub fn search<T>(find: impl Fn(&Arc<dyn Catalog>) -> Option<T>) -> Option<T> {
    let current = thread_catalog();
    let is_fresh = current.as_ref().is_some_and(|current| current.type_generation == type_generation());
    let in_current = |is_due: bool| find(&current.as_ref().filter(|_| is_due)?.catalog);
    let in_versions = || (TASK_CATALOGS.get()?.versions)().iter().find_map(&find);
    in_current(is_fresh).or_else(|| find(&session_catalog()?)).or_else(in_versions).or_else(|| in_current(!is_fresh))
}

/// Like [`search`], for the row with this oid, which is not built in.
fn user<T>(oid: u32, find: impl Fn(&Arc<dyn Catalog>) -> Option<T>) -> Option<T> {
    if oid >= oids::FLAREDB && (oid < oids::OWN_FUNCTIONS || oids::is_user_defined(oid)) { search(find) } else { None }
}

/// Returns a catalog that has the type with this oid. For a built-in type it is [`current`].
pub fn catalog_of_type(oid: u32) -> Arc<dyn Catalog> {
    user(oid, |catalog| catalog.type_of(oid).map(|_| Arc::clone(catalog))).unwrap_or_else(current)
}

/// Looks up a collation.
pub fn collation(oid: u32) -> Option<Arc<Collation>> {
    current().collation(oid).or_else(|| user(oid, |catalog| catalog.collation(oid)))
}

/// Returns the type and modifier below all domains. Another type is returned unchanged.
pub fn base_type(mut oid: u32, mut typmod: i32) -> (u32, i32) {
    while let Some(row) = type_of(oid)
        && let Some(domain) = row.domain()
    {
        oid = domain.base;
        typmod = domain.typmod;
    }
    (oid, typmod)
}

/// Returns the relation that has the fields of a composite type, or of a domain over one.
pub fn fields(type_oid: u32) -> Option<Arc<Relation>> {
    relation(type_of(base_type(type_oid, -1).0)?.relation()?)
}

/// Looks up a type.
pub fn type_of(oid: u32) -> Option<Arc<Type>> {
    builtin::type_of(oid).or_else(|| user(oid, |catalog| catalog.type_of(oid)))
}

/// Looks up a function, procedure or aggregate.
pub fn function(oid: u32) -> Option<Arc<Function>> {
    builtin::function(oid)
        .or_else(|| super::extension_types::helper_function(oid))
        .or_else(|| user(oid, |catalog| catalog.function(oid)))
}

/// Looks up an aggregate by the oid of its function.
pub fn aggregate(oid: u32) -> Option<Arc<Aggregate>> {
    builtin::aggregate(oid).or_else(|| user(oid, |catalog| catalog.aggregate(oid)))
}

/// Looks up an operator.
pub fn operator(oid: u32) -> Option<Arc<Operator>> {
    builtin::operator(oid).or_else(|| user(oid, |catalog| catalog.operator(oid)))
}

/// Looks up an operator class.
pub fn operator_class(oid: u32) -> Option<Arc<OperatorClass>> {
    builtin::operator_class(oid).or_else(|| user(oid, |catalog| catalog.operator_class(oid)))
}

/// Looks up a relation.
pub fn relation(oid: u32) -> Option<Arc<Relation>> {
    builtin::relation(oid).or_else(|| user(oid, |catalog| catalog.relation(oid)))
}
