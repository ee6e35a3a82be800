//! Prepared transactions as holders of table locks: finding the live ones, waiting for them, and releasing the locks of
//! those that have ended. [`crate::prepared`] has the protocol.

use std::sync::Arc;

use catalog::{
    LeasedCatalog, RelationId,
    error::SqlResult,
    store::{
        self,
        prepared::{self, PreparedRecord},
    },
    table_locks::Modes,
};
use futures::future::BoxFuture;
use kv::{Instant, PreparedState};
use proto::{Timestamp, wire::TableUse};

use super::{FIRST_PAUSE, MAX_PAUSE, TableLocks};
use crate::config::GatewayConfig;

/// A test of a record.
pub type RecordFilter<'a> = &'a (dyn Fn(&PreparedRecord) -> bool + Sync);

/// The prepared transactions of the cluster, as one node reaches them.
pub struct PreparedTransactions<'a> {
    /// The node's client and clock.
    pub config: &'a GatewayConfig,
    /// The node's catalog.
    pub catalog: &'a Arc<LeasedCatalog>,
}

/// Returns the tables that the transaction has locked in strong modes, and those modes.
pub(crate) fn strong_locks(record: &PreparedRecord) -> Vec<(u32, Modes)> {
    let strong = |used: &TableUse| Modes::of(Modes::from_bits(used.modes as u8).iter().filter(|mode| mode.is_strong()));
    let locks = record.table_locks.iter().map(|used| (RelationId::from(used.table).oid, strong(used)));
    locks.filter(|(_, modes)| !modes.is_empty()).collect()
}

impl PreparedTransactions<'_> {
    /// Returns the records that pass `filter` and whose transactions have not ended. Cleans up after those that have.
    pub fn live<'a>(&'a self, filter: RecordFilter<'a>) -> BoxFuture<'a, SqlResult<Vec<PreparedRecord>>> {
        Box::pin(async move {
            let mut live = Vec::new();
            for record in prepared::read_all(&self.config.client).await? {
                if !filter(&record) {
                    continue;
                }
                let txn = record.txn();
                match self.config.client.prepared_state(&txn).await? {
                    PreparedState::Ended(outcome) => self.clean_up(&record, outcome).await?,
                    PreparedState::Preparing | PreparedState::Prepared => live.push(record),
                }
            }
            Ok(live)
        })
    }

    /// Releases all locks of an ended transaction, and deletes its record. Several nodes may do so at once.
    pub(crate) async fn clean_up(&self, record: &PreparedRecord, outcome: Option<Timestamp>) -> SqlResult<()> {
        let client = &self.config.client;
        let ended_txn = record.txn();
        client.resolve_prepared(&ended_txn, outcome).await?;

        let tables = Vec::from_iter(strong_locks(record).into_iter().map(|(table, _)| table));
        TableLocks::of_prepared(self.config, self.catalog, record).release_for_good(tables).await;

        // The record is deleted last, so that an interrupted cleanup can be repeated. Its slot may have been reused.
        let txn = client.begin().await?;
        let stored = txn.get(&record.key()).await?.map(|stored| PreparedRecord::from_stored(&stored)).transpose()?;
        if let Some(stored) = stored.filter(|stored| stored.start_ts == record.start_ts) {
            stored.delete(&txn)?;
        }

        match store::commit(&txn).await {
            Err(error) if !error.is_retryable() => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Waits until the transactions have ended that now hold a table lock that `matters`. Fails with 55P03 at `until`.
    pub(crate) async fn wait_for_holders(
        &self,
        matters: &(dyn Fn(&TableUse) -> bool + Sync),
        until: Option<Instant>,
    ) -> SqlResult<()> {
        let mut holders = self.live(&|record: &PreparedRecord| record.table_locks.iter().any(matters)).await?;
        let mut backoff = kv::Backoff::new(FIRST_PAUSE, MAX_PAUSE);
        while !holders.is_empty() {
            if until.is_some_and(|until| self.config.clock.now() >= until) {
                return Err(kv::Error::LockTimeout.into());
            }

            self.config.clock.sleep(backoff.next_pause()).await;
            let awaited = Vec::from_iter(holders.iter().map(|holder| holder.start_ts));
            holders = self.live(&|record: &PreparedRecord| awaited.contains(&record.start_ts)).await?;
        }
        Ok(())
    }
}
