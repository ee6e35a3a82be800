//! Look-ups by oid for code that has no catalog at hand: the planner, `eval`, and the input and output of values.
//!
//! They read the built-in rows, or else the thread's current catalog. Values are also decoded outside sessions, so a
//! row that the current catalog lacks is searched in the catalogs that were [published](publish), the newest first.

use std::{
    cell::RefCell,
    sync::{
        Arc, OnceLock, PoisonError, RwLock, Weak,
        atomic::{AtomicU64, Ordering},
    },
};

use super::{builtin, lookup::Catalog, memory::MemoryCatalog, row::*};

thread_local! {
    /// The current catalog, with the value of [`type_generation`] when it was set.
    static CURRENT: RefCell<Option<(Arc<dyn Catalog>, u64)>> = const { RefCell::new(None) };
}

/// The published catalogs, the oldest first.
static PUBLISHED: RwLock<Vec<Weak<dyn Catalog>>> = RwLock::new(Vec::new());
/// The [`Catalog::type_generation`] that was published last.
static LAST_TYPES: AtomicU64 = AtomicU64::new(0);
/// How often a catalog with other types than the previous one was published.
static TYPE_CHANGES: AtomicU64 = AtomicU64::new(0);

/// A callback that returns the catalog of the session that runs on this thread.
pub type SessionCatalog = fn() -> Option<Arc<dyn Catalog>>;

static SESSION_CATALOG: OnceLock<SessionCatalog> = OnceLock::new();

/// Makes `catalog` the thread's current catalog, and returns the previous one.
pub fn set_current(catalog: Option<Arc<dyn Catalog>>) -> Option<Arc<dyn Catalog>> {
    let tagged = catalog.map(|catalog| (catalog, type_generation()));
    CURRENT.try_with(|current| current.replace(tagged)).ok().flatten().map(|(previous, _)| previous)
}

/// Makes `catalog` the thread's current catalog, unless it is that already. This is cheap enough to do for each row.
#[inline]
pub(crate) fn keep_current(catalog: &Arc<dyn Catalog>) {
    let is_same = |(installed, _): &(Arc<dyn Catalog>, u64)| Arc::ptr_eq(installed, catalog);
    if CURRENT.try_with(|current| current.borrow().as_ref().is_some_and(is_same)) != Ok(true) {
        set_current(Some(Arc::clone(catalog)));
    }
}

/// Calls `work` with `catalog` as the thread's current catalog, and then restores the previous one.
pub fn with_current<T>(catalog: &Arc<dyn Catalog>, work: impl FnOnce() -> T) -> T {
    let previous = CURRENT.replace(Some((Arc::clone(catalog), type_generation())));
    let result = work();
    CURRENT.set(previous);
    result
}

/// Returns the thread's current catalog, or else that of its session, or else one with only the built-in objects.
pub fn current() -> Arc<dyn Catalog> {
    let thread_catalog = CURRENT.with_borrow(Clone::clone).map(|(catalog, _)| catalog);
    thread_catalog.or_else(session_catalog).unwrap_or_else(MemoryCatalog::builtin)
}

/// Returns the [`Catalog::generation`] of [`current`], without touching a reference count that threads share.
pub(crate) fn current_generation() -> u64 {
    let thread_generation = CURRENT.with_borrow(|installed| Some(installed.as_ref()?.0.generation()));
    thread_generation.unwrap_or_else(|| current().generation())
}

fn session_catalog() -> Option<Arc<dyn Catalog>> {
    SESSION_CATALOG.get().and_then(|session| session())
}

/// Returns a number that changes whenever the types or functions that the session sees change. Outside a session it
/// changes with those of any database.
pub fn type_generation() -> u64 {
    // The two sources must not give the same number.
    session_catalog()
        .map_or_else(|| TYPE_CHANGES.load(Ordering::Acquire) * 2 + 1, |catalog| catalog.type_generation() * 2)
}

/// Offers a catalog to all threads, for as long as it lives. `session` is asked before the published catalogs.
pub fn publish(catalog: &Arc<dyn Catalog>, session: SessionCatalog) {
    SESSION_CATALOG.get_or_init(|| session);
    let mut published = PUBLISHED.write().unwrap_or_else(PoisonError::into_inner);
    published.retain(|other| other.strong_count() > 0 && !std::ptr::addr_eq(other.as_ptr(), Arc::as_ptr(catalog)));
    published.push(Arc::downgrade(catalog));
    if LAST_TYPES.swap(catalog.type_generation(), Ordering::Relaxed) != catalog.type_generation() {
        TYPE_CHANGES.fetch_add(1, Ordering::Release);
    }
}

/// Returns the first answer of the current, the session's and the published catalogs. The current catalog is asked
/// last if types have changed since it was set, because it may be left over from an earlier statement.
pub fn search<T>(find: impl Fn(&Arc<dyn Catalog>) -> Option<T>) -> Option<T> {
    let thread_catalog = CURRENT.with_borrow(Clone::clone);
    let is_fresh = thread_catalog.as_ref().is_some_and(|(_, generation)| *generation == type_generation());
    let in_current = |is_due: bool| find(&thread_catalog.as_ref().filter(|_| is_due)?.0);
    let in_published = || {
        let published = PUBLISHED.read().unwrap_or_else(PoisonError::into_inner).clone();
        published.iter().rev().find_map(|catalog| find(&catalog.upgrade()?))
    };
    in_current(is_fresh).or_else(|| find(&session_catalog()?)).or_else(in_published).or_else(|| in_current(!is_fresh))
}

/// Like [`search`], for the row with this oid, which is not built in.
fn user<T>(oid: u32, find: impl Fn(&Arc<dyn Catalog>) -> Option<T>) -> Option<T> {
    if (crate::oids::FLAREDB..crate::oids::OWN_FUNCTIONS).contains(&oid) { search(find) } else { None }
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
