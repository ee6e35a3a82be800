//! Applies catalog records to a snapshot, and keeps its indexes in step. Pure logic, without I/O.

use std::{collections::BTreeSet, sync::Arc};

use pg::ObjectKind;

use super::{CatalogSnapshot, directory::DirectoryKey, summary::Summary};
use crate::{
    configuration::{
        Configuration,
        stored::{StoredPart, Version8Fields},
    },
    database::Database,
    descriptor::{Table, callable::ReferencedRoutines},
    memory,
    object::Object,
    role::{
        Roles,
        protection::{Protection, ProtectionKey},
        records::{RoleKey, RoleRecord},
    },
    sequence::Sequence,
    snapshot::callees::is_callable,
};

/// A decoded catalog record.
#[derive(Clone, Debug)]
pub(crate) enum Record {
    Table(Table),
    Sequence(Sequence),
    Object(Object),
    /// The table, sequence or object with this id was dropped.
    Dropped(u32),
    /// All roles, as a transaction has edited them.
    Roles(Arc<Roles>),
    /// A stored record of the roles.
    Role(RoleKey, Option<Arc<RoleRecord>>),
    /// The record that all roles share, and what it has of the configuration.
    SharedByRoles(Option<Arc<RoleRecord>>, Arc<Version8Fields>),
    Protection(ProtectionKey, Option<Arc<Protection>>),
    Database(u32, Option<Database>),
    Summary(u32, Option<Arc<Summary>>),
    /// The number of objects in a database whose owner, ACLs or policies name a role.
    MentionCount {
        role: u32,
        database: u32,
        count: u64,
    },
    /// The configuration, as a transaction has edited it.
    Configuration(Arc<Configuration>),
    /// A stored part of the configuration.
    ConfigurationPart(StoredPart),
    /// Whether the cluster is a standby.
    StandbyMark(bool),
}

impl Record {
    /// Returns the id of the table that the record may change.
    pub(crate) fn table_id(&self) -> Option<u32> {
        match self {
            Record::Table(table) => Some(table.id),
            Record::Dropped(id) => Some(*id),
            _ => None,
        }
    }
}

impl CatalogSnapshot {
    pub(crate) fn apply(&mut self, record: Record) {
        match record {
            Record::Table(table) => self.put(table),
            Record::Sequence(sequence) => self.put_sequence(sequence),
            Record::Object(object) => self.put_object(object),
            Record::Dropped(id) => drop((self.remove(id), self.remove_sequence(id), self.remove_object(id))),
            Record::Roles(roles) => self.set_roles(roles),
            Record::Protection(key, protection) => self.put_protection(key, protection),
            Record::Role(key, record) => Arc::make_mut(&mut Arc::make_mut(&mut self.cluster).roles).apply(key, record),
            Record::Database(id, database) => self.put_database(id, database),
            Record::Summary(id, summary) => Arc::make_mut(&mut self.cluster).summaries.put(id, summary),
            Record::MentionCount { role, database, count } => {
                Arc::make_mut(&mut self.cluster).summaries.put_mention_count(role, database, count);
            }
            Record::SharedByRoles(record, fields) => {
                self.apply(Record::Role(RoleKey::Shared, record));
                self.apply(Record::ConfigurationPart(StoredPart::Version8(fields)));
            }
            Record::Configuration(configuration) => self.set_configuration(configuration),
            Record::ConfigurationPart(part) => Arc::make_mut(&mut self.cluster).configuration.apply(part),
            Record::StandbyMark(is_standby) => Arc::make_mut(&mut self.cluster).is_standby = is_standby,
        }
    }

    /// Adds or replaces a table.
    pub fn put(&mut self, table: Table) {
        let old = self.remove_descriptor(table.id);
        let table = self.insert_descriptor(table);

        match old {
            None => self.directory.add(table.id, DirectoryKey::of_table(&table)),
            // Most changes of a table keep its directory keys, and each update of the directory copies tree nodes.
            Some(old) => {
                let old_keys = BTreeSet::from_iter(DirectoryKey::of_table(&old));
                let new_keys = BTreeSet::from_iter(DirectoryKey::of_table(&table));
                self.directory.remove(table.id, old_keys.difference(&new_keys).copied());
                self.directory.add(table.id, new_keys.difference(&old_keys).copied());
            }
        }

        self.refresh_tables_naming(table.id);
    }

    /// Adds a table, and leaves its keys in the directory to the caller. Returns it with its derived fields.
    pub(super) fn insert_descriptor(&mut self, mut table: Table) -> Table {
        let callable = ReferencedRoutines::of_table(&table, self);
        if callable != table.family.callable {
            Arc::make_mut(&mut table).family.callable = callable;
        }

        self.by_id.insert(table.id, Arc::clone(&table));
        self.tables.insert(Arc::new((table.schema.clone(), table.name.clone())), Arc::clone(&table));
        self.definitions.replace(table.id, memory::table_bytes(&table), self.is_part_of_type(table.id));
        table
    }

    /// Recomputes the cached list of referenced functions (`callable`) of each table whose expressions use object `id`.
    pub(super) fn refresh_tables_naming(&mut self, id: u32) {
        let naming = self.directory.ids_for_key(DirectoryKey::MadeOf(id)).filter_map(|id| self.by_id(id));
        let stale = naming.filter(|table| table.family.callable != ReferencedRoutines::of_table(table, self));
        Vec::from_iter(stale.cloned()).into_iter().for_each(|table| self.put(table));
    }

    /// Replaces all roles.
    pub fn set_roles(&mut self, roles: Arc<Roles>) {
        Arc::make_mut(&mut self.cluster).roles = roles;
    }

    /// Adds, replaces or removes the record of an object's owner, ACLs and policies.
    pub fn put_protection(&mut self, key: ProtectionKey, protection: Option<Arc<Protection>>) {
        if key.0 == self.database_id() {
            self.list_policies(key.1, protection.as_deref());
        }
        let (scope, oid) = key;
        let is_dropped = pg::oids::is_user_defined(oid) && !self.has(oid);
        let is_counted = scope == crate::role::protection::SHARED || !(is_dropped || self.by_id(oid).is_some());
        self.protections.put(key, protection, is_counted);
    }

    /// Adds or replaces a sequence.
    pub fn put_sequence(&mut self, sequence: Sequence) {
        self.remove_sequence(sequence.id);
        self.directory.add(sequence.id, DirectoryKey::of_sequence(&sequence));
        self.insert_sequence(&sequence);
    }

    /// Adds a sequence, and leaves its keys in the directory to the caller.
    pub(super) fn insert_sequence(&mut self, sequence: &Sequence) {
        self.definitions.replace(sequence.id, memory::SEQUENCE_BYTES, false);
        self.sequences.insert(sequence.id, Arc::clone(sequence));
        self.refresh_tables_naming(sequence.id);
    }

    /// Removes a sequence.
    pub fn remove_sequence(&mut self, id: u32) -> Option<Sequence> {
        let sequence = self.sequences.remove(&id)?;
        self.directory.remove(id, DirectoryKey::of_sequence(&sequence));
        self.definitions.remove(id, false);
        Some(sequence)
    }

    /// Adds or replaces an object.
    pub fn put_object(&mut self, object: Object) {
        let old = self.objects.insert(object.id, Arc::clone(&object));
        match &old {
            None => self.kind_generations.record_creation(object.kind),
            Some(old) if *old != object => self.kind_generations.record_alteration(old.kind),
            Some(_) => {}
        }

        if let Some(old) = old {
            self.directory.remove(old.id, DirectoryKey::of_object(&old));
            // The definitions of an operator's users have its links and its function, so they are loaded again.
            if old.kind == ObjectKind::Operator {
                for user in Vec::from_iter(self.users_of(old.id).cloned()) {
                    self.definitions.replace(user.id, memory::object_bytes(&user), true);
                }
            }
        }

        self.directory.add(object.id, DirectoryKey::of_object(&object));
        self.definitions.replace(object.id, memory::object_bytes(&object), self.affects_types(&object));
        self.refresh_tables_calling(&object);
    }

    /// Removes an object.
    pub fn remove_object(&mut self, id: u32) -> Option<Object> {
        let object = self.objects.remove(&id)?;
        self.kind_generations.record_alteration(object.kind);
        self.directory.remove(id, DirectoryKey::of_object(&object));
        self.definitions.remove(id, self.affects_types(&object));
        self.refresh_tables_calling(&object);
        Some(object)
    }

    /// Returns true if a column or a type is made of the row type of the table or view with this id.
    pub(super) fn is_part_of_type(&self, id: u32) -> bool {
        self.tables_with_column_of(id).next().is_some()
            || self.attached_to(id).any(|user| user.kind == ObjectKind::Type)
    }

    /// Returns true if a change of the object may change how values are read, compared or checked.
    fn affects_types(&self, object: &Object) -> bool {
        use ObjectKind::{Cast, Collation, Function, Operator, Schema, Type, View};
        let kind = object.kind;
        matches!(kind, Cast | Collation | Function | Operator | Schema | Type)
            || kind.is_class_or_family()
            || kind.is_text_search()
            || (kind == View && self.is_part_of_type(object.id))
    }

    /// Recomputes the cached list of referenced functions (`callable`) of each table whose expressions may call the
    /// function `changed`, directly or indirectly.
    fn refresh_tables_calling(&mut self, changed: &Object) {
        self.refresh_tables_naming(changed.id);
        if !is_callable(changed) {
            return;
        }

        let caller_ids = self.directory.ids_for_key(DirectoryKey::CallsThrough(changed.id));
        let callers = Vec::from_iter(caller_ids.filter_map(|id| self.by_id(id)).cloned());
        for table in callers {
            self.put(table);
        }
    }

    /// Removes a table.
    pub fn remove(&mut self, id: u32) -> Option<Table> {
        let table = self.remove_descriptor(id)?;
        self.directory.remove(id, DirectoryKey::of_table(&table));
        Some(table)
    }

    /// Removes a table, and leaves its keys in the directory to the caller.
    fn remove_descriptor(&mut self, id: u32) -> Option<Table> {
        let table = self.by_id.remove(&id)?;
        self.definitions.remove(id, self.is_part_of_type(id));
        // Another table may have taken the name in the same transaction.
        if self.table(&table.schema, &table.name).is_some_and(|same_name| same_name.id == id) {
            self.tables.remove(&Arc::new((table.schema.clone(), table.name.clone())));
        }
        Some(table)
    }
}
