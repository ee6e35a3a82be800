//! Sends the replica placement rules to PD, and with them the cluster's settings. Places new storage.
//!
//! The gateway that commits a schema change sends the rules before it answers the client. It may die before that, so
//! every gateway also resends the newest rules periodically. All parts of the rules are read at one snapshot, and PD keeps
//! those of the latest.
//!
//! PD moves a region only after it has heard of its policy. So a statement that makes storage for a table with constraints
//! waits for that, while the storage is still empty:
//!
//! ```text
//!   placement note ──► rules to PD ──► PD splits and moves the empty regions ──► the first row
//! ```

use std::time::Duration;

use catalog::{
    error::{SqlError, SqlResult, SqlState},
    garbage::Garbage,
    snapshot::placement::{StorageConstraints, constrained_ranges},
    store::{self, placement_notes},
};
use futures::{FutureExt, future::BoxFuture};
use prost::Message;
use proto::{
    KeyRange,
    placement::{LabelSelector, MIXED_POLICIES, RULES_BYTES_MAX},
    version::Feature,
    wire::{self, RegionStatus, Store, StoreState},
};

use super::Gateway;

/// How long a statement waits for PD to place one range of keys.
const PLACEMENT_LIMIT: Duration = Duration::from_secs(60);
/// How often it asks meanwhile.
const PLACEMENT_POLL: Duration = Duration::from_millis(100);
/// More regions than new storage can have: SPLIT AT adds some before the commit.
const REGIONS_MAX: u32 = 1_000;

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
        let rules = self.read_placement_rules().await?;
        Ok(self.config.pd.set_placement_rules(rules).await?)
    }

    async fn read_placement_rules(&self) -> SqlResult<wire::PlacementRules> {
        let txn = self.client().begin().await?;
        let known = self.known_catalog();
        let loaded;
        let catalog: &catalog::CatalogSnapshot = if known.version == store::version(&txn).await? {
            &known
        } else {
            loaded = store::load_cluster(&txn).await?;
            &loaded
        };

        let settings = catalog.cluster_settings();
        Ok(wire::PlacementRules {
            settings: Some(settings),
            gc_retention_ms: settings.gc_retention_ms.unwrap_or(0),
            read_ts: txn.read_ts_taken().unwrap_or_default().0,
            ..catalog.placement_rules(&placement_notes::read(&txn).await?)?
        })
    }

    /// Like [`Gateway::place_storage`], but returns `false` if the stores are lacking.
    pub async fn try_place_storage(&self, storage: StorageConstraints) -> SqlResult<bool> {
        match self.place_storage(storage).await {
            Err(error) if error.sqlstate == SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE => Ok(false),
            outcome => outcome.map(|()| true),
        }
    }

    /// Brings `storage`, which no commit has published, onto the stores that its constraints allow. It gets a garbage
    /// note, so the caller must publish it or [collect](Gateway::collect) it. Fails with 55000 if the stores are lacking,
    /// and with 54000 if there are too many rules.
    ///
    /// Does nothing before the upgrade is finalized, because an older PD takes only rules of a new catalog version.
    pub fn place_storage(&self, storage: StorageConstraints) -> BoxFuture<'_, SqlResult<()>> {
        async move {
            if storage.is_empty() || !self.config.pd.cluster_version().await?.allows(Feature::PlacedStorage) {
                return Ok(());
            }

            // Dropped storage keeps its rules for the retention, so they pile up while a table is truncated often.
            check_rules_size(&self.read_placement_rules().await?).map_err(|error| {
                error.with_hint("Dropped and truncated tables count too, until `flaredb ctl cluster purge`.")
            })?;

            for storage_id in storage.keys() {
                self.note_garbage(Garbage::Storage(*storage_id)).await?;
            }
            placement_notes::write(self.client(), &storage).await?;
            self.send_placement().await?;

            for (storage_id, constraints) in &storage {
                for range in constrained_ranges(*storage_id) {
                    self.wait_until_placed(&range, constraints).await?;
                }
            }
            Ok(())
        }
        .boxed()
    }

    async fn wait_until_placed(&self, range: &KeyRange, constraints: &str) -> SqlResult<()> {
        let selector: LabelSelector = constraints.parse().map_err(|_| store::corrupt("a table's constraints"))?;
        let deadline = self.config.clock.now() + PLACEMENT_LIMIT;
        loop {
            let regions = self.config.pd.regions(range, REGIONS_MAX).await?;
            let stores = self.config.pd.stores().await?.into_iter().filter_map(|status| status.store);
            let allowed = Vec::from_iter(stores.filter(|store| selector.matches(&store.labels)));
            if !regions.is_empty()
                && regions.iter().all(|region| has_policy(region, constraints) && lies_on(region, &allowed))
            {
                return Ok(());
            }

            let misplaced = regions.iter().find(|region| has_policy(region, constraints) && !lies_on(region, &allowed));
            let policy = misplaced.and_then(|region| region.placement.as_ref()?.policy.as_ref());
            let replicas = policy.map_or(0, |policy| policy.replicas);
            let usable = allowed.iter().filter(|store| can_take_replicas(store)).count();
            if usable < replicas as usize {
                let reason = format!("{replicas} replicas need {replicas} stores, and {usable} are left");
                return Err(not_placed(constraints, &reason));
            }
            if self.config.clock.now() >= deadline {
                let reason = format!("PD has not moved their regions within {} s", PLACEMENT_LIMIT.as_secs());
                return Err(not_placed(constraints, &reason));
            }
            self.config.clock.sleep(PLACEMENT_POLL).await;
        }
    }
}

/// Fails with 54000 if `rules` take more than half of what PD accepts. The rest is room for what a single statement adds,
/// so that PD never refuses the rules, and with them the cluster's settings.
pub fn check_rules_size(rules: &wire::PlacementRules) -> SqlResult<()> {
    let limit = RULES_BYTES_MAX / 2;
    if rules.encoded_len() > limit {
        let message = format!("the placement rules of all tables would take more than {limit} bytes");
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }
    Ok(())
}

/// Returns whether PD applies `constraints` to the whole region.
fn has_policy(status: &RegionStatus, constraints: &str) -> bool {
    let Some(placement) = &status.placement else { return false };
    placement.policy.as_ref().is_some_and(|policy| policy.constraints == constraints)
        && !placement.violations.iter().any(|violation| violation == MIXED_POLICIES)
}

/// Returns whether all replicas of the region are on these stores.
fn lies_on(status: &RegionStatus, stores: &[Store]) -> bool {
    let mut peers = status.region.iter().flat_map(|region| &region.peers);
    peers.all(|peer| stores.iter().any(|store| store.id == peer.store_id))
}

fn can_take_replicas(store: &Store) -> bool {
    !matches!(store.state(), StoreState::Down | StoreState::Draining | StoreState::Removed)
}

fn not_placed(constraints: &str, reason: &str) -> SqlError {
    let message = format!("cannot place the table's new rows within the constraints {constraints}: {reason}");
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_hint("Bring back the stores that flaredb.stores shows as missing, or change the constraints.")
}
