//! Writes the rows of a large UPDATE or DELETE ahead, in batches whose run locks serve as their row locks.
//!
//! ```text
//!   read batch n + 1, evaluate SET and the checks ─► wait for batch n ─► its rows, in input order ─► send batch n + 1
//!                                                                         ├ written: index entries, events, RETURNING
//!                                                                         └ others: lock, recheck and write
//! ```
//!
//! The stores write a batch only up to the first row that another transaction has locked. So the statement holds no
//! later row while it waits for that one. A row that is left out for another reason, such as a newer version, is
//! locked after the later rows of its batch.

use std::{
    collections::{BTreeMap, HashSet, VecDeque},
    sync::Arc,
};

use bytes::Bytes;
use catalog::{error::SqlResult, types::Datum};
use pg::{RowCheck, Value, WriteKind};
use planner::plan::{ModifyTable, OldRow, Plan, ResultTable, WriteCommand};
use planner::triggers::Operation;
use table::{
    codec::row::StoredValue,
    dead_rows::is_dead,
    toast::has_pointers,
    write::{RowBatch, RowBatchInFlight, RunWriter, target::Change},
};

use super::{ModifyTableContext, clause::WrittenTableOrViewRow, row::estimated_row_bytes};
use crate::{
    execution::Execution,
    operator::row_buffer::{BATCH_ROWS, borrowed_table_oid_and_key},
};

/// A statement reads its rows in batches after this many times [`kv::Client::min_run_keys`] rows.
const PIPELINED_WRITE_THRESHOLD_FACTOR: usize = 2;
/// The bytes of rows in a batch whose keys ascend.
const ASCENDING_KEYS_BATCH_BYTES: usize = 4 << 20;
/// The bytes of rows in an unordered batch, which is larger because its runs overlap. Also for a batch that has to show
/// whether the transaction is large.
const UNORDERED_KEYS_BATCH_BYTES: usize = 24 << 20;
/// The bytes of index entries that all partitions together may hold in memory.
const MAX_BUFFERED_INDEX_ENTRY_BYTES: usize = 64 << 20;

/// An input row whose write is computed.
pub(super) struct ComputedRowWrite {
    table: Arc<ResultTable>,
    /// `None` for a delete, whose row is decoded only once it is written.
    pub update: Option<Change>,
    pub is_written: bool,
}

/// Consecutive input rows. `None` stands for a row that is left to the ordinary steps altogether.
type PreparedRows = VecDeque<Option<ComputedRowWrite>>;

#[derive(Default)]
pub(super) struct PipelinedWrites {
    /// The first rows of the input buffer, for which the stores have answered.
    pub current_rows: PreparedRows,
    /// The remaining rows of the input buffer, and their unsent writes.
    unsent_rows_and_writes: (PreparedRows, RowBatch),
    /// The writer of each table, by OID; `None` for a table that has declined.
    sorted_writers_by_table: BTreeMap<u32, Option<RunWriter>>,
    /// The buffer into which deleted rows are decoded.
    deleted_row_decode_buffer: Vec<Datum>,
}

/// Returns whether nothing in the statement can notice that rows are computed and written early.
fn can_pipeline_writes(node: &ModifyTable, plan: &Plan) -> SqlResult<bool> {
    let effects = node.effects;
    let has_late_calls = node.returning.is_some() || node.view_checks.is_some() || effects.has_triggers;
    // The key columns must stay the same, because a row written ahead takes no other lock than its batch's.
    let keeps_keys = node.kind == WriteKind::Delete
        || (node.kind == WriteKind::Update && !super::assigns_referenceable_column(node)?);
    // Writing early is noticeable if a function sees each write, or if it would reorder the volatile calls of SET with
    // later calls.
    let is_noticeable = effects.is_observed || (effects.is_volatile && has_late_calls);
    Ok(keeps_keys
        && matches!(node.old_row, OldRow::Stored { .. })
        && !is_noticeable
        && super::inputs_take_no_locks(node, plan))
}

/// Returns the key and the stored value of the current input row. They are empty if it has no stored row.
fn stored_key_and_value<'e>(node: &ModifyTable, execution: &'e Execution) -> (&'e [u8], &'e [u8]) {
    let OldRow::Stored { row, value, .. } = &node.old_row else { return Default::default() };
    match (execution.get(row.key), execution.get(*value)) {
        (Value::Bytea(key), Value::Bytea(value)) => (key, value),
        _ => Default::default(),
    }
}

impl ModifyTableContext<'_, '_> {
    /// Begins to write ahead if the statement has turned out to be large. The input buffer must be empty.
    pub(super) fn try_begin_pipelined_writes(&mut self) -> SqlResult<()> {
        let node = self.node;
        let txn = self.write_context.reader.main();
        let is_due =
            self.state.input_row_count >= (PIPELINED_WRITE_THRESHOLD_FACTOR * txn.client().min_run_keys()) as u64;
        if is_due
            && self.state.is_only_writing_node
            && !txn.is_speculating()
            && can_pipeline_writes(node, self.execution.plan)?
        {
            self.state.pipelined_writes = Some(Box::default());
            self.pipelined_writes_mut().unsent_rows_and_writes = self.prepare_write_batch();
        }
        Ok(())
    }

    /// Returns how many rows are read ahead for ordinary locks. Writing ahead can begin only after such a batch.
    pub(super) fn lock_batch_size(&self) -> usize {
        let min_keys = self.write_context.reader.main().client().min_run_keys();
        BATCH_ROWS.min(PIPELINED_WRITE_THRESHOLD_FACTOR * min_keys)
    }

    fn pipelined_writes_mut(&mut self) -> &mut PipelinedWrites {
        self.state.pipelined_writes.get_or_insert_default()
    }

    /// Writes the next batch, and reads the one after it meanwhile.
    pub(super) fn write_batch_and_prepare_next(&mut self) -> SqlResult<()> {
        let (mut rows, batch) = std::mem::take(&mut self.pipelined_writes_mut().unsent_rows_and_writes);
        // Index entries are collected over many batches. Write them out once they take too much memory.
        let entry_bytes: usize =
            self.pipelined_writes_mut().sorted_writers_by_table.values().flatten().map(RunWriter::buffered_bytes).sum();
        if entry_bytes > MAX_BUFFERED_INDEX_ENTRY_BYTES {
            self.flush_index_entries()?;
        }

        let is_worth_sending = !batch.is_empty() && self.is_batch_worth_sending(&rows);
        let batch_in_flight = if is_worth_sending { Some(self.send_batch(batch)?) } else { None };
        self.pipelined_writes_mut().unsent_rows_and_writes = self.prepare_write_batch();

        // The rows that the stores have skipped, or all if none was sent, go through the ordinary steps.
        let txn = self.write_context.reader.main();
        let skipped_positions = match batch_in_flight {
            Some(batch) => self.execution.wait(batch.skipped_positions(txn))?,
            None => (0..rows.len()).collect(),
        };
        for position in skipped_positions {
            if let Some(row) = &mut rows[position] {
                row.is_written = false;
            }
        }
        self.pipelined_writes_mut().current_rows = rows;
        Ok(())
    }

    /// Returns whether the transaction may store locks before it is large. They outlast a rollback to a savepoint, and
    /// also block FOR KEY SHARE, which an update of a parent does not.
    fn may_persist_locks_early(&self) -> bool {
        let is_parent = || self.node.relation.tables().any(|table| !table.family.referrers.is_empty());
        self.write_context.reader.main().has_spilled()
            || (self.execution.state.writes.commit_follows && !(self.node.kind == WriteKind::Update && is_parent()))
    }

    /// Returns whether a batch is large enough to be written ahead.
    fn is_batch_worth_sending(&self, rows: &PreparedRows) -> bool {
        let txn = self.write_context.reader.main();
        if self.may_persist_locks_early() {
            return txn.has_spilled() || rows.len() >= txn.client().min_run_keys();
        }

        // The batch must make the transaction large. An update replaces each affected index entry, which takes two
        // keys.
        let entry_count = |ComputedRowWrite { table, update, .. }: &ComputedRowWrite| match update {
            None => table.target.indexes.len(),
            Some(change) => {
                2 * table.target.indexes.iter().filter(|index| index.is_affected(&change.old, &change.row)).count()
            }
        };
        rows.iter().flatten().map(|row| 1 + entry_count(row)).sum::<usize>() >= txn.client().large_txn_keys()
    }

    /// Starts sending a batch of row writes to the stores, after all earlier writes. Does not wait for the reply.
    fn send_batch(&mut self, batch: RowBatch) -> SqlResult<RowBatchInFlight> {
        let txn = self.write_context.reader.main();
        self.flush_write_buffer()?;
        // From here on a conflict is resolved for its row, instead of by running the whole statement again.
        self.state.skips_row_locks = false;
        self.execution.wait(async { batch.send(txn, txn.read_ts().await?).await })
    }

    /// Checks the rows that were written in the ordinary way, and sends them to the stores.
    fn flush_write_buffer(&mut self) -> SqlResult<()> {
        self.finish_postponed_updates()?;
        self.verify_unique_keys(self.state.skips_row_locks)?;
        self.execution.wait(self.write_context.spill())
    }

    /// Appends rows to the input buffer, and computes their writes. An error waits in the buffer for its turn.
    fn prepare_write_batch(&mut self) -> (PreparedRows, RowBatch) {
        let input = &self.node.input;
        let mut rows = PreparedRows::new();
        let mut batch = RowBatch::default();
        // A join may reach a row twice. Only then must the batch's keys be remembered.
        let may_repeat = matches!(self.node.old_row, OldRow::Stored { may_repeat: true, .. });
        let mut seen_keys = may_repeat.then(HashSet::new);
        let mut bytes = 0;
        // Unless locks may be stored early, a batch must be large enough to show that the transaction is large.
        let mut max_bytes =
            if self.may_persist_locks_early() { ASCENDING_KEYS_BATCH_BYTES } else { UNORDERED_KEYS_BATCH_BYTES };

        while bytes < max_bytes
            && let Some(input_bytes) = self.state.input_buffer.read_ahead(input, self.execution)
        {
            let row = match self.prepare_row_write(rows.len(), &mut batch, &mut seen_keys) {
                Ok(row) => row,
                Err(error) => {
                    self.state.input_buffer.fail_last(input, error);
                    break;
                }
            };
            if batch.is_unordered() {
                max_bytes = UNORDERED_KEYS_BATCH_BYTES;
            }

            let update = row.as_ref().and_then(|row| row.update.as_ref());
            bytes += input_bytes + size_of_val(&row) + input.output.len() * size_of::<Value>();
            bytes += update.map_or(0, |change| estimated_row_bytes(&change.old) + estimated_row_bytes(&change.row));
            rows.push_back(row);
        }

        self.state.input_buffer.save_input_registers(input, self.execution);
        (rows, batch)
    }

    /// Computes the write of the current input row, and adds it to `batch` if it needs nothing but its run lock.
    fn prepare_row_write(
        &mut self,
        position: usize,
        batch: &mut RowBatch,
        seen_keys: &mut Option<HashSet<Bytes>>,
    ) -> SqlResult<Option<ComputedRowWrite>> {
        let OldRow::Stored { row: identity, value, .. } = &self.node.old_row else { return Ok(None) };
        let address =
            borrowed_table_oid_and_key(self.execution.get(identity.table_oid), self.execution.get(identity.key));
        let Some((oid, key)) = address.filter(|(_, key)| !is_dead(key)) else { return Ok(None) };

        // A join may reach a row twice. The second time is left to the ordinary steps, which handle that.
        let is_first = seen_keys.as_mut().is_none_or(|seen_keys| seen_keys.insert(Bytes::copy_from_slice(key)));
        let table = self.open_result_table(oid)?;
        let may_write = is_first && self.pipelined_writer_for_table(&table).is_some();

        let Some(WriteCommand::Update(assignments)) = self.node.actions.first().map(|action| &action.command) else {
            // This is a DELETE.
            if may_write {
                batch.push(position, self.old_row_key(), None);
            }
            return Ok(Some(ComputedRowWrite { table, update: None, is_written: may_write }));
        };

        let key = Bytes::copy_from_slice(self.old_row_key());
        let old = self.decode_stored_row(&table, &key, *value)?;
        let mut change = self.evaluate_set_list(&table, key, old, assignments)?;
        // A row that fails a check, or leaves its partition, meets that again in the ordinary steps.
        let new_value = if may_write { self.check_and_encode_update(&table, &mut change).ok().flatten() } else { None };
        if let Some(value) = &new_value {
            batch.push(position, &change.old_key, Some(value));
        }
        Ok(Some(ComputedRowWrite { table, update: Some(change), is_written: new_value.is_some() }))
    }

    /// Returns the key of the current input row.
    fn old_row_key(&self) -> &[u8] {
        stored_key_and_value(self.node, self.execution).0
    }

    /// Completes and checks an updated row. Returns its stored value, unless a unique key or a long value changes.
    fn check_and_encode_update(&mut self, table: &ResultTable, change: &mut Change) -> SqlResult<Option<Bytes>> {
        self.check_row_security(RowCheck::BeforeUpdate, table, &change.old)?;
        self.compute_generated_columns(table, &mut change.row)?;
        self.check_row_security(RowCheck::Updated, table, &change.row)?;
        table.target.check_row(&change.row, self.execution.runtime)?;

        match self.pipelined_writer_for_table(table) {
            Some(writer) if writer.keeps_keys(change) => writer.encode_update(change),
            _ => Ok(None),
        }
    }

    /// Returns the writer for `table`, and creates it on first use. `None` if its rows cannot be written ahead.
    fn pipelined_writer_for_table(&mut self, table: &ResultTable) -> Option<&mut RunWriter> {
        let reader = &self.write_context.reader;
        let constraints = &self.write_context.constraints;
        let new_writer = || {
            let txn = reader.main();
            // Batches are checked against the statement's snapshot, so a table that is read at another cannot take
            // part.
            if !std::ptr::eq(txn, reader.txn(table.table().storage_id)) {
                return None;
            }
            RunWriter::new(txn, Arc::clone(&table.target), &constraints.locking, &constraints.spill)
        };
        self.pipelined_writes_mut().sorted_writers_by_table.entry(table.oid).or_insert_with(new_writer).as_mut()
    }

    /// Runs the steps that follow the write of the current input row.
    pub(super) fn run_post_write_steps(
        &mut self,
        ComputedRowWrite { table, update, .. }: ComputedRowWrite,
    ) -> SqlResult<()> {
        let node = self.node;
        let runtime = self.execution.runtime;
        let backend = self.execution.backend;
        let (key, value) = stored_key_and_value(node, self.execution);
        let row_with_long_values = if update.is_none() && has_pointers(value) {
            Some(self.decode_old_row(&table, key, Bytes::copy_from_slice(value))?)
        } else {
            None
        };

        let pipelined_writes = self.state.pipelined_writes.as_mut().expect("a written row was written ahead");
        let writer = pipelined_writes
            .sorted_writers_by_table
            .get_mut(&table.oid)
            .and_then(Option::as_mut)
            .expect("its table has a writer");
        let mut deleted_row = std::mem::take(&mut pipelined_writes.deleted_row_decode_buffer);

        match &update {
            Some(change) => writer.update_entries(change, runtime)?,
            None => {
                let (key, value) = stored_key_and_value(node, self.execution);
                // Unless a later step reads the deleted row, only the columns of its index entries are decoded.
                let is_read = node.returning.is_some() || node.effects.has_triggers || node.effects.queues_events;
                let columns = (!is_read).then(|| writer.indexed_columns());
                if let Some(row) = row_with_long_values {
                    deleted_row = row;
                } else {
                    deleted_row.clear();
                    deleted_row.resize_with(table.table().columns.len(), Datum::default);
                    table.target.codec.decode_into(key, StoredValue::Lent(value), columns, &mut deleted_row)?;
                }
                writer.delete_entries(key, &deleted_row, runtime)?;
                writer.delete_long_values(&table::codec::Pointers::of_row(value)?);
            }
        }

        // The writer's buffer of index entries is full. Move them out, after the transaction's earlier writes.
        if writer.is_full() {
            self.flush_write_buffer()?;
            if let Some(writer) = self.pipelined_writer_for_table(&table) {
                backend.wait(writer.make_room())??;
            }
        }

        let (operation, old, new) = match &update {
            None => (Operation::Delete, &deleted_row[..], None),
            Some(Change { old, row, .. }) => (Operation::Update, &old[..], Some(&row[..])),
        };
        // The row is at the stores already, so it adds nothing to the write buffer.
        let buffered_bytes = 0;
        self.count_written_row(&table, operation, buffered_bytes)?;
        let is_move = false;
        self.queue_after_row_events(&table, operation, [Some(old), new], is_move)?;
        self.check_view_and_compute_returning(
            Some(WrittenTableOrViewRow::Old(&table, old)),
            new.map(|row| WrittenTableOrViewRow::Stored(&table, row)),
        )?;

        self.pipelined_writes_mut().deleted_row_decode_buffer = deleted_row;
        Ok(())
    }

    /// Writes the index entries that are still waiting.
    pub(super) fn flush_index_entries(&mut self) -> SqlResult<()> {
        // Sending a batch flushes the write buffer. Without a flush, no batch was sent and no entry waits.
        if self.state.pipelined_writes.is_none() || !self.write_context.reader.main().has_spilled() {
            return Ok(());
        }

        self.flush_write_buffer()?;
        let backend = self.execution.backend;
        for writer in self.pipelined_writes_mut().sorted_writers_by_table.values_mut().flatten() {
            backend.wait(writer.finish())??;
        }
        Ok(())
    }
}
