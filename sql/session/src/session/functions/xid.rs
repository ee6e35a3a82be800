//! Transaction ids and snapshots for SQL functions such as `pg_current_xact_id()` (manual, 9.26.8).
//!
//! A transaction gets its id when it asks for it, or changes the schema in a block. The id is a new PD timestamp,
//! so ids grow in real time on all nodes. The start timestamp is not used, because it may have been prefetched before
//! the transaction began. A write alone costs no such request: `pg_current_xact_id_if_assigned()` makes it afterwards.

use std::time::Duration;

use catalog::{
    error::{SqlError, SqlResult, SqlState},
    store::prepared::PreparedRecord,
    types::{Datum, FormatSettings, PgType, Text, opaque},
};
use gateway::{
    Gateway,
    backend::{Backend, XidSnapshot},
};

use crate::session::TransactionAccess;

/// The oid of the type `pg_snapshot`.
pub(crate) const PG_SNAPSHOT_OID: u32 = 5038;
/// The oid of the type `txid_snapshot`.
pub(crate) const TXID_SNAPSHOT_OID: u32 = 2970;

/// The least `xid` of a transaction. The type `xid` has the low 32 bits of an id, and its lower values are special.
const FIRST_NORMAL_XID: u32 = 3;
/// The placeholder that other sessions see while a transaction is still fetching its id from PD.
const XID_BEING_ASSIGNED_MARKER: u64 = u64::MAX;
/// The pause before `pg_current_snapshot()` polls again, if some transaction is still fetching its id from PD.
const PENDING_XID_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The number of ended transactions whose outcome a node remembers, for `pg_xact_status`.
const MAX_CACHED_XID_STATUSES: usize = 16_384;

/// Returns whether a number can be a transaction id. In PostgreSQL its low 32 bits are never all zero.
fn is_valid_xid(number: u64) -> bool {
    number as u32 != 0
}

/// Publishes the transaction id `xid` to other sessions when dropped. This clears the "pending" placeholder even if the
/// request to PD for the id is cancelled.
struct PublishXidOnDrop<'a> {
    backend: &'a Backend,
    xid: u64,
}

impl Drop for PublishXidOnDrop<'_> {
    fn drop(&mut self) {
        self.backend.set_xid(self.xid);
    }
}

/// Returns the id of the open transaction, and assigns it at the first call.
pub(crate) async fn current_xid(access: &mut TransactionAccess<'_>) -> SqlResult<u64> {
    access.txn().await?;
    assign_xid(access.gateway, access.backend).await
}

/// Returns whether the open transaction would have an id in PostgreSQL: it has asked for one, has written, or has locked
/// a row.
pub(crate) fn has_xid(access: &mut TransactionAccess<'_>) -> bool {
    if access.backend.xid() != 0 {
        return true;
    }

    let Some(open) = access.transaction.as_open_mut() else { return false };
    let has_written = |txn: &kv::Txn| txn.write_count() > 0 || txn.lock_place() != kv::LockPlace::default();
    open.pending.is_some() || open.txn.as_ref().is_some_and(has_written)
}

/// Returns `xmin:xmax:xip_list` as a value of the type `type_oid`. It lists the transactions of all nodes.
pub(crate) async fn current_xid_snapshot(access: &mut TransactionAccess<'_>, type_oid: u32) -> SqlResult<Datum> {
    access.txn().await?;
    // Under READ COMMITTED the transaction has no fixed snapshot, so each call computes a new list. Otherwise the first
    // list is kept for the whole transaction.
    let text = match (access.get_or_begin_transaction()?.fixed_snapshot(), access.backend.xid_snapshot()) {
        (None, _) => {
            // An id that the running statement has assigned is newer than the statement's snapshot.
            let xmax = match access.backend.new_xid().filter(|_| !pg::is_in_user_function()) {
                Some(new_xid) => new_xid,
                None => access.gateway.config().pd.timestamp().await?.0,
            };
            snapshot_text(access.gateway, access.backend, xmax).await?
        }
        (Some(_), XidSnapshot::Known(text)) => text,
        (Some(snapshot), XidSnapshot::FirstStatement) => {
            let text = snapshot_text(access.gateway, access.backend, snapshot.0).await?;
            access.backend.keep_xid_snapshot(text.clone());
            text
        }
        // An earlier statement took the snapshot. Which transactions were running then is not recorded, so
        // `pg_current_snapshot()` cannot be computed any more.
        (Some(_), XidSnapshot::Missed) => {
            let feature = "a first pg_current_snapshot() after the statement that took the transaction's snapshot";
            return Err(SqlError::unsupported(feature).with_hint("Call it in the transaction's first query."));
        }
    };

    let pg_type = PgType::from_oid(type_oid).ok_or_else(|| SqlError::internal("a snapshot has no type"))?;
    opaque::parse(&Text::from(text), pg_type.plain(), &FormatSettings::default())
}

/// Asks all nodes for the transaction id of each session, which is 0 without one. Adds those of prepared transactions.
async fn running_xids(gateway: &Gateway) -> SqlResult<Vec<u64>> {
    loop {
        let gateways = gateway.client().gateways().await?;
        let sessions = gateways.iter().flat_map(|(_, gateway)| &gateway.sessions);
        let mut xids = Vec::from_iter(sessions.map(|session| session.xid));

        // Poll again while any transaction is still fetching its id from PD. That id may be below the snapshot's
        // `xmax`, and must then be listed as running.
        if !xids.contains(&XID_BEING_ASSIGNED_MARKER) {
            let transactions = gateway.prepared()?;
            let prepared = transactions.live(&|_: &PreparedRecord| true).await?;
            xids.extend(prepared.into_iter().map(|record| record.xid));
            return Ok(xids);
        }
        gateway.config().clock.sleep(PENDING_XID_POLL_INTERVAL).await;
    }
}

/// Implements `pg_xact_status`. Fails with 22023 for a future id. Fails with 0A000 for an ended transaction unless
/// this node remembers it, because outcomes are not stored.
pub(crate) async fn xid_status(gateway: &Gateway, xid: &Datum) -> SqlResult<Datum> {
    let xid = match xid {
        Datum::Other(bytes) => bytes[..].try_into().map(u64::from_be_bytes).unwrap_or_default(),
        other => other.as_i64().unwrap_or_default().cast_unsigned(),
    };

    // FlareDB assigns no ids of 32 bits. In PostgreSQL, 1 and 2 stand for the rows that every transaction sees.
    if let Ok(small) = u32::try_from(xid) {
        return Ok(if matches!(small, 1 | 2) { Datum::text("committed") } else { Datum::Null });
    }

    if running_xids(gateway).await?.contains(&xid) {
        return Ok(Datum::text("in progress"));
    }

    let outcome = gateway.backends().outcomes.lock().iter().rfind(|(ended_xid, _)| *ended_xid == xid).copied();
    if let Some((_, committed)) = outcome {
        return Ok(Datum::text(if committed { "committed" } else { "aborted" }));
    }

    if xid >= gateway.config().pd.timestamp().await?.0 {
        return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, format!("transaction ID {xid} is in the future")));
    }
    Err(SqlError::unsupported("the status of a transaction that has ended long ago or on another node"))
}

/// Remembers how the transaction with this id has ended.
pub(crate) fn record_xid_status(gateway: &Gateway, xid: u64, committed: bool) {
    let mut outcomes = gateway.backends().outcomes.lock();
    if outcomes.len() == MAX_CACHED_XID_STATUSES {
        outcomes.pop_front();
    }
    outcomes.push_back((xid, committed));
}

/// Like [`current_xid`], for a transaction that has begun. Does not take its snapshot.
pub(crate) async fn assign_xid(gateway: &Gateway, backend: &Backend) -> SqlResult<u64> {
    let current_xid = backend.xid();
    if current_xid != 0 && current_xid != XID_BEING_ASSIGNED_MARKER {
        return Ok(current_xid);
    }

    // Publish the placeholder before asking PD, so that no snapshot can miss an id that lies below its `xmax`.
    let mut assignment = PublishXidOnDrop { backend, xid: 0 };
    assignment.backend.set_xid(XID_BEING_ASSIGNED_MARKER);
    let mut xid = 0;
    while (xid as u32) < FIRST_NORMAL_XID {
        xid = gateway.config().pd.timestamp().await?.0;
    }
    assignment.xid = xid;
    Ok(assignment.xid)
}

/// Formats a snapshot as `xmin:xmax:xip_list`. The list has the other running transactions whose id is below
/// `xmax`.
async fn snapshot_text(gateway: &Gateway, backend: &Backend, xmax: u64) -> SqlResult<String> {
    // No transaction has an invalid id, so the next number means the same bound.
    let xmax = xmax + u64::from(!is_valid_xid(xmax));

    let mut running = running_xids(gateway).await?;
    running.retain(|xid| (1..xmax).contains(xid));
    running.sort_unstable();
    running.dedup();

    let xmin = running.first().copied().unwrap_or(xmax);
    let session_xid = backend.xid();
    let others = Vec::from_iter(running.iter().filter(|xid| **xid != session_xid).map(u64::to_string));
    Ok(format!("{xmin}:{xmax}:{}", others.join(",")))
}
