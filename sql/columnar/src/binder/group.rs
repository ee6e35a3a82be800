//! Translates GROUP BY and aggregate functions to a DataFusion aggregation.

use std::sync::Arc;

use catalog::{
    error::SqlResult,
    types::{ColumnType, PgType, numeric::MAX_PRECISION},
};
use datafusion::{
    functions_aggregate::{
        average::avg_udaf,
        bool_and_or::{bool_and_udaf, bool_or_udaf},
        count::count_udaf,
        expr_fn,
        first_last::first_value,
        min_max::{max_udaf, min_udaf},
        sum::sum_udaf,
    },
    logical_expr::{AggregateUDF, Expr as Df, LogicalPlanBuilder, cast, expr::AggregateFunction, lit},
};
use pg::{
    Value,
    eval::{self, ColumnId},
    tree::{
        Aggref, Expr, ExprKind, Func, FuncForm, Query, {self},
    },
};

use super::{
    Binder, column,
    encoding::{BoundExpr, column_type_of, data_type, numeric_type},
    expr::{COUNT, case_when},
    from_datafusion,
    function::{
        Kernel, {self},
    },
    unsupported_error,
};
use crate::kernel::{Percentile, SUMMAND_DIGITS, Summand};

/// The `pg_proc.oid` of `numeric_div`, PostgreSQL's division of numerics.
const DIVISION: u32 = 1727;
/// The decimal precision that holds any count (a bigint).
const COUNT_DIGITS: u8 = 19;

/// The DataFusion aggregate calls that compute one SQL aggregate, and how its value derives from them.
enum AggregatePlan {
    /// A single DataFusion aggregate call, whose result is used unchanged.
    Call(Df, ColumnType),
    /// A single DataFusion aggregate call with a bigint result, which is then cast to the given integer type.
    Integer(Df, ColumnType),
    /// A DataFusion aggregate call, such as `min`, on floats. The floats are mapped to integers of the same order
    /// before the call, and its result is mapped back.
    Float(Df, ColumnType),
    /// A sum of numerics without a fixed scale. `sum` adds them as 256-bit decimals, and `scale` finds their largest
    /// scale, which the result is shown with.
    WideSum { sum: Df, scale: Df },
    /// An average, computed as sum divided by count so that it is as exact as PostgreSQL's.
    Average { sum: Box<AggregatePlan>, count: Df },
}

impl Binder<'_> {
    /// Adds the query's aggregation to `plan`, grouped by `keys` and its GROUP BY. Fails with 0A000 if an aggregate has
    /// no DataFusion equivalent.
    pub(super) fn bind_grouping(
        &mut self,
        query: &Query,
        plan: LogicalPlanBuilder,
        mut keys: Vec<Df>,
    ) -> SqlResult<LogicalPlanBuilder> {
        let mut calls = Vec::new();
        let mut computed_exprs = Vec::new();
        for item in &query.grouping.keys {
            let expr = &query.targets[item.target].expr;
            let value = self.bind_scalar(expr)?;
            let name = self.name_for(&value.expr);
            if value.is_its_group_key() {
                keys.push(value.expr.alias(&name));
            } else {
                let key = self.unique_name("key");
                keys.push(value.key()?.alias(key));
                calls.push(first_value(value.expr, Vec::new()).alias(&name));
            }
            computed_exprs.push((expr.clone(), BoundExpr { expr: column(&name), form: value.form }));
        }

        let mut outputs = Vec::new();
        for expr in query.targets.iter().map(|target| &target.expr).chain(&query.grouping.having) {
            collect_group_outputs(expr, &computed_exprs, &mut outputs);
        }
        for expr in outputs {
            let is_computed = |(computed, _): &(Expr, BoundExpr)| computed.ty == expr.ty && computed.same(expr);
            if computed_exprs.iter().any(is_computed) {
                continue;
            }
            let encoded = match &expr.kind {
                ExprKind::Agg(aggregate) => {
                    let bound =
                        self.plan_aggregate(aggregate, expr.ty)?.ok_or_else(|| unsupported_error("this aggregate"))?;
                    self.add_aggregate(bound, &mut calls)?
                }
                // PostgreSQL allows an ungrouped column if its table's primary key is in GROUP BY. All rows of a group
                // then have the same value, so take the first.
                _ => {
                    let value = self.bind_scalar(expr)?;
                    let name = self.name_for(&value.expr);
                    calls.push(first_value(value.expr, Vec::new()).alias(&name));
                    BoundExpr { expr: column(&name), form: value.form }
                }
            };
            computed_exprs.push((expr.clone(), encoded));
        }

        if keys.is_empty() && calls.is_empty() {
            let name = self.unique_name("count");
            calls.push(expr_fn::count(lit(1_i64)).alias(name));
        }

        let plan = self.join_subqueries(plan)?;
        let level = self.level();
        level.computed_exprs = computed_exprs;
        level.grouped = true;
        plan.aggregate(keys, calls).map_err(from_datafusion)
    }

    /// Appends an aggregate call to `calls`, and returns its value.
    fn add_call(&mut self, call: Df, form: ColumnType, calls: &mut Vec<Df>) -> BoundExpr {
        let name = self.unique_name(if let Df::AggregateFunction(call) = &call { call.func.name() } else { "value" });
        let is_count = matches!(&call, Df::AggregateFunction(call) if call.func == count_udaf());
        calls.push(call.alias(&name));

        // All other aggregates are NULL for an empty group.
        if is_count && self.level().is_left_joined {
            return BoundExpr { expr: case_when(column(&name).is_null(), lit(0_i64), column(&name)), form };
        }
        BoundExpr { expr: column(&name), form }
    }

    /// Appends to `calls` the DataFusion aggregate calls that one SQL aggregate needs. Returns the expression that
    /// computes the SQL aggregate from their results.
    fn add_aggregate(&mut self, plan: AggregatePlan, calls: &mut Vec<Df>) -> SqlResult<BoundExpr> {
        let bigint = PgType::Int8.plain();
        let numeric = PgType::Numeric.plain();
        let cast_to = |expr, form| BoundExpr { expr: cast(expr, data_type(form)), form };
        Ok(match plan {
            AggregatePlan::Call(call, form) => self.add_call(call, form, calls),
            AggregatePlan::Integer(call, form) => cast_to(self.add_call(call, bigint, calls).expr, form),
            AggregatePlan::Float(call, form) => {
                let key = self.add_call(call, bigint, calls);
                cast_to(function::call("float", Kernel::FloatOfKey, vec![key], PgType::Float8.plain()), form)
            }
            AggregatePlan::WideSum { sum, scale } => {
                let parts = vec![self.add_call(sum, numeric, calls), self.add_call(scale, PgType::Int2.plain(), calls)];
                BoundExpr { expr: function::call("numeric", Kernel::WideSum, parts, numeric), form: numeric }
            }
            AggregatePlan::Average { sum, count } => {
                let as_numeric = |part: BoundExpr| {
                    if part.form == bigint { cast_to(part.expr, numeric_type(COUNT_DIGITS, 0)) } else { part }
                };
                let operands = [self.add_aggregate(*sum, calls)?, self.add_call(count, bigint, calls)];
                self.quotient(operands.map(as_numeric).into())?
            }
        })
    }

    /// Divides two numerics with the row-by-row evaluator, so that the quotient has as many digits as in PostgreSQL.
    fn quotient(&mut self, operands: Vec<BoundExpr>) -> SqlResult<BoundExpr> {
        let operand = |at| eval::column(ColumnId(at), pg::oid::NUMERIC, -1);
        let division = Func {
            oid: DIVISION,
            args: vec![operand(0), operand(1)],
            form: FuncForm::Call,
            variadic: false,
            retset: false,
        };
        self.interpret_over(Expr::new(ExprKind::Func(division), pg::oid::NUMERIC), operands)
    }

    fn plan_aggregate(&mut self, aggregate: &Aggref, oid: u32) -> SqlResult<Option<AggregatePlan>> {
        let is_plain = aggregate.levels_up == 0 && !aggregate.variadic && aggregate.args.len() <= 1;
        let name =
            tree::function(aggregate.oid).filter(|candidate| !candidate.asks).map_or("", |function| function.name);
        if !is_plain || (!aggregate.distinct.is_empty() && name != "count") {
            return Ok(None);
        }

        let filter = aggregate.filter.as_deref().map(|filter| self.bind_scalar(filter)).transpose()?;
        let argument = aggregate.args.first().map(|argument| self.bind_scalar(argument)).transpose()?;
        let distinct = !aggregate.distinct.is_empty();
        let call = |function: Arc<AggregateUDF>, argument: Df| {
            let filter = filter.as_ref().map(|filter| Box::new(filter.expr.clone()));
            Df::AggregateFunction(AggregateFunction::new_udf(
                function,
                vec![argument],
                distinct,
                filter,
                Vec::new(),
                None,
            ))
        };

        if aggregate.order.is_empty() {
            plan_builtin_aggregate(name, argument, column_type_of(oid)?, distinct, &call)
        } else {
            Ok(argument.and_then(|argument| plan_percentile(name, aggregate, &argument, &call)))
        }
    }
}

/// Translates the built-in aggregate `name` to DataFusion aggregate calls; `None` if DataFusion has no equivalent.
fn plan_builtin_aggregate(
    name: &str,
    argument: Option<BoundExpr>,
    result_type: ColumnType,
    distinct: bool,
    call: &dyn Fn(Arc<AggregateUDF>, Df) -> Df,
) -> SqlResult<Option<AggregatePlan>> {
    let Some(argument) = argument else {
        return Ok((name == "count").then(|| AggregatePlan::Call(call(count_udaf(), lit(1_i64)), result_type)));
    };

    let form = argument.form;
    Ok(Some(match name {
        "count" if distinct => match argument.key() {
            Ok(key) => AggregatePlan::Call(call(count_udaf(), key), result_type),
            Err(_) => return Ok(None),
        },
        "count" => AggregatePlan::Call(call(count_udaf(), argument.expr), result_type),
        "bool_and" | "every" => AggregatePlan::Call(call(bool_and_udaf(), argument.expr), result_type),
        "bool_or" => AggregatePlan::Call(call(bool_or_udaf(), argument.expr), result_type),
        "sum" => return Ok(plan_sum(&argument, call)),
        "avg" if form.pg_type == PgType::Float8 => {
            AggregatePlan::Call(call(avg_udaf(), Summand::function().call(vec![argument.expr])), result_type)
        }
        "avg" if let Some(sum) = plan_sum(&argument, call) => {
            AggregatePlan::Average { sum: Box::new(sum), count: call(count_udaf(), argument.expr) }
        }
        "min" | "max" => {
            let function = if name == "min" { min_udaf() } else { max_udaf() };
            match form.pg_type {
                PgType::Float4 | PgType::Float8 => AggregatePlan::Float(call(function, exact_key(&argument)), form),
                _ if argument.is_its_key() => AggregatePlan::Call(call(function, argument.expr), form),
                _ => return Ok(None),
            }
        }
        _ => return Ok(None),
    }))
}

/// Plans `percentile_cont` or `percentile_disc`; `None` unless the values are integers or floats and the fraction is a
/// constant.
fn plan_percentile(
    name: &str,
    aggregate: &Aggref,
    argument: &BoundExpr,
    call: &dyn Fn(Arc<AggregateUDF>, Df) -> Df,
) -> Option<AggregatePlan> {
    let ("percentile_cont" | "percentile_disc", [fraction], [order]) =
        (name, &aggregate.direct[..], &aggregate.order[..])
    else {
        return None;
    };

    let Value::Float8(fraction @ 0.0..=1.0) = *fraction.as_const()? else { return None };
    let function = Percentile::function(fraction, name == "percentile_cont", tree::descends(order.operator)?);
    match argument.form.pg_type {
        PgType::Float4 | PgType::Float8 => {
            Some(AggregatePlan::Float(call(function, exact_key(argument)), argument.form))
        }
        other => other
            .is_integer()
            .then(|| AggregatePlan::Integer(call(function, cast(argument.expr.clone(), COUNT)), argument.form)),
    }
}

fn exact_key(float: &BoundExpr) -> Df {
    function::call("exact_float_key", Kernel::ExactFloatKey, vec![float.clone()], PgType::Int8.plain())
}

fn plan_sum(argument: &BoundExpr, call: &dyn Fn(Arc<AggregateUDF>, Df) -> Df) -> Option<AggregatePlan> {
    if argument.form.pg_type != PgType::Numeric || !argument.form.is_opaque() {
        return sum_operand(argument).map(|(summand, form)| AggregatePlan::Call(call(sum_udaf(), summand), form));
    }
    let decimal = function::call("decimal", Kernel::WideDecimal, vec![argument.clone()], argument.form);
    let scale = function::call("scale", Kernel::Scale, vec![argument.clone()], PgType::Int2.plain());
    Some(AggregatePlan::WideSum { sum: call(sum_udaf(), decimal), scale: call(max_udaf(), scale) })
}

/// Returns the expression to sum and the column type of the sum; `None` if the type is not supported.
fn sum_operand(argument: &BoundExpr) -> Option<(Df, ColumnType)> {
    Some(match argument.form.pg_type {
        PgType::Int2 | PgType::Int4 => (cast(argument.expr.clone(), COUNT), PgType::Int8.plain()),
        PgType::Int8 => {
            let digits = numeric_type(SUMMAND_DIGITS, 0);
            (cast(argument.expr.clone(), data_type(digits)), numeric_type(MAX_PRECISION, 0))
        }
        PgType::Numeric => {
            let (precision, scale) = argument.form.precision_scale()?;
            let summand = if precision <= SUMMAND_DIGITS {
                cast(argument.expr.clone(), data_type(numeric_type(SUMMAND_DIGITS, scale)))
            } else {
                Summand::function().call(vec![argument.expr.clone()])
            };
            (summand, numeric_type(MAX_PRECISION, scale))
        }
        PgType::Float8 => (Summand::function().call(vec![argument.expr.clone()]), PgType::Float8.plain()),
        _ => return None,
    })
}

/// Collects into `found` the parts of `expr` that the aggregation must output: aggregate calls and ungrouped columns.
/// Subexpressions in `done`, such as group keys, are skipped.
pub(super) fn collect_group_outputs<'e>(expr: &'e Expr, done: &[(Expr, BoundExpr)], found: &mut Vec<&'e Expr>) {
    if done.iter().any(|(computed, _)| computed.ty == expr.ty && computed.same(expr)) {
        return;
    }
    match &expr.kind {
        ExprKind::Agg(_) => found.push(expr),
        ExprKind::Var(var) if var.levels_up == 0 => found.push(expr),
        _ => expr.children().into_iter().for_each(|child| collect_group_outputs(child, done, found)),
    }
}
