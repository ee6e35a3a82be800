//! What a session is doing, as `pg_stat_activity` and the counters of its database show it.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use catalog::error::{SqlError, SqlState};
use kv::{Job, LockRelease};
use proto::{
    Timestamp,
    wire::{JobState, Progress, SessionState, SessionStatus},
};
use syntax::normalise;
use table::{
    counters::{Counter, Counters},
    write::Isolation,
};

use super::{Backend, slots::SlotActivity};
use crate::xids::{RunningXid, SnapshotRequest, XID_BEING_ASSIGNED, XidSnapshot};

/// Bytes of a statement's text that other sessions can see: PostgreSQL's `track_activity_query_size`.
const MAX_QUERY_BYTES: usize = 1024;

/// A session's data for `pg_stat_activity`. Times are microseconds since 1970 UTC.
#[derive(Default)]
pub(super) struct Activity {
    pub(super) state: SessionState,
    /// The statement's text with its secrets, which only the session itself sees. Others get [`Activity::shown_query`].
    full_query: String,
    pub(super) query_started_us: u64,
    state_changed_us: u64,
    application_name: String,
    /// The snapshot of a slot that the session's last command has created. The read-only transaction keeps it from
    /// garbage collection.
    exported_snapshot: Option<kv::Txn>,
    transaction: Option<TransactionActivity>,
    /// The id of the open transaction, which SQL functions such as `pg_current_xact_id()` show.
    pub(super) xid: Option<Arc<RunningXid>>,
    pub(super) is_fetching_xid: bool,
    /// The last result of `pg_current_snapshot()`.
    pub(super) xid_snapshot: Option<(SnapshotRequest, Arc<XidSnapshot>)>,
    progress: Option<Progress>,
    /// The jobs that the running statement has left unfinished. They end with its error.
    interrupted_jobs: Vec<Job>,
    /// How long a lock wait must last to be logged (`deadlock_timeout`); `None` if `log_lock_waits` is off.
    pub(super) log_lock_waits_after: Option<Duration>,
    pending_times: PendingSessionTimes,
    pub(super) slots: SlotActivity,
}

/// What `pg_stat_activity` shows of an idle session that moves.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct MigratableActivity {
    #[prost(string, tag = "1")]
    query: String,
    #[prost(uint64, tag = "2")]
    query_started_us: u64,
    #[prost(uint64, tag = "3")]
    state_changed_us: u64,
    #[prost(string, tag = "4")]
    application_name: String,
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

/// A statement that runs, or a session's last one, without its constants and secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RunningStatement {
    /// The oid of the session's role.
    pub role: u32,
    /// The oid of its database.
    pub database: u32,
    /// The result of [`normalise::query_id`].
    pub query_id: i64,
    /// The beginning of its text.
    pub text: String,
}

impl RunningStatement {
    /// The most bytes of a statement that are looked at.
    const MAX_SQL_BYTES: usize = 64 << 10;

    /// Describes the statement `sql` of `role` in `database`.
    pub fn new(role: u32, database: u32, sql: &str) -> Self {
        let text = normalise::beginning_with_parameters(sql.trim());
        let text = crate::secrets::without_secrets(&text[..text.floor_char_boundary(MAX_QUERY_BYTES)]).to_owned();
        RunningStatement { role, database, query_id: normalise::query_id(sql), text }
    }
}

impl Backend {
    /// Returns when the session's statement began, in microseconds since 1970, if it runs one.
    pub fn active_since_us(&self) -> Option<u64> {
        let activity = self.activity.lock();
        (activity.state == SessionState::Active).then_some(activity.query_started_us)
    }

    /// Returns the session's running or last statement.
    pub fn running_statement(&self) -> RunningStatement {
        let activity = self.activity.lock();
        let sql =
            activity.full_query[..activity.full_query.floor_char_boundary(RunningStatement::MAX_SQL_BYTES)].to_owned();
        drop(activity);
        RunningStatement::new(self.role, self.database.id, &sql)
    }

    /// Cancels the running statement, if it is the one that began at `started_us`. Returns whether it is.
    pub(super) fn cancel_statement(&self, started_us: u64) -> bool {
        // The next statement needs this lock before it clears the request.
        let activity = self.activity.lock();
        let is_meant = activity.state == SessionState::Active && activity.query_started_us == started_us;
        if is_meant {
            self.cancel.cancel();
        }
        is_meant
    }

    /// Lets other sessions import the snapshot of the read-only transaction `snapshot`, instead of an earlier one.
    pub fn set_exported_snapshot(&self, snapshot: Option<kv::Txn>) {
        self.activity.lock().exported_snapshot = snapshot;
    }

    /// Sets the name that `pg_stat_activity` shows. It does not change the session's setting.
    pub fn set_application_name(&self, name: &str) {
        name.clone_into(&mut self.activity.lock().application_name);
    }

    /// Records the start of a statement.
    pub fn runs(&self, query: &str, now_us: u64, log_lock_waits_after: Option<Duration>) {
        let mut activity = self.activity.lock();
        activity.log_lock_waits_after = log_lock_waits_after;

        activity.full_query.clear();
        activity.full_query.shrink_to(MAX_QUERY_BYTES);
        activity.full_query.push_str(query);

        activity.query_started_us = now_us;
        activity.set_state(SessionState::Active, now_us);
    }

    /// Returns whether the session's last statement began at or after `time_us` (microseconds since 1970).
    pub(crate) fn has_begun_since(&self, time_us: u64) -> bool {
        self.activity.lock().query_started_us >= time_us
    }

    /// Returns when the session's last statement began, in microseconds since 1970.
    pub fn statement_started_us(&self) -> u64 {
        self.activity.lock().query_started_us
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

    /// Keeps a job that the running statement has given up, until the statement's error is known.
    pub fn interrupt_job(&self, job: Job) {
        self.activity.lock().interrupted_jobs.push(job);
    }

    /// Ends the interrupted jobs with the `error` of their statement.
    pub fn fail_interrupted_jobs(&self, error: &SqlError) {
        let state = if error.sqlstate == SqlState::QUERY_CANCELED { JobState::Cancelled } else { JobState::Failed };
        for job in std::mem::take(&mut self.activity.lock().interrupted_jobs) {
            job.update_status(|status| {
                status.set_state(state);
                status.failures += 1;
                status.last_error = error.to_string();
            });
        }
    }

    /// Returns the running statement's text as other sessions see it.
    pub fn label(&self) -> Bytes {
        Bytes::copy_from_slice(self.activity.lock().shown_query().as_bytes())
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
            activity.full_query = activity.shown_query().to_owned();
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

    pub(crate) fn migratable_activity(&self) -> MigratableActivity {
        let activity = self.activity.lock();
        MigratableActivity {
            query: activity.shown_query().to_owned(),
            query_started_us: activity.query_started_us,
            state_changed_us: activity.state_changed_us,
            application_name: activity.application_name.clone(),
        }
    }

    pub(crate) fn restore_activity(&self, saved: &MigratableActivity) {
        let mut activity = self.activity.lock();
        activity.full_query.clone_from(&saved.query);
        activity.query_started_us = saved.query_started_us;
        activity.state_changed_us = saved.state_changed_us;
        activity.application_name.clone_from(&saved.application_name);
    }

    pub(super) fn status(&self) -> SessionStatus {
        let activity = self.activity.lock();
        let open = activity.transaction.as_ref();
        let assigned_xid = activity.xid.as_ref().map_or(0, |xid| xid.get());
        SessionStatus {
            pid: self.pid,
            xid: if activity.is_fetching_xid { XID_BEING_ASSIGNED } else { assigned_xid },
            wait_event: self.timeline.event().into(),
            progress: activity.progress.clone(),
            slots: activity.slots.claims.iter().chain(&activity.slots.temporary).cloned().collect(),
            sender: activity.slots.sender,
            read_only: open.is_some_and(|open| open.read_only),
            safe_snapshot_blockers: open.map_or_else(Vec::new, |open| open.blockers.clone()),
            database: self.database.name.clone(),
            database_id: self.database.id,
            user: self.user.clone(),
            role: self.role,
            application_name: activity.application_name.clone(),
            client_address: self.client.address.clone(),
            is_walsender: self.client.is_replication,
            is_subscription_worker: self.client.is_subscription_worker,
            exported_snapshot: activity.exported_snapshot.as_ref().map_or(0, |snapshot| snapshot.start_ts().0),
            started_us: self.started_us,
            state: activity.state as i32,
            query: Bytes::copy_from_slice(activity.shown_query().as_bytes()),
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
    /// Returns the statement's text as other sessions see it. It is searched for secrets only now, because few
    /// statements are ever looked at.
    fn shown_query(&self) -> &str {
        crate::secrets::without_secrets(&self.full_query[..self.full_query.floor_char_boundary(MAX_QUERY_BYTES)])
    }

    /// Returns the activity of a session that begins at `now_us`.
    pub(super) fn new(now_us: u64) -> Self {
        let pending_times = PendingSessionTimes { since_us: now_us, ..PendingSessionTimes::default() };
        Activity { state_changed_us: now_us, pending_times, ..Activity::default() }
    }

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
        self.interrupted_jobs.clear();
        self.state_changed_us = now_us;
    }
}
