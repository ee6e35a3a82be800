//! What a table's definition names, and in reverse the tables that name an object. Pure logic, without I/O.

use std::collections::BTreeSet;

use pg::oids::{definer_of_type, object_of};

use super::directory::DirectoryKey;
use crate::{CatalogSnapshot, Table, TableDescriptor, annotation::AnnotationKind};

impl TableDescriptor {
    /// Returns the recorded ids of the user-defined things that the table's expressions and indexes name.
    pub fn named_ids(&self) -> impl Iterator<Item = u32> {
        self.family.annotated_parts(AnnotationKind::Reference)
    }

    /// Replaces the record of [`Self::named_ids`].
    pub fn set_named_ids(&mut self, ids: &BTreeSet<u32>) {
        self.family.remove_annotations(AnnotationKind::Reference, |_| true);
        for id in ids {
            self.annotate(AnnotationKind::Reference, *id, Some(String::new()));
        }
    }

    /// Returns [`Self::named_ids`], and the ids of the types, collations and sequences of the table and its columns.
    /// An id may be repeated.
    pub fn referenced_ids(&self) -> impl Iterator<Item = u32> {
        let types = self.columns.iter().filter_map(|column| definer_of_type(column.column_type.pg_type.oid()));
        let sequences = self.columns.iter().filter_map(|column| column.sequence);
        let own_type = self.family.of_type().and_then(object_of);
        self.named_ids().chain(types).chain(sequences).chain(self.collation_ids()).chain(own_type)
    }
}

/// Returns the tables whose columns, expressions or indexes use the table, sequence or object `id`, ordered by id.
pub fn tables_using(catalog: &CatalogSnapshot, id: u32) -> impl Iterator<Item = &Table> {
    catalog.directory.ids_for_key(DirectoryKey::TablesUsing(id)).filter_map(|table| catalog.by_id(table))
}
