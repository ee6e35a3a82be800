//! DEFAULT expressions: kept as text in the descriptor, compiled where a plan needs them. PURE.

use std::sync::Arc;

use catalog::{
    Callable, ColumnDescriptor,
    error::{SqlError, SqlResult, SqlState},
};
use sqlparser::{ast::Expr, dialect::PostgreSqlDialect, parser::Parser};

use super::check::has_subquery;
use crate::{
    eval::{Compiler, ParamTypes, Refusal, Scalar},
    row_engine::Expression,
};

/// Compiles a column's DEFAULT; `callable` is its table's.
pub fn compile(text: &str, column: &ColumnDescriptor, callable: &Callable) -> SqlResult<Scalar> {
    if column.drawing_default().is_some() {
        return Err(SqlError::unsupported("this use of a default with nextval in an expression"));
    }
    let expr = Parser::new(&PostgreSqlDialect {})
        .try_with_sql(text)
        .and_then(|mut parser| parser.parse_expr())
        .map_err(|e| SqlError::internal(format!("the default of column {} does not parse: {e}", column.name)))?;
    compile_expr(&expr, column, callable)
}

/// The same for an expression that is parsed already.
pub fn compile_expr(expr: &Expr, column: &ColumnDescriptor, callable: &Callable) -> SqlResult<Scalar> {
    match Compiler::new(ParamTypes::default()).assigned(expr, column.column_type, &column.name) {
        Ok(scalar) => Ok(scalar),
        Err(Refusal::Error(error)) => Err(error),
        Err(Refusal::Unknown) if is_column(expr) => {
            Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, "cannot use column reference in DEFAULT expression"))
        }
        Err(Refusal::Unknown) if has_subquery(expr) => {
            Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, "cannot use subquery in DEFAULT expression"))
        }
        Err(Refusal::Unknown) => {
            let expression = Expression::default(&expr.to_string(), column, callable)?;
            Ok(Scalar::General(Arc::new(expression)))
        }
    }
}

fn is_column(expr: &Expr) -> bool {
    match expr {
        Expr::Nested(inner) => is_column(inner),
        Expr::Identifier(_) | Expr::CompoundIdentifier(_) => true,
        _ => false,
    }
}
