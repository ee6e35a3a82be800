//! The system tables: where descriptors live, as rows that transactions read and write.
//!
//! ```text
//!   table 1  descriptors   table id u32              → descriptor (record.rs)
//!   table 2  names         schema text ‖ name text   → table id u32         unique: written with kv's insert
//!   table 3  counters      counter u32               → u64                  0 catalog version, 1 next id, 2 restored backup
//!   table 4  garbage       storage id u32            → whose                    rows nobody reads, see `garbage`
//!   table 5  sequences     sequence id u32           → descriptor (record.rs)
//!   table 6  values        value id u32              → called u8 ‖ last i64  changed in transactions of their own
//!   table 7  dropped       storage id u32 ‖ index id u32 → whose                 entries of dropped indexes, see `garbage`
//!   table 8  advisory      lock name                 → its holders              see `crate::advisory`
//!   table 9  notifications  number                   → channel and payload      see `crate::notify`
//!   table 10 table locks   table id u32              → who locks it             see `crate::table_locks`
//!   table 11 objects       object id u32             → descriptor (object.rs)   views, types, functions …
//!   table 12 roles         0                         → all of them (role.rs)
//!   table 13 protections   database id u32 ‖ oid u32 → owner, lists, policies (protection.rs)
//!   table 14 backup holds  id u64                    → the last renewal         see `crate::backup::hold`
//!   table 15 statistics    storage id u32            → counts, a sample         see `crate::statistics`
//! ```
//!
//! Every DDL transaction locks and writes the catalog version: they commit one after the other. Whoever changes a table has locked it for
//! that, so none of them finds a descriptor changed that it started from, but when a lock was lost: then it is 40001.
//! Ids come from a transaction of their own: an id that a DDL took and did not publish is never used again.

use std::{collections::BTreeMap, sync::Arc};

use bytes::{BufMut, Bytes, BytesMut};
use kv::{Client, CommitOptions, Floor, OnLocked, RowLock, RowLockMode, ScanOptions, Txn};
use proto::{
    KeyRange, Timestamp,
    keyspace::{FIRST_USER_TABLE, SQL_KEYSPACE, index_prefix, index_range},
};

use super::{
    CatalogSnapshot, Object, Roles, Sequence, Table, database, garbage, learned, object,
    protection::{Protection, ProtectionChange, ProtectionKey},
    record, role,
    sequence::{Block, Value},
};
use crate::{
    codec::key::{self, KeyColumn},
    error::{SqlError, SqlResult, SqlState},
    types::{Datum, PgType},
};

pub(crate) const DESCRIPTORS: u32 = 1;
const NAMES: u32 = 2;
const COUNTERS: u32 = 3;
pub(super) const GARBAGE: u32 = 4;
pub(crate) const SEQUENCES: u32 = 5;
const SEQUENCE_VALUES: u32 = 6;
pub(super) const DROPPED_INDEXES: u32 = 7;
pub(crate) const OBJECTS: u32 = 11;
const ROLES: u32 = 12;
const PROTECTIONS: u32 = 13;
pub(crate) const BACKUP_HOLDS: u32 = 14;
pub(crate) const STATISTICS: u32 = 15;
/// The system tables that a backup has. The others are about one cluster, or are made again.
pub(crate) const BACKED_UP: [u32; 8] =
    [DESCRIPTORS, NAMES, COUNTERS, SEQUENCES, SEQUENCE_VALUES, OBJECTS, ROLES, PROTECTIONS];

pub(crate) const CATALOG_VERSION: u32 = 0;
pub(crate) const NEXT_ID: u32 = 1;
pub(crate) const RESTORED: u32 = 2;
/// The value of [`NEXT_ID`] during a restore.
pub(crate) const RESTORING: u64 = u64::MAX;

/// The one row of [`ROLES`].
const ALL_ROLES: u32 = 0;

/// How often a transaction on a counter is tried: each conflict means that another one got through.
const COUNTER_ATTEMPTS: usize = 200;

pub(crate) fn id_key(table: u32, id: u32) -> Bytes {
    let mut key = BytesMut::from(&index_prefix(SQL_KEYSPACE, table, 0)[..]);
    key.put_u32(id);
    key.freeze()
}

pub(crate) fn name_key(schema: &str, name: &str) -> Bytes {
    let mut out = BytesMut::from(&index_prefix(SQL_KEYSPACE, NAMES, 0)[..]);
    for part in [schema, name] {
        key::encode(&Datum::text(part), KeyColumn::primary(PgType::Text), &mut out);
    }
    out.freeze()
}

pub(crate) fn corrupt(what: &str) -> SqlError {
    SqlError::new(SqlState::DATA_CORRUPTED, format!("the system catalog is damaged: {what}"))
}

pub(crate) fn number<const N: usize>(bytes: &[u8], what: &str) -> SqlResult<[u8; N]> {
    bytes.try_into().map_err(|_| corrupt(what))
}

pub(crate) async fn counter(txn: &Txn, id: u32) -> SqlResult<Option<u64>> {
    match txn.get(&id_key(COUNTERS, id)).await? {
        Some(bytes) => Ok(Some(u64::from_be_bytes(number(&bytes, "a counter")?))),
        None => Ok(None),
    }
}

pub(crate) fn set_counter(txn: &Txn, id: u32, value: u64) -> SqlResult<()> {
    Ok(txn.put(id_key(COUNTERS, id), value.to_be_bytes().to_vec())?)
}

pub(crate) async fn commit(txn: &Txn) -> Result<Timestamp, kv::Error> {
    txn.commit(CommitOptions { floor: Floor::StartTs, max_commit_ts: None }).await
}

/// Makes the counters when there are none. Several gateways may do it at once: one gets through, the others find it done.
pub async fn bootstrap(client: &Client) -> SqlResult<()> {
    for _ in 0..COUNTER_ATTEMPTS {
        let txn = client.begin().await?;
        if counter(&txn, CATALOG_VERSION).await?.is_some() {
            return Ok(());
        }
        txn.insert(id_key(COUNTERS, CATALOG_VERSION), 1u64.to_be_bytes().to_vec())?;
        txn.insert(id_key(COUNTERS, NEXT_ID), u64::from(FIRST_USER_TABLE).to_be_bytes().to_vec())?;
        match commit(&txn).await {
            Ok(_) => return Ok(()),
            Err(e) if e.is_retryable() || matches!(e, kv::Error::AlreadyExists { .. }) => {}
            // Unknown: the next round sees whether it happened.
            Err(kv::Error::CommitUnknown(_)) => {}
            Err(e) => return Err(e.into()),
        }
    }
    Err(SqlError::unavailable("the system catalog could not be made: every attempt met another one"))
}

/// `count` consecutive table ids that nobody else gets; the first of them. Dense, so that tables meet the founding regions' borders.
pub async fn allocate_ids(client: &Client, count: u32) -> SqlResult<u32> {
    for _ in 0..COUNTER_ATTEMPTS {
        let txn = client.begin().await?;
        let first = next_id(&txn).await?;
        set_counter(&txn, NEXT_ID, u64::from(first) + u64::from(count))?;
        match commit(&txn).await {
            Ok(_) => return Ok(first),
            Err(e) if e.is_retryable() || matches!(e, kv::Error::CommitUnknown(_)) => {}
            Err(e) => return Err(e.into()),
        }
    }
    Err(SqlError::serialization("Table ids are being taken by too many statements at once."))
}

/// The id that the next object gets. 55000 during a restore.
pub(crate) async fn next_id(txn: &Txn) -> SqlResult<u32> {
    match counter(txn, NEXT_ID).await?.ok_or_else(|| corrupt("no id counter"))? {
        RESTORING => Err(SqlError::new(
            SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
            "a restore into this cluster has not finished",
        )
        .with_hint("Wait for flaredb restore, or run it again.")),
        next => u32::try_from(next).map_err(|_| corrupt("table ids are used up")),
    }
}

/// 55000 during a restore, for a change that needs no id: the end of the restore would undo that change.
pub(crate) async fn check_no_restore(client: &Client) -> SqlResult<()> {
    next_id(&client.begin().await?).await.map(drop)
}

/// The catalog as the transaction sees it.
pub async fn load(txn: &Txn) -> SqlResult<CatalogSnapshot> {
    let version = version(txn).await?;
    let mut catalog = CatalogSnapshot::new(version, []);
    // Before the tables, whose expressions call them.
    let mut scan = txn.scan(ScanOptions { range: index_range(SQL_KEYSPACE, OBJECTS, 0), ..Default::default() });
    while let Some(page) = scan.next_page().await? {
        for (_, value) in page.rows {
            catalog.put_object(object::decode(&value)?);
        }
    }
    let mut scan = txn.scan(ScanOptions { range: index_range(SQL_KEYSPACE, DESCRIPTORS, 0), ..Default::default() });
    while let Some(page) = scan.next_page().await? {
        for (_, value) in page.rows {
            catalog.put(record::decode(&value)?);
        }
    }
    let mut scan = txn.scan(ScanOptions { range: index_range(SQL_KEYSPACE, SEQUENCES, 0), ..Default::default() });
    while let Some(page) = scan.next_page().await? {
        for (_, value) in page.rows {
            catalog.put_sequence(record::decode_sequence(&value)?);
        }
    }
    if let Some(roles) = txn.get(&id_key(ROLES, ALL_ROLES)).await? {
        catalog.set_roles(Arc::new(role::decode(&roles)?));
    }
    let mut scan = txn.scan(ScanOptions { range: index_range(SQL_KEYSPACE, PROTECTIONS, 0), ..Default::default() });
    while let Some(page) = scan.next_page().await? {
        for (key, value) in page.rows {
            let ids = u64::from_be_bytes(*key.last_chunk().ok_or_else(|| corrupt("the key of a protection"))?);
            catalog.put_protection(((ids >> 32) as u32, ids as u32), Some(Arc::new(record::record_of(&value)?)));
        }
    }
    if catalog.has_several() {
        for database in catalog.databases() {
            learned::learn(database.id, catalog.of_database(database.id).objects());
        }
    } else {
        learned::learn(database::FIRST, catalog.objects());
    }
    Ok(catalog)
}

/// The catalog at a time of the past; empty before there was one.
pub async fn load_past(txn: &Txn) -> SqlResult<CatalogSnapshot> {
    match counter(txn, CATALOG_VERSION).await? {
        Some(_) => load(txn).await,
        None => Ok(CatalogSnapshot::default()),
    }
}

/// The catalog's version.
pub async fn version(txn: &Txn) -> SqlResult<u64> {
    counter(txn, CATALOG_VERSION).await?.ok_or_else(|| corrupt("no version"))
}

/// What a DDL transaction does to the catalog, beside the rows of its tables.
#[derive(Clone, Debug, Default)]
pub struct Changes {
    /// New tables, and tables with a new descriptor.
    pub put: Vec<Table>,
    /// Dropped tables.
    pub dropped: Vec<Table>,
    /// Storage ids whose rows nobody reads once the change is published.
    pub garbage: Vec<u32>,
    /// Storage and index ids of dropped indexes of tables that stay.
    pub dropped_indexes: Vec<(u32, u32)>,
    /// New sequences, and sequences with a new descriptor.
    pub put_sequences: Vec<Sequence>,
    /// Dropped sequences.
    pub dropped_sequences: Vec<u32>,
    /// New objects, and objects with a new descriptor.
    pub put_objects: Vec<Object>,
    /// Dropped objects.
    pub dropped_objects: Vec<u32>,
    /// All roles, when one of them has changed.
    pub roles: Option<Arc<Roles>>,
    /// Changed protections.
    pub protections: BTreeMap<ProtectionKey, ProtectionChange>,
    /// Value ids nobody goes on with.
    pub ended_values: Vec<u32>,
    /// Schemas and names that tables had before they were renamed.
    pub left_names: Vec<(String, String)>,
    /// Versions of the descriptors that the changes started from, by table id.
    pub expected: BTreeMap<u32, u64>,
}

impl Changes {
    /// 42P07 when something new has a name that is taken in `newest`.
    fn check_names(&self, mut newest: CatalogSnapshot) -> SqlResult<()> {
        for table in self.dropped.iter().chain(&self.put) {
            newest.remove(table.id);
        }
        let sequences = self.put_sequences.iter().map(|sequence| sequence.id).chain(self.dropped_sequences.clone());
        sequences.for_each(|id| drop(newest.remove_sequence(id)));
        let tables = self.put.iter().flat_map(|table| {
            let special = table.special_indexes.iter().map(|index| &index.name);
            let indexes = table.indexes.iter().map(|index| &index.name).chain(special);
            [&table.name].into_iter().chain(&table.primary_key).chain(indexes).map(|name| (&table.schema, name))
        });
        let sequences = self.put_sequences.iter().map(|sequence| (&sequence.schema, &sequence.name));
        match tables.chain(sequences).find(|(schema, name)| newest.has_relation(schema, name)) {
            Some((_, name)) => Err(duplicate_relation(name)),
            None => Ok(()),
        }
    }

    /// Nothing.
    pub fn is_empty(&self) -> bool {
        self.put.is_empty()
            && self.dropped.is_empty()
            && self.garbage.is_empty()
            && self.put_sequences.is_empty()
            && self.dropped_sequences.is_empty()
            && self.put_objects.is_empty()
            && self.dropped_objects.is_empty()
            && self.roles.is_none()
            && self.protections.is_empty()
    }
}

/// Writes `changes`, which were made to the catalog of version `base`, in `txn` and returns the version they will have. 40001 when
/// something of what they change has changed since, 42P07 when a name is taken. Until `txn` ends other changes of the catalog wait.
/// `owner` is the gateway that deletes what is garbage then.
pub async fn write(txn: &Txn, owner: u64, base: u64, changes: &Changes) -> SqlResult<u64> {
    let version = locked(txn, vec![id_key(COUNTERS, CATALOG_VERSION)]).await?.pop().flatten();
    let version = version.ok_or_else(|| corrupt("no version"))?;
    let version = u64::from_be_bytes(number(&version, "a counter")?) + 1;
    if version != base + 1 {
        let newest = load(&txn.at_fresh_snapshot()).await?;
        if newest.version != version - 1 {
            return Err(SqlError::serialization("Another session changed the schema since the transaction began."));
        }
        changes.check_names(newest)?;
    }
    set_counter(txn, CATALOG_VERSION, version)?;
    let tables: Vec<&Table> = changes.dropped.iter().chain(&changes.put).collect();
    let descriptors = locked(txn, tables.iter().map(|table| id_key(DESCRIPTORS, table.id)).collect()).await?;
    let names = locked(txn, tables.iter().map(|table| name_key(&table.schema, &table.name)).collect()).await?;
    for (table, stored) in tables.iter().zip(descriptors) {
        let stored = stored.map(|bytes| record::decode(&bytes)).transpose()?.map(|table| table.version);
        if stored != changes.expected.get(&table.id).copied() {
            return Err(SqlError::serialization("Another session changed the table at the same time."));
        }
    }
    for (schema, name) in &changes.left_names {
        txn.delete(name_key(schema, name))?;
    }
    let (_, names) = names.split_at(changes.dropped.len());
    for table in &changes.dropped {
        txn.delete(id_key(DESCRIPTORS, table.id))?;
        txn.delete(name_key(&table.schema, &table.name))?;
    }
    for (table, named) in changes.put.iter().zip(names) {
        let named = named.as_ref().map(|id| number(id, "a name").map(u32::from_be_bytes)).transpose()?;
        let left = changes.left_names.iter().any(|(schema, name)| (schema, name) == (&table.schema, &table.name));
        match named.filter(|id| !left && changes.dropped.iter().all(|dropped| dropped.id != *id)) {
            Some(id) if id == table.id => {}
            Some(_) => return Err(duplicate_relation(&table.name)),
            None => txn.put(name_key(&table.schema, &table.name), table.id.to_be_bytes().to_vec())?,
        }
        txn.put(id_key(DESCRIPTORS, table.id), record::encode(table))?;
    }
    write_sequences(txn, changes).await?;
    write_objects(txn, changes).await?;
    write_roles(txn, changes).await?;
    write_protections(txn, changes).await?;
    garbage::put(txn, owner, changes)?;
    Ok(version)
}

async fn write_sequences(txn: &Txn, changes: &Changes) -> SqlResult<()> {
    let ids = changes.put_sequences.iter().map(|sequence| sequence.id).chain(changes.dropped_sequences.clone());
    let stored = locked(txn, ids.map(|id| id_key(SEQUENCES, id)).collect()).await?;
    for (sequence, stored) in changes.put_sequences.iter().zip(&stored) {
        let stored = stored.as_ref().map(|bytes| record::decode_sequence(bytes)).transpose()?;
        if stored.map_or(sequence.published, |stored| stored.version >= sequence.version) {
            return Err(SqlError::serialization("Another session changed the sequence at the same time."));
        }
        txn.put(id_key(SEQUENCES, sequence.id), record::encode_sequence(sequence))?;
    }
    for id in &changes.dropped_sequences {
        txn.delete(id_key(SEQUENCES, *id))?;
    }
    for value_id in &changes.ended_values {
        txn.delete(id_key(SEQUENCE_VALUES, *value_id))?;
    }
    Ok(())
}

async fn write_objects(txn: &Txn, changes: &Changes) -> SqlResult<()> {
    let ids = changes.put_objects.iter().map(|object| object.id).chain(changes.dropped_objects.clone());
    let stored = locked(txn, ids.map(|id| id_key(OBJECTS, id)).collect()).await?;
    for (new, stored) in changes.put_objects.iter().zip(&stored) {
        let stored = stored.as_ref().map(|bytes| object::decode(bytes)).transpose()?;
        if stored.map_or(0, |stored| stored.version) + 1 > new.version {
            return Err(SqlError::serialization("Another session changed the object at the same time."));
        }
        txn.put(id_key(OBJECTS, new.id), object::encode(new))?;
    }
    changes.dropped_objects.iter().try_for_each(|id| Ok(txn.delete(id_key(OBJECTS, *id))?))
}

/// 40001 when roles have changed since the transaction looked at them: what it checked was about all of them.
async fn write_roles(txn: &Txn, changes: &Changes) -> SqlResult<()> {
    let Some(roles) = &changes.roles else { return Ok(()) };
    let stored = locked(txn, vec![id_key(ROLES, ALL_ROLES)]).await?.pop().flatten();
    let stored = stored.map(|bytes| role::decode(&bytes)).transpose()?.unwrap_or_default();
    if stored.version + 1 != roles.version {
        return Err(SqlError::serialization("Another session changed roles at the same time."));
    }
    Ok(txn.put(id_key(ROLES, ALL_ROLES), role::encode(roles))?)
}

/// 40001 when another transaction has changed one of the records: a concurrent GRANT must not undo a REVOKE.
async fn write_protections(txn: &Txn, changes: &Changes) -> SqlResult<()> {
    let key = |(database, oid): &ProtectionKey| {
        Bytes::from([&id_key(PROTECTIONS, *database)[..], &oid.to_be_bytes()].concat())
    };
    let stored = locked(txn, changes.protections.keys().map(key).collect()).await?;
    for ((place, change), stored) in changes.protections.iter().zip(stored) {
        let stored: Option<Protection> = stored.map(|bytes| record::record_of(&bytes)).transpose()?;
        if stored.as_ref() != change.before.as_deref() {
            return Err(SqlError::serialization(
                "Another session changed the privileges of the object at the same time.",
            ));
        }
        match &change.after {
            Some(protection) => txn.put(key(place), record::versioned(&**protection))?,
            None => txn.delete(key(place))?,
        }
    }
    Ok(())
}

/// Locks keys, in this order, and reads what is newest there.
async fn locked(txn: &Txn, keys: Vec<Bytes>) -> SqlResult<Vec<Option<Bytes>>> {
    let lock = RowLock {
        mode: RowLockMode::Update,
        on_locked: OnLocked::Wait,
        absent: true,
        label: Bytes::from_static(b"a change of the schema"),
    };
    Ok(txn.lock_rows(&keys, &lock).await?.into_iter().map(|row| row.value).collect())
}

/// A sequence as it is now: as the store has it, or as the caller's transaction has changed it. 42P01 when it is gone.
async fn newest(txn: &Txn, known: &Sequence) -> SqlResult<Sequence> {
    match txn.get(&id_key(SEQUENCES, known.id)).await? {
        Some(bytes) => {
            let stored = record::decode_sequence(&bytes)?;
            Ok(if known.version > stored.version { Sequence::clone(known) } else { stored })
        }
        None if !known.published => Ok(Sequence::clone(known)),
        None => Err(SqlError::undefined_table(&known.name)),
    }
}

/// Where a sequence stands.
pub async fn sequence_value(txn: &Txn, sequence: &Sequence) -> SqlResult<Value> {
    let Some(bytes) = txn.get(&id_key(SEQUENCE_VALUES, sequence.value_id)).await? else {
        return Ok(sequence.beginning());
    };
    let [called, last @ ..] = number::<9>(&bytes, "a sequence's value")?;
    Ok(Value { last: i64::from_be_bytes(last), called: called != 0 })
}

fn put_value(txn: &Txn, sequence: &Sequence, value: Value) -> SqlResult<()> {
    let mut bytes = BytesMut::with_capacity(9);
    bytes.put_u8(value.called.into());
    bytes.put_i64(value.last);
    Ok(txn.put(id_key(SEQUENCE_VALUES, sequence.value_id), bytes.freeze())?)
}

/// Takes up to `wanted` values of a sequence, at least one; nobody else gets them, whatever happens to the caller. 2200H at its limit.
pub async fn reserve(client: &Client, sequence: &Sequence, wanted: u64) -> SqlResult<Block> {
    for _ in 0..COUNTER_ATTEMPTS {
        let txn = client.begin().await?;
        let sequence = newest(&txn, sequence).await?;
        let (block, value) = sequence.advance(sequence_value(&txn, &sequence).await?, wanted)?;
        put_value(&txn, &sequence, value)?;
        match commit(&txn).await {
            Ok(_) => return Ok(block),
            // Unknown: values that may have been taken are given to nobody.
            Err(e) if e.is_retryable() || matches!(e, kv::Error::CommitUnknown(_)) => {}
            Err(e) => return Err(e.into()),
        }
    }
    Err(SqlError::serialization("Values of a sequence are being taken by too many nodes at once."))
}

/// Takes back the values behind `used`, unless the sequence has moved on from `reserved`.
pub async fn give_back(client: &Client, sequence: &Sequence, used: i64, reserved: i64) -> SqlResult<()> {
    let txn = client.begin().await?;
    let is_same = newest(&txn, sequence).await?.version == sequence.version;
    if is_same && sequence_value(&txn, sequence).await? == (Value { last: reserved, called: true }) {
        put_value(&txn, sequence, Value { last: used, called: true })?;
        commit(&txn).await?;
    }
    Ok(())
}

/// Says where a sequence stands.
pub async fn set_value(client: &Client, sequence: &Sequence, last: i64, called: bool) -> SqlResult<()> {
    for _ in 0..COUNTER_ATTEMPTS {
        let txn = client.begin().await?;
        let sequence = newest(&txn, sequence).await?;
        put_value(&txn, &sequence, Value { last, called })?;
        match commit(&txn).await {
            Ok(_) => return Ok(()),
            Err(e) if e.is_retryable() => {}
            Err(e) => return Err(e.into()),
        }
    }
    Err(SqlError::serialization("Values of a sequence are being taken by too many nodes at once."))
}

/// 42P07.
pub fn duplicate_relation(name: &str) -> SqlError {
    SqlError::new(SqlState::DUPLICATE_TABLE, format!("relation \"{name}\" already exists"))
}

/// All keys of a storage id.
pub fn rows_of(storage_id: u32) -> KeyRange {
    proto::keyspace::table_range(SQL_KEYSPACE, storage_id)
}
