//! `->` and `->>` with a constant key, without building the document.
//!
//! A column holds jsonb's binary form: a version byte, then the output text. That text has one blank after each `:` and `,`, no
//! duplicate key, and escapes only for quotes, backslashes and control characters. So a field's value is a slice of it.

use std::{borrow::Cow, sync::Arc};

use arrow::array::{ArrayRef, BinaryArray, StringArray};
use catalog::error::{SqlError, SqlResult};

/// The first byte of jsonb's binary form.
const VERSION: u8 = 1;

/// Returns whether `key` needs no JSON escapes. The kernels of this module only support such keys.
pub fn is_plain_key(key: &str) -> bool {
    key.bytes().all(|byte| byte >= b' ' && byte != b'"' && byte != b'\\')
}

/// `documents -> key`.
pub fn fields(documents: &BinaryArray, key: &str) -> ArrayRef {
    let each = documents.iter().map(|document| Some([&[VERSION][..], field(document?, key)?].concat()));
    Arc::new(each.collect::<BinaryArray>())
}

/// `documents ->> key`. XX000 for bytes that are no jsonb.
pub fn field_texts(documents: &BinaryArray, key: &str) -> SqlResult<ArrayRef> {
    let each = documents.iter().map(|document| {
        let value = document.and_then(|document| field(document, key)).filter(|value| *value != b"null");
        value.map(|value| text(value).ok_or_else(|| SqlError::internal("a jsonb value is malformed"))).transpose()
    });
    Ok(Arc::new(StringArray::from_iter(each.collect::<SqlResult<Vec<_>>>()?)))
}

fn text(value: &[u8]) -> Option<Cow<'_, str>> {
    match value {
        [b'"', ..] if value.contains(&b'\\') => serde_json::from_slice::<String>(value).ok().map(Cow::Owned),
        [b'"', plain @ .., b'"'] | plain => std::str::from_utf8(plain).ok().map(Cow::Borrowed),
    }
}

/// The text of a field's value. `None` without the field, and for a document that is no object.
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

/// Splits `text`, a part of a JSON object, after the key or value that it starts with.
fn split_value(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let (mut at, mut depth, mut in_string) = (0, 0_usize, false);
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
