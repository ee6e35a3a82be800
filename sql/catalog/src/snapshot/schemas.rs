//! Looks up schemas. Pure logic, without I/O.
//!
//! The *initial schema* is the one that a new database has as `public`, with the oid 2200. It has no descriptor until
//! it is renamed or dropped. A schema that is created later is an ordinary one, even if it is named `public`.

use pg::ObjectKind;

use super::{directory::DirectoryKey, usage::tables_using};
use crate::{CatalogSnapshot, Object, name::PUBLIC_SCHEMA};

/// Stands for the initial schema among the ids that a table names. No descriptor has this id.
pub const INITIAL_SCHEMA_ID: u32 = 0;

/// Returns the name of the initial schema, whose record is `record`; `None` if it was dropped.
fn initial_schema_name(record: Option<&Object>) -> Option<&str> {
    let Some(record) = record else { return Some(PUBLIC_SCHEMA) };
    Some(record.name.as_str()).filter(|name| !name.is_empty())
}

impl CatalogSnapshot {
    /// Looks up a schema that CREATE SCHEMA has made.
    pub fn schema(&self, name: &str) -> Option<&Object> {
        self.named(ObjectKind::Schema, name, name).filter(|schema| !schema.is_initial_schema())
    }

    /// Returns true if the initial schema, or one that CREATE SCHEMA has made, has this name.
    pub fn has_schema(&self, name: &str) -> bool {
        self.initial_schema() == Some(name) || self.schema(name).is_some()
    }

    /// Returns the present name of the initial schema; `None` if it was dropped.
    pub fn initial_schema(&self) -> Option<&str> {
        initial_schema_name(self.initial_schema_record())
    }

    /// Returns the record of the initial schema, if it was ever renamed or dropped.
    pub fn initial_schema_record(&self) -> Option<&Object> {
        self.initial_schema_records().find(|record| record.schema == record.name)
    }

    /// Returns the ids of the tables and objects whose SQL may name the initial schema, as a `regnamespace` constant
    /// does. The descriptors of objects do not record that.
    pub fn initial_schema_users(&self) -> impl Iterator<Item = u32> {
        let objects = self.objects().filter(|object| object.is_bindable()).map(|object| object.id);
        objects.chain(tables_using(self, INITIAL_SCHEMA_ID).map(|table| table.id))
    }

    fn initial_schema_records(&self) -> impl Iterator<Item = &Object> {
        self.directory.ids_for_key(DirectoryKey::InitialSchema).filter_map(|id| self.object(id))
    }
}
