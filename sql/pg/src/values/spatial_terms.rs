//! Index terms of points and network addresses, for GiST and SP-GiST indexes. A search scans a range of terms. Pure
//! logic, without I/O.
//!
//! ```text
//!   point   two terms:  'x' ‖ the coordinate      'y' ‖ the coordinate      (8 order-preserving bytes each)
//!   inet    one term:   bits of the family ‖ the network's address ‖ the length of its mask
//! ```
//!
//! As with [`super::terms`], a search may return false positives, and the bytes of a term are part of the storage
//! format.

use std::collections::BTreeSet;

use rupg_types::{Inet, Value, oid};

use super::terms::TermQuery;
use crate::tree::base_type;

const X: u8 = b'x';
const Y: u8 = b'y';
/// A margin for index searches that safely covers the tolerance (1e-6) with which geometric operators compare
/// coordinates.
const TOLERANCE: f64 = 2e-6;
/// An upper bound for the relative rounding error of the geometric operators.
const ROUNDING: f64 = 1e-12;

/// Returns whether values of the type can be indexed in a GiST or SP-GiST index: points and network addresses.
pub fn has(type_oid: u32) -> bool {
    matches!(base_type(type_oid), oid::POINT | oid::INET | oid::CIDR)
}

/// Returns the index terms (search keys) of a point or a network address. NULL has none.
pub fn of(value: &Value) -> BTreeSet<Vec<u8>> {
    match (value, &decode_coordinates(value)[..]) {
        (Value::Inet(address), _) => BTreeSet::from([network_term(address, address.bits, false)]),
        (_, &[x, y]) => BTreeSet::from([coordinate_term(X, x), coordinate_term(Y, y)]),
        _ => BTreeSet::new(),
    }
}

/// Returns whether [`search`] supports this operator for these operand types.
pub fn serves(subject: u32, operator: &str, operand: u32) -> bool {
    match (base_type(subject), base_type(operand)) {
        (oid::POINT, oid::POINT) => matches!(operator, "<<" | ">>" | "<<|" | "|>>" | "<^" | ">^" | "~="),
        (oid::POINT, oid::BOX | oid::CIRCLE) => operator == "<@",
        (oid::INET | oid::CIDR, oid::INET | oid::CIDR) => matches!(operator, "<<" | "<<=" | ">>" | ">>=" | "&&" | "="),
        _ => false,
    }
}

/// Returns the index search that finds the candidates for `value OPERATOR operand`. The operator must be one for which
/// [`serves`] is true. Returns `None` if the index cannot help.
pub fn search(operator: &str, operand: &Value) -> Option<TermQuery> {
    if let Value::Inet(address) = operand {
        return network_query(operator, address);
    }

    let numbers = Some(decode_coordinates(operand)).filter(|all| all.iter().all(|number| number.is_finite()))?;
    let rectangle = |x, y| TermQuery::All(vec![coordinate_range_query(X, x), coordinate_range_query(Y, y)]);
    Some(match (operator, &numbers[..]) {
        ("<<", &[x, _]) => coordinate_range_query(X, [f64::NEG_INFINITY, x]),
        (">>", &[x, _]) => coordinate_range_query(X, [x, f64::INFINITY]),
        ("<<|" | "<^", &[_, y]) => coordinate_range_query(Y, [f64::NEG_INFINITY, y]),
        ("|>>" | ">^", &[_, y]) => coordinate_range_query(Y, [y, f64::INFINITY]),
        ("~=", &[x, y]) => rectangle([x, x], [y, y]),
        ("<@", &[right, top, left, bottom]) => rectangle([left, right], [bottom, top]),
        ("<@", &[x, y, radius]) => {
            let radius = radius * (1.0 + ROUNDING);
            rectangle([x - radius, x + radius], [y - radius, y + radius])
        }
        _ => return None,
    })
}

/// Decodes the coordinates of a geometric value, which is held in its binary form.
fn decode_coordinates(value: &Value) -> Vec<f64> {
    let Value::Bytea(bytes) = value else { return Vec::new() };
    bytes.as_chunks().0.iter().map(|number| f64::from_be_bytes(*number)).collect()
}

/// Returns the index term (search key) of one coordinate of a point. NaN may sort anywhere, because a NaN coordinate
/// never matches a search, whose operand is always finite.
fn coordinate_term(axis: u8, number: f64) -> Vec<u8> {
    let bits = if number < 0.0 { !number.to_bits() } else { number.to_bits() | 1 << 63 };
    [&[axis][..], &bits.to_be_bytes()].concat()
}

fn coordinate_range_query(axis: u8, [least, most]: [f64; 2]) -> TermQuery {
    let margin = |number: f64| TOLERANCE + number.abs() * ROUNDING;
    TermQuery::Between(coordinate_term(axis, least - margin(least)), coordinate_term(axis, most + margin(most)))
}

/// Returns the index term (search key) of the network given by the first `bits` bits of an address. With `is_last`,
/// returns the greatest term within that network instead.
fn network_term(address: &Inet, bits: u8, is_last: bool) -> Vec<u8> {
    let bytes = (0_u8..).zip(address.bytes()).map(|(at, byte)| {
        let host = u8::MAX.checked_shr(bits.saturating_sub(8 * at).into()).unwrap_or(0);
        if is_last { byte | host } else { byte & !host }
    });
    [address.family.max_bits()].into_iter().chain(bytes).chain([if is_last { u8::MAX } else { bits }]).collect()
}

fn network_query(operator: &str, address: &Inet) -> Option<TermQuery> {
    let inner =
        || TermQuery::Between(network_term(address, address.bits, false), network_term(address, address.bits, true));
    let outer = || (0..=address.bits).map(|bits| TermQuery::Term(network_term(address, bits, false)));
    Some(match operator {
        "=" => TermQuery::Term(network_term(address, address.bits, false)),
        "<<" | "<<=" => inner(),
        ">>" | ">>=" => TermQuery::Any(outer().collect()),
        "&&" => TermQuery::Any(outer().chain([inner()]).collect()),
        _ => return None,
    })
}
