//! DEFAULT expressions: kept as text in the descriptor, compiled where a plan needs them. PURE.

use std::sync::Arc;

use catalog::{
    Callable, CatalogSnapshot, ColumnDescriptor, TableDescriptor,
    error::{SqlError, SqlResult, SqlState},
    expression,
    types::{FormatSettings, PgType, text as texts},
};
use sqlparser::{
    ast::{DataType, Expr, Value},
    dialect::PostgreSqlDialect,
    parser::Parser,
};

use super::{Pending, check::has_subquery};
use crate::{
    row_engine::Expression,
    scalar::{Compiler, Env, ParamTypes, Refusal, Scalar},
    statement::type_names,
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

/// After each statement: a new default that is a literal of a date or a timestamp gets the value that it has now, in this session.
///
/// So `'now'` and the time zone of later sessions change nothing, as in PostgreSQL.
pub fn settle(before: &CatalogSnapshot, pending: &mut Pending, settings: &FormatSettings) -> SqlResult<()> {
    for table in Vec::from_iter(pending.tables_since(before).cloned()) {
        let mut new = TableDescriptor::clone(&table);
        for column in &mut new.columns {
            let mut old = before.by_id(table.id).into_iter().flat_map(|old| &old.columns);
            let is_new = old.find(|old| old.id == column.id).is_none_or(|old| old.default != column.default);
            let Some(text) = column.default.as_ref().filter(|text| is_new && is_time_literal(text, column)) else {
                continue;
            };
            let env = Env { row: &[], params: &[], now_us: settings.now_us, settings };
            let (value, mut shown) = (compile(text, column, &table.family.callable)?.eval(&env)?, String::new());
            texts::format(&value, column.column_type, &FormatSettings::default(), &mut shown);
            column.default = Some(format!("'{shown}'"));
        }
        if new != *table {
            pending.put(Arc::new(new));
        }
    }
    Ok(())
}

fn is_time_literal(text: &str, column: &ColumnDescriptor) -> bool {
    let own = column.column_type.pg_type;
    let is_own = |said: &DataType| type_names::column_type(said).is_ok_and(|said| said.pg_type == own);
    let is_text =
        |expr: &Expr| matches!(expr, Expr::Value(value) if matches!(value.value, Value::SingleQuotedString(_)));
    matches!(own, PgType::Date | PgType::Timestamp | PgType::TimestampTz)
        && match &expression::parsed(text) {
            Some(Expr::Cast { expr, data_type, .. }) => is_text(expr) && is_own(data_type),
            other => other.as_ref().is_some_and(is_text),
        }
}

fn is_column(expr: &Expr) -> bool {
    match expr {
        Expr::Nested(inner) => is_column(inner),
        Expr::Identifier(_) | Expr::CompoundIdentifier(_) => true,
        _ => false,
    }
}
