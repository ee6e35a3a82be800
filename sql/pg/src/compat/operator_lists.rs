//! The rupg library cannot print `x op ANY (array)` for a user's operator. Where it prints an expression by itself, for
//! a message or a column that FlareDB replaces, it gets a call of the operator's function instead.

use rupg_analyze::{Expr, ExprKind, Func, FuncForm, node};
use rupg_common::Result;

use crate::oids::object_of;

/// Returns a serialized expression, or list of expressions, in a form that the rupg library can print. The result is
/// good for nothing else.
pub(crate) fn to_printable(stored: &str) -> Result<String> {
    let with_calls = |mut expr: Expr| {
        expr.each_mut(0, &mut |part, _| {
            if let ExprKind::ScalarArrayOp { func, args, .. } = &mut part.kind
                && object_of(*func).is_some()
            {
                let (oid, args) = (*func, std::mem::take(args));
                part.kind = ExprKind::Func(Func { oid, args, form: FuncForm::Call, variadic: false, retset: false });
            }
            false
        });
        expr
    };
    match node::read(stored) {
        Ok(expr) => node::write(&with_calls(expr)),
        Err(_) => node::write_list(&Vec::from_iter(node::read_list(stored)?.into_iter().map(with_calls))),
    }
}
