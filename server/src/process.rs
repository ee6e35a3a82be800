//! One node with its sockets, threads and files, from its start until it serves. [`crate::stop`] ends it.
//!
//! ```text
//!   data directory ── lock ── engines ─┐
//!   ports ── gRPC, SQL, HTTP ──────────┼─ node opened ─ node started ─ gateway started ─ SQL served
//!   clock, tasks ──────────────────────┘      │               │              │
//!                                        answers probes   in a cluster   catalog loaded
//! ```
//!
//! The ports open first, for two reasons. The founding nodes must reach each other before they can form a cluster. And
//! SQL clients should get an error that says that the node is starting. Only the SQL port of a [`container`] opens last.

use std::{
    net::SocketAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use admin::AdminService;
use anyhow::{Context, ensure};
use columnar::{Limits, RowScan};
use console_api::Console;
use gateway::{Gateway, config::GatewayConfig};
use kv::{Clock, Spawn, Supervise};
use node::{
    DiskProbe, DiskSpace, Drivers, Node, NodeConfig, StartError, StoreThreads, identity::Identity, links::LinkMonitor,
};
use parking_lot::Mutex;
use platform::{
    background,
    channels::Channels,
    clock::{SystemClock, Tasks, cpu_probe},
    data_dir::DataDir,
    descriptors::{self, Descriptors},
    preauth_limit,
    relay::Routes,
    tls::{
        Tls,
        expiry::{self, Certificates},
    },
};
use proto::StoreId;
use raftstore::{StoreConfig, engine::write_behind::WriteBehindEngine};
use session::SqlNode;
use sql_port::{ListenerConfig, Phase, SqlListener};
use table::spill::SpillSpace;
use tokio::{
    net::{TcpListener, TcpSocket},
    sync::watch,
};
use uuid::Uuid;

use crate::{
    config::NodeSettings,
    container, http,
    rpc::{
        client::GrpcRpc,
        known_addresses::KnownAddresses,
        links::FrameLinks,
        protection::{self, Protection},
        server,
        services::Services,
        session_hosts::SessionHosts,
        streams::RaftStreams,
    },
    stop::ReadinessProbes,
    storage::{self, Storage},
};

/// PostgreSQL's default of `superuser_reserved_connections`.
const RESERVED_CONNECTIONS: usize = 3;

/// The pause between attempts to load the catalog while PD is unavailable.
const GATEWAY_AGAIN_AFTER: Duration = Duration::from_millis(500);

/// How many connections to a container's SQL port may wait to be accepted. A pool opens all of its own at once.
const CONTAINER_BACKLOG: u32 = 1024;

/// A running node, with its ports, tasks and settings.
pub struct Server {
    /// The database node that this process hosts: its store, its kv service and, if elected, PD.
    pub node: Arc<Node>,
    /// The SQL port.
    pub sql_listener: Arc<SqlListener>,
    /// The SQL port of a container, until the node serves SQL. It is bound, and refuses connections.
    closed_sql_port: Mutex<Option<TcpSocket>>,
    /// The state of the web console.
    pub console: Arc<Console>,
    /// The outgoing Raft streams.
    pub streams: Arc<RaftStreams>,
    /// Spawns and tracks the node's background tasks.
    pub tasks: Tasks,
    threads: Arc<StoreThreads>,
    routes: Arc<Routes>,
    admin: AdminService,
    stopping: watch::Sender<bool>,
    pub(crate) probes: ReadinessProbes,
    /// The node's certificate.
    pub tls: Option<Arc<Tls>>,
    /// What the gRPC and HTTP ports demand.
    pub protection: Protection,
    /// The node's settings, with the real ports in the place of port 0.
    pub settings: NodeSettings,
    /// The columnar query engine, and the `SpillSpace` that gives queries their working memory and temporary files.
    /// Both are stored here until the node's SQL layer starts.
    query_engines: (columnar::Engine, SpillSpace),
    /// The data directory and its engines.
    pub storage: Storage,
    /// What has failed in this node's jobs of `pg_cron`.
    pub(crate) cron_failures: Arc<cron::FailureCounts>,
    /// What has failed in this node's jobs of row-level TTL.
    pub(crate) ttl_failures: Arc<ttl::FailureCounts>,
}

struct Listeners {
    grpc: TcpListener,
    sql: SqlPort,
    http: TcpListener,
    flight: Option<TcpListener>,
}

enum SqlPort {
    Open(TcpListener),
    Closed(TcpSocket),
}

impl Listeners {
    /// Opens the ports, and replaces each port 0 in `settings` by the port that the system has chosen.
    async fn bind(settings: &mut NodeSettings) -> anyhow::Result<Self> {
        let listeners = Listeners {
            grpc: bind("--listen", &mut settings.listen).await?,
            sql: match settings.container {
                Some(_) => SqlPort::Closed(reserve("--sql-listen", &mut settings.sql_listen)?),
                None => SqlPort::Open(bind("--sql-listen", &mut settings.sql_listen).await?),
            },
            http: bind("--http-listen", &mut settings.http_listen).await?,
            flight: match &mut settings.flight_listen {
                Some(address) => Some(bind("--flight-listen", address).await?),
                None => None,
            },
        };

        if let Some((host, port)) = settings.advertise.rsplit_once(':')
            && port.parse() == Ok(0_u16)
        {
            settings.advertise = format!("{host}:{}", settings.listen.port());
        }

        Ok(listeners)
    }
}

/// Returns how many of a node's sessions are reserved for superusers.
fn reserved_connections(settings: &NodeSettings) -> usize {
    RESERVED_CONNECTIONS.min(settings.max_connections - 1)
}

/// Lowers `--max-connections` to what the limit of open files allows. Fails if that limit is too low for a node.
fn share_descriptors(settings: &mut NodeSettings) -> anyhow::Result<()> {
    let descriptors = Descriptors::of_process();
    descriptors.check()?;
    table::spill::limit_open_files(descriptors.temporary_files());

    if settings.max_connections > descriptors.sessions() {
        tracing::warn!(
            limit = descriptors.limit(),
            needed = Descriptors::needed_for(settings.max_connections),
            sessions = descriptors.sessions(),
            "the limit of open files is too low for --max-connections, so the node takes fewer sessions"
        );
        settings.max_connections = descriptors.sessions();
    }
    Ok(())
}

impl Server {
    /// Opens the data directory and the ports, without joining a cluster yet. Must be called on a tokio runtime.
    pub async fn open(mut settings: NodeSettings) -> anyhow::Result<Arc<Server>> {
        share_descriptors(&mut settings)?;
        let tls = node_tls(&settings)?;
        let tasks = Tasks::default();
        let sql_listener = sql_listener(&settings, tls.as_ref(), &tasks)?;
        let data_dir =
            Arc::new(DataDir::open(&settings.data_dir, &settings.build, settings.security.master_key.as_ref())?);
        let engines = query_engines(&settings, &data_dir)?;
        let ports = Listeners::bind(&mut settings).await?;

        let routes = Arc::new(Routes::to(protection::callees(&settings)));
        let channels = Arc::new(Channels::with_routes(tls.clone(), routes.clone()));
        let storage =
            Storage::open(data_dir.clone(), &settings, tasks.standing()).context(storage::io_errors::OpenFailure)?;
        if settings.is_single_node() {
            check_has_no_peers(&storage)?;
        }

        let version = node_version(&settings, &data_dir)?;
        let protection = Protection::new(&settings, tls.clone(), version.clone())?;
        let streams = Arc::new(RaftStreams::new(channels.clone(), tasks.clone()));
        let engine = Arc::new(WriteBehindEngine::new(storage.engine.clone()));
        let log = storage.log.clone();
        let clock: Arc<dyn Clock> = Arc::new(SystemClock);
        let disk = disk_probe(settings.data_dir.clone()).context("asking how much room the disk has")?;
        let failed = storage.failure_callback();
        let registry = tasks.standing().clone();
        let threads =
            Arc::new(StoreThreads::new(engine.clone(), log.clone(), clock.clone(), disk.clone(), failed, registry));

        let links = FrameLinks::new(tls.clone(), routes.clone(), tasks.clone());
        let drivers = Drivers {
            engine,
            log,
            runner: threads.clone(),
            rpc: Arc::new(GrpcRpc::new(channels.clone(), tasks.clone())),
            frames: streams.clone(),
            links: Some(LinkMonitor::new(Arc::new(links), clock.clone())),
            clock,
            spawn: Arc::new(tasks.clone()),
            scan: Some(Arc::new(RowScan::default())),
            disk,
            cpu: cpu_probe(settings.placement.cpus),
            version,
        };

        let node = Node::open(node_config(&settings, data_dir.location()?), drivers)?;
        routes.expect_peers(KnownAddresses(Arc::downgrade(&node)));
        let session_hosts = SessionHosts { node: node.clone(), own_address: settings.advertise.clone() };
        sql_listener.relay.join(Box::new(session_hosts), channels.clone(), tasks.clone());
        settings.memory.enforce(&node);
        tasks.spawn_restartable("memory watch", crate::memory::watch);

        let stopping = watch::Sender::new(false);
        let backups = backup::LocalNode {
            address: settings.advertise.clone(),
            tls: tls.clone(),
            routes: routes.clone(),
            key_command: settings.security.backup_key_command.clone(),
        };
        let admin = AdminService::new(node.clone(), sql_listener.clone(), backups, stopping.subscribe());
        let console_host = console_api::Host {
            admin: admin.clone(),
            node: node.clone(),
            sql_listener: sql_listener.clone(),
            tasks: tasks.clone(),
            advertise: settings.advertise.clone(),
            has_tls: tls.is_some(),
            certificates: Certificates::of_node(tls.clone(), sql_listener.config().tls.clone()),
            data_dir: settings.data_dir.clone(),
            memory_limit_bytes: settings.memory.bytes(),
            cpus: settings.placement.cpus,
        };
        let server = Arc::new(Server {
            node,
            sql_listener,
            closed_sql_port: Mutex::default(),
            console: Arc::new(Console::new(console_host, channels)),
            tls,
            protection,
            streams,
            tasks,
            threads,
            routes,
            admin,
            stopping,
            probes: ReadinessProbes::default(),
            settings,
            query_engines: engines,
            storage,
            cron_failures: Arc::default(),
            ttl_failures: Arc::default(),
        });
        server.clone().serve(ports);
        Ok(server)
    }

    fn serve(self: Arc<Self>, ports: Listeners) {
        let Listeners { grpc, sql, http, flight } = ports;
        let services = Services {
            node: self.node.clone(),
            sql_listener: self.sql_listener.clone(),
            admin: self.admin.clone(),
            console: self.console.clone(),
            tasks: self.tasks.clone(),
            server: Arc::downgrade(&self),
        };
        let stopping = self.stopping.subscribe();
        let protection = self.protection.clone();
        let callees = protection::callees(&self.settings);
        let engine = self.query_engines.0.clone();

        // The ports are vital, because a task that fails takes its listener with it.
        self.tasks.spawn_vital("gRPC port", async move {
            if let Err(error) = server::serve(services, engine, grpc, protection, callees, stopping).await {
                tracing::error!(%error, "the gRPC port is closed");
            }
        });

        match sql {
            SqlPort::Open(port) => self.serve_sql_port(port),
            SqlPort::Closed(socket) => *self.closed_sql_port.lock() = Some(socket),
        }
        if let Some(flight) = flight {
            let serving = flight::serve(self.sql_listener.clone(), flight, self.tasks.clone());
            self.tasks.spawn_vital("Flight SQL port", serving);
        }
        self.tasks.spawn_vital("HTTP port", http::serve(self.clone(), http));

        let probed = self.sql_listener.clone();
        self.tasks.spawn_restartable("statement probe", move || probed.clone().probe());
        let logged = self.sql_listener.clone();
        self.tasks.spawn_restartable("log of lock waits", move || logged.clone().log_lock_waits());
        let interval = self.settings.session_balance_interval;
        if !interval.is_zero() {
            let balanced = self.sql_listener.clone();
            self.tasks.spawn_restartable("balance of sessions", move || balanced.clone().balance_sessions(interval));
        }
        let certificates = self.certificates();
        self.tasks.spawn_restartable(expiry::TASK_NAME, move || certificates.clone().watch());
        console_api::start_recording(&self.console);
    }

    /// The certificates that the node presents on its ports.
    pub fn certificates(&self) -> Certificates {
        Certificates::of_node(self.tls.clone(), self.sql_listener.config().tls.clone())
    }

    fn serve_sql_port(&self, port: TcpListener) {
        self.tasks.spawn_vital("SQL port", self.sql_listener.clone().serve(port));
    }

    /// Joins an existing cluster or bootstraps a new one, and loads the catalog. Returns once the node serves SQL.
    pub async fn start(self: &Arc<Self>) -> anyhow::Result<()> {
        self.node.start().await?;

        let server = Arc::downgrade(self);
        self.tasks.spawn_restartable("data directory", move || storage::keep_up(server.clone()));
        let server = Arc::downgrade(self);
        self.tasks.spawn_restartable("files of damaged stores", move || storage::set_aside::clean_up(server.clone()));

        if let Some(service) = self.node.kv_service() {
            service.serve_vectors(Arc::new(hnsw::Hnsw));
        }
        self.join_query_workers();

        let gateway = Gateway::new(GatewayConfig {
            client: self.node.client(),
            pd: Arc::new(self.node.pd_client()),
            clock: Arc::new(SystemClock),
            spawn: Arc::new(self.tasks.clone()),
            columnar: Some(Arc::new(self.query_engines.0.clone())),
            spill: self.query_engines.1.clone(),
            background: background::runtime(pg::stack::THREAD_STACK_BYTES).ok(),
            initial_counters: self.settings.placement.initial_counters,
            initial_locale: self.settings.locale.clone(),
        });

        let sql_node = SqlNode::new(Arc::clone(&gateway), Some(Arc::new(crate::publishers::Publishers)));
        while let Err(error) = sql_node.start().await {
            tracing::info!(%error, "the catalog cannot be loaded yet");
            SystemClock.sleep(GATEWAY_AGAIN_AFTER).await;
        }
        self.detach_if_forked(&gateway).await;
        self.settings.warn_of_another_locale(&gateway.known_catalog());

        let settings = &self.settings;
        gateway.set_client_access(gateway::config::ClientAccess {
            cluster: self.node.cluster().unwrap_or_default(),
            port: settings.sql_listen.port(),
            has_tls: settings.security.sql_tls.is_some(),
            max_connections: settings.max_connections,
            reserved_connections: reserved_connections(settings),
            trust: settings.trust(),
        });

        let backups = backup::Scheduler { gateway: Arc::downgrade(&gateway), node: self.admin.backups.clone() };
        backups
            .start(self.tasks.supervisor(), self.stopping.subscribe())
            .context("starting the thread for scheduled backups")?;

        self.node.serve_gateway(gateway.clone());
        self.spawn_sql_services(&sql_node);

        // Until then `flaredb.stores` would show this node with the addresses of its previous start, or with none.
        self.node.wait_for_first_heartbeat().await;

        if let Some(environment) = &settings.container {
            container::set_up(&sql_node, environment).await?;
        }
        self.admit_clients(sql_node)?;

        let flight = settings.flight_listen.map(tracing::field::display);
        tracing::info!(sql = %settings.sql_listen, http = %settings.http_listen, flight, "SQL is served");
        Ok(())
    }

    /// Lets SQL clients log in, and opens the SQL port if it is still closed.
    fn admit_clients(&self, sql_node: Arc<SqlNode>) -> anyhow::Result<()> {
        // The port listens before the node calls itself ready, and takes its first client only afterwards.
        let closed_port = self.closed_sql_port.lock().take();
        let opened_port = closed_port.map(|socket| socket.listen(CONTAINER_BACKLOG)).transpose();
        let opened_port =
            opened_port.with_context(|| format!("--sql-listen {} cannot be opened", self.settings.sql_listen))?;

        // This cannot fail: `start` runs only once, and nothing else sets the SQL port's `sql_node`.
        let _ = self.sql_listener.sql_node.set(sql_node);
        if let Some(port) = opened_port {
            self.serve_sql_port(port);
        }
        Ok(())
    }

    /// Starts the standing tasks that need the SQL layer.
    fn spawn_sql_services(&self, sql_node: &Arc<SqlNode>) {
        kv::resource_group::measure_with(kv::resource_group::CpuClocks {
            thread_time: platform::clock::thread_cpu_time,
            run_delay: platform::background::thread_run_delay,
            now: || kv::MonotonicClock::now(&SystemClock),
        });
        let gateway = Arc::clone(sql_node.gateway());
        self.tasks.spawn_restartable("CPU shares", move || share_cpu(&gateway));

        let gateway = Arc::downgrade(sql_node.gateway());
        self.tasks.spawn_restartable("summary repair", move || gateway::summary_repair::run(gateway.clone()));

        let node = Arc::downgrade(sql_node);
        self.tasks.spawn_restartable_bulk("cache eviction", move || SqlNode::evict_after_changes(node.clone()));

        // Subscription workers end with the clients' sessions, so that they can still release their origins.
        let node = Arc::clone(sql_node);
        let phase = self.sql_listener.watch_phase();
        self.tasks.spawn_restartable(subscriber::TASK_NAME, move || {
            let mut phase = phase.clone();
            let draining = async move { drop(phase.wait_for(|phase| *phase != Phase::Serving).await) };
            subscriber::run(Arc::clone(&node), Box::pin(draining))
        });

        let node = Arc::clone(sql_node);
        let stopping = self.stopping.subscribe();
        let failures = Arc::clone(&self.ttl_failures);
        let run_ttl =
            move || ttl::run(Arc::clone(&node), Arc::clone(&failures), Box::pin(wait_for_stop(stopping.clone())));
        self.tasks.spawn_restartable(ttl::TASK_NAME, run_ttl);

        let node = Arc::clone(sql_node);
        let stopping = self.stopping.subscribe();
        let failures = Arc::clone(&self.cron_failures);
        let run_cron =
            move || cron::run(Arc::clone(&node), Arc::clone(&failures), Box::pin(wait_for_stop(stopping.clone())));
        self.tasks.spawn_restartable(cron::TASK_NAME, run_cron);
    }

    /// Waits until a fork has stopped the backups, subscriptions and jobs that it has inherited from its original.
    async fn detach_if_forked(&self, gateway: &Gateway) {
        let Some(cluster) = self.node.cluster().filter(|_| self.node.is_fork()) else { return };
        while let Err(error) = backup::cluster::detach_fork(gateway, cluster).await {
            tracing::info!(%error, "the fork cannot stop its original's jobs yet");
            SystemClock.sleep(GATEWAY_AGAIN_AFTER).await;
        }
    }

    /// Lets the columnar engine send tasks to the other nodes, and run theirs.
    fn join_query_workers(&self) {
        let channels = Channels::with_routes(self.tls.clone(), self.routes.clone());
        let engine = self.query_engines.0.clone();
        engine.join(columnar::Cluster {
            client: self.node.client(),
            clock: Arc::new(SystemClock),
            release: self.settings.build.release.clone(),
            space: self.query_engines.1.clone(),
            connect: Box::new(move |address| {
                channels.open_for_exchanges(address).ok().map(columnar::ExchangeChannel::new)
            }),
        });
        self.tasks.spawn_restartable("clean-up of query tasks", move || engine.clean_up(Arc::new(SystemClock)));
    }

    /// Whether a load balancer should send SQL clients to this node, or why not. A region without a quorum is no
    /// reason: its statements fail on every node, and all others work.
    pub fn readiness(&self) -> Result<(), &'static str> {
        let gateway = self.sql_listener.gateway().ok_or_else(|| {
            if self.node.is_rebuilding() {
                "damaged: this node's store is replaced once the other nodes have a quorum"
            } else {
                "starting: this node has not found its cluster yet"
            }
        })?;

        if self.probes.must_fail() {
            return Err("draining: this node is about to stop");
        }
        if gateway.check_connected().is_err() {
            return Err("cut off: PD has not renewed this node's catalog lease");
        }

        if self.node.awaits_rebuild() {
            return Err("rebuilding: the replicas of this node's former data directory are not all rebuilt yet");
        }

        self.sql_listener.readiness()
    }

    /// Closes the gRPC port and stops the store's threads, without waiting for sessions or moving leaderships.
    pub fn stop(&self) {
        self.tasks.standing().stop();
        self.stopping.send_replace(true);
        self.threads.stop();
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The gRPC port closes when `stopping` is dropped, which is no failure.
        self.tasks.standing().stop();
    }
}

/// Completes once [`Server::stop`] has been called.
pub(crate) async fn wait_for_stop(mut stopping: watch::Receiver<bool>) {
    drop(stopping.wait_for(|is_stopping| *is_stopping).await);
}

/// Builds the main runtime for sockets and sessions, with one thread per core.
pub fn runtime() -> std::io::Result<tokio::runtime::Runtime> {
    descriptors::raise_limit();
    tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_stack_size(pg::stack::THREAD_STACK_BYTES)
        .on_thread_start(raftstore::driver::become_worker)
        .build()
}

/// Returns the task that divides the cores among the resource groups of `gateway`.
fn share_cpu(gateway: &Gateway) -> futures::future::BoxFuture<'static, ()> {
    let gauge = gateway::resources::CpuGauge {
        cores: platform::cores::available_cores(),
        process_time: platform::clock::process_cpu_time,
        machine_idle_time: platform::cores::machine_idle_time,
    };
    gateway.resource_groups().share_cpu(gauge, Arc::new(SystemClock))
}

/// Creates the state of the SQL port. It shares the node's certificate, unless it has one of its own.
fn sql_listener(
    settings: &NodeSettings,
    node_tls: Option<&Arc<Tls>>,
    tasks: &Tasks,
) -> anyhow::Result<Arc<SqlListener>> {
    let tls = if settings.security.sql_tls == settings.security.node_tls {
        node_tls.cloned()
    } else {
        settings.security.sql_tls.clone().map(Tls::open).transpose().context("TLS for --sql-listen")?
    };

    let config = ListenerConfig {
        max_connections: settings.max_connections,
        reserved_connections: reserved_connections(settings),
        startup_deadline: preauth_limit::DEADLINE,
        tls,
        tls_required: settings.security.sql_tls_required,
        message_bytes: settings.memory.messages(),
        balancers: settings.balancers.clone(),
    };
    Ok(SqlListener::new(config, tasks.clone()))
}

/// Fails if the data directory knows another store. As a single node it would let clients into that cluster without a
/// password.
fn check_has_no_peers(storage: &Storage) -> anyhow::Result<()> {
    let start_error = |error: raftstore::engine::EngineError| StartError::Boot(error.into());
    let Some(identity) = Identity::look(storage.engine.clone()).map_err(start_error)? else { return Ok(()) };
    let Some(record) = &identity.record else { return Ok(()) };

    let stores = identity.addresses().map_err(start_error)?;
    let last_known = if stores.is_empty() { &record.founders } else { &stores };
    ensure!(
        record.founders.iter().chain(&stores).all(|store| store.uuid == identity.uuid),
        "data directory {} belongs to a cluster of several nodes, so --join is needed: they were last known at {}",
        storage.data_dir.path().display(),
        Vec::from_iter(last_known.iter().map(|store| store.address.as_str())).join(",")
    );
    Ok(())
}

/// Loads the node's certificate, if it has one, and checks that the other nodes will accept it.
pub(crate) fn node_tls(settings: &NodeSettings) -> anyhow::Result<Option<Arc<Tls>>> {
    let tls = settings.security.node_tls.clone().map(Tls::open).transpose().context("--certs-dir")?;
    if let Some(tls) = &tls {
        let address = &settings.advertise;
        tls.serve_as_node(address)
            .with_context(|| format!("--certs-dir: other nodes would refuse node.crt at {address}"))?;
    }
    Ok(tls)
}

/// Creates the columnar engine, and the space in which queries spill to disk. If a process hosts several nodes, all use
/// the spill space of the first.
fn query_engines(settings: &NodeSettings, data_dir: &DataDir) -> anyhow::Result<(columnar::Engine, SpillSpace)> {
    static SPACE: OnceLock<SpillSpace> = OnceLock::new();
    let background = background::runtime(pg::stack::THREAD_STACK_BYTES).context("starting background threads")?;
    let bulk = background::bulk_runtime(pg::stack::THREAD_STACK_BYTES).context("starting threads for bulk work")?;
    let folder = Some(data_dir.spill()?);
    let limits = Limits { foreground: Some(bulk), background: Some(background) };
    let space = SPACE.get_or_init(|| SpillSpace::new(settings.memory.queries(), folder));
    Ok((columnar::Engine::new(limits), space.clone()))
}

fn node_version(settings: &NodeSettings, data_dir: &Arc<DataDir>) -> anyhow::Result<Arc<node::NodeVersion>> {
    // Hold only a weak reference to the data directory. Dropping the `Server` then unlocks the directory, even if some
    // of the node's tasks are still alive.
    let directory = Arc::downgrade(data_dir);
    let sync = move |version| {
        let directory = directory.upgrade().ok_or("the node has stopped")?;
        directory.sync_version(version).map_err(|error| format!("{error:#}"))
    };
    Ok(node::NodeVersion::new(settings.build.clone(), data_dir.version()?, Arc::new(sync)))
}

/// Listens on `address`, and sets it to the listener's real address.
async fn bind(flag: &str, address: &mut SocketAddr) -> anyhow::Result<TcpListener> {
    let listener = TcpListener::bind(*address).await.with_context(|| format!("{flag} {address} cannot be opened"))?;
    *address = listener.local_addr()?;
    Ok(listener)
}

/// Like [`bind`], but does not listen yet.
fn reserve(flag: &str, address: &mut SocketAddr) -> anyhow::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(*address).with_context(|| format!("{flag} {address} cannot be opened"))?;
    *address = socket.local_addr()?;
    Ok(socket)
}

fn node_config(settings: &NodeSettings, location: proto::wire::DirectoryLocation) -> NodeConfig {
    let (seed, _) = Uuid::new_v4().as_u64_pair();
    NodeConfig {
        address: settings.advertise.clone(),
        location,
        sql_address: settings.sql_listen.to_string(),
        http_address: settings.http_listen.to_string(),
        labels: settings.placement.labels.clone(),
        join: if settings.is_single_node() { vec![settings.advertise.clone()] } else { settings.join.clone() },
        is_single_node: settings.is_single_node(),
        user_regions: settings.user_regions,
        fresh_uuid: Uuid::new_v4().into_bytes(),
        // The id is never 0, because every UUID has its version bits set.
        fresh_cluster_id: Uuid::new_v4().as_u64_pair().0,
        store: StoreConfig::new(StoreId(0), seed).for_cores(settings.placement.cpus),
        client: kv::ClientConfig { seed, ..Default::default() },
        caches: settings.memory.caches(),
        flags: settings.cluster_flags,
        encryption: settings.security.encryption,
        rules: node::Rules::default(),
        planted: None,
    }
}

/// Returns a probe of the disk space under `path`. If a measurement fails, the probe returns the last known value.
fn disk_probe(path: std::path::PathBuf) -> std::io::Result<DiskProbe> {
    let disk_space = move || {
        rustix::fs::statvfs(&path)
            .map(|s| DiskSpace { capacity_bytes: s.f_blocks * s.f_frsize, available_bytes: s.f_bavail * s.f_frsize })
    };

    // The last known disk space, and whether the last `statvfs` call succeeded.
    let last = Mutex::new((disk_space()?, true));
    Ok(Arc::new(move || {
        let mut last = last.lock();
        match disk_space() {
            Ok(space) => *last = (space, true),
            Err(error) => {
                if std::mem::replace(&mut last.1, false) {
                    tracing::warn!(%error, "the disk does not say how much room it has");
                }
            }
        }
        last.0
    }))
}
