//! Waiting for the end of the transactions that write a table now, while others go on to write it (as PostgreSQL's CREATE INDEX
//! CONCURRENTLY does). Nobody is held up.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
};

use catalog::{
    error::SqlResult,
    planted::Planted,
    table_locks::{Mode, Modes, record},
};
use futures::future::{Either, select};
use kv::Txn;
use proto::{Timestamp, wire::TableUse};

use crate::gateway::Gateway;
use crate::table_locks::{Ask, FIRST_PAUSE, MAX_PAUSE};

/// The id of no table. A wait is recorded at a row that the waiter has locked, and a shared lock in this queue stops nobody.
const NO_TABLE: u32 = 0;

/// A session's process id and its transaction; 0: it has no timestamp yet.
type Writer = (u32, u64);

/// The writers of one table that are waited for, by gateway.
#[derive(Debug, Default)]
struct Writers {
    /// Of gateways that have answered.
    there: BTreeMap<u64, BTreeSet<Writer>>,
}

impl Writers {
    /// A gateway says who writes the table. Those who come after its first answer are not waited for.
    fn answered(&mut self, gateway: u64, now: BTreeSet<Writer>) {
        let Some(there) = self.there.get_mut(&gateway) else {
            self.there.insert(gateway, now);
            return;
        };
        // One that had no timestamp may have one by now.
        let known = |(pid, _): &Writer| there.contains(&(*pid, 0));
        let still: BTreeSet<Writer> =
            now.iter().filter(|writer| there.contains(writer) || known(writer)).copied().collect();
        *there = still;
    }

    /// Whether all have ended, when only these gateways may live.
    fn ended(&self, live: &[u64]) -> bool {
        live.iter().all(|gateway| self.there.get(gateway).is_some_and(BTreeSet::is_empty))
    }

    /// Their transactions, as far as those have a name.
    fn transactions(&self) -> Vec<Timestamp> {
        let all = self.there.values().flatten();
        all.filter(|(_, transaction)| *transaction != 0).map(|(_, transaction)| Timestamp(*transaction)).collect()
    }
}

impl Gateway {
    /// Until every transaction has ended that writes `table` now, on whichever node. `waiter` is the transaction that waits and has
    /// locked the table: 40P01 when one of them waits for it. 55P03 after the lock timeout.
    pub(crate) async fn writers_ended(&self, table: u32, waiter: Option<&Txn>, ask: &Ask) -> SqlResult<()> {
        if self.plant().has(Planted::IgnoreWriters) {
            return Ok(());
        }
        let writes = |modes: Modes| modes.iter().any(|mode| mode == Mode::RowExclusive);
        self.holders_ended((table, writes), (waiter, table), ask).await
    }

    /// The same for every transaction that locks `table` in any mode. `waiter` has not locked the table.
    pub(crate) async fn users_ended(&self, table: u32, waiter: &Txn, ask: &Ask) -> SqlResult<()> {
        waiter.lock_rows(&[record::queue_key(NO_TABLE)], &ask.row_lock(kv::RowLockMode::KeyShare)).await?;
        self.holders_ended((table, |modes: Modes| !modes.is_empty()), (Some(waiter), NO_TABLE), ask).await
    }

    /// Waits for the transactions whose modes `count`. `waiter` has a place in the queue of the table `queue`.
    async fn holders_ended(
        &self,
        (table, count): (u32, impl Fn(Modes) -> bool),
        (waiter, queue): (Option<&Txn>, u32),
        ask: &Ask,
    ) -> SqlResult<()> {
        let (clock, key) = (&self.config().clock, record::queue_key(queue));
        let until = ask.until(&**clock);
        let (mut writers, mut pause) = (Writers::default(), FIRST_PAUSE);
        loop {
            // Asked first: one that starts later knows the newest catalog.
            let live = self.config().pd.live_gateways().await?;
            let own = (self.id(), self.uses());
            let others =
                self.client().gateways().await?.into_iter().map(|(_, answer)| (answer.gateway_id, answer.uses));
            for (gateway, uses) in others.filter(|(gateway, _)| *gateway != own.0).chain([own.clone()]) {
                let holds =
                    |used: &&TableUse| used.table == table && !used.waits && count(Modes::from_bits(used.modes as u8));
                writers.answered(gateway, uses.iter().filter(holds).map(|used| (used.pid, used.transaction)).collect());
            }
            if writers.ended(&live) {
                return Ok(());
            }
            if until.is_some_and(|until| clock.now() >= until) {
                return Err(kv::Error::LockTimeout.into());
            }
            let in_the_way = writers.transactions();
            let behind = async {
                match waiter.filter(|_| !in_the_way.is_empty()) {
                    Some(txn) => txn.wait_behind(&key, &in_the_way, &ask.label).await,
                    None => std::future::pending().await,
                }
            };
            if let Either::Left((error, _)) = select(pin!(behind), clock.sleep(pause)).await {
                return Err(error.into());
            }
            pause = (pause * 2).min(MAX_PAUSE);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_those_are_waited_for_who_were_there_first() {
        let mut writers = Writers::default();
        writers.answered(1, BTreeSet::from([(7, 100), (8, 0)]));
        assert!(!writers.ended(&[1, 2]));
        // Session 8 has begun its transaction, 9 is new.
        writers.answered(1, BTreeSet::from([(7, 100), (8, 200), (9, 300)]));
        writers.answered(2, BTreeSet::new());
        assert_eq!(writers.transactions(), [Timestamp(100), Timestamp(200)]);
        // 7 and 8 have ended theirs; 7 writes again.
        writers.answered(1, BTreeSet::from([(7, 400), (9, 300)]));
        assert!(writers.ended(&[1, 2]) && writers.ended(&[1]) && !writers.ended(&[1, 3]));
    }
}
