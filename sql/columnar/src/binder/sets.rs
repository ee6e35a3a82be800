//! Translates UNION, INTERSECT, EXCEPT and DISTINCT to DataFusion unions and aggregations.

use std::sync::Arc;

use arrow::compute::SortOptions;
use catalog::{
    error::SqlResult,
    types::{ColumnType, PgType},
};
use datafusion::{
    functions_aggregate::{
        expr_fn::{max, min},
        first_last::first_value,
    },
    logical_expr::{Expr as Df, ExprSchemable, LogicalPlanBuilder, lit},
};
use pg::tree::{Query, SetKind, SetOp, SetTree};

use super::{
    Binder, BoundQuery, column,
    encoding::{BoundExpr, column_type_of, unify_branches},
    from_datafusion,
    function::{self, Kernel},
    unsupported_error,
};

impl Binder<'_> {
    /// Binds a UNION, INTERSECT or EXCEPT. As in PostgreSQL, the analysed target list refers to the columns of the
    /// leftmost input. So the operation's result is put in scope in place of that input.
    pub(super) fn bind_set_query(&mut self, query: &Query, op: &SetOp) -> SqlResult<LogicalPlanBuilder> {
        let BoundQuery { plan, columns } = self.bind_set_operation(query, op)?;
        let mut relations = vec![Vec::new(); query.relations.len()];
        relations[op.leaves()[0]] = columns;
        self.level().relations = relations;
        Ok(LogicalPlanBuilder::from(plan))
    }

    fn bind_set_input(&mut self, query: &Query, part: &SetTree) -> SqlResult<BoundQuery> {
        match part {
            SetTree::Op(op) => self.bind_set_operation(query, op),
            SetTree::Leaf(at) => {
                let subquery =
                    query.relations[*at].subquery.as_ref().ok_or_else(|| unsupported_error("this set operation"))?;
                self.bind_query(subquery)
            }
        }
    }

    fn bind_set_operation(&mut self, query: &Query, op: &SetOp) -> SqlResult<BoundQuery> {
        if op.work.is_some() {
            return Err(unsupported_error("a recursive query"));
        }

        let left = self.bind_set_input(query, &op.left)?;
        let right = self.bind_set_input(query, &op.right)?;
        let mut lefts = Vec::new();
        let mut rights = Vec::new();
        let column_types = &query.set_op.as_ref().unwrap_or(op).columns;
        for ((a, b), (oid, _)) in left.columns.into_iter().zip(right.columns).zip(column_types) {
            // Both inputs already have the column types of the outermost set operation.
            let (pair, _) =
                unify_branches(vec![a.in_form(storage_type(&a, *oid)?), b.in_form(storage_type(&b, *oid)?)], *oid)?;
            let mut pair = pair.into_iter();
            lefts.extend(pair.next());
            rights.extend(pair.next());
        }

        // Add a boolean column that is false for rows of the left input and true for those of the right.
        let from = |side: bool| BoundExpr { expr: lit(side), form: PgType::Bool.plain() };
        let names: Vec<String> = lefts.iter().map(|encoded| self.name_for(&encoded.expr)).collect();
        let names = [names, vec![self.unique_name("side")]].concat();
        let forms: Vec<_> = lefts.iter().map(|encoded| encoded.form).collect();
        let side = |plan, columns: Vec<BoundExpr>, right: bool| {
            let aliased = columns.into_iter().chain([from(right)]).zip(&names);
            LogicalPlanBuilder::from(plan)
                .project(aliased.map(|(encoded, name)| encoded.expr.alias(name)))
                .map_err(from_datafusion)
        };

        let left = side(left.plan, lefts, false)?;
        let right = side(right.plan, rights, true)?;
        let rows = left.union(right.build().map_err(from_datafusion)?).map_err(from_datafusion)?;
        let columns: Vec<BoundExpr> =
            names.iter().zip(forms).map(|(name, form)| BoundExpr { expr: column(name), form }).collect();
        let side = column(&names[columns.len()]);

        // A column of an extension's type is compared by another one, which has its sort key.
        let is_key = |at: usize| op.groups.iter().any(|group| group.target == at);
        let (plan, columns) = match (op.kind, op.all) {
            (SetKind::Union, true) => self.add_projection(rows, columns)?,
            (SetKind::Union, false) => self.group_by_columns(rows, columns, is_key, Vec::new())?,
            (_, true) => return Err(unsupported_error("INTERSECT ALL and EXCEPT ALL")),
            (kind, false) => {
                let first = self.unique_name("side");
                let last = self.unique_name("side");
                // Each row is tagged with a boolean `side`: false if it comes from the left input, true from the right.
                // So the `min` and `max` of `side` over equal rows tell which inputs contain that row.
                let calls = vec![min(side.clone()).alias(&first), max(side).alias(&last)];
                let (rows, columns) = self.group_by_columns(rows, columns, is_key, calls)?;
                let condition = match kind {
                    SetKind::Except => datafusion::logical_expr::not(column(&last)),
                    _ => column(&last).and(datafusion::logical_expr::not(column(&first))),
                };
                self.add_projection(rows.filter(condition).map_err(from_datafusion)?, columns)?
            }
        };
        Ok(BoundQuery { plan: plan.build().map_err(from_datafusion)?, columns })
    }

    /// Binds DISTINCT ON without a sort. Each row is packed into bytes that start with its sort keys, so `min` over a
    /// group yields the group's first row.
    pub(super) fn bind_distinct_on(
        &mut self,
        query: &Query,
        plan: LogicalPlanBuilder,
        columns: Vec<BoundExpr>,
    ) -> SqlResult<(LogicalPlanBuilder, Vec<BoundExpr>)> {
        let mut parts = Vec::new();
        let is_distinct_key = |target| query.distinct_clause.keys.iter().any(|key| key.target == target);
        for item in query.sort.iter().filter(|item| !is_distinct_key(item.target)) {
            let key = self.sort_key(query, item, &columns[item.target])?;
            parts.push((key.expr, SortOptions::new(!key.asc, key.nulls_first)));
        }

        let mut places = Vec::with_capacity(columns.len());
        for column in &columns {
            let position = parts.iter().position(|(expr, _)| *expr == column.expr);
            places.push(position.unwrap_or(parts.len()));
            if position.is_none() {
                parts.push((column.expr.clone(), SortOptions::default()));
            }
        }

        let fields =
            parts.iter().map(|(expr, options)| expr.get_type(plan.schema()).map(|data_type| (data_type, *options)));
        let format = function::RowFormat::new(fields.collect::<Result<_, _>>().map_err(from_datafusion)?)?;
        let bytes = |expr| BoundExpr { expr, form: PgType::Bytea.plain() };
        let parts = parts.into_iter().map(|(expr, _)| bytes(expr)).collect();
        let row = function::call("pack", Kernel::Pack(Arc::clone(&format)), parts, PgType::Bytea.plain());

        let keys = query.distinct_clause.keys.iter().map(|key| columns[key.target].clone()).collect();
        let first = self.unique_name("first");
        let (plan, keys) = self.group_by_columns(plan, keys, |_| true, vec![min(row).alias(&first)])?;

        let unpack = |(at, part): (usize, &BoundExpr)| match query
            .distinct_clause
            .keys
            .iter()
            .position(|key| key.target == at)
        {
            // For a DISTINCT ON key, output the aggregation's group key directly, not its copy in the packed row.
            // A condition on this column can then move below the aggregation.
            Some(key) if part.is_its_group_key() => keys[key].clone(),
            _ => BoundExpr {
                expr: function::call(
                    "unpack",
                    Kernel::Unpack(Arc::clone(&format), places[at]),
                    vec![bytes(column(&first))],
                    part.form,
                ),
                form: part.form,
            },
        };
        self.add_projection(plan, columns.iter().enumerate().map(unpack).collect())
    }

    /// Groups the rows by the columns whose positions `is_key` accepts. The other columns take the group's first value,
    /// and the aggregates `calls` are computed for each group.
    pub(super) fn group_by_columns(
        &mut self,
        plan: LogicalPlanBuilder,
        columns: Vec<BoundExpr>,
        is_key: impl Fn(usize) -> bool,
        mut calls: Vec<Df>,
    ) -> SqlResult<(LogicalPlanBuilder, Vec<BoundExpr>)> {
        let mut keys = Vec::new();
        let mut outputs = Vec::new();
        for (at, encoded) in columns.into_iter().enumerate() {
            let name = self.name_for(&encoded.expr);
            if !is_key(at) {
                calls.push(first_value(encoded.expr, Vec::new()).alias(&name));
            } else if encoded.is_its_group_key() {
                keys.push(encoded.expr.alias(&name));
            } else {
                // Equal values may differ in representation (1.0 and 1.00), so group by the key and output the first
                // value.
                let key = self.unique_name("key");
                keys.push(encoded.key()?.alias(key));
                calls.push(first_value(encoded.expr, Vec::new()).alias(&name));
            }
            outputs.push(BoundExpr { expr: column(&name), form: encoded.form });
        }

        Ok((plan.aggregate(keys, calls).map_err(from_datafusion)?, outputs))
    }
}

/// Returns the column type for storing `encoded` as a value of the type `oid`. If `encoded` already has that type, its
/// type modifiers, such as a numeric's scale, are kept.
fn storage_type(encoded: &BoundExpr, oid: u32) -> SqlResult<ColumnType> {
    let plain = column_type_of(oid)?;
    Ok(if encoded.form.pg_type == plain.pg_type { encoded.form } else { plain })
}
