//! Savepoints: a transaction undoes its writes and releases its row locks since a point.

use crate::{Error, Txn, client::write::buffer};

/// A point that a transaction can roll back to ([`Txn::roll_back_to`]). While it is held, overwritten values are
/// retained.
#[derive(Clone, Debug)]
pub struct Savepoint {
    pub(crate) buffer_savepoint: buffer::BufferSavepoint,
    pub(crate) lock_request_count: usize,
    /// The most bytes that the writes before the savepoint take of the `WriteQuota`.
    max_quota_charge: u64,
}

/// A savepoint for row locks only: the locks taken after it can be released. The default is the transaction's start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LockPlace(pub(crate) usize);

impl Txn {
    /// Creates a savepoint for [`Txn::roll_back_to`].
    pub fn savepoint(&self) -> Savepoint {
        let mut state = self.inner.state.lock();
        Savepoint {
            buffer_savepoint: state.buffer.savepoint(),
            lock_request_count: state.lock_request_count(),
            max_quota_charge: state.max_quota_charge(),
        }
    }

    /// Undoes the writes and releases the row locks since `savepoint`, which stays valid. The snapshot does not change.
    /// Rows whose writes were already sent to the stores (spilled) stay locked. An error ends the transaction.
    pub async fn roll_back_to(&self, savepoint: &Savepoint) -> Result<(), Error> {
        let has_spilled = {
            let mut state = self.inner.state.lock();
            state.buffer.roll_back_to(&savepoint.buffer_savepoint);
            state.refund_write_quota(savepoint.max_quota_charge);
            // The caller has seen the rows that it now unlocks, unless they are those of a speculation.
            if !self.is_speculating && state.lock_request_count() > savepoint.lock_request_count {
                self.record_read_after_lock_requests(savepoint.lock_request_count);
            }
            state.spill_state.is_some()
        };

        if has_spilled {
            self.roll_back_spilled(savepoint.buffer_savepoint.mark.generation()).await?;
        }

        // The locks are released last, once the writes that they protect are undone.
        self.restore_locks(LockPlace(savepoint.lock_request_count)).await;
        Ok(())
    }

    /// Returns a marker that separates the row locks taken so far from later ones, for [`Txn::unlock_rows`]. Unlike a
    /// savepoint, it cannot undo writes.
    pub fn lock_place(&self) -> LockPlace {
        LockPlace(self.inner.state.lock().lock_request_count())
    }

    /// Releases the row locks taken since `place`, and restores the modes that the other locks had at that point.
    pub async fn restore_locks(&self, place: LockPlace) {
        let (released, downgrade) = {
            let mut state = self.inner.state.lock();
            // The locks that a speculative statement has only noted are counted after the requested ones.
            let deferred_count = place.0.saturating_sub(state.locks.request_count());
            if let Some(log) = &mut state.speculative_statement_log {
                log.truncate_locks(deferred_count);
            }

            let released = state.locks.take_locks_requested_since(place.0);
            let downgrade = state.locks.undo_upgrades_since(place.0);
            // A speculation that is undone has shown none of its rows.
            if !self.is_speculating {
                state.track_unlocked_rows_as_reads(
                    released.values().chain(downgrade.keys_by_store_and_mode.values()).flatten(),
                );
            }
            (released, downgrade)
        };
        self.inner.client.release_and_downgrade_locks(self.inner.start_ts, released, downgrade).await;
    }
}
