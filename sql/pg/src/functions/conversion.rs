//! `convert`, `convert_from`, `convert_to` and `length` for multibyte encodings. The rupg library has the other cases.

use rupg_common::Result;
use rupg_func::Call;
use rupg_types::Value;

use crate::{
    encoding::Encoding,
    interrupt,
    text_buffer::{PIECE_BYTES, append, finish},
};

/// The `pg_proc.oid` of `length(bytea, name)`.
pub(crate) const LENGTH: u32 = 1713;
/// The `pg_proc.oid` of `convert_from(bytea, name)`.
pub(crate) const CONVERT_FROM: u32 = 1714;
/// The `pg_proc.oid` of `convert_to(text, name)`.
pub(crate) const CONVERT_TO: u32 = 1717;
/// The `pg_proc.oid` of `convert(bytea, name, name)`.
pub(crate) const CONVERT: u32 = 1813;

fn encoding_by_name(name: &Value) -> Option<Encoding> {
    Encoding::named(name.as_str()?).ok().flatten()
}

fn multibyte_encoding(name: &Value) -> Option<Encoding> {
    encoding_by_name(name).filter(|encoding| encoding.is_multibyte())
}

fn call_builtin(function: u32, call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    crate::functions::native::body(function).call(call, arguments)
}

fn validate_and_decode(bytes: &[u8], from: Encoding) -> Result<Vec<u8>> {
    from.count_characters(bytes)?;
    Ok(from.decode(bytes)?.into_owned())
}

/// Converts the first argument piece by piece, so that a cancel is seen. It is in the encoding `source`, if that is known.
fn in_pieces(
    source: Option<Encoding>,
    arguments: &[Value],
    convert: impl Fn(&[Value]) -> Result<Value>,
) -> Result<Value> {
    let (mut rest, is_text) = match arguments.first() {
        Some(Value::Text(text)) => (text.as_bytes(), true),
        Some(Value::Bytea(bytes)) => (&bytes[..], false),
        _ => return convert(arguments),
    };
    let Some(source) = source.filter(|_| rest.len() > PIECE_BYTES) else { return convert(arguments) };

    let mut out = Vec::new();
    let mut gives_text = false;
    while !rest.is_empty() {
        interrupt::step(PIECE_BYTES)?;
        let piece = rest.split_off(..source.whole_characters(rest, PIECE_BYTES)).unwrap_or_default().to_vec();
        let piece = if is_text { Value::Text(finish(piece)?) } else { Value::Bytea(piece) };
        match convert(&[&[piece], &arguments[1..]].concat())? {
            Value::Bytea(bytes) => append(&mut out, &bytes)?,
            text => {
                gives_text = true;
                append(&mut out, text.as_str().unwrap_or_default().as_bytes())?;
            }
        }
    }
    if gives_text { finish(out).map(Value::Text) } else { Ok(Value::Bytea(out)) }
}

pub(crate) fn length(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    match arguments {
        [Value::Bytea(bytes), name] if let Some(encoding) = multibyte_encoding(name) => {
            Ok(Value::Int4(encoding.count_characters(bytes)?.try_into().unwrap_or(i32::MAX)))
        }
        _ => call_builtin(LENGTH, call, arguments),
    }
}

pub(crate) fn convert_from(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    in_pieces(arguments.get(1).and_then(encoding_by_name), arguments, |arguments| match arguments {
        [Value::Bytea(bytes), name] if let Some(from) = multibyte_encoding(name) => {
            Ok(Value::Text(String::from_utf8_lossy(&validate_and_decode(bytes, from)?).into_owned()))
        }
        _ => call_builtin(CONVERT_FROM, call, arguments),
    })
}

pub(crate) fn convert_to(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    in_pieces(Some(Encoding::default()), arguments, |arguments| match arguments {
        [Value::Text(text), name] if let Some(to) = multibyte_encoding(name) => {
            Ok(Value::Bytea(to.encode(text.as_bytes())?.into_owned()))
        }
        _ => call_builtin(CONVERT_TO, call, arguments),
    })
}

pub(crate) fn convert(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let is_utf8 = |name: &Value| encoding_by_name(name) == Some(Encoding::default());
    in_pieces(arguments.get(1).and_then(encoding_by_name), arguments, |arguments| match arguments {
        [Value::Bytea(bytes), from, to]
            if let Some(from) = multibyte_encoding(from)
                && is_utf8(to) =>
        {
            validate_and_decode(bytes, from).map(Value::Bytea)
        }
        [Value::Bytea(bytes), from, to]
            if is_utf8(from)
                && let Some(to) = multibyte_encoding(to) =>
        {
            // Counting the characters checks that the bytes are UTF-8.
            call_builtin(LENGTH, call, &arguments[..2])?;
            Ok(Value::Bytea(to.encode(bytes)?.into_owned()))
        }
        _ => call_builtin(CONVERT, call, arguments),
    })
}
