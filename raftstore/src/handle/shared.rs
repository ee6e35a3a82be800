//! The state shared by `StoreHandle` and `StoreCore`: the inbox, the pending requests, and the replicas' states.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    pin::pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
};

use arc_swap::ArcSwap;
use parking_lot::{Mutex, RwLock};
use proto::{LogIndex, PD_REGION, Peer, Region, RegionId, Term, Timestamp};
use tokio::sync::{Notify, oneshot, watch};

use super::inbox::{Inbox, InboxRejection};
use crate::{
    api::PeerProgress,
    clock::{Instant, MonotonicClock},
    config::StoreConfig,
    debt::StoreDebts,
    effect::{Event, ReplicaObservation, RequestId, RequestOutcome},
    engine::Engine,
    metrics::Metrics,
    region::{
        ReplicaView, Role,
        resolved_ts::{ResolvedTsMark, ResolvedTsState},
    },
    verify::{RecentMerkleTrees, quarantine::Quarantine},
};

/// A region's leader and term, as one of its replicas sees them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leadership {
    /// This replica's Raft role.
    pub role: Role,
    /// This replica's current term.
    pub term: Term,
    /// The leader, as far as this replica knows.
    pub leader: Option<Peer>,
    /// Whether this replica leads and knows everything that was committed in earlier terms.
    pub serves: bool,
}

impl From<&ReplicaView> for Leadership {
    fn from(view: &ReplicaView) -> Self {
        Leadership { role: view.role, term: view.term, leader: view.leader, serves: view.serves }
    }
}

impl Leadership {
    /// The leadership state that is reported for a region of which this store has no replica.
    const NONE: Leadership = Leadership { role: Role::Follower, term: Term(0), leader: None, serves: false };
}

/// The most merges that a [`Tenure`] lists. Beyond that, the oldest ones count as one that has added all keys.
const MAX_MERGES_PER_TENURE: usize = 256;

/// Since when a leader has had its keys. Any other store that served them had stopped by then.
#[derive(Clone, Debug, Default)]
pub struct Tenure {
    /// When the replica last became the leader. `None` for a new cluster's first leaders, which have no predecessor.
    pub elected_at: Option<Instant>,
    /// The term of that election.
    pub term: Term,
    /// The term of the last log entry from before that election. No leader has served the region in a term between the
    /// two, because a leader first commits an entry of its own.
    pub previous_term: Term,
    /// The merges that have added keys since that election, oldest first.
    pub merges: Arc<[AppliedMerge]>,
}

/// A merge, as its target has seen it.
#[derive(Clone, Debug)]
pub struct AppliedMerge {
    /// When it was applied here.
    pub at: Instant,
    /// The version of the region's epoch after it.
    pub version: u64,
    /// A range with all keys that it has added.
    pub keys: proto::KeyRange,
}

impl Tenure {
    /// Records an election or a merge, if the replica's state shows one between `before` and `view`.
    fn record_election_or_merge(
        &mut self,
        before: Option<&ReplicaView>,
        view: &ReplicaView,
        previous_term: Term,
        clock: &dyn MonotonicClock,
    ) {
        let is_newly_elected = view.role == Role::Leader
            && before.is_none_or(|before| (before.role, before.term) != (view.role, view.term));
        if is_newly_elected {
            // The first leader of a new cluster's region has no predecessor that could have served its keys.
            let is_founder = view.term.0 == crate::keys::INITIAL.term.0 + 1 && view.region.epoch.version <= 1;
            let elected_at = (!is_founder).then(|| clock.now());
            *self = Tenure { elected_at, term: view.term, previous_term, merges: Arc::default() };
        }

        // Only a merge lets the range grow.
        let Some(old_range) = before.map(|before| &before.region.range) else { return };
        if old_range.covers(&view.region.range) {
            return;
        }

        let mut keys = view.region.range.clone();
        if keys.start == old_range.start {
            keys.start = old_range.end.clone();
        } else if keys.end == old_range.end {
            keys.end = old_range.start.clone();
        }

        let mut merges = self.merges.to_vec();
        if merges.len() == MAX_MERGES_PER_TENURE {
            merges.remove(0);
            merges[0].keys = proto::KeyRange::default();
        }
        merges.push(AppliedMerge { at: clock.now(), version: view.region.epoch.version, keys });
        self.merges = merges.into();
    }
}

/// The published state of one replica.
pub(crate) struct PublishedReplica {
    /// The replica's last published state. It uses a lock and not an `ArcSwap`, because it is replaced at every lease
    /// renewal, and `ArcSwap` writes get slow with one thread per SQL session.
    published_state: RwLock<Arc<ReplicaView>>,
    /// The channel that notifies subscribers of this region's leader changes. It is unset until the first subscription,
    /// and outlives the replica.
    leadership_sender: OnceLock<watch::Sender<Leadership>>,
    /// Notified when the view or the applied index changes, or the replica is removed.
    change_notifier: Notify,
    applied_index: AtomicU64,
    commit_index: AtomicU64,
    peer_progress: Mutex<Vec<PeerProgress>>,
    /// Updated before `published_state`, so that it is never older than a snapshot of the region.
    pub(super) leadership_start_times: Mutex<Tenure>,
    resolved_ts: Mutex<ResolvedTsState>,
}

impl PublishedReplica {
    /// Returns the replica's last published state.
    pub(crate) fn published_state(&self) -> Arc<ReplicaView> {
        Arc::clone(&self.published_state.read())
    }

    fn new(observation: ReplicaObservation) -> Self {
        PublishedReplica {
            published_state: Arc::new(observation.view).into(),
            leadership_sender: OnceLock::new(),
            change_notifier: Notify::new(),
            applied_index: AtomicU64::new(observation.applied.0),
            commit_index: AtomicU64::new(observation.committed.0),
            peer_progress: Mutex::new(observation.progress),
            leadership_start_times: Mutex::default(),
            resolved_ts: Mutex::default(),
        }
    }

    /// Returns two resolved timestamps: the highest at which this replica can serve follower reads, and the latest that
    /// the leader has announced.
    pub(crate) fn readable_and_announced_resolved_ts(&self) -> (Option<Timestamp>, Option<Timestamp>) {
        let epoch = self.published_state().region.epoch;
        let applied = self.applied_index();
        let mut resolved = self.resolved_ts.lock();
        (resolved.readable(epoch, applied), resolved.latest())
    }

    /// Returns every peer's replication progress, if this replica is the leader.
    pub(crate) fn peer_progress(&self) -> Vec<PeerProgress> {
        self.peer_progress.lock().clone()
    }

    /// Returns the replica's last published applied index. The real one may already be higher.
    pub(crate) fn applied_index(&self) -> LogIndex {
        LogIndex(self.applied_index.load(Ordering::Acquire))
    }

    /// Returns the replica's last published commit index. The real one may already be higher.
    pub(crate) fn commit_index(&self) -> LogIndex {
        LogIndex(self.commit_index.load(Ordering::Acquire))
    }

    /// Publishes the replica's state after a batch of events, before the resulting messages are sent. Returns whether
    /// anything other than the lease changed.
    fn publish_state(&self, ReplicaObservation { view, applied, committed, progress, .. }: ReplicaObservation) -> bool {
        let applied_changed = self.applied_index.swap(applied.0, Ordering::AcqRel) != applied.0;
        let committed_changed = self.commit_index.swap(committed.0, Ordering::AcqRel) != committed.0;
        let progress_changed = {
            let mut published_progress = self.peer_progress.lock();
            let differs = *published_progress != progress;
            *published_progress = progress;
            differs
        };
        let log_changed = applied_changed || committed_changed || progress_changed;

        let before = self.published_state();
        if *before == view {
            if applied_changed {
                self.change_notifier.notify_waiters();
            }
            return log_changed;
        }

        let view = Arc::new(view);
        *self.published_state.write() = view.clone();
        self.change_notifier.notify_waiters();
        if let Some(sender) = self.leadership_sender.get() {
            self.notify_leadership_watchers(sender);
        }

        // Compare the views with the lease left out, because it is renewed constantly.
        log_changed || ReplicaView { lease_until: before.lease_until, ..ReplicaView::clone(&view) } != *before
    }

    /// Sends the replica's current leadership to its watchers. The state is read while the channel is locked, so that
    /// concurrent calls cannot leave an older value in the channel.
    fn notify_leadership_watchers(&self, sender: &watch::Sender<Leadership>) {
        send_leadership_update(sender, || Leadership::from(&*self.published_state()));
    }
}

fn send_leadership_update(sender: &watch::Sender<Leadership>, leadership: impl Fn() -> Leadership) {
    sender.send_if_modified(|current| {
        let leadership = leadership();
        std::mem::replace(current, leadership) != leadership
    });
}

/// The number of shards of the copy-on-write map of replicas. Lookups take no lock. Adding or removing a replica copies
/// one shard, which has about 160 entries with 10,000 regions.
const REPLICA_MAP_SHARDS: usize = 64;

type ReplicaMapShard = BTreeMap<RegionId, Arc<PublishedReplica>>;

/// All replicas of a store, by region.
pub(crate) struct ReplicaRegistry {
    shards: [ArcSwap<ReplicaMapShard>; REPLICA_MAP_SHARDS],
    /// The watch channel of every region ever watched. The lock also serializes adding and removing replicas.
    leadership_watches: Mutex<BTreeMap<RegionId, watch::Sender<Leadership>>>,
    /// Maps each region that was merged away since the store started to the region that took it over. Used to redirect
    /// requests.
    merge_targets_by_source: Mutex<BTreeMap<RegionId, RegionId>>,
    /// Incremented whenever a replica is added or removed, or changes (except in PD's region).
    replica_change_count: AtomicU64,
    /// The regions that this store leads and that are not hibernating.
    awake_leader_region_ids: Mutex<BTreeSet<RegionId>>,
}

impl ReplicaRegistry {
    fn new(observations: Vec<ReplicaObservation>) -> Self {
        let mut shards: [ReplicaMapShard; REPLICA_MAP_SHARDS] = std::array::from_fn(|_| ReplicaMapShard::new());
        let mut awake_leader_region_ids = BTreeSet::new();
        for observation in observations {
            let id = observation.view.region.id;
            if is_awake_leader(&observation.view) {
                awake_leader_region_ids.insert(id);
            }
            shards[shard_index(id)].insert(id, Arc::new(PublishedReplica::new(observation)));
        }

        ReplicaRegistry {
            shards: shards.map(ArcSwap::from_pointee),
            leadership_watches: Mutex::default(),
            merge_targets_by_source: Mutex::default(),
            replica_change_count: AtomicU64::new(1),
            awake_leader_region_ids: Mutex::new(awake_leader_region_ids),
        }
    }

    /// Returns the regions that this store leads and that are not hibernating, except PD's.
    pub(crate) fn awake_leader_regions(&self) -> Vec<Arc<Region>> {
        let ids: Vec<RegionId> =
            self.awake_leader_region_ids.lock().iter().copied().filter(|id| *id != PD_REGION).collect();
        ids.into_iter()
            .filter_map(|id| self.with_replica(id, |replica| replica.published_state().region.clone()))
            .collect()
    }

    /// Records a resolved timestamp that the region's leader has announced.
    pub(crate) fn record_resolved_ts(&self, region: RegionId, mark: ResolvedTsMark) {
        self.with_replica(region, |replica| replica.resolved_ts.lock().record(mark, replica.applied_index()));
    }

    /// Calls `inspect` on the region's replica; `None` if the store has none.
    pub(crate) fn with_replica<T>(&self, region: RegionId, inspect: impl FnOnce(&PublishedReplica) -> T) -> Option<T> {
        self.shards[shard_index(region)].load().get(&region).map(|replica| inspect(replica))
    }

    /// Returns the region's replica as an `Arc`, which can be held across an `await`.
    pub(crate) fn get(&self, region: RegionId) -> Option<Arc<PublishedReplica>> {
        self.shards[shard_index(region)].load().get(&region).cloned()
    }

    /// Returns whether `replica` is still the region's replica, and has been neither removed nor replaced.
    pub(crate) fn is_current_replica(&self, region: RegionId, replica: &Arc<PublishedReplica>) -> bool {
        self.get(region).is_some_and(|current| Arc::ptr_eq(&current, replica))
    }

    /// Returns all replicas, sorted by region id.
    pub(crate) fn all_replicas(&self) -> Vec<Arc<PublishedReplica>> {
        let mut all = Vec::new();
        for shard in &self.shards {
            all.extend(shard.load().iter().map(|(id, replica)| (*id, replica.clone())));
        }
        all.sort_unstable_by_key(|(id, _)| *id);
        all.into_iter().map(|(_, replica)| replica).collect()
    }

    /// Returns a counter that grows whenever a replica changes, or is added or removed.
    pub(crate) fn replica_change_count(&self) -> u64 {
        self.replica_change_count.load(Ordering::Acquire)
    }

    fn bump_change_count(&self) {
        self.replica_change_count.fetch_add(1, Ordering::AcqRel);
    }

    /// Publishes a replica's state after a batch of events, adding the replica if it is new.
    pub(crate) fn publish_replica_state(&self, observation: ReplicaObservation, clock: &dyn MonotonicClock) {
        let region = observation.view.region.id;
        let Some(replica) = self.get(region) else { return self.add(observation, clock) };

        // The tenure comes first, so that no reader sees a new leader with its old tenure.
        let before = replica.published_state();
        replica.leadership_start_times.lock().record_election_or_merge(
            Some(&before),
            &observation.view,
            observation.previous_term,
            clock,
        );

        let is_led_awake = is_awake_leader(&observation.view);
        if is_led_awake != is_awake_leader(&before) {
            let mut awake_leader_region_ids = self.awake_leader_region_ids.lock();
            if is_led_awake {
                awake_leader_region_ids.insert(region);
            } else {
                awake_leader_region_ids.remove(&region);
            }
        }

        // Background tasks rescan all replicas whenever the change counter advances. PD's region changes constantly, so
        // it must not advance the counter.
        let has_changed = replica.publish_state(observation);
        if has_changed && region != PD_REGION {
            self.bump_change_count();
        }
    }

    /// Publishes the first state of a new replica.
    fn add(&self, observation: ReplicaObservation, clock: &dyn MonotonicClock) {
        let region = observation.view.region.id;
        if is_awake_leader(&observation.view) {
            self.awake_leader_region_ids.lock().insert(region);
        }

        // The lock is held until the replica is in its shard, so that a concurrent `watch_leadership` cannot miss it.
        let watches = self.leadership_watches.lock();
        let previous_term = observation.previous_term;
        let replica = PublishedReplica::new(observation);
        let view = replica.published_state();
        replica.leadership_start_times.lock().record_election_or_merge(None, &view, previous_term, clock);
        if let Some(sender) = watches.get(&region) {
            replica.notify_leadership_watchers(replica.leadership_sender.get_or_init(|| sender.clone()));
        }
        self.update_shard(region, |shard| shard.insert(region, Arc::new(replica)));
    }

    /// Records that `source` was merged into `target`.
    pub(crate) fn record_merge(&self, source: RegionId, target: RegionId) {
        self.merge_targets_by_source.lock().insert(source, target);
    }

    /// Returns the local replica of the region that `region` was merged into, following chains of merges.
    pub(crate) fn merge_target_replica(&self, mut region: RegionId) -> Option<Arc<PublishedReplica>> {
        let merged_into = self.merge_targets_by_source.lock();
        while let Some(target) = merged_into.get(&region) {
            region = *target;
            if let Some(replica) = self.get(region) {
                return Some(replica);
            }
        }
        None
    }

    /// Waits until the local replica's view and applied index satisfy `condition`, or until it is removed.
    pub(crate) async fn wait_for_replica_state(
        &self,
        region: RegionId,
        condition: impl Fn(&ReplicaView, LogIndex) -> bool,
    ) {
        while let Some(replica) = self.get(region) {
            // Register before the check, so that a change in between is not missed.
            let mut changed = pin!(replica.change_notifier.notified());
            changed.as_mut().enable();

            let still_exists = self.is_current_replica(region, &replica);
            if condition(&replica.published_state(), replica.applied_index()) || !still_exists {
                return;
            }
            changed.await;
        }
    }

    /// Removes a replica's published state, and notifies the callers that wait on or watch it.
    pub(crate) fn remove(&self, region: RegionId) {
        self.awake_leader_region_ids.lock().remove(&region);
        let watches = self.leadership_watches.lock();
        let removed = self.get(region);
        self.update_shard(region, |shard| shard.remove(&region));

        if let Some(replica) = &removed {
            replica.change_notifier.notify_waiters();
        }
        if let Some(sender) = watches.get(&region) {
            send_leadership_update(sender, || Leadership::NONE);
        }
    }

    /// Applies `change` to a copy of the region's shard and swaps that in, so that readers need no lock.
    fn update_shard(
        &self,
        region: RegionId,
        change: impl FnOnce(&mut ReplicaMapShard) -> Option<Arc<PublishedReplica>>,
    ) {
        let slot = &self.shards[shard_index(region)];
        let mut copy = ReplicaMapShard::clone(&slot.load());
        change(&mut copy);
        slot.store(Arc::new(copy));
        self.bump_change_count();
    }

    /// Subscribes to a region's leadership as its local replica sees it, even if that replica does not exist yet.
    pub(crate) fn watch_leadership(&self, region: RegionId) -> watch::Receiver<Leadership> {
        let mut watches = self.leadership_watches.lock();
        let replica = self.get(region);
        let current =
            replica.as_ref().map_or(Leadership::NONE, |replica| Leadership::from(&*replica.published_state()));
        let sender = watches.entry(region).or_insert_with(|| watch::Sender::new(current));
        if let Some(replica) = replica {
            // Publish the leadership once more, in case it changed after `current` was read and before the replica had
            // the sender.
            replica.notify_leadership_watchers(replica.leadership_sender.get_or_init(|| sender.clone()));
        }
        sender.subscribe()
    }
}

fn is_awake_leader(view: &ReplicaView) -> bool {
    view.role == Role::Leader && !view.asleep
}

fn shard_index(region: RegionId) -> usize {
    region.0 as usize % REPLICA_MAP_SHARDS
}

/// The state shared by all `StoreHandle`s of a store and its `StoreCore`.
pub(crate) struct SharedStoreState {
    pub(crate) config: Arc<StoreConfig>,
    pub(crate) engine: Arc<dyn Engine>,
    pub(crate) clock: Arc<dyn MonotonicClock>,
    pub(crate) inbox: Inbox,
    pub(crate) replicas: ReplicaRegistry,
    reply_senders: Mutex<HashMap<RequestId, oneshot::Sender<RequestOutcome>>>,
    pub(crate) next_request_id: AtomicU64,
    /// The number of snapshots being received.
    pub(crate) incoming_snapshot_count: AtomicUsize,
    pub(crate) metrics: Metrics,
    /// A cache of the Merkle trees that this store has computed for recent replica consistency checks.
    pub(crate) recent_merkle_trees: RecentMerkleTrees,
    /// The term and the time of the first recent read of each region that the engine has failed.
    pub(crate) failed_reads_by_region: Mutex<BTreeMap<RegionId, (Term, Instant)>>,
    /// The first region whose leader has contradicted committed entries.
    pub(crate) diverged_region: OnceLock<RegionId>,
    pub(crate) quarantine: Quarantine,
    /// The debts of this store and its peers, as of the last tick.
    pub(crate) debts: Mutex<StoreDebts>,
}

impl SharedStoreState {
    pub(crate) fn new(
        config: Arc<StoreConfig>,
        engine: Arc<dyn Engine>,
        clock: Arc<dyn MonotonicClock>,
        replicas: Vec<ReplicaObservation>,
    ) -> Self {
        SharedStoreState {
            inbox: Inbox::new(config.limits),
            metrics: Metrics::new(config.store),
            diverged_region: OnceLock::new(),
            quarantine: Quarantine::default(),
            debts: Mutex::default(),
            recent_merkle_trees: RecentMerkleTrees::default(),
            failed_reads_by_region: Mutex::default(),
            config,
            engine,
            clock,
            replicas: ReplicaRegistry::new(replicas),
            reply_senders: Mutex::default(),
            next_request_id: AtomicU64::new(1),
            incoming_snapshot_count: AtomicUsize::new(0),
        }
    }

    /// Queues a request and returns the receiver of its answer, which fails if the store stops.
    pub(crate) fn submit_request(
        &self,
        event: impl FnOnce(RequestId) -> Event,
    ) -> Result<oneshot::Receiver<RequestOutcome>, InboxRejection> {
        let ticket = RequestId(self.next_request_id.fetch_add(1, Ordering::Relaxed));
        let (sender, receiver) = oneshot::channel();
        // The answer may come before `push` returns, so its sender is registered first.
        self.reply_senders.lock().insert(ticket, sender);
        if let Err(reason) = self.inbox.push(event(ticket)) {
            self.reply_senders.lock().remove(&ticket);
            return Err(reason);
        }
        Ok(receiver)
    }

    /// Returns the number of pending requests.
    pub(crate) fn pending_request_count(&self) -> usize {
        self.reply_senders.lock().len()
    }

    /// Delivers answers to their waiting callers.
    pub(crate) fn deliver_replies(&self, replies: Vec<(RequestId, RequestOutcome)>) {
        if replies.is_empty() {
            return;
        }

        // The callers are woken after the lock is released.
        let senders: Vec<_> = {
            let mut waiting = self.reply_senders.lock();
            replies.into_iter().filter_map(|(ticket, answer)| Some((waiting.remove(&ticket)?, answer))).collect()
        };
        for (sender, answer) in senders {
            // The caller may have stopped waiting.
            let _ = sender.send(answer);
        }
    }

    /// Closes the inbox and fails all pending requests, whose outcome is then unknown.
    pub(crate) fn close(&self) {
        self.inbox.close();
        self.reply_senders.lock().clear();
    }
}
