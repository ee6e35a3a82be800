//! Converts the texts within a value's binary form between UTF-8 and a client's encoding, as PostgreSQL's send and
//! receive functions do.

use rupg_common::{Error, Result, SqlState};
use rupg_pgcatalog::builtin;
use rupg_types::oid;

use crate::{encoding::Encoding, extensions::base_type, oids, parse::parsed::not_yet};

/// The maximum nesting of rows, arrays and ranges. A row's binary form names the types of its fields, so a client could
/// nest without end.
const MAX_DEPTH: usize = 100;
/// The bytes of an array's length and lower bound in one dimension.
const DIMENSION_BYTES: usize = 8;

/// The direction of a conversion, with the encoding that is not UTF-8.
#[derive(Clone, Copy, Debug)]
pub enum Conversion {
    /// From this encoding to UTF-8.
    From(Encoding),
    /// From UTF-8 to this encoding.
    To(Encoding),
}

/// The structure of a type's binary form, as far as it concerns text.
enum BinaryLayout {
    /// Text, after this many other bytes.
    Text(usize),
    /// This many bytes, then length-prefixed values of this type.
    Items(usize, u32),
    Array(u32),
    Row,
    WithoutText,
}

fn malformed_error() -> Error {
    Error::new(SqlState::INVALID_BINARY_REPRESENTATION, "incorrect binary data format")
}

fn layout(type_oid: u32) -> Result<BinaryLayout> {
    let unsupported = || {
        not_yet(&format!("the binary form of {} in a client encoding other than UTF8", crate::types::shown(type_oid)))
    };
    let Some(row) = crate::kernel::type_row(type_oid) else {
        // The row type of a table or a view has the oid after that of its array type.
        let relation =
            oids::table_of(type_oid).map(oids::oid_of).or(oids::object_of(type_oid).map(oids::oid_of_relation));
        let is_array = relation.is_some_and(|relation| type_oid == oids::row_type_array(relation));
        return Ok(if is_array { BinaryLayout::Array(oid::RECORD) } else { BinaryLayout::Row });
    };

    if let Some(base_type) = base_type::find_by_oid(type_oid) {
        return match base_type.name {
            _ if base_type.is_text => Ok(BinaryLayout::Text(0)),
            "hstore" => Ok(BinaryLayout::Items(4, oid::TEXT)),
            "vector" | "halfvec" => Ok(BinaryLayout::WithoutText),
            _ => Err(unsupported()),
        };
    }

    Ok(match (type_oid, row.kind) {
        (oid::JSON | oid::UNKNOWN | oid::CSTRING | oid::REFCURSOR, _) | (_, b'e') => BinaryLayout::Text(0),
        (oid::JSONB | oid::JSONPATH, _) => BinaryLayout::Text(1),
        (oid::XML | oid::TSVECTOR | oid::TSQUERY, _) => return Err(unsupported()),
        (oid::RECORD, _) | (_, b'c') => BinaryLayout::Row,
        (_, b'd') => return layout(row.base),
        (_, b'r') => BinaryLayout::Items(1, builtin::range_subtype(type_oid).ok_or_else(malformed_error)?),
        (_, b'm') => BinaryLayout::Items(4, builtin::multirange_range(type_oid).ok_or_else(malformed_error)?),
        _ if row.category == b'A' || type_oid == oid::RECORD_ARRAY => BinaryLayout::Array(row.elem),
        _ if row.category == b'S' => BinaryLayout::Text(0),
        _ => BinaryLayout::WithoutText,
    })
}

/// Moves `count` bytes from `rest` to `out`, and returns them.
fn copy<'a>(count: usize, rest: &mut &'a [u8], out: &mut Vec<u8>) -> Result<&'a [u8]> {
    let bytes = rest.split_off(..count).ok_or_else(malformed_error)?;
    out.extend_from_slice(bytes);
    Ok(bytes)
}

fn copy_u32(rest: &mut &[u8], out: &mut Vec<u8>) -> Result<u32> {
    copy(4, rest, out)?.try_into().map(u32::from_be_bytes).map_err(|_| malformed_error())
}

impl Conversion {
    /// Appends the converted binary form of a value of type `type_oid`. The text form of any value converts as type
    /// `text`.
    ///
    /// Fails as [`Encoding::decode`] and [`Encoding::encode`] do, with 22P03 for malformed bytes, and with 0A000 for
    /// `xml`, `tsvector` and `tsquery`.
    pub fn value(self, type_oid: u32, bytes: &[u8], out: &mut Vec<u8>) -> Result<()> {
        self.convert_value(type_oid, bytes, out, 0)
    }

    /// Like [`Conversion::value`], for the length-prefixed value at the start of `rest`. The length is -1 for NULL.
    pub fn field(self, type_oid: u32, rest: &mut &[u8], out: &mut Vec<u8>) -> Result<()> {
        self.convert_item(type_oid, rest, out, 0)
    }

    fn convert_item(self, type_oid: u32, rest: &mut &[u8], out: &mut Vec<u8>, depth: usize) -> Result<()> {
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

    fn convert_value(self, type_oid: u32, mut bytes: &[u8], out: &mut Vec<u8>, depth: usize) -> Result<()> {
        let rest = &mut bytes;
        let element = match layout(type_oid)? {
            _ if depth > MAX_DEPTH => return Err(malformed_error()),
            BinaryLayout::WithoutText => return copy(rest.len(), rest, out).map(drop),
            BinaryLayout::Text(header) => {
                copy(header, rest, out)?;
                out.extend_from_slice(&match self {
                    Conversion::From(encoding) => encoding.decode(rest)?,
                    Conversion::To(encoding) => encoding.encode(rest)?,
                });
                return Ok(());
            }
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
}

#[cfg(test)]
mod tests {
    use rupg_types::{Array, Value};

    use super::*;

    #[test]
    fn the_lengths_within_an_array_follow_its_texts() {
        let latin1 = Encoding::named("latin1").unwrap().unwrap();
        let array = Value::Array(Box::new(Array::one(vec![Some(Value::text("é")), None])));
        let sent = crate::io::send(oid::TEXT_ARRAY, &array).unwrap();
        let mut there = Vec::new();
        let mut back = Vec::new();
        Conversion::To(latin1).value(oid::TEXT_ARRAY, &sent, &mut there).unwrap();
        assert!(there.ends_with(b"\0\0\0\x01\xe9\xff\xff\xff\xff"));
        Conversion::From(latin1).value(oid::TEXT_ARRAY, &there, &mut back).unwrap();
        assert_eq!(back, sent);
        let cut = Conversion::From(latin1).value(oid::TEXT_ARRAY, &there[..there.len() - 5], &mut back);
        assert_eq!(cut.unwrap_err().state().as_str(), "22P03");
    }
}
