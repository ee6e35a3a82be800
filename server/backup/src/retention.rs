//! Deletes the scheduled backups and the change log that are older than a schedule's retention.
//!
//! Only files from before the oldest kept backup are deleted, and no name is ever used again. A backup in progress
//! reuses only files of the newest finished one, which is always kept. So a node that has lost the schedule without
//! noticing deletes nothing that another node needs.
//!
//! The log also stays for each standby that has not applied it, as long as its log applier renews its marker.

use std::collections::BTreeSet;

use proto::Timestamp;

use super::{
    Storage, format,
    timeline::{self, Span},
};

/// Deletes what is not needed to restore the times from `horizon` on. Backups of `flaredb backup` stay. Deletes nothing
/// if a manifest cannot be read. May be repeated after a failure.
///
/// The markers of standbys that were last renewed before `marker_horizon` no longer keep the log, and are deleted.
pub(crate) async fn prune(storage: &Storage, horizon: Timestamp, marker_horizon: Timestamp) -> anyhow::Result<()> {
    let ids = storage.ids().await?;
    let mut scheduled = Vec::new();
    for id in &ids {
        if storage.manifest(*id).await?.scheduled {
            scheduled.push(Timestamp(*id));
        }
    }

    let Some(oldest) = timeline::oldest_needed_backup(&scheduled, horizon) else { return Ok(()) };
    let (expired, retained): (Vec<u64>, Vec<u64>) =
        ids.into_iter().partition(|id| *id < oldest.0 && scheduled.binary_search(&Timestamp(*id)).is_ok());

    let mut used_paths = BTreeSet::new();
    for id in retained {
        used_paths.extend(storage.manifest(id).await?.all_files().map(|file| file.name.clone()));
    }

    let mut log_horizon = oldest;
    for (path, marker) in storage.standby_markers().await? {
        if marker.renewed_at < marker_horizon.0 {
            storage.delete(vec![path]).await?;
        } else {
            log_horizon = log_horizon.min(Timestamp(marker.position));
        }
    }

    // Manifests go before their files, so that whatever is listed can be restored.
    let (old_log, kept_log): (Vec<Span>, Vec<Span>) =
        storage.list_segments().await?.into_iter().partition(|segment| segment.until < log_horizon);
    storage.delete(expired.into_iter().map(format::manifest_path).collect()).await?;
    storage.delete(old_log.into_iter().map(format::segment_path).collect()).await?;

    let log_start = kept_log.first().map_or(Timestamp::ZERO, |segment| segment.since.min(oldest));
    for (folder, start) in [(format::FILES, oldest), (format::CHANGES, log_start)] {
        let mut paths = storage.list_paths(folder).await?;
        paths.retain(|path| {
            format::file_timestamp(path).is_some_and(|origin| origin < start) && !used_paths.contains(path)
        });
        storage.delete(paths).await?;
    }
    Ok(())
}
