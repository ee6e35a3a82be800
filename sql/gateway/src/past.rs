//! The cluster's past: the deletion of dropped data once it has expired.
//!
//! ```text
//!   the GC safe point advances ─► find the dropped notes below it ─► publish the catalog ─► delete keys and notes
//! ```
//!
//! Every gateway runs this sweep, and keeps no state but the last safe point. Row locks on the notes divide the work.

use std::{sync::Weak, time::Duration};

use catalog::{
    error::SqlResult,
    store::{self, dropped},
};
use proto::Timestamp;

use crate::{Gateway, branches::service_name, config::GatewayConfig, garbage::BATCH_MAX};

/// How often a gateway asks PD for the GC safe point.
const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// What stands between a purge and its end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PurgeProgress {
    /// The number of tables, indexes and other objects that are still to be deleted.
    pub remaining: usize,
    /// The branches and other services whose safe points hold the purge back.
    pub services: Vec<String>,
}

/// Deletes dropped data whenever the GC safe point has passed its drop. Ends when the gateway is dropped.
pub(crate) async fn sweep_forever(gateway: Weak<Gateway>, config: GatewayConfig) {
    let mut swept_until = Timestamp::ZERO;
    loop {
        config.clock.sleep(POLL_INTERVAL).await;
        let Some(gateway) = gateway.upgrade() else { return };
        match gateway.sweep_dropped(swept_until).await {
            Ok(until) => swept_until = until,
            Err(error) => tracing::debug!(%error, "dropped data was not deleted yet"),
        }
    }
}

impl Gateway {
    /// Deletes what was dropped up to the GC safe point, unless that is still `swept_until`. Returns the timestamp up to
    /// which nothing is left.
    async fn sweep_dropped(&self, swept_until: Timestamp) -> SqlResult<Timestamp> {
        let client = self.client();
        let safe_point = Timestamp(client.gc_status().await?.collect_below);
        if safe_point <= swept_until {
            return Ok(swept_until);
        }

        let txn = client.begin().await?;
        let expired = dropped::expired_notes(&txn, safe_point).await?;
        let notes = dropped::unclaimed(client, &expired).await?;
        let mut is_complete = notes.len() == expired.len();
        if notes.is_empty() {
            return Ok(if is_complete { safe_point } else { swept_until });
        }

        // A gateway may have died between a drop and its publication. Others would then still use the data.
        self.publish(store::version(&txn).await?.into()).await?;
        drop(txn);

        for batch in notes.chunks(BATCH_MAX) {
            is_complete &= dropped::delete_expired(client, batch, safe_point).await?;
        }

        // The constraints of the deleted storage have gone with its notes.
        self.announce_placement().await;
        Ok(if is_complete { safe_point } else { swept_until })
    }

    /// Gives up the cluster's past before `until`, so that what was dropped by then is deleted within seconds. Call it
    /// again until nothing remains, because a new PD does not know of the purge.
    pub async fn purge(&self, until: Timestamp) -> SqlResult<PurgeProgress> {
        let client = self.client();
        client.purge(until).await?;

        // The tables that a branch has claimed are its rows, and no past. Its job deletes them as it fills.
        let expired = dropped::expired_notes(&client.begin().await?, until).await?;
        let remaining = dropped::unclaimed(client, &expired).await?.len();
        let points = client.service_safe_points().await?.into_iter().filter(|point| point.ts < until.0);
        let points = points.filter(|point| point.tables.is_empty());
        let cluster = self.known_catalog();
        let describe = |service: String| {
            let branch = cluster.unfilled_branches().find(|(branch, _)| service_name(branch.unique_id()) == service);
            branch.map_or(service, |(branch, _)| format!("the branch {}", branch.name))
        };
        Ok(PurgeProgress { remaining, services: points.map(|point| describe(point.service)).collect() })
    }
}
