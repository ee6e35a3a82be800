//! `pg_control_system` and `pg_control_checkpoint`, from which consumers learn the cluster's identity and timeline
//! (PostgreSQL manual, 9.26).

use catalog::{
    error::SqlResult,
    types::datetime::{DAY_US, POSTGRES_EPOCH_DAYS},
};
use gateway::Gateway;
use pg::{Rows, Value};
use replication::Lsn;

use super::slots;
use crate::session::SessionView;

/// The cluster's timeline. A failover does not fork the history, so there is only one.
pub(super) const TIMELINE_ID: i32 = 1;
/// The `pg_control_version` of PostgreSQL 18.
const CONTROL_VERSION: i32 = 1800;
/// The `catalog_version_no` of PostgreSQL 18.
const CATALOG_VERSION: i32 = 202_506_291;
/// The number of columns from `next_xid` to `newest_commit_ts_xid`. FlareDB has none of these counters.
const CHECKPOINT_COUNTER_COLUMNS: usize = 11;

/// Returns the row of `pg_control_system`.
pub(crate) fn pg_control_system(view: &SessionView<'_>) -> Rows {
    let identifier = Value::Int8(system_identifier(view.gateway));
    vec![vec![Value::Int4(CONTROL_VERSION), Value::Int4(CATALOG_VERSION), identifier, checkpoint_time(view)]]
}

/// Returns the row of `pg_control_checkpoint`. There is no log to redo, so the checkpoint is the present.
pub(crate) async fn pg_control_checkpoint(view: &SessionView<'_>) -> SqlResult<Rows> {
    let position = Lsn::at(slots::closed_timestamp(view.gateway).await?).0.cast_signed();
    let redo_wal_file = Value::Null;
    let full_page_writes = Value::Bool(true);
    let logical_decoding = Value::Bool(true);

    let mut row = vec![Value::Int8(position), Value::Int8(position), redo_wal_file];
    row.extend([Value::Int4(TIMELINE_ID), Value::Int4(TIMELINE_ID), full_page_writes, logical_decoding]);
    row.extend(std::iter::repeat_n(Value::Null, CHECKPOINT_COUNTER_COLUMNS));
    row.push(checkpoint_time(view));
    Ok(vec![row])
}

fn checkpoint_time(view: &SessionView<'_>) -> Value {
    Value::TimestampTz(view.transaction_start_us() - i64::from(POSTGRES_EPOCH_DAYS) * DAY_US)
}

/// Returns the cluster's id as a `bigint` that is not negative.
pub(super) fn system_identifier(gateway: &Gateway) -> i64 {
    let cluster: u64 = gateway.client_access().map_or(0, |access| access.cluster.0);
    cluster.cast_signed() & i64::MAX
}
