//! Tells in constant time whether two snapshots have the same objects of a kind. Pure logic, without I/O.

use pg::{ObjectKind, catalog::MemoryCatalog};

use crate::{CatalogSnapshot, shared_map::SharedMap};

/// For each kind of object, the numbers of its last changes. No two changes in the process have the same number.
#[derive(Clone, Debug, Default)]
pub(super) struct KindGenerations {
    /// The number for a kind without a change. It differs between snapshots that were loaded separately.
    initial: u64,
    /// By kind: the last creation of an object.
    last_created: SharedMap<u8, u64>,
    /// By kind: the last replacement or removal of an object.
    last_altered: SharedMap<u8, u64>,
}

impl KindGenerations {
    /// Creates the generations of an empty database.
    pub(super) fn new() -> Self {
        KindGenerations { initial: MemoryCatalog::next_generation(), ..KindGenerations::default() }
    }

    pub(super) fn record_creation(&mut self, kind: ObjectKind) {
        self.last_created.insert(kind as u8, MemoryCatalog::next_generation());
    }

    pub(super) fn record_alteration(&mut self, kind: ObjectKind) {
        self.last_altered.insert(kind as u8, MemoryCatalog::next_generation());
    }

    fn of_creation(&self, kind: ObjectKind) -> u64 {
        self.last_created.get(&(kind as u8)).copied().unwrap_or(self.initial)
    }

    fn of_alteration(&self, kind: ObjectKind) -> u64 {
        self.last_altered.get(&(kind as u8)).copied().unwrap_or(self.initial)
    }
}

impl CatalogSnapshot {
    /// Returns true if no object of this kind was created, changed or dropped since the snapshot `earlier`. It may also
    /// return false for equal objects that were loaded or committed separately.
    pub fn has_same_objects(&self, earlier: &CatalogSnapshot, kind: ObjectKind) -> bool {
        let [before, now] = [&earlier.kind_generations, &self.kind_generations];
        before.of_creation(kind) == now.of_creation(kind) && before.of_alteration(kind) == now.of_alteration(kind)
    }

    /// Like [`Self::has_same_objects`], but there may be further objects.
    pub fn keeps_objects_of(&self, earlier: &CatalogSnapshot, kind: ObjectKind) -> bool {
        // An object of a transaction may have changed before its commit, where it counts as created.
        if earlier.private || earlier.is_layered() {
            return self.has_same_objects(earlier, kind);
        }
        earlier.kind_generations.of_alteration(kind) == self.kind_generations.of_alteration(kind)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::ObjectDescriptor;

    #[test]
    fn a_change_counts_only_for_its_kind() {
        let with = |catalog: &CatalogSnapshot, id: u32, kind: ObjectKind, name: &str| {
            let mut catalog = catalog.clone();
            catalog.put_object(Arc::new(ObjectDescriptor::with_properties(id, kind, name.to_owned(), None)));
            catalog
        };
        let compare = |now: &CatalogSnapshot, earlier: &CatalogSnapshot| {
            (now.has_same_objects(earlier, ObjectKind::Type), now.keeps_objects_of(earlier, ObjectKind::Type))
        };
        let first = with(&CatalogSnapshot::default(), 20_001, ObjectKind::Type, "a");

        assert_eq!(compare(&with(&first, 20_002, ObjectKind::View, "v"), &first), (true, true));
        assert_eq!(compare(&with(&first, 20_001, ObjectKind::Type, "a"), &first), (true, true));
        assert_eq!(compare(&with(&first, 20_002, ObjectKind::Type, "b"), &first), (false, true));
        assert_eq!(compare(&with(&first, 20_001, ObjectKind::Type, "b"), &first), (false, false));

        let reloaded = with(&first.empty_database(5), 20_001, ObjectKind::Type, "b");
        assert_eq!(compare(&reloaded, &first), (false, false));
    }
}
