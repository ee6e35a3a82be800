//! Converts the analysed query tree to query blocks, one for each SELECT level. Each column of each relation gets its
//! own register (a slot for its value at run time), so a column reference need not say which query level it belongs to.
//!
//! Simple views and subqueries are pulled up on the way, and EXISTS and IN become semi joins. Constants are not folded
//! yet, because an unused expression must not raise an error.

mod block;
mod cte;
mod expression;
mod from;
mod pull_up;
mod relation;
mod scope;
mod set_operation;
mod sublink;
mod write;

use catalog::error::{SqlError, SqlResult};
use pg::tree::Query;

use self::{cte::CteScope, scope::QueryScope};
use crate::{
    logical::{ColumnUsage, QueryBlock},
    modify,
    plan::{Branch, ColumnId},
    rewrite,
    state::PlannerState,
    upper,
};

struct Binder<'s, 'a> {
    state: &'s mut PlannerState<'a>,
    /// The query that is being bound.
    level: QueryScope,
    /// The enclosing queries, outermost first.
    outer_levels: Vec<QueryScope>,
    /// The visible WITH queries, the innermost last.
    ctes: Vec<CteScope>,
    /// The work tables of the enclosing recursive WITH queries. Each entry has the WITH query's id in the analysed
    /// tree, and the register (value slot) that identifies its work table.
    work_tables: Vec<(usize, ColumnId)>,
    /// The registers (value slots) of aggregate calls that appear in a subquery but belong to an outer query.
    outer_aggregates: Vec<ColumnId>,
}

/// Binds and plans a statement. The result still needs the `finalize` pass.
pub(crate) fn plan_statement(state: &mut PlannerState, query: &Query) -> SqlResult<Branch> {
    let rows = state.request.wanted_rows;
    let (outer_levels, ctes, work_tables, outer_aggregates) = Default::default();
    let level = QueryScope::new(ColumnId(0), 0);
    Binder { state, level, outer_levels, ctes, work_tables, outer_aggregates }.bind_and_plan(query, rows)
}

impl Binder<'_, '_> {
    fn bind_and_plan(&mut self, query: &Query, rows: Option<f64>) -> SqlResult<Branch> {
        if query.write.is_some() {
            return self.with_ctes(query, |binder| modify::plan(binder, query));
        }
        let block = self.bind_query(query)?;
        self.plan_all_columns(block, rows)
    }

    /// Plans a block with all its columns, for a consumer that wants `rows` rows (`None`: all).
    fn plan_all_columns(&mut self, mut block: QueryBlock, rows: Option<f64>) -> SqlResult<Branch> {
        rewrite::simplify_block(self.state, &mut block)?;
        Ok(Branch { node: upper::plan_query(self.state, &block, rows)?, columns: block.output })
    }

    fn bind_query(&mut self, query: &Query) -> SqlResult<QueryBlock> {
        self.with_ctes(query, |binder| binder.with_level(query, |binder| binder.bind_block(query)))
    }

    /// Runs `work` in a new scope (query level) for the relations of `query`.
    fn with_level<T>(&mut self, query: &Query, work: impl FnOnce(&mut Self) -> SqlResult<T>) -> SqlResult<T> {
        self.state.check_interrupts()?;
        let level = QueryScope::new(self.next_column(), query.relations.len());
        self.outer_levels.push(std::mem::replace(&mut self.level, level));
        let result = work(self);
        self.level = self.outer_levels.pop().ok_or_else(no_such_level)?;
        result
    }

    fn level_at(&mut self, levels_up: usize) -> SqlResult<&mut QueryScope> {
        [&mut self.level].into_iter().chain(self.outer_levels.iter_mut().rev()).nth(levels_up).ok_or_else(no_such_level)
    }

    /// Returns the id that the next new register (value slot) will get.
    fn next_column(&self) -> ColumnId {
        ColumnId(self.state.columns.len() as u32)
    }

    fn usage(&self) -> ColumnUsage<'_> {
        ColumnUsage::new(&self.state.estimator)
    }
}

fn no_such_level() -> SqlError {
    SqlError::internal("an expression reads a query level that does not exist")
}
