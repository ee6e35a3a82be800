//! The limits on the WHERE clause of a published table (PostgreSQL manual, 31.3.2). A row filter is evaluated outside
//! of any session, so it may use only the row's columns and what is built in and immutable.

use rupg_analyze::{Expr, ExprKind, FuncForm, Params};
use rupg_common::{Error, Result, SqlState};
use rupg_sql::nodes::Node;

use crate::{
    AnalyzerCatalog, SessionSnapshot,
    compat::version::errors,
    ddl::RowFilter,
    oids::{definer_of_type, object_of, oid_of},
    parse::{
        parsed::{parse, qualified_name},
        walk::each_node,
    },
    runtime::Runtime,
    tree::{self, Volatility},
};

impl RowFilter {
    /// Returns the error (0A000) for a row filter that uses a collation of CREATE COLLATION.
    pub fn collation_refusal(&self) -> Error {
        invalid_filter_error("User-defined collations are not allowed.", Some(self.position))
    }
}

impl AnalyzerCatalog {
    /// Checks the row filter of the table with this id, except for its collations. Fails like a query's WHERE clause,
    /// and with 0A000 for what a row filter may not use.
    pub fn check_row_filter(&self, table: u32, filter: &RowFilter, session_snapshot: &SessionSnapshot) -> Result<()> {
        let missing_error = || Error::internal(format!("table {table} has gone"));
        let (schema, name) = self.relation(oid_of(table)).ok_or_else(missing_error)?;
        let mut select =
            parse(&format!("SELECT FROM ONLY {}", qualified_name(schema, name)))?.pop().ok_or_else(missing_error)?.node;
        let mut condition = filter.node.clone();
        each_node(&mut condition, &mut |node| {
            while let Node::CollateClause(clause) = node
                && let Some(operand) = clause.arg.take()
            {
                *node = operand;
            }
        });
        if let Node::SelectStmt(select) = &mut select {
            select.whereClause = Some(condition);
        }
        let query = rupg_analyze::analyze(&select, &Runtime::for_analysis(session_snapshot, self), &Params::default())
            .map_err(|error| match error.message().strip_prefix("argument of WHERE") {
                Some(rest) => Error::new(error.state(), format!("argument of PUBLICATION WHERE{rest}"))
                    .with_position(error.position()),
                None => errors::reword(error),
            })?;
        let Some(condition) = &query.filter else { return Ok(()) };
        condition
            .find(0, &mut |expr, _| Some(invalid_filter_error(disallowed_reason(expr)?, start_offset(expr))))
            .map_or(Ok(()), Err)
    }
}

fn invalid_filter_error(detail: &str, position: Option<usize>) -> Error {
    let error = Error::new(SqlState::FEATURE_NOT_SUPPORTED, "invalid publication WHERE expression");
    error.with_detail(detail.to_owned()).with_position(position)
}

/// Returns the byte offset at which an expression begins.
fn start_offset(expr: &Expr) -> Option<usize> {
    expr.children().into_iter().filter_map(start_offset).chain(expr.location).min()
}

/// Returns why the top node of `expr` is not allowed in a row filter, if it is not.
fn disallowed_reason(expr: &Expr) -> Option<&'static str> {
    let function = match &expr.kind {
        ExprKind::Var(column) if column.attnum < 0 => return Some("System columns are not allowed."),
        ExprKind::Func(call) if matches!(call.form, FuncForm::Operator(oid) if object_of(oid).is_some()) => {
            return Some("User-defined operators are not allowed.");
        }
        ExprKind::ScalarArrayOp { func, .. }
        | ExprKind::NullIf { equal: func, .. }
        | ExprKind::Distinct { equal: func, .. } => {
            if object_of(*func).is_some() {
                return Some("User-defined operators are not allowed.");
            }
            Some(*func)
        }
        ExprKind::Func(call) => Some(call.oid),
        ExprKind::Var(_)
        | ExprKind::Const(_)
        | ExprKind::Bool(..)
        | ExprKind::Relabel(..)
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
    if definer_of_type(expr.ty).is_some() {
        return Some("User-defined types are not allowed.");
    }
    let is_allowed = |oid: u32| {
        object_of(oid).is_none()
            && tree::function(oid).is_some_and(|function| function.volatility == Volatility::Immutable)
    };
    (!function.is_none_or(is_allowed)).then_some("User-defined or built-in mutable functions are not allowed.")
}
