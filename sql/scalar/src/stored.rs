//! Parses stored expressions for the [`Compiler`](super::Compiler). Pure logic, without I/O.

use sqlparser::{
    ast::{BinaryOperator, Expr, InTarget, UnaryOperator},
    dialect::PostgreSqlDialect,
    parser::Parser,
    tokenizer::Token,
};

/// The longest stored expression that sqlparser reads, in bytes. It bounds the depth of the tree.
const MAX_BYTES: usize = 1024;

/// Parses a stored expression. `None` if it is long, if sqlparser cannot read all of it, or if it names user-defined
/// functions or operators.
pub(crate) fn stored(text: &str) -> Option<Expr> {
    if text.len() > MAX_BYTES {
        return None;
    }

    let mut parser = Parser::new(&PostgreSqlDialect {}).try_with_sql(text).ok()?;
    let expr = parser.parse_expr().ok()?;
    (parser.peek_token().token == Token::EOF && pg::aliases::ids(text).is_empty()).then(|| with_basic_operators(&expr))
}

/// Rewrites IN lists and NOT BETWEEN into operators that the compiler supports.
fn with_basic_operators(expr: &Expr) -> Expr {
    let boxed = |expr: &Expr| Box::new(with_basic_operators(expr));
    let not = |expr: Expr| Expr::UnaryOp { op: UnaryOperator::Not, expr: Box::new(expr) };
    match expr {
        Expr::Nested(inner) => Expr::Nested(boxed(inner)),
        Expr::UnaryOp { op, expr } => Expr::UnaryOp { op: *op, expr: boxed(expr) },
        Expr::BinaryOp { left, op, right } => Expr::BinaryOp { left: boxed(left), op: op.clone(), right: boxed(right) },
        Expr::In { expr, target: InTarget::List(list), negated, global: false } if !list.is_empty() => {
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
