//! The text form of a value of any type (manual, 8.15.6, 8.16.6 and 8.17.5).
//!
//! A text can be far larger than its value: `1e100000` prints as 100 kB, and each level of a nested row doubles the
//! quotes of the levels within. So arrays, rows and ranges are written here, part by part, and only scalars are left to
//! their output functions, whose cost is admitted first.

use rupg_common::Result;
use rupg_func::Session;
use rupg_pgcatalog::builtin;
use rupg_types::{Array, ArrayDim, RANGE_LB_INC, RANGE_UB_INC, Range, Record, Value, oid};

use super::{register_type, to_printable};
use crate::{
    functions::native::system::type_io,
    interrupt,
    text_buffer::{PIECE_BYTES, append, append_escaped, reserve},
};

/// Room for the text of most values of a fixed size.
const SHORT_TEXT_BYTES: usize = 32;

/// Appends the text form of a non-NULL value. Fails with 54000 beyond 1 GB, and like [`interrupt::allocate`].
pub(crate) fn output(type_oid: u32, value: &Value, session: &dyn Session, out: &mut Vec<u8>) -> Result<()> {
    register_type(type_oid);
    match value {
        Value::Text(text) if matches!(type_oid, oid::TEXT | oid::VARCHAR | oid::BPCHAR) => append(out, text.as_bytes()),
        Value::Array(array) if let Some((element, delimiter)) = array_element(type_oid) => {
            append_array(array, element, delimiter, session, out)
        }
        // A value of the type `anyarray` is a row that wraps the array.
        Value::Record(_) if type_oid == oid::ANYARRAY => {
            let (array_type, array) = to_printable(type_oid, value, session);
            output(array_type, &array, session, out)
        }
        Value::Record(row) => append_row(row, session, out),
        Value::Range(range) => append_range(rupg_func::base_type(type_oid), range, session, out),
        Value::Multirange(ranges) => append_multirange(type_oid, ranges, session, out),
        _ => append_scalar(type_oid, value, session, out),
    }
}

fn append_scalar(type_oid: u32, value: &Value, session: &dyn Session, out: &mut Vec<u8>) -> Result<()> {
    /// What it takes to find the name of an object, or to format a time.
    const STEPS: usize = 16;

    interrupt::step(STEPS)?;
    let (type_oid, value) = to_printable(type_oid, value, session);
    match &*value {
        Value::Int2(_) | Value::Int4(_) | Value::Int8(_) | Value::Bool(_) | Value::Float4(_) | Value::Float8(_) => {
            reserve(out, SHORT_TEXT_BYTES)?;
            rupg_func::output(type_oid, &value, session, out)
        }
        value => type_io::output(type_oid, value, session, out),
    }
}

/// Returns the type of the elements of an array type, and their delimiter. `int2vector` and `oidvector` are scalars.
fn array_element(type_oid: u32) -> Option<(u32, u8)> {
    let row = builtin::type_by_oid(rupg_func::base_type(type_oid))?;
    let is_array = row.category == b'A' || row.oid == oid::RECORD_ARRAY;
    if !is_array || matches!(row.oid, oid::INT2VECTOR | oid::OIDVECTOR) {
        return None;
    }
    Some((row.elem, builtin::type_by_oid(row.elem).map_or(b',', |element| element.delim)))
}

fn append_array(
    array: &Array<Value>,
    element_type: u32,
    delimiter: u8,
    session: &dyn Session,
    out: &mut Vec<u8>,
) -> Result<()> {
    if array.values.is_empty() {
        return append(out, b"{}");
    }
    if array.dims.iter().any(|dimension| dimension.lower != 1) {
        for ArrayDim { len, lower } in &array.dims {
            append(out, format!("[{lower}:{}]", i64::from(*lower) + i64::from(*len) - 1).as_bytes())?;
        }
        append(out, b"=")?;
    }

    let mut text = Vec::new();
    let mut append_element = |element: &Option<Value>, out: &mut Vec<u8>| {
        let Some(element) = element else { return append(out, b"NULL") };
        text.clear();
        output(element_type, element, session, &mut text)?;
        let is_special = |byte| matches!(byte, b'{' | b'}') || byte == delimiter;
        if text.eq_ignore_ascii_case(b"NULL") || needs_quotes(&text, is_special)? {
            return append_quoted(out, &text, |_| b'\\');
        }
        append(out, &text)
    };
    append_dimensions(&array.dims, &array.values, delimiter, &mut append_element, out)
}

fn append_dimensions(
    dimensions: &[ArrayDim],
    elements: &[Option<Value>],
    delimiter: u8,
    append_element: &mut impl FnMut(&Option<Value>, &mut Vec<u8>) -> Result<()>,
    out: &mut Vec<u8>,
) -> Result<()> {
    let Some((outer, inner)) = dimensions.split_first() else {
        return elements.first().map_or(Ok(()), |element| append_element(element, out));
    };

    let mut separator = b'{';
    for slice in elements.chunks((elements.len() / outer.len.max(1) as usize).max(1)) {
        append(out, &[std::mem::replace(&mut separator, delimiter)])?;
        append_dimensions(inner, slice, delimiter, append_element, out)?;
    }
    append(out, b"}")
}

fn append_row(row: &Record, session: &dyn Session, out: &mut Vec<u8>) -> Result<()> {
    append(out, b"(")?;
    for (at, (field_type, field)) in row.types.iter().zip(&row.values).enumerate() {
        if at > 0 {
            append(out, b",")?;
        }
        append_part(*field_type, field, |byte| matches!(byte, b'(' | b')' | b','), session, out)?;
    }
    append(out, b")")
}

fn append_range(range_type: u32, range: &Range, session: &dyn Session, out: &mut Vec<u8>) -> Result<()> {
    if range.is_empty() {
        return append(out, b"empty");
    }

    let subtype = builtin::range_subtype(range_type).unwrap_or_default();
    let is_special = |byte| matches!(byte, b'(' | b')' | b'[' | b']' | b',');
    append(out, if range.flags & RANGE_LB_INC == 0 { b"(" } else { b"[" })?;
    if range.has_lower() {
        append_part(subtype, &range.lower, is_special, session, out)?;
    }
    append(out, b",")?;
    if range.has_upper() {
        append_part(subtype, &range.upper, is_special, session, out)?;
    }
    append(out, if range.flags & RANGE_UB_INC == 0 { b")" } else { b"]" })
}

fn append_multirange(type_oid: u32, ranges: &[Range], session: &dyn Session, out: &mut Vec<u8>) -> Result<()> {
    let range_type = builtin::multirange_range(rupg_func::base_type(type_oid)).unwrap_or_default();
    append(out, b"{")?;
    for (at, range) in ranges.iter().enumerate() {
        if at > 0 {
            append(out, b",")?;
        }
        append_range(range_type, range, session, out)?;
    }
    append(out, b"}")
}

/// Appends a field of a row or a bound of a range, and nothing for NULL.
fn append_part(
    type_oid: u32,
    value: &Value,
    is_special: fn(u8) -> bool,
    session: &dyn Session,
    out: &mut Vec<u8>,
) -> Result<()> {
    if value.is_null() {
        return Ok(());
    }
    let mut text = Vec::new();
    output(type_oid, value, session, &mut text)?;
    if needs_quotes(&text, is_special)? { append_quoted(out, &text, |byte| byte) } else { append(out, &text) }
}

/// Returns whether the text of a part is empty, or has white space, a quote, a backslash or a byte that `is_special`.
fn needs_quotes(text: &[u8], is_special: impl Fn(u8) -> bool) -> Result<bool> {
    for piece in text.chunks(PIECE_BYTES) {
        interrupt::step(piece.len())?;
        if piece.iter().any(|&byte| matches!(byte, b'"' | b'\\' | b' ' | b'\t'..=b'\r') || is_special(byte)) {
            return Ok(true);
        }
    }
    Ok(text.is_empty())
}

/// Appends `text` in quotes, with `escape(byte)` before each quote and backslash.
fn append_quoted(out: &mut Vec<u8>, text: &[u8], escape: fn(u8) -> u8) -> Result<()> {
    append(out, b"\"")?;
    append_escaped(out, text, |byte| if matches!(byte, b'"' | b'\\') { Some(escape(byte)) } else { None })?;
    append(out, b"\"")
}
