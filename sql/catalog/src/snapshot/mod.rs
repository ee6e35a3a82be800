//! `CatalogSnapshot`: the tables and other objects of one database as of one catalog version, with the *cluster part*
//! that all databases share: the configuration, roles, databases and their privileges. Pure logic, without I/O.

pub(crate) mod callees;
mod configuration;
mod databases;
pub mod directory;
mod extension;
pub mod extension_files;
pub mod hierarchy;
mod invalidation;
mod kind_generations;
pub mod links;
mod members;
pub(crate) mod memo;
mod owners;
pub mod partition_constraint;
pub(crate) mod past;
pub mod placement;
pub(crate) mod reload;
pub mod schemas;
pub(crate) mod slots;
pub mod summary;
mod timeline;
pub(crate) mod usage;

use std::{collections::BTreeSet, sync::Arc};

use pg::{ObjectKind, Operation, authority::RoleNames};

use self::{
    databases::Databases,
    directory::{Directory, DirectoryKey},
    kind_generations::KindGenerations,
    slots::DefinitionCache,
    summary::{Summaries, Summary},
    timeline::SchemaTimeline,
};
use crate::{
    configuration::{
        Configuration,
        stored::{StoredConfiguration, StoredPart, Version8Fields},
    },
    database::{Database, FIRST},
    descriptor::{
        Table, TableDescriptor,
        callable::ReferencedRoutines,
        foreign_key::{Action, ForeignKeyDescriptor},
    },
    error::{SqlError, SqlResult, SqlState},
    memory,
    name::{PUBLIC_SCHEMA, RelationName},
    object::Object,
    role::{
        POSTGRES_OID, Roles,
        protection::{Policy, Protection, ProtectionKey, Protections},
        records::{RoleKey, RoleRecord},
    },
    sequence::Sequence,
    shared_map::SharedMap,
    snapshot::callees::is_callable,
    table_locks::{Mode, Modes},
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

/// The cluster part of a snapshot, apart from the privileges on databases.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClusterPart {
    roles: Arc<Roles>,
    pub configuration: StoredConfiguration,
    pub databases: Databases,
    pub summaries: Summaries,
    is_standby: bool,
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
}

/// The roles that a session acts as.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SessionRoles {
    /// The oid of `current_user`, whose privileges are checked.
    pub user: u32,
    /// The oid of `session_user`.
    pub session_user: u32,
    /// The setting `row_security`. When it is off, a policy that would apply is an error.
    pub row_security: bool,
    /// True if `session_replication_role` is `replica`, which turns off rules, ordinary triggers and foreign keys.
    pub replica: bool,
    /// True if `restrict_nonsystem_relation_kind` lists views.
    pub restricts_views: bool,
    /// While the past is read: the oid of the session's role, outside of any SECURITY DEFINER function.
    pub past_reader: Option<u32>,
}

impl Default for SessionRoles {
    fn default() -> Self {
        SessionRoles {
            user: POSTGRES_OID,
            session_user: POSTGRES_OID,
            row_security: true,
            replica: false,
            restricts_views: false,
            past_reader: None,
        }
    }
}

/// A session's context for name resolution: its database, search path and user.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SearchPathAndRole {
    /// The id of the session's database.
    pub database: u32,
    /// The schemas of the search path, in order.
    pub path: Arc<[String]>,
    /// The name of the schema for the session's temporary tables. Empty in a context that cannot have temporary tables.
    pub temporary: Arc<str>,
    /// How many schemas of the path come before the temporary schema: 0 unless the path names `pg_temp`.
    pub temporary_at: usize,
    /// How many schemas of the path come before `pg_catalog`: 0 unless the path names it explicitly.
    pub builtins_at: usize,
    /// Whether the search path starts with `pg_catalog`, which is then the current schema.
    pub begins_with_builtins: bool,
    /// Whether the search path starts with `pg_temp`, so that new objects are temporary.
    pub begins_with_temporary: bool,
    /// The session's current user and session user, and the settings that affect their access.
    pub actor: SessionRoles,
    /// The ids of the partitions that this transaction still scans although DETACH PARTITION CONCURRENTLY has begun on
    /// them. Its snapshot predates their detach.
    pub snapshot_partitions: Vec<u32>,
}

impl Default for SearchPathAndRole {
    fn default() -> Self {
        SearchPathAndRole {
            database: FIRST,
            path: Arc::new([PUBLIC_SCHEMA.to_owned()]),
            temporary: "".into(),
            temporary_at: 0,
            builtins_at: 0,
            begins_with_builtins: false,
            begins_with_temporary: false,
            actor: SessionRoles::default(),
            snapshot_partitions: Vec::new(),
        }
    }
}

impl SearchPathAndRole {
    /// Resolves the alias `pg_temp` to the session's temporary schema. Returns any other name unchanged.
    pub fn meant<'a>(&'a self, schema: &'a str) -> &'a str {
        if schema == "pg_temp" { &self.temporary } else { schema }
    }
    /// Returns the schemas to search, in order, including the temporary schema.
    pub fn schemas(&self) -> impl Iterator<Item = &str> {
        let temporary = Some(&*self.temporary).filter(|schema| !schema.is_empty());
        let (before, behind) = self.path.split_at(self.temporary_at);
        before.iter().map(String::as_str).chain(temporary).chain(behind.iter().map(String::as_str))
    }
    /// Returns the schemas in the order of name lookup, with `pg_catalog` unless it comes first.
    pub fn lookup_order(&self) -> Vec<String> {
        self.with_builtins(self.schemas().map(str::to_owned).collect())
    }
    /// Inserts `pg_catalog` into the list `schemas`, at the position that it has in the search path. Inserts nothing if
    /// that position is the front, because `pg_catalog` is implicitly searched first.
    pub fn with_builtins(&self, mut schemas: Vec<String>) -> Vec<String> {
        let before = &self.path[..self.builtins_at];
        if let Some(last) = schemas.iter().rposition(|schema| before.contains(schema)) {
            schemas.insert(last + 1, crate::name::PG_CATALOG.to_owned());
        }
        schemas
    }
}

/// One database as of one catalog version. Statements are planned against an immutable snapshot. Cloning is O(1).
#[derive(Clone, Debug, Default)]
pub struct CatalogSnapshot {
    /// A catalog version at which the snapshot is complete; plans are cached under it. On a gateway it changes only with
    /// the database or the cluster part.
    pub version: u64,
    /// The snapshot has a transaction's uncommitted changes, so plans made against it are not shared.
    pub private: bool,
    /// If the snapshot has a session's [local temporary objects](crate::temporary::layer): a number that no other
    /// snapshot has.
    pub(crate) layer_version: Option<u64>,
    tables: SharedMap<Arc<(String, String)>, Table>,
    by_id: SharedMap<u32, Table>,
    sequences: SharedMap<u32, Sequence>,
    objects: SharedMap<u32, Object>,
    pub(crate) directory: Directory,
    kind_generations: KindGenerations,
    /// The typed forms of the descriptors.
    pub(crate) definitions: DefinitionCache,
    pub(crate) cluster: Arc<ClusterPart>,
    protections: Protections,
    /// In the catalog of a past that differs from the present: what decides beside its own protections.
    pub(crate) past: Option<Arc<past::ThenAndToday>>,
    /// The session's database, search path and user.
    name_context: SearchPathAndRole,
    timeline: SchemaTimeline,
}

impl CatalogSnapshot {
    /// Creates a snapshot with these tables.
    pub fn new(version: u64, tables: impl IntoIterator<Item = Table>) -> Self {
        let mut snapshot = CatalogSnapshot { version, ..Default::default() };
        for table in tables {
            snapshot.put(table);
        }
        snapshot
    }
    /// Returns the snapshot of a database without any object, with the cluster part and the version of this one.
    pub fn empty_database(&self, database: u32) -> Self {
        let mut empty = CatalogSnapshot { version: self.version, ..CatalogSnapshot::default() };
        empty.name_context.database = database;
        empty.copy_cluster_part(self);
        // What is cached by generation must not be shared with another empty database, which may have another locale.
        empty.definitions.advance(false);
        empty.kind_generations = KindGenerations::new();
        empty
    }
    /// Replaces the cluster part with that of `other`.
    pub(crate) fn copy_cluster_part(&mut self, other: &CatalogSnapshot) {
        self.cluster = Arc::clone(&other.cluster);
        self.protections.copy_shared(&other.protections);
    }
    /// Returns the id of the snapshot's database; [`crate::database::NONE`] if it has only the cluster part.
    pub fn database_id(&self) -> u32 {
        self.name_context.database
    }
    /// Counts the tables, sequences and objects.
    pub fn descriptor_count(&self) -> usize {
        self.by_id.len() + self.sequences.len() + self.objects.len()
    }

    /// Returns true if a table, a sequence or an object has this id.
    pub fn has(&self, id: u32) -> bool {
        self.by_id(id).is_some() || self.sequence(id).is_some() || self.object(id).is_some()
    }

    /// Returns the ids of all tables, sequences and objects that may have this name. The name of an index or a foreign
    /// key yields its table. All schemas count, so prefer [`Self::ids_named`].
    pub fn candidates(&self, name: &str) -> impl Iterator<Item = u32> + use<'_> {
        self.directory.ids_for_key(DirectoryKey::name(name))
    }

    /// Returns the ids of the tables, sequences and objects that have this schema and name, or an index with them. It
    /// adds those that were created with an object of this name in any schema, such as a multirange.
    pub fn ids_named(&self, schema: &str, name: &str) -> impl Iterator<Item = u32> + use<'_> {
        let keys = [DirectoryKey::qualified(Some(schema), name), DirectoryKey::qualified(None, name)];
        keys.into_iter().flat_map(|key| self.directory.ids_for_key(key))
    }

    /// Returns the objects of one kind, ordered by id.
    pub fn of_kind(&self, kind: ObjectKind) -> impl Iterator<Item = &Object> {
        self.directory.ids_for_key(DirectoryKey::kind(kind)).filter_map(|id| self.object(id))
    }

    /// Returns the objects that depend on, or are part of, the table, sequence or object `id`, ordered by id.
    pub fn users_of(&self, id: u32) -> impl Iterator<Item = &Object> {
        self.directory.ids_for_key(DirectoryKey::MadeOf(id)).filter_map(|id| self.object(id))
    }

    /// Like [`Self::users_of`], without the views and functions: a table's triggers, rules and comments, for example.
    pub fn attached_to(&self, id: u32) -> impl Iterator<Item = &Object> {
        self.directory.ids_for_key(DirectoryKey::AttachedTo(id)).filter_map(|id| self.object(id))
    }

    /// Returns the ids of all objects with the same kind, schema and name as `object`, such as a function's overloads.
    pub fn namesakes(&self, object: &Object) -> impl Iterator<Item = u32> {
        let is_same = move |other: &Object| {
            (other.kind, &other.schema, &other.name, other.rule_of)
                == (object.kind, &object.schema, &object.name, object.rule_of)
        };
        self.ids_named(&object.schema, &object.name).filter(move |id| self.object(*id).is_some_and(is_same))
    }

    /// Returns the version under which plans are cached: normally the catalog version. With uncommitted DDL it is
    /// `u64::MAX`, so that the transaction's plans are not mistaken for plans of the committed catalog.
    pub fn plan_version(&self) -> u64 {
        if self.private { u64::MAX } else { self.layer_version.unwrap_or(self.version) }
    }
    /// Returns true if the snapshot has temporary objects that only one session knows.
    pub fn is_layered(&self) -> bool {
        self.layer_version.is_some()
    }
    /// Looks up a table by schema and name.
    pub fn table(&self, schema: &str, name: &str) -> Option<&Table> {
        self.tables.get(&(schema.to_owned(), name.to_owned()))
    }
    /// Returns the context in which unqualified names are resolved.
    pub fn searched(&self) -> &SearchPathAndRole {
        &self.name_context
    }
    /// Returns a copy of this catalog that resolves names with the search path and user in `searched`.
    pub fn seen_from(&self, searched: SearchPathAndRole) -> Self {
        CatalogSnapshot { name_context: searched, ..self.clone() }
    }
    /// Sets the context in which unqualified names are resolved.
    pub fn search(&mut self, searched: SearchPathAndRole) {
        self.name_context = searched;
    }
    /// Returns the schema in which to create a new relation. Fails with 3F000 if the schema does not exist, and with
    /// 42501 for a system schema.
    pub fn creation_schema(&self, name: &RelationName, temporary: bool) -> SqlResult<String> {
        let missing =
            |schema: &str| SqlError::new(SqlState::INVALID_SCHEMA_NAME, format!("schema \"{schema}\" does not exist"));
        let denied = |schema: &str| {
            SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, format!("permission denied for schema {schema}"))
        };

        match name.schema.as_deref() {
            None | Some("pg_temp") if temporary => Ok(self.name_context.temporary.to_string()),
            None if self.name_context.begins_with_temporary => Ok(self.name_context.temporary.to_string()),
            Some(explicit_schema) if explicit_schema == &*self.name_context.temporary => Ok(explicit_schema.to_owned()),
            Some(_) if temporary => Err(SqlError::new(
                SqlState::INVALID_TABLE_DEFINITION,
                "cannot create temporary relation in non-temporary schema",
            )),
            None => match self.name_context.path.first() {
                Some(first) if first == crate::name::INFORMATION_SCHEMA => Err(denied(first)),
                Some(first) => Ok(first.clone()),
                None => Err(SqlError::new(SqlState::INVALID_SCHEMA_NAME, "no schema has been selected to create in")),
            },
            Some("pg_temp") => Ok(self.name_context.temporary.to_string()),
            Some(system @ ("pg_catalog" | "pg_toast")) => {
                let message = format!("permission denied to create \"{system}.{}\"", name.name);
                Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
                    .with_detail("System catalog modifications are currently disallowed."))
            }
            Some(system @ ("information_schema" | "flaredb")) => Err(denied(system)),
            Some(schema) if self.has_schema(schema) => Ok(schema.to_owned()),
            Some(other) => Err(missing(other)),
        }
    }
    /// Looks up the table that a statement names, as [`Self::resolve`] does.
    pub fn relation(&self, name: &RelationName) -> SqlResult<&Table> {
        self.resolve(name.schema.as_deref(), &name.name)
    }
    /// Returns the schema of a relation name: the given one, or the first on the search path with a relation of that
    /// name. Returns `None` if the name means a system table.
    pub fn schema_of_relation<'a>(&'a self, schema: Option<&'a str>, name: &str) -> Option<&'a str> {
        match schema {
            Some(schema) => Some(self.name_context.meant(schema)),
            None if name.starts_with("pg_") && pg::relations::named(crate::name::PG_CATALOG, name).is_some() => {
                let before = self.name_context.path[..self.name_context.builtins_at].iter();
                before.map(String::as_str).find(|schema| self.has_relation(schema, name))
            }
            None => self.name_context.schemas().find(|schema| {
                self.has_relation(schema, name)
                    || (*schema == crate::name::INFORMATION_SCHEMA && pg::relations::named(schema, name).is_some())
            }),
        }
    }
    /// Looks up a table by name, on the search path if `schema` is `None`. Fails with 42P01 if it does not exist.
    pub fn resolve(&self, schema: Option<&str>, name: &str) -> SqlResult<&Table> {
        let found = self.schema_of_relation(schema, name).and_then(|schema| self.table(schema, name));
        found.ok_or_else(|| match schema {
            Some(schema) => SqlError::undefined_table(&format!("{schema}.{name}")),
            None => SqlError::undefined_table(name),
        })
    }
    /// Looks up a table by its id.
    pub fn by_id(&self, id: u32) -> Option<&Table> {
        self.by_id.get(&id)
    }

    /// Returns all tables, ordered by schema and name.
    pub fn tables(&self) -> impl Iterator<Item = &Table> {
        self.tables.values()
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
    fn insert_descriptor(&mut self, mut table: Table) -> Table {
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
    fn refresh_tables_naming(&mut self, id: u32) {
        let naming = self.directory.ids_for_key(DirectoryKey::MadeOf(id)).filter_map(|id| self.by_id(id));
        let stale = naming.filter(|table| table.family.callable != ReferencedRoutines::of_table(table, self));
        Vec::from_iter(stale.cloned()).into_iter().for_each(|table| self.put(table));
    }
    /// Returns whether the cluster is a standby: it applies the change log of another, and its sessions only read.
    pub fn is_standby(&self) -> bool {
        self.cluster.is_standby
    }
    /// Returns all roles.
    pub fn roles(&self) -> &Arc<Roles> {
        &self.cluster.roles
    }
    /// Replaces all roles.
    pub fn set_roles(&mut self, roles: Arc<Roles>) {
        Arc::make_mut(&mut self.cluster).roles = roles;
    }
    /// Returns the role names, in the form that the SQL analyser and evaluator (crate `pg`) use.
    pub fn names_of_roles(&self) -> &RoleNames {
        self.roles().names()
    }
    /// Returns the stored owner, ACL and policy records of the database's objects, and of all databases.
    pub fn protections(&self) -> &Protections {
        &self.protections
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
    /// The policies of the table with this id.
    pub fn policies_of(&self, table: u32) -> &[Policy] {
        self.protections.get(&(self.name_context.database, table)).map_or(&[], |protection| &protection.policies)
    }
    /// Returns the table that has an index with this name. Searches the search path if `schema` is `None`.
    pub fn table_of_index(&self, schema: Option<&str>, name: &str) -> Option<&Table> {
        let inside = |schema: &str| {
            self.ids_named(schema, name)
                .filter_map(|id| self.by_id(id))
                .find(|table| table.schema == schema && table.has_index(name))
        };
        match schema {
            Some(schema) => inside(self.name_context.meant(schema)),
            None => self.name_context.schemas().find_map(inside),
        }
    }
    /// Looks up a sequence by its id.
    pub fn sequence(&self, id: u32) -> Option<&Sequence> {
        self.sequences.get(&id)
    }
    /// Looks up a sequence by name, on the search path if `schema` is `None`. Fails with 42P01 if it does not exist,
    /// and with 42809 if the relation is not a sequence.
    pub fn resolve_sequence(&self, schema: Option<&str>, name: &str) -> SqlResult<&Sequence> {
        let inside = |inside: &str| {
            self.ids_named(inside, name)
                .filter_map(|id| self.sequence(id))
                .find(|candidate| candidate.schema == inside && candidate.name == name)
        };
        if let Some(sequence) = self.schema_of_relation(schema, name).and_then(inside) {
            return Ok(sequence);
        }

        let is_taken = |schema: &str| self.has_relation(schema, name);
        if schema.map_or_else(|| self.name_context.schemas().any(is_taken), is_taken) {
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{name}\" is not a sequence")));
        }
        Err(SqlError::undefined_table(&schema.map_or_else(|| name.to_owned(), |schema| format!("{schema}.{name}"))))
    }
    /// Returns all sequences, ordered by id.
    pub fn sequences(&self) -> impl Iterator<Item = &Sequence> {
        self.sequences.values()
    }
    /// Adds or replaces a sequence.
    pub fn put_sequence(&mut self, sequence: Sequence) {
        self.remove_sequence(sequence.id);
        self.directory.add(sequence.id, DirectoryKey::of_sequence(&sequence));
        self.insert_sequence(&sequence);
    }
    /// Adds a sequence, and leaves its keys in the directory to the caller.
    fn insert_sequence(&mut self, sequence: &Sequence) {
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
    /// Looks up an object other than a table or sequence, such as a view or function, by its id.
    pub fn object(&self, id: u32) -> Option<&Object> {
        self.objects.get(&id)
    }
    /// Returns all objects other than tables and sequences, ordered by id.
    pub fn objects(&self) -> impl Iterator<Item = &Object> {
        self.objects.values()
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
    fn is_part_of_type(&self, id: u32) -> bool {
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

    /// Returns the user-defined functions and operators that `expressions` may call.
    pub fn callable<'a>(&self, expressions: impl Iterator<Item = &'a str>) -> ReferencedRoutines {
        ReferencedRoutines::of(expressions, self)
    }
    /// Returns a copy of `table` that is prepared for compiling a new SQL `expression`: its list of referenced
    /// functions (`callable`) also has those that `expression` calls.
    pub fn saying(&self, table: &TableDescriptor, expression: &str) -> TableDescriptor {
        let mut saying = table.clone();
        saying.family.callable = self.callable(table.expressions().chain([expression]));
        saying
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
    /// Returns true if a name may not mean the built-in: a schema on the search path defines a function named in
    /// `functions`, or an operator named in `operators`. A better match of the argument types wins from any schema. An
    /// extension's operators take its own types, so they count only before `pg_catalog`.
    pub fn hides_builtins(&self, functions: &[&str], operators: &[&str]) -> bool {
        let has_operators = self.of_kind(ObjectKind::Operator).next().is_some();
        self.name_context.path.iter().enumerate().any(|(at, schema)| {
            let is_operator = |object: &Object| object.kind == ObjectKind::Operator && object.schema == *schema;
            if functions.iter().any(|name| self.named(ObjectKind::Function, schema, name).is_some()) {
                return true;
            }
            if !has_operators {
                return false;
            }
            if at < self.name_context.builtins_at {
                return self.ids_in_schema(schema).filter_map(|id| self.object(id)).any(is_operator);
            }

            let candidate_ids = operators.iter().flat_map(|name| self.ids_named(schema, name));
            candidate_ids.filter_map(|id| self.object(id)).any(|object| {
                let mut names = std::iter::once(&object.name).chain(&object.others);
                is_operator(object)
                    && object.extension.is_none()
                    && names.any(|name| operators.contains(&name.as_str()))
            })
        })
    }
    /// Looks up an object by its kind, schema and name.
    pub fn named(&self, kind: ObjectKind, schema: &str, name: &str) -> Option<&Object> {
        self.ids_named(schema, name)
            .filter_map(|id| self.object(id))
            .find(|candidate| candidate.kind == kind && candidate.name == name && candidate.schema == schema)
    }
    /// Looks up a view by name, on the search path if `schema` is `None`.
    pub fn view(&self, schema: Option<&str>, name: &str) -> Option<&Object> {
        self.named(ObjectKind::View, self.schema_of_relation(schema, name)?, name)
    }
    /// Returns true if the table or one of its partitioned ancestors has a trigger.
    pub fn has_triggers(&self, table: u32) -> bool {
        let fires = |id: u32| {
            self.attached_to(id).any(|dependent| dependent.kind == ObjectKind::Trigger && dependent.goes_with(id))
        };
        std::iter::successors(Some(table), |id| self.partitioned(*id).map(|table| table.id)).any(fires)
    }
    /// Returns true if the table has a rewrite rule.
    pub fn has_rules(&self, table: u32) -> bool {
        self.attached_to(table).any(|dependent| dependent.kind == ObjectKind::Rule && dependent.goes_with(table))
    }
    /// Returns the ids of the type with this oid and of all user-defined types that it is built from. A row type has
    /// its table's id. Empty for a built-in type.
    pub fn parts_of_type(&self, oid: u32) -> BTreeSet<u32> {
        let mut next = Vec::from_iter(self.owner_of(oid));
        let mut parts = BTreeSet::new();
        while let Some(id) = next.pop() {
            let columns = self.by_id(id).filter(|_| parts.insert(id)).into_iter().flat_map(|table| &table.columns);
            next.extend(columns.filter_map(|column| self.owner_of(column.column_type.pg_type.oid())));
            let part = self.object(id).filter(|object| object.kind == ObjectKind::Type && parts.insert(id));
            next.extend(part.iter().flat_map(|part| part.objects.iter().chain(&part.tables)));
        }
        parts
    }
    /// Returns true if the type with this oid is a domain or contains one.
    pub fn has_domain(&self, oid: u32) -> bool {
        let is_domain = |definition: Arc<pg::catalog::Definition>| {
            definition.all::<pg::catalog::Type>().any(|row| row.domain().is_some())
        };
        let types = self.parts_of_type(oid).into_iter().filter(|id| self.object(*id).is_some());
        types.filter_map(|id| self.definition_of(id).ok()).any(is_domain)
    }
    /// Returns true if writes to the table must use the general executor, not the fast path for simple statements. That
    /// is so if the table has triggers, generated columns, domains, or expressions that only a session can evaluate.
    pub fn computes_rows(&self, table: u32) -> bool {
        let Some(table) = self.by_id(table) else { return false };
        self.has_triggers(table.id)
            || table.family.callable.has_session_expression()
            || table
                .columns
                .iter()
                .any(|column| column.generated.is_some() || self.has_domain(column.column_type.pg_type.oid()))
    }
    /// Returns true if UPDATE and DELETE on the table must use the general executor, not the fast path for simple
    /// statements. Applies the test of `computes_rows` to the table, and to each table that its foreign key actions
    /// modify.
    pub fn computes_changes(&self, table: u32) -> bool {
        let mut next = vec![table];
        let mut seen = BTreeSet::new();
        while let Some(id) = next.pop() {
            if !seen.insert(id) {
                continue;
            }

            // The executor reports a missing replica identity.
            let is_refused = |table: &Table| {
                [Operation::Update, Operation::Delete]
                    .into_iter()
                    .any(|operation| self.check_replica_identity(table, operation).is_err())
            };
            if self.computes_rows(id) || self.by_id(id).is_some_and(is_refused) {
                return true;
            }

            let is_action = |action: Action| !matches!(action, Action::NoAction | Action::Restrict);
            let keys = self.by_id(id).into_iter().flat_map(|table| self.keys_on(table));
            for (child, key) in keys.filter(|(_, key)| is_action(key.on_update) || is_action(key.on_delete)) {
                // The foreign key action may move rows to another partition or evaluate a default.
                if child.family.partitioned_by.is_some() || [key.on_update, key.on_delete].contains(&Action::SetDefault)
                {
                    return true;
                }
                next.push(child.id);
            }
        }
        false
    }
    /// Returns the stored query of the materialized view `table`.
    pub fn query_of(&self, table: u32) -> Option<&Object> {
        self.attached_to(table).find(|object| object.kind == ObjectKind::Query && object.rule_of == Some(table))
    }
    /// Returns true if a table, index, sequence or view has this name.
    pub fn has_relation(&self, schema: &str, name: &str) -> bool {
        self.relations_named(schema, name).next().is_some()
    }

    /// Returns the ids of the tables, sequences and views with this name, and of the tables with an index of this name.
    /// A valid catalog has at most one.
    pub fn relations_named(&self, schema: &str, name: &str) -> impl Iterator<Item = u32> {
        self.ids_named(schema, name).filter(move |id| {
            self.by_id(*id).is_some_and(|table| {
                table.schema == schema && table.relation_names().any(|relation_name| relation_name == name)
            }) || self.sequence(*id).is_some_and(|sequence| sequence.schema == schema && sequence.name == name)
                || self.object(*id).is_some_and(|object| {
                    object.kind == ObjectKind::View && object.schema == schema && object.name == name
                })
        })
    }

    /// Returns whether a NOT NULL constraint of a table in the schema has this name. `except` is the id of a table to
    /// leave out.
    pub fn has_not_null_named(&self, schema: &str, name: &str, except: u32) -> bool {
        let tables = self.tables_with_constraint(schema, name);
        tables.iter().any(|table| table.id != except && table.not_null_named(name).is_some())
    }

    /// Generates a name as PostgreSQL does: `table_column_label`, with a number appended if that name is in use.
    /// `taken_names` lists further names to avoid.
    pub fn free_name(&self, schema: &str, parts: [&str; 2], label: &str, taken_names: &[String]) -> String {
        let has_key = |name: &str| {
            let tables = self.tables_with_constraint(schema, name);
            tables.iter().any(|table| table.foreign_keys.iter().any(|key| key.name == name))
                || self.partition_constraints_named(name).iter().any(|constraint| constraint.child.schema == schema)
        };
        let free = |name: &String| !self.has_relation(schema, name) && !has_key(name) && !taken_names.contains(name);

        let name = |number: usize| {
            let suffix = if number == 0 { label.to_owned() } else { format!("{label}{number}") };
            analyzer::ddl::make_object_name(parts, &suffix)
        };
        (0..).map(name).find(free).expect("numbers do not end")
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
    /// Returns how the table with this id has changed since `older`, if that may affect a running transaction.
    pub(crate) fn change_since(&self, older: &CatalogSnapshot, id: u32) -> Option<Change> {
        let old = older.by_id(id)?;
        let Some(new) = self.by_id(id) else { return Some(Change::Rows) };
        Some(Change::between(old, new)).filter(|change| old.version != new.version && *change != Change::Nothing)
    }
}

/// How a change of a table's descriptor affects the transactions that still use the old descriptor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Change {
    /// The schema change affects no running transaction. For example, an index that writers already maintained became
    /// readable, or a constraint was validated.
    Nothing,
    /// The schema change affects only writers: it adds indexes or constraints, which a writer with the old descriptor
    /// would not maintain or check.
    Writes,
    /// The schema change affects both readers and writers: the table's key range, columns or primary key changed, or a
    /// readable index was dropped.
    Rows,
}

impl Change {
    fn between(old: &TableDescriptor, new: &TableDescriptor) -> Self {
        let same_place = old.storage_id == new.storage_id && old.family.has_same_rows(&new.family);
        let same_rows = same_place && has_same_columns(old, new) && old.key == new.key;
        if !same_rows || old.has_index_beyond(new) {
            return Change::Rows;
        }

        // Look for a readable index that the old descriptor lacks entirely. Indexes that are still being built or
        // dropped are ignored, because the DDL on them waits for older transactions to end.
        let indexes_kept = new
            .stored_indexes()
            .all(|(id, public)| !public || old.stored_indexes().any(|(index_id, _)| index_id == id));
        let keys = |table: &TableDescriptor| {
            let validated = |key: &ForeignKeyDescriptor| ForeignKeyDescriptor { validated: true, ..key.clone() };
            table.foreign_keys.iter().map(validated).collect::<Vec<_>>()
        };
        let is_unchanged = indexes_kept
            && old.checks.iter().map(|check| &check.expr).eq(new.checks.iter().map(|check| &check.expr))
            && new.not_valid_not_nulls().iter().all(|at| old.rejects_null(&old.columns[*at]))
            && old.family.referrers == new.family.referrers;
        if is_unchanged && keys(old) == keys(new) { Change::Nothing } else { Change::Writes }
    }

    /// Returns true if this schema change makes it impossible to continue a transaction that uses the table in the lock
    /// modes `used`.
    pub fn breaks(self, used: Modes) -> bool {
        match self {
            Change::Nothing => false,
            Change::Writes => used.iter().any(|mode| mode >= Mode::RowExclusive),
            Change::Rows => true,
        }
    }
}

/// Returns whether two versions of a table have the same columns, apart from validated NOT NULL constraints.
fn has_same_columns(old: &TableDescriptor, new: &TableDescriptor) -> bool {
    let mut columns = old.columns.clone();
    for (column, later) in columns.iter_mut().zip(&new.columns).filter(|(column, _)| old.rejects_null(column)) {
        column.nullable &= later.nullable;
    }
    columns == new.columns
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::descriptor::TableDescriptor;

    #[test]
    fn a_replaced_table_is_found_only_by_its_new_name() {
        let mut catalog = CatalogSnapshot::default();
        for name in ["old", "new", "new"] {
            catalog.put(Arc::new(TableDescriptor::new(1, name.to_owned(), Vec::new(), Vec::new())));
        }

        assert_eq!(catalog.candidates("old").count(), 0);
        assert_eq!(Vec::from_iter(catalog.candidates("new")), [1]);
    }

    #[test]
    fn names_fit_and_are_free() {
        let catalog = CatalogSnapshot::default();
        assert_eq!(catalog.free_name("public", ["t", "a"], "seq", &[]), "t_a_seq");
        assert_eq!(catalog.free_name("public", ["t", "a"], "seq", &["t_a_seq".into()]), "t_a_seq1");
        let long = catalog.free_name("public", [&"x".repeat(63), &"y".repeat(40)], "key", &[]);
        assert_eq!(long, format!("{}_{}_key", "x".repeat(29), "y".repeat(29)));
        assert_eq!(catalog.free_name("public", ["t", ""], "pkey", &[]), "t_pkey");
    }
}
