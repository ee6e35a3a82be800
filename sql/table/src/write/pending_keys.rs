//! Keys that stand in a transaction's buffer, and that no store has been asked about yet. One request serves many rows.

use bytes::Bytes;
use catalog::error::{SqlError, SqlResult};
use kv::{OnLocked, RowLock, RowLockMode, Txn};

use super::{Certainty, RowLocking, Target, locking::check_duplicate, row_writer::duplicate_of};

/// Index entries after which a transaction must get the chance to spill. An inverted index can have thousands for one row.
const MAX_ENTRIES: usize = 200_000;

/// The unverified keys of one table.
#[derive(Default)]
pub struct PendingKeys {
    /// Unique keys that must have been free, in the order of their writes, each with the key of its row.
    new: Vec<(Bytes, Bytes)>,
    /// Index entries that only need a lock.
    locks: Vec<Bytes>,
    /// The keys are verified by [`Certainty::Read`].
    is_read: bool,
    /// For that read: the transaction before the first of `new`.
    before: Option<Txn>,
    /// Index entries that were written or removed, also those that need no check.
    pub(super) entries: usize,
}

impl PendingKeys {
    /// `is_read`: [`PendingKeys::verify`] will get [`Certainty::Read`].
    pub fn new(is_read: bool) -> Self {
        PendingKeys { is_read, ..PendingKeys::default() }
    }

    /// Nothing is to be verified.
    pub fn is_empty(&self) -> bool {
        self.new.is_empty() && self.locks.is_empty()
    }

    /// So many entries were written that it is time to verify and to make room.
    pub fn is_full(&self) -> bool {
        self.entries >= MAX_ENTRIES
    }

    /// Takes over the keys of a later statement. Both lists are for [`Certainty::Locked`].
    pub fn append(&mut self, later: PendingKeys) {
        self.new.extend(later.new);
        self.locks.extend(later.locks);
        self.entries += later.entries;
    }

    /// Notes a unique key right before it is written. The buffer alone decides about a key that the transaction has written before.
    pub(super) fn add_new(&mut self, txn: &Txn, key: &Bytes, row_key: &Bytes) {
        if self.is_read && self.before.is_none() {
            self.before = Some(txn.as_statement());
        }
        if txn.own(key).is_none() {
            self.new.push((key.clone(), row_key.clone()));
        }
    }

    pub(super) fn add_lock(&mut self, key: &Bytes) {
        self.locks.push(key.clone());
    }

    /// Locks or reads the keys, and forgets them. 23505 for the first new key that another row has; 40001 as [`check_duplicate`] says.
    pub async fn verify(&mut self, target: &Target, txn: &Txn, certainty: Certainty<'_>) -> SqlResult<()> {
        self.entries = 0;
        if self.is_empty() {
            return Ok(());
        }
        let PendingKeys { new, locks, before, .. } = std::mem::replace(self, PendingKeys::new(self.is_read));
        let keys = || Vec::from_iter(new.iter().map(|(key, _)| key.clone()));
        let duplicate = match (certainty, before) {
            (Certainty::AtCommit, _) | (Certainty::Read, None) => None,
            (Certainty::Read, Some(before)) => {
                Box::pin(before.get_many(&keys())).await?.iter().position(Option::is_some)
            }
            (Certainty::Locked(locking), _) => Box::pin(lock(target, txn, locking, keys(), locks)).await?,
        };
        duplicate.map_or(Ok(()), |at| Err(duplicate_error(target, txn, &new[at])))
    }
}

/// Returns the position of the first of `keys` that the stores have, even if the transaction's snapshot lacks it.
async fn lock(
    target: &Target,
    txn: &Txn,
    locking: &RowLocking,
    mut keys: Vec<Bytes>,
    others: Vec<Bytes>,
) -> SqlResult<Option<usize>> {
    let new = keys.len();
    keys.extend(others);
    let lock = RowLock { absent: true, ..locking.request(RowLockMode::KeyWrite, OnLocked::Wait) };
    let rows = txn.lock_written(&keys, &lock).await?;
    for (at, (key, row)) in keys[..new].iter().zip(&rows).enumerate() {
        let Some(value) = &row.value else { continue };
        check_duplicate(txn, key, row)?;
        if let Some(index) = target.index_of(key) {
            check_duplicate(txn, &index.row_key(key, value)?, row)?;
        }
        return Ok(Some(at));
    }
    if locking.isolation.keeps_snapshot() {
        txn.prepare_insert(&keys[..new], &rows[..new]).await?;
    }
    Ok(None)
}

fn duplicate_error(target: &Target, txn: &Txn, (key, row_key): &(Bytes, Bytes)) -> SqlError {
    match txn.own(row_key).flatten().and_then(|value| target.codec.decode(row_key, &value).ok()) {
        Some(row) => duplicate_of(target, key, &row),
        None => target.duplicate_key(key),
    }
}
