//! ROLLBACK TO for schema changes, and for the rows of tables that other transactions cannot see yet.
//!
//! A savepoint keeps the transaction's pending schema changes, and ROLLBACK TO restores them. Writes to existing tables
//! are in the transaction's buffer, which has its own savepoints. But the rows of a table that the transaction has
//! created, truncated or rewritten are committed immediately, under a storage id (key prefix) that no other session
//! knows. So a savepoint also keeps a snapshot of those rows:
//!
//! ```text
//!   SAVEPOINT    snapshot S of storage 7       ROLLBACK TO    not written since: the table stays at 7
//!                                                             otherwise: what S sees of 7 is copied to 8, the table moves to 8
//! ```
//!
//! Nothing is undone in place, because an in-flight write of a failed statement may arrive late. It then lands in 7,
//! which the table no longer uses. Storage created since the savepoint is deleted as garbage (`gateway::garbage`).
//! Storage that a savepoint may still need is kept until the transaction ends.

use std::{collections::BTreeSet, sync::Arc};

use bytes::{Bytes, BytesMut};
use catalog::{
    error::{SqlError, SqlResult},
    garbage, store,
};
use gateway::Gateway;
use kv::{CommitOptions, CommitTsFloor, ScanOptions, Txn};
use proto::keyspace::{SQL_KEYSPACE, index_prefix, split_prefix};

use super::PendingDdl;

/// A table's old and new storage id. A storage id is the prefix of the keys of a table's rows and index entries.
pub type StorageMove = (u32, u32);

/// The state of a transaction's schema changes at a savepoint.
#[derive(Clone, Default)]
pub struct DdlSavepoint {
    /// The transaction's uncommitted schema changes as they were at the savepoint.
    pub pending: Option<Arc<PendingDdl>>,
    /// A snapshot of the rows of tables that the transaction has created, truncated or rewritten, if there are any.
    pub snapshot: Option<Txn>,
}

impl DdlSavepoint {
    /// Captures the transaction's uncommitted schema changes for a new savepoint. Reuses `last`, the state at the
    /// previous savepoint, if nothing has changed since.
    pub async fn now(
        gateway: &Gateway,
        pending: Option<&Arc<PendingDdl>>,
        last: Option<&DdlSavepoint>,
    ) -> SqlResult<Self> {
        let Some(pending) = pending else { return Ok(DdlSavepoint::default()) };
        if let Some(last) = last.filter(|last| last.pending.as_ref().is_some_and(|saved| Arc::ptr_eq(saved, pending))) {
            return Ok(last.clone());
        }

        let snapshot = if pending.unpublished.is_empty() { None } else { Some(gateway.client().begin().await?) };
        Ok(DdlSavepoint { pending: Some(Arc::clone(pending)), snapshot })
    }

    /// Computes the schema changes after a ROLLBACK TO this savepoint; `now` are the current ones. The caller applies
    /// the result.
    ///
    /// Writes to an uncommitted table are undone by copying its rows, as of the savepoint, to a new storage id (key
    /// prefix). The result includes the old and new storage id of each such table.
    pub async fn restore(
        &self,
        gateway: &Arc<Gateway>,
        now: Option<&PendingDdl>,
    ) -> SqlResult<(Option<PendingDdl>, Vec<StorageMove>)> {
        let (Some(saved), Some(now)) = (&self.pending, now) else { return Ok((None, Vec::new())) };
        let mut restored = PendingDdl::clone(saved);
        restored.write_batch_counts = now.write_batch_counts.clone();

        let mut moves = Vec::new();
        for from in saved.storage_written_since(now) {
            let to = gateway.new_ids(1).await?;
            // The cleanup record precedes the copy, so that a crash cannot leak the copied keys.
            gateway.note_garbage(garbage::Garbage::Storage(to)).await?;
            moves.push((from, to));

            if let Some(snapshot) = &self.snapshot
                && let Err(error) = copy_table_storage(gateway, snapshot, (from, to)).await
            {
                gateway.collect(moves.into_iter().map(|(_, to)| to).collect());
                return Err(error);
            }
            restored.move_storage(from, to);
        }
        Ok((Some(restored), moves))
    }
}

/// Returns `key` with the table key prefix `from` replaced by `to`; `None` if `key` does not have the prefix `from`.
pub fn replace_key_prefix(key: &[u8], (from, to): StorageMove) -> Option<Bytes> {
    let (keyspace, storage_id, index, rest) = split_prefix(key)?;
    if (keyspace, storage_id) != (SQL_KEYSPACE, from) {
        return None;
    }
    let mut moved = BytesMut::from(&index_prefix(SQL_KEYSPACE, to, index)[..]);
    moved.extend_from_slice(rest);
    Some(moved.freeze())
}

/// Copies a table's rows and index entries, as `snapshot` sees them, to a new key prefix (storage id).
async fn copy_table_storage(gateway: &Gateway, snapshot: &Txn, storage_move: StorageMove) -> SqlResult<()> {
    let mut scan = snapshot.scan(ScanOptions { range: store::rows_of(storage_move.0), ..Default::default() });
    while let Some(page) = scan.next_page().await? {
        if page.rows.is_empty() {
            continue;
        }

        let txn = gateway.client().begin().await?;
        for (key, value) in page.rows {
            let key = replace_key_prefix(&key, storage_move)
                .ok_or_else(|| SqlError::internal("a scan gave a key of another table"))?;
            txn.put(key, value)?;
        }
        txn.commit(CommitOptions { floor: CommitTsFloor::StartTs, max_commit_ts: None }).await?;
    }
    Ok(())
}

impl PendingDdl {
    /// Counts a batch of writes to a table that this transaction has created or rewritten. ROLLBACK TO uses the counts
    /// to tell which of these tables were written since the savepoint.
    pub fn fill(&mut self, storage_id: u32) {
        *self.write_batch_counts.entry(storage_id).or_default() += 1;
    }

    /// Returns the storage ids (key prefixes) of the uncommitted tables that were written since the savepoint state
    /// `self`. `later` is the transaction's current state.
    pub fn storage_written_since(&self, later: &PendingDdl) -> Vec<u32> {
        let filled = |id: &u32| self.write_batch_counts.get(id) != later.write_batch_counts.get(id);
        self.unpublished.iter().copied().filter(filled).collect()
    }

    /// Gives the table with the storage id `from`, if there is one, the storage id `to`. It copies no rows.
    pub fn move_storage(&mut self, from: u32, to: u32) {
        let table = self.catalog.tables().find(|table| table.storage_id == from);
        if let Some(mut table) = table.map(|table| (**table).clone()) {
            table.storage_id = to;
            self.replace_storage(from, Arc::new(table));
        }
    }

    /// Returns the data to delete on a rollback to the earlier state `kept_pending`: the storage ids (key prefixes) of
    /// the tables created since, and the indexes built since on existing tables.
    pub fn made_since(&self, kept_pending: Option<&PendingDdl>) -> (Vec<u32>, Vec<(u32, u32)>) {
        let all = |pending: &PendingDdl| -> BTreeSet<u32> {
            pending.unpublished.iter().chain(&pending.discarded).copied().collect()
        };
        let all_indexes =
            |pending: &PendingDdl| [&pending.unpublished_indexes[..], &pending.discarded_indexes].concat();
        let (storage, indexes) = kept_pending.map(|saved| (all(saved), all_indexes(saved))).unwrap_or_default();
        let index = |index: &(u32, u32)| !indexes.contains(index);
        (all(self).difference(&storage).copied().collect(), all_indexes(self).into_iter().filter(index).collect())
    }
}
