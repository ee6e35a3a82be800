//! Table locks, both those of LOCK TABLE and those that statements take implicitly (PostgreSQL manual, 13.3.1).
//!
//! ```text
//!   weak modes     ACCESS SHARE, ROW SHARE and ROW EXCLUSIVE, which queries and DML take. A gateway's catalog lease
//!                  grants them for all tables, without a message. A session records its uses in its `SchemaFence`.
//!   strong modes   1  queue: take a row lock on the table's queue key                       in a leader's memory
//!                  2  join the table's holder record, once it has no live conflict          replicated
//!                  3  call back: each gateway raises a barrier that blocks new conflicting
//!                     uses, and acknowledges when the earlier ones have ended               in gateways' memory
//!   release        leave the record ─► lower the barriers ─► release the row lock
//! ```
//!
//! The holder record is the replicated list of the sessions that hold a strong lock on a table. The commit of a schema
//! change removes its session from the record; the barriers are lowered later, once the change is published. The
//! session may die between these two steps. So whoever reads a record also reads the catalog version, and waits until
//! its own gateway has that version.
//!
//! As with advisory locks ([`crate::advisory`]), the record is authoritative: if the queue is lost, the next request
//! still waits for the record's holders. A gateway that starts, or whose lease has expired, reads all records before it
//! serves. So a lock can be granted once every gateway that PD considers live has acknowledged it.
//!
//! A gateway counts as dead once its lease has expired by two measures: by PD's timestamps, so that it cannot commit,
//! and by elapsed time, so that it returns no more results. If it comes back, it aborts its open transactions.
//!
//! A gateway whose node has restarted is dead at once, for two reasons that are both needed. The new process holds the
//! lock of the data directory, so the old one returns no more results. And every store has confirmed that it refuses
//! the old process's requests and has finished those it had begun (`kv::service::write::callers`); otherwise an
//! in-flight write could commit after the lock was granted. If a store does not answer, the lease has to expire first.
//!
//! A statement blocked by a barrier also joins the table's queue, so that it keeps its turn, appears in lock views and
//! takes part in deadlock detection. It proceeds as soon as the barrier is lowered, or the record shows that the
//! barrier's lock was released. A barrier does not block a transaction that the strong lock is itself waiting for. For
//! deadlock detection, the request at the head of the queue reports the transactions that it waits for.
//!
//! A request at the head of the queue that still waits may be part of a soft deadlock (`kv::deadlock`). It then lowers
//! its barriers and moves to the end of the queue.
//!
//! A prepared transaction has no session, so a request also waits for its record ([`crate::prepared`]).
//!
//! Unlike in PostgreSQL, a transaction fails with 40001 if an expired lease may have voided its LOCK TABLE.
//!
//! | file | |
//! | --- | --- |
//! | `catalog::table_locks` | the modes and their conflicts, the record, and a gateway's barriers |
//! | `strong` | taking and releasing strong locks |
//! | `weak` | waiting at a barrier |
//! | `prepared` | prepared transactions as holders |

pub(crate) mod prepared;
mod strong;
mod weak;

use std::{
    collections::BTreeSet,
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use catalog::{
    CatalogSnapshot, LeasedCatalog, RelationId, SchemaFence,
    error::{SqlError, SqlResult, sql_error},
    store::prepared::{PREPARED_PID, PreparedRecord},
    table_locks::{self, Mode, Modes, SessionId, record::Holder},
};
use futures::future::{BoxFuture, Shared};
use kv::{CommitOptions, CommitTsFloor, Instant, OnLocked, RowLock, RowLockMode, Txn};
use parking_lot::Mutex;

use self::prepared::PreparedTransactions;
use crate::config::GatewayConfig;

pub use self::weak::WeakLockRequest;

/// Maximum number of DDL or LOCK TABLE locks per transaction. Each costs a stored record, and a row lock in a region
/// leader's memory.
const MAX_LOCKS: usize = 20_000;
/// The first pause between polls of a table lock's holders. Waiters poll because a release is not always announced.
pub(crate) const FIRST_PAUSE: Duration = Duration::from_millis(10);
pub(crate) const MAX_PAUSE: Duration = Duration::from_millis(200);
/// When a DDL lock is first announced, how long each node may wait for its sessions to release the table before it
/// answers. Later rounds wait longer (`LOOK`); a quick first answer lets deadlock detection start early.
const FIRST_LOOK: Duration = Duration::from_millis(5);
const LOOK: Duration = Duration::from_millis(400);

/// A session, as its table locks see it.
pub trait NoticeSink: Send + Sync + 'static {
    /// Queues a notice for the session's client.
    fn notice(&self, notice: SqlError);
}

/// A session's strong table locks: those in modes above ROW EXCLUSIVE, as DDL takes them. Every live node must
/// acknowledge such a lock. A plain oid is one of the session's database.
pub struct TableLocks {
    config: GatewayConfig,
    catalog: Arc<LeasedCatalog>,
    session_id: SessionId,
    database: u32,
    /// The session that gets the notices. A prepared transaction has none.
    backend: Option<Weak<dyn NoticeSink>>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The held locks as (table id, mode), in acquisition order.
    held_locks: Vec<(u32, Mode)>,
    /// The sequence number of the session's last lock change, so that gateways can ignore outdated messages.
    change_seq: u64,
    /// The background task that is releasing table locks, if any. Later acquisitions and releases wait for it.
    release_task: Option<Shared<BoxFuture<'static, ()>>>,
}

/// The options of a table lock request.
#[derive(Clone, Debug)]
pub struct TableLockRequest {
    /// Whether to wait for a conflicting lock. If false, the request fails at once (NOWAIT, 55P03).
    pub wait: bool,
    /// `lock_timeout`; `None` means no limit.
    pub timeout: Option<Duration>,
    /// The statement's text, shown in lock views and deadlock reports.
    pub label: Bytes,
}

impl TableLockRequest {
    pub(crate) fn deadline(&self, clock: &dyn kv::Clock) -> Option<Instant> {
        self.timeout.map(|limit| clock.now() + limit)
    }

    /// Returns a row lock request in `mode`, with this table lock request's NOWAIT, timeout and label.
    pub fn row_lock(&self, mode: RowLockMode) -> RowLock {
        let on_locked = match (self.wait, self.timeout) {
            (false, _) => OnLocked::Refuse,
            (true, Some(limit)) => OnLocked::WaitFor(limit),
            (true, None) => OnLocked::Wait,
        };
        RowLock { mode, on_locked, absent: true, label: self.label.clone() }
    }
}

impl TableLocks {
    /// Creates the empty lock set of a new session.
    pub fn new(
        config: GatewayConfig,
        catalog: Arc<LeasedCatalog>,
        me: SessionId,
        database: u32,
        backend: Option<Weak<dyn NoticeSink>>,
    ) -> Arc<Self> {
        Arc::new(TableLocks { config, catalog, session_id: me, database, backend, state: Mutex::default() })
    }

    /// Creates the holder that stands for a prepared transaction.
    pub(crate) fn of_prepared(
        config: &GatewayConfig,
        catalog: &Arc<LeasedCatalog>,
        record: &PreparedRecord,
    ) -> Arc<Self> {
        let holder = SessionId { gateway: record.start_ts, pid: PREPARED_PID };
        Self::new(config.clone(), Arc::clone(catalog), holder, record.database, None)
    }

    fn relation(&self, oid: u32) -> RelationId {
        RelationId { database: self.database, oid }
    }

    fn prepared(&self) -> PreparedTransactions<'_> {
        PreparedTransactions { config: &self.config, catalog: &self.catalog }
    }

    /// Returns how many strong (DDL) locks the transaction has taken so far. Passing this count to
    /// [`TableLocks::end_since`] releases the locks taken later.
    pub fn place(&self) -> usize {
        self.state.lock().held_locks.len()
    }

    /// Returns the session's id, and the ids of the tables on which its transaction holds DDL locks.
    pub fn held(&self) -> (SessionId, Vec<RelationId>) {
        let tables = BTreeSet::from_iter(self.state.lock().held_locks.iter().map(|(table, _)| *table));
        (self.session_id, tables.into_iter().map(|table| self.relation(table)).collect())
    }

    fn modes(&self, table: u32) -> Modes {
        self.state.lock().modes(table)
    }

    /// Reads the stored list of a table's lock holders in a new transaction. On return, this gateway's catalog includes
    /// all schema changes of former holders.
    async fn read_holders(&self, table: u32) -> SqlResult<(Txn, Vec<Holder>)> {
        self.read_holders_in(self.config.client.begin().await?, table).await
    }

    async fn read_holders_in(&self, txn: Txn, table: u32) -> SqlResult<(Txn, Vec<Holder>)> {
        let (holders, version) = catalog::store::table_lock_holders(&txn, self.relation(table)).await?;
        self.reach_version(version).await?;
        Ok((txn, holders))
    }

    /// Waits until this node's catalog is at least at the committed `version`. If it is behind, first asks PD to
    /// announce that version to all nodes.
    pub async fn reach_version(&self, version: u64) -> SqlResult<()> {
        if version > self.catalog.current_version() {
            self.config.pd.publish_catalog(version, Bytes::new()).await?;
            self.catalog.reached(version).await;
        }
        self.load_catalog().await
    }

    /// Makes sure that this gateway has the newest catalog of the session's database in memory.
    pub(crate) async fn load_catalog(&self) -> SqlResult<()> {
        if !self.catalog.is_ready(self.database) {
            self.catalog.load(self.database).await?;
        }
        Ok(())
    }

    /// Returns this gateway's newest catalog of the session's database, unless it must be read from storage first.
    pub(crate) fn catalog(&self) -> Option<Arc<CatalogSnapshot>> {
        self.catalog.loaded(self.database)
    }
}

impl State {
    fn modes(&self, table: u32) -> Modes {
        Modes::of(self.held_locks.iter().filter(|(candidate, _)| *candidate == table).map(|(_, mode)| *mode))
    }

    /// Fails with 53200 if the transaction may take no further lock.
    fn check_room_for_lock(&self) -> SqlResult<()> {
        if self.held_locks.len() >= MAX_LOCKS {
            return Err(sql_error!(OUT_OF_MEMORY, "out of shared memory")
                .with_hint(format!("A transaction has at most {MAX_LOCKS} strong table locks.")));
        }
        Ok(())
    }

    fn next_change_seq(&mut self) -> u64 {
        self.change_seq += 1;
        self.change_seq
    }
}

/// Returns error 55P03 for a table lock that is not available.
pub fn not_available(table: &str) -> SqlError {
    sql_error!(LOCK_NOT_AVAILABLE, "could not obtain lock on relation \"{table}\"")
}

/// Commits the stored list of a table's lock holders. Returns `false` on a write conflict or an unknown outcome; the
/// caller then retries.
async fn commit_holders(txn: Txn, table: RelationId, holders: &[Holder]) -> SqlResult<bool> {
    table_locks::put(&txn, table, holders)?;
    match txn.commit(CommitOptions { floor: CommitTsFloor::StartTs, max_commit_ts: None }).await {
        Ok(_) => Ok(true),
        Err(error) if error.is_retryable() || matches!(error, kv::Error::CommitUnknown(_)) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use catalog::error::SqlState;

    use super::*;

    #[test]
    fn a_transaction_takes_at_most_20_000_strong_locks() {
        let mut state = State::default();
        for table in 0..20_000_u32 {
            state.check_room_for_lock().unwrap();
            state.held_locks.push((table, Mode::Share));
        }
        assert_eq!(state.check_room_for_lock().unwrap_err().sqlstate, SqlState::OUT_OF_MEMORY);
    }
}
