//! Plans the subqueries in FROM that were not pulled up, on behalf of the join search.

use std::rc::Rc;

use catalog::error::{SqlError, SqlResult};
use pg::{eval::as_column, tree::Expr};

use super::{goal::OrderRequirement, plan_block, set_operation::plan_set, stream::common_prefix_length};
use crate::{
    access::{Path, PathGoal},
    expression::Columns,
    join::JoinHost,
    logical::{DerivedPath, DerivedTable},
    plan::SortKey,
    state::PlannerState,
};

impl JoinHost for PlannerState<'_> {
    fn plan_subquery(&mut self, id: usize, conditions: Vec<Expr>, _: &Columns, goal: &PathGoal) -> SqlResult<Path> {
        let is_same = |cached_goal: &PathGoal| {
            (&cached_goal.order, cached_goal.can_hash, cached_goal.rows) == (&goal.order, goal.can_hash, goal.rows)
        };
        let mut same_id = self.derived_paths.iter().filter(|candidate| candidate.id == id);
        if let Some(cached) = same_id.find(|candidate| candidate.conditions == conditions && is_same(&candidate.goal)) {
            return Ok(cached.path.clone());
        }

        let derived = Rc::clone(&self.derived[id]);
        let keys = goal.order.iter().map_while(|(expr, order)| {
            let column = as_column(expr).filter(|column| derived.columns().contains(column))?;
            Some(SortKey { column, order: order.clone() })
        });
        let order: Vec<SortKey> = keys.collect();
        let rows = goal.rows.filter(|_| !order.is_empty() || goal.order.is_empty());
        let demand = OrderRequirement { order, can_hash: goal.can_hash, rows };

        let stream = match &*derived {
            DerivedTable::Block(block) => plan_block(self, block, conditions.clone(), &demand)?,
            DerivedTable::Set(set) => plan_set(self, set, conditions.clone(), &demand)?,
            _ => return Err(SqlError::internal("a subquery is planned before it is simplified")),
        };

        let path = Path { presorted: common_prefix_length(&stream.order, &demand.order), node: stream.node };
        self.derived_paths.push(DerivedPath { id, conditions, goal: goal.clone(), path: path.clone() });
        Ok(path)
    }
}
