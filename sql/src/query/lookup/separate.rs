//! Which subqueries are run row by row, and cutting them out of the expressions they stand in: correlated ones that DataFusion
//! can't make a join of, and EXISTS, IN, ANY and ALL outside of WHERE.
//!
//! Works from the outermost query inwards. The columns of the outer row become placeholders of the subquery's plan, also
//! where a deeper subquery names them; a deeper subquery that is left with placeholders must run as often as the one around it,
//! so it is looked up as well, though nothing of its own row goes in.

use std::{collections::BTreeMap, sync::Arc};

use catalog::error::SqlError;
use datafusion::{
    common::{
        Column, DFSchema, Result,
        tree_node::{Transformed, TreeNode, TreeNodeRecursion},
    },
    logical_expr::{
        Expr, ExprSchemable, Filter, Join, JoinType, LogicalPlan, LogicalPlanBuilder, Subquery,
        expr_rewriter::NamePreserver,
        logical_plan::check_subquery_expr,
        utils::{conjunction, merge_schema, split_conjunction_owned},
    },
    optimizer::decorrelate::PullUpCorrelatedExpr,
};

use super::predicates::{self, Question};
use crate::query::{failure::external, lookup::Lookup, run, types};

/// Numbers the outer columns and the subqueries of one statement.
#[derive(Debug, Default)]
pub struct Numbers {
    next: usize,
}

impl Numbers {
    fn take(&mut self) -> usize {
        self.next += 1;
        self.next - 1
    }
}

/// The plan with every subquery that DataFusion can't make a join of as a [`Lookup`].
pub fn separate(plan: LogicalPlan, numbers: &mut Numbers) -> Result<LogicalPlan> {
    let plan = plan.map_children(|child| separate(child, numbers).map(Transformed::yes))?.data;
    let plan = match &plan {
        LogicalPlan::Filter(_) => separate_filter(plan, numbers)?,
        LogicalPlan::Join(join) if asks(join)? => separate_join(join.clone(), numbers)?,
        LogicalPlan::Projection(_) | LogicalPlan::Aggregate(_) | LogicalPlan::Sort(_) | LogicalPlan::Window(_) => {
            separate_node(plan, numbers)?
        }
        _ => plan,
    };
    plan.map_subqueries(|subquery| separate(subquery, numbers).map(Transformed::yes)).map(|plan| plan.data)
}

/// Conditions without look-ups are checked first, on fewer columns and so that less is looked up.
fn separate_filter(plan: LogicalPlan, numbers: &mut Numbers) -> Result<LogicalPlan> {
    let LogicalPlan::Filter(filter) = plan else { return Ok(plan) };
    let whole = LogicalPlan::Filter(filter.clone());
    let (mut plain, mut looked_up) = (Vec::new(), Vec::new());
    for condition in split_conjunction_owned(filter.predicate.clone()) {
        let wanted = condition.exists(|expr| Ok(wanted(&whole, expr, numbers)?.is_some()))?;
        if wanted { looked_up.push(condition) } else { plain.push(condition) }
    }
    let Some(condition) = conjunction(looked_up) else { return Ok(whole) };
    let mut input = filter.input;
    if let Some(plain) = conjunction(plain) {
        input = LogicalPlan::Filter(Filter::try_new(plain, input)?).into();
    }
    separate_node(LogicalPlan::Filter(Filter::try_new(condition, input)?), numbers)
}

/// Whether the condition of a join has a subquery in it.
fn asks(join: &Join) -> Result<bool> {
    join.filter
        .as_ref()
        .map_or(Ok(false), |condition| condition.exists(|expr| Ok(predicates::question(expr).is_some())))
}

/// Subqueries in ON. Those of an inner join are asked about its rows. An outer join keeps rows for which its condition does not hold: its
/// subqueries are asked about the rows of one side, before the join.
fn separate_join(join: Join, numbers: &mut Numbers) -> Result<LogicalPlan> {
    let columns = join.schema.columns();
    let Some(condition) = join.filter.clone() else { return Ok(LogicalPlan::Join(join)) };
    if join.join_type == JoinType::Inner {
        let rows = LogicalPlan::Join(Join { filter: None, ..join });
        return separate_filter(LogicalPlan::Filter(Filter::try_new(condition, rows.into())?), numbers);
    }
    let whole = LogicalPlan::Join(join.clone());
    let Join { mut left, mut right, .. } = join.clone();
    let condition = condition.transform_down(|expr| {
        let Some(asked) = wanted(&whole, &expr, numbers)? else { return Ok(Transformed::no(expr)) };
        let is_of = |side: &LogicalPlan| {
            asked.outer.iter().flat_map(|(_, expr)| expr.column_refs()).all(|column| side.schema().has_column(column))
        };
        let side = match (is_of(&join.left), is_of(&join.right)) {
            (true, _) => &mut left,
            (_, true) => &mut right,
            _ => {
                return Err(external(SqlError::unsupported(
                    "a subquery in ON that names columns of both sides of an outer join",
                )));
            }
        };
        let value = looked_up(Arc::make_mut(side), asked, numbers)?;
        Ok(Transformed::new(value, true, TreeNodeRecursion::Jump))
    })?;
    if !condition.transformed {
        return Ok(whole);
    }
    let join = LogicalPlan::Join(Join { left, right, filter: Some(condition.data), ..join }).recompute_schema()?;
    LogicalPlanBuilder::from(join).project(columns.into_iter().map(Expr::Column))?.build()
}

fn separate_node(plan: LogicalPlan, numbers: &mut Numbers) -> Result<LogicalPlan> {
    let [input] = plan.inputs().try_into().unwrap_or([&plan]);
    let mut input = input.clone();
    let names = NamePreserver::new(&plan);
    let mut found = false;
    let mut exprs = Vec::new();
    for expr in plan.expressions() {
        let saved = names.save(&expr);
        let expr = expr.transform_down(|expr| {
            let Some(asked) = wanted(&plan, &expr, numbers)? else { return Ok(Transformed::no(expr)) };
            found = true;
            let value = looked_up(&mut input, asked, numbers)?;
            Ok(Transformed::new(value, true, TreeNodeRecursion::Jump))
        })?;
        exprs.push(saved.restore(expr.data));
    }
    if !found {
        return Ok(plan);
    }
    let columns = plan.schema().columns();
    let changed = plan.with_new_exprs(exprs, vec![input])?;
    if changed.schema().fields().len() == columns.len() {
        return Ok(changed);
    }
    LogicalPlanBuilder::from(changed).project(columns.into_iter().map(Expr::Column))?.build()
}

/// Gives `input` a column with the subquery's value for each row: what stands for the subquery from here on.
fn looked_up(input: &mut LogicalPlan, asked: Wanted, numbers: &mut Numbers) -> Result<Expr> {
    let name = format!("#lookup{}", numbers.take());
    let subquery = separate(keep_conditions_above_totals(asked.subquery)?, numbers)?;
    *input = Lookup::plan(std::mem::take(input), subquery, asked.outer, name.clone())?;
    let value = Expr::Column(Column::new_unqualified(name));
    Ok(if asked.negated { Expr::Not(Box::new(value)) } else { value })
}

/// DataFusion 56 pushes a condition without columns below an aggregate without keys, which then still gives its row. A limit stops that.
fn keep_conditions_above_totals(plan: LogicalPlan) -> Result<LogicalPlan> {
    let limited = |node: LogicalPlan| match &node {
        LogicalPlan::Aggregate(total) if total.group_expr.is_empty() => {
            LogicalPlanBuilder::from(node).limit(0, Some(1))?.build().map(Transformed::yes)
        }
        _ => Ok(Transformed::no(node)),
    };
    let kept = plan.transform_down(|node| match node {
        LogicalPlan::Filter(_) => Ok(Transformed { tnr: TreeNodeRecursion::Jump, ..node.transform_up(limited)? }),
        other => Ok(Transformed::no(other)),
    });
    Ok(kept?.data)
}

/// A subquery of one value, whose outer columns are placeholders.
struct Wanted {
    subquery: LogicalPlan,
    outer: Vec<(usize, Expr)>,
    /// Its value is the opposite of what is asked.
    negated: bool,
}

/// The subquery that `expr` of `node` is, when it is one to look up.
fn wanted(node: &LogicalPlan, expr: &Expr, numbers: &mut Numbers) -> Result<Option<Wanted>> {
    let Some((subquery, question)) = predicates::question(expr) else { return Ok(None) };
    let row = merge_schema(&node.inputs());
    let mut binding = Binding { row: &row, outer: Vec::new(), deep: false, numbers };
    let mut bound = binding.plan(subquery.subquery.as_ref().clone(), &mut Vec::new())?;
    let Binding { mut outer, deep, .. } = binding;
    let left_alone = match question {
        // A join would run the subquery once for all rows.
        _ if !outer.is_empty() && super::is_volatile(&bound)? => false,
        Question::Value => {
            let free = outer.is_empty() && !mentions_outer(&bound)?;
            free || (!outer.is_empty() && !deep && is_joinable(node, expr, subquery, question, numbers)?)
        }
        // DataFusion joins these for WHERE only.
        _ => matches!(node, LogicalPlan::Filter(_)) && !deep && is_joinable(node, expr, subquery, question, numbers)?,
    };
    if left_alone {
        return Ok(None);
    }
    let mut negated = false;
    match question {
        Question::Value => {}
        Question::Exists { negated: not } => {
            bound = predicates::exists(bound)?;
            negated = not;
        }
        Question::Compared { operand, op, all, negated: not } => {
            let number = numbers.take();
            let field = types::unnamed(&operand.to_field(&row)?.1);
            bound = predicates::compared(bound, run::outer(number, field), op, all)?;
            outer.push((number, operand.clone()));
            negated = not;
        }
    }
    Ok(Some(Wanted { subquery: bound, outer, negated }))
}

/// DataFusion makes a join of it.
fn is_joinable(
    node: &LogicalPlan,
    expr: &Expr,
    subquery: &Subquery,
    question: Question<'_>,
    numbers: &mut Numbers,
) -> Result<bool> {
    if !matches!(node, LogicalPlan::Filter(_) | LogicalPlan::Projection(_)) {
        return Ok(false);
    }
    // As it will see it: a look-up inside may stand in its way.
    let plan = separate(subquery.subquery.as_ref().clone(), numbers)?;
    let mut pulled = match question {
        Question::Value => PullUpCorrelatedExpr::new().with_need_handle_count_bug(true),
        Question::Exists { .. } => PullUpCorrelatedExpr::new().with_exists_sub_query(true),
        Question::Compared { .. } => PullUpCorrelatedExpr::new(),
    };
    let output = plan.schema().columns().into_iter().filter(|_| !matches!(question, Question::Value));
    let output: Vec<Column> = output.collect();
    Ok(check_subquery_expr(node, &plan, expr).is_ok()
        && !filters_aggregate_by_outer(&plan, question)?
        && plan.rewrite(&mut pulled).is_ok()
        && pulled.can_pull_up
        && names_differ(pulled.correlated_subquery_cols_map.values().flatten().chain(&output)))
}

/// A condition over an aggregate's row names an outer column. Where that fails, DataFusion 56 gives the count of no rows instead of NULL.
/// EXISTS and IN over groups have no such row.
fn filters_aggregate_by_outer(plan: &LogicalPlan, question: Question<'_>) -> Result<bool> {
    let may_be_wrong = |node: &LogicalPlan| {
        let LogicalPlan::Aggregate(aggregate) = node else { return Ok(false) };
        Ok(aggregate.group_expr.is_empty() || matches!(question, Question::Value))
    };
    plan.exists(|node| match node {
        LogicalPlan::Filter(filter) if filter.predicate.contains_outer() => filter.input.exists(may_be_wrong),
        _ => Ok(false),
    })
}

/// Whether no two of the columns have one name. DataFusion 56 joins a subquery's rows under one table name: of `a.x = b.x + c.x`
/// with b and c in the subquery it makes `a.x = subquery.x + subquery.x`.
fn names_differ<'a>(columns: impl Iterator<Item = &'a Column>) -> bool {
    let mut known: BTreeMap<&str, &Column> = BTreeMap::new();
    columns.into_iter().all(|column| *known.entry(&column.name).or_insert(column) == column)
}

/// Depends on rows that a look-up around it is for.
fn mentions_outer(plan: &LogicalPlan) -> Result<bool> {
    let mut mentions = false;
    plan.apply_with_subqueries(|node| {
        node.apply_expressions(|expr| {
            mentions |= expr.exists(|expr| {
                Ok(matches!(expr, Expr::Placeholder(placeholder) if run::outer_number(placeholder).is_some()))
            })?;
            Ok(TreeNodeRecursion::Continue)
        })
    })?;
    Ok(mentions)
}

/// Puts placeholders in the place of an outer row's columns.
struct Binding<'a> {
    row: &'a DFSchema,
    outer: Vec<(usize, Expr)>,
    /// A subquery of the subquery names the row.
    deep: bool,
    numbers: &'a mut Numbers,
}

impl Binding<'_> {
    /// `between` are the rows of the queries between the outer one and this plan, whose columns hide it.
    fn plan(&mut self, plan: LogicalPlan, between: &mut Vec<DFSchema>) -> Result<LogicalPlan> {
        let bound = plan.transform_up(|node| {
            // What stands above a subquery's select list finds an outer column in it by its name.
            let names = NamePreserver::new(&node);
            let node = node.map_expressions(|expr| {
                let saved = names.save(&expr);
                let bound = expr.transform_up(|expr| Ok(self.column(expr, between)))?;
                Ok(bound.update_data(|expr| saved.restore(expr)))
            })?;
            let node = node.data;
            between.push(merge_schema(&node.inputs()));
            let node = node.map_subqueries(|subquery| {
                let LogicalPlan::Subquery(subquery) = subquery else { return Ok(Transformed::no(subquery)) };
                let plan = self.plan(subquery.subquery.as_ref().clone(), between)?;
                let outer_ref_columns = plan.all_out_ref_exprs();
                let bound = Subquery { subquery: plan.into(), outer_ref_columns, spans: subquery.spans };
                Ok(Transformed::yes(LogicalPlan::Subquery(bound)))
            })?;
            between.pop();
            Ok(Transformed::yes(node.data))
        })?;
        Ok(bound.data)
    }

    fn column(&mut self, expr: Expr, between: &[DFSchema]) -> Transformed<Expr> {
        let Expr::OuterReferenceColumn(field, column) = &expr else { return Transformed::no(expr) };
        let hidden = between.iter().any(|row| row.has_column(column));
        if hidden || !self.row.has_column(column) {
            return Transformed::no(expr);
        }
        self.deep |= !between.is_empty();
        let named = Expr::Column(column.clone());
        let known = self.outer.iter().find(|(_, known)| *known == named).map(|(number, _)| *number);
        let number = known.unwrap_or_else(|| {
            let number = self.numbers.take();
            self.outer.push((number, named));
            number
        });
        Transformed::yes(run::outer(number, types::unnamed(field)))
    }
}
