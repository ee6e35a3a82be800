//! The catalog journal: the records written by each recent catalog version.
//!
//! A DDL transaction writes a journal entry along with its records, and PD forwards the entry to the gateways. A
//! gateway that is further behind reads the entries after its own version. So the cost of a change does not depend on
//! the size of the catalog.
//!
//! The journal is a ring buffer and only an optimization. If an entry is missing, the gateway reloads all records. That
//! happens after a long disconnection, a very large change, or a restore.

use std::sync::Arc;

use bytes::Bytes;
use kv::{ScanOptions, Txn};
use prost::Message;
use proto::keyspace::{SQL_KEYSPACE, index_range, split_prefix};

use crate::{
    CatalogSnapshot,
    descriptor::record,
    error::SqlResult,
    object, role,
    snapshot::Record,
    store::{self, DESCRIPTORS, JOURNAL, OBJECTS, PROTECTIONS, ROLES, SEQUENCES, corrupt, id_key, number},
};

/// The number of recent catalog versions that the journal, a ring buffer, retains.
const SLOTS: u64 = 128;
/// The maximum size of one entry in the journal of catalog changes, in bytes. After a larger change, SQL nodes reload
/// the whole catalog.
const MAX_ENTRY_BYTES: usize = 256 << 10;
/// The system tables that hold the catalog's records, in the order of loading. Objects precede tables, because a
/// table's expressions may call functions.
const RECORD_TABLES: [u32; 5] = [OBJECTS, DESCRIPTORS, SEQUENCES, ROLES, PROTECTIONS];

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
    writes: Vec<RecordWrite>,
}

impl RecordWrite {
    fn decode(&self) -> SqlResult<Record> {
        const WHAT: &str = "the key of a record";
        let (_, table, _, id) = split_prefix(&self.key).ok_or_else(|| corrupt(WHAT))?;
        Ok(match (table, &self.value) {
            (DESCRIPTORS, Some(value)) => Record::Table(record::decode(value)?),
            (SEQUENCES, Some(value)) => Record::Sequence(record::decode_sequence(value)?),
            (OBJECTS, Some(value)) => Record::Object(object::decode(value)?),
            (DESCRIPTORS | SEQUENCES | OBJECTS, None) => Record::Dropped(u32::from_be_bytes(number(id, WHAT)?)),
            (ROLES, Some(value)) => Record::Roles(Arc::new(role::decode(value)?)),
            (PROTECTIONS, value) => {
                let ids = u64::from_be_bytes(number(id, WHAT)?);
                let protection = value.as_ref().map(|value| record::record_of(value)).transpose()?;
                Record::Protection(((ids >> 32) as u32, ids as u32), protection.map(Arc::new))
            }
            _ => return Err(corrupt(WHAT)),
        })
    }
}

/// Builds the catalog of all databases from the keys and values of the system tables, as a backup has them. Ignores the
/// rows of other tables. Fails with XX001 if a record is damaged.
pub fn catalog_of<'a>(rows: impl Iterator<Item = (&'a [u8], &'a [u8])>) -> SqlResult<CatalogSnapshot> {
    let mut records = Vec::new();
    for (key, value) in rows {
        let table = split_prefix(key).filter(|(keyspace, ..)| *keyspace == SQL_KEYSPACE).map(|(_, table, ..)| table);
        if let Some(rank) = RECORD_TABLES.iter().position(|candidate| Some(*candidate) == table) {
            let stored = RecordWrite { key: Bytes::copy_from_slice(key), value: Some(Bytes::copy_from_slice(value)) };
            records.push((rank, stored.decode()?));
        }
    }

    records.sort_by_key(|(rank, _)| *rank);
    let mut catalog = CatalogSnapshot::default();
    for (_, record) in records {
        catalog.apply(record);
    }
    Ok(catalog)
}

/// Returns the key under which the journal of catalog changes stores the entry for a catalog version.
pub(crate) fn entry_key(version: u64) -> Bytes {
    id_key(JOURNAL, (version % SLOTS) as u32)
}

/// A new catalog version, to be announced to all gateways.
#[derive(Clone, Debug)]
pub struct Version {
    /// The catalog version number.
    pub number: u64,
    /// The encoded journal entry with this version's changes. Empty if the changes are too large for an entry, or if
    /// only the version number is known.
    pub entry: Bytes,
}

impl From<u64> for Version {
    fn from(number: u64) -> Self {
        Version { number, entry: Bytes::new() }
    }
}

/// Writes the changed records of a new catalog version in `txn`, along with the journal entry that lists them.
pub(crate) fn write(txn: &Txn, version: u64, written: Vec<RecordWrite>) -> SqlResult<Version> {
    for RecordWrite { key, value } in written.iter().cloned() {
        match value {
            Some(value) => txn.put(key, value)?,
            None => txn.delete(key)?,
        }
    }

    let entry = Entry { version, writes: written };
    if entry.encoded_len() > MAX_ENTRY_BYTES {
        return Ok(version.into());
    }

    let entry = record::versioned(&entry);
    txn.put(entry_key(version), entry.clone())?;
    Ok(Version { number: version, entry })
}

/// The records that advance a catalog from one version to a later one.
pub(crate) struct Update {
    pub version: u64,
    /// The records, in the order in which they were written.
    pub records: Vec<Record>,
    /// True if `records` is the complete catalog, false if it holds only the changes.
    pub is_whole: bool,
}

impl Update {
    /// Reads the update from version `known_version` to the version that `txn` sees. Version 0 is the empty catalog.
    pub(crate) async fn read(txn: &Txn, known_version: u64) -> SqlResult<Self> {
        let mut entries = txn.get_many(&[store::version_key(), entry_key(known_version + 1)]).await?;
        let version = store::decode_version(entries.remove(0))?;
        if known_version == 0 || version > known_version + SLOTS {
            return Self::read_full_catalog(txn, version).await;
        }

        if version > known_version + 1 {
            entries.extend(txn.get_many(&Vec::from_iter((known_version + 2..=version).map(entry_key))).await?);
        }

        let mut written = Vec::new();
        for (entry_version, bytes) in (known_version + 1..=version).zip(entries) {
            match bytes.map(|bytes| record::record_of::<Entry>(&bytes)).transpose()? {
                Some(entry) if entry.version == entry_version => written.extend(entry.writes),
                _ => return Self::read_full_catalog(txn, version).await,
            }
        }

        let records = written.iter().map(RecordWrite::decode).collect::<SqlResult<_>>()?;
        Ok(Update { version: version.max(known_version), records, is_whole: false })
    }

    /// Decodes a journal entry into the update from the previous version to the entry's version.
    pub(crate) fn from_entry(entry: &[u8]) -> SqlResult<Self> {
        let entry = record::record_of::<Entry>(entry)?;
        let records = entry.writes.iter().map(RecordWrite::decode).collect::<SqlResult<_>>()?;
        Ok(Update { version: entry.version, records, is_whole: false })
    }

    async fn read_full_catalog(txn: &Txn, version: u64) -> SqlResult<Self> {
        let mut records = Vec::new();
        for table in RECORD_TABLES {
            let mut scan = txn.scan(ScanOptions { range: index_range(SQL_KEYSPACE, table, 0), ..Default::default() });
            while let Some(page) = scan.next_page().await? {
                for (key, value) in page.rows {
                    records.push(RecordWrite { key, value: Some(value) }.decode()?);
                }
            }
        }
        Ok(Update { version, records, is_whole: true })
    }

    /// The catalog of all databases after the update.
    pub(crate) fn apply_to(&self, known_catalog: &CatalogSnapshot) -> CatalogSnapshot {
        let mut catalog = if self.is_whole { CatalogSnapshot::default() } else { known_catalog.clone() };
        catalog.version = self.version;
        self.records.iter().for_each(|record| catalog.apply(record.clone()));
        catalog
    }

    /// Returns the ids of the tables that this update may create, change or drop when it is applied to the catalog
    /// `catalog`.
    pub(crate) fn affected_tables(&self, catalog: &CatalogSnapshot) -> Vec<u32> {
        let ids = self.records.iter().filter_map(|record| match record {
            Record::Table(table) => Some(table.id),
            Record::Dropped(id) => Some(*id),
            _ => None,
        });
        ids.chain(catalog.tables().take_while(|_| self.is_whole).map(|table| table.id)).collect()
    }
}
