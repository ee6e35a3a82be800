//! Turns a plain INSERT of many rows into a bulk load, if the session allows one for the table.
//!
//! The first rows are buffered in memory until it is clear whether a bulk load will be used. Writing them normally
//! would rule it out, because a load cannot start on a table that the transaction has already written.

use catalog::{error::SqlResult, types::Datum};
use planner::plan::{ModifyTable, NodeKind, ResultTable};
use table::{counters::Counter, write::BulkWriter};

use super::{ModifyTableCall, is_plain_insert, row::row_bytes};
use crate::operator::row_buffer::BATCH_ROWS;

/// The number of rows from which a bulk load is worthwhile.
const LOAD_ROWS: usize = 8192;
/// The number of bytes from which a bulk load is worthwhile.
const LOAD_BYTES: usize = 4 << 20;

#[derive(Default)]
pub(super) struct BulkLoad {
    rows: Vec<Vec<Datum>>,
    bytes: usize,
    writer: Option<Box<BulkWriter>>,
}

impl BulkLoad {
    pub fn has_begun(&self) -> bool {
        self.writer.is_some()
    }
}

/// Returns whether an INSERT is eligible for a bulk load. Its source must not be a short VALUES list, and nothing (such
/// as RETURNING or a trigger) may read the new rows before the statement ends.
pub(super) fn can_bulk_load(node: &ModifyTable) -> bool {
    let source = if let NodeKind::Project(project) = &*node.input.kind { &project.input } else { &node.input };
    is_plain_insert(node)
        && !matches!(&*source.kind, NodeKind::Values(values) if values.rows.len() < LOAD_ROWS)
        && node.returning.is_none()
        && node.view_checks.is_none()
        && node
            .relation
            .table
            .as_ref()
            .is_some_and(|table| table.family.partitioned_by.is_none() && !table.checks_new_rows())
}

impl ModifyTableCall<'_, '_> {
    pub(super) fn bulk_load_row(&mut self, table: &ResultTable, row: Vec<Datum>) -> SqlResult<()> {
        let Some(load) = &mut self.state.load else { return Ok(()) };
        load.bytes += row_bytes(&row);
        load.rows.push(row);
        if load.rows.len() < if load.has_begun() { BATCH_ROWS } else { LOAD_ROWS } && load.bytes < LOAD_BYTES {
            return Ok(());
        }
        if !load.has_begun() {
            load.writer = self
                .execution
                .backend
                .begin_load(table.table(), self.execution.state.writes.commit_follows)?
                .map(Box::new);
        }
        self.flush_load()
    }

    /// Passes the buffered rows to the bulk writer. If no bulk load has begun, inserts them normally instead, and gives
    /// up bulk loading for the rest of the statement.
    fn flush_load(&mut self) -> SqlResult<()> {
        let Some(mut load) = self.state.load.take() else { return Ok(()) };
        let (table, runtime) = (self.result_table(self.node.relation.oid)?, self.execution.runtime);
        let Some(writer) = &mut load.writer else {
            return load.rows.iter().try_for_each(|row| self.insert(&table, row, &[]));
        };
        self.session.reader.wrote(Counter::Inserted, table.table(), load.rows.len());
        self.execution.wait(async {
            for row in load.rows.drain(..) {
                writer.push(&row, runtime).await?;
            }
            SqlResult::Ok(())
        })?;
        load.bytes = 0;
        self.state.load = Some(load);
        Ok(())
    }

    pub(super) fn finish_load(&mut self) -> SqlResult<()> {
        self.flush_load()?;
        let writer = self.state.load.take().and_then(|load| load.writer);
        writer.map_or(Ok(()), |writer| self.execution.backend.end_load(*writer))
    }

    /// Ends the bulk load after a row has failed. The buffered rows are flushed first: they precede the failed row, so
    /// an error in one of them must be reported instead.
    pub(super) fn abandon_load(&mut self) -> SqlResult<()> {
        self.flush_load()?;
        self.state.load = None;
        Ok(())
    }
}
