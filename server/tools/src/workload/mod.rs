//! `flaredb workload`: generates load, records what its sessions observed, and checks that history for anomalies.
//!
//! ```text
//!   run ──► sessions ──► any of the servers of --dsn ──► notes ──► --history FILE ──► check
//!           loads::*     PostgreSQL as well               Transaction                 isolation_checker
//! ```
//!
//! `loads` defines the transactions, `session` determines their outcomes, and `driver` fails over to another server
//! when one dies. A transaction counts as failed only if the server said so, or if nothing that could commit had been
//! sent; after any other error its outcome is unknown. TPC-C (`tpcc`) uses the same sessions, but records no history
//! and checks its tables instead.

mod driver;
mod loads;
mod recorder;
mod session;
mod tpcc;

use std::{fs, path::PathBuf, time::Duration};

use anyhow::{Context, bail, ensure};
use clap::{Args, Subcommand, ValueEnum};
use isolation_checker::{Guarantee, History, Level, Verdict, Workload};

use self::{driver::Driver, recorder::HistoryRecorder};
use crate::units::{DAY, duration_or_seconds};

/// Flags and subcommands of `flaredb workload`.
#[derive(Args, Debug)]
pub struct WorkloadOptions {
    #[command(subcommand)]
    verb: WorkloadCommand,
}

#[derive(Debug, Subcommand)]
enum WorkloadCommand {
    /// Drops and recreates a workload's tables.
    Init(InitOptions),
    /// Recreates the tables, runs a workload on them, and checks the recorded history.
    Run(RunOptions),
    /// Checks a recorded history.
    Check(CheckOptions),
    /// A workload derived from TPC-C, with its consistency conditions.
    #[command(subcommand)]
    Tpcc(tpcc::TpccCommand),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum WorkloadName {
    /// Transfers between accounts: the total must not change, and no acknowledged transfer may be lost.
    Bank,
    /// Writes and reads of single rows: each row must be linearizable.
    Register,
    /// Reads of and appends to lists: there must be no forbidden dependency cycles between transactions.
    Append,
    /// Like the append workload, but half of the transactions are single autocommit SELECTs by key. These reads must be
    /// serializable too.
    Glance,
    /// Tests for write skew: of each pair of people, one must stay on call. Requires SERIALIZABLE.
    WriteSkew,
    /// Concurrent inserts of the same values into a unique column: no value may be inserted twice.
    Unique,
    /// Calls of nextval: no value may be returned twice.
    Sequence,
}

impl WorkloadName {
    fn workload(self) -> Workload {
        match self {
            WorkloadName::Bank => Workload::Bank,
            WorkloadName::Register => Workload::Register,
            WorkloadName::Append | WorkloadName::Glance => Workload::Append,
            WorkloadName::WriteSkew => Workload::WriteSkew,
            WorkloadName::Unique => Workload::Unique,
            WorkloadName::Sequence => Workload::Sequence,
        }
    }

    fn default_isolation(self) -> Isolation {
        match self {
            WorkloadName::Append | WorkloadName::Glance | WorkloadName::WriteSkew => Isolation::Serializable,
            _ => Isolation::ReadCommitted,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Isolation {
    ReadCommitted,
    RepeatableRead,
    Serializable,
}

impl Isolation {
    fn level(self) -> Level {
        match self {
            Isolation::ReadCommitted => Level::ReadCommitted,
            Isolation::RepeatableRead => Level::RepeatableRead,
            Isolation::Serializable => Level::Serializable,
        }
    }
}

/// The upper limit of `--sessions`. It equals the number of sessions that a FlareDB node accepts by default.
const SESSIONS_MAX: u64 = 1_000;
/// The upper limit of durations: one week. A longer history would be too large to store.
const RUN_MAX: Duration = DAY.saturating_mul(7);

/// The connection flags of a workload.
#[derive(Args, Debug)]
struct ConnectionOptions {
    /// A server of the database, as HOST:PORT or a libpq connection string (no TLS). For several, repeat the flag or
    /// separate them with commas.
    #[arg(long = "dsn", value_name = "DSN", value_delimiter = ',', default_value = "127.0.0.1:5433")]
    dsns: Vec<String>,
    /// The timeout of one transaction. After it the connection is closed.
    #[arg(long, value_name = "DURATION", default_value = "10s")]
    #[arg(value_parser = duration_or_seconds(Duration::from_millis(1)..=RUN_MAX))]
    timeout: Duration,
}

#[derive(Args, Debug)]
struct InitOptions {
    /// The workload whose tables to create.
    name: WorkloadName,
    #[command(flatten)]
    servers: ConnectionOptions,
}

#[derive(Args, Debug)]
struct RunOptions {
    /// The workload to run.
    name: WorkloadName,
    #[command(flatten)]
    servers: ConnectionOptions,
    /// The number of concurrent sessions.
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u64).range(1..=SESSIONS_MAX))]
    sessions: u64,
    /// The duration of the run.
    #[arg(long, value_name = "DURATION", default_value = "30s")]
    #[arg(value_parser = duration_or_seconds(Duration::ZERO..=RUN_MAX))]
    duration: Duration,
    /// The isolation level. The default is serializable for append, glance and write-skew, and read-committed for the
    /// others.
    #[arg(long)]
    isolation: Option<Isolation>,
    /// Transactions per second of all sessions together; 0 means no limit.
    #[arg(long, default_value_t = 0)]
    rate: u64,
    /// The seed of the sessions' random choices.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Writes the history to this file.
    #[arg(long, value_name = "FILE")]
    history: Option<PathBuf>,
    /// Uses the tables that `init` has just created, instead of recreating them.
    #[arg(long)]
    prepared: bool,
    /// Only records the history (requires --history), without keeping it in memory or checking it.
    #[arg(long, requires = "history")]
    no_check: bool,
}

#[derive(Args, Debug)]
struct CheckOptions {
    /// The history file, optionally preceded by the workload's name.
    #[arg(value_name = "[NAME] FILE", num_args = 1..=2, required = true)]
    file: Vec<PathBuf>,
    /// The level to check: read-committed, repeatable-read, serializable or strict. The default is the same as for
    /// `run`: the level that the history was recorded at, plus real-time order.
    #[arg(long)]
    level: Option<Level>,
}

/// Runs a `workload` subcommand. Fails if the checker finds an anomaly.
pub fn run(options: WorkloadOptions) -> anyhow::Result<()> {
    match options.verb {
        WorkloadCommand::Check(options) => check_file(&options),
        WorkloadCommand::Init(options) => runtime()?.block_on(async {
            let load = loads::create_workload(options.name);
            Driver::new(&options.servers.dsns, options.servers.timeout)?.init(load.as_ref()).await
        }),
        WorkloadCommand::Run(options) => runtime()?.block_on(run_workload(&options)),
        WorkloadCommand::Tpcc(verb) => runtime()?.block_on(tpcc::run(verb)),
    }
}

fn runtime() -> anyhow::Result<tokio::runtime::Runtime> {
    Ok(tokio::runtime::Builder::new_current_thread().enable_all().build()?)
}

async fn run_workload(options: &RunOptions) -> anyhow::Result<()> {
    let load = loads::create_workload(options.name);
    let level = options.isolation.unwrap_or_else(|| options.name.default_isolation()).level();
    let drive = Driver::new(&options.servers.dsns, options.servers.timeout)?;

    let header = isolation_checker::Header {
        format: isolation_checker::FORMAT,
        workload: options.name.workload(),
        level,
        accounts: load.accounts(),
    };
    let recorder = HistoryRecorder::start(header, options.history.as_deref(), !options.no_check)?;

    if !options.prepared {
        drive.init(load.as_ref()).await?;
    }

    let pace = driver::LoadOptions {
        sessions: options.sessions,
        duration: options.duration,
        rate: options.rate,
        seed: options.seed,
    };
    let result = drive.run(load.as_ref(), level, &pace, &recorder).await;

    let counts = recorder.counts();
    println!("{counts}");
    let recorded = recorder.finish()?;
    result?;

    match recorded {
        Some(history) => report_verdict(&isolation_checker::check(&history, default_guarantee(level))?),
        None => Ok(()),
    }
}

/// Returns the default guarantee to check: `level` plus real-time order, which PostgreSQL and FlareDB both provide.
fn default_guarantee(level: Level) -> Guarantee {
    Guarantee::in_real_time(if level == Level::Serializable { Level::Strict } else { level })
}

fn check_file(options: &CheckOptions) -> anyhow::Result<()> {
    let Some((file, names)) = options.file.split_last() else { bail!("check needs a FILE") };
    let text = fs::read_to_string(file).with_context(|| format!("reading {}", file.display()))?;
    let history = History::parse(&text).with_context(|| file.display().to_string())?;
    if let Some(name) = names.first() {
        let workload_name = name.to_str().and_then(|name| WorkloadName::from_str(name, false).ok());
        let workload_name = workload_name.with_context(|| format!("{} is no workload", name.display()))?;
        let is = history.header.workload;
        ensure!(workload_name.workload() == is, "{} is a history of {is:?}", file.display());
    }
    let promise = options.level.map_or_else(|| default_guarantee(history.header.level), Guarantee::plain);
    report_verdict(&isolation_checker::check(&history, promise)?)
}

fn report_verdict(verdict: &Verdict) -> anyhow::Result<()> {
    print!("{verdict}");
    ensure!(verdict.is_valid(), "the history is not valid");
    Ok(())
}
