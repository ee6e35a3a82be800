//! Waits for a table's current writers to end without blocking new ones, as PostgreSQL's CREATE INDEX CONCURRENTLY
//! and its creation of a replication slot do.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
};

use bytes::Bytes;
use catalog::{
    RelationId,
    error::SqlResult,
    planted::Planted,
    table_locks::{Mode, Modes, record},
};
use futures::future::{Either, select};
use kv::{
    Txn,
    waits::{self, WaitEvent},
};
use proto::{Timestamp, wire::TableUse};

use crate::{
    Gateway,
    table_locks::{FIRST_PAUSE, MAX_PAUSE, TableLockRequest},
};

/// A dummy table id. Deadlock detection only tracks transactions that hold a row lock. So a waiting transaction without
/// any lock takes a shared row lock on this id's key, which blocks no one.
const NO_TABLE: RelationId = RelationId { database: 0, oid: 0 };

/// A session's process id and its transaction's start timestamp, which is 0 if it has none yet.
type Writer = (u32, u64);

/// The transactions that write a table and that a DDL statement is still waiting for.
#[derive(Debug, Default)]
struct PendingWriters {
    /// The writing transactions that have not ended yet, by gateway id. Gateways that have not answered are absent.
    open_by_gateway: BTreeMap<u64, BTreeSet<Writer>>,
}

impl PendingWriters {
    /// Records the transactions that currently write the table on a gateway. Only those in the gateway's first answer
    /// are waited for; later ones are ignored.
    fn record_answer(&mut self, gateway: u64, current: BTreeSet<Writer>) {
        let Some(awaited) = self.open_by_gateway.get_mut(&gateway) else {
            self.open_by_gateway.insert(gateway, current);
            return;
        };

        // A transaction that was first reported without a start timestamp (0) may have one by now, so match it by its
        // session's process id.
        let is_present = |(pid, _): &Writer| awaited.contains(&(*pid, 0));
        let still_open: BTreeSet<Writer> =
            current.iter().filter(|writer| awaited.contains(writer) || is_present(writer)).copied().collect();
        *awaited = still_open;
    }

    /// Returns whether the wait is over: every gateway in `live` has answered, and all writers it reported have ended.
    fn have_all_ended(&self, live: &[u64]) -> bool {
        live.iter().all(|gateway| self.open_by_gateway.get(gateway).is_some_and(BTreeSet::is_empty))
    }

    /// Returns the start timestamps of the transactions still being waited for, omitting those that have none yet.
    fn transactions(&self) -> Vec<Timestamp> {
        let all = self.open_by_gateway.values().flatten();
        all.filter(|(_, transaction)| *transaction != 0).map(|(_, transaction)| Timestamp(*transaction)).collect()
    }
}

fn has_mode(used: &TableUse, mode: Mode) -> bool {
    Modes::from_bits(used.modes as u8).iter().any(|modes| modes == mode)
}

impl Gateway {
    /// Waits until the transactions that currently write `table`, on any node, have ended. `waiter` is the caller's
    /// transaction, which has locked the table. Fails with 40P01 on a deadlock, and 55P03 at the lock timeout.
    pub async fn writers_ended(
        &self,
        table: RelationId,
        waiter: Option<&Txn>,
        request: &TableLockRequest,
    ) -> SqlResult<()> {
        if self.plant().has(Planted::IgnoreWriters) {
            return Ok(());
        }
        let writes = |used: &TableUse| RelationId::from(used.table) == table && has_mode(used, Mode::RowExclusive);
        self.wait_for_holders(writes, waiter, table, request).await
    }

    /// Waits until all nodes know this node's catalog, and the transactions that then write, truncate or
    /// rewrite a table of the database have ended. `waiter` is the transaction of the caller's session `pid`, if it has
    /// one. Fails with 40P01 on a deadlock, and 55P03 at the lock timeout.
    pub async fn writers_of_database_ended(
        &self,
        database: u32,
        (pid, waiter): (u32, Option<&Txn>),
        request: &TableLockRequest,
    ) -> SqlResult<()> {
        let catalog = self.known_catalog();
        self.config().pd.publish_catalog(catalog.version, Bytes::new()).await?;

        if let Some(waiter) = waiter {
            waiter.lock_rows(&[record::queue_key(NO_TABLE)], &request.row_lock(kv::RowLockMode::KeyShare)).await?;
        }

        let writes = |used: &TableUse| {
            let is_writer = has_mode(used, Mode::RowExclusive) || has_mode(used, Mode::AccessExclusive);
            is_writer && used.pid != pid && RelationId::from(used.table).database == database
        };
        self.wait_for_holders(writes, waiter, NO_TABLE, request).await?;

        // A lock that a leader change has lost would fail the commit, and the repeated statement would find its own slot.
        if let Some(waiter) = waiter {
            waiter.give_up_rows(&[record::queue_key(NO_TABLE)]).await;
        }
        Ok(())
    }

    /// Waits until the transactions that currently lock `table` in any mode have ended. `waiter` is the caller's
    /// transaction, which has not locked the table.
    pub async fn users_ended(&self, table: RelationId, waiter: &Txn, request: &TableLockRequest) -> SqlResult<()> {
        waiter.lock_rows(&[record::queue_key(NO_TABLE)], &request.row_lock(kv::RowLockMode::KeyShare)).await?;
        let locks =
            |used: &TableUse| RelationId::from(used.table) == table && !Modes::from_bits(used.modes as u8).is_empty();
        self.wait_for_holders(locks, Some(waiter), NO_TABLE, request).await
    }

    /// Waits until the transactions that currently hold a table lock that `matters` have ended.
    ///
    /// The wait is reported to deadlock detection under the table id `queue`, on whose queue key the caller's
    /// transaction `waiter` must hold a row lock.
    async fn wait_for_holders(
        &self,
        matters: impl Fn(&TableUse) -> bool + Sync,
        waiter: Option<&Txn>,
        queue: RelationId,
        request: &TableLockRequest,
    ) -> SqlResult<()> {
        let clock = &self.config().clock;
        let key = record::queue_key(queue);
        let until = request.deadline(&**clock);
        let mut writers = PendingWriters::default();
        let mut backoff = kv::Backoff::new(FIRST_PAUSE, MAX_PAUSE);

        loop {
            // List the live gateways first, then ask them for their table locks. A gateway that starts in between need
            // not be waited for, because it starts with the newest catalog.
            let live = self.config().pd.live_gateways().await?;
            let local_uses = (self.id(), self.table_lock_uses());
            let others =
                self.client().gateways().await?.into_iter().map(|(_, answer)| (answer.gateway_id, answer.uses));
            for (gateway, uses) in others.filter(|(gateway, _)| *gateway != local_uses.0).chain([local_uses.clone()]) {
                let holds = |used: &&TableUse| !used.waits && matters(used);
                writers.record_answer(
                    gateway,
                    uses.iter().filter(holds).map(|used| (used.pid, used.transaction)).collect(),
                );
            }

            if writers.have_all_ended(&live) {
                // Some of them may have ended by PREPARE TRANSACTION.
                let prepared = self.prepared()?;
                return prepared.wait_for_holders(&matters, until).await;
            }
            if until.is_some_and(|until| clock.now() >= until) {
                return Err(kv::Error::LockTimeout.into());
            }

            let in_the_way = writers.transactions();
            let _wait = waits::begin_lock(WaitEvent::Relation, &key, in_the_way.first().copied().unwrap_or_default());
            let behind = async {
                match waiter.filter(|_| !in_the_way.is_empty()) {
                    Some(txn) => txn.wait_behind(&key, &in_the_way, &request.label).await,
                    None => std::future::pending().await,
                }
            };
            if let Either::Left((error, _)) = select(pin!(behind), clock.sleep(backoff.next_pause())).await {
                return Err(error.into());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_those_are_waited_for_who_were_there_first() {
        let mut writers = PendingWriters::default();
        writers.record_answer(1, BTreeSet::from([(7, 100), (8, 0)]));
        assert!(!writers.have_all_ended(&[1, 2]));

        // Session 8 has got its start timestamp and is still awaited. Session 9 began later and is ignored.
        writers.record_answer(1, BTreeSet::from([(7, 100), (8, 200), (9, 300)]));
        writers.record_answer(2, BTreeSet::new());
        assert_eq!(writers.transactions(), [Timestamp(100), Timestamp(200)]);

        // The awaited transactions of sessions 7 and 8 have ended. The new transaction of session 7 is ignored.
        writers.record_answer(1, BTreeSet::from([(7, 400), (9, 300)]));
        assert!(writers.have_all_ended(&[1, 2]) && writers.have_all_ended(&[1]) && !writers.have_all_ended(&[1, 3]));
    }
}
