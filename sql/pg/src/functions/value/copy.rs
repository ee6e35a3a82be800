//! Copies of values, which bound the memory and the depth of what an expression builds.
//!
//! A short expression such as `ARRAY[x, x, x]` can copy a large value many times. And a loop that puts a row into a
//! row, again and again, must copy it each time. So no value gets much deeper than one that may be copied, and the
//! recursion of `Clone`, `Drop` and the kernels fits the stack.

use rupg_common::Result;
use rupg_types::Value;

use super::value_bytes;
use crate::{
    interrupt,
    stack::{MAX_DEPTH, too_deep},
};

/// Copies a value. Fails like [`interrupt::allocate`], and with 54001 if it nests more than [`MAX_DEPTH`] rows and arrays.
#[inline]
pub fn copy_of(value: &Value) -> Result<Value> {
    match value {
        Value::Text(text) => interrupt::allocate(text.len())?,
        Value::Bytea(bytes) => interrupt::allocate(bytes.len())?,
        Value::Array(_) | Value::Record(_) if !is_within(value, MAX_DEPTH) => return Err(too_deep()),
        Value::Numeric(_)
        | Value::Array(_)
        | Value::Record(_)
        | Value::Range(_)
        | Value::Multirange(_)
        | Value::TsVector(_)
        | Value::TsQuery(_)
        | Value::JsonPath(_) => interrupt::allocate(value_bytes(value))?,
        _ => {}
    }
    Ok(value.clone())
}

fn is_within(value: &Value, levels: usize) -> bool {
    let has_parts = |part: &&Value| matches!(part, Value::Array(_) | Value::Record(_));
    match value {
        Value::Record(row) => levels > 0 && row.values.iter().all(|field| is_within(field, levels - 1)),
        // The elements have one type, so the first tells whether any of them has parts.
        Value::Array(array) => {
            let mut elements = array.values.iter().flatten().take_while(has_parts);
            levels > 0 && elements.all(|element| is_within(element, levels - 1))
        }
        _ => true,
    }
}
