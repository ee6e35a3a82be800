//! `flaredb demo`: a cluster of child processes on loopback, with a console that can kill and restart them.
//!
//! ```text
//!   browser ──► proxy ──► the HTTP port of the node that has run longest
//!                 └─► nodes      one `flaredb start` process each
//!   psql ──► `flaredb proxy` ──► the nodes
//!   load ──► `flaredb workload tpcc`, against the SQL ports of all nodes
//! ```

mod child;
mod load;
mod nodes;
mod ports;
mod proxy;
mod sql_proxy;

use std::{net::SocketAddr, path::PathBuf, sync::Arc};

use anyhow::{Context, ensure};
use clap::Args;
use platform::clock::Tasks;
use server::{config::resolve, http, memory::Budget};
use tokio::net::TcpListener;
use tools::encryption_key::EncryptionKeyOptions;

pub(super) use self::child::exit_with_parent;
use self::{load::LoadOptions, nodes::Nodes, ports::PortAllocator, sql_proxy::ProxyPorts};
use super::{hangup::Hangups, start::ShutdownSignals};
use crate::{
    banner::{self, Ports},
    logging::{self, LogOptions},
};

/// The upper limit of `--nodes`. A larger cluster on one machine would demonstrate nothing more.
const NODES_MAX: u16 = 9;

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
    /// The SQL address of the first node; the other nodes use the next ports. The proxy's port is 10 higher, the
    /// gRPC ports 100, and the web console's port 200. With port 0, all ports are free ones.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:5433")]
    sql_listen: String,
    /// Serves Arrow Flight SQL too, on ports that are 300 higher than the SQL ports.
    #[arg(long)]
    flight: bool,
    /// The memory limit of all nodes together, such as 4GiB; each gets 512MiB at least [default: a quarter of the machine's]
    #[arg(long, value_name = "SIZE")]
    memory: Option<Budget>,
    #[command(flatten)]
    key: EncryptionKeyOptions,
    #[command(flatten)]
    load: LoadOptions,
    #[command(flatten)]
    log: LogOptions,
}

/// Runs the demo cluster until the process gets a shutdown signal.
pub fn run(options: DemoOptions) -> anyhow::Result<()> {
    logging::start(&options.log)?;
    let first = resolve("--sql-listen", &options.sql_listen)?;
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

    let mut allocator = PortAllocator::new(first);
    let console = allocator.console()?;
    let proxy_ports = allocator.proxy()?;
    let ports = (0..options.nodes).map(|index| allocator.node(index, options.flight)).collect::<Result<_, _>>()?;

    let memory_mib = (options.memory.unwrap_or_default().bytes() >> 20) / usize::from(options.nodes);
    let nodes = Nodes::new(ports, data_dir, memory_mib.max(NODE_MEMORY_MIB_MIN), options.key, options.log)?;
    // Use a single-threaded runtime, so that the main thread starts all child processes. Linux kills a child
    // (PR_SET_PDEATHSIG) as soon as the thread that started it exits, even if the demo is still running.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(supervise(Arc::new(nodes), console, proxy_ports, &options.load))
}

async fn supervise(
    nodes: Arc<Nodes>,
    console: SocketAddr,
    proxy_ports: ProxyPorts,
    load: &LoadOptions,
) -> anyhow::Result<()> {
    let mut signals = ShutdownSignals::listen()?;
    let hangups = Hangups::listen()?;
    let listener =
        TcpListener::bind(console).await.with_context(|| format!("the console's port {console} cannot be opened"))?;

    let serve = async {
        nodes.start_all().await?;
        let _proxy = sql_proxy::start(&nodes, proxy_ports).await?;
        print_banner(&nodes, console, proxy_ports.sql);

        let router = proxy::router(nodes.clone(), console);
        let tasks = Tasks::default();
        // Only now, because the signal would end a node that has not begun to listen for it.
        let passing_on = hangups.on_each::<()>(|| nodes.hang_up());
        tokio::join!(http::accept(listener, router, None, &tasks), load::run(&nodes, load), passing_on);
        Ok(())
    };
    let result = tokio::select! {
        result = serve => result,
        () = signals.asked() => Ok(()),
    };

    for index in 0..nodes.ports().len() {
        nodes.stop(index);
    }
    result
}

/// Prints the addresses of the proxy, the nodes and the console, and how to use them.
fn print_banner(nodes: &Nodes, console: SocketAddr, proxy: SocketAddr) {
    let first = nodes.ports()[0];
    let count = nodes.ports().len();
    let sql_ports = Vec::from_iter(nodes.ports().iter().map(|ports| ports.sql.port().to_string())).join(", ");
    let psql = banner::psql_command(proxy);

    let mut paragraphs = vec![
        format!("FlareDB runs with {count} nodes behind a proxy. Connect with:\n\n    {psql}"),
        format!("The nodes themselves have the SQL ports {sql_ports}."),
        format!("The console, where you can stop and start nodes:\n\n    http://{console}/"),
        format!("Inspect the cluster with:\n\n    flaredb ctl --endpoint {} cluster status", first.grpc),
    ];
    if let Some(flight) = first.flight {
        paragraphs.push(format!("Arrow Flight SQL, for the user postgres:\n\n    grpc://{flight}"));
    }
    paragraphs.push(format!("The logs are in {}. Ctrl-C ends the demo.", nodes.data_dir().display()));

    banner::print(Ports { http: console, ..first }, Some(proxy), &paragraphs);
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
