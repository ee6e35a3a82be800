//! The databases of a snapshot's cluster part. Pure logic, without I/O.

use std::sync::Arc;

use proto::Timestamp;

use crate::{
    CatalogSnapshot, RelationId,
    database::{BranchOrigin, Database, FIRST, LAST_PERMANENT_STORAGE_ID, TEMPLATE0, TEMPLATE1},
    error::{SqlResult, sql_error},
    shared_map::SharedMap,
};

/// All databases. A built-in one has a stored record only if the cluster began with a locale, or once it is altered.
#[derive(Clone, Debug)]
pub(crate) struct Databases {
    by_id: SharedMap<u32, Arc<Database>>,
    ids_by_name: SharedMap<Arc<str>, u32>,
    /// The ids of the databases that have an origin.
    unfilled_ids: SharedMap<u32, ()>,
    /// At least the [`Database::filled_ts`] of each database.
    last_filled_ts: u64,
}

impl Default for Databases {
    fn default() -> Self {
        let mut databases = Databases {
            by_id: SharedMap::default(),
            ids_by_name: SharedMap::default(),
            unfilled_ids: SharedMap::default(),
            last_filled_ts: 0,
        };
        for (id, name) in [(FIRST, "postgres"), (TEMPLATE1, "template1"), (TEMPLATE0, "template0")] {
            let database = Database {
                id,
                name: name.to_owned(),
                is_template: id != FIRST,
                connects: id != TEMPLATE0,
                // The counter of storage ids never gets this far.
                large_objects: LAST_PERMANENT_STORAGE_ID - u64::from(id),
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

        self.unfilled_ids.remove(&id);

        let Some(database) = database else { return };
        if database.origin.is_some() {
            self.unfilled_ids.insert(id, ());
        }
        self.last_filled_ts = self.last_filled_ts.max(database.filled_ts);
        self.ids_by_name.insert(database.name.as_str().into(), id);
        self.by_id.insert(id, Arc::new(database));
    }
}

impl CatalogSnapshot {
    /// Looks up a database by name. Fails with 3D000 if it does not exist.
    pub fn database(&self, name: &str) -> SqlResult<Database> {
        let missing = || sql_error!(INVALID_CATALOG_NAME, "database \"{name}\" does not exist");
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

    /// Returns the branches that this cluster has yet to fill, each with its origin.
    pub fn unfilled_branches(&self) -> impl Iterator<Item = (&Database, &BranchOrigin)> {
        let branches = self.cluster.databases.unfilled_ids.keys().filter_map(|id| self.database_by_id(*id));
        branches.filter_map(|branch| Some((branch, branch.origin.as_deref().filter(|origin| !origin.is_elsewhere)?)))
    }

    /// Returns true if this snapshot's database is a branch that may still lack rows.
    pub fn is_unfilled_branch(&self) -> bool {
        self.cluster.databases.unfilled_ids.get(&self.database_id()).is_some()
    }

    /// Returns a timestamp after the filling of all branches that have all their rows.
    pub(crate) fn last_filled_ts(&self) -> Timestamp {
        Timestamp(self.cluster.databases.last_filled_ts)
    }

    /// Adds, replaces or removes the record of a database.
    pub fn put_database(&mut self, id: u32, database: Option<Database>) {
        Arc::make_mut(&mut self.cluster).databases.put(id, database);
    }

    /// Returns the storage id of the large objects of this snapshot's database.
    pub fn large_object_storage(&self) -> u64 {
        // A session may outlive its database. Its writes must not reach the keys of another one.
        self.database_by_id(self.database_id()).map_or(LAST_PERMANENT_STORAGE_ID, |database| database.large_objects)
    }

    /// Returns the cluster-wide name of this database's relation with `oid`.
    pub fn relation_id(&self, oid: u32) -> RelationId {
        RelationId { database: self.database_id(), oid }
    }
}
