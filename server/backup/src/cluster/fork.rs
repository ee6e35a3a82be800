//! Stops the work that a fork has inherited from its original, and that reaches outside or deletes rows.
//!
//! ```text
//!   system table 25     0 u32 → cluster id u64 ‖ catalog version u64
//! ```
//!
//! One transaction does it all, and writes this record. So it happens once for each fork, and what an operator turns on
//! afterwards stays on. Every node waits for it before it serves clients or starts any such work.

use std::sync::Arc;

use catalog::{
    configuration::{ConfigurationChange, cron::CronSetting},
    error::SqlResult,
    store::{self, CATALOG_VERSION, DETACHED_FORK, REPLICATION_SLOTS, set_counter},
};
use futures::future::BoxFuture;
use gateway::Gateway;
use kv::{CommitOptions, CommitTsFloor, ScanOptions, Txn};
use pg::extensions::pg_cron;
use proto::{ClusterId, version::Feature};

use super::{catalog_rows, restore::restored_record, schedule};

/// Removes the backup schedule and the replication slots, disables subscriptions, and pauses cron jobs and row-level
/// TTL, unless the fork `cluster` has done so before. Returns once this gateway's catalog shows that. After an error,
/// such as a conflict with another node, it must be called again.
pub fn detach_fork(gateway: &Gateway, cluster: ClusterId) -> BoxFuture<'_, SqlResult<()>> {
    Box::pin(async move {
        let txn = gateway.client().begin().await?;
        let version = match detached_version(&txn, cluster).await? {
            Some(version) => version,
            None => detach(gateway, &txn, cluster).await?,
        };

        if gateway.known_catalog().version < version {
            gateway.publish(version.into()).await?;
        }
        Ok(())
    })
}

/// Returns the catalog version with which `cluster` was detached. The fork of a fork has its original's record.
async fn detached_version(txn: &Txn, cluster: ClusterId) -> SqlResult<Option<u64>> {
    let Some(record) = txn.get(&store::id_key(DETACHED_FORK, 0)).await? else { return Ok(None) };
    let Some(version) = record.strip_prefix(&cluster.0.to_be_bytes()[..]) else { return Ok(None) };
    Ok(Some(u64::from_be_bytes(store::number(version, "the record of a fork")?)))
}

/// Makes all changes in `txn`, commits it, and returns the new catalog version.
async fn detach(gateway: &Gateway, txn: &Txn, cluster: ClusterId) -> SqlResult<u64> {
    schedule::discard(gateway, txn).await?;
    delete_slots(txn).await?;
    pause_cron(gateway, txn).await?;
    pause_subscriptions_and_ttl(txn).await?;

    let version = store::version(txn).await? + 1;
    set_counter(txn, CATALOG_VERSION, version)?;
    txn.put(store::id_key(DETACHED_FORK, 0), [cluster.0.to_be_bytes(), version.to_be_bytes()].concat())?;
    txn.commit(CommitOptions { floor: CommitTsFloor::Pd, max_commit_ts: None }).await?;

    tracing::warn!(
        "this cluster is a new fork: it has no backup schedule or slots, and subscriptions, cron and TTL rest"
    );
    Ok(version)
}

/// Deletes the replication slots, whose consumers read from the original. The slots' maintenance then removes their
/// service safe points.
async fn delete_slots(txn: &Txn) -> SqlResult<()> {
    let mut keys = Vec::new();
    let mut scan = txn.scan(ScanOptions { range: store::rows_of(REPLICATION_SLOTS), ..Default::default() });
    while let Some(page) = scan.next_page().await? {
        keys.extend(page.rows.into_iter().map(|(key, _)| key));
    }

    for key in keys {
        txn.delete(key)?;
    }
    Ok(())
}

/// Disables subscriptions and pauses row-level TTL, as a restore does.
async fn pause_subscriptions_and_ttl(txn: &Txn) -> SqlResult<()> {
    for (key, value) in catalog_rows(txn).await? {
        let new_value = restored_record(&key, &value)?;
        if new_value != value {
            txn.put(key, new_value)?;
        }
    }
    Ok(())
}

/// Turns `cron.launch_active_jobs` off if a database has `pg_cron`.
async fn pause_cron(gateway: &Gateway, txn: &Txn) -> SqlResult<()> {
    let mut is_installed = false;
    let mut scan = txn.scan(ScanOptions { range: store::rows_of(store::OBJECTS), ..Default::default() });
    while let Some(page) = scan.next_page().await? {
        for (_, value) in page.rows {
            let object = catalog::object::decode(&value)?;
            is_installed |= object.kind == pg::ObjectKind::Extension && object.name == pg_cron::NAME;
        }
    }
    if !is_installed {
        return Ok(());
    }

    let catalog = store::load_cluster(txn).await?;
    let base = Arc::clone(catalog.configuration());
    let edited = Arc::new(base.with_parameter(CronSetting::LaunchActiveJobs.name(), Some("off"))?);
    let allows_record = gateway.config().pd.cluster_version().await?.allows(Feature::ClusterSettings);
    store::configuration::put(txn, &catalog, &ConfigurationChange { base, edited, allows_record })
}
