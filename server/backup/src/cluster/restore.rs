//! Restore into a new cluster. Tables keep their ids, so rows are loaded under the keys that they had.
//!
//! Two catalog counters record the state of a restore. `RESTORED` holds the restored time. `NEXT_ID`, the counter
//! for object ids, holds the special value `RESTORING` until the restore ends, so that no object can be created.
//!
//! The catalog comes last, but its placement constraints come first: the empty regions move before any row is loaded.

use bytes::Bytes;
use catalog::{
    CatalogSnapshot, database,
    descriptor::record,
    error::{SqlError, SqlResult, SqlState},
    job_pause::PauseCause,
    journal,
    snapshot::placement::ConstraintChanges,
    store::{self, CATALOG_VERSION, NEXT_ID, RESTORED, RESTORING, counter, set_counter},
};
use futures::future::BoxFuture;
use gateway::{
    Gateway,
    placement::{OnMisplaced, with_restore_hint},
    split,
};
use kv::{CommitOptions, CommitTsFloor, SortedRun, Txn};
use proto::{
    Timestamp,
    keyspace::{NAMESPACES_KEYSPACE, keyspace_range},
    wire::StandbyState,
};

use super::{
    catalog_ranges, catalog_rows, data_ranges,
    job_pause::{pause_jobs, with_subscription_disabled},
    live_keys::system_table,
};

/// Maximum number of ids that PD allocates in one request.
const IDS_AT_ONCE: u64 = 1 << 20;

#[derive(PartialEq)]
enum RestoreStage {
    NotBegun,
    Loading,
    Finished,
}

pub(super) fn wrong_state_error(message: &str) -> SqlError {
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}

pub(super) fn misplaced_keys_error() -> SqlError {
    SqlError::new(SqlState::DATA_CORRUPTED, "a file of the backup has keys that do not belong into it")
}

async fn read_stage(txn: &Txn, backup: Timestamp) -> SqlResult<RestoreStage> {
    match counter(txn, RESTORED).await? {
        None => Ok(RestoreStage::NotBegun),
        Some(other) if other != backup.0 => {
            let earlier = format!("the cluster has received another restore (--to-time {})", Timestamp(other));
            Err(wrong_state_error(&format!("{earlier}: repeat that one, or restore into a new cluster")))
        }
        Some(_) if counter(txn, NEXT_ID).await? == Some(RESTORING) => Ok(RestoreStage::Loading),
        Some(_) => Ok(RestoreStage::Finished),
    }
}

/// Returns the time of the restore that has begun and not finished, if there is one.
pub(super) async fn unfinished_restore(txn: &Txn) -> SqlResult<Option<Timestamp>> {
    if counter(txn, NEXT_ID).await? != Some(RESTORING) {
        return Ok(None);
    }
    Ok(counter(txn, RESTORED).await?.map(Timestamp))
}

/// Returns whether the cluster has never had a table, other object, role or namespace. Only then is it certain that no
/// node has cached or written anything under an id that the backup uses.
async fn is_cluster_empty(txn: &Txn) -> SqlResult<bool> {
    let namespaces = keyspace_range(NAMESPACES_KEYSPACE);
    for storage_id in Vec::from_iter(store::load_cluster(txn).await?.databases().map(|database| database.large_objects))
    {
        if !catalog::large_object::LargeObjects::new(txn.clone(), storage_id).is_empty().await? {
            return Ok(false);
        }
    }
    Ok(store::ids::are_unused(txn).await? && !catalog_rows(txn).await?.iter().any(|(key, _)| namespaces.contains(key)))
}

/// Begins or resumes the restore of a backup. Returns `false` if that restore has already finished. Fails with
/// 55000 if the cluster is not new, or if it cannot place rows within the constraints of the backup's `catalog`.
pub fn begin_restore<'a>(
    gateway: &'a Gateway,
    backup: Timestamp,
    next_id: u64,
    catalog: &'a SortedRun,
    on_misplaced: OnMisplaced,
) -> BoxFuture<'a, SqlResult<bool>> {
    Box::pin(async move {
        let constraints = constraints_of(catalog)?;
        let txn = gateway.client().begin().await?;
        let stage = read_stage(&txn, backup).await?;
        if stage != RestoreStage::Finished && on_misplaced == OnMisplaced::Fail {
            gateway.check_labels(&constraints).await.map_err(with_restore_hint)?;
        }

        match stage {
            RestoreStage::Finished => {
                gateway.publish(store::version(&txn).await?.into()).await?;
                return Ok(false);
            }
            RestoreStage::Loading => {}
            RestoreStage::NotBegun if !is_cluster_empty(&txn).await? => {
                return Err(wrong_state_error(
                    "the cluster has or had tables, roles or other objects: restore into a new cluster",
                ));
            }
            // The change log would miss the rows that the restore loads.
            RestoreStage::NotBegun if store::backup_schedule::read_state(&txn).await?.is_some() => {
                return Err(wrong_state_error(
                    "the cluster has a backup schedule: remove it, and set it again after the restore",
                ));
            }
            RestoreStage::NotBegun => {
                set_counter(&txn, RESTORED, backup.0)?;
                set_counter(&txn, NEXT_ID, RESTORING)?;
                store::commit(&txn).await?;
                tracing::info!(backup = backup.0, "a restore begins");
            }
        }

        advance_ids(gateway, next_id).await?;
        gateway.place_incoming(constraints, on_misplaced).await.map_err(with_restore_hint)?;
        Ok(true)
    })
}

/// Returns the placement constraints in the catalog of a backup.
fn constraints_of(catalog: &SortedRun) -> SqlResult<ConstraintChanges> {
    let cluster = journal::catalog_of(catalog.rows(), database::NONE)?;
    Ok(cluster.constraint_changes_since(&CatalogSnapshot::default()))
}

/// Advances PD's ids to `next_id`, so that no new object gets the id of a restored one.
pub(super) async fn advance_ids(gateway: &Gateway, next_id: u64) -> SqlResult<()> {
    let mut count = 1;
    while count > 0 {
        let reached = gateway.config().pd.alloc_ids(count as u32).await? + count;
        count = next_id.saturating_sub(reached).min(IDS_AT_ONCE);
    }
    Ok(())
}

/// Splits regions at `borders`, so that the rows of a restore arrive in regions of the usual size.
pub fn split_for_restore(gateway: &Gateway, borders: Vec<Bytes>) -> BoxFuture<'_, SqlResult<()>> {
    Box::pin(async move { split::split_at(gateway.config().clone(), borders).await })
}

/// Loads one sorted batch of a backup's rows. Fails with 55000 unless that backup is being restored.
pub fn restore_run(gateway: &Gateway, backup: Timestamp, run: SortedRun) -> BoxFuture<'_, SqlResult<()>> {
    Box::pin(async move {
        let (Some(first), Some(last)) = (run.first_key(), run.last_key()) else { return Ok(()) };
        if !data_ranges().iter().any(|range| range.contains(first) && range.contains(last)) {
            return Err(misplaced_keys_error());
        }

        // Write the rows at the timestamp at which the restore was seen to be still running. Then, even if the write is
        // delayed, it is older than anything written after the restore and cannot overwrite that.
        let txn = gateway.client().begin().await?;
        if read_stage(&txn, backup).await? != RestoreStage::Loading {
            return Err(wrong_state_error("no restore of this backup is under way"));
        }

        Ok(gateway.client().load(txn.start_ts(), run, false).await?)
    })
}

/// Finishes a restore: replaces the catalog, including roles and login rules, and publishes it to all gateways.
/// With `standby`, the cluster becomes one with that state. Otherwise its jobs are paused.
pub fn finish_restore<'a>(
    gateway: &'a Gateway,
    backup: Timestamp,
    catalog: &'a SortedRun,
    standby: Option<&'a StandbyState>,
) -> BoxFuture<'a, SqlResult<()>> {
    Box::pin(async move {
        let txn = gateway.client().begin().await?;
        let mut version = store::version(&txn).await?;
        match read_stage(&txn, backup).await? {
            RestoreStage::NotBegun => return Err(wrong_state_error("no restore of this backup is under way")),
            RestoreStage::Finished => return gateway.publish(version.into()).await,
            RestoreStage::Loading => {}
        }

        for (key, _) in catalog_rows(&txn).await? {
            txn.delete(key)?;
        }

        let ranges = Vec::from_iter(catalog_ranges());
        for (key, value) in catalog.rows() {
            if !ranges.iter().any(|range| range.contains(key)) {
                return Err(misplaced_keys_error());
            }
            let record = match standby {
                _ if system_table(key) == Some(store::DATABASES) => {
                    record::versioned(&database::decode(value)?.without_source())
                }
                Some(_) => with_subscription_disabled(key, value)?,
                None => Bytes::copy_from_slice(value),
            };
            txn.put(key.to_vec(), record)?;
            txn.make_room().await?;
        }

        match standby {
            Some(state) => store::standby::mark(&txn, state)?,
            None => {
                pause_jobs(gateway, &txn, PauseCause::Restore).await?;
                store::foreign_prepared::drop_locks(&txn).await?;
            }
        }

        // A catalog that this build cannot read must not be committed.
        super::permanent_catalog(catalog.rows())?;
        version = version.max(store::load_cluster(&txn).await?.version) + 1;
        set_counter(&txn, CATALOG_VERSION, version)?;
        set_counter(&txn, RESTORED, backup.0)?;
        txn.commit(CommitOptions { floor: CommitTsFloor::Pd, max_commit_ts: None }).await?;

        gateway.publish(version.into()).await
    })
}
