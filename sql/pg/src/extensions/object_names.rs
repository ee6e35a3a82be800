//! The text forms of `regclass`, `regoperator` and `regoper`, for the objects that the rupg library names wrongly:
//! system views, and the operators of user-defined types. Also that of `regtype` for the row type of any relation.
//!
//! rupg's output functions print a [`Value::Text`] as it is, whatever its type. So before rupg formats a value, each
//! such oid in it is replaced by its name ([`to_printable`]).

use std::borrow::Cow;

use rupg_analyze::types::element;
use rupg_catalog::{Catalog, FIRST_NORMAL_OID};
use rupg_common::Result;
use rupg_func::{Session, base_type};
use rupg_types::{Value, oid};

use super::base_type::regoperator;
use crate::relations::regclass;

const ALIASES: [u32; 3] = [oid::REGCLASS, oid::REGOPERATOR, oid::REGOPER];
const ALIAS_ARRAYS: [u32; 3] = [oid::REGCLASS_ARRAY, oid::REGOPERATOR_ARRAY, oid::REGOPER_ARRAY];

/// Returns `type_oid` if it is one of the three types, or its base type if it is a domain over one.
pub(crate) fn reg_type(type_oid: u32) -> Option<u32> {
    Some(if type_oid < FIRST_NORMAL_OID { type_oid } else { base_type(type_oid) })
        .filter(|inner_type| ALIASES.contains(inner_type))
}

/// Returns whether a value of the type `type_oid` is of one of the three types, or has one as an element or a field.
pub(crate) fn type_has_reg_oids(type_oid: u32, catalog: Option<&Catalog>) -> bool {
    if type_oid < FIRST_NORMAL_OID {
        return ALIASES.contains(&type_oid) || ALIAS_ARRAYS.contains(&type_oid);
    }
    let Some(row) = catalog.and_then(|catalog| catalog.type_by_oid(type_oid)) else { return false };
    let columns =
        catalog.and_then(|catalog| catalog.relation(row.relation)).into_iter().flat_map(|relation| &relation.columns);
    let fields = columns.filter(|column| !column.dropped).map(|column| column.ty);
    let mut inner = fields.chain([row.element]).chain(row.domain.as_ref().map(|domain| domain.base));
    inner.any(|inner_type| type_has_reg_oids(inner_type, catalog))
}

/// Returns whether `value` is an oid of one of the three types, or has one as an element or a field.
#[inline]
pub(crate) fn value_has_reg_oids(type_oid: u32, value: &Value) -> bool {
    match value {
        Value::Oid(object) => reg_type(type_oid).is_some() || (type_oid == oid::REGTYPE && *object >= FIRST_NORMAL_OID),
        Value::Array(array) => {
            let items = array.values.iter().flatten();
            let mut items = items.take_while(|item| matches!(item, Value::Oid(_) | Value::Record(_) | Value::Array(_)));
            items.any(|item| value_has_reg_oids(element(base_type(type_oid)), item))
        }
        Value::Record(row) => {
            row.types.iter().zip(&row.values).any(|(field_type, field)| value_has_reg_oids(*field_type, field))
        }
        _ => false,
    }
}

/// Corrects `parsed`, the rupg library's result for the input `text`, if `type_oid` is one of the three types.
pub(crate) fn input(type_oid: u32, text: &str, parsed: Result<Value>, session: &dyn Session) -> Result<Value> {
    match reg_type(type_oid) {
        Some(oid::REGCLASS) => regclass::input(text, parsed, session),
        Some(alias_oid) => regoperator::input(alias_oid, text, parsed, session),
        None => parsed,
    }
}

/// Returns `value` with a name in place of each oid that the rupg library would show wrongly. The result is good only
/// for formatting as the type `type_oid`.
#[inline]
pub(crate) fn to_printable<'v>(type_oid: u32, value: &'v Value, session: &dyn Session) -> Cow<'v, Value> {
    if !value_has_reg_oids(type_oid, value) {
        return Cow::Borrowed(value);
    }
    let mut value = value.clone();
    replace_oids_with_names(type_oid, &mut value, session);
    Cow::Owned(value)
}

/// Applies [`to_printable`] to the arguments of a call. Returns `None` if they contain no value of the three types.
pub(crate) fn printable_arguments(types: &[u32], arguments: &[Value], session: &dyn Session) -> Option<Vec<Value>> {
    let typed = || types.iter().zip(arguments);
    let changed = typed().map(|(value_type, value)| to_printable(*value_type, value, session).into_owned());
    typed().any(|(value_type, value)| value_has_reg_oids(*value_type, value)).then(|| changed.collect())
}

fn replace_oids_with_names(type_oid: u32, value: &mut Value, session: &dyn Session) {
    match value {
        Value::Oid(object) => {
            let name = reg_type(type_oid).and_then(|alias_oid| match alias_oid {
                oid::REGCLASS => regclass::output(*object, session),
                _ => regoperator::output(alias_oid, *object, session),
            });
            let row_type = || regclass::row_type_name(*object, session).filter(|_| type_oid == oid::REGTYPE);
            if let Some(name) = name.or_else(row_type) {
                *value = Value::Text(name);
            }
        }
        Value::Array(array) => {
            let element_type = element(base_type(type_oid));
            array.values.iter_mut().flatten().for_each(|item| replace_oids_with_names(element_type, item, session));
        }
        Value::Record(row) => {
            row.types
                .iter()
                .zip(&mut row.values)
                .for_each(|(field_type, field)| replace_oids_with_names(*field_type, field, session));
        }
        _ => {}
    }
}
