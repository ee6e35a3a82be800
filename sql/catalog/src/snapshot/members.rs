//! Finds the members of a schema or an extension, and the sequences of a table in the directory. Pure logic, without I/O.

use std::collections::BTreeSet;

use super::directory::DirectoryKey;
use crate::{CatalogSnapshot, Sequence, Table};

impl CatalogSnapshot {
    /// Returns the ids of the tables, sequences and objects that may be in this schema. They include the objects that
    /// may have a part there, as a range has its multirange. The caller must compare the schema.
    pub fn ids_in_schema(&self, schema: &str) -> impl Iterator<Item = u32> + use<'_> {
        let keys = [DirectoryKey::schema(Some(schema)), DirectoryKey::schema(None)];
        keys.into_iter().flat_map(|key| self.directory.ids_for_key(key))
    }

    /// Returns the tables of a schema, ordered by name.
    pub fn tables_in_schema(&self, schema: &str) -> Vec<&Table> {
        let candidates = self.ids_in_schema(schema).filter_map(|id| self.by_id(id));
        let mut tables = Vec::from_iter(candidates.filter(|table| table.schema == schema));
        tables.sort_by(|one, other| one.name.cmp(&other.name));
        tables
    }

    /// Returns the tables of a schema that have a constraint with this name, ordered by id.
    pub fn tables_with_constraint(&self, schema: &str, name: &str) -> Vec<&Table> {
        let without_index = self.directory.ids_for_key(DirectoryKey::constraint(schema, name));
        let ids = BTreeSet::from_iter(without_index.chain(self.ids_named(schema, name)));
        let tables = ids.into_iter().filter_map(|id| self.by_id(id));
        tables.filter(|table| table.schema == schema && table.has_constraint(name)).collect()
    }

    /// Returns the ids of the objects that may have this schema on their stored search path. The caller must compare.
    pub fn ids_with_path_through(&self, schema: &str) -> impl Iterator<Item = u32> + use<'_> {
        self.directory.ids_for_key(DirectoryKey::on_path(schema))
    }

    /// Returns the ids of the objects that belong to the extension with this id.
    pub fn ids_in_extension(&self, extension: u32) -> impl Iterator<Item = u32> {
        self.directory.ids_for_key(DirectoryKey::OfExtension(extension))
    }

    /// Returns the sequences that the columns of the table with this id own.
    pub fn owned_sequences(&self, table: u32) -> impl Iterator<Item = &Sequence> {
        self.directory.ids_for_key(DirectoryKey::OwnedBy(table)).filter_map(|id| self.sequence(id))
    }
}
