//! Types that users have made: enums, domains, composite types, ranges. Their oids never mean anything else, so what is learned of them here
//! stays for the life of the process.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{PoisonError, RwLock},
};

use pg::{Names, ObjectKind};

use super::{callable::Callable, object::Object};
use crate::types::{PgType, TypeRow};

struct Learned {
    rows: BTreeMap<u32, &'static TypeRow>,
    /// The descriptors of the types, and of the functions that domains call, by id.
    objects: BTreeMap<u32, Object>,
    domains: BTreeSet<u32>,
}

static LEARNED: RwLock<Learned> =
    RwLock::new(Learned { rows: BTreeMap::new(), objects: BTreeMap::new(), domains: BTreeSet::new() });

/// The object with this id is a domain.
pub fn is_domain(id: u32) -> bool {
    LEARNED.read().unwrap_or_else(PoisonError::into_inner).domains.contains(&id)
}

/// The row of a type.
pub fn row(oid: u32) -> Option<&'static TypeRow> {
    LEARNED.read().unwrap_or_else(PoisonError::into_inner).rows.get(&oid).copied()
}

/// Learns the types among a database's objects that are not known as they are now.
pub fn learn<'a>(database: u32, objects: impl Iterator<Item = &'a Object> + Clone) {
    let new: Vec<u32> = {
        let learned = LEARNED.read().unwrap_or_else(PoisonError::into_inner);
        let is_new = |object: &&Object| {
            learned.objects.get(&object.id).map_or(object.kind == ObjectKind::Type, |known| known != *object)
        };
        objects.clone().filter(is_new).map(|object| object.id).collect()
    };
    if new.is_empty() {
        return;
    }
    let all: BTreeMap<u32, Object> = objects.clone().map(|object| (object.id, object.clone())).collect();
    let mut names = Names::new();
    for schema in objects.filter(|object| object.kind == ObjectKind::Schema && !object.is_gone()) {
        if let Err(error) = names.add_object(schema.id, &schema.statements, &schema.path) {
            tracing::error!(name = schema.name, %error, "a schema cannot be made of what was kept of it");
        }
    }
    let mut made = Vec::new();
    for object in all.values().filter(|object| object.kind == ObjectKind::Type) {
        make(object.id, &all, &mut names, &mut made);
    }
    // What the functions of domains call in turn.
    let functions = made.iter().map(|id| &all[id]).filter(|object| object.kind == ObjectKind::Function);
    for called in
        Callable::of(functions.flat_map(|object| &object.statements).map(String::as_str), database, &all).objects()
    {
        make(called.id, &all, &mut names, &mut made);
    }
    pg::types::learn(database, &names);
    let mut learned = LEARNED.write().unwrap_or_else(PoisonError::into_inner);
    learned.objects.extend(made.iter().chain(&new).map(|id| (*id, all[id].clone())));
    for id in new {
        for found in pg::types::of_object(id) {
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
            if found.kind == b'd' && all[&id].statements.iter().any(|text| text.to_lowercase().contains("domain")) {
                learned.domains.insert(id);
            }
            learned.rows.insert(found.oid, Box::leak(Box::new(row)));
        }
    }
}

fn make(id: u32, all: &BTreeMap<u32, Object>, names: &mut Names, made: &mut Vec<u32>) {
    let is_part =
        |object: &&Object| matches!(object.kind, ObjectKind::Type | ObjectKind::Function | ObjectKind::Operator);
    let Some(object) = all.get(&id).filter(is_part).filter(|_| !made.contains(&id)) else { return };
    made.push(id);
    // A type depends on the function behind an operator, and not on the operator.
    let is_function = |id: &u32| all.get(id).is_some_and(|known| known.kind == ObjectKind::Function);
    let is_used = |other: &&Object| {
        other.kind == ObjectKind::Operator
            && other.objects.iter().any(|id| is_function(id) && object.objects.contains(id))
    };
    let operators = all.values().filter(is_used).map(|operator| &operator.id);
    object.objects.iter().chain(operators).for_each(|needed| make(*needed, all, names, made));
    let add = if object.tables.is_empty() { Names::add_object } else { Names::add_bare_domain };
    if let Err(error) = add(names, id, &object.statements, &object.path) {
        tracing::error!(name = %object.name, error = %error.message(), "a type cannot be made of what was kept of it");
    }
}
