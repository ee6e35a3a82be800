//! Sends the catalog's placement rules to PD.
//!
//! The gateway that publishes a catalog version sends its rules before its client hears of the commit. It may die in between,
//! so every gateway also sends the newest rules now and then. PD keeps those of the highest version.

use catalog::{CatalogSnapshot, error::SqlResult, store};

use super::Gateway;

impl Gateway {
    /// Sends the placement rules to PD after a catalog change, if the new catalog or the one `before` has any.
    pub(super) async fn announce_placement(&self, before: &CatalogSnapshot) {
        if (self.known_catalog().has_placement() || before.has_placement())
            && let Err(error) = self.send_placement().await
        {
            tracing::warn!(%error, "PD does not have the newest placement rules yet");
        }
    }

    /// Publishes a catalog version that another gateway committed but did not publish, and sends PD the placement
    /// rules.
    pub(super) async fn reconcile_placement(&self) -> SqlResult<()> {
        let committed = store::version(&self.client().begin().await?).await?;
        if committed > self.known_catalog().version {
            self.publish(committed.into()).await?;
        }
        self.send_placement().await
    }

    async fn send_placement(&self) -> SqlResult<()> {
        let rules = self.known_catalog().placement_rules()?;
        Ok(self.config.pd.set_placement_rules(rules).await?)
    }
}
