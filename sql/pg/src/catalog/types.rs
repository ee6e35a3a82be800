//! Questions about a type that is given by its oid, for code without a catalog at hand. See [`super::type_of`].

use super::type_of;
use crate::oids;

pub use super::{base_type as below_domains, type_generation as generation};

/// Returns true for a domain.
pub fn is_domain(oid: u32) -> bool {
    type_of(oid).is_some_and(|row| row.domain().is_some())
}

/// Returns true for a domain that has a CHECK or NOT NULL constraint, or is based on one that has.
pub fn has_constraints(oid: u32) -> bool {
    let mut levels = std::iter::successors(type_of(oid), |row| type_of(row.domain()?.base));
    levels.any(|row| row.domain().is_some_and(|domain| !domain.constraints.is_empty()))
}

/// Returns true for a base type of an extension, and for a domain over such a type.
pub fn is_of_extension(oid: u32) -> bool {
    let is_base = |row: &super::Type| matches!(row.kind, super::TypeKind::Base) && !row.is_array();
    oids::is_user_defined(oid)
        && type_of(base_type(oid)).is_some_and(|row| oids::is_user_defined(row.oid) && is_base(&row))
}

/// Returns true for an array type, and for a domain over one.
pub fn is_array(oid: u32) -> bool {
    type_of(oid).is_some_and(|row| row.category == b'A')
}

/// Returns a type's name as error messages show it, such as `character varying` or `integer[]`, without its schema.
pub fn shown(oid: u32) -> String {
    let user_type = if oid >= oids::FIRST_USER { type_of(oid) } else { None };
    match user_type {
        Some(row) if row.is_array() => format!("{}[]", shown(row.element)),
        Some(row) => crate::quoted(&row.name),
        None => rupg_types::format_type(oid).into_owned(),
    }
}

/// Returns the base type of a domain, or the type itself.
pub fn base_type(oid: u32) -> u32 {
    if oid < oids::FLAREDB {
        return oid;
    }
    super::base_type(oid, -1).0
}

/// Returns the type of the elements of an array, or of a domain over one. It is 0 for another type.
pub fn element_type(array: u32) -> u32 {
    super::type_of(base_type(array)).filter(|row| row.is_array()).map_or(0, |row| row.element)
}

/// Returns true for `record`, a composite type, or a domain over one.
pub fn is_row_type(oid: u32) -> bool {
    super::type_of(base_type(oid)).is_some_and(|row| row.is_row())
}

/// Returns how a value of one type becomes another in a context, by a built-in cast or by way of a string.
pub(crate) fn builtin_cast(from: u32, to: u32, context: super::CoercionContext) -> Option<super::CastMethod> {
    let is_string = |oid: u32| super::type_of(oid).is_some_and(|row| row.category == b'S');
    let (method, needed) = match super::builtin::cast(from, to) {
        _ if from == to => (super::CastMethod::Binary, super::CoercionContext::Implicit),
        Some(cast) => (cast.method, cast.context),
        None if is_string(to) => (super::CastMethod::InOut, super::CoercionContext::Assignment),
        None if is_string(from) => (super::CastMethod::InOut, super::CoercionContext::Explicit),
        None => return None,
    };
    (needed <= context).then_some(method)
}
