//! Takes a backup: exports the cluster's key ranges at one snapshot, and writes the files and the manifest.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    time::Duration,
};

use anyhow::{Context, ensure};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, future::join_all, stream};
use kv::{Clock, MonotonicClock};
use platform::clock::SystemClock;
use proto::{
    KeyRange, Timestamp,
    version::Feature,
    wire::{ActivityRequest, BackupFile, BackupSnapshot, BeginBackupRequest, BeginBackupResponse, ExportRequest},
};
use tokio::time::timeout;
use tools::progress::{self, ProgressBar};

use super::{
    Nodes, Storage,
    format::{self, FORMAT, FileEntry, Manifest},
    nodes::backup_client,
};

/// The number of key ranges that are exported concurrently.
const WORKERS: usize = 2;
/// Throttles a backup while SQL clients are busy: after each export call, the worker sleeps for the call's duration
/// times this factor.
const REST_FACTOR: u32 = 9;
/// For throttling, the duration of an export call is capped at this value. A longer call was probably waiting for a
/// lock or an election, which is no reason to sleep longer.
const WORK_MAX: Duration = Duration::from_millis(400);
/// The interval between checks of the SQL clients' activity.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// A node's SQL clients count as busy, which slows the backup down, if they ran at least this many statements between
/// two checks.
const BUSY_STATEMENTS: u64 = 25;
/// How often a backup renews its snapshot's protection from garbage collection. The protection lasts six times as long.
const RENEW_EVERY: Duration = Duration::from_secs(crate::cluster::SNAPSHOT_TERM.as_secs() / 6);
/// The timeout for asking one node to keep protecting the backup's snapshot from garbage collection. A slower node is
/// skipped.
const RENEW_PATIENCE: Duration = Duration::from_secs(3);
/// In a bucket, a backup by hand shares no file that is older than this. A lifecycle rule may be about to take it.
const MAX_SHARED_AGE: Duration = Duration::from_secs(7 * 24 * 3600);
/// How long a failed backup tries to delete its files.
const CLEAN_UP_PATIENCE: Duration = Duration::from_secs(30);
/// How often a data file is tried, each time under a new name.
const PUT_ATTEMPTS: u32 = 3;

/// Who takes a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trigger {
    /// An operator, with `flaredb backup`.
    Command {
        /// Whether the backup is not throttled while SQL clients are busy.
        full_speed: bool,
    },
    /// The cluster's schedule.
    Schedule {
        /// For how long it keeps backups. In a bucket, older files are not shared.
        retention: Duration,
    },
}

struct BackupJob<'a> {
    nodes: &'a Nodes,
    storage: &'a Storage,
    trigger: Trigger,
    snapshot: BackupSnapshot,
    /// The id of the previous backup.
    previous_id: Option<u64>,
    /// The names of the previous backup's files that may be shared, by their checksums.
    earlier_files: BTreeMap<Vec<u8>, String>,
    /// The paths of all files that this backup has tried to write.
    new_paths: RefCell<Vec<String>>,
    is_cluster_busy: Cell<bool>,
    bytes_written: Cell<u64>,
}

/// Backs the cluster up. Returns the manifest and the bytes newly written.
pub async fn take(nodes: &Nodes, storage: &Storage, trigger: Trigger) -> anyhow::Result<(Manifest, u64)> {
    storage.check_cluster(nodes.cluster_id).await?;
    storage.renew_key().await?;

    // A manifest of a version that this build cannot read fails the backup: the location could be neither listed nor pruned.
    let previous = storage.newest_manifest().await?.filter(|manifest| manifest.cluster == nodes.cluster_id);
    let borders = file_boundaries(nodes, previous.as_ref()).await?;
    let log_end = storage.log_end().await?;

    let response =
        nodes.call_with_retry(None, async |node| backup_client(node).begin_backup(BeginBackupRequest {}).await).await?;
    let snapshot = response.snapshot.context("the node has named no snapshot")?;
    // After an unsafe recovery with a late clock, a restore would apply the old timeline's log to this backup.
    ensure!(snapshot.ts > log_end.0, "the change log in {storage} is ahead of the cluster's clock: try again later");

    let is_shareable =
        |file: &&FileEntry| is_young(file, Timestamp(snapshot.ts), trigger) || !storage.location().is_bucket();
    let earlier_files = previous.iter().flat_map(Manifest::all_files).filter(is_shareable);
    let job = BackupJob {
        nodes,
        storage,
        trigger,
        snapshot,
        previous_id: previous.as_ref().map(|manifest| manifest.id),
        earlier_files: earlier_files.map(|file| (file.sha256.clone(), file.name.clone())).collect(),
        new_paths: RefCell::default(),
        is_cluster_busy: Cell::new(false),
        bytes_written: Cell::new(0),
    };

    let full_speed = trigger == Trigger::Command { full_speed: true };
    let exported = tokio::select! {
        manifest = job.run(response, &borders) => manifest,
        never = job.renew_snapshot() => match never {},
        never = job.monitor_sql_load(), if !full_speed => match never {},
    };
    // If this fails, the snapshot is released two minutes later.
    let release = nodes.call_with_retry(None, async |node| backup_client(node).end_backup(snapshot).await);
    let _ = timeout(RENEW_PATIENCE, release).await;
    if exported.is_err() {
        // The files of failed backups must not fill the location. A schedule's retention deletes those that stay.
        let _ = timeout(CLEAN_UP_PATIENCE, storage.location().delete(job.new_paths.take())).await;
    }

    // The manifest is written last, so that a listed backup has all its files.
    let manifest = exported?;
    storage.put_manifest(&manifest).await?;
    Ok((manifest, job.bytes_written.get()))
}

/// Returns whether a backup at `now` may share `file` in a bucket.
fn is_young(file: &FileEntry, now: Timestamp, trigger: Trigger) -> bool {
    let max_age = match trigger {
        Trigger::Command { .. } => MAX_SHARED_AGE,
        Trigger::Schedule { retention } => retention,
    };
    let written_ms = format::file_timestamp(&file.name).map_or(0, Timestamp::physical_ms);
    Duration::from_millis(now.physical_ms().saturating_sub(written_ms)) <= max_age
}

/// Returns the keys at which to divide the backup into files. They are the same as in the `previous` backup, if there
/// is one, and otherwise the region boundaries.
async fn file_boundaries(nodes: &Nodes, previous: Option<&Manifest>) -> anyhow::Result<BTreeSet<Bytes>> {
    if let Some(previous) = previous {
        return Ok(previous.files.iter().map(|file| file.start.clone().into()).collect());
    }

    let mut borders = BTreeSet::<Bytes>::new();
    loop {
        let border_count = borders.len();
        let page = nodes.regions(borders.last().map_or(&[], |last| last), 0).await?;
        borders.extend(
            page.into_iter().filter_map(|status| Some(proto::Region::try_from(status.region?).ok()?.range.start)),
        );
        if borders.len() == border_count {
            return Ok(borders);
        }
    }
}

impl BackupJob<'_> {
    async fn run(&self, response: BeginBackupResponse, borders: &BTreeSet<Bytes>) -> anyhow::Result<Manifest> {
        let catalog = self.store_file(&[], response.catalog.context("the node has sent no catalog")?).await?;
        let pieces =
            Vec::from_iter(response.ranges.into_iter().flat_map(|range| KeyRange::from(range).cut_at(borders)));

        let progress = match self.trigger {
            Trigger::Command { .. } => progress::bar("backing up", pieces.len(), "ranges"),
            Trigger::Schedule { .. } => ProgressBar::hidden(),
        };
        let exports = stream::iter(pieces).map(|piece| self.export_range(piece)).buffer_unordered(WORKERS);
        let mut files: Vec<FileEntry> = exports.inspect(|_| progress.inc(1)).try_concat().await?;
        files.sort_by(|a, b| a.start.cmp(&b.start));

        // A renewal proves that no unsafe recovery has changed the snapshot during the export.
        self.nodes.call_with_retry(None, async |node| backup_client(node).renew_backup(self.snapshot).await).await?;
        if let Some(id) = self.previous_id {
            let message = "a schedule has deleted the previous backup, whose files this one shares: take it again";
            ensure!(self.storage.ids().await?.contains(&id), message);
        }

        let stored = BTreeSet::from_iter(self.storage.location().paths(format::FILES).await?);
        if let Some(file) = files.iter().chain([&catalog]).find(|file| !stored.contains(&file.name)) {
            anyhow::bail!("{} has vanished during the backup: take it again", file.name);
        }

        let cluster_version = self.nodes.cluster_version().await?;
        Ok(Manifest {
            format: FORMAT,
            id: self.snapshot.ts,
            cluster: self.nodes.cluster_id,
            next_id: response.next_id,
            catalog,
            files,
            cluster_version,
            scheduled: matches!(self.trigger, Trigger::Schedule { .. }),
            encrypted_source: self.nodes.has_encrypted_store() && cluster_version >= Feature::EncryptedSource.since(),
            clock_history: self.nodes.cluster_time().await?.1,
        })
    }

    async fn export_range(&self, mut range: KeyRange) -> anyhow::Result<Vec<FileEntry>> {
        let mut files = Vec::new();
        while !range.start.is_empty() {
            let leader = self.nodes.leader_of(&range.start).await?;
            let started_at = SystemClock.now();
            let request = ExportRequest { ts: self.snapshot.ts, range: Some((&range).into()) };
            let exported = self
                .nodes
                .call_with_retry(leader, async |node| backup_client(node).export(request.clone()).await)
                .await?;
            let file = exported.file.context("the node has sent no file")?;
            let work = SystemClock.now().since(started_at);

            if file.rows > 0 {
                files.push(self.store_file(&range.start, file).await?);
            }

            if self.is_cluster_busy.get() {
                SystemClock.sleep(work.min(WORK_MAX) * REST_FACTOR).await;
            }
            range.start = exported.resume_key;
        }
        Ok(files)
    }

    /// Stores a file, unless the previous backup has the same and that can be read.
    async fn store_file(&self, start: &[u8], file: BackupFile) -> anyhow::Result<FileEntry> {
        let mut entry = FileEntry::of(start, &file, String::new());
        if let Some(name) = self.earlier_files.get(&entry.sha256) {
            entry.name.clone_from(name);
            if self.storage.read_file(&entry).await.is_ok() {
                return Ok(entry);
            }
        }

        let mut attempts = 1;
        entry.name = self.new_path();
        while let Err(error) = self.storage.put(&entry.name, file.content.clone()).await {
            if attempts == PUT_ATTEMPTS {
                return Err(error);
            }
            attempts += 1;
            entry.name = self.new_path();
        }
        self.bytes_written.update(|before| before + entry.bytes);
        Ok(entry)
    }

    fn new_path(&self) -> String {
        let mut paths = self.new_paths.borrow_mut();
        let path = format::file_path(self.snapshot.ts, paths.len() as u64);
        paths.push(path.clone());
        path
    }

    /// Keeps renewing the backup snapshot's protection from garbage collection. It renews on every node, so that the
    /// protection survives the failure of any one.
    async fn renew_snapshot(&self) -> Infallible {
        loop {
            for mut node in self.nodes.clients() {
                // A failed renewal is harmless here. Only the last renewal has to succeed, which `run` makes just
                // before it writes the manifest.
                let _ = timeout(RENEW_PATIENCE, node.renew_backup(self.snapshot)).await;
            }
            SystemClock.sleep(RENEW_EVERY).await;
        }
    }

    async fn monitor_sql_load(&self) -> Infallible {
        let mut before = Vec::new();
        loop {
            let counts = join_all(self.nodes.clients().map(|mut node| async move {
                let response = timeout(LOOK_EVERY, node.activity(ActivityRequest {})).await.ok()?.ok()?;
                Some(response.into_inner().sql_statements)
            }))
            .await;

            let is_busy = |(now, before): (&Option<u64>, &Option<u64>)| {
                now.zip(*before).is_some_and(|(now, before)| now >= before + BUSY_STATEMENTS)
            };
            self.is_cluster_busy.set(counts.iter().zip(&before).any(is_busy));
            before = counts;

            SystemClock.sleep(LOOK_EVERY).await;
        }
    }
}
