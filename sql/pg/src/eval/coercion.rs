//! Casts without a function of their own (manual, CREATE CAST).

use rupg_common::Result;
use rupg_types::{Value, oid};

use super::{compiler::Compiler, constructor::as_element, domain::Constraints, node::CompiledExpr};
use crate::{
    catalog::{self, TypeKind},
    tree::{Expr, base_type, element_type},
};

/// Compiles a cast between binary-compatible types. Only `integer` and the oid types need their [`Value`] converted.
pub(super) fn relabel(node: CompiledExpr, from: u32, to: u32) -> CompiledExpr {
    let holds_integers = |type_oid| base_type(type_oid) == oid::INT4 || base_type(element_type(type_oid)) == oid::INT4;
    let is_pseudo_type = || catalog::type_of(to).is_none_or(|row| matches!(row.kind, TypeKind::Pseudo));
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
        let from = operand.ty;
        let operand = self.compile(operand)?;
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
                if gives_text {
                    return Ok(Value::Text(text));
                }

                crate::kernel::register_type(to);
                let value = crate::functions::compat::kernels::parse_input(to, &text, scope.runtime())?;
                scope.runtime().check_named_schema(to, &text, &value)?;
                Ok(value)
            })
        }))
    }

    pub fn cast_elements(self, array: &Expr, cast: &Expr) -> Result<CompiledExpr> {
        let array = self.compile(array)?;
        let cast = self.compile(cast)?;
        if matches!(cast, CompiledExpr::Placeholder) {
            return Ok(array);
        }

        Ok(CompiledExpr::computation(move |scope| {
            let Value::Array(mut array) = array.value(scope)? else { return Ok(Value::Null) };
            for element in &mut array.values {
                crate::interrupt::step(1)?;
                let old = element.take().unwrap_or(Value::Null);
                *element = as_element(scope.with_placeholder(old, |scope| cast.value(scope))?);
            }
            Ok(Value::Array(array))
        }))
    }

    pub fn cast_to_domain(self, operand: &Expr, domain: u32) -> Result<CompiledExpr> {
        let operand = relabel(self.compile(operand)?, operand.ty, domain);
        let constraints = Constraints::of(domain)?;
        if constraints.is_empty() {
            return Ok(operand);
        }
        Ok(CompiledExpr::computation(move |scope| {
            let value = operand.value(scope)?;
            constraints.violation(&value, scope.runtime())?.map_or(Ok(value), Err)
        }))
    }
}
