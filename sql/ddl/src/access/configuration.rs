//! The statements that change the cluster's [configuration](catalog::configuration).

use std::sync::Arc;

use analyzer::ddl::StashChange;
use catalog::{
    access::denied,
    configuration::{Configuration, ConfigurationChange},
    error::SqlResult,
};
use gateway::Gateway;
use proto::version::Feature;

use super::advice_stash;
use crate::PendingDdl;

/// Runs ALTER SYSTEM SET, or RESET if `text` is `None`. Fails with 42501 unless the user is a superuser.
pub(super) async fn set(gateway: &Gateway, pending: &mut PendingDdl, name: &str, text: Option<&str>) -> SqlResult<()> {
    if !pending.catalog.is_superuser() {
        return Err(denied(format!("permission denied to set parameter \"{name}\"")));
    }
    let edited = pending.catalog.configuration().with_parameter(name, text)?;
    stage(gateway, pending, edited).await
}

/// Runs ALTER SYSTEM RESET ALL. Fails with 42501 unless the user is a superuser.
pub(super) async fn reset_all(gateway: &Gateway, pending: &mut PendingDdl) -> SqlResult<()> {
    if !pending.catalog.is_superuser() {
        return Err(denied("permission denied to perform ALTER SYSTEM RESET ALL"));
    }
    let edited = pending.catalog.configuration().with_all_reset();
    stage(gateway, pending, edited).await
}

/// Changes the stash `name`. Fails as [`advice_stash::apply`] does.
pub(super) async fn change_stash(
    gateway: &Gateway,
    pending: &mut PendingDdl,
    name: &str,
    change: &StashChange,
) -> SqlResult<()> {
    let mut stashes = pending.catalog.configuration().advice_stashes().to_vec();
    advice_stash::apply(&pending.catalog, &mut stashes, name, change)?;
    let edited = pending.catalog.configuration().with_advice_stashes(stashes);
    stage(gateway, pending, edited).await
}

/// Makes `edited` the transaction's configuration. Until the upgrade is finalized, it is stored as nodes of cluster
/// version 8 read it. Fails with 55000 if they would not obey it.
async fn stage(gateway: &Gateway, pending: &mut PendingDdl, edited: Configuration) -> SqlResult<()> {
    let before = Arc::clone(pending.catalog.configuration());
    if edited == *before {
        return Ok(());
    }

    let pd = &gateway.config().pd;
    let allows_record = if edited.fits_version_8() {
        pd.known_cluster_version().allows(Feature::ClusterSettings)
            || pd.cluster_version().await?.allows(Feature::ClusterSettings)
    } else {
        gateway.check_cluster_version(&[Feature::ClusterSettings]).await?;
        true
    };

    let base = pending.changes.configuration.take().map_or(before, |earlier| earlier.base);
    let edited = Arc::new(edited);
    Arc::make_mut(&mut pending.catalog).set_configuration(Arc::clone(&edited));
    pending.changes.configuration = Some(ConfigurationChange { base, edited, allows_record });
    Ok(())
}
