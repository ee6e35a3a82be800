//! Formats `pg_lsn` values as PostgreSQL 18 does. rupg, like version 19, pads the part after the slash with zeros.
//!
//! So each `pg_lsn` is converted to text before rupg can format it, even inside an array or a row. The same holds
//! for the values in the system tables of statistics, which rupg cannot format.

use std::borrow::Cow;

use rupg_analyze::types::element;
use rupg_func::{base_type, is_row_type};
use rupg_pgcatalog::builtin::{self, ProcRow};
use rupg_types::{Value, oid};

/// Returns true if a call could print a `pg_lsn` or an [object's name](crate::extensions::object_names): the built-in
/// function converts its arguments to text or JSON, like `concat` or `to_json`, and their `types` may contain one.
pub(crate) fn may_print_lsn(function: &ProcRow, types: &[u32]) -> bool {
    let is_pseudo_type = |type_oid: &u32| builtin::type_by_oid(*type_oid).is_some_and(|row| row.kind == b'p');
    function.oid < rupg_catalog::FIRST_NORMAL_OID
        && (function.rettype == oid::CSTRING
            || matches!(function.rettype, oid::TEXT | oid::JSON | oid::JSONB)
                && function.argtypes.iter().any(is_pseudo_type))
        && types.iter().any(|type_oid| may_need_reformat(*type_oid))
}

fn may_need_reformat(type_oid: u32) -> bool {
    let base_oid = base_type(type_oid);
    matches!(base_oid, oid::PG_LSN | oid::PG_NDISTINCT | oid::PG_DEPENDENCIES | oid::ANYARRAY | oid::REGTYPE)
        || crate::extensions::object_names::reg_type(base_oid).is_some()
        || is_row_type(base_oid)
        || (element(base_oid) != 0 && may_need_reformat(element(base_oid)))
}

/// Returns the type and value with each `pg_lsn` replaced by its text in the format of PostgreSQL 18.
#[inline]
pub(crate) fn to_printable(type_oid: u32, value: &Value) -> (u32, Cow<'_, Value>) {
    if !needs_reformat(type_oid, value) {
        return (type_oid, Cow::Borrowed(value));
    }
    let mut value = value.clone();
    (replace_with_text(type_oid, &mut value), Cow::Owned(value))
}

/// Returns a call's argument types and values with each `pg_lsn` replaced by its text in PostgreSQL 18's format.
/// Returns `None` if they contain no `pg_lsn`.
pub(crate) fn printable_arguments(types: &[u32], arguments: &[Value]) -> Option<(Vec<u32>, Vec<Value>)> {
    let typed = || types.iter().zip(arguments);
    let changed = typed()
        .map(|(value_type, value)| to_printable(*value_type, value))
        .map(|(value_type, value)| (value_type, value.into_owned()));
    typed().any(|(value_type, value)| needs_reformat(*value_type, value)).then(|| changed.unzip())
}

fn needs_reformat(type_oid: u32, value: &Value) -> bool {
    match value {
        Value::Int8(_) => type_oid != oid::INT8 && base_type(type_oid) == oid::PG_LSN,
        Value::Bytea(bytes) => is_statistics_text(type_oid, bytes),
        Value::Record(_) if type_oid == oid::ANYARRAY => true,
        Value::Array(array) => {
            let element_type = element(base_type(type_oid));
            may_need_reformat(element_type)
                && array.values.iter().flatten().any(|item| needs_reformat(element_type, item))
        }
        Value::Record(row) => {
            row.types.iter().zip(&row.values).any(|(field_type, field)| needs_reformat(*field_type, field))
        }
        _ => false,
    }
}

/// Returns whether a value is one that `numbers_by_columns` has made.
fn is_statistics_text(type_oid: u32, bytes: &[u8]) -> bool {
    matches!(type_oid, oid::PG_NDISTINCT | oid::PG_DEPENDENCIES) && bytes.starts_with(b"{")
}

/// Replaces each `pg_lsn` in `value` with its text, and returns the value's new type.
fn replace_with_text(type_oid: u32, value: &mut Value) -> u32 {
    let base_oid = base_type(type_oid);
    match value {
        Value::Int8(position) if base_oid == oid::PG_LSN => {
            *value = Value::Text(format!("{:X}/{:X}", position.cast_unsigned() >> 32, *position as u32));
            return oid::TEXT;
        }
        Value::Bytea(bytes) if is_statistics_text(base_oid, bytes) => {
            *value = Value::Text(String::from_utf8_lossy(bytes).into_owned());
            return oid::TEXT;
        }
        Value::Record(row) if base_oid == oid::ANYARRAY => {
            let first_type = row.types.first().copied().unwrap_or(oid::TEXT_ARRAY);
            row.values.truncate(1);
            *value = row.values.pop().unwrap_or(Value::Null);
            return replace_with_text(first_type, value);
        }
        Value::Array(array) => {
            array.values.iter_mut().flatten().for_each(|item| _ = replace_with_text(element(base_oid), item));
            if base_type(element(base_oid)) == oid::PG_LSN {
                return oid::TEXT_ARRAY;
            }
        }
        Value::Record(row) => row
            .types
            .iter_mut()
            .zip(&mut row.values)
            .for_each(|(field_type, field)| *field_type = replace_with_text(*field_type, field)),
        _ => {}
    }
    type_oid
}
