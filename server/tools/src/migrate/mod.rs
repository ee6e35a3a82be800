//! `flaredb migrate`: moves a database from PostgreSQL into a cluster while the application goes on writing.
//!
//! ```text
//!   report ─► roles and schema ─► copy and follow ─► cut-over: the rest, comparison ─► clean-up
//!   `report`  `schema`            `subscription`     `cut_over`, `comparison`          `subscription`
//!                                 `follow`
//!                              ▲ Following                                          ▲ Verified   ▲ Complete
//! ```
//!
//! The cluster does the copying and following, by a subscription, so both go on without this command. The command keeps
//! no state of its own. The `Phase` is stored in the target database, in the same commit as the work that it stands
//! for, and every other step looks at what exists before it acts. So a run may be killed anywhere, and repeated.

mod comparison;
mod cut_over;
mod dump;
mod extensions;
mod follow;
mod long_keys;
mod long_values;
mod older_source;
mod password_file;
mod report;
mod schema;
mod script;
mod servers;
mod state;
mod subscription;
mod tables;

use std::{
    io::IsTerminal,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{bail, ensure};
use clap::Args;
use kv::{Clock, MonotonicClock};
use platform::clock::SystemClock;

use self::{
    dump::PgDump,
    follow::CutOverPolicy,
    servers::{ClusterConnection, SourceDatabase, TargetDatabase},
    state::{Phase, State},
    subscription::Subscription,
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
    /// The PostgreSQL database to move, as a connection string or URI. ~/.pgpass, PGPASSWORD and libpq's other
    /// variables apply.
    #[arg(long, value_name = "DSN")]
    from: String,
    /// The cluster, as HOST:PORT or a connection string for a superuser. Its database defaults to the source's name,
    /// and must be absent or empty.
    #[arg(long, value_name = "DSN", default_value = "127.0.0.1:5433")]
    to: String,
    /// Only prints the report. Fails if something would stop the migration.
    #[arg(long, conflicts_with_all = ["cut_over", "abort", "restart"])]
    check: bool,
    /// Completes the migration as soon as the source has no more writes. Without this flag the command waits for Enter,
    /// or, without a terminal, ends once the cluster has caught up.
    #[arg(long)]
    cut_over: bool,
    /// For how long the source must have had no writes before the cut-over.
    #[arg(long, alias = "quiet-seconds", value_name = "DURATION", default_value = "3s")]
    #[arg(value_parser = duration_or_seconds(SECOND..=DAY))]
    quiet_period: Duration,
    /// Leaves out the statements of the schema that FlareDB refuses, and the rows of tables that it cannot create.
    #[arg(long)]
    skip_refused: bool,
    /// Goes on after a change of the source's schema that you have also made in the cluster.
    #[arg(long, conflicts_with = "restart")]
    accept_schema_change: bool,
    /// Gives up: removes the subscription, and the source's slot and publication. The copied rows stay.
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
}

/// Runs `flaredb migrate`.
pub fn run(options: MigrateOptions) -> anyhow::Result<()> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(run_with_retries(options))
}

async fn run_with_retries(mut options: MigrateOptions) -> anyhow::Result<()> {
    let policy = cut_over_policy(&options);
    let mut deadline = SystemClock.now();
    for _ in 0..MAX_RETRIES {
        let Err(error) = migrate(&mut options, &policy).await else { return Ok(()) };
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
    CutOverPolicy { is_requested, is_interactive, quiet: options.quiet_period }
}

/// Takes the migration from wherever it is as far as the options say.
async fn migrate(options: &mut MigrateOptions, policy: &CutOverPolicy) -> anyhow::Result<()> {
    let source = SourceDatabase::connect(&options.from).await?;
    let cluster = ClusterConnection::connect(&options.to, &source.database).await?;
    if options.check {
        let dump = PgDump::find(options.pg_dump.as_deref(), source.major_version).await?.schema(&source).await?;
        return report::assess(&source, &cluster, &dump).await?.conclude(options.skip_refused);
    }

    let mut existing = None;
    if let Some(target) = cluster.open_existing().await?
        && let Some(state) = State::read(&target).await?
    {
        ensure!(state.source == source.id, "the database \"{}\" was migrated from another source", target.database);
        source.lock(&state.name).await?;
        existing = Some((target, state));
    }

    if options.abort || options.restart {
        ensure!(existing.is_some() || options.restart, "there is no migration into \"{}\"", cluster.database);
        if let Some((target, state)) = existing.take() {
            abort(&source, &target, state).await?;
            if options.abort {
                return Ok(());
            }

            schema::reset_target(&target).await?;
            target.unlock().await?;
        }
        options.restart = false;
    }

    let (target, mut state) = match existing {
        Some(existing) => existing,
        None => begin(options, &source, &cluster).await?,
    };
    match state.phase {
        Phase::Aborted => bail!("this migration was aborted; --restart empties the target database and starts again"),
        Phase::Following => {
            if !follow::run(options, policy, &source, &target, &mut state).await? {
                return Ok(());
            }
        }
        Phase::Verified => resume_cut_over(&source, &target, &state).await?,
        Phase::Complete => {}
    }

    if state.phase == Phase::Verified {
        report::print_different_roles(&source, &target).await?;
        Subscription::new(&source, &target, &state).remove().await?;
        let updates = older_source::stem_updates(&source).await?;
        let state = State { phase: Phase::Complete, ..state };
        schema::commit_with_state(&target, &updates, &state, options.skip_refused).await?;
        let mut remarks = older_source::remarks(&source).await?;
        remarks.extend(extensions::cron_remarks(&source, &cluster).await?);
        for remark in remarks {
            println!("Warning: {remark}");
        }
    }

    println!("The migration is complete. Connect the application to \"{}\" in the cluster.", target.database);
    Ok(())
}

/// Prints the report, and loads the roles and the schema.
async fn begin(
    options: &MigrateOptions,
    source: &SourceDatabase,
    cluster: &ClusterConnection,
) -> anyhow::Result<(TargetDatabase, State)> {
    let dump = PgDump::find(options.pg_dump.as_deref(), source.major_version).await?.schema(source).await?;
    report::assess(source, cluster, &dump).await?.conclude(options.skip_refused)?;

    println!("Loading the roles and the schema.");
    let target = cluster.open_or_create(source).await?;
    let state = State::new(&source.id, dump.fingerprint());
    ensure!(schema::is_empty(&target).await?, "the database \"{}\" is not empty", target.database);

    let mut statements = schema::schema_statements(source, &target, &dump).await?;
    statements.extend(schema::read_post_data(source).await?.removals);
    schema::commit_with_state(&target, &statements, &state, options.skip_refused).await?;
    source.lock(&state.name).await?;
    Ok((target, state))
}

/// Checks a cut-over whose run has ended before it reported success, so that the application may have gone back to the
/// source. Aborts the migration if the two sides differ by now.
async fn resume_cut_over(source: &SourceDatabase, target: &TargetDatabase, state: &State) -> anyhow::Result<()> {
    println!("The cut-over was interrupted, so the tables are compared again.");
    if cut_over::verify_again(source, target).await? {
        return Ok(());
    }
    abort(source, target, State { phase: Phase::Aborted, ..state.clone() }).await?;
    bail!(
        "the source or the cluster was written after the interrupted cut-over. If the application has used only the \
         cluster since, nothing is left to do. Otherwise --restart empties the target database and starts again"
    )
}

async fn abort(source: &SourceDatabase, target: &TargetDatabase, state: State) -> anyhow::Result<()> {
    ensure!(
        matches!(state.phase, Phase::Following | Phase::Aborted),
        "the migration has passed its cut-over, so \"{}\" may be in use; run the command without this flag",
        target.database
    );
    let state = State { phase: Phase::Aborted, ..state };
    state.write(target).await?;
    Subscription::new(source, target, &state).abandon().await?;
    println!("The migration is aborted. The source has no slot or publication of it any more.");
    Ok(())
}
