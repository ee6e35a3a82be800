//! Finds descriptors by name, by kind and by what they are made of, without a look at all descriptors. PURE.
//!
//! A name is filed under the hash of its first word. So the words of a text lead to every name that the text can hold, quoted or not.
//! The directory gives candidates, and the caller compares the names.

use std::hash::{DefaultHasher, Hasher};

use pg::ObjectKind;
pub use pg::lexemes::{is_word_letter, words};

use crate::{ObjectDescriptor, TableDescriptor, shared_map::SharedMap};

/// What ids are filed under.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Heading {
    Word(u64),
    Kind(u8),
    /// The id of a table, a sequence or an object.
    MadeOf(u32),
    /// The id of an index or a constraint.
    Member(u32),
}

impl Heading {
    /// The first word of an operator's name is empty.
    pub(super) fn name(name: &str) -> Self {
        let mut hasher = DefaultHasher::new();
        hasher.write(name.split(|letter| !is_word_letter(letter)).next().unwrap_or_default().as_bytes());
        Heading::Word(hasher.finish())
    }

    pub(super) fn kind(kind: ObjectKind) -> Self {
        Heading::Kind(kind as u8)
    }

    /// A table is also found by the names of its indexes and foreign keys.
    pub(super) fn of_table(table: &TableDescriptor) -> impl Iterator<Item = Self> {
        let names = table.relation_names().chain(table.foreign_keys.iter().map(|key| &key.name));
        let named = table.family.callable.named().iter().map(|id| Heading::MadeOf(*id));
        names.map(|name| Self::name(name)).chain(table.member_ids().map(Heading::Member)).chain(named)
    }

    pub(super) fn of_object(object: &ObjectDescriptor) -> impl Iterator<Item = Self> {
        let names = object.others.iter().filter(|_| object.kind != ObjectKind::Note).chain([&object.name]);
        let parts = object.tables.iter().chain(&object.objects).chain(&object.rule_of);
        names.map(|name| Self::name(name)).chain(parts.map(|id| Heading::MadeOf(*id))).chain([Self::kind(object.kind)])
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Directory(SharedMap<Heading, SharedMap<u32, ()>>);

impl Directory {
    pub(super) fn add(&mut self, id: u32, headings: impl IntoIterator<Item = Heading>) {
        for heading in headings {
            let mut ids = self.0.get(&heading).cloned().unwrap_or_default();
            ids.insert(id, ());
            self.0.insert(heading, ids);
        }
    }

    pub(super) fn remove(&mut self, id: u32, headings: impl IntoIterator<Item = Heading>) {
        for heading in headings {
            let mut ids = self.0.get(&heading).cloned().unwrap_or_default();
            ids.remove(&id);
            let is_empty = ids.keys().next().is_none();
            _ = if is_empty { self.0.remove(&heading) } else { self.0.insert(heading, ids) };
        }
    }

    /// The ids under a heading, ascending.
    pub(super) fn under(&self, heading: Heading) -> impl Iterator<Item = u32> {
        self.0.get(&heading).into_iter().flat_map(SharedMap::keys).copied()
    }
}
