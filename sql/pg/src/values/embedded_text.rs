//! Converts the texts within a value's binary form between UTF-8 and a client's encoding, as PostgreSQL's send and
//! receive functions do.

use rupg_common::Result;
use rupg_pgcatalog::builtin::TypeRow;
use rupg_types::oid;

use super::binary_parts::{ScalarConversion, copy};
use crate::{encoding::Encoding, extensions::base_type, parse::parsed::not_yet};

/// The direction of a conversion, with the encoding that is not UTF-8.
#[derive(Clone, Copy, Debug)]
pub enum Conversion {
    /// From this encoding to UTF-8.
    From(Encoding),
    /// From UTF-8 to this encoding.
    To(Encoding),
}

/// Where the binary form of a scalar has text.
enum TextLayout {
    /// Text, after this many other bytes.
    Text(usize),
    /// A count, then length-prefixed texts.
    Texts,
    WithoutText,
}

fn text_layout(scalar_type: &TypeRow) -> Result<TextLayout> {
    let unsupported = || {
        let name = crate::types::shown(scalar_type.oid);
        not_yet(&format!("the binary form of {name} in a client encoding other than UTF8"))
    };
    if let Some(base_type) = base_type::find_by_oid(scalar_type.oid) {
        return match base_type.name {
            _ if base_type.is_text => Ok(TextLayout::Text(0)),
            "hstore" => Ok(TextLayout::Texts),
            "vector" | "halfvec" => Ok(TextLayout::WithoutText),
            _ => Err(unsupported()),
        };
    }

    Ok(match (scalar_type.oid, scalar_type.kind) {
        (oid::JSON | oid::UNKNOWN | oid::CSTRING | oid::REFCURSOR, _) | (_, b'e') => TextLayout::Text(0),
        (oid::JSONB | oid::JSONPATH, _) => TextLayout::Text(1),
        (oid::XML | oid::TSVECTOR | oid::TSQUERY, _) => return Err(unsupported()),
        _ if scalar_type.category == b'S' => TextLayout::Text(0),
        _ => TextLayout::WithoutText,
    })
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
}

impl ScalarConversion for Conversion {
    fn convert_scalar(&self, scalar_type: &TypeRow, mut bytes: &[u8], out: &mut Vec<u8>) -> Result<()> {
        let rest = &mut bytes;
        match text_layout(scalar_type)? {
            TextLayout::WithoutText => out.extend_from_slice(rest),
            TextLayout::Text(header) => {
                copy(header, rest, out)?;
                out.extend_from_slice(&match *self {
                    Conversion::From(encoding) => encoding.decode(rest)?,
                    Conversion::To(encoding) => encoding.encode(rest)?,
                });
            }
            TextLayout::Texts => {
                copy(4, rest, out)?;
                while !rest.is_empty() {
                    self.field(oid::TEXT, rest, out)?;
                }
            }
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

    #[test]
    fn a_value_nests_at_most_100_rows() {
        let convert = |levels: usize| {
            let mut type_oid = oid::INT4;
            let mut bytes = vec![0_u8; 4];
            for _ in 0..levels {
                let header = [1, type_oid, bytes.len() as u32].map(u32::to_be_bytes);
                bytes = [header.concat(), bytes].concat();
                type_oid = oid::RECORD;
            }

            let latin1 = Encoding::named("latin1").unwrap().unwrap();
            Conversion::From(latin1).value(type_oid, &bytes, &mut Vec::new())
        };
        convert(100).unwrap();
        assert_eq!(convert(101).unwrap_err().state().as_str(), "54001");
    }
}
