//! `float8_combine`, which merges two states of the statistical aggregates over floats. A state is an array of the
//! count, the sum, and the sum of squared deviations from the mean.

use rupg_common::{Error, Result};
use rupg_func::Call;
use rupg_types::{Array, Value};

/// The `pg_proc.oid` of `float8_combine`.
pub(crate) const COMBINE: u32 = 276;

fn decode_state(state: Option<&Value>) -> Result<[f64; 3]> {
    if let Some(Value::Array(array)) = state
        && let ([_], [Some(Value::Float8(count)), Some(Value::Float8(sum)), Some(Value::Float8(squares))]) =
            (&array.dims[..], &array.values[..])
    {
        return Ok([*count, *sum, *squares]);
    }
    Err(Error::internal("float8_combine: expected 3-element float8 array"))
}

/// Merges two states by the formula of Chan, Golub and LeVeque. Fails with 22003 on overflow.
pub(crate) fn combine(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let one = decode_state(arguments.first())?;
    let other = decode_state(arguments.get(1))?;

    let merged = if one[0] == 0.0 {
        other
    } else if other[0] == 0.0 {
        one
    } else {
        let count = one[0] + other[0];
        let distance = one[1] / one[0] - other[1] / other[0];
        [count, one[1] + other[1], one[2] + other[2] + one[0] * other[0] * distance * distance / count]
    };

    if (1..3).any(|at| merged[at].is_infinite() && !one[at].is_infinite() && !other[at].is_infinite()) {
        pg_bail!(NUMERIC_VALUE_OUT_OF_RANGE, "value out of range: overflow");
    }
    Ok(Value::Array(Box::new(Array::one(merged.into_iter().map(|moment| Some(Value::Float8(moment))).collect()))))
}
