//! The catalog changes of a DDL transaction, and their conflict check against the newest catalog. Pure logic, without
//! I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use analyzer::deparse::has_named_row;
use pg::ObjectKind;
use proto::version::Feature;

use crate::{
    CatalogSnapshot, Database, Object, Roles, Sequence, Table,
    configuration::ConfigurationChange,
    database::DatabaseChange,
    dependency::references::References,
    error::{SqlError, SqlResult, sql_bail, sql_error},
    role::{
        READ_PAST,
        protection::{Protection, ProtectionChange, ProtectionKey},
    },
    snapshot::Record,
};

/// Builds the error for a relation name that is already taken (42P07).
pub fn duplicate_relation(name: &str) -> SqlError {
    sql_error!(DUPLICATE_TABLE, "relation \"{name}\" already exists")
}

/// The changes that a DDL transaction makes to the catalog. Table rows are not included.
#[derive(Clone, Debug, Default)]
pub struct CatalogChanges {
    /// The id of the database whose tables and objects these are.
    pub database: u32,
    /// The new descriptors of the tables that the transaction has created or altered.
    pub put: Vec<Table>,
    /// The descriptors of the tables that the transaction has dropped.
    pub dropped: Vec<Table>,
    /// The storage ids (key prefixes) of dropped table data. Their rows stay until the GC safe point has passed
    /// the commit.
    pub garbage: Vec<u64>,
    /// The storage id and index id of each dropped index whose table is not dropped.
    pub dropped_indexes: Vec<(u64, u32)>,
    /// The new descriptors of the sequences that the transaction has created or altered.
    pub put_sequences: Vec<Sequence>,
    /// The ids of the sequences that the transaction has dropped.
    pub dropped_sequences: Vec<u32>,
    /// The new descriptors of the objects, such as views and functions, that the transaction has created or altered.
    pub put_objects: Vec<Object>,
    /// The ids of the objects, such as views and functions, that the transaction has dropped.
    pub dropped_objects: Vec<u32>,
    /// The owners that the dropped tables, sequences and objects had last, which the transaction may have appointed.
    pub last_owners: BTreeMap<u32, u32>,
    /// The edited roles, if the transaction has changed any role.
    pub roles: Option<Arc<Roles>>,
    /// The transaction's change of the cluster's configuration.
    pub configuration: Option<ConfigurationChange>,
    /// The databases that the transaction has created, altered or dropped, by id.
    pub databases: BTreeMap<u32, DatabaseChange>,
    /// The contents of the databases that the transaction has created as copies, and the changes of privileges in
    /// those that it has rewound, by id.
    pub other_databases: BTreeMap<u32, CatalogChanges>,
    /// Changes of owners, ACLs and policies.
    pub protections: BTreeMap<ProtectionKey, ProtectionChange>,
    /// The ids (`value_id`) under which sequences stored their current values, and which the commit deletes.
    pub ended_values: Vec<u64>,
    /// Whether the commit derives the database's whole summary anew, instead of following these changes.
    pub renews_summary: bool,
    /// Whether a flashback has made the changes.
    pub is_flashback: bool,
    /// What the transaction saw when it made the changes.
    pub base: ChangeBase,
}

/// The parts of the catalog that [`CatalogChanges`] rely on, for merging them with concurrent changes and for finding
/// conflicts.
#[derive(Clone, Debug, Default)]
pub struct ChangeBase {
    /// The name of the session user, for the notes of what is dropped.
    pub user: String,
    /// The ids of the objects that are allowed to [share a name](CatalogSnapshot::namesakes) with a new object, such as
    /// existing overloads of a function. Any other object of that name makes the commit fail.
    pub namesakes: BTreeSet<u32>,
    /// Versions of the table descriptors and object descriptors that the changes started from, by id.
    pub expected: BTreeMap<u32, u64>,
    /// The committed roles from which the new ones were derived. They are the base of a three-way merge.
    pub roles: Option<Arc<Roles>>,
    /// The committed descriptors from which those in `put` were derived, by id. They are the base of a three-way merge.
    /// A table that is not listed is not merged.
    pub tables: BTreeMap<u32, Table>,
    /// What the new definitions name, and what depended on the changed and dropped objects.
    pub references: References,
    /// The oids of the roles that new owners, ACLs and policies name. They must still exist at the commit.
    pub required_roles: BTreeSet<u32>,
    /// The records that named a role when it was dropped. A later record that names it makes the commit fail.
    pub role_dependents: BTreeSet<ProtectionKey>,
}

impl ChangeBase {
    /// Records the roles of `catalog` that a new record of an owner, ACLs and policies names.
    pub fn require_roles(&mut self, catalog: &CatalogSnapshot, record: &Protection) {
        self.required_roles.extend(record.roles().into_iter().filter(|oid| catalog.roles().by_oid(*oid).is_some()));
    }

    /// Records that the transaction drops those roles of `catalog` that `remaining` lacks.
    pub fn record_dropped_roles(&mut self, catalog: &CatalogSnapshot, remaining: &Roles) {
        for role in remaining.dropped_roles().filter(|role| catalog.roles().by_oid(*role).is_some()) {
            self.role_dependents.extend(catalog.protections().mentioning(role));
        }
    }
}

pub(crate) fn concurrent_change_error(description: &str) -> SqlError {
    SqlError::serialization(format!("Another session changed {description} at the same time."))
}

impl CatalogChanges {
    /// Returns the features of these changes that need a newer cluster version than the oldest supported one.
    pub fn gated_features(&self) -> Vec<Feature> {
        let mut features = Vec::new();
        if self.configuration.as_ref().is_some_and(|change| change.allows_record) {
            features.push(Feature::ClusterSettings);
        }
        if self.configuration.as_ref().is_some_and(|change| change.edited.has_proxy_rules()) {
            features.push(Feature::ProxyRules);
        }
        if self.put_objects.iter().flat_map(|object| &object.statements).any(|text| has_named_row(text)) {
            features.push(Feature::NamedRows);
        }
        if self.databases.values().filter_map(|change| change.after.as_ref()).any(Database::are_jobs_paused) {
            features.push(Feature::PausedJobs);
        }
        if self.names_past_privilege() {
            features.push(Feature::PastPrivilege);
        }
        if self.is_flashback {
            features.push(Feature::Flashback);
        }
        features
    }

    /// Returns whether the changes store a reference to `pg_read_past`, which the nodes of an older release do not know.
    fn names_past_privilege(&self) -> bool {
        let mut protections = self.protections.values().filter_map(|change| change.after.as_ref());
        self.roles.as_ref().is_some_and(|roles| roles.memberships_naming(READ_PAST).next().is_some())
            || protections.any(|protection| protection.mentions(READ_PAST))
    }

    /// Returns true if there are no changes.
    pub fn is_empty(&self) -> bool {
        self.garbage.is_empty() && self.records().next().is_none()
    }

    /// Returns true if the changes drop an object, or the storage of a table or an index.
    pub fn drops_anything(&self) -> bool {
        !self.garbage.is_empty() || !self.dropped_indexes.is_empty() || self.dropped_ids().next().is_some()
    }

    fn dropped_ids(&self) -> impl Iterator<Item = u32> {
        self.dropped.iter().map(|table| &table.id).chain(&self.dropped_sequences).chain(&self.dropped_objects).copied()
    }

    fn records(&self) -> impl Iterator<Item = Record> {
        (self.dropped_ids().map(Record::Dropped))
            .chain(self.put_objects.iter().cloned().map(Record::Object))
            .chain(self.put.iter().cloned().map(Record::Table))
            .chain(self.put_sequences.iter().cloned().map(Record::Sequence))
            .chain(self.roles.clone().map(Record::Roles))
            .chain(self.configuration.iter().map(|change| Record::Configuration(Arc::clone(&change.edited))))
            .chain(self.databases.iter().map(|(id, change)| Record::Database(*id, change.after.clone())))
            .chain(self.protections.iter().map(|(key, change)| Record::Protection(*key, change.after.clone())))
    }

    /// Merges this transaction's changes of tables, roles and the configuration with those that others have committed in
    /// `newest`. What conflicts stays as it is; the transaction's commit then fails.
    pub fn rebase(&mut self, newest: &CatalogSnapshot) {
        for ours in &mut self.put {
            let is_changed = |theirs: &&Table| self.base.expected.get(&ours.id) != Some(&theirs.version);
            let Some(theirs) = newest.by_id(ours.id).filter(is_changed) else { continue };
            // A merge that has failed is not tried again: the transaction may go on to write rows, and would not add
            // them to the other side's indexes.
            let base = self.base.tables.remove(&ours.id);
            if let Some(merged) = base.and_then(|base| crate::descriptor::table_merge::merge(&base, ours, theirs)) {
                self.base.expected.insert(ours.id, theirs.version);
                self.base.tables.insert(ours.id, Arc::clone(theirs));
                *ours = Arc::new(merged);
            }
        }

        if let (Some(base), Some(ours)) = (&self.base.roles, &self.roles)
            && !Arc::ptr_eq(base, newest.roles())
            && let Some(merged) = crate::role::merge::merge(base, ours, newest.roles())
        {
            self.base.roles = Some(Arc::clone(newest.roles()));
            self.roles = Some(Arc::new(merged));
        }
        if let Some(change) = &mut self.configuration {
            change.rebase(newest.configuration());
        }
    }

    /// Returns a copy of `base` with the changes applied.
    pub fn applied_to(&self, base: &CatalogSnapshot) -> CatalogSnapshot {
        let mut catalog = base.clone();
        self.records().for_each(|record| catalog.apply(record));
        catalog
    }

    /// Checks that these changes can be applied to the `newest` catalog. Fails with 40001 if another transaction has
    /// changed an object that they depend on, and with 42P07 if a relation name has been taken. `merged` is `newest`
    /// with the changes.
    pub(super) fn check_conflicts(&self, newest: &CatalogSnapshot, merged: &CatalogSnapshot) -> SqlResult<()> {
        self.check_versions(newest)?;
        self.check_configuration(newest, merged)?;
        self.check_databases(newest, merged)?;

        let tables = self.put.iter().flat_map(|table| table.relation_names().map(|name| (&table.schema, name)));
        let sequences = self.put_sequences.iter().map(|sequence| (&sequence.schema, &sequence.name));
        let is_twice = |(schema, name): &(&String, &String)| merged.relations_named(schema, name).nth(1).is_some();
        if let Some((_, name)) = tables.chain(sequences).find(is_twice) {
            return Err(duplicate_relation(name));
        }

        let is_view = |object: &Object| matches!(object.kind, ObjectKind::View | ObjectKind::Query);
        for object in &self.put_objects {
            let is_hidden = is_view(object) && is_twice(&(&object.schema, &object.name));
            // An extension has a schema, but its name is unique in the database.
            let is_installed_twice = object.kind == ObjectKind::Extension
                && merged
                    .of_kind(ObjectKind::Extension)
                    .any(|other| other.name == object.name && other.id != object.id);
            if is_hidden || is_installed_twice || merged.namesakes(object).any(|id| !self.base.namesakes.contains(&id))
            {
                return Err(concurrent_change_error(&format!("an object named \"{}\"", object.name)));
            }
        }

        self.check_references(newest)?;
        self.check_role_dependencies(merged)
    }

    /// Fails with 40001 if another transaction has changed the same part of the configuration, or if its changes and
    /// these together would lock every superuser out.
    fn check_configuration(&self, newest: &CatalogSnapshot, merged: &CatalogSnapshot) -> SqlResult<()> {
        // A successful merge has made the newest configuration the base.
        if self.configuration.as_ref().is_some_and(|change| change.base != *newest.configuration()) {
            return Err(concurrent_change_error("the cluster's configuration"));
        }

        // The login rules can always be reset, whatever the roles are.
        let changes_login_rules = self.configuration.as_ref().is_some_and(ConfigurationChange::changes_login_rules);
        if newest.admits_superuser() && !merged.admits_superuser() && !changes_login_rules {
            return Err(concurrent_change_error("roles"));
        }
        Ok(())
    }

    /// Fails with 40001 if another transaction has changed or dropped what a new definition names, or has made a
    /// definition on what these changes alter or drop.
    fn check_references(&self, newest: &CatalogSnapshot) -> SqlResult<()> {
        let mut written = BTreeSet::from_iter(self.put.iter().map(|table| table.id));
        written.extend(self.put_sequences.iter().map(|sequence| sequence.id));
        written.extend(self.put_objects.iter().map(|object| object.id));

        match self.base.references.conflict(newest, &written, &self.dropped_ids().collect()) {
            Some(description) => Err(concurrent_change_error(&description)),
            None => Ok(()),
        }
    }

    /// Fails with 40001 if another transaction has changed a database that these changes alter, or has taken its new
    /// name. Fails with 3D000 if the transaction's own database was dropped.
    fn check_databases(&self, newest: &CatalogSnapshot, merged: &CatalogSnapshot) -> SqlResult<()> {
        let id = newest.database_id();
        if id != crate::database::NONE && newest.database_by_id(id).is_none() {
            sql_bail!(INVALID_CATALOG_NAME, "database with OID {id} does not exist");
        }

        for (id, change) in &self.databases {
            if newest.database_by_id(*id) != change.before.as_ref() {
                return Err(concurrent_change_error("the database"));
            }

            let Some(database) = &change.after else { continue };
            let namesake = newest.database(&database.name).ok().and_then(|other| merged.database_by_id(other.id));
            if namesake.is_some_and(|other| other.id != *id && other.name == database.name) {
                return Err(concurrent_change_error(&format!("an object named \"{}\"", database.name)));
            }
        }
        Ok(())
    }

    /// Fails with 40001 if an owner, an ACL or a policy would name a role that these changes or concurrent ones drop.
    /// `merged` is the newest catalog with the changes.
    fn check_role_dependencies(&self, merged: &CatalogSnapshot) -> SqlResult<()> {
        let is_missing = |role: &u32| merged.roles().by_oid(*role).is_none();
        let is_other = |database: u32| database != merged.database_id() && merged.database_by_id(database).is_some();
        let is_mentioned = |role: u32| {
            merged.protections().mentioning(role).any(|key| !self.base.role_dependents.contains(&key))
                || merged.databases_mentioning(role).any(|(database, _)| is_other(database))
        };
        let dropped_roles = self.roles.iter().flat_map(|roles| roles.dropped_roles());
        let mut missing = dropped_roles.chain(self.base.required_roles.iter().copied()).filter(is_missing);

        let copied_records = self.other_databases.values().flat_map(|copy| copy.protections.values());
        let mut copied_roles = copied_records.flat_map(|change| &change.after).flat_map(|record| record.roles());
        if missing.any(is_mentioned) || copied_roles.any(|role| is_missing(&role)) {
            return Err(concurrent_change_error("a role, or what depends on it"));
        }
        Ok(())
    }

    fn check_versions(&self, newest: &CatalogSnapshot) -> SqlResult<()> {
        let version =
            |id: u32| newest.by_id(id).map(|table| table.version).or(newest.object(id).map(|object| object.version));
        if let Some((id, _)) = self.base.expected.iter().find(|(id, expected)| version(**id) != Some(**expected)) {
            let is_table = self.put.iter().chain(&self.dropped).any(|table| table.id == *id);
            return Err(concurrent_change_error(if is_table { "the table" } else { "the object" }));
        }

        let is_stale =
            |new: &Sequence| newest.sequence(new.id).map_or(new.published, |stored| stored.version >= new.version);
        if self.put_sequences.iter().any(is_stale) {
            return Err(concurrent_change_error("the sequence"));
        }
        // A successful merge has made the newest roles the base.
        if self.base.roles.as_ref().is_some_and(|base| !Arc::ptr_eq(base, newest.roles())) {
            return Err(concurrent_change_error("roles"));
        }
        // Fail if an ACL has changed since it was read: otherwise this GRANT could undo a concurrent REVOKE.
        if self.protections.iter().any(|(key, change)| newest.protections().get(key) != change.before.as_ref()) {
            return Err(concurrent_change_error("the privileges of the object"));
        }
        Ok(())
    }
}
