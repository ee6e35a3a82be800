//! Searches for elements in arrays (manual, 9.19).

use std::collections::HashSet;

use rupg_common::Result;
use rupg_func::Call;
use rupg_types::{Array, Value};

use super::{ELEMENT_BYTES, comparison_steps, element_type, wrong_arguments};
use crate::{
    catalog,
    functions::value::{copy_of, stored_sort_key, value_bytes},
    interrupt,
};

/// After so many searches in one array, its elements are put into a hash table.
const LINEAR_SEARCHES: usize = 16;
/// The memory that a growing hash table takes for an entry.
const ENTRY_BYTES: usize = 64;

/// A value to search for. NULL matches NULL.
struct Needle<'a> {
    type_oid: u32,
    value: &'a Value,
    /// What it adds to the cost of each comparison.
    steps: usize,
}

impl<'a> Needle<'a> {
    fn new(type_oid: u32, value: &'a Value) -> Self {
        Needle { type_oid, value, steps: comparison_steps(value) }
    }

    fn matches(&self, element: &Option<Value>) -> Result<bool> {
        interrupt::step(self.steps + element.as_ref().map_or(0, comparison_steps))?;
        match element {
            None => Ok(self.value.is_null()),
            Some(_) if self.value.is_null() => Ok(false),
            Some(element) => rupg_func::equal(self.type_oid, self.value, self.type_oid, element),
        }
    }

    /// Returns the offset of the first match.
    fn find(&self, elements: &[Option<Value>]) -> Result<Option<usize>> {
        for (offset, element) in elements.iter().enumerate() {
            if self.matches(element)? {
                return Ok(Some(offset));
            }
        }
        Ok(None)
    }
}

/// An array in which many values are looked up.
struct Haystack<'a> {
    type_oid: u32,
    elements: &'a [Option<Value>],
    searches: usize,
    /// The sort keys of the elements. The first searches go without, and so meet the errors of types that have no
    /// equality.
    keys: Option<HashSet<Vec<u8>>>,
}

impl Haystack<'_> {
    fn contains(&mut self, value: &Value) -> Result<bool> {
        self.searches += 1;
        if self.searches <= LINEAR_SEARCHES || self.elements.len() <= LINEAR_SEARCHES {
            return Ok(Needle::new(self.type_oid, value).find(self.elements)?.is_some());
        }

        if self.keys.is_none() {
            interrupt::allocate(self.elements.len() * ENTRY_BYTES)?;
            let mut keys = HashSet::with_capacity(self.elements.len());
            for element in self.elements.iter().flatten() {
                keys.insert(sort_key(self.type_oid, element)?);
            }
            self.keys = Some(keys);
        }
        let key = sort_key(self.type_oid, value)?;
        Ok(self.keys.as_ref().is_some_and(|keys| keys.contains(&key)))
    }
}

/// Returns bytes that are equal for equal values, and sort as they do.
pub(super) fn sort_key(type_oid: u32, value: &Value) -> Result<Vec<u8>> {
    interrupt::allocate(ENTRY_BYTES + 2 * value_bytes(value))?;
    stored_sort_key(type_oid, value)
}

/// Returns whether one of `needles` is in `haystack`, or is missing there if `is_wanted` is false. NULL is always missing.
fn has_element(call: &Call<'_>, needles: &Value, haystack: &Value, is_wanted: bool) -> Result<bool> {
    let (Value::Array(needles), Value::Array(haystack)) = (needles, haystack) else { return Err(wrong_arguments()) };
    let type_oid = element_type(call, 0);
    if catalog::types::base_type(type_oid) != catalog::types::base_type(element_type(call, 1)) {
        pg_bail!(DATATYPE_MISMATCH, "cannot compare arrays of different element types");
    }

    let mut haystack = Haystack { type_oid, elements: &haystack.values, searches: 0, keys: None };
    for needle in &needles.values {
        let is_found = match needle {
            Some(needle) => haystack.contains(needle)?,
            None => false,
        };
        if is_found == is_wanted {
            return Ok(true);
        }
    }
    Ok(false)
}

pub(super) fn contains(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [whole, part] = arguments else { return Err(wrong_arguments()) };
    Ok(Value::Bool(!has_element(call, part, whole, false)?))
}

pub(super) fn is_contained(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [part, whole] = arguments else { return Err(wrong_arguments()) };
    Ok(Value::Bool(!has_element(call, part, whole, false)?))
}

pub(super) fn overlaps(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [left, right] = arguments else { return Err(wrong_arguments()) };
    Ok(Value::Bool(has_element(call, left, right, true)?))
}

/// Returns the first subscript of an array. Fails with 0A000 if it has several dimensions.
fn first_subscript(array: &Array<Value>) -> Result<i64> {
    match array.dims[..] {
        [] => Ok(1),
        [only] => Ok(only.lower.into()),
        _ => {
            Err(pg_error!(FEATURE_NOT_SUPPORTED, "searching for elements in multidimensional arrays is not supported"))
        }
    }
}

pub(super) fn position(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [Value::Array(array), value, start @ ..] = arguments else { return Ok(Value::Null) };
    let first = first_subscript(array)?;
    if array.values.is_empty() || (value.is_null() && array.values.iter().all(Option::is_some)) {
        return Ok(Value::Null);
    }

    let Some(start) = start.first().map_or(Some(first), Value::as_i64) else {
        pg_bail!(NULL_VALUE_NOT_ALLOWED, "initial position must not be null");
    };
    let start = start.max(first);
    let rest = array.values.get((start - first) as usize..).unwrap_or_default();
    let offset = Needle::new(element_type(call, 0), value).find(rest)?;
    Ok(offset.map_or(Value::Null, |offset| Value::Int4((start + offset as i64) as i32)))
}

pub(super) fn positions(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [Value::Array(array), value] = arguments else { return Ok(Value::Null) };
    let needle = Needle::new(element_type(call, 0), value);
    interrupt::allocate(array.values.len() * ELEMENT_BYTES)?;

    let mut found = Vec::new();
    for (subscript, element) in (first_subscript(array)?..).zip(&array.values) {
        if needle.matches(element)? {
            found.push(Some(Value::Int4(subscript as i32)));
        }
    }
    Ok(Value::Array(Box::new(Array::one(found))))
}

/// Implements `array_replace`, and `array_remove`, which has no third argument.
pub(super) fn replace(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [Value::Array(array), old, new @ ..] = arguments else { return Ok(Value::Null) };
    if new.is_empty() && array.dims.len() > 1 {
        pg_bail!(FEATURE_NOT_SUPPORTED, "removing elements from multidimensional arrays is not supported");
    }

    let needle = Needle::new(element_type(call, 0), old);
    interrupt::allocate(array.values.len() * ELEMENT_BYTES)?;
    let mut values = Vec::with_capacity(array.values.len());
    for element in &array.values {
        let kept = if needle.matches(element)? { new.first() } else { Some(element.as_ref().unwrap_or(&Value::Null)) };
        match kept {
            Some(Value::Null) => values.push(None),
            Some(value) => values.push(Some(copy_of(value)?)),
            None => {}
        }
    }

    let mut dims = array.dims.clone();
    match &mut dims[..] {
        _ if values.is_empty() => dims.clear(),
        [only] => only.len = values.len() as i32,
        _ => {}
    }
    Ok(Value::Array(Box::new(Array { dims, values })))
}
