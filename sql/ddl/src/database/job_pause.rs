//! Pauses and resumes the jobs of one database. [`catalog::job_pause`] has the rule.

use catalog::{
    error::{SqlError, SqlResult},
    job_pause::PauseCause,
    summary,
};
use gateway::Gateway;
use proto::version::Feature;

use crate::{PendingDdl, report};

/// Returns whether all nodes obey the mark in a database's record.
pub async fn is_mark_known(gateway: &Gateway) -> SqlResult<bool> {
    let pd = &gateway.config().pd;
    Ok(pd.known_cluster_version().allows(Feature::PausedJobs)
        || pd.cluster_version().await?.allows(Feature::PausedJobs))
}

/// Resumes the jobs of the database `name`, as a part of `pending`. Returns notices for the client.
pub(super) async fn resume(gateway: &Gateway, pending: &mut PendingDdl, name: &str) -> SqlResult<Vec<SqlError>> {
    let database = pending.catalog.database(name)?;
    if !database.are_jobs_paused() {
        return Ok(vec![report::notice(format!("the jobs of database \"{name}\" are not paused"))]);
    }
    pending.put_database(database.with_pause(PauseCause::None));

    let mut notices = vec![report::notice(format!("cron jobs and row-level TTL resume in database \"{name}\""))];
    if gateway.known_catalog().database_has(database.id, summary::Feature::Subscriptions) {
        let contents = gateway.database_catalog(database.id).await?;
        let without_slot = contents.subscriptions().filter(|(_, subscription)| subscription.slot_name.is_none());
        notices.extend(without_slot.map(|(object, _)| missing_slot_warning(&object.name, name)));
    }
    Ok(notices)
}

fn missing_slot_warning(subscription: &str, database: &str) -> SqlError {
    report::warning(format!("subscription \"{subscription}\" of database \"{database}\" stays disabled"))
        .with_detail("It has no slot: a copy would take the changes away from its original.")
        .with_hint("Create it anew. In a fork, you can also give it a slot of its own, and enable it.")
}
