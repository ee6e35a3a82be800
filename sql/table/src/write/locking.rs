//! Row locks: a statement locks rows before it changes them.
//!
//! ```text
//!   READ COMMITTED    find rows at the statement's snapshot ─► lock them ─► changed since? test the newest version again
//!   REPEATABLE READ   find rows at the transaction's snapshot ─► lock them ─► changed since? 40001
//!   SERIALIZABLE      the same, and `kv` checks that the reads fit into a serial order
//!   autocommit        find and change rows without locks; if the commit detects a conflict, the statement
//!                     is run again with locks
//! ```

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use catalog::{
    TableDescriptor,
    error::{SqlError, SqlResult, SqlState, sql_error},
    types::Datum,
};
use kv::{LockedRow, OnLocked, OwnChange, RowLock, RowLockMode, RowStatus, Txn};
use proto::Timestamp;

use crate::{
    codec::{TableCodec, index::is_identical},
    read::long_values::{decode_fetching, rows_keep_changing_error},
};

/// Maximum number of retries of a lookup whose row changed before it could be locked.
pub const MAX_ROUNDS: usize = 100;
/// Maximum length, in bytes, of the statement text that is stored with a lock for waiters to see.
const LABEL_BYTES: usize = 200;

/// A transaction's isolation level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// Behaves like READ COMMITTED, as in PostgreSQL.
    ReadUncommitted,
    /// Each statement sees the data committed before it began.
    ReadCommitted,
    /// All statements see the data committed before the transaction's first statement.
    RepeatableRead,
    /// Like REPEATABLE READ, and the transaction commits only if its reads fit into a serial order.
    Serializable,
}

impl Isolation {
    /// Returns the level's name as a value of `transaction_isolation`.
    pub fn name(self) -> &'static str {
        match self {
            Isolation::ReadUncommitted => "read uncommitted",
            Isolation::ReadCommitted => "read committed",
            Isolation::RepeatableRead => "repeatable read",
            Isolation::Serializable => "serializable",
        }
    }

    /// Returns true for REPEATABLE READ and SERIALIZABLE, where all statements of a transaction read the same snapshot.
    pub fn keeps_snapshot(self) -> bool {
        matches!(self, Isolation::RepeatableRead | Isolation::Serializable)
    }

    /// Parses a value of `transaction_isolation`. Fails with 22023 if it names no level.
    pub fn named(name: &str) -> SqlResult<Self> {
        match name {
            "read uncommitted" => Ok(Isolation::ReadUncommitted),
            "read committed" => Ok(Isolation::ReadCommitted),
            "repeatable read" => Ok(Isolation::RepeatableRead),
            "serializable" => Ok(Isolation::Serializable),
            _ => Err(sql_error!(
                INVALID_PARAMETER_VALUE,
                "invalid value for parameter \"transaction_isolation\": \"{name}\""
            )),
        }
    }
}

/// How a statement locks rows.
#[derive(Clone, Debug)]
pub struct RowLocking {
    /// The transaction's isolation level.
    pub isolation: Isolation,
    /// The session's `lock_timeout`.
    pub timeout: Option<Duration>,
    /// The statement's text, which is shown to transactions that wait for its locks.
    pub label: Bytes,
}

/// How a statement detects duplicate keys and write conflicts.
#[derive(Clone, Copy, Debug)]
pub enum ConflictCheck<'a> {
    /// Checks unique keys optimistically, without locks. The commit, which follows immediately, detects whether the
    /// keys exist or have changed.
    AtCommit,
    /// Checks unique keys by plain reads, without locks. Used when no other transaction can write to the table.
    Read,
    /// Checks unique keys pessimistically: the keys are locked, and the lock request reports whether they exist or have
    /// changed.
    Locked(&'a RowLocking),
}

/// Truncates a statement's text to the label that is shown to waiters for its row locks.
pub fn label(sql: &str) -> Bytes {
    let mut end = sql.len().min(LABEL_BYTES);
    while !sql.is_char_boundary(end) {
        end -= 1;
    }
    Bytes::copy_from_slice(&sql.as_bytes()[..end])
}

/// The state of a row that a statement has read, as found after locking it.
#[derive(Debug)]
pub enum RowVersion {
    /// The row is unchanged since it was read.
    Unchanged,
    /// Another transaction has updated the row. Holds its current key and stored value.
    Updated(Bytes, Bytes),
    /// The row is not returned: another transaction has deleted it, or SKIP LOCKED skips it.
    Absent,
    /// This transaction has changed the row since the statement began.
    SelfModified(OwnChange),
}

impl RowLocking {
    /// Builds a lock request for existing rows. A wait ends after `lock_timeout`.
    pub fn request(&self, mode: RowLockMode, on_locked: OnLocked) -> RowLock {
        let on_locked = match (on_locked, self.timeout) {
            (OnLocked::Wait, Some(timeout)) => OnLocked::WaitFor(timeout),
            (other, _) => other,
        };
        RowLock { mode, on_locked, absent: false, label: self.label.clone() }
    }

    /// Locks the rows in `requests` in order, without waiting. Stops at the first row that another transaction has
    /// locked, and returns the rows before it. Later rows stay unlocked, because holding them while waiting for that
    /// row could cause a deadlock.
    pub async fn lock_free_prefix(
        &self,
        txn: &Txn,
        mut requests: &[(Bytes, RowLockMode)],
        absent: bool,
    ) -> SqlResult<Vec<LockedRow>> {
        loop {
            let place = txn.lock_place();
            let mut rows = vec![LockedRow::default(); requests.len()];
            for mode in BTreeSet::from_iter(requests.iter().map(|(_, mode)| *mode)) {
                let positions = || (0..requests.len()).filter(move |at| requests[*at].1 == mode);
                let keys = Vec::from_iter(positions().map(|at| requests[at].0.clone()));
                let locked = txn.lock_rows(&keys, &RowLock { absent, ..self.request(mode, OnLocked::Skip) }).await?;
                for (at, row) in positions().zip(locked) {
                    rows[at] = row;
                }
            }

            let free = rows.iter().take_while(|row| !row.skipped).count();
            if rows[free..].iter().all(|row| row.skipped) {
                rows.truncate(free);
                return Ok(rows);
            }

            txn.restore_locks(place).await;
            requests = &requests[..free];
        }
    }

    /// Tries to lock and read a row in one request, without waiting. Returns the row's value if it has not changed
    /// since the statement's snapshot, or if no snapshot was taken yet. Otherwise returns `None`, and takes no lock.
    pub async fn lock_and_read(&self, txn: &Txn, key: &Bytes, mode: RowLockMode) -> SqlResult<Option<Bytes>> {
        if txn.has_spilled()
            || txn.holds_row(key, RowLockMode::KeyShare)
            || txn.own_change(key).is_some_and(|change| change != OwnChange::None)
        {
            return Ok(None);
        }

        let place = txn.lock_place();
        let lock = self.request(mode, OnLocked::Skip);
        let row = txn.lock_rows(std::slice::from_ref(key), &lock).await?.pop().unwrap_or_default();
        if matches!(known_version(txn.read_ts_taken().unwrap_or(Timestamp::MAX), &row), Some(RowVersion::Unchanged)) {
            return Ok(row.value);
        }

        txn.restore_locks(place).await;
        Ok(None)
    }

    /// Determines whether a locked row has been updated or deleted since the snapshot of `txn`. If an update has
    /// changed the row's primary key, finds the row under its new key.
    ///
    /// Fails with 40001 if the row has changed at REPEATABLE READ or above, or has moved to another partition.
    pub async fn version(
        &self,
        txn: &Txn,
        table: &TableDescriptor,
        key: &Bytes,
        mut row: LockedRow,
        lock: &RowLock,
    ) -> SqlResult<RowVersion> {
        if let Some(version) = known_version(txn.read_ts().await?, &row) {
            return Ok(version);
        }

        if lock.mode == RowLockMode::KeyShare && row.fate == RowStatus::Same {
            ignore_non_key_updates(txn, table, std::slice::from_ref(key), std::slice::from_mut(&mut row)).await?;
            if row.commit_ts == Timestamp::ZERO {
                return Ok(RowVersion::Unchanged);
            }
        }
        self.newer_version(txn, table, key, row, lock).await
    }

    /// Returns the newest version of a locked row that another transaction has changed since the snapshot. If the row's
    /// primary key was updated, finds the row under its new key. Fails in the same cases as [`Self::version`].
    pub async fn newer_version(
        &self,
        txn: &Txn,
        table: &TableDescriptor,
        key: &Bytes,
        row: LockedRow,
        lock: &RowLock,
    ) -> SqlResult<RowVersion> {
        if self.isolation.keeps_snapshot() {
            return Err(concurrent_change());
        }

        let (key, row) = follow_row(txn, table, key.clone(), row, lock).await?;
        match row.value {
            _ if row.own_change != OwnChange::None => Ok(RowVersion::SelfModified(row.own_change)),
            Some(value) if !row.skipped => Ok(RowVersion::Updated(key, value)),
            _ => Ok(RowVersion::Absent),
        }
    }

    /// Locks rows and returns their latest versions. If `absent` is true, also locks keys that have no row.
    ///
    /// Fails with 55P03 after `lock_timeout`. At REPEATABLE READ and above, fails with 40001 if a row has changed since
    /// the snapshot.
    pub async fn lock(&self, txn: &Txn, keys: &[Bytes], mode: RowLockMode, absent: bool) -> SqlResult<Vec<LockedRow>> {
        let lock = RowLock { absent, ..self.request(mode, OnLocked::Wait) };
        let rows = txn.lock_rows(keys, &lock).await?;
        self.check_unchanged(txn, &rows)?;
        Ok(rows)
    }

    /// Like [`Self::lock`], but returns `Ok(Err(key))` for the first row on which `lock` would wait or fail with 40001.
    /// The caller can then report constraint violations in the rows up to that key first, as PostgreSQL would.
    pub async fn try_lock(
        &self,
        txn: &Txn,
        keys: &[Bytes],
        mode: RowLockMode,
    ) -> SqlResult<Result<Vec<LockedRow>, Bytes>> {
        let lock = self.request(mode, OnLocked::Refuse);
        let rows = match txn.lock_rows(keys, &lock).await {
            Err(kv::Error::RowLocked { key, .. }) => return Ok(Err(key)),
            other => other?,
        };

        match rows.iter().position(|row| self.is_changed(txn, row)) {
            Some(at) => Ok(Err(keys[at].clone())),
            None => Ok(Ok(rows)),
        }
    }

    /// Locks rows for a locking clause such as FOR UPDATE, and returns their latest versions.
    pub async fn lock_as(
        &self,
        txn: &Txn,
        table: &TableDescriptor,
        keys: &[Bytes],
        mode: RowLockMode,
        on_locked: OnLocked,
    ) -> SqlResult<Vec<LockedRow>> {
        let mut rows =
            txn.lock_rows(keys, &self.request(mode, on_locked)).await.map_err(|error| lock_error(table, error))?;
        if mode == RowLockMode::KeyShare && self.isolation.keeps_snapshot() {
            // A FOR KEY SHARE lock does not stop others from updating the rows. So record them as read, for
            // SERIALIZABLE's conflict check.
            txn.track_reads(keys)?;
            Box::pin(ignore_non_key_updates(txn, table, keys, &mut rows)).await?;
        }
        self.check_unchanged(txn, &rows)?;
        Ok(rows)
    }

    fn is_changed(&self, txn: &Txn, row: &LockedRow) -> bool {
        self.isolation.keeps_snapshot() && !row.skipped && row.commit_ts > txn.first_snapshot()
    }

    /// At REPEATABLE READ and above, fails with 40001 if one of these rows has changed since the snapshot.
    pub(crate) fn check_unchanged(&self, txn: &Txn, rows: &[LockedRow]) -> SqlResult<()> {
        if rows.iter().any(|row| self.is_changed(txn, row)) { Err(concurrent_change()) } else { Ok(()) }
    }
}

/// Determines whether a locked row is unchanged, deleted or modified by this transaction, without a request to a store.
/// Returns `None` if another transaction has changed the row since `snapshot`; [`RowLocking::version`] handles that
/// case.
pub fn known_version(snapshot: Timestamp, row: &LockedRow) -> Option<RowVersion> {
    match row {
        LockedRow { skipped: true, .. } => Some(RowVersion::Absent),
        _ if row.fate != RowStatus::Same => None,
        _ if row.own_change != OwnChange::None => Some(RowVersion::SelfModified(row.own_change)),
        _ if row.commit_ts > snapshot => None,
        LockedRow { value: None, .. } => Some(RowVersion::Absent),
        _ => Some(RowVersion::Unchanged),
    }
}

/// Converts the error of a lock request on `table`. A locked row under NOWAIT becomes 55P03.
pub fn lock_error(table: &TableDescriptor, error: kv::Error) -> SqlError {
    let kv::Error::RowLocked { .. } = error else { return error.into() };
    sql_error!(LOCK_NOT_AVAILABLE, "could not obtain lock on row in relation \"{}\"", table.name)
}

/// Follows a locked row through its changes of primary key, and returns it locked under its last key. Fails with 40001
/// if it has moved to another partition, and with 55P03 if `lock` may not wait for it.
pub async fn follow_row(
    txn: &Txn,
    table: &TableDescriptor,
    key: Bytes,
    row: LockedRow,
    lock: &RowLock,
) -> SqlResult<(Bytes, LockedRow)> {
    let (key, row) = txn.follow_row(key, row, lock).await.map_err(|error| lock_error(table, error))?;
    if row.fate == RowStatus::Untraceable {
        return Err(moved_away());
    }
    Ok((key, row))
}

/// Returns error 40001 for a row that a concurrent update has moved to another partition ([`RowStatus::Untraceable`]).
pub fn moved_away() -> SqlError {
    let message = "tuple to be locked was already moved to another partition due to concurrent update";
    SqlError::new(SqlState::SERIALIZATION_FAILURE, message)
}

/// Returns error 40001 for a row that has changed since the transaction's snapshot.
pub fn concurrent_change() -> SqlError {
    SqlError::serialization("Another transaction changed a row since this one began.")
}

/// Returns the serialization failure (40001) for a duplicate key that the transaction had earlier read as absent; see
/// [`check_duplicate`].
pub(crate) fn absent_read_conflict_error() -> SqlError {
    SqlError::serialization("Another transaction inserted a key that this one has read as absent.")
}

/// Fails with 40001 if this serializable transaction has read `key` and another transaction has since committed a row
/// there (PostgreSQL manual, 13.2.3).
pub fn check_duplicate(txn: &Txn, key: &Bytes, found: &LockedRow) -> SqlResult<()> {
    if found.value.is_some() && found.commit_ts > txn.first_snapshot() && txn.has_read(key) {
        Err(absent_read_conflict_error())
    } else {
        Ok(())
    }
}

/// Hides concurrent updates of non-key columns, which do not conflict with FOR KEY SHARE. Each row in `rows` that has
/// had only such updates is replaced by its version in this transaction's snapshot.
async fn ignore_non_key_updates(
    txn: &Txn,
    table: &TableDescriptor,
    keys: &[Bytes],
    rows: &mut [LockedRow],
) -> SqlResult<()> {
    let codec = TableCodec::new(table);
    for (key, row) in keys.iter().zip(rows) {
        if row.commit_ts > txn.first_snapshot()
            && let Some(newest) = &row.value
            && let Some(snapshot_value) = txn.get(key).await?
        {
            let positions = Vec::from_iter(unique_columns(table));
            let old = decode_fetching(txn, table, &codec, (&key[..], &snapshot_value), &positions).await?;
            let new = decode_fetching(txn, table, &codec, (&key[..], newest), &positions).await?;
            if !unique_values_differ(table, &old, &new) {
                *row = LockedRow { value: Some(snapshot_value), ..LockedRow::default() };
            }
        }
    }
    Ok(())
}

/// The positions of the columns of the unique indexes that a foreign key could reference.
pub fn unique_columns(table: &TableDescriptor) -> impl Iterator<Item = usize> {
    let plain = table.indexes.iter().filter(|index| index.unique).flat_map(|index| &index.columns);
    plain.map(|column| column.at).chain(table.temporal_keys().flat_map(|index| table.key_columns(index)))
}

/// Whether two versions of a row differ in one of the [`unique_columns`]. As in PostgreSQL, 0 and -0 differ.
pub fn unique_values_differ(table: &TableDescriptor, old: &[Datum], new: &[Datum]) -> bool {
    unique_columns(table).any(|at| match (old.get(at), new.get(at)) {
        (Some(old), Some(new)) => !is_identical(old, new),
        (old, new) => old != new,
    })
}

/// For a statement that runs without locks, fails with 40001 if another transaction has locked or changed one of these
/// rows. The session then retries the statement with locks.
pub async fn check_uncontended(txn: &Txn, keys: &[Bytes]) -> SqlResult<()> {
    let lock =
        RowLock { mode: RowLockMode::NoKeyUpdate, on_locked: OnLocked::Skip, absent: false, label: Bytes::new() };
    let locked = txn.lock_rows(keys, &lock).await?;
    let snapshot = txn.read_ts().await?;
    if locked.iter().any(|row| row.skipped || row.commit_ts > snapshot) {
        return Err(rows_keep_changing_error());
    }
    Ok(())
}
