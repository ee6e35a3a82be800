//! Finds the domains that are nested in composite types, arrays and ranges.
//!
//! PostgreSQL's input functions check each part of a value against its domain, but the kernels do not. So a literal or
//! a cast from text is wrapped in a call that checks all parts.

use rupg_common::Result;
use rupg_func::Call;
use rupg_types::Value;

use crate::{
    catalog::{self, TypeKind},
    node::{Expr, ExprKind},
    oids::FIRST_USER,
};

/// The oid of the function that checks the domains inside its argument, and returns it. It is that of `record_in`.
pub(crate) const CHECK_FUNCTION: u32 = 2290;

/// Returns the types of the parts of a user-defined type: a row's fields, an array's elements, or a range's bounds.
pub fn part_types(type_oid: u32) -> Vec<u32> {
    let base = Some(crate::catalog::types::base_type(type_oid)).filter(|base| *base >= FIRST_USER);
    let Some(row) = base.and_then(catalog::type_of) else { return Vec::new() };
    match &row.kind {
        TypeKind::Composite(relation) => {
            catalog::relation(*relation).iter().flat_map(|row| &row.columns).map(|field| field.ty).collect()
        }
        TypeKind::Range(range) => vec![range.subtype],
        TypeKind::Multirange(range) => part_types(*range),
        _ => Vec::from_iter(row.is_array().then_some(row.element)),
    }
}

/// Returns true for a domain that has a constraint, or is based on one that has.
pub fn has_constraints(type_oid: u32) -> bool {
    let row = Some(type_oid).filter(|oid| *oid >= FIRST_USER).and_then(catalog::type_of);
    let domain = row.as_ref().and_then(|row| row.domain());
    domain.is_some_and(|domain| !domain.constraints.is_empty() || has_constraints(domain.base))
}

/// Returns true if a domain with a constraint is among the parts of a type, at any depth.
pub fn has_constrained_part(type_oid: u32) -> bool {
    type_oid >= FIRST_USER
        && part_types(type_oid).into_iter().any(|part| has_constraints(part) || has_constrained_part(part))
}

/// Implements [`CHECK_FUNCTION`].
pub(crate) fn check(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [value] = arguments else { return Err(crate::parse::parsed::not_yet("the function record_in")) };
    call.session.input_checks(call.ret, value)?.map_or_else(|| Ok(value.clone()), Err)
}

/// Wraps a value that was read outside of its statement in a check of the domains within it, if it has any.
pub fn with_part_checks(value: Expr) -> Expr {
    if !has_constrained_part(value.ty) {
        return value;
    }
    let kind = Expr::call(CHECK_FUNCTION, vec![value.clone()], value.ty).kind;
    Expr { kind, ..value }
}

/// Adds a check to each literal and each cast from text whose type contains a domain, and with `checks_parameters`
/// also to each such parameter.
pub(crate) fn add_checks(expr: &mut Expr, checks_parameters: bool) {
    expr.each_mut(0, &mut |expr, _| {
        match &mut expr.kind {
            ExprKind::Func(call) => return call.oid == CHECK_FUNCTION,
            ExprKind::Const(value) if !value.is_null() && has_constrained_part(expr.ty) => {}
            ExprKind::CoerceViaIo(text, _) if has_constrained_part(expr.ty) => add_checks(text, checks_parameters),
            ExprKind::Param(_) if checks_parameters && has_constrained_part(expr.ty) => {}
            _ => return false,
        }
        expr.kind = Expr::call(CHECK_FUNCTION, vec![expr.clone()], expr.ty).kind;
        true
    });
}
