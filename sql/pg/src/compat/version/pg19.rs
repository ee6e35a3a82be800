//! Hides what the rupg library has from PostgreSQL 19.
//!
//! The oids are those of the rows of `pg_proc` and `pg_type` that a server of PostgreSQL 18 lacks.

use rupg_analyze::{Expr, ExprKind, FuncForm, Query};
use rupg_common::{Error, Result, SqlState};
use rupg_pgcatalog::builtin;
use rupg_types::{NumericSign, PathItem, PathOp, Value};

use super::errors::UNMATCHED_FUNCTION;
use crate::parse::regex_locale::each_path_item;

/// Returns true if the type was added after PostgreSQL 18.
pub fn later_type(oid: u32) -> bool {
    matches!(oid, 6437 | 6442 | 6490 | 6491)
}

/// Returns true if the function was added after PostgreSQL 18.
pub fn later_function(oid: u32) -> bool {
    matches!(oid, 6312 | 6431..=6516)
}

/// Builds the "function does not exist" error (42883) for a function added after PostgreSQL 18.
pub fn undefined(oid: u32) -> Error {
    let text = match builtin::proc_by_oid(oid) {
        Some(row) => {
            let arguments: Vec<_> = row.argtypes.iter().map(|oid| rupg_types::format_type(*oid)).collect();
            format!("{}({})", row.name, arguments.join(", "))
        }
        None => oid.to_string(),
    };
    let message = format!("function {text} does not exist");
    Error::new(SqlState::UNDEFINED_FUNCTION, message).with_hint(UNMATCHED_FUNCTION)
}

/// Returns the error 42846 if the query has a cast that PostgreSQL 18 lacks, and 42704 if it has such a type.
/// Returns 42804 for a cast of an empty or nested ARRAY to `oidvector` or `int2vector`.
pub(crate) fn newer_cast_error(query: &Query) -> Option<Error> {
    let is_later = |expr: &Expr, _| match &expr.kind {
        _ if later_type(expr.ty) => {
            let message = format!("type \"{}\" does not exist", rupg_types::format_type(expr.ty));
            Some(Error::new(SqlState::UNDEFINED_OBJECT, message))
        }
        ExprKind::Func(call) if later_function(call.oid) && matches!(call.form, FuncForm::ExplicitCast) => {
            let [from, to] = [call.args.first()?.ty, expr.ty].map(rupg_types::format_type);
            let message = format!("cannot cast type {from} to {to}");
            Some(Error::new(SqlState::CANNOT_COERCE, message).with_position(expr.location))
        }
        ExprKind::Array { elements, multidims, .. }
            if matches!(expr.ty, rupg_types::oid::OIDVECTOR | rupg_types::oid::INT2VECTOR)
                && (elements.is_empty() || *multidims) =>
        {
            let message = format!("array is not a valid {}", rupg_types::format_type(expr.ty));
            Some(Error::new(SqlState::DATATYPE_MISMATCH, message))
        }
        _ => None,
    };
    query.all_exprs(0).into_iter().find_map(|(expr, depth)| expr.find(depth, &mut |expr, depth| is_later(expr, depth)))
}

/// Fails with 2201G if an argument of `width_bucket` is NaN.
pub(crate) fn check_bucket_arguments(arguments: &[Value]) -> Result<()> {
    let is_nan = |value: &Value| match value {
        Value::Float8(value) => value.is_nan(),
        other => matches!(other, Value::Numeric(value) if value.sign() == NumericSign::NaN),
    };
    if matches!(arguments.last(), Some(Value::Int4(1..))) && arguments.iter().any(is_nan) {
        let message = "operand, lower bound, and upper bound cannot be NaN";
        return Err(Error::new(SqlState::INVALID_ARGUMENT_FOR_WIDTH_BUCKET_FUNCTION, message));
    }
    Ok(())
}

/// Fails with 42601 if `value` is a `jsonpath` with a string method of PostgreSQL 19.
pub(crate) fn check_path_methods(value: &Value) -> Result<()> {
    use PathOp::{Btrim, Initcap, Lower, Ltrim, Replace, Rtrim, SplitPart, Upper};
    let Value::JsonPath(path) = value else { return Ok(()) };
    each_path_item(&mut path.expr.clone(), &mut |item| match item {
        PathItem::Method(Btrim | Initcap | Lower | Ltrim | Replace | Rtrim | SplitPart | Upper, _) => {
            Err(Error::new(SqlState::SYNTAX_ERROR, "syntax error at or near \"(\" of jsonpath input"))
        }
        _ => Ok(()),
    })
}
