//! Fields of rows whose types have no order, such as `json`. Analysis does not see the fields of an anonymous row.

use rupg_analyze::types::element;
use rupg_common::{Error, SqlState};
use rupg_func::base_type;
use rupg_types::{Value, format_type, oid};

use super::fast_path;

/// The built-in types without a B-tree operator class.
const UNORDERED_TYPES: [u32; 14] = [
    oid::JSON,
    oid::JSONPATH,
    oid::XML,
    oid::POINT,
    oid::LSEG,
    oid::LINE,
    oid::PATH,
    oid::BOX,
    oid::POLYGON,
    oid::CIRCLE,
    oid::XID,
    oid::CID,
    oid::ACLITEM,
    oid::REFCURSOR,
];

/// The type of a row's first field that has no order, and the row without that field and the later ones.
pub fn incomparable_field(value: &Value) -> Option<(u32, Value)> {
    let Value::Record(row) = value else { return None };
    row.types.iter().zip(&row.values).enumerate().find_map(|(at, (of, field))| {
        let (of, start) = if is_unordered(*of) { (*of, Value::Null) } else { incomparable_field(field)? };
        let values = row.values[..at].iter().cloned().chain([start]).collect();
        Some((of, super::record_of(row.types[..=at].to_vec(), values)))
    })
}

/// 42883 for a comparison that has reached a field of this type.
pub fn no_comparison(type_oid: u32) -> Error {
    Error::new(
        SqlState::UNDEFINED_FUNCTION,
        format!("could not identify a comparison function for type {}", format_type(type_oid)),
    )
}

fn is_unordered(type_oid: u32) -> bool {
    if type_oid == 0 || fast_path::is_comparable(type_oid) {
        return false;
    }
    let of = base_type(type_oid);
    UNORDERED_TYPES.contains(&of) || is_unordered(element(of))
}
