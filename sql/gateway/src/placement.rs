//! Sends the replica placement rules in the catalog to PD, and with them the retention of the past.
//!
//! The gateway that commits a schema change sends the rules before it answers the client. It may die before that, so
//! every gateway also resends the newest rules periodically. PD keeps the rules of the highest catalog version.

use catalog::{error::SqlResult, store};

use super::{Gateway, past};

impl Gateway {
    /// Sends the replica placement rules to PD after a catalog change. A failure is only logged.
    pub(crate) async fn announce_placement(&self) {
        if let Err(error) = self.send_placement().await {
            tracing::warn!(%error, "PD does not have the newest placement rules yet");
        }
    }

    /// Sends PD the current replica placement rules. If this node's catalog is out of date, first publishes the newest
    /// committed version, in case the node that committed it failed to.
    pub async fn reconcile_placement(&self) -> SqlResult<()> {
        let committed = store::version(&self.client().begin().await?).await?;
        if committed > self.known_catalog().version {
            self.publish(committed.into()).await?;
        }
        self.send_placement().await
    }

    async fn send_placement(&self) -> SqlResult<()> {
        let catalog = self.known_catalog();
        let mut rules = catalog.placement_rules()?;
        rules.gc_retention_ms = past::retention_ms(catalog.roles()).unwrap_or(0);
        Ok(self.config.pd.set_placement_rules(rules).await?)
    }
}
