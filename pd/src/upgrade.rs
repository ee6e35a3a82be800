//! Pure functions that decide when a rolling upgrade may raise the cluster version. `proto::version` describes the two
//! phases: raising the target version, and activating it.

use proto::wire::{ClusterVersion, Store};

use crate::{ClockReading, Cluster};

/// The longest time without a heartbeat, in ms, for which a store still counts as running. Stores report once a second.
const SILENCE_MAX_MS: u64 = 2_000;

/// Phase 1 of finalizing an upgrade: returns the cluster version with its target raised to the highest version that all
/// stores support.
///
/// The version is unchanged if no store supports a higher one. The error names the stores that are silent or still run
/// an old release.
pub fn raise_target(version: ClusterVersion, cluster: &Cluster, now: ClockReading) -> Result<ClusterVersion, String> {
    let max_versions = || cluster.members().map(|store| store.reported_build().max_version);
    let lowest = max_versions().min().unwrap_or(0);
    let highest = max_versions().max().unwrap_or(0);
    if highest <= version.target {
        return Ok(version);
    }
    let statuses = cluster.store_statuses(now);
    let is_running = |id| {
        let status = statuses.iter().find(|status| status.store.as_ref().is_some_and(|store| store.id == id));
        cluster.is_live(now, proto::StoreId(id)) && status.is_some_and(|s| !s.stopping && s.silent_ms <= SILENCE_MAX_MS)
    };
    let obstacle = |store: &Store| {
        let build = store.reported_build();
        if !is_running(store.id) {
            return Some(format!("store {} ({}) does not answer: start it or remove it", store.id, store.address));
        }
        (build.max_version <= version.target)
            .then(|| format!("store {} ({}) still runs release {}: upgrade it", store.id, store.address, build.release))
    };
    let obstacles = Vec::from_iter(cluster.members().filter_map(obstacle));
    if !obstacles.is_empty() {
        return Err(format!("the upgrade cannot be finalized: {}", obstacles.join("; ")));
    }
    Ok(ClusterVersion { target: lowest, ..version })
}

/// Phase 2 of finalizing an upgrade: returns the cluster version with its target version activated. Returns `None`
/// until every store has synced that target to disk, or if it is already active.
pub fn activate(version: ClusterVersion, cluster: &Cluster) -> Option<ClusterVersion> {
    let is_synced = |store: &Store| store.synced_version >= version.target;
    (version.active < version.target && cluster.members().all(is_synced)).then(|| ClusterVersion::at(version.target))
}
