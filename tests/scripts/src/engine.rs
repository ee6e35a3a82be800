//! The server that a script runs against: a FlareDB cluster inside the test process, or a PostgreSQL server.

use std::{sync::Arc, time::Duration};

use anyhow::Context;
use catalog::store::ids::InitialCounters;
use futures::future::try_join_all;
use proto::{
    keyspace::{SQL_KEYSPACE, table_prefix},
    wire::SchedulersRequest,
};
use server::{
    config::{PlacementOptions, StartOptions},
    memory::Budget,
    process::Server,
};
use tempfile::TempDir;
use tests::{
    cluster::{READY_LIMIT, connect},
    ports::Port,
    postgres::Postgres,
};
use tokio::runtime::Runtime;
use tokio_postgres::Client;

use crate::variant::Variant;

/// The database that a new server has.
pub const DEFAULT_DATABASE: &str = "postgres";
/// A script's first tables lie in this many regions, so that its transactions span regions.
const USER_REGIONS: u32 = 3;
/// The nodes of the other variants of a cluster, where shortcuts and replicas matter only if there are several.
const VARIANT_FOUNDERS: usize = 3;
/// How long the end of a test waits for tasks that are still running.
const SHUTDOWN_LIMIT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Engine {
    FlareDb,
    PostgreSql,
}

impl Engine {
    /// The engine's label in test names and scripts.
    pub fn name(self) -> &'static str {
        match self {
            Engine::FlareDb => "flaredb",
            Engine::PostgreSql => "postgresql",
        }
    }

    /// Returns whether this run writes the server's answers into the script file, instead of comparing them with it.
    pub fn updates_files(self) -> bool {
        self == Engine::PostgreSql && std::env::var_os("UPDATE_GOLDENFILES").is_some()
    }
}

/// A running server with an empty database `postgres`. It stops when dropped.
pub enum Instance {
    FlareDb(EmbeddedCluster),
    PostgreSql(Postgres),
}

impl Instance {
    /// Starts a server and waits until it serves SQL. PostgreSQL ignores `nodes`.
    pub fn start(engine: Engine, nodes: usize) -> Instance {
        match engine {
            Engine::FlareDb => Instance::FlareDb(EmbeddedCluster::start(nodes).expect("the cluster starts")),
            Engine::PostgreSql => Instance::PostgreSql(Postgres::start_reference()),
        }
    }

    pub fn database(&self, name: &'static str) -> Database<'_> {
        Database { instance: self, name }
    }
}

/// One database of a running server.
pub struct Database<'a> {
    instance: &'a Instance,
    name: &'static str,
}

impl Database<'_> {
    pub fn engine(&self) -> Engine {
        match self.instance {
            Instance::FlareDb(_) => Engine::FlareDb,
            Instance::PostgreSql(_) => Engine::PostgreSql,
        }
    }

    /// Returns the connection string of the script's `session`th session. Sessions are spread round-robin over the
    /// nodes, unless one has no replicas.
    pub fn connection(&self, session: usize) -> String {
        let name = self.name;
        match self.instance {
            Instance::FlareDb(cluster) => {
                let gateways = &cluster.servers[cluster.first_gateway..];
                let port = gateways[session % gateways.len()].settings.sql_listen.port();
                // The option makes the node check that each statement analyses to the same tree after deparsing.
                format!("host=127.0.0.1 port={port} user=postgres dbname={name} options=-cdebug.check_deparser=on")
            }
            Instance::PostgreSql(server) => server.connection(name),
        }
    }

    pub async fn connect(&self, session: usize) -> Client {
        connect(&self.connection(session)).await.expect("a connection")
    }
}

/// Runs clients on a runtime of their own. All their connections are closed when this returns.
pub fn block_on<T>(clients: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime for clients");
    runtime.block_on(clients)
}

/// A FlareDB cluster whose nodes run inside the test process, with real sockets and files.
pub struct EmbeddedCluster {
    servers: Vec<Arc<Server>>,
    /// Sessions connect to the servers from this one on.
    first_gateway: usize,
    runtime: Option<Runtime>,
    _ports: Vec<[Port; 3]>,
    _dir: TempDir,
}

impl EmbeddedCluster {
    fn start(nodes: usize) -> anyhow::Result<EmbeddedCluster> {
        let variant = Variant::of_this_run();
        let founders = if variant == Variant::Default { nodes } else { VARIANT_FOUNDERS };
        let nodes = founders + usize::from(variant == Variant::NoReplicas);

        let dir = tempfile::Builder::new().prefix("flaredb-script-").tempdir()?;
        let ports: Vec<[Port; 3]> = (0..nodes).map(|_| std::array::from_fn(|_| Port::reserve())).collect();
        let runtime = server::process::runtime()?;

        let mut servers = Vec::new();
        for [grpc, sql, http] in &ports {
            let options = StartOptions {
                data_dir: Some(dir.path().join(servers.len().to_string())),
                listen: Some(grpc.address()),
                sql_listen: Some(sql.address()),
                http_listen: Some(http.address()),
                join: Some(ports[..founders].iter().map(|[grpc, ..]| grpc.address()).collect()),
                insecure: Some(true),
                memory: Some(Budget::default().shared_by(nodes)),
                placement: PlacementOptions { user_regions: Some(USER_REGIONS), ..Default::default() },
                ..Default::default()
            };
            let mut settings = options.settle()?;
            settings.placement.initial_counters = InitialCounters::OLD;
            servers.push(runtime.block_on(Server::open(settings))?);
        }

        let start = start_servers(&servers, founders, variant);
        runtime.block_on(async { tokio::time::timeout(READY_LIMIT, start).await })??;

        let first_gateway = if variant == Variant::NoReplicas { founders } else { 0 };
        Ok(EmbeddedCluster { servers, first_gateway, runtime: Some(runtime), _ports: ports, _dir: dir })
    }

    /// Splits regions at the next storage ids, as those of a new cluster are split at its first ids.
    pub fn split_at_next_ids(&self) -> anyhow::Result<()> {
        let runtime = self.runtime.as_ref().context("the cluster has stopped")?;
        let gateway = self.servers[0].sql_listener.gateway().context("the node serves no SQL")?;

        runtime.block_on(async {
            let next_id = gateway.new_storage_ids(1).await? + 1;
            let keys = (1..USER_REGIONS).map(|offset| table_prefix(SQL_KEYSPACE, next_id + u64::from(offset)));
            gateway::split::split_at(gateway.config().clone(), keys.collect()).await?;
            Ok(())
        })
    }
}

/// Starts the first `founders` of the servers, and then makes the cluster one of `variant`.
async fn start_servers(servers: &[Arc<Server>], founders: usize, variant: Variant) -> anyhow::Result<()> {
    try_join_all(servers[..founders].iter().map(|server| server.start())).await?;

    match variant {
        Variant::Default => {}
        Variant::NoShortcuts => {
            // ALTER SYSTEM would show in the answers of some scripts.
            for server in servers {
                server.node.client().shortcuts().set_disabled(kv::ShortcutSet::ALL);
            }
        }
        Variant::NoReplicas => {
            // PD's schedulers would give the new node its share of the replicas.
            let pd = servers[0].node.pd_client();
            for scheduler in pd.schedulers(SchedulersRequest::default()).await?.schedulers {
                pd.schedulers(SchedulersRequest { name: scheduler.name, enabled: false }).await?;
            }
            servers[founders].start().await?;
        }
    }
    Ok(())
}

impl Drop for EmbeddedCluster {
    /// Stops the stores before their files are removed: a failed write would end the process.
    fn drop(&mut self) {
        for server in &self.servers {
            server.stop();
        }
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_timeout(SHUTDOWN_LIMIT);
        }
    }
}
