//! The registry of a gateway's sessions. It serves `pg_stat_activity`, `pg_cancel_backend` and `pg_terminate_backend`
//! across all nodes.
//!
//! ```text
//!   session ── its activity ──► Backend ◄── this gateway's Backends ◄── requests from the gateways of all nodes
//! ```
//!
//! A session's process id has its store's prefix in the upper bits, and in the lower bits a counter that wraps and
//! skips the ids in use. PD gives no two stores the same prefix ([`StoreId::pid_prefix`]), so it is unique in the cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use catalog::{
    Database,
    error::{SqlError, SqlResult, SqlState},
};
use futures::future::BoxFuture;
use kv::LockRelease;
use memory::Account;
use parking_lot::Mutex;
use proto::{
    StoreId, Timestamp,
    wire::{Progress, SenderStatus, SessionState, SessionStatus, SignalRequest},
};
use table::{
    counters::{Counter, Counters},
    write::Isolation,
};
use tokio::sync::Notify;

use crate::{
    advisory::SessionAdvisoryLocks,
    cancel::CancelToken,
    client_queues::{NoticeQueue, NotificationQueue},
    config::Startup,
    notification::{Notification, PendingNotifications},
    resources::SessionResources,
    sequence::Sequences,
    xids::{RunningXid, SnapshotRequest, XID_BEING_ASSIGNED, XidSnapshot, Xids},
};

/// The `tracing` target of the log lines that settings such as `log_statement` turn on. These lines may contain
/// statement texts and user data.
pub const SQL_LOG: &str = "sql_log";

/// Bytes of a statement's text that other sessions can see: PostgreSQL's `track_activity_query_size`.
const MAX_QUERY_BYTES: usize = 1024;
/// The number of low bits of a process id that hold a per-node counter. That allows two million concurrent sessions.
/// The console's `sessions.js` finds a session's node by the bits above them.
const NUMBER_BITS: u32 = 21;

/// The registry of the sessions on one gateway (the SQL layer of a node), by process id.
#[derive(Debug, Default)]
pub struct Backends {
    next_pid: AtomicU32,
    by_pid: Mutex<BTreeMap<u32, Arc<Backend>>>,
    /// The ids of the sessions' transactions.
    pub xids: Arc<Xids>,
}

/// The shared state of a session, accessible to other sessions and to the functions that its statements call.
#[derive(Debug)]
pub struct Backend {
    /// The session's equivalent of a PostgreSQL process id; never 0.
    pub pid: u32,
    /// The name of the role that has logged in.
    pub user: String,
    /// The oid of the role that has logged in.
    pub role: u32,
    /// The database that the session is connected to.
    pub database: Database,
    /// The source of the session's sequence values.
    pub sequences: Arc<Sequences>,
    /// The session's advisory locks.
    pub advisory: Arc<SessionAdvisoryLocks>,
    /// Cancels the session's statement or terminates the session.
    pub cancel: CancelToken,
    /// The session's resource group and quotas.
    pub resources: SessionResources,
    client: ClientConnection,
    /// When the session began, in microseconds since 1970 UTC.
    pub started_us: u64,
    /// The settings that FlareDB accepts but ignores, and about which the client has already had a notice.
    pub noted_settings: Mutex<BTreeSet<String>>,
    /// The LISTEN and NOTIFY actions of the open transaction, which take effect at commit.
    pub pending: Mutex<PendingNotifications>,
    /// The NOTIFY messages queued for the client, and the signal that wakes the session to send them.
    inbox: (Mutex<NotificationQueue>, Notify),
    notices: Mutex<NoticeQueue>,
    activity: Mutex<Activity>,
}

/// How a session's client has connected.
#[derive(Debug)]
struct ClientConnection {
    /// ADDRESS:PORT; empty if unknown.
    address: String,
    server_address: String,
    is_replication: bool,
    is_subscription_worker: bool,
    is_internal: bool,
    system_user: Option<String>,
    cancel_key: OnceLock<Bytes>,
}

/// A read-only transaction that keeps an exported snapshot from garbage collection.
struct ExportedSnapshot(kv::Txn);

impl std::fmt::Debug for ExportedSnapshot {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "ExportedSnapshot({})", self.0.start_ts())
    }
}

/// A session's data for `pg_stat_activity`. Times are microseconds since 1970 UTC.
#[derive(Debug, Default)]
struct Activity {
    state: SessionState,
    query: Vec<u8>,
    /// The statement's untruncated text, which only the session itself sees.
    full_query: String,
    query_started_us: u64,
    state_changed_us: u64,
    application_name: String,
    /// The snapshot of a slot that the session's last command has created.
    exported_snapshot: Option<ExportedSnapshot>,
    transaction: Option<TransactionActivity>,
    /// The id of the open transaction, which SQL functions such as `pg_current_xact_id()` show.
    xid: Option<Arc<RunningXid>>,
    is_fetching_xid: bool,
    /// The last result of `pg_current_snapshot()`.
    xid_snapshot: Option<(SnapshotRequest, Arc<XidSnapshot>)>,
    progress: Option<Progress>,
    /// How long a lock wait must last to be logged (`deadlock_timeout`); `None` if `log_lock_waits` is off.
    log_lock_waits_after: Option<Duration>,
    pending_times: PendingSessionTimes,
    slots: SlotActivity,
}

/// A session's use of replication slots.
#[derive(Debug, Default)]
struct SlotActivity {
    /// The name of each living [`SlotClaim`].
    claims: Vec<String>,
    /// The names of the session's temporary slots.
    temporary: BTreeSet<String>,
    sender: Option<SenderStatus>,
}

/// Lists a replication slot in its session's status until it is dropped.
#[derive(Debug)]
pub struct SlotClaim {
    backend: Arc<Backend>,
    name: String,
}

impl Drop for SlotClaim {
    fn drop(&mut self) {
        let slots = &mut self.backend.activity.lock().slots;
        if let Some(at) = slots.claims.iter().position(|name| *name == self.name) {
            slots.claims.swap_remove(at);
        }
        slots.sender = None;
    }
}

/// The times of a session, in microseconds, that are not yet part of its database's counters.
#[derive(Debug, Default)]
struct PendingSessionTimes {
    /// When the times were last counted, in microseconds since 1970.
    since_us: u64,
    active_us: u64,
    idle_in_transaction_us: u64,
}

#[derive(Debug)]
struct TransactionActivity {
    started_us: u64,
    start_ts: Timestamp,
    isolation: Isolation,
    read_only: bool,
    /// Start timestamps of the transactions that this DEFERRABLE transaction waits for to get a safe snapshot.
    blockers: Vec<u64>,
    /// Whether the snapshot is that of a replication slot, whose stream continues what the transaction reads.
    has_slot_snapshot: bool,
}

/// Shows in a session's status that it is fetching an id, until it is dropped.
struct FetchingXid<'a>(&'a Backend);

impl Drop for FetchingXid<'_> {
    fn drop(&mut self) {
        self.0.activity.lock().is_fetching_xid = false;
    }
}

impl Backends {
    /// Registers a new session and assigns its process id. `store` is the id of this node's store.
    pub(crate) fn register(
        &self,
        store: u64,
        (startup, role, database): (&Startup, u32, Database),
        resources: SessionResources,
        sequences: impl FnOnce(u32) -> Sequences,
        now_us: u64,
        advisory: impl FnOnce(u32) -> Arc<SessionAdvisoryLocks>,
    ) -> Arc<Backend> {
        let mut backends = self.by_pid.lock();
        let pid = loop {
            let number = self.next_pid.fetch_add(1, Ordering::Relaxed) & ((1 << NUMBER_BITS) - 1);
            let pid = StoreId(store).pid_prefix() << NUMBER_BITS | number;
            if pid != 0 && !backends.contains_key(&pid) {
                break pid;
            }
        };

        let backend = Arc::new(Backend {
            pid,
            user: startup.user.clone(),
            role,
            database,
            sequences: Arc::new(sequences(pid)),
            advisory: advisory(pid),
            cancel: CancelToken::with_account(Account::of_session(Arc::clone(resources.memory()))),
            inbox: (Mutex::new(NotificationQueue::new(resources.memory())), Notify::new()),
            resources,
            client: ClientConnection {
                address: startup.client_address.clone(),
                server_address: startup.server_address.clone(),
                is_replication: startup.is_replication,
                is_subscription_worker: startup.is_subscription_worker,
                is_internal: startup.is_internal,
                system_user: startup.system_user.clone(),
                cancel_key: OnceLock::new(),
            },
            started_us: now_us,
            noted_settings: Mutex::default(),
            pending: Mutex::default(),
            notices: Mutex::default(),
            activity: Mutex::new(Activity {
                state_changed_us: now_us,
                pending_times: PendingSessionTimes { since_us: now_us, ..PendingSessionTimes::default() },
                ..Activity::default()
            }),
        });

        backends.insert(pid, Arc::clone(&backend));
        backend
    }

    /// Unregisters a session that has ended.
    pub(crate) fn unregister(&self, pid: u32) {
        self.by_pid.lock().remove(&pid);
    }

    /// Adds the times that all sessions have spent until `now_us` to `counters`.
    pub(crate) fn flush_session_times(&self, counters: &Counters, now_us: u64) {
        self.by_pid.lock().values().for_each(|backend| backend.flush_session_times(counters, now_us));
    }

    pub(crate) fn all(&self) -> Vec<Arc<Backend>> {
        self.by_pid.lock().values().cloned().collect()
    }

    pub(crate) fn list(&self) -> Vec<SessionStatus> {
        self.by_pid.lock().values().map(|backend| backend.status()).collect()
    }

    /// Returns the sessions that have `log_lock_waits` enabled and whose running statement began by `time_us`. Each is
    /// paired with its `deadlock_timeout`.
    pub fn logging_lock_waits(&self, time_us: u64) -> Vec<(SessionStatus, Duration)> {
        let timeout = |backend: &Backend| {
            let activity = backend.activity.lock();
            let is_running = activity.state == SessionState::Active && activity.query_started_us <= time_us;
            activity.log_lock_waits_after.filter(|_| is_running)
        };

        self.by_pid
            .lock()
            .values()
            .filter_map(|backend| timeout(backend).map(|after| (backend.status(), after)))
            .collect()
    }

    /// Returns the number of sessions.
    pub(crate) fn len(&self) -> usize {
        self.by_pid.lock().len()
    }

    /// Returns the number of sessions for which `is_wanted` is true.
    pub fn count(&self, is_wanted: impl Fn(&Backend) -> bool) -> usize {
        self.by_pid.lock().values().filter(|backend| is_wanted(backend)).count()
    }

    /// Ends every session with 57P01.
    pub(crate) fn terminate_all(&self) {
        self.by_pid.lock().values().for_each(|backend| backend.cancel.terminate(SqlError::terminated()));
    }

    /// Terminates the sessions that hold advisory locks. Called when this node's catalog lease has expired: other nodes
    /// then treat its sessions as dead, and may take over their locks.
    pub(crate) fn terminate_advisory_holders(&self) {
        let all = self.by_pid.lock();
        let holders = all.values().filter(|backend| backend.advisory.holds_any());
        holders.for_each(|backend| backend.cancel.terminate(SqlError::locks_lost()));
    }

    /// Cancels or terminates a session of this gateway. Returns `false` for an unknown process id or a wrong secret.
    pub fn signal(&self, signal: &SignalRequest) -> bool {
        let Some(backend) = self.by_pid.lock().get(&signal.pid).cloned() else { return false };
        if !signal.secret.is_empty() && backend.client.cancel_key.get() != Some(&signal.secret) {
            return false;
        }

        if signal.terminate {
            backend.cancel.terminate(SqlError::terminated())
        } else {
            backend.cancel.cancel()
        }
        true
    }
}

impl Backend {
    /// Returns the session's advisory locks.
    pub fn advisory(&self) -> &Arc<SessionAdvisoryLocks> {
        &self.advisory
    }

    /// Returns whether the session is a replication connection.
    pub fn is_walsender(&self) -> bool {
        self.client.is_replication
    }

    /// Returns how the client has proved its identity, as `METHOD:IDENTITY`; `None` if it was trusted.
    pub fn system_user(&self) -> Option<&str> {
        self.client.system_user.as_deref()
    }

    /// Returns the client's ADDRESS:PORT; empty if it is unknown.
    pub fn client_address(&self) -> &str {
        &self.client.address
    }

    /// Returns the ADDRESS:PORT to which the client has connected; empty if it is unknown.
    pub fn server_address(&self) -> &str {
        &self.client.server_address
    }

    /// Returns whether the session runs FlareDB's own statements, and none of a user.
    pub fn is_internal(&self) -> bool {
        self.client.is_internal
    }

    /// Returns whether the session is neither a replication connection nor the worker of a subscription.
    pub fn is_client_backend(&self) -> bool {
        !self.client.is_replication && !self.client.is_subscription_worker
    }

    /// Lets other sessions import the snapshot of the read-only transaction `snapshot`, instead of an earlier one.
    pub fn set_exported_snapshot(&self, snapshot: Option<kv::Txn>) {
        self.activity.lock().exported_snapshot = snapshot.map(ExportedSnapshot);
    }

    /// Sets the secret that a CancelRequest must present. Only the first call has an effect.
    pub fn set_secret(&self, secret: Bytes) {
        let _ = self.client.cancel_key.set(secret);
    }

    /// Sets the name that `pg_stat_activity` shows. It does not change the session's setting.
    pub fn set_application_name(&self, name: &str) {
        name.clone_into(&mut self.activity.lock().application_name);
    }

    /// Returns a channel's name qualified with the session's database.
    pub(crate) fn qualified_channel(&self, name: &str) -> String {
        // No name contains NUL.
        format!("{}\0{name}", self.database.id)
    }

    /// The inverse of [`Self::qualified_channel`]; `None` for a channel of another database.
    pub(crate) fn own_channel<'a>(&self, qualified: &'a str) -> Option<&'a str> {
        let (database, name) = qualified.split_once('\0')?;
        (database.parse() == Ok(self.database.id)).then_some(name)
    }

    /// Queues a notification for the client. Terminates the session if the node has no memory for its queue.
    pub(crate) fn queue_notification(&self, mut notification: Notification) {
        if let Some(name) = self.own_channel(&notification.channel) {
            notification.channel = name.to_owned();
        }

        let mut inbox = self.inbox.0.lock();
        if !inbox.push(notification) {
            inbox.take();
            let message = "terminating connection because it takes no notifications";
            self.cancel.terminate(SqlError::new(SqlState::OUT_OF_MEMORY, message).fatal());
            return;
        }

        self.inbox.1.notify_one();
    }

    /// Waits until a NOTIFY message is queued for the client.
    pub async fn told(&self) {
        while self.inbox.0.lock().is_empty() {
            self.inbox.1.notified().await;
        }
    }

    /// Takes the queued notifications. They are sent to the client only between transactions.
    pub fn take_notifications(&self) -> Vec<Notification> {
        self.inbox.0.lock().take()
    }

    /// Queues a notice that a function raised, for the client.
    pub fn notice(&self, notice: SqlError) {
        self.notices.lock().push(notice, memory::operator_headroom);
    }

    /// Returns how many notices are queued. Pass it to [`Self::truncate_notices`] to drop those that come later.
    pub fn notice_count(&self) -> usize {
        self.notices.lock().len()
    }

    /// Drops the queued notices, except for the first `count`.
    pub fn truncate_notices(&self, count: usize) {
        self.notices.lock().truncate(count);
    }

    /// Empties the queue of notices for the client, and returns them oldest first.
    pub fn take_notices(&self) -> Vec<SqlError> {
        self.notices.lock().take()
    }

    /// Records the start of a statement.
    pub fn runs(&self, query: &str, now_us: u64, log_lock_waits_after: Option<Duration>) {
        let mut activity = self.activity.lock();
        activity.log_lock_waits_after = log_lock_waits_after;

        activity.full_query.clear();
        activity.full_query.shrink_to(MAX_QUERY_BYTES);
        activity.full_query.push_str(query);

        activity.query.clear();
        let redacted = crate::login::without_secrets(&query[..query.floor_char_boundary(MAX_QUERY_BYTES)]);
        activity.query.extend_from_slice(redacted.as_bytes());

        activity.query_started_us = now_us;
        activity.set_state(SessionState::Active, now_us);
    }

    /// Returns whether the session's last statement began at or after `time_us` (microseconds since 1970).
    pub(crate) fn has_begun_since(&self, time_us: u64) -> bool {
        self.activity.lock().query_started_us >= time_us
    }

    /// Starts progress reporting for a COPY or an index build. A table or index id of 0 means none.
    pub fn begins_progress(&self, command: &str, table: u32, index: u32) {
        let progress = Progress { command: command.to_owned(), table, index, ..Progress::default() };
        self.activity.lock().progress = Some(progress);
    }

    /// Sets the numbers of rows that the running COPY FROM has accepted, and that its WHERE clause has rejected.
    pub fn set_copied_rows(&self, rows: u64, excluded_rows: u64) {
        if let Some(progress) = &mut self.activity.lock().progress {
            progress.rows = rows;
            progress.excluded_rows = excluded_rows;
        }
    }

    /// Adds rows and bytes to the progress of the running COPY or index build.
    pub fn progresses(&self, rows: usize, bytes: usize) {
        if let Some(progress) = &mut self.activity.lock().progress {
            progress.rows += rows as u64;
            progress.bytes += bytes as u64;
        }
    }

    /// Returns the running statement's text as other sessions see it.
    pub fn label(&self) -> Bytes {
        Bytes::copy_from_slice(&self.activity.lock().query)
    }

    /// `current_query()`: the text of the client's last message.
    pub fn current_query(&self) -> String {
        self.activity.lock().full_query.clone()
    }

    /// Records that the session is idle and waits for the client.
    pub fn rests(&self, state: SessionState, now_us: u64) {
        let mut activity = self.activity.lock();
        activity.set_state(state, now_us);
        if activity.full_query.len() > MAX_QUERY_BYTES {
            activity.full_query = String::new();
        }
    }

    /// Adds the times that the session has spent until `now_us` to the counters of its database.
    pub(crate) fn flush_session_times(&self, counters: &Counters, now_us: u64) {
        let mut activity = self.activity.lock();
        activity.add_state_time(now_us);

        let since_us = now_us.max(activity.pending_times.since_us);
        let times = std::mem::replace(
            &mut activity.pending_times,
            PendingSessionTimes { since_us, ..PendingSessionTimes::default() },
        );

        let database = self.database.id;
        counters.add(Counter::SessionMicros, database, since_us - times.since_us);
        counters.add(Counter::ActiveMicros, database, times.active_us);
        counters.add(Counter::IdleInTransactionMicros, database, times.idle_in_transaction_us);
    }

    /// Records the start of a transaction.
    pub fn begins(&self, start_ts: Timestamp, (isolation, read_only): (Isolation, bool), started_us: u64) {
        self.activity.lock().transaction = Some(TransactionActivity {
            started_us,
            start_ts,
            isolation,
            read_only,
            blockers: Vec::new(),
            has_slot_snapshot: false,
        });
    }

    /// Records that the open transaction reads at the snapshot of a replication slot.
    pub fn set_slot_snapshot(&self) {
        self.activity.lock().transaction.iter_mut().for_each(|open| open.has_slot_snapshot = true);
    }

    /// Returns whether the open transaction reads at the snapshot of a replication slot.
    pub fn has_slot_snapshot(&self) -> bool {
        self.activity.lock().transaction.as_ref().is_some_and(|open| open.has_slot_snapshot)
    }

    /// Marks the open transaction as read-only.
    pub fn set_read_only(&self) {
        self.activity.lock().transaction.iter_mut().for_each(|open| open.read_only = true);
    }

    /// Records the start timestamps of the transactions that the session's DEFERRABLE transaction waits for.
    pub fn set_safe_snapshot_blockers(&self, blockers: Vec<u64>) {
        if let Some(open) = &mut self.activity.lock().transaction {
            open.blockers = blockers;
        }
    }

    /// Records the end of the transaction. Returns the result of [`RunningXid::end`], if it has an id.
    pub fn ends(&self) -> Option<LockRelease> {
        let mut activity = self.activity.lock();
        activity.transaction = None;
        let xid = activity.xid.take()?;
        drop(activity);
        xid.end()
    }

    /// Returns the id of the open transaction; 0 if it has none.
    pub fn xid(&self) -> u64 {
        self.activity.lock().xid.as_ref().map_or(0, |xid| xid.get())
    }

    /// Returns the id of the open transaction, through which it must commit if it has one.
    pub fn running_xid(&self) -> Option<Arc<RunningXid>> {
        self.activity.lock().xid.clone()
    }

    /// Returns the id of the open transaction. If it has none, it gets the result of `assignment`.
    pub async fn xid_or_assign(&self, assignment: BoxFuture<'_, SqlResult<RunningXid>>) -> SqlResult<Arc<RunningXid>> {
        if let Some(xid) = self.running_xid() {
            return Ok(xid);
        }

        self.activity.lock().is_fetching_xid = true;
        let _fetching = FetchingXid(self);
        let xid = Arc::new(assignment.await?);
        self.activity.lock().xid = Some(Arc::clone(&xid));
        Ok(xid)
    }

    /// Returns the last result of `pg_current_snapshot()`, if that was for the same snapshot.
    pub fn known_xid_snapshot(&self, request: SnapshotRequest) -> Option<Arc<XidSnapshot>> {
        let activity = self.activity.lock();
        let (known_request, snapshot) = activity.xid_snapshot.as_ref()?;
        (*known_request == request).then(|| Arc::clone(snapshot))
    }

    /// Keeps a result of `pg_current_snapshot()` for later calls.
    pub fn keep_xid_snapshot(&self, request: SnapshotRequest, snapshot: Arc<XidSnapshot>) {
        self.activity.lock().xid_snapshot = Some((request, snapshot));
    }

    /// Tells other sessions that this one uses the replication slot `name`, or is about to.
    pub fn claim_slot(self: &Arc<Self>, name: &str) -> SlotClaim {
        self.activity.lock().slots.claims.push(name.to_owned());
        SlotClaim { backend: Arc::clone(self), name: name.to_owned() }
    }

    /// Records whether the session has a temporary slot of this name.
    pub fn set_temporary_slot(&self, name: &str, exists: bool) {
        let temporary = &mut self.activity.lock().slots.temporary;
        if exists {
            temporary.insert(name.to_owned())
        } else {
            temporary.remove(name)
        };
    }

    /// Returns whether this session has created the temporary replication slot `name`, and not yet dropped it.
    pub fn has_temporary_slot(&self, name: &str) -> bool {
        self.activity.lock().slots.temporary.contains(name)
    }

    /// Gives up the session's temporary slots, which then count as dropped. Returns whether there were any.
    pub fn end_temporary_slots(&self) -> bool {
        !std::mem::take(&mut self.activity.lock().slots.temporary).is_empty()
    }

    /// Records the progress of the session's replication stream.
    pub fn set_sender(&self, sender: SenderStatus) {
        self.activity.lock().slots.sender = Some(sender);
    }

    /// Returns the session's progress for `pg_stat_replication`; `None` unless it is a WAL sender.
    pub fn sender(&self) -> Option<SenderStatus> {
        self.activity.lock().slots.sender
    }

    fn status(&self) -> SessionStatus {
        let activity = self.activity.lock();
        let open = activity.transaction.as_ref();
        let assigned_xid = activity.xid.as_ref().map_or(0, |xid| xid.get());
        SessionStatus {
            pid: self.pid,
            xid: if activity.is_fetching_xid { XID_BEING_ASSIGNED } else { assigned_xid },
            admission_wait: self.cancel.admission_wait(),
            progress: activity.progress.clone(),
            slots: activity.slots.claims.iter().chain(&activity.slots.temporary).cloned().collect(),
            sender: activity.slots.sender,
            read_only: open.is_some_and(|open| open.read_only),
            safe_snapshot_blockers: open.map_or_else(Vec::new, |open| open.blockers.clone()),
            database: self.database.name.clone(),
            database_id: self.database.id,
            user: self.user.clone(),
            application_name: activity.application_name.clone(),
            client_address: self.client.address.clone(),
            is_walsender: self.client.is_replication,
            is_subscription_worker: self.client.is_subscription_worker,
            exported_snapshot: activity.exported_snapshot.as_ref().map_or(0, |snapshot| snapshot.0.start_ts().0),
            started_us: self.started_us,
            state: activity.state as i32,
            query: Bytes::copy_from_slice(&activity.query),
            query_started_us: activity.query_started_us,
            state_changed_us: activity.state_changed_us,
            transaction_started_us: open.map_or(0, |open| open.started_us),
            transaction: open.map_or(0, |open| open.start_ts.0),
            advisory_owner: self.advisory.helper_start_ts().unwrap_or_default().0,
            isolation: open.map_or("", |open| open.isolation.name()).to_owned(),
        }
    }
}

impl Activity {
    /// Adds the uncounted time of the present state to `pending_times`. The state must then change, or `pending_times`
    /// be counted.
    fn add_state_time(&mut self, now_us: u64) {
        let time_us = now_us.saturating_sub(self.state_changed_us.max(self.pending_times.since_us));
        match self.state {
            SessionState::Idle => {}
            SessionState::Active => self.pending_times.active_us += time_us,
            SessionState::IdleInTransaction | SessionState::IdleInFailedTransaction => {
                self.pending_times.idle_in_transaction_us += time_us;
            }
        }
    }

    fn set_state(&mut self, state: SessionState, now_us: u64) {
        self.add_state_time(now_us);
        self.state = state;
        self.progress = None;
        self.state_changed_us = now_us;
    }
}
