//! The state of a cluster at one time, computed from a backup and the change log that follows it.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet, VecDeque},
};

use anyhow::{Context, anyhow, bail, ensure};
use bytes::Bytes;
use futures::{
    StreamExt,
    stream::{self, LocalBoxStream},
};
use kv::{SortedRun, SortedRunBuilder};
use platform::clock::on_thread;
use proto::{KeyRange, Timestamp, clock_history::ClockHistory, wire::LoggedChange};
use table::spill::SpillSpace;
use tools::progress;

use super::{
    Storage,
    format::{self, FileEntry, Manifest, time_text},
    net_changes::{ChangeSorter, NetChanges},
    timeline::{self, CoverageError, Span},
};
use crate::cluster::{LiveKeys, catalog_ranges, permanent_catalog};

/// The number of data files that are read concurrently.
pub(crate) const FILES_AT_ONCE: usize = 2;
/// The number of manifests of log segments that are read concurrently. They are small, and a day has thousands.
pub(crate) const MANIFESTS_AT_ONCE: usize = 16;
/// The memory in which changes are sorted, in bytes. More changes go to temporary files.
pub(crate) const SORT_BYTES: usize = 64 << 20;
/// The target size of the runs of [`RestorePoint::runs`], in bytes.
const RUN_BYTES: usize = 8 << 20;

/// The files from which a time is restored.
pub struct RestorePlan {
    /// The backup that the restore starts from.
    pub manifest: Manifest,
    /// The time to restore.
    pub ts: Timestamp,
    /// The location's clock history, by which times are shown.
    pub clock_history: ClockHistory,
    segments: Vec<Span>,
    /// Whether all files of the backup have just been read.
    is_backup_checked: bool,
}

/// What a restored cluster must allow for.
#[derive(Clone, Copy)]
struct ClusterRequirements {
    next_id: u64,
    cluster_version: u32,
}

/// What a location lists.
struct Inventory {
    backups: Vec<Timestamp>,
    segments: Vec<Span>,
    clock_history: ClockHistory,
}

impl Inventory {
    async fn of(storage: &Storage) -> anyhow::Result<Inventory> {
        let backups = Vec::from_iter(storage.ids().await?.into_iter().map(Timestamp));
        ensure!(!backups.is_empty(), "there is no backup in {storage}");

        // The history only shows times here, so a manifest that is not needed does not stop the restore.
        let clock_history = storage.clock_history().await.unwrap_or_default();
        Ok(Inventory { backups, segments: storage.list_segments().await?, clock_history })
    }

    /// Returns the time that `ts` means: without one, the latest.
    async fn resolve(&self, storage: &Storage, ts: Option<Timestamp>) -> anyhow::Result<Timestamp> {
        let Some(ts) = ts else {
            let ends = self.segments.iter().map(|segment| segment.until).chain(self.backups.iter().copied());
            let latest = ends.max().unwrap_or_default();
            let advice =
                || format!("the latest time is not known; name one up to {} with --to-time", self.text(latest));
            return storage.check_log_ends_at(latest).await.with_context(advice).map(|()| latest);
        };

        // A backup's time is listed in whole milliseconds, and that time means the backup.
        Ok(self.backups.iter().copied().find(|backup| Timestamp::new(backup.physical_ms(), 0) == ts).unwrap_or(ts))
    }

    /// Returns the backups up to `ts`, newest first.
    fn backups_before(&self, ts: Timestamp) -> impl Iterator<Item = Timestamp> {
        self.backups.iter().rev().copied().filter(move |backup| *backup <= ts)
    }

    /// Returns the error for a time that cannot be restored. It names the times that can.
    fn refusal(&self, ts: Timestamp, reason: &str) -> anyhow::Error {
        let log = timeline::merge_spans(self.segments.clone());
        let mut windows = BTreeMap::new();
        for backup in &self.backups {
            windows.entry(timeline::latest_restorable_ts(&log, *backup).unwrap_or(*backup)).or_insert(*backup);
        }

        let describe = |(until, from): (Timestamp, Timestamp)| {
            if until == from {
                format!("the backup of {}", self.text(from))
            } else {
                format!("{} to {}", self.text(format::rounded_up(from)), self.text(until))
            }
        };
        let windows = Vec::from_iter(windows.into_iter().map(describe));
        anyhow!("{} cannot be restored: {reason}\nrestorable: {}", self.text(ts), windows.join(", "))
    }

    fn text(&self, ts: Timestamp) -> String {
        time_text(ts, &self.clock_history)
    }

    /// Returns the segments that bring `backup` forward to `ts`.
    fn segments_between(&self, backup: Timestamp, ts: Timestamp) -> anyhow::Result<Vec<Span>> {
        if backup > ts {
            return Err(self.refusal(ts, &format!("backup {} is younger", backup.0)));
        }

        let chosen = timeline::segments_to_restore(&self.segments, &self.backups, Span { since: backup, until: ts });
        let reason = |shortfall| match shortfall {
            CoverageError::End(end) => format!("no change log follows {}", self.text(end)),
            CoverageError::Gap(gap) => format::gap_text(gap, &self.clock_history),
        };
        chosen.map_err(|shortfall| self.refusal(ts, &reason(shortfall)))
    }

    async fn plan(&self, storage: &Storage, backup: Option<Timestamp>, ts: Timestamp) -> anyhow::Result<RestorePlan> {
        let backup = backup.ok_or_else(|| self.refusal(ts, "the oldest backup is younger"))?;
        let manifest = storage.manifest(backup.0).await?;
        let segments = self.segments_between(backup, ts)?;
        Ok(RestorePlan { manifest, ts, clock_history: self.clock_history.clone(), segments, is_backup_checked: false })
    }
}

impl RestorePlan {
    /// Chooses the files that restore the time `ts` from the backup `id`. Without `id`, the last backup before `ts` is
    /// taken. Without `ts`, the time is that of the backup `id`, or the latest that the location has.
    ///
    /// Fails if the time is not restorable, and then names the times that are.
    pub async fn choose(storage: &Storage, id: Option<u64>, ts: Option<Timestamp>) -> anyhow::Result<Self> {
        let inventory = Inventory::of(storage).await?;
        let id = id.map(Timestamp);
        let ts = inventory.resolve(storage, ts.or(id)).await?;
        inventory.plan(storage, id.or(inventory.backups_before(ts).next()), ts).await
    }

    /// Like [`Self::choose`] without an id, but reads the backup. If that is damaged, an earlier one is taken which the
    /// log brings to the same time, and `warn` is told.
    pub async fn choose_intact(storage: &Storage, ts: Option<Timestamp>, warn: &dyn Fn(&str)) -> anyhow::Result<Self> {
        let inventory = Inventory::of(storage).await?;
        let ts = inventory.resolve(storage, ts).await?;
        let mut faults = BTreeMap::new();
        let mut intact_plan = async |backup: Option<Timestamp>| {
            let plan = inventory.plan(storage, backup, ts).await?;
            plan.check(plan.backup_faults(storage, &mut faults).await)?;
            anyhow::Ok(RestorePlan { is_backup_checked: true, ..plan })
        };

        let mut backups = inventory.backups_before(ts);
        let first_error = match intact_plan(backups.next()).await {
            Ok(plan) => return Ok(plan),
            Err(error) => error,
        };
        for backup in backups.take_while(|backup| inventory.segments_between(*backup, ts).is_ok()) {
            if let Ok(plan) = intact_plan(Some(backup)).await {
                warn(&format!("the restore starts from the earlier backup {}: {first_error:#}", backup.0));
                return Ok(plan);
            }
        }
        Err(first_error)
    }

    /// Returns what is wrong with the backup's files. `known` has the faults of other backups, which may share them.
    async fn backup_faults(&self, storage: &Storage, known: &mut BTreeMap<String, String>) -> Vec<String> {
        let faults_in = |known: &BTreeMap<String, String>| {
            Vec::from_iter(self.manifest.all_files().filter_map(|entry| known.get(&entry.name).cloned()))
        };
        if self.is_backup_checked || !faults_in(known).is_empty() {
            return faults_in(known);
        }

        let progress = progress::bar("verifying the backup", self.manifest.all_files().count(), "files");
        let read = async |entry: &FileEntry| (entry.name.clone(), read_rows(storage, entry).await.err());
        let mut reads = stream::iter(self.manifest.all_files()).map(read).buffered(FILES_AT_ONCE);
        while let Some((name, fault)) = reads.next().await {
            known.extend(fault.map(|fault| (name, format!("{fault:#}"))));
            progress.inc(1);
        }
        faults_in(known)
    }

    /// Fails with all `faults`, if there are any.
    fn check(&self, faults: Vec<String>) -> anyhow::Result<()> {
        let time = time_text(self.ts, &self.clock_history);
        ensure!(
            faults.is_empty(),
            "{time} cannot be restored from backup {}:\n{}",
            self.manifest.id,
            faults.join("\n")
        );
        Ok(())
    }

    /// Reads and checks every file. The error names all bad ones.
    pub async fn verify(&self, storage: &Storage) -> anyhow::Result<()> {
        self.read_all(storage, |_| Ok(())).await.map(drop)
    }

    /// Reads and checks every file, and passes the changes between the backup and the time to `sink`.
    async fn read_all(
        &self,
        storage: &Storage,
        mut sink: impl FnMut(LoggedChange) -> anyhow::Result<()>,
    ) -> anyhow::Result<ClusterRequirements> {
        let Manifest { id, cluster, next_id, cluster_version, .. } = self.manifest;
        let mut requirements = ClusterRequirements { next_id, cluster_version };

        let mut faults = self.backup_faults(storage, &mut BTreeMap::new()).await;
        let mut log_files = Vec::new();
        let mut segments =
            stream::iter(&self.segments).map(|span| storage.read_segment(*span)).buffered(MANIFESTS_AT_ONCE);
        while let Some(segment) = segments.next().await {
            match segment {
                Ok(segment) if segment.cluster != cluster => bail!("backup {id} and the log are of different clusters"),
                Ok(segment) => {
                    requirements.next_id = requirements.next_id.max(segment.next_id);
                    requirements.cluster_version = requirements.cluster_version.max(segment.cluster_version);
                    log_files.extend(segment.files);
                }
                Err(fault) => faults.push(format!("{fault:#}")),
            }
        }

        let progress = progress::bar("verifying the change log", log_files.len(), "files");
        let mut pages = stream::iter(&log_files).map(|entry| read_changes(storage, entry)).buffered(FILES_AT_ONCE);
        while let Some(page) = pages.next().await {
            let is_wanted = |change: &LoggedChange| id < change.commit_ts && change.commit_ts <= self.ts.0;
            match page {
                Ok(page) if faults.is_empty() => page.into_iter().filter(is_wanted).try_for_each(&mut sink)?,
                other => faults.extend(other.err().map(|fault| format!("{fault:#}"))),
            }
            progress.inc(1);
        }

        self.check(faults)?;
        Ok(requirements)
    }
}

/// Reads a file of a backup, and checks its checksum, its order and its number of rows.
async fn read_rows(storage: &Storage, entry: &FileEntry) -> anyhow::Result<SortedRun> {
    let content = storage.read_file(entry).await?;
    let run = on_thread(move || format::unpack(&content)).await.with_context(|| entry.name.clone())?;
    ensure!(run.rows().count() as u64 == entry.rows, "{} has not the rows that the manifest says", entry.name);
    Ok(run)
}

/// Reads a file of the change log, and checks its checksum and its number of changes.
pub(crate) async fn read_changes(storage: &Storage, entry: &FileEntry) -> anyhow::Result<Vec<LoggedChange>> {
    let content = storage.read_file(entry).await?;
    let all = on_thread(move || format::unpack_changes(&content)).await.with_context(|| entry.name.clone())?;
    ensure!(all.len() as u64 == entry.rows, "{} has not the changes that the manifest says", entry.name);
    Ok(all)
}

/// The keys and values of a cluster at one time. All its files have been checked.
pub struct RestorePoint<'a> {
    storage: &'a Storage,
    plan: &'a RestorePlan,
    requirements: ClusterRequirements,
    catalog: SortedRun,
    live_keys: LiveKeys,
    changes: RefCell<NetChanges>,
}

impl<'a> RestorePoint<'a> {
    /// Checks all files of `plan` like [`RestorePlan::verify`], and sorts its changes into temporary files.
    pub async fn open(storage: &'a Storage, plan: &'a RestorePlan) -> anyhow::Result<Self> {
        let mut sorter = ChangeSorter::new(SpillSpace::new(SORT_BYTES, None), SORT_BYTES);
        let requirements = plan.read_all(storage, |change| sorter.push(&change)).await?;
        let mut changes = sorter.finish()?;

        let mut base = read_rows(storage, &plan.manifest.catalog).await?;
        let mut records = SortedRunBuilder::default();
        for range in catalog_ranges() {
            skip_to(&mut base, &range.start);
            changes.apply(&base, &range, |key, value| {
                records.push(key, value);
                true
            })?;
        }

        let catalog = permanent_catalog(records.sort()?.rows())?;
        let live_keys = LiveKeys::of(&catalog)?;
        Ok(RestorePoint { storage, plan, requirements, catalog, live_keys, changes: RefCell::new(changes) })
    }

    /// Returns the files that the state is computed from, and its time.
    pub fn plan(&self) -> &RestorePlan {
        self.plan
    }

    /// Returns a value above all ids that PD had allocated.
    pub fn next_id(&self) -> u64 {
        self.requirements.next_id
    }

    /// Returns the cluster version whose formats the keys and values may use.
    pub fn cluster_version(&self) -> u32 {
        self.requirements.cluster_version
    }

    /// Returns the rows of the catalog's key ranges, without temporary objects.
    pub fn catalog(&self) -> &SortedRun {
        &self.catalog
    }

    /// Streams the keys and values in the sorted and disjoint `ranges`, as runs of bounded size in key order.
    pub fn runs(&self, ranges: Vec<KeyRange>) -> LocalBoxStream<'_, anyhow::Result<SortedRun>> {
        let files = self.plan.manifest.files.iter().map(|file| Bytes::copy_from_slice(&file.start));
        let borders = BTreeSet::from_iter(catalog_ranges().flat_map(|range| [range.start, range.end]).chain(files));
        let pieces = ranges.into_iter().flat_map(|range| range.cut_at(&borders)).collect();

        let reader =
            RunReader { point: self, remaining_ranges: pieces, file_index: None, remaining_rows: SortedRun::default() };
        stream::try_unfold(reader, |mut reader| async move {
            let run = reader.next().await?;
            anyhow::Ok(run.map(|run| (run, reader)))
        })
        .boxed_local()
    }
}

/// Removes the rows before `start` from `run`.
fn skip_to(run: &mut SortedRun, start: &[u8]) {
    if run.first_key().is_some_and(|first| first < start) {
        *run = run.split(|key, _| key < start).1;
    }
}

/// The state of [`RestorePoint::runs`].
struct RunReader<'a> {
    point: &'a RestorePoint<'a>,
    /// The ranges that are left. Each lies within the catalog, or within the range of one file of the backup.
    remaining_ranges: VecDeque<KeyRange>,
    /// The index of the backup's file that was read last.
    file_index: Option<usize>,
    /// The rows of that file that are left.
    remaining_rows: SortedRun,
}

impl RunReader<'_> {
    async fn next(&mut self) -> anyhow::Result<Option<SortedRun>> {
        let point = self.point;
        let catalog = Vec::from_iter(catalog_ranges());
        let mut run = SortedRunBuilder::default();
        while run.bytes() < RUN_BYTES
            && let Some(piece) = self.remaining_ranges.pop_front()
        {
            if catalog.iter().any(|range| range.contains(&piece.start)) {
                for (key, value) in point.catalog.rows().filter(|(key, _)| piece.contains(key)) {
                    run.push(key, value);
                }
                continue;
            }

            let files = &point.plan.manifest.files;
            let file = files.partition_point(|file| file.start[..] <= piece.start[..]).checked_sub(1);
            if let Some(index) = file
                && file != self.file_index
            {
                self.remaining_rows = read_rows(point.storage, &files[index]).await?;
                self.file_index = file;
            }
            skip_to(&mut self.remaining_rows, &piece.start);

            let resume_key = point.changes.borrow_mut().apply(&self.remaining_rows, &piece, |key, value| {
                let has_room = run.bytes() < RUN_BYTES;
                if has_room && point.live_keys.contains(key) {
                    run.push(key, value);
                }
                has_room
            })?;
            if let Some(start) = resume_key {
                self.remaining_ranges.push_front(KeyRange::new(start, piece.end));
            }
        }

        if run.is_empty() {
            return Ok(None);
        }
        Ok(Some(run.sort()?))
    }
}
