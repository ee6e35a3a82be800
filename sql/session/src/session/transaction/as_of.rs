//! Reading the past: AS OF SYSTEM TIME, and reads from the nearest replica.
//!
//! Such a transaction is read-only, has one snapshot, and holds back garbage collection. AS OF SYSTEM TIME also brings
//! the catalog of its time ([`PastCatalog`]), which is loaded unless this node knows that nothing has changed since.
//!
//! With `flaredb.read_from = 'nearest'`, a read-only statement or transaction uses a snapshot a few seconds old, which
//! followers can serve. If a table's definition may have changed since then, it reads current data from the leaders.
//! So it does where the [rule of the past](catalog::access::past) might close those seconds to its role.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use catalog::{
    CatalogSnapshot,
    access::past::PastCatalog,
    error::{SqlError, SqlResult, SqlState, sql_bail},
    store::{self, dropped},
    table_locks::Mode,
    user_types,
};
use futures::future::BoxFuture;
use proto::{Timestamp, clock_history::ClockHistory};
use syntax::{AsOfTime, NEARBY, PastTime};
use table::{old_snapshot::OldSnapshot, write::Isolation};

use crate::{
    plan::StatementPlan,
    session::{
        Session, TransactionAccess,
        state::{OpenTransaction, Transaction, TransactionState},
    },
};

/// A follower read picks its snapshot [`NEARBY`] before a cached PD timestamp. This is the maximum age of that cached
/// timestamp, and so adds to the read's staleness.
const MAX_CACHED_TIMESTAMP_AGE: Duration = Duration::from_secs(1);

/// Fails with 0A000 if one of the tables is temporary. Their rows are deleted without regard to the past.
pub(super) fn check_not_temporary(tables: &[(u32, Mode)], catalog: &CatalogSnapshot) -> SqlResult<()> {
    if tables.iter().filter_map(|(id, _)| catalog.by_id(*id)).any(|table| table.is_temporary()) {
        return Err(SqlError::unsupported("AS OF SYSTEM TIME on a temporary table"));
    }
    Ok(())
}

/// Adds a hint to the error of an analysis in the past, if that has not found a table.
pub(crate) fn explain_missing_table(error: SqlError) -> SqlError {
    if error.sqlstate != SqlState::UNDEFINED_TABLE || error.hint.is_some() || !error.message.ends_with("not exist") {
        return error;
    }
    error.with_hint("AS OF SYSTEM TIME takes the names of that time. The table may have been created or renamed later.")
}

impl Transaction {
    /// Returns the catalog of the open transaction, if that reads AS OF SYSTEM TIME.
    #[inline]
    pub(crate) fn as_of_catalog(&self) -> Option<&PastCatalog> {
        match &self.state {
            TransactionState::Open(open) => open.past_read.catalog.as_deref(),
            _ => None,
        }
    }

    /// Returns whether the open transaction reads AS OF SYSTEM TIME.
    #[inline]
    pub(crate) fn is_as_of(&self) -> bool {
        self.as_of_catalog().is_some()
    }
}

/// A session's transaction, set aside while a part of a statement reads the past.
#[must_use]
pub(crate) struct SuspendedTransaction {
    state: TransactionState,
    snapshot_catalog: Option<Arc<CatalogSnapshot>>,
    old_snapshots: BTreeMap<u64, Option<Arc<OldSnapshot>>>,
    types: Option<Arc<CatalogSnapshot>>,
}

impl Session {
    /// Sets the transaction aside, and begins one at `as_of_time`. Unless this fails, [`Self::leave_past`] must follow.
    pub(crate) async fn enter_past(&mut self, as_of_time: &AsOfTime) -> SqlResult<SuspendedTransaction> {
        self.state.transaction.check_not_failed()?;
        let past = OpenTransaction::new(
            self.state.transaction.in_block(),
            self.view().transaction_start_us(),
            &self.state.settings,
        );
        let suspended = SuspendedTransaction {
            state: std::mem::replace(&mut self.state.transaction.state, TransactionState::Open(Box::new(past))),
            snapshot_catalog: self.state.transaction.snapshot_catalog.take(),
            old_snapshots: std::mem::take(&mut self.state.transaction.old_snapshots),
            types: user_types::replace_own(None),
        };

        match self.transaction().begin_as_of(as_of_time).await {
            Ok(()) => Ok(suspended),
            Err(error) => {
                self.leave_past(suspended);
                Err(error)
            }
        }
    }

    /// Ends the transaction of [`Self::enter_past`], and undoes its changes of settings.
    pub(crate) fn leave_past(&mut self, suspended: SuspendedTransaction) {
        if let Some(settings) = self.state.transaction.as_open_mut().and_then(|past| past.settings.take()) {
            let changes = self.state.settings.restore(&settings.rolled_back);
            self.outbox.parameter_changes.extend(changes);
        }

        self.state.transaction.state = suspended.state;
        self.state.transaction.snapshot_catalog = suspended.snapshot_catalog;
        self.state.transaction.old_snapshots = suspended.old_snapshots;
        user_types::replace_own(suspended.types);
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
            if plan.writes || plan.volatile || plan.tables.is_empty() {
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
            if !self.may_read_older_rows(single.then_some(plan), read_ts) {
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

    /// Returns whether today's catalog shows the session's role no more at `read_ts` than AS OF SYSTEM TIME would.
    /// Without the plan of its `only` statement, the transaction may go on to read anything.
    fn may_read_older_rows(&mut self, only: Option<&StatementPlan>, read_ts: Timestamp) -> bool {
        let catalog = self.snapshot();
        let reader = self.view().outer_role();
        if catalog.has_past_privilege(reader) {
            return true;
        }
        if self.catalog.unchanged_since(catalog.database_id(), read_ts).is_none() {
            return false;
        }

        let past = catalog.reader_of_older_rows(reader);
        if let Some(plan) = only {
            // A key plan has no queries, and reads one table without policies.
            let mut mentions = plan.queries().iter().flat_map(|query| &query.statement().mentions);
            return mentions.all(|mention| past.may_read(mention));
        }

        let verdict = &mut self.name_resolution.older_rows_verdict;
        verdict.take_if(|(examined, _)| examined.as_ptr() != Arc::as_ptr(&catalog));
        verdict.get_or_insert_with(|| (Arc::downgrade(&catalog), !past.has_access_by_other_rows())).1
    }

    /// Begins the read-only transaction of a query with its own AS OF SYSTEM TIME clause. Fails with 0A000 in a
    /// transaction block.
    pub(crate) fn begin_as_of_query<'a>(&'a mut self, as_of_time: &'a AsOfTime) -> BoxFuture<'a, SqlResult<()>> {
        Box::pin(async move {
            if self.transaction.in_block() {
                let message = "AS OF SYSTEM TIME of a query in a transaction block";
                return Err(SqlError::unsupported(message).with_hint("Say it with BEGIN, for the whole transaction."));
            }
            self.begin_as_of(as_of_time).await
        })
    }

    /// Begins a read-only transaction at `as_of_time`. Fails with 72000 if that is too long ago.
    pub(crate) async fn begin_as_of(&mut self, as_of_time: &AsOfTime) -> SqlResult<()> {
        let open = self.get_or_begin_transaction()?;
        if open.txn.is_some() || open.pending.is_some() {
            sql_bail!(ACTIVE_SQL_TRANSACTION, "AS OF SYSTEM TIME must be said before any query");
        }

        let read_ts = self.resolve_as_of(as_of_time).await?;
        let txn = self.gateway.client().begin_near(read_ts);
        let past = self.load_past_catalog(&txn).await?;
        user_types::replace_own(Some(Arc::clone(past.visible())));

        let open = self.get_or_begin_transaction()?;
        open.txn = Some(txn);
        open.past_read.reads_nearest = true;
        open.past_read.catalog = Some(Box::new(past));
        open.read_only = true;
        open.isolation = Isolation::RepeatableRead;
        Ok(())
    }

    /// Returns the timestamp that a clause means now. Fails with 22023 or 22007 if it is no time of the past.
    pub(crate) async fn resolve_as_of(&mut self, as_of_time: &AsOfTime) -> SqlResult<Timestamp> {
        let time = as_of_time.parse(&self.settings.format)?;
        let client = self.gateway.client();
        let resolve = async {
            let history = match time {
                PastTime::UnixUs(_) => client.pd().cluster_time().await?.1,
                PastTime::Timestamp(_) | PastTime::Ago(_) => ClockHistory::default(),
            };
            as_of_time.resolve(time, client.timestamp().await?, &history)
        };
        self.guard().run(resolve).await
    }

    async fn load_past_catalog(&mut self, txn: &kv::Txn) -> SqlResult<PastCatalog> {
        let catalog = self.catalog;
        let client = self.gateway.client();
        let database = self.backend.database.id;
        let plant = self.gateway.plant();

        let load = async {
            let read_ts = txn.read_ts().await?;
            catalog.held().await?;
            // On a standby no table lock announces a change that this node has yet to receive.
            if catalog.is_standby() {
                catalog.receive_until(read_ts).await?;
            }
            if let Some(present) = catalog.unchanged_since(database, read_ts) {
                return Ok(PastCatalog::unchanged(present));
            }

            let present = catalog.load(database).await?;
            let stored = store::load_past(txn, &present).await?;
            let has_drops = stored.tables().map(|table| table.id).any(|id| !present.has(id))
                || stored.sequences().any(|sequence| !present.has(sequence.id))
                || stored.objects().any(|object| !present.has(object.id));
            let mut last_owners = BTreeMap::new();
            if has_drops {
                last_owners = dropped::last_owners(&client.begin().await?, database).await?;
            }
            Ok(PastCatalog::new(stored, last_owners, &present, plant))
        };
        self.guard().run(Box::pin(load)).await
    }

    /// Gives the catalog of a transaction AS OF SYSTEM TIME the newest privileges.
    pub(super) fn follow_privileges(&mut self) {
        let present = self.catalog.of(self.backend.database.id);
        if let Some(past) = self.transaction.as_open_mut().and_then(|open| open.past_read.catalog.as_mut())
            && past.visible().version != present.version
        {
            past.follow(&present);
            user_types::replace_own(Some(Arc::clone(past.visible())));
        }
    }
}
