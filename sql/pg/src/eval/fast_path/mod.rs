//! Fast paths for the common cases of common functions, working on borrowed values.
//!
//! A fast path returns `None` for NULL, for any error and for any case that it does not handle. The function's kernel
//! (its general implementation in the rupg library) then runs instead.

pub(crate) mod decimal;
pub(crate) mod jsonb;

use regexp::Locale;
use rupg_pgcatalog::builtin::{self, ProcRow};
use rupg_types::{
    ArrayDim, Value,
    oid::{self, FLOAT8, INT2, INT4, INT8, NAME, NUMERIC, TEXT},
};

use self::decimal::Decimal;
pub(crate) use crate::functions::value::{as_float, compare, is_comparable};
use crate::functions::{jsonb_index, native::patterns};

/// A fast implementation of a function. The last parameter of `Unary` and `Binary` is the result type's oid.
#[derive(Clone, Copy)]
pub(crate) enum FastPath {
    /// A comparison operator. Holds the operator's result for each outcome of [`compare`]: less, equal and greater.
    Comparison([bool; 3]),
    Unary(fn(&Value, u32) -> Option<Value>),
    Binary(fn(&Value, &Value, u32) -> Option<Value>),
}

/// The fast path of a built-in function.
pub(super) fn for_builtin(function: &ProcRow) -> Option<FastPath> {
    let operator = builtin::operators().iter().find(|row| row.code == function.oid);
    operator.and_then(|row| for_operator(row.name, row.left, row.right)).or_else(|| for_function(function))
}

fn for_operator(name: &str, left: u32, right: u32) -> Option<FastPath> {
    if (is_comparable(left) && is_comparable(right)) || (left == oid::ANYENUM && matches!(name, "=" | "<>")) {
        let accepts = ['<', '=', '>'].map(|sign| name.contains(sign));
        if matches!(name, "=" | "<>" | "<" | "<=" | ">" | ">=") {
            return Some(FastPath::Comparison(accepts));
        }
    }

    let widen = |type_oid| if matches!(type_oid, INT2 | INT4) { INT8 } else { type_oid };
    Some(FastPath::Binary(match (widen(left), name, widen(right)) {
        (INT8, "+", INT8) => |a, b, to| integer_value(a.as_i64()?.checked_add(b.as_i64()?)?, to),
        (INT8, "-", INT8) => |a, b, to| integer_value(a.as_i64()?.checked_sub(b.as_i64()?)?, to),
        (INT8, "*", INT8) => |a, b, to| integer_value(a.as_i64()?.checked_mul(b.as_i64()?)?, to),
        (INT8, "/", INT8) => |a, b, to| integer_value(a.as_i64()?.checked_div(b.as_i64()?)?, to),
        (INT8, "%", INT8) => |a, b, to| integer_value(a.as_i64()?.checked_rem(b.as_i64()?)?, to),
        (FLOAT8, "+", FLOAT8) => |a, b, _| normal_float(as_float(a)? + as_float(b)?),
        (FLOAT8, "-", FLOAT8) => |a, b, _| normal_float(as_float(a)? - as_float(b)?),
        (FLOAT8, "*", FLOAT8) => |a, b, _| normal_float(as_float(a)? * as_float(b)?),
        (FLOAT8, "/", FLOAT8) => |a, b, _| normal_float(as_float(a)? / as_float(b)?),
        (NUMERIC, "+", NUMERIC) => |a, b, _| Some(Decimal::of(a)?.checked_add(Decimal::of(b)?)?.into()),
        (NUMERIC, "-", NUMERIC) => |a, b, _| Some(Decimal::of(a)?.checked_sub(Decimal::of(b)?)?.into()),
        (NUMERIC, "*", NUMERIC) => |a, b, _| Some(Decimal::of(a)?.checked_mul(Decimal::of(b)?)?.into()),
        (TEXT, "||", TEXT) => |a, b, _| concatenate(a.as_str()?, b.as_str()?),
        (TEXT | NAME, "~~", TEXT) => |a, b, _| Some(Value::Bool(like(a, b)?)),
        (TEXT | NAME, "!~~", TEXT) => |a, b, _| Some(Value::Bool(!like(a, b)?)),
        (TEXT, "~~*", TEXT) => |a, b, _| Some(Value::Bool(ilike(a, b)?)),
        (TEXT, "!~~*", TEXT) => |a, b, _| Some(Value::Bool(!ilike(a, b)?)),
        (TEXT, "~", TEXT) => |a, b, _| Some(Value::Bool(is_match(a, b, false)?)),
        (TEXT, "!~", TEXT) => |a, b, _| Some(Value::Bool(!is_match(a, b, false)?)),
        (TEXT, "~*", TEXT) => |a, b, _| Some(Value::Bool(is_match(a, b, true)?)),
        (TEXT, "!~*", TEXT) => |a, b, _| Some(Value::Bool(!is_match(a, b, true)?)),
        (oid::JSONB, "@>", oid::JSONB) => |a, b, _| jsonb_index::contains(a.as_str()?, b.as_str()?).map(Value::Bool),
        _ => return None,
    }))
}

fn for_function(function: &ProcRow) -> Option<FastPath> {
    for_part_of_value(function).or_else(|| for_unary_function(function))
}

/// The functions that return a bound of an array or one byte. Their kernels would get a copy of the whole value, which
/// makes a loop like `WHILE n <= array_length(a, 1)` quadratic.
fn for_part_of_value(function: &ProcRow) -> Option<FastPath> {
    fn bound(array: &Value, number: &Value, bound_of: fn(&ArrayDim) -> i32) -> Option<Value> {
        let Value::Array(array) = array else { return None };
        let dimension = array.dims.get(usize::try_from(number.as_i64()? - 1).ok()?);
        Some(dimension.map_or(Value::Null, |dimension| Value::Int4(bound_of(dimension))))
    }
    Some(FastPath::Binary(match function.name {
        "array_length" => |a, b, _| bound(a, b, |dimension| dimension.len),
        "array_lower" => |a, b, _| bound(a, b, |dimension| dimension.lower),
        "array_upper" => |a, b, _| bound(a, b, |dimension| dimension.lower + (dimension.len - 1)),
        "get_byte" => |a, b, _| {
            let Value::Bytea(bytes) = a else { return None };
            bytes.get(usize::try_from(b.as_i64()?).ok()?).map(|byte| Value::Int4(i32::from(*byte)))
        },
        _ => return None,
    }))
}

fn for_unary_function(function: &ProcRow) -> Option<FastPath> {
    Some(FastPath::Unary(match (function.name, function.argtypes) {
        ("int2" | "int4" | "int8", [INT2 | INT4 | INT8]) => |a, to| integer_value(a.as_i64()?, to),
        ("numeric", [INT2 | INT4 | INT8]) => |a, _| Some(Decimal::of(a)?.into()),
        ("float8", [INT2 | INT4 | INT8 | NUMERIC]) => |a, _| Decimal::of(a)?.to_f64().map(Value::Float8),
        // FlareDB reuses the function `int4in` for casts from text to any numeric type, so the result type decides the
        // width.
        ("int4in", _) => |a, to| integer_value(a.as_str()?.parse().ok()?, to),
        ("lower", [TEXT]) => |a, _| Some(Value::Text(as_ascii(a)?.to_ascii_lowercase())),
        ("upper", [TEXT]) => |a, _| Some(Value::Text(as_ascii(a)?.to_ascii_uppercase())),
        _ => return None,
    }))
}

/// Counts the time that [`compare`] may have taken for `operand`. Fails like [`crate::interrupt::step`].
#[inline]
pub fn count_comparison(operand: &Value) -> rupg_common::Result<()> {
    const BYTES_PER_STEP: usize = 512;

    let bytes = match operand {
        Value::Text(text) => text.len(),
        Value::Bytea(bytes) => bytes.len(),
        _ => 0,
    };
    if bytes < BYTES_PER_STEP { Ok(()) } else { crate::interrupt::step(bytes / BYTES_PER_STEP) }
}

/// Builds an integer of the type `type_oid`. Returns `None` if the number does not fit.
#[inline]
pub fn integer_value(number: i64, type_oid: u32) -> Option<Value> {
    match type_oid {
        INT8 => Some(Value::Int8(number)),
        INT4 => number.try_into().ok().map(Value::Int4),
        INT2 => number.try_into().ok().map(Value::Int2),
        _ => None,
    }
}

/// Returns the result of a float operation, or `None` if it is zero, subnormal, infinite or NaN. The rupg library's
/// general implementation then takes over, and reports any underflow or overflow.
fn normal_float(number: f64) -> Option<Value> {
    number.is_normal().then_some(Value::Float8(number))
}

/// Returns an ASCII text, if there is room for a copy of it.
fn as_ascii(value: &Value) -> Option<&str> {
    value.as_str().filter(|text| text.is_ascii() && crate::interrupt::allocate(text.len()).is_ok())
}

fn concatenate(left: &str, right: &str) -> Option<Value> {
    let length = Some(left.len() + right.len()).filter(|length| *length < super::LARGE_VALUE_BYTES)?;
    crate::interrupt::allocate(length).ok()?;
    Some(Value::Text([left, right].concat()))
}

fn like(text: &Value, pattern: &Value) -> Option<bool> {
    patterns::is_like(text.as_str()?, pattern.as_str()?).ok()
}

fn ilike(text: &Value, pattern: &Value) -> Option<bool> {
    patterns::is_ilike(text.as_str()?, pattern.as_str()?, Locale::Libc).ok()
}

fn is_match(text: &Value, pattern: &Value, ignores_case: bool) -> Option<bool> {
    patterns::is_match(text.as_str()?, pattern.as_str()?, Locale::Libc, ignores_case).ok()
}
