//! Estimates the row counts of logical plans from the [statistics](table::statistics) of their tables.
//!
//! Conditions on one table are evaluated on the table's sample. Joins follow Selinger et al., "Access Path Selection"
//! (1979): every value of the side with fewer distinct values is assumed to have a match.

use std::{collections::HashMap, sync::Arc};

use arrow::{
    array::{AsArray, RecordBatch, RecordBatchOptions},
    compute::filter_record_batch,
};
use catalog::TableDescriptor;
use datafusion::{
    common::{Column, DFSchema},
    logical_expr::{
        Expr, Join, JoinType, LogicalPlan, Operator, TableScan, expr_rewriter::unnormalize_col,
        utils::split_conjunction,
    },
};

use table::{
    codec::row::StoredValue,
    read::rows::{RowShape, schema_of},
    statistics::TableStatistics,
};

use crate::{
    counted_rows::CountedRows,
    scan::{self, RegionTable},
    state,
    subplan::{Subplan, SubplanSource},
};

/// The default selectivity of a condition without statistics. PostgreSQL uses the same for an inequality.
const UNKNOWN_SHARE: f64 = 1.0 / 3.0;
/// The default number of distinct values of a non-key column without statistics, as in PostgreSQL.
const UNKNOWN_DISTINCT: f64 = 200.0;
/// The default row count of a table without statistics.
const UNKNOWN_ROWS: f64 = 1000.0;
/// The row count from which a scan counts as large. Such a scan takes milliseconds even if its data is cached.
const MANY_ROWS: f64 = 100_000.0;

/// Whether a node is a scan that reads many rows, by the table's statistics.
pub fn scans_much(node: &LogicalPlan) -> bool {
    matches!(node, LogicalPlan::TableScan(scan) if scan.fetch.is_none() && rows_read(scan) >= MANY_ROWS)
}

/// Returns the number of rows within a scan's key bounds; 0 if it reads no table.
pub fn rows_read(scan: &TableScan) -> f64 {
    let rows =
        |table: &RegionTable| table.statistics().map_or(UNKNOWN_ROWS, |statistics| statistics.summary.rows as f64);
    RegionTable::of(scan).map_or(0.0, |table| rows(table) * selectivity(table, &scan::key_filters(scan)))
}

/// Returns the average size of the rows that a scan returns, in bytes; 0 without statistics.
pub fn row_bytes(scan: &TableScan) -> u64 {
    let Some((table, statistics)) = RegionTable::of(scan).and_then(|table| Some((table, table.statistics()?))) else {
        return 0;
    };
    let columns = table.descriptor().columns.iter();
    let output = columns.filter(|column| scan.projected_schema.has_column_with_unqualified_name(&column.name));
    output.filter_map(|column| statistics.summary.columns.get(&column.id)).map(|summary| u64::from(summary.width)).sum()
}

/// Returns the share of a table's rows that satisfy all `conditions`, in (0, 1].
fn selectivity(table: &RegionTable, conditions: &[&Expr]) -> f64 {
    match table.statistics() {
        _ if conditions.is_empty() => 1.0,
        None => UNKNOWN_SHARE,
        Some(statistics) => {
            let key = conditions.iter().copied().cloned().map(unnormalize_col).collect();
            *table.selectivities.lock().entry(key).or_insert_with(|| share(table.descriptor(), statistics, conditions))
        }
    }
}

/// The size of a plan's result.
#[derive(Clone, Debug, Default)]
pub struct Estimate {
    /// The estimated number of rows.
    pub rows: f64,
    source_statistics: HashMap<Column, SourceColumnStatistics>,
}

/// The statistics of the table column that a plan column comes from, before any filter.
#[derive(Clone, Copy, Debug)]
struct SourceColumnStatistics {
    distinct: f64,
    table_rows: f64,
    /// The probability that two different rows have the same value; 0 if it has not been measured.
    collision_share: f64,
}

/// Returns the selectivity of all `conditions` together on a table, in (0, 1].
fn share(table: &TableDescriptor, statistics: &TableStatistics, conditions: &[&Expr]) -> f64 {
    let is_read = |at: &usize| {
        conditions
            .iter()
            .any(|condition| condition.column_refs().iter().any(|column| column.name == table.columns[*at].name))
    };
    let positions = Vec::from_iter((0..table.columns.len()).filter(is_read));
    let Some(mut matches) = sample(table, statistics, &positions).filter(|sample| sample.num_rows() > 0) else {
        return UNKNOWN_SHARE;
    };

    let sample_rows = matches.num_rows() as f64;
    let mut guessed_share = 1.0;
    let mut rarest = 1.0_f64;
    for condition in conditions {
        let guess = equality_selectivity(table, statistics, condition);
        match filter_sample(&matches, condition) {
            Some(rest) => {
                matches = rest;
                rarest = rarest.min(guess.unwrap_or(1.0));
            }
            None => guessed_share *= guess.unwrap_or(UNKNOWN_SHARE),
        }
    }

    let sampled_share =
        if matches.num_rows() > 0 { matches.num_rows() as f64 / sample_rows } else { rarest.min(0.5 / sample_rows) };
    guessed_share * sampled_share
}

/// Returns the sample's columns at `positions`; `None` if the sample cannot be decoded. Decoded columns are cached.
fn sample(table: &TableDescriptor, statistics: &TableStatistics, positions: &[usize]) -> Option<RecordBatch> {
    let column = |at: &usize| {
        let key = (table.columns[*at].id, table.columns[*at].column_type);
        if let Some(cached) = statistics.decoded.lock().get(&key) {
            return Some(Arc::clone(cached));
        }

        let mut builder = Arc::new(RowShape::new(table, vec![*at])).builder();
        statistics.sample.rows().try_for_each(|(key, value)| builder.push(key, StoredValue::Lent(value))).ok()?;
        let values = Arc::clone(builder.finish().ok()?.column(0));
        statistics.decoded.lock().insert(key, Arc::clone(&values));
        Some(values)
    };

    let columns = positions.iter().map(column).collect::<Option<_>>()?;
    let options = RecordBatchOptions::new().with_row_count(Some(statistics.drawn));
    RecordBatch::try_new_with_options(Arc::new(schema_of(table, positions)), columns, &options).ok()
}

/// Returns the sampled rows that satisfy `condition`; `None` if it has a subquery or raises an error. Errors
/// are dropped, because the query itself might never read the sampled row.
fn filter_sample(rows: &RecordBatch, condition: &Expr) -> Option<RecordBatch> {
    let schema = DFSchema::try_from(rows.schema()).ok()?;
    let test = state::physical_expr(&unnormalize_col(condition.clone()), &schema).ok()?;
    let holds = test.evaluate(rows).ok()?.into_array(rows.num_rows()).ok()?;
    filter_record_batch(rows, holds.as_boolean_opt()?).ok()
}

fn equality_selectivity(table: &TableDescriptor, statistics: &TableStatistics, condition: &Expr) -> Option<f64> {
    let column =
        only_column(condition).filter(|_| matches!(condition, Expr::BinaryExpr(test) if test.op == Operator::Eq))?;
    let id = table.columns.iter().find(|candidate| candidate.name == column.name)?.id;
    Some(1.0 / statistics.summary.columns.get(&id)?.distinct.max(1.0))
}

fn only_column(expr: &Expr) -> Option<&Column> {
    expr.try_as_col().or_else(|| Some(expr.column_refs()).filter(|columns| columns.len() == 1)?.into_iter().next())
}

impl Estimate {
    /// Estimates the result of `plan`; `None` if it has a scan of an unknown kind.
    pub fn of(plan: &LogicalPlan) -> Option<Estimate> {
        Some(match plan {
            LogicalPlan::TableScan(scan) => Estimate::of_scan(scan, &Vec::from_iter(&scan.filters))?,
            _ if let Some(subplan) = Subplan::of(plan) => {
                let (source, rows) = match &subplan.source {
                    SubplanSource::Shared(source) => (&**source, None),
                    SubplanSource::Result(result) => (&result.step.logical, Some(result.row_count)),
                };
                let columns = Vec::from_iter(source.schema().columns().into_iter().map(Expr::Column));
                Estimate::of(source)?.with_rows(|estimate| rows.unwrap_or(estimate)).project_statistics(plan, &columns)
            }
            LogicalPlan::Filter(filter) => match &*filter.input {
                LogicalPlan::TableScan(scan) => {
                    let conditions = scan.filters.iter().chain(split_conjunction(&filter.predicate));
                    Estimate::of_scan(scan, &Vec::from_iter(conditions))?
                }
                input => Estimate::of(input)?.with_rows(|rows| rows * UNKNOWN_SHARE),
            },
            LogicalPlan::Projection(projection) => {
                Estimate::of(&projection.input)?.project_statistics(plan, &projection.expr)
            }
            LogicalPlan::Aggregate(aggregate) => {
                let input = Estimate::of(&aggregate.input)?;
                let groups: f64 =
                    aggregate.group_expr.iter().map(|key| input.column_statistics(key).distinct).product();
                input.project_statistics(plan, &aggregate.group_expr).with_rows(|rows| rows.min(groups))
            }
            LogicalPlan::Limit(limit) => {
                let fetch = plan.fetch().ok().flatten().unwrap_or(usize::MAX);
                Estimate::of(&limit.input)?.with_rows(|rows| rows.min(fetch as f64))
            }
            LogicalPlan::Join(join) => Estimate::of_join(join)?,
            LogicalPlan::Union(union) => {
                let rows = union.inputs.iter().map(|input| Some(Estimate::of(input)?.rows)).sum::<Option<f64>>()?;
                Estimate { rows, ..Estimate::default() }
            }
            _ => match plan.inputs().first() {
                Some(input) => Estimate::of(input)?,
                None => Estimate { rows: 1.0, ..Estimate::default() },
            },
        })
    }

    /// Estimates the rows of a scan that satisfy `conditions` and its join filters.
    pub fn of_scan(scan: &TableScan, conditions: &[&Expr]) -> Option<Estimate> {
        let Some(source) = RegionTable::of(scan) else {
            let rows = CountedRows::of(scan).map_or(UNKNOWN_ROWS, |counted| counted.row_count.max(1.0));
            return Some(Estimate { rows, ..Estimate::default() });
        };

        let table = source.descriptor();
        let statistics = source.statistics();
        let table_rows = statistics.map_or(UNKNOWN_ROWS, |statistics| statistics.summary.rows.max(1) as f64);

        let distinct =
            |at: usize| match statistics.and_then(|statistics| statistics.summary.columns.get(&table.columns[at].id)) {
                Some(summary) => summary.distinct.max(1.0),
                None if table.key == [at] => table_rows,
                None => UNKNOWN_DISTINCT.min(table_rows),
            };
        let filtered_distinct = |at: usize| {
            let filters = source.join_filters.iter().filter(|(column, _)| *column == at);
            filters.fold(distinct(at), |fewest, (_, filter)| fewest.min(filter.key_count.max(1) as f64))
        };

        let origin = |column: Column| {
            let at = table.columns.iter().position(|candidate| candidate.name == column.name)?;
            let summary = statistics.and_then(|statistics| statistics.summary.columns.get(&table.columns[at].id));
            let collision_share = summary.map_or(0.0, |summary| summary.collision_share);
            Some((column, SourceColumnStatistics { distinct: filtered_distinct(at), table_rows, collision_share }))
        };

        // Join filters on several columns usually come from one foreign key, so only the strongest counts.
        let key_share =
            source.join_filters.iter().map(|(at, _)| filtered_distinct(*at) / distinct(*at)).fold(1.0, f64::min);
        let source_statistics = scan.projected_schema.columns().into_iter().filter_map(origin).collect();
        let all = Estimate { rows: table_rows, source_statistics };
        Some(all.with_rows(|rows| rows * key_share * selectivity(source, conditions)))
    }

    fn of_join(join: &Join) -> Option<Estimate> {
        let left = Estimate::of(&join.left)?;
        let right = Estimate::of(&join.right)?;
        let left_rows = left.rows;
        let right_rows = right.rows;
        Some(left.joined(right, &join.on).with_rows(|pairs| match join.join_type {
            JoinType::Inner => pairs,
            JoinType::Left => pairs.max(left_rows),
            JoinType::Right => pairs.max(right_rows),
            JoinType::Full => pairs.max(left_rows + right_rows),
            JoinType::LeftSemi => pairs.min(left_rows),
            JoinType::RightSemi => pairs.min(right_rows),
            JoinType::LeftAnti | JoinType::LeftMark => left_rows,
            JoinType::RightAnti | JoinType::RightMark => right_rows,
        }))
    }

    /// Returns the estimated row count of an inner join with `right` on the equalities `on`.
    pub fn join_rows(&self, right: &Estimate, on: &[(Expr, Expr)]) -> f64 {
        let mut product = 1.0;
        let mut most = 1.0_f64;
        let mut smallest_table = f64::INFINITY;
        for (left_key, right_key) in on {
            let left_key = self.column_statistics(left_key);
            let right_key = right.column_statistics(right_key);
            let distinct = left_key.distinct.max(right_key.distinct);
            product *= distinct;
            most = most.max(distinct);
            smallest_table = smallest_table.min(left_key.table_rows).min(right_key.table_rows);
        }

        // Several join columns usually form one foreign key, and so are not independent. Assume no more distinct
        // combinations than the referenced table has rows.
        (self.rows * right.rows / f64::min(product, smallest_table.max(most))).max(1.0)
    }

    /// Like [`Estimate::join_rows`], if the keys of both inputs have the same frequent values.
    pub fn skewed_join_rows(&self, right: &Estimate, on: &[(Expr, Expr)]) -> f64 {
        let collision_share = |(left_key, right_key): &(Expr, Expr)| {
            if let Some(left_share) = self.frequent_value_share(left_key)
                && let Some(right_share) = right.frequent_value_share(right_key)
            {
                return left_share * right_share;
            }
            self.column_statistics(left_key).collision_share.min(right.column_statistics(right_key).collision_share)
        };
        let share: f64 = on.iter().map(collision_share).product();
        self.join_rows(right, on).max(self.rows * right.rows * share)
    }

    /// Returns the largest share of the rows that can have the most frequent value of `key`, in (0, 1]; `None` unless
    /// the key is skewed. A filter may keep just the rows with that value.
    fn frequent_value_share(&self, key: &Expr) -> Option<f64> {
        /// How many times more often than under an even distribution two rows must have equal keys.
        const MIN_SKEW: f64 = 10.0;

        let SourceColumnStatistics { distinct, table_rows, collision_share } = self.column_statistics(key);
        if collision_share * distinct < MIN_SKEW {
            return None;
        }

        let share_of_table = collision_share.sqrt();
        Some((share_of_table * table_rows / self.rows).max(share_of_table).min(1.0))
    }

    /// Estimates an inner join with `right` on the equalities `on`: its row count and its column statistics.
    pub fn joined(mut self, right: Estimate, on: &[(Expr, Expr)]) -> Estimate {
        self.rows = self.join_rows(&right, on);
        self.source_statistics.extend(right.source_statistics);
        self
    }

    /// Returns the estimated number of distinct values of `expr`.
    pub fn distinct(&self, expr: &Expr) -> f64 {
        self.column_statistics(expr).distinct.min(self.rows)
    }

    /// Returns the statistics of the column that `expr` reads. An expression without statistics counts as unique.
    fn column_statistics(&self, expr: &Expr) -> SourceColumnStatistics {
        only_column(expr)
            .and_then(|column| self.source_statistics.get(column))
            .copied()
            .unwrap_or(SourceColumnStatistics { distinct: self.rows, table_rows: self.rows, collision_share: 0.0 })
    }

    fn with_rows(self, rows: impl FnOnce(f64) -> f64) -> Estimate {
        Estimate { rows: rows(self.rows).max(1.0), ..self }
    }

    /// Carries the column statistics over to `plan`, whose first columns are computed by `exprs`.
    fn project_statistics(self, plan: &LogicalPlan, exprs: &[Expr]) -> Estimate {
        let origins = plan
            .schema()
            .columns()
            .into_iter()
            .zip(exprs)
            .map(|(column, expr)| (column, self.column_statistics(expr)))
            .collect();
        Estimate { rows: self.rows, source_statistics: origins }
    }
}
