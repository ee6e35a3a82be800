//! The cache of the types that users have made: enums, domains, composite types, ranges.
//!
//! A session sees the committed version of its database's types, or its transaction's own version. Work outside of a session's
//! task, such as a scan over columns, finds a type by its oid in the form that was learned last.

use std::{collections::BTreeMap, sync::Arc};

use arc_swap::ArcSwapOption;
use parking_lot::RwLock;
use pg::{Names, ObjectKind, types::TypeSet};

use crate::{
    CatalogSnapshot,
    object::Object,
    types::{PgType, TypeRow},
};

/// What types are made of.
const PARTS: [ObjectKind; 3] = [ObjectKind::Type, ObjectKind::Function, ObjectKind::Operator];

/// The types of one catalog of one database.
struct Version {
    /// The descriptors of the types, and of the functions that domains call, by id.
    objects: BTreeMap<u32, Object>,
    entries: BTreeMap<u32, Arc<Entry>>,
    set: Arc<TypeSet>,
}

/// A type with its array, and a range with its multirange.
struct Entry {
    rows: Vec<&'static TypeRow>,
    is_domain: bool,
}

#[derive(Default)]
struct DatabaseTypes {
    committed: ArcSwapOption<Version>,
    /// The version that was learned last.
    latest: ArcSwapOption<Version>,
}

struct SessionTypes {
    database: Arc<DatabaseTypes>,
    uncommitted: ArcSwapOption<Version>,
}

static DATABASES: RwLock<BTreeMap<u32, Arc<DatabaseTypes>>> = RwLock::new(BTreeMap::new());
/// The entry that was learned last for each object id.
static ENTRIES: RwLock<BTreeMap<u32, Arc<Entry>>> = RwLock::new(BTreeMap::new());

tokio::task_local! {
    static SESSION: Arc<SessionTypes>;
}

fn of_database(id: u32) -> Arc<DatabaseTypes> {
    Arc::clone(DATABASES.write().entry(id).or_default())
}

/// Runs a session of the database with this id.
pub fn in_session<F: Future>(database: u32, session: F) -> impl Future<Output = F::Output> {
    SESSION
        .scope(Arc::new(SessionTypes { database: of_database(database), uncommitted: ArcSwapOption::empty() }), session)
}

/// Has `work` see the types of the running session, on whatever thread it is called.
pub fn in_same_session(work: impl FnOnce()) -> impl FnOnce() {
    let session = SESSION.try_with(Arc::clone).ok();
    move || match session {
        Some(session) => SESSION.sync_scope(session, work),
        None => work(),
    }
}

/// The running session sees the committed types again.
pub fn end_transaction() {
    _ = SESSION.try_with(|session| {
        if session.uncommitted.load().is_some() {
            session.uncommitted.store(None);
        }
    });
}

/// Reads the version that the running session sees.
fn read_visible<T>(read: impl FnOnce(&Version) -> T) -> Option<T> {
    let found = SESSION.try_with(|session| {
        let (own, committed) = (session.uncommitted.load(), session.database.committed.load());
        own.as_deref().or(committed.as_deref()).map(read)
    });
    found.ok().flatten()
}

fn entry(id: u32) -> Option<Arc<Entry>> {
    read_visible(|version| version.entries.get(&id).cloned()).flatten().or_else(|| ENTRIES.read().get(&id).cloned())
}

/// The object with this id is a domain.
pub fn is_domain(id: u32) -> bool {
    entry(id).is_some_and(|entry| entry.is_domain)
}

/// The row of a type.
pub fn row(oid: u32) -> Option<&'static TypeRow> {
    entry(pg::oids::object_of(oid)?)?.rows.iter().copied().find(|row| row.oid == oid)
}

/// Learns the types of a database's newest committed catalog, for all sessions.
pub fn learn_committed(catalog: &CatalogSnapshot) {
    let database = of_database(catalog.searched().database);
    if database.committed.load_full().is_none_or(|known| !known.matches(catalog)) {
        database.committed.store(Some(database.learn(catalog, None)));
    }
}

/// Learns the types of any catalog. If it is one of the running session's database, that session sees them until its transaction ends.
pub fn learn(catalog: &CatalogSnapshot) {
    let database = of_database(catalog.searched().database);
    let session = SESSION.try_with(Arc::clone).ok().filter(|session| Arc::ptr_eq(&session.database, &database));
    let version = database.learn(catalog, session.as_ref().and_then(|session| session.uncommitted.load_full()));
    if let Some(session) = session {
        let is_committed = database.committed.load_full().is_some_and(|known| Arc::ptr_eq(&known, &version));
        session.uncommitted.store((!is_committed).then_some(version));
    }
}

impl DatabaseTypes {
    /// Finds or builds the version of a catalog, and makes it the latest one. `own` is a further candidate.
    fn learn(&self, catalog: &CatalogSnapshot, own: Option<Arc<Version>>) -> Arc<Version> {
        let latest = self.latest.load_full();
        let mut candidates = [self.committed.load_full(), own, latest.clone()].into_iter().flatten();
        let known = candidates.find(|known| known.matches(catalog));
        let version = known.unwrap_or_else(|| Arc::new(Version::new(catalog, latest.as_deref())));
        if latest.is_none_or(|latest| !Arc::ptr_eq(&latest, &version)) {
            let mut entries = ENTRIES.write();
            entries.extend(version.entries.clone());
            self.latest.store(Some(Arc::clone(&version)));
            pg::types::learn(&version.set, || read_visible(|visible| Arc::clone(&visible.set)));
        }
        version
    }
}

impl Version {
    /// Unchanged types keep their entries of `earlier`, because rows are never freed.
    fn new(catalog: &CatalogSnapshot, earlier: Option<&Version>) -> Self {
        let (mut names, mut objects) = (Names::new(), BTreeMap::new());
        for schema in catalog.of_kind(ObjectKind::Schema).filter(|object| !object.is_gone()) {
            if let Err(error) = names.add_object(schema.id, &schema.statements, &schema.path) {
                tracing::error!(name = schema.name, %error, "a schema cannot be made of what was kept of it");
            }
        }
        for object in catalog.of_kind(ObjectKind::Type) {
            make(object.id, catalog, &mut names, &mut objects);
        }
        // What the functions of domains call in turn.
        let functions = objects.values().filter(|object| object.kind == ObjectKind::Function);
        for called in crate::callable::with_callees(functions, catalog) {
            make(called.id, catalog, &mut names, &mut objects);
        }
        let set = Arc::new(TypeSet::new(catalog.searched().database, names));
        let entries = BTreeMap::from_iter(catalog.of_kind(ObjectKind::Type).map(|object| {
            let unchanged = earlier.filter(|earlier| earlier.objects.get(&object.id) == Some(object));
            let kept = unchanged.and_then(|earlier| earlier.entries.get(&object.id).cloned());
            (object.id, kept.unwrap_or_else(|| Arc::new(Entry::new(object, &set))))
        }));
        Version { objects, entries, set }
    }

    fn matches(&self, catalog: &CatalogSnapshot) -> bool {
        catalog.of_kind(ObjectKind::Type).count() == self.entries.len()
            && self.objects.iter().all(|(id, known)| catalog.object(*id) == Some(known))
    }
}

impl Entry {
    fn new(object: &Object, set: &TypeSet) -> Self {
        let mut entry = Entry { rows: Vec::new(), is_domain: false };
        for (found, sql_name) in set.rows(object.id) {
            // The crate `pg` builds the text type of an extension as a domain.
            entry.is_domain |= found.kind == b'd' && object.extension.is_none();
            entry.rows.push(Box::leak(Box::new(TypeRow {
                pg_type: PgType::Other(found.oid),
                oid: found.oid,
                array_oid: found.array,
                name: found.name,
                sql_name: sql_name.leak(),
                len: found.len,
                category: char::from(found.category),
            })));
        }
        entry
    }
}

fn make(id: u32, catalog: &CatalogSnapshot, names: &mut Names, made: &mut BTreeMap<u32, Object>) {
    let Some(object) = catalog.object(id).filter(|object| PARTS.contains(&object.kind) && !made.contains_key(&id))
    else {
        return;
    };
    made.insert(id, Object::clone(object));
    // A type depends on the function behind an operator, and not on the operator.
    let functions =
        object.objects.iter().filter(|id| catalog.object(**id).is_some_and(|known| known.kind == ObjectKind::Function));
    let operators = functions.flat_map(|id| catalog.users_of(*id)).filter(|user| user.kind == ObjectKind::Operator);
    object
        .objects
        .iter()
        .chain(operators.map(|operator| &operator.id))
        .for_each(|needed| make(*needed, catalog, names, made));
    let add = if object.tables.is_empty() { Names::add_object } else { Names::add_bare_domain };
    let added =
        names.add_schema(&object.schema).and_then(|()| add(names, id, &object.statements, object.statement_path()));
    if let Err(error) = added.and_then(|()| names.set_body_path(id, &object.path)) {
        tracing::error!(name = %object.name, error = %error.message(), "a type cannot be made of what was kept of it");
    }
}
