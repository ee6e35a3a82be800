//! Encodes the rows of one table as keys and values, and decodes them. Pure logic, without I/O.

use bytes::{Bytes, BytesMut};
use catalog::{
    ColumnDescriptor, TableDescriptor,
    descriptor::PRIMARY_INDEX,
    error::{SqlError, SqlResult, sql_bail},
    types::{ColumnType, Datum, PgType, binary},
};
use proto::keyspace::{PREFIX_LEN, SQL_KEYSPACE};

use super::{
    ByteBuffer, Shards, Xmin,
    key::{self, KeyColumn},
    row::{self, Payload, StoredValue},
    toast::{MAX_INLINE_FIELD_BYTES, MAX_INLINE_ROW_BYTES, NewValue, POINTER_LEN, Pointers, ToastWrites, ValueId},
};

/// Converts an encoded key to its stored form, by inserting the shard byte if the index is hash-sharded. Fails with
/// 54000 if the key is too long.
pub(super) fn finish_key(key: &mut impl ByteBuffer, shards: Shards, columns: &[(usize, KeyColumn)]) -> SqlResult<()> {
    if let Some((_, first)) = columns.first() {
        shards.assign(key, *first);
    }
    check_key_length(key)
}

/// The properties of a column that the codec needs.
#[derive(Clone, Debug)]
struct Column {
    id: u32,
    column_type: ColumnType,
    scale: Option<u8>,
    /// Whether the column's type is opaque, that is, stored in its binary form.
    is_opaque: bool,
    /// Whether the column is decoded from the key instead of the value.
    in_key: bool,
    /// Whether the column is part of the primary key, and so never NULL.
    is_key: bool,
    /// The column's value in rows that have no field for it: NULL, or the default at the time of ADD COLUMN.
    missing_value: Datum,
}

impl Column {
    /// Fails with 22003 or 22001 for a value that exceeds the column's type, and with XX000 for one of another type.
    /// Callers cast values first, and this keeps a mistake of theirs from making the row unreadable.
    fn check(&self, datum: &Datum) -> SqlResult<()> {
        let pg_type = self.column_type.pg_type;
        let is_of_type = match datum {
            Datum::Null | Datum::Toasted(_) => true,
            _ if self.is_opaque => true,
            Datum::Text(text) => {
                // A text has no more characters than bytes.
                if self.column_type.max_characters().is_some_and(|most| text.as_bytes().len() > most as usize) {
                    self.column_type.fit(datum.clone())?;
                }
                pg_type.is_text()
            }
            Datum::Numeric(number) => match self.column_type.precision_scale() {
                Some((precision, scale)) => number.fit(precision, scale)?.scale() == number.scale(),
                None => false,
            },
            Datum::Timestamp(_) | Datum::TimestampTz(_) => matches!(pg_type, PgType::Timestamp | PgType::TimestampTz),
            _ if pg_type.is_oid() => datum.as_i64().is_some_and(|oid| u32::try_from(oid).is_ok()),
            _ => datum.pg_type() == pg_type,
        };

        if !is_of_type {
            let name = self.column_type.sql_name();
            return Err(SqlError::internal(format!("a value was to be stored as {name} without a cast to that type")));
        }
        Ok(())
    }

    /// Returns the bytes that a variable-length value has in its field.
    fn field_bytes(&self, datum: &Datum) -> SqlResult<Bytes> {
        let pg_type = self.column_type.pg_type;
        match datum {
            Datum::Text(text) if !self.is_opaque => return Ok(Bytes::from_owner(TextBytes(text.clone()))),
            Datum::Bytea(bytes) if !self.is_opaque => return Ok(bytes.clone()),
            Datum::Other(bytes) if pg_type != PgType::Numeric && !pg_type.is_shown() => return Ok(bytes.clone()),
            _ => {}
        }

        let mut encoded = BytesMut::new();
        row::start(&mut encoded);
        push_field(self.id, self.column_type, self.is_opaque, datum, &mut encoded);
        let encoded = encoded.freeze();
        match row::Fields::new(StoredValue::Shared(&encoded))?.next_field()? {
            Some((_, Payload::Bytes(bytes))) => Ok(encoded.slice_ref(bytes)),
            _ => Err(SqlError::internal("a value of fixed length was to be stored beside its row")),
        }
    }
}

/// Lets chunks share the buffer of a text.
struct TextBytes(catalog::types::Text);

impl AsRef<[u8]> for TextBytes {
    fn as_ref(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

/// Appends the field of a value that is not NULL. `is_opaque` is [`ColumnType::is_opaque`].
pub(super) fn push_field(id: u32, column_type: ColumnType, is_opaque: bool, datum: &Datum, out: &mut impl ByteBuffer) {
    match (datum, column_type.pg_type) {
        _ if !is_opaque => row::push(id, datum, out),
        (Datum::Toasted(_), _) => row::push(id, datum, out),
        (Datum::Other(number), PgType::Numeric) => row::push_binary_numeric(id, number, out),
        (_, PgType::Numeric) => row::push_binary_numeric(id, &binary::stored(datum, column_type), out),
        (Datum::Other(_), pg_type) if !pg_type.is_shown() => row::push(id, datum, out),
        _ => row::push(id, &Datum::Other(binary::stored(datum, column_type)), out),
    }
}

/// A column's value while a row is decoded.
pub enum Cell<'a> {
    /// A value decoded from the key, or the default of a column that was added after the row was written.
    Datum(Datum),
    /// A field of the row's stored value, not yet converted to a datum.
    Field(Payload<'a>),
}

/// Encodes and decodes the rows of one version of a table. Rows are slices of datums in the descriptor's column order.
#[derive(Clone, Debug)]
pub struct TableCodec {
    storage_id: u64,
    columns: Vec<Column>,
    key: Vec<(usize, KeyColumn)>,
    shards: Shards,
    /// Positions of the columns that are decoded from the value, sorted by column id.
    by_id: Vec<usize>,
    /// Positions of the columns that are stored in the value, sorted by column id.
    stored_by_id: Vec<usize>,
}

impl TableCodec {
    /// Creates the codec of a table.
    pub fn new(table: &TableDescriptor) -> Self {
        let column = |(at, column): (usize, &catalog::ColumnDescriptor)| {
            let is_key = table.key.contains(&at);
            let in_key = is_key && is_decodable_from_key(column);
            let scale = column.column_type.precision_scale().map(|(_, scale)| scale);
            let column_type = column.column_type;
            let opaque = column.column_type.is_opaque();
            let missing = column.missing.as_ref().map_or(Ok(Datum::Null), |row| value_of(row, column_type));
            debug_assert!(missing.is_ok(), "it was written by the same codec");
            let missing = missing.unwrap_or_default();
            Column { id: column.id, column_type, scale, is_opaque: opaque, in_key, is_key, missing_value: missing }
        };
        let columns: Vec<Column> = table.columns.iter().enumerate().map(column).collect();

        let key = table.key.iter().map(|at| (*at, KeyColumn::of(&table.columns[*at]))).collect();
        let shards = Shards::new(table.hash_shards);

        // A key lacks the scale of a numeric. The modifier supplies it only until the column is widened to none.
        let is_stored = |at: &usize| !columns[*at].in_key || columns[*at].column_type.pg_type == PgType::Numeric;
        let mut stored_by_id = Vec::from_iter((0..columns.len()).filter(is_stored));
        stored_by_id.sort_by_key(|at| columns[*at].id);
        let by_id = stored_by_id.iter().copied().filter(|at| !columns[*at].in_key).collect();
        TableCodec { storage_id: table.storage_id, columns, key, shards, by_id, stored_by_id }
    }

    fn encode_key<'a>(&self, values: impl Iterator<Item = &'a Datum>, out: &mut impl ByteBuffer) -> SqlResult<()> {
        out.put_u64(proto::keyspace::table_word(SQL_KEYSPACE, self.storage_id));
        out.put_u32(PRIMARY_INDEX);
        for (value, (_, column)) in values.zip(&self.key) {
            key::encode(value, *column, out);
        }
        finish_key(out, self.shards, &self.key)
    }

    fn key_buffer(&self) -> BytesMut {
        BytesMut::with_capacity(PREFIX_LEN + self.key.len() * 9)
    }

    /// Encodes the key of a row, which must have no NULL in its key columns. Fails with 54000 if the key is too long.
    pub fn key(&self, row: &[Datum]) -> SqlResult<Bytes> {
        let mut out = self.key_buffer();
        self.encode_key(self.key.iter().map(|(at, _)| &row[*at]), &mut out).map(|()| out.freeze())
    }

    /// Like [`TableCodec::key`], but replaces the contents of `out`.
    pub fn key_into(&self, row: &[Datum], out: &mut Vec<u8>) -> SqlResult<()> {
        out.clear();
        self.encode_key(self.key.iter().map(|(at, _)| &row[*at]), out)
    }

    /// Encodes values of the leading key columns as a key, or as a key prefix if some are left out.
    pub fn key_of(&self, values: &[Datum]) -> SqlResult<Bytes> {
        let mut out = self.key_buffer();
        self.encode_key(values.iter(), &mut out).map(|()| out.freeze())
    }

    /// Encodes a row's columns without an `xmin`, so that equal rows give equal bytes.
    pub fn value(&self, row: &[Datum]) -> SqlResult<Bytes> {
        self.stamped_value(row, Xmin::FROZEN)
    }

    /// Encodes a row version with its values inline, however long. Fails for a value that its column's type cannot
    /// hold. Writers use [`TableCodec::stored_value`].
    pub fn stamped_value(&self, row: &[Datum], xmin: Xmin) -> SqlResult<Bytes> {
        let mut out = BytesMut::with_capacity(16 + row.iter().map(|datum| 8 + datum.heap_bytes()).sum::<usize>());
        self.encode_value(row, xmin, &mut out).map(|()| out.freeze())
    }

    /// Like [`TableCodec::stamped_value`], but replaces the contents of `out`.
    pub fn stamped_value_into(&self, row: &[Datum], xmin: Xmin, out: &mut Vec<u8>) -> SqlResult<()> {
        out.clear();
        self.encode_value(row, xmin, out)
    }

    /// Encodes the value to store for a row version, and returns what changes beside the row. `old` has the pointers
    /// of the version that it replaces, and `new_id` names each new long value.
    ///
    /// Fails like [`TableCodec::stamped_value`], with 54000 for a value above 1 GB, and with XX000 for a pointer datum
    /// that is not in `old`.
    pub fn stored_value(
        &self,
        row: &[Datum],
        xmin: Xmin,
        old: &Pointers,
        mut new_id: impl FnMut() -> ValueId,
    ) -> SqlResult<(Bytes, ToastWrites)> {
        let mut writes = ToastWrites::default();
        if old.is_empty() && is_short(row) {
            return Ok((self.stamped_value(row, xmin)?, writes));
        }

        let mut stored_row = row.to_vec();
        writes.freed_values.extend(old.iter().copied());
        for at in self.long_columns(row) {
            let column = &self.columns[at];
            let old_pointer = old.get(column.id);
            column.check(&row[at])?;

            let pointer = if matches!(row[at], Datum::Toasted(_)) {
                let kept_pointer = old_pointer.filter(|pointer| pointer.to_datum() == row[at]);
                *kept_pointer.ok_or_else(|| SqlError::internal("a row was to share a long value with another"))?
            } else {
                let bytes = column.field_bytes(&row[at])?;
                if let Some(pointer) = old.reusable_for(column.id, &bytes) {
                    *pointer
                } else {
                    let value = NewValue::new(new_id(), &bytes)?;
                    let pointer = value.pointer;
                    writes.new_values.push(value);
                    pointer
                }
            };
            writes.freed_values.retain(|freed| freed.id != pointer.id);
            stored_row[at] = pointer.to_datum();
        }
        Ok((self.stamped_value(&stored_row, xmin)?, writes))
    }

    /// Returns the positions of the values of `row` that lie beside it.
    fn long_columns(&self, row: &[Datum]) -> Vec<usize> {
        let is_key = |at: usize| self.key.iter().any(|(key_position, _)| *key_position == at);
        let mut largest_first = Vec::from_iter(self.by_id.iter().copied().filter(|at| !is_key(*at)));
        largest_first.sort_by_key(|at| std::cmp::Reverse(row[*at].heap_bytes()));

        let mut inline_bytes: usize = row.iter().map(Datum::heap_bytes).sum();
        let mut long_columns = Vec::new();
        for at in largest_first {
            let bytes = row[at].heap_bytes();
            let relieves_row = inline_bytes > MAX_INLINE_ROW_BYTES && bytes > 2 * POINTER_LEN;
            if bytes > MAX_INLINE_FIELD_BYTES || relieves_row {
                inline_bytes -= bytes - POINTER_LEN;
                long_columns.push(at);
            } else if matches!(row[at], Datum::Toasted(_)) {
                long_columns.push(at);
            }
        }
        long_columns
    }

    /// Like [`TableCodec::value`], for a row that was stored with these pointers. They stand for their values.
    pub fn value_with_pointers(&self, row: &[Datum], pointers: &Pointers) -> SqlResult<Bytes> {
        if pointers.is_empty() {
            return self.value(row);
        }

        let mut stored_row = row.to_vec();
        for (column, datum) in self.columns.iter().zip(&mut stored_row) {
            if let Some(pointer) = pointers.get(column.id) {
                *datum = pointer.to_datum();
            }
        }
        self.value(&stored_row)
    }

    fn encode_value(&self, row: &[Datum], xmin: Xmin, out: &mut impl ByteBuffer) -> SqlResult<()> {
        for (column, datum) in self.columns.iter().zip(row) {
            column.check(datum)?;
        }

        row::start(out);
        xmin.push(out);
        for at in &self.stored_by_id {
            let column = &self.columns[*at];
            if !row[*at].is_null() {
                push_field(column.id, column.column_type, column.is_opaque, &row[*at], out);
            } else if !column.missing_value.is_null() {
                row::push_null(column.id, out);
            }
        }
        Ok(())
    }

    /// Decodes all columns of a row. A long value that has not been fetched becomes a [`Datum::Toasted`].
    pub fn decode_keeping_pointers(&self, key: &[u8], value: &Bytes) -> SqlResult<Vec<Datum>> {
        let mut row = vec![Datum::Null; self.columns.len()];
        let stored = StoredValue::Shared(value);
        let put = |at: usize, cell: Cell<'_>| {
            row[at] = match cell {
                Cell::Datum(datum) => datum,
                Cell::Field(Payload::Pointer(pointer)) => Datum::Toasted(Bytes::copy_from_slice(pointer)),
                Cell::Field(payload) => stored.datum(payload, self.columns[at].column_type)?,
            };
            Ok(())
        };
        self.cells(key, stored, |_| true, put)?;
        Ok(row)
    }

    /// Decodes all columns of a row. Fails with XX000 if a long value has not been fetched ([`crate::toast`]).
    pub fn decode(&self, key: &[u8], value: &Bytes) -> SqlResult<Vec<Datum>> {
        let mut row = vec![Datum::Null; self.columns.len()];
        self.decode_into(key, StoredValue::Shared(value), None, &mut row)?;
        Ok(row)
    }

    /// Decodes the `wanted_columns` columns (`None`: all) into `row`, which must have one NULL datum for each column of
    /// the table. Other columns are left unchanged.
    pub fn decode_into(
        &self,
        key: &[u8],
        value: StoredValue<'_>,
        wanted_columns: Option<&[bool]>,
        row: &mut [Datum],
    ) -> SqlResult<()> {
        self.cells(
            key,
            value,
            |at| wanted_columns.is_none_or(|is_wanted| is_wanted[at]),
            |at, cell| {
                row[at] = match cell {
                    Cell::Datum(datum) => datum,
                    Cell::Field(payload) => value.datum(payload, self.columns[at].column_type)?,
                };
                Ok(())
            },
        )
    }

    /// Calls `put` at most once for each wanted column, with its position. Wanted columns that get no call are NULL.
    #[inline]
    pub fn cells<'a>(
        &self,
        key: &[u8],
        value: StoredValue<'a>,
        is_wanted: impl Fn(usize) -> bool,
        mut put: impl FnMut(usize, Cell<'a>) -> SqlResult<()>,
    ) -> SqlResult<()> {
        let is_from_key = |at: usize| is_wanted(at) && self.columns[at].in_key;
        if self.key.iter().any(|(at, _)| is_from_key(*at)) {
            self.decode_key_columns(key, is_from_key, |at, datum| put(at, Cell::Datum(datum)))?;
        }

        let mut fields = row::Fields::new(value)?;
        let mut field = fields.next_field()?;
        let read_count = self.by_id.iter().rposition(|at| is_wanted(*at)).map_or(0, |last| last + 1);
        for at in self.by_id[..read_count].iter().copied() {
            let column = &self.columns[at];
            while field.is_some_and(|(id, _)| id < column.id) {
                field = fields.next_field()?;
            }
            match field.filter(|(id, _)| *id == column.id) {
                _ if !is_wanted(at) => {}
                Some((_, payload)) => put(at, Cell::Field(payload))?,
                // Only the catalog tells that a key holds all of a user-defined value, and a store has no catalog.
                None if column.is_key => {
                    self.decode_key_columns(key, |other| other == at, |at, datum| put(at, Cell::Datum(datum)))?;
                }
                None if column.missing_value.is_null() => {}
                None => put(at, Cell::Datum(column.missing_value.clone()))?,
            }
        }
        Ok(())
    }

    /// Decodes a key into a row in which all non-key columns are NULL.
    pub fn decode_key(&self, key: &[u8]) -> SqlResult<Vec<Datum>> {
        let mut row = vec![Datum::Null; self.columns.len()];
        self.decode_key_columns(
            key,
            |_| true,
            |at, datum| {
                row[at] = datum;
                Ok(())
            },
        )?;
        Ok(row)
    }

    fn decode_key_columns(
        &self,
        key: &[u8],
        is_wanted: impl Fn(usize) -> bool,
        mut put: impl FnMut(usize, Datum) -> SqlResult<()>,
    ) -> SqlResult<()> {
        let mut rest = self.shards.values_in(key);
        for (at, column) in &self.key {
            let datum = key::decode(&mut rest, *column)?;
            if is_wanted(*at) {
                put(*at, self.restore_scale(*at, datum)?)?;
            }
        }
        Ok(())
    }

    /// Restores the declared scale of a numeric, because keys store numerics without trailing zeros.
    fn restore_scale(&self, at: usize, datum: Datum) -> SqlResult<Datum> {
        match (datum, self.columns[at].scale) {
            (Datum::Numeric(value), Some(scale)) => value.rescale(scale).map(Datum::Numeric),
            (datum, _) => Ok(datum),
        }
    }
}

/// Returns whether a row is so short that it has no long value, and no pointer to one.
#[inline]
pub fn is_short(row: &[Datum]) -> bool {
    let weight = |datum: &Datum| match datum {
        Datum::Toasted(_) => MAX_INLINE_FIELD_BYTES + 1,
        _ => datum.heap_bytes(),
    };
    row.iter().map(weight).sum::<usize>() <= MAX_INLINE_FIELD_BYTES
}

/// Whether this column's values can be decoded exactly from a key. That is not possible if distinguishable values have
/// the same key encoding, as −0 and 0 do.
pub(super) fn is_decodable_from_key(column: &ColumnDescriptor) -> bool {
    let column_type = column.column_type;
    !matches!(column_type.pg_type, PgType::Float4 | PgType::Float8)
        && !KeyColumn::of(column).merges_texts()
        && column_type != PgType::Bpchar.plain()
        && (!column_type.is_opaque() || pg::keys::is_bytewise(column_type.pg_type.oid()))
}

/// Encodes a value as a row that has only this column.
pub fn alone(column: &ColumnDescriptor, value: &Datum) -> Bytes {
    let mut out = BytesMut::new();
    row::start(&mut out);
    if !value.is_null() {
        push_field(column.id, column.column_type, column.column_type.is_opaque(), value, &mut out);
    }
    out.freeze()
}

/// Decodes the value from a one-column row that [`alone`] has encoded.
pub fn value_of(row: &Bytes, column_type: ColumnType) -> SqlResult<Datum> {
    let field = row::Fields::new(StoredValue::Shared(row))?.next_field()?;
    field.map_or(Ok(Datum::Null), |(_, payload)| StoredValue::Shared(row).datum(payload, column_type))
}

/// Fails with 54000 if the key is too long.
pub(super) fn check_key_length(key: &[u8]) -> SqlResult<()> {
    if key.len() > key::MAX_KEY_BYTES {
        sql_bail!(PROGRAM_LIMIT_EXCEEDED, "key is too long: size {}, maximum size {}", key.len(), key::MAX_KEY_BYTES);
    }
    Ok(())
}
