//! The columnar engine's binder: translates an analysed query block to a DataFusion logical plan.
//!
//! The crate `pg` has already resolved every name, type and cast, so nothing is coerced here. An expression becomes a
//! native DataFusion expression if Arrow gives PostgreSQL's result for it. Otherwise it becomes a function that is
//! interpreted row by row. Unsupported constructs fail with 0A000.
//!
//! | file | |
//! | --- | --- |
//! | `encoding` | the representation of an expression's values in an Arrow column |
//! | `from` | FROM |
//! | `expr`, `compare` | expressions; comparisons, order and equality |
//! | `interpreter` | expressions that `pg::eval` computes |
//! | `function` | our functions in DataFusion's expressions |
//! | `wire` | the encoding of those functions for other nodes |
//! | `subquery` | subqueries in expressions, as joins |
//! | `group`, `window`, `sets` | GROUP BY, windows, set operations, DISTINCT |

mod compare;
mod encoding;
mod expr;
mod from;
mod function;
mod group;
mod interpreter;
mod sets;
mod subquery;
mod window;
pub mod wire;

use std::{collections::HashMap, sync::Arc};

use catalog::{
    error::{SqlError, SqlResult},
    types::ColumnType,
};
use datafusion::{
    common::Column,
    logical_expr::{Expr as Df, LogicalPlan, LogicalPlanBuilder, SortExpr},
};
use pg::{
    SessionSnapshot, Value,
    tree::{Expr, ExprKind, Query, SortGroup},
};
use planner::plan::ColumnarBlock;

use self::encoding::BoundExpr;
pub use self::function::{call_text, is_key_encoder, key_operand, may_fail, placeholder, row_cost, with_lease};
use crate::failure::from_datafusion;

/// A query block translated to a DataFusion logical plan by [`bind`].
pub struct BoundBlock {
    /// The logical plan, not yet optimised.
    pub plan: LogicalPlan,
    /// The types of the plan's output columns.
    pub column_types: Vec<ColumnType>,
    /// Whether the plan may call a stable function, and so is valid for one statement only.
    pub reads_settings: bool,
}

/// Translates a query block to a logical plan, with `arguments` substituted for its parameters. A missing argument
/// counts as NULL.
pub fn bind(
    block: &ColumnarBlock,
    arguments: &[Value],
    session_snapshot: &Arc<SessionSnapshot>,
) -> SqlResult<BoundBlock> {
    let mut query = block.query.clone();
    let mut argument_bytes = 0;
    pg::tree::visit_exprs(&query, &mut |expr| {
        if let ExprKind::Param(number) = expr.kind {
            argument_bytes += arguments.get(number - 1).map_or(0, pg::eval::value_bytes);
        }
    });
    memory::check_room(argument_bytes)?;

    query.each_expr_mut(0, &mut |expr, _| {
        expr.each_mut(0, &mut |expr, _| {
            if let ExprKind::Param(number) = expr.kind {
                expr.kind = ExprKind::Const(arguments.get(number - 1).cloned().unwrap_or(Value::Null));
            }
            false
        });
    });

    let mut binder = Binder {
        block,
        session_snapshot,
        levels: Default::default(),
        name_counts: Default::default(),
        case_operands: Default::default(),
        subquery_columns: Default::default(),
        reads_settings: false,
        constant_bytes: 0,
        shared_queries: from::shared_queries(&query),
    };

    let BoundQuery { plan, columns } = binder.bind_query(&query)?;
    let (plan, columns) = binder.add_projection(plan.into(), columns)?;
    let column_types = columns.iter().map(|column| column.form).collect();
    Ok(BoundBlock { plan: plan.build().map_err(from_datafusion)?, column_types, reads_settings: binder.reads_settings })
}

/// Returns the error (0A000) for a construct that the binder does not support.
fn unsupported_error(description: impl std::fmt::Display) -> SqlError {
    SqlError::unsupported(format!("{description} over columns"))
}

/// The state for translating one query block to a DataFusion logical plan.
struct Binder<'a> {
    block: &'a ColumnarBlock,
    session_snapshot: &'a Arc<SessionSnapshot>,
    /// The enclosing queries of the expression being bound, innermost last.
    levels: Vec<QueryScope>,
    /// How often each base name was used. Column names must be unique in a plan, or DataFusion would confuse them.
    name_counts: HashMap<String, usize>,
    /// The operands `x` of the `CASE x WHEN …` expressions that enclose the expression being bound.
    case_operands: Vec<BoundExpr>,
    /// The output columns of the subquery whose ANY or ALL test is being bound.
    subquery_columns: Vec<BoundExpr>,
    /// Whether an expression bound so far may depend on session settings; see [`BoundBlock::reads_settings`].
    reads_settings: bool,
    /// The heap bytes of the constants so far, which DataFusion may copy into each row.
    constant_bytes: usize,
    /// The WITH queries that are computed once for all their references.
    shared_queries: Vec<from::SharedQuery>,
}

/// The scope of one query level: the columns that its expressions can read.
#[derive(Default)]
struct QueryScope {
    /// The columns of each relation of FROM.
    relations: Vec<Vec<BoundExpr>>,
    /// Expressions that plan nodes below have already computed: group keys, aggregates, window functions.
    computed_exprs: Vec<(Expr, BoundExpr)>,
    /// Whether GROUP BY has been applied. Expressions can then read only the group keys and aggregates in
    /// `computed_exprs`.
    grouped: bool,
    /// Whether the expression being bound may read the row of the query directly around this one.
    may_read_outer_row: bool,
    /// Whether this query's groups are the right input of a left join, which has NULLs in place of an empty group.
    is_left_joined: bool,
    /// The correlated subqueries in the expressions that have been bound, but are not yet a part of the plan.
    pending_joins: Vec<subquery::PendingJoin>,
}

/// Returns a column name without the `#n` suffix that [`Binder::unique_name`] adds. Names that start with `__` are
/// left to DataFusion.
fn base_name(name: &str) -> &str {
    name.split('#').next().filter(|stem| !stem.is_empty() && !stem.starts_with("__")).unwrap_or("value")
}

/// A bound query or subquery: its DataFusion plan, and an expression for each output column.
struct BoundQuery {
    plan: LogicalPlan,
    columns: Vec<BoundExpr>,
}

impl Binder<'_> {
    /// Makes the query's catalog the thread's current one, so that its functions and types can be looked up by OID.
    fn install_catalog(&self) {
        pg::catalog::set_current(Some(Arc::clone(&self.block.names)));
    }

    /// Returns a column name that is unique in the plan: `k`, then `k#2` and so on.
    fn unique_name(&mut self, like: &str) -> String {
        let count = self.name_counts.entry(like.to_owned()).or_default();
        *count += 1;
        if *count == 1 { like.to_owned() } else { format!("{like}#{count}") }
    }

    /// Returns a unique column name derived from `expr`, to keep EXPLAIN readable.
    fn name_for(&mut self, expr: &Df) -> String {
        let like = match expr {
            Df::Column(column) => &column.name,
            Df::ScalarFunction(call) => call.func.name(),
            Df::Cast(cast) => return self.name_for(&cast.expr),
            _ => "",
        };
        self.unique_name(base_name(like))
    }

    fn level(&mut self) -> &mut QueryScope {
        if self.levels.is_empty() {
            self.levels.push(QueryScope::default());
        }
        let last = self.levels.len() - 1;
        &mut self.levels[last]
    }

    /// Projects `plan` to `exprs`, each under a unique name. Returns the new plan and its columns.
    fn add_projection(
        &mut self,
        plan: LogicalPlanBuilder,
        exprs: Vec<BoundExpr>,
    ) -> SqlResult<(LogicalPlanBuilder, Vec<BoundExpr>)> {
        let mut aliased = Vec::with_capacity(exprs.len());
        let mut columns = Vec::with_capacity(exprs.len());
        for encoded in exprs {
            let name = self.name_for(&encoded.expr);
            columns.push(BoundExpr { expr: column(&name), form: encoded.form });
            aliased.push(encoded.expr.alias(name));
        }

        // A projection without columns would lose its rows, so add a dummy column.
        if aliased.is_empty() {
            let name = self.unique_name("row");
            aliased.push(datafusion::logical_expr::lit(true).alias(name));
        }
        Ok((project(plan, aliased)?, columns))
    }

    fn bind_query(&mut self, query: &Query) -> SqlResult<BoundQuery> {
        self.with_level(QueryScope::default(), |binder| binder.bind_clauses(query))
    }

    fn with_level<T>(&mut self, level: QueryScope, bind: impl FnOnce(&mut Self) -> SqlResult<T>) -> SqlResult<T> {
        self.levels.push(level);
        let bound = bind(self);
        self.levels.pop();
        bound
    }

    fn bind_clauses(&mut self, query: &Query) -> SqlResult<BoundQuery> {
        check_clauses(query)?;

        let mut plan = match &query.set_op {
            Some(op) => self.bind_set_query(query, op)?,
            None => self.bind_from(query)?,
        };
        plan = self.add_conditions(plan, &query.filter)?;

        if query.grouping.is_grouped {
            plan = self.bind_grouping(query, plan, Vec::new())?;
        }
        plan = self.add_conditions(plan, &query.grouping.having)?;

        let plan = self.bind_windows(query, plan)?;
        let targets =
            query.targets.iter().map(|target| self.bind_scalar(&target.expr)).collect::<SqlResult<Vec<_>>>()?;
        let plan = self.join_subqueries(plan)?;
        let (mut plan, mut columns) = self.add_projection(plan, targets)?;

        if query.distinct_clause.is_on {
            (plan, columns) = self.bind_distinct_on(query, plan, columns)?;
        } else if !query.distinct_clause.keys.is_empty() {
            let is_key = |at| query.distinct_clause.keys.iter().any(|item| item.target == at);
            (plan, columns) = self.group_by_columns(plan, columns, is_key, Vec::new())?;
        }

        plan = self.add_sort(query, plan, &columns)?;
        let skip = constant_limit(query.limit_clause.offset.as_ref())?;
        let fetch = constant_limit(query.limit_clause.count.as_ref())?;
        if skip.is_some() || fetch.is_some() {
            plan = plan.limit(skip.unwrap_or(0), fetch).map_err(from_datafusion)?;
        }

        let columns = Vec::from_iter(
            query.targets.iter().zip(columns).filter(|(target, _)| !target.junk).map(|(_, column)| column),
        );
        // Drop the columns that were only needed for sorting. The projection preserves the order.
        let plan = project(plan, columns.iter().map(|column| column.expr.clone()).collect())?;
        Ok(BoundQuery { plan: plan.build().map_err(from_datafusion)?, columns })
    }

    /// Adds the sort for the query's ORDER BY to `plan`, if it has one.
    fn add_sort(
        &mut self,
        query: &Query,
        plan: LogicalPlanBuilder,
        columns: &[BoundExpr],
    ) -> SqlResult<LogicalPlanBuilder> {
        if query.sort.is_empty() {
            return Ok(plan);
        }

        let keys = query.sort.iter().map(|item| self.sort_key(query, item, &columns[item.target]));
        plan.sort(keys.collect::<SqlResult<Vec<_>>>()?).map_err(from_datafusion)
    }

    /// Returns the sort key for an item of `query`, whose target has been bound to `value`.
    fn sort_key(&mut self, query: &Query, item: &SortGroup, value: &BoundExpr) -> SqlResult<SortExpr> {
        let descends =
            pg::tree::descends(item.operator).ok_or_else(|| unsupported_error("an order by this operator"))?;

        let mut value = value.clone();
        let target = &query.targets[item.target].expr;
        if let Some(collator) = pg::collation::Collator::of_item(item) {
            self.install_catalog();
            let texts = pg::eval::column(pg::eval::ColumnId(0), target.ty, target.typmod);
            value = self.interpret_over(collator.key_of(texts), vec![value])?;
        }
        Ok(SortExpr::new(value.key()?, !descends, item.nulls_first))
    }
}

/// Adds a projection to `plan`. DataFusion's builder searches the whole plan for the qualifier of each column, so it is
/// used only where columns have one: directly above a scan.
fn project(plan: LogicalPlanBuilder, exprs: Vec<Df>) -> SqlResult<LogicalPlanBuilder> {
    if plan.schema().iter().any(|(qualifier, _)| qualifier.is_some()) {
        return plan.project(exprs).map_err(from_datafusion);
    }

    let input = Arc::new(plan.build().map_err(from_datafusion)?);
    let projection = datafusion::logical_expr::Projection::try_new(exprs, input).map_err(from_datafusion)?;
    Ok(LogicalPlan::Projection(projection).into())
}

/// Fails with 0A000 if `query` has a clause that the engine lacks.
fn check_clauses(query: &Query) -> SqlResult<()> {
    if query.limit_clause.with_ties || !query.grouping.sets.is_empty() || query.has_target_srfs() {
        return Err(unsupported_error("WITH TIES, a grouping set or a set-returning function"));
    }
    if pg::collation::merges_texts(query) {
        return Err(unsupported_error("grouping under a nondeterministic collation"));
    }
    Ok(())
}

/// Returns the value of a constant LIMIT or OFFSET; `None` if it is NULL or absent.
fn constant_limit(expr: Option<&Expr>) -> SqlResult<Option<usize>> {
    match expr.map(Expr::as_const) {
        None | Some(Some(Value::Null)) => Ok(None),
        Some(value) => value
            .and_then(|value| usize::try_from(value.as_i64()?).ok())
            .map(Some)
            .ok_or_else(|| unsupported_error("such a LIMIT")),
    }
}

fn column(name: &str) -> Df {
    Df::Column(Column::new_unqualified(name))
}
