//! The catalog changes of a DDL transaction, and their conflict check against the newest catalog. Pure logic, without
//! I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use pg::ObjectKind;
use proto::version::{Feature, UPGRADE_TEST_TABLE};

use crate::{
    CatalogSnapshot, Object, Roles, Sequence, Table,
    error::{SqlError, SqlResult, SqlState},
    role::protection::{Protection, ProtectionChange, ProtectionKey},
    snapshot::Record,
};

/// Builds the error for a relation name that is already taken (42P07).
pub fn duplicate_relation(name: &str) -> SqlError {
    SqlError::new(SqlState::DUPLICATE_TABLE, format!("relation \"{name}\" already exists"))
}

/// The changes that a DDL transaction makes to the catalog. Table rows are not included.
#[derive(Clone, Debug, Default)]
pub struct CatalogChanges {
    /// The new descriptors of the tables that the transaction has created or altered.
    pub put: Vec<Table>,
    /// The descriptors of the tables that the transaction has dropped.
    pub dropped: Vec<Table>,
    /// The storage ids (key prefixes) of dropped table data. Their rows can be deleted once all SQL nodes know the
    /// change.
    pub garbage: Vec<u32>,
    /// The storage id and index id of each dropped index whose table is not dropped.
    pub dropped_indexes: Vec<(u32, u32)>,
    /// The new descriptors of the sequences that the transaction has created or altered.
    pub put_sequences: Vec<Sequence>,
    /// The ids of the sequences that the transaction has dropped.
    pub dropped_sequences: Vec<u32>,
    /// The new descriptors of the objects, such as views and functions, that the transaction has created or altered.
    pub put_objects: Vec<Object>,
    /// The ids of the objects, such as views and functions, that the transaction has dropped.
    pub dropped_objects: Vec<u32>,
    /// The new record of all roles, if the transaction has changed any role.
    pub roles: Option<Arc<Roles>>,
    /// Changes of owners, ACLs and policies.
    pub protections: BTreeMap<ProtectionKey, ProtectionChange>,
    /// The ids (`value_id`) under which sequences stored their current values, and which the commit deletes.
    pub ended_values: Vec<u32>,
    /// The ids of the objects that are allowed to [share a name](CatalogSnapshot::namesakes) with a new object, such as
    /// existing overloads of a function. Any other object of that name makes the commit fail.
    pub namesakes: BTreeSet<u32>,
    /// Versions of the table descriptors and object descriptors that the changes started from, by id.
    pub expected: BTreeMap<u32, u64>,
    /// What the transaction saw when it made the changes.
    pub base: ChangeBase,
}

/// The parts of the catalog that [`CatalogChanges`] rely on, for merging them with concurrent changes and for finding
/// conflicts.
#[derive(Clone, Debug, Default)]
pub struct ChangeBase {
    /// The committed roles from which the new ones were derived. They are the base of a three-way merge.
    pub roles: Option<Arc<Roles>>,
    /// The committed descriptors from which those in `put` were derived, by id. They are the base of a three-way merge.
    /// A table that is not listed is not merged.
    pub tables: BTreeMap<u32, Table>,
    /// The ids of the schemas and other objects that new descriptors refer to. They must still exist at the commit.
    pub required_objects: BTreeSet<u32>,
    /// The ids of what depended on the dropped objects when they were dropped. A later dependent makes the commit fail.
    pub dependents: BTreeSet<u32>,
    /// The oids of the roles that new owners, ACLs and policies name. They must still exist at the commit.
    pub required_roles: BTreeSet<u32>,
    /// The records that named a role when it was dropped. A later record that names it makes the commit fail.
    pub role_dependents: BTreeSet<ProtectionKey>,
}

impl ChangeBase {
    /// Records that a new descriptor lies in `schema` and refers to `objects`, as far as `catalog` has them.
    pub fn require(&mut self, catalog: &CatalogSnapshot, schema: &str, objects: &[u32]) {
        let objects = objects.iter().filter_map(|id| catalog.object(*id)).chain(catalog.schema(schema));
        self.required_objects.extend(objects.map(|object| object.id));
    }

    /// Records that the transaction drops `object` from `catalog`.
    pub fn record_drop(&mut self, catalog: &CatalogSnapshot, object: &Object) {
        self.required_objects.remove(&object.id);
        self.dependents.extend(dependents_of(catalog, object));
    }

    /// Records the roles of `catalog` that a new record of an owner, ACLs and policies names.
    pub fn require_roles(&mut self, catalog: &CatalogSnapshot, record: &Protection) {
        let oids = catalog.roles().all.iter().map(|role| role.oid);
        self.required_roles.extend(oids.filter(|oid| record.mentions(*oid)));
    }

    /// Records that the transaction drops those roles of `catalog` that `remaining` lacks.
    pub fn record_dropped_roles(&mut self, catalog: &CatalogSnapshot, remaining: &Roles) {
        for role in dropped_roles(catalog.roles(), remaining) {
            let records = catalog.protections().iter().filter(|(_, record)| record.mentions(role));
            self.role_dependents.extend(records.map(|(key, _)| *key));
        }
    }
}

/// Returns the oids of the roles that `before` has and `after` lacks.
fn dropped_roles(before: &Roles, after: &Roles) -> Vec<u32> {
    let remaining = BTreeSet::from_iter(after.all.iter().map(|role| role.oid));
    before.all.iter().map(|role| role.oid).filter(|oid| !remaining.contains(oid)).collect()
}

/// Returns the ids of the objects that refer to `object`, and for a schema those of its members.
fn dependents_of(catalog: &CatalogSnapshot, object: &Object) -> Vec<u32> {
    let members = if object.kind == ObjectKind::Schema { catalog.members_of(&object.schema) } else { Vec::new() };
    catalog.users_of(object.id).map(|user| user.id).chain(members).collect()
}

fn concurrent_change_error(description: &str) -> SqlError {
    SqlError::serialization(format!("Another session changed {description} at the same time."))
}

impl CatalogChanges {
    /// Returns the features of these changes that need a newer cluster version than the oldest supported one.
    pub fn gated_features(&self) -> Vec<Feature> {
        let mut features = Vec::new();
        if self.put.iter().any(|table| table.name == UPGRADE_TEST_TABLE) {
            features.push(Feature::UpgradeTest);
        }
        features
    }

    /// Returns true if there are no changes.
    pub fn is_empty(&self) -> bool {
        self.garbage.is_empty() && self.records().next().is_none()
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
            .chain(self.protections.iter().map(|(key, change)| Record::Protection(*key, change.after.clone())))
    }

    /// Merges this transaction's changes of tables and roles with those that other transactions have committed in
    /// `newest`. What conflicts stays as it is; the transaction's commit then fails.
    pub fn rebase(&mut self, newest: &CatalogSnapshot) {
        for ours in &mut self.put {
            let is_changed = |theirs: &&Table| self.expected.get(&ours.id) != Some(&theirs.version);
            let Some(theirs) = newest.by_id(ours.id).filter(is_changed) else { continue };
            // A merge that has failed is not tried again: the transaction may go on to write rows, and would not add
            // them to the other side's indexes.
            let base = self.base.tables.remove(&ours.id);
            if let Some(merged) = base.and_then(|base| crate::descriptor::table_merge::merge(&base, ours, theirs)) {
                self.expected.insert(ours.id, theirs.version);
                self.base.tables.insert(ours.id, Arc::clone(theirs));
                *ours = Arc::new(merged);
            }
        }

        if let (Some(base), Some(ours)) = (&self.base.roles, &self.roles)
            && base.version < newest.roles().version
            && let Some(merged) = crate::role::merge::merge(base, ours, newest.roles())
        {
            self.base.roles = Some(Arc::clone(newest.roles()));
            self.roles = Some(Arc::new(merged));
        }
    }

    /// Returns a copy of `base` with the changes applied.
    pub fn applied_to(&self, base: &CatalogSnapshot) -> CatalogSnapshot {
        let mut catalog = base.clone();
        self.records().for_each(|record| catalog.apply(record));
        catalog
    }

    /// Checks that these changes can be applied to the `newest` catalog. Fails with 40001 if another transaction has
    /// changed an object that they depend on, and with 42P07 if a relation name has been taken.
    pub(super) fn check_conflicts(&self, newest: &CatalogSnapshot) -> SqlResult<()> {
        self.check_versions(newest)?;

        let merged = self.applied_to(newest);
        let tables = self.put.iter().flat_map(|table| table.relation_names().map(|name| (&table.schema, name)));
        let sequences = self.put_sequences.iter().map(|sequence| (&sequence.schema, &sequence.name));
        let is_twice = |(schema, name): &(&String, &String)| merged.relations_named(schema, name).nth(1).is_some();
        if let Some((_, name)) = tables.chain(sequences).find(is_twice) {
            return Err(duplicate_relation(name));
        }

        let is_view = |object: &Object| matches!(object.kind, ObjectKind::View | ObjectKind::Query);
        let needs_its_parts = |object: &Object| is_view(object) || !object.kind.has_sql_definition();
        for object in &self.put_objects {
            let is_hidden = is_view(object) && is_twice(&(&object.schema, &object.name));
            if is_hidden || merged.namesakes(object).any(|id| !self.namesakes.contains(&id)) {
                return Err(concurrent_change_error(&format!("an object named \"{}\"", object.name)));
            }
            if needs_its_parts(object) && !object.tables.iter().chain(&object.objects).all(|id| merged.has(*id)) {
                return Err(concurrent_change_error(&format!("what \"{}\" is made of", object.name)));
            }
        }

        self.check_row_types(newest, &merged)?;
        self.check_dependencies(newest, &merged)?;
        self.check_role_dependencies(newest, &merged)?;

        let has_lost_type = |table: &&Table| {
            let mut types =
                table.columns.iter().filter_map(|column| pg::oids::object_of(column.column_type.pg_type.oid()));
            types.any(|id| !merged.has(id)) || table.collation_ids().any(|id| !merged.has(id))
        };
        let others = merged.tables().take(if self.dropped_objects.is_empty() { 0 } else { usize::MAX });
        if let Some(table) = self.put.iter().chain(others).find(has_lost_type) {
            return Err(concurrent_change_error(&format!("what \"{}\" is made of", table.name)));
        }

        match self.dropped_ids().flat_map(|id| merged.users_of(id)).find(|user| needs_its_parts(user)) {
            Some(view) if is_view(view) => Err(concurrent_change_error(&format!("the view \"{}\"", view.name))),
            Some(_) => Err(concurrent_change_error("a publication or an event trigger")),
            None => Ok(()),
        }
    }

    /// Fails with 40001 if another transaction has dropped an object that these changes refer to, or has made something
    /// depend on one that they drop. `merged` is `newest` with the changes.
    fn check_dependencies(&self, newest: &CatalogSnapshot, merged: &CatalogSnapshot) -> SqlResult<()> {
        if !self.base.required_objects.iter().all(|id| merged.has(*id)) {
            return Err(concurrent_change_error("a schema, type or function that this one uses"));
        }

        let is_known = |id: u32| {
            self.base.dependents.contains(&id)
                || self.put.iter().any(|table| table.id == id)
                || self.put_sequences.iter().any(|sequence| sequence.id == id)
                || self.put_objects.iter().any(|object| object.id == id)
        };
        for object in self.dropped_objects.iter().filter_map(|id| newest.object(*id)) {
            if !dependents_of(merged, object).into_iter().all(is_known) {
                return Err(concurrent_change_error(&format!("what depends on \"{}\"", object.name)));
            }
        }
        Ok(())
    }

    /// Fails with 40001 if an owner, an ACL or a policy would name a role that these changes or concurrent ones drop.
    /// `merged` is `newest` with the changes.
    fn check_role_dependencies(&self, newest: &CatalogSnapshot, merged: &CatalogSnapshot) -> SqlResult<()> {
        let mut missing = dropped_roles(newest.roles(), merged.roles());
        missing.extend(self.base.required_roles.iter().copied().filter(|oid| merged.roles().by_oid(*oid).is_none()));
        for role in missing {
            let mut records = merged.protections().iter();
            if records.any(|(key, record)| record.mentions(role) && !self.base.role_dependents.contains(key)) {
                return Err(concurrent_change_error("a role, or what depends on it"));
            }
        }
        Ok(())
    }

    /// Fails with 40001 if these changes drop a table or alter its columns, while another transaction has made a column
    /// of its row type. `merged` is `newest` with the changes.
    fn check_row_types(&self, newest: &CatalogSnapshot, merged: &CatalogSnapshot) -> SqlResult<()> {
        let columns = |catalog: &CatalogSnapshot, id: u32| {
            catalog
                .by_id(id)
                .map(|table| Vec::from_iter(table.visible().map(|(_, column)| (column.id, column.column_type))))
        };
        let changed = self.put.iter().chain(&self.dropped).map(|table| table.id);
        let reshaped = BTreeSet::from_iter(
            changed.filter(|id| columns(newest, *id).is_some_and(|old| columns(merged, *id) != Some(old))),
        );

        let is_stale = |user: &&Table| {
            let mut types = user.columns.iter().map(|column| column.column_type.pg_type.oid());
            types.any(|oid| !newest.parts_of_type(oid).is_disjoint(&reshaped))
                && self.put.iter().all(|candidate| candidate.id != user.id)
        };
        let user = if reshaped.is_empty() { None } else { merged.tables().find(is_stale) };
        user.map_or(Ok(()), |user| Err(concurrent_change_error(&format!("the table \"{}\"", user.name))))
    }

    fn check_versions(&self, newest: &CatalogSnapshot) -> SqlResult<()> {
        let version =
            |id: u32| newest.by_id(id).map(|table| table.version).or(newest.object(id).map(|object| object.version));
        if let Some((id, _)) = self.expected.iter().find(|(id, expected)| version(**id) != Some(**expected)) {
            let is_table = self.put.iter().chain(&self.dropped).any(|table| table.id == *id);
            return Err(concurrent_change_error(if is_table { "the table" } else { "the object" }));
        }

        let is_stale =
            |new: &Sequence| newest.sequence(new.id).map_or(new.published, |stored| stored.version >= new.version);
        if self.put_sequences.iter().any(is_stale) {
            return Err(concurrent_change_error("the sequence"));
        }
        if self.roles.as_ref().is_some_and(|roles| roles.version != newest.roles().version + 1) {
            return Err(concurrent_change_error("roles"));
        }
        // Fail if an ACL has changed since it was read: otherwise this GRANT could undo a concurrent REVOKE.
        if self.protections.iter().any(|(key, change)| newest.protections().get(key) != change.before.as_ref()) {
            return Err(concurrent_change_error("the privileges of the object"));
        }
        Ok(())
    }
}
