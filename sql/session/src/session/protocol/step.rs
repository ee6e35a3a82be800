//! The responses that a session hands to the wire protocol: row descriptions, rows and command tags.

use std::sync::Arc;

use bytes::{BufMut, BytesMut};
use catalog::{
    error::SqlResult,
    types::{ColumnType, Datum, Format, FormatSettings, PgType, binary, text, values},
    user_types::TypeScope,
};
use copy_format::{CopyMessages, check_output_length, check_room_to_send};
use interchange::{Encoder, RecordBatch};
use memory::check_room;
use table::read::arrow_values::values_of;

use crate::{
    field::Field,
    keyplan::stored::{StoredRows, Value},
};

/// The contents of CopyInResponse and CopyOutResponse.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyFormat {
    /// The number of columns.
    pub columns: i16,
    /// Whether the data and all its columns are binary rather than text.
    pub binary: bool,
}

/// The next protocol response to send to the client.
#[derive(Debug)]
pub enum Step {
    /// RowDescription; only in the simple protocol.
    Fields(Arc<[Field]>),
    /// A batch of result rows, sent as one DataRow message each.
    Rows(RowBatch),
    /// PortalSuspended: `max_rows` were sent and there may be more.
    Suspended,
    /// CommandComplete with this tag.
    Done(String),
    /// EmptyQueryResponse: the answer to an empty statement.
    Empty,
    /// CopyInResponse, which starts a COPY FROM. The caller passes the client's messages to `Session::copy_data`,
    /// `copy_done` or `copy_fail`, and then asks for the next response.
    CopyIn(CopyFormat),
    /// CopyOutResponse, which starts a COPY TO. It is followed by [`Step::CopyData`] steps and one [`Step::CopyEnd`].
    CopyOut(CopyFormat),
    /// A batch of CopyData messages.
    CopyData(CopyMessages),
    /// CopyDone; [`Step::Done`] follows.
    CopyEnd,
}

/// The column types and the output format settings of a result.
#[derive(Debug)]
pub struct RowShape {
    /// The types of the columns.
    pub types: Vec<ColumnType>,
    /// The settings for formatting values, such as TimeZone and DateStyle, as of the statement's start.
    pub settings: FormatSettings,
}

#[derive(Clone, Debug)]
enum RowData {
    /// The column values of all rows, in row-major order.
    Datums(Vec<Datum>),
    Stored(StoredRows),
    /// A batch of the columnar engine. The types of the [`RowShape`] say how its columns are represented.
    Columns(RecordBatch),
}

/// A batch of result rows.
#[derive(Clone, Debug)]
pub struct RowBatch {
    shape: Arc<RowShape>,
    row_count: usize,
    data: RowData,
    /// The user-defined types of the session, if the batch is read outside its task.
    type_scope: Option<TypeScope>,
}

impl RowBatch {
    /// Creates a batch from `rows` rows of datums, stored row after row.
    pub fn from_datums(shape: Arc<RowShape>, rows: usize, datums: Vec<Datum>) -> Self {
        debug_assert_eq!(datums.len(), rows * shape.types.len());
        RowBatch { shape, row_count: rows, data: RowData::Datums(datums), type_scope: None }
    }

    pub(crate) fn from_stored_rows(shape: Arc<RowShape>, rows: StoredRows) -> Self {
        RowBatch { shape, row_count: rows.count(), data: RowData::Stored(rows), type_scope: None }
    }

    pub(crate) fn from_record_batch(batch: RecordBatch, types: Vec<ColumnType>, settings: FormatSettings) -> Self {
        let shape = Arc::new(RowShape { types, settings });
        RowBatch { shape, row_count: batch.num_rows(), data: RowData::Columns(batch), type_scope: None }
    }

    /// Lets a task outside the session read the batch's values of user-defined types.
    pub(crate) fn set_type_scope(&mut self, scope: TypeScope) {
        self.type_scope = Some(scope);
    }

    fn with_types<T>(&self, work: impl FnOnce() -> T) -> T {
        match &self.type_scope {
            Some(scope) => scope.call(work),
            None => work(),
        }
    }

    /// Returns the columnar engine's batch, if the rows are one.
    pub(crate) fn as_record_batch(&self) -> Option<&RecordBatch> {
        if let RowData::Columns(batch) = &self.data { Some(batch) } else { None }
    }

    /// Converts the rows of a portal that has requested batches. Fails with 0A000 for a value that Arrow cannot hold.
    pub fn to_arrow(&self, encoder: &Encoder) -> SqlResult<RecordBatch> {
        match &self.data {
            RowData::Columns(batch) => encoder.encode_columns(batch, &self.shape.types),
            _ => encoder.encode_rows(self.row_count, |row, column| self.datum(row, column)),
        }
    }

    /// Returns the number of rows.
    pub fn len(&self) -> usize {
        self.row_count
    }

    /// Returns whether the batch has no rows.
    pub fn is_empty(&self) -> bool {
        self.row_count == 0
    }

    /// Returns the number of columns.
    pub fn width(&self) -> usize {
        self.shape.types.len()
    }

    /// Removes and returns the rows from `at` on.
    pub fn split_off(&mut self, at: usize) -> RowBatch {
        let at = at.min(self.row_count);
        let rest = self.row_count - at;
        self.row_count = at;

        let data = match &mut self.data {
            RowData::Datums(datums) => RowData::Datums(datums.split_off(at * self.shape.types.len())),
            RowData::Stored(rows) => RowData::Stored(rows.split_off(at)),
            RowData::Columns(batch) => RowData::Columns(std::mem::replace(batch, batch.slice(0, at)).slice(at, rest)),
        };
        RowBatch { shape: Arc::clone(&self.shape), row_count: rest, data, type_scope: self.type_scope.clone() }
    }

    /// Returns a copy of `count` rows from `at` on. The range must be within the batch.
    pub fn slice(&self, at: usize, count: usize) -> RowBatch {
        let width = self.shape.types.len();
        let data = match &self.data {
            RowData::Datums(datums) => RowData::Datums(datums[at * width..(at + count) * width].to_vec()),
            RowData::Stored(rows) => RowData::Stored(rows.slice(at..at + count)),
            RowData::Columns(batch) => RowData::Columns(batch.slice(at, count)),
        };
        RowBatch { shape: Arc::clone(&self.shape), row_count: count, data, type_scope: self.type_scope.clone() }
    }

    /// About how many bytes of memory the rows take.
    pub fn bytes(&self) -> usize {
        match &self.data {
            RowData::Datums(datums) => size_of_val(&**datums) + datums.iter().map(Datum::heap_bytes).sum::<usize>(),
            RowData::Stored(rows) => rows.bytes(),
            RowData::Columns(batch) => batch.get_array_memory_size(),
        }
    }

    /// Returns the value at this row and column. `row` must be less than [`RowBatch::len`].
    pub fn datum(&self, row: usize, column: usize) -> SqlResult<Datum> {
        self.with_types(|| self.read_datum(row, column))
    }

    fn read_datum(&self, row: usize, column: usize) -> SqlResult<Datum> {
        match &self.data {
            RowData::Datums(datums) => Ok(datums[row * self.shape.types.len() + column].clone()),
            RowData::Stored(rows) => rows.datum(row, column),
            RowData::Columns(batch) => {
                let column_type = self.shape.types[column];
                values::datum(values_of(&batch.column(column).slice(row, 1), column_type)?.swap_remove(0), column_type)
            }
        }
    }

    /// Appends the body of a DataRow message for `row`, which must be less than [`RowBatch::len`].
    ///
    /// As in a Bind message, `formats` is empty (all text), has one element for all columns, or one per column.
    /// Fails with 53200 if the node lacks the memory for the message, and with 54000 if that would exceed 1 GB.
    pub fn encode_row(&self, row: usize, formats: &[Format], out: &mut BytesMut) -> SqlResult<()> {
        self.with_types(|| self.write_row(row, formats, out))
    }

    fn write_row(&self, row: usize, formats: &[Format], out: &mut BytesMut) -> SqlResult<()> {
        let start = out.len();
        let width = self.shape.types.len();
        out.put_i16(width as i16);

        let mut scratch = String::new();
        // Rows that are still in their storage encoding are decoded once per row, and their text is copied without a
        // datum.
        let stored = if let RowData::Stored(rows) = &self.data { rows.values(row)? } else { Vec::new() };
        for column in 0..width {
            let format = match formats {
                [] => Format::Text,
                [one] => *one,
                each => each[column],
            };
            match &self.data {
                RowData::Datums(datums) => {
                    self.encode_cell(&datums[row * width + column], column, format, &mut scratch, out)?;
                }
                RowData::Columns(_) => {
                    self.encode_cell(&self.datum(row, column)?, column, format, &mut scratch, out)?;
                }
                RowData::Stored(rows) => match &stored[column] {
                    Value::Text(text) if self.try_put_text_cell(text, column, out)? => {}
                    Value::Text(_) => self.encode_cell(&rows.datum(row, column)?, column, format, &mut scratch, out)?,
                    Value::Datum(datum) => self.encode_cell(datum, column, format, &mut scratch, out)?,
                },
            }
            check_output_length(out.len() - start)?;
        }
        Ok(())
    }

    /// Like [`RowBatch::encode_row`], for a client with this encoding. Fails with 22P05 for a character that it lacks.
    pub fn encode_row_in(&self, row: usize, formats: &[Format], to: pg::Encoding, out: &mut BytesMut) -> SqlResult<()> {
        let start = out.len();
        self.encode_row(row, formats, out)?;
        copy_format::recode::row(out, start, &self.shape.types, formats, to)
    }

    /// Appends a text cell, which is the same in both formats. Returns `false` without writing for a non-ASCII
    /// `char(n)`, whose padding needs a character count.
    #[inline]
    fn try_put_text_cell(&self, text: &[u8], column: usize, out: &mut BytesMut) -> SqlResult<bool> {
        let column_type = self.shape.types[column];
        let blanks = match column_type.pg_type {
            PgType::Bpchar if !text.is_ascii() => return Ok(false),
            PgType::Bpchar => (column_type.max_characters().unwrap_or(0) as usize).saturating_sub(text.len()),
            _ => 0,
        };

        check_room(text.len())?;
        out.extend_from_slice(&((text.len() + blanks) as i32).to_be_bytes());
        out.extend_from_slice(text);
        if blanks > 0 {
            out.put_bytes(b' ', blanks);
        }
        Ok(true)
    }

    /// Appends one cell of a DataRow: its length, or -1 for NULL, and its bytes. `scratch` is a reusable buffer.
    fn encode_cell(
        &self,
        datum: &Datum,
        column: usize,
        format: Format,
        scratch: &mut String,
        out: &mut BytesMut,
    ) -> SqlResult<()> {
        let column_type = self.shape.types[column];
        match (datum, format) {
            (Datum::Null, _) => out.put_i32(-1),
            (Datum::Text(text), _) if self.try_put_text_cell(text.as_bytes(), column, out)? => {}
            (Datum::Int4(number), Format::Text) => put_cell(itoa::Buffer::new().format(*number), out),
            (Datum::Int8(number), Format::Text) => put_cell(itoa::Buffer::new().format(*number), out),
            (_, Format::Text) => {
                check_room_to_send(datum, format)?;
                scratch.clear();
                text::try_format(datum, column_type, &self.shape.settings, scratch)?;
                put_cell(scratch, out);
            }
            (_, Format::Binary) => {
                check_room_to_send(datum, format)?;
                // The length is known only afterwards, so reserve its four bytes.
                let start = out.len();
                out.put_i32(0);
                binary::send(datum, column_type, &self.shape.settings, out)?;
                let len = (out.len() - start - 4) as i32;
                out[start..start + 4].copy_from_slice(&len.to_be_bytes());
            }
        }
        Ok(())
    }
}

fn put_cell(text: impl AsRef<[u8]>, out: &mut BytesMut) {
    out.extend_from_slice(&(text.as_ref().len() as i32).to_be_bytes());
    out.extend_from_slice(text.as_ref());
}
