//! The handle through which any thread uses a store. Reads under a lease bypass the store loop.
//!
//! The store's state machine (`StoreCore`) and the handles share an inbox, the table of pending requests, and each
//! replica's last published state. The store loop connects them: it takes the queued events, and publishes the results
//! ([`StoreHandle::answer`]) before it sends the resulting messages.

mod damage;
mod inbox;
mod receive;
mod shared;

use std::sync::{Arc, atomic::Ordering};

use prost::Message;
use proto::{
    Batch, Epoch, LogIndex, PD_REGION, Region, RegionId, StoreId, Timestamp,
    wire::{self, DiskRoom, RegionError},
};
use tokio::sync::watch;

use crate::{
    api::{AdminError, NewRegion, PeerChange, PeerProgress, ProposeError, RegionSnapshot, Target},
    clock::MonotonicClock,
    config::{Planted, StoreConfig},
    damage::Severity,
    debt::{LARGE_WRITES_STOP_DEBT, RegionDebt},
    effect::{AdminChange, AdminRequest, Effects, Event, ProposeRequest, ReplicaObservation, RequestOutcome},
    engine::{Engine, EngineError, Observer, Snapshot, SortedRecords},
    metrics::{Metrics, ReplicaGaugeSample},
    region::{ReplicaView, Role, merge::is_newer_epoch, message},
    snapshot::{MAX_INCOMING_SNAPSHOTS, SnapshotReceiver},
    verify::HashedReplica,
};
use inbox::InboxRejection;
pub use inbox::{together, wake_together};
use shared::PublishedReplica;
pub(crate) use shared::SharedStoreState;
pub use shared::{AppliedMerge, Leadership, Tenure};

/// The backoff suggested to a caller when the store's inbox is full.
const BUSY_BACKOFF_MS: u64 = 20;

/// A replica's state, for PD, administrators and tests.
#[derive(Clone, Debug)]
pub struct ReplicaStatus {
    /// The replica's region metadata, Raft role, term, known leader and lease.
    pub view: Arc<ReplicaView>,
    /// The replica's applied index when it was last published. The real one may already be higher.
    pub applied: LogIndex,
    /// The replica's commit index when it was last published. The real one may already be higher.
    pub committed: LogIndex,
    /// Every peer's progress, if the replica is the leader.
    pub progress: Vec<PeerProgress>,
}

/// The handle through which any thread proposes to, reads from and administers a store's regions. Cheap to clone.
#[derive(Clone)]
pub struct StoreHandle {
    shared: Arc<SharedStoreState>,
}

/// A guard owned by `StoreCore`, which fails all pending requests when it is dropped.
pub(crate) struct FailRequestsOnDrop(Arc<SharedStoreState>);

impl Drop for FailRequestsOnDrop {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl StoreHandle {
    /// Creates a handle to a store with these replicas, and the `FailRequestsOnDrop` for its `StoreCore`.
    pub(crate) fn new(
        config: Arc<StoreConfig>,
        engine: Arc<dyn Engine>,
        clock: Arc<dyn MonotonicClock>,
        replicas: Vec<ReplicaObservation>,
    ) -> (StoreHandle, FailRequestsOnDrop) {
        let shared = Arc::new(SharedStoreState::new(config, engine, clock, replicas));
        (StoreHandle { shared: shared.clone() }, FailRequestsOnDrop(shared))
    }

    /// The store's id.
    pub fn store(&self) -> StoreId {
        self.shared.config.store
    }

    /// Takes a current snapshot under the leader lease. `None` without a lease; [`StoreHandle::snapshot`] then asks a
    /// quorum.
    pub fn try_snapshot(&self, target: &Target) -> Option<Result<RegionSnapshot, RegionError>> {
        match self.shared.replicas.with_replica(target.region, |replica| self.snapshot_under_lease(replica, target)) {
            Some(snapshot) => snapshot,
            None => Some(Err(self.no_replica_error(target.region))),
        }
    }

    /// Takes a linearizable snapshot without asking a quorum. Returns `None` if the leader has no valid lease, and an
    /// error if this replica does not lead `target`.
    fn snapshot_under_lease(
        &self,
        replica: &PublishedReplica,
        target: &Target,
    ) -> Option<Result<RegionSnapshot, RegionError>> {
        let before = replica.published_state();
        if let Err(e) = check_leader(&self.shared.config, &before, target) {
            return Some(Err(e));
        }
        // A hidden pause is looked for only after the snapshot. A lease of the same term then rules out any successor.
        let until = before.lease_until?;
        if self.shared.clock.now() >= until && !self.shared.config.has_planted_bug(Planted::ServeExpiredLease) {
            return None;
        }

        // The applied index is read first, so that the snapshot contains at least the entries up to it.
        let applied = replica.applied_index();
        let engine = self.engine_snapshot();

        // Check the lease again. If it was valid before and after taking the snapshot, in the same term, the snapshot
        // contains every write acknowledged before this call.
        let after = replica.published_state();
        if let Err(e) = check_leader(&self.shared.config, &after, target) {
            return Some(Err(e));
        }
        if after.term != before.term || !self.has_valid_lease(&after) {
            return None;
        }
        Some(Ok(RegionSnapshot { engine, region: after.region.clone(), term: after.term, applied }))
    }

    fn has_valid_lease(&self, view: &ReplicaView) -> bool {
        let Some(until) = view.lease_until else { return false };
        self.shared.clock.lease_time().is_within(until.earlier_by(self.shared.config.lease()), until)
            || self.shared.config.has_planted_bug(Planted::ServeExpiredLease)
    }

    /// Returns whether this store holds the region's leader lease. Cheap; `false` does not prove that it is not the
    /// leader.
    pub fn holds_lease(&self, target: &Target) -> bool {
        self.leased(target).is_some()
    }

    /// Returns the region's metadata if this store holds its leader lease, like [`StoreHandle::holds_lease`]. The local
    /// engine then contains all acknowledged writes of the region.
    pub fn leased(&self, target: &Target) -> Option<Arc<Region>> {
        let inspect = |replica: &PublishedReplica| {
            let view = replica.published_state();
            let has_lease = check_leader(&self.shared.config, &view, target).is_ok() && self.has_valid_lease(&view);
            has_lease.then(|| view.region.clone())
        };
        self.shared.replicas.with_replica(target.region, inspect)?
    }

    /// Ends or postpones the hibernation of a region that this store leads, so that the lease is renewed.
    pub fn keep_awake(&self, target: &Target) {
        let leads =
            |replica: &PublishedReplica| check_leader(&self.shared.config, &replica.published_state(), target).is_ok();
        if self.shared.replicas.with_replica(target.region, leads) == Some(true) {
            // A ReadIndex restarts the leader's idle count. Its answer is not needed.
            drop(self.shared.submit_request(|ticket| Event::Read(ticket, *target)));
        }
    }

    /// Takes a linearizable snapshot: at once under the lease, or else after a quorum has confirmed the leader
    /// (ReadIndex). Returns within one or two election timeouts.
    pub async fn snapshot(&self, target: &Target) -> Result<RegionSnapshot, RegionError> {
        if let Some(answer) = self.try_snapshot(target) {
            return answer;
        }

        // The term is fixed, so that the confirmation and the snapshot belong to the same leadership.
        let replica = self.shared.replicas.get(target.region).ok_or_else(|| self.no_replica_error(target.region))?;
        let term = replica.published_state().term;
        let target_in_term = Target { term: Some(term), ..*target };
        let answer = match self.shared.submit_request(|ticket| Event::Read(ticket, target_in_term)) {
            Ok(answer) => answer.await,
            Err(reason) => return Err(inbox_rejection_error(reason, target.region)),
        };
        match answer {
            Ok(RequestOutcome::Readable(Ok(()))) => {}
            Ok(RequestOutcome::Readable(Err(e))) => return Err(e),
            Ok(_) | Err(_) => return Err(self.no_replica_error(target.region)),
        }

        // A quorum has confirmed the leader. The applied index is read first, so that the snapshot contains at least
        // the entries up to it.
        let applied = replica.applied_index();
        let engine = self.engine_snapshot();

        // Check that the replica was not destroyed while this call waited. A destroyed replica's last published state
        // could still pass the checks below.
        let still_exists = self.shared.replicas.is_current_replica(target.region, &replica);
        let view = replica.published_state();
        check_leader(&self.shared.config, &view, &target_in_term)?;
        if !still_exists {
            return Err(self.no_replica_error(target.region));
        }
        Ok(RegionSnapshot { engine, region: view.region.clone(), term, applied })
    }

    /// Returns since when this store has led the region's keys. A region without a replica here counts as just elected.
    pub fn tenure(&self, region: RegionId) -> Tenure {
        let tenure = self.shared.replicas.with_replica(region, |replica| replica.leadership_start_times.lock().clone());
        tenure.unwrap_or_else(|| Tenure { elected_at: Some(self.shared.clock.now()), ..Tenure::default() })
    }

    /// Waits until the local replica knows its leader and is not being merged, or until it is removed.
    pub async fn settled(&self, region: RegionId) {
        self.shared.replicas.wait_for_replica_state(region, |view, _| view.leader.is_some() && !view.merging).await;
    }

    /// Waits until the local replica has applied `index`, or until it is removed.
    pub async fn wait_applied(&self, region: RegionId, index: LogIndex) {
        self.shared.replicas.wait_for_replica_state(region, |_, applied| applied >= index).await;
    }

    /// Sends the delayed entries and the commit index of `regions` to their followers on `store` at once.
    pub fn send_commit_index(&self, store: StoreId, regions: Vec<RegionId>) {
        // A stopping store leads nothing, so the error can be ignored.
        let _ = self.shared.inbox.push(Event::SendCommitIndex(store, regions));
    }

    /// Returns an engine snapshot for a follower read at the timestamp `ts`. It has every write that is visible at
    /// `ts`, but may lack later ones. Returns `None` unless the replica is known to have caught up to `ts`.
    pub fn past_snapshot(&self, target: &Target, ts: Timestamp) -> Option<RegionSnapshot> {
        self.follower_read_snapshot(target, |replica| is_resolved_up_to(&self.shared.config, replica, ts))
    }

    /// Returns an engine snapshot of the local replica, which need not lead, if it has applied `index`.
    pub fn applied_snapshot(&self, target: &Target, index: LogIndex) -> Option<RegionSnapshot> {
        self.follower_read_snapshot(target, |replica| replica.applied_index() >= index)
    }

    /// Takes a snapshot for a follower read. Returns `None` if the local replica is missing, fails `has_caught_up`, has
    /// another epoch, is being merged, installs a Raft snapshot or has quarantined keys.
    fn follower_read_snapshot(
        &self,
        target: &Target,
        has_caught_up: impl Fn(&PublishedReplica) -> bool,
    ) -> Option<RegionSnapshot> {
        let replica = self.shared.replicas.get(target.region)?;
        let before = replica.published_state();
        let config = &self.shared.config;
        if !can_serve_follower_read(config, &before, target) || !has_caught_up(&replica) {
            return None;
        }
        if self.is_quarantined(&before.region.range) {
            return None;
        }

        let applied = replica.applied_index();
        let engine = self.engine_snapshot();

        // Check that the replica was not removed or overwritten by a Raft snapshot while the engine snapshot was taken.
        // Both show in the replica's published state before they change any data.
        let still_exists = self.shared.replicas.is_current_replica(target.region, &replica);
        let after = replica.published_state();
        // `restorations` advances whenever the installation of a Raft snapshot starts or ends.
        let is_unchanged = after.restorations == before.restorations || config.has_planted_bug(Planted::ReadRestoring);
        if !still_exists || !can_serve_follower_read(config, &after, target) || !is_unchanged {
            return None;
        }
        Some(RegionSnapshot { engine, region: before.region.clone(), term: before.term, applied })
    }

    /// Returns the local replica's state and applied index, unless it has another epoch, is being merged or installs a
    /// snapshot. A read of a cache must call it before and after it reads.
    pub fn applied(&self, target: &Target) -> Option<(Arc<ReplicaView>, LogIndex)> {
        let config = &self.shared.config;
        let inspect = |replica: &PublishedReplica| {
            let view = replica.published_state();
            can_serve_follower_read(config, &view, target).then(|| (view, replica.applied_index()))
        };
        self.shared.replicas.with_replica(target.region, inspect)?
    }

    /// Returns the regions that this store leads and that are not hibernating. PD's own region is left out.
    pub fn led_awake(&self) -> Vec<Arc<Region>> {
        self.shared.replicas.awake_leader_regions()
    }

    /// Advances the resolved timestamp of these regions to `ts`, so that their followers can serve reads up to `ts`. A
    /// region is skipped unless this store holds its leader lease in the given epoch.
    ///
    /// The caller guarantees that all writes visible at `ts` are already applied, and that no more will be proposed.
    pub fn resolve(&self, ts: Timestamp, mut regions: Vec<(RegionId, Epoch)>) {
        // The store loop judges leases by the monotonic clock alone, by which one from before a pause may still hold.
        let time = self.shared.clock.lease_time();
        if !time.is_unpaused_since(time.now.earlier_by(self.shared.config.lease())) {
            regions.retain(|&(region, epoch)| self.holds_lease(&Target { region, epoch, term: None }));
        }

        // A stopping store leads nothing, so the error can be ignored.
        let _ = self.shared.inbox.push(Event::Resolve(ts, regions));
    }

    /// Replicates a batch of writes through Raft, and waits until it is applied on this store. After a
    /// `ProposeError::Region` error, the batch will never be applied on any replica.
    pub async fn propose(&self, target: &Target, batch: Batch) -> Result<(), ProposeError> {
        self.precheck_leadership(target)?;

        let bytes = batch.ops.iter().map(Message::encoded_len).sum();
        let target = *target;
        let Batch { ops, fullest_disk } = batch;
        let counts = self.shared.metrics.proposal_metrics(target.region);
        let started_at = self.shared.clock.now();
        let _span = self.shared.metrics.proposal_traces.start_proposal_span(target.region, bytes);

        // Queue the proposal for the store loop. If the store stops before it answers, the entry may still commit.
        let answer = self
            .shared
            .submit_request(|ticket| Event::Propose(ProposeRequest { ticket, target, ops, bytes, fullest_disk }));
        let result = match answer {
            Err(reason) => Err(inbox_rejection_error(reason, target.region).into()),
            Ok(answer) => match answer.await {
                Ok(RequestOutcome::Proposed(result)) => result,
                Ok(_) | Err(_) => Err(ProposeError::Unknown("the store stopped".into())),
            },
        };

        match &result {
            Ok(()) => {
                counts.applied_total.inc();
                counts.latency_seconds.observe(self.shared.clock.now().since(started_at).as_secs_f64());
            }
            Err(ProposeError::Region(_)) => counts.refused_total.inc(),
            Err(ProposeError::Unknown(_)) => counts.unknown_outcome_total.inc(),
        }
        result
    }

    /// Splits a region that this store leads; `new_regions` must be in key order. Once the split is applied locally,
    /// returns all resulting regions in key order. The parent keeps its id and the leftmost part, and all get the same
    /// new epoch.
    pub async fn split(&self, target: &Target, new_regions: Vec<NewRegion>) -> Result<Vec<Region>, AdminError> {
        if target.region == PD_REGION {
            return Err(AdminError::Refused(format!("{PD_REGION} is PD's own and is never split")));
        }
        self.request_admin_change(target, AdminChange::Split(new_regions)).await
    }

    /// Changes the peers of a region that this store leads. Voter changes go through one joint state, which the leader
    /// leaves by itself. Returns the region's metadata once the final membership is applied locally.
    pub async fn change_peers(&self, target: &Target, changes: Vec<PeerChange>) -> Result<Region, AdminError> {
        let mut regions = self.request_admin_change(target, AdminChange::Peers(changes)).await?;
        regions.pop().ok_or_else(|| AdminError::Unknown("the answer names no region".into()))
    }

    /// Transfers a region's leadership. Returns when this replica sees another leader, or fails with the reason why it
    /// still leads.
    pub async fn transfer_leader(&self, target: &Target, to: StoreId) -> Result<(), AdminError> {
        self.request_admin_change(target, AdminChange::Transfer(to)).await.map(drop)
    }

    /// Merges `source`, which this store leads, into the adjacent region `into`. `into` must be that region's current
    /// metadata, and both regions must have their peers on the same stores. Returns the merged region once the merge is
    /// applied locally.
    ///
    /// The source serves no requests during the merge. That normally takes a few round trips. If a peer is down or the
    /// target changes, it lasts until the merge is abandoned.
    pub async fn merge(&self, source: &Target, into: &Region) -> Result<Region, AdminError> {
        let mut regions = self.request_admin_change(source, AdminChange::Merge(Box::new(into.clone()))).await?;
        regions.pop().ok_or_else(|| AdminError::Unknown("the answer names no region".into()))
    }

    /// Refuses a request early, by the replica's published state. The store loop checks it again.
    fn precheck_leadership(&self, target: &Target) -> Result<(), RegionError> {
        let check = |replica: &PublishedReplica| check_leader(&self.shared.config, &replica.published_state(), target);
        self.shared
            .replicas
            .with_replica(target.region, check)
            .unwrap_or_else(|| Err(self.no_replica_error(target.region)))
    }

    /// Sends a split, merge, membership change or leader transfer to the store loop, and waits for its result.
    async fn request_admin_change(&self, target: &Target, change: AdminChange) -> Result<Vec<Region>, AdminError> {
        self.precheck_leadership(target)?;

        let target = *target;
        let reply = self.shared.submit_request(|ticket| Event::Admin(AdminRequest { ticket, target, change }));
        match reply.map_err(|reason| inbox_rejection_error(reason, target.region))?.await {
            Ok(RequestOutcome::Admin(result)) => result,
            Ok(_) | Err(_) => Err(AdminError::Unknown("the store stopped".into())),
        }
    }

    /// Queues a batch of Raft messages from another store. Returns `false` if it was dropped because the inbox is full;
    /// Raft then resends.
    pub fn deliver(&self, frame: wire::RaftFrame) -> bool {
        frame.messages.is_empty() || self.shared.inbox.push(Event::Received(frame.messages)).is_ok()
    }

    /// Starts receiving a snapshot from another store, or returns why it is refused. The caller then passes the blocks
    /// and calls [`SnapshotReceiver::finish`].
    pub fn receive_snapshot(&self, message: wire::RaftMessage) -> Result<SnapshotReceiver, String> {
        let (_, meta) = message::decode_snapshot(&message).map_err(|reason| reason.to_string())?;
        if self.disk_room() != DiskRoom::Enough {
            return Err("the disk is below its reserve: no snapshot is taken".into());
        }
        if self.debt() >= LARGE_WRITES_STOP_DEBT && meta.region.id != PD_REGION {
            return Err("the state engine is too far behind: no snapshot is taken".into());
        }

        let replicas = self.statuses();
        let may_repair = self.damage().is_under_repair();
        if let Err(reason) = receive::precheck_snapshot(&meta, self.shared.config.store, &replicas, may_repair) {
            if receive::is_snapshot_already_applied(&meta, &replicas) {
                // The replica already has the snapshot's state, but the leader does not know that. Pass the message on,
                // so that Raft's response tells the leader.
                let _ = self.shared.inbox.push(Event::Received(vec![message]));
            }
            return Err(reason);
        }

        // The receiver gives its slot back when it is dropped. If none is created, that is done below.
        let used_slots = self.shared.incoming_snapshot_count.fetch_add(1, Ordering::AcqRel);
        let receiver = if used_slots < MAX_INCOMING_SNAPSHOTS {
            // The counter of request ids also serves to make the folder's name unique.
            let number = self.shared.next_request_id.fetch_add(1, Ordering::Relaxed);
            let folder = format!("received-{}-{number}", meta.region.id.0);
            SnapshotReceiver::begin(self.shared.clone(), message, meta, folder)
        } else {
            Err(format!("the store takes {MAX_INCOMING_SNAPSHOTS} snapshots already"))
        };
        if receiver.is_err() {
            self.shared.incoming_snapshot_count.fetch_sub(1, Ordering::AcqRel);
        }
        receiver
    }

    /// Proposes a log entry (a mark) at which every replica hashes the region, for comparison. This store must lead the
    /// region, and the caller picks `id` at random. On `Ok` the entry is applied locally. See [`crate::verify`].
    pub async fn mark(&self, target: &Target, id: u64) -> Result<(), ProposeError> {
        let mut batch = Batch::default();
        batch.mark(id);
        self.propose(target, batch).await
    }

    /// Returns the local replica's hash tree for the consistency check with this `id`. Returns `None` if it is not
    /// computed yet, or was already evicted.
    pub fn verified(&self, region: RegionId, id: u64) -> Option<HashedReplica> {
        self.shared.recent_merkle_trees.get(region, id)
    }

    /// Stores a replica's computed hash tree, so that `verified` can return it. Called by the hashing thread or the
    /// simulator.
    pub fn keep_verified(&self, verified: HashedReplica) {
        self.shared.recent_merkle_trees.insert(verified);
    }

    /// Returns the store's metrics, after updating the gauges.
    pub fn metrics(&self) -> &Metrics {
        let sample = |status: &ReplicaStatus| ReplicaGaugeSample {
            region: status.view.region.id,
            is_leader: status.view.role == Role::Leader,
            is_hibernating: status.view.asleep,
            unapplied_entries: status.committed.0.saturating_sub(status.applied.0),
        };
        let replicas: Vec<_> = self.statuses().iter().map(sample).collect();

        let (requests, messages) = self.shared.inbox.request_and_message_counts();
        let queues =
            [("requests", requests), ("messages", messages), ("unanswered", self.shared.pending_request_count())];
        self.shared.metrics.update_gauges(&replicas, &queues);
        &self.shared.metrics
    }

    /// Returns the counts of snapshots sent and received.
    pub fn snapshots(&self) -> wire::SnapshotCounts {
        self.shared.metrics.snapshots()
    }

    /// Returns how slow the log or the state engine is, from 0 (healthy) to 100.
    pub fn slow_score(&self) -> u32 {
        self.shared.metrics.disk_slow_score.get().clamp(0, 100) as u32
    }

    /// Returns the number of writes to the log since the store's start, and their time with their syncs.
    pub fn log_writes(&self) -> (u64, std::time::Duration) {
        let seconds = &self.shared.metrics.log_write_seconds;
        (seconds.get_sample_count(), std::time::Duration::from_secs_f64(seconds.get_sample_sum()))
    }

    /// Returns this store's [debt](crate::debt) at its last measurement.
    pub fn debt(&self) -> u32 {
        let metrics = &self.shared.metrics;
        metrics.flush_debt.get().max(metrics.compaction_debt.get()).max(metrics.apply_debt.get()) as u32
    }

    /// Returns the debts that the writes of a region obey if this store leads it.
    pub fn region_debt(&self, region: RegionId) -> RegionDebt {
        let debts = self.shared.debts.lock();
        if debts.is_empty() {
            return RegionDebt::default();
        }

        let debt_of = |replica: &PublishedReplica| debts.of_region(&replica.published_state().region, self.store());
        self.shared.replicas.with_replica(region, debt_of).unwrap_or_default()
    }

    /// Returns the metrics without updating the gauges, for the store's own threads to count into.
    pub(crate) fn metrics_without_refresh(&self) -> &Metrics {
        &self.shared.metrics
    }

    /// The settings of the store.
    pub(crate) fn config(&self) -> &StoreConfig {
        &self.shared.config
    }

    /// Like [`StoreHandle::transfer_leader`], but at any epoch and without waiting for the result. Does nothing if this
    /// replica is not the leader.
    pub fn transfer(&self, region: RegionId, to: StoreId) {
        let epoch = self.shared.replicas.with_replica(region, |replica| replica.published_state().region.epoch);
        if let Some(epoch) = epoch {
            let target = Target { region, epoch, term: None };
            let change = AdminChange::Transfer(to);
            let _ = self.shared.submit_request(|ticket| Event::Admin(AdminRequest { ticket, target, change }));
        }
    }

    /// Reports the number of free bytes on the disk. Call it several times a second.
    pub fn disk_free(&self, bytes: u64) {
        let _ = self.shared.inbox.push(Event::DiskFree(bytes));
    }

    /// Reports whether this store cannot reach PD although its peers can. A leader needs PD's timestamps to commit, so
    /// such a store hands its leaderships over and takes none.
    pub fn set_lacks_pd(&self, lacks_pd: bool) {
        // Ignore the error, which only means that the store is stopping.
        let _ = self.shared.inbox.push(Event::LacksPd(lacks_pd));
    }

    /// Returns how full the store's disk is. Unless the result is `Enough`, the store hands its leaders to other stores
    /// where it can.
    pub fn disk_room(&self) -> DiskRoom {
        DiskRoom::try_from(self.shared.metrics.disk_space_level.get() as i32).unwrap_or_default()
    }

    /// All replicas of the store, by region id.
    pub fn statuses(&self) -> Vec<ReplicaStatus> {
        self.shared.replicas.all_replicas().iter().map(|replica| replica_status(replica)).collect()
    }

    /// Returns the current status of all replicas, and then takes an engine snapshot. It neither checks leader leases
    /// nor wakes hibernating regions, so the snapshot may be stale. The list is empty if the store is stopping or too
    /// busy.
    pub async fn look(&self) -> (Vec<ReplicaStatus>, Arc<dyn Snapshot>) {
        // The store loop answers this empty request only after it has published the results of earlier events.
        let answer = match self.shared.submit_request(Event::Look) {
            Ok(answer) => answer.await.ok(),
            Err(_) => None,
        };
        let replicas = if let Some(RequestOutcome::Seen) = answer { self.statuses() } else { Vec::new() };
        (replicas, self.engine_snapshot())
    }

    /// Returns the last published state of all replicas, by region id. It is cheaper than [`StoreHandle::statuses`].
    pub fn views(&self) -> Vec<Arc<ReplicaView>> {
        self.shared.replicas.all_replicas().iter().map(|replica| replica.published_state()).collect()
    }

    /// Takes a snapshot of the state engine, without checking any region's leadership. It fails at quarantined keys.
    pub fn engine_snapshot(&self) -> Arc<dyn Snapshot> {
        self.shared.quarantine.guard(self.shared.engine.snapshot())
    }

    /// Registers `observer` to be notified of all later writes to the state engine. It replaces any earlier observer.
    pub fn observe(&self, observer: Arc<dyn Observer>) {
        self.shared.engine.observer().set(observer);
    }

    /// Builds a sorted (SST) file from `records`, to be proposed with [`Batch::ingest`].
    pub fn sorted_file(&self, records: &SortedRecords<'_>) -> Result<bytes::Bytes, EngineError> {
        self.shared.engine.sorted_file(records)
    }

    /// Returns the status of the region's local replica, if there is one.
    pub fn status(&self, region: RegionId) -> Option<ReplicaStatus> {
        self.shared.replicas.with_replica(region, replica_status)
    }

    /// Returns a counter that grows whenever a replica's status changes. While it stays the same, callers need not call
    /// [`StoreHandle::statuses`] again. Lease renewals and changes in PD's own region do not count, because they happen
    /// constantly.
    pub fn changes(&self) -> u64 {
        self.shared.replicas.replica_change_count()
    }

    /// Returns the approximate size of a key range on this store's disk, in bytes.
    pub fn approximate_bytes(&self, range: &proto::KeyRange) -> Result<u64, EngineError> {
        self.shared.engine.approximate_size(&range.start, &range.end)
    }

    /// Subscribes to a region's leadership as the local replica sees it; without a replica, no leader is shown. Meant
    /// for a few regions only, because subscriptions are never removed.
    pub fn watch(&self, region: RegionId) -> watch::Receiver<Leadership> {
        self.shared.replicas.watch_leadership(region)
    }

    // The methods below are for the code that runs the store: the production threads, or the simulator.

    /// Sets the callback for when the inbox becomes non-empty. Only the first call has an effect.
    pub fn set_waker(&self, waker: impl Fn() + Send + Sync + 'static) {
        self.shared.inbox.set_waker(Arc::new(waker));
    }

    /// Takes all queued events, for [`crate::StoreCore::turn`].
    pub fn take_events(&self) -> Vec<Event> {
        self.shared.inbox.drain()
    }

    /// Queues the event that reports finished background work, such as a snapshot task.
    pub fn complete(&self, event: Event) {
        // A stopping store does not need the event.
        let _ = self.shared.inbox.push(event);
    }

    /// Publishes the replica states in `effects`, and delivers its replies to the waiting callers.
    ///
    /// Call it before sending the Raft messages in `effects`. In a leader transfer, readers must stop using the old
    /// lease before TimeoutNow lets another peer take over.
    pub fn answer(&self, effects: &mut Effects) {
        for observation in effects.seen.drain(..) {
            self.shared.replicas.publish_replica_state(observation, &*self.shared.clock);
        }

        // Record merges before removals, so that callers are redirected to the target instead of getting
        // RegionNotFound.
        for (source, target) in effects.merged.drain(..) {
            self.shared.replicas.record_merge(source, target);
        }
        for region in effects.gone.drain(..) {
            self.shared.replicas.remove(region);
        }
        for (region, mark) in effects.resolved.drain(..) {
            self.shared.replicas.record_resolved_ts(region, mark);
        }

        // Replies come after the states, so that a caller who gets one sees its effect.
        self.shared.deliver_replies(std::mem::take(&mut effects.replies));

        // Publish the health of the disk and of the log.
        if let Some(score) = effects.slow_score {
            self.shared.metrics.disk_slow_score.set(score.into());
        }
        if let Some(debts) = effects.debts.take() {
            *self.shared.debts.lock() = debts;
        }
        self.shared.metrics.disk_space_level.set(effects.room as i64);
        if let Some(crate::LogConflict::Diverged(region)) = effects.log_conflict {
            self.shared.diverged_region.get_or_init(|| region);
        }
        if let Some(crate::LogConflict::Lost(region)) = effects.log_conflict {
            let reason = format!("the log of {region} lacks entries that it has acknowledged: the files are outdated");
            self.damage().report(Severity::LostWrites, &reason);
        }
    }

    /// Returns the error for a request to a region that has no replica here. If the region was merged into a local one,
    /// the error points the client to that region. Otherwise it is RegionNotFound.
    fn no_replica_error(&self, region: RegionId) -> RegionError {
        match self.shared.replicas.merge_target_replica(region) {
            Some(merge_target) => merge_target.published_state().epoch_mismatch(),
            None => RegionError::region_not_found(region),
        }
    }
}

fn replica_status(replica: &PublishedReplica) -> ReplicaStatus {
    ReplicaStatus {
        view: replica.published_state(),
        applied: replica.applied_index(),
        committed: replica.commit_index(),
        progress: replica.peer_progress(),
    }
}

fn inbox_rejection_error(reason: InboxRejection, region: RegionId) -> RegionError {
    match reason {
        InboxRejection::Full => RegionError::server_busy("the store's inbox", BUSY_BACKOFF_MS),
        InboxRejection::Closed => RegionError::region_not_found(region),
    }
}

/// Returns whether a replica has the target's epoch, and is neither being merged nor installing a snapshot.
fn can_serve_follower_read(config: &StoreConfig, view: &ReplicaView, target: &Target) -> bool {
    view.region.epoch == target.epoch
        && (!view.merging || config.has_planted_bug(Planted::ResolveMerging))
        // `restorations` is odd while a Raft snapshot is being installed.
        && (view.restorations.is_multiple_of(2) || config.has_planted_bug(Planted::ReadRestoring))
}

/// Returns whether a replica is known to have applied every write that is visible at `ts`.
fn is_resolved_up_to(config: &StoreConfig, replica: &PublishedReplica, ts: Timestamp) -> bool {
    let (readable, latest) = replica.readable_and_announced_resolved_ts();
    let up_to = if config.has_planted_bug(Planted::ReadUnapplied) { latest } else { readable };
    up_to.is_some_and(|up_to| ts <= up_to)
}

/// Checks that this replica leads the target region in the expected term and epoch, and is not being merged.
fn check_leader(config: &StoreConfig, view: &ReplicaView, target: &Target) -> Result<(), RegionError> {
    if view.role != Role::Leader || target.term.is_some_and(|term| term != view.term) {
        // If the caller's epoch is outdated, the new leader may be a peer that the caller does not know. So return
        // EpochMismatch, which carries the current peers, instead of NotLeader.
        if is_newer_epoch(view.region.epoch, target.epoch) && !config.has_planted_bug(Planted::StaleEpoch) {
            return Err(view.epoch_mismatch());
        }
        let leader = view.leader.filter(|leader| leader.id != view.peer.id);
        return Err(RegionError::not_leader(view.region.id, leader, view.term));
    }

    if target.epoch != view.region.epoch && !config.has_planted_bug(Planted::StaleEpoch) {
        return Err(view.epoch_mismatch());
    }
    if view.merging {
        return Err(RegionError::merging(view.region.id));
    }
    Ok(())
}
