//! Row estimates for one stored table. Conditions are tested on a random sample of the table's rows, which accounts for
//! correlations between columns. Conditions on the keys of statistics objects are estimated from those objects instead.
//! Comparisons are not evaluated row by row, but answered by binary search (`sample_search`).

use std::{cell::RefCell, rc::Rc, sync::Arc};

use catalog::{Table, types::PgType};
use pg::{
    Runtime, Value,
    eval::{ColumnId, RowEnvironment, Scalar, as_column},
    tree::{Expr, ExprKind, Volatility, behaviour},
};
use table::statistics::TableStatistics;

use super::{
    ColumnEstimate, Estimator, ExtendedEstimate, OPERATOR,
    estimator::{UNKNOWN_DISTINCT, UNKNOWN_WIDTH},
    sample_search::{RowSet, SampleSearch},
    selectivity::{NARROW, SelectivityModel, list_length},
};
use crate::{
    plan::ScanColumn,
    predicate::{Predicate, Test, has_parameter},
};

/// The assumed row count of a table without statistics.
const UNKNOWN_ROWS: f64 = 1000.0;
/// The maximum number of conditions per table that are evaluated on its sample.
const MAX_SAMPLED_CONDITIONS: usize = 16;
/// A condition that costs more operator calls than this (by `pg_proc.procost`) is not evaluated on the table's sample.
const MAX_SAMPLED_CALLS: f64 = 32.0;
/// Conditions on JSON, arrays or long texts are slow to evaluate, so they are tested on only this many sampled rows.
const SLOW_SAMPLE_ROWS: usize = 100;
/// The average column width in bytes above which a condition on the column counts as slow to evaluate on the sample.
const SLOW_WIDTH: f64 = 100.0;
/// With fewer matching rows than this, the sample says nothing about how close together such rows lie.
const MIN_DENSITY_HITS: usize = 8;

/// The result of testing one condition on a table's sample.
struct SampleMatches {
    /// The rows that pass.
    rows: RowSet,
    /// The number of rows that count as tested. They are the first in the order of [`scattered_rows`].
    tested: usize,
}

/// The row count and column statistics of one scanned table, with the columns identified by their registers (value
/// slots).
pub(crate) struct TableEstimate {
    pub rows: f64,
    /// The average stored size of a row, in bytes.
    pub row_bytes: f64,
    /// The table's statistics objects, if any of them has data.
    pub extended: Option<Rc<ExtendedEstimate>>,
    table: Table,
    statistics: Option<Arc<TableStatistics>>,
    /// The statistics of each scanned column, sorted by its register (value slot), with the column's position in the
    /// table (`None` for a system column).
    columns: Vec<(ColumnId, (Option<usize>, ColumnEstimate))>,
    match_cache: RefCell<Vec<(Expr, Option<Rc<SampleMatches>>)>>,
}

impl TableEstimate {
    /// Builds the estimates of a table, and registers its columns with `estimator`.
    pub fn new(
        table: &Table,
        statistics: Option<Arc<TableStatistics>>,
        columns: &[(ColumnId, ScanColumn)],
        estimator: &Estimator,
    ) -> Self {
        // Ignore statistics that say the table is empty: it is probably about to be filled.
        let statistics = statistics.filter(|candidate| candidate.summary.rows > 0);
        let rows = statistics.as_ref().map_or(UNKNOWN_ROWS, |statistics| statistics.summary.rows as f64);
        let first = columns.first().map(|(id, _)| *id);
        let column = |at: usize| column_estimate(table, at, rows, statistics.as_deref(), first);
        let row_bytes = match statistics.as_ref().filter(|candidate| candidate.summary.bytes > 0) {
            Some(statistics) => statistics.summary.bytes as f64 / rows,
            None => (0..table.columns.len()).map(|at| column(at).width).sum(),
        };

        let measured_in = first.filter(|_| statistics.as_ref().is_some_and(|statistics| statistics.drawn > 0));
        let system = |distinct, width| {
            (
                None,
                ColumnEstimate {
                    distinct,
                    null_share: 0.0,
                    collision_share: 0.0,
                    width,
                    table_rows: rows,
                    measured_in,
                },
            )
        };
        let mut columns = Vec::from_iter(columns.iter().map(|(id, source)| match *source {
            ScanColumn::Column(at) => (*id, (Some(at), column(at))),
            ScanColumn::TableOid => (*id, system(1.0, 4.0)),
            ScanColumn::RowValue => (*id, system(rows, row_bytes)),
            _ => (*id, system(rows, 6.0)),
        }));
        columns.sort_by_key(|(id, _)| *id);
        for (id, (_, estimate)) in &columns {
            estimator.add_column(*id, *estimate);
        }

        let table = Arc::clone(table);
        TableEstimate { rows, row_bytes, extended: None, table, statistics, columns, match_cache: RefCell::default() }
    }

    /// Returns the table's statistics, unless it has none or they say that it is empty.
    pub fn statistics(&self) -> Option<&TableStatistics> {
        self.statistics.as_deref()
    }

    /// Returns the position in the table and the statistics of the column in register `id`.
    fn column(&self, id: ColumnId) -> Option<(Option<usize>, ColumnEstimate)> {
        self.columns.binary_search_by_key(&id, |(id, _)| *id).ok().map(|at| self.columns[at].1)
    }

    /// Returns whether `expr` reads a column of this table.
    pub fn is_read_by(&self, expr: &Expr, estimator: &Estimator) -> bool {
        estimator.reads(expr, |column| self.column(column).is_some())
    }

    /// Returns the fraction of rows that satisfy all conditions. With a `runtime`, the values in statistics objects and
    /// in the table's sampled rows are used; otherwise only the counts of column statistics.
    pub fn selectivity(&self, conditions: &[&Expr], estimator: &Estimator, runtime: Option<&Runtime>) -> f64 {
        let by_sample = |conditions: &[&Expr]| self.sampled_selectivity(conditions, estimator, runtime);
        match self.extended.as_ref().filter(|_| runtime.is_some()) {
            Some(objects) => objects.selectivity(conditions, &|expr| self.is_read_by(expr, estimator), &by_sample),
            None => by_sample(conditions),
        }
    }

    fn sampled_selectivity(&self, conditions: &[&Expr], estimator: &Estimator, runtime: Option<&Runtime>) -> f64 {
        let model = SelectivityModel {
            reads_row: &|expr| self.is_read_by(expr, estimator),
            origin: &|expr| Some(self.column(estimator.only_column(expr)?)?.1),
        };

        let mut sampled = Vec::new();
        let mut matches = Vec::new();
        let mut others = Vec::new();
        for condition in conditions.iter().copied() {
            match runtime.and_then(|runtime| self.sample_matches(condition, estimator, runtime)) {
                Some(matching) => {
                    sampled.push(condition);
                    matches.push(matching);
                }
                None => others.push(condition),
            }
        }
        let Some((first, rest)) = matches.split_first() else { return model.all(&others) };

        let drawn = rest.iter().fold(first.tested, |least, matching| least.min(matching.tested));
        let rows = rest.iter().fold(first.rows.clone(), |rows, matching| rows.intersection(&matching.rows));
        let hits = match self.statistics().filter(|statistics| drawn < statistics.drawn) {
            Some(statistics) => scattered_rows(statistics.drawn).take(drawn).filter(|row| rows.contains(*row)).count(),
            None => rows.count(),
        } as f64;
        let expected = model.all(&sampled) * drawn as f64;

        // If the sample agrees with the estimate from column statistics to within sampling error, use that estimate.
        // This keeps sampling noise from changing the plan.
        let is_chance = (drawn as f64) < self.rows && (hits - expected).abs() <= 2.0 * expected.sqrt() + 1.0;
        // For a generic plan, the sample is tested with one execution's parameter values. They may lower the row
        // estimate but never raise it, because a plan made for many rows is far too slow for executions that match few.
        let is_wide_example = hits > expected && sampled.iter().copied().any(has_parameter);
        let sampled_rows = if is_chance || is_wide_example { expected } else { hits.max(0.5) };
        model.all(&others) * sampled_rows / drawn as f64
    }

    /// Returns the share of the rows that satisfy `conditions` in the parts of the table where such rows lie. That is
    /// how often a matching row of the sample is followed by another in key order. Returns `None` if the sample cannot
    /// tell.
    pub fn density(&self, conditions: &[&Expr], estimator: &Estimator, runtime: &Runtime) -> Option<f64> {
        let drawn = self.statistics.as_ref()?.drawn;
        let mut all = Vec::new();
        for condition in conditions {
            all.push(self.sample_matches(condition, estimator, runtime).filter(|matches| matches.tested == drawn)?);
        }

        let is_match = Vec::from_iter((0..drawn).map(|row| all.iter().all(|matches| matches.rows.contains(row))));
        let hits = is_match.iter().filter(|is_met| **is_met).count();
        let pairs = is_match.windows(2).filter(|pair| pair[0] && pair[1]).count();
        (hits >= MIN_DENSITY_HITS).then(|| pairs as f64 / hits as f64)
    }

    fn sample_matches(&self, condition: &Expr, estimator: &Estimator, runtime: &Runtime) -> Option<Rc<SampleMatches>> {
        let statistics = self.statistics.as_ref().filter(|candidate| candidate.drawn > 0)?;
        let mut cache = self.match_cache.borrow_mut();
        if let Some((_, matches)) = cache.iter().find(|(other, _)| other == condition) {
            return matches.clone();
        }

        if cache.len() >= MAX_SAMPLED_CONDITIONS || !self.needs_sample(condition, estimator) {
            return None;
        }
        let matches = self.evaluate_on_sample(condition, statistics, estimator, runtime).map(Rc::new);
        // Decoding the sampled rows has switched the thread-local catalog of types, so switch back to this statement's
        // catalog.
        runtime.activate();
        cache.push((condition.clone(), matches.clone()));
        matches
    }

    /// Returns whether to estimate `condition` by evaluating it on the table's sampled rows. The condition must be
    /// cheap and safe to evaluate, and too hard to estimate from distinct counts alone.
    fn needs_sample(&self, condition: &Expr, estimator: &Estimator) -> bool {
        let predicate = Predicate::of(condition, &|expr| self.is_read_by(expr, estimator));
        let is_range = match predicate.as_ref().map(|predicate| &predicate.test) {
            Some(Test::Compare(strategy, _) | Test::CompareAcross(strategy, _)) => {
                strategy.is_lower_bound() != strategy.is_upper_bound()
            }
            _ => false,
        };

        let is_unknown = |expr: &Expr| match expr.kind {
            ExprKind::Param(number) => !is_range || number > estimator.example_parameters.len(),
            ExprKind::SubColumn(_) | ExprKind::CoerceToDomain(..) | ExprKind::CurrentOf(_) => true,
            // Treat a user-defined operator here as unsafe to evaluate. The `behaviour` check below would miss it.
            ExprKind::ScalarArrayOp { func, .. }
            | ExprKind::Distinct { equal: func, .. }
            | ExprKind::NullIf { equal: func, .. } => pg::oids::is_user_defined(func),
            _ => as_column(expr).is_some_and(|column| self.column(column).is_none()),
        };

        let is_counted = |predicate: Predicate| {
            let column_estimate = as_column(predicate.subject).and_then(|column| self.column(column));
            list_length(&predicate.test) > MAX_SAMPLED_CALLS
                || (predicate.is_list()
                    && column_estimate.is_some_and(|(_, column_estimate)| column_estimate.distinct >= 0.95 * self.rows))
        };

        condition.find(0, &mut |expr, _| is_unknown(expr).then_some(())).is_none()
            && !predicate.is_some_and(is_counted)
            && estimator.cost(condition) <= MAX_SAMPLED_CALLS * OPERATOR
            && matches!(behaviour(condition), (Volatility::Immutable | Volatility::Stable, false))
    }

    /// Evaluates `condition` on the sampled rows. Returns `None` on an error, which the user must not see.
    fn evaluate_on_sample(
        &self,
        condition: &Expr,
        statistics: &TableStatistics,
        estimator: &Estimator,
        runtime: &Runtime,
    ) -> Option<SampleMatches> {
        let mut columns = Vec::new();
        let mut rows = statistics.drawn;
        for id in estimator.columns(condition) {
            let (at, estimate) = self.column(id)?;
            let pg_type = self.table.columns[at?].column_type.pg_type;
            if estimate.width > SLOW_WIDTH
                || pg_type.is_array()
                || matches!(pg_type, PgType::Json | PgType::Other(pg::oid::JSONB))
            {
                rows = rows.min(SLOW_SAMPLE_ROWS);
            }
            columns.push((id, statistics.sample_column(&self.table, at?)?));
        }

        let last_register = columns.last()?.0.index();
        // Decoding the columns may have switched the thread-local catalog of types.
        runtime.activate();

        let search = SampleSearch { columns: &columns, may_derive: rows == statistics.drawn, estimator, runtime };
        if let Some(matching_rows) = search.rows(condition) {
            return Some(SampleMatches { rows: matching_rows, tested: rows });
        }

        let mut test = condition.clone();
        search.fold_arguments(&mut test);
        let test = Scalar::new(test);
        let mut registers = vec![Value::Null; last_register + 1];
        let mut matching_rows = RowSet::new(statistics.drawn);
        for row in scattered_rows(statistics.drawn).take(rows) {
            for (id, column) in &columns {
                registers[id.index()].clone_from(column.values.get(row)?);
            }
            if test.is_true(&mut RowEnvironment::new(&registers, &estimator.example_parameters, runtime)).ok()? {
                matching_rows.insert(row);
            }
        }
        Some(SampleMatches { rows: matching_rows, tested: rows })
    }
}

/// Returns the positions of all `rows` sampled rows in a scattered order, by a step that is coprime to `rows`. The
/// sample is sorted by key, so only a scattered order stays representative if the visit stops early.
fn scattered_rows(rows: usize) -> impl Iterator<Item = usize> {
    const PRIME: usize = 617;
    let stride = if rows.is_multiple_of(PRIME) { 1 } else { PRIME };
    (0..rows).map(move |number| number * stride % rows)
}

/// Returns the statistics of the column at position `at`. `first` is the first register of the table's scan.
fn column_estimate(
    table: &Table,
    at: usize,
    rows: f64,
    statistics: Option<&TableStatistics>,
    first: Option<ColumnId>,
) -> ColumnEstimate {
    let column = &table.columns[at];
    let summary = statistics.and_then(|statistics| statistics.summary.columns.get(&column.id));
    let (distinct, null_share, width) = match summary {
        Some(summary) => (summary.distinct, summary.null_share, f64::from(summary.width)),
        None => {
            let length = Some(f64::from(column.column_type.pg_type.row().len)).filter(|length| *length > 0.0);
            // An indexed column is assumed to have few rows per value, however large the table is.
            let is_indexed = table.key.first() == Some(&at)
                || table.indexes.iter().any(|index| index.positions().next() == Some(at));
            let distinct = if is_indexed { rows * UNKNOWN_DISTINCT / UNKNOWN_ROWS } else { UNKNOWN_DISTINCT };
            (distinct, if column.nullable { NARROW } else { 0.0 }, length.unwrap_or(UNKNOWN_WIDTH))
        }
    };

    let distinct = if table.unique_index(&[at]).is_some() { rows * (1.0 - null_share) } else { distinct };
    ColumnEstimate {
        distinct: distinct.clamp(1.0, rows),
        null_share,
        collision_share: summary.map_or(0.0, |summary| summary.collision_share),
        width,
        table_rows: rows,
        measured_in: summary.and(first),
    }
}
