//! The results and errors of PostgreSQL 15, where later versions have others. They apply only under that
//! [dialect](crate::dialect), so that the nodes of two releases compute the same stored values.

use std::borrow::Cow;

use bigdecimal::{Signed, Zero, num_bigint::BigInt};
use rupg_common::{Error, Result, SqlState};
use rupg_types::{Numeric, Value, oid};

use super::differences::{NUMBER_TYPES, has_newer_number};
use crate::{
    compat::numeric::{numeric_from_digits, numeric_text},
    dialect::{self},
};

/// Computes a function as PostgreSQL 15 does. Returns `None` where later versions do the same.
pub(crate) type OlderResult = fn(&[Value]) -> Result<Option<Value>>;

/// Returns how PostgreSQL 15 computes the function with this `pg_proc.oid`, if later versions may differ.
pub(crate) fn older_result(function: u32) -> Option<OlderResult> {
    let compute: OlderResult = match function {
        1738 | 1739 | 2169 => power,
        2580 | 3449..=3453 | 3556 => check_json_null,
        1172 => |arguments| interval_field(arguments, false),
        6204 => |arguments| interval_field(arguments, true),
        1188 | 1618 | 1624 | 2031 => check_finite,
        _ => return None,
    };
    Some(compute)
}

/// Prepares `text` for the input function of a type. Under the dialect of PostgreSQL 15, `0x1F` and `1_000` fail with
/// 22P02, an infinite interval fails with 22007, and an `oid` loses its leading zeros, which would make it octal.
pub(crate) fn adapt_input_text(type_oid: u32, text: &str) -> Result<Cow<'_, str>> {
    let invalid = |state| {
        Err(Error::new(
            state,
            format!("invalid input syntax for type {}: \"{text}\"", rupg_types::format_type(type_oid)),
        ))
    };
    match type_oid {
        _ if !dialect::is_postgres15() => Ok(text.into()),
        _ if NUMBER_TYPES.contains(&type_oid) && has_newer_number(text) => {
            invalid(SqlState::INVALID_TEXT_REPRESENTATION)
        }
        oid::INTERVAL if text.to_ascii_lowercase().contains("infinity") => invalid(SqlState::INVALID_DATETIME_FORMAT),
        oid::OID => Ok(text.trim().parse::<i128>().map_or(Cow::Borrowed(text), |number| number.to_string().into())),
        _ => Ok(text.into()),
    }
}

/// Fails with 22008 where later versions return an infinite interval: timestamp subtraction and interval
/// multiplication.
fn check_finite(arguments: &[Value]) -> Result<Option<Value>> {
    let message = arguments.iter().find_map(|argument| match argument {
        Value::Timestamp(i64::MIN | i64::MAX) | Value::TimestampTz(i64::MIN | i64::MAX) => {
            Some("cannot subtract infinite timestamps")
        }
        Value::Float8(factor) if factor.is_infinite() => Some("interval out of range"),
        _ => None,
    });
    message.map_or(Ok(None), |message| Err(Error::new(SqlState::DATETIME_FIELD_OVERFLOW, message)))
}

/// Rejects the `jsonb` value `null` in a cast to a number or a boolean. Later versions return NULL.
fn check_json_null(arguments: &[Value]) -> Result<Option<Value>> {
    match arguments {
        [Value::Text(text)] if text == "null" => {
            Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "cannot cast jsonb null to a number or a boolean"))
        }
        _ => Ok(None),
    }
}

/// Computes `width_bucket` of floats by multiplying before dividing, which rounds otherwise than later versions.
pub(crate) fn width_bucket(arguments: &[Value]) -> Result<Option<Value>> {
    let [values @ .., Value::Int4(count @ 1..)] = arguments else { return Ok(None) };
    let &[Value::Float8(operand), Value::Float8(from), Value::Float8(to)] = values else { return Ok(None) };
    let is_inside = if from < to { from <= operand && operand < to } else { to < operand && operand <= from };
    let bucket = f64::from(*count) * (operand - from) / (to - from) + 1.0;
    // If the operand is out of bounds or the arithmetic overflowed, return `None` so that the rupg library's result is
    // used. On overflow, PostgreSQL 15's own result is not a valid bucket.
    Ok((is_inside && (to - from).is_finite() && bucket.is_finite()).then_some(Value::Int4(bucket as i32)))
}

/// Extracts a field of an interval as PostgreSQL 15 does: `week` is unsupported, and `quarter` differs for negative
/// intervals.
fn interval_field(arguments: &[Value], exact: bool) -> Result<Option<Value>> {
    let [Value::Text(field), Value::Interval(interval)] = arguments else { return Ok(None) };
    match field.to_ascii_lowercase().as_str() {
        "week" | "weeks" => {
            let message = format!("unit \"{}\" not supported for type interval", field.to_ascii_lowercase());
            Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message))
        }
        "quarter" | "qtr" => {
            let quarter = i64::from(interval.month % 12 / 3 + 1);
            Ok(Some(if exact {
                Value::Numeric(Numeric::from_integer(i128::from(quarter)))
            } else {
                Value::Float8(quarter as f64)
            }))
        }
        _ => Ok(None),
    }
}

/// The maximum number of digits for which a power is computed exactly.
const MAX_POWER_DIGITS: u64 = 20_000;
/// The minimum and maximum scale of a power's result: PostgreSQL's `NUMERIC_MIN_SIG_DIGITS` and
/// `NUMERIC_MAX_DISPLAY_SCALE`.
const POWER_SCALES: (u16, u16) = (16, 1000);
/// The extra decimal places used for an inexact power, to avoid double rounding of its last place.
const GUARD_PLACES: u16 = 8;

/// Computes `numeric ^ integer` with the result scale of PostgreSQL 15: the scale of the base, but at least 16. Later
/// versions choose the scale by significant digits.
fn power(arguments: &[Value]) -> Result<Option<Value>> {
    let [Value::Numeric(base), Value::Numeric(exponent)] = arguments else { return Ok(None) };
    let whole = exponent.trunc(0).map_err(rupg_func::type_error)?;
    let exponent = numeric_text(&whole).parse::<i32>().ok().filter(|_| whole.compare(exponent).is_eq());
    let digits = numeric_text(base).replace('.', "");
    let (Some(exponent), Ok(number)) = (exponent, digits.parse::<BigInt>()) else { return Ok(None) };
    let times = exponent.unsigned_abs();
    if number.is_zero() && exponent < 0 {
        return Ok(None);
    }
    let scale = u32::from(base.dscale().clamp(POWER_SCALES.0, POWER_SCALES.1));
    // If the exact power would have too many digits, compute an approximation instead.
    if digits.len() as u64 * u64::from(times) > MAX_POWER_DIGITS {
        // Give the base extra decimal places, because the rupg library computes the power with at least the scale of
        // the base.
        let precise = base.round(i32::from(base.dscale().max(POWER_SCALES.0) + GUARD_PLACES))?.power(&whole)?;
        return Ok(Some(Value::Numeric(precise.round(scale.cast_signed())?)));
    }
    let ten = |places: u32| BigInt::from(10).pow(places);
    // The exact power is the fraction `above / below`. To round it half away from zero, compute `(2 * above + below) /
    // (2 * below)` on the absolute values.
    let power = number.pow(times);
    let places = ten(u32::from(base.dscale()) * times);
    let (above, below) = if exponent < 0 { (places, power) } else { (power, places) };
    let negative = above.is_negative() != below.is_negative();
    let above = above.abs() * ten(scale) * 2;
    let below = below.abs();
    let rounded: BigInt = (above + &below) / (below * 2);
    numeric_from_digits(&rounded, negative, scale as usize).map(|value| Some(Value::Numeric(value)))
}
