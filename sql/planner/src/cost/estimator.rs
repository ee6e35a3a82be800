//! What the planning of one statement has learned about its registers and subplans.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
};

use pg::{
    Value,
    eval::{ColumnId, SubplanId, as_column},
    oid,
    tree::{self, Expr, ExprKind, Volatility},
};

use super::{OPERATOR, clamp_rows, selectivity};

/// The distinct values of an expression of which nothing is known, as in PostgreSQL.
pub(super) const UNKNOWN_DISTINCT: f64 = 200.0;
/// The bytes of a value of which nothing is known.
pub(super) const UNKNOWN_WIDTH: f64 = 32.0;
/// Subqueries and nested joins are planned again for other conditions so many times in one statement. The number would
/// otherwise grow exponentially with their depth.
const MAX_ALTERNATIVES: usize = 256;

/// The values of a table's column before any condition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ColumnEstimate {
    /// At least 1, without NULL.
    pub distinct: f64,
    pub null_share: f64,
    pub width: f64,
    pub table_rows: f64,
    /// The figures come from an analysis.
    pub is_measured: bool,
}

/// What the planning of an expression must know of a subquery in it.
#[derive(Clone, Debug, Default)]
pub struct SubplanSummary {
    /// The registers from outside that it or its test reads.
    pub columns: Vec<ColumnId>,
    /// Two evaluations with the same registers may differ.
    pub is_volatile: bool,
    /// Microseconds of one evaluation.
    pub cost: f64,
}

/// Estimates over the registers of one statement.
#[derive(Debug, Default)]
pub struct Estimator {
    columns: RefCell<BTreeMap<ColumnId, ColumnEstimate>>,
    /// For a computed register, the one register that it is computed from.
    sources: RefCell<BTreeMap<ColumnId, ColumnId>>,
    subplans: RefCell<BTreeMap<usize, SubplanSummary>>,
    alternatives: Cell<usize>,
    pub(super) example_parameters: Vec<Value>,
}

impl Estimator {
    /// `example_parameters` are those of one execution, or none. They tell how narrow the ranges of a generic plan are.
    pub fn new(example_parameters: &[Value]) -> Self {
        Estimator { example_parameters: example_parameters.to_vec(), ..Estimator::default() }
    }

    /// Makes a subplan known.
    pub fn add_subplan(&self, id: SubplanId, summary: SubplanSummary) {
        self.subplans.borrow_mut().insert(id.0 as usize, summary);
    }

    /// Says that a register has the values of an expression.
    pub fn add_alias(&self, column: ColumnId, expr: &Expr) {
        self.sources.borrow_mut().extend(self.only_column(expr).map(|source| (column, source)));
    }

    /// Adds the rows of a table, or of one more partition, to those that assign a register.
    pub(crate) fn add_column(&self, column: ColumnId, added: ColumnEstimate) {
        let merge = |known: &mut ColumnEstimate| {
            let grows = added.distinct * 10.0 > added.table_rows;
            known.distinct = if grows { known.distinct + added.distinct } else { known.distinct.max(added.distinct) };
            known.table_rows += added.table_rows;
        };
        self.columns.borrow_mut().entry(column).and_modify(merge).or_insert(added);
    }

    /// Undoes [`Estimator::add_column`], before a relation is planned again.
    pub(crate) fn forget_column(&self, column: ColumnId) {
        self.columns.borrow_mut().remove(&column);
    }

    /// Counts one more optional plan of a subquery. `false` when there have been too many.
    pub(crate) fn allows_alternative(&self) -> bool {
        self.alternatives.replace(self.alternatives.get() + 1) < MAX_ALTERNATIVES
    }

    fn column(&self, column: ColumnId) -> Option<ColumnEstimate> {
        let (columns, sources) = (self.columns.borrow(), self.sources.borrow());
        let chain = std::iter::successors(Some(column), |column| sources.get(column).copied());
        chain.take(sources.len() + 1).find_map(|column| columns.get(&column).copied())
    }

    pub(super) fn only_column(&self, expr: &Expr) -> Option<ColumnId> {
        as_column(expr).or_else(|| Some(self.columns(expr)).filter(|all| all.len() == 1)?.pop_first())
    }

    /// An expression of one column counts as that column.
    pub(crate) fn origin(&self, expr: &Expr) -> Option<ColumnEstimate> {
        self.column(self.only_column(expr)?)
    }

    /// The expression reads a register that is meant, perhaps in a subplan.
    pub(crate) fn reads(&self, expr: &Expr, mut is_meant: impl FnMut(ColumnId) -> bool) -> bool {
        let subplans = self.subplans.borrow();
        let found = expr.find(0, &mut |expr, _| match expr.kind {
            ExprKind::SubColumn(id) => subplans.get(&id)?.columns.iter().copied().find(|column| is_meant(*column)),
            _ => as_column(expr).filter(|column| is_meant(*column)),
        });
        found.is_some()
    }

    /// The registers that an expression and its subplans read.
    pub fn columns(&self, expr: &Expr) -> BTreeSet<ColumnId> {
        let mut all = BTreeSet::new();
        self.reads(expr, |column| {
            all.insert(column);
            false
        });
        all
    }

    /// Two evaluations of an expression with the same registers may differ.
    pub fn is_volatile(&self, expr: &Expr) -> bool {
        let is_volatile = |oid| tree::function(oid).is_none_or(|known| known.volatility == Volatility::Volatile);
        let own = match &expr.kind {
            ExprKind::SubColumn(id) => self.subplans.borrow().get(id).is_some_and(|subplan| subplan.is_volatile),
            ExprKind::Func(call) => is_volatile(call.oid),
            ExprKind::ScalarArrayOp { func, .. } => is_volatile(*func),
            _ => false,
        };
        own || expr.children().into_iter().any(|child| self.is_volatile(child))
    }

    /// Microseconds of one evaluation.
    pub fn cost(&self, expr: &Expr) -> f64 {
        let own = match &expr.kind {
            ExprKind::SubColumn(id) => self.subplans.borrow().get(id).map_or(0.0, |subplan| subplan.cost),
            _ => expr.own_cost() * OPERATOR,
        };
        own + expr.children().into_iter().map(|child| self.cost(child)).sum::<f64>()
    }

    /// Bytes of a row of these registers.
    pub fn width(&self, columns: impl IntoIterator<Item = ColumnId>) -> f64 {
        columns
            .into_iter()
            .fold(0.0, |sum, column| sum + self.column(column).map_or(UNKNOWN_WIDTH, |known| known.width))
    }

    /// The number of distinct keys among so many rows.
    pub fn groups(&self, keys: &[Expr], rows: f64) -> f64 {
        let (truths, others): (Vec<_>, Vec<_>) = keys.iter().partition(|key| key.ty == oid::BOOL);
        let columns = BTreeSet::from_iter(others.into_iter().flat_map(|key| self.columns(key)));
        clamp_rows((self.combinations(columns, UNKNOWN_DISTINCT) * (truths.len() as f64).exp2()).min(rows))
    }

    /// The number of distinct values that these registers can have together. One without statistics has `unknown` values.
    pub(crate) fn combinations(&self, columns: impl IntoIterator<Item = ColumnId>, unknown: f64) -> f64 {
        columns.into_iter().map(|column| self.column(column).map_or(unknown, |known| known.distinct)).product()
    }

    /// An analysis has counted the values of a register.
    pub(crate) fn is_measured(&self, column: ColumnId) -> bool {
        self.column(column).is_some_and(|known| known.is_measured)
    }

    /// The share of rows that meet all conditions, from 0 to 1.
    pub fn selectivity(&self, conditions: &[Expr]) -> f64 {
        self.selectivity_for(&Vec::from_iter(conditions), &|_| true)
    }

    /// The same, where other registers than those of the relation count as constants.
    pub(crate) fn selectivity_for(&self, conditions: &[&Expr], is_own: &dyn Fn(ColumnId) -> bool) -> f64 {
        let reads_row = |expr: &Expr| self.reads(expr, is_own);
        selectivity::Model { reads_row: &reads_row, origin: &|expr| self.origin(expr) }.all(conditions)
    }
}
