//! Bounds the depth of a statement's plan. Pure logic, without I/O.
//!
//! The analyser counts the nesting that is written. The planner also nests what is written as a list: the items of FROM
//! and the subqueries of WHERE become a chain of joins, and a WITH query lies beneath each reference to it.

use pg::{
    Result,
    stack::{MAX_DEPTH, RELATION_LEVELS, too_deep},
    tree::{BoolOp, Expr, ExprKind, FromItem, Query, SetKind, SetTree},
};

/// Fails with 54001 if a statement, whose views have been expanded, is deeper than [`MAX_DEPTH`].
pub(crate) fn check_plan_depth(statement: &Query) -> Result<()> {
    if DepthWalker::default().query_depth(statement) > MAX_DEPTH {
        return Err(too_deep());
    }
    Ok(())
}

#[derive(Default)]
struct DepthWalker<'q> {
    /// The name and depth of each WITH query in scope, the innermost last.
    cte_depths: Vec<(&'q str, usize)>,
}

impl<'q> DepthWalker<'q> {
    fn query_depth(&mut self, query: &'q Query) -> usize {
        let outer_ctes = self.cte_depths.len();
        let mut deepest_input = 0;
        for cte in &query.ctes {
            let depth = self.query_depth(&cte.query);
            self.cte_depths.push((&cte.name, depth));
            deepest_input = deepest_input.max(depth);
        }

        for relation in &query.relations {
            if let Some(subquery) = &relation.subquery {
                deepest_input = deepest_input.max(self.query_depth(subquery));
            } else if let Some(reference) = &relation.cte
                && let Some((_, depth)) = self.cte_depths.iter().rfind(|(name, _)| *name == reference.name)
            {
                deepest_input = deepest_input.max(*depth);
            }
        }

        for expr in query.exprs() {
            let mut deepest_subquery = 0;
            for subquery in expr.subqueries() {
                deepest_subquery = deepest_subquery.max(self.query_depth(subquery));
            }
            if deepest_subquery > 0 {
                deepest_input = deepest_input.max(expr.depth() + deepest_subquery);
            }
        }
        self.cte_depths.truncate(outer_ctes);

        RELATION_LEVELS * operator_depth(query) + deepest_input
    }
}

/// Returns how many joins or set operations of `query` itself may lie above each other, plus one for the query.
fn operator_depth(query: &Query) -> usize {
    if let Some(operation) = &query.set_op {
        return 1 + set_depth(&operation.left).max(set_depth(&operation.right));
    }

    let from_items: usize = query.from.iter().map(count_join_inputs).sum();
    from_items.max(1) + query.filter.as_ref().map_or(0, count_semi_joins)
}

/// Returns the nesting of INTERSECT and EXCEPT. The planner flattens UNIONs.
fn set_depth(operand: &SetTree) -> usize {
    let SetTree::Op(operation) = operand else { return 0 };
    let deepest_operand = set_depth(&operation.left).max(set_depth(&operation.right));
    deepest_operand + usize::from(operation.kind != SetKind::Union)
}

fn count_join_inputs(item: &FromItem) -> usize {
    let FromItem::Join(join) = item else { return 1 };
    count_join_inputs(&join.left) + count_join_inputs(&join.right) + join.on.as_ref().map_or(0, count_semi_joins)
}

/// Counts the subqueries of a condition that may become semi or anti joins.
fn count_semi_joins(condition: &Expr) -> usize {
    match &condition.kind {
        ExprKind::SubLink(_) => 1,
        ExprKind::Bool(BoolOp::And | BoolOp::Not, operands) => operands.iter().map(count_semi_joins).sum(),
        _ => 0,
    }
}
