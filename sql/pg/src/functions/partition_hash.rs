//! The hashes of partition keys, and the function `satisfies_hash_partition`.
//!
//! A user-defined operator class supplies the function that hashes its key. Routing and the stored partition constraints
//! call it in a [pair](hashed_pair) with the key, so they need no catalog.

use rupg_common::{Error, Result, SqlState};
use rupg_func::{Call, HASH_PARTITION_SEED};
use rupg_types::{Value, oid};

use crate::{
    catalog::{self, CastMethod},
    node::{CastForm, Expr, ExprKind, Query},
    oids::{OWN_FUNCTIONS, is_user_defined},
    types,
};

/// The `pg_proc.oid` of `satisfies_hash_partition`.
pub const SATISFIES: u32 = 5028;
/// The made-up oid of the version of `satisfies_hash_partition` that statements call, which reads the catalog.
pub(crate) const CHECKED: u32 = 9961;
/// The made-up oid of that version for a call with VARIADIC.
pub(crate) const CHECKED_VARIADIC: u32 = 9962;
/// The number of arguments of `satisfies_hash_partition` before the key.
const BOUND_ARGUMENTS: usize = 3;

/// Returns the expression `ROW(key, function(key, seed))`, which stands for a key that `function` hashes.
pub fn hashed_pair(key: Expr, function: u32) -> Expr {
    let seed = Expr::constant(Value::Int8(HASH_PARTITION_SEED.cast_signed()), oid::INT8, -1, None);
    let call = Expr::call(function, vec![key.clone(), seed], oid::INT8);
    Expr::new(ExprKind::Row(vec![key, call], CastForm::Explicit), oid::RECORD)
}

/// Implements `satisfies_hash_partition(parent, modulus, remainder, key …)` for a stored partition constraint, whose
/// arguments need no checks.
pub(crate) fn satisfies_stored_constraint(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let number = |at: usize| arguments.get(at).and_then(Value::as_i64).and_then(|number| u64::try_from(number).ok());
    let (Some(modulus), Some(remainder)) = (number(1).filter(|modulus| *modulus > 0), number(2)) else {
        return Ok(Value::Bool(false));
    };
    let key = call.args.iter().copied().zip(arguments.iter().cloned()).skip(BOUND_ARGUMENTS);
    Ok(Value::Bool(hash_of_row(key)? % modulus == remainder))
}

/// Makes a statement's calls of `satisfies_hash_partition` check their arguments and use the table's operator classes.
pub(crate) fn use_checked_calls(query: &mut Query) {
    query.each_expr_mut(0, &mut |expr, _| use_checked_calls_in(expr));
}

fn use_checked_calls_in(expr: &mut Expr) {
    expr.each_mut(0, &mut |expr, _| {
        if let ExprKind::Func(call) = &mut expr.kind
            && call.oid == SATISFIES
        {
            call.oid = OWN_FUNCTIONS + if std::mem::take(&mut call.variadic) { CHECKED_VARIADIC } else { CHECKED };
        }
        false
    });
}

/// Implements [`CHECKED`], or [`CHECKED_VARIADIC`] if `is_variadic`. Fails with 22023 for an invalid bound, for a table
/// that is not partitioned by hash, and for values that do not fit its key.
pub(crate) fn satisfies_checked(call: &Call<'_>, arguments: &[Value], is_variadic: bool) -> Result<Value> {
    let invalid = |message: String| Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
    let (table, modulus, remainder) = match arguments {
        [Value::Oid(table), Value::Int4(modulus), Value::Int4(remainder), ..] => (*table, *modulus, *remainder),
        _ => return Ok(Value::Bool(false)),
    };

    let problems = [
        (modulus <= 0, "modulus for hash partition must be an integer value greater than zero"),
        (remainder < 0, "remainder for hash partition must be an integer value greater than or equal to zero"),
        (remainder >= modulus, "remainder for hash partition must be less than modulus"),
    ];
    if let Some((_, message)) = problems.into_iter().find(|(applies, _)| *applies) {
        return invalid(message.to_owned());
    }

    let oid = table;
    let current = catalog::current();
    let table =
        current.relation(oid).ok_or_else(|| Error::internal(format!("could not open relation with OID {oid}")))?;
    let Some(bounds) = current.partition_bounds(oid)?.filter(|bounds| bounds.is_hashed) else {
        return invalid(format!("\"{}\" is not a hash partitioned table", table.name));
    };

    let mut key_values = Vec::from_iter(call.args.iter().copied().zip(arguments.iter().cloned()).skip(BOUND_ARGUMENTS));
    if is_variadic && let Some((array_type, array)) = key_values.first().cloned() {
        let values = if let Value::Array(array) = array { array.values } else { Vec::new() };
        key_values = values.into_iter().map(|value| (element_type(array_type), value.unwrap_or(Value::Null))).collect();
    }

    let columns = &bounds.keys;
    if columns.len() != key_values.len() {
        let columns = columns.len();
        let value_count = key_values.len();
        return invalid(format!(
            "number of partitioning columns ({columns}) does not match number of partition keys provided ({value_count})"
        ));
    }

    let mut hash = 0;
    for (at, ((column, function), (key_type, value))) in
        columns.iter().zip(&bounds.hash_functions).zip(key_values).enumerate()
    {
        let base = current.base_type(key_type, -1).0;
        let is_coercible =
            base == column.ty || current.cast(base, column.ty).is_some_and(|cast| cast.method == CastMethod::Binary);
        if key_type != column.ty && (is_variadic || !is_coercible) {
            let quote = if is_variadic { "\"" } else { "" };
            let [column_type, value_type] =
                [column.ty, key_type].map(|type_oid| format!("{quote}{}{quote}", types::shown(type_oid)));
            let at = at + 1;
            return invalid(format!(
                "column {at} of the partition key has type {column_type}, but supplied value is of type {value_type}"
            ));
        }

        if !value.is_null() {
            hash = rupg_func::hash_combine64(hash, hash_by_class(call, *function, column.ty, value)?);
        }
    }

    Ok(Value::Bool(hash % u64::from(modulus.unsigned_abs()) == u64::from(remainder.unsigned_abs())))
}

/// Hashes a non-NULL value of the type `type_oid` with the `function` of a user-defined class, or else by its type.
fn hash_by_class(call: &Call<'_>, function: Option<u32>, type_oid: u32, value: Value) -> Result<u64> {
    let Some(function) = function else { return hash_of_value(type_oid, value) };
    let args = [type_oid, oid::INT8];
    let arguments = [value, Value::Int8(HASH_PARTITION_SEED.cast_signed())];
    let hash = match crate::functions::native::body(function).kernel.filter(|_| !is_user_defined(function)) {
        Some(kernel) => kernel(
            &Call { session: call.session, args: &args, ret: oid::INT8, variadic: false, want: None },
            &arguments,
        )?,
        None => call.session.call_function(function, &args, oid::INT8, &arguments)?.pop().unwrap_or(Value::Null),
    };
    hash_from_result(&hash)
}

fn element_type(array: u32) -> u32 {
    catalog::type_of(array).map_or(0, |row| row.element)
}

/// Hashes the partition key of a row, given as types and values. A column of the type `record`, which no real key has, is a pair of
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
fn hash_of_value(type_oid: u32, mut value: Value) -> Result<u64> {
    let type_oid = hashed_type(type_oid, &mut value);
    crate::kernel::register_type(type_oid);
    rupg_func::extended_hash(type_oid, &value, HASH_PARTITION_SEED)
}

/// Converts the result of a user's hash function. Fails with XX000 for NULL, as PostgreSQL does.
fn hash_from_result(result: &Value) -> Result<u64> {
    result.as_i64().map(i64::cast_unsigned).ok_or_else(|| Error::internal("a hash function returned NULL"))
}

/// Returns the type to hash a value as: `oid` for an enum, and the base type for a domain. The field types of nested
/// rows are replaced in the same way.
fn hashed_type(type_oid: u32, value: &mut Value) -> u32 {
    let base_oid = catalog::base_type(type_oid, -1).0;
    let is_enum =
        |key_type| catalog::type_of(catalog::base_type(key_type, -1).0).is_some_and(|row| row.labels().is_some());
    match value {
        Value::Oid(_) if is_enum(base_oid) => return oid::OID,
        Value::Array(_) if is_enum(element_type(base_oid)) => return oid::OID_ARRAY,
        Value::Array(array) => {
            for item in array.values.iter_mut().flatten() {
                hashed_type(element_type(base_oid), item);
            }
        }
        Value::Record(row) => {
            for (field_type, field) in row.types.iter_mut().zip(&mut row.values) {
                *field_type = hashed_type(*field_type, field);
            }
        }
        _ => {}
    }
    base_oid
}
