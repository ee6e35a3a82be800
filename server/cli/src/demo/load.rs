//! The demo's workload: loads TPC-C once, and keeps its terminals running through failovers.
//!
//! PD keeps a database on one store while all gateways use the same rows. So each node has a warehouse of its own:
//! `tpcc run` deals out servers and warehouses in the same order, and a region's leader follows its main gateway.

use std::time::Duration;

use anyhow::{Context, ensure};
use clap::{Args, ValueEnum, value_parser};
use kv::Clock;
use platform::clock::SystemClock;
use tokio_postgres::NoTls;

use super::{
    child::{ChildProcess, last_line},
    nodes::{NodeProcess, Nodes},
};

/// The size flags for the demo's TPC-C data: a tenth of the specification's rows, so that it loads in seconds.
const TPCC_SIZE: [&str; 2] = ["--items=10000", "--customers=300"];
/// The number of TPC-C terminals (client sessions) that the demo runs per node.
const TERMINALS_PER_NODE: usize = 3;
/// The duration of one TPC-C run. When a run ends, the demo starts the next one.
const RUN_DURATION: &str = "1day";
/// The pause between two checks whether the workload's process has ended.
const POLL_PAUSE: Duration = Duration::from_millis(250);
/// The pause between two checks whether a node has come back.
const RETURN_PAUSE: Duration = Duration::from_secs(1);
/// The pause before a failed workload is started again.
const RETRY_PAUSE: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Workload {
    /// Orders and payments of a wholesaler, derived from TPC-C.
    Tpcc,
}

/// The flags of `flaredb demo` that describe the workload.
#[derive(Args, Debug)]
pub(super) struct LoadOptions {
    /// The workload to run: the demo loads its data, and runs its transactions until the demo ends.
    #[arg(long)]
    workload: Option<Workload>,
    /// The number of TPC-C warehouses to load, of about 10 MB each. If nodes share them, one store leads the whole
    /// database until it is short of CPU [default: one for each node]
    #[arg(long, requires = "workload", value_parser = value_parser!(u16).range(1..=1_000))]
    warehouses: Option<u16>,
    /// The workload's maximum transactions per second; 0 means no limit.
    #[arg(long, default_value_t = 40, requires = "workload")]
    rate: u64,
}

/// Runs the workload until the future is dropped. Returns at once without `--workload`.
pub(super) async fn run(nodes: &Nodes, options: &LoadOptions) {
    let Some(Workload::Tpcc) = options.workload else { return };
    let mut last_reason = String::new();
    loop {
        let Err(error) = load_and_run(nodes, options).await else { continue };

        let reason = format!("{error:#}");
        if reason != last_reason {
            println!("The workload has stopped, and will be started again: {reason}");
            last_reason = reason;
        }
        SystemClock.sleep(RETRY_PAUSE).await;
    }
}

async fn load_and_run(nodes: &Nodes, options: &LoadOptions) -> anyhow::Result<()> {
    if !prepare_database(nodes).await? {
        println!("Loading TPC-C ...");
        let warehouses = format!("--warehouses={}", options.warehouses.map_or(nodes.ports().len(), usize::from));
        run_tpcc(nodes, &["init", "--split", &warehouses, TPCC_SIZE[0], TPCC_SIZE[1]]).await?;
    }

    println!("TPC-C is running. PD takes about a minute to place the leaders for this load.");
    let sessions = format!("--sessions={}", TERMINALS_PER_NODE * nodes.ports().len());
    let rate = format!("--rate={}", options.rate);
    let arguments = ["run", &sessions, &rate, "--duration", RUN_DURATION];

    // A terminal that has failed over stays where it is, which would leave a restarted node idle. In a new run, each
    // terminal begins at its own node.
    loop {
        let ready = nodes.ready_processes().await;
        tokio::select! {
            result = run_tpcc(nodes, &arguments) => return result,
            () = wait_for_return(nodes, ready) => {}
        }
    }
}

/// Waits until a node has become ready. `ready` is an earlier result of [`Nodes::ready_processes`].
async fn wait_for_return(nodes: &Nodes, mut ready: Vec<NodeProcess>) {
    loop {
        SystemClock.sleep(RETURN_PAUSE).await;
        let ready_now = nodes.ready_processes().await;
        if ready_now.iter().any(|process| !ready.contains(process)) {
            return;
        }
        ready = ready_now;
    }
}

/// Creates the extension `pg_stat_statements`, and returns whether the TPC-C data is already loaded. A row in
/// `tpcc_size` shows that it is, because `tpcc init` fills that table last.
async fn prepare_database(nodes: &Nodes) -> anyhow::Result<bool> {
    let sql = nodes.oldest().context("all nodes are stopped")?.sql;
    let mut config = tokio_postgres::Config::new();
    config.hostaddr(sql.ip()).port(sql.port()).user("postgres");
    if let Ok(password) = std::env::var("PGPASSWORD") {
        config.password(password);
    }

    let (client, connection) = config.connect(NoTls).await?;
    let statements = async move {
        client.batch_execute("CREATE EXTENSION IF NOT EXISTS pg_stat_statements").await?;
        let exists: bool = client.query_one("SELECT to_regclass('tpcc_size') IS NOT NULL", &[]).await?.try_get(0)?;
        anyhow::Ok(exists && !client.query("SELECT 1 FROM tpcc_size", &[]).await?.is_empty())
    };
    // The connection ends when `client` is dropped. Its errors also fail the statements.
    tokio::join!(statements, connection).0
}

/// Runs `flaredb workload tpcc` against all nodes, to its end.
async fn run_tpcc(nodes: &Nodes, arguments: &[&str]) -> anyhow::Result<()> {
    let servers = Vec::from_iter(nodes.ports().iter().map(|ports| ports.sql.to_string())).join(",");
    let log = nodes.data_dir().join("workload.log");
    let mut process = ChildProcess::spawn([&["workload", "tpcc"], arguments, &["--dsn", &servers]].concat(), &log)?;
    loop {
        if let Some(status) = process.exit_status() {
            ensure!(status.success(), "{}", last_line(&log));
            return Ok(());
        }
        SystemClock.sleep(POLL_PAUSE).await;
    }
}
