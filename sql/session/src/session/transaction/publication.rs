//! After the commit of a schema change: its publication to all gateways, and the garbage that it leaves.

use std::{sync::Arc, time::Duration};

use catalog::{
    error::{Severity, SqlError, SqlResult, SqlState},
    journal::Version,
    store,
};
use ddl::PendingDdl;
use futures::{FutureExt, future::BoxFuture};
use gateway::Gateway;

use super::commit_wait::CommitWait;
use crate::session::state::Outbox;

/// The least time that a commit waits for the publication of its schema change, whatever `statement_timeout` says. All
/// nodes that work confirm within it, so a short timeout does not hide a change from the client's next statement.
pub(super) const MIN_PUBLICATION_WAIT: Duration = Duration::from_secs(2);

/// Waits for `publishing` until `wait` is interrupted, after which it goes on in the background. Returns `false`, and warns the
/// client, if some gateway has not acknowledged the new catalog.
pub(super) async fn wait_for_publication(
    gateway: &Gateway,
    outbox: &mut Outbox,
    mut publishing: BoxFuture<'static, SqlResult<()>>,
    wait: CommitWait,
) -> bool {
    let reason = match wait.run(&mut publishing).await {
        Ok(Ok(())) => return true,
        Ok(Err(error)) => error.message.clone(),
        Err(cause) => {
            gateway.config().spawn.spawn(publishing.map(drop).boxed());
            format!("The wait has ended: {}.", cause.message)
        }
    };

    let message = "the schema change is committed, but not every node has confirmed it yet";
    outbox.notices.push(SqlError::notice(Severity::Warning, SqlState::WARNING, message).with_detail(reason));
    false
}

/// Publishes a committed schema change to all gateways, and settles its garbage.
pub(super) async fn publish_schema_change(
    gateway: Arc<Gateway>,
    version: Version,
    pending: PendingDdl,
) -> SqlResult<()> {
    // After an error a gateway may still write to a discarded index, so its entries must stay for now.
    gateway.publish(version).await?;
    settle_garbage(&gateway, pending);
    Ok(())
}

/// Schedules the deletion of the data that a committed schema change has loaded in vain, and keeps the rest.
pub(super) fn settle_garbage(gateway: &Arc<Gateway>, pending: PendingDdl) {
    gateway.collect(pending.discarded);
    // A dropped index of a temporary table has no dropped note, and no past.
    let mut indexes = pending.changes.dropped_indexes;
    indexes.retain(|(storage_id, _)| store::temporary_storage::is_temporary_storage(*storage_id));
    gateway.collect_indexes([indexes, pending.discarded_indexes].concat());

    // The new tables and indexes are in the catalog now, so they are no longer potential garbage.
    gateway.forget_garbage(pending.unpublished, pending.unpublished_indexes);
}
