//! Arithmetic on more digits of a `numeric` than the rupg library's functions take.

use bigdecimal::{Signed, Zero, num_bigint::BigInt};
use rupg_common::Result;
use rupg_types::{Numeric, Value, numeric_in, numeric_out};

/// The limits of the `places` argument of `round` and `trunc`. The rupg library supports only ±`THEIR_PLACES`, while
/// PostgreSQL supports the wider range `PLACES`.
const THEIR_PLACES: i32 = 2000;
const PLACES: (i32, i32) = (-131_073, 16_383);

/// Computes `round(numeric, places)` or `trunc` for more places than the rupg library supports.
pub(crate) fn round_or_trunc(arguments: &[Value], rounds: bool) -> Result<Option<Value>> {
    let [Value::Numeric(value), Value::Int4(places)] = arguments else { return Ok(None) };
    if places.unsigned_abs() <= THEIR_PLACES.unsigned_abs() {
        return Ok(None);
    }
    let digits = numeric_text(value).replace('.', "");
    let Ok(number) = digits.parse::<BigInt>() else { return Ok(None) };

    let places = (*places).clamp(PLACES.0, PLACES.1);
    let before = i32::from(value.dscale());
    let ten = |places: i32| BigInt::from(10).pow(places.unsigned_abs());
    let negative = number.is_negative();
    let number = number.abs();
    let rounded = match before - places {
        dropped if dropped <= 0 => number * ten(dropped),
        dropped if rounds => (number * 2 + ten(dropped)) / (ten(dropped) * 2),
        dropped => number / ten(dropped),
    };

    let rounded = if places < 0 { rounded * ten(places) } else { rounded };
    let scale = usize::try_from(places).unwrap_or(0);
    numeric_from_digits(&rounded, negative, scale).map(|value| Some(Value::Numeric(value)))
}

pub(crate) fn numeric_text(value: &Numeric) -> String {
    let mut out = Vec::new();
    numeric_out(value, &mut out);
    String::from_utf8(out).unwrap_or_default()
}

/// Builds a numeric from its digits, of which `scale` are after the decimal point.
pub(crate) fn numeric_from_digits(digits: &BigInt, negative: bool, scale: usize) -> Result<Numeric> {
    let text = format!("{digits:0>width$}", width = scale + 1);
    let (before, after) = text.split_at(text.len() - scale);
    let sign = if negative && !digits.is_zero() { "-" } else { "" };
    let point = if scale == 0 { "" } else { "." };
    numeric_in(&format!("{sign}{before}{point}{after}"), -1).map_err(rupg_func::type_error)
}
