//! Reading the past: AS OF SYSTEM TIME, and reads from the nearest replica.
//!
//! Such a transaction is read-only, has one snapshot, and holds back garbage collection. Rows are decoded with the
//! current table definitions, so it is an error to read a table whose definition has changed since the snapshot. To
//! detect such changes, the catalog as of the snapshot is loaded too, unless this node knows that there were none.
//!
//! With `flaredb.read_from = 'nearest'`, a read-only statement or transaction uses a snapshot a few seconds old, which
//! followers can serve. If a table's definition may have changed since then, it reads current data from the leaders.

use std::{sync::Arc, time::Duration};

use catalog::{
    CatalogSnapshot,
    error::{SqlError, SqlResult, SqlState},
    store,
    table_locks::Mode,
};
use futures::future::BoxFuture;
use proto::{Timestamp, clock_history::ClockHistory};
use syntax::{AsOfTime, NEARBY, PastTime};
use table::write::Isolation;

use super::{Transaction, TransactionState};
use crate::{plan::StatementPlan, session::TransactionAccess};

/// A follower read picks its snapshot [`NEARBY`] before a cached PD timestamp. This is the maximum age of that cached
/// timestamp, and so adds to the read's staleness.
const MAX_CACHED_TIMESTAMP_AGE: Duration = Duration::from_secs(1);

impl Transaction {
    fn as_of_catalog(&self) -> Option<&Arc<CatalogSnapshot>> {
        match &self.state {
            TransactionState::Open(open) => open.past_read.catalog.as_ref(),
            _ => None,
        }
    }

    /// Returns whether the open transaction reads AS OF SYSTEM TIME.
    pub(crate) fn is_as_of(&self) -> bool {
        self.as_of_catalog().is_some()
    }

    /// Fails with 55000 if one of the tables was created or changed after the time of AS OF SYSTEM TIME.
    pub(crate) fn check_as_of_schema(&self, tables: &[(u32, Mode)], now: &CatalogSnapshot) -> SqlResult<()> {
        let Some(past) = self.as_of_catalog() else { return Ok(()) };
        for table in tables.iter().filter_map(|(id, _)| now.by_id(*id)) {
            if past.by_id(table.id).is_none_or(|past_table| past_table.version != table.version) {
                let message =
                    format!("table \"{}\" was made or changed after the time of AS OF SYSTEM TIME", table.name);
                return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                    .with_detail("Old rows are read only if the table has had the same form since."));
            }
        }
        Ok(())
    }
}

impl TransactionAccess<'_> {
    /// Begins the transaction at a stale snapshot that the nearest replicas can serve, if the statement allows that.
    /// `single` means that the statement is the whole transaction.
    pub(crate) fn begin_follower_read<'a>(
        &'a mut self,
        plan: &'a StatementPlan,
        single: bool,
    ) -> BoxFuture<'a, SqlResult<()>> {
        Box::pin(async move {
            if plan.writes || plan.volatile || plan.tables.is_empty() || plan.as_of.is_some() {
                return Ok(());
            }
            // Only a read-only transaction that has not begun to read or to change the schema can move to an older
            // snapshot.
            let open = self.get_or_begin_transaction()?;
            if !(single || open.read_only) || open.txn.is_some() || open.pending.is_some() {
                return Ok(());
            }

            // Go back by `NEARBY`, far enough that followers have all writes up to the snapshot.
            let client = self.gateway.client().clone();
            let recent =
                self.guard().run(async { Ok(client.recent_timestamp(MAX_CACHED_TIMESTAMP_AGE).await?) }).await?;
            let stale_ms = recent.physical_ms().saturating_sub(NEARBY.as_millis() as u64);
            let read_ts = Timestamp::new(stale_ms, recent.logical());
            // Rows are decoded with the current definitions. If those may have changed since, read from the leaders.
            if !self.snapshot().same_since(&plan.tables_with_descendants(), read_ts) {
                return Ok(());
            }

            let open = self.get_or_begin_transaction()?;
            open.txn = Some(client.begin_near(read_ts));
            open.past_read.reads_nearest = true;
            open.read_only = true;
            open.isolation = Isolation::RepeatableRead;
            Ok(())
        })
    }

    /// Begins the read-only transaction of a statement with its own AS OF SYSTEM TIME clause. Fails with 0A000 in a
    /// transaction block.
    pub(crate) fn begin_as_of_statement<'a>(
        &'a mut self,
        as_of_time: &'a AsOfTime,
        plan: &'a StatementPlan,
    ) -> BoxFuture<'a, SqlResult<()>> {
        Box::pin(async move {
            if self.transaction.in_block() {
                let message = "AS OF SYSTEM TIME of a statement in a transaction block";
                return Err(SqlError::unsupported(message).with_hint("Say it with BEGIN, for the whole transaction."));
            }
            self.begin_as_of(as_of_time, Some(&plan.tables_with_descendants())).await
        })
    }

    /// Begins a read-only transaction at `as_of_time`. `tables` are the tables that it will read, if known. If none of
    /// their definitions has changed since `as_of_time`, the catalog of that time need not be loaded.
    pub(crate) async fn begin_as_of(&mut self, as_of_time: &AsOfTime, tables: Option<&[(u32, Mode)]>) -> SqlResult<()> {
        let settings = self.settings.format.clone();
        let client = self.gateway.client().clone();
        let open = self.get_or_begin_transaction()?;
        if open.txn.is_some() || open.pending.is_some() {
            let message = "AS OF SYSTEM TIME must be said before any query";
            return Err(SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, message));
        }

        let catalog = self.snapshot();
        let begin = async {
            let time = as_of_time.parse(&settings)?;
            let history = match time {
                PastTime::UnixMs(_) => client.pd().cluster_time().await?.1,
                PastTime::Timestamp(_) | PastTime::Ago(_) => ClockHistory::default(),
            };
            let read_ts = as_of_time.resolve(time, client.timestamp().await?, &history)?;
            let txn = client.begin_near(read_ts);

            let is_unchanged = tables.is_some_and(|tables| catalog.same_since(tables, read_ts));
            let past = if is_unchanged { None } else { Some(store::load_past(&txn, &catalog).await?) };
            let past = past.map(Arc::new);

            // Make the type cache know the types that were dropped since then. Load the current catalog last, so that
            // types that still exist keep their current definition.
            if let Some(past) = &past {
                catalog::user_types::learn(past);
                catalog::user_types::learn(&catalog);
            }
            Ok((txn, past))
        };
        let (txn, past) = self.guard().run(begin).await?;

        let open = self.get_or_begin_transaction()?;
        open.txn = Some(txn);
        open.past_read.reads_nearest = true;
        open.past_read.catalog = past;
        open.read_only = true;
        open.isolation = Isolation::RepeatableRead;
        Ok(())
    }
}
