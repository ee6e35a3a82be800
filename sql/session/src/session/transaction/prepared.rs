//! PREPARE TRANSACTION, COMMIT PREPARED and ROLLBACK PREPARED. [`gateway::prepared`] has the protocol.

use std::sync::Arc;

use catalog::{
    RelationId,
    access::denied,
    changes::CatalogChanges,
    descriptor::TEMPORARY,
    error::{SqlError, SqlResult, SqlState, sql_bail, sql_error},
    store::{
        prepared::{PreparedRecord, SERIALIZABLE_LOCK},
        temporary_storage::is_temporary_storage,
    },
    table_locks::Mode,
};
use futures::FutureExt;
use gateway::prepared::PrepareError;
use kv::Txn;
use proto::settings::Setting;
use table::write::recorder::ChangeRecorder;

use super::{
    commit_wait::{CommitWait, is_interruption},
    control::in_implicit_block,
};
use crate::session::{
    Session, TransactionAccess, TransactionStatus,
    functions::{origins::record_origin_progress_in_txn, xid},
    state::{CursorHoldState, OpenTransaction},
};

const PREPARE_TAG: &str = "PREPARE TRANSACTION";
/// The longest identifier of a prepared transaction in bytes, as in PostgreSQL.
const MAX_GID_BYTES: usize = 199;

/// Turns an error of COMMIT PREPARED or ROLLBACK PREPARED into 08007, unless it refuses the statement for good. XA
/// drivers ask for a repetition only after class 08, and report any other error as a branch that is rolled back.
///
/// The error ends the session. JDBC takes a later 42704 on the connection that prepared the branch for a rollback too,
/// although the first attempt may have committed it.
fn finish_error(error: SqlError) -> SqlError {
    let refusals = [
        SqlState::UNDEFINED_OBJECT,
        SqlState::INSUFFICIENT_PRIVILEGE,
        SqlState::FEATURE_NOT_SUPPORTED,
        SqlState::TRANSACTION_ROLLBACK,
    ];
    if refusals.contains(&error.sqlstate) {
        return error;
    }

    let mut cause = error.to_string();
    if let Some(detail) = &error.detail {
        cause = format!("{cause}: {detail}");
    }
    sql_error!(TRANSACTION_RESOLUTION_UNKNOWN, "the prepared transaction may not be finished yet")
        .with_detail(cause)
        .with_hint("Repeat the statement in a new session, through any node.")
        .fatal()
}

/// Returns whether the changes create or alter a temporary object, or drop a temporary table.
fn has_temporary_object(changes: &CatalogChanges) -> bool {
    changes.put.iter().chain(&changes.dropped).any(|table| table.is_temporary())
        || changes.put_sequences.iter().any(|sequence| sequence.schema.starts_with(TEMPORARY))
        || changes.put_objects.iter().any(|object| object.schema.starts_with(TEMPORARY))
}

/// Returns whether the transaction has created and dropped a table, and logical decoding may send long values of it. A
/// decoder reads those from the table's storage after the commit, but PREPARE already schedules its deletion.
fn discards_recorded_long_values(open: &OpenTransaction) -> bool {
    let recorder = open.txn.as_ref().and_then(ChangeRecorder::of);
    let mut storage_ids = open.pending.iter().flat_map(|pending| &pending.discarded);
    recorder.is_some_and(ChangeRecorder::has_noted_long_values) && storage_ids.any(|id| !is_temporary_storage(*id))
}

impl Session {
    /// Runs PREPARE TRANSACTION, and returns the command tag of what has happened. The session's transaction ends in
    /// any case.
    pub(super) async fn prepare_transaction(&mut self, gid: &str) -> SqlResult<&'static str> {
        let status = self.state.transaction.status();
        if status == TransactionStatus::Idle {
            self.outbox.warn(SqlState::NO_ACTIVE_SQL_TRANSACTION, "there is no transaction in progress");
            if !in_implicit_block(&self.backend) {
                return Ok("ROLLBACK");
            }
        }

        let catalog = self.snapshot();
        let outcome = match status {
            TransactionStatus::Failed => Ok("ROLLBACK"),
            _ => {
                self.prepare_open_transaction(gid).await.map(|()| PREPARE_TAG).map_err(|error| catalog.redacted(error))
            }
        };

        // After a successful PREPARE the session is idle, and this rolls nothing back.
        self.state.portals.close_unheld();
        if outcome.as_ref().is_err_and(is_interruption) {
            // The client waits no longer, and `transaction_timeout` would not end a second wait.
            self.rollback();
            return outcome;
        }

        let commit = false;
        let chain = false;
        self.end_transaction(commit, chain).await?;
        outcome
    }

    /// Does what precedes a commit, stores the open transaction as prepared under `gid`, and leaves the session idle.
    async fn prepare_open_transaction(&mut self, gid: &str) -> SqlResult<()> {
        self.gateway.check_not_standby(PREPARE_TAG)?;
        self.ensure_open_transaction()?;
        self.check_deferred_constraints(PREPARE_TAG, true).await?;
        let limit = self.check_preparable(gid)?;
        self.state.portals.close_before_commit();
        if self.state.replication.origin.is_some() {
            record_origin_progress_in_txn(&mut self.transaction()).await?;
        }

        // A transaction at a past snapshot cannot write, so a new one stands in for it.
        let mut txn = self.transaction().kv_txn_for_locks().await?;
        if txn.is_historical() {
            txn = self.begin_for_commit().await?;
        }
        // A serializable writer locks the internal table of prepared transactions. That makes concurrent serializable
        // writers check their writes against its reads.
        if txn.is_serializable() && txn.write_count() > 0 {
            let request = self.state.settings.table_lock_request(PREPARE_TAG);
            self.transaction().lock_table_by_id(SERIALIZABLE_LOCK, "", Mode::Share, &request).await?;
        }

        // The record has all that another session needs to finish the transaction.
        let mut record = PreparedRecord::named(gid);
        let wait = CommitWait::for_commit(self.guard(), &txn);
        let xid = wait.run(xid::assign_xid(&self.gateway, &self.backend)).await??;
        record.xid = xid.get();
        record.owner = self.snapshot().user();
        record.database = self.backend.database.id;
        record.prepared_us = self.gateway.now_us();
        record.table_locks = self.state.transaction.fence.uses();
        record.row_counts = self.state.transaction.cumulative.counters.transactional_counts();

        // As in a commit, first wait for the release of table locks that an earlier ROLLBACK TO has started.
        wait.run(self.state.transaction.tables.left()).await?;
        self.state.transaction.fence.begin_commit()?;
        if let Some(pending) = self.ensure_open_transaction()?.pending.clone() {
            wait.run(self.transaction().discard_rows_of_dropped_tables(&txn, &pending)).await??;
        }
        if let Some(recorder) = ChangeRecorder::of(&txn) {
            recorder.finish(&txn, &self.catalog.of(self.backend.database.id))?;
        }
        xid.begin_prepare(self.catalog.bound(&self.state.transaction.fence))?;

        // `queues` are the row locks on which others wait for this session's table locks. `bound` is the latest
        // timestamp that the catalog lease covers.
        let queues = self.state.transaction.tables.detach(&txn);
        let bound = self.catalog.bound(&self.state.transaction.fence);
        let gateway = Arc::clone(&self.gateway);
        let preparing_txn = txn.clone();
        let preparing = async move {
            let transactions = gateway.prepared().map_err(PrepareError::Sql)?;
            transactions.prepare(&preparing_txn, record, bound, limit).await
        };
        self.transaction()
            .await_decision(&wait, &txn, preparing.boxed(), false, |access, error| access.convert_prepare_error(error))
            .await?;

        // Delete the storage of tables and indexes that the transaction has created and discarded again.
        if let Some(pending) = self.ensure_open_transaction()?.pending.take().map(Arc::unwrap_or_clone) {
            self.gateway.collect(pending.discarded);
            self.gateway.collect_indexes(pending.discarded_indexes);
        }

        // Settings treat PREPARE as a commit, but the transaction's id and its written rows have no outcome yet.
        self.state.transaction.cumulative.counters.discard_transactional_counts();
        self.reset_after_transaction(true);
        self.state.transaction.tables.end(queues);
        if let Some(release) = txn.lock_release() {
            // The transaction is prepared, so an interrupt ends only the wait.
            let _ = wait.run(release).await;
        }
        Ok(())
    }

    /// Fails with 0A000 if the transaction has something that cannot outlive its session. Returns
    /// `max_prepared_transactions`.
    fn check_preparable(&mut self, gid: &str) -> SqlResult<u32> {
        let catalog = self.snapshot();
        let uses = self.state.transaction.fence.uses();
        let (notifications, listens) = self.backend.pending.lock().take();

        let changes = self.ensure_open_transaction()?.pending.as_ref().map(|pending| &pending.changes);
        let changes_schema = changes.is_some_and(|changes| !changes.is_empty());
        if changes.is_some_and(has_temporary_object)
            || uses
                .iter()
                .filter_map(|used| catalog.by_id(RelationId::from(used.table).oid))
                .any(|table| table.is_temporary())
        {
            sql_bail!(FEATURE_NOT_SUPPORTED, "cannot PREPARE a transaction that has operated on temporary objects");
        }

        let drops_long_values = discards_recorded_long_values(self.ensure_open_transaction()?);
        let start_ts = self.ensure_open_transaction()?.txn.as_ref().map(Txn::start_ts);
        let obstacles = [
            (start_ts.is_some() && start_ts == self.state.transaction.snapshot_exporter, "an exported snapshot"),
            (
                self.state.portals.iter().any(|(_, portal)| portal.hold == CursorHoldState::Declared),
                "a cursor WITH HOLD",
            ),
            (!notifications.is_empty() || !listens.is_empty(), "LISTEN, UNLISTEN or NOTIFY"),
            (changes_schema, "a schema change or TRUNCATE"),
            (drops_long_values, "a dropped table and published long values"),
            (self.backend.advisory.place() > 0, "a transaction-level advisory lock"),
        ];
        if let Some((_, obstacle)) = obstacles.into_iter().find(|(is_present, _)| *is_present) {
            return Err(SqlError::unsupported(format!("{PREPARE_TAG} with {obstacle}")));
        }

        if gid.len() > MAX_GID_BYTES {
            sql_bail!(INVALID_PARAMETER_VALUE, "transaction identifier \"{gid}\" is too long");
        }
        match u32::try_from(catalog.cluster_settings().value(Setting::MaxPreparedTransactions)) {
            Ok(limit) if limit > 0 => Ok(limit),
            _ => Err(sql_error!(OBJECT_NOT_IN_PREREQUISITE_STATE, "prepared transactions are disabled")
                .with_hint("Raise max_prepared_transactions with ALTER SYSTEM.")),
        }
    }

    /// Runs COMMIT PREPARED or ROLLBACK PREPARED, and returns its command tag. Fails with 42501 unless the user has
    /// prepared the transaction or is a superuser, with 0A000 in another database, with 25006 on a standby, and with a
    /// fatal 08007 if it must be repeated.
    pub(super) async fn finish_prepared(&mut self, gid: &str, commits: bool) -> SqlResult<&'static str> {
        let tag = if commits { "COMMIT PREPARED" } else { "ROLLBACK PREPARED" };
        self.view().prevent_in_transaction_block(tag)?;
        self.gateway.check_not_standby(tag)?;

        let catalog = self.snapshot();
        let database = self.backend.database.id;
        let user = catalog.user();
        let is_superuser = catalog.is_superuser();
        let authorize = move |record: &PreparedRecord| -> SqlResult<()> {
            if record.owner != user && !is_superuser {
                return Err(denied("permission denied to finish prepared transaction"));
            }
            // A lost transaction does not keep its database from being dropped.
            if record.database != database && catalog.database_by_id(record.database).is_some() {
                sql_bail!(FEATURE_NOT_SUPPORTED, "prepared transaction belongs to another database");
            }
            Ok(())
        };

        let wait = CommitWait::new(self.guard());
        let transactions = self.gateway.prepared()?;
        let record = wait.run(transactions.finish(gid, commits, &authorize)).await.flatten().map_err(finish_error)?;
        // Make the outcome known to `pg_xact_status` and to the `pg_stat_*` views.
        self.gateway.backends().xids.note_finished(record.xid, commits);
        self.state.transaction.cumulative.counters.end_prepared(&record.row_counts, commits);
        Ok(tag)
    }
}

impl TransactionAccess<'_> {
    /// Fails with 40001 if the serializable `txn` writes what a prepared serializable transaction has read.
    pub(super) async fn check_prepared_read_conflicts(&mut self, txn: &Txn) -> SqlResult<()> {
        let gateway = self.gateway;
        let tables = Arc::clone(&self.transaction.tables);
        let transactions = gateway.prepared()?;
        let checked = transactions.check_serializable(txn, &tables).await;
        checked.map_err(|error| self.convert_prepare_error(error))
    }

    fn convert_prepare_error(&self, error: PrepareError) -> SqlError {
        match error {
            PrepareError::Write(error) => self.view().to_sql_error(error),
            PrepareError::Sql(error) => error,
        }
    }
}
