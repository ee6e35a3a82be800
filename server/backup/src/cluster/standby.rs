//! The node's side of a standby, a cluster that applies the change log of another, its source.
//!
//! ```text
//!   restore, which marks the cluster ─► step ─► step ─► … ─► promotion
//! ```
//!
//! A *step* is one transaction with the net changes between two timestamps of the source. So every snapshot of the
//! standby equals the source at one timestamp. Each step and the promotion read and write the standby's state
//! (`catalog::store::standby`). Therefore a repeated step, a second log applier, and a step after the promotion all
//! fail.
//!
//! The source's prepared transactions take their locks only at the promotion, because a step would wait for them. So the
//! promotion first marks the state, after which no step commits. It can be repeated from there.
//!
//! Between its catalog and its rows, a step waits until the regions lie within the constraints that it brings.

use bytes::Bytes;
use catalog::{
    CatalogSnapshot, database,
    envelope::versioned,
    error::{SqlError, SqlResult, SqlState},
    store::{
        self, DATABASES, foreign_prepared,
        prepared::{PreparedRecord, StoredLocks},
        replay::{KeyChange, Replay},
        standby,
    },
};
use futures::{TryStreamExt, future::BoxFuture, stream::BoxStream};
use gateway::{
    Gateway,
    placement::{OnMisplaced, with_restore_hint},
};
use kv::{CommitOptions, CommitTsFloor, Txn};
use proto::{
    Timestamp,
    wire::{GetStandbyResponse, LoggedChange, Mutation, MutationKind, PromoteResponse, StandbyState},
};

use super::{
    LiveKeys, catalog_ranges, catalog_rows, data_ranges,
    job_pause::with_subscription_disabled,
    live_keys::system_table,
    permanent_catalog,
    restore::{advance_ids, misplaced_keys_error, unfinished_restore, wrong_state_error},
};

/// The most prepared transactions that the refusal of a promotion names. It travels in a header of limited size.
const MAX_LISTED_TRANSACTIONS: usize = 10;

/// Returns the standby's state, or else the time of a restore that has not finished.
pub fn standby_state(gateway: &Gateway) -> BoxFuture<'_, SqlResult<GetStandbyResponse>> {
    Box::pin(async move {
        let txn = gateway.client().begin().await?;
        let state = standby::read_state(&txn).await?;
        let restore_ts = if state.is_none() { unfinished_restore(&txn).await? } else { None };
        Ok(GetStandbyResponse { state, unfinished_restore_ts: restore_ts.map_or(0, |ts| ts.0) })
    })
}

/// Returns the state that `txn` sees. Fails with 55000 if the cluster has never been a standby.
async fn require_state(txn: &Txn) -> SqlResult<StandbyState> {
    standby::read_state(txn).await?.ok_or_else(|| {
        wrong_state_error("the cluster is not a standby")
            .with_hint("Make a new cluster one with `flaredb restore --follow`.")
    })
}

async fn commit(txn: &Txn) -> SqlResult<()> {
    txn.commit(CommitOptions { floor: CommitTsFloor::Pd, max_commit_ts: None }).await?;
    Ok(())
}

/// Returns the value that a standby stores for a key of its source's catalog; `None` for a temporary object.
fn standby_value(key: &[u8], value: &[u8]) -> SqlResult<Option<Bytes>> {
    if permanent_catalog([(key, value)].into_iter())?.first_key().is_none() {
        return Ok(None);
    }
    if system_table(key) == Some(DATABASES) {
        return Ok(Some(versioned(&database::decode(value)?.without_source())));
    }
    with_subscription_disabled(key, value).map(Some)
}

/// Divides changes into those of the catalog and the others. Fails with XX001 for a key that no backup holds.
fn split_page(page: Vec<LoggedChange>) -> SqlResult<(Vec<KeyChange>, Vec<KeyChange>)> {
    let catalog_ranges = Vec::from_iter(catalog_ranges());
    let data_ranges = data_ranges();

    let mut records = Vec::new();
    let mut rows = Vec::new();
    for LoggedChange { key, value, .. } in page {
        if data_ranges.iter().any(|range| range.contains(&key)) {
            rows.push((key, value));
        } else if catalog_ranges.iter().any(|range| range.contains(&key)) {
            let value = value.map_or(Ok(None), |value| standby_value(&key, &value))?;
            records.push((key, value));
        } else {
            return Err(misplaced_keys_error());
        }
    }
    Ok((records, rows))
}

/// Brings the regions into the constraints of the catalog that `replay` has written in `txn`.
async fn place_step(gateway: &Gateway, txn: &Txn, replay: &Replay, on_misplaced: OnMisplaced) -> SqlResult<()> {
    let changes = replay.constraint_changes(gateway.client(), txn).await?;
    if on_misplaced == OnMisplaced::Fail {
        gateway.check_labels(&changes).await.map_err(with_restore_hint)?;
    }

    // The cluster has the labels, so this is an outage, and the step is tried again.
    gateway.place_incoming(changes, on_misplaced).await.map_err(|error| {
        let hint = "Bring the stores back, or run the command with --allow-misplaced.";
        match error.sqlstate {
            SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE => {
                SqlError::new(SqlState::CANNOT_CONNECT_NOW, error.message.clone()).with_hint(hint)
            }
            _ => error,
        }
    })
}

/// Brings the standby from the source's timestamp `since` to the state `next`, in one transaction. `pages` has the
/// newest change of each key, those of the catalog first.
///
/// Fails with 40001 if the standby is no longer at `since` or was promoted, with 55000 if the cluster is no standby of
/// that source or lacks the labels for its constraints, and with XX001 if a change is damaged.
pub fn apply_log_step<'a>(
    gateway: &'a Gateway,
    since: Timestamp,
    next: StandbyState,
    mut pages: BoxStream<'a, SqlResult<Vec<LoggedChange>>>,
) -> BoxFuture<'a, SqlResult<()>> {
    Box::pin(async move {
        let txn = gateway.client().begin().await?;
        let state = require_state(&txn).await?;
        if state.source_cluster != next.source_cluster || next.position <= since.0 || next.is_promoted {
            return Err(wrong_state_error("the changes do not continue the log of this standby's source"));
        }
        if state.is_promoted || state.is_promoting || state.position != since.0 {
            return Err(SqlError::serialization("Another command has advanced or promoted the standby."));
        }

        let mut replay = Replay::default();
        let mut first_rows = Vec::new();
        while first_rows.is_empty()
            && let Some(page) = pages.try_next().await?
        {
            let (records, rows) = split_page(page)?;
            replay.write_catalog(&txn, records).await?;
            first_rows = rows;
        }
        place_step(gateway, &txn, &replay, OnMisplaced::allowed_if(next.allows_misplaced)).await?;

        replay.clear_returning_storage(&txn, gateway.plant()).await?;

        let has_rows = !first_rows.is_empty();
        replay.write_rows(&txn, first_rows).await?;
        while has_rows && let Some(page) = pages.try_next().await? {
            let (records, rows) = split_page(page)?;
            replay.write_catalog(&txn, records).await?;
            replay.write_rows(&txn, rows).await?;
        }

        // The state and the catalog version come last, so that a promotion need not wait for the locks of a long step.
        let version = replay.finish(&txn).await?;
        standby::write_state(&txn, &next)?;
        commit(&txn).await?;

        match version {
            Some(version) => gateway.publish(version).await,
            None => Ok(()),
        }
    })
}

/// Stores why the log applier has stopped, until the next step. Fails with 55000 if the cluster has never been a
/// standby.
pub fn set_standby_error(gateway: &Gateway, error: String) -> BoxFuture<'_, SqlResult<()>> {
    Box::pin(async move {
        let txn = gateway.client().begin().await?;
        let state = require_state(&txn).await?;
        if !state.is_promoted {
            standby::write_state(&txn, &StandbyState { error, ..state })?;
        }
        commit(&txn).await
    })
}

/// Returns the locks with which the source's transaction `record` can be prepared here, or `None` if it is lost.
fn adoptable_locks<'a>(record: &'a PreparedRecord, cluster: &CatalogSnapshot) -> Option<&'a StoredLocks> {
    cluster.database_by_id(record.database).filter(|database| !database.lacks_source())?;
    let changes_catalog = |mutation: &Mutation| {
        mutation.kind() != MutationKind::Lock && catalog_ranges().any(|range| range.contains(&mutation.key))
    };
    record.locks.as_ref().filter(|locks| !locks.mutations.iter().any(changes_catalog))
}

/// Names those of the source's prepared transactions that are lost.
fn lost_transactions(records: &[PreparedRecord], cluster: &CatalogSnapshot) -> Vec<String> {
    let lost = records.iter().filter(|record| adoptable_locks(record, cluster).is_none());
    let names = lost.map(|record| match cluster.database_by_id(record.database) {
        Some(database) => format!("the prepared transaction '{}' in database {}", record.gid, database.name),
        None => format!("the prepared transaction '{}'", record.gid),
    });
    names.collect()
}

/// Prepares the source's transactions here, and deletes their foreign records in `txn`. Like a step, they leave out the
/// keys that a backup would not have.
async fn adopt_transactions(
    gateway: &Gateway,
    txn: &Txn,
    cluster: &CatalogSnapshot,
    records: &[PreparedRecord],
) -> SqlResult<()> {
    let catalog = catalog_rows(txn).await?;
    let live_keys = LiveKeys::of(&permanent_catalog(catalog.iter().map(|(key, value)| (&key[..], &value[..])))?)?;
    let data_ranges = data_ranges();
    let is_kept = |key: &[u8]| data_ranges.iter().any(|range| range.contains(key)) && live_keys.contains(key);

    for record in records {
        let Some(locks) = adoptable_locks(record, cluster) else { continue };
        let mutations = locks.mutations.iter().filter(|mutation| is_kept(&mutation.key)).cloned().collect();
        gateway.prepared()?.adopt(record, StoredLocks { mutations }).await?;
        txn.delete(foreign_prepared::key(record))?;
    }
    foreign_prepared::drop_locks(txn).await
}

/// Fails with 55000 if there are `lost_transactions`, or if the `cluster` lacks the rows of a branch.
fn check_nothing_is_lost(cluster: &CatalogSnapshot, lost_transactions: &[String]) -> SqlResult<()> {
    let branches = cluster.databases().filter(|database| database.lacks_source());
    let mut losses = Vec::from_iter(branches.map(|branch| format!("the unfilled branch {}", branch.name)));
    losses.extend_from_slice(&lost_transactions[..lost_transactions.len().min(MAX_LISTED_TRANSACTIONS)]);
    if lost_transactions.len() > MAX_LISTED_TRANSACTIONS {
        losses.push("the further transactions in pg_prepared_xacts".to_owned());
    }
    if losses.is_empty() {
        return Ok(());
    }

    Err(wrong_state_error(&format!("the promotion would lose {}", losses.join(", "))).with_hint(
        "If the source can still run, finish them there, and let its log arrive. To give them up, say --allow-loss.",
    ))
}

/// Makes the standby writable, unless it is already. The prepared transactions of its source become its own. The
/// response has no `left_out_databases` yet.
///
/// Fails with 55000 if the cluster has never been a standby, or if it lacks a branch or the locks of a prepared
/// transaction of its source and `allows_loss` is not set. Fails with 40001 if a step has committed meanwhile.
pub fn promote(gateway: &Gateway, allows_loss: bool) -> BoxFuture<'_, SqlResult<PromoteResponse>> {
    Box::pin(async move {
        let txn = gateway.client().begin().await?;
        let state = require_state(&txn).await?;
        let cluster = store::load_cluster(&txn).await?;
        let prepared = foreign_prepared::read(&txn).await?;
        let lost_transactions = lost_transactions(&prepared, &cluster);
        if state.is_promoted {
            // The node that has committed the promotion may have failed before it was published.
            let version = store::version(&txn).await?;
            gateway.publish(version.into()).await?;
            return Ok(PromoteResponse { state: Some(state), lost_transactions, ..Default::default() });
        }
        if !allows_loss && !state.is_promoting {
            check_nothing_is_lost(&cluster, &lost_transactions)?;
        }

        if prepared.iter().any(|record| record.locks.is_some()) {
            if !state.is_promoting {
                standby::write_state(&txn, &StandbyState { is_promoting: true, ..state })?;
                commit(&txn).await?;
                return promote(gateway, allows_loss).await;
            }
            adopt_transactions(gateway, &txn, &cluster, &prepared).await?;
        }

        advance_ids(gateway, state.next_id).await?;
        let version = standby::promote(&txn, &state).await?;
        commit(&txn).await?;
        tracing::warn!(position = state.position, "this standby is promoted");

        gateway.publish(version).await?;
        Ok(PromoteResponse { state: Some(state), lost_transactions, ..Default::default() })
    })
}
