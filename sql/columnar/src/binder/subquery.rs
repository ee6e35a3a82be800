//! Binds subqueries in expressions. A plan has no correlated subquery: these shapes become joins, and all others fail
//! with 0A000, which leaves them to the row executor.
//!
//! | use | subquery | plan |
//! | --- | --- | --- |
//! | scalar, EXISTS | reads no outer row | it runs first, and its value becomes a constant (`adaptive`) |
//! | \[NOT\] IN or ANY, as a conjunct | reads no outer row | semi join; anti join, null-aware for one equality |
//! | \[NOT\] EXISTS, IN or ANY, as a conjunct | plain | semi join; anti join |
//! | scalar, EXISTS | plain, correlated by equalities | left join with its rows, grouped by those equalities |
//! | scalar, EXISTS, IN, ANY | aggregates all its rows, correlated by equalities | the same |
//!
//! A plain subquery has only FROM, WHERE and a select list. Only its WHERE and its results may read the outer row, and
//! only that of the query directly around it. So its FROM is the same for all outer rows.
//!
//! A grouped input has at most one partner for each outer row, so the left join neither adds nor removes rows. A row
//! without a partner stands for an empty group, in which `count` is 0 and all other aggregates are NULL.
//!
//! A join may evaluate an expression for rows that PostgreSQL would skip. If that fails, the row executor runs the
//! query.

use catalog::{
    error::{SqlError, SqlResult},
    types::PgType,
};
use datafusion::{
    common::{
        DFSchema, NullEquality, ScalarValue, Spans,
        tree_node::{Transformed, TreeNode},
    },
    functions_aggregate::{expr_fn::count, first_last::first_value},
    logical_expr::{
        BinaryExpr, Expr as Df, ExprSchemable, Join, JoinConstraint, JoinType, LogicalPlan, LogicalPlanBuilder,
        Operator, Subquery, lit,
        utils::{conjunction, split_conjunction_owned},
    },
};
use pg::tree::{self, BoolOp, Expr, ExprKind, Query, SubLink, SubLinkKind};

use super::{
    Binder, QueryScope, check_clauses, column, constant_limit,
    encoding::{BoundExpr, data_type},
    expr::{boolean_expr, case_when},
    from_datafusion,
    function::{self, Kernel},
    unsupported_error,
};
use crate::expression::{as_join_key, fold_constants, reads_any_column, reads_only};

/// The rows of a subquery for all outer rows, and the conditions that select those of one outer row.
struct SubqueryRows {
    plan: LogicalPlanBuilder,
    conditions: Vec<Df>,
}

/// A correlated subquery whose value can be read once [`Binder::join_subqueries`] has joined its rows.
pub(super) struct PendingJoin {
    link: SubLink,
    rows: SubqueryRows,
    value: BoundExpr,
}

/// The only row of a subquery that aggregates without GROUP BY.
struct AggregateRow {
    groups: SubqueryRows,
    /// The HAVING condition. The subquery has no row unless it is true.
    having: Df,
    columns: Vec<BoundExpr>,
}

impl Binder<'_> {
    /// Keeps the rows of `plan` for which all `conditions` are true.
    pub(super) fn add_conditions<'e>(
        &mut self,
        mut plan: LogicalPlanBuilder,
        conditions: impl IntoIterator<Item = &'e Expr>,
    ) -> SqlResult<LogicalPlanBuilder> {
        let mut filter_conditions = Vec::new();
        for condition in conditions.into_iter().flat_map(conjuncts) {
            match as_semi_join(condition) {
                Some((link, join_type)) => plan = self.add_semi_join(plan, link, join_type)?,
                None => filter_conditions.push(condition),
            }
        }

        let filters = self.bind_each_condition(filter_conditions)?;
        let Some(condition) = conjunction(filters) else { return Ok(plan) };
        self.join_subqueries(plan)?.filter(condition).map_err(from_datafusion)
    }

    fn bind_each_condition(&mut self, conditions: Vec<&Expr>) -> SqlResult<Vec<Df>> {
        let mut bound_conditions = Vec::new();
        for condition in conditions {
            bound_conditions.push(self.bind_scalar(condition)?.expr);
        }
        Ok(bound_conditions)
    }

    /// Joins `plan` with the correlated subqueries of the expressions that have been bound since the last call.
    pub(super) fn join_subqueries(&mut self, mut plan: LogicalPlanBuilder) -> SqlResult<LogicalPlanBuilder> {
        for pending_join in std::mem::take(&mut self.level().pending_joins) {
            plan = join(plan, pending_join.rows, JoinType::Left, None)?;
        }
        Ok(plan)
    }

    /// Fails with 0A000 if an expression has a correlated subquery in a place that has no rows to join it with.
    pub(super) fn refuse_subqueries(&mut self) -> SqlResult<()> {
        if !self.level().pending_joins.is_empty() {
            return Err(unsupported_error("a subquery in this place"));
        }
        Ok(())
    }

    fn add_semi_join(
        &mut self,
        plan: LogicalPlanBuilder,
        link: &SubLink,
        join_type: JoinType,
    ) -> SqlResult<LogicalPlanBuilder> {
        let (mut rows, columns) = if tree::reads_outer(&link.query) {
            self.with_level(QueryScope::default(), |binder| binder.bind_plain_subquery(link))?
        } else {
            let source = self.bind_query(&link.query)?;
            (SubqueryRows { plan: source.plan.into(), conditions: Vec::new() }, source.columns)
        };
        if link.kind == SubLinkKind::Exists {
            return join(plan, rows, join_type, None);
        }

        let test = self.bind_test(link, columns)?;
        let plan = self.join_subqueries(plan)?;
        if join_type == JoinType::LeftSemi {
            rows.conditions.push(test);
            return join(plan, rows, join_type, None);
        }

        // NOT ANY is true only if the test is false for every row, so a NULL counts as a match.
        let is_correlated = !rows.conditions.is_empty();
        let null_aware_key = if is_correlated { None } else { as_join_key(&test, plan.schema(), rows.plan.schema()) };
        if null_aware_key.is_none() {
            rows.conditions.push(test.is_not_false());
        }
        join(plan, rows, join_type, null_aware_key)
    }

    /// Binds the test of an ANY subquery, which reads the outer row and the subquery's `columns`.
    fn bind_test(&mut self, link: &SubLink, columns: Vec<BoundExpr>) -> SqlResult<Df> {
        let test = link.test.as_ref().ok_or_else(|| unsupported_error("a subquery without a test"))?;
        let outer_columns = std::mem::replace(&mut self.subquery_columns, columns);
        let test = self.bind_scalar(test);
        self.subquery_columns = outer_columns;
        Ok(test?.expr)
    }

    /// Binds a subquery whose value an expression uses.
    pub(super) fn bind_sublink(&mut self, link: &SubLink) -> SqlResult<BoundExpr> {
        if !tree::reads_outer(&link.query) {
            return self.bind_uncorrelated_value(link);
        }
        if let Some(pending_join) = self.level().pending_joins.iter().find(|pending_join| pending_join.link == *link) {
            return Ok(pending_join.value.clone());
        }

        let (rows, value) = if link.query.grouping.is_grouped {
            self.bind_aggregate_value(link)?
        } else {
            self.bind_plain_value(link)?
        };
        self.level().pending_joins.push(PendingJoin { link: link.clone(), rows, value: value.clone() });
        Ok(value)
    }

    fn bind_uncorrelated_value(&mut self, link: &SubLink) -> SqlResult<BoundExpr> {
        let source = self.bind_query(&link.query)?;
        match (link.kind, &source.columns[..]) {
            (SubLinkKind::Expr, [value]) => Ok(BoundExpr { expr: scalar_subquery(source.plan), form: value.form }),
            (SubLinkKind::Exists, _) => {
                let first_row = LogicalPlanBuilder::from(source.plan).limit(0, Some(1)).map_err(from_datafusion)?;
                let (plan, _) = self.add_projection(first_row, vec![boolean_expr(lit(true))])?;
                let plan = plan.build().map_err(from_datafusion)?;
                Ok(boolean_expr(scalar_subquery(plan).is_not_null()))
            }
            _ => Err(unsupported_error("this subquery")),
        }
    }

    /// Binds a correlated scalar or EXISTS subquery that does not aggregate.
    fn bind_plain_value(&mut self, link: &SubLink) -> SqlResult<(SubqueryRows, BoundExpr)> {
        let (rows, columns) = self.with_level(QueryScope::default(), |binder| binder.bind_plain_subquery(link))?;
        let count_name = self.unique_name("count");
        let row_count = BoundExpr { expr: column(&count_name), form: PgType::Int8.plain() };
        let mut calls = vec![count(lit(1_i64)).alias(count_name)];

        let value = match (link.kind, &columns[..]) {
            (SubLinkKind::Exists, _) => boolean_expr(row_count.expr.is_not_null()),
            (SubLinkKind::Expr, [value])
                if link.query.distinct_clause.keys.is_empty() && reads_only(&value.expr, rows.plan.schema()) =>
            {
                let name = self.name_for(&value.expr);
                let form = value.form;
                calls.push(first_value(value.expr.clone(), Vec::new()).alias(&name));
                let arguments = vec![BoundExpr { expr: column(&name), form }, row_count];
                BoundExpr { expr: function::call("only_row", Kernel::OnlyRow, arguments, form), form }
            }
            _ => return Err(unsupported_error("this correlated subquery")),
        };

        let (keys, conditions) = self.correlation_keys(&rows)?;
        // An aggregation without keys returns a group even if the subquery has no row.
        if keys.is_empty() {
            return Err(no_equality_error());
        }
        let plan = rows.plan.aggregate(keys, calls).map_err(from_datafusion)?;
        Ok((SubqueryRows { plan, conditions }, value))
    }

    /// Binds a correlated subquery that aggregates.
    fn bind_aggregate_value(&mut self, link: &SubLink) -> SqlResult<(SubqueryRows, BoundExpr)> {
        let scope = QueryScope { is_left_joined: true, ..QueryScope::default() };
        let AggregateRow { groups, having, columns } =
            self.with_level(scope, |binder| binder.bind_aggregate_row(link))?;

        let value = match (link.kind, &columns[..]) {
            (SubLinkKind::Exists, _) => boolean_expr(having.is_true()),
            (SubLinkKind::Any, _) => boolean_expr(case_when(having, self.bind_test(link, columns)?, lit(false))),
            (SubLinkKind::Expr, [value]) if link.query.grouping.having.is_none() => value.clone(),
            (SubLinkKind::Expr, [value]) => {
                let null = ScalarValue::try_from(&data_type(value.form)).map_err(from_datafusion)?;
                BoundExpr { expr: case_when(having, value.expr.clone(), lit(null)), form: value.form }
            }
            _ => return Err(unsupported_error("this correlated subquery")),
        };
        if !is_null_without_partner(&value.expr, groups.plan.schema()) {
            return Ok((groups, value));
        }

        // The left join gives NULL to a row without a partner. So the value can be computed below the join, once for
        // each group.
        let name = self.name_for(&value.expr);
        let outputs = groups.plan.schema().columns().into_iter().map(Df::Column).chain([value.expr.alias(&name)]);
        let plan = groups.plan.project(Vec::from_iter(outputs)).map_err(from_datafusion)?;
        let rows = SubqueryRows { plan, conditions: groups.conditions };
        Ok((rows, BoundExpr { expr: column(&name), form: value.form }))
    }

    fn bind_aggregate_row(&mut self, link: &SubLink) -> SqlResult<AggregateRow> {
        let query = &link.query;
        if !query.grouping.keys.is_empty() {
            return Err(unsupported_error("a correlated subquery with GROUP BY"));
        }

        let rows = self.bind_correlated_rows(link)?;
        let (keys, conditions) = self.correlation_keys(&rows)?;
        let plan = self.bind_grouping(query, rows.plan, keys)?;

        self.level().may_read_outer_row = true;
        let having = match &query.grouping.having {
            Some(having) => self.bind_scalar(having)?.expr,
            None => lit(true),
        };
        let columns = self.bind_subquery_targets(link)?;
        self.refuse_subqueries()?;
        Ok(AggregateRow { groups: SubqueryRows { plan, conditions }, having, columns })
    }

    /// Binds a correlated subquery that does not aggregate. Returns its rows and the expressions of its columns.
    fn bind_plain_subquery(&mut self, link: &SubLink) -> SqlResult<(SubqueryRows, Vec<BoundExpr>)> {
        let SubqueryRows { plan, conditions } = self.bind_correlated_rows(link)?;
        self.level().may_read_outer_row = true;
        let columns = self.bind_subquery_targets(link)?;
        Ok((SubqueryRows { plan: self.join_subqueries(plan)?, conditions }, columns))
    }

    /// Binds the FROM and WHERE of a correlated subquery. Its ORDER BY and DISTINCT do not change which values it has.
    fn bind_correlated_rows(&mut self, link: &SubLink) -> SqlResult<SubqueryRows> {
        let query = &link.query;
        check_clauses(query)?;
        if query.set_op.is_some()
            || !query.windows.is_empty()
            || query.distinct_clause.is_on
            || limit_affects_value(link)?
        {
            return Err(unsupported_error("a correlated subquery with a set operation, a window or a limit"));
        }

        let (correlated_conditions, local_conditions): (Vec<_>, Vec<_>) =
            query.filter.iter().flat_map(conjuncts).partition(|condition| reads_outer_row(condition));
        let plan = self.bind_from(query)?;
        let plan = self.add_conditions(plan, local_conditions)?;

        self.level().may_read_outer_row = true;
        let conditions = self.bind_each_condition(correlated_conditions)?;
        self.level().may_read_outer_row = false;

        Ok(SubqueryRows { plan: self.join_subqueries(plan)?, conditions })
    }

    /// Binds the select list of a subquery, unless it is that of EXISTS.
    fn bind_subquery_targets(&mut self, link: &SubLink) -> SqlResult<Vec<BoundExpr>> {
        if link.kind == SubLinkKind::Exists {
            return Ok(Vec::new());
        }

        let mut columns = Vec::new();
        for target in link.query.targets.iter().filter(|target| !target.junk) {
            columns.push(self.bind_scalar(&target.expr)?);
        }
        Ok(columns)
    }

    /// Returns the keys by which to group `rows` so that each outer row needs one group, and the conditions that select
    /// that group. Fails with 0A000 if a condition reads the subquery's rows, and is no equality with the outer row.
    fn correlation_keys(&mut self, rows: &SubqueryRows) -> SqlResult<(Vec<Df>, Vec<Df>)> {
        let schema = rows.plan.schema();
        let is_outer = |expr: &Df| !reads_any_column(expr, schema);

        let mut keys = Vec::new();
        let mut conditions = Vec::new();
        for condition in rows.conditions.iter().cloned().flat_map(split_conjunction_owned) {
            if is_outer(&condition) {
                conditions.push(condition);
                continue;
            }

            let Df::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) = condition else {
                return Err(no_equality_error());
            };
            let (outer, inner) = if is_outer(&left) { (*left, *right) } else { (*right, *left) };
            if !is_outer(&outer) || !reads_only(&inner, schema) {
                return Err(no_equality_error());
            }

            let name = self.name_for(&inner);
            conditions.push(outer.eq(column(&name)));
            keys.push(inner.alias(name));
        }
        Ok((keys, conditions))
    }
}

fn no_equality_error() -> SqlError {
    unsupported_error("a subquery that is not correlated by equalities")
}

fn conjuncts(condition: &Expr) -> Vec<&Expr> {
    pg::eval::predicate::operands(BoolOp::And, condition)
}

fn reads_outer_row(expr: &Expr) -> bool {
    let mut is_outer =
        |expr: &Expr, depth: usize| matches!(&expr.kind, ExprKind::Var(var) if var.levels_up > depth).then_some(());
    expr.find(0, &mut is_outer).is_some()
}

/// Returns the subquery of a conjunct that is a semi or an anti join, and the type of that join.
fn as_semi_join(condition: &Expr) -> Option<(&SubLink, JoinType)> {
    let (operand, join_type) = match &condition.kind {
        ExprKind::Bool(BoolOp::Not, parts) => (parts.first()?, JoinType::LeftAnti),
        _ => (condition, JoinType::LeftSemi),
    };
    let ExprKind::SubLink(link) = &operand.kind else { return None };
    let link: &SubLink = link;

    let is_join = match link.kind {
        SubLinkKind::Exists => tree::reads_outer(&link.query) && !link.query.grouping.is_grouped,
        SubLinkKind::Any => !tree::reads_outer(&link.query) || !link.query.grouping.is_grouped,
        _ => false,
    };
    is_join.then_some((link, join_type))
}

/// Returns whether the LIMIT or OFFSET of a subquery can change its value.
fn limit_affects_value(link: &SubLink) -> SqlResult<bool> {
    let Query { limit_clause, grouping, .. } = &link.query;
    let needs_one_row = link.kind == SubLinkKind::Exists || grouping.is_grouped;
    let skips_rows = constant_limit(limit_clause.offset.as_ref())?.is_some_and(|rows| rows > 0);
    let drops_rows = constant_limit(limit_clause.count.as_ref())?.is_some_and(|rows| rows == 0 || !needs_one_row);
    Ok(skips_rows || drops_rows)
}

/// Returns whether `value` reads only the columns of `schema`, and is NULL if they all are.
fn is_null_without_partner(value: &Df, schema: &DFSchema) -> bool {
    let to_null = |expr: Df| match expr {
        Df::Column(_) => Ok(Transformed::yes(lit(ScalarValue::try_from(&expr.get_type(schema)?)?))),
        other => Ok(Transformed::no(other)),
    };
    let without_partner = value.clone().transform_up(to_null).and_then(|expr| fold_constants(expr.data));
    matches!(without_partner, Ok(Df::Literal(value, _)) if value.is_null())
}

fn scalar_subquery(plan: LogicalPlan) -> Df {
    Df::ScalarSubquery(Subquery { subquery: plan.into(), outer_ref_columns: Vec::new(), spans: Spans::new() })
}

/// Joins the outer rows with a subquery's. With `null_aware_key`, a NULL in that key matches every row.
fn join(
    outer: LogicalPlanBuilder,
    rows: SubqueryRows,
    join_type: JoinType,
    null_aware_key: Option<(Df, Df)>,
) -> SqlResult<LogicalPlanBuilder> {
    let is_null_aware = null_aware_key.is_some();
    let join = Join::try_new(
        outer.build().map_err(from_datafusion)?.into(),
        rows.plan.build().map_err(from_datafusion)?.into(),
        Vec::from_iter(null_aware_key),
        conjunction(rows.conditions),
        join_type,
        JoinConstraint::On,
        NullEquality::NullEqualsNothing,
        is_null_aware,
    );
    Ok(LogicalPlan::Join(join.map_err(from_datafusion)?).into())
}
