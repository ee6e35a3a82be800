//! The constraints of storage that holds rows, but that the catalog does not have, or not yet.
//!
//! ```text
//!   system table 4, index 2    storage id u64      → the constraints, as text
//!                   index 3    catalog version u64 → ConstraintChanges           all ones: during a restore
//! ```
//!
//! New storage gets a *placement note* before its first row, after its [garbage note](super::garbage), and the two are
//! deleted together. Storage that a commit has given up has its constraints in its [dropped note](super::dropped), but
//! follows its table while that exists.
//!
//! A restore and a standby write rows before the catalog that has their constraints. They first store those as
//! *incoming*, under the catalog version that they will replace. So the record lapses with their commit.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv::{Client, Txn};
use proto::keyspace::{PREFIX_LEN, SQL_KEYSPACE, index_prefix, index_range};

use super::{
    DESCRIPTORS, GARBAGE, NEXT_ID, RESTORING, STORAGE_OWNERS, commit, corrupt, counter,
    dropped::{self, DroppedNote},
    garbage::Garbage,
    loading, number, record_key, storage_key,
};
use crate::{
    CatalogSnapshot, RelationId,
    descriptor::record,
    envelope::{record_of, versioned},
    error::SqlResult,
    snapshot::placement::{ConstraintChanges, PlacementNotes, StorageConstraints},
};

/// The index of [`GARBAGE`] with the placement notes. Index 1 has the counter of temporary storage.
const NOTES: u32 = 2;
/// The index of [`GARBAGE`] with the incoming constraints. It has at most one record.
const INCOMING: u32 = 3;
/// The number of descriptors that are read in one request.
const DESCRIPTORS_PER_READ: usize = 256;

pub(super) fn key(storage_id: u64) -> Bytes {
    [&index_prefix(SQL_KEYSPACE, GARBAGE, NOTES)[..], &storage_id.to_be_bytes()].concat().into()
}

/// Writes the notes of new storage, which must have its garbage notes.
pub async fn write(client: &Client, storage: &StorageConstraints) -> SqlResult<()> {
    let txn = client.begin().await?;
    for (storage_id, constraints) in storage {
        txn.put(key(*storage_id), constraints.as_bytes().to_vec())?;
    }
    commit(&txn).await?;
    Ok(())
}

/// Returns the key of the incoming constraints that are in force at the snapshot of `txn`.
async fn incoming_key(txn: &Txn) -> SqlResult<Bytes> {
    let is_restoring = counter(txn, NEXT_ID).await? == Some(RESTORING);
    let version = if is_restoring { RESTORING } else { super::version(txn).await? };
    Ok([&index_prefix(SQL_KEYSPACE, GARBAGE, INCOMING)[..], &version.to_be_bytes()].concat().into())
}

/// Puts `changes` in force until the running restore ends, or else until the next catalog version.
pub async fn write_incoming(client: &Client, changes: &ConstraintChanges) -> SqlResult<()> {
    let txn = client.begin().await?;
    let mut earlier_keys = Vec::new();
    let mut add = |key: Bytes, _: Bytes| {
        earlier_keys.push(key);
        Ok(())
    };
    loading::scan(&txn, vec![index_range(SQL_KEYSPACE, GARBAGE, INCOMING)], &mut add).await?;

    for key in earlier_keys {
        txn.delete(key)?;
    }
    let key = incoming_key(&txn).await?;
    txn.put(key, versioned(changes))?;
    commit(&txn).await?;
    Ok(())
}

/// Returns whether a table that `txn` sees has this storage.
pub(super) async fn has_owner(txn: &Txn, storage_id: u64) -> SqlResult<bool> {
    Ok(txn.get(&storage_key(STORAGE_OWNERS, storage_id)).await?.is_some())
}

/// Returns all notes that `txn` sees. `catalog` has the cluster part that they are meant for.
pub async fn read(txn: &Txn, catalog: &CatalogSnapshot) -> SqlResult<PlacementNotes> {
    let mut storage = read_unpublished(txn).await?;

    let mut dropped_by_table = BTreeMap::<RelationId, Vec<(u64, u64)>>::new();
    let mut add_dropped = |garbage: Option<Garbage>, note: DroppedNote| {
        let Some(Garbage::Storage(storage_id)) = garbage else { return };
        storage.extend(note.constraints.map(|constraints| (storage_id, constraints)));
        if let Some(table) = note.object.filter(|object| object.database != 0) {
            let table = RelationId { database: table.database, oid: table.oid };
            dropped_by_table.entry(table).or_default().push((note.seen_ts, storage_id));
        }
    };
    dropped::visit(txn, &mut add_dropped).await?;

    // A cluster without placement need not read the descriptors.
    if storage.is_empty() && !catalog.has_placement() {
        dropped_by_table.clear();
    }
    let successors = find_successors(txn, dropped_by_table).await?;

    let key = incoming_key(txn).await?;
    let incoming = match txn.get(&key).await? {
        Some(stored) => record_of(&stored)?,
        None => ConstraintChanges::default(),
    };
    Ok(PlacementNotes { storage, successors, incoming })
}

/// Returns the constraints of the storage that is not published yet.
async fn read_unpublished(txn: &Txn) -> SqlResult<StorageConstraints> {
    const WHAT: &str = "a placement note";
    let mut storage = StorageConstraints::new();
    let mut add = |key: Bytes, value: Bytes| {
        let storage_id = u64::from_be_bytes(number(key.get(PREFIX_LEN..).unwrap_or_default(), WHAT)?);
        storage.insert(storage_id, String::from_utf8(value.to_vec()).map_err(|_| corrupt(WHAT))?);
        Ok(())
    };
    loading::scan(txn, vec![index_range(SQL_KEYSPACE, GARBAGE, NOTES)], &mut add).await?;

    // A note outlives the commit that publishes its storage. From then on the catalog decides.
    for storage_id in Vec::from_iter(storage.keys().copied()) {
        if has_owner(txn, storage_id).await? {
            storage.remove(&storage_id);
        }
    }
    Ok(storage)
}

/// Maps each dropped storage to the last storage of its table. `dropped_by_table` has the time of each drop, and the
/// storage id.
async fn find_successors(
    txn: &Txn,
    dropped_by_table: BTreeMap<RelationId, Vec<(u64, u64)>>,
) -> SqlResult<BTreeMap<u64, u64>> {
    let mut successors = BTreeMap::new();
    let tables = Vec::from_iter(dropped_by_table);
    for batch in tables.chunks(DESCRIPTORS_PER_READ) {
        let keys = Vec::from_iter(batch.iter().map(|(table, _)| record_key(DESCRIPTORS, table.database, table.oid)));
        let descriptors = txn.get_many(&keys).await?;

        for ((_, dropped), descriptor) in batch.iter().zip(descriptors) {
            let last = match descriptor {
                Some(stored) => record::decode(&stored)?.storage_id,
                None => dropped.iter().max().map_or(0, |(_, storage_id)| *storage_id),
            };
            let former = dropped.iter().map(|(_, storage_id)| *storage_id).filter(|storage_id| *storage_id != last);
            successors.extend(former.map(|storage_id| (storage_id, last)));
        }
    }
    Ok(successors)
}
