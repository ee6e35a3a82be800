//! The stored form of a value: PostgreSQL's binary form, with the oid of each enum label in place of its name. So a
//! label can be renamed without a change to rows, index entries or statistics.
//!
//! An anonymous record is never stored, and keeps the binary form.

use std::borrow::Cow;

use rupg_common::Result;
use rupg_pgcatalog::builtin::{self, TypeRow};
use rupg_types::{Array, Range, Record, Recv, Value, oid};

use super::{
    binary_parts::{BinaryLayout, ScalarConversion, layout, malformed_error},
    io,
};
use crate::{
    SessionSnapshot, catalog,
    functions::native::json,
    interrupt,
    kernel::types::{Representation, representation},
    oids::FIRST_USER,
};

/// Where the values of a type can have enum labels.
#[derive(PartialEq, Eq)]
enum Labels {
    Nowhere,
    /// The type is an enum, or a domain over one.
    Whole,
    /// The type is a user's array, row or range.
    Inside,
}

fn labels_in(type_oid: u32) -> Result<Labels> {
    if type_oid < FIRST_USER {
        return Ok(Labels::Nowhere);
    }
    match representation(type_oid) {
        Representation::Extension(_) => return Ok(Labels::Nowhere),
        Representation::Enum => return Ok(Labels::Whole),
        _ => {}
    }

    Ok(match layout(type_oid)? {
        BinaryLayout::Scalar(scalar_type) if scalar_type.kind == b'e' => Labels::Whole,
        BinaryLayout::Scalar(_) => Labels::Nowhere,
        _ => Labels::Inside,
    })
}

fn read_label(stored: &[u8]) -> Result<u32> {
    stored.try_into().map(u32::from_be_bytes).map_err(|_| malformed_error())
}

/// Replaces the name of each enum label with its oid.
struct NamesToOids;

impl ScalarConversion for NamesToOids {
    fn convert_scalar(&self, scalar_type: &TypeRow, bytes: &[u8], out: &mut Vec<u8>) -> Result<()> {
        if scalar_type.kind != b'e' {
            out.extend_from_slice(bytes);
            return Ok(());
        }

        // The send function has just taken the name from this list.
        let labels = builtin::enum_labels(scalar_type.oid).unwrap_or_default();
        let (label, _) = labels.iter().find(|(_, name)| name.as_bytes() == bytes).ok_or_else(malformed_error)?;
        out.extend_from_slice(&label.to_be_bytes());
        Ok(())
    }
}

/// Replaces the oid of each enum label with its present name.
struct OidsToNames;

impl ScalarConversion for OidsToNames {
    fn convert_scalar(&self, scalar_type: &TypeRow, bytes: &[u8], out: &mut Vec<u8>) -> Result<()> {
        if scalar_type.kind != b'e' {
            out.extend_from_slice(bytes);
            return Ok(());
        }

        let label = read_label(bytes)?;
        let enum_type = catalog::type_of(scalar_type.oid);
        let labels = enum_type.as_ref().and_then(|row| row.labels()).unwrap_or_default();
        let Some(entry) = labels.iter().find(|entry| entry.oid == label) else {
            pg_bail!(INVALID_BINARY_REPRESENTATION, "invalid internal value for enum: {label}");
        };
        out.extend_from_slice(entry.label.as_bytes());
        Ok(())
    }
}

/// Returns the stored form of a non-NULL value. Fails as the type's send function does.
pub fn encode(type_oid: u32, value: &Value) -> Result<Vec<u8>> {
    // The send functions copy bytes, whatever their type.
    let value = &*json::path::with_exact_texts(value, |text| Value::Bytea([vec![json::BINARY_VERSION], text].concat()));
    match (labels_in(type_oid)?, value) {
        (Labels::Nowhere, _) => io::send(type_oid, value),
        (Labels::Whole, Value::Oid(label)) => Ok(label.to_be_bytes().to_vec()),
        _ => {
            let binary = io::send(type_oid, value)?;
            let mut stored = Vec::with_capacity(binary.len());
            NamesToOids.convert_value(type_oid, &binary, &mut stored, 0)?;
            Ok(stored)
        }
    }
}

/// Returns a value to print in place of this one in a stored definition, so that each `jsonpath` in it is read back.
pub fn for_literal(value: &Value) -> Cow<'_, Value> {
    json::path::with_exact_texts(value, |text| Value::Text(String::from_utf8_lossy(&text).into_owned()))
}

/// Undoes [`encode`]. Fails with 22P03 for malformed bytes. No interrupt fails it, because its callers would take that
/// for damage: they would show the bytes, or make another key of them.
pub fn decode(type_oid: u32, stored: &[u8]) -> Result<Value> {
    thread_local!(static DEFAULT_SNAPSHOT: SessionSnapshot = SessionSnapshot::default());

    if let Some(value) = decode_directly(type_oid, stored) {
        return Ok(value);
    }

    let binary = match labels_in(type_oid)? {
        Labels::Nowhere => Cow::Borrowed(stored),
        Labels::Whole => return read_label(stored).map(Value::Oid),
        Labels::Inside => Cow::Owned(with_label_names(type_oid, stored)?),
    };
    DEFAULT_SNAPSHOT
        .with(|session_snapshot| interrupt::shielded(|| io::receive(type_oid, -1, &binary, session_snapshot)))
}

/// The fast path of [`decode`], which needs no runtime and no search of the catalog. It knows common scalars, and rows,
/// arrays and built-in ranges of them. Returns `None` for any other value and for malformed bytes.
fn decode_directly(type_oid: u32, stored: &[u8]) -> Option<Value> {
    match representation(type_oid) {
        Representation::Enum => read_label(stored).ok().map(Value::Oid),
        Representation::Row => decode_row(stored),
        Representation::Array(element) => decode_array(element, stored),
        Representation::Builtin(oid::INT2VECTOR | oid::OIDVECTOR, _) => None,
        scalar @ Representation::Builtin(base_oid, -1) => {
            decode_scalar(scalar, stored).or_else(|| decode_builtin_container(base_oid, stored))
        }
        scalar => decode_scalar(scalar, stored),
    }
}

fn decode_builtin_container(type_oid: u32, stored: &[u8]) -> Option<Value> {
    let row = builtin::type_by_oid(type_oid)?;
    match row.kind {
        b'r' => decode_range(builtin::range_subtype(type_oid)?, stored).map(|range| Value::Range(Box::new(range))),
        b'm' => decode_multirange(builtin::range_subtype(builtin::multirange_range(type_oid)?)?, stored),
        _ if row.category == b'A' => decode_array(row.elem, stored),
        _ => None,
    }
}

/// Decodes a range. A stored one is canonical already.
fn decode_range(subtype: u32, stored: &[u8]) -> Option<Range> {
    let (flags, lower, upper) = rupg_types::range_recv(&mut Recv::new(stored)).ok()?;
    let decode_bound = |bound: Option<&[u8]>| match bound {
        Some(bytes) => decode_scalar(representation(subtype), bytes),
        None => Some(Value::Null),
    };
    Some(Range { flags, lower: decode_bound(lower)?, upper: decode_bound(upper)? })
}

/// Decodes a multirange. The ranges of a stored one are sorted and merged already.
fn decode_multirange(subtype: u32, stored: &[u8]) -> Option<Value> {
    let mut reader = Recv::new(stored);
    let mut ranges = Vec::new();
    for _ in 0..reader.u32().ok()? {
        let length = usize::try_from(reader.u32().ok()?).ok()?;
        ranges.push(decode_range(subtype, reader.bytes(length).ok()?)?);
    }
    (reader.remaining() == 0).then_some(Value::Multirange(ranges))
}

fn decode_row(stored: &[u8]) -> Option<Value> {
    let mut reader = Recv::new(stored);
    let mut types = Vec::new();
    let mut values = Vec::new();
    for _ in 0..reader.u32().ok()? {
        let field_type = reader.u32().ok()?;
        types.push(field_type);
        values.push(match reader.i32().ok()? {
            -1 => Value::Null,
            length => decode_scalar(representation(field_type), reader.bytes(usize::try_from(length).ok()?).ok()?)?,
        });
    }
    (reader.remaining() == 0).then(|| Value::Record(Box::new(Record::new(types, values))))
}

fn decode_array(element_type: u32, stored: &[u8]) -> Option<Value> {
    let element = representation(element_type);
    if !matches!(element, Representation::Builtin(_, -1) | Representation::Extension(_)) {
        return None;
    }

    let mut reader = Recv::new(stored);
    let items = rupg_types::array_recv(&mut reader, element_type, |item| Ok(item.rest())).ok()?;
    let mut values = Vec::with_capacity(items.values.len());
    for item in items.values {
        values.push(match item {
            Some(bytes) => Some(decode_scalar(element, bytes)?),
            None => None,
        });
    }
    (reader.remaining() == 0).then(|| Value::Array(Box::new(Array { dims: items.dims, values })))
}

fn decode_scalar(scalar: Representation, stored: &[u8]) -> Option<Value> {
    let mut reader = Recv::new(stored);
    let value = match scalar {
        Representation::Builtin(type_oid, typmod) => read_builtin(type_oid, typmod, &mut reader)?,
        Representation::Extension(base) => Value::Text((base.receive)(&mut reader).ok()?),
        _ => return None,
    };
    (reader.remaining() == 0).then_some(value)
}

fn read_builtin(type_oid: u32, typmod: i32, reader: &mut Recv<'_>) -> Option<Value> {
    Some(match type_oid {
        oid::BOOL => Value::Bool(reader.bool().ok()?),
        oid::INT2 => Value::Int2(reader.i16().ok()?),
        oid::INT4 => Value::Int4(reader.i32().ok()?),
        oid::INT8 | oid::MONEY | oid::PG_LSN => Value::Int8(reader.i64().ok()?),
        oid::FLOAT4 => Value::Float4(reader.f32().ok()?),
        oid::FLOAT8 => Value::Float8(reader.f64().ok()?),
        oid::NUMERIC => Value::Numeric(rupg_types::numeric_recv(reader, typmod).ok()?),
        oid::TEXT | oid::JSON => Value::text(reader.text().ok()?),
        // A stored text is normalised already.
        oid::JSONB if reader.byte().ok()? == json::BINARY_VERSION => Value::text(reader.text().ok()?),
        oid::VARCHAR => Value::text(rupg_types::varchar_in(reader.text().ok()?, typmod).ok()?),
        oid::UUID => Value::Uuid(reader.uuid().ok()?),
        oid::INET | oid::CIDR => Value::Inet(rupg_types::inet_recv(reader, type_oid == oid::CIDR).ok()?),
        oid::MACADDR => Value::Int8(rupg_types::macaddr_recv(reader).ok()?.cast_signed()),
        oid::DATE => Value::Date(rupg_types::date_recv(reader).ok()?),
        oid::TIME => Value::Time(rupg_types::time_recv(reader, typmod).ok()?),
        oid::TIMETZ => rupg_types::timetz_recv(reader, typmod).map(|(time, zone)| Value::TimeTz(time, zone)).ok()?,
        oid::TIMESTAMP => Value::Timestamp(rupg_types::timestamp_recv(reader, typmod).ok()?),
        oid::TIMESTAMPTZ => Value::TimestampTz(rupg_types::timestamp_recv(reader, typmod).ok()?),
        oid::INTERVAL => Value::Interval(rupg_types::interval_recv(reader, typmod).ok()?),
        _ => return None,
    })
}

/// Converts a stored form to the binary form that a client gets. Fails with 22P03 for malformed bytes.
pub fn to_binary(type_oid: u32, stored: &[u8]) -> Result<Cow<'_, [u8]>> {
    if labels_in(type_oid)? == Labels::Nowhere {
        return Ok(Cow::Borrowed(stored));
    }
    with_label_names(type_oid, stored).map(Cow::Owned)
}

fn with_label_names(type_oid: u32, stored: &[u8]) -> Result<Vec<u8>> {
    let mut binary = Vec::with_capacity(2 * stored.len());
    OidsToNames.convert_value(type_oid, stored, &mut binary, 0)?;
    Ok(binary)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_read_back_from_inside_of_an_array_and_a_row() {
        let session = SessionSnapshot::default();
        let paths = io::input(oid::JSONPATH_ARRAY, -1, r#"{NULL, $, "$ ? ((@ + 1).abs() > 2)"}"#, &session).unwrap();
        assert_eq!(decode(oid::JSONPATH_ARRAY, &encode(oid::JSONPATH_ARRAY, &paths).unwrap()).unwrap(), paths);

        let literal = io::output(oid::JSONPATH_ARRAY, &for_literal(&paths), &session).unwrap().unwrap();
        assert_eq!(io::input(oid::JSONPATH_ARRAY, -1, &literal, &session).unwrap(), paths);

        let field = encode(oid::JSONPATH_ARRAY, &paths).unwrap();
        let row = Value::Record(Box::new(Record::new(vec![oid::JSONPATH_ARRAY], vec![paths])));
        assert!(encode(oid::RECORD, &row).unwrap().ends_with(&field));
    }
}
