//! Pauses the jobs of a restored or forked cluster. [`catalog::job_pause`] has the rule.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use catalog::{
    configuration::{ConfigurationChange, cron::CronSetting},
    descriptor::record,
    error::SqlResult,
    job_pause::PauseCause,
    object::{self, ObjectDescriptor},
    store::{self, DATABASES, DESCRIPTORS, OBJECTS},
    subscription,
};
use gateway::Gateway;
use kv::Txn;
use pg::extensions::pg_cron;
use proto::{keyspace::split_prefix, version::Feature};

use super::{catalog_rows, live_keys::system_table};

/// Pauses cron jobs, row-level TTL and subscriptions in the catalog that `txn` sees. The caller must raise the catalog
/// version without a journal entry.
pub(super) async fn pause_jobs(gateway: &Gateway, txn: &Txn, cause: PauseCause) -> SqlResult<()> {
    let is_mark_known = gateway.config().pd.cluster_version().await?.allows(Feature::PausedJobs);

    // The definitions decide, because a faulty summary would be repaired, and its jobs would then start.
    let mut databases = BTreeSet::new();
    let mut has_cron = false;
    for (key, value) in catalog_rows(txn).await? {
        match system_table(&key) {
            Some(DESCRIPTORS) => {
                let table = record::decode(&value)?;
                if table.ttl_expression().is_some() {
                    databases.extend(database_of(&key));
                }
                if !is_mark_known && let Some(paused) = table.with_ttl_paused() {
                    txn.put(key, record::encode(&paused))?;
                }
            }
            Some(OBJECTS) => {
                let object = object::decode(&value)?;
                if object.subscription().is_some() {
                    databases.extend(database_of(&key));
                    txn.put(key, object::encode(&subscription::disabled(&object)))?;
                } else if is_pg_cron(&object) {
                    databases.extend(database_of(&key));
                    has_cron = true;
                }
            }
            _ => {}
        }
    }

    if is_mark_known {
        mark_databases(txn, &databases, cause).await?;
    } else if has_cron {
        turn_cron_off(txn).await?;
    }
    Ok(())
}

/// Returns a catalog record unchanged, unless it is that of a subscription.
pub(super) fn with_subscription_disabled(key: &[u8], value: &[u8]) -> SqlResult<Bytes> {
    if system_table(key) == Some(OBJECTS) {
        let object = object::decode(value)?;
        if object.subscription().is_some() {
            return Ok(object::encode(&subscription::disabled(&object)));
        }
    }

    Ok(Bytes::copy_from_slice(value))
}

/// Returns the id of the database to which a [`store::record_key`] belongs.
fn database_of(key: &[u8]) -> Option<u32> {
    let (.., ids) = split_prefix(key)?;
    ids.first_chunk().copied().map(u32::from_be_bytes)
}

fn is_pg_cron(object: &ObjectDescriptor) -> bool {
    object.kind == pg::ObjectKind::Extension && object.name == pg_cron::NAME
}

/// A database that was paused in the original keeps its cause, so that resuming the cluster leaves it paused.
async fn mark_databases(txn: &Txn, ids: &BTreeSet<u32>, cause: PauseCause) -> SqlResult<()> {
    let cluster = store::load_cluster(txn).await?;
    for database in ids.iter().filter_map(|id| cluster.database_by_id(*id)) {
        if !database.are_jobs_paused() {
            txn.put(store::id_key(DATABASES, database.id), record::versioned(&database.with_pause(cause)))?;
        }
    }
    Ok(())
}

/// Turns `cron.launch_active_jobs` off, in the format of cluster version 8.
async fn turn_cron_off(txn: &Txn) -> SqlResult<()> {
    let catalog = store::load_cluster(txn).await?;
    let base = Arc::clone(catalog.configuration());
    let edited = Arc::new(base.with_parameter(CronSetting::LaunchActiveJobs.name(), Some("off"))?);
    store::configuration::put(txn, &catalog, &ConfigurationChange { base, edited, allows_record: false })
}
