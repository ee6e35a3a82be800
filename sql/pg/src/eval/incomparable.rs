//! Detects at run time that two anonymous rows (`record`) cannot be compared. Either a field's type has no ordering,
//! such as `json`, or the rows have different types in the same field.
//!
//! The analyser cannot detect this, because it does not know the fields of an anonymous row.

use rupg_common::{Error, Result, SqlState};
use rupg_types::{Value, format_type, oid};

use super::fast_path;
use crate::{
    functions::value::KeyEncoding,
    kernel::types::{Representation, representation},
    tree::{base_type, element_type as element},
};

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

/// Finds the first field of a row whose type has no ordering, such as `json`. Returns that type's oid, and the row cut
/// off after that field, with the field itself set to NULL.
pub fn incomparable_field(value: &Value) -> Option<(u32, Value)> {
    let Value::Record(row) = value else { return None };
    row.types.iter().zip(&row.values).enumerate().find_map(|(at, (field_type, field))| {
        let (field_type, start) =
            if is_unordered(*field_type) { (*field_type, Value::Null) } else { incomparable_field(field)? };
        let values = row.values[..at].iter().cloned().chain([start]).collect();
        Some((field_type, super::record_of(row.types[..=at].to_vec(), values)))
    })
}

/// Builds the error (42883) for a comparison that has reached a field of a type without an order.
pub fn no_comparison(type_oid: u32) -> Error {
    pg_error!(UNDEFINED_FUNCTION, "could not identify a comparison function for type {}", format_type(type_oid))
}

pub(super) fn is_unordered(type_oid: u32) -> bool {
    if type_oid == 0 || fast_path::is_comparable(type_oid) {
        return false;
    }
    let base_oid = match representation(type_oid) {
        Representation::Extension(_) | Representation::Enum | Representation::Row => return false,
        Representation::Builtin(base_oid, _) => base_oid,
        Representation::Array(_) | Representation::Other => base_type(type_oid),
    };
    UNORDERED_TYPES.contains(&base_oid) || is_unordered(element(base_oid))
}

/// Returns true for `record` and `record[]`.
pub(super) fn is_anonymous(type_oid: u32) -> bool {
    matches!(type_oid, oid::RECORD | oid::RECORD_ARRAY)
}

/// The field types of the first anonymous row (`record`) seen for each ORDER BY or GROUP BY key. A later value of that
/// key with other field types cannot be compared with the first.
#[derive(Default)]
pub struct RowShapes(Vec<(u64, Vec<u32>)>);

impl RowShapes {
    /// Checks one value of an ORDER BY or GROUP BY key. Returns true if its anonymous rows (`record`) have the same
    /// field types as in the first value of that key. `place` is a unique number for the key.
    pub fn agrees(&mut self, place: u64, value: &Value) -> bool {
        /// A nested row is identified by the number `(place + 1) * PLACES + field number`. This constant exceeds the
        /// maximum number of fields in a row, so those numbers are distinct.
        const PLACES: u64 = 2048;

        match value {
            Value::Array(array) => array.values.iter().flatten().all(|element| self.agrees(place, element)),
            Value::Record(row) => {
                match self.0.iter().find(|(candidate, _)| *candidate == place) {
                    Some((_, types)) if *types != row.types => return false,
                    Some(_) => {}
                    None => self.0.push((place, row.types.clone())),
                }

                let mut fields = (1..)
                    .zip(row.types.iter().zip(&row.values))
                    .filter(|(_, (field_type, _))| is_anonymous(**field_type));
                fields.all(|(at, (_, field))| {
                    self.agrees(place.wrapping_add(1).wrapping_mul(PLACES).wrapping_add(at), field)
                })
            }
            _ => true,
        }
    }
}

/// The type and position of one field in the byte encoding of an anonymous row. An extra entry marks the row's end.
#[derive(Clone, Copy, Debug)]
pub struct RowField {
    /// The byte offset at which this field starts in the row's encoding. Two rows need to be compared on this field
    /// only if their encodings are equal up to this offset.
    pub offset: usize,
    /// The field's 1-based number in its row.
    pub column: usize,
    /// The oid of the field's type, or 0 in the entry that marks the row's end.
    pub type_oid: u32,
}

/// Appends an encoding of a `record` or `record[]` value to `bytes`. Two values have the same encoding only if they are
/// equal. Also appends the type and offset of each field to `fields`, in comparison order.
pub fn row_fields(value: &Value, bytes: &mut Vec<u8>, fields: &mut Vec<RowField>) -> Result<()> {
    const END: u8 = 0;

    bytes.push(1 + u8::from(value.is_null()));
    match value {
        Value::Array(array) => {
            for item in &array.values {
                row_fields(item.as_ref().unwrap_or(&Value::Null), bytes, fields)?;
            }
        }
        Value::Record(row) => {
            for (column, (field_type, field)) in (1..).zip(row.types.iter().zip(&row.values)) {
                fields.push(RowField { offset: bytes.len(), column, type_oid: *field_type });
                if is_anonymous(*field_type) {
                    row_fields(field, bytes, fields)?
                } else {
                    KeyEncoding::of(*field_type).item(field, bytes)?
                }
            }
            fields.push(RowField { offset: bytes.len(), column: row.types.len() + 1, type_oid: 0 });
        }
        _ => {}
    }
    bytes.push(END);
    Ok(())
}

/// Builds the error 42804 for comparing two rows whose field types differ. `field` is the first such field in one row,
/// and `other` is the oid of its type in the other row (0 if that row has ended).
pub fn dissimilar_fields(other: u32, field: RowField) -> Error {
    let message = match (other, field.type_oid) {
        (0, _) | (_, 0) => "cannot compare record types with different numbers of columns".to_owned(),
        (left, right) => {
            let [left, right] = [left, right].map(format_type);
            format!("cannot compare dissimilar column types {left} and {right} at record column {}", field.column)
        }
    };
    Error::new(SqlState::DATATYPE_MISMATCH, message)
}
