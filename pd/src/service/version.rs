//! Finalizes rolling upgrades: persists a new cluster version when the checks in the `upgrade` module allow it.

use proto::wire::ClusterVersion;

use super::{Answer, RequestError, Service};
use crate::{ClockReading, MetaError, Records, keys, meta, upgrade};

/// Returns the persisted cluster version, or `founded` (the version at cluster creation) if no upgrade has changed it.
pub(super) fn load(durable: &Records, founded: u32) -> Result<ClusterVersion, MetaError> {
    Ok(meta::load(durable, &keys::cluster_version())?.unwrap_or_else(|| ClusterVersion::at(founded)))
}

impl Service {
    /// Starts to finalize a rolling upgrade: raises the target cluster version to the highest that all stores support,
    /// and returns the result. Idempotent.
    pub(super) async fn finalize_upgrade(&self, now: ClockReading) -> Answer<ClusterVersion> {
        let _writer = self.write_lock.lock().await;
        let (before, raised) = {
            let state = self.state.lock();
            let is_reported = |id| state.cluster.is_live(now, id);
            if !state.cluster.has_settled(now) && !state.cluster.member_ids().into_iter().all(is_reported) {
                return Err(RequestError::Busy("a new PD, which waits for the reports of the stores".to_owned()));
            }
            (state.version, upgrade::raise_target(state.version, &state.cluster, now).map_err(RequestError::Refused)?)
        };
        if raised != before {
            self.set_version(raised).await?;
        }
        Ok(raised)
    }

    /// Completes a rolling upgrade: activates the new cluster version, once every store has persisted it.
    pub(super) async fn activate_version(&self) -> Result<(), MetaError> {
        let activated = || {
            let state = self.state.lock();
            upgrade::activate(state.version, &state.cluster)
        };
        if activated().is_none() {
            return Ok(());
        }
        let _writer = self.write_lock.lock().await;
        match activated() {
            Some(version) => self.set_version(version).await,
            None => Ok(()),
        }
    }

    /// Persists a new cluster version. The caller must hold the `writer` lock.
    async fn set_version(&self, version: ClusterVersion) -> Result<(), MetaError> {
        self.write(vec![meta::put(keys::cluster_version(), &version)]).await?;
        tracing::info!(active = version.active, target = version.target, "the cluster version has changed");
        self.state.lock().version = version;
        Ok(())
    }
}
