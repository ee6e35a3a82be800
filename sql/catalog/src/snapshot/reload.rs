//! Brings a snapshot to the state that a scan of all its database's records shows. Pure logic, without I/O.
//!
//! Only the records that differ are applied. So the old and the new snapshot share all other descriptors, and a second
//! version of a large catalog takes only the memory of the differences.
//!
//! A table has about 40 keys in the directory. Those of new tables and sequences are added together at the end.

use std::{collections::BTreeSet, sync::Arc};

use proto::Timestamp;

use super::{CatalogSnapshot, Record, SearchPathAndRole, directory::DirectoryKey, kind_generations::KindGenerations};
use crate::role::protection::ProtectionKey;

/// A reload in progress. It takes each stored record of the database once: the objects and sequences before the tables.
pub(crate) struct Reload<'a> {
    catalog: &'a mut CatalogSnapshot,
    stored_ids: BTreeSet<u32>,
    stored_protections: BTreeSet<ProtectionKey>,
    changed_tables: Vec<u32>,
    new_directory_entries: Vec<(DirectoryKey, u32)>,
}

impl<'a> Reload<'a> {
    pub(crate) fn new(catalog: &'a mut CatalogSnapshot) -> Self {
        Reload {
            catalog,
            stored_ids: BTreeSet::new(),
            stored_protections: BTreeSet::new(),
            changed_tables: Vec::new(),
            new_directory_entries: Vec::new(),
        }
    }

    /// Returns [`CatalogSnapshot::memory_bytes`] of the records so far.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.catalog.memory_bytes()
    }

    /// Applies a stored record, unless the snapshot has it already.
    pub(crate) fn add(&mut self, mut record: Record) {
        // A table that has lost its name must go first, or a refresh of its `callable` would take the name back.
        if let Record::Table(table) = &record
            && let Some(holder_id) = self.catalog.table(&table.schema, &table.name).map(|holder| holder.id)
            && holder_id != table.id
            && !self.stored_ids.contains(&holder_id)
        {
            self.apply(Record::Dropped(holder_id));
        }

        let catalog = &*self.catalog;
        let (id, is_unchanged) = match &mut record {
            Record::Table(table) => {
                let old = catalog.by_id(table.id);
                // This field is derived, and a stored record lacks it.
                if let Some(old) = old {
                    Arc::make_mut(table).family.callable.clone_from(&old.family.callable);
                }
                (table.id, old.map(|old| old == table))
            }
            Record::Sequence(sequence) => (sequence.id, catalog.sequence(sequence.id).map(|old| old == sequence)),
            Record::Object(object) => (object.id, catalog.object(object.id).map(|old| old == object)),
            Record::Protection(key, protection) => {
                self.stored_protections.insert(*key);
                if catalog.protections.get(key) != protection.as_ref() {
                    self.apply(record);
                }
                return;
            }
            _ => return self.apply(record),
        };

        self.stored_ids.insert(id);
        match is_unchanged {
            Some(true) => {}
            Some(false) => self.apply(record),
            None => self.insert(id, record),
        }
    }

    /// Adds a descriptor that the snapshot lacks.
    fn insert(&mut self, id: u32, record: Record) {
        // After a wrap of the counter, the oid may have belonged to a descriptor of another class.
        if self.catalog.has(id) {
            self.apply(Record::Dropped(id));
        }

        match record {
            Record::Table(table) => {
                let table = self.catalog.insert_descriptor(table);
                self.new_directory_entries.extend(DirectoryKey::of_table(&table).map(|key| (key, id)));
                self.changed_tables.push(id);
            }
            Record::Sequence(sequence) => {
                self.catalog.insert_sequence(&sequence);
                self.new_directory_entries.extend(DirectoryKey::of_sequence(&sequence).map(|key| (key, id)));
            }
            _ => self.apply(record),
        }
    }

    /// Removes what no stored record has confirmed. Returns the ids of the tables that may have changed.
    pub(crate) fn finish(mut self) -> Vec<u32> {
        self.catalog.directory.add_all(std::mem::take(&mut self.new_directory_entries));

        let catalog = &*self.catalog;
        let ids = catalog.by_id.keys().chain(catalog.sequences.keys()).chain(catalog.objects.keys());
        let dropped_ids = ids.filter(|id| !self.stored_ids.contains(id)).map(|id| Record::Dropped(*id));
        let dropped_protections = catalog.protections.own_keys().filter(|key| !self.stored_protections.contains(key));

        let removals = Vec::from_iter(dropped_ids.chain(dropped_protections.map(|key| Record::Protection(key, None))));
        for record in removals {
            self.apply(record);
        }

        // A `regclass` constant or a column of a row type may name a table that the directory did not link to it yet.
        for id in &self.changed_tables {
            self.catalog.refresh_tables_naming(*id);
            if self.catalog.is_part_of_type(*id) {
                self.catalog.definitions.advance(true);
            }
        }
        self.changed_tables
    }

    fn apply(&mut self, record: Record) {
        self.changed_tables.extend(record.table_id());
        self.catalog.apply(record);
    }
}

impl CatalogSnapshot {
    /// Returns the start of a [`Reload`] at another time: this snapshot's descriptors with the version and the cluster
    /// part of `cluster`, and without a session's context or a history of changes.
    pub(crate) fn at_version_of(&self, cluster: &CatalogSnapshot) -> Self {
        let name_context = SearchPathAndRole { database: self.database_id(), ..SearchPathAndRole::default() };
        let mut catalog = self.seen_from(name_context);
        catalog.version = cluster.version;
        catalog.private = false;
        catalog.layer_version = None;

        // Generations assume that a snapshot comes from an earlier one.
        catalog.definitions.advance(false);
        catalog.kind_generations = KindGenerations::new();

        catalog.copy_cluster_part(cluster);
        catalog.start_history(Timestamp::ZERO);
        catalog
    }
}

#[cfg(test)]
mod tests {
    use pg::ObjectKind;

    use super::*;
    use crate::{ObjectDescriptor, TableDescriptor, role::protection::Protection};

    fn table(id: u32, name: &str) -> Record {
        Record::Table(Arc::new(TableDescriptor::new(id, name, Vec::new(), Vec::new())))
    }

    fn owner(database: u32, id: u32, owner: u32) -> Record {
        Record::Protection((database, id), Some(Arc::new(Protection { owner, ..Protection::default() })))
    }

    fn reloaded(old: &CatalogSnapshot, records: Vec<Record>) -> (CatalogSnapshot, Vec<u32>) {
        let mut catalog = old.clone();
        let mut reload = Reload::new(&mut catalog);
        for record in records {
            reload.add(record);
        }
        let changed_tables = reload.finish();
        (catalog, changed_tables)
    }

    #[test]
    fn a_reload_applies_only_the_differences() {
        let empty = CatalogSnapshot::default().empty_database(7);
        let view = ObjectDescriptor::with_properties(3, ObjectKind::View, "c".to_owned(), None);
        let first_records = vec![
            Record::Object(Arc::new(view)),
            table(1, "same"),
            table(2, "b"),
            table(4, "dropped"),
            owner(7, 1, 20_000),
            owner(7, 4, 20_000),
        ];
        let (old, _) = reloaded(&empty, first_records);

        let (new, changed_tables) =
            reloaded(&old, vec![table(1, "same"), table(2, "dropped"), table(3, "c"), owner(7, 1, 20_001)]);

        assert_eq!(BTreeSet::from_iter(changed_tables), BTreeSet::from([2, 3, 4]));
        assert!(Arc::ptr_eq(old.by_id(1).unwrap(), new.by_id(1).unwrap()));
        assert_eq!(Vec::from_iter(new.tables().map(|table| table.id)), [3, 2, 1]);
        assert_eq!(Vec::from_iter(new.ids_named("public", "c")), [3]);
        assert_eq!(new.objects().count(), 0);
        assert_eq!(Vec::from_iter(new.protections.iter().map(|(key, record)| (key.1, record.owner))), [(1, 20_001)]);
    }
}
