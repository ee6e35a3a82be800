//! Deletes the scheduled backups and the change log that are older than a schedule's retention.
//!
//! Only files from before the oldest kept backup are deleted, and no name is ever used again. A backup in progress
//! reuses only files of a finished one, and checks at its end that this is still there. So a node that has lost the
//! schedule without noticing deletes nothing that another node needs.
//!
//! Whatever is still listed keeps its files: a backup of `flaredb backup`, one whose manifest cannot be read, and what the
//! bucket refuses to delete. The log also stays for each standby that has not applied it, as long as its log applier
//! renews its marker.

use std::collections::BTreeSet;

use proto::Timestamp;

use super::{Storage, format, timeline};

/// What a schedule no longer needs.
pub(crate) struct Expiry {
    /// The log and the backups from this one on stay.
    pub oldest_kept: Timestamp,
    /// The first of those backups that is intact.
    pub oldest_intact: Timestamp,
    horizon: Timestamp,
    expired_backups: Vec<Timestamp>,
}

impl Expiry {
    /// Finds the backups that no time from `horizon` on needs. The `damaged` ones restore nothing at present.
    pub async fn find(storage: &Storage, horizon: Timestamp, damaged: &[u64]) -> anyhow::Result<Option<Expiry>> {
        let mut scheduled = Vec::new();
        let mut unreadable = Vec::new();
        for id in storage.ids().await? {
            match storage.manifest(id).await {
                Ok(manifest) if manifest.scheduled => scheduled.push(Timestamp(id)),
                Ok(_) => {}
                Err(_) => unreadable.push(Timestamp(id)),
            }
        }
        Ok(Expiry::of(scheduled, &unreadable, damaged, horizon))
    }

    /// A fault may pass, so it only ever makes more stay.
    fn of(
        mut scheduled: Vec<Timestamp>,
        unreadable: &[Timestamp],
        damaged: &[u64],
        horizon: Timestamp,
    ) -> Option<Expiry> {
        let intact = Vec::from_iter(scheduled.iter().copied().filter(|id| !damaged.contains(&id.0)));
        let oldest_intact = timeline::oldest_needed_backup(&intact, horizon)?;

        let mut all = [&scheduled[..], unreadable].concat();
        all.sort_unstable();
        let oldest_kept = timeline::oldest_needed_backup(&all, horizon)?.min(oldest_intact);

        scheduled.retain(|id| *id < oldest_kept);
        Some(Expiry { oldest_kept, oldest_intact, horizon, expired_backups: scheduled })
    }

    /// Deletes all that it can, and fails if something stays. May be repeated.
    ///
    /// The markers of standbys that were last renewed before `marker_horizon` no longer keep the log, and are deleted.
    pub async fn prune(self, storage: &Storage, marker_horizon: Timestamp) -> anyhow::Result<()> {
        let location = storage.location();
        let outcomes = [
            self.prune_backups(storage).await,
            self.prune_log(storage, marker_horizon).await,
            location.delete(location.paths(format::PROBES).await?).await,
        ];
        outcomes.into_iter().collect()
    }

    async fn prune_backups(&self, storage: &Storage) -> anyhow::Result<()> {
        let location = storage.location();
        let manifests = self.expired_backups.iter().map(|id| format::manifest_path(id.0));
        let manifests_deleted = location.delete(manifests.collect()).await;

        // A manifest that cannot be read may name any file up to its own time.
        let mut used_paths = BTreeSet::new();
        let mut unknown_until = Timestamp::ZERO;
        for id in storage.ids().await? {
            match storage.manifest(id).await {
                Ok(manifest) => used_paths.extend(manifest.all_files().map(|file| file.name.clone())),
                Err(_) => unknown_until = Timestamp(id),
            }
        }

        // A backup by hand that began within the retention may still be running.
        let mut paths = location.paths(format::FILES).await?;
        let is_old = |origin: Timestamp| unknown_until < origin && origin < self.oldest_kept.min(self.horizon);
        paths.retain(|path| format::file_timestamp(path).is_some_and(is_old) && !used_paths.contains(path));
        location.delete(paths).await.and(manifests_deleted)
    }

    async fn prune_log(&self, storage: &Storage, marker_horizon: Timestamp) -> anyhow::Result<()> {
        let location = storage.location();
        let mut log_horizon = self.oldest_kept;
        let mut expired_paths = Vec::new();
        for mut paths in storage.standby_marker_paths().await?.into_values() {
            let Some(newest) = paths.last() else { continue };
            let marker = storage.standby_marker(newest).await?;
            if marker.renewed_at >= marker_horizon.0 {
                log_horizon = log_horizon.min(Timestamp(marker.position));
                paths.pop();
            }
            expired_paths.extend(paths);
        }

        // Manifests go before their files, so that whatever is listed can be restored.
        let old_segments = storage.list_segments().await?.into_iter().filter(|segment| segment.until < log_horizon);
        expired_paths.extend(old_segments.map(format::segment_path));
        let manifests_deleted = location.delete(expired_paths).await;

        let first_segment = storage.list_segments().await?.first().copied();
        let log_start = first_segment.map_or(Timestamp::ZERO, |segment| segment.since.min(self.oldest_kept));
        let mut paths = location.paths(format::CHANGES).await?;
        paths.retain(|path| format::file_timestamp(path).is_some_and(|origin| origin < log_start));
        location.delete(paths).await.and(manifests_deleted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_never_shortens_the_retention() {
        let oldest_kept = |scheduled: &[u64], unreadable: &[u64], damaged: &[u64]| {
            let timestamps = |ids: &[u64]| Vec::from_iter(ids.iter().copied().map(Timestamp));
            Expiry::of(timestamps(scheduled), &timestamps(unreadable), damaged, Timestamp(25)).unwrap().oldest_kept.0
        };
        assert_eq!(oldest_kept(&[10, 20, 30, 40], &[], &[]), 20);
        assert_eq!(oldest_kept(&[10, 20, 30, 40], &[], &[20]), 10);
        assert_eq!(oldest_kept(&[10, 20, 30, 40], &[], &[10, 20, 30]), 20);
        assert_eq!(oldest_kept(&[30, 40], &[20], &[]), 20);
    }
}
