//! Runs a plan in steps, so that the results of early steps can reduce the later ones.
//!
//! These parts of a plan run first, and the gateway keeps their results:
//!
//! | part | use of its result |
//! | --- | --- |
//! | a scalar subquery that reads no outer row | a constant |
//! | a WITH query that aggregates and has several references | it is computed once |
//! | the smaller input of a join, if it has few of the other input's keys | join filters for the other input's scans |
//!
//! Each step is planned when the sizes of the earlier results are known, and is distributed if it is large. So a filter
//! reaches a scan on any node as a part of the plan, and no task waits for another's filter. If a result does not fit into
//! memory, its part stays in the plan.

use std::sync::Arc;

use arrow::{
    array::{AsArray, RecordBatch},
    compute::cast,
    datatypes::{DataType, Int64Type},
};
use datafusion::{
    common::{
        Result, ScalarValue,
        tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion},
    },
    logical_expr::{Expr, Join, LogicalPlan, Projection, expr_rewriter::NamePreserver},
};
use futures::{FutureExt, TryStreamExt, future::BoxFuture};

use crate::{
    binder,
    estimate::Estimate,
    failure::{external, several_rows},
    memory_pool::batch_bytes,
    optimizer::{join_filters, join_order},
    repeat_check::check_repeats,
    scan::join_filter::JoinFilter,
    state,
    step::{Purpose, StepRunner},
    subplan::{Step, Subplan, SubplanResult, SubplanSource},
};

/// The most rows of a step's result that the gateway keeps.
const MOST_ROWS: f64 = 2e6;
/// A scan gets join filters if it reads at least this many rows. A smaller one does not repay a further step.
const LEAST_FILTERED_ROWS: f64 = 50_000.0;

/// Runs the early steps of one plan.
pub struct EarlySteps<'a> {
    runner: &'a StepRunner,
    /// Whether steps are only planned, and their results estimated.
    is_dry_run: bool,
    /// The WITH queries so far, each with its result if that fits into memory.
    shared: Vec<(Arc<LogicalPlan>, Option<Arc<SubplanResult>>)>,
    /// The scalar subqueries so far, each with its value and its plan.
    pub subqueries: Vec<(Expr, Expr, Step)>,
}

impl<'a> EarlySteps<'a> {
    /// Creates the state for one plan. In a dry run, no rows are read.
    pub fn new(runner: &'a StepRunner, is_dry_run: bool) -> Self {
        EarlySteps { runner, is_dry_run, shared: Vec::new(), subqueries: Vec::new() }
    }

    /// Runs the early steps of `plan`, and returns the rest of it, which has the same result.
    pub fn reduce(&mut self, plan: LogicalPlan) -> BoxFuture<'_, Result<LogicalPlan>> {
        async move {
            let plan = self.run_subqueries(plan).await?;
            if let Some(Subplan { schema, source: SubplanSource::Shared(source) }) = Subplan::of(&plan) {
                if let Some(result) = self.run_shared(source).await? {
                    return Ok(Subplan::plan(schema, SubplanSource::Result(result)));
                }
                let input = self.reduce(LogicalPlan::clone(source)).await?;
                let columns = input.schema().columns().into_iter().zip(schema.fields());
                let renamed = columns.map(|(column, field)| Expr::Column(column).alias(field.name())).collect();
                return Projection::try_new(renamed, Arc::new(input)).map(LogicalPlan::Projection);
            }

            // Join filters from above may have changed which input is the smaller.
            let plan = match join_order::put_smaller_input_left(plan)?.data {
                LogicalPlan::Join(join) => return self.reduce_join(join).await.map(LogicalPlan::Join),
                other => other,
            };

            let mut inputs = Vec::new();
            for input in plan.inputs() {
                inputs.push(self.reduce(input.clone()).await?);
            }

            let mut inputs = inputs.into_iter();
            plan.map_children(|input| Ok(Transformed::yes(inputs.next().unwrap_or(input)))).data()
        }
        .boxed()
    }

    async fn reduce_join(&mut self, join: Join) -> Result<Join> {
        let mut left = self.reduce(LogicalPlan::clone(&join.left)).await?;
        let mut right = LogicalPlan::clone(&join.right);

        let estimate = Estimate::of(&left).unwrap_or_default();
        let least_rows = self.runner.threshold(LEAST_FILTERED_ROWS);
        let estimated = |key: &Expr| Arc::new(JoinFilter::estimated(estimate.distinct(key) as u64));
        let mut keys = join_filters::filterable_keys(&join);
        keys.retain(|(key, at)| {
            join_filters::attach(right.clone(), *at, &estimated(key), least_rows).is_ok_and(|plan| plan.transformed)
        });

        let result = match Subplan::of(&left) {
            _ if keys.is_empty() => None,
            Some(Subplan { source: SubplanSource::Result(result), .. }) => Some(Arc::clone(result)),
            _ => self.run(&left).await?,
        };

        if let Some(result) = result {
            for (key, at) in keys {
                let filter = if self.is_dry_run { estimated(key) } else { filter_of(key, &left, &result.batches)? };
                right = join_filters::attach(right, at, &filter, least_rows)?.data;
            }
            left = Subplan::plan(left.schema(), SubplanSource::Result(result));
        }

        Ok(Join { left: Arc::new(left), right: Arc::new(self.reduce(right).await?), ..join })
    }

    async fn run_shared(&mut self, source: &Arc<LogicalPlan>) -> Result<Option<Arc<SubplanResult>>> {
        if let Some((_, result)) = self.shared.iter().find(|(candidate, _)| Arc::ptr_eq(candidate, source)) {
            return Ok(result.clone());
        }
        let plan = self.reduce(LogicalPlan::clone(source)).await?;
        let result = self.run(&plan).await?;
        self.shared.push((Arc::clone(source), result.clone()));
        Ok(result)
    }

    /// Replaces the scalar subqueries in the expressions of `node` by their values.
    async fn run_subqueries(&mut self, node: LogicalPlan) -> Result<LogicalPlan> {
        let mut subqueries = Vec::new();
        node.apply_expressions(|expr| {
            expr.apply(|expr| {
                if matches!(expr, Expr::ScalarSubquery(_)) {
                    subqueries.push(expr.clone());
                }
                Ok(TreeNodeRecursion::Continue)
            })
        })?;
        if subqueries.is_empty() {
            return Ok(node);
        }

        for expr in subqueries {
            if let Expr::ScalarSubquery(subquery) = &expr
                && self.subqueries.iter().all(|(earlier, ..)| *earlier != expr)
            {
                let plan = self.reduce(LogicalPlan::clone(&subquery.subquery)).await?;
                let (value, step) = self.run_scalar(&plan).await?;
                self.subqueries.push((expr, value, step));
            }
        }

        let names = NamePreserver::new(&node);
        let substitute = |expr: Expr| match self.subqueries.iter().find(|(subquery, ..)| *subquery == expr) {
            Some((_, value, _)) => Ok(Transformed::yes(value.clone())),
            None => Ok(Transformed::no(expr)),
        };
        let replace = |expr| {
            let name = names.save(&expr);
            Ok(Expr::transform_up(expr, substitute)?.update_data(|expr| name.restore(expr)))
        };
        node.map_expressions(replace).data()
    }

    async fn run_scalar(&self, plan: &LogicalPlan) -> Result<(Expr, Step)> {
        let step = self.runner.plan(plan, Purpose::Subplan).await?;
        let null = ScalarValue::try_from(plan.schema().field(0).data_type())?;
        if self.is_dry_run {
            return Ok((binder::placeholder(null), step));
        }

        let mut batches = self.runner.start(&step, Purpose::Subplan).await?;
        let mut value = None;
        while let Some(batch) = batches.try_next().await? {
            for row in 0..batch.num_rows() {
                if value.replace(ScalarValue::try_from_array(batch.column(0), row)?).is_some() {
                    return Err(external(several_rows()));
                }
            }
        }

        let value = value.unwrap_or(null);
        check_repeats(value.size()).map_err(external)?;
        Ok((Expr::Literal(value, None), self.runner.finish(step).await))
    }

    /// Runs `plan`, and returns its rows; `None` if they are too many or do not fit into memory.
    async fn run(&self, plan: &LogicalPlan) -> Result<Option<Arc<SubplanResult>>> {
        let mut row_count = Estimate::of(plan).map_or(1.0, |estimate| estimate.rows);
        let mut reservation = self.runner.space().reservation();
        if row_count > MOST_ROWS {
            return Ok(None);
        }

        let mut step = self.runner.plan(plan, Purpose::Subplan).await?;
        let mut batches = Vec::new();
        let mut bytes = 0;
        if !self.is_dry_run {
            let mut stream = self.runner.start(&step, Purpose::Subplan).await?;
            row_count = 0.0;
            while let Some(batch) = stream.try_next().await? {
                row_count += batch.num_rows() as f64;
                bytes += batch_bytes(&batch)?;
                // The rest of the plan needs memory too.
                if row_count > MOST_ROWS || bytes > self.runner.space().limit() / 8 || !reservation.try_resize(bytes) {
                    return Ok(None);
                }
                batches.push(batch);
            }
            step = self.runner.finish(step).await;
        }

        Ok(Some(Arc::new(SubplanResult { step, batches, row_count, _reservation: reservation })))
    }
}

/// Returns the filter that has the values of `key` in `batches`, the result of `plan`.
fn filter_of(key: &Expr, plan: &LogicalPlan, batches: &[RecordBatch]) -> Result<Arc<JoinFilter>> {
    let key = state::physical_expr(key, plan.schema())?;
    let mut values = Vec::new();
    for batch in batches {
        let keys = cast(&key.evaluate(batch)?.into_array(batch.num_rows())?, &DataType::Int64)?;
        values.extend(keys.as_primitive::<Int64Type>().iter().flatten());
    }
    Ok(Arc::new(JoinFilter::new(&values)))
}
