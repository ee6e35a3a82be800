//! Gives each session of a gateway its process id, and finds sessions by it.
//!
//! A process id has the prefix of the store where its session began in the upper bits, and in the lower bits a counter
//! that wraps. PD gives no two stores the same prefix ([`StoreId::pid_prefix`]). The counter skips the ids of the
//! gateway's sessions, and those that are *reserved* for sessions that have moved away. So an id is unique in the cluster.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    ops::Range,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use catalog::error::SqlError;
use parking_lot::Mutex;
use proto::{
    StoreId,
    wire::{SessionState, SessionStatus, SignalRequest},
};
use table::counters::Counters;

use super::Backend;
use crate::xids::Xids;

/// The number of low bits of a process id that hold a per-node counter. That allows two million concurrent sessions.
const NUMBER_BITS: u32 = 21;
/// The most process ids that are reserved. The other half is left for new sessions.
const MAX_RESERVED_PIDS: usize = 1 << (NUMBER_BITS - 1);

/// Returns the process ids that the gateway of `store` gives out.
pub(crate) fn pids_of(store: StoreId) -> Range<u32> {
    let first = store.pid_prefix() << NUMBER_BITS;
    first..first + (1 << NUMBER_BITS)
}

/// The registry of the sessions on one gateway (the SQL layer of a node), by process id.
#[derive(Default)]
pub struct Backends {
    by_pid: Mutex<BTreeMap<u32, Arc<Backend>>>,
    /// Locked after `by_pid`.
    pids: Mutex<PidCounter>,
    /// The ids of the sessions' transactions.
    pub xids: Arc<Xids>,
}

#[derive(Default)]
struct PidCounter {
    next_number: u32,
    /// The ids of this gateway's prefix that sessions on other gateways may have.
    reserved: BTreeSet<u32>,
}

impl Backends {
    /// Registers the session that `new_backend` creates for an unused process id. `store` is this node's.
    pub(crate) fn register(&self, store: StoreId, new_backend: impl FnOnce(u32) -> Backend) -> Arc<Backend> {
        let mut backends = self.by_pid.lock();
        let mut pids = self.pids.lock();
        let pid = loop {
            let pid = pids_of(store).start + pids.next_number;
            pids.next_number = (pids.next_number + 1) % (1 << NUMBER_BITS);
            if pid != 0 && !backends.contains_key(&pid) && !pids.reserved.contains(&pid) {
                break pid;
            }
        };

        let backend = Arc::new(new_backend(pid));
        backends.insert(pid, Arc::clone(&backend));
        backend
    }

    /// Registers a session that brings its process id along. Returns `None` if a session here has that id.
    pub(crate) fn register_migrated(&self, backend: Backend) -> Option<Arc<Backend>> {
        match self.by_pid.lock().entry(backend.pid) {
            Entry::Vacant(entry) => Some(Arc::clone(entry.insert(Arc::new(backend)))),
            Entry::Occupied(_) => None,
        }
    }

    /// Keeps new sessions from getting `pid`. Returns `false` instead if too many ids are reserved.
    pub(crate) fn reserve_pid(&self, pid: u32) -> bool {
        let reserved = &mut self.pids.lock().reserved;
        if reserved.len() < MAX_RESERVED_PIDS {
            reserved.insert(pid);
        }
        reserved.contains(&pid)
    }

    /// Returns the reserved ids whose sessions are not here.
    pub(crate) fn absent_reserved_pids(&self) -> Vec<u32> {
        let backends = self.by_pid.lock();
        let pids = self.pids.lock();
        pids.reserved.iter().copied().filter(|pid| !backends.contains_key(pid)).collect()
    }

    /// Lets new sessions have the reserved ids of sessions that have ended.
    pub(crate) fn free_pids(&self, ended: &[u32]) {
        let mut pids = self.pids.lock();
        for pid in ended {
            pids.reserved.remove(pid);
        }
    }

    /// Unregisters a session that has ended.
    pub(crate) fn unregister(&self, pid: u32) {
        self.by_pid.lock().remove(&pid);
    }

    /// Adds the times that all sessions have spent until `now_us` to `counters`.
    pub(crate) fn flush_session_times(&self, counters: &Counters, now_us: u64) {
        self.by_pid.lock().values().for_each(|backend| backend.flush_session_times(counters, now_us));
    }

    /// Returns all sessions.
    pub fn all(&self) -> Vec<Arc<Backend>> {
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

    /// Ends every session with `error`.
    pub(crate) fn terminate_all(&self, error: &SqlError) {
        self.by_pid.lock().values().for_each(|backend| backend.cancel.terminate(error.clone()));
    }

    /// Terminates the sessions that hold advisory locks. Called when this node's catalog lease has expired: other nodes
    /// then treat its sessions as dead, and may take over their locks.
    pub(crate) fn terminate_advisory_holders(&self) {
        let all = self.by_pid.lock();
        let holders = all.values().filter(|backend| backend.advisory.holds_any());
        holders.for_each(|backend| backend.cancel.terminate(SqlError::locks_lost()));
    }

    /// Cancels or terminates a session of this gateway, and returns it. `None` for an unknown process id, a wrong
    /// secret, or another start than the signal is meant for.
    pub(crate) fn signal(&self, signal: &SignalRequest) -> Option<Arc<Backend>> {
        let backend = self.by_pid.lock().get(&signal.pid).cloned()?;
        if !signal.secret.is_empty() && backend.secret() != Some(&signal.secret) {
            return None;
        }

        match (signal.terminate, signal.started_us) {
            (true, started_us) if [0, backend.started_us].contains(&started_us) => {
                backend.has_terminate_signal.store(true, Ordering::Release);
                backend.cancel.terminate(SqlError::terminated());
            }
            (false, 0) => backend.cancel.cancel(),
            (false, started_us) if backend.cancel_statement(started_us) => {}
            _ => return None,
        }
        Some(backend)
    }
}
