//! Simulated clusters of complete nodes (bootstrap, PD, kv service and kv client, but no sockets). Each node can run an
//! application such as a SQL gateway.

use std::{
    sync::{Arc, Weak, atomic::Ordering},
    time::Duration,
};

use async_trait::async_trait;
use futures::future::BoxFuture;
use node::{
    CallError, DiskSpace, Drivers, FrameSender, Node, NodeConfig, NodeRpc, StoreRunner,
    links::{LinkDriver, LinkMonitor},
};
use proto::{
    StoreId,
    wire::{
        AcceptRequest, AcceptResponse, HeartbeatRequest, HeartbeatResponse, KvRequest, KvResponse, PdRequest,
        PdResponse, PingRequest, PingResponse, ProbeRequest, ProbeResponse, RaftFrame, RequestHeader, SnapshotHead,
        VerifyRequest, VerifyResponse, kv_request::Body as Asked, kv_response::Body as Answered,
    },
};
use raftstore::{
    StoreConfig, StoreCore, StoreHandle, Transport,
    engine::{Engine, write_behind::WriteBehindEngine},
    snapshot::OutgoingSnapshot,
};
use rand::RngExt;

use super::{
    Bug, Cluster, Settings, SystemUnderTest, shortcuts,
    stores::{SHORT_LOG, SYNC_EVERY},
};
use crate::{
    check::{pd_invariants::PdInvariantChecker, raft_invariants::RaftInvariantChecker},
    disk::DISK_BYTES,
    machines::Machine,
    network::CallFailure,
    runtime::{NodeClock, NodeIndex, NodeSpawn, Owner, World},
    store_host::{StoreDrivers, StoreHost},
    workload::blocks,
};

/// The initial number of user regions, so that the workloads' tables lie in separate regions.
const USER_REGIONS: u32 = 3;
/// The number of keys from which a write uses run locks.
const RUN_KEYS: usize = 4;
/// The capacity of a write-behind buffer, so that many locks end in a later buffer than they began in.
const BUFFERED_CHANGES: usize = 24;
/// GC rules that collect old versions within a second or two, so that readers race with GC.
pub const HASTY_GC: node::GcRules = node::GcRules {
    retention_ms: 200,
    every_ms: 500,
    silent_ms: pd::rules::COMMIT_MEMORY_MS,
    lease_ms: 1_500,
    hold_max_ms: 60_000,
};
/// The timeout of a call that has no deadline of its own.
const CALL_LIMIT: Duration = Duration::from_secs(3);

/// A layer that a simulation runs on top of each node's kv client, such as SQL. It starts and crashes with the node.
pub trait Application: Send + Sync + 'static {
    /// The client type that workload sessions use, such as a SQL client or a kv client.
    type Client: Clone + Send + 'static;
    /// Returns the kv client's configuration each time a node boots. The caller then sets the seed and any injected
    /// bug.
    fn client_config(&self, _: &mut dyn rand::Rng) -> kv::ClientConfig {
        kv::ClientConfig::default()
    }
    /// Whether the kv client keeps its configured threshold for run locks, which no workload would reach.
    fn keeps_run_keys(&self) -> bool {
        false
    }
    /// Whether the state engines get a write-behind buffer. It hides recent writes from faults that act on the disk.
    fn buffers_writes(&self) -> bool {
        false
    }
    /// The zone that a node is labelled with.
    fn zone(&self, _: NodeIndex) -> Option<&'static str> {
        None
    }
    /// Starts the layer under test, such as SQL, on a running node. Returns a client once that layer serves requests.
    fn move_in(&self, floor: StartedNode) -> BoxFuture<'static, Result<Self::Client, String>>;
}

/// A node that has just started, with its simulation context. The layer under test, such as SQL, is started on it.
pub struct StartedNode {
    /// The node that has just started.
    pub node: Arc<Node>,
    /// The simulation that the node runs in.
    pub world: World,
    /// Identifies this boot (incarnation) of the node, so that its tasks and events end when it crashes.
    pub owner: Owner,
    /// The node's clock.
    pub clock: NodeClock,
    /// The bug that this run injects on purpose, if any.
    pub bug: Bug,
}

/// Runs nothing on top of the nodes' kv clients: workload sessions use `kv` transactions directly.
pub struct KvOnly;

impl Application for KvOnly {
    type Client = kv::Client;

    fn move_in(&self, floor: StartedNode) -> BoxFuture<'static, Result<kv::Client, String>> {
        Box::pin(async move { Ok(floor.node.client()) })
    }
}

/// Like [`KvOnly`], with a write-behind buffer in front of each state engine.
pub struct BufferedKv;

impl Application for BufferedKv {
    type Client = kv::Client;

    fn buffers_writes(&self) -> bool {
        true
    }

    fn move_in(&self, floor: StartedNode) -> BoxFuture<'static, Result<kv::Client, String>> {
        KvOnly.move_in(floor)
    }
}

/// A simulated cluster of complete nodes. Each node also runs the layer under test `T`, such as SQL.
pub struct Nodes<T: Application> {
    application: T,
    /// The scheduling and GC rules of the cluster's PD.
    rules: node::Rules,
    /// Checks that PD never orders an unsafe Raft membership change.
    pd_checker: PdInvariantChecker,
    /// Whether the nodes watch their links, and route around those that fail.
    uses_relays: bool,
    /// Whether the seed may switch shortcuts off. Tests that count requests need them all.
    switches_shortcuts: bool,
    /// The number of the first nodes that found the cluster. The others join it.
    founder_count: usize,
}

/// One incarnation of a node, from boot to crash.
#[derive(Clone)]
pub struct NodeIncarnation {
    pub(super) node: Arc<Node>,
    clock: NodeClock,
}

fn address(node: NodeIndex) -> String {
    format!("node{}:1", node + 1)
}

impl<T: Application> Nodes<T> {
    /// Creates a cluster of `nodes` nodes, none of them started yet. PD's scheduling is disabled, because the test
    /// harness changes regions itself, and the peer ids that it picks would clash with PD's.
    pub fn cluster(world: World, nodes: usize, settings: Settings, application: T) -> Arc<Cluster<Self>> {
        let mut rules = node::Rules { gc: HASTY_GC, ..node::Rules::default() };
        rules.limits.operators = 0;
        Self::cluster_with(world, nodes, settings, application, rules)
    }

    /// Creates a cluster like `cluster` does, but with `rules` as PD's scheduling and GC settings.
    pub fn cluster_with(
        world: World,
        nodes: usize,
        settings: Settings,
        application: T,
        rules: node::Rules,
    ) -> Arc<Cluster<Self>> {
        let pd_checker = PdInvariantChecker::default();
        let software = Nodes {
            application,
            rules,
            pd_checker,
            uses_relays: false,
            switches_shortcuts: true,
            founder_count: nodes,
        };
        Cluster::new(world, nodes, settings, software)
    }

    /// Like `cluster_with`, but `joiner_count` more nodes join the founded cluster, and so begin without replicas.
    /// All shortcuts stay on.
    pub fn cluster_with_joiners(
        world: World,
        founder_count: usize,
        joiner_count: usize,
        settings: Settings,
        application: T,
        rules: node::Rules,
    ) -> Arc<Cluster<Self>> {
        let pd_checker = PdInvariantChecker::default();
        let software =
            Nodes { application, rules, pd_checker, uses_relays: false, switches_shortcuts: false, founder_count };
        Cluster::new(world, founder_count + joiner_count, settings, software)
    }

    /// Creates a cluster whose nodes route around failed links. PD balances leaders but does not colocate them, because
    /// that can move a leader every second, which would look like a storm of elections.
    pub fn cluster_with_relays(world: World, nodes: usize, settings: Settings, application: T) -> Arc<Cluster<Self>> {
        let mut rules = node::Rules { gc: HASTY_GC, ..node::Rules::default() };
        rules.disabled.insert("colocate-leader".into());
        let pd_checker = PdInvariantChecker::default();
        let software =
            Nodes { application, rules, pd_checker, uses_relays: true, switches_shortcuts: true, founder_count: nodes };
        Cluster::new(world, nodes, settings, software)
    }

    /// Returns the I/O of a process on `machine`. `seed` decides the timing of its store.
    pub(super) fn drivers(cluster: &Arc<Cluster<Self>>, machine: Machine, seed: u64) -> Drivers {
        let from = machine.node;
        let owner = machine.owner;
        let clock = machine.clock.clone();

        let world = cluster.world.clone();
        let weak = Arc::downgrade(cluster);
        let disk = machine.disk.clone();
        let mut engine: Arc<dyn Engine> = Arc::new(machine.engine.clone());
        if cluster.software.application.buffers_writes() {
            let bug = cluster.settings.bug.store_bug();
            engine = Arc::new(WriteBehindEngine::with_capacity(engine, BUFFERED_CHANGES, bug));
        }
        let raft_checker = cluster.raft_checker.clone();
        let runner = SimStoreRunner { world: world.clone(), raft_checker, seed, machine, engine };

        let rpc = Arc::new(SimRpc { from, owner, cluster: weak.clone() });
        Drivers {
            engine: runner.engine.clone(),
            log: runner.machine.log.clone(),
            links: cluster.software.uses_relays.then(|| LinkMonitor::new(rpc.clone(), Arc::new(clock.clone()))),
            rpc,
            frames: Arc::new(SimFrameSender { from, cluster: weak }),
            clock: Arc::new(clock.clone()),
            spawn: Arc::new(NodeSpawn { world, owner }),
            runner: Arc::new(runner),
            scan: Some(Arc::new(blocks::PairScan)),
            disk: Arc::new(move || DiskSpace { capacity_bytes: DISK_BYTES, available_bytes: disk.free() }),
            cpu: Arc::new(Default::default),
            version: node::NodeVersion::in_memory(),
        }
    }

    pub(super) fn config(cluster: &Cluster<Self>, index: NodeIndex, rng: &mut impl RngExt) -> NodeConfig {
        let bug = cluster.settings.bug;
        let client = cluster.software.application.client_config(rng);
        let run_keys = if cluster.software.application.keeps_run_keys() { client.run_keys } else { RUN_KEYS };
        NodeConfig {
            address: address(index),
            is_single_node: false,
            location: Default::default(),
            sql_address: String::new(),
            http_address: String::new(),
            labels: cluster
                .software
                .application
                .zone(index)
                .map(|zone| ("zone".into(), zone.into()))
                .into_iter()
                .collect(),
            join: (0..cluster.software.founder_count).map(address).collect(),
            encryption: proto::wire::StoreEncryption::Off,
            user_regions: USER_REGIONS,
            fresh_uuid: rng.random(),
            fresh_cluster_id: rng.random_range(1..=u64::MAX),
            store: StoreConfig {
                planted: bug.store_bug(),
                log: SHORT_LOG,
                sync_every: SYNC_EVERY,
                ..StoreConfig::new(StoreId(0), rng.random())
            },
            client: kv::ClientConfig { seed: rng.random(), plant: bug.kv_bug(), ingest_bytes: 0, run_keys, ..client },
            caches: blocks::LIMITS,
            flags: proto::settings::ClusterSettings { verify_every_ms: Some(0), ..Default::default() },
            rules: bug.adjust_pd_rules(cluster.software.rules.clone()),
            planted: bug.pd_bug(),
        }
    }
}

impl<T: Application> SystemUnderTest for Nodes<T> {
    type Incarnation = NodeIncarnation;
    type Client = T::Client;

    fn boot(cluster: &Arc<Cluster<Self>>, machine: Machine) -> NodeIncarnation {
        let clock = machine.clock.clone();
        let mut rng = cluster.world.rng(&format!("node {:?}", machine.owner));
        let config = Self::config(cluster, machine.node, &mut rng);
        for to in 0..cluster.nodes() {
            cluster.network().set_relay(machine.node, to, None);
        }

        let drivers = Self::drivers(cluster, machine, rng.random());
        NodeIncarnation { node: Node::open(config, drivers).expect("a node opens what it left"), clock }
    }

    fn serve(
        cluster: Arc<Cluster<Self>>,
        incarnation: NodeIncarnation,
        _: NodeIndex,
        owner: Owner,
    ) -> BoxFuture<'static, Result<T::Client, String>> {
        Box::pin(async move {
            let NodeIncarnation { node, clock } = incarnation;
            node.start().await.map_err(|error| error.to_string())?;
            let world = cluster.world.clone();
            let bug = cluster.settings.bug;
            spawn_coverage_counter(&world, &node, owner);
            // A planted bug may be in a shortcut.
            if cluster.software.switches_shortcuts && bug == Bug::None {
                shortcuts::switch_at_random(&world, owner, Arc::clone(node.client().shortcuts()));
            }
            cluster.software.application.move_in(StartedNode { node, world, owner, clock, bug }).await
        })
    }

    fn store(incarnation: &NodeIncarnation) -> Option<StoreHandle> {
        incarnation.node.store().map(|_| incarnation.node.store_handle())
    }

    fn kv(incarnation: &NodeIncarnation) -> Option<(kv::Service, kv::Client)> {
        incarnation.node.kv_service().map(|service| (service.clone(), incarnation.node.client()))
    }
}

/// Runs a node's store on simulation events instead of threads.
struct SimStoreRunner {
    world: World,
    raft_checker: Arc<RaftInvariantChecker>,
    seed: u64,
    machine: Machine,
    engine: Arc<dyn Engine>,
}

impl StoreRunner for SimStoreRunner {
    fn run(&self, core: StoreCore, handle: StoreHandle, transport: Arc<dyn Transport>) -> Result<(), String> {
        let drivers = StoreDrivers {
            world: self.world.clone(),
            machine: self.machine.clone(),
            engine: self.engine.clone(),
            transport,
            raft_checker: self.raft_checker.clone(),
            rng: rand::SeedableRng::seed_from_u64(self.seed),
        };
        // The returned `StoreHost` can be dropped: its own tick task keeps it alive.
        StoreHost::start(core, handle, drivers);
        Ok(())
    }
}

/// Sends batches of Raft messages (frames) to other nodes over the simulated network.
struct SimFrameSender<T: Application> {
    from: NodeIndex,
    cluster: Weak<Cluster<Nodes<T>>>,
}

fn index_of(address: &str) -> Option<NodeIndex> {
    address.strip_prefix("node")?.strip_suffix(":1")?.parse::<usize>().ok()?.checked_sub(1)
}

impl<T: Application> FrameSender for SimFrameSender<T> {
    fn send(&self, address: &str, frame: RaftFrame) {
        let (Some(cluster), Some(to)) = (self.cluster.upgrade(), index_of(address)) else { return };
        let messages = frame.messages.clone();
        cluster.send_raft(self.from, to, &messages, move |incarnation| {
            // Ignore the error: the receiving node itself logs the Raft messages that it refuses.
            let _ = incarnation.node.raft(frame.clone());
        });
    }

    fn send_snapshot(&self, address: &str, head: SnapshotHead, snapshot: OutgoingSnapshot) {
        let (Some(cluster), Some(to)) = (self.cluster.upgrade(), index_of(address)) else { return };
        cluster.send_snapshot(self.from, to, snapshot, move |incarnation| incarnation.node.receive_snapshot(head));
    }
}

/// Makes RPCs to other nodes over the simulated network.
struct SimRpc<T: Application> {
    from: NodeIndex,
    owner: Owner,
    cluster: Weak<Cluster<Nodes<T>>>,
}

impl<T: Application> SimRpc<T> {
    async fn call<Answer, Serving>(
        &self,
        address: &str,
        label: &'static str,
        limit: Duration,
        serve: impl FnOnce(Arc<Node>) -> Serving + Send + 'static,
    ) -> Result<Answer, CallError>
    where
        Answer: Send + 'static,
        Serving: Future<Output = Answer> + Send + 'static,
    {
        let unreachable = || CallError::ConnectionRefused(format!("{address} refuses connections"));
        let cluster = self.cluster.upgrade().ok_or_else(unreachable)?;
        let to = index_of(address).ok_or_else(unreachable)?;

        let answer = cluster.call(self.from, self.owner, to, label, limit, |incarnation| serve(incarnation.node)).await;
        answer.map_err(|failure| match failure {
            CallFailure::Unreachable => unreachable(),
            CallFailure::Lost => CallError::Lost(format!("no answer from {address} within {limit:?}")),
        })
    }
}

fn call_timeout(header: Option<&RequestHeader>) -> Duration {
    match header.map_or(0, |header| header.deadline_ms) {
        0 => CALL_LIMIT,
        deadline => Duration::from_millis(deadline),
    }
}

#[async_trait]
impl<T: Application> NodeRpc for SimRpc<T> {
    async fn probe(&self, address: &str, request: ProbeRequest) -> Result<ProbeResponse, CallError> {
        self.call(address, "probe", CALL_LIMIT, move |node| async move { node.probe(&request) }).await
    }
    async fn accept(&self, address: &str, request: AcceptRequest) -> Result<AcceptResponse, CallError> {
        self.call(address, "accept", CALL_LIMIT, move |node| async move { node.accept(request) }).await
    }
    async fn pd(&self, address: &str, request: PdRequest) -> Result<PdResponse, CallError> {
        let limit = call_timeout(request.header.as_ref());
        self.call(address, "pd", limit, move |node| async move { node.pd(request).await }).await
    }
    async fn heartbeat(&self, address: &str, request: HeartbeatRequest) -> Result<HeartbeatResponse, CallError> {
        let cluster = self.cluster.clone();
        let serve = move |node: Arc<Node>| async move {
            let answer = node.heartbeat(request.clone()).await;
            if let (Some(cluster), Some(pd)) = (cluster.upgrade(), node.store()) {
                let world = &cluster.world;
                let pd_checker = &cluster.software.pd_checker;
                if let Err(reason) = pd_checker.exchange(world, pd, &request, &answer) {
                    world.fail(reason);
                }
            }
            answer
        };
        self.call(address, "heartbeat", CALL_LIMIT, serve).await
    }
    async fn kv(&self, address: &str, request: KvRequest) -> Result<KvResponse, CallError> {
        let limit = call_timeout(request.header.as_ref());
        let request_body = request.body.clone();
        let response = self.call(address, "kv", limit, move |node| async move { node.kv(request).await }).await?;
        if let (Some(request_body), Some(answered), Some(cluster)) =
            (&request_body, &response.body, self.cluster.upgrade())
        {
            count_kv_request(&cluster.world, request_body, answered);
        }
        Ok(response)
    }
    async fn verify(&self, address: &str, request: VerifyRequest) -> Result<VerifyResponse, CallError> {
        self.call(address, "verify", CALL_LIMIT, move |node| async move { node.verify(request).await }).await
    }
}

#[async_trait]
impl<T: Application> LinkDriver for SimRpc<T> {
    async fn ping(&self, address: &str, request: PingRequest) -> Result<PingResponse, CallError> {
        let lost = || CallError::Lost(format!("no answer from {address}"));
        let (cluster, to) = self.cluster.upgrade().zip(index_of(address)).ok_or_else(lost)?;
        let network = cluster.network().direct();
        let callee = self.cluster.clone();
        let serve = move || async move { Some(callee.upgrade()?.incarnation(to)?.node.ping(&request)) };
        network.call(self.from, to, "ping", serve).await.ok().flatten().ok_or_else(lost)
    }

    fn set_relay(&self, address: &str, relay: Option<&str>) {
        if let (Some(cluster), Some(to)) = (self.cluster.upgrade(), index_of(address)) {
            cluster.network().set_relay(self.from, to, relay.and_then(index_of));
        }
    }

    // The simulated network has no connections: each message finds its node by the address.
    fn reconnect(&self, _address: &str) {}
}

/// How often a node's counters of GC work and of historical reads are sampled.
const COUNT_EVERY: Duration = Duration::from_secs(1);

/// Spawns a task that adds the node's counters of garbage collection and of local reads to the coverage report.
fn spawn_coverage_counter(world: &World, node: &Arc<Node>, owner: Owner) {
    let Some(counts) = node.gc_counts() else { return };
    let node = Arc::downgrade(node);
    let world = world.clone();

    world.clone().spawn(owner, async move {
        let mut before = [0; 8];
        loop {
            world.sleep(owner, COUNT_EVERY).await;
            let Some(node) = node.upgrade() else { return };
            let Some(service) = node.kv_service() else { return };

            let past = service.past_reads();
            let cached = service.cached_reads();
            let counters = [
                ("versions collected", &counts.records),
                ("past reads served", &past.served),
                ("past reads too early", &past.behind),
                ("past reads at locks", &past.locked),
                ("reads under read leases", &past.under_lease),
                ("cached reads at leaders", &cached.leader_reads),
                ("cached gets at followers", &cached.follower_gets),
                ("cached scans at followers", &cached.follower_scans),
            ];

            for ((counter_name, counter), before) in counters.into_iter().zip(&mut before) {
                let now = counter.load(Ordering::Relaxed);
                world.count(counter_name, now - std::mem::replace(before, now));
            }
        }
    });
}

/// Updates the coverage report's counters for one kv request that was sent over the network.
fn count_kv_request(world: &World, request: &Asked, response: &Answered) {
    match (request, response) {
        (Asked::Prewrite(_), Answered::Prewrite(p)) if p.one_pc_commit_ts != 0 => {
            world.count("commits in one phase", 1)
        }
        (Asked::Prewrite(r), Answered::Prewrite(p)) if r.validated_ts != 0 && p.undecided => {
            world.count("locks that decide nothing", r.mutations.len() as u64)
        }
        (Asked::Prewrite(r), Answered::Prewrite(p)) if r.async_commit && p.errors.is_empty() => {
            world.count("locks of async commits", r.mutations.len() as u64)
        }
        (Asked::Prewrite(r), Answered::Prewrite(p)) if r.allows_runs && p.errors.is_empty() => {
            world.count("two-phase prewrites of runs", u64::from(r.spill == 0));
            world.count("sorted writes", u64::from(r.sorted.is_some()));
            world.count("sorted writes skipped", p.skipped.len() as u64);
        }
        (Asked::Validate(_), Answered::Validate(v)) if v.error.is_none() => world.count("reads as they were", 1),
        (Asked::Get(r), _) if r.leader_read.is_some() => world.count("speculative gets at leaders", 1),
        (_, Answered::Speculation(s)) if s.are_reads_current => world.count("speculations accepted", 1),
        (_, Answered::Speculation(_)) => world.count("speculations refused", 1),
        (Asked::CheckSecondaries(_), _) => world.count("secondaries asked", 1),
        (Asked::Commit(_), Answered::Commit(c)) if c.error.is_none() => {
            world.count("keys committed behind their locks", 1)
        }
        (Asked::CheckTxn(_), _) => world.count("primaries asked", 1),
        (Asked::Feed(_), Answered::Feed(feed)) => {
            for page in &feed.pages {
                world.count("feed pages of hibernating regions", u64::from(!page.voters.is_empty()));
                world.count("feed pages by ordinary routing", u64::from(page.region_id == 0));
                world.count("feed pages that are full", u64::from(page.more && page.lock.is_none()));
                world.count("feed pages that end at a lock", u64::from(page.lock.is_some()));
            }
        }
        (Asked::UnsafeDeleteRange(_), _) => world.count("ranges deleted", 1),
        (Asked::Resolve(r), _) => world.count("locks resolved", r.keys.len() as u64),
        _ => {}
    }
}
