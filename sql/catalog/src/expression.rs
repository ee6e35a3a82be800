//! The expressions that descriptors keep as text. PURE.

use std::{collections::BTreeSet, ops::ControlFlow};

use sqlparser::{
    ast::{Expr, Ident, visit_expressions},
    dialect::PostgreSqlDialect,
    parser::Parser,
};

use crate::name::folded;

/// A constraint's expression as the descriptor keeps it.
pub fn parsed(text: &str) -> Option<Expr> {
    Parser::new(&PostgreSqlDialect {}).try_with_sql(text).and_then(|mut parser| parser.parse_expr()).ok()
}

/// Names of the columns that an expression reads.
pub fn columns_of(expr: &Expr) -> BTreeSet<String> {
    let mut columns = BTreeSet::new();
    let _ = visit_expressions(expr, |part| {
        match part {
            Expr::Identifier(name) => drop(columns.insert(folded(name))),
            Expr::CompoundIdentifier(parts) => columns.extend(parts.last().map(|name: &Ident| folded(name))),
            _ => {}
        }
        ControlFlow::<()>::Continue(())
    });
    columns
}
