//! Finds the sessions that wait for a lock and those that block them, for `pg_blocking_pids` and `log_lock_waits`.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use catalog::{
    error::SqlResult,
    store::prepared::PREPARED_PID,
    table_locks::{Modes, record::table_of_queue},
};
use gateway::{Gateway, advisory::Name, backend::SQL_LOG};
use proto::wire::{RowLockStatus, SessionStatus, TableUse};

/// A session's wait for a lock: the kind of lock, and the sessions that block it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LockWait {
    /// The kind of lock, as in `pg_locks.locktype`: `tuple`, `advisory` or `relation`.
    pub lock_type: &'static str,
    /// The process ids of the sessions that hold a conflicting lock, or wait for one further ahead in the queue.
    pub blockers: BTreeSet<u32>,
}

/// Asks all nodes for their sessions and locks. Returns the waits by process id.
pub async fn fetch(client: &kv::Client) -> SqlResult<BTreeMap<u32, LockWait>> {
    let gateways = client.gateways().await?;
    let locks = client.row_locks().await?;
    let prepared = super::prepared::table_locks(client).await?;
    let sessions = gateways.iter().flat_map(|(_, gateway)| &gateway.sessions);
    let uses = Vec::from_iter(gateways.iter().flat_map(|(_, gateway)| &gateway.uses).chain(&prepared));
    Ok(waits(sessions, locks.iter().map(|(_, lock)| lock), &uses))
}

fn waits<'a>(
    sessions: impl Iterator<Item = &'a SessionStatus>,
    locks: impl Iterator<Item = &'a RowLockStatus>,
    uses: &[&TableUse],
) -> BTreeMap<u32, LockWait> {
    let owners = sessions.flat_map(|session| [session.transaction, session.advisory_owner].map(|ts| (ts, session.pid)));
    let prepared = uses
        .iter()
        .filter(|table_use| table_use.pid == PREPARED_PID)
        .map(|table_use| (table_use.transaction, table_use.pid));
    let pids = BTreeMap::from_iter(owners.chain(prepared).filter(|(ts, _)| *ts != 0));

    let mut waits = BTreeMap::<u32, LockWait>::new();
    for lock in locks.filter(|lock| !lock.granted) {
        let Some(pid) = pids.get(&lock.owner) else { continue };
        let wait = waits.entry(*pid).or_default();
        wait.lock_type = match (Name::of_queue(&lock.key), table_of_queue(&lock.key)) {
            (Some(_), _) => "advisory",
            (None, Some(_)) => "relation",
            (None, None) => "tuple",
        };
        wait.blockers.extend(lock.waits_for.iter().filter_map(|ts| pids.get(ts)).filter(|other| *other != pid));
    }

    let modes = |table_use: &TableUse| Modes::from_bits(table_use.modes as u8);
    for waiting_use in uses.iter().filter(|table_use| table_use.waits) {
        let holders = uses.iter().filter(|table_use| {
            !table_use.waits && table_use.table == waiting_use.table && table_use.pid != waiting_use.pid
        });
        let wait = waits.entry(waiting_use.pid).or_default();
        wait.lock_type = "relation";
        wait.blockers
            .extend(holders.filter(|holder| modes(holder).exclude_any(modes(waiting_use))).map(|holder| holder.pid));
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
        let current = if sessions.is_empty() { Ok(BTreeMap::new()) } else { fetch(gateway.client()).await };
        let Ok(current) = current else { return };

        let mut ended = std::mem::take(&mut self.waits);
        for (session, timeout) in &sessions {
            let Some(wait) = current.get(&session.pid) else { continue };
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
                    lock_type = wait.lock_type,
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
