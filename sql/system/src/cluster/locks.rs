//! The rows of `flaredb.locks` and `pg_locks`.

use std::collections::{BTreeMap, BTreeSet};

use catalog::{
    CatalogSnapshot, RelationId, Table, oids,
    store::prepared::{PREPARED_PID, PreparedRecord, SERIALIZABLE_LOCK},
    system_table::{SystemTable, int2, int4, oid, text, truth},
    table_locks::{Mode, Modes, record::table_of_queue},
    types::Datum,
};
use diagnosis::events::{locked_object, locked_table};
use gateway::advisory::Name;
use proto::{
    StoreId, Timestamp,
    wire::{RowLockMode, RowLockStatus, SessionStatus, TableUse},
};
use table::codec::{Xmin, key_text::table_of};

use super::{
    rows::int_datum,
    sessions::{LockOwners, assigned_xid, shown_xid},
};

fn mode_name(lock: &RowLockStatus) -> &'static str {
    match lock.mode() {
        RowLockMode::Probe | RowLockMode::KeyShare => "FOR KEY SHARE",
        RowLockMode::Share => "FOR SHARE",
        RowLockMode::NoKeyUpdate | RowLockMode::NoKeyWrite => "FOR NO KEY UPDATE",
        RowLockMode::Update | RowLockMode::KeyWrite => "FOR UPDATE",
    }
}

fn transaction_label(transaction: u64) -> String {
    Timestamp(transaction).to_string()
}

/// Adds the row of `flaredb.locks` for a row lock that is held or awaited.
pub(super) fn add_row_lock(
    rows: &mut SystemTable,
    store: StoreId,
    lock: &RowLockStatus,
    catalog: &CatalogSnapshot,
    owners: &LockOwners,
) {
    let table = locked_table(catalog, &lock.key);
    let table_field = |field: fn(&Table) -> &str| table.map_or(Datum::Null, |table| text(field(table)));
    let row = locked_object(catalog, &lock.key).map_or(Datum::Null, text);
    let waits_for: Vec<String> = lock.waits_for.iter().map(|holder| transaction_label(*holder)).collect();

    rows.push(&[
        ("transaction", text(transaction_label(lock.owner))),
        ("pid", owners.pid(lock.owner)),
        ("store_id", int_datum(store.0)),
        ("table_schema", table_field(|table| &table.schema)),
        ("table_name", table_field(|table| &table.name)),
        ("row", row),
        ("mode", text(mode_name(lock))),
        ("granted", truth(lock.granted)),
        ("waits_for", if waits_for.is_empty() { Datum::Null } else { text(waits_for.join(", ")) }),
        ("statement", text(String::from_utf8_lossy(&lock.label))),
    ]);
}

/// Adds the row of `flaredb.locks` for a DEFERRABLE transaction that waits for a safe snapshot.
pub(super) fn add_safe_snapshot_wait(rows: &mut SystemTable, store: StoreId, session: &SessionStatus) {
    let waits_for = Vec::from_iter(session.safe_snapshot_blockers.iter().map(|blocker| transaction_label(*blocker)));
    if waits_for.is_empty() {
        return;
    }

    rows.push(&[
        ("transaction", text(transaction_label(session.transaction))),
        ("pid", int4(session.pid as i32)),
        ("store_id", int_datum(store.0)),
        ("row", text("safe snapshot")),
        ("mode", text("DEFERRABLE")),
        ("granted", truth(false)),
        ("waits_for", text(waits_for.join(", "))),
        ("statement", text(String::from_utf8_lossy(&session.query))),
    ]);
}

/// Adds the row of `pg_locks` for an advisory lock.
fn add_pg_advisory_lock(rows: &mut SystemTable, lock: &RowLockStatus, locked: Name, owners: &LockOwners) {
    let (class, object, kind) = locked.ids();
    rows.push(&[
        ("locktype", text("advisory")),
        ("database", owners.database_of_txn(lock.owner)),
        ("classid", oid(class)),
        ("objid", oid(object)),
        ("objsubid", int2(kind)),
        ("virtualtransaction", text(transaction_label(lock.owner))),
        ("pid", owners.pid(lock.owner)),
        ("mode", text(if lock.mode() == RowLockMode::Share { "ShareLock" } else { "ExclusiveLock" })),
        ("granted", truth(lock.granted)),
        ("fastpath", truth(false)),
    ]);
}

/// Adds a row to `pg_locks` for each mode of a table lock that is held or awaited.
pub(super) fn add_pg_table_lock(rows: &mut SystemTable, table_use: &TableUse, catalog: &CatalogSnapshot) {
    let RelationId { database, oid: relation_oid } = table_use.table.into();
    if relation_oid == SERIALIZABLE_LOCK {
        return;
    }

    let table = catalog.by_id(relation_oid).filter(|_| database == catalog.database_id());
    let stored = table.filter(|table| table.family.partitioned_by.is_none() && !table_use.waits);
    // A lock for reading or writing a table also protects the table's indexes.
    let relations = |mode: Mode| {
        let indexes = stored.into_iter().filter(move |_| !mode.is_strong()).flat_map(|table| oids::indexes(table));
        Vec::from_iter(
            std::iter::once(relation_oid).chain(indexes.map(|(index, _)| index)).map(|relation| (mode, relation)),
        )
    };

    let transaction =
        if table_use.transaction == 0 { Datum::Null } else { text(transaction_label(table_use.transaction)) };
    for (mode, relation) in Modes::from_bits(table_use.modes as u8).iter().flat_map(relations) {
        rows.push(&[
            ("locktype", text("relation")),
            ("database", oid(database)),
            ("relation", oid(relation)),
            ("virtualtransaction", transaction.clone()),
            ("pid", if table_use.pid == PREPARED_PID { Datum::Null } else { int4(table_use.pid as i32) }),
            ("mode", text(mode.pg_name())),
            ("granted", truth(!table_use.waits)),
            // `fastpath`: locks for reads and DML are granted by the session's gateway, without other nodes.
            ("fastpath", truth(!mode.is_strong() && !table_use.waits)),
        ]);
    }
}

/// Adds the rows of `pg_locks` for a prepared transaction: its table locks, and the lock on its id.
pub(super) fn add_pg_prepared_locks(rows: &mut SystemTable, record: &PreparedRecord, catalog: &CatalogSnapshot) {
    for table_use in &record.table_locks {
        add_pg_table_lock(rows, table_use, catalog);
    }

    rows.push(&[
        ("locktype", text("transactionid")),
        ("transactionid", text((record.xid as u32).to_string())),
        ("virtualtransaction", text(transaction_label(record.start_ts))),
        ("mode", text("ExclusiveLock")),
        ("granted", truth(true)),
        ("fastpath", truth(false)),
    ]);
}

/// Returns whether a lock is on a row or an index entry, and not the queue of a table lock or an advisory lock.
fn is_row_lock(lock: &RowLockStatus) -> bool {
    Name::of_queue(&lock.key).is_none() && table_of_queue(&lock.key).is_none()
}

/// Adds the rows of `pg_locks` for transactions. Each one locks its own virtual id, and its id once it writes or locks
/// rows. A wait for a row is shown as a wait for the id of the transaction that holds the row.
pub(super) fn add_pg_transaction_locks(
    rows: &mut SystemTable,
    sessions: &[(StoreId, SessionStatus)],
    locks: &[(StoreId, RowLockStatus)],
    uses: &[TableUse],
    prepared: &[PreparedRecord],
) {
    let open_sessions =
        Vec::from_iter(sessions.iter().map(|(_, session)| session).filter(|session| session.transaction != 0));
    let id_of = |transaction: u64| {
        let assigned_id = open_sessions
            .iter()
            .find(|session| session.transaction == transaction)
            .and_then(|session| assigned_xid(session));
        let prepared_id = prepared.iter().find(|record| record.start_ts == transaction).map(|record| record.xid as u32);
        text(assigned_id.or(prepared_id).unwrap_or_else(|| Xmin::hashed(transaction).number()).to_string())
    };

    let on_rows = || locks.iter().map(|(_, lock)| lock).filter(|lock| is_row_lock(lock));
    let writers = writing_transactions(locks, uses);
    let awaited =
        on_rows().filter(|lock| !lock.granted).filter_map(|lock| Some((lock.owner, *lock.waits_for.first()?)));
    let awaited = BTreeMap::from_iter(awaited);

    for session in &open_sessions {
        let mut push = |kind: &'static str, id: Datum, granted: bool| {
            rows.push(&[
                ("locktype", text(kind)),
                (kind, id),
                ("virtualtransaction", text(transaction_label(session.transaction))),
                ("pid", int4(session.pid as i32)),
                ("mode", text(if granted { "ExclusiveLock" } else { "ShareLock" })),
                ("granted", truth(granted)),
                ("fastpath", truth(kind == "virtualxid")),
            ]);
        };

        push("virtualxid", text(transaction_label(session.transaction)), true);
        if let Some(xid) = shown_xid(session, &writers) {
            push("transactionid", text(xid.to_string()), true);
        }
        if let Some(holder) = awaited.get(&session.transaction) {
            push("transactionid", id_of(*holder), false);
        }
    }
}

/// Returns the start timestamps of the transactions that have locked a row, or a table for writing.
pub(super) fn writing_transactions(locks: &[(StoreId, RowLockStatus)], uses: &[TableUse]) -> BTreeSet<u64> {
    let of_rows = locks.iter().filter(|(_, lock)| is_row_lock(lock)).map(|(_, lock)| lock.owner);
    let writes =
        |table_use: &&TableUse| !table_use.waits && Modes::from_bits(table_use.modes as u8).cover(Mode::RowExclusive);
    of_rows.chain(uses.iter().filter(writes).map(|table_use| table_use.transaction)).collect()
}

/// Adds the row of `pg_locks` for an advisory lock or an awaited row lock. As in PostgreSQL, the row locks that a
/// transaction holds are not listed, and the `tuple` row of a waiter stands for its place in the queue.
pub(super) fn add_pg_lock(
    rows: &mut SystemTable,
    lock: &RowLockStatus,
    catalog: &CatalogSnapshot,
    owners: &LockOwners,
) {
    /// Returns the `pg_locks.mode` of a row lock. PostgreSQL shows row locks under the names of table lock modes.
    fn tuple_mode(mode: RowLockMode) -> &'static str {
        match mode {
            RowLockMode::Probe | RowLockMode::KeyShare => "AccessShareLock",
            RowLockMode::Share => "RowShareLock",
            RowLockMode::NoKeyUpdate | RowLockMode::NoKeyWrite => "ExclusiveLock",
            RowLockMode::Update | RowLockMode::KeyWrite => "AccessExclusiveLock",
        }
    }

    if let Some(name) = Name::of_queue(&lock.key) {
        return add_pg_advisory_lock(rows, lock, name, owners);
    }
    if lock.granted || !is_row_lock(lock) {
        return;
    }

    let relation = table_of(catalog, &lock.key).map_or(Datum::Null, |table| Datum::Oid(table.id));
    rows.push(&[
        ("locktype", text("tuple")),
        ("database", owners.database_of_txn(lock.owner)),
        ("relation", relation),
        ("virtualtransaction", text(transaction_label(lock.owner))),
        ("pid", owners.pid(lock.owner)),
        ("mode", text(tuple_mode(lock.mode()))),
        ("granted", truth(!lock.waits_for.is_empty())),
        ("fastpath", truth(false)),
    ]);
}
