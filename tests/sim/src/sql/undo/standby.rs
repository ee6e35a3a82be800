//! Restores a [`Recording`] into a new cluster, and applies its log. All sessions try each step at once.

use std::{sync::Arc, time::Duration};

use backup::cluster;
use catalog::error::SqlError;
use futures::{StreamExt, stream};
use gateway::{Gateway, placement::OnMisplaced};
use proto::{Timestamp, wire::StandbyState};
use rand::RngExt;

use super::Recording;
use crate::{
    runtime::{Owner, World},
    sql::{SessionActions, SqlClient},
    workload::SessionEnvironment,
};

/// Longer than the retention and the sweep of what the standby has seen dropped.
const PAST_RETENTION: Duration = Duration::from_secs(25);

/// The workload of a standby.
#[derive(Default)]
pub struct StandbyWorkload(pub Arc<Recording>);

impl StandbyWorkload {
    /// Restores the backup, or else applies `count` steps of the log. Returns `None` at its end.
    async fn advance(&self, gateway: &Gateway, count: usize) -> Result<Option<&'static str>, SqlError> {
        let Some(state) = cluster::standby_state(gateway).await?.state else {
            return self.restore(gateway).await.map(|()| Some("restores"));
        };
        let since = Timestamp(state.position);
        let Some((changes, until)) = self.0.net_changes(since, count) else { return Ok(None) };

        let next = StandbyState { position: until.0, ..state };
        cluster::apply_log_step(gateway, since, next, stream::iter([Ok(changes)]).boxed()).await?;
        Ok(Some("steps applied"))
    }

    async fn restore(&self, gateway: &Gateway) -> Result<(), SqlError> {
        let backup = self.0.backup();
        let plan = &backup.plan;
        if cluster::begin_restore(gateway, plan.ts, plan.next_id, &plan.catalog, OnMisplaced::Fail).await? {
            for run in &backup.runs {
                cluster::restore_run(gateway, plan.ts, run.clone()).await?;
            }
        }
        let state =
            StandbyState { source_cluster: 1, position: plan.ts.0, next_id: plan.next_id, ..Default::default() };
        cluster::finish_restore(gateway, plan.ts, &plan.catalog, Some(&state)).await
    }
}

impl SessionActions for StandbyWorkload {
    const PAUSE_MAX: Duration = Duration::from_secs(2);

    async fn prepare(&self, client: &mut SqlClient) -> Result<(), SqlError> {
        client.connection()?.query("SELECT 1").await.map(drop)
    }

    async fn perform(
        &self,
        client: &mut SqlClient,
        environment: &mut SessionEnvironment,
    ) -> Result<&'static str, SqlError> {
        if environment.rng.random_bool(0.5) {
            return client.connection()?.check_sum(&environment.world).await.map(|()| "sums seen on the standby");
        }
        let count = environment.rng.random_range(1..4);
        Ok(self.advance(&Arc::clone(client.gateway()), count).await?.unwrap_or("ends of the log"))
    }

    fn refusal(_: &SqlError) -> &'static str {
        "steps and reads refused"
    }

    async fn judge(&self, client: &mut SqlClient, world: &World) -> Result<Result<(), String>, SqlError> {
        let gateway = Arc::clone(client.gateway());
        while self.advance(&gateway, 8).await?.is_some() {}
        cluster::promote(&gateway, false).await?;
        world.sleep(Owner::Harness, PAST_RETENTION).await;

        let (items, expected) = (client.connection()?.items("").await?, self.0.final_items());
        Ok(if items == expected { Ok(()) } else { Err(format!("the standby has {items:?} for {expected:?}")) })
    }
}
