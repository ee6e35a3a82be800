//! Random region changes (splits, merges, membership changes, leader transfers), concurrent with faults and load.
//!
//! The harness sends each request directly to the leader's store, as a PD operator would, and accepts any outcome:
//! refused, lost or done. Correctness is checked by the workload, by the Raft invariant checker, and at the end by
//! [`RegionChanger::settled`]: every store has exactly the replicas it should, ranges have no gaps, and replicas hold
//! the same data.
//!
//! Half of the splits, merges and transfers of complete nodes hand their row locks over. The others lose them.

mod verify;

use std::{collections::BTreeMap, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{
    channel::oneshot,
    future::{BoxFuture, Either, select},
};
use kv::LeaderMove;
use proto::{Cf, LogIndex, PD_REGION, Peer, PeerId, PeerRole, Region, RegionId, StoreId};
use raftstore::{
    AdminError, NewRegion, PeerChange, ReplicaStatus, StoreHandle, Target,
    engine::{Engine, memory::MemoryEngine},
    keys,
    verify::{differences, tree_of},
};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
pub use verify::Comparison;

use crate::{
    cluster::{Cluster, SystemUnderTest},
    machines::{node_of, store_of},
    network::Network,
    runtime::{Owner, World},
};

/// The maximum pause between two random region changes.
const PAUSE_MAX: Duration = Duration::from_millis(800);
/// How long the harness waits for a requested region change. The change may still take effect later.
const PATIENCE: Duration = Duration::from_secs(3);
/// After starting a leadership transfer, the test may drop all messages to the old leader. This is the maximum delay
/// before it does so: about the time until the new leader requests votes.
const DEAF_WITHIN_MAX: Duration = Duration::from_millis(4);
/// During a leadership transfer, the harness may drop all messages to the old leader for this long: about one leader
/// lease.
const DEAF_FOR: Duration = Duration::from_millis(300);
/// The test stops splitting at this many regions. That is enough for many region boundaries, and few enough for quick
/// elections.
const REGIONS_AT_MOST: usize = 16;
/// The first region or peer id that the test harness allocates for its splits and membership changes.
const FIRST_ID: u64 = 10_000;

/// A function, supplied by the workload, that draws a random key at which to split a region.
pub type SplitKeyGenerator = Arc<dyn Fn(&mut ChaCha8Rng) -> Option<Bytes> + Send + Sync>;

/// Direct access to a cluster's stores, for requesting region changes.
pub trait Stores: Send + Sync + 'static {
    /// Returns the number of nodes.
    fn nodes(&self) -> usize;
    /// Returns a node's store; `None` if the node is down.
    fn store(&self, node: usize) -> Option<StoreHandle>;
    /// Returns a node's kv service and client; `None` if the node is down or has none.
    fn kv(&self, node: usize) -> Option<(kv::Service, kv::Client)>;
    /// Returns the storage engine that holds a node's applied state.
    fn engine(&self, node: usize) -> MemoryEngine;
    /// Returns the simulated network.
    fn network(&self) -> &Network;
}

impl<S: SystemUnderTest> Stores for Arc<Cluster<S>> {
    fn nodes(&self) -> usize {
        Cluster::nodes(self)
    }
    fn store(&self, node: usize) -> Option<StoreHandle> {
        Cluster::store(self, node)
    }
    fn kv(&self, node: usize) -> Option<(kv::Service, kv::Client)> {
        Cluster::kv(self, node)
    }
    fn engine(&self, node: usize) -> MemoryEngine {
        Cluster::engine(self, node)
    }
    fn network(&self) -> &Network {
        Cluster::network(self)
    }
}

/// Applies random changes to the regions of a cluster.
#[derive(Clone)]
pub struct RegionChanger {
    world: World,
    stores: Arc<dyn Stores>,
}

/// A region and the store that leads it, as the store sees it.
struct LedRegion {
    store: StoreHandle,
    region: Arc<Region>,
    peer: PeerId,
}

impl LedRegion {
    fn target(&self) -> Target {
        Target { region: self.region.id, epoch: self.region.epoch, term: None }
    }
}

impl RegionChanger {
    /// Creates the change generator for a cluster.
    pub fn new(world: World, stores: Arc<dyn Stores>) -> Self {
        RegionChanger { world, stores }
    }

    /// Changes regions at random until `until`. Some seeds make no changes, so that stable regions are tested too.
    pub async fn torment(self, border: SplitKeyGenerator, until: Duration) {
        let mut rng = self.world.rng("changes");
        if rng.random_bool(0.3) {
            return;
        }

        let mut next_id = FIRST_ID;
        while self.world.now() < until {
            let pause = rng.random_range(Duration::ZERO..PAUSE_MAX);
            self.world.sleep(Owner::Harness, pause).await;
            let led_regions = self.led_regions();
            if led_regions.is_empty() {
                continue;
            }

            match rng.random_range(0..10) {
                0..4 => self.split_or_merge(&led_regions, &border, &mut next_id, &mut rng).await,
                4..7 => self.change_peers(&led_regions, &mut next_id, &mut rng).await,
                _ => self.transfer_leader(&led_regions, &mut rng).await,
            }
        }
    }

    /// Returns all regions except PD's, each with a store that believes it is the leader.
    fn led_regions(&self) -> Vec<LedRegion> {
        let up = (0..self.stores.nodes()).filter_map(|node| self.stores.store(node));
        let led_regions = up.flat_map(|store| {
            let serving = store.statuses().into_iter().filter(|s| s.view.serves && s.view.region.id != PD_REGION);
            let view = |s: ReplicaStatus| (s.view.region.clone(), s.view.peer.id);
            serving.map(view).map(|(region, peer)| LedRegion { store: store.clone(), region, peer }).collect::<Vec<_>>()
        });
        led_regions.collect()
    }

    /// Requests a random region split or merge. Does nothing if `border`, the workload's generator, returns no split
    /// keys.
    async fn split_or_merge(
        &self,
        led_regions: &[LedRegion],
        border: &SplitKeyGenerator,
        next_id: &mut u64,
        rng: &mut ChaCha8Rng,
    ) {
        let count = rng.random_range(1..=3);
        let mut keys: Vec<_> = (0..count).filter_map(|_| border(rng)).collect();
        keys.sort_unstable();
        keys.dedup();
        if keys.is_empty() {
            return;
        }

        if rng.random_bool(0.45) {
            self.merge(led_regions, next_id, rng).await;
        } else {
            self.split(led_regions, keys, next_id, rng).await;
        }
    }

    async fn split(&self, led_regions: &[LedRegion], keys: Vec<Bytes>, next_id: &mut u64, rng: &mut ChaCha8Rng) {
        let inside = |led_region: &&LedRegion, key: &Bytes| {
            led_region.region.range.contains(key) && led_region.region.range.start != *key
        };
        let Some(led_region) = keys.first().and_then(|key| led_regions.iter().find(|l| inside(l, key))) else { return };
        if self.led_regions().len() >= REGIONS_AT_MOST {
            return;
        }

        let mut id = || {
            *next_id += 1;
            *next_id
        };
        let mut new_regions = Vec::new();
        for start in keys.into_iter().filter(|key| inside(&led_region, key)) {
            new_regions.push(NewRegion {
                start,
                id: RegionId(id()),
                peers: led_region.region.peers.iter().map(|_| PeerId(id())).collect(),
            });
        }

        let store = led_region.store.clone();
        let split = move |target: Target, leader_move: Option<LeaderMove>| async move {
            let ids = Vec::from_iter(new_regions.iter().map(|new| new.id));
            let split = store.split(&target, new_regions);
            match leader_move {
                Some(leader_move) => leader_move.split(&ids, split).await,
                None => split.await.map(drop),
            }
        };
        self.move_keys("splits", led_region, rng, split).await;
    }

    /// Merges a region into a neighbour. That needs both to have replicas on the same stores; if they do not, moves the
    /// region's replicas instead.
    async fn merge(&self, led_regions: &[LedRegion], next_id: &mut u64, rng: &mut ChaCha8Rng) {
        let source = &led_regions[rng.random_range(0..led_regions.len())];
        let range = &source.region.range;
        let merges_right = rng.random_bool(0.5);
        let touches = |other: &&LedRegion| {
            if merges_right {
                other.region.range.start == range.end && !range.end.is_empty()
            } else {
                other.region.range.end == range.start && !range.start.is_empty()
            }
        };
        let Some(into) = led_regions.iter().find(touches).map(|l| &l.region) else { return };

        let store = source.store.clone();
        let target = source.target();
        let changes = colocation_changes(source, into, next_id);
        if changes.is_empty() {
            let into = Region::clone(into);
            let merge = move |target: Target, leader_move: Option<LeaderMove>| async move {
                let merge = store.merge(&target, &into);
                match leader_move {
                    Some(leader_move) => leader_move.merge(&into, merge).await,
                    None => merge.await.map(drop),
                }
            };
            return self.move_keys("merges", source, rng, merge).await;
        }
        self.run_and_count("memberships", async move { store.change_peers(&target, changes).await.map(drop) }).await;
    }

    async fn change_peers(&self, led_regions: &[LedRegion], next_id: &mut u64, rng: &mut ChaCha8Rng) {
        let led_region = &led_regions[rng.random_range(0..led_regions.len())];
        if let Some(change) = self.unsafe_demotion(led_region) {
            let store = led_region.store.clone();
            let target = led_region.target();
            return self
                .run_and_count("memberships", async move { store.change_peers(&target, vec![change]).await.map(drop) })
                .await;
        }

        let mut changes = Vec::new();
        for node in 0..self.stores.nodes() {
            let store = store_of(node);
            match (led_region.region.peer_on(store), rng.random_range(0..6)) {
                (Some(peer), _) if peer.id == led_region.peer => {}
                (Some(Peer { role: PeerRole::Learner, id, .. }), 0..4) => changes.push(PeerChange::Promote(id)),
                (Some(Peer { role: PeerRole::Voter, id, .. }), 0) => changes.push(PeerChange::Demote(id)),
                (Some(peer), 4) => changes.push(PeerChange::Remove(peer.id)),
                (None, 0..4) => {
                    *next_id += 1;
                    let peer = Peer { id: PeerId(*next_id), store, role: PeerRole::Learner };
                    changes.push(PeerChange::AddLearner(peer));
                }
                _ => {}
            }
        }

        let store = led_region.store.clone();
        let target = led_region.target();
        self.run_and_count("memberships", async move { store.change_peers(&target, changes).await.map(drop) }).await;
    }

    /// If a region has three voters and one is down, returns a deliberately unsafe change that demotes a live voter.
    /// That change would cost the region its quorum. Returns `None` for other regions.
    fn unsafe_demotion(&self, led_region: &LedRegion) -> Option<PeerChange> {
        let voters: Vec<_> = led_region.region.peers.iter().filter(|p| p.role == PeerRole::Voter).collect();
        let down = |p: &&&Peer| self.stores.store(node_of(p.store)).is_none();
        let live_voter = voters.iter().find(|p| p.id != led_region.peer && !down(p))?;
        (voters.len() == 3 && voters.iter().any(|p| down(&p))).then_some(PeerChange::Demote(live_voter.id))
    }

    async fn transfer_leader(&self, led_regions: &[LedRegion], rng: &mut ChaCha8Rng) {
        let led_region = &led_regions[rng.random_range(0..led_regions.len())];
        let to = led_region.region.peers[rng.random_range(0..led_region.region.peers.len())].store;

        let store = led_region.store.clone();
        let old = node_of(store.store());
        if rng.random_bool(0.5) {
            let within = rng.random_range(Duration::ZERO..DEAF_WITHIN_MAX);
            self.world.spawn(Owner::Harness, self.clone().drop_inbound_messages(old, within));
        }
        let transfer = move |target: Target, leader_move: Option<LeaderMove>| async move {
            let transfer = store.transfer_leader(&target, to);
            match leader_move {
                Some(leader_move) => leader_move.transfer(to, transfer).await,
                None => transfer.await,
            }
        };
        self.move_keys("hand-overs", led_region, rng, transfer).await;
    }

    /// Runs a split, a merge or a transfer. If it is to hand row locks over, `change` gets the means for that.
    async fn move_keys<F: Future<Output = Result<(), AdminError>> + Send + 'static>(
        &self,
        description: &'static str,
        led_region: &LedRegion,
        rng: &mut ChaCha8Rng,
        change: impl FnOnce(Target, Option<LeaderMove>) -> F + Send + 'static,
    ) {
        let target = led_region.target();
        let node = node_of(led_region.store.store());
        let running = self.stores.kv(node).zip(self.world.owner(node));
        let Some(((service, client), owner)) = running.filter(|_| rng.random_bool(0.5)) else {
            return self.run_and_count(description, change(target, None)).await;
        };

        // The move is a task of its node, so that a crash can end it at any step.
        let (report, outcome) = oneshot::channel();
        self.world.spawn(owner, async move {
            let outcome = match service.begin_move(&client, &target).await {
                Ok(leader_move) => change(leader_move.target(), Some(leader_move)).await,
                Err(error) => Err(error),
            };
            _ = report.send(outcome);
        });
        let outcome =
            async { outcome.await.unwrap_or_else(|_| Err(AdminError::Unknown("the node has crashed".into()))) };
        self.run_and_count(description, outcome).await;
    }

    /// Waits for `within`, and then drops all messages to `node` for `DEAF_FOR`. A leader that is transferring its
    /// leadership then does not learn whether the transfer succeeded.
    async fn drop_inbound_messages(self, node: usize, within: Duration) {
        self.world.sleep(Owner::Harness, within).await;
        let others: Vec<_> = (0..self.stores.nodes()).filter(|other| *other != node).collect();
        for &other in &others {
            self.stores.network().cut(other, node);
        }
        self.world.sleep(Owner::Harness, DEAF_FOR).await;
        for &other in &others {
            self.stores.network().mend(other, node);
        }
    }

    async fn run_and_count(
        &self,
        description: &'static str,
        change: impl Future<Output = Result<(), AdminError>> + Send + 'static,
    ) {
        let change: BoxFuture<'static, _> = Box::pin(change);
        let outcome = match select(change, pin!(self.world.sleep(Owner::Harness, PATIENCE))).await {
            Either::Left((outcome, _)) => outcome,
            Either::Right(_) => Err(AdminError::Unknown("nobody waits any more".into())),
        };
        tracing::debug!(now = ?self.world.now(), what = description, ?outcome, "a change of a region");
        match outcome {
            Ok(()) => self.world.count(description, 1),
            Err(AdminError::Unknown(_)) => self.world.count("changes of unknown outcome", 1),
            Err(_) => self.world.count("changes refused", 1),
        }
    }

    /// Checks, once the cluster is quiet, that every store has the right replicas and data. The outer `Err` says what
    /// has not converged yet; the inner `Err` is a permanent violation.
    pub fn settled(&self) -> Result<Result<(), String>, String> {
        let mut replicas = BTreeMap::<RegionId, BTreeMap<StoreId, ReplicaStatus>>::new();
        for node in 0..self.stores.nodes() {
            let store = self.stores.store(node).ok_or(format!("node {node} has no store yet"))?;
            for status in store.statuses() {
                replicas.entry(status.view.region.id).or_default().insert(store.store(), status);
            }
        }

        let mut regions = Vec::new();
        for (id, here) in &replicas {
            let newest = here.values().map(|s| &s.view.region).max_by_key(|r| r.epoch).expect("one is here");
            self.check_region(*id, newest, here)?;
            if let Err(reason) = self.compare_replicas(newest, here)? {
                return Ok(Err(reason));
            }
            regions.push(newest.clone());
        }

        regions.sort_by(|a, b| a.range.start.cmp(&b.range.start));
        let gap = regions.windows(2).find(|w| w[0].range.end != w[1].range.start);
        match gap {
            Some(w) => Err(format!("{} ends at {:?}, {} begins at {:?}", w[0].id, w[0].range.end, w[1].id, w[1].range)),
            None => Ok(Ok(())),
        }
    }

    fn check_region(
        &self,
        id: RegionId,
        newest: &Region,
        here: &BTreeMap<StoreId, ReplicaStatus>,
    ) -> Result<(), String> {
        for (store, status) in here {
            let region = &status.view.region;
            if region.peer_on(*store).is_none() || region.epoch != newest.epoch {
                return Err(format!("{id} on {store} is of epoch {}, others of {}", region.epoch, newest.epoch));
            }
        }

        let joint = |role| matches!(role, PeerRole::IncomingVoter | PeerRole::DemotingVoter);
        if newest.peers.iter().any(|p| joint(p.role)) {
            return Err(format!("{id} is in a joint state: {:?}", newest.peers));
        }
        if let Some(peer) = newest.peers.iter().find(|p| !here.contains_key(&p.store)) {
            return Err(format!("{id} has no replica on {}", peer.store));
        }
        Ok(())
    }

    /// Checks that a region's replicas hold the same data. The outer `Err` means that their applied indexes still
    /// differ.
    fn compare_replicas(
        &self,
        region: &Region,
        here: &BTreeMap<StoreId, ReplicaStatus>,
    ) -> Result<Result<(), String>, String> {
        let inspect = |store: &StoreId| {
            let runs_it = |node: &usize| self.stores.store(*node).is_some_and(|handle| handle.store() == *store);
            let engine = self.stores.engine((0..self.stores.nodes()).find(runs_it).ok_or("a store has stopped")?);
            let tree = tree_of(&*engine.snapshot(), region).map_err(|error| format!("{store}: {error}"))?;
            Ok::<_, String>((*store, (applied_index(&engine, region.id), tree)))
        };

        let states: BTreeMap<_, _> = here.keys().map(inspect).collect::<Result<_, _>>()?;
        let indexes: BTreeMap<_, _> = states.iter().map(|(store, (applied, _))| (store, applied)).collect();
        let Some((first, (index, tree))) = states.first_key_value() else { return Ok(Ok(())) };
        if indexes.values().any(|other| *other != index) {
            return Err(format!("replicas of {} have not applied the same yet: {indexes:?}", region.id));
        }

        for (store, (_, other)) in &states {
            let ranges = differences(tree, other);
            if !ranges.is_empty() {
                return Ok(Err(format!("{} differs on {first} and {store} at {index:?} in {ranges:?}", region.id)));
            }
        }
        Ok(Ok(()))
    }
}

/// Returns the next membership changes that move the replicas of the region `source` to the stores of the region
/// `into`, so that the two can merge.
fn colocation_changes(source: &LedRegion, into: &Region, next_id: &mut u64) -> Vec<PeerChange> {
    let mut changes = Vec::new();
    for there in &into.peers {
        match source.region.peer_on(there.store) {
            None => {
                *next_id += 1;
                let peer = Peer { id: PeerId(*next_id), store: there.store, role: PeerRole::Learner };
                changes.push(PeerChange::AddLearner(peer));
            }
            Some(peer) if peer.role == PeerRole::Learner => changes.push(PeerChange::Promote(peer.id)),
            Some(_) => {}
        }
    }
    let elsewhere = source.region.peers.iter().filter(|p| p.id != source.peer && into.peer_on(p.store).is_none());
    changes.extend(elsewhere.map(|p| PeerChange::Remove(p.id)));
    changes
}

/// Reads a region's applied index directly from the storage engine. The index that the store reports may lag behind it.
fn applied_index(engine: &MemoryEngine, region: RegionId) -> Option<LogIndex> {
    let value = engine.snapshot().get(Cf::Meta, &keys::apply_key(region)).expect("memory does not fail")?;
    Some(keys::decode_apply(&value).expect("a store writes what it can read").applied.index)
}
