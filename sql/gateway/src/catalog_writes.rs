//! Allocates the ids of new objects, writes new versions of the catalog, and publishes them to all gateways.

use std::{sync::Arc, time::Duration};

use catalog::{
    CatalogSnapshot,
    changes::CatalogChanges,
    error::{SqlResult, SqlState, sql_error},
    journal::Version,
    store,
    table_locks::SessionId,
};
use futures::{FutureExt, future::BoxFuture};

use crate::Gateway;

/// How long DDL waits for all gateways to adopt its catalog version before it reports the delay to the client.
const PUBLISH_PATIENCE: Duration = Duration::from_secs(60);

/// Pause between attempts to have PD publish a catalog version to all gateways.
const PUBLISH_PAUSE: Duration = Duration::from_millis(100);

impl Gateway {
    /// Allocates `count` consecutive oids that are free in `catalog`, the caller's view of its database, and returns
    /// the first.
    pub async fn new_oids(&self, catalog: &CatalogSnapshot, count: u32) -> SqlResult<u32> {
        self.check_not_standby("a schema change")?;
        let committed = self.catalog.get().and_then(|leased| leased.loaded(catalog.database_id()));
        self.id_allocators.oids.take(self.client(), catalog, committed.as_deref().unwrap_or(catalog), count).await
    }

    /// Allocates the oid for a new index of the table with this storage id. The oid is part of the index's keys, so it
    /// is not that of a dropped index whose entries await their deletion.
    pub async fn new_index_oid(&self, catalog: &CatalogSnapshot, storage_id: u64) -> SqlResult<u32> {
        loop {
            let oid = self.new_oids(catalog, 1).await?;
            let entries = catalog::garbage::Garbage::Index(storage_id, oid);
            if entries.is_temporary() || !entries.has_note(&self.client().begin().await?).await? {
                return Ok(oid);
            }
        }
    }

    /// Allocates `count` consecutive storage ids, which no one has had before, and returns the first.
    pub async fn new_storage_ids(&self, count: u64) -> SqlResult<u64> {
        self.check_not_standby("a schema change")?;
        self.id_allocators.storage_ids.take(self.client(), count).await
    }

    /// Writes catalog changes in `txn`, and returns the catalog version to publish after the commit. `locks` names a
    /// session and tables; the same commit releases the session's DDL locks on them.
    pub async fn write_catalog(
        &self,
        txn: &kv::Txn,
        changes: &CatalogChanges,
        locks: Option<(SessionId, Vec<catalog::RelationId>)>,
    ) -> SqlResult<Version> {
        self.check_not_standby("a schema change")?;
        self.check_cluster_version(&changes.gated_features()).await?;
        let catalog = self.leased_catalog()?.load_at_cluster_version(changes.database).await?;
        store::write((self.client(), txn), &catalog, changes, locks).await
    }

    /// Fails with 55000 if the cluster version does not allow one of the features yet.
    pub async fn check_cluster_version(&self, features: &[proto::version::Feature]) -> SqlResult<()> {
        if features.iter().all(|feature| self.config.pd.known_cluster_version().allows(*feature)) {
            return Ok(());
        }
        let version = self.config.pd.cluster_version().await?;
        let Some(feature) = features.iter().find(|feature| !version.allows(**feature)) else { return Ok(()) };
        Err(sql_error!(
            OBJECT_NOT_IN_PREREQUISITE_STATE,
            "{} needs cluster version {}",
            feature.name(),
            feature.since()
        )
        .with_detail(format!("The cluster is at version {}.", version.active))
        .with_hint("Upgrade all nodes, then run `flaredb ctl cluster finalize-upgrade`."))
    }

    /// Asks PD to publish a committed catalog version, and waits until every live gateway uses it, including this one.
    /// Fails if the publication is not confirmed in time.
    pub async fn publish(&self, version: Version) -> SqlResult<()> {
        let Version { number: version, entry, database, changes_placement } = version;
        let clock = &self.config.clock;
        let deadline = clock.now() + PUBLISH_PATIENCE;

        loop {
            match self.config.pd.publish_catalog(version, entry.clone()).await {
                Ok(()) => break,
                Err(error) if clock.now() >= deadline => return Err(error.into()),
                Err(error) => {
                    tracing::info!(version, %error, "a catalog version was not published yet");
                    clock.sleep(PUBLISH_PAUSE).await;
                }
            }
        }

        if let Some(catalog) = self.catalog.get() {
            catalog.reached(version).await;
        }
        if changes_placement.unwrap_or_else(|| self.known_catalog().has_placement()) {
            self.announce_placement().boxed().await;
        }

        // The caller goes on with the new catalog, which a large change has left to be read.
        if let Some(catalog) = self.catalog.get().filter(|catalog| catalog.is_loaded(database)) {
            // The change is committed, so a lack of memory fails only the next statement.
            if let Err(error) = catalog.load(database).await
                && error.sqlstate != SqlState::OUT_OF_MEMORY
            {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Publishes the stored catalog version, after a schema change whose outcome its session has not learnt. The read
    /// settles a commit that has left its locks behind. If the cluster stays unavailable, this gives up, and leaves the
    /// version to [`Self::reconcile_placement`].
    pub fn publish_stored_version(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let clock = &self.config.clock;
            let deadline = clock.now() + PUBLISH_PATIENCE;
            while let Err(error) = self.try_publish_stored_version().await {
                if clock.now() >= deadline {
                    tracing::warn!(%error, "a schema change with an unknown outcome was not published yet");
                    return;
                }
                clock.sleep(PUBLISH_PAUSE).await;
            }
        })
    }

    async fn try_publish_stored_version(&self) -> SqlResult<()> {
        let stored = store::version(&self.client().begin().await?).await?;
        // A later version has a publisher of its own. This node may know `stored` from a read, and be the only one.
        if stored < self.known_catalog().version {
            return Ok(());
        }
        self.publish(stored.into()).await
    }
}
