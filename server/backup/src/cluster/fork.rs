//! Stops the work that a fork has inherited from its original, and that reaches outside or deletes rows.
//!
//! ```text
//!   system table 25     0 u32 → cluster id u64 ‖ catalog version u64
//! ```
//!
//! One transaction does it all, and writes this record. So it happens once for each fork, and what an operator turns on
//! afterwards stays on. Every node waits for it before it serves clients or starts any such work.

use catalog::{
    error::SqlResult,
    job_pause::PauseCause,
    store::{self, CATALOG_VERSION, DETACHED_FORK, REPLICATION_SLOTS, set_counter},
};
use futures::future::BoxFuture;
use gateway::Gateway;
use kv::{CommitOptions, CommitTsFloor, Txn};
use proto::ClusterId;

use super::{job_pause::pause_jobs, read_rows, schedule};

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
    pause_jobs(gateway, txn, PauseCause::Fork).await?;

    let version = store::version(txn).await? + 1;
    set_counter(txn, CATALOG_VERSION, version)?;
    txn.put(store::id_key(DETACHED_FORK, 0), [cluster.0.to_be_bytes(), version.to_be_bytes()].concat())?;
    txn.commit(CommitOptions { floor: CommitTsFloor::Pd, max_commit_ts: None }).await?;

    tracing::warn!("this cluster is a new fork, without a backup schedule or slots: see flaredb.paused_jobs");
    Ok(version)
}

/// Deletes the replication slots, whose consumers read from the original. The slots' maintenance then removes their
/// service safe points.
async fn delete_slots(txn: &Txn) -> SqlResult<()> {
    for (key, _) in read_rows(txn, [store::rows_of(REPLICATION_SLOTS)]).await? {
        txn.delete(key)?;
    }
    Ok(())
}
