//! The temporary objects that only their session knows. Pure logic, without I/O.
//!
//! They lie over the snapshot of the session's database, and DDL treats them like any other object. At the commit, the
//! transaction's changes are split. Those of such *local* objects go to the layer, and cost no catalog version.
//!
//! DROP and RENAME on other nodes must find their dependents. So a temporary object is *published* like a permanent one
//! once it names a published object or is named by one, and it stays so. The same holds if its owner or privileges name
//! another role than the one that has logged in.
//!
//! No other session knows the oids of local objects. So after a whole cycle of the oid counter, a new object may get one
//! of them. The layer then no longer fits its database, and the session must end.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use parking_lot::Mutex;
use pg::{
    ObjectKind,
    catalog::MemoryCatalog,
    oids::{is_reserved, is_user_defined},
};

use crate::{
    CatalogSnapshot, Object, Sequence, Table,
    changes::CatalogChanges,
    error::{SqlError, SqlResult, SqlState},
    role::protection::{Protection, ProtectionChange, ProtectionKey},
    snapshot::schemas::INITIAL_SCHEMA_ID,
    store::temporary_storage::is_temporary_storage,
};

/// A table, sequence or object with the record of its owner and privileges.
#[derive(Clone, Debug)]
struct LocalObject {
    descriptor: Descriptor,
    protection: Option<Arc<Protection>>,
}

#[derive(Clone, Debug)]
enum Descriptor {
    Table(Table),
    Sequence(Sequence),
    Object(Object),
}

impl LocalObject {
    fn find(catalog: &CatalogSnapshot, id: u32) -> Option<Self> {
        let descriptor = if let Some(table) = catalog.by_id(id) {
            Descriptor::Table(Arc::clone(table))
        } else if let Some(sequence) = catalog.sequence(id) {
            Descriptor::Sequence(Arc::clone(sequence))
        } else {
            Descriptor::Object(Arc::clone(catalog.object(id)?))
        };

        let protection = catalog.protections().get(&protection_key(catalog, id)).cloned();
        Some(LocalObject { descriptor, protection })
    }

    /// Returns true if anything in `base` has an oid of this object or of its parts.
    fn collides_with(&self, base: &CatalogSnapshot) -> bool {
        let is_taken = |oid: u32| !is_reserved(oid) && base.owner_of(oid).is_some();
        let mut policies = self.protection.iter().flat_map(|protection| &protection.policies);
        let has_taken_oid = match &self.descriptor {
            Descriptor::Table(table) => table.oids().any(is_taken),
            Descriptor::Sequence(sequence) => is_taken(sequence.id),
            Descriptor::Object(object) => object.oids().any(is_taken),
        };
        has_taken_oid || policies.any(|policy| is_taken(policy.id))
    }

    fn put_into(&self, catalog: &mut CatalogSnapshot, id: u32) {
        match &self.descriptor {
            Descriptor::Table(table) => catalog.put(Arc::clone(table)),
            Descriptor::Sequence(sequence) => catalog.put_sequence(Arc::clone(sequence)),
            Descriptor::Object(object) => catalog.put_object(Arc::clone(object)),
        }
        catalog.put_protection(protection_key(catalog, id), self.protection.clone());
    }

    /// Adds this to `changes` as a new object. `catalog` is the transaction's, in which it has this id.
    fn publish(self, changes: &mut CatalogChanges, catalog: &CatalogSnapshot, id: u32) {
        match self.descriptor {
            Descriptor::Table(table) => changes.put.push(table),
            Descriptor::Sequence(sequence) => changes.put_sequences.push(sequence),
            Descriptor::Object(object) => {
                changes.base.namesakes.extend(catalog.namesakes(&object).chain([id]));
                changes.put_objects.push(object);
            }
        }

        if self.protection.is_some() {
            let key = protection_key(catalog, id);
            changes.protections.insert(key, ProtectionChange { before: None, after: self.protection });
        }
    }
}

fn protection_key(catalog: &CatalogSnapshot, id: u32) -> ProtectionKey {
    (catalog.database_id(), id)
}

/// A session's local temporary objects.
#[derive(Default)]
pub struct TemporaryLayer {
    objects: BTreeMap<u32, LocalObject>,
    /// The result for the last snapshot of the database that was asked for.
    cached_overlay: Mutex<Option<Overlay>>,
}

/// A snapshot of a database with the layer over it.
struct Overlay {
    base: Arc<CatalogSnapshot>,
    layered: Arc<CatalogSnapshot>,
    /// Whether `layered` lacks a local object, because `base` has one of its oids.
    has_collision: bool,
}

/// What a transaction changes in its session's [`TemporaryLayer`].
#[derive(Default)]
pub struct LayerChanges {
    put: BTreeMap<u32, LocalObject>,
    /// The ids of the objects that leave the layer, because they are dropped or published.
    removed_ids: Vec<u32>,
    /// The temporary storage ids of the tables and sequences that the transaction has stored, local or not.
    pub used_storage_ids: BTreeSet<u64>,
    /// The temporary storage ids that are no longer used after the commit.
    pub dropped_storage_ids: Vec<u64>,
}

impl LayerChanges {
    /// Returns true if a local object is created, altered, dropped or published.
    pub fn changes_objects(&self) -> bool {
        !self.put.is_empty() || !self.removed_ids.is_empty()
    }
}

impl TemporaryLayer {
    /// Returns true if a local table, sequence or object has this id.
    pub fn has(&self, id: u32) -> bool {
        self.objects.contains_key(&id)
    }

    /// Returns `base`, a committed snapshot of the session's database, with the local objects.
    #[inline]
    pub fn over(&self, base: Arc<CatalogSnapshot>) -> Arc<CatalogSnapshot> {
        if self.objects.is_empty() { base } else { self.with_overlay(base, |overlay| Arc::clone(&overlay.layered)) }
    }

    /// Fails with a fatal 54000 if the newest snapshot of the session's database, which `base` returns, has an oid of
    /// a local object.
    #[inline]
    pub fn check_oids(&self, base: impl FnOnce() -> Arc<CatalogSnapshot>) -> SqlResult<()> {
        if self.objects.is_empty() || !self.with_overlay(base(), |overlay| overlay.has_collision) {
            return Ok(());
        }

        let message = "terminating connection because the oid of one of its temporary objects was used again";
        let detail = "The object is older than a whole cycle of the oid counter.";
        Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message).with_detail(detail).fatal())
    }

    fn with_overlay<T>(&self, base: Arc<CatalogSnapshot>, read: impl FnOnce(&Overlay) -> T) -> T {
        let mut cached_overlay = self.cached_overlay.lock();
        if let Some(overlay) = cached_overlay.as_ref().filter(|overlay| Arc::ptr_eq(&overlay.base, &base)) {
            return read(overlay);
        }

        let mut catalog = CatalogSnapshot::clone(&base);
        let mut has_collision = false;
        for (id, object) in &self.objects {
            if object.collides_with(&base) {
                has_collision = true;
            } else {
                object.put_into(&mut catalog, *id);
            }
        }

        read(cached_overlay.insert(Overlay { base, layered: with_new_layer_version(catalog), has_collision }))
    }

    /// Takes the changes of local objects out of a transaction's `changes`, and adds the objects that must be published
    /// now. `catalog` is the transaction's, `schema` is the session's temporary schema, and `login_role` the oid of the
    /// role that has logged in.
    pub fn split(
        &self,
        changes: &mut CatalogChanges,
        catalog: &CatalogSnapshot,
        schema: &str,
        login_role: u32,
    ) -> LayerChanges {
        let mut local = take_storage_ids(changes);
        let new_ids = self.new_temporary_ids(changes, schema);
        let is_local = |id: u32| self.has(id) || new_ids.contains(&id);

        let mut published_ids = ids_known_to_others(changes, catalog, &is_local, login_role);
        if !published_ids.is_empty() {
            add_connected_ids(&mut published_ids, catalog, self.objects.keys().chain(&new_ids).copied());
            let schema_ids = catalog.temporary_schema_records(schema).map(|record| record.id);
            published_ids.extend(schema_ids.filter(|id| is_local(*id)));
        }

        for id in take_changed_ids(changes, catalog, &is_local).difference(&published_ids) {
            match LocalObject::find(catalog, *id) {
                Some(object) => _ = local.put.insert(*id, object),
                None => local.removed_ids.push(*id),
            }
        }

        for id in published_ids {
            if let Some(object) = LocalObject::find(catalog, id) {
                object.publish(changes, catalog, id);
            }
            local.removed_ids.push(id);
        }
        local
    }

    /// Returns the ids of the temporary tables, sequences and objects that a transaction has created.
    fn new_temporary_ids(&self, changes: &CatalogChanges, schema: &str) -> BTreeSet<u32> {
        let is_new = |id: &u32| !changes.base.expected.contains_key(id);
        let mut ids = BTreeSet::new();
        ids.extend(changes.put.iter().filter(|table| table.schema == schema).map(|table| table.id).filter(is_new));

        let sequences = changes.put_sequences.iter().filter(|sequence| !sequence.published);
        ids.extend(sequences.filter(|sequence| sequence.schema == schema).map(|sequence| sequence.id));

        // Comments and the conditions of policies need not be in the schema of their table.
        for object in changes.put_objects.iter().filter(|object| is_new(&object.id)) {
            let is_owner = |id: u32| object.goes_with(id) && (ids.contains(&id) || self.has(id));
            let is_part = object.referenced_ids().any(is_owner);
            if is_part || object.schema == schema || object.kind == ObjectKind::TemporarySchema {
                ids.insert(object.id);
            }
        }
        ids
    }

    /// Applies the changes of a transaction that has committed.
    pub fn commit(&mut self, changes: LayerChanges) {
        if !changes.changes_objects() {
            return;
        }

        // A base with a collision may already have the objects that this commit publishes.
        let cached_overlay = self.cached_overlay.get_mut();
        cached_overlay.take_if(|overlay| overlay.has_collision);

        // The cached snapshot follows, so that a commit costs its own size and not that of the layer.
        if let Some(Overlay { layered, .. }) = cached_overlay {
            let mut catalog = CatalogSnapshot::clone(layered);
            for &id in &changes.removed_ids {
                catalog.remove(id);
                catalog.remove_sequence(id);
                catalog.remove_object(id);
                catalog.put_protection(protection_key(&catalog, id), None);
            }
            for (id, object) in &changes.put {
                object.put_into(&mut catalog, *id);
            }
            *layered = with_new_layer_version(catalog);
        }

        for id in &changes.removed_ids {
            self.objects.remove(id);
        }
        self.objects.extend(changes.put);
        if self.objects.is_empty() {
            *self.cached_overlay.get_mut() = None;
        }
    }
}

fn with_new_layer_version(mut catalog: CatalogSnapshot) -> Arc<CatalogSnapshot> {
    // The highest bit keeps the number apart from all catalog versions.
    catalog.layer_version = Some(1 << 63 | MemoryCatalog::next_generation());
    Arc::new(catalog)
}

/// Takes the temporary storage ids out of the garbage in `changes`, because they are reclaimed with their blocks.
fn take_storage_ids(changes: &mut CatalogChanges) -> LayerChanges {
    let mut local = LayerChanges::default();
    for ids in [&mut changes.garbage, &mut changes.ended_values] {
        local.dropped_storage_ids.extend(ids.extract_if(.., |id| is_temporary_storage(*id)));
    }

    let of_tables = changes.put.iter().map(|table| table.storage_id);
    let of_sequences = changes.put_sequences.iter().map(|sequence| sequence.value_id);
    local.used_storage_ids.extend(of_tables.chain(of_sequences).filter(|id| is_temporary_storage(*id)));
    local
}

/// Returns the ids of the descriptors that `changes` store.
fn stored_ids(changes: &CatalogChanges) -> impl Iterator<Item = u32> {
    let tables = changes.put.iter().map(|table| table.id);
    let sequences = changes.put_sequences.iter().map(|sequence| sequence.id);
    tables.chain(sequences).chain(changes.put_objects.iter().map(|object| object.id))
}

/// Removes all that `changes` say about local objects, and returns the ids of those.
fn take_changed_ids(
    changes: &mut CatalogChanges,
    catalog: &CatalogSnapshot,
    is_local: &impl Fn(u32) -> bool,
) -> BTreeSet<u32> {
    // A dropped local table no longer leads to its indexes in `catalog`.
    let dropped_tables = changes.dropped.iter().filter(|table| is_local(table.id));
    let dropped_oids = BTreeSet::from_iter(dropped_tables.flat_map(|table| table.oids()));
    let old_tables = changes.base.tables.values().filter(|table| is_local(table.id));
    let old_oids = BTreeSet::from_iter(old_tables.flat_map(|table| table.oids()));
    changes.base.references.forget(|oid| {
        dropped_oids.contains(&oid) || old_oids.contains(&oid) || is_local(catalog.owner_of(oid).unwrap_or(oid))
    });
    changes.base.tables.retain(|id, _| !is_local(*id));
    changes.base.expected.retain(|id, _| !is_local(*id));

    let mut ids = BTreeSet::new();
    ids.extend(changes.put.extract_if(.., |table| is_local(table.id)).map(|table| table.id));
    ids.extend(changes.dropped.extract_if(.., |table| is_local(table.id)).map(|table| table.id));
    ids.extend(changes.put_sequences.extract_if(.., |sequence| is_local(sequence.id)).map(|sequence| sequence.id));
    ids.extend(changes.dropped_sequences.extract_if(.., |id| is_local(*id)));
    ids.extend(changes.put_objects.extract_if(.., |object| is_local(object.id)).map(|object| object.id));
    ids.extend(changes.dropped_objects.extract_if(.., |id| is_local(*id)));
    ids.extend(changes.protections.keys().map(|(_, oid)| *oid).filter(|oid| is_local(*oid)));

    // An object that was created and dropped again leaves a change from no record to none.
    changes.protections.retain(|(_, oid), change| !is_local(*oid) && change.before != change.after);
    ids
}

/// Returns the ids of the local objects that `changes` connect to a published object or to another role.
fn ids_known_to_others(
    changes: &CatalogChanges,
    catalog: &CatalogSnapshot,
    is_local: &impl Fn(u32) -> bool,
    login_role: u32,
) -> BTreeSet<u32> {
    let mut ids = BTreeSet::new();
    for id in stored_ids(changes) {
        for named_id in named_ids(catalog, id) {
            if is_local(id) != is_local(named_id) {
                ids.insert(if is_local(id) { id } else { named_id });
            }
        }
    }

    for ((_, oid), change) in changes.protections.iter().filter(|((_, oid), _)| is_local(*oid)) {
        if change.after.as_ref().is_some_and(|protection| protection.roles().iter().any(|role| *role != login_role)) {
            ids.insert(*oid);
        }
    }
    ids
}

/// Adds to `ids` all of `local_ids` that name one of them or are named by one, directly or not.
fn add_connected_ids(ids: &mut BTreeSet<u32>, catalog: &CatalogSnapshot, local_ids: impl Iterator<Item = u32>) {
    let local_ids = BTreeSet::from_iter(local_ids);
    let mut neighbours: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
    for &id in &local_ids {
        for named_id in named_ids(catalog, id).into_iter().filter(|named_id| local_ids.contains(named_id)) {
            neighbours.entry(id).or_default().push(named_id);
            neighbours.entry(named_id).or_default().push(id);
        }
    }

    let mut unvisited_ids = Vec::from_iter(ids.iter().copied());
    while let Some(id) = unvisited_ids.pop() {
        for neighbour in neighbours.remove(&id).unwrap_or_default() {
            if ids.insert(neighbour) {
                unvisited_ids.push(neighbour);
            }
        }
    }
}

/// Returns the ids of the user-defined tables, sequences and objects that the descriptor with this id names. Temporary
/// schemas are left out, because one published member must not publish the others.
fn named_ids(catalog: &CatalogSnapshot, id: u32) -> Vec<u32> {
    let mut oids = Vec::new();
    if let Some(table) = catalog.by_id(id) {
        let family = &table.family;
        oids.extend(table.referenced_oids());
        oids.extend(table.foreign_keys.iter().map(|key| key.parent));
        oids.extend(family.parents.iter().chain(&family.children).chain(&family.referrers));
        oids.extend(family.callable.objects().iter().map(|routine| routine.id));
    }
    oids.extend(catalog.sequence(id).and_then(|sequence| sequence.owner).map(|owner| owner.table));
    oids.extend(catalog.object(id).into_iter().flat_map(|object| object.referenced_ids()));

    oids.retain(|oid| *oid == INITIAL_SCHEMA_ID || is_user_defined(*oid));
    oids.retain(|oid| catalog.temporary_schema_name(*oid).is_none());
    oids.into_iter().map(|oid| catalog.owner_of(oid).unwrap_or(oid)).collect()
}
