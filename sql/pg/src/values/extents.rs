//! Extents: ranges and other values as closed intervals of 64-bit ordinals, and the index terms that find overlapping
//! ones. Pure logic, without I/O.
//!
//! Ordinals keep the order of values, but several values may share one. So values that overlap have extents that
//! intersect, and the reverse need not hold.
//!
//! ```text
//!   term   length class ‖ start ‖ end      the class is the number of hexadecimal digits of end − start
//!          17 ‖ end ‖ start                an extent that starts at 0, as a range without a lower bound does
//!          18                              an empty range
//! ```
//!
//! An extent of a class can only reach a point from a bounded distance before it. So a search for overlaps scans one
//! run of terms in each class. The ordinals and the bytes of a term are part of the storage format.

use std::collections::BTreeSet;

use rupg_pgcatalog::builtin;
use rupg_types::{Inet, Numeric, NumericSign, RANGE_LB_INC, RANGE_UB_INC, Range, Value, oid};

use super::terms::TermQuery;
use crate::{kernel::register_type, tree::base_type};

/// The first and the last ordinal of a value.
pub type Extent = [u64; 2];

/// The extent that intersects every other.
pub const ALL: Extent = [0, u64::MAX];
/// The length of the term of an extent, in bytes.
pub const TERM_BYTES: usize = 17;

/// The greatest length class.
const LONGEST: u8 = 16;
const UNBOUNDED_BELOW: u8 = 17;
const EMPTY: u8 = 18;
/// A multirange with more ranges than this has a single extent, from its first range to its last.
const MAX_EXTENTS: usize = 16;
/// The greatest magnitude that [`ordinals_around`] tells apart.
const SPACED_LIMIT: i128 = (1 << 62) - 1;

/// Returns whether the type is a range or multirange whose bounds have ordinals: numbers, dates or times.
pub fn is_range(type_oid: u32) -> bool {
    register_type(type_oid);
    let base = base_type(type_oid);
    builtin::range_subtype(builtin::multirange_range(base).unwrap_or(base)).is_some_and(|subtype| {
        matches!(base_type(subtype), oid::INT2 | oid::INT4 | oid::INT8 | oid::FLOAT4 | oid::FLOAT8 | oid::NUMERIC)
            || matches!(base_type(subtype), oid::DATE | oid::TIME | oid::TIMESTAMP | oid::TIMESTAMPTZ)
    })
}

/// Returns whether values of the type have extents: those of [`is_range`], network addresses and geometric figures.
pub fn has(type_oid: u32) -> bool {
    is_range(type_oid)
        || matches!(base_type(type_oid), oid::INET | oid::CIDR | oid::POINT | oid::BOX | oid::POLYGON | oid::CIRCLE)
}

/// Returns the extents of a value whose type [`has`] them, or of a bound of such a range. NULL and an empty range have
/// none. The extent of a geometric figure is that of its x coordinates.
pub fn of(type_oid: u32, value: &Value) -> Vec<Extent> {
    match value {
        Value::Null => Vec::new(),
        Value::Range(range) => Vec::from_iter(range_extent(range)),
        Value::Multirange(ranges) => {
            let extents = Vec::from_iter(ranges.iter().filter_map(range_extent));
            match extents[..] {
                [[start, _], .., [_, end]] if extents.len() > MAX_EXTENTS => vec![[start, end]],
                _ => extents,
            }
        }
        Value::Inet(address) => vec![network_extent(address)],
        Value::Bytea(figure) => vec![geometry_extent(base_type(type_oid) == oid::CIRCLE, figure)],
        bound => vec![ordinals(bound).map_or(ALL, |[_, at, _]| [at, at])],
    }
}

/// Returns the extents around the outer bounds of a range or multirange with these `extents`. Those of adjacent ranges
/// (`-|-`) intersect.
pub fn borders(extents: &[Extent]) -> Vec<Extent> {
    let (Some([start, _]), Some([_, end])) = (extents.first(), extents.last()) else { return Vec::new() };
    vec![[start.saturating_sub(1), *start], [*end, end.saturating_add(1)]]
}

fn range_extent(range: &Range) -> Option<Extent> {
    let has = |flag: u8| range.flags & flag != 0;
    let lower = ordinals(&range.lower).filter(|_| range.has_lower());
    let upper = ordinals(&range.upper).filter(|_| range.has_upper());
    let start = lower.map_or(0, |[_, at, above]| if has(RANGE_LB_INC) { at } else { above });
    let end = upper.map_or(u64::MAX, |[below, at, _]| if has(RANGE_UB_INC) { at } else { below });
    (!range.is_empty()).then_some([start, end.max(start)])
}

/// Returns the ordinals of the positions just below a value, at it, and just above it.
fn ordinals(value: &Value) -> Option<[u64; 3]> {
    const SECOND_US: i128 = 1_000_000;

    let dense = |at: u64| [at.saturating_sub(1), at, at];
    Some(match value {
        Value::Int2(number) => dense(integer_ordinal((*number).into())),
        Value::Int4(number) | Value::Date(number) => dense(integer_ordinal((*number).into())),
        Value::Int8(number) => dense(integer_ordinal(*number)),
        Value::Float4(number) => dense(float_ordinal((*number).into())),
        Value::Float8(number) => dense(float_ordinal(*number)),
        // Whole seconds get round binary ordinals, whose extents need few locks.
        Value::Time(time) | Value::Timestamp(time) | Value::TimestampTz(time) => {
            let time = i128::from(*time);
            ordinals_around((time.div_euclid(SECOND_US) << 20) + time.rem_euclid(SECOND_US), true)
        }
        Value::Numeric(number) => numeric_ordinals(number),
        _ => return None,
    })
}

fn integer_ordinal(number: i64) -> u64 {
    (number ^ i64::MIN).cast_unsigned()
}

/// Returns the ordinal of a float. Both zeros are equal, and NaN is the greatest value.
fn float_ordinal(number: f64) -> u64 {
    match number {
        _ if number.is_nan() => u64::MAX,
        ..0.0 => !number.to_bits(),
        _ => number.to_bits() | 1 << 63,
    }
}

/// Like [`ordinals`], for a value that is exactly the number `floor`, or else lies between it and the next. Exact
/// values get the even ordinals, so that a bound tells whether it includes its value.
fn ordinals_around(floor: i128, is_exact: bool) -> [u64; 3] {
    let at = integer_ordinal(2 * floor.clamp(-SPACED_LIMIT, SPACED_LIMIT) as i64);
    if is_exact && floor.abs() < SPACED_LIMIT { [at - 1, at, at + 1] } else { [at + 1; 3] }
}

/// Returns the ordinals of a numeric, which consist of its weight and its first four base-10000 digits.
fn numeric_ordinals(number: &Numeric) -> [u64; 3] {
    const DIGITS: usize = 4;
    const LEAST_WEIGHT: i16 = -64;
    const GREATEST_WEIGHT: i16 = 63;

    let sign = number.sign();
    let digits = number.digits();
    let (magnitude, is_exact) = match number.weight() {
        _ if matches!(sign, NumericSign::NaN | NumericSign::Infinity | NumericSign::NegativeInfinity) => {
            (SPACED_LIMIT, false)
        }
        _ if digits.is_empty() => (0, true),
        ..LEAST_WEIGHT => (0, false),
        weight @ LEAST_WEIGHT..=GREATEST_WEIGHT => {
            let digit = |at: usize| i128::from(digits.get(at).copied().unwrap_or(0));
            let leading = (0..DIGITS).fold(0, |sum, at| sum * 10_000 + digit(at));
            ((i128::from(weight - LEAST_WEIGHT) << 54) + leading, digits.iter().skip(DIGITS).all(|digit| *digit == 0))
        }
        _ => (SPACED_LIMIT, false),
    };

    match sign {
        NumericSign::Negative | NumericSign::NegativeInfinity => {
            ordinals_around(-magnitude - i128::from(!is_exact), is_exact)
        }
        _ => ordinals_around(magnitude, is_exact),
    }
}

/// Returns the extent of a network: one bit for the family, then the first 63 bits of its addresses.
fn network_extent(address: &Inet) -> Extent {
    let family = u64::from(address.family.max_bits() > 32) << 63;
    let first = (u128::from_be_bytes(address.masked(address.bits).addr) >> 65) as u64;
    let hosts = (u64::MAX >> 1).checked_shr(address.bits.into()).unwrap_or(0);
    [family | first, family | first | hosts]
}

/// Returns the extent of a geometric figure in its binary form, widened by the tolerance of the geometric operators.
fn geometry_extent(is_circle: bool, figure: &[u8]) -> Extent {
    /// The low bits of an ordinal that are rounded away, so that the extent needs few locks.
    const ROUNDED: u64 = u32::MAX as u64;

    // A polygon begins with the number of its points, in four bytes.
    let (_, numbers) = figure.as_rchunks::<8>();
    let numbers = Vec::from_iter(numbers.iter().map(|number| f64::from_be_bytes(*number)));
    let scale = numbers.iter().map(|number| number.abs()).sum::<f64>();
    let (least, most) = match numbers[..] {
        _ if !scale.is_finite() || numbers.is_empty() => return ALL,
        [x, _, radius] if is_circle => (x - radius, x + radius),
        _ => numbers.iter().step_by(2).fold((f64::MAX, f64::MIN), |(least, most), x| (x.min(least), x.max(most))),
    };

    let margin = 2e-6 + scale * 1e-12;
    [float_ordinal(least - margin) & !ROUNDED, float_ordinal(most + margin) | ROUNDED]
}

fn encode(class: u8, first: u64, second: u64) -> Vec<u8> {
    [&[class][..], &first.to_be_bytes(), &second.to_be_bytes()].concat()
}

/// Returns the index term of an extent.
pub fn term([start, end]: Extent) -> Vec<u8> {
    match start {
        0 => encode(UNBOUNDED_BELOW, end, start),
        _ => encode((u64::BITS - (end - start).leading_zeros()).div_ceil(4) as u8, start, end),
    }
}

/// Returns whether the extent with this index term intersects `extent`. True for bytes that are no such term.
pub fn intersects(term: &[u8], [start, end]: Extent) -> bool {
    let (_, [first, second]) = term.as_rchunks::<8>() else { return true };
    let first = u64::from_be_bytes(*first);
    let second = u64::from_be_bytes(*second);
    first.min(second) <= end && start <= first.max(second)
}

/// Returns the inclusive runs of terms that contain those of all extents that intersect `extent`.
pub fn overlapping([start, end]: Extent) -> impl Iterator<Item = [Vec<u8>; 2]> {
    let of_class = move |class: u8| {
        let longest = u64::MAX.checked_shr(4 * u32::from(LONGEST - class)).unwrap_or(0);
        [encode(class, start.saturating_sub(longest), 0), encode(class, end, u64::MAX)]
    };
    let unbounded = [encode(UNBOUNDED_BELOW, start, 0), encode(UNBOUNDED_BELOW, u64::MAX, u64::MAX)];
    (0..=LONGEST).map(of_class).chain([unbounded])
}

/// Returns whether `term` is the only one in a run of [`overlapping`]. That holds if the run is that of the extents of
/// a single ordinal, and has only the ordinal of `term`.
pub fn is_only_term([first, last]: [&[u8]; 2], term: &[u8]) -> bool {
    let class_and_start = &term[..term.len().min(1 + size_of::<u64>())];
    term.first() == Some(&0) && first.starts_with(class_and_start) && last.starts_with(class_and_start)
}

/// Returns the terms under which an index stores a range or multirange. NULL has none.
pub fn terms(range: u32, value: &Value) -> BTreeSet<Vec<u8>> {
    match of(range, value) {
        none if none.is_empty() && !value.is_null() => BTreeSet::from([vec![EMPTY]]),
        extents => extents.into_iter().map(term).collect(),
    }
}

/// Returns whether [`search`] supports this operator.
pub fn serves(operator: &str) -> bool {
    matches!(operator, "&&" | "@>" | "<@" | "=" | "-|-")
}

/// Returns the index search for `value OPERATOR operand`, where `value` has the type `range`. The operand is a range, a
/// multirange or an element. Returns `None` if the index cannot help.
pub fn search(range: u32, operator: &str, operand: &Value) -> Option<TermQuery> {
    let extents = of(range, operand);
    let (searched, takes_empty) = match (operator, extents.first().copied()) {
        ("&&", _) => (extents, false),
        ("-|-", _) => (borders(&extents), false),
        ("@>" | "=", Some([start, _])) => (vec![[start, start]], false),
        ("<@" | "=", _) => (extents, true),
        _ => return None,
    };

    let runs = searched.into_iter().flat_map(overlapping).map(|[first, last]| TermQuery::Between(first, last));
    Some(TermQuery::Any(runs.chain(takes_empty.then(|| TermQuery::Term(vec![EMPTY]))).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{SessionSnapshot, io};

    fn value(type_oid: u32, text: &str) -> Value {
        io::input(type_oid, -1, text, &SessionSnapshot::default()).unwrap()
    }

    fn is_found(stored: Extent, extent: Extent) -> bool {
        let stored = term(stored);
        overlapping(extent).any(|[first, last]| first <= stored && stored <= last) && intersects(&stored, extent)
    }

    #[test]
    fn ordinals_keep_the_order_of_values() {
        let numerics =
            "-Infinity -1e300 -2.00000000000000000001 -2 -1e-300 0 1e-300 0.5 2 2.00000000000000000001 1e300 NaN";
        let times = "-infinity 1999-12-31T23:59:59.999999 2000-01-01 2000-01-01T00:00:00.000001 294276-01-01 infinity";
        for (type_oid, ascending) in
            [(oid::NUMERIC, numerics), (oid::TIMESTAMP, times), (oid::FLOAT8, "-Infinity -1 0 1e-320 Infinity NaN")]
        {
            let all = ascending.split(' ').flat_map(|text| ordinals(&value(type_oid, text)).unwrap());
            assert!(all.is_sorted(), "{ascending}");
        }
    }

    #[test]
    fn a_search_finds_exactly_the_intersecting_extents() {
        let points = [0, 1, 15, 16, 17, 255, 256, 1 << 40, u64::MAX - 1, u64::MAX];
        let extents = points.iter().flat_map(|start| points.iter().map(move |end| [*start, *end]));
        let extents = Vec::from_iter(extents.filter(|[start, end]| start <= end));
        for (stored, searched) in extents.iter().flat_map(|one| extents.iter().map(move |other| (*one, *other))) {
            assert_eq!(is_found(stored, searched), stored[0] <= searched[1] && searched[0] <= stored[1]);
        }
    }

    #[test]
    fn adjacent_ranges_meet_only_at_their_borders() {
        for (type_oid, one, other) in [
            (oid::INT4RANGE, "[1,5)", "[5,9)"),
            (oid::NUMRANGE, "(1,5.5]", "(5.50,9]"),
            (oid::TSRANGE, "[2024-01-01 09:00,2024-01-01 10:00)", "[2024-01-01 10:00,)"),
        ] {
            let [one, other] = [one, other].map(|text| of(type_oid, &value(type_oid, text)));
            assert!(!is_found(one[0], other[0]));
            assert!(is_found(borders(&one)[1], borders(&other)[0]));
        }
    }

    #[test]
    fn terms_keep_their_bytes() {
        for (type_oid, text, expected) in [
            (oid::INT4RANGE, "[1,17)", "0180000000000000018000000000000010"),
            (oid::TSRANGE, "(,2000-01-01 00:00:01)", "1180000000001fffff0000000000000000"),
            (oid::NUMRANGE, "[0,0]", "0080000000000000008000000000000000"),
            (oid::DATERANGE, "empty", "12"),
        ] {
            let bytes = terms(type_oid, &value(type_oid, text)).into_iter().flatten();
            assert_eq!(String::from_iter(bytes.map(|byte| format!("{byte:02x}"))), expected, "{text}");
        }
    }
}
