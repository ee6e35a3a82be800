//! `ctl unsafe-recover`: recovers regions that have permanently lost their quorum, using a surviving replica. It works
//! on the data directories of stopped nodes, and contacts no running node.

use std::{
    fs::{self, OpenOptions},
    io::Write,
    path::{Path, PathBuf},
    sync::Arc,
    time::UNIX_EPOCH,
};

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use clap::Subcommand;
use kv::Clock;
use node::recovery::{RecoveryOptions, StoppedStore, plan};
use platform::{clock::SystemClock, data_dir::DataDir};
use prost::Message;
use proto::{
    StoreId,
    wire::{RecoveryPlan, RecoverySurvey, Region, Rescue},
};
use raftstore::{
    engine::{
        DamageDetection,
        rocks::{RocksEngine, RocksOptions},
    },
    log::files::FileLog,
};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::{
    encryption_key::EncryptionKeyOptions,
    output::{Output, Table, render_fields},
};

/// The first line of a survey file, which lists the replicas of a stopped store.
const SURVEY_HEAD: &[u8] = b"flaredb survey\n";
/// The first line of a plan file.
const PLAN_HEAD: &[u8] = b"flaredb recovery plan\n";
/// A human-readable record of each recovery, written into the data directory.
const NOTE_FILE: &str = "UNSAFE-RECOVERY.txt";
/// A `--now` that differs from this machine's clock by more than this many ms gets a warning, as it may be mistyped.
const MAX_CLOCK_DIFFERENCE_MS: u64 = 600_000;

const WARNING: &str = "\
WARNING: unsafe recovery gives up what only the lost stores had.
  - Writes that were acknowledged may be missing, halves of transactions among them; constraints and indexes may not fit rows.
  - Writes that were reported as failed or unknown may be there.
  - The lost stores must never run again: together they may be a quorum of the old members, and serve beside the others.
  - Every surviving store of the plan must be stopped while it is carried out, and start only afterwards.
";

#[derive(Debug, Subcommand)]
pub(super) enum UnsafeRecoverCommand {
    /// Writes a survey file that lists the replicas of a stopped node's store. Changes nothing.
    Survey {
        /// The stopped node's data directory.
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
        /// The survey file to write. It has the keys at which regions begin, and is not encrypted.
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
        #[command(flatten)]
        key: EncryptionKeyOptions,
    },
    /// Makes a recovery plan from the files that `survey` wrote on all surviving stores, and shows it. Changes nothing.
    Plan {
        /// The stores that are permanently lost.
        #[arg(long, value_name = "ID,ID", value_delimiter = ',', required = true)]
        lost: Vec<u64>,
        /// Regions to leave as they are.
        #[arg(long, value_name = "ID,ID", value_delimiter = ',')]
        leave: Vec<u64>,
        /// The plan file to write.
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
        /// The files that the `survey` subcommand wrote, one for each surviving store.
        #[arg(value_name = "SURVEY", required = true)]
        surveys: Vec<PathBuf>,
    },
    /// Applies a plan to a stopped node's store; without --yes only shows what it would do. This cannot be undone.
    Apply {
        /// The stopped node's data directory.
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
        /// The file with the recovery plan.
        #[arg(long, value_name = "FILE")]
        plan: PathBuf,
        /// The present time in UTC, such as 2027-01-31T12:00:00Z. Only the store that recovers region 1 needs it, and
        /// only after a reboot. A time in the future expires rows, old versions and backups early.
        #[arg(long, value_name = "TIME", value_parser = parse_unix_ms)]
        now: Option<u64>,
        /// Confirms that data held only by the lost stores is given up.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        key: EncryptionKeyOptions,
    },
}

pub(super) fn run(verb: &UnsafeRecoverCommand, output: Output) -> anyhow::Result<String> {
    match verb {
        UnsafeRecoverCommand::Survey { data_dir, out, key } => write_survey(data_dir, key, out, output),
        UnsafeRecoverCommand::Plan { lost, leave, out, surveys } => make_plan(lost, leave, out, surveys, output),
        UnsafeRecoverCommand::Apply { data_dir, plan, now, yes, key } => apply(data_dir, key, plan, *now, *yes, output),
    }
}

fn parse_unix_ms(text: &str) -> anyhow::Result<u64> {
    let since_epoch = humantime::parse_rfc3339_weak(text)?.duration_since(UNIX_EPOCH)?;
    Ok(u64::try_from(since_epoch.as_millis())?)
}

/// The store of a stopped node, and the lock on its data directory.
struct LockedDataDir {
    store: StoppedStore,
    data_dir: DataDir,
}

fn open(path: &Path, key: &EncryptionKeyOptions) -> anyhow::Result<LockedDataDir> {
    // Checked first, because `DataDir::open` would create a missing directory.
    ensure!(path.join("state").is_dir(), "{} is no data directory of a node", path.display());
    let lock = DataDir::open(path, &proto::wire::Build::current(), key.source()?.as_ref())
        .context("the node must be stopped, and of this release and key")?;

    // Without a ledger, the engines accept whatever they can recover.
    let detection = DamageDetection::default();
    let engine = Arc::new(RocksEngine::open_checked(
        &lock.state(),
        RocksOptions::default(),
        detection.clone(),
        lock.encryption(),
    )?);
    let log = Arc::new(FileLog::open_checked(&lock.log(), detection, lock.encryption())?);
    let store = StoppedStore::look(engine, log).with_context(|| format!("in {}", path.display()))?;
    Ok(LockedDataDir { store, data_dir: lock })
}

fn write_survey(data_dir: &Path, key: &EncryptionKeyOptions, out: &Path, output: Output) -> anyhow::Result<String> {
    let survey = open(data_dir, key)?.store.survey()?;
    write(out, SURVEY_HEAD, &survey)?;

    let fields = [
        ("store", json!(survey.store_id)),
        ("cluster", json!(format!("{:x}", survey.cluster_id))),
        ("replicas", json!(survey.replicas.len())),
        ("known_stores", json!(survey.known_stores)),
        ("file", json!(out.display().to_string())),
    ];
    Ok(render_fields(fields, output))
}

fn make_plan(lost: &[u64], leave: &[u64], out: &Path, surveys: &[PathBuf], output: Output) -> anyhow::Result<String> {
    let surveys =
        surveys.iter().map(|path| read::<RecoverySurvey>(path, SURVEY_HEAD)).collect::<Result<Vec<_>, _>>()?;
    let lost: Vec<_> = lost.iter().map(|id| StoreId(*id)).collect();
    let recovery_options = RecoveryOptions { lost: &lost, leave, plan_id: Uuid::new_v4().as_u64_pair().0 };
    let plan = plan::make(&surveys, &recovery_options).map_err(|refusal| anyhow::anyhow!(refusal))?;
    write(out, PLAN_HEAD, &plan)?;
    print_warnings(&plan);
    Ok(render_plan(&plan, |_| true, output))
}

fn apply(
    data_dir: &Path,
    key: &EncryptionKeyOptions,
    plan: &Path,
    now_ms: Option<u64>,
    yes: bool,
    output: Output,
) -> anyhow::Result<String> {
    let plan: RecoveryPlan = read(plan, PLAN_HEAD)?;
    let opened = open(data_dir, key)?;
    let store = opened.store.survey()?.store_id;
    let here = |rescue: &Rescue| rescue.store_id == store;

    if opened.store.is_done(&plan)? {
        eprintln!("plan {:x} was carried out on store {store} already", plan.plan_id);
        return Ok(render_plan(&plan, here, output));
    }

    let physical_ms = opened.store.physical_ms(&plan, Arc::new(SystemClock), now_ms)?;
    let wall_ms = SystemClock.wall_ms();
    let difference_ms = now_ms.map_or(0, |now_ms| now_ms.abs_diff(wall_ms));
    if difference_ms > MAX_CLOCK_DIFFERENCE_MS {
        eprintln!("WARNING: --now differs from this machine's clock by {} minutes.", difference_ms / 60_000);
    }

    print_warnings(&plan);
    if !yes {
        eprintln!("Nothing was changed on store {store}. With --yes these regions go on with its replicas alone:");
        return Ok(render_plan(&plan, here, output));
    }

    // The plan accepts the loss of synced writes, so the next start must not take that loss for damage.
    opened.data_dir.reset_sync_ledger()?;
    let regions = opened.store.apply(&plan, physical_ms)?;
    let regions: Vec<_> = regions.iter().map(Region::from).collect();
    append_recovery_note(data_dir, &plan, &regions, wall_ms)?;
    eprintln!("Done on store {store}. Carry the plan out on every other surviving store, then start them all.");

    let mut table = Table::new(&["region", "start", "end", "epoch", "peers"]);
    for region in &regions {
        table.row(region_row(region, &[]));
    }
    Ok(table.render(output))
}

fn print_warnings(plan: &RecoveryPlan) {
    eprint!("{WARNING}");
    eprintln!(
        "Plan {:x}: stores {} are lost; {} regions lost their quorum, {} have one and are left alone.",
        plan.plan_id,
        plan.lost_stores.iter().map(u64::to_string).collect::<Vec<_>>().join(", "),
        plan.rescues.len(),
        plan.left_alone
    );
    for hole in &plan.holes {
        eprintln!(
            "HOLE: no surviving store has a replica of the keys {} .. {}: they stay unavailable, their rows are gone.",
            hex::encode(&hole.start_key),
            hex::encode(&hole.end_key)
        );
    }
}

fn region_row(region: &Region, lost_stores: &[u64]) -> Vec<Value> {
    let range = region.range.clone().unwrap_or_default();
    let lost = |store: u64| if lost_stores.contains(&store) { " lost" } else { "" };
    let peers = Value::from_iter(region.peers.iter().map(|p| format!("{}@s{}{}", p.id, p.store_id, lost(p.store_id))));
    let [start, end] = [range.start_key, range.end_key].map(|key| json!(hex::encode(key)));
    vec![json!(region.id), start, end, json!(epoch(region)), peers]
}

fn epoch(region: &Region) -> String {
    let epoch = region.epoch.unwrap_or_default();
    format!("{}/{}", epoch.conf_ver, epoch.version)
}

fn render_plan(plan: &RecoveryPlan, which: impl Fn(&Rescue) -> bool, output: Output) -> String {
    let mut table = Table::new(&[
        "region",
        "start",
        "end",
        "epoch",
        "peers",
        "survivor_store",
        "applied",
        "last_entry",
        "given_up_on",
        "keeps_only",
    ]);
    for rescue in plan.rescues.iter().filter(|r| which(r)) {
        let mut row = region_row(&rescue.region.clone().unwrap_or_default(), &plan.lost_stores);
        row.extend([
            json!(rescue.store_id),
            json!(rescue.applied_index),
            json!(rescue.last_index),
            json!(rescue.given_up),
            rescue
                .keeps
                .as_ref()
                .map_or(Value::Null, |k| json!(format!("{}..{}", hex::encode(&k.start_key), hex::encode(&k.end_key)))),
        ]);
        table.row(row);
    }
    table.render(output)
}

/// Appends a record of the recovery to `NOTE_FILE`, for administrators. Nodes do not read this file.
fn append_recovery_note(data_dir: &Path, plan: &RecoveryPlan, regions: &[Region], wall_ms: u64) -> anyhow::Result<()> {
    let path = data_dir.join(NOTE_FILE);
    let mut file = OpenOptions::new().create(true).append(true).open(&path)?;
    let lost = plan.lost_stores.iter().map(u64::to_string).collect::<Vec<_>>().join(", ");
    writeln!(file, "{wall_ms} (Unix ms): unsafe recovery by plan {:x}. Lost stores: {lost}.", plan.plan_id)?;
    for region in regions {
        writeln!(file, "  region {} goes on alone here, epoch {}", region.id, epoch(region))?;
    }
    Ok(file.sync_all()?)
}

fn write(path: &Path, head: &[u8], message: &impl Message) -> anyhow::Result<()> {
    let bytes = [head, &message.encode_to_vec()].concat();
    fs::write(path, bytes).with_context(|| format!("{} can't be written", path.display()))
}

fn read<M: Message + Default>(path: &Path, head: &[u8]) -> anyhow::Result<M> {
    let bytes = fs::read(path).with_context(|| format!("{} can't be read", path.display()))?;
    let description = String::from_utf8_lossy(head).trim().to_string();
    let Some(body) = bytes.strip_prefix(head) else { bail!("{} is no {description}", path.display()) };
    M::decode(Bytes::copy_from_slice(body)).with_context(|| format!("{} is a damaged {description}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_say_what_they_are() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("x");
        let survey = RecoverySurvey { store_id: 3, ..RecoverySurvey::default() };

        write(&path, SURVEY_HEAD, &survey).unwrap();
        assert_eq!(read::<RecoverySurvey>(&path, SURVEY_HEAD).unwrap(), survey);

        let refused = format!("{:#}", read::<RecoveryPlan>(&path, PLAN_HEAD).unwrap_err());
        assert!(refused.contains("is no flaredb recovery plan"), "{refused}");

        fs::write(&path, [SURVEY_HEAD, &[0xff; 9]].concat()).unwrap();
        assert!(format!("{:#}", read::<RecoverySurvey>(&path, SURVEY_HEAD).unwrap_err()).contains("damaged"));
    }

    #[test]
    fn what_is_no_data_directory_is_not_made_one() {
        let dir = tempfile::tempdir().unwrap();
        let missing = dir.path().join("nothing");
        assert!(
            open(&missing, &EncryptionKeyOptions::default()).err().unwrap().to_string().contains("no data directory")
        );
        assert!(!missing.exists());
    }
}
