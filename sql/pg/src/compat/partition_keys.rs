//! Hashing and comparison of partition keys. The rupg library has no hash function for enums, and compares `jsonb`
//! bounds as text.

use std::cmp::Ordering;

use rupg_analyze::types::element;
use rupg_common::{Error, Result};
use rupg_func::{Call, Session, base_type};
use rupg_pgcatalog::builtin;
use rupg_types::{Array, Value, oid};

/// Hashes a partition key, given as (type, value) pairs. As in PostgreSQL, an enum hashes as its label's oid.
pub(crate) fn hash(mut key: Vec<(u32, Value)>) -> Result<u64> {
    key.iter_mut().for_each(|(key_type, value)| *key_type = hashed_type(*key_type, value));
    rupg_func::partition_hash(&key)
}

/// Hashes the partition key of a row, like [`hash`]. A column of the type `record`, which no real key has, is a pair of
/// a value and the hash that a user-defined operator class has computed for it.
pub(crate) fn hash_of_row(key: impl Iterator<Item = (u32, Value)>) -> Result<u64> {
    let mut hash = 0;
    for (key_type, value) in key {
        let hashed = match value {
            Value::Null => continue,
            Value::Record(pair) if key_type == oid::RECORD => match &pair.values[..] {
                [value, hash] if !value.is_null() => hash_from_result(hash)?,
                _ => continue,
            },
            value => hash_of_value(key_type, value)?,
        };
        hash = rupg_func::hash_combine64(hash, hashed);
    }
    Ok(hash)
}

/// Hashes one non-NULL column of a partition key as the default operator class of its type does.
pub(crate) fn hash_of_value(type_oid: u32, mut value: Value) -> Result<u64> {
    let type_oid = hashed_type(type_oid, &mut value);
    rupg_func::extended_hash(type_oid, &value, rupg_func::HASH_PARTITION_SEED)
}

/// Converts the result of a user's hash function. Fails with XX000 for NULL, as PostgreSQL does.
pub(crate) fn hash_from_result(result: &Value) -> Result<u64> {
    result.as_i64().map(i64::cast_unsigned).ok_or_else(|| Error::internal("a hash function returned NULL"))
}

/// Returns the type to hash a value as: `oid` for an enum, and the base type for a domain. The field types of nested
/// rows are replaced in the same way.
fn hashed_type(type_oid: u32, value: &mut Value) -> u32 {
    let (base_oid, is_enum) = (base_type(type_oid), |key_type| builtin::enum_labels(base_type(key_type)).is_some());
    match value {
        Value::Oid(_) if is_enum(base_oid) => return oid::OID,
        Value::Array(_) if is_enum(element(base_oid)) => return oid::OID_ARRAY,
        Value::Array(array) => {
            array.values.iter_mut().flatten().for_each(|item| _ = hashed_type(element(base_oid), item))
        }
        Value::Record(row) => row
            .types
            .iter_mut()
            .zip(&mut row.values)
            .for_each(|(field_type, field)| *field_type = hashed_type(*field_type, field)),
        _ => {}
    }
    base_oid
}

/// Compares two partition bound values, for validating a new partition.
pub(crate) fn compare(type_oid: u32, left: &Value, right: &Value, session: &dyn Session) -> Result<Ordering> {
    const JSONB_CMP: u32 = 4044;
    if let (Value::Array(left), Value::Array(right), false) = (left, right, base_type(type_oid) == oid::OIDVECTOR) {
        return compare_arrays(type_oid, left, right, session);
    }
    let Some(kernel) = (base_type(type_oid) == oid::JSONB).then(|| rupg_func::kernel(JSONB_CMP)).flatten() else {
        return rupg_func::compare(type_oid, left, type_oid, right);
    };
    let call = Call { session, args: &[oid::JSONB; 2], ret: oid::INT4, variadic: false, want: None };
    Ok(kernel(&call, &[left.clone(), right.clone()])?.as_i64().cmp(&Some(0)))
}

/// Compares arrays by their elements, with NULL last, and then by their dimensions (manual, 9.19).
fn compare_arrays(type_oid: u32, left: &Array<Value>, right: &Array<Value>, session: &dyn Session) -> Result<Ordering> {
    for pair in left.values.iter().zip(&right.values) {
        let order = match pair {
            (Some(left), Some(right)) => compare(element(base_type(type_oid)), left, right, session)?,
            (left, right) => left.is_none().cmp(&right.is_none()),
        };
        if order.is_ne() {
            return Ok(order);
        }
    }
    let shape = |array: &Array<Value>| {
        let (lengths, starts): (Vec<_>, Vec<_>) =
            array.dims.iter().map(|dimension| (dimension.len, dimension.lower)).unzip();
        (array.values.len(), array.dims.len(), lengths, starts)
    };
    Ok(shape(left).cmp(&shape(right)))
}
