//! Table locks: LOCK TABLE, and what every statement and every change of the schema locks (PostgreSQL 13.3.1).
//!
//! ```text
//!   weak modes     ACCESS SHARE, ROW SHARE, ROW EXCLUSIVE: what statements on rows take. Each gateway has them of every table, with its catalog
//!                  lease; a session notes in its fence what it uses. No message.
//!   strong modes   the others:   1  a place in the queue of the table, a row lock                            in a leader's memory
//!                                2  enter the table's record, in which nobody who lives stands against it    replicated
//!                                3  call the table back: every gateway puts up a barrier, behind which new uses that the lock excludes
//!                                   wait, and acknowledges when those before it have ended                   in gateways' memory
//!                  at the end:   leave the record ─► lower the barriers ─► give the row lock up
//! ```
//!
//! A change of the schema leaves the record with its own commit, and lowers the barriers when the change is published. Its session may die
//! in between. So whoever reads a record also reads the catalog's version, and reaches that version before it goes on.
//!
//! The record is what counts, as with advisory locks ([`crate::advisory`]): a lost queue lets the next one come as far as the record. A gateway
//! that starts, or whose lease ran out, reads all records before it serves. So the lock is had when every gateway that may live has
//! acknowledged, and PD says which may: one is dead when PD's time has passed its lease, below which its commits stay, and so
//! has a clock by which it shows nothing any more. A gateway that was silent so long dooms its transactions when it comes back.
//!
//! One whose node is back is dead at once. The new process has the lock of the data directory, so the old one shows nothing any more; and
//! every store has told the new one that it refuses what the old one had sent, and has done with what it had begun (`kv::service::callers`).
//! Both are needed: a write on its way would otherwise be committed below the lease, after the lock was had. Where a store does
//! not answer there is no proof, and the lease is waited for.
//!
//! A statement that meets a barrier stands in the table's queue, too, so that it comes after whom it waits for, is seen, and is part of
//! the waits that are searched for deadlocks. It goes on as soon as the barrier is lowered, or the record says that it stands for nobody. Who
//! has a use already that the lock waits for does not wait for the lock. And who has its turn and waits for transactions of gateways tells
//! the queue's store for which.
//!
//! A request that has its turn and still waits may be part of a soft deadlock (`kv::deadlock`). It then lowers its barriers and
//! goes to the end of the queue.
//!
//! Difference from PostgreSQL: A LOCK TABLE that a lost lease may have undone is 40001.
//!
//! | file | |
//! | --- | --- |
//! | `mode` | modes and what they exclude (PURE) |
//! | `record` | the record, keys (PURE) |
//! | `barriers` | what a gateway knows of strong locks |
//! | `strong` | the three steps, and the way back |
//! | `weak` | waiting at a barrier |

mod strong;
mod weak;

use std::{collections::BTreeSet, fmt, sync::Arc, time::Duration};

use bytes::Bytes;
use catalog::{
    CatalogSnapshot, Fence, LeasedCatalog,
    error::{SqlError, SqlResult, SqlState},
    table_locks::{self, Mode, Modes, SessionId, record::Holder},
};
use futures::future::{BoxFuture, Shared};
use kv::{CommitOptions, Floor, Instant, OnLocked, RowLock, RowLockMode, Txn};
use parking_lot::Mutex;

use crate::config::GatewayConfig;

pub(crate) use self::weak::Wanted;

/// Strong locks of one transaction at most, each with a row in some leader's memory and a record.
const MAX_LOCKS: usize = 10_000;
/// Pauses of one that waits for what nobody will call it for.
pub(crate) const FIRST_PAUSE: Duration = Duration::from_millis(10);
pub(crate) const MAX_PAUSE: Duration = Duration::from_millis(200);
/// How long a gateway is asked to wait for the end of uses; after the first look, which is short, so that a deadlock is seen soon.
const FIRST_LOOK: Duration = Duration::from_millis(5);
const LOOK: Duration = Duration::from_millis(400);

/// The strong locks of a session.
pub(crate) struct TableLocks {
    config: GatewayConfig,
    catalog: Arc<LeasedCatalog>,
    me: SessionId,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// In the order in which they were taken.
    held: Vec<(u32, Mode)>,
    /// Of the last change of a record.
    turn: u64,
    /// Records that are being left; what comes next comes behind them.
    leaving: Option<Shared<BoxFuture<'static, ()>>>,
}

/// How a lock is asked for.
#[derive(Clone, Debug)]
pub(crate) struct Ask {
    /// Or 55P03 at once.
    pub wait: bool,
    /// lock_timeout; `None`: as long as it takes.
    pub timeout: Option<Duration>,
    /// For those who look at who waits for whom: the statement.
    pub label: Bytes,
}

impl Ask {
    pub(crate) fn until(&self, clock: &dyn kv::Clock) -> Option<Instant> {
        self.timeout.map(|limit| clock.now() + limit)
    }

    /// The same request for a row lock.
    pub(crate) fn row_lock(&self, mode: RowLockMode) -> RowLock {
        let on_locked = match (self.wait, self.timeout) {
            (false, _) => OnLocked::Refuse,
            (true, Some(limit)) => OnLocked::WaitFor(limit),
            (true, None) => OnLocked::Wait,
        };
        RowLock { mode, on_locked, absent: true, label: self.label.clone() }
    }
}

impl TableLocks {
    /// Of a new session.
    pub(crate) fn new(config: GatewayConfig, catalog: Arc<LeasedCatalog>, me: SessionId) -> Arc<Self> {
        Arc::new(TableLocks { config, catalog, me, state: Mutex::default() })
    }

    /// How many the transaction has taken: a place for [`TableLocks::end_since`].
    pub(crate) fn place(&self) -> usize {
        self.state.lock().held.len()
    }

    /// The session, and the tables that its transaction locks.
    pub(crate) fn held(&self) -> (SessionId, Vec<u32>) {
        let tables = BTreeSet::from_iter(self.state.lock().held.iter().map(|(table, _)| *table));
        (self.me, tables.into_iter().collect())
    }

    fn modes(&self, table: u32) -> Modes {
        self.state.lock().modes(table)
    }

    /// Reads a table's record in a new transaction. On return the gateway works with all changes that former holders have committed.
    async fn read(&self, table: u32) -> SqlResult<(Txn, Vec<Holder>)> {
        self.read_in(self.config.client.begin().await?, table).await
    }

    async fn read_in(&self, txn: Txn, table: u32) -> SqlResult<(Txn, Vec<Holder>)> {
        let (holders, version) = catalog::store::table_lock_holders(&txn, table).await?;
        self.reach_version(version).await?;
        Ok((txn, holders))
    }

    /// Waits until this gateway has a catalog version that is committed.
    pub(crate) async fn reach_version(&self, version: u64) -> SqlResult<()> {
        if version > self.catalog.current_version() {
            self.config.pd.publish_catalog(version, Bytes::new()).await?;
            self.catalog.reached(version).await;
        }
        Ok(())
    }

    /// This gateway's catalog of all databases.
    pub(crate) fn catalog(&self) -> Arc<CatalogSnapshot> {
        self.catalog.current()
    }
}

impl State {
    fn modes(&self, table: u32) -> Modes {
        Modes::of(self.held.iter().filter(|(known, _)| *known == table).map(|(_, mode)| *mode))
    }

    fn next_turn(&mut self) -> u64 {
        self.turn += 1;
        self.turn
    }
}

impl fmt::Debug for TableLocks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TableLocks")
    }
}

/// 55P03.
pub(crate) fn not_available(table: &str) -> SqlError {
    SqlError::new(SqlState::LOCK_NOT_AVAILABLE, format!("could not obtain lock on relation \"{table}\""))
}

/// `false`: another session was there first, or the answer is lost; look again.
async fn write(txn: Txn, table: u32, holders: &[Holder]) -> SqlResult<bool> {
    table_locks::put(&txn, table, holders)?;
    match txn.commit(CommitOptions { floor: Floor::StartTs, max_commit_ts: None }).await {
        Ok(_) => Ok(true),
        Err(error) if error.is_retryable() || matches!(error, kv::Error::CommitUnknown(_)) => Ok(false),
        Err(error) => Err(error.into()),
    }
}
