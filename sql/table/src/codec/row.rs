//! The encoding of a row's non-key columns as a kv value. Pure logic, without I/O.
//!
//! ```text
//!   value   version u8 ‖ field*                fields in the order of column ids; NULL: no field
//!   field   (column id << 3 | kind) varint ‖ payload
//!   kind 0  varint, zigzag       booleans, integers, dates, timestamps, oid
//!   kind 1  8 bytes LE           double precision
//!   kind 2  length varint ‖ …    text, bytea, uuid, numeric, opaque values
//!   kind 3  –                    explicit NULL, in a column where an absent field means the ADD COLUMN default
//!   kind 4  pointer              a long value, which lies beside the row (see toast.rs)
//!   kind 5  4 bytes LE           real
//!   kind 6  pointer ‖ value      a long value that has been fetched; never stored
//! ```
//!
//! The version is 1, or 2 if a field is of kind 4 or 6. So other rows pay one comparison for long values.
//!
//! A numeric is `scale u8 ‖ mantissa, least two's complement BE` if a [`Decimal`] can hold it, and otherwise
//! `FE ‖ PostgreSQL's binary form`. Its column's modifier plays no part, so a wider column takes the rows as they are.
//!
//! A field's length is known without its column's type, so the fields of dropped columns can be skipped.
//!
//! The field with id 0, of kind 5, holds the row's [`super::Xmin`].

use bytes::Bytes;
use catalog::{
    error::{SqlError, SqlResult, sql_error},
    types::{
        ColumnType, Datum, Decimal, PgType, Text,
        binary::{self, BinaryNumeric},
    },
};

use super::{
    ByteBuffer,
    toast::{POINTER_LEN, Pointer},
};

/// The format version, which is the first byte of a stored row without long values.
pub const VERSION: u8 = 1;
/// The first byte of a row that has a pointer to a long value.
pub(super) const VERSION_WITH_POINTERS: u8 = 2;
/// The id of the field that holds `xmin`. Only the hidden row id has this column id, and it is always in the key.
pub(super) const XMIN_FIELD: u32 = 0;

const VARINT: u64 = 0;
const FIXED_64: u64 = 1;
const LENGTH: u64 = 2;
const NULL: u64 = 3;
const POINTER: u64 = 4;
const FIXED_32: u64 = 5;
const FETCHED: u64 = 6;
/// The first byte of a numeric that no [`Decimal`] can hold. It is no valid scale.
const WIDE_NUMERIC: u8 = 0xfe;

fn corrupt(description: &str) -> SqlError {
    sql_error!(DATA_CORRUPTED, "a row does not decode: {description}")
}

fn put_varint(mut value: u64, out: &mut impl ByteBuffer) {
    while value >= 0x80 {
        out.put_u8(value as u8 | 0x80);
        value >>= 7;
    }
    out.put_u8(value as u8);
}

fn zigzag(value: i64) -> u64 {
    (value << 1 ^ value >> 63) as u64
}

fn unzigzag(value: u64) -> i64 {
    (value >> 1) as i64 ^ -((value & 1) as i64)
}

/// Returns whether a row has long values, fetched or not.
#[inline]
pub fn has_pointers(value: &[u8]) -> bool {
    value.first() == Some(&VERSION_WITH_POINTERS)
}

/// Starts encoding a row's value, by writing the format version byte.
pub fn start(out: &mut impl ByteBuffer) {
    out.put_u8(VERSION);
}

/// Appends one column's field to an encoded row. Calls must come in ascending order of `column_id`. A NULL appends
/// nothing.
pub fn push<B: ByteBuffer>(column_id: u32, datum: &Datum, out: &mut B) {
    let tag = |kind: u64, out: &mut B| put_varint(u64::from(column_id) << 3 | kind, out);
    let bytes = |bytes: &[u8], out: &mut B| {
        tag(LENGTH, out);
        put_varint(bytes.len() as u64, out);
        out.put_slice(bytes);
    };

    let varint = match datum {
        Datum::Null => return,
        Datum::Bool(v) => i64::from(*v),
        Datum::Int2(v) => i64::from(*v),
        Datum::Int4(v) | Datum::Date(v) => i64::from(*v),
        Datum::Int8(v) | Datum::Timestamp(v) | Datum::TimestampTz(v) => *v,
        Datum::Oid(v) => i64::from(*v),
        Datum::Float4(v) => {
            tag(FIXED_32, out);
            return out.put_f32_le(*v);
        }
        Datum::Float8(v) => {
            tag(FIXED_64, out);
            return out.put_f64_le(*v);
        }
        Datum::Text(v) => return bytes(v.as_bytes(), out),
        Datum::Bytea(v) | Datum::Other(v) => return bytes(v, out),
        Datum::Uuid(v) => return bytes(v, out),
        Datum::Toasted(pointer) => {
            out[0] = VERSION_WITH_POINTERS;
            tag(POINTER, out);
            return out.put_slice(pointer);
        }
        Datum::Numeric(v) => {
            let mantissa = v.mantissa().to_be_bytes();
            let sign = if v.mantissa() < 0 { 0xff } else { 0 };
            let skip = mantissa.iter().take_while(|byte| **byte == sign).count();
            // Shorten the two's complement mantissa by its leading 0x00 or 0xFF bytes. Keep the last of them if the
            // sign would otherwise be lost.
            let skip = if skip > 0 && (skip == 16 || mantissa[skip] >> 7 != sign >> 7) { skip - 1 } else { skip };

            let mut packed = [0; 17];
            packed[0] = v.scale();
            packed[1..17 - skip].copy_from_slice(&mantissa[skip..]);
            return bytes(&packed[..17 - skip], out);
        }
    };

    tag(VARINT, out);
    put_varint(zigzag(varint), out);
}

/// Like [`push`], for a numeric in PostgreSQL's binary form.
pub(super) fn push_binary_numeric(column_id: u32, binary: &[u8], out: &mut impl ByteBuffer) {
    match BinaryNumeric::read(binary).and_then(|number| number.to_decimal()) {
        Some(decimal) => push(column_id, &Datum::Numeric(decimal), out),
        None => push(column_id, &Datum::Other([&[WIDE_NUMERIC], binary].concat().into()), out),
    }
}

/// Appends the start of a fetched long value's field. The value's bytes must follow.
pub(crate) fn start_fetched(column_id: u32, pointer: &[u8; POINTER_LEN], out: &mut impl ByteBuffer) {
    put_varint(u64::from(column_id) << 3 | FETCHED, out);
    out.put_slice(pointer);
}

/// Appends the field that holds the row's `xmin`.
pub(super) fn push_xmin(xmin: u32, out: &mut impl ByteBuffer) {
    put_varint(u64::from(XMIN_FIELD) << 3 | FIXED_32, out);
    out.put_u32_le(xmin);
}

/// Appends an explicit NULL, for a column in which an absent field means the ADD COLUMN default.
pub fn push_null(column_id: u32, out: &mut impl ByteBuffer) {
    put_varint(u64::from(column_id) << 3 | NULL, out);
}

/// A field's payload, before its column's type is known.
#[derive(Clone, Copy, Debug)]
pub enum Payload<'a> {
    /// An explicit NULL. Its field kind, the type tag in the stored row, is 3.
    Null,
    /// A zigzag-encoded varint. Its field kind, the type tag in the stored row, is 0.
    Varint(i64),
    /// Eight little-endian bytes. Their field kind, the type tag in the stored row, is 1.
    Fixed64([u8; 8]),
    /// Four little-endian bytes. Their field kind, the type tag in the stored row, is 5.
    Fixed32([u8; 4]),
    /// Length-prefixed bytes. Their field kind, the type tag in the stored row, is 2.
    Bytes(&'a [u8]),
    /// The [`Pointer`] to a long value that has not been fetched. Its field kind is 4.
    Pointer(&'a [u8; POINTER_LEN]),
}

/// A field as the row has it.
pub(crate) struct RawField<'a> {
    pub column_id: u32,
    /// The whole field, with its tag.
    pub encoded: &'a [u8],
    /// The pointer, if the field is a long value.
    pub pointer: Option<&'a [u8; POINTER_LEN]>,
    pub payload: Payload<'a>,
}

/// The encoded bytes of a stored row, either in a shareable buffer or borrowed.
#[derive(Clone, Copy)]
pub enum StoredValue<'a> {
    /// A reference-counted buffer. Decoded variable-length fields share it instead of being copied.
    Shared(&'a Bytes),
    /// Borrowed bytes. Variable-length fields are copied when they are decoded.
    Lent(&'a [u8]),
}

impl<'a> StoredValue<'a> {
    fn bytes(self) -> &'a [u8] {
        match self {
            StoredValue::Shared(buffer) => buffer,
            StoredValue::Lent(value) => value,
        }
    }

    fn to_owned_field(self, field: &[u8]) -> Bytes {
        match self {
            StoredValue::Shared(buffer) => buffer.slice_ref(field),
            StoredValue::Lent(_) => Bytes::copy_from_slice(field),
        }
    }

    /// Converts one of the value's fields to a datum of its column's type.
    pub fn datum(self, payload: Payload<'_>, column_type: ColumnType) -> SqlResult<Datum> {
        let pg_type = column_type.pg_type;
        let wrong = || corrupt(&format!("a field is no {}", pg_type.sql_name()));
        Ok(match (pg_type, payload) {
            (_, Payload::Null) => Datum::Null,
            (_, Payload::Pointer(_)) => return Err(SqlError::internal("a long value was read before it was fetched")),
            (PgType::Numeric, Payload::Bytes([WIDE_NUMERIC, wide @ ..])) => Datum::Other(self.to_owned_field(wide)),
            (PgType::Numeric, Payload::Bytes(v)) => {
                let number = Datum::Numeric(unpack(v).ok_or_else(wrong)?);
                if column_type.is_opaque() { Datum::Other(binary::stored(&number, column_type)) } else { number }
            }
            (_, Payload::Bytes(v)) if column_type.is_opaque() => Datum::Other(self.to_owned_field(v)),
            (PgType::Bool, Payload::Varint(v)) => Datum::Bool(v != 0),
            (PgType::Int2, Payload::Varint(v)) => Datum::Int2(v.try_into().map_err(|_| wrong())?),
            (PgType::Int4, Payload::Varint(v)) => Datum::Int4(v.try_into().map_err(|_| wrong())?),
            (PgType::Int8, Payload::Varint(v)) => Datum::Int8(v),
            (PgType::Date, Payload::Varint(v)) => Datum::Date(v.try_into().map_err(|_| wrong())?),
            (PgType::Timestamp, Payload::Varint(v)) => Datum::Timestamp(v),
            (PgType::TimestampTz, Payload::Varint(v)) => Datum::TimestampTz(v),
            (PgType::Oid | PgType::Regclass | PgType::Regtype, Payload::Varint(v)) => {
                Datum::Oid(v.try_into().map_err(|_| wrong())?)
            }
            (PgType::Float8, Payload::Fixed64(v)) => Datum::Float8(f64::from_le_bytes(v)),
            (PgType::Float4, Payload::Fixed32(v)) => Datum::Float4(f32::from_le_bytes(v)),
            (PgType::Uuid, Payload::Bytes(v)) => Datum::Uuid(v.try_into().map_err(|_| wrong())?),
            (PgType::Bytea, Payload::Bytes(v)) => Datum::Bytea(self.to_owned_field(v)),
            (text, Payload::Bytes(v)) if text.is_text() => {
                Datum::Text(Text::from_utf8(self.to_owned_field(v)).map_err(|_| wrong())?)
            }
            _ => return Err(wrong()),
        })
    }
}

/// Reads the fields (column values) of a stored row one after another.
pub struct Fields<'a> {
    rest: &'a [u8],
}

impl<'a> Fields<'a> {
    /// Starts reading a value. Fails with XX001 if it is empty or has an unknown format version.
    pub fn new(stored: StoredValue<'a>) -> SqlResult<Self> {
        match stored.bytes().split_first() {
            Some((&(VERSION | VERSION_WITH_POINTERS), rest)) => Ok(Fields { rest }),
            Some((other, _)) => Err(corrupt(&format!("its format is {other}, this build knows {VERSION}"))),
            None => Err(corrupt("it is empty")),
        }
    }

    /// The column id and the payload of the next field; `None` at the end.
    #[inline]
    pub fn next_field(&mut self) -> SqlResult<Option<(u32, Payload<'a>)>> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        self.field().map(Some).ok_or_else(|| corrupt("a field ends early, or is of an unknown kind"))
    }

    /// Like [`Fields::next_field`], for code that moves fields without decoding them.
    pub(crate) fn next_raw_field(&mut self) -> SqlResult<Option<RawField<'a>>> {
        let start = self.rest;
        let Some((column_id, payload)) = self.next_field()? else { return Ok(None) };
        let encoded = &start[..start.len() - self.rest.len()];

        let mut after_tag = Fields { rest: encoded };
        let is_long = after_tag.varint().is_some_and(|tag| matches!(tag & 7, POINTER | FETCHED));
        let pointer = after_tag.rest.first_chunk().filter(|_| is_long);
        Ok(Some(RawField { column_id, encoded, pointer, payload }))
    }

    #[inline]
    fn field(&mut self) -> Option<(u32, Payload<'a>)> {
        let tag = self.varint()?;
        let payload = match tag & 7 {
            NULL => Payload::Null,
            VARINT => Payload::Varint(unzigzag(self.varint()?)),
            FIXED_64 => Payload::Fixed64(self.rest.split_off(..8)?.try_into().ok()?),
            FIXED_32 => Payload::Fixed32(self.rest.split_off(..4)?.try_into().ok()?),
            LENGTH => {
                let len = usize::try_from(self.varint()?).ok()?;
                Payload::Bytes(self.rest.split_off(..len)?)
            }
            POINTER => Payload::Pointer(self.rest.split_off(..POINTER_LEN)?.try_into().ok()?),
            FETCHED => {
                let pointer = Pointer::decode(self.rest.split_off(..POINTER_LEN)?.try_into().ok()?);
                Payload::Bytes(self.rest.split_off(..pointer.size as usize)?)
            }
            _ => return None,
        };
        Some((u32::try_from(tag >> 3).ok()?, payload))
    }

    #[inline]
    fn varint(&mut self) -> Option<u64> {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let byte = *self.rest.split_off_first()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }
}

/// Decodes the payload of a numeric field. Returns `None` if it is corrupt, or if no [`Decimal`] can hold it.
#[inline]
pub fn unpack(bytes: &[u8]) -> Option<Decimal> {
    let (scale, mantissa) = bytes.split_first()?;
    if *scale == Decimal::NAN.scale() {
        return Some(Decimal::NAN);
    }
    let (first, rest) = mantissa.split_first().filter(|_| mantissa.len() <= 16)?;
    Decimal::new(rest.iter().fold(i128::from(first.cast_signed()), |all, byte| all << 8 | i128::from(*byte)), *scale)
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn values_come_back() {
        let numeric = |text: &str| Datum::Numeric(Decimal::parse(text).unwrap());
        let row = [
            (1, PgType::Int4, Datum::Int4(-5)),
            (2, PgType::Text, Datum::text("héllo")),
            (4, PgType::Float8, Datum::Float8(1.5)),
            (5, PgType::Numeric, numeric("-128")),
            (6, PgType::Numeric, numeric("0.00")),
            (7, PgType::Numeric, numeric("255")),
            (8, PgType::Numeric, numeric("NaN")),
            (9, PgType::Numeric, numeric("-99999999999999999999999999999999999999")),
            (10, PgType::Uuid, Datum::Uuid([9; 16])),
            (900, PgType::TimestampTz, Datum::TimestampTz(i64::MIN)),
        ];

        let mut out = BytesMut::new();
        start(&mut out);
        for (id, _, datum) in &row {
            push(*id, datum, &mut out);
        }
        push(901, &Datum::Null, &mut out);
        let value = out.freeze();

        let mut fields = Fields::new(StoredValue::Shared(&value)).unwrap();
        for (id, pg_type, datum) in row {
            let (column_id, payload) = fields.next_field().unwrap().unwrap();
            // Give numerics a precision. Without one, they would be decoded to PostgreSQL's binary format.
            let column_type = ColumnType { pg_type, type_mod: (38 << 16) + 4 };
            assert_eq!((column_id, StoredValue::Shared(&value).datum(payload, column_type).unwrap()), (id, datum));
        }
        assert!(fields.next_field().unwrap().is_none());
    }

    proptest! {
        #[test]
        fn random_bytes_never_panic(mut bytes: Vec<u8>, kind in 0usize..20) {
            bytes.insert(0, VERSION);
            let value = Bytes::from(bytes);
            let mut fields = Fields::new(StoredValue::Shared(&value)).unwrap();
            while let Ok(Some((_, payload))) = fields.next_field() {
                let column_type = ColumnType { pg_type: catalog::types::TYPES[kind].pg_type, type_mod: (38 << 16) + 4 };
                if StoredValue::Shared(&value).datum(payload, column_type).is_err() {
                    break;
                }
            }
        }
    }
}
