//! A node: its store, kv service and PD role, and what the rest of the process may ask of them.

mod assembly;
mod calls;
mod stop;

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock, atomic::AtomicBool},
};

use kv::{Clock, Spawn, StoreScan};
use parking_lot::Mutex;
use proto::{
    ClusterId, StoreId,
    wire::{self, RegionStatus},
};
use raftstore::{
    BootError, ReplicaStatus, StoreConfig, StoreHandle,
    engine::{Engine, EngineError},
    log::LogEngine,
};
use tokio::sync::watch;

use crate::{
    AddressBook, CpuProbe, DiskProbe, FoundingError, FrameSender, Membership, NodeRpc, PdClient, PublicKv, StoreRunner,
    admission::Admission,
    founding::record,
    frames::Sender,
    gc::{GcCounts, OldVersions},
    identity::{Identity, UUID_LEN},
    kv_rpc::KvRpc,
    links::{LinkMonitor, LinkStatus},
    load::LoadMeter,
    pd::{heartbeat::region_status, role::PdRole},
    region_size::RegionSizes,
    verify::{Verifier, periodic::VerifyCounts},
};

/// A node's settings.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// The node's gRPC address, as other nodes reach it and as it appears in `--join`.
    pub address: String,
    /// Where the data directory is, which tells it from its copies.
    pub location: wire::DirectoryLocation,
    /// The node's SQL address; empty if it has none.
    pub sql_address: String,
    /// The node's HTTP address; empty if it has none.
    pub http_address: String,
    /// The node's location labels (zone, rack, …), by which replicas are spread.
    pub labels: BTreeMap<String, String>,
    /// The addresses of the cluster's initial members. A node that is not among them joins the running cluster.
    pub join: Vec<String>,
    /// Whether the node was started without `--join`, so that `join` has only its own address.
    pub is_single_node: bool,
    /// The number of user regions of a new cluster, 1 to [`record::MAX_USER_REGIONS`].
    pub user_regions: u32,
    /// A random UUID, which becomes the data directory's identity if the directory is still empty.
    pub fresh_uuid: [u8; UUID_LEN],
    /// A random, non-zero id, which becomes the cluster id if this node creates a new cluster.
    pub fresh_cluster_id: u64,
    /// The store's settings. Its store id and boot id are filled in at startup.
    pub store: StoreConfig,
    /// The settings of the transaction client.
    pub client: kv::ClientConfig,
    /// The size limits of the store's columnar cache and row cache.
    pub caches: kv::CacheLimits,
    /// The settings of the cluster that this node's flags name.
    pub flags: wire::ClusterSettings,
    /// Whether the data directory is encrypted.
    pub encryption: wire::StoreEncryption,
    /// PD's scheduling rules, before the cluster's settings are applied. They must be the same on every node.
    pub rules: ::pd::Rules,
    /// A bug to inject into PD on purpose, for tests. Has no effect without the feature `planted-bugs`.
    pub planted: Option<::pd::Planted>,
}

/// A node's I/O: engines, network, clock and tasks.
#[derive(Clone)]
pub struct Drivers {
    /// The state engine of the store.
    pub engine: Arc<dyn Engine>,
    /// The engine that stores the Raft logs of all regions.
    pub log: Arc<dyn LogEngine>,
    /// The runner of the store's state machine: real threads in production, or the simulator in tests.
    pub runner: Arc<dyn StoreRunner>,
    /// Sends RPCs to other nodes.
    pub rpc: Arc<dyn NodeRpc>,
    /// Sends Raft messages and snapshots to other nodes.
    pub frames: Arc<dyn FrameSender>,
    /// Routes around failed links. With `None`, all traffic is direct, and the store keeps its leaders without PD.
    pub links: Option<Arc<LinkMonitor>>,
    /// The node's clock.
    pub clock: Arc<dyn Clock>,
    /// Spawns this node's background tasks.
    pub spawn: Arc<dyn Spawn>,
    /// Runs the filters, sorts and aggregates that SQL queries push down into this store's scans. The SQL layer
    /// supplies it.
    pub scan: Option<Arc<dyn StoreScan>>,
    /// Reports the space of the store's disk.
    pub disk: DiskProbe,
    /// Reports the CPU time that this process has used.
    pub cpu: CpuProbe,
    /// This node's build, and the cluster version that is stored in its data directory.
    pub version: Arc<crate::NodeVersion>,
}

/// Why a node did not start.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum StartError {
    /// The node could not join or found a cluster.
    #[error(transparent)]
    Founding(#[from] FoundingError),
    /// The node's data could not be opened.
    #[error(transparent)]
    Boot(#[from] BootError),
    /// The node cannot start until an administrator intervenes. The string is the reason.
    #[error("{0}")]
    Refused(String),
}

impl StartError {
    /// Returns whether the store's files are damaged, so that the store must be replaced.
    pub fn is_damage(&self) -> bool {
        match self {
            StartError::Boot(error) => error.is_damage(),
            StartError::Founding(error) => matches!(error, FoundingError::Engine(EngineError::Corrupt(_))),
            StartError::Refused(_) => false,
        }
    }
}

/// A node of the cluster: its store, and its PD and KV services. Its methods handle the requests that other nodes send
/// through [`NodeRpc`] and [`FrameSender`].
pub struct Node {
    config: NodeConfig,
    drivers: Drivers,
    membership: Arc<Membership>,
    book: Arc<AddressBook>,
    admission: Arc<Admission>,
    running: OnceLock<RunningNode>,
    /// The last reason for refusing each sender's Raft messages, so that it is logged once and not at every
    /// reconnection.
    refusal_reasons: Mutex<BTreeMap<u64, String>>,
    /// Set when the node starts to transfer its leaderships before it stops.
    stopping: Arc<AtomicBool>,
    /// Set to the reason once the node must stop.
    stop_reason: watch::Sender<Option<String>>,
    /// Set when an administrator has stopped the whole cluster.
    is_asked_to_stop: watch::Sender<bool>,
    /// Set when PD removes this store as soon as the node's clients have left.
    awaits_removal: watch::Sender<bool>,
    /// Set when PD has answered a heartbeat of this process.
    has_reported: watch::Sender<bool>,
    /// Set once it is logged that another cluster has a store at this node's address.
    has_logged_other_cluster: AtomicBool,
}

/// The parts of a node that exist once it is in a cluster.
struct RunningNode {
    cluster: ClusterId,
    sender: Sender,
    store: StoreHandle,
    role: Arc<PdRole>,
    pd: PdClient,
    kv_rpc: Arc<KvRpc>,
    client: kv::Client,
    load: Arc<LoadMeter>,
    sizes: Arc<RegionSizes>,
    verifier: Arc<Verifier>,
    verify_counts: Arc<VerifyCounts>,
    public_kv: PublicKv,
    old_versions: Arc<OldVersions>,
}

impl Node {
    /// Opens a node on its data directory. The node can then tell other nodes its identity, but does nothing else until
    /// [`Node::start`].
    pub fn open(config: NodeConfig, drivers: Drivers) -> Result<Arc<Node>, StartError> {
        if !(1..=record::MAX_USER_REGIONS).contains(&config.user_regions) || config.fresh_cluster_id == 0 {
            let max_regions = record::MAX_USER_REGIONS;
            return Err(StartError::Refused(format!(
                "user regions must be 1 to {max_regions}, and the cluster id not 0"
            )));
        }

        let identity = Identity::open(drivers.engine.clone(), config.fresh_uuid).map_err(FoundingError::Engine)?;
        for note in identity.recoveries().map_err(FoundingError::Engine)?.notes {
            tracing::warn!(
                plan = %format!("{:x}", note.plan_id),
                lost_stores = ?note.lost_stores,
                regions = ?note.regions.iter().map(|r| r.id).collect::<Vec<_>>(),
                "unsafe recovery was carried out here: acknowledged writes may be missing, the lost stores must never run"
            );
        }

        let address = config.address.clone();
        let proposal = record::Proposal {
            cluster_id: config.fresh_cluster_id,
            user_regions: config.user_regions,
            max_version: drivers.version.build().max_version,
        };
        let membership = Arc::new(Membership::new(identity, address, &config.join, proposal));
        let book = Arc::<AddressBook>::default();
        let admission = Admission::open(&config, drivers.clone(), membership.clone(), book.clone())
            .map_err(FoundingError::Engine)?;

        Ok(Arc::new(Node {
            config,
            drivers,
            membership,
            book,
            admission,
            running: OnceLock::new(),
            refusal_reasons: Mutex::default(),
            stopping: Arc::default(),
            stop_reason: watch::Sender::new(None),
            is_asked_to_stop: watch::Sender::new(false),
            awaits_removal: watch::Sender::new(false),
            has_reported: watch::Sender::new(false),
            has_logged_other_cluster: AtomicBool::new(false),
        }))
    }

    fn running(&self) -> &RunningNode {
        self.running.get().expect("the node was started")
    }

    /// Completes when PD has answered a heartbeat of this process, which has told it the node's current addresses.
    pub async fn wait_for_first_heartbeat(&self) {
        // This cannot fail, because the node owns the sender.
        let _ = self.has_reported.subscribe().wait_for(|has_reported| *has_reported).await;
    }
}

/// Accessors for the rest of the process. `client`, `serve_gateway`, `pd_client`, `store_handle` and `verifier` panic
/// before [`Node::start`].
impl Node {
    /// Returns the cluster's id, or `None` if this node has not yet bootstrapped or joined a cluster.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.membership.cluster()
    }
    /// Returns whether this node's cluster was made of copies of another, by `flaredb fork`.
    pub fn is_fork(&self) -> bool {
        self.membership.record().is_some_and(|record| !record.fork_name.is_empty())
    }
    /// This node's store, once it runs.
    pub fn store(&self) -> Option<StoreId> {
        self.running.get().map(|r| r.sender.store)
    }
    /// Returns what a successor of this node's store would need to join the cluster; `None` until the store runs.
    pub fn identity(&self) -> Result<Option<wire::StoreIdentity>, EngineError> {
        let version = Some(self.drivers.version.current());
        Ok(self.membership.identity()?.map(|identity| wire::StoreIdentity { version, ..identity }))
    }
    /// Whether this node's store replaces a damaged one, whose replicas are not all rebuilt yet.
    pub fn is_rebuilding(&self) -> bool {
        !self.membership.predecessors().is_empty()
    }
    /// Whether this node's store has taken the place of a wiped or damaged one, whose replicas are not all rebuilt yet.
    pub fn awaits_rebuild(&self) -> bool {
        self.membership.awaits_rebuild()
    }
    /// The build of this node, and the cluster version that it knows.
    pub fn version(&self) -> &crate::NodeVersion {
        &self.drivers.version
    }
    /// Returns the state of this node's link to each other store.
    pub fn links(&self) -> Vec<LinkStatus> {
        self.drivers.links.iter().flat_map(|links| links.statuses()).collect()
    }
    /// Returns the gRPC address of a store, if this node knows it.
    pub fn store_address(&self, store: StoreId) -> Option<String> {
        self.book.address(store)
    }
    /// Returns whether `address` is the gRPC address of a store of this cluster.
    pub fn is_store_address(&self, address: &str) -> bool {
        self.book.stores().into_iter().any(|store| self.book.address(store).as_deref() == Some(address))
    }
    /// Returns the gRPC addresses of the stores that were not removed from the cluster.
    pub fn member_addresses(&self) -> Vec<String> {
        let addresses = self.book.stores().into_iter().filter_map(|store| self.book.address(store));
        addresses.filter(|address| self.book.has_member_at(address)).collect()
    }
    /// Returns this node's cluster and store, once the store runs. Never waits for the disk.
    pub fn running_store(&self) -> Option<(ClusterId, StoreId)> {
        self.running.get().map(|running| (running.cluster, running.sender.store))
    }
    /// Returns the stores that this node knows at `address`, each with the cluster's id. There are several if a store
    /// has moved to the last address of another.
    pub fn stores_at(&self, address: &str) -> Vec<(ClusterId, StoreId)> {
        let cluster = self.running.get().map(|running| running.cluster).or_else(|| self.cluster());
        let Some(cluster) = cluster else { return Vec::new() };
        let is_there = |store: &StoreId| self.book.address(*store).as_deref() == Some(address);
        self.book.stores().into_iter().filter(is_there).map(|store| (cluster, store)).collect()
    }
    /// The size and the free space of the store's disk.
    pub fn disk_space(&self) -> crate::DiskSpace {
        (self.drivers.disk)()
    }
    /// The state engine's own statistics.
    pub fn engine_statistics(&self) -> Vec<raftstore::engine::Statistic> {
        self.drivers.engine.statistics()
    }
    /// Returns the transaction client.
    pub fn client(&self) -> kv::Client {
        self.running().client.clone()
    }
    /// Registers this node's SQL gateway, so that other nodes' gateways can call it.
    pub fn serve_gateway(&self, gateway: Arc<dyn kv::GatewayService>) {
        self.running().kv_rpc.service.serve_gateway(gateway);
    }
    /// The public KV service, once this node runs.
    pub fn public_kv(&self) -> Option<PublicKv> {
        self.running.get().map(|r| r.public_kv.clone())
    }
    /// Returns the PD client, for timestamps, ids, routing, catalog leases and the cluster's status.
    pub fn pd_client(&self) -> PdClient {
        self.running().pd.clone()
    }
    /// Like [`Node::pd_client`], but `None` until the node has started.
    pub fn try_pd_client(&self) -> Option<PdClient> {
        self.running.get().map(|running| running.pd.clone())
    }
    /// The store's own handle, for tests and tools.
    pub fn store_handle(&self) -> StoreHandle {
        self.running().store.clone()
    }
    /// Whether this node is PD, as far as it knows.
    pub fn is_pd(&self) -> bool {
        self.running.get().is_some_and(|r| r.role.is_running())
    }
    /// Returns the verifier, which compares the replicas of regions.
    pub fn verifier(&self) -> Arc<Verifier> {
        self.running().verifier.clone()
    }
    /// Returns the outcome counters of the background checks that compare replicas; `None` until the node has started.
    pub fn verify_counts(&self) -> Option<Arc<VerifyCounts>> {
        self.running.get().map(|r| r.verify_counts.clone())
    }
    /// Returns the counters of this node's garbage collection; `None` before the node has started.
    pub fn gc_counts(&self) -> Option<Arc<GcCounts>> {
        self.running.get().map(|r| r.old_versions.counts())
    }
    /// Returns the counters of the store's follower reads; `None` until the node has started.
    pub fn past_reads(&self) -> Option<&kv::FollowerReads> {
        self.running.get().map(|r| r.kv_rpc.service.past_reads())
    }
    /// The store's kv service, once this node runs.
    pub fn kv_service(&self) -> Option<&kv::Service> {
        self.running.get().map(|r| &r.kv_rpc.service)
    }
    /// Returns PD's counters, if this node is PD.
    pub fn pd_counts(&self) -> Option<::pd::Counts> {
        self.running.get().and_then(|r| r.role.counts())
    }
    /// Returns the status of all replicas on this node's store; empty before the node has started.
    pub fn replicas(&self) -> Vec<RegionStatus> {
        let Some(running) = self.running.get() else { return vec![] };
        let now = self.drivers.clock.now();
        let status = |r: &ReplicaStatus| region_status(r, &running.sizes, &running.load, now);
        running.store.statuses().iter().map(status).collect()
    }
}
