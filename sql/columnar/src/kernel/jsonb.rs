//! The jsonb operators `->` and `->>` with a constant key, computed without parsing the whole document.
//!
//! A jsonb column holds a version byte followed by the document's normalised text. That text has one space after each
//! `:` and `,`, has no duplicate keys, and escapes only quotes, backslashes and control characters. So a field's value
//! can be found by a simple scan, and is a slice of the text.

use std::{borrow::Cow, sync::Arc};

use arrow::array::{ArrayRef, BinaryArray, StringArray};
use catalog::error::{SqlError, SqlResult};

/// The first byte of jsonb's binary form.
const VERSION: u8 = 1;

/// Returns whether `key` needs no JSON escapes. The kernels of this module only support such keys.
pub fn is_plain_key(key: &str) -> bool {
    key.bytes().all(|byte| byte >= b' ' && byte != b'"' && byte != b'\\')
}

/// Computes `document -> key` for each jsonb document. The result is NULL where the field is missing.
pub fn fields(documents: &BinaryArray, key: &str) -> ArrayRef {
    let each = documents.iter().map(|document| Some([&[VERSION][..], field(document?, key)?].concat()));
    Arc::new(each.collect::<BinaryArray>())
}

/// Computes `document ->> key` for each jsonb document. Fails with an internal error if a value is malformed.
pub fn field_texts(documents: &BinaryArray, key: &str) -> SqlResult<ArrayRef> {
    let each = documents.iter().map(|document| {
        let value = document.and_then(|document| field(document, key)).filter(|value| *value != b"null");
        value.map(|value| unquote(value).ok_or_else(|| SqlError::internal("a jsonb value is malformed"))).transpose()
    });
    Ok(Arc::new(StringArray::from_iter(each.collect::<SqlResult<Vec<_>>>()?)))
}

fn unquote(value: &[u8]) -> Option<Cow<'_, str>> {
    match value {
        [b'"', ..] if value.contains(&b'\\') => serde_json::from_slice::<String>(value).ok().map(Cow::Owned),
        [b'"', plain @ .., b'"'] | plain => std::str::from_utf8(plain).ok().map(Cow::Borrowed),
    }
}

/// Returns the JSON text of the field `key`; `None` if the field is missing or the document is not an object.
fn field<'a>(document: &'a [u8], key: &str) -> Option<&'a [u8]> {
    let mut rest = document.strip_prefix(&[VERSION, b'{'])?;
    loop {
        let (name, after) = split_value(rest)?;
        let (value, after) = split_value(after.strip_prefix(b": ")?)?;
        if matches!(name, [_, name @ .., _] if name == key.as_bytes()) {
            return Some(value);
        }
        rest = after.strip_prefix(b", ")?;
    }
}

/// Splits `text` into the JSON key or value at its start, and the rest. `text` is a suffix of a JSON object.
fn split_value(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut at = 0;
    let mut depth = 0_usize;
    let mut in_string = false;
    loop {
        match *text.get(at)? {
            b'"' => in_string = !in_string,
            b'\\' => at += 1,
            _ if in_string => {}
            b':' | b',' | b'}' if depth == 0 => return Some(text.split_at(at)),
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth = depth.checked_sub(1)?,
            _ => {}
        }
        at += 1;
    }
}
