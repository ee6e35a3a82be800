//! The two-variable aggregates (`corr`, `covar_…`, `regr_…`), with exactly the results of PostgreSQL 18 (manual, 9.21).
//! Pure logic, without I/O.
//!
//! Later versions, which the rupg library follows, keep two more numbers in the state to special-case equal inputs, and
//! round `corr` and `regr_r2` differently. So FlareDB has its own functions over the six numbers of version 18.

use std::ops::RangeInclusive;

use rupg_common::{Error, Result};
use rupg_func::Call;
use rupg_types::{Array, Value};

/// The `pg_proc` oids of the two-variable statistical aggregates, from `regr_sxx` to `corr`.
pub(crate) const AGGREGATES: RangeInclusive<u32> = 2819..=2829;
/// The `pg_proc` oids of the aggregates' final functions, in the order of `AGGREGATES`.
const FINALS: RangeInclusive<u32> = 2807..=2817;
/// The `pg_proc` oids of the transition function `float8_regr_accum` and the combine function `float8_regr_combine`.
const ACCUMULATE: u32 = 2806;
const COMBINE: u32 = 3342;
/// The state before the first input.
pub(crate) const INITIAL_STATE: &str = "{0,0,0,0,0,0}";
/// The length of the state array: N, Sx, Sxx, Sy, Syy, Sxy.
const NUMBERS: usize = 6;

/// Returns true for the support functions of `corr`, `covar_…` and `regr_…` that take the six-number state array.
pub(crate) fn takes_state_array(function: u32) -> bool {
    matches!(function, ACCUMULATE | COMBINE) || FINALS.contains(&function)
}

/// Runs a transition, combine or final function of the two-variable aggregates, on the six-number state of PostgreSQL
/// 15.
pub(crate) fn call(function: u32, call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let state = arguments.first().map_or_else(|| Err(malformed_state_error()), decode_state)?;
    if FINALS.contains(&function) {
        return Ok(final_value(function, state).map_or(Value::Null, Value::Float8));
    }

    // PostgreSQL 18's aggregate state has six numbers. The rupg library expects two more, which it uses to special-case
    // inputs that are all equal. Pass NaN for both, which disables that special case.
    let widened = |argument: &Value| match argument {
        Value::Array(_) => Ok(encode_state(decode_state(argument)?.into_iter().chain([f64::NAN; 2]))),
        number => Ok(number.clone()),
    };
    let arguments = arguments.iter().map(widened).collect::<Result<Vec<_>>>()?;

    let Value::Array(next) = crate::functions::native::body(function).call(call, &arguments)? else {
        return Err(malformed_state_error());
    };
    Ok(Value::Array(Box::new(Array::one(next.values.into_iter().take(NUMBERS).collect()))))
}

fn final_value(function: u32, [n, sx, sxx, sy, syy, sxy]: [f64; NUMBERS]) -> Option<f64> {
    let has_slope = sxx != 0.0;
    match function - FINALS.start() {
        _ if n < 1.0 => None,
        0 => Some(sxx),
        1 => Some(syy),
        2 => Some(sxy),
        3 => Some(sx / n),
        4 => Some(sy / n),
        5 => has_slope.then(|| if syy == 0.0 { 1.0 } else { sxy * sxy / (sxx * syy) }),
        6 => has_slope.then(|| sxy / sxx),
        7 => has_slope.then(|| (sy - sx * sxy / sxx) / n),
        8 => Some(sxy / n),
        9 => (n >= 2.0).then(|| sxy / (n - 1.0)),
        _ => (has_slope && syy != 0.0).then(|| sxy / (sxx * syy).sqrt()),
    }
}

fn decode_state(state: &Value) -> Result<[f64; NUMBERS]> {
    let Value::Array(state) = state else { return Err(malformed_state_error()) };
    let number = |value: &Option<Value>| if let Some(Value::Float8(number)) = value { Some(*number) } else { None };
    let all: Option<Vec<f64>> = state.values.iter().map(number).collect();
    all.and_then(|all| all.try_into().ok()).ok_or_else(malformed_state_error)
}

fn encode_state(numbers: impl Iterator<Item = f64>) -> Value {
    Value::Array(Box::new(Array::one(numbers.map(|number| Some(Value::Float8(number))).collect())))
}

fn malformed_state_error() -> Error {
    Error::new(rupg_common::SqlState::INVALID_PARAMETER_VALUE, "expected 6-element float8 array")
}
