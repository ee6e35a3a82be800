//! The SQL functions about transaction ids, such as `pg_current_xact_id()`. [`gateway::xids`] has the design.
//!
//! A transaction gets its id when it asks for it, is prepared, or changes the schema in a block. A write alone costs no
//! such request: `pg_current_xact_id_if_assigned()` makes it afterwards.

use std::sync::Arc;

use catalog::{
    error::{SqlError, SqlResult, sql_error},
    types::{Datum, FormatSettings, PgType, Text, opaque},
};
use gateway::{
    Gateway,
    backend::Backend,
    xids::{RunningXid, SnapshotRequest},
};
use kv::Txn;
use proto::wire::XidStatus;

use crate::session::TransactionAccess;

/// Returns whether the result of the function `name` depends on the snapshot of the statement that calls it.
pub(crate) fn needs_statement_snapshot(name: &str) -> bool {
    name.starts_with("txid_current") || name.starts_with("pg_current_xact_id") || name == "pg_current_snapshot"
}

/// Evaluates a function for which [`needs_statement_snapshot`] holds. `statement` reads at the snapshot of the calling
/// statement. Without it, the call is like a statement of its own.
pub(crate) async fn eval_with_snapshot(
    access: &mut TransactionAccess<'_>,
    name: &str,
    statement: Option<&Txn>,
) -> SqlResult<Datum> {
    if name.ends_with("_if_assigned") && !has_xid(access) {
        return Ok(Datum::Null);
    }

    let own_statement = access.txn().await?;
    match name {
        "pg_current_snapshot" => {
            current_snapshot(access, statement.unwrap_or(&own_statement), pg::oid::PG_SNAPSHOT).await
        }
        "txid_current_snapshot" => {
            current_snapshot(access, statement.unwrap_or(&own_statement), pg::oid::TXID_SNAPSHOT).await
        }
        "txid_current" | "txid_current_if_assigned" => {
            Ok(Datum::Int8(current_xid(access, statement).await?.cast_signed()))
        }
        _ => Ok(Datum::Other(current_xid(access, statement).await?.to_be_bytes().to_vec().into())),
    }
}

/// Returns the id of the open transaction, and assigns it at the first call.
async fn current_xid(access: &mut TransactionAccess<'_>, statement: Option<&Txn>) -> SqlResult<u64> {
    // A statement takes its snapshot at its first read. That must not see an id that the statement assigns.
    if let Some(statement) = statement.filter(|_| access.backend.xid() == 0) {
        statement.read_ts().await?;
    }
    Ok(assign_xid(access.gateway, access.backend).await?.get())
}

/// Like [`current_xid`], for a transaction that has begun. Does not take its snapshot.
pub(crate) async fn assign_xid(gateway: &Gateway, backend: &Backend) -> SqlResult<Arc<RunningXid>> {
    backend.xid_or_assign(gateway.assign_xid()).await
}

/// Returns whether the open transaction would have an id in PostgreSQL: it has asked for one, has written, or has locked
/// a row.
fn has_xid(access: &mut TransactionAccess<'_>) -> bool {
    if access.backend.xid() != 0 {
        return true;
    }

    let Some(open) = access.transaction.as_open_mut() else { return false };
    let has_written = |txn: &Txn| txn.write_count() > 0 || txn.lock_place() != kv::LockPlace::default();
    open.pending.is_some() || open.txn.as_ref().is_some_and(has_written)
}

/// Describes the snapshot at which `statement` reads, as a value of the type `type_oid`.
async fn current_snapshot(access: &mut TransactionAccess<'_>, statement: &Txn, type_oid: u32) -> SqlResult<Datum> {
    if access.catalog.is_standby() {
        let hint = "A standby does not know which transactions run on its source. Call the function there.";
        return Err(SqlError::unsupported("pg_current_snapshot() on a standby").with_hint(hint));
    }

    let own_xid = access.backend.xid();
    let is_as_of = access.transaction.is_as_of();
    let request = match access.get_or_begin_transaction()?.fixed_snapshot() {
        Some(read_ts) => SnapshotRequest { read_ts, xmax: read_ts.0, is_as_of },
        // As in PostgreSQL, `xmin` is the statement's own new id if no other transaction runs.
        None => {
            let read_ts = statement.read_ts().await?;
            SnapshotRequest { read_ts, xmax: read_ts.0.max(own_xid), is_as_of }
        }
    };

    let snapshot = match access.backend.known_xid_snapshot(request) {
        Some(snapshot) => snapshot,
        None => {
            let snapshot = Arc::new(access.gateway.xid_snapshot(request, own_xid).await?);
            access.backend.keep_xid_snapshot(request, Arc::clone(&snapshot));
            snapshot
        }
    };

    let pg_type = PgType::from_oid(type_oid).ok_or_else(|| SqlError::internal("a snapshot has no type"))?;
    opaque::parse(&Text::from(snapshot.to_string()), pg_type.plain(), &FormatSettings::default())
}

/// Implements `pg_xact_status`. Fails with 22023 for a future id. Fails with 0A000 for an ended transaction unless a
/// node remembers it, because outcomes are not stored.
pub(crate) async fn xid_status(gateway: &Gateway, xid: &Datum) -> SqlResult<Datum> {
    let xid = match xid {
        Datum::Other(bytes) => bytes[..].try_into().map(u64::from_be_bytes).unwrap_or_default(),
        other => other.as_i64().unwrap_or_default().cast_unsigned(),
    };

    // FlareDB assigns no ids of 32 bits. In PostgreSQL, 1 and 2 stand for the rows that every transaction sees.
    if let Ok(small) = u32::try_from(xid) {
        return Ok(if matches!(small, 1 | 2) { Datum::text("committed") } else { Datum::Null });
    }

    match gateway.xid_status(xid).await? {
        XidStatus::InProgress => Ok(Datum::text("in progress")),
        XidStatus::Committed => Ok(Datum::text("committed")),
        XidStatus::Aborted => Ok(Datum::text("aborted")),
        XidStatus::Unknown if xid >= gateway.client().timestamp().await?.0 => {
            Err(sql_error!(INVALID_PARAMETER_VALUE, "transaction ID {xid} is in the future"))
        }
        XidStatus::Unknown => Err(SqlError::unsupported("the status of a transaction whose outcome no node remembers")),
    }
}
