//! Rows of a range scan that stay in their stored form until they are sent. Text values are not copied into datums.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use catalog::{error::SqlResult, types::Datum};
use table::codec::{
    row::{Payload, StoredValue},
    table::Cell,
};

use super::KeyPlan;

/// One column value of a stored row. Text is borrowed from the stored bytes rather than copied.
pub enum Value<'a> {
    /// The bytes of a text; `char(n)` without its trailing blanks.
    Text(&'a [u8]),
    /// A decoded value, for NULL and for values that are not borrowed as text.
    Datum(Datum),
}

/// Undecoded rows of one table, with the columns to return.
#[derive(Clone, Debug)]
pub struct StoredRows {
    key_plan: Arc<KeyPlan>,
    /// For each result column, its position in the table. The positions are ascending.
    column_positions: Arc<[usize]>,
    encoded_rows: Vec<(Bytes, Bytes)>,
}

impl StoredRows {
    pub(super) fn new(plan: Arc<KeyPlan>, columns: Arc<[usize]>, rows: Vec<(Bytes, Bytes)>) -> Self {
        StoredRows { key_plan: plan, column_positions: columns, encoded_rows: rows }
    }

    /// Returns the number of rows.
    pub fn count(&self) -> usize {
        self.encoded_rows.len()
    }

    /// Returns a copy of the rows in this range.
    pub fn slice(&self, rows: Range<usize>) -> Self {
        StoredRows::new(
            Arc::clone(&self.key_plan),
            Arc::clone(&self.column_positions),
            self.encoded_rows[rows].to_vec(),
        )
    }

    /// Removes and returns the rows from `at` on.
    pub fn split_off(&mut self, at: usize) -> Self {
        StoredRows::new(Arc::clone(&self.key_plan), Arc::clone(&self.column_positions), self.encoded_rows.split_off(at))
    }

    /// Returns the memory used, in bytes.
    pub fn bytes(&self) -> usize {
        size_of_val(&*self.encoded_rows)
            + self.encoded_rows.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>()
    }

    /// The values of a row, in the order of the result. Fails with XX001 when the row does not decode.
    pub fn values(&self, row: usize) -> SqlResult<Vec<Value<'_>>> {
        let (key, stored) = &self.encoded_rows[row];
        let target = self.key_plan.target();

        // The result column of a table column. Leading columns often keep their position, which saves the search.
        let place = |at: usize| {
            if self.column_positions.get(at) == Some(&at) { Ok(at) } else { self.column_positions.binary_search(&at) }
        };

        let mut values = Vec::from_iter(self.column_positions.iter().map(|_| Value::Datum(Datum::Null)));
        target.codec.cells(
            key,
            StoredValue::Shared(stored),
            |at| place(at).is_ok(),
            |at, cell| {
                let column_type = target.table.columns[at].column_type;
                let Ok(place) = place(at) else { return Ok(()) };
                values[place] = match cell {
                    Cell::Field(Payload::Bytes(text)) if column_type.pg_type.is_text() => Value::Text(text),
                    Cell::Field(payload) => Value::Datum(StoredValue::Shared(stored).datum(payload, column_type)?),
                    Cell::Datum(datum) => Value::Datum(datum),
                };
                Ok(())
            },
        )?;
        Ok(values)
    }

    /// Decodes the value at this row and result column.
    pub fn datum(&self, row: usize, column: usize) -> SqlResult<Datum> {
        let (key, stored) = &self.encoded_rows[row];
        let target = self.key_plan.target();
        let position = self.column_positions[column];

        let mut value = Datum::Null;
        target.codec.cells(
            key,
            StoredValue::Shared(stored),
            |at| at == position,
            |at, cell| {
                value = match cell {
                    Cell::Field(payload) => {
                        StoredValue::Shared(stored).datum(payload, target.table.columns[at].column_type)?
                    }
                    Cell::Datum(datum) => datum,
                };
                Ok(())
            },
        )?;
        Ok(value)
    }
}
