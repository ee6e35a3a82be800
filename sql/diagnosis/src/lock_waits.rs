//! Finds the sessions that wait for a lock and those that block them, for `pg_blocking_pids`, `log_lock_waits` and the
//! history of waits.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use catalog::{
    error::SqlResult,
    store::prepared::{self, PREPARED_PID},
    table_locks::{Modes, record::queue_key},
};
use gateway::{Gateway, backend::SQL_LOG};
use kv::waits::WaitEvent;
use proto::wire::{RowLockStatus, SessionStatus, TableUse};

use crate::events;

/// How the statement of a prepared transaction begins. Its name follows.
pub(crate) const PREPARE: &str = "PREPARE TRANSACTION ";

/// A session's wait for a lock: the kind of lock, and the sessions that block it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LockWait {
    /// The kind of lock: of a row, of a table, or an advisory one.
    pub event: WaitEvent,
    /// The key of the lock's queue.
    pub key: Bytes,
    /// The process ids of the sessions that hold a conflicting lock, or wait for one further ahead in the queue.
    pub blockers: BTreeSet<u32>,
    /// The start timestamps of their transactions, which tell prepared ones apart.
    pub transactions: BTreeSet<u64>,
}

/// The lock waits of the cluster at one moment.
#[derive(Debug, Default)]
pub struct LockWaits {
    /// The waits by process id.
    pub by_pid: BTreeMap<u32, LockWait>,
    /// A prepared transaction is among them, as a session whose last statement has prepared it.
    sessions: Vec<SessionStatus>,
}

impl LockWaits {
    /// Returns a session that blocks the session `pid`, directly or through others, and does not wait itself.
    pub fn head_of_chain(&self, pid: u32) -> Option<&SessionStatus> {
        let mut seen = BTreeSet::from([pid]);
        let mut unvisited = vec![pid];
        while let Some(waiter) = unvisited.pop() {
            let wait = self.by_pid.get(&waiter)?;
            for blocker in &wait.blockers {
                if !self.by_pid.contains_key(blocker) {
                    let mut sessions = self.sessions.iter().filter(|session| session.pid == *blocker);
                    return sessions
                        .find(|session| *blocker != PREPARED_PID || wait.transactions.contains(&session.transaction));
                }
                unvisited.extend(seen.insert(*blocker).then_some(*blocker));
            }
        }
        None
    }
}

/// Asks all nodes for their sessions and locks.
pub async fn fetch(client: &kv::Client) -> SqlResult<LockWaits> {
    // Each may wait for a silent node.
    let (gateways, locks, prepared) = futures::join!(client.gateways(), client.row_locks(), prepared::read_all(client));
    let (gateways, locks, prepared) = (gateways?, locks?, prepared?);
    let prepared_sessions = Vec::from_iter(prepared.iter().map(|record| SessionStatus {
        pid: PREPARED_PID,
        role: record.owner,
        database_id: record.database,
        transaction: record.start_ts,
        transaction_started_us: record.prepared_us,
        query: format!("{PREPARE}{}", analyzer::deparse::literal(&record.gid)).into(),
        ..SessionStatus::default()
    }));
    let mut uses = Vec::from_iter(prepared.into_iter().flat_map(|record| record.table_locks));
    let mut sessions = Vec::new();
    for (_, gateway) in gateways {
        uses.extend(gateway.uses);
        sessions.extend(gateway.sessions);
    }
    let by_pid = waits(&sessions, locks.iter().map(|(_, lock)| lock), &uses);
    sessions.extend(prepared_sessions);
    Ok(LockWaits { by_pid, sessions })
}

fn waits<'a>(
    sessions: &[SessionStatus],
    locks: impl Iterator<Item = &'a RowLockStatus>,
    uses: &[TableUse],
) -> BTreeMap<u32, LockWait> {
    let owners =
        sessions.iter().flat_map(|session| [session.transaction, session.advisory_owner].map(|ts| (ts, session.pid)));
    let prepared = uses
        .iter()
        .filter(|table_use| table_use.pid == PREPARED_PID)
        .map(|table_use| (table_use.transaction, table_use.pid));
    let pids = BTreeMap::from_iter(owners.chain(prepared).filter(|(ts, _)| *ts != 0));

    let mut waits = BTreeMap::<u32, LockWait>::new();
    for lock in locks.filter(|lock| !lock.granted) {
        let Some(pid) = pids.get(&lock.owner) else { continue };
        let wait = waits.entry(*pid).or_default();
        wait.event = events::of_lock_queue(&lock.key);
        wait.key = lock.key.clone();
        wait.transactions.extend(&lock.waits_for);
        wait.blockers.extend(lock.waits_for.iter().filter_map(|ts| pids.get(ts)).filter(|other| *other != pid));
    }

    let modes = |table_use: &TableUse| Modes::from_bits(table_use.modes as u8);
    for waiting_use in uses.iter().filter(|table_use| table_use.waits) {
        let holders = uses.iter().filter(|table_use| {
            !table_use.waits && table_use.table == waiting_use.table && table_use.pid != waiting_use.pid
        });
        let wait = waits.entry(waiting_use.pid).or_default();
        wait.event = WaitEvent::Relation;
        wait.key = queue_key(waiting_use.table.into());
        for holder in holders.filter(|holder| modes(holder).exclude_any(modes(waiting_use))) {
            wait.blockers.insert(holder.pid);
            wait.transactions.insert(holder.transaction);
        }
    }
    waits
}

/// Implements `log_lock_waits` on one node. A task calls [`LockWaitLog::poll`] every [`LockWaitLog::INTERVAL`].
///
/// Polls are usually cheap: other nodes are contacted only if a session with `log_lock_waits` on has been running a
/// statement for a whole interval.
#[derive(Debug, Default)]
pub struct LockWaitLog {
    /// For each waiting statement (process id, start time): when its wait was first seen, in µs, and whether the wait
    /// has been logged.
    waits: BTreeMap<(u32, u64), (u64, bool)>,
}

impl LockWaitLog {
    /// The time between two polls, and so the precision of the logged times.
    pub const INTERVAL: Duration = Duration::from_millis(250);

    /// Logs each lock wait on this node once it has lasted `deadlock_timeout`, and again when it ends.
    pub async fn poll(&mut self, gateway: &Gateway) {
        let now_us = gateway.now_us();
        let sessions = gateway.backends().logging_lock_waits(now_us.saturating_sub(Self::INTERVAL.as_micros() as u64));
        let current = if sessions.is_empty() { Ok(LockWaits::default()) } else { fetch(gateway.client()).await };
        let Ok(current) = current else { return };

        let mut ended = std::mem::take(&mut self.waits);
        for (session, timeout) in &sessions {
            let Some(wait) = current.by_pid.get(&session.pid) else { continue };
            let key = (session.pid, session.query_started_us);
            let (since_us, was_logged) = ended.remove(&key).unwrap_or((now_us, false));
            let waited = Duration::from_micros(now_us.saturating_sub(since_us));
            let is_due = !was_logged && waited >= *timeout;
            if is_due {
                tracing::info!(
                    target: SQL_LOG,
                    pid = session.pid,
                    user = session.user,
                    database = session.database,
                    lock_type = events::names(wait.event).map(|(_, name)| name),
                    waited_ms = waited.as_millis() as u64,
                    blocking_pids = ?wait.blockers,
                    statement = &*String::from_utf8_lossy(&session.query),
                    "still waiting for a lock"
                );
            }
            self.waits.insert(key, (since_us, was_logged || is_due));
        }

        for ((pid, _), (since_us, _)) in ended.into_iter().filter(|(_, (_, was_logged))| *was_logged) {
            tracing::info!(target: SQL_LOG, pid, waited_ms = now_us.saturating_sub(since_us) / 1000, "lock wait ended");
        }
    }
}
