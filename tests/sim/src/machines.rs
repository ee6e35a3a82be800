//! The simulated hardware, which persists across node restarts: disks with both engines, clock errors, and the network.

use std::sync::{
    Arc,
    atomic::{AtomicI64, Ordering},
};

use parking_lot::Mutex;
use proto::StoreId;
use raftstore::{engine::memory::MemoryEngine, log::MemoryLog};
use rand::RngExt;

use crate::{
    disk::Disk,
    network::Network,
    runtime::{NodeClock, NodeIndex, Owner, World},
};

/// The maximum drift of a simulated clock, in ppm (0.5 %). Real clocks drift far less, and leases tolerate ten times
/// more.
const DRIFT_PPM_MAX: i64 = 5_000;

struct DurableState {
    engine: MemoryEngine,
    log: Arc<MemoryLog>,
    /// The sync ledger: how many of the log's batches were synced when the node last crashed.
    synced_batches: u64,
}

impl DurableState {
    fn empty() -> Self {
        DurableState { engine: MemoryEngine::crashable(), log: Arc::new(MemoryLog::crashable()), synced_batches: 0 }
    }
}

/// The synced contents of a node's engines at one moment.
pub struct DiskImage(DurableState);

/// All machines of a cluster.
pub struct Machines {
    world: World,
    network: Network,
    disks: Vec<Disk>,
    drift_ppm: Vec<i64>,
    wall_offset_ms: Vec<Arc<AtomicI64>>,
    durable_states: Mutex<Vec<DurableState>>,
}

/// The simulated hardware that a node runs on, from one boot until its next crash. Clones share the same machine.
#[derive(Clone)]
pub struct Machine {
    /// The node's index.
    pub node: NodeIndex,
    /// Identifies this boot (incarnation) of the node, so that its tasks and events end when it crashes.
    pub owner: Owner,
    /// The node's clock.
    pub clock: NodeClock,
    /// The timing and faults of the node's disk.
    pub disk: Disk,
    /// The node's state engine.
    pub engine: MemoryEngine,
    /// The node's Raft log.
    pub log: Arc<MemoryLog>,
}

impl Machines {
    /// Creates `nodes` simulated machines, each with an empty disk and a random clock drift.
    pub fn new(world: World, nodes: usize) -> Machines {
        let mut rng = world.rng("machines");
        Machines {
            network: Network::new(world.clone()),
            disks: (0..nodes).map(|node| Disk::new(world.clone(), &format!("disk {node}"))).collect(),
            drift_ppm: (0..nodes).map(|_| rng.random_range(-DRIFT_PPM_MAX..=DRIFT_PPM_MAX)).collect(),
            wall_offset_ms: (0..nodes).map(|_| Arc::default()).collect(),
            durable_states: Mutex::new((0..nodes).map(|_| DurableState::empty()).collect()),
            world,
        }
    }

    /// Returns the number of machines.
    pub fn len(&self) -> usize {
        self.disks.len()
    }

    /// Returns whether there are no machines.
    pub fn is_empty(&self) -> bool {
        self.disks.is_empty()
    }

    /// Returns the network between the machines.
    pub fn network(&self) -> &Network {
        &self.network
    }

    /// Returns a node's current state engine.
    pub fn engine(&self, node: NodeIndex) -> MemoryEngine {
        self.durable_states.lock()[node].engine.clone()
    }

    /// A node's disk.
    pub fn disk(&self, node: NodeIndex) -> &Disk {
        &self.disks[node]
    }

    /// Moves a node's wall clock.
    pub fn jump_clock(&self, node: NodeIndex, by_ms: i64) {
        self.wall_offset_ms[node].fetch_add(by_ms, Ordering::Relaxed);
    }

    /// Powers a node's machine on, and returns its clock, disk and storage engines.
    pub fn boot(&self, node: NodeIndex) -> Machine {
        let owner = self.world.boot(node);
        let offset = self.wall_offset_ms[node].clone();
        let durable_states = self.durable_states.lock();
        Machine {
            node,
            owner,
            clock: NodeClock::new(self.world.clone(), owner, self.drift_ppm[node], offset),
            disk: self.disks[node].clone(),
            engine: durable_states[node].engine.clone(),
            log: durable_states[node].log.clone(),
        }
    }

    /// Powers a node's machine off. Both engines lose a random suffix of their unsynced writes.
    pub fn crash(&self, node: NodeIndex) {
        self.world.crash(node);
        let mut durable_states = self.durable_states.lock();
        let DurableState { engine, log, .. } = &durable_states[node];
        let state_kept = self.disks[node].survivors(engine.unsynced());
        let log_kept = self.disks[node].survivors(log.unsynced());
        let synced_batches = log.synced_batches();
        durable_states[node] = DurableState {
            engine: engine.after_crash(state_kept),
            log: Arc::new(log.after_crash(log_kept)),
            synced_batches,
        };
    }

    /// Copies what a node has synced so far.
    pub fn image(&self, node: NodeIndex) -> DiskImage {
        let durable_states = self.durable_states.lock();
        let DurableState { engine, log, .. } = &durable_states[node];
        DiskImage(DurableState { engine: engine.after_crash(0), log: Arc::new(log.after_crash(0)), synced_batches: 0 })
    }

    /// Returns the running machine of `host` with the engines of `image`, for a second process; `None` if it is down.
    pub fn with_image(&self, host: NodeIndex, image: DiskImage) -> Option<Machine> {
        let owner = self.world.owner(host)?;
        let clock = NodeClock::new(self.world.clone(), owner, self.drift_ppm[host], self.wall_offset_ms[host].clone());
        let DurableState { engine, log, .. } = image.0;
        Some(Machine { node: host, owner, clock, disk: self.disks[host].clone(), engine, log })
    }

    /// Cuts the engines of a crashed node back to `image`. Its sync ledger stays.
    pub fn cut_back(&self, node: NodeIndex, image: DiskImage) {
        let durable_state = &mut self.durable_states.lock()[node];
        *durable_state = DurableState { synced_batches: durable_state.synced_batches, ..image.0 };
    }

    /// Returns whether the log of a crashed node is behind its sync ledger.
    pub fn has_lost_writes(&self, node: NodeIndex) -> bool {
        let durable_state = &self.durable_states.lock()[node];
        durable_state.log.synced_batches() < durable_state.synced_batches
    }

    /// Gives a crashed node empty engines.
    pub fn wipe(&self, node: NodeIndex) {
        self.durable_states.lock()[node] = DurableState::empty();
    }
}

/// Returns the id of a node's first store: its index plus 1.
pub fn store_of(node: NodeIndex) -> StoreId {
    StoreId(node as u64 + 1)
}

/// Returns the index of the node that runs a store: the store id minus 1.
pub fn node_of(store: StoreId) -> NodeIndex {
    store.0 as usize - 1
}
