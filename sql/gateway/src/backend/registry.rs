//! Gives each session of a gateway its process id, and finds sessions by it.
//!
//! A session's process id has its store's prefix in the upper bits, and in the lower bits a counter that wraps and
//! skips the ids in use. PD gives no two stores the same prefix ([`StoreId::pid_prefix`]), so it is unique in the cluster.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use catalog::{Database, error::SqlError};
use memory::Account;
use parking_lot::Mutex;
use proto::{
    StoreId,
    wire::{SessionState, SessionStatus, SignalRequest},
};
use table::counters::Counters;
use tokio::sync::Notify;

use super::{Backend, ClientConnection, activity::Activity};
use crate::{
    advisory::SessionAdvisoryLocks, cancel::CancelToken, client_queues::NotificationQueue, config::Startup,
    resources::SessionResources, sequence::Sequences, xids::Xids,
};

/// The number of low bits of a process id that hold a per-node counter. That allows two million concurrent sessions.
/// The console's `sessions.js` finds a session's node by the bits above them.
const NUMBER_BITS: u32 = 21;

/// The registry of the sessions on one gateway (the SQL layer of a node), by process id.
#[derive(Default)]
pub struct Backends {
    next_pid: AtomicU32,
    by_pid: Mutex<BTreeMap<u32, Arc<Backend>>>,
    /// The ids of the sessions' transactions.
    pub xids: Arc<Xids>,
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
            activity: Mutex::new(Activity::new(now_us)),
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
