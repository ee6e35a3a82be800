//! Decides which keys belong to the state of a cluster that a backup restores. Pure logic, without I/O.
//!
//! The stores also hold temporary tables, dropped tables and indexes that await deletion, and bulk loads whose DDL has
//! not committed. The catalog tells them apart from live data. A branch that was made under cluster version 8 is
//! missing from backups: its tables are not live while they have an origin.

use std::collections::{BTreeMap, BTreeSet};

use catalog::{
    CatalogSnapshot, Database, TableDescriptor, database,
    descriptor::{TEMPORARY, record},
    error::SqlResult,
    object,
    store::{COLUMN_STATISTICS, DATABASES, DESCRIPTORS, OBJECTS, SAMPLES, SEQUENCES, STATISTICS, SUMMARIES},
};
use kv::{SortedRun, SortedRunBuilder};
use pg::ObjectKind;
use proto::{
    KeyRange,
    keyspace::{FIRST_USER_TABLE, SQL_KEYSPACE, index_range, split_prefix, table_range},
};

/// Returns whether a schema name is that of a session's temporary objects.
pub(super) fn is_temporary(schema: &str) -> bool {
    schema.starts_with(TEMPORARY)
}

/// Returns the system table that a key of the SQL keyspace lies in.
pub(super) fn system_table(key: &[u8]) -> Option<u64> {
    split_prefix(key).filter(|(keyspace, ..)| *keyspace == SQL_KEYSPACE).map(|(_, table, ..)| table)
}

/// Collects rows of the system tables into a run, without the records of temporary objects. Fails with XX001 if a
/// record does not decode.
pub fn permanent_catalog<'a>(rows: impl Iterator<Item = (&'a [u8], &'a [u8])>) -> SqlResult<SortedRun> {
    let mut builder = SortedRunBuilder::default();
    for (key, value) in rows {
        let is_left_out = match system_table(key) {
            Some(DESCRIPTORS) => is_temporary(&record::decode(value)?.schema),
            Some(SEQUENCES) => is_temporary(&record::decode_sequence(value)?.schema),
            Some(OBJECTS) => {
                let object = object::decode(value)?;
                object.kind == ObjectKind::TemporarySchema || is_temporary(&object.schema)
            }
            _ => false,
        };
        if !is_left_out {
            builder.push(key, value);
        }
    }

    Ok(builder.sort()?)
}

/// Returns the names of the branches whose rows a backup with this `catalog` lacks. Fails with XX001 if a record does
/// not decode.
pub fn missing_branches(catalog: &SortedRun) -> SqlResult<Vec<String>> {
    let mut names = Vec::new();
    for (_, record) in catalog.rows().filter(|(key, _)| system_table(key) == Some(DATABASES)) {
        let database = database::decode(record)?;
        if database.is_missing_from_backups() {
            names.push(database.name);
        }
    }
    Ok(names)
}

/// The key prefixes of one table, or of one database's large objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TableStorage {
    pub id: u64,
    pub indexes: BTreeSet<u32>,
    /// For a branch that is missing from backups: the storage ids of its tables that have an origin.
    pub unfilled: Vec<u64>,
}

impl TableStorage {
    /// Returns the key prefixes that a record of the catalog owns: those of a permanent table or of a database.
    pub(super) fn decode(key: &[u8], value: &[u8]) -> SqlResult<Option<Self>> {
        match system_table(key) {
            Some(DESCRIPTORS) => {
                let table = record::decode(value)?;
                Ok((!is_temporary(&table.schema)).then(|| Self::from_descriptor(&table)))
            }
            Some(DATABASES) => Ok(Some(Self::from_database(&database::decode(value)?))),
            _ => Ok(None),
        }
    }

    fn from_database(database: &Database) -> Self {
        let origins = database.origin.iter().filter(|origin| !origin.is_backed_up).flat_map(|origin| &origin.tables);
        let unfilled = origins.map(|table| table.storage_id).collect();
        TableStorage { id: database.large_objects, indexes: BTreeSet::new(), unfilled }
    }

    fn from_descriptor(table: &TableDescriptor) -> Self {
        let on_expressions = table.expression_indexes.iter().map(|index| index.id);
        TableStorage {
            id: table.storage_id,
            indexes: table.indexes.iter().map(|index| index.id).chain(on_expressions).collect(),
            unfilled: Vec::new(),
        }
    }

    /// Returns the key ranges that the table has gained since it was stored as `before`.
    pub(super) fn ranges_added_since(&self, before: Option<&Self>) -> Vec<KeyRange> {
        match before.filter(|before| before.id == self.id) {
            None => vec![table_range(SQL_KEYSPACE, self.id)],
            Some(before) => {
                let added = self.indexes.difference(&before.indexes);
                added.map(|index| index_range(SQL_KEYSPACE, self.id, *index)).collect()
            }
        }
    }

    /// Returns the storage ids that have lost their origin since the branch was stored as `before`.
    pub(super) fn filled_since(&self, before: Option<&Self>) -> Vec<u64> {
        let before = before.filter(|before| before.id == self.id && self.unfilled.is_empty());
        before.map_or_else(Vec::new, |before| before.unfilled.clone())
    }
}

/// The keys that a catalog gives a meaning to: those of its permanent tables and indexes, and of the large objects of
/// its databases.
#[derive(Clone, Debug)]
pub struct LiveKeys {
    /// The index ids of each storage id.
    indexes: BTreeMap<u64, BTreeSet<u32>>,
    /// The storage ids that are missing from backups, because they have an origin.
    unfilled: BTreeSet<u64>,
}

impl Default for LiveKeys {
    /// Has the large objects of the built-in databases, which need no record.
    fn default() -> Self {
        let new_cluster = CatalogSnapshot::default();
        let indexes = new_cluster.databases().map(|database| (database.large_objects, BTreeSet::new())).collect();
        LiveKeys { indexes, unfilled: BTreeSet::new() }
    }
}

impl LiveKeys {
    /// Reads the catalog of a backup. Fails with XX001 if a record does not decode.
    pub fn of(catalog: &SortedRun) -> SqlResult<Self> {
        let mut live = LiveKeys::default();
        for (key, value) in catalog.rows() {
            if let Some(storage) = TableStorage::decode(key, value)? {
                live.add(&storage);
            }
        }
        Ok(live)
    }

    /// Adds a table. Indexes that are already known for its storage id stay.
    pub(super) fn add(&mut self, table: &TableStorage) {
        self.indexes.entry(table.id).or_default().extend(&table.indexes);
        self.unfilled.extend(&table.unfilled);
    }

    /// Returns whether the table with this storage id is missing from backups.
    pub(super) fn is_unfilled(&self, storage_id: u64) -> bool {
        self.unfilled.contains(&storage_id)
    }

    /// Returns `false` if `key` is a row or an index entry, but of none of these tables and indexes.
    pub(super) fn allows_key(&self, key: &[u8]) -> bool {
        match split_prefix(key) {
            None => false,
            Some((SQL_KEYSPACE, storage_id, ..)) if self.is_unfilled(storage_id) => false,
            Some((SQL_KEYSPACE, storage_id, index, _)) if storage_id >= FIRST_USER_TABLE => {
                // Ids below the oids of users' objects, such as that of the rows, exist in every table.
                self.indexes
                    .get(&storage_id)
                    .is_some_and(|index_ids| !pg::oids::is_user_defined(index) || index_ids.contains(&index))
            }
            Some(_) => true,
        }
    }

    /// Returns `false` for the rows, index entries, statistics and large objects of what the catalog does not have.
    pub fn contains(&self, key: &[u8]) -> bool {
        match split_prefix(key) {
            Some((SQL_KEYSPACE, STATISTICS, SUMMARIES | SAMPLES | COLUMN_STATISTICS, id)) => {
                id.first_chunk().is_some_and(|id| self.indexes.contains_key(&u64::from_be_bytes(*id)))
            }
            _ => self.allows_key(key),
        }
    }
}

#[cfg(test)]
mod tests {
    use catalog::store::statistics_key;
    use proto::keyspace::index_prefix;

    use super::*;

    fn storage(id: u64, indexes: &[u32]) -> TableStorage {
        TableStorage { id, indexes: indexes.iter().copied().collect(), unfilled: Vec::new() }
    }

    #[test]
    fn a_new_storage_id_adds_the_whole_table_and_a_new_index_only_itself() {
        let table = storage(100, &[101, 102]);
        assert_eq!(table.ranges_added_since(None), [table_range(SQL_KEYSPACE, 100)]);
        assert_eq!(table.ranges_added_since(Some(&storage(200, &[101, 102]))), [table_range(SQL_KEYSPACE, 100)]);
        assert_eq!(table.ranges_added_since(Some(&storage(100, &[101, 103]))), [index_range(SQL_KEYSPACE, 100, 102)]);
        assert!(table.ranges_added_since(Some(&table)).is_empty());
    }

    #[test]
    fn the_data_of_dropped_objects_is_not_live() {
        let mut live = LiveKeys::default();
        live.add(&storage(100, &[20_001]));
        live.add(&TableStorage { unfilled: vec![400], ..storage(300, &[]) });
        live.add(&storage(400, &[]));
        let has = |table, index| live.contains(&index_prefix(SQL_KEYSPACE, table, index));
        assert_eq!([has(100, 0), has(100, 20_001), has(100, 20_002), has(200, 0)], [true, true, false, false]);
        assert!(!has(400, 0), "a table with an origin");
        let built_in = CatalogSnapshot::default().database("postgres").unwrap().large_objects;
        assert_eq!([built_in, 300, 301].map(|storage_id| has(storage_id, 2)), [true, true, false]);
        assert_eq!([100, 200].map(|id| live.contains(&statistics_key(SAMPLES, id))), [true, false]);
        assert!(live.contains(&index_prefix(200, 0, 0)), "a KV namespace");
    }
}
