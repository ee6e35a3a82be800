//! `flaredb migrate`: moves a database or a whole cluster from PostgreSQL or FlareDB while the application goes on writing.
//!
//! ```text
//!   report ─► roles and schema ─► copy and follow ─► cut-over: fence, the rest, comparison ─► clean-up
//!   `report`  `schema`            `subscription`     `fence`, `cut_over`, `comparison`        `subscription`
//!             `setting_changes`   `follow`
//!                              ▲ Following                                                 ▲ Verified   ▲ Complete
//! ```
//!
//! The cluster does the copying and following, by a subscription, so both go on without this command. The command keeps
//! no state of its own. The `Phase` is stored in the target database, in the same commit as the work that it stands
//! for, and every other step looks at what exists before it acts. So a run may be killed anywhere, and repeated.
//!
//! With `--all`, each step is done for all databases before the next begins, and `whole_cluster` adds what belongs to
//! none of them. So no job starts in the cluster while the source of any database takes writes.

mod abort;
mod comparison;
mod cut_over;
mod database;
mod dump;
mod extensions;
mod fence;
mod follow;
mod large_objects;
mod locale;
mod login_rules;
mod long_keys;
mod long_values;
mod missing_features;
mod namespaces;
mod older_source;
mod password_file;
mod report;
mod schema;
mod script;
mod servers;
mod setting_changes;
mod settings;
mod state;
mod stored_settings;
mod subscription;
mod tables;
mod whole_cluster;

use std::{
    io::IsTerminal,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context, bail, ensure};
use clap::Args;
use kv::{Clock, MonotonicClock};
use platform::clock::SystemClock;

use self::{
    database::{DatabaseMigration, DatabasePair},
    dump::SchemaDump,
    follow::CutOverPolicy,
    servers::SourceDatabase,
    state::{Phase, Phases},
    whole_cluster::WholeCluster,
};
use crate::units::{DAY, SECOND, duration_or_seconds};

/// For how long a run waits for a server to come back after it has lost its connection.
const RETRY_PATIENCE: Duration = Duration::from_secs(30);
/// How often a run starts again after a lost connection or a failover of the cluster.
const MAX_RETRIES: u32 = 30;
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Flags of `flaredb migrate`.
#[derive(Args, Debug)]
pub struct MigrateOptions {
    /// The database to move, of PostgreSQL or FlareDB, as a connection string or URI. ~/.pgpass, PGPASSWORD and libpq's
    /// other variables apply.
    #[arg(long, value_name = "DSN")]
    from: String,
    /// The cluster, as HOST:PORT or a connection string for a superuser. Its database defaults to the source's name,
    /// and must be absent or empty.
    #[arg(long, value_name = "DSN", default_value = "127.0.0.1:5433")]
    to: String,
    /// Moves the whole server: all databases, roles and settings. From FlareDB, also the login rules, the placement,
    /// and the namespaces of the KV service with their grants.
    #[arg(long)]
    all: bool,
    /// With --all, leaves this database out. May be repeated.
    #[arg(long, value_name = "NAME", requires = "all")]
    exclude_database: Vec<String>,
    /// Only prints the report. Fails if something would stop the migration.
    #[arg(long, conflicts_with_all = ["cut_over", "abort", "restart"])]
    check: bool,
    /// At the first pause of the source's writes, makes it read-only and completes the migration. Without this flag the
    /// command waits for Enter, or, without a terminal, ends once the cluster has caught up.
    #[arg(long)]
    cut_over: bool,
    /// For how long the source must have had no writes before the cut-over.
    #[arg(long, value_name = "DURATION", default_value = "3s")]
    #[arg(value_parser = duration_or_seconds(SECOND..=DAY))]
    quiet_period: Duration,
    /// Leaves out the statements of the schema that FlareDB refuses, and the rows of tables that it cannot create.
    #[arg(long)]
    skip_refused: bool,
    /// Moves into an existing database although its locale sorts text otherwise, or knows other letters.
    #[arg(long)]
    accept_locale: bool,
    /// Goes on after a change of the source's schema that you have also made in the cluster.
    #[arg(long, conflicts_with = "restart")]
    accept_schema_change: bool,
    /// Gives up, also after the cut-over: makes the source writable, and removes its slot and publication. The copied
    /// rows stay.
    #[arg(long, conflicts_with_all = ["cut_over", "restart"])]
    abort: bool,
    /// Gives up an unfinished migration, drops everything in the target database, and starts again.
    #[arg(long)]
    restart: bool,
    /// How the cluster's nodes reach the source, if not as --from says.
    #[arg(long, value_name = "DSN")]
    nodes_from: Option<String>,
    /// The program pg_dump, at least of the source's major version [default: the first that fits on the PATH or in the
    /// usual folders]
    #[arg(long, value_name = "PATH")]
    pg_dump: Option<PathBuf>,
    /// With --all from FlareDB: the gRPC address of a node of the source [default: one that its nodes advertise]
    #[arg(long, value_name = "HOST:PORT", requires = "all")]
    from_endpoint: Option<String>,
    /// Like --from-endpoint, for the target.
    #[arg(long, value_name = "HOST:PORT", requires = "all")]
    to_endpoint: Option<String>,
    /// With --all from FlareDB with TLS: the directory with the source's ca.crt, and client.admin.crt or node.crt.
    #[arg(long, value_name = "DIR", requires = "all")]
    from_certs_dir: Option<PathBuf>,
    /// Like --from-certs-dir, for the target.
    #[arg(long, value_name = "DIR", requires = "all")]
    to_certs_dir: Option<PathBuf>,
}

/// Runs `flaredb migrate`.
pub fn run(options: MigrateOptions) -> anyhow::Result<()> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(run_with_retries(options))
}

async fn run_with_retries(mut options: MigrateOptions) -> anyhow::Result<()> {
    let policy = cut_over_policy(&options);
    let mut deadline = SystemClock.now();
    let mut first_seen = None;
    for _ in 0..MAX_RETRIES {
        let Err(error) = migrate(&mut options, &policy, &mut first_seen).await else { return Ok(()) };
        // Another attempt could not tell whether a cut-over was complete before the abort began.
        if options.abort && first_seen.is_none() {
            return Err(error);
        }

        if servers::is_transient(&error) {
            deadline = SystemClock.now() + RETRY_PATIENCE;
        } else if SystemClock.now() >= deadline || !servers::is_unreachable(&error) {
            return Err(error);
        }

        println!("Starting again after an interruption: {error:#}");
        SystemClock.sleep(RETRY_PAUSE).await;
    }
    bail!("the migration was interrupted {MAX_RETRIES} times")
}

fn cut_over_policy(options: &MigrateOptions) -> CutOverPolicy {
    let is_requested = Arc::new(AtomicBool::new(options.cut_over));
    let is_interactive = !options.cut_over && std::io::stdin().is_terminal();
    if is_interactive {
        let is_requested = Arc::clone(&is_requested);
        std::thread::spawn(move || {
            let has_line = std::io::stdin().read_line(&mut String::new()).is_ok_and(|bytes| bytes > 0);
            is_requested.store(has_line, Ordering::Relaxed);
        });
    }
    CutOverPolicy { is_requested, is_interactive }
}

/// Connects to each database that is moved. There is at least one.
async fn connect(options: &MigrateOptions) -> anyhow::Result<Vec<DatabasePair>> {
    if !options.all {
        return Ok(vec![DatabasePair::connect(options, None).await?]);
    }

    let names = whole_cluster::databases(&SourceDatabase::connect(&options.from, None).await?, options).await?;
    let mut pairs = Vec::new();
    for name in names {
        let pair = DatabasePair::connect(options, Some(&name)).await;
        pairs.push(pair.with_context(|| format!("the database \"{name}\""))?);
    }
    Ok(pairs)
}

/// Prints the reports, and fails if the migration cannot begin. Returns the schema of each of `pairs`.
async fn assess(
    options: &MigrateOptions,
    pairs: &[&DatabasePair],
    whole: Option<&WholeCluster<'_>>,
) -> anyhow::Result<Vec<SchemaDump>> {
    let mut reports = Vec::new();
    if let Some(whole) = whole {
        reports.push(whole.assess(options).await?);
    }

    let mut dumps = Vec::new();
    for pair in pairs {
        let (dump, report) = pair.assess(options, pairs.len()).await?;
        dumps.push(dump);
        reports.push(report);
    }

    if !reports.is_empty() {
        report::conclude(&reports, options.skip_refused)?;
    }
    Ok(dumps)
}

/// Takes the migration from wherever it is as far as the options say. An abort keeps in `first_seen` the phases that
/// its first attempt has found.
async fn migrate(
    options: &mut MigrateOptions,
    policy: &CutOverPolicy,
    first_seen: &mut Option<Phases>,
) -> anyhow::Result<()> {
    let pairs = connect(options).await?;
    if options.abort && first_seen.is_none() {
        *first_seen = Some(state::read_phases(&pairs[0].cluster.client).await?);
    }
    for pair in &pairs {
        pair.cluster.lock().await?;
    }
    if let Some(first_seen) = first_seen {
        return abort::run(&pairs, first_seen).await;
    }

    let mut whole = None;
    if options.all {
        whole = Some(WholeCluster::open(&pairs, options).await?);
    }
    if options.check {
        return assess(options, &Vec::from_iter(&pairs), whole.as_ref()).await.map(drop);
    }

    let mut migrations = Vec::new();
    let mut waiting = Vec::new();
    for pair in &pairs {
        match pair.resume().await? {
            Some(migration) => migrations.push(migration),
            None => waiting.push(pair),
        }
    }

    if options.restart {
        migrations.iter().try_for_each(|migration| migration.ensure_restartable(options))?;
        for migration in std::mem::take(&mut migrations) {
            waiting.push(migration.pair);
            migration.reset().await?;
        }
        if let Some(whole) = &mut whole {
            whole.restart().await?;
            whole.update_settings(options).await?;
        }
        options.restart = false;
    }

    let is_aborted = migrations.iter().any(|migration| migration.state.phase == Phase::Aborted);
    ensure!(!is_aborted, "this migration was aborted; --restart empties the target database and starts again");

    let dumps = assess(options, &waiting, whole.as_ref().filter(|whole| !whole.has_begun())).await?;
    if let Some(whole) = &mut whole {
        whole.begin(options).await?;
    }
    for (pair, dump) in waiting.into_iter().zip(dumps) {
        migrations.push(pair.begin(options, &dump).await?);
    }

    if follow::run(options, policy, &migrations).await? {
        complete(options, &migrations, whole.as_ref()).await?;
    }
    Ok(())
}

/// Ends a migration all of whose databases have passed their cut-over, in this run or in an earlier one.
async fn complete(
    options: &MigrateOptions,
    migrations: &[DatabaseMigration<'_>],
    whole: Option<&WholeCluster<'_>>,
) -> anyhow::Result<()> {
    for migration in migrations.iter().filter(|migration| migration.state.phase == Phase::Complete) {
        ensure!(
            migration.fence().is_raised().await?,
            "the source's \"{}\" is writable since its cut-over, and its later writes are not copied. {}",
            migration.pair.source.database,
            migration.advice_to_move_again(options)
        );
    }
    for migration in migrations.iter().filter(|migration| migration.state.phase == Phase::Verified) {
        migration.resume_cut_over().await?;
    }

    if let Some(whole) = whole {
        let moved = Vec::from_iter(migrations.iter().map(|migration| &migration.target.database));
        for name in whole_cluster::databases(&migrations[0].pair.source, options).await? {
            ensure!(moved.contains(&&name), "the source has the new database \"{name}\": run the command again");
        }
        whole.cut_over(options).await?;
        whole.update_settings(options).await?;
    }

    for migration in migrations.iter().filter(|migration| migration.state.phase != Phase::Complete) {
        migration.finish(options).await?;
    }
    if let Some(whole) = whole {
        whole.finish(options).await?;
    }

    for migration in migrations {
        migration.fence().print().await?;
    }
    let names = Vec::from_iter(migrations.iter().map(|migration| format!("\"{}\"", migration.target.database)));
    println!("The migration is complete. Connect the application to {} in the cluster.", names.join(", "));
    Ok(())
}
