//! The catalog journal: what each recent catalog version has changed.
//!
//! A DDL transaction writes a journal entry along with its records, and PD forwards the entry to the gateways. A
//! gateway that is further behind reads the entries after its own version. So the cost of a change does not depend on
//! the size of the catalog.
//!
//! An entry has the records of a small change, and only the keys of a large one. Either way it lists the tables whose
//! running transactions must end, so a gateway can acknowledge a version before it has read or applied any record.
//!
//! The journal is a ring buffer. If an entry is missing, after a long disconnection or a restore, the gateway reloads
//! the cluster part, and each database at its next use.

use std::sync::Arc;

use bytes::Bytes;
use kv::Txn;
use prost::Message;
use proto::{
    keyspace::{SQL_KEYSPACE, split_prefix},
    settings::Setting,
};

use super::{
    CONFIGURATION, DATABASES, DESCRIPTORS, JOURNAL, OBJECTS, PROTECTIONS, ROLE_MENTIONS, ROLES, SEQUENCES,
    STANDBY_MARK, SUMMARIES_OF_DATABASES, configuration::RECORD_ID, corrupt, id_key, number,
};
use crate::{
    CatalogSnapshot,
    configuration::stored::StoredPart,
    database,
    descriptor::record,
    envelope::{record_of, versioned},
    error::SqlResult,
    object,
    role::{protection::SHARED, records::RoleKey},
    snapshot::{Change, Record},
    store,
};

/// The number of recent catalog versions that the journal retains.
const SLOTS: u64 = 1024;
/// The most bytes of records, or of keys, that an entry has of the cluster part or of one database.
const MAX_PART_BYTES: usize = 256 << 10;
/// The most tables that an entry lists as changed. A larger change counts as one of all tables of its database.
const MAX_CHANGED_TABLES: usize = 32_768;
/// The system tables that hold a database's records, in the order of loading. Objects and sequences precede tables,
/// because a table's expressions may name them.
pub(super) const DATABASE_TABLES: [u64; 4] = [OBJECTS, SEQUENCES, DESCRIPTORS, PROTECTIONS];
/// The system tables of the cluster part, which also has the [`SHARED`] records of [`PROTECTIONS`].
pub(super) const CLUSTER_TABLES: [u64; 6] =
    [ROLES, DATABASES, SUMMARIES_OF_DATABASES, ROLE_MENTIONS, STANDBY_MARK, CONFIGURATION];

/// The key of a record, and its new bytes. `None`: the record is deleted.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct RecordWrite {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub value: Option<Bytes>,
}

#[derive(Clone, PartialEq, Message)]
struct Entry {
    #[prost(uint64, tag = "1")]
    version: u64,
    #[prost(message, repeated, tag = "2")]
    cluster: Vec<RecordWrite>,
    /// True if the cluster part's records are too large for the entry.
    #[prost(bool, tag = "3")]
    reloads_cluster: bool,
    #[prost(message, repeated, tag = "4")]
    databases: Vec<DatabaseEntry>,
}

/// What a catalog version changes in one database. At most one of `writes`, `keys` and `reloads` is set.
#[derive(Clone, PartialEq, Message)]
pub(super) struct DatabaseEntry {
    #[prost(uint32, tag = "1")]
    database: u32,
    #[prost(message, repeated, tag = "2")]
    writes: Vec<RecordWrite>,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    keys: Vec<Bytes>,
    #[prost(bool, tag = "4")]
    reloads: bool,
    /// The oids of the tables with a [`Change::Rows`].
    #[prost(uint32, repeated, tag = "5")]
    changed_rows: Vec<u32>,
    /// The oids of the tables with a [`Change::Writes`].
    #[prost(uint32, repeated, tag = "6")]
    changed_writes: Vec<u32>,
    #[prost(bool, tag = "7")]
    changes_all_tables: bool,
}

fn fits(writes: &[RecordWrite]) -> bool {
    writes.iter().map(Message::encoded_len).sum::<usize>() <= MAX_PART_BYTES
}

impl DatabaseEntry {
    /// Describes the `writes` of a database's records, which change `tables` for running transactions.
    pub(super) fn new(database: u32, writes: &[RecordWrite], tables: &[(u32, Change)]) -> Self {
        let mut entry = DatabaseEntry { database, ..DatabaseEntry::default() };
        if fits(writes) {
            entry.writes = writes.to_vec();
        } else if writes.iter().map(|write| write.key.len()).sum::<usize>() <= MAX_PART_BYTES {
            entry.keys = writes.iter().map(|write| write.key.clone()).collect();
        } else {
            entry.reloads = true;
        }

        entry.changes_all_tables = tables.len() > MAX_CHANGED_TABLES;
        if !entry.changes_all_tables {
            let with = |kind| tables.iter().filter(|(_, change)| *change == kind).map(|(id, _)| *id).collect();
            entry.changed_rows = with(Change::Rows);
            entry.changed_writes = with(Change::Writes);
        }
        entry
    }

    /// Describes a database that is created or dropped with all its records.
    pub(super) fn whole(database: u32) -> Self {
        DatabaseEntry { database, reloads: true, changes_all_tables: true, ..DatabaseEntry::default() }
    }

    fn decode(self) -> SqlResult<DatabaseUpdate> {
        let delta = if self.reloads {
            Delta::Reload
        } else if self.keys.is_empty() {
            Delta::Records(decode_all(&self.writes)?.into())
        } else {
            Delta::Keys(self.keys.into())
        };

        let rows = self.changed_rows.into_iter().map(|id| (id, Change::Rows));
        let tables = rows.chain(self.changed_writes.into_iter().map(|id| (id, Change::Writes))).collect();
        Ok(DatabaseUpdate { database: self.database, delta, tables: (!self.changes_all_tables).then_some(tables) })
    }
}

/// Splits a record's key into its system table and its numbers.
pub(super) fn split_key(key: &[u8]) -> Option<(u64, Vec<u32>)> {
    let (keyspace, table, _, rest) = split_prefix(key)?;
    let (numbers, []) = rest.as_chunks::<4>() else { return None };
    (keyspace == SQL_KEYSPACE).then(|| (table, numbers.iter().copied().map(u32::from_be_bytes).collect()))
}

/// Decodes the record with this key. `value` is `None` if it is deleted.
pub(super) fn decode(key: &[u8], value: Option<&[u8]>) -> SqlResult<Record> {
    fn shared<R: Message + Default>(value: Option<&[u8]>) -> SqlResult<Option<Arc<R>>> {
        Ok(value.map(record_of).transpose()?.map(Arc::new))
    }

    let bad_key = || corrupt("the key of a record");
    let (table, numbers) = split_key(key).ok_or_else(bad_key)?;
    Ok(match (table, &numbers[..], value) {
        (DESCRIPTORS, [_, _], Some(value)) => Record::Table(record::decode(value)?),
        (SEQUENCES, [_, _], Some(value)) => Record::Sequence(record::decode_sequence(value)?),
        (OBJECTS, [_, _], Some(value)) => Record::Object(object::decode(value)?),
        (DESCRIPTORS | SEQUENCES | OBJECTS, &[_, oid], None) => Record::Dropped(oid),
        (PROTECTIONS, &[database, oid], _) => Record::Protection((database, oid), shared(value)?),
        (ROLES, numbers, _) => match RoleKey::from_numbers(numbers).ok_or_else(bad_key)? {
            RoleKey::Shared => Record::SharedByRoles(shared(value)?, shared(value)?.unwrap_or_default()),
            key => Record::Role(key, shared(value)?),
        },
        (DATABASES, &[id], _) => Record::Database(id, value.map(database::decode).transpose()?),
        (SUMMARIES_OF_DATABASES, &[id], _) => Record::Summary(id, shared(value)?),
        (ROLE_MENTIONS, &[role, database], _) => {
            let count = value.map(|value| number(value, "a count")).transpose()?.map_or(0, u64::from_be_bytes);
            Record::MentionCount { role, database, count }
        }
        (CONFIGURATION, &[RECORD_ID], _) => Record::ConfigurationPart(StoredPart::Record(shared(value)?)),
        (CONFIGURATION, &[setting], _) => {
            let value = value.map(|value| number(value, "a setting")).transpose()?.map(u64::from_be_bytes);
            Record::ConfigurationPart(StoredPart::Number(Setting::numbered(setting).ok_or_else(bad_key)?, value))
        }
        (STANDBY_MARK, [_], _) => Record::StandbyMark(value.is_some()),
        _ => return Err(bad_key()),
    })
}

fn decode_all(writes: &[RecordWrite]) -> SqlResult<Vec<Record>> {
    writes.iter().map(|write| decode(&write.key, write.value.as_deref())).collect()
}

/// Builds the catalog of one database from the keys and values of the system tables, as a backup has them. For
/// [`database::NONE`] it has only the cluster part. Ignores other rows. Fails with XX001 if a record is damaged.
pub fn catalog_of<'a>(rows: impl Iterator<Item = (&'a [u8], &'a [u8])>, database: u32) -> SqlResult<CatalogSnapshot> {
    let mut records = Vec::new();
    for (key, value) in rows {
        let Some((table, numbers)) = split_key(key) else { continue };
        let is_visible = numbers.first().is_some_and(|scope| [database, SHARED].contains(scope));
        let rank = DATABASE_TABLES.iter().position(|candidate| *candidate == table);
        if CLUSTER_TABLES.contains(&table) || (rank.is_some() && is_visible) {
            records.push((rank, decode(key, Some(value))?));
        }
    }

    records.sort_by_key(|(rank, _)| *rank);
    let mut catalog = CatalogSnapshot::default().empty_database(database);
    for (_, record) in records {
        catalog.apply(record);
    }
    Ok(catalog)
}

/// Returns the key under which the journal of catalog changes stores the entry for a catalog version.
pub fn entry_key(version: u64) -> Bytes {
    id_key(JOURNAL, (version % SLOTS) as u32)
}

/// A new catalog version, to be announced to all gateways.
#[derive(Clone, Debug, Default)]
pub struct Version {
    /// The catalog version number.
    pub number: u64,
    /// The encoded journal entry with this version's changes. Empty if it is too large to be forwarded, or if only the
    /// version number is known.
    pub entry: Bytes,
    /// The id of the database in which the change was made, or [`database::NONE`].
    pub database: u32,
    /// Whether the version changes the placement rules; `None` if that is not known.
    pub changes_placement: Option<bool>,
}

impl From<u64> for Version {
    fn from(number: u64) -> Self {
        Version { number, ..Version::default() }
    }
}

/// Writes the journal entry of a new catalog version in `txn`. Returns it encoded, or nothing if PD should not forward
/// it.
pub(super) fn write(
    txn: &Txn,
    version: u64,
    cluster: &[RecordWrite],
    databases: Vec<DatabaseEntry>,
) -> SqlResult<Bytes> {
    let reloads_cluster = !fits(cluster);
    let cluster = if reloads_cluster { Vec::new() } else { cluster.to_vec() };
    let entry = versioned(&Entry { version, cluster, reloads_cluster, databases });
    txn.put(entry_key(version), entry.clone())?;
    Ok(if reloads_cluster || entry.len() > MAX_PART_BYTES { Bytes::new() } else { entry })
}

/// How a database's snapshot gets to the next version.
#[derive(Clone, Debug)]
pub(crate) enum Delta {
    /// These records are applied, in their order.
    Records(Arc<[Record]>),
    /// The records with these keys are read again.
    Keys(Arc<[Bytes]>),
    /// All records are read again.
    Reload,
}

/// What one catalog version changes in one database.
pub(crate) struct DatabaseUpdate {
    pub database: u32,
    pub delta: Delta,
    /// The tables whose change may affect a running transaction. `None` stands for all.
    pub tables: Option<Vec<(u32, Change)>>,
}

/// What one catalog version changes.
pub(crate) struct VersionUpdate {
    pub version: u64,
    pub cluster: Vec<Record>,
    pub databases: Vec<DatabaseUpdate>,
}

impl Entry {
    fn decode_records(self) -> SqlResult<VersionUpdate> {
        let databases = self.databases.into_iter().map(DatabaseEntry::decode).collect::<SqlResult<_>>()?;
        Ok(VersionUpdate { version: self.version, cluster: decode_all(&self.cluster)?, databases })
    }
}

/// The changes from one catalog version to a later one.
pub(crate) struct Update {
    pub version: u64,
    /// The changes of each version, in order. `None` if the journal lacks some, so that anything may have changed.
    pub versions: Option<Vec<VersionUpdate>>,
    /// The cluster part at `version`, if `versions` does not have all its changes.
    pub cluster: Option<CatalogSnapshot>,
}

impl Update {
    /// Reads the update from version `known_version` to the version that `txn` sees. Version 0 is the empty catalog.
    pub(crate) async fn read(txn: &Txn, known_version: u64) -> SqlResult<Self> {
        let mut stored = txn.get_many(&[store::version_key(), entry_key(known_version + 1)]).await?;
        let version = store::decode_version(stored.remove(0))?;
        if known_version == 0 || version > known_version + SLOTS {
            return Self::without_journal(txn, version).await;
        }

        if version > known_version + 1 {
            stored.extend(txn.get_many(&Vec::from_iter((known_version + 2..=version).map(entry_key))).await?);
        }

        let mut versions = Vec::new();
        let mut reloads_cluster = false;
        for (entry_version, bytes) in (known_version + 1..=version).zip(stored) {
            let entry = bytes.map(|bytes| record_of::<Entry>(&bytes)).transpose()?;
            let Some(entry) = entry.filter(|entry| entry.version == entry_version) else {
                return Self::without_journal(txn, version).await;
            };
            reloads_cluster |= entry.reloads_cluster;
            versions.push(entry.decode_records()?);
        }

        let cluster = if reloads_cluster { Some(store::load_cluster(txn).await?) } else { None };
        Ok(Update { version: version.max(known_version), versions: Some(versions), cluster })
    }

    async fn without_journal(txn: &Txn, version: u64) -> SqlResult<Self> {
        Ok(Update { version, versions: None, cluster: Some(store::load_cluster(txn).await?) })
    }

    /// Decodes a forwarded journal entry into the update from the previous version to the entry's version.
    pub(crate) fn from_entry(entry: &[u8]) -> SqlResult<Self> {
        let update = record_of::<Entry>(entry)?.decode_records()?;
        Ok(Update { version: update.version, versions: Some(vec![update]), cluster: None })
    }

    /// Returns the changes of the versions after `version`.
    pub(crate) fn after(&self, version: u64) -> impl Iterator<Item = &VersionUpdate> {
        self.versions.iter().flatten().filter(move |update| update.version > version)
    }

    /// Brings the cluster part and the version of `catalog` up to this update.
    pub(crate) fn apply_to_cluster_part(&self, catalog: &mut CatalogSnapshot) {
        if let Some(cluster) = &self.cluster {
            catalog.copy_cluster_part(cluster);
        } else {
            for record in self.after(catalog.version).flat_map(|update| &update.cluster) {
                catalog.apply(record.clone());
            }
        }
        catalog.version = self.version;
    }

    /// Returns the changes of one database, in order.
    pub(crate) fn deltas_of(&self, database: u32) -> Vec<Delta> {
        if self.versions.is_none() {
            return vec![Delta::Reload];
        }
        let updates = self.after(0).flat_map(|update| &update.databases);
        updates.filter(|update| update.database == database).map(|update| update.delta.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_has_records_then_keys_then_neither() {
        let entry_of = |count: u32, bytes: usize| {
            let value = Some(Bytes::from(vec![0; bytes]));
            let write = |oid| RecordWrite { key: store::record_key(DESCRIPTORS, 5, oid), value: value.clone() };
            let entry = DatabaseEntry::new(5, &Vec::from_iter((0..count).map(write)), &[(7, Change::Writes)]);
            assert_eq!(entry.changed_writes, [7]);
            (entry.writes.len(), entry.keys.len(), entry.reloads)
        };

        assert_eq!(entry_of(100, 1_000), (100, 0, false));
        assert_eq!(entry_of(1_000, 1_000), (0, 1_000, false));
        assert_eq!(entry_of(20_000, 10), (0, 0, true));
    }
}
