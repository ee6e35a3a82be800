//! The INCLUDE columns in the values of index entries. Pure logic, without I/O.
//!
//! ```text
//!   value  03 ‖ length u16 BE ‖ the row key's columns ‖ the included columns, as in a row's value
//! ```
//!
//! The length is that of the row key's columns, and 0 in the non-unique form. So a reader finds the row's key without
//! knowing any type.
//!
//! An entry stands alone. It has a long value whole, not a pointer to it, and it has the default of a column that was
//! added after its row was written. So an absent field is always NULL, and a row's entry has the same bytes whichever
//! way it is computed. A change of type that keeps the bytes of rows keeps those of entries too.

use bytes::BufMut;
use catalog::{
    TableDescriptor,
    error::{SqlError, SqlResult, sql_bail},
    types::{ColumnType, Datum},
};

use super::corrupt;
use crate::codec::{
    row::{self, Fields, StoredValue},
    table::push_field,
};

/// The first byte of a value with included columns. 2 is avoided, because it marks a row with long values.
pub(super) const VERSION: u8 = 3;
/// The most bytes of an entry's included columns. PostgreSQL allows 2,704 bytes after compression, which shrinks a
/// value by a factor of 255 at most.
const MAX_BYTES: usize = 2 << 20;

#[derive(Clone, Debug)]
struct Column {
    /// The column's position in the table.
    at: usize,
    id: u32,
    column_type: ColumnType,
    is_opaque: bool,
}

/// The columns that an index stores in the values of its entries, in the order of their ids.
#[derive(Clone, Debug, Default)]
pub(super) struct IncludedColumns(Vec<Column>);

impl IncludedColumns {
    /// Describes the columns of `table` at `positions`, which may repeat.
    pub(super) fn new(table: &TableDescriptor, positions: impl Iterator<Item = usize>) -> Self {
        let column = |at: usize| {
            let column_type = table.columns[at].column_type;
            Column { at, id: table.columns[at].id, column_type, is_opaque: column_type.is_opaque() }
        };
        let mut columns = Vec::from_iter(positions.map(column));
        columns.sort_by_key(|column| column.id);
        columns.dedup_by_key(|column| column.id);
        IncludedColumns(columns)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the positions of the columns in the table.
    pub(super) fn positions(&self) -> impl Iterator<Item = usize> {
        self.0.iter().map(|column| column.at)
    }

    /// Appends the value of `row`'s entry to `out`. `row_key_columns` is empty in the non-unique form. Fails with 54000
    /// if the included columns exceed [`MAX_BYTES`].
    pub(super) fn append_value(&self, row_key_columns: &[u8], row: &[Datum], out: &mut Vec<u8>) -> SqlResult<()> {
        let length = u16::try_from(row_key_columns.len()).map_err(|_| SqlError::internal("a row key is too long"))?;
        out.put_u8(VERSION);
        out.put_u16(length);
        out.put_slice(row_key_columns);

        let start = out.len();
        row::start(out);
        for column in &self.0 {
            match &row[column.at] {
                Datum::Null => {}
                Datum::Toasted(_) => return Err(SqlError::internal("a long value was indexed before it was fetched")),
                datum => push_field(column.id, column.column_type, column.is_opaque, datum, out),
            }
        }

        let bytes = out.len() - start;
        if bytes > MAX_BYTES {
            sql_bail!(PROGRAM_LIMIT_EXCEEDED, "index row requires {bytes} bytes, maximum size is {MAX_BYTES}");
        }
        Ok(())
    }

    /// Decodes those columns of an entry's `value` that are marked in `wanted_columns` into `row`. Fails with XX001 if
    /// the value is corrupt.
    pub(super) fn decode_into(&self, value: &[u8], wanted_columns: &[bool], row: &mut [Datum]) -> SqlResult<()> {
        let (_, field_bytes) = split_value(value)?;
        let stored_value = StoredValue::Lent(field_bytes);
        let mut fields = Fields::new(stored_value)?;
        while let Some((id, payload)) = fields.next_field()? {
            if let Some(column) = self.0.iter().find(|column| column.id == id && wanted_columns[column.at]) {
                row[column.at] = stored_value.datum(payload, column.column_type)?;
            }
        }
        Ok(())
    }
}

/// Splits an entry's value into the row key's columns and the included columns. Fails with XX001 if it is cut short, or
/// has no included columns.
pub(in crate::codec) fn split_value(value: &[u8]) -> SqlResult<(&[u8], &[u8])> {
    let [VERSION, high, low, rest @ ..] = value else { return Err(corrupt("it has no included columns")) };
    let length = u16::from_be_bytes([*high, *low]);
    rest.split_at_checked(length.into()).ok_or_else(|| corrupt("its row key ends early"))
}
