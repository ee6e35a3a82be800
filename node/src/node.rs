//! Assembles a node from its store, kv service, PD role and background tasks.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::future::{BoxFuture, pending};
use kv::{Clock, Spawn, StoreScan, Supervise};
use parking_lot::Mutex;
use proto::{
    ClusterId, PD_REGION, StoreId,
    wire::{
        self, AcceptRequest, AcceptResponse, FoundingRecord, HeartbeatRequest, HeartbeatResponse, KvRequest,
        KvResponse, PdRequest, PdResponse, PingRequest, PingResponse, ProbeRequest, ProbeResponse, RaftFrame,
        RegionError, RegionStatus, SnapshotHead, VerifyRequest, VerifyResponse, kv_request, pd_request,
    },
};
use raftstore::{
    BootError, ReplicaStatus, StoreConfig, StoreCore, StoreHandle, bootstrap,
    engine::{Engine, EngineError},
    log::LogEngine,
    snapshot::SnapshotReceiver,
};
use tokio::sync::watch;

use crate::{
    AddressBook, CpuProbe, DiskProbe, FoundingError, FrameSender, Membership, NodeRpc, PdClient, PublicKv, StoreRunner,
    admission::Admission,
    backpressure::Backpressure,
    drain,
    eventual::EventualWriter,
    founding::record,
    frames::{self, FrameTransport, Sender},
    gc::{GcCounts, OldVersions, coordinator::GcCoordinator as GcRounds},
    identity::{Identity, UUID_LEN},
    kv_rpc::KvRpc,
    links::{LinkMonitor, LinkStatus, MonitoredCluster},
    load::LoadMeter,
    membership::FoundingOutcome,
    operator_steps::{self, StepRunner},
    pd::discovery::PdDiscovery,
    pd::{
        ClusterClock,
        client::PdClientDrivers,
        heartbeat::{Heartbeat, region_status},
        role::{PdBootstrap, PdRole},
    },
    region_size::RegionSizes,
    replacement,
    verify::{
        Verifier,
        answer::answer,
        periodic::{PeriodicVerifier, VerifyCounts},
    },
};

/// The pause between attempts to register a new store while PD is unavailable.
const REGISTER_RETRY: Duration = Duration::from_secs(1);

/// The retry interval of `fence_previous_processes`, which makes all stores reject requests that this node sent before
/// its restart.
const OUTLIVE_RETRY: Duration = Duration::from_millis(500);

/// The maximum number of entries in `Node::refusal_reasons`, which keeps refused Raft traffic from being logged repeatedly. The
/// limit bounds the memory that messages with forged store ids can use.
const REFUSED_SENDERS_AT_MOST: usize = 1_000;

/// The reason for refusing a message of a process that [`crate::admission`] has not let in.
const NOT_ADMITTED: &str = "this node has not admitted the sending process";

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
            has_reported: watch::Sender::new(false),
            has_logged_other_cluster: AtomicBool::new(false),
        }))
    }

    /// Joins or bootstraps the cluster, and starts the store. When this returns, the node's transaction client and PD
    /// client can be used. Their first requests may still have to wait for leader elections.
    pub async fn start(self: &Arc<Self>) -> Result<(), StartError> {
        let founded = self.membership.found(&*self.drivers.rpc, &*self.drivers.clock).await?;
        let no_record = || StartError::Refused("this node holds no founding record".into());
        let record = self.membership.record().ok_or_else(no_record)?;
        let regions = record::regions(&record).map_err(StartError::Refused)?;

        let pd = self.new_pd_client(&record, &regions[0])?;
        let cluster = ClusterId(record.cluster_id);
        if let Some(links) = self.drivers.links.clone() {
            // A new node may need a relay to register with PD.
            let peers = MonitoredCluster {
                cluster,
                own_address: self.config.address.clone(),
                book: self.book.clone(),
                pd: pd.clone(),
            };
            // Only the task knows which routes it has applied.
            self.drivers.spawn.spawn_vital("links", links.run(peers, self.drivers.spawn.clone()));
        }

        let Drivers { rpc, clock, .. } = self.drivers.clone();
        let join = self.config.join.clone();
        let membership = self.membership.clone();
        let book = self.book.clone();
        let discovery = PdDiscovery { cluster, join, membership, book, pd: pd.clone(), rpc, clock };
        self.drivers.spawn.spawn_restartable("PD discovery", move || discovery.clone().run());

        let store = match founded {
            FoundingOutcome::As(store) => {
                let founded = Some(wire::ClusterVersion::at(record.cluster_version));
                self.drivers.version.learn(founded).map_err(StartError::Refused)?;
                store
            }
            FoundingOutcome::Newcomer => self.register(&pd).await?,
        };
        self.admission.enter(store).await?;

        let engine = self.drivers.engine.clone();
        let log = self.drivers.log.clone();
        bootstrap(&*engine, &*log, store, &regions)?;
        let store_config = StoreConfig { store, boot_id: self.membership.boot_id(), ..self.config.store.clone() };
        let (core, handle) = StoreCore::open(store_config, engine, log, self.drivers.clock.clone())?;

        if let Some(links) = &self.drivers.links {
            links.set_store(handle.clone());
        }
        let stamp = self.membership.stamp().clone();
        let sender = Sender { cluster, store, uuid: self.membership.uuid(), boot_id: self.membership.boot_id(), stamp };
        let max_version = self.drivers.version.build().max_version;
        let transport =
            FrameTransport::new(sender.clone(), max_version, self.book.clone(), self.drivers.frames.clone());
        let running = self.assemble(cluster, sender, record, regions, handle.clone(), pd)?;
        if self.running.set(running).is_err() {
            return Err(StartError::Refused("the node was started before".into()));
        }

        // `running` is set before the store runs, so that the answers to its first Raft messages are accepted.
        self.drivers.runner.run(core, handle, Arc::new(transport)).map_err(StartError::Refused)?;
        self.spawn_pd_tasks();
        self.spawn_store_tasks();
        self.spawn_membership_tasks();
        tracing::info!(%store, cluster = %format!("{:x}", cluster.0), address = self.config.address, "the node runs");
        Ok(())
    }

    fn new_pd_client(&self, record: &FoundingRecord, founded: &proto::Region) -> Result<PdClient, StartError> {
        let (stored_region, addresses) = self.membership.remembered().map_err(FoundingError::Engine)?;
        self.book.update(&record.founders);
        self.book.update(&addresses);

        let region = stored_region.and_then(|r| proto::Region::try_from(r).ok());
        let time = ClusterClock::open(self.drivers.engine.clone(), self.drivers.clock.clone());
        let drivers = PdClientDrivers {
            time: Arc::new(time.map_err(FoundingError::Engine)?),
            rpc: self.drivers.rpc.clone(),
            book: self.book.clone(),
            clock: self.drivers.clock.clone(),
            spawn: self.drivers.spawn.clone(),
            version: self.drivers.version.clone(),
        };
        Ok(PdClient::new(ClusterId(record.cluster_id), drivers, region.as_ref().unwrap_or(founded)))
    }

    /// Registers this node with PD as a new store, and returns the assigned store id. Retries while PD is unavailable.
    async fn register(&self, pd: &PdClient) -> Result<StoreId, StartError> {
        loop {
            match pd.register(self.store_record(0), self.membership.predecessors()).await {
                Ok(registered) => {
                    self.drivers.version.learn(registered.version).map_err(StartError::Refused)?;
                    let store = StoreId(registered.store_id);
                    self.membership.registered(store).map_err(FoundingError::Engine)?;
                    return Ok(store);
                }
                Err(kv::PdError::Refused(reason)) => return Err(StartError::Refused(reason)),
                Err(kv::PdError::Unavailable(reason)) => {
                    tracing::info!(address = self.config.address, reason, "a new store waits for PD to register it");
                    self.drivers.clock.sleep(REGISTER_RETRY).await;
                }
            }
        }
    }

    /// Returns this store's description for PD: its id, UUID, addresses and labels.
    fn store_record(&self, id: u64) -> wire::Store {
        wire::Store {
            id,
            address: self.config.address.clone(),
            uuid: self.membership.uuid(),
            sql_address: self.config.sql_address.clone(),
            http_address: self.config.http_address.clone(),
            boot_id: self.membership.boot_id(),
            labels: self.config.labels.clone().into_iter().collect(),
            build: Some(self.drivers.version.build().clone()),
            flags: Some(self.config.flags),
            encryption: self.config.encryption.into(),
            ..wire::Store::default()
        }
    }

    fn assemble(
        &self,
        cluster: ClusterId,
        sender: Sender,
        record: FoundingRecord,
        founded: Vec<proto::Region>,
        store: StoreHandle,
        pd: PdClient,
    ) -> Result<RunningNode, StartError> {
        let Drivers { clock, spawn, scan, rpc, engine, .. } = self.drivers.clone();
        let origin = PdBootstrap {
            cluster,
            founded_version: record.cluster_version,
            recovery_plans: self.membership.recovery_plans().map_err(FoundingError::Engine)?,
            founders: record.founders,
            founded,
            rules: self.config.rules.clone(),
            #[cfg(feature = "planted-bugs")]
            planted: self.config.planted,
        };

        store.load_quarantine().map_err(FoundingError::Engine)?;
        let load = Arc::new(LoadMeter::default());
        let sizes = Arc::new(RegionSizes::new(origin.rules.split_bytes));
        let role =
            Arc::new(PdRole::new(origin, store.clone(), load.clone(), clock.clone(), spawn.clone(), pd.time().clone()));
        pd.set_local(sender.store, sender.boot_id, role.clone());

        let regions = Arc::new(store.clone());
        let service = kv::Service::new(regions, Arc::new(pd.clone()), clock.clone(), spawn.clone(), scan.clone())
            .with_caches(self.config.caches)
            .plant(self.config.client.plant);

        let verifier = Arc::new(Verifier {
            cluster,
            store: store.clone(),
            pd: pd.clone(),
            rpc: rpc.clone(),
            book: self.book.clone(),
            clock: clock.clone(),
        });

        let kv_rpc = Arc::new(KvRpc {
            cluster,
            store: sender.store,
            boot_id: sender.boot_id,
            service,
            rpc,
            book: self.book.clone(),
            scan,
            load: load.clone(),
            backpressure: Backpressure::new(store.clone(), engine.clone(), sizes.clone()),
            clock: clock.clone(),
        });

        let config = self.config.client.clone();
        let client = kv::Client::with_config(kv_rpc.clone(), Arc::new(pd.clone()), clock.clone(), spawn, config);
        kv_rpc.service.serve_client(&client, sender.boot_id > 1);

        let spaces = kv::Namespaces::new(client.clone());
        let eventual =
            EventualWriter::open(engine.clone(), store.clone(), spaces.clone(), clock.clone(), pd.time().clone());
        let eventual = eventual.map_err(BootError::Engine)?;
        let service = kv_rpc.service.clone();
        let old_versions =
            OldVersions::new(store.clone(), engine, service, client.clone(), clock, self.config.client.plant);
        let public_kv = PublicKv { spaces, eventual: Arc::new(eventual) };

        Ok(RunningNode {
            cluster,
            sender,
            store,
            role,
            pd,
            kv_rpc,
            client,
            load,
            sizes,
            verifier,
            verify_counts: Arc::default(),
            public_kv,
            old_versions: Arc::new(old_versions),
        })
    }

    fn new_heartbeat(&self) -> Arc<Heartbeat> {
        let running = self.running();
        let Drivers { engine, clock, spawn, .. } = self.drivers.clone();
        let steps = StepRunner::new(
            running.store.clone(),
            running.kv_rpc.service.clone(),
            running.client.clone(),
            engine,
            running.load.clone(),
            clock.clone(),
            spawn,
        );

        Arc::new(Heartbeat {
            membership: self.membership.clone(),
            cluster: running.cluster,
            record: self.store_record(running.sender.store.0),
            store: running.store.clone(),
            pd: running.pd.clone(),
            book: self.book.clone(),
            clock,
            drivers: self.drivers.clone(),
            load: running.load.clone(),
            sizes: running.sizes.clone(),
            old_versions: running.old_versions.clone(),
            steps,
            stopping: self.stopping.clone(),
            end: self.stop_reason.clone(),
            has_reported: self.has_reported.clone(),
        })
    }

    /// Starts the tasks with which this node acts as PD, and talks to PD.
    fn spawn_pd_tasks(&self) {
        let running = self.running();
        let spawn = &self.drivers.spawn;
        let heartbeat = self.new_heartbeat();

        let rounds = PeriodicVerifier {
            verifier: running.verifier.clone(),
            role: running.role.clone(),
            clock: self.drivers.clock.clone(),
            counts: running.verify_counts.clone(),
        };
        spawn.spawn_restartable("replica checks", move || rounds.clone().run());

        let client = running.client.clone();
        let pd = running.pd.clone();
        let clock = self.drivers.clock.clone();
        let fence = move || fence_previous_processes(client.clone(), pd.clone(), clock.clone());
        spawn.spawn_restartable("fencing of earlier processes", fence);

        let pd = running.pd.clone();
        let spawner = spawn.clone();
        let hand_over = move |handover| spawner.spawn(Box::pin(pd.clone().hand_over_timestamps(handover)));
        let role = running.role.clone().run(hand_over);
        spawn.spawn_vital("PD role", async move {
            role.await;
            // The store has stopped. Its threads report why, which may call for a restart with another store.
            pending::<()>().await;
        });

        spawn.spawn_vital("heartbeats", heartbeat.clone().run());
        spawn.spawn_restartable(operator_steps::TASK_NAME, move || heartbeat.clone().listen());
    }

    /// Starts the tasks that look after the store's data.
    fn spawn_store_tasks(&self) {
        let running = self.running();
        let spawn = &self.drivers.spawn;

        let store = running.store.clone();
        let Drivers { engine, clock, .. } = self.drivers.clone();
        let upkeep = move || crate::verify::upkeep::run(store.clone(), engine.clone(), clock.clone());
        spawn.spawn_restartable("quarantined ranges", upkeep);

        let eventual = running.public_kv.eventual.clone();
        spawn.spawn_restartable("eventual writes", move || eventual.clone().carry());

        let clock = self.drivers.clock.clone();
        let rounds = GcRounds { role: running.role.clone(), client: running.client.clone(), clock };
        spawn.spawn_restartable_bulk("GC safe point", move || rounds.clone().run());

        let old_versions = running.old_versions.clone();
        spawn.spawn_restartable_bulk("old versions", move || old_versions.clone().run());

        // It changes the read leases, on which the order of reads and writes depends.
        spawn.spawn_vital("resolved timestamps", running.kv_rpc.service.clone().keep_resolving());
    }

    /// Starts the tasks that keep this store a member of its cluster, and its copies out.
    fn spawn_membership_tasks(self: &Arc<Self>) {
        let running = self.running();
        let spawn = &self.drivers.spawn;

        let node = self.clone();
        spawn.spawn_restartable("join list", move || node.clone().check_join_list());

        let announcements = self.admission.clone().keep_admitted(running.store.clone(), self.stop_reason.clone());
        spawn.spawn_vital("admission", async move {
            announcements.await;
            // The task has ordered the node to stop, or to replace its store.
            pending::<()>().await;
        });
        spawn.spawn_vital("directory generations", self.admission.clone().keep_generations());

        if self.is_rebuilding() {
            let membership = self.membership.clone();
            let pd = running.pd.clone();
            let clock = self.drivers.clock.clone();
            let remove = move || replacement::remove_predecessors(membership.clone(), pd.clone(), clock.clone());
            spawn.spawn_restartable("removal of replaced stores", remove);
        }
    }

    /// Stops this node if a node of `--join` belongs to another cluster.
    async fn check_join_list(self: Arc<Self>) {
        let stray = self.membership.look_around(&*self.drivers.rpc, &*self.drivers.clock).await;
        if let Some(reason) = stray {
            tracing::error!(reason, "this node must stop");
            self.stop_reason.send_replace(Some(reason));
        }
    }

    fn running(&self) -> &RunningNode {
        self.running.get().expect("the node was started")
    }

    /// Completes when PD has answered a heartbeat of this process, which has told it the node's current addresses.
    pub async fn wait_for_first_heartbeat(&self) {
        // This cannot fail, because the node owns the sender.
        let _ = self.has_reported.subscribe().wait_for(|has_reported| *has_reported).await;
    }

    /// Completes with the reason when the node must stop: `--join` names another cluster, its store was removed, or
    /// [`crate::admission`] has ended it.
    pub async fn must_end(&self) -> String {
        let mut end = self.stop_reason.subscribe();
        loop {
            if let Some(reason) = end.borrow_and_update().clone() {
                return reason;
            }
            // This cannot fail, because the node owns the sender.
            let _ = end.changed().await;
        }
    }

    /// Transfers the leadership of all this store's regions to other stores. Waits up to `limit` for that to finish.
    pub fn drain(&self, limit: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Some(running) = self.running.get() {
                // Set `stopping` first. The next heartbeat reports it to PD, which then moves no leaders to this store.
                self.stopping.store(true, Ordering::Relaxed);
                let _flush_guard = running.kv_rpc.service.flush_sequences(&proto::KeyRange::default()).await;
                let own_pd = running.role.service();
                drain::hand_over(&running.store, &running.kv_rpc.service, &running.client, &*self.drivers.clock, limit)
                    .await;

                // The role sends this in the background too, but the process may end before it arrives.
                if let Some(service) = own_pd
                    && !running.role.leadership().borrow().serves
                {
                    running.pd.clone().hand_over_timestamps(service.resign()).await;
                }
            }
        })
    }
}

/// Makes all stores reject delayed requests that this node sent before it restarted, retrying until every store has
/// confirmed. PD can then end the SQL catalog leases that the node held before the restart, without waiting for them to
/// expire.
async fn fence_previous_processes(client: kv::Client, pd: PdClient, clock: Arc<dyn Clock>) {
    loop {
        match client.outlive().await {
            Ok(true) => return pd.has_outlived(),
            Ok(false) => {}
            Err(error) => tracing::debug!(%error, "no proof yet that earlier processes of this store are over"),
        }
        clock.sleep(OUTLIVE_RETRY).await;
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

/// The handlers of other nodes' calls. They may also be called before the node has started.
impl Node {
    /// Answers another node's request for this node's identity. Nodes send such probes to bootstrap or join a cluster, and
    /// to find PD.
    pub fn probe(&self, request: &ProbeRequest) -> ProbeResponse {
        self.heed_other_cluster(request);

        let mut answer = self.membership.probe(request);
        self.admission.answer_probe(request, &mut answer);

        let candidates = self.running.get().into_iter().flat_map(|running| running.pd.candidates());
        ProbeResponse {
            stores: self.book.records(),
            pd_candidates: candidates.map(|store| store.0).collect(),
            ..answer
        }
    }

    /// Stops this node if `request` shows that it has founded a cluster in the place of a wiped member of another.
    fn heed_other_cluster(&self, request: &ProbeRequest) {
        // A cluster that others have joined is no accident.
        let reason = self.membership.forgotten_cluster(request).filter(|_| self.book.stores().len() <= 1);
        let Some(reason) = reason else { return };

        // Unrelated single nodes share the default address, and this one was there before the caller's cluster ran.
        let is_unrelated = self.config.is_single_node && self.admission.is_directory_established();
        if !is_unrelated {
            self.stop_reason.send_replace(Some(reason));
        } else if !self.has_logged_other_cluster.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                caller = request.address,
                "another cluster has a store at this node's address. This node is no part of it, and goes on alone"
            );
        }
    }

    /// Handles a bootstrap message from another node, with the new cluster's id and initial members (the founding
    /// record).
    pub fn accept(&self, request: AcceptRequest) -> AcceptResponse {
        self.membership.accept(request)
    }

    /// Answers another node's ping with the state of this node's links.
    pub fn ping(&self, request: &PingRequest) -> PingResponse {
        self.drivers.links.as_ref().map(|links| links.ping(request)).unwrap_or_default()
    }

    /// Answers a PD request, or refuses it if this node is not PD.
    pub fn pd(&self, request: PdRequest) -> BoxFuture<'_, PdResponse> {
        Box::pin(async move {
            let refuse = |error| PdResponse { error: Some(error), ..PdResponse::default() };
            let Some(running) = self.running.get() else {
                return refuse(RegionError::region_not_found(PD_REGION));
            };

            let cluster_id = ClusterId(request.header.as_ref().map_or(0, |h| h.cluster_id));
            if cluster_id != running.cluster {
                return refuse(RegionError::cluster_mismatch(running.cluster, cluster_id));
            }

            if let Some(pd_request::Body::RegisterStore(registration)) = &request.body
                && running.role.is_running()
                && let Some(refusal) = Box::pin(self.admission.check_successor(registration)).await
            {
                return refusal;
            }
            running.role.call(request).await
        })
    }

    /// Handles a store's heartbeat, or refuses it if this node is not PD.
    pub fn heartbeat(&self, request: HeartbeatRequest) -> BoxFuture<'_, HeartbeatResponse> {
        Box::pin(async move {
            let refuse = |refusal: &str| HeartbeatResponse { refusal: refusal.into(), ..Default::default() };
            let Some(running) = self.running.get() else { return refuse("this node is not in a cluster yet") };

            // PD itself refuses a heartbeat of another cluster, or one without a store.
            let sender = request.store.as_ref().and_then(|status| status.store.as_ref()).map(|store| StoreId(store.id));
            if request.cluster_id == running.cluster.0
                && sender.is_some_and(|store| !self.admission.admits(store, request.stamp))
            {
                return refuse(NOT_ADMITTED);
            }
            running.role.heartbeat(request).await
        })
    }

    /// Serves another node's kv request to one of this store's regions.
    pub fn kv(&self, request: KvRequest) -> BoxFuture<'_, KvResponse> {
        Box::pin(async move {
            match self.running.get() {
                Some(_) if self.is_unadmitted_fence(&request) => {
                    let error = RegionError { kind: None, message: NOT_ADMITTED.into() };
                    KvResponse { region_error: Some(error), ..KvResponse::default() }
                }
                Some(running) => running.kv_rpc.answer(request).await,
                None => {
                    let region = proto::RegionId(request.header.as_ref().map_or(0, |h| h.region_id));
                    KvResponse { region_error: Some(RegionError::region_not_found(region)), ..KvResponse::default() }
                }
            }
        })
    }

    /// Returns whether a process that is not admitted asks to refuse the writes of its store's other processes.
    fn is_unadmitted_fence(&self, request: &KvRequest) -> bool {
        let (Some(kv_request::Body::Outlive(_)), Some(header)) = (&request.body, &request.header) else { return false };
        !self.admission.may_fence(StoreId(header.caller_store), header.caller_boot)
    }

    /// Handles a request of a replica consistency check. The request either proposes the log entry at which all
    /// replicas hash their data, or asks for this replica's hash at such an entry.
    pub fn verify(&self, request: VerifyRequest) -> BoxFuture<'_, VerifyResponse> {
        Box::pin(async move {
            let refuse = |refusal: String| VerifyResponse { refusal, hash: None };
            match self.running.get() {
                Some(running) if request.cluster_id == running.cluster.0 => answer(&running.store, &request).await,
                Some(running) => {
                    refuse(RegionError::cluster_mismatch(running.cluster, ClusterId(request.cluster_id)).to_string())
                }
                None => refuse("this node is not in a cluster yet".into()),
            }
        })
    }

    /// Delivers a batch of Raft messages to the store. Fails with the reason if it is not for this store; the stream
    /// should then end.
    pub fn raft(&self, frame: RaftFrame) -> Result<(), String> {
        let Some(running) = self.running.get() else { return Err("this node is not in a cluster yet".into()) };
        let too_old = || self.drivers.version.current().check_peer(frame.max_version).err();
        if let Some(reason) = frames::refusal(&running.sender, &self.book, &frame).or_else(too_old) {
            let mut refusal_reasons = self.refusal_reasons.lock();
            if refusal_reasons.len() < REFUSED_SENDERS_AT_MOST
                && refusal_reasons.insert(frame.from_store, reason.clone()).as_ref() != Some(&reason)
            {
                tracing::warn!(from = frame.from_store, reason, "Raft frames are refused");
            }
            return Err(reason);
        }

        // The stream stays open, because the sender may be admitted in a moment.
        if !self.admission.admits(StoreId(frame.from_store), frame.stamp) {
            return Ok(());
        }

        // If the store's inbox is full, the messages are dropped. That is harmless, because Raft retransmits.
        let _ = running.store.deliver(frame);
        Ok(())
    }

    /// Starts to receive a snapshot from another store. Fails with the reason if it is refused.
    pub fn receive_snapshot(&self, head: SnapshotHead) -> Result<SnapshotReceiver, String> {
        let Some(running) = self.running.get() else { return Err("this node is not in a cluster yet".into()) };
        if let Some(reason) = frames::refusal(&running.sender, &self.book, &head) {
            return Err(reason);
        }
        if !self.admission.admits(StoreId(head.from_store), head.stamp) {
            return Err(NOT_ADMITTED.into());
        }
        running.store.receive_snapshot(head.message.ok_or("a snapshot without a message")?)
    }
}
