//! Comparisons of rows and arrays that contain values which the rupg library cannot compare (manual, 9.19 and 9.24.6).
//!
//! rupg wrongly compares the `jsonb` elements of arrays as text. In rows, it cannot compare a `jsonb` field, or a NULL
//! field of a composite type.

use std::cmp::Ordering;

use rupg_common::{Error, Result, SqlState};
use rupg_func::{Call, Kernel};
use rupg_types::{Array, Value, oid};

use super::{incomparable, value_bytes};
use crate::{
    functions::{native::arrays::sort_by, value::KeyEncoding},
    interrupt,
    tree::{base_type, element_type as element, is_row_type},
};

/// Returns true if the function compares rows or arrays that may contain `jsonb` values or nested rows. The rupg
/// library compares those incorrectly, so the arguments must first be converted with `replace_with_sort_keys`.
pub(super) fn needs_sort_keys(source: &str, types: &[u32]) -> bool {
    let compares = match source.split_once('_') {
        Some(("record" | "array", operation)) => {
            matches!(operation, "eq" | "ne" | "lt" | "le" | "gt" | "ge" | "position" | "positions")
        }
        _ => matches!(source, "btrecordcmp" | "btarraycmp" | "arraycontains" | "arraycontained" | "arrayoverlap"),
    };
    compares && types.first().is_some_and(|type_oid| may_hold_jsonb_or_row(*type_oid))
}

fn may_hold_jsonb_or_row(type_oid: u32) -> bool {
    let base_oid = base_type(type_oid);
    base_oid == oid::JSONB
        || is_row_type(base_oid)
        || (element(base_oid) != 0 && may_hold_jsonb_or_row(element(base_oid)))
}

/// Replaces the `jsonb` values nested in `value` with `bytea` sort keys, which the rupg library can compare. Returns
/// the value's type after the change: `bytea` for `jsonb`, `record` for any row type, and otherwise `type_oid`.
pub(super) fn replace_with_sort_keys(type_oid: u32, value: &mut Value) -> Result<u32> {
    interrupt::step(4)?;
    let base_oid = base_type(type_oid);
    match value {
        Value::Text(_) if base_oid == oid::JSONB => {
            let mut key = Vec::new();
            KeyEncoding::Jsonb.write(value, &mut key)?;
            *value = Value::Bytea(key);
        }
        Value::Array(array) if may_hold_jsonb_or_row(base_oid) => {
            for item in array.values.iter_mut().flatten() {
                replace_with_sort_keys(element(base_oid), item)?;
            }
        }
        Value::Record(row) => {
            for (field_type, field) in row.types.iter_mut().zip(&mut row.values) {
                *field_type = replace_with_sort_keys(*field_type, field)?;
            }
        }
        _ => {}
    }

    Ok(match base_oid {
        oid::JSONB => oid::BYTEA,
        _ if is_row_type(base_oid) => oid::RECORD,
        _ => type_oid,
    })
}

/// Returns the implementation of a built-in function that orders values by their sort keys.
pub(super) fn ordering_kernel(function: u32) -> Option<Kernel> {
    let kernel: Kernel = match function {
        // `record_larger` and `bytea_larger`, then `record_smaller` and `bytea_smaller`.
        6375 | 6393 => |_, pair| extreme(pair, Ordering::Greater),
        6376 | 6394 => |_, pair| extreme(pair, Ordering::Less),
        6388..=6390 => array_sort,
        _ => return None,
    };
    Some(kernel)
}

/// Returns the sort key of a list of values. Fails with 42883 for a row with a field that has no order.
fn sort_key<'a>(encoding: KeyEncoding, values: impl IntoIterator<Item = &'a Value>) -> Result<Vec<u8>> {
    let mut key = Vec::new();
    for value in values {
        if let Some((field_type, _)) = incomparable::incomparable_field(value) {
            return Err(incomparable::no_comparison(field_type));
        }
        interrupt::allocate(64 + 2 * value_bytes(value))?;
        encoding.item(value, &mut key)?;
    }
    Ok(key)
}

/// Returns the first of two rows or byte strings if it has the order `keeps` against the second, and else the second.
fn extreme(pair: &[Value], keeps: Ordering) -> Result<Value> {
    let [first, second] = pair else { return Ok(Value::Null) };
    let order = sort_key(KeyEncoding::Plain, [first])?.cmp(&sort_key(KeyEncoding::Plain, [second])?);
    Ok(if order == keeps { first } else { second }.clone())
}

/// Implements `array_sort`, which orders the first dimension. Fails with 0A000 if the elements have no order.
fn array_sort(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [Value::Array(array), options @ ..] = arguments else { return Ok(Value::Null) };
    let Some(count @ 2..) = array.dims.first().map(|first| first.len as usize) else { return Ok(arguments[0].clone()) };
    let element_type = element(base_type(call.args.first().copied().unwrap_or(0)));
    if incomparable::is_unordered(element_type) {
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, incomparable::no_comparison(element_type).message()));
    }

    let is_descending = options.first() == Some(&Value::Bool(true));
    let has_nulls_first = options.get(1).and_then(Value::as_bool).unwrap_or(is_descending);
    let encoding = KeyEncoding::of(element_type);
    interrupt::allocate(count * size_of::<(bool, Vec<u8>, &[Value])>())?;
    let mut items = Vec::with_capacity(count);
    for item in array.values.chunks((array.values.len() / count).max(1)) {
        let is_null = array.dims.len() == 1 && item[0].is_none();
        let key = sort_key(encoding, item.iter().map(|value| value.as_ref().unwrap_or(&Value::Null)))?;
        items.push((is_null != has_nulls_first, key, item));
    }

    sort_by(&mut items, |a, b| a.0.cmp(&b.0).then_with(|| if is_descending { b.1.cmp(&a.1) } else { a.1.cmp(&b.1) }))?;
    interrupt::allocate(value_bytes(&arguments[0]))?;
    let mut values = Vec::with_capacity(array.values.len());
    for (.., item) in items {
        interrupt::step(item.len())?;
        values.extend_from_slice(item);
    }
    Ok(Value::Array(Box::new(Array { dims: array.dims.clone(), values })))
}
