//! The statistics and subplan properties known while planning one statement, and the estimates derived from them.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
};

use pg::{
    Value,
    eval::{self, ColumnId, SubplanId, as_column},
    oid,
    tree::{self, Expr, ExprKind, Volatility},
};

use super::{ExtendedEstimate, OPERATOR, clamp_rows, extended::GroupKey, selectivity};
use crate::columns::Columns;

/// The default number of distinct values of an expression without statistics, as in PostgreSQL.
pub(super) const UNKNOWN_DISTINCT: f64 = 200.0;
/// The default width of a value without statistics, in bytes.
pub(super) const UNKNOWN_WIDTH: f64 = 32.0;
/// Several columns of one table are assumed to be correlated: they form at most this many groups per row, unless one
/// column alone has more values. PostgreSQL assumes the same.
const MAX_GROUPS_PER_ROW: f64 = 0.1;
/// The maximum number of times per statement that subqueries and nested joins are planned again with different
/// pushed-down conditions. Without a limit, that work would grow exponentially with their nesting depth.
const MAX_ALTERNATIVES: usize = 256;

/// The statistics of a table column, before any filter.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ColumnEstimate {
    /// The number of distinct non-NULL values; at least 1.
    pub distinct: f64,
    pub null_share: f64,
    /// The probability that two different rows have the same value; 0 if it has not been measured.
    pub collision_share: f64,
    pub width: f64,
    pub table_rows: f64,
    /// If the figures come from ANALYZE rather than from defaults: the first register of the column's table, which
    /// identifies that table in the statement.
    pub measured_in: Option<ColumnId>,
}

/// The properties of a subquery that matter for planning the expression that contains it.
#[derive(Clone, Debug, Default)]
pub struct SubplanSummary {
    /// The columns of outer queries that the subquery reads, including those in its ANY or ALL comparison.
    pub columns: Vec<ColumnId>,
    /// Whether two evaluations with the same column values may give different results.
    pub is_volatile: bool,
    /// The cost of one evaluation, in microseconds.
    pub cost: f64,
}

/// Estimates selectivities, row widths and expression costs for one statement, from the statistics of its columns.
#[derive(Debug, Default)]
pub struct Estimator {
    /// The statistics of the table columns, indexed by [`ColumnId`].
    columns: RefCell<Vec<Option<ColumnEstimate>>>,
    /// Maps a computed column to the single column that it is computed from, whose statistics it inherits.
    source_columns: RefCell<BTreeMap<ColumnId, ColumnId>>,
    /// The statistics objects of each table that has any, by the table's first register.
    extended_statistics: RefCell<BTreeMap<ColumnId, Rc<ExtendedEstimate>>>,
    subplans: RefCell<BTreeMap<usize, SubplanSummary>>,
    alternative_count: Cell<usize>,
    pub(super) example_parameters: Vec<Value>,
}

impl Estimator {
    /// Creates an estimator. `example_parameters` are the values of one execution, or empty. They are used to estimate
    /// the selectivity of range conditions in a generic plan.
    pub fn new(example_parameters: &[Value]) -> Self {
        Estimator { example_parameters: example_parameters.to_vec(), ..Estimator::default() }
    }

    /// Registers the properties of a subplan.
    pub fn add_subplan(&self, id: SubplanId, summary: SubplanSummary) {
        self.subplans.borrow_mut().insert(id.0 as usize, summary);
    }

    /// Records that `column` is computed by `expr`, so that it inherits the statistics of the one column that `expr`
    /// reads.
    pub fn add_alias(&self, column: ColumnId, expr: &Expr) {
        self.source_columns.borrow_mut().extend(self.only_column(expr).map(|source| (column, source)));
    }

    /// Sets the statistics of a column. All partitions of a table share their column ids, so a repeated call merges the
    /// new statistics into the existing ones.
    pub(crate) fn add_column(&self, column: ColumnId, added: ColumnEstimate) {
        let mut columns = self.columns.borrow_mut();
        if columns.len() <= column.index() {
            columns.resize((column.index() + 1).next_multiple_of(16), None);
        }
        let Some(estimate) = &mut columns[column.index()] else {
            columns[column.index()] = Some(added);
            return;
        };

        let grows = added.distinct * 10.0 > added.table_rows;
        estimate.distinct =
            if grows { estimate.distinct + added.distinct } else { estimate.distinct.max(added.distinct) };
        estimate.table_rows += added.table_rows;
    }

    /// Registers the statistics objects of the table whose first register is `table`.
    pub(crate) fn add_extended(&self, table: ColumnId, extended: Rc<ExtendedEstimate>) {
        self.extended_statistics.borrow_mut().insert(table, extended);
    }

    /// Undoes [`Estimator::add_column`], before a relation is planned again.
    pub(crate) fn forget_column(&self, column: ColumnId) {
        if let Some(estimate) = self.columns.borrow_mut().get_mut(column.index()) {
            *estimate = None;
        }
    }

    /// Returns whether a subquery may be planned once more, and counts the attempt against `MAX_ALTERNATIVES`.
    pub(crate) fn try_count_alternative(&self) -> bool {
        self.alternative_count.replace(self.alternative_count.get() + 1) < MAX_ALTERNATIVES
    }

    fn column_estimate(&self, column: ColumnId) -> Option<ColumnEstimate> {
        self.table_column(column).map(|(_, statistics)| statistics)
    }

    /// Returns the table column that `column` is or is computed from, with its statistics.
    fn table_column(&self, column: ColumnId) -> Option<(ColumnId, ColumnEstimate)> {
        let columns = self.columns.borrow();
        let sources = self.source_columns.borrow();
        let chain = std::iter::successors(Some(column), |column| sources.get(column).copied());
        chain.take(sources.len() + 1).find_map(|column| Some((column, (*columns.get(column.index())?)?)))
    }

    pub(super) fn only_column(&self, expr: &Expr) -> Option<ColumnId> {
        as_column(expr).or_else(|| Some(self.columns(expr)).filter(|all| all.len() == 1)?.into_iter().next())
    }

    /// Returns the statistics of the column that `expr` reads, if it reads exactly one.
    pub(crate) fn source_estimate(&self, expr: &Expr) -> Option<ColumnEstimate> {
        self.column_estimate(self.only_column(expr)?)
    }

    /// Returns whether `expr`, or a subquery in it, reads a column for which `is_meant` returns true.
    pub(crate) fn reads(&self, expr: &Expr, mut is_meant: impl FnMut(ColumnId) -> bool) -> bool {
        let subplans = self.subplans.borrow();
        let found = expr.find(0, &mut |expr, _| match expr.kind {
            ExprKind::SubColumn(id) => subplans.get(&id)?.columns.iter().copied().find(|column| is_meant(*column)),
            _ => as_column(expr).filter(|column| is_meant(*column)),
        });
        found.is_some()
    }

    /// Returns the columns that an expression reads, including those that its subqueries read.
    pub fn columns(&self, expr: &Expr) -> Columns {
        let mut all = Columns::new();
        self.reads(expr, |column| {
            all.insert(column);
            false
        });
        all
    }

    /// Returns whether two evaluations of `expr` with the same column values may give different results.
    pub fn is_volatile(&self, expr: &Expr) -> bool {
        let is_volatile = |oid| tree::function(oid).is_none_or(|function| function.volatility == Volatility::Volatile);
        let is_direct = match &expr.kind {
            ExprKind::SubColumn(id) => self.subplans.borrow().get(id).is_some_and(|subplan| subplan.is_volatile),
            ExprKind::Func(call) => is_volatile(call.oid),
            ExprKind::ScalarArrayOp { func, .. } => is_volatile(*func),
            _ => false,
        };
        is_direct || expr.children().into_iter().any(|child| self.is_volatile(child))
    }

    /// Returns the cost of one evaluation of `expr`, in microseconds.
    pub fn cost(&self, expr: &Expr) -> f64 {
        let own_cost = match &expr.kind {
            ExprKind::SubColumn(id) => self.subplans.borrow().get(id).map_or(0.0, |subplan| subplan.cost),
            ExprKind::ScalarArrayOp { .. } | ExprKind::MinMax { .. } => OPERATOR,
            ExprKind::CoerceViaIo(..) => 2.0 * OPERATOR,
            ExprKind::Agg(_) | ExprKind::Window(_) => 0.0,
            _ => pg::tree::called_function(expr)
                .and_then(pg::tree::function)
                .map_or(0.0, |called| called.cost * OPERATOR),
        };
        own_cost + expr.children().into_iter().map(|child| self.cost(child)).sum::<f64>()
    }

    /// Returns the estimated width of a row of `columns`, in bytes.
    pub fn width(&self, columns: impl IntoIterator<Item = ColumnId>) -> f64 {
        columns.into_iter().fold(0.0, |sum, column| {
            sum + self.column_estimate(column).map_or(UNKNOWN_WIDTH, |estimate| estimate.width)
        })
    }

    /// Returns the estimated number of distinct values of `keys` among `rows` rows. Each key is a register, with the
    /// expression that computes it.
    pub fn groups(&self, keys: &[(ColumnId, Expr)], rows: f64) -> f64 {
        let mut count = 1.0;
        let mut unmeasured = Columns::new();
        let extended = self.extended_statistics.borrow();
        // For each analysed table: its rows, and its group keys, each with its register unless it is an expression.
        let mut tables = BTreeMap::<ColumnId, (f64, Vec<(Option<ColumnId>, GroupKey)>)>::new();
        let mut add = |table: ColumnId, rows: f64, key: (Option<ColumnId>, GroupKey)| {
            let (_, keys) = tables.entry(table).or_insert((rows, Vec::new()));
            if !keys.contains(&key) {
                keys.push(key);
            }
        };

        for (register, expr) in keys {
            let measured = |column| {
                self.table_column(column)
                    .and_then(|(column, statistics)| Some((statistics.measured_in?, column, statistics)))
            };
            let read_columns =
                self.columns(expr).into_iter().map(measured).collect::<Option<Vec<_>>>().unwrap_or_default();
            match read_columns.first() {
                _ if expr.ty == oid::BOOL => count *= 2.0,
                None => _ = unmeasured.insert(*register),
                Some((table, _, estimate))
                    if as_column(expr).is_none()
                        && let Some(key) = extended.get(table).and_then(|statistics| statistics.group_key(expr)) =>
                {
                    add(*table, estimate.table_rows, (None, key))
                }
                Some(_) => {
                    for (table, column, estimate) in &read_columns {
                        let key = extended
                            .get(table)
                            .and_then(|statistics| statistics.key_of(&eval::column(*column, expr.ty, -1)));
                        // A column without any value in the sample may be about to get some.
                        let distinct = if estimate.null_share < 1.0 { estimate.distinct } else { UNKNOWN_DISTINCT };
                        add(*table, estimate.table_rows, (Some(*column), GroupKey { key, distinct }));
                    }
                }
            }
        }

        for (table, (table_rows, keys)) in tables {
            let keys = Vec::from_iter(keys.into_iter().map(|(_, key)| key));
            let factors = match extended.get(&table) {
                Some(objects) => objects.group_factors(keys),
                None => keys.iter().map(|key| key.distinct).collect(),
            };
            let most = factors.iter().copied().fold(table_rows * MAX_GROUPS_PER_ROW, f64::max);
            count *= factors.iter().product::<f64>().min(most).round();
        }

        clamp_rows((count * self.distinct_combinations(unmeasured, UNKNOWN_DISTINCT)).min(rows))
    }

    /// Returns the estimated number of distinct value combinations of `columns`. `unknown` is the number of distinct
    /// values to assume for a column without statistics.
    pub(crate) fn distinct_combinations(&self, columns: impl IntoIterator<Item = ColumnId>, unknown: f64) -> f64 {
        columns
            .into_iter()
            .map(|column| self.column_estimate(column).map_or(unknown, |estimate| estimate.distinct))
            .product()
    }

    /// Returns whether a column's statistics come from ANALYZE rather than from defaults.
    pub(crate) fn is_analyzed(&self, column: ColumnId) -> bool {
        self.column_estimate(column).is_some_and(|estimate| estimate.measured_in.is_some())
    }

    /// Returns the fraction of rows that satisfy all conditions, from 0 to 1.
    pub fn selectivity(&self, conditions: &[Expr]) -> f64 {
        self.selectivity_for(&Vec::from_iter(conditions), &|_| true)
    }

    /// Like `selectivity`, but for the rows of one relation. `is_own` tells which columns belong to it; all others
    /// count as constants.
    pub(crate) fn selectivity_for(&self, conditions: &[&Expr], is_own: &dyn Fn(ColumnId) -> bool) -> f64 {
        let reads_row = |expr: &Expr| self.reads(expr, is_own);
        selectivity::SelectivityModel { reads_row: &reads_row, origin: &|expr| self.source_estimate(expr) }
            .all(conditions)
    }
}
