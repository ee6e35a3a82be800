//! Plans VALUES lists and function calls in FROM, and estimates their row counts.

use pg::{
    Value,
    eval::SetCall,
    tree::{self, Expr, ExprKind, Volatility},
};

use super::stream::row_cost;
use crate::{
    cost,
    logical::FunctionCalls,
    plan::{ColumnId, Estimate, FunctionScan, Materialize, Node, NodeKind, Scalar, Values},
    state::PlannerState,
};

/// The assumed length of a non-constant array, as in PostgreSQL.
const UNKNOWN_ELEMENTS: f64 = 10.0;
/// The assumed row count of a built-in set-returning function. It is small, because most of them only split up a single
/// JSON value or string.
const UNKNOWN_ROWS: f64 = 100.0;

pub(crate) fn plan_values(state: &PlannerState, columns: Vec<ColumnId>, rows: Vec<Vec<Expr>>) -> Node {
    let estimate = estimate(state, &columns, rows.len() as f64, 0.0);

    // A column often has the same call in each row, such as that of its default. Those are compiled only once.
    let mut scalars: Vec<Vec<Scalar>> = Vec::with_capacity(rows.len());
    for row in rows {
        let scalar = |(at, value): (usize, Expr)| match scalars.last().and_then(|above| above.get(at)) {
            Some(above) if value.as_const().is_none() && *above.expr() == value => above.clone(),
            _ => Scalar::new(value),
        };
        let row = row.into_iter().enumerate().map(scalar).collect();
        scalars.push(row);
    }
    Node::new(NodeKind::Values(Values { columns, rows: scalars }), estimate)
}

pub(crate) fn plan_functions(state: &PlannerState, functions: FunctionCalls) -> Node {
    let FunctionCalls { alias, calls, columns, is_nested } = functions;
    // PostgreSQL does not call an uncorrelated function in FROM again on a rescan. To match that, store the function's
    // rows if a second call could have side effects or a different result.
    let is_stored = is_nested
        && calls.iter().all(|(call, _)| state.estimator.columns(call).is_empty())
        && calls.iter().any(|(call, _)| matches!(tree::behaviour(call), (Volatility::Volatile, _) | (_, true)));

    let rows = calls.iter().map(|(call, _)| call_rows(state, call)).fold(1.0, f64::max);
    let estimate = estimate(state, &columns, rows, row_cost(state, calls.iter().map(|(call, _)| call)));

    let mut columns = columns.into_iter();
    let calls = calls.into_iter().map(|(call, definitions)| {
        (SetCall::in_from(call, &definitions), columns.by_ref().take(definitions.len()).collect())
    });
    let calls = calls.collect();
    let input = Node::new(NodeKind::FunctionScan(FunctionScan { alias, calls, ordinality: columns.next() }), estimate);
    if is_stored { Node::new(NodeKind::Materialize(Materialize { input }), estimate) } else { input }
}

fn estimate(state: &PlannerState, columns: &[ColumnId], rows: f64, startup: f64) -> Estimate {
    Estimate { rows, width: state.estimator.width(columns.iter().copied()), startup, total: startup + rows * cost::ROW }
}

/// Returns the estimated number of rows that a function call returns: 1 unless it is set-returning.
pub(super) fn call_rows(state: &PlannerState, expr: &Expr) -> f64 {
    let ExprKind::Func(call) = &expr.kind else { return 1.0 };
    let Some(function) = tree::function(call.oid).filter(|_| call.retset) else { return 1.0 };
    let row_count = match (function.name, call.args.first().map(|first| &first.kind)) {
        ("generate_series", _) => series_length(&call.args),
        ("unnest", Some(ExprKind::Const(Value::Array(array)))) => Some(array.values.len() as f64),
        ("unnest", Some(ExprKind::Array { elements, multidims: false, .. })) => Some(elements.len() as f64),
        ("unnest", _) => Some(UNKNOWN_ELEMENTS),
        _ => None,
    };

    let declared = Some(call.oid)
        .filter(|oid| pg::oids::is_user_defined(*oid))
        .and_then(|oid| state.request.statement.catalog().function(oid));
    declared.map(|function| f64::from(function.options.rows)).or(row_count).unwrap_or(UNKNOWN_ROWS).max(1.0)
}

fn series_length(arguments: &[Expr]) -> Option<f64> {
    let numbers: Option<Vec<f64>> =
        arguments.iter().map(|argument| Some(argument.as_const()?.as_i64()? as f64)).collect();
    match numbers?[..] {
        [first, last] => Some(last - first + 1.0),
        [first, last, step] if step != 0.0 => Some(((last - first) / step).floor() + 1.0),
        _ => None,
    }
}
