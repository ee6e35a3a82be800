//! Checks of a value that a client has sent. The rupg library's input functions accept more than PostgreSQL's.

use std::sync::OnceLock;

use rupg_common::{Error, Result, SqlState};
use rupg_types::{Snapshot, Value, oid};

use super::{below_domains, element_type};
use crate::{catalog, functions::native::json::path};

static IS_UNCOMMITTED_LABEL: OnceLock<fn(u32) -> bool> = OnceLock::new();

/// Installs the test of whether the calling session's open transaction has added the enum label with this oid.
pub fn set_uncommitted_label_test(test: fn(u32) -> bool) {
    IS_UNCOMMITTED_LABEL.get_or_init(|| test);
}

/// Returns `value`, which was parsed from `text` as the type `type_oid`. Fails as [`check`] does, and with 22P02 for a
/// snapshot with an invalid transaction id.
pub(crate) fn validate_parsed(type_oid: u32, text: &str, value: Value) -> Result<Value> {
    let invalid = |message: String| Error::new(SqlState::INVALID_TEXT_REPRESENTATION, message);
    match &value {
        Value::Bytea(bytes)
            if matches!(type_oid, oid::PG_SNAPSHOT | oid::TXID_SNAPSHOT) && has_invalid_bound(bytes) =>
        {
            Err(invalid(format!("invalid input syntax for type pg_snapshot: \"{text}\"")))
        }
        _ => check(type_oid, &value).map(|()| value),
    }
}

/// Returns whether `xmin` or `xmax` of a snapshot is invalid, because its low 32 bits are zero.
fn has_invalid_bound(snapshot: &[u8]) -> bool {
    Snapshot::from_bytes(snapshot).is_some_and(|snapshot| snapshot.xmin as u32 == 0 || snapshot.xmax as u32 == 0)
}

/// Checks a value and the values inside it. Fails with 55P04 for an enum label that is not committed yet, and like
/// [`path::check`].
pub(crate) fn check(type_oid: u32, value: &Value) -> Result<()> {
    match value {
        Value::Oid(label) if IS_UNCOMMITTED_LABEL.get().is_some_and(|test| test(*label)) => {
            let Some(row) = catalog::type_of(below_domains(type_oid)) else { return Ok(()) };
            row.labels().into_iter().flatten().find(|entry| entry.oid == *label).map_or(Ok(()), |entry| {
                let name = rupg_func::quote_identifier(&row.name);
                let message = format!("unsafe use of new value \"{}\" of enum type {name}", entry.label);
                Err(Error::new(SqlState::UNSAFE_NEW_ENUM_VALUE_USAGE, message)
                    .with_hint("New enum values must be committed before they can be used."))
            })
        }
        Value::JsonPath(parsed) => path::check(parsed),
        Value::Array(array) => {
            let element = element_type(type_oid).unwrap_or_default();
            array.values.iter().flatten().try_for_each(|item| check(element, item))
        }
        Value::Record(row) => {
            row.types.iter().zip(&row.values).try_for_each(|(field_type, field)| check(*field_type, field))
        }
        Value::Range(range) => {
            let subtype = catalog::type_of(below_domains(type_oid))
                .and_then(|row| Some(row.range()?.subtype))
                .unwrap_or_default();
            check(subtype, &range.lower).and_then(|()| check(subtype, &range.upper))
        }
        _ => Ok(()),
    }
}

/// Parses a boolean, an integer, a float, an `oid`, a `bytea` or a `uuid`, which need no session. `None` for other types.
#[inline]
pub(crate) fn plain_input(type_oid: u32, text: &str) -> Option<Result<Value>> {
    let value = match type_oid {
        oid::BOOL => rupg_types::bool_in(text).map(Value::Bool),
        oid::INT2 => rupg_types::int2_in(text).map(Value::Int2),
        oid::INT4 => rupg_types::int4_in(text).map(Value::Int4),
        oid::INT8 => rupg_types::int8_in(text).map(Value::Int8),
        oid::FLOAT4 => rupg_types::float4_in(text).map(Value::Float4),
        oid::FLOAT8 => rupg_types::float8_in(text).map(Value::Float8),
        oid::OID => rupg_types::oid_in(text).map(Value::Oid),
        oid::BYTEA => rupg_types::bytea_in(text).map(Value::Bytea),
        oid::UUID => rupg_types::uuid_in(text).map(Value::Uuid),
        _ => return None,
    };
    Some(value.map_err(rupg_func::type_error))
}
