//! An in-memory index that finds descriptors by name, by kind and by dependency, without scanning all of them. Pure
//! logic, without I/O.
//!
//! A name is indexed by its hash. So lookups return candidates, whose names the caller must compare.

use std::hash::{Hash, Hasher};

use pg::{ObjectKind, hash::FastHasher};

use crate::{
    ObjectDescriptor, SequenceDescriptor, TableDescriptor,
    annotation::AnnotationKind,
    relationships::OnCommit,
    shared_map::{SharedMap, SharedMultimap},
};

/// A key of the in-memory index that finds descriptors by name, kind or dependency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DirectoryKey {
    /// The hash of a name, in any schema.
    Name(u64),
    /// The hash of a whole name and its schema.
    Qualified(u64),
    /// The hash of a schema and the name of a foreign key, a check or a NOT NULL constraint, for its table.
    Constraint(u64),
    /// The hash of the name of a partition constraint, for the referenced partition.
    PartitionConstraint(u64),
    /// The hash of the name of a schema, for its members.
    InSchema(u64),
    /// Looks up the sequences that the table with this id owns.
    OwnedBy(u32),
    /// Looks up the objects of one [`ObjectKind`].
    Kind(u8),
    /// Looks up the types of extensions, which come with operators and casts.
    ExtensionTypes,
    /// Looks up the tables with a partition that is being detached.
    DetachPending,
    /// Looks up the table with this storage id.
    Storage(u64),
    /// Looks up the tables with a TTL expression of their own.
    Ttl,
    /// Looks up the tables with a placement parameter of their own.
    Placement,
    /// Looks up the objects that belong to the extension with this id.
    OfExtension(u32),
    /// Looks up the tables with an ON COMMIT action, by the hash of their schema's name.
    OnCommit(u64),
    /// Looks up the tables with a column of the user-defined type with this oid.
    ColumnOf(u32),
    /// Looks up the descriptors that depend on the table, sequence or object with this id.
    MadeOf(u32),
    /// Like `MadeOf`, without the tables, views and functions, of which there may be thousands.
    AttachedTo(u32),
    /// Looks up the tables that [refer to](TableDescriptor::referenced_oids) this oid.
    TablesUsing(u32),
    /// Looks up the [records of the initial schema](ObjectDescriptor::is_initial_schema), of which a database has at
    /// most one.
    InitialSchema,
    /// Looks up the tables whose expressions call a function or an operator that names the object with this id.
    CallsThrough(u32),
    /// Looks up the tables with an index on an expression of the user-defined type with this oid.
    IndexKeyOf(u32),
    /// Looks up the tables with an index that was built with another version of its collation.
    OldCollator,
    /// The hash of the name of a schema, for the objects that have it on their stored search path.
    OnPath(u64),
    /// Looks up the table or object that has an index, a constraint, a policy or another part with this oid.
    Member(u32),
}

fn hash_of(value: impl Hash) -> u64 {
    let mut hasher = FastHasher::default();
    value.hash(&mut hasher);
    hasher.finish()
}

impl DirectoryKey {
    /// Returns the lookup key for an object name.
    pub(crate) fn name(name: &str) -> Self {
        DirectoryKey::Name(hash_of(name))
    }

    /// Returns the lookup key for a name in a schema. `None` stands for an unknown schema.
    pub(crate) fn qualified(schema: Option<&str>, name: &str) -> Self {
        DirectoryKey::Qualified(hash_of((schema, name)))
    }

    /// Returns the lookup key for the name of a constraint without an index, in the schema of its table.
    pub(crate) fn constraint(schema: &str, name: &str) -> Self {
        DirectoryKey::Constraint(hash_of((schema, name)))
    }

    /// Returns the lookup key for the name of a partition constraint, in any schema.
    pub(crate) fn partition_constraint(name: &str) -> Self {
        DirectoryKey::PartitionConstraint(hash_of(name))
    }

    /// Returns the lookup key for a temporary schema's tables with an ON COMMIT action.
    pub(crate) fn on_commit(schema: &str) -> Self {
        DirectoryKey::OnCommit(hash_of(schema))
    }

    /// Returns the lookup key for the members of a schema. `None` stands for an unknown schema.
    pub(crate) fn schema(schema: Option<&str>) -> Self {
        DirectoryKey::InSchema(hash_of(schema))
    }

    /// Returns the lookup key for the objects that have a schema on their stored search path.
    pub(crate) fn on_path(schema: &str) -> Self {
        DirectoryKey::OnPath(hash_of(schema))
    }

    pub(crate) fn of_sequence(sequence: &SequenceDescriptor) -> impl Iterator<Item = Self> {
        let schema = &sequence.schema;
        let name = &sequence.name;
        [Self::name(name), Self::qualified(Some(schema), name), Self::schema(Some(schema))]
            .into_iter()
            .chain(sequence.owner.map(|owner| DirectoryKey::OwnedBy(owner.table)))
    }

    pub(crate) fn kind(kind: ObjectKind) -> Self {
        DirectoryKey::Kind(kind as u8)
    }

    /// Returns the keys under which a table is indexed for lookups. They include the names of its indexes and
    /// constraints.
    pub(crate) fn of_table(table: &TableDescriptor) -> impl Iterator<Item = Self> {
        let constraint_names = move || {
            let names = table.foreign_keys.iter().map(|key| &key.name);
            let names = names.chain(table.checks.iter().map(|check| &check.name));
            names.chain(table.not_nulls().map(|constraint| constraint.name))
        };
        let names = table.relation_names().chain(constraint_names());
        let names = names.map(String::as_str).chain(table.partition_constraints().map(|(.., name)| name));
        let routine_keys = table.family.callable.named().iter().map(|id| DirectoryKey::MadeOf(*id));
        let parts = table.oids().filter(|oid| *oid != table.id);
        let indirect_ids = table.family.callable.objects().iter().flat_map(|routine| &routine.objects);
        let index_keys = table.expression_indexes.iter().flat_map(|index| &index.keys);
        let key_types = index_keys.map(|key| key.column_type.pg_type.oid());

        (names.map(Self::name).chain(parts.map(DirectoryKey::Member)).chain(routine_keys))
            .chain(table.relation_names().map(|name| Self::qualified(Some(&table.schema), name)))
            .chain(constraint_names().map(|name| Self::constraint(&table.schema, name)))
            .chain(table.partition_constraints().map(|(.., name)| Self::partition_constraint(name)))
            .chain([Self::schema(Some(&table.schema))])
            .chain(table.user_defined_types().map(DirectoryKey::ColumnOf))
            .chain([DirectoryKey::Storage(table.storage_id)])
            .chain(table.ttl_expression().map(|_| DirectoryKey::Ttl))
            .chain(table.has_placement().then_some(DirectoryKey::Placement))
            .chain(table.family.detach_pending.map(|_| DirectoryKey::DetachPending))
            .chain(table.referenced_oids().map(DirectoryKey::TablesUsing))
            .chain(indirect_ids.map(|id| DirectoryKey::CallsThrough(*id)))
            .chain(key_types.filter(|oid| pg::oids::is_user_defined(*oid)).map(DirectoryKey::IndexKeyOf))
            .chain(table.family.has_annotation(AnnotationKind::CollatorVersion).then_some(DirectoryKey::OldCollator))
            .chain((table.family.on_commit != OnCommit::PreserveRows).then(|| Self::on_commit(&table.schema)))
    }

    pub(crate) fn of_object(object: &ObjectDescriptor) -> impl Iterator<Item = Self> {
        let others = object.others.iter().filter(|_| object.kind != ObjectKind::Note);
        let is_extension_type = object.kind == ObjectKind::Type && object.extension.is_some();
        let parts = object.tables.iter().chain(&object.objects).chain(&object.rule_of);
        let has_multirange = object.kind == ObjectKind::Type && !object.others.is_empty() && !is_extension_type;
        let is_attached = !matches!(object.kind, ObjectKind::View | ObjectKind::Function);

        (others.clone().chain([&object.name]).map(|name| Self::name(name)))
            .chain(others.map(|name| Self::qualified(None, name)))
            .chain(parts.clone().map(|id| DirectoryKey::MadeOf(*id)))
            .chain(parts.filter(move |_| is_attached).map(|id| DirectoryKey::AttachedTo(*id)))
            .chain([Self::kind(object.kind), Self::qualified(Some(&object.schema), &object.name)])
            .chain(object.oids().filter(|oid| *oid != object.id).map(DirectoryKey::Member))
            .chain(object.extension.map(DirectoryKey::OfExtension))
            .chain([Self::schema(Some(&object.schema))])
            .chain(object.path.iter().map(|schema| Self::on_path(schema)))
            .chain(has_multirange.then(|| Self::schema(None)))
            .chain(object.is_initial_schema().then_some(DirectoryKey::InitialSchema))
            .chain(is_extension_type.then_some(DirectoryKey::ExtensionTypes))
    }
}

/// Each key is in one of the two maps. Most keys have one id, and a set for each would take hundreds of bytes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Directory {
    single_ids: SharedMap<DirectoryKey, u32>,
    id_sets: SharedMultimap<DirectoryKey, u32>,
}

impl Directory {
    pub(crate) fn add(&mut self, id: u32, keys: impl IntoIterator<Item = DirectoryKey>) {
        for key in keys {
            if self.id_sets.count(&key) > 0 {
                self.id_sets.insert(key, id);
            } else if let Some(other_id) = self.single_ids.insert(key, id).filter(|other_id| *other_id != id) {
                self.single_ids.remove(&key);
                self.id_sets.insert(key, other_id);
                self.id_sets.insert(key, id);
            }
        }
    }

    /// Adds many pairs of a key and an id. It is several times faster than [`Self::add`] for each.
    pub(crate) fn add_all(&mut self, mut entries: Vec<(DirectoryKey, u32)>) {
        entries.sort_unstable();
        entries.dedup();

        let mut single_ids = self.single_ids.clone();
        let groups = entries.chunk_by(|(left, _), (right, _)| left == right);
        single_ids.extend(groups.clone().filter(|group| self.is_new_single(group)).map(|group| group[0]));

        for group in groups {
            if self.is_new_single(group) {
                continue;
            }

            let (key, _) = group[0];
            if let Some(other_id) = single_ids.remove(&key) {
                self.id_sets.insert(key, other_id);
            }
            self.id_sets.extend(key, group.iter().map(|(_, id)| *id));
        }
        self.single_ids = single_ids;
    }

    /// Returns true if `group` is one entry, whose key the directory lacks.
    fn is_new_single(&self, group: &[(DirectoryKey, u32)]) -> bool {
        matches!(group, [(key, _)] if self.single_ids.get(key).is_none() && self.id_sets.count(key) == 0)
    }

    pub(crate) fn remove(&mut self, id: u32, keys: impl IntoIterator<Item = DirectoryKey>) {
        for key in keys {
            if self.single_ids.get(&key) == Some(&id) {
                self.single_ids.remove(&key);
            } else {
                self.id_sets.remove(&key, &id);
            }
        }
    }

    /// Returns the ids stored under a key, in ascending order.
    pub(crate) fn ids_for_key(&self, key: DirectoryKey) -> impl Iterator<Item = u32> {
        let single_id = self.single_ids.get(&key).copied();
        let id_set = single_id.is_none().then(|| self.id_sets.get(&key).copied());
        single_id.into_iter().chain(id_set.into_iter().flatten())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]

        #[test]
        fn batches_and_single_changes_give_the_same_ids(
            batches in prop::collection::vec(prop::collection::vec((0..3000_u32, 0..4_u32), 0..2500), 1..4),
        ) {
            let mut directory = Directory::default();
            let mut model = BTreeSet::new();
            for batch in batches {
                directory.add_all(Vec::from_iter(batch.iter().map(|(oid, id)| (DirectoryKey::Member(*oid), *id))));
                model.extend(batch.iter().copied());

                for (oid, id) in batch.into_iter().take(50) {
                    directory.remove(id, [DirectoryKey::Member(oid)]);
                    model.remove(&(oid, id));
                    directory.add(id, [DirectoryKey::Member(oid / 2)]);
                    model.insert((oid / 2, id));
                }
            }

            let entries_of = |oid: u32| directory.ids_for_key(DirectoryKey::Member(oid)).map(move |id| (oid, id));
            prop_assert!((0..3000).flat_map(entries_of).eq(model));
        }
    }
}
