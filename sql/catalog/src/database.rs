//! Databases. All share one catalog, in which stored schema names are prefixed with the database id. Pure logic,
//! without I/O.
//!
//! ```text
//!                     database `postgres`     database with id 4711
//!   stored name       "public"  "app"         "4711␀public"            ␀ is NUL, which no name contains
//!   name in SQL       "public"  "app"         "public"
//! ```

use std::sync::Arc;

use pg::ObjectKind;

pub use crate::snapshot::{
    FIRST,
    stored_name::{own, stored, unprefixed},
};
use crate::{
    CatalogSnapshot, Object, ObjectDescriptor, Sequence, SequenceDescriptor, Table, TableDescriptor,
    error::{SqlError, SqlResult, SqlState},
    snapshot::{Record, SearchPathAndRole},
};

/// The mark of a template database, in [`ObjectDescriptor::others`].
pub const IS_TEMPLATE: &str = "is_template";

/// A database of the cluster, with the properties that `pg_database` shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Database {
    /// The database id.
    pub id: u32,
    /// The database's name.
    pub name: String,
    /// Whether the database is a template (`pg_database.datistemplate`).
    pub is_template: bool,
    /// Whether clients may connect to the database (`pg_database.datallowconn`).
    pub connects: bool,
}

/// Returns the built-in databases, which every cluster has.
fn builtin_databases() -> [Database; 3] {
    let new = |id, name: &str, is_template, connects| Database { id, name: name.to_owned(), is_template, connects };
    [new(FIRST, "postgres", false, true), new(1, "template1", true, true), new(2, "template0", true, false)]
}

impl Database {
    /// Returns true for a built-in database, which can be neither dropped nor renamed.
    pub fn is_fixed(&self) -> bool {
        builtin_databases().iter().any(|candidate| candidate.id == self.id)
    }
}

pub(crate) fn table_with_schema(table: &Table, schema: &str) -> Table {
    if table.schema == schema {
        Arc::clone(table)
    } else {
        Arc::new(TableDescriptor { schema: schema.to_owned(), ..(**table).clone() })
    }
}

pub(crate) fn sequence_with_schema(sequence: &Sequence, schema: &str) -> Sequence {
    if sequence.schema == schema {
        Arc::clone(sequence)
    } else {
        Arc::new(SequenceDescriptor { schema: schema.to_owned(), ..(**sequence).clone() })
    }
}

pub(crate) fn object_with_schema(object: &Object, schema: &str) -> Object {
    if object.schema == schema {
        Arc::clone(object)
    } else {
        Arc::new(ObjectDescriptor { schema: schema.to_owned(), ..(**object).clone() })
    }
}

impl CatalogSnapshot {
    /// Looks up a database by name. Fails with 3D000 if it does not exist.
    pub fn database(&self, name: &str) -> SqlResult<Database> {
        let missing = || SqlError::new(SqlState::INVALID_CATALOG_NAME, format!("database \"{name}\" does not exist"));
        self.databases().find(|database| database.name == *name).ok_or_else(missing)
    }

    /// All databases.
    pub fn databases(&self) -> impl Iterator<Item = Database> {
        let created = self.of_kind(ObjectKind::Database).map(|object| Database {
            id: object.id,
            name: object.name.clone(),
            is_template: object.others.iter().any(|mark| mark == IS_TEMPLATE),
            connects: true,
        });
        builtin_databases().into_iter().chain(created)
    }

    /// Extracts the catalog of one database from this cluster-wide catalog.
    pub fn of_database(&self, database: u32) -> CatalogSnapshot {
        let records = (self.objects().cloned().map(Record::Object))
            .chain(self.tables().cloned().map(Record::Table))
            .chain(self.sequences().cloned().map(Record::Sequence));
        let mut empty = CatalogSnapshot::default();
        empty.search(SearchPathAndRole { database, ..SearchPathAndRole::default() });
        self.update_database_catalog(empty, &Vec::from_iter(records))
    }

    /// Brings one database's `catalog` up to the version of this cluster-wide catalog, by applying the `records`
    /// written in between.
    pub(super) fn update_database_catalog(&self, mut catalog: CatalogSnapshot, records: &[Record]) -> CatalogSnapshot {
        let database = catalog.searched().database;
        let seen = |record: &Record| match record {
            Record::Object(descriptor) if descriptor.kind == ObjectKind::Database => Some(record.clone()),
            Record::Object(descriptor) => {
                Some(Record::Object(object_with_schema(descriptor, own(database, &descriptor.schema)?)))
            }
            Record::Table(descriptor) => {
                Some(Record::Table(table_with_schema(descriptor, own(database, &descriptor.schema)?)))
            }
            Record::Sequence(descriptor) => {
                Some(Record::Sequence(sequence_with_schema(descriptor, own(database, &descriptor.schema)?)))
            }
            Record::Dropped(_) => Some(record.clone()),
            Record::Roles(_) | Record::Protection(..) => None,
        };

        for record in records.iter().filter_map(seen) {
            catalog.apply(record);
        }
        catalog.copy_cluster_state(self);
        catalog
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::changes::CatalogChanges;

    #[test]
    fn a_database_sees_its_own_schemas() {
        assert_eq!((stored(FIRST, "public"), stored(7, "public")), ("public".into(), "7\0public".into()));
        assert_eq!((own(7, "7\0s"), own(7, "s"), own(FIRST, "7\0s")), (Some("s"), None, None));
        let changes = |id| CatalogChanges {
            put: vec![Arc::new(TableDescriptor::new(id, "t", Vec::new(), Vec::new()))],
            ..CatalogChanges::default()
        };
        let all = CatalogSnapshot::new(1, [changes(100).put, changes(101).stored(7).put.clone()].concat());

        let of = |database| {
            let database_catalog = all.of_database(database);
            database_catalog.tables().map(|table| (table.id, table.schema.clone())).collect::<Vec<_>>()
        };
        assert_eq!((of(FIRST), of(7), of(8)), (vec![(100, "public".into())], vec![(101, "public".into())], Vec::new()));
    }
}
