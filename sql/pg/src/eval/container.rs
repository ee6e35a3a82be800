//! Comparisons of rows and arrays that contain values which the rupg library cannot compare (manual, 9.19 and 9.24.6).
//!
//! rupg wrongly compares the `jsonb` elements of arrays as text. In rows, it cannot compare a `jsonb` field, or a NULL
//! field of a composite type.

use rupg_analyze::types::element;
use rupg_common::Result;
use rupg_func::{base_type, is_row_type};
use rupg_pgcatalog::builtin::ProcRow;
use rupg_types::{Value, oid};

use super::key_encoding::KeyEncoding;

/// Returns true if the function compares rows or arrays that may contain `jsonb` values or nested rows. The rupg
/// library compares those incorrectly, so the arguments must first be converted with `replace_with_sort_keys`.
pub(super) fn needs_sort_keys(function: &ProcRow, types: &[u32]) -> bool {
    let compares = match function.src.split_once('_') {
        Some(("record" | "array", operation)) => {
            matches!(operation, "eq" | "ne" | "lt" | "le" | "gt" | "ge" | "position" | "positions")
        }
        _ => matches!(function.src, "btrecordcmp" | "btarraycmp" | "arraycontains" | "arraycontained" | "arrayoverlap"),
    };
    compares && types.first().is_some_and(|type_oid| may_hold_jsonb_or_row(*type_oid))
}

fn may_hold_jsonb_or_row(type_oid: u32) -> bool {
    let base_oid = base_type(type_oid);
    base_oid == oid::JSONB
        || is_row_type(base_oid)
        || (element(base_oid) != 0 && may_hold_jsonb_or_row(element(base_oid)))
}

/// Replaces the `jsonb` values nested in `value` with `bytea` sort keys, which the rupg library can compare. Returns
/// the value's type after the change: `bytea` for `jsonb`, `record` for any row type, and otherwise `type_oid`.
pub(super) fn replace_with_sort_keys(type_oid: u32, value: &mut Value) -> Result<u32> {
    let base_oid = base_type(type_oid);
    match value {
        Value::Text(_) if base_oid == oid::JSONB => {
            let mut key = Vec::new();
            KeyEncoding::Jsonb.write(value, &mut key)?;
            *value = Value::Bytea(key);
        }
        Value::Array(array) if may_hold_jsonb_or_row(base_oid) => {
            array
                .values
                .iter_mut()
                .flatten()
                .try_for_each(|item| replace_with_sort_keys(element(base_oid), item).map(drop))?;
        }
        Value::Record(row) => {
            for (field_type, field) in row.types.iter_mut().zip(&mut row.values) {
                *field_type = replace_with_sort_keys(*field_type, field)?;
            }
        }
        _ => {}
    }
    Ok(match base_oid {
        oid::JSONB => oid::BYTEA,
        _ if is_row_type(base_oid) => oid::RECORD,
        _ => type_oid,
    })
}
