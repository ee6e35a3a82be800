//! Size estimates for functions whose result may be far larger than their arguments.
//!
//! A function cannot be interrupted while it runs, so [`crate::functions::overrides`] reserves the estimated memory
//! before it calls one of these functions.

use rupg_common::Result;
use rupg_types::Value;

/// A callback that runs the SQL function whose result size is being estimated. An estimator calls it with sample
/// arguments, and measures the result.
pub(crate) type TrialCall<'a> = &'a dyn Fn(&[Value]) -> Result<Value>;
/// Estimates the size of the result in bytes. Returns `None` if the function would fail or return NULL.
pub(crate) type SizeEstimator = fn(&[Value], TrialCall<'_>) -> Option<f64>;

/// The maximum size of a value (PostgreSQL's `MaxAllocSize`). Some functions need no estimate beyond this size, because
/// they fail before allocating.
const MAX_VALUE_BYTES: f64 = (1 << 30) as f64;
/// The maximum number of elements in an array (PostgreSQL's `MaxArraySize`).
const MAX_ELEMENTS: f64 = (1 << 27) as f64;
/// If a quick upper bound for a result's size is below this many bytes, no more precise estimate is computed.
const SMALL_BYTES: f64 = (1 << 20) as f64;
const ROW_BYTES: f64 = (size_of::<Vec<Value>>() + size_of::<Value>()) as f64;

/// Returns the result size estimator for the function with this `pg_proc.oid`.
pub(crate) fn estimator_for(function: u32) -> Option<SizeEstimator> {
    Some(match function {
        _ if is_series(function) => series_size,
        1622 => repeat_size,
        873 | 874 => pad_size,
        1193 | 1286 => array_fill_size,
        384 | 395 => array_to_string_size,
        376 | 394 | 6160 | 6161 => split_size,
        2087 | 2284 | 2285 | 6251..=6253 => replace_size,
        3539 => format_size,
        _ => return None,
    })
}

pub(crate) fn is_series(function: u32) -> bool {
    matches!(function, 938 | 939 | 1066..=1069 | 3259 | 3260 | 6274)
}

/// Returns the number of heap bytes that a value holds.
fn heap_bytes(value: &Value) -> f64 {
    match value {
        Value::Text(text) => text.len() as f64,
        Value::Bytea(bytes) => bytes.len() as f64,
        Value::Array(array) => array.values.iter().flatten().map(heap_bytes).sum(),
        Value::Record(record) => record.values.iter().map(heap_bytes).sum(),
        _ => 0.0,
    }
}

/// Converts a value to a number. Timestamps and intervals are converted to microseconds.
fn number_or_microseconds(value: &Value) -> Option<f64> {
    match value {
        Value::Timestamp(time) | Value::TimestampTz(time) => Some(*time as f64),
        Value::Interval(span) => Some((f64::from(span.month) * 30.0 + f64::from(span.day)) * 864e8 + span.time as f64),
        Value::Numeric(number) => Some(number.to_f64()),
        integer => integer.as_i64().map(|number| number as f64),
    }
}

fn series_size(arguments: &[Value], _: TrialCall<'_>) -> Option<f64> {
    let step = arguments.get(2).map_or(Some(1.0), number_or_microseconds)?;
    let rows = (number_or_microseconds(arguments.get(1)?)? - number_or_microseconds(arguments.first()?)?) / step;
    rows.is_finite().then_some(rows * ROW_BYTES)
}

fn repeat_size(arguments: &[Value], _: TrialCall<'_>) -> Option<f64> {
    Some(heap_bytes(arguments.first()?) * number_or_microseconds(arguments.get(1)?)?)
        .filter(|bytes| *bytes < MAX_VALUE_BYTES)
}

fn pad_size(arguments: &[Value], _: TrialCall<'_>) -> Option<f64> {
    number_or_microseconds(arguments.get(1)?).filter(|bytes| *bytes < MAX_VALUE_BYTES)
}

fn array_fill_size(arguments: &[Value], _: TrialCall<'_>) -> Option<f64> {
    let [element, Value::Array(dimensions), ..] = arguments else { return None };
    let elements: f64 = dimensions.values.iter().flatten().filter_map(number_or_microseconds).product();
    (elements < MAX_ELEMENTS).then(|| elements * (size_of::<Value>() as f64 + heap_bytes(element)))
}

fn array_to_string_size(arguments: &[Value], _: TrialCall<'_>) -> Option<f64> {
    let [Value::Array(array), between @ ..] = arguments else { return None };
    Some(array.values.len() as f64 * between.iter().map(heap_bytes).sum::<f64>())
}

fn split_size(arguments: &[Value], _: TrialCall<'_>) -> Option<f64> {
    let text = arguments.first()?.as_str()?;
    let parts = match arguments.get(1)?.as_str() {
        None => text.len(),
        Some("") => 1,
        Some(delimiter) => text.matches(delimiter).count(),
    };
    Some(parts as f64 * ROW_BYTES)
}

fn replace_size(arguments: &[Value], trial: TrialCall<'_>) -> Option<f64> {
    let text = heap_bytes(arguments.first()?);
    let replacement = arguments.get(2)?.as_str()?;
    let bound = text * replacement.len() as f64;
    if bound < SMALL_BYTES {
        return Some(bound);
    }

    let length_with = |short: &str| {
        let mut arguments = arguments.to_vec();
        arguments[2] = Value::text(short);
        trial(&arguments).ok().as_ref().map(heap_bytes)
    };

    let unmatched = length_with("")?;
    let matches = length_with("x")? - unmatched;
    let references = replacement.matches('\\').count() as f64;
    Some(unmatched + matches * replacement.len() as f64 + references * (text - unmatched))
}

/// Estimates by how many bytes the result of `format()` can exceed the total size of its arguments. The excess comes
/// from padding (`%10s`) and from repeated arguments (`%1$s`).
fn format_size(arguments: &[Value], _: TrialCall<'_>) -> Option<f64> {
    let (template, values) = arguments.split_first()?;
    let width = |digits: &str| digits.trim().parse::<i32>().ok().and_then(i32::checked_abs).map(f64::from);
    let given_width = |value: &Value| {
        width(&value.as_str().map(str::to_owned).or(number_or_microseconds(value).map(|n| n.to_string()))?)
    };

    let specifier = |text: &str| {
        let text = text.split(|letter: char| !letter.is_ascii_digit() && !"$-*".contains(letter)).next()?;
        let (position, rest) = text.split_once('$').unwrap_or(("", text));
        let repeated = position.parse::<usize>().ok().and_then(|at| arguments.get(at)).map_or(0.0, heap_bytes);
        let width =
            if text.contains('*') { values.iter().filter_map(given_width).reduce(f64::max) } else { width(rest) };
        Some(repeated + width.unwrap_or(0.0))
    };

    Some(template.as_str()?.split('%').skip(1).filter_map(specifier).sum())
}
