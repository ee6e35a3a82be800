//! The stored records of prepared transactions, which `gateway::prepared` describes.
//!
//! ```text
//!   index 0   slot u32        → version u8 (1) ‖ `PreparedRecord`
//!   index 1   identifier ‖ 00   locked by the transaction, so that no other one gets its identifier
//!   index 2   start_ts u64      locked by the session that finishes the transaction
//!   index 3   slot u32        → `StoredLocks`, if the record has them apart (cluster version 9)
//! ```
//!
//! Slots are used again, so a scan of all records does not wade through the deleted ones.

use bytes::Bytes;
use kv::{Client, PreparedTxn, ScanOptions, Txn};
use prost::Message;
use proto::{
    KeyRange, Timestamp,
    keyspace::{SQL_KEYSPACE, index_prefix, index_range},
    wire::{self, TableUse},
};

use super::{PREPARED_TRANSACTIONS, corrupt, id_key};
use crate::{
    envelope::{record_of, versioned},
    error::SqlResult,
};

const VERSION: u8 = 1;
/// The largest [`StoredLocks`].
const MAX_LOCKS_BYTES: usize = 4 << 20;
/// The process id under which a prepared transaction holds its locks. No session has it.
pub const PREPARED_PID: u32 = 0;
/// The oid that serializable writers and prepared transactions lock in their database. No relation has it.
pub const SERIALIZABLE_LOCK: u32 = 24;

/// A transaction that is prepared, is about to be, or has just ended. Its primary key tells which.
#[derive(Clone, PartialEq, Message)]
pub struct PreparedRecord {
    /// The number of the record's key.
    #[prost(uint32, tag = "1")]
    pub slot: u32,
    /// The identifier that PREPARE TRANSACTION was given.
    #[prost(string, tag = "2")]
    pub gid: String,
    /// The id that `pg_current_xact_id()` has returned.
    #[prost(uint64, tag = "3")]
    pub xid: u64,
    /// The time of PREPARE TRANSACTION, in microseconds since 1970 UTC.
    #[prost(uint64, tag = "4")]
    pub prepared_us: u64,
    /// The oid of the role that has prepared it.
    #[prost(uint32, tag = "5")]
    pub owner: u32,
    /// The id of its database.
    #[prost(uint32, tag = "6")]
    pub database: u32,
    /// Its table locks, in all modes.
    #[prost(message, repeated, tag = "7")]
    pub table_locks: Vec<TableUse>,
    /// The start timestamp of its KV transaction.
    #[prost(uint64, tag = "8")]
    pub start_ts: u64,
    #[prost(bytes = "vec", tag = "9")]
    primary: Vec<u8>,
    #[prost(message, repeated, tag = "10")]
    lock_ranges: Vec<wire::KeyRange>,
    /// Whether it is serializable and has writes, so that `reads` must not change.
    #[prost(bool, tag = "11")]
    pub protects_reads: bool,
    #[prost(message, repeated, tag = "12")]
    reads: Vec<wire::KeyRange>,
    /// Its counts of written rows, which join the cumulative statistics when it ends.
    #[prost(message, repeated, tag = "13")]
    pub row_counts: Vec<wire::CounterStatus>,
    /// The size of its locks under [`PreparedRecord::locks_key`], or 0 if they are not stored.
    #[prost(uint64, tag = "14")]
    pub locks_bytes: u64,
    /// Its locks, in a [foreign](super::foreign_prepared) record.
    #[prost(message, optional, tag = "15")]
    pub locks: Option<StoredLocks>,
}

/// The writes and row locks of a prepared transaction, with which a standby can prepare it too.
#[derive(Clone, PartialEq, Message)]
pub struct StoredLocks {
    /// See [`kv::PreparingTxn::locks`].
    #[prost(message, repeated, tag = "1")]
    pub mutations: Vec<wire::Mutation>,
}

impl StoredLocks {
    /// Encodes `mutations` for storage, unless they are too large.
    pub fn encode_if_small(mutations: &[wire::Mutation]) -> Option<Bytes> {
        let locks = StoredLocks { mutations: mutations.to_vec() };
        (locks.encoded_len() <= MAX_LOCKS_BYTES).then(|| versioned(&locks))
    }
}

impl PreparedRecord {
    /// Creates a record with only this identifier.
    pub fn named(gid: &str) -> Self {
        PreparedRecord { gid: gid.to_owned(), ..PreparedRecord::default() }
    }

    /// Stores the description of the KV transaction.
    pub fn set_txn(&mut self, txn: &PreparedTxn) {
        self.start_ts = txn.start_ts.0;
        self.primary = txn.primary.to_vec();
        self.protects_reads = txn.reads.is_some();
        self.lock_ranges = txn.lock_ranges.iter().map(Into::into).collect();
        self.reads = txn.reads.iter().flatten().map(Into::into).collect();
        for used in &mut self.table_locks {
            used.pid = PREPARED_PID;
            used.transaction = txn.start_ts.0;
        }
    }

    /// Returns the description of the KV transaction.
    pub fn txn(&self) -> PreparedTxn {
        let ranges = |stored: &[wire::KeyRange]| Vec::from_iter(stored.iter().cloned().map(KeyRange::from));
        PreparedTxn {
            start_ts: Timestamp(self.start_ts),
            primary: Bytes::copy_from_slice(&self.primary),
            lock_ranges: ranges(&self.lock_ranges),
            reads: self.protects_reads.then(|| ranges(&self.reads)),
        }
    }

    /// Returns the key of the record.
    pub fn key(&self) -> Bytes {
        id_key(PREPARED_TRANSACTIONS, self.slot)
    }

    /// Returns the key that stands for the identifier.
    pub fn name_key(&self) -> Bytes {
        [&index_prefix(SQL_KEYSPACE, PREPARED_TRANSACTIONS, 1)[..], self.gid.as_bytes(), b"\0"].concat().into()
    }

    /// Returns the key on which the sessions queue that want to finish the transaction.
    pub fn finish_key(&self) -> Bytes {
        [&index_prefix(SQL_KEYSPACE, PREPARED_TRANSACTIONS, 2)[..], &self.start_ts.to_be_bytes()].concat().into()
    }

    /// Returns the key of the transaction's [`StoredLocks`]. They are apart, because all records are often scanned.
    pub fn locks_key(&self) -> Bytes {
        [&index_prefix(SQL_KEYSPACE, PREPARED_TRANSACTIONS, 3)[..], &self.slot.to_be_bytes()].concat().into()
    }

    /// Returns the transaction's locks, if they were stored. `txn` must see the record.
    pub async fn read_locks(&self, txn: &Txn) -> SqlResult<Option<StoredLocks>> {
        let stored = if self.locks_bytes > 0 { txn.get(&self.locks_key()).await? } else { None };
        stored.map(|stored| record_of(&stored)).transpose()
    }

    /// Deletes the record in `txn`.
    pub fn delete(&self, txn: &Txn) -> SqlResult<()> {
        if self.locks_bytes > 0 {
            txn.delete(self.locks_key())?;
        }
        Ok(txn.delete(self.key())?)
    }

    /// Encodes the record for storage.
    pub fn to_stored(&self) -> Vec<u8> {
        [vec![VERSION], self.encode_to_vec()].concat()
    }

    /// Decodes a stored record. Fails with XX001 if it is damaged.
    pub fn from_stored(stored: &[u8]) -> SqlResult<Self> {
        let record = stored.strip_prefix(&[VERSION]).and_then(|fields| Self::decode(fields).ok());
        record.ok_or_else(|| corrupt("the record of a prepared transaction"))
    }
}

/// Returns the records that `txn` sees, by slot.
pub async fn read(txn: &Txn) -> SqlResult<Vec<PreparedRecord>> {
    let range = index_range(SQL_KEYSPACE, PREPARED_TRANSACTIONS, 0);
    let mut scan = txn.scan(ScanOptions { range, ..ScanOptions::default() });
    let mut records = Vec::new();
    while let Some(page) = scan.next_page().await? {
        for (_, stored) in page.rows {
            records.push(PreparedRecord::from_stored(&stored)?);
        }
    }
    Ok(records)
}

/// Returns the current records.
pub async fn read_all(client: &Client) -> SqlResult<Vec<PreparedRecord>> {
    read(&client.begin().await?).await
}
