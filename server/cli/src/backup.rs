//! `flaredb backup`, `flaredb restore` and `flaredb promote`.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, anyhow, ensure};
use backup::{
    Nodes, RestorePlan, RestorePoint, Storage, Trigger,
    format::{Manifest, rounded_up, time_text, unix_time_text},
    promotion::{self, LogSource},
    standby::{Allowances, LogApplier},
};
use catalog::{
    store::backup_schedule::{BackupStatus, verify_interval_ms},
    types::FormatSettings,
};
use clap::{Args, Subcommand};
use kv::Clock;
use platform::{clock::SystemClock, key_source::KeySource, stubs::admin_client::AdminClient};
use proto::wire::restore_database_request::Names;
use proto::{
    Timestamp,
    clock_history::ClockHistory,
    version::Feature,
    wire::{BackupSchedule, BackupScheduleState, ClusterStatusRequest, StandbyState},
};
use serde_json::{Value, json};
use syntax::{AsOfTime, PastTime};
use tools::{
    output::{Output, Table, render_fields},
    remote::{EndpointOptions, describe_status},
    units::{DURATION_MAX, parse_duration, parse_lifetime},
};

const COLUMNS: [&str; 5] = ["id", "snapshot_at", "files", "keys", "bytes"];
/// How far this machine's clock may be from the cluster's last timestamp for a relative `--to-time`, in ms.
const MAX_SKEW_MS: u64 = 10_000;

/// Flags and verbs of `flaredb backup`.
#[derive(Args, Debug)]
#[command(subcommand_negates_reqs = true)]
pub struct BackupOptions {
    /// Where to store the backup: a local DIR, s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH. Unchanged
    /// files of the previous backup there are reused.
    #[arg(long, value_name = "PLACE", required = true)]
    to: Option<String>,
    /// Runs at full speed, instead of slowing down while SQL clients are busy.
    #[arg(long)]
    full_speed: bool,
    /// Backs an encrypted cluster up without a key, in plain text.
    #[arg(long, global = true)]
    allow_unencrypted: bool,
    #[command(flatten)]
    key: KeyOptions,
    #[command(flatten)]
    remote: EndpointOptions,
    /// The output format.
    #[arg(long, value_enum, default_value_t, global = true)]
    output: Output,
    #[command(subcommand)]
    verb: Option<BackupCommand>,
}

/// The flags that name the master key of a place.
#[derive(Args, Debug)]
struct KeyOptions {
    /// The file with the key that encrypts the place: 64 hexadecimal digits. A schedule reads it on every node.
    #[arg(long, value_name = "FILE", global = true)]
    key_file: Option<PathBuf>,
    /// A shell command that prints the key.
    #[arg(long, value_name = "COMMAND", global = true, conflicts_with = "key_file")]
    key_command: Option<String>,
}

impl KeyOptions {
    fn source(&self) -> anyhow::Result<Option<KeySource>> {
        KeySource::from_flags(self.key_file.clone(), self.key_command.clone())
    }
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    /// Reads all files that a restore would need, and checks them. Needs no cluster.
    Verify(RestoreSourceOptions),
    /// Lists the backups in a location, oldest first, with the times that each can restore. Needs no cluster.
    List {
        /// The backup location, as given to `backup --to`.
        #[arg(long, value_name = "PLACE")]
        from: String,
    },
    /// Seals the place's own key with the first key of --key-file or --key-command, whose later lines must have the old
    /// key. No backup is written again. Needs no cluster.
    RotateKey {
        /// The backup location, as given to `backup --to`.
        #[arg(long = "in", value_name = "PLACE")]
        place: String,
    },
    /// Makes the cluster write backups and its change log by itself, so that any moment can be restored.
    #[command(subcommand)]
    Schedule(ScheduleCommand),
}

#[derive(Debug, Subcommand)]
enum ScheduleCommand {
    /// Sets the cluster's schedule, or replaces it with all its options.
    Set(ScheduleOptions),
    /// Shows the schedule, the restorable times and the last error.
    Show,
    /// Stops the scheduled backups and the change log. Their files stay.
    Remove,
}

#[derive(Args, Debug)]
struct ScheduleOptions {
    /// Where the nodes write: a DIR that all of them share, s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH.
    #[arg(long, value_name = "PLACE")]
    to: String,
    /// The interval between backups.
    #[arg(long, value_name = "DURATION", default_value = "1day", value_parser = parse_interval)]
    every: Duration,
    /// How far back the cluster stays restorable. Older files are deleted.
    #[arg(long, value_name = "DURATION", default_value = "7days", value_parser = parse_keep)]
    keep: Duration,
    /// The interval at which the change log is written. The loss of the whole cluster loses about this much.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_interval)]
    log_every: Duration,
    /// How long the cluster keeps old row versions for the log while the place is unreachable.
    #[arg(long, value_name = "DURATION", default_value = "1day", value_parser = parse_interval)]
    catch_up: Duration,
    /// The interval at which all files of the restorable times are read back. A time whose files are damaged or missing is
    /// withdrawn then.
    #[arg(long, value_name = "DURATION", default_value = "1day", value_parser = parse_verify_interval)]
    verify_every: Duration,
    /// Encrypts the place with the key that each node's --backup-key-command prints.
    #[arg(long)]
    key_from_nodes: bool,
}

#[derive(Args, Debug)]
struct RestoreSourceOptions {
    /// The backup location, as given to `backup --to`.
    #[arg(long, value_name = "PLACE")]
    from: String,
    /// The time, as for AS OF SYSTEM TIME: '2026-01-31 12:00:00+01', '-10min' or a timestamp of the cluster. A time
    /// of day needs its zone [default: that of the backup --id, or else the latest]
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = parse_time)]
    to_time: Option<PastTime>,
    /// The id of the backup [default: the last one before the time]
    #[arg(long)]
    id: Option<u64>,
}

/// Flags of `flaredb restore`.
#[derive(Args, Debug)]
#[command(group = clap::ArgGroup::new("part").multiple(true))]
pub struct RestoreOptions {
    #[command(flatten)]
    source: RestoreSourceOptions,
    /// Makes a new cluster a read-only standby, and applies the place's change log to it until it is promoted. Goes on
    /// where it has stopped when it is run again.
    #[arg(long, conflicts_with_all = ["database", "to_time", "id"])]
    follow: bool,
    /// Restores only this database, or tables of it, into a cluster that is in use.
    #[arg(long, value_name = "NAME", requires = "part")]
    database: Option<String>,
    /// The name of the restored database, or of the only table. It must be free.
    #[arg(long = "as", value_name = "NAME", requires = "database", group = "part")]
    new_name: Option<String>,
    /// Restores only this table, with its definition. Write its name as in SQL. May be repeated.
    #[arg(long = "table", value_name = "NAME", requires = "database", group = "part")]
    tables: Vec<String>,
    /// The database that gets the tables [default: the one named by --database]
    #[arg(long, value_name = "NAME", requires = "tables")]
    into: Option<String>,
    /// Gives a table that exists the backup's rows and definition. FLASHBACK can undo that.
    #[arg(long, requires = "tables", conflicts_with = "new_name")]
    replace: bool,
    /// Goes on if the cluster lacks the stores that the placement constraints ask for. Those rows then lie on any store.
    #[arg(long)]
    allow_misplaced: bool,
    /// Goes on if the backup is of an encrypted cluster, and this one stores its rows in plain text.
    #[arg(long)]
    allow_unencrypted: bool,
    /// Goes on if the backup lacks the rows of a branch, as those of release 0.2 may. The branch is then left out.
    #[arg(long, conflicts_with_all = ["database", "follow"])]
    allow_loss: bool,
    #[command(flatten)]
    key: KeyOptions,
    #[command(flatten)]
    remote: EndpointOptions,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    output: Output,
}

/// Flags of `flaredb promote`.
#[derive(Args, Debug)]
pub struct PromoteOptions {
    /// The place with the rest of the change log [default: the one that `restore --follow` was given]
    #[arg(long, value_name = "PLACE")]
    from: Option<String>,
    /// Applies the log even if the cluster lacks the stores that its placement constraints ask for.
    #[arg(long)]
    allow_misplaced: bool,
    /// Promotes even if the source still runs, or the standby lacks commits or prepared transactions that the place has.
    /// The rest of the log is then tried only with --from.
    #[arg(long)]
    allow_loss: bool,
    #[command(flatten)]
    key: KeyOptions,
    #[command(flatten)]
    remote: EndpointOptions,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    output: Output,
}

fn parse_interval(text: &str) -> anyhow::Result<Duration> {
    parse_duration(text, None, Duration::ZERO..=DURATION_MAX)
}

fn parse_verify_interval(text: &str) -> anyhow::Result<Duration> {
    parse_duration(text, None, Duration::from_secs(1)..=DURATION_MAX)
}

fn parse_keep(text: &str) -> anyhow::Result<Duration> {
    parse_lifetime(text, None, Duration::ZERO..=DURATION_MAX)
}

fn parse_time(text: &str) -> Result<PastTime, &'static str> {
    let in_zone = |name: &str| {
        let settings = FormatSettings { time_zone: pg::Zone::named(name)?, ..FormatSettings::default() };
        AsOfTime::Text(text.to_owned()).parse(&settings).ok()
    };
    let time = in_zone("UTC")
        .ok_or("say when ('2026-01-31 12:00:00+00'), how long ago ('-10min'), or a timestamp of the cluster")?;

    // A command has no session whose zone would apply, so the time must be the same in any.
    if in_zone("<-01>+01") != Some(time) {
        return Err("the time has no zone: add it, as in '2026-01-31 12:00:00+01' or '2026-01-31 12:00:00 UTC'");
    }
    Ok(time)
}

/// Returns the timestamp of `time` in the cluster that has written to `storage`. Fails if the time is ambiguous.
async fn resolve_time(time: PastTime, storage: &Storage) -> anyhow::Result<Timestamp> {
    let unix_us = match time {
        PastTime::Timestamp(ts) => return Ok(ts),
        PastTime::UnixUs(us) => us,
        PastTime::Ago(ms) => SystemClock.wall_us().saturating_sub(ms.saturating_mul(1_000)),
    };

    let history = storage.clock_history().await?;
    let ts = history.timestamp_at_micros(unix_us).map_err(|error| anyhow!("{error}\ngive one of them to --to-time"))?;
    ensure!(
        matches!(time, PastTime::UnixUs(_)) || ts.physical_ms() >= history.last_jump_ms(),
        "the cluster's clocks have jumped since then: give --to-time a date and time, or a timestamp"
    );
    Ok(ts)
}

/// Fails if this machine's clock is too far from the cluster's to tell how long ago something was.
async fn check_own_clock(nodes: &Nodes) -> anyhow::Result<()> {
    let (now, history) = nodes.cluster_time().await?;
    let skew_ms = SystemClock.wall_ms().abs_diff(history.unix_ms(now));
    ensure!(
        skew_ms <= MAX_SKEW_MS,
        "this machine's clock is {} s off the cluster's: give --to-time a date and time",
        skew_ms / 1000
    );
    Ok(())
}

impl RestoreSourceOptions {
    /// Opens the location, and returns it with the time that was named.
    async fn open(&self, key: &KeyOptions) -> anyhow::Result<(Storage, Option<Timestamp>)> {
        let storage = Storage::open(&self.from, false, key.source()?).await?;
        let ts = match self.to_time {
            Some(time) => Some(resolve_time(time, &storage).await?),
            None => None,
        };
        Ok((storage, ts))
    }
}

impl ScheduleOptions {
    fn schedule(&self, key: &KeyOptions) -> anyhow::Result<BackupSchedule> {
        ensure!(
            key.key_command.is_none(),
            "a schedule stores no command: start the nodes with --backup-key-command, and say --key-from-nodes"
        );
        ensure!(!self.key_from_nodes || key.key_file.is_none(), "--key-from-nodes and --key-file exclude each other");

        // The nodes have other working directories than this command.
        let absolute = |path: &Path| {
            let text = std::path::absolute(path)?.into_os_string().into_string();
            text.ok().with_context(|| format!("{} is not UTF-8", path.display()))
        };
        let ms = |duration: Duration| u64::try_from(duration.as_millis());

        Ok(BackupSchedule {
            location: backup::absolute_place(&self.to)?,
            key_file: key.key_file.as_deref().map(absolute).transpose()?.unwrap_or_default(),
            uses_key_command: self.key_from_nodes,
            backup_interval_ms: ms(self.every)?,
            retention_ms: ms(self.keep)?,
            log_interval_ms: ms(self.log_every)?,
            catch_up_ms: ms(self.catch_up)?,
            verify_interval_ms: ms(self.verify_every)?,
        })
    }
}

impl BackupOptions {
    /// Fails if a backup of an encrypted cluster would be written in plain text unasked.
    fn check_encryption(&self, nodes: &Nodes, has_key: bool) -> anyhow::Result<()> {
        ensure!(
            has_key || self.allow_unencrypted || !nodes.has_encrypted_store(),
            "the cluster is encrypted, and its backups would be plain text: name a key with --key-file, or say \
             --allow-unencrypted"
        );
        Ok(())
    }
}

async fn discover_nodes(remote: &EndpointOptions) -> anyhow::Result<Nodes> {
    let channels = remote.channels()?;
    let channel = channels.to(&remote.endpoint.as_str().into()).context("--endpoint is not HOST:PORT")?;
    match AdminClient::new(channel).cluster_status(ClusterStatusRequest {}).await {
        Ok(status) => Nodes::new(&channels, &remote.endpoint, status.get_ref()),
        Err(status) => Err(remote.explain(describe_status(status)).await),
    }
}

fn manifest_row(manifest: &Manifest, history: &ClockHistory) -> Vec<Value> {
    vec![
        // The id is a string, because many JSON parsers round numbers of this size.
        json!(manifest.id.to_string()),
        json!(time_text(Timestamp(manifest.id), history)),
        json!(manifest.all_files().count()),
        json!(manifest.all_files().map(|file| file.rows).fold(0, u64::saturating_add)),
        json!(manifest.all_files().map(|file| file.bytes).fold(0, u64::saturating_add)),
    ]
}

/// Returns the first and the last restorable time of a window, as `--to-time` accepts them.
fn window_bounds(window: Option<(Timestamp, Timestamp)>, history: &ClockHistory) -> [Value; 2] {
    let window = window.map(|(from, to)| (rounded_up(from).min(to), to));
    [json!(window.map(|(from, _)| time_text(from, history))), json!(window.map(|(_, to)| time_text(to, history)))]
}

fn render_restore_outcome(plan: &RestorePlan, outcome: &str, output: Output) -> String {
    let more = [("time", json!(time_text(plan.ts, &plan.clock_history))), ("outcome", json!(outcome))];
    render_fields(COLUMNS.into_iter().zip(manifest_row(&plan.manifest, &plan.clock_history)).chain(more), output)
}

fn render_schedule(state: &BackupScheduleState, history: &ClockHistory, output: Output) -> String {
    let schedule = state.schedule.clone().unwrap_or_default();
    let status = BackupStatus::of(state);
    let duration = |ms| json!(humantime::format_duration(Duration::from_millis(ms)).to_string());
    let [from, to] = window_bounds(status.restorable, history);

    let fields = [
        ("place", json!(schedule.location)),
        ("key_file", json!(Some(&schedule.key_file).filter(|path| !path.is_empty()))),
        ("key_from_nodes", json!(schedule.uses_key_command)),
        ("every", duration(schedule.backup_interval_ms)),
        ("keep", duration(schedule.retention_ms)),
        ("log_every", duration(schedule.log_interval_ms)),
        ("catch_up", duration(schedule.catch_up_ms)),
        ("verify_every", duration(verify_interval_ms(&schedule))),
        ("store", json!((state.owner != 0).then_some(state.store))),
        ("last_backup", json!(status.last_backup.map(|ts| time_text(ts, history)))),
        ("restorable_from", from),
        ("restorable_to", to),
        ("last_gap_at", json!((state.gap_since != 0).then(|| time_text(Timestamp(state.gap_since), history)))),
        ("verified_at", json!(status.proved_at.map(|ts| time_text(ts, history)))),
        ("last_damage_at", json!(status.damage.as_ref().map(|(ts, _)| time_text(*ts, history)))),
        ("last_damage", json!(status.damage.map(|(_, damage)| damage))),
        ("error", json!(status.error)),
        ("warning", json!(status.warning)),
    ];
    render_fields(fields, output)
}

/// Takes, verifies, lists or schedules backups.
pub async fn run(options: BackupOptions) -> anyhow::Result<String> {
    let key = &options.key;
    let output = options.output;
    match &options.verb {
        None => {
            let nodes = discover_nodes(&options.remote).await?;
            options.check_encryption(&nodes, key.source()?.is_some())?;
            let storage = Storage::open(options.to.as_deref().context("--to is missing")?, true, key.source()?).await?;
            let trigger = Trigger::Command { full_speed: options.full_speed };
            let (manifest, written) = backup::take(&nodes, &storage, trigger).await?;
            let row = manifest_row(&manifest, &manifest.clock_history);
            Ok(render_fields(COLUMNS.into_iter().zip(row).chain([("new_bytes", json!(written))]), output))
        }
        Some(BackupCommand::Verify(source)) => {
            let (storage, ts) = source.open(key).await?;
            let plan = RestorePlan::choose(&storage, source.id, ts).await?;
            plan.verify(&storage).await?;
            Ok(render_restore_outcome(&plan, "verified", output))
        }
        Some(BackupCommand::List { from }) => {
            let storage = Storage::open(from, false, key.source()?).await?;
            let mut table = Table::new(&[&COLUMNS[..], &["restorable_from", "restorable_to"]].concat());
            let history = storage.clock_history().await?;
            for (id, until) in storage.windows().await? {
                let window = window_bounds(until.map(|until| (Timestamp(id), until)), &history);
                match storage.manifest(id).await {
                    Ok(manifest) => table.row([manifest_row(&manifest, &history), window.to_vec()].concat()),
                    Err(error) => warn(&format!("backup {id} cannot be read: {error:#}")),
                }
            }
            Ok(table.render(output))
        }
        Some(BackupCommand::RotateKey { place }) => {
            let source = key.source()?.context("name the new and the old key with --key-file or --key-command")?;
            let fingerprint = Storage::rotate_master_key(place, source).await?;
            Ok(render_fields([("master_key", json!(fingerprint)), ("outcome", json!("rotated"))], output))
        }
        Some(BackupCommand::Schedule(verb)) => {
            let nodes = discover_nodes(&options.remote).await?;
            match verb {
                ScheduleCommand::Set(new) => {
                    let schedule = new.schedule(key)?;
                    options.check_encryption(&nodes, new.key_from_nodes || key.key_file.is_some())?;
                    nodes.set_schedule(Some(schedule)).await?;
                }
                ScheduleCommand::Show => {}
                ScheduleCommand::Remove => {
                    nodes.set_schedule(None).await?;
                    return Ok(render_fields([("outcome", json!("removed"))], output));
                }
            }
            let state = nodes.schedule().await?.context("the cluster has no backup schedule")?;
            Ok(render_schedule(&state, &nodes.cluster_time().await?.1, output))
        }
    }
}

fn warn(warning: &str) {
    eprintln!("warning: {warning}");
}

fn warn_of_left_out_databases(names: &[String]) {
    for name in names {
        warn(&format!("database {name} is left out, because it was a branch that was still being filled"));
    }
}

/// Shows the time of its source at which a standby was promoted.
fn render_promotion(state: &StandbyState, output: Output) -> String {
    let fields = [
        ("time", json!(unix_time_text(state.position_unix_ms))),
        ("timestamp", json!(Timestamp(state.position).to_string())),
        ("outcome", json!("promoted")),
    ];
    render_fields(fields, output)
}

/// Makes a standby writable.
pub async fn promote(options: PromoteOptions) -> anyhow::Result<String> {
    let nodes = discover_nodes(&options.remote).await?;
    let source = LogSource { place: options.from, key: options.key.source()? };
    let allowances = Allowances { misplaced: options.allow_misplaced, loss: options.allow_loss, unencrypted: false };
    let response = promotion::promote(&nodes, source, allowances, &warn).await?;

    warn_of_left_out_databases(&response.left_out_databases);
    for transaction in &response.lost_transactions {
        warn(&format!("{transaction} is lost: end it with ROLLBACK PREPARED"));
    }
    eprintln!("note: keep the old source from starting again: it would take commits too");
    note_missing_schedule();
    Ok(render_promotion(&response.state.unwrap_or_default(), options.output))
}

/// Keeps a standby up to date until it is promoted.
async fn follow(options: RestoreOptions) -> anyhow::Result<String> {
    let storage = Storage::open(&options.source.from, false, options.key.source()?).await?;
    let nodes = discover_nodes(&options.remote).await?;
    let allowances =
        Allowances { misplaced: options.allow_misplaced, unencrypted: options.allow_unencrypted, loss: false };
    let state = LogApplier::new(&nodes, &storage, allowances, &warn).follow().await?;
    Ok(render_promotion(&state, options.output))
}

fn note_missing_schedule() {
    eprintln!("note: this cluster has not inherited a backup schedule: set one with a new place");
}

fn note_paused_jobs(resume_statement: &str, cluster_version: u32) {
    if cluster_version < Feature::PausedJobs.since() {
        eprintln!("note: ttl_pause is set on each table with TTL, and no subscription runs");
        eprintln!("note: cron jobs rest only while cron.launch_active_jobs is off, until the upgrade is finalized");
        return;
    }
    eprintln!("note: any cron jobs and row-level TTL are paused, and no subscription runs");
    eprintln!("note: to resume the jobs: {resume_statement};");
}

/// Restores one database, or some of its tables.
async fn restore_part(
    nodes: &Nodes,
    point: &RestorePoint<'_>,
    names: &Names,
    cluster_version: u32,
) -> anyhow::Result<()> {
    anyhow::ensure!(names.tables.len() < 2 || names.new_name.is_empty(), "--as needs a single --table");
    anyhow::ensure!(
        names.tables.is_empty() || cluster_version >= Feature::Flashback.since(),
        "--table needs a cluster whose upgrade is finalized"
    );

    let outcome = backup::database::restore_database(nodes, point, names).await?;
    outcome.warnings.iter().for_each(|warning| warn(warning));
    outcome.notices.iter().for_each(|notice| eprintln!("note: {notice}"));
    if names.tables.is_empty() {
        note_paused_jobs(&catalog::job_pause::resume_statement(&names.new_name), cluster_version);
    }
    Ok(())
}

/// Restores a cluster, a database or tables. Nothing is changed before all files have been checked.
pub async fn restore(options: RestoreOptions) -> anyhow::Result<String> {
    if options.follow {
        return follow(options).await;
    }
    if matches!(options.source.to_time, Some(PastTime::Ago(_))) {
        check_own_clock(&discover_nodes(&options.remote).await?).await?;
    }

    let (storage, ts) = options.source.open(&options.key).await?;
    let nodes = discover_nodes(&options.remote).await?;
    let plan = match options.source.id {
        Some(id) => RestorePlan::choose(&storage, Some(id), ts).await?,
        None => RestorePlan::choose_intact(&storage, ts, &warn).await?,
    };
    let point = RestorePoint::open(&storage, &plan).await?;
    backup::restore::check_target(&nodes, &point, options.allow_unencrypted).await?;
    if options.database.is_none() && !options.allow_loss {
        backup::restore::check_has_all_databases(&point)?;
    }

    let cluster_version = nodes.cluster_version().await?;
    let outcome = match options.database {
        Some(database) => {
            let names = Names {
                into: options.into.unwrap_or_else(|| database.clone()),
                database,
                new_name: options.new_name.unwrap_or_default(),
                tables: options.tables,
                replaces: options.replace,
                allows_misplaced: options.allow_misplaced,
            };
            restore_part(&nodes, &point, &names, cluster_version).await?;
            "restored"
        }
        None => match backup::restore(&nodes, &point, options.allow_misplaced, None).await? {
            Some(left_out_databases) => {
                warn_of_left_out_databases(&left_out_databases);
                note_paused_jobs("SELECT flaredb.resume_jobs()", cluster_version);
                note_missing_schedule();
                "restored"
            }
            None => "restored before, nothing was changed",
        },
    };
    Ok(render_restore_outcome(&plan, outcome, options.output))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shown_time_can_be_given_back() {
        let ts = Timestamp::new(1_798_761_600_123, 0);
        for text in [time_text(ts, &ClockHistory::default()), "2027-01-01 01:00:00.123+01".to_owned()] {
            assert_eq!(parse_time(&text), Ok(PastTime::UnixUs(ts.physical_us())), "{text}");
        }
        assert_eq!(parse_time(&ts.to_string()), Ok(PastTime::Timestamp(ts)));
        assert!(parse_time("-10min").is_ok() && parse_time("soon").is_err());
    }

    #[test]
    fn a_time_needs_its_zone() {
        for text in ["2027-01-01 01:00:00", "2027-01-01T01:00:00", "2027-01-01"] {
            assert!(parse_time(text).unwrap_err().contains("no zone"), "{text}");
        }
        assert_eq!(parse_time("2027-01-01 01:00 Europe/Vienna").unwrap(), parse_time("2027-01-01 00:00 UTC").unwrap());
    }
}
