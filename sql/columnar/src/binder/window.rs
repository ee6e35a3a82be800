//! Translates window functions and their frames to DataFusion's.

use catalog::{
    error::SqlResult,
    types::{ColumnType, PgType, numeric::MAX_PRECISION},
};
use datafusion::{
    common::ScalarValue,
    functions_aggregate::{
        count::count_udaf,
        min_max::{max_udaf, min_udaf},
        sum::sum_udaf,
    },
    functions_window::{
        cume_dist::cume_dist_udwf,
        lead_lag::{lag_udwf, lead_udwf},
        nth_value::{first_value_udwf, last_value_udwf, nth_value_udwf},
        ntile::ntile_udwf,
        rank::{dense_rank_udwf, percent_rank_udwf, rank_udwf},
        row_number::row_number_udwf,
    },
    logical_expr::{
        Expr as Df, LogicalPlanBuilder, WindowFrame, WindowFrameBound, WindowFrameUnits, WindowFunctionDefinition,
        cast,
        expr::{WindowFunction, WindowFunctionParams},
        lit,
    },
};
use pg::tree::{
    Expr, ExprKind, FrameBound, FrameExclusion, FrameMode, Query, WindowClause, WindowFunc, {self},
};

use super::{
    Binder, column,
    encoding::{BoundExpr, column_type_of, data_type, numeric_type},
    from_datafusion, unsupported_error,
};
use crate::kernel::Summand;

/// Returns the PARTITION BY and ORDER BY of a window function's call, which may have an alias.
fn sort_keys(call: &Df) -> Option<(Vec<Df>, Vec<datafusion::logical_expr::SortExpr>)> {
    let Df::WindowFunction(call) = call.clone().unalias() else { return None };
    Some((call.params.partition_by, call.params.order_by))
}

impl Binder<'_> {
    /// Adds the query's window functions to `plan` as columns. Fails with 0A000 if one has no DataFusion equivalent.
    pub(super) fn bind_windows(&mut self, query: &Query, plan: LogicalPlanBuilder) -> SqlResult<LogicalPlanBuilder> {
        let mut calls: Vec<&Expr> = Vec::new();
        for target in &query.targets {
            target.expr.find(0, &mut |expr, depth| {
                if depth == 0
                    && matches!(expr.kind, ExprKind::Window(_))
                    && !calls.iter().any(|candidate| candidate.same(expr))
                {
                    calls.push(expr);
                }
                None::<()>
            });
        }

        let mut window_exprs = Vec::new();
        let mut computed_exprs = Vec::new();
        let mut key_columns = Vec::new();
        for expr in calls {
            let ExprKind::Window(call) = &expr.kind else { continue };
            let clause = &query.windows[call.winref - 1];
            let Some((mut value, form)) = self.bind_window_call(query, clause, call, column_type_of(expr.ty)?)? else {
                return Err(unsupported_error("this window function"));
            };
            self.precompute_keys(&mut value, &mut key_columns);

            let function_name = tree::function(call.oid).map_or("window", |function| function.name);
            let name = self.unique_name(function_name);
            let raw_name = self.unique_name(function_name);
            window_exprs.push((value.alias(&raw_name), raw_name, name.clone(), form));
            computed_exprs.push((expr.clone(), BoundExpr { expr: column(&name), form }));
        }
        if window_exprs.is_empty() {
            return Ok(plan);
        }

        let mut plan = self.join_subqueries(plan)?;
        let input_columns: Vec<Df> = plan.schema().columns().into_iter().map(Df::Column).collect();
        if !key_columns.is_empty() {
            let keys = key_columns.into_iter().map(|(key, name)| key.alias(name));
            plan = plan.project(input_columns.iter().cloned().chain(keys)).map_err(from_datafusion)?;
        }

        let (mut exprs, names): (Vec<Df>, Vec<(String, String, ColumnType)>) =
            window_exprs.into_iter().map(|(expr, raw_name, name, form)| (expr, (raw_name, name, form))).unzip();
        // Build one window node per sort order. A node sorts its input once, for all its functions.
        while let Some(keys) = exprs.first().map(sort_keys) {
            let same_order = Vec::from_iter(exprs.extract_if(.., |expr| sort_keys(expr) == keys));
            plan = plan.window(same_order).map_err(from_datafusion)?;
        }

        // DataFusion's ranking functions return unsigned integers, so cast to PostgreSQL's types.
        let typed =
            names.into_iter().map(|(raw_name, name, form)| cast(column(&raw_name), data_type(form)).alias(name));
        let plan = plan.project(input_columns.into_iter().chain(typed)).map_err(from_datafusion)?;
        self.level().computed_exprs.extend(computed_exprs);
        Ok(plan)
    }

    /// Replaces the function calls among a window's keys by columns, which it adds to `key_columns` with their names.
    /// The shuffle, the sort and the window operator would each evaluate such a call again.
    fn precompute_keys(&mut self, call: &mut Df, key_columns: &mut Vec<(Df, String)>) {
        let Df::WindowFunction(call) = call else { return };
        let WindowFunctionParams { partition_by, order_by, .. } = &mut call.params;
        let keys = partition_by.iter_mut().chain(order_by.iter_mut().map(|key| &mut key.expr));

        for key in keys.filter(|key| matches!(key, Df::ScalarFunction(_))) {
            let position = key_columns.iter().position(|(other, _)| other == key).unwrap_or(key_columns.len());
            if position == key_columns.len() {
                key_columns.push((key.clone(), self.unique_name("key")));
            }
            *key = column(&key_columns[position].1);
        }
    }

    fn bind_window_call(
        &mut self,
        query: &Query,
        clause: &WindowClause,
        call: &WindowFunc,
        result_type: ColumnType,
    ) -> SqlResult<Option<(Df, ColumnType)>> {
        let Some(window_frame) = frame(clause) else { return Ok(None) };
        if call.filter.is_some() {
            return Ok(None);
        }

        let arguments = call.args.iter().map(|argument| self.bind_scalar(argument)).collect::<SqlResult<Vec<_>>>()?;
        let name = tree::function(call.oid).filter(|function| !function.asks).map_or("", |function| function.name);
        // `nth_value(x, n)` needs a constant `n` of at least 1. For a smaller `n`, PostgreSQL raises an error, whereas
        // DataFusion counts from the end.
        if name == "nth_value" && call.args.last().and_then(|place| place.as_const()?.as_i64()) < Some(1) {
            return Ok(None);
        }

        // Unless the frame starts at UNBOUNDED PRECEDING, DataFusion updates a sum by subtracting the rows that leave
        // the frame. That is inexact for floats.
        let moves = !matches!(window_frame.start_bound, WindowFrameBound::Preceding(ref bound) if bound.is_null());
        let Some((fun, args, form)) = bind_window_function(name, &arguments, result_type, moves) else {
            return Ok(None);
        };

        // The result repeats a value of the argument, and only the window's input is checked for long ones.
        let is_long = matches!(data_type(form), arrow::datatypes::DataType::Utf8 | arrow::datatypes::DataType::Binary);
        let is_computed = !matches!(args.first(), Some(Df::Column(_) | Df::Literal(..)));
        if is_long && is_computed && !matches!(name, "lag" | "lead") {
            return Ok(None);
        }

        let partition_by = clause
            .partition
            .iter()
            .map(|item| self.bind_scalar(&query.targets[item.target].expr)?.key())
            .collect::<SqlResult<_>>()?;
        let mut order_by = Vec::with_capacity(clause.order.len());
        for item in &clause.order {
            let value = self.bind_scalar(&query.targets[item.target].expr)?;
            order_by.push(self.sort_key(query, item, &value)?);
        }

        let params = WindowFunctionParams {
            args,
            partition_by,
            order_by,
            window_frame,
            filter: None,
            null_treatment: None,
            distinct: false,
        };
        Ok(Some((Df::WindowFunction(Box::new(WindowFunction { fun, params })), form)))
    }
}

/// Returns the window's frame; `None` if DataFusion does not support it.
fn frame(clause: &WindowClause) -> Option<WindowFrame> {
    let frame = &clause.frame;
    if frame.exclusion != FrameExclusion::NoOthers {
        return None;
    }

    let offset = |expr: &Option<Expr>| {
        let offset = expr.as_ref()?.as_const()?.as_i64()?;
        u64::try_from(offset).ok()
    };
    let unbounded = |preceding: bool| {
        let none = ScalarValue::UInt64(None);
        if preceding { WindowFrameBound::Preceding(none) } else { WindowFrameBound::Following(none) }
    };
    let bound = |bound: FrameBound, expr: &Option<Expr>| {
        Some(match bound {
            FrameBound::UnboundedPreceding => unbounded(true),
            FrameBound::UnboundedFollowing => unbounded(false),
            FrameBound::CurrentRow => WindowFrameBound::CurrentRow,
            FrameBound::Preceding => WindowFrameBound::Preceding(ScalarValue::UInt64(Some(offset(expr)?))),
            FrameBound::Following => WindowFrameBound::Following(ScalarValue::UInt64(Some(offset(expr)?))),
        })
    };

    let has_offset = frame.start.is_some() || frame.end.is_some();
    let units = match frame.mode {
        FrameMode::Rows => WindowFrameUnits::Rows,
        FrameMode::Groups => return None,
        FrameMode::Range if has_offset => return None,
        // Without ORDER BY all rows are peers, so the frame is the whole partition.
        FrameMode::Range if clause.order.is_empty() => {
            return Some(WindowFrame::new_bounds(WindowFrameUnits::Rows, unbounded(true), unbounded(false)));
        }
        FrameMode::Range => WindowFrameUnits::Range,
    };

    let start = bound(frame.start_bound, &frame.start)?;
    let end = bound(frame.end_bound, &frame.end)?;
    Some(WindowFrame::new_bounds(units, start, end))
}

type BoundWindowFunction = (WindowFunctionDefinition, Vec<Df>, ColumnType);

/// Returns DataFusion's equivalent of a window function, its arguments, and the column type of its result.
fn bind_window_function(
    name: &str,
    arguments: &[BoundExpr],
    result_type: ColumnType,
    moves: bool,
) -> Option<BoundWindowFunction> {
    let window = |function| WindowFunctionDefinition::WindowUDF(function);
    let aggregate = |function| WindowFunctionDefinition::AggregateUDF(function);
    let first = arguments.first();
    let is_constant = |encoded: &BoundExpr| matches!(encoded.expr, Df::Literal(..)) && !encoded.is_null();
    let exprs = || arguments.iter().map(|encoded| encoded.expr.clone()).collect::<Vec<_>>();

    Some(match (name, first) {
        ("row_number", None) => (window(row_number_udwf()), Vec::new(), result_type),
        ("rank", None) => (window(rank_udwf()), Vec::new(), result_type),
        ("dense_rank", None) => (window(dense_rank_udwf()), Vec::new(), result_type),
        ("percent_rank", None) => (window(percent_rank_udwf()), Vec::new(), result_type),
        ("cume_dist", None) => (window(cume_dist_udwf()), Vec::new(), result_type),
        ("ntile", Some(count)) if is_constant(count) => {
            (window(ntile_udwf()), vec![cast(count.expr.clone(), super::expr::COUNT)], result_type)
        }
        ("lag" | "lead", Some(value)) if arguments.len() <= 2 && arguments[1..].iter().all(is_constant) => {
            let offset =
                arguments.get(1).map_or_else(|| lit(1_i64), |offset| cast(offset.expr.clone(), super::expr::COUNT));
            let function = if name == "lag" { lag_udwf() } else { lead_udwf() };
            let null = ScalarValue::try_from(&data_type(value.form)).ok()?;
            (window(function), vec![value.expr.clone(), offset, Df::Literal(null, None)], value.form)
        }
        ("first_value", Some(value)) => (window(first_value_udwf()), exprs(), value.form),
        ("last_value", Some(value)) => (window(last_value_udwf()), exprs(), value.form),
        ("nth_value", Some(value)) if arguments.get(1).is_some_and(is_constant) => (
            window(nth_value_udwf()),
            vec![value.expr.clone(), cast(arguments[1].expr.clone(), super::expr::COUNT)],
            value.form,
        ),
        ("count", None) => (aggregate(count_udaf()), vec![lit(1_i64)], result_type),
        ("count", Some(value)) => (aggregate(count_udaf()), vec![value.expr.clone()], result_type),
        ("min" | "max", Some(value)) if value.is_its_key() => {
            (aggregate(if name == "min" { min_udaf() } else { max_udaf() }), exprs(), value.form)
        }
        ("sum", Some(value)) => match value.form.pg_type {
            PgType::Int2 | PgType::Int4 => {
                (aggregate(sum_udaf()), vec![cast(value.expr.clone(), super::expr::COUNT)], result_type)
            }
            PgType::Int8 => {
                let digits = data_type(numeric_type(28, 0));
                (aggregate(sum_udaf()), vec![cast(value.expr.clone(), digits)], numeric_type(MAX_PRECISION, 0))
            }
            PgType::Numeric => {
                let (_, scale) = value.form.precision_scale()?;
                let digits = data_type(numeric_type(28.max(scale), scale));
                (aggregate(sum_udaf()), vec![cast(value.expr.clone(), digits)], numeric_type(MAX_PRECISION, scale))
            }
            PgType::Float8 if !moves => (aggregate(sum_udaf()), vec![Summand::function().call(exprs())], result_type),
            _ => return None,
        },
        _ => return None,
    })
}
