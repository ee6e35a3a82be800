//! A prefix-free byte encoding whose order matches each type's default B-tree operator class.
//!
//! Indexes store the output of [`stored_sort_key`] and [`key_prefix`](crate::eval::key_prefix), so changing
//! either changes the on-disk format.

use rupg_common::{Error, Result};
use rupg_pgcatalog::builtin;
use rupg_types::{
    Array, Inet, Lexeme, QueryItem, RANGE_EMPTY, RANGE_LB_INC, RANGE_LB_INF, RANGE_UB_INC, RANGE_UB_INF, Range,
    TSQUERY_NOT, Value, oid,
};

use super::{is_comparable, scalar_keys};
use crate::{
    extensions::base_type,
    functions::{
        native::json::{Document, Event, Kind, parse_number},
        operators::order_class,
    },
    interrupt,
    kernel::types::{Representation, register_type, representation},
};

/// The marker bytes in the sort key of an array or a row: end of list, non-NULL item, NULL item. Their order makes a
/// shorter list sort first, and NULL after all values.
const END: u8 = 0;
const ITEM: u8 = 1;
const NULL: u8 = 2;

/// Selects how a value is encoded as a sort key. It is needed because several SQL types with different orders share one
/// [`Value`] variant. An array or a range uses the encoding of its elements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyEncoding {
    Plain,
    /// `character`: trailing spaces are ignored.
    BlankPadded,
    Unsigned,
    Enum,
    Jsonb,
    /// `oidvector`: the length is compared first.
    OidVector,
    /// A type defined by an extension, such as `citext`, with its oid.
    Extension(u32),
}

/// Returns true if a non-unique index may store just the sort key for values of this type, without the value itself.
/// The type must not be a domain.
pub fn has_stored_sort_key(type_oid: u32) -> bool {
    let is_built_in =
        |row: &&builtin::TypeRow| row.oid < crate::oids::FIRST_USER && matches!(row.kind, b'b' | b'r' | b'm');
    builtin::type_by_oid(type_oid).filter(is_built_in).is_some_and(|row| match row.category {
        b'A' => has_stored_sort_key(row.elem),
        _ => !matches!(type_oid, oid::TSVECTOR | oid::TSQUERY | oid::BIT | oid::VARBIT),
    })
}

/// Returns the sort key of a non-NULL value.
pub fn stored_sort_key(type_oid: u32, value: &Value) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    KeyEncoding::of(type_oid).write(value, &mut bytes).map(|()| bytes)
}

/// Returns true if this type's binary format sorts in the same order as its values.
pub fn has_binary_order(type_oid: u32) -> bool {
    matches!(
        order_class(type_oid),
        oid::TEXT | oid::BYTEA | oid::UUID | oid::BOOL | oid::TIME | oid::OID | oid::MACADDR | oid::MACADDR8
    )
}

/// The oids and names of an enum's labels in their order. `None` for another type.
pub fn enum_labels(type_oid: u32) -> Option<&'static [(u32, String)]> {
    register_type(type_oid);
    builtin::enum_labels(type_oid)
}

impl KeyEncoding {
    /// Returns true if sort keys in this encoding may be stored on disk. This is false for enums, because adding a
    /// label renumbers the later labels. It is also false for extension types, whose encoding may change.
    pub(crate) fn is_stable(self) -> bool {
        !matches!(self, KeyEncoding::Enum | KeyEncoding::Extension(_))
    }

    pub fn of(type_oid: u32) -> Self {
        match type_oid {
            _ if is_comparable(type_oid) => KeyEncoding::Plain,
            oid::BPCHAR => KeyEncoding::BlankPadded,
            oid::XID8 | oid::PG_LSN | oid::MACADDR8 => KeyEncoding::Unsigned,
            oid::JSONB => KeyEncoding::Jsonb,
            oid::OIDVECTOR => KeyEncoding::OidVector,
            // This runs for each field of each row value, so the common cases must not search the catalog.
            _ => match representation(type_oid) {
                Representation::Builtin(base_oid, _) if base_oid != type_oid => KeyEncoding::of(base_oid),
                Representation::Enum => KeyEncoding::Enum,
                Representation::Row => KeyEncoding::Plain,
                _ if base_type::find_by_oid(type_oid).is_some() => KeyEncoding::Extension(type_oid),
                _ => KeyEncoding::of_inner_type(type_oid),
            },
        }
    }

    /// Returns the encoding of the base type, bounds or elements of a registered type.
    fn of_inner_type(type_oid: u32) -> Self {
        let inner = match builtin::type_by_oid(type_oid).map(|row| (row.kind, row)) {
            Some((b'e', _)) => return KeyEncoding::Enum,
            Some((b'd', row)) => Some(row.base),
            Some((b'r', _)) => builtin::range_subtype(type_oid),
            Some((b'm', _)) => builtin::multirange_range(type_oid),
            other => other.map(|(_, row)| row.elem).filter(|element| *element != 0),
        };
        inner.map_or(KeyEncoding::Plain, KeyEncoding::of)
    }

    /// Appends the encoding of a non-NULL value.
    pub fn write(self, value: &Value, out: &mut Vec<u8>) -> Result<()> {
        match value {
            Value::Int8(number) if self == KeyEncoding::Unsigned => out.extend_from_slice(&number.to_be_bytes()),
            Value::Int8(number) | Value::Time(number) | Value::Timestamp(number) | Value::TimestampTz(number) => {
                encode_integer(*number, out)
            }
            Value::Int4(number) | Value::Date(number) => encode_integer((*number).into(), out),
            Value::Int2(number) => encode_integer((*number).into(), out),
            Value::Oid(label) if self == KeyEncoding::Enum => {
                let unknown = || Error::internal(format!("invalid internal value for enum: {label}"));
                encode_length(builtin::enum_label_place(*label).ok_or_else(unknown)?, out);
            }
            Value::Oid(number) => encode_integer((*number).into(), out),
            Value::Bool(truth) => out.push((*truth).into()),
            Value::Char(byte) => out.push(*byte),
            Value::Float4(number) => encode_float((*number).into(), out),
            Value::Float8(number) => encode_float(*number, out),
            Value::Numeric(_) | Value::Interval(_) | Value::TimeTz(..) => scalar_keys::write(0, value, out)?,
            Value::Text(text) => self.encode_text(text, out)?,
            Value::Bytea(bytes) => encode_string(bytes, out),
            Value::Uuid(bytes) => out.extend_from_slice(bytes),
            Value::Inet(address) => encode_inet(address, out),
            Value::Array(array) => self.encode_array(array, out)?,
            Value::Record(row) => {
                for (field_type, field) in row.types.iter().zip(&row.values) {
                    KeyEncoding::of(*field_type).item(field, out)?;
                }
                out.push(END);
            }
            Value::Range(range) => self.encode_range(range, out)?,
            Value::Multirange(ranges) => {
                for range in ranges {
                    self.encode_range(range, out)?;
                }
                out.push(END);
            }
            Value::TsVector(lexemes) => encode_tsvector(lexemes, out),
            Value::TsQuery(items) => encode_tsquery(items, out),
            Value::JsonPath(_) | Value::Null => super::serialize(value, out),
        }
        Ok(())
    }

    fn encode_text(self, text: &str, out: &mut Vec<u8>) -> Result<()> {
        match self {
            KeyEncoding::BlankPadded => encode_string(text.trim_end_matches(' ').as_bytes(), out),
            KeyEncoding::Jsonb => encode_jsonb(text, out)?,
            KeyEncoding::Extension(type_oid) if let Some(base) = base_type::find_by_oid(type_oid) => {
                encode_string((base.sort_key)(text)?.as_bytes(), out)
            }
            _ => encode_string(text.as_bytes(), out),
        }
        Ok(())
    }

    /// Appends the sort key of an array element or a row field: a byte that tells whether it is NULL, and then the
    /// value.
    pub fn item(self, value: &Value, out: &mut Vec<u8>) -> Result<()> {
        out.push(if value.is_null() { NULL } else { ITEM });
        self.write(value, out)
    }

    /// Encodes an array, which is ordered by its elements and then by its dimensions (manual, 9.19).
    fn encode_array(self, array: &Array<Value>, out: &mut Vec<u8>) -> Result<()> {
        if self == KeyEncoding::OidVector && !matches!(array.values.first(), Some(Some(Value::Array(_)))) {
            encode_length(array.values.len(), out);
        }
        array.values.iter().try_for_each(|element| self.item(element.as_ref().unwrap_or(&Value::Null), out))?;
        out.extend([END, array.dims.len() as u8]);
        array.dims.iter().for_each(|dimension| encode_integer(dimension.len.into(), out));
        array.dims.iter().for_each(|dimension| encode_integer(dimension.lower.into(), out));
        Ok(())
    }

    /// Encodes a range. The empty range sorts first; others are ordered by lower bound, then by upper bound.
    fn encode_range(self, range: &Range, out: &mut Vec<u8>) -> Result<()> {
        let has = |flag: u8| range.flags & flag != 0;
        if has(RANGE_EMPTY) {
            out.push(END);
            return Ok(());
        }

        out.extend([ITEM, (!has(RANGE_LB_INF)).into()]);
        if !has(RANGE_LB_INF) {
            self.write(&range.lower, out)?;
            out.push((!has(RANGE_LB_INC)).into());
        }

        out.push(has(RANGE_UB_INF).into());
        if !has(RANGE_UB_INF) {
            self.write(&range.upper, out)?;
            out.push(has(RANGE_UB_INC).into());
        }
        Ok(())
    }
}

/// Encodes an integer as one byte for the sign and length, followed by its significant bytes. Small numbers thus get
/// short keys, which fit in the fixed-size prefix that a sort compares first.
#[inline]
fn encode_integer(number: i64, out: &mut Vec<u8>) {
    let unused = (if number < 0 { !number } else { number }).leading_zeros() / 8;
    out.push(if number < 0 { unused } else { 17 - unused } as u8);
    out.extend_from_slice(&number.wrapping_shl(8 * unused).to_be_bytes());
    out.truncate(out.len() - unused as usize);
}

fn encode_length(count: usize, out: &mut Vec<u8>) {
    encode_integer(count as i64, out);
}

/// Encodes a float so that both zeros are equal and NaN is the greatest value.
fn encode_float(number: f64, out: &mut Vec<u8>) {
    let bits = match number {
        _ if number.is_nan() => u64::MAX,
        ..0.0 => !number.to_bits(),
        _ => number.to_bits() | 1 << 63,
    };
    out.extend_from_slice(&bits.to_be_bytes());
}

/// Encodes a string, terminated by two zero bytes. A zero inside it is escaped as 0x00 0x01.
fn encode_string(bytes: &[u8], out: &mut Vec<u8>) {
    if bytes.contains(&0) {
        out.extend(bytes.iter().flat_map(|byte| [*byte, 1].into_iter().take(if *byte == 0 { 2 } else { 1 })));
    } else {
        out.extend_from_slice(bytes);
    }
    out.extend_from_slice(&[0, 0]);
}

/// Encodes an address as its family, the bits of its network part, and then the whole address.
fn encode_inet(address: &Inet, out: &mut Vec<u8>) {
    out.push(address.family.max_bits());
    let bits = address.addr.iter().flat_map(|byte| (0..8).rev().map(move |bit| ITEM + (byte >> bit & 1)));
    out.extend(bits.take(address.bits.into()).chain([END]));
    out.extend_from_slice(&address.addr[..usize::from(address.family.max_bits() / 8)]);
}

/// Encodes `jsonb` so that it sorts as in PostgreSQL (manual, 8.14.4). A top-level scalar sorts like a one-element
/// array, just before the real one-element arrays.
fn encode_jsonb(text: &str, out: &mut Vec<u8>) -> Result<()> {
    let document = Document::parse(text)?;
    let container = |rank, count, is_real: bool, out: &mut Vec<u8>| {
        out.push(rank);
        encode_length(count, out);
        out.push(is_real.into());
    };

    if !document.root().is_container() {
        container(4, 1, false, out);
    }
    for event in document.root().events() {
        match event? {
            Event::End(_) => {}
            Event::Key(key, _) => encode_string(key.string().as_bytes(), out),
            Event::Value(node) => match node.kind() {
                Kind::Null => out.push(0),
                Kind::String => {
                    interrupt::allocate(node.text().len())?;
                    out.push(1);
                    encode_string(node.string().as_bytes(), out);
                }
                Kind::Number => {
                    out.push(2);
                    scalar_keys::write(0, &Value::Numeric(parse_number(node.text())?), out)?;
                }
                Kind::Bool => out.extend([3, (node.text() == "true").into()]),
                Kind::Array => container(4, node.len(), true, out),
                Kind::Object => container(5, node.len(), true, out),
            },
        }
    }
    Ok(())
}

/// Encodes a `tsvector` so that it sorts as under PostgreSQL's `silly_cmp_tsvector`: by stored size, then by lexemes,
/// whose positions compare in descending order.
fn encode_tsvector(lexemes: &[Lexeme], out: &mut Vec<u8>) {
    encode_length(rupg_types::tsvector_size(lexemes), out);
    encode_length(lexemes.len(), out);
    for lexeme in lexemes {
        out.push(lexeme.positions.is_empty().into());
        encode_string(lexeme.word.as_bytes(), out);
        encode_integer(-(lexeme.positions.len() as i64), out);
        // The two highest bits are the weight, which is compared after the position.
        out.extend(lexeme.positions.iter().flat_map(|position| (!position.rotate_left(2)).to_be_bytes()));
    }
}

/// Encodes a `tsquery` so that it sorts as under PostgreSQL's `CompareTSQ`: by size, then by its items in prefix order.
/// The distance of a phrase operator is compared after the operands.
fn encode_tsquery(items: &[QueryItem], out: &mut Vec<u8>) {
    let stored_bytes = |item: &QueryItem| if let QueryItem::Operand { word, .. } = item { word.len() + 1 } else { 0 };
    encode_length(items.len(), out);
    encode_length(items.iter().map(stored_bytes).sum(), out);

    // The stack of operators whose operands are still being encoded. Each entry tells whether the operator's last
    // operand has begun, and holds its phrase distance.
    let mut open: Vec<(bool, u16)> = Vec::new();
    for item in items {
        match item {
            QueryItem::Operator { op, distance, .. } => {
                out.extend([0, !op]);
                open.push((*op == TSQUERY_NOT, *distance));
            }
            QueryItem::Operand { word, .. } => {
                out.push(1);
                encode_integer(-i64::from(rupg_types::legacy_crc32(word.as_bytes())), out);
                encode_string(word.as_bytes(), out);
                while let Some((_, distance)) = open.pop_if(|(is_last, _)| std::mem::replace(is_last, true)) {
                    out.extend((!distance).to_be_bytes());
                }
            }
        }
    }
}
