//! Arithmetic on more digits of a `numeric` than the rupg library's functions take.

use rupg_common::Result;
use rupg_types::{NumericSign, Value};

use crate::functions::native::numbers::Scaled;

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
    if !matches!(value.sign(), NumericSign::Positive | NumericSign::Negative) {
        return Ok(None);
    }

    let places = (*places).clamp(PLACES.0, PLACES.1).into();
    let number = Scaled::of(value)?;
    let rounded =
        if rounds { number.round(places)? } else { Scaled { units: number.units_at(places)?, scale: places } };
    rounded.to_value(places.max(0)).map(Some)
}
