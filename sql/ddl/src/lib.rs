//! Schema changes (DDL), and their uncommitted state within a transaction.
//!
//! ```text
//!   statement ──▶ PendingDdl: a private catalog, and what the commit will write to the system tables
//!   COMMIT    ──▶ one kv transaction: descriptors + catalog version + the session's other writes
//!             ──▶ PD publishes the version; every gateway acknowledges it, or its lease runs out
//!             ──▶ the data of dropped and replaced tables is deleted
//! ```
//!
//! As in PostgreSQL, a statement first locks the tables that it changes (`locks`, [`gateway::table_locks`]). It waits for
//! the transactions that use them, and later ones wait until the change is published or rolled back.
//!
//! A new definition also locks the relations that it names. Other objects are compared at the commit (`references`).
//!
//! A table that is filled in bulk (TRUNCATE, COPY into a new table, ADD PRIMARY KEY) gets a new storage id, which is
//! the prefix of its keys. Its rows are stored under that id at once, and become visible with the new descriptor.
//!
//! The changes of temporary objects usually stay in their session, and take neither locks nor a catalog version
//! ([`catalog::temporary::layer`]).
//!
//! ROLLBACK TO restores the pending changes as of the savepoint, and releases the table locks taken since
//! (`savepoint`).
//!
//! The folders are by subject: `table`, `index`, `constraint`, `partition`, `object` (views, types, functions and the
//! like), `access`, `database`, `replication` and `flashback`. Nothing here knows a session.

pub mod access;
pub mod command_report;
pub mod comment;
pub mod constraint;
pub mod database;
pub mod drop;
mod expressions;
pub mod final_commit;
pub mod flashback;
pub mod index;
pub mod integrity;
pub mod locks;
pub mod object;
mod part_oids;
pub mod partition;
pub mod references;
pub mod replication;
mod report;
pub mod savepoint;
mod scan_job;
pub mod table;
pub mod temporary;
pub mod type_name;

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::{Arc, OnceLock},
};

use catalog::{
    CatalogSnapshot, Object, Roles, Sequence, Table, TableDescriptor,
    access::Securable,
    changes::CatalogChanges,
    database::DatabaseChange,
    role::protection::{Protection, ProtectionChange, ProtectionKey},
    shared_map::SharedMap,
    user_types,
};
use proto::Timestamp;

/// The uncommitted schema changes of a transaction.
#[derive(Clone, Debug)]
pub struct PendingDdl {
    /// The catalog version that the changes are based on.
    pub base_version: u64,
    /// The catalog as the transaction sees it.
    pub catalog: Arc<CatalogSnapshot>,
    /// The search path and settings of the running statement, used to resolve the names in its expressions.
    pub session_snapshot: Arc<pg::SessionSnapshot>,
    /// The catalog changes that the commit writes.
    pub changes: CatalogChanges,
    /// The storage ids (key prefixes of tables) that this transaction has created and not yet committed.
    pub unpublished: Vec<u64>,
    /// The storage ids (key prefixes of tables) that this transaction created and then dropped again. Their rows must
    /// be deleted, but the catalog needs no change, because no other session ever saw them.
    pub discarded: Vec<u64>,
    /// The indexes that this transaction has built with a backfill of their own, as (storage id, index id).
    pub unpublished_indexes: Vec<(u64, u32)>,
    /// The indexes that this transaction built and then dropped again, as (table's storage id, index id). Their entries
    /// must be deleted.
    pub discarded_indexes: Vec<(u64, u32)>,
    /// For each new index of an existing table, by (table id, index id): the timestamp from which it is complete.
    index_ready_ts: BTreeMap<(u32, u32), Timestamp>,
    /// The snapshot at which the tables in `unpublished` are read: a timestamp after their last bulk load. The first
    /// reader sets it. Whoever ends a load replaces it with an empty cell.
    pub loaded_ts: Arc<OnceLock<Timestamp>>,
    /// The existing rows that have got other constraints.
    pub moves: crate::table::placement::PendingMoves,
    /// The generation of the catalog after each [`PendingDdl::put`], in ascending order.
    put_generations: Vec<u64>,
    /// The tables, sequences and objects that the transaction has created.
    created_ids: SharedMap<u32, ()>,
    /// The tables, sequences and objects that were dropped, and whose owners and ACLs are not removed yet.
    dropped_ids: Vec<u32>,
}

impl PendingDdl {
    /// Creates an empty set of changes on top of `base`.
    pub fn new(base: &CatalogSnapshot) -> Self {
        let mut catalog = base.clone();
        catalog.private = true;
        PendingDdl {
            base_version: base.version,
            catalog: Arc::new(catalog),
            session_snapshot: Arc::default(),
            changes: CatalogChanges { database: base.database_id(), ..CatalogChanges::default() },
            unpublished: Vec::new(),
            discarded: Vec::new(),
            unpublished_indexes: Vec::new(),
            discarded_indexes: Vec::new(),
            index_ready_ts: BTreeMap::new(),
            loaded_ts: Arc::default(),
            moves: Default::default(),
            put_generations: Vec::new(),
            created_ids: SharedMap::default(),
            dropped_ids: Vec::new(),
        }
    }
    /// Reapplies the uncommitted changes on top of `base`, a newer committed catalog, so that the transaction sees the
    /// schema changes that others have committed meanwhile.
    pub fn rebase(&mut self, base: &CatalogSnapshot) {
        if base.version == self.base_version {
            return;
        }
        self.changes.rebase(base);
        let mut catalog = self.changes.applied_to(base);
        catalog.private = true;
        self.index_ready_ts.iter().for_each(|(index, at)| catalog.index_from(*index, *at));
        self.base_version = base.version;
        self.catalog = Arc::new(catalog);
    }

    /// Returns true if the transaction has created the table, sequence or object with this id.
    fn has_created(&self, id: u32) -> bool {
        self.created_ids.get(&id).is_some()
    }

    /// Adds a new table.
    pub fn create(&mut self, table: Table) {
        self.created_ids.insert(table.id, ());
        self.unpublished.push(table.storage_id);
        self.put(table);
    }
    /// Replaces a table's descriptor in the transaction's catalog, and records the change for the commit. Names the
    /// NOT NULL constraints that have no name yet, and gives new parts provisional oids.
    pub fn put(&mut self, mut table: Table) {
        if !table.unnamed_not_nulls().is_empty() {
            let schema = table.schema.clone();
            let id = table.id;
            Arc::make_mut(&mut table).name_not_nulls(|name| self.catalog.has_not_null_named(&schema, name, id));
        }

        let parts = self.parts_of(&table);
        if parts != table.family.parts {
            Arc::make_mut(&mut table).family.parts = parts;
        }
        self.stage_table(table);
    }
    /// Puts the next version of `table`, which `change` edits.
    pub(crate) fn update(&mut self, table: &TableDescriptor, change: impl FnOnce(&mut TableDescriptor)) {
        let mut new = constraint::foreign_key::next(table);
        change(&mut new);
        self.put(Arc::new(new));
    }
    /// Like [`Self::update`], for the table with this id. Does nothing if there is none.
    pub(crate) fn update_by_id(&mut self, id: u32, change: impl FnOnce(&mut TableDescriptor)) {
        let Some(table) = self.catalog.by_id(id).cloned() else { return };
        self.update(&table, change);
    }
    /// Like [`Self::put`], for a descriptor that is complete.
    fn stage_table(&mut self, table: Table) {
        self.record_base_descriptor(table.id);
        if self.catalog.by_id(table.id).is_none_or(|old| old.schema != table.schema) {
            self.require_schema(&table.schema);
        }

        Arc::make_mut(&mut self.catalog).put(Arc::clone(&table));
        self.changes.put.retain(|earlier| earlier.id != table.id);
        self.changes.put.push(table);
        self.put_generations.push(pg::Catalog::generation(&*self.catalog));
    }
    /// Takes back all changes of a table's descriptor. `committed` is the one that the transaction has first changed.
    pub(crate) fn revert(&mut self, committed: &Table) {
        self.changes.put.retain(|table| table.id != committed.id);
        self.changes.base.expected.remove(&committed.id);
        self.changes.base.tables.remove(&committed.id);
        self.changes.protections.retain(|_, change| change.before != change.after);
        Arc::make_mut(&mut self.catalog).put(Arc::clone(committed));
    }
    /// The tables that are new or changed since an earlier catalog of the transaction.
    pub fn tables_since(&self, before: &CatalogSnapshot) -> impl Iterator<Item = &Table> {
        // Each change moves its table to the end of the list, so the rest of a long transaction need not be looked at.
        let later = self.put_generations.iter().rev().take_while(|at| **at > pg::Catalog::generation(before)).count();
        let now = self.changes.put[self.changes.put.len().saturating_sub(later)..]
            .iter()
            .filter_map(|table| self.catalog.by_id(table.id));
        now.filter(|table| before.by_id(table.id).is_none_or(|old| !Arc::ptr_eq(old, table)))
    }

    /// Replaces a table's descriptor with one that has a new storage id (key prefix). Marks the rows under the previous
    /// storage id `old` for deletion.
    pub fn replace_storage(&mut self, old: u64, table: Table) {
        self.discard_storage(old);
        self.unpublished.push(table.storage_id);
        self.put(table);
    }
    /// Replaces a table's descriptor with one that has the new index `index`. Only snapshots at or after `at` may use
    /// that index.
    pub fn put_indexed(&mut self, table: Table, index: u32, at: Timestamp) {
        let id = (table.id, index);
        self.put(table);
        self.index_ready_ts.insert(id, at);
        Arc::make_mut(&mut self.catalog).index_from(id, at);
    }
    /// Schedules the entries of a dropped index for deletion. `index` is (the table's storage id, the index id).
    pub fn discard_index(&mut self, index: (u64, u32)) {
        match self.unpublished_indexes.iter().position(|index_id| *index_id == index) {
            Some(at) => self.discarded_indexes.push(self.unpublished_indexes.remove(at)),
            None => self.changes.dropped_indexes.push(index),
        }
    }
    /// Drops a table with its owned sequences, triggers, rules and comments.
    pub fn drop(&mut self, table: &Table) {
        self.record_base_descriptor(table.id);
        Arc::make_mut(&mut self.catalog).remove(table.id);
        self.dropped_ids.push(table.id);
        self.changes.put.retain(|earlier| earlier.id != table.id);
        if !self.has_created(table.id) {
            self.changes.dropped.push(Arc::clone(table));
        }

        self.discard_storage(table.storage_id);
        for sequence in self.owned_sequences(table.id) {
            self.drop_sequence(&sequence);
        }
        self.drop_attached_objects(table.id);
    }

    /// Drops the triggers, rules and comments of a table or a sequence.
    fn drop_attached_objects(&mut self, relation: u32) {
        let parts = self.catalog.users_of(relation).filter(|object| object.goes_with(relation));
        Vec::from_iter(parts.map(|object| object.id)).into_iter().for_each(|object| self.drop_object(object));
    }

    /// Adds a new sequence.
    pub fn create_sequence(&mut self, sequence: Sequence) {
        self.created_ids.insert(sequence.id, ());
        self.require_schema(&sequence.schema);
        self.require(sequence.owner.map(|owner| owner.table));
        Arc::make_mut(&mut self.catalog).put_sequence(Arc::clone(&sequence));
        self.changes.put_sequences.push(sequence);
    }
    /// Replaces a sequence's descriptor.
    pub fn put_sequence(&mut self, old: &Sequence, new: Sequence) {
        if old.value_id != new.value_id {
            self.changes.ended_values.push(old.value_id);
        }
        self.require_schema(&new.schema);
        self.require(new.owner.filter(|_| new.owner != old.owner).map(|owner| owner.table));
        Arc::make_mut(&mut self.catalog).put_sequence(Arc::clone(&new));
        self.changes.put_sequences.retain(|sequence| sequence.id != new.id);
        self.changes.put_sequences.push(new);
    }
    /// Drops a sequence.
    pub fn drop_sequence(&mut self, sequence: &Sequence) {
        Arc::make_mut(&mut self.catalog).remove_sequence(sequence.id);
        self.dropped_ids.push(sequence.id);
        self.changes.put_sequences.retain(|candidate| candidate.id != sequence.id);
        self.changes.ended_values.push(sequence.value_id);
        self.drop_attached_objects(sequence.id);
        if !self.has_created(sequence.id) {
            self.changes.dropped_sequences.push(sequence.id);
        }
    }
    /// Adds an object, or replaces its descriptor.
    pub fn put_object(&mut self, object: Object) {
        self.put_objects([object]);
    }
    /// Adds or replaces several objects at once, so that they may refer to each other.
    pub fn put_objects(&mut self, objects: impl IntoIterator<Item = Object>) {
        for object in objects {
            match self.catalog.object(object.id) {
                None => _ = self.created_ids.insert(object.id, ()),
                Some(_) if self.has_created(object.id) => {}
                Some(old) => _ = self.changes.base.expected.entry(old.id).or_insert(old.version),
            }

            self.changes.base.namesakes.extend(self.catalog.namesakes(&object).chain([object.id]));
            self.require_new_references(&object);
            self.changes.put_objects.retain(|candidate| candidate.id != object.id);
            self.changes.put_objects.push(Arc::clone(&object));
            Arc::make_mut(&mut self.catalog).put_object(object);
        }
        user_types::learn(&self.catalog);
    }
    /// Drops a catalog object other than a table or a sequence, such as a view, a type or a function.
    pub fn drop_object(&mut self, id: u32) {
        let Some(old) = Arc::make_mut(&mut self.catalog).remove_object(id) else { return };
        self.dropped_ids.push(id);

        self.changes.put_objects.retain(|object| object.id != id);
        if !self.has_created(id) {
            self.changes.base.expected.entry(id).or_insert(old.version);
            self.changes.dropped_objects.push(id);
        }

        if let Some(table) = old.rule_of.filter(|_| old.kind == pg::ObjectKind::Trigger) {
            comment::follow_dropped_trigger(self, table);
        }
    }
    /// Adds a database, or replaces its record.
    pub fn put_database(&mut self, database: catalog::Database) {
        self.stage_database(database.id, Some(database));
    }
    /// Stages a database's record for the commit. `None` drops the database with all its records.
    fn stage_database(&mut self, id: u32, after: Option<catalog::Database>) {
        let before = self.catalog.database_by_id(id).cloned();
        if before != after {
            Arc::make_mut(&mut self.catalog).put_database(id, after.clone());
            self.changes.databases.entry(id).or_insert(DatabaseChange { before, after: None }).after = after;
        }
    }
    /// Replaces the roles with an edited copy of them.
    pub fn put_roles(&mut self, roles: Roles) {
        if self.changes.roles.is_none() {
            self.changes.base.roles = Some(Arc::clone(self.catalog.roles()));
        }
        self.changes.base.record_dropped_roles(&self.catalog, &roles);
        let roles = Arc::new(roles);
        Arc::make_mut(&mut self.catalog).set_roles(Arc::clone(&roles));
        self.changes.roles = Some(roles);
    }
    /// Like [`Self::put_roles`], if the copy was edited at all.
    fn put_roles_if_changed(&mut self, roles: Roles) {
        if roles.has_changed_since(self.catalog.roles()) {
            self.put_roles(roles);
        }
    }
    /// Sets an object's owner, ACLs and row security policies. If all have their default values, no record is stored.
    pub fn protect(&mut self, object: &Securable, mut protection: Protection) {
        protection.columns.retain(|_, acl| !acl.items.is_empty());
        let record = (protection != object.initial_protection()).then(|| Arc::new(protection));
        self.stage_owner_and_acls(self.catalog.protection_key(object), record);
    }
    /// Stages the record of an object's owner, ACLs and policies for the commit. `None` deletes it.
    fn stage_owner_and_acls(&mut self, key: ProtectionKey, after: Option<Arc<Protection>>) {
        let before = self.catalog.protections().get(&key).cloned();
        if before != after {
            if let Some(record) = &after {
                self.changes.base.require_roles(&self.catalog, record);
            }
            Arc::make_mut(&mut self.catalog).put_protection(key, after.clone());
            self.changes.protections.entry(key).or_insert(ProtectionChange { before, after: None }).after = after;
        }
    }
    /// Returns the sequences that are owned by the table's columns (serial, identity or OWNED BY).
    pub fn owned_sequences(&self, table: u32) -> Vec<Sequence> {
        self.catalog.owned_sequences(table).cloned().collect()
    }
    /// Records a table's descriptor at its first change, so that the commit can detect and merge a concurrent change.
    fn record_base_descriptor(&mut self, table: u32) {
        if !self.has_created(table)
            && let Some(descriptor) = self.catalog.by_id(table)
            && let Entry::Vacant(expected) = self.changes.base.expected.entry(table)
        {
            expected.insert(descriptor.version);
            self.changes.base.tables.insert(table, Arc::clone(descriptor));
        }
    }
    fn discard_storage(&mut self, storage_id: u64) {
        if self.unpublished.contains(&storage_id) {
            self.unpublished.retain(|candidate| *candidate != storage_id);
            self.discarded.push(storage_id);
        } else {
            self.changes.garbage.push(storage_id);
        }
    }
}
