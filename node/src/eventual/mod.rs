//! The eventually consistent namespaces of the public KV service. This node timestamps each write and queues it on its
//! own disk. A background task later writes it to the replicated regions.
//!
//! ```text
//!   write ──▶ stamp ──▶ queue, synced here ──▶ answer            get ──▶ the later of: queue, this store's replica
//!                          │ in the background, retried until done                      (no replica here: the leader)
//!                          ▼
//!              a transaction that overwrites older values (`kv::space::Namespaces::merge`)
//! ```
//!
//! A write stays in the queue after that transaction, until this store's replica has it. The replica may lag, or still
//! hold it as a lock, and a read would then lose a value that it had found before.
//!
//! A write needs no quorum, leader or PD. Neither does a read, if this store has a replica of the key. A queued write
//! survives a restart of this node, but not the loss of its disk. Of two writes of a key, the one with the later
//! timestamp wins on all nodes. Timestamps are the node's estimate of PD's physical time, so a wrong wall clock gains
//! at most half a second, unless the machine has rebooted and has not heard from PD since.

pub mod queue;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use kv::{
    Clock, Error, Namespaces, SpaceError,
    mvcc::{MvccError, Reader},
    space::{
        self, Change, Namespace, keys,
        lww::{Stamp, StampedWrite},
    },
};
use parking_lot::Mutex;
use proto::{Cf, Timestamp};
use raftstore::{
    StoreHandle,
    engine::{Engine, EngineError, Snapshot, WriteBatch, WriteOp},
};
use tokio::sync::watch;

use crate::pd::ClusterClock;
use queue::{Queue, QueueFull, WriteId};

/// The pause before retrying to flush queued writes to regions that were unreachable.
const AGAIN_AFTER: Duration = Duration::from_millis(200);

/// The time that this store's replicas get to apply flushed writes, before they are looked for there.
const REPLICA_DELAY: Duration = Duration::from_millis(100);

/// This node's durable queue of writes to eventually consistent namespaces, and the reads and writes that use it.
pub struct EventualWriter {
    engine: Arc<dyn Engine>,
    store: StoreHandle,
    spaces: Namespaces,
    clock: Arc<dyn Clock>,
    time: Arc<ClusterClock>,
    queue: Mutex<Queue>,
    /// Counts accepted writes. A change wakes the background task (`carry`) that flushes the queue to the regions.
    accepted_writes: watch::Sender<u64>,
    /// Counts flushed batches. A change wakes the part of that task which removes their writes from the queue.
    flushed_batches: watch::Sender<u64>,
}

fn corruption_error(e: EngineError) -> SpaceError {
    SpaceError::Kv(Error::Corrupt(e.to_string()))
}

impl EventualWriter {
    /// Opens the queue, with the writes that an earlier process left on disk.
    pub fn open(
        engine: Arc<dyn Engine>,
        store: StoreHandle,
        spaces: Namespaces,
        clock: Arc<dyn Clock>,
        time: Arc<ClusterClock>,
    ) -> Result<EventualWriter, EngineError> {
        let mut queue = Queue::default();
        let snapshot = engine.snapshot();
        let (first, end) = queue::record_keys();
        let mut cursor = snapshot.cursor(Cf::Meta, &first, &end);
        let mut has_record = cursor.seek_to_first()?;
        while has_record {
            let record = Bytes::copy_from_slice(cursor.value());
            queue.restore_write(cursor.key(), record).map_err(EngineError::Corrupt)?;
            has_record = cursor.next()?;
        }

        if let Some(stamp) = snapshot.get(Cf::Meta, &queue::stamp_key())? {
            queue.restore_stamp(stamp).map_err(EngineError::Corrupt)?;
        }
        drop(cursor);

        Ok(EventualWriter {
            engine,
            store,
            spaces,
            clock,
            time,
            queue: Mutex::new(queue),
            accepted_writes: watch::Sender::new(0),
            flushed_batches: watch::Sender::new(0),
        })
    }

    /// Adds `changes` to this node's write queue, and syncs them to the local disk. They are replicated later.
    pub fn write(&self, namespace: &Namespace, changes: &[Change]) -> Result<(), SpaceError> {
        space::check_changes(changes)?;

        // Sync while holding the lock, so that readers see only durable writes, and records are written in timestamp
        // order.
        let mut queue = self.queue.lock();
        let stamped = queue.stamp(namespace.id, changes, self.time.physical_ms(), self.store.store());
        let full =
            |QueueFull| Error::Unavailable("the queue of eventual writes is full: its regions can't be reached".into());
        let stamped = stamped.map_err(full)?;

        let put = |(key, value): (Bytes, Bytes)| WriteOp::Put(Cf::Meta, key, value);
        let replaced = queue.replaced().into_iter().map(|key| WriteOp::Delete(Cf::Meta, key));
        let ops = replaced.chain(stamped.iter().map(|a| put(a.record.clone()))).collect();
        self.engine.write(WriteBatch { ops }).and_then(|()| self.engine.sync()).map_err(corruption_error)?;
        queue.accept(stamped);
        drop(queue);

        self.accepted_writes.send_modify(|n| *n += 1);
        Ok(())
    }

    /// Returns the values of the keys, in the requested order; they may be stale. If this node still has a queued write
    /// for a key, the newer of that write and the replicated value is returned.
    pub async fn get(&self, namespace: &Namespace, requested_keys: &[Bytes]) -> Result<Vec<Option<Bytes>>, SpaceError> {
        space::check_keys(requested_keys)?;
        let mut values = Vec::with_capacity(requested_keys.len());
        for key in requested_keys {
            // Read the write queue before the region. A write that leaves the queue between the two reads is then found
            // in the region.
            let queued_write = self.queue.lock().get(&(namespace.id, key.clone())).cloned();
            let stored = match self.read_local(&keys::encode(namespace.id, key))? {
                Some(stored) => stored,
                None => self.spaces.stored(namespace, std::slice::from_ref(key)).await?.pop().flatten(),
            };
            let stored = stored.map(decode).transpose()?;

            let newest = match queued_write {
                Some(queued_write) if queued_write.beats(stored.as_ref()) => Some(queued_write),
                _ => stored,
            };
            values.push(newest.and_then(|w| w.value));
        }
        Ok(values)
    }

    /// Reads `key` from this store's replica. Returns `None` if the store has no replica of it.
    fn read_local(&self, key: &Bytes) -> Result<Option<Option<Bytes>>, SpaceError> {
        let replica = self.store.statuses().into_iter().find(|s| s.view.region.range.contains(key));
        let replica = replica.filter(|replica| !self.store.is_quarantined(&replica.view.region.range));
        let Some(replica) = replica else { return Ok(None) };

        let snapshot = self.engine.snapshot();
        if !can_read_locally(&*snapshot, replica.view.region.id, key).map_err(corruption_error)? {
            return Ok(None);
        }

        Reader::new(&*snapshot)
            .get(key, Timestamp::MAX)
            .map(Some)
            .map_err(|fault| SpaceError::Kv(Error::Corrupt(fault.to_string())))
    }

    /// Returns one page of a scan's results. Writes that are still in this node's queue are not included.
    pub async fn scan(&self, namespace: &Namespace, query: &space::ScanQuery) -> Result<space::SpacePage, SpaceError> {
        // Read the values even for a keys-only scan, because a deletion is stored as a value (a tombstone).
        let records = space::ScanQuery { keys_only: false, ..query.clone() };
        let page = self.spaces.scan_stored(namespace, &records).await?;

        let mut rows = Vec::with_capacity(page.rows.len());
        for (key, record) in page.rows {
            if let Some(value) = decode(record)?.value {
                rows.push((key, if query.keys_only { Bytes::new() } else { value }));
            }
        }
        Ok(space::SpacePage { rows, ..page })
    }

    /// Flushes this node's queue of eventually consistent writes to the replicated regions. Runs until the node stops.
    pub async fn carry(self: Arc<Self>) {
        futures::join!(self.flush_writes(), self.remove_arrived_writes());
    }

    async fn flush_writes(&self) {
        let mut accepted = self.accepted_writes.subscribe();
        let mut failing = false;
        loop {
            accepted.borrow_and_update();
            let Some(batch) = self.queue.lock().next_batch() else {
                // This cannot fail, because `self` owns the sender.
                let _ = accepted.changed().await;
                continue;
            };

            match self.spaces.merge(batch.namespace_id, &batch.writes).await {
                Ok(()) => {
                    failing = false;
                    self.queue.lock().mark_flushed(batch);
                    self.flushed_batches.send_modify(|n| *n += 1);
                }
                Err(error) => {
                    if !std::mem::replace(&mut failing, true) {
                        tracing::warn!(%error, "eventual writes wait");
                    }
                    self.clock.sleep(AGAIN_AFTER).await;
                }
            }
        }
    }

    /// Removes writes from the queue once this node's reads find them without it. A crash before that loses none.
    async fn remove_arrived_writes(&self) {
        let mut flushed_batches = self.flushed_batches.subscribe();
        loop {
            flushed_batches.borrow_and_update();
            let flushed = self.queue.lock().next_flushed();
            if flushed.is_empty() {
                // This cannot fail, because `self` owns the sender.
                let _ = flushed_batches.changed().await;
                continue;
            }

            self.clock.sleep(REPLICA_DELAY).await;
            if let Err(error) = self.remove(self.arrived(flushed)) {
                tracing::error!(%error, "carried writes stay in the queue of eventual writes");
                self.clock.sleep(AGAIN_AFTER).await;
            }
        }
    }

    /// Returns those of the flushed writes that this store's replicas have, or of whose keys it has no replica.
    fn arrived(&self, flushed: Vec<WriteId>) -> Vec<WriteId> {
        let mut regions = Vec::from_iter(self.store.statuses().into_iter().map(|status| status.view.region.clone()));
        regions.retain(|region| !self.store.is_quarantined(&region.range));
        regions.sort_by(|a, b| a.range.start.cmp(&b.range.start));
        let snapshot = self.engine.snapshot();

        let mut arrived = Vec::new();
        let mut lagging_regions = BTreeSet::new();
        for ((namespace_id, key), stamp) in flushed {
            let stored_key = keys::encode(namespace_id, &key);
            let write = ((namespace_id, key), stamp);
            let earlier_regions = &regions[..regions.partition_point(|region| region.range.start <= stored_key)];
            let Some(region) = earlier_regions.iter().rfind(|region| region.range.contains(&stored_key)) else {
                arrived.push(write);
                continue;
            };
            if lagging_regions.contains(&region.id) {
                continue;
            }

            match write_visibility(&*snapshot, region.id, &stored_key, stamp) {
                // A read of a damaged key fails too, whatever the queue has.
                Ok(WriteVisibility::Readable) | Err(_) => arrived.push(write),
                Ok(WriteVisibility::Locked) => {
                    // The commit may have left this lock behind. The read of another flush resolves it.
                    self.queue.lock().flush_again(write);
                    self.accepted_writes.send_modify(|n| *n += 1);
                }
                Ok(WriteVisibility::Missing) => _ = lagging_regions.insert(region.id),
            }
        }
        arrived
    }

    fn remove(&self, arrived: Vec<WriteId>) -> Result<(), EngineError> {
        if arrived.is_empty() {
            return Ok(());
        }

        let (deleted_keys, stamp) = self.queue.lock().remove(arrived);
        let mut ops = vec![WriteOp::Put(Cf::Meta, queue::stamp_key(), stamp)];
        ops.extend(deleted_keys.into_iter().map(|key| WriteOp::Delete(Cf::Meta, key)));
        // No sync is needed. If a crash brings these queued writes back, they are flushed to the regions again, which
        // changes nothing.
        self.engine.write(WriteBatch { ops })
    }

    /// Returns whether all accepted writes have left this node's queue.
    pub fn is_idle(&self) -> bool {
        self.queue.lock().is_empty()
    }
}

/// What a read of a replica sees of a flushed write.
enum WriteVisibility {
    Readable,
    Locked,
    Missing,
}

/// Looks for the write with `stamp`, or a later one, in this store's replica of `region`.
fn write_visibility(
    snapshot: &dyn Snapshot,
    region: proto::RegionId,
    key: &[u8],
    stamp: Stamp,
) -> Result<WriteVisibility, SpaceError> {
    // A replica that is installing a Raft snapshot may be behind afterwards.
    if !can_read_locally(snapshot, region, key).map_err(corruption_error)? {
        return Ok(WriteVisibility::Missing);
    }

    let reader = Reader::new(snapshot);
    let corrupt = |fault: MvccError| SpaceError::Kv(Error::Corrupt(fault.to_string()));
    let stored = reader.get(key, Timestamp::MAX).map_err(corrupt)?.map(decode).transpose()?;
    if stored.is_some_and(|stored| stored.stamp >= stamp) {
        return Ok(WriteVisibility::Readable);
    }
    Ok(if reader.lock(key).map_err(corrupt)?.is_some() { WriteVisibility::Locked } else { WriteVisibility::Missing })
}

fn decode(record: Bytes) -> Result<StampedWrite, SpaceError> {
    let decoded = StampedWrite::decode(record);
    decoded.ok_or_else(|| SpaceError::Kv(Error::Corrupt("a value of an eventual namespace does not decode".into())))
}

/// Returns whether `key` can be read from this store's replica of `region`: the replica exists in the engine snapshot,
/// covers the key, and is not in the middle of installing a Raft snapshot.
fn can_read_locally(snapshot: &dyn Snapshot, region: proto::RegionId, key: &[u8]) -> Result<bool, EngineError> {
    let half_taken = snapshot.get(Cf::Meta, &raftstore::keys::snapshot_key(region))?.is_some();
    let Some(record) = snapshot.get(Cf::Meta, &raftstore::keys::region_key(region))? else { return Ok(false) };
    let region = raftstore::keys::decode_region(&record).map_err(|e| EngineError::Corrupt(e.to_string()))?;
    Ok(!half_taken && region.range.contains(key))
}
