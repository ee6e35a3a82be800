//! Writes the rows of a large statement as sorted writes ([`Txn::send_sorted`]): without the transaction's buffer,
//! and without row locks.
//!
//! ```text
//!   UPDATE, DELETE   RowBatch ─► stores ─┬─ accepted rows ─► their index entries ─┐
//!                                        └─ locked or changed rows: RowWriter     ├─► sorted by index ─► stores
//!   INSERT, COPY     rows and their index entries ────────────────────────────────┘
//! ```
//!
//! Keys wait here until they fill a part, so nothing may read the table through the transaction before
//! [`RunWriter::finish`]. Keys in random order wait until then, in a temporary file, so that their runs do not overlap.
//! The few keys that a store skips are locked, checked and buffered like those of a small statement.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use catalog::{
    error::{SqlError, SqlResult},
    types::Datum,
};
use kv::{LockOrder, SortedPart, SortedRun, SortedRunBuilder, SortedWrite, Txn};
use proto::{Timestamp, wire::MutationKind};

use super::{
    RowLocking, Target,
    loader::{CHUNK_BYTES, PIECES, Runs},
    pending_keys::lock_and_find_duplicate,
    target::Change,
    toast_writer::new_value_id,
};
use crate::{
    codec::{
        IndexCodec, Pointers, Xmin,
        toast::{MAX_INLINE_FIELD_BYTES, NewValue},
    },
    expression::Evaluator,
    spill::SpillSpace,
};

/// The bytes of ascending keys and their values that are sent together.
const PART_BYTES: usize = 2 << 20;
/// The bytes of unordered keys that one writer holds for all its indexes.
const SORT_BYTES: usize = 4 * CHUNK_BYTES;
/// The number of skipped keys that are locked together.
const SKIPPED_KEYS_AT_ONCE: usize = 1024;
/// The tag of a deleted unique index entry, for which other transactions compete.
const UNIQUE_ENTRY: u64 = 1;
const TAG_LEN: usize = size_of::<u64>();

/// Updates and deletes of existing rows, without their index entries.
#[derive(Default)]
pub struct RowBatch {
    rows: KeySorter,
}

/// A [`RowBatch`] on its way to the stores.
pub struct RowBatchInFlight(Arc<SortedPart>);

impl RowBatch {
    /// Adds the new `value` of a row, or its deletion. No key may be added twice.
    pub fn push(&mut self, position: usize, key: &[u8], value: Option<&[u8]>) {
        let kind = if value.is_some() { MutationKind::Put } else { MutationKind::Delete };
        let write = SortedWrite { kind, tag: position as u64, value: value.unwrap_or_default() };
        self.rows.push(key, write);
    }

    /// Whether no row was added.
    pub fn is_empty(&self) -> bool {
        self.rows.chunk.is_empty()
    }

    /// Whether a row was added after one with a higher key.
    pub fn is_unordered(&self) -> bool {
        self.rows.is_unordered
    }

    /// Starts to write the rows, which were read at `seen_ts`.
    pub async fn send(self, txn: &Txn, seen_ts: Timestamp) -> SqlResult<RowBatchInFlight> {
        Ok(RowBatchInFlight(txn.send_sorted(self.rows.chunk.sort()?, seen_ts, LockOrder::Ascending).await?))
    }
}

impl RowBatchInFlight {
    /// Returns the positions of the rows that were not written, because they have changed, are locked, or follow a row that
    /// another transaction has locked.
    pub async fn skipped_positions(self, txn: &Txn) -> SqlResult<Vec<usize>> {
        Ok(writes_of(&txn.finish_sorted(&self.0).await?).map(|(_, write)| write.tag as usize).collect())
    }
}

fn writes_of(run: &SortedRun) -> impl Iterator<Item = (&[u8], SortedWrite<'_>)> {
    run.rows().map(|(key, write)| (key, SortedWrite::decode(write).expect("this module has encoded the write")))
}

/// The unsent writes of one kind to one index.
#[derive(Default)]
struct KeySorter {
    chunk: SortedRunBuilder,
    last_key: Vec<u8>,
    /// The number of keys so far, sent or not.
    key_count: usize,
    is_unordered: bool,
    /// Whether the keys may repeat. Each then ends with its write's tag, so that a sort keeps the later row's number.
    has_tagged_keys: bool,
    spilled_runs: Option<Runs>,
    scratch: Vec<u8>,
}

impl KeySorter {
    fn push(&mut self, key: &[u8], write: SortedWrite<'_>) {
        self.is_unordered = self.is_unordered || *key < *self.last_key;
        key.clone_into(&mut self.last_key);
        self.key_count += 1;
        if self.has_tagged_keys {
            self.last_key.extend_from_slice(&write.tag.to_be_bytes());
        }
        self.chunk.push(&self.last_key, write.encode(&mut self.scratch));
    }
}

/// Writes new rows, and the index entries of the rows that a [`RowBatch`] has written.
pub struct RunWriter {
    txn: Txn,
    target: Arc<Target>,
    locking: RowLocking,
    space: SpillSpace,
    /// The sorter of the new rows, then those of the new and of the deleted entries of each index, then those of
    /// the new and of the deleted chunks of long values.
    sorters: Vec<KeySorter>,
    /// The bytes that each sorter may hold.
    sorter_bytes: usize,
    indexed_columns: Vec<bool>,
    part_in_flight: Option<Arc<SortedPart>>,
    has_rows: bool,
    /// Fewer keys than this go through the transaction's buffer, unless it has spilled anyway.
    min_keys: usize,
    failed_row: Option<u64>,
    scratch: Vec<u8>,
}

impl RunWriter {
    /// Returns `None` if the table or the transaction needs the ordinary way. `txn` must have no unverified
    /// [`super::PendingKeys`].
    pub fn new(txn: &Txn, target: Arc<Target>, locking: &RowLocking, space: &SpillSpace) -> Option<RunWriter> {
        let is_plain = |index: &IndexCodec| index.descriptor.public && index.exclusion().is_none();
        let is_declined = txn.is_speculating() || target.is_recorded(txn) || target.table.has_opaque_unique_keys();
        if is_declined || target.table.has_deferrable_index() || !target.indexes.iter().all(is_plain) {
            return None;
        }

        tracing::trace!(write_path = "sorted writes");
        let entries = target.indexes.iter().flat_map(|index| [index.descriptor.unique, false]);
        let may_repeat = [target.table.primary_key.is_some()].into_iter().chain(entries);
        let mut sorters =
            Vec::from_iter(may_repeat.map(|has_tagged_keys| KeySorter { has_tagged_keys, ..KeySorter::default() }));
        let sorter_bytes = SORT_BYTES / sorters.len();
        sorters.extend([KeySorter::default(), KeySorter::default()]);

        let mut indexed_columns = vec![false; target.table.columns.len()];
        for at in target.indexes.iter().flat_map(IndexCodec::input_columns) {
            indexed_columns[at] = true;
        }

        Some(RunWriter {
            sorter_bytes,
            sorters,
            indexed_columns,
            txn: txn.clone(),
            target,
            locking: locking.clone(),
            space: space.clone(),
            part_in_flight: None,
            has_rows: false,
            min_keys: txn.client().large_txn_keys(),
            failed_row: None,
            scratch: Vec::new(),
        })
    }

    /// Lets even a few keys be sent. Stored locks have fewer modes than row locks and outlast a rollback to a
    /// savepoint, which matters little if the transaction ends with this statement.
    pub fn expect_commit(&mut self) {
        self.min_keys = 0;
    }

    /// Adds a new row, with a number that no other row has. Fails as [`Target::check_row`] does. A duplicate key fails
    /// with 23505, at the latest in [`RunWriter::finish`].
    pub async fn insert(&mut self, row: &[Datum], row_number: u64, evaluator: &impl Evaluator) -> SqlResult<()> {
        self.target.check_row(row, evaluator)?;
        let key = self.target.codec.key(row)?;
        let xmin = Xmin::of_writer(&self.txn);
        let (value, toast_writes) =
            self.target.codec.stored_value(row, xmin, &Pointers::NONE, || new_value_id(&self.txn))?;
        let write = SortedWrite { kind: MutationKind::Insert, tag: row_number, value: &value };

        // The first row can become the transaction's primary lock.
        if !std::mem::replace(&mut self.has_rows, true) {
            Box::pin(self.finish_part()).await?;
            Box::pin(self.write_with_locks(&[(&key, write)])).await?;
        } else {
            self.sorters[0].push(&key, write);
        }

        for (index, sorters) in self.target.indexes.iter().zip(self.sorters[1..].chunks_mut(2)) {
            index.for_each_entry(row, &key, evaluator, &mut self.scratch, |key, value, is_unique| {
                let kind = if is_unique { MutationKind::Insert } else { MutationKind::Put };
                sorters[0].push(key, SortedWrite { kind, tag: row_number, value });
            })?;
        }

        for value in toast_writes.new_values {
            Box::pin(self.insert_chunks(value)).await?;
        }
        if self.is_full() {
            Box::pin(self.flush(false)).await?;
        }
        Ok(())
    }

    /// Returns the position of the sorter of new chunks. That of deleted chunks follows it.
    fn chunk_sorter_position(&self) -> usize {
        self.sorters.len() - 2
    }

    async fn insert_chunks(&mut self, value: NewValue) -> SqlResult<()> {
        let at = self.chunk_sorter_position();
        for (key, chunk) in value.into_chunks(self.target.table.storage_id) {
            self.sorters[at].push(&key, SortedWrite { kind: MutationKind::Put, tag: 0, value: &chunk });
            if self.is_full() {
                self.flush(false).await?;
            }
        }
        Ok(())
    }

    /// Returns the stored value of an updated row, or `None` if the update may write or free a long value.
    pub fn encode_update(&self, Change { old_pointers, row, .. }: &Change) -> SqlResult<Option<Bytes>> {
        if old_pointers.is_empty() && row.iter().any(|datum| datum.heap_bytes() > MAX_INLINE_FIELD_BYTES) {
            return Ok(None);
        }

        let xmin = Xmin::of_writer(&self.txn);
        let (value, toast_writes) =
            self.target.codec.stored_value(row, xmin, old_pointers, || new_value_id(&self.txn))?;
        Ok(toast_writes.is_empty().then_some(value))
    }

    /// Deletes the long values of a deleted row.
    pub fn delete_long_values(&mut self, pointers: &Pointers) {
        let at = self.chunk_sorter_position() + 1;
        let storage_id = self.target.table.storage_id;
        for key in pointers.iter().flat_map(|pointer| pointer.chunk_keys(storage_id)) {
            self.sorters[at].push(&key, SortedWrite { kind: MutationKind::Delete, tag: 0, value: &[] });
        }
    }

    /// Returns for each column whether [`RunWriter::delete_entries`] reads it.
    pub fn indexed_columns(&self) -> &[bool] {
        &self.indexed_columns
    }

    /// Deletes the index entries of a deleted row.
    pub fn delete_entries(&mut self, key: &[u8], row: &[Datum], evaluator: &dyn Evaluator) -> SqlResult<()> {
        for (index, sorters) in self.target.indexes.iter().zip(self.sorters[1..].chunks_mut(2)) {
            index.for_each_entry(row, key, evaluator, &mut self.scratch, |key, _, is_unique| {
                let tag = if is_unique { UNIQUE_ENTRY } else { 0 };
                sorters[1].push(key, SortedWrite { kind: MutationKind::Delete, tag, value: &[] });
            })?;
        }
        Ok(())
    }

    /// Returns whether an update leaves the row's key and all its unique index entries as they are, with their included
    /// columns. Writing such an entry needs its lock.
    pub fn keeps_keys(&self, change: &Change) -> bool {
        let is_changed = |index: &IndexCodec| index.descriptor.unique && index.is_affected(&change.old, &change.row);
        !self.target.indexes.iter().any(is_changed) && !self.target.changes_key(change)
    }

    /// Replaces the index entries of an updated row, which [`RunWriter::keeps_keys`].
    pub fn update_entries(
        &mut self,
        Change { old_key, old, row, .. }: &Change,
        evaluator: &dyn Evaluator,
    ) -> SqlResult<()> {
        let indexes = self.target.indexes.iter().zip(self.sorters[1..].chunks_mut(2));
        for (index, sorters) in indexes.filter(|(index, _)| index.is_affected(old, row)) {
            let mut old_entries = BTreeMap::new();
            old_entries
                .extend(index.entries(old, old_key, evaluator)?.into_iter().map(|entry| (entry.key, entry.value)));
            index.for_each_entry(row, old_key, evaluator, &mut self.scratch, |key, value, _| {
                if old_entries.remove(key).is_none_or(|old_value| old_value != value) {
                    sorters[0].push(key, SortedWrite { kind: MutationKind::Put, tag: 0, value });
                }
            })?;

            let delete = SortedWrite { kind: MutationKind::Delete, tag: 0, value: &[] };
            for key in old_entries.keys() {
                sorters[1].push(key, delete);
            }
        }
        Ok(())
    }

    /// The bytes of the keys and values that wait in memory.
    pub fn buffered_bytes(&self) -> usize {
        self.sorters.iter().map(|sorter| sorter.chunk.bytes()).sum()
    }

    /// Returns whether the caller must call [`RunWriter::make_room`].
    pub fn is_full(&self) -> bool {
        self.sorters.iter().any(|sorter| sorter.chunk.bytes() >= self.chunk_bytes(sorter))
    }

    fn chunk_bytes(&self, sorter: &KeySorter) -> usize {
        self.sorter_bytes.min(if sorter.is_unordered { CHUNK_BYTES } else { PART_BYTES })
    }

    /// Moves the keys of full indexes to the stores or to a temporary file.
    pub async fn make_room(&mut self) -> SqlResult<()> {
        self.flush(false).await
    }

    /// Writes all remaining keys. The transaction may then read the table again.
    pub async fn finish(&mut self) -> SqlResult<()> {
        self.flush(true).await?;
        self.finish_part().await
    }

    /// Returns the number of the row that has failed with 23505.
    pub fn failed_row(&self) -> Option<u64> {
        self.failed_row
    }

    async fn flush(&mut self, is_last: bool) -> SqlResult<()> {
        // An index entry is protected by its row, so the row must reach the stores first.
        let are_rows_ordered = !self.sorters[0].is_unordered;
        for at in 0..self.sorters.len() {
            // No other transaction knows the keys of new chunks, so they need not wait for their rows.
            let waits_for_rows = !are_rows_ordered && at != self.chunk_sorter_position();
            self.sorters[at].is_unordered |= waits_for_rows;
            let limit = self.chunk_bytes(&self.sorters[at]);
            let sorter = &mut self.sorters[at];
            if !is_last && sorter.chunk.bytes() < limit && !(at == 0 && are_rows_ordered) {
                continue;
            }

            let run = std::mem::take(&mut sorter.chunk).sort()?;
            let has_tagged_keys = sorter.has_tagged_keys;
            if !sorter.is_unordered || (is_last && sorter.spilled_runs.is_none()) {
                self.send(run, has_tagged_keys).await?;
                continue;
            }

            let mut runs = match sorter.spilled_runs.take() {
                Some(runs) => runs,
                None => Runs::new(&self.space)?,
            };
            runs.add(run, limit / PIECES)?;
            if !is_last && runs.merge_bytes < limit {
                sorter.spilled_runs = Some(runs);
                continue;
            }

            let mut merge = runs.merge();
            while let Some(chunk) = merge.next(limit, SqlError::from)? {
                self.send(chunk.sort()?, has_tagged_keys).await?;
            }
        }
        Ok(())
    }

    /// Waits for the previous part, and starts to send `run`.
    async fn send(&mut self, run: SortedRun, has_tagged_keys: bool) -> SqlResult<()> {
        if run.first_key().is_none() {
            return Ok(());
        }
        self.finish_part().await?;

        // Unique keys conflict like rows. Other entries are protected by their rows, as with `Txn::put_covered`.
        let (run, seen_ts) = if has_tagged_keys {
            (self.without_tags(&run)?, self.txn.read_ts().await?)
        } else {
            (run, self.txn.client().timestamp().await?)
        };

        if !self.txn.has_spilled() && self.sorters.iter().map(|sorter| sorter.key_count).sum::<usize>() < self.min_keys
        {
            return self.write_all_with_locks(&run).await;
        }
        self.part_in_flight = Some(self.txn.send_sorted(run, seen_ts, LockOrder::Any).await?);
        Ok(())
    }

    /// Removes the tags from the keys of `run`. Fails with 23505 if two keys are then equal.
    fn without_tags(&mut self, run: &SortedRun) -> SqlResult<SortedRun> {
        let mut rows = SortedRunBuilder::default();
        let mut last_key = &[][..];
        for (key, write) in run.rows().map(|(key, write)| (&key[..key.len() - TAG_LEN], write)) {
            if std::mem::replace(&mut last_key, key) == key {
                return Err(self.duplicate(key, SortedWrite::decode(write).map_or(0, |write| write.tag)));
            }
            rows.push(key, write);
        }
        Ok(rows.sort()?)
    }

    fn duplicate(&mut self, key: &[u8], row_number: u64) -> SqlError {
        self.failed_row = Some(row_number);
        self.target.duplicate_key(&Bytes::copy_from_slice(key))
    }

    async fn finish_part(&mut self) -> SqlResult<()> {
        let Some(part) = self.part_in_flight.take() else { return Ok(()) };
        let skipped_rows = self.txn.finish_sorted(&part).await?;
        self.write_all_with_locks(&skipped_rows).await
    }

    async fn write_all_with_locks(&mut self, run: &SortedRun) -> SqlResult<()> {
        let mut writes = Vec::from_iter(writes_of(run));
        writes.sort_by_key(|(_, write)| write.tag);
        for writes in writes.chunks(SKIPPED_KEYS_AT_ONCE) {
            self.write_with_locks(writes).await?;
        }
        Ok(())
    }

    /// Buffers `writes`, and locks and checks their unique keys.
    async fn write_with_locks(&mut self, writes: &[(&[u8], SortedWrite<'_>)]) -> SqlResult<()> {
        let mut new_keys = Vec::new();
        let mut row_numbers = Vec::new();
        let mut freed_keys = Vec::new();
        for (key, write) in writes {
            let [key, value] = [*key, write.value].map(Bytes::copy_from_slice);
            match write.kind {
                MutationKind::Insert => {
                    match self.txn.own(&key) {
                        Some(Some(_)) => return Err(self.duplicate(&key, write.tag)),
                        Some(None) => {}
                        None => {
                            new_keys.push(key.clone());
                            row_numbers.push(write.tag);
                        }
                    }
                    self.txn.insert(key, value)
                }
                MutationKind::Delete if write.tag == UNIQUE_ENTRY => {
                    freed_keys.push(key.clone());
                    self.txn.delete(key)
                }
                MutationKind::Delete => self.txn.delete_covered(key),
                MutationKind::Put | MutationKind::Lock => self.txn.put_covered(key, value),
            }?;
        }

        if !(new_keys.is_empty() && freed_keys.is_empty())
            && let Some(at) =
                lock_and_find_duplicate(&self.target, &self.txn, &self.locking, new_keys.clone(), freed_keys, &[])
                    .await?
        {
            return Err(self.duplicate(&new_keys[at], row_numbers[at]));
        }
        self.target.make_room(&self.txn).await
    }
}
