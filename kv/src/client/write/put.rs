//! Sets and deletes keys in a transaction's buffer, and tells what it has written.

use std::sync::Arc;

use bytes::Bytes;
use proto::KeyRange;

use super::{
    buffer::{Buffer, NEWEST_GENERATION},
    quota::WriteQuota,
};
use crate::{Error, Txn, client::commit::spill::state::SpillState, storage::mvcc::history::Entry};

impl Txn {
    /// Sets a key's value. The write is buffered until the commit.
    pub fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<(), Error> {
        self.write_to_buffer(|buffer| buffer.put(key.into(), value.into()))
    }

    /// Deletes a key. It is no error if the key does not exist.
    pub fn delete(&self, key: impl Into<Bytes>) -> Result<(), Error> {
        self.write_to_buffer(|buffer| buffer.delete(key.into()))
    }

    /// Sets a key that is only ever written together with another key, as an index entry is with its row. The other
    /// key's lock and conflict check protect both. So this key needs no lock, and other transactions' earlier writes of
    /// it cause no conflict.
    pub fn put_covered(&self, key: Bytes, value: Bytes) -> Result<(), Error> {
        self.write_to_buffer(|buffer| buffer.write_without_conflict_check(key, Some(value)))
    }

    /// Like [`Txn::put_covered`], for a piece of a value that may exceed the limit of the buffer. It does not count
    /// towards that limit, because the caller has the whole value in memory. Call [`Txn::make_room`] soon.
    pub fn put_chunk(&self, key: Bytes, value: Bytes) -> Result<(), Error> {
        self.write_to_buffer(|buffer| {
            buffer.exempt_from_limit(key.len() + value.len());
            buffer.write_without_conflict_check(key, Some(value))
        })
    }

    /// Deletes a key without a lock or conflict check of its own, such as an index entry; see [`Txn::put_covered`].
    pub fn delete_covered(&self, key: Bytes) -> Result<(), Error> {
        self.write_to_buffer(|buffer| buffer.write_without_conflict_check(key, None))
    }

    /// Deletes `key` because its row is moving; the caller writes the row under `new_key` next. Transactions that wait
    /// for the row can then follow it ([`Txn::follow_row`]). If `new_key` is `None`, they learn only that it has moved.
    pub fn delete_moved(&self, key: Bytes, new_key: Option<Bytes>) -> Result<(), Error> {
        self.write_to_buffer(|buffer| buffer.delete_for_primary_key_change(key, new_key))
    }

    /// Makes this transaction conflict with writers of the key, without changing it.
    pub fn lock(&self, key: impl Into<Bytes>) -> Result<(), Error> {
        self.write_to_buffer(|buffer| buffer.lock(key.into()))
    }

    /// Applies `change` to the write buffer. Fails if the transaction is read-only or has ended.
    pub(crate) fn write_to_buffer(&self, change: impl FnOnce(&mut Buffer) -> Result<(), Error>) -> Result<(), Error> {
        let mut state = self.inner.state.lock();
        if self.inner.read_only {
            return Err(Error::BadTimestamp("a transaction at a timestamp of the past is read-only".into()));
        }
        if state.has_ended {
            return Err(Error::Aborted);
        }

        // Each write is attributed to its statement, so that a statement can tell its own changes from those of nested
        // ones.
        state.buffer.record_writing_statement(self.statement_start.as_ref());
        if self.is_for_private_keys() {
            state.buffer.with_txn_private_writes(change)
        } else {
            change(&mut state.buffer)
        }
    }

    /// Returns whether the transaction has writes to `range` in memory. A pushed-down scan would miss them, so the
    /// caller must use a plain scan. Spilled writes do not count, because the stores see them.
    pub fn has_writes_in(&self, range: &KeyRange) -> bool {
        self.inner.state.lock().has_own_writes_in(range, self.visible_write_generation())
    }

    /// Returns whether the transaction may have written a key in `range`. It can be a false positive if the transaction
    /// has spilled writes to the stores.
    pub fn may_have_written(&self, range: &KeyRange) -> bool {
        let state = self.inner.state.lock();
        state.has_own_writes_in(range, NEWEST_GENERATION)
            || state.spill_state.as_ref().is_some_and(|spilled| spilled.may_have_spilled_in(range))
    }

    /// Returns the number of keys written so far.
    pub fn write_count(&self) -> usize {
        let state = self.inner.state.lock();
        state.buffer.len() + state.spill_state.as_ref().map_or(0, SpillState::spilled_key_count)
    }

    /// Returns the bytes of keys and values in the write buffer. Writes already sent to the stores (spilled) do not
    /// count.
    pub fn write_bytes(&self) -> usize {
        self.inner.state.lock().buffer.size_bytes()
    }

    /// Appends a write to the history of `key`, which the transaction must have written. `value` is `None` for a
    /// delete.
    ///
    /// The entry is undone with the writes since a savepoint. It counts towards the memory that [`Txn::make_room`]
    /// limits, but not towards the limits that fail with [`Error::TooLarge`].
    pub fn record_write(&self, key: Bytes, sequence: u64, value: Option<Bytes>) -> Result<(), Error> {
        self.write_to_buffer(|buffer| {
            buffer.append_write_history(key, Entry { sequence, value, ..Entry::default() });
            Ok(())
        })
    }

    /// Charges the transaction's writes to `quota` from now on. Spills and loads beyond it fail with
    /// [`Error::QuotaExceeded`]. Except in a commit, the transaction can then roll back to a savepoint and go on.
    pub fn set_write_quota(&self, quota: Arc<WriteQuota>) {
        self.inner.state.lock().write_quota = Some(quota);
    }
}
