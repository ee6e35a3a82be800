//! Tests whether a statement with constants equals a parameterised statement with those constants as its parameter
//! values. A plan cache uses this to verify that the two can share a plan.

use rupg_types::Value;

use crate::{
    statement::Statement,
    tree::{ExprKind, Query, visit_queries_mut},
};

impl Statement {
    /// Returns whether this statement, with `values` substituted for its first parameters, equals `other`.
    pub fn is_instance(&self, values: &[Value], other: &Statement) -> bool {
        with_parameter_values(self.query().clone(), values) == *other.query()
    }
}

/// Substitutes constants for a query's parameters.
fn with_parameter_values(mut query: Query, values: &[Value]) -> Query {
    visit_queries_mut(&mut query, &mut |query| {
        for expr in query.exprs_mut() {
            expr.each_mut(0, &mut |expr, _| {
                if let ExprKind::Param(number) = expr.kind
                    && let Some(value) = values.get(number - 1)
                {
                    expr.kind = ExprKind::Const(value.clone());
                }

                false
            });
        }
    });
    query
}
