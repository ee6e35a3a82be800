//! A node's SQL service: creates sessions, and runs the maintenance that needs them.

mod caches;
mod connect;
pub(super) mod local;

use std::sync::{Arc, Weak};

use catalog::{error::SqlResult, store::prepared::PreparedRecord};
use futures::future::BoxFuture;
use gateway::{Gateway, garbage::SWEEP_PAUSE};
use kv::Supervise;
use replication::subscription::Connector;

use crate::plan::StatementPlanner;

/// The SQL service of a node: its [`Gateway`], with the plan cache of its sessions.
pub struct SqlNode {
    pub(super) gateway: Arc<Gateway>,
    pub(super) planner: StatementPlanner,
    publisher_connector: Option<Arc<dyn Connector>>,
}

gateway::impl_auto_traits!(Send, Sync for SqlNode { gateway, planner, publisher_connector });

impl SqlNode {
    /// Creates the service, which accepts no sessions until [`SqlNode::start`] has succeeded. `publishers` opens the
    /// connections of subscriptions; without it, no subscription can reach its publisher.
    pub fn new(gateway: Arc<Gateway>, publishers: Option<Arc<dyn Connector>>) -> Arc<Self> {
        executor::routine::install();
        Arc::new(SqlNode { gateway, planner: StatementPlanner::default(), publisher_connector: publishers })
    }

    /// Starts the gateway and the periodic maintenance. After an error it may be called again.
    pub fn start(self: &Arc<Self>) -> BoxFuture<'_, SqlResult<()>> {
        Box::pin(async move {
            self.gateway.start().await?;

            let spawn = &self.gateway.config().spawn;
            let config = self.gateway.config().clone();
            let catalog = Arc::clone(self.gateway.leased_catalog()?);
            let maintain_slots = move || replication::slots::maintenance::run(config.clone(), Arc::clone(&catalog));
            spawn.spawn_restartable("replication slots", maintain_slots);

            let node = Arc::downgrade(self);
            spawn.spawn_restartable_bulk("SQL maintenance", move || maintenance_loop(node.clone()));
            Ok(())
        })
    }

    /// Returns the state that the node's sessions share.
    pub fn gateway(&self) -> &Arc<Gateway> {
        &self.gateway
    }

    /// Returns what opens the connections of subscriptions.
    pub fn publishers(&self) -> Option<&Arc<dyn Connector>> {
        self.publisher_connector.as_ref()
    }

    /// Returns how many times a statement was planned. Running a cached plan does not count.
    pub fn planner_runs(&self) -> u64 {
        self.planner.runs()
    }
}

/// The node's periodic maintenance loop. It drops the temporary tables that dead gateways have
/// left behind, and resends the replica placement rules to PD. It ends when the node is dropped.
async fn maintenance_loop(node: Weak<SqlNode>) {
    while let Some(live_node) = node.upgrade() {
        if let Err(error) = live_node.drop_orphaned_temp_objects().await {
            tracing::warn!(%error, "temporary objects of gateways that are gone were not dropped yet");
        }

        // Do not keep the node alive during the pause.
        let clock = Arc::clone(&live_node.gateway.config().clock);
        drop(live_node);
        clock.sleep(SWEEP_PAUSE).await;

        let Some(live_node) = node.upgrade() else { return };
        if let Err(error) = live_node.gateway.reconcile_placement().await {
            tracing::warn!(%error, "PD may lack the newest placement rules");
        }
        // Listing the live prepared transactions also deletes the records of those that have ended.
        if let Ok(transactions) = live_node.gateway.prepared()
            && let Err(error) = transactions.live(&|_: &PreparedRecord| true).await
        {
            tracing::warn!(%error, "the records of ended prepared transactions were not deleted yet");
        }
        if let Err(error) = live_node.gateway.release_branches().await {
            tracing::warn!(%error, "the snapshots of filled or dropped branches were not released yet");
        }
        if let Err(error) = live_node.gateway.sweep_reserved_pids().await {
            tracing::warn!(%error, "the process ids of sessions that have moved and ended were not freed yet");
        }
    }
}
