//! `flaredb workload tpcc`: a workload derived from TPC-C, revision 5.11. Clause numbers in these files are the specification's.
//!
//! ```text
//!   init  ── schema, population ──► COPY ──► nine tables with foreign keys
//!   run   ── terminal: input ──► transactions ──► report
//!   check ── consistency: the twelve conditions of clause 3.3.2, in one snapshot
//! ```
//!
//! The figures are not audited TPC-C results. By default terminals have no keying or think times, Delivery is not
//! deferred, and the isolation level is READ COMMITTED, at which row locks preserve the consistency conditions.

mod consistency;
mod decimal;
mod input;
mod population;
mod random;
mod report;
mod schema;
mod terminal;
mod transactions;

use std::time::Duration;

use anyhow::{Context, ensure};
use clap::{Args, Subcommand, value_parser};
use futures::future::try_join_all;
use parking_lot::Mutex;

use self::{population::Population, report::Report, terminal::Terminal};
use super::{
    ConnectionOptions, Isolation, RUN_MAX, SESSIONS_MAX,
    driver::{Driver, LoadOptions},
    session::Session,
};
use crate::{
    output::Output,
    units::{SECOND, duration_or_seconds},
};

/// The number of districts per warehouse (clause 1.2.1).
const DISTRICTS: i32 = 10;
/// The number of items in the specification (clause 4.3.3.1).
const ITEMS: i32 = 100_000;
/// The number of customers per district in the specification (clause 4.3.3.1).
const CUSTOMERS: i32 = 3_000;
/// The upper limit of `--warehouses`. That is about a terabyte of data; loading more would take days.
const WAREHOUSES_MAX: i64 = 10_000;

#[derive(Debug, Subcommand)]
pub(super) enum TpccCommand {
    /// Drops and recreates the tables `tpcc_…`, and loads them.
    Init(InitOptions),
    /// Runs the five transactions on the tables of `init`, and reports tpmC and latencies.
    Run(RunOptions),
    /// Checks TPC-C's consistency conditions (clause 3.3.2) in one snapshot. This also works during a run.
    Check(ConnectionOptions),
}

#[derive(Args, Debug)]
pub(super) struct InitOptions {
    #[command(flatten)]
    servers: ConnectionOptions,
    #[command(flatten)]
    size: Scale,
    /// The seed of the random data.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Splits the tables into one region per warehouse. Has no effect on PostgreSQL.
    #[arg(long)]
    split: bool,
}

/// The scale of the TPC-C database.
#[derive(Args, Clone, Copy, Debug)]
struct Scale {
    /// The number of warehouses, of about 100 MB each.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(i32).range(1..=WAREHOUSES_MAX))]
    warehouses: i32,
    /// The number of items, at least 100. Values below the default are meant for tests.
    #[arg(long, default_value_t = ITEMS, value_parser = value_parser!(i32).range(100..=i64::from(ITEMS)))]
    items: i32,
    /// The number of customers and initial orders per district, at least 10. Values below the default are meant for
    /// tests.
    #[arg(long, default_value_t = CUSTOMERS, value_parser = value_parser!(i32).range(10..=i64::from(CUSTOMERS)))]
    customers: i32,
}

impl Scale {
    /// Returns how many initial orders per district are loaded as delivered: 2,100 of 3,000.
    fn delivered_orders(self) -> i32 {
        self.customers * 7 / 10
    }

    /// Returns the number of distinct last names: 1,000 for 3,000 customers. Each district has all of them.
    fn last_name_count(self) -> i32 {
        self.customers / 3
    }

    /// Reads the size from the table `tpcc_size`, which `init` writes as its last step.
    async fn read(session: &Session) -> anyhow::Result<Scale> {
        const ADVICE: &str = "run `flaredb workload tpcc init` to its end first";
        let rows = session.query("SELECT warehouses, items, customers FROM tpcc_size", &[]).await.context(ADVICE)?;
        let row = rows.first().context(ADVICE)?;
        let size = Scale { warehouses: row.try_get(0)?, items: row.try_get(1)?, customers: row.try_get(2)? };
        let is_valid = (1..=WAREHOUSES_MAX).contains(&size.warehouses.into())
            && (1..=ITEMS).contains(&size.items)
            && (3..=CUSTOMERS).contains(&size.customers);
        ensure!(is_valid, "tpcc_size holds {size:?}, which is out of range: {ADVICE}");
        Ok(size)
    }
}

#[derive(Args, Debug)]
pub(super) struct RunOptions {
    #[command(flatten)]
    servers: ConnectionOptions,
    /// The number of terminals. Servers and home warehouses are assigned to them round-robin.
    #[arg(long, default_value_t = 16, value_parser = value_parser!(u64).range(1..=SESSIONS_MAX))]
    sessions: u64,
    /// Sends each transaction to a random server, as a pool behind a load balancer does.
    #[arg(long)]
    random_server: bool,
    /// The duration of the run.
    #[arg(long, value_name = "DURATION", default_value = "30s")]
    #[arg(value_parser = duration_or_seconds(SECOND..=RUN_MAX))]
    duration: Duration,
    /// The isolation level of the transactions.
    #[arg(long, default_value = "read-committed")]
    isolation: Isolation,
    /// The maximum transactions per second of all terminals together; 0 means no limit.
    #[arg(long, default_value_t = 0)]
    rate: u64,
    /// Makes terminals wait for TPC-C's keying and think times (clause 5.2.5.7), about 21 s per transaction.
    #[arg(long, conflicts_with = "rate")]
    think_times: bool,
    /// The seed of the terminals' random choices.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Also reports the latency of each statement. JSON output always includes it.
    #[arg(long)]
    statements: bool,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    output: Output,
}

/// Runs a `tpcc` subcommand. Fails on a violated consistency condition, a lost order, or a non-retryable SQL error.
pub(super) async fn run(verb: TpccCommand) -> anyhow::Result<()> {
    let drive = |servers: &ConnectionOptions| Driver::new(&servers.dsns, servers.timeout);
    match verb {
        TpccCommand::Init(options) => init(&drive(&options.servers)?.connect_any().await?, &options).await,
        TpccCommand::Run(options) => run_terminals(&drive(&options.servers)?, &options).await,
        TpccCommand::Check(servers) => consistency::check(&drive(&servers)?.connect_any().await?).await,
    }
}

/// Creates and loads the tables. Indexes and foreign keys are added after the rows, as pgbench and pg_restore do it.
async fn init(session: &Session, options: &InitOptions) -> anyhow::Result<()> {
    let execute = async |statement: &str| session.batch_execute(statement).await.with_context(|| statement.to_owned());
    let Scale { warehouses, items, customers } = options.size;
    let now: String = session.query_uncached("SELECT localtimestamp::text").await?.try_get(0)?;
    let population = Population { size: options.size, seed: options.seed, now: &now };

    let names = schema::TABLES.map(|table| table.name).join(", ");
    execute(&format!("DROP TABLE IF EXISTS tpcc_size, {names}")).await?;
    for table in &schema::TABLES {
        execute(&format!("CREATE TABLE {} ({})", table.name, table.columns)).await?;
        let rows = session.copy_in(table.name, (table.rows)(population)).await;
        println!("{}: {} rows", table.name, rows.with_context(|| format!("loading {}", table.name))?);
    }

    for statement in schema::INDEXES.into_iter().chain(schema::FOREIGN_KEYS) {
        execute(statement).await?;
    }
    if options.split && session.is_flaredb().await? {
        for statement in schema::split_statements(warehouses) {
            execute(&statement).await?;
        }
    }

    for table in &schema::TABLES {
        execute(&format!("ANALYZE {}", table.name)).await?;
    }

    execute("CREATE TABLE tpcc_size (warehouses int NOT NULL, items int NOT NULL, customers int NOT NULL)").await?;
    execute(&format!("INSERT INTO tpcc_size VALUES ({warehouses}, {items}, {customers})")).await
}

async fn run_terminals(driver: &Driver, options: &RunOptions) -> anyhow::Result<()> {
    let size = Scale::read(&driver.connect_any().await?).await?;
    let orders_before = sum_next_order_ids(driver).await?;

    let pace =
        LoadOptions { sessions: options.sessions, duration: options.duration, rate: options.rate, seed: options.seed };
    let started_at = driver.elapsed();
    let report = Mutex::new(Report::new(started_at));
    let until = started_at + options.duration;
    let terminals = (0..options.sessions)
        .map(|terminal_number| Terminal::new(driver, &report, options, until, terminal_number).run(size, &pace));
    try_join_all(terminals).await?;

    let report = report.into_inner();
    print!("{}", report.render(driver.elapsed(), options.output, options.statements));
    ensure!(report.completed_total() > 0, "no transaction was completed");

    // The database must have at least as many new orders as were acknowledged. It may have more, from commits with an
    // unknown outcome or from other runs.
    let acknowledged = report.committed_orders();
    let new_orders = sum_next_order_ids(driver).await? - orders_before;
    let is_kept = u64::try_from(new_orders).is_ok_and(|new_orders| new_orders >= acknowledged);
    ensure!(
        is_kept,
        "orders are lost: {acknowledged} were acknowledged, and the districts count {new_orders} new ones"
    );
    Ok(())
}

/// The sum of the districts' next order ids, which each new order raises by one.
async fn sum_next_order_ids(drive: &Driver) -> anyhow::Result<i64> {
    let sum = drive.query_any_server("SELECT sum(d_next_o_id) FROM tpcc_district").await?;
    sum.try_get(0).context("tpcc_district has no rows")
}
