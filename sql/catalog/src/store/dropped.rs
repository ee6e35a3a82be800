//! Dropped notes: what a commit has dropped, truncated or rewritten. Its keys stay for older snapshots.
//!
//! ```text
//!   system table 14, index 1    storage id u64 ‖ index id u32 → DroppedNote    all ones: the whole storage
//!                    index 2    database ‖ oid                → DroppedNote    an object without rows
//! ```
//!
//! The commit that drops something writes its note. Any gateway deletes the keys and the note once the GC safe point
//! has passed that commit. Stores refuse older snapshots by then, so no reader needs another protection: whatever holds
//! the safe point back, such as a transaction, a backup or a slot, also keeps the dropped rows. A branch keeps
//! only the tables that it has claimed ([`kv::TableClaims`]).
//!
//! A flashback, or its replay on a standby, gives the storage back to the catalog, and [withdraws](withdraw) its note.
//! So the deletion first marks a note as expired, in a commit of its own. Of the two, only one can win.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kv::{Client, Job, OnLocked, RowLock, RowLockMode, Txn};
use prost::Message;
use proto::{
    KeyRange, Timestamp,
    keyspace::{SQL_KEYSPACE, index_prefix, split_prefix},
};

use super::{
    DROPPED, commit, corrupt,
    garbage::{self, Garbage},
    loading, number, rows_of,
};
use crate::{
    CatalogSnapshot, RelationId,
    access::Securable,
    changes::CatalogChanges,
    descriptor::TEMPORARY,
    envelope::{record_of, versioned},
    error::{SqlError, SqlResult},
    oids,
};

/// The index of [`DROPPED`] with the notes of storage.
const OF_STORAGE: u32 = 1;
/// The index of [`DROPPED`] with the notes of objects that have no storage.
const OF_OBJECTS: u32 = 2;
/// The index id in the key of a whole storage's note. No index has it.
const WHOLE_STORAGE: u32 = u32::MAX;

/// What has ended the life of some rows or of an object. The numbers are part of the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub enum Operation {
    /// DROP.
    Drop = 0,
    /// TRUNCATE, or REFRESH MATERIALIZED VIEW.
    Truncate = 1,
    /// A statement that has copied a table's rows to a new storage, such as ALTER COLUMN TYPE.
    Rewrite = 2,
    /// A flashback, which has given a table an earlier storage.
    Flashback = 3,
}

/// The object that a note is about, as it was last.
#[derive(Clone, PartialEq, Message)]
pub struct DroppedObject {
    /// What has happened to the object.
    #[prost(enumeration = "Operation", tag = "1")]
    pub operation: i32,
    /// The kind of object, in the words of messages: `table`, `materialized view`, `database` and so on.
    #[prost(string, tag = "2")]
    pub kind: String,
    /// The id of the object's database; 0 if it is a database.
    #[prost(uint32, tag = "3")]
    pub database: u32,
    /// The object's oid. For an index it is that of its table.
    #[prost(uint32, tag = "4")]
    pub oid: u32,
    /// The object's schema, if it was in one.
    #[prost(string, optional, tag = "5")]
    pub schema: Option<String>,
    /// The object's name.
    #[prost(string, tag = "6")]
    pub name: String,
    /// The oid of the object's last owner.
    #[prost(uint32, tag = "7")]
    pub owner: u32,
    /// The name of the session user who has committed the statement.
    #[prost(string, tag = "8")]
    pub user: String,
}

/// The record of one drop.
#[derive(Clone, PartialEq, Message)]
pub struct DroppedNote {
    /// A timestamp just before the commit, at which the object still exists.
    #[prost(uint64, tag = "1")]
    pub seen_ts: u64,
    /// `None` for storage that no user knows by a name of its own, such as a table of a dropped database.
    #[prost(message, optional, tag = "2")]
    pub object: Option<DroppedObject>,
    /// The placement constraints of the storage's table, which hold until the keys are deleted.
    #[prost(string, optional, tag = "10")]
    pub constraints: Option<String>,
    /// Whether the deletion of the keys may have begun.
    #[prost(bool, tag = "11")]
    pub is_expired: bool,
}

fn note_key(index: u32, ids: &[&[u8]]) -> Bytes {
    [&index_prefix(SQL_KEYSPACE, DROPPED, index)[..], &ids.concat()].concat().into()
}

/// Returns the key of the note about `garbage`; `None` for temporary storage, which has no past.
fn storage_note_key(garbage: Garbage) -> Option<Bytes> {
    let (storage_id, index) = match garbage {
        _ if garbage.is_temporary() => return None,
        Garbage::Storage(storage_id) => (storage_id, WHOLE_STORAGE),
        Garbage::Index(storage_id, index) => (storage_id, index),
        Garbage::TemporaryBlock(_) | Garbage::TemporaryIds(..) => return None,
    };
    Some(note_key(OF_STORAGE, &[&storage_id.to_be_bytes(), &index.to_be_bytes()]))
}

fn object_note_key(object: RelationId) -> Bytes {
    note_key(OF_OBJECTS, &[&object.to_be_bytes()])
}

/// Returns the storage that the note with this key is about, if any.
fn storage_of_note(key: &[u8]) -> SqlResult<Option<Garbage>> {
    const WHAT: &str = "the key of a dropped note";
    let (_, _, index, ids) = split_prefix(key).ok_or_else(|| corrupt(WHAT))?;
    if index != OF_STORAGE {
        return Ok(None);
    }

    let (storage_id, index) = ids.split_first_chunk().ok_or_else(|| corrupt(WHAT))?;
    let storage_id = u64::from_be_bytes(*storage_id);
    Ok(Some(match u32::from_be_bytes(number(index, WHAT)?) {
        WHOLE_STORAGE => Garbage::Storage(storage_id),
        index => Garbage::Index(storage_id, index),
    }))
}

/// Writes a note without an object in `txn`, whose commit ends the use of `garbage`. `seen_ts` precedes that commit.
/// `constraints` say where the keys may lie until their deletion.
pub fn note(txn: &Txn, garbage: Garbage, seen_ts: Timestamp, constraints: Option<String>) -> SqlResult<()> {
    let Some(key) = storage_note_key(garbage) else { return Ok(()) };
    Ok(txn.put(key, versioned(&DroppedNote { seen_ts: seen_ts.0, object: None, constraints, is_expired: false }))?)
}

/// Returns the keys and values of the notes for `changes`, which turn the catalog `old` into `new`.
pub(super) fn note_records(
    (old, new): (&CatalogSnapshot, &CatalogSnapshot),
    changes: &CatalogChanges,
    seen_ts: Timestamp,
) -> Vec<(Bytes, Bytes)> {
    let describe = |object: &Securable, operation: Operation| DroppedObject {
        operation: operation.into(),
        kind: object.class.noun(),
        database: if object.class == crate::access::Class::Database { 0 } else { old.database_id() },
        oid: object.oid,
        schema: object.schema.clone(),
        name: object.name.clone(),
        owner: changes.last_owners.get(&object.oid).copied().unwrap_or_else(|| old.protection(object).owner),
        user: changes.base.user.clone(),
    };
    let note = |object| DroppedNote { seen_ts: seen_ts.0, object, ..DroppedNote::default() };
    let mut notes = Vec::new();
    let mut constraints = if changes.garbage.is_empty() { BTreeMap::new() } else { old.storage_constraints() };

    for storage_id in &changes.garbage {
        let object =
            storage_user(old, new, changes, *storage_id).map(|(object, operation)| describe(&object, operation));
        let placed = DroppedNote { constraints: constraints.remove(storage_id), ..note(object) };
        notes.extend(storage_note_key(Garbage::Storage(*storage_id)).map(|key| (key, placed)));
    }

    for (storage_id, index) in &changes.dropped_indexes {
        let object = old.table_with_storage(*storage_id).and_then(|table| {
            let (_, name) = oids::indexes(table).find(|(oid, _)| oid == index)?;
            Some(describe(&Securable::index(table, name), Operation::Drop))
        });
        notes.extend(storage_note_key(Garbage::Index(*storage_id, *index)).map(|key| (key, note(object))));
    }

    let objects = changes.dropped_objects.iter().chain(&changes.dropped_sequences).filter_map(|id| old.securable(*id));
    for object in objects.filter(|object| !object.schema.as_ref().unwrap_or(&object.name).starts_with(TEMPORARY)) {
        let key = object_note_key(old.relation_id(object.oid));
        notes.push((key, note(Some(describe(&object, Operation::Drop)))));
    }

    notes.into_iter().map(|(key, note)| (key, versioned(&note))).collect()
}

/// Returns the table or the database that loses the storage `storage_id` by `changes`, and how.
fn storage_user(
    old: &CatalogSnapshot,
    new: &CatalogSnapshot,
    changes: &CatalogChanges,
    storage_id: u64,
) -> Option<(Securable, Operation)> {
    let Some(table) = old.table_with_storage(storage_id) else {
        let mut databases = changes.databases.values().filter_map(|change| change.before.as_ref());
        let database = databases.find(|database| database.large_objects == storage_id)?;
        return Some((Securable::database(database), Operation::Drop));
    };

    let operation = match new.by_id(table.id) {
        None => Operation::Drop,
        Some(_) if changes.is_flashback => Operation::Flashback,
        Some(new_table) if new_table.contents_id() != table.contents_id() => Operation::Truncate,
        Some(_) => Operation::Rewrite,
    };
    Some((Securable::table(table), operation))
}

/// Calls `visit` for each note that `txn` sees, with the storage that it keeps.
pub async fn visit(txn: &Txn, visit: &mut (dyn FnMut(Option<Garbage>, DroppedNote) + Send)) -> SqlResult<()> {
    let mut decode = |key: Bytes, value: Bytes| {
        visit(storage_of_note(&key)?, record_of(&value)?);
        Ok(())
    };
    loading::scan(txn, vec![all_notes()], &mut decode).await
}

fn all_notes() -> KeyRange {
    KeyRange::new(note_key(OF_STORAGE, &[]), rows_of(DROPPED).end)
}

/// Returns the last owners of the objects of a database that were dropped and still have notes, by the objects' oids.
pub async fn last_owners(txn: &Txn, database: u32) -> SqlResult<BTreeMap<u32, u32>> {
    let mut owners = BTreeMap::new();
    let mut add = |storage, note: DroppedNote| {
        let is_index = matches!(storage, Some(Garbage::Index(..)));
        let object = note.object.filter(|object| object.database == database && object.operation() == Operation::Drop);
        owners.extend(object.filter(|_| !is_index).map(|object| (object.oid, object.owner)));
    };
    visit(txn, &mut add).await?;
    Ok(owners)
}

/// Returns the storage ids of the tables of a database that were dropped, truncated or rewritten, and still have notes.
pub async fn kept_storage_ids(txn: &Txn, database: u32) -> SqlResult<Vec<u64>> {
    let mut storage_ids = Vec::new();
    let mut add = |storage, note: DroppedNote| {
        if let Some(Garbage::Storage(storage_id)) = storage
            && note.object.is_some_and(|object| object.database == database)
        {
            storage_ids.push(storage_id);
        }
    };
    visit(txn, &mut add).await?;
    Ok(storage_ids)
}

/// Returns the note about exactly this storage or index, if `txn` sees one.
pub async fn note_of(txn: &Txn, garbage: Garbage) -> SqlResult<Option<DroppedNote>> {
    let Some(key) = storage_note_key(garbage) else { return Ok(None) };
    txn.get(&key).await?.map(|stored| record_of(&stored)).transpose()
}

/// Returns for each piece of `garbage` whether a note keeps its keys for older snapshots.
pub(super) async fn are_kept(txn: &Txn, garbage: &[Garbage]) -> SqlResult<Vec<bool>> {
    let keys_of = |garbage: Garbage| {
        let table = if let Garbage::Index(storage_id, _) = garbage { Some(Garbage::Storage(storage_id)) } else { None };
        [Some(garbage), table].into_iter().flatten().filter_map(storage_note_key)
    };
    let keys = Vec::from_iter(garbage.iter().copied().flat_map(keys_of));
    let notes = BTreeMap::from_iter(keys.iter().zip(txn.get_many(&keys).await?));
    Ok(garbage.iter().map(|garbage| keys_of(*garbage).any(|key| notes[&key].is_some())).collect())
}

/// Returns the keys of the notes that may have been committed up to `safe_point`.
pub async fn expired_notes(txn: &Txn, safe_point: Timestamp) -> SqlResult<Vec<Bytes>> {
    let mut keys = Vec::new();
    let mut add = |key: Bytes, value: Bytes| {
        if record_of::<DroppedNote>(&value)?.seen_ts < safe_point.0 {
            keys.push(Bytes::copy_from_slice(&key));
        }
        Ok(())
    };
    loading::scan(txn, vec![all_notes()], &mut add).await?;
    Ok(keys)
}

/// Returns those of the notes with these `keys` whose storage no branch has claimed.
pub async fn unclaimed(client: &Client, keys: &[Bytes]) -> SqlResult<Vec<Bytes>> {
    if keys.is_empty() {
        return Ok(Vec::new());
    }

    let claims = client.table_claims().await?;
    let mut unclaimed = Vec::new();
    for key in keys {
        match storage_of_note(key)? {
            Some(Garbage::Storage(table) | Garbage::Index(table, _)) if claims.count(table) > 0 => {}
            _ => unclaimed.push(key.clone()),
        }
    }
    Ok(unclaimed)
}

/// Returns the storage that was dropped up to `safe_point`, and has not returned since. Fails with 72000 if that is no
/// longer the GC safe point.
pub async fn expired_storage(client: &Client, safe_point: Timestamp) -> SqlResult<BTreeSet<Garbage>> {
    let mut dropped_then = BTreeMap::new();
    visit(&client.begin_at(safe_point), &mut |storage, note| dropped_then.extend(storage.zip(Some(note.seen_ts))))
        .await?;

    let mut expired = BTreeSet::new();
    let mut add = |storage: Option<Garbage>, note: DroppedNote| {
        expired.extend(storage.filter(|storage| dropped_then.get(storage) == Some(&note.seen_ts)));
    };
    visit(&client.begin().await?, &mut add).await?;
    Ok(expired)
}

/// Returns whether one of the notes with these `keys` is marked as expired, or was committed up to `safe_point`.
pub async fn is_any_due(client: &Client, keys: &[Bytes], safe_point: Timestamp) -> SqlResult<bool> {
    if keys.is_empty() {
        return Ok(false);
    }
    let then = client.begin_at(safe_point).get_many(keys).await?;
    for (then, now) in then.into_iter().zip(client.begin().await?.get_many(keys).await?) {
        if let Some(now) = now
            && (then.as_ref() == Some(&now) || record_of::<DroppedNote>(&now)?.is_expired)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Locks the notes with these `keys`. Returns those that exist, with their keys and the timestamps of their commits.
async fn lock_notes(txn: &Txn, keys: &[Bytes], on_locked: OnLocked) -> SqlResult<Vec<(Bytes, DroppedNote, Timestamp)>> {
    let lock =
        RowLock { mode: RowLockMode::Update, on_locked, absent: false, label: Bytes::from_static(b"dropped data") };
    let mut notes = Vec::new();
    for (key, row) in keys.iter().zip(txn.lock_rows(keys, &lock).await?) {
        if let Some(value) = &row.value {
            notes.push((key.clone(), record_of(value)?, row.commit_ts));
        }
    }
    Ok(notes)
}

/// Deletes the notes of `storage` and of `objects` in `txn`, whose commit gives them back to the catalog. Returns the
/// storage that had a note, with the last timestamp at which it was in use. Fails with 40001 if a deletion has begun.
pub async fn withdraw(
    txn: &Txn,
    storage: &[Garbage],
    objects: &[RelationId],
) -> SqlResult<BTreeMap<Garbage, Timestamp>> {
    let storage_keys = storage.iter().filter_map(|storage| storage_note_key(*storage));
    let keys = Vec::from_iter(storage_keys.chain(objects.iter().map(|object| object_note_key(*object))));

    let mut withdrawn = BTreeMap::new();
    for (key, note, _) in lock_notes(txn, &keys, OnLocked::Wait).await? {
        if note.is_expired {
            return Err(SqlError::serialization("Dropped data that is needed again is being deleted."));
        }
        withdrawn.extend(storage_of_note(&key)?.map(|storage| (storage, Timestamp(note.seen_ts))));
        txn.delete(key)?;
    }
    Ok(withdrawn)
}

/// Marks those of the notes of storage with these `keys` as expired that were committed up to `safe_point`.
async fn mark_expired(client: &Client, keys: &[Bytes], safe_point: Timestamp) -> SqlResult<()> {
    let txn = client.begin().await?;
    for (key, note, commit_ts) in lock_notes(&txn, keys, OnLocked::Skip).await? {
        if commit_ts <= safe_point && !note.is_expired && storage_of_note(&key)?.is_some() {
            txn.put(key, versioned(&DroppedNote { is_expired: true, ..note }))?;
        }
    }
    Ok(commit(&txn).await.map(drop)?)
}

/// Deletes those of the notes with these `keys` that were committed up to `safe_point`, with the keys that they keep.
/// Stores must have passed that safe point, and all gateways must know the drops. `may_return` tells whether the cluster's
/// version lets storage return.
pub async fn delete_expired(
    client: &Client,
    keys: &[Bytes],
    safe_point: Timestamp,
    may_return: bool,
    job: &Job,
) -> SqlResult<()> {
    if may_return {
        mark_expired(client, keys, safe_point).await?;
    }

    let txn = client.begin().await?;
    let mut storage = Vec::new();
    for (key, note, commit_ts) in lock_notes(&txn, keys, OnLocked::Skip).await? {
        let kept = storage_of_note(&key)?;
        if note.is_expired || (commit_ts <= safe_point && !(may_return && kept.is_some())) {
            storage.extend(kept);
            txn.delete(key)?;
        }
    }

    for in_use in garbage::in_use(&txn, &storage).await? {
        tracing::error!(storage = ?in_use, "a dropped note names storage that the catalog uses: only the note is deleted");
        storage.retain(|storage| *storage != in_use);
    }

    // The notes go last, so that a crash leaves the deletion for another gateway to finish.
    if !storage.is_empty() {
        garbage::delete_keys(client, &storage, job).await;
    }
    garbage::delete_records(&txn, &storage).await
}
