//! A statement's use of its transaction: opening it, taking its snapshot, and reading through it.

use std::{pin::pin, sync::Arc};

use catalog::{
    error::{SqlError, SqlResult},
    garbage, store, user_types,
};
use ddl::PendingDdl;
use futures::future::BoxFuture;
use gateway::sequence::LockOwner;
use kv::{Speculation, Txn};
use proto::{
    KeyRange, Timestamp,
    keyspace::{SQL_KEYSPACE, TOAST_INDEX, index_range},
};
use table::{
    reader::Reader,
    write::{Isolation, RowLocking, locking, recorder::ChangeRecorder},
};

use crate::session::{
    TransactionAccess,
    state::{FirstSnapshot, OpenTransaction, TransactionState},
};

impl TransactionAccess<'_> {
    /// Opens a transaction if none is open. Fails with 25P02 in a failed one.
    pub(crate) fn open_if_idle(&mut self, explicit: bool) -> SqlResult<&mut OpenTransaction> {
        self.transaction.begin_if_idle(explicit, self.settings, self.gateway, self.backend)
    }

    /// Returns the open transaction. If there is none, opens an implicit one, which ends with its statement or at Sync.
    /// Fails with 25P02 in a failed transaction.
    pub(crate) fn get_or_begin_transaction(&mut self) -> SqlResult<&mut OpenTransaction> {
        let is_explicit = false;
        self.open_if_idle(is_explicit)
    }

    /// Returns the KV transaction at the current statement's snapshot, beginning it if necessary.
    pub async fn txn(&mut self) -> SqlResult<Txn> {
        let txn = self.txn_at_statement_snapshot().await?;
        if self.settings.parsed.in_hot_standby && !self.transaction.is_as_of() {
            Box::pin(self.check_catalog_at_snapshot(&txn)).await?;
        }
        Ok(txn)
    }

    /// Takes the snapshot of `txn`, and brings this node's catalog up to it. Fails with 40001 if a table that the
    /// transaction uses has changed by then.
    ///
    /// A standby needs this, because it commits changes of the schema with the rows that follow them, and takes no
    /// table locks for that.
    async fn check_catalog_at_snapshot(&mut self, txn: &Txn) -> SqlResult<()> {
        let catalog = self.catalog;
        let receiving = async {
            let snapshot = txn.read_ts().await?;
            catalog.receive_until(snapshot).await
        };
        self.guard().run(receiving).await?;

        self.load_database_if_behind().await?;
        self.transaction.fence.check()
    }

    async fn txn_at_statement_snapshot(&mut self) -> SqlResult<Txn> {
        if self.get_or_begin_transaction()?.needs_safe_snapshot() {
            return self.take_safe_snapshot().await;
        }

        let has_begun = self.get_or_begin_transaction()?.txn.is_some();
        let txn = self.kv_txn_for_locks().await?;
        // Logical decoding must record this statement's writes under the current catalog.
        self.transaction.update_change_recorder(&txn, self.catalog, self.backend);

        // A KV transaction that has just begun has a fresh snapshot already.
        let open = self.get_or_begin_transaction()?;
        let was_only_for_locks = std::mem::take(&mut open.first_snapshot) == FirstSnapshot::AtFirstRead;
        if !has_begun {
            return Ok(txn);
        }

        match open.isolation {
            Isolation::ReadUncommitted | Isolation::ReadCommitted => Ok(txn.at_fresh_snapshot()),
            // The transaction has only taken locks so far. Take its snapshot now, so that it sees the commits of the
            // transactions that it waited for.
            Isolation::RepeatableRead | Isolation::Serializable if was_only_for_locks => {
                let guard = self.guard();
                let txn = guard.wait_for(txn.with_late_snapshot()).await?;
                Ok(self.get_or_begin_transaction()?.txn.insert(txn).clone())
            }
            Isolation::RepeatableRead | Isolation::Serializable => Ok(txn.joining_speculation()),
        }
    }

    /// Takes the transaction's snapshot now, so that it precedes any wait for a table lock, as in PostgreSQL. Returns
    /// its timestamp. Returns `None` under READ COMMITTED, or if the snapshot was already taken.
    pub(crate) fn take_snapshot_before_lock_wait(&mut self) -> BoxFuture<'_, SqlResult<Option<Timestamp>>> {
        Box::pin(async move {
            let open = self.get_or_begin_transaction()?;
            if !open.isolation.keeps_snapshot() || open.fixed_snapshot().is_some() {
                return Ok(None);
            }
            Ok(self.txn().await?.read_ts_taken())
        })
    }

    /// Returns the KV transaction for taking locks, beginning it if necessary. Its snapshot is only fixed by the first
    /// read.
    pub(crate) async fn kv_txn_for_locks(&mut self) -> SqlResult<Txn> {
        let client = self.gateway.client().clone();
        let open = self.get_or_begin_transaction()?;
        if let Some(txn) = &open.txn {
            return Ok(txn.clone());
        }

        let isolation = open.isolation;
        let is_in_background = open.first_snapshot == FirstSnapshot::InBackground;
        let beginning = async {
            match isolation {
                Isolation::ReadCommitted if is_in_background => client.begin_without_waiting().await,
                Isolation::ReadUncommitted | Isolation::ReadCommitted | Isolation::RepeatableRead => {
                    client.begin().await
                }
                Isolation::Serializable => client.begin_serializable().await,
            }
        };
        let guard = self.guard();
        let txn = guard.wait_for(pin!(beginning)).await?;

        self.attach_kv_txn(&txn)?;
        Ok(txn)
    }

    /// Begins the transaction with a prefetched timestamp if one is available, which saves a round trip to PD.
    ///
    /// Such a timestamp may be old, so it can serve as the transaction's id but not as its snapshot. Use this only
    /// where that snapshot is never read: in a READ COMMITTED block, for a single read, or for a write that locks
    /// every row it reads.
    pub(crate) fn begin_without_snapshot(&mut self) -> SqlResult<()> {
        let open = self.get_or_begin_transaction()?;
        if open.txn.is_none()
            && !open.isolation.keeps_snapshot()
            && let Some(txn) = self.gateway.client().begin_with_spare_timestamp()
        {
            self.attach_kv_txn(&txn)?;
        }
        Ok(())
    }

    /// Begins the speculation of the statement with this `hash`, and the KV transaction if necessary. Returns no
    /// speculation if the transaction's state allows none. `is_whole_txn` means that it has no other statement.
    pub(crate) async fn speculate(&mut self, hash: u64, is_whole_txn: bool) -> SqlResult<Option<Speculation>> {
        let isolation = self.get_or_begin_transaction()?.isolation;
        if !isolation.keeps_snapshot() {
            self.begin_without_snapshot()?;
            return Ok(self.kv_txn_for_locks().await?.speculate(hash));
        }

        // With an older start timestamp, the statement can commit at its snapshot, where its reads need no validation.
        if is_whole_txn
            && isolation == Isolation::Serializable
            && let Some(txn) = self.gateway.client().begin_serializable_with_spare_timestamp()
        {
            self.attach_kv_txn(&txn)?;
        }
        Ok(self.txn().await?.speculate_at_snapshot(hash))
    }

    /// Makes the newly begun `txn` the KV transaction of the session's open SQL transaction.
    pub(crate) fn attach_kv_txn(&mut self, txn: &Txn) -> SqlResult<&mut OpenTransaction> {
        let open = self.get_or_begin_transaction()?;
        open.txn = Some(txn.clone());
        open.first_snapshot = FirstSnapshot::AtFirstRead;
        self.transaction.fence.begins(txn.start_ts().0);
        txn.set_write_quota(Arc::clone(self.backend.resources.write_quota()));

        // Publish the transaction in the session's status, which other sessions read.
        let open = self.get_or_begin_transaction()?;
        let isolation = open.isolation;
        let started_us = open.now_us.unsigned_abs();
        let read_only = open.read_only;
        self.backend.begins(txn.start_ts(), (isolation, read_only), started_us);
        self.backend.advisory.begins(txn);

        // A sequence function takes its locks in the name of this transaction.
        let fence = Arc::clone(&self.transaction.fence);
        let tables = Arc::clone(&self.transaction.tables);
        self.backend.sequences.set_lock_owner(Some(LockOwner { txn: txn.clone(), fence, tables }));
        self.get_or_begin_transaction()
    }

    /// Returns the reader through which a statement accesses rows.
    pub async fn reader(&mut self) -> SqlResult<Reader> {
        self.reader_with_read_view(None).await
    }

    /// Like [`Self::reader`]. If given, `view` is an earlier result of [`Self::txn`] to read through.
    pub(crate) async fn reader_with_read_view(&mut self, view: Option<Txn>) -> SqlResult<Reader> {
        let txn = self.txn().await?;
        self.transaction.cumulative.counters.set_track_counts(self.settings.parsed.track_counts);
        let mut reader = Reader::new(view.unwrap_or(txn), Arc::clone(&self.transaction.cumulative.counters));
        // Tables that were rewritten after the snapshot are read from their old storage.
        self.transaction.register_rewritten_tables(&mut reader);
        if let Some(trips) = &self.statement.round_trips {
            reader = reader.counting(trips);
        }
        self.expose_uncommitted_tables_to_reader(reader).await
    }

    /// Makes `reader` see the tables that the transaction has created or rewritten, with all bulk loads so far.
    pub(crate) async fn expose_uncommitted_tables_to_reader(&mut self, reader: Reader) -> SqlResult<Reader> {
        let Some(pending) =
            self.get_or_begin_transaction()?.pending.clone().filter(|pending| !pending.unpublished.is_empty())
        else {
            return Ok(reader);
        };
        let loaded_ts = match pending.loaded_ts.get() {
            Some(loaded_ts) => *loaded_ts,
            None => {
                let guard = self.guard();
                let now = guard.wait_for(self.gateway.client().timestamp()).await?;
                *pending.loaded_ts.get_or_init(|| now)
            }
        };
        Ok(reader.with_unpublished(&pending.unpublished, &pending.unpublished_indexes, loaded_ts))
    }

    /// Returns a table reader like [`Self::reader`], but at a new snapshot. Fails with 40001 if DDL on one of
    /// `tables` makes it unreadable at that snapshot.
    pub(crate) async fn reader_at_new_snapshot(&mut self, tables: &[u32]) -> SqlResult<Reader> {
        let reader = self.reader().await?.at_fresh_snapshot();

        let catalog = self.snapshot();
        let guard = self.guard();
        let read_ts = guard.wait_for(reader.main().read_ts()).await?;
        if tables.iter().any(|id| read_ts < catalog.usable_from(*id)) {
            return Err(SqlError::serialization("A table was changed since the transaction began."));
        }

        Ok(reader)
    }

    /// Returns the row locking options of the running statement.
    pub(crate) fn row_lock_options(&mut self, sql: &str) -> SqlResult<RowLocking> {
        let timeout = self.settings.parsed.lock_timeout;
        let isolation = self.get_or_begin_transaction()?.isolation;
        Ok(RowLocking { isolation, timeout, label: locking::label(sql) })
    }

    /// Keeps the rows of the tables that the transaction has created and dropped again out of its commit. Call it just
    /// before `txn` commits or is prepared.
    pub(super) async fn discard_rows_of_dropped_tables(&mut self, txn: &Txn, pending: &PendingDdl) -> SqlResult<()> {
        for &storage_id in &pending.discarded {
            let keys = store::rows_of(storage_id);
            let storage = garbage::Garbage::Storage(storage_id);
            if let Some(recorder) = ChangeRecorder::of(txn).filter(|_| !storage.is_temporary()) {
                // Logical decoding has the rows in notes, but reads their long values from the storage.
                if recorder.has_noted_long_values() {
                    store::dropped::note(txn, storage, txn.start_ts(), None)?;
                }
                let chunks = index_range(SQL_KEYSPACE, storage_id, TOAST_INDEX);
                txn.discard_private_writes(&KeyRange::new(keys.start.clone(), chunks.start));
                txn.discard_private_writes(&KeyRange::new(chunks.end, keys.end.clone()));
            } else {
                txn.discard_private_writes(&keys);
            }

            // Spilled rows commit all the same. The cleanup record keeps a crash from leaving any key behind forever.
            if txn.may_have_written(&keys) {
                self.gateway.note_garbage(storage).await?;
            }
        }
        Ok(())
    }

    /// Reapplies the transaction's uncommitted schema changes on top of the newest committed catalog. A transaction AS OF
    /// SYSTEM TIME takes over the newest privileges instead.
    pub(crate) fn rebase_schema_changes(&mut self) {
        if self.transaction.is_as_of() {
            return self.follow_privileges();
        }

        let current = self.name_resolution.committed_catalog(self.catalog.of(self.backend.database.id));
        if let TransactionState::Open(open) = &mut self.transaction.state
            && let Some(pending) = &mut open.pending
            && pending.base_version != current.version
        {
            Arc::make_mut(pending).rebase(&current);
            user_types::learn(&pending.catalog);
        }
    }
}
