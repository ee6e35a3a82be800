//! Built-in functions that need only a check before or after the rupg library's implementation to behave as in
//! PostgreSQL 18. Unlike a replacement in `functions::overrides`, such a kernel keeps the function's oid and its speed.

use std::{
    collections::BTreeMap,
    sync::{
        LazyLock,
        atomic::{AtomicI64, Ordering},
    },
};

use rupg_common::{Error, Result, SqlState};
use rupg_func::{Call, Kernel};
use rupg_types::{Array, NumericSign, Record, UNIX_TO_POSTGRES_USECS, Value, oid};

use super::version::pg15;
use crate::{
    extensions::{base_type::forms, object_names},
    parse::input_values,
    relations::regclass,
};

/// The `pg_proc.oid` of each function, and its kernel.
const KERNELS: &[(u32, Kernel)] = &[
    (1079, text_to_regclass::<1079>),
    (1349, oidvectortypes::<1349>),
    (1728, modulo::<1728>),
    (1729, modulo::<1729>),
    (1946, check_binary_encoding::<1946>),
    (1947, check_binary_encoding::<1947>),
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
    (6210, test_input::<6210>),
    (6211, test_input::<6211>),
    (6429, uuidv7::<6429>),
    (6430, uuidv7::<6430>),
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

/// `encode` and `decode` fail with 22023 for the encodings of PostgreSQL 19.
fn check_binary_encoding<const OID: u32>(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    match arguments.get(1).and_then(Value::as_str) {
        Some(name) if !["hex", "base64", "escape"].iter().any(|known| name.eq_ignore_ascii_case(known)) => {
            Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("unrecognized encoding: \"{name}\"")))
        }
        _ => call_original(OID, call, arguments),
    }
}

/// Calls the rupg library's implementation of any built-in function.
pub(crate) fn call_builtin(function: u32, call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let kernel = rupg_func::kernel(function);
    kernel.ok_or_else(|| Error::internal(format!("function {function} has no body")))?(call, arguments)
}

/// `uuidv7` rises strictly in the whole process. The rupg library keeps the last time for each thread, but the
/// statements of a session run on several.
fn uuidv7<const OID: u32>(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    const TIMESTAMPTZ_PLUS_INTERVAL: u32 = 1189;
    /// The time of the last value, in 4,096ths of a millisecond since 1970 (RFC 9562, 6.2, method 3).
    static LAST_TICKS: AtomicI64 = AtomicI64::new(0);
    let Value::Uuid(mut uuid) = call_original(OID, call, arguments)? else { return Ok(Value::Null) };
    let (now, to_ticks) = (call.session.clock(), |micros: i64| (i128::from(micros) * 4096 / 1000) as i64);
    let mut shift = 0;
    if let [interval] = arguments {
        let sum = Call { args: &[oid::TIMESTAMPTZ, oid::INTERVAL], ret: oid::TIMESTAMPTZ, ..*call };
        let shifted = call_builtin(TIMESTAMPTZ_PLUS_INTERVAL, &sum, &[Value::TimestampTz(now), interval.clone()])?;
        shift = if let Value::TimestampTz(shifted) = shifted { to_ticks(shifted - now) } else { 0 };
    }
    LAST_TICKS.fetch_max(to_ticks(now - UNIX_TO_POSTGRES_USECS) - 1, Ordering::Relaxed);
    let ticks = LAST_TICKS.fetch_add(1, Ordering::Relaxed) + 1 + shift;
    // The version lies between the milliseconds and their fraction.
    uuid[..8].copy_from_slice(&(((ticks >> 12) << 16) | 0x7000 | (ticks & 0xfff)).to_be_bytes());
    Ok(Value::Uuid(uuid))
}

/// `pg_input_is_valid` and `pg_input_error_info` also apply the input functions of extensions, and the constraints of
/// domains within rows.
fn test_input<const OID: u32>(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    const TO_REGTYPEMOD: u32 = 6317;
    let [Value::Text(text), name] = arguments else { return call_original(OID, call, arguments) };
    let found = rupg_func::input_soft(oid::REGTYPE, name.as_str().unwrap_or_default(), -1, call.session)?;
    let Ok(Value::Oid(type_oid @ rupg_catalog::FIRST_NORMAL_OID..)) = found else {
        return call_original(OID, call, arguments);
    };
    let type_mod = call_builtin(TO_REGTYPEMOD, call, std::slice::from_ref(name))?.as_i64().unwrap_or(-1) as i32;
    let error = match forms::input(type_oid, text, type_mod, call.session) {
        Ok(value) => call.session.input_checks(type_oid, &value)?,
        Err(error) if error.state() == SqlState::FEATURE_NOT_SUPPORTED => return Err(error),
        Err(error) => Some(error),
    };
    Ok(match error {
        _ if call.ret == oid::BOOL => Value::Bool(error.is_none()),
        None => Value::Record(Box::new(Record::new(vec![oid::TEXT; 4], vec![Value::Null; 4]))),
        Some(error) => {
            let state = error.state();
            let fields = [Some(error.message()), error.detail(), error.hint(), Some(state.as_str())];
            let fields = Vec::from_iter(fields.map(|field| field.map_or(Value::Null, Value::text)));
            Value::Record(Box::new(Record::new(vec![oid::TEXT; 4], fields)))
        }
    })
}

/// Calls the input function of a type, for a cast through text.
pub(crate) fn parse_input(type_oid: u32, text: &str, session: &dyn rupg_func::Session) -> Result<Value> {
    if object_names::type_has_reg_oids(type_oid, session.catalog()) {
        return forms::input(type_oid, text, -1, session);
    }
    let value = rupg_func::input(type_oid, &pg15::adapt_input_text(type_oid, text)?, -1, session)?;
    input_values::validate_parsed(type_oid, text, value)
}

/// Casts text to the call's result type, and checks the domains within it.
pub(crate) fn cast_from_text(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [Value::Text(text)] = arguments else { return Err(Error::internal("a cast without its text")) };
    let value = parse_input(call.ret, text, call.session)?;
    if call.ret >= rupg_catalog::FIRST_NORMAL_OID {
        rupg_exec::check_input(call.ret, &value, call.session)?;
    }
    Ok(value)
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

/// `to_regclass` and its kin also find the system views, and the operators of the types of extensions.
fn find_object(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [Value::Text(name)] = arguments else { return Ok(Value::Null) };
    let parsed = rupg_func::input_soft(call.ret, name, -1, call.session)?;
    Ok(object_names::input(call.ret, name, parsed, call.session).unwrap_or(Value::Null))
}
