//! Rows of a range that stay in their stored form until they go to the wire. No datum is made of a text.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use catalog::{error::SqlResult, types::Datum};

use super::KeyPlan;
use table::codec::{
    row::{Payload, Stored},
    table::Cell,
};

/// A value of a stored row.
pub enum Value<'a> {
    /// The bytes of a text; `char(n)` without its trailing blanks.
    Text(&'a [u8]),
    /// Any other value.
    Datum(Datum),
}

/// Keys and values of one table, and the columns of the result.
#[derive(Clone, Debug)]
pub struct StoredRows {
    plan: Arc<KeyPlan>,
    /// Positions in the table, ascending.
    columns: Arc<[usize]>,
    rows: Vec<(Bytes, Bytes)>,
}

impl StoredRows {
    pub(super) fn new(plan: Arc<KeyPlan>, columns: Arc<[usize]>, rows: Vec<(Bytes, Bytes)>) -> Self {
        StoredRows { plan, columns, rows }
    }

    /// How many rows.
    pub fn count(&self) -> usize {
        self.rows.len()
    }

    /// Some of the rows.
    pub fn slice(&self, rows: Range<usize>) -> Self {
        StoredRows::new(Arc::clone(&self.plan), Arc::clone(&self.columns), self.rows[rows].to_vec())
    }

    /// The rows from `at` on, taken off.
    pub fn split_off(&mut self, at: usize) -> Self {
        StoredRows::new(Arc::clone(&self.plan), Arc::clone(&self.columns), self.rows.split_off(at))
    }

    /// Memory, in bytes.
    pub fn bytes(&self) -> usize {
        size_of_val(&*self.rows) + self.rows.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>()
    }

    /// The values of a row, in the order of the result. XX001 when the row does not decode.
    pub fn values(&self, row: usize) -> SqlResult<Vec<Value<'_>>> {
        let ((key, stored), target) = (&self.rows[row], self.plan.target());
        let mut values = Vec::from_iter(self.columns.iter().map(|_| Value::Datum(Datum::Null)));
        let place =
            |at: usize| if self.columns.get(at) == Some(&at) { Ok(at) } else { self.columns.binary_search(&at) };
        target.codec.cells(
            key,
            Stored::Shared(stored),
            |at| place(at).is_ok(),
            |at, cell| {
                let (Ok(place), column_type) = (place(at), target.table.columns[at].column_type) else { return Ok(()) };
                values[place] = match cell {
                    Cell::Field(Payload::Bytes(text)) if column_type.pg_type.is_text() => Value::Text(text),
                    Cell::Field(payload) => Value::Datum(Stored::Shared(stored).datum(payload, column_type)?),
                    Cell::Datum(datum) => Value::Datum(datum),
                };
                Ok(())
            },
        )?;
        Ok(values)
    }

    /// One value of the result, as a datum.
    pub fn datum(&self, row: usize, column: usize) -> SqlResult<Datum> {
        let ((key, stored), target) = (&self.rows[row], self.plan.target());
        let (wanted, mut found) = (self.columns[column], Datum::Null);
        target.codec.cells(
            key,
            Stored::Shared(stored),
            |at| at == wanted,
            |at, cell| {
                found = match cell {
                    Cell::Field(payload) => {
                        Stored::Shared(stored).datum(payload, target.table.columns[at].column_type)?
                    }
                    Cell::Datum(datum) => datum,
                };
                Ok(())
            },
        )?;
        Ok(found)
    }
}
