//! `pg_column_size`: the size that a value has in PostgreSQL's storage format, before compression (manual, 73.2 and
//! 73.6).
//!
//! A value of variable length has a header of 4 bytes. In a row, a short one has a header of 1 byte and no alignment.

use rupg_common::Result;
use rupg_func::Call;
use rupg_pgcatalog::builtin::{self, TypeRow};
use rupg_types::{Array, Range, Value, oid};

use crate::{
    extensions::base_type,
    node::{Expr, ExprKind, Query},
    oids::OWN_FUNCTIONS,
    parse::parsed::not_yet,
};

/// The `pg_proc.oid` of `pg_column_size`.
pub(crate) const OID: u32 = 1269;
/// The made-up `pg_proc.oid` of the variant whose argument is a column of a table.
pub(crate) const STORED_OID: u32 = 9956;

const HEADER: usize = 4;
/// The largest size of a value with a header of 1 byte.
const MAX_SHORT: usize = 127;
/// The size of a row's header, without its bitmap of NULLs.
const ROW_HEADER: usize = 23;
/// The size of an array's header, without its dimensions and its bitmap of NULLs.
const ARRAY_HEADER: usize = 16;
const MAX_ALIGN: usize = 8;

/// Redirects the calls whose argument is a column of a table to the variant [`STORED_OID`].
pub(crate) fn use_stored_variant(query: &mut Query) {
    let is_call = |oid: u32| oid == OID || oid == OWN_FUNCTIONS + OID;
    let mut stored = Vec::new();
    for expr in query.exprs() {
        expr.find(0, &mut |expr, depth| {
            if let (ExprKind::Func(call), 0) = (&expr.kind, depth)
                && is_call(call.oid)
                && call.args.iter().all(|argument| is_table_column(argument, query))
            {
                stored.push(call.args.clone());
            }
            None::<()>
        });
    }

    if stored.is_empty() {
        return;
    }

    for expr in query.exprs_mut() {
        expr.each_mut(0, &mut |expr, depth| {
            if let (ExprKind::Func(call), 0) = (&mut expr.kind, depth)
                && is_call(call.oid)
                && stored.contains(&call.args)
            {
                call.oid = OWN_FUNCTIONS + STORED_OID;
            }
            false
        });
    }
}

/// Returns whether `expr` is a column of a table, also through subqueries and views.
fn is_table_column(expr: &Expr, query: &Query) -> bool {
    match &expr.kind {
        ExprKind::Relabel(inner, _) => is_table_column(inner, query),
        ExprKind::Var(var) if var.levels_up > 0 => var.attnum > 0,
        ExprKind::Var(var) => {
            let (Some(relation), Ok(at)) = (query.relations.get(var.relation), usize::try_from(var.attnum - 1)) else {
                return false;
            };
            match &relation.subquery {
                Some(inner) => inner.targets.get(at).is_some_and(|target| is_table_column(&target.expr, inner)),
                None => relation.oid != 0,
            }
        }
        _ => false,
    }
}

/// Implements `pg_column_size` for a computed value.
pub(crate) fn computed_value_size(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    measure(call, arguments, |argument_type, value| size(type_of(argument_type)?, value))
}

/// Implements `pg_column_size` for a column of a table.
pub(crate) fn stored_value_size(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    measure(call, arguments, |argument_type, value| field_end_offset(0, argument_type, value))
}

fn measure(call: &Call<'_>, arguments: &[Value], size: fn(u32, &Value) -> Result<usize>) -> Result<Value> {
    match (call.args, arguments) {
        ([argument_type], [value]) if !value.is_null() => {
            Ok(Value::Int4(size(*argument_type, value)?.try_into().unwrap_or(i32::MAX)))
        }
        _ => Ok(Value::Null),
    }
}

fn unsupported_error(type_oid: u32) -> rupg_common::Error {
    not_yet(&format!("pg_column_size of type {}", crate::catalog::types::shown(type_oid)))
}

/// Returns the base type of `type_oid`. Fails with 0A000 for an extension's type that is not stored as its text.
fn type_of(type_oid: u32) -> Result<&'static TypeRow> {
    crate::kernel::register_type(type_oid);
    let is_known = base_type::find_through_domains(type_oid).is_none_or(|(_, base_type)| base_type.is_text);
    builtin::type_by_oid(rupg_func::base_type(type_oid)).filter(|_| is_known).ok_or_else(|| unsupported_error(type_oid))
}

fn alignment(type_row: &TypeRow) -> usize {
    match type_row.align {
        b'd' => 8,
        b'i' => 4,
        b's' => 2,
        _ => 1,
    }
}

/// Returns the offset at which a row's field ends, if the previous one ends at `offset`.
fn field_end_offset(offset: usize, type_oid: u32, value: &Value) -> Result<usize> {
    if value.is_null() {
        return Ok(offset);
    }
    let type_row = type_of(type_oid)?;
    let size = size(type_row, value)?;
    let is_short = type_row.len == -1 && type_row.storage != b'p' && size - HEADER < MAX_SHORT;
    Ok(if is_short { offset + size - HEADER + 1 } else { offset.next_multiple_of(alignment(type_row)) + size })
}

/// Returns the size of a value that is not NULL, with a header of 4 bytes if its length varies.
fn size(type_row: &TypeRow, value: &Value) -> Result<usize> {
    if let Ok(fixed) = usize::try_from(type_row.len) {
        return Ok(fixed);
    }

    let sent = || {
        let mut out = Vec::new();
        rupg_func::send(type_row.oid, value, &mut out).map(|()| out)
    };
    Ok(match (type_row.oid, value) {
        (oid::JSONB, Value::Text(text)) => jsonb_size(text)?,
        (oid::UNKNOWN | oid::CSTRING, Value::Text(text)) => text.len() + 1,
        (oid::TEXT | oid::VARCHAR | oid::BPCHAR | oid::JSON | oid::XML, Value::Text(text)) => HEADER + text.len(),
        (oid::BYTEA, Value::Bytea(bytes)) => HEADER + bytes.len(),
        (oid::BIT | oid::VARBIT, _) => HEADER + sent()?.len(),
        // The binary form has two bytes that are not stored: the address length, and whether it is a `cidr`.
        (oid::INET | oid::CIDR, _) => HEADER + sent()?.len() - 2,
        (oid::NUMERIC, _) => numeric_size(value)?,
        (_, Value::Array(array)) => array_size(type_of(type_row.elem)?, array)?,
        (_, Value::Range(range)) => range_size(type_row.oid, range)?,
        (_, Value::Record(row)) => {
            let bitmap = if row.values.iter().any(Value::is_null) { row.values.len().div_ceil(8) } else { 0 };
            let mut fields = row.types.iter().zip(&row.values);
            let header = (ROW_HEADER + bitmap).next_multiple_of(MAX_ALIGN);
            fields.try_fold(header, |offset, (field_type, value)| field_end_offset(offset, *field_type, value))?
        }
        _ => return Err(unsupported_error(type_row.oid)),
    })
}

/// A numeric has 2 bytes for each base-10,000 digit. Its sign, weight and scale take 2 bytes if they are small, else 4.
fn numeric_size(value: &Value) -> Result<usize> {
    let mut sent = Vec::new();
    rupg_func::send(oid::NUMERIC, value, &mut sent)?;
    let word =
        |at: usize| sent.get(2 * at..).and_then(<[u8]>::first_chunk).map_or(0, |bytes| i16::from_be_bytes(*bytes));
    let digits = sent.len().saturating_sub(8);
    let weight = word(1);
    let is_special = word(2) < 0;
    let scale = word(3);
    let is_short = is_special || ((-64..64).contains(&weight) && scale < 64);
    Ok(HEADER + if is_short { 2 } else { 4 } + digits)
}

fn array_size(element: &TypeRow, array: &Array<Value>) -> Result<usize> {
    let bitmap = if array.values.iter().any(Option::is_none) { array.values.len().div_ceil(8) } else { 0 };
    let header = (ARRAY_HEADER + 8 * array.dims.len() + bitmap).next_multiple_of(MAX_ALIGN);
    let mut elements = array.values.iter().flatten();
    elements.try_fold(header, |offset, value| Ok((offset + size(element, value)?).next_multiple_of(alignment(element))))
}

/// A range has its type's oid, its finite bounds, and a byte of flags.
fn range_size(type_oid: u32, range: &Range) -> Result<usize> {
    let subtype = builtin::range_subtype(type_oid).ok_or_else(|| unsupported_error(type_oid))?;
    let lower = field_end_offset(HEADER + 4, subtype, &range.lower)?;
    Ok(field_end_offset(lower, subtype, &range.upper)? + 1)
}

/// The size of an item of a `jsonb` container, and whether it starts at a multiple of 4.
type JsonItemSize = (usize, bool);

/// A container has a header of 4 bytes, 4 more for each item, and then the items. An object's keys come first.
fn container_size(items: &[JsonItemSize], is_object: bool) -> usize {
    let is_key = |at: usize| is_object && at.is_multiple_of(2);
    let keys: usize = (0..items.len()).filter(|at| is_key(*at)).map(|at| items[at].0).sum();
    let values = (0..items.len()).filter(|at| !is_key(*at)).map(|at| items[at]);
    values.fold(4 + 4 * items.len() + keys, |offset, (size, is_aligned)| {
        size + if is_aligned { offset.next_multiple_of(4) } else { offset }
    })
}

/// Returns the size of the `jsonb` value with this normalised text. A lone scalar is stored as an array of one item.
fn jsonb_size(text: &str) -> Result<usize> {
    let mut rest = text.as_bytes();
    let mut outer = Vec::new();
    let mut items = Vec::<JsonItemSize>::new();
    while let Some((first, after)) = rest.split_first() {
        crate::interrupt::step(1)?;
        let before = std::mem::replace(&mut rest, after);
        let word = || before.iter().position(|byte| b",]}".contains(byte)).unwrap_or(before.len());
        match first {
            b'[' | b'{' => outer.push(std::mem::take(&mut items)),
            b']' | b'}' => {
                let inner = std::mem::replace(&mut items, outer.pop().unwrap_or_default());
                items.push((container_size(&inner, *first == b'}'), true));
            }
            b'"' => items.push((string_size(&mut rest), false)),
            b',' | b':' | b' ' => {}
            b't' | b'f' | b'n' => {
                items.push((0, false));
                rest = &before[word()..];
            }
            _ => {
                let number = rupg_types::numeric_in(&String::from_utf8_lossy(&before[..word()]), -1);
                items.push((numeric_size(&Value::Numeric(number.map_err(rupg_func::type_error)?))?, true));
                rest = &before[word()..];
            }
        }
    }

    let content_size = match items[..] {
        [(size, _)] if text.starts_with(['[', '{']) => size,
        _ => container_size(&items, false),
    };
    Ok(HEADER + content_size)
}

/// Skips the rest of a normalised JSON string, and returns its unescaped length. Only ASCII characters are escaped.
fn string_size(rest: &mut &[u8]) -> usize {
    let mut size = 0;
    loop {
        let length = match rest {
            [b'\\', b'u', ..] => 6,
            [b'\\', ..] => 2,
            _ => 1,
        };
        match rest.split_off(..length) {
            None | Some(b"\"") => return size,
            Some(_) => size += 1,
        }
    }
}
