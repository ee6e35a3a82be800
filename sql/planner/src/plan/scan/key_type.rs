//! Encodes a search value as a key of one index column, and reports whether it had to be rounded or truncated.

use bytes::{Bytes, BytesMut};
use catalog::{
    error::SqlResult,
    types::{ColumnType, Datum, PgType, values},
};
use pg::{Runtime, Value, oid, operators};
use table::codec::key::{self, KeyColumn};

/// The type and key encoding of one index column.
#[derive(Clone, Copy, Debug)]
pub struct KeyType {
    /// The type of the indexed values.
    pub column_type: ColumnType,
    /// The column's base type, with domains resolved.
    base_type: ColumnType,
    /// How the values are encoded in keys.
    pub encoding: KeyColumn,
    /// The OID that identifies the family of types whose values can be searched for in this column; see
    /// [`operators::order_class`]. For case-insensitive text it is the OID of `text`.
    pub class: u32,
    /// If the index truncates long texts: the number of leading characters that it keeps.
    pub kept_characters: Option<usize>,
    /// Whether equal but distinguishable values share one key: −0 and 0, or 1.0 and 1.00 without a fixed scale.
    is_canonical: bool,
    /// For a type that is stored in PostgreSQL's binary format (an opaque type): whether its keys sort like its values.
    is_ordered: bool,
    /// For an enum: the OIDs and names of its labels, in enum order. Index keys hold the OIDs, which sort differently,
    /// so a scan in enum order reads one key range per label.
    pub labels: Option<&'static [(u32, String)]>,
}

/// How a search value relates to the index key that `encode` has written for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyPlacement {
    /// The key represents exactly this value.
    Exact,
    /// The key represents this value and others too, because the index keeps only a prefix of long texts.
    Shared,
    /// The value was rounded down to fit the column's type, so it lies above the key.
    Above,
    /// The value is less than any that the column can hold. No key is written.
    BelowAll,
}

impl KeyType {
    /// Describes an index column. `kept_characters` is the number of leading characters that the index keeps of a text.
    pub fn new(
        column_type: ColumnType,
        encoding: KeyColumn,
        kept_characters: Option<usize>,
        runtime: &Runtime,
    ) -> Self {
        let type_oid = column_type.pg_type.oid();
        let is_canonical = matches!(type_oid, oid::FLOAT4 | oid::FLOAT8)
            || encoding.merges_texts()
            || column_type == PgType::Bpchar.plain()
            || (column_type.is_opaque() && !pg::keys::is_bytewise(type_oid));
        // `is_bytewise` has overwritten the thread-local type catalog, so restore the statement's.
        runtime.activate();

        let class = if operators::ignores_case(type_oid) { oid::TEXT } else { operators::order_class(type_oid) };
        let base = match PgType::from_oid(pg::tree::base_type(type_oid)) {
            Some(base) if base != column_type.pg_type => base.plain(),
            _ => column_type,
        };
        let may_be_longer = |kept_characters: &usize| {
            column_type.pg_type.is_text()
                && column_type.max_characters().is_none_or(|most| most as usize >= *kept_characters)
        };

        KeyType {
            column_type,
            base_type: base,
            encoding,
            class,
            kept_characters: kept_characters.filter(may_be_longer),
            is_canonical,
            is_ordered: pg::eval::has_binary_order(class)
                || encoding.pg_type == PgType::Numeric
                || encoding.collator.is_some()
                || (encoding.has_prefix() && pg::eval::has_prefix_order(type_oid, runtime)),
            labels: pg::eval::enum_labels(class),
        }
    }

    /// Returns whether equal values always have the same index key, so that the index can serve equality lookups.
    pub fn has_equality(&self) -> bool {
        self.column_type != PgType::Bpchar.plain() || self.encoding.trims_blanks()
    }

    /// Returns whether keys preserve the order of values, so that range scans work.
    pub fn has_ranges(&self) -> bool {
        self.has_equality() && (!self.column_type.is_opaque() || self.is_ordered || self.is_sort_key())
    }

    /// The position of an enum's value among [`KeyType::labels`]. `None` for NULL.
    pub(super) fn label_position(&self, value: &Value) -> Option<usize> {
        self.labels?.iter().position(|(label, _)| *value == Value::Oid(*label))
    }

    fn is_sort_key(&self) -> bool {
        self.column_type.is_opaque() && self.encoding.pg_type == PgType::Bytea
    }

    /// Returns whether equal keys imply equal values.
    pub fn is_exact(&self) -> bool {
        self.kept_characters.is_none() && (self.has_ranges() || self.is_recoverable())
    }

    /// Returns whether the original value can be decoded from its key.
    pub fn is_recoverable(&self) -> bool {
        self.kept_characters.is_none() && !self.is_canonical && !self.is_sort_key()
    }

    /// Appends the key of a non-NULL value of [`KeyType::class`] to `out`. For a collated column, the value may also be
    /// the key that its collator has computed.
    pub(crate) fn encode(&self, value: Value, out: &mut BytesMut) -> SqlResult<KeyPlacement> {
        let Some((value, mut placement)) = self.floor_to_column_type(value) else { return Ok(KeyPlacement::BelowAll) };
        let datum = match value {
            Value::Bytea(key) if self.encoding.collator.is_some() => Datum::Bytea(key.into()),
            value if self.is_sort_key() => {
                Datum::Bytea(pg::eval::stored_sort_key(self.base_type.pg_type.oid(), &value)?.into())
            }
            value if self.column_type.is_opaque() => {
                Datum::Other(Bytes::from(pg::stored::encode(self.column_type.pg_type.oid(), &value)?))
            }
            Value::Text(mut text) => {
                if self.class == oid::BPCHAR {
                    text.truncate(text.trim_end_matches(' ').len());
                }
                if let Some((at, last)) =
                    self.kept_characters.and_then(|kept_characters| text.char_indices().nth(kept_characters - 1))
                {
                    text.truncate(at + last.len_utf8());
                    placement = KeyPlacement::Shared;
                }
                Datum::text(text)
            }
            value => values::datum(value, self.column_type)?,
        };
        key::encode(&datum, self.encoding, out);
        Ok(placement)
    }

    /// Rounds `value` down to the column's type; `None` if it is less than all values of that type.
    fn floor_to_column_type(&self, value: Value) -> Option<(Value, KeyPlacement)> {
        const LAST_TIMESTAMP: i64 = i64::MAX - 1 - values::EPOCH_US;
        let exact_if = |is_exact| if is_exact { KeyPlacement::Exact } else { KeyPlacement::Above };
        Some(match (self.base_type.pg_type, value) {
            (PgType::Int2, value) => {
                let number = value.as_i64()?;
                let most = i64::from(i16::MAX);
                (Value::Int2(number.min(most).try_into().ok()?), exact_if(number <= most))
            }
            (PgType::Int4, value) => {
                let number = value.as_i64()?;
                let most = i64::from(i32::MAX);
                (Value::Int4(number.min(most).try_into().ok()?), exact_if(number <= most))
            }
            (PgType::Int8, value) => (Value::Int8(value.as_i64()?), KeyPlacement::Exact),
            (PgType::Float8, Value::Float4(number)) => (Value::Float8(number.into()), KeyPlacement::Exact),
            (PgType::Float4, Value::Float8(number)) => {
                let nearest = number as f32;
                let floor = if f64::from(nearest) > number { nearest.next_down() } else { nearest };
                (Value::Float4(floor), exact_if(number.is_nan() || f64::from(floor) == number))
            }
            (_, Value::Timestamp(time) | Value::TimestampTz(time))
                if time > LAST_TIMESTAMP && time != i64::MAX && !self.column_type.is_opaque() =>
            {
                (Value::Timestamp(LAST_TIMESTAMP), KeyPlacement::Above)
            }
            (_, value) => (value, KeyPlacement::Exact),
        })
    }
}
