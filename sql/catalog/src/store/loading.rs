//! Reads the catalog's records: the cluster part, one database, or single tables.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use futures::future::try_join_all;
use kv::{ScanOptions, Txn};
use pg::ObjectKind;
use proto::{
    KeyRange,
    keyspace::{PREFIX_LEN, SQL_KEYSPACE, index_range},
};

use super::{
    CATALOG_VERSION, DESCRIPTORS, PROTECTIONS, STORAGE_OWNERS, counter, id_key,
    journal::{self, CLUSTER_TABLES, DATABASE_TABLES, Delta, Update},
    number, record_key, storage_key,
};
use crate::{
    CatalogSnapshot, RelationId, Table, TableDescriptor, database,
    descriptor::record,
    error::SqlResult,
    memory,
    role::protection::SHARED,
    snapshot::{Record, reload::Reload},
};

/// The number of records that are read by key in one request.
const KEYS_PER_READ: usize = 512;

/// Returns the keys of one database's records in a system table.
fn database_range(table: u64, database: u32) -> KeyRange {
    let end = database.checked_add(1).map(|next| id_key(table, next));
    KeyRange::new(id_key(table, database), end.unwrap_or_else(|| index_range(SQL_KEYSPACE, table, 0).end))
}

/// Returns the keys of all records of one database.
pub(super) fn database_ranges(database: u32) -> Vec<KeyRange> {
    DATABASE_TABLES.iter().map(|table| database_range(*table, database)).collect()
}

/// Calls `visit` for each key and value in `ranges`, in their order.
pub(super) async fn scan(
    txn: &Txn,
    ranges: Vec<KeyRange>,
    visit: &mut (dyn FnMut(Bytes, Bytes) -> SqlResult<()> + Send),
) -> SqlResult<()> {
    let mut scans = Vec::new();
    for range in ranges {
        scans.push(txn.scan(ScanOptions { range, ..Default::default() }));
    }

    // A small database has one page in each range, and its first login waits for them.
    let mut first_pages = Vec::new();
    for scan in &mut scans {
        first_pages.push(scan.next_page());
    }
    let first_pages = try_join_all(first_pages).await?;

    for (mut scan, mut next_page) in scans.into_iter().zip(first_pages) {
        while let Some(page) = next_page {
            for (key, value) in page.rows {
                visit(key, value)?;
            }
            next_page = scan.next_page().await?;
        }
    }
    Ok(())
}

/// Calls `visit` for each record in `ranges`, in their order.
async fn scan_records(txn: &Txn, ranges: Vec<KeyRange>, visit: &mut (dyn FnMut(Record) + Send)) -> SqlResult<()> {
    scan(txn, ranges, &mut |key, value| journal::decode(&key, Some(&value)).map(&mut *visit)).await
}

/// Makes a database's `catalog` equal to the records that `txn` sees. Returns the ids of the tables that may have
/// changed. Fails with 53200 if the process has no memory for them.
async fn reload(txn: &Txn, catalog: &mut CatalogSnapshot) -> SqlResult<Vec<u32>> {
    let ranges = database_ranges(catalog.database_id());
    let mut reload = Reload::new(catalog);
    let mut add = |key: Bytes, value: Bytes| {
        let bytes_before = reload.memory_bytes();
        reload.add(journal::decode(&key, Some(&value))?);
        memory::check_load(bytes_before, reload.memory_bytes())
    };
    scan(txn, ranges, &mut add).await?;
    Ok(reload.finish())
}

/// Loads what DROP DATABASE needs of a catalog that may be too large for the node: its subscriptions, its sequences,
/// and its tables with nothing but their ids and names.
pub async fn load_for_drop(txn: &Txn, database: u32) -> SqlResult<CatalogSnapshot> {
    let mut catalog = CatalogSnapshot::default().empty_database(database);
    let mut add = |record: Record| match record {
        Record::Table(table) => {
            let bare = TableDescriptor::new(table.id, table.name.clone(), Vec::new(), Vec::new());
            catalog.put(Arc::new(TableDescriptor {
                storage_id: table.storage_id,
                schema: table.schema.clone(),
                ..bare
            }));
        }
        Record::Sequence(sequence) => catalog.put_sequence(sequence),
        Record::Object(object) if object.kind == ObjectKind::Subscription => catalog.put_object(object),
        _ => {}
    };
    scan_records(txn, database_ranges(database), &mut add).await?;
    Ok(catalog)
}

/// Loads the cluster part of the catalog, as `txn` sees it: roles, databases and their privileges.
pub async fn load_cluster(txn: &Txn) -> SqlResult<CatalogSnapshot> {
    let mut catalog = CatalogSnapshot::default().empty_database(database::NONE);
    catalog.version = super::version(txn).await?;

    let mut ranges = Vec::from_iter(CLUSTER_TABLES.map(|table| index_range(SQL_KEYSPACE, table, 0)));
    ranges.push(database_range(PROTECTIONS, SHARED));
    scan_records(txn, ranges, &mut |record| catalog.apply(record)).await?;
    Ok(catalog)
}

/// Loads the catalog of one database, as `txn` sees it.
pub async fn load(txn: &Txn, database: u32) -> SqlResult<CatalogSnapshot> {
    let mut catalog = load_cluster(txn).await?.empty_database(database);
    reload(txn, &mut catalog).await?;
    Ok(catalog)
}

/// Loads the catalog that the database of `present` had at a historical timestamp. The two share the descriptors that
/// are equal. It is empty if the cluster had no catalog yet.
pub async fn load_past(txn: &Txn, present: &CatalogSnapshot) -> SqlResult<CatalogSnapshot> {
    if counter(txn, CATALOG_VERSION).await?.is_none() {
        return Ok(CatalogSnapshot::default().empty_database(present.database_id()));
    }

    let mut catalog = present.at_version_of(&load_cluster(txn).await?);
    reload(txn, &mut catalog).await?;
    Ok(catalog)
}

/// Returns the catalog of a database that `txn` sees, by applying the changes since its older `catalog`.
pub async fn catch_up(txn: &Txn, catalog: &CatalogSnapshot) -> SqlResult<CatalogSnapshot> {
    let update = Update::read(txn, catalog.version).await?;
    let mut catalog = catalog.clone();
    update.apply_to_cluster_part(&mut catalog);

    let deltas = update.deltas_of(catalog.database_id());
    apply_deltas(txn, &mut catalog, &deltas).await?;
    Ok(catalog)
}

/// Applies all changes of a database up to the version that `txn` sees. Returns the ids of the tables that may have
/// changed.
///
/// A record that is read by its key may be newer than the next delta. A later delta then brings that state again.
pub(crate) async fn apply_deltas(txn: &Txn, catalog: &mut CatalogSnapshot, deltas: &[Delta]) -> SqlResult<Vec<u32>> {
    if deltas.iter().any(|delta| matches!(delta, Delta::Reload)) {
        return reload(txn, catalog).await;
    }

    let mut touched = Vec::new();
    for delta in deltas {
        match delta {
            Delta::Records(records) => touched.extend(catalog.apply_all(records)),
            Delta::Keys(keys) => {
                for keys in keys.chunks(KEYS_PER_READ) {
                    let values = txn.get_many(keys).await?;
                    let records = keys.iter().zip(values).map(|(key, value)| journal::decode(key, value.as_deref()));
                    let bytes_before = catalog.memory_bytes();
                    touched.extend(catalog.apply_all(&records.collect::<SqlResult<Vec<Record>>>()?));
                    memory::check_load(bytes_before, catalog.memory_bytes())?;
                }
            }
            Delta::Reload => {}
        }
    }
    Ok(touched)
}

impl CatalogSnapshot {
    /// Applies records, and returns the ids of the tables that may have changed.
    pub(crate) fn apply_all(&mut self, records: &[Record]) -> Vec<u32> {
        for record in records {
            self.apply(record.clone());
        }
        records.iter().filter_map(Record::table_id).collect()
    }
}

/// Calls `visit` for each table of all databases, with the id of its database. Keeps none of them in memory.
pub async fn visit_tables(txn: &Txn, visit: &mut (dyn FnMut(u32, Table) + Send)) -> SqlResult<()> {
    let mut decode = |key: Bytes, value: Bytes| -> SqlResult<()> {
        let id = RelationId::from_be_bytes(number(key.get(PREFIX_LEN..).unwrap_or_default(), "the key of a record")?);
        visit(id.database, record::decode(&value)?);
        Ok(())
    };
    scan(txn, vec![index_range(SQL_KEYSPACE, DESCRIPTORS, 0)], &mut decode).await
}

/// Looks up the tables that have these storage ids, each with the id of its database. Loads no database.
pub async fn tables_by_storage(txn: &Txn, storage_ids: &[u64]) -> SqlResult<BTreeMap<u64, (u32, Table)>> {
    let mut tables = BTreeMap::new();
    for storage_ids in storage_ids.chunks(KEYS_PER_READ) {
        let keys = Vec::from_iter(storage_ids.iter().map(|id| storage_key(STORAGE_OWNERS, *id)));
        let mut owners = Vec::new();
        for owner in txn.get_many(&keys).await?.into_iter().flatten() {
            owners.push(RelationId::from_be_bytes(number(&owner, "the owner of a storage id")?));
        }

        let keys = Vec::from_iter(owners.iter().map(|owner| record_key(DESCRIPTORS, owner.database, owner.oid)));
        for (owner, stored) in owners.into_iter().zip(txn.get_many(&keys).await?) {
            let Some(stored) = stored else { continue };
            let table = record::decode(&stored)?;
            tables.insert(table.storage_id, (owner.database, table));
        }
    }
    Ok(tables)
}
