//! The catalogs in which user-defined types are looked up by oid.
//!
//! An oid has a meaning only within one database. So each task that computes with user-defined types runs in a
//! [`TypeScope`], which gives it the committed types of its database, or those of its session's transaction. A task that
//! works for a session, such as a part of a columnar scan, shares the session's scope.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
};

use arc_swap::ArcSwapOption;
use parking_lot::RwLock;
use pg::catalog::{Catalog, TaskCatalogs};

pub use crate::types::cache::row;
use crate::{CatalogSnapshot, ReferencedRoutines, Table, TableDescriptor};

/// Up to this number of expressions, a table is so small that a copy for each costs little.
const FEW_EXPRESSIONS: usize = 4;

#[derive(Default)]
struct DatabaseTypes {
    id: u32,
    /// The versions of the catalog that may be in use, the oldest first. A value may outlive its type.
    versions: RwLock<Vec<Weak<CatalogSnapshot>>>,
    committed: ArcSwapOption<CatalogSnapshot>,
    /// The most recently loaded version.
    latest: ArcSwapOption<CatalogSnapshot>,
    /// Whether the gateway has evicted the database, so that its types can be freed once no session uses them.
    is_unloaded: AtomicBool,
}

impl DatabaseTypes {
    /// Returns a copy of `catalog` that the database's tasks may search for as long as it lives.
    fn publish(&self, catalog: &CatalogSnapshot) -> Arc<CatalogSnapshot> {
        let catalog = Arc::new(catalog.clone());
        let mut versions = self.versions.write();
        versions.retain(|version| version.strong_count() > 0);
        versions.push(Arc::downgrade(&catalog));
        catalog
    }

    fn live_versions(&self) -> Vec<Arc<dyn Catalog>> {
        let versions = self.versions.read();
        versions.iter().rev().filter_map(|version| Some(version.upgrade()? as Arc<dyn Catalog>)).collect()
    }
}

struct SessionTypes {
    database: Arc<DatabaseTypes>,
    uncommitted: ArcSwapOption<CatalogSnapshot>,
    /// The committed catalog with the session's local temporary objects, if it has any.
    temporary: ArcSwapOption<CatalogSnapshot>,
    /// The oids of the labels that the open transaction has added to enum types.
    new_labels: RwLock<Vec<u32>>,
}

impl SessionTypes {
    fn new(database: Arc<DatabaseTypes>, uncommitted: Option<Arc<CatalogSnapshot>>) -> Self {
        let uncommitted = ArcSwapOption::new(uncommitted);
        SessionTypes { database, uncommitted, temporary: ArcSwapOption::empty(), new_labels: RwLock::default() }
    }
}

static DATABASES: RwLock<BTreeMap<u32, Arc<DatabaseTypes>>> = RwLock::new(BTreeMap::new());

tokio::task_local! {
    static SESSION: Arc<SessionTypes>;
}

fn database_types(id: u32) -> Arc<DatabaseTypes> {
    pg::catalog::set_task_catalogs(TaskCatalogs {
        database: current_database,
        session: session_catalog,
        versions: || SESSION.try_with(|session| session.database.live_versions()).unwrap_or_default(),
    });
    let new = || Arc::new(DatabaseTypes { id, ..DatabaseTypes::default() });
    Arc::clone(DATABASES.write().entry(id).or_insert_with(new))
}

/// Runs the future `session` so that it sees the user-defined types of `database`, through a task-local variable.
pub fn in_session<F: Future>(database: u32, session: F) -> impl Future<Output = F::Output> {
    TypeScope::new(database).run(session)
}

/// Returns the oid of the database whose types the running task sees.
pub fn current_database() -> Option<u32> {
    SESSION.try_with(|session| session.database.id).ok()
}

/// The user-defined types that one session sees, for running further work with them.
#[derive(Clone)]
pub struct TypeScope(Arc<SessionTypes>);

impl std::fmt::Debug for TypeScope {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("TypeScope").field("database", &self.0.database.id).finish_non_exhaustive()
    }
}

impl TypeScope {
    /// Creates the scope for a new session of a database.
    pub fn new(database: u32) -> Self {
        TypeScope(Arc::new(SessionTypes::new(database_types(database), None)))
    }

    /// Creates a scope with the types of an earlier `catalog`, for decoding the rows that were written under it.
    pub fn of_past(catalog: &CatalogSnapshot) -> Self {
        let database = database_types(catalog.database_id());
        TypeScope(Arc::new(SessionTypes::new(database, Some(Arc::new(catalog.clone())))))
    }

    /// Returns the scope of the running task, if it has one.
    pub fn current() -> Option<Self> {
        SESSION.try_with(|session| TypeScope(Arc::clone(session))).ok()
    }

    /// Runs a future in this scope.
    pub fn run<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        SESSION.scope(self.0, work)
    }

    /// Calls `work` in this scope.
    pub fn call<T>(&self, work: impl FnOnce() -> T) -> T {
        SESSION.sync_scope(Arc::clone(&self.0), work)
    }
}

/// Calls `compile`, which compiles many expressions of `table`, in a scope whose catalog has that very descriptor.
/// Otherwise each expression would put a copy of the table into a catalog of its own.
pub fn with_table<T>(table: &Table, compile: impl FnOnce() -> T) -> T {
    if table.expressions().nth(FEW_EXPRESSIONS).is_none() {
        return compile();
    }
    let mut catalog = table.family.callable.catalog();
    if catalog.by_id(table.id).is_some_and(|stored| Arc::ptr_eq(stored, table)) {
        return compile();
    }

    catalog.put(Arc::clone(table));
    TypeScope::of_past(&catalog).call(compile)
}

/// Records that the current session has added the enum label with this oid. It cannot be used until the commit.
pub fn add_uncommitted_label(label: u32) {
    pg::kernel::set_uncommitted_label_test(|label| {
        SESSION.try_with(|session| session.new_labels.read().contains(&label)).unwrap_or(false)
    });
    _ = SESSION.try_with(|session| session.new_labels.write().push(label));
}

/// Discards the current session's uncommitted types, so that it sees the committed ones again.
#[inline]
pub fn end_transaction() {
    _ = SESSION.try_with(|session| {
        session.new_labels.write().clear();
        pg::catalog::set_current(None);
        if session.uncommitted.load().is_some() {
            session.uncommitted.store(None);
        }
    });
}

/// Makes the current session see the types of `catalog` until its transaction ends; the committed ones for `None`.
/// Returns the argument that undoes this.
pub fn replace_own(catalog: Option<Arc<CatalogSnapshot>>) -> Option<Arc<CatalogSnapshot>> {
    pg::catalog::set_current(None);
    SESSION.try_with(|session| session.uncommitted.swap(catalog)).ok()?
}

/// Returns the catalog whose types the current session sees.
fn visible_catalog() -> Option<Arc<CatalogSnapshot>> {
    let visible = |session: &Arc<SessionTypes>| {
        let own_catalog = session.uncommitted.load_full().or_else(|| session.temporary.load_full());
        own_catalog.or_else(|| session.database.committed.load_full())
    };
    SESSION.try_with(visible).ok()?
}

/// Makes the current session see the types of `catalog`, the committed one with its local temporary objects. `None`
/// means that it has no such objects any more.
pub fn learn_temporary(catalog: Option<&CatalogSnapshot>) {
    _ = SESSION.try_with(|session| {
        let known_version = session.temporary.load().as_deref().map(CatalogSnapshot::plan_version);
        if known_version != catalog.map(CatalogSnapshot::plan_version) {
            session.temporary.store(catalog.map(|catalog| session.database.publish(catalog)));
            pg::catalog::set_current(None);
        }
    });
}

/// Makes the types of a database's newest committed catalog visible to all sessions.
pub fn learn_committed(catalog: &CatalogSnapshot) {
    let database = database_types(catalog.searched().database);
    database.is_unloaded.store(false, Ordering::Relaxed);
    let previous = database.committed.load_full();
    if previous.as_ref().is_some_and(|previous| previous.generation() == catalog.generation()) {
        return;
    }

    // Work outside a session may still need the uncommitted types of a transaction, unless the commit has changed types.
    let keeps_latest = previous.zip(database.latest.load_full()).is_some_and(|(previous, latest)| {
        previous.type_generation() == catalog.type_generation() && latest.type_generation() != catalog.type_generation()
    });

    let catalog = database.publish(catalog);
    database.committed.store(Some(Arc::clone(&catalog)));
    if !keeps_latest {
        database.latest.store(Some(catalog));
    }
}

fn session_catalog() -> Option<Arc<dyn Catalog>> {
    visible_catalog().map(|catalog| catalog as Arc<dyn Catalog>)
}

/// Records that the gateway has evicted the database with this id, because it is dropped or idle.
pub(crate) fn mark_unloaded(database: u32) {
    database_types(database).is_unloaded.store(true, Ordering::Relaxed);
}

/// Frees the catalogs of the evicted databases that no task uses any more.
pub fn evict_dropped() {
    let is_unused = |_: &u32, types: &mut Arc<DatabaseTypes>| {
        types.is_unloaded.load(Ordering::Relaxed) && Arc::strong_count(types) == 1
    };
    // The variable frees the catalogs after the lock is released.
    let _evicted = Vec::from_iter(DATABASES.write().extract_if(.., is_unused));
}

/// Makes the types of `catalog` known, which may include uncommitted DDL. If `catalog` belongs to the current session's
/// database, the session sees these types until its transaction ends.
pub fn learn(catalog: &CatalogSnapshot) {
    let database = database_types(catalog.searched().database);
    let committed = database.committed.load_full();
    let has_same_types =
        committed.as_ref().is_some_and(|committed| committed.type_generation() == catalog.type_generation());
    let is_committed = has_same_types
        && (!catalog.private
            || committed.as_ref().is_some_and(|committed| committed.generation() == catalog.generation()));

    let uncommitted = (!is_committed).then(|| database.publish(catalog));
    if database.latest.load().as_ref().is_none_or(|latest| latest.type_generation() != catalog.type_generation()) {
        database.latest.store(Some(uncommitted.clone().unwrap_or_else(|| database.publish(catalog))));
    }

    _ = SESSION.try_with(|session| {
        if Arc::ptr_eq(&session.database, &database) {
            session.uncommitted.store(uncommitted);
            pg::catalog::set_current(None);
        }
    });
}

impl ReferencedRoutines {
    /// Returns a catalog for analysing the expressions: the one that the session or their database has learned last,
    /// with the versions of the functions, operators and relations that are listed here.
    pub fn catalog(&self) -> CatalogSnapshot {
        let session_catalog = visible_catalog().filter(|catalog| catalog.searched().database == self.database);
        let base = session_catalog.or_else(|| database_types(self.database).latest.load_full());
        let mut catalog = base.map(Arc::unwrap_or_clone).unwrap_or_default();
        catalog.search(crate::snapshot::SearchPathAndRole { database: self.database, ..Default::default() });

        for object in &self.objects {
            if catalog.object(object.id) != Some(object) {
                catalog.put_object(Arc::clone(object));
            }
        }
        for sequence in &self.sequences {
            if catalog.sequence(sequence.id) != Some(sequence) {
                catalog.put_sequence(Arc::clone(sequence));
            }
        }

        for (oid, schema, name) in &self.relations {
            // A `regclass` constant needs only the table's name.
            let is_table = catalog.object(*oid).is_none() && pg::oids::is_user_defined(*oid);
            if is_table && catalog.table(schema, name).is_none_or(|table| table.id != *oid) {
                let table = TableDescriptor::new(*oid, name, Vec::new(), Vec::new());
                catalog.put(Arc::new(TableDescriptor { schema: schema.clone(), ..table }));
            }
        }
        catalog
    }
}
