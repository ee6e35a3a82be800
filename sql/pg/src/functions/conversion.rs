//! `convert`, `convert_from`, `convert_to` and `length` for multibyte encodings. The rupg library has the other cases.

use rupg_common::Result;
use rupg_func::Call;
use rupg_types::Value;

use crate::encoding::Encoding;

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
    crate::native::body(function).call(call, arguments)
}

fn validate_and_decode(bytes: &[u8], from: Encoding) -> Result<Vec<u8>> {
    from.count_characters(bytes)?;
    Ok(from.decode(bytes)?.into_owned())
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
    match arguments {
        [Value::Bytea(bytes), name] if let Some(from) = multibyte_encoding(name) => {
            Ok(Value::Text(String::from_utf8_lossy(&validate_and_decode(bytes, from)?).into_owned()))
        }
        _ => call_builtin(CONVERT_FROM, call, arguments),
    }
}

pub(crate) fn convert_to(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    match arguments {
        [Value::Text(text), name] if let Some(to) = multibyte_encoding(name) => {
            Ok(Value::Bytea(to.encode(text.as_bytes())?.into_owned()))
        }
        _ => call_builtin(CONVERT_TO, call, arguments),
    }
}

pub(crate) fn convert(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let is_utf8 = |name: &Value| encoding_by_name(name) == Some(Encoding::default());
    match arguments {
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
    }
}
