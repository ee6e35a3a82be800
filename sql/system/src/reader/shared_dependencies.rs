//! Reads `pg_shdepend`, which has rows from every database, one database at a time.
//!
//! A condition on `dbid` leaves out the other databases. One on `refobjid` loads only the catalogs that name the role.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use catalog::{
    CatalogSnapshot, LeasedCatalog,
    error::SqlResult,
    large_object::LargeObjects,
    name::PG_CATALOG,
    system_table::{Lookup, RowBatch, ScanHost, SystemSource, SystemTable},
};
use pg::Value;

use super::{large_objects, wait_for};
use crate::access::pg_shdepend;

/// A part of `pg_shdepend` whose rows are built together.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum RowGroup {
    /// The rows from the catalog of the database with this id.
    Catalog(u32),
    /// The rows for the large objects of the database with this id.
    LargeObjects(u32),
}

/// The source of `pg_shdepend` for one scan.
pub struct SharedDependencies {
    /// The catalog of the session's database.
    snapshot: Arc<CatalogSnapshot>,
    catalog: Arc<LeasedCatalog>,
    /// The cluster part, whose summaries tell which databases name which roles.
    cluster: Arc<CatalogSnapshot>,
    txn: kv::Txn,
    /// The rows of the groups that were read. They are kept, so that all lookups see the same rows.
    tables: BTreeMap<RowGroup, Arc<SystemTable>>,
    key: Option<(String, Vec<Value>)>,
    remaining_groups: VecDeque<RowGroup>,
}

impl SharedDependencies {
    /// Returns the source for a statement that reads `snapshot` in `txn`.
    pub fn boxed(snapshot: Arc<CatalogSnapshot>, catalog: Arc<LeasedCatalog>, txn: kv::Txn) -> Box<dyn SystemSource> {
        Box::new(SharedDependencies {
            snapshot,
            cluster: catalog.current(),
            catalog,
            txn,
            tables: BTreeMap::new(),
            key: None,
            remaining_groups: VecDeque::new(),
        })
    }

    /// Returns the oids that the current lookup asks for in `column`, if that is its key.
    fn wanted_oids(&self, column: &str) -> Option<BTreeSet<u32>> {
        let (_, values) = self.key.as_ref().filter(|(key_column, _)| key_column == column)?;
        values.iter().map(Value::as_oid).collect()
    }

    /// Returns the groups that may have rows of the current lookup.
    fn groups(&self) -> VecDeque<RowGroup> {
        // Any database may have rows whose `dbid` is 0, for its subscriptions.
        let databases = match self.wanted_oids("dbid").filter(|ids| !ids.contains(&0)) {
            Some(ids) => Vec::from_iter(ids.into_iter().filter(|id| self.snapshot.database_by_id(*id).is_some())),
            None => Vec::from_iter(self.snapshot.databases().map(|database| database.id)),
        };

        let naming_databases = self.wanted_oids("refobjid").map(|roles| {
            let mentions = roles.into_iter().flat_map(|role| self.cluster.databases_mentioning(role));
            BTreeSet::from_iter(mentions.map(|(database, _)| database))
        });
        let names_wanted_role = |id: u32| match &naming_databases {
            Some(ids) => ids.contains(&id),
            None => self.cluster.mentions_roles_in(id),
        };

        // The summaries lack the uncommitted changes of the session's database.
        let own_id = self.snapshot.database_id();
        let catalogs = databases.iter().copied().filter(|id| *id == own_id || names_wanted_role(*id));
        catalogs.map(RowGroup::Catalog).chain(databases.iter().copied().map(RowGroup::LargeObjects)).collect()
    }

    async fn build(&self, group: RowGroup) -> SqlResult<SystemTable> {
        let mut rows = SystemTable::of(PG_CATALOG, "pg_shdepend");
        match group {
            RowGroup::Catalog(id) if id == self.snapshot.database_id() => {
                pg_shdepend::add_rows(&mut rows, &self.snapshot, true)?
            }
            RowGroup::Catalog(id) => pg_shdepend::add_rows(&mut rows, &*self.catalog.load(id).await?, false)?,
            RowGroup::LargeObjects(id) => {
                if let Some(database) = self.snapshot.database_by_id(id) {
                    let objects = LargeObjects::new(self.txn.clone(), database.large_objects);
                    rows.extend(large_objects::role_dependencies(&objects, id).await?);
                }
            }
        }
        Ok(rows)
    }
}

impl SystemSource for SharedDependencies {
    fn start(&mut self, lookup: Lookup<'_>) {
        self.key = lookup.keys.into_iter().next().map(|(column, values)| (column.to_owned(), values));
        self.remaining_groups = self.groups();
    }

    fn next_batch(&mut self, host: &mut dyn ScanHost) -> SqlResult<Option<RowBatch>> {
        let Some(group) = self.remaining_groups.pop_front() else { return Ok(None) };
        let rows = match self.tables.get(&group) {
            Some(rows) => Arc::clone(rows),
            None => Arc::new(wait_for(host, self.build(group))?),
        };
        self.tables.insert(group, Arc::clone(&rows));

        let key = self.key.as_ref().map(|(column, values)| (column.as_str(), values.as_slice()));
        Ok(Some(RowBatch::matching(rows, key)))
    }
}
