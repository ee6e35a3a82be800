//! The rows of `pg_stat_activity`, the progress views, `flaredb.sessions` and `flaredb.transactions`, for all nodes.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use catalog::{
    CatalogSnapshot,
    role::READ_ALL_STATS,
    system_table::{SystemTable, int4, oid, text},
    types::Datum,
};
use diagnosis::events;
use kv::waits::WaitEvent;
use proto::{
    StoreId, Timestamp,
    wire::{GatewayResponse, Progress, RowLockStatus, SessionState, SessionStatus},
};
use table::codec::Xmin;

use super::{View, rows::int_datum};

/// The sessions to which locks belong.
pub(super) struct LockOwners {
    /// The process id of each open transaction's session, by the transaction's start timestamp.
    pids: BTreeMap<u64, u32>,
    /// The id of each session's database, by process id.
    databases: BTreeMap<u32, u32>,
}

impl LockOwners {
    pub(super) fn from_sessions(sessions: &[(StoreId, SessionStatus)]) -> Self {
        let names = |session: &SessionStatus| {
            let pid = session.pid;
            [session.transaction, session.advisory_owner].map(|owner| (owner, pid))
        };
        let owners = sessions.iter().flat_map(|(_, session)| names(session));
        LockOwners {
            pids: owners.filter(|(owner, _)| *owner != 0).collect(),
            databases: sessions.iter().map(|(_, session)| (session.pid, session.database_id)).collect(),
        }
    }

    /// Returns the process id of the session that runs `transaction`; NULL for an internal or just-ended transaction.
    pub(super) fn pid(&self, transaction: u64) -> Datum {
        self.pids.get(&transaction).map_or(Datum::Null, |pid| int4(*pid as i32))
    }

    /// Like [`LockOwners::pid`], for the oid of that session's database.
    pub(super) fn database_of_txn(&self, transaction: u64) -> Datum {
        self.pids.get(&transaction).and_then(|pid| self.databases.get(pid)).map_or(Datum::Null, |id| Datum::Oid(*id))
    }
}

/// Keeps one entry for each session. One that moves is listed by two nodes for a moment, and only the copy that goes on
/// changes its state.
pub(super) fn remove_copies(sessions: &mut Vec<(StoreId, SessionStatus)>) {
    sessions.sort_by_key(|(_, session)| (session.pid, Reverse(session.state_changed_us)));
    sessions.dedup_by_key(|(_, session)| session.pid);
}

/// Adds the rows of `flaredb.sessions`.
pub(super) fn add_host_rows(rows: &mut SystemTable, gateways: Vec<(StoreId, GatewayResponse)>) {
    let mut sessions = Vec::new();
    for (store, gateway) in gateways {
        sessions.extend(gateway.sessions.into_iter().map(|session| (store, session)));
    }

    remove_copies(&mut sessions);
    for (store, session) in sessions {
        rows.push(&[("pid", int4(session.pid as i32)), ("store_id", int_datum(store.0))]);
    }
}

pub(super) fn timestamp_datum(us: u64) -> Datum {
    if us == 0 { Datum::Null } else { Datum::TimestampTz(us as i64) }
}

fn state_datum(session: &SessionStatus) -> Datum {
    text(match session.state() {
        SessionState::Idle => "idle",
        SessionState::Active => "active",
        SessionState::IdleInTransaction => "idle in transaction",
        SessionState::IdleInFailedTransaction => "idle in transaction (aborted)",
    })
}

fn backend_type(session: &SessionStatus) -> &'static str {
    match session {
        SessionStatus { is_walsender: true, .. } => "walsender",
        SessionStatus { is_subscription_worker: true, .. } => "logical replication worker",
        _ => "client backend",
    }
}

fn awaits_client(session: &SessionStatus) -> bool {
    session.state() != SessionState::Active && !session.is_subscription_worker
}

pub(super) fn role_oid(catalog: &CatalogSnapshot, session: &SessionStatus) -> Datum {
    let role = catalog.roles().of_session(session).map_or(session.role, |role| role.oid);
    if role == 0 { Datum::Null } else { Datum::Oid(role) }
}

pub(super) fn role_name(catalog: &CatalogSnapshot, session: &SessionStatus) -> Datum {
    catalog.roles().of_session(session).map_or(Datum::Null, |role| text(&role.name))
}

fn query_datum(session: &SessionStatus) -> Datum {
    text(String::from_utf8_lossy(&session.query))
}

/// Returns the `xid` of a session's transaction, if that has asked for its id.
pub(super) fn assigned_xid(session: &SessionStatus) -> Option<u32> {
    (1..u64::MAX).contains(&session.xid).then_some(session.xid as u32)
}

/// Returns the `xid` under which a session's transaction is shown. One of `writers` that has not asked for its id has the
/// `xmin` of its rows.
pub(super) fn shown_xid(session: &SessionStatus, writers: &BTreeSet<u64>) -> Option<u32> {
    let is_writer = session.transaction != 0 && writers.contains(&session.transaction);
    assigned_xid(session).or(is_writer.then(|| Xmin::hashed(session.transaction).number()))
}

/// Adds the rows of `pg_stat_activity`. Without `pg_read_all_stats`, a user sees only the identifying columns of other
/// roles' sessions.
pub(super) fn add_activity_rows(
    rows: &mut SystemTable,
    catalog: &CatalogSnapshot,
    sessions: &[(StoreId, SessionStatus)],
    locks: &[(StoreId, RowLockStatus)],
    writers: &BTreeSet<u64>,
) {
    // A session does not know what its request waits for on another node.
    let queued = locks.iter().filter(|(_, lock)| !lock.granted && lock.owner != 0);
    let queued = BTreeMap::from_iter(queued.map(|(_, lock)| (lock.owner, events::of_lock_queue(&lock.key))));
    for (_, session) in sessions {
        let wait_event =
            events::names(match queued.get(&session.transaction).or(queued.get(&session.advisory_owner)) {
                Some(event) => *event,
                None if !session.safe_snapshot_blockers.is_empty() => WaitEvent::SafeSnapshot,
                None if awaits_client(session) => WaitEvent::ClientRead,
                None => session.wait_event(),
            });

        let public = [
            ("datid", Datum::Oid(session.database_id)),
            ("datname", text(&session.database)),
            ("pid", int4(session.pid as i32)),
            ("usesysid", role_oid(catalog, session)),
            ("usename", role_name(catalog, session)),
            ("application_name", text(&session.application_name)),
            ("backend_xid", shown_xid(session, writers).map_or(Datum::Null, |xid| text(xid.to_string()))),
        ];
        let private = [
            ("xact_start", timestamp_datum(session.transaction_started_us)),
            ("query_start", timestamp_datum(session.query_started_us)),
            ("state_change", timestamp_datum(session.state_changed_us)),
            ("wait_event_type", wait_event.map_or(Datum::Null, |(kind, _)| text(kind))),
            ("wait_event", wait_event.map_or(Datum::Null, |(_, event)| text(event))),
            ("state", state_datum(session)),
            ("query", query_datum(session)),
            ("backend_type", text(backend_type(session))),
        ];
        let private = [&client_columns(session)[..], &private[..]].concat();
        let hidden = [("query", text("<insufficient privilege>"))];

        rows.push(&[&public[..], if can_see_activity(catalog, session) { &private[..] } else { &hidden[..] }].concat());
    }
}

/// Returns the columns that say from where and when a session has connected.
pub(super) fn client_columns(session: &SessionStatus) -> [(&'static str, Datum); 3] {
    let client: Option<SocketAddr> = session.client_address.parse().ok();
    [
        ("client_addr", client.map_or(Datum::Null, |client| text(client.ip().to_string()))),
        ("client_port", client.map_or(Datum::Null, |client| int4(client.port().into()))),
        ("backend_start", timestamp_datum(session.started_us)),
    ]
}

/// Returns whether the current user may see a session's activity.
pub(super) fn can_see_activity(catalog: &CatalogSnapshot, session: &SessionStatus) -> bool {
    let role = catalog.roles().of_session(session).map(|role| role.oid);
    role.into_iter().chain([READ_ALL_STATS]).any(|role| catalog.acts_as(catalog.user(), role))
}

/// Adds a session's row to one of the three progress views. Columns that are not tracked are NULL.
pub(super) fn add_progress_row(rows: &mut SystemTable, catalog: &CatalogSnapshot, session: &SessionStatus, view: View) {
    let is_shown = |progress: &&Progress| match view {
        View::IndexProgress => progress.index != 0,
        _ => progress.index == 0 && progress.command.starts_with("COPY") == (view == View::CopyProgress),
    };
    let Some(progress) = session.progress.as_ref().filter(is_shown) else { return };

    let mut row = vec![
        ("pid", int4(session.pid as i32)),
        ("datid", Datum::Oid(session.database_id)),
        ("datname", text(&session.database)),
    ];
    if can_see_activity(catalog, session) {
        let phase = if progress.rows == 0 { "initializing" } else { "building index" };
        row.extend([("relid", oid(progress.table)), ("command", text(&progress.command))]);
        if view == View::CopyProgress {
            row.push(("tuples_excluded", int_datum(progress.excluded_rows)));
        }
        row.extend(match view {
            View::RewriteProgress => [
                ("phase", text("writing new heap")),
                ("heap_tuples_scanned", int_datum(progress.rows)),
                ("heap_tuples_written", int_datum(progress.rows)),
            ],
            View::IndexProgress => [
                ("index_relid", oid(progress.index)),
                ("phase", text(phase)),
                ("tuples_done", int_datum(progress.rows)),
            ],
            _ => [
                ("type", text("PIPE")),
                ("bytes_processed", int_datum(progress.bytes)),
                ("tuples_processed", int_datum(progress.rows)),
            ],
        });
    }

    rows.push(&row);
}

/// Adds a row to `flaredb.transactions` for each session that has an open transaction.
pub(super) fn add_transaction_rows(
    rows: &mut SystemTable,
    catalog: &CatalogSnapshot,
    sessions: &[(StoreId, SessionStatus)],
    locks: &[(StoreId, RowLockStatus)],
) {
    for (store, session) in sessions.iter().filter(|(_, session)| session.transaction != 0) {
        let count = |granted: bool| {
            let is_own =
                |lock: &&(StoreId, RowLockStatus)| lock.1.owner == session.transaction && lock.1.granted == granted;
            int_datum(locks.iter().filter(is_own).count() as u64)
        };
        rows.push(&[
            ("transaction", text(Timestamp(session.transaction).to_string())),
            ("store_id", int_datum(store.0)),
            ("pid", int4(session.pid as i32)),
            ("user_name", role_name(catalog, session)),
            ("application_name", text(&session.application_name)),
            ("isolation", text(&session.isolation)),
            ("state", state_datum(session)),
            ("started", timestamp_datum(session.transaction_started_us)),
            ("locks_held", count(true)),
            ("locks_wanted", count(false)),
            ("statement", query_datum(session)),
        ]);
    }
}
