//! A simulated cluster of Raft stores only, without PD or transactions. Workload sessions send their reads and writes
//! directly to the stores.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use proto::{
    Batch, Cf, Epoch, KeyRange, Peer, PeerId, PeerRole, Region, RegionId, StoreId,
    wire::{RaftFrame, RaftMessage},
};
use raftstore::{
    LogBounds, ProposeError, StoreConfig, StoreCore, StoreHandle, Target, Transport, bootstrap,
    snapshot::OutgoingSnapshot,
};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::{Bug, Cluster, Settings, SystemUnderTest};
use crate::{
    machines::{Machine, node_of, store_of},
    runtime::{NodeIndex, Owner, World},
    store_host::{StoreDrivers, StoreHost},
    workload::register::{ReadMethod, Registers, WriteOutcome},
};

/// Raft log size limits so small that a store that misses a few seconds of writes needs a snapshot to catch up.
pub(super) const SHORT_LOG: LogBounds = LogBounds { entries: 6, bytes: 1 << 20, cut_entries: 2 };
/// The interval at which a store syncs its applied state to disk. It is short, so that Raft logs get truncated within a
/// run.
pub(super) const SYNC_EVERY: Duration = Duration::from_millis(300);

/// The number of initial regions, numbered from 1. Each holds one of the keys (registers) that the workload reads and
/// writes.
const REGIONS: u64 = 4;

/// The system under test for a cluster of only Raft stores, without PD or transactions. It holds the initial regions.
pub struct Stores {
    regions: Vec<Region>,
}

impl Stores {
    /// A cluster of `nodes` stores, all down.
    pub fn cluster(world: World, nodes: usize, settings: Settings) -> Arc<Cluster<Stores>> {
        Cluster::new(world, nodes, settings, Stores { regions: initial_regions(nodes) })
    }
}

/// Returns a store configuration whose timers run three times as fast as the default, so that a run has more elections.
fn config(node: NodeIndex, bug: Bug, seed: u64) -> StoreConfig {
    let defaults = StoreConfig::new(store_of(node), seed);
    StoreConfig {
        planted: bug.store_bug(),
        tick: defaults.tick / 3,
        clock_drift: defaults.clock_drift / 3,
        spare_pause: defaults.spare_pause / 4,
        log: SHORT_LOG,
        sync_every: SYNC_EVERY,
        // A third of the stores have no pool. The workloads write little, so the others hand it whatever they may.
        apply_workers: (seed % 3) as usize,
        min_pooled_bytes: 0,
        ..defaults
    }
}

/// Returns the initial regions. Region n holds the keys that start with byte n.
fn initial_regions(nodes: usize) -> Vec<Region> {
    let peer = |region: u64, node: usize| Peer {
        id: PeerId(region * 100 + node as u64 + 1),
        store: store_of(node),
        role: PeerRole::Voter,
    };
    (1..=REGIONS)
        .map(|n| Region {
            id: RegionId(n),
            range: KeyRange::new(vec![n as u8], vec![n as u8 + 1]),
            epoch: Epoch { conf_ver: 1, version: 1 },
            // Rotate the list of peers to spread the initial leaders over the stores. A region's first peer campaigns
            // first.
            peers: (0..nodes).map(|i| peer(n, (i + n as usize) % nodes)).collect(),
        })
        .collect()
}

impl SystemUnderTest for Stores {
    type Incarnation = Arc<StoreHost>;
    type Client = StoresClient;

    fn boot(cluster: &Arc<Cluster<Self>>, machine: Machine) -> Arc<StoreHost> {
        let node = machine.node;
        let mut rng = cluster.world.rng(&format!("store {:?}", machine.owner));
        let config = config(node, cluster.settings.bug, rand::RngExt::random(&mut rng));
        let engine = Arc::new(machine.engine.clone());
        bootstrap(&*engine, &*machine.log, store_of(node), &cluster.software.regions)
            .expect("the first regions are written");
        let clock = Arc::new(machine.clock.clone());
        let (core, handle) =
            StoreCore::open(config, engine.clone(), machine.log.clone(), clock).expect("a store opens what it left");
        let transport = Arc::new(SimTransport { from: node, cluster: Arc::downgrade(cluster) });
        let world = cluster.world.clone();
        let raft_checker = cluster.raft_checker.clone();
        StoreHost::start(core, handle, StoreDrivers { world, machine, engine, transport, raft_checker, rng })
    }

    fn serve(
        cluster: Arc<Cluster<Self>>,
        _: Arc<StoreHost>,
        node: NodeIndex,
        owner: Owner,
    ) -> BoxFuture<'static, Result<StoresClient, String>> {
        Box::pin(async move { Ok(StoresClient { node, owner, cluster, region_cache: BTreeMap::new() }) })
    }

    fn store(incarnation: &Arc<StoreHost>) -> Option<StoreHandle> {
        Some(incarnation.handle().clone())
    }
}

/// One store's Raft transport over the simulated network.
struct SimTransport {
    from: NodeIndex,
    cluster: Weak<Cluster<Stores>>,
}

impl Transport for SimTransport {
    fn send(&self, to: StoreId, messages: Vec<RaftMessage>) {
        let Some(cluster) = self.cluster.upgrade() else { return };
        let frame = RaftFrame { from_store: store_of(self.from).0, to_store: to.0, messages, ..Default::default() };
        let messages = frame.messages.clone();
        cluster.send_raft(self.from, node_of(to), &messages, move |host| {
            host.handle().deliver(frame.clone());
        });
    }

    fn send_snapshot(&self, snapshot: OutgoingSnapshot) {
        let Some(cluster) = self.cluster.upgrade() else { return };
        let to = node_of(snapshot.to());
        let message = snapshot.message().clone();
        cluster.send_snapshot(self.from, to, snapshot, move |host| host.handle().receive_snapshot(message));
    }
}

/// A workload session's client for a cluster without PD. To find a region's leader, it tries one store after the other.
#[derive(Clone)]
pub struct StoresClient {
    node: NodeIndex,
    owner: Owner,
    cluster: Arc<Cluster<Stores>>,
    /// The cached region of each register. A stale entry is detected when a request to it fails.
    region_cache: BTreeMap<usize, Target>,
}

/// The number of attempts that a session makes to find a region's leader before it gives up.
const ATTEMPTS: usize = 12;
/// How long a session waits for an answer.
const CALL_PATIENCE: std::time::Duration = std::time::Duration::from_millis(300);
/// The pause between two attempts to find a leader.
const RETRY_PAUSE: std::time::Duration = std::time::Duration::from_millis(60);

/// Returns the key of a register. Register `n` lies in the initial region n + 1.
fn register_key(register: usize) -> Bytes {
    Bytes::from(vec![(register as u64 % REGIONS) as u8 + 1, b'r'])
}

/// Returns the id and epoch of the region that contains `key`, as far as this store knows.
fn local_target(handle: &StoreHandle, key: &[u8]) -> Option<Target> {
    let views = handle.statuses().into_iter().map(|s| s.view).filter(|v| v.region.range.contains(key));
    let view = views.max_by_key(|v| v.region.epoch.version)?;
    Some(Target { region: view.region.id, epoch: view.region.epoch, term: None })
}

impl StoresClient {
    /// Runs `serve` on the store of `node`, through an RPC unless that is this client's own node. Returns `None` if no
    /// answer arrives; `serve` may have run nevertheless.
    async fn call_on_node<Answer, Serving>(
        &self,
        node: NodeIndex,
        serve: impl FnOnce(StoreHandle) -> Serving + Send + 'static,
    ) -> Option<Answer>
    where
        Answer: Send + 'static,
        Serving: Future<Output = Answer> + Send + 'static,
    {
        let serve = move |host: Arc<StoreHost>| serve(host.handle().clone());
        if node == self.node {
            return Some(serve(self.cluster.incarnation(node)?).await);
        }
        self.cluster.call(self.node, self.owner, node, "call", CALL_PATIENCE, serve).await.ok()
    }

    /// Returns the region that holds a register's key. Asks the store of `node` unless the region is cached.
    async fn locate_region(&mut self, node: NodeIndex, register: usize) -> Option<Target> {
        if let Some(known_value) = self.region_cache.get(&register) {
            return Some(*known_value);
        }
        let key = register_key(register);
        let found = self.call_on_node(node, move |handle| async move { local_target(&handle, &key) }).await.flatten();
        match found {
            Some(target) => drop(self.region_cache.insert(register, target)),
            None => self.cluster.world.sleep(self.owner, RETRY_PAUSE).await,
        }
        found
    }

    /// After a failed request, forgets which region holds the register, and pauses before the next attempt.
    async fn invalidate_and_back_off(&mut self, register: usize) {
        self.region_cache.remove(&register);
        self.cluster.world.sleep(self.owner, RETRY_PAUSE).await;
    }
}

#[async_trait]
impl Registers for StoresClient {
    async fn write(&mut self, register: usize, value: u64) -> WriteOutcome {
        for attempt in 0..ATTEMPTS {
            let mut batch = Batch::default();
            batch.put(Cf::Data, register_key(register), Bytes::copy_from_slice(&value.to_be_bytes()));
            let node = (self.node + attempt) % self.cluster.machines.len();
            let Some(target) = self.locate_region(node, register).await else { continue };
            let proposed =
                self.call_on_node(node, move |handle| async move { handle.propose(&target, batch).await }).await;
            match proposed {
                Some(Ok(())) => return WriteOutcome::Done,
                Some(Err(ProposeError::Region(_))) => self.invalidate_and_back_off(register).await,
                Some(Err(ProposeError::Unknown(_))) | None => return WriteOutcome::Unknown,
            }
        }
        WriteOutcome::Refused
    }

    async fn read(&mut self, register: usize, _: ReadMethod) -> Option<u64> {
        for attempt in 0..ATTEMPTS {
            let node = (self.node + attempt) % self.cluster.machines.len();
            let world = self.cluster.world.clone();
            let Some(target) = self.locate_region(node, register).await else { continue };

            let read = self.call_on_node(node, move |handle| async move {
                match handle.try_snapshot(&target) {
                    Some(answer) => {
                        world.count("lease reads", u64::from(answer.is_ok()));
                        answer
                    }
                    None => {
                        world.count("reads by quorum", 1);
                        handle.snapshot(&target).await
                    }
                }
            });

            match read.await {
                Some(Ok(snapshot)) => {
                    let value = snapshot.engine.get(Cf::Data, &register_key(register)).expect("memory does not fail");
                    return Some(value.map_or(0, |v| u64::from_be_bytes(v.as_ref().try_into().expect("eight bytes"))));
                }
                Some(Err(_)) | None => self.invalidate_and_back_off(register).await,
            }
        }
        None
    }

    fn border(register: usize, rng: &mut ChaCha8Rng) -> Option<Bytes> {
        Some(Bytes::from(vec![register_key(register)[0], rng.random_range(b'a'..=b'z')]))
    }

    async fn ready(&mut self) -> bool {
        for register in 0..REGIONS as usize {
            if self.read(register, ReadMethod::Latest).await.is_none() {
                return false;
            }
        }
        true
    }
}
