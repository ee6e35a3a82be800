//! Simulated machines and the software on them. A "life" is one incarnation of a node, from a boot to a crash.
//!
//! ```text
//!   Cluster       boots, crashes, clients, calls and Raft traffic from machine to machine: the same for all
//!      │ Software
//!      ├─ stores  stores only, without PD or transactions: the fewest events, to test `raftstore`
//!      └─ nodes   whole nodes, to test `kv`, `pd` and `node`
//! ```

mod bug;
pub mod damage;
pub mod nodes;
pub mod planned_stops;
pub mod read_errors;
mod shortcuts;
pub mod stores;
pub mod twins;

use std::{collections::BTreeSet, future::Future, pin::pin, sync::Arc, time::Duration};

use futures::future::{BoxFuture, Either, select};
use parking_lot::Mutex;
use proto::{PeerRole, RegionId, StoreId, Term, wire::RaftMessage};
use raftstore::{
    Role, StoreHandle,
    engine::memory::MemoryEngine,
    snapshot::{OutgoingSnapshot, SnapshotReceiver},
};
use tokio::sync::oneshot;

pub use bug::{BUGS, Bug, Settings};

use crate::{
    check::raft_invariants::RaftInvariantChecker,
    disk::Disk,
    faults::FaultTarget,
    machines::{Machine, Machines, store_of},
    network::{CallFailure, Network},
    runtime::{NodeIndex, Owner, World},
    store_host::{leads, leads_beside_heirs, leads_pd},
    trace::Trace,
    transfer::Transfer,
};

/// A callback that runs whenever a node starts to serve. It receives the node, the `Owner` under which to spawn tasks
/// on that node, and a client.
pub type BootHook<C> = Box<dyn Fn(NodeIndex, Owner, C) + Send + Sync>;

/// The software that runs on the machines of a cluster.
pub trait SystemUnderTest: Send + Sync + Sized + 'static {
    /// One incarnation of the software on a node, from boot to crash.
    type Incarnation: Clone + Send + Sync + 'static;
    /// The client through which workload sessions talk to the system under test.
    type Client: Clone + Send + 'static;
    /// Boots the software on `machine` from the contents of its disk, and returns the running instance.
    fn boot(cluster: &Arc<Cluster<Self>>, machine: Machine) -> Self::Incarnation;
    /// Waits until the booted node accepts requests. Returns a client on it, or the reason why it never will.
    fn serve(
        cluster: Arc<Cluster<Self>>,
        incarnation: Self::Incarnation,
        node: NodeIndex,
        owner: Owner,
    ) -> BoxFuture<'static, Result<Self::Client, String>>;
    /// Returns the store of a running node, or `None` if the node has not started it yet.
    fn store(incarnation: &Self::Incarnation) -> Option<StoreHandle>;
    /// Returns the kv service and client of a running node, or `None` if it has none.
    fn kv(_: &Self::Incarnation) -> Option<(kv::Service, kv::Client)> {
        None
    }
}

struct Incarnation<S: SystemUnderTest> {
    instance: S::Incarnation,
    /// The node's client; `None` until the node serves.
    client: Option<S::Client>,
}

/// A simulated cluster, the target of workloads and faults.
pub struct Cluster<S: SystemUnderTest> {
    world: World,
    machines: Machines,
    settings: Settings,
    raft_checker: Arc<RaftInvariantChecker>,
    software: S,
    /// The running software instance of each node; `None` while the node is down.
    incarnations: Mutex<Vec<Option<Incarnation<S>>>>,
    boot_hook: Mutex<Option<BootHook<S::Client>>>,
}

impl<S: SystemUnderTest> Cluster<S> {
    /// A cluster of `nodes` nodes, all down, with empty disks.
    pub fn new(world: World, nodes: usize, settings: Settings, software: S) -> Arc<Self> {
        Arc::new(Cluster {
            machines: Machines::new(world.clone(), nodes),
            world,
            settings,
            raft_checker: Arc::default(),
            software,
            incarnations: Mutex::new((0..nodes).map(|_| None).collect()),
            boot_hook: Mutex::default(),
        })
    }

    /// Returns whether every region with a leader would keep a majority of its voters without this node.
    pub fn can_spare(&self, node: NodeIndex) -> bool {
        let stores = (0..self.machines.len())
            .filter_map(|node| self.incarnation(node))
            .filter_map(|incarnation| S::store(&incarnation));
        let led_regions = stores.flat_map(|store| store.statuses()).filter(|status| status.view.role == Role::Leader);
        let mut regions = led_regions.map(|status| status.view.region.clone());
        regions.all(|region| {
            let voters = region.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
            let left = voters.clone().filter(|peer| peer.store != store_of(node)).count();
            left * 2 > voters.count() && region.peers.iter().all(|peer| peer.role == PeerRole::Voter)
        })
    }

    /// Returns the running instance (incarnation) of a node's software; `None` while the node is down.
    fn incarnation(&self, node: NodeIndex) -> Option<S::Incarnation> {
        self.incarnations.lock()[node].as_ref().map(|incarnation| incarnation.instance.clone())
    }

    /// A client on a node; `None` while the node is down or does not serve yet.
    pub fn client(&self, node: NodeIndex) -> Option<S::Client> {
        self.incarnations.lock()[node].as_ref().and_then(|incarnation| incarnation.client.clone())
    }

    /// Calls `hook` for every node that serves now, and again whenever a node starts to serve.
    pub fn on_ready(&self, hook: BootHook<S::Client>) {
        for node in 0..self.machines.len() {
            if let (Some(client), Some(owner)) = (self.client(node), self.world.owner(node)) {
                hook(node, owner, client);
            }
        }
        *self.boot_hook.lock() = Some(hook);
    }

    /// Returns the number of nodes.
    pub fn nodes(&self) -> usize {
        self.machines.len()
    }

    /// Returns a handle to a node's store; `None` if the node is down or has no store yet.
    pub fn store(&self, node: NodeIndex) -> Option<StoreHandle> {
        self.incarnation(node).and_then(|incarnation| S::store(&incarnation))
    }

    /// Returns a node's kv service and client; `None` if the node is down or has none.
    pub fn kv(&self, node: NodeIndex) -> Option<(kv::Service, kv::Client)> {
        self.incarnation(node).and_then(|incarnation| S::kv(&incarnation))
    }

    /// Returns a node's state engine.
    pub fn engine(&self, node: NodeIndex) -> MemoryEngine {
        self.machines.engine(node)
    }

    /// Returns the simulated network.
    pub fn network(&self) -> &Network {
        self.machines.network()
    }

    /// Breaks reference cycles at the end of a run.
    pub fn shut_down(&self) {
        *self.boot_hook.lock() = None;
        let lives: Vec<_> = self.incarnations.lock().iter_mut().map(Option::take).collect();
        drop(lives);
    }

    /// Records that `node` has finished booting and serves requests. Then calls the callback set by `on_ready`.
    fn mark_ready(&self, node: NodeIndex, owner: Owner, client: S::Client) {
        if let Some(incarnation) = &mut self.incarnations.lock()[node] {
            incarnation.client = Some(client.clone());
        }
        self.world.count("nodes started", 1);
        if let Some(hook) = &*self.boot_hook.lock() {
            hook(node, owner, client);
        }
    }

    /// Sends Raft messages over the simulated network. On arrival, `deliver` is called with the receiving node, even if
    /// that node has restarted since the messages were sent.
    fn send_raft(
        self: &Arc<Self>,
        from: NodeIndex,
        to: NodeIndex,
        messages: &[RaftMessage],
        deliver: impl Fn(S::Incarnation) + Send + Sync + 'static,
    ) {
        let mut trace = Trace::default();
        for message in messages {
            trace.add_bytes(&message.message);
        }
        let receiver = Arc::downgrade(self);
        self.network().send(from, to, "raft", trace.hash(), move || {
            if let Some(incarnation) = receiver.upgrade().and_then(|cluster| cluster.incarnation(to)) {
                deliver(incarnation);
            }
        });
    }

    /// Transfers a Raft snapshot over the simulated network. `begin` runs on the receiving node when the transfer
    /// starts.
    fn send_snapshot(
        self: &Arc<Self>,
        from: NodeIndex,
        to: NodeIndex,
        snapshot: OutgoingSnapshot,
        begin: impl FnOnce(S::Incarnation) -> Result<SnapshotReceiver, String> + Send + 'static,
    ) {
        let receiver = Arc::downgrade(self);
        let transfer = Transfer { world: self.world.clone(), network: self.network().clone(), from, to };
        transfer.start(snapshot, move || {
            begin(receiver.upgrade().and_then(|cluster| cluster.incarnation(to)).ok_or("it is down")?)
        });
    }

    /// Makes an RPC from node `from` to node `to`, where `serve` handles it. The call times out after `limit`, because
    /// a paused callee would neither answer nor break the connection.
    async fn call<Answer, Serving>(
        self: &Arc<Self>,
        from: NodeIndex,
        owner: Owner,
        to: NodeIndex,
        label: &'static str,
        limit: Duration,
        serve: impl FnOnce(S::Incarnation) -> Serving + Send + 'static,
    ) -> Result<Answer, CallFailure>
    where
        Answer: Send + 'static,
        Serving: Future<Output = Answer> + Send + 'static,
    {
        let callee = Arc::downgrade(self);
        let answer = self.network().call(from, to, label, move || async move {
            let incarnation = callee.upgrade().and_then(|cluster| cluster.incarnation(to))?;
            Some(serve(incarnation).await)
        });

        match select(pin!(answer), pin!(self.world.sleep(owner, limit))).await {
            Either::Left((Ok(Some(answer)), _)) => Ok(answer),
            Either::Left((Err(CallFailure::Unreachable), _)) => Err(CallFailure::Unreachable),
            Either::Left((Err(CallFailure::Lost) | Ok(None), _)) | Either::Right(_) => Err(CallFailure::Lost),
        }
    }
}

impl<S: SystemUnderTest> FaultTarget for Arc<Cluster<S>> {
    fn nodes(&self) -> usize {
        self.machines.len()
    }

    fn crash(&self, node: NodeIndex) {
        let ended = self.incarnations.lock()[node].take();
        if let Some(store) = ended.as_ref().and_then(|ended| S::store(&ended.instance)) {
            self.raft_checker.died(store.store());
        }
        self.machines.crash(node);
        // Drop the node's state only after its machine has crashed, so that destructors cannot start new tasks.
        drop(ended);
    }

    fn boot(&self, node: NodeIndex) {
        let machine = self.machines.boot(node);
        let owner = machine.owner;
        let incarnation = S::boot(self, machine);
        self.incarnations.lock()[node] = Some(Incarnation { instance: incarnation.clone(), client: None });
        let cluster = self.clone();
        self.world.spawn(owner, async move {
            match S::serve(cluster.clone(), incarnation, node, owner).await {
                Ok(client) => cluster.mark_ready(node, owner, client),
                Err(reason) => cluster.world.fail(format!("node {node} does not start: {reason}")),
            }
        });
    }

    fn disk(&self, node: NodeIndex) -> &Disk {
        self.machines.disk(node)
    }

    fn leads(&self, node: NodeIndex) -> bool {
        self.incarnation(node).and_then(|incarnation| S::store(&incarnation)).is_some_and(|store| leads(&store))
    }

    fn leads_pd(&self, node: NodeIndex) -> bool {
        self.incarnation(node).and_then(|incarnation| S::store(&incarnation)).is_some_and(|store| leads_pd(&store))
    }

    fn leads_beside_heirs(&self, node: NodeIndex) -> BTreeSet<(RegionId, Term)> {
        let store = self.incarnation(node).and_then(|incarnation| S::store(&incarnation));
        store.map(|store| leads_beside_heirs(&store)).unwrap_or_default()
    }

    fn next_election(&self) -> oneshot::Receiver<StoreId> {
        self.raft_checker.next_election()
    }

    fn next_merge(&self) -> oneshot::Receiver<StoreId> {
        self.raft_checker.next_merge()
    }

    fn next_snapshot(&self) -> oneshot::Receiver<StoreId> {
        self.raft_checker.next_snapshot()
    }

    fn jump_clock(&self, node: NodeIndex, by_ms: i64) {
        self.machines.jump_clock(node, by_ms);
    }
}
