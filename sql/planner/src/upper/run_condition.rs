//! Turns an upper bound on `row_number()` into a LIMIT of its subquery (PostgreSQL's window run condition).
//!
//! ```text
//!   SELECT * FROM (SELECT row_number() OVER (ORDER BY a) n FROM t) s WHERE n <= 20     →     … FROM t LIMIT 20) s WHERE n <= 20
//! ```

use std::borrow::Cow;

use pg::{
    Value,
    eval::as_column,
    oid,
    tree::{Expr, ExprKind},
};

use crate::{
    expression::returns_set,
    logical::QueryBlock,
    predicate::{Predicate, Test},
};

/// The `pg_proc.oid` of the window function `row_number`.
const ROW_NUMBER: u32 = 3100;

/// Adds a LIMIT to a subquery if the outer query's `conditions` put an upper bound on its `row_number()` column.
pub(super) fn add_row_number_limit(block: &mut Cow<QueryBlock>, conditions: &[Expr]) {
    let Some(window) = block.windows.last().filter(|window| window.partition.is_empty()) else { return };
    let keeps_rows = window.order.starts_with(&block.sort)
        && block.distinct.is_empty()
        && !block.limit.is_present()
        && !block.projection.iter().any(|(_, expr)| returns_set(expr));

    let is_row_number = |expr: &Expr| {
        let target = block.projection.iter().find(|(column, _)| as_column(expr) == Some(*column));
        let source = as_column(target.map_or(expr, |(_, value)| value));
        window.calls.iter().any(|(column, call)| {
            source == Some(*column) && matches!(&call.kind, ExprKind::Window(call) if call.oid == ROW_NUMBER)
        })
    };
    let bounds = conditions.iter().filter_map(|condition| match Predicate::of(condition, &is_row_number)?.test {
        Test::Compare(strategy, value) if strategy.is_upper_bound() => value.as_const()?.as_i64(),
        _ => None,
    });

    if let Some(rows) = bounds.min().filter(|_| keeps_rows) {
        block.to_mut().limit.count = Some(Expr::new(ExprKind::Const(Value::Int8(rows.max(0))), oid::INT8));
    }
}
