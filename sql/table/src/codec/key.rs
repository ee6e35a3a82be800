//! Order-preserving, prefix-free encodings of key columns. Pure logic, without I/O.
//!
//! ```text
//!   boolean                  1 byte, 0 or 1
//!   integers, dates, times   big endian, the sign bit flipped                       2, 4 or 8 bytes
//!   floats                   IEEE bits; negative: all flipped, others: sign flipped; −0 is 0, NaN the greatest
//!   uuid, oid                as they are, big endian
//!   text, bytea              bytes with 00 → 00 FF, then 00 01                       ("a" < "a\0" < "ab")
//!   numeric                  the same under every modifier                           (see numeric_key.rs)
//!   opaque types             as bytea: the sort key, which may be empty (`pg::eval::key_prefix`); then
//!                            as bytea: the stored form of the canonical value (1 for 1.00, citext in lower case)
//!   nullable column          one byte before it: 01 value, 02 NULL (NULLS LAST); NULLS FIRST: 00 NULL
//!   DESC                     all bytes of the value flipped
//! ```
//!
//! Text under a collation with a locale is encoded as the `bytea` of [`Collator::key`]. `character` is encoded without
//! trailing blanks, as PostgreSQL compares it.

use bytes::{BufMut, Bytes, BytesMut};
use catalog::{
    ColumnDescriptor,
    error::{SqlError, SqlResult, sql_error},
    types::{
        Datum, PgType, Text,
        binary::{self, BinaryNumeric},
    },
};

use pg::{collation::Collator, interrupt::shielded};
use proto::wire::KeyField;

use super::{ByteBuffer, numeric_key};

/// Maximum length of an encoded key, in bytes. Keys are also stored in locks, region boundaries and routing tables.
pub const MAX_KEY_BYTES: usize = 8 * 1024;

const NULL_FIRST: u8 = 0x00;
const NOT_NULL: u8 = 0x01;
const NULL_LAST: u8 = 0x02;
const ESCAPED: u8 = 0xff;
const TERMINATOR: u8 = 0x01;

/// How a column is encoded in a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyColumn {
    /// The column's type.
    pub pg_type: PgType,
    /// Whether the column may be NULL, which costs one byte.
    pub nullable: bool,
    /// Whether the column sorts in descending order.
    pub descending: bool,
    /// Whether NULLs sort before all values.
    pub nulls_first: bool,
    /// The order of texts, unless it is that of their bytes.
    pub collator: Option<Collator>,
}

impl KeyColumn {
    /// Describes the encoding of a primary key column, which is ascending and never NULL.
    pub fn primary(pg_type: PgType) -> Self {
        KeyColumn { pg_type, nullable: false, descending: false, nulls_first: false, collator: None }
    }
    /// Returns the encoding of a table's column as part of a primary key: ascending and never NULL.
    pub fn of(column: &ColumnDescriptor) -> Self {
        KeyColumn { collator: column.collator, ..KeyColumn::primary(column.column_type.pg_type) }
    }
    /// Whether the encoding drops a value's trailing blanks.
    pub fn trims_blanks(self) -> bool {
        self.pg_type == PgType::Bpchar
    }
    /// Whether each encoded value is preceded by an order-preserving sort key. This applies to types without their own
    /// `Datum` variant.
    pub fn has_prefix(self) -> bool {
        !self.pg_type.is_known() && self.collator.is_none()
    }
    /// Whether texts with different bytes may have the same encoding, from which they then cannot be decoded.
    pub fn merges_texts(self) -> bool {
        self.collator.is_some_and(|collator| !collator.is_deterministic())
    }
    /// Appends this nullable column's not-NULL marker to `prefix`, the encoding of the preceding key columns. The
    /// result is the prefix of the keys in which this column has a value.
    pub fn values_behind(self, prefix: &[u8]) -> Bytes {
        let mut out = BytesMut::from(prefix);
        out.put_u8(NOT_NULL);
        out.freeze()
    }
    /// Describes how a store finds the end of this nullable column in a key, as [`skip`] does. Returns `None` for a
    /// `numeric`, which has neither a fixed width nor a terminator that occurs only at its end.
    pub(super) fn key_field(self) -> Option<KeyField> {
        let field = KeyField { value_marker: NOT_NULL.into(), ..KeyField::default() };
        if self.has_terminator() {
            let terminator = Bytes::from_static(terminator(self.descending));
            return Some(KeyField { terminator, terminator_count: 1 + u32::from(self.has_prefix()), ..field });
        }

        let width = match self.pg_type {
            PgType::Bool => 1,
            PgType::Int2 => 2,
            PgType::Int4 | PgType::Date | PgType::Float4 | PgType::Oid | PgType::Regclass | PgType::Regtype => 4,
            PgType::Int8 | PgType::Timestamp | PgType::TimestampTz | PgType::Float8 => 8,
            PgType::Uuid => 16,
            _ => return None,
        };
        Some(KeyField { width, ..field })
    }
    fn has_terminator(self) -> bool {
        self.pg_type.is_text() || self.pg_type == PgType::Bytea || !self.pg_type.is_known()
    }
}

/// Returns whether a datum of one type is also a datum of the other, with the same key encoding.
pub fn has_same_form(one: PgType, other: PgType) -> bool {
    let is_text = |pg_type: PgType| matches!(pg_type, PgType::Text | PgType::Varchar);
    one == other || (is_text(one) && is_text(other))
}

/// Returns the first key after all keys that start with `prefix`, or an empty key if there is none.
pub fn prefix_end(prefix: &[u8]) -> Bytes {
    let mut end = BytesMut::from(prefix);
    while let Some(last) = end.last_mut() {
        if *last < u8::MAX {
            *last += 1;
            return end.freeze();
        }
        end.truncate(end.len() - 1);
    }
    Bytes::new()
}

fn corrupt() -> SqlError {
    sql_error!(DATA_CORRUPTED, "a key does not decode by its table's descriptor")
}

/// Appends a column's value to a key. The datum must be of the column's type, and may be NULL only if the column is
/// nullable.
pub fn encode(datum: &Datum, column: KeyColumn, out: &mut impl ByteBuffer) {
    if column.nullable {
        let null = if column.nulls_first { NULL_FIRST } else { NULL_LAST };
        out.put_u8(if datum.is_null() { null } else { NOT_NULL });
    }

    let start = out.len();
    match datum {
        _ if let Some(collator) = column.collator => encode_collated(datum, collator, column.trims_blanks(), out),
        Datum::Text(text) if column.trims_blanks() => encode_bytes(text.as_str().trim_end_matches(' ').as_bytes(), out),
        Datum::Other(bytes) | Datum::Bytea(bytes)
            if column.pg_type == PgType::Numeric
                && let Some(number) = BinaryNumeric::read(bytes) =>
        {
            numeric_key::encode_binary(&number, out);
        }
        _ if column.pg_type.is_known() || datum.is_null() => encode_value(datum, out),
        _ => encode_opaque(datum, column, out),
    }

    if column.descending {
        for byte in &mut out[start..] {
            *byte = !*byte;
        }
    }
}

/// Encodes a text, or a value of a domain over text. A `bytea` is taken for a finished [`Collator::key`].
fn encode_collated(datum: &Datum, collator: Collator, trims_blanks: bool, out: &mut impl ByteBuffer) {
    let text = match datum {
        Datum::Text(text) => text.as_str().into(),
        Datum::Other(bytes) => String::from_utf8_lossy(bytes),
        _ => return encode_value(datum, out),
    };
    encode_bytes(&collator.key(if trims_blanks { text.trim_end_matches(' ') } else { &text }), out);
}

/// Undoes [`encode_collated`]. Returns the [`Collator::key`] as a `bytea` if it does not contain the text.
fn decode_collated(key: Vec<u8>, column: KeyColumn) -> SqlResult<Datum> {
    if column.merges_texts() {
        return Ok(Datum::Bytea(key.into()));
    }
    let text = Bytes::copy_from_slice(Collator::text_in(&key).ok_or_else(corrupt)?);
    Ok(if column.pg_type.is_known() {
        Datum::Text(Text::from_utf8(text).map_err(|_| corrupt())?)
    } else {
        Datum::Other(text)
    })
}

/// Encodes a value of an opaque type (one kept in PostgreSQL's binary form) canonically, so that equal values get equal
/// bytes.
fn encode_opaque(datum: &Datum, column: KeyColumn, out: &mut impl ByteBuffer) {
    let oid = column.pg_type.oid();
    let bytes = binary::stored(datum, column.pg_type.plain());
    if column.has_prefix() {
        encode_bytes(&pg::eval::key_prefix(oid, &bytes), out);
    }

    // Bytes that are not a valid value of the type have no canonical form, and are encoded unchanged. An interrupt must
    // not pass for that.
    let canonical = if pg::keys::is_bytewise(oid) { None } else { shielded(|| pg::keys::canonical(oid, &bytes)).ok() };
    encode_bytes(canonical.as_deref().unwrap_or(&bytes), out);
}

fn encode_value(datum: &Datum, out: &mut impl ByteBuffer) {
    match datum {
        // The caller has written the NULL marker, and nothing follows it.
        Datum::Null => {}
        // This encoding supports only equality: its order is not PostgreSQL's.
        Datum::Other(v) | Datum::Toasted(v) => encode_bytes(v, out),
        Datum::Bool(v) => out.put_u8(u8::from(*v)),
        Datum::Int2(v) => out.put_u16(*v as u16 ^ 1 << 15),
        Datum::Int4(v) | Datum::Date(v) => out.put_u32(*v as u32 ^ 1 << 31),
        Datum::Int8(v) | Datum::Timestamp(v) | Datum::TimestampTz(v) => out.put_u64(*v as u64 ^ 1 << 63),
        Datum::Float4(v) => {
            let bits = if v.is_nan() { f32::NAN.to_bits() & !(1 << 31) } else { (v + 0.0).to_bits() };
            out.put_u32(if bits >> 31 == 1 { !bits } else { bits | 1 << 31 });
        }
        Datum::Float8(v) => {
            let bits = if v.is_nan() { f64::NAN.to_bits() & !(1 << 63) } else { (v + 0.0).to_bits() };
            out.put_u64(if bits >> 63 == 1 { !bits } else { bits | 1 << 63 });
        }
        Datum::Oid(v) => out.put_u32(*v),
        Datum::Uuid(v) => out.put_slice(v),
        Datum::Text(v) => encode_bytes(v.as_bytes(), out),
        Datum::Bytea(v) => encode_bytes(v, out),
        Datum::Numeric(v) => numeric_key::encode_decimal(v, out),
    }
}

fn encode_bytes(bytes: &[u8], out: &mut impl ByteBuffer) {
    let mut rest = bytes;
    while let Some(at) = rest.iter().position(|byte| *byte == 0) {
        out.put_slice(&rest[..=at]);
        out.put_u8(ESCAPED);
        rest = &rest[at + 1..];
    }
    out.put_slice(rest);
    out.put_slice(&[0, TERMINATOR]);
}

/// Decodes one column from the front of `key`, and advances `key`. Fails with XX001 if the bytes are not valid for the
/// column.
#[inline]
pub fn decode(key: &mut &[u8], column: KeyColumn) -> SqlResult<Datum> {
    if column.nullable {
        match take(key, 1)?[0] {
            NOT_NULL => {}
            NULL_FIRST | NULL_LAST => return Ok(Datum::Null),
            _ => return Err(corrupt()),
        }
    }

    let flip = if column.descending { 0xff } else { 0 };
    Ok(match column.pg_type {
        PgType::Bool => Datum::Bool(take_array::<1>(key, flip)?[0] != 0),
        PgType::Int2 => Datum::Int2((u16::from_be_bytes(take_array(key, flip)?) ^ 1 << 15) as i16),
        PgType::Int4 => Datum::Int4((u32::from_be_bytes(take_array(key, flip)?) ^ 1 << 31) as i32),
        PgType::Date => Datum::Date((u32::from_be_bytes(take_array(key, flip)?) ^ 1 << 31) as i32),
        PgType::Int8 => Datum::Int8((u64::from_be_bytes(take_array(key, flip)?) ^ 1 << 63) as i64),
        PgType::Timestamp => Datum::Timestamp((u64::from_be_bytes(take_array(key, flip)?) ^ 1 << 63) as i64),
        PgType::TimestampTz => Datum::TimestampTz((u64::from_be_bytes(take_array(key, flip)?) ^ 1 << 63) as i64),
        PgType::Float4 => {
            let bits = u32::from_be_bytes(take_array(key, flip)?);
            Datum::Float4(f32::from_bits(if bits >> 31 == 1 { bits ^ 1 << 31 } else { !bits }))
        }
        PgType::Float8 => {
            let bits = u64::from_be_bytes(take_array(key, flip)?);
            Datum::Float8(f64::from_bits(if bits >> 63 == 1 { bits ^ 1 << 63 } else { !bits }))
        }
        PgType::Oid | PgType::Regclass | PgType::Regtype => Datum::Oid(u32::from_be_bytes(take_array(key, flip)?)),
        PgType::Uuid => Datum::Uuid(take_array(key, flip)?),
        PgType::Numeric => numeric_key::decode(key, flip).ok_or_else(corrupt)?,
        PgType::Bytea => Datum::Bytea(Bytes::from(decode_bytes(key, flip)?)),
        PgType::Void => Datum::Null,
        _ if column.collator.is_some() => decode_collated(decode_bytes(key, flip)?, column)?,
        opaque if !opaque.is_known() => {
            if column.has_prefix() {
                skip_bytes(key, column.descending)?;
            }
            Datum::Other(Bytes::from(decode_bytes(key, flip)?))
        }
        _ => Datum::Text(Text::from_utf8(Bytes::from(decode_bytes(key, flip)?)).map_err(|_| corrupt())?),
    })
}

/// Advances `key` past one column, like [`decode`] but without copying a text.
pub fn skip(key: &mut &[u8], column: KeyColumn) -> SqlResult<()> {
    if !column.has_terminator() || (column.nullable && key.first() != Some(&NOT_NULL)) {
        return decode(key, column).map(drop);
    }
    take(key, column.nullable.into())?;
    if column.has_prefix() {
        skip_bytes(key, column.descending)?;
    }
    skip_bytes(key, column.descending)
}

/// Returns the bytes that end an encoded text or `bytea`.
fn terminator(descending: bool) -> &'static [u8; 2] {
    if descending { &[!0, !TERMINATOR] } else { &[0, TERMINATOR] }
}

fn skip_bytes(key: &mut &[u8], descending: bool) -> SqlResult<()> {
    let end = *terminator(descending);
    let at = key.windows(2).position(|pair| pair == end).ok_or_else(corrupt)?;
    take(key, at + 2).map(drop)
}

fn take<'a>(key: &mut &'a [u8], len: usize) -> SqlResult<&'a [u8]> {
    let (prefix, rest) = key.split_at_checked(len).ok_or_else(corrupt)?;
    *key = rest;
    Ok(prefix)
}

fn take_array<const N: usize>(key: &mut &[u8], flip: u8) -> SqlResult<[u8; N]> {
    let mut bytes: [u8; N] = take(key, N)?.try_into().expect("N bytes were taken");
    bytes.iter_mut().for_each(|byte| *byte ^= flip);
    Ok(bytes)
}

fn decode_bytes(key: &mut &[u8], flip: u8) -> SqlResult<Vec<u8>> {
    let mut out = Vec::with_capacity(key.len());
    loop {
        let at = key.iter().position(|byte| byte ^ flip == 0).ok_or_else(corrupt)?;
        out.extend(take(key, at)?.iter().map(|byte| byte ^ flip));
        match take(key, 2)?[1] ^ flip {
            ESCAPED => out.push(0),
            TERMINATOR => return Ok(out),
            _ => return Err(corrupt()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cmp::Ordering;

    use catalog::types::Decimal;
    use proptest::prelude::*;

    use super::*;

    fn numeric() -> BoxedStrategy<Datum> {
        (any::<i64>(), 0u8..30, 0u32..19)
            .prop_map(|(mantissa, scale, shrink)| {
                let mantissa = i128::from(mantissa / 10i64.pow(shrink.min(18)));
                Datum::Numeric(Decimal::new(mantissa, scale).unwrap())
            })
            .boxed()
    }

    /// Pairs of values of one type, of every type a key can hold.
    fn pairs() -> BoxedStrategy<(PgType, Datum, Datum)> {
        fn of(pg_type: PgType, values: BoxedStrategy<Datum>) -> BoxedStrategy<(PgType, Datum, Datum)> {
            (values.clone(), values).prop_map(move |(a, b)| (pg_type, a, b)).boxed()
        }
        prop_oneof![
            of(PgType::Bool, any::<bool>().prop_map(Datum::Bool).boxed()),
            of(PgType::Int2, any::<i16>().prop_map(Datum::Int2).boxed()),
            of(PgType::Int4, any::<i32>().prop_map(Datum::Int4).boxed()),
            of(PgType::Int8, any::<i64>().prop_map(Datum::Int8).boxed()),
            of(PgType::Float4, any::<f32>().prop_map(Datum::Float4).boxed()),
            of(PgType::Float8, any::<f64>().prop_map(Datum::Float8).boxed()),
            of(PgType::Numeric, numeric()),
            of(PgType::Text, "[\\x00a-c]{0,5}".prop_map(Datum::text).boxed()),
            of(PgType::Bytea, prop::collection::vec(0u8..3, 0..5).prop_map(|v| Datum::Bytea(v.into())).boxed()),
            of(PgType::Date, any::<i32>().prop_map(Datum::Date).boxed()),
            of(PgType::TimestampTz, any::<i64>().prop_map(Datum::TimestampTz).boxed()),
            of(PgType::Uuid, any::<[u8; 16]>().prop_map(Datum::Uuid).boxed()),
            of(PgType::Oid, any::<u32>().prop_map(Datum::Oid).boxed()),
        ]
        .boxed()
    }

    fn encoded(datum: &Datum, column: KeyColumn) -> Bytes {
        let mut out = BytesMut::new();
        encode(datum, column, &mut out);
        out.freeze()
    }

    #[test]
    fn opaque_keys_keep_their_bytes() {
        let value = Datum::Other(Bytes::from_static(b"x"));
        let column = KeyColumn::primary(PgType::Char);
        let expected = &b"x\0\x01x\0\x01"[..];
        assert_eq!(encoded(&value, column), expected);
        assert_eq!(decode(&mut &*expected, column).unwrap(), value);

        let mut rest = expected;
        skip(&mut rest, column).unwrap();
        assert!(rest.is_empty());
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(4096))]
        #[test]
        fn the_order_of_keys_is_the_order_of_values(
            (pg_type, a, b) in pairs(), nulls in 0u8..4, descending: bool, nulls_first: bool,
        ) {
            let column = KeyColumn { nullable: true, descending, nulls_first, ..KeyColumn::primary(pg_type) };
            let a = if nulls & 1 == 1 { Datum::Null } else { a };
            let b = if nulls & 2 == 2 { Datum::Null } else { b };
            let order = match (a.is_null(), b.is_null()) {
                (true, true) => Ordering::Equal,
                (true, false) => if nulls_first { Ordering::Less } else { Ordering::Greater },
                (false, true) => if nulls_first { Ordering::Greater } else { Ordering::Less },
                (false, false) => {
                    let order = a.compare(&b).unwrap();
                    if descending { order.reverse() } else { order }
                }
            };
            let (key_a, key_b) = (encoded(&a, column), encoded(&b, column));
            prop_assert_eq!(key_a.cmp(&key_b), order);
            prop_assert!(order == Ordering::Equal || !key_b.starts_with(&key_a));
            let mut rest = &key_a[..];
            prop_assert_eq!(decode(&mut rest, column).unwrap(), a);
            prop_assert!(rest.is_empty());
            let both = [&key_a[..], &key_b[..]].concat();
            rest = &both;
            skip(&mut rest, column).unwrap();
            prop_assert_eq!(rest, &key_b[..]);
        }

        #[test]
        fn random_bytes_never_panic(bytes: Vec<u8>, (pg_type, ..) in pairs(), descending: bool) {
            let column = KeyColumn { nullable: true, descending, ..KeyColumn::primary(pg_type) };
            let _ = decode(&mut &bytes[..], column);
        }
    }
}
