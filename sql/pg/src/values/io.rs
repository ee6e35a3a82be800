//! Converts values to and from their text and binary forms outside statements, and parses type names.

use std::{cell::Cell, sync::Arc};

use rupg_common::{Error, Result, SqlState};
use rupg_pgcatalog::builtin::{self, TypeRow};
use rupg_types::{Range, Record, Recv, Value, array_recv, multirange_recv, oid, range_recv};

use super::{
    any_array,
    binary_parts::{BinaryLayout, ScalarConversion, layout},
};
use crate::{
    SessionSnapshot,
    catalog::{Catalog, types::below_domains},
    extensions::base_type::forms,
    functions::{
        domains,
        native::{Estimate, json, system::type_io},
    },
    interrupt,
    kernel::{self, register_type},
    oids::FIRST_USER,
    runtime::Runtime,
};

/// The name of a type with its modifier: `numeric(50,2)`, `interval(3)`.
pub fn shown_with(oid: u32, type_mod: i32) -> String {
    kernel::format_with_typmod(oid, type_mod, &Runtime::for_type(&SessionSnapshot::default(), oid))
}

/// Calls the type's input function. Fails with 22P02 or a similar code.
pub fn input(oid: u32, type_mod: i32, text: &str, session_snapshot: &SessionSnapshot) -> Result<Value> {
    kernel::input(oid, text, type_mod, &Runtime::for_type(session_snapshot, oid))
}

/// Like `input`, with a fast path for types that need no session: booleans, integers, floats, `oid`, `bytea` and
/// `uuid`. It does not check for interrupts.
pub fn plain_input(type_oid: u32, text: &str) -> Result<Value> {
    kernel::plain_input(type_oid, text)
        .unwrap_or_else(|| interrupt::shielded(|| input(type_oid, -1, text, &SessionSnapshot::default())))
}

/// Like [`receive`], for a value that a client has sent. It admits the cost first, and checks the value as [`input`]
/// checks text. Fails with 53200 without the memory, with 54001 for too many levels, and with 55P04 for an enum label
/// that is not committed yet.
pub fn receive_from_client(oid: u32, type_mod: i32, bytes: &[u8], session_snapshot: &SessionSnapshot) -> Result<Value> {
    /// A part takes at least four bytes, and becomes a [`Value`] in a list that doubles as it grows.
    const CONTAINER_FACTOR: usize = 16;
    /// So few bytes cannot nest deeply or take long, whatever they hold.
    const HARMLESS_BYTES: usize = 4096;

    let runtime = Runtime::for_type(session_snapshot, oid);
    let cost = ReceiveCost { runtime: &runtime, type_mod: below_domains(oid, type_mod).1, bytes: Cell::new(0.0) };
    if !matches!(layout(oid)?, BinaryLayout::Scalar(_)) {
        cost.bytes.set((bytes.len() * CONTAINER_FACTOR) as f64);
    }
    // The receive function has a better message for malformed bytes. But it may read on, into what was not admitted.
    if let Err(error) = cost.convert_value(oid, bytes, &mut Vec::new(), 0)
        && (error.state() != SqlState::INVALID_BINARY_REPRESENTATION || bytes.len() > HARMLESS_BYTES)
    {
        return Err(error);
    }
    Estimate::of_bytes(cost.bytes.get()).admit()?;

    let value = receive(oid, type_mod, bytes, session_snapshot)?;
    kernel::input_values::check(oid, &value).map(|()| value)
}

/// Adds up the memory that the scalars in a binary form take when they are decoded.
struct ReceiveCost<'a> {
    runtime: &'a Runtime<'a>,
    type_mod: i32,
    bytes: Cell<f64>,
}

impl ScalarConversion for ReceiveCost<'_> {
    fn convert_scalar(&self, scalar_type: &TypeRow, bytes: &[u8], _: &mut Vec<u8>) -> Result<()> {
        // Such a value names its own type, so it would hide its parts and its levels.
        if scalar_type.oid == oid::ANYARRAY {
            pg_bail!(FEATURE_NOT_SUPPORTED, "cannot accept a value of type anyarray");
        }

        let cost = type_io::receive_cost(scalar_type, bytes, self.type_mod, self.runtime);
        self.bytes.set(self.bytes.get() + cost.bytes);
        Estimate { steps: cost.steps + 1.0, bytes: 0.0 }.admit()
    }
}

/// Checks a value of an extension-defined type against its type modifier, and fails if it does not fit.
pub fn fitting(oid: u32, type_mod: i32, value: Value) -> Result<Value> {
    if type_mod < 0 || !crate::oids::is_user_defined(oid) {
        return Ok(value);
    }
    register_type(oid);
    forms::check_typmod(oid, value, type_mod)
}

/// Returns the built-in types that a type consists of, below its domains, fields, elements and bounds. For a built-in
/// type, that is the type itself.
pub fn builtin_parts(oid: u32) -> Vec<u32> {
    if oid < FIRST_USER {
        return vec![oid];
    }
    let mut next = vec![oid];
    let mut found = Vec::new();
    while let Some(part) = next.pop().map(crate::tree::base_type) {
        if part < FIRST_USER { found.push(part) } else { next.extend(domains::part_types(part)) }
    }
    found
}

/// Checks the domain constraints of a value and of its nested values. Fails with 23514 if a CHECK is violated, and with
/// 23502 if NOT NULL is.
pub fn check_domain(oid: u32, value: &Value, session_snapshot: &SessionSnapshot) -> Result<()> {
    domain_violation(oid, value, session_snapshot)?.map_or(Ok(()), Err)
}

/// Like [`check_domain`], but returns a violation as a value. Fails only if a CHECK cannot be evaluated.
pub fn domain_violation(oid: u32, value: &Value, session_snapshot: &SessionSnapshot) -> Result<Option<Error>> {
    if !domains::has_constraints(oid) && !domains::has_constrained_part(oid) {
        return Ok(None);
    }
    rupg_func::Session::input_checks(&Runtime::for_type(session_snapshot, oid), oid, value)
}

/// Returns a value's text form, using its type's output function. Returns `None` for NULL.
pub fn output(oid: u32, value: &Value, session_snapshot: &SessionSnapshot) -> Result<Option<String>> {
    if value.is_null() {
        return Ok(None);
    }
    Runtime::for_type(session_snapshot, oid).output(oid, value).map(Some)
}

/// Appends the text form of a `real` or `double precision` value. Appends nothing for other values.
pub fn show_float(value: &Value, extra_float_digits: i32, out: &mut String) {
    let mut text = Vec::with_capacity(32);
    match value {
        Value::Float4(number) => rupg_types::float4_out(*number, extra_float_digits, &mut text),
        Value::Float8(number) => rupg_types::float8_out(*number, extra_float_digits, &mut text),
        _ => {}
    }
    out.push_str(&String::from_utf8_lossy(&text));
}

/// The binary form of a `tsquery` without operands.
const EMPTY_QUERY: &[u8] = &[0; 4];

/// The length of the binary form of an `oidvector` or `int2vector` without elements.
const EMPTY_VECTOR_BYTES: usize = 20;

/// Decodes a value's binary form with the type's receive function. Fails with 22P03 for malformed bytes.
pub fn receive(oid: u32, type_mod: i32, bytes: &[u8], session_snapshot: &SessionSnapshot) -> Result<Value> {
    // A fast path, because scans read many numerics and these need no type lookup.
    if oid == oid::NUMERIC {
        let mut reader = Recv::new(bytes);
        if let Ok(number) = rupg_types::numeric_recv(&mut reader, type_mod)
            && reader.rest().is_empty()
        {
            return Ok(Value::Numeric(number));
        }
    }

    register_type(oid);
    let (oid, type_mod) = below_domains(oid, type_mod);
    if let Some(value) = forms::receive(oid, type_mod, bytes) {
        return value;
    }
    if let Some(value) = json::receive(oid, bytes) {
        return value;
    }
    if oid == oid::ANYARRAY
        && let Some(element_type) = binary_array_type(bytes)
    {
        return receive(element_type, -1, bytes, session_snapshot).map(|array| any_array::wrap(element_type, array));
    }

    let is_row = |oid: u32| builtin::type_by_oid(below_domains(oid, -1).0).is_some_and(|row| row.kind == b'c');
    let element = builtin::type_by_oid(oid).filter(|row| row.category == b'A').map(|row| row.elem);
    let has_own_form = |oid: u32| {
        matches!(below_domains(oid, -1).0, oid::TSQUERY | oid::TIMETZ | oid::JSON | oid::JSONB | oid::JSONPATH)
    };
    let has_own_bounds = |subtype: u32| is_row(subtype) || below_domains(subtype, -1).0 == oid::JSONB;
    match element {
        // PostgreSQL can send the following three kinds of value but refuses to receive them. FlareDB must decode them,
        // because tables and results store the binary form.
        _ if matches!(oid, oid::OIDVECTOR | oid::INT2VECTOR) && bytes.len() == EMPTY_VECTOR_BYTES => {
            plain_input(oid, "")
        }
        None if oid == oid::TSQUERY && bytes == EMPTY_QUERY => plain_input(oid, ""),
        None if oid == oid::TIMETZ
            && let Some(value) = receive_large_zone_timetz(bytes) =>
        {
            Ok(value)
        }
        None if is_row(oid) => receive_row(&mut Recv::new(bytes), session_snapshot),
        Some(element) if is_row(element) || has_own_form(element) => {
            let mut first_error = None;
            let array = array_recv(&mut Recv::new(bytes), element, |bytes| {
                let received = if is_row(element) {
                    receive_row(bytes, session_snapshot)
                } else {
                    receive(element, type_mod, bytes.rest(), session_snapshot)
                };
                Ok(received.unwrap_or_else(|error| {
                    first_error.get_or_insert(error);
                    Value::Null
                }))
            })?;
            first_error.map_or_else(|| Ok(Value::Array(Box::new(array))), Err)
        }
        None if builtin::range_subtype(oid).is_some_and(has_own_bounds) => receive_range(oid, bytes, session_snapshot),
        None if builtin::multirange_range(oid).and_then(builtin::range_subtype).is_some_and(has_own_bounds) => {
            let range = builtin::multirange_range(oid).unwrap_or_default();
            let mut ranges = Vec::new();
            multirange_recv(&mut Recv::new(bytes), |bytes| {
                if let Value::Range(range) = receive_range(range, bytes, session_snapshot)? {
                    ranges.push(*range);
                }
                Ok::<(), Error>(())
            })?;
            Ok(Value::Multirange(ranges))
        }
        _ => rupg_func::receive(oid, bytes, type_mod, 1, &Runtime::for_type(session_snapshot, oid)),
    }
}

/// Returns the type of an array in binary form, whose third number is the oid of its elements' type.
fn binary_array_type(bytes: &[u8]) -> Option<u32> {
    let element = u32::from_be_bytes(*bytes.get(8..)?.first_chunk()?);
    builtin::type_by_oid(element).map(|row| row.array).filter(|array| *array != 0)
}

/// Decodes a `timetz` whose zone is between 16 hours and a week from UTC. `AT TIME ZONE` can produce such values.
fn receive_large_zone_timetz(bytes: &[u8]) -> Option<Value> {
    const HOUR_S: u32 = 3600;
    const DAY_US: i64 = 86_400_000_000;
    let (time, zone) = bytes.split_first_chunk()?;
    let time = i64::from_be_bytes(*time);
    let zone = i32::from_be_bytes(zone.try_into().ok()?);
    let is_far = (16 * HOUR_S..=168 * HOUR_S).contains(&zone.unsigned_abs());
    (is_far && (0..=DAY_US).contains(&time)).then_some(Value::TimeTz(time, zone))
}

/// Decodes the binary form of a range whose bounds are rows or `jsonb`, like PostgreSQL's `range_recv`.
fn receive_range(oid: u32, bytes: &[u8], session_snapshot: &SessionSnapshot) -> Result<Value> {
    let (flags, lower, upper) = range_recv(&mut Recv::new(bytes)).map_err(rupg_func::type_error)?;
    let subtype = builtin::range_subtype(oid).unwrap_or_default();
    let bound =
        |bytes: Option<&[u8]>| bytes.map_or(Ok(Value::Null), |bytes| receive(subtype, -1, bytes, session_snapshot));
    Ok(Value::Range(Box::new(Range { flags, lower: bound(lower)?, upper: bound(upper)? })))
}

/// Decodes the binary form of a row, like PostgreSQL's `record_recv`: the number of fields, then the type, length and
/// bytes of each field.
fn receive_row(bytes: &mut Recv<'_>, session_snapshot: &SessionSnapshot) -> Result<Value> {
    let count = usize::try_from(bytes.i32()?).unwrap_or(0);
    let mut types = Vec::new();
    let mut values = Vec::new();
    for _ in 0..count {
        let oid = bytes.u32()?;
        types.push(oid);
        values.push(match usize::try_from(bytes.i32()?) {
            Ok(length) => receive(oid, -1, bytes.bytes(length)?, session_snapshot)?,
            Err(_) => Value::Null,
        });
    }
    Ok(Value::Record(Box::new(Record::new(types, values))))
}

/// Returns the binary form of a non-NULL value, using its type's send function.
pub fn send(oid: u32, value: &Value) -> Result<Vec<u8>> {
    let (oid, value) = any_array::inner_array(oid, value);
    register_type(oid);
    let mut out = Vec::new();
    rupg_func::send(oid, &*forms::to_binary_values(oid, value)?, &mut out)?;
    Ok(out)
}

/// Like [`input`], with the names in a `regclass` or another `reg*` value looked up in `catalog`. Fails with 42P01,
/// 42704 or 42883 for an unknown name, and with 42501 without USAGE on its schema.
pub fn input_in(catalog: &Arc<dyn Catalog>, oid: u32, text: &str, session_snapshot: &SessionSnapshot) -> Result<Value> {
    let runtime = Runtime::for_analysis(session_snapshot, catalog);
    let value = kernel::input(oid, text, -1, &runtime)?;
    runtime.check_named_schema(oid, text, &value).map(|()| value)
}

/// Like [`output`], with row types and the objects of `reg*` values looked up in `catalog`.
pub fn output_in(
    catalog: &Arc<dyn Catalog>,
    oid: u32,
    value: &Value,
    session_snapshot: &SessionSnapshot,
) -> Result<Option<String>> {
    if value.is_null() {
        return Ok(None);
    }
    Runtime::for_analysis(session_snapshot, catalog).output(oid, value).map(Some)
}

/// Appends the JSON form of a value of the type `type_oid` to `text`. With `is_key`, that is a string.
pub(crate) fn append_json(
    type_oid: u32,
    value: &Value,
    is_key: bool,
    runtime: &Runtime<'_>,
    text: &mut String,
) -> Result<()> {
    let value = &*any_array::keep_json_forms(type_oid, value);
    register_type(type_oid);
    let (printed_type, value) = kernel::to_printable(type_oid, value, runtime);
    json::building_cost(std::slice::from_ref(&*value)).admit()?;
    rupg_func::json_value(printed_type, &value, is_key, runtime, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The row type of `pg_class`.
    const ROW_TYPE: u32 = 83;

    fn refusal(words: &[u32]) -> SqlState {
        let bytes = Vec::from_iter(words.iter().flat_map(|word| word.to_be_bytes()));
        receive_from_client(ROW_TYPE, -1, &bytes, &SessionSnapshot::default()).unwrap_err().state()
    }

    #[test]
    fn a_client_cannot_hide_the_levels_of_a_row() {
        let mut deep = Vec::from_iter((0..1000).rev().flat_map(|levels| [1, ROW_TYPE, 12 * levels + 4]));
        deep.push(0);
        assert_eq!(refusal(&deep), SqlState::STATEMENT_TOO_COMPLEX);

        let malformed_field = [2, oid::INT4, (-2_i32).cast_unsigned(), ROW_TYPE, 4 * deep.len() as u32];
        assert_eq!(refusal(&[&malformed_field[..], &deep].concat()), SqlState::INVALID_BINARY_REPRESENTATION);
        assert_eq!(refusal(&[1, oid::ANYARRAY, 12, 0, 0, ROW_TYPE]), SqlState::FEATURE_NOT_SUPPORTED);
    }
}
