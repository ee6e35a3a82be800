//! The network, PD, clocks and replicas as `kv` sees them. Each only puts a message or a timer into the [`World`].

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use futures::{
    FutureExt,
    channel::oneshot,
    future::{BoxFuture, Either, pending, select},
};
use kv::{Clock, Pd, PdError, RegionStore, Reply, Rpc, RpcError, Service, Spawn};
use parking_lot::Mutex;
use proto::{
    Batch, Epoch, KeyRange, LogIndex, Region, RegionId, StoreId, Term, Timestamp,
    wire::{self, FollowerProgress, KvRequest, RegionError, RegionStatus},
};
use raftstore::{
    Instant, MonotonicClock, ProposeError, RegionSnapshot, ReplicaStatus, ReplicaView, Role, Target, Tenure,
    engine::{Engine, EngineError, Observer, Snapshot, SortedRecords, memory::MemoryEngine},
};

use crate::world::{Actor, ClientId, Content, Message, RaftGroup, STORES, Timer, World};

/// A client's sleep up to this length is a pause before a retry, and takes no time.
const MAX_RETRY_PAUSE: Duration = Duration::from_millis(100);

pub type SharedWorld = Arc<Mutex<World>>;

/// The clock and the tasks of one actor, and its connection to PD.
pub struct Host {
    pub world: SharedWorld,
    pub actor: Actor,
}

impl Host {
    /// Puts a message in flight, unless its sender is dead.
    fn send(&self, content: Content) {
        let mut world = self.world.lock();
        let client = match self.actor {
            Actor::Client(client) if world.is_dead[client] => return,
            Actor::Client(client) => client,
            Actor::Store(_) => world.served_client,
        };
        world.messages.push(Message { client, content });
    }

    /// Returns what `receiver` gets, or `None` if its sender is dropped. Never returns to a dead client.
    fn receive<T: Send + 'static>(&self, receiver: oneshot::Receiver<T>) -> BoxFuture<'static, Option<T>> {
        let world = self.world.clone();
        let actor = self.actor;
        Box::pin(async move {
            let received = receiver.await.ok();
            if matches!(actor, Actor::Client(client) if world.lock().is_dead[client]) {
                pending::<()>().await;
            }
            received
        })
    }
}

impl MonotonicClock for Host {
    fn now(&self) -> Instant {
        self.world.lock().now
    }
}

impl Clock for Host {
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        let mut world = self.world.lock();
        let due = match self.actor {
            Actor::Client(client) if duration <= MAX_RETRY_PAUSE && world.is_polling[client] => None,
            Actor::Client(_) if duration <= MAX_RETRY_PAUSE => return Box::pin(async {}),
            _ => Some(world.now + duration),
        };

        let (wake, woken) = oneshot::channel();
        world.timers.push(Timer { owner: self.actor, due, wake });
        self.receive(woken).map(drop).boxed()
    }

    fn wall_ms(&self) -> u64 {
        self.now().0.as_millis() as u64
    }
}

impl Spawn for Host {
    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.world.lock().new_tasks.push(task);
    }
}

fn region_status(group: &RaftGroup) -> RegionStatus {
    RegionStatus {
        region: Some((&*group.region).into()),
        leader: Some(group.peer_on(group.leader).into()),
        term: group.term.0,
        ..RegionStatus::default()
    }
}

fn not_modelled<T>() -> Result<T, PdError> {
    panic!("a transaction has asked PD for something that the explorer does not model")
}

/// Only timestamps travel as messages. PD's other answers do not depend on the order of requests.
#[async_trait]
impl Pd for Host {
    async fn timestamp(&self) -> Result<Timestamp, PdError> {
        let (reply, replied) = oneshot::channel();
        self.send(Content::Timestamp { sender: self.actor, reply });
        Ok(self.receive(replied).await.expect("PD answers every living actor"))
    }

    fn is_remote(&self) -> bool {
        true
    }

    async fn region_of(&self, key: &[u8]) -> Result<RegionStatus, PdError> {
        let world = self.world.lock();
        let group = world.groups.iter().find(|group| group.region.range.contains(key));
        Ok(region_status(group.expect("the regions cover all keys")))
    }

    async fn stores(&self) -> Result<Vec<wire::StoreStatus>, PdError> {
        let store = |id: StoreId| Some(wire::Store { id: id.0, ..wire::Store::default() });
        Ok(STORES.map(|id| wire::StoreStatus { store: store(id), ..wire::StoreStatus::default() }).to_vec())
    }

    async fn cluster_version(&self) -> Result<wire::ClusterVersion, PdError> {
        Ok(self.known_cluster_version())
    }

    fn known_cluster_version(&self) -> wire::ClusterVersion {
        wire::ClusterVersion::at(proto::version::LATEST)
    }

    async fn safe_point(&self) -> Result<wire::SafePointGrant, PdError> {
        Ok(wire::SafePointGrant { refuse_below: 0, collect_below: 0, lease_ms: 3_600_000 })
    }

    /// The scenarios lock their rows in order, so a deadlock is a run that does not end.
    async fn report_waits(&self, _: Vec<kv::row_locks::WaitEdge>) -> Result<Vec<kv::deadlock::Deadlock>, PdError> {
        Ok(Vec::new())
    }

    async fn regions(&self, _: &KeyRange, _: u32) -> Result<Vec<RegionStatus>, PdError> {
        not_modelled()
    }

    async fn alloc_ids(&self, _: u32) -> Result<u64, PdError> {
        not_modelled()
    }

    async fn operators(&self, _: bool) -> Result<Vec<wire::OperatorStatus>, PdError> {
        not_modelled()
    }

    async fn operator(&self, _: u64) -> Result<Option<wire::OperatorStatus>, PdError> {
        not_modelled()
    }

    async fn split_at(&self, _: Vec<Bytes>) -> Result<Vec<u64>, PdError> {
        not_modelled()
    }

    async fn set_placement_rules(&self, _: wire::PlacementRules) -> Result<(), PdError> {
        not_modelled()
    }

    async fn catalog_lease(&self, _: u64, _: u64, _: Duration) -> Result<wire::CatalogLeaseResponse, PdError> {
        not_modelled()
    }

    async fn gc_status(&self, _: wire::GcStatusRequest) -> Result<wire::GcStatus, PdError> {
        not_modelled()
    }

    async fn service_safe_points(
        &self,
        _: wire::ServiceSafePointsRequest,
    ) -> Result<wire::ServiceSafePointsResponse, PdError> {
        not_modelled()
    }

    async fn gateway_alive(&self, _: u64) -> Result<bool, PdError> {
        not_modelled()
    }

    async fn live_gateways(&self) -> Result<Vec<u64>, PdError> {
        not_modelled()
    }

    async fn publish_catalog(&self, _: u64, _: Bytes) -> Result<(), PdError> {
        not_modelled()
    }
}

/// A client's way to the stores.
pub struct Network {
    pub host: Arc<Host>,
    pub client: ClientId,
    /// The store of the client's node, if it has one.
    pub local_store: Option<(StoreId, Service)>,
}

#[async_trait]
impl Rpc for Network {
    async fn call(&self, store: StoreId, request: KvRequest) -> Result<Reply, RpcError> {
        let timeout_ms = request.header.as_ref().map_or(0, |header| header.deadline_ms);
        let timeout = self.host.sleep(Duration::from_millis(timeout_ms).max(MAX_RETRY_PAUSE * 2));

        // The request stays in flight after its timeout, and may still be executed.
        let (reply, replied) = oneshot::channel();
        self.host.send(Content::Request { store, request: Box::new(request), reply: Some(reply) });
        match select(self.host.receive(replied), timeout).await {
            Either::Left((Some(reply), _)) => Ok(reply),
            _ => Err(RpcError::Lost(store, "the schedule has withheld the reply".into())),
        }
    }

    fn local_store(&self) -> Option<StoreId> {
        self.local_store.as_ref().map(|(store, _)| *store)
    }

    fn follower_progress(&self, target: &Target) -> Option<FollowerProgress> {
        let progress = self.local_store.as_ref()?.1.follower_progress(target);
        let input = progress.as_ref().map(prost::Message::encode_to_vec);
        self.host.world.lock().record_input(Actor::Client(self.client), input);
        progress
    }
}

/// One store's replicas of both regions.
pub struct Replicas {
    pub host: Arc<Host>,
    pub store: StoreId,
    pub engine: MemoryEngine,
}

impl Replicas {
    fn with_group<T>(&self, region: RegionId, read: impl FnOnce(&RaftGroup) -> T) -> T {
        read(self.host.world.lock().group(region).expect("clients know only the two regions"))
    }

    fn check_leadership(&self, target: &Target) -> Result<Arc<Region>, RegionError> {
        self.with_group(target.region, |group| {
            if group.leader != self.store || target.term.is_some_and(|term| term != group.term) {
                return Err(RegionError::not_leader(target.region, Some(group.peer_on(group.leader)), group.term));
            }
            Ok(group.region.clone())
        })
    }

    /// Returns a snapshot of the replica, whether it leads or not.
    fn replica_snapshot(&self, region: RegionId) -> RegionSnapshot {
        let mut world = self.host.world.lock();
        let group = world.group(region).expect("clients know only the two regions");
        let RaftGroup { term, applied, .. } = *group;
        let region = group.region.clone();

        // A follower's entries are no inputs of its store until it reads them.
        world.record_input(Actor::Store(self.store), applied.0);
        RegionSnapshot { engine: self.engine.snapshot(), region, term, applied }
    }
}

#[async_trait]
impl RegionStore for Replicas {
    fn try_snapshot(&self, target: &Target) -> Option<Result<RegionSnapshot, RegionError>> {
        Some(self.check_leadership(target).map(|region| self.replica_snapshot(region.id)))
    }

    async fn snapshot(&self, target: &Target) -> Result<RegionSnapshot, RegionError> {
        self.check_leadership(target).map(|region| self.replica_snapshot(region.id))
    }

    fn leased(&self, target: &Target) -> Option<Arc<Region>> {
        self.check_leadership(target).ok()
    }

    fn tenure(&self, region: RegionId) -> Tenure {
        self.with_group(region, |group| Tenure {
            elected_at: group.elected_at,
            term: group.term,
            previous_term: Term(group.term.0 - 1),
            merges: Arc::default(),
        })
    }

    async fn propose(&self, target: &Target, batch: Batch) -> Result<(), ProposeError> {
        self.check_leadership(target)?;
        let region = self.host.world.lock().groups.iter().position(|group| group.region.id == target.region);
        let (reply, replied) = oneshot::channel();
        self.host.send(Content::Proposal { region: region.expect("the region has a leader"), batch, reply });
        self.host.receive(replied).await.unwrap_or_else(|| Err(ProposeError::Unknown("the leader has changed".into())))
    }

    /// No timestamp is published for reads of the past. Zero asks for whatever the replica has.
    fn past_snapshot(&self, target: &Target, at: Timestamp) -> Option<RegionSnapshot> {
        (at == Timestamp::ZERO).then(|| self.replica_snapshot(target.region))
    }

    fn applied(&self, target: &Target) -> Option<(Arc<ReplicaView>, LogIndex)> {
        let applied = self.with_group(target.region, |group| group.applied);
        self.host.world.lock().record_input(Actor::Store(self.store), applied.0);
        Some((self.replica_view(target.region)?, applied))
    }

    fn applied_snapshot(&self, target: &Target, index: LogIndex) -> Option<RegionSnapshot> {
        Some(self.replica_snapshot(target.region)).filter(|snapshot| snapshot.applied >= index)
    }

    fn replica_view(&self, region: RegionId) -> Option<Arc<ReplicaView>> {
        let view = self.with_group(region, |group| ReplicaView {
            region: group.region.clone(),
            split_off: Arc::default(),
            peer: group.peer_on(self.store),
            role: if group.leader == self.store { Role::Leader } else { Role::Follower },
            term: group.term,
            leader: Some(group.peer_on(group.leader)),
            serves: group.leader == self.store,
            merging: false,
            merged_away: false,
            lease_until: None,
            asleep: false,
            restorations: 0,
            lost_quorum: false,
        });
        Some(Arc::new(view))
    }

    fn observe(&self, observer: Arc<dyn Observer>) {
        self.engine.observer().set(observer);
    }

    fn engine_snapshot(&self) -> Arc<dyn Snapshot> {
        self.engine.snapshot()
    }

    fn approximate_bytes(&self, range: &KeyRange) -> Result<u64, EngineError> {
        self.engine.approximate_size(&range.start, &range.end)
    }

    fn sorted_file(&self, records: &SortedRecords<'_>) -> Result<Bytes, EngineError> {
        self.engine.sorted_file(records)
    }

    // Elections take no time, and followers never lag.
    async fn settled(&self, _: RegionId) {}

    async fn wait_applied(&self, _: RegionId, _: LogIndex) {}

    fn send_commit_index(&self, _: StoreId, _: Vec<RegionId>) {}

    fn replication(&self, _: RegionId) -> Option<kv::Replication> {
        None
    }

    // The rest serves standing tasks, and none of them runs.
    fn led_awake(&self) -> Vec<Arc<Region>> {
        Vec::new()
    }

    fn resolve(&self, _: Timestamp, _: Vec<(RegionId, Epoch)>) {}

    async fn look(&self) -> (Vec<ReplicaStatus>, Arc<dyn Snapshot>) {
        (Vec::new(), self.engine.snapshot())
    }

    fn replica_views(&self) -> Vec<Arc<ReplicaView>> {
        Vec::new()
    }
}
