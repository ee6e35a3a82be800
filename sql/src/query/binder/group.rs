//! GROUP BY and aggregates.

use std::sync::Arc;

use catalog::{
    error::SqlResult,
    types::{ColumnType, PgType, numeric::MAX_PRECISION},
};
use datafusion::{
    functions_aggregate::{average::avg_udaf, count::count_udaf, expr_fn, first_last::first_value, sum::sum_udaf},
    logical_expr::{AggregateUDF, Expr as Df, LogicalPlanBuilder, cast, expr::AggregateFunction, lit},
};
use pg::{
    Computation,
    tree::{self, Aggref, Expr, ExprKind, Func, FuncForm, Query, Var},
};

use super::{
    Binder, Summand, column,
    expr::COUNT,
    function::{self, Work},
    held::{Held, data_type, fixed, form_of},
    planned,
};

/// `pg_proc.oid` of `numeric_div`.
const DIVISION: u32 = 1727;
/// Digits that hold every bigint and leave room for the sum of 10^9 of them.
const BIGINT_SUM_DIGITS: u8 = 28;
/// Digits of a count.
const COUNT_DIGITS: u8 = 19;

/// What becomes of an aggregate: calls of DataFusion's, and their value.
enum Made {
    /// One call, whose column has the value.
    Call(Df, ColumnType),
    /// The smallest or greatest float, by its key.
    Float(Df, ColumnType),
    /// A sum and a count: their quotient is as exact as PostgreSQL's.
    Average { sum: Df, form: ColumnType, count: Df },
}

impl Binder<'_> {
    /// A plan of the groups; `None` when an aggregate is none of DataFusion's.
    pub(super) fn group(
        &mut self,
        query: &Query,
        mut plan: LogicalPlanBuilder,
    ) -> SqlResult<Option<LogicalPlanBuilder>> {
        let (mut keys, mut calls, mut done) = (Vec::new(), Vec::new(), Vec::new());
        for item in &query.group {
            let expr = &query.targets[item.target].expr;
            let value = self.scalar(expr)?;
            let name = self.name_for(&value.expr);
            if value.is_its_key() {
                keys.push(group_key(&value, &plan).alias(&name));
            } else {
                let key = self.name("key");
                keys.push(value.key()?.alias(key));
                calls.push(first_value(value.expr, Vec::new()).alias(&name));
            }
            done.push((expr.clone(), Held { expr: column(&name), form: value.form }));
        }
        let mut found = Vec::new();
        for expr in query.targets.iter().map(|target| &target.expr).chain(&query.having) {
            leaves(expr, &done, &mut found);
        }
        for expr in found {
            let is_done = |(known, _): &(Expr, Held)| known.ty == expr.ty && known.same(expr);
            if done.iter().any(is_done) {
                if self.is_volatile(expr) {
                    return Err(super::refused("a repeated aggregate of a volatile function"));
                }
                continue;
            }
            let held = match &expr.kind {
                ExprKind::Agg(aggregate) => {
                    let known = self.level().done.len();
                    plan = self.with_volatile_inputs(plan, aggregate)?;
                    let made = self.aggregate(aggregate, expr.ty)?;
                    self.level().done.truncate(known);
                    let Some(made) = made else { return Ok(None) };
                    self.finished(made, &mut calls)?
                }
                // It hangs on a primary key that is among the keys.
                _ => {
                    let value = self.scalar(expr)?;
                    let name = self.name_for(&value.expr);
                    calls.push(first_value(value.expr, Vec::new()).alias(&name));
                    Held { expr: column(&name), form: value.form }
                }
            };
            done.push((expr.clone(), held));
        }
        if keys.is_empty() && calls.is_empty() {
            let name = self.name("count");
            calls.push(expr_fn::count(lit(1_i64)).alias(name));
        }
        let level = self.level();
        (level.done, level.grouped) = (done, true);
        // DataFusion 56 pushes conditions without columns below an aggregate without keys, which gives its one row all the same. Below a limit
        // they do not go.
        let has_conditions = query.having.is_some() || (self.levels.len() > 1 && !tree::reads_outer(query));
        let alone = keys.is_empty() && has_conditions;
        let plan = plan.aggregate(keys, calls).map_err(planned)?;
        Ok(Some(if alone { plan.limit(0, Some(1)).map_err(planned)? } else { plan }))
    }

    /// Adds a column for each volatile input of an aggregate. Several calls may read an input, as `sum` and `count` do for `avg`.
    fn with_volatile_inputs(
        &mut self,
        mut plan: LogicalPlanBuilder,
        aggregate: &Aggref,
    ) -> SqlResult<LogicalPlanBuilder> {
        for input in aggregate.args.iter().chain(aggregate.filter.as_deref()) {
            if self.is_volatile(input) {
                let Held { expr, form } = self.scalar(input)?;
                let name = self.name_for(&expr);
                let columns = plan.schema().columns().into_iter().map(Df::Column);
                plan = plan.project(columns.chain([expr.alias(&name)])).map_err(planned)?;
                self.level().done.push((input.clone(), Held { expr: column(&name), form }));
            }
        }
        Ok(plan)
    }

    /// The value of an aggregate over the columns of its calls.
    fn finished(&mut self, made: Made, calls: &mut Vec<Df>) -> SqlResult<Held> {
        let called = match &made {
            Made::Call(Df::AggregateFunction(call), _) | Made::Float(Df::AggregateFunction(call), _) => {
                call.func.name()
            }
            _ => "sum",
        };
        let name = self.name(called);
        Ok(match made {
            Made::Call(call, form) => {
                calls.push(call.alias(&name));
                Held { expr: column(&name), form }
            }
            Made::Float(call, form) => {
                calls.push(call.alias(&name));
                let key = Held { expr: column(&name), form: PgType::Int8.plain() };
                let float = function::call("float", Work::FloatOfKey, vec![key], PgType::Float8.plain());
                Held { expr: cast(float, data_type(form)), form }
            }
            Made::Average { sum, form, count } => {
                let counted = self.name("count");
                calls.extend([sum.alias(&name), count.alias(&counted)]);
                let digits = fixed(COUNT_DIGITS, 0);
                let operands = vec![
                    Held { expr: cast(column(&name), data_type(form)), form },
                    Held { expr: cast(column(&counted), data_type(digits)), form: digits },
                ];
                self.quotient(operands)?
            }
        })
    }

    /// The quotient of two numerics, with as many digits as PostgreSQL gives it.
    pub(super) fn quotient(&self, operands: Vec<Held>) -> SqlResult<Held> {
        let operand = |attnum| Expr::new(ExprKind::Var(Var { relation: 0, attnum, levels_up: 0 }), pg::oid::NUMERIC);
        let division = Func {
            oid: DIVISION,
            args: vec![operand(1), operand(2)],
            form: FuncForm::Call,
            variadic: false,
            retset: false,
        };
        let division = Expr::new(ExprKind::Func(division), pg::oid::NUMERIC);
        let columns = vec![tree::column("", pg::oid::NUMERIC, -1); 2];
        let computation = Computation::of_values(vec![division], columns, self.context.statement, self.context.facts)?;
        let form = PgType::Numeric.plain();
        let work = Work::Computed(Arc::new(computation), "quotient".to_owned());
        Ok(Held { expr: function::call("quotient", work, operands, form), form })
    }

    fn aggregate(&mut self, aggregate: &Aggref, oid: u32) -> SqlResult<Option<Made>> {
        let plain = aggregate.levels_up == 0
            && aggregate.order.is_empty()
            && aggregate.direct.is_empty()
            && !aggregate.variadic
            && aggregate.args.len() <= 1;
        let name = tree::function(aggregate.oid).filter(|known| !known.asks).map_or("", |known| known.name);
        if !plain || (!aggregate.distinct.is_empty() && name != "count") {
            return Ok(None);
        }
        let filter = aggregate.filter.as_deref().map(|filter| self.condition(filter)).transpose()?;
        let argument = aggregate.args.first().map(|argument| self.scalar(argument)).transpose()?;
        let distinct = !aggregate.distinct.is_empty();
        let call = |function: Arc<AggregateUDF>, argument: Df| {
            let filter = filter.clone().map(Box::new);
            Df::AggregateFunction(AggregateFunction::new_udf(
                function,
                vec![argument],
                distinct,
                filter,
                Vec::new(),
                None,
            ))
        };
        native(name, argument, form_of(oid)?, distinct, &call)
    }
}

/// A value that groups the rows of `input`.
///
/// DataFusion takes a unique column of one side of a join to determine all keys, and then drops keys of sorts and groups above.
/// A function hides the column (`findings/datafusion_group_order.sh`).
pub(super) fn group_key(value: &Held, input: &LogicalPlanBuilder) -> Df {
    match input.schema().functional_dependencies().is_empty() {
        true => value.expr.clone(),
        false => function::call("same", Work::Same, vec![value.clone()], value.form),
    }
}

/// One of DataFusion's aggregates of the same meaning.
fn native(
    name: &str,
    argument: Option<Held>,
    gives: ColumnType,
    distinct: bool,
    call: &dyn Fn(Arc<AggregateUDF>, Df) -> Df,
) -> SqlResult<Option<Made>> {
    use datafusion::functions_aggregate::{
        bool_and_or::{bool_and_udaf, bool_or_udaf},
        min_max::{max_udaf, min_udaf},
    };
    let Some(argument) = argument else {
        return Ok((name == "count").then(|| Made::Call(call(count_udaf(), lit(1_i64)), gives)));
    };
    let form = argument.form;
    Ok(Some(match name {
        "count" if distinct => match argument.key() {
            Ok(key) => Made::Call(call(count_udaf(), key), gives),
            Err(_) => return Ok(None),
        },
        "count" => Made::Call(call(count_udaf(), argument.expr), gives),
        "bool_and" | "every" => Made::Call(call(bool_and_udaf(), argument.expr), gives),
        "bool_or" => Made::Call(call(bool_or_udaf(), argument.expr), gives),
        "sum" | "avg" => match (sum_of(&argument), name) {
            (Some((sum, form)), "sum") => {
                let form = if form.pg_type == PgType::Int8 { gives } else { form };
                Made::Call(call(sum_udaf(), sum), form)
            }
            (Some((sum, form)), _) if form.pg_type != PgType::Float8 => {
                let form_of_sum = if form.pg_type == PgType::Int8 { fixed(COUNT_DIGITS, 0) } else { form };
                let total = call(sum_udaf(), sum);
                Made::Average { sum: total, form: form_of_sum, count: call(count_udaf(), argument.expr) }
            }
            (Some((value, _)), _) => Made::Call(call(avg_udaf(), value), gives),
            (None, _) => return Ok(None),
        },
        "min" | "max" => {
            let function = if name == "min" { min_udaf() } else { max_udaf() };
            match form.pg_type {
                PgType::Float4 | PgType::Float8 => {
                    let Ok(key) = argument.key() else { return Ok(None) };
                    Made::Float(call(function, key), form)
                }
                _ if argument.is_its_key() => Made::Call(call(function, argument.expr), form),
                _ => return Ok(None),
            }
        }
        _ => return Ok(None),
    }))
}

/// What is added up, and the form of the sum.
fn sum_of(argument: &Held) -> Option<(Df, ColumnType)> {
    Some(match argument.form.pg_type {
        PgType::Int2 | PgType::Int4 => (cast(argument.expr.clone(), COUNT), PgType::Int8.plain()),
        PgType::Int8 => {
            let digits = fixed(BIGINT_SUM_DIGITS, 0);
            (cast(argument.expr.clone(), data_type(digits)), fixed(MAX_PRECISION, 0))
        }
        PgType::Numeric => {
            let (_, scale) = argument.form.precision_scale()?;
            (
                cast(argument.expr.clone(), data_type(fixed(BIGINT_SUM_DIGITS.max(scale), scale))),
                fixed(MAX_PRECISION, scale),
            )
        }
        PgType::Float8 => (Summand::function().call(vec![argument.expr.clone()]), PgType::Float8.plain()),
        _ => return None,
    })
}

/// Aggregates, and columns outside of them that no key computes.
pub(super) fn leaves<'e>(expr: &'e Expr, done: &[(Expr, Held)], found: &mut Vec<&'e Expr>) {
    if done.iter().any(|(known, _)| known.ty == expr.ty && known.same(expr)) {
        return;
    }
    match &expr.kind {
        ExprKind::Agg(_) => found.push(expr),
        ExprKind::Var(var) if var.levels_up == 0 => found.push(expr),
        _ => expr.children().into_iter().for_each(|child| leaves(child, done, found)),
    }
}
