//! Restores a whole cluster.

use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use kv::SortedRun;
use platform::clock::on_thread;
use proto::wire::{BeginRestoreRequest, RestoreRequest, StandbyState};
use tools::progress;

use super::{
    Nodes, RestorePoint,
    format::{self, FileEntry},
    nodes::backup_client,
};

/// The number of runs that are loaded concurrently.
const WORKERS: usize = 2;
/// A restore starts a new region after about this many uncompressed bytes: two thirds of the default split size.
const REGION_BYTES: u64 = 64 << 20;
/// The maximum number of split keys in one request.
const BORDERS_AT_ONCE: usize = 64;
/// How long a node may take to place the empty regions of all tables that have constraints.
const PLACEMENT_LIMIT: Duration = Duration::from_secs(3600);

/// Fails if the cluster cannot read the formats of `point`. Without `allows_unencrypted`, also fails if it would store
/// the rows of an encrypted cluster in plain text.
pub async fn check_target(nodes: &Nodes, point: &RestorePoint<'_>, allows_unencrypted: bool) -> anyhow::Result<()> {
    let needed = point.cluster_version();
    let active = nodes.cluster_version().await?;
    ensure!(
        needed <= active,
        "the backup has cluster version {needed}, and the cluster only {active}: upgrade it first"
    );

    ensure!(
        !point.plan().manifest.encrypted_source || nodes.is_encrypted() || allows_unencrypted,
        "the backup is of an encrypted cluster, and this one would store its rows in plain text: start all nodes with a \
         master key, or say --allow-unencrypted"
    );
    Ok(())
}

/// Fails if `point` lacks the rows of a database.
pub fn check_has_all_databases(point: &RestorePoint<'_>) -> anyhow::Result<()> {
    let names = crate::cluster::missing_branches(point.catalog())?;
    ensure!(
        names.is_empty(),
        "the backup lacks these branches, which were not filled at that time: {}\nRestore another time, or say \
         --allow-loss to leave them out",
        names.join(", ")
    );
    Ok(())
}

/// Restores `point` into a new cluster, or resumes doing so. Returns the names of the databases that are left out, or
/// `None` if `point` was already restored there. Without `allows_misplaced`, fails before the first row if the stores for
/// the placement constraints are lacking. With `standby`, the cluster becomes one with that state.
pub async fn restore(
    nodes: &Nodes,
    point: &RestorePoint<'_>,
    allows_misplaced: bool,
    standby: Option<StandbyState>,
) -> anyhow::Result<Option<Vec<String>>> {
    let ts = point.plan().ts.0;
    let request = async |run: SortedRun| {
        anyhow::Ok(RestoreRequest { ts, content: on_thread(move || format::pack(&run)).await?.content, standby: None })
    };
    let catalog = RestoreRequest { standby, ..request(point.catalog().clone()).await? };

    let begin = BeginRestoreRequest { ts, next_id: point.next_id(), allows_misplaced, ..Default::default() };
    let first = BeginRestoreRequest { catalog: catalog.content.clone(), ..begin.clone() };
    let placing = progress::spinner("placing regions");
    let call =
        nodes.call_within(PLACEMENT_LIMIT, None, async |node| backup_client(node).begin_restore(first.clone()).await);
    if call.await?.finished {
        return Ok(None);
    }
    drop(placing);

    for borders in split_keys(&point.plan().manifest.files).chunks(BORDERS_AT_ONCE) {
        let request = BeginRestoreRequest { borders: borders.to_vec(), ..begin.clone() };
        let response =
            nodes.call_with_retry(None, async |node| backup_client(node).begin_restore(request.clone()).await).await?;
        if response.finished {
            return Ok(None);
        }
    }

    let progress = progress::spinner("restoring");
    let load = async |run: SortedRun| {
        let leader = nodes.leader_of(run.first_key().unwrap_or_default()).await?;
        let bytes = run.bytes().len();
        let rows = request(run).await?;
        nodes.call_with_retry(leader, async |node| backup_client(node).restore_rows(rows.clone()).await).await?;
        progress.inc(bytes as u64);
        progress.set_message(format!("{} MiB", progress.position() >> 20));
        anyhow::Ok(())
    };

    // A node accepts a run only if it lies within one of the data ranges.
    let runs = stream::iter(crate::cluster::data_ranges()).flat_map(|range| point.runs(vec![range]));
    runs.map_ok(load).try_buffer_unordered(WORKERS).try_collect::<()>().await?;

    // The catalog comes last, so that no table is visible before all its rows are loaded.
    let response =
        nodes.call_with_retry(None, async |node| backup_client(node).restore_catalog(catalog.clone()).await).await?;
    Ok(Some(response.left_out_databases))
}

fn split_keys(files: &[FileEntry]) -> Vec<Bytes> {
    let mut borders = Vec::new();
    let mut bytes = 0u64;
    for file in files {
        if bytes >= REGION_BYTES {
            borders.push(file.start.clone().into());
            bytes = 0;
        }
        bytes = bytes.saturating_add(file.run_bytes);
    }
    borders
}
