//! Finds the rows of a table's sample that satisfy comparisons by binary search. That gives the same result as
//! evaluating the condition on every row, in a small part of the time.

use std::{cmp::Ordering, slice, sync::Arc};

use pg::{
    Runtime, Value,
    eval::{self, ColumnId, RowEnvironment, Scalar, as_column},
    oid,
    operators::{Strategy, order_class, row_comparison},
    overrides::original_oid,
    tree::{BoolOp, Expr, ExprKind, Volatility, behaviour},
};
use table::statistics::SampleColumn;

use super::Estimator;
use crate::predicate::{Predicate, Test, has_parameter};

/// The values of an expression are not cached with the sample if one of them is longer than this many bytes.
const MAX_DERIVED_BYTES: usize = 256;

/// A set of rows of a sample, as a bitmap of their positions.
#[derive(Clone)]
pub(super) struct RowSet(Vec<u64>);

impl RowSet {
    /// Creates an empty set for a sample of `rows` rows.
    pub fn new(rows: usize) -> Self {
        RowSet(vec![0; rows.div_ceil(64)])
    }

    pub fn insert(&mut self, row: usize) {
        self.0[row / 64] |= 1 << (row % 64);
    }

    pub fn contains(&self, row: usize) -> bool {
        self.0[row / 64] & (1 << (row % 64)) != 0
    }

    pub fn count(&self) -> usize {
        self.0.iter().map(|word| word.count_ones() as usize).sum()
    }

    pub fn intersection(mut self, other: &RowSet) -> Self {
        self.0.iter_mut().zip(&other.0).for_each(|(word, other)| *word &= other);
        self
    }

    fn union(mut self, other: &RowSet) -> Self {
        self.0.iter_mut().zip(&other.0).for_each(|(word, other)| *word |= other);
        self
    }
}

/// Searches a sample for one condition, which must be neither volatile nor read other tables.
pub(super) struct SampleSearch<'a> {
    /// The sampled values of each column that the condition reads.
    pub columns: &'a [(ColumnId, Arc<SampleColumn>)],
    /// Whether it is cheap enough to compute an expression for all sampled rows.
    pub may_derive: bool,
    pub estimator: &'a Estimator,
    pub runtime: &'a Runtime<'a>,
}

impl SampleSearch<'_> {
    /// Returns the rows that satisfy `condition`; `None` if it is not made of comparisons of simple types.
    pub fn rows(&self, condition: &Expr) -> Option<RowSet> {
        if let ExprKind::Bool(operator @ (BoolOp::And | BoolOp::Or), parts) = &condition.kind {
            let combine = if *operator == BoolOp::And { RowSet::intersection } else { RowSet::union };
            let (first, rest) = parts.split_first()?;
            return rest.iter().try_fold(self.rows(first)?, |rows, part| Some(combine(rows, &self.rows(part)?)));
        }
        let Some((_, fields)) = row_comparison(condition) else { return self.comparison(condition, None) };
        fields.iter().rev().try_fold(None, |ties, field| self.comparison(field, ties).map(Some))?
    }

    /// Returns the rows that satisfy one comparison. For a field of a row comparison, `ties` has the rows that the
    /// later fields accept, which decides for the rows with an equal value.
    fn comparison(&self, condition: &Expr, ties: Option<RowSet>) -> Option<RowSet> {
        let Predicate { subject, class, test } = Predicate::of(condition, &|expr| self.reads_row(expr))?;
        let Test::Compare(strategy, value) = test else { return None };

        // An operator that FlareDB overrides, or that is given a collation, may compare in another order.
        let is_replaced = match &condition.kind {
            ExprKind::Func(call) => call.args.len() > 2 || original_oid(call.oid) != call.oid,
            _ => false,
        };
        if is_replaced || !eval::is_comparable(class) || class != order_class(subject.ty) {
            return None;
        }

        let column = self.values_of(subject)?;
        let sides = match value.as_const() {
            Some(value) => column.split(value)?,
            None => column.split(&self.evaluate(value)?)?,
        };
        let rows_of = |strategy: Strategy, skipped: Option<Ordering>| {
            let mut rows = RowSet::new(column.values.len());
            for (order, side) in [Ordering::Less, Ordering::Equal, Ordering::Greater].into_iter().zip(sides) {
                if strategy.accepts(order) && skipped != Some(order) {
                    for row in side {
                        rows.insert(*row);
                    }
                }
            }
            rows
        };
        Some(match ties {
            None => rows_of(strategy, None),
            Some(ties) => {
                rows_of(strategy, Some(Ordering::Equal)).union(&rows_of(Strategy::Equal, None).intersection(&ties))
            }
        })
    }

    /// Returns the sampled values of a column, or of an immutable expression over one column such as `lower(email)`.
    fn values_of(&self, subject: &Expr) -> Option<Arc<SampleColumn>> {
        let id = self.estimator.only_column(subject)?;
        let (_, column) = self.columns.iter().find(|(other, _)| *other == id)?;
        if as_column(subject).is_some() {
            return Some(Arc::clone(column));
        }

        let is_fixed = || behaviour(subject).0 == Volatility::Immutable && !has_parameter(subject);
        if !self.may_derive || subject.ty == oid::BOOL || !is_fixed() {
            return None;
        }

        let mut expr = subject.clone();
        expr.each_mut(0, &mut |part, _| {
            if as_column(part).is_some() {
                *part = eval::column(ColumnId(0), part.ty, part.typmod);
            }
            false
        });

        let is_short = |value: &Value| match value {
            Value::Text(text) => text.len() <= MAX_DERIVED_BYTES,
            Value::Bytea(bytes) => bytes.len() <= MAX_DERIVED_BYTES,
            Value::Numeric(number) => size_of_val(number.digits()) <= MAX_DERIVED_BYTES,
            _ => true,
        };
        column.derive(expr, |expr| {
            let scalar = Scalar::new(expr.clone());
            move |value: &Value| {
                scalar.eval(&mut RowEnvironment::new(slice::from_ref(value), &[], self.runtime)).ok().filter(is_short)
            }
        })
    }

    /// Replaces the function arguments in `expr` that are the same for all rows by their values, so that they are
    /// computed only once.
    pub fn fold_arguments(&self, expr: &mut Expr) {
        let ExprKind::Func(call) = &mut expr.kind else { return };
        for argument in call.args.iter_mut().filter(|argument| matches!(argument.kind, ExprKind::Func(_))) {
            if self.reads_row(argument) {
                self.fold_arguments(argument);
            } else if let Some(value) = self.evaluate(argument) {
                argument.kind = ExprKind::Const(value);
            }
        }
    }

    fn reads_row(&self, expr: &Expr) -> bool {
        self.estimator.reads(expr, |_| true)
    }

    /// Evaluates an expression that reads no column. Returns `None` on an error.
    fn evaluate(&self, expr: &Expr) -> Option<Value> {
        let parameters = &self.estimator.example_parameters;
        let scalar = Scalar::new(expr.clone());
        let _scope = pg::interrupt::AbortScope::forbidding();
        scalar.eval(&mut RowEnvironment::new(&[], parameters, self.runtime)).ok()
    }
}
