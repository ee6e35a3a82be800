//! Takes the reads of a variable's elements out of a statement, as in `INSERT INTO t VALUES (a[i], doc -> i)`.
//!
//! A statement gets a copy of each parameter. So such a read becomes a parameter of its own, which is computed on the
//! variable in place. That happens even if the statement never needs it, so only reads that raise no error are taken.

use pg::{
    catalog::builtin,
    eval::{self, Scalar},
    oid,
    tree::{self, Expr, ExprKind, Query},
};

use super::{bind::VariableParamMap, query::params_to_variables};

/// The functions that may compute a subscript or a key, from integers and texts.
const FUNCTIONS_ALLOWED_IN_SUBSCRIPTS: [&str; 5] = ["int4pl", "int4mi", "textcat", "anytextcat", "textanycat"];

/// Replaces the element reads in `query` that depend on variables alone by new parameters of `binding`.
pub(super) fn hoist_subscripts_into_parameters(query: &mut Query, binding: &mut VariableParamMap) {
    let mut containers = Vec::new();
    let mut replace = |expr: &mut Expr, _: usize| {
        let Some(container) = subscripted_parameter_number(expr) else { return false };
        let read = Scalar::new(params_to_variables(expr.clone(), binding));
        expr.kind = ExprKind::Param(binding.add_subscript_parameter(container - 1, read) + 1);
        containers.push(container);
        true
    };
    tree::visit_queries_mut(query, &mut |query| {
        query.exprs_mut().into_iter().for_each(|expr| expr.each_mut(0, &mut replace));
    });

    tree::visit_exprs(query, &mut |expr| {
        if let ExprKind::Param(number) = expr.kind {
            containers.retain(|container| *container != number);
        }
    });
    for container in containers {
        binding.parameters[container - 1].is_unused = true;
    }
}

/// If the expression is a chain of element reads that can be hoisted, returns the number of the parameter that it
/// reads.
fn subscripted_parameter_number(expr: &Expr) -> Option<usize> {
    if !eval::is_element_read(expr) {
        return None;
    }

    let container = match &expr.kind {
        ExprKind::Subscript(subscript) if subscript.bounds().all(is_hoistable_subscript) => &subscript.container,
        ExprKind::Func(call) if call.args.iter().skip(1).all(is_hoistable_subscript) => call.args.first()?,
        _ => return None,
    };
    if let ExprKind::Param(number) = container.kind { Some(number) } else { subscripted_parameter_number(container) }
}

/// Returns whether the expression computes a subscript, a key or a path from variables and constants.
fn is_hoistable_subscript(expr: &Expr) -> bool {
    if !matches!(expr.ty, oid::INT4 | oid::INT8 | oid::TEXT | oid::VARCHAR | oid::TEXT_ARRAY) {
        return false;
    }

    let is_plain_operation = match &expr.kind {
        ExprKind::Const(_) | ExprKind::Param(_) | ExprKind::Relabel(..) => true,
        ExprKind::Array { multidims, .. } => !multidims,
        ExprKind::CoerceViaIo(..) => expr.ty == oid::TEXT,
        ExprKind::Func(call) => builtin::function(call.oid)
            .is_some_and(|function| FUNCTIONS_ALLOWED_IN_SUBSCRIPTS.contains(&function.name.as_str())),
        _ => false,
    };
    (is_plain_operation && expr.children().into_iter().all(is_hoistable_subscript))
        || subscripted_parameter_number(expr).is_some()
}
