//! Enforces the constraints of domains nested in composite values, arrays and ranges.
//!
//! PostgreSQL's input functions check each part of a value (`domain_in`), but the rupg library's do not. So a literal
//! or a cast from text is wrapped in a call that checks all parts.

use rupg_analyze::{Expr, ExprKind, Func, FuncForm, Query};
use rupg_catalog::{Catalog, FIRST_NORMAL_OID};
use rupg_common::{Error, Result, SqlState};
use rupg_func::{Call, Session};
use rupg_pgcatalog::builtin;
use rupg_types::{Range, Value};

/// The oid of FlareDB's function that checks the constraints of the domains inside a row, array or range, and returns
/// the value unchanged. The oid is borrowed from `record_in`.
pub(crate) const CHECK_FUNCTION: u32 = 2290;

/// Returns the types of a type's parts: the fields of a row, the elements of an array, or the bounds of a range.
pub(crate) fn part_types(type_oid: u32, catalog: &Catalog) -> Vec<u32> {
    let base_oid = rupg_func::base_type(type_oid);
    let Some(row) = builtin::type_by_oid(base_oid).filter(|_| base_oid >= FIRST_NORMAL_OID) else { return Vec::new() };
    match catalog.relation(row.relid) {
        Some(relation) => relation.columns.iter().filter(|column| !column.dropped).map(|column| column.ty).collect(),
        None if row.elem != 0 => vec![row.elem],
        None => Vec::from_iter(builtin::range_subtype(builtin::multirange_range(base_oid).unwrap_or(base_oid))),
    }
}

pub(crate) fn has_constraints(type_oid: u32, catalog: &Catalog) -> bool {
    catalog.type_by_oid(type_oid).and_then(|row| row.domain.as_ref()).is_some_and(|domain| {
        domain.not_null
            || catalog.constraints_of_domain(type_oid).next().is_some()
            || has_constraints(domain.base, catalog)
    })
}

fn has_constrained_part(type_oid: u32, catalog: &Catalog) -> bool {
    type_oid >= FIRST_NORMAL_OID
        && part_types(type_oid, catalog)
            .into_iter()
            .any(|part| has_constraints(part, catalog) || has_constrained_part(part, catalog))
}

/// Checks a value of type `type_oid` and all its fields, elements and bounds against their domains' constraints.
/// Returns the error (23502 or 23514) for the first violation.
pub(crate) fn find_violation(type_oid: u32, value: &Value, session: &dyn Session) -> Result<Option<Error>> {
    if type_oid < FIRST_NORMAL_OID {
        return rupg_exec::input_failure(type_oid, value, session);
    }
    let values: Vec<&Value> = match value {
        Value::Record(record) => record.values.iter().collect(),
        Value::Array(array) => array.values.iter().map(|value| value.as_ref().unwrap_or(&Value::Null)).collect(),
        Value::Range(range) => bounds(range).collect(),
        Value::Multirange(ranges) => ranges.iter().flat_map(bounds).collect(),
        _ => Vec::new(),
    };
    let types = session.catalog().map(|catalog| part_types(type_oid, catalog)).unwrap_or_default();
    for (part, value) in types.iter().cycle().zip(values) {
        if let Some(error) = find_violation(*part, value, session)? {
            return Ok(Some(error));
        }
    }
    if builtin::domain_by_oid(type_oid).is_some() {
        rupg_exec::input_failure(type_oid, value, session)
    } else {
        Ok(None)
    }
}

/// Checks the nested domains in values, each given with its type.
pub(crate) fn check_results<'a>(results: impl Iterator<Item = (u32, &'a Value)>, session: &dyn Session) -> Result<()> {
    results
        .filter(|(result_type, _)| session.catalog().is_some_and(|catalog| has_constrained_part(*result_type, catalog)))
        .try_for_each(|(result_type, value)| find_violation(result_type, value, session)?.map_or(Ok(()), Err))
}

/// Checks the domains nested in a literal, during analysis. A constraint that calls a user-defined function cannot run
/// yet. It is checked at execution instead, by the call that [`add_checks`] adds.
pub(crate) fn check_literal(type_oid: u32, value: &Value, session: &dyn Session) -> Result<()> {
    match check_results(std::iter::once((type_oid, value)), session) {
        Err(error) if error.state() == SqlState::FEATURE_NOT_SUPPORTED => Ok(()),
        result => result,
    }
}

fn bounds(range: &Range) -> impl Iterator<Item = &Value> {
    [&range.lower, &range.upper].into_iter().filter(|bound| !bound.is_null())
}

/// Implements [`CHECK_FUNCTION`]: checks the domains nested in its argument, and returns the argument.
pub(crate) fn check(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [value] = arguments else { return Err(crate::parse::parsed::not_yet("the function record_in")) };
    find_violation(call.ret, value, call.session)?.map_or_else(|| Ok(value.clone()), Err)
}

/// Adds run-time constraint checks for rows, arrays and ranges that contain a domain. A check is added to each such
/// literal and cast from text, and to each such parameter of a data-modifying statement.
pub(crate) fn add_checks(query: &mut Query, catalog: &Catalog) {
    let writes = query.write.is_some();
    query.each_expr_mut(0, &mut |expr, _| wrap_in_checks(expr, catalog, writes));
}

fn wrap_in_checks(expr: &mut Expr, catalog: &Catalog, writes: bool) {
    expr.each_mut(0, &mut |expr, _| {
        match &mut expr.kind {
            ExprKind::Func(call) => return call.oid == CHECK_FUNCTION,
            ExprKind::Const(value) if !value.is_null() && has_constrained_part(expr.ty, catalog) => {}
            ExprKind::CoerceViaIo(text, _) if has_constrained_part(expr.ty, catalog) => {
                wrap_in_checks(text, catalog, writes)
            }
            ExprKind::Param(_) if writes && has_constrained_part(expr.ty, catalog) => {}
            _ => return false,
        }
        let args = vec![expr.clone()];
        expr.kind =
            ExprKind::Func(Func { oid: CHECK_FUNCTION, args, form: FuncForm::Call, variadic: false, retset: false });
        true
    });
}
