//! Operations on `jsonb` without parsing. A `jsonb` value is held as its normalised text: `{"a": 1, "b": [2, 3]}`.
//!
//! The operators here are fast paths. They return `None` for any case that they leave to the general implementation in
//! `native::json`.

use rupg_common::Result;
use rupg_func::{Call, Session};
use rupg_types::{Record, Value, oid};

use crate::{
    eval::{node::malformed_expr_error, value_bytes},
    functions::{jsonb_index::needs_escapes, native::json::normalize},
    interrupt,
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
