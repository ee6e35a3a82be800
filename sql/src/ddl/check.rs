//! CHECK constraints: kept as text in the descriptor, compiled where rows are written. PURE.

use std::{ops::ControlFlow, sync::Arc};

use catalog::{
    CatalogSnapshot, TableDescriptor,
    descriptor::CheckDescriptor,
    error::{SqlError, SqlResult, SqlState},
    expression::{columns_of, parsed},
    types::{Datum, PgType},
};
use pg::ddl::CheckClause;
use sqlparser::ast::{BinaryOperator, Expr, UnaryOperator, visit_expressions};

use crate::{
    row_engine::Expression,
    scalar::{Compiler, Env, ParamTypes, Refusal, Scalar},
};

/// A compiled constraint.
#[derive(Clone, Debug)]
pub struct Check {
    /// Its name.
    pub name: String,
    scalar: Option<Scalar>,
}

impl Check {
    /// For rows of `table`.
    pub fn new(table: &TableDescriptor, check: &CheckDescriptor) -> Self {
        let scalar = parsed(&check.expr).and_then(|expr| compile(&expr, table).ok());
        Check { name: check.name.clone(), scalar }
    }

    /// It is not false for the row.
    pub fn holds(&self, row: &[Datum]) -> SqlResult<bool> {
        let scalar = self.scalar.as_ref();
        let scalar = scalar.ok_or_else(|| SqlError::internal(format!("constraint {} does not compile", self.name)))?;
        Ok(scalar.truth(&Env::of_row(row))? != Some(false))
    }
}

/// The constraint of a new table; `taken` are names of others of it.
pub fn described(
    catalog: &CatalogSnapshot,
    table: &TableDescriptor,
    said: CheckClause,
    id: u32,
    taken: &[String],
) -> SqlResult<CheckDescriptor> {
    let expr = parsed(&said.expr).ok_or_else(|| SqlError::unsupported("this form of CHECK"))?;
    let columns = columns_of(&expr);
    for name in &columns {
        if table.position(name).is_none_or(|at| table.columns[at].hidden) {
            return Err(SqlError::new(SqlState::UNDEFINED_COLUMN, format!("column \"{name}\" does not exist")));
        }
    }
    compile(&expr, &catalog.saying(table, &said.expr))?;
    let name = match said.name {
        Some(name) if taken.contains(&name) => {
            let message = format!("constraint \"{name}\" for relation \"{}\" already exists", table.name);
            return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
        }
        Some(name) => name,
        None => {
            let mut one = columns.iter();
            let column = one.next().filter(|_| one.next().is_none()).map_or("", String::as_str);
            catalog.free_name(&table.schema, [&table.name, column], "check", taken)
        }
    };
    Ok(CheckDescriptor { id, name, expr: said.expr, not_valid: false, no_inherit: said.no_inherit })
}

/// A query stands in the expression.
pub fn has_subquery(expr: &Expr) -> bool {
    let found = visit_expressions(expr, |part| match part {
        Expr::Subquery(_) | Expr::Exists { .. } | Expr::InSubquery { .. } => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    });
    found.is_break()
}

/// 42804 for one that is no condition.
pub fn compile(expr: &Expr, table: &TableDescriptor) -> SqlResult<Scalar> {
    let general = || {
        if has_subquery(expr) {
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, "cannot use subquery in check constraint"));
        }
        Ok(Scalar::General(Arc::new(Expression::check(&expr.to_string(), table)?)))
    };
    let mut compiler = Compiler::over(table, None, ParamTypes::default());
    match compiler.expr(&plain(expr)) {
        Ok(typed) if depends(&typed.scalar) => general(),
        Ok(typed) if typed.column_type.pg_type == PgType::Bool => Ok(typed.scalar),
        Ok(typed) if typed.column_type.pg_type == PgType::Unknown => general(),
        Ok(typed) => {
            let found = typed.column_type.pg_type.sql_name();
            let message = format!("argument of CHECK must be type boolean, not type {found}");
            Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message))
        }
        Err(Refusal::Error(error)) => Err(error),
        Err(Refusal::Unknown) => general(),
    }
}

/// It depends on when or in which time zone it is computed.
fn depends(scalar: &Scalar) -> bool {
    scalar.any(&mut |part| match part {
        Scalar::Call(function, _) => !function.is_immutable(),
        other => matches!(other, Scalar::Now | Scalar::Param(_) | Scalar::Input(..)),
    })
}

/// The same with IN and NOT BETWEEN in words that the compiler knows.
fn plain(expr: &Expr) -> Expr {
    let boxed = |expr: &Expr| Box::new(plain(expr));
    let not = |expr: Expr| Expr::UnaryOp { op: UnaryOperator::Not, expr: Box::new(expr) };
    match expr {
        Expr::Nested(inner) => Expr::Nested(boxed(inner)),
        Expr::UnaryOp { op, expr } => Expr::UnaryOp { op: *op, expr: boxed(expr) },
        Expr::BinaryOp { left, op, right } => Expr::BinaryOp { left: boxed(left), op: op.clone(), right: boxed(right) },
        Expr::InList { expr, list, negated } if !list.is_empty() => {
            let equal = |item: &Expr| Expr::BinaryOp {
                left: expr.clone(),
                op: BinaryOperator::Eq,
                right: Box::new(item.clone()),
            };
            let or = |left: Expr, right: Expr| Expr::BinaryOp {
                left: Box::new(left),
                op: BinaryOperator::Or,
                right: Box::new(right),
            };
            let any = list.iter().map(equal).reduce(or).unwrap_or_else(|| Expr::Nested(expr.clone()));
            if *negated { not(Expr::Nested(Box::new(any))) } else { Expr::Nested(Box::new(any)) }
        }
        Expr::Between { expr, negated: true, low, high } => {
            let between = Expr::Between { expr: expr.clone(), negated: false, low: low.clone(), high: high.clone() };
            not(Expr::Nested(Box::new(between)))
        }
        other => other.clone(),
    }
}
