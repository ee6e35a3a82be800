//! Merges a simple subquery into the query that reads it (PostgreSQL's `pull_up_simple_subquery`).
//!
//! The subquery's FROM items become FROM items of the outer query, and references to its output columns are replaced by
//! their expressions.

use pg::tree::Expr;

use super::{Binder, from::OuterJoinContext};
use crate::{
    expression::{Assignments, can_inline, propagates_null, returns_set, substitute},
    join::JoinTree,
    logical::{DerivedTable, QueryBlock, items_of, tree_columns, with_placeholders},
    plan::ColumnId,
};

impl Binder<'_, '_> {
    /// Binds a subquery in FROM, pulling it up if possible. Returns its join tree and the expressions of its columns.
    /// `is_locked` means that a locking clause of the outer query covers it.
    pub(super) fn bind_subquery(
        &mut self,
        block: QueryBlock,
        alias: &str,
        position: OuterJoinContext,
        is_locked: bool,
    ) -> (JoinTree, Vec<Expr>) {
        let mut values = self.column_exprs(&block.output);
        if !self.is_simple_subquery(&block, is_locked) || !self.keeps_lateral_refs_valid(&block, position) {
            let tree = self.add_derived_relation(DerivedTable::Block(block));
            return (self.with_target(tree, alias), values);
        }

        // On the nullable side of an outer join, a pulled-up expression must still be NULL where the join finds no
        // match.
        let nullable_columns = if position.is_nullable { tree_columns(&block.tree) } else { Default::default() };
        let is_movable =
            |expr: &Expr| !position.is_nullable || propagates_null(expr, &|column| nullable_columns.contains(&column));
        let (movable, placeholders): (Assignments, Assignments) =
            block.projection.into_iter().partition(|(_, expr)| is_movable(expr));
        for value in &mut values {
            substitute(value, &movable);
        }

        self.level.row_marks.extend(block.row_marks);
        (with_placeholders(self.with_target(block.tree, alias), placeholders), values)
    }

    fn is_simple_subquery(&self, block: &QueryBlock, is_locked: bool) -> bool {
        block.is_plain()
            && !block.is_barrier
            && (is_locked || block.row_marks.is_empty())
            && block.projection.iter().all(|(_, expr)| !returns_set(expr) && can_inline(expr))
            && !self.usage().assignments(&block.projection).exprs(items_of(&block.tree).1).is_volatile
    }

    /// Returns whether the block's LATERAL references would stay valid after it is pulled up.
    fn keeps_lateral_refs_valid(&self, block: &QueryBlock, position: OuterJoinContext) -> bool {
        let is_lateral = |column: &ColumnId| *column >= self.level.start;
        let (items, conditions) = items_of(&block.tree);
        let mut usage = self.usage();
        usage.trees(items);
        if position.is_nullable {
            usage.assignments(&block.projection);
        }
        if usage.outer_columns().iter().any(is_lateral) {
            return false;
        }

        let outer = usage.assignments(&block.projection).exprs(conditions).outer_columns();
        outer.into_iter().filter(is_lateral).all(|column| column >= position.reach)
    }
}
