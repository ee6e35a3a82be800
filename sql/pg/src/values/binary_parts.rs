//! Rebuilds a value's binary form with other bytes for the scalars inside its arrays, rows and ranges.

use rupg_common::{Error, Result};
use rupg_pgcatalog::builtin::{self, TypeRow};
use rupg_types::oid;

use crate::{extensions::base_type, stack::too_deep};

/// The maximum nesting of rows, arrays and ranges. A row's binary form names the types of its fields, so a client could
/// nest without end.
const MAX_DEPTH: usize = 100;
/// The bytes of an array's length and lower bound in one dimension.
const DIMENSION_BYTES: usize = 8;

/// The structure of a type's binary form. A domain has that of its base type.
pub(super) enum BinaryLayout {
    /// A value of this type, which is no array, row or range.
    Scalar(&'static TypeRow),
    /// This many bytes, then length-prefixed values of this type.
    Items(usize, u32),
    Array(u32),
    Row,
}

pub(super) fn malformed_error() -> Error {
    pg_error!(INVALID_BINARY_REPRESENTATION, "incorrect binary data format")
}

pub(super) fn layout(type_oid: u32) -> Result<BinaryLayout> {
    let Some(row) = crate::kernel::type_row(type_oid) else {
        let is_array = crate::catalog::types::is_array(type_oid);
        return Ok(if is_array { BinaryLayout::Array(oid::RECORD) } else { BinaryLayout::Row });
    };

    Ok(match (type_oid, row.kind) {
        // The kernels take an extension's type for a domain over text.
        _ if base_type::find_by_oid(type_oid).is_some() => BinaryLayout::Scalar(row),
        (oid::RECORD, _) | (_, b'c') => BinaryLayout::Row,
        (_, b'd') => return layout(row.base),
        (_, b'r') => BinaryLayout::Items(1, builtin::range_subtype(type_oid).ok_or_else(malformed_error)?),
        (_, b'm') => BinaryLayout::Items(4, builtin::multirange_range(type_oid).ok_or_else(malformed_error)?),
        _ if row.category == b'A' || type_oid == oid::RECORD_ARRAY => BinaryLayout::Array(row.elem),
        _ => BinaryLayout::Scalar(row),
    })
}

/// Moves `count` bytes from `rest` to `out`, and returns them.
pub(super) fn copy<'a>(count: usize, rest: &mut &'a [u8], out: &mut Vec<u8>) -> Result<&'a [u8]> {
    let bytes = rest.split_off(..count).ok_or_else(malformed_error)?;
    out.extend_from_slice(bytes);
    Ok(bytes)
}

fn copy_u32(rest: &mut &[u8], out: &mut Vec<u8>) -> Result<u32> {
    copy(4, rest, out)?.try_into().map(u32::from_be_bytes).map_err(|_| malformed_error())
}

/// A conversion of each scalar in a value. Its methods fail with 22P03 for malformed bytes, and with
/// 54001 for too many levels.
pub(super) trait ScalarConversion {
    /// Appends the new bytes of a scalar of this type.
    fn convert_scalar(&self, scalar_type: &TypeRow, bytes: &[u8], out: &mut Vec<u8>) -> Result<()>;

    /// Appends the converted form of a value that lies `depth` levels inside another.
    fn convert_value(&self, type_oid: u32, mut bytes: &[u8], out: &mut Vec<u8>, depth: usize) -> Result<()> {
        let rest = &mut bytes;
        let element = match layout(type_oid)? {
            _ if depth > MAX_DEPTH => return Err(too_deep()),
            BinaryLayout::Scalar(scalar_type) => return self.convert_scalar(scalar_type, rest, out),
            BinaryLayout::Row => {
                for _ in 0..copy_u32(rest, out)? {
                    let field = copy_u32(rest, out)?;
                    self.convert_item(field, rest, out, depth + 1)?;
                }
                return copy(rest.len(), rest, out).map(drop);
            }
            BinaryLayout::Items(header, element) => copy(header, rest, out).map(|_| element)?,
            BinaryLayout::Array(element) => {
                // After the number of dimensions come the flags, the element type and the dimensions.
                let dimensions = copy_u32(rest, out)? as usize;
                copy(8 + DIMENSION_BYTES * dimensions, rest, out).map(|_| element)?
            }
        };

        while !rest.is_empty() {
            self.convert_item(element, rest, out, depth + 1)?;
        }
        Ok(())
    }

    /// Converts the length-prefixed value at the start of `rest`. The length is -1 for NULL.
    fn convert_item(&self, type_oid: u32, rest: &mut &[u8], out: &mut Vec<u8>, depth: usize) -> Result<()> {
        let length = copy_u32(rest, out)?;
        if length == u32::MAX {
            return Ok(());
        }

        let start = out.len();
        self.convert_value(type_oid, rest.split_off(..length as usize).ok_or_else(malformed_error)?, out, depth)?;
        let length = u32::try_from(out.len() - start).map_err(|_| malformed_error())?;
        out[start - 4..start].copy_from_slice(&length.to_be_bytes());
        Ok(())
    }
}
