//! The interface between a scan of a system table and whatever makes its rows.

use std::{pin::Pin, sync::Arc};

use pg::Value;

use super::SystemTable;
use crate::error::SqlResult;

/// The conditions by which a scan narrows the rows that it reads. A source may return further rows, so the scan tests
/// them again.
#[derive(Clone, Debug, Default)]
pub struct Lookup<'a> {
    /// Columns, each with the values of which it must equal one. The most selective is first. No value is NULL.
    pub keys: Vec<(&'a str, Vec<Value>)>,
    /// Whether only objects that the search path finds are wanted, as with `pg_table_is_visible(oid)`.
    pub is_visible_only: bool,
}

/// Some rows of a system table.
#[derive(Clone, Debug)]
pub struct RowBatch {
    /// The table that holds the rows.
    pub table: Arc<SystemTable>,
    /// The positions of the rows in `table`; `None` for all.
    pub positions: Option<Vec<usize>>,
    /// The number of rows that were built for this batch but do not have its key, for EXPLAIN ANALYZE.
    pub discarded_rows: usize,
}

impl RowBatch {
    /// Selects the rows of `table` in which the column of `key` has one of its values, or all rows without a key.
    pub fn matching(table: Arc<SystemTable>, key: Option<(&str, &[Value])>) -> Self {
        let positions = key.and_then(|(column, values)| table.find(column, values));
        RowBatch { table, positions, discarded_rows: 0 }
    }

    /// Returns the row with this index in the batch.
    pub fn row(&self, index: usize) -> Option<&Vec<Value>> {
        match &self.positions {
            Some(positions) => self.table.rows().get(*positions.get(index)?),
            None => self.table.rows().get(index),
        }
    }

    /// Returns the rows of the batch.
    pub fn rows(&self) -> impl Iterator<Item = &Vec<Value>> {
        (0..).map_while(|index| self.row(index))
    }
}

/// What a source needs from the statement that reads it.
pub trait ScanHost {
    /// Waits for a read of stored data. Fails if the statement must stop.
    fn block_on(&self, future: Pin<&mut (dyn Future<Output = ()> + '_)>) -> SqlResult<()>;
    /// Asks to keep `bytes` of rows in total for later lookups. Returns false if the memory is not available.
    fn try_reserve(&mut self, bytes: usize) -> bool;
}

/// The rows of a system table for one scan, which may look them up many times. All lookups see the same catalog.
pub trait SystemSource: Send {
    /// Begins a lookup, and abandons the previous one.
    fn start(&mut self, lookup: Lookup<'_>);
    /// Returns the next rows of the lookup, or `None` at its end.
    fn next_batch(&mut self, host: &mut dyn ScanHost) -> SqlResult<Option<RowBatch>>;
    /// Returns true if it is known that no lookup finds a row.
    fn is_empty(&self) -> bool {
        false
    }
}

/// A source whose rows are all made in advance.
pub struct FixedSource {
    table: Arc<SystemTable>,
    pending: Option<RowBatch>,
}

impl FixedSource {
    /// Returns the source of the rows of `table`.
    pub fn boxed(table: impl Into<Arc<SystemTable>>) -> Box<dyn SystemSource> {
        Box::new(FixedSource { table: table.into(), pending: None })
    }
}

impl SystemSource for FixedSource {
    fn start(&mut self, lookup: Lookup<'_>) {
        let key = lookup.keys.first().map(|(column, values)| (*column, values.as_slice()));
        self.pending = Some(RowBatch::matching(Arc::clone(&self.table), key));
    }

    fn next_batch(&mut self, _: &mut dyn ScanHost) -> SqlResult<Option<RowBatch>> {
        Ok(self.pending.take())
    }

    fn is_empty(&self) -> bool {
        self.table.rows().is_empty()
    }
}
