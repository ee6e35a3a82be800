//! Loads the user-defined types of a catalog snapshot into [`crate::types::cache`].

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering},
};

use pg::{AnalyzerCatalog, ObjectKind, types::TypeSet};

pub use crate::types::cache::{add_uncommitted_label, end_transaction, in_same_session, in_session, is_domain, row};
use crate::{
    CatalogSnapshot, Table,
    object::Object,
    types::{
        PgType, TypeRow,
        cache::{
            DATABASES, DatabaseTypes, ENTRIES, RowType, SESSION, SessionTypes, TypeRows, TypeSnapshot, database_types,
            with_visible_types,
        },
    },
};

/// The object kinds that a type definition can depend on.
const PARTS: [ObjectKind; 4] = [ObjectKind::Collation, ObjectKind::Type, ObjectKind::Function, ObjectKind::Operator];

/// Loads the types of a database's newest committed catalog, and makes them visible to all sessions.
pub fn learn_committed(catalog: &CatalogSnapshot) {
    let database = database_types(catalog.searched().database);
    database.is_dropped.store(false, Ordering::Relaxed);
    let tables = row_type_tables(catalog);
    if database.committed.load_full().is_none_or(|committed| !committed.matches(catalog, &tables)) {
        database.committed.store(Some(database.load_types(catalog, &tables, None)));
    }
}

/// Records that the database with this id was dropped.
pub(crate) fn mark_dropped(database: u32) {
    database_types(database).is_dropped.store(true, Ordering::Relaxed);
}

/// Frees the types of the dropped databases that no session uses any more.
pub fn evict_dropped() {
    let is_unused = |_: &u32, types: &mut Arc<DatabaseTypes>| {
        types.is_dropped.load(Ordering::Relaxed) && Arc::strong_count(types) == 1
    };
    let evicted = BTreeMap::from_iter(DATABASES.write().extract_if(.., is_unused));
    if !evicted.is_empty() {
        ENTRIES.write().retain(|_, entry| !evicted.contains_key(&entry.database));
        pg::types::forget(|database| evicted.contains_key(&database));
    }
}

/// Loads the user-defined types of `catalog`, which may include uncommitted DDL, into the type cache. If `catalog`
/// belongs to the current session's database, the session sees these types until its transaction ends.
pub fn learn(catalog: &CatalogSnapshot) {
    learn_with_row_type(catalog, None);
}

/// Like [`learn`], and also loads the row type of the table with this id, which a new column is about to get.
pub fn learn_with_row_type(catalog: &CatalogSnapshot, table: Option<u32>) {
    let database = database_types(catalog.searched().database);
    let session = SESSION.try_with(Arc::clone).ok().filter(|session| Arc::ptr_eq(&session.database, &database));
    let (uncommitted, mut tables) =
        (session.as_ref().and_then(|session| session.uncommitted.load_full()), row_type_tables(catalog));
    // Keep the row types that the transaction has loaded, because their columns may not be in the catalog yet.
    let loaded = uncommitted.iter().flat_map(|uncommitted| uncommitted.tables.keys().copied());
    tables.extend(loaded.chain(table).filter(|id| catalog.by_id(*id).is_some()));
    let version = database.load_types(catalog, &tables, uncommitted);
    if let Some(session) = session {
        let is_committed = database.committed.load_full().is_some_and(|committed| Arc::ptr_eq(&committed, &version));
        session.uncommitted.store((!is_committed).then_some(version));
    }
}

/// The user-defined types of an earlier catalog, for decoding the rows that were written under it. No session sees them.
#[derive(Clone)]
pub struct PastTypes(Arc<SessionTypes>);

impl PastTypes {
    /// Loads the types of a database's `catalog`. Reuses the committed types or those of `earlier` if they are the same.
    pub fn new(catalog: &CatalogSnapshot, earlier: Option<&PastTypes>) -> Self {
        let (database, tables) = (database_types(catalog.searched().database), row_type_tables(catalog));
        let versions = [earlier.and_then(|earlier| earlier.0.uncommitted.load_full()), database.committed.load_full()];
        let version = match versions.iter().flatten().find(|candidate| candidate.matches(catalog, &tables)) {
            Some(same) => Arc::clone(same),
            None => Arc::new(TypeSnapshot::new(catalog, &tables, versions.iter().flatten().next().map(Arc::as_ref))),
        };
        PastTypes(Arc::new(SessionTypes::new(database, Some(version))))
    }

    /// Runs `work` so that it sees these types in place of the session's.
    pub fn scope<T>(&self, work: impl FnOnce() -> T) -> T {
        SESSION.sync_scope(Arc::clone(&self.0), work)
    }
}

/// Returns the ids of the tables whose row types some column or type is made of.
fn row_type_tables(catalog: &CatalogSnapshot) -> BTreeSet<u32> {
    let of_columns = catalog.tables().flat_map(|table| table.row_types());
    let of_types = catalog.of_kind(ObjectKind::Type).flat_map(|object| object.tables.iter().copied());
    of_columns.chain(of_types).filter(|id| catalog.by_id(*id).is_some()).collect()
}

impl RowType {
    fn from_table(table: &Table) -> Self {
        let columns = table.visible().map(|(_, column)| (column.name.clone(), column.column_type)).collect();
        RowType { schema: table.schema.clone(), name: table.name.clone(), columns }
    }
}

impl DatabaseTypes {
    /// Finds or builds the set of user-defined types that matches `catalog`, and records it as the database's most
    /// recently loaded set. `uncommitted` is the session's uncommitted set, which is reused if it matches. The set has
    /// the row types of `tables`.
    fn load_types(
        &self,
        catalog: &CatalogSnapshot,
        tables: &BTreeSet<u32>,
        uncommitted: Option<Arc<TypeSnapshot>>,
    ) -> Arc<TypeSnapshot> {
        let latest = self.latest.load_full();
        let mut candidates = [self.committed.load_full(), uncommitted, latest.clone()].into_iter().flatten();
        let candidate = candidates.find(|candidate| candidate.matches(catalog, tables));
        let version = candidate.unwrap_or_else(|| Arc::new(TypeSnapshot::new(catalog, tables, latest.as_deref())));
        if latest.is_none_or(|latest| !Arc::ptr_eq(&latest, &version)) {
            let mut entries = ENTRIES.write();
            entries.extend(version.entries.clone());
            self.latest.store(Some(Arc::clone(&version)));
            pg::types::learn(&version.set, || with_visible_types(|visible| Arc::clone(&visible.set)));
        }
        version
    }
}

impl TypeSnapshot {
    /// Builds the user-defined types of `catalog`. Reuses the entries of `earlier` for unchanged types, because each
    /// new `TypeRow` is leaked to get a `'static` lifetime.
    fn new(catalog: &CatalogSnapshot, tables: &BTreeSet<u32>, earlier: Option<&TypeSnapshot>) -> Self {
        let (mut names, mut objects) = (AnalyzerCatalog::new(), LoadedObjects::default());
        for schema in catalog.of_kind(ObjectKind::Schema).filter(|object| !object.is_gone()) {
            if let Err(error) = names.add_object(schema.id, &schema.statements, &schema.path) {
                tracing::error!(name = schema.name, %error, "a schema cannot be made of what was kept of it");
            }
        }
        for id in catalog.of_kind(ObjectKind::Type).map(|object| object.id).chain(tables.iter().copied()) {
            load_type(id, catalog, &mut names, &mut objects);
        }
        // Add the functions that domain constraints call indirectly.
        let functions = objects.objects.values().filter(|object| object.kind == ObjectKind::Function);
        for called in crate::snapshot::callees::with_callees(functions, catalog) {
            load_type(called.id, catalog, &mut names, &mut objects);
        }
        let set = Arc::new(TypeSet::new(catalog.searched().database, names));
        let mut entries = BTreeMap::from_iter(catalog.of_kind(ObjectKind::Type).map(|object| {
            let unchanged = earlier.filter(|earlier| earlier.objects.get(&object.id) == Some(object));
            let reused = unchanged.and_then(|earlier| earlier.entries.get(&object.id).cloned());
            let is_users = object.extension.is_none() || !pg::extensions::is_base_type(&object.name);
            (object.id, reused.unwrap_or_else(|| Arc::new(TypeRows::new(object.id, is_users, &set))))
        }));
        for (id, row_type) in &objects.tables {
            let unchanged = earlier.filter(|earlier| earlier.tables.get(id) == Some(row_type));
            let reused = unchanged.and_then(|earlier| earlier.entries.get(id).cloned());
            entries.insert(*id, reused.unwrap_or_else(|| Arc::new(TypeRows::new(*id, true, &set))));
        }
        TypeSnapshot { objects: objects.objects, tables: objects.tables, entries, set }
    }

    fn matches(&self, catalog: &CatalogSnapshot, tables: &BTreeSet<u32>) -> bool {
        catalog.of_kind(ObjectKind::Type).count() + self.tables.len() == self.entries.len()
            && tables.iter().all(|id| self.tables.contains_key(id))
            && self
                .tables
                .iter()
                .all(|(id, row_type)| catalog.by_id(*id).map(RowType::from_table).as_ref() == Some(row_type))
            && self.objects.iter().all(|(id, object)| catalog.object(*id) == Some(object))
    }
}

impl TypeRows {
    /// Creates the entry of the type or table `id`. `is_users` is false for a base type of an extension.
    fn new(id: u32, is_users: bool, set: &TypeSet) -> Self {
        let mut entry = TypeRows { rows: Vec::new(), is_domain: false, database: set.database() };
        for (found, sql_name) in set.rows(id) {
            // The crate `pg` models an extension's text-like type as a domain. Do not count that as a real domain.
            entry.is_domain |= found.kind == b'd' && is_users;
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

/// The objects and tables that have been added to an analyser catalog, by id.
#[derive(Default)]
struct LoadedObjects {
    objects: BTreeMap<u32, Object>,
    tables: BTreeMap<u32, RowType>,
}

fn load_row_type(table: &Table, catalog: &CatalogSnapshot, names: &mut AnalyzerCatalog, objects: &mut LoadedObjects) {
    if objects.tables.insert(table.id, RowType::from_table(table)).is_some() {
        return;
    }
    for id in table.visible().filter_map(|(_, column)| pg::oids::definer_of_type(column.column_type.pg_type.oid())) {
        load_type(id, catalog, names, objects);
    }
    let columns = Vec::from_iter(table.visible().map(|(_, column)| crate::analyzer_catalog::new_column(column)));
    if let Err(error) = names.add_table(table.id, (&table.schema, &table.name), &columns, &[]) {
        tracing::error!(name = %table.name, error = %error.message(), "a row type cannot be made of its table");
    }
}

fn load_type(id: u32, catalog: &CatalogSnapshot, names: &mut AnalyzerCatalog, objects: &mut LoadedObjects) {
    if let Some(table) = catalog.by_id(id) {
        return load_row_type(table, catalog, names, objects);
    }
    let Some(object) =
        catalog.object(id).filter(|object| PARTS.contains(&object.kind) && !objects.objects.contains_key(&id))
    else {
        return;
    };
    objects.objects.insert(id, Object::clone(object));
    for table in object.tables.iter().filter(|_| object.kind == ObjectKind::Type) {
        load_type(*table, catalog, names, objects);
    }
    // A type records a dependency on an operator's function, not on the operator, so find the operators through those
    // functions.
    let functions = object
        .objects
        .iter()
        .filter(|id| catalog.object(**id).is_some_and(|object| object.kind == ObjectKind::Function));
    let operators = functions.flat_map(|id| catalog.users_of(*id)).filter(|user| user.kind == ObjectKind::Operator);
    object
        .objects
        .iter()
        .chain(operators.map(|operator| &operator.id))
        .for_each(|needed| load_type(*needed, catalog, names, objects));
    names.set_default_collation(catalog.default_collation());
    let configurations =
        object.objects.iter().filter_map(|id| catalog.object(*id)).filter(|object| object.kind.is_text_search());
    for part in crate::snapshot::callees::with_callees(configurations, catalog) {
        load_type(part.id, catalog, names, objects);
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
