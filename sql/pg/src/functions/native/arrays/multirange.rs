//! Makes multiranges of ranges in any order (manual, 8.17).

use rupg_common::Result;
use rupg_func::Call;
use rupg_types::{Range, Value};

use super::{comparison_steps, search::sort_key, sort_by, wrong_arguments};
use crate::{functions::native::cost::size_of_arguments, interrupt, kernel};

/// Ranges are merged in batches of about so many steps, without a check for interrupts.
const BATCH_STEPS: usize = 4096;
/// The steps of a range, without those of its bounds.
const RANGE_STEPS: usize = 12;

/// Returns the multirange of the type `type_oid` that covers these ranges.
pub(crate) fn multirange_of(type_oid: u32, mut ranges: Vec<Range>) -> Result<Value> {
    kernel::register_type(type_oid);

    // The longest bounds may be compared and copied for each range.
    let bound_steps = ranges.iter().map(|range| comparison_steps(&range.lower) + comparison_steps(&range.upper));
    let range_steps = RANGE_STEPS + bound_steps.max().unwrap_or(0);
    let batch_length = BATCH_STEPS.div_ceil(range_steps);
    if ranges.len() > batch_length {
        ranges = sorted(type_oid, ranges)?;
    }

    interrupt::allocate(size_of_val(&ranges[..]))?;
    let mut merged = Vec::with_capacity(ranges.len());
    let mut rest = ranges.into_iter();
    while rest.len() > 0 {
        // Of those merged so far, only the last can reach the ranges that follow.
        let batch = Vec::from_iter(merged.pop().into_iter().chain(rest.by_ref().take(batch_length)));
        interrupt::step(batch.len() * range_steps)?;
        if let Value::Multirange(batch) = rupg_func::range_agg(type_oid, batch)? {
            merged.extend(batch);
        }
    }
    merged.shrink_to_fit();
    Ok(Value::Multirange(merged))
}

fn sorted(type_oid: u32, ranges: Vec<Range>) -> Result<Vec<Range>> {
    interrupt::allocate(ranges.len() * size_of::<(Vec<u8>, Value)>())?;
    let mut keyed = Vec::with_capacity(ranges.len());
    for range in ranges {
        let range = Value::Range(Box::new(range));
        keyed.push((sort_key(type_oid, &range)?, range));
    }

    sort_by(&mut keyed, |left, right| left.0.cmp(&right.0))?;
    interrupt::allocate(keyed.len() * size_of::<Range>())?;
    let unboxed = |(_, range)| if let Value::Range(range) = range { *range } else { Range::empty() };
    Ok(keyed.into_iter().map(unboxed).collect())
}

pub(super) fn from_array(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [Value::Array(array)] = arguments else { return Err(wrong_arguments()) };
    if array.dims.len() > 1 {
        pg_bail!(CARDINALITY_VIOLATION, "multiranges cannot be constructed from multidimensional arrays");
    }

    interrupt::allocate(size_of_arguments(arguments))?;
    let mut ranges = Vec::with_capacity(array.values.len());
    for element in &array.values {
        let Some(Value::Range(range)) = element else {
            pg_bail!(NULL_VALUE_NOT_ALLOWED, "multirange values cannot contain null members");
        };
        ranges.push(Range::clone(range));
    }
    multirange_of(call.ret, ranges)
}

pub(super) fn union(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [Value::Multirange(left), Value::Multirange(right)] = arguments else { return Err(wrong_arguments()) };
    interrupt::allocate(size_of_arguments(arguments))?;
    multirange_of(call.ret, [&left[..], &right[..]].concat())
}
