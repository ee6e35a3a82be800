//! Records the reads of serializable transactions, and of the reads by key that stand for one.

use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use proto::KeyRange;

use crate::{
    Client, Error, Txn,
    concurrency::{conflicts::OpenTxnPhase, read_set::prefix_range},
};

/// The pause between the requests to PD that fetch timestamps for latest-version reads (`track_latest_read`). All reads
/// within one pause share a timestamp.
const READ_TIMESTAMP_BATCH_INTERVAL: Duration = Duration::from_millis(10);

impl Txn {
    /// Returns whether the transaction records its reads, to validate them at commit.
    pub fn is_serializable(&self) -> bool {
        self.inner.state.lock().tracked_reads.is_some()
    }

    /// Returns whether the transaction is serializable and has read `key`, alone or in a range.
    pub fn has_read(&self, key: &Bytes) -> bool {
        self.inner.state.lock().tracked_reads.as_ref().is_some_and(|reads| reads.contains(key))
    }

    /// Adds `keys` to a serializable transaction's read set, as if it had just read them. Can fail with
    /// [`Error::ReadConflict`], like a real read.
    pub fn track_reads(&self, keys: &[Bytes]) -> Result<(), Error> {
        let mut state = self.inner.state.lock();
        if state.tracked_reads.is_none() {
            return Ok(());
        }
        keys.iter().try_for_each(|key| self.track_range(&mut state, &prefix_range(key)))
    }

    /// Forbids placing this serializable transaction earlier in the serial order than its commit timestamp. It then
    /// fails if any of its reads has changed. Use this for writes that affect readers of other keys, such as a schema
    /// change.
    pub fn keep_commit_order(&self) {
        if let Some(reads) = &mut self.inner.state.lock().tracked_reads {
            reads.may_serialize_earlier = false;
        }
    }

    /// Turns a serializable transaction's snapshot into a safe snapshot: its reads can no longer fail with
    /// [`Error::ReadConflict`], and conflicting writers fail instead. Returns `false` if it is too late, because such a
    /// writer has already been allowed to commit.
    pub fn make_snapshot_safe(&self) -> bool {
        let state = self.inner.state.lock();
        let Some(reads) = &state.tracked_reads else { return true };
        reads.read_set.lock().phase = OpenTxnPhase::SafeSnapshot;
        !self
            .client()
            .inner
            .serializable_conflicts
            .snapshot_misses_reordered_write(self.first_snapshot(), &KeyRange::default())
    }
}

impl Client {
    /// Records a serializable read of `key` by [`Client::get_latest`]; call it before the read. That read has no
    /// timestamp, so a background task fetches a timestamp from PD to place it in the serial order.
    pub fn track_latest_read(&self, key: &[u8]) {
        if !self.inner.serializable_conflicts.record_read_awaiting_ts(key) {
            return;
        }

        let client = self.clone();
        let task = async move {
            // Reads are set aside before PD is asked, so that their timestamp is later than all of them.
            while client.inner.serializable_conflicts.batch_reads_for_next_timestamp() {
                if let Ok(position) = client.timestamp().await {
                    client.inner.serializable_conflicts.assign_ts_to_staged_reads(position);
                }
                client.inner.clock.sleep(READ_TIMESTAMP_BATCH_INTERVAL).await;
            }
        };
        self.inner.spawner.spawn(task.boxed());
    }
}
