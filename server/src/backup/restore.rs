//! Restores a backup into a cluster, or verifies its files without restoring it.

use anyhow::{Context, ensure};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use proto::wire::{BeginRestoreRequest, RestoreRequest};
use tools::progress;

use super::{
    Nodes, Storage,
    format::{
        FileEntry, Manifest, {self},
    },
    nodes::service,
};

/// The number of files processed concurrently.
const WORKERS: usize = 2;
/// A restore starts a new region after about this many uncompressed bytes: two thirds of the default split size.
const REGION_BYTES: u64 = 64 << 20;
/// The maximum number of split keys in one request.
const BORDERS_AT_ONCE: usize = 64;

/// Restores a backup into a new cluster, or resumes doing so. Returns `false` if it was already restored there.
pub async fn restore(nodes: &Nodes, storage: &Storage, manifest: &Manifest) -> anyhow::Result<bool> {
    let (needed, active) = (manifest.cluster_version.unwrap_or(1), nodes.cluster_version().await?);
    ensure!(
        needed <= active,
        "the backup has cluster version {needed}, and the cluster only {active}: upgrade it first"
    );
    let catalog = RestoreRequest { ts: manifest.id, content: storage.file(&manifest.catalog).await? };
    for borders in [&[][..]].into_iter().chain(borders(&manifest.files).chunks(BORDERS_AT_ONCE)) {
        let request = BeginRestoreRequest { ts: manifest.id, next_id: manifest.next_id, borders: borders.to_vec() };
        if nodes.call(None, async |node| service(node).begin_restore(request.clone()).await).await?.finished {
            return Ok(false);
        }
    }
    let load = async |entry: &FileEntry| {
        let request = RestoreRequest { ts: manifest.id, content: storage.file(entry).await? };
        let leader = nodes.leader_of(&entry.start).await?;
        nodes.call(leader, async |node| service(node).restore_rows(request.clone()).await).await.map(drop)
    };
    let progress = progress::bar("restoring", manifest.files.len(), "files");
    let loads = stream::iter(&manifest.files).map(load).buffer_unordered(WORKERS);
    loads.inspect(|_| progress.inc(1)).try_collect::<()>().await?;
    nodes.call(None, async |node| service(node).restore_catalog(catalog.clone()).await).await?;
    Ok(true)
}

fn borders(files: &[FileEntry]) -> Vec<Bytes> {
    let (mut borders, mut bytes) = (Vec::new(), 0u64);
    for file in files {
        if bytes >= REGION_BYTES {
            borders.push(file.start.clone().into());
            bytes = 0;
        }
        bytes = bytes.saturating_add(file.run_bytes);
    }
    borders
}

/// Reads every file of a backup, and checks its checksum, its order and its number of rows. The error names all bad files.
pub async fn verify(storage: &Storage, manifest: &Manifest) -> anyhow::Result<()> {
    let check = async |entry: &FileEntry| {
        let run = format::unpack(&storage.file(entry).await?).with_context(|| entry.path())?;
        ensure!(run.rows().count() as u64 == entry.rows, "{} has not the rows that the manifest says", entry.path());
        Ok(())
    };
    let progress = progress::bar("verifying", manifest.all_files().count(), "files");
    let checked: Vec<anyhow::Result<()>> =
        stream::iter(manifest.all_files()).map(check).buffered(WORKERS).inspect(|_| progress.inc(1)).collect().await;
    let faults = Vec::from_iter(checked.into_iter().filter_map(Result::err).map(|fault| format!("{fault:#}")));
    ensure!(faults.is_empty(), "backup {} cannot be restored:\n{}", manifest.id, faults.join("\n"));
    Ok(())
}
