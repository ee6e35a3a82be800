//! `flaredb demo`: a cluster of child processes on loopback, with a console that can kill and restart them.
//!
//! ```text
//!   browser ──► proxy ──► the HTTP port of the node that has run longest
//!                 └─► nodes      one `flaredb start` process each
//!   load ──► `flaredb workload tpcc`, against the SQL ports of all nodes
//! ```

mod child;
mod http_client;
mod load;
mod nodes;
mod proxy;

use std::{net::SocketAddr, path::PathBuf, sync::Arc};

use anyhow::{Context, ensure};
use clap::Args;
use platform::clock::Tasks;
use tokio::net::TcpListener;

pub(super) use self::child::exit_with_parent;
use self::{
    load::LoadOptions,
    nodes::{Nodes, Ports},
};
use super::start::ShutdownSignals;
use crate::{
    config::resolve,
    http,
    logging::{
        LogOptions, {self},
    },
    memory::Budget,
};

/// The upper limit of `--nodes`. A larger cluster on one machine would demonstrate nothing more.
const NODES_MAX: u16 = 9;

/// The offset of the gRPC ports from the SQL ports. It is fixed, so that a node gets the same address when the demo is
/// restarted on an existing data directory.
const GRPC_PORTS_AFTER_SQL: u16 = 100;
/// The offset of the web console's port from the first SQL port. The nodes' own HTTP ports come right after it.
const CONSOLE_PORT_AFTER_SQL: u16 = 200;
/// The distance from a node's SQL port to its Flight SQL port.
const FLIGHT_PORTS_AFTER_SQL: u16 = 300;

/// The least `--memory` that a node accepts, in MiB.
const NODE_MEMORY_MIB_MIN: usize = 512;

/// Flags of `flaredb demo`.
#[derive(Args, Debug)]
pub struct DemoOptions {
    /// The number of nodes to run.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=i64::from(NODES_MAX)))]
    nodes: u16,
    /// The directory in which to keep the data and the nodes' logs. By default they are deleted when the demo ends.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// The SQL address of the first node; the other nodes use the next ports. The gRPC ports are 100 higher, and the
    /// web console's port is 200 higher.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:5433")]
    sql_listen: String,
    /// Serves Arrow Flight SQL too, on ports that are 300 higher than the SQL ports.
    #[arg(long)]
    flight: bool,
    /// The memory limit of all nodes together, such as 4GiB; each gets 512MiB at least [default: a quarter of the machine's]
    #[arg(long, value_name = "SIZE")]
    memory: Option<Budget>,
    #[command(flatten)]
    load: LoadOptions,
    #[command(flatten)]
    log: LogOptions,
}

/// Runs the demo cluster until the process gets a shutdown signal.
pub fn run(options: DemoOptions) -> anyhow::Result<()> {
    logging::start(&options.log)?;
    let first = resolve("--sql-listen", &options.sql_listen)?;
    let last = first.port().checked_add(FLIGHT_PORTS_AFTER_SQL + options.nodes);
    ensure!(first.port() > 0 && last.is_some(), "--sql-listen {first}: a port between 1 and 65000 is needed");
    ensure!(
        first.ip().is_loopback(),
        "--sql-listen {first}: the demo asks for no password, so it listens on loopback only"
    );
    let (data_dir, _temporary) = match options.data_dir {
        Some(dir) => (dir, None),
        None => {
            let temporary = TemporaryDir::create()?;
            (temporary.0.clone(), Some(temporary))
        }
    };
    std::fs::create_dir_all(&data_dir).with_context(|| format!("{} cannot be made", data_dir.display()))?;
    let at = |offset: u16| SocketAddr::new(first.ip(), first.port() + offset);
    let ports = (0..options.nodes).map(|n| Ports {
        sql: at(n),
        grpc: at(GRPC_PORTS_AFTER_SQL + n),
        http: at(CONSOLE_PORT_AFTER_SQL + 1 + n),
        flight: options.flight.then(|| at(FLIGHT_PORTS_AFTER_SQL + n)),
    });
    let memory_mib = (options.memory.unwrap_or_default().bytes() >> 20) / usize::from(options.nodes);
    let nodes = Nodes::new(ports.collect(), data_dir, memory_mib.max(NODE_MEMORY_MIB_MIN), options.log);
    // Use a single-threaded runtime, so that the main thread starts all child processes. Linux kills a child
    // (PR_SET_PDEATHSIG) as soon as the thread that started it exits, even if the demo is still running.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(supervise(Arc::new(nodes), at(CONSOLE_PORT_AFTER_SQL), &options.load))
}

async fn supervise(nodes: Arc<Nodes>, console: SocketAddr, load: &LoadOptions) -> anyhow::Result<()> {
    let mut ending = ShutdownSignals::listen()?;
    let listener =
        TcpListener::bind(console).await.with_context(|| format!("the console's port {console} cannot be opened"))?;
    let serve = async {
        nodes.start_all().await?;
        let (count, sql) = (nodes.ports().len(), nodes.ports()[0].sql);
        println!("FlareDB runs with {count} nodes. Connect with:\n");
        println!("    psql -h {} -p {} -U postgres\n", sql.ip(), sql.port());
        println!("The console, where you can stop and start nodes:\n\n    http://{console}/\n");
        let grpc = nodes.ports()[0].grpc;
        println!("The first node's gRPC address is {grpc}. Inspect the cluster with:\n");
        println!("    flaredb ctl --endpoint {grpc} cluster status\n");
        println!("The logs are in {}. Ctrl-C ends the demo.", nodes.data_dir().display());
        let (router, tasks) = (proxy::router(nodes.clone(), console), Tasks::default());
        tokio::join!(http::accept(listener, router, None, &tasks), load::run(&nodes, load));
        Ok(())
    };
    let result = tokio::select! {
        result = serve => result,
        () = ending.asked() => Ok(()),
    };
    (0..nodes.ports().len()).for_each(|index| nodes.stop(index));
    result
}

/// A temporary directory, which is deleted with its contents when this value is dropped.
struct TemporaryDir(PathBuf);

impl TemporaryDir {
    fn create() -> anyhow::Result<Self> {
        let path = std::env::temp_dir().join(format!("flaredb-demo-{}", uuid::Uuid::new_v4()));
        std::fs::create_dir(&path).with_context(|| format!("{} cannot be made", path.display()))?;
        Ok(TemporaryDir(path))
    }
}
impl Drop for TemporaryDir {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.0) {
            eprintln!("flaredb: {} could not be removed: {error}", self.0.display());
        }
    }
}
