//! Translates the FROM clause to a DataFusion plan: tables, subqueries, VALUES, functions, and their joins.

use std::sync::Arc;

use arrow::{array::RecordBatch, datatypes::Schema};
use catalog::{ColumnDescriptor, Table, error::SqlResult};
use datafusion::{
    common::TableReference,
    datasource::{MemTable, TableProvider, provider_as_source},
    logical_expr::{Expr as Df, JoinType, LogicalPlanBuilder, cast, lit},
};
use pg::{
    Value,
    tree::{self, Expr, ExprKind, FromFunction, FromItem, JoinKind, Query, Relation, SecurityGate},
};
use planner::plan::ColumnarTable;
use table::read::arrow_values::column_of;

use super::{
    Binder, column,
    encoding::{ArrowEncoding, data_type, field, form_of},
    from_datafusion, refused, stem,
};
use crate::{scan::RegionTable, state};

/// A bound FROM item: its DataFusion plan, and an expression for each of its columns.
type BoundFromItem = (LogicalPlanBuilder, Vec<ArrowEncoding>);

impl Binder<'_> {
    /// Binds the FROM clause, and returns the join of its items.
    pub(super) fn from(&mut self, query: &Query) -> SqlResult<LogicalPlanBuilder> {
        self.level().relations = vec![Vec::new(); query.relations.len()];
        let mut plan: Option<LogicalPlanBuilder> = None;
        for item in &query.from {
            let next = self.item(query, item)?;
            plan = Some(match plan {
                None => next,
                Some(plan) => plan.cross_join(next.build().map_err(from_datafusion)?).map_err(from_datafusion)?,
            });
        }
        Ok(plan.unwrap_or_else(|| LogicalPlanBuilder::empty(true)))
    }

    fn item(&mut self, query: &Query, item: &FromItem) -> SqlResult<LogicalPlanBuilder> {
        let join = match item {
            FromItem::Relation(at) => {
                let (plan, columns) = self.relation(&query.relations[*at])?;
                self.level().relations[*at] = columns;
                return Ok(plan);
            }
            FromItem::Join(join) => join,
        };
        let left = self.item(query, &join.left)?;
        if let (Some(_), Some(policies)) = (SecurityGate::of(&join.right, &query.relations), &join.on) {
            return barrier(left.filter(self.condition(policies)?).map_err(from_datafusion)?);
        }
        let right = self.item(query, &join.right)?.build().map_err(from_datafusion)?;
        let kind = match join.kind {
            JoinKind::Inner => JoinType::Inner,
            JoinKind::Left => JoinType::Left,
            JoinKind::Right => JoinType::Right,
            JoinKind::Full => JoinType::Full,
            _ => return Err(refused("such a join")),
        };
        let has_subquery =
            |on: &Expr| on.find(0, &mut |expr, _| matches!(expr.kind, ExprKind::SubLink(_)).then_some(())).is_some();
        match &join.on {
            None if kind == JoinType::Inner => left.cross_join(right),
            None => left.join_on(right, kind, [lit(true)]),
            // DataFusion turns subqueries into joins only in filters, not in join conditions.
            Some(on) if kind == JoinType::Inner && has_subquery(on) => {
                left.cross_join(right).map_err(from_datafusion)?.filter(self.condition(on)?)
            }
            Some(on) => left.join_on(right, kind, [self.condition(on)?]),
        }
        .map_err(from_datafusion)
    }

    fn relation(&mut self, relation: &Relation) -> SqlResult<BoundFromItem> {
        match relation {
            Relation { subquery: Some(subquery), .. } => {
                let source = self.query_in_from(subquery)?;
                let is_barrier = self.block.names.view_has_option(relation.oid, "security_barrier");
                Ok((if is_barrier { barrier(source.plan.into())? } else { source.plan.into() }, source.columns))
            }
            Relation { values: Some(rows), .. } => self.values(relation, rows),
            Relation { function: Some(function), .. } => self.series(function),
            Relation { cte: None, tablesample: None, .. }
                if let Some(columnar_table) = self.block.tables.get(&relation.oid) =>
            {
                if relation.only || columnar_table.members.is_empty() {
                    self.table(columnar_table, &columnar_table.table)
                } else {
                    self.members(columnar_table)
                }
            }
            _ => Err(refused("such a relation")),
        }
    }

    /// Builds a UNION ALL over the scans of a table's partitions, or of a table and its inheritance children.
    fn members(&mut self, columnar_table: &ColumnarTable) -> SqlResult<BoundFromItem> {
        let mut all: Option<BoundFromItem> = None;
        for oid in &columnar_table.members {
            let member = self.block.tables.get(oid).ok_or_else(|| refused("such a table"))?;
            let (plan, columns) = self.table(member, &columnar_table.table)?;
            all = Some(match all {
                None => self.projected(plan, columns)?,
                Some((first, names)) => {
                    // A union takes its column names from its first input.
                    let aliased = columns
                        .into_iter()
                        .zip(&names)
                        .map(|(encoded, name)| encoded.expr.alias(name.expr.to_string()));
                    let plan = plan
                        .project(aliased.collect::<Vec<_>>())
                        .and_then(LogicalPlanBuilder::build)
                        .map_err(from_datafusion)?;
                    (first.union(plan).map_err(from_datafusion)?, names)
                }
            });
        }
        all.ok_or_else(|| refused("a table without members"))
    }

    /// Builds a scan of the table `stored`. `named_table` is the table in the FROM clause: `stored` itself, or an
    /// ancestor of it by partitioning or inheritance. Returns the scan with the visible columns of `named_table`.
    fn table(&mut self, stored: &ColumnarTable, named_table: &Table) -> SqlResult<BoundFromItem> {
        let names = Vec::from_iter(stored.table.columns.iter().map(|column| self.name(stem(&column.name))));
        let provider = RegionTable::new(Arc::clone(&stored.table), &names, stored.statistics.clone());
        // If DataFusion knows the primary key, it can turn a scalar subquery with equalities on the whole key into a
        // join.
        let is_in_expression = self.levels.len() > 1 && !self.level().in_from;
        let plan = scan("t", Arc::new(if is_in_expression { provider.with_key() } else { provider }))?;
        let scanned = plan.schema().columns();
        let read = |(_, column): (usize, &ColumnDescriptor)| {
            Some(ArrowEncoding {
                expr: Df::Column(scanned[stored.table.position(&column.name)?].clone()),
                form: column.column_type,
            })
        };
        Ok((plan, named_table.visible().map(read).collect::<Option<_>>().ok_or_else(|| refused("such a table"))?))
    }

    fn values(&mut self, relation: &Relation, rows: &[Vec<Expr>]) -> SqlResult<BoundFromItem> {
        let (mut fields, mut arrays, mut columns) = (Vec::new(), Vec::new(), Vec::new());
        for (at, declared) in relation.columns.iter().enumerate() {
            let (name, form) = (self.name("value"), form_of(declared.ty)?);
            let values: Option<Vec<Value>> = rows.iter().map(|row| row.get(at)?.as_const().cloned()).collect();
            arrays.push(column_of([values.ok_or_else(|| refused("VALUES that read columns"))], form)?);
            fields.push(field(&name, form));
            columns.push(ArrowEncoding { expr: column(&name), form });
        }
        let batch = RecordBatch::try_new(Arc::new(Schema::new(fields)), arrays).map_err(from_datafusion)?;
        let table = MemTable::try_new(batch.schema(), vec![vec![batch]]).map_err(from_datafusion)?;
        self.projected(scan("rows", Arc::new(table))?, columns)
    }

    /// Binds a function in FROM. Only `generate_series` with constant integer arguments is supported; any other
    /// function fails with 0A000.
    fn series(&mut self, function: &FromFunction) -> SqlResult<BoundFromItem> {
        let other = || refused("such a function in FROM");
        let ([(Expr { kind: ExprKind::Func(call), ty, .. }, 1)], false) = (&function.calls[..], function.ordinality)
        else {
            return Err(other());
        };
        let form = form_of(*ty)?;
        let is_series =
            tree::function(call.oid).is_some_and(|function| function.name == "generate_series" && !function.asks);
        let constants: Option<Vec<&Value>> = call.args.iter().map(Expr::as_const).collect();
        let constants = constants.filter(|_| is_series && form.pg_type.is_integer()).ok_or_else(other)?;
        let numbers: Option<Vec<Df>> = constants.into_iter().map(|value| value.as_i64().map(lit)).collect();
        // If an argument is NULL, the series has no rows, so substitute the empty series from 1 to 0.
        let rows = state::series(&numbers.unwrap_or_else(|| vec![lit(1_i64), lit(0_i64)])).map_err(from_datafusion)?;
        self.projected(
            scan("series", rows)?,
            vec![ArrowEncoding { expr: cast(column("value"), data_type(form)), form }],
        )
    }
}

fn scan(name: &'static str, rows: Arc<dyn TableProvider>) -> SqlResult<LogicalPlanBuilder> {
    LogicalPlanBuilder::scan(TableReference::bare(name), provider_as_source(rows), None).map_err(from_datafusion)
}

/// Stops DataFusion from pushing outer filters into `plan`. It does so by adding a huge LIMIT, because DataFusion never
/// pushes a filter below a limit.
fn barrier(plan: LogicalPlanBuilder) -> SqlResult<LogicalPlanBuilder> {
    plan.limit(0, Some(1 << 60)).map_err(from_datafusion)
}
