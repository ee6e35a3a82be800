//! Decides which keys belong to the state of a cluster that a backup restores. Pure logic, without I/O.
//!
//! The stores also hold temporary tables, dropped tables and indexes that await deletion, and bulk loads whose DDL has
//! not committed. The catalog tells them apart from live data.

use std::collections::{BTreeMap, BTreeSet};

use catalog::{
    TableDescriptor, database,
    descriptor::{TEMPORARY, record},
    error::SqlResult,
    large_object, object,
    store::{COLUMN_STATISTICS, DESCRIPTORS, OBJECTS, SAMPLES, SEQUENCES, STATISTICS, SUMMARIES},
};
use kv::{SortedRun, SortedRunBuilder};
use pg::ObjectKind;
use proto::{
    KeyRange,
    keyspace::{FIRST_USER_TABLE, SQL_KEYSPACE, index_range, split_prefix, table_range},
};

/// Returns whether a stored schema name is that of a session's temporary objects.
pub(super) fn is_temporary(schema: &str) -> bool {
    database::unprefixed(schema).starts_with(TEMPORARY)
}

/// Returns the system table that a key of the SQL keyspace lies in.
pub(super) fn system_table(key: &[u8]) -> Option<u32> {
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
            Some(OBJECTS) => is_temporary(&object::decode(value)?.schema),
            _ => false,
        };
        if !is_left_out {
            builder.push(key, value);
        }
    }

    Ok(builder.sort()?)
}

/// The key prefixes of one table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TableStorage {
    pub id: u32,
    pub indexes: BTreeSet<u32>,
}

impl TableStorage {
    /// Returns the key prefixes of the table with this stored descriptor, or `None` for a temporary table.
    pub(super) fn decode(descriptor: &[u8]) -> SqlResult<Option<Self>> {
        let table = record::decode(descriptor)?;
        Ok((!is_temporary(&table.schema)).then(|| Self::from_descriptor(&table)))
    }

    fn from_descriptor(table: &TableDescriptor) -> Self {
        let on_expressions = table.expression_indexes.iter().map(|index| index.id);
        TableStorage {
            id: table.storage_id,
            indexes: table.indexes.iter().map(|index| index.id).chain(on_expressions).collect(),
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
}

/// The permanent tables and indexes of a catalog.
#[derive(Clone, Debug, Default)]
pub(super) struct LiveTables {
    /// The index ids of each storage id.
    indexes: BTreeMap<u32, BTreeSet<u32>>,
}

impl LiveTables {
    /// Adds a table. Indexes that are already known for its storage id stay.
    pub(super) fn add(&mut self, table: &TableStorage) {
        self.indexes.entry(table.id).or_default().extend(&table.indexes);
    }

    /// Returns `false` if `key` is a row or an index entry, but of none of these tables and indexes.
    pub(super) fn allows_key(&self, key: &[u8]) -> bool {
        match split_prefix(key) {
            None => false,
            Some((SQL_KEYSPACE, storage_id, index, _))
                if (FIRST_USER_TABLE..large_object::storage_id(0)).contains(&storage_id) =>
            {
                // Ids below those of user objects, such as that of the rows, exist in every table.
                self.indexes
                    .get(&storage_id)
                    .is_some_and(|index_ids| index < FIRST_USER_TABLE || index_ids.contains(&index))
            }
            Some(_) => true,
        }
    }
}

/// The keys that a catalog gives a meaning to.
#[derive(Debug, Default)]
pub struct LiveKeys {
    tables: LiveTables,
    /// The storage ids of the large objects of the databases that users have created.
    large_objects: BTreeSet<u32>,
}

impl LiveKeys {
    /// Reads the catalog of a backup. Fails with XX001 if a record does not decode.
    pub fn of(catalog: &SortedRun) -> SqlResult<Self> {
        let mut live = LiveKeys::default();
        for (key, value) in catalog.rows() {
            match system_table(key) {
                Some(DESCRIPTORS) => {
                    if let Some(table) = TableStorage::decode(value)? {
                        live.tables.add(&table);
                    }
                }
                Some(OBJECTS) => live.large_objects.extend(large_object_storage_id(value)?),
                _ => {}
            }
        }
        Ok(live)
    }

    /// Returns `false` for the rows, index entries, statistics and large objects of what the catalog does not have.
    pub fn contains(&self, key: &[u8]) -> bool {
        match split_prefix(key) {
            Some((SQL_KEYSPACE, STATISTICS, SUMMARIES | SAMPLES | COLUMN_STATISTICS, id)) => {
                id.first_chunk().is_some_and(|id| self.tables.indexes.contains_key(&u32::from_be_bytes(*id)))
            }
            Some((SQL_KEYSPACE, storage_id, ..)) if storage_id >= large_object::storage_id(FIRST_USER_TABLE) => {
                self.large_objects.contains(&storage_id)
            }
            _ => self.tables.allows_key(key),
        }
    }
}

/// If the stored object is a database, returns the storage id of its large objects.
pub(super) fn large_object_storage_id(object: &[u8]) -> SqlResult<Option<u32>> {
    let object = object::decode(object)?;
    Ok((object.kind == ObjectKind::Database).then(|| large_object::storage_id(object.id)))
}

#[cfg(test)]
mod tests {
    use catalog::store::statistics_key;
    use proto::keyspace::index_prefix;

    use super::*;

    fn storage(id: u32, indexes: &[u32]) -> TableStorage {
        TableStorage { id, indexes: indexes.iter().copied().collect() }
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
        live.tables.add(&storage(100, &[101]));
        live.large_objects.insert(large_object::storage_id(300));
        let has = |table, index| live.contains(&index_prefix(SQL_KEYSPACE, table, index));
        assert_eq!([has(100, 0), has(100, 101), has(100, 102), has(200, 0)], [true, true, false, false]);
        assert_eq!([1, 300, 301].map(|database| has(large_object::storage_id(database), 2)), [true, true, false]);
        assert_eq!([100, 200].map(|id| live.contains(&statistics_key(SAMPLES, id))), [true, false]);
        assert!(live.contains(&index_prefix(200, 0, 0)), "a KV namespace");
    }
}
