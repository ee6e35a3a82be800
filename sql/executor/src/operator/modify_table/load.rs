//! Turns a plain INSERT of many rows into a load ([`LoadWriter`]), whose foreign keys are checked as one join.
//!
//! The first rows are buffered in memory until it is clear that they are many. Writing them normally would rule out a
//! load of files, which cannot start on a table that the transaction has already written.
//!
//! Of a partitioned table, a few partitions at a time have a writer: those that get many rows of a batch. The rows of
//! the others are inserted normally.

use std::{collections::BTreeMap, sync::Arc};

use catalog::{
    error::{SqlResult, SqlState},
    types::Datum,
};
use planner::plan::{ModifyTable, NodeKind, ResultTable};
use table::{
    constraint::RowChange,
    counters::Counter,
    load::{LoadWriter, MIN_LOAD_ROWS},
};

use super::{ModifyTableContext, is_plain_insert, row::estimated_row_bytes};
use crate::operator::row_buffer::BATCH_ROWS;

/// The number of rows from which a load of files is worthwhile.
const MIN_BULK_LOAD_ROWS: usize = 8192;
/// The number of bytes from which a load of files is worthwhile.
const MIN_BULK_LOAD_BYTES: usize = 4 << 20;
/// A load of runs needs at most this many times [`kv::Client::min_run_keys`] rows.
const SORTED_BATCH_LOAD_THRESHOLD_FACTOR: usize = 8;
/// The maximum number of partitions with a writer. Each writer has its own sort buffers.
const MAX_PARTITION_WRITERS: usize = 8;
/// The total size, in bytes, of these buffers at which all partitions' writers are finished and started anew.
const MAX_SORT_BUFFER_BYTES: usize = 48 << 20;

/// The state of a bulk load: the buffered rows, and the writers that they go to.
#[derive(Default)]
pub(super) struct BulkLoad {
    buffered_rows: Vec<(Arc<ResultTable>, Vec<Datum>)>,
    buffered_bytes: usize,
    /// The number of rows that the writers have received.
    written_row_count: u64,
    /// By the OID of their table.
    writers_by_table: BTreeMap<u32, LoadWriter>,
    /// Whether all further rows go to one writer, which checks their constraints.
    pub checks_rows: bool,
}

impl BulkLoad {
    fn is_full(&self) -> bool {
        let max_rows = if self.checks_rows { BATCH_ROWS } else { MIN_BULK_LOAD_ROWS };
        self.buffered_bytes >= MIN_BULK_LOAD_BYTES || self.buffered_rows.len() >= max_rows
    }
}

/// Returns whether an INSERT is eligible for a bulk load. Its source must not be a short VALUES list, and nothing (such
/// as RETURNING or a trigger) may read the new rows before the statement ends.
pub(super) fn can_bulk_load(node: &ModifyTable) -> bool {
    let source = if let NodeKind::Project(project) = &*node.input.kind { &project.input } else { &node.input };
    is_plain_insert(node)
        && !matches!(&*source.kind, NodeKind::Values(values) if values.rows.len() < MIN_LOAD_ROWS)
        && node.returning.is_none()
        && node.view_checks.is_none()
        && node.relation.table.is_some()
        && node.relation.tables().all(|table| !table.has_deferrable_index() && !table.has_exclusion())
}

impl ModifyTableContext<'_, '_> {
    /// Buffers a new row for the load, and writes the buffer once it is full.
    pub(super) fn bulk_load_row(&mut self, table: &Arc<ResultTable>, row: Vec<Datum>) -> SqlResult<()> {
        let Some(load) = &mut self.state.bulk_load else { return Ok(()) };
        load.buffered_bytes += estimated_row_bytes(&row);
        load.buffered_rows.push((Arc::clone(table), row));
        if load.is_full() { self.flush_bulk_load() } else { Ok(()) }
    }

    /// Writes the buffered rows. If no table has got a writer, the rest of the statement inserts its rows normally.
    fn flush_bulk_load(&mut self) -> SqlResult<()> {
        let Some(mut load) = self.state.bulk_load.take() else { return Ok(()) };

        // Setting up bulk writers pays only for a large batch. With `checks_rows`, one writer already takes all rows.
        let min_keys = self.write_context.reader.main().client().min_run_keys();
        let min_rows = MIN_LOAD_ROWS.min(SORTED_BATCH_LOAD_THRESHOLD_FACTOR * min_keys);
        if !load.checks_rows && (load.is_full() || load.buffered_rows.len() >= min_rows) {
            self.start_bulk_writers(&mut load)?;
        }

        let result = self.write_buffered_rows(&mut load);

        // After a row has violated its own constraints, the writers can still find a duplicate among the earlier rows.
        let keeps_writers = match &result {
            Ok(()) => true,
            Err(error) => [SqlState::NOT_NULL_VIOLATION, SqlState::CHECK_VIOLATION].contains(&error.sqlstate),
        };
        if keeps_writers && !load.writers_by_table.is_empty() {
            self.state.bulk_load = Some(load);
        }
        result
    }

    /// Starts the join, and writers for the tables that get many of the buffered rows.
    fn start_bulk_writers(&mut self, load: &mut BulkLoad) -> SqlResult<()> {
        let backend = self.execution.backend;
        let session = self.write_context;
        let commit_follows = self.execution.state.writes.commit_follows;

        // Foreign keys are checked by one join with the parent tables instead of row by row. A statement that runs as a
        // foreign key's action shares a queue of events that may change the new rows, so it keeps the checks by row.
        if self.execution.state.writes.queue.is_none() {
            self.execution.trigger_queue().events.join_parents(&session.constraints.spill, commit_follows);
        }

        // An enclosing statement would not see loaded files, and may have unique keys that are not verified yet.
        if backend.is_nested() {
            return Ok(());
        }

        let mut row_counts = BTreeMap::<u32, usize>::new();
        for (table, _) in &load.buffered_rows {
            *row_counts.entry(table.oid).or_default() += 1;
        }

        // Finish the writers that get no row of this batch, or all of them if their buffers are too large.
        let buffered_bytes =
            |writer: &LoadWriter| if let LoadWriter::Runs(runs) = writer { runs.buffered_bytes() } else { 0 };
        let finishes_all = load.writers_by_table.values().map(buffered_bytes).sum::<usize>() > MAX_SORT_BUFFER_BYTES;
        let oids_to_finish = Vec::from_iter(
            load.writers_by_table.keys().copied().filter(|oid| finishes_all || !row_counts.contains_key(oid)),
        );
        for oid in oids_to_finish {
            if let Some(mut writer) = load.writers_by_table.remove(&oid) {
                self.execution.wait(writer.finish())?;
            }
        }

        // A table gets a writer if it has at least a quarter of one writer's even share of the batch.
        row_counts.retain(|oid, count| {
            *count * 4 * MAX_PARTITION_WRITERS >= load.buffered_rows.len() && !load.writers_by_table.contains_key(oid)
        });

        for oid in row_counts.into_keys().take(MAX_PARTITION_WRITERS - load.writers_by_table.len()) {
            let table = self.open_result_table(oid)?;
            let storage_id = table.table().storage_id;
            // Only the statement's own target, with a full batch, may ingest files. Otherwise the rows go through the
            // transaction as sorted runs, each of which is locked by one record.
            let mut writer = if oid == self.node.relation.oid && load.is_full() {
                backend.begin_load(table.table(), commit_follows)?
            } else {
                None
            };

            // A partition may have got a trigger while the statement waited for its lock.
            let triggers = table.triggers(planner::triggers::Operation::Insert);
            let has_triggers = !triggers.before.is_empty() || !triggers.after.is_empty();
            if writer.is_none() && !has_triggers {
                writer = LoadWriter::runs(
                    session.reader.txn(storage_id),
                    Arc::clone(&table.target),
                    &session.constraints,
                    commit_follows,
                );
            }
            if let Some(writer) = writer {
                load.writers_by_table.insert(oid, writer);
            }
        }

        // If the statement's own target has a writer, all further rows go to it, and it checks their constraints.
        load.checks_rows = load.writers_by_table.contains_key(&self.node.relation.oid);
        Ok(())
    }

    /// Passes the buffered rows to the writers of their tables, and inserts the others normally.
    fn write_buffered_rows(&mut self, load: &mut BulkLoad) -> SqlResult<()> {
        let rows = std::mem::take(&mut load.buffered_rows);
        load.buffered_bytes = 0;

        for (table, row) in rows.iter().filter(|(table, _)| !load.writers_by_table.contains_key(&table.oid)) {
            self.insert(table, row, &[])?;
        }

        if load.writers_by_table.is_empty() {
            return Ok(());
        }
        // The writers may flush the write buffer, whose unique keys must be checked for duplicates before that.
        let at_commit = false;
        self.verify_unique_keys(at_commit)?;

        let runtime = self.execution.runtime;
        let reader = &self.write_context.reader;
        // Hand each stretch of consecutive rows of one table to that table's writer, and count it in the statistics.
        let mut groups = Vec::from_iter(rows.chunk_by(|(left, _), (right, _)| left.oid == right.oid));
        groups.retain(|group| load.writers_by_table.contains_key(&group[0].0.oid));
        self.execution.wait(async {
            for group in &groups {
                let table = &group[0].0;
                let Some(writer) = load.writers_by_table.get_mut(&table.oid) else { continue };
                reader.wrote(Counter::Inserted, table.table(), group.len());
                for (_, row) in *group {
                    load.written_row_count += 1;
                    writer.insert(row, load.written_row_count, runtime).await?;
                }
            }
            SqlResult::Ok(())
        })?;

        for (table, row) in groups.into_iter().flatten() {
            self.queue_constraint_checks(table, RowChange::Insert(row))?;
        }
        Ok(())
    }

    /// Writes the remaining rows and finishes all writers. Loaded files then become part of the transaction.
    pub(super) fn finish_bulk_load(&mut self) -> SqlResult<()> {
        self.flush_bulk_load()?;

        for (oid, mut writer) in self.state.bulk_load.take().into_iter().flat_map(|load| load.writers_by_table) {
            self.execution.wait(writer.finish())?;
            if let LoadWriter::Files(_) = writer {
                let table = self.open_result_table(oid)?;
                let backend = self.execution.backend;
                // `end_load` runs the queued foreign key checks, which need the parent tables locked.
                if !self.execution.trigger_queue().events.is_empty() {
                    let table_locks = self.write_context.constraints.catalog.reached_by_insert(table.table().id);
                    self.execution.lock_tables(&table_locks)?;
                }
                backend.end_load(&mut self.execution.trigger_queue().events)?;
            }
        }
        Ok(())
    }

    /// Ends the load after a row has failed. The rows before it are written first, because an error in one of them must
    /// be reported instead.
    pub(super) fn abandon_bulk_load(&mut self) -> SqlResult<()> {
        let flush_result = self.flush_bulk_load();
        // A writer of sorted runs finds duplicate keys when it finishes. A load of files is simply dropped.
        let writers = self.state.bulk_load.take().into_iter().flat_map(|load| load.writers_by_table.into_values());
        for mut writer in writers.filter(|writer| matches!(writer, LoadWriter::Runs(_))) {
            self.execution.wait(writer.finish())?;
        }
        flush_result
    }
}
