//! Sends the replica placement rules to PD, and with them the cluster's settings. Places rows within their
//! constraints.
//!
//! The gateway that commits a schema change sends the rules before it answers the client. It may die before that, so
//! every gateway also resends the newest rules periodically. All parts of the rules are read at one snapshot, and PD keeps
//! those of the latest.
//!
//! PD moves a region only after it has heard of its policy. So whoever makes constraints apply to some keys has them
//! stored, sends the rules, and [waits](wait) until PD has split and moved the regions:
//!
//! ```text
//!   new storage            placement note ───────► rules to PD ──► wait ──► the first row ──► commit
//!   restore, standby       incoming constraints ─► rules to PD ──► wait ──► the first row ──► commit
//!   ALTER, ATTACH          commit ───────────────► rules to PD ──► wait ──► the answer to the client
//! ```
//!
//! ALTER commits first, because rows that had moved for a change that is rolled back would have left the constraints in
//! force. It also holds no lock while they move.

mod wait;

use std::collections::BTreeSet;

use catalog::{
    CatalogSnapshot,
    error::{SqlError, SqlResult, SqlState},
    garbage::Garbage,
    snapshot::placement::{ConstraintChanges, PlacementNotes, StorageConstraints},
    store::{self, placement_notes},
};
use futures::{FutureExt, future::BoxFuture};
use prost::Message;
use proto::{placement::RULES_BYTES_MAX, version::Feature, wire};

pub use self::wait::{Goal, OnMisplaced};
use super::Gateway;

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
        let (rules, _) = self.read_placement_rules(None).await?;
        Ok(self.config.pd.set_placement_rules(rules).await?)
    }

    /// Returns the current rules, or those that `assumed` changes would lead to, and the notes that they follow from.
    async fn read_placement_rules(
        &self,
        assumed: Option<(&CatalogSnapshot, ConstraintChanges)>,
    ) -> SqlResult<(wire::PlacementRules, PlacementNotes)> {
        let txn = self.client().begin().await?;
        let known = self.known_catalog();
        let loaded;
        let catalog: &CatalogSnapshot = if known.version == store::version(&txn).await? {
            &known
        } else {
            loaded = store::load_cluster(&txn).await?;
            &loaded
        };

        let notes = match assumed {
            Some((changed, incoming)) => PlacementNotes { incoming, ..placement_notes::read(&txn, changed).await? },
            None => placement_notes::read(&txn, catalog).await?,
        };
        let settings = catalog.cluster_settings();
        let rules = wire::PlacementRules {
            settings: Some(settings),
            gc_retention_ms: settings.gc_retention_ms.unwrap_or(0),
            read_ts: txn.read_ts_taken().unwrap_or_default().0,
            ..catalog.placement_rules(&notes)?
        };
        Ok((rules, notes))
    }

    /// Fails with 54000 if there would be too many rules once `storage` has the constraints that the uncommitted catalog
    /// `changed` gives it. Those also cover what its tables had before a TRUNCATE or a rewrite.
    pub async fn check_rules_for(&self, changed: &CatalogSnapshot, storage: StorageConstraints) -> SqlResult<()> {
        let changes = ConstraintChanges { cluster: None, storage };
        let (rules, _) = self.read_placement_rules(Some((changed, changes))).await?;
        check_rules_size(&rules)
    }

    /// An older PD takes only the rules of a new catalog version, so notes need a finalized upgrade.
    async fn has_placement_notes(&self) -> SqlResult<bool> {
        Ok(self.config.pd.cluster_version().await?.allows(Feature::PlacedStorage))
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
    /// and with 54000 if there are too many rules. Does nothing before the upgrade is finalized.
    pub fn place_storage(&self, storage: StorageConstraints) -> BoxFuture<'_, SqlResult<()>> {
        self.place_storage_or(storage, OnMisplaced::Fail)
    }

    /// Like [`Gateway::place_storage`], with a choice of what happens if the stores are lacking.
    pub fn place_storage_or(
        &self,
        storage: StorageConstraints,
        on_misplaced: OnMisplaced,
    ) -> BoxFuture<'_, SqlResult<()>> {
        async move {
            if storage.is_empty() || !self.has_placement_notes().await? {
                return Ok(());
            }

            let (rules, _) = self.read_placement_rules(None).await?;
            check_rules_size(&rules)?;

            for storage_id in storage.keys() {
                self.note_garbage(Garbage::Storage(*storage_id)).await?;
            }
            placement_notes::write(self.client(), &storage).await?;

            let goal = Goal { cluster: None, storage_ids: storage.into_keys().collect(), holds_locks: true };
            self.await_placement(goal, on_misplaced).await
        }
        .boxed()
    }

    /// Brings the regions into the constraints of a catalog that a restore or a standby is about to commit. Fails with
    /// 55000 if they cannot be placed. Does nothing before the upgrade is finalized.
    pub fn place_incoming(
        &self,
        changes: ConstraintChanges,
        on_misplaced: OnMisplaced,
    ) -> BoxFuture<'_, SqlResult<()>> {
        async move {
            if changes.is_empty() || !self.has_placement_notes().await? {
                return Ok(());
            }

            placement_notes::write_incoming(self.client(), &changes).await?;
            let storage_ids = changes.storage.into_keys().collect();
            let goal = Goal { cluster: changes.cluster, storage_ids, holds_locks: false };
            self.await_placement(goal, on_misplaced).await
        }
        .boxed()
    }

    /// Fails with 55000 if too few of the cluster's stores, running or not, have the labels for one of the constraints.
    pub async fn check_labels(&self, changes: &ConstraintChanges) -> SqlResult<()> {
        if changes.is_empty() {
            return Ok(());
        }

        let stores = wait::stores(&*self.config.pd).await?;
        let all = BTreeSet::from_iter(changes.cluster.iter().chain(changes.storage.values()));
        all.into_iter().try_for_each(|constraints| wait::check_labels(constraints, &stores))
    }

    /// Sends PD the current rules, and waits until the rows of `goal` lie within their constraints, those of the tables'
    /// former storage too. Fails with 55000 if the stores are lacking, or if PD has stopped moving replicas.
    pub fn await_placement(&self, mut goal: Goal, on_misplaced: OnMisplaced) -> BoxFuture<'_, SqlResult<()>> {
        async move {
            let (rules, notes) = self.read_placement_rules(None).await?;
            self.config.pd.set_placement_rules(rules).await?;

            for (former, successor) in notes.successors {
                if goal.storage_ids.contains(&successor) {
                    goal.storage_ids.insert(former);
                }
            }
            wait::until_placed(&self.config, &goal, on_misplaced).await
        }
        .boxed()
    }
}

/// Adds the ways on to the error of a restore or a standby that cannot place its rows.
pub fn with_restore_hint(error: SqlError) -> SqlError {
    if error.sqlstate != SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE {
        return error;
    }
    error.with_hint(
        "Start the nodes that the constraints need, with their --labels, and repeat the command. \
         Or add --allow-misplaced, which lets rows lie on any store.",
    )
}

/// Fails with 54000 if `rules` take more than half of what PD accepts. The rest is room for what a single statement adds,
/// so that PD never refuses the rules, and with them the cluster's settings.
pub fn check_rules_size(rules: &wire::PlacementRules) -> SqlResult<()> {
    let limit = RULES_BYTES_MAX / 2;
    if rules.encoded_len() > limit {
        let message = format!("the placement rules of all tables would take more than {limit} bytes");
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
            .with_hint("Dropped and truncated tables count too, until `flaredb ctl cluster purge`."));
    }
    Ok(())
}
