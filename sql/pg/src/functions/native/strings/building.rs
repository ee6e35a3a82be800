//! Functions that build a text from values of any type, or pad one. Their results can be far larger than their arguments.

use rupg_common::{Error, Result};
use rupg_func::{Call, Session};
use rupg_types::{BIT_MAX_LEN, Value, oid};

use super::{integer_at, text_at};
use crate::{
    interrupt, kernel,
    text_buffer::{MAX_VALUE_BYTES, append, append_escaped, finish, reserve},
};

/// The bytes of the length word of a value in PostgreSQL, which count towards its limit.
const HEADER_BYTES: usize = 4;

/// The values that a variadic function got after its fixed arguments, each with its type.
pub(super) enum VariadicValues<'a> {
    Listed(&'a [u32], &'a [Value]),
    /// The elements of an array after the keyword VARIADIC.
    Elements(u32, &'a [Option<Value>]),
}

impl<'a> VariadicValues<'a> {
    /// Returns the values from the argument at `first` on. `None` if VARIADIC stands before NULL.
    pub fn of(call: &Call<'a>, arguments: &'a [Value], first: usize) -> Option<Self> {
        let types = call.args.get(first..).unwrap_or_default();
        match arguments.get(first) {
            Some(Value::Array(array)) if call.variadic => {
                let element = types.first().and_then(|array_type| kernel::element_type(*array_type));
                Some(VariadicValues::Elements(element.unwrap_or(oid::TEXT), &array.values))
            }
            Some(_) if call.variadic => None,
            _ => Some(VariadicValues::Listed(types, arguments.get(first..).unwrap_or_default())),
        }
    }

    pub fn get(&self, at: usize) -> Option<(u32, &'a Value)> {
        match *self {
            VariadicValues::Listed(types, values) => Some((*types.get(at)?, values.get(at)?)),
            VariadicValues::Elements(element, values) => {
                Some((element, values.get(at)?.as_ref().unwrap_or(&Value::Null)))
            }
        }
    }
}

/// Joins the texts of the values from the argument at `first` on, without the NULLs.
fn join(call: &Call<'_>, arguments: &[Value], first: usize, separator: &str) -> Result<Value> {
    let Some(values) = VariadicValues::of(call, arguments, first) else { return Ok(Value::Null) };
    let mut out = Vec::new();
    let mut before = "";
    for (type_oid, value) in (0..).map_while(|at| values.get(at)).filter(|(_, value)| !value.is_null()) {
        append(&mut out, std::mem::replace(&mut before, separator).as_bytes())?;
        kernel::output(type_oid, value, call.session, &mut out)?;
    }
    finish(out).map(Value::Text)
}

/// Implements `concat`.
pub(super) fn concat(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    join(call, arguments, 0, "")
}

/// Implements `concat_ws`.
pub(super) fn concat_with_separator(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    arguments.first().and_then(Value::as_str).map_or(Ok(Value::Null), |separator| join(call, arguments, 1, separator))
}

/// Appends a value as its cast to `text` shows it.
fn append_as_text(type_oid: u32, value: &Value, session: &dyn Session, out: &mut Vec<u8>) -> Result<()> {
    match value {
        Value::Bool(truth) => append(out, if *truth { b"true" } else { b"false" }),
        Value::Text(text) if kernel::below_domains(type_oid) == oid::BPCHAR => {
            append(out, text.trim_end_matches(' ').as_bytes())
        }
        Value::Text(text) => append(out, text.as_bytes()),
        // Unlike the output function of `inet`, that of `cidr` shows the length of every mask.
        Value::Inet(_) => kernel::output(oid::CIDR, value, session, out),
        _ => kernel::output(type_oid, value, session, out),
    }
}

/// Implements `||` for a text and a value of another type.
pub(super) fn concat_with_any(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let mut out = Vec::new();
    for (type_oid, value) in call.args.iter().zip(arguments) {
        append_as_text(*type_oid, value, call.session, &mut out)?;
    }
    finish(out).map(Value::Text)
}

/// Appends a text as a string constant of SQL.
pub(super) fn append_literal(out: &mut Vec<u8>, text: &[u8]) -> Result<()> {
    append(out, if memchr::memchr(b'\\', text).is_some() { b"E'" } else { b"'" })?;
    append_escaped(out, text, |byte| if matches!(byte, b'\'' | b'\\') { Some(byte) } else { None })?;
    append(out, b"'")
}

/// Implements `quote_literal` and `quote_nullable`. Only the second one is called with NULL.
pub(super) fn quote_literal(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let Some(value) = arguments.first().filter(|value| !value.is_null()) else { return Ok(Value::text("NULL")) };
    let mut text = Vec::new();
    append_as_text(call.args.first().copied().unwrap_or(oid::TEXT), value, call.session, &mut text)?;

    let mut out = Vec::new();
    append_literal(&mut out, &text)?;
    finish(out).map(Value::Text)
}

fn too_long_error() -> Error {
    pg_error!(PROGRAM_LIMIT_EXCEEDED, "requested length too large")
}

/// Appends `count` copies of `unit`.
pub(super) fn append_repeated(out: &mut Vec<u8>, unit: &str, count: usize) -> Result<()> {
    let length = unit.len().saturating_mul(count);
    if length == 0 {
        return Ok(());
    }
    reserve(out, length)?;

    let start = out.len();
    out.extend_from_slice(unit.as_bytes());
    while let written = out.len() - start
        && written < length
    {
        interrupt::step(written / 16)?;
        out.extend_from_within(start..start + written.min(length - written));
    }
    Ok(())
}

/// Implements `repeat`. Fails with 54000 beyond 1 GB.
pub(super) fn repeat(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let unit = text_at(arguments, 0);
    let count = usize::try_from(integer_at(arguments, 1)).unwrap_or(0);
    if unit.len().saturating_mul(count) > MAX_VALUE_BYTES - HEADER_BYTES {
        return Err(too_long_error());
    }

    let mut out = Vec::new();
    append_repeated(&mut out, unit, count)?;
    finish(out).map(Value::Text)
}

fn first_characters(text: &str, count: usize) -> &str {
    text.char_indices().nth(count).map_or(text, |(end, _)| &text[..end])
}

/// Implements `lpad` and `rpad`. Fails with 54000 if the result could exceed 1 GB.
pub(super) fn pad<const AT_START: bool>(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let text = text_at(arguments, 0);
    let length = usize::try_from(integer_at(arguments, 1)).unwrap_or(0);
    let fill = if arguments.len() > 2 { text_at(arguments, 2) } else { " " };
    if !fill.is_empty() && length * char::MAX.len_utf8() > MAX_VALUE_BYTES - HEADER_BYTES {
        return Err(too_long_error());
    }

    let missing = length.saturating_sub(text.chars().count());
    if missing == 0 || fill.is_empty() {
        interrupt::allocate(text.len())?;
        return Ok(Value::text(first_characters(text, length)));
    }

    let fill_length = fill.chars().count();
    let last_fill = first_characters(fill, missing % fill_length);
    let (before, after) = if AT_START { ("", text) } else { (text, "") };
    let mut out = Vec::new();
    reserve(&mut out, text.len() + missing / fill_length * fill.len() + last_fill.len())?;
    out.extend_from_slice(before.as_bytes());
    append_repeated(&mut out, fill, missing / fill_length)?;
    out.extend_from_slice(last_fill.as_bytes());
    out.extend_from_slice(after.as_bytes());
    finish(out).map(Value::Text)
}

/// Returns a text with `count` copies of `unit` after it.
fn extended(text: &str, unit: &str, count: usize) -> Result<Value> {
    let mut out = Vec::new();
    reserve(&mut out, text.len() + count * unit.len())?;
    out.extend_from_slice(text.as_bytes());
    append_repeated(&mut out, unit, count)?;
    finish(out).map(Value::Text)
}

/// Returns whether a cast to a length is an explicit one, which may cut a value.
fn is_explicit(arguments: &[Value]) -> bool {
    matches!(arguments.get(2), Some(Value::Bool(true)))
}

/// Implements the cast to `character(n)` and its input function, which have the type's modifier at `AT`.
pub(super) fn fit_characters<const AT: usize>(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let text = text_at(arguments, 0);
    let type_mod = integer_at(arguments, AT) as i32;
    let length = usize::try_from(type_mod).unwrap_or(0).saturating_sub(HEADER_BYTES);
    let missing = length.saturating_sub(text.chars().count());
    if missing > 0 {
        return extended(text, " ", missing);
    }

    interrupt::allocate(text.len())?;
    rupg_types::bpchar_coerce(text, type_mod, is_explicit(arguments)).map(Value::text).map_err(rupg_func::type_error)
}

/// Implements the cast to `bit(n)`.
pub(super) fn fit_bits(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let bits = text_at(arguments, 0);
    let type_mod = integer_at(arguments, 1) as i32;
    if is_explicit(arguments)
        && let Ok(length @ 1..=BIT_MAX_LEN) = usize::try_from(type_mod)
    {
        let kept = &bits[..bits.floor_char_boundary(length)];
        return extended(kept, "0", length - kept.len());
    }

    interrupt::allocate(bits.len())?;
    rupg_types::bit_coerce(bits, type_mod, false, false).map(Value::Text).map_err(rupg_func::type_error)
}

/// Implements the casts of integers to `bit(n)`: the last bits of the number, after copies of its sign.
pub(super) fn bits_of_integer(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let digits = format!("{:064b}", integer_at(arguments, 0));
    let type_mod = usize::try_from(integer_at(arguments, 1)).unwrap_or(0);
    let length = if (1..=BIT_MAX_LEN).contains(&type_mod) { type_mod } else { 1 };

    let mut out = Vec::new();
    reserve(&mut out, length)?;
    append_repeated(&mut out, &digits[..1], length.saturating_sub(digits.len()))?;
    out.extend_from_slice(&digits.as_bytes()[digits.len().saturating_sub(length)..]);
    finish(out).map(Value::Text)
}
