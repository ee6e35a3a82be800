//! Binds the clauses of one SELECT that apply after FROM and WHERE.

use std::{cmp::Reverse, mem, rc::Rc};

use catalog::error::{SqlError, SqlResult, sql_error};
use pg::{
    eval::{self, SortOrder},
    tree::{self, CastForm, Expr, ExprKind, Frame, Func, FuncForm, Query, SortGroup},
};

use super::{Binder, scope::GroupKey};
use crate::{
    expression::{Assignments, boolean, sorts_rows},
    logical::{BlockOrigin, Grouping, LimitClause, QueryBlock, WindowClause, inner_join},
    plan::{ColumnId, GroupingSets, SortKey},
};

/// Subqueries nested deeper than this are not offered separately to the columnar engine. Each offered subquery needs a
/// copy of its whole query tree, so memory use would grow quadratically with the depth.
const MAX_ORIGIN_DEPTH: usize = 8;
const MIXED_KEYS: &str = "Some of the datatypes only support hashing, while others only support sorting.";

impl Binder<'_, '_> {
    pub(super) fn bind_block(&mut self, query: &Query) -> SqlResult<QueryBlock> {
        if !has_grouping_sets(query) {
            check_comparable(&query.grouping.keys, "GROUP BY")?;
        }
        check_comparable(&query.distinct_clause.keys, "DISTINCT")?;

        let tree = match &query.set_op {
            Some(operation) => self.bind_set_query(query, operation)?,
            None => self.bind_join_tree(query)?,
        };
        let mut block = QueryBlock::new(tree, Vec::new());

        let offset = self.bind_optional(&query.limit_clause.offset)?;
        let count = self.bind_optional(&query.limit_clause.count)?;
        block.limit = LimitClause { offset, count, with_ties: query.limit_clause.with_ties };

        let mut grouping = Grouping::default();
        let mut targets = self.bind_targets(query, &mut grouping)?;
        if query.grouping.is_grouped {
            grouping.having = self.bind_exprs(&query.grouping.having)?;
            grouping.calls = mem::take(&mut self.level.aggregates);
            // As in PostgreSQL, an aggregate that sorts its inputs needs sorted groups.
            if query.grouping.keys.iter().any(|key| key.sort == 0)
                && grouping.calls.iter().any(|(_, call)| sorts_rows(call))
            {
                return Err(cannot_implement_error("GROUP BY", MIXED_KEYS));
            }
            grouping.sets = self.bind_grouping_sets(query)?;
            // Without group keys and aggregates the result does not depend on the input rows. So, like PostgreSQL, skip
            // reading them by adding WHERE false.
            if grouping.keys.is_empty() && grouping.calls.is_empty() {
                block.tree = inner_join([block.tree], vec![boolean(false)]);
            }
            block.grouping = Some(grouping);
        }

        block.windows = self.bind_windows(query, &mut targets, &mut block.window_keys)?;
        self.project(query, &mut targets, &mut block);
        block.distinct = self.bind_sort_keys(&query.distinct_clause.keys, &mut targets, &mut block.projection);
        block.is_distinct_on = query.distinct_clause.is_on;
        block.sort = self.bind_sort_keys(&query.sort, &mut targets, &mut block.projection);

        block.row_marks = mem::take(&mut self.level.row_marks);
        block.origin = self.block_origin(query, &block.output);
        Ok(block)
    }

    /// Adds the computation of the select list to `block`, with a register (value slot) for each expression. Volatile
    /// expressions are evaluated from left to right, even if they are also sort keys.
    fn project(&mut self, query: &Query, targets: &mut [Expr], block: &mut QueryBlock) {
        let own_key = |at: usize| query.sort.iter().chain(&query.distinct_clause.keys).find(|item| item.target == at);
        // As in PostgreSQL, a volatile select list expression that is identical to an ORDER BY key reuses that key's
        // value.
        let equal_key = |target: &Expr| {
            query.sort.iter().find(|item| targets[item.target] == *target && self.state.estimator.is_volatile(target))
        };
        let keys =
            Vec::from_iter(targets.iter().enumerate().map(|(at, target)| own_key(at).or_else(|| equal_key(target))));

        for (at, key) in keys.into_iter().enumerate() {
            if let Some(item) = key {
                self.bind_sort_key(item, &mut targets[item.target], &mut block.projection);
            }
            let column =
                self.ensure_register(targets[key.map_or(at, |item| item.target)].clone(), &mut block.projection);
            let is_output = !query.targets[at].junk || pg::current_of::is_hidden_column(&query.targets[at]);
            if is_output {
                block.output.push(column);
            }
        }
    }

    /// Returns the analysed query for the columnar engine; `None` if the engine is certain not to be used.
    fn block_origin(&self, query: &Query, output: &[ColumnId]) -> Option<Rc<BlockOrigin>> {
        let may_be_large = |relation: &tree::Relation| {
            relation.values.is_none() && (relation.oid == 0 || !pg::oids::is_system(relation.oid))
        };
        let is_candidate = self.state.request.columnar.is_some()
            && self.outer_levels.len() <= MAX_ORIGIN_DEPTH
            && query.relations.iter().any(may_be_large);
        if !is_candidate {
            return None;
        }

        let relations = self.level.relations.iter().map(|scope| {
            let columns = &scope.columns[scope.columns.partition_point(|(number, _)| *number < 1)..];
            (columns.iter().map(|(_, value)| eval::as_column(value)).collect(), scope.origin.clone())
        });
        let query = (!std::ptr::eq(query, self.state.request.statement.query())).then(|| query.clone());
        Some(Rc::new(BlockOrigin { query, output: output.to_vec(), relations: relations.collect() }))
    }

    /// Binds the GROUP BY keys, and then the rest of the select list, which may refer to them. Returns the bound list.
    fn bind_targets(&mut self, query: &Query, grouping: &mut Grouping) -> SqlResult<Vec<Expr>> {
        let mut bound = vec![None; query.targets.len()];
        let mut keys = Vec::new();
        for item in &query.grouping.keys {
            let mut target = query.targets[item.target].expr.clone();
            let operand = key_operand(&mut target, item);
            let value = self.bind_expr(operand)?;
            // With grouping sets, copy each key into a separate register (value slot). The key is set to NULL for the
            // sets that lack it, while aggregates over the same column still need the original value.
            let column = if has_grouping_sets(query) {
                self.assign(value, &mut grouping.inputs)
            } else {
                self.ensure_register(value, &mut grouping.inputs)
            };

            grouping.keys.push(SortKey { column, order: SortOrder::new(operand.ty, item) });
            let source = mem::replace(operand, eval::column(column, operand.ty, operand.typmod));
            keys.push((item.target, GroupKey { source, column }));
            bound[item.target] = Some(target);
        }

        keys.sort_by_key(|(target, _)| *target);
        self.level.group_keys = keys.into_iter().map(|(_, key)| key).collect();
        bound
            .into_iter()
            .zip(&query.targets)
            .map(|(key, target)| key.map_or_else(|| self.bind_expr(&target.expr), Ok))
            .collect()
    }

    fn bind_grouping_sets(&mut self, query: &Query) -> SqlResult<Option<GroupingSets>> {
        if query.grouping.sets.is_empty() && self.level.groupings.is_empty() {
            return Ok(None);
        }

        let positions = |targets: &Vec<usize>| -> Vec<usize> {
            targets
                .iter()
                .filter_map(|target| query.grouping.keys.iter().position(|item| item.target == *target))
                .collect()
        };
        let sets = if has_grouping_sets(query) {
            tree::expand_grouping_sets(&query.grouping.sets, query.grouping.is_distinct)
        } else {
            Some(vec![query.grouping.keys.iter().map(|item| item.target).collect()])
        };
        let mut sets: Vec<_> = sets.ok_or_else(SqlError::too_complex)?.iter().map(positions).collect();
        for set in &sets {
            check_comparable(set.iter().map(|at| &query.grouping.keys[*at]), "GROUP BY")?;
        }

        // Larger sets come first, so that totals follow their detail rows.
        sets.sort_by_key(|set| Reverse(set.len()));
        let groupings = self.level.groupings.iter().map(|(column, targets)| (*column, positions(targets))).collect();
        Ok(Some(GroupingSets { sets, groupings }))
    }

    fn bind_windows(
        &mut self,
        query: &Query,
        targets: &mut [Expr],
        keys: &mut Assignments,
    ) -> SqlResult<Vec<WindowClause>> {
        let mut windows = Vec::new();
        for at in window_order(query) {
            let uses_window = |call: &Expr| matches!(&call.kind, ExprKind::Window(call) if call.winref == at + 1);
            let calls: Assignments = self.level.window_calls.extract_if(.., |(_, call)| uses_window(call)).collect();
            if calls.is_empty() {
                continue;
            }

            let source = &query.windows[at];
            if source.partition.iter().any(|item| item.sort == 0) {
                let detail = "Window partitioning columns must be of sortable datatypes.";
                return Err(cannot_implement_error("window PARTITION BY", detail));
            }

            let start = self.bind_optional(&source.frame.start)?;
            let end = self.bind_optional(&source.frame.end)?;
            let partition = self.bind_sort_keys(&source.partition, targets, keys);
            let order = self.bind_sort_keys(&source.order, targets, keys);
            windows.push(WindowClause { partition, order, frame: Frame { start, end, ..source.frame }, calls });
        }
        Ok(windows)
    }

    fn bind_sort_keys(
        &mut self,
        items: &[SortGroup],
        targets: &mut [Expr],
        assignments: &mut Assignments,
    ) -> Vec<SortKey> {
        items.iter().map(|item| self.bind_sort_key(item, &mut targets[item.target], assignments)).collect()
    }

    /// Returns the sort key for `item`. The key is computed into a register (value slot), and the select list entry
    /// `target` is rewritten to read it, so that a volatile key is evaluated only once.
    fn bind_sort_key(&mut self, item: &SortGroup, target: &mut Expr, assignments: &mut Assignments) -> SortKey {
        let operand = key_operand(target, item);
        let column = self.ensure_register(operand.clone(), assignments);
        *operand = eval::column(column, operand.ty, operand.typmod);
        SortKey { column, order: SortOrder::new(operand.ty, item) }
    }
}

fn has_grouping_sets(query: &Query) -> bool {
    !query.grouping.sets.is_empty()
}

/// Returns the expression that is compared when sorting or grouping by the select list entry `target`. That is normally
/// `target` itself. But a set operation may have wrapped the entry in implicit casts, which are skipped.
fn key_operand<'e>(target: &'e mut Expr, item: &SortGroup) -> &'e mut Expr {
    fn has_operand(expr: &mut Expr, type_oid: u32) -> bool {
        let operand_type = cast_operand(expr).ty;
        expr.ty == type_oid || (operand_type != expr.ty && has_operand(cast_operand(expr), type_oid))
    }

    match tree::first_argument_type(item.equal) {
        Some(operand_type) if target.ty != operand_type && has_operand(target, operand_type) => {
            key_operand(cast_operand(target), item)
        }
        _ => target,
    }
}

/// Returns the operand of an implicit cast, or `expr` itself if it is not one.
fn cast_operand(expr: &mut Expr) -> &mut Expr {
    match expr {
        Expr { kind: ExprKind::Func(Func { form: FuncForm::ImplicitCast, args, .. }), .. } => &mut args[0],
        Expr { kind: ExprKind::Relabel(operand, CastForm::Implicit), .. } => operand,
        other => other,
    }
}

/// Returns the indexes of the query's windows in PostgreSQL's evaluation order (`select_active_windows`). Windows with
/// a common key prefix are adjacent and share a sort. Windows that match ORDER BY come last.
fn window_order(query: &Query) -> Vec<usize> {
    let mentions = || {
        let of_windows = query.windows.iter().flat_map(|window| window.order.iter().chain(&window.partition));
        query.sort.iter().chain(&query.grouping.keys).chain(&query.distinct_clause.keys).chain(of_windows)
    };
    let rank =
        |item: &SortGroup| (mentions().position(|first| first.target == item.target), item.operator, item.nulls_first);

    let mut order: Vec<usize> = (0..query.windows.len()).collect();
    order.sort_by_cached_key(|at| {
        let window = &query.windows[*at];
        Reverse(window.partition.iter().chain(&window.order).map(rank).collect::<Vec<_>>())
    });
    order
}

/// Fails with 0A000, as PostgreSQL does, unless the keys are all sortable or all hashable.
pub(super) fn check_comparable<'k>(
    keys: impl IntoIterator<Item = &'k SortGroup> + Clone,
    clause: &str,
) -> SqlResult<()> {
    if keys.clone().into_iter().all(|key| key.sort != 0) || keys.into_iter().all(|key| key.hashable) {
        return Ok(());
    }
    Err(cannot_implement_error(clause, MIXED_KEYS))
}

pub(super) fn cannot_implement_error(clause: &str, detail: &str) -> SqlError {
    sql_error!(FEATURE_NOT_SUPPORTED, "could not implement {clause}").with_detail(detail)
}
