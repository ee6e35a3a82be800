//! Binds and plans the parts of INSERT, UPDATE, DELETE and MERGE: their source rows, and clauses such as RETURNING.

use std::collections::BTreeMap;

use catalog::error::{SqlError, SqlResult};
use pg::tree::{Expr, Query};

use super::{Binder, scope::RelationScope};
use crate::{
    access::PathGoal,
    expression::Columns,
    logical::{reduce_outer_joins, table_columns},
    plan::Branch,
    rewrite,
    source::{FoldedClause, PRESENCE, QueryPlanner, WriteSource},
    state::PlannerState,
    upper,
};

impl<'a> QueryPlanner<'a> for Binder<'_, 'a> {
    fn state(&mut self) -> &mut PlannerState<'a> {
        self.state
    }

    fn plan_rows(&mut self, query: &Query) -> SqlResult<Branch> {
        let block = self.with_level(query, |binder| binder.bind_block(query))?;
        self.plan_all_columns(block, None)
    }

    fn plan_source(&mut self, query: &Query, target: usize) -> SqlResult<WriteSource> {
        let (tree, targets, table) = self.with_level(query, |binder| {
            let tree = binder.bind_join_tree(query)?;
            let targets = binder.folded_targets(query)?;
            Ok((tree, targets, binder.level.relations.get_mut(target).and_then(|relation| relation.table.take())))
        })?;
        let table = table.ok_or_else(|| SqlError::unsupported("a change of a system table"))?;

        let locked: Columns = table_columns(&table).collect();
        let needed = &self.usage().exprs(&targets).read | &locked;
        let tree = reduce_outer_joins(rewrite::simplify_tree(self.state, tree, &mut needed.clone())?);
        let (path, recheck) = upper::plan_joins(self.state, tree, needed, PathGoal::default(), locked)?;
        Ok(WriteSource { node: path.node, targets, table, recheck })
    }

    fn plan_clause(&mut self, clause: &Query, rows: Vec<BTreeMap<i16, Expr>>) -> SqlResult<FoldedClause> {
        self.with_level(clause, |binder| {
            // The columns in `rows` were allocated before this clause's scope began, so their low ids would look like
            // references to an outer query. Let the scope start at id 0 instead.
            binder.level.start = crate::plan::ColumnId(0);
            binder.level.relations.clear();
            for (relation, row) in clause.relations.iter().zip(rows) {
                let mut scope = RelationScope::new(relation, row);
                scope.presence = scope.column(PRESENCE).cloned();
                scope.virtual_columns = binder.state.virtual_columns(relation.oid)?;
                binder.level.relations.push(scope);
            }

            let targets = binder.folded_targets(clause)?;
            let mut filter = binder.bind_optional(&clause.filter)?;
            if let Some(filter) = &mut filter {
                rewrite::fold(binder.state, filter)?;
            }
            Ok(FoldedClause { filter, targets })
        })
    }
}

impl Binder<'_, '_> {
    fn folded_targets(&mut self, query: &Query) -> SqlResult<Vec<Expr>> {
        let mut targets = self.bind_exprs(query.targets.iter().map(|target| &target.expr))?;
        targets.iter_mut().try_for_each(|target| rewrite::fold(self.state, target))?;
        Ok(targets)
    }
}
