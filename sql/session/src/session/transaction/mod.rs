//! The session's transaction from BEGIN to COMMIT or ROLLBACK, with its states: idle, open and failed.

mod access;
mod access_mode;
mod admission;
pub(crate) mod as_of;
mod commit_wait;
mod constraints;
mod control;
mod old_snapshot;
mod placement;
mod prepared;
pub(super) mod recording;
pub(super) mod retry;
pub(super) mod savepoint;
pub(super) mod serializable;
pub(super) mod snapshots;
pub(super) mod table_locks;
pub(crate) mod tables_in_use;
mod triggers;

use std::{
    collections::BTreeMap,
    pin::pin,
    sync::{Arc, OnceLock},
    time::Duration,
};

use catalog::{
    CatalogSnapshot, LeasedCatalog, SchemaFence,
    access::past::PastCatalog,
    error::{Severity, SqlError, SqlResult, SqlState},
    garbage,
    journal::Version,
    planted::Planted,
    store,
    table_locks::SessionId,
    user_types,
};
use ddl::{PendingDdl, final_commit::FinalCommit};
use executor::{LocatorKeys, plan_cache::CachedQuery};
use futures::{
    FutureExt,
    future::{BoxFuture, Shared, select},
};
use gateway::{Gateway, backend::Backend, notify, prepared::PreparedTransactions, table_locks::TableLocks};
use kv::{CommitOptions, CommitTsFloor, DetachedRows, LockRelease, Txn};
use parking_lot::Mutex;
use proto::Timestamp;
use replication::Lsn;
use syntax::split;
use table::{
    constraint::{DeferredEvents, DeferredSavepoint},
    counters::Counter,
    old_snapshot::OldSnapshot,
    write::{
        Isolation,
        recorder::{ChangeRecorder, NotedCatalog},
    },
};

use self::commit_wait::{CommitWait, is_interruption};
use super::{
    Session, TransactionAccess, TransactionStatus,
    functions::{cumulative_statistics::CumulativeStatistics, origins::record_origin_progress_in_txn},
    host::clock::{self, StatementClock},
    protocol::outbox::Outbox,
    settings::{Settings, Values},
};

/// How long to wait for an aborted transaction's locks to be released before sending its error to the client. The wait
/// is limited because a store may be unreachable.
const LOCK_RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// When a transaction gets its first snapshot.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum FirstSnapshot {
    /// When its KV transaction begins, or has begun.
    #[default]
    AtBegin,
    /// Under READ COMMITTED, while its first locks are requested ([`kv::Client::begin_without_waiting`]).
    InBackground,
    /// At its first read, because its KV transaction has only taken locks so far.
    AtFirstRead,
}

pub struct OpenTransaction {
    /// Whether the transaction began with BEGIN. Otherwise it ends with its statement, or at Sync.
    pub explicit: bool,
    /// The KV transaction, begun by the first statement that reads, writes or locks.
    pub txn: Option<Txn>,
    pub first_snapshot: FirstSnapshot,
    /// The value of `now()`, in microseconds since 1970 UTC.
    pub now_us: i64,
    /// The transaction's uncommitted schema changes.
    pub pending: Option<Arc<PendingDdl>>,
    pub read_only: bool,
    /// Whether the transaction is DEFERRABLE: if also serializable and read-only, it waits for a safe snapshot.
    pub deferrable: bool,
    pub past_read: PastRead,
    pub isolation: Isolation,
    /// The savepoints, oldest first. Of several with the same name, the latest is used.
    pub savepoints: Vec<Savepoint>,
    /// The open large objects.
    pub large_objects: super::functions::large_objects::Descriptors,
    /// The running bulk load into an existing empty table, if any. Only an autocommit statement can have one.
    pub staged: Option<super::copy::staging::StagedTable>,
    /// The settings to restore at the transaction's end; `None` if no SET has run in it.
    pub settings: Option<ChangedSettings>,
    /// Constraints that are checked at COMMIT.
    pub deferred: Arc<Mutex<DeferredEvents>>,
    /// The row keys of the hashed `ctid`s that the transaction has computed, from the first of them on.
    pub locator_keys: OnceLock<LocatorKeys>,
}

/// How a transaction reads a past snapshot. The default reads the present.
#[derive(Default)]
pub struct PastRead {
    /// For AS OF SYSTEM TIME: the catalog of that time.
    pub catalog: Option<Box<PastCatalog>>,
    /// Whether the transaction reads a past snapshot from the nearest replicas.
    pub reads_nearest: bool,
}

impl OpenTransaction {
    /// Creates a transaction with the default modes.
    fn new(explicit: bool, now_us: i64, settings: &Settings) -> Self {
        OpenTransaction {
            explicit,
            txn: None,
            first_snapshot: FirstSnapshot::AtBegin,
            now_us,
            pending: None,
            read_only: settings.parsed.default_read_only || settings.parsed.in_hot_standby,
            deferrable: settings.parsed.default_deferrable,
            past_read: PastRead::default(),
            isolation: settings.parsed.default_isolation,
            savepoints: Vec::new(),
            large_objects: Default::default(),
            staged: None,
            settings: None,
            deferred: Arc::default(),
            locator_keys: OnceLock::new(),
        }
    }

    /// Returns the transaction's snapshot timestamp under REPEATABLE READ or SERIALIZABLE. `None` under READ COMMITTED,
    /// or if the snapshot is not taken yet.
    pub(super) fn fixed_snapshot(&self) -> Option<Timestamp> {
        let txn = self.txn.as_ref()?;
        if !self.isolation.keeps_snapshot() || self.first_snapshot == FirstSnapshot::AtFirstRead {
            return None;
        }
        txn.read_ts_taken()
    }

    /// Returns whether the transaction has created the table storage with this id since its last savepoint.
    pub(crate) fn is_storage_new_in_subtransaction(&self, storage_id: u64) -> bool {
        let has_storage = |pending: &Arc<PendingDdl>| pending.unpublished.contains(&storage_id);
        let at_savepoint = self.savepoints.last().and_then(|savepoint| savepoint.pending.as_ref());
        self.pending.as_ref().is_some_and(has_storage) && !at_savepoint.is_some_and(has_storage)
    }

    /// Fails with 25001 for a change of the isolation level after the first query.
    pub(crate) fn set_isolation(&mut self, isolation: Isolation) -> SqlResult<()> {
        // A KV transaction that is still `AtFirstRead` has only taken locks, which does not count as a query.
        if self.txn.is_some() && self.isolation != isolation {
            if self.first_snapshot != FirstSnapshot::AtFirstRead {
                let message = "SET TRANSACTION ISOLATION LEVEL must be called before any query";
                return Err(SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, message));
            }
            if [self.isolation, isolation].contains(&Isolation::Serializable) {
                return Err(SqlError::unsupported("changing to or from SERIALIZABLE after LOCK TABLE"));
            }
        }

        self.isolation = isolation;
        Ok(())
    }
}

/// The settings to restore when the transaction ends, for either outcome.
#[derive(Clone)]
pub struct ChangedSettings {
    /// The settings after ROLLBACK.
    pub rolled_back: Values,
    /// The settings after COMMIT, which exclude the changes of SET LOCAL.
    pub committed: Values,
}

/// The transaction's state at a savepoint, which ROLLBACK TO restores.
pub struct Savepoint {
    pub name: String,
    pub place: kv::Savepoint,
    /// The [`Txn::writer_id`] of the subtransaction that follows the savepoint.
    pub writer_id: u64,
    /// Whether the transaction was READ ONLY at the savepoint. Both ROLLBACK TO and RELEASE restore this.
    pub read_only: bool,
    /// The position in the transaction's list of row locks at the savepoint. ROLLBACK TO releases the later locks.
    pub rows: kv::LockPlace,
    /// After an error, the background task that releases the row locks taken since the savepoint. It must finish before
    /// rows are locked again.
    pub unlocking: Option<LockRelease>,
    /// The number of transaction-level advisory locks taken before the savepoint.
    pub advisory: usize,
    /// How many table locks were held at the savepoint, as (locks of queries and DML, DDL locks).
    pub tables: (usize, usize),
    /// The schema changes at the savepoint.
    pub pending: Option<Arc<PendingDdl>>,
    /// The position in the queued NOTIFY and LISTEN actions at the savepoint. ROLLBACK TO discards the later ones.
    pub notifications: gateway::notification::NotificationSavepoint,
    /// The settings at the savepoint.
    pub settings: (Values, Option<ChangedSettings>),
    /// The position in the queue of deferred constraint checks at the savepoint. ROLLBACK TO discards the later ones.
    pub deferred: DeferredSavepoint,
    /// The schema changes that had been noted for logical decoding at the savepoint.
    pub noted_catalog: NotedCatalog,
}

pub(super) enum TransactionState {
    Idle,
    Open(Box<OpenTransaction>),
    /// A statement has failed, and the client must send ROLLBACK (or Sync, in an implicit transaction). If there are
    /// savepoints, `resumable` holds the transaction for ROLLBACK TO. Otherwise it is already rolled back.
    Failed {
        explicit: bool,
        resumable: Option<Box<OpenTransaction>>,
        modes: TransactionModes,
    },
}

/// The modes of a transaction, which AND CHAIN passes on to the next one.
#[derive(Clone, Copy)]
pub(super) struct TransactionModes {
    pub isolation: Isolation,
    pub read_only: bool,
    pub deferrable: bool,
    /// The snapshot of AS OF SYSTEM TIME.
    pub as_of: Option<Timestamp>,
}

pub(super) struct Transaction {
    pub state: TransactionState,
    pub fence: Arc<SchemaFence>,
    /// The transaction's strong table locks: those, like DDL's, that can conflict with queries or DML.
    pub tables: Arc<TableLocks>,
    /// When the current message arrived, in microseconds since 1970. A transaction that begins in this message uses it
    /// as its start time, so that `now()` equals a literal `'now'` that was parsed earlier.
    pub message_us: Option<i64>,
    /// What functions and event triggers keep in the session.
    pub routines: FunctionAndTriggerState,
    /// The running queries, the innermost last. Queries nest when one calls a function or trigger that runs another.
    pub active_queries: Vec<Arc<CachedQuery>>,
    /// Whether the client's current message has done something that a rollback does not undo, such as a procedure's
    /// COMMIT. It then must not be retried.
    pub has_lasting_effect: bool,
    /// Whether the session has last read the cluster's settings without a catalog lease, or with a schema change in
    /// doubt, and so may lack a change.
    pub has_outdated_settings: bool,
    /// Whether the running statement has computed its write from a row read from a follower, which may be outdated
    /// ([`Txn::get_speculative`]).
    pub is_speculative: bool,
    /// The number of `nextval` calls in the client's current statement, including those in functions and triggers.
    pub nextval_calls: u64,
    /// The catalog as of the transaction's first query, under REPEATABLE READ and SERIALIZABLE.
    pub snapshot_catalog: Option<Arc<CatalogSnapshot>>,
    /// For each table that was rewritten after the transaction's snapshot: how to read it at that snapshot, or `None`
    /// if an ordinary read works. The key is the table's storage id (key prefix).
    pub old_snapshots: BTreeMap<u64, Option<Arc<OldSnapshot>>>,
    /// Counts the KV round trips of the running statement, for EXPLAIN ANALYZE.
    pub round_trips: Option<kv::RoundTrips>,
    /// The transaction's counts for the `pg_stat_*` views, and what it has read of those views.
    pub cumulative: super::functions::cumulative_statistics::CumulativeStatistics,
    /// A future that completes when the row locks of the last aborted transaction or subtransaction are released.
    pub lock_release: Option<LockRelease>,
    /// The commits that go on in the background after 08007, under table locks or advisory locks of the session.
    commits_in_doubt: Vec<Shared<BoxFuture<'static, ()>>>,
    /// Completes when the schema change that has last ended with 08007 is settled and published.
    pub schema_change_in_doubt: Option<Shared<BoxFuture<'static, ()>>>,
    /// The commit by which the running CREATE INDEX CONCURRENTLY makes its index valid.
    pub final_commit: FinalCommit,
}

/// What functions and event triggers keep in a session.
#[derive(Default)]
pub(super) struct FunctionAndTriggerState {
    /// A counter for generating names for the unnamed cursors that functions open.
    pub unnamed_cursors: u64,
    /// Whether VACUUM or ANALYZE is running, whose functions may not start another one.
    pub is_in_vacuum: bool,
    /// The running DDL commands, outermost first, if the database has event triggers.
    pub ddl_commands: Vec<super::utility::event_triggers::EventTriggerState>,
    /// Whether the session has called `setseed`, so that each call of `random` changes what later ones return.
    pub is_seeded: bool,
    /// The start timestamp of the session's last transaction that has called `pg_export_snapshot`.
    pub snapshot_exporter: Option<Timestamp>,
    /// The replication origin that the session has set up.
    pub origin: Option<Box<super::functions::origins::SessionOrigin>>,
    /// As whom the session runs the code of tables, if it is the worker of a subscription.
    pub apply_role: Option<super::ApplyRole>,
}

/// Returns error 25P02 for a statement in a failed transaction.
pub(super) fn failed_txn_error() -> SqlError {
    SqlError::new(
        SqlState::IN_FAILED_SQL_TRANSACTION,
        "current transaction is aborted, commands ignored until end of transaction block",
    )
}

impl Transaction {
    /// Creates the idle state of a new session.
    pub(super) fn new(gateway: &Gateway, catalog: &Arc<LeasedCatalog>, backend: &Arc<Backend>) -> Self {
        let session_id = SessionId { gateway: gateway.id(), pid: backend.pid };
        let tables = TableLocks::new(gateway.config().clone(), Arc::clone(catalog), session_id, backend.database.id);
        let database = backend.database.id;
        let counters = table::counters::SessionCounters::new(gateway.node_counters(), database);

        Transaction {
            state: TransactionState::Idle,
            fence: catalog.fence(backend.pid, backend.database.id),
            tables,
            message_us: None,
            routines: Default::default(),
            active_queries: Vec::new(),
            has_lasting_effect: false,
            has_outdated_settings: false,
            is_speculative: false,
            nextval_calls: 0,
            snapshot_catalog: None,
            old_snapshots: Default::default(),
            round_trips: None,
            cumulative: CumulativeStatistics::new(counters, gateway.spill_space(backend)),
            lock_release: None,
            commits_in_doubt: Vec::new(),
            schema_change_in_doubt: None,
            final_commit: FinalCommit::default(),
        }
    }

    pub(super) fn status(&self) -> TransactionStatus {
        match &self.state {
            TransactionState::Open(open) if open.explicit => TransactionStatus::InTransaction,
            TransactionState::Failed { explicit: true, .. } => TransactionStatus::Failed,
            _ => TransactionStatus::Idle,
        }
    }

    /// Returns the open transaction's map of `ctid`s to row keys, or an empty map if no transaction is open.
    pub(super) fn locator_keys(&self) -> LocatorKeys {
        let empty_map = || LocatorKeys::new(&self.cumulative.spill);
        match &self.state {
            TransactionState::Open(open) => open.locator_keys.get_or_init(empty_map).clone(),
            _ => empty_map(),
        }
    }

    pub(super) fn as_open_mut(&mut self) -> Option<&mut OpenTransaction> {
        match &mut self.state {
            TransactionState::Open(open) => Some(open),
            _ => None,
        }
    }

    /// Opens a transaction with the default modes if none is open. Fails with 25P02 in a failed one.
    pub(super) fn begin_if_idle(
        &mut self,
        explicit: bool,
        settings: &Settings,
        gateway: &Gateway,
        backend: &Backend,
    ) -> SqlResult<&mut OpenTransaction> {
        self.check_not_failed()?;

        if matches!(self.state, TransactionState::Idle) {
            let now_us = self.message_us.take().unwrap_or_else(|| clock::now_us(&settings.format));
            self.state = TransactionState::Open(Box::new(OpenTransaction::new(explicit, now_us, settings)));
            self.update_timeout_timer(settings, gateway, backend);
            backend.resources.write_quota().reset();
        }
        self.as_open_mut().ok_or_else(failed_txn_error)
    }

    /// Starts or stops the open transaction's timer, as `transaction_timeout` says. As in PostgreSQL, a new value does
    /// not move a timer that runs.
    pub(super) fn update_timeout_timer(&self, settings: &Settings, gateway: &Gateway, backend: &Backend) {
        if matches!(self.state, TransactionState::Open(_)) {
            backend.cancel.set_transaction_timer(settings.parsed.session_timeouts.transaction, gateway.config());
        }
    }

    /// Returns the modes of the open or failed transaction.
    pub(super) fn modes(&self) -> Option<TransactionModes> {
        match &self.state {
            TransactionState::Open(open) => Some(TransactionModes {
                isolation: open.isolation,
                read_only: open.read_only,
                deferrable: open.deferrable,
                as_of: open.txn.as_ref().filter(|_| self.is_as_of()).and_then(Txn::read_ts_taken),
            }),
            TransactionState::Failed { modes, .. } => Some(*modes),
            TransactionState::Idle => None,
        }
    }

    pub(super) fn savepoint_count(&self) -> usize {
        match &self.state {
            TransactionState::Open(open) | TransactionState::Failed { resumable: Some(open), .. } => {
                open.savepoints.len()
            }
            _ => 0,
        }
    }

    /// Fails with 25P02 if the transaction has failed.
    pub(super) fn check_not_failed(&self) -> SqlResult<()> {
        match self.state {
            TransactionState::Failed { .. } => Err(failed_txn_error()),
            _ => Ok(()),
        }
    }

    /// Returns whether the session is in an explicit transaction block.
    pub(crate) fn in_block(&self) -> bool {
        match &self.state {
            TransactionState::Idle => false,
            TransactionState::Open(open) => open.explicit,
            TransactionState::Failed { explicit, .. } => *explicit,
        }
    }

    /// Returns whether a function, a procedure or DO has issued the current statement.
    pub(crate) fn is_in_function(&self) -> bool {
        !self.active_queries.is_empty()
    }

    /// Returns whether the script of an extension is running.
    pub(crate) fn is_in_extension_script(&self) -> bool {
        let TransactionState::Open(open) = &self.state else { return false };
        open.pending.as_ref().is_some_and(|pending| pending.catalog.running_extension().is_some())
    }

    /// Returns the catalog as of the transaction's snapshot, if that is an older version than `catalog`.
    pub(crate) fn catalog_at_snapshot(&self, catalog: &CatalogSnapshot) -> Option<&CatalogSnapshot> {
        self.snapshot_catalog.as_deref().filter(|older| older.version < catalog.version)
    }

    /// Saves the settings before the transaction first changes one, so that ROLLBACK, or the end of a SET LOCAL, can
    /// restore them.
    pub(super) fn save_settings_for_rollback(&mut self, settings: &Settings) {
        if let TransactionState::Open(open) = &mut self.state
            && open.settings.is_none()
        {
            let values = settings.values();
            open.settings = Some(ChangedSettings { rolled_back: values.clone(), committed: values });
        }
    }

    /// Records a non-LOCAL change of a setting, so that it survives the commit.
    pub(super) fn record_non_local_setting(&mut self, name: &str, settings: &Settings) {
        if let TransactionState::Open(open) = &mut self.state
            && let Some(changed) = &mut open.settings
        {
            changed.committed.copy_setting(name, settings);
        }
    }

    /// Returns the isolation level of the open transaction, or else of the next one.
    pub(crate) fn isolation(&self, settings: &Settings) -> SqlResult<Isolation> {
        match &self.state {
            TransactionState::Open(open) => Ok(open.isolation),
            _ => Ok(settings.parsed.default_isolation),
        }
    }

    /// Completes when the row, advisory and table locks of an aborted transaction or subtransaction are free.
    pub(super) async fn wait_until_aborted_locks_released(&mut self, backend: &Backend) {
        if let Some(release) = self.lock_release.take() {
            release.await;
        }
        backend.advisory.freed().await;
        self.tables.left().await;
    }

    /// Releases the locks taken since the last savepoint. Called on an error, which aborts the innermost subtransaction
    /// even before the client sends ROLLBACK TO.
    fn unlock_since_savepoint(&mut self, open: &mut OpenTransaction, gateway: &Gateway, backend: &Backend) {
        let (Some(txn), Some(savepoint)) = (open.txn.clone(), open.savepoints.last_mut()) else { return };
        let rows = savepoint.rows;
        let (weak_lock_count, ddl_lock_count) = savepoint.tables;

        // This function cannot wait, so a task releases the row locks. ROLLBACK TO and the error's reply wait for it.
        let unlocking = async move { txn.restore_locks(rows).await }.boxed().shared();
        savepoint.unlocking = Some(unlocking.clone());
        self.lock_release = Some(unlocking.clone());
        gateway.config().spawn.spawn(unlocking.boxed());

        // Keep as many advisory locks, table locks of queries and DML, and DDL locks as there were at the savepoint.
        backend.advisory.end_since(savepoint.advisory);
        self.fence.end_since(weak_lock_count);
        self.tables.end_since(ddl_lock_count);
    }

    /// Fails with 25001 in a transaction block, a function and an extension's script. `command` names the statement for
    /// the message.
    pub(crate) fn prevent_in_transaction_block(&self, command: &str, backend: &Backend) -> SqlResult<()> {
        let place = if self.in_block() || in_implicit_block(backend) {
            "run inside a transaction block"
        } else if self.is_in_function() || self.is_in_extension_script() {
            "be executed from a function"
        } else {
            return Ok(());
        };
        Err(SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, format!("{command} cannot {place}")))
    }
}

impl Session {
    /// Commits the open transaction, if there is one. The transaction ends even if the commit fails. Fails with 08007
    /// if it is unknown whether the commit succeeded.
    pub(in crate::session) async fn commit(&mut self) -> SqlResult<()> {
        self.transaction.message_us = None;
        let outcome = if matches!(self.transaction.state, TransactionState::Open(_)) {
            // A commit error must hide the details that the current role may not see. Capture that role now, because
            // the commit ends SET LOCAL ROLE and may restore a more privileged one.
            let catalog = self.snapshot();
            match std::panic::AssertUnwindSafe(self.commit_with_notifications()).catch_unwind().await {
                Ok(outcome) => outcome.map_err(|error| catalog.redacted(error)),
                Err(_) => {
                    let message = "internal error during the commit: the transaction may or may not have happened";
                    Err(SqlError::new(SqlState::TRANSACTION_RESOLUTION_UNKNOWN, message).fatal())
                }
            }
        } else {
            self.transaction.state = TransactionState::Idle;
            Ok(())
        };

        // The client may tell another session of the commit, which must then find the locks free.
        if !outcome.as_ref().is_err_and(is_interruption) {
            let wait = CommitWait::new(self.guard());
            let advisory = &self.backend.advisory;
            let tables = &self.transaction.tables;
            let releases = async move {
                advisory.freed().await;
                tables.left().await;
            };
            // An interrupt ends only the wait, and leaves the outcome as it is.
            let _ = wait.run(releases).await;
        }
        outcome
    }

    /// Waits until the locks of an aborted transaction are free, or until the statement is interrupted.
    pub(super) async fn await_rollback(&mut self) {
        let wait = CommitWait::new(self.guard());
        let _ = wait.run(self.transaction.wait_until_aborted_locks_released(&self.backend)).await;
    }

    /// Runs the deferred checks and ON COMMIT actions, and commits the transaction with its notifications.
    fn commit_with_notifications(&mut self) -> BoxFuture<'_, SqlResult<()>> {
        Box::pin(async move {
            let mut pre_commit = self.check_deferred_constraints("COMMIT", true).await;
            if pre_commit.is_ok() && self.name_resolution.has_temporary {
                pre_commit = self.run_on_commit_actions().boxed().await;
            }
            if pre_commit.is_ok() && self.transaction.routines.origin.is_some() {
                pre_commit = record_origin_progress_in_txn(&mut self.transaction()).boxed().await;
            }
            if let Err(error) = pre_commit {
                self.rollback();
                return Err(error);
            }

            // Notifications are written in the transaction itself, so they exist exactly if it commits.
            let (notifications, changes) = self.backend.pending.lock().take();
            let count = notifications.len() as u64;
            let mut last_number = 0;
            if count > 0 {
                let written = match self.transaction().txn().await {
                    Ok(txn) => Box::pin(notify::write(&txn, &self.backend, notifications)).await,
                    Err(error) => Err(error),
                };
                match written {
                    Ok(number) => last_number = number,
                    Err(error) => {
                        self.rollback();
                        return Err(error);
                    }
                }
            }

            let moves = self.moves_to_await();
            self.commit_open_transaction().await?;

            // LISTEN and UNLISTEN take effect only now. Then announce the numbers of the new notifications to the
            // listeners.
            let channels = Arc::clone(self.gateway.channels());
            channels.apply(&self.backend, changes).await?;
            if count > 0 {
                channels.sent(last_number + 1 - count, last_number).await;
            }

            if let Some(moves) = moves {
                self.await_moves(*moves).boxed().await?;
            }
            Ok(())
        })
    }

    /// Commits the KV transaction with the pending schema changes, publishes those, and releases the table locks.
    async fn commit_open_transaction(&mut self) -> SqlResult<()> {
        let TransactionState::Open(open) = &mut self.transaction.state else {
            self.transaction.state = TransactionState::Idle;
            return Ok(());
        };

        let mut pending = open.pending.take().map(Arc::unwrap_or_clone);
        if let Some(pending) = &mut pending {
            pending.changes.base.user = pending.catalog.roles().name_of(self.settings.session_roles().session_user);
        }
        let explicit = open.explicit;
        // Schema changes need a KV transaction, even if no statement has begun one.
        let txn = match (open.txn.clone(), &pending) {
            (Some(txn), _) => Some(txn),
            (None, Some(_)) => match Box::pin(self.begin_for_commit()).await {
                Ok(txn) => Some(txn),
                Err(error) => {
                    self.clean_up_after_abort(pending, None);
                    return Err(error);
                }
            },
            (None, None) => None,
        };
        let Some(txn) = txn else {
            self.reset_after_transaction(true);
            return Ok(());
        };

        // Other sessions wait for this transaction's table locks by queueing on row locks. Hold those row locks beyond
        // the commit, so that the waiters see the schema change before they proceed.
        let queues = self.transaction.tables.detach(&txn);

        let local_changes = pending.as_mut().and_then(|pending| self.take_temporary_changes(&txn, pending));
        let result = self.transaction().commit_kv_txn(&txn, pending.as_ref(), explicit).await;
        match result {
            Ok(version) => {
                if let Some(changes) = local_changes {
                    self.commit_temporary_changes(*changes);
                }
                self.reset_after_transaction(true);
                let is_published = match (version, pending) {
                    (Some(version), Some(pending)) => {
                        let publishing = publish_schema_change(Arc::clone(&self.gateway), version, pending).boxed();
                        let wait = CommitWait::new(self.guard()).with_patience(MIN_PUBLICATION_WAIT);
                        Box::pin(wait_for_publication(&self.gateway, &mut self.outbox, publishing, wait)).await
                    }
                    (None, Some(pending)) => {
                        // The changes concern only this session, or have undone each other.
                        settle_garbage(&self.gateway, pending);
                        false
                    }
                    (_, None) => false,
                };

                // The table locks end last, so that their waiters find the new catalog.
                if is_published {
                    self.transaction.tables.end_published(queues)
                } else {
                    self.transaction.tables.end(queues)
                }
                Ok(())
            }
            Err(error) => {
                // A commit with an unknown outcome may have succeeded. The data of its new tables must then not be
                // deleted.
                let may_have_committed = error.sqlstate == SqlState::TRANSACTION_RESOLUTION_UNKNOWN;
                if may_have_committed {
                    self.gateway.settle_temporary_storage(self.backend.pid, |_| true, &[]);
                }
                self.clean_up_after_abort(pending.filter(|_| !may_have_committed), queues);

                // The session cannot tell which definitions of its temporary objects fit their rows, so it must end.
                let changes_layer = local_changes.is_some_and(|changes| changes.changes_objects());
                Err(if may_have_committed && changes_layer { error.fatal() } else { error })
            }
        }
    }

    async fn begin_for_commit(&mut self) -> SqlResult<Txn> {
        let wait = CommitWait::new(self.guard());
        Ok(wait.run(self.gateway.client().begin()).await??)
    }

    /// Sets the session's time, also that of its open transaction, in microseconds since 1970 UTC. From then on it
    /// counts elapsed time, so no jump of the clocks reaches `now()`.
    pub fn set_clock(&mut self, now_us: i64) {
        self.settings.format.clock = Some(Arc::new(StatementClock::starting_at(self.gateway.config(), now_us)));
        if let TransactionState::Open(open) = &mut self.transaction.state {
            open.now_us = now_us;
        }
    }

    /// Rolls back the open or failed transaction, if there is one.
    pub fn rollback(&mut self) {
        let mut pending = None;
        let mut queues = None;
        if let TransactionState::Open(open) | TransactionState::Failed { resumable: Some(open), .. } =
            &mut self.transaction.state
        {
            if let Some(txn) = &open.txn {
                // Detach the rows on which others queue for table locks, so that they are released with those locks.
                queues = self.transaction.tables.detach(txn);
                txn.rollback();
            }
            pending = open.pending.take().map(Arc::unwrap_or_clone);
        }

        self.clean_up_after_abort(pending, queues);
    }

    /// Aborts the transaction after an error, and puts it into the failed state. An autocommit statement (`single`)
    /// leaves the session idle instead. Does nothing inside a function, which may still catch the error.
    pub(super) fn abort_after_error(&mut self, single: bool) {
        if self.transaction.is_in_function() {
            return;
        }
        // An error drops the session's temporary replication slots, which a retry could not bring back.
        self.transaction.has_lasting_effect |= self.backend.end_temporary_slots();

        let (TransactionState::Open(open), Some(modes)) = (&self.transaction.state, self.transaction.modes()) else {
            return;
        };

        // With a savepoint, only the innermost subtransaction is aborted. ROLLBACK TO can resume the rest.
        let explicit = open.explicit;
        match std::mem::replace(&mut self.transaction.state, TransactionState::Idle) {
            TransactionState::Open(mut open) if !open.savepoints.is_empty() => {
                self.transaction.unlock_since_savepoint(&mut open, &self.gateway, &self.backend);
                self.transaction.state = TransactionState::Failed { explicit, resumable: Some(open), modes };
                return;
            }
            state => self.transaction.state = state,
        }

        self.rollback();
        if explicit || !single {
            self.transaction.state = TransactionState::Failed { explicit, resumable: None, modes };
        }
    }

    /// Waits up to a second until the locks of an aborted transaction are released. Call it before sending the error,
    /// so that another session's NOWAIT or SKIP LOCKED does not run into them afterwards.
    pub async fn await_lock_release(&mut self) {
        let timeout = self.gateway.config().clock.sleep(LOCK_RELEASE_TIMEOUT);
        select(pin!(self.transaction.wait_until_aborted_locks_released(&self.backend)), timeout).await;
    }

    /// Discards what an aborted transaction's schema changes have stored, resets the session, and ends the table locks.
    fn clean_up_after_abort(&mut self, pending: Option<PendingDdl>, queues: Option<DetachedRows>) {
        if let Some(pending) = pending {
            // Restore the committed type definitions, which the transaction may have altered.
            user_types::learn(&self.catalog.of(self.backend.database.id));
            // Delete, in the background, the rows and index entries of the objects that now will never be in the
            // catalog.
            self.gateway.collect([pending.unpublished, pending.discarded].concat());
            self.gateway.collect_indexes([pending.unpublished_indexes, pending.discarded_indexes].concat());
        }

        if let TransactionState::Open(open) | TransactionState::Failed { resumable: Some(open), .. } =
            &self.transaction.state
        {
            self.transaction.lock_release = open.txn.as_ref().and_then(Txn::lock_release);
        }

        self.reset_after_transaction(false);
        self.transaction.tables.end(queues);
    }

    /// Resets the session's state after the KV transaction has committed or rolled back.
    pub(super) fn reset_after_transaction(&mut self, committed: bool) {
        let state = std::mem::replace(&mut self.transaction.state, TransactionState::Idle);
        if matches!(state, TransactionState::Open(_) | TransactionState::Failed { resumable: Some(_), .. }) {
            let counter = if committed { Counter::Commits } else { Counter::Rollbacks };
            self.gateway.counters().add(counter, self.backend.database.id, 1);
        }

        // Undo SET LOCAL, and after a rollback every SET.
        if let TransactionState::Open(open) | TransactionState::Failed { resumable: Some(open), .. } = state
            && let Some(settings) = open.settings
        {
            let values = if committed { &settings.committed } else { &settings.rolled_back };
            let changes = self.settings.restore(values);
            self.outbox.add_parameter_changes(changes);
        }

        // A commit has already kept the temporary storage that its tables use.
        if self.name_resolution.has_temporary {
            self.gateway.settle_temporary_storage(self.backend.pid, |_| false, &[]);
        }

        self.transaction.snapshot_catalog = None;
        self.transaction.message_us = None;
        self.transaction.old_snapshots.clear();
        self.transaction.cumulative.end_transaction(committed);

        // Forget the transaction's table locks, cursors and uncommitted types.
        self.backend.sequences.set_lock_owner(None);
        self.transaction.fence.end();
        self.portals.end_transaction(committed);
        user_types::end_transaction();

        // Like the locks, the transaction's id must be free when the client learns of a rollback.
        if let Some(xid_end) = self.backend.ends() {
            let releases = self.transaction.lock_release.take().into_iter().chain([xid_end]);
            self.transaction.lock_release = Some(futures::future::join_all(releases).map(drop).boxed().shared());
        }

        // Stop `transaction_timeout`, release all transaction-level advisory locks, and drop unsent notifications.
        self.backend.cancel.set_transaction_timer(None, self.gateway.config());
        self.backend.cancel.memory().end_transaction();
        self.backend.advisory.ends();
        self.backend.advisory.end_since(0);
        self.backend.pending.lock().take();
    }

    /// Commits the open transaction, and with it the origin's new position `lsn`, unless that is zero.
    pub async fn commit_at_origin(&mut self, lsn: Lsn) -> SqlResult<()> {
        if let Some(origin) = &mut self.transaction.routines.origin {
            origin.lsn = lsn;
        }
        let outcome = self.commit().await;

        if let Some(origin) = &mut self.transaction.routines.origin {
            origin.lsn = Lsn::default();
        }
        outcome
    }
}

impl TransactionAccess<'_> {
    /// Writes the schema changes into `txn`, and commits it. Returns the new catalog version, if there is one.
    async fn commit_kv_txn(
        &mut self,
        txn: &Txn,
        pending: Option<&PendingDdl>,
        explicit: bool,
    ) -> SqlResult<Option<Version>> {
        let wait = CommitWait::for_commit(self.guard(), txn);
        let written = wait.run(self.write_before_commit(txn, pending)).await.flatten();
        // If the commit is refused at this point, roll back explicitly to release the transaction's row locks.
        let version = written.inspect_err(|_| txn.rollback())?;

        let options = self.commit_options(pending, explicit);
        let committing = txn.clone();
        let xid = self.backend.running_xid();
        let commit = async move {
            match xid {
                Some(xid) => xid.commit(&committing, options).await,
                None => committing.commit(options).await,
            }
        };
        let changes_catalog = version.is_some();
        self.await_decision(&wait, txn, commit.boxed(), changes_catalog, |access, error| {
            access.view().to_sql_error(error)
        })
        .await?;
        Ok(version)
    }

    /// Makes the last checks of `txn`, and adds its last writes. Returns the new catalog version, if there is one.
    async fn write_before_commit(&mut self, txn: &Txn, pending: Option<&PendingDdl>) -> SqlResult<Option<Version>> {
        // Wait for any table lock release that an earlier ROLLBACK TO has started in the background.
        self.transaction.tables.left().await;
        self.transaction.fence.begin_commit()?;

        if let Some(pending) = pending {
            Box::pin(self.discard_rows_of_dropped_tables(txn, pending)).await?;
        }

        // The transaction may have begun before the restore that has made this cluster a standby.
        if self.catalog.is_standby() && txn.write_count() > 0 {
            return Err(SqlError::during_recovery("COMMIT"));
        }

        // The catalog is written in the same KV transaction as the rows, so both commit or neither does.
        let mut version = None;
        if let Some(pending) = pending.filter(|pending| !pending.changes.is_empty()) {
            let changes = &pending.changes;
            let gateway = self.gateway;
            let tables = &self.transaction.tables;
            let write_catalog = async {
                if changes.roles.is_some() || changes.configuration.is_some() {
                    store::check_no_restore(gateway.client()).await?;
                }
                gateway.write_catalog(txn, changes, Some(tables.held())).await
            };
            version = Some(Box::pin(write_catalog).await?);
        }

        // Complete the record of changes for logical decoding, which commits with them.
        if let Some(recorder) = ChangeRecorder::of(txn) {
            recorder.finish(txn, &self.catalog.of(self.backend.database.id))?;
        }

        // Conflicts are detected by key. A schema change affects readers of other keys too, so the transaction may not
        // move earlier in the serial order. It also must not overwrite what a prepared transaction has read.
        if self.transaction.isolation(self.settings)? == Isolation::Serializable && txn.write_count() > 0 {
            if pending.is_some() || self.has_table_newer_than_snapshot(txn) {
                txn.keep_commit_order();
            }
            if !PreparedTransactions::admits_serializable(&self.transaction.fence) {
                Box::pin(self.check_prepared_read_conflicts(txn)).await?;
            }
        }
        Ok(version)
    }

    /// Returns the bounds of the commit timestamp.
    fn commit_options(&self, pending: Option<&PendingDdl>, explicit: bool) -> CommitOptions {
        // A new table definition must have a later commit timestamp than the bulk loads and constraint validations that
        // it relies on. Those ran after the start timestamp, so get a fresh timestamp from PD. The same holds for the
        // time at which a dropped note says that its object still existed.
        let is_filled = |id: &u64| self.gateway.garbage().unpublished.contains(&garbage::Garbage::Storage(*id));
        let depends_on_rows = pending.is_some_and(|pending| {
            !pending.changes.base.expected.is_empty()
                || pending.changes.drops_anything()
                || pending.unpublished.iter().any(is_filled)
        });
        let floor = if explicit || depends_on_rows { CommitTsFloor::Pd } else { CommitTsFloor::StartTs };

        // The commit timestamp must lie within the catalog lease, beyond which the schema may have changed unnoticed.
        let max_commit_ts =
            (!self.gateway.plant().has(Planted::CommitPastLease)).then(|| self.catalog.bound(&self.transaction.fence));
        CommitOptions { floor, max_commit_ts }
    }
}

/// Returns whether the running statement is one of several in a Query message. Outside of an explicit transaction
/// block, these form an implicit one (PostgreSQL manual, 55.2.2.1).
pub(crate) fn in_implicit_block(backend: &Backend) -> bool {
    split(&backend.current_query()).len() > 1
}

/// The least time that a commit waits for the publication of its schema change, whatever `statement_timeout` says. All
/// nodes that work confirm within it, so a short timeout does not hide a change from the client's next statement.
const MIN_PUBLICATION_WAIT: Duration = Duration::from_secs(2);

/// Waits for `publishing` until `wait` is interrupted, after which it goes on in the background. Returns `false`, and warns the
/// client, if some gateway has not acknowledged the new catalog.
async fn wait_for_publication(
    gateway: &Gateway,
    outbox: &mut Outbox,
    mut publishing: BoxFuture<'static, SqlResult<()>>,
    wait: CommitWait,
) -> bool {
    let reason = match wait.run(&mut publishing).await {
        Ok(Ok(())) => return true,
        Ok(Err(error)) => error.message.clone(),
        Err(cause) => {
            gateway.config().spawn.spawn(publishing.map(drop).boxed());
            format!("The wait has ended: {}.", cause.message)
        }
    };

    let message = "the schema change is committed, but not every node has confirmed it yet";
    outbox.add_notice(SqlError::notice(Severity::Warning, SqlState::WARNING, message).with_detail(reason));
    false
}

/// Publishes a committed schema change to all gateways, and settles its garbage.
async fn publish_schema_change(gateway: Arc<Gateway>, version: Version, pending: PendingDdl) -> SqlResult<()> {
    // After an error a gateway may still write to a discarded index, so its entries must stay for now.
    gateway.publish(version).await?;
    settle_garbage(&gateway, pending);
    Ok(())
}

/// Schedules the deletion of the data that a committed schema change has loaded in vain, and keeps the rest.
fn settle_garbage(gateway: &Arc<Gateway>, pending: PendingDdl) {
    gateway.collect(pending.discarded);
    // A dropped index of a temporary table has no dropped note, and no past.
    let mut indexes = pending.changes.dropped_indexes;
    indexes.retain(|(storage_id, _)| store::temporary_storage::is_temporary_storage(*storage_id));
    gateway.collect_indexes([indexes, pending.discarded_indexes].concat());

    // The new tables and indexes are in the catalog now, so they are no longer potential garbage.
    gateway.forget_garbage(pending.unpublished, pending.unpublished_indexes);
}
