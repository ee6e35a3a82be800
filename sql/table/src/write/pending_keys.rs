//! Keys in a transaction's write buffer that have not yet been locked or checked for duplicates. One request verifies
//! many rows.

use bytes::Bytes;
use catalog::{
    error::{SqlError, SqlResult},
    types::{Datum, FormatSettings},
};
use kv::{OnLocked, RowLock, RowLockMode, Txn};

use super::{
    ConflictCheck, RowLocking, Target, locking::check_duplicate, row_writer::duplicate_key_error, toast_writer,
};

/// The number of written index entries after which the transaction must get a chance to flush its write buffer to the
/// stores. Counting rows is not enough, because an inverted index can have thousands of entries for one row.
const MAX_ENTRIES: usize = 200_000;
/// A statement locks parents together with unique keys only if it inserts at most this many rows.
pub const MAX_ROWS_WITH_PARENTS: usize = 64;

/// The keys written to one table that have not been locked or checked for duplicates yet.
#[derive(Default)]
pub struct PendingKeys {
    /// New unique keys that must not exist in the stores, in write order, each with the key of its row.
    new_keys: Vec<(Bytes, Bytes)>,
    /// The keys of written index entries that only have to be locked, without a check for duplicates.
    lock_only_keys: Vec<Bytes>,
    /// The parent rows to lock in the same round trip, for the foreign key checks that follow. Their tables must be
    /// locked, and no further unique keys of the statement may follow.
    pub parent_keys: Vec<Bytes>,
    /// Whether the pending unique keys will be checked by reading them ([`ConflictCheck::Read`]), not by locking them.
    is_read: bool,
    /// A view of the transaction from before it wrote the keys in `new_keys`. Reading such a key through it reveals a
    /// duplicate. Used only with `ConflictCheck::Read`.
    txn_before_writes: Option<Txn>,
    /// The number of index entries written or removed, including those that need no check.
    pub(super) entry_count: usize,
    /// The chunks of freed values that must be read before they are deleted; see [`toast_writer`].
    pub(super) spilled_chunk_keys: Vec<Bytes>,
}

impl PendingKeys {
    /// Creates an empty list. `is_read` must be true if [`PendingKeys::verify`] will be called with
    /// [`ConflictCheck::Read`].
    pub fn new(is_read: bool) -> Self {
        PendingKeys { is_read, ..PendingKeys::default() }
    }

    /// Returns the unique keys of `rows`, which [`Target::insert`] has written with [`ConflictCheck::AtCommit`]. The
    /// list is meant for [`ConflictCheck::Locked`]. Fails if a key cannot be computed.
    pub fn of_inserted_rows(target: &Target, rows: &[Vec<Datum>], settings: &FormatSettings) -> SqlResult<Self> {
        let mut new_keys = Vec::new();
        for row in rows {
            let row_key = target.codec.key(row)?;
            if target.table.primary_key.is_some() {
                new_keys.push((row_key.clone(), row_key.clone()));
            }

            for index in target.indexes.iter().filter(|index| !index.descriptor.only_pruned) {
                let entries = index.entries(row, &row_key, settings)?.into_iter().filter(|entry| entry.unique);
                new_keys.extend(entries.map(|entry| (entry.key, row_key.clone())));
            }
        }
        Ok(PendingKeys { new_keys, ..PendingKeys::default() })
    }

    /// Whether no key is waiting to be verified.
    pub fn is_empty(&self) -> bool {
        self.new_keys.is_empty() && self.lock_only_keys.is_empty() && self.spilled_chunk_keys.is_empty()
    }

    /// Returns true if so many index entries were written that the caller must check the pending keys now, and let the
    /// transaction flush its write buffer.
    pub fn is_full(&self) -> bool {
        self.entry_count >= MAX_ENTRIES
    }

    /// Appends the pending keys of a later statement, so that they are all checked together. Both lists must be meant
    /// for [`ConflictCheck::Locked`].
    pub fn append(&mut self, later: PendingKeys) {
        self.new_keys.extend(later.new_keys);
        self.lock_only_keys.extend(later.lock_only_keys);
        self.spilled_chunk_keys.extend(later.spilled_chunk_keys);
        self.entry_count += later.entry_count;
    }

    /// Queues a unique key for the duplicate check. Call it just before writing the key. A key that is already in the
    /// transaction's write buffer is not queued, because the buffer tells whether it exists.
    pub(super) fn add_new(&mut self, txn: &Txn, key: &Bytes, row_key: &Bytes) {
        if self.is_read && self.txn_before_writes.is_none() {
            self.txn_before_writes = Some(txn.as_statement());
        }
        if txn.own(key).is_none() {
            self.new_keys.push((key.clone(), row_key.clone()));
        }
    }

    pub(super) fn add_lock(&mut self, key: &Bytes) {
        self.lock_only_keys.push(key.clone());
    }

    /// Locks or reads the pending keys, and clears the list. Fails with 23505 for the first new key that already
    /// exists, and with 40001 as [`check_duplicate`] does.
    pub async fn verify(&mut self, target: &Target, txn: &Txn, conflict_check: ConflictCheck<'_>) -> SqlResult<()> {
        self.entry_count = 0;
        if !self.spilled_chunk_keys.is_empty() {
            Box::pin(toast_writer::free_spilled_chunks(txn, std::mem::take(&mut self.spilled_chunk_keys))).await?;
        }
        if self.is_empty() {
            return Ok(());
        }

        let PendingKeys { new_keys: new, lock_only_keys: locks, parent_keys, txn_before_writes: before, .. } =
            std::mem::replace(self, PendingKeys::new(self.is_read));
        let keys = || Vec::from_iter(new.iter().map(|(key, _)| key.clone()));
        let duplicate = match (conflict_check, before) {
            (ConflictCheck::AtCommit, _) | (ConflictCheck::Read, None) => None,
            (ConflictCheck::Read, Some(before)) => {
                Box::pin(before.get_many(&keys())).await?.iter().position(Option::is_some)
            }
            (ConflictCheck::Locked(locking), _) => {
                Box::pin(lock_and_find_duplicate(target, txn, locking, keys(), locks, &parent_keys)).await?
            }
        };
        match duplicate {
            Some(at) => Err(duplicate_error(target, txn, &new[at])),
            None => Ok(()),
        }
    }
}

/// Locks the new unique `keys`, and returns the position of the first one that already exists. Rows committed after the
/// transaction's snapshot count too. The keys in `others` are only locked.
pub(super) async fn lock_and_find_duplicate(
    target: &Target,
    txn: &Txn,
    locking: &RowLocking,
    mut keys: Vec<Bytes>,
    others: Vec<Bytes>,
    parent_keys: &[Bytes],
) -> SqlResult<Option<usize>> {
    let new_count = keys.len();
    keys.extend(others);
    let lock = RowLock { absent: true, ..locking.request(RowLockMode::KeyWrite, OnLocked::Wait) };
    let rows = txn.lock_written(&keys, &lock, parent_keys).await?;

    for (at, (key, row)) in keys[..new_count].iter().zip(&rows).enumerate() {
        let Some(value) = &row.value else { continue };
        check_duplicate(txn, key, row)?;
        if let Some(index) = target.index_of(key) {
            check_duplicate(txn, &index.row_key(key, value)?, row)?;
        }
        return Ok(Some(at));
    }

    if locking.isolation.keeps_snapshot() {
        txn.prepare_insert(&keys[..new_count], &rows[..new_count]).await?;
    }
    Ok(None)
}

fn duplicate_error(target: &Target, txn: &Txn, (key, row_key): &(Bytes, Bytes)) -> SqlError {
    match txn.own(row_key).flatten().and_then(|value| target.codec.decode_keeping_pointers(row_key, &value).ok()) {
        Some(row) => duplicate_key_error(target, key, &row),
        None => target.duplicate_key(key),
    }
}
