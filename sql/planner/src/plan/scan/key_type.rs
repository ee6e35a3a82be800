//! Where a value lies among the keys of one column of an index.

use bytes::{Bytes, BytesMut};
use catalog::{
    error::SqlResult,
    types::{ColumnType, Datum, Decimal, PgType, numeric::MAX_PRECISION, values},
};
use pg::{Numeric, Runtime, Value, oid, operators};
use table::codec::key::{self, KeyColumn};

/// One column of an index's keys.
#[derive(Clone, Copy, Debug)]
pub struct KeyType {
    /// The type of the indexed values.
    pub column_type: ColumnType,
    /// The same below all domains.
    base: ColumnType,
    /// How the keys hold them.
    pub encoding: KeyColumn,
    /// The [`operators::order_class`] of the values that it can be compared with. A text that ignores case has that of `text`.
    pub class: u32,
    /// The keys hold only so many characters of a text.
    pub kept_characters: Option<usize>,
    /// One key stands for equal values that differ: −0 and 0, or 1.0 and 1.00 without a fixed scale.
    is_canonical: bool,
    /// The keys of an opaque type have the order of their values.
    is_ordered: bool,
    /// Of an enum: the oids and names of its labels, in their order. Keys hold the names, so a scan takes the labels one by one.
    pub labels: Option<&'static [(u32, String)]>,
}

/// The place of a value among those that a column can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Placement {
    /// It has the written key.
    Exact,
    /// It has the written key, and so have other values.
    Shared,
    /// It lies between the written key and that of the next greater value.
    Above,
    /// It is less than all. Nothing is written.
    BelowAll,
}

impl KeyType {
    /// `kept_characters` is what the index keeps of a text.
    pub fn new(
        column_type: ColumnType,
        encoding: KeyColumn,
        kept_characters: Option<usize>,
        runtime: &Runtime,
    ) -> Self {
        let of = column_type.pg_type.oid();
        let is_canonical = matches!(of, oid::FLOAT4 | oid::FLOAT8)
            || column_type == PgType::Bpchar.plain()
            || (column_type.is_opaque() && !pg::keys::is_bytewise(of));
        // That question has changed the types that the thread knows.
        runtime.activate();
        let class = if operators::ignores_case(of) { oid::TEXT } else { operators::order_class(of) };
        let base = match PgType::from_oid(pg::tree::base_type(of)) {
            Some(base) if base != column_type.pg_type => base.plain(),
            _ => column_type,
        };
        let may_be_longer = |kept: &usize| {
            column_type.pg_type.is_text() && column_type.max_characters().is_none_or(|most| most as usize >= *kept)
        };
        KeyType {
            column_type,
            base,
            encoding,
            class,
            kept_characters: kept_characters.filter(may_be_longer),
            is_canonical,
            is_ordered: pg::eval::has_binary_order(class)
                || (encoding.has_prefix() && pg::eval::has_prefix_order(of, runtime)),
            labels: pg::eval::enum_labels(class),
        }
    }

    /// Equal values have equal keys.
    pub fn has_equality(&self) -> bool {
        self.column_type != PgType::Bpchar.plain() || self.encoding.trims_blanks()
    }

    /// A greater value never has a lesser key.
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

    /// Equal keys mean equal values.
    pub fn is_exact(&self) -> bool {
        self.kept_characters.is_none() && (self.has_ranges() || self.is_recoverable())
    }

    /// A key gives its value back.
    pub fn is_recoverable(&self) -> bool {
        self.kept_characters.is_none() && !self.is_canonical && !self.is_sort_key()
    }

    /// Appends the key of a value of [`KeyType::class`] that is not NULL.
    pub(super) fn encode(&self, value: Value, out: &mut BytesMut) -> SqlResult<Placement> {
        let Some((value, mut placement)) = self.fit(value) else { return Ok(Placement::BelowAll) };
        let datum = match value {
            value if self.is_sort_key() => {
                Datum::Bytea(pg::eval::stored_sort_key(self.base.pg_type.oid(), &value)?.into())
            }
            value if self.column_type.is_opaque() => {
                Datum::Other(Bytes::from(pg::io::send(self.column_type.pg_type.oid(), &value)?))
            }
            Value::Text(mut text) => {
                if self.class == oid::BPCHAR {
                    text.truncate(text.trim_end_matches(' ').len());
                }
                if let Some((at, last)) = self.kept_characters.and_then(|kept| text.char_indices().nth(kept - 1)) {
                    text.truncate(at + last.len_utf8());
                    placement = Placement::Shared;
                }
                Datum::text(text)
            }
            value => values::datum(value, self.column_type)?,
        };
        key::encode(&datum, self.encoding, out);
        Ok(placement)
    }

    /// The greatest value of the column's type that is not greater than this one.
    fn fit(&self, value: Value) -> Option<(Value, Placement)> {
        const LAST_TIMESTAMP: i64 = i64::MAX - 1 - values::EPOCH_US;
        let exact_if = |is_exact| if is_exact { Placement::Exact } else { Placement::Above };
        Some(match (self.base.pg_type, value) {
            (PgType::Int2, value) => {
                let (number, most) = (value.as_i64()?, i64::from(i16::MAX));
                (Value::Int2(number.min(most).try_into().ok()?), exact_if(number <= most))
            }
            (PgType::Int4, value) => {
                let (number, most) = (value.as_i64()?, i64::from(i32::MAX));
                (Value::Int4(number.min(most).try_into().ok()?), exact_if(number <= most))
            }
            (PgType::Int8, value) => (Value::Int8(value.as_i64()?), Placement::Exact),
            (PgType::Float8, Value::Float4(number)) => (Value::Float8(number.into()), Placement::Exact),
            (PgType::Float4, Value::Float8(number)) => {
                let nearest = number as f32;
                let floor = if f64::from(nearest) > number { nearest.next_down() } else { nearest };
                (Value::Float4(floor), exact_if(number.is_nan() || f64::from(floor) == number))
            }
            (_, Value::Numeric(number)) if let Some((_, scale)) = self.column_type.precision_scale() => {
                let floor = decimal_floor(&number, scale)?;
                let placement = exact_if(floor.compare(&number).is_eq());
                (Value::Numeric(floor), placement)
            }
            (_, Value::Timestamp(time) | Value::TimestampTz(time))
                if time > LAST_TIMESTAMP && time != i64::MAX && !self.column_type.is_opaque() =>
            {
                (Value::Timestamp(LAST_TIMESTAMP), Placement::Above)
            }
            (_, value) => (value, Placement::Exact),
        })
    }
}

/// The greatest [`Decimal`] of a scale that is not greater than a number.
fn decimal_floor(number: &Numeric, scale: u8) -> Option<Numeric> {
    if number.compare(&Numeric::NAN).is_eq() {
        return Some(Numeric::NAN);
    }
    let (most, numeric) = (10_i128.pow(MAX_PRECISION.into()) - 1, |units| Numeric::from_decimal(units, scale.into()));
    let units = match number.to_decimal(scale.into()) {
        Some(nearest) => (nearest - i128::from(numeric(nearest).compare(number).is_gt())).min(most),
        None => Some(most).filter(|_| number.compare(&numeric(0)).is_gt())?,
    };
    Decimal::new(units, scale).map(|_| numeric(units))
}
