//! Loads the user-defined types of a catalog snapshot into [`crate::types::cache`].

use std::{collections::BTreeMap, sync::Arc};

use pg::{AnalyzerCatalog, ObjectKind, types::TypeSet};

pub use crate::types::cache::{end_transaction, in_same_session, in_session, is_domain, row};
use crate::{
    CatalogSnapshot,
    object::Object,
    types::{
        PgType, TypeRow,
        cache::{DatabaseTypes, ENTRIES, Entry, SESSION, Version, of_database, read_visible},
    },
};

/// The object kinds that a type definition can depend on.
const PARTS: [ObjectKind; 3] = [ObjectKind::Type, ObjectKind::Function, ObjectKind::Operator];

/// Loads the types of a database's newest committed catalog, and makes them visible to all sessions.
pub fn learn_committed(catalog: &CatalogSnapshot) {
    let database = of_database(catalog.searched().database);
    if database.committed.load_full().is_none_or(|known| !known.matches(catalog)) {
        database.committed.store(Some(database.learn(catalog, None)));
    }
}

/// Loads the user-defined types of `catalog`, which may include uncommitted DDL, into the type cache. If `catalog`
/// belongs to the current session's database, the session sees these types until its transaction ends.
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
    /// Returns the user-defined types of `catalog`, and caches them as the database's most recently loaded set. Builds
    /// the set only if no cached one matches. `own` is the session's cached set, with its uncommitted types.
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
    /// Builds the user-defined types of `catalog`. Reuses the entries of `earlier` for unchanged types, because each
    /// new `TypeRow` is leaked to get a `'static` lifetime.
    fn new(catalog: &CatalogSnapshot, earlier: Option<&Version>) -> Self {
        let (mut names, mut objects) = (AnalyzerCatalog::new(), BTreeMap::new());
        for schema in catalog.of_kind(ObjectKind::Schema).filter(|object| !object.is_gone()) {
            if let Err(error) = names.add_object(schema.id, &schema.statements, &schema.path) {
                tracing::error!(name = schema.name, %error, "a schema cannot be made of what was kept of it");
            }
        }
        for object in catalog.of_kind(ObjectKind::Type) {
            make(object.id, catalog, &mut names, &mut objects);
        }
        // Add the functions that domain constraints call indirectly.
        let functions = objects.values().filter(|object| object.kind == ObjectKind::Function);
        for called in crate::snapshot::callees::with_callees(functions, catalog) {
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
            // The PostgreSQL emulation (crate `pg`) models an extension's text-like type as a domain. Do not count that
            // as a real domain.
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

fn make(id: u32, catalog: &CatalogSnapshot, names: &mut AnalyzerCatalog, made: &mut BTreeMap<u32, Object>) {
    let Some(object) = catalog.object(id).filter(|object| PARTS.contains(&object.kind) && !made.contains_key(&id))
    else {
        return;
    };
    made.insert(id, Object::clone(object));
    // Find the operators that this object may use. Its dependencies list only the functions behind those operators.
    let functions =
        object.objects.iter().filter(|id| catalog.object(**id).is_some_and(|known| known.kind == ObjectKind::Function));
    let operators = functions.flat_map(|id| catalog.users_of(*id)).filter(|user| user.kind == ObjectKind::Operator);
    object
        .objects
        .iter()
        .chain(operators.map(|operator| &operator.id))
        .for_each(|needed| make(*needed, catalog, names, made));
    let configurations =
        object.objects.iter().filter_map(|id| catalog.object(*id)).filter(|own| own.kind.is_text_search());
    for part in crate::snapshot::callees::with_callees(configurations, catalog) {
        make(part.id, catalog, names, made);
        if names.object(part.id).is_none() {
            // If this fails, adding the object that needs the part fails too, and is logged.
            _ = names.add_schema(&part.schema).and_then(|()| names.add_object(part.id, &part.statements, &[]));
        }
    }
    let add = if object.tables.is_empty() { AnalyzerCatalog::add_object } else { AnalyzerCatalog::add_bare_domain };
    let added =
        names.add_schema(&object.schema).and_then(|()| add(names, id, &object.statements, object.statement_path()));
    if let Err(error) = added.and_then(|()| names.set_body_path(id, &object.path)) {
        tracing::error!(name = %object.name, error = %error.message(), "a type cannot be made of what was kept of it");
    }
}
