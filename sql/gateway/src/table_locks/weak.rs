//! Makes queries and DML wait while another session has a conflicting DDL lock on their table. Each gateway keeps such
//! locks in memory, as *barriers*.

use std::{pin::pin, time::Duration};

use catalog::{
    error::SqlResult,
    table_locks::{
        Mode, Modes,
        record::{self, Holder},
    },
};
use futures::future::{Either, select};
use kv::{
    RowLockMode, Txn,
    waits::{self, WaitEvent},
};

use super::{MAX_PAUSE, TableLockRequest, TableLocks};

/// A blocked statement polls the table's lock holders. Every this many polls, it also checks that they are still alive.
const LOOKS_FOR_DEAD: u32 = 10;
/// How long a statement that waits for a table lock sleeps, if another waiter on this gateway is already polling the
/// lock's holders.
const IDLE_PAUSE: Duration = Duration::from_secs(1);

/// A table lock request of a query or DML that is blocked by another session's strong (DDL) lock.
#[derive(Clone, Copy, Debug)]
pub struct WeakLockRequest {
    /// The oid of the table.
    pub table: u32,
    /// The mode that the statement waits for.
    pub mode: Mode,
    /// The modes in which the transaction already holds the table.
    pub held: Modes,
}

impl TableLocks {
    /// Waits until no strong (DDL) table lock blocks the request of `txn`. With NOWAIT, returns `false` if one does.
    pub async fn wait(&self, txn: &Txn, request: WeakLockRequest, lock_options: &TableLockRequest) -> SqlResult<bool> {
        if !lock_options.wait {
            self.remove_stale_barriers(request.table, false).await?;
            return Ok(!self.is_blocked(request));
        }

        let key = [record::queue_key(self.relation(request.table))];
        let row_mode =
            if request.mode == Mode::RowExclusive { RowLockMode::NoKeyUpdate } else { RowLockMode::KeyShare };
        let lock = lock_options.row_lock(row_mode);

        let mut lowered = pin!(self.wait_for_barrier(request, lock_options));
        let waited = match select(lowered.as_mut(), pin!(txn.lock_rows(&key, &lock))).await {
            Either::Left((lowered, _)) => lowered,
            // Getting to the head of the wait queue does not prove that the table is free, because a leader change can
            // lose the queue. So also wait until this node knows that the DDL lock is released.
            Either::Right((Ok(_), _)) => lowered.await,
            Either::Right((Err(error), _)) => Err(error.into()),
        };

        if self.modes(request.table).is_empty() {
            txn.give_up_rows(&key).await;
        }
        waited.map(|()| true)
    }

    fn is_blocked(&self, WeakLockRequest { table, mode, held }: WeakLockRequest) -> bool {
        self.catalog.barriers().stop(self.relation(table), mode, held, self.session_id)
    }

    /// Waits until this gateway learns that the blocking DDL lock is released. Also polls the stored list of holders,
    /// in case the release message was lost.
    async fn wait_for_barrier(&self, request: WeakLockRequest, lock_options: &TableLockRequest) -> SqlResult<()> {
        let until = lock_options.deadline(&*self.config.clock);
        let clock = &self.config.clock;
        let barriers = self.catalog.barriers();
        let mut pause = MAX_PAUSE;
        let key = catalog::table_locks::record::queue_key(self.relation(request.table));
        let _wait = waits::begin_lock(WaitEvent::Relation, &key, proto::Timestamp::ZERO);

        loop {
            let lowered = pin!(barriers.lowered());
            if !self.is_blocked(request) {
                return Ok(());
            }

            let remaining = until.map_or(pause, |until| until.since(clock.now()));
            if remaining.is_zero() {
                return Err(kv::Error::LockTimeout.into());
            }
            select(lowered, clock.sleep(pause.min(remaining))).await;

            // Only one waiting session per node polls the table's stored lock holders. The others sleep longer, and
            // take over if that session stops polling.
            pause = IDLE_PAUSE;
            if let Some(check_count) = barriers.claim_look(self.relation(request.table), clock.now(), MAX_PAUSE / 2) {
                pause = MAX_PAUSE;
                self.remove_stale_barriers(request.table, check_count.is_multiple_of(LOOKS_FOR_DEAD)).await?;
            }
        }
    }

    /// Lowers this node's barriers (in-memory copies of DDL locks) on the table if their session is no longer in the
    /// stored list of holders. With `thorough`, also lowers those whose session has died.
    pub(crate) async fn remove_stale_barriers(&self, table: u32, thorough: bool) -> SqlResult<()> {
        // List the barriers before reading the stored holders. Otherwise a lock taken between the two reads would have
        // a barrier but no holder, and its barrier would be lowered by mistake.
        let barriers = self.catalog.barriers().on(self.relation(table));
        let others = barriers.iter().filter(|holder| holder.session != self.session_id);
        let others: Vec<Holder> = others.copied().collect();
        if others.is_empty() {
            return Ok(());
        }

        let (_, record) = self.read_holders(table).await?;
        let is_still_holder = |holder: &Holder| record.iter().any(|candidate| candidate.session == holder.session);
        let (remaining, mut departed): (Vec<Holder>, Vec<Holder>) = others.into_iter().partition(is_still_holder);
        if thorough {
            departed.extend(self.dead_holders(&remaining).await?);
            // Read the holders again, which also updates this gateway's catalog. A dead session may have committed a
            // schema change just before it died.
            self.read_holders(table).await?;
        }

        self.catalog.barriers().lower(self.relation(table), &departed);
        Ok(())
    }
}
