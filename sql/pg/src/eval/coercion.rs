//! Casts without a function of their own, and the constraints of domains (manual, CREATE CAST and CREATE DOMAIN).

use rupg_analyze::Expr;
use rupg_common::{Error, Result, SqlState};
use rupg_func::{Session, base_type};
use rupg_pgcatalog::builtin;
use rupg_types::{Value, oid};

use super::{RowEnvironment, Scalar, compiler::Compiler, constructor::as_element, node::CompiledExpr};
use crate::{compat::version::errors, functions::overrides};

/// Compiles a cast between binary-compatible types. Only `integer` and the oid types need their [`Value`] converted.
pub(super) fn relabel(node: CompiledExpr, from: u32, to: u32) -> CompiledExpr {
    let holds_integers = |type_oid| {
        let base = base_type(type_oid);
        base == oid::INT4
            || builtin::type_by_oid(base).is_some_and(|row| row.elem != 0 && base_type(row.elem) == oid::INT4)
    };
    let is_pseudo_type = || builtin::type_by_oid(to).is_none_or(|row| row.kind == b'p');
    if from == to || holds_integers(from) == holds_integers(to) || is_pseudo_type() {
        return node;
    }
    let is_signed = holds_integers(to);
    CompiledExpr::computation(move |scope| {
        let mut value = node.value(scope)?;
        reinterpret(&mut value, is_signed);
        Ok(value)
    })
}

fn reinterpret(value: &mut Value, is_signed: bool) {
    match value {
        Value::Oid(number) if is_signed => *value = Value::Int4(number.cast_signed()),
        Value::Int4(number) if !is_signed => *value = Value::Oid(number.cast_unsigned()),
        Value::Array(array) => array.values.iter_mut().flatten().for_each(|element| reinterpret(element, is_signed)),
        _ => {}
    }
}

impl Compiler<'_> {
    pub fn cast_via_text(self, operand: &Expr, to: u32) -> Result<CompiledExpr> {
        let (from, operand) = (operand.ty, self.compile(operand)?);
        let gives_text = matches!(to, oid::TEXT | oid::VARCHAR);
        if gives_text && matches!(from, oid::JSON | oid::JSONB) {
            return Ok(operand);
        }
        Ok(CompiledExpr::computation(move |scope| {
            operand.inspect(scope, |value, scope| {
                if value.is_null() {
                    return Ok(Value::Null);
                }
                scope.runtime().activate();
                let text = scope.runtime().output(from, value)?;
                match gives_text {
                    true => Ok(Value::Text(text)),
                    false => crate::compat::kernels::parse_input(to, &text, scope.runtime()).map_err(errors::reword),
                }
            })
        }))
    }

    pub fn cast_elements(self, array: &Expr, cast: &Expr) -> Result<CompiledExpr> {
        let (array, cast) = (self.compile(array)?, self.compile(cast)?);
        if matches!(cast, CompiledExpr::Placeholder) {
            return Ok(array);
        }
        Ok(CompiledExpr::computation(move |scope| {
            let Value::Array(mut array) = array.value(scope)? else { return Ok(Value::Null) };
            for element in &mut array.values {
                let old = element.take().unwrap_or(Value::Null);
                *element = as_element(scope.with_placeholder(old, |scope| cast.value(scope))?);
            }
            Ok(Value::Array(array))
        }))
    }

    /// Compiles a cast to a domain. It tests NOT NULL first, then the checks from the innermost domain outwards, in
    /// name order within each domain.
    pub fn cast_to_domain(self, operand: &Expr, domain: u32) -> Result<CompiledExpr> {
        let (mut level, mut not_null, mut stored) = (domain, false, Vec::new());
        while let Some(row) = builtin::type_by_oid(level).filter(|row| row.kind == b'd') {
            if let Some(constraints) = builtin::domain_by_oid(level) {
                not_null |= constraints.not_null;
                stored.splice(..0, &constraints.checks);
                stored[..constraints.checks.len()].sort();
            }
            level = row.base;
        }
        let operand = relabel(self.compile(operand)?, operand.ty, domain);
        if stored.is_empty() && !not_null {
            return Ok(operand);
        }
        let mut checks = Vec::new();
        for (_, text) in &stored {
            let mut check = rupg_analyze::node::read(text)?;
            overrides::replace_calls(&mut check);
            checks.push(Scalar::new(check));
        }
        Ok(CompiledExpr::computation(move |scope| {
            let value = operand.value(scope)?;
            if not_null && value.is_null() {
                return Err(domain_violation_error(domain, None, scope.runtime()));
            }
            for (check, (name, _)) in checks.iter().zip(&stored) {
                let mut environment = RowEnvironment::new(std::slice::from_ref(&value), &[], scope.runtime());
                if check.eval(&mut environment)? == Value::Bool(false) {
                    return Err(domain_violation_error(domain, Some(name), scope.runtime()));
                }
            }
            Ok(value)
        }))
    }
}

/// Builds the error for a domain violation: 23514 for the check `check`, or 23502 for NOT NULL.
fn domain_violation_error(domain: u32, check: Option<&String>, session: &dyn Session) -> Error {
    let name = rupg_func::type_message_name(domain, session);
    let Some(check) = check else {
        let error = Error::new(SqlState::NOT_NULL_VIOLATION, format!("domain {name} does not allow null values"));
        return rupg_func::with_datatype(error, domain, session);
    };
    let message = format!("value for domain {name} violates check constraint \"{check}\"");
    rupg_func::with_domain_constraint(Error::new(SqlState::CHECK_VIOLATION, message), domain, check, session)
}
