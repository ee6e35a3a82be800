//! Types that users have made: enums, domains, composite types, ranges. Their oids never mean anything else, so what is learned of them here
//! stays for the life of the process.

use std::{
    collections::BTreeMap,
    sync::{PoisonError, RwLock},
};

use pg::{Names, ObjectKind};

use super::object::{Object, ObjectDescriptor};
use crate::types::{PgType, TypeRow};

struct Learned {
    rows: BTreeMap<u32, &'static TypeRow>,
    /// Of the descriptors, by id.
    versions: BTreeMap<u32, u64>,
}

static LEARNED: RwLock<Learned> = RwLock::new(Learned { rows: BTreeMap::new(), versions: BTreeMap::new() });

/// The row of a type.
pub fn row(oid: u32) -> Option<&'static TypeRow> {
    LEARNED.read().unwrap_or_else(PoisonError::into_inner).rows.get(&oid).copied()
}

/// Learns the types among a database's objects that are not known as they are now.
pub fn learn<'a>(database: u32, objects: impl Iterator<Item = &'a Object> + Clone) {
    let types = objects.clone().filter(|object| object.kind == ObjectKind::Type);
    let types: BTreeMap<u32, &ObjectDescriptor> = types.map(|object| (object.id, &**object)).collect();
    let known = |object: &&&ObjectDescriptor| {
        let learned = LEARNED.read().unwrap_or_else(PoisonError::into_inner);
        learned.versions.get(&object.id) != Some(&object.version)
    };
    let new: Vec<u32> = types.values().filter(known).map(|object| object.id).collect();
    if new.is_empty() {
        return;
    }
    let mut names = Names::new();
    for schema in objects.filter(|object| object.kind == ObjectKind::Schema && !object.is_gone()) {
        if let Err(error) = names.add_object(schema.id, &schema.statements, &schema.path) {
            tracing::error!(name = schema.name, %error, "a schema cannot be made of what was kept of it");
        }
    }
    let mut made = Vec::new();
    for id in types.keys() {
        make(*id, &types, &mut names, &mut made);
    }
    pg::types::learn(database, &names);
    let mut learned = LEARNED.write().unwrap_or_else(PoisonError::into_inner);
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
            learned.rows.insert(found.oid, Box::leak(Box::new(row)));
        }
        learned.versions.insert(id, types[&id].version);
    }
}

fn make(id: u32, types: &BTreeMap<u32, &ObjectDescriptor>, names: &mut Names, made: &mut Vec<u32>) {
    let Some(object) = types.get(&id).filter(|_| !made.contains(&id)) else { return };
    made.push(id);
    object.objects.iter().for_each(|needed| make(*needed, types, names, made));
    if let Err(error) = names.add_object(id, &object.statements, &object.path) {
        tracing::error!(name = %object.name, error = %error.message(), "a type cannot be made of what was kept of it");
    }
}
