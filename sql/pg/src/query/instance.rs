//! Tests whether a statement with constants equals a parameterised statement with those constants as its parameter
//! values. A plan cache uses this to verify that the two can share a plan.

use rupg_analyze::{ExprKind, Query};
use rupg_types::Value;

use crate::{parse::walk::visit_mut, query::statement::Statement};

impl Statement {
    /// Returns whether this statement, with `values` substituted for its first parameters, equals `other`. Source
    /// positions are compared too, so corresponding tokens must start at the same offsets in both SQL texts.
    pub fn is_instance(&self, values: &[Value], other: &Statement) -> bool {
        with_parameter_values(self.query().clone(), values) == with_parameter_values(other.query().clone(), &[])
    }
}

/// Substitutes constants for a query's parameters, and clears the fields that do not affect its plan.
fn with_parameter_values(mut query: Query, values: &[Value]) -> Query {
    visit_mut(&mut query, &mut |query| {
        (query.params, query.shown) = (Vec::new(), None);
        query.write.iter_mut().for_each(|write| write.recheck = None);
        for expr in query.exprs_mut() {
            expr.each_mut(0, &mut |expr, _| {
                if let ExprKind::Param(number) = expr.kind
                    && let Some(value) = values.get(number - 1)
                {
                    expr.kind = ExprKind::Const(value.clone());
                }
                expr.location = None;
                false
            });
        }
    });
    query
}
