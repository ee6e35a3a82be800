//! FROM: tables, subqueries, VALUES, functions, and their joins.

use std::sync::Arc;

use arrow::array::{RecordBatch, RecordBatchOptions};
use catalog::{
    ColumnDescriptor, Table,
    error::{SqlError, SqlResult},
    types::{ColumnType, PgType},
};
use datafusion::{
    common::{TableReference, tree_node::TreeNode},
    datasource::{MemTable, TableProvider, provider_as_source},
    logical_expr::{Expr as Df, JoinType, LogicalPlan, LogicalPlanBuilder, lit, utils::split_conjunction_owned},
};
use pg::{
    Value,
    tree::{ExprKind, FromItem, Gate, JoinKind, Query, Relation},
};

use super::{
    Binder, column, function,
    held::{Held, field, form_of},
    planned, refused, stem,
};
use crate::{
    codec::{TableCodec, locator},
    memory,
    query::{cte_scan::CteScan, engine, scan::RegionTable},
};

impl Binder<'_> {
    /// The rows of FROM, joined.
    pub(super) fn from(&mut self, query: &Query) -> SqlResult<LogicalPlanBuilder> {
        let level = self.level();
        level.relations = vec![Vec::new(); query.relations.len()];
        level.rows.clone_from(&level.relations);
        level.locators = vec![None; query.relations.len()];
        let mut plan: Option<LogicalPlanBuilder> = None;
        for item in &query.from {
            let next = self.item(query, item)?;
            plan = Some(match plan {
                None => next,
                Some(plan) => plan.cross_join(next.build().map_err(planned)?).map_err(planned)?,
            });
        }
        Ok(plan.unwrap_or_else(|| LogicalPlanBuilder::empty(true)))
    }

    fn item(&mut self, query: &Query, item: &FromItem) -> SqlResult<LogicalPlanBuilder> {
        let join = match item {
            FromItem::Relation(at) => {
                let relation = &query.relations[*at];
                let known = self.context.tables.iter().find(|(oid, _)| *oid == relation.oid);
                let (plan, columns) = match known {
                    Some((_, table)) if is_table(relation) && table.family.has_others_rows() && !relation.only => {
                        match self.context.member.filter(|_| *at == 0 && self.levels.len() == 1) {
                            Some(member) => {
                                let (plan, rows) = self.table(member)?;
                                let columns = member_columns(table, member, &rows);
                                self.level().rows[*at] = rows;
                                (plan, columns)
                            }
                            None => self.family(query, *at, table)?,
                        }
                    }
                    Some((_, table)) if is_table(relation) => {
                        let (plan, rows) = self.table(table)?;
                        let columns = table.visible().map(|(at, _)| rows[at].clone()).collect();
                        self.level().locators[*at] = self.locator(table, &rows)?;
                        self.level().rows[*at] = rows;
                        (plan, columns)
                    }
                    _ => self.relation(relation)?,
                };
                self.level().relations[*at] = columns;
                return Ok(plan);
            }
            FromItem::Join(join) => join,
        };
        let left = self.item(query, &join.left)?;
        if let (Some((at, gate)), Some(policies)) = (Gate::of(&join.right, &query.relations), &join.on) {
            self.level().relations[at] = vec![Held { expr: lit(false), form: PgType::Bool.plain() }];
            let visible = left.filter(self.condition(policies)?).map_err(planned)?;
            return if gate == Gate::Barrier { barrier(visible) } else { Ok(visible) };
        }
        let right = self.item(query, &join.right)?.build().map_err(planned)?;
        let kind = match join.kind {
            JoinKind::Inner => JoinType::Inner,
            JoinKind::Left => JoinType::Left,
            JoinKind::Right => JoinType::Right,
            JoinKind::Full => JoinType::Full,
            _ => return Err(refused("such a join")),
        };
        match &join.on {
            None if kind == JoinType::Inner => left.cross_join(right),
            None => left.join_on(right, kind, [lit(true)]),
            Some(on) => {
                let on = self.condition(on)?;
                if on.is_volatile() && (has_groups(left.plan())? || has_groups(&right)?) {
                    let right = barrier(right.into())?.build().map_err(planned)?;
                    return barrier(left)?.join_on(right, kind, [on]).map_err(planned);
                }
                left.join_on(right, kind, [on])
            }
        }
        .map_err(planned)
    }

    /// The visible columns of a table whose rows are in others, too: in its partitions, or in tables that inherit from it. Partitions that the
    /// conditions rule out are not read.
    fn family(&mut self, query: &Query, at: usize, named: &Table) -> SqlResult<(LogicalPlanBuilder, Vec<Held>)> {
        let mut all: Option<(LogicalPlanBuilder, Vec<Held>)> = None;
        for oid in self.context.statement.members(query, at)? {
            let member = self.context.tables.iter().find(|(known, _)| *known == oid).map(|(_, table)| table);
            let member = member.ok_or_else(|| refused("such a table"))?;
            let (plan, rows) = self.table(member)?;
            let own =
                |(_, column): (usize, &ColumnDescriptor)| member.position(&column.name).map(|at| rows[at].clone());
            let columns: Vec<Held> = named.visible().filter_map(own).collect();
            all = Some(match all {
                None => self.projected(plan, columns)?,
                Some((first, names)) => {
                    // The columns of a union are called like those of its first part.
                    let aliased =
                        columns.into_iter().zip(&names).map(|(held, name)| held.expr.alias(name.expr.to_string()));
                    let plan = plan
                        .project(aliased.collect::<Vec<_>>())
                        .and_then(LogicalPlanBuilder::build)
                        .map_err(planned)?;
                    (first.union(plan).map_err(planned)?, names)
                }
            });
        }
        match all {
            Some(all) => Ok(all),
            // A partitioned table has no rows of its own.
            None => {
                let (plan, rows) = self.table(named)?;
                Ok((plan, named.visible().map(|(at, _)| rows[at].clone()).collect()))
            }
        }
    }

    fn relation(&mut self, relation: &Relation) -> SqlResult<(LogicalPlanBuilder, Vec<Held>)> {
        if let Some(subquery) = &relation.subquery {
            self.context.statement.recall_functions();
            if relation.lateral && pg::tree::reads_outer(subquery) && pg::tree::gives_others(subquery) {
                return Err(refused("a volatile LATERAL subquery"));
            }
            if let Some(cte) = relation.cte.as_ref().filter(|cte| self.unrepeatable.contains(&cte.name)) {
                return self.cte_scan(&cte.name, subquery);
            }
            let source = self.query_in_from(subquery)?;
            // The same type may be held in another way than the columns' other uses want.
            let plan = LogicalPlanBuilder::from(source.plan);
            let hides = self.context.statement.names().view_has_option(relation.oid, "security_barrier");
            return Ok((if hides { barrier(plan)? } else { plan }, source.columns));
        }
        if let Some(rows) = &relation.values {
            return self.values(relation, rows);
        }
        if let Some(function) = &relation.function {
            return self.made(relation, function);
        }
        Err(refused("such a relation"))
    }

    /// A reader of a WITH query that runs once.
    fn cte_scan(&mut self, name: &str, query: &Query) -> SqlResult<(LogicalPlanBuilder, Vec<Held>)> {
        if pg::tree::reads_outer(query) {
            return Err(refused("a correlated WITH query with several readers"));
        }
        let number = self.ctes.iter().position(|known| known.0 == name && known.1 == *query).unwrap_or_else(|| {
            self.ctes.push((name.to_owned(), query.clone()));
            self.ctes.len() - 1
        });
        let source = self.query_in_from(query)?;
        // DataFusion would push a reader's condition without columns into the shared rows.
        Ok((barrier(CteScan::plan(number, source.plan).into())?, source.columns))
    }

    /// A write gets only exact locators here. The row engine checks that hashed ones differ.
    fn locator(&self, table: &Table, rows: &[Held]) -> SqlResult<Option<Held>> {
        let exact = self.context.statement.write().is_some();
        if !self.context.statement.reads_locators() || (exact && locator::integer_key(table).is_none()) {
            return Ok(None);
        }
        let (key, form) = (table.key.iter().map(|at| rows[*at].clone()).collect(), form_of(pg::oid::TID)?);
        let work = function::Work::Locator { codec: Arc::new(TableCodec::new(table)), exact };
        Ok(Some(Held { expr: function::call("ctid", work, key, form), form }))
    }

    /// A table with all its columns.
    fn table(&mut self, table: &Table) -> SqlResult<(LogicalPlanBuilder, Vec<Held>)> {
        let names = Vec::from_iter(table.columns.iter().map(|column| self.name(stem(&column.name))));
        let readable = self.context.catalog.readable_at(table, self.context.read_ts).into_owned();
        let provider = RegionTable::new(readable, &names, self.context.statistics.get(&table.storage_id).cloned());
        // A scalar subquery that names the whole key becomes a join.
        let is_in_expression = self.levels.len() > 1 && !self.level().in_from;
        let provider = provider_as_source(Arc::new(if is_in_expression { provider.with_key() } else { provider }));
        let scan = LogicalPlanBuilder::scan(TableReference::bare("t"), provider, None).map_err(planned)?;
        let held = |(column, known): (_, &ColumnDescriptor)| Held { expr: Df::Column(column), form: known.column_type };
        let columns = scan.schema().columns().into_iter().zip(&table.columns).map(held).collect();
        Ok((scan, columns))
    }

    fn values(
        &mut self,
        relation: &Relation,
        rows: &[Vec<pg::tree::Expr>],
    ) -> SqlResult<(LogicalPlanBuilder, Vec<Held>)> {
        let forms = relation.columns.iter().map(|column| form_of(column.ty)).collect::<SqlResult<Vec<_>>>()?;
        let mut constants = Vec::with_capacity(rows.len());
        for row in rows {
            let constant =
                |expr: &pg::tree::Expr| expr.as_const().cloned().ok_or_else(|| refused("VALUES that read columns"));
            constants.push(row.iter().map(constant).collect::<SqlResult<Vec<Value>>>()?);
        }
        self.given(constants, &forms)
    }

    /// A function in FROM whose arguments are known: its rows are made now, but for those of a series of integers.
    fn made(
        &mut self,
        relation: &Relation,
        function: &pg::tree::FromFunction,
    ) -> SqlResult<(LogicalPlanBuilder, Vec<Held>)> {
        let forms = relation.columns.iter().map(|column| form_of(column.ty)).collect::<SqlResult<Vec<_>>>()?;
        if let ([(call, 1)], false, [form]) = (&function.calls[..], function.ordinality, &forms[..])
            && let Some(provider) = series(call, *form)?
        {
            let source = provider_as_source(provider);
            let scan = LogicalPlanBuilder::scan(TableReference::bare("series"), source, None).map_err(planned)?;
            let value = datafusion::logical_expr::cast(
                Df::Column(datafusion::common::Column::from_name("value")),
                field("", *form).data_type().clone(),
            );
            return self.projected(scan, vec![Held { expr: value, form: *form }]);
        }
        let reads = |expr: &pg::tree::Expr| {
            let open = |expr: &pg::tree::Expr| matches!(expr.kind, ExprKind::Var(_) | ExprKind::SubLink(_));
            expr.find(0, &mut |expr, _| open(expr).then_some(())).is_some()
        };
        if function.calls.iter().any(|(call, _)| reads(call) || pg::tree::behaviour(call).1) {
            return Err(refused("a function in FROM that reads columns"));
        }
        let rows = memory::bounded(None, || self.context.statement.made(relation, self.context.facts))?;
        self.given(rows, &forms)
    }

    /// Rows that are known.
    fn given(&mut self, rows: Vec<Vec<Value>>, forms: &[ColumnType]) -> SqlResult<(LogicalPlanBuilder, Vec<Held>)> {
        let names: Vec<String> = forms.iter().map(|_| self.name("value")).collect();
        let fields: Vec<_> = names.iter().zip(forms).map(|(name, form)| field(name, *form)).collect();
        let schema = Arc::new(arrow::datatypes::Schema::new(fields));
        let options = RecordBatchOptions::new().with_row_count(Some(rows.len()));
        let columns = function::columns_of(rows, forms)?;
        let internal = |error: arrow::error::ArrowError| SqlError::internal(error.to_string());
        let batch = RecordBatch::try_new_with_options(Arc::clone(&schema), columns, &options).map_err(internal)?;
        let table: Arc<dyn TableProvider> = Arc::new(MemTable::try_new(schema, vec![vec![batch]]).map_err(planned)?);
        let scan =
            LogicalPlanBuilder::scan(TableReference::bare("rows"), provider_as_source(table), None).map_err(planned)?;
        let held = names.iter().zip(forms).map(|(name, form)| Held { expr: column(name), form: *form }).collect();
        self.projected(scan, held)
    }
}

/// No condition from above is tested inside of `plan`: DataFusion moves none below a limit. No table reaches this limit.
pub(super) fn barrier(plan: LogicalPlanBuilder) -> SqlResult<LogicalPlanBuilder> {
    plan.limit(0, Some(1 << 60)).map_err(planned)
}

fn has_groups(plan: &LogicalPlan) -> SqlResult<bool> {
    plan.exists(|node| Ok(matches!(node, LogicalPlan::Aggregate(_) | LogicalPlan::Distinct(_)))).map_err(planned)
}

/// The rows that meet a condition. Its volatile parts stay above groups: DataFusion would test them for each row of a group.
pub(super) fn filtered(plan: LogicalPlanBuilder, condition: Df) -> SqlResult<LogicalPlanBuilder> {
    if !condition.is_volatile() || !has_groups(plan.plan())? {
        return plan.filter(condition).map_err(planned);
    }
    let (volatile, stable): (Vec<Df>, Vec<Df>) =
        split_conjunction_owned(condition).into_iter().partition(Df::is_volatile);
    let plan = plan.filter(stable.into_iter().fold(lit(true), Df::and)).map_err(planned)?;
    barrier(plan)?.filter(volatile.into_iter().fold(lit(true), Df::and)).map_err(planned)
}

/// The columns of a table among all those of one that has its rows.
fn member_columns(named: &Table, member: &Table, rows: &[Held]) -> Vec<Held> {
    named.visible().filter_map(|(_, column)| member.position(&column.name).map(|at| rows[at].clone())).collect()
}

fn is_table(relation: &Relation) -> bool {
    relation.subquery.is_none()
        && relation.values.is_none()
        && relation.function.is_none()
        && relation.cte.is_none()
        && relation.tablesample.is_none()
}

/// `generate_series` of integers, which may be long: a table that makes its rows when they are read.
fn series(call: &pg::tree::Expr, form: ColumnType) -> SqlResult<Option<Arc<dyn TableProvider>>> {
    let ExprKind::Func(call) = &call.kind else { return Ok(None) };
    let is_series = pg::tree::function(call.oid).is_some_and(|known| known.name == "generate_series");
    if !is_series || !form.pg_type.is_integer() {
        return Ok(None);
    }
    let numbers: Option<Vec<i64>> = call.args.iter().map(|argument| argument.as_const()?.as_i64()).collect();
    let Some(numbers) = numbers.filter(|numbers| numbers.get(2) != Some(&0)) else { return Ok(None) };
    let numbers: Vec<Df> = numbers.into_iter().map(lit).collect();
    engine::series(&numbers).map(Some).map_err(planned)
}
