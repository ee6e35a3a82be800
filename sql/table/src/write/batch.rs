//! Writes batches of rows that are already in memory and fire no trigger. Used by COPY, by foreign key actions, and by
//! simple statements that bypass the general executor.

use bytes::Bytes;
use catalog::{
    error::SqlResult,
    planted::PlantedSlot,
    types::{Datum, FormatSettings},
};
use kv::{RowLockMode, Txn};

use super::{
    ConflictCheck, PendingKeys, RowWriter, Target, recorder::record_updates, sequential_order, target::Change,
};

/// The number of written rows after which their keys are checked for duplicates. At that point the transaction may also
/// flush its write buffer to the stores.
const FLUSH_ROWS: usize = 1024;
/// Like `FLUSH_ROWS`, but in bytes of written rows: after this many, their keys are checked for duplicates, and the
/// transaction may flush its write buffer.
const FLUSH_BYTES: usize = 4 << 20;

/// How a batch of rows is written.
#[derive(Clone, Copy)]
pub struct WriteOptions<'a> {
    /// How unique keys are checked.
    pub conflict_check: ConflictCheck<'a>,
    /// The session's settings and current time, with which CHECK constraints and index expressions are evaluated.
    pub settings: &'a FormatSettings,
    /// The bug that a test has injected into the SQL layer, if any, to check that the simulator finds it.
    pub plant: PlantedSlot,
}

/// How the foreign keys of a few new rows save lock requests.
#[derive(Default)]
pub struct InsertLocks {
    /// These become the [`PendingKeys::parent_keys`] of the last rows.
    pub(crate) parent_keys: Vec<Bytes>,
    /// The primary keys that need no lock; see [`Txn::try_omit_insert_lock`].
    pub(crate) omitted_keys: Vec<Bytes>,
}

impl Target {
    /// Inserts rows. A duplicate key fails with 23505: immediately, or at commit with `ConflictCheck::AtCommit`.
    pub async fn insert(
        &self,
        txn: &Txn,
        rows: &[Vec<Datum>],
        locks: &InsertLocks,
        options: WriteOptions<'_>,
    ) -> SqlResult<()> {
        let insert = |writer: &mut RowWriter<'_>, at: usize| {
            self.check_row(&rows[at], options.settings)?;
            if at + 1 == rows.len() {
                writer.pending.parent_keys = locks.parent_keys.clone();
            }

            // Large rows can spill within the batch, and the buffer then misses their duplicates.
            let is_early = !locks.omitted_keys.is_empty() && !txn.has_spilled();
            let reserved: &[Bytes] = if is_early { &locks.omitted_keys } else { &[] };
            writer.insert(&rows[at], reserved).map(|_| heap_bytes(&rows[at]))
        };
        self.write_each(txn, rows.len(), options, insert).await
    }

    /// Updates a batch of rows. Uniqueness is checked for the batch as a whole, so `SET id = id + 1` succeeds. Returns
    /// an order in which the updates could have run one by one without a duplicate key ([`sequential_order`]).
    pub async fn update(&self, txn: &Txn, changes: &[Change], options: WriteOptions<'_>) -> SqlResult<Vec<usize>> {
        if let ConflictCheck::Locked(locking) = options.conflict_check {
            // A row whose key changes needs the lock that conflicts with the locks of foreign key checks.
            let is_weak =
                |change: &&Change| self.changes_key(change) && !txn.holds_row(&change.old_key, RowLockMode::KeyWrite);
            let keys = Vec::from_iter(changes.iter().filter(is_weak).map(|change| change.old_key.clone()));
            if !keys.is_empty() {
                Box::pin(locking.lock(txn, &keys, RowLockMode::KeyWrite, false)).await?;
            }
        }

        let mut versions = std::collections::VecDeque::with_capacity(changes.len());
        let mut order = Vec::new();
        let mut published = Vec::new();
        // Two passes: all rows give up their old keys before any row writes its new ones.
        let update = |writer: &mut RowWriter<'_>, step: usize| {
            let change = &changes[step % changes.len()];
            if step == changes.len() {
                order = match step {
                    1 => vec![0],
                    _ => sequential_order(&Vec::from_iter(versions.iter().map(|new| (self, new))))?,
                };
            }

            if step < changes.len() {
                self.check_row(&change.row, options.settings)?;
                versions.push_back(writer.begin_update(change)?);
            } else if let Some(new) = versions.pop_front() {
                published.extend(writer.finish_update(new, &change.row)?.map(|update| (txn, update)));
            }
            Ok(heap_bytes(&change.row))
        };
        self.write_each(txn, 2 * changes.len(), options, update).await?;

        record_updates(&published)?;
        Ok(order)
    }

    /// Deletes rows. Each change's `row` is the row to delete.
    pub async fn delete(&self, txn: &Txn, deleted: &[Change], options: WriteOptions<'_>) -> SqlResult<()> {
        let delete = |writer: &mut RowWriter<'_>, at: usize| {
            let Change { old_key, old_pointers, row, .. } = &deleted[at];
            writer.delete(old_key, row, old_pointers, false).map(|()| heap_bytes(row))
        };
        self.write_each(txn, deleted.len(), options, delete).await
    }

    /// Calls `write` for each step of a batch, and periodically checks the unique keys written so far for duplicates.
    /// `write` returns the approximate number of bytes that it wrote.
    async fn write_each(
        &self,
        txn: &Txn,
        steps: usize,
        WriteOptions { conflict_check, settings, plant }: WriteOptions<'_>,
        mut write: impl FnMut(&mut RowWriter<'_>, usize) -> SqlResult<usize>,
    ) -> SqlResult<()> {
        let mut pending = PendingKeys::new(matches!(conflict_check, ConflictCheck::Read));
        let mut bytes = 0;
        for step in 1..=steps {
            let written = write(
                &mut RowWriter { target: self, txn, pending: &mut pending, evaluator: settings, plant },
                step - 1,
            );
            bytes += written.as_ref().unwrap_or(&FLUSH_BYTES);
            if step == steps || step.is_multiple_of(FLUSH_ROWS) || bytes >= FLUSH_BYTES || pending.is_full() {
                // This row has failed. Check the earlier rows for duplicate keys first, because their error takes
                // precedence.
                pending.verify(self, txn, conflict_check).await?;
                written?;
                self.make_room(txn).await?;
                bytes = 0;
            }
        }
        Ok(())
    }
}

fn heap_bytes(row: &[Datum]) -> usize {
    row.iter().map(Datum::heap_bytes).sum()
}
