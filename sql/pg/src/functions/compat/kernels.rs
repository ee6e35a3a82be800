//! Built-in functions that need only a check before or after the rupg library's implementation to behave as in
//! PostgreSQL 18. Unlike a replacement in `functions::overrides`, such a kernel keeps the function's oid and its speed.

use std::sync::atomic::{AtomicI64, Ordering};

use rupg_common::{Error, Result, SqlState};
use rupg_func::{Call, Kernel};
use rupg_types::{NumericSign, Record, UNIX_TO_POSTGRES_USECS, Value, oid};

use crate::{
    catalog,
    functions::native,
    kernel::{
        self, forms, input_values,
        names::{self, NameResolver},
    },
};

/// The `pg_proc.oid` of each function, and its kernel.
const KERNELS: &[(u32, Kernel)] = &[
    (1079, text_to_regclass),
    (1349, oidvectortypes),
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
    (6210, test_input),
    (6211, test_input),
    (6317, to_regtypemod),
    (3757, |call, arguments| is_visible(oid::REGDICTIONARY, call, arguments)),
    (3758, |call, arguments| is_visible(oid::REGCONFIG, call, arguments)),
    (6429, uuidv7::<6429>),
    (6430, uuidv7::<6430>),
];

/// The `pg_proc.oid` of `regclassin` and its kin.
const NAME_INPUTS: [u32; 10] = [44, 2212, 2214, 2216, 2218, 2220, 3736, 3771, 4084, 4193];

/// Returns the kernel of a built-in function, or `None` if it has no native code.
pub(crate) fn for_function(function: u32) -> Option<Kernel> {
    let own_kernel = KERNELS.iter().find(|(oid, _)| *oid == function);
    let name_input = || NAME_INPUTS.contains(&function).then_some(parse_name as Kernel);
    own_kernel.map(|(_, kernel)| *kernel).or_else(name_input).or_else(|| native::body(function).kernel)
}

/// `numeric % 0` fails with 22012 even for an infinite dividend.
fn modulo<const OID: u32>(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    if let [Value::Numeric(dividend), Value::Numeric(divisor)] = arguments
        && matches!(dividend.sign(), NumericSign::Infinity | NumericSign::NegativeInfinity)
        && divisor.sign() == NumericSign::Positive
        && divisor.digits().is_empty()
    {
        pg_bail!(DIVISION_BY_ZERO, "division by zero");
    }
    call_builtin(OID, call, arguments)
}

/// `encode` and `decode` fail with 22023 for the encodings of PostgreSQL 19.
fn check_binary_encoding<const OID: u32>(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    match arguments.get(1).and_then(Value::as_str) {
        Some(name) if !["hex", "base64", "escape"].iter().any(|known| name.eq_ignore_ascii_case(known)) => {
            Err(pg_error!(INVALID_PARAMETER_VALUE, "unrecognized encoding: \"{name}\""))
        }
        _ => call_builtin(OID, call, arguments),
    }
}

/// Calls the native body of a built-in function, without the checks of [`KERNELS`].
pub(crate) fn call_builtin(function: u32, call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    native::body(function).call(call, arguments)
}

/// `uuidv7` rises strictly in the whole process. The rupg library keeps the last time for each thread, but the
/// statements of a session run on several.
fn uuidv7<const OID: u32>(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    const TIMESTAMPTZ_PLUS_INTERVAL: u32 = 1189;
    /// The time of the last value, in 4,096ths of a millisecond since 1970 (RFC 9562, 6.2, method 3).
    static LAST_TICKS: AtomicI64 = AtomicI64::new(0);

    let Value::Uuid(mut uuid) = call_builtin(OID, call, arguments)? else { return Ok(Value::Null) };
    let now = call.session.clock();
    let to_ticks = |micros: i64| (i128::from(micros) * 4096 / 1000) as i64;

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

/// `pg_input_is_valid` and `pg_input_error_info` read a text as a cast does, with the constraints of the domains in it.
fn test_input(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [Value::Text(text), Value::Text(name)] = arguments else { return Ok(Value::Null) };
    let (type_oid, type_mod) = NameResolver::new(call.session).find_type(name)?;

    let error = match forms::input(type_oid, text, type_mod, call.session) {
        Ok(value) => call.session.input_checks(type_oid, &value)?,
        Err(error) if is_hard(type_oid, &error) => return Err(error),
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
    forms::input(type_oid, text, -1, session)
}

/// Casts text to the call's result type, and checks the domains within it.
pub(crate) fn cast_from_text(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [Value::Text(text)] = arguments else { return Err(Error::internal("a cast without its text")) };
    let value = parse_input(call.ret, text, call.session)?;
    call.session.input_checks(call.ret, &value)?.map_or(Ok(value), Err)
}

/// `enum_first`, `enum_last` and `enum_range` fail with 55P04 rather than return a label that is not committed.
fn call_enum_function<const OID: u32>(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let labels = call_builtin(OID, call, arguments)?;
    input_values::check(call.ret, &labels).map(|()| labels)
}

/// Returns true for an error in the text of a value that `to_regclass`, `pg_input_is_valid` and their kin do not catch.
fn is_hard(type_oid: u32, error: &Error) -> bool {
    match error.state().as_str() {
        "0A000" => type_oid != oid::JSONPATH,
        "22003" => type_oid == oid::JSONPATH,
        "22023" | "42601" => names::kind_of(type_oid).is_some(),
        // A value beyond a limit of its type is invalid. Nothing is known of one that the node has refused to read.
        "54000" => ["the arguments are too large", "too many different time zone"]
            .iter()
            .any(|start| error.message().starts_with(start)),
        // These say nothing of the text: no memory, no stack, a cancel, a failure of the system.
        state => ["08", "40", "53", "54", "57", "58", "XX"].contains(&&state[..2]),
    }
}

/// Converts the name of an object to the call's result type, such as `regclass`.
fn parse_name(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [Value::Text(name)] = arguments else { return Ok(Value::Null) };
    forms::input(call.ret, name, -1, call.session)
}

/// Unlike the input function, the cast from `text` to `regclass` reports a missing schema as such.
fn text_to_regclass(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    parse_name(call, arguments).or_else(|error| {
        let parts =
            arguments.first().and_then(Value::as_str).and_then(|name| rupg_types::qualified_name_list(name).ok());
        if let (Some([.., schema, _]), SqlState::UNDEFINED_TABLE) = (parts.as_deref(), error.state()) {
            NameResolver::new(call.session).schema(schema)?;
        }
        Err(error)
    })
}

/// `to_regclass` and its kin return NULL for a name that is invalid or unknown.
fn find_object(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    parse_name(call, arguments).or_else(|error| if is_hard(call.ret, &error) { Err(error) } else { Ok(Value::Null) })
}

fn to_regtypemod(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    match NameResolver::new(call.session).find_type(arguments.first().and_then(Value::as_str).unwrap_or_default()) {
        Ok((_, type_mod)) => Ok(Value::Int4(type_mod)),
        Err(error) if [SqlState::UNDEFINED_OBJECT, SqlState::UNDEFINED_SCHEMA].contains(&error.state()) => {
            Ok(Value::Null)
        }
        Err(error) => Err(error),
    }
}

fn oidvectortypes(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [Value::Array(types)] = arguments else { return Ok(Value::Null) };
    let catalog = catalog::current();
    let schemas = call.session.schemas();
    let oids = types.values.iter().flatten().filter_map(Value::as_oid);
    Ok(Value::Text(Vec::from_iter(oids.map(|oid| kernel::format_type(&*catalog, &schemas, oid, None))).join(", ")))
}

/// `pg_ts_config_is_visible` and `pg_ts_dict_is_visible`.
fn is_visible(reg_type: u32, call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let object = arguments.first().and_then(Value::as_oid).unwrap_or_default();
    Ok(kernel::is_visible(&*catalog::current(), &call.session.schemas(), reg_type, object)
        .map_or(Value::Null, Value::Bool))
}
