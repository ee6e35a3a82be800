//! The operators that compare rows by the stored bytes of their fields, such as `*=` and `*<` (manual, 9.24.6).
//!
//! Two values have the same bytes if their binary forms are equal. Their order depends on PostgreSQL's storage format,
//! so it is known only for the simplest types.

use std::cmp::Ordering;

use rupg_common::{Error, Result};
use rupg_types::{Record, Value, format_type, oid};

use crate::parse::parsed::not_yet;

fn is_identical(type_oid: u32, left: &Value, right: &Value) -> Result<bool> {
    let sent = |value: &Value| {
        let mut out = Vec::new();
        rupg_func::send(rupg_func::base_type(type_oid), value, &mut out).map(|()| out)
    };
    Ok(match (left, right) {
        (Value::Null, _) | (_, Value::Null) => left.is_null() && right.is_null(),
        (Value::Record(left), Value::Record(right)) => first_difference(left, right)?.is_none(),
        (Value::Text(left), Value::Text(right)) => left == right,
        _ => sent(left)? == sent(right)?,
    })
}

/// Returns the type and the two values of the first field in which the rows differ. Fails with 42804 if their types
/// differ up to there.
fn first_difference<'a>(left: &'a Record, right: &'a Record) -> Result<Option<(u32, &'a Value, &'a Value)>> {
    let [lefts, rights] = [left, right].map(|row| row.types.iter().copied().zip(&row.values));
    for (number, ((left_type, left), (right_type, right))) in (1..).zip(lefts.zip(rights)) {
        if left_type != right_type {
            let [left_type, right_type] = [left_type, right_type].map(format_type);
            pg_bail!(
                DATATYPE_MISMATCH,
                "cannot compare dissimilar column types {left_type} and {right_type} at record column {number}"
            );
        }
        if !is_identical(left_type, left, right)? {
            return Ok(Some((left_type, left, right)));
        }
    }

    if left.types.len() != right.types.len() {
        pg_bail!(DATATYPE_MISMATCH, "cannot compare record types with different numbers of columns");
    }
    Ok(None)
}

/// Orders two different values. PostgreSQL compares integers as unsigned machine words, and puts NULL last.
fn compare_images((type_oid, left, right): (u32, &Value, &Value)) -> Result<Ordering> {
    Ok(match (rupg_func::base_type(type_oid), left, right) {
        (_, Value::Null, _) => Ordering::Greater,
        (_, _, Value::Null) => Ordering::Less,
        (_, Value::Bool(left), Value::Bool(right)) => left.cmp(right),
        (oid::INT2 | oid::INT4 | oid::INT8, ..) => {
            left.as_i64().map(i64::cast_unsigned).cmp(&right.as_i64().map(i64::cast_unsigned))
        }
        (oid::TEXT | oid::VARCHAR | oid::BPCHAR, Value::Text(left), Value::Text(right)) => left.cmp(right),
        (oid::BYTEA, Value::Bytea(left), Value::Bytea(right)) if type_oid == oid::BYTEA => left.cmp(right),
        // A point is two floats, whose bytes are stored with the lowest first.
        (oid::POINT, ..) => {
            let stored = |value: &Value| {
                let mut bytes = Vec::new();
                rupg_func::send(oid::POINT, value, &mut bytes)?;
                for coordinate in bytes.chunks_mut(size_of::<f64>()) {
                    coordinate.reverse();
                }
                Ok::<_, Error>(bytes)
            };
            stored(left)?.cmp(&stored(right)?)
        }
        _ => return Err(not_yet(&format!("the order of row images with a field of type {}", format_type(type_oid)))),
    })
}

/// Implements `*=`, or `*<>` if `expects_equal` is false.
pub(crate) fn is_equal(arguments: &[Value], expects_equal: bool) -> Result<Value> {
    let [Value::Record(left), Value::Record(right)] = arguments else { return Ok(Value::Null) };
    Ok(Value::Bool(first_difference(left, right)?.is_none() == expects_equal))
}

/// Implements the operator among `*<`, `*<=`, `*>` and `*>=` that is true for the orders which pass `test`.
pub(crate) fn has_order(arguments: &[Value], test: fn(Ordering) -> bool) -> Result<Value> {
    let [Value::Record(left), Value::Record(right)] = arguments else { return Ok(Value::Null) };
    Ok(Value::Bool(test(first_difference(left, right)?.map_or(Ok(Ordering::Equal), compare_images)?)))
}
