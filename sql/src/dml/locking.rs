//! The rows a statement changes are locked before it changes them.
//!
//! ```text
//!   READ COMMITTED    find rows at the statement's snapshot ─► lock them ─► changed since the snapshot? find again, at a
//!                     newer snapshot, with the locks kept ─► … ─► change them
//!   REPEATABLE READ   find rows at the transaction's snapshot ─► lock them ─► changed since? 40001
//!   SERIALIZABLE      the same, and what was read must still be so at the commit (`kv` sees to that)
//!   on its own        find and change; the commit that follows sees whether one has changed, and then the statement is
//!                     run again, with locks
//! ```

use std::time::Duration;

use bytes::Bytes;
use catalog::{
    TableDescriptor,
    error::{SqlError, SqlResult, SqlState},
    types::Datum,
};
use kv::{LockedRow, OnLocked, RowLock, RowLockMode, Txn};

use crate::codec::TableCodec;

/// How often a statement looks for its rows again because locked ones had changed. Each time it has more of them locked,
/// and those change no more.
pub const MAX_ROUNDS: usize = 100;
/// Bytes of the statement that others see who wait for it.
const LABEL_BYTES: usize = 200;

/// What a transaction sees of others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// The same as READ COMMITTED, as in PostgreSQL, under its own name.
    ReadUncommitted,
    /// Each statement what was committed before it.
    ReadCommitted,
    /// What was committed before the transaction's first statement.
    RepeatableRead,
    /// The same; and it commits only if nothing of what it has read has changed until then.
    Serializable,
}

impl Isolation {
    /// As settings say it.
    pub fn name(self) -> &'static str {
        match self {
            Isolation::ReadUncommitted => "read uncommitted",
            Isolation::ReadCommitted => "read committed",
            Isolation::RepeatableRead => "repeatable read",
            Isolation::Serializable => "serializable",
        }
    }

    /// All its statements see the same.
    pub fn keeps_snapshot(self) -> bool {
        matches!(self, Isolation::RepeatableRead | Isolation::Serializable)
    }

    /// What settings say. 22023 for what is no level.
    pub fn named(name: &str) -> SqlResult<Self> {
        match name {
            "read uncommitted" => Ok(Isolation::ReadUncommitted),
            "read committed" => Ok(Isolation::ReadCommitted),
            "repeatable read" => Ok(Isolation::RepeatableRead),
            "serializable" => Ok(Isolation::Serializable),
            _ => Err(SqlError::new(
                SqlState::INVALID_PARAMETER_VALUE,
                format!("invalid value for parameter \"transaction_isolation\": \"{name}\""),
            )),
        }
    }
}

/// How a statement locks rows.
#[derive(Clone, Debug)]
pub struct RowLocking {
    /// Of the transaction.
    pub isolation: Isolation,
    /// `lock_timeout`.
    pub timeout: Option<Duration>,
    /// For those who wait: the statement.
    pub label: Bytes,
}

/// How a statement makes sure of the rows it writes.
#[derive(Clone, Copy, Debug)]
pub enum Certainty<'a> {
    /// The commit that follows says whether they exist, or have changed.
    AtCommit,
    /// They are looked up: nobody else writes there.
    Read,
    /// They are locked.
    Locked(&'a RowLocking),
}

/// The statement, as those see it who wait for its rows.
pub fn label(sql: &str) -> Bytes {
    let mut end = sql.len().min(LABEL_BYTES);
    while !sql.is_char_boundary(end) {
        end -= 1;
    }
    Bytes::copy_from_slice(&sql.as_bytes()[..end])
}

impl RowLocking {
    /// Locks rows of a table and reads them as they are now. `absent`: keys without a row, too. 40001 when the transaction keeps to one
    /// snapshot and a row has changed since; 55P03 after `lock_timeout`.
    pub async fn lock(&self, txn: &Txn, keys: &[Bytes], mode: RowLockMode, absent: bool) -> SqlResult<Vec<LockedRow>> {
        let on_locked = self.timeout.map_or(OnLocked::Wait, OnLocked::WaitFor);
        let lock = RowLock { mode, on_locked, absent, label: self.label.clone() };
        let rows = txn.lock_rows(keys, &lock).await?;
        self.check(txn, &rows)?;
        Ok(rows)
    }

    /// [`Self::lock`] for rows that are free. `Err` has the key of the first row that another transaction holds, or has changed since the
    /// transaction's one snapshot. PostgreSQL checks the new values of that row before it waits or fails.
    pub async fn try_lock(
        &self,
        txn: &Txn,
        keys: &[Bytes],
        mode: RowLockMode,
    ) -> SqlResult<Result<Vec<LockedRow>, Bytes>> {
        let lock = RowLock { mode, on_locked: OnLocked::Refuse, absent: false, label: self.label.clone() };
        let rows = match txn.lock_rows(keys, &lock).await {
            Err(kv::Error::RowLocked { key, .. }) => return Ok(Err(key)),
            other => other?,
        };
        Ok(match rows.iter().position(|row| self.is_changed(txn, row)) {
            Some(at) => Err(keys[at].clone()),
            None => Ok(rows),
        })
    }

    /// Locks keys, the first `new` of which are to be new, with rows or without. One of those that has a row is the caller's to tell
    /// (23505), even if the transaction's snapshot does not have it; 40001 as [`check_duplicate`] says.
    ///
    /// A version after the snapshot is no conflict: a deleted key is free, and an index entry is protected by the lock of its row.
    pub async fn lock_new(&self, txn: &Txn, keys: &[Bytes], new: usize) -> SqlResult<Vec<LockedRow>> {
        let on_locked = self.timeout.map_or(OnLocked::Wait, OnLocked::WaitFor);
        let lock = RowLock { mode: RowLockMode::KeyWrite, on_locked, absent: true, label: self.label.clone() };
        let rows = txn.lock_rows(keys, &lock).await?;
        if self.isolation.keeps_snapshot() && rows.iter().take(new).all(|row| row.value.is_none()) {
            Box::pin(txn.prepare_insert(keys, &rows)).await?;
        }
        keys.iter().zip(&rows).take(new).try_for_each(|(key, row)| check_duplicate(txn, key, row))?;
        Ok(rows)
    }

    /// Locks rows as a locking clause says, and reads them as they are now.
    pub async fn lock_as(
        &self,
        txn: &Txn,
        table: &TableDescriptor,
        keys: &[Bytes],
        mode: RowLockMode,
        on_locked: OnLocked,
    ) -> SqlResult<Vec<LockedRow>> {
        let on_locked = match (on_locked, self.timeout) {
            (OnLocked::Wait, Some(timeout)) => OnLocked::WaitFor(timeout),
            (other, _) => other,
        };
        let lock = RowLock { mode, on_locked, absent: false, label: self.label.clone() };
        let mut rows = txn.lock_rows(keys, &lock).await.map_err(|error| match error {
            kv::Error::RowLocked { .. } => {
                let message = format!("could not obtain lock on row in relation \"{}\"", table.name);
                SqlError::new(SqlState::LOCK_NOT_AVAILABLE, message)
            }
            other => other.into(),
        })?;
        if mode == RowLockMode::KeyShare && self.isolation.keeps_snapshot() {
            Box::pin(ignore_non_key_updates(txn, table, keys, &mut rows)).await?;
        }
        self.check(txn, &rows)?;
        Ok(rows)
    }

    fn is_changed(&self, txn: &Txn, row: &LockedRow) -> bool {
        self.isolation.keeps_snapshot() && !row.skipped && row.commit_ts > txn.first_snapshot()
    }

    /// 40001 when the transaction keeps to one snapshot and one of these rows has changed since.
    pub(super) fn check(&self, txn: &Txn, rows: &[LockedRow]) -> SqlResult<()> {
        match rows.iter().any(|row| self.is_changed(txn, row)) {
            true => Err(SqlError::serialization("Another transaction changed a row since this one began.")),
            false => Ok(()),
        }
    }
}

/// 40001 for a duplicate that another transaction has committed where this serializable transaction has read (manual, 13.2.3).
pub fn check_duplicate(txn: &Txn, key: &Bytes, found: &LockedRow) -> SqlResult<()> {
    match found.value.is_some() && found.commit_ts > txn.first_snapshot() && txn.has_read(key) {
        true => Err(SqlError::serialization("Another transaction inserted a key that this one has read as absent.")),
        false => Ok(()),
    }
}

/// FOR KEY SHARE does not conflict with an update that keeps the row's keys. Such rows are put back as the snapshot has them.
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
            && let Some(seen) = txn.get(key).await?
            && !unique_values_differ(table, &codec.decode(key, &seen)?, &codec.decode(key, newest)?)
        {
            *row = LockedRow { value: Some(seen), ..LockedRow::default() };
        }
    }
    Ok(())
}

/// The positions of the columns of the unique indexes that a foreign key could reference.
pub fn unique_columns(table: &TableDescriptor) -> impl Iterator<Item = usize> {
    table.indexes.iter().filter(|index| index.unique).flat_map(|index| &index.columns).map(|column| column.at)
}

/// Whether two versions of a row differ in one of the [`unique_columns`].
pub fn unique_values_differ(table: &TableDescriptor, old: &[Datum], new: &[Datum]) -> bool {
    unique_columns(table).any(|at| old.get(at) != new.get(at))
}

/// One of them has changed since the snapshot that `txn` reads: what was read of it is out of date.
pub async fn changed_since(txn: &Txn, rows: &[LockedRow]) -> SqlResult<bool> {
    let read_ts = txn.read_ts().await?;
    Ok(rows.iter().any(|row| !row.skipped && row.commit_ts > read_ts))
}

/// Locks rows that nobody else holds, and skips the others.
pub fn without_waiting(mode: RowLockMode) -> RowLock {
    RowLock { mode, on_locked: OnLocked::Skip, absent: false, label: Bytes::new() }
}

/// For a statement that runs without locks: 40001 if another transaction holds one of these rows or has changed it. The session then
/// repeats the statement with locks.
pub async fn check_uncontended(txn: &Txn, keys: &[Bytes]) -> SqlResult<()> {
    let locked = txn.lock_rows(keys, &without_waiting(RowLockMode::NoKeyUpdate)).await?;
    if locked.iter().any(|row| row.skipped) || changed_since(txn, &locked).await? {
        return Err(restless());
    }
    Ok(())
}

/// 40001 when [`MAX_ROUNDS`] were not enough.
pub fn restless() -> SqlError {
    SqlError::serialization("The rows that the statement changes went on changing.")
}
