//! An in-memory index that finds descriptors by name, by kind and by dependency, without scanning all of them. Pure
//! logic, without I/O.
//!
//! A name is indexed by the hash of its first word, so the words of an SQL text find every name that the text can
//! contain, quoted or not. Lookups return candidates, whose names the caller must compare.

use std::hash::{DefaultHasher, Hasher};

use pg::ObjectKind;
pub use pg::lexemes::{is_word_letter, words};

use crate::{ObjectDescriptor, TableDescriptor, shared_map::SharedMap};

/// A key of the in-memory index that finds descriptors by name, kind or dependency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DirectoryKey {
    Word(u64),
    Kind(u8),
    /// Looks up the descriptors that depend on the table, sequence or object with this id.
    MadeOf(u32),
    /// Looks up the table that owns the index or constraint with this id.
    Member(u32),
}

impl DirectoryKey {
    /// Returns the lookup key for an object name: the hash of the name's first word. Operator names such as `+` contain
    /// no word, so they all get the hash of the empty string.
    pub(crate) fn name(name: &str) -> Self {
        let mut hasher = DefaultHasher::new();
        hasher.write(name.split(|letter| !is_word_letter(letter)).next().unwrap_or_default().as_bytes());
        DirectoryKey::Word(hasher.finish())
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
        names.map(Self::name).chain(table.member_ids().map(DirectoryKey::Member)).chain(routine_keys)
    }

    pub(crate) fn of_object(object: &ObjectDescriptor) -> impl Iterator<Item = Self> {
        let names = object.others.iter().filter(|_| object.kind != ObjectKind::Note).chain([&object.name]);
        let parts = object.tables.iter().chain(&object.objects).chain(&object.rule_of);
        names
            .map(|name| Self::name(name))
            .chain(parts.map(|id| DirectoryKey::MadeOf(*id)))
            .chain([Self::kind(object.kind)])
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
