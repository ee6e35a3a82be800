//! Makes `json`, `jsonb` and `jsonpath` values: of their text and binary forms, and of other values.

use rupg_common::{Error, Result};
use rupg_func::Call;
use rupg_types::{Recv, Value, oid};

use super::{
    document::Document,
    memory::text_value,
    normalize, path,
    scanner::{Escapes, scan},
    text_argument,
};
use crate::functions::native::borrowed;

/// The first byte of the binary forms of `jsonb` and `jsonpath`.
pub(crate) const BINARY_VERSION: u8 = 1;

/// Checks the syntax of a `json` value. Fails with 22P02.
pub(crate) fn check_syntax(text: &str) -> Result<()> {
    scan(text, Escapes::Any, |_| Ok(()))
}

/// Returns whether no object of a JSON text has a key twice. Fails like [`Document::decoded`].
pub(crate) fn has_unique_keys(text: &str) -> Result<bool> {
    Document::decoded(text)?.sort_keys()
}

pub(super) fn json_in(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let text = text_argument(arguments, 0)?;
    check_syntax(text)?;
    text_value(text)
}

pub(super) fn jsonb_in(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    normalize(text_argument(arguments, 0)?).map(Value::Text)
}

pub(super) fn jsonpath_in(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let parsed = path::parse(text_argument(arguments, 0)?)?;
    path::check(&parsed)?;
    Ok(Value::JsonPath(Box::new(parsed)))
}

/// Decodes the binary form of a `json`, `jsonb` or `jsonpath` value. Returns `None` for any other type. The value may
/// be a stored one, so a client's path still needs [`path::check`].
pub(crate) fn receive(type_oid: u32, bytes: &[u8]) -> Option<Result<Value>> {
    let mut reader = Recv::new(bytes);
    let mut decode = || {
        let version = if type_oid == oid::JSON { BINARY_VERSION } else { reader.byte()? };
        match (type_oid, version) {
            (oid::JSON, _) => {
                let text = reader.text()?;
                check_syntax(text).map(|()| Value::text(text))
            }
            (oid::JSONB, BINARY_VERSION) => normalize(reader.text()?).map(Value::Text),
            (oid::JSONB, _) => Err(Error::internal(format!("unsupported jsonb version number {version}"))),
            (_, BINARY_VERSION) => Ok(Value::JsonPath(Box::new(path::parse(reader.text()?)?))),
            _ => Err(Error::internal(format!("unsupported jsonpath version number: {version}"))),
        }
    };
    matches!(type_oid, oid::JSON | oid::JSONB | oid::JSONPATH).then(&mut decode)
}

/// Runs the function `JSONB`, such as `jsonb_build_object`, as its twin `JSON` followed by [`normalize`].
pub(super) fn build_jsonb<const JSON: u32, const JSONB: u32>(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let run = |function| borrowed(function).costing(crate::functions::native::Cost::Checked).call(call, arguments);
    match run(JSON) {
        Ok(Value::Text(text)) => normalize(&text).map(Value::Text),
        Ok(null) => Ok(null),
        // The twins refuse the same arguments, but in other words.
        Err(_) => run(JSONB),
    }
}
