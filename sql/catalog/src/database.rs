//! Databases. Pure logic, without I/O.
//!
//! A database's record belongs to the cluster part of the catalog, which every snapshot has. The records of its tables
//! and other objects are keyed by its id, and only its own snapshot has them.

use std::sync::Arc;

use prost::Message;

use crate::{
    CatalogSnapshot,
    envelope::record_of,
    error::{SqlError, SqlResult, SqlState},
    shared_map::SharedMap,
};

/// The database id of a snapshot that has only the cluster part.
pub const NONE: u32 = 0;
/// The id of the database `postgres`, as in PostgreSQL.
pub const FIRST: u32 = 5;
const TEMPLATE1: u32 = 1;
const TEMPLATE0: u32 = 4;
/// The last storage id below those of temporary tables.
const LAST_PERMANENT: u64 = crate::temporary::storage::FIRST_STORAGE_ID - 1;

/// A database of the cluster, with the properties that `pg_database` shows.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Database {
    /// `pg_database.oid`.
    #[prost(uint32, tag = "1")]
    pub id: u32,
    /// The database's name.
    #[prost(string, tag = "2")]
    pub name: String,
    /// Whether the database is a template (`pg_database.datistemplate`).
    #[prost(bool, tag = "3")]
    pub is_template: bool,
    /// Whether clients may connect to the database (`pg_database.datallowconn`).
    #[prost(bool, tag = "4")]
    pub connects: bool,
    /// The maximum number of sessions on each node; `None` for no limit.
    #[prost(sint32, optional, tag = "5")]
    pub connection_limit: Option<i32>,
    /// The text set by COMMENT ON DATABASE.
    #[prost(string, optional, tag = "6")]
    pub comment: Option<String>,
    /// The locale, as `DatabaseLocale::stored` gives it. Empty for the default locale.
    #[prost(string, repeated, tag = "7")]
    pub locale: Vec<String>,
    /// The storage id of the database's large objects.
    #[prost(uint64, tag = "8")]
    pub large_objects: u64,
}

impl Database {
    /// Returns true for a built-in database, which can be neither dropped nor renamed.
    pub fn is_fixed(&self) -> bool {
        [FIRST, TEMPLATE1, TEMPLATE0].contains(&self.id)
    }
}

/// Decodes a database's record. Fails with XX001 if it is corrupt or has another format version.
pub fn decode(bytes: &[u8]) -> SqlResult<Database> {
    record_of(bytes)
}

/// A transaction's change to a database's record. `None` means that the record does not exist.
#[derive(Clone, Debug)]
pub struct DatabaseChange {
    /// The record that the transaction read. The commit fails with 40001 if the stored record differs by then.
    pub before: Option<Database>,
    /// The record that the transaction writes, or `None` to drop the database with all its records.
    pub after: Option<Database>,
}

/// All databases. A built-in one has a stored record only once it is altered.
#[derive(Clone, Debug)]
pub(crate) struct Databases {
    by_id: SharedMap<u32, Arc<Database>>,
    ids_by_name: SharedMap<Arc<str>, u32>,
}

impl Default for Databases {
    fn default() -> Self {
        let mut databases = Databases { by_id: SharedMap::default(), ids_by_name: SharedMap::default() };
        for (id, name) in [(FIRST, "postgres"), (TEMPLATE1, "template1"), (TEMPLATE0, "template0")] {
            let database = Database {
                id,
                name: name.to_owned(),
                is_template: id != FIRST,
                connects: id != TEMPLATE0,
                // The counter of storage ids never gets this far.
                large_objects: LAST_PERMANENT - u64::from(id),
                ..Database::default()
            };
            databases.put(id, Some(database));
        }
        databases
    }
}

impl Databases {
    fn put(&mut self, id: u32, database: Option<Database>) {
        // Another database may have taken the name in the same transaction.
        if let Some(old) = self.by_id.remove(&id)
            && self.ids_by_name.get(old.name.as_str()) == Some(&id)
        {
            self.ids_by_name.remove(&old.name.as_str().into());
        }

        let Some(database) = database else { return };
        self.ids_by_name.insert(database.name.as_str().into(), id);
        self.by_id.insert(id, Arc::new(database));
    }
}

impl CatalogSnapshot {
    /// Looks up a database by name. Fails with 3D000 if it does not exist.
    pub fn database(&self, name: &str) -> SqlResult<Database> {
        let missing = || SqlError::new(SqlState::INVALID_CATALOG_NAME, format!("database \"{name}\" does not exist"));
        let id = self.cluster.databases.ids_by_name.get(name);
        id.and_then(|id| self.database_by_id(*id)).cloned().ok_or_else(missing)
    }

    /// Looks up a database by its id.
    pub fn database_by_id(&self, id: u32) -> Option<&Database> {
        self.cluster.databases.by_id.get(&id).map(Arc::as_ref)
    }

    /// Returns all databases: `postgres` first, then the others ordered by id.
    pub fn databases(&self) -> impl Iterator<Item = Database> {
        let others = self.cluster.databases.by_id.values().map(Arc::as_ref).filter(|database| database.id != FIRST);
        self.database_by_id(FIRST).into_iter().chain(others).cloned()
    }

    /// Adds, replaces or removes the record of a database.
    pub fn put_database(&mut self, id: u32, database: Option<Database>) {
        Arc::make_mut(&mut self.cluster).databases.put(id, database);
    }

    /// Returns the storage id of the large objects of this snapshot's database.
    pub fn large_object_storage(&self) -> u64 {
        // A session may outlive its database. Its writes must not reach the keys of another one.
        self.database_by_id(self.database_id()).map_or(LAST_PERMANENT, |database| database.large_objects)
    }
}
