//! Reads back all that a schedule offers to restore, and finds from which backup on that is true.
//!
//! ```text
//!   backups      A            B (damaged)        C
//!   log      ──────────╳──────────────────────────────────► position
//!                      a bad segment             └── offered ──┘
//! ```
//!
//! The log is read backwards up to its first fault, and then the backups behind that. A restore passes over a damaged
//! backup if the log reaches back to an intact one, so only the first intact backup matters for the window.
//! Nothing is remembered between two proofs: a file that comes back restores its times.

use std::collections::BTreeMap;

use futures::{StreamExt, TryStreamExt, stream};
use proto::Timestamp;

use super::{
    Storage,
    format::{self, FileEntry},
    restore_point::{FILES_AT_ONCE, MANIFESTS_AT_ONCE},
    timeline::{self, Span},
};

/// What a location was seen to have.
#[derive(Debug, Default)]
pub(crate) struct Proof {
    /// The oldest intact backup from which the log is intact up to its position.
    pub first_backup: Option<Timestamp>,
    /// The timestamp at which the last gap of the log begins.
    pub gap_since: Option<Timestamp>,
    /// The backups behind the last gap that cannot be restored.
    pub damaged_backups: Vec<u64>,
    /// The first fault that was found.
    pub fault: Option<String>,
}

/// What is wrong with a file of a location that works.
type Fault = String;

/// Reads a file, and once more after a failure. Fails if the whole location does, which says nothing about the file.
async fn attempt<T>(storage: &Storage, read: impl AsyncFn() -> anyhow::Result<T>) -> anyhow::Result<Result<T, Fault>> {
    if let Ok(content) = read().await {
        return Ok(Ok(content));
    }

    let check_location = async || {
        storage.ids().await?;
        storage.check_mounted().await
    };
    check_location().await?;
    match read().await {
        Ok(content) => Ok(Ok(content)),
        Err(error) => check_location().await.map(|()| Err(format!("{error:#}"))),
    }
}

async fn file_fault(storage: &Storage, entry: &FileEntry) -> anyhow::Result<Option<Fault>> {
    Ok(attempt(storage, async || storage.read_file(entry).await).await?.err())
}

/// Returns the first fault of the files of a segment.
async fn changes_fault(storage: &Storage, files: &[FileEntry]) -> anyhow::Result<Option<Fault>> {
    for entry in files {
        if let Some(fault) = file_fault(storage, entry).await? {
            return Ok(Some(fault));
        }
    }
    Ok(None)
}

/// Returns the newest of the ascending `segments` that cannot be read, with its fault.
async fn newest_bad_segment(storage: &Storage, segments: &[Span]) -> anyhow::Result<Option<(Span, Fault)>> {
    let read_manifest = async |span: Span| {
        let manifest = attempt(storage, async || storage.read_segment(span).await).await?;
        anyhow::Ok((span, manifest))
    };
    let read_files = async |(span, manifest): (Span, Result<format::SegmentManifest, Fault>)| {
        let fault = match manifest {
            Ok(manifest) => changes_fault(storage, &manifest.files).await?,
            Err(fault) => Some(fault),
        };
        anyhow::Ok(fault.map(|fault| (span, fault)))
    };

    let manifests = stream::iter(segments.iter().rev().copied()).map(read_manifest).buffered(MANIFESTS_AT_ONCE);
    let mut faults = std::pin::pin!(manifests.map_ok(read_files).try_buffered(FILES_AT_ONCE));
    while let Some(fault) = faults.try_next().await? {
        if fault.is_some() {
            return Ok(fault);
        }
    }
    Ok(None)
}

/// Returns the first fault of the backup `id`. `known` has the outcome for each file that was read so far.
async fn backup_fault(
    storage: &Storage,
    id: u64,
    known: &mut BTreeMap<String, Option<Fault>>,
) -> anyhow::Result<Option<Fault>> {
    let manifest = match attempt(storage, async || storage.manifest(id).await).await? {
        Ok(manifest) => manifest,
        Err(fault) => return Ok(Some(fault)),
    };

    let unread = Vec::from_iter(manifest.all_files().filter(|entry| !known.contains_key(&entry.name)));
    let read = async |entry: &FileEntry| anyhow::Ok((entry.name.clone(), file_fault(storage, entry).await?));
    let outcomes: Vec<_> = stream::iter(unread).map(read).buffered(FILES_AT_ONCE).try_collect().await?;
    known.extend(outcomes);
    Ok(manifest.all_files().find_map(|entry| known[&entry.name].clone()))
}

/// Proves the times up to `position`, to which the log is known to have been written. `expected_backups` are read even
/// if the location does not list them. Fails if the location is unreachable.
pub(crate) async fn prove(storage: &Storage, position: Timestamp, expected_backups: &[u64]) -> anyhow::Result<Proof> {
    storage.check_mounted().await?;
    let mut backups = [&storage.ids().await?[..], expected_backups].concat();
    backups.sort_unstable();
    backups.dedup();
    let log = timeline::unbroken_log(storage.list_segments().await?, position);
    storage.check_mounted().await?;

    let mut proof = Proof { gap_since: log.gap_since, ..Proof::default() };
    let mut start = log.start;
    if let Some((span, fault)) = newest_bad_segment(storage, &log.segments).await? {
        start = span.until;
        proof.gap_since = Some(span.since);
        proof.fault = Some(fault);
    }

    let mut known = BTreeMap::new();
    for id in backups.into_iter().filter(|id| *id >= start.0) {
        match backup_fault(storage, id, &mut known).await? {
            None => _ = proof.first_backup.get_or_insert(Timestamp(id)),
            Some(fault) => {
                proof.damaged_backups.push(id);
                proof.fault.get_or_insert(fault);
            }
        }
    }
    Ok(proof)
}
