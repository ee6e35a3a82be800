//! `Datum`: one SQL value of any type, as held in a row.

use std::{cmp::Ordering, fmt};

use bytes::Bytes;

use super::{Decimal, PgType};

/// UTF-8 text that shares its buffer: a column's text is a slice of the row it was read from.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Text(Bytes);

impl Text {
    /// Wraps `bytes` as text without copying. Fails if they are not valid UTF-8.
    pub fn from_utf8(bytes: Bytes) -> Result<Self, std::str::Utf8Error> {
        if !bytes.is_ascii() {
            std::str::from_utf8(&bytes)?;
        }
        Ok(Text(bytes))
    }
    /// Returns the text as a string slice.
    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).expect("checked when it was made")
    }
    /// Returns the text's UTF-8 bytes.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
    /// Returns the first `len` bytes. `len` must be at a character boundary.
    pub fn truncated(&self, len: usize) -> Self {
        debug_assert!(self.as_str().is_char_boundary(len));
        Text(self.0.slice(..len))
    }
}

impl From<String> for Text {
    fn from(text: String) -> Self {
        Text(Bytes::from(text))
    }
}

impl From<&str> for Text {
    fn from(text: &str) -> Self {
        Text(Bytes::copy_from_slice(text.as_bytes()))
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

/// One SQL value. The exact type comes from its column: `varchar` and `char(n)` are both `Text`, and `char(n)` is held
/// without its trailing blanks, which are restored on output.
#[derive(Clone, Debug, Default)]
pub enum Datum {
    /// NULL of any type.
    #[default]
    Null,
    /// A value of the SQL type `boolean`.
    Bool(bool),
    /// A value of the SQL type `smallint`.
    Int2(i16),
    /// A value of the SQL type `integer`.
    Int4(i32),
    /// A value of the SQL type `bigint`.
    Int8(i64),
    /// A value of the SQL type `real`.
    Float4(f32),
    /// A value of the SQL type `double precision`.
    Float8(f64),
    /// A value of the SQL type `numeric`.
    Numeric(Decimal),
    /// A value of type `text`, `varchar`, `char`, `name` or `"char"`, or a literal of unknown type.
    Text(Text),
    /// A value of the SQL type `bytea`.
    Bytea(Bytes),
    /// A `date`, in days since 1970-01-01. `i32::MIN` and `i32::MAX` are −infinity and infinity.
    Date(i32),
    /// A `timestamp`, in microseconds since 1970-01-01 00:00. `i64::MIN` and `i64::MAX` are −infinity and infinity.
    Timestamp(i64),
    /// A `timestamptz`, in microseconds since 1970-01-01 00:00 UTC, with the same infinities as `Timestamp`.
    TimestampTz(i64),
    /// A value of the SQL type `uuid`.
    Uuid([u8; 16]),
    /// A value of type `oid`, `regclass` or `regtype`.
    Oid(u32),
    /// A value of an [opaque](super::opaque) type (one without its own variant), in its stored form.
    Other(Bytes),
    /// The encoded pointer to a long value that was not fetched. It is not NULL, and can only be written back to its row.
    Toasted(Bytes),
}

impl Datum {
    /// Returns true for NULL.
    pub fn is_null(&self) -> bool {
        matches!(self, Datum::Null)
    }
    /// Returns the size of the value's heap allocation, in bytes.
    pub fn heap_bytes(&self) -> usize {
        match self {
            Datum::Text(text) => text.as_bytes().len(),
            Datum::Bytea(bytes) | Datum::Other(bytes) | Datum::Toasted(bytes) => bytes.len(),
            _ => 0,
        }
    }
    /// Packs both the binary and the text form of a value into one datum. It is for types such as `regclass`, whose
    /// text cannot be computed without the catalog ([`PgType::is_shown`]). Only query results contain such datums.
    pub fn shown(binary: &[u8], text: &str) -> Self {
        let length = binary.len() as u32;
        Datum::Other([&length.to_be_bytes(), binary, text.as_bytes()].concat().into())
    }
    /// Returns the binary and text forms that [`Datum::shown`] has packed, or `None` for any other datum.
    pub fn as_shown(&self) -> Option<(&[u8], &str)> {
        let Datum::Other(bytes) = self else { return None };
        let (length, rest) = bytes.split_first_chunk()?;
        let (binary, text) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        // An ordinary composite value also starts with a 32-bit number, and could be mistaken for a packed datum.
        // Reject it by the NUL bytes that it has where the text would be.
        let text = std::str::from_utf8(text).ok().filter(|text| !text.is_empty() && !text.contains('\0'))?;
        Some((binary, text))
    }
    /// Creates a text datum from a string.
    pub fn text(text: impl Into<Text>) -> Self {
        Datum::Text(text.into())
    }
    /// Returns the type that the datum's variant implies. That is `Text` for all strings, and `Unknown` for NULL and
    /// for `Datum::Other`.
    pub fn pg_type(&self) -> PgType {
        match self {
            Datum::Null => PgType::Unknown,
            Datum::Bool(_) => PgType::Bool,
            Datum::Int2(_) => PgType::Int2,
            Datum::Int4(_) => PgType::Int4,
            Datum::Int8(_) => PgType::Int8,
            Datum::Float4(_) => PgType::Float4,
            Datum::Float8(_) => PgType::Float8,
            Datum::Numeric(_) => PgType::Numeric,
            Datum::Text(_) => PgType::Text,
            Datum::Bytea(_) => PgType::Bytea,
            Datum::Date(_) => PgType::Date,
            Datum::Timestamp(_) => PgType::Timestamp,
            Datum::TimestampTz(_) => PgType::TimestampTz,
            Datum::Uuid(_) => PgType::Uuid,
            Datum::Oid(_) => PgType::Oid,
            Datum::Other(_) | Datum::Toasted(_) => PgType::Unknown,
        }
    }
    /// Returns the value of an integer or oid datum of any width.
    pub fn as_i64(&self) -> Option<i64> {
        match self {
            Datum::Int2(v) => Some(i64::from(*v)),
            Datum::Int4(v) => Some(i64::from(*v)),
            Datum::Int8(v) => Some(*v),
            Datum::Oid(v) => Some(i64::from(*v)),
            _ => None,
        }
    }
    /// PostgreSQL's order of two values of one type: NaN is above all numbers, text goes by bytes.
    /// `None` when one is NULL or the types differ.
    pub fn compare(&self, other: &Datum) -> Option<Ordering> {
        Some(match (self, other) {
            (Datum::Bool(a), Datum::Bool(b)) => a.cmp(b),
            (Datum::Int2(a), Datum::Int2(b)) => a.cmp(b),
            (Datum::Int4(a), Datum::Int4(b)) => a.cmp(b),
            (Datum::Int8(a), Datum::Int8(b)) => a.cmp(b),
            (Datum::Float4(a), Datum::Float4(b)) => compare_floats(f64::from(*a), f64::from(*b)),
            (Datum::Float8(a), Datum::Float8(b)) => compare_floats(*a, *b),
            (Datum::Numeric(a), Datum::Numeric(b)) => a.cmp(b),
            (Datum::Text(a), Datum::Text(b)) => a.cmp(b),
            (Datum::Bytea(a), Datum::Bytea(b)) => a.cmp(b),
            (Datum::Date(a), Datum::Date(b)) => a.cmp(b),
            (Datum::Timestamp(a), Datum::Timestamp(b)) | (Datum::TimestampTz(a), Datum::TimestampTz(b)) => a.cmp(b),
            (Datum::Uuid(a), Datum::Uuid(b)) => a.cmp(b),
            (Datum::Oid(a), Datum::Oid(b)) => a.cmp(b),
            _ => return None,
        })
    }
}

/// Compares floats as PostgreSQL does: NaN equals NaN and is greater than all other values, and −0 equals 0.
fn compare_floats(a: f64, b: f64) -> Ordering {
    a.partial_cmp(&b).unwrap_or_else(|| a.is_nan().cmp(&b.is_nan()))
}

/// Structural equality for tests and caches, in which NULL equals NULL. For SQL semantics use [`Datum::compare`].
impl PartialEq for Datum {
    fn eq(&self, other: &Datum) -> bool {
        match (self, other) {
            (Datum::Null, Datum::Null) => true,
            (Datum::Other(a), Datum::Other(b)) | (Datum::Toasted(a), Datum::Toasted(b)) => a == b,
            _ => self.compare(other) == Some(Ordering::Equal),
        }
    }
}
