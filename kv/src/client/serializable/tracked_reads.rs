//! Records a serializable transaction's reads in the conflict tracker, and gives them a position in the serial order
//! when the transaction ends.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use proto::{KeyRange, Timestamp};

use crate::{
    Client, Error,
    concurrency::{
        conflicts::{OpenTxnPhase, ReadSet, commit_ts_upper_bound},
        read_set::{ReadSpans, prefix_range},
    },
    planted::Planted,
};

/// The read set of one serializable transaction, registered with the node's conflict tracker. If it is dropped without
/// [`TrackedReads::unregister`], the tracker assumes that the transaction has committed.
pub(crate) struct TrackedReads {
    client: Client,
    start_ts: Timestamp,
    pub(super) read_set: Arc<Mutex<ReadSet>>,
    /// The key ranges that constraint checks have read. These checks use a newer snapshot than the transaction's own,
    /// and rely on row locks to keep the rows unchanged until the commit.
    pub(in crate::client) constraint_reads: ReadSpans,
    /// The key ranges of the writes that the transaction sent to the stores before its commit. Filled in at commit.
    pub(in crate::client) spilled_write_spans: ReadSpans,
    /// Whether the transaction may still commit if its reads have changed, by taking an earlier place in the serial
    /// order (`reorder.rs`).
    pub(in crate::client) may_serialize_earlier: bool,
}

impl TrackedReads {
    /// Registers a serializable transaction with the node's conflict tracker. Returns `None` if the tracker has already
    /// evicted writes that are concurrent with `start_ts`. The transaction must then begin again.
    pub(crate) fn register_txn(client: Client, start_ts: Timestamp) -> Option<Box<Self>> {
        let reads = Box::new(TrackedReads {
            client,
            start_ts,
            read_set: Arc::default(),
            constraint_reads: ReadSpans::default(),
            spilled_write_spans: ReadSpans::default(),
            may_serialize_earlier: true,
        });
        reads.set_snapshot(start_ts).then_some(reads)
    }

    /// Sets the transaction's snapshot; call it before the first read. Returns `false` if the conflict tracker has
    /// already evicted writes that are concurrent with `snapshot`. The caller must then take a newer one.
    pub(in crate::client) fn set_snapshot(&self, snapshot: Timestamp) -> bool {
        self.client.inner.serializable_conflicts.register_txn(self.start_ts, &self.read_set, snapshot)
    }

    /// Adds a read of `range` at `read_ts` to the read set. `read_ts` is `None` for a new snapshot whose timestamp is
    /// not fetched yet.
    ///
    /// Fails with [`Error::ReadConflict`] if the read would miss a write of a transaction that precedes this one in the
    /// serial order.
    pub(in crate::client) fn add_range(&mut self, range: &KeyRange, read_ts: Option<Timestamp>) -> Result<(), Error> {
        let mut set = self.read_set.lock();
        let snapshot = set.snapshot;
        // Only constraint checks read at a later snapshot.
        if read_ts.is_none_or(|ts| ts > snapshot) {
            self.constraint_reads.add(range);
            return Ok(());
        }

        // The read is recorded before the notices are checked, so that it and a concurrent notice cannot miss each
        // other.
        set.spans.add(range);
        drop(set);
        if self.client.inner.serializable_conflicts.snapshot_misses_reordered_write(snapshot, range)
            && !self.client.has_planted_bug(Planted::IgnoreNotices)
        {
            return Err(Error::ReadConflict { key: range.start.clone() });
        }
        Ok(())
    }

    /// Adds a read of `key` to the read set; see `add_range`.
    pub(crate) fn add_key(&mut self, key: &[u8], read_ts: Option<Timestamp>) -> Result<(), Error> {
        self.add_range(&prefix_range(key), read_ts)
    }

    /// Adds rows that were read under row locks to the read set. Call it before the locks are released.
    pub(in crate::client) fn add_locked_rows<'k>(&self, keys: impl Iterator<Item = &'k Bytes>) {
        let mut set = self.read_set.lock();
        for key in keys {
            set.spans.add_key(key);
        }
    }

    /// Removes `key` from the read set, because its prewrite checks it for changes anyway. See
    /// [`ReadSpans::remove_key`].
    pub(crate) fn remove_key(&self, key: &Bytes) {
        self.read_set.lock().spans.remove_key(key);
    }

    /// Returns whether the transaction has read `key` at its own snapshot, alone or as part of a range.
    pub(crate) fn contains(&self, key: &Bytes) -> bool {
        self.read_set.lock().spans.contains(key)
    }

    /// Records that the transaction starts to commit its writes. Returns the key ranges it has read, for validation.
    pub(in crate::client) fn begin_commit(&mut self) -> ReadSpans {
        let mut set = self.read_set.lock();
        let spans = set.spans.clone();
        let snapshot = set.snapshot;
        set.phase = OpenTxnPhase::Committing;
        set.spans.union_with(&self.constraint_reads);
        set.spans.union_with(&self.spilled_write_spans);
        drop(set);

        // A transaction that may have missed the writes of a reordered one must not itself move earlier in the serial
        // order.
        self.may_serialize_earlier &=
            !self.client.inner.serializable_conflicts.reads_may_miss_reordered_writes(snapshot, &spans);
        spans
    }

    /// Reports the transaction's end to the node's conflict tracker. `position` is its commit timestamp, or an upper
    /// bound on it. `None` means that the transaction will never commit.
    pub(in crate::client) fn unregister(&self, position: Option<Timestamp>) {
        let position = position.filter(|_| !self.client.has_planted_bug(Planted::ForgetCommittedReads));
        let committed = position.map(|position| (position, self.read_set.lock().spans.to_span_list()));
        self.client.inner.serializable_conflicts.unregister_txn(self.start_ts, committed);
    }
}

impl Drop for TrackedReads {
    fn drop(&mut self) {
        // If the conflict tracker still holds a reference, `unregister` was not called. Assume that the transaction has
        // committed.
        if Arc::strong_count(&self.read_set) > 1 {
            let ReadSet { snapshot, phase, .. } = *self.read_set.lock();
            // A writer counts at the latest timestamp at which it can have committed, and a reader at its snapshot.
            let position = if phase == OpenTxnPhase::Committing {
                let last_timestamp = self.client.inner.newest_pd_timestamp.lock().0;
                commit_ts_upper_bound(last_timestamp)
            } else {
                snapshot
            };
            self.unregister(Some(position));
        }
    }
}
