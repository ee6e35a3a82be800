//! The comparison of values whose order needs neither a kernel nor a look-up.

use std::cmp::Ordering;

use rupg_types::{
    Numeric, Value,
    oid::{FLOAT4, FLOAT8, INT2, INT4, INT8, NAME, NUMERIC, TEXT},
};

/// Returns true if [`compare`] implements the default order of this type.
pub fn is_comparable(type_oid: u32) -> bool {
    use rupg_types::oid::{BOOL, BYTEA, CHAR, DATE, OID, TIME, TIMESTAMP, TIMESTAMPTZ, UUID};
    matches!(type_oid, INT2 | INT4 | INT8 | FLOAT4 | FLOAT8 | NUMERIC | TEXT | NAME | BOOL | CHAR | OID | BYTEA | UUID)
        || matches!(type_oid, DATE | TIME | TIMESTAMP | TIMESTAMPTZ)
}

/// Compares two values whose types pass [`is_comparable`]. Returns `None` if either is NULL, or for a date compared
/// with a timestamp.
#[inline]
pub fn compare(left: &Value, right: &Value) -> Option<Ordering> {
    Some(match (left, right) {
        (Value::Int2(_) | Value::Int4(_) | Value::Int8(_), _) => left.as_i64()?.cmp(&right.as_i64()?),
        (Value::Text(a), Value::Text(b)) => a.cmp(b),
        (Value::Numeric(a), Value::Numeric(b)) => compare_numerics(a, b),
        (Value::TimestampTz(a), Value::TimestampTz(b))
        | (Value::Timestamp(a), Value::Timestamp(b))
        | (Value::Time(a), Value::Time(b)) => a.cmp(b),
        (Value::Date(a), Value::Date(b)) => a.cmp(b),
        (Value::Oid(a), Value::Oid(b)) => a.cmp(b),
        (Value::Bool(a), Value::Bool(b)) => a.cmp(b),
        (Value::Char(a), Value::Char(b)) => a.cmp(b),
        (Value::Uuid(a), Value::Uuid(b)) => a.cmp(b),
        (Value::Bytea(a), Value::Bytea(b)) => a.cmp(b),
        _ => {
            let a = as_float(left)?;
            let b = as_float(right)?;
            a.partial_cmp(&b).unwrap_or_else(|| a.is_nan().cmp(&b.is_nan()))
        }
    })
}

fn compare_numerics(left: &Numeric, right: &Numeric) -> Ordering {
    use rupg_types::NumericSign::{Negative, Positive};

    fn magnitude(number: &Numeric) -> (bool, i16, &[i16]) {
        (!number.digits().is_empty(), number.weight(), number.digits())
    }
    match (left.sign(), right.sign()) {
        (Positive, Positive) => magnitude(left).cmp(&magnitude(right)),
        (Negative, Negative) => magnitude(right).cmp(&magnitude(left)),
        (Negative, Positive) => Ordering::Less,
        (Positive, Negative) => Ordering::Greater,
        _ => left.compare(right),
    }
}

#[inline]
pub(crate) fn as_float(value: &Value) -> Option<f64> {
    match value {
        Value::Float8(number) => Some(*number),
        Value::Float4(number) => Some(f64::from(*number)),
        _ => None,
    }
}
