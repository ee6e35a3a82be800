//! Writes a transaction's catalog changes: their records, the indexes that follow from them, and the journal entry.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kv::{Client, OnLocked, RowLock, RowLockMode, Txn};
use proto::Timestamp;

use super::{
    CATALOG_VERSION, DATABASES, DESCRIPTORS, OBJECT_STATISTICS, OBJECTS, PARTITIONED_ROWS, ROLE_MENTIONS,
    SEQUENCE_VALUES, SEQUENCES, STORAGE_OWNERS, SUMMARIES_OF_DATABASES, catch_up, configuration, decode_version,
    dropped, id_key,
    journal::{self, DatabaseEntry, RecordWrite, Version},
    loading, protection_key, record_key, role_key, set_counter, statistics_key, storage_key, version_key,
};
use crate::{
    CatalogSnapshot, RelationId, TableDescriptor,
    changes::{CatalogChanges, concurrent_change_error},
    descriptor::record,
    envelope::versioned,
    error::{SqlError, SqlResult, SqlState},
    object::{self, ObjectDescriptor},
    role::protection::SHARED,
    snapshot::Record,
    store::temporary_storage::is_temporary_storage,
    summary::Summary,
    table_locks::{self, SessionId, record::holders_key},
};

/// The most bytes of one record. With its key, it must fit into one write of a transaction.
const MAX_RECORD_BYTES: usize = 8_000_000;
/// A large change locks and writes at most this many keys at a time, so that its transaction can spill between them.
const BATCH_KEYS: usize = 4096;
/// A batch of writes also ends once its values have this many bytes.
const BATCH_BYTES: usize = 4 << 20;

/// Writes the catalog `changes` in `txn`, and returns the new catalog version. Other catalog changes wait until `txn`
/// ends.
///
/// - `known_catalog` is a recent committed catalog of the database that is changed.
/// - `locks` is a session and a list of tables. The commit releases that session's locks on those tables.
///
/// Fails with 40001 if another transaction has changed the same objects, with 42P07 if a name is taken, and
/// with 54000 if a definition has more than 8,000,000 bytes.
pub async fn write(
    (client, txn): (&Client, &Txn),
    known_catalog: &CatalogSnapshot,
    changes: &CatalogChanges,
    locks: Option<(SessionId, Vec<RelationId>)>,
) -> SqlResult<Version> {
    let seen_ts = if changes.drops_anything() { client.timestamp().await? } else { Timestamp::ZERO };

    // The known catalog is usually the newest, and then one round trip locks all keys of a small change.
    let mut commit = CatalogCommit::new(known_catalog.clone(), changes, seen_ts);
    let (session, tables) = locks.unwrap_or_default();
    let mut keys = vec![version_key()];
    keys.extend(tables.iter().map(|table| holders_key(*table)));
    let mut locked_keys = BTreeSet::from_iter(commit.keys().into_iter().take(BATCH_KEYS));
    keys.extend(locked_keys.iter().cloned());

    // The version's lock serializes catalog changes, so what is checked below stays true until the commit.
    let mut stored = lock_and_read(txn, keys).await?.into_iter();
    let newest = decode_version(stored.next().flatten())?;

    for (table, record) in tables.into_iter().zip(stored) {
        let mut holders = table_locks::decode_holders(record)?;
        holders.retain(|holder| holder.session != session);
        table_locks::put(txn, table, &holders)?;
    }

    if newest != known_catalog.version {
        let catalog = catch_up(&client.begin().await?, known_catalog).await?;
        if catalog.version != newest {
            return Err(SqlError::serialization("Another session changed the schema since the transaction began."));
        }
        commit = CatalogCommit::new(catalog, changes, seen_ts);
    }
    commit.changes.check_conflicts(&commit.old, &commit.new)?;

    for (database, change) in &changes.databases {
        if change.before.is_some() && change.after.is_none() {
            commit.drop_database(&client.begin().await?, *database).await?;
        }
    }

    for (database, contents) in &changes.other_databases {
        if commit.old.database_by_id(*database).is_some() {
            commit.alter_database(&client.begin().await?, *database, contents).await?;
        }
    }

    let mut further_keys = commit.keys();
    further_keys.retain(|key| !locked_keys.remove(key));
    for keys in Vec::from_iter(further_keys).chunks(BATCH_KEYS) {
        lock_and_read(txn, keys.to_vec()).await?;
    }
    commit.write(txn).await
}

/// Locks `keys`, and returns their newest values.
async fn lock_and_read(txn: &Txn, keys: Vec<Bytes>) -> SqlResult<Vec<Option<Bytes>>> {
    let lock = RowLock {
        mode: RowLockMode::Update,
        on_locked: OnLocked::Wait,
        absent: true,
        label: Bytes::from_static(b"a change of the schema"),
    };
    Ok(txn.lock_rows(&keys, &lock).await?.into_iter().map(|row| row.value).collect())
}

/// All that the commit of some changes writes on top of one catalog version.
struct CatalogCommit {
    /// The changes, merged with those up to `old`.
    changes: CatalogChanges,
    old: CatalogSnapshot,
    new: CatalogSnapshot,
    /// The new value of each key; `None` deletes it.
    writes: BTreeMap<Bytes, Option<Bytes>>,
    /// Those of `writes` that belong to the cluster part.
    cluster_writes: Vec<RecordWrite>,
    entries: Vec<DatabaseEntry>,
    changes_placement: bool,
}

impl CatalogCommit {
    /// `seen_ts` is a current timestamp, for the notes of what the changes drop.
    fn new(old: CatalogSnapshot, original_changes: &CatalogChanges, seen_ts: Timestamp) -> Self {
        let mut changes = original_changes.clone();
        changes.rebase(&old);
        let new = changes.applied_to(&old);
        let mut commit = CatalogCommit {
            changes: CatalogChanges::default(),
            old: old.clone(),
            new: new.clone(),
            writes: BTreeMap::new(),
            cluster_writes: Vec::new(),
            entries: Vec::new(),
            // The cluster's settings go to PD with the placement rules.
            changes_placement: !old.configuration().has_same_placement(new.configuration())
                || old.cluster_settings() != new.cluster_settings(),
        };

        commit.add_cluster_records(&changes);
        let records = commit.add_database_records(&old, &new, &changes);
        if !records.is_empty() {
            let ids = changes.put.iter().chain(&changes.dropped).map(|table| table.id);
            let tables = Vec::from_iter(ids.filter_map(|id| Some((id, new.change_since(&old, id)?))));
            commit.entries.push(DatabaseEntry::new(old.database_id(), &records, &tables));
        }

        for (database, contents) in changes.other_databases.iter().filter(|(id, _)| old.database_by_id(**id).is_none())
        {
            let empty = new.empty_database(*database);
            commit.add_database_records(&empty, &contents.applied_to(&empty), contents);
            commit.entries.push(DatabaseEntry::whole(*database));
        }

        commit.writes.extend(changes.ended_values.iter().map(|id| (storage_key(SEQUENCE_VALUES, *id), None)));
        let notes = dropped::note_records((&old, &new), &changes, seen_ts);
        commit.writes.extend(notes.into_iter().map(|(key, note)| (key, Some(note))));
        commit.changes = changes;
        commit
    }

    fn add_cluster_record(&mut self, key: Bytes, value: Option<Bytes>) {
        self.writes.insert(key.clone(), value.clone());
        self.cluster_writes.push(RecordWrite { key, value });
    }

    fn add_cluster_records(&mut self, changes: &CatalogChanges) {
        let roles = changes.roles.as_ref().map(|roles| roles.writes(self.old.roles()));
        for (key, value) in roles.unwrap_or_default() {
            self.add_cluster_record(role_key(key), value);
        }
        for (key, value) in configuration::writes(&self.old, self.new.roles(), changes.configuration.as_ref()) {
            self.add_cluster_record(key, value);
        }
        for (id, change) in &changes.databases {
            self.add_cluster_record(id_key(DATABASES, *id), change.after.as_ref().map(versioned));
        }
        for (key, change) in changes.protections.iter().filter(|(key, _)| key.0 == SHARED) {
            self.add_cluster_record(protection_key(*key), change.after.as_deref().map(versioned));
        }
    }

    /// Adds the records with which `changes` turn one database's catalog `old` into `new`, and returns them.
    fn add_database_records(
        &mut self,
        old: &CatalogSnapshot,
        new: &CatalogSnapshot,
        changes: &CatalogChanges,
    ) -> Vec<RecordWrite> {
        let database = old.database_id();
        let records = database_records(database, changes);
        self.writes.extend(records.iter().map(|record| (record.key.clone(), record.value.clone())));

        for table in &changes.dropped {
            self.forget_table(database, old.by_id(table.id).unwrap_or(table));
        }
        for object in changes.dropped_objects.iter().filter_map(|id| old.object(*id)) {
            self.forget_object(database, object);
        }
        for table in &changes.put {
            let old_storage_id = old.by_id(table.id).map(|old| old.storage_id);
            if old_storage_id == Some(table.storage_id) {
                continue;
            }
            if let Some(storage_id) = old_storage_id {
                self.writes.entry(storage_key(STORAGE_OWNERS, storage_id)).or_default();
            }
            let owner = Bytes::copy_from_slice(&old.relation_id(table.id).to_be_bytes());
            self.writes.insert(storage_key(STORAGE_OWNERS, table.storage_id), Some(owner));
        }

        // For a change of the cluster part alone, `old` need not have the database's objects.
        if changes.renews_summary {
            self.set_summary(database, Summary::of(new, self.old.version + 1));
        } else if !records.is_empty() {
            let changed_table_ids = Vec::from_iter(changes.put.iter().chain(&changes.dropped).map(|table| table.id));
            self.set_summary(database, Summary::after(old, new, &changed_table_ids, self.old.version + 1));
        }
        self.count_role_mentions(old, new, changes);
        records
    }

    /// Deletes what other system tables have about a dropped table.
    fn forget_table(&mut self, database: u32, table: &TableDescriptor) {
        self.writes.entry(storage_key(STORAGE_OWNERS, table.storage_id)).or_default();
        if table.family.partitioned_by.is_some() {
            self.writes.insert(statistics_key(PARTITIONED_ROWS, RelationId { database, oid: table.id }.into()), None);
        }
    }

    /// Deletes what other system tables have about a dropped object.
    fn forget_object(&mut self, database: u32, object: &ObjectDescriptor) {
        if object.kind == pg::ObjectKind::Statistics {
            self.writes.insert(statistics_key(OBJECT_STATISTICS, RelationId { database, oid: object.id }.into()), None);
        }
    }

    fn set_summary(&mut self, database: u32, summary: Option<Summary>) {
        let old = self.old.cluster.summaries.get(database);
        if old == summary.as_ref() {
            return;
        }

        let [before, after] = [old, summary.as_ref()].map(|summary| summary.map_or(&[][..], |of| &of.placement[..]));
        self.changes_placement |= before != after;
        self.add_cluster_record(id_key(SUMMARIES_OF_DATABASES, database), summary.as_ref().map(versioned));
    }

    fn count_role_mentions(&mut self, old: &CatalogSnapshot, new: &CatalogSnapshot, changes: &CatalogChanges) {
        let records = changes.protections.values().flat_map(|change| change.before.iter().chain(&change.after));
        for role in BTreeSet::from_iter(records.flat_map(|record| record.roles())) {
            let count = new.protections().count_own_mentions(role);
            if count != old.protections().count_own_mentions(role) {
                let value = (count > 0).then(|| Bytes::copy_from_slice(&(count as u64).to_be_bytes()));
                self.add_cluster_record(record_key(ROLE_MENTIONS, role, old.database_id()), value);
            }
        }
    }

    /// Changes the privileges in another database, which `reader` sees in their newest state. Fails with 40001 if
    /// another transaction has changed them.
    async fn alter_database(&mut self, reader: &Txn, database: u32, changes: &CatalogChanges) -> SqlResult<()> {
        let old = loading::load(reader, database).await?;
        if changes.protections.iter().any(|(key, change)| old.protections().get(key) != change.before.as_ref()) {
            return Err(concurrent_change_error("the privileges of the object"));
        }

        self.add_database_records(&old, &changes.applied_to(&old), changes);
        self.entries.push(DatabaseEntry::whole(database));
        Ok(())
    }

    /// Deletes all records of a database, which `reader` sees in their newest state. Fails with 40001 if it has got a
    /// table or a sequence whose data the changes do not discard.
    async fn drop_database(&mut self, reader: &Txn, database: u32) -> SqlResult<()> {
        let discarded = BTreeSet::from_iter(self.changes.garbage.iter().chain(&self.changes.ended_values).copied());
        let mut delete = |key: Bytes, value: Bytes| -> SqlResult<()> {
            let mut storage_id = None;
            match journal::decode(&key, Some(&value))? {
                Record::Table(table) => {
                    storage_id = Some(table.storage_id);
                    self.forget_table(database, &table);
                }
                Record::Sequence(sequence) => storage_id = Some(sequence.value_id),
                Record::Object(object) => self.forget_object(database, &object),
                _ => {}
            }

            // What a crashed session has left in temporary storage is deleted with its block.
            if storage_id.is_some_and(|id| !discarded.contains(&id) && !is_temporary_storage(id)) {
                return Err(concurrent_change_error("the database"));
            }
            self.writes.insert(key, None);
            Ok(())
        };
        loading::scan(reader, loading::database_ranges(database), &mut delete).await?;

        self.set_summary(database, None);
        for role in Vec::from_iter(self.old.cluster.summaries.roles_mentioned_in(database)) {
            self.add_cluster_record(record_key(ROLE_MENTIONS, role, database), None);
        }
        self.entries.push(DatabaseEntry::whole(database));
        Ok(())
    }

    /// Returns the keys that must be locked before [`Self::write`], beside that of the version.
    fn keys(&self) -> BTreeSet<Bytes> {
        let entry = journal::entry_key(self.old.version + 1);
        self.writes.keys().cloned().chain([entry]).collect()
    }

    async fn write(self, txn: &Txn) -> SqlResult<Version> {
        let number = self.old.version + 1;
        set_counter(txn, CATALOG_VERSION, number)?;
        write_in_batches(txn, self.writes).await?;

        let entry = journal::write(txn, number, &self.cluster_writes, self.entries)?;
        Ok(Version { number, entry, database: self.old.database_id(), changes_placement: Some(self.changes_placement) })
    }
}

/// Writes any number of locked keys, which may be more than the buffer of `txn` holds. `None` deletes a key.
async fn write_in_batches(txn: &Txn, writes: BTreeMap<Bytes, Option<Bytes>>) -> SqlResult<()> {
    let mut batch_keys = 0;
    let mut batch_bytes = 0;
    for (key, value) in writes {
        let record_bytes = value.as_ref().map_or(0, Bytes::len);
        if record_bytes > MAX_RECORD_BYTES {
            let message = format!("definition is too big: size {record_bytes}, maximum size {MAX_RECORD_BYTES}");
            return Err(
                SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message).with_hint("Keep long texts in a table.")
            );
        }
        match value {
            Some(value) => txn.put(key, value)?,
            None => txn.delete(key)?,
        }

        batch_keys += 1;
        batch_bytes += record_bytes;
        if batch_keys >= BATCH_KEYS || batch_bytes >= BATCH_BYTES {
            Box::pin(txn.make_room()).await?;
            batch_keys = 0;
            batch_bytes = 0;
        }
    }
    Ok(())
}

/// Returns the records of a database that `changes` write or delete, in the order in which they are applied.
fn database_records(database: u32, changes: &CatalogChanges) -> Vec<RecordWrite> {
    let row = |table, id, value| RecordWrite { key: record_key(table, database, id), value };
    let protections = changes
        .protections
        .iter()
        .filter(|(key, _)| key.0 != SHARED)
        .map(|(key, change)| RecordWrite { key: protection_key(*key), value: change.after.as_deref().map(versioned) });
    (changes.dropped.iter().map(|table| row(DESCRIPTORS, table.id, None)))
        .chain(changes.dropped_sequences.iter().map(|id| row(SEQUENCES, *id, None)))
        .chain(changes.dropped_objects.iter().map(|id| row(OBJECTS, *id, None)))
        .chain(changes.put_objects.iter().map(|new| row(OBJECTS, new.id, Some(object::encode(new)))))
        .chain(changes.put.iter().map(|new| row(DESCRIPTORS, new.id, Some(record::encode(new)))))
        .chain(changes.put_sequences.iter().map(|new| row(SEQUENCES, new.id, Some(record::encode_sequence(new)))))
        .chain(protections)
        .collect()
}
