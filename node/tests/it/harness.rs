//! The test environment for a few in-process nodes: clock, tasks, and a network of direct calls.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant as StdInstant, SystemTime},
};

use async_trait::async_trait;
use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use node::{
    CallError, DiskProbe, DiskSpace, Drivers, FrameSender, Node, NodeConfig, NodeRpc, StartError, StoreThreads,
};
use parking_lot::{Mutex, RwLock};
use proto::{
    Cf, StoreId,
    wire::{
        AcceptRequest, AcceptResponse, HeartbeatRequest, HeartbeatResponse, KvRequest, KvResponse, PdRequest,
        PdResponse, ProbeRequest, ProbeResponse, RaftFrame, SnapshotHead, VerifyRequest, VerifyResponse,
    },
};
use raftstore::{
    Instant, MonotonicClock, StoreConfig,
    engine::{Engine, WriteBatch, WriteOp, memory::MemoryEngine},
    log::MemoryLog,
    snapshot::OutgoingSnapshot,
};
use tokio::task::AbortHandle;

/// The timeout of any wait in these tests.
pub const PATIENCE: Duration = Duration::from_secs(30);

pub struct Clock {
    start: StdInstant,
    /// The error of this node's wall clock, in milliseconds.
    wall_skew_ms: i64,
}

impl MonotonicClock for Clock {
    fn now(&self) -> Instant {
        Instant(self.start.elapsed() + Duration::from_secs(1))
    }
}

impl kv::Clock for Clock {
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        tokio::time::sleep(duration).boxed()
    }
    fn wall_ms(&self) -> u64 {
        let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).expect("after 1970");
        since.as_millis().checked_add_signed(self.wall_skew_ms.into()).expect("a small skew") as u64
    }
}

/// The tasks of one run of a node.
#[derive(Default)]
pub struct Tasks(Mutex<Vec<AbortHandle>>);

impl kv::Spawn for Tasks {
    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.0.lock().push(tokio::spawn(task).abort_handle());
    }
}

#[derive(Default)]
struct State {
    nodes: BTreeMap<String, Arc<Node>>,
    cut: BTreeSet<String>,
    /// The addresses of hung processes, whose connections stay open but never answer.
    hung: BTreeSet<String>,
}

/// Nodes by address.
#[derive(Clone, Default)]
pub struct Net(Arc<RwLock<State>>);

/// One node's connection to the network.
struct TestRpc {
    net: Net,
    from: String,
}

impl TestRpc {
    /// Returns the node at an address, for a call. Never completes if that node hangs.
    async fn call(&self, to: &str) -> Result<Arc<Node>, CallError> {
        if self.net.0.read().hung.contains(to) {
            std::future::pending::<()>().await;
        }
        self.reach(to)
    }

    fn reach(&self, to: &str) -> Result<Arc<Node>, CallError> {
        let net = self.net.0.read();
        if [to, &self.from].iter().any(|a| net.hung.contains(*a)) {
            return Err(CallError::Lost("it hangs".into()));
        }
        let cut = |a: &str| net.cut.contains(a);
        if cut(to) || cut(&self.from) {
            return Err(CallError::Unreachable("no route".into()));
        }
        net.nodes.get(to).cloned().ok_or(CallError::ConnectionRefused("nobody is there".into()))
    }
}

#[async_trait]
impl NodeRpc for TestRpc {
    async fn probe(&self, address: &str, request: ProbeRequest) -> Result<ProbeResponse, CallError> {
        Ok(self.call(address).await?.probe(&request))
    }
    async fn accept(&self, address: &str, request: AcceptRequest) -> Result<AcceptResponse, CallError> {
        Ok(self.call(address).await?.accept(request))
    }
    async fn pd(&self, address: &str, request: PdRequest) -> Result<PdResponse, CallError> {
        let node = self.call(address).await?;
        let response = node.pd(request).await;
        self.reach(address).map_err(|_| CallError::Lost("cut".into()))?;
        Ok(response)
    }
    async fn heartbeat(&self, address: &str, request: HeartbeatRequest) -> Result<HeartbeatResponse, CallError> {
        Ok(self.call(address).await?.heartbeat(request).await)
    }
    async fn kv(&self, address: &str, request: KvRequest) -> Result<KvResponse, CallError> {
        let node = self.call(address).await?;
        let response = node.kv(request).await;
        self.reach(address).map_err(|_| CallError::Lost("cut".into()))?;
        Ok(response)
    }
    async fn verify(&self, address: &str, request: VerifyRequest) -> Result<VerifyResponse, CallError> {
        Ok(self.call(address).await?.verify(request).await)
    }
}

impl FrameSender for TestRpc {
    fn send(&self, address: &str, frame: RaftFrame) {
        if let Ok(node) = self.reach(address) {
            // Refused Raft messages are dropped; the node logs the reason itself.
            let _ = node.raft(frame);
        }
    }

    fn send_snapshot(&self, address: &str, head: SnapshotHead, snapshot: OutgoingSnapshot) {
        let node = self.reach(address);
        snapshot.carry(|_| node.map_err(|e| e.to_string())?.receive_snapshot(head));
    }
}

/// A data directory.
#[derive(Clone, Default)]
pub struct Disk {
    engine: Arc<MemoryEngine>,
    log: Arc<MemoryLog>,
    /// Set to simulate a disk that other files have almost filled.
    pub full: Arc<AtomicBool>,
}

/// A running node. Dropping it stops the node as if its process were killed.
pub struct Host {
    pub node: Arc<Node>,
    pub address: String,
    pub disk: Disk,
    net: Net,
    tasks: Arc<Tasks>,
    threads: Arc<StoreThreads>,
}

impl Host {
    /// Opens a node on a disk. It is not started yet, but answers probes.
    pub fn open(net: &Net, address: &str, join: &str, disk: Disk, wall_skew_ms: i64) -> Host {
        let clock = Arc::new(Clock { start: StdInstant::now(), wall_skew_ms });
        let tasks = Arc::new(Tasks::default());
        let failed = Arc::new(|reason: String| panic!("the store failed: {reason}"));

        let full = disk.full.clone();
        let probe: DiskProbe = Arc::new(move || {
            let available_bytes = if full.load(Ordering::Relaxed) { 300 << 20 } else { 1 << 40 };
            DiskSpace { capacity_bytes: 2 << 40, available_bytes }
        });
        let engine = disk.engine.clone();
        let log = disk.log.clone();
        let registry = kv::supervisor::TaskRegistry::new(clock.clone());
        let threads = Arc::new(StoreThreads::new(engine, log, clock.clone(), probe.clone(), failed, registry));
        let rpc = Arc::new(TestRpc { net: net.clone(), from: address.into() });

        let uuid = *uuid(address, Arc::as_ptr(&disk.engine) as u64);
        let mut store = StoreConfig::new(StoreId(0), u64::from(uuid[1]));
        // Fail over five times faster than in production, to speed up the tests.
        store.tick = Duration::from_millis(20);
        store.clock_drift = Duration::from_millis(10);
        let config = NodeConfig {
            caches: Default::default(),
            address: address.into(),
            location: location(),
            sql_address: String::new(),
            http_address: String::new(),
            labels: Default::default(),
            join: join.split(',').map(Into::into).collect(),
            is_single_node: join == address,
            user_regions: 3,
            fresh_uuid: uuid,
            fresh_cluster_id: u64::from_be_bytes(*uuid.first_chunk().expect("sixteen bytes")) | 1,
            store,
            client: kv::ClientConfig::default(),
            flags: proto::settings::ClusterSettings { verify_every_ms: Some(200), ..Default::default() },
            encryption: proto::wire::StoreEncryption::Off,
            rules: Default::default(),
            planted: None,
        };

        let drivers = Drivers {
            engine: disk.engine.clone(),
            log: disk.log.clone(),
            runner: threads.clone(),
            rpc: rpc.clone(),
            frames: rpc,
            links: None,
            clock,
            spawn: tasks.clone(),
            scan: None,
            disk: probe,
            cpu: Arc::new(Default::default),
            version: node::NodeVersion::in_memory(),
        };

        let node = Node::open(config, drivers).expect("the disk opens");
        net.0.write().nodes.insert(address.into(), node.clone());
        Host { node, address: address.into(), disk, net: net.clone(), tasks, threads }
    }

    /// Opens and starts a node.
    pub async fn start(net: &Net, address: &str, join: &str, disk: Disk) -> Result<Host, StartError> {
        let host = Host::open(net, address, join, disk, 0);
        host.node.start().await?;
        Ok(host)
    }

    /// Kills the node, and returns its disk.
    pub fn kill(self) -> Disk {
        self.disk.clone()
    }

    /// Corrupts a record without going through the Raft log, as a failing disk does.
    pub fn rot(&self, cf: Cf, key: Bytes) {
        let rot = WriteOp::Put(cf, key, "rotten".into());
        self.disk.engine.write(WriteBatch { ops: vec![rot] }).expect("memory does not fail");
    }

    /// Disconnects the node from the network, or reconnects it.
    pub fn cut(&self, off: bool) {
        let cut = &mut self.net.0.write().cut;
        if off {
            cut.insert(self.address.clone())
        } else {
            cut.remove(&self.address)
        };
    }

    /// Makes the node appear to others as if it had been stopped by SIGSTOP.
    pub fn hang(&self) {
        self.net.0.write().hung.insert(self.address.clone());
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.net.0.write().nodes.remove(&self.address);
        for task in self.tasks.0.lock().drain(..) {
            task.abort();
        }
        self.threads.stop();
    }
}

/// Returns a UUID that differs for every data directory.
fn uuid(address: &str, salt: u64) -> Box<[u8; 16]> {
    let mut uuid = [0; 16];
    uuid[..8].copy_from_slice(&salt.to_be_bytes());
    for (at, byte) in address.bytes().take(8).enumerate() {
        uuid[8 + at] = byte;
    }
    Box::new(uuid)
}

/// Three nodes `a`, `b`, `c` that found a cluster.
pub async fn three(net: &Net) -> Vec<Host> {
    let start = |address: &'static str| Host::start(net, address, "a,b,c", Disk::default());
    let (a, b, c) = tokio::join!(start("a"), start("b"), start("c"));
    vec![a.expect("starts"), b.expect("starts"), c.expect("starts")]
}

/// Waits until `condition` holds.
pub async fn wait_for(description: &str, mut condition: impl AsyncFnMut() -> bool) {
    let deadline = StdInstant::now() + PATIENCE;
    while !condition().await {
        assert!(StdInstant::now() < deadline, "waited in vain for: {description}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Waits until PD reports the cluster as ready.
pub async fn ready(host: &Host) {
    let pd = host.node.pd_client();
    wait_for("a ready cluster", async || pd.cluster_status().await.is_ok_and(|s| s.ready)).await;
}

fn location() -> proto::wire::DirectoryLocation {
    proto::wire::DirectoryLocation { inode: 1, ..Default::default() }
}

impl Disk {
    /// Does what `flaredb confirm-move` does.
    pub fn confirm_move(&self) {
        let identity = node::identity::Identity::look(self.engine.clone()).expect("memory does not fail");
        identity.expect("a node has run here").confirm_move(&location()).expect("memory does not fail");
    }
}
