//! Translates the FROM clause to a DataFusion plan: tables, subqueries, VALUES, functions, and their joins.

use std::sync::Arc;

use arrow::{
    array::RecordBatch,
    datatypes::{Field, FieldRef, Schema},
};
use catalog::{ColumnDescriptor, Table, error::SqlResult, types::ColumnType};
use datafusion::{
    common::{DFSchema, TableReference},
    datasource::{MemTable, TableProvider, provider_as_source},
    logical_expr::{Expr as Df, JoinType, LogicalPlan, LogicalPlanBuilder, Union, cast, lit},
};
use pg::{
    Value,
    tree::{self, Expr, ExprKind, FromFunction, FromItem, JoinKind, Query, Relation},
};
use planner::plan::ColumnarTable;
use table::read::arrow_values::column_of;

use super::{
    Binder, base_name, column,
    encoding::{BoundExpr, column_type_of, data_type, field},
    from_datafusion, unsupported_error,
};
use crate::{
    counted_rows::CountedRows,
    scan::RegionTable,
    state,
    subplan::{Subplan, SubplanSource},
};

/// A bound FROM item: its DataFusion plan, and an expression for each of its columns.
type BoundFromItem = (LogicalPlanBuilder, Vec<BoundExpr>);

/// A WITH query with several references.
pub(super) struct SharedQuery {
    name: String,
    query: Query,
    /// The plan and the types of its columns, once the first reference is bound.
    plan: Option<(Arc<LogicalPlan>, Vec<ColumnType>)>,
}

/// Returns the WITH queries that are worth computing once: they have several references, aggregate, and read no outer
/// row. Others are computed for each reference, with that reference's conditions.
pub(super) fn shared_queries(query: &Query) -> Vec<SharedQuery> {
    let mut references = Vec::<(SharedQuery, usize)>::new();
    tree::visit_queries(query, &mut |query| {
        let ctes =
            query.relations.iter().filter_map(|relation| relation.cte.as_ref().zip(relation.subquery.as_deref()));
        for (cte, query) in ctes {
            match references.iter_mut().find(|(shared, _)| shared.name == cte.name && shared.query == *query) {
                Some((_, count)) => *count += 1,
                None => references.push((SharedQuery { name: cte.name.clone(), query: query.clone(), plan: None }, 1)),
            }
        }
    });

    let is_worthwhile = |query: &Query| {
        let mut aggregates = false;
        tree::visit_queries(query, &mut |query| aggregates |= query.grouping.is_grouped);
        aggregates && query.sort.is_empty() && !tree::reads_outer(query)
    };
    references
        .into_iter()
        .filter(|(shared, count)| *count > 1 && is_worthwhile(&shared.query))
        .map(|(shared, _)| shared)
        .collect()
}

impl Binder<'_> {
    /// Binds the FROM clause, and returns the join of its items.
    pub(super) fn bind_from(&mut self, query: &Query) -> SqlResult<LogicalPlanBuilder> {
        self.level().relations = vec![Vec::new(); query.relations.len()];

        let mut plan: Option<LogicalPlanBuilder> = None;
        for item in &query.from {
            let next = self.bind_from_item(query, item)?;
            plan = Some(match plan {
                None => next,
                Some(plan) => plan.cross_join(next.build().map_err(from_datafusion)?).map_err(from_datafusion)?,
            });
        }
        Ok(plan.unwrap_or_else(|| LogicalPlanBuilder::empty(true)))
    }

    fn bind_from_item(&mut self, query: &Query, item: &FromItem) -> SqlResult<LogicalPlanBuilder> {
        let join = match item {
            FromItem::Relation(at) => {
                let (mut plan, columns) = self.bind_relation(&query.relations[*at])?;
                self.level().relations[*at] = columns;
                for policy in &query.relations[*at].policies {
                    plan = add_pushdown_barrier(self.add_conditions(plan, [policy])?)?;
                }
                return Ok(plan);
            }
            FromItem::Join(join) => join,
        };

        let left = self.bind_from_item(query, &join.left)?;
        let right = self.bind_from_item(query, &join.right)?.build().map_err(from_datafusion)?;
        let kind = match join.kind {
            JoinKind::Inner => JoinType::Inner,
            JoinKind::Left => JoinType::Left,
            JoinKind::Right => JoinType::Right,
            JoinKind::Full => JoinType::Full,
        };

        if kind == JoinType::Inner {
            return self.add_conditions(left.cross_join(right).map_err(from_datafusion)?, &join.on);
        }

        let condition = match &join.on {
            Some(on) => self.bind_scalar(on)?.expr,
            None => lit(true),
        };
        self.refuse_subqueries()?;
        left.join_on(right, kind, [condition]).map_err(from_datafusion)
    }

    fn bind_relation(&mut self, relation: &Relation) -> SqlResult<BoundFromItem> {
        let is_referenced = |shared: &SharedQuery| {
            relation.cte.as_ref().is_some_and(|cte| cte.name == shared.name)
                && relation.subquery.as_deref() == Some(&shared.query)
        };
        match relation {
            Relation { subquery: Some(subquery), .. }
                if let Some(at) = self.shared_queries.iter().position(is_referenced) =>
            {
                self.bind_shared(at, subquery)
            }
            Relation { subquery: Some(subquery), .. } => {
                let source = self.bind_query(subquery)?;
                let plan =
                    if relation.is_barrier { add_pushdown_barrier(source.plan.into())? } else { source.plan.into() };
                Ok((plan, source.columns))
            }
            Relation { values: Some(rows), .. } => self.bind_values(relation, rows),
            Relation { function: Some(function), .. } => self.bind_generate_series(function),
            Relation { cte: None, tablesample: None, .. }
                if let Some(columnar_table) = self.block.tables.get(&relation.oid) =>
            {
                if relation.only || columnar_table.members.is_empty() {
                    self.scan_table(columnar_table, &columnar_table.table, &relation.name)
                } else {
                    self.scan_member_tables(columnar_table)
                }
            }
            _ => Err(unsupported_error("such a relation")),
        }
    }

    /// Binds a reference to `query`, the shared WITH query number `at`.
    fn bind_shared(&mut self, at: usize, query: &Query) -> SqlResult<BoundFromItem> {
        let (plan, forms) = match self.shared_queries[at].plan.clone() {
            Some(plan) => plan,
            None => {
                let source = self.bind_query(query)?;
                let (plan, columns) = self.add_projection(source.plan.into(), source.columns)?;
                let plan = Arc::new(plan.build().map_err(from_datafusion)?);
                let forms = columns.iter().map(|column| column.form).collect();
                self.shared_queries[at].plan.insert((plan, forms)).clone()
            }
        };

        let rename = |field: &FieldRef| {
            Field::clone(field).with_nullable(true).with_name(self.unique_name(base_name(field.name())))
        };
        let schema = Schema::new(Vec::from_iter(plan.schema().fields().iter().map(rename)));

        let columns = schema
            .fields()
            .iter()
            .zip(forms)
            .map(|(field, form)| BoundExpr { expr: column(field.name()), form })
            .collect();
        let schema = Arc::new(DFSchema::try_from(schema).map_err(from_datafusion)?);
        Ok((Subplan::plan(&schema, SubplanSource::Shared(plan)).into(), columns))
    }

    /// Builds a UNION ALL over the scans of a table's partitions, or of a table and its inheritance children.
    fn scan_member_tables(&mut self, columnar_table: &ColumnarTable) -> SqlResult<BoundFromItem> {
        let mut inputs = Vec::new();
        let mut outputs = Vec::<BoundExpr>::new();
        for oid in &columnar_table.members {
            let member = self.block.tables.get(oid).ok_or_else(|| unsupported_error("such a table"))?;
            let (mut plan, columns) = self.scan_table(member, &columnar_table.table, &member.table.name)?;
            if inputs.is_empty() {
                (plan, outputs) = self.add_projection(plan, columns)?;
            } else {
                // A union takes its column names from its first input.
                let aliased =
                    columns.into_iter().zip(&outputs).map(|(encoded, name)| encoded.expr.alias(name.expr.to_string()));
                plan = plan.project(aliased.collect::<Vec<_>>()).map_err(from_datafusion)?;
            }
            inputs.push(Arc::new(plan.build().map_err(from_datafusion)?));
        }

        if let [only] = &inputs[..] {
            return Ok((LogicalPlan::clone(only).into(), outputs));
        }
        let union = Union::try_new_with_loose_types(inputs).map_err(from_datafusion)?;
        Ok((LogicalPlan::Union(union).into(), outputs))
    }

    /// Builds a scan of the table `stored`. `named_table` is the table in the FROM clause: `stored` itself, or an
    /// ancestor of it by partitioning or inheritance. Returns the scan with the visible columns of `named_table`.
    fn scan_table(&mut self, stored: &ColumnarTable, named_table: &Table, alias: &str) -> SqlResult<BoundFromItem> {
        let names = Vec::from_iter(stored.table.columns.iter().map(|column| self.unique_name(base_name(&column.name))));
        let mut provider = RegionTable::new(Arc::clone(&stored.table), &names, stored.statistics.clone());
        alias.clone_into(&mut provider.alias);
        let plan = scan("t", Arc::new(provider))?;

        let scanned = plan.schema().columns();
        let read = |(_, column): (usize, &ColumnDescriptor)| {
            Some(BoundExpr {
                expr: Df::Column(scanned[stored.table.position(&column.name)?].clone()),
                form: column.column_type,
            })
        };
        let columns = named_table.visible().map(read).collect::<Option<_>>();
        Ok((plan, columns.ok_or_else(|| unsupported_error("such a table"))?))
    }

    fn bind_values(&mut self, relation: &Relation, rows: &[Vec<Expr>]) -> SqlResult<BoundFromItem> {
        let mut fields = Vec::new();
        let mut arrays = Vec::new();
        let mut columns = Vec::new();
        for (at, declared) in relation.columns.iter().enumerate() {
            let name = self.unique_name("value");
            let form = column_type_of(declared.ty)?;
            let values: Option<Vec<Value>> = rows.iter().map(|row| row.get(at)?.as_const().cloned()).collect();
            arrays.push(column_of([values.ok_or_else(|| unsupported_error("VALUES that read columns"))], form)?);
            fields.push(field(&name, form));
            columns.push(BoundExpr { expr: column(&name), form });
        }

        let batch = RecordBatch::try_new(Arc::new(Schema::new(fields)), arrays).map_err(from_datafusion)?;
        let table = MemTable::try_new(batch.schema(), vec![vec![batch]]).map_err(from_datafusion)?;
        self.add_projection(scan("rows", CountedRows::provider(Arc::new(table), rows.len() as f64))?, columns)
    }

    /// Binds a function in FROM. Only `generate_series` with constant integer arguments is supported; any other
    /// function fails with 0A000.
    fn bind_generate_series(&mut self, function: &FromFunction) -> SqlResult<BoundFromItem> {
        let unsupported = || unsupported_error("such a function in FROM");
        let ([(Expr { kind: ExprKind::Func(call), ty, .. }, 1)], false) = (&function.calls[..], function.ordinality)
        else {
            return Err(unsupported());
        };

        let form = column_type_of(*ty)?;
        let is_series =
            tree::function(call.oid).is_some_and(|function| function.name == "generate_series" && !function.asks);
        let constants: Option<Vec<&Value>> = call.args.iter().map(Expr::as_const).collect();
        let constants = constants.filter(|_| is_series && form.pg_type.is_integer()).ok_or_else(unsupported)?;
        let numbers: Option<Vec<i64>> = constants.into_iter().map(Value::as_i64).collect();

        // If an argument is NULL, the series has no rows, so substitute the empty series from 1 to 0.
        let numbers = numbers.unwrap_or_else(|| vec![1, 0]);
        let [start, stop, step] = [0, 1, 2].map(|at| numbers.get(at).map_or(1.0, |number| *number as f64));
        let series = state::series(&Vec::from_iter(numbers.into_iter().map(lit))).map_err(from_datafusion)?;
        let rows = CountedRows::provider(series, ((stop - start) / step).floor() + 1.0);
        self.add_projection(
            scan("series", rows)?,
            vec![BoundExpr { expr: cast(column("value"), data_type(form)), form }],
        )
    }
}

fn scan(name: &'static str, rows: Arc<dyn TableProvider>) -> SqlResult<LogicalPlanBuilder> {
    LogicalPlanBuilder::scan(TableReference::bare(name), provider_as_source(rows), None).map_err(from_datafusion)
}

/// Keeps outer conditions out of `plan` by a huge LIMIT, which no condition passes. The physical plan does not have it.
fn add_pushdown_barrier(plan: LogicalPlanBuilder) -> SqlResult<LogicalPlanBuilder> {
    plan.limit(0, Some(state::UNREACHABLE_ROWS)).map_err(from_datafusion)
}
