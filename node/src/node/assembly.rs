//! Starts a node: registers its store, connects its parts, and spawns its standing tasks.

use std::{sync::Arc, time::Duration};

use futures::future::pending;
use kv::{Clock, Supervise};
use proto::{
    ClusterId, StoreId,
    wire::{self, FoundingRecord},
};
use raftstore::{BootError, StoreConfig, StoreCore, StoreHandle, bootstrap};

use super::{Drivers, Node, RunningNode, StartError};
use crate::{
    FoundingError, PdClient, PublicKv,
    backpressure::Backpressure,
    eventual::EventualWriter,
    founding::record,
    frames::{FrameTransport, Sender},
    gc::{OldVersions, coordinator},
    kv_rpc::KvRpc,
    links::MonitoredCluster,
    load::LoadMeter,
    membership::FoundingOutcome,
    operator_steps::{self, StepRunner},
    pd::{
        ClusterClock,
        client::PdClientDrivers,
        discovery::PdDiscovery,
        heartbeat::Heartbeat,
        role::{PdBootstrap, PdRole},
    },
    region_size::RegionSizes,
    replacement,
    verify::{Verifier, periodic::PeriodicVerifier},
};

/// The pause between attempts to register a new store while PD is unavailable.
const REGISTER_RETRY: Duration = Duration::from_secs(1);

/// The retry interval of `fence_previous_processes`, which makes all stores reject requests that this node sent before
/// its restart.
const OUTLIVE_RETRY: Duration = Duration::from_millis(500);

impl Node {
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
        let service = running.kv_rpc.service.clone();
        let client = running.client.clone();
        let steps = StepRunner::new(running.store.clone(), service, client, running.load.clone(), &self.drivers);

        Arc::new(Heartbeat {
            membership: self.membership.clone(),
            cluster: running.cluster,
            record: self.store_record(running.sender.store.0),
            store: running.store.clone(),
            pd: running.pd.clone(),
            book: self.book.clone(),
            drivers: self.drivers.clone(),
            load: running.load.clone(),
            sizes: running.sizes.clone(),
            old_versions: running.old_versions.clone(),
            steps,
            stopping: self.stopping.clone(),
            end: self.stop_reason.clone(),
            awaits_removal: self.awaits_removal.clone(),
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
        let role = running.role.clone();
        let client = running.client.clone();
        let rounds = move || coordinator::run(role.clone(), client.clone(), clock.clone());
        spawn.spawn_restartable_bulk("GC safe point", rounds);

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
