//! Prepared transactions (PostgreSQL manual, PREPARE TRANSACTION): they outlive their session and their node, and any
//! node finishes them.
//!
//! ```text
//!   PREPARE   lock the identifier ─► store the writes and row locks ─► write the record ─► hand over the strong table
//!             locks ─► validate the reads ─► the primary lock stops expiring: prepared
//!   FINISH    find the record ─► decide at the primary ─► resolve the locks ─► release the table locks ─► delete the record
//! ```
//!
//! The primary key alone holds the state (`kv::PreparedTxn`), so there is one commit point for each of the two steps,
//! and a repeated request finds it. A record only leads to the primary. Whoever finds the record of an ended transaction
//! does the rest of its cleanup, and so does each node once a minute.
//!
//! **Table locks.** The record lists them. It is committed within the catalog lease, before the session gives its locks
//! up. A request for a strong lock reads the records after all gateways have acknowledged it, so it meets either the
//! session or the record. Queries and DML read no records: a strong lock passes to a holder that stands for the transaction.
//!
//! **SERIALIZABLE.** The reads are validated at PREPARE, but the transaction's place in the serial order is its commit.
//! Readers of its writes come before it, and neither wait nor fail. In return no serializable transaction may overwrite
//! what it has read. Such a writer stores its locks and then reads the records, while PREPARE writes its record and then
//! validates, so one of the two sees the other and fails with 40001. Writers take this slow way only while their
//! database's `SERIALIZABLE_LOCK` is held in SHARE mode, as by each serializable PREPARE. Otherwise they lock it weakly.
//!
//! **Standbys.** A copy of the locks is stored with the record, and reaches a standby as a
//! [foreign record](catalog::store::foreign_prepared). Its promotion prepares the transaction anew from that.
//!
//! Schema changes cannot be prepared: their commit would have to hold up all other DDL, or could fail.

use std::time::Duration;

use bytes::Bytes;
use catalog::{
    FenceOutcome, SchemaFence,
    error::{SqlError, SqlResult, SqlState, sql_error},
    store::{
        self, foreign_prepared,
        prepared::{self, PreparedRecord, SERIALIZABLE_LOCK, StoredLocks},
    },
    table_locks::Mode,
};
use futures::future::BoxFuture;
use kv::{CommitBound, CommitOptions, CommitTsFloor, OnLocked, PreparedState, PreparingTxn, RowLock, RowLockMode, Txn};
use proto::{KeyRange, Timestamp, version::Feature};

use crate::table_locks::{TableLocks, prepared::strong_locks};

pub use crate::table_locks::prepared::{PreparedTransactions, RecordFilter};

/// How long PREPARE waits for the lock of its identifier. The locks of a failed attempt are gone sooner.
const NAME_PATIENCE: Duration = Duration::from_secs(3);
/// How long a session waits for another one that finishes the same transaction.
const FINISH_PATIENCE: Duration = Duration::from_secs(10);
/// A new record takes one of this many free slots, so that concurrent ones rarely choose the same.
const SLOT_CHOICES: usize = 32;
/// Maximum number of attempts to take a free slot.
const SLOT_ATTEMPTS: usize = 100;

fn lock_request(patience: Duration, label: &'static str) -> RowLock {
    let on_locked = OnLocked::WaitFor(patience);
    let label = Bytes::from_static(label.as_bytes());
    RowLock { mode: RowLockMode::Update, on_locked, absent: true, label }
}

/// Fails with 40001 if one of the transactions `others` has read a key of `writes`.
fn check_writes(others: &[PreparedRecord], writes: &[KeyRange]) -> SqlResult<()> {
    match others.iter().find(|other| other.txn().has_read_any(writes)) {
        Some(_) => Err(SqlError::serialization("A prepared serializable transaction has read what this one writes.")),
        None => Ok(()),
    }
}

/// Returns the record of the transaction `gid`, if another cluster has prepared it.
async fn find_lost(txn: &Txn, gid: &str) -> SqlResult<Option<PreparedRecord>> {
    Ok(foreign_prepared::read(txn).await?.into_iter().find(|record| record.gid == gid))
}

fn lost_error(gid: &str) -> SqlError {
    sql_error!(TRANSACTION_ROLLBACK, "prepared transaction with identifier \"{gid}\" is lost")
        .with_detail("This cluster was restored or promoted from the one that had prepared it, and lacks its writes.")
        .with_hint("End it with ROLLBACK PREPARED. If the other systems have committed, do its work here again.")
}

impl PreparedTransactions<'_> {
    /// Prepares `txn`, which has ended afterwards whatever the result. `record` has the fields that are not about the KV
    /// transaction, `bound` is that of a commit, and `limit` is `max_prepared_transactions`.
    ///
    /// Fails like a commit, with 42710 if the identifier is in use, and with 53200 at the limit.
    pub fn prepare<'a>(
        &'a self,
        txn: &'a Txn,
        mut record: PreparedRecord,
        bound: CommitBound,
        limit: u32,
    ) -> BoxFuture<'a, Result<(), PrepareError>> {
        Box::pin(async move {
            self.lock_name(txn, &record).await.inspect_err(|_| txn.rollback())?;

            let writes = txn.is_serializable().then(|| txn.written_ranges());
            let lapses = self.catalog.lapses();
            let preparing = txn.begin_prepare(record.name_key()).await.map_err(PrepareError::Write)?;
            record.set_txn(preparing.prepared());

            let prepared = async {
                if let Some(writes) = writes.filter(|writes| !writes.is_empty()) {
                    check_writes(&self.live(&|other: &PreparedRecord| other.protects_reads).await?, &writes)?;
                }
                self.insert(&preparing, &mut record, Some(bound), limit).await?;
                self.take_over(&preparing, &record, lapses).await
            };
            let Err(error) = prepared.await else { return Ok(()) };

            let client = &self.config.client;
            match client.decide_prepared(preparing.prepared(), false).await {
                Ok(outcome) => {
                    self.try_clean_up(&record, outcome).await;
                    let is_in_doubt = error.sqlstate == SqlState::TRANSACTION_RESOLUTION_UNKNOWN;
                    match outcome {
                        Some(_) => Ok(()),
                        None if is_in_doubt => Err(SqlError::from(kv::Error::Aborted).into()),
                        None => Err(error.into()),
                    }
                }
                Err(_) => Err(error.into()),
            }
        })
    }

    /// Prepares the transaction of a foreign record with its `locks`, unless that is done. The cluster must be a standby
    /// that applies no more changes. After an error the call can be repeated.
    pub fn adopt<'a>(&'a self, foreign: &'a PreparedRecord, locks: StoredLocks) -> BoxFuture<'a, SqlResult<()>> {
        Box::pin(async move {
            let client = &self.config.client;
            for adopted in self.live(&|other: &PreparedRecord| other.gid == foreign.gid).await? {
                if client.prepared_state(&adopted.txn()).await? == PreparedState::Prepared {
                    return Ok(());
                }
            }

            let lapses = self.catalog.lapses();
            let txn = client.begin().await?;
            let preparing = txn.begin_prepare_copy(foreign.name_key(), locks.mutations, foreign.txn().reads).await?;
            // Another promotion may have overtaken this one, and a client may have finished the transaction since.
            if client.begin().await?.get(&foreign_prepared::key(foreign)).await?.is_none() {
                return Ok(());
            }

            let mut record = foreign.clone();
            record.locks = None;
            record.set_txn(preparing.prepared());
            self.insert(&preparing, &mut record, None, u32::MAX).await?;
            self.take_over(&preparing, &record, lapses).await
        })
    }

    async fn lock_name(&self, txn: &Txn, record: &PreparedRecord) -> SqlResult<()> {
        let is_live = !self.live(&|other: &PreparedRecord| other.gid == record.gid).await?.is_empty();
        if !is_live && find_lost(&self.config.client.begin().await?, &record.gid).await?.is_none() {
            match txn.lock_rows(&[record.name_key()], &lock_request(NAME_PATIENCE, "PREPARE TRANSACTION")).await {
                Err(kv::Error::LockTimeout) => {}
                locked => return Ok(locked.map(drop)?),
            }
        }
        let message = format!("transaction identifier \"{}\" is already in use", record.gid);
        Err(SqlError::new(SqlState("42710"), message))
    }

    /// Commits `record` in a free slot, with a copy of the locks of `preparing`.
    async fn insert(
        &self,
        preparing: &PreparingTxn,
        record: &mut PreparedRecord,
        bound: Option<CommitBound>,
        limit: u32,
    ) -> SqlResult<()> {
        let are_locks_allowed = self.config.pd.known_cluster_version().allows(Feature::LoggedPrepares);
        let locks = preparing.locks().filter(|_| are_locks_allowed).and_then(StoredLocks::encode_if_small);
        record.locks_bytes = locks.as_ref().map_or(0, |locks| locks.len() as u64);

        for _ in 0..SLOT_ATTEMPTS {
            let txn = self.config.client.begin().await?;
            let used_slots = Vec::from_iter(prepared::read(&txn).await?.into_iter().map(|other| other.slot));
            if used_slots.len() >= limit as usize {
                if self.live(&|_: &PreparedRecord| true).await?.len() >= limit as usize {
                    break;
                }
                continue;
            }

            let free_slots =
                Vec::from_iter((0..limit).filter(|slot| used_slots.binary_search(slot).is_err()).take(SLOT_CHOICES));
            record.slot =
                free_slots[(txn.start_ts().physical_ms() + txn.start_ts().logical()) as usize % free_slots.len()];
            txn.insert(record.key(), record.to_stored())?;
            if let Some(locks) = &locks {
                txn.put(record.locks_key(), locks.clone())?;
            }

            let options = CommitOptions { floor: CommitTsFloor::StartTs, max_commit_ts: bound.clone() };
            match txn.commit(options).await {
                Err(kv::Error::AlreadyExists { .. } | kv::Error::Conflict { .. } | kv::Error::Aborted) => {}
                committed => return Ok(committed.map(drop)?),
            }
        }
        Err(sql_error!(OUT_OF_MEMORY, "maximum number of prepared transactions reached")
            .with_hint(format!("Raise max_prepared_transactions, which is {limit}, with ALTER SYSTEM.")))
    }

    /// Takes the session's strong table locks over, and prepares the transaction. `lapses` is the number of expired catalog
    /// leases before the record was written.
    async fn take_over(&self, preparing: &PreparingTxn, record: &PreparedRecord, lapses: u64) -> SqlResult<()> {
        let locks = TableLocks::of_prepared(self.config, self.catalog, record);
        for (table, modes) in strong_locks(record) {
            locks.take_over(table, modes).await?;
        }
        self.catalog.resolve_doubt().await;
        // The lease is read first, because a renewal counts the lapse before it installs the next lease.
        let lease = self.catalog.check();
        if self.catalog.lapses() != lapses {
            return Err(kv::Error::Fenced.into());
        }
        lease?;
        Ok(preparing.finish().await?)
    }

    /// Commits or rolls back the prepared transaction `gid`, once `authorize` has accepted its record. Returns that record.
    ///
    /// Fails with 42704 if there is no such transaction, also because another session has just finished it. After 08007
    /// the statement can be repeated. The commit of a [lost](foreign_prepared) transaction fails with 40000.
    pub fn finish<'a>(
        &'a self,
        gid: &'a str,
        commits: bool,
        authorize: &'a (dyn Fn(&PreparedRecord) -> SqlResult<()> + Sync),
    ) -> BoxFuture<'a, SqlResult<PreparedRecord>> {
        Box::pin(async move {
            for record in prepared::read_all(&self.config.client).await? {
                if record.gid != gid {
                    continue;
                }

                let queue = self.config.client.begin().await?;
                let finished = self.finish_in_turn(&queue, &record, commits, authorize).await;
                queue.rollback();
                if finished? {
                    return Ok(record);
                }
            }

            let txn = self.config.client.begin().await?;
            let Some(lost) = find_lost(&txn, gid).await? else {
                let message = format!("prepared transaction with identifier \"{gid}\" does not exist");
                return Err(SqlError::new(SqlState("42704"), message));
            };
            authorize(&lost)?;
            if commits {
                return Err(lost_error(gid));
            }

            txn.delete(foreign_prepared::key(&lost))?;
            store::commit(&txn).await?;
            Ok(lost)
        })
    }

    /// Returns whether this call has given the transaction the wanted outcome. It waits for its turn in `queue`.
    async fn finish_in_turn(
        &self,
        queue: &Txn,
        record: &PreparedRecord,
        commits: bool,
        authorize: &(dyn Fn(&PreparedRecord) -> SqlResult<()> + Sync),
    ) -> SqlResult<bool> {
        let client = &self.config.client;
        let txn = record.txn();
        match queue.lock_rows(&[record.finish_key()], &lock_request(FINISH_PATIENCE, "COMMIT PREPARED")).await {
            Err(kv::Error::LockTimeout) => {
                let message = format!("prepared transaction with identifier \"{}\" is busy", record.gid);
                return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
            }
            locked => drop(locked?),
        }

        let (outcome, is_own) = match client.prepared_state(&txn).await? {
            PreparedState::Preparing => return Ok(false),
            PreparedState::Ended(outcome) => (outcome, false),
            PreparedState::Prepared => {
                authorize(record)?;
                let outcome = client.decide_prepared(&txn, commits).await?;
                (outcome, outcome.is_some() == commits)
            }
        };

        self.try_clean_up(record, outcome).await;
        Ok(is_own)
    }

    async fn try_clean_up(&self, record: &PreparedRecord, outcome: Option<Timestamp>) {
        if let Err(error) = self.clean_up(record, outcome).await {
            tracing::info!(start_ts = record.start_ts, %error, "the cleanup of a prepared transaction is left to others");
        }
    }

    /// Returns whether a serializable writer may commit without [`Self::check_serializable`]. If so, no serializable
    /// transaction is prepared until it has ended.
    pub fn admits_serializable(fence: &SchemaFence) -> bool {
        fence.enter(&[(SERIALIZABLE_LOCK, Mode::RowExclusive)], 0, || 0) == FenceOutcome::Yes
    }

    /// Fails with 40001 if the serializable `txn`, which is about to commit, writes what a prepared one has read. `locks`
    /// are the table locks of its session.
    pub fn check_serializable<'a>(
        &'a self,
        txn: &'a Txn,
        locks: &'a TableLocks,
    ) -> BoxFuture<'a, Result<(), PrepareError>> {
        Box::pin(async move {
            let writes = txn.written_ranges();
            txn.keep_commit_order();
            txn.spill().await.map_err(PrepareError::Write)?;

            let others = self.live(&|other: &PreparedRecord| other.protects_reads).await?;
            if others.is_empty() {
                locks.remove_stale_barriers(SERIALIZABLE_LOCK, true).await?;
            }
            Ok(check_writes(&others, &writes)?)
        })
    }
}

/// The failure of a step that stores a transaction's writes.
#[derive(Debug)]
pub enum PrepareError {
    /// A store has refused a write. The session can name the violated constraint.
    Write(kv::Error),
    /// Any other failure.
    Sql(SqlError),
}

impl From<SqlError> for PrepareError {
    fn from(error: SqlError) -> Self {
        PrepareError::Sql(error)
    }
}
