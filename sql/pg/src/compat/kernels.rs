//! Built-in functions that need only a check before or after the rupg library's implementation to behave as in
//! PostgreSQL 15. Unlike a replacement in `functions::overrides`, such a kernel keeps the function's oid and its speed.

use std::{collections::BTreeMap, sync::LazyLock};

use rupg_common::{Error, Result, SqlState};
use rupg_func::{Call, Kernel};
use rupg_types::{Array, NumericSign, Value, oid};

use crate::{extensions::object_names, parse::input_values, relations::regclass};

/// The `pg_proc.oid` of each function, and its kernel.
const KERNELS: &[(u32, Kernel)] = &[
    (1079, text_to_regclass::<1079>),
    (1349, oidvectortypes::<1349>),
    (1728, modulo::<1728>),
    (1729, modulo::<1729>),
    (1778, parse_by_template::<1778>),
    (1780, parse_by_template::<1780>),
    (3200, json_build_object::<3200>),
    (3528, call_enum_function::<3528>),
    (3529, call_enum_function::<3529>),
    (3530, call_enum_function::<3530>),
    (3531, call_enum_function::<3531>),
    (3476, find_object),
    (3479, find_object),
    (3492, find_object),
    (3493, find_object),
    (3494, find_object),
    (3495, find_object),
    (4086, find_object),
    (4093, find_object),
    (4195, find_object),
];

/// Returns the kernel of a built-in function, or `None` if it has no native code.
pub(crate) fn for_function(function: u32) -> Option<Kernel> {
    let own_kernel = KERNELS.iter().find(|(oid, _)| *oid == function);
    own_kernel.map(|(_, kernel)| *kernel).or_else(|| rupg_func::kernel(function))
}

/// Calls the rupg library's implementation of one of [`KERNELS`].
fn call_original(function: u32, call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    static ORIGINALS: LazyLock<BTreeMap<u32, Kernel>> =
        LazyLock::new(|| KERNELS.iter().filter_map(|(oid, _)| Some((*oid, rupg_func::kernel(*oid)?))).collect());
    ORIGINALS.get(&function).ok_or_else(|| Error::internal(format!("function {function} has no body")))?(
        call, arguments,
    )
}

/// `numeric % 0` fails with 22012 even for an infinite dividend.
fn modulo<const OID: u32>(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    if let [Value::Numeric(dividend), Value::Numeric(divisor)] = arguments
        && matches!(dividend.sign(), NumericSign::Infinity | NumericSign::NegativeInfinity)
        && divisor.sign() == NumericSign::Positive
        && divisor.digits().is_empty()
    {
        return Err(Error::new(SqlState::DIVISION_BY_ZERO, "division by zero"));
    }
    call_original(OID, call, arguments)
}

/// `to_timestamp` and `to_date` fail with 0A000 at the patterns `TZ` and `OF`, unless the input has ended before.
fn parse_by_template<const OID: u32>(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [input, Value::Text(template)] = arguments else { return call_original(OID, call, arguments) };
    let Some(at) = find_zone_pattern(template) else { return call_original(OID, call, arguments) };
    let parse =
        |last: &str| call_original(OID, call, &[input.clone(), Value::Text(format!("{}{last}", &template[..at]))]);
    parse("")?;
    // A pattern that no time zone matches fails exactly if some input is left.
    parse("A.D.").map_err(|_| {
        let message = format!("formatting field \"{}\" is only supported in to_char", &template[at..at + 2]);
        Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
    })
}

/// Returns the byte offset of the first `TZ` or `OF` in a template, outside of quoted text.
fn find_zone_pattern(template: &str) -> Option<usize> {
    let (mut at, mut is_quoted) = (0, false);
    loop {
        at += match template.as_bytes().get(at..)? {
            [b'\\', next, ..] if is_quoted || *next == b'"' => 2,
            [b'"', ..] => {
                is_quoted = !is_quoted;
                1
            }
            [b'T', b'Z', b'H' | b'M', ..] | [b't', b'z', b'h' | b'm', ..] if !is_quoted => 3,
            [b'T', b'Z', ..] | [b't', b'z', ..] | [b'O', b'F', ..] | [b'o', b'f', ..] if !is_quoted => return Some(at),
            _ => 1,
        };
    }
}

/// `json_build_object` names the argument that is a NULL key.
fn json_build_object<const OID: u32>(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    call_original(OID, call, arguments).map_err(|error| {
        let pair = match arguments {
            [Value::Array(all)] if call.variadic => all.values.iter().step_by(2).position(Option::is_none),
            all => all.iter().step_by(2).position(Value::is_null),
        };
        match pair.filter(|_| error.message() == "null value not allowed for object key") {
            Some(pair) => {
                Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("argument {} cannot be null", 2 * pair + 1))
                    .with_hint("Object keys should be text.")
            }
            None => error,
        }
    })
}

/// `enum_first`, `enum_last` and `enum_range` fail with 55P04 rather than return a label that is not committed.
fn call_enum_function<const OID: u32>(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let labels = call_original(OID, call, arguments)?;
    input_values::check(call.ret, &labels).map(|()| labels)
}

/// The cast from `text` to `regclass` also finds the system views.
fn text_to_regclass<const OID: u32>(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [Value::Text(name)] = arguments else { return call_original(OID, call, arguments) };
    object_names::input(oid::REGCLASS, name, call_original(OID, call, arguments), call.session)
}

/// `oidvectortypes` also names the row types of the relations that the statement does not read.
fn oidvectortypes<const OID: u32>(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [Value::Array(types)] = arguments else { return call_original(OID, call, arguments) };
    let name = |type_value: &Option<Value>| {
        let row_type =
            type_value.as_ref().and_then(|type_value| regclass::row_type_name(type_value.as_oid()?, call.session));
        let alone = [Value::Array(Box::new(Array::vector(vec![type_value.clone()])))];
        row_type.map_or_else(|| Ok(call_original(OID, call, &alone)?.as_str().unwrap_or_default().to_owned()), Ok)
    };
    Ok(Value::Text(types.values.iter().map(name).collect::<Result<Vec<_>>>()?.join(", ")))
}

/// `to_regclass` and its kin return NULL for a missing object, but fail for a malformed name or an unknown
/// argument type. They take no oids.
fn find_object(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [Value::Text(name)] = arguments else { return Ok(Value::Null) };
    // With a blank after it, the input function reads a number or `-` as a name.
    let is_oid = name == "-" || name.bytes().all(|byte| byte.is_ascii_digit());
    let name = format!("{name}{}", if is_oid { " " } else { "" });
    let has_argument_types = matches!(call.ret, oid::REGPROCEDURE | oid::REGOPERATOR);
    let parsed = rupg_func::input_soft(call.ret, &name, -1, call.session)?;
    match object_names::input(call.ret, &name, parsed, call.session) {
        Err(error) if has_argument_types && error.state() == SqlState::UNDEFINED_OBJECT => Err(error),
        Err(error) if !matches!(error.state().as_str(), "42602" | "22P02" | "42P02" | "54023") => Ok(Value::Null),
        found => found,
    }
}
