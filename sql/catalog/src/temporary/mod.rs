//! Temporary objects: their schemas, the layer in which a session keeps them, and the storage of their rows.
//!
//! | module | contents |
//! | --- | --- |
//! | this one | looks up temporary schemas and their members |
//! | [`layer`] | the objects that only their session knows, and which ones a commit must publish |
//! | [`crate::store::temporary_storage`] | the blocks of storage ids, by which rows are reclaimed |
//!
//! A temporary schema and the schema of its TOAST tables are two objects of the kind `TemporarySchema`. They are created
//! with the first member.

pub mod layer;

use pg::{
    ObjectKind,
    oids::{NEW_TEMPORARY_SCHEMA, NEW_TEMPORARY_TOAST_SCHEMA},
};

use crate::{CatalogSnapshot, Object, Table, descriptor::TEMPORARY, snapshot::directory::DirectoryKey};

/// The start of the name of the schema that has a temporary schema's TOAST tables.
const TEMPORARY_TOAST: &str = "pg_toast_temp_";

impl CatalogSnapshot {
    /// Returns the oid of a temporary schema or of its TOAST schema. The session's own ones have fixed oids until their
    /// first member is created.
    pub fn temporary_schema_oid(&self, name: &str) -> Option<u32> {
        let (suffix, fixed_oid) = match name.strip_prefix(TEMPORARY) {
            Some(suffix) => (suffix, NEW_TEMPORARY_SCHEMA),
            None => (name.strip_prefix(TEMPORARY_TOAST)?, NEW_TEMPORARY_TOAST_SCHEMA),
        };
        if let Some(record) = self.temporary_schema_record(name) {
            return Some(record.id);
        }

        (self.searched().temporary.strip_prefix(TEMPORARY) == Some(suffix)).then_some(fixed_oid)
    }

    /// Returns the name of the temporary schema, or of the TOAST schema of one, that has this oid.
    pub fn temporary_schema_name(&self, oid: u32) -> Option<&str> {
        let own_name = &*self.searched().temporary;
        if oid == NEW_TEMPORARY_SCHEMA && !own_name.is_empty() {
            return Some(own_name);
        }

        let record = self.object(oid).filter(|object| object.kind == ObjectKind::TemporarySchema)?;
        Some(&record.name)
    }

    /// Returns the names of the temporary schemas: the session's own, and those of others with published objects.
    pub fn temporary_schemas(&self) -> impl Iterator<Item = &str> {
        let own_name = &*self.searched().temporary;
        let names = self.of_kind(ObjectKind::TemporarySchema).map(|record| record.name.as_str());
        let other_names = names.filter(move |name| *name != own_name);
        other_names.chain([own_name]).filter(|name| name.starts_with(TEMPORARY))
    }

    /// Returns the records of a temporary schema and of its TOAST schema. There are none before its first member.
    pub fn temporary_schema_records(&self, schema: &str) -> impl Iterator<Item = &Object> + use<'_> {
        let toast_schema = crate::toast::temporary_schema(schema);
        [self.temporary_schema_record(schema), self.temporary_schema_record(&toast_schema)].into_iter().flatten()
    }

    fn temporary_schema_record(&self, name: &str) -> Option<&Object> {
        self.named(ObjectKind::TemporarySchema, "", name)
    }

    /// Returns the tables of a temporary schema that have ON COMMIT DROP or ON COMMIT DELETE ROWS.
    pub fn tables_with_on_commit<'a>(&'a self, schema: &'a str) -> impl Iterator<Item = &'a Table> {
        let ids = self.directory.ids_for_key(DirectoryKey::on_commit(schema));
        ids.filter_map(|id| self.by_id(id)).filter(move |table| table.schema == schema)
    }
}
