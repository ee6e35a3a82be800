//! Binds subqueries in expressions: EXISTS, IN, ANY and scalar subqueries.
//!
//! In a filter, NULL and FALSE have the same effect. So there `x IN (SELECT y …)` and ANY are rewritten as `EXISTS
//! (SELECT … WHERE x = y)`, which DataFusion turns into a join.

use catalog::{error::SqlResult, types::PgType};
use datafusion::{
    common::Spans,
    logical_expr::{
        Expr as Df, LogicalPlan, LogicalPlanBuilder, Operator, Subquery,
        expr::{Exists, InSubquery},
    },
};
use pg::tree::{Expr, ExprKind, SubLink, SubLinkKind};

use super::{
    Binder, BoundQuery, compare,
    encoding::BoundExpr,
    from_datafusion,
    function::{self, Kernel},
    group::group_key,
    unsupported_error,
};

fn subquery(plan: LogicalPlan) -> Subquery {
    let outer_ref_columns = plan.all_out_ref_exprs();
    Subquery { subquery: plan.into(), outer_ref_columns, spans: Spans::new() }
}

fn exists(plan: LogicalPlan, negated: bool) -> Df {
    Df::Exists(Exists::new(subquery(plan), negated))
}

impl Binder<'_> {
    /// Binds an IN or ANY subquery in a filter as EXISTS; `None` for other kinds of subquery.
    pub(super) fn bind_semi_join(&mut self, link: &SubLink) -> SqlResult<Option<Df>> {
        match link.kind {
            SubLinkKind::Any => {
                let (rows, test) = self.bind_any_subquery(link)?;
                let rows = LogicalPlanBuilder::from(rows.plan).filter(test).and_then(LogicalPlanBuilder::build);
                Ok(Some(exists(rows.map_err(from_datafusion)?, false)))
            }
            _ => Ok(None),
        }
    }

    /// Binds NOT EXISTS, NOT IN or NOT ANY in a filter; `None` for other kinds of subquery.
    pub(super) fn bind_anti_join(&mut self, link: &SubLink) -> SqlResult<Option<Df>> {
        match link.kind {
            SubLinkKind::Exists => Ok(Some(exists(self.bind_query(&link.query)?.plan, true))),
            SubLinkKind::Any => {
                if let Some(condition) = self.bind_not_in(link)? {
                    return Ok(Some(condition));
                }
                // NOT ANY is true only if the test is FALSE for every row, so rewrite it as NOT EXISTS (… test IS NOT
                // FALSE).
                let (rows, test) = self.bind_any_subquery(link)?;
                let rows = LogicalPlanBuilder::from(rows.plan).filter(Df::IsNotFalse(Box::new(test)));
                Ok(Some(exists(rows.and_then(LogicalPlanBuilder::build).map_err(from_datafusion)?, true)))
            }
            _ => Ok(None),
        }
    }

    /// Binds `x NOT IN (SELECT y …)`, for which DataFusion has a null-aware anti join.
    fn bind_not_in(&mut self, link: &SubLink) -> SqlResult<Option<Df>> {
        let Some(Expr { kind: ExprKind::Func(call), .. }) = &link.test else { return Ok(None) };
        let (Some(Operator::Eq), [left, right]) = (compare::arrow_operator(call.oid), &call.args[..]) else {
            return Ok(None);
        };
        if left.find(0, &mut |expr, _| matches!(expr.kind, ExprKind::SubColumn(_)).then_some(())).is_some()
            || right.find(0, &mut |expr, _| matches!(expr.kind, ExprKind::Var(_)).then_some(())).is_some()
        {
            return Ok(None);
        }

        let left = self.bind_scalar(left)?;
        // The anti join overlooks NULL if the subquery reads the outer row, or if `x` does not.
        if pg::tree::reads_outer(&link.query) || left.expr.column_refs().is_empty() || left.expr.contains_outer() {
            return Ok(None);
        }

        let BoundQuery { plan, columns } = self.bind_query(&link.query)?;
        let outer_columns = std::mem::replace(&mut self.subquery_columns, columns);
        let right = self.bind_scalar(right);
        self.subquery_columns = outer_columns;
        let Some((left, right)) = compare::equality_operands(&left, &right?) else { return Ok(None) };

        let name = self.name_for(&right);
        let plan = LogicalPlanBuilder::from(plan).project([right.alias(name)]).and_then(LogicalPlanBuilder::build);
        let subquery = subquery(plan.map_err(from_datafusion)?);
        Ok(Some(Df::InSubquery(InSubquery { expr: Box::new(left), subquery, negated: true })))
    }

    /// Binds an ANY subquery and its per-row test, which reads the subquery's columns and those of the outer query.
    fn bind_any_subquery(&mut self, link: &SubLink) -> SqlResult<(BoundQuery, Df)> {
        let Some(test) = &link.test else { return Err(unsupported_error("a subquery without a test")) };
        let source = self.bind_query(&link.query)?;
        let mut test = test.clone();
        test.raise(1);
        let before = std::mem::replace(&mut self.subquery_columns, source.columns.clone());
        let test = self.with_level(super::QueryScope::default(), |binder| binder.bind_scalar(&test));
        self.subquery_columns = before;
        Ok((source, test?.expr))
    }

    /// Binds an EXISTS or scalar subquery as a value expression. Fails with 0A000 for other kinds of subquery.
    pub(super) fn bind_sublink(&mut self, link: &SubLink) -> SqlResult<BoundExpr> {
        let truth = |expr: Df| BoundExpr { expr, form: PgType::Bool.plain() };
        match link.kind {
            SubLinkKind::Exists => Ok(truth(exists(self.bind_query(&link.query)?.plan, false))),
            SubLinkKind::Expr => {
                let is_correlated_scalar = pg::tree::reads_outer(&link.query);
                let scope = super::QueryScope { is_correlated_scalar, ..Default::default() };
                let source = self.with_level(scope, |binder| binder.bind_clauses(&link.query))?;
                let [value] = &source.columns[..] else {
                    return Err(unsupported_error("a subquery of several columns"));
                };

                let form = value.form;
                let mut value = BoundExpr { expr: Df::ScalarSubquery(subquery(source.plan.clone())), form };
                // DataFusion forgets that a subquery without rows is NULL, if its column is or becomes a constant or a
                // count (`findings/datafusion_subquery_null.sh`). The result of a function may always be NULL.
                if !is_correlated_scalar || !source.plan.schema().field(0).is_nullable() {
                    value.expr = function::call("same", Kernel::Same, vec![value.clone()], form);
                }
                // DataFusion may rewrite the subquery as a join and group by the subquery's value. `group_key` protects
                // that value from a DataFusion bug that drops sort and group keys.
                Ok(BoundExpr { expr: group_key(&value, &source.plan.into()), form })
            }
            _ => Err(unsupported_error("this subquery")),
        }
    }
}
