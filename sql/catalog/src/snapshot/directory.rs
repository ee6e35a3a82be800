//! An in-memory index that finds descriptors by name, by kind and by dependency, without scanning all of them. Pure
//! logic, without I/O.
//!
//! A name is indexed by its hash. So lookups return candidates, whose names the caller must compare.

use std::hash::{Hash, Hasher};

use pg::{ObjectKind, hash::FastHasher};

use crate::{ObjectDescriptor, SequenceDescriptor, TableDescriptor, descriptor::TEMPORARY, shared_map::SharedMap};

/// A key of the in-memory index that finds descriptors by name, kind or dependency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DirectoryKey {
    /// The hash of a name, in any schema.
    Name(u64),
    /// The hash of a whole name and its schema.
    Qualified(u64),
    Kind(u8),
    /// Looks up the types of extensions, which come with operators and casts.
    ExtensionTypes,
    /// Looks up the members of the temporary schema with this oid.
    Temporary(u32),
    /// Looks up the tables with a column whose type is defined by the table or object with this id.
    ColumnOf(u32),
    /// Looks up the descriptors that depend on the table, sequence or object with this id.
    MadeOf(u32),
    /// Like `MadeOf`, without the tables, views and functions, of which there may be thousands.
    AttachedTo(u32),
    /// Looks up the tables that [refer to](TableDescriptor::referenced_ids) the table, sequence or object with this id.
    TablesUsing(u32),
    /// Looks up the [records of the initial schema](ObjectDescriptor::is_initial_schema), of which a database has at
    /// most one.
    InitialSchema,
    /// Looks up the tables whose expressions call user-defined functions or operators.
    Callers,
    /// Looks up the table that owns the index or constraint with this id.
    Member(u32),
}

impl DirectoryKey {
    /// Returns the lookup key for an object name.
    pub(crate) fn name(name: &str) -> Self {
        let mut hasher = FastHasher::default();
        hasher.write(name.as_bytes());
        DirectoryKey::Name(hasher.finish())
    }

    /// Returns the lookup key for a name in a schema. `None` stands for an unknown schema.
    pub(crate) fn qualified(schema: Option<&str>, name: &str) -> Self {
        let mut hasher = FastHasher::default();
        (schema, name).hash(&mut hasher);
        DirectoryKey::Qualified(hasher.finish())
    }

    fn temporary(schema: &str) -> Option<Self> {
        schema.starts_with(TEMPORARY).then(|| DirectoryKey::Temporary(pg::oids::temporary_schema(schema, false)))
    }

    pub(crate) fn of_sequence(sequence: &SequenceDescriptor) -> impl Iterator<Item = Self> {
        let schema = &sequence.schema;
        let name = &sequence.name;
        [Self::name(name), Self::qualified(Some(schema), name)].into_iter().chain(Self::temporary(schema))
    }

    pub(crate) fn kind(kind: ObjectKind) -> Self {
        DirectoryKey::Kind(kind as u8)
    }

    /// Returns the keys under which a table is indexed for lookups. They include the names of its indexes, foreign
    /// keys and NOT NULL constraints.
    pub(crate) fn of_table(table: &TableDescriptor) -> impl Iterator<Item = Self> {
        let names = table.relation_names().chain(table.foreign_keys.iter().map(|key| &key.name));
        let names = names.chain(table.not_nulls().map(|constraint| constraint.name));
        let names = names.map(String::as_str).chain(table.partition_constraints().map(|(.., name)| name));
        let routine_keys = table.family.callable.named().iter().map(|id| DirectoryKey::MadeOf(*id));
        let types =
            table.columns.iter().filter_map(|column| pg::oids::definer_of_type(column.column_type.pg_type.oid()));

        (names.map(Self::name).chain(table.member_ids().map(DirectoryKey::Member)).chain(routine_keys))
            .chain(table.relation_names().map(|name| Self::qualified(Some(&table.schema), name)))
            .chain(types.map(DirectoryKey::ColumnOf))
            .chain(table.referenced_ids().map(DirectoryKey::TablesUsing))
            .chain((!table.family.callable.objects().is_empty()).then_some(DirectoryKey::Callers))
            .chain(Self::temporary(&table.schema))
    }

    pub(crate) fn of_object(object: &ObjectDescriptor) -> impl Iterator<Item = Self> {
        let others = object.others.iter().filter(|_| object.kind != ObjectKind::Note);
        let is_extension_type = object.kind == ObjectKind::Type && object.extension.is_some();
        let parts = object.tables.iter().chain(&object.objects).chain(&object.rule_of);
        let is_attached = !matches!(object.kind, ObjectKind::View | ObjectKind::Function);

        (others.clone().chain([&object.name]).map(|name| Self::name(name)))
            .chain(others.map(|name| Self::qualified(None, name)))
            .chain(parts.clone().map(|id| DirectoryKey::MadeOf(*id)))
            .chain(parts.filter(move |_| is_attached).map(|id| DirectoryKey::AttachedTo(*id)))
            .chain([Self::kind(object.kind), Self::qualified(Some(&object.schema), &object.name)])
            .chain(object.is_initial_schema().then_some(DirectoryKey::InitialSchema))
            .chain(is_extension_type.then_some(DirectoryKey::ExtensionTypes))
            .chain(Self::temporary(&object.schema))
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Directory(SharedMap<DirectoryKey, SharedMap<u32, ()>>);

impl Directory {
    pub(crate) fn add(&mut self, id: u32, headings: impl IntoIterator<Item = DirectoryKey>) {
        for heading in headings {
            let mut ids = self.0.get(&heading).cloned().unwrap_or_default();
            ids.insert(id, ());
            self.0.insert(heading, ids);
        }
    }

    pub(crate) fn remove(&mut self, id: u32, headings: impl IntoIterator<Item = DirectoryKey>) {
        for heading in headings {
            let mut ids = self.0.get(&heading).cloned().unwrap_or_default();
            ids.remove(&id);
            let is_empty = ids.keys().next().is_none();
            _ = if is_empty { self.0.remove(&heading) } else { self.0.insert(heading, ids) };
        }
    }

    /// Returns the ids stored under a key, in ascending order.
    pub(crate) fn ids_for_key(&self, heading: DirectoryKey) -> impl Iterator<Item = u32> {
        self.0.get(&heading).into_iter().flat_map(SharedMap::keys).copied()
    }
}
