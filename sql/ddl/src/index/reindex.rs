//! REINDEX: recomputes the entries of an index from the table's rows, and repairs the stored index to match them.
//!
//! An index is only a range of keys, so entries that are already correct need not be written again. The index keeps its
//! oid, and readers are never blocked.
//!
//! ```text
//!   plain          SHARE lock; the writes are part of the session's transaction
//!   CONCURRENTLY   a transaction for each batch, which conflicts with the writers of its rows; repeated until one snapshot shows no difference
//! ```

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use catalog::{
    TableDescriptor,
    error::{SqlError, SqlResult},
};
use gateway::{Gateway, table_locks::TableLockRequest};
use kv::{CommitOptions, CommitTsFloor, RowLockMode, Txn};
use proto::KeyRange;
use table::{
    codec::IndexCodec,
    expression::SharedEvaluator,
    write::{RowLocking, Target},
};

use super::{make_valid, not_created, set_state, update_descriptor};
use crate::{
    final_commit::FinalCommit,
    integrity::index::{Batches, ExpectedEntry, IndexComparison, IndexDigest},
};

/// Maximum number of passes in which REINDEX CONCURRENTLY compares the index with the table and repairs it. More than
/// one may be needed, because a writer that deletes one of two duplicate rows can remove the other's entry.
const MAX_PASSES: usize = 10;
/// How long a batch is retried while other transactions have its index entries locked.
const BATCH_TIMEOUT: Duration = Duration::from_secs(600);
/// The pause before retrying a batch of index repairs that conflicted with another transaction.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// The transactions in which REINDEX writes its repairs.
#[derive(Clone, Copy)]
enum RepairTransactions<'a> {
    /// Write in the session's transaction, locking the index keys unless the table is invisible to other transactions.
    Transaction(&'a Txn, Option<&'a RowLocking>),
    /// Write each batch in a separate transaction, as REINDEX CONCURRENTLY does.
    Batches(&'a Gateway),
}

/// The keys to write in an index, with their values. `None` deletes the key.
type IndexWrites = Vec<(Bytes, Option<Bytes>)>;

/// The rebuild of one index. Its methods fail with 23505 for duplicates in a unique index.
#[derive(Clone, Copy)]
pub struct Rebuild<'a> {
    /// The table that the index belongs to.
    pub target: &'a Target,
    /// The index to rebuild.
    pub index: &'a IndexCodec,
    /// Evaluates the index's key expressions and predicate.
    pub evaluator: SharedEvaluator<'a>,
}

impl Rebuild<'_> {
    /// Rebuilds the index in `txn`, while no other transaction writes the table.
    pub async fn within(self, txn: &Txn, locking: Option<&RowLocking>) -> SqlResult<()> {
        self.run_repair_pass(txn, RepairTransactions::Transaction(txn, locking)).await.map(drop)
    }

    /// Rebuilds the index while others write, and makes it valid. `holder` has the table's SHARE UPDATE EXCLUSIVE lock.
    pub async fn concurrently(
        self,
        gateway: &Gateway,
        database: u32,
        holder: &Txn,
        request: &TableLockRequest,
        final_commit: &FinalCommit,
    ) -> SqlResult<()> {
        let table = catalog::RelationId { database, oid: self.target.table.id };
        let index = &self.index.descriptor;
        if index.public {
            return self.beside_writers(gateway).await;
        }

        // The index is invalid, because a CREATE INDEX CONCURRENTLY was interrupted. Resume that build, starting by
        // publishing the index's current state again: some nodes may not have seen it.
        let mut version = None;
        for only_pruned in [index.only_pruned, false] {
            let step = |table: &mut TableDescriptor| set_state(table, index.id, false, only_pruned);
            let (changed, catalog_version) = update_descriptor(gateway, table, version, step).await?;
            version = Some(changed.version);
            gateway.publish(catalog_version).await?;
            gateway.writers_ended(table, Some(holder), request).await?;
        }

        self.beside_writers(gateway).await?;
        make_valid(gateway, table, version, index.id, final_commit).await.map(drop)
    }

    /// Repairs an index without blocking writers, pass after pass until it matches the table. All writers must already
    /// maintain the index.
    pub async fn beside_writers(self, gateway: &Gateway) -> SqlResult<()> {
        for _ in 0..MAX_PASSES {
            if !self.run_repair_pass(&gateway.client().begin().await?, RepairTransactions::Batches(gateway)).await? {
                return Ok(());
            }
        }
        Err(SqlError::serialization("The index went on differing from its rows while it was built."))
    }

    fn comparison<'t>(&'t self, txn: &'t Txn) -> IndexComparison<'t> {
        IndexComparison { txn, target: self.target, index: self.index, evaluator: self.evaluator }
    }

    /// Repairs the differences between index and table that `txn` sees. Returns whether there were any.
    async fn run_repair_pass(self, txn: &Txn, destination: RepairTransactions<'_>) -> SqlResult<bool> {
        let digest = self.digest(&txn.as_statement()).await?;
        if digest.is_match() {
            return Ok(false);
        }
        let has_added_entries = self.repair_range(txn, self.target.table.rows(), &digest, destination).await?;
        Ok(self.repair_range(txn, self.index.form().range(), &digest, destination).await? || has_added_entries)
    }

    async fn digest(self, txn: &Txn) -> SqlResult<IndexDigest> {
        let comparison = self.comparison(txn);
        let mut digest = IndexDigest::default();
        let mut batches = Batches::new(txn, self.target.table.rows());
        while let Some(batch) = batches.next().await? {
            for (key, value) in batch {
                let row = comparison.indexed_row(&key, value).await?;
                for expected in comparison.entries_of(&key, &row)? {
                    digest.add_expected(&expected.entry);
                }
            }
        }

        comparison.subtract_stored(&mut digest).await?;
        Ok(digest)
    }

    /// Scans `range`, which holds either the table's rows or the index's entries, and repairs the entries that `digest`
    /// casts doubt on. Returns whether there were any repairs.
    async fn repair_range(
        self,
        txn: &Txn,
        range: KeyRange,
        digest: &IndexDigest,
        destination: RepairTransactions<'_>,
    ) -> SqlResult<bool> {
        let mut batches = Batches::new(&txn.as_statement(), range.clone());
        if range == self.target.table.rows() {
            batches = batches.of_rows(&self.target.table);
        }
        let mut has_repairs = false;
        while let Some(batch) = batches.next().await? {
            let keys = Vec::from_iter(batch.iter().map(|(key, _)| key.clone()));
            let writes = self.repair_writes(txn, batch, |key| digest.may_differ(key)).await?;
            if writes.is_empty() {
                continue;
            }

            has_repairs = true;
            match destination {
                RepairTransactions::Transaction(txn, locking) => write(txn, locking, writes).await?,
                RepairTransactions::Batches(gateway) => self.commit_batches(gateway, &keys).await?,
            }
        }
        Ok(has_repairs)
    }

    /// Returns the writes that repair the index for one batch, which holds either table rows or index entries. It
    /// looks only at entries whose keys `may_differ`.
    async fn repair_writes(
        self,
        txn: &Txn,
        mut batch: Vec<(Bytes, Bytes)>,
        may_differ: impl Fn(&[u8]) -> bool,
    ) -> SqlResult<IndexWrites> {
        let comparison = self.comparison(txn);
        if batch.first().is_some_and(|(key, _)| self.index.form().range().contains(key)) {
            batch.retain(|(key, _)| may_differ(key));
            return Ok(comparison.dangling(batch).await?.into_iter().map(|key| (key, None)).collect());
        }

        let mut rows = Vec::with_capacity(batch.len());
        for (key, value) in &batch {
            rows.push(comparison.indexed_row(key, value.clone()).await?);
        }
        let mut expected = Vec::with_capacity(rows.len());
        for ((key, _), row) in batch.iter().zip(&rows) {
            expected.extend(comparison.entries_of(key, row)?);
        }
        expected.retain(|expected| may_differ(&expected.entry.key));

        let mut keys = BTreeSet::new();
        let mut writes = Vec::new();
        for (ExpectedEntry { entry, row }, is_duplicate) in comparison.missing(expected).await? {
            if is_duplicate || !keys.insert(entry.key.clone()) {
                return Err(not_created(self.target.duplicate_in(self.index, &entry.key, row)));
            }
            writes.push((entry.key, Some(entry.value)));
        }
        Ok(writes)
    }

    /// Repairs the index for `keys`, which are keys of rows or of index entries, in one transaction per batch. The
    /// batch size is halved after a write conflict.
    async fn commit_batches(self, gateway: &Gateway, mut keys: &[Bytes]) -> SqlResult<()> {
        let clock = &gateway.config().clock;
        let mut size = keys.len();
        let mut last_progress = clock.now();
        while !keys.is_empty() {
            let (batch, rest) = keys.split_at(size.min(keys.len()));
            match self.commit_batch(gateway, batch).await {
                Ok(()) => {
                    keys = rest;
                    size = batch.len() * 2;
                    last_progress = clock.now();
                }
                Err(error) if error.is_retryable() && clock.now().since(last_progress) < BATCH_TIMEOUT => {
                    size = batch.len().div_ceil(2);
                    clock.sleep(RETRY_PAUSE).await;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    async fn commit_batch(self, gateway: &Gateway, keys: &[Bytes]) -> SqlResult<()> {
        let txn = gateway.client().begin().await?;
        let values = txn.get_many(keys).await?;
        let batch = Vec::from_iter(keys.iter().zip(values).filter_map(|(key, value)| Some((key.clone(), value?))));
        write(&txn, None, self.repair_writes(&txn, batch, |_| true).await?).await?;

        match txn.commit(CommitOptions { floor: CommitTsFloor::StartTs, max_commit_ts: None }).await {
            Ok(_) => Ok(()),
            Err(kv::Error::CommitUnknown(_) | kv::Error::RowLocked { .. }) => {
                Err(SqlError::serialization("An index entry was written at the same time."))
            }
            Err(error) => Err(error.into()),
        }
    }
}

async fn write(txn: &Txn, locking: Option<&RowLocking>, writes: IndexWrites) -> SqlResult<()> {
    if let Some(locking) = locking {
        let keys = Vec::from_iter(writes.iter().map(|(key, _)| key.clone()));
        locking.lock(txn, &keys, RowLockMode::Update, true).await?;
    }

    for (key, value) in writes {
        match value {
            Some(value) => txn.put(key, value)?,
            None => txn.delete(key)?,
        }
    }
    Ok(txn.make_room().await?)
}
