//! OpenPGP's ASCII armor (RFC 4880, section 6): `armor`, `dearmor` and `pgp_armor_headers`.

use base64::{Engine, engine::general_purpose::STANDARD};
use rupg_common::{Error, Result};
use rupg_types::{Record, Value, oid};

use super::cipher::crypto_error;
use crate::{
    extensions::{bytes_argument, each_piece, invalid_parameter_error, make_array, text_argument},
    interrupt,
};

/// The number of bytes that one line of 76 characters encodes.
const LINE_BYTES: usize = 57;

/// Computes the CRC-24 of RFC 4880, section 6.1.
fn checksum(data: &[u8]) -> Result<[u8; 3]> {
    let shift = |sum: u32, _| if sum & 0x80_0000 == 0 { sum << 1 } else { (sum << 1) ^ 0x186_4cfb };
    let mut sum = 0xb7_04ce_u32;
    each_piece(data, |piece| {
        sum = piece.iter().fold(sum, |sum, byte| (0..8).fold(sum ^ (u32::from(*byte) << 16), shift));
    })?;
    let [_, high, middle, low] = sum.to_be_bytes();
    Ok([high, middle, low])
}

/// Returns the validated keys or values of armor headers. `description` is "key" or "value".
fn header_parts<'a>(parts: Option<&'a Value>, description: &str) -> Result<Vec<&'a str>> {
    let Some(Value::Array(parts)) = parts else { return Ok(Vec::new()) };
    if parts.dims.len() > 1 {
        pg_bail!(ARRAY_SUBSCRIPT_ERROR, "wrong number of array subscripts");
    }

    let checked = |part: &'a Option<Value>| match part.as_ref().and_then(Value::as_str) {
        None => Err(pg_error!(NULL_VALUE_NOT_ALLOWED, "null value not allowed for header {description}")),
        Some(part) if !part.is_ascii() => {
            Err(invalid_parameter_error(format!("header {description} must not contain non-ASCII characters")))
        }
        Some(part) if description == "key" && part.contains(": ") => {
            Err(invalid_parameter_error("header key must not contain \": \""))
        }
        Some(part) if part.contains('\n') => {
            Err(invalid_parameter_error(format!("header {description} must not contain newlines")))
        }
        Some(part) => Ok(part),
    };
    parts.values.iter().map(checked).collect()
}

/// Implements `armor(data [, keys, values])`.
pub(super) fn armor(arguments: &[Value]) -> Result<Value> {
    let keys = header_parts(arguments.get(1), "key")?;
    let values = header_parts(arguments.get(2), "value")?;
    if keys.len() != values.len() {
        pg_bail!(ARRAY_SUBSCRIPT_ERROR, "mismatched array dimensions");
    }

    let data = bytes_argument(arguments, 0);
    let mut lines = vec!["-----BEGIN PGP MESSAGE-----".to_owned()];
    lines.extend(keys.iter().zip(values).map(|(key, value)| format!("{key}: {value}")));
    lines.push(String::new());
    for line in data.chunks(LINE_BYTES) {
        interrupt::step(line.len())?;
        lines.push(STANDARD.encode(line));
    }
    lines.push(format!("={}\n-----END PGP MESSAGE-----\n", STANDARD.encode(checksum(data)?)));
    Ok(Value::Text(lines.join("\n")))
}

fn corrupt_armor_error() -> Error {
    crypto_error("Corrupt ascii-armor")
}

/// Returns the header lines and the body lines of the first armored block in a text.
fn split_armor(armored: &str) -> Result<(Vec<&str>, Vec<&str>)> {
    // The list of the lines doubles, and is copied.
    interrupt::allocate(3 * armored.matches('\n').count() * size_of::<&str>())?;
    let is_border = |line: &str, word: &str| line.strip_prefix(word).is_some_and(|rest| rest.ends_with("-----"));
    let lines = Vec::from_iter(armored.lines().skip_while(|line| !is_border(line, "-----BEGIN")).skip(1));
    let end = lines.iter().position(|line| is_border(line, "-----END")).ok_or_else(corrupt_armor_error)?;
    let blank = lines[..end].iter().position(|line| line.is_empty()).ok_or_else(corrupt_armor_error)?;
    Ok((lines[..blank].to_vec(), lines[blank + 1..end].to_vec()))
}

/// Implements `dearmor`. Fails with 39000 unless the checksum is present and right.
pub(super) fn dearmor(arguments: &[Value]) -> Result<Value> {
    let body = String::from_iter(
        split_armor(text_argument(arguments, 0))?.1.iter().flat_map(|line| line.split_ascii_whitespace()),
    );
    let (data, sum) = body.rsplit_once('=').ok_or_else(corrupt_armor_error)?;
    match (STANDARD.decode(data), STANDARD.decode(sum)) {
        (Ok(data), Ok(sum)) if sum == checksum(&data)? => Ok(Value::Bytea(data)),
        _ => Err(corrupt_armor_error()),
    }
}

/// Implements `pgp_armor_headers`.
pub(super) fn headers(arguments: &[Value]) -> Result<Value> {
    let row = |line: &str| -> Result<Value> {
        interrupt::allocate(8 * size_of::<Value>())?;
        let (key, value) = line.split_once(": ").ok_or_else(corrupt_armor_error)?;
        Ok(Value::Record(Box::new(Record::new(vec![oid::TEXT; 2], vec![Value::text(key), Value::text(value)]))))
    };
    let rows = split_armor(text_argument(arguments, 0))?.0.into_iter().map(row).collect::<Result<Vec<_>>>()?;
    Ok(make_array(rows.into_iter()))
}
