//! The limits on the WHERE clause of a published table (PostgreSQL manual, 31.3.2). A row filter is evaluated outside
//! of any session, so it may use only the row's columns and what is built in and immutable.

use pg::{
    Error, Result,
    ast::Node,
    oids::is_user_defined,
    pg_error,
    tree::{self, Expr, ExprKind, FuncForm, Volatility},
};

use crate::{Analyzer, ExpressionScope, Place};

impl Analyzer<'_> {
    /// Analyses the row filter of the table with this oid. Fails like a query's WHERE clause, and with 0A000 for what a
    /// row filter may not use.
    pub fn row_filter(&mut self, table: u32, condition: &Node) -> Result<Expr> {
        let table = self.relation_by_oid(table)?;
        let condition = self.standalone(condition, Place::Where, ExpressionScope::Table(&table), None)?;
        let condition = self.to_boolean(condition, "PUBLICATION WHERE")?;
        let refusal =
            condition.find(0, &mut |part, _| Some(invalid_filter_error(disallowed_reason(part)?, part.place())));
        refusal.map_or(Ok(condition), Err)
    }
}

fn invalid_filter_error(detail: &str, position: Option<usize>) -> Error {
    let error = pg_error!(FEATURE_NOT_SUPPORTED, "invalid publication WHERE expression");
    error.with_detail(detail.to_owned()).with_position(position)
}

/// Returns why the top node of `expr` is not allowed in a row filter, if it is not.
fn disallowed_reason(expr: &Expr) -> Option<&'static str> {
    let function = match &expr.kind {
        ExprKind::Var(column) if column.attnum < 0 => return Some("System columns are not allowed."),
        ExprKind::Func(call) if matches!(call.form, FuncForm::Operator(oid) if is_user_defined(oid)) => {
            return Some("User-defined operators are not allowed.");
        }
        ExprKind::ScalarArrayOp { func, .. }
        | ExprKind::NullIf { equal: func, .. }
        | ExprKind::Distinct { equal: func, .. } => {
            if is_user_defined(*func) {
                return Some("User-defined operators are not allowed.");
            }
            Some(*func)
        }
        ExprKind::Func(call) => Some(call.oid),
        ExprKind::Var(_)
        | ExprKind::Const(_)
        | ExprKind::Bool(..)
        | ExprKind::Relabel(..)
        | ExprKind::Collate(..)
        | ExprKind::Case(_)
        | ExprKind::CaseTest
        | ExprKind::Array { .. }
        | ExprKind::Row(..)
        | ExprKind::RowCompare(_)
        | ExprKind::Coalesce(_)
        | ExprKind::MinMax { .. }
        | ExprKind::Xml(_)
        | ExprKind::NullTest(..)
        | ExprKind::BooleanTest(..) => None,
        _ => {
            return Some(
                "Only columns, constants, built-in operators, built-in data types, built-in collations, and immutable \
                 built-in functions are allowed.",
            );
        }
    };

    if is_user_defined(expr.ty) {
        return Some("User-defined types are not allowed.");
    }
    let is_allowed = |oid: u32| {
        !is_user_defined(oid)
            && tree::function(oid).is_some_and(|function| function.volatility == Volatility::Immutable)
    };
    if !function.is_none_or(is_allowed) {
        return Some("User-defined or built-in mutable functions are not allowed.");
    }
    (is_user_defined(expr.collation) || is_user_defined(expr.input_collation))
        .then_some("User-defined collations are not allowed.")
}
