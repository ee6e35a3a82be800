//! Binds FROM and WHERE.

use catalog::error::SqlResult;
use pg::tree::{Expr, FromItem, Join, JoinKind, Query};

use super::Binder;
use crate::{
    expression::{Columns, conjuncts},
    join::JoinTree,
    logical::{inner_join, outer_join, tree_columns},
    plan::{ColumnId, JoinType},
};

/// The position of a FROM item relative to the outer joins of its query.
#[derive(Clone, Copy)]
pub(super) struct OuterJoinContext {
    /// Whether an outer join can make the item's columns NULL.
    pub is_nullable: bool,
    /// Column ids below this one belong to FROM items outside the enclosing outer join. A LATERAL subquery whose
    /// conditions read such a column of this query cannot be pulled up.
    pub reach: ColumnId,
}

impl Binder<'_, '_> {
    pub(super) fn bind_join_tree(&mut self, query: &Query) -> SqlResult<JoinTree> {
        let position = OuterJoinContext { is_nullable: false, reach: self.level.start };
        let items =
            query.from.iter().map(|item| self.bind_from_item(query, item, position)).collect::<SqlResult<Vec<_>>>()?;
        self.bind_conditions(inner_join(items, Vec::new()), query.filter.iter().flat_map(conjuncts))
    }

    fn bind_from_item(&mut self, query: &Query, item: &FromItem, position: OuterJoinContext) -> SqlResult<JoinTree> {
        let join = match item {
            FromItem::Relation(at) => return self.bind_relation(query, *at, position),
            FromItem::Join(join) if join.kind == JoinKind::Inner => join,
            FromItem::Join(join) => return self.bind_outer_join(query, join, position.is_nullable),
        };
        let left = self.bind_from_item(query, &join.left, position)?;
        let right = self.bind_from_item(query, &join.right, position)?;
        self.bind_conditions(inner_join([left, right], Vec::new()), join.on.iter().flat_map(conjuncts))
    }

    fn bind_outer_join(&mut self, query: &Query, join: &Join, is_nullable: bool) -> SqlResult<JoinTree> {
        let start = self.next_column();
        let position = OuterJoinContext { is_nullable: is_nullable || join.kind != JoinKind::Left, reach: start };
        let left = self.bind_from_item(query, &join.left, position)?;

        let reach = if matches!(join.right, FromItem::Relation(_)) { start } else { self.next_column() };
        let position = OuterJoinContext { is_nullable: is_nullable || join.kind != JoinKind::Right, reach };
        let mut right = self.bind_from_item(query, &join.right, position)?;

        let mut conditions = self.take_lateral_conditions(&mut right, &tree_columns(&left));
        conditions.extend(self.bind_optional(&join.on)?);
        Ok(match join.kind {
            JoinKind::Right => outer_join(JoinType::Left, right, left, conditions),
            JoinKind::Full => outer_join(JoinType::Full, left, right, conditions),
            _ => outer_join(JoinType::Left, left, right, conditions),
        })
    }

    /// Removes from `right` the conditions that read the join's `left` side, and returns them.
    pub(super) fn take_lateral_conditions(&self, right: &mut JoinTree, left: &Columns) -> Vec<Expr> {
        match right {
            JoinTree::Project { input, .. } => self.take_lateral_conditions(input, left),
            JoinTree::Inner { conditions, .. } => {
                conditions.extract_if(.., |condition| self.usage().exprs([&*condition]).reads_any(left)).collect()
            }
            _ => Vec::new(),
        }
    }
}
