//! The operators that pair the ranges of two multiranges (manual, 9.20).
//!
//! Each is one pass that finds what two ascending lists of spans have in common. A difference is what the first has in
//! common with the gaps of the second. One bound may be compared with all others, so each comparison counts its bytes.

use std::{cmp::Ordering, iter};

use rupg_common::Result;
use rupg_func::Call;
use rupg_pgcatalog::builtin;
use rupg_types::{RANGE_LB_INC, RANGE_LB_INF, RANGE_UB_INC, RANGE_UB_INF, Range, Value};

use super::{comparison_steps, wrong_arguments};
use crate::{
    catalog,
    functions::value::{compare, copy_of},
    interrupt,
};

/// The place of a bound among the values of a range's subtype.
#[derive(Clone, Copy)]
enum Cut<'a> {
    BeforeAll,
    Beside { value: &'a Value, is_after: bool },
    AfterAll,
}

/// The values between two cuts.
type Span<'a> = [Cut<'a>; 2];

fn span_of(range: &Range) -> Span<'_> {
    let has = |flag: u8| range.flags & flag != 0;
    let lower = Cut::Beside { value: &range.lower, is_after: !has(RANGE_LB_INC) };
    let upper = Cut::Beside { value: &range.upper, is_after: has(RANGE_UB_INC) };
    [if has(RANGE_LB_INF) { Cut::BeforeAll } else { lower }, if has(RANGE_UB_INF) { Cut::AfterAll } else { upper }]
}

/// The result is canonical if the cuts come from canonical ranges.
fn range_of([lower, upper]: Span<'_>) -> Result<Range> {
    let mut range = Range { flags: 0, lower: Value::Null, upper: Value::Null };
    if let Cut::Beside { value, is_after } = lower {
        range.lower = copy_of(value)?;
        range.flags |= if is_after { 0 } else { RANGE_LB_INC };
    } else {
        range.flags |= RANGE_LB_INF;
    }
    if let Cut::Beside { value, is_after } = upper {
        range.upper = copy_of(value)?;
        range.flags |= if is_after { RANGE_UB_INC } else { 0 };
    } else {
        range.flags |= RANGE_UB_INF;
    }
    Ok(range)
}

/// Returns the spans of a range or a multirange.
fn spans(value: &Value) -> Result<impl Iterator<Item = Span<'_>>> {
    let ranges = match value {
        Value::Multirange(ranges) => &ranges[..],
        Value::Range(range) => std::slice::from_ref(&**range),
        _ => return Err(wrong_arguments()),
    };
    Ok(ranges.iter().filter(|range| !range.is_empty()).map(span_of))
}

/// Returns the spans of all that a range or a multirange lacks. The first and the last may be empty.
fn gaps(value: &Value) -> Result<impl Iterator<Item = Span<'_>>> {
    let starts = iter::once(Cut::BeforeAll).chain(spans(value)?.map(|[_, upper]| upper));
    let ends = spans(value)?.map(|[lower, _]| lower).chain([Cut::AfterAll]);
    Ok(starts.zip(ends).map(|(start, end)| [start, end]))
}

/// A pass over two ascending lists of spans.
struct Sweep<L: Iterator, R: Iterator> {
    subtype: u32,
    lefts: iter::Peekable<L>,
    rights: iter::Peekable<R>,
}

impl<'a, L: Iterator<Item = Span<'a>>, R: Iterator<Item = Span<'a>>> Sweep<L, R> {
    /// The first multirange type among `types` tells how to compare.
    fn new(types: &[u32], lefts: L, rights: R) -> Self {
        let range_type =
            types.iter().find_map(|type_oid| builtin::multirange_range(catalog::types::base_type(*type_oid)));
        let subtype = range_type.and_then(builtin::range_subtype).unwrap_or(0);
        Sweep { subtype, lefts: lefts.peekable(), rights: rights.peekable() }
    }

    fn compare(&self, left: Cut<'_>, right: Cut<'_>) -> Result<Ordering> {
        Ok(match (left, right) {
            (Cut::Beside { value: left, is_after }, Cut::Beside { value: right, is_after: is_right_after }) => {
                self.compare_values(left, right)?.then(is_after.cmp(&is_right_after))
            }
            (Cut::BeforeAll, Cut::BeforeAll) | (Cut::AfterAll, Cut::AfterAll) => Ordering::Equal,
            (Cut::BeforeAll, _) | (_, Cut::AfterAll) => Ordering::Less,
            (Cut::AfterAll, _) | (_, Cut::BeforeAll) => Ordering::Greater,
        })
    }

    fn compare_values(&self, left: &Value, right: &Value) -> Result<Ordering> {
        interrupt::step(comparison_steps(left) + comparison_steps(right))?;
        // rupg would copy both numbers.
        if matches!(left, Value::Numeric(_))
            && let Some(order) = compare(left, right)
        {
            return Ok(order);
        }
        rupg_func::compare(self.subtype, left, self.subtype, right)
    }

    /// Returns the next span that both lists cover. Of equal cuts, such as those at 1.0 and 1.00, it has the left one.
    fn next_common(&mut self) -> Result<Option<Span<'a>>> {
        while let (Some(&left), Some(&right)) = (self.lefts.peek(), self.rights.peek()) {
            let lower = if self.compare(left[0], right[0])?.is_ge() { left[0] } else { right[0] };
            let upper = if self.compare(left[1], right[1])?.is_le() {
                self.lefts.next();
                left[1]
            } else {
                self.rights.next();
                right[1]
            };
            if self.compare(lower, upper)?.is_lt() {
                return Ok(Some([lower, upper]));
            }
        }
        Ok(None)
    }

    fn has_common(mut self) -> Result<bool> {
        Ok(self.next_common()?.is_some())
    }

    fn into_multirange(mut self) -> Result<Value> {
        let mut ranges = Vec::new();
        while let Some(span) = self.next_common()? {
            if ranges.len() == ranges.capacity() {
                interrupt::allocate(2 * size_of_val(&ranges[..]))?;
            }
            ranges.push(range_of(span)?);
        }
        ranges.shrink_to_fit();
        Ok(Value::Multirange(ranges))
    }
}

pub(super) fn intersection(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [left, right] = arguments else { return Err(wrong_arguments()) };
    Sweep::new(call.args, spans(left)?, spans(right)?).into_multirange()
}

pub(super) fn difference(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [left, right] = arguments else { return Err(wrong_arguments()) };
    Sweep::new(call.args, spans(left)?, gaps(right)?).into_multirange()
}

pub(super) fn overlaps(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [left, right] = arguments else { return Err(wrong_arguments()) };
    Sweep::new(call.args, spans(left)?, spans(right)?).has_common().map(Value::Bool)
}

pub(super) fn contains(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [whole, part] = arguments else { return Err(wrong_arguments()) };
    Ok(Value::Bool(!Sweep::new(call.args, spans(part)?, gaps(whole)?).has_common()?))
}

pub(super) fn is_contained(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [part, whole] = arguments else { return Err(wrong_arguments()) };
    Ok(Value::Bool(!Sweep::new(call.args, spans(part)?, gaps(whole)?).has_common()?))
}

/// Implements `@>` and `<@` of an element and a multirange, which is the argument at `AT`.
pub(super) fn has_element<const AT: usize>(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [_, _] = arguments else { return Err(wrong_arguments()) };
    let types = call.args.get(AT..).ok_or_else(wrong_arguments)?;

    let element = [false, true].map(|is_after| Cut::Beside { value: &arguments[1 - AT], is_after });
    Sweep::new(types, spans(&arguments[AT])?, iter::once(element)).has_common().map(Value::Bool)
}
