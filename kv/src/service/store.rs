//! The interface between the kv service and a store of regions. `raftstore`'s handle implements it. Tests use an
//! in-memory implementation that applies proposals at once.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use proto::{Batch, Epoch, KeyRange, LogIndex, Region, RegionId, StoreId, Timestamp, wire::RegionError};
use raftstore::{
    ProposeError, RegionSnapshot, ReplicaStatus, ReplicaView, StoreHandle, Target,
    debt::RegionDebt,
    engine::{EngineError, Observer, Snapshot, SortedRecords},
};

use crate::Replication;

/// A store that holds replicas of regions.
#[async_trait]
pub trait RegionStore: Send + Sync + 'static {
    /// Returns a current snapshot without waiting. Returns `None` if the leader lease has expired; use
    /// [`RegionStore::snapshot`] then.
    fn try_snapshot(&self, target: &Target) -> Option<Result<RegionSnapshot, RegionError>>;
    /// Returns the region if this store holds its leader lease now. The engine then has all of the region's
    /// acknowledged writes.
    fn leased(&self, target: &Target) -> Option<Arc<Region>>;
    /// Returns since when this store has led the region's keys.
    fn tenure(&self, region: RegionId) -> raftstore::Tenure;
    /// Ends or postpones the hibernation of a region that this store leads, so that the lease is renewed.
    fn keep_awake(&self, _target: &Target) {}
    /// Registers `observer`, which is notified of every later change to the store's data.
    fn observe(&self, observer: Arc<dyn Observer>);
    /// Returns a current snapshot: at once under the lease, otherwise after a ReadIndex.
    async fn snapshot(&self, target: &Target) -> Result<RegionSnapshot, RegionError>;
    /// Waits until this store's replica knows the region's leader and is not merging, or until the replica is removed.
    async fn settled(&self, region: RegionId);
    /// Returns a snapshot for a follower read at `at`, from this store's replica. Returns `None` unless the replica is
    /// known to have all commits up to `at`.
    fn past_snapshot(&self, target: &Target, at: Timestamp) -> Option<RegionSnapshot>;
    /// Returns the state and applied index of this store's replica, if it can be read in the target's epoch.
    fn applied(&self, target: &Target) -> Option<(Arc<ReplicaView>, LogIndex)>;
    /// Returns a snapshot of this store's replica, which need not lead, if it has applied `index`.
    fn applied_snapshot(&self, target: &Target, index: LogIndex) -> Option<RegionSnapshot>;
    /// Waits until this store's replica has applied `index`, or is removed.
    async fn wait_applied(&self, region: RegionId, index: LogIndex);
    /// Sends the delayed entries and the commit index of `regions` to their followers on `store` at once.
    fn send_commit_index(&self, store: StoreId, regions: Vec<RegionId>);
    /// Returns the regions that this store leads and that are not hibernating.
    fn led_awake(&self) -> Vec<Arc<Region>>;
    /// Allows follower reads at `ts` in `regions`, on each replica that has caught up with this leader's current
    /// applied index. Regions whose leader lease this store has lost are skipped.
    ///
    /// The caller guarantees that every write that is visible at `ts` has already been applied here.
    fn resolve(&self, ts: Timestamp, regions: Vec<(RegionId, Epoch)>);
    /// Replicates and applies a batch. If `target.term` is set, the batch is only proposed in that term, because it was
    /// computed under that leader's latches.
    ///
    /// Completes when the batch is applied here, or when this store has lost the leadership of that term. An
    /// implementation must not give up earlier, not even with [`ProposeError::Unknown`], because the caller releases
    /// its latches on completion.
    async fn propose(&self, target: &Target, batch: Batch) -> Result<(), ProposeError>;
    /// Roughly the bytes that a range takes on this store's disk.
    fn approximate_bytes(&self, range: &KeyRange) -> Result<u64, EngineError>;
    /// Returns how far the state engines of a region's stores are behind the writes.
    fn region_debt(&self, _region: RegionId) -> RegionDebt {
        RegionDebt::default()
    }
    /// Reports that the engine has failed a read of `region`. Returns whether another replica may serve it soon.
    fn read_failed(&self, _region: RegionId) -> bool {
        false
    }
    /// Returns how far a region's log is replicated, or `None` if this store does not lead it.
    fn replication(&self, region: RegionId) -> Option<Replication>;
    /// Builds a file for [`Batch::ingest`].
    fn sorted_file(&self, records: &SortedRecords<'_>) -> Result<Bytes, EngineError>;
    /// Returns the current status of all replicas, and an engine snapshot taken afterwards. Checks no leader lease, and
    /// wakes no hibernating region.
    async fn look(&self) -> (Vec<ReplicaStatus>, Arc<dyn Snapshot>);
    /// Returns the last published state of all replicas. A replica publishes a change before it sends a message.
    fn replica_views(&self) -> Vec<Arc<ReplicaView>>;
    /// Returns the last published state of the region's replica, if this store has one.
    fn replica_view(&self, region: RegionId) -> Option<Arc<ReplicaView>>;
    /// Returns a snapshot of the engine, without checking any region's leadership.
    fn engine_snapshot(&self) -> Arc<dyn Snapshot>;
}

#[async_trait]
impl RegionStore for StoreHandle {
    fn tenure(&self, region: RegionId) -> raftstore::Tenure {
        StoreHandle::tenure(self, region)
    }

    fn read_failed(&self, region: RegionId) -> bool {
        StoreHandle::read_failed(self, region)
    }
    fn leased(&self, target: &Target) -> Option<Arc<Region>> {
        StoreHandle::leased(self, target)
    }
    fn keep_awake(&self, target: &Target) {
        StoreHandle::keep_awake(self, target);
    }
    fn observe(&self, observer: Arc<dyn Observer>) {
        StoreHandle::observe(self, observer);
    }
    fn approximate_bytes(&self, range: &KeyRange) -> Result<u64, EngineError> {
        StoreHandle::approximate_bytes(self, range)
    }
    fn region_debt(&self, region: RegionId) -> RegionDebt {
        StoreHandle::region_debt(self, region)
    }
    fn replication(&self, region: RegionId) -> Option<Replication> {
        let ReplicaStatus { committed, progress, .. } = self.status(region)?;
        let following = progress.iter().filter(|peer| peer.active && !peer.needs_snapshot);
        Some(Replication { committed, replicated: following.map(|peer| peer.matched).min()? })
    }
    fn sorted_file(&self, records: &SortedRecords<'_>) -> Result<Bytes, EngineError> {
        StoreHandle::sorted_file(self, records)
    }
    fn try_snapshot(&self, target: &Target) -> Option<Result<RegionSnapshot, RegionError>> {
        StoreHandle::try_snapshot(self, target)
    }
    async fn snapshot(&self, target: &Target) -> Result<RegionSnapshot, RegionError> {
        StoreHandle::snapshot(self, target).await
    }
    async fn settled(&self, region: RegionId) {
        StoreHandle::settled(self, region).await;
    }
    fn past_snapshot(&self, target: &Target, at: Timestamp) -> Option<RegionSnapshot> {
        StoreHandle::past_snapshot(self, target, at)
    }
    fn applied(&self, target: &Target) -> Option<(Arc<ReplicaView>, LogIndex)> {
        StoreHandle::applied(self, target)
    }
    fn applied_snapshot(&self, target: &Target, index: LogIndex) -> Option<RegionSnapshot> {
        StoreHandle::applied_snapshot(self, target, index)
    }
    async fn wait_applied(&self, region: RegionId, index: LogIndex) {
        StoreHandle::wait_applied(self, region, index).await;
    }
    fn send_commit_index(&self, store: StoreId, regions: Vec<RegionId>) {
        StoreHandle::send_commit_index(self, store, regions);
    }
    fn led_awake(&self) -> Vec<Arc<Region>> {
        StoreHandle::led_awake(self)
    }
    fn resolve(&self, ts: Timestamp, regions: Vec<(RegionId, Epoch)>) {
        StoreHandle::resolve(self, ts, regions);
    }
    async fn propose(&self, target: &Target, batch: Batch) -> Result<(), ProposeError> {
        StoreHandle::propose(self, target, batch).await
    }
    async fn look(&self) -> (Vec<ReplicaStatus>, Arc<dyn Snapshot>) {
        StoreHandle::look(self).await
    }
    fn replica_views(&self) -> Vec<Arc<ReplicaView>> {
        self.views()
    }
    fn replica_view(&self, region: RegionId) -> Option<Arc<ReplicaView>> {
        self.status(region).map(|status| status.view)
    }
    fn engine_snapshot(&self) -> Arc<dyn Snapshot> {
        StoreHandle::engine_snapshot(self)
    }
}
