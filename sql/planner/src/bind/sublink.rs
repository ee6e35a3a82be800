//! Binds subqueries in expressions. EXISTS, NOT EXISTS and IN at the top level of a condition become semi or anti
//! joins, by the rules of PostgreSQL's `pull_up_sublinks`. All other subqueries become subplans.

use catalog::error::SqlResult;
use pg::{
    eval, oid,
    tree::{self, BoolOp, Expr, ExprKind, SubLinkKind},
};

use super::{Binder, from::OuterJoinContext};
use crate::{
    cost::SubplanSummary,
    expression::{Assignments, Columns, as_subplan, returns_set, substitute},
    join::JoinTree,
    logical::{QueryBlock, SubLink, SubQuery, inner_join, into_items, items_of, outer_join, tree_columns},
    plan::{ColumnId, JoinType, SubplanId},
    rewrite,
};

impl Binder<'_, '_> {
    /// Binds the conjuncts `sources` of a WHERE or inner-join ON clause, and adds them to the join tree `tree`. EXISTS
    /// and IN conjuncts become semi or anti joins where possible.
    pub(super) fn bind_conditions<'e>(
        &mut self,
        tree: JoinTree,
        sources: impl Iterator<Item = &'e Expr>,
    ) -> SqlResult<JoinTree> {
        let (mut items, mut conditions) = into_items(tree);
        for source in sources {
            let Some((link, join_type)) = join_candidate(source) else {
                conditions.push(self.bind_expr(source)?);
                continue;
            };

            let subquery = self.bind_sublink_query(link)?;
            let left: Columns = items.iter().flat_map(tree_columns).collect();
            if self.can_pull_up_sublink(&subquery, &left) {
                let (right, mut on) = self.pull_up_sublink(subquery, &left);
                if join_type == JoinType::Semi {
                    // Move the conditions that read only the left side out of the join, so that they are tested once
                    // per left row.
                    let columns = tree_columns(&right);
                    conditions.extend(on.extract_if(.., |part| {
                        link.test.is_none() && self.state.estimator.columns(part).is_disjoint(&columns)
                    }));
                }
                items = vec![outer_join(join_type, inner_join(items, Vec::new()), right, on)];
                continue;
            }

            let value = eval::subplan(self.add_sublink(subquery), oid::BOOL, -1);
            conditions.push(match join_type {
                JoinType::Anti => Expr::new(ExprKind::Bool(BoolOp::Not, vec![value]), oid::BOOL),
                _ => value,
            });
        }
        Ok(inner_join(items, conditions))
    }

    /// Returns whether an EXISTS or IN subquery can become a semi or anti join. Its references to the enclosing query
    /// must all end up in the join condition, and may read only the join's left side, whose columns are `left`.
    fn can_pull_up_sublink(&self, SubQuery { block, test, .. }: &SubQuery, left: &Columns) -> bool {
        let (items, conditions) = items_of(&block.tree);
        let mut right = self.usage();
        let mut on = self.usage();
        match test {
            Some(test) => (right.block(block), on.exprs([test])),
            None if block.is_plain() && block.output.is_empty() && block.row_marks.is_empty() => {
                (right.trees(items), on.exprs(conditions))
            }
            None => return false,
        };

        let mut read = on.read.difference(&right.assigned);
        right.outer_columns().iter().all(|column| *column < self.level.start)
            && read.all(|column| *column < self.level.start || left.contains(column))
            && on.reads_any(left)
            && !on.is_volatile
    }

    /// Converts an EXISTS or IN subquery into the right side and the join conditions of a semi or anti join.
    fn pull_up_sublink(&mut self, SubQuery { mut block, test, .. }: SubQuery, left: &Columns) -> (JoinTree, Vec<Expr>) {
        let Some(mut test) = test else {
            let conditions = self.take_lateral_conditions(&mut block.tree, left);
            for condition in &conditions {
                self.reparent_sublinks(condition);
            }
            return (block.tree, conditions);
        };

        let output = block.output.clone();
        let position = OuterJoinContext { is_nullable: false, reach: self.next_column() };
        let (tree, values) = self.bind_subquery(block, "any_subquery", position, false);
        substitute(&mut test, &output.into_iter().zip(values).collect::<Assignments>());
        (tree, vec![test])
    }

    /// Makes the current query the parent of the subqueries inside `condition`, after `condition` was pulled up into it
    /// from a nested query.
    fn reparent_sublinks(&mut self, condition: &Expr) {
        condition.find(0, &mut |part, _| {
            if let SubLink::Unplanned(subquery) = &mut self.state.sublinks[as_subplan(part)?.index()] {
                subquery.level_start = subquery.level_start.min(self.level.start);
            }
            None::<()>
        });
    }

    /// Binds a subquery in an expression, and returns an expression that runs it as a subplan.
    pub(super) fn bind_sublink(&mut self, link: &tree::SubLink, source: &Expr) -> SqlResult<Expr> {
        let SubLinkKind::Multi { id: number, column } = link.kind else {
            let subquery = self.bind_sublink_query(link)?;
            return Ok(eval::subplan(self.add_sublink(subquery), source.ty, source.typmod));
        };

        let id = match self.level.row_subqueries.get(&number) {
            Some(id) => *id,
            None => {
                let row = self.level.relations.iter().take(1).flat_map(|relation| &relation.columns);
                let updated_row = row.filter_map(|(_, value)| eval::as_column(value)).collect();
                let subquery = SubQuery { updated_row, ..self.bind_sublink_query(link)? };
                self.add_sublink(subquery)
            }
        };
        self.level.row_subqueries.insert(number, id);

        let field = ExprKind::FieldSelect(Box::new(eval::subplan(id, oid::RECORD, -1)), column);
        Ok(Expr { kind: field, ..*source })
    }

    fn bind_sublink_query(&mut self, link: &tree::SubLink) -> SqlResult<SubQuery> {
        let mut block = self.bind_query(&link.query)?;
        if link.kind == SubLinkKind::Exists && self.can_simplify_exists(&mut block)? {
            block = QueryBlock::new(block.tree, Vec::new());
        }
        let test = link.test.as_ref().map(|test| self.bind_test_expr(test, &block.output)).transpose()?;

        // A parent query without FROM has no rows of its own, as in `SELECT (SELECT (SELECT t.a)) FROM t`. The subquery
        // then runs once per row of the queries further out, so their columns count as the parent's.
        let has_level_rows = !self.level.relations.is_empty();
        let level_start = if has_level_rows { self.level.start } else { ColumnId(0) };
        Ok(SubQuery { kind: link.kind, block, test, level_start, has_level_rows, updated_row: Vec::new() })
    }

    /// Returns whether EXISTS over `block` depends only on its FROM and WHERE, so that the other clauses can be dropped
    /// (PostgreSQL's `simplify_EXISTS_query`).
    fn can_simplify_exists(&mut self, block: &mut QueryBlock) -> SqlResult<bool> {
        let aggregates = block.grouping.as_ref().is_some_and(|grouping| {
            grouping.keys.is_empty()
                || !grouping.calls.is_empty()
                || !grouping.having.is_empty()
                || grouping.sets.is_some()
        });
        let has_sets = block.row_assignments().flatten().any(|(_, expr)| returns_set(expr));
        if aggregates
            || has_sets
            || !block.windows.is_empty()
            || !block.row_marks.is_empty()
            || block.limit.offset.is_some()
        {
            return Ok(false);
        }

        let Some(count) = &mut block.limit.count else { return Ok(true) };
        rewrite::fold(self.state, count)?;
        Ok(count.as_const().is_some_and(|count| count.as_i64().is_none_or(|count| count > 0)))
    }

    fn add_sublink(&mut self, subquery: SubQuery) -> SubplanId {
        let id = SubplanId(self.state.sublinks.len() as u32);
        let mut usage = self.usage();
        usage.block(&subquery.block).exprs(&subquery.test);
        let summary = SubplanSummary { columns: usage.outer_columns(), is_volatile: usage.is_volatile, cost: 0.0 };
        self.state.estimator.add_subplan(id, summary);
        self.state.sublinks.push(SubLink::Unplanned(subquery));
        id
    }
}

fn join_candidate(condition: &Expr) -> Option<(&tree::SubLink, JoinType)> {
    match &condition.kind {
        ExprKind::SubLink(link) if matches!(link.kind, SubLinkKind::Exists | SubLinkKind::Any) => {
            Some((link, JoinType::Semi))
        }
        ExprKind::Bool(BoolOp::Not, operands) => match &operands.first()?.kind {
            ExprKind::SubLink(link) if link.kind == SubLinkKind::Exists => Some((link, JoinType::Anti)),
            _ => None,
        },
        _ => None,
    }
}
