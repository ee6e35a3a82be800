//! The state of a session's transaction: idle, open or failed.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
};

use catalog::{
    CatalogSnapshot, LeasedCatalog, SchemaFence,
    access::past::PastCatalog,
    error::{SqlError, SqlResult, sql_bail, sql_error},
    table_locks::SessionId,
};
use ddl::PendingDdl;
use executor::LocatorKeys;
use futures::future::{BoxFuture, Shared};
use gateway::{Gateway, backend::Backend, table_locks::TableLocks};
use kv::{LockRelease, Txn};
use parking_lot::Mutex;
use proto::Timestamp;
use table::{constraint::DeferredEvents, old_snapshot::OldSnapshot, spill::SpillSpace, write::Isolation};

use super::{large_objects::Descriptors, mark::Mark, statistics::CumulativeStatistics};
use crate::session::{
    copy::state::StagedTable,
    settings::{ChangedSettings, Settings},
};

/// The transaction status that ReadyForQuery reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionStatus {
    /// `I`: not in a transaction block.
    Idle,
    /// `T`: in a transaction block.
    InTransaction,
    /// `E`: in a failed transaction block, which only a rollback ends.
    Failed,
}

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
    pub large_objects: Descriptors,
    /// The running bulk load into an existing empty table, if any. Only an autocommit statement can have one.
    pub staged: Option<StagedTable>,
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
    pub(crate) fn new(explicit: bool, now_us: i64, settings: &Settings) -> Self {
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
    pub(crate) fn fixed_snapshot(&self) -> Option<Timestamp> {
        let txn = self.txn.as_ref()?;
        if !self.isolation.keeps_snapshot() || self.first_snapshot == FirstSnapshot::AtFirstRead {
            return None;
        }
        txn.read_ts_taken()
    }

    /// Returns whether the transaction has created the table storage with this id since its last savepoint.
    pub(crate) fn is_storage_new_in_subtransaction(&self, storage_id: u64) -> bool {
        let has_storage = |pending: &Arc<PendingDdl>| pending.unpublished.contains(&storage_id);
        let at_savepoint =
            self.savepoints.last().and_then(|last| last.mark.subtransaction.as_ref()?.schema_changes.as_ref());
        self.pending.as_ref().is_some_and(has_storage) && !at_savepoint.is_some_and(has_storage)
    }

    /// Fails with 25001 for a change of the isolation level after the first query.
    pub(crate) fn set_isolation(&mut self, isolation: Isolation) -> SqlResult<()> {
        // A KV transaction that is still `AtFirstRead` has only taken locks, which does not count as a query.
        if self.txn.is_some() && self.isolation != isolation {
            if self.first_snapshot != FirstSnapshot::AtFirstRead {
                sql_bail!(ACTIVE_SQL_TRANSACTION, "SET TRANSACTION ISOLATION LEVEL must be called before any query");
            }
            if [self.isolation, isolation].contains(&Isolation::Serializable) {
                return Err(SqlError::unsupported("changing to or from SERIALIZABLE after LOCK TABLE"));
            }
        }

        self.isolation = isolation;
        Ok(())
    }
}

/// The transaction's state at a savepoint, which ROLLBACK TO restores.
pub struct Savepoint {
    pub name: String,
    pub place: kv::Savepoint,
    /// The [`Txn::writer_id`] of the subtransaction that follows the savepoint.
    pub writer_id: u64,
    /// The position in the transaction's list of row locks at the savepoint. ROLLBACK TO releases the later locks.
    pub rows: kv::LockPlace,
    /// After an error, the background task that releases the row locks taken since the savepoint. It must finish before
    /// rows are locked again.
    pub unlocking: Option<LockRelease>,
    pub mark: Mark,
}

pub(crate) enum TransactionState {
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
pub(crate) struct TransactionModes {
    pub isolation: Isolation,
    pub read_only: bool,
    pub deferrable: bool,
    /// The snapshot of AS OF SYSTEM TIME.
    pub as_of: Option<Timestamp>,
}

pub(crate) struct Transaction {
    pub state: TransactionState,
    pub fence: Arc<SchemaFence>,
    /// The transaction's strong table locks: those, like DDL's, that can conflict with queries or DML.
    pub tables: Arc<TableLocks>,
    /// When the current message arrived, in microseconds since 1970. A transaction that begins in this message uses it
    /// as its start time, so that `now()` equals a literal `'now'` that was parsed earlier.
    pub message_us: Option<i64>,
    /// The catalog as of the transaction's first query, under REPEATABLE READ and SERIALIZABLE.
    pub snapshot_catalog: Option<Arc<CatalogSnapshot>>,
    /// For each table that was rewritten after the transaction's snapshot: how to read it at that snapshot, or `None`
    /// if an ordinary read works. The key is the table's storage id (key prefix).
    pub old_snapshots: BTreeMap<u64, Option<Arc<OldSnapshot>>>,
    /// The start timestamp of the session's last transaction that has called `pg_export_snapshot`.
    pub snapshot_exporter: Option<Timestamp>,
    /// The node's working memory, with its temporary files counted for the session's database.
    pub spill: SpillSpace,
    /// The transaction's counts for the `pg_stat_*` views, and what it has read of those views.
    pub cumulative: CumulativeStatistics,
    /// A future that completes when the row locks of the last aborted transaction or subtransaction are released.
    pub lock_release: Option<LockRelease>,
    /// The commits that go on in the background after 08007, under table locks or advisory locks of the session.
    pub commits_in_doubt: Vec<Shared<BoxFuture<'static, ()>>>,
    /// Completes when the schema change that has last ended with 08007 is settled and published.
    pub schema_change_in_doubt: Option<Shared<BoxFuture<'static, ()>>>,
}

/// Returns error 25P02 for a statement in a failed transaction.
pub(crate) fn failed_txn_error() -> SqlError {
    sql_error!(
        IN_FAILED_SQL_TRANSACTION,
        "current transaction is aborted, commands ignored until end of transaction block"
    )
}

impl Transaction {
    /// Creates the idle state of a new session.
    pub(crate) fn new(gateway: &Gateway, catalog: &Arc<LeasedCatalog>, backend: &Arc<Backend>) -> Self {
        let session_id = SessionId { gateway: gateway.id(), pid: backend.pid };
        let database = backend.database.id;
        let tables = TableLocks::new(
            gateway.config().clone(),
            Arc::clone(catalog),
            session_id,
            database,
            Some(Arc::<Backend>::downgrade(backend)),
        );
        let counters = table::counters::SessionCounters::new(gateway.node_counters(), database);

        Transaction {
            state: TransactionState::Idle,
            fence: catalog.fence(backend.pid, backend.database.id),
            tables,
            message_us: None,
            snapshot_catalog: None,
            old_snapshots: Default::default(),
            snapshot_exporter: None,
            spill: gateway.spill_space(backend),
            cumulative: CumulativeStatistics::new(counters),
            lock_release: None,
            commits_in_doubt: Vec::new(),
            schema_change_in_doubt: None,
        }
    }

    pub(crate) fn status(&self) -> TransactionStatus {
        match &self.state {
            TransactionState::Open(open) if open.explicit => TransactionStatus::InTransaction,
            TransactionState::Failed { explicit: true, .. } => TransactionStatus::Failed,
            _ => TransactionStatus::Idle,
        }
    }

    /// Returns the open transaction's map of `ctid`s to row keys, or an empty map if no transaction is open.
    pub(crate) fn locator_keys(&self) -> LocatorKeys {
        let empty_map = || LocatorKeys::new(&self.spill);
        match &self.state {
            TransactionState::Open(open) => open.locator_keys.get_or_init(empty_map).clone(),
            _ => empty_map(),
        }
    }

    pub(crate) fn as_open_mut(&mut self) -> Option<&mut OpenTransaction> {
        match &mut self.state {
            TransactionState::Open(open) => Some(open),
            _ => None,
        }
    }

    /// Opens a transaction with the default modes if none is open. Fails with 25P02 in a failed one.
    pub(crate) fn begin_if_idle(
        &mut self,
        explicit: bool,
        settings: &Settings,
        gateway: &Gateway,
        backend: &Backend,
    ) -> SqlResult<&mut OpenTransaction> {
        self.check_not_failed()?;

        if matches!(self.state, TransactionState::Idle) {
            let now_us = self.message_us.take().unwrap_or_else(|| settings.now_us());
            self.state = TransactionState::Open(Box::new(OpenTransaction::new(explicit, now_us, settings)));
            self.update_timeout_timer(settings, gateway, backend);
            backend.resources.write_quota().reset();
        }
        self.as_open_mut().ok_or_else(failed_txn_error)
    }

    /// Starts or stops the open transaction's timer, as `transaction_timeout` says. As in PostgreSQL, a new value does
    /// not move a timer that runs.
    pub(crate) fn update_timeout_timer(&self, settings: &Settings, gateway: &Gateway, backend: &Backend) {
        if matches!(self.state, TransactionState::Open(_)) {
            backend.cancel.set_transaction_timer(settings.parsed.session_timeouts.transaction, gateway.config());
        }
    }

    /// Returns the modes of the open or failed transaction.
    pub(crate) fn modes(&self) -> Option<TransactionModes> {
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

    pub(crate) fn savepoint_count(&self) -> usize {
        match &self.state {
            TransactionState::Open(open) | TransactionState::Failed { resumable: Some(open), .. } => {
                open.savepoints.len()
            }
            _ => 0,
        }
    }

    /// Fails with 25P02 if the transaction has failed.
    pub(crate) fn check_not_failed(&self) -> SqlResult<()> {
        match self.state {
            TransactionState::Failed { .. } => Err(failed_txn_error()),
            _ => Ok(()),
        }
    }

    /// Returns whether a commit that has ended with 08007 still needs the session's locks, or has yet to be published.
    pub(crate) fn has_commit_in_doubt(&self) -> bool {
        self.commits_in_doubt.iter().chain(&self.schema_change_in_doubt).any(|commit| commit.peek().is_none())
    }

    /// Returns whether the session is in an explicit transaction block.
    pub(crate) fn in_block(&self) -> bool {
        match &self.state {
            TransactionState::Idle => false,
            TransactionState::Open(open) => open.explicit,
            TransactionState::Failed { explicit, .. } => *explicit,
        }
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
    pub(crate) fn save_settings_for_rollback(&mut self, settings: &Settings) {
        if let TransactionState::Open(open) = &mut self.state
            && open.settings.is_none()
        {
            let values = settings.values();
            open.settings = Some(ChangedSettings { rolled_back: values.clone(), committed: values });
        }
    }

    /// Records a non-LOCAL change of a setting, so that it survives the commit.
    pub(crate) fn record_non_local_setting(&mut self, name: &str, settings: &Settings) {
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
    pub(crate) async fn wait_until_aborted_locks_released(&mut self, backend: &Backend) {
        if let Some(release) = self.lock_release.take() {
            release.await;
        }
        backend.advisory.freed().await;
        self.tables.left().await;
    }

    /// Returns the open transaction, or the failed one that ROLLBACK TO can resume.
    pub(crate) fn resumable_mut(&mut self) -> Option<&mut OpenTransaction> {
        match &mut self.state {
            TransactionState::Open(open) | TransactionState::Failed { resumable: Some(open), .. } => Some(open),
            _ => None,
        }
    }
}
