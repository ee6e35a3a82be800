//! Prepares values for the kernels that print them or make JSON of them.
//!
//! Those kernels print a [`Value::Text`] as it is. So each value that they would show wrongly is replaced by its text,
//! also inside arrays and rows: the name of an object, a `pg_lsn`, which PostgreSQL 19 pads with zeros, and the values
//! of the statistics tables. Rows of system relations get the field names of PostgreSQL 18.

use std::{
    borrow::Cow,
    cell::{LazyCell, RefCell},
    collections::BTreeMap,
    sync::Arc,
};

use rupg_func::Session;
use rupg_types::{Value, oid};

use super::{below_domains, contains, element_type, names, types::register_value};
use crate::{
    catalog::{self, Catalog, TypeKind},
    oids,
};

/// The `pg_proc.oid` of the functions that print their arguments by [`output`](super::output), which prepares each part
/// by itself: `quote_literal`, `quote_nullable`, the two `||`, `concat`, `concat_ws` and `format`.
const USERS_OF_OUTPUT: [u32; 7] = [1285, 1290, 2003, 2004, 3058, 3059, 3539];

/// Returns true if a call with these argument types may need [`printable_arguments`]: the built-in function converts
/// its arguments to text or JSON, like `concat` or `to_json`.
pub(crate) fn may_print(function: u32, result: u32, types: &[u32]) -> bool {
    let is_pseudo_type =
        |type_oid: &u32| catalog::type_of(*type_oid).is_some_and(|row| matches!(row.kind, TypeKind::Pseudo));
    let takes_any_type = || catalog::function(function).is_some_and(|row| row.input_types.iter().any(is_pseudo_type));
    !oids::is_user_defined(function)
        && !USERS_OF_OUTPUT.contains(&function)
        && (result == oid::CSTRING || matches!(result, oid::TEXT | oid::JSON | oid::JSONB) && takes_any_type())
        && types.iter().any(|type_oid| may_be_replaced(*type_oid))
}

fn may_be_replaced(type_oid: u32) -> bool {
    contains(type_oid, &|part| {
        matches!(part, oid::PG_LSN | oid::PG_NDISTINCT | oid::PG_DEPENDENCIES | oid::ANYARRAY | oid::RECORD)
            || names::kind_of(part).is_some()
            || system_fields(part).is_some()
    })
}

fn system_fields(type_oid: u32) -> Option<Arc<catalog::Relation>> {
    if oids::is_user_defined(type_oid) {
        return None;
    }
    catalog::fields(type_oid)
}

/// Returns a type and a value that the kernels print as PostgreSQL 18 prints `value`.
#[inline]
pub(crate) fn to_printable<'v>(type_oid: u32, value: &'v Value, session: &dyn Session) -> (u32, Cow<'v, Value>) {
    register_value(type_oid, value);
    if !needs_replacement(type_oid, value) {
        return (type_oid, Cow::Borrowed(value));
    }
    let mut value = value.clone();
    let scope = LazyCell::new(|| (catalog::current(), session.schemas()));
    let known_names = RefCell::new(BTreeMap::new());
    let name_of = |kind: rupg_types::RegKind, object| {
        let (catalog, schemas): &(Arc<dyn Catalog>, Vec<String>) = &scope;
        let search = || names::output(kind, object, &**catalog, schemas);
        known_names.borrow_mut().entry((kind.oid(), object)).or_insert_with(search).clone()
    };
    (replace(type_oid, &mut value, &name_of), Cow::Owned(value))
}

/// Applies [`to_printable`] to the arguments of a call. Returns `None` if none of them changes.
pub(crate) fn printable_arguments(
    types: &[u32],
    arguments: &[Value],
    session: &dyn Session,
) -> Option<(Vec<u32>, Vec<Value>)> {
    let typed = || types.iter().copied().zip(arguments);
    for (value_type, value) in typed() {
        register_value(value_type, value);
    }
    if !typed().any(|(value_type, value)| needs_replacement(value_type, value)) {
        return None;
    }

    let changed = typed().map(|(value_type, value)| to_printable(value_type, value, session));
    Some(changed.map(|(value_type, value)| (value_type, value.into_owned())).unzip())
}

fn needs_replacement(type_oid: u32, value: &Value) -> bool {
    match value {
        Value::Oid(_) => type_oid != oid::OID && names::kind_of(below_domains(type_oid)).is_some(),
        Value::Int8(_) => type_oid != oid::INT8 && below_domains(type_oid) == oid::PG_LSN,
        Value::Bytea(bytes) => is_statistics_text(type_oid, bytes),
        Value::Record(_) if type_oid == oid::ANYARRAY => true,
        Value::Array(array) => element_type(type_oid).is_some_and(|element| {
            let mut items = array.values.iter().flatten();
            match items.next() {
                Some(first @ (Value::Record(_) | Value::Array(_))) => {
                    [first].into_iter().chain(items).any(|item| needs_replacement(element, item))
                }
                first => first.is_some_and(|item| needs_replacement(element, item)),
            }
        }),
        Value::Record(row) => {
            (row.names.is_none() && type_oid != oid::RECORD && system_fields(type_oid).is_some())
                || row.types.iter().zip(&row.values).any(|(field_type, field)| needs_replacement(*field_type, field))
        }
        _ => false,
    }
}

/// Returns whether a value is one that `numbers_by_columns` has made.
fn is_statistics_text(type_oid: u32, bytes: &[u8]) -> bool {
    matches!(type_oid, oid::PG_NDISTINCT | oid::PG_DEPENDENCIES) && bytes.starts_with(b"{")
}

/// Changes a value in place, and returns its new type.
fn replace(type_oid: u32, value: &mut Value, name_of: &dyn Fn(rupg_types::RegKind, u32) -> String) -> u32 {
    let base_oid = below_domains(type_oid);
    let text = match value {
        Value::Oid(object) if let Some(kind) = names::kind_of(base_oid) => name_of(kind, *object),
        Value::Int8(position) if base_oid == oid::PG_LSN => {
            format!("{:X}/{:X}", position.cast_unsigned() >> 32, *position as u32)
        }
        Value::Bytea(bytes) if is_statistics_text(base_oid, bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Value::Record(row) if base_oid == oid::ANYARRAY => {
            let first_type = row.types.first().copied().unwrap_or(oid::TEXT_ARRAY);
            row.values.truncate(1);
            *value = row.values.pop().unwrap_or(Value::Null);
            return replace(first_type, value, name_of);
        }
        Value::Array(array) => {
            let element = element_type(base_oid).unwrap_or_default();
            let mut is_text = false;
            for item in array.values.iter_mut().flatten() {
                is_text |= replace(element, item, name_of) == oid::TEXT && element != oid::TEXT;
            }
            return if is_text { oid::TEXT_ARRAY } else { type_oid };
        }
        Value::Record(row) => {
            for (field_type, field) in row.types.iter_mut().zip(&mut row.values) {
                *field_type = replace(*field_type, field, name_of);
            }
            if let Some(relation) = system_fields(base_oid).filter(|_| row.names.is_none()) {
                row.names = Some(relation.columns.iter().map(|column| column.name.clone()).collect());
            }
            return type_oid;
        }
        _ => return type_oid,
    };

    *value = Value::Text(text);
    oid::TEXT
}
