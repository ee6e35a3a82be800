//! Operations on `jsonb` without parsing. A `jsonb` value is held as its normalised text: `{"a": 1, "b": [2, 3]}`.
//!
//! The operators here are fast paths. They return `None` for any case that they leave to the general implementation in
//! `native::json`.

use rupg_common::Result;
use rupg_func::{Call, Session};
use rupg_types::{Record, Value, oid};

use crate::{
    eval::{node::malformed_expr_error, value_bytes},
    interrupt,
    jsonb_index::split_value,
    native::json::normalize,
};

/// `pg_proc.oid` of [`to_jsonb`].
pub(crate) const TO_JSONB: u32 = 3787;

/// A faster implementation of `to_jsonb`. The rupg library's version builds a `json` text and parses it again.
pub(crate) fn to_jsonb(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let ([argument_type], [value]) = (call.args, arguments) else {
        return Err(malformed_expr_error("to_jsonb without its argument"));
    };
    let mut text = String::new();
    write_value(*argument_type, value, call.session, &mut text).map(|()| Value::Text(text))
}

fn write_value(type_oid: u32, value: &Value, session: &dyn Session, out: &mut String) -> Result<()> {
    match (type_oid, value) {
        (oid::JSONB, Value::Text(text)) => out.push_str(text),
        (oid::TEXT | oid::VARCHAR, Value::Text(text)) => write_string(text, out),
        (_, Value::Record(row)) if let Some(keys) = sorted_keys(type_oid, row) => {
            out.reserve(value_bytes(value));
            out.push('{');
            for (number, (at, key)) in keys.into_iter().enumerate() {
                out.push_str(if number > 0 { ", " } else { "" });
                write_string(&key, out);
                out.push_str(": ");
                write_value(row.types[at], &row.values[at], session, out)?;
            }
            out.push('}');
        }
        // For strings, floats, arrays and rows, the JSON text may not be in `jsonb`'s normalised form. So normalise it.
        (_, Value::Text(_) | Value::Float4(_) | Value::Float8(_) | Value::Array(_) | Value::Record(_)) => {
            let mut json = String::new();
            rupg_func::json_value(type_oid, value, false, session, &mut json)?;
            let normalized = normalize(&json)?;
            interrupt::allocate(normalized.len())?;
            out.push_str(&normalized);
        }
        _ => rupg_func::json_value(type_oid, value, false, session, out)?,
    }
    Ok(())
}

/// Returns the position and name of each field of a row, sorted like `jsonb` keys: by length, then by bytes. If several
/// fields have the same name, only the last is returned.
fn sorted_keys(type_oid: u32, row: &Record) -> Option<Vec<(usize, String)>> {
    let mut keys: Vec<_> = match &row.names {
        Some(names) => names.iter().cloned().enumerate().collect(),
        None => {
            crate::catalog::fields(type_oid)?.columns.iter().map(|column| column.name.clone()).enumerate().collect()
        }
    };

    let is_complete = keys.len() == row.values.len() && keys.len() == row.types.len();
    keys.sort_unstable_by(|(at, a), (other, b)| (a.len(), a, other).cmp(&(b.len(), b, at)));
    keys.dedup_by(|a, b| a.1 == b.1);
    is_complete.then_some(keys)
}

fn write_string(text: &str, out: &mut String) {
    if needs_escapes(text) { rupg_types::json_escape(text, out) } else { out.extend(["\"", text, "\""]) }
}

/// Returns true if the text needs JSON escapes. The loop has no early exit, so that it can be vectorised.
pub(crate) fn needs_escapes(text: &str) -> bool {
    text.bytes().fold(false, |found, byte| found | (byte < b' ') | (byte == b'"') | (byte == b'\\'))
}

/// The fast path of `jsonb @> jsonb` for two objects. Returns `None` if the general implementation must handle the case.
pub(crate) fn contains(document: &str, pattern: &str) -> Option<bool> {
    /// The document is scanned for each field of the pattern.
    const MAX_FIELDS: usize = 8;

    let mut rest = pattern.strip_prefix('{').filter(|_| document.starts_with('{'))?;
    for _ in 0..=MAX_FIELDS {
        if rest == "}" {
            return Some(true);
        }

        let (name, after_name) = split_value(rest)?;
        let (pattern_value, after_value) = split_value(after_name.strip_prefix(": ")?)?;
        let Some(field_value) = find_field(document, name.strip_prefix('"')?.strip_suffix('"')?)? else {
            return Some(false);
        };
        if field_value != pattern_value {
            // Different texts may still match: a container may hold the wanted one, and 1.0 equals 1.
            let has_fraction = |value: &str| !value.starts_with('"') && value.contains('.');
            return (!pattern_value.starts_with(['{', '['])
                && !has_fraction(field_value)
                && !has_fraction(pattern_value))
            .then_some(false);
        }
        rest = after_value.strip_prefix(", ").unwrap_or(after_value);
    }
    None
}

/// The text of a field's value; `Some(None)` if the object has no such field.
fn find_field<'a>(document: &'a str, key: &str) -> Option<Option<&'a str>> {
    if needs_escapes(key) {
        return None;
    }

    let mut rest = document.strip_prefix('{')?;
    while rest != "}" {
        let (name, after_name) = split_value(rest)?;
        let (value, after_value) = split_value(after_name.strip_prefix(": ")?)?;
        if name.strip_prefix('"')?.strip_suffix('"')? == key {
            return Some(Some(value));
        }
        rest = after_value.strip_prefix(", ").unwrap_or(after_value);
    }
    Some(None)
}
