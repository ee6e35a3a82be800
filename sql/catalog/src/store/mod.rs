//! The internal key-value tables that store the catalog, and the transactions that read and write them.
//!
//! ```text
//!   table 1  descriptors    database ‖ oid     → descriptor (record.rs)
//!   table 2  names          only locked
//!   table 3  counters       counter u32        → u64: 0 catalog version, 1 next id, 2 restored backup, 3 last role oid
//!   table 4  garbage        storage id u64     → gateway id              unfinished loads, see `garbage`
//!   table 5  sequences      database ‖ oid     → descriptor (record.rs)
//!   table 6  values         value id u64       → called u8 ‖ last i64    see `sequence`
//!   table 7  garbage        storage id u64 ‖ index id u32 → gateway id   unfinished indexes, see `garbage`
//!   table 8  advisory       lock name          → holders                 see `gateway::advisory`
//!   table 9  notifications  number             → channel and payload     see `gateway::notify`
//!   table 10 table locks    database ‖ oid     → holders                 see `gateway::table_locks`
//!   table 11 objects        database ‖ oid     → descriptor (object.rs)  views, types, functions …
//!   table 12 roles          kind ‖ three oids  → a role, a membership, defaults, or what all roles share
//!   table 13 protections    database id u32 ‖ oid u32 → owner, ACLs, policies (protection.rs)
//!   table 14 dropped notes                                               see `dropped`
//!   table 15 statistics     storage id u64     → counts, a sample        see `table::statistics`
//!   table 16 journal        slot u32           → a version's records     see `journal`
//!   table 17 decoding notes                                              see `decoding_notes`
//!   table 18 slots                                                       see `replication::slots`
//!   table 19 origins, table 20 subscriptions' state                      see `replication::subscription`
//!   table 21 backup schedule                                             see `backup::cluster`
//!   table 24 prepared transactions                                       see `prepared`
//!   table 25 detached fork                                               see `backup::cluster`
//!   table 26 standby's state, table 44 its mark                          see `standby`
//!   table 27 branch fills   branch id u64      → its creator             see `branch_fills`
//!   table 40 databases      database           → its name and options    see `database`
//!   table 41 summaries      database           → its TTL, placement …    see `summary`
//!   table 42 role mentions  role ‖ database    → number of objects       see `summary`
//!   table 43 storage owners storage id u64     → database ‖ table's oid
//!   table 47 configuration  0 u32              → what ALTER SYSTEM sets  see `configuration`
//!   table 49 xid issuers    store ‖ gateway                              see `xid_issuers`
//!   table 51 foreign prepared transactions                               see `foreign_prepared`
//!   table 52 jobs           kind ‖ subject     → owner, position, state  see `jobs`
//!   table 53 wait history   time ‖ store       → samples of sessions     see `wait_history`
//! ```
//!
//! Every DDL transaction locks and writes the catalog version, so DDL commits are serialized. DDL also locks the tables
//! that it changes, but several may create indexes on one table. Such changes are merged; other conflicts fail with 40001.
//! Ids are allocated in a separate transaction, and are not reused if the DDL rolls back.

pub mod backup_schedule;
pub mod branch_fills;
pub mod configuration;
pub mod decoding_notes;
pub mod dropped;
pub mod foreign_prepared;
pub mod garbage;
pub mod ids;
pub mod jobs;
pub mod journal;
mod loading;
pub mod past;
pub mod placement_notes;
pub mod prepared;
pub mod replay;
pub mod sequence;
pub(crate) mod session_ref;
pub mod standby;
pub mod storage_ids;
pub mod temporary_storage;
pub mod wait_history;
mod writing;
pub mod xid_issuers;

use bytes::{BufMut, Bytes, BytesMut};
use kv::{Client, CommitOptions, CommitTsFloor, Txn};
use pg::collation::DatabaseLocale;
use proto::{
    KeyRange, Timestamp,
    keyspace::{SQL_KEYSPACE, index_prefix},
};

use crate::{
    CatalogSnapshot,
    database::Database,
    descriptor::record,
    envelope::versioned,
    error::{SqlError, SqlResult, sql_error},
    role::records::RoleKey,
    table_locks::{
        self,
        record::{Holder, holders_key},
    },
};

pub(crate) use self::loading::apply_deltas;
pub use self::{
    loading::{catch_up, load, load_cluster, load_for_drop, load_past, tables_by_storage, visit_tables},
    writing::write,
};
pub use crate::{
    changes::duplicate_relation,
    statistics_keys::{
        COLUMN_STATISTICS, OBJECT_STATISTICS, PARTITIONED_ROWS, SAMPLES, STATISTICS, SUMMARIES, statistics_key,
    },
};

/// The id of the internal table that stores table descriptors.
pub const DESCRIPTORS: u64 = 1;
const NAMES: u64 = 2;
const COUNTERS: u64 = 3;
pub(crate) const GARBAGE: u64 = 4;
/// The id of the internal table that stores sequence descriptors.
pub const SEQUENCES: u64 = 5;
pub(crate) const SEQUENCE_VALUES: u64 = 6;
pub(crate) const DROPPED_INDEXES: u64 = 7;
/// The id of the internal table that stores the descriptors of other objects, such as views and functions.
pub const OBJECTS: u64 = 11;
pub(crate) const ROLES: u64 = 12;
pub(crate) const PROTECTIONS: u64 = 13;
const DROPPED: u64 = 14;
pub(crate) const JOURNAL: u64 = 16;
/// The id of the internal table in which transactions leave notes for logical decoding.
pub const DECODING_NOTES: u64 = 17;
/// The id of the internal table that stores replication slots.
pub const REPLICATION_SLOTS: u64 = 18;
/// The id of the internal table that stores replication origins and their progress.
pub const REPLICATION_ORIGINS: u64 = 19;
/// The id of the internal table that stores the state of subscriptions' workers and tables.
pub const SUBSCRIPTION_STATE: u64 = 20;
/// The id of the internal table that stores the backup schedule's state.
pub const BACKUP_SCHEDULE: u64 = 21;
/// The id of the internal table that stores the records of prepared transactions.
pub const PREPARED_TRANSACTIONS: u64 = 24;
/// The id of the internal table in which a fork records that it has stopped its original's jobs.
pub const DETACHED_FORK: u64 = 25;
const STANDBY_STATE: u64 = 26;
const BRANCH_FILLS: u64 = 27;
/// The id of the internal table that stores the records of databases.
pub const DATABASES: u64 = 40;
const SUMMARIES_OF_DATABASES: u64 = 41;
const ROLE_MENTIONS: u64 = 42;
const STORAGE_OWNERS: u64 = 43;
const STANDBY_MARK: u64 = 44;
const CONFIGURATION: u64 = 47;
const XID_ISSUERS: u64 = 49;
const FOREIGN_PREPARED: u64 = 51;
const JOBS: u64 = 52;
const WAIT_HISTORY: u64 = 53;
/// The system tables in a backup's catalog. [`STATISTICS`] is backed up like rows; the others belong to one cluster.
pub const BACKED_UP: [u64; 14] = [
    DESCRIPTORS,
    NAMES,
    COUNTERS,
    SEQUENCES,
    SEQUENCE_VALUES,
    OBJECTS,
    ROLES,
    PROTECTIONS,
    DATABASES,
    SUMMARIES_OF_DATABASES,
    ROLE_MENTIONS,
    STORAGE_OWNERS,
    CONFIGURATION,
    FOREIGN_PREPARED,
];

/// The id of the stored counter that holds the catalog version.
pub const CATALOG_VERSION: u32 = 0;
/// The id of the stored counter that the oids come from; see [`ids`].
pub const NEXT_ID: u32 = 1;
/// The id of the stored counter that holds the timestamp of the backup from which the cluster was restored.
pub const RESTORED: u32 = 2;
/// The id of the stored counter that holds the first unallocated storage id.
pub const NEXT_STORAGE_ID: u32 = 4;
/// The sentinel value of the [`NEXT_ID`] counter while a backup is being restored.
pub const RESTORING: u64 = u64::MAX;

/// The maximum number of attempts at a transaction that updates a stored counter and may hit write conflicts.
const COUNTER_ATTEMPTS: usize = 200;

/// The key of a record in a system table.
pub fn id_key(table: u64, id: u32) -> Bytes {
    let mut key = BytesMut::from(&index_prefix(SQL_KEYSPACE, table, 0)[..]);
    key.put_u32(id);
    key.freeze()
}

/// The key of a system table's record about a storage id.
pub fn storage_key(table: u64, storage_id: u64) -> Bytes {
    [&index_prefix(SQL_KEYSPACE, table, 0)[..], &storage_id.to_be_bytes()].concat().into()
}

/// The key of a database's record in [`DESCRIPTORS`], [`SEQUENCES`] or [`OBJECTS`].
pub fn record_key(table: u64, database: u32, oid: u32) -> Bytes {
    [&id_key(table, database)[..], &oid.to_be_bytes()].concat().into()
}

fn role_key(key: RoleKey) -> Bytes {
    [&index_prefix(SQL_KEYSPACE, ROLES, 0)[..], key.numbers().map(u32::to_be_bytes).as_flattened()].concat().into()
}

/// The key of an object's owner, privileges and policies.
pub fn protection_key((database, oid): crate::role::protection::ProtectionKey) -> Bytes {
    record_key(PROTECTIONS, database, oid)
}

/// The key that a transaction locks, but never writes, while it adds a function or an operator with this name.
pub fn name_key(database: u32, schema: &str, name: &str) -> Bytes {
    [&id_key(NAMES, database)[..], schema.as_bytes(), b"\0", name.as_bytes(), b"\0"].concat().into()
}

/// Builds the error for a corrupt catalog (XX001).
pub fn corrupt(description: &str) -> SqlError {
    sql_error!(DATA_CORRUPTED, "the system catalog is damaged: {description}")
}

/// Converts the bytes of a stored number to an array. Fails with XX001, naming `description`, if their length is not
/// `N`.
pub fn number<const N: usize>(bytes: &[u8], description: &str) -> SqlResult<[u8; N]> {
    bytes.try_into().map_err(|_| corrupt(description))
}

/// A table's descriptor as `txn` sees it.
pub async fn descriptor(txn: &Txn, table: crate::RelationId) -> SqlResult<Option<crate::Table>> {
    let stored = txn.get(&record_key(DESCRIPTORS, table.database, table.oid)).await?;
    stored.map(|stored| record::decode(&stored)).transpose()
}

/// A counter's value, if it was ever set.
pub async fn counter(txn: &Txn, id: u32) -> SqlResult<Option<u64>> {
    match txn.get(&id_key(COUNTERS, id)).await? {
        Some(bytes) => Ok(Some(u64::from_be_bytes(number(&bytes, "a counter")?))),
        None => Ok(None),
    }
}

/// Sets a counter in `txn`.
pub fn set_counter(txn: &Txn, id: u32, value: u64) -> SqlResult<()> {
    Ok(txn.put(id_key(COUNTERS, id), value.to_be_bytes().to_vec())?)
}

/// Commits an internal transaction, one that belongs to no SQL session. Unlike a session's transaction, it may commit
/// after the node's catalog lease has expired.
pub async fn commit(txn: &Txn) -> Result<Timestamp, kv::Error> {
    txn.commit(CommitOptions { floor: CommitTsFloor::StartTs, max_commit_ts: None }).await
}

/// Creates the counters of a new cluster, and gives its built-in databases `locale`. If several gateways race, one
/// succeeds and the others find its values present.
pub async fn bootstrap(client: &Client, counters: ids::InitialCounters, locale: &DatabaseLocale) -> SqlResult<()> {
    for _ in 0..COUNTER_ATTEMPTS {
        let txn = client.begin().await?;
        if counter(&txn, CATALOG_VERSION).await?.is_some() {
            return Ok(());
        }

        txn.insert(id_key(COUNTERS, CATALOG_VERSION), 1u64.to_be_bytes().to_vec())?;
        txn.insert(id_key(COUNTERS, NEXT_ID), counters.oid.to_be_bytes().to_vec())?;
        txn.insert(id_key(COUNTERS, NEXT_STORAGE_ID), counters.storage_id.to_be_bytes().to_vec())?;
        if *locale != DatabaseLocale::default() {
            for database in CatalogSnapshot::default().databases() {
                let database = Database { locale: locale.stored(), ..database };
                txn.put(id_key(DATABASES, database.id), versioned(&database))?;
            }
        }

        match commit(&txn).await {
            Ok(_) => return Ok(()),
            Err(e) if e.is_retryable() || matches!(e, kv::Error::AlreadyExists { .. }) => {}
            // The outcome is unknown; the next attempt finds out whether the commit happened.
            Err(kv::Error::CommitUnknown(_)) => {}
            Err(e) => return Err(e.into()),
        }
    }
    Err(SqlError::unavailable("the system catalog could not be made: every attempt met another one"))
}

/// Returns the value of the oid counter. Fails with 55000 while a backup is being restored.
pub async fn next_id(txn: &Txn) -> SqlResult<u64> {
    match counter(txn, NEXT_ID).await?.ok_or_else(|| corrupt("no id counter"))? {
        RESTORING => Err(sql_error!(OBJECT_NOT_IN_PREREQUISITE_STATE, "a restore into this cluster has not finished")
            .with_hint("Wait for flaredb restore, or run it again.")),
        next => Ok(next),
    }
}

/// Fails with 55000 while a backup is being restored, because the restore would overwrite the caller's catalog change.
pub async fn check_no_restore(client: &Client) -> SqlResult<()> {
    next_id(&client.begin().await?).await.map(drop)
}

/// The catalog's version.
pub async fn version(txn: &Txn) -> SqlResult<u64> {
    decode_version(txn.get(&version_key()).await?)
}

pub(crate) fn version_key() -> Bytes {
    id_key(COUNTERS, CATALOG_VERSION)
}

pub(crate) fn decode_version(stored: Option<Bytes>) -> SqlResult<u64> {
    Ok(u64::from_be_bytes(number(&stored.ok_or_else(|| corrupt("no version"))?, "a counter")?))
}

/// Returns the key range of all rows and index entries of the table with this storage id.
pub fn rows_of(storage_id: u64) -> KeyRange {
    proto::keyspace::table_range(SQL_KEYSPACE, storage_id)
}

/// Returns the holders of a table's lock and the catalog version, as `txn` sees them.
pub async fn table_lock_holders(txn: &Txn, table: crate::RelationId) -> SqlResult<(Vec<Holder>, u64)> {
    let mut stored = txn.get_many(&[holders_key(table), version_key()]).await?.into_iter();
    Ok((table_locks::decode_holders(stored.next().flatten())?, decode_version(stored.next().flatten())?))
}
