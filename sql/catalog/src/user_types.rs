//! The catalogs in which user-defined types are looked up by oid.
//!
//! A session sees its database's committed types, or those of its own transaction. Work outside a session's task, such
//! as a columnar scan, gets the most recently learned definition.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use arc_swap::ArcSwapOption;
use parking_lot::RwLock;
use pg::catalog::Catalog;

pub use crate::types::cache::row;
use crate::{CatalogSnapshot, ReferencedRoutines, TableDescriptor};

#[derive(Default)]
struct DatabaseTypes {
    committed: ArcSwapOption<CatalogSnapshot>,
    /// The most recently loaded version.
    latest: ArcSwapOption<CatalogSnapshot>,
    /// Whether the database was dropped, so that its types can be freed once no session uses them.
    is_dropped: AtomicBool,
}

struct SessionTypes {
    database: Arc<DatabaseTypes>,
    uncommitted: ArcSwapOption<CatalogSnapshot>,
    /// The oids of the labels that the open transaction has added to enum types.
    new_labels: RwLock<Vec<u32>>,
}

impl SessionTypes {
    fn new(database: Arc<DatabaseTypes>, uncommitted: Option<Arc<CatalogSnapshot>>) -> Self {
        SessionTypes { database, uncommitted: ArcSwapOption::new(uncommitted), new_labels: RwLock::default() }
    }
}

static DATABASES: RwLock<BTreeMap<u32, Arc<DatabaseTypes>>> = RwLock::new(BTreeMap::new());

tokio::task_local! {
    static SESSION: Arc<SessionTypes>;
}

fn database_types(id: u32) -> Arc<DatabaseTypes> {
    Arc::clone(DATABASES.write().entry(id).or_default())
}

/// Runs the future `session` so that it sees the user-defined types of `database`, through a task-local variable.
pub fn in_session<F: Future>(database: u32, session: F) -> impl Future<Output = F::Output> {
    SESSION.scope(Arc::new(SessionTypes::new(database_types(database), None)), session)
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

/// Returns the catalog whose types the current session sees.
fn visible_catalog() -> Option<Arc<CatalogSnapshot>> {
    SESSION
        .try_with(|session| session.uncommitted.load_full().or_else(|| session.database.committed.load_full()))
        .ok()?
}

/// Makes the types of a database's newest committed catalog visible to all sessions.
pub fn learn_committed(catalog: &CatalogSnapshot) {
    let database = database_types(catalog.searched().database);
    database.is_dropped.store(false, Ordering::Relaxed);
    let previous = database.committed.load_full();
    if previous.as_ref().is_some_and(|previous| previous.generation() == catalog.generation()) {
        return;
    }

    // Work outside a session may still need the uncommitted types of a transaction, unless the commit has changed types.
    let keeps_latest = previous.zip(database.latest.load_full()).is_some_and(|(previous, latest)| {
        previous.type_generation() == catalog.type_generation() && latest.type_generation() != catalog.type_generation()
    });

    let catalog = publish(catalog);
    database.committed.store(Some(Arc::clone(&catalog)));
    match database.latest.load_full().filter(|_| keeps_latest) {
        Some(latest) => pg::catalog::publish(&(latest as Arc<dyn Catalog>), session_catalog),
        None => database.latest.store(Some(catalog)),
    }
}

fn session_catalog() -> Option<Arc<dyn Catalog>> {
    visible_catalog().map(|catalog| catalog as Arc<dyn Catalog>)
}

fn publish(catalog: &CatalogSnapshot) -> Arc<CatalogSnapshot> {
    let catalog = Arc::new(catalog.clone());
    pg::catalog::publish(&(Arc::clone(&catalog) as Arc<dyn Catalog>), session_catalog);
    catalog
}

/// Records that the database with this id was dropped.
pub(crate) fn mark_dropped(database: u32) {
    database_types(database).is_dropped.store(true, Ordering::Relaxed);
}

/// Frees the catalogs of the dropped databases that no session uses any more.
pub fn evict_dropped() {
    let is_unused = |_: &u32, types: &mut Arc<DatabaseTypes>| {
        types.is_dropped.load(Ordering::Relaxed) && Arc::strong_count(types) == 1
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

    let uncommitted = (!is_committed).then(|| publish(catalog));
    if database.latest.load().as_ref().is_none_or(|latest| latest.type_generation() != catalog.type_generation()) {
        database.latest.store(Some(uncommitted.clone().unwrap_or_else(|| publish(catalog))));
    }

    _ = SESSION.try_with(|session| {
        if Arc::ptr_eq(&session.database, &database) {
            session.uncommitted.store(uncommitted);
            pg::catalog::set_current(None);
        }
    });
}

/// The user-defined types of an earlier catalog, for decoding the rows that were written under it. No session sees them.
#[derive(Clone)]
pub struct PastTypes(Arc<SessionTypes>);

impl PastTypes {
    /// Takes the types of a database's `catalog`.
    pub fn new(catalog: &CatalogSnapshot) -> Self {
        let database = database_types(catalog.searched().database);
        PastTypes(Arc::new(SessionTypes::new(database, Some(Arc::new(catalog.clone())))))
    }

    /// Runs `work` so that it sees these types in place of the session's.
    pub fn scope<T>(&self, work: impl FnOnce() -> T) -> T {
        SESSION.sync_scope(Arc::clone(&self.0), work)
    }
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
            if let Some(id) =
                pg::oids::id_of(*oid).filter(|id| catalog.table(schema, name).is_none_or(|table| table.id != *id))
            {
                let table = TableDescriptor::new(id, name, Vec::new(), Vec::new());
                catalog.put(Arc::new(TableDescriptor { schema: schema.clone(), ..table }));
            }
        }
        catalog
    }
}
