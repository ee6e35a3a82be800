//! What the cluster must know of a database without loading it. Pure logic, without I/O.
//!
//! The commit of a schema change derives these records from the database's new catalog. They belong to the cluster
//! part, but a change of them invalidates no plan. So they are current only in [`crate::LeasedCatalog::current`].

use std::{collections::BTreeMap, sync::Arc};

use prost::Message;

use crate::{
    CatalogSnapshot, Database, Table, TableDescriptor,
    shared_map::{SharedMap, SharedMultimap},
    snapshot::directory::DirectoryKey,
};

const STATEMENT_STATISTICS_EXTENSION: &str = "pg_stat_statements";

/// Something that a database may have, and that a background service looks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// A table with a row-level TTL.
    Ttl,
    /// A subscription.
    Subscriptions,
    /// A table with a placement parameter.
    Placement,
    /// The extension `pg_cron`.
    Cron,
}

/// The summary of one database. A database whose summary is empty has no record.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Summary {
    /// The catalog version that last changed a table with a TTL; 0 if there is no such table.
    #[prost(uint64, tag = "1")]
    ttl_version: u64,
    #[prost(bool, tag = "2")]
    has_subscriptions: bool,
    #[prost(message, repeated, tag = "3")]
    pub placement: Vec<PlacedTables>,
    #[prost(bool, tag = "4")]
    has_cron: bool,
    #[prost(bool, tag = "5")]
    has_statement_statistics: bool,
}

/// The tables of a database that have the same placement parameters, their own or inherited ones.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct PlacedTables {
    #[prost(btree_map = "string, string", tag = "1")]
    pub parameters: BTreeMap<String, String>,
    #[prost(uint64, repeated, tag = "2")]
    pub storage_ids: Vec<u64>,
}

/// The summaries of all databases, and how many objects in each of them mention each role.
#[derive(Clone, Debug, Default)]
pub(crate) struct Summaries {
    by_database: SharedMap<u32, Arc<Summary>>,
    /// The number of databases with `pg_stat_statements`, for which every statement asks.
    statement_statistics_count: usize,
    /// By role and database.
    mention_counts: SharedMap<(u32, u32), u64>,
    databases_by_role: SharedMultimap<u32, u32>,
    roles_by_database: SharedMultimap<u32, u32>,
}

impl Summaries {
    pub(crate) fn get(&self, database: u32) -> Option<&Summary> {
        self.by_database.get(&database).map(Arc::as_ref)
    }

    pub(crate) fn placement(&self) -> impl Iterator<Item = &PlacedTables> {
        self.by_database.values().flat_map(|summary| &summary.placement)
    }

    pub(crate) fn roles_mentioned_in(&self, database: u32) -> impl Iterator<Item = u32> {
        self.roles_by_database.get(&database).copied()
    }

    pub(crate) fn put(&mut self, database: u32, summary: Option<Arc<Summary>>) {
        if summary.as_ref().is_some_and(|summary| summary.has_statement_statistics) {
            self.statement_statistics_count += 1;
        }

        let old_summary = match summary {
            Some(summary) => self.by_database.insert(database, summary),
            None => self.by_database.remove(&database),
        };
        if old_summary.is_some_and(|summary| summary.has_statement_statistics) {
            self.statement_statistics_count -= 1;
        }
    }

    pub(crate) fn put_mention_count(&mut self, role: u32, database: u32, count: u64) {
        if count == 0 {
            self.mention_counts.remove(&(role, database));
            self.databases_by_role.remove(&role, &database);
            self.roles_by_database.remove(&database, &role);
        } else if self.mention_counts.insert((role, database), count).is_none() {
            self.databases_by_role.insert(role, database);
            self.roles_by_database.insert(database, role);
        }
    }
}

impl Summary {
    /// Returns the summary of a database whose catalog turns from `old` into `new`, at catalog `version`.
    /// `changed_table_ids` names the tables that were created, altered or dropped.
    pub(crate) fn after(
        old: &CatalogSnapshot,
        new: &CatalogSnapshot,
        changed_table_ids: &[u32],
        version: u64,
    ) -> Option<Summary> {
        let concerns = |has_feature: fn(&TableDescriptor) -> bool| {
            let mut tables = changed_table_ids.iter().flat_map(|id| old.upwards(*id).chain(new.upwards(*id)));
            tables.any(|table| has_feature(table))
        };

        let mut summary = old.cluster.summaries.get(old.database_id()).cloned().unwrap_or_default();
        if concerns(|table| table.ttl_expression().is_some()) {
            summary.ttl_version = if new.tables_with_ttl().next().is_some() { version } else { 0 };
        }
        if concerns(TableDescriptor::has_placement) {
            summary.placement = new.placed_tables();
        }
        summary.with_objects_of(new)
    }

    /// Derives the summary of a database from all of its `catalog`, at catalog `version`.
    pub(crate) fn of(catalog: &CatalogSnapshot, version: u64) -> Option<Summary> {
        let ttl_version = if catalog.tables_with_ttl().next().is_some() { version } else { 0 };
        Summary { ttl_version, placement: catalog.placed_tables(), ..Summary::default() }.with_objects_of(catalog)
    }

    /// Returns this summary with the subscriptions and extensions of `catalog`; `None` if it is empty then.
    fn with_objects_of(mut self, catalog: &CatalogSnapshot) -> Option<Summary> {
        self.has_subscriptions = catalog.subscriptions().next().is_some();
        self.has_cron = catalog.extension(pg::extensions::pg_cron::NAME).is_some();
        self.has_statement_statistics = catalog.extension(STATEMENT_STATISTICS_EXTENSION).is_some();
        Some(self).filter(|summary| *summary != Summary::default())
    }

    fn has(&self, feature: Feature) -> bool {
        match feature {
            Feature::Ttl => self.ttl_version != 0,
            Feature::Subscriptions => self.has_subscriptions,
            Feature::Cron => self.has_cron,
            Feature::Placement => !self.placement.is_empty(),
        }
    }
}

impl CatalogSnapshot {
    /// Returns the databases that have a feature, ordered by id.
    pub fn databases_with(&self, feature: Feature) -> impl Iterator<Item = &Database> {
        let summaries = self.cluster.summaries.by_database.iter();
        summaries.filter(move |(_, summary)| summary.has(feature)).filter_map(|(id, _)| self.database_by_id(*id))
    }

    /// Names what this database's stored summary has wrong. The catalog must be a committed one, at the
    /// [cluster's version](crate::LeasedCatalog::load_at_cluster_version).
    pub fn summary_faults(&self) -> Vec<&'static str> {
        let stored = self.cluster.summaries.get(self.database_id()).cloned().unwrap_or_default();
        let derived = Summary::of(self, self.version).unwrap_or_default();
        let parts = [
            ("row-level TTL", stored.has(Feature::Ttl) == derived.has(Feature::Ttl)),
            ("subscriptions", stored.has_subscriptions == derived.has_subscriptions),
            ("placement", stored.placement == derived.placement),
            (pg::extensions::pg_cron::NAME, stored.has_cron == derived.has_cron),
            (STATEMENT_STATISTICS_EXTENSION, stored.has_statement_statistics == derived.has_statement_statistics),
        ];
        parts.into_iter().filter(|(_, agrees)| !agrees).map(|(name, _)| name).collect()
    }

    /// Returns true if any database has the extension `pg_stat_statements`, so that the statements of all are counted.
    pub fn counts_statements(&self) -> bool {
        self.cluster.summaries.statement_statistics_count > 0
    }

    /// Returns true if a database has a feature.
    pub fn database_has(&self, database: u32, feature: Feature) -> bool {
        self.cluster.summaries.get(database).is_some_and(|summary| summary.has(feature))
    }

    /// Returns true if owners, ACLs or policies in a database name a role that is not built in.
    pub fn mentions_roles_in(&self, database: u32) -> bool {
        self.cluster.summaries.roles_mentioned_in(database).next().is_some()
    }

    /// Returns the catalog version that last changed a table with a TTL in a database; 0 if it has no such table.
    pub fn ttl_version(&self, database: u32) -> u64 {
        self.cluster.summaries.get(database).map_or(0, |summary| summary.ttl_version)
    }

    /// Returns the tables of this database that have a TTL expression of their own, ordered by id.
    pub fn tables_with_ttl(&self) -> impl Iterator<Item = &Table> {
        self.directory.ids_for_key(DirectoryKey::Ttl).filter_map(|id| self.by_id(id))
    }

    /// Returns the id of each database in which owners, ACLs or policies name a role, and the number of such objects.
    pub fn databases_mentioning(&self, role: u32) -> impl Iterator<Item = (u32, u64)> {
        let summaries = &self.cluster.summaries;
        let databases = summaries.databases_by_role.get(&role);
        databases.filter_map(move |id| Some((*id, *summaries.mention_counts.get(&(role, *id))?)))
    }

    /// Returns a copy of this catalog whose [placement rules](Self::placement_rules) are those of `cluster`, the newest
    /// cluster part, with the uncommitted changes of this database.
    pub fn with_placement_of(&self, cluster: &CatalogSnapshot) -> CatalogSnapshot {
        let mut summaries = cluster.cluster.summaries.clone();
        let own = Summary { placement: self.placed_tables(), ..Summary::default() };
        summaries.put(self.database_id(), Some(Arc::new(own)));

        let mut catalog = self.clone();
        Arc::make_mut(&mut catalog.cluster).summaries = summaries;
        catalog
    }

    /// Returns each combination of placement parameters that the tables of a database have.
    pub fn placement_parameters_in(&self, database: u32) -> impl Iterator<Item = &BTreeMap<String, String>> {
        let groups = self.cluster.summaries.get(database).into_iter().flat_map(|summary| &summary.placement);
        groups.map(|tables| &tables.parameters)
    }

    fn placed_tables(&self) -> Vec<PlacedTables> {
        let mut groups = BTreeMap::<BTreeMap<String, String>, Vec<u64>>::new();
        let setters = self.directory.ids_for_key(DirectoryKey::Placement);
        for table in setters.flat_map(|id| self.with_partitions(id)) {
            let mut parameters = BTreeMap::new();
            for (name, value) in self.upwards(table.id).flat_map(|table| table.placement_parameters()) {
                parameters.entry(name.to_owned()).or_insert_with(|| value.to_owned());
            }

            // A partitioned table stores no rows itself, so it has no key range to place.
            let storage_id = table.family.partitioned_by.is_none().then_some(table.storage_id);
            groups.entry(parameters).or_default().extend(storage_id);
        }

        for storage_ids in groups.values_mut() {
            storage_ids.sort_unstable();
            storage_ids.dedup();
        }
        groups.into_iter().map(|(parameters, storage_ids)| PlacedTables { parameters, storage_ids }).collect()
    }
}
