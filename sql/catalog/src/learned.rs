//! Types that users have made: enums, domains, composite types, ranges. Their oids never mean anything else, so what is learned of them here
//! stays for the life of the process.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{PoisonError, RwLock},
};

use pg::{Names, ObjectKind};

use crate::{
    CatalogSnapshot,
    object::Object,
    types::{PgType, TypeRow},
};

/// What types are made of.
const PARTS: [ObjectKind; 3] = [ObjectKind::Type, ObjectKind::Function, ObjectKind::Operator];

struct Learned {
    rows: BTreeMap<u32, &'static TypeRow>,
    /// The descriptors of the types, and of the functions that domains call, by id.
    objects: BTreeMap<u32, Object>,
    domains: BTreeSet<u32>,
    /// By database, the ids of the types that were learned last. [`pg::types::learn`] may have forgotten the others.
    latest: BTreeMap<u32, BTreeSet<u32>>,
}

static LEARNED: RwLock<Learned> = RwLock::new(Learned {
    rows: BTreeMap::new(),
    objects: BTreeMap::new(),
    domains: BTreeSet::new(),
    latest: BTreeMap::new(),
});

/// The object with this id is a domain.
pub fn is_domain(id: u32) -> bool {
    LEARNED.read().unwrap_or_else(PoisonError::into_inner).domains.contains(&id)
}

/// The row of a type.
pub fn row(oid: u32) -> Option<&'static TypeRow> {
    LEARNED.read().unwrap_or_else(PoisonError::into_inner).rows.get(&oid).copied()
}

/// Learns the types among a database's objects that are not known as they are now.
pub fn learn(catalog: &CatalogSnapshot) {
    let database = catalog.searched().database;
    let new: Vec<&Object> = {
        let learned = LEARNED.read().unwrap_or_else(PoisonError::into_inner);
        let latest = learned.latest.get(&database);
        let is_new = |object: &&Object| {
            let is_missing = object.kind == ObjectKind::Type && latest.is_none_or(|ids| !ids.contains(&object.id));
            is_missing || learned.objects.get(&object.id).is_some_and(|known| known != *object)
        };
        PARTS.into_iter().flat_map(|kind| catalog.of_kind(kind)).filter(is_new).collect()
    };
    if new.is_empty() {
        return;
    }
    let mut names = Names::new();
    for schema in catalog.of_kind(ObjectKind::Schema).filter(|object| !object.is_gone()) {
        if let Err(error) = names.add_object(schema.id, &schema.statements, &schema.path) {
            tracing::error!(name = schema.name, %error, "a schema cannot be made of what was kept of it");
        }
    }
    let mut made = BTreeMap::new();
    for object in catalog.of_kind(ObjectKind::Type) {
        make(object.id, catalog, &mut names, &mut made);
    }
    // What the functions of domains call in turn.
    let functions = made.values().filter(|object| object.kind == ObjectKind::Function);
    for called in crate::callable::with_callees(functions, catalog) {
        make(called.id, catalog, &mut names, &mut made);
    }
    let mut learned = LEARNED.write().unwrap_or_else(PoisonError::into_inner);
    pg::types::learn(database, &names);
    learned.latest.insert(database, catalog.of_kind(ObjectKind::Type).map(|object| object.id).collect());
    learned.objects.extend(made.into_iter().chain(new.iter().map(|object| (object.id, Object::clone(object)))));
    for object in new {
        for found in pg::types::of_object(object.id) {
            let row = TypeRow {
                pg_type: PgType::Other(found.oid),
                oid: found.oid,
                array_oid: found.array,
                name: found.name,
                sql_name: pg::types::shown(found.oid).leak(),
                len: found.len,
                category: char::from(found.category),
            };
            // The crate `pg` builds the text type of an extension as a domain.
            if found.kind == b'd' && object.statements.iter().any(|text| text.to_lowercase().contains("domain")) {
                learned.domains.insert(object.id);
            }
            learned.rows.insert(found.oid, Box::leak(Box::new(row)));
        }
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
