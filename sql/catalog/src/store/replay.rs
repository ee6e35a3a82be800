//! Writes the net changes of another cluster, the source, into one transaction of a [standby](super::standby).
//!
//! ```text
//!   write_catalog … ─► clear_returning_storage ─► write_rows … ─► finish: notes of dropped storage, the journal entry, the catalog version
//! ```
//!
//! The standby counts its own catalog versions, and raises them only if a record has changed. So the values of
//! sequences and the counters of ids cost the gateways nothing.
//!
//! The catalog comes first, because it decides which rows are kept. Those of a table that was created and dropped
//! within the same changes would have no owner, and nothing would ever delete them.
//!
//! Storage may get an owner again: after a flashback, or because the source has given an index's oid to a new one. The
//! log then has all of its keys. What the standby still keeps there for its own past is outdated, and is deleted first.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kv::{Client, ScanOptions, Txn};
use proto::keyspace::{FIRST_USER_TABLE, SQL_KEYSPACE, split_prefix};

use super::{
    CATALOG_VERSION, COLUMN_STATISTICS, COUNTERS, PROTECTIONS, RESTORED, SAMPLES, SEQUENCE_VALUES, STATISTICS,
    STORAGE_OWNERS, SUMMARIES, corrupt, dropped,
    garbage::Garbage,
    id_key,
    journal::{self, CLUSTER_TABLES, DATABASE_TABLES, DatabaseEntry, RecordWrite, Version},
    load_cluster, placement_notes, set_counter, tables_by_storage,
    temporary_storage::is_temporary_storage,
};
use crate::{
    TableDescriptor,
    error::SqlResult,
    planted::{Planted, PlantedSlot},
    role::protection::SHARED,
    snapshot::{
        Change, Record,
        placement::{ConstraintChanges, StorageConstraints},
    },
};

/// The number of keys that are read, or written between two chances to spill, at a time.
const BATCH_KEYS: usize = 512;

/// A key and its new value. `None` deletes the key.
pub type KeyChange = (Bytes, Option<Bytes>);

/// The changed records of one database.
#[derive(Default)]
struct DatabaseChanges {
    /// Each write with its rank in the order in which gateways apply them.
    writes: Vec<(usize, RecordWrite)>,
    /// The tables that existed before, and whose descriptors are replaced or deleted.
    tables: Vec<(u32, Change)>,
    is_created_or_dropped: bool,
}

impl DatabaseChanges {
    fn into_entry(mut self, database: u32) -> DatabaseEntry {
        if self.is_created_or_dropped {
            return DatabaseEntry::whole(database);
        }

        self.writes.sort_by_key(|(rank, _)| *rank);
        let writes = Vec::from_iter(self.writes.into_iter().map(|(_, write)| write));
        DatabaseEntry::new(database, &writes, &self.tables)
    }
}

/// The changes that one transaction of a standby has written so far.
#[derive(Default)]
pub struct Replay {
    cluster_writes: Vec<RecordWrite>,
    databases: BTreeMap<u32, DatabaseChanges>,
    /// The key ranges that the replaced and deleted records have owned.
    former_storage: BTreeSet<Garbage>,
    /// The constraints that the replaced and deleted records have given to storage.
    former_constraints: StorageConstraints,
    /// Key ranges that have an owner in the new catalog: those of the written records, and of `checked_storage_ids`.
    used_storage: BTreeSet<Garbage>,
    checked_storage_ids: BTreeSet<u64>,
    has_large_object_storage: bool,
    has_rows: bool,
}

/// Returns the key ranges of a table: the whole of it, and each index.
fn storage_of_table(table: &TableDescriptor) -> Vec<Garbage> {
    let on_columns = table.indexes.iter().map(|index| index.id);
    let on_expressions = table.expression_indexes.iter().map(|index| index.id);
    let indexes = on_columns.chain(on_expressions).map(|index| Garbage::Index(table.storage_id, index));
    indexes.chain([Garbage::Storage(table.storage_id)]).collect()
}

fn storage_of_record(record: &Record) -> Vec<Garbage> {
    match record {
        Record::Table(table) => storage_of_table(table),
        Record::Database(_, Some(database)) => vec![Garbage::Storage(database.large_objects)],
        _ => Vec::new(),
    }
}

/// Returns the storage id and the key range without whose owner a key has no meaning, if there is such a range.
fn storage_of_key(key: &[u8]) -> Option<(u64, Garbage)> {
    match split_prefix(key)? {
        (SQL_KEYSPACE, STATISTICS, SUMMARIES | SAMPLES | COLUMN_STATISTICS, rest) => {
            let id = u64::from_be_bytes(*rest.first_chunk()?);
            Some((id, Garbage::Storage(id)))
        }
        (SQL_KEYSPACE, id, index, _) if id >= FIRST_USER_TABLE => {
            // Index ids below the oids of users' objects, such as that of the rows, exist in every table.
            Some((id, if pg::oids::is_user_defined(index) { Garbage::Index(id, index) } else { Garbage::Storage(id) }))
        }
        _ => None,
    }
}

/// Returns whether a key of a system table has a meaning only in the cluster that has written it.
fn is_local_key(key: &[u8]) -> bool {
    match split_prefix(key) {
        Some((SQL_KEYSPACE, COUNTERS, ..)) => [CATALOG_VERSION, RESTORED].iter().any(|id| id_key(COUNTERS, *id) == key),
        Some((SQL_KEYSPACE, SEQUENCE_VALUES | STORAGE_OWNERS, _, rest)) => {
            rest.first_chunk().is_some_and(|id| is_temporary_storage(u64::from_be_bytes(*id)))
        }
        _ => false,
    }
}

fn write_key(txn: &Txn, (key, value): &KeyChange) -> SqlResult<()> {
    match value {
        Some(value) => Ok(txn.put(key.clone(), value.clone())?),
        None => Ok(txn.delete(key.clone())?),
    }
}

impl Replay {
    /// Writes changes of the catalog's keys in `txn`. No key may come twice. Fails with XX001 if a record does not
    /// decode, or if rows were written before.
    pub async fn write_catalog(&mut self, txn: &Txn, mut changes: Vec<KeyChange>) -> SqlResult<()> {
        if self.has_rows && !changes.is_empty() {
            return Err(corrupt("a change of the catalog follows those of rows"));
        }

        changes.retain(|(key, _)| !is_local_key(key));
        for batch in changes.chunks(BATCH_KEYS) {
            let keys = Vec::from_iter(batch.iter().map(|(key, _)| key.clone()));
            let old_values = txn.get_many(&keys).await?;
            for (change, old_value) in batch.iter().zip(old_values) {
                if change.1 != old_value {
                    write_key(txn, change)?;
                    self.add_record(change, old_value.as_deref())?;
                }
            }
            txn.make_room().await?;
        }
        Ok(())
    }

    /// Adds a change to the journal entry, if its key is that of a record.
    fn add_record(&mut self, (key, value): &KeyChange, old_value: Option<&[u8]>) -> SqlResult<()> {
        let Some((table, numbers)) = journal::split_key(key) else { return Ok(()) };
        let position = DATABASE_TABLES.iter().position(|candidate| *candidate == table);
        if position.is_none() && !CLUSTER_TABLES.contains(&table) {
            return Ok(());
        }

        let old = journal::decode(key, old_value)?;
        let new = journal::decode(key, value.as_deref())?;
        self.former_storage.extend(storage_of_record(&old));
        self.used_storage.extend(storage_of_record(&new));
        if let Record::Summary(_, Some(summary)) = &old {
            self.former_constraints.extend(summary.placement.iter().flat_map(|tables| tables.storage_constraints()));
        }
        if let Record::Database(id, _) = &new
            && old_value.is_some() != value.is_some()
        {
            self.databases.entry(*id).or_default().is_created_or_dropped = true;
        }

        let write = RecordWrite { key: key.clone(), value: value.clone() };
        let database = numbers.first().filter(|scope| **scope != SHARED);
        let Some((position, database)) = position.zip(database) else {
            self.cluster_writes.push(write);
            return Ok(());
        };

        // Deleted descriptors go first, because a new one may have the name or the oid of one of them.
        let rank = if value.is_none() && table != PROTECTIONS { 0 } else { 1 + position };
        let changes = self.databases.entry(*database).or_default();
        changes.writes.push((rank, write));
        if let Record::Table(old_table) = &old {
            changes.tables.push((old_table.id, Change::Rows));
        }
        Ok(())
    }

    /// Returns the constraints that the catalog's changes in `txn` bring, for the cluster and for the storage that stays.
    pub async fn constraint_changes(&self, client: &Client, txn: &Txn) -> SqlResult<ConstraintChanges> {
        if self.cluster_writes.is_empty() {
            return Ok(ConstraintChanges::default());
        }

        let committed = load_cluster(&client.begin().await?).await?;
        let mut changes = load_cluster(txn).await?.constraint_changes_since(&committed);
        for storage_id in Vec::from_iter(changes.storage.keys().copied()) {
            if !placement_notes::has_owner(txn, storage_id).await? {
                changes.storage.remove(&storage_id);
            }
        }
        Ok(changes)
    }

    /// Withdraws the notes of the storage that has got an owner again, and deletes its keys in `txn`. Fails with 40001
    /// while the standby's own deletion of it is under way.
    pub async fn clear_returning_storage(&self, txn: &Txn, plant: PlantedSlot) -> SqlResult<()> {
        let new_storage = Vec::from_iter(self.used_storage.difference(&self.former_storage).copied());
        let mut returning = BTreeSet::new();
        for batch in new_storage.chunks(BATCH_KEYS) {
            returning.extend(dropped::withdraw(txn, batch, &[]).await?.into_keys());
        }
        if plant.has(Planted::StandbyKeepsStaleRows) {
            return Ok(());
        }

        for storage in &returning {
            if matches!(storage, Garbage::Index(id, _) if returning.contains(&Garbage::Storage(*id))) {
                continue;
            }
            let mut scan = txn.scan(ScanOptions { range: storage.keys(), ..ScanOptions::default() });
            while let Some(page) = scan.next_page().await? {
                page.rows.into_iter().try_for_each(|(key, _)| txn.delete(key))?;
                txn.make_room().await?;
            }
        }
        Ok(())
    }

    /// Writes changes of rows, index entries, statistics and the public KV service in `txn`. Leaves out those of
    /// tables and indexes that the new catalog lacks.
    pub async fn write_rows(&mut self, txn: &Txn, changes: Vec<KeyChange>) -> SqlResult<()> {
        self.has_rows |= !changes.is_empty();
        let mut storage_ids = Vec::from_iter(changes.iter().filter_map(|(key, _)| Some(storage_of_key(key)?.0)));
        storage_ids.retain(|id| self.checked_storage_ids.insert(*id));
        self.look_up_storage(txn, &storage_ids).await?;

        for batch in changes.chunks(BATCH_KEYS) {
            for change in batch {
                if storage_of_key(&change.0).is_none_or(|(_, storage)| self.used_storage.contains(&storage)) {
                    write_key(txn, change)?;
                }
            }
            txn.make_room().await?;
        }
        Ok(())
    }

    /// Adds the key ranges that have an owner under these storage ids to `used_storage`.
    async fn look_up_storage(&mut self, txn: &Txn, storage_ids: &[u64]) -> SqlResult<()> {
        let tables = tables_by_storage(txn, storage_ids).await?;
        for (_, table) in tables.values() {
            self.used_storage.extend(storage_of_table(table));
        }

        if tables.len() < storage_ids.len() && !self.has_large_object_storage {
            let cluster = load_cluster(txn).await?;
            self.used_storage.extend(cluster.databases().map(|database| Garbage::Storage(database.large_objects)));
            self.has_large_object_storage = true;
        }
        Ok(())
    }

    /// Notes the storage that has lost its owner, and raises the catalog version if a record has changed. Returns the
    /// version to publish after the commit.
    pub async fn finish(self, txn: &Txn) -> SqlResult<Option<Version>> {
        if self.cluster_writes.is_empty() && self.databases.is_empty() {
            return Ok(None);
        }

        let unused = BTreeSet::from_iter(self.former_storage.difference(&self.used_storage).copied());
        for garbage in &unused {
            if !matches!(garbage, Garbage::Index(id, _) if unused.contains(&Garbage::Storage(*id))) {
                let constraints = match garbage {
                    Garbage::Storage(storage_id) => self.former_constraints.get(storage_id).cloned(),
                    _ => None,
                };
                dropped::note(txn, *garbage, txn.start_ts(), constraints)?;
                txn.make_room().await?;
            }
        }

        let number = super::version(txn).await? + 1;
        set_counter(txn, CATALOG_VERSION, number)?;
        let entries = self.databases.into_iter().map(|(database, changes)| changes.into_entry(database)).collect();
        let entry = journal::write(txn, number, &self.cluster_writes, entries)?;

        // The placement rules follow from the cluster part alone.
        let changes_placement = Some(!self.cluster_writes.is_empty());
        Ok(Some(Version { number, entry, changes_placement, ..Version::default() }))
    }
}

#[cfg(test)]
mod tests {
    use proto::keyspace::index_prefix;

    use super::*;
    use crate::store::{NEXT_ID, statistics_key};

    #[test]
    fn a_key_depends_on_its_table_or_its_index() {
        let storage = |key: Bytes| storage_of_key(&key).map(|(_, storage)| storage);
        assert_eq!(storage(index_prefix(SQL_KEYSPACE, 100, 0)), Some(Garbage::Storage(100)));
        assert_eq!(storage(index_prefix(SQL_KEYSPACE, 100, 20_001)), Some(Garbage::Index(100, 20_001)));
        assert_eq!(storage(statistics_key(SAMPLES, 100)), Some(Garbage::Storage(100)));
        assert_eq!(storage(index_prefix(200, 100, 0)), None, "a KV namespace");
    }

    #[test]
    fn the_standby_keeps_its_own_version() {
        let counters = [CATALOG_VERSION, RESTORED, NEXT_ID];
        assert_eq!(counters.map(|id| is_local_key(&id_key(COUNTERS, id))), [true, true, false]);
    }
}
