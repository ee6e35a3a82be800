//! The keys of partitions. rupg has no hash function for enums, and compares bounds of `jsonb` as text.

use std::cmp::Ordering;

use rupg_analyze::types::element;
use rupg_common::Result;
use rupg_func::{Call, Session, base_type};
use rupg_pgcatalog::builtin;
use rupg_types::{Value, oid};

/// The hash of a key, whose values come with their types. As in PostgreSQL, an enum has the hash of its label's oid.
pub(crate) fn hash(mut key: Vec<(u32, Value)>) -> Result<u64> {
    key.iter_mut().for_each(|(of, value)| *of = hashed_type(*of, value));
    rupg_func::partition_hash(&key)
}

/// The type as which a value is hashed. The fields of its rows get theirs.
fn hashed_type(of: u32, value: &mut Value) -> u32 {
    let (of, is_enum) = (base_type(of), |of| builtin::enum_labels(base_type(of)).is_some());
    match value {
        Value::Oid(_) if is_enum(of) => return oid::OID,
        Value::Array(_) if is_enum(element(of)) => return oid::OID_ARRAY,
        Value::Array(array) => array.values.iter_mut().flatten().for_each(|item| _ = hashed_type(element(of), item)),
        Value::Record(row) => row.types.iter_mut().zip(&mut row.values).for_each(|(of, it)| *of = hashed_type(*of, it)),
        _ => {}
    }
    of
}

/// Compares two values of bounds, for the checks of a new partition.
pub(crate) fn compare(of: u32, left: &Value, right: &Value, session: &dyn Session) -> Result<Ordering> {
    const JSONB_CMP: u32 = 4044;
    let Some(kernel) = (base_type(of) == oid::JSONB).then(|| rupg_func::kernel(JSONB_CMP)).flatten() else {
        return rupg_func::compare(of, left, of, right);
    };
    let call = Call { session, args: &[oid::JSONB; 2], ret: oid::INT4, variadic: false, want: None };
    Ok(kernel(&call, &[left.clone(), right.clone()])?.as_i64().cmp(&Some(0)))
}
