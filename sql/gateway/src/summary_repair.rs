//! Repairs the [summary](catalog::summary) of the cluster's first database, `postgres`.
//!
//! A node of release 0.2 drops the subscriptions and extensions from it when it sets a backup schedule or ends the
//! filling of a branch. It may do so until the last node is upgraded, and a restore or a standby brings such a summary
//! along. So each node compares the summary again whenever the catalog has changed. That reads nothing while the
//! database is loaded.

use std::{sync::Weak, time::Duration};

use catalog::{changes::CatalogChanges, error::SqlResult};
use futures::{FutureExt, future::BoxFuture};
use kv::CommitOptions;

use crate::Gateway;

/// How often a node looks whether the catalog has changed.
const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// Keeps the summary true until the gateway is dropped.
pub fn run(gateway: Weak<Gateway>) -> BoxFuture<'static, ()> {
    async move {
        let mut checked_version = 0;
        while let Some(gateway) = gateway.upgrade() {
            let known = gateway.known_catalog();
            if known.version != checked_version && !known.is_standby() {
                match repair(&gateway, catalog::database::FIRST).await {
                    Ok(()) => checked_version = known.version,
                    Err(error) => tracing::debug!(%error, "a database's summary was not compared yet"),
                }
            }

            let clock = gateway.config().clock.clone();
            drop((known, gateway));
            clock.sleep(POLL_INTERVAL).await;
        }
    }
    .boxed()
}

/// Derives the summary of `database` anew if it contradicts the catalog. Several nodes may do so at once.
async fn repair(gateway: &Gateway, database: u32) -> SqlResult<()> {
    if gateway.known_catalog().database_by_id(database).is_none() {
        return Ok(());
    }
    let faults = gateway.leased_catalog()?.load_at_cluster_version(database).await?.summary_faults();
    if faults.is_empty() {
        return Ok(());
    }

    let txn = gateway.client().begin().await?;
    let changes = CatalogChanges { database, renews_summary: true, ..CatalogChanges::default() };
    let version = gateway.write_catalog(&txn, &changes, None).await?;
    txn.commit(CommitOptions::default()).await?;
    tracing::warn!(database, ?faults, "a database's summary is repaired, so that its background work goes on");
    gateway.publish(version).await
}
