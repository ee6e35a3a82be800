//! What a table's definition names, and in reverse the tables that name an object. Pure logic, without I/O.

use std::collections::BTreeSet;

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

    /// Returns the oids of the columns' user-defined types.
    pub fn user_defined_types(&self) -> impl Iterator<Item = u32> {
        self.columns.iter().map(|column| column.column_type.pg_type.oid()).filter(|oid| pg::oids::is_user_defined(*oid))
    }

    /// Returns [`Self::named_ids`], and the oids of the types, collations and sequences of the table and its columns.
    /// An oid may be repeated.
    pub(crate) fn referenced_oids(&self) -> impl Iterator<Item = u32> {
        let types = self.user_defined_types().chain(self.family.of_type());
        let sequences = self.columns.iter().filter_map(|column| column.sequence);
        self.named_ids().chain(types).chain(sequences).chain(self.collation_ids())
    }

    /// Returns the ids of all that the table's definition names. A type counts as the table or object that defines it.
    /// An id may be repeated.
    pub fn referenced_ids(&self, catalog: &CatalogSnapshot) -> impl Iterator<Item = u32> {
        self.referenced_oids().map(|oid| catalog.id_for_reference(oid).unwrap_or(oid))
    }
}

/// Returns the tables whose columns, expressions or indexes use the table, sequence or object `id`, ordered by id.
pub fn tables_using(catalog: &CatalogSnapshot, id: u32) -> impl Iterator<Item = &Table> {
    catalog.tables_under(id, DirectoryKey::TablesUsing)
}
