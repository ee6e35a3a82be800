//! The constraints of storage that holds rows, but that no table of the catalog has.
//!
//! ```text
//!   system table 4, index 1    storage id u64 → the constraints, as text
//! ```
//!
//! New storage gets such a *placement note* before its first row, after its [garbage note](super::garbage), and the two
//! are deleted together. Storage that a commit has given up has its constraints in its [dropped note](super::dropped).

use bytes::Bytes;
use kv::{Client, Txn};
use proto::keyspace::{PREFIX_LEN, SQL_KEYSPACE, index_prefix, index_range};

use super::{GARBAGE, STORAGE_OWNERS, commit, corrupt, dropped, garbage::Garbage, loading, number, storage_key};
use crate::{error::SqlResult, snapshot::placement::StorageConstraints};

/// The index of [`GARBAGE`] with the placement notes. Index 1 has the counter of temporary storage.
const NOTES: u32 = 2;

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

/// Returns the constraints of all storage that is not published yet, or dropped and not deleted yet.
pub async fn read(txn: &Txn) -> SqlResult<StorageConstraints> {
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
        if txn.get(&storage_key(STORAGE_OWNERS, storage_id)).await?.is_some() {
            storage.remove(&storage_id);
        }
    }

    let mut add_dropped = |garbage, note: dropped::DroppedNote| {
        if let (Some(Garbage::Storage(storage_id)), Some(constraints)) = (garbage, note.constraints) {
            storage.insert(storage_id, constraints);
        }
    };
    dropped::visit(txn, &mut add_dropped).await?;
    Ok(storage)
}
