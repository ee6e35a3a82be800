//! The part of a session that other sessions see. It serves `pg_stat_activity`, `pg_cancel_backend` and
//! `pg_terminate_backend` across all nodes.
//!
//! ```text
//!   session ── its activity ──► Backend ◄── this gateway's Backends ◄── requests from the gateways of all nodes
//! ```

mod activity;
mod registry;
mod slots;
mod xid;

use std::{
    collections::BTreeSet,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::Bytes;
use catalog::{
    Database,
    error::{SqlError, SqlState},
};
use kv::waits::Timeline;
use memory::Account;
use parking_lot::Mutex;
use tokio::sync::Notify;

use self::activity::Activity;
use crate::{
    advisory::SessionAdvisoryLocks,
    cancel::CancelToken,
    client_queues::{NoticeQueue, NotificationQueue},
    config::Startup,
    notification::{Notification, PendingNotifications},
    resources::SessionResources,
    sequence::Sequences,
    table_locks::NoticeSink,
};
pub(crate) use activity::MigratableActivity;
pub use activity::RunningStatement;
pub use registry::Backends;
pub(crate) use registry::pids_of;
pub use slots::SlotClaim;

/// The `tracing` target of the log lines that settings such as `log_statement` turn on. These lines may contain
/// statement texts and user data.
pub const SQL_LOG: &str = "sql_log";

/// The shared state of a session, accessible to other sessions and to the functions that its statements call.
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
    /// What the session waits for, and the times of its statement.
    pub timeline: Arc<Timeline>,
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
    /// Whether another gateway may have a copy of the session, because of a move that is not decided yet.
    is_migrating: AtomicBool,
    /// Whether another session has asked for this one's end.
    has_terminate_signal: AtomicBool,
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

impl NoticeSink for Backend {
    fn notice(&self, notice: SqlError) {
        Backend::notice(self, notice);
    }
}

impl Backend {
    /// Creates the shared state of a session that begins at `now_us`.
    pub(crate) fn new(
        pid: u32,
        (startup, role, database): (&Startup, u32, Database),
        resources: SessionResources,
        sequences: Sequences,
        advisory: Arc<SessionAdvisoryLocks>,
        now_us: u64,
    ) -> Self {
        Backend {
            pid,
            user: startup.user.clone(),
            role,
            database,
            sequences: Arc::new(sequences),
            advisory,
            cancel: CancelToken::with_account(Account::of_session(Arc::clone(resources.memory()))),
            inbox: (Mutex::new(NotificationQueue::new(resources.memory())), Notify::new()),
            resources,
            timeline: Arc::default(),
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
            activity: Mutex::new(Activity::new(now_us)),
            is_migrating: AtomicBool::new(false),
            has_terminate_signal: AtomicBool::new(false),
        }
    }

    /// Returns whether another gateway may have a copy of the session, because of a move that is not decided yet.
    pub fn is_migrating(&self) -> bool {
        self.is_migrating.load(Ordering::Acquire)
    }

    pub(crate) fn set_migrating(&self, is_migrating: bool) {
        self.is_migrating.store(is_migrating, Ordering::Release);
    }

    /// Returns whether another session has asked for this one's end.
    pub(crate) fn has_terminate_signal(&self) -> bool {
        self.has_terminate_signal.load(Ordering::Acquire)
    }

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

    /// Sets the secret that a CancelRequest must present. Only the first call has an effect.
    pub fn set_secret(&self, secret: Bytes) {
        let _ = self.client.cancel_key.set(secret);
    }

    /// Returns the secret that a CancelRequest must present.
    pub(crate) fn secret(&self) -> Option<&Bytes> {
        self.client.cancel_key.get()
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

    /// Returns the queued notifications, and leaves them queued.
    pub(crate) fn queued_notifications(&self) -> Vec<Notification> {
        self.inbox.0.lock().as_slice().to_vec()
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
}
