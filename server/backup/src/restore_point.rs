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
}

/// What a restored cluster must allow for.
#[derive(Clone, Copy)]
struct ClusterRequirements {
    next_id: u64,
    cluster_version: u32,
}

/// Describes the times that a location can restore, for an error message.
fn describe_restorable_times(backups: &[Timestamp], segments: &[Span], history: &ClockHistory) -> String {
    let log = timeline::merge_spans(segments.to_vec());
    let mut windows = BTreeMap::new();
    for backup in backups {
        windows.entry(timeline::latest_restorable_ts(&log, *backup).unwrap_or(*backup)).or_insert(*backup);
    }

    let text = |(until, from): (Timestamp, Timestamp)| {
        if until == from {
            format!("the backup of {}", time_text(from, history))
        } else {
            format!("{} to {}", time_text(format::rounded_up(from), history), time_text(until, history))
        }
    };
    format!("restorable: {}", Vec::from_iter(windows.into_iter().map(text)).join(", "))
}

impl RestorePlan {
    /// Chooses the files that restore the time `ts` from the backup `id`. Without `id`, the last backup before `ts` is
    /// taken. Without `ts`, the time is that of the backup `id`, or the latest that the location has.
    ///
    /// Fails if the time is not restorable, and then names the times that are.
    pub async fn choose(storage: &Storage, id: Option<u64>, ts: Option<Timestamp>) -> anyhow::Result<Self> {
        let backups = Vec::from_iter(storage.ids().await?.into_iter().map(Timestamp));
        let newest = *backups.last().with_context(|| format!("there is no backup in {storage}"))?;
        let segments = storage.list_segments().await?;
        let latest = segments.iter().map(|segment| segment.until).fold(newest, Timestamp::max);
        let ts = ts.or(id.map(Timestamp)).unwrap_or(latest);
        // A backup's time is listed in whole milliseconds, and that time means the backup.
        let is_listed_as_ts = |backup: &Timestamp| Timestamp::new(backup.physical_ms(), 0) == ts;
        let ts = backups.iter().copied().find(is_listed_as_ts).unwrap_or(ts);

        // The history only shows times here, so a damaged manifest that is not needed does not stop the restore.
        let clock_history = storage.clock_history().await.unwrap_or_default();
        let text = |ts: Timestamp| time_text(ts, &clock_history);
        let refusal = |reason: String| {
            let restorable = describe_restorable_times(&backups, &segments, &clock_history);
            anyhow!("{} cannot be restored: {reason}\n{restorable}", text(ts))
        };

        let id = id.or(backups.iter().rfind(|backup| **backup <= ts).map(|backup| backup.0));
        let manifest = storage.manifest(id.ok_or_else(|| refusal("the oldest backup is younger".to_owned()))?).await?;
        let since = Timestamp(manifest.id);
        if since > ts {
            return Err(refusal(format!("backup {} is younger", manifest.id)));
        }

        let chosen =
            timeline::segments_to_restore(&segments, &backups, Span { since, until: ts }).map_err(|shortfall| {
                match shortfall {
                    CoverageError::End(end) => refusal(format!("no change log follows {}", text(end))),
                    CoverageError::Gap(gap) => refusal(format!(
                        "the change log has a gap from {} to {}; {} is missing",
                        text(gap.since),
                        text(gap.until),
                        format::segment_path(gap)
                    )),
                }
            })?;
        Ok(RestorePlan { manifest, ts, clock_history, segments: chosen })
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

        let mut faults = Vec::new();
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
                Err(fault) => faults.push(fault),
            }
        }

        let progress = progress::bar("verifying", self.manifest.all_files().count() + log_files.len(), "files");
        let mut runs =
            stream::iter(self.manifest.all_files()).map(|entry| read_rows(storage, entry)).buffered(FILES_AT_ONCE);
        while let Some(run) = runs.next().await {
            faults.extend(run.err());
            progress.inc(1);
        }

        let mut pages = stream::iter(&log_files).map(|entry| read_changes(storage, entry)).buffered(FILES_AT_ONCE);
        while let Some(page) = pages.next().await {
            let is_wanted = |change: &LoggedChange| id < change.commit_ts && change.commit_ts <= self.ts.0;
            match page {
                Ok(page) if faults.is_empty() => page.into_iter().filter(is_wanted).try_for_each(&mut sink)?,
                other => faults.extend(other.err()),
            }
            progress.inc(1);
        }

        let faults = Vec::from_iter(faults.iter().map(|fault| format!("{fault:#}")));
        ensure!(
            faults.is_empty(),
            "{} cannot be restored from backup {id}:\n{}",
            time_text(self.ts, &self.clock_history),
            faults.join("\n")
        );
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
