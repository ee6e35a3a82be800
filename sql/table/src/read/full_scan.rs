//! Reads some columns of all rows of a table, for schema changes.
//!
//! The scan begins with stored rows, which is cheapest for a small table. It goes on with the stores' column blocks if
//! the transaction has not written the table, and all columns have a fixed width. Other columns are seldom in the
//! blocks already, and Arrow cannot hold every numeric.
//!
//! There is no plan. So privileges, row security and rules play no part, and the descriptor may be an unpublished one.

use std::{any::Any, sync::Arc};

use arrow::array::ArrayRef;
use bytes::Bytes;
use catalog::{
    Table,
    error::{SqlError, SqlResult},
    types::{Datum, PgType, arrow::datum_at},
};
use kv::{Page, Scan, ScanOptions, Txn};
use proto::KeyRange;

use super::{bounds::prefix_end, long_values::Detoaster, scan_spec::ScanSpec};
use crate::{
    codec::{IndexCodec, TableCodec, row::StoredValue},
    expression::Evaluator,
};

/// The number of rows that are read before a scan turns to column blocks.
const FIRST_ROWS: u64 = 2048;

/// A function that gets a row's key, and the row. The columns that were not asked for may be NULL.
pub type RowVisitor<'a> = dyn FnMut(&[u8], &[Datum]) -> SqlResult<()> + 'a;

/// A page of a pushed-down scan, in the columnar engine's encodings. A [`kv::ScanChunk`] holds it in a `Box`.
pub trait ColumnPage: Any + Send + Sync {
    /// Returns the number of rows, and an Arrow array for each column of the scan. Fails with the reason if a column
    /// cannot be decoded.
    fn to_arrays(&self) -> Result<(usize, Vec<ArrayRef>), String>;
}

/// A scan of a whole table in key order, one batch at a time. It is not part of a serializable read set.
pub struct FullScan {
    txn: Txn,
    table: Table,
    codec: TableCodec,
    /// The positions of the columns that a batch from column blocks has.
    block_columns: Vec<usize>,
    /// For each column of the table, whether the caller has asked for it.
    wanted_columns: Vec<bool>,
    needs_keys: bool,
    /// How many more rows are read before the scan turns to column blocks; `None` if it has, or never will.
    rows_before_blocks: Option<u64>,
    scan: Scan,
    batch: Page,
    /// The rows that have been read, but whose long values have not.
    pending_rows: Vec<(Bytes, Bytes)>,
}

fn suits_blocks(table: &Table, columns: &[usize]) -> bool {
    use PgType::{Bool, Date, Float4, Float8, Int2, Int4, Int8, Timestamp, TimestampTz, Uuid};
    let types = [Bool, Int2, Int4, Int8, Float4, Float8, Date, Timestamp, TimestampTz, Uuid];
    !columns.is_empty()
        && columns.iter().all(|at| types.contains(&table.columns[*at].column_type.pg_type))
        && table.key.iter().all(|at| !table.columns[*at].column_type.is_opaque())
}

impl FullScan {
    /// Starts to read the columns at these positions. Without `needs_keys`, a visitor may get empty keys.
    pub fn new(txn: &Txn, table: &Table, columns: &[usize], needs_keys: bool) -> Self {
        let all = 0..table.columns.len();
        let is_needed = |at: &usize| columns.contains(at) || (needs_keys && table.key.contains(at));
        let block_columns = Vec::from_iter(all.clone().filter(is_needed));
        let uses_blocks = suits_blocks(table, &block_columns) && !txn.may_have_written(&table.rows());
        let limit = if uses_blocks { FIRST_ROWS } else { 0 };

        FullScan {
            txn: txn.clone(),
            table: Arc::clone(table),
            codec: TableCodec::new(table),
            block_columns,
            wanted_columns: all.map(|at| columns.contains(&at)).collect(),
            needs_keys,
            rows_before_blocks: uses_blocks.then_some(limit),
            scan: txn.scan(ScanOptions { range: table.rows(), limit, ..Default::default() }).untracked(),
            batch: Page::default(),
            pending_rows: Vec::new(),
        }
    }

    /// Fetches the next batch, and returns its number of rows, which may be 0. Returns `None` at the end.
    pub async fn next_batch(&mut self) -> SqlResult<Option<usize>> {
        if self.rows_before_blocks.take_if(|rows| *rows == 0).is_some() {
            let (last, _) = self.batch.rows.last().ok_or_else(|| SqlError::internal("a scan has lost its place"))?;
            // No row key is a prefix of another, so `prefix_end` skips no row.
            let range = KeyRange::new(prefix_end(last), self.table.rows().end);
            // A function that the visitor calls may have written the table meanwhile.
            let pushdown =
                (!self.txn.may_have_written(&range)).then(|| ScanSpec::encode(&self.table, &self.block_columns));
            self.scan = self.txn.scan(ScanOptions { range, pushdown, ..Default::default() }).untracked();
        }

        let detoaster = Detoaster { txn: &self.txn, table: &self.table, wanted_columns: Some(&self.wanted_columns) };
        let Some(batch) = detoaster.next_page(&mut self.scan, &mut self.pending_rows).await? else { return Ok(None) };
        self.rows_before_blocks = self.rows_before_blocks.map(|rows| rows.saturating_sub(batch.row_count));
        self.batch = batch;
        Ok(Some(self.batch.row_count as usize))
    }

    /// Calls `sink` with the key and the value of each entry that the current batch has in `index`. The scan must read
    /// the keys and [`IndexCodec::input_columns`]. Fails as [`IndexCodec::entries`] does.
    pub fn for_each_entry(
        &self,
        index: &IndexCodec,
        evaluator: &dyn Evaluator,
        sink: &mut dyn FnMut(&[u8], &[u8]),
    ) -> SqlResult<()> {
        let mut scratch = Vec::new();
        self.for_each_row(&mut |key, row| {
            index.for_each_entry(row, key, evaluator, &mut scratch, |key, value, _| sink(key, value))
        })
    }

    /// Visits the rows of the current batch, up to the first error. Fails with XX001 for a corrupt row.
    pub fn for_each_row(&self, visit: &mut RowVisitor<'_>) -> SqlResult<()> {
        let mut row = vec![Datum::Null; self.wanted_columns.len()];
        for (key, value) in &self.batch.rows {
            // NULLs are not stored, so decoding would leave the previous row's values in their place.
            for at in &self.block_columns {
                row[*at] = Datum::Null;
            }
            self.codec.decode_into(key, StoredValue::Shared(value), Some(&self.wanted_columns), &mut row)?;
            visit(key, &row)?;
        }

        let Some(chunk) = &self.batch.chunk else { return Ok(()) };
        let page = chunk.downcast_ref::<Box<dyn ColumnPage>>().map(|page| page.to_arrays());
        let page = page.transpose().map_err(SqlError::internal)?;
        let page = page.filter(|(_, arrays)| arrays.len() == self.block_columns.len());
        let (rows, arrays) = page.ok_or_else(|| SqlError::internal("a scan's chunk has other columns"))?;

        let mut key = Vec::new();
        for place in 0..rows {
            for (at, column) in self.block_columns.iter().zip(&arrays) {
                row[*at] = datum_at(&**column, place)?;
            }
            if self.needs_keys {
                self.codec.key_into(&row, &mut key)?;
            }
            visit(&key, &row)?;
        }
        Ok(())
    }
}
